/* What WATCH needs: has a key been written since? A leader gives each key that is watched a version
 * that no other had, and forgets it when the key is written. Keys are known by 64 bits of their
 * hash.
 *
 * Never wrong in saying "not written", for all that is written in a leadership is evaluated by its
 * leader. Nobody says when it watches no more, so versions are forgotten by age, too: once
 * WATCH_KEYS other keys of the group were watched since, and not written. That, or another leader,
 * aborts a transaction that need not be. */
#ifndef SYNOD_SHARD_WATCH_H
#define SYNOD_SHARD_WATCH_H

#include "base/bytes.h"
#include "base/map.h"

#define WATCH_KEYS (1u << 17) /* more than one connection may watch */

struct watch {             /* {0} is empty */
    uintptr_t last;        /* version */
    struct map young, old; /* hash of a key -> its version */
};

/* The key is watched from now on. Returns its version, which is not 0. */
uint64_t watch_begin(struct watch *w, uint8_t db, struct bytes key);
uint64_t watch_version(const struct watch *w, uint8_t db, struct bytes key); /* 0: it has none */
void watch_written(struct watch *w, uint8_t db, struct bytes key);
void watch_clear(struct watch *w); /* the leadership is over */

static inline bool watch_any(const struct watch *w)
{
    return w->young.count || w->old.count;
}

#endif
