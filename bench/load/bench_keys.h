/* Chooses the keys for the load generator, from a uniform or a Zipf distribution. Keys are numbers
 * from 0 to count - 1. The functions do no I/O and use the caller's random generator. */
#ifndef SYNOD_CLI_BENCH_BENCH_KEYS_H
#define SYNOD_CLI_BENCH_BENCH_KEYS_H

#include "base/prng.h"

#define BENCH_ZIPF_KEYS_MAX 100000000u /* Initialization visits every key once. */
#define BENCH_TAG_KEYS      10         /* The minimum number of accounts that share a hash tag. */

struct bench_keys {
    uint64_t count;
    double zipf, zeta, eta, half; /* A zipf of 0 means uniform. */
};

/* Prepares a distribution in which key i has a probability proportional to (i + 1) ^ -zipf.
 * Requires count > 0 and 0 <= zipf < 1. */
void bench_keys_init(struct bench_keys *k, uint64_t count, double zipf);
uint64_t bench_keys_draw(const struct bench_keys *k, struct prng *random);

/* Picks a random destination account (a key number) for the benchmark's money transfer from the
 * account `from`. The result differs from `from`, so there must be at least two keys. */
uint64_t bench_keys_other(const struct bench_keys *k, uint64_t from, struct prng *random);
/* Returns the number of the Redis Cluster hash tag that the benchmark puts into the key with index
 * `number`. Keys with the same tag are in the same hash slot. */
uint64_t bench_keys_tag(const struct bench_keys *k, uint64_t number);
/* Picks a random destination account (a key number) for the benchmark's money transfer from the
 * account `from`. The result is another account with the same hash tag, so the transfer stays
 * within one hash slot. */
uint64_t bench_keys_tagged(const struct bench_keys *k, uint64_t from, struct prng *random);

#endif
