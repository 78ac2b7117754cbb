/* Finds damage in the storage engine before a client needs the data, and removes it. A slow
 * background scan verifies the checksums of all sorted files about once a day. A failed read starts
 * a fast scan.
 *
 * Once a file is found damaged, the engine saves its readable rows and reports the keys that cannot
 * be read. Each replica checks that another one has those keys (groups/repair.h). The node then
 * restarts to remove the file, and the replicas fetch the keys. If no other replica has them, the
 * file stays, because the disk may recover. */
#include "node/groups/scrub.h"
#include "node/groups/groups.h"
#include "node/core/event_log.h"
#include "node/groups/repair.h"
#include "base/mem.h"

#include <errno.h>

#define PASS_DURATION (86400ull * 1000 * MS) /* target duration of a scan of all files */
#define PAUSE_MAX     (600ull * 1000 * MS)
#define RATE          (8u << 20)   /* read rate in bytes per second */
#define RATE_URGENT   (64u << 20)  /* read rate after a failed read */
#define SALVAGE_PAUSE (2000 * MS)  /* doubles while the damage stays */
#define LOG_EVERY     (60000 * MS) /* each failed read finds the same damage again */
#define CHECK_EVERY   (100 * MS)
#define RESTART_DELAY (2000 * MS)  /* at most; nodes should not restart at the same time */
#define RESTART_WAIT  (10000 * MS) /* for absent voters, without which a restart stops a group */
/* A damaged voter may wait for RESTART_WAIT itself, and then needs time to return. */
constexpr uint64_t TURN_NS = 2 * RESTART_WAIT;
constexpr uint64_t SCRUB_VALID_NS = 3'600'000 * MS;

struct scrub {
    struct node *node;
    struct io_work work;
    bool busy, urgent;
    bool has_unlocated_damage;
    uint64_t at;             /* of the next scan */
    uint64_t verified_until; /* by the last fast scan of all files */
    enum { INTACT, SALVAGING, SALVAGED } state;
    struct range_set unreadable; /* the result of the last complete salvage */
    uint64_t salvage_at, salvage_pause, logged_at;
    bool is_requested;             /* see scrub_awaits_salvage */
    uint64_t check_at, restart_at; /* restart_at is 0 while a replica lacks another copy */
    uint32_t turns;                /* the highest result of turns_ahead since restart_at was set */
    /* arguments and results of the running pool work */
    uint64_t cursor, size, rate;
    struct engine_damage damage;
    struct range_set found; /* by a salvage, or the keys that a removal makes holes */
    int result;
};

void scrub_init(struct node *n)
{
    struct engine *e = n->config.engine;
    struct scrub *s = n->storage.scrub = mem_zalloc(sizeof *s);
    s->node = n;
    s->at = io_now(n->io) + io_random(n->io) % PAUSE_MAX;
    s->salvage_pause = SALVAGE_PAUSE;
    s->has_unlocated_damage = e && e->ops->suspects_damage && e->ops->suspects_damage(e);
    if (s->has_unlocated_damage) s->state = SALVAGING;
}

bool scrub_has_unlocated_damage(const struct node *n)
{
    return n->storage.scrub->has_unlocated_damage;
}

void scrub_free(struct node *n)
{
    range_set_deinit(&n->storage.scrub->unreadable);
    range_set_deinit(&n->storage.scrub->found);
    mem_free(n->storage.scrub);
}

void node_scrub(struct node *n)
{
    struct scrub *s = n->storage.scrub;
    if (s->urgent) return;
    s->urgent = true;
    s->at = n->now;
    if (!s->busy) s->cursor = 0;
}

bool scrub_verify(struct node *n, uint64_t written_at)
{
    const struct scrub *s = n->storage.scrub;
    if (!n->config.engine->ops->scrub) return true;
    if (n->now < s->verified_until || (written_at && n->now < written_at + SCRUB_VALID_NS))
        return s->state != SALVAGING;
    if (!s->urgent)
        node_log(n, LOG_LEVEL_INFO,
                 "verifying all data files before a group gives up its last other replica");
    node_scrub(n);
    node_schedule_tick(n, n->now);
    return false;
}

void scrub_salvage_again(struct node *n)
{
    n->storage.scrub->salvage_at = n->now;
    n->storage.scrub->salvage_pause = SALVAGE_PAUSE;
    n->storage.scrub->is_requested = true;
}

bool scrub_awaits_salvage(const struct node *n)
{
    return n->storage.scrub->is_requested && n->storage.scrub->state != INTACT;
}

static void start(struct scrub *s, void (*run)(void *ctx), void (*done)(void *ctx))
{
    s->busy = true;
    s->work = (struct io_work){.run = run, .done = done, .ctx = s, .batch = true};
    io_work(s->node->io, &s->work);
}

static void finish(struct scrub *s)
{
    node_begin_event(s->node);
    node_schedule_tick(s->node, 0);
    s->busy = false;
}

/* ---- scanning ---- */

static void scan_run(void *ctx) /* on a pool thread */
{
    struct scrub *s = ctx;
    struct engine *e = s->node->config.engine;
    s->damage.description[0] = 0;
    s->size = e->ops->scrub(e, &s->cursor, s->rate, &s->damage);
}

static void scan_done(void *ctx)
{
    struct scrub *s = ctx;
    struct node *n = s->node;
    finish(s);
    if (s->damage.description[0]) {
        if (s->state == INTACT || n->now > s->logged_at + LOG_EVERY) {
            node_log_event(n, LOG_LEVEL_ERROR, "disk", "%s; check the disk", s->damage.description);
            s->logged_at = n->now;
        }
        if (s->state == INTACT) s->salvage_pause = SALVAGE_PAUSE;
        s->state = SALVAGING;
        s->salvage_at = n->now;
    }
    if (s->urgent && s->rate != RATE_URGENT) {
        s->cursor = 0; /* a read has failed during this scan */
    } else if (!s->cursor && s->urgent) {
        s->urgent = false;
        s->verified_until = n->now + SCRUB_VALID_NS;
    }
    uint64_t total_bytes = n->config.engine->ops->disk_bytes(n->config.engine), pause = PAUSE_MAX;
    if (s->cursor && total_bytes > s->size)
        pause = PASS_DURATION / (total_bytes / (s->size + 1) + 1);
    s->at = n->now + (s->urgent ? 0 : pause < PAUSE_MAX ? pause : PAUSE_MAX);
}

/* ---- saving the readable rows ---- */

/* Passes the unreadable keys to the replicas. Returns true if they all have other copies. A replica
 * that is being dropped or replaced needs none. */
static bool check_copies(struct scrub *s)
{
    struct node *n = s->node;
    bool has_copies = true;
    for (uint32_t i = 0; i < n->group_count; i++)
        if (n->group[i]->px && n->group[i]->shard)
            has_copies &= repair_check_copies(n->group[i], &s->unreadable);
    return has_copies;
}

static void salvage_run(void *ctx)
{
    struct scrub *s = ctx;
    struct engine *e = s->node->config.engine;
    s->result = e->ops->salvage(e, &s->found);
}

static void salvage_done(void *ctx)
{
    struct scrub *s = ctx;
    struct node *n = s->node;
    finish(s);
    if (s->result > 0) return;
    if (s->result == -ESTALE) {
        node_log_event(n, LOG_LEVEL_WARN, "disk",
                       "this node is restarting to open a damaged file of its storage engine "
                       "again; check the disk");
        n->storage.restart_requested = true;
        return;
    }
    s->has_unlocated_damage = s->is_requested = false;
    s->salvage_at = n->now + s->salvage_pause;
    s->salvage_pause = u64_min(2 * s->salvage_pause, PAUSE_MAX);
    if (s->result && s->result != -ENOENT) {
        range_set_deinit(&s->found);
        return node_log(n, LOG_LEVEL_ERROR,
                        "cannot save the readable rows of a damaged file: %s; retrying, check the "
                        "disk",
                        strerror(-s->result));
    }
    range_set_deinit(&s->unreadable);
    s->unreadable = s->found;
    s->found = (struct range_set){0};
    s->state = s->result ? INTACT : SALVAGED;
    (void)check_copies(s);
}

/* ---- removing the files ---- */

static void repair_run(void *ctx)
{
    struct scrub *s = ctx;
    s->result = shard_repair(s->node->config.engine, &s->found);
}

static void repair_done(void *ctx)
{
    struct scrub *s = ctx;
    struct node *n = s->node;
    finish(s);
    range_set_deinit(&s->found);
    if (s->result) {
        s->state = SALVAGING;
        return node_log(n, LOG_LEVEL_ERROR,
                        "cannot remove a damaged file from this node's storage engine: %s; "
                        "retrying, check the disk",
                        strerror(-s->result));
    }
    node_log_event(n, LOG_LEVEL_WARN, "disk",
                   "this node is restarting to reopen its storage engine without the damaged "
                   "files; it then fetches the unreadable keys from other replicas");
    n->storage.restart_requested = true;
}

static void repair_start(struct scrub *s)
{
    range_set_add_all(&s->found, &s->unreadable);
    for (uint32_t i = 0; i < s->node->group_count; i++)
        repair_remove_patched(s->node->group[i], &s->found);
    start(s, repair_run, repair_done);
}

/* Returns when the last of the absent voters left, or 0 if none is absent. */
static uint64_t voter_absent_since(struct node *n)
{
    uint64_t since = 0;
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        for (int k = 0; g->px && k < g->config.count; k++) {
            uint16_t id = g->config.member[k].node;
            if (g->config.member[k].role == PAXOS_LEARNER || group_member_is_reachable(g, id))
                continue;
            const struct peer *p = node_peer(n, id);
            since =
                u64_max(since, u64_max(p ? p->last_received_at : 0, n->lifecycle.started_at + 1));
        }
    }
    return since;
}

/* Damaged voters restart in the order of their ids, because two at once would stop their group.
 * Returns how many of them come before this node, including those that are restarting. */
static uint32_t turns_ahead(struct node *n)
{
    uint32_t most = 0;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        uint32_t count = 0;
        for (int k = 0; g->px && k < g->config.count; k++) {
            const struct paxos_member *m = &g->config.member[k];
            if (m->role == PAXOS_LEARNER || m->node >= n->identity.node) continue;
            const struct group_peer *gp = group_peer(g, m->node);
            const struct peer *p = node_peer(n, m->node);
            count += gp && gp->suspect && p && n->now < p->last_received_at + RESTART_WAIT;
        }
        if (count > most) most = count;
    }
    return most;
}

/* The damage may fail a flush. Once the memtables are full, the node's groups that lack a voter are
 * stopped anyway, and only the restart ends that. */
static bool is_stalled_by_failing_flush(const struct node *n)
{
    for (uint32_t i = 0; n->storage.flush.write_stall && i < n->group_count; i++)
        if (n->now < n->group[i]->retention.flush_retry_at) return true;
    return false;
}

static bool may_repair(struct scrub *s)
{
    struct node *n = s->node;
    if (!check_copies(s)) {
        s->restart_at = s->turns = 0;
        return false;
    }
    if (!s->restart_at) s->restart_at = n->now + 1 + io_random(n->io) % RESTART_DELAY;
    if (n->now < s->restart_at) return false;
    if (is_stalled_by_failing_flush(n)) return true;
    /* The limit stays, although the voters ahead become fewer as they are repaired. */
    uint32_t ahead = turns_ahead(n);
    if (ahead > s->turns) s->turns = ahead;
    if (ahead && n->now < s->restart_at + s->turns * TURN_NS) return false;
    /* A voter that has been absent for long is unlikely to return soon. One that comes and goes
     * must not postpone the repair without end. */
    uint64_t since = voter_absent_since(n);
    return !since || n->now >= u64_min(since, s->restart_at) + RESTART_WAIT;
}

void scrub_tick(struct node *n)
{
    struct scrub *s = n->storage.scrub;
    struct engine *e = n->config.engine;
    if (s->busy || !n->lifecycle.active || n->storage.restart_requested || !e || !e->ops->scrub)
        return;
    if (e->ops->suspects_damage && e->ops->suspects_damage(e)) node_scrub(n);
    if (s->state == SALVAGED && node_every(n, &s->check_at, CHECK_EVERY) && may_repair(s))
        return repair_start(s);
    if (s->state == SALVAGED && !s->restart_at && node_due(n, s->salvage_at)) s->state = SALVAGING;
    if (s->state == SALVAGING && node_due(n, s->salvage_at)) {
        start(s, salvage_run, salvage_done);
    } else if (node_due(n, s->at)) {
        s->rate = s->urgent ? RATE_URGENT : RATE;
        start(s, scan_run, scan_done);
    }
}
