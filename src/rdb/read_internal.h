/* The parser state and helpers that the files of the RDB reader share. */
#ifndef SYNOD_RDB_READ_INTERNAL_H
#define SYNOD_RDB_READ_INTERNAL_H

#include "base/map.h"
#include "rdb/format.h"
#include "rdb/pack.h"
#include "rdb/read.h"

struct rdb_parse {
    struct reader in;
    const uint8_t *begin;
    struct rdb_reading *to;
    const struct rdb_parts *parts; /* NULL if `in` is the whole input. */
    uint32_t version;
    bool stopped;

    /* The Redis key that the parser is currently reading from the dump. */
    uint64_t database;
    struct bytes key;
    uint8_t kind;
    int64_t expire_ms; /* The key's expiry time, or -1 if it never expires. */
    uint64_t items;    /* The number of items read for this key so far. */

    /* The name of the Redis command, such as RPUSH, that the parser is building to recreate the
     * current key. */
    const char *command;
    /* The arguments of the Redis command being built, after the command name and the key, as
     * length-prefixed blobs. */
    struct buf args;
    uint32_t count;
    /* Hash field expiry times that were read from the dump but not yet emitted as commands. Each is
     * a pair of blobs: the time in ms and the field name. */
    struct buf field_ttls;
    struct buf vector; /* Storage for the struct bytes array that is passed to the callback. */

    struct buf name, plain[2], pack; /* Scratch buffers for decompressed strings. */

    struct buf templates;   /* Each is a blob that has its field names as blobs. */
    struct map template_at; /* Maps a template's id to its offset in `templates` plus 1. */
};

static inline bool rdb_is_valkey(const struct rdb_parse *p)
{
    return p->version >= RDB_VALKEY;
}

/* Call before each item. Continues with the next part of the input if the current one has ended.
 * Returns false if the input is malformed. */
static inline bool rdb_next_item(struct rdb_parse *p)
{
    if (p->parts && !p->in.bad && !reader_remaining(&p->in)) {
        p->in = reader_of(p->parts->next(p->parts->ctx));
        p->begin = p->in.at;
    }
    return !p->in.bad;
}

/* Records a parse error, prefixed with the current byte offset and key. Keeps only the first error.
 * Always returns false. */
bool rdb_fail(struct rdb_parse *p, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Returns true if the byte reader `r` has met no truncated or malformed input. Otherwise records a
 * parse error that names `subject` as the corrupt part of the dump, and returns false. */
bool rdb_check_reader(struct rdb_parse *p, const struct reader *r, const char *subject);

/* Starts building a Redis command that recreates part of the key being read from the dump. Add
 * arguments with rdb_arg() and its variants, then emit the command with rdb_end(). */
void rdb_begin(struct rdb_parse *p, const char *verb);
void rdb_arg(struct rdb_parse *p, struct bytes s);
void rdb_arg_str(struct rdb_parse *p, const char *text);
void rdb_arg_u64(struct rdb_parse *p, uint64_t v);
void rdb_arg_i64(struct rdb_parse *p, int64_t v);
/* Finishes the Redis command being built from the dump and passes it to the caller's callback,
 * unless it has no arguments. Returns false if the callback stops the reader. */
bool rdb_end(struct rdb_parse *p);
/* Emits the marker for the end of the current key. Returns false like rdb_end. */
bool rdb_end_key(struct rdb_parse *p);

/* Adds a field to the current HSET. `expire_ms` is 0 if it never expires. Returns like rdb_end. */
bool rdb_put_field(struct rdb_parse *p, struct bytes name, struct bytes value, int64_t expire_ms);

/* These functions parse an RDB_OP_TEMPLATE record and a compact hash. They return false on error.
 */
bool rdb_read_template(struct rdb_parse *p);
bool rdb_read_compact_hash(struct rdb_parse *p, uint8_t type);

/* Parses a stream value of RDB type `type` and emits the commands that recreate it. Returns false
 * on error. */
bool rdb_read_stream(struct rdb_parse *p, uint8_t type);

/* These functions convert or report index definitions. `record` has a module's items, up to and
 * including RDB_MODULE_END. They return false after an error, or if the callback has stopped. */
bool rdb_read_redisearch(struct rdb_parse *p, unsigned version, struct bytes record);
void rdb_report_valkey_search(struct rdb_parse *p, struct bytes record);
bool rdb_read_own_index(struct rdb_parse *p, struct bytes index);

#endif
