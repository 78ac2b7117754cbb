#include "redis/encoding/collection.h"
#include "base/assert.h"
#include "redis/encoding/change.h"
#include "redis/types/value_type.h"
#include "shard/key_layout.h"

#define HEADS_SPARE 64 /* bytes; the map headers rarely grow by more */

static void decode_heads(struct view *v, struct collection *c)
{
    c->heads = buf_copy(c->o.string);
    c->o.string = c->original.string = (struct bytes){0};
    c->redo_log = (struct buf){0};
    c->redo = c->o.type != OBJECT_HASH && change_needs_redo(v, &c->o) ? &c->redo_log : NULL;
    struct reader r = reader_of(buf_bytes(&c->heads));
    c->rows = (struct counted_map_rows){.view = v, .slot = c->o.slot, .objid = c->o.objid};
    (void)counted_map_allocates(&c->rows, c->heads.size); /* if refused, the next read fails */
    if (reader_remaining(&r))
        c->rows.last_id = reader_varint(&r);
    else if (v->objids.run_id_start)
        c->rows.last_id = v->objids.run_id_start;
    for (unsigned i = 0; i < COLLECTION_MAPS; i++) {
        c->map[i] = (struct counted_map){.rows = &c->rows};
        if (!reader_remaining(&r)) continue;
        bool valid = counted_map_decode(&c->map[i], &c->rows, &r);
        ASSERT(valid); /* the storage engine verifies checksums */
        c->rows.entries += (int64_t)c->map[i].count;
        c->rows.entry_bytes += (int64_t)c->map[i].root.size;
    }
    if (c->o.objid) c->rows.entry_bytes = (int64_t)c->o.element_bytes;
}

void collection_open(struct view *v, const struct object *o, struct collection *c)
{
    c->original = c->o = *o;
    c->replaces = false;
    decode_heads(v, c);
}

void collection_new(struct view *v, const struct object *o, uint8_t type, struct collection *c)
{
    c->original = *o;
    c->replaces = o->type != OBJECT_NONE;
    c->o = (struct object){.maps = true,
                           .hidden = o->hidden,
                           .type = type,
                           .slot = o->slot,
                           .key = o->key,
                           .expire_ms = -1};
    decode_heads(v, c);
}

bool collection_get(struct view *v, struct bytes key, uint8_t type, struct collection *c,
                    struct reply *out)
{
    struct object o;
    if (object_get_typed(v, key, type, &o, out) == OBJECT_MISSED) return false;
    if (o.type == OBJECT_NONE)
        collection_new(v, &o, type, c);
    else
        collection_open(v, &o, c);
    return true;
}

/* Returns the new value of o.element_bytes. A collection that has had rows without that number
 * stays without it. */
static uint64_t element_bytes_of(const struct collection *c)
{
    int64_t in_roots = 0;
    bool has_rows = false, had_rows = !c->replaces && c->original.objid;
    if (!c->o.objid || (had_rows && !c->original.element_bytes)) return 0;
    for (unsigned i = 0; i < COLLECTION_MAPS; i++) {
        in_roots += (int64_t)c->map[i].root.size;
        has_rows |= c->map[i].depth > 0;
    }
    return (uint64_t)(has_rows && c->rows.entry_bytes > in_roots ? c->rows.entry_bytes : in_roots);
}

static void write_heads(struct collection *c)
{
    SCOPED_BUF heads = {0};
    if (c->o.count == 0) {
        object_delete(c->rows.view, &c->original);
        return;
    }
    (void)buf_reserve(&heads, c->heads.size + HEADS_SPARE);
    buf_varint(&heads, c->rows.last_id);
    for (unsigned i = 0; i < value_type_of(c->o.type)->maps; i++)
        counted_map_encode(&c->map[i], &heads);
    c->o.string = buf_bytes(&heads);
    c->o.element_bytes = element_bytes_of(c);
    /* A standby recognizes the elements of a hidden object by its meta row in the same entry. */
    if (!bytes_equal(c->o.string, buf_bytes(&c->heads)) ||
        c->o.element_bytes != c->original.element_bytes || c->o.hidden)
        object_put_collection(c->rows.view, &c->original, &c->o);
    else
        object_note_elements(c->rows.view, &c->original, &c->o);
}

void collection_end(struct collection *c)
{
    bool changed = c->replaces || c->rows.changed.count;
    for (unsigned i = 0; i < COLLECTION_MAPS; i++)
        changed |= c->map[i].copy.data && c->map[i].root.data == c->map[i].copy.data;
    if (!c->rows.view->missed && changed) {
        c->o.count = c->map[0].count + value_type_of(c->o.type)->keeps_empty;
        if (c->o.count) counted_map_write(&c->rows);
        if (c->original.type && !c->replaces) notify_record(c->rows.view, EVENT_WROTE, c->o.key);
        c->o.objid = c->rows.objid;
        write_heads(c);
        if (c->redo && c->o.count && !c->replaces)
            change_describe_redo(c->rows.view, &c->original, buf_bytes(c->redo));
    }
    buf_deinit(&c->redo_log);
    buf_deinit(&c->heads);
    for (unsigned i = 0; i < COLLECTION_MAPS; i++) counted_map_deinit(&c->map[i]);
    counted_map_rows_deinit(&c->rows);
}

void collection_each(struct view *v, const struct object *o, uint64_t rank, collection_visit *visit,
                     void *ctx)
{
    struct collection c;
    struct counted_map_cursor p;
    collection_open(v, o, &c);
    bool more = rank < c.map[0].count && counted_map_at(&c.map[0], rank, &p);
    while (more && visit(ctx, &p)) more = counted_map_next(&c.map[0], &p);
    collection_end(&c);
}

/* ---- size estimation ---- */

static bool add_row(void *ctx, struct bytes key, struct bytes value)
{
    *(uint64_t *)ctx += key.size + value.size + OBJECT_ROW_OVERHEAD;
    return true;
}

static uint64_t bytes_of_rows(struct view *v, const struct object *o)
{
    struct buf lo = {0}, hi = {0};
    uint64_t bytes = 0;
    keys_sub(&lo, o->slot, o->objid, (struct bytes){0});
    keys_sub(&hi, o->slot, o->objid + 1, (struct bytes){0});
    (void)view_range(v, buf_bytes(&lo), buf_bytes(&hi), false, add_row, &bytes);
    buf_deinit(&lo);
    buf_deinit(&hi);
    return bytes;
}

/* Each sample represents an equal share of the entries, and is taken from the middle of that
 * share. */
static uint64_t estimate_rows(struct counted_map *e, uint64_t samples)
{
    struct counted_map_cursor p;
    double sum = 0;
    if (!e->depth) return 0;
    if (samples > e->count) samples = e->count;
    double share = (double)e->count / (double)samples;
    for (uint64_t i = 0; i < samples; i++) {
        if (!counted_map_at(e, (uint64_t)(((double)i + 0.5) * share), &p)) return 0;
        double size = (double)(varint_size(p.key.size) + p.key.size + varint_size(p.value.size) +
                               p.value.size);
        double part_of_run = size / (double)p.level[e->depth].run.size;
        sum += size + part_of_run * (KEYS_SUB_HEAD + 4 + OBJECT_ROW_OVERHEAD);
    }
    return (uint64_t)(sum * share);
}

uint64_t collection_bytes(struct view *v, const struct object *o, uint64_t samples)
{
    struct collection c;
    uint64_t bytes = o->string.size;
    if (!o->objid || object_type_is_extension(o->type)) return bytes + o->element_bytes;
    if (samples == 0 || samples >= o->count) return bytes + bytes_of_rows(v, o);
    collection_open(v, o, &c);
    for (unsigned i = 0; i < value_type_of(o->type)->maps; i++)
        bytes += estimate_rows(&c.map[i], samples);
    collection_end(&c);
    return bytes;
}

/* ---- copying ---- */

static bool measure_row(void *ctx, struct bytes key, struct bytes value)
{
    size_t *size = ctx, name = key.size - KEYS_SUB_HEAD;
    *size += varint_size(name) + name + varint_size(value.size) + value.size;
    return *size <= COMMAND_VALUE_MAX;
}

static bool copy_row(void *ctx, struct bytes key, struct bytes value)
{
    buf_blob(ctx, keys_suffix(key, KEYS_SUB_HEAD));
    buf_blob(ctx, value);
    return true;
}

/* Appends every row of the object to `rows` as two blobs: name and value. Each cache miss restarts
 * the command, so a first pass loads and measures all rows before the second pass copies them.
 * Returns false after a cache miss or an error reply. */
static bool read_rows(struct view *v, const struct object *o, struct buf *rows, struct reply *out)
{
    struct buf lo = {0}, hi = {0};
    size_t size = 0;
    keys_sub(&lo, o->slot, o->objid, (struct bytes){0});
    keys_sub(&hi, o->slot, o->objid + 1, (struct bytes){0});
    uint64_t work = v->work;
    enum view_result end = view_range(v, buf_bytes(&lo), buf_bytes(&hi), false, measure_row, &size);
    if (end == VIEW_FOUND) reply_failf(out, FAILURE_LIMIT, COLLECTION_TEXT_COPY);
    if (end == VIEW_ABSENT) {
        v->work = work; /* charge the work of only one pass */
        (void)buf_reserve(rows, size);
        end = view_range(v, buf_bytes(&lo), buf_bytes(&hi), false, copy_row, rows);
    }
    buf_deinit(&lo);
    buf_deinit(&hi);
    return end == VIEW_ABSENT;
}

/* Run ids are local to their object, so a copy can reuse the runs unchanged. */
#define COPY_NS 250 /* approximate cost of copying one element */

bool collection_copy(struct view *v, const struct object *from, const struct object *to,
                     struct reply *out)
{
    if (from->maps && !view_work(v, from->count * COPY_NS)) return false;
    struct buf rows = {0}, key = {0}, heads = buf_copy(from->string);
    struct object o = *from;
    bool ok = !from->objid || read_rows(v, from, &rows, out);
    if (ok) {
        o.slot = to->slot;
        o.key = to->key;
        o.string = buf_bytes(&heads);
        if (o.objid) o.objid = view_new_objid(v);
        object_put_collection(v, to, &o);
    }
    struct reader r = reader_of(buf_bytes(&rows));
    while (ok && reader_remaining(&r)) {
        keys_sub(&key, o.slot, o.objid, reader_blob(&r));
        view_put(v, buf_bytes(&key), reader_blob(&r));
    }
    buf_deinit(&rows);
    buf_deinit(&key);
    buf_deinit(&heads);
    return ok;
}
