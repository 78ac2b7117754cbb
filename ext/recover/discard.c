#include "ext/recover/discard.h"
#include "base/hash.h"
#include "redis/command/token_rows.h"
#include "redis/encoding/collection.h"
#include "redis/encoding/fields.h"
#include "redis/index/anchor_row.h"
#include "redis/index/catalog.h"
#include "redis/types/value_type.h"
#include "redis/encoding/string_value.h"
#include "redis/encoding/zset.h"
#include "shard/effects.h"
#include "shard/row_copies.h"

/* The engine drops an unreadable range only if its bounds are at most this long. */
#define BOUND_BYTES 15
/* The check of a collection frees the rows that it has read once they exceed this size. */
#define CHECKED_BYTES_MAX (4u << 20)

struct slot_work {
    struct discard *discard;
    struct view *view;
    struct layers *layers;
    uint16_t slot;
    struct layers_pin *pin;
    struct row_copies copies;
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

/* The result stays valid until w->copies is freed. */
static enum view_result get_copy(void *ctx, struct bytes key, struct bytes *value)
{
    struct slot_work *w = ctx;
    SCOPED_BUF read = {0};
    if (row_copies_find(&w->copies, key, value)) return VIEW_FOUND;
    w->discard->rows_read++;
    enum engine_result result = layers_pin_fetch(w->pin, key, &read);
    if (result == ENGINE_FOUND) *value = row_copies_add(&w->copies, key, buf_bytes(&read));
    return result == ENGINE_FOUND ? VIEW_FOUND : result == ENGINE_ABSENT ? VIEW_ABSENT : VIEW_MISS;
}

/* ---- keys ---- */

static void check_begin(struct slot_work *w, struct view *v)
{
    view_init(v);
    view_begin(v, &(struct view_source){get_copy, NULL, w}, 0, 0, 1, 0, SLOT_COUNT);
}

static void check_end(struct slot_work *w, struct view *v)
{
    view_deinit(v);
    row_copies_free(&w->copies);
}

/* Adds an entry of map number `map` to the collection that replaces a damaged one. */
typedef void entry_fn(struct collection *to, unsigned map, const struct counted_map_cursor *from);

struct walk {
    const struct object *object;
    unsigned map;
    entry_fn *each; /* may be NULL */
    struct collection *to;
    uint64_t rank;
};

/* Reads some entries from k->rank on, and sets that to the next one, or to 0 at the end. Returns
 * false if one of them is unreadable. */
static bool walk_step(struct slot_work *w, struct walk *k)
{
    struct view v;
    struct collection c;
    struct counted_map_cursor at;
    check_begin(w, &v);
    collection_open(&v, k->object, &c);
    if (k->to && k->to->rows.last_id < c.rows.last_id) k->to->rows.last_id = c.rows.last_id;
    bool more = k->rank < c.map[k->map].count && counted_map_at(&c.map[k->map], k->rank, &at);
    while (more) {
        if (k->each) k->each(k->to, k->map, &at);
        more = ++k->rank < c.map[k->map].count && counted_map_next(&c.map[k->map], &at);
        if (w->copies.bytes > CHECKED_BYTES_MAX) break;
    }
    if (!more) k->rank = 0;
    bool is_readable = !v.missed;
    view_refuse(&v, VIEW_RETRY_LATER); /* The collection then closes without a write. */
    collection_end(&c);
    check_end(w, &v);
    return is_readable;
}

static bool walk_map(struct slot_work *w, struct walk k)
{
    do
        if (!walk_step(w, &k)) return false;
    while (k.rank);
    return true;
}

static void append_entry(struct collection *to, unsigned map, const struct counted_map_cursor *from)
{
    struct counted_map_cursor end;
    (void)counted_map_at(&to->map[map], to->map[map].count, &end);
    (void)counted_map_append(&to->map[map], &end, from->key, from->value);
}

static void add_member(struct collection *to, unsigned map, const struct counted_map_cursor *from)
{
    struct zset_entry entry = map ? zset_at_hash(from) : zset_at(from);
    struct zset_found found;
    (void)zset_lookup(to, entry.member, &found);
    (void)zset_put(to, &entry, &found);
}

/* The field's tag has its expiry (redis/encoding/fields.h). */
static void add_field(struct collection *to, unsigned map, const struct counted_map_cursor *from)
{
    struct reader value = reader_of(from->value);
    struct counted_map_cursor at;
    SCOPED_BUF key = {0};
    uint64_t tag = reader_varint(&value), ms = !to->o.numbered ? tag : tag & 1 ? tag >> 1 : 0;
    append_entry(to, map, from);
    if (!ms) return;
    be64_put(buf_reserve(&key, 8), ms);
    key.size = 8;
    buf_append_bytes(&key, from->key);
    (void)counted_map_find(&to->map[1], buf_bytes(&key), &at);
    (void)counted_map_insert(&to->map[1], &at, buf_bytes(&key), (struct bytes){0});
}

/* What becomes of a key. A rebuilt one gets new rows from its readable maps. */
enum fate : uint8_t { KEPT, REBUILT, DELETED };

static void rebuild(struct slot_work *w, const struct object *o, entry_fn *each, unsigned first,
                    unsigned end)
{
    struct collection c;
    if (o->live_bytes > w->view->effects_max / 2) {
        buf_clear(&w->discard->oversized);
        buf_append_bytes(&w->discard->oversized, o->key);
        return view_refuse(w->view, VIEW_EFFECTS_TOO_LARGE);
    }
    collection_new(w->view, o, o->type, &c);
    c.o.expire_ms = o->expire_ms;
    c.o.numbered = o->numbered && o->type == OBJECT_HASH;
    for (unsigned map = first; map < end; map++)
        w->has_failed |= !walk_map(w, (struct walk){o, map, each, &c});
    collection_end(&c);
}

/* Each map of a sorted set has all its data, and the second map of a hash is only an index. The
 * third map of a stream has its consumer groups. */
static enum fate check_collection(struct slot_work *w, const struct object *o)
{
    unsigned readable = 0;
    for (unsigned map = 0; map < COLLECTION_MAPS; map++)
        readable |= (unsigned)walk_map(w, (struct walk){o, map}) << map;
    if (readable == (1u << COLLECTION_MAPS) - 1) return KEPT;
    if (o->hidden) return DELETED;
    if (o->type == OBJECT_ZSET && readable & 3) {
        rebuild(w, o, add_member, !(readable & 1), 1 + !(readable & 1));
    } else if (o->type == OBJECT_HASH && readable & 1) {
        rebuild(w, o, add_field, 0, 1);
    } else if (o->type == OBJECT_STREAM && (readable & 3) == 3) {
        rebuild(w, o, append_entry, 0, 2);
        buf_u8(&w->discard->named, DISCARD_ONLY_GROUPS | w->view->db);
        buf_blob(&w->discard->named, o->key);
    } else {
        return DELETED;
    }
    return REBUILT;
}

/* For a value whose rows have the numbers below `end`. Any of them may be absent. */
static bool has_all_numbers(struct slot_work *w, const struct object *o, uint64_t end)
{
    SCOPED_BUF row = {0}, value = {0};
    for (uint64_t number = 0; number < end; number++) {
        uint8_t name[8];
        be64_put(name, number);
        keys_sub(&row, o->slot, o->objid, bytes_of(name + 4, 4));
        if (range_set_covers(&w->discarded, buf_bytes(&row)) &&
            layers_pin_fetch(w->pin, buf_bytes(&row), &value) == ENGINE_E_IO)
            return false;
    }
    return true;
}

static bool has_all_extension_rows(struct slot_work *w, const struct object *o)
{
    struct view v;
    const struct value_type *type = value_type_of(o->type);
    if (!type->rows_end) return w->discard->has_unknown_type = true;
    check_begin(w, &v);
    uint64_t end = type->rows_end(&v, o);
    bool is_readable = !v.missed;
    check_end(w, &v);
    return is_readable && has_all_numbers(w, o, end);
}

static enum fate check_value(struct slot_work *w, const struct object *o)
{
    if (object_type_is_extension(o->type)) return has_all_extension_rows(w, o) ? KEPT : DELETED;
    if (!object_type_is_bytes(o->type)) return check_collection(w, o);
    return has_all_numbers(w, o, (o->count - 1) / string_value_chunk_bytes(o) + 1) ? KEPT : DELETED;
}

/* Keeps the rows of a value, unless one of them is unreadable. */
static enum fate keep_elements(struct slot_work *w, const struct object *o)
{
    SCOPED_BUF lo = {0}, hi = {0};
    keys_sub(&lo, o->slot, o->objid, (struct bytes){0});
    keys_sub(&hi, o->slot, o->objid + 1, (struct bytes){0});
    struct engine_range rows = {buf_bytes(&lo), buf_bytes(&hi)}, part;
    if (!o->objid || !range_set_overlaps(&w->discarded, rows)) return KEPT;
    enum fate fate = check_value(w, o);
    while (fate == KEPT && range_set_next_part(&w->discarded, &rows, &part))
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
    enum fate fate = keep_elements(w, &o);
    bool stays = fate != DELETED;
    if (fate == KEPT) (void)keep_row(w, row, value);
    if (fate == KEPT && o.objid) map_put(&w->owners, o.objid, w);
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
