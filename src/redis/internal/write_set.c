#include "redis/internal/write_set.h"
#include "redis/encoding/string_value.h"
#include "shard/access_table.h"
#include "shard/effects.h"
#include "shard/key_layout.h"
#include "redis/encoding/change.h"

#define STAGED_OBJECTS_MAX 1024 /* each staged object costs one read in the final entry */

bool write_set_valid(struct bytes effects)
{
    struct reader r = reader_of(effects);
    struct effect e;
    int more;
    while ((more = effects_next(&r, &e)) == 1)
        if (e.op > EFFECT_TRASH && e.op != EFFECT_COUNT && e.op != EFFECT_NOTE &&
            e.op != EFFECT_CLEAR && e.op != EFFECT_MODE)
            return false;
    return more == 0;
}

/* ---- mapping temporary ids ---- */

struct binding {
    struct view *v;
    const struct map *before; /* ids that earlier evaluations assigned while staging */
    struct map ids;
    struct buf key, value;
};

static void binding_deinit(struct binding *b)
{
    map_deinit(&b->ids);
    buf_deinit(&b->key);
    buf_deinit(&b->value);
}

static uint64_t bind(struct binding *b, uint64_t temp_id)
{
    void *id = map_get(b->before, temp_id);
    if (!id) id = map_get(&b->ids, temp_id);
    if (!id) map_put(&b->ids, temp_id, id = (void *)(uintptr_t)(view_new_objid(b->v) + 1));
    return (uintptr_t)id - 1;
}

/* Returns the temporary id of the new object that this row key or prefix belongs to, or 0 for any
 * other key. */
static uint64_t temp_id_of(struct bytes key)
{
    bool sub = key.size >= KEYS_SUB_HEAD && key.data[2] == KEYS_SUB;
    return sub && be64_get(key.data + 3) >= WRITE_SET_TEMP_ID_MIN ? be64_get(key.data + 3) : 0;
}

static struct bytes bind_key(struct binding *b, struct bytes key)
{
    if (!temp_id_of(key)) return key;
    keys_sub(&b->key, be16_get(key.data), bind(b, temp_id_of(key)),
             keys_suffix(key, KEYS_SUB_HEAD));
    return buf_bytes(&b->key);
}

static struct bytes bind_value(struct binding *b, struct bytes key, struct bytes value)
{
    struct object o;
    if (!object_decode(key, value, &o) || o.objid < WRITE_SET_TEMP_ID_MIN) return value;
    buf_clear(&b->value);
    object_encode(&b->value, &o, bind(b, o.objid));
    return buf_bytes(&b->value);
}

bool write_set_needs_objids(struct bytes effects)
{
    struct effect e;
    struct object o;
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;) {
        if (temp_id_of(e.key)) return true;
        if (e.op == EFFECT_PUT && object_decode(e.key, e.value, &o) &&
            o.objid >= WRITE_SET_TEMP_ID_MIN)
            return true;
    }
    return false;
}

/* A key that was created on another thread or node would otherwise be the first to be evicted. */
static void note_new_key(struct view *v, struct bytes row)
{
    struct access_table *t = v->eviction.access;
    if (t && keys_is_meta(row) && !keys_is_hidden_meta(row) &&
        !access_lookup(t, row, v->now_ms).known)
        access_touch(t, row, v->now_ms);
}

static void apply_effect(struct binding *b, const struct effect *e)
{
    struct bytes key = bind_key(b, e->key);
    struct group_mode mode;
    switch (e->op) {
    case EFFECT_PUT:
        note_new_key(b->v, key);
        view_put(b->v, key, bind_value(b, key, e->value));
        break;
    case EFFECT_DEL: view_del(b->v, key); break;
    case EFFECT_TRASH: view_trash(b->v, key); break;
    case EFFECT_CLEAR: view_clear(b->v, e->slot, e->slot_hi, e->dbs); break;
    case EFFECT_NOTE: view_note(b->v, key, e->value); break;
    case EFFECT_COUNT:
        if (e->slot >= b->v->slot_lo && e->slot < b->v->slot_hi)
            view_count(b->v, effect_count_change(e));
        break;
    case EFFECT_MODE:
        mode = effect_mode(e);
        view_set_mode(b->v, &mode);
        break;
    default: break; /* excluded by write_set_valid */
    }
}

/* ---- staging ---- */

static uint64_t effect_temp_id(const struct effect *e)
{
    return e->op == EFFECT_PUT || e->op == EFFECT_DEL ? temp_id_of(e->key) : 0;
}

static void staging_begin(struct view *v, struct write_set_staging *a, uint16_t slot,
                          uint64_t temp_id)
{
    SCOPED_BUF row = {0};
    uint64_t id = view_new_objid(v);
    map_put(&a->ids, temp_id, (void *)(uintptr_t)(id + 1));
    keys_staged(&row, slot, (uint64_t)v->now_ms + STAGED_STRING_TTL_MS, id);
    view_put(v, buf_bytes(&row), (struct bytes){0});
    buf_blob(&a->markers, buf_bytes(&row));
}

void write_set_stage(struct view *v, struct write_set_staging *a, struct bytes effects,
                     size_t bytes_max)
{
    struct binding b = {v, &a->ids};
    struct reader r = reader_of(bytes_of(effects.data + a->at, effects.size - a->at));
    struct effect e;
    while (!v->missed && v->effects.size < bytes_max && effects_next(&r, &e) == 1) {
        uint64_t temp_id = effect_temp_id(&e);
        if (temp_id && !map_get(&a->ids, temp_id) && a->ids.count < STAGED_OBJECTS_MAX)
            staging_begin(v, a, be16_get(e.key.data), temp_id);
        if (temp_id && map_get(&a->ids, temp_id)) apply_effect(&b, &e);
    }
    a->at = effects.size - reader_remaining(&r);
    binding_deinit(&b);
}

void write_set_staging_deinit(struct write_set_staging *a)
{
    map_deinit(&a->ids);
    buf_deinit(&a->markers);
}

/* Deletes the markers of the staged objects, so that they no longer expire. Returns false if a
 * marker has already expired; the others are then left to expire too. */
static bool staging_claim(struct view *v, const struct write_set_staging *a)
{
    struct bytes none;
    for (struct reader r = reader_of(buf_bytes(&a->markers)); reader_remaining(&r);)
        if (view_get(v, reader_blob(&r), &none) != VIEW_FOUND) return false;
    for (struct reader r = reader_of(buf_bytes(&a->markers)); reader_remaining(&r);)
        view_del(v, reader_blob(&r));
    return true;
}

bool write_set_apply(struct view *v, struct bytes effects)
{
    static const struct map none;
    struct binding b = {v, v->staged.write_set && staging_claim(v, v->staged.write_set)
                               ? &v->staged.write_set->ids
                               : &none};
    struct reader r = reader_of(effects);
    struct effect e;
    while (!v->missed && effects_next(&r, &e) == 1)
        if (!b.before->count || !map_get(b.before, effect_temp_id(&e))) apply_effect(&b, &e);
    binding_deinit(&b);
    if (v->changes.notes) change_describe_write_set(v, effects);
    return !v->missed;
}
