/* An object store in a directory, which several machines may share, for example over NFS.
 *
 * An object is a file. It is written under a random name in ROOT/.tmp, fsynced, and then renamed,
 * so a crash leaves at most a temporary file. Writers delete temporary files that are an hour old.
 * Listings skip every file whose name is not a valid object name. */
#include "object_store/target.h"
#include "base/mem.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    LEFTOVER_AGE_S = 3600,
    CHUNK_BYTES = 1 << 20,  /* cancellation is checked after each chunk */
    LIST_BATCH = 16 * 1024, /* a listing holds twice this many names in memory */
    PUBLISH_ATTEMPTS = 16,
};

struct directory_store {
    struct object_store store;
    atomic_bool may_create;     /* the root is to be created, and has never been opened */
    _Atomic int64_t cleaned_at; /* when leftovers were last deleted, in the file system's seconds */
    char root[PATH_MAX];
};

/* The helpers return a descriptor or 0, or a negative errno. */
static int checked(int result)
{
    return result < 0 ? -errno : result;
}

static enum object_status result_of(int status, struct object_error *error)
{
    if (status >= 0) return OBJECT_DONE;
    if (status == -ECANCELED) return OBJECT_CANCELLED;
    const char *remedy = "check the file system";
    if (status == -EACCES || status == -EPERM) remedy = "check the owner and the permissions";
    if (status == -ENOSPC || status == -EDQUOT) remedy = "free space, or shorten the retention";
    if (status == -EROFS) remedy = "check the mount, and ReadWritePaths= under systemd";
    if (status == -ENOENT) remedy = "check that the backup directory exists and is mounted";
    char text[128];
    return object_fail(error, "%s; %s", strerror_r(-status, text, sizeof text), remedy);
}

static int open_folder(int parent, const char *path)
{
    return checked(openat(parent, *path ? path : ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC));
}

static int sync_folder(int parent, const char *path)
{
    int folder = open_folder(parent, path);
    if (folder < 0) return folder;
    int status = checked(fsync(folder));
    close(folder);
    return status == -EINVAL ? 0 : status; /* Some network file systems cannot sync a directory. */
}

/* The root is opened for each call, so that the store follows a remount. Its parent is never
 * created, because a missing parent is usually a missing mount. */
static int open_root(struct directory_store *d)
{
    bool create = atomic_load(&d->may_create);
    if (create && mkdir(d->root, 0777) != 0 && errno != EEXIST) return -errno;
    int root = open_folder(AT_FDCWD, d->root);
    if (root >= 0 && create) {
        (void)sync_folder(root, ".."); /* The parent may be unreadable. */
        atomic_store(&d->may_create, false);
    }
    return root;
}

/* Gives a file that the superuser has created to the owner of the root. Otherwise the nodes could
 * not read the files that `sudo synod backup prune` writes. */
static void inherit_owner(int root, const char *path)
{
    struct stat st;
    if (geteuid() != 0 || fstat(root, &st) != 0) return;
    if (fchownat(root, path, st.st_uid, st.st_gid, AT_SYMLINK_NOFOLLOW) != 0) return;
}

/* Removes the last component of `path`. Returns false if the path was already empty. */
static bool go_up(char *path)
{
    char *slash = strrchr(path, '/');
    if (!*path) return false;
    *(slash ? slash : path) = 0;
    return true;
}

static int create_folders(int root, const char *name)
{
    char path[OBJECT_NAME_MAX];
    for (const char *slash = name; (slash = strchr(slash, '/')); slash++) {
        snprintf(path, sizeof path, "%.*s", (int)(slash - name), name);
        if (mkdirat(root, path, 0777) == 0)
            inherit_owner(root, path);
        else if (errno != EEXIST)
            return -errno;
    }
    return 0;
}

/* Syncs every folder above `name`, because another writer may have created one of them without
 * having synced it yet. A folder that a delete has removed is skipped. */
static int sync_folders(int root, const char *name)
{
    char path[OBJECT_NAME_MAX];
    snprintf(path, sizeof path, "%s", name);
    while (go_up(path)) {
        int status = sync_folder(root, path);
        if (status < 0 && status != -ENOENT) return status;
    }
    return 0;
}

/* `now` comes from a new file, because a file server's clock may differ from this machine's. */
static void delete_leftovers(struct directory_store *d, int root, int64_t now)
{
    if (llabs(now - atomic_load(&d->cleaned_at)) < LEFTOVER_AGE_S) return;
    atomic_store(&d->cleaned_at, now);
    int folder =
        checked(openat(root, TARGET_TEMPORARY_FOLDER, O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC));
    if (folder < 0) return;
    DIR *dir = fdopendir(folder);
    struct stat st;
    for (struct dirent *e; dir && (e = readdir(dir));)
        if (fstatat(folder, e->d_name, &st, AT_SYMLINK_NOFOLLOW) == 0 && S_ISREG(st.st_mode) &&
            now - st.st_mtime > LEFTOVER_AGE_S)
            (void)unlinkat(folder, e->d_name, 0);
    (void)(dir ? closedir(dir) : close(folder));
}

static int write_all(struct directory_store *d, int file, struct bytes data)
{
    for (size_t at = 0; at < data.size;) {
        if (atomic_load(&d->store.cancelled)) return -ECANCELED;
        size_t left = data.size - at;
        ssize_t size = write(file, data.data + at, left < CHUNK_BYTES ? left : CHUNK_BYTES);
        if (size < 0 && errno != EINTR) return -errno;
        if (size > 0) at += (size_t)size;
    }
    return checked(fsync(file));
}

static int write_temporary(struct directory_store *d, int root, const char *path, struct bytes data)
{
    struct stat st;
    int status = create_folders(root, path);
    if (status < 0) return status;
    int file = checked(openat(root, path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0666));
    if (file < 0) return file;
    inherit_owner(root, path);
    /* Clean before writing, because the leftovers may be the reason that the disk is full. */
    if (fstat(file, &st) == 0) delete_leftovers(d, root, st.st_mtime);
    status = write_all(d, file, data);
    (void)posix_fadvise(file, 0, 0, POSIX_FADV_DONTNEED); /* Leave the page cache to the engine. */
    int closed = checked(close(file));
    return status < 0 ? status : closed;
}

static int move_into_place(int root, const char *temporary, const char *name, bool if_absent)
{
    if (!if_absent) return checked(renameat(root, temporary, root, name));
    int status = checked(renameat2(root, temporary, root, name, RENAME_NOREPLACE));
    /* NFS has no RENAME_NOREPLACE, and some other file systems have no hard links. */
    if (status == -EINVAL || status == -ENOSYS)
        status = checked(linkat(root, temporary, root, name, 0));
    return status;
}

static int publish(int root, const char *temporary, const char *name, bool if_absent)
{
    int status = move_into_place(root, temporary, name, if_absent);
    /* A concurrent delete can remove an empty folder again. */
    for (int i = 0; i < PUBLISH_ATTEMPTS && status == -ENOENT; i++) {
        status = create_folders(root, name);
        if (status == 0) status = move_into_place(root, temporary, name, if_absent);
    }
    /* An existing object is synced too, because put-if-absent succeeds if its contents match. */
    int synced = status == 0 || status == -EEXIST ? sync_folders(root, name) : 0;
    return synced < 0 ? synced : status;
}

static enum object_status directory_put(struct object_store *store, const char *name,
                                        struct bytes data, bool if_absent,
                                        struct object_error *error)
{
    struct directory_store *d = (struct directory_store *)store;
    unsigned long long random[2];
    char temporary[64];
    if (getrandom(random, sizeof random, 0) < 0) return result_of(-errno, error);
    snprintf(temporary, sizeof temporary, TARGET_TEMPORARY_FOLDER "/%016llx%016llx", random[0],
             random[1]);
    int root = open_root(d);
    if (root < 0) return result_of(root, error);
    int status = write_temporary(d, root, temporary, data);
    if (status == 0) status = publish(root, temporary, name, if_absent);
    (void)unlinkat(root, temporary, 0);
    close(root);
    return status == -EEXIST && if_absent ? OBJECT_EXISTS : result_of(status, error);
}

static int read_all(struct directory_store *d, int file, size_t size_max, struct buf *out)
{
    struct stat st;
    if (fstat(file, &st) != 0) return -errno;
    if (!S_ISREG(st.st_mode)) return -ENOENT;
    if ((uint64_t)st.st_size > size_max) return -EFBIG;
    (void)buf_reserve(out, (size_t)st.st_size);
    for (size_t left; (left = (size_t)st.st_size - out->size);) {
        if (atomic_load(&d->store.cancelled)) return -ECANCELED;
        ssize_t size = read(file, out->data + out->size, left < CHUNK_BYTES ? left : CHUNK_BYTES);
        if (size == 0) return -EIO;
        if (size < 0 && errno != EINTR) return -errno;
        if (size > 0) out->size += (size_t)size;
    }
    return 0;
}

static enum object_status directory_get(struct object_store *store, const char *name,
                                        size_t size_max, struct buf *out,
                                        struct object_error *error)
{
    struct directory_store *d = (struct directory_store *)store;
    int root = open_root(d);
    if (root < 0) return result_of(root, error);
    /* O_NONBLOCK keeps a FIFO from blocking the call. */
    int file = checked(openat(root, name, O_RDONLY | O_NONBLOCK | O_CLOEXEC));
    int status = file < 0 ? file : read_all(d, file, size_max, out);
    if (file >= 0) close(file);
    close(root);
    if (status == -ENOENT) return OBJECT_NOT_FOUND;
    return status == -EFBIG ? OBJECT_TOO_LARGE : result_of(status, error);
}

/* A directory is unsorted and can be large, so a listing reads it once for each batch, and keeps
 * the smallest names that follow the previous batch. */
struct batch {
    const struct object_listing *listing;
    int folder_size;             /* the length of the prefix up to its last slash */
    char last[OBJECT_NAME_MAX];  /* the greatest name of the previous batch */
    char *names[2 * LIST_BATCH]; /* full names; a folder's name ends with '/' */
    size_t count;
    bool more;                     /* greater names were dropped */
    char dropped[OBJECT_NAME_MAX]; /* the least of them, while `more` is set */
};

static int compare_names(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b);
}

static void batch_trim(struct batch *b, size_t count_max)
{
    qsort(b->names, b->count, sizeof *b->names, compare_names);
    if (b->count > count_max) strcpy(b->dropped, b->names[count_max]);
    for (; b->count > count_max; b->more = true) mem_free(b->names[--b->count]);
}

static void batch_add(struct batch *b, DIR *dir, const struct dirent *e)
{
    char name[OBJECT_NAME_MAX + sizeof e->d_name + 1];
    struct stat st;
    const char *after = b->listing->after;
    /* Most names of a large folder end here. With `after`, no subfolder is reported. */
    if (b->more && strcmp(e->d_name, b->dropped + b->folder_size) >= 0) return;
    if (after && strcmp(e->d_name, after + b->folder_size) <= 0) return;
    snprintf(name, sizeof name, "%.*s%s", b->folder_size, b->listing->prefix, e->d_name);
    if (strlen(name) >= OBJECT_NAME_MAX || !object_name_is_valid(name)) return;
    if (e->d_type == DT_DIR ||
        (e->d_type != DT_REG && fstatat(dirfd(dir), e->d_name, &st, 0) == 0 && S_ISDIR(st.st_mode)))
        strcat(name, "/");
    if (strlen(name) >= OBJECT_NAME_MAX || strcmp(name, b->last) <= 0 ||
        !object_listing_includes(b->listing, name))
        return;
    if (b->count == 2 * LIST_BATCH) batch_trim(b, LIST_BATCH);
    b->names[b->count++] = mem_strdup(name);
}

/* Reports the next batch. Returns 1 if another one follows, 0 at the end, or a negative errno. */
static int list_batch(struct directory_store *d, DIR *dir, struct batch *b)
{
    b->more = false;
    rewinddir(dir);
    for (struct dirent *e; (errno = 0, e = readdir(dir));) batch_add(b, dir, e);
    if (errno) return -errno;
    batch_trim(b, LIST_BATCH);
    for (size_t i = 0; i < b->count; i++) {
        struct stat st;
        if (atomic_load(&d->store.cancelled)) return -ECANCELED;
        strcpy(b->last, b->names[i]);
        int status = checked(fstatat(dirfd(dir), b->last + b->folder_size, &st, 0));
        if (status == -ENOENT) continue; /* deleted meanwhile */
        if (status < 0) return status;
        if (!S_ISREG(st.st_mode) && !S_ISDIR(st.st_mode)) continue;
        struct object_entry entry = {b->last, S_ISREG(st.st_mode) ? (uint64_t)st.st_size : 0};
        if (!b->listing->each(b->listing->ctx, &entry)) return 0;
    }
    return b->more;
}

static int list_folder(struct directory_store *d, int folder, int folder_size,
                       const struct object_listing *listing)
{
    DIR *dir = fdopendir(folder);
    int status = dir ? 1 : -errno;
    struct batch *b = mem_zalloc(sizeof *b);
    b->listing = listing;
    b->folder_size = folder_size;
    while (status > 0) {
        status = list_batch(d, dir, b);
        batch_trim(b, 0);
    }
    mem_free(b);
    (void)(dir ? closedir(dir) : close(folder));
    return status;
}

static int list_one(int root, const struct object_listing *listing)
{
    struct stat st;
    int status = checked(fstatat(root, listing->prefix, &st, 0));
    if (status == 0 && S_ISREG(st.st_mode))
        (void)listing->each(listing->ctx,
                            &(struct object_entry){listing->prefix, (uint64_t)st.st_size});
    close(root);
    return status == -ENOENT ? 0 : status;
}

static enum object_status directory_list(struct object_store *store,
                                         const struct object_listing *listing,
                                         struct object_error *error)
{
    struct directory_store *d = (struct directory_store *)store;
    char path[OBJECT_NAME_MAX];
    snprintf(path, sizeof path, "%s", listing->prefix);
    (void)go_up(path);
    int root = open_root(d);
    if (root < 0) return result_of(root, error);
    if (listing->is_one) return result_of(list_one(root, listing), error);
    int folder = open_folder(root, path);
    close(root);
    if (folder < 0) return folder == -ENOENT ? OBJECT_DONE : result_of(folder, error);
    return result_of(list_folder(d, folder, *path ? (int)strlen(path) + 1 : 0, listing), error);
}

static enum object_status directory_remove(struct object_store *store, const char *name,
                                           struct object_error *error)
{
    char path[OBJECT_NAME_MAX];
    int root = open_root((struct directory_store *)store);
    if (root < 0) return result_of(root, error);
    int status = checked(unlinkat(root, name, 0));
    if (status == 0 || status == -ENOENT) {
        snprintf(path, sizeof path, "%s", name);
        while (go_up(path) && *path && unlinkat(root, path, AT_REMOVEDIR) == 0) continue;
        status = sync_folder(root, path);
    }
    close(root);
    return result_of(status == -ENOENT ? 0 : status, error);
}

static void directory_close(struct object_store *store)
{
    mem_free(store);
}

struct object_store *object_directory_open(const struct target_options *options,
                                           struct object_error *error)
{
    static const struct object_store_ops ops = {directory_put, directory_get, directory_list,
                                                directory_remove, directory_close};
    size_t size = strlen(options->target);
    while (size > 1 && options->target[size - 1] == '/') size--;
    if (size >= PATH_MAX) {
        object_fail(error, "the path of the backup directory exceeds %d bytes", PATH_MAX - 1);
        return NULL;
    }
    struct directory_store *d = mem_zalloc(sizeof *d);
    memcpy(d->root, options->target, size);
    d->store.ops = &ops;
    d->store.location = d->root;
    atomic_init(&d->may_create, options->create_directory);
    return &d->store;
}
