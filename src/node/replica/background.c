#include "node/replica/background.h"
#include "node/core/node_view.h"
#include "base/assert.h"
#include "base/mem.h"
#include "node/replica/leader_hooks.h"
#include "node/replica/replica.h"
#include "node/replica/disk_space.h"

/* ---- writes ---- */

bool replica_may_write(struct group *g, bool changes_keys)
{
    if (!group_accepts_commands(g) || !group_can_write(g)) return false;
    return !changes_keys || (!group_delays_deletes(g) && !shard_is_following(g->shard) &&
                             !leader_hooks_delay(g, NULL, false));
}

struct reply_barrier replica_end_write(struct group *g, bool changes_keys)
{
    struct reply_barrier barrier = group_barrier(g, g->shard->next, true);
    barrier.visible_position = g->shard->depends_on;
    if (changes_keys) replica_report_deletions(g, &g->node->view);
    replica_wrote(g, &(struct write_origin){0}, &barrier);
    return barrier;
}

struct write_run {
    const struct node *node;
    const struct leader_write *write;
};

static void write_run(void *ctx, struct view *v)
{
    const struct write_run *r = ctx;
    if (r->write->op) node_prepare_view(r->node, 0, v);
    v->changes.op = r->write->op;
    r->write->run(r->write->ctx, v);
}

enum shard_result replica_write(struct group *g, const struct leader_write *w,
                                struct reply_barrier *barrier)
{
    struct node *n = g->node;
    struct write_run run = {n, w};
    struct shard_task task = {write_run, &run, .block = w->block, .on_sealed = w->on_sealed,
                              .db = w->db};
    uint64_t position;
    ASSERT(w->admitted || !w->on_sealed);
    if (w->admitted ? !g->leading : !replica_may_write(g, w->op)) {
        n->view.refused = VIEW_RETRY_LATER;
        return SHARD_REFUSED;
    }
    enum shard_result result = shard_evaluate(g->shard, &n->view, &task, group_time_ms(g),
                                              prng_u64(&n->random), &position);
    if (result == SHARD_FAILED) (void)rebuild_on_read_error(g);
    if (result != SHARD_DONE || !view_wrote(&n->view)) return result;
    struct reply_barrier written = replica_end_write(g, w->op);
    if (barrier) *barrier = written;
    return SHARD_DONE;
}

/* ---- reads ---- */

struct background_read {
    struct list link; /* in node->replicas.reads */
    struct io_work work;
    struct group *group;
    struct layers_pin *pin;
    bool (*run)(void *ctx, const struct layers_pin *pin);
    void (*done)(void *ctx, enum read_result result);
    void *ctx;
    bool failed; /* written by the pool thread */
    bool stale;
};

static void read_run(void *ctx) /* on a pool thread */
{
    struct background_read *r = ctx;
    r->failed = !r->run(r->ctx, r->pin);
}

static void read_end(struct background_read *r, enum read_result result)
{
    list_remove(&r->link);
    layers_pin_free(r->pin);
    r->done(r->ctx, result);
    mem_free(r);
}

static void read_done(void *ctx)
{
    struct background_read *r = ctx;
    node_begin_event(r->group->node);
    if (r->stale) return read_end(r, READ_STALE);
    if (r->failed) (void)rebuild_on_read_error(r->group);
    read_end(r, r->failed ? READ_FAILED : READ_DONE);
}

void replica_read(struct group *g, bool (*run)(void *ctx, const struct layers_pin *pin),
                  void (*done)(void *ctx, enum read_result result), void *ctx)
{
    struct background_read *r = mem_alloc(sizeof *r);
    *r = (struct background_read){.work = {.run = read_run, .done = read_done, .ctx = r},
                                  .group = g,
                                  .pin = layers_pin_new(g->shard->layers),
                                  .run = run,
                                  .done = done,
                                  .ctx = ctx};
    list_push(&g->node->replicas.reads, &r->link);
    io_work(g->node->io, &r->work);
}

void replica_reads_invalidate(const struct group *g)
{
    const struct list *all = &g->node->replicas.reads;
    LIST_FOR_EACH (struct background_read, r, all, link) r->stale |= r->group == g;
}

void replica_reads_free(struct node *n)
{
    for (struct list *all = &n->replicas.reads; !list_empty(all);)
        read_end(LIST_OF(all->next, struct background_read, link), READ_STALE);
}
