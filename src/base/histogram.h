/* How long things took: a histogram of microseconds, each bucket twice as wide as the one before.
 */
#ifndef SYNOD_BASE_HISTOGRAM_H
#define SYNOD_BASE_HISTOGRAM_H

#include <stdint.h>

#define SPANS_BUCKETS 32

struct spans {
    uint64_t count, micros;
    uint64_t bucket[SPANS_BUCKETS]; /* [b]: up to 1 << b */
};

static inline void spans_add(struct spans *s, uint64_t micros)
{
    unsigned b = micros < 2 ? 0 : 64u - (unsigned)__builtin_clzll(micros - 1);
    s->count++;
    s->micros += micros;
    s->bucket[b < SPANS_BUCKETS ? b : SPANS_BUCKETS - 1]++;
}

#endif
