#include "cli/server/machine_file.h"
#include "cli/server/addresses.h"
#include "cli/server/security.h"
#include "node/cluster/address.h"

#include <glob.h>
#include <limits.h>
#include <stdio.h>

/* Appends an attribute of the interface whose link "device" has this path. */
static bool read_attribute(const char *device, const char *name, struct buf *out)
{
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%.*s/%s", (int)(strrchr(device, '/') - device), device, name);
    return security_read_file(path, out) == 0;
}

/* Virtual interfaces have no device, and an address of another type than 0 may be random. */
static void read_cards(struct buf *lines)
{
    glob_t devices;
    if (glob("/sys/class/net/*/device", 0, NULL, &devices) != 0) return;
    for (size_t i = 0; i < devices.gl_pathc; i++) {
        SCOPED_BUF type = {0};
        SCOPED_BUF address = {0};
        if (read_attribute(devices.gl_pathv[i], "addr_assign_type", &type) &&
            bytes_equal(buf_bytes(&type), BYTES("0\n")) &&
            read_attribute(devices.gl_pathv[i], "address", &address) && address.size > 1)
            buf_append_bytes(lines, buf_bytes(&address));
    }
    globfree(&devices);
}

static bool has_any_line(struct bytes text, struct bytes lines)
{
    for (const uint8_t *end; lines.size && (end = memchr(lines.data, '\n', lines.size));) {
        size_t size = (size_t)(end - lines.data) + 1;
        if (memmem(text.data, text.size, lines.data, size)) return true;
        lines = bytes_of(end + 1, lines.size - size);
    }
    return false;
}

void machine_file_check(const struct server_options *o, struct node *n)
{
    SCOPED_BUF cards = {0};
    SCOPED_BUF recorded = {0};
    char path[PATH_MAX + 16];
    if (o->backup_target && !o->address_is_unchecked) read_cards(&cards);
    if (!cards.size) return;
    snprintf(path, sizeof path, "%s/%smachine", o->data_dir, o->lanes.self.index ? "../" : "");
    bool has_record = security_read_file(path, &recorded) == 0 && recorded.size;
    if (has_record && has_any_line(buf_bytes(&recorded), buf_bytes(&cards))) return;
    if (has_record && addresses_is_loopback(o->peer))
        address_doubt_machine(n, path);
    else if (!o->lanes.self.index) /* After a failure, the next start tries again. */
        (void)security_replace_file(path, buf_bytes(&cards), true);
}
