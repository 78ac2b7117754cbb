#include "features/backup/archive/replay.h"

#include "base/date.h"
#include "base/hash.h"
#include "base/mem.h"
#include "features/backup/archive/data_object.h"
#include "features/backup/archive/index.h"
#include "features/backup/archive/prefetch.h"
#include "features/backup/archive/replay_batch.h"
#include "features/backup/archive/replay_progress.h"
#include "features/backup/archive/replay_txns.h"
#include "features/backup/standby/standby_batch.h"
#include "features/backup/archive/value_check.h"
#include "redis/internal/write_set.h"
#include "redis/index/catalog_row.h"
#include "node/cluster/initial_layout.h"
#include "ring/ring.h"
#include "shard/effects.h"
#include "shard/entry.h"
#include "shard/key_layout.h"
#include "redis/encoding/object.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>

/* While the open transactions are larger, no progress is recorded. */
constexpr uint64_t PROGRESS_TXNS_BYTES_MAX = 16u << 20;

struct replay {
    const struct replay_options *options;
    struct replay_result *result;
    struct replay_batch *batch; /* NULL in a dry run. */
    struct replay_txns txns;
    bool stores[SLOT_COUNT];
    const bool *skips;  /* That of the supplement while the backup is read, or NULL. */
    bool is_damaged;    /* The error is that an object is missing, altered or malformed. */
    uint64_t intact_ts; /* The plan_done_ts before that object. */
    struct standby_state standby; /* That of the cluster that was backed up. */
    struct buf standby_row;       /* `standby` as it was stored */

    struct replay_progress progress; /* of this replay */
    struct replay_progress *earlier; /* from which it continues, or NULL */
    uint64_t unrecorded_bytes;       /* of the objects since the engine's record */
    bool has_clear;                  /* The batch has a CLEAR. */
    bool lacks_record;               /* It was deleted, and the next step stores another one. */
    bool is_in_step;                 /* Only a part of the current step may have been applied. */
    bool must_start_over;            /* `earlier` is that of another plan. */

    /* The object that is being read. */
    struct plan_step step;
    struct data_reader *reader;
    char name[OBJECT_NAME_MAX];

    struct buf feed_streams; /* The key prefixes of the elements of all feeds' streams. */
    struct buf indexes;      /* The catalog of search indexes, which is stored at the end. */

    /* The cuts that apply to the current record. They are ordered by slot. */
    const struct plan_cut *cut, *cut_end;
    uint64_t ts;
};

/* ---- errors ---- */

static bool has_failed(const struct replay *r)
{
    return r->result->error[0] != 0;
}

/* Keeps the first error. Always returns false. */
__attribute__((format(printf, 2, 3))) static bool fail(struct replay *r, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    if (!has_failed(r)) (void)vsnprintf(r->result->error, REPLAY_ERROR_MAX, format, args);
    va_end(args);
    return false;
}

static bool fail_reading(struct replay *r, enum archive_result result,
                         const struct object_error *error)
{
    if (!has_failed(r)) r->is_damaged = result == ARCHIVE_DAMAGED;
    return fail(r, "%s", error->text);
}

/* For a verification, the point is lost. After the last step, the row's age is unknown. */
static void note_malformed(struct replay *r)
{
    if (has_failed(r) || !r->options->checks_versions) return;
    r->is_damaged = true;
    if (!r->is_in_step) r->intact_ts = 0;
}

static bool fail_malformed(struct replay *r, const char *subject)
{
    note_malformed(r);
    return fail(r,
                "%s has %s that this release cannot decode; use the release that wrote the backup, "
                "or choose an earlier restore point",
                r->name, subject);
}

static bool check_ingest(struct replay *r, int error)
{
    return !error ||
           fail(r, "cannot store the restored rows: %s; %s", strerror(-error),
                error == -ENOSPC ? "use a disk with more space"
                                 : "check the disk, and start over in an empty directory");
}

/* ---- rows ---- */

static bool key_is_valid(struct bytes key)
{
    return key.size >= 3 && be16_get(key.data) < SLOT_COUNT;
}

/* A restored cluster is not in follow mode and expires keys, so a migration must not resume from
 * its old checkpoints. The rows of search indexes depend on the layout, so they are built again. */
static bool is_kept(const struct replay *r, struct bytes key)
{
    const struct replay_options *o = r->options;
    uint8_t kind = key.data[2];
    if (!o->is_raw && (kind == KEYS_FOLLOW || kind == KEYS_INDEX_CATALOG || kind == KEYS_INDEX))
        return false;
    if (!r->stores[be16_get(key.data)] && !keys_is_shared(key)) return false;
    return o->engine && (!o->keep || o->keep(o->ctx, key));
}

/* Change feeds are not restored, because their consumers have seen later events. Returns true for a
 * row of a feed. The rows of a stream's entries are not recognizable, and are deleted at the end.
 */
static bool skip_feed_row(struct replay *r, struct bytes key, struct bytes value)
{
    struct object o;
    SCOPED_BUF prefix = {0};
    if (!keys_is_hidden_meta(key))
        return key.data[2] >= KEYS_FEED_CATALOG && key.data[2] <= KEYS_FEED_PROGRESS;
    if (!object_decode(key, value, &o) || !o.objid) return true;
    keys_sub(&prefix, o.slot, o.objid, (struct bytes){0});
    size_t at = r->feed_streams.size;
    while (at && memcmp(r->feed_streams.data + at - KEYS_SUB_HEAD, prefix.data, KEYS_SUB_HEAD) != 0)
        at -= KEYS_SUB_HEAD;
    if (!at && r->stores[o.slot]) buf_append_bytes(&r->feed_streams, buf_bytes(&prefix));
    return true;
}

static bool check_value(struct replay *r, struct engine *engine, struct bytes key,
                        struct bytes value)
{
    char name[VALUE_NAME_MAX];
    if (!keys_is_meta(key)) return true;
    enum value_verdict verdict = value_check(engine, key, value);
    if (verdict == VALUE_UNREADABLE) return check_ingest(r, -EIO);
    if (verdict == VALUE_VALID) return true;
    note_malformed(r);
    return fail(r,
                "%s has a malformed value for %s; choose another restore point, or restore the "
                "other keys with --match or with --dir and --force",
                r->name, value_name(key, name));
}

/* Only the copy in slot 0 is certain to be current. */
static void take_indexes(struct replay *r, struct bytes key, struct bytes value)
{
    if (!bytes_equal(key, CATALOG_FIRST_KEY)) return;
    buf_clear(&r->indexes);
    if (catalog_row_is_valid(value))
        buf_append_bytes(&r->indexes, value);
    else
        (void)fail_malformed(r, "a catalog of indexes");
}

static void take_standby_state(struct replay *r, struct bytes value)
{
    buf_clear(&r->standby_row);
    buf_append_bytes(&r->standby_row, value);
    (void)standby_state_decode(value, &r->standby);
}

/* Checks a row that is written, and returns true if the engine must store it. */
static bool take_row(struct replay *r, struct bytes key, struct bytes value)
{
    if (r->options->is_raw) return is_kept(r, key);
    if (standby_row_of(key) == STANDBY_ROW_STATE) take_standby_state(r, value);
    take_indexes(r, key, value);
    if (key.data[2] == KEYS_TXN) {
        if (!replay_txns_put(&r->txns, key, value)) (void)fail_malformed(r, "a transaction record");
        return false;
    }
    if (r->options->checks_versions && !check_value(r, NULL, key, value)) return false;
    if (!replay_note_objid(key, value, &r->result->objid_max)) return fail_malformed(r, "a key");
    return !skip_feed_row(r, key, value) && is_kept(r, key);
}

/* Applies a PUT, DEL or TRASH whose key is valid. */
static void write_row(struct replay *r, const struct effect *e)
{
    if (e->op == EFFECT_PUT) {
        if (take_row(r, e->key, e->value)) replay_batch_put(r->batch, e->key, e->value);
    } else if (e->key.data[2] == KEYS_TXN && !r->options->is_raw) {
        replay_txns_del(&r->txns, e->key);
    } else if (e->op == EFFECT_DEL && is_kept(r, e->key)) {
        replay_batch_del(r->batch, e->key);
    } else if (e->op == EFFECT_TRASH && r->batch && r->stores[be16_get(e->key.data)]) {
        replay_batch_trash(r->batch, e->key);
    }
}

/* A leader drops the indexes when it commits a flush, so a prepared write set lacks that change. */
static void clear_slots(struct replay *r, uint16_t lo, uint16_t hi, uint64_t dbs)
{
    replay_batch_clear(r->batch, lo, hi, dbs);
    r->has_clear = true;
    if (lo || !(dbs & 1) || !r->indexes.size) return;
    struct buf before = r->indexes;
    r->indexes = (struct buf){0};
    catalog_drop_all(buf_bytes(&before), &r->indexes);
    buf_deinit(&before);
}

static bool delete_progress(struct replay *r)
{
    if (!r->options->continues || r->lacks_record) return true;
    r->lacks_record = true;
    return check_ingest(r, replay_progress_write(r->options->engine, NULL));
}

/* The steps after the record may be applied twice, because they write without reading. A CLEAR
 * reads, and would find the keys of later steps. */
static bool flush(struct replay *r)
{
    if (r->has_clear && !delete_progress(r)) return false;
    r->has_clear = false;
    return !r->batch || check_ingest(r, replay_batch_flush(r->batch));
}

static size_t batch_bytes_max(const struct replay *r)
{
    return r->options->batch_bytes ? r->options->batch_bytes : REPLAY_BATCH_BYTES;
}

static bool flush_if_full(struct replay *r)
{
    return !r->batch || replay_batch_bytes(r->batch) < batch_bytes_max(r) || flush(r);
}

static void note_time(struct replay *r, int64_t now_ms)
{
    if (now_ms > r->result->now_ms) r->result->now_ms = now_ms;
}

/* ---- the records of one object ---- */

/* Reads the next record and selects its cuts. Returns false at the end or after an error. */
static bool next_record(struct replay *r, struct data_record *record)
{
    struct object_error error;
    const struct plan_cut *end = r->step.cuts + r->step.cut_count;
    if (has_failed(r) || !r->reader) return false;
    enum archive_result result = data_reader_next(r->reader, record, &error);
    if (result != ARCHIVE_OK) return result != ARCHIVE_END && fail_reading(r, result, &error);
    while (r->cut < end && r->cut->piece < record->piece) r->cut++;
    r->cut_end = r->cut;
    while (r->cut_end < end && r->cut_end->piece == record->piece) r->cut_end++;
    r->ts = record->ts;
    return true;
}

static bool cut_has_entry(const struct replay *r, const struct plan_cut *c)
{
    return c->from_ts < r->ts && r->ts <= c->to_ts;
}

/* Returns the current record's cut that has the slot, or NULL. */
static const struct plan_cut *cut_of(const struct replay *r, uint16_t slot)
{
    const struct plan_cut *c = r->cut;
    if (r->skips && r->skips[slot]) return NULL;
    while (c < r->cut_end && c->slot_hi <= slot) c++;
    return c < r->cut_end && c->slot_lo <= slot ? c : NULL;
}

static bool entry_applies_to(struct replay *r, uint16_t slot)
{
    const struct plan_cut *c = cut_of(r, slot);
    return c && cut_has_entry(r, c);
}

/* ---- bases ---- */

static bool next_base_row(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct replay *r = ctx;
    struct data_record row;
    while (next_record(r, &row)) {
        if (!key_is_valid(row.key)) return fail_malformed(r, "a row");
        if (!cut_of(r, be16_get(row.key.data))) continue;
        r->result->base_rows++;
        if (!take_row(r, row.key, row.value)) continue;
        *key = row.key;
        *value = row.value;
        *deleted = false;
        return true;
    }
    return false;
}

/* The rows are sorted already, so they go straight into the engine. */
static void replay_base(struct replay *r)
{
    struct engine_source source = {.next = next_base_row, .ctx = r};
    struct bytes key, value;
    bool deleted;
    note_time(r, r->step.object.pieces[0].now_ms);
    if (r->options->engine)
        (void)check_ingest(r, engine_ingest(r->options->engine, &source));
    else
        (void)next_base_row(r, &key, &value, &deleted); /* Reads all rows, since none is kept. */
}

/* ---- the log ---- */

static void clear(struct replay *r, const struct effect *e)
{
    for (const struct plan_cut *c = r->cut; c < r->cut_end && r->batch; c++) {
        uint16_t lo = c->slot_lo > e->slot ? c->slot_lo : e->slot;
        uint16_t hi = c->slot_hi < e->slot_hi ? c->slot_hi : e->slot_hi;
        if (lo < hi && cut_has_entry(r, c)) clear_slots(r, lo, hi, e->dbs);
    }
}

/* The other effects change no rows: key counts, splits, merges and database snapshots. */
static bool apply_entry(struct replay *r, struct bytes value)
{
    struct entry_value entry;
    struct effect e;
    int more;
    if (!entry_value_decode(value, &entry)) return fail_malformed(r, "a log entry");
    note_time(r, entry.now_ms);
    r->result->entries++;
    struct reader effects = reader_of(entry.effects);
    while ((more = effects_next(&effects, &e)) == 1) {
        if (e.op == EFFECT_CLEAR) clear(r, &e);
        if (e.op == EFFECT_DISCARD && r->batch && entry_applies_to(r, e.slot) &&
            !(flush(r) && check_ingest(r, replay_batch_discard(
                                              r->batch, (struct engine_range){e.key, e.value}))))
            return false;
        if (e.op > EFFECT_TRASH) continue;
        if (!key_is_valid(e.key)) break;
        if (entry_applies_to(r, be16_get(e.key.data))) write_row(r, &e);
    }
    return more ? fail_malformed(r, "a log entry") : flush_if_full(r);
}

static void replay_log(struct replay *r)
{
    struct data_record entry;
    while (next_record(r, &entry)) {
        const struct plan_cut *c = r->cut;
        while (c < r->cut_end && !cut_has_entry(r, c)) c++;
        if (c < r->cut_end && !apply_entry(r, entry.value)) return;
    }
}

/* ---- continuing ---- */

/* Returns a hash of the options that affect the steps, or with `of_end` those that affect any row.
 */
static uint64_t hash_options(const struct replay *r, bool of_end)
{
    const struct replay_options *o = r->options;
    SCOPED_BUF b = {0};
    buf_u64(&b, catalog_archive(o->catalog)->cluster);
    buf_u8(&b, o->is_raw), buf_u8(&b, o->checks_versions);
    buf_append(&b, r->stores, sizeof r->stores);
    if (of_end) buf_u64(&b, (uint64_t)o->to_ms);
    if (of_end && o->layout) initial_layout_encode(o->layout, &b);
    if (of_end && o->standby_source) buf_blob(&b, bytes_str(o->standby_source));
    if (of_end && o->standby_source && o->standby_endpoint)
        buf_blob(&b, bytes_str(o->standby_endpoint));
    return hash64(buf_bytes(&b), 0);
}

static void encode_state(const struct replay *r, struct buf *out)
{
    size_t count = 0;
    struct replay_txn **txns =
        r->progress.is_finished ? NULL : replay_txns_decide(&r->txns, &count);
    buf_u64(out, r->result->objid_max), buf_u64(out, (uint64_t)r->result->now_ms);
    buf_u64(out, r->result->base_rows), buf_u64(out, r->result->entries);
    buf_blob(out, buf_bytes(&r->feed_streams));
    buf_blob(out, buf_bytes(&r->indexes));
    buf_blob(out, r->progress.is_finished ? (struct bytes){0} : buf_bytes(&r->standby_row));
    for (size_t i = 0; i < count; i++) buf_blob(out, txns[i]->key), buf_blob(out, txns[i]->value);
    mem_free(txns);
}

/* Call it between two steps. */
static bool record_progress(struct replay *r)
{
    if (!r->options->continues) return true;
    if (!r->progress.is_finished && r->txns.bytes > PROGRESS_TXNS_BYTES_MAX) return true;
    r->unrecorded_bytes = 0; /* A failed flush has lost the batch, so nothing may try again. */
    if (!flush(r)) return false;
    buf_clear(&r->progress.state);
    encode_state(r, &r->progress.state);
    r->lacks_record = false;
    return check_ingest(r, replay_progress_write(r->options->engine, &r->progress));
}

/* Takes over the state of r->earlier, if `hash` shows that this replay would have reached it. */
static bool adopt_progress(struct replay *r, uint64_t hash)
{
    struct reader in = reader_of(buf_bytes(&r->earlier->state));
    r->result->objid_max = reader_u64(&in), r->result->now_ms = (int64_t)reader_u64(&in);
    r->result->base_rows = reader_u64(&in), r->result->entries = reader_u64(&in);
    buf_append_bytes(&r->feed_streams, reader_blob(&in));
    buf_append_bytes(&r->indexes, reader_blob(&in));
    struct bytes standby = reader_blob(&in);
    if (standby.size) take_standby_state(r, standby);
    while (!in.bad && reader_remaining(&in)) {
        struct bytes key = reader_blob(&in), value = reader_blob(&in);
        in.bad |= !replay_txns_put(&r->txns, key, value);
    }
    r->must_start_over = in.bad || hash != r->earlier->hash;
    r->result->has_continued = !r->must_start_over;
    return !r->must_start_over || fail(r, "the engine has the rows of another restore");
}

/* ---- the plan ---- */

static void replay_step(struct replay *r, const struct archive *archive)
{
    const struct data_object *object = &r->step.object;
    struct object_error error;
    data_object_name(archive->cluster, object, r->name);
    r->cut = r->step.cuts;
    r->intact_ts = r->step.done_ts;
    enum archive_result result =
        object->size ? data_reader_open(archive, object, &r->reader, &error) : ARCHIVE_OK;
    r->is_in_step = result == ARCHIVE_OK;
    if (result != ARCHIVE_OK)
        (void)fail_reading(r, result, &error);
    else if (object->pieces[0].kind == PIECE_BASE)
        replay_base(r);
    else
        replay_log(r);
    data_reader_free(r->reader);
    r->reader = NULL;
    if (has_failed(r)) return;
    r->is_in_step = false;
    replay_progress_add(&r->progress, &r->step);
    r->unrecorded_bytes += object->size;
    if (r->lacks_record || r->unrecorded_bytes >= batch_bytes_max(r)) (void)record_progress(r);
}

static bool report_progress(struct replay *r, uint64_t done, uint64_t total)
{
    const struct replay_options *o = r->options;
    return !o->progress || o->progress(o->ctx, done, total > done ? total : done) ||
           fail(r, "the restore was cancelled");
}

/* Empties a part of a base that has no row to store. Returns the bytes that it saves. */
static uint64_t skip_foreign_part(const struct replay *r, struct data_object *o)
{
    const struct piece *p = o->pieces;
    uint64_t size = o->size;
    if (p->kind != PIECE_BASE) return 0;
    if (p->has_shared_rows) return 0;
    for (uint16_t slot = p->rows_lo; slot < p->rows_hi; slot++)
        if (r->stores[slot]) return 0;
    o->size = 0;
    return size;
}

/* Passes over the steps that the engine has, and adds their bytes to *done. */
static enum archive_result skip_earlier_steps(struct replay *r, struct plan *plan, uint64_t *done,
                                              struct object_error *error)
{
    enum archive_result result = ARCHIVE_OK;
    while (r->progress.steps < r->earlier->steps &&
           (result = plan_next(plan, &r->step, error)) == ARCHIVE_OK) {
        *done += r->step.object.size;
        (void)skip_foreign_part(r, &r->step.object);
        replay_progress_add(&r->progress, &r->step);
        plan_step_deinit(&r->step);
    }
    /* The record must name this replay's point before the engine gets any of its later entries. */
    if ((result == ARCHIVE_OK || result == ARCHIVE_END) && adopt_progress(r, r->progress.hash))
        (void)record_progress(r);
    return result;
}

static bool replay_plan(struct replay *r)
{
    struct plan *plan;
    struct object_error error;
    struct step_queue queue;
    uint64_t done = 0;
    step_queue_init(&queue, catalog_archive(r->options->catalog), batch_bytes_max(r) / 2);
    enum archive_result result =
        plan_open(r->options->catalog, r->options->to_ms, r->options->full, &plan, &error);
    if (plan && r->options->slots_to_ts) plan_extend(plan, r->stores, r->options->slots_to_ts);
    if (result == ARCHIVE_OK && r->earlier) result = skip_earlier_steps(r, plan, &done, &error);
    while (!has_failed(r)) {
        while (result == ARCHIVE_OK && !step_queue_is_full(&queue) &&
               (result = plan_next(plan, &r->step, &error)) == ARCHIVE_OK) {
            done += skip_foreign_part(r, &r->step.object);
            step_queue_push(&queue, r->step);
        }
        if (!step_queue_pop(&queue, &r->step)) break;
        replay_step(r, &queue.archive);
        done += r->step.object.size;
        plan_step_deinit(&r->step);
        (void)report_progress(r, done, plan_bytes_estimate(plan));
    }
    step_queue_deinit(&queue);
    if (plan && !has_failed(r)) r->intact_ts = plan_done_ts(plan);
    plan_free(plan);
    bool is_interrupted = has_failed(r) || result != ARCHIVE_END;
    if (is_interrupted && r->unrecorded_bytes && !r->is_in_step) (void)record_progress(r);
    if (result != ARCHIVE_OK && result != ARCHIVE_END) return fail_reading(r, result, &error);
    return !has_failed(r) && report_progress(r, done, done);
}

/* ---- the supplement ---- */

struct copy {
    struct replay *replay;
    struct engine *from;
    struct engine_iter *it;
    enum engine_result result;
};

static bool next_copied_row(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct copy *c = ctx;
    *deleted = false;
    while (!has_failed(c->replay) &&
           (c->result = engine_iter_next(c->from, c->it, key, value)) == ENGINE_FOUND) {
        if (!key_is_valid(*key)) return fail_malformed(c->replay, "a row");
        c->replay->result->base_rows++;
        if (take_row(c->replay, *key, *value)) return true;
    }
    return false;
}

bool replay_add_rows(struct replay *r, const char *name, struct engine *from, uint16_t slot_lo,
                     uint16_t slot_hi, int64_t now_ms)
{
    struct copy c = {r, from};
    struct engine_source source = {.next = next_copied_row, .ctx = &c};
    uint8_t lo[2], hi[2];
    be16_put(lo, slot_lo);
    be16_put(hi, slot_hi);
    (void)snprintf(r->name, sizeof r->name, "%s", name);
    note_time(r, now_ms);
    c.result = engine_scan_new(from, NULL, bytes_of(lo, 2), bytes_of(hi, 2), &c.it);
    if (c.result == ENGINE_FOUND) {
        (void)check_ingest(r, engine_ingest(r->options->engine, &source));
        engine_iter_free(from, c.it);
    }
    if (c.result != ENGINE_ABSENT)
        (void)fail(r, "cannot read the rows of %s again; copy the directory to a sound disk", name);
    return !has_failed(r);
}

bool replay_add_row(struct replay *r, const char *name, struct bytes key, struct bytes value,
                    int64_t now_ms)
{
    (void)snprintf(r->name, sizeof r->name, "%s", name);
    if (!key_is_valid(key)) return fail_malformed(r, "a row");
    note_time(r, now_ms);
    write_row(r, &(struct effect){.op = EFFECT_PUT, .key = key, .value = value});
    return !has_failed(r) && flush_if_full(r);
}

bool replay_end_entries(struct replay *r, uint16_t slot_lo, uint16_t slot_hi)
{
    size_t count;
    struct replay_txn **txn = replay_txns_decide(&r->txns, &count);
    for (size_t i = 0; i < count; i++) {
        uint16_t slot = be16_get(txn[i]->key.data);
        if (slot_lo <= slot && slot < slot_hi) replay_txns_del(&r->txns, txn[i]->key);
    }
    mem_free(txn);
    return flush(r);
}

bool replay_add_entry(struct replay *r, const char *name, const struct plan_cut *cuts, size_t count,
                      uint64_t ts, struct bytes value)
{
    (void)snprintf(r->name, sizeof r->name, "%s", name);
    r->cut = cuts;
    r->cut_end = cuts + count;
    r->ts = ts;
    return apply_entry(r, value) && !has_failed(r);
}

/* The batch is flushed in between, because its deletions may cover the skipped slots. */
static bool replay_input(struct replay *r)
{
    const struct replay_supplement *s = r->options->supplement;
    r->skips = s ? s->skips : NULL;
    if (r->options->catalog && !(replay_plan(r) && flush(r))) return false;
    r->skips = NULL;
    return !s || (s->run(s->ctx, r, r->result->error) && flush(r));
}

/* ---- transactions in doubt ---- */

static bool scan_objids(struct replay *r, uint16_t slot, uint64_t *objid_max)
{
    struct engine *engine = r->options->engine;
    struct engine_iter *it;
    struct bytes key, value;
    uint8_t lo[2], hi[2];
    be16_put(lo, slot);
    be16_put(hi, slot + 1);
    enum engine_result result =
        engine_scan_new(engine, NULL, bytes_of(lo, 2), bytes_of(hi, 2), &it);
    if (result != ENGINE_FOUND) return check_ingest(r, -EIO);
    while ((result = engine_iter_next(engine, it, &key, &value)) == ENGINE_FOUND)
        (void)replay_note_objid(key, value, objid_max);
    engine_iter_free(engine, it);
    return result == ENGINE_ABSENT || check_ingest(r, -EIO);
}

static bool in_group(const struct initial_group *g, struct bytes key)
{
    return be16_get(key.data) >= g->slot_lo && be16_get(key.data) < g->slot_hi;
}

/* Checks the keys of the write sets, and finds the highest object id in those slots of `g` in which
 * they may create objects. Ids need only be unique within a slot. The highest id that the replay
 * has seen would depend on the base and on the node, and all replicas of `g` need identical rows.
 */
static bool survey(struct replay *r, const struct initial_group *g, const struct bytes *write_set,
                   size_t count, uint64_t *objid_max)
{
    bool scanned[SLOT_COUNT] = {0};
    struct effect e;
    for (size_t i = 0; i < count; i++) {
        bool creates = r->options->engine && write_set_needs_objids(write_set[i]);
        for (struct reader in = reader_of(write_set[i]); effects_next(&in, &e) == 1;) {
            if (e.op > EFFECT_TRASH) continue;
            if (!key_is_valid(e.key) || e.key.data[2] == KEYS_TXN)
                return fail_malformed(r, "a transaction record");
            uint16_t slot = be16_get(e.key.data);
            if (!creates || scanned[slot] || !in_group(g, e.key)) continue;
            if (!scan_objids(r, slot, objid_max)) return false;
            scanned[slot] = true;
        }
    }
    return true;
}

/* Applies a write set to the slots of `g` as a leader would, with new object ids above *objid_max.
 * It reads no rows. */
static bool commit(struct replay *r, const struct initial_group *g, struct bytes write_set,
                   uint64_t *objid_max)
{
    struct view view;
    struct effect e;
    view_init(&view);
    view_begin(&view, &(struct view_source){0}, 0, 0, *objid_max + 1, 0, SLOT_COUNT);
    if (!write_set_apply(&view, write_set)) (void)fail_malformed(r, "a transaction record");
    *objid_max = view.objids.next - 1;
    for (struct reader in = reader_of(buf_bytes(&view.effects)); effects_next(&in, &e) == 1;) {
        if (e.op <= EFFECT_TRASH && in_group(g, e.key)) write_row(r, &e);
        if (e.op != EFFECT_CLEAR || !r->batch) continue;
        uint16_t lo = g->slot_lo > e.slot ? g->slot_lo : e.slot;
        uint16_t hi = g->slot_hi < e.slot_hi ? g->slot_hi : e.slot_hi;
        if (lo < hi) clear_slots(r, lo, hi, e.dbs);
    }
    view_deinit(&view);
    return !has_failed(r) && flush_if_full(r);
}

/* The order of the write sets does not affect the keys, because each holds exclusive locks. */
static bool commit_in_group(struct replay *r, const struct initial_group *g,
                            const struct replay_decisions *decisions)
{
    const struct bytes *write_set = (const struct bytes *)(void *)decisions->write_sets.data;
    size_t count = decisions->write_sets.size / sizeof *write_set;
    uint64_t objid_max = 0;
    bool good = survey(r, g, write_set, count, &objid_max);
    for (size_t i = 0; good && i < count; i++) good = commit(r, g, write_set[i], &objid_max);
    return good;
}

/* Every node has the transaction rows of all slots, so all nodes decide alike. Group 0 has the
 * shared rows. */
static bool resolve_txns(struct replay *r)
{
    const struct initial_layout *l = r->options->layout;
    struct replay_decisions decisions;
    replay_txns_resolve(&r->txns, &decisions);
    r->result->txns_committed = decisions.committed;
    r->result->txns_aborted = decisions.aborted;
    (void)snprintf(r->name, sizeof r->name, "the backup");
    bool good = l || commit_in_group(r, &(struct initial_group){0, SLOT_COUNT}, &decisions);
    for (uint32_t i = 0; good && l && i < l->group_count; i++)
        if (i == 0 || initial_layout_holds(l, i, r->options->node))
            good = commit_in_group(r, &l->group[i], &decisions);
    buf_deinit(&decisions.write_sets);
    return good;
}

static bool put_standby_state(struct replay *r, const struct standby_batch *batch)
{
    const struct replay_options *o = r->options;
    const char *endpoint = o->standby_endpoint ? o->standby_endpoint : "";
    struct standby_state s = {.phase = STANDBY_FOLLOWING,
                              .archive = catalog_archive(o->catalog)->cluster,
                              .point_ms = o->to_ms,
                              .fresh_ms = batch->fresh_ms_max ? batch->fresh_ms_max : o->to_ms,
                              .stamp = 1,
                              .reserved_next = batch->reserved_next,
                              .fresh_ms_max = batch->fresh_ms_max};
    struct buf key = {0}, value = {0};
    if (strlen(o->standby_source) >= sizeof s.source || strlen(endpoint) + 1 >= sizeof s.endpoint)
        return fail(r, "the backup target is too long for a standby; use a shorter path");
    strcpy(s.source, o->standby_source);
    strcpy(s.endpoint, endpoint);
    standby_row_key(&key, STANDBY_ROW_STATE);
    standby_state_encode(&s, &value);
    replay_batch_put(r->batch, buf_bytes(&key), buf_bytes(&value));
    buf_deinit(&key);
    buf_deinit(&value);
    return true;
}

/* A standby resolves the transactions as its applier does, and keeps their rows. */
static bool begin_standby(struct replay *r)
{
    struct standby_builder *b = standby_builder_new(
        (struct standby_limits){0, KEYS_DATABASES},
        &(struct standby_state){.fresh_ms_max = standby_state_fresh_ms(&r->standby)});
    struct standby_batch batch;
    struct replay_decisions decisions;
    struct effect e;
    replay_txns_resolve(&r->txns, &decisions);
    r->result->txns_committed = decisions.committed;
    buf_deinit(&decisions.write_sets);
    standby_builder_take_txns(b, &r->txns);
    if (!standby_builder_end(b, r->options->to_ms, &batch))
        (void)fail(r, "%s", standby_builder_error(b));
    r->standby.loading |= !standby_builder_may_end(b);
    for (struct reader in = reader_of(buf_bytes(&batch.effects)); effects_next(&in, &e) == 1;) {
        if (standby_row_of(e.key))
            replay_batch_put(r->batch, e.key, e.value);
        else if (e.op <= EFFECT_TRASH)
            write_row(r, &e);
        else if (e.op == EFFECT_CLEAR)
            clear_slots(r, e.slot, e.slot_hi, e.dbs);
    }
    buf_deinit(&batch.effects);
    standby_builder_free(b);
    return !has_failed(r) && put_standby_state(r, &batch);
}

/* A verification stores nothing for use, and must accept every point. */
static bool check_not_loading(struct replay *r)
{
    return !r->standby.loading || r->options->checks_versions ||
           fail(r, "the cluster was a standby in the middle of a large change at that time; choose "
                   "another time, or restore the backup of its primary");
}

/* Stores the catalog of indexes, and deletes the streams of feeds. */
static bool write_last_rows(struct replay *r)
{
    if (r->batch && r->indexes.size)
        replay_batch_put(r->batch, CATALOG_FIRST_KEY, buf_bytes(&r->indexes));
    for (size_t at = 0; r->batch && at < r->feed_streams.size; at += KEYS_SUB_HEAD)
        replay_batch_trash(r->batch, bytes_of(r->feed_streams.data + at, KEYS_SUB_HEAD));
    return flush(r);
}

static bool check_stored_values(struct replay *r)
{
    struct engine *engine = r->options->engine;
    struct engine_iter *it;
    struct bytes key, value;
    if (!engine || !r->options->checks_values) return true;
    /* Between the parts of a standby's batch, an object may lack its elements. */
    if (r->standby.loading) return true;
    enum engine_result result = engine_scan_new(engine, NULL, BYTES("\0\0"), BYTES("\xff"), &it);
    if (result != ENGINE_FOUND) return check_ingest(r, -EIO);
    while ((result = engine_iter_next(engine, it, &key, &value)) == ENGINE_FOUND)
        if (!check_value(r, engine, key, value)) break;
    engine_iter_free(engine, it);
    return result == ENGINE_ABSENT || check_ingest(r, -EIO);
}

/* ---- attempts ---- */

static void select_slots(struct replay *r)
{
    const struct initial_layout *l = r->options->layout;
    memset(r->stores, true, sizeof r->stores);
    if (r->options->slots) memcpy(r->stores, r->options->slots, sizeof r->stores);
    for (uint32_t i = 0; l && i < l->group_count; i++)
        if (!initial_layout_holds(l, i, r->options->node))
            memset(r->stores + l->group[i].slot_lo, false,
                   (size_t)(l->group[i].slot_hi - l->group[i].slot_lo));
}

/* The last writes depend on the rows, so they must not be repeated. */
static bool write_all_rows(struct replay *r)
{
    const struct replay_options *o = r->options;
    if (o->continues)
        r->progress = (struct replay_progress){o->full, o->to_ms, .hash = hash_options(r, false)};
    if (r->earlier && r->earlier->is_finished) return adopt_progress(r, hash_options(r, true));
    if (!replay_input(r) || !delete_progress(r) ||
        !(o->standby_source && r->batch ? begin_standby(r) : resolve_txns(r)) ||
        !check_not_loading(r) || !write_last_rows(r))
        return false;
    r->progress.is_finished = true;
    if (o->continues) r->progress.hash = hash_options(r, true);
    return record_progress(r);
}

/* Continues from `earlier` unless it is NULL, and sets *must_start_over if that is of no use. */
static bool attempt(const struct replay_options *options, struct replay_progress *earlier,
                    struct replay_result *result, bool *must_start_over)
{
    struct replay r = {.options = options, .result = result, .earlier = earlier};
    *result = (struct replay_result){.to_ms = options->to_ms};
    select_slots(&r);
    if (options->engine) r.batch = replay_batch_new(options->engine);
    bool good = write_all_rows(&r) && check_stored_values(&r);
    *must_start_over = r.must_start_over;
    buf_deinit(&r.progress.state);
    buf_deinit(&r.standby_row);
    buf_deinit(&r.feed_streams);
    buf_deinit(&r.indexes);
    replay_batch_free(r.batch);
    replay_txns_deinit(&r.txns);
    result->intact_ms = !r.is_damaged ? -1 : r.intact_ts ? archive_ms_ended_by(r.intact_ts) : 0;
    return good;
}

static bool empty_engine(const struct replay_options *options, struct replay_result *result)
{
    if (!options->engine) return true;
    struct replay_batch *batch = replay_batch_new(options->engine);
    for (uint16_t slot = 0; slot < SLOT_COUNT; slot++) replay_batch_wipe(batch, slot);
    int error = options->continues ? replay_progress_write(options->engine, NULL) : 0;
    if (!error) error = replay_batch_flush(batch);
    replay_batch_free(batch);
    return check_ingest(&(struct replay){.result = result}, error);
}

/* Changes *next so that it avoids the damage, and returns false if that is not possible. Each
 * change lowers the restore point or the full backup, so the attempts end. */
static bool avoid_damage(struct replay_options *next, int64_t intact_ms)
{
    const struct catalog *c = next->catalog;
    if (intact_ms < 0) return false;
    if (intact_ms == 0) return (next->full = plan_choose_full(c, next->to_ms, next->full)) != 0;
    if (!next->accepts_earlier || intact_ms >= next->to_ms) return false;
    next->to_ms = intact_ms;
    return (next->full = plan_choose_full(c, intact_ms, next->full + 1)) != 0;
}

/* The engine may have more steps than its record says, so the point must not be an earlier one. */
static bool may_continue(const struct replay_options *o, struct replay_progress *earlier)
{
    return replay_progress_read(o->engine, earlier) && o->to_ms >= earlier->to_ms &&
           (!o->full || o->full == earlier->full) &&
           plan_choose_full(o->catalog, o->to_ms, earlier->full + 1) == earlier->full;
}

static bool run_attempts(const struct replay_options *options, struct replay_progress *earlier,
                         struct replay_result *result)
{
    struct replay_options next = *options;
    char damage[REPLAY_ERROR_MAX] = "", time[DATE_SIZE];
    bool must_start_over;
    if (!next.full && next.catalog) next.full = plan_choose_full(next.catalog, next.to_ms, 0);
    uint64_t newest_full = next.full;
    if (earlier) next.full = earlier->full;
    for (; !attempt(&next, earlier, result, &must_start_over); earlier = NULL) {
        int64_t intact_ms = result->intact_ms;
        if (earlier && (must_start_over || (intact_ms >= 0 && next.full != newest_full))) {
            next.full = newest_full;
        } else if (options->full || !avoid_damage(&next, intact_ms)) {
            size_t size = strlen(result->error);
            if (intact_ms > 0 && plan_choose_full(next.catalog, intact_ms, 0))
                (void)snprintf(result->error + size, REPLAY_ERROR_MAX - size,
                               "; the last restore point before the damage is %s",
                               date_format(intact_ms, DATE_EXACT, time));
            return false;
        } else if (!damage[0]) {
            memcpy(damage, result->error, sizeof damage);
        }
        result->error[0] = 0;
        if (!empty_engine(options, result)) return false;
    }
    memcpy(result->damage, damage, sizeof damage);
    return true;
}

bool replay_run(const struct replay_options *options, struct replay_result *result)
{
    struct replay_progress earlier = {0};
    *result = (struct replay_result){.intact_ms = -1};
    bool continues = options->continues && may_continue(options, &earlier);
    bool good = (continues || !options->continues || empty_engine(options, result)) &&
                run_attempts(options, continues ? &earlier : NULL, result);
    buf_deinit(&earlier.state);
    return good;
}
