/* Classifies why a waiting request timed out. Every error here means that it was not executed. */
#include "node/router/request.h"
#include "node/replica/disk_space.h"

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
    if (r->order.role == LEADER_ORDER_FOLLOWER) return TIMEOUT_PIPELINE;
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
