/* Records when and how often keys were used, for eviction and for OBJECT IDLETIME and FREQ. The
 * table has a fixed size and lives only in memory, so a read writes nothing to the log.
 *
 * The table is a four-way set-associative cache of 8-byte entries. An entry holds 23 bits of the
 * key's hash, the time of the last access, and a logarithmic counter that follows the description
 * of Redis's LFU mode ("Key eviction" in its documentation). A new key displaces the least valuable
 * entry of its bucket. A key without an entry counts as colder than all others.
 *
 * Changes that matter for eviction are also appended to `hints`. The node sends them to the other
 * replicas, so that a new leader knows which keys are in use.
 *
 * Only a key's leader has the table that counts. A command that runs on another node or thread
 * appends its uses to a log instead, which the leader applies. An entry is slot:2 and id:6, both
 * big-endian, and db:1. If db has the bit 0x80, the entry replaces the key's history, and continues
 * with counter:1 and idle:4, in units of 16 ms.
 *
 * Threading: a table belongs to the event loop. Any thread may write a log. */
#ifndef SYNOD_SHARD_ACCESS_TABLE_H
#define SYNOD_SHARD_ACCESS_TABLE_H

#include "base/buf.h"
#include "base/prng.h"

#define ACCESS_FREQUENCY_NEW 5            /* The counter of a new key. */
#define ACCESS_HINT_BYTES    9            /* slot:2, id:6 (both big-endian), counter:1 */
#define ACCESS_LOG_BYTES_MAX (640u << 10) /* about 70,000 uses; further ones are dropped */

struct access_entry {
    uint32_t tag_and_counter; /* The counter is the low byte. 0 if the entry is unused. */
    uint32_t time;            /* Unix time in units of 16 ms; wraps around. */
};

struct access_level {
    struct access_entry *entry;
    uint32_t bucket_mask;
};

struct access_table {
    /* `earlier` is the table from before access_table_grow, which lookups still consult. */
    struct access_level current, earlier;
    uint64_t lfu_dbs;    /* The bit set of the databases whose counters are maintained. */
    uint64_t shared_dbs; /* The bit set of the databases whose accesses produce hints. */
    uint32_t log_factor, decay_minutes; /* lfu-log-factor and lfu-decay-time */
    /* Unix times: when the table was created, and when this node last became a leader. */
    int64_t created_ms, leading_since_ms;
    uint64_t displaced; /* The number of entries that `current` has lost for lack of space. */
    struct prng random;
    struct buf hints; /* Bounded; the owner sends and clears them. */
};

struct access_key {
    uint64_t id; /* 48 bits, from the key's hash and its database. */
    uint16_t slot;
    uint8_t db;
};

struct access_info {
    bool known;        /* False if the table has no entry; idle_ms is then only a lower bound. */
    uint8_t frequency; /* The counter after decay; 0 if the key is not known. */
    uint32_t stamp;    /* Changes when the key is accessed again, 16 ms or more later. */
    int64_t idle_ms;
};

/* Returns the Unix time in ms of an access_info.stamp. It is later than `now_ms` if the clock has
 * gone back since the access. */
int64_t access_stamp_ms(uint32_t stamp, int64_t now_ms);

/* Creates a table of 512 KiB. */
void access_table_init(struct access_table *t, int64_t now_ms, uint64_t seed);
void access_table_deinit(struct access_table *t);
/* Enlarges the table to at most `bytes`. Only the first enlargement has an effect. */
void access_table_grow(struct access_table *t, size_t bytes);

/* Returns the identity of the Redis key with this meta row key (shard/key_layout.h). */
static inline struct access_key access_key_of(struct bytes meta_key)
{
    uint8_t db = meta_key.data[2] & 0x80 ? meta_key.data[2] & 0x7f : 0;
    uint64_t id = (be64_get(meta_key.data + 1) + db * 0x9e3779b97f4bull) & 0xffffffffffffull;
    return (struct access_key){id, be16_get(meta_key.data), db};
}

/* Records one read or write of an existing key. */
void access_touch(struct access_table *t, struct bytes meta_key, int64_t now_ms);
/* Replaces the history of a key, for example because the key was just created. */
void access_set(struct access_table *t, struct bytes meta_key, int64_t used_ms, uint8_t frequency);
/* Frees the entry of a deleted key. */
void access_forget(struct access_table *t, struct bytes meta_key);
struct access_info access_lookup(const struct access_table *t, struct bytes meta_key,
                                 int64_t now_ms);
/* Returns true once the table is so full that a missing entry usually means a displaced one. Before
 * that, a key without an entry has merely not been used since the table was created. */
static inline bool access_table_has_overflowed(const struct access_table *t)
{
    return t->displaced > t->current.bucket_mask / 4;
}
/* Applies one hint of ACCESS_HINT_BYTES from another node's table. */
void access_apply_hint(struct access_table *t, const uint8_t *hint, int64_t now_ms);

/* ---- logs of uses ---- */
/* Append what access_touch and access_set would do, unless the log is full. */
void access_log_touch(struct buf *log, struct bytes meta_key);
void access_log_set(struct buf *log, struct bytes meta_key, int64_t idle_ms, uint8_t frequency);
/* Appends entries of another log, unless `log` is full. */
void access_log_append(struct buf *log, struct bytes entries);
/* Reads the next entry of a log and the slot of its key. Returns false at the end, or if the entry
 * is malformed. */
bool access_log_next(struct reader *log, struct bytes *entry, uint16_t *slot);
/* Applies a log as if its uses happened now. Stops at a malformed entry. */
void access_apply_log(struct access_table *t, struct bytes log, int64_t now_ms);

#endif
