#include "sim/checkers/cut_model.h"

#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"
#include "redis/encoding/object.h"
#include "redis/internal/participant.h"
#include "redis/index/catalog_row.h"
#include "shard/effects.h"
#include "shard/entry.h"
#include "shard/key_layout.h"
#include "store/engine_mem.h"

#include <stdio.h>

#define KEY_BYTES_SHOWN 40

struct row {
    struct bytes key, value; /* borrowed from the log or from model.copies */
};

struct model {
    struct row *row; /* sorted by key */
    size_t count, capacity;
    struct buf copies;       /* an array of struct buf */
    struct engine *restored; /* NULL if there is nothing to compare with */
    bool only_data;
    char *why;
    size_t why_size;
};

static bool differs(struct model *m, const char *how, struct bytes key)
{
    SCOPED_BUF text = {0};
    for (size_t i = 0; i < key.size && i < KEY_BYTES_SHOWN; i++)
        buf_printf(&text, key.data[i] > ' ' && key.data[i] < 0x7f ? "%c" : "\\x%02x", key.data[i]);
    (void)snprintf(m->why, m->why_size, "the row %.*s of slot %u %s", (int)text.size,
                   (const char *)text.data, be16_get(key.data), how);
    return false;
}

/* ---- rows ---- */

static size_t lower_bound(const struct model *m, struct bytes key)
{
    size_t low = 0, high = m->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (bytes_compare(m->row[middle].key, key) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* Returns the index after the rows from `at` on that have the prefix. */
static size_t prefix_end(const struct model *m, size_t at, struct bytes prefix)
{
    while (at < m->count && m->row[at].key.size >= prefix.size &&
           memcmp(m->row[at].key.data, prefix.data, prefix.size) == 0)
        at++;
    return at;
}

static size_t slot_begin(const struct model *m, uint16_t slot)
{
    uint8_t key[2];
    be16_put(key, slot);
    return lower_bound(m, bytes_of(key, sizeof key));
}

static void erase(struct model *m, size_t from, size_t to)
{
    if (from == to) return;
    memmove(m->row + from, m->row + to, (m->count - to) * sizeof *m->row);
    m->count -= to - from;
}

static void put(struct model *m, struct bytes key, struct bytes value)
{
    size_t at = lower_bound(m, key);
    if (at == m->count || !bytes_equal(m->row[at].key, key)) {
        ARRAY_RESERVE(m->row, m->capacity, m->count + 1);
        memmove(m->row + at + 1, m->row + at, (m->count++ - at) * sizeof *m->row);
    }
    m->row[at] = (struct row){key, value};
}

/* Erases the row at `at`, and its elements if it is a meta row. Returns the index of the next row.
 */
static size_t erase_with_elements(struct model *m, size_t at)
{
    struct row row = m->row[at];
    SCOPED_BUF prefix = {0};
    struct object o;
    erase(m, at, at + 1);
    if (object_decode(row.key, row.value, &o) && o.objid) {
        keys_sub(&prefix, o.slot, o.objid, (struct bytes){0});
        at = lower_bound(m, buf_bytes(&prefix));
        erase(m, at, prefix_end(m, at, buf_bytes(&prefix)));
    }
    return lower_bound(m, row.key);
}

/* Takes ownership of `b` until the model is freed. */
static struct bytes own(struct model *m, struct buf b)
{
    buf_append(&m->copies, &b, sizeof b);
    return buf_bytes(&b);
}

static void clear(struct model *m, const struct effect *e)
{
    for (size_t at = slot_begin(m, e->slot); at < slot_begin(m, e->slot_hi);)
        at = keys_database_bit(m->row[at].key) & e->dbs ? erase_with_elements(m, at) : at + 1;
    size_t at = lower_bound(m, CATALOG_FIRST_KEY);
    struct buf empty = {0};
    if (e->slot || !(e->dbs & 1) || at == m->count ||
        !bytes_equal(m->row[at].key, CATALOG_FIRST_KEY))
        return;
    catalog_drop_all(m->row[at].value, &empty);
    m->row[at].value = own(m, empty);
}

static void apply(struct model *m, struct bytes effects)
{
    struct effect e;
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;) {
        if (e.op == EFFECT_PUT) put(m, e.key, e.value);
        if (e.op == EFFECT_CLEAR) clear(m, &e);
        if (e.op != EFFECT_DEL && e.op != EFFECT_TRASH) continue;
        size_t at = lower_bound(m, e.key);
        if (e.op == EFFECT_TRASH)
            erase(m, at, prefix_end(m, at, e.key));
        else if (at < m->count && bytes_equal(m->row[at].key, e.key))
            erase(m, at, at + 1);
    }
}

/* ---- transactions in doubt ---- */

/* Moves the rows of an object to another id. Returns false if that id is in use. */
static bool move_object(struct model *m, uint16_t slot, uint64_t from_id, uint64_t to_id)
{
    SCOPED_BUF prefix = {0};
    keys_sub(&prefix, slot, to_id, (struct bytes){0});
    size_t at = lower_bound(m, buf_bytes(&prefix));
    bool unused = prefix_end(m, at, buf_bytes(&prefix)) == at;
    keys_sub(&prefix, slot, from_id, (struct bytes){0});
    while (unused && (at = lower_bound(m, buf_bytes(&prefix))) < m->count &&
           prefix_end(m, at, buf_bytes(&prefix)) > at) {
        struct row row = m->row[at];
        struct buf key = {0};
        keys_sub(&key, slot, to_id, keys_suffix(row.key, KEYS_SUB_HEAD));
        erase(m, at, at + 1);
        put(m, own(m, key), row.value);
    }
    return unused;
}

/* If the row is a key whose object has a temporary id, gives it the id that the restore chose. */
static bool adopt_object_id(struct model *m, struct row row)
{
    struct object mine, theirs;
    struct buf stored = {0}, value = {0};
    if (!keys_is_meta(row.key) || !object_decode(row.key, row.value, &mine) ||
        mine.objid < WRITE_SET_TEMP_ID_MIN)
        return true;
    bool found = engine_get(m->restored, row.key, true, &stored) == ENGINE_FOUND &&
                 object_decode(row.key, buf_bytes(&stored), &theirs) && theirs.objid &&
                 theirs.objid < WRITE_SET_TEMP_ID_MIN;
    buf_deinit(&stored);
    if (!found) return differs(m, "lacks the object that a transaction in doubt created", row.key);
    object_encode(&value, &mine, theirs.objid);
    put(m, row.key, own(m, value));
    return move_object(m, be16_get(row.key.data), mine.objid, theirs.objid) ||
           differs(m, "has the id of another object", row.key);
}

/* Moving an object keeps the indexes of the meta rows, because a slot's object rows are adjacent.
 */
static bool commit(struct model *m, struct bytes write_set)
{
    apply(m, write_set);
    for (size_t i = 0; i < m->count && m->restored; i++)
        if (!adopt_object_id(m, m->row[i])) return false;
    return true;
}

static bool resolve_txns(struct model *m, const struct commit_log *log, uint64_t cut_ts)
{
    struct txn_id id;
    struct txn_record record;
    for (size_t i = 0; i < m->count; i++) {
        struct row row = m->row[i];
        if (!txn_row_id(row.key, &id)) continue;
        erase(m, i, i + 1);
        const struct logged_txn *t = commit_log_txn(log, row.key);
        bool good = txn_record_get(row.value, &record);
        ASSERT(t && good);
        if (record.state == TXN_PREPARED && t->prepared == t->groups && t->prepared_ts <= cut_ts &&
            !commit(m, record.effects))
            return false;
        i = lower_bound(m, row.key) - 1;
    }
    return true;
}

/* ---- the comparison ---- */

bool cut_model_is_data(struct bytes key)
{
    return key.data[2] == KEYS_SCRIPT || (key.data[2] >= KEYS_META && !keys_is_hidden_meta(key));
}

/* A restore leaves out the change feeds, their streams, the checkpoints of a migration, and all
 * rows of search indexes except the first copy of their catalog. */
static void drop_unrestored_rows(struct model *m)
{
    for (size_t at = 0; at < m->count;) {
        uint8_t kind = m->row[at].key.data[2];
        bool dropped = keys_is_hidden_meta(m->row[at].key) || kind == KEYS_FOLLOW ||
                       (kind >= KEYS_FEED_CATALOG && kind <= KEYS_FEED_PROGRESS) ||
                       kind == KEYS_INDEX ||
                       (kind == KEYS_INDEX_CATALOG && be16_get(m->row[at].key.data)) ||
                       (m->only_data && !cut_model_is_data(m->row[at].key));
        at = dropped ? erase_with_elements(m, at) : at + 1;
    }
}

static bool compare(struct model *m)
{
    struct engine_iter *it;
    struct bytes key, value;
    size_t at = 0;
    bool same = true;
    enum engine_result result =
        engine_scan_new(m->restored, NULL, BYTES("\0\0"), BYTES("\xff\xff\xff"), &it);
    ASSERT(result == ENGINE_FOUND);
    for (; same && engine_iter_next(m->restored, it, &key, &value) == ENGINE_FOUND; at++) {
        int order = at < m->count ? bytes_compare(key, m->row[at].key) : -1;
        if (order < 0)
            same = differs(m, "should not exist", key);
        else if (order > 0)
            same = differs(m, "is missing", m->row[at].key);
        else if (!bytes_equal(value, m->row[at].value))
            same = differs(m, "has a wrong value", key);
    }
    engine_iter_free(m->restored, it);
    return same && (at == m->count || differs(m, "is missing", m->row[at].key));
}

static bool build(struct model *m, const struct commit_log *log, int64_t point_ms)
{
    uint64_t cut_ts = commit_ts_last(point_ms);
    for (const struct logged_entry *e = log->entry; e < log->entry + log->count; e++)
        if (e->commit_ts <= cut_ts) apply(m, buf_bytes(&e->effects));
    bool resolved = resolve_txns(m, log, cut_ts);
    drop_unrestored_rows(m);
    return resolved;
}

static void model_deinit(struct model *m)
{
    struct buf *copy = (struct buf *)(void *)m->copies.data;
    for (size_t i = 0; i < m->copies.size / sizeof *copy; i++) buf_deinit(&copy[i]);
    buf_deinit(&m->copies);
    mem_free(m->row);
}

bool cut_model_matches(const struct commit_log *log, int64_t point_ms, struct engine *restored,
                       char *why, size_t why_size)
{
    struct model m = {.restored = restored, .why = why, .why_size = why_size};
    bool same = build(&m, log, point_ms) && compare(&m);
    model_deinit(&m);
    return same;
}

static bool next_put(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct effect e;
    if (effects_next(ctx, &e) != 1) return false;
    *key = e.key;
    *value = e.value;
    *deleted = false;
    return true;
}

bool cut_model_matches_data(const struct commit_log *log, int64_t point_ms, struct bytes rows,
                            char *why, size_t why_size)
{
    struct engine_mem_disk *disk = engine_mem_disk_new();
    struct reader r = reader_of(rows);
    struct model m = {
        .restored = engine_mem_open(disk), .only_data = true, .why = why, .why_size = why_size};
    int error = engine_ingest(m.restored, &(struct engine_source){next_put, &r});
    ASSERT(!error);
    bool same = build(&m, log, point_ms) && compare(&m);
    engine_close(m.restored);
    engine_mem_disk_free(disk);
    model_deinit(&m);
    return same;
}

void cut_model_put_data(const struct commit_log *log, int64_t point_ms, struct buf *rows)
{
    struct model m = {.only_data = true};
    (void)build(&m, log, point_ms);
    for (size_t i = 0; i < m.count; i++) effects_put(rows, m.row[i].key, m.row[i].value);
    model_deinit(&m);
}
