/* Damage in the store is found before somebody needs what it hides: all sorted files are read with
 * their checksums, again and again, about once a day, slowly. A read that failed has it look at all
 * of them at once.
 *
 * Of what is damaged the whole file goes, and with it every replica here that has keys in it is
 * rebuilt from a peer (rebuild.c). First their leaderships go; once all of them could do without
 * what they have, the store lets go of the file and of all that they have, in one step
 * (shard_mend). Where some group has no other replica the file stays, and what can be read of it is
 * served. */
#include "node/groups/groups.h"
#include "base/mem.h"

#define PASS_DURATION (86400ull * 1000 * MS) /* for all files */
#define PAUSE_MAX     (600ull * 1000 * MS)
#define RATE          (8u << 20)  /* bytes a second, while it reads; */
#define RATE_URGENT   (64u << 20) /* ... because something could not be read */
#define REPAIR_DELAY  (3000 * MS) /* all have said by then what they doubt */
#define REPAIR_RETRY  (10000 * MS)

struct scrub {
    struct node *node;
    struct io_work work;
    bool busy, urgent;
    bool needs_repair; /* damage was found, and is there yet */
    uint64_t at, repair_at;
    /* the call under way */
    uint64_t cursor, size, rate;
    struct engine_damage damage;
    struct shard_loss *loss;
    uint32_t loss_count;
    int result;
};

void scrub_init(struct node *n)
{
    n->scrub = mem_zalloc(sizeof *n->scrub);
    n->scrub->node = n;
    n->scrub->at = io_now(n->io) + io_random(n->io) % PAUSE_MAX;
}

void scrub_free(struct node *n)
{
    buf_deinit(&n->scrub->damage.lo);
    buf_deinit(&n->scrub->damage.hi);
    mem_free(n->scrub->loss);
    mem_free(n->scrub);
}

void node_scrub(struct node *n)
{
    if (n->scrub->urgent) return;
    n->scrub->urgent = true;
    n->scrub->cursor = 0;
    n->scrub->at = n->now;
}

/* ---- looking ---- */

static void scan_run(void *ctx) /* off the reactor */
{
    struct scrub *s = ctx;
    struct engine *e = s->node->config.engine;
    buf_clear(&s->damage.lo);
    buf_clear(&s->damage.hi);
    s->size = e->ops->scrub(e, &s->cursor, s->rate, &s->damage);
}

/* Every replica here that may have keys in the damaged file. */
static void mark_damaged(struct scrub *s)
{
    struct node *n = s->node;
    uint16_t lo = be16_get(s->damage.lo.data), hi = be16_get(s->damage.hi.data);
    if (!s->needs_repair) s->repair_at = n->now + REPAIR_DELAY;
    s->needs_repair = true;
    node_log(n, LOG_LEVEL_ERROR, "%s", s->damage.description);
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        if (!g->px || g->dropping || g->slot_lo > hi || g->slot_hi <= lo) continue;
        g->damaged = true;
        group_rebuild(g, s->damage.description);
    }
}

static void scan_done(void *ctx)
{
    struct scrub *s = ctx;
    struct node *n = s->node;
    node_begin_event(n);
    s->busy = false;
    if (s->damage.hi.size >= 2 && s->damage.lo.size >= 2) mark_damaged(s);
    if (!s->cursor) s->urgent = false;
    uint64_t total_bytes = n->config.engine->ops->disk_bytes(n->config.engine), pause = PAUSE_MAX;
    if (s->cursor && total_bytes > s->size)
        pause = PASS_DURATION / (total_bytes / (s->size + 1) + 1);
    s->at = n->now + (s->urgent ? 0 : pause < PAUSE_MAX ? pause : PAUSE_MAX);
}

/* ---- mending ---- */

/* Nothing here uses its state, and others have it. */
static bool may_discard(struct group *g)
{
    if (!paxos_installing(g->px) || (g->suspect && g->no_successor)) return false;
    if (g->installing || g->lifecycle_pending || group_has_unflushed_merge(g)) return false;
    return !g->shard || !layers_flushing(g->shard->layers);
}

static void repair_run(void *ctx)
{
    struct scrub *s = ctx;
    s->result = shard_repair(s->node->config.engine, s->loss, s->loss_count);
}

static void repair_done(void *ctx)
{
    struct scrub *s = ctx;
    struct node *n = s->node;
    node_begin_event(n);
    s->busy = false;
    if (s->result < 0) {
        node_log(n, LOG_LEVEL_ERROR,
                 "the store cannot let go of what is damaged: %s; it is tried again",
                 strerror(-s->result));
        return;
    }
    s->needs_repair = false;
    if (s->result > 0) {
        node_log(n, LOG_LEVEL_WARN, "the node starts again, without what is damaged in its store");
        n->restart_requested = true;
        return;
    }
    for (uint32_t i = 0; i < n->group_count; i++) n->group[i]->damaged = false;
}

static void repair(struct scrub *s)
{
    struct node *n = s->node;
    s->repair_at = n->now + REPAIR_RETRY / 20;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        if (!g->damaged || !g->px || may_discard(g)) continue;
        group_rebuild(
            g, s->damage.description); /* it may have got a snapshot meanwhile, into this store */
        return;
    }
    s->loss = mem_realloc(s->loss, (n->group_count + 1) * sizeof *s->loss);
    s->loss_count = 0;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        if (!g->damaged || !g->px) continue;
        shard_free(g->shard);
        g->shard = NULL;
        s->loss[s->loss_count++] = (struct shard_loss){g->id, paxos_chosen(g->px)};
    }
    s->repair_at = n->now + REPAIR_RETRY;
    s->busy = true;
    s->work = (struct io_work){.run = repair_run, .done = repair_done, .ctx = s};
    io_work(n->io, &s->work);
}

void scrub_tick(struct node *n)
{
    struct scrub *s = n->scrub;
    const struct engine *e = n->config.engine;
    if (s->busy || !n->active || n->restart_requested || !e || !e->ops->scrub) return;
    if (s->needs_repair && !s->urgent && node_due(n, s->repair_at)) {
        repair(s);
    } else if (node_due(n, s->at)) {
        s->busy = true;
        s->rate = s->urgent ? RATE_URGENT : RATE;
        s->work = (struct io_work){.run = scan_run, .done = scan_done, .ctx = s, .batch = true};
        io_work(n->io, &s->work);
    }
}
