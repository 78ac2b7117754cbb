/* Merges a group with its right neighbour (shard/shard.h). Both groups must be on the same nodes.
 *
 * The right group's leader seals its group, waits until all members have the seal on disk, and
 * reports the seal's log position to group 0. Once the map shows that position, the leader
 * *confirms* the seal in its own log. The left group's leader then merges with a single log entry.
 * Every node that applies the entry already has the data, so only replica records change.
 *
 * The right group may reopen until its seal is confirmed, and it does so if a member or group 0
 * takes too long. Its own log thus decides between the two outcomes, and it never waits for group 0
 * (G4). tests/node/merge_model.c explores these rules. */
#include "node/cluster/cluster.h"
#include "node/core/rtt.h"
#include "node/replica/fork.h"
#include "node/replica/leader_hooks.h"
#include "base/assert.h"
#include "redis/internal/participant.h"
#include "shard/effects.h"
#include "shard/key_layout.h"

/* the merge is cancelled if the seal is not in the map after this long */
#define SEALED_MAX (2000 * MS)

/* The confirmation is a CONFIG entry that repeats the members, because a sealed group has no other
 * reason for one. It changes no data, and a replica learns it again from the log after a restart. A
 * new replica may know a configuration that it has not applied. */
static bool is_confirmed(const struct shard *s)
{
    return s->sealed && s->sealed < s->config_id.position && s->config_id.position <= s->applied;
}

/* ---- the right group ---- */

static void run_seal(void *ctx, struct view *v)
{
    const struct group *g = ctx;
    view_seal(v, !g->reconcile.may_unseal);
}

/* Group 0 replies 1 to SEALED or OPEN if the group may reopen. */
static void on_seal_reply(void *ctx, struct parsed_reply result)
{
    struct group *g = ctx;
    g->reconcile.meta_request_pending = false;
    g->reconcile.may_unseal |=
        reply_is_integer(result, 1) && g->leading && g->term == g->reconcile.meta_request_term;
}

static uint64_t flushed_by(struct group *g, const struct paxos_member *m)
{
    const struct group_peer *gp = group_peer(g, m->node);
    if (m->replica == g->replica) return g->shard->flushed;
    return gp && gp->replica == m->replica ? gp->flushed : 0;
}

/* Returns true if every member has flushed up to `position`. Unreachable members and witnesses
 * count only if `every_member` is set. A witness has no keys, so it does not flush for a clear. */
static bool flushed_by_all(struct group *g, uint64_t position, bool every_member)
{
    for (int i = 0; i < g->config.count; i++) {
        const struct paxos_member *m = &g->config.member[i];
        bool has_data = m->role != PAXOS_WITNESS;
        bool counts = every_member || (has_data && group_member_is_reachable(g, m->node));
        if (counts && flushed_by(g, m) < position) return false;
    }
    return true;
}

/* A seal that this node's map shows is never undone by a timeout, because the left group's leader
 * may have merged without a confirmation before the cluster was upgraded (ring/upgrade.h). */
static void reconcile_sealed(struct group *g)
{
    struct node *n = g->node;
    struct group_reconcile *r = &g->reconcile;
    uint64_t at = g->shard->sealed;
    if (is_confirmed(g->shard)) return;
    if (!r->sealed_since) r->sealed_since = n->now;
    bool is_overdue = n->now > r->sealed_since + SEALED_MAX + node_txn_allowance(n);
    r->may_unseal |= is_overdue && g->row.sealed != at;
    if (r->may_unseal) {
        reconcile_propose_exclusive(g, run_seal);
    } else if (g->row.sealed == at) {
        reconcile_repeat_config(g);
    } else if (r->meta_request_pending) {
        return;
    } else if (g->row.merging && flushed_by_all(g, at, true)) {
        reconcile_send(g, "SEALED", (uint64_t[]){g->id, at}, 2, on_seal_reply);
    } else if (!g->row.merging || is_overdue) {
        reconcile_send(g, "OPEN", (uint64_t[]){g->id}, 1, on_seal_reply);
    }
}

/* Cancels the merge of an open group. A deposed leader may not have applied the seal in its map,
 * and must not report that one as undone. */
static void request_cancellation(struct group *g)
{
    uint64_t undone = g->row.sealed <= g->shard->applied ? g->row.sealed : 0;
    if (g->reconcile.meta_request_pending) return;
    reconcile_send(g, "OPEN", (uint64_t[]){g->id, undone}, undone ? 2 : 1, reconcile_on_reply);
}

static void reconcile_seal(struct group *g)
{
    const struct group *left = NULL;
    for (uint32_t i = 0; i < g->node->group_count && !left; i++)
        if (g->node->group[i]->row.merge_id == g->id) left = g->node->group[i];
    if (!left) return;
    bool was_undone = g->reconcile.sealed_since || g->row.sealed;
    bool is_possible = !was_undone && group_members_can_merge(g->node, &g->config) &&
                       !group_has_forked_member(g) &&
                       ring_same_nodes(&left->row.config, &g->config);
    /* The merge needs group 0 and the left group. An election there is no reason to cancel it,
     * because this group serves while it waits. */
    bool has_leaders = group_leader_node(left) && group_leader_is_reachable(g->node->group[0]);
    if (is_possible && !has_leaders) return;
    if (is_possible && has_leaders)
        reconcile_drain_and_propose(g, run_seal);
    else
        request_cancellation(g);
}

/* ---- the left group ---- */

static void run_merge(void *ctx, struct view *v)
{
    const struct group *g = ctx;
    view_merge(v, g->row.merge_id, group_of(g->node, g->row.merge_id)->shard->sealed);
}

/* A replica that is being dropped is not usable, even if the engine still has its record. */
static bool has_usable_replica(const struct group *g)
{
    return g && g->px && g->shard && !g->transfer.installing &&
           g->rebuild.suspect < REPLICA_SUSPECT;
}

/* Returns true if this node's replica of the right group can be merged, with any holes. */
static bool has_sealed_replica(struct group *g, uint32_t right, uint64_t sealed)
{
    return has_usable_replica(group_find(g->node, right)) &&
           shard_merge_ready(g->shard, right, sealed);
}

/* Returns true if this node held the very replica that was sealed and has since written its
 * tombstone. Unlike the in-memory state, this evidence survives a restart. */
static bool neighbour_has_tombstone(const struct group *g)
{
    const struct group *right = group_find(g->node, g->row.merge_id);
    int at = right && right->row.sealed
                 ? paxos_config_member(&right->row.config, g->node->identity.node)
                 : -1;
    return at >= 0 && right->lifecycle.tombstone >= right->row.config.member[at].replica;
}

/* An applied entry is chosen, so any replica that has applied the merge may report it. Followers
 * must do so, because the leader may be unable to serve until a member has dropped the other
 * group's replica. On a follower, having more slots than the map shows proves nothing, because the
 * follower may not have applied a split yet. */
bool merge_report(struct group *g)
{
    bool done = g->slot_hi > g->row.slot_hi &&
                (g->leading || g->lifecycle.absorbed_group == g->row.merge_id ||
                 neighbour_has_tombstone(g));
    if (!g->row.merge_id || !done) return false;
    if (!g->reconcile.meta_request_pending)
        reconcile_send(g, "MERGED", (uint64_t[]){g->id, g->row.merge_id}, 2, reconcile_on_reply);
    return true;
}

/* The right group may already have committed a transaction that is still prepared here. That is
 * harmless for keys. But a flush names exactly this group's slots, and both groups must have the
 * same search indexes. */
static bool has_prepared_group_change(const struct group *g)
{
    struct txn_record record;
    struct effect e;
    for (const struct lock_owner *o = g->locks.first; o; o = o->next) {
        if (o->state != LOCK_PREPARED || !txn_record_get(o->record, &record)) continue;
        for (struct reader r = reader_of(record.effects); effects_next(&r, &e) == 1;) {
            if (e.op == EFFECT_CLEAR) return true;
            if (e.op == EFFECT_PUT && e.key.size > 2 && e.key.data[2] == KEYS_INDEX_CATALOG)
                return true;
        }
    }
    return false;
}

static void reconcile_merge(struct group *g)
{
    const struct group *right = group_find(g->node, g->row.merge_id);
    if (merge_report(g) || !right) return;
    uint64_t sealed = right->row.sealed;
    if (has_usable_replica(right)) {
        sealed = is_confirmed(right->shard) ? right->shard->sealed : 0;
        if (right->shard->sealed && !sealed) { /* its clients are waiting */
            g->reconcile.next_at = g->node->now + TICK;
            group_schedule_tick(g, g->reconcile.next_at);
        }
    }
    if (!sealed || g->reconcile.reshape_position ||
        !ring_same_nodes(&g->config, &right->row.config) || has_prepared_group_change(g))
        return;
    /* The right group does not serve until the merge, so another replica must lead it. */
    if (!has_sealed_replica(g, right->id, sealed) || right->shard->is_receiving ||
        right->shard->sealed != sealed) {
        group_hand_over_to_best(g);
        return;
    }
    if (flushed_by_all(g, g->shard->wiped, false) && leader_hooks_before_merge(g))
        reconcile_propose_exclusive(g, run_merge);
}

void merge_reconcile(struct group *g)
{
    if (g->shard->sealed) {
        reconcile_sealed(g);
        return;
    }
    g->reconcile.may_unseal = false;
    if (!g->row.merging) g->reconcile.sealed_since = 0;
    if (g->row.merging)
        reconcile_seal(g);
    else if (g->row.merge_id)
        reconcile_merge(g);
}

/* ---- all replicas ---- */

bool merge_before_apply(struct group *g, const struct paxos_entry *e)
{
    uint32_t id;
    uint64_t sealed;
    if (!shard_value_merges(shared_buf_bytes(e->value), &id, &sealed)) return true;
    if (!has_sealed_replica(g, id, sealed)) {
        rebuild_lost(g, "it must apply a merge, but this node lacks the merged group's data");
        return false;
    }
    replica_merge_into(group_get_or_create(g->node, id), g, e->position);
    g->lifecycle.absorbed_group = id;
    g->transfer.installed_at = 0; /* The absorbed rows may be in older files. */
    trace_line("group %u: takes over group %u at position %llu", g->id, id,
               (unsigned long long)e->position);
    return true;
}
