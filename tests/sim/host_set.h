/* Sets of simulated hosts. They use struct node_set, with the index of a host in place of a node
 * id. Host 0 is an ordinary element. The functions are pure. */
#ifndef SYNOD_SIM_HOST_SET_H
#define SYNOD_SIM_HOST_SET_H

#include "base/node_set.h"
#include "base/prng.h"

#include <stdio.h>

#define HOST_SET_END UINT32_MAX

/* Returns the lowest host in the set that is at least `host`, or HOST_SET_END. */
static inline uint32_t host_set_from(const struct node_set *s, uint32_t host)
{
    if (!host && node_set_has(*s, 0)) return 0;
    uint16_t next = node_set_next(s, (uint16_t)(host ? host - 1 : 0));
    return next ? next : HOST_SET_END;
}

#define HOST_SET_FOR_EACH(host, s)                                                                 \
    for (uint32_t host = host_set_from(s, 0); host != HOST_SET_END;                                \
         host = host_set_from(s, host + 1))

static inline struct node_set host_set_with(struct node_set s, uint32_t host)
{
    node_set_add(&s, host);
    return s;
}

/* Returns the hosts with an index below `count`. */
static inline struct node_set host_set_below(uint32_t count)
{
    struct node_set s = {0};
    for (uint32_t host = 0; host < count; host++) node_set_add(&s, host);
    return s;
}

/* Returns a random subset of the hosts below `count`. It has some host if `some` is set, and lacks
 * one unless `may_be_all` is set. */
static inline struct node_set host_set_draw(struct prng *random, uint32_t count, bool some,
                                            bool may_be_all)
{
    struct node_set s = {0};
    for (uint32_t at = 0; at < count; at += 32) {
        uint64_t subsets = 1ull << (count - at < 32 ? count - at : 32);
        uint64_t bits = at ? prng_below(random, subsets)
                           : some + prng_below(random, subsets - some - !may_be_all);
        s.word[at / 64] |= bits << at % 64;
    }
    return s;
}

/* Returns `s` with some of the hosts in `among` toggled: the i-th lowest if `bits` has bit i. */
static inline struct node_set host_set_toggle(struct node_set s, struct node_set among,
                                              uint32_t bits)
{
    for (uint32_t host = host_set_from(&among, 0); bits && host != HOST_SET_END; bits >>= 1) {
        if (bits & 1) (node_set_has(s, host) ? node_set_remove : node_set_add)(&s, host);
        host = host_set_from(&among, host + 1);
    }
    return s;
}

struct host_set_text {
    char mask[16 * NODE_SET_WORDS + 1]; /* hexadecimal */
};

static inline struct host_set_text host_set_text(struct node_set s)
{
    struct host_set_text t;
    int word = NODE_SET_WORDS - 1;
    while (word && !s.word[word]) word--;
    int at = sprintf(t.mask, "%llx", (unsigned long long)s.word[word]);
    while (word--) at += sprintf(t.mask + at, "%016llx", (unsigned long long)s.word[word]);
    return t;
}

#endif
