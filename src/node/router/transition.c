/* The state machine of a request: its legal transitions, the invariants of each state, and what
 * each state means for the order of its client's commands (txn/order.h). */
#include "node/router/request.h"
#include "base/assert.h"
#include "redis/command/blocking.h"

#define TO(state) (1u << REQUEST_##state)

static const uint8_t successors[] = {
    /* DONE: a PUBLISH, which needs no group. */
    [REQUEST_NEW] = TO(WAITING) | TO(FORWARDED) | TO(RUNNING) | TO(DONE),
    /* WAITING: its slot has moved to another group. DONE: it is rejected or has timed out. */
    [REQUEST_WAITING] = TO(WAITING) | TO(FETCHING) | TO(FORWARDED) | TO(RUNNING) | TO(DONE),
    /* A pool thread uses the request, so nothing else may happen before that thread returns it. */
    [REQUEST_FETCHING] = TO(WAITING),
    /* WAITING: the leader has returned it. RUNNING: it has become a cross-group transaction. */
    [REQUEST_FORWARDED] = TO(WAITING) | TO(RUNNING) | TO(DONE),
    /* WAITING: it is retried. RUNNING: a blocking command starts or stops waiting for a key. */
    [REQUEST_RUNNING] = TO(WAITING) | TO(RUNNING) | TO(DONE),
    /* WAITING: a read is repeated behind a resent command. RUNNING: it found no data and blocks. */
    [REQUEST_DONE] = TO(WAITING) | TO(RUNNING),
};

static void check_invariants(const struct request *r)
{
    ASSERT(r->command);
    ASSERT(!!r->client + !!r->origin.node + !!r->parent + !!r->callback.done <= 1);
    ASSERT(r->forward.mapped == (r->state == REQUEST_FORWARDED));
    ASSERT(r->order.role == LEADER_ORDER_NONE || r->origin.node);
    switch (r->state) {
    case REQUEST_WAITING: ASSERT(r->group != UINT32_MAX); break;
    case REQUEST_FETCHING: ASSERT(!list_empty(&r->link)); break; /* it keeps its place in line */
    case REQUEST_FORWARDED:
        ASSERT(!r->origin.node); /* a command is forwarded over one hop at most */
        ASSERT(!r->offload.state && list_empty(&r->slice.link));
        break;
    case REQUEST_RUNNING: ASSERT(!r->key_wait.waiter); break;
    case REQUEST_DONE:
        ASSERT(list_empty(&r->link) && list_empty(&r->order.followers));
        ASSERT(!r->offload.state && !r->lock.claim);
        break;
    }
}

static enum order_stage stage_of(const struct request *r)
{
    if (r->state == REQUEST_WAITING) return ORDER_QUEUED;
    if (r->state == REQUEST_DONE) return ORDER_FINISHED;
    if (r->group == ORDER_NO_GROUP) return ORDER_COORDINATED;
    return r->credit.needed ? ORDER_DEFERRED : ORDER_SENT;
}

/* Returns true if the error reveals nothing about earlier writes, so that a lost earlier command
 * may be resent after it. If an evaluation has caused the error, its reply has already waited for
 * those writes. */
static bool is_refused_regardless_of_data(enum failure why)
{
    return why == FAILURE_CLIENT_GONE || why == FAILURE_DISK_FULL || why == FAILURE_LOG_FULL ||
           why == FAILURE_MEMORY_BUDGET;
}

static uint32_t facts_of(const struct request *r)
{
    const struct command *cmd = r->command;
    uint64_t timeout_ms;
    uint32_t facts = 0;
    if (r->keyed) facts |= ORDER_KEYED;
    if (cmd->flags & CMD_PUBLISH) facts |= ORDER_PUBLISH;
    if (cmd->fanout == CMD_FANOUT_SCATTER) facts |= ORDER_SEARCHES;
    if (cmd->blocks_on && blocking_timeout(cmd, &r->args, &timeout_ms)) facts |= ORDER_BLOCKS;
    if (r->failure.maybe_executed) facts |= ORDER_MAY_HAVE_RUN;
    if (r->state == REQUEST_FORWARDED && route_has_undeclared_keys(cmd, &r->args))
        facts |= ORDER_UNDECLARED;
    if (r->state != REQUEST_DONE) return facts;
    if (r->failure.why) facts |= client_failure_facts(r->client, cmd);
    if (r->failure.why && failure_closes_connection(r->failure.why)) facts |= ORDER_MAY_CLOSE;
    if (is_refused_regardless_of_data(r->failure.why)) facts |= ORDER_CANCELLED;
    if (r->messages.size) facts |= ORDER_HAS_MESSAGES;
    if (r->keyed && replica_is_repeatable(cmd) && !r->trace.enabled) facts |= ORDER_REPEATABLE;
    return facts;
}

/* The group's queue may hold later requests of the same requester. A parent's children are in many
 * groups. */
void request_wake(struct request *r)
{
    struct node *n = r->node;
    if (r->owner.timer) return timer_set(&n->timers, r->owner.timer, n->now);
    struct group *own = group_find(n, r->group);
    if (own) group_signal(own, r->abandoned ? WAIT_ANY_REASON : WAIT_PIPELINE | WAIT_REPLY_CREDIT);
    for (uint32_t g = 0; r->fanout.children && g < n->group_count; g++)
        group_signal(n->group[g], WAIT_ANY_REASON);
}

void request_wake_next(const struct client *c)
{
    uint64_t seq;
    if (order_next(&c->order, &seq)) request_wake(client_request_at(c, seq));
}

void request_report_order(struct request *r)
{
    struct client *c = r->client;
    uint64_t next;
    if (!c) return;
    order_note(&c->order, r->seq,
               (struct order_event){
                   stage_of(r), facts_of(r), r->group, request_route(r->node, r->forward.relay),
                   r->failure.why ? failure_outcome(r->failure.why) : OUTCOME_DONE});
    if (order_next(&c->order, &next) && next != r->seq) request_wake(client_request_at(c, next));
}

void request_set_state(struct request *r, enum request_state state)
{
    ASSERT(successors[r->state] & 1u << state);
    r->state = (uint8_t)state;
    check_invariants(r);
    request_report_order(r);
}
