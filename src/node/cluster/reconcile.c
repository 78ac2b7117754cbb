/* The reconciler runs on each group's leader and brings the group to the state that the cluster map
 * requests. It creates replicas, adds learners, replaces members, performs splits, and reports the
 * results to group 0.
 *
 * It compares the actual state with the desired state and takes one step at a time. It keeps no
 * state of its own, so a new leader continues where the previous one stopped. */
#include "node/cluster/cluster.h"
#include "node/core/hosts.h"
#include "node/groups/forks.h"
#include "node/groups/groups.h"
#include "node/groups/scrub.h"
#include "base/assert.h"
#include "base/mem.h"
#include "paxos/msg.h"
#include "node/cluster/zones.h"
#include "node/replica/leader_hooks.h"
#include "node/replica/background.h"
#include "node/core/rtt.h"
#include "node/replica/disk_space.h"

#include <stdio.h>

#define ACTIVE_EVERY    (50 * MS)
#define IDLE_EVERY      (4000 * MS) /* interval while the group matches the map */
#define LEARNER_LAG_MAX 64          /* log positions that a learner may lag and still be promoted */
#define DRAIN_MAX       (2000 * MS) /* maximum time for which a step may block writes */
/* A larger memtable is flushed before a split, seal or merge. */
#define EXCLUSIVE_MEMTABLE_BYTES_MAX (256u << 10)
#define EXCLUSIVE_FLUSHES_MAX        2

/* ---- reports to group 0 ---- */

void reconcile_on_reply(void *ctx, struct parsed_reply result)
{
    struct group *g = ctx;
    (void)result;
    g->reconcile.meta_request_pending = false;
}

void reconcile_send(struct group *g, const char *subcommand, const uint64_t *number, uint32_t count,
                    router_done_fn *done)
{
    char text[2][24];
    struct bytes arg[3] = {bytes_str(subcommand)};
    ASSERT(count <= 2 && !g->reconcile.meta_request_pending);
    for (uint32_t i = 0; i < count; i++)
        arg[1 + i] =
            bytes_of(text[i], (size_t)snprintf(text[i], 24, "%llu", (unsigned long long)number[i]));
    g->reconcile.meta_request_pending = true;
    g->reconcile.meta_request_term = g->term;
    ring_send_command(g->node, arg, 1 + count, done, g);
}

/* A node drops its replica when the reported configuration omits it. The old members chose that
 * configuration, so the report waits until a quorum of the new members has the log up to it. That
 * quorum must also know that it is chosen, because after a crash no other replica may be left to
 * confirm this. */
static bool may_report(struct group *g)
{
    return group_majority_durable(g) >= g->config_id.position;
}

static void report_config(struct group *g)
{
    SCOPED_BUF row = {0};
    struct ring_row r = {.type = RING_ROW_GROUP, .group = g->row};
    r.group.config = g->config;
    r.group.config_position = g->config_id.position;
    ring_row_encode(&r, &row);
    g->reconcile.meta_request_pending = true;
    ring_send_command(g->node, (struct bytes[]){BYTES("REPORT"), buf_bytes(&row)}, 2,
                      reconcile_on_reply, g);
}

/* ---- membership ---- */

static bool is_target(const struct group *g, uint16_t node)
{
    return ring_group_is_target(&g->row, node);
}

/* Returns true if the member has a replica that has confirmed this leader's history. A node that is
 * merely reachable may have no replica, or one of a lost history that has not halted yet. */
static bool takes_part(const struct group *g, const struct paxos_member *m)
{
    if (m->replica == g->replica) return true;
    return group_member_is_reachable(g, m->node) && paxos_match(g->px, m->replica) &&
           !paxos_shuns(g->px, m->replica) && !node_set_has(availability_empty_voters(g), m->node);
}

/* A learner must be close to the end of the log and must also have the entry that made it a member,
 * because in a short log every position is close to the end. */
static bool caught_up(const struct group *g, const struct paxos_member *m)
{
    uint64_t match = paxos_match(g->px, m->replica);
    return group_member_is_reachable(g, m->node) && match >= g->config_id.position &&
           match + LEARNER_LAG_MAX + paxos_transit_entries_max(g->px, m->replica) >=
               paxos_chosen(g->px);
}

/* Returns true if the member has reported that it has all data, or with `or_lost`, all that any
 * replica can read. */
static bool has_all_data(const struct group *g, const struct paxos_member *m, bool or_lost)
{
    if (m->replica == g->replica) return !g->rebuild.suspect;
    for (const struct group_peer *gp = g->peer; gp < g->peer + GROUP_PEERS; gp++)
        if (gp->node == m->node && gp->replica == m->replica && gp->applied)
            return !gp->suspect || (or_lost && gp->lacks_only_lost);
    return false;
}

/* Returns true if the member may have rows that the others cannot read. A learner has rows before
 * it can report them, so only one that is known to lack the same keys is ruled out. */
static bool may_have_other_rows(const struct group *g, const struct paxos_member *m)
{
    return node_is_member(g->node, m->node) &&
           (m->role == PAXOS_VOTER || !group_member_is_reachable(g, m->node) ||
            !has_all_data(g, m, true) || has_all_data(g, m, false));
}

/* INV-REPAIR-2: a data replica is removed only if a reachable one remains that has all data, or if
 * its node was removed. It may have the last copy of keys that the others cannot read. That holds
 * for a replaced node too, because its disk may return. */
static bool removes_last_copy(const struct group *g, const struct paxos_config *next)
{
    bool removes = false;
    for (const struct paxos_member *m = g->config.member; m < g->config.member + g->config.count;
         m++) {
        if (node_row(g->node, m->node)->witness) continue;
        if (paxos_config_member(next, m->node) < 0)
            removes |= may_have_other_rows(g, m);
        else if (takes_part(g, m) && has_all_data(g, m, false))
            return false;
    }
    return removes;
}

/* Returns true if `next` leaves only this leader with data, and its files are not verified yet.
 * Afterwards no other replica could repair a bad block that nobody has read. The files of a move
 * were read back when they were ingested. */
static bool awaits_scrub(const struct group *g, const struct paxos_config *next)
{
    bool removes = false;
    for (const struct paxos_member *m = g->config.member; m < g->config.member + g->config.count;
         m++) {
        if (m->replica == g->replica || node_row(g->node, m->node)->witness) continue;
        if (paxos_config_member(next, m->node) >= 0) return false;
        removes |= m->role == PAXOS_VOTER;
    }
    return removes && !scrub_verify(g->node, g->transfer.installed_at);
}

struct voter_counts {
    int all, reachable, taking_part;
};

static struct voter_counts count_voters(const struct group *g, const struct paxos_config *c)
{
    struct voter_counts counts = {};
    for (const struct paxos_member *m = c->member; m < c->member + c->count; m++) {
        if (m->role == PAXOS_LEARNER) continue;
        counts.all++;
        counts.reachable += group_member_is_reachable(g, m->node);
        counts.taking_part += takes_part(g, m);
    }
    return counts;
}

static void request_config(struct group *g, const struct paxos_config *c)
{
    ASSERT(g->leading && !g->reconcile.draining && (!g->shard->sealed || c == &g->config));
    buf_clear(&g->reconcile.desired_config);
    paxos_config_encode(c, &g->reconcile.desired_config);
    g->reconcile.draining = true;
    g->reconcile.drain_since = g->node->now;
    group_wake(g);
}

/* The placement driver cancels a move that does not fit, whoever has requested it. A group that
 * absorbs a sealed one must reach its target in any case. */
static bool fits_on(const struct group *g, uint16_t node)
{
    return g->row.merge_id ||
           load_report_has_room(g->node, node, load_report_group_size(g).disk_bytes);
}

/* Adds the reachable target nodes that are not members yet as learners. Returns false if there are
 * none. */
static bool add_learners(struct group *g)
{
    struct paxos_config c = g->config;
    for (int i = 0; i < g->row.target_count; i++) {
        uint16_t node = g->row.target[i];
        if (paxos_config_member(&c, node) >= 0 || !group_member_is_reachable(g, node) ||
            c.count == PAXOS_MEMBERS_MAX || !ring_can_add_replica(&c) || !fits_on(g, node))
            continue;
        c.member[c.count++] =
            (struct paxos_member){.replica = c.next_replica++, .node = node, .role = PAXOS_LEARNER};
    }
    if (c.count == g->config.count) return false;
    if (!ring_can_add_replica(&c))
        node_log(g->node, LOG_LEVEL_ERROR,
                 "group %u: the last replica id is being issued; afterwards its replicas cannot be "
                 "moved or replaced; see docs/reference/limits.md",
                 g->id);
    request_config(g, &c);
    return true;
}

/* A configuration may lack the room for all learners of a move, which then takes several steps.
 * Meanwhile, voters outside the target stand in for the missing ones. */
static void keep_old_voters(const struct group *g, struct paxos_config *next)
{
    for (int i = 0; i < g->config.count && next->count < g->row.target_count; i++) {
        const struct paxos_member *m = &g->config.member[i];
        bool fits = m->role != PAXOS_LEARNER && takes_part(g, m);
        for (int k = 0; k < next->count; k++)
            fits &= m->node != next->member[k].node &&
                    !hosts_are_same(g->node, m->node, next->member[k].node);
        if (fits) next->member[next->count++] = *m;
    }
}

/* Returns the next configuration on the way to the target: learners that have caught up become
 * voters, and members outside the target are removed, all in one entry. The leader itself stays
 * until it has transferred its leadership. *ready is false while a target node is missing or
 * lags. */
static struct paxos_config next_config(const struct group *g, bool *ready)
{
    struct paxos_config c = {.next_replica = g->config.next_replica};
    *ready = true;
    for (int i = 0; i < g->config.count; i++) {
        struct paxos_member m = g->config.member[i];
        bool self = m.node == g->node->identity.node;
        if (!is_target(g, m.node) && !self) continue;
        if (m.role == PAXOS_LEARNER && !(caught_up(g, &m) && has_all_data(g, &m, true))) {
            *ready = false;
            continue;
        }
        m.role = node_row(g->node, m.node)->witness ? PAXOS_WITNESS : PAXOS_VOTER;
        c.member[c.count++] = m;
    }
    bool is_full = g->config.count == PAXOS_MEMBERS_MAX;
    if (is_full) keep_old_voters(g, &c);
    for (int i = 0; i < g->row.target_count && !is_full; i++)
        *ready &= paxos_config_member(&c, g->row.target[i]) >= 0;
    return c;
}

static bool same_members(const struct paxos_config *a, const struct paxos_config *b)
{
    if (a->count != b->count) return false;
    for (int i = 0; i < a->count; i++) {
        int at = paxos_config_member(b, a->member[i].node);
        if (at < 0 || b->member[at].role != a->member[i].role) return false;
    }
    return true;
}

/* A majority of a new configuration must take part. It must not have fewer reachable voters than
 * the old one either, unless the group is shrinking on purpose. A reachable voter that lags does
 * not delay the end of a move, because its own replacement waits for that end. */
static bool is_safe(const struct group *g, const struct paxos_config *c)
{
    struct voter_counts before = count_voters(g, &g->config), after = count_voters(g, c);
    return after.taking_part > after.all / 2 &&
           (after.reachable >= before.reachable || after.reachable == after.all);
}

/* A leader that is to be removed is an extra voter in `next`. A learner on the same host then waits
 * for the next leader, which promotes it and removes this one in a single entry. If no other host
 * could lead, the group depends on this host anyway, and both lanes vote until the hand-over. */
static void keep_hosts(const struct group *g, struct paxos_config *next)
{
    struct paxos_member *sibling = NULL;
    bool has_successor = false;
    for (struct paxos_member *m = next->member; m < next->member + next->count; m++) {
        if (!hosts_is_own(g->node, m->node))
            has_successor |= m->role == PAXOS_VOTER;
        else if (!node_set_has(zone_voters(&g->config), m->node))
            sibling = m;
    }
    if (sibling && has_successor) sibling->role = PAXOS_LEARNER;
}

/* Adapts `next` to the setting `survive zone`. Returns false if the target itself breaks the
 * setting; the placement driver then cancels the move. A group that absorbs a sealed one must reach
 * its target in any case, because the sealed group serves no commands until then.
 *
 * A leader that is to be removed is an extra voter in `next`, which can give its zone half of the
 * votes. One learner then waits for the next leader, which promotes it and removes this one in a
 * single entry. If that does not help, all members stay as they are until the hand-over. */
static bool keep_zones(const struct group *g, struct paxos_config *next)
{
    struct zone_table t;
    struct node_set now = zone_voters(&g->config);
    if (!g->node->ring.zones.survive_zone || g->row.merge_id) return true;
    node_zones(g->node, &t);
    if (!zone_permits(&t, now, zone_targets(&g->row))) return false;
    if (zone_permits(&t, now, zone_voters(next))) return true;
    for (int i = 0; i < next->count; i++) {
        struct paxos_config c = *next;
        if (node_set_has(now, c.member[i].node)) continue;
        c.member[i].role = PAXOS_LEARNER;
        if (!zone_permits(&t, now, zone_voters(&c)) || !is_safe(g, &c)) continue;
        *next = c;
        return true;
    }
    *next = g->config;
    return true;
}

/* The leader is to be removed. It transfers its leadership to a target voter that has caught up,
 * in the best zone for leaders, and the new leader then removes it. */
static void hand_over_to_target(struct group *g)
{
    uint16_t best = 0;
    int best_zone = -1;
    for (int i = 0; i < g->config.count; i++) {
        const struct paxos_member *m = &g->config.member[i];
        if (m->replica == g->replica || m->role != PAXOS_VOTER || !is_target(g, m->node) ||
            !caught_up(g, m) || !has_all_data(g, m, false))
            continue;
        int zone = zone_preference(&g->node->ring.zones, node_row(g->node, m->node));
        if (zone > best_zone) {
            best = m->replica;
            best_zone = zone;
        }
    }
    if (best && !txn_delays_planned_change(g)) group_hand_over(g, best);
}

static bool may_propose_config(const struct group *g)
{
    return paxos_can_reconfigure(g->px) && !g->reconcile.desired_config.size &&
           !g->reconcile.draining;
}

void reconcile_repeat_config(struct group *g)
{
    if (may_propose_config(g)) request_config(g, &g->config);
}

/* A move may overtake a split that waits for disk space. Once the split is in the log, the members
 * must stay until the map has recorded them for the new group. */
static bool may_change(const struct group *g)
{
    if (g->row.split_id && g->slot_hi <= g->row.split_at) return false;
    return may_propose_config(g) && !g->shard->sealed;
}

/* Removes learners that remain although the group has no target. They come from a move that was
 * cancelled before they were reported, or whose end an earlier leader missed. Returns false if
 * there are none. */
static bool drop_learners(struct group *g)
{
    struct paxos_config c = {.next_replica = g->config.next_replica};
    for (int i = 0; i < g->config.count; i++)
        if (g->config.member[i].role != PAXOS_LEARNER) c.member[c.count++] = g->config.member[i];
    if (c.count == g->config.count) return false;
    if (may_change(g) && !removes_last_copy(g, &c)) request_config(g, &c);
    group_schedule_tick(g, g->reconcile.next_at);
    return true;
}

/* Removes a member that has dropped its replica in a history which the group has lost. It can never
 * vote under that id again, and the placement then adds a new one. Returns false if there is none.
 */
static bool remove_dropped_member(struct group *g)
{
    struct paxos_config c = {.next_replica = g->config.next_replica};
    for (const struct paxos_member *m = g->config.member; m < g->config.member + g->config.count;
         m++) {
        const struct group_peer *gp = group_peer(g, m->node);
        if (!gp || gp->dropped != m->replica || c.count < m - g->config.member)
            c.member[c.count++] = *m;
    }
    if (c.count == g->config.count || !may_change(g)) return false;
    struct voter_counts left = count_voters(g, &c);
    if (left.taking_part <= left.all / 2) return false;
    request_config(g, &c);
    return true;
}

/* Removing a member would restart the snapshot that it is sending to a member that stays. */
static bool removes_sender(struct group *g, const struct paxos_config *next)
{
    for (int i = 0; i < g->config.count; i++) {
        uint16_t node = g->config.member[i].node;
        if (paxos_config_member(next, node) < 0 && group_member_is_reachable(g, node) &&
            transfer_is_sender(g, node))
            return true;
    }
    return false;
}

static void reconcile_members(struct group *g)
{
    bool ready;
    if (!may_change(g)) return;
    if (add_learners(g)) return;
    struct paxos_config next = next_config(g, &ready);
    keep_hosts(g, &next);
    if (!ready || !is_safe(g, &next) || !keep_zones(g, &next) || removes_sender(g, &next) ||
        removes_last_copy(g, &next) || awaits_scrub(g, &next))
        return;
    if (!same_members(&next, &g->config))
        request_config(g, &next);
    else if (!is_target(g, g->node->identity.node))
        hand_over_to_target(g);
}

/* After an unsafe recovery (unsafe_recovery.c), the map may hold a later configuration that the
 * group has lost. The leader then proposes its own configuration again until that has the higher
 * position. Returns true while this is the case. */
static bool supersede_map_config(struct group *g)
{
    const struct ring_group *r = &g->row;
    bool lost = g->shard->recovered_ms && r->config_position >= g->config_id.position &&
                !same_members(&r->config, &g->config);
    if (lost && may_change(g)) request_config(g, &g->config);
    return lost;
}

/* A later configuration in the map means that this leader is deposed, or that the group has lost
 * it. In the latter case, empty entries bring the log to its position, and so prove the loss to all
 * replicas (fork_refutes_row). Returns true until the map is corrected. */
static bool awaits_map_correction(struct group *g)
{
    if (!fork_lacks_row(g)) return false;
    if (g->shard->next <= g->row.config_position && group_propose_mark(g))
        g->reconcile.next_at = g->node->now;
    return true;
}

/* ---- exclusive entries: split, seal and merge ---- */

/* The memtable is flushed before the entry is proposed, so that the flush after the entry, for
 * which clients wait, is small. A busy group refills its memtable during every flush, so the number
 * of attempts is limited. Returns true if no further flush is needed. */
static bool flush_before_exclusive(struct group *g)
{
    const struct layers *layers = g->shard->layers;
    if (g->reconcile.draining) return true;
    if (layers_flushing(layers)) return false;
    bool is_slow =
        layers_memtable_bytes(layers) > EXCLUSIVE_MEMTABLE_BYTES_MAX || layers_has_wipe(layers);
    if (!is_slow || g->reconcile.flushes >= EXCLUSIVE_FLUSHES_MAX) return true;
    if (!groups_have_room_for_flush(g->node)) return false;
    if (!group_flush(g)) return true;
    g->reconcile.flushes++;
    return false;
}

void reconcile_propose_exclusive(struct group *g, void (*run)(void *ctx, struct view *v))
{
    struct node *n = g->node;
    struct shard *s = g->shard;
    if (g->reconcile.desired_config.size || g->reconcile.reshape_position) return;
    if (!g->reconcile.draining) {
        if (!flush_before_exclusive(g)) return;
        g->reconcile.flushes = 0;
        g->reconcile.draining = true;
        g->reconcile.drain_since = n->now;
    }
    if (s->batch.size || !paxos_can_propose(g->px, 64)) return;
    struct leader_write w = {run, g, .admitted = true, .on_sealed = g->reconcile.may_unseal};
    struct reply_barrier barrier = {0};
    if (replica_write(g, &w, &barrier) == SHARD_DONE)
        g->reconcile.reshape_position = barrier.position;
}

/* The drain comes last, because transactions must not wait for the flushes. */
void reconcile_drain_and_propose(struct group *g, void (*run)(void *ctx, struct view *v))
{
    if (g->reconcile.reshape_position || !txn_may_drain(g)) return;
    if (flush_before_exclusive(g) && txn_drain(g)) reconcile_propose_exclusive(g, run);
}

static void run_split(void *ctx, struct view *v)
{
    const struct group *g = ctx;
    view_split(v, g->row.split_id, g->row.split_at);
}

static bool stop_at_row(void *, struct bytes, struct bytes)
{
    return false;
}

/* A leader begins its term with the transactions and the catalogs in its group's first slot. If
 * that place is unreadable, the split would leave all upper slots without a leader. */
static bool child_could_lead(struct group *g)
{
    const uint8_t kinds[] = {KEYS_TXN, KEYS_FEED_CATALOG, KEYS_INDEX_CATALOG};
    SCOPED_BUF lo = {0}, hi = {0};
    bool is_readable = true;
    for (size_t i = 0; i < sizeof kinds && is_readable; i++) {
        keys_kind(&lo, g->row.split_at, kinds[i]), keys_kind(&hi, g->row.split_at, kinds[i] + 1);
        struct engine_range range = {buf_bytes(&lo), buf_bytes(&hi)};
        if (range_set_overlaps(layers_damage(g->shard->layers), range)) return false;
        is_readable = layers_range(g->shard->layers, range.lo, range.hi, false, true, stop_at_row,
                                   NULL) != ENGINE_E_IO;
    }
    if (!is_readable) (void)rebuild_on_read_error(g);
    return is_readable;
}

/* A split waits until the group has no prepared or decided transaction, because transaction records
 * refer to groups by id (docs/internals/two-phase-commit.md). */
static void reconcile_split(struct group *g)
{
    /* the new group cannot replace a member until group 0 has recorded it */
    if (!group_leader_is_reachable(g->node->group[0])) return;
    if (!disk_space_allows_split(g->node, &g->config)) return;
    /* the map gives the new group the members that it has recorded for this one */
    if (g->row.config_position < g->config_id.position) return;
    /* The drain pauses transactions, so it must not begin while a feature delays the split. */
    if (g->reconcile.reshape_position || !child_could_lead(g) ||
        !leader_hooks_before_split(g, g->row.split_at))
        return;
    reconcile_drain_and_propose(g, run_split);
}

static void drain_tick(struct group *g)
{
    bool over = g->reconcile.reshape_position && g->shard->applied >= g->reconcile.reshape_position;
    if (over) {
        g->reconcile.reshape_position = 0;
        g->reconcile.draining = false;
        txn_drain_end(g);
    }
    if (!g->reconcile.draining || g->reconcile.reshape_position ||
        !group_due(g, g->reconcile.drain_since + DRAIN_MAX + node_txn_allowance(g->node)))
        return;
    buf_clear(
        &g->reconcile.desired_config); /* timed out: let the waiting writes run, and retry later */
    g->reconcile.draining = false;
    g->reconcile.next_at = g->node->now + DRAIN_MAX;
    group_signal(g, WAIT_ANY_REASON);
}

/* ---- entry point ---- */

/* A node reports a dropped replica only once, and this one may have missed that report. */
static void send_missing_creates(struct group *g)
{
    struct node_set empty = availability_empty_voters(g);
    for (int i = 0; i < g->config.count; i++) {
        struct group_peer *gp = group_peer(g, g->config.member[i].node);
        if (gp && (!gp->reported_at || gp->replica != g->config.member[i].replica ||
                   node_set_has(empty, gp->node)))
            replica_send_create(g, gp);
    }
}

static bool split_child_exists(const struct group *g)
{
    const struct group *child = group_find(g->node, g->row.split_id);
    return g->row.split_id && g->slot_hi == g->row.split_at && child && child->px;
}

/* A full follower leaves the log to the other members (replica/disk_space.h), so it also misses the
 * deletes that would free its disk. It takes a snapshot instead, once that needs less than half of
 * its space. The leader's report must be of a later position, because it might predate a growth. */
static void rebuild_if_shrunk(struct group *g)
{
    struct node *n = g->node;
    struct group_report report = load_report_of_group(n, g->id);
    if (n->wal_status.space < WAL_SPACE_RESERVE || !g->shard || !report.leader ||
        report.leader != g->rebuild.ahead_leader_node || group_disk_is_full(g))
        return;
    uint64_t worth_bytes = 2 * report.size.live_bytes + n->config.wal_segment_bytes / 4;
    if (load_report_group_size(g).live_bytes > worth_bytes)
        group_rebuild(g, "the disk is full, and most of this replica's data has been deleted");
}

/* A split child may exist on too few members to elect a leader, if one member skipped the split
 * through a snapshot and another is unreachable. Any voter of a leaderless group therefore sends
 * CREATE to the other members. */
static void follower_tick(struct group *g)
{
    if (g->broken || !group_due(g, g->reconcile.next_at)) return;
    g->reconcile.next_at = g->node->now + ACTIVE_EVERY;
    if (!paxos_leader(g->px) && paxos_is_voter(g->px)) send_missing_creates(g);
    if (g->node->ring.epoch) (void)merge_report(g);
    group_release_dead_ballot(g);
    rebuild_if_shrunk(g);
}

/* Returns true if the group differs from its row in the map, has no leader, or has a change
 * pending. */
static bool differs_from_map(const struct group *g)
{
    return ring_group_is_changing(&g->row) || g->shard->sealed || g->reconcile.draining ||
           !paxos_leader(g->px) || g->config_id.position != g->row.config_position;
}

void reconcile(struct group *g)
{
    struct node *n = g->node;
    group_schedule_tick(g, n->now + (differs_from_map(g) ? ACTIVE_EVERY : IDLE_EVERY));
    if (!g->leading) follower_tick(g);
    if (!g->leading || g->broken) return;
    drain_tick(g);
    if (!group_due(g, g->reconcile.next_at) || group_is_reserved(g)) return;
    g->reconcile.next_at = n->now + ACTIVE_EVERY;
    send_missing_creates(g);
    if (!n->ring.epoch || g->row.state == RING_GROUP_FREE) return;
    bool reached = g->row.target_count && ring_group_target_reached(&g->row, &g->config);
    if (!g->reconcile.meta_request_pending && split_child_exists(g))
        reconcile_send(g, "BORN", (uint64_t[]){g->id, g->slot_hi}, 2, reconcile_on_reply);
    else if (!g->reconcile.meta_request_pending &&
             (ring_config_is_newer(&g->config, g->config_id.position, &g->row) || reached) &&
             may_report(g))
        report_config(g);
    if (g->shard->sealed)
        merge_reconcile(g);
    else if (supersede_map_config(g) || awaits_map_correction(g) || remove_dropped_member(g))
        return;
    else if (g->row.target_count)
        reconcile_members(g);
    else if (drop_learners(g))
        return;
    else if (g->row.split_id && g->slot_hi > g->row.split_at)
        reconcile_split(g);
    else
        merge_reconcile(g);
}
