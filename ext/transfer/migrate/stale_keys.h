/* The keys of one source whose value in synod is known to differ from the source's, because a
 * command or a dumped value could not be applied.
 *
 * The list is part of the source's checkpoint, so it changes atomically with the data and survives
 * a restart. A failure that does not fit, or that concerns no key, is only counted; a new full copy
 * resets that count. A struct stale_keys holds no pointers and may be copied. {0} is empty.
 *
 * Encoding: nothing if empty; otherwise `unlisted` (varint), `cause` (blob), and for each key its
 * database (varint), whether it is refused (1 byte) and its name (blob). */
#ifndef SYNOD_TRANSFER_MIGRATE_STALE_KEYS_H
#define SYNOD_TRANSFER_MIGRATE_STALE_KEYS_H

#include "base/buf.h"

#define STALE_KEYS_BYTES_MAX   (30u << 10)
#define STALE_KEYS_CAUSE_MAX   256
#define STALE_KEYS_ENCODED_MAX (STALE_KEYS_BYTES_MAX + STALE_KEYS_CAUSE_MAX + 16)

struct stale_keys {
    uint64_t unlisted;                /* The failures that have no entry. */
    uint32_t count, size;             /* The number of entries, and their size in bytes. */
    char cause[STALE_KEYS_CAUSE_MAX]; /* A description of the latest failure. */
    uint8_t entries[STALE_KEYS_BYTES_MAX];
};

struct stale_key {
    uint64_t database;
    /* synod cannot store the key's value. The key is fetched again only after its next write. */
    bool refused;
    struct bytes name;
};

/* Returns the number of unresolved failures. The copy equals the source only if this is 0. */
static inline uint64_t stale_keys_total(const struct stale_keys *s)
{
    return s->count + s->unlisted;
}

/* Adds a key or updates its entry. Counts the key as unlisted if the list is full. */
void stale_keys_add(struct stale_keys *s, struct stale_key key);
bool stale_keys_has(const struct stale_keys *s, uint64_t database, struct bytes name);
void stale_keys_remove(struct stale_keys *s, uint64_t database, struct bytes name);
/* Iterates over the entries. Start with *at = 0. key->name is valid until the list changes. */
bool stale_keys_next(const struct stale_keys *s, size_t *at, struct stale_key *key);

/* Appends at most STALE_KEYS_ENCODED_MAX bytes. */
void stale_keys_encode(const struct stale_keys *s, struct buf *out);
/* Returns false, and leaves *s empty, if the input is malformed. */
bool stale_keys_decode(struct stale_keys *s, struct bytes in);

#endif
