/* What came of a command, for the code that asked: a status and a value. Replies travel between
 * nodes as clients get them (RESP); this is the one place where they are read back. */
#ifndef SYNOD_REDIS_PROTOCOL_REPLY_PARSE_H
#define SYNOD_REDIS_PROTOCOL_REPLY_PARSE_H

#include "base/bytes.h"

enum reply_status {
    REPLY_STATUS_OK,
    REPLY_STATUS_UNKNOWN,  /* it may or may not have been done. With all that follow it was not: */
    REPLY_STATUS_TRYAGAIN, /* its leader, or its slot, moved */
    REPLY_STATUS_CLUSTERDOWN, /* no leader could be reached */
    REPLY_STATUS_TXNABORT,    /* as a transaction it never got all its keys */
    REPLY_STATUS_TXNLOST,     /* the transaction that it is a part of has its locks no more */
    REPLY_STATUS_OOM,         /* a disk, or the memory */
    REPLY_STATUS_WRONGTYPE,
    REPLY_STATUS_NOGROUP,  /* of a stream's consumers */
    REPLY_STATUS_REJECTED, /* for any other reason */
};

enum reply_type {
    REPLY_TYPE_ERROR, /* the status is not DONE; `bytes` say why, for people */
    REPLY_TYPE_NIL,
    REPLY_TYPE_INTEGER,
    REPLY_TYPE_STRING,
    REPLY_TYPE_ARRAY, /* of `number` items, which `bytes` begin with */
    REPLY_TYPE_OTHER, /* OK, and what no node asks another for */
};

struct parsed_reply {
    enum reply_status status;
    enum reply_type type;
    int64_t number;
    struct bytes bytes; /* borrowed from the reply */
};

/* Of a reply in RESP2 or RESP3. None, or one that is cut short, is UNKNOWN. */
struct parsed_reply reply_parse(struct bytes reply);
/* Takes the next item off an array. False: there is none, or it is no array. An array within it
 * must be its last item. */
bool reply_parse_next(struct parsed_reply *array, struct parsed_reply *item);

static inline bool reply_is_integer(struct parsed_reply o, int64_t number)
{
    return o.type == REPLY_TYPE_INTEGER && o.number == number;
}

/* Nothing was done, for a reason that passes. */
static inline bool reply_is_retryable(struct parsed_reply o)
{
    return o.status == REPLY_STATUS_TRYAGAIN || o.status == REPLY_STATUS_CLUSTERDOWN ||
           o.status == REPLY_STATUS_TXNABORT;
}

/* Is it an error? Without reading more of it. */
static inline bool reply_is_error(struct bytes reply)
{
    return reply.size && reply.data[0] == '-';
}

#endif
