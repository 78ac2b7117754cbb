/* The storage that holds backups: a set of named, immutable byte strings, as in Amazon S3. There
 * are three implementations: a directory and an S3 client (object_store/target.h), and one in
 * memory for tests and the simulator (object_store/object_memory.h).
 *
 * A name has at most OBJECT_NAME_MAX - 1 bytes. It consists of components of letters, digits, '-',
 * '_' and '.', separated by single slashes, and no component begins with '.'. The part up to the
 * last slash is the object's folder. Folders need not be created. Do not use one name for both an
 * object and a folder, because S3 servers disagree about the result.
 *
 * An object appears completely or not at all, is durable when the put returns OBJECT_DONE, and is
 * then visible to every get and list. After OBJECT_FAILED or OBJECT_CANCELLED, a put or a delete
 * may have taken effect, or may still take effect later.
 *
 * Every function sets *error unless it returns OBJECT_DONE. The text names the operation, the
 * object and the cause, and never contains a credential. A store retries transient errors for a
 * while (object_store/target.h) before it returns OBJECT_FAILED.
 *
 * Threading: the calls block, so a node makes them on pool threads. Any number of threads may use
 * one store at the same time. */
#ifndef SYNOD_OBJECT_STORE_OBJECT_STORE_H
#define SYNOD_OBJECT_STORE_OBJECT_STORE_H

#include "base/buf.h"

#include <stdatomic.h>

#define OBJECT_NAME_MAX 200

enum object_status {
    OBJECT_DONE,
    OBJECT_NOT_FOUND, /* get: the store works, and has no such object */
    OBJECT_EXISTS,    /* put_if_absent: the name belongs to an object with other contents */
    OBJECT_TOO_LARGE, /* get: the object exceeds the caller's limit */
    OBJECT_FAILED,    /* the store is unreachable, full or misconfigured, or denied access */
    OBJECT_CANCELLED, /* object_store_cancel was called */
};

struct object_error {
    char text[512];
};

/* One entry of a listing. It is valid only during the callback. */
struct object_entry {
    const char *name; /* the full name; a folder's name ends with '/' */
    uint64_t size;    /* 0 for a folder */
};

/* A request to list one folder. The listing does not descend: it reports each subfolder once. A
 * subfolder may still be reported after its last object was deleted. Objects are reported in
 * ascending byte order, and so are subfolders, but the two sequences may interleave in any way. */
struct object_listing {
    /* The start of the names to report: "" for the top folder, "a/" for all of the folder a, or
     * "a/12" for those of its entries that begin with 12. */
    const char *prefix;
    /* If not NULL, only objects whose full name is greater are reported, and no subfolders. It must
     * begin with the folder of `prefix`. */
    const char *after;
    /* Returns false to end the listing early. It may call the store. */
    bool (*each)(void *ctx, const struct object_entry *entry);
    void *ctx;
    /* `prefix` is the whole name of an object, and no other name begins with it. A directory can
     * then answer without being read. */
    bool is_one;
    /* The caller relies on `versions` to tell whether the objects that are not listed are gone. */
    bool checks_versions;
};

struct object_store;

/* Stores `data` under `name`, and replaces any object of that name. */
enum object_status object_store_put(struct object_store *store, const char *name, struct bytes data,
                                    struct object_error *error);

/* Stores `data` unless the name is taken. If concurrent calls differ in data, at most one
 * returns OBJECT_DONE. The result is also OBJECT_DONE if the existing object equals `data`, so a
 * call whose outcome is unknown can be repeated. To use this as a lock, put the writer's identity
 * into the data. */
enum object_status object_store_put_if_absent(struct object_store *store, const char *name,
                                              struct bytes data, struct object_error *error);

/* Replaces the contents of `out` with the object. `out` is empty after an error. At most
 * `size_max` bytes are read, whatever size the store claims. */
enum object_status object_store_get(struct object_store *store, const char *name, size_t size_max,
                                    struct buf *out, struct object_error *error);

/* Calls listing->each for the entries of one folder. A folder that does not exist is empty. After
 * an error, some entries may have been reported. */
enum object_status object_store_list(struct object_store *store,
                                     const struct object_listing *listing,
                                     struct object_error *error);

/* Says whether deleted objects may survive as old versions in the bucket. It only increases. */
enum object_versions : uint8_t {
    OBJECT_VERSIONS_NONE,
    OBJECT_VERSIONS_SEEN,
    OBJECT_VERSIONS_DELETED, /* Every delete so far has removed the object's versions. */
    OBJECT_VERSIONS_KEPT,    /* A delete of any process has only hidden them. */
};
[[nodiscard]] enum object_versions object_store_versions(const struct object_store *store);

/* Deletes an object, and its versions if that is permitted. Deleting an object that does not exist
 * succeeds. */
enum object_status object_store_delete(struct object_store *store, const char *name,
                                       struct object_error *error);

/* Makes the running calls and all later ones return OBJECT_CANCELLED. A call that waits for the
 * network ends within about 100 ms. A node calls this before it waits for its pool threads.
 * Async-signal-safe. */
void object_store_cancel(struct object_store *store);

/* Returns the store's location for messages, such as "/mnt/backup" or "s3://bucket/prefix". */
const char *object_store_location(const struct object_store *store);

/* Frees the store. No call may be running. Accepts NULL. */
void object_store_close(struct object_store *store);

/* ---- for implementations ---- */

/* The functions receive valid names. They write only the cause to *error, and only for
 * OBJECT_FAILED. With `if_absent`, `put` returns OBJECT_EXISTS for any existing object. */
struct object_store_ops {
    enum object_status (*put)(struct object_store *, const char *name, struct bytes data,
                              bool if_absent, struct object_error *);
    enum object_status (*get)(struct object_store *, const char *name, size_t size_max,
                              struct buf *out, struct object_error *);
    enum object_status (*list)(struct object_store *, const struct object_listing *,
                               struct object_error *);
    enum object_status (*remove)(struct object_store *, const char *name, struct object_error *);
    void (*close)(struct object_store *);
};

/* An implementation embeds this as the first member of its own struct. */
struct object_store {
    const struct object_store_ops *ops;
    const char *location;
    atomic_bool cancelled;
    _Atomic enum object_versions versions;
};

bool object_name_is_valid(const char *name);
/* Returns true if an entry of the listed folder matches the listing's `prefix` and `after`. */
bool object_listing_includes(const struct object_listing *listing, const char *name);
/* Formats error->text and returns OBJECT_FAILED. */
enum object_status object_fail(struct object_error *error, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

#endif
