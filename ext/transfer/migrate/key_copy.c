#include "ext/transfer/migrate/key_copy.h"

#include "cli/clock.h"
#include "ext/transfer/import/dump_reader.h"
#include "cli/importer.h"
#include "cli/retry_client.h"
#include "rdb/format.h"

#include <errno.h>
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

/* A payload is compressed, and RESTORE accepts at most 32 MiB of expanded data. */
#define LARGE_BYTES  (256u << 10)
#define STALL_MS     30000
#define FOOTER_BYTES 10 /* A payload's version and checksum. */
#define REQUESTS     6  /* The commands that key_copy_fetch() sends. */

const char *key_copy_name(struct bytes key, char out[KEY_COPY_NAME_MAX])
{
    size_t size = 0, i = 0;
    out[size++] = '"';
    for (; i < key.size && size < KEY_COPY_NAME_MAX - 10; i++) {
        uint8_t c = key.data[i];
        if (c < ' ' || c > '~' || c == '"' || c == '\\')
            size += (size_t)snprintf(out + size, 5, "\\x%02x", c);
        else
            out[size++] = (char)c;
    }
    strcpy(out + size, i < key.size ? "\"..." : "\"");
    return out;
}

/* ---- fetching ---- */

bool key_copy_is_redirect(const struct client_reply *r)
{
    return retry_client_is_transient(r) || client_reply_code(r) == ERROR_MOVED ||
           client_reply_code(r) == ERROR_ASK || client_reply_code(r) == ERROR_REDIRECT;
}

static enum key_copy_result refused(const struct client *c, const struct client_reply *r,
                                    struct key_copy *copy, char error[SOURCE_ERROR_MAX])
{
    copy->code = client_reply_code(r);
    source_call_failed(c, r, "fetch the key", error);
    return !r ? KEY_COPY_BROKEN : key_copy_is_redirect(r) ? KEY_COPY_MOVED : KEY_COPY_REFUSED;
}

static bool is_supported(struct bytes payload, char error[SOURCE_ERROR_MAX])
{
    if (!payload.size) return true;
    if (payload.size <= FOOTER_BYTES) return source_fail(error, "the source's DUMP has no value");
    if (!rdb_payload_check(payload))
        return source_fail(error, "the source's DUMP has an unknown version or a wrong checksum");
    return rdb_kind_of_value(payload) >= 0 ||
           source_fail(error, "synod does not support the key's type (RDB type %u)",
                       payload.data[0]);
}

static enum key_copy_result take_reply(const struct client *c, const struct client_reply *exec,
                                       struct key_copy *copy, char error[SOURCE_ERROR_MAX])
{
    struct source_info info;
    if (exec->count != 3) return refused(c, exec, copy, error);
    for (size_t i = 0; i < exec->count; i++)
        if (exec->items[i].type == CLIENT_ERROR) return refused(c, &exec->items[i], copy, error);
    source_parse_info(exec->items[2].text, &info);
    if (!info.is_master) {
        source_fail(error, "the server is no longer a master");
        return KEY_COPY_MOVED;
    }
    strcpy(copy->replication_id, info.replication_id);
    copy->offset = info.offset;
    buf_clear(&copy->payload);
    if (!is_supported(exec->items[0].text, error)) return KEY_COPY_REFUSED;
    buf_append_bytes(&copy->payload, exec->items[0].text);
    copy->expire_ms = exec->items[1].integer < 0 ? -1 : exec->items[1].integer;
    return KEY_COPY_OK;
}

enum key_copy_result key_copy_fetch(struct client *source, uint64_t db, struct bytes key,
                                    struct key_copy *copy, char error[SOURCE_ERROR_MAX])
{
    client_appendf(source, "SELECT %llu", (unsigned long long)db);
    client_appendf(source, "MULTI");
    client_append(source, 2, (struct bytes[]){BYTES("DUMP"), key});
    client_append(source, 2, (struct bytes[]){BYTES("PEXPIRETIME"), key});
    client_appendf(source, "INFO replication");
    client_appendf(source, "EXEC");

    enum key_copy_result result = KEY_COPY_OK;
    const struct client_reply *r = NULL;
    for (unsigned i = 0; i < REQUESTS; i++) {
        if (!(r = client_wait(source))) return refused(source, r, copy, error);
        if (r->type == CLIENT_ERROR && result == KEY_COPY_OK)
            result = refused(source, r, copy, error);
    }
    return result == KEY_COPY_OK ? take_reply(source, r, copy, error) : result;
}

void key_copy_request(struct client *c, struct bytes key)
{
    client_append(c, 2, (struct bytes[]){BYTES("PEXPIRETIME"), key});
    client_append(c, 2, (struct bytes[]){BYTES("DUMP"), key});
}

static bool receive_more(struct client *c, char error[SOURCE_ERROR_MAX])
{
    for (uint64_t deadline = clock_ms() + STALL_MS; clock_ms() < deadline;) {
        int got = client_receive(c, STALL_MS);
        if (got) return got > 0 || source_call_failed(c, NULL, "fetch the key", error);
    }
    return source_fail(error, "cannot fetch the key: no data arrived for %d ms", STALL_MS);
}

/* Waits for the first line of the next reply. If the reply is a bulk string, consumes the line and
 * sets *size. Otherwise sets *size to -1. */
static bool receive_bulk_size(struct client *c, int64_t *size, char error[SOURCE_ERROR_MAX])
{
    struct bytes in;
    const uint8_t *end;
    while (in = client_unread(c), !in.size || !(end = memchr(in.data, '\n', in.size)))
        if (!receive_more(c, error)) return false;
    size_t line = (size_t)(end - in.data) + 1;
    if (in.data[0] != '$' || line < 4 || !bytes_to_i64(bytes_of(in.data + 1, line - 3), size) ||
        *size < 0)
        *size = -1;
    else
        client_skip(c, line);
    return true;
}

/* Appends `size` bytes to `out`, or discards them if `out` is NULL. */
static bool receive_bytes(struct client *c, uint64_t size, struct buf *out,
                          char error[SOURCE_ERROR_MAX])
{
    for (;;) {
        struct bytes in = client_unread(c);
        if (in.size > size) in.size = size;
        if (out) buf_append_bytes(out, in);
        client_skip(c, in.size);
        if (!(size -= in.size)) return true;
        if (!receive_more(c, error)) return false;
    }
}

/* A payload is read in pieces, so that one above the client's limit does not end the connection. */
static enum key_copy_result receive_payload(struct client *c, struct key_copy *copy,
                                            char error[SOURCE_ERROR_MAX])
{
    struct buf *out = &copy->payload;
    int64_t size;
    if (!receive_bulk_size(c, &size, error)) return KEY_COPY_BROKEN;
    if (size < 0) {
        const struct client_reply *r = client_wait(c);
        return r && r->type == CLIENT_NIL ? KEY_COPY_OK : refused(c, r, copy, error);
    }
    if (!receive_bytes(c, (uint64_t)size, size > KEY_COPY_PAYLOAD_MAX ? NULL : out, error) ||
        !receive_bytes(c, 2, NULL, error))
        return KEY_COPY_BROKEN;
    if (size > KEY_COPY_PAYLOAD_MAX) {
        source_fail(error, "the value is larger than 1 GiB");
        return KEY_COPY_REFUSED;
    }
    return is_supported(buf_bytes(out), error) ? KEY_COPY_OK : KEY_COPY_REFUSED;
}

enum key_copy_result key_copy_receive(struct client *c, struct key_copy *copy,
                                      char error[SOURCE_ERROR_MAX])
{
    buf_clear(&copy->payload);
    copy->code = ERROR_NONE;
    const struct client_reply *r = client_wait(c);
    if (!r) return refused(c, r, copy, error);
    enum key_copy_result first =
        r->type == CLIENT_INTEGER ? KEY_COPY_OK : refused(c, r, copy, error);
    copy->expire_ms = r->integer < 0 ? -1 : r->integer;
    enum key_copy_result result = receive_payload(c, copy, error);
    if (result == KEY_COPY_OK) result = first;
    if (result != KEY_COPY_OK) buf_clear(&copy->payload);
    return result;
}

void key_copy_deinit(struct key_copy *copy)
{
    buf_deinit(&copy->payload);
}

/* ---- writing ---- */

size_t key_copy_command(struct key_copy *copy, struct bytes key,
                        struct bytes argv[KEY_COPY_ARGS_MAX])
{
    argv[0] = copy->payload.size ? BYTES("RESTORE") : BYTES("DEL");
    argv[1] = key;
    if (!copy->payload.size) return 2;
    (void)snprintf(copy->expire_text, sizeof copy->expire_text, "%lld",
                   (long long)(copy->expire_ms < 0 ? 0 : copy->expire_ms));
    argv[2] = bytes_str(copy->expire_text);
    argv[3] = buf_bytes(&copy->payload);
    argv[4] = BYTES("REPLACE");
    argv[5] = BYTES("ABSTTL");
    return 6;
}

bool key_copy_is_large(const struct key_copy *copy)
{
    return copy->payload.size > LARGE_BYTES;
}

/* Appends a dump file that has only this key. A zero checksum means that there is none. */
static void put_dump(struct buf *out, const struct key_copy *copy, uint64_t db, struct bytes key)
{
    struct bytes value = bytes_of(copy->payload.data, copy->payload.size - FOOTER_BYTES);
    struct reader footer = reader_of(bytes_of(value.data + value.size, FOOTER_BYTES));
    unsigned version = reader_u16(&footer);
    buf_printf(out, version >= RDB_VALKEY ? "VALKEY%03u" : "REDIS%04u", version);
    buf_u8(out, RDB_OP_DATABASE);
    rdb_put_length(out, db);
    rdb_put_key(out, key, copy->expire_ms, value);
    buf_u8(out, RDB_OP_END);
    buf_u64(out, 0);
}

static bool open_dump(struct dump_reader *d, const struct key_copy *copy, uint64_t db,
                      struct bytes key, char error[SOURCE_ERROR_MAX])
{
    char path[40];
    SCOPED_BUF file = {0};
    put_dump(&file, copy, db, key);
    int fd = memfd_create("synod-key", MFD_CLOEXEC);
    (void)snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    bool good = fd >= 0 && write(fd, file.data, file.size) == (ssize_t)file.size &&
                dump_reader_open(d, path, (struct rdb_options){.exact_streams = true});
    if (!good) source_fail(error, "cannot parse a large value: %s", strerror(errno));
    if (fd >= 0) (void)close(fd);
    return good;
}

static bool run_import(struct dump_reader *d, struct importer *to, char error[SOURCE_ERROR_MAX])
{
    const struct importer_counts *counts = importer_counts(to);
    bool done = false;
    while (!done || !importer_is_idle(to)) {
        enum dump_event event = done || importer_is_full(to) ? DUMP_NOTHING : dump_reader_next(d);
        if (event == DUMP_FAILED || event == DUMP_REFUSED)
            return source_fail(error, "%s", d->error);
        if (event == DUMP_COMMAND) importer_take(to, &d->command);
        done |= event == DUMP_DONE;
        if (event == DUMP_NOTHING && !importer_run(to, done || importer_is_full(to) ? -1 : d->fd))
            return source_fail(error, "synod does not reply (last error: %s)", counts->error);
    }
    return !counts->rejected || source_fail(error, "synod rejected %s", counts->error);
}

bool key_copy_import(const struct key_copy *copy, uint64_t db, struct bytes key, const char *at,
                     int64_t run, char error[SOURCE_ERROR_MAX])
{
    struct dump_reader d;
    uint64_t databases;
    if (!open_dump(&d, copy, db, key, error)) return false;
    struct importer *to = importer_open(at, true, &databases);
    if (to) importer_attach(to, run);
    bool good = to ? run_import(&d, to, error) : source_fail(error, "cannot connect to synod");
    if (to) importer_free(to);
    dump_reader_close(&d);
    return good;
}
