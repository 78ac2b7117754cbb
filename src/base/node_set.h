/* A set of nodes, as one bit per position (node_id.h). Sets are small values that are passed and
 * returned by copy, and all zeros is the empty set.
 *
 * The functions take node ids. A position serves as well, because it is the lowest id at that
 * position. Two ids with one position are the same element. The id 0 is an element like the others.
 * These functions are pure. */
#ifndef SYNOD_BASE_NODE_SET_H
#define SYNOD_BASE_NODE_SET_H

#include "base/node_id.h"

#include <stdbool.h>

#define NODE_SET_WORDS (NODE_POSITIONS / 64 + 1)

struct node_set {
    uint64_t word[NODE_SET_WORDS];
};

static inline void node_set_add(struct node_set *s, uint32_t id)
{
    uint16_t position = node_position((uint16_t)id);
    s->word[position / 64] |= 1ull << position % 64;
}

static inline void node_set_remove(struct node_set *s, uint32_t id)
{
    uint16_t position = node_position((uint16_t)id);
    s->word[position / 64] &= ~(1ull << position % 64);
}

static inline bool node_set_has(struct node_set s, uint32_t id)
{
    uint16_t position = node_position((uint16_t)id);
    return s.word[position / 64] >> position % 64 & 1;
}

static inline struct node_set node_set_of(uint32_t id)
{
    struct node_set s = {0};
    node_set_add(&s, id);
    return s;
}

static inline struct node_set node_set_all(void)
{
    struct node_set s;
    for (int i = 0; i < NODE_SET_WORDS; i++) s.word[i] = UINT64_MAX;
    return s;
}

static inline struct node_set node_set_union(struct node_set a, struct node_set b)
{
    for (int i = 0; i < NODE_SET_WORDS; i++) a.word[i] |= b.word[i];
    return a;
}

/* Returns the nodes that are in both sets. */
static inline struct node_set node_set_common(struct node_set a, struct node_set b)
{
    for (int i = 0; i < NODE_SET_WORDS; i++) a.word[i] &= b.word[i];
    return a;
}

/* Returns the nodes of `a` that are not in `b`. */
static inline struct node_set node_set_minus(struct node_set a, struct node_set b)
{
    for (int i = 0; i < NODE_SET_WORDS; i++) a.word[i] &= ~b.word[i];
    return a;
}

static inline bool node_set_is_empty(struct node_set s)
{
    uint64_t any = 0;
    for (int i = 0; i < NODE_SET_WORDS; i++) any |= s.word[i];
    return !any;
}

static inline bool node_set_overlaps(struct node_set a, struct node_set b)
{
    return !node_set_is_empty(node_set_common(a, b));
}

/* Returns true if every node of `a` is in `b`. */
static inline bool node_set_is_within(struct node_set a, struct node_set b)
{
    return node_set_is_empty(node_set_minus(a, b));
}

static inline bool node_set_equal(struct node_set a, struct node_set b)
{
    return node_set_is_within(a, b) && node_set_is_within(b, a);
}

static inline int node_set_count(struct node_set s)
{
    int count = 0;
    for (int i = 0; i < NODE_SET_WORDS; i++) count += __builtin_popcountll(s.word[i]);
    return count;
}

/* Returns the lowest position in the set that is above `position`, or 0 if there is none. */
static inline uint16_t node_set_next(const struct node_set *s, uint16_t position)
{
    for (unsigned at = position + 1u; at <= NODE_POSITIONS; at = (at | 63) + 1) {
        uint64_t rest = s->word[at / 64] >> at % 64;
        if (rest) return (uint16_t)(at + (unsigned)__builtin_ctzll(rest));
    }
    return 0;
}

/* Iterates `position` in ascending order over the set at the pointer `s`, without position 0. The
 * body may change the set. */
#define NODE_SET_FOR_EACH(position, s)                                                             \
    for (uint16_t position = node_set_next(s, 0); position; position = node_set_next(s, position))

#endif
