/* A latency histogram in the style of HdrHistogram. Each power of two is divided into 64 buckets,
 * so a quantile has an error below 1.6 %. The caller chooses the unit of the values. Initialize a
 * histogram with {0}. */
#ifndef SYNOD_CLI_BENCH_HISTOGRAM_H
#define SYNOD_CLI_BENCH_HISTOGRAM_H

#include <stdint.h>

#define HISTOGRAM_STEPS   64
#define HISTOGRAM_BUCKETS ((64 - 6 + 1) * HISTOGRAM_STEPS)

struct histogram {
    uint64_t bucket[HISTOGRAM_BUCKETS];
    uint64_t count, max, sum;
};

void histogram_add(struct histogram *h, uint64_t value);
/* Returns the quantile `share` (0 to 1), rounded up to the end of its bucket but never above the
 * largest recorded value. Returns 0 for an empty histogram. */
uint64_t histogram_quantile(const struct histogram *h, double share);

#endif
