#include "cli/server/host_file.h"
#include "cli/server/lanes.h"
#include "cli/server/quarantine.h"
#include "cli/server/security.h"
#include "base/input.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

/* A bind mount within one file system does not count, because systemd's sandbox makes those. */
static bool is_mount_point(const char *path)
{
    char parent[PATH_MAX + 4];
    struct stat own, above;
    snprintf(parent, sizeof parent, "%s/..", path);
    if (strcmp(path, "/") == 0) return true;
    return stat(path, &own) == 0 && stat(parent, &above) == 0 && own.st_dev != above.st_dev;
}

/* A directory that cannot be entered causes a better error later. */
static bool has_entry(const char *dir, const char *name)
{
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", dir, name);
    return access(path, F_OK) == 0 || errno == EACCES;
}

static bool is_empty(const char *dir)
{
    return !has_entry(dir, "identity") && !has_entry(dir, "engine") && !lanes_exist(dir);
}

/* Returns the value in the next line, or NULL if that line has another name. */
static const char *take_line(char **rest, const char *name)
{
    char *line = strsep(rest, "\n");
    return line && bytes_starts_with(bytes_str(line), name) ? line + strlen(name) : NULL;
}

int host_file_check(const struct server_options *o, uint64_t *cluster)
{
    SCOPED_BUF text = {0};
    int result = *o->host_file ? security_read_text(o->host_file, &text) : -ENOENT;
    *cluster = 0;
    /* The node would refuse too, but only after it has created a store. */
    if (!o->seed_count && is_empty(o->data_dir) && quarantine_count(o->data_dir, false))
        return cli_fail(NODE_ONLY_SET_ASIDE);
    if (result == -ENOENT) return EXIT_DONE;
    buf_u8(&text, 0);
    char *rest = (char *)text.data;
    const char *id = take_line(&rest, "cluster "), *data = take_line(&rest, "data "),
               *volume = take_line(&rest, "volume ");
    if (id && data && volume) *cluster = strtoull(id, NULL, 16);
    if (!is_empty(o->data_dir)) return EXIT_DONE;
    if (!*cluster)
        return cli_fail("the data directory %s is empty, and the record of this host's cluster in "
                        "%s cannot be read: %s; mount the data, or delete that file",
                        o->data_dir, o->host_file, result ? input_error(result) : "it is damaged");
    if (strcmp(data, o->data_dir) == 0 && !is_mount_point(volume))
        return cli_fail("the data directory %s is empty, because no volume is mounted at %s; mount "
                        "the old volume or its replacement; if this host no longer has one, delete "
                        "%s",
                        o->data_dir, volume, o->host_file);
    if (o->seed_count) return EXIT_DONE;
    return cli_fail("the data directory %s is empty, but this host belongs to cluster %016" PRIx64
                    "; put its data back, restore a backup, or set --seeds to copy the data from "
                    "other nodes; to start a new, empty cluster, delete %s",
                    o->data_dir, *cluster, o->host_file);
}

int host_file_save(const struct server_options *o, uint64_t cluster)
{
    SCOPED_BUF old = {0};
    SCOPED_BUF text = {0};
    char path[PATH_MAX], *volume = realpath(o->data_dir, path);
    if (!volume) return -errno;
    while (!is_mount_point(volume)) volume = dirname(volume);
    buf_printf(&text, "cluster %016" PRIx64 "\ndata %s\nvolume %s\n", cluster, o->data_dir, volume);
    if (!security_read_file(o->host_file, &old) && bytes_equal(buf_bytes(&old), buf_bytes(&text)))
        return 0;
    const char *folder = dirname(strcpy(path, o->host_file));
    int result = host_make_directories(folder);
    if (!result) result = security_replace_file(o->host_file, buf_bytes(&text), true);
    if (result) return result;
    int dir = open(folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    result = dir < 0 || fsync(dir) != 0 ? -errno : 0;
    if (dir >= 0) close(dir);
    return result;
}
