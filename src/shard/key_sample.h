/* Reads a bounded batch of a group's keys on a pool thread, as candidates for eviction.
 *
 * Keys are stored in the order of their hashes, so consecutive keys are a random sample. Successive
 * samples walk through the group like the hand of a clock. That costs far fewer disk reads than
 * sampling at random positions.
 *
 * Threading: key_sample_run may run on any thread. The other functions run on the event loop. */
#ifndef SYNOD_SHARD_KEY_SAMPLE_H
#define SYNOD_SHARD_KEY_SAMPLE_H

#include "shard/shard.h"

enum key_sample_source {
    KEY_SAMPLE_ALL,
    KEY_SAMPLE_EXPIRING,       /* The keys with an expiry, read from the expiry index. */
    KEY_SAMPLE_EXPIRING_FIRST, /* The same, but only those of each slot that expire first. */
};

struct key_sample {
    /* The result. For each key: the key of its meta row as a blob, and expire_ms:8, which is 0 with
     * KEY_SAMPLE_ALL. */
    struct buf keys;
    uint32_t count;
    struct buf cursor; /* Where the next sample starts; empty after the group's last slot. */

    /* The remaining fields are private to key_sample.c. */
    uint64_t dbs;
    enum key_sample_source source;
    uint16_t slot_hi, slot;
    uint64_t has_keys[SLOT_COUNT / 64];
    uint32_t rows, skipped, in_slot;
    uint64_t bytes;
    struct buf meta;
};

/* Prepares a sample of the applied keys in the bit set of databases `dbs`. `cursor` comes from the
 * previous sample, or is empty. The sample may outlive the shard. */
struct key_sample *key_sample_new(struct shard *s, uint64_t dbs, enum key_sample_source source,
                                  struct bytes cursor);
/* Reads the sample from a pin of the state for which it was prepared. Blocks on the disk, and
 * returns false if the storage engine failed. */
bool key_sample_run(struct key_sample *k, const struct layers_pin *pin);
void key_sample_free(struct key_sample *k); /* NULL is allowed. */
/* Returns true if a sample would report this row: a meta row of one of the databases or, if
 * `expiring` is set, the row of such a key in the expiry index. */
bool key_sample_matches(uint64_t dbs, bool expiring, struct bytes row);

#endif
