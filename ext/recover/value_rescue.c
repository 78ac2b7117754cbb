#include "ext/recover/value_rescue.h"

#include "redis/encoding/collection.h"
#include "redis/encoding/string_value.h"
#include "redis/encoding/zset.h"
#include "redis/types/value_type.h"
#include "shard/key_layout.h"

/* The check of a collection frees the rows that it has read once they exceed this size. */
static constexpr size_t CHECKED_BYTES_MAX = 4U << 20;

/* The result stays valid until w->copies is freed. A check reads only rows that must exist, and the
 * types assert that, so an absent row counts as lost. */
static enum view_result get_copy(void *ctx, struct bytes key, struct bytes *value)
{
    struct value_rescue *w = ctx;
    SCOPED_BUF read = {0};
    if (row_copies_find(&w->copies, key, value)) return VIEW_FOUND;
    enum engine_result result = w->fetch(w->ctx, key, &read);
    if (result != ENGINE_FOUND) return VIEW_MISS;
    *value = row_copies_add(&w->copies, key, buf_bytes(&read));
    return VIEW_FOUND;
}

static void check_begin(struct value_rescue *w, struct view *v)
{
    view_init(v);
    view_begin(v, &(struct view_source){get_copy, NULL, w}, 0, 0, 1, 0, SLOT_COUNT);
}

static void check_end(struct value_rescue *w, struct view *v)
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
static bool walk_step(struct value_rescue *w, struct walk *k)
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

static bool walk_map(struct value_rescue *w, struct walk k)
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

static void rebuild(struct value_rescue *w, const struct object *o, entry_fn *each, unsigned first,
                    unsigned end)
{
    struct collection c;
    if (o->live_bytes > w->view->effects_max / 2) {
        w->is_oversized = true;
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
static enum value_fate check_collection(struct value_rescue *w, const struct object *o)
{
    unsigned readable = 0;
    for (unsigned map = 0; map < COLLECTION_MAPS; map++)
        readable |= (unsigned)walk_map(w, (struct walk){o, map}) << map;
    if (readable == (1u << COLLECTION_MAPS) - 1) return FATE_KEPT;
    if (o->hidden) return FATE_DELETED;
    if (o->type == OBJECT_ZSET && readable & 3) {
        rebuild(w, o, add_member, !(readable & 1), 1 + !(readable & 1));
    } else if (o->type == OBJECT_HASH && readable & 1) {
        rebuild(w, o, add_field, 0, 1);
    } else if (o->type == OBJECT_STREAM && (readable & 3) == 3) {
        rebuild(w, o, append_entry, 0, 2);
        w->loses_groups = true;
    } else {
        return FATE_DELETED;
    }
    return FATE_REBUILT;
}

/* For a value whose rows have the numbers below `end`. Any of them may be absent. */
static bool has_all_numbers(struct value_rescue *w, const struct object *o, uint64_t end)
{
    SCOPED_BUF row = {0}, value = {0};
    for (uint64_t number = 0; number < end; number++) {
        uint8_t name[8];
        be64_put(name, number);
        keys_sub(&row, o->slot, o->objid, bytes_of(name + 4, 4));
        if ((!w->doubtful || range_set_covers(w->doubtful, buf_bytes(&row))) &&
            w->fetch(w->ctx, buf_bytes(&row), &value) == ENGINE_E_IO)
            return false;
    }
    return true;
}

static bool has_all_extension_rows(struct value_rescue *w, const struct object *o)
{
    struct view v;
    const struct value_type *type = value_type_of(o->type);
    if (!type->rows_end) return w->has_unknown_type = true;
    check_begin(w, &v);
    uint64_t end = type->rows_end(&v, o);
    bool is_readable = !v.missed;
    check_end(w, &v);
    return is_readable && has_all_numbers(w, o, end);
}

enum value_fate value_rescue(struct value_rescue *w, const struct object *o)
{
    if (object_type_is_extension(o->type))
        return has_all_extension_rows(w, o) ? FATE_KEPT : FATE_DELETED;
    if (!object_type_is_bytes(o->type)) return check_collection(w, o);
    return has_all_numbers(w, o, (o->count - 1) / string_value_chunk_bytes(o) + 1) ? FATE_KEPT
                                                                                   : FATE_DELETED;
}
