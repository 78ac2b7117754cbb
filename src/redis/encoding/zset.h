/* Sorted sets as they lie in a collection (redis/encoding/collection.h):
 *
 *   map[0]  in order of score, then member: score:8, member -> nothing
 *   map[1]  by member: hash:8, member -> score:8
 *
 * A score is written so that the order of bytes is that of numbers: big-endian, with the sign
 * turned, of negative ones all bits; -0.0 is 0, as in Redis's small sets. A hash is
 * hash64(member, 0), big-endian.
 *
 * Z1 map[1] has all members or none.
 * Z2 It has all if map[0] has several runs; none if that is one of at most ZSET_SHORT bytes, which
 *    is walked over instead. In between it stays as it was, so that a set that grows and shrinks by
 *    a member does not make and drop it all the time. */
#ifndef SYNOD_REDIS_ENCODING_ZSET_H
#define SYNOD_REDIS_ENCODING_ZSET_H

#include "redis/encoding/collection.h"

#define ZSET_UNINDEXED_BYTES (COUNTED_MAP_LEAF_BYTES / 2)

struct zset_entry {
    double score;
    struct bytes member;
};

/* A score as Redis reads it: all of the text a number, not NaN. */
bool zset_score_parse(struct bytes text, double *score);
/* A score as it is written, as a number. Plus one: behind all of this score. */
uint64_t zset_order(double score);

static inline bool zset_get(struct view *v, struct bytes key, struct collection *c,
                            struct reply *out)
{
    return collection_get(v, key, OBJECT_ZSET, c, out);
}

/* ---- reading: false where there is no such member, or the view missed ---- */

bool zset_find(struct collection *c, struct bytes member, double *score);
/* The same, for who may put it then. */
struct zset_found {
    bool exists;
    double score;
    struct counted_map_cursor cursor; /* its own, or where it belongs, by its hash */
};
bool zset_lookup(struct collection *c, struct bytes member, struct zset_found *f);
/* Where the member with this score stands. */
bool zset_rank(struct collection *c, const struct zset_entry *entry, uint64_t *rank);
/* The entry at a place in map[0], and in map[1]; borrowed as that is. */
struct zset_entry zset_at(const struct counted_map_cursor *p);
struct zset_entry zset_at_hash(const struct counted_map_cursor *p);
/* The same of a set's member (redis/types/sets.c), which is in map[0] too, by its hash. */
bool zset_find_plain(struct collection *c, struct bytes member);

/* So many of its members are about to be read: rows that are not in
 * memory are fetched together then, where that is worth it. */
static inline void zset_prefetch_hint(struct collection *c, uint64_t count)
{
    c->rows.prefetch_all = count >= c->map[0].count / 256;
}

/* ---- changing: members given are not the set's own. False: the view missed ---- */

/* A new member, or another score of one that is there; f is what zset_look said of it, and nothing
 * has changed since. */
bool zset_put(struct collection *c, const struct zset_entry *entry, struct zset_found *f);
bool zset_remove(struct collection *c, const struct zset_entry *entry);
/* `count` entries from rank `from` on, which are there. Nothing may have changed before. */
bool zset_remove_ranks(struct collection *c, uint64_t from, uint64_t count);
/* Into an empty one: entries in order, each member once. They may be borrowed from the view. */
bool zset_fill(struct collection *c, const struct zset_entry *entries, size_t count);
/* Makes the key `o` (as object_get gave it, before the entries were read) a sorted set of these, or
 * no key at all if there are none, whatever it was. */
bool zset_store(struct view *v, const struct object *o, const struct zset_entry *entries,
                size_t count);
/* Their order: by score, then member. For qsort. */
int zset_compare(const void *a, const void *b);

/* Z1, Z2, and that both maps say the same. For tests: reads all. */
bool zset_is_valid(struct collection *c);

/* ---- answering ---- */

/* So many members, with scores or without: with them, one array of both in RESP2 and one of pairs
 * in RESP3. */
void zset_reply_head(struct reply *out, uint64_t count, bool scores);
void zset_reply(struct reply *out, const struct zset_entry *entry, bool scores);

#endif
