/* Detects messages that arrive after those of a later write to the same key. That happens only if
 * their sender has stopped waiting for this node's confirmation, or has lost its leadership
 * (docs/internals/pubsub.md). A publishing connection is treated like a key.
 *
 * The node remembers the stamp of the last messages about each key, in a table of fixed size. The
 * stamp of a key that leaves the table then applies to all keys of its slot that are not in the
 * table. A message may therefore be dropped needlessly, but only after those of tens of thousands
 * of keys have passed it. */
#include "node/frontend/pubsub/pubsub_bus.h"
#include "base/hash.h"
#include "base/mem.h"

constexpr size_t WAYS = 16; /* enough that a bucket loses only keys of about the table's age */
constexpr size_t KEY_BUCKETS = 4096;
constexpr size_t PUBLISHER_BUCKETS = 2048;

struct key_stamp {
    uint64_t key_hash, version;
    int64_t time_ms;
    uint32_t group;
};

/* 3.5 MiB, allocated when the first stamp arrives. Each bucket has its latest key first. */
struct message_order {
    struct key_stamp keys[KEY_BUCKETS][WAYS], publishers[PUBLISHER_BUCKETS][WAYS];
    struct key_stamp forgotten[SLOT_COUNT];
};

/* The log positions of two groups cannot be compared after a split or merge, and those of one group
 * go back in a forced recovery. The time of a key's group never goes back. */
static bool is_older(const struct message_stamp *s, const struct key_stamp *last)
{
    if (s->group != last->group) return s->time_ms < last->time_ms;
    return s->version < last->version && s->time_ms <= last->time_ms;
}

static struct key_stamp *bucket_of(struct pubsub_bus *bus, uint32_t group, uint64_t hash)
{
    uint64_t mixed = hash_mix(hash ^ bus->seed);
    return group == MESSAGE_STAMP_PUBLISHER ? bus->order->publishers[mixed % PUBLISHER_BUCKETS]
                                            : bus->order->keys[mixed % KEY_BUCKETS];
}

/* Returns the key's way, or the last one if the bucket lacks the key. */
static size_t way_of(const struct key_stamp *bucket, uint64_t hash)
{
    size_t way = 0;
    while (way < WAYS - 1 && bucket[way].key_hash != hash) way++;
    return way;
}

static bool is_late(struct pubsub_bus *bus, struct bytes stamps)
{
    struct message_stamp s;
    for (struct reader all = reader_of(stamps); message_stamp_next(&all, &s);)
        for (struct reader keys = reader_of(s.keys); reader_remaining(&keys);) {
            uint64_t hash = reader_u64(&keys);
            const struct key_stamp *last = bucket_of(bus, s.group, hash);
            last += way_of(last, hash);
            if (last->key_hash != hash && s.group == MESSAGE_STAMP_PUBLISHER) continue;
            if (last->key_hash != hash) last = &bus->order->forgotten[hash % SLOT_COUNT];
            if (is_older(&s, last)) return true;
        }
    return false;
}

/* The two fields are raised separately, because a transaction has the time of its locks. */
static void forget(struct message_order *order, const struct key_stamp *key)
{
    struct key_stamp *slot = &order->forgotten[key->key_hash % SLOT_COUNT];
    if (key->group != slot->group) {
        if (key->time_ms >= slot->time_ms) *slot = *key;
        return;
    }
    if (key->version > slot->version) slot->version = key->version;
    if (key->time_ms > slot->time_ms) slot->time_ms = key->time_ms;
}

bool message_order_admit(struct pubsub_bus *bus, struct bytes stamps, bool has_slots)
{
    struct message_stamp s;
    if (!stamps.size) return true;
    if (!bus->order) bus->order = mem_zalloc(sizeof *bus->order);
    if (is_late(bus, stamps)) return false;
    for (struct reader all = reader_of(stamps); message_stamp_next(&all, &s);)
        for (struct reader keys = reader_of(s.keys); reader_remaining(&keys);) {
            uint64_t hash = reader_u64(&keys);
            struct key_stamp *bucket = bucket_of(bus, s.group, hash);
            size_t way = way_of(bucket, hash);
            if (has_slots && bucket[way].key_hash != hash && s.group != MESSAGE_STAMP_PUBLISHER)
                forget(bus->order, &bucket[way]);
            memmove(bucket + 1, bucket, way * sizeof *bucket);
            bucket[0] = (struct key_stamp){hash, s.version, s.time_ms, s.group};
        }
    return true;
}
