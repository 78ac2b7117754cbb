/* Passes a node's settings and limits to the commands that it evaluates.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CORE_NODE_VIEW_H
#define SYNOD_NODE_CORE_NODE_VIEW_H

#include "node/core/core.h"

/* Prepares a command's execution context (its view): fills in the cluster settings and the ACL user
 * whose id is `user_id`. The view keeps its time of day if it has one, because that time must
 * match its now_ms, which stands still in an interactive transaction. */
static inline void node_prepare_view(const struct node *n, uint32_t user_id, struct view *v)
{
    v->user = users_by_request_id(n->access.users, user_id);
    if (!v->wall_ms) v->wall_ms = n->wall_ms;
    v->may_lag |= node_doubts_clock(n);
    v->wall_may_lag = !n->clock.is_current && node_has_peers(n);
    v->relative_ends = n->replicas.relative_ends;
    v->cluster_version = node_cluster_version(n);
    v->group_effects_max = n->replicas.effects_max;
    v->colocation = &n->identity.colocation;
    v->lost_groups = n->replicas.lost_groups.count ? &n->replicas.lost_groups : NULL;
    v->containment = n->config.containment;
    v->objids.run_id_start = n->config.age.counters;
    v->databases = node_databases(n);
    v->audience = n->pubsub.subscribers;
    v->events = n->pubsub.events;
    v->reports_reads = n->invalidation.enabled;
    v->memory_max = node_working_memory(n);
    v->eviction.full_dbs = n->replicas.db_limits.full_dbs;
    v->eviction.lfu_dbs = n->replicas.key_uses->lfu_dbs;
    const struct token_limits *tokens = &n->replicas.token_limits;
    v->eviction.token_room = tokens->room ? tokens->room(n, v->user) : TOKEN_ROOM_ALL;
}

#endif
