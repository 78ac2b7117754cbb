/* A set of engine keys, stored as sorted ranges [lo, hi) that neither overlap nor touch. The set
 * owns its bounds. Initialize it with {0}.
 *
 * Threading: several threads may read a set that none changes. */
#ifndef SYNOD_STORE_RANGE_SET_H
#define SYNOD_STORE_RANGE_SET_H

#include "store/engine.h"

struct range_set {
    struct range_set_item {
        struct buf lo, hi;
    } * item;
    uint32_t count, capacity;
};

/* Frees the ranges, which leaves an empty set. */
void range_set_deinit(struct range_set *s);

/* Returns range number `i`. Its bounds are borrowed until the set changes. */
static inline struct engine_range range_set_at(const struct range_set *s, uint32_t i)
{
    return (struct engine_range){buf_bytes(&s->item[i].lo), buf_bytes(&s->item[i].hi)};
}
/* Returns the index of the first range that ends above `key`, or s->count if there is none. */
uint32_t range_set_find(const struct range_set *s, struct bytes key);
bool range_set_covers(const struct range_set *s, struct bytes key);
bool range_set_overlaps(const struct range_set *s, struct engine_range r);
/* Ends `r` where a reader that starts at r->lo, or at r->hi if `reverse`, first meets the set. The
 * new bound is borrowed from the set. Returns false if `r` has no key of the set. */
bool range_set_stop_at(const struct range_set *s, struct engine_range *r, bool reverse);
/* Moves the start of `rest` into `part`, which then lies wholly inside or wholly outside the set.
 * Returns false if `rest` is empty. `s` may be NULL, and must not change between the calls. */
bool range_set_next_part(const struct range_set *s, struct engine_range *rest,
                         struct engine_range *part);
bool range_set_equal(const struct range_set *a, const struct range_set *b);

/* These functions ignore an empty `r`, and copy its bounds, which must not point into the set. */
void range_set_add(struct range_set *s, struct engine_range r);
void range_set_remove(struct range_set *s, struct engine_range r);
/* Removes the keys outside `r`. */
void range_set_clip(struct range_set *s, struct engine_range r);
void range_set_add_all(struct range_set *s, const struct range_set *other);
void range_set_remove_all(struct range_set *s, const struct range_set *other);
/* Extends each range to whole slots, which are the first two bytes of a key. The bounds must be
 * below the slot 0xffff. */
void range_set_round_to_slots(struct range_set *s);

/* Appends the bounds as blobs. An empty set appends nothing. */
void range_set_encode(const struct range_set *s, struct buf *out);
/* Adds the encoded ranges. Returns false, after adding some, if they are malformed. */
bool range_set_decode(struct range_set *s, struct bytes encoded);

#endif
