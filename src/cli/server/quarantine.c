#include "cli/server/quarantine.h"
#include "base/array.h"
#include "base/buf.h"
#include "cli/server/lanes.h"
#include "cli/server/recover_dir.h"
#include "crypto/keyring.h"
#include "node/core/event_log.h"
#include "node/replica/fork.h"
#include "node/wire/identity.h"
#include "store/wal_end.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <ftw.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#define IDENTITY            "identity"
#define KEYS_FILE_BYTES_MAX (8 << 20)

/* On a volume of its own, the data directory contains lost+found, which only root may move. */
static bool stays_in_place(const char *name)
{
    return name[0] == '.' || strcmp(name, IDENTITY) == 0 || strcmp(name, "LOCK") == 0 ||
           strcmp(name, "lost+found") == 0 || strcmp(name, KEYRING_FILE) == 0 ||
           strcmp(name, NODE_HISTORY_FILE) == 0 || strcmp(name, EVENT_LOG_EXIT_FILE) == 0 ||
           strcmp(name, LANES_HOST_FILE) == 0 ||
           bytes_starts_with(bytes_str(name), LANES_DIR_PREFIX) ||
           strncmp(name, QUARANTINE_PREFIX, strlen(QUARANTINE_PREFIX)) == 0;
}

/* Moves the node's files between two directories. Returns 0 or a negative errno. */
static int move_all(int from, int to)
{
    int copy = dup(from), failed = 0;
    DIR *d = copy < 0 ? NULL : fdopendir(copy);
    if (!d) return -errno;
    rewinddir(d);
    for (const struct dirent *e; !failed && (errno = 0, e = readdir(d));)
        if (!stays_in_place(e->d_name) && renameat(from, e->d_name, to, e->d_name) != 0)
            failed = -errno;
    closedir(d);
    return failed;
}

/* Copies the identity file, so that the quarantined data is a complete data directory that an
 * operator can inspect. */
static int copy_identity(int from, int to)
{
    static char bytes[1 << 16];
    int in = openat(from, IDENTITY, O_RDONLY | O_CLOEXEC),
        out = openat(to, IDENTITY, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    ssize_t size = in < 0 ? -1 : read(in, bytes, sizeof bytes);
    bool good = out >= 0 && size >= 0 && write(out, bytes, (size_t)size) == size && !fsync(out);
    int failed = good ? 0 : -errno;
    if (in >= 0) close(in);
    if (out >= 0) close(out);
    return failed;
}

/* The node keeps its data keys, and the quarantine gets a link to them. That file is only ever
 * replaced, so a change of one copy does not affect the other. */
static int link_keys(int from, int to)
{
    bool linked = linkat(from, KEYRING_FILE, to, KEYRING_FILE, 0) == 0;
    return linked || errno == ENOENT || errno == EEXIST ? 0 : -errno;
}

/* Moves the files in `names`, each of which ends with a NUL, between two folders "engine". */
static int move_engine_files(int from, int to, const struct buf *names)
{
    if (mkdirat(to, "engine", 0700) != 0) return -errno;
    int source = openat(from, "engine", O_RDONLY | O_DIRECTORY | O_CLOEXEC),
        target = source < 0 ? -1 : openat(to, "engine", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    bool good = target >= 0 && fsync(to) == 0 && fsync(from) == 0;
    const char *name = (const char *)names->data, *end = name + names->size;
    for (; good && name < end; name += strlen(name) + 1)
        good = renameat(source, name, target, name) == 0;
    int failed = good && fsync(target) == 0 && fsync(source) == 0 ? 0 : -errno;
    if (source >= 0) close(source);
    if (target >= 0) close(target);
    return failed;
}

/* Moves only `engine_files`, unless that is NULL. */
static int move_to_quarantine(const char *dir, const char *name, const struct buf *engine_files)
{
    int from = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC), to = -1, failed = 0;
    if (from < 0) return -errno;
    if (mkdirat(from, name, 0700) != 0 && errno != EEXIST) failed = -errno;
    if (!failed) to = openat(from, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (!failed && to < 0) failed = -errno;
    if (!failed) failed = copy_identity(from, to);
    if (!failed) failed = link_keys(from, to);
    if (!failed)
        failed = engine_files ? move_engine_files(from, to, engine_files) : move_all(from, to);
    if (!failed && (fsync(to) != 0 || fsync(from) != 0)) failed = -errno;
    if (to >= 0) close(to);
    close(from);
    return failed;
}

/* Returns true for a quarantine that still has the name that this file gave it. */
static bool is_quarantine(const char *name)
{
    size_t prefix = strlen(QUARANTINE_PREFIX);
    return strncmp(name, QUARANTINE_PREFIX, prefix) == 0 && strlen(name) == prefix + 16 &&
           strspn(name + prefix, "0123456789abcdef") == 16;
}

int quarantine_read_keys(int dir, const char *name, struct buf *out)
{
    char path[PATH_MAX];
    ssize_t size;
    snprintf(path, sizeof path, "%s/" KEYRING_FILE, name);
    int fd = openat(dir, path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) return -errno;
    while ((size = read(fd, buf_reserve(out, IO_BLOCK), IO_BLOCK)) > 0 &&
           out->size < KEYS_FILE_BYTES_MAX)
        out->size += (size_t)size;
    int failed = size < 0 ? -errno : 0;
    close(fd);
    return failed;
}

static bool has_only_encrypted_data(int dir, const char *name)
{
    SCOPED_BUF file = {0};
    return !quarantine_read_keys(dir, name, &file) &&
           keyring_file_forbids_plaintext(buf_bytes(&file));
}

/* Returns true for a quarantine with data, even if an operator has changed the end of its name. The
 * copy of the identity file dates it. Only a damaged directory that was recovered may lack one. */
static bool has_data(DIR *d, const char *name, struct stat *identity)
{
    static const char *const parts[] = {IDENTITY, "engine", "ring"};
    if (strncmp(name, QUARANTINE_PREFIX, strlen(QUARANTINE_PREFIX)) != 0) return false;
    for (size_t i = 0; i < (is_quarantine(name) ? 1 : COUNT_OF(parts)); i++) {
        char path[PATH_MAX];
        snprintf(path, sizeof path, "%s/%s", name, parts[i]);
        if (fstatat(dirfd(d), path, identity, 0) == 0) return true;
    }
    return false;
}

static void keep_printable(char *text)
{
    for (; *text; text++)
        if (*text < ' ' || *text > '~') *text = '?';
}

/* Keeps the note of the latest recovery. */
static void read_lost_writes(DIR *d, const char *name, struct timespec *newest,
                             struct node_host_info *info)
{
    char path[PATH_MAX];
    struct stat st;
    snprintf(path, sizeof path, "%s/" RECOVER_DIR_LOSS_FILE, name);
    int fd = openat(dirfd(d), path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) return;
    if (fstat(fd, &st) == 0 && (!info->lost_writes[0] || st.st_mtime > newest->tv_sec)) {
        ssize_t size = read(fd, info->lost_writes, sizeof info->lost_writes - 1);
        info->lost_writes[size > 0 ? size : 0] = 0;
        *newest = st.st_mtim;
    }
    close(fd);
}

static bool was_only_voter(const char *dir, const char *name)
{
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%s/" NODE_ONLY_VOTER_FILE, dir, name);
    return access(path, F_OK) == 0;
}

void quarantine_describe(const char *dir, struct node_host_info *info)
{
    SCOPED_BUF names = {0};
    struct timespec newest = {0};
    struct stat st;
    DIR *d = opendir(dir);
    if (!d) return;
    info->lost_writes[0] = 0;
    info->has_set_aside_writes = false;
    for (const struct dirent *e; (e = readdir(d));) {
        if (!has_data(d, e->d_name, &st)) continue;
        buf_printf(&names, "%s%s", names.size ? ", " : "", e->d_name);
        read_lost_writes(d, e->d_name, &newest, info);
        info->has_set_aside_writes |= was_only_voter(dir, e->d_name);
    }
    closedir(d);
    buf_u8(&names, 0);
    int room = sizeof info->set_aside - sizeof "...";
    snprintf(info->set_aside, sizeof info->set_aside, "%.*s%s", room, (const char *)names.data,
             names.size - 1 > (size_t)room ? "..." : "");
    keep_printable(info->set_aside);
    keep_printable(info->lost_writes);
}

uint32_t quarantine_count(const char *dir, bool only_plaintext)
{
    DIR *d = opendir(dir);
    uint32_t count = 0;
    struct stat st;
    for (const struct dirent *e; d && (e = readdir(d));)
        count += has_data(d, e->d_name, &st) &&
                 !(only_plaintext && has_only_encrypted_data(dirfd(d), e->d_name));
    if (d) closedir(d);
    return count;
}

/* An nftw callback that deletes the node's own files. Anything else that was in the data directory
 * belongs to the operator and stays. */
static int delete_own_file(const char *path, const struct stat *st, int type, struct FTW *walk)
{
    const char *name = path + walk->base, *top = name;
    (void)st;
    (void)type;
    for (int level = walk->level; level > 1; level--)
        for (top--; top[-1] != '/';) top--;
    bool own = fnmatch("engine", top, FNM_LEADING_DIR) == 0 ||
               fnmatch("reload", top, FNM_LEADING_DIR) == 0 || fnmatch("ring", top, 0) == 0 ||
               fnmatch(WAL_END_FILE, top, 0) == 0 || fnmatch(KEYRING_FILE, top, 0) == 0 ||
               fnmatch(NODE_ONLY_VOTER_FILE, top, 0) == 0 ||
               fnmatch("retained-[0-9]*", top, 0) == 0 ||
               fnmatch(FORK_FILE_PREFIX "[0-9]*", top, 0) == 0 ||
               fnmatch("log-[0-9][0-9][0-9][0-9][0-9][0-9]", top, 0) == 0;
    return own ? remove(path) : 0;
}

/* Returns 0 or a negative errno. The identity file goes last, because it marks the data. */
static int delete_quarantine(const char *path)
{
    char identity[PATH_MAX + sizeof IDENTITY];
    snprintf(identity, sizeof identity, "%s/" IDENTITY, path);
    if (nftw(path, delete_own_file, 16, FTW_DEPTH | FTW_PHYS | FTW_MOUNT) || unlink(identity))
        return -errno;
    (void)rmdir(path);
    return 0;
}

static int erase_quarantine(const char *path, log_line_fn *log)
{
    char line[PATH_MAX + 64];
    snprintf(line, sizeof line, "an erasure deletes the old data in %s", path);
    log(NULL, LOG_LEVEL_WARN, line);
    return delete_quarantine(path);
}

int quarantine_delete_all(const char *dir, int64_t age_min_s, log_line_fn *log)
{
    DIR *d = opendir(dir);
    if (!d) return -errno;
    int result = 0;
    struct stat st;
    for (const struct dirent *e; result >= 0 && (e = readdir(d));) {
        char path[PATH_MAX];
        if (!has_data(d, e->d_name, &st)) continue;
        snprintf(path, sizeof path, "%s/%s", dir, e->d_name);
        int64_t age_s = time(NULL) - st.st_mtime;
        int left = !is_quarantine(e->d_name)         ? -EPERM
                   : age_s >= 0 && age_s < age_min_s ? 1
                                                     : erase_quarantine(path, log);
        if (left) result = left;
    }
    if (!result && syncfs(dirfd(d)) != 0) result = -errno;
    closedir(d);
    return result;
}

bool quarantine_if_rolled_back(struct io *io, const char *dir, log_line_fn *log, char *error,
                               size_t error_size)
{
    char name[64], line[1024];
    uint64_t disk = node_rolled_back_disk_id(io);
    if (!disk) return true;
    snprintf(name, sizeof name, QUARANTINE_PREFIX "%016llx", (unsigned long long)disk);
    int failed = move_to_quarantine(dir, name, NULL);
    if (!failed) failed = node_reset_for_rejoin(io);
    if (failed) {
        snprintf(error, error_size,
                 "cannot move this node's old data to %s/%s: %s; correct the cause and "
                 "start the node again",
                 dir, name, strerror(-failed));
        return false;
    }
    snprintf(line, sizeof line,
             "this node's disk was rolled back or its node was removed, so it rejoins the cluster "
             "empty; its old data was moved to %s/%s, %s",
             dir, name,
             was_only_voter(dir, name)
                 ? "which may have acknowledged writes that the cluster lacks; run `synod doctor`"
                 : "which you can delete once `synod status` reports state ok");
    log(NULL, LOG_LEVEL_WARN, line);
    return true;
}

bool quarantine_engine_files(struct io *io, const char *dir, const struct buf *names,
                             log_line_fn *log, char *error, size_t error_size)
{
    char name[64], line[1024];
    snprintf(name, sizeof name, QUARANTINE_PREFIX "%016llx", (unsigned long long)io_random(io));
    int failed = move_to_quarantine(dir, name, names);
    if (failed) {
        snprintf(error, error_size,
                 "cannot move the data files that the storage engine's damaged manifest lacks to "
                 "%s/%s: %s; correct the cause and start the node again",
                 dir, name, strerror(-failed));
        return false;
    }
    snprintf(line, sizeof line,
             "the storage engine's manifest differs from its copy, so the data files that it lacks "
             "were moved to %s/%s; the write-ahead log has their writes; check the disk",
             dir, name);
    log(NULL, LOG_LEVEL_WARN, line);
    return true;
}

static bool has_data_to_keep(const char *dir)
{
    struct stat st;
    bool has = false;
    DIR *d = opendir(dir);
    for (const struct dirent *e; d && !has && (e = readdir(d));)
        has = has_data(d, e->d_name, &st) || fnmatch(FORK_FILE_PREFIX "[0-9]*", e->d_name, 0) == 0;
    if (d) closedir(d);
    return has;
}

bool quarantine_lane(const char *dir, const char *lane_dir, bool has_replicas, log_line_fn *log)
{
    char path[PATH_MAX], line[2 * PATH_MAX + 256];
    unsigned number = 0;
    if (!has_replicas && !has_data_to_keep(lane_dir)) return false;
    do snprintf(path, sizeof path, "%s/" QUARANTINE_PREFIX "lane-%u", dir, ++number);
    while (access(path, F_OK) == 0);
    if (rename(lane_dir, path) == 0)
        snprintf(line, sizeof line,
                 "a removed lane has data that the cluster may lack, so %s was moved to %s",
                 lane_dir, path);
    else
        snprintf(line, sizeof line,
                 "cannot move %s, the directory of a removed lane: %s; move it away", lane_dir,
                 strerror(errno));
    log(NULL, LOG_LEVEL_WARN, line);
    return true;
}
