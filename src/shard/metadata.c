/* The applied record is the value of the engine key `0xffff 'a' group:4`. Numbers are
 * little-endian.
 *
 *   version:1 (7 if there are holes and an overlap, 6 if there are holes, 5 if there is a follow
 *   epoch, 4 if there is a commit timestamp, otherwise 3), state:1, replica:2
 *   unless DEAD:
 *     slot_lo:2, slot_hi:2, applied:8, last_valid:8+8, now_ms:8, sealed:8, objid_base:8,
 *     installed:8, checksum:8+8 and recovered_ms:8,
 *     commit_ts:8 (from version 4), follow_epoch:4 (from version 5),
 *     is_receiving:1 and holes blob (from version 6), overlap:8 (in version 7),
 *     config_id:8+8, config blob
 *   then for each slot with keys:
 *     in database 0:      slot:2, varint count
 *     in other databases: slot:2 with bit 15 set, db:1, varint count
 *     if bit 14 of the slot is set, then also: zigzag varint live bytes, and the byte 1
 *
 * A record is valid if its state is known, its replica id is not 0, slot_lo < slot_hi <= 16384,
 * overlap <= installed, its counts ascend by database and then by slot within the range, and no
 * bytes follow. */
#include "shard/metadata.h"
#include "ring/upgrade.h"
#include "base/advice.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"
#include "ring/slot.h"
#include "shard/effects.h"
#include "shard/follow_epoch.h"
#include "shard/key_layout.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#define RECORD_VERSION_MIN 3
#define RECORD_VERSION     7
#define COUNT_HAS_DB       0x8000
#define COUNT_HAS_BYTES    0x4000

/* ---- encoding ---- */

static void put_id(struct buf *out, struct paxos_id id)
{
    buf_u64(out, id.position);
    buf_u64(out, id.origin);
}

static struct paxos_id read_id(struct reader *r)
{
    struct paxos_id id = {.position = reader_u64(r)};
    id.origin = reader_u64(r);
    return id;
}

void shard_record_encode(const struct shard_record *r, struct buf *out)
{
    ASSERT(r->replica > 0 && r->state >= SHARD_LIVE && r->state <= SHARD_DEAD);
    uint8_t version = r->holes.size ? 6 : r->follow_epoch ? 5 : r->commit_ts ? 4 : 3;
    if (r->holes.size && r->overlap) version = 7;
    buf_u8(out, version);
    buf_u8(out, r->state);
    buf_u16(out, r->replica);
    if (r->state == SHARD_DEAD) return;
    ASSERT(r->slot_lo < r->slot_hi && r->slot_hi <= SLOT_COUNT);
    buf_u16(out, r->slot_lo);
    buf_u16(out, r->slot_hi);
    buf_u64(out, r->applied);
    put_id(out, r->last_valid);
    buf_u64(out, (uint64_t)r->now_ms);
    buf_u64(out, r->sealed);
    buf_u64(out, r->objid_base);
    buf_u64(out, r->installed);
    buf_u64(out, r->checksum.origin);
    buf_u64(out, r->checksum.sum);
    buf_u64(out, (uint64_t)r->recovered_ms);
    if (version > 3) buf_u64(out, r->commit_ts);
    if (version > 4) buf_u32(out, r->follow_epoch);
    if (version > 5) buf_u8(out, r->is_receiving), buf_blob(out, r->holes);
    if (version > 6) buf_u64(out, r->overlap);
    put_id(out, r->config_id);
    buf_blob(out, r->config);
}

void shard_record_encode_count(struct buf *out, struct key_count c)
{
    bool has_bytes = c.keys || c.bytes;
    buf_u16(out, c.slot | (c.db ? COUNT_HAS_DB : 0) | (has_bytes ? COUNT_HAS_BYTES : 0));
    if (c.db) buf_u8(out, c.db);
    buf_varint(out, (uint64_t)c.keys);
    if (has_bytes) {
        buf_varint(out, zigzag_encode(c.bytes));
        buf_u8(out, 1);
    }
}

int shard_record_next_count(const struct shard_record *r, struct reader *counts,
                            struct key_count *c)
{
    if (reader_remaining(counts) == 0) return counts->bad ? -1 : 0;
    uint16_t slot = reader_u16(counts);
    c->slot = slot % COUNT_HAS_BYTES;
    c->db = slot & COUNT_HAS_DB ? reader_u8(counts) : 0;
    c->keys = (int64_t)reader_varint(counts);
    c->bytes = slot & COUNT_HAS_BYTES ? zigzag_decode(reader_varint(counts)) : 0;
    if (slot & COUNT_HAS_BYTES) (void)reader_u8(counts);
    bool good = !counts->bad && c->slot >= r->slot_lo && c->slot < r->slot_hi &&
                c->db < KEYS_DATABASES && c->keys >= 0;
    return good ? 1 : -1;
}

static bool counts_valid(const struct shard_record *r, struct reader counts)
{
    struct key_count c;
    int more, last = -1;
    while ((more = shard_record_next_count(r, &counts, &c)) == 1) {
        int place = c.db * SLOT_COUNT + c.slot;
        if (place <= last) return false;
        last = place;
    }
    return more == 0;
}

void shard_clip_ranges(struct range_set *ranges, uint16_t slot_lo, uint16_t slot_hi)
{
    uint8_t lo[2], hi[2];
    be16_put(lo, slot_lo), be16_put(hi, slot_hi);
    range_set_clip(ranges, (struct engine_range){bytes_of(lo, 2), bytes_of(hi, 2)});
}

void shard_put_slots(const struct range_set *ranges, struct buf *out)
{
    enum { LISTED_MAX = 8 };
    struct range_set slots = {0};
    range_set_add_all(&slots, ranges);
    range_set_round_to_slots(&slots);
    for (uint32_t i = 0; i < slots.count && i < LISTED_MAX; i++) {
        uint16_t first = be16_get(slots.item[i].lo.data);
        uint16_t end = be16_get(slots.item[i + 1 < LISTED_MAX ? i : slots.count - 1].hi.data);
        buf_printf(out, "%s%u", i ? ", " : "", first);
        if (end > first + 1) buf_printf(out, "-%u", end - 1u);
    }
    range_set_deinit(&slots);
}

static bool holes_valid(const struct shard_record *r)
{
    struct range_set holes = {0};
    bool valid = range_set_decode(&holes, r->holes);
    for (uint32_t i = 0; i < holes.count; i++)
        valid &= holes.item[i].lo.size >= 2 && holes.item[i].hi.size >= 2;
    range_set_deinit(&holes);
    return valid;
}

bool shard_record_decode(uint32_t group, struct bytes value, struct shard_record *r,
                         struct reader *counts)
{
    struct reader in = reader_of(value);
    *r = (struct shard_record){.group = group};
    uint8_t version = reader_u8(&in);
    if (version < RECORD_VERSION_MIN || version > RECORD_VERSION) return false;
    r->state = reader_u8(&in);
    r->replica = reader_u16(&in);
    if (r->replica == 0 || r->state < SHARD_LIVE || r->state > SHARD_DEAD) return false;
    if (r->state != SHARD_DEAD) {
        r->slot_lo = reader_u16(&in);
        r->slot_hi = reader_u16(&in);
        r->applied = reader_u64(&in);
        r->last_valid = read_id(&in);
        r->now_ms = (int64_t)reader_u64(&in);
        r->sealed = reader_u64(&in);
        r->objid_base = reader_u64(&in);
        r->installed = reader_u64(&in);
        r->checksum.origin = reader_u64(&in);
        r->checksum.sum = reader_u64(&in);
        r->recovered_ms = (int64_t)reader_u64(&in);
        if (version > 3) r->commit_ts = reader_u64(&in);
        if (version > 4) r->follow_epoch = reader_u32(&in);
        if (version > 5) r->is_receiving = reader_u8(&in), r->holes = reader_blob(&in);
        if (version > 6) r->overlap = reader_u64(&in);
        r->config_id = read_id(&in);
        r->config = reader_blob(&in);
        if (r->slot_lo >= r->slot_hi || r->slot_hi > SLOT_COUNT || !holes_valid(r)) return false;
        if (r->overlap > r->installed) return false;
    }
    *counts = in;
    if (in.bad) return false;
    return r->state == SHARD_DEAD ? reader_remaining(&in) == 0 : counts_valid(r, in);
}

/* ---- listing records ---- */

static enum engine_result records_open(struct engine *e, struct engine_iter **it)
{
    SCOPED_BUF lo = {0}, hi = {0};
    keys_kind(&lo, KEYS_RECORDS, KEYS_APPLIED);
    keys_kind(&hi, KEYS_RECORDS, KEYS_APPLIED + 1);
    return engine_iter_new(e, buf_bytes(&lo), buf_bytes(&hi), false, true, it);
}

/* Calls `each` for every record. Stops at a damaged one, and sets *damaged to its group and
 * *version to its version byte. */
static enum engine_result records_visit(struct engine *e,
                                        void (*each)(void *ctx, const struct shard_record *r),
                                        void *ctx, uint32_t *damaged, uint8_t *version)
{
    struct engine_iter *it = NULL;
    struct bytes key, value;
    *damaged = UINT32_MAX;
    enum engine_result result = records_open(e, &it);
    while (result == ENGINE_FOUND &&
           (result = engine_iter_next(e, it, &key, &value)) == ENGINE_FOUND) {
        struct shard_record r;
        struct reader counts;
        uint32_t group = keys_applied_group(key);
        if (shard_record_decode(group, value, &r, &counts)) {
            each(ctx, &r);
            continue;
        }
        *damaged = group;
        *version = value.size ? value.data[0] : 0;
        result = ENGINE_E_IO;
    }
    if (it) engine_iter_free(e, it);
    return result == ENGINE_ABSENT ? ENGINE_FOUND : result;
}

bool shard_list(struct engine *e, void (*each)(void *ctx, const struct shard_record *r), void *ctx,
                char *error, size_t error_size)
{
    uint32_t group;
    uint8_t version = 0;
    if (records_visit(e, each, ctx, &group, &version) == ENGINE_FOUND) return true;
    if (group == UINT32_MAX)
        snprintf(error, error_size,
                 "cannot read the replica metadata from the storage engine; check the disk, "
                 "or " ADVICE_REJOIN);
    else if (version && version < RECORD_VERSION_MIN)
        snprintf(error, error_size,
                 "group %u: the replica metadata was written by an older version of synod that "
                 "this version cannot read; " UPGRADE_REMEDY,
                 group);
    else
        snprintf(error, error_size,
                 "group %u: the replica metadata in the storage engine is damaged; " ADVICE_REJOIN,
                 group);
    return false;
}

/* ---- checking the invariants ---- */

struct check {
    const struct shard_record *record;
    uint32_t record_count;
    struct shard_record *range; /* The replicas that will exist after the write. */
    size_t count, capacity;
    int error;
};

static void check_range(struct check *c, const struct shard_record *r)
{
    if (r->state == SHARD_DEAD) return;
    ARRAY_RESERVE(c->range, c->capacity, c->count + 1);
    c->range[c->count++] = *r;
}

static void check_each(void *ctx, const struct shard_record *old)
{
    struct check *c = ctx;
    for (uint32_t i = 0; i < c->record_count; i++) {
        const struct shard_record *new = &c->record[i];
        if (new->group != old->group) continue;
        bool used =
            old->state == SHARD_DEAD && new->state != SHARD_DEAD &&new->replica == old->replica;
        if (new->replica < old->replica || used) c->error = -ESTALE;
        return; /* This record is being replaced, so its range does not count. */
    }
    check_range(c, old);
}

static int slot_compare(const void *a, const void *b)
{
    return ((const struct shard_record *)a)->slot_lo - ((const struct shard_record *)b)->slot_lo;
}

int shard_records_check(struct engine *e, const struct shard_record *records, uint32_t count)
{
    struct check c = {.record = records, .record_count = count};
    uint32_t damaged;
    uint8_t version;
    if (records_visit(e, check_each, &c, &damaged, &version) != ENGINE_FOUND) c.error = -EIO;
    for (uint32_t i = 0; i < count; i++) check_range(&c, &records[i]);
    if (c.count) qsort(c.range, c.count, sizeof *c.range, slot_compare);
    for (size_t i = 1; i < c.count && !c.error; i++)
        if (c.range[i].slot_lo < c.range[i - 1].slot_hi) c.error = -EEXIST; /* INV-RECORD-1 */
    mem_free(c.range);
    return c.error;
}

/* ---- writing ---- */

struct write_item {
    struct buf key, value, lo,
        hi; /* An empty value erases. lo, hi: the key range to wipe, if any. */
    struct shard_record record;
};

struct shard_write {
    struct io_work work;
    struct engine *engine;
    void (*done)(void *ctx, int error);
    void *ctx;
    struct write_item *item; /* Sorted by key. */
    uint32_t count, at;
    int error;
};

void shard_write_abandon(struct shard_write *w)
{
    if (!w) return;
    for (uint32_t i = 0; i < w->count; i++) {
        buf_deinit(&w->item[i].key);
        buf_deinit(&w->item[i].value);
        buf_deinit(&w->item[i].lo);
        buf_deinit(&w->item[i].hi);
    }
    mem_free(w->item);
    mem_free(w);
}

static bool write_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct shard_write *w = ctx;
    if (w->at == w->count) return false;
    *key = buf_bytes(&w->item[w->at].key);
    *value = buf_bytes(&w->item[w->at].value);
    *deleted = value->size == 0;
    w->at++;
    return true;
}

/* Extends a tombstone's wipe to the slots of the record that it replaces. That record has more
 * slots than the caller knows of if a split was never flushed, or if a snapshot was abandoned. */
static int wipe_replaced_slots(struct engine *e, struct write_item *item)
{
    SCOPED_BUF value = {0};
    struct shard_record old;
    struct reader counts;
    enum engine_result result = engine_get(e, buf_bytes(&item->key), true, &value);
    if (result == ENGINE_FOUND &&
        shard_record_decode(item->record.group, buf_bytes(&value), &old, &counts) &&
        old.state != SHARD_DEAD && old.slot_hi > item->record.slot_hi) {
        buf_clear(&item->hi);
        keys_slot(&item->hi, old.slot_hi);
    }
    return result == ENGINE_E_IO ? -EIO : 0;
}

static void write_run(void *ctx)
{
    struct shard_write *w = ctx;
    struct shard_record *records = mem_alloc((w->count + 1) * sizeof *records);
    struct engine_range *wipe = mem_alloc((w->count + 1) * sizeof *wipe);
    struct engine_source source = {.next = write_next, .ctx = w, .wipe = wipe};
    for (uint32_t i = 0; i < w->count; i++) {
        struct write_item *item = &w->item[i];
        records[i] = item->record;
        if (item->hi.size && item->record.state == SHARD_DEAD && !w->error)
            w->error = wipe_replaced_slots(w->engine, item);
        if (item->hi.size)
            wipe[source.wipe_count++] =
                (struct engine_range){buf_bytes(&item->lo), buf_bytes(&item->hi)};
    }
    if (!w->error) w->error = shard_records_check(w->engine, records, w->count);
    if (!w->error) w->error = engine_ingest(w->engine, &source);
    mem_free(records);
    mem_free(wipe);
}

static void write_done(void *ctx)
{
    struct shard_write *w = ctx;
    void (*done)(void *ctx, int error) = w->done;
    void *done_ctx = w->ctx;
    int error = w->error;
    shard_write_abandon(w);
    done(done_ctx, error);
}

static int item_compare(const void *a, const void *b)
{
    return bytes_compare(buf_bytes(&((const struct write_item *)a)->key),
                         buf_bytes(&((const struct write_item *)b)->key));
}

static struct shard_write *write_new(struct engine *e, const struct shard_record_update *updates,
                                     uint32_t count)
{
    struct shard_write *w = mem_zalloc(sizeof *w);
    w->engine = e;
    w->count = count;
    w->item = mem_zalloc((count + 1) * sizeof *w->item);
    for (uint32_t i = 0; i < count; i++) {
        struct write_item *item = &w->item[i];
        item->record = updates[i].record;
        item->record.config = item->record.holes = (struct bytes){0};
        keys_applied(&item->key, updates[i].record.group);
        ASSERT(!updates[i].erase || item->record.state == SHARD_DEAD);
        if (!updates[i].erase) shard_record_encode(&updates[i].record, &item->value);
        buf_append_bytes(&item->value, updates[i].counts);
        if (!updates[i].wipe_data) continue;
        ASSERT(item->record.slot_lo < item->record.slot_hi);
        keys_slot(&item->lo, item->record.slot_lo);
        keys_slot(&item->hi, item->record.slot_hi);
    }
    qsort(w->item, count, sizeof *w->item, item_compare);
    for (uint32_t i = 1; i < count; i++)
        ASSERT(w->item[i].record.group != w->item[i - 1].record.group);
    return w;
}

int shard_write_records_now(struct engine *e, const struct shard_record_update *updates,
                            uint32_t count)
{
    struct shard_write *w = write_new(e, updates, count);
    write_run(w);
    int error = w->error;
    shard_write_abandon(w);
    return error;
}

struct shard_write *shard_write_records(struct io *io, struct engine *e,
                                        const struct shard_record_update *updates, uint32_t count,
                                        void (*done)(void *ctx, int error), void *ctx)
{
    struct shard_write *w = write_new(e, updates, count);
    w->done = done;
    w->ctx = ctx;
    w->work = (struct io_work){.run = write_run, .done = write_done, .ctx = w};
    io_work(io, &w->work);
    return w;
}

/* ---- repair ---- */

struct repair {
    struct engine_source source;
    struct engine *engine;
    const struct range_set *unreadable;
    struct engine_iter *records;
    struct buf value;
};

/* Encodes the record with its further holes. Returns false if it has none. */
static bool add_holes(struct repair *m, struct shard_record r, struct reader counts)
{
    struct range_set holes = {0};
    SCOPED_BUF encoded = {0};
    if (r.state == SHARD_LIVE) range_set_add_all(&holes, m->unreadable);
    shard_clip_ranges(&holes, r.slot_lo, r.slot_hi);
    bool changes = holes.count && range_set_decode(&holes, r.holes);
    range_set_encode(&holes, &encoded);
    range_set_deinit(&holes);
    r.holes = buf_bytes(&encoded);
    buf_clear(&m->value);
    shard_record_encode(&r, &m->value);
    buf_append(&m->value, counts.at, reader_remaining(&counts));
    return changes;
}

/* Reads the records only now, when no flush can replace them any more. */
static bool repair_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct repair *m = ctx;
    enum engine_result result = m->records ? ENGINE_FOUND : records_open(m->engine, &m->records);
    while (result == ENGINE_FOUND &&
           (result = engine_iter_next(m->engine, m->records, key, value)) == ENGINE_FOUND) {
        struct shard_record r;
        struct reader counts;
        if (!shard_record_decode(keys_applied_group(*key), *value, &r, &counts)) break;
        if (!add_holes(m, r, counts)) continue;
        *value = buf_bytes(&m->value);
        *deleted = false;
        return true;
    }
    if (result != ENGINE_ABSENT) m->source.error = -EIO;
    return false;
}

int shard_repair(struct engine *e, const struct range_set *unreadable)
{
    struct engine_range *wipe = mem_alloc((unreadable->count + 1) * sizeof *wipe);
    struct repair m = {{repair_next, &m, wipe, unreadable->count}, e, unreadable};
    for (uint32_t i = 0; i < unreadable->count; i++) wipe[i] = range_set_at(unreadable, i);
    int error = e->ops->repair(e, &m.source);
    if (m.records) engine_iter_free(e, m.records);
    buf_deinit(&m.value);
    mem_free(wipe);
    return error;
}

/* ---- unsafe recovery ---- */

struct one_record {
    struct buf key, value;
    bool done;
};

static bool one_record(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct one_record *one = ctx;
    if (one->done) return false;
    *key = buf_bytes(&one->key);
    *value = buf_bytes(&one->value);
    *deleted = false;
    return one->done = true;
}

int shard_recover(struct engine *e, uint32_t group, struct paxos_id config_id, struct bytes config,
                  int64_t now_ms)
{
    struct one_record one = {0};
    struct engine_source source = {.next = one_record, .ctx = &one};
    struct shard_record r;
    struct reader counts;
    struct buf old = {0};
    int error = -ENOENT;
    keys_applied(&one.key, group);
    if (engine_get(e, buf_bytes(&one.key), true, &old) == ENGINE_FOUND &&
        shard_record_decode(group, buf_bytes(&old), &r, &counts) && r.state == SHARD_LIVE) {
        r.config_id = config_id;
        r.config = config;
        r.recovered_ms = now_ms;
        r.overlap = 0; /* no other replica will send those entries */
        r.follow_epoch = follow_with_unchecked(r.follow_epoch, true);
        shard_record_encode(&r, &one.value);
        buf_append(&one.value, counts.at, reader_remaining(&counts));
        error = engine_ingest(e, &source);
    }
    buf_deinit(&old);
    buf_deinit(&one.key);
    buf_deinit(&one.value);
    return error;
}
