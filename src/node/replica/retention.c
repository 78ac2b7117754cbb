/* Decides how much of a group's log the WAL retains, from the durable progress of the local
 * replica, the progress of its peers, and the flushes to the storage engine. */
#include "node/replica/replica.h"
#include "node/core/event_log.h"
#include "node/replica/log_hooks.h"
#include "base/assert.h"
#include "base/mem.h"
#include "store/wal_end.h"

#include <errno.h>

#define REVIEW_EVERY   (1000 * MS)
#define RATE_SMOOTHING 8 /* the write rate is an average over about this many reviews */
#define WARNING_EVERY  (60000 * MS)

static uint64_t smaller(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

/* Only chosen hints in durable WAL records count. Peers truncate their logs based on this value, so
 * it must exclude entries that the others chose while the local write was still in flight. */
uint64_t group_durable_chosen(struct group *g)
{
    if (g->retention.hint_next && wal_synced(g->node->wal) >= g->retention.hint_next_lsn) {
        g->retention.chosen_durable = g->retention.hint_next;
        g->retention.hint_next =
            g->retention.hint_last > g->retention.chosen_durable ? g->retention.hint_last : 0;
        g->retention.hint_next_lsn = g->retention.hint_last_lsn;
    }
    return u64_max(g->retention.chosen_durable, group_log_start(g));
}

/* Notes that a WAL record with this chosen position was appended. */
void group_note_chosen_hint(struct group *g, uint64_t chosen, uint64_t wal_lsn)
{
    if (chosen <= g->retention.hint_last) return;
    g->retention.hint_last = chosen;
    g->retention.hint_last_lsn = wal_lsn;
    if (g->retention.hint_next) return;
    g->retention.hint_next = chosen;
    g->retention.hint_next_lsn = wal_lsn;
}

/* Returns the position up to which a member would have the chosen entries after a crash. */
static uint64_t member_durable(struct group *g, const struct paxos_member *m)
{
    if (m->replica == g->replica) return group_durable_chosen(g);
    const struct group_peer *gp = group_peer(g, m->node);
    return gp && gp->replica == m->replica ? gp->chosen : 0;
}

uint64_t group_majority_durable(struct group *g)
{
    uint64_t durable[PAXOS_MEMBERS_MAX];
    for (int i = 0; i < g->config.count; i++) durable[i] = member_durable(g, &g->config.member[i]);
    return paxos_quorum_value(&g->config, durable, paxos_quorum_prepare(&g->config));
}

static bool has_witness(const struct group *g)
{
    bool has = g->node->identity.witness;
    for (int i = 0; i < g->config.count; i++) has |= g->config.member[i].role == PAXOS_WITNESS;
    return has;
}

uint64_t group_all_durable(struct group *g, bool all)
{
    uint64_t all_durable = UINT64_MAX;
    bool counted = false;
    for (int i = 0; i < g->config.count; i++) {
        const struct paxos_member *m = &g->config.member[i];
        bool data = m->role != PAXOS_WITNESS && !node_row(g->node, m->node)->witness;
        if (group_member_is_gone(g, m->node) || !(data || all)) continue;
        uint64_t durable = member_durable(g, m);
        if (durable < all_durable) all_durable = durable;
        counted |= data;
    }
    return counted ? all_durable : 0;
}

void group_peer_state(struct group *g, uint16_t node, const struct wire_state *s)
{
    struct group_peer *gp = group_peer(g, node);
    if (g->rebuild.ahead_leader_node == node) g->rebuild.ahead_leader_node = 0;
    if (s->leads && !s->suspect && s->applied > paxos_chosen(g->px))
        g->rebuild.ahead_leader_node = node;
    if (!gp) return;
    if (s->replica != gp->replica) { /* a new replica: its predecessor's progress does not count */
        gp->replica = s->replica;
        gp->chosen = gp->flushed = gp->checkpoint_checksum = 0;
        gp->consistency = CONSISTENCY_UNKNOWN;
        group_mark_active(g);
    }
    bool more = s->chosen > gp->chosen || !gp->reported_at;
    if (s->chosen > gp->chosen) gp->chosen = s->chosen;
    if (s->flushed > gp->flushed) gp->flushed = s->flushed;
    gp->applied = s->applied;
    gp->log_first = s->log_first;
    gp->transfer = s->transfer;
    gp->leads = s->leads;
    gp->ballot = s->ballot;
    gp->has_lease = s->has_lease;
    gp->suspect = s->suspect;
    gp->lacks_only_lost = s->lacks_only_lost;
    gp->reported_at = g->node->now;
    if (more || !g->schedule.quiescent) group_update_wal_floor(g);
    consistency_check(g, gp, s);
}

/* The leader's STATE frame echoes one of this node's heartbeats, so it was built after that
 * heartbeat was sent. A replica that has applied the reported position is therefore no staler than
 * the heartbeat. The leader must have held its lease, because a deposed leader does not know the
 * group's progress. The positions of a lost history prove nothing (replica/fork.h). */
uint64_t group_staleness(struct group *g)
{
    struct node *n = g->node;
    uint16_t leader = g->px ? group_leader_node(g) : 0;
    const struct group_peer *gp = leader ? group_peer(g, leader) : NULL;
    if (group_should_step_down(g)) return UINT64_MAX;
    if (g->leading) return 0;
    if (!gp || !gp->has_lease || !g->shard || g->shard->witness || g->shard->applied < gp->applied)
        return UINT64_MAX;
    if (!paxos_shares_history(g->px, gp->ballot)) return UINT64_MAX;
    uint64_t valid_at = node_peer(n, leader)->state_valid_at;
    return valid_at && valid_at <= n->now ? n->now - valid_at : UINT64_MAX;
}

void group_forget_witness_starts(struct group *g)
{
    struct group_retention *r = &g->retention;
    buf_deinit(&r->witness_start.record), buf_deinit(&r->next_witness_start.record);
    r->witness_start = r->next_witness_start = (struct witness_start){0};
}

static void confirm_witness_start(struct group_retention *r, uint64_t data_durable)
{
    if (!r->next_witness_start.position || r->next_witness_start.position > data_durable) return;
    buf_deinit(&r->witness_start.record);
    r->witness_start = r->next_witness_start;
    r->next_witness_start = (struct witness_start){0};
}

/* A witness may start only at a position that every data replica has reached (snapshot_transfer.c).
 * The last flush is often beyond that, and stays so if the other data replica fails. An earlier one
 * is therefore remembered. Returns the position after which it needs the log. */
static uint64_t update_witness_start(struct group *g)
{
    struct group_retention *r = &g->retention;
    struct shard *s = g->shard;
    uint64_t data_durable = group_all_durable(g, false);
    confirm_witness_start(r, data_durable);
    if (!r->next_witness_start.position && s->flushed > r->witness_start.position &&
        s->state == SHARD_LIVE && !layers_flushing(s->layers) && !shard_has_unflushed_child(s)) {
        r->next_witness_start =
            (struct witness_start){s->flushed, buf_copy(layers_record(s->layers))};
        confirm_witness_start(r, data_durable);
    }
    if (r->witness_start.position) return r->witness_start.position;
    return r->next_witness_start.position ? r->next_witness_start.position : s->flushed;
}

/* Returns the size of a log that costs as much as a snapshot. Beyond the transfer of the data, a
 * snapshot deletes the receiver's old data and leaves the group with one copy fewer meanwhile. */
static uint64_t copy_bytes(const struct group *g)
{
    const struct key_counts *counts = &g->shard->key_counts;
    uint64_t bytes = 0;
    for (uint8_t db = 0; db < counts->dbs; db++) bytes += (uint64_t)key_counts_bytes(counts, db);
    if (g->node->config.assumed_copy_bytes) return g->node->config.assumed_copy_bytes;
    return bytes + bytes / 2;
}

static bool is_damaged(const struct group *g)
{
    return g->rebuild.suspect == REPLICA_DAMAGED;
}

/* An absent member may have the last copy of keys that a damaged replica without a healthy
 * successor lacks. A voter with a part of a snapshot counts for a majority like a witness. */
static bool depends_on_absent_members(const struct group *g)
{
    if (is_damaged(g) && g->rebuild.no_successor) return true;
    return g->shard->is_receiving && paxos_is_voter(g->px);
}

/* Returns true if the replica, or one that may have split off from it, lacks keys as `lacks`
 * defines it. An absent member can supply them to a child only after it has replayed the split. */
static bool self_or_child(const struct group *g, bool (*lacks)(const struct group *))
{
    bool child_has_holes;
    (void)layers_unflushed_hi(g->shard->layers, &child_has_holes);
    return child_has_holes || lacks(g) || g->node->hooks.replica->any_above(g, lacks);
}

/* Returns the first position that is worth keeping for another member, or UINT64_MAX.
 *
 * Entries within the WAL's quota are, unless an erasure leaves the member out. Beyond it, they are
 * kept until the member's node is dead or a snapshot would be cheaper. A reachable member whose
 * entries are already gone will get a snapshot, and then needs the entries after it.
 *
 * A damaged replica keeps them in any case. The member may have the last copy of its unreadable
 * keys, and a snapshot would make that copy useless. */
static uint64_t wanted_by(struct group *g, const struct group_peer *gp)
{
    struct node *n = g->node;
    uint64_t has = gp->transfer.position > gp->chosen ? gp->transfer.position : gp->chosen;
    if (gp->reported_at && has + 1 < wal_first_readable(n->wal, g->id) &&
        !node_is_reachable(n, gp->node))
        return UINT64_MAX;
    if (n->ring.erasure.phase == ERASURE_LOGS && group_member_is_gone(g, gp->node))
        return UINT64_MAX;
    struct wal_backlog backlog = wal_backlog(n->wal, g->id, has + 1);
    if (!backlog.retained_bytes || self_or_child(g, is_damaged)) return has + 1;
    if (group_member_is_gone(g, gp->node)) return UINT64_MAX;
    bool is_cheaper = backlog.bytes <= copy_bytes(g);
    return is_cheaper ? has + 1 : UINT64_MAX;
}

/* Returns the first position that must stay even if the disk fills up, given the first one that
 * recovery needs.
 *
 * Entries that no majority has yet must stay: one may be a membership change, and a future leader
 * under that membership can learn it only from this log. So must those after a
 * snapshot that this replica sends, or the receiver could need one snapshot after another.
 *
 * A group with a witness keeps the entries for all members. A majority may consist of one data
 * replica and the witness, so if that replica loses its disk, the witness's log is the only source
 * for the other one. So does a replica that depends on absent members. */
static uint64_t first_required(struct group *g, uint64_t first)
{
    struct node *n = g->node;
    uint64_t has = group_majority_durable(g);
    if (has_witness(g) && !n->identity.witness)
        has = smaller(has, update_witness_start(g));
    else
        group_forget_witness_starts(g);
    if (has_witness(g) || self_or_child(g, depends_on_absent_members))
        has = smaller(has, group_all_durable(g, true));
    return smaller(smaller(first, has + 1), n->hooks.replica->transfer_floor(g));
}

void group_update_wal_floor(struct group *g)
{
    struct node *n = g->node;
    if (!g->px || !g->shard) return; /* a flush can end after its replica has stopped */
    uint64_t replayed = smaller(group_log_start(g) + 1, log_hooks_needed(g));
    uint64_t required = first_required(g, replayed), floor = required;
    for (int i = 0; i < g->config.count; i++) {
        const struct group_peer *gp = group_peer(g, g->config.member[i].node);
        if (gp && !gp->sending) floor = smaller(floor, wanted_by(g, gp));
    }
    wal_set_floor(n->wal, g->id, floor);
    wal_set_needs(n->wal, g->id, required, replayed);
    group_mark_report_due(g);
}

void group_relieve_wal(struct group *g)
{
    struct node *n = g->node;
    /* A replica that waits for a snapshot cannot flush the entries that are not chosen yet. */
    bool is_stuck = !g->shard || (g->shard->flushed >= paxos_chosen(g->px) &&
                                  log_hooks_needed(g) > g->shard->flushed);
    group_update_wal_floor(g);
    if (is_stuck) wal_copy_oldest(n->wal, g->id);
}

void group_release_before_snapshot(struct group *g)
{
    uint64_t replayed = paxos_chosen(g->px) + 1;
    uint64_t has = has_witness(g) ? 0 : group_majority_durable(g);
    wal_set_needs(g->node->wal, g->id, smaller(replayed, has + 1), replayed);
}

/* ---- the node's WAL ---- */

static void log_changes(struct node *n, const struct wal_stats *s)
{
    struct retention_state *r = &n->replicas.retention;
    if (r->is_retaining != (s->retained_bytes > 0))
        node_log(n, LOG_LEVEL_INFO,
                 r->is_retaining ? "this node no longer retains log beyond the WAL's quota"
                                 : "this node retains log beyond the WAL's quota for replicas "
                                   "that are absent or behind");
    r->is_retaining = s->retained_bytes > 0;
    if (s->released == r->released || n->now < r->warn_at) return;
    r->released = s->released;
    r->warn_at = n->now + WARNING_EVERY;
    node_log(n, LOG_LEVEL_WARN,
             "this node has released log that a lagging replica lacks, to keep room for writes; "
             "that replica may need a snapshot; a larger disk allows longer absences");
}

bool retention_review(struct node *n)
{
    struct retention_state *r = &n->replicas.retention;
    struct wal_stats s;
    if (!n->lifecycle.active || n->now < r->reviewed_at + REVIEW_EVERY) return false;
    wal_stats(n->wal, &s);
    uint64_t rate = (s.disk_bytes - r->disk_bytes) * 1000 / ((n->now - r->reviewed_at) / MS);
    r->bytes_per_s = (r->bytes_per_s * (RATE_SMOOTHING - 1) + rate) / RATE_SMOOTHING;
    r->disk_bytes = s.disk_bytes;
    r->reviewed_at = n->now;
    log_changes(n, &s);
    return s.retained_bytes || n->wal_status.full;
}

uint64_t retention_window_ms(const struct node *n)
{
    uint64_t rate = n->replicas.retention.bytes_per_s, room = wal_room_bytes(n->wal);
    uint64_t seconds = rate ? room / rate : UINT64_MAX;
    return smaller(seconds, UINT32_MAX) * 1000;
}

uint64_t retention_absence_limit_ms(struct node *n)
{
    uint64_t limit = smaller(n->ring.dead_node_timeout_ms, retention_window_ms(n));
    NODE_FOR_EACH (n, i) {
        const struct peer *p = node_peer(n, i);
        if (p && p->report_at && node_is_reachable(n, i))
            limit = smaller(limit, p->report.log_window_ms);
    }
    return limit;
}

/* The engine must never be ahead of the local WAL. An entry can be applied because a majority of
 * other nodes has it while the local write is still in flight. If it were flushed, a crash could
 * leave an entry of an older ballot in the WAL at a position that the engine covers, and that entry
 * would be served to peers as chosen (docs/internals/paxos.md). */
bool group_wal_covers_applied(const struct group *g)
{
    const struct node *n = g->node;
    for (uint32_t i = 0; i < n->replicas.marks.count; i++) {
        const struct append_mark *m =
            &n->replicas.marks.item[(n->replicas.marks.head + i) % n->replicas.marks.capacity];
        if (m->group == g && m->position && m->position <= g->shard->applied) return false;
    }
    return true;
}

bool group_flush(struct group *g)
{
    return g->shard && group_wal_covers_applied(g) && shard_flush(g->shard);
}

void group_flush_done(void *ctx, struct shard *s, int error)
{
    struct group *g = ctx;
    struct node *n = g->node;
    node_begin_event(n);
    group_mark_active(g);
    n->storage.flush.engine_bytes_at = 0; /* the engine has grown, or has used its reserve */
    if (error) {
        node_log_event(
            n, LOG_LEVEL_ERROR, "disk",
            "group %u: flushing the memtable failed (%s); retrying in 1 s, no data is lost "
            "because the WAL keeps it; check the disk",
            g->id, strerror(-error));
        g->retention.flush_retry_at = n->now + 1000 * MS;
        /* The flush of a clear reads rows that no client will read again. */
        if (error == -EIO) n->hooks.replica->unreadable(n);
        return;
    }
    g->retention.flush_retry_at = 0;
    wal_end_note_flush(n->wal);
    if (s->sealed)
        node_send_state_now(n); /* the leader waits for the report that the seal is flushed */
    group_update_wal_floor(g);
}
