/* The turn of a node: propose what was evaluated, write the log, release replies; and ring the
 * alarms that are due. */
#include "node/frontend/frontend.h"
#include "node/loop.h"
#include "base/mem.h"

#define RINGS_MAX    256 /* alarms in one turn */
#define SCRATCH_KEEP (4u << 20)
#define BEAT_EVERY   (1000 * MS) /* a write to an idle log, to know that the device lives */

/* Others wait for it: for what a split bore, for the record of a seal or a merge; or a merge waits,
 * which a wipe in memory would hide. */
static bool wants_flush(const struct group *g)
{
    const struct shard *s = g->shard;
    return shard_unborn(s) || s->sealed > s->flushed || (g->row.merge_id && s->wiped > s->flushed);
}

/* Each part does what is due, and says by itself when it wants to be looked at again (group_due).
 */
void group_look(struct alarm *a)
{
    struct group *g = LIST_OF(a, struct group, look);
    if (g->node->dead) return;
    io_doing(g->node->io, "looking after a group", g->id);
    g->busy = false;
    g->news |= g->leading; /* is its lease held? */
    group_signal(g, CAUSE_ANY);
    replica_look(g);
    pins_look(g);
    group_eras_look(g);
    if (!g->px || g->broken) return;
    group_tick(g);
    rebuild_look(g);
    transfer_look(g);
    if (!g->shard) return;
    if (wants_flush(g) && group_due(g, g->flush_retry_at)) (void)group_flush(g);
    group_expire(g);
    txn_look(g);
    cut_look(g);
    reconcile(g);
    if (g->shard->batch.size || g->config_wanted.size)
        group_wake(g); /* a full window, or a transfer, held it back */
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

/* The same for the rooms' chores (node_due). */
void node_look(struct alarm *a)
{
    struct node *n = LIST_OF(a, struct node, look);
    if (n->dead) return;
    io_doing(n->io, "looking after the node", UINT32_MAX);
    n->looked_at = n->now;
    n->campaigns_begun = 0;
    n->advanced = true; /* an answer's time may be over */
    enum log_room room = log_room(n->log);
    bool full = room != LOG_ROOM_OK;
    if (full != n->log_full)
        node_log(n, full ? LOG_LEVEL_ERROR : LOG_LEVEL_INFO,
                 full ? "the disk is nearly full: writes are refused until there is room"
                      : "there is room on the disk again: writes are accepted");
    n->log_full = full;
    n->log_stuck = room == LOG_ROOM_NONE;
    if (peers_changed(n))
        for (uint32_t i = 0; i < n->group_count; i++)
            alarm_set(&n->alarms, &n->group[i]->look, n->now);
    auth_look(n);
    http_look(n);
    clients_look(n);
    cuts_look(n);
    snapshot_leases_tick(n);
    job_calls_look(n);
    jobs_look(n);
    opens_look(n);
    tasks_look(n);
    scrub_look(n);
    seats_flush(n);
    shadows_look(n);
    health_spread_leaders(n);
    rates(n);
    ring_turn(n);
    driver_turn(n);
    join_turn(n);
    health_turn(n);
    availability_tick(n);
    group_log_tick(n);
    if (n->taking_part && node_every(n, &n->beat_at, BEAT_EVERY)) {
        if (n->now - log_last_completion(n->log) > BEAT_EVERY)
            (void)log_append(n->log, &(struct log_record){.type = LOG_BEAT});
    }
}

static void release(struct node *n)
{
    struct list *next;
    n->advanced = false;
    io_doing(n->io, "giving replies", UINT32_MAX);
    slice_begin(n);
    request_release_remote(n);
    slice_begin(n);
    for (struct list *l = n->waiting.next; l != &n->waiting; l = next) {
        next = l->next;
        if (slice_is_over(n)) { /* the list begins with this one next time */
            list_remove(&n->waiting);
            list_push(l, &n->waiting);
            n->advanced = true;
            return;
        }
        client_release(LIST_OF(l, struct client, waiting));
        budget_look(n);
    }
}

/* What a group's turn wakes again waits for the next one. */
static void groups_turn(struct node *n)
{
    for (struct list *l; !log_gathers(n->log, n->now) && (l = list_pop(&n->gathering));)
        group_enlist(LIST_OF(l, struct group, gathering));
    struct group *g = n->awake, *next;
    n->awake = NULL;
    slice_begin(n);
    for (; g && !n->dead; g = next) {
        next = g->awake_next;
        g->awake = false;
        io_doing(n->io, "proposing", g->id);
        if (g->signalled) request_retry_group(g);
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
    if (n->stirred) alarm_set(&n->alarms, &n->look, n->looked_at + TICK);
    node_begin(n);
    n->now = now;
    n->turn_commands = 0;

    peers_turn(n);
    alarms_ring(&n->alarms, now, RINGS_MAX);
    decrees_turn(n);
    slice_turn(n);
    bool more = jobs_turn(n);
    more |= expiry_turn(n);
    groups_turn(n);
    if (n->dead) return UINT64_MAX;
    log_turn(n->log);
    if (n->advanced) release(n);
    rooms_turn(n);
    more |= post_turn(n);
    peers_flush(n);
    space_cache_turn(n->cache);
    scratch_trim(n);
    trace_use(NULL);

    slice_begin(n); /* for what arrives */
    n->turned_at = now;
    n->stirred = false;
    if (!n->state_at) node_look_at(n, 0);
    uint64_t deadline = alarms_next(&n->alarms), log_at = log_deadline(n->log);
    if (log_at < deadline) deadline = log_at;
    if (n->node_max > 1 && n->heartbeat_at < deadline) deadline = n->heartbeat_at;
    return n->advanced || n->awake || more || !list_empty(&n->slice.waiting) ? now : deadline;
}

void node_check(struct node *n)
{
    seats_check(n);
    requests_check(n);
}
