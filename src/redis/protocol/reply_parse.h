/* The only parser of RESP2 and RESP3 replies. Nodes use it for the replies that they exchange, and
 * so do scripts, the command-line client and the simulator's clients.
 *
 * A reply is a sequence of elements. An aggregate (array, map, set, push or attribute) is one
 * element that gives a count, followed by that many nested replies.
 *
 * The parser accepts any input. It does not allocate memory or keep state, so any thread may call
 * it, and a caller with an incomplete reply calls again once more bytes have arrived. Its results
 * borrow from the input. */
#ifndef SYNOD_REDIS_PROTOCOL_REPLY_PARSE_H
#define SYNOD_REDIS_PROTOCOL_REPLY_PARSE_H

#include "base/bytes.h"
#include "redis/protocol/failure.h"

#define REPLY_PARSE_DEPTH_MAX 32        /* aggregates nested in each other */
#define REPLY_PARSE_BYTES_MAX (1 << 30) /* bytes of one string or line */

/* The results that the reply parsing functions return instead of a size if the input is incomplete
 * or malformed. */
enum { REPLY_INCOMPLETE = 0, REPLY_MALFORMED = -1 };

enum reply_type {
    REPLY_TYPE_ERROR, /* `bytes` is the error message */
    REPLY_TYPE_NIL,
    REPLY_TYPE_INTEGER,
    REPLY_TYPE_STRING, /* a bulk string */
    REPLY_TYPE_SIMPLE, /* a simple string, such as +OK */
    REPLY_TYPE_BOOLEAN,
    REPLY_TYPE_DOUBLE,
    REPLY_TYPE_BIG_NUMBER,
    REPLY_TYPE_VERBATIM, /* `bytes` starts with the format, such as "txt:" */
    /* Arrays and all later types in this enum are aggregates: they contain nested replies. */
    REPLY_TYPE_ARRAY,
    REPLY_TYPE_SET,
    REPLY_TYPE_PUSH,
    REPLY_TYPE_MAP,       /* its items are keys and values in turn */
    REPLY_TYPE_ATTRIBUTE, /* like a map, with one more item: the reply that it annotates */
};

struct parsed_reply {
    /* The parser sets FAILURE_OWN for every error, because it does not interpret the text. A node
     * replaces that by the reason that has travelled with the reply (router.h). */
    enum failure failure;
    enum reply_type type;
    /* The value of an integer or boolean, or the item count of an aggregate. Otherwise 0. */
    int64_t number;
    /* The reply's value as text. For an array, map or other aggregate, the rest of the input from
     * its first item on. */
    struct bytes bytes;
};

/* Parses the first element of `in`, without the items of an aggregate. Returns its size in bytes,
 * REPLY_INCOMPLETE or REPLY_MALFORMED. `out` is valid only if a size is returned. */
int64_t reply_parse_element(struct bytes in, struct parsed_reply *out);
/* Validates the first reply in `in`, with all nested replies. Returns its size in bytes,
 * REPLY_INCOMPLETE or REPLY_MALFORMED. */
int64_t reply_parse_size(struct bytes in);
/* Parses the first element of a reply that should be complete. If the element is missing, truncated
 * or malformed, returns an error with FAILURE_NO_REPLY. */
struct parsed_reply reply_parse(struct bytes reply);
/* Parses the next item of `array` into `item` and advances the array. Returns false if no item is
 * left or the reply is not an array. A nested array is supported only as the last item. */
bool reply_parse_next(struct parsed_reply *array, struct parsed_reply *item);

static inline bool reply_is_aggregate(struct parsed_reply o)
{
    return o.type >= REPLY_TYPE_ARRAY;
}

/* Returns true if the reply is the integer `number`. */
static inline bool reply_is_integer(struct parsed_reply o, int64_t number)
{
    return o.type == REPLY_TYPE_INTEGER && o.number == number;
}

static inline bool reply_is_unknown(struct parsed_reply o)
{
    return failure_outcome(o.failure) == OUTCOME_UNKNOWN;
}

/* Returns an error as a callback receives it. `text` starts with its code, and is borrowed. */
static inline struct parsed_reply reply_of_failure(enum failure why, struct bytes text)
{
    return (struct parsed_reply){why, REPLY_TYPE_ERROR, .bytes = text};
}

/* Returns true if the encoded reply is an error. Looks only at the first byte. */
static inline bool reply_is_error(struct bytes reply)
{
    return reply.size && reply.data[0] == '-';
}

#endif
