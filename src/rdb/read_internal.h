/* What the files that read dumps share. */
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

    /* the key under way */
    uint64_t database;
    struct bytes key;
    uint8_t kind;
    int64_t expire_ms; /* -1: never */
    uint64_t items;    /* that it has had */

    /* the command under way */
    const char *command;
    struct buf args; /* blobs, behind verb and key */
    uint32_t count;
    struct buf field_ttls; /* of fields: ms, name; blobs */
    struct buf vector;     /* struct bytes */

    struct buf name, plain[2], pack; /* strings that were compressed */
};

static inline bool rdb_is_valkey(const struct rdb_parse *p)
{
    return p->version >= RDB_VALKEY;
}

/* Says where and why, once. False. */
bool rdb_fail(struct rdb_parse *p, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* False: `what` is cut off or damaged. */
bool rdb_check_reader(struct rdb_parse *p, const struct reader *r, const char *subject);

/* A command on the key: begin, words, end. */
void rdb_begin(struct rdb_parse *p, const char *verb);
void rdb_arg(struct rdb_parse *p, struct bytes s);
void rdb_arg_str(struct rdb_parse *p, const char *text);
void rdb_arg_u64(struct rdb_parse *p, uint64_t v);
bool rdb_end(struct rdb_parse *p); /* nothing, if it has no words */

/* stream.c: a value of this type. */
bool rdb_read_stream(struct rdb_parse *p, uint8_t type);

#endif
