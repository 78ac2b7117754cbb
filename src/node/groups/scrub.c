/* Finds and repairs corruption in the storage engine before a client needs the data. A slow
 * background scan verifies the checksums of all sorted files about once a day. A failed read starts
 * a fast scan of all files.
 *
 * A corrupt file is deleted as a whole, and every local replica with keys in it is rebuilt from a
 * peer (rebuild.c). These replicas first give up their leaderships. Once all of them can do without
 * their data, the engine deletes the file and their data in one step (shard_repair). If one of the
 * groups has no other replica, the file is kept and its readable parts are served.
 *
 * INV-SCRUB-1: after a repair, no live replica record covers a slot of a deleted file. Splits,
 * merges and snapshots move slots between replicas while a repair waits, so the scrub remembers the
 * damaged slots, and finds their replicas again just before the repair.
 *
 * A repair never waits for a flush or a tombstone to succeed, because the corruption can be the
 * reason why they fail. */
#include "node/groups/groups.h"
#include "node/core/event_log.h"
#include "base/mem.h"

#define PASS_DURATION (86400ull * 1000 * MS) /* target duration of a scan of all files */
#define PAUSE_MAX     (600ull * 1000 * MS)
#define RATE          (8u << 20)  /* read rate in bytes per second */
#define RATE_URGENT   (64u << 20) /* read rate after a failed read */
#define REPAIR_DELAY  (3000 * MS) /* time for all nodes to report their suspect replicas */
#define REPAIR_RETRY  (10000 * MS)

struct scrub {
    struct node *node;
    struct io_work work;
    bool busy, urgent;
    bool needs_repair;                     /* corruption was found and is not yet repaired */
    uint8_t damaged_slots[SLOT_COUNT / 8]; /* a bit for each slot of the corrupt files */
    uint64_t at, repair_at;
    /* arguments and results of the running pool work */
    uint64_t cursor, size, rate;
    struct engine_damage damage;
    struct shard_loss *loss;
    uint32_t loss_count;
    int result;
};

void scrub_init(struct node *n)
{
    n->storage.scrub = mem_zalloc(sizeof *n->storage.scrub);
    n->storage.scrub->node = n;
    n->storage.scrub->at = io_now(n->io) + io_random(n->io) % PAUSE_MAX;
}

void scrub_free(struct node *n)
{
    buf_deinit(&n->storage.scrub->damage.lo);
    buf_deinit(&n->storage.scrub->damage.hi);
    mem_free(n->storage.scrub->loss);
    mem_free(n->storage.scrub);
}

void node_scrub(struct node *n)
{
    if (n->storage.scrub->urgent) return;
    n->storage.scrub->urgent = true;
    n->storage.scrub->cursor = 0;
    n->storage.scrub->at = n->now;
}

/* ---- scanning ---- */

static void scan_run(void *ctx) /* on a pool thread */
{
    struct scrub *s = ctx;
    struct engine *e = s->node->config.engine;
    buf_clear(&s->damage.lo);
    buf_clear(&s->damage.hi);
    s->size = e->ops->scrub(e, &s->cursor, s->rate, &s->damage);
}

/* A replica that is being dropped keeps its record until its tombstone is written. */
static bool has_record(const struct group *g)
{
    return g->px || g->lifecycle.dropping;
}

/* Returns a bound on the slots that the replica has in the engine. These exceed g->slot_hi until a
 * split is flushed, and may do so while a snapshot is installed. A group's first slot never
 * changes, and records never overlap, so the next replica is a bound in both cases. */
static uint16_t stored_slot_hi(const struct group *g)
{
    if ((g->shard && !shard_has_unflushed_child(g->shard))) return g->slot_hi;
    uint16_t hi = SLOT_COUNT;
    for (uint32_t i = 0; i < g->node->group_count; i++) {
        const struct group *next = g->node->group[i];
        if (next->px && next->slot_lo >= g->slot_hi && next->slot_lo < hi) hi = next->slot_lo;
    }
    return hi;
}

static bool has_damaged_slot(const struct scrub *s, const struct group *g)
{
    for (uint32_t slot = g->slot_lo, hi = stored_slot_hi(g); slot < hi; slot++)
        if (s->damaged_slots[slot / 8] >> slot % 8 & 1) return true;
    return false;
}

/* Starts a rebuild of every local replica that may have keys in a corrupt file. */
static void mark_damaged(struct scrub *s)
{
    for (uint32_t i = 0; i < s->node->group_count; i++) {
        struct group *g = s->node->group[i];
        if (!has_record(g) || !(g->damaged || has_damaged_slot(s, g))) continue;
        g->damaged = true;
        group_rebuild(g, s->damage.description);
    }
}

static void note_damage(struct scrub *s)
{
    struct node *n = s->node;
    uint16_t last = be16_get(s->damage.hi.data);
    for (uint32_t slot = be16_get(s->damage.lo.data); slot <= last && slot < SLOT_COUNT; slot++)
        s->damaged_slots[slot / 8] |= (uint8_t)(1u << slot % 8);
    if (!s->needs_repair) s->repair_at = n->now + REPAIR_DELAY;
    s->needs_repair = true;
    node_log(n, LOG_LEVEL_ERROR, "%s", s->damage.description);
    mark_damaged(s);
}

static void scan_done(void *ctx)
{
    struct scrub *s = ctx;
    struct node *n = s->node;
    node_begin_event(n);
    s->busy = false;
    if (s->damage.hi.size >= 2 && s->damage.lo.size >= 2) note_damage(s);
    if (!s->cursor) s->urgent = false;
    uint64_t total_bytes = n->config.engine->ops->disk_bytes(n->config.engine), pause = PAUSE_MAX;
    if (s->cursor && total_bytes > s->size)
        pause = PASS_DURATION / (total_bytes / (s->size + 1) + 1);
    s->at = n->now + (s->urgent ? 0 : pause < PAUSE_MAX ? pause : PAUSE_MAX);
}

/* ---- repair ---- */

/* Returns true if nothing on this node uses the replica's data and another replica has a copy. */
static bool may_discard(const struct group *g)
{
    if (g->px && (!paxos_installing(g->px) || (g->rebuild.suspect && g->rebuild.no_successor)))
        return false;
    if (g->transfer.installing || g->lifecycle.pending) return false;
    return !g->shard || !layers_flushing(g->shard->layers);
}

static bool may_repair(const struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        if (group_is_absorbed(g) || (g->damaged && has_record(g) && !may_discard(g))) return false;
    }
    return true;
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
    for (uint32_t i = 0; i < s->loss_count; i++)
        group_of(n, s->loss[i].group)->lifecycle.pending = false;
    if (s->result < 0) {
        node_log(n, LOG_LEVEL_ERROR,
                 "cannot delete corrupt data from this node's storage engine: %s; retrying in 10 "
                 "s, check the disk",
                 strerror(-s->result));
        return;
    }
    s->needs_repair = false;
    memset(s->damaged_slots, 0, sizeof s->damaged_slots);
    if (s->result > 0) {
        node_log_event(
            n, LOG_LEVEL_WARN, "disk",
            "this node is restarting to reopen its storage engine without the corrupt files; "
            "the affected replicas are then rebuilt from other nodes");
        n->storage.restart_requested = true;
        return;
    }
    for (uint32_t i = 0; i < n->group_count; i++) n->group[i]->damaged = false;
}

static void close_damaged(struct scrub *s, struct group *g)
{
    shard_free(g->shard);
    g->shard = NULL;
    g->lifecycle.pending = true; /* the repair must not overwrite a concurrent tombstone */
    s->loss[s->loss_count++] = (struct shard_loss){g->id, g->px ? paxos_chosen(g->px) : 0};
}

static void repair(struct scrub *s)
{
    struct node *n = s->node;
    s->repair_at = n->now + REPAIR_RETRY / 20;
    mark_damaged(s);
    if (!may_repair(n)) return;
    s->loss = mem_realloc(s->loss, (n->group_count + 1) * sizeof *s->loss);
    s->loss_count = 0;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        /* The merge will never be flushed, so this replica needs a tombstone of its own. */
        if (g->lifecycle.merged_into && g->lifecycle.merged_into->damaged)
            g->lifecycle.merged_into = NULL;
        if (g->damaged && has_record(g)) close_damaged(s, g);
    }
    s->repair_at = n->now + REPAIR_RETRY;
    s->busy = true;
    s->work = (struct io_work){.run = repair_run, .done = repair_done, .ctx = s};
    io_work(n->io, &s->work);
}

void scrub_tick(struct node *n)
{
    struct scrub *s = n->storage.scrub;
    const struct engine *e = n->config.engine;
    if (s->busy || !n->lifecycle.active || n->storage.restart_requested || !e || !e->ops->scrub)
        return;
    if (s->needs_repair && !s->urgent && node_due(n, s->repair_at)) {
        repair(s);
    } else if (node_due(n, s->at)) {
        s->busy = true;
        s->rate = s->urgent ? RATE_URGENT : RATE;
        s->work = (struct io_work){.run = scan_run, .done = scan_done, .ctx = s, .batch = true};
        io_work(n->io, &s->work);
    }
}
