/* Parses a RESP reply into a status and a value, for code that sends commands to groups. Nodes
 * exchange replies in the same RESP encoding that clients receive.
 *
 * The parser does not allocate memory or keep state. Its results borrow from the input. */
#ifndef SYNOD_REDIS_PROTOCOL_REPLY_PARSE_H
#define SYNOD_REDIS_PROTOCOL_REPLY_PARSE_H

#include "base/bytes.h"

enum reply_status {
    REPLY_STATUS_OK,
    /* The command may or may not have been executed. All later statuses mean that it was not. */
    REPLY_STATUS_UNKNOWN,
    REPLY_STATUS_TRYAGAIN,    /* the leader changed or the slot moved */
    REPLY_STATUS_CLUSTERDOWN, /* no leader was reachable */
    REPLY_STATUS_TXNABORT,    /* the transaction could not lock all its keys */
    REPLY_STATUS_TXNLOST,     /* the enclosing transaction has lost its locks */
    REPLY_STATUS_OOM,         /* a disk or the memory is full */
    REPLY_STATUS_WRONGTYPE,
    REPLY_STATUS_NOGROUP,  /* no such stream consumer group */
    REPLY_STATUS_REJECTED, /* any other error */
};

enum reply_type {
    REPLY_TYPE_ERROR, /* the status is not OK; `bytes` is the error message */
    REPLY_TYPE_NIL,
    REPLY_TYPE_INTEGER,
    REPLY_TYPE_STRING,
    REPLY_TYPE_ARRAY, /* `number` is the item count; `bytes` starts at the first item */
    REPLY_TYPE_OTHER, /* +OK, and types that nodes do not request from each other */
};

struct parsed_reply {
    enum reply_status status;
    enum reply_type type;
    int64_t number;
    struct bytes bytes; /* borrowed from the reply */
};

/* Parses a RESP2 or RESP3 reply. An empty or truncated reply yields an error with the status
 * REPLY_STATUS_UNKNOWN. */
struct parsed_reply reply_parse(struct bytes reply);
/* Parses the next item of `array` into `item` and advances the array. Returns false if no item is
 * left or the reply is not an array. A nested array is supported only as the last item. */
bool reply_parse_next(struct parsed_reply *array, struct parsed_reply *item);

/* Returns true if the reply is the integer `number`. */
static inline bool reply_is_integer(struct parsed_reply o, int64_t number)
{
    return o.type == REPLY_TYPE_INTEGER && o.number == number;
}

/* Returns true if the command was not executed because of a temporary condition, so that it is safe
 * to retry. */
static inline bool reply_is_retryable(struct parsed_reply o)
{
    return o.status == REPLY_STATUS_TRYAGAIN || o.status == REPLY_STATUS_CLUSTERDOWN ||
           o.status == REPLY_STATUS_TXNABORT;
}

/* Returns true if the encoded reply is an error. Looks only at the first byte. */
static inline bool reply_is_error(struct bytes reply)
{
    return reply.size && reply.data[0] == '-';
}

#endif
