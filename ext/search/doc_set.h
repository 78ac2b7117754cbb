/* A set of documents by key, each with an optional distance. Add all keys, seal the set, and then
 * read it. The view is charged for its time and memory; functions return false after a refusal.
 *
 * {0} is an empty set. One thread uses a set at a time. */
#ifndef SYNOD_EXT_SEARCH_DOC_SET_H
#define SYNOD_EXT_SEARCH_DOC_SET_H

#include "ext/search/schema.h"

struct keyed {
    struct bytes key;
    double distance;
};

struct doc_set {
    struct keyed *item; /* after doc_set_seal: the distinct keys in ascending order */
    size_t count;
    struct buf added; /* private */
    size_t charged;   /* private */
};
void doc_set_deinit(struct view *v, struct doc_set *s);

/* Copies the key. */
bool doc_set_add(struct view *v, struct doc_set *s, struct bytes key, double distance);
bool doc_set_seal(struct view *v, struct doc_set *s);
/* Adds keys that are encoded as blobs, up to the first malformed one, and seals the set. */
bool doc_set_read(struct view *v, struct doc_set *s, struct bytes blobs);
/* Adds the keys of an index that the view has changed, and seals the set. */
bool doc_set_add_changes(struct view *v, struct doc_set *s, const struct schema *index);
/* Removes the keys of `others` from a sealed set. */
void doc_set_remove(struct doc_set *s, const struct doc_set *others);
/* Appends the keys of a sealed set as blobs. */
void doc_set_write(const struct doc_set *s, struct buf *blobs);
/* Returns NULL if the sealed set lacks the key. */
const struct keyed *doc_set_find(const struct doc_set *s, struct bytes key);

#endif
