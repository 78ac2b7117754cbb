/* A table is filled on a pool thread from a pinned state. That state lacks the pending writes, so
 * the fill first starts a backlog of the field's writes, and then waits until all earlier ones are
 * applied. The backlog is replayed on pool threads too, until little of it is left.
 *
 * Compaction is another fill, during which the old table still serves. A node runs one fill at a
 * time. */
#include "ext/search/node/code_cache.h"
#include "base/mem.h"
#include "node/core/memory_budget.h"
#include "node/replica/background.h"
#include "ext/search/anchor.h"
#include "ext/search/catalog_access.h"
#include "ext/search/code_table.h"
#include "shard/effects.h"
#include "shard/key_layout.h"

#define BUDGET_DIVISOR 4 /* All tables together may use this part of the memory budget. */
/* A fill leaves this part free below the admission limit, because writes slow down above that. */
#define HEADROOM_DIVISOR     8
#define INLINE_BACKLOG_BYTES (64u << 10)
#define REPLAYS_MAX          16 /* A fill that cannot catch up with the writes fails. */
#define RETRY_NS             (10000 * MS)

struct shared_table {
    struct code_table *table;
    uint32_t references; /* from its field, and from holds */
};

struct cached_field {
    struct list link; /* in cache->fields */
    struct code_cache *cache;
    struct code_field id;
    struct shared_table *shared; /* NULL if the field has no table */
    struct list queue_link;      /* in all->wanted, or unlinked */
    uint64_t vectors;            /* the expected size of the table */
    uint64_t retry_at;           /* No fill starts before this time. */
};

struct code_cache {
    struct code_cache_state latest; /* for evaluations on the event loop */
    struct list link;               /* in all->caches */
    struct code_caches *all;
    struct group *group;
    struct list fields;
    uint32_t references; /* from the group, and from holds */
    uint32_t drops;      /* counts the events that may have ended indexes */
};

struct fill {
    struct code_caches *all;
    struct cached_field *field; /* NULL once the fill is cancelled */
    _Atomic bool cancelled;
    uint64_t after_position; /* Writes up to here may be missing from the backlog. */
    struct buf backlog;      /* position:8, anchor:2, key blob, code blob */
    uint32_t reads;          /* the number of background reads that have started */
    /* The rest belongs to the pool thread while a read runs. */
    struct code_field id;
    uint16_t slot_lo, slot_hi;
    uint64_t position; /* of the state from which the rows were read */
    size_t bytes_max;
    struct code_table *table;
    const struct layers_pin *pin;
    struct buf value, replayed;
    bool sealed;
};

struct code_caches {
    struct node *node;
    struct list caches, wanted;
    struct fill *fill; /* NULL if none is running */
    uint64_t fills, refusals;
};

/* ---- fields and their tables ---- */

static void table_release(struct shared_table *t)
{
    if (!t || --t->references) return;
    code_table_free(t->table);
    mem_free(t);
}

static void fill_free(struct fill *fill)
{
    if (fill->table) code_table_free(fill->table);
    buf_deinit(&fill->backlog), buf_deinit(&fill->replayed);
    fill->all->fill = NULL;
    mem_free(fill);
}

static struct fill *fill_of(const struct cached_field *f)
{
    struct fill *fill = f->cache->all->fill;
    return fill && fill->field == f ? fill : NULL;
}

static void drop_table(struct cached_field *f)
{
    struct fill *fill = fill_of(f);
    if (fill && !fill->reads) {
        fill_free(fill);
    } else if (fill) {
        fill->field = NULL;
        fill->cancelled = true;
    }
    table_release(f->shared);
    f->shared = NULL;
    list_remove(&f->queue_link);
}

/* Leaves the field without a table for a while, usually for lack of memory. */
static void refuse(struct cached_field *f)
{
    drop_table(f);
    f->retry_at = f->cache->all->node->now + RETRY_NS;
    f->cache->all->refusals++;
}

static void field_free(struct cached_field *f)
{
    drop_table(f);
    list_remove(&f->link);
    mem_free(f);
}

/* The body may free `f`. */
#define FIELD_FOR_EACH(c, f)                                                                       \
    for (struct cached_field *f = LIST_OF((c)->fields.next, struct cached_field, link), *f##_next; \
         &f->link != &(c)->fields &&                                                               \
         (f##_next = LIST_OF(f->link.next, struct cached_field, link));                            \
         f = f##_next)

static struct cached_field *field_find(const struct code_cache *c, uint32_t index, uint8_t field)
{
    FIELD_FOR_EACH (c, f)
        if (f->id.index == index && f->id.field == field) return f;
    return NULL;
}

/* Records a search of the field, and requests a table if it has none or a worn one. */
static struct cached_field *note_search(struct code_cache *c, const struct code_field *id,
                                        uint64_t vectors)
{
    struct cached_field *f = field_find(c, id->index, id->field);
    if (!f) {
        f = mem_alloc(sizeof *f);
        *f = (struct cached_field){.cache = c, .id = *id};
        list_init(&f->queue_link);
        list_push(&c->fields, &f->link);
    }
    f->vectors = vectors;
    bool needs_fill = !f->shared || code_table_is_worn(f->shared->table, 1);
    if (needs_fill && !fill_of(f) && list_empty(&f->queue_link) && c->all->node->now >= f->retry_at)
        list_push(&c->all->wanted, &f->queue_link);
    return f;
}

struct totals {
    uint64_t tables, vectors;
    size_t bytes;
    struct cached_field *largest;
};

static struct totals totals_of(const struct code_caches *all)
{
    struct totals t = {0};
    size_t most = 0;
    for (struct list *i = all->caches.next; i != &all->caches; i = i->next)
        FIELD_FOR_EACH (LIST_OF(i, struct code_cache, link), f) {
            if (!f->shared) continue;
            struct code_table_size size = code_table_size(f->shared->table);
            t.tables++, t.vectors += size.live, t.bytes += size.bytes;
            if (size.bytes > most) most = size.bytes, t.largest = f;
        }
    return t;
}

static size_t bytes_max(const struct code_caches *all)
{
    uint64_t budget = all->node->config.budget_bytes;
    return budget ? budget / BUDGET_DIVISOR : SIZE_MAX;
}

/* ---- filling ---- */

static bool fill_row(void *ctx, struct bytes row, struct bytes code)
{
    struct fill *fill = ctx;
    struct code_key key;
    uint32_t index;
    uint8_t field;
    if (rows_parse_code(row, &key.anchor, &index, &field, &key.key))
        code_table_fill(fill->table, key, code);
    return !fill->cancelled && code_table_size(fill->table).bytes <= fill->bytes_max;
}

static enum view_result pin_get(void *ctx, struct bytes key, struct bytes *value)
{
    struct fill *fill = ctx;
    buf_clear(&fill->value);
    enum engine_result r = layers_pin_fetch(fill->pin, key, &fill->value);
    if (r == ENGINE_FOUND) *value = buf_bytes(&fill->value);
    return r == ENGINE_FOUND ? VIEW_FOUND : r == ENGINE_ABSENT ? VIEW_ABSENT : VIEW_MISS;
}

/* Returns false after a read error. Leaves the table unsealed if fill_row has stopped the scan. */
static bool read_rows(struct fill *fill)
{
    struct view v;
    struct index_rows rows = {.view = &v, .id = fill->id.index};
    struct buf lo = {0}, hi = {0};
    enum engine_result result = ENGINE_ABSENT;
    view_init(&v);
    view_begin(&v, &(struct view_source){pin_get, NULL, fill}, 0, 0, 0, fill->slot_lo,
               fill->slot_hi);
    for (struct anchor a = {.end = v.slot_lo}; result == ENGINE_ABSENT && anchor_next(&rows, &a);) {
        anchor_put_head(&lo, a.slot, rows.id, ROW_CODE), buf_u8(&lo, fill->id.field);
        anchor_put_head(&hi, a.slot, rows.id, ROW_CODE), buf_u8(&hi, (uint8_t)(fill->id.field + 1));
        result = layers_pin_range(fill->pin, buf_bytes(&lo), buf_bytes(&hi), fill_row, fill);
    }
    bool failed = v.missed || result == ENGINE_E_IO;
    fill->sealed = !failed && result == ENGINE_ABSENT;
    if (fill->sealed) code_table_seal(fill->table, CODE_EXACT_MAX);
    rows_close(&rows), view_deinit(&v);
    buf_deinit(&lo), buf_deinit(&hi), buf_deinit(&fill->value);
    return !failed;
}

static void replay(struct fill *fill, struct buf *backlog)
{
    for (struct reader r = reader_of(buf_bytes(backlog)); reader_remaining(&r);) {
        uint64_t position = reader_u64(&r);
        struct code_key key = {reader_u16(&r)};
        key.key = reader_blob(&r);
        struct bytes code = reader_blob(&r);
        if (position > fill->position) code_table_write(fill->table, key, code, position);
    }
    buf_deinit(backlog);
}

static bool fill_run(void *ctx, const struct layers_pin *pin) /* on a pool thread */
{
    struct fill *fill = ctx;
    fill->pin = pin;
    if (!fill->sealed) return read_rows(fill);
    replay(fill, &fill->replayed);
    return true;
}

static void fill_done(void *ctx, enum read_result result)
{
    struct fill *fill = ctx;
    struct cached_field *f = fill->field;
    bool behind = fill->backlog.size > INLINE_BACKLOG_BYTES;
    if (!f) return fill_free(fill);
    if (result != READ_DONE || !fill->sealed || (behind && fill->reads > REPLAYS_MAX)) {
        refuse(f);
    } else if (behind) {
        buf_move(&fill->replayed, &fill->backlog);
        fill->reads++;
        return replica_read(f->cache->group, fill_run, fill_done, fill);
    } else {
        replay(fill, &fill->backlog);
        table_release(f->shared);
        f->shared = mem_dup(&(struct shared_table){fill->table, 1}, sizeof *f->shared);
        fill->table = NULL;
        fill->all->fills++;
    }
    fill_free(fill);
}

/* Returns the bytes that a new table may use, or 0 if that is less than `needed`. */
static size_t room_for(struct code_caches *all, size_t needed)
{
    size_t used = totals_of(all).bytes, most = bytes_max(all);
    uint64_t headroom = all->node->config.budget_bytes / HEADROOM_DIVISOR;
    if (used >= most || needed > most - used || !budget_has(all->node, needed + headroom)) return 0;
    return most - used - needed > headroom && headroom ? needed + headroom : most - used;
}

static void fill_start(struct code_caches *all, struct cached_field *f)
{
    struct shard *s = f->cache->group->shard;
    size_t needed = f->vectors * code_table_vector_bytes(&f->id.spec);
    size_t room = room_for(all, needed);
    if (!room && f->shared) { /* the worn table makes room for its replacement */
        drop_table(f);
        room = room_for(all, needed);
    }
    if (!room) return refuse(f);
    all->fill = mem_alloc(sizeof *all->fill);
    *all->fill = (struct fill){.all = all,
                               .field = f,
                               .after_position = s->written_high,
                               .id = f->id,
                               .slot_lo = s->slot_lo,
                               .slot_hi = s->slot_hi,
                               .bytes_max = room,
                               .table = code_table_new(&f->id.spec, prng_u64(&all->node->random))};
}

void code_caches_tick(struct code_caches *all)
{
    struct totals t = totals_of(all);
    if (t.largest && (t.bytes > bytes_max(all) || !budget_available(all->node))) refuse(t.largest);
    for (struct list *i; !all->fill && (i = list_pop(&all->wanted));)
        fill_start(all, LIST_OF(i, struct cached_field, queue_link));
    struct fill *fill = all->fill;
    if (!fill || fill->reads) return;
    struct group *g = fill->field->cache->group;
    if (g->shard->applied < fill->after_position) return;
    fill->position = g->shard->applied;
    fill->reads++;
    replica_read(g, fill_run, fill_done, fill);
}

/* ---- writes ---- */

static void write_code(struct cached_field *f, struct code_key key, struct bytes code)
{
    uint64_t position = f->cache->group->shard->written_high;
    struct fill *fill = fill_of(f);
    if (f->shared) code_table_write(f->shared->table, key, code, position);
    if (fill) {
        buf_u64(&fill->backlog, position), buf_u16(&fill->backlog, key.anchor);
        buf_blob(&fill->backlog, key.key), buf_blob(&fill->backlog, code);
    }
    if (fill && fill->backlog.size > bytes_max(f->cache->all) / 4) refuse(f);
    /* Only searches request compaction, so a table that nobody searches ends here. */
    if (!fill && f->shared && code_table_is_worn(f->shared->table, 4)) drop_table(f);
}

static void forget_dropped_indexes(struct code_cache *c, struct bytes row)
{
    struct catalog catalog;
    struct catalog_entry e;
    bool valid = catalog_decode(row, &catalog);
    c->drops++;
    FIELD_FOR_EACH (c, f)
        if (!valid || !catalog_find_id(&catalog, f->id.index, &e) || (e.dropped_ms && !e.replaced))
            field_free(f);
}

void code_cache_written(struct code_cache *c, struct bytes effects)
{
    struct effect e;
    if (list_empty(&c->fields) && c->references == 1) return;
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;) {
        bool is_row = e.op == EFFECT_PUT || e.op == EFFECT_DEL;
        struct bytes value = e.op == EFFECT_PUT ? e.value : (struct bytes){0};
        struct cached_field *f;
        struct code_key key;
        struct code_field id;
        if (!is_row || e.key.size < 3) continue;
        if (e.key.data[2] == KEYS_INDEX_CATALOG) forget_dropped_indexes(c, value);
        if (rows_parse_code(e.key, &key.anchor, &id.index, &id.field, &key.key) &&
            (f = field_find(c, id.index, id.field)))
            write_code(f, key, value);
    }
}

/* ---- searches ---- */

static const struct code_table *latest_get(struct code_cache_state *s, const struct code_field *id,
                                           uint64_t vectors)
{
    struct cached_field *f = note_search(LIST_OF(s, struct code_cache, latest), id, vectors);
    return f->shared ? f->shared->table : NULL;
}

void code_cache_prepare_view(struct code_cache *c, struct view *v)
{
    if (v->leader.locks)
        v->index_state_cache = &c->latest; /* a follower read sees no pending writes */
}

/* The tables of a search on a pool thread. */
struct hold {
    struct leader_hold base;
    struct code_cache_state state;
    struct code_cache *cache;
    uint32_t drops;             /* as of the pin */
    struct code_field searched; /* written by the pool thread; zero if no field was searched */
    uint64_t vectors;
    uint32_t count;
    struct {
        struct code_field id;
        struct shared_table *shared;
    } table[];
};

static const struct code_table *hold_get(struct code_cache_state *s, const struct code_field *id,
                                         uint64_t vectors)
{
    struct hold *h = LIST_OF(s, struct hold, state);
    h->searched = *id, h->vectors = vectors;
    for (uint32_t i = 0; i < h->count; i++)
        if (h->table[i].id.index == id->index && h->table[i].id.field == id->field)
            return h->table[i].shared->table;
    return NULL;
}

static void cache_release(struct code_cache *c)
{
    if (!--c->references) mem_free(c);
}

static void hold_release(struct leader_hold *base)
{
    struct hold *h = LIST_OF(base, struct hold, base);
    if (h->cache->drops == h->drops && h->searched.spec.dimensions)
        (void)note_search(h->cache, &h->searched, h->vectors);
    for (uint32_t i = 0; i < h->count; i++) table_release(h->table[i].shared);
    cache_release(h->cache);
    mem_free(h);
}

struct leader_hold *code_cache_pin_view(struct code_cache *c, struct view *v)
{
    uint64_t position = c->group->shard->applied;
    size_t fields = 0;
    FIELD_FOR_EACH (c, f) fields++;
    struct hold *h = mem_alloc(sizeof *h + fields * sizeof *h->table);
    *h = (struct hold){{hold_release}, {position, hold_get}, c, c->drops};
    c->references++;
    FIELD_FOR_EACH (c, f) {
        if (!f->shared) continue;
        f->shared->references++;
        h->table[h->count].id = f->id;
        h->table[h->count++].shared = f->shared;
    }
    v->index_state_cache = &h->state;
    return &h->base;
}

/* ---- lifetimes ---- */

struct code_cache *code_cache_open(struct code_caches *all, struct group *g)
{
    struct code_cache *c = mem_alloc(sizeof *c);
    *c = (struct code_cache){{CODE_POSITION_LATEST, latest_get}, .all = all, g, .references = 1};
    list_init(&c->fields);
    list_push(&all->caches, &c->link);
    return c;
}

void code_cache_clear(struct code_cache *c)
{
    c->drops++;
    FIELD_FOR_EACH (c, f) field_free(f);
}

void code_cache_close(struct code_cache *c)
{
    code_cache_clear(c);
    list_remove(&c->link);
    cache_release(c);
}

struct code_caches *code_caches_new(struct node *n)
{
    struct code_caches *all = mem_zalloc(sizeof *all);
    all->node = n;
    list_init(&all->caches), list_init(&all->wanted);
    return all;
}

void code_caches_free(struct code_caches *all)
{
    mem_free(all);
}

void code_caches_put_info(const struct code_caches *all, struct fields *out)
{
    struct totals t = totals_of(all);
    fields_u64(out, "vector_cache_fields", t.tables);
    fields_u64(out, "vector_cache_vectors", t.vectors);
    fields_u64(out, "vector_cache_bytes", t.bytes);
    fields_u64(out, "vector_cache_fills", all->fills);
    fields_u64(out, "vector_cache_refusals", all->refusals);
}
