/* Reads a dump of Redis's or Valkey's and says it as plain commands, so that nobody else needs to
 * know the format: SET, RPUSH, SADD, HSET, HPEXPIREAT, ZADD, XADD, XSETID, XGROUP, XCLAIM,
 * PEXPIREAT, FUNCTION LOAD. Those of a key follow each other; in that order, and done once each,
 * they make it, if it was not there.
 *
 * The dump is in memory, or mapped into it; what of it is under way is one item and a few hundred
 * words. Whatever the bytes are, the end is true, or false with a line that says where and why; but
 * what they cost is bounded by the process alone (worker_sandbox), which should be one that has
 * nothing to lose. */
#ifndef SYNOD_RDB_READ_H
#define SYNOD_RDB_READ_H

#include "base/buf.h"

#define RDB_ERROR_MAX 256
#define RDB_ITEMS     256u         /* of a command */
#define RDB_BYTES     (256u << 10) /* of its items, but for the last one */

enum rdb_kind {
    RDB_KIND_STRING,
    RDB_KIND_LIST,
    RDB_KIND_SET,
    RDB_KIND_ZSET,
    RDB_KIND_HASH,
    RDB_KIND_STREAM,
    RDB_KIND_FUNCTION, /* not a key */
    RDB_KINDS
};

struct rdb_command {
    uint8_t kind;      /* enum rdb_kind */
    uint64_t database; /* SELECT */
    struct bytes key;  /* of functions: none */
    uint32_t count;    /* of words; 0: this was all of the key */
    struct bytes *arg; /* until take returns */
    uint64_t at;       /* how much of the dump has been read */
};

/* What the dump holds and commands do not say. */
struct rdb_skipped {
    uint64_t expired; /* keys whose time was over */
    uint64_t empty;   /* collections without items */
    uint64_t modules; /* values of modules */
    uint64_t meta;    /* modules' notes about keys, or about the whole */
};

struct rdb_reading {
    int64_t now_ms; /* what expired before is left out; 0: nothing is */
    bool (*on_command)(void *ctx, const struct rdb_command *c); /* false: to stop */
    void *ctx;
    struct rdb_skipped skipped; /* is set */
    char error[RDB_ERROR_MAX];  /* is set */
};

/* Is it a dump, of a version that is known, and all there? Reads it once. */
bool rdb_check(struct bytes file, char error[RDB_ERROR_MAX]);
/* All of it. The sum is rdb_check's matter. */
bool rdb_read(struct bytes file, struct rdb_reading *r);

/* Of DUMP's payload, "DUMP payload version or checksum are wrong" apart from what else may be. */
bool rdb_payload_check(struct bytes payload);
/* One value, as it is in a payload that was checked, under this key. */
bool rdb_payload_read(struct bytes payload, struct bytes key, struct rdb_reading *r);
/* The same as bytes, of `most` at most: each command a blob, in it its words as blobs, the key
 * being empty. */
bool rdb_payload_commands(struct bytes payload, int64_t now_ms, size_t max_bytes, struct buf *out,
                          char error[RDB_ERROR_MAX]);

#endif
