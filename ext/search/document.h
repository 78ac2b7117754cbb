/* Reads the fields of a *document*, which is a hash or a JSON value. Nothing here writes to the
 * view, not even to delete expired data.
 *
 * Values are borrowed until document_close or the next write to the view. Functions return false
 * once the view has had a cache miss or was refused, so check view->missed to tell that from an
 * absent value. One thread uses a document at a time. */
#ifndef SYNOD_EXT_SEARCH_DOCUMENT_H
#define SYNOD_EXT_SEARCH_DOCUMENT_H

#include "redis/encoding/object.h"
#include "ext/search/schema.h"

struct document {
    struct view *view;
    struct object object;
    struct bytes root; /* the JSON value; empty for a hash */
    int64_t now_ms;    /* hash fields that expire before this Unix time are absent */
    /* The earliest expiry time of the key and the hash fields read so far, or -1. */
    int64_t expire_ms;
    const struct jv_meter *meter; /* for paths; if it is NULL, they are charged to the view */
    struct buf scratch;           /* private */
    size_t charged;               /* private */
};

/* Opens the key `o`. Returns false if it is absent or not of the index's type. The caller must call
 * document_close, whatever the result. */
bool document_open(struct document *d, struct view *v, const struct schema *s,
                   const struct object *o, int64_t now_ms);
/* Looks up a key of database 0 and opens it in the same way. Ignores the expiry of the key. */
bool document_load(struct document *d, struct view *v, const struct schema *s, struct bytes key,
                   int64_t now_ms);
void document_close(struct document *d);

/* Calls `each` for the value of the hash field `source`, or for each match of `path` in a JSON
 * document, including nulls. Pass the members of a schema_field, or a client's own name or path.
 * Also returns false if the path exceeded its limits (JPATH_TOO_COSTLY). */
bool document_each(struct document *d, struct bytes source, const struct jpath *path,
                   jpath_each *each, void *ctx);
/* Sets *value to the first such value that is not null. Returns false if there is none. */
bool document_get(struct document *d, struct bytes source, const struct jpath *path,
                  struct bytes *value);
#endif
