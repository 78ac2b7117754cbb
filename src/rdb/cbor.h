/* Converts the CBOR (RFC 8949) in which RedisJSON 8.8 dumps a document to JSON text. The input is
 * untrusted. The function has no shared state. */
#ifndef SYNOD_RDB_CBOR_H
#define SYNOD_RDB_CBOR_H

#include "base/buf.h"

/* Bounds the recursion. It exceeds the depth that JSON.SET accepts, so that a deep document fails
 * alone, and not with its whole dump. */
#define CBOR_DEPTH_MAX 1024

/* Appends the text of the single item in `cbor`. Members keep their order, and numbers their exact
 * values; a number that is not finite becomes null. Returns false if the item is malformed, too
 * deep, has no equivalent in JSON, or if the text exceeds RDB_STRING_MAX. */
bool cbor_to_json(struct bytes cbor, struct buf *text);

#endif
