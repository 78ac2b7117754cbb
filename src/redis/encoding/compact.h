/* The order of small hashes and sets. Redis stores them in compact encodings, and many programs
 * rely on the resulting order, although Redis does not promise it:
 *
 *   - A hash lists its fields in the order of insertion. Fields that expire come first.
 *   - A set that has held only integers lists them in numeric order.
 *   - In any other set, the integers from before the first other member come first, in numeric
 *     order. All later members follow in the order of insertion.
 *
 * The counted map of a collection is ordered by the hashes of its elements, so that a lookup or a
 * change touches one leaf. An element therefore stores its *serial number*, and a command that
 * lists a *compact* collection sorts the elements. Serial numbers are drawn from the counter of the
 * tree's node ids, so they start at 1 and only rise. A collection has them only if it is `numbered`
 * (object.h), which those of release 0.13 and earlier are not.
 *
 * A set stores the serial number as the value of the member's entry (LEB128). The value is empty
 * for a leading integer, and for a member that was added while the set was too large. fields.h
 * describes hashes.
 *
 * A rank in this order is not stable, so only a snapshot is read in several parts.
 *
 * The functions have no state, so any thread may call them. */
#ifndef SYNOD_REDIS_ENCODING_COMPACT_H
#define SYNOD_REDIS_ENCODING_COMPACT_H

#include "redis/encoding/collection.h"

/* These limits cover Redis's defaults, which allow names, values and members of 64 bytes. */
#define COMPACT_ELEMENTS_MAX 512 /* fields of a hash, or members of a set of integers */
#define COMPACT_MEMBERS_MAX  128 /* members of any other set */
#define COMPACT_BYTES_MAX    (72u << 10)

/* Returns true if the hash or set `o` is compact. Reads no rows. */
static inline bool compact_fits(const struct object *o)
{
    bool has_strings = o->type == OBJECT_SET && o->numbered;
    if (o->count > (has_strings ? COMPACT_MEMBERS_MAX : COMPACT_ELEMENTS_MAX)) return false;
    return !o->objid || (o->element_bytes && o->element_bytes <= COMPACT_BYTES_MAX);
}

/* The entries of a compact collection. They are borrowed, like those of a cursor. */
struct compact_list {
    uint32_t count;
    struct counted_map_entry entry[COMPACT_ELEMENTS_MAX]; /* in the order of their map */
    /* Before compact_sort, one for each entry. Afterwards, their indexes are in Redis's order. */
    struct compact_place {
        uint64_t key;
        uint32_t group, index;
    } place[COMPACT_ELEMENTS_MAX];
};

/* Sorts the places by group, then by key, and then by index. Takes about linear time. */
void compact_sort(struct compact_list *l);
/* Returns the entry that has the 0-based `rank` after compact_sort. */
static inline const struct counted_map_entry *compact_at(const struct compact_list *l,
                                                         uint32_t rank)
{
    return &l->entry[l->place[rank].index];
}

/* Returns a reply that writes where `out` does. If `size_max` more bytes certainly fit, it does not
 * check the limit for each element, which would cost as much as the sort. */
struct reply compact_reply(const struct reply *out, size_t size_max);

/* ---- sets ---- */

#define COMPACT_SERIAL_BYTES_MAX 10

static inline struct bytes compact_member_at(const struct compact_list *l, uint32_t rank)
{
    return collection_member(compact_at(l, rank)->key);
}
/* Sorts the entries of a set. If they come from several sets, `source` has a number for each entry,
 * and those with a lower number come first. Otherwise it is NULL. */
void compact_sort_members(struct compact_list *l, const uint16_t *source);
/* Fills `l` with the sorted members of a compact set, whose map is `e`. After a cache miss, the
 * list is empty. */
void compact_list_members(struct counted_map *e, struct compact_list *l);
/* The same for a set that is not open. The list also borrows o->string. */
void compact_list_set(struct view *v, const struct object *o, struct compact_list *l);
/* Returns the value for the entry of a member that is about to be added to the set `c`, and makes
 * the set numbered if the member requires that. The result points into `scratch`. */
struct bytes compact_number_member(struct collection *c, struct bytes member,
                                   uint8_t scratch[COMPACT_SERIAL_BYTES_MAX]);

#endif
