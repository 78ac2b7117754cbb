/* Evaluates a request at its group's leader, or lets it wait for what it lacks: locks, capacity, a
 * time slice or rows from the disk. leader_order.c keeps the order of a connection's requests. */
#include "node/router/request_internal.h"
#include "node/replica/receipts.h"
#include "base/crash.h"
#include "base/hash.h"
#include "node/router/last_reply.h"
#include "node/router/obstacle.h"
#include "node/router/prefetch.h"
#include "node/core/long_step.h"
#include "redis/command/blocking.h"
#include "redis/internal/db_snapshot.h"
#include "redis/command/script.h"
#include "node/router/leader_receipts.h"

/* After VIEW_DELAYED, a command waits this many times as long as it has computed. */
#define DELAY_PER_WORK 20
#define DELAY_NS_MAX   (200 * MS)
#define MISSES_MAX                                                                                 \
    12 /* then read synchronously: a value larger than the cache would miss forever */
#define SEARCH_MISSES_MAX 2
/* A script is restarted this often for a cache miss or a locked key, and then pauses instead. */
#define SCRIPT_RESTARTS_MAX     2
#define FETCH_BYTES_MIN         (64u << 10)
#define FETCH_BYTES_MAX         (64u << 20)
#define FETCH_BUDGET_DIVISOR    16 /* the block cache has at least twice this part of the budget */
#define OLD_LOCK_NS             (DEADLINE_BUDGET_NS / 2) /* a late request does not wait for an older one */
#define AWAIT_UNSLICED_ARGS_MAX 300                      /* three per key */
constexpr uint64_t READERS_HEADROOM_DIVISOR = 8;         /* of the budget; see reader_must_wait */
constexpr size_t READERS_EXAMINED_MAX = 256;

static void request_fetched(void *ctx, struct layers_fetch *f);

/* Returns true if the request is offloaded without taking locks for that. */
static bool is_offloaded_as_read(const struct request *r)
{
    return replica_is_offloadable_read(r->command) ||
           lock_traits(r->command, &r->args) & PAGE_QUERIES;
}

/* Returns how much of the missed range to load. The step grows only while the command misses the
 * same range, so the command loads at most a few times what it needs. A command that cannot move to
 * a thread must finish within MISSES_MAX, and so grows its step after each miss. A step that is
 * larger than the block cache would evict its own first rows. */
static size_t next_fetch_bytes(const struct request *r, const struct view_miss *miss)
{
    size_t share = r->node->config.budget_bytes / FETCH_BUDGET_DIVISOR;
    size_t bytes_max = share && share < FETCH_BYTES_MAX ? share : FETCH_BYTES_MAX;
    size_t last = r->misses > 1 ? r->fetch.bytes_max : 0;
    bool grows =
        !is_offloaded_as_read(r) || bytes_equal(buf_bytes(&miss->lo), buf_bytes(&r->fetch.lo));
    if (!miss->hi.size) return last;
    if (!last || !grows) return FETCH_BYTES_MIN;
    return 4 * last < bytes_max ? 4 * last : bytes_max;
}

void request_fetch(struct request *r, struct group *g)
{
    struct view *v = &r->node->view;
    r->fetch.bytes_max = next_fetch_bytes(r, &v->miss);
    prefetch_list_own_keys(r);
    buf_append_bytes(&r->fetch.extra_keys, buf_bytes(&v->miss.ahead.rows));
    request_set_state(r, REQUEST_FETCHING);
    buf_clear(&r->fetch.lo);
    buf_clear(&r->fetch.hi);
    buf_append_bytes(&r->fetch.lo, buf_bytes(&v->miss.lo));
    buf_append_bytes(&r->fetch.hi, buf_bytes(&v->miss.hi));
    r->fetch.reverse = v->miss.reverse;
    r->fetch.done = request_fetched;
    r->fetch.ctx = r;
    layers_fetch(g->shard->layers, &r->fetch);
    prefetch_followers(r);
}

static bool is_older_lock(const struct request *r, const struct request *other)
{
    return r->command && r->command->kind == CMD_IS_LOCK && other->command &&
           other->command->kind == CMD_IS_LOCK &&
           lock_args_decode(&r->args).start < lock_args_decode(&other->args).start;
}

/* The queue is FIFO, except that a LOCK goes before the LOCKs of younger transactions. Otherwise it
 * would have to abort them after they took the contended keys. */
void request_wait(struct request *r, struct group *g)
{
    struct list *before = &g->queue.waiting;
    list_remove(&r->link);
    request_set_state(r, REQUEST_WAITING);
    while (before->prev != &g->queue.waiting &&
           is_older_lock(r, LIST_OF(before->prev, struct request, link)))
        before = before->prev;
    list_push(before, &r->link);
    (void)waits_for(r, g, WAIT_ANY_REASON);
    group_mark_active(g);
}

void request_start(struct request *r, uint32_t group)
{
    lock_order_leave(&r->lock.claim);
    r->group = group;
    struct group *g = group_get_or_create(r->node, group); /* it may have been forgotten */
    request_wait(r, g);
    group_signal(g, WAIT_ANY_REASON);
}

/* A script reached keys of other groups, or a split separated the command's keys. The command
 * becomes a cross-group transaction on its client's node, once the client's later commands have
 * returned from the leader. The script will start as one from now on. */
void request_become_cross_group(struct request *r)
{
    if (r->origin.node) {
        leader_order_fence_set(r);
        request_fail(r, WIRE_CROSS_GROUP);
        return;
    }
    if (!r->client || !publish_order_note_return(r->client, &r->order.publisher))
        script_note_cross_group(r->node, r->command, &r->args, true);
    if (r->abandoned) {
        request_drop(r);
    } else if (r->client && !order_may_leave_group(&r->client->order, r->seq)) {
        r->forward.cross_group = true;
        request_resend(r);
    } else {
        r->node->hooks.router->cross_group(r);
    }
}

void request_evaluated(struct request *r)
{
    struct node *n = r->node;
    r->receipt.sent_at = r->node->now;
    if (r->receipt.boot) leader_receipts_note_reply(r, r->writes && !r->barrier.read_seq);
    if (r->command->traits & CMD_FORGETS_REPLIES) leader_receipts_forget(group_of(n, r->group));
    if (r->trace.timeline)
        trace_evaluated(n, r->trace.timeline, r->barrier.read_seq ? 0 : r->barrier.position);
    if (r->origin.node) request_pass_turn(r);
    leader_order_advance(r);
    list_remove(&r->link);
    list_push(&n->router.evaluated, &r->link);
    request_set_state(r, REQUEST_RUNNING);
    node_mark_replies_ready(n);
    if (r->client && r->client->user->bytes_max) n->hooks.router->measure_client(r->client);
}

/* The offload starts on a later attempt, because the arguments may still point into a received
 * frame (request_from_peer). */
static enum attempt start_offload(struct request *r, struct group *g)
{
    r->offload.long_running = true;
    r->lock.blocked = !is_offloaded_as_read(r) && !script_runs_in_turns(r->command, &r->args) &&
                      !offload_lock(r, g);
    if (r->lock.blocked) return waits_for(r, g, WAIT_LOCK);
    group_signal(g, WAIT_ANY_REASON);
    return ATTEMPT_WAITING;
}

static void resume_after_slice(struct slice_waiter *w)
{
    struct request *r = LIST_OF(w, struct request, slice);
    request_try(r, group_of(r->node, r->group));
}

/* The group is not signalled, because the requests before this one have already been tried. */
static enum attempt wait_for_slice(struct request *r, struct group *g)
{
    r->slice.resume = resume_after_slice;
    if (list_empty(&r->slice.link)) slice_wait(r->node, &r->slice);
    return waits_for(r, g, WAIT_LEADER);
}

/* Staged and offloaded requests already use the event loop only briefly, and must not queue for
 * each step. A SYNOD AWAIT of many keys takes milliseconds, and one write may wake hundreds. */
static bool is_time_sliced(const struct request *r)
{
    bool is_long_await =
        r->args.count > AWAIT_UNSLICED_ARGS_MAX && r->command->fn == blocking_cmd_await;
    return (is_for_client(r) || is_long_await) && !r->offload.long_running && !r->staged;
}

static uint64_t writer_of(const struct request *r)
{
    return r->origin.node ? replica_writer_id(r->origin.node, r->origin.client)
                          : replica_writer_id(r->node->identity.node, request_order_id(r));
}

/* A command such as SPOP must choose the elements whose rows were fetched for it. The seed must
 * not be 0, and its low bits must stay random, because they select the sampled commands. */
static uint64_t retry_seed(const struct request *r)
{
    return hash64(bytes_of(&r->id, sizeof r->id), r->arrived_at) | 1ull << 63;
}

/* A LOCK has unlimited credit, and its user's `maxbytes` is unknown here. Its rows are therefore
 * discarded as after a cache miss, if they are large and could only add to a long backlog. */
static bool rows_must_wait(const struct request *r)
{
    return r->command->kind == CMD_IS_LOCK && credit_is_backed_up(r) &&
           !lock_args_decode(&r->args).page.type;
}

/* One entry may wake thousands of a stream's readers, and their replies share memory only once they
 * are confirmed. Near the budget, a reader therefore waits for the confirmation of earlier ones. */
static bool reader_must_wait(const struct request *r)
{
    struct node *n = r->node;
    if (r->command->blocks_on != 's' && r->command->blocks_on != 'g') return false;
    if (budget_has(n, n->config.budget_bytes / READERS_HEADROOM_DIVISOR)) return false;
    size_t bytes = 0, count = 0;
    for (const struct list *l = n->router.evaluated.prev;
         l != &n->router.evaluated && count++ < READERS_EXAMINED_MAX; l = l->prev) {
        const struct request *other = LIST_OF(l, struct request, link);
        if (other->command == r->command && (bytes += other->reply.size) > IO_OUT_HIGH) return true;
    }
    return false;
}

static enum attempt await_memory(struct request *r, struct group *g)
{
    lock_order_leave(&r->lock.claim);
    group_schedule_tick(g, g->node->now + MS);
    return waits_for(r, g, WAIT_APPLY);
}

static enum attempt await_backlog(struct request *r, struct group *g)
{
    r->credit.needed = IO_OUT_LOW;
    return await_memory(r, g);
}

static enum eval_result run(struct request *r, struct group *g, bool cheap_only)
{
    const struct offload_result *offloaded = offload_result(r);
    uint16_t node = r->client ? r->node->identity.node : r->origin.node;
    struct eval_options o = {
        .caller = r->caller,
        .more_dbs = r->more_dbs,
        .block = r->misses >= MISSES_MAX || offloaded,
        .first_attempt = r->misses == 0,
        .seed = r->misses ? retry_seed(r) : 0,
        .reply_credit = rows_must_wait(r) ? IO_OUT_LOW : credit_available(r),
        .writer = replica_writer_id(node, r->client ? r->client->id : r->origin.client),
        .long_running = r->offload.long_running,
        .is_pipelined = r->client ? r->seq != r->client->replies.seq : r->receipt.unanswered,
        .has_receipt = r->receipt.boot,
        .is_confirmed =
            r->origin.promised &&
            paxos_is_confirmed_by(g->px, group_replica_on(g, r->origin.node), r->origin.promised),
        .cheap_only = cheap_only,
        .offloaded = offloaded,
        .publisher = &r->order.publisher,
        .wait = &r->lock.wait};
    staged_fill_options(r, &o);
    o.must_log = r->writes && r->receipt.unanswered && leader_receipts_must_log(r);
    o.compute_ns = &r->charge.compute_ns;
    struct reply out = request_clear_reply(r);
    struct crash_note note = {.on_crash = last_reply_to_request, .ctx = r};
    crash_note_push(&note);
    enum eval_result result = replica_evaluate(g, r->command, &r->args, &o, &out, &r->barrier);
    crash_note_pop(&note);
    if (offloaded) offload_free(r);
    return result;
}

static bool script_must_pause(const struct request *r)
{
    return r->misses > SCRIPT_RESTARTS_MAX && script_runs_in_turns(r->command, &r->args);
}

/* The trace of a transaction has another format, and is made on the client's node. Only that
 * node can publish for a muted script. */
static enum attempt start_long_script(struct request *r)
{
    if (r->trace.enabled || r->order.publisher.is_muted)
        request_become_cross_group(r);
    else
        r->node->hooks.router->long_script(r);
    return ATTEMPT_FINISHED;
}

/* The command has reached a database whose writes must wait. */
static enum attempt delay(struct request *r, struct group *g)
{
    const struct view *v = &r->node->view;
    uint64_t pause =
        v->work < DELAY_NS_MAX / DELAY_PER_WORK ? v->work * DELAY_PER_WORK : DELAY_NS_MAX;
    /* Only a data limit is an obstacle, which is checked without evaluating the command again. */
    if (!(v->delayed_dbs & r->node->replicas.db_limits.delayed_dbs))
        r->evaluate_at = r->node->now + pause;
    r->more_dbs |= v->delayed_dbs;
    group_mark_active(g); /* retry at the next tick: an offloaded run may outlast the delay */
    return waits_for(r, g, WAIT_APPLY);
}

/* A search of a cold index misses in each of its anchors, and would start again each time. */
static uint32_t read_misses_max(const struct request *r)
{
    bool searches = r->command->fanout == CMD_FANOUT_SCATTER ||
                    lock_traits(r->command, &r->args) & PAGE_QUERIES;
    return searches ? SEARCH_MISSES_MAX : MISSES_MAX;
}

/* Further loads of a large row that the cache does not keep would be in vain, and on a slow device
 * they would outlast the deadline. */
static void count_miss(struct request *r)
{
    bool is_refused = r->misses && r->fetch.offered_large &&
                      bytes_equal(buf_bytes(&r->node->view.miss.lo), buf_bytes(&r->fetch.lo));
    r->misses = is_refused && r->misses < MISSES_MAX ? MISSES_MAX : r->misses + 1;
}

static enum attempt evaluate(struct request *r, struct group *g)
{
    struct node *n = r->node;
    bool cheap_only = slice_is_over(n) && is_time_sliced(r);
    enum eval_result result = run(r, g, cheap_only);
    if (result != EVAL_CACHE_MISS && result != EVAL_LONG_RUNNING && result != EVAL_LOCKED)
        lock_order_leave(&r->lock.claim);
    switch (result) {
    case EVAL_CACHE_MISS:
        count_miss(r);
        if ((r->misses >= read_misses_max(r) && is_offloaded_as_read(r)) || script_must_pause(r))
            return start_offload(r, g);
        request_fetch(r, g);
        return ATTEMPT_WAITING;
    case EVAL_LONG_RUNNING: return cheap_only ? wait_for_slice(r, g) : start_offload(r, g);
    case EVAL_LOCKED:
        lock_order_add_key(g, r->command, &r->args, r->caller.db, &n->view, &r->lock.claim);
        r->misses += script_runs_in_turns(r->command, &r->args);
        if (script_must_pause(r)) return start_offload(r, g);
        r->lock.blocked = true;
        return waits_for(r, g, WAIT_LOCK);
    case EVAL_NEEDS_CREDIT:
        if (r->command->kind == CMD_IS_LOCK) return await_backlog(r, g);
        credit_request(r);
        return ATTEMPT_WAITING;
    case EVAL_BLOCKED: key_wait_begin(r, g); return ATTEMPT_WAITING;
    case EVAL_RETRY_LATER: return n->view.refused == VIEW_DELAYED ? delay(r, g) : ATTEMPT_WAITING;
    case EVAL_CROSS_GROUP:
        if (r->command->fn == db_snapshot_cmd_attempt)
            n->hooks.router->snapshot_attempt(r);
        else
            request_become_cross_group(r);
        return ATTEMPT_FINISHED;
    case EVAL_DONE: break;
    }
    if (blocking_is_wakeup(r->command, buf_bytes(&r->reply))) r->barrier = BARRIER_NONE;
    if (n->now > r->arrived_at && !r->command->blocks_on && !(r->command->flags & CMD_INTERNAL))
        latency_histogram_add(&n->command_stats.queue, (n->now - r->arrived_at) / 1000);
    request_set_messages(r, buf_bytes(&n->view.messages));
    request_evaluated(r);
    return ATTEMPT_FINISHED;
}

static enum attempt wait_or_reject(struct request *r, struct group *g, enum obstacle obstacle)
{
    struct node *n = r->node;
    switch (obstacle) {
    case OBSTACLE_DISK_FULL:
        n->stats.refused_full++;
        request_error(r, group_disk_full_failure(g));
        return ATTEMPT_FINISHED;
    case OBSTACLE_MEMORY:
        n->stats.refused_memory++;
        request_error(r, FAILURE_MEMORY_BUDGET);
        return ATTEMPT_FINISHED;
    case OBSTACLE_SLOT_MOVED:
        /* until the cluster map shows the slot's new group */
        if (!r->origin.node) return waits_for(r, g, WAIT_LEADER);
        leader_order_fence_set(r);
        request_fail(r, WIRE_MOVED);
        return ATTEMPT_FINISHED;
    case OBSTACLE_LOG_FULL:
        /* A transaction behind its claim may hold the keys that eviction or a feed needs. */
        if (group_can_write(g)) lock_order_leave(&r->lock.claim);
        return waits_for(r, g, WAIT_APPLY);
    case OBSTACLE_HANDOFF:
        lock_order_leave(&r->lock.claim); /* the woken client may need the locks */
        return waits_for(r, g, WAIT_APPLY);
    case OBSTACLE_LOCKED:
        r->lock.blocked = !txn_is_group_command(r->command);
        r->lock.wait = txn_blocking_key(&g->locks, r->command, &r->args, r->caller.db);
        lock_order_date_wait(r->lock.claim, &r->lock.wait);
        return waits_for(r, g, WAIT_LOCK);
    default: ASSERT(obstacle == OBSTACLE_NOT_SERVING); return waits_for(r, g, WAIT_LEADER);
    }
}

/* Only a commit or an offloaded command can write much, because all others would be offloaded. */
static bool must_announce_step(const struct request *r, struct group *g)
{
    const struct offload_result *offloaded = offload_result(r);
    if (!offloaded && !txn_is_group_command(r->command)) return false;
    if (long_step_admits(g->node, offloaded
                                      ? offloaded->effects
                                      : txn_processed_effects(&g->locks, r->command, &r->args)))
        return false;
    group_schedule_tick(g, g->node->now + MS);
    return true;
}

static void reject_ballot(struct request *r, const struct group *g)
{
    SCOPED_BUF ballot = {0};
    if (!r->origin.conn) return request_fail(r, WIRE_NOT_DONE);
    buf_u64(&ballot, g->leadership.ballot);
    leader_order_fence_set_behind(r);
    peer_put_reply(node_peer(r->node, r->origin.node),
                   &(struct wire_reply){.id = r->origin.id,
                                        .status = WIRE_OTHER_BALLOT,
                                        .visible_position = g->shard->applied,
                                        .reply = buf_bytes(&ballot)});
    request_wake(r);
    request_free(r);
}

/* Returns true if it has sent the request back to its origin, without any effect. */
static bool return_if_misrouted(struct request *r, const struct group *g)
{
    bool outgrown = leader_order_is_outgrown(r, g);
    if (outgrown) leader_order_fence_set(r);
    if (outgrown || (r->node->router.order_fences.count && leader_order_fence_stops(r)))
        request_fail(r, WIRE_FENCED);
    else if (leader_receipts_ballot_differs(r, g) && group_serves(g))
        reject_ballot(r, g);
    else
        return false;
    return true;
}

/* Returns true if the request could take effect while an earlier reply of its connection is lost.
 * The transaction of a long script neither carries those replies nor waits for their entries. */
static bool needs_earlier_replies(const struct request *r)
{
    if (!r->receipt.unanswered) return false;
    if (r->offload.long_running && script_runs_in_turns(r->command, &r->args)) return true;
    return r->writes && !leader_receipts_can_carry(r);
}

/* A request that has begun must not wait for this, because it may hold locks. */
static enum attempt reject_overdrawn(struct request *r)
{
    struct reply out = request_clear_reply(r);
    reply_failf(&out, FAILURE_MEMORY_BUDGET, TEXT_OVERDRAWN);
    r->node->stats.refused_memory++;
    request_done(r);
    return ATTEMPT_FINISHED;
}

/* Work that holds locks goes on, because other requests may wait for it. */
static bool lacks_room_for_receipt(const struct request *r)
{
    return r->receipt.boot && r->writes && receipts_must_wait(r->node, r->receipt.node) &&
           is_for_client(r) && !txn_is_group_command(r->command) && !r->offload.long_running &&
           !r->staged;
}

static enum attempt attempt(struct request *r, struct group *g)
{
    struct node *n = r->node;
    if (return_if_misrouted(r, g)) return ATTEMPT_FINISHED;
    if (needs_earlier_replies(r) && group_serves(g)) {
        offload_free(r);
        credit_await_earlier(r);
        return waits_for(r, g, WAIT_REPLY_CREDIT);
    }
    if (!list_empty(&r->slice.link)) return wait_for_slice(r, g);
    if (lacks_room_for_receipt(r) && group_serves(g)) {
        lock_order_leave(&r->lock.claim);
        group_mark_active(g); /* a release wakes only the groups that have applied an entry */
        return waits_for(r, g, WAIT_APPLY);
    }
    if (r->credit.needed && rows_must_wait(r)) return await_backlog(r, g);
    if (r->command->blocks_on && !r->offload.state && reader_must_wait(r))
        return await_memory(r, g);
    bool locked = r->offload.state && offload_has_locks(r, g);
    struct obstacle_query query = {.command = r->command,
                                   .args = &r->args,
                                   .slot = r->keyed ? r->slot : -1,
                                   .slot_hi = r->keyed ? r->slot_hi : 0,
                                   .db = r->caller.db,
                                   .more_dbs = r->more_dbs,
                                   .time_sliced = is_time_sliced(r),
                                   .budgeted = is_for_client(r),
                                   .holds_locks = locked,
                                   .is_woken = r->caller.is_woken,
                                   .arrived_at = r->arrived_at,
                                   .writer = g->leadership.handoffs.count ? writer_of(r) : 0,
                                   .delayed_until = &r->key_wait.delayed_until,
                                   .claim = &r->lock.claim};
    enum obstacle obstacle = obstacle_find(g, query);
    if (obstacle == OBSTACLE_TIME_SLICE) return wait_for_slice(r, g);
    if (obstacle == OBSTACLE_NONE && r->client && query.budgeted && client_is_overdrawn(r))
        return reject_overdrawn(r);
    r->lock.blocked = false;
    r->lock.wait = (struct lock_wait){0};
    /* An offloaded read starts again, because its state must also include this lock's end. */
    if (obstacle == OBSTACLE_LOCKED && r->offload.state) offload_free(r);
    if (obstacle != OBSTACLE_NONE) return wait_or_reject(r, g, obstacle);
    (void)waits_for(r, g, r->wait.replicas ? WAIT_REPLICAS : WAIT_APPLY);
    if (n->now < r->evaluate_at) {
        group_mark_active(g);
        return ATTEMPT_WAITING;
    }
    if (r->wait.replicas) return wait_evaluate(r, g, n->now >= request_deadline(r).at);
    if (!staged_write_step(r, g, offload_result(r))) return ATTEMPT_WAITING;
    if (must_announce_step(r, g)) return ATTEMPT_WAITING;
    if (r->trace.enabled && !r->trace.timeline) r->trace.timeline = trace_begin(g, r->command);
    if (r->offload.long_running && script_runs_in_turns(r->command, &r->args))
        return start_long_script(r);
    if (r->command->kind == CMD_IS_LOCK) r->offload.long_running |= offload_is_required(r, g);
    bool offload = locked ? !offload_result(r) : r->offload.long_running && is_offloaded_as_read(r);
    if (!offload) return evaluate(r, g);
    r->lock.blocked = !offload_step(r, g);
    /* An offloaded read keeps its place in the lock queue until it has pinned its state. Otherwise
     * the next transaction would lock the key first, and a series of them would starve the read. */
    if (!locked && r->state == REQUEST_FETCHING) lock_order_leave(&r->lock.claim);
    return r->lock.blocked ? waits_for(r, g, WAIT_LOCK) : ATTEMPT_WAITING;
}

static bool has_old_lock(const struct group *g)
{
    uint64_t now = g->node->now;
    for (const struct lock_owner *o = g->locks.first; o && o->began_at + OLD_LOCK_NS < now;
         o = o->next)
        if (o->state != LOCK_DECIDED) return true;
    return false;
}

enum attempt request_evaluate(struct request *r, struct group *g)
{
    if (attempt(r, g) == ATTEMPT_FINISHED) return ATTEMPT_FINISHED;
    bool is_locked = r->state == REQUEST_WAITING && r->wait_reason == WAIT_LOCK;
    if (!is_locked || !request_is_late(r) || !has_old_lock(g)) return ATTEMPT_WAITING;
    request_time_out(r);
    return ATTEMPT_FINISHED;
}

static void request_fetched(void *ctx, struct layers_fetch *f)
{
    struct request *r = ctx;
    struct node *n = r->node;
    node_begin_event(n);
    request_set_state(r, REQUEST_WAITING);
    if (f->result == ENGINE_E_IO && !rebuild_on_read_error(group_of(n, r->group))) {
        request_error(r, FAILURE_READ_ERROR);
        return;
    }
    if (r->abandoned) {
        request_drop(r);
        return;
    }
    group_signal(group_of(n, r->group), WAIT_ANY_REASON);
}
