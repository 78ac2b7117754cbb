/* Converts a Redis or Valkey dump (RDB) into plain Redis commands, so that no other module needs to
 * parse the format. The commands are SET, RPUSH, SADD, HSET, HPEXPIREAT, ZADD, XADD, XSETID,
 * XGROUP, XCLAIM, XRESTORE, JSON.SET, PEXPIREAT, FUNCTION LOAD, FT.CREATE, and those of extensions
 * (module.h). The commands for one key are consecutive. Executing each once, in order, recreates
 * the key if it did not exist.
 *
 * The dump must be in memory or memory-mapped. The reader buffers only one item and one command of
 * a few hundred arguments. For any input, it either succeeds or returns an error with the position
 * and the cause. It does not bound the time or memory that a malicious dump can consume, so run it
 * in a disposable, sandboxed process (worker_sandbox()). The functions have no shared state. */
#ifndef SYNOD_RDB_READ_H
#define SYNOD_RDB_READ_H

#include "base/buf.h"

#define RDB_ERROR_MAX 256
#define RDB_ITEMS     256u /* Maximum number of collection items in one generated command. */
/* Size threshold, in bytes, for splitting a large collection from a dump into several Redis
 * commands. A command ends with the item that takes it past this size. */
#define RDB_BYTES (256u << 10)
/* A longer string becomes SETRANGE commands instead of a SET. The first one writes only the last
 * byte. The others have RDB_BYTES bytes, and are left out where those are all zeros. */
#define RDB_SET_BYTES_MAX (32u << 20)

enum rdb_kind {
    RDB_KIND_STRING,
    RDB_KIND_LIST,
    RDB_KIND_SET,
    RDB_KIND_ZSET,
    RDB_KIND_HASH,
    RDB_KIND_STREAM,
    RDB_KIND_JSON,
    RDB_KIND_MODULE,   /* A value that an extension reads (module.h). */
    RDB_KIND_FUNCTION, /* A function library, which has no key. */
    RDB_KIND_INDEX,    /* The definition of a search index, whose name takes the place of a key. */
    RDB_KINDS
};

/* Returns the enum rdb_kind of a value that begins with its type byte, or -1 if the value is empty
 * or synod does not support its type. */
int rdb_kind_of_value(struct bytes value);

/* One Redis command generated from a dump, or a marker for the end of a key's commands. */
struct rdb_command {
    uint8_t kind;      /* An enum rdb_kind. */
    uint64_t database; /* The key's database number, as in SELECT. */
    struct bytes key;  /* Empty for a function library. */
    /* The number of arguments of a command generated from a dump, including the command name. 0
     * marks the end of the commands that recreate the current key. */
    uint32_t count;
    struct bytes *arg; /* The arguments, valid only until the callback returns. */
    uint64_t at;       /* The number of dump bytes read so far. */
};

/* Counts the contents of a dump that were skipped instead of being converted to commands. */
struct rdb_skipped {
    uint64_t expired; /* Keys that had already expired. */
    uint64_t empty;   /* Empty collections. */
    uint64_t meta;    /* Module metadata about a key or about the whole dump. */
};

struct rdb_options {
    /* Keys and hash fields that expired before this Unix time in ms are skipped. 0 skips nothing.
     */
    int64_t now_ms;
    /* The state of a stream is set with synod's XRESTORE. Otherwise only commands of Redis 7.0 are
     * used, which lose consumers' times, idempotency tokens and pending entries that were deleted.
     */
    bool exact_streams;
    /* A set is built with SADD alone, which sorts its leading integers. A digest needs only the
     * members. */
    bool plain_sets;
};

struct rdb_reading {
    struct rdb_options options;
    /* Input to the dump reader: a callback that receives each Redis command generated from the
     * dump. Returning false stops the reader. */
    bool (*on_command)(void *ctx, const struct rdb_command *c);
    /* An optional callback for each key that is skipped because synod lacks its type, such as an
     * array or a module's value. `c` has no arguments, and `type` is a printable name. It is also
     * called for an RDB_KIND_INDEX that is not converted in full; `type` then describes the loss.
     * An empty name stands for all indexes of the dump. */
    void (*on_unsupported)(void *ctx, const struct rdb_command *c, const char *type);
    void *ctx;
    struct rdb_skipped skipped; /* Output: counts of the skipped contents. */
    char error[RDB_ERROR_MAX];  /* Output: the error message if the dump is invalid. */
};

/* Verifies that *file is a complete RDB dump of a supported version, by its checksum, or by parsing
 * it if it has none. Returns false with a message in `error` otherwise. Shortens *file by the
 * replication marker that `redis-cli --rdb -` leaves after a dump. */
bool rdb_check(struct bytes *file, char error[RDB_ERROR_MAX]);
/* Parses a whole dump file and passes each generated command to the callback in `r`. Does not
 * verify the checksum, so call rdb_check() first. Returns false if the dump is malformed (see
 * `r->error`) or the callback stopped the reader. */
bool rdb_read(struct bytes file, struct rdb_reading *r);

/* A key whose value arrives in parts, so that it need not fit in memory. */
struct rdb_parts {
    uint64_t database;
    struct bytes key;
    int64_t expire_ms; /* -1 if the key does not expire. */
    /* Returns the next part, which is valid until the next call, or empty bytes if there is none.
     * The first part starts with the type. Parts end between two items or stream nodes, as those of
     * redis/types/dump.h do. A string must be one part. */
    struct bytes (*next)(void *ctx);
    void *ctx;
};
/* Converts one key into commands and an end marker, as rdb_read() does for each key of a file. */
bool rdb_parts_read(const struct rdb_parts *parts, struct rdb_reading *r);

/* Converts one of synod's indexes into commands and an end marker. `index` has the arguments of
 * rdb_put_index as two blobs. */
bool rdb_index_read(struct bytes index, struct rdb_reading *r);

/* Verifies only the version and checksum of a DUMP payload. This check is separate from parsing
 * because RESTORE has a distinct error for it, "DUMP payload version or checksum are wrong". */
bool rdb_payload_check(struct bytes payload);
/* Converts the single value in a DUMP payload into commands that create it under `key`, and passes
 * them to the callback in `r`. The payload must have passed rdb_payload_check(). */
bool rdb_payload_read(struct bytes payload, struct bytes key, struct rdb_reading *r);
/* Converts the value in a DUMP payload into Redis commands that recreate it under an empty key
 * name, and serializes them into `out`. Each command is a length-prefixed blob that contains its
 * arguments as blobs. Returns false with a message in `error` if the payload is malformed or `out`
 * grows beyond `max_bytes`. */
bool rdb_payload_commands(struct bytes payload, struct rdb_options options, size_t max_bytes,
                          struct buf *out, char error[RDB_ERROR_MAX]);

#endif
