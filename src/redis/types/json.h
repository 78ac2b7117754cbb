/* JSON documents as a data type. A document is one value in the binary form of json/json.h, and is
 * stored like a string (redis/encoding/string_value.h). A write at a path builds the whole value
 * again, and stores the chunks that have changed.
 *
 * The functions use only their view, so the view's thread may call them. */
#ifndef SYNOD_REDIS_TYPES_JSON_H
#define SYNOD_REDIS_TYPES_JSON_H

#include "json/json.h"
#include "redis/encoding/object.h"

/* Sets *out to the document of `o`, whose type is OBJECT_JSON. A short document is not copied, and
 * is valid until the command next writes any data. A long one is assembled in `scratch`, which the
 * caller owns. Returns false if the command must stop, as after a cache miss. */
bool json_document_get(struct view *v, const struct object *o, struct buf *scratch,
                       struct bytes *out);

/* Returns a meter that charges the view's time and working memory. */
struct jv_meter json_view_meter(struct view *v);

#endif
