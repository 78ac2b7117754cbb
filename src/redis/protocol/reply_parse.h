/* What came of a command, for the code that asked: a status and a value. Replies travel between
 * nodes as clients get them (RESP); this is the one place where they are read back. */
#ifndef SYNOD_REDIS_PROTOCOL_REPLY_PARSE_H
#define SYNOD_REDIS_PROTOCOL_REPLY_PARSE_H

#include "base/bytes.h"

enum outcome_status {
    OUTCOME_DONE,
    OUTCOME_UNKNOWN, /* it may or may not have been done. With all that follow it was not: */
    OUTCOME_AGAIN,   /* its leader, or its slot, moved */
    OUTCOME_DOWN,    /* no leader could be reached */
    OUTCOME_ABORTED, /* as a transaction it never got all its keys */
    OUTCOME_LOST,    /* the transaction that it is a part of has its locks no more */
    OUTCOME_FULL,    /* a disk, or the memory */
    OUTCOME_WRONGTYPE,
    OUTCOME_NOGROUP, /* of a stream's consumers */
    OUTCOME_REFUSED, /* for any other reason */
};

enum outcome_type {
    OUTCOME_ERROR, /* the status is not DONE; `bytes` say why, for people */
    OUTCOME_NIL,
    OUTCOME_NUMBER,
    OUTCOME_STRING,
    OUTCOME_ARRAY, /* of `number` items, which `bytes` begin with */
    OUTCOME_OTHER, /* OK, and what no node asks another for */
};

struct outcome {
    enum outcome_status status;
    enum outcome_type type;
    int64_t number;
    struct bytes bytes; /* borrowed from the reply */
};

/* Of a reply in RESP2 or RESP3. None, or one that is cut short, is UNKNOWN. */
struct outcome outcome_of(struct bytes reply);
/* Takes the next item off an array. False: there is none, or it is no array. An array within it
 * must be its last item. */
bool outcome_next(struct outcome *array, struct outcome *item);

static inline bool outcome_is(struct outcome o, int64_t number)
{
    return o.type == OUTCOME_NUMBER && o.number == number;
}

/* Nothing was done, for a reason that passes. */
static inline bool outcome_passes(struct outcome o)
{
    return o.status == OUTCOME_AGAIN || o.status == OUTCOME_DOWN || o.status == OUTCOME_ABORTED;
}

/* Is it an error? Without reading more of it. */
static inline bool outcome_fails(struct bytes reply)
{
    return reply.size && reply.data[0] == '-';
}

#endif
