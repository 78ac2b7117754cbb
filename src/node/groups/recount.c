#include "node/groups/recount.h"
#include "base/mem.h"
#include "node/replica/replica.h"
#include "redis/encoding/collection.h"
#include "shard/effects.h"

#define JOB_SLOTS        256
#define STEP_ROWS        8192
#define STEP_BYTES       (8u << 20)
#define STEP_COLLECTIONS 16 /* their meta rows are read again on the event loop */
#define SEARCH_INTERVAL  (1000 * MS)

struct slot_count {
    uint16_t slot;
    uint8_t db;
    bool incomplete;    /* a locked collection could not be measured, so the slot stays inexact */
    int64_t correction; /* the bytes found so far, minus the bytes that were counted */
};

struct measured {
    uint32_t owner; /* index in recount.slot */
    struct buf key;
    uint64_t objid, count, element_bytes;
};

/* The pool thread owns the struct while `running` is set. */
struct recount {
    struct node *node;
    uint64_t search_at;
    uint32_t next_group;
    struct io_work work;
    bool running, failed;

    struct group *group; /* NULL: there is no job */
    uint32_t term;
    uint16_t slot_hi;
    uint64_t inexact_changes;
    uint64_t position; /* of the job's last corrections; 0 until they are logged */
    struct layers_pin *pin;
    struct slot_count slot[JOB_SLOTS];
    uint32_t slots, at;
    struct buf from; /* the next row of slot[at]; empty at its start */

    uint64_t rows, bytes; /* read in this step */
    struct measured measured[STEP_COLLECTIONS];
    uint32_t measured_count;
    struct buf metas;   /* the meta rows of `measured`, as pairs of blobs */
    struct buf *values; /* the rows that a measurement has borrowed */
    size_t value_count;
};

void recount_init(struct node *n)
{
    n->replicas.limits.recount = mem_zalloc(sizeof(struct recount));
    n->replicas.limits.recount->node = n;
}

static void job_end(struct recount *x)
{
    layers_pin_free(x->pin);
    x->pin = NULL;
    x->group = NULL;
    x->search_at = 0;
}

void recount_free(struct node *n)
{
    struct recount *x = n->replicas.limits.recount;
    job_end(x);
    for (int i = 0; i < STEP_COLLECTIONS; i++) buf_deinit(&x->measured[i].key);
    buf_deinit(&x->from), buf_deinit(&x->metas);
    mem_free(x->values);
    mem_free(x);
}

/* ---- on a pool thread ---- */

static bool step_is_spent(const struct recount *x)
{
    return x->rows >= STEP_ROWS || x->bytes >= STEP_BYTES || x->measured_count == STEP_COLLECTIONS;
}

static bool add_key(void *ctx, struct bytes row, struct bytes value)
{
    struct recount *x = ctx;
    struct object o;
    if (step_is_spent(x)) return buf_append_bytes(&x->from, row), false;
    x->rows++, x->bytes += row.size + value.size;
    if (!object_decode(row, value, &o)) return true;
    x->slot[x->at].correction += (int64_t)o.live_bytes;
    if (!o.maps || !o.objid || o.element_bytes) return true;
    x->measured[x->measured_count++].owner = x->at;
    buf_blob(&x->metas, row), buf_blob(&x->metas, value);
    return true;
}

static enum view_result pinned_get(void *ctx, struct bytes key, struct bytes *value)
{
    struct recount *x = ctx;
    x->values = mem_realloc(x->values, (x->value_count + 1) * sizeof *x->values);
    struct buf *copy = &x->values[x->value_count++];
    *copy = (struct buf){0};
    x->failed |= layers_pin_fetch(x->pin, key, copy) != ENGINE_FOUND;
    *value = buf_bytes(copy);
    return x->failed ? VIEW_MISS : VIEW_FOUND;
}

static void measure_collections(struct recount *x)
{
    struct reader r = reader_of(buf_bytes(&x->metas));
    struct view v;
    struct object o;
    view_init(&v);
    for (struct measured *m = x->measured; m < x->measured + x->measured_count; m++) {
        struct bytes row = reader_blob(&r);
        (void)object_decode(row, reader_blob(&r), &o);
        view_begin(&v, &(struct view_source){.get = pinned_get, .ctx = x}, 0, 0, 1, 0, SLOT_COUNT);
        buf_clear(&m->key);
        buf_append_bytes(&m->key, o.key);
        m->objid = o.objid, m->count = o.count;
        m->element_bytes = collection_measure(&v, &o);
        while (x->value_count) buf_deinit(&x->values[--x->value_count]);
    }
    view_deinit(&v);
}

static void step_run(void *ctx)
{
    struct recount *x = ctx;
    struct buf lo = {0}, hi = {0};
    x->rows = x->bytes = 0;
    buf_clear(&x->metas);
    while (x->at < x->slots && !step_is_spent(x) && !x->failed) {
        const struct slot_count *c = &x->slot[x->at];
        keys_kind(&lo, c->slot, keys_meta_kind(c->db));
        keys_kind(&hi, c->slot, keys_meta_kind(c->db) + 1);
        if (x->from.size) buf_clear(&lo), buf_append_bytes(&lo, buf_bytes(&x->from));
        buf_clear(&x->from);
        enum engine_result end =
            layers_pin_range(x->pin, buf_bytes(&lo), buf_bytes(&hi), add_key, x);
        x->failed = end != ENGINE_FOUND && end != ENGINE_ABSENT;
        x->at += end == ENGINE_ABSENT;
    }
    measure_collections(x);
    buf_deinit(&lo), buf_deinit(&hi);
}

/* ---- on the event loop ---- */

static void step_done(void *ctx)
{
    struct recount *x = ctx;
    node_begin_event(x->node);
    x->running = false;
}

static void step_start(struct recount *x)
{
    x->running = true;
    x->measured_count = 0;
    x->work = (struct io_work){.run = step_run, .done = step_done, .ctx = x};
    io_work(x->node->io, &x->work);
}

/* The collection may have changed since it was measured, so its size is scaled. */
static void store_size(struct recount *x, struct view *v, const struct measured *m)
{
    struct object o;
    v->db = x->slot[m->owner].db;
    if (locks_conflict(&x->group->locks, buf_bytes(&m->key), LOCK_EXCLUSIVE)) {
        x->slot[m->owner].incomplete = true;
        return;
    }
    struct view_mark before = view_mark(v);
    if (object_get(v, buf_bytes(&m->key), &o) == OBJECT_MISSED) return;
    /* An expired key is left to the sweep, which notifies subscribers and client caches. */
    if (o.type == OBJECT_NONE) return view_rewind(v, before);
    if (o.objid != m->objid || o.element_bytes) return;
    struct object sized = o;
    sized.element_bytes = (uint64_t)((double)m->element_bytes * (double)o.count / (double)m->count);
    if (!sized.element_bytes) sized.element_bytes = 1;
    object_put_collection(v, &o, &sized);
}

static void write_results(void *ctx, struct view *v)
{
    struct recount *x = ctx;
    node_prepare_view(x->node, 0, v);
    v->events = 0;
    v->feed.notes = false;
    for (uint32_t i = 0; i < x->measured_count; i++) store_size(x, v, &x->measured[i]);
    for (uint32_t i = 0; x->at == x->slots && i < x->slots; i++)
        if (!x->slot[i].incomplete)
            view_recount(v, x->slot[i].db, x->slot[i].slot, x->slot[i].correction);
}

/* Logs the results of a step, and starts the next one. */
static void job_continue(struct recount *x)
{
    struct group *g = x->group;
    struct shard_task task = {write_results, x, .block = true};
    uint64_t position;
    if (!group_accepts_commands(g) || !group_can_write(g)) return;
    /* The corrections would follow a write that they omit. Applying that write ends the job. */
    if (g->shard->key_counts.inexact_pending) return;
    enum shard_result result =
        shard_evaluate(g->shard, &x->node->view, &task, group_time_ms(g), 0, &position);
    if (result != SHARD_DONE) {
        x->failed = result == SHARD_FAILED;
        if (!x->failed) job_end(x);
        return;
    }
    if (view_wrote(&x->node->view)) g->leadership.dirty = true, group_wake(g);
    if (x->at < x->slots) return step_start(x);
    x->position = position ? position : 1;
}

static void job_start(struct recount *x, struct group *g)
{
    const struct key_counts *counts = &g->shard->key_counts;
    x->group = g;
    x->term = g->term;
    x->slot_hi = g->shard->slot_hi;
    x->inexact_changes = counts->inexact_changes;
    x->pin = layers_pin_new(g->shard->layers);
    x->slots = x->at = 0;
    x->position = 0;
    x->failed = false;
    buf_clear(&x->from);
    for (uint8_t db = 0; db < counts->dbs; db++) {
        for (uint16_t slot = counts->slot_lo; slot < counts->slot_hi && x->slots < JOB_SLOTS;
             slot++) {
            struct key_counts_slot c = key_counts_at(counts, db, slot);
            if (c.inexact) x->slot[x->slots++] = (struct slot_count){slot, db, false, -c.bytes};
        }
    }
    step_start(x);
}

static void search(struct recount *x)
{
    struct node *n = x->node;
    x->search_at = n->now + SEARCH_INTERVAL;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[x->next_group++ % n->group_count];
        if (group_serves(g) && g->shard && !g->shard->sealed && g->shard->key_counts.inexact_slots)
            return job_start(x, g);
    }
}

/* A write without exact bytes, from a node that did not know the cluster version yet, invalidates
 * the corrections. */
static bool job_is_valid(const struct recount *x)
{
    const struct group *g = x->group;
    return group_serves(g) && g->shard && g->term == x->term && g->shard->slot_hi == x->slot_hi &&
           g->shard->key_counts.inexact_changes == x->inexact_changes;
}

void recount_tick(struct node *n)
{
    struct recount *x = n->replicas.limits.recount;
    if (x->running || node_cluster_version(n) < EFFECT_COUNT_BYTES_VERSION) return;
    if (x->group && (!job_is_valid(x) || (x->position && x->group->shard->applied >= x->position)))
        job_end(x);
    if (x->group && x->failed) {
        (void)rebuild_on_read_error(x->group);
        job_end(x);
        x->search_at = n->now + SEARCH_INTERVAL;
    }
    if (!x->group && n->now >= x->search_at)
        search(x);
    else if (x->group && !x->position)
        job_continue(x);
    if (x->group) node_schedule_tick(n, 0);
}
