/* Runs a client's command on keys: collects the facts from which way.h chooses a way, and takes
 * that way. txn/order.h explains how the commands of a connection stay in order. */
#include "base/assert.h"
#include "base/crash.h"
#include "node/frontend/cut_read.h"
#include "node/frontend/follower_reads.h"
#include "node/frontend/pipeline_order.h"
#include "node/frontend/relayed_reads.h"
#include "node/frontend/way.h"
#include "node/router/last_reply.h"
#include "node/router/obstacle.h"
#include "redis/command/blocking.h"
#include "redis/command/notify.h"

struct routed {
    const struct command *command;
    const struct cmd_args *args;
    struct group *group; /* NULL if its keys have several */
    int32_t slot;        /* of its first key; negative if it is not routed by one */
    enum trace_form traced;
    bool may_publish;
};

/* ---- ways to the leader ---- */

/* Call once, before the command is evaluated at its leader or becomes a request. */
static void enter_group(struct client *c, const struct routed *k)
{
    if (k->may_publish) publish_order_enter(c, k->command, k->args, k->group->id);
}

static struct request *make_request(struct client *c, const struct routed *k)
{
    struct request *r = client_queue_request(c);
    request_set_command(r, k->command, k->args, c->version);
    r->group = k->group->id;
    r->keyed = k->slot >= 0;
    r->slot = (uint16_t)k->slot;
    if (r->writes) client_note_write(c, r->group);
    client_note_pending_group(c, r->group);
    return r;
}

static struct request *enqueue(struct request *r, struct group *g)
{
    request_wait(r, g);
    group_signal(g, WAIT_ANY_REASON);
    return r;
}

static void queue(struct client *c, const struct routed *k)
{
    enter_group(c, k);
    struct request *r = make_request(c, k);
    r->trace.enabled = k->traced;
    r->trace.form = k->traced;
    if (k->traced) r->trace.began = io_now(c->node->io);
    (void)enqueue(r, k->group);
}

static void forward(struct client *c, const struct routed *k)
{
    enter_group(c, k);
    struct request *r = make_request(c, k);
    if (!request_forward(r, k->group)) (void)enqueue(r, k->group);
}

static void evaluate_with_token(struct client *c, const struct routed *k)
{
    enter_group(c, k);
    struct request *r = make_request(c, k);
    request_wait(r, k->group);
    if (request_evaluate(r, k->group) == ATTEMPT_FINISHED) order_note_prompt(&c->order, r->seq);
}

static void reject_disk_full(struct client *c, const struct group *g)
{
    struct reply out = client_reply_writer(c);
    size_t before = c->replies.buf.size;
    c->node->stats.refused_full++;
    reply_fail(&out, group_disk_full_failure(g));
    client_queue_reply(c, BARRIER_NONE, before);
}

/* Moves the reply of an evaluated command from the client's buffer into a request. This is needed
 * if the command published messages, because only a request can store them. */
static void reply_with_messages(struct request *r, enum failure why, struct reply_barrier barrier,
                                size_t held_before)
{
    struct buf *held = &r->client->replies.buf;
    buf_append(&r->reply, held->data + held_before, held->size - held_before);
    held->size = held_before;
    client_reserve_reply(r, r->reply.size);
    r->failure.why = why;
    r->barrier = barrier;
    request_set_messages(r, buf_bytes(&r->node->view.messages));
    request_evaluated(r);
}

__attribute__((always_inline)) static inline struct eval_options options_of(struct client *c)
{
    return (struct eval_options){client_caller(c),
                                 .reply_credit = REPLY_MAX,
                                 .compute_ns = &c->replies.compute_ns,
                                 .writer = replica_writer_id(c->node->identity.node, c->id),
                                 .cheap_only = slice_is_over(c->node),
                                 .first_attempt = true,
                                 .is_pipelined = c->replies.count,
                                 .publisher =
                                     publish_order_place(c, c->replies.seq + c->replies.count)};
}

static void wait_for_disk(struct request *r, struct group *g)
{
    r->misses = 1;
    request_wait(r, g);
    request_fetch(r, g);
}

/* Queues the reply, or a request if the command cannot finish now. */
static void evaluate_at_leader(struct client *c, const struct routed *k)
{
    struct node *n = c->node;
    struct group *g = k->group;
    size_t before = c->replies.buf.size;
    struct reply out = client_reply_writer(c);
    struct reply_barrier barrier;
    enter_group(c, k);
    struct eval_options options = options_of(c);
    if (k->command->flags & CMD_WRITE) client_note_write(c, g->id);
    struct crash_note note = {.on_crash = last_reply_to_client, .ctx = c};
    crash_note_push(&note);
    enum eval_result ran = replica_evaluate(g, k->command, k->args, &options, &out, &barrier);
    crash_note_pop(&note);
    switch (ran) {
    case EVAL_DONE:
        if (n->view.messages.size) {
            enum failure why = c->replies.failure;
            reply_with_messages(make_request(c, k), why, barrier, before);
        } else {
            client_queue_evaluated(c, barrier, before, k->command, k->args, k->slot);
        }
        client_note_pending_group(c, g->id);
        break;
    case EVAL_CACHE_MISS: wait_for_disk(make_request(c, k), g); break;
    case EVAL_RETRY_LATER:
    case EVAL_LOCKED: (void)enqueue(make_request(c, k), g); break;
    case EVAL_BLOCKED:
    /* impossible: the reply credit is the maximum, and only nodes send SYNOD AWAIT */
    case EVAL_NEEDS_CREDIT: break;
    case EVAL_LONG_RUNNING:
        enqueue(make_request(c, k), g)->offload.long_running = !options.cheap_only;
        break;
    case EVAL_CROSS_GROUP:
        if (!publish_order_note_return(c, options.publisher))
            script_note_cross_group(n, k->command, k->args, true);
        txn_begin(c, k->command, k->args, false);
    }
}

/* ---- ways that may decline ---- */

static bool read_stale(struct client *c, const struct routed *k)
{
    size_t before = c->replies.buf.size;
    struct crash_note note = {.on_crash = last_reply_to_client, .ctx = c};
    crash_note_push(&note);
    struct reply out = client_reply_writer(c);
    struct eval_options options = options_of(c);
    options.cheap_only = false; /* it cannot wait for another time slice */
    bool done = replica_follower_read(k->group, k->command, k->args, options, &out);
    crash_note_pop(&note);
    if (!done) return false;
    c->node->stats.follower_reads++;
    client_queue_reply(c, BARRIER_NONE, before);
    return true;
}

static bool read_by_index(struct client *c, const struct routed *k)
{
    struct eval_options options = options_of(c);
    return follower_reads_serve(c, k->command, k->args, k->group, &options);
}

static bool relay(struct client *c, const struct routed *k)
{
    uint16_t follower = relayed_reads_choose(c, k->command, k->group);
    if (!follower) return false;
    struct request *r = make_request(c, k);
    r->forward.relay = follower;
    if (request_forward(r, k->group)) return true;
    request_resend(r);
    group_signal(k->group, WAIT_ANY_REASON);
    return true;
}

/* Implements --redirect moved. */
bool dispatch_moved(struct client *c, const struct command *cmd, const struct cmd_args *a,
                    struct group *g, uint16_t slot)
{
    struct node *n = c->node;
    uint16_t leader = group_leader_node(g);
    struct peer *p = node_peer(n, leader);
    size_t before = c->replies.buf.size;
    if (!n->config.redirect || c->follow_epoch || !p || !p->client[0] ||
        route_has_colocated_key(n, cmd, a))
        return false;
    struct reply out = client_reply_writer(c);
    reply_failf(&out, FAILURE_MOVED, "%u %s", slot, client_address_of(c, leader).text);
    client_queue_reply(c, BARRIER_NONE, before);
    return true;
}

/* ---- the facts ---- */

/* Returns true if the local follower may serve a READONLY client's read. The replica must be known
 * to be within the client's MAXLAG, and must have everything that the client has read or written.
 */
static bool may_be_stale(struct client *c, const struct routed *k)
{
    struct group *g = k->group;
    if (!c->readonly || c->tracker || !group_has_slot(g, k->slot)) return false;
    /* EXEC detects only the writes after WATCH, so a read must see all earlier ones. */
    if (c->watch_count) return false;
    uint32_t lag_max_ms = c->follower_reads.lag_max_ms, age_ms;
    if (c->follower_reads.has_maxlag && node_is_copy(c->node, &age_ms))
        lag_max_ms = age_ms < lag_max_ms ? lag_max_ms - age_ms : 0;
    if (group_staleness(g) > lag_max_ms * MS) return false;
    /* During a snapshot freeze, the leader may be withholding writes that this replica has. */
    if (c->node->now < g->follower.reads_after) return false;
    return !order_follows_undeclared(&c->order, g->id) && !order_changes_group(&c->order, g->id) &&
           client_may_follower_read(c, g) &&
           txn_allows_follower_read(g, k->command, k->args, c->db);
}

static uint32_t facts_away_from_leader(struct client *c, const struct routed *k)
{
    const struct command *cmd = k->command;
    uint32_t facts = k->group->px ? 0 : FACT_NO_REPLICA;
    if (c->node->config.redirect && cmd->first > 0 && k->slot >= 0) facts |= FACT_REDIRECTS;
    if (!(cmd->flags & CMD_READONLY)) return facts;
    if (may_be_stale(c, k)) facts |= FACT_MAY_BE_STALE;
    if (k->group->leading || !follower_reads_may_repeat(c, cmd)) return facts;
    if (read_index_covers(cmd)) return facts | FACT_FITS_INDEX;
    return follower_reads_need_report(c, cmd, k->group) ? facts | FACT_NEEDS_REPORT : facts;
}

static uint32_t facts_at_leader(struct client *c, const struct routed *k)
{
    struct node *n = c->node;
    /* Admission has checked the memory budget, except for EXEC, which is a local command there. */
    struct obstacle_query query = {.command = k->command,
                                   .args = k->args,
                                   .slot = k->slot,
                                   .db = c->db,
                                   .time_sliced = true,
                                   .budgeted = k->command->kind == CMD_IS_BATCH,
                                   .writer = replica_writer_id(n->identity.node, c->id),
                                   .arrived_at = n->now};
    enum obstacle obstacle = obstacle_find(k->group, query);
    if (obstacle == OBSTACLE_DISK_FULL) return FACT_LEADS | FACT_UNOBSTRUCTED | FACT_DISK_FULL;
    return obstacle == OBSTACLE_NONE ? FACT_LEADS | FACT_UNOBSTRUCTED : FACT_LEADS;
}

static bool is_in_order(const struct client *c, const struct routed *k)
{
    uint32_t group = k->group->id;
    if (!order_may_send(&c->order, group, c->node->leader_epoch)) return false;
    return !k->may_publish ||
           !order_changes_sender(&c->order, publish_order_sender(c, k->command, k->args, group));
}

static uint32_t facts_of(struct client *c, const struct routed *k, uint32_t declined)
{
    const struct command *cmd = k->command;
    const struct group *g = k->group;
    uint32_t facts = (g ? 0 : FACT_SPANS_GROUPS) | (k->traced ? FACT_TRACED : 0);
    if (order_is_held(&c->order)) facts |= FACT_BEHIND_TRANSACTION;
    if (c->node->group_count > 1 && !(declined >> WAY_CUT & 1) && cut_read_fits(c, cmd, g))
        return facts | FACT_FITS_CUT;
    if (blocking_timeout(cmd, k->args, &(uint64_t){0}))
        facts |= FACT_BLOCKS | (c->expects_to_block ? FACT_EXPECTS_TO_BLOCK : 0);
    if (g && !order_is_clear(&c->order) && pipeline_order_promotes(c, cmd, k->args, g->id))
        facts |= FACT_PROMOTED;
    if (facts & FACTS_WITHOUT_GROUP) return facts;
    if (cmd->kind == CMD_IS_ONCE) facts |= FACT_HAS_TOKEN;
    if (cmd->flags & CMD_STORES && staged_string_arg(cmd, k->args).size) facts |= FACT_STAGED;
    if (is_in_order(c, k)) facts |= FACT_IN_ORDER;
    return facts | (group_serves(g) ? facts_at_leader(c, k) : facts_away_from_leader(c, k));
}

/* ---- choosing ---- */

/* Returns false if the way declines the command. */
static bool take_way(struct client *c, const struct routed *k, enum way way)
{
    switch (way) {
    case WAY_CUT: return cut_read_serve(c, k->command, k->args);
    case WAY_STALE_READ: return read_stale(c, k);
    case WAY_READ_INDEX: return read_by_index(c, k);
    case WAY_REPORT_FIRST: return read_rounds_wait(c, read_rounds_of(k->group), ROUND_UNSENT);
    case WAY_RELAY: return relay(c, k);
    case WAY_REDIRECT: return dispatch_moved(c, k->command, k->args, k->group, (uint16_t)k->slot);
    case WAY_AWAIT: return blocked_wait_first(c, k->command, k->args);
    case WAY_LEADER: evaluate_at_leader(c, k); break;
    case WAY_TOKEN: evaluate_with_token(c, k); break;
    case WAY_DISK_FULL: reject_disk_full(c, k->group); break;
    case WAY_FORWARD: forward(c, k); break;
    case WAY_QUEUE:
    case WAY_TRACE: queue(c, k); break;
    case WAY_TRANSACTION: (void)txn_begin(c, k->command, k->args, k->traced); break;
    case WAY_BATCH: txn_begin_promoted(c, k->command, k->args); break;
    }
    return true;
}

/* The facts are collected again after a way has declined, because a failed read may have closed the
 * replica. */
void dispatch_routed(struct client *c, const struct command *cmd, const struct cmd_args *a,
                     struct group *g, int32_t slot, enum trace_form traced)
{
    struct routed k = {cmd,  a,      g,
                       slot, traced, command_runs_others(cmd) && publish_order_applies(cmd, a)};
    uint32_t declined = 0;
    enum way way;
    if (c->read_index.cut) cut_read_advance(c, cmd);
    do {
        way = way_choose(facts_of(c, &k, declined), declined);
        declined |= 1u << way;
    } while (!take_way(c, &k, way));
    c->node->frontend.ways_taken |= 1u << way;
}

void dispatch_keyed(struct client *c, const struct command *cmd, const struct cmd_args *a,
                    enum trace_form traced, struct reply *out)
{
    int32_t slot;
    struct group *g = route_group(c, cmd, a, &slot, out);
    if (g || slot == SLOT_CROSS_GROUP) dispatch_routed(c, cmd, a, g, slot, traced);
}

bool dispatch_may_batch(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    uint16_t slot;
    if (!order_is_held(&c->order)) {
        const struct group *g = route_keys(c->node, cmd, a, &slot);
        return g && pipeline_order_promotes(c, cmd, a, g->id);
    }
    if (pipeline_order_promotes(c, cmd, a, ORDER_SENDER_COORDINATOR)) return true;
    return txn_may_batch(cmd, a) && route_is_multi_slot(c, cmd, a);
}

/* ---- commands without a choice ---- */

void dispatch_publish(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct view *v = &c->node->view;
    if (order_batches_messages(&c->order)) return (void)txn_begin(c, cmd, a, false);
    publish_order_enter(c, cmd, a, ORDER_SENDER_CLIENT_NODE);
    struct request *r = client_queue_request(c);
    r->command = cmd;
    r->group = UINT32_MAX;
    view_begin(v, &(struct view_source){0}, 0, 0, 0, 0, 0);
    v->audience = c->node->pubsub.subscribers;
    v->containment = c->node->config.containment;
    struct reply out = request_reply(r);
    command_run(cmd, v, a, &out);
    slice_spend(c->node, v->work, 0);
    v->refused ? replica_reply_refused(c->node, &out, v, 0)
               : request_set_messages(r, buf_bytes(&v->messages));
    request_done(r);
}

void dispatch_retry(struct request *r, uint64_t since)
{
    struct node *n = r->node;
    const struct group *g = route_keys(n, r->command, &r->args, &r->slot);
    client_restart_timing(r->client, r);
    request_reset_attempt(r);
    request_set_deadline(r, deadline_start(since));
    request_set_parked(r, false);
    if (!g) {
        txn_from_request(r);
        return;
    }
    r->keyed = true;
    request_start(r, g->id);
}
