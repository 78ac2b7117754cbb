/* The turn of a node: propose what was evaluated, write the log, release replies; and each 10 ms
 * look after what waits for time. */
#include "node/front/front.h"
#include "node/turn.h"
#include "base/mem.h"

#define SLOW_EVERY       (10 * MS) /* ticks, deadlines, flushing */
#define FLUSH_LOOK_EVERY (50 * MS)
#define SLOW_SLICE       256         /* idle groups looked at in a slow turn */
#define REST_MAX         (4000 * MS) /* those at rest are looked at all the same */
#define SCRATCH_KEEP     (4u << 20)
#define BEAT_EVERY       (1000 * MS) /* a write to an idle log, to know that the device lives */
#define SOON             (30 * MS)
#define REST_EXPIRY_MS   10000 /* no key of a group at rest expires sooner */

/* Others wait for it: for what a split bore, for the record of a seal or a merge; or a merge waits,
 * which a wipe in memory would hide. */
static bool wants_flush(const struct group *g)
{
    const struct shard *s = g->shard;
    return shard_unborn(s) || s->sealed > s->flushed || (g->row.merge_id && s->wiped > s->flushed);
}

static void group_slow(struct group *g)
{
    struct node *n = g->node;
    replica_slow(g);
    if (!list_empty(&g->waiting)) group_retry(g);
    if (!list_empty(&g->pins)) pins_slow(g);
    if (!g->px || g->broken) return;
    group_tick(g);
    rebuild_slow(g);
    transfer_slow(g);
    if (!g->shard) return;
    if (wants_flush(g) && n->now >= g->flush_retry_at) (void)group_flush(g);
    group_expire(g);
    txn_slow(g);
    cut_slow(g);
    reconcile(g);
    if (g->shard->batch.size || g->config_wanted.size)
        group_wake(g);                  /* a full window, or a transfer, held it back */
    if (g->past[0]) n->advanced = true; /* a fate may have become unknown by time */
    for (int i = 0; i < GROUP_PAST_ERAS; i++) {
        if (!g->past[i] || n->now - g->past[i]->lost_at < 4 * GROUP_FATE_WAIT) continue;
        mem_free(g->past[i]);
        g->past[i] = NULL;
    }
}

/* Of an idle one: is all that could yet concern it told, by an event of its own (group_busy), or as
 * a change among the nodes (peers_changed)? Keys that expire are awaited. */
static bool group_rests(struct group *g)
{
    const struct node *n = g->node;
    if (!g->px) return true;
    /* A merge waits for what becomes of other groups here. */
    if (g->shard->sealed || ring_group_changes(&g->row) || ring_is_merged_away(&g->row))
        return false;
    if (!paxos_rests(g->px, n->now)) return false;
    if (!g->leading) return true;
    return reconcile_rests(g) && !shard_expires(g->shard, group_time_ms(g) + REST_EXPIRY_MS);
}

/* May time yet decide the fate of a position of a lost era (era.c)? */
static bool fate_open(const struct group *g)
{
    for (int i = 0; i < GROUP_PAST_ERAS; i++) {
        const struct past_era *p = g->past[i];
        if (p && p->first < p->end && g->node->now - p->lost_at <= 2 * GROUP_FATE_WAIT) return true;
    }
    return false;
}

/* Will it have to be looked at soon, whatever happens? An idle one is looked at in turn. */
static bool group_idle(const struct group *g)
{
    const struct node *n = g->node;
    if (!list_empty(&g->waiting) || g->dying || fate_open(g) || g->transferring || g->installing ||
        g->locks.owners || g->hold.cut)
        return false;
    if (!g->px || !g->shard) return !g->px; /* without a state it asks for a snapshot */
    bool due = g->tick_at < n->now + SOON || g->shard->batch.size || g->draining;
    bool wanted = g->config_wanted.size || ring_group_changes(&g->row) || g->shard->sealed ||
                  g->config_id.position > g->row.config_position;
    bool merged = g->row.merge_id && g->took == g->row.merge_id;
    return !due && !(g->leading && wanted) && !wants_flush(g) && !g->doubt && !merged;
}

static void rates(struct node *n)
{
    if (n->now - n->ops_at < 1000 * MS) return;
    uint64_t passed = n->now - n->ops_at;
    n->ops_per_s = (n->stats.commands - n->ops_before) * 1000 * MS / passed;
    n->ops_before = n->stats.commands;
    n->ops_at = n->now;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        uint64_t rate = (g->load - g->load_before) * 1000 * MS / passed;
        if (rate == g->load_rate && !rate) continue;
        g->load_rate = rate;
        g->load_before = g->load;
        g->news = true;
    }
}

static void group_look(struct group *g)
{
    bool rested = g->resting;
    if (rested) g->tick_at = 0; /* nobody brought it nearer meanwhile */
    g->resting = false;
    group_slow(g);
    if (!group_idle(g))
        group_busy(g);
    else
        g->resting = group_rests(g);
    if (g->resting && !rested) group_settle(g);
}

/* Groups that are busy are looked at each time, the others a slice at a time, and those at rest
 * only once in a while, or when something happened to a node: ten thousand idle groups cost no more
 * than some hundred. */
static void groups_slow(struct node *n)
{
    struct group *g = n->busy, *next;
    n->busy = NULL;
    n->campaigns_begun = 0;
    for (; g && !n->dead; g = next) {
        next = g->busy_next;
        g->busy = false;
        group_look(g);
    }
    if (peers_changed(n) || n->now - n->rested_at >= REST_MAX) {
        n->rested_at = n->now;
        n->slow_all = n->group_count;
    }
    for (uint32_t i = 0; i < SLOW_SLICE && i < n->group_count && !n->dead; i++) {
        g = n->group[n->slow_next++ % n->group_count];
        if (!g->busy && (!g->resting || n->slow_all)) group_look(g);
        if (!n->slow_all) continue;
        n->slow_all--;
        g->news |= g->leading; /* is its lease held? */
    }
}

static void slow_part(struct node *n)
{
    enum log_room room = log_room(n->log);
    bool full = room != LOG_ROOM_OK;
    if (full != n->log_full)
        node_log(n, full ? "the disk is nearly full: writes are refused until there is room"
                         : "there is room on the disk again: writes are accepted");
    n->log_full = full;
    n->log_stuck = room == LOG_ROOM_NONE;
    groups_slow(n);
    request_deadlines(n);
    auth_slow(n);
    http_slow(n);
    clients_slow(n);
    cuts_slow(n);
    job_calls_slow(n);
    jobs_slow(n);
    opens_slow(n);
    tasks_slow(n);
    scrub_slow(n);
    if (n->now >= n->flush_at) {
        n->flush_at = n->now + FLUSH_LOOK_EVERY;
        seats_flush(n);
    }
    health_spread_leaders(n);
    rates(n);
    ring_turn(n);
    driver_turn(n);
    join_turn(n);
    health_turn(n);
    if (n->now >= n->beat_at && n->taking_part) {
        n->beat_at = n->now + BEAT_EVERY;
        if (n->now - log_last_completion(n->log) > BEAT_EVERY)
            (void)log_append(n->log, &(struct log_record){.type = LOG_BEAT});
    }
}

static void release(struct node *n)
{
    struct list *next;
    n->advanced = false;
    io_doing(n->io, "giving replies", UINT32_MAX);
    request_release_remote(n);
    for (struct list *l = n->waiting.next; l != &n->waiting; l = next) {
        next = l->next;
        client_release(LIST_OF(l, struct client, waiting));
    }
}

/* What a group's turn wakes again waits for the next one. */
static void groups_turn(struct node *n)
{
    struct group *g = n->awake, *next;
    n->awake = NULL;
    for (; g && !n->dead; g = next) {
        next = g->awake_next;
        g->awake = false;
        io_doing(n->io, "proposing", g->id);
        if (g->retry_waiting) {
            g->retry_waiting = false;
            if (!list_empty(&g->waiting)) request_retry_group(g);
        }
        group_turn(g);
    }
}

/* One huge value should not keep its memory here for ever. */
static void scratch_trim(struct node *n)
{
    struct buf *scratch[] = {&n->scratch, &n->scratch2, &n->view.effects, &n->view.notices,
                             &n->view.facts};
    for (size_t i = 0; i < sizeof scratch / sizeof *scratch; i++)
        if (scratch[i]->capacity > SCRATCH_KEEP) buf_deinit(scratch[i]);
}

uint64_t node_turn(void *ctx, uint64_t now)
{
    struct node *n = ctx;
    if (n->dead) return UINT64_MAX;
    node_begin(n);
    n->now = now;
    n->turn_commands = 0;

    peers_turn(n);
    if (now >= n->slow_at) {
        n->slow_at = now + SLOW_EVERY;
        io_doing(n->io, "looking after groups", UINT32_MAX);
        slow_part(n);
    }
    uint64_t blocked_at = blocks_turn(n);
    decrees_turn(n);
    txn_turn(n);
    bool more = jobs_turn(n);
    groups_turn(n);
    if (n->dead) return UINT64_MAX;
    log_turn(n->log);
    release(n);
    rooms_turn(n);
    more |= post_turn(n);
    peers_flush(n);
    space_cache_turn(n->cache);
    scratch_trim(n);
    trace_use(NULL);

    n->turned_at = now;
    uint64_t deadline = n->slow_at < n->heartbeat_at ? n->slow_at : n->heartbeat_at,
             log_at = log_deadline(n->log);
    if (log_at < deadline) deadline = log_at;
    if (n->txn_at < deadline) deadline = n->txn_at;
    if (blocked_at < deadline) deadline = blocked_at;
    return n->advanced || n->awake || more ? now : deadline;
}
