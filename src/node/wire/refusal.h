/* The REFUSE frame, with which a node rejects a peer's connection or a request to join. The
 * receiver decides by its code, and only logs its text.
 *
 * The payload is the text, a NUL and the code. The text begins with the code's word, as an
 * error of SYNOD JOIN does. Threading: all functions are pure. */
#ifndef SYNOD_NODE_WIRE_REFUSAL_H
#define SYNOD_NODE_WIRE_REFUSAL_H

#include "base/buf.h"

/* These numbers are sent between nodes. An unknown one counts as REFUSAL_OTHER. */
enum refusal_code {
    REFUSAL_OTHER,       /* the cause may pass */
    REFUSAL_REMOVED,     /* the receiver was removed from the cluster */
    REFUSAL_REPLACED,    /* another data directory has joined at the receiver's address */
    REFUSAL_ROLLED_BACK, /* the receiver has lost writes, and some of its groups have no leader */
    REFUSAL_DISPENSABLE, /* it has lost writes, and its groups can continue without it */
    REFUSAL_INVALID,     /* the secret, the version or the request is wrong */

    /* These answer a request to join. */
    REFUSAL_CLUSTER_FULL,
    REFUSAL_ADDRESS_IN_USE,

    REFUSAL_UNREACHED, /* the receiver's address does not lead to it */
    REFUSAL_CODES,
};

struct refusal {
    enum refusal_code code;
    char text[300]; /* a longer text is truncated */
};

/* Returns the word that precedes the text, followed by a space, or "" if there is none. */
const char *refusal_prefix(enum refusal_code code);
/* Appends a whole frame. */
void refusal_put(struct buf *out, enum refusal_code code, const char *text);
/* Decodes a frame's payload, which may be any bytes. */
struct refusal refusal_get(struct bytes payload);
/* Converts an error of SYNOD JOIN, whose first word is its code. */
struct refusal refusal_of_error(struct bytes error);

#endif
