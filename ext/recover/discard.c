#include "ext/recover/discard.h"
#include "base/hash.h"
#include "ext/recover/value_rescue.h"
#include "redis/command/token_rows.h"
#include "redis/encoding/fields.h"
#include "redis/index/anchor_row.h"
#include "redis/index/catalog.h"
#include "shard/effects.h"

/* The engine drops an unreadable range only if its bounds are at most this long. */
#define BOUND_BYTES 15

struct slot_work {
    struct discard *discard;
    struct view *view;
    struct layers *layers;
    uint16_t slot;
    struct layers_pin *pin;
    struct range_set discarded;
    struct map owners, expiry_rows; /* The object ids and the hashed expiry rows that stay. */
    struct key_counts_slot kept[KEYS_DATABASES], deleted[KEYS_DATABASES];
    struct buf found;
    bool has_failed;
};

/* ---- ranges ---- */

/* Replaces a prefix by the lowest key above all keys that have it. */
static void prefix_end(struct buf *key)
{
    while (++key->data[key->size - 1] == 0) key->size--;
}

/* The memory for the bounds of a range. */
struct bounds {
    uint8_t lo[3], hi[3];
};

/* Returns the rows of the slot whose kinds are in [first, last]. */
static struct engine_range kinds(struct bounds *b, uint16_t slot, uint8_t first, uint8_t last)
{
    be16_put(b->lo, slot), be16_put(b->hi, (uint16_t)(slot + (last == UINT8_MAX)));
    b->lo[2] = first, b->hi[2] = last + 1;
    return (struct engine_range){bytes_of(b->lo, first ? 3 : 2), bytes_of(b->hi, b->hi[2] ? 3 : 2)};
}
#define KINDS(slot, first, last) kinds(&(struct bounds){0}, slot, first, last)

static void find_discarded(const struct range_set *lost, uint16_t slot, struct range_set *out)
{
    struct bounds whole;
    struct engine_range all = kinds(&whole, slot, 0, UINT8_MAX);
    for (uint32_t i = range_set_find(lost, all.lo);
         i < lost->count && bytes_compare(range_set_at(lost, i).lo, all.hi) < 0; i++) {
        struct engine_range r = range_set_at(lost, i);
        SCOPED_BUF hi = buf_copy(r.hi);
        if (hi.size > BOUND_BYTES) hi.size = BOUND_BYTES, prefix_end(&hi);
        r.lo.size = u64_min(r.lo.size, BOUND_BYTES);
        range_set_add(out, (struct engine_range){r.lo, buf_bytes(&hi)});
    }
    range_set_clip(out, all);
}

/* ---- reading ---- */

static bool next_row(void *ctx, struct bytes key, struct bytes value)
{
    (void)ctx, (void)key, (void)value;
    return true;
}

bool discard_is_needed(const struct discard *d, uint16_t slot)
{
    struct range_set ranges = {0};
    bool is_needed = false;
    range_set_add_all(&ranges, d->lost);
    range_set_clip(&ranges, KINDS(slot, 0, UINT8_MAX));
    for (uint32_t i = 0; i < ranges.count && !is_needed; i++) {
        struct engine_range r = range_set_at(&ranges, i);
        is_needed =
            layers_range(d->shard->layers, r.lo, r.hi, false, true, next_row, NULL) == ENGINE_E_IO;
    }
    range_set_deinit(&ranges);
    return is_needed;
}

/* Visits the readable rows in ascending order, until `each` returns false. */
static void each_row(struct slot_work *w, struct engine_range range, view_each *each)
{
    w->has_failed |= layers_range_readable(w->layers, range, each, w) == ENGINE_E_IO;
}

/* Makes a readable row survive the DISCARD. */
static bool keep_row(void *ctx, struct bytes key, struct bytes value)
{
    struct slot_work *w = ctx;
    w->discard->rows_read++;
    if (range_set_covers(&w->discarded, key)) view_put(w->view, key, value);
    return !w->view->missed;
}

/* ---- keys ---- */

static enum engine_result fetch_row(void *ctx, struct bytes key, struct buf *value)
{
    struct slot_work *w = ctx;
    w->discard->rows_read++;
    return layers_pin_fetch(w->pin, key, value);
}

static enum value_fate check_value(struct slot_work *w, const struct object *o)
{
    struct discard *d = w->discard;
    struct value_rescue r = {fetch_row, w, &w->discarded, w->view};
    enum value_fate fate = value_rescue(&r, o);
    w->has_failed |= r.has_failed;
    d->has_unknown_type |= r.has_unknown_type;
    if (r.is_oversized) buf_clear(&d->oversized), buf_append_bytes(&d->oversized, o->key);
    if (r.loses_groups) {
        buf_u8(&d->named, DISCARD_ONLY_GROUPS | w->view->db);
        buf_blob(&d->named, o->key);
    }
    return fate;
}

/* Keeps the rows of a value, unless one of them is unreadable. */
static enum value_fate keep_elements(struct slot_work *w, const struct object *o)
{
    SCOPED_BUF lo = {0}, hi = {0};
    keys_sub(&lo, o->slot, o->objid, (struct bytes){0});
    keys_sub(&hi, o->slot, o->objid + 1, (struct bytes){0});
    struct engine_range rows = {buf_bytes(&lo), buf_bytes(&hi)}, part;
    if (!o->objid || !range_set_overlaps(&w->discarded, rows)) return FATE_KEPT;
    enum value_fate fate = check_value(w, o);
    while (fate == FATE_KEPT && range_set_next_part(&w->discarded, &rows, &part))
        if (range_set_covers(&w->discarded, part.lo)) each_row(w, part, keep_row);
    return fate;
}

static void keep_expiry(struct slot_work *w, uint8_t db, const struct object *o)
{
    SCOPED_BUF row = {0};
    if (range_set_overlaps(&w->discarded, KINDS(w->slot, KEYS_FIELD_EXPIRY, KEYS_DB_EXPIRY)))
        fields_index_now(w->view, o);
    if (o->expire_ms < 0) return;
    keys_expiry(&row, w->slot, db, (uint64_t)o->expire_ms, o->key);
    map_put(&w->expiry_rows, hash64(buf_bytes(&row), 0), w);
    (void)keep_row(w, buf_bytes(&row), (struct bytes){0});
}

static bool visit_key(void *ctx, struct bytes row, struct bytes value)
{
    struct slot_work *w = ctx;
    struct object o;
    if ((w->has_failed |= !object_decode(row, value, &o))) return false;
    uint8_t db = keys_meta_db(row);
    if (!(o.hidden = db == KEYS_HIDDEN_DB)) w->view->db = db;
    enum value_fate fate = keep_elements(w, &o);
    bool stays = fate != FATE_DELETED;
    if (fate == FATE_KEPT) (void)keep_row(w, row, value);
    if (fate == FATE_KEPT && o.objid) map_put(&w->owners, o.objid, w);
    if (!stays) view_del(w->view, row);
    if (db == KEYS_HIDDEN_DB) return true;
    struct key_counts_slot *count = stays ? &w->kept[db] : &w->deleted[db];
    count->keys++;
    count->bytes += (int64_t)o.live_bytes;
    if (stays) keep_expiry(w, db, &o);
    if (!stays) buf_u8(&w->discard->named, db), buf_blob(&w->discard->named, o.key);
    return !w->view->missed;
}

static void correct_counts(struct slot_work *w)
{
    for (uint8_t db = 0; db < KEYS_DATABASES; db++) {
        struct key_counts_slot had = key_counts_at(&w->discard->shard->key_counts, db, w->slot);
        struct key_count change = {w->slot, db, w->kept[db].keys - had.keys,
                                   w->kept[db].bytes - had.bytes};
        if (change.keys || change.bytes) view_count(w->view, change);
        w->discard->unnamed += (uint64_t)(-change.keys - w->deleted[db].keys);
    }
}

/* ---- rows that depend on keys ---- */

static bool find_row(void *ctx, struct bytes key, struct bytes value)
{
    (void)value;
    buf_append_bytes(&((struct slot_work *)ctx)->found, key);
    return false;
}

/* Returns true, and leaves its key in w->found, if the range has a readable row. */
static bool has_row(struct slot_work *w, struct engine_range range)
{
    buf_clear(&w->found);
    each_row(w, range, find_row);
    return w->found.size;
}

/* This includes staged values, which may be incomplete too. */
static void trash_ownerless(struct slot_work *w)
{
    struct bounds all;
    struct engine_range rest = kinds(&all, w->slot, KEYS_SUB, KEYS_SUB);
    SCOPED_BUF from = buf_copy(rest.lo);
    while (has_row(w, (struct engine_range){buf_bytes(&from), rest.hi})) {
        buf_clear(&from);
        buf_append(&from, w->found.data, KEYS_SUB_HEAD);
        if (!map_get(&w->owners, be64_get(from.data + 3))) view_trash(w->view, buf_bytes(&from));
        prefix_end(&from);
    }
}

static bool visit_expiry_row(void *ctx, struct bytes row, struct bytes value)
{
    struct slot_work *w = ctx;
    uint8_t kind = keys_expiry_parse(row).kind;
    if (kind != KEYS_EXPIRY && kind != KEYS_STAGED) return keep_row(w, row, value);
    if (!map_get(&w->expiry_rows, hash64(row, 0))) view_del(w->view, row);
    return !w->view->missed;
}

/* A token must keep its row in the expiry index. */
static bool visit_token(void *ctx, struct bytes row, struct bytes value)
{
    struct slot_work *w = ctx;
    struct completion k;
    (void)keep_row(w, row, value);
    if (range_set_overlaps(&w->discarded, KINDS(w->slot, KEYS_TOKEN_EXPIRY, KEYS_TOKEN_EXPIRY)) &&
        completion_get(w->view, row, &k) == VIEW_FOUND && !k.has_old_index) {
        SCOPED_BUF reply = buf_copy(k.reply);
        k.reply = buf_bytes(&reply);
        completion_put(w->view, row, &k);
    }
    return !w->view->missed;
}

/* The next leader builds the indexes of an anchor that has no rows. */
static void discard_index_rows(struct slot_work *w)
{
    struct view *v = w->view;
    struct catalog catalog;
    unsigned block = w->slot / ANCHOR_BLOCK_SLOTS;
    if (w->discard->reindexed_blocks >> block & 1) return;
    w->discard->reindexed_blocks |= 1u << block;
    if (!catalog_read_local(v, &catalog) || !catalog.entries.size) return;
    uint16_t end = (uint16_t)u64_min((block + 1) * ANCHOR_BLOCK_SLOTS, v->slot_hi);
    for (uint16_t slot = (uint16_t)u64_max(block * ANCHOR_BLOCK_SLOTS, v->slot_lo); slot < end;
         slot++) {
        struct bounds run;
        struct engine_range rows = kinds(&run, slot, KEYS_INDEX, KEYS_INDEX);
        if (has_row(w, rows)) effects_discard(&v->effects, rows.lo, rows.hi);
    }
}

static void keep_catalog(struct slot_work *w, uint8_t kind)
{
    struct bounds run;
    struct bytes key = kinds(&run, w->slot, kind, kind).lo, value;
    enum engine_result result = layers_get(w->layers, key, true, &value);
    if (result == ENGINE_FOUND) (void)keep_row(w, key, value);
    w->has_failed |= result == ENGINE_E_IO;
}

static void visit_rows(struct slot_work *w)
{
    each_row(w, KINDS(w->slot, KEYS_FEED_EVENT, KEYS_FEED_PROGRESS), keep_row);
    each_row(w, KINDS(w->slot, KEYS_META, KEYS_META), visit_key);
    each_row(w, KINDS(w->slot, KEYS_DB_META, UINT8_MAX), visit_key);
    trash_ownerless(w);
    each_row(w, KINDS(w->slot, KEYS_EXPIRY, KEYS_TOKEN_EXPIRY), visit_expiry_row);
    each_row(w, KINDS(w->slot, KEYS_IDEMPOTENCY, KEYS_IDEMPOTENCY), visit_token);
}

bool discard_slot(struct discard *d, struct view *v, uint16_t slot)
{
    struct slot_work w = {d, v, d->shard->layers, slot, layers_pin_new(d->shard->layers)};
    find_discarded(d->lost, slot, &w.discarded);
    for (uint32_t i = 0; i < w.discarded.count; i++)
        effects_discard(&v->effects, range_set_at(&w.discarded, i).lo,
                        range_set_at(&w.discarded, i).hi);
    discard_index_rows(&w);
    if (slot == v->slot_lo)
        keep_catalog(&w, KEYS_FEED_CATALOG), keep_catalog(&w, KEYS_INDEX_CATALOG);
    if (has_row(&w, KINDS(slot, 0, UINT8_MAX)))
        visit_rows(&w);
    else
        d->empty_slots++;
    correct_counts(&w);
    layers_pin_free(w.pin);
    range_set_deinit(&w.discarded);
    map_deinit(&w.owners), map_deinit(&w.expiry_rows);
    buf_deinit(&w.found);
    return !w.has_failed;
}
