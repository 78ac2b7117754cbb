#include "node/router/request.h"
#include "node/core/settings.h"
#include "node/replica/disk_space.h"
#include "redis/command/script.h"

#define CHECK_INTERVAL (250 * MS) /* the longest one, because the checks also detect pauses */
/* A command that has used its budget before its dispatch keeps enough for a two-phase commit. */
#define DISPATCHED_LEFT_MIN (2000 * MS)

/* ---- starting ---- */

struct deadline client_next_deadline(const struct client *c)
{
    struct deadline d = deadline_start(c->requests.began_at ? c->requests.began_at : c->node->now);
    deadline_pause(&d, 0, c->replies.advanced_at);
    return d;
}

uint16_t client_waited_ms(const struct client *c)
{
    if (!c->requests.began_at) return 0;
    uint64_t left = deadline_left_ns(client_next_deadline(c), c->node->now, DISPATCHED_LEFT_MIN);
    return (uint16_t)((DEADLINE_BUDGET_NS - left) / MS);
}

void request_set_deadline(struct request *r, struct deadline d)
{
    struct node *n = r->node;
    uint64_t at = d.at < n->now + CHECK_INTERVAL ? d.at + 1 : n->now + CHECK_INTERVAL;
    r->deadline = d;
    if (!n->router.deadline_timer.heap_index) n->router.deadlines_checked_at = n->now;
    if (!n->router.deadline_timer.heap_index || at < n->router.deadline_timer.at)
        timer_set(&n->timers, &n->router.deadline_timer, node_round_to_tick(n, at));
}

/* ---- pausing ---- */

static const struct client *client_of(const struct request *r)
{
    return r->parent ? r->parent->client : r->client;
}

struct deadline request_deadline(const struct request *r)
{
    const struct client *c = client_of(r);
    struct deadline d = r->deadline;
    if (c) deadline_pause(&d, 0, c->requests.progress_at);
    return d;
}

void request_note_turn(struct request *r)
{
    deadline_pause(&r->deadline, 0, r->node->now);
}

/* A later command, for another group, must not prolong the wait of an earlier one. */
static bool is_oldest_unfinished(struct client *c, const struct request *r)
{
    uint64_t *end = &c->requests.finished_end;
    if (*end < c->replies.seq) *end = c->replies.seq;
    for (; *end < r->seq; ++*end) {
        const struct request *earlier = client_request_at(c, *end);
        if (earlier && earlier->state != REQUEST_DONE) return false;
    }
    return true;
}

void request_pass_turn(const struct request *r)
{
    if (r->failure.why && failure_outcome(r->failure.why) != OUTCOME_OWN_ERROR) return;
    if (r->client && is_oldest_unfinished(r->client, r))
        r->client->requests.progress_at = r->node->now;
    if (!list_empty(&r->order.followers))
        request_note_turn(LIST_OF(r->order.followers.next, struct request, link));
}

/* Returns true for a command that credit_note_deferred has just found, and for those behind it. */
static bool awaits_earlier_reply(const struct request *r)
{
    const struct client *c = r->client;
    return c && r->state == REQUEST_FORWARDED && c->requests.deferred_at == r->node->now &&
           r->seq >= c->requests.deferred_seq;
}

/* A transaction that has begun may hold locks, so its client must not be able to prolong it. */
static bool awaits_reader(const struct request *r)
{
    const struct client *c = client_of(r);
    if (!c) return r->credit.awaited;
    if (r->owner.transaction && request_turn(r) != ORDER_WAIT) return false;
    return client_is_slow_reader(c) || awaits_earlier_reply(r);
}

/* Such a command may still succeed after the usual budget of those behind it has ended. */
static bool follows_long_command(const struct request *r)
{
    const struct request *first = client_of(r) ? client_first_request(client_of(r)) : NULL;
    return first && first != r && first != r->parent && first->state != REQUEST_DONE &&
           first->deadline.budget_ns > DEADLINE_BUDGET_NS;
}

void request_update_deadline(struct request *r, uint64_t checked_at)
{
    struct deadline d = request_deadline(r);
    if (follows_long_command(r))
        deadline_pause(&d, 0, r->node->now);
    else if (awaits_reader(r))
        deadline_pause(&d, checked_at, r->node->now);
    request_set_deadline(r, d);
}

/* ---- scripts ---- */

uint64_t request_script_budget_ns(const struct node *n)
{
    uint64_t ns = 2 * (uint64_t)setting_number(n, SETTING_SCRIPT_TIME_MS) * MS;
    return ns > DEADLINE_BUDGET_NS ? ns : DEADLINE_BUDGET_NS;
}

void request_allow_for_script(struct request *r)
{
    uint64_t ns = request_script_budget_ns(r->node);
    if (ns > r->deadline.budget_ns && script_is_contained_in(r->command, &r->args))
        deadline_raise(&r->deadline, ns);
}

/* ---- causes; each of these errors means that the request was not executed ---- */

static const enum failure failures[] = {
    [TIMEOUT_NO_LEADER] = FAILURE_NO_LEADER,       [TIMEOUT_LOCKED] = FAILURE_TIMEOUT_LOCKED,
    [TIMEOUT_BUSY] = FAILURE_TIMEOUT_BUSY,         [TIMEOUT_STORAGE] = FAILURE_TIMEOUT_STORAGE,
    [TIMEOUT_EVICTION] = FAILURE_TIMEOUT_EVICTION, [TIMEOUT_DISK_FULL] = FAILURE_LOG_FULL,
    [TIMEOUT_LONG] = FAILURE_TIMEOUT_LONG,         [TIMEOUT_PIPELINE] = FAILURE_TIMEOUT_PIPELINE,
    [TIMEOUT_MOVING] = FAILURE_TIMEOUT_MOVING,
};

/* The request waits with WAIT_LEADER although its group has a leader. */
static enum timeout_cause cause_with_leader(const struct request *r, struct group *g)
{
    if (!list_empty(&r->slice.link)) return TIMEOUT_BUSY;
    if (group_serves(g)) return TIMEOUT_MOVING;
    /* If the connection is not congested, the supposed leader has been rejecting the request. */
    return peer_out_large(r->node, group_leader_node(g)) ? TIMEOUT_NO_LEADER : TIMEOUT_BUSY;
}

enum timeout_cause request_timeout_cause(const struct request *r)
{
    struct group *g = group_of(r->node, r->group);
    if (!group_leader_is_reachable(g)) return TIMEOUT_NO_LEADER;
    if (r->lock.blocked && g->locks.owners) return TIMEOUT_LOCKED;
    switch (r->wait_reason) {
    case WAIT_LEADER: return cause_with_leader(r, g);
    case WAIT_LOCK: return g->locks.owners ? TIMEOUT_LOCKED : TIMEOUT_MOVING;
    case WAIT_PIPELINE:
    case WAIT_REPLY_CREDIT: return TIMEOUT_PIPELINE;
    default: break;
    }
    if (r->offload.long_running || r->staged) return TIMEOUT_LONG;
    if (r->wait_reason == WAIT_APPLY && r->command->flags & CMD_WRITE && group_delays_deletes(g))
        return TIMEOUT_DISK_FULL;
    if (r->wait_reason == WAIT_APPLY && command_may_grow_database(r->command) &&
        r->node->replicas.db_limits.delayed_dbs & (r->more_dbs | 1ull << r->caller.db))
        return TIMEOUT_EVICTION;
    if (r->wait_reason == WAIT_APPLY)
        return g->reconcile.draining ? TIMEOUT_MOVING : TIMEOUT_STORAGE;
    return r->origin.node ? TIMEOUT_PIPELINE : TIMEOUT_BUSY; /* it has not been tried yet */
}

void timeout_count(struct node *n, enum timeout_cause cause)
{
    switch (cause) {
    case TIMEOUT_NO_LEADER: n->stats.refused_no_leader++; break;
    case TIMEOUT_LOCKED: n->stats.refused_locked++; break;
    case TIMEOUT_DISK_FULL: n->stats.refused_full++; break;
    case TIMEOUT_BUSY:
    case TIMEOUT_EVICTION:
    case TIMEOUT_STORAGE: n->stats.refused_overload++; break;
    default: n->stats.refused_timeout++;
    }
}

enum failure timeout_failure(enum timeout_cause cause)
{
    return failures[cause];
}
