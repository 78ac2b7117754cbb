/* Tests replay against a naive model. Random histories of writes, staged writes, flushes,
 * cross-group transactions, splits and merges are archived with overlapping pieces and several full
 * backups. The model records the value of every key at the end of each millisecond. */
#include "test.h"

#include "features/backup/archive/catalog.h"
#include "features/backup/archive/data_object.h"
#include "object_store/object_memory.h"
#include "features/backup/archive/plan.h"
#include "features/backup/archive/replay.h"
#include "features/backup/archive/replay_progress.h"
#include "base/mem.h"
#include "base/prng.h"
#include "redis/internal/participant.h"
#include "node/cluster/initial_layout.h"
#include "shard/effects.h"
#include "shard/entry.h"
#include "shard/key_layout.h"
#include "store/memtable.h"
#include "store/engine_mem.h"

#include <errno.h>
#include <stdio.h>

#define UNITS      8 /* Groups consist of whole units of slots. */
#define UNIT_SLOTS (SLOT_COUNT / UNITS)
#define KEYS       48
#define TXNS       4
#define TXN_KEYS   3
#define FIRST_MS   1000
#define MS_MAX     60
#define STEPS      400

enum { TYPE_STRING = 1, FLAG_LONG = 4 }; /* The first bytes of a meta row. */

/* A key's value is a number, and 0 if the key is absent. An odd number is stored as a long string
 * with one piece, so that it needs an object id. */
struct state {
    uint32_t value[KEYS];
    uint64_t objid[KEYS]; /* 0 for a long string whose id the replay must choose. */
    uint64_t staged_id[KEYS];
    uint32_t staged[KEYS]; /* A long string that was written in advance for the key, or 0. */
    uint32_t system;       /* A row of the cluster map. */
    uint32_t job;          /* A row of a job. */
};

struct entry {
    uint64_t ts;
    struct buf value;
};

/* The log holds the entries since the group's slots last changed. */
struct group {
    uint32_t id; /* 0 if no group starts at this unit. */
    unsigned end, txn_rows;
    uint64_t first_ts, first_position;
    struct entry log[STEPS];
    unsigned entries, shipped;
};

enum phase { IDLE, PREPARING, FINISHING };

/* Each key is in another group. The first group is the primary. */
struct txn {
    enum phase phase;
    uint64_t seq;
    bool aborts; /* The last group never prepares. */
    unsigned count, prepared, finished, key[TXN_KEYS];
    uint32_t value[TXN_KEYS];
};

/* A transaction that clears databases in all groups. Each phase visits the groups in order. */
struct flush {
    enum phase phase;
    uint64_t seq, dbs;
    unsigned unit; /* The next group. */
};

struct world {
    struct prng random;
    struct object_bucket *bucket;
    struct archive archive;
    struct catalog *catalog;
    uint64_t ts, ids;

    struct group group[UNITS];
    struct txn txn[TXNS];
    struct flush flush;
    bool locked[KEYS];
    uint64_t objid[KEYS], staged_id[KEYS];
    struct memtable *rows; /* The replicas' rows, for bases. */

    struct state now, at[MS_MAX];
};

static unsigned below(struct world *w, unsigned bound)
{
    return (unsigned)prng_below(&w->random, bound);
}

/* ---- rows ---- */

static unsigned unit_of(unsigned key)
{
    return key % UNITS;
}

static uint16_t slot_of_key(unsigned key)
{
    return (uint16_t)(unit_of(key) * UNIT_SLOTS + (key / UNITS % 2 ? UNIT_SLOTS - 1 : 0));
}

static struct group *group_of(struct world *w, unsigned unit)
{
    while (!w->group[unit].id) unit--;
    return &w->group[unit];
}

static uint16_t first_slot(const struct world *w, const struct group *g)
{
    return (uint16_t)((g - w->group) * UNIT_SLOTS);
}

static void meta_key(struct buf *out, unsigned key)
{
    keys_meta(out, slot_of_key(key), (uint8_t)(key % 3), bytes_of(&key, sizeof key));
}

/* Appends the effects that give the key a value. A long string gets the id `objid`, unless it
 * was staged. */
static void put_write(const struct world *w, struct buf *effects, unsigned key, uint32_t value,
                      uint64_t objid)
{
    struct buf row = {0}, meta = {0};
    keys_sub(&row, slot_of_key(key), w->objid[key], (struct bytes){0});
    if (w->objid[key]) effects_trash(effects, buf_bytes(&row));
    keys_sub(&row, slot_of_key(key), objid, BYTES("piece"));
    if (w->staged_id[key]) {
        keys_staged(&row, slot_of_key(key), FIRST_MS, objid = w->staged_id[key]);
        effects_del(effects, buf_bytes(&row));
    } else if (value % 2) {
        effects_put(effects, buf_bytes(&row), bytes_of(&value, sizeof value));
    }
    buf_u8(&meta, TYPE_STRING), buf_u8(&meta, value % 2 ? FLAG_LONG : 0);
    value % 2 ? (buf_u64(&meta, objid), buf_u64(&meta, sizeof value)) : buf_u32(&meta, value);
    meta_key(&row, key);
    value ? effects_put(effects, buf_bytes(&row), buf_bytes(&meta))
          : effects_del(effects, buf_bytes(&row));
    effects_count_change(effects, (struct key_count){slot_of_key(key), 0, 0});
    buf_deinit(&row), buf_deinit(&meta);
}

static void put_applied_write(struct world *w, struct buf *effects, unsigned key, uint32_t value)
{
    put_write(w, effects, key, value, ++w->ids);
    w->objid[key] = w->staged_id[key] ? w->staged_id[key] : value % 2 ? w->ids : 0;
    w->now.objid[key] = w->objid[key];
    w->staged_id[key] = 0;
}

static void delete_rows(struct world *w, struct bytes lo, struct bytes hi)
{
    struct memtable_cursor c;
    struct bytes key, value;
    struct buf keys = {0};
    memtable_seek(w->rows, lo, UINT64_MAX, &c);
    while (memtable_next(&c, &key, &value) != MEMTABLE_NONE && bytes_compare(key, hi) < 0)
        buf_blob(&keys, key);
    for (struct reader r = reader_of(buf_bytes(&keys)); reader_remaining(&r);)
        memtable_del(w->rows, 1, reader_blob(&r));
    buf_deinit(&keys);
}

static void apply(struct world *w, const struct effect *e)
{
    struct buf hi = {0};
    if (e->op == EFFECT_PUT) memtable_put(w->rows, 1, e->key, e->value);
    if (e->op == EFFECT_DEL) memtable_del(w->rows, 1, e->key);
    if (e->op == EFFECT_TRASH) {
        buf_append_bytes(&hi, e->key), buf_u8(&hi, 0xff);
        delete_rows(w, e->key, buf_bytes(&hi));
    }
    buf_deinit(&hi);
}

/* Appends an entry to the group's log, and frees `effects`. */
static void propose(struct world *w, struct group *g, struct buf *effects)
{
    struct effect e;
    struct entry *entry = &g->log[g->entries++];
    *entry = (struct entry){.ts = ++w->ts};
    entry_value_put_header(&entry->value, commit_ts_ms(w->ts), w->ts);
    buf_append_bytes(&entry->value, buf_bytes(effects));
    for (struct reader r = reader_of(buf_bytes(effects)); effects_next(&r, &e) == 1;) apply(w, &e);
    buf_deinit(effects);
}

/* ---- the archive ---- */

static struct data_writer *object_begin(struct world *w)
{
    return data_writer_new(&w->archive, catalog_status(w->catalog).ticket, ++w->ids);
}

static void object_end(struct world *w, struct data_writer *writer)
{
    struct data_object o;
    struct object_error error;
    if (data_writer_upload(writer, &o, &error) != ARCHIVE_OK ||
        catalog_append(w->catalog, &(struct catalog_batch){.objects = &o, .object_count = 1},
                       &error) != ARCHIVE_OK)
        fail_msg("%s", error.text);
    data_object_deinit(&o);
    data_writer_free(writer);
}

static struct piece piece_of(const struct world *w, const struct group *g, uint8_t kind)
{
    return (struct piece){.kind = kind,
                          .slot_lo = first_slot(w, g),
                          .slot_hi = (uint16_t)(g->end * UNIT_SLOTS),
                          .group = g->id};
}

/* The piece may repeat entries that were shipped before. */
static void put_log(struct world *w, struct data_writer *writer, struct group *g)
{
    unsigned from = below(w, 3) ? g->shipped : below(w, g->shipped + 1);
    struct piece piece = piece_of(w, g, PIECE_LOG);
    piece.from_ts = from ? g->log[from - 1].ts : g->first_ts;
    piece.from_position = g->first_position + from;
    data_writer_begin(writer, &piece);
    for (unsigned i = from; i < g->entries; i++)
        data_writer_entry(writer, g->first_position + i + 1, g->log[i].ts,
                          buf_bytes(&g->log[i].value));
    data_writer_end_log(writer, w->ts);
    g->shipped = g->entries;
}

static void ship(struct world *w, unsigned unit_lo, unsigned unit_hi)
{
    struct data_writer *writer = object_begin(w);
    for (unsigned unit = unit_lo; unit < unit_hi; unit++)
        if (w->group[unit].id) put_log(w, writer, &w->group[unit]);
    object_end(w, writer);
}

static void ship_group(struct world *w, const struct group *g)
{
    ship(w, (unsigned)(g - w->group), g->end);
}

/* Uploads a base in several parts. */
static void upload_base(struct world *w, const struct group *g)
{
    struct memtable_cursor c;
    struct bytes key, value;
    enum memtable_result found;
    struct piece piece = piece_of(w, g, PIECE_BASE);
    uint8_t lo[2];
    piece.full = catalog_status(w->catalog).pending_full;
    piece.to_ts = w->ts, piece.to_position = g->first_position + g->entries;
    piece.base_id = ++w->ids, piece.now_ms = commit_ts_ms(w->ts);
    if (!piece.full) return;
    struct data_writer *writer = object_begin(w);
    data_writer_begin(writer, &piece);
    be16_put(lo, piece.slot_lo);
    memtable_seek(w->rows, bytes_of(lo, 2), UINT64_MAX, &c);
    while ((found = memtable_next(&c, &key, &value)) && be16_get(key.data) < piece.slot_hi) {
        if (found == MEMTABLE_VALUE) data_writer_row(writer, key, value);
        if (below(w, 32)) continue;
        data_writer_end_base(writer, false);
        object_end(w, writer);
        piece.part++;
        data_writer_begin(writer = object_begin(w), &piece);
    }
    data_writer_end_base(writer, true);
    object_end(w, writer);
}

static void begin_full(struct world *w)
{
    struct object_error error;
    if (catalog_status(w->catalog).pending_full) return;
    assert_int_equal(
        catalog_append(w->catalog, &(struct catalog_batch){.begin_full = true}, &error),
        ARCHIVE_OK);
}

/* ---- commands ---- */

/* Returns the value that the next write gives to the key. */
static uint32_t next_value(struct world *w, unsigned key)
{
    if (w->staged_id[key]) return w->now.staged[key];
    return below(w, 5) ? 1 + below(w, 1000000) : 0;
}

static uint32_t model_write(struct world *w, unsigned key, uint32_t value)
{
    w->now.objid[key] = value ? w->staged_id[key] : 0;
    w->now.staged[key] = 0;
    return w->now.value[key] = value;
}

/* Stages a long string for the key, or abandons the one that is staged. */
static void stage(struct world *w, unsigned key)
{
    struct buf effects = {0}, marker = {0}, row = {0};
    if (w->locked[key]) return;
    bool abandons = w->staged_id[key];
    uint64_t objid = abandons ? w->staged_id[key] : ++w->ids;
    uint32_t value = abandons ? 0 : 1 + 2 * below(w, 1000);
    keys_staged(&marker, slot_of_key(key), FIRST_MS, objid);
    keys_sub(&row, slot_of_key(key), objid, abandons ? (struct bytes){0} : BYTES("piece"));
    if (abandons) {
        effects_del(&effects, buf_bytes(&marker));
        effects_trash(&effects, buf_bytes(&row));
    } else {
        effects_put(&effects, buf_bytes(&marker), (struct bytes){0});
        effects_put(&effects, buf_bytes(&row), bytes_of(&value, sizeof value));
    }
    w->now.staged[key] = value, w->now.staged_id[key] = objid;
    w->staged_id[key] = abandons ? 0 : objid;
    propose(w, group_of(w, unit_of(key)), &effects);
    buf_deinit(&marker), buf_deinit(&row);
}

static void write_key(struct world *w, unsigned key)
{
    struct buf effects = {0};
    if (w->locked[key]) return;
    put_applied_write(w, &effects, key, model_write(w, key, next_value(w, key)));
    propose(w, group_of(w, unit_of(key)), &effects);
}

static void put_internal(struct buf *effects, uint8_t kind, const uint32_t *value)
{
    effects_put(effects, bytes_of((uint8_t[]){0, 0, kind, 'x'}, 4), bytes_of(value, sizeof *value));
}

static void write_internal(struct world *w)
{
    struct buf effects = {0};
    w->now.system++, w->now.job++;
    put_internal(&effects, KEYS_SYSTEM, &w->now.system);
    put_internal(&effects, KEYS_JOB, &w->now.job);
    propose(w, w->group, &effects);
}

static void log_restart(struct world *w, struct group *g)
{
    g->first_ts = w->ts;
    g->first_position += g->entries;
    while (g->entries) buf_deinit(&g->log[--g->entries].value);
    g->shipped = 0;
}

static void split_or_merge(struct world *w, unsigned unit)
{
    struct group *left = group_of(w, unit - 1), *right = &w->group[unit];
    if (left->txn_rows || right->txn_rows) return;
    w->ts++;
    ship(w, (unsigned)(left - w->group), unit + 1);
    log_restart(w, left), log_restart(w, right);
    if (right->id) {
        left->end = right->end;
        right->id = 0;
    } else {
        right->id = (uint32_t)++w->ids;
        right->end = left->end;
        left->end = unit;
    }
}

/* ---- transactions ---- */

/* A group counts the transaction from its start, because a split would abort it. */
static void txn_begin(struct world *w, struct txn *t)
{
    *t = (struct txn){.seq = ++w->ids, .aborts = !below(w, 4)};
    for (unsigned i = 0; i < TXN_KEYS; i++) {
        unsigned key = below(w, KEYS), same = 0;
        for (unsigned k = 0; k < t->count; k++)
            same += group_of(w, unit_of(key)) == group_of(w, unit_of(t->key[k]));
        if (same || w->locked[key]) continue;
        t->value[t->count] = next_value(w, key);
        t->key[t->count++] = key;
    }
    if (t->count < 2) return;
    t->phase = PREPARING;
    for (unsigned i = 0; i < t->count; i++) {
        w->locked[t->key[i]] = true;
        group_of(w, unit_of(t->key[i]))->txn_rows++;
    }
}

/* Writes the row of participant `i`, or deletes it if `state` is 0. */
static void txn_write_row(struct world *w, struct txn *t, unsigned i, uint8_t state,
                          struct buf *effects)
{
    struct buf key = {0}, record = {0}, writes = {0};
    struct group *g = group_of(w, unit_of(t->key[i]));
    uint32_t groups[TXN_KEYS] = {0};
    put_write(w, &writes, t->key[i], t->value[i], WRITE_SET_TEMP_ID_MIN);
    txn_record_put(&record, &(struct txn_record){.state = state,
                                                 .count = t->count,
                                                 .groups = bytes_of(groups, 4 * t->count),
                                                 .effects = buf_bytes(&writes)});
    keys_txn(&key, first_slot(w, g), 7, t->seq);
    state ? effects_put(effects, buf_bytes(&key), buf_bytes(&record))
          : effects_del(effects, buf_bytes(&key));
    propose(w, g, effects);
    g->txn_rows -= !state;
    buf_deinit(&key), buf_deinit(&record), buf_deinit(&writes);
}

/* In the model, the transaction takes effect with its last PREPARE. */
static void txn_step_prepare(struct world *w, struct txn *t)
{
    txn_write_row(w, t, t->prepared++, TXN_PREPARED, &(struct buf){0});
    if (t->prepared + t->aborts < t->count) return;
    t->phase = FINISHING;
    for (unsigned i = 0; i < t->count && !t->aborts; i++)
        (void)model_write(w, t->key[i], t->value[i]);
}

/* DECIDE, a FINISH for each other group, and FORGET. */
static void txn_step_finish(struct world *w, struct txn *t)
{
    struct buf effects = {0};
    unsigned i = t->finished++;
    if (i < t->count && !t->aborts) put_applied_write(w, &effects, t->key[i], t->value[i]);
    if (i < t->count) w->locked[t->key[i]] = false;
    txn_write_row(w, t, i % t->count, i == 0 && !t->aborts ? TXN_DECIDED : 0, &effects);
    if (t->finished + t->aborts > t->count) t->phase = IDLE;
}

static void txn_step(struct world *w, struct txn *t)
{
    if (t->phase == IDLE)
        txn_begin(w, t);
    else
        t->phase == PREPARING ? txn_step_prepare(w, t) : txn_step_finish(w, t);
}

/* ---- flushes ---- */

static void put_clear(struct world *w, const struct group *g, struct buf *effects)
{
    effects_clear(effects, first_slot(w, g), (uint16_t)(g->end * UNIT_SLOTS), w->flush.dbs);
}

/* Writes the group's row of the flush, or deletes it if `state` is 0. */
static void flush_write_row(struct world *w, struct group *g, uint8_t state, struct buf *effects)
{
    struct buf key = {0}, record = {0}, writes = {0};
    uint32_t groups[UNITS] = {0}, count = 0;
    for (unsigned unit = 0; unit < UNITS; unit++) count += w->group[unit].id != 0;
    put_clear(w, g, &writes);
    txn_record_put(&record, &(struct txn_record){.state = state,
                                                 .count = count,
                                                 .groups = bytes_of(groups, 4 * count),
                                                 .effects = buf_bytes(&writes)});
    keys_txn(&key, first_slot(w, g), 7, w->flush.seq);
    state ? effects_put(effects, buf_bytes(&key), buf_bytes(&record))
          : effects_del(effects, buf_bytes(&key));
    propose(w, g, effects);
    buf_deinit(&key), buf_deinit(&record), buf_deinit(&writes);
}

static void flush_finish(struct world *w, struct group *g)
{
    struct buf effects = {0}, deletions = {0};
    struct effect e;
    for (unsigned key = 0; key < KEYS; key++) {
        if (group_of(w, unit_of(key)) != g || !(w->flush.dbs >> key % 3 & 1)) continue;
        uint64_t staged_id = w->staged_id[key];
        w->staged_id[key] = 0;
        put_write(w, &deletions, key, 0, 0);
        w->staged_id[key] = staged_id, w->objid[key] = 0;
    }
    for (struct reader r = reader_of(buf_bytes(&deletions)); effects_next(&r, &e) == 1;)
        apply(w, &e);
    buf_deinit(&deletions);
    put_clear(w, g, &effects);
    flush_write_row(w, g, g == w->group ? TXN_DECIDED : 0, &effects);
}

static void flush_begin(struct world *w)
{
    for (struct txn *t = w->txn; t < w->txn + TXNS; t++)
        while (t->phase != IDLE) txn_step(w, t);
    w->flush = (struct flush){PREPARING, ++w->ids, 1 + below(w, 7)};
}

static void flush_step(struct world *w)
{
    struct flush *f = &w->flush;
    struct group *g = &w->group[f->unit];
    f->phase == PREPARING ? flush_write_row(w, g, TXN_PREPARED, &(struct buf){0})
                          : flush_finish(w, g);
    if ((f->unit = g->end % UNITS)) return;
    if (f->phase == FINISHING) flush_write_row(w, w->group, 0, &(struct buf){0});
    for (unsigned key = 0; key < KEYS; key++)
        if (f->dbs >> key % 3 & 1) w->now.objid[key] = w->now.value[key] = 0;
    f->phase = f->phase == PREPARING ? FINISHING : IDLE;
}

/* ---- histories ---- */

static void step(struct world *w)
{
    struct group *g = group_of(w, below(w, UNITS));
    unsigned choice = below(w, 100);
    if (w->flush.phase != IDLE && choice < 81) return flush_step(w);
    if (choice < 10) return stage(w, below(w, KEYS));
    if (choice < 25) return write_key(w, below(w, KEYS));
    if (choice < 60) return txn_step(w, &w->txn[below(w, 2) ? 0 : below(w, TXNS)]);
    if (choice < 63) return write_internal(w);
    if (choice < 70) return flush_begin(w);
    if (choice < 81) return split_or_merge(w, 1 + below(w, UNITS - 1));
    if (choice < 89) return ship_group(w, g);
    if (choice < 91) return ship(w, 0, UNITS);
    if (choice < 98) return upload_base(w, g);
    begin_full(w);
}

static void end_millisecond(struct world *w)
{
    int64_t ms = commit_ts_ms(w->ts);
    w->at[ms - FIRST_MS] = w->now;
    w->ts = commit_ts_first(ms + 1);
}

static struct world *world_new(uint64_t seed)
{
    struct world *w = mem_zalloc(sizeof *w);
    struct object_error error;
    prng_init(&w->random, seed);
    w->bucket = object_bucket_new(seed);
    w->archive = (struct archive){.store = object_memory_open(w->bucket), .cluster = 1};
    w->rows = memtable_new(0);
    w->ts = commit_ts_first(FIRST_MS);
    assert_int_equal(catalog_load(&w->archive, &w->catalog, &error), ARCHIVE_OK);
    assert_int_equal(catalog_claim(w->catalog, 1, FIRST_MS, &error), ARCHIVE_OK);
    begin_full(w);
    for (unsigned unit = 0; unit < UNITS; unit += 2) {
        struct group *g = &w->group[unit];
        g->id = (uint32_t)++w->ids, g->end = unit + 2, g->first_ts = w->ts;
        upload_base(w, g);
    }
    for (unsigned ms = 0, steps = 0; ms < MS_MAX; ms++, end_millisecond(w))
        for (; steps < (ms + 1) * STEPS / MS_MAX; steps++) step(w);
    ship(w, 0, UNITS);
    return w;
}

static void world_free(struct world *w)
{
    for (unsigned unit = 0; unit < UNITS; unit++) log_restart(w, &w->group[unit]);
    memtable_free(w->rows);
    catalog_free(w->catalog);
    object_store_close(w->archive.store);
    object_bucket_free(w->bucket);
    mem_free(w);
}

/* ---- checking ---- */

struct restored {
    struct engine_mem_disk *disk;
    struct engine *engine;
    struct replay_result result;
    bool good;
};

static struct restored restore(const struct world *w, struct replay_options options)
{
    struct restored r = {.disk = engine_mem_disk_new()};
    options.engine = r.engine = engine_mem_open(r.disk);
    options.catalog = w->catalog;
    r.good = replay_run(&options, &r.result);
    return r;
}

static void restored_free(struct restored *r)
{
    engine_close(r->engine);
    engine_mem_disk_free(r->disk);
}

/* Returns the number of rows, and appends them to `all`. */
static unsigned read_all(const struct restored *r, struct buf *all)
{
    struct engine_iter *it;
    struct bytes key, value;
    unsigned rows = 0;
    assert_int_equal(engine_scan_new(r->engine, NULL, BYTES("\0"), BYTES("\xff\xff\xff"), &it),
                     ENGINE_FOUND);
    for (; engine_iter_next(r->engine, it, &key, &value) == ENGINE_FOUND; rows++)
        buf_blob(all, key), buf_blob(all, value);
    engine_iter_free(r->engine, it);
    return rows;
}

static uint32_t number_of(struct bytes value)
{
    assert_int_equal(value.size, 4);
    return reader_u32(&(struct reader){value.data, value.data + 4});
}

/* The functions that take `rows` add the number of rows that they find to it. */
static uint32_t read_number(const struct restored *r, struct bytes key, unsigned *rows)
{
    struct buf value = {0};
    if (engine_get(r->engine, key, true, &value) != ENGINE_FOUND) return 0;
    uint32_t number = number_of(buf_bytes(&value));
    buf_deinit(&value);
    return ++*rows, number;
}

/* An object keeps its id, and a new id exceeds the others in its slot. */
static void assert_objid(const struct state *expected, unsigned key, uint64_t objid)
{
    if (expected->objid[key] || !objid) return assert_int_equal(objid, expected->objid[key]);
    for (unsigned other = 0; other < KEYS; other++) {
        if (slot_of_key(other) != slot_of_key(key)) continue;
        assert_true(objid > expected->objid[other]);
        assert_true(!expected->staged[other] || objid > expected->staged_id[other]);
    }
}

static uint32_t read_key(const struct restored *r, const struct state *expected, unsigned key,
                         unsigned *rows)
{
    struct buf row = {0}, meta = {0};
    uint32_t number = 0;
    meta_key(&row, key);
    if (engine_get(r->engine, buf_bytes(&row), true, &meta) == ENGINE_FOUND) {
        struct reader in = reader_of(keys_suffix(buf_bytes(&meta), 2));
        uint64_t objid = meta.data[1] == FLAG_LONG ? reader_u64(&in) : 0;
        assert_true(objid <= r->result.objid_max && r->result.objid_max < WRITE_SET_TEMP_ID_MIN);
        assert_objid(expected, key, objid);
        keys_sub(&row, slot_of_key(key), objid, BYTES("piece"));
        number = objid ? read_number(r, buf_bytes(&row), rows) : reader_u32(&in);
        ++*rows;
    }
    buf_deinit(&row), buf_deinit(&meta);
    return number;
}

/* Staged rows must keep their marker, because the restored cluster deletes them through it. */
static void assert_staged(const struct restored *r, const struct state *expected, unsigned key,
                          unsigned *rows)
{
    struct buf row = {0}, value = {0};
    keys_sub(&row, slot_of_key(key), expected->staged_id[key], BYTES("piece"));
    assert_int_equal(read_number(r, buf_bytes(&row), rows), expected->staged[key]);
    keys_staged(&row, slot_of_key(key), FIRST_MS, expected->staged_id[key]);
    assert_int_equal(engine_get(r->engine, buf_bytes(&row), true, &value), ENGINE_FOUND);
    ++*rows;
    buf_deinit(&row), buf_deinit(&value);
}

static void assert_state(const struct restored *r, const struct state *expected, struct buf *all)
{
    unsigned rows = 0;
    if (!r->good) fail_msg("%s", r->result.error);
    for (unsigned key = 0; key < KEYS; key++) {
        assert_int_equal(read_key(r, expected, key, &rows), expected->value[key]);
        if (expected->staged[key]) assert_staged(r, expected, key, &rows);
    }
    assert_int_equal(read_number(r, BYTES("\0\0\1x"), &rows), expected->system);
    assert_int_equal(read_number(r, BYTES("\0\0\4x"), &rows), expected->job);
    assert_int_equal(read_all(r, all), rows);
}

struct coverage {
    uint64_t committed, aborted, other_bases;
};

/* Restores the point from every full backup that provides it. */
static void check_point(struct world *w, int64_t ms, struct coverage *seen)
{
    uint32_t count;
    struct buf first = {0}, rows = {0};
    const struct catalog_full *full = catalog_fulls(w->catalog, &count);
    for (uint32_t i = 0; i < count; i++) {
        if (ms < full[i].from_ms || ms > full[i].to_ms) continue;
        struct restored r =
            restore(w, (struct replay_options){
                           .to_ms = ms, .full = full[i].id, .batch_bytes = below(w, 4) == 0});
        buf_clear(&rows);
        bool is_first = first.size == 0;
        assert_state(&r, &w->at[ms - FIRST_MS], is_first ? &first : &rows);
        assert_true(is_first || bytes_equal(buf_bytes(&rows), buf_bytes(&first)));
        assert_in_range(r.result.now_ms, FIRST_MS, ms);
        seen->committed += r.result.txns_committed, seen->aborted += r.result.txns_aborted;
        seen->other_bases += !is_first;
        restored_free(&r);
    }
    buf_deinit(&first), buf_deinit(&rows);
}

TEST(every_restore_point_equals_the_model_from_any_base, CI)
{
    struct coverage seen = {0};
    const char *seeds = getenv("SEEDS");
    for (int seed = 1; seed <= (seeds ? atoi(seeds) : 6); seed++) {
        struct world *w = world_new((uint64_t)seed);
        assert_int_equal(catalog_status(w->catalog).restorable_ms, FIRST_MS + MS_MAX - 1);
        for (int64_t ms = FIRST_MS; ms < FIRST_MS + MS_MAX; ms += 1 + below(w, 5))
            check_point(w, ms, &seen);
        world_free(w);
    }
    assert_true(seen.committed && seen.aborted && seen.other_bases);
}

/* Appends the rows of the group's slots. */
static void read_group(const struct restored *r, const struct initial_group *g, struct buf *rows)
{
    SCOPED_BUF all = {0};
    (void)read_all(r, &all);
    for (struct reader in = reader_of(buf_bytes(&all)); reader_remaining(&in);) {
        struct bytes key = reader_blob(&in), value = reader_blob(&in);
        if (be16_get(key.data) < g->slot_lo || be16_get(key.data) >= g->slot_hi) continue;
        buf_blob(rows, key);
        buf_blob(rows, value);
    }
}

static bool next_listed_row(void *in, struct bytes *key, struct bytes *value, bool *deleted)
{
    if (!reader_remaining(in)) return false;
    *key = reader_blob(in);
    *value = reader_blob(in);
    *deleted = false;
    return true;
}

/* Checks that the group's replicas are identical, and that other nodes have at most the row of the
 * cluster map. Adds the group's rows to `whole`. */
static void check_group(const struct initial_layout *l, uint32_t group, const struct restored *node,
                        struct restored *whole)
{
    SCOPED_BUF first = {0}, rows = {0};
    read_group(&node[l->group[group].node[0]], &l->group[group], &first);
    for (uint16_t id = 1; id <= l->node_count; id++) {
        buf_clear(&rows);
        read_group(&node[id], &l->group[group], &rows);
        if (initial_layout_holds(l, group, id))
            assert_true(bytes_equal(buf_bytes(&rows), buf_bytes(&first)));
        else
            assert_in_range(rows.size, 0, group ? 0 : 10);
    }
    struct reader in = reader_of(buf_bytes(&first));
    assert_int_equal(engine_ingest(whole->engine, &(struct engine_source){next_listed_row, &in}),
                     0);
}

/* Each node starts from another full backup, if there are several. Returns the number of base rows
 * that the nodes have not read. */
static uint64_t check_point_on_nodes(struct world *w, int64_t ms, const struct initial_layout *l)
{
    struct restored node[INITIAL_NODES_MAX + 1], whole = {.disk = engine_mem_disk_new()};
    SCOPED_BUF all = {0};
    uint64_t full = 0, skipped = 0;
    for (uint16_t id = 1; id <= l->node_count; id++) {
        uint64_t older = plan_choose_full(w->catalog, ms, full);
        struct replay_options options = {w->catalog, ms, full = older ? older : full};
        assert_true(replay_run(&options, &whole.result));
        options.layout = l;
        options.node = id;
        node[id] = restore(w, options);
        if (!node[id].good) fail_msg("%s", node[id].result.error);
        assert_int_equal(node[id].result.now_ms, whole.result.now_ms);
        assert_int_equal(node[id].result.txns_committed, whole.result.txns_committed);
        assert_int_equal(node[id].result.txns_aborted, whole.result.txns_aborted);
        skipped += whole.result.base_rows - node[id].result.base_rows;
    }
    whole.engine = engine_mem_open(whole.disk);
    whole.good = true;
    whole.result.objid_max = WRITE_SET_TEMP_ID_MIN - 1;
    for (uint32_t group = 0; group < l->group_count; group++) check_group(l, group, node, &whole);
    assert_state(&whole, &w->at[ms - FIRST_MS], &all);
    restored_free(&whole);
    for (uint16_t id = 1; id <= l->node_count; id++) restored_free(&node[id]);
    return skipped;
}

TEST(the_groups_of_all_nodes_together_equal_the_model, CI)
{
    uint64_t skipped = 0;
    for (uint32_t seed = 1; seed <= 30; seed++) {
        struct world *w = world_new(seed);
        struct initial_layout l = initial_layout_even(4, 2, 4 + seed % 6);
        uint32_t count;
        const struct catalog_full *full = catalog_fulls(w->catalog, &count);
        /* At the first point of a full backup, its bases may have transactions in doubt. */
        for (uint32_t i = 0; i < count; i++)
            if (full_is_restorable(&full[i]))
                skipped += check_point_on_nodes(w, full[i].from_ms, &l);
        for (int64_t ms = FIRST_MS; ms < FIRST_MS + MS_MAX; ms += 1 + below(w, 20))
            skipped += check_point_on_nodes(w, ms, &l);
        initial_layout_deinit(&l);
        world_free(w);
    }
    assert_true(skipped > 0);
}

TEST(a_dry_run_decides_the_same_transactions)
{
    struct world *w = world_new(1);
    for (int64_t ms = FIRST_MS; ms < FIRST_MS + MS_MAX; ms += 7) {
        struct replay_result dry;
        struct restored r = restore(w, (struct replay_options){.to_ms = ms});
        assert_true(replay_run(&(struct replay_options){.catalog = w->catalog, .to_ms = ms}, &dry));
        assert_int_equal(dry.entries, r.result.entries);
        assert_int_equal(dry.base_rows, r.result.base_rows);
        assert_int_equal(dry.txns_committed, r.result.txns_committed);
        assert_int_equal(dry.txns_aborted, r.result.txns_aborted);
        restored_free(&r);
    }
    world_free(w);
}

static bool keep_internal(void *ctx, struct bytes key)
{
    return (void)ctx, key.data[2] == KEYS_SYSTEM;
}

TEST(only_the_rows_that_the_caller_keeps_are_stored)
{
    struct world *w = world_new(2);
    struct buf all = {0};
    struct restored r =
        restore(w, (struct replay_options){.to_ms = FIRST_MS + MS_MAX - 1, .keep = keep_internal});
    assert_state(&r, &(struct state){.system = w->now.system}, &all);
    buf_deinit(&all);
    restored_free(&r);
    world_free(w);
}

static void assert_fails(const struct world *w, struct replay_options options, const char *text)
{
    struct restored r = restore(w, options);
    assert_false(r.good);
    if (!strstr(r.result.error, text)) fail_msg("unexpected error: %s", r.result.error);
    restored_free(&r);
}

static bool cancel(void *ctx, uint64_t done_bytes, uint64_t total_bytes)
{
    return (void)ctx, (void)done_bytes, (void)total_bytes, false;
}

TEST(any_failure_of_the_store_or_the_engine_fails_the_replay)
{
    struct world *w = world_new(3);
    struct replay_options options = {.catalog = w->catalog, .to_ms = FIRST_MS + 10};
    struct object_bucket_stats before = object_bucket_stats(w->bucket);
    struct restored r = restore(w, options);
    uint64_t gets = object_bucket_stats(w->bucket).gets - before.gets;
    for (uint64_t call = 1; call <= gets; call++) {
        object_memory_set_faults(w->archive.store,
                                 (struct object_faults){.unreachable_from_call = call});
        assert_fails(w, options, "");
    }
    object_memory_set_faults(w->archive.store, (struct object_faults){0});
    assert_fails(w, (struct replay_options){.to_ms = FIRST_MS + MS_MAX}, "");
    assert_fails(w, (struct replay_options){.to_ms = FIRST_MS, .progress = cancel}, "cancelled");
    engine_mem_set_full(r.disk, true);
    options.engine = r.engine;
    assert_false(replay_run(&options, &r.result));
    assert_non_null(strstr(r.result.error, "more space"));
    restored_free(&r);
    world_free(w);
}

/* Deletes the last object that the plan for `ms` reads for a base, or for the log. */
/* Returns the rows without the record of the progress. */
static void read_slots(const struct restored *r, struct buf *all)
{
    assert_int_equal(replay_progress_write(r->engine, NULL), 0);
    (void)read_all(r, all);
}

struct failing_ops {
    struct engine_ops ops; /* must be first */
    const struct engine_ops *inner;
    uint64_t ingests_left;
    bool fails_once;
};

static int ingest_or_fail(struct engine *e, struct engine_source *source)
{
    struct failing_ops *f = (struct failing_ops *)(void *)e->ops;
    if (f->ingests_left) return f->ingests_left--, f->inner->ingest(e, source);
    if (f->fails_once) f->ingests_left = UINT64_MAX;
    return -EIO;
}

/* Lets that many ingestions succeed. An engine that accepts no later ones stands for a process that
 * is killed. Returns true if the replay has ended nevertheless. */
static bool interrupt(struct world *w, struct replay_options options, uint64_t ingests)
{
    struct engine *e = options.engine;
    struct failing_ops failing = {*e->ops, e->ops, ingests, below(w, 2)};
    failing.ops.ingest = ingest_or_fail;
    e->ops = &failing.ops;
    bool has_ended = replay_run(&options, &(struct replay_result){0});
    e->ops = failing.inner;
    return has_ended;
}

static void interrupt_by_outage(struct world *w, struct replay_options options)
{
    object_memory_set_faults(w->archive.store,
                             (struct object_faults){.unreachable_from_call = 1 + below(w, 200)});
    (void)replay_run(&options, &(struct replay_result){0});
    object_memory_set_faults(w->archive.store, (struct object_faults){0});
}

/* The oldest full backup has the longest plans. */
TEST(a_replay_that_continues_interrupted_ones_has_the_same_rows, VERIFY)
{
    unsigned continued = 0, rounds = 0;
    for (uint64_t seed = 0; seed < test_rounds(10); seed++) {
        struct world *w = world_new(seed);
        int64_t newest_ms = catalog_status(w->catalog).restorable_ms;
        int64_t first_ms = newest_ms - below(w, MS_MAX / 2);
        struct replay_options options = {.catalog = w->catalog,
                                         .full = catalog_fulls(w->catalog, &(uint32_t){0})->id,
                                         .continues = true,
                                         .batch_bytes = 1u << (9 + seed % 5)};
        for (uint64_t ingests = 0, has_ended = false; !has_ended; ingests++, rounds++) {
            SCOPED_BUF expected = {0}, actual = {0};
            struct restored r = {.disk = engine_mem_disk_new()};
            options.engine = r.engine = engine_mem_open(r.disk);
            options.to_ms = first_ms;
            has_ended = interrupt(w, options, ingests);
            if (below(w, 2)) options.to_ms = newest_ms - below(w, MS_MAX - 5);
            if (!below(w, 3)) interrupt_by_outage(w, options);
            if (!replay_run(&options, &r.result)) fail_msg("%s", r.result.error);
            struct restored whole = restore(w, (struct replay_options){.to_ms = options.to_ms});
            read_slots(&r, &actual), read_slots(&whole, &expected);
            assert_true(whole.good && bytes_equal(buf_bytes(&actual), buf_bytes(&expected)));
            continued += r.result.has_continued;
            restored_free(&r), restored_free(&whole);
        }
        world_free(w);
    }
    assert_true(continued > rounds / 4);
}

static void delete_last_object(struct world *w, int64_t ms, uint64_t full, uint8_t kind,
                               char name[OBJECT_NAME_MAX])
{
    struct plan *plan;
    struct object_error error;
    assert_int_equal(plan_open(w->catalog, ms, full, &plan, &error), ARCHIVE_OK);
    for (struct plan_step step; plan_next(plan, &step, &error) == ARCHIVE_OK;
         plan_step_deinit(&step))
        if (step.object.size && step.object.pieces[0].kind == kind)
            data_object_name(w->archive.cluster, &step.object, name);
    plan_free(plan);
    assert_int_equal(object_store_delete(w->archive.store, name, &error), OBJECT_DONE);
}

/* Frees the restored engine. */
static void assert_same_rows(struct restored *a, struct buf *expected)
{
    struct buf rows = {0};
    if (!a->good) fail_msg("%s", a->result.error);
    read_all(a, &rows);
    assert_true(bytes_equal(buf_bytes(&rows), buf_bytes(expected)));
    buf_deinit(&rows);
    restored_free(a);
}

TEST(damaged_bases_are_replaced_by_older_full_backups_and_the_log)
{
    struct world *w = world_new(5);
    struct replay_options options = {.to_ms = FIRST_MS + MS_MAX - 1};
    struct restored r = restore(w, options);
    struct buf expected = {0};
    char newest[OBJECT_NAME_MAX], name[OBJECT_NAME_MAX];
    uint64_t full = plan_choose_full(w->catalog, options.to_ms, 0);
    read_all(&r, &expected);
    restored_free(&r);
    for (int lost = 0; lost < 2; lost++) {
        delete_last_object(w, options.to_ms, full, PIECE_BASE, lost ? name : newest);
        r = restore(w, options);
        assert_non_null(strstr(r.result.damage, newest));
        assert_same_rows(&r, &expected);
        assert_fails(w, (struct replay_options){.to_ms = options.to_ms, .full = full}, "missing");
        full = plan_choose_full(w->catalog, options.to_ms, full);
    }
    buf_deinit(&expected);
    world_free(w);
}

TEST(a_damaged_log_yields_an_earlier_point_only_on_request)
{
    struct world *w = world_new(2);
    struct replay_options options = {.to_ms = FIRST_MS + MS_MAX - 1};
    struct buf expected = {0};
    char name[OBJECT_NAME_MAX];
    delete_last_object(w, options.to_ms, 0, PIECE_LOG, name);
    assert_fails(w, options, "the last restore point before the damage");
    options.accepts_earlier = true;
    struct restored earlier = restore(w, options);
    assert_in_range(earlier.result.to_ms, FIRST_MS, options.to_ms - 1);
    assert_non_null(strstr(earlier.result.damage, name));
    struct restored r = restore(w, (struct replay_options){.to_ms = earlier.result.to_ms});
    read_all(&r, &expected);
    restored_free(&r);
    assert_same_rows(&earlier, &expected);
    buf_deinit(&expected);
    world_free(w);
}

TEST(a_malformed_entry_is_reported_with_its_object)
{
    const struct bytes malformed[] = {
        BYTES("\x63"),  /* an unknown effect */
        BYTES("\2\1a"), /* a key without a slot */
        BYTES("\2\3\xff\xff"
              "a"),                  /* the key of an applied record */
        BYTES("\1\3\0\0\2\1P"),      /* a transaction record */
        BYTES("\1\11\0\0m123456\0"), /* a meta row */
    };
    for (size_t i = 0; i < sizeof malformed / sizeof *malformed; i++) {
        struct world *w = world_new(4);
        struct buf effects = buf_copy(malformed[i]);
        propose(w, w->group, &effects);
        w->ts = commit_ts_last(FIRST_MS + MS_MAX);
        ship(w, 0, UNITS);
        assert_fails(w, (struct replay_options){.to_ms = FIRST_MS + MS_MAX}, "0000000000000001/");
        world_free(w);
    }
}

TEST(a_malformed_value_is_reported_with_its_key)
{
    struct world *w = world_new(4);
    struct buf effects = {0};
    effects_put(&effects, BYTES("\0\0m\0\0\0\0\0\0list"), BYTES("\3\2\3\0\0\3\177"));
    propose(w, w->group, &effects);
    w->ts = commit_ts_last(FIRST_MS + MS_MAX);
    ship(w, 0, UNITS);
    assert_fails(w, (struct replay_options){.to_ms = FIRST_MS + MS_MAX, .checks_values = true},
                 "the key \"list\" in database 0");
    struct restored verified =
        restore(w, (struct replay_options){
                       .to_ms = FIRST_MS + MS_MAX, .checks_values = true, .checks_versions = true});
    assert_in_range(verified.result.intact_ms, 0, FIRST_MS + MS_MAX - 1);
    restored_free(&verified);
    world_free(w);
}
