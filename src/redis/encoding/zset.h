/* Storage of sorted sets in two B+ trees with entry counts (redis/encoding/collection.h):
 *
 *   map[0]  ordered by score, then member: score:8, member -> empty
 *   map[1]  the index by member:           hash:8, member -> score:8
 *
 * A score is encoded so that byte order equals numeric order: big-endian, with the sign bit
 * flipped, or with all bits flipped if it is negative. -0.0 is stored as 0, as in Redis's small
 * sorted sets. The hash is hash64(member, 0), big-endian.
 *
 * Invariants:
 * Z1 map[1] contains either all members or none.
 * Z2 map[1] contains all members if map[0] has more than one run (tree node). It is empty if map[0]
 * is a single run of at most ZSET_UNINDEXED_BYTES bytes; lookups then scan map[0]. Between these
 * sizes it keeps its state, so that a set whose size hovers at a threshold does not rebuild the
 * index repeatedly. */
#ifndef SYNOD_REDIS_ENCODING_ZSET_H
#define SYNOD_REDIS_ENCODING_ZSET_H

#include "redis/encoding/collection.h"

#define ZSET_UNINDEXED_BYTES (COUNTED_MAP_LEAF_BYTES / 2)

struct zset_entry {
    double score;
    struct bytes member;
};

/* Parses a score as Redis does. Returns false unless the whole text is a number other than NaN. */
bool zset_score_parse(struct bytes text, double *score);
/* Like zset_score_parse, and writes `error` if it fails. Redis accepts a text of any length, so a
 * longer one than ZSET_SCORE_TEXT_MAX bytes is refused, and is not the command's own error. */
bool zset_score_argument(struct bytes text, double *score, const char *error, struct reply *out);
#define ZSET_SCORE_TEXT_MAX 511
/* Returns the stored encoding of a score, as an integer that sorts like the score. That integer
 * plus one sorts after all entries with this score. */
uint64_t zset_order(double score);

static inline bool zset_get(struct view *v, struct bytes key, struct collection *c,
                            struct reply *out)
{
    return collection_get(v, key, OBJECT_ZSET, c, out);
}

/* ---- lookup ----
 *
 * Each lookup function returns false if the sorted set has no such member, or if data must first be
 * loaded from disk. */

bool zset_find(struct collection *c, struct bytes member, double *score);
/* The result of looking up a member of a sorted set: whether it exists, its score and its position.
 * A following zset_put reuses it to avoid a second search. */
struct zset_found {
    bool exists;
    double score;
    /* The member's entry, or its insertion point, in the sorted set's index by member. */
    struct counted_map_cursor cursor;
};
bool zset_lookup(struct collection *c, struct bytes member, struct zset_found *f);
/* Sets *rank to the 0-based rank of `entry`, whose score must be the member's current score. */
bool zset_rank(struct collection *c, const struct zset_entry *entry, uint64_t *rank);
/* These two functions decode the member and score at a cursor: zset_at in the sorted set's tree
 * ordered by score, and zset_at_hash in its index by member. The member is not copied, and is valid
 * as long as the cursor's key. */
struct zset_entry zset_at(const struct counted_map_cursor *p);
struct zset_entry zset_at_hash(const struct counted_map_cursor *p);
/* Returns true if `c`, which is an ordinary Redis set (redis/types/sets.c) rather than a sorted
 * set, contains `member`. */
bool zset_find_plain(struct collection *c, struct bytes member);

/* Hints that about `count` members of the sorted set will be read. If that is a large enough part
 * of the set, the first disk read loads the whole set at once. */
static inline void zset_prefetch_hint(struct collection *c, uint64_t count)
{
    c->rows.prefetch_all = count >= c->map[0].count / 256;
}

/* Call after a miss. Lists the missing rows that a removal of these ranks would need
 * (shard/lookahead.h). The ranks must exist. */
void zset_read_ahead(struct collection *c, uint64_t from, uint64_t count);

/* ---- modification ----
 *
 * The members passed to the functions that change a sorted set must not point into the set itself.
 * Each function returns false if data must first be loaded from disk. */

/* Adds a member or changes its score. `f` must be the result of zset_lookup for this member, with
 * no change to the set since then. */
bool zset_put(struct collection *c, const struct zset_entry *entry, struct zset_found *f);
bool zset_remove(struct collection *c, const struct zset_entry *entry);
/* Removes `count` entries, starting at rank `from`. The whole range must exist, and this must be
 * the first change since the collection was opened. */
bool zset_remove_ranks(struct collection *c, uint64_t from, uint64_t count);
/* Fills an empty sorted set. The entries must be sorted and have distinct members. They may point
 * into data that the command has read, such as another sorted set. */
bool zset_fill(struct collection *c, const struct zset_entry *entries, size_t count);
/* Replaces the key's value, of any type, with a sorted set of `entries` (sorted and distinct), or
 * deletes the key if `count` is 0. `o` is the destination key's state, which must have been looked
 * up (object_get) before the entries were read. */
bool zset_store(struct view *v, const struct object *o, const struct zset_entry *entries,
                size_t count);
/* qsort comparator for struct zset_entry: orders by score, then by member. */
int zset_compare(const void *a, const void *b);

/* For tests: reads the whole sorted set and returns true if its index by member agrees with its
 * tree ordered by score, and is complete or empty as the set's size requires (invariants Z1 and
 * Z2). */
bool zset_is_valid(struct collection *c);

/* ---- replies ---- */

/* Writes the array header for `count` members; write each member with zset_reply. With scores, the
 * reply is a flat array of members and scores in RESP2, and an array of pairs in RESP3. */
void zset_reply_head(struct reply *out, uint64_t count, bool scores);
void zset_reply(struct reply *out, const struct zset_entry *entry, bool scores);

#endif
