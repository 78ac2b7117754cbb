#include "redis/internal/write_set.h"
#include "base/mutant.h"
#include "redis/encoding/string_value.h"
#include "shard/effects.h"
#include "shard/key_layout.h"

#define AHEAD_OBJECTS 1024 /* each costs a read in the end */

bool made_sound(struct bytes effects)
{
    struct reader r = reader_of(effects);
    struct effect e;
    int more;
    while ((more = effects_next(&r, &e)) == 1)
        if (e.op > EFFECT_TRASH && e.op != EFFECT_COUNT) return false;
    return more == 0;
}

/* ---- ids ---- */

struct binding {
    struct view *v;
    const struct map *before; /* ids that were given in earlier evaluations */
    struct map ids;
    struct buf key, value;
};

static void binding_deinit(struct binding *b)
{
    map_deinit(&b->ids);
    buf_deinit(&b->key), buf_deinit(&b->value);
}

static uint64_t bind(struct binding *b, uint64_t made)
{
    void *id = map_get(b->before, made);
    if (!id) id = map_get(&b->ids, made);
    if (!id) map_put(&b->ids, made, id = (void *)(uintptr_t)(view_new_objid(b->v) + 1));
    return (uintptr_t)id - 1;
}

/* Of the new object whose row, or prefix, this is. 0: it is no such. */
static uint64_t made_id(struct bytes key)
{
    bool sub = key.size >= KEYS_SUB_HEAD && key.data[2] == KEYS_SUB;
    return sub && be64_get(key.data + 3) >= MADE_OBJIDS ? be64_get(key.data + 3) : 0;
}

static struct bytes bind_key(struct binding *b, struct bytes key)
{
    if (!made_id(key)) return key;
    keys_sub(&b->key, be16_get(key.data), bind(b, made_id(key)), keys_user(key, KEYS_SUB_HEAD));
    return buf_bytes(&b->key);
}

static struct bytes bind_value(struct binding *b, struct bytes key, struct bytes value)
{
    struct object o;
    if (!object_decode(key, value, &o) || o.objid < MADE_OBJIDS) return value;
    buf_clear(&b->value);
    object_encode(&b->value, &o, bind(b, o.objid));
    return buf_bytes(&b->value);
}

bool made_needs_objids(struct bytes effects)
{
    struct effect e;
    struct object o;
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;) {
        if (made_id(e.key)) return true;
        if (e.op == EFFECT_PUT && object_decode(e.key, e.value, &o) && o.objid >= MADE_OBJIDS)
            return true;
    }
    return false;
}

static void take_effect(struct binding *b, const struct effect *e)
{
    struct bytes key = bind_key(b, e->key);
    switch (e->op) {
    case EFFECT_PUT: view_put(b->v, key, bind_value(b, key, e->value)); break;
    case EFFECT_DEL: view_del(b->v, key); break;
    case EFFECT_TRASH: view_trash(b->v, key); break;
    case EFFECT_COUNT:
        b->v->db = e->db;
        if (e->slot >= b->v->slot_lo && e->slot < b->v->slot_hi)
            view_count(b->v, e->slot, e->delta);
        break;
    default: break; /* made_sound */
    }
}

/* ---- ahead ---- */

static uint64_t row_of_made(const struct effect *e)
{
    return e->op == EFFECT_PUT || e->op == EFFECT_DEL ? made_id(e->key) : 0;
}

static void ahead_begin(struct view *v, struct made_ahead *a, uint16_t slot, uint64_t made)
{
    struct buf row = {0};
    uint64_t id = view_new_objid(v);
    map_put(&a->ids, made, (void *)(uintptr_t)(id + 1));
    keys_ahead(&row, slot, (uint64_t)v->now_ms + CONTENT_AHEAD_MS, id);
    view_put(v, buf_bytes(&row), (struct bytes){0});
    buf_blob(&a->rows, buf_bytes(&row));
    buf_deinit(&row);
}

void made_ahead_write(struct view *v, struct made_ahead *a, struct bytes effects, size_t most)
{
    struct binding b = {v, &a->ids};
    struct reader r = reader_of(bytes_of(effects.data + a->at, effects.size - a->at));
    struct effect e;
    while (!v->missed && v->effects.size < most && effects_next(&r, &e) == 1) {
        uint64_t made = row_of_made(&e);
        if (made && !map_get(&a->ids, made) && a->ids.count < AHEAD_OBJECTS)
            ahead_begin(v, a, be16_get(e.key.data), made);
        if (made && map_get(&a->ids, made)) take_effect(&b, &e);
    }
    a->at = effects.size - reader_left(&r);
    binding_deinit(&b);
}

void made_ahead_deinit(struct made_ahead *a)
{
    map_deinit(&a->ids);
    buf_deinit(&a->rows);
}

/* False: some of it has expired meanwhile, and the rest will. */
static bool ahead_claim(struct view *v, const struct made_ahead *a)
{
    struct bytes none;
    for (struct reader r = reader_of(buf_bytes(&a->rows)); reader_left(&r);)
        if (view_get(v, reader_blob(&r), &none) != VIEW_FOUND && !MUTANT(MUTANT_MADE_SWEPT))
            return false;
    for (struct reader r = reader_of(buf_bytes(&a->rows)); reader_left(&r);)
        view_del(v, reader_blob(&r));
    return true;
}

bool made_take(struct view *v, struct bytes effects)
{
    static const struct map none;
    struct binding b = {v, v->taken && ahead_claim(v, v->taken) ? &v->taken->ids : &none};
    struct reader r = reader_of(effects);
    struct effect e;
    while (!v->missed && effects_next(&r, &e) == 1)
        if (!b.before->count || !map_get(b.before, row_of_made(&e))) take_effect(&b, &e);
    binding_deinit(&b);
    return !v->missed;
}
