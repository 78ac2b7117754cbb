/* Reads all keys of one slot range of a database snapshot, with their values in Redis's dump
 * format. SYNC and `synod export` use it.
 *
 * The walk is a state machine without I/O. Its owner sends snapshot_walk_request to a node that has
 * the range, and passes the reply to snapshot_walk_take. The walk lists the databases, scans each
 * of them, and reads the values that are too large for a scan in parts. Only a valid reply changes
 * the walk, so the owner may repeat a request on any node. One thread at a time may use a walk. */
#ifndef SYNOD_REDIS_INTERNAL_DB_SNAPSHOT_WALK_H
#define SYNOD_REDIS_INTERNAL_DB_SNAPSHOT_WALK_H

#include "base/buf.h"
#include "redis/protocol/reply_parse.h"

#define SNAPSHOT_WALK_ARGS_MAX 10

/* The subcommand of SNAPSHOT that comes next. SYNC sends these numbers to other nodes. */
enum snapshot_walk_step { WALK_DATABASES, WALK_SCAN, WALK_PART, WALK_DONE };

/* A key and its value, or a further part of the previous key's value. */
struct snapshot_piece {
    bool continues;
    uint8_t db;
    struct bytes key, value; /* as for rdb_put_key (rdb/format.h) */
    int64_t expire_ms;
};

/* The owner sets the first four fields and zeroes the others. */
struct snapshot_walk {
    uint8_t target;    /* an enum rdb_target */
    const char *count; /* the number of keys per scan, in decimal */
    void (*put)(void *ctx, const struct snapshot_piece *piece);
    void *ctx;

    enum snapshot_walk_step step;
    char snapshot[17], range[16];
    uint64_t dbs;    /* a bit for each database that is not finished */
    char cursor[24]; /* of the scan, in the lowest of those databases */
    /* The keys of the last scan that must be read in parts, each as a blob that is followed by its
     * expiry time (8 bytes). */
    struct buf large;
    int64_t from; /* the start of the next part of the first of them */
    char from_text[24];
};

/* Starts the walk over a range such as "0-99", after any previous range is done. */
void snapshot_walk_begin(struct snapshot_walk *w, const char *snapshot, const char *range);
void snapshot_walk_deinit(struct snapshot_walk *w);

/* Fills `argv` with the next command, which borrows from `w`, and returns its number of arguments.
 * The step must not be WALK_DONE. */
size_t snapshot_walk_request(struct snapshot_walk *w, struct bytes argv[SNAPSHOT_WALK_ARGS_MAX]);
/* Returns the database in which that command must run. */
static inline uint8_t snapshot_walk_database(const struct snapshot_walk *w)
{
    return w->dbs ? (uint8_t)__builtin_ctzll(w->dbs) : 0;
}
/* Takes the command's RESP2 reply, and calls `put` for each piece in it. Returns false, without any
 * effect, if the reply is an error or is malformed. */
bool snapshot_walk_take(struct snapshot_walk *w, struct parsed_reply reply);
/* Returns true if the next piece continues a value, so that nothing else may be written first. */
static inline bool snapshot_walk_is_inside_value(const struct snapshot_walk *w)
{
    return w->from != 0;
}

#endif
