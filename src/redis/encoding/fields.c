#include "redis/encoding/fields.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "ring/slot.h"
#include "rdb/format.h"
#include "shard/key_layout.h"
#include "shard/relative_ends.h"
#include "redis/encoding/change.h"

/* ---- packed format ---- */

/* The byte range [at, end) of a field in a packed hash. For an absent field, the range is empty and
 * marks the insertion point. */
struct pack_range {
    size_t at, end;
    struct bytes value;
    bool found;
};

static struct pack_range pack_find(struct bytes pack, struct bytes name)
{
    struct reader r = reader_of(pack);
    while (reader_remaining(&r)) {
        size_t at = (size_t)(r.at - pack.data);
        struct bytes here = reader_blob(&r), value = reader_blob(&r);
        /* Similar names usually differ in their last byte. */
        if (here.size != name.size) continue;
        if (name.size && here.data[name.size - 1] != name.data[name.size - 1]) continue;
        if (bytes_equal(here, name))
            return (struct pack_range){at, (size_t)(r.at - pack.data), value, true};
    }
    ASSERT(!r.bad);
    return (struct pack_range){pack.size, pack.size, {0}, false};
}

static size_t blob_size(struct bytes s)
{
    return varint_size(s.size) + s.size;
}

/* Replaces the range `p` of the packed hash with the given field, or removes it if `name` is NULL.
 * The result goes into the buffer that is not in use. Returns false if it would exceed
 * FIELDS_PACKED_MAX. */
static bool pack_change(struct fields_edit *e, const struct pack_range *p, const struct bytes *name,
                        struct bytes value)
{
    struct bytes old = e->o.string;
    size_t size = old.size - (p->end - p->at);
    if (name) size += blob_size(*name) + blob_size(value);
    if (size > FIELDS_PACKED_MAX) return false;

    e->active_pack ^= 1;
    struct buf pack = {e->pack[e->active_pack], 0, sizeof e->pack[0]}; /* has slack for a varint */
    buf_append(&pack, old.data, p->at);
    if (name) {
        buf_blob(&pack, *name);
        buf_blob(&pack, value);
    }
    buf_append(&pack, old.data + p->end, old.size - p->end);
    ASSERT(pack.size == size && pack.data == e->pack[e->active_pack]);
    e->o.string = buf_bytes(&pack);
    return true;
}

/* ---- counted map format ---- */

#define POSITION_SHIFT 11 /* low bits of a name's hash that its scan position omits */

struct maps {
    struct counted_map_rows rows;
    struct counted_map fields, due;
};

/* Opens the maps read-only, without copying. No cleanup is needed. */
static void maps_of(struct view *v, const struct object *o, struct maps *m)
{
    struct reader r = reader_of(o->string);
    m->rows = (struct counted_map_rows){.view = v, .slot = o->slot, .objid = o->objid};
    (void)reader_varint(&r);
    bool valid =
        counted_map_decode(&m->fields, &m->rows, &r) && counted_map_decode(&m->due, &m->rows, &r);
    ASSERT(valid); /* the storage engine verifies checksums */
}

bool fields_may_expire(struct view *v, const struct object *o)
{
    struct maps m;
    if (o->type != OBJECT_HASH || !o->maps) return false;
    maps_of(v, o, &m);
    return m.due.count > 0;
}

static struct bytes field_key(struct buf *key, struct bytes name)
{
    uint8_t order[COLLECTION_PREFIX_SIZE];
    be64_put(order, hash64(name, 0));
    buf_clear(key);
    buf_append(key, order, sizeof order);
    buf_append_bytes(key, name);
    return buf_bytes(key);
}

/* The decoded tag of a field. At most one of its members is not 0. */
struct tag {
    uint64_t expire_ms, serial;
};

/* Splits a stored value of the hash `o` into its bytes and its tag. */
static inline struct tag value_split(const struct object *o, struct bytes stored,
                                     struct bytes *value)
{
    struct reader r = reader_of(stored);
    uint64_t tag = reader_varint(&r);
    ASSERT(!r.bad);
    *value = bytes_of(r.at, reader_remaining(&r));
    if (!o->numbered) return (struct tag){.expire_ms = tag};
    return tag & 1 ? (struct tag){.expire_ms = tag >> 1} : (struct tag){.serial = tag >> 1};
}

static bool is_expired(const struct view *v, uint64_t ms)
{
    /* A field is still live in its expiry millisecond. */
    return ms && ms < (uint64_t)view_expiry_ms(v);
}

/* Returns the stored value of a field that expires at `ms`, or never if that is 0. `old` is its
 * tag, or NULL for a new field. As in Redis, a field that loses its expiry moves to the end. */
static struct bytes value_join(struct fields_edit *e, const struct tag *old, uint64_t ms,
                               struct bytes value)
{
    struct collection *c = &e->maps;
    uint64_t tag = 0;
    if (!c->o.numbered)
        tag = ms;
    else if (ms)
        tag = ms << 1 | 1;
    else if (old && !old->expire_ms)
        tag = old->serial << 1;
    else if (c->map[0].count + !old <= COMPACT_ELEMENTS_MAX)
        tag = ++c->rows.last_id << 1;
    buf_clear(&e->value);
    buf_varint(&e->value, tag);
    buf_append_bytes(&e->value, value);
    return buf_bytes(&e->value);
}

/* Counts the expired fields. Returns false after a cache miss. */
static bool count_expired(struct maps *m, uint64_t *expired)
{
    struct counted_map_cursor p;
    uint8_t now[8];
    *expired = 0;
    if (m->due.count == 0) return true;
    be64_put(now, (uint64_t)view_expiry_ms(m->rows.view));
    (void)counted_map_seek(&m->due, bytes_of(now, sizeof now), &p);
    *expired = p.rank;
    return !m->rows.view->missed;
}

int64_t fields_next_expiry(struct view *v, const struct object *o)
{
    struct maps m;
    struct counted_map_cursor p;
    uint8_t now[8];
    if (o->type != OBJECT_HASH || !o->maps) return INT64_MAX;
    maps_of(v, o, &m);
    be64_put(now, (uint64_t)view_expiry_ms(v));
    bool found = m.due.count && counted_map_seek(&m.due, bytes_of(now, sizeof now), &p);
    return found ? (int64_t)be64_get(p.key.data) : INT64_MAX;
}

static uint64_t earliest_expiry(struct counted_map *due)
{
    struct counted_map_cursor p;
    return due->count && counted_map_at(due, 0, &p) ? be64_get(p.key.data) : UINT64_MAX;
}

static enum view_result maps_get_stored(struct view *v, const struct object *o, struct bytes name,
                                        struct bytes *value, uint64_t *ms)
{
    struct maps m;
    struct counted_map_cursor p;
    SCOPED_BUF key = {0};
    maps_of(v, o, &m);
    bool exists = counted_map_find(&m.fields, field_key(&key, name), &p);
    if (exists) *ms = value_split(o, p.value, value).expire_ms;
    if (v->missed) return VIEW_MISS;
    return exists ? VIEW_FOUND : VIEW_ABSENT;
}

static enum view_result maps_get(struct view *v, const struct object *o, struct bytes name,
                                 struct bytes *value, uint64_t *ms)
{
    enum view_result r = maps_get_stored(v, o, name, value, ms);
    if (r != VIEW_FOUND || !is_expired(v, *ms)) return r;
    *value = (struct bytes){0};
    return VIEW_ABSENT;
}

bool fields_each_by_hash(struct view *v, const struct object *o, uint64_t from, fields_visit *each,
                         void *ctx)
{
    struct maps m;
    struct counted_map_cursor p;
    struct bytes value;
    uint8_t order[COLLECTION_PREFIX_SIZE];
    maps_of(v, o, &m);
    be64_put(order, from << POSITION_SHIFT);
    bool more = counted_map_seek(&m.fields, bytes_of(order, sizeof order), &p);
    for (; more; more = counted_map_next(&m.fields, &p)) {
        uint64_t ms = value_split(o, p.value, &value).expire_ms;
        if (!is_expired(v, ms) && !each(ctx, collection_member(p.key), value)) break;
    }
    return !v->missed;
}

static bool maps_each_in_order(struct view *v, const struct object *o, fields_visit *each,
                               void *ctx)
{
    struct maps m;
    struct compact_list l;
    maps_of(v, o, &m);
    uint32_t stored = counted_map_list(&m.fields, l.entry, COMPACT_ELEMENTS_MAX);
    l.count = 0;
    for (uint32_t i = 0; i < stored; i++) {
        struct tag t = value_split(o, l.entry[i].value, &l.entry[i].value);
        if (!is_expired(v, t.expire_ms))
            l.place[l.count++] = (struct compact_place){t.expire_ms | t.serial, !t.expire_ms, i};
    }
    compact_sort(&l);
    for (uint32_t rank = 0; rank < l.count; rank++) {
        const struct counted_map_entry *x = compact_at(&l, rank);
        if (!each(ctx, collection_member(x->key), x->value)) break;
    }
    return !v->missed;
}

/* ---- reading ---- */

bool fields_open(struct view *v, struct bytes key, struct object *o, struct reply *out)
{
    if (object_get_typed(v, key, OBJECT_HASH, o, out) == OBJECT_MISSED) return false;
    return fields_drop_expired(v, key, o);
}

bool fields_drop_expired(struct view *v, struct bytes key, struct object *o)
{
    struct maps m;
    if (o->type != OBJECT_HASH || !o->maps) return true;
    maps_of(v, o, &m);
    bool expired = is_expired(v, earliest_expiry(&m.due));
    if (v->missed) return false;
    if (!expired) return true;
    fields_sweep(v, key);
    return !v->missed && object_get(v, key, o) == OBJECT_OK;
}

bool fields_count(struct view *v, const struct object *o, uint64_t *count)
{
    struct maps m;
    uint64_t expired;
    *count = o->count;
    if (o->type == OBJECT_NONE || !o->maps) return true;
    maps_of(v, o, &m);
    if (!count_expired(&m, &expired)) return false;
    *count -= expired;
    return true;
}

enum view_result fields_get(struct view *v, const struct object *o, struct bytes name,
                            struct bytes *value)
{
    uint64_t ms;
    *value = (struct bytes){0};
    if (o->type == OBJECT_NONE) return VIEW_ABSENT;
    if (o->maps) return maps_get(v, o, name, value, &ms);
    struct pack_range p = pack_find(o->string, name);
    *value = p.value;
    return p.found ? VIEW_FOUND : VIEW_ABSENT;
}

enum view_result fields_get_stored(struct view *v, const struct object *o, struct bytes name,
                                   struct bytes *value, int64_t *expire_ms)
{
    uint64_t ms = 0;
    bool maps = o->type != OBJECT_NONE && o->maps;
    enum view_result r =
        maps ? maps_get_stored(v, o, name, value, &ms) : fields_get(v, o, name, value);
    *expire_ms = ms ? (int64_t)ms : -1;
    return r;
}

enum view_result fields_expiry(struct view *v, const struct object *o, struct bytes name,
                               int64_t *expire_ms)
{
    struct bytes value;
    uint64_t ms = 0;
    bool maps = o->type != OBJECT_NONE && o->maps;
    enum view_result r = maps ? maps_get(v, o, name, &value, &ms) : fields_get(v, o, name, &value);
    *expire_ms = ms ? (int64_t)ms : -1;
    return r;
}

bool fields_each(struct view *v, const struct object *o, uint64_t from, fields_visit *each,
                 void *ctx)
{
    if (o->type == OBJECT_NONE) return true;
    if (o->numbered && !from && compact_fits(o)) return maps_each_in_order(v, o, each, ctx);
    if (o->maps) return fields_each_by_hash(v, o, from, each, ctx);
    struct reader r = reader_of(o->string);
    while (reader_remaining(&r)) {
        struct bytes name = reader_blob(&r), value = reader_blob(&r);
        if (!each(ctx, name, value)) return true;
    }
    ASSERT(!r.bad);
    return true;
}

uint64_t fields_hash_position(struct bytes name)
{
    return hash64(name, 0) >> POSITION_SHIFT;
}

uint64_t fields_scan_position(const struct object *o, struct bytes name)
{
    return compact_fits(o) ? 0 : fields_hash_position(name);
}

bool fields_at(struct view *v, const struct object *o, uint64_t rank, fields_visit *each, void *ctx)
{
    struct maps m;
    struct counted_map_cursor p;
    struct bytes value;
    if (o->type == OBJECT_NONE || !o->maps) return false;
    maps_of(v, o, &m);
    if (is_expired(v, earliest_expiry(&m.due)) || !counted_map_at(&m.fields, rank, &p))
        return false;
    (void)value_split(o, p.value, &value);
    (void)each(ctx, collection_member(p.key), value);
    return true;
}

/* ---- writing ---- */

void fields_begin(struct fields_edit *e, struct view *v, const struct object *o)
{
    e->v = v;
    e->o = e->original = *o;
    e->changed = false;
    e->only_deletes = true;
    e->active_pack = 0;
    e->key = e->value = e->noted = (struct buf){0};
    e->due_ms = UINT64_MAX;
    if (o->type == OBJECT_NONE || !o->maps) return;
    collection_open(v, o, &e->maps);
    e->due_ms = earliest_expiry(&e->maps.map[1]);
}

/* A change feed reports a new hash whole, and so one with inline maps. */
static void note_field(struct fields_edit *e, struct bytes name)
{
    bool stays_packed = e->original.type == OBJECT_HASH && !e->o.maps;
    if (e->v->changes.notes && (e->original.objid || stays_packed)) buf_blob(&e->noted, name);
}

static struct bytes due_key(struct buf *out, uint64_t ms, struct bytes field)
{
    uint8_t order[8];
    be64_put(order, ms);
    buf_clear(out);
    buf_append(out, order, sizeof order);
    buf_append_bytes(out, field);
    return buf_bytes(out);
}

/* Moves a field from `from_ms` to `to_ms` in the expiry map. `field` is its key in map 0. A time of
 * 0 means that the field is not in the expiry map. */
static void due_move(struct fields_edit *e, uint64_t from_ms, uint64_t to_ms, struct bytes field)
{
    struct counted_map *due = &e->maps.map[1];
    struct counted_map_cursor p;
    SCOPED_BUF key = {0};
    if (from_ms == to_ms) return;
    if (from_ms && counted_map_find(due, due_key(&key, from_ms, field), &p))
        (void)counted_map_remove_at(due, &p);
    if (to_ms && !counted_map_find(due, due_key(&key, to_ms, field), &p))
        (void)counted_map_insert(due, &p, buf_bytes(&key), (struct bytes){0});
}

/* Sets one field. `ms` is its expiry: 0 for none, or UINT64_MAX to keep the current one. Returns
 * true if the field is new, which includes replacing an expired field. */
static bool maps_put(struct fields_edit *e, struct bytes name, struct bytes value, uint64_t ms)
{
    struct counted_map *fields = &e->maps.map[0];
    struct counted_map_cursor p;
    struct bytes old, key = field_key(&e->key, name);
    struct tag was = {0};
    e->only_deletes = false;
    bool exists = counted_map_find(fields, key, &p);
    note_field(e, name);
    if (exists) was = value_split(&e->maps.o, p.value, &old);
    bool expired = is_expired(e->v, was.expire_ms);
    if (ms == UINT64_MAX) ms = expired ? 0 : was.expire_ms;
    struct bytes stored = value_join(e, exists ? &was : NULL, ms, value);
    if (exists)
        (void)counted_map_replace(fields, &p, stored);
    else
        (void)counted_map_insert(fields, &p, key, stored);
    due_move(e, was.expire_ms, ms, key);
    return !exists || expired;
}

static bool into_maps(void *ctx, struct bytes name, struct bytes value)
{
    (void)maps_put(ctx, name, value, 0);
    return true;
}

/* Converts a packed hash to counted maps. */
static void unpack(struct fields_edit *e)
{
    struct object o = e->o;
    collection_new(e->v, &e->original, OBJECT_HASH, &e->maps);
    e->maps.o.expire_ms = e->original.expire_ms;
    e->maps.o.numbered = true;
    (void)fields_each(e->v, &o, 0, into_maps, e);
    e->o.maps = true;
    e->o.type = OBJECT_HASH;
}

bool fields_put_all(struct fields_edit *e, const struct bytes *pairs, uint32_t n, uint64_t *added)
{
    uint32_t i = 0;
    e->changed = true;
    e->only_deletes = false;
    *added = 0;
    e->o.type = OBJECT_HASH;
    for (; i < n && !e->o.maps; i++) {
        struct pack_range p = pack_find(e->o.string, pairs[2 * i]);
        if (!pack_change(e, &p, &pairs[2 * i], pairs[2 * i + 1])) break;
        note_field(e, pairs[2 * i]);
        e->o.count += !p.found;
        *added += !p.found;
    }
    if (i < n && !e->o.maps) unpack(e);
    for (; i < n && !e->v->missed; i++) *added += maps_put(e, pairs[2 * i], pairs[2 * i + 1], 0);
    return !e->v->missed;
}

void fields_put(struct fields_edit *e, struct bytes name, struct bytes value)
{
    struct bytes pair[2] = {name, value};
    uint64_t added;
    if (e->o.type != OBJECT_NONE && e->o.maps)
        (void)maps_put(e, name, value, UINT64_MAX);
    else
        (void)fields_put_all(e, pair, 1, &added);
}

enum view_result fields_edit_get(struct fields_edit *e, struct bytes name, struct bytes *value,
                                 int64_t *expire_ms)
{
    struct counted_map_cursor p;
    *value = (struct bytes){0};
    *expire_ms = -1;
    if (e->o.type == OBJECT_NONE || !e->o.maps) return fields_get(e->v, &e->o, name, value);
    bool exists = counted_map_find(&e->maps.map[0], field_key(&e->key, name), &p);
    uint64_t ms = exists ? value_split(&e->maps.o, p.value, value).expire_ms : 0;
    if (ms) *expire_ms = (int64_t)ms;
    if (e->v->missed) return VIEW_MISS;
    return exists && !is_expired(e->v, ms) ? VIEW_FOUND : VIEW_ABSENT;
}

static enum view_result maps_delete(struct fields_edit *e, struct bytes name, struct bytes *value)
{
    struct counted_map *fields = &e->maps.map[0];
    struct counted_map_cursor p;
    struct bytes key = field_key(&e->key, name);
    bool exists = counted_map_find(fields, key, &p);
    if (e->v->missed) return VIEW_MISS;
    if (!exists) return VIEW_ABSENT;
    note_field(e, name);
    uint64_t ms = value_split(&e->maps.o, p.value, value).expire_ms;
    buf_clear(&e->value);
    buf_append_bytes(&e->value, *value);
    *value = buf_bytes(&e->value);
    if (!counted_map_remove_at(fields, &p)) return VIEW_MISS;
    due_move(e, ms, 0, key);
    if (!is_expired(e->v, ms)) return VIEW_FOUND;
    *value = (struct bytes){0};
    return VIEW_ABSENT;
}

enum view_result fields_delete(struct fields_edit *e, struct bytes name, struct bytes *value)
{
    *value = (struct bytes){0};
    if (e->o.type == OBJECT_NONE) return VIEW_ABSENT;
    if (e->o.maps) return maps_delete(e, name, value);
    struct pack_range p = pack_find(e->o.string, name);
    if (!p.found) return VIEW_ABSENT;
    buf_clear(&e->value);
    buf_append_bytes(&e->value, p.value);
    bool fits = pack_change(e, &p, NULL, (struct bytes){0});
    ASSERT(fits);
    note_field(e, name);
    *value = buf_bytes(&e->value);
    e->changed = true;
    e->o.count--;
    return VIEW_FOUND;
}

void fields_expire(struct fields_edit *e, struct bytes name, int64_t expire_ms)
{
    struct counted_map_cursor p;
    struct bytes value;
    uint64_t ms = expire_ms < 0 ? 0 : (uint64_t)expire_ms;
    e->only_deletes = false;
    if (!e->o.maps && !ms) return;
    if (!e->o.maps) unpack(e);
    struct bytes key = field_key(&e->key, name);
    if (!counted_map_find(&e->maps.map[0], key, &p)) return;
    note_field(e, name);
    struct tag was = value_split(&e->maps.o, p.value, &value);
    (void)counted_map_replace(&e->maps.map[0], &p, value_join(e, &was, ms, value));
    due_move(e, was.expire_ms, ms, key);
}

static void index_put(struct view *v, const struct object *o, uint64_t ms, bool exists)
{
    SCOPED_BUF row = {0};
    if (ms == UINT64_MAX) return;
    keys_field_expiry(&row, o->slot, v->db, ms, o->key);
    if (exists)
        view_put(v, buf_bytes(&row), (struct bytes){0});
    else
        view_del(v, buf_bytes(&row));
}

void fields_end(struct fields_edit *e)
{
    if (e->o.type != OBJECT_NONE && e->o.maps) {
        uint64_t due_ms = earliest_expiry(&e->maps.map[1]);
        collection_end(&e->maps);
        if (!e->v->missed && due_ms != e->due_ms) {
            index_put(e->v, &e->original, e->due_ms, false);
            index_put(e->v, &e->original, due_ms, true);
        }
    } else if (e->changed && !e->v->missed) {
        object_put_collection(e->v, &e->original, &e->o);
    }
    uint8_t kind = e->only_deletes ? CHANGE_FIELDS_DELETED : CHANGE_FIELDS;
    if (e->noted.size) change_note_key(e->v, &e->original, kind, buf_bytes(&e->noted));
    buf_deinit(&e->noted);
    buf_deinit(&e->key);
    buf_deinit(&e->value);
}

void fields_write(struct view *v, struct bytes blobs, const struct object *from,
                  const struct object *to)
{
    struct fields_edit e;
    struct object none = {.slot = to->slot, .key = to->key, .expire_ms = -1};
    struct reader r = reader_of(blobs);
    uint64_t added;
    fields_begin(&e, v, &none);
    e.original = *to;
    e.o.expire_ms = from->expire_ms;
    while (reader_remaining(&r)) {
        struct bytes pair[2] = {reader_blob(&r)};
        pair[1] = reader_blob(&r);
        (void)fields_put_all(&e, pair, 1, &added);
    }
    ASSERT(!r.bad);
    if (e.o.maps) e.maps.o.expire_ms = from->expire_ms;
    if (!to->objid) buf_clear(&e.noted); /* the old fields go too */
    fields_end(&e);
}

/* ---- field expiry ---- */

#define SWEEP_ON_ACCESS 64         /* fields deleted at once by a command that opens the hash */
#define SWEEP_ROW       256        /* fields deleted at once by the background sweep */
#define SWEEP_BYTES     (1u << 20) /* bytes of names and values at once, in both cases */

/* Deletes up to `max` expired fields. Returns true if it deleted some and more have expired. */
static bool sweep(struct view *v, struct bytes key, int max)
{
    struct object o;
    struct fields_edit e;
    struct counted_map_cursor p;
    if (object_get(v, key, &o) == OBJECT_MISSED || o.type != OBJECT_HASH || !o.maps) return false;
    fields_begin(&e, v, &o);
    size_t facts = v->event_facts.size;
    struct counted_map *due = &e.maps.map[1];
    SCOPED_BUF names = {0};
    size_t bytes = 0;
    for (int i = 0; i < max && bytes < SWEEP_BYTES && is_expired(v, earliest_expiry(due)); i++) {
        if (!i && !object_may_expire(v, key, v->now_ms)) break;
        if (!counted_map_at(due, 0, &p)) break;
        struct bytes field = bytes_of(p.key.data + 8, p.key.size - 8);
        if (!counted_map_find(&e.maps.map[0], field, &p)) break;
        /* The event of each field may repeat the key, and all must fit (messages_bytes_max). */
        bytes += p.key.size + p.value.size + (v->events ? key.size : 0);
        note_field(&e, collection_member(p.key));
        if (v->events) buf_blob(&names, collection_member(p.key));
        if (!counted_map_remove_at(&e.maps.map[0], &p) || !counted_map_remove(due, 0, 1)) break;
    }
    uint64_t left = e.maps.map[0].count;
    bool more = left < o.count && !v->missed && is_expired(v, earliest_expiry(due));
    const char *op = v->changes.op;
    v->changes.op = "hexpired";
    fields_end(&e);
    v->changes.op = op;
    v->event_facts.size = facts; /* do not attribute these keyspace events to the command */
    notify_publish_fields(v, "hexpired", key, buf_bytes(&names));
    if (!left) notify_publish(v, 'g', "del", key);
    return more;
}

void fields_sweep(struct view *v, struct bytes key)
{
    if (sweep(v, key, SWEEP_ON_ACCESS)) view_note_kept(v, v->now_ms - 1);
}

bool fields_sweep_row(struct view *v, struct bytes row)
{
    struct bytes key = keys_expiry_parse(row).key;
    bool more = sweep(v, key, SWEEP_ROW);
    if (v->missed) return false;
    view_del(v, row); /* the row may be stale: the key is deleted or has a newer row */
    fields_index(v, key);
    return more;
}

/* A time moves up, so a descending pass meets no field twice. */
bool fields_move_expiry(struct view *v, const struct object *o, struct buf *below)
{
    struct fields_edit e;
    struct counted_map_cursor p;
    SCOPED_BUF name = {};
    bool is_done = false;
    if (!below->size) buf_u8(below, UINT8_MAX);
    fields_begin(&e, v, o);
    for (size_t i = 0, bytes = 0; i < SWEEP_ON_ACCESS && bytes < v->effects_max / 16; i++) {
        (void)counted_map_seek(&e.maps.map[1], buf_bytes(below), &p);
        is_done = v->missed || !p.rank || !counted_map_at(&e.maps.map[1], p.rank - 1, &p) ||
                  is_expired(v, be64_get(p.key.data));
        if (is_done) break;
        int64_t ms = (int64_t)be64_get(p.key.data);
        buf_clear(below);
        buf_append_bytes(below, p.key);
        buf_clear(&name);
        buf_append_bytes(&name, collection_member(keys_suffix(p.key, 8)));
        uint64_t id = relative_ends_field_name(v->db, o->key, buf_bytes(&name));
        if (!relative_ends_must_move(v->relative_ends, id, ms)) continue;
        ms = relative_ends_move(v->relative_ends, id, ms);
        if (ms > RDB_FIELD_EXPIRY_MAX_MS) continue;
        fields_expire(&e, buf_bytes(&name), ms);
        bytes += name.size + e.value.size;
    }
    fields_end(&e);
    return is_done;
}

void fields_index(struct view *v, struct bytes key)
{
    struct object o;
    struct maps m;
    if (object_get(v, key, &o) == OBJECT_MISSED || o.type != OBJECT_HASH || !o.maps) return;
    maps_of(v, &o, &m);
    uint64_t due_ms = earliest_expiry(&m.due);
    if (!v->missed) index_put(v, &o, due_ms, true);
}

void fields_index_now(struct view *v, const struct object *o)
{
    if (fields_may_expire(v, o)) index_put(v, o, (uint64_t)v->now_ms, true);
}
