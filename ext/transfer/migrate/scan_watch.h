/* Learns which keys of the source have changed, for the SCAN fallback (scan_follow.h).
 *
 * Most changes arrive as keyspace notifications. Redis sends none for FLUSHDB, FLUSHALL and SWAPDB,
 * or for changes to the pending entries of a stream, so the watch also reads the call counts of
 * those commands from INFO. Single-threaded; calls block. A function that returns false has written
 * a message to sides->error; changes may then have been missed, and only a new copy recovers. */
#ifndef SYNOD_TRANSFER_MIGRATE_SCAN_WATCH_H
#define SYNOD_TRANSFER_MIGRATE_SCAN_WATCH_H

#include "base/map.h"
#include "ext/transfer/migrate/sides.h"

#define KEY_SET_BYTES_MAX (256u << 20)

/* A bounded set of keys with their databases. {0} is empty. */
struct key_set {
    struct map by_hash; /* The values are struct set_key. */
    size_t bytes;
};

struct set_key {
    unsigned db;
    size_t size;
    uint8_t name[];
};

/* Returns false if the set is full. */
bool key_set_add(struct key_set *set, unsigned db, struct bytes key);
void key_set_deinit(struct key_set *set);

/* Initialize with {.sides = ...}, once the source is connected. */
struct scan_watch {
    struct sides *sides;
    struct client *subscriber[SOURCE_SHARDS_MAX];
    bool has_config[SOURCE_SHARDS_MAX];
    uint64_t flush_calls, group_calls; /* Sums over all masters. */
    bool is_fatal;          /* The last failure needs the operator, so retrying is useless. */
    struct key_set changed; /* The owner takes the keys from here. */
    struct key_set streams; /* The owner adds every stream that it copies. */
};

/* Turns on notifications at each master if necessary, and subscribes to them. */
bool scan_watch_start(struct scan_watch *w);
void scan_watch_deinit(struct scan_watch *w);
/* Takes the notifications that have arrived, without waiting. Call this often, because the source
 * disconnects a subscriber that falls behind. Does nothing unless the watch was started. */
bool scan_watch_poll(struct scan_watch *w);
/* Ensures that `changed` has received every key that changed before this call. */
bool scan_watch_sync(struct scan_watch *w);

#endif
