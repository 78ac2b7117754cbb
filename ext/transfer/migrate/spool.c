#include "ext/transfer/migrate/spool.h"

#include "base/assert.h"
#include "base/mem.h"
#include "cli/clock.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#define FILE_NAME_MAX (SPOOL_NAME_MAX + 24)
#define BOOT_ID_MAX   40
#define META_MAX      160

struct spool {
    pthread_mutex_t lock; /* Protects everything, including the files. */
    pthread_cond_t changed;
    int directory;
    char name[SPOOL_NAME_MAX];
    char boot_id[BOOT_ID_MAX]; /* Empty if it is unknown. */
    struct spool_state state;
    int64_t first; /* The position at which this generation's stream begins. */
    int64_t read;  /* The reader has taken the bytes before this position. */
    int write_fd;  /* The incomplete dump, or the segment that contains state.end, or -1. */
    int64_t dump_bytes;
};

/* ---- files ---- */

static const char *file_name(const struct spool *s, const char *suffix, char out[FILE_NAME_MAX])
{
    (void)snprintf(out, FILE_NAME_MAX, "%s.%.20s", s->name, suffix);
    return out;
}

static const char *segment_name(const struct spool *s, int64_t segment, char out[FILE_NAME_MAX])
{
    (void)snprintf(out, FILE_NAME_MAX, "%s.%" PRId64, s->name, segment);
    return out;
}

static int open_file(const struct spool *s, const char *name, int flags)
{
    return openat(s->directory, name, flags | O_CLOEXEC | O_NOFOLLOW, S_IRUSR | S_IWUSR);
}

static bool delete_file(int directory, const char *name)
{
    return unlinkat(directory, name, 0) == 0 || errno == ENOENT;
}

/* Closes `fd` without changing errno, and returns `result`. */
static bool close_with(int fd, bool result)
{
    int error = errno;
    if (fd >= 0) (void)close(fd);
    errno = error;
    return result;
}

static bool write_at(int fd, struct bytes data, int64_t at)
{
    for (size_t done = 0; done < data.size;) {
        ssize_t n = pwrite(fd, data.data + done, data.size - done, at + (int64_t)done);
        if (n < 0 && errno != EINTR) return false;
        if (n > 0) done += (size_t)n;
    }
    return true;
}

static void close_writer(struct spool *s)
{
    (void)close_with(s->write_fd, true);
    s->write_fd = -1;
}

/* Returns the part after the dot if `file` belongs to the shard `name`, or to any shard if `name`
 * is NULL. Otherwise returns NULL. */
static const char *spool_file_suffix(const char *file, const char *name)
{
    const char *dot = strchr(file, '.');
    int64_t segment;
    if (!dot) return NULL;
    struct bytes stem = bytes_of(file, (size_t)(dot - file));
    bool is_shard = name ? bytes_equal(stem, bytes_str(name))
                         : bytes_equal(stem, BYTES("source")) || strncmp(file, "slots-", 6) == 0;
    bool is_ours = strcmp(dot, ".meta") == 0 || strcmp(dot, ".dump") == 0 ||
                   bytes_to_i64(bytes_str(dot + 1), &segment);
    return is_shard && is_ours ? dot + 1 : NULL;
}

/* Deletes the segments below `segment_end`, and all other files too if that is INT64_MAX. */
static bool delete_files(int directory, const char *name, int64_t segment_end)
{
    int fd = openat(directory, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *listing = fd < 0 ? NULL : fdopendir(fd);
    if (!listing) return close_with(fd, false);
    int error = 0;
    for (const struct dirent *e; !error && (e = readdir(listing));) {
        const char *suffix = spool_file_suffix(e->d_name, name);
        int64_t segment;
        if (!suffix) continue;
        if (!bytes_to_i64(bytes_str(suffix), &segment)) segment = INT64_MAX - 1;
        if (segment < segment_end && !delete_file(directory, e->d_name)) error = errno;
    }
    (void)closedir(listing);
    errno = error;
    return !error;
}

int spool_directory_open(const char *path)
{
    if (mkdir(path, S_IRWXU) < 0 && errno != EEXIST) return -1;
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0 || flock(fd, LOCK_EX | LOCK_NB) == 0) return fd;
    (void)close_with(fd, false);
    return -1;
}

bool spool_directory_clear(int directory)
{
    return delete_files(directory, NULL, INT64_MAX);
}

/* Reads a short file as a string, which is empty after an error. */
static void read_text(int directory, const char *name, char *out, size_t size)
{
    int fd = openat(directory, name, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    ssize_t n = fd < 0 ? 0 : read(fd, out, size - 1);
    out[n > 0 ? n : 0] = 0;
    out[strcspn(out, "\n")] = 0;
    (void)close_with(fd, true);
}

/* One small write replaces the line, so a killed process leaves the old or the new one. */
static bool write_meta(struct spool *s)
{
    char name[FILE_NAME_MAX], line[META_MAX];
    (void)snprintf(line, sizeof line, "v1 %s %s %" PRId64 "\n", s->boot_id, s->state.replication_id,
                   s->first);
    int fd = open_file(s, file_name(s, "meta", name), O_WRONLY | O_CREAT);
    return close_with(fd, fd >= 0 && write_at(fd, bytes_str(line), 0));
}

static bool read_meta(struct spool *s)
{
    char name[FILE_NAME_MAX], line[META_MAX], boot_id[BOOT_ID_MAX];
    read_text(s->directory, file_name(s, "meta", name), line, sizeof line);
    return sscanf(line, "v1 %39s %40s %" SCNd64, boot_id, s->state.replication_id, &s->first) ==
               3 &&
           strcmp(boot_id, s->boot_id) == 0 && s->first >= 0 &&
           checkpoint_is_replication_id(bytes_str(s->state.replication_id));
}

/* Returns the position at which the contiguous segments end, starting with the one for `from`. */
static int64_t find_end(const struct spool *s, int64_t from)
{
    char name[FILE_NAME_MAX];
    struct stat file;
    for (int64_t segment = from / SPOOL_SEGMENT_BYTES;; segment++) {
        int64_t start = segment * SPOOL_SEGMENT_BYTES;
        if (fstatat(s->directory, segment_name(s, segment, name), &file, 0) < 0) return start;
        if (file.st_size != SPOOL_SEGMENT_BYTES) return start + file.st_size;
    }
}

/* ---- opening ---- */

static bool reset(struct spool *s)
{
    char name[FILE_NAME_MAX];
    close_writer(s);
    s->state = (struct spool_state){.generation = s->state.generation + 1};
    s->dump_bytes = 0;
    pthread_cond_broadcast(&s->changed);
    /* Delete the meta file first, because a later process trusts the other files if it exists. */
    return delete_file(s->directory, file_name(s, "meta", name)) &&
           delete_files(s->directory, s->name, INT64_MAX);
}

static bool set_position(struct spool *s, const char *replication_id, int64_t offset)
{
    (void)snprintf(s->state.replication_id, SOURCE_ID_MAX, "%s", replication_id);
    s->first = s->read = s->state.applied = s->state.end = offset;
    s->state.has_position = write_meta(s);
    return s->state.has_position;
}

/* Returns true if the files of an earlier process are usable, and adopts them. */
static bool adopt_files(struct spool *s, const struct checkpoint *c)
{
    char name[FILE_NAME_MAX];
    bool needs_dump = c->phase != CHECKPOINT_FOLLOWING;
    if (!read_meta(s)) return false;
    int64_t from = needs_dump ? s->first : c->position.offset, end = find_end(s, from);
    if (needs_dump && faccessat(s->directory, file_name(s, "dump", name), R_OK, 0) < 0)
        return false;
    if (!needs_dump &&
        (strcmp(c->replication_id, s->state.replication_id) != 0 || from < s->first || end <= from))
        return false;
    /* A later segment without its predecessor means that someone has deleted files. */
    segment_name(s, end / SPOOL_SEGMENT_BYTES + 1, name);
    if (faccessat(s->directory, name, F_OK, 0) == 0) return false;
    s->state.has_position = true;
    s->state.has_dump = needs_dump;
    s->state.applied = s->read = from;
    s->state.end = end > from ? end : from;
    return (needs_dump || delete_file(s->directory, file_name(s, "dump", name))) &&
           delete_files(s->directory, s->name, from / SPOOL_SEGMENT_BYTES);
}

struct spool *spool_open(int directory, const char *name, const struct checkpoint *checkpoint)
{
    struct spool *s = mem_alloc(sizeof *s);
    *s = (struct spool){.lock = PTHREAD_MUTEX_INITIALIZER,
                        .changed = PTHREAD_COND_INITIALIZER,
                        .directory = directory,
                        .write_fd = -1};
    (void)snprintf(s->name, sizeof s->name, "%s", name);
    read_text(AT_FDCWD, "/proc/sys/kernel/random/boot_id", s->boot_id, sizeof s->boot_id);
    if (adopt_files(s, checkpoint)) return s;
    if (reset(s) && (checkpoint->phase != CHECKPOINT_FOLLOWING ||
                     set_position(s, checkpoint->replication_id, checkpoint->position.offset)))
        return s;
    int error = errno;
    spool_close(s);
    errno = error;
    return NULL;
}

void spool_close(struct spool *s)
{
    if (!s) return;
    close_writer(s);
    pthread_cond_destroy(&s->changed);
    pthread_mutex_destroy(&s->lock);
    mem_free(s);
}

static bool unlock_with(struct spool *s, bool result)
{
    int error = errno;
    pthread_mutex_unlock(&s->lock);
    errno = error;
    return result;
}

struct spool_state spool_state(struct spool *s)
{
    pthread_mutex_lock(&s->lock);
    struct spool_state state = s->state;
    pthread_mutex_unlock(&s->lock);
    return state;
}

/* ---- writing ---- */

bool spool_reset(struct spool *s)
{
    pthread_mutex_lock(&s->lock);
    return unlock_with(s, reset(s));
}

bool spool_append_dump(struct spool *s, struct bytes data)
{
    char name[FILE_NAME_MAX];
    pthread_mutex_lock(&s->lock);
    ASSERT(!s->state.has_position);
    if (s->write_fd < 0) s->write_fd = open_file(s, file_name(s, "dump", name), O_WRONLY | O_CREAT);
    bool written = s->write_fd >= 0 && write_at(s->write_fd, data, s->dump_bytes);
    s->dump_bytes += (int64_t)data.size;
    return unlock_with(s, written);
}

bool spool_finish_dump(struct spool *s, const char *replication_id, int64_t offset)
{
    pthread_mutex_lock(&s->lock);
    ASSERT(!s->state.has_position);
    close_writer(s);
    s->state.has_dump = set_position(s, replication_id, offset);
    return unlock_with(s, s->state.has_dump);
}

static bool append(struct spool *s, struct bytes data)
{
    char name[FILE_NAME_MAX];
    while (data.size) {
        int64_t at = s->state.end % SPOOL_SEGMENT_BYTES;
        size_t room = (size_t)(SPOOL_SEGMENT_BYTES - at),
               size = data.size < room ? data.size : room;
        if (s->write_fd < 0)
            s->write_fd = open_file(s, segment_name(s, s->state.end / SPOOL_SEGMENT_BYTES, name),
                                    O_WRONLY | O_CREAT);
        if (s->write_fd < 0 || !write_at(s->write_fd, bytes_of(data.data, size), at)) return false;
        if (size == room) close_writer(s);
        s->state.end += (int64_t)size;
        data = bytes_of(data.data + size, data.size - size);
    }
    return true;
}

bool spool_append(struct spool *s, struct bytes data)
{
    pthread_mutex_lock(&s->lock);
    ASSERT(s->state.has_position);
    pthread_cond_broadcast(&s->changed);
    return unlock_with(s, append(s, data));
}

bool spool_set_replication_id(struct spool *s, const char *replication_id)
{
    pthread_mutex_lock(&s->lock);
    (void)snprintf(s->state.replication_id, SOURCE_ID_MAX, "%s", replication_id);
    return unlock_with(s, write_meta(s));
}

bool spool_is_full(struct spool *s, uint64_t bytes_max)
{
    pthread_mutex_lock(&s->lock);
    return unlock_with(s, (uint64_t)(s->state.end - s->state.applied) >= bytes_max &&
                              s->state.end > s->read);
}

/* ---- reading ---- */

static bool read_next(struct spool *s, size_t size_max, struct buf *out)
{
    char name[FILE_NAME_MAX];
    int64_t at = s->read % SPOOL_SEGMENT_BYTES, size = s->state.end - s->read;
    if (size > SPOOL_SEGMENT_BYTES - at) size = SPOOL_SEGMENT_BYTES - at;
    if (size > (int64_t)size_max) size = (int64_t)size_max;
    if (size == 0) return true;
    int fd = open_file(s, segment_name(s, s->read / SPOOL_SEGMENT_BYTES, name), O_RDONLY);
    ssize_t n = fd < 0 ? -1 : pread(fd, buf_reserve(out, (size_t)size), (size_t)size, at);
    if (n == 0) errno = ENODATA;
    if (n > 0) out->size = (size_t)n, s->read += n;
    return close_with(fd, n > 0);
}

bool spool_read(struct spool *s, uint64_t generation, size_t size_max, uint32_t wait_ms,
                struct buf *out, struct spool_state *state)
{
    buf_clear(out);
    pthread_mutex_lock(&s->lock);
    if (wait_ms && s->state.generation == generation && s->read == s->state.end) {
        uint64_t ns = clock_ns() + (uint64_t)wait_ms * 1000000;
        struct timespec until = {(time_t)(ns / 1000000000), (long)(ns % 1000000000)};
        (void)pthread_cond_clockwait(&s->changed, &s->lock, CLOCK_MONOTONIC, &until);
    }
    *state = s->state;
    return unlock_with(s, s->state.generation != generation || read_next(s, size_max, out));
}

void spool_release(struct spool *s, uint64_t generation, int64_t offset)
{
    char name[FILE_NAME_MAX];
    pthread_mutex_lock(&s->lock);
    if (s->state.generation == generation) {
        ASSERT(offset >= s->state.applied && offset <= s->read);
        /* A file that cannot be deleted only wastes space. */
        if (s->state.has_dump) (void)delete_file(s->directory, file_name(s, "dump", name));
        for (int64_t n = s->state.applied / SPOOL_SEGMENT_BYTES; n < offset / SPOOL_SEGMENT_BYTES;
             n++)
            (void)delete_file(s->directory, segment_name(s, n, name));
        s->state.has_dump = false;
        s->state.applied = offset;
    }
    pthread_mutex_unlock(&s->lock);
}

int spool_open_dump(struct spool *s, uint64_t generation)
{
    char name[FILE_NAME_MAX];
    int fd = -1;
    pthread_mutex_lock(&s->lock);
    errno = ESTALE;
    if (s->state.generation == generation) fd = open_file(s, file_name(s, "dump", name), O_RDONLY);
    (void)unlock_with(s, true);
    return fd;
}
