#include "shard/access_table.h"
#include "ring/slot.h"
#include "shard/key_layout.h"
#include "base/mem.h"

#define WAYS            4
#define BUCKETS_FIRST   (1u << 14)
#define BUCKETS_MAX     (1u << 22) /* 128 MiB; the index must not overlap the tag's bits */
#define TIME_SHIFT      4
#define HINT_TIME_SHIFT 6 /* A key that is in constant use produces about one hint per second. */
#define HINTS_MAX       2048
#define COUNTER_MAX     255u
#define LOG_TOUCH_BYTES 9
#define LOG_SET_BYTES   14
#define LOG_SETS        0x80 /* added to the database of an entry */

static struct access_level level_new(uint32_t buckets)
{
    return (struct access_level){mem_zalloc((size_t)buckets * WAYS * sizeof(struct access_entry)),
                                 buckets - 1};
}

void access_table_init(struct access_table *t, int64_t now_ms, uint64_t seed)
{
    *t = (struct access_table){.current = level_new(BUCKETS_FIRST), .created_ms = now_ms};
    prng_init(&t->random, seed);
}

void access_table_deinit(struct access_table *t)
{
    mem_free(t->current.entry);
    mem_free(t->earlier.entry);
    buf_deinit(&t->hints);
}

void access_table_grow(struct access_table *t, size_t bytes)
{
    uint32_t buckets = BUCKETS_MAX;
    while (buckets > bytes / (WAYS * sizeof(struct access_entry))) buckets /= 2;
    if (t->earlier.entry || buckets <= BUCKETS_FIRST) return;
    t->earlier = t->current;
    t->current = level_new(buckets);
    t->displaced = 0;
}

/* ---- entries ---- */

static inline uint32_t time_of(int64_t ms)
{
    return (uint32_t)((uint64_t)ms >> TIME_SHIFT);
}

/* The lowest bit is set, so that no tag equals that of an unused entry. */
static inline uint32_t tag_of(uint64_t id)
{
    return (uint32_t)(id >> 24) | 1;
}

static inline struct access_entry *bucket_of(const struct access_level *l, uint64_t id)
{
    return &l->entry[(id & l->bucket_mask) * WAYS];
}

static inline struct access_entry *find(const struct access_level *l, uint64_t id)
{
    struct access_entry *bucket = bucket_of(l, id);
    for (int i = 0; i < WAYS; i++)
        if (bucket[i].tag_and_counter >> 8 == tag_of(id)) return &bucket[i];
    return NULL;
}

/* An entry from the future, after the clock was set back, has age 0. */
static inline uint32_t age_of(const struct access_entry *e, uint32_t now)
{
    return now - e->time <= INT32_MAX ? now - e->time : 0;
}

int64_t access_stamp_ms(uint32_t stamp, int64_t now_ms)
{
    return ((now_ms >> TIME_SHIFT) + (int32_t)(stamp - time_of(now_ms))) * (1 << TIME_SHIFT);
}

static uint8_t counter_of(const struct access_table *t, const struct access_entry *e, uint32_t now)
{
    uint32_t counter = e->tag_and_counter & COUNTER_MAX;
    uint32_t minutes = age_of(e, now) / (60000 >> TIME_SHIFT);
    uint32_t decay = minutes && t->decay_minutes ? minutes / t->decay_minutes : 0;
    return (uint8_t)(decay < counter ? counter - decay : 0);
}

/* Returns the entry that a new key should take: an unused one, or else the least valuable. */
static struct access_entry *displace(const struct access_table *t, uint64_t id, uint32_t now)
{
    struct access_entry *bucket = bucket_of(&t->current, id), *worst = bucket;
    uint64_t worst_rank = 0;
    for (int i = 0; i < WAYS; i++) {
        if (!bucket[i].tag_and_counter) return &bucket[i];
        uint64_t rank = age_of(&bucket[i], now);
        if (t->lfu_dbs) rank |= (uint64_t)(COUNTER_MAX - counter_of(t, &bucket[i], now)) << 32;
        if (rank > worst_rank) worst_rank = rank, worst = &bucket[i];
    }
    return worst;
}

static void store(struct access_table *t, uint64_t id, uint32_t time, uint8_t counter)
{
    struct access_entry *e = find(&t->current, id);
    if (!e) {
        e = displace(t, id, time);
        t->displaced += e->tag_and_counter != 0;
    }
    *e = (struct access_entry){tag_of(id) << 8 | counter, time};
}

static void hint_add(struct access_table *t, struct access_key key, uint8_t counter)
{
    uint8_t hint[ACCESS_HINT_BYTES];
    if (!(t->shared_dbs >> key.db & 1) || t->hints.size >= HINTS_MAX * sizeof hint) return;
    be64_put(hint, (uint64_t)key.slot << 48 | key.id);
    hint[8] = counter;
    buf_append(&t->hints, hint, sizeof hint);
}

/* The higher the counter is, the less likely is an increment. */
static uint8_t counter_after_access(struct access_table *t, uint8_t counter)
{
    uint64_t excess = counter > ACCESS_FREQUENCY_NEW ? counter - ACCESS_FREQUENCY_NEW : 0;
    bool grows = counter < COUNTER_MAX && !prng_below(&t->random, excess * t->log_factor + 1);
    return counter + grows;
}

/* ---- interface ---- */

static void set(struct access_table *t, struct access_key key, int64_t used_ms, uint8_t frequency)
{
    store(t, key.id, time_of(used_ms), frequency);
    hint_add(t, key, frequency);
}

void access_set(struct access_table *t, struct bytes meta_key, int64_t used_ms, uint8_t frequency)
{
    set(t, access_key_of(meta_key), used_ms, frequency);
}

static inline void touch(struct access_table *t, struct access_key key, int64_t now_ms)
{
    struct access_entry *e = find(&t->current, key.id);
    uint32_t now = time_of(now_ms);
    if (!e) return set(t, key, now_ms, ACCESS_FREQUENCY_NEW);
    if (t->shared_dbs >> key.db & 1) {
        uint8_t before = (uint8_t)e->tag_and_counter, after = before;
        if (t->lfu_dbs >> key.db & 1) after = counter_after_access(t, counter_of(t, e, now));
        e->tag_and_counter = tag_of(key.id) << 8 | after;
        if (after != before || (e->time ^ now) >> HINT_TIME_SHIFT) hint_add(t, key, after);
    }
    e->time = now;
}

void access_touch(struct access_table *t, struct bytes meta_key, int64_t now_ms)
{
    touch(t, access_key_of(meta_key), now_ms);
}

void access_forget(struct access_table *t, struct bytes meta_key)
{
    struct access_entry *e = find(&t->current, access_key_of(meta_key).id);
    if (e) *e = (struct access_entry){0};
}

/* A key without an entry was last used before this table existed, or was displaced when it was the
 * oldest entry of its bucket. */
static int64_t unknown_idle_ms(const struct access_table *t, uint64_t id, int64_t now_ms)
{
    const struct access_entry *bucket = bucket_of(&t->current, id);
    uint32_t oldest = 0;
    for (int i = 0; i < WAYS; i++) {
        if (!bucket[i].tag_and_counter) return now_ms > t->created_ms ? now_ms - t->created_ms : 0;
        uint32_t age = age_of(&bucket[i], time_of(now_ms));
        if (age > oldest) oldest = age;
    }
    return (int64_t)oldest << TIME_SHIFT;
}

struct access_info access_lookup(const struct access_table *t, struct bytes meta_key,
                                 int64_t now_ms)
{
    uint64_t id = access_key_of(meta_key).id;
    uint32_t now = time_of(now_ms);
    const struct access_entry *e = find(&t->current, id);
    if (!e && t->earlier.entry) e = find(&t->earlier, id);
    if (!e) return (struct access_info){.idle_ms = unknown_idle_ms(t, id, now_ms)};
    return (struct access_info){true, counter_of(t, e, now), e->time,
                                (int64_t)age_of(e, now) << TIME_SHIFT};
}

void access_apply_hint(struct access_table *t, const uint8_t *hint, int64_t now_ms)
{
    store(t, be64_get(hint) & 0xffffffffffffull, time_of(now_ms), hint[8]);
}

/* ---- logs of uses ---- */

void access_log_append(struct buf *log, struct bytes entries)
{
    if (log->size < ACCESS_LOG_BYTES_MAX) buf_append_bytes(log, entries);
}

static void log_put_key(uint8_t *entry, struct bytes meta_key)
{
    struct access_key key = access_key_of(meta_key);
    be64_put(entry, (uint64_t)key.slot << 48 | key.id);
    entry[8] = key.db;
}

void access_log_touch(struct buf *log, struct bytes meta_key)
{
    uint8_t entry[LOG_TOUCH_BYTES];
    log_put_key(entry, meta_key);
    access_log_append(log, bytes_of(entry, sizeof entry));
}

void access_log_set(struct buf *log, struct bytes meta_key, int64_t idle_ms, uint8_t frequency)
{
    uint8_t entry[LOG_TOUCH_BYTES];
    if (log->size >= ACCESS_LOG_BYTES_MAX) return;
    log_put_key(entry, meta_key);
    entry[8] |= LOG_SETS;
    buf_append(log, entry, sizeof entry);
    buf_u8(log, frequency);
    buf_u32(log, time_of(idle_ms));
}

bool access_log_next(struct reader *log, struct bytes *entry, uint16_t *slot)
{
    if (reader_remaining(log) < LOG_TOUCH_BYTES) return false;
    *entry = reader_take(log, log->at[8] & LOG_SETS ? LOG_SET_BYTES : LOG_TOUCH_BYTES);
    if (log->bad) return false;
    *slot = be16_get(entry->data);
    return *slot < SLOT_COUNT && (entry->data[8] & ~LOG_SETS) < KEYS_DATABASES;
}

void access_apply_log(struct access_table *t, struct bytes log, int64_t now_ms)
{
    struct reader r = reader_of(log);
    struct access_key key;
    for (struct bytes entry; access_log_next(&r, &entry, &key.slot);) {
        struct reader rest = reader_of(keys_suffix(entry, 8));
        uint8_t db = reader_u8(&rest), frequency = reader_u8(&rest);
        key.id = be64_get(entry.data) & 0xffffffffffffull;
        key.db = (uint8_t)(db & ~LOG_SETS);
        if (db & LOG_SETS)
            set(t, key, now_ms - ((int64_t)reader_u32(&rest) << TIME_SHIFT), frequency);
        else
            touch(t, key, now_ms);
    }
}
