/* Detects messages that arrive after those of a later write to the same key. That happens only if
 * their sender has stopped waiting for this node's confirmation, or has lost its leadership
 * (docs/internals/pubsub.md). A publishing connection is treated like a key.
 *
 * The node remembers the stamp of the last messages about each key, in a table of fixed size. A key
 * is forgotten when another key takes its cell. */
#include "node/frontend/pubsub/pubsub_bus.h"
#include "base/mem.h"

#define CELLS 32768u /* 1 MiB, allocated when the first stamp arrives */

struct key_stamp {
    uint64_t key_hash, version;
    int64_t time_ms;
    uint32_t group;
};

/* The log positions of two groups cannot be compared after a split or merge, and those of one group
 * go back in a forced recovery. The time of a key's group never goes back. */
static bool is_older(const struct message_stamp *s, const struct key_stamp *last)
{
    if (s->group != last->group) return s->time_ms < last->time_ms;
    return s->version < last->version && s->time_ms <= last->time_ms;
}

static bool is_late(const struct key_stamp *table, struct bytes stamps)
{
    struct message_stamp s;
    for (struct reader all = reader_of(stamps); message_stamp_next(&all, &s);)
        for (struct reader keys = reader_of(s.keys); reader_remaining(&keys);) {
            uint64_t hash = reader_u64(&keys);
            const struct key_stamp *last = &table[hash % CELLS];
            if (last->key_hash == hash && is_older(&s, last)) return true;
        }
    return false;
}

bool message_order_admit(struct pubsub_bus *bus, struct bytes stamps)
{
    struct message_stamp s;
    if (!stamps.size) return true;
    if (!bus->key_stamps) bus->key_stamps = mem_zalloc(CELLS * sizeof *bus->key_stamps);
    if (is_late(bus->key_stamps, stamps)) return false;
    for (struct reader all = reader_of(stamps); message_stamp_next(&all, &s);)
        for (struct reader keys = reader_of(s.keys); reader_remaining(&keys);) {
            uint64_t hash = reader_u64(&keys);
            bus->key_stamps[hash % CELLS] = (struct key_stamp){hash, s.version, s.time_ms, s.group};
        }
    return true;
}
