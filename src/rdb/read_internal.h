/* The parser state and helpers that the two halves of the RDB reader (read.c and stream.c)
 * share. */
#ifndef SYNOD_RDB_READ_INTERNAL_H
#define SYNOD_RDB_READ_INTERNAL_H

#include "rdb/format.h"
#include "rdb/pack.h"
#include "rdb/read.h"

struct rdb_parse {
    struct reader in;
    const uint8_t *begin;
    struct rdb_reading *to;
    uint32_t version;
    bool stopped;

    /* The key being parsed. */
    uint64_t database;
    struct bytes key;
    uint8_t kind;
    int64_t expire_ms; /* The key's expiry time, or -1 if it never expires. */
    uint64_t items;    /* The number of items read for this key so far. */

    /* The command being built. */
    const char *command;
    /* The arguments that follow the command name and the key, as length-prefixed blobs. */
    struct buf args;
    uint32_t count;
    /* Pending hash field expiries, as pairs of blobs: the time in ms and the field name. */
    struct buf field_ttls;
    struct buf vector; /* Storage for the struct bytes array that is passed to the callback. */

    struct buf name, plain[2], pack; /* Scratch buffers for decompressed strings. */
};

static inline bool rdb_is_valkey(const struct rdb_parse *p)
{
    return p->version >= RDB_VALKEY;
}

/* Records a parse error, prefixed with the current byte offset and key. Keeps only the first error.
 * Always returns false. */
bool rdb_fail(struct rdb_parse *p, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Returns true if the reader `r` has had no error. Otherwise records the error "`subject` is
 * truncated or corrupt" and returns false. */
bool rdb_check_reader(struct rdb_parse *p, const struct reader *r, const char *subject);

/* Starts building a command for the current key. Add arguments with rdb_arg() and its variants,
 * then emit the command with rdb_end(). */
void rdb_begin(struct rdb_parse *p, const char *verb);
void rdb_arg(struct rdb_parse *p, struct bytes s);
void rdb_arg_str(struct rdb_parse *p, const char *text);
void rdb_arg_u64(struct rdb_parse *p, uint64_t v);
/* Passes the command to the callback, unless it has no arguments. Returns false if the callback
 * stops the reader. */
bool rdb_end(struct rdb_parse *p);

/* Parses a stream value of RDB type `type` and emits the commands that recreate it. Returns false
 * on error. */
bool rdb_read_stream(struct rdb_parse *p, uint8_t type);

#endif
