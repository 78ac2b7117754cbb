/* A histogram of durations in microseconds. Each bucket is twice as wide as the previous one. A
 * zeroed struct is empty. Not thread-safe. */
#ifndef SYNOD_BASE_HISTOGRAM_H
#define SYNOD_BASE_HISTOGRAM_H

#include <stdint.h>

#define LATENCY_BUCKETS 32

struct latency_histogram {
    uint64_t count, sum_us, max_us;
    /* bucket[b] counts durations above 2^(b-1) and up to 2^b microseconds. */
    uint64_t bucket[LATENCY_BUCKETS];
};

static inline void latency_histogram_add(struct latency_histogram *h, uint64_t duration_us)
{
    unsigned b = duration_us < 2 ? 0 : 64u - (unsigned)__builtin_clzll(duration_us - 1);
    h->count++;
    h->sum_us += duration_us;
    if (duration_us > h->max_us) h->max_us = duration_us;
    h->bucket[b < LATENCY_BUCKETS ? b : LATENCY_BUCKETS - 1]++;
}

#endif
