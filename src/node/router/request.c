/* The life of a request. A command for a group that this node leads is evaluated at once if
 * possible. Otherwise it becomes a request, which waits (for a leader, for capacity, for a disk
 * read), is forwarded to the leader's node, or fans out to all groups.
 *
 * txn/order.h decides when a client's request may start, and leader_order.c keeps that order at the
 * leader. */
#include "node/router/request.h"
#include "base/assert.h"
#include "base/crash.h"
#include "base/hash.h"
#include "base/mem.h"
#include "node/replica/read_index.h"
#include "node/router/last_reply.h"
#include "node/router/obstacle.h"
#include "node/router/prefetch.h"
#include "node/core/long_step.h"
#include "node/core/rtt.h"
#include "node/core/settings.h"
#include "redis/command/blocking.h"
#include "redis/encoding/string_value.h"
#include "redis/internal/db_snapshot.h"
#include "redis/command/multi.h"
#include "redis/command/idempotency.h"
#include "redis/command/script.h"
#include "redis/internal/participant.h"
#include "redis/command/tables.h"
#include "shard/key_layout.h"
#include "node/router/leader_receipts.h"

#include <stdio.h>

/* After VIEW_DELAYED, a command waits this many times as long as it has computed. */
#define DELAY_PER_WORK 20
#define DELAY_NS_MAX   (200 * MS)
#define MISSES_MAX                                                                                 \
    12 /* then read synchronously: a value larger than the cache would miss forever */
#define SEARCH_MISSES_MAX 2
/* A script is restarted this often for a cache miss or a locked key, and then pauses instead. */
#define SCRIPT_RESTARTS_MAX  2
#define COMPUTE_US_MIN       50
#define FENCED_RESENDS_MAX   64u
#define FETCH_BYTES_MIN      (64u << 10)
#define FETCH_BYTES_MAX      (64u << 20)
#define FETCH_BUDGET_DIVISOR 16 /* the block cache has at least twice this part of the budget */
#define EARLY_REJECT_MARGIN  (1000 * MS)
#define OLD_LOCK_NS          (DEADLINE_BUDGET_NS / 2) /* a late request does not wait for an older one */
#define DEADLINE_CHECK_NS_PER_REQUEST                                                              \
    1000u                 /* shortest interval; a check takes a few percent of it */
#define SPARES_MAX  1024u /* finished requests are recycled, so forwarding does not allocate */
#define SPARE_BYTES 1024u /* requests with larger buffers are not recycled */

#define AWAIT_UNSLICED_ARGS_MAX 300 /* three per key */

/* ---- creating and ending ---- */

struct request *request_new(struct node *n)
{
    struct list *spare = list_pop(&n->router.spares);
    struct request *r = spare ? LIST_OF(spare, struct request, all) : mem_zalloc(sizeof *r);
    if (spare) {
        n->router.spare_count--;
        memset(r, 0, offsetof(struct request, bytes));
        buf_clear(&r->bytes);
        buf_clear(&r->reply);
    }
    r->node = n;
    r->id = ++n->router.last_id;
    r->arrived_at = n->now;
    r->barrier = BARRIER_NONE;
    r->credit.bytes = REPLY_MAX;
    list_init(&r->link);
    list_init(&r->credit.link);
    list_init(&r->slice.link);
    list_init(&r->order.followers);
    list_push(&n->router.requests, &r->all);
    n->router.request_count++;
    return r;
}

void request_reset_attempt(struct request *r)
{
    r->lock.blocked = r->offload.long_running = false;
    r->failure.why = FAILURE_NONE;
    r->misses = 0;
    r->offload.age = 0;
    r->barrier = BARRIER_NONE;
}

void request_set_parked(struct request *r, bool parked)
{
    struct node *n = r->node;
    if (r->parked == parked) return;
    r->parked = parked;
    n->router.request_count += parked ? -1u : 1u;
    list_remove(&r->all);
    list_push(parked ? &n->router.parked : &n->router.requests, &r->all);
    if (!parked) request_set_deadline(r, r->deadline);
}

static size_t args_size(const struct cmd_args *a)
{
    size_t size = 0;
    for (uint32_t i = 0; i < a->count; i++) size += a->v[i].size;
    return size;
}

/* The copy is an array of slices in r->bytes. The argument bytes follow it, or are in a shared
 * buffer if they are large. */
static void copy_args(struct request *r, const struct cmd_args *a)
{
    size_t size = args_size(a), array = a->count * sizeof *a->v;
    bool large = size > WIRE_CHUNK_BYTES;
    ASSERT(!r->shared_args);
    struct bytes *v = (struct bytes *)(void *)buf_reserve(&r->bytes, array + (large ? 0 : size));
    if (large) r->shared_args = shared_buf_alloc(size);
    uint8_t *at = large ? r->shared_args->data : r->bytes.data + array;
    for (uint32_t i = 0; i < a->count; i++) {
        v[i] = bytes_of(at, a->v[i].size);
        if (a->v[i].size) memcpy(at, a->v[i].data, a->v[i].size);
        at += a->v[i].size;
    }
    r->args = (struct cmd_args){v, a->count};
    if (r->client) client_charge_bytes(r->client, r, array + size);
}

void request_set_command(struct request *r, const struct command *cmd, const struct cmd_args *a,
                         uint8_t version)
{
    const struct client *c = r->client;
    copy_args(r, a);
    r->command = cmd;
    r->caller.version = version;
    r->writes = (cmd->flags & CMD_WRITE) != 0;
    request_set_deadline(
        r, c ? client_reply_deadline(client_reply_at(c, (uint32_t)(r->seq - c->replies.seq)))
             : deadline_start(r->node->now));
}

struct request *request_new_parent(struct client *c, const struct command *cmd,
                                   const struct cmd_args *a)
{
    struct request *r = client_queue_request(c);
    request_set_command(r, cmd, a, c->version);
    r->group = UINT32_MAX;
    request_set_state(r, REQUEST_RUNNING);
    return r;
}

/* Forgets a forwarded request, so that a late reply is ignored. */
static void unmap(struct request *r)
{
    if (!r->forward.mapped) return;
    map_remove(&r->node->router.by_id, r->id);
    r->forward.mapped = r->forward.alone = false;
    credit_release(r);
}

void request_set_messages(struct request *r, struct bytes messages)
{
    buf_clear(&r->messages);
    if (!messages.size) return;
    buf_append_bytes(&r->messages, messages);
    if (r->client) client_charge_bytes(r->client, r, messages.size);
}

/* A request still has its messages if its requester has disconnected, or is not a client. Those
 * with a place in a connection's order could now overtake others, and belong to no write. */
static void publish(struct request *r)
{
    if (r->state == REQUEST_DONE && !r->order.publisher.epoch)
        buf_append_bytes(&r->node->pubsub.messages, buf_bytes(&r->messages));
    slice_spend(r->node, 0, r->messages.size);
    buf_deinit(&r->messages);
}

static void request_destroy(struct request *r)
{
    buf_deinit(&r->bytes);
    buf_deinit(&r->reply);
    mem_free(r);
}

void request_free(struct request *r)
{
    if (r->messages.data) publish(r);
    trace_end(r->trace.timeline);
    if (r->key_wait.waiter) waits_drop(&group_of(r->node, r->group)->waits, r->key_wait.waiter);
    if (r->frontend.blocked) r->node->hooks.router->on_free(r);
    if (r->fanout.pause.heap_index) timer_cancel(&r->node->timers, &r->fanout.pause);
    leader_order_advance(r);
    lock_order_leave(&r->lock.claim);
    offload_free(r);
    staged_free(r);
    shared_buf_release(r->shared_args);
    if (r->receipt.reply) shared_buf_release(r->receipt.reply);
    list_remove(&r->all);
    r->node->router.request_count -= !r->parked;
    list_remove(&r->link);
    list_remove(&r->slice.link);
    unmap(r);
    if (r->fetch.done) layers_fetch_deinit(&r->fetch);
    struct node *n = r->node;
    bool large = r->bytes.capacity > SPARE_BYTES || r->reply.capacity > SPARE_BYTES;
    if (large || n->router.spare_count >= SPARES_MAX) {
        request_destroy(r);
    } else {
        list_push_front(&n->router.spares, &r->all);
        n->router.spare_count++;
    }
}

/* Unpacks a traced reply; trace.c describes the format of `wire`. A client gets an array of the
 * trace lines and the command's reply. A coordinator gets the two separately. */
void trace_reply(struct request *r, struct bytes wire)
{
    struct node *n = r->node;
    struct buf combined = {0}, text = {0};
    struct reader in = reader_of(wire);
    struct bytes report = reader_take(&in, reader_u32(&in)),
                 reply = bytes_of(in.at, reader_remaining(&in));
    const struct group *g = group_of(n, r->group);

    if (in.bad) {
        reply = wire;
        report = (struct bytes){0};
    } /* a plain error reply */
    if (r->trace.report) {
        buf_append_bytes(r->trace.report, report);
        buf_append_bytes(&r->reply, reply);
        return;
    }
    buf_printf(&text, "hash: slot %u, group %u (slots %u-%u)\n", r->slot, r->group, g->slot_lo,
               g->slot_hi - 1);
    buf_printf(&text,
               "route: asked node %u, leader node %u%s"
               "\tstep=route\tnode=%u\tleader=%u\tgroup=%u\tslot=%u\n",
               n->identity.node, group_leader_node(g),
               group_leader_node(g) == n->identity.node ? "" : ", forwarded", n->identity.node,
               group_leader_node(g), r->group, r->slot);
    buf_append_bytes(&text, report);
    double us = (double)(io_now(n->io) - r->trace.began) / 1000.0;
    buf_printf(&text, "total at node %u: %.1f us\tstep=total\treplied_us=%.1f\n", n->identity.node,
               us, us);
    trace_put_lines(&(struct reply){&combined, r->caller.version}, r->trace.form, buf_bytes(&text),
                    reply);
    buf_deinit(&text);
    buf_deinit(&r->reply);
    r->reply = combined;
}

/* Puts the leader's trace in front of the reply (trace.c). */
static void wrap_traced(struct request *r)
{
    struct buf report = {0}, combined = {0};
    if (r->trace.report) {
        if (r->trace.timeline)
            trace_report(group_of(r->node, r->group), r->trace.timeline, r->trace.report);
        return;
    }
    if (r->trace.timeline) trace_report(group_of(r->node, r->group), r->trace.timeline, &report);
    buf_u32(&combined, (uint32_t)report.size);
    buf_append_bytes(&combined, buf_bytes(&report));
    buf_append_bytes(&combined, buf_bytes(&r->reply));
    buf_deinit(&report);
    if (r->origin.node) {
        buf_deinit(&r->reply);
        r->reply = combined;
    } else {
        trace_reply(r, buf_bytes(&combined));
        buf_deinit(&combined);
    }
}

void request_set_error(struct request *r, enum failure why)
{
    struct reply out = request_clear_reply(r);
    reply_fail(&out, why);
}

/* A command's own error is its true reply, because the leader has looked for its token first. Any
 * other failure of this attempt does not prove that the earlier attempt failed. */
static void keep_outcome_unknown(struct request *r)
{
    if (failure_outcome(r->failure.why) > OUTCOME_OWN_ERROR)
        request_set_error(r, FAILURE_LEADER_LOST);
}

/* Q2 in txn/order.h. If the reply may halt the pipeline or close the connection at the client's
 * node, the commands that wait behind it here must return to that node too. */
static void fence_behind_failure(const struct request *r)
{
    bool strict = setting_number(r->node, SETTING_ORDERED_PIPELINES) && !r->caller.follow_epoch;
    bool halts = order_outcome_halts(failure_outcome(r->failure.why), r->writes ? ORDER_WRITES : 0);
    bool closes = failure_closes_connection(r->failure.why) && command_runs_others(r->command);
    if (((strict && halts) || closes)) leader_order_fence_set(r);
}

/* Short times are left out, so that the replies to ordinary commands do not grow. */
uint32_t request_reported_us(uint64_t compute_ns)
{
    uint64_t us = compute_ns / 1000;
    if (us < COMPUTE_US_MIN) return 0;
    return us < UINT32_MAX ? (uint32_t)us : UINT32_MAX;
}

void request_done(struct request *r)
{
    struct node *n = r->node;
    if (r->failure.maybe_executed) keep_outcome_unknown(r);
    if (r->failure.why && r->origin.node) fence_behind_failure(r);
    if (r->receipt.boot && !r->receipt.has_reply) leader_receipts_note_reply(r, false);
    if (r->trace.enabled && r->state != REQUEST_FORWARDED) wrap_traced(r);
    if (r->offload.state) offload_free(r);
    lock_order_leave(&r->lock.claim);
    request_pass_turn(r);
    leader_order_advance(r);
    list_remove(&r->link);
    list_remove(&r->slice.link);
    unmap(r);
    request_set_state(r, REQUEST_DONE);
    if (r->client && n->hooks.router->intercept_reply(r)) return;
    request_wake(r);
    if (r->callback.visible_position_out)
        *r->callback.visible_position_out = r->barrier.visible_position;
    if (r->callback.compute_ns_out) *r->callback.compute_ns_out = r->charge.compute_ns;
    if (r->parent) {
        r->parent->charge.compute_ns += r->charge.compute_ns;
        fanout_child_done(r->parent, r);
        request_free(r);
    } else if (r->origin.node) {
        if (r->origin.conn)
            peer_put_reply(
                node_peer(n, r->origin.node),
                &(struct wire_reply){.id = r->origin.id,
                                     .status = WIRE_DONE,
                                     .failure = r->failure.why,
                                     .visible_position = r->barrier.visible_position,
                                     .reply = buf_bytes(&r->reply),
                                     .messages = buf_bytes(&r->messages),
                                     .compute_us = request_reported_us(r->charge.compute_ns)});
        if (r->origin.conn) buf_clear(&r->messages);
        if (r->command->kind == CMD_IS_READ_INDEX)
            read_index_send_commit(group_of(n, r->group), r->origin.node);
        request_free(r);
    } else if (r->callback.done) {
        r->callback.done(r->callback.ctx, request_result(r));
        request_free(r);
    } else if (r->client) {
        if (list_empty(&r->client->waiting))
            list_push(&n->clients.with_replies, &r->client->waiting);
        node_mark_replies_ready(n);
        client_reserve_reply(r, r->reply.size);
        if (r->client->paused) client_update_pause(r->client);
    } else {
        request_free(r);
    }
}

/* Only for requests that certainly had no effect; request_fail also handles unknown outcomes. */
static void request_error(struct request *r, enum failure why)
{
    request_set_error(r, why);
    request_done(r);
}

static bool is_for_client(const struct request *r);

static void request_time_out(struct request *r)
{
    enum timeout_cause cause = request_timeout_cause(r);
    if (is_for_client(r) && !txn_is_group_command(r->command)) timeout_count(r->node, cause);
    request_error(r, timeout_failure(cause));
}

void request_resend(struct request *r)
{
    if (r->forward.relay && r->client) client_pause_relays(r->client);
    r->forward.relay = 0;
    unmap(r);
    buf_clear(&r->messages);
    r->failure.why = FAILURE_NONE;
    request_wait(r, group_of(r->node, r->group));
    r->wait_reason = WAIT_LEADER; /* retry on a leader change, or after a tick */
}

bool request_retry_if_idempotent(struct request *r)
{
    if (r->command->kind != CMD_IS_ONCE || r->abandoned || r->node->now >= request_deadline(r).at)
        return false;
    r->failure.maybe_executed = true;
    return true;
}

/* `why` is the error for a requester on this node; a peer gets only the status. */
static void end_with_status(struct request *r, enum wire_status status, enum failure why)
{
    buf_clear(&r->messages);
    if (r->origin.node) {
        if (r->origin.conn)
            peer_put_reply(node_peer(r->node, r->origin.node),
                           &(struct wire_reply){.id = r->origin.id, .status = (uint8_t)status});
        request_wake(r);
        request_free(r);
        return;
    }
    if (status == WIRE_UNKNOWN && request_retry_if_idempotent(r)) {
        request_resend(r);
        return;
    }
    r->node->stats.not_done += status != WIRE_UNKNOWN;
    request_error(r, why);
}

void request_fail(struct request *r, enum wire_status status)
{
    end_with_status(r, status,
                    status == WIRE_UNKNOWN ? FAILURE_LEADER_LOST : FAILURE_LEADER_CHANGED);
}

void request_fail_unknown(struct request *r, enum failure why)
{
    end_with_status(r, WIRE_UNKNOWN, why);
}

/* The requester gets a reply, because it may keep a half-closed connection open until it knows
 * whether the command has run. */
void request_drop(struct request *r)
{
    if (r->client)
        request_error(r, FAILURE_CLIENT_GONE);
    else if (r->origin.node)
        request_fail(r, WIRE_NOT_DONE);
    else
        request_free(r);
}

/* ---- evaluating ---- */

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

static enum attempt waits_for(struct request *r, struct group *g, enum wait_reason reason)
{
    if (reason == WAIT_PIPELINE || reason == WAIT_REPLY_CREDIT) lock_order_leave(&r->lock.claim);
    r->wait_reason = (uint8_t)reason;
    g->queue.wait_reasons |= r->wait_reason;
    g->node->stats.lock_conflicts += reason == WAIT_LOCK;
    return ATTEMPT_WAITING;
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

static void request_try(struct request *r, struct group *g);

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

/* Returns true for client work, which the memory budget applies to. That work includes internal
 * commands that carry a client's commands, and a LOCK that returns rows. An empty LOCK is
 * only a keepalive. */
static bool is_for_client(const struct request *r)
{
    const struct command *cmd = r->command;
    if (cmd->flags & CMD_WRAPPER) return true;
    if (cmd->kind == CMD_IS_LOCK) {
        struct lock_args lock = lock_args_decode(&r->args);
        return lock.lo.size || lock.items.size || lock.optional.size;
    }
    return !(cmd->flags & (CMD_INTERNAL | CMD_GROUP)) && budget_applies_to(cmd);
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

static enum attempt await_backlog(struct request *r, struct group *g)
{
    r->credit.needed = IO_OUT_LOW;
    lock_order_leave(&r->lock.claim);
    group_schedule_tick(g, g->node->now + MS);
    return waits_for(r, g, WAIT_APPLY);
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

/* ---- forwarding ---- */

/* Some requests get a unique id and so are unordered. A transaction's command may wait for locks
 * that another one releases. The same holds for blocking waits, and for fan-outs without a client.
 */
uint64_t request_order_id(const struct request *r)
{
    if (r->client && !r->forward.alone) return r->client->id;
    bool alone = r->forward.alone || txn_is_group_command(r->command) || r->callback.unordered ||
                 blocking_is_internal(r->command);
    if (alone) return 1ull << 63 | r->id;
    if (!r->parent) return 0;
    return r->parent->client ? r->parent->client->id : 1ull << 63 | r->id;
}

/* Returns true if the leader must reject the request before the origin's deadline if it still waits
 * (is_refused_early), however much of that time a failover has taken. */
static bool shares_deadline(const struct request *r)
{
    return is_for_client(r) && !txn_is_group_command(r->command);
}

/* A client's read needs a receipt too, because it cannot run again behind a later write. */
static void begin_attempt(struct request *r, const struct group *g, struct wire_command *w)
{
    if ((!r->writes && !r->client) || r->forward.relay) return;
    r->receipt.attempt = w->attempt = ++r->node->router.last_attempt;
    r->receipt.ballot = w->ballot = g->known_term.ballot;
    r->receipt.floor = g->known_term.chosen;
    r->receipt.has_reply = false;
    r->receipt.sent_at = r->node->now;
    uint32_t waited_ms = deadline_encode_ms(request_deadline(r), r->node->now);
    if (waited_ms && shares_deadline(r)) w->waited_ms = waited_ms;
    if (!r->client) return;
    /* Replies such as QUEUED have no request, and a resent request also has later ones. */
    uint32_t earlier = (uint32_t)(r->seq - r->client->replies.seq);
    w->unanswered = earlier < r->client->requests.count ? earlier : r->client->requests.count - 1;
}

bool request_forward(struct request *r, struct group *g)
{
    struct node *n = r->node;
    struct bytes v[3];
    char text[24];
    uint16_t leader = r->forward.relay ? r->forward.relay : group_leader_node(g);
    if (!leader || leader == n->identity.node || !peer_out_large(n, leader)) return false;
    /* The leader's map may revoke the command's permission (cluster/map_sync.c). */
    if (!node_peer(n, leader)->map_is_fetched) return false;
    key_wait_set_age(r);

    uint16_t slot_hi = r->slot_hi ? r->slot_hi : leader_order_slot_end(r, g);
    struct wire_command w = {.id = r->id,
                             .client = r->forward.relay ? WIRE_CLIENT_RELAYED : request_order_id(r),
                             .group = g->id,
                             .slot_lo = slot_hi ? r->slot : 0,
                             .slot_hi = slot_hi,
                             .caller = r->caller,
                             .traced = r->trace.enabled,
                             .late = request_is_late(r),
                             .may_have_code = command_runs_others(r->command),
                             .publisher = r->order.publisher,
                             .reply_credit = r->credit.bytes,
                             .shared_args = r->shared_args,
                             .args = r->args};
    begin_attempt(r, g, &w);
    if (r->wait.replicas) {
        wait_arguments(r, v, text);
        w.args = (struct cmd_args){v, 3};
    }
    peer_put_command(node_peer(n, leader), &w);
    offload_free(r);
    list_remove(&r->link);
    list_remove(&r->slice.link);
    list_push(&node_peer(n, leader)->forwarded, &r->link);
    map_put(&n->router.by_id, r->id, r);
    r->forward.mapped = true;
    r->forward.to = leader;
    request_set_state(r, REQUEST_FORWARDED);
    n->stats.forwarded++;
    return true;
}

/* The group was merged into another, which happens only after all its members have everything on
 * disk. Other requests that name a group are internal, and their senders retry. */
static void group_was_merged(struct request *r)
{
    if (r->wait.replicas)
        request_wait_reply(r, r->wait.replicas - 1);
    else
        request_fail(r, WIRE_NOT_DONE);
}

/* Returns false if the request must wait for other commands of its client, or has failed. */
static bool take_turn(struct request *r, struct group *g)
{
    struct client *c = r->parent ? r->parent->client : r->client;
    if (!c) return true;
    client_requeue_lost(c); /* the order must know of commands whose term has just ended */
    enum order_answer answer = request_turn(r);
    if (answer == ORDER_HALTED && r->parent) return true; /* its siblings may have run */
    if (answer == ORDER_HALTED) {
        request_error(r, FAILURE_HALTED);
    } else if (answer == ORDER_WAIT) {
        offload_free(r); /* the earlier request may need its locks */
        (void)waits_for(r, g, WAIT_PIPELINE);
    } else if (answer == ORDER_OVERTAKEN) {
        r->forward.cross_group ? request_error(r, FAILURE_OVERTAKEN)
                               : request_fail(r, WIRE_NOT_DONE);
    } else if (r->client) {
        for (uint64_t read = r->seq; order_next_stale_read(&c->order, r->seq, &read);)
            request_resend(client_request_at(c, read));
    }
    return answer == ORDER_GO;
}

/* Returns true if the request's keys may be in other groups than that of its slot. */
static bool may_span_groups(const struct request *r)
{
    uint16_t slot;
    if (!r->keyed || r->forward.cross_group || r->forward.moved ||
        script_known_cross_group(r->node, r->command, &r->args))
        return true;
    /* A split may have separated the keys since the request was routed. */
    return !route_keys(r->node, r->command, &r->args, &slot);
}

/* Returns true for a request that may be resent in a pipeline. */
static bool may_resend_together(const struct request *r)
{
    return !may_span_groups(r) && !r->command->blocks_on && !r->trace.enabled &&
           !r->offload.long_running && !r->abandoned;
}

/* Returns true if the next command of the request's client cannot overtake it in its group, and
 * the request's reply fits into the space that is reserved for it. */
static bool is_under_way(const struct request *r)
{
    if (r->state == REQUEST_FORWARDED) return true;
    return r->state == REQUEST_RUNNING && !r->fanout.children &&
           r->reply.size <= r->charge.reply_bytes;
}

/* Resends the returned requests of one client and group that follow `first`, which has just been
 * resent. They take the same route as `first`, so the leader receives an ordinary pipeline. */
static void resend_pipeline(const struct request *first, const struct order_command *before,
                            struct group *g)
{
    const struct client *c = first->client;
    /* Without a leader change, a fence has returned the requests, and the next may follow soon. */
    uint32_t left = c->order.epoch == g->node->leader_epoch ? FENCED_RESENDS_MAX : UINT32_MAX;
    if (!is_under_way(first)) return;
    for (uint64_t seq = first->seq; order_next_unfinished(&c->order, &seq);) {
        struct request *r = client_request_at(c, seq);
        if (may_span_groups(r)) return;
        enum order_answer answer =
            order_may_follow(&c->order, before, seq, g->node->slot_group[r->slot]);
        if (answer == ORDER_UNRELATED) continue;
        if (answer != ORDER_GO || !may_resend_together(r)) return;
        if (first->state == REQUEST_FORWARDED)
            (void)request_forward(r, g);
        else
            (void)request_evaluate(r, g);
        if (!is_under_way(r) || !--left) return;
    }
}

/* Makes one attempt at a waiting request: evaluates it, forwards it, fails it, or leaves it
 * waiting. */
static void request_try(struct request *r, struct group *g)
{
    if (r->state != REQUEST_WAITING) return;
    if (r->abandoned) {
        request_drop(r);
        return;
    }
    if (r->command->blocks_on && g->node->hooks.router->abandoned(r)) {
        request_error(r, FAILURE_CLIENT_GONE);
        return;
    }
    if (r->lock.cancelled) {
        struct reply out = request_clear_reply(r);
        reply_failf(&out, FAILURE_TXNLOST,
                    "it ended while it waited for a lock; retry the transaction");
        request_done(r);
        return;
    }
    if (r->slot_hi && !r->origin.node) fanout_adjust(r);
    /* the slot has moved to another group */
    if (r->keyed && !r->origin.node && !r->forward.cross_group &&
        g->node->slot_group[r->slot] != g->id) {
        r->forward.moved = false;
        request_start(r, g->node->slot_group[r->slot]);
        return;
    }
    if (r->wait.replicas && r->parent && r->parent->abandoned) {
        request_wait_reply(r, 0);
        return;
    }
    if (!r->keyed && (g->lifecycle.merged_into || ring_is_merged_away(&g->row))) {
        group_was_merged(r);
        return;
    }
    if (!take_turn(r, g)) return;
    if (r->forward.cross_group) return g->node->hooks.router->cross_group(r);
    bool resends = r->client && order_was_sent(&r->client->order, r->seq) && may_resend_together(r);
    struct order_command before = {0};
    if (resends) before = *order_at(&r->client->order, r->seq);
    if (group_serves(g)) {
        bool unread = r->credit.awaited || (r->client && !client_can_take_reply(r->client, r));
        unread |= r->client && !r->writes && client_is_throttled(r->client);
        /* do not hold locks while waiting for a slow client */
        if (unread && r->offload.age) offload_free(r);
        (void)(unread ? waits_for(r, g, WAIT_REPLY_CREDIT) : request_evaluate(r, g));
        if (resends) resend_pipeline(r, &before, g);
        return;
    }
    lock_order_leave(&r->lock.claim);
    if (r->origin.node || r->receipt.boot) {
        if (group_may_serve_soon(g)) return (void)waits_for(r, g, WAIT_LEADER);
        request_fail(r, WIRE_NOT_DONE);
        return;
    }
    r->forward.alone = r->client && order_trails_later(&r->client->order, r->seq);
    if (request_forward(r, g)) {
        if (resends && !r->forward.alone) resend_pipeline(r, &before, g);
        return;
    }
    r->forward.alone = false;
    if (request_is_late(r) && !r->wait.replicas && !group_leader_is_reachable(g))
        return request_time_out(r);
    (void)waits_for(r, g, WAIT_LEADER);
    const struct peer *leader = node_peer(g->node, group_leader_node(g));
    /* the connection's backlog is full; retry at the next tick */
    if (leader && leader->out_ready) group_mark_active(g);
}

/* Returns the request with this id if no later one exists, and NULL otherwise. */
static struct request *newest_request(struct node *n, uint64_t id)
{
    if (list_empty(&n->router.requests)) return NULL;
    struct request *r = LIST_OF(n->router.requests.prev, struct request, all);
    return r->id == id ? r : NULL;
}

void request_try_newest_lock(struct node *n)
{
    uint64_t id = n->router.last_id;
    struct request *r = newest_request(n, id);
    if (!r || r->command->kind != CMD_IS_LOCK || !group_serves(group_of(n, r->group))) return;
    /* The restore point of a flush relies on the wait for the pending writes. */
    if (lock_args_decode(&r->args).page.cleared_dbs) return;
    request_try(r, group_of(n, r->group));
    r = newest_request(n, id); /* a request that failed has been freed */
    if (r && r->state == REQUEST_RUNNING) request_done(r);
}

/* Returns true if a retry would only find the same key locked again. The first waiter that takes a
 * released key thereby keeps the others asleep. */
static bool is_still_lock_blocked(const struct request *r, const struct group *g)
{
    return r->wait_reason == WAIT_LOCK && !r->abandoned && !r->lock.cancelled &&
           locks_still_block(&g->locks, &r->lock.wait);
}

static bool is_in_group_queue(const struct request *r)
{
    return r->state == REQUEST_WAITING || r->state == REQUEST_FETCHING;
}

void request_retry_group(struct group *g)
{
    struct list *before = &g->queue.waiting;
    uint8_t over = g->queue.signalled;
    g->queue.signalled = 0;
    for (struct list *l; (l = before->next) != &g->queue.waiting;) {
        struct request *r = LIST_OF(l, struct request, link);
        if (r->wait_reason & (over | g->queue.signalled) && !is_still_lock_blocked(r, g))
            request_try(r, g);
        if (g->node->lifecycle.dead) return;
        if (before != &g->queue.waiting &&
            !is_in_group_queue(LIST_OF(before, struct request, link)))
            before = &g->queue.waiting; /* resend_pipeline has taken it out of the queue */
        else if (before->next == l)
            before = l; /* otherwise the next request has taken its place */
    }
    if (list_empty(&g->queue.waiting)) g->queue.wait_reasons = 0;
}

/* Checks only wait reasons outside the group. The end of any other reason is an event in the
 * group. */
static bool wait_reason_holds(const struct request *r, struct group *g)
{
    if (r->wait_reason == WAIT_PIPELINE) return request_turn(r) == ORDER_WAIT;
    if (r->wait_reason == WAIT_LEADER && (r->origin.node || r->receipt.boot) &&
        group_may_serve_soon(g))
        return true;
    if (r->wait_reason == WAIT_LEADER)
        return group_serves(g) || !peer_out(g->node, group_leader_node(g));
    if (r->wait_reason == WAIT_LOCK)
        return g->locks.owners || r->lock.claim || g->reconcile.reshape_position ||
               g->schedule.tick_timer.at <= g->txn_pause.until + TICK;
    return r->wait_reason != WAIT_ANY_REASON;
}

void requests_check(struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        for (struct list *l = g->queue.waiting.next; l != &g->queue.waiting && !g->schedule.busy;
             l = l->next) {
            const struct request *r = LIST_OF(l, struct request, link);
            ASSERT(r->wait_reason & g->queue.wait_reasons);
            if (r->lock.claim) lock_order_check(g, r->lock.claim);
            ASSERT(r->state != REQUEST_WAITING || r->wait_reason & g->queue.signalled ||
                   wait_reason_holds(r, g));
        }
    }
}

/* ---- from peers ---- */

/* Internal commands run meanwhile, because a prepared transaction may have locked the cluster map.
 */
static bool waits_for_upgrade(const struct node *n, const struct command *cmd)
{
    return node_awaits_upgrade(n) && (!(cmd->flags & CMD_INTERNAL) || cmd->flags & CMD_WRAPPER);
}

void request_from_peer(struct peer *p, struct io_conn *conn, const struct wire_command *w,
                       struct shared_buf *frame)
{
    struct node *n = p->node;
    struct group *g = group_find(n, w->group);
    const struct command *cmd = command_find(&w->args, NULL);
    struct reply none = {&n->scratch2, w->caller.version};

    n->stats.forwarded_in++;
    buf_clear(&n->scratch2);
    int64_t wait = 0, timeout = 0;
    bool admitted = admission_check(
        &(struct admission){ADMISSION_PEER, .cluster_version = UINT8_MAX}, cmd, &w->args, &none);
    admitted &= p->boot || !w->attempt; /* a node with a rolled-back disk has no boot id */
    bool waits = admitted && cmd->kind == CMD_IS_WAIT;
    if (waits)
        admitted = bytes_to_i64(w->args.v[1], &wait) && bytes_to_i64(w->args.v[2], &timeout) &&
                   timeout >= 0;
    if (!admitted || !g || !(group_serves(g) || group_may_serve_soon(g)) ||
        waits_for_upgrade(n, cmd)) {
        if (admitted) leader_order_fence_set_rejected(p, w);
        peer_put_reply(p, &(struct wire_reply){.id = w->id, .status = WIRE_NOT_DONE});
        return;
    }
    struct request *r = request_new(n);
    r->origin.node = p->id;
    r->origin.conn = conn;
    r->origin.id = w->id;
    r->origin.client = w->client;
    r->receipt.attempt = w->attempt;
    r->receipt.ballot = w->ballot;
    r->receipt.unanswered = w->unanswered;
    r->receipt.boot = w->attempt ? p->boot : 0;
    r->receipt.node = p->id;
    r->group = g->id;
    r->command = cmd;
    r->args = w->args;
    r->caller = w->caller;
    r->writes = (cmd->flags & CMD_WRITE) != 0;
    request_set_deadline(r,
                         waits ? wait_deadline(n, timeout) : deadline_decode(w->waited_ms, n->now));
    r->trace.enabled = w->traced;
    r->failure.late = w->late;
    r->order.publisher = w->publisher;
    int32_t slot = route_slot(n, cmd, &w->args);
    r->keyed = slot >= 0 || w->slot_hi;
    r->slot = slot >= 0 ? (uint16_t)slot : w->slot_lo;
    r->slot_hi = slot >= 0 ? 0 : w->slot_hi;
    r->order.slot_end = slot >= 0 ? w->slot_hi : 0;
    if (waits) r->wait.replicas = wait_count(g, wait);
    r->credit.bytes = w->reply_credit < REPLY_MAX ? (size_t)w->reply_credit : REPLY_MAX;
    if (!leader_order_queue_behind(r)) {
        request_wait(r, g);
        bool in_turn = cmd->kind != CMD_IS_LOCK || !(g->queue.signalled & WAIT_LOCK);
        if (in_turn && request_evaluate(r, g) == ATTEMPT_FINISHED) return;
        leader_order_become_head(r);
    }
    /* The request outlives the receive buffer, so copy its arguments. A large frame is retained
     * instead. */
    struct cmd_args borrowed = r->args;
    if (frame && args_size(&borrowed) > WIRE_CHUNK_BYTES) {
        size_t array = borrowed.count * sizeof *borrowed.v;
        r->args.v = memcpy(buf_reserve(&r->bytes, array), borrowed.v, array);
        r->shared_args = shared_buf_retain(frame);
        return;
    }
    copy_args(r, &borrowed);
}

static bool has_later_commands(const struct request *r)
{
    return r->client && r->seq + 1 < r->client->replies.seq + r->client->replies.count;
}

static void release_evaluated(struct request *r, enum barrier_state state)
{
    if (state == BARRIER_READY)
        request_done(r);
    else if (r->origin.node)
        request_fail(r, state == BARRIER_UNKNOWN ? WIRE_UNKNOWN : WIRE_NOT_DONE);
    else if (state == BARRIER_UNKNOWN)
        request_fail(r, WIRE_UNKNOWN);
    else
        request_resend(r); /* a local request still has its arguments, so retry it */
}

/* A former leader may be cut off from its group, or removed from it. The origin of a forwarded
 * command can then query the other replicas, and a read can run again unless commands follow it. */
static enum barrier_state state_of_evaluated(const struct request *r)
{
    enum barrier_state state = barrier_state(r->node, &r->barrier);
    bool may_resend = state == BARRIER_UNKNOWN && r->barrier.read_seq && !r->receipt.boot;
    if (may_resend && !(r->writes && has_later_commands(r))) return BARRIER_NOT_DONE;
    if (state != BARRIER_WAIT || !r->node->replicas.terms_ended) return state;
    if (!group_result_is_overdue(group_of(r->node, r->barrier.group), &r->barrier)) return state;
    if (r->receipt.boot) return BARRIER_UNKNOWN;
    return !r->writes && !has_later_commands(r) ? BARRIER_NOT_DONE : state;
}

/* Delivers the replies of locally evaluated requests whose barriers are resolved. */
void request_release_evaluated(struct node *n)
{
    LIST_FOR_EACH_SAFE (struct request, r, &n->router.evaluated, link) {
        enum barrier_state state = state_of_evaluated(r);
        if (state == BARRIER_WAIT) continue;
        if (slice_is_over(n)) {
            node_mark_replies_ready(n);
            return;
        }
        size_t size = r->reply.size;
        release_evaluated(r, state);
        slice_spend(n, 0, size);
        budget_refresh(n);
    }
}

/* Records the log position that a remote leader's reply reflects, for monotonic follower reads. */
static void note_seen(struct request *r, uint64_t visible_position)
{
    struct group *g = group_find(r->node, r->group);
    struct client *c = r->parent ? r->parent->client : r->client;
    r->barrier.visible_position = visible_position;
    if (g && visible_position > g->seen_position) g->seen_position = visible_position;
    if (g) group_note_ballot(g, r->receipt.ballot, visible_position);
    if (c) client_raise_read_floor(c, r->group, visible_position);
}

void request_take_reply(struct request *r, const struct wire_reply *w)
{
    r->failure.why = w->failure;
    note_seen(r, w->visible_position);
    r->charge.compute_ns += w->compute_us * 1000ull;
    request_set_messages(r, w->messages);
    buf_clear(&r->reply);
    if (r->trace.enabled)
        trace_reply(r, w->reply);
    else
        buf_append_bytes(&r->reply, w->reply);
}

/* No leader has the ballot 0, and a read matters only to the commands behind it. */
static void on_reply_lost(struct request *r)
{
    if (!r->receipt.ballot || !(r->writes || has_later_commands(r))) return request_resend(r);
    list_remove(&r->link);
    list_push(&r->node->router.in_doubt, &r->link);
    credit_release(r);
    request_report_order(r);
    node_note_leader_change(r->node); /* S1 in txn/order.h: later commands must wait */
    node_schedule_tick(r->node, 0);
}

/* The leader's own word replaces a higher ballot too, which an unsafe recovery may have ended. */
static void on_returned(struct request *r, const struct wire_reply *w)
{
    struct group *g = group_of(r->node, r->group);
    struct reader in = reader_of(w->reply);
    if (w->status == WIRE_OTHER_BALLOT)
        g->known_term = (struct known_term){reader_u64(&in), w->visible_position};
    r->forward.moved = w->status == WIRE_MOVED;
    request_resend(r);
    if (w->status == WIRE_FENCED || w->status == WIRE_OTHER_BALLOT) group_signal(g, WAIT_LEADER);
}

void request_on_reply(struct peer *p, const struct wire_reply *w)
{
    struct node *n = p->node;
    struct request *r = map_get(&n->router.by_id, w->id);
    if (!r || r->state != REQUEST_FORWARDED) {
        if (w->status == WIRE_NEEDS_CREDIT) credit_refuse(p, w->id);
        return;
    }
    if (w->status == WIRE_NEEDS_CREDIT) {
        credit_on_request(r, w->reply);
        return;
    }
    if (w->status == WIRE_UNKNOWN) return on_reply_lost(r);
    unmap(r);
    if (w->status == WIRE_DONE && !wait_should_resend(r, w->reply)) {
        request_take_reply(r, w);
        request_done(r);
    } else if (w->status == WIRE_CROSS_GROUP) {
        request_become_cross_group(r);
    } else if (w->status == WIRE_NOT_DONE && r->client &&
               r->seq < r->client->requests.rejected_end) {
        n->stats.refused_memory++;
        request_error(r, FAILURE_MEMORY_BUDGET);
    } else {
        on_returned(r, w);
    }
}

void request_peer_lost(struct peer *p)
{
    for (struct list *l; (l = list_pop(&p->forwarded));)
        on_reply_lost(LIST_OF(l, struct request, link));
}

/* The sender cannot resend a client's write while it may still run here. Some requests are
 * unordered (request_order_id). */
static bool survives_its_connection(const struct request *r)
{
    bool awaits_evaluation = r->state == REQUEST_WAITING || r->state == REQUEST_FETCHING;
    return r->writes && !r->credit.awaited && (r->origin.client >> 63 || !awaits_evaluation);
}

static void conn_lost(struct list *requests, const struct io_conn *conn)
{
    LIST_FOR_EACH_SAFE (struct request, r, requests, all) {
        if (r->origin.conn != conn) continue;
        r->origin.conn = NULL;
        r->abandoned |= !survives_its_connection(r);
        key_wait_end(r);
        request_wake(r);
    }
}

void request_conn_lost(struct node *n, struct io_conn *conn)
{
    conn_lost(&n->router.requests, conn);
    conn_lost(&n->router.parked, conn);
    for (uint32_t i = 0; i < n->group_count; i++) replica_wake_all(n->group[i]);
}

/* ---- deadlines and teardown ---- */

/* The request has reached its leader, so a write may still take effect. */
static void time_out_in_flight(struct request *r)
{
    enum wire_status status = r->writes ? WIRE_UNKNOWN : WIRE_NOT_DONE;
    const struct group *g = group_find(r->node, r->group);
    trace_line("group %u: attempt %llu of %s has timed out", r->group,
               (unsigned long long)r->receipt.attempt, r->command->name);
    if (g && group_leader_is_reachable(g))
        end_with_status(r, status, r->writes ? FAILURE_TIMEOUT_WRITE : FAILURE_TIMEOUT_READ);
    else
        end_with_status(r, status, r->writes ? FAILURE_LEADER_LOST : FAILURE_NO_LEADER);
}

/* A write that waited for most of its time still gets the round trips of its commit, because a
 * timeout would leave its outcome unknown although nothing has failed. */
static bool may_still_commit(const struct request *r)
{
    uint64_t until = deadline_of_attempt(request_deadline(r), r->receipt.sent_at);
    until += node_cluster_allowance(r->node);
    return r->writes && shares_deadline(r) && r->node->now <= until;
}

void request_expired(struct request *r)
{
    if (r->wait.replicas && r->state != REQUEST_DONE) {
        wait_expired(r);
        return;
    }
    switch (r->state) {
    case REQUEST_WAITING:
        if (!r->origin.node) return request_time_out(r);
        leader_order_fence_set(r); /* its client's node decides whether the next one may run */
        request_fail(r, WIRE_NOT_DONE);
        break;
    case REQUEST_RUNNING:
        if (r->fanout.children) break; /* the children have their own deadlines */
        if (r->frontend.purpose == PURPOSE_SLEEP) {
            reply_ok(&(struct reply){&r->reply, r->caller.version});
            request_done(r);
            break;
        }
        if (!may_still_commit(r)) time_out_in_flight(r);
        break;
    case REQUEST_FETCHING: r->offload.expired = r->offload.state; break;
    case REQUEST_FORWARDED:
        if (may_still_commit(r)) break;
        if (r->credit.needed) credit_cancel(r, false);
        time_out_in_flight(r);
        break;
    default: break;
    }
}

/* The leader rejects a waiting request shortly before the forwarding node would time out, because
 * that node would know neither the cause nor that nothing was executed. */
static bool is_refused_early(const struct request *r)
{
    if (r->state != REQUEST_WAITING) return false;
    uint64_t margin = EARLY_REJECT_MARGIN + node_allowance(r->node, r->origin.node);
    if (r->node->now + margin <= request_deadline(r).at) return false;
    if (r->lock.blocked) return true;
    bool in_progress = r->offload.state || r->staged || r->credit.awaited || r->wait.replicas;
    return r->origin.node && !in_progress && shares_deadline(r) &&
           group_serves(group_of(r->node, r->group));
}

/* A leader rejects a forwarded script that has not started in time, so its silence means that the
 * script runs. */
static bool may_run_at_leader(const struct request *r)
{
    const struct group *g = group_find(r->node, r->group);
    return r->client && r->state == REQUEST_FORWARDED && g && group_leader_is_reachable(g);
}

static bool is_overdue(const struct request *r)
{
    return r->node->now > request_deadline(r).at;
}

/* All requests share one timer, because nearly all finish long before their deadline. */
void request_check_deadlines(struct timer *timer)
{
    struct node *n = LIST_OF(timer, struct node, router.deadline_timer);
    uint64_t before = n->router.deadlines_checked_at,
             soonest = before + n->router.request_count * DEADLINE_CHECK_NS_PER_REQUEST;
    if (n->now < soonest) return timer_set(&n->timers, &n->router.deadline_timer, soonest);
    n->router.deadlines_checked_at = n->now;
    credit_note_deferred(n);
    LIST_FOR_EACH_SAFE (struct request, r, &n->router.requests, all) {
        /* It must not fail before the requests ahead of it, which precede it in this list. */
        if (r->order.role == LEADER_ORDER_FOLLOWER) continue;
        request_update_deadline(r, before);
        if (is_overdue(r) && may_run_at_leader(r)) request_allow_for_script(r);
        if (is_refused_early(r))
            request_time_out(r);
        else if (is_overdue(r))
            request_expired(r);
    }
}

void request_client_gone(struct node *n, struct client *c)
{
    uint32_t told_group = UINT32_MAX;
    (void)n;
    for (uint32_t i = 0; i < c->replies.count; i++) {
        struct request *r = client_reply_at(c, i)->request;
        if (!r) continue;
        bool pops = r->state == REQUEST_FORWARDED && r->command->blocks_on;
        bool unread = r->state == REQUEST_FORWARDED && !r->writes;
        bool may_be_long = unread && !(r->command->flags & CMD_FAST) && r->group != told_group;
        if (r->credit.needed || pops || may_be_long) credit_cancel(r, !pops);
        if (may_be_long && !pops && !r->forward.alone) told_group = r->group;
        r->deadline = request_deadline(r);
        r->client = NULL;
        r->abandoned = true;
        bool idle = r->state == REQUEST_DONE || r->state == REQUEST_WAITING ||
                    (r->frontend.blocked && r->parked);
        if (idle || unread)
            request_free(r);
        else
            request_wake(r);
    }
}

void request_free_all(struct node *n)
{
    list_join(&n->router.requests, &n->router.parked);
    while (!list_empty(&n->router.requests)) {
        struct request *r = LIST_OF(n->router.requests.next, struct request, all);
        if (r->callback.done && txn_is_group_command(r->command))
            r->callback.done(r->callback.ctx, reply_parse((struct bytes){0}));
        else if (r->callback.done && r->callback.frees_ctx)
            mem_free(r->callback.ctx);
        request_free(r);
    }
    fanout_free(n);
    map_deinit(&n->router.by_id);
    map_deinit(&n->router.order_heads);
    map_deinit(&n->router.order_fences);
    struct list *spare;
    while ((spare = list_pop(&n->router.spares)))
        request_destroy(LIST_OF(spare, struct request, all));
}

/* A LOCK that is still waiting must not restart a transaction that has ended. */
void request_cancel_locks(struct group *g, struct txn_id id)
{
    LIST_FOR_EACH (struct request, r, &g->queue.waiting, link)
        if (r->command->kind == CMD_IS_LOCK && txn_equal(id, lock_args_decode(&r->args).id))
            r->lock.cancelled = true;
}
