/* Creation and removal of replicas.
 *
 * A replica exists exactly if the engine has a record of it (shard/shard.h). It participates only
 * once that record is durable, so that a restart finds the replica and honours its WAL records.
 * Removal writes a tombstone that keeps the replica id from ever being used on this node again,
 * because a replica that has lost its log may have made promises that it does not remember.
 *
 * A record of a later group at the same position (ring_group_position) proves that a group was
 * merged away, and no replica of it is created from then on. Its tombstone is then erased, so a
 * disk keeps one tombstone per position. */
#include "node/cluster/cluster.h"
#include "node/groups/forks.h"
#include "node/replica/log_hooks.h"
#include "node/cluster/restored.h"
#include "base/assert.h"
#include "base/mem.h"
#include "paxos/msg.h"
#include "node/replica/receipts.h"
#include "node/groups/repair.h"

#include <stdio.h>

#define CREATE_EVERY (250 * MS)
#define FORGET_EVERY (500 * MS)
/* Election timeouts for which a replica waits for a leader that contradicts its removal. */
#define REMOVAL_WAIT_TIMEOUTS 8

/* ---- startup ---- */

struct opening {
    struct node *n;
    char *error;
    size_t error_size;
    uint32_t records;
    bool failed;
};

static void open_record(void *ctx, const struct shard_record *r)
{
    struct opening *o = ctx;
    o->records++;
    if (o->failed) return;
    if (r->group > RING_GROUP_ID_MAX) {
        snprintf(o->error, o->error_size,
                 "the store is corrupt: it has a record of group %u, which is not a valid group "
                 "id; rebuild the node with an empty data directory and --seeds",
                 r->group);
        o->failed = true;
        return;
    }
    struct group *g = group_get_or_create(o->n, r->group);
    if (r->state == SHARD_DEAD)
        g->lifecycle.tombstone = r->replica;
    else
        o->failed = !group_open(g, r, o->error, o->error_size);
    if (g->shard && o->n->config.restored_from_backup)
        shard_set_step_check(g->shard, SHARD_UNCHECKED);
    if (g->px && !o->failed) group_notify_checker(g, NODE_REPLICA_OPENED);
}

static bool open_all(struct node *n, uint32_t *records, char *error, size_t error_size)
{
    struct opening o = {.n = n, .error = error, .error_size = error_size};
    if (!shard_list(n->config.engine, open_record, &o, error, error_size)) return false;
    *records = o.records;
    return !o.failed;
}

/* Writes the records of all replicas that bootstrap assigns to this node, in one batch. */
static bool create_initial_replicas(struct node *n, char *error, size_t error_size)
{
    struct shard_record_update *b = mem_zalloc((n->group_count + 1) * sizeof *b);
    struct buf *config = mem_zalloc((n->group_count + 1) * sizeof *config);
    uint32_t count = 0;
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct ring_group *row = &n->group[i]->row;
        int at = paxos_config_member(&row->config, n->identity.node);
        if (row->state != RING_GROUP_SERVING || at < 0) continue;
        paxos_config_encode(&row->config, &config[count]);
        b[count] =
            (struct shard_record_update){.record = {.group = row->id,
                                                    .state = SHARD_LIVE,
                                                    .replica = row->config.member[at].replica,
                                                    .slot_lo = row->slot_lo,
                                                    .slot_hi = row->slot_hi,
                                                    .applied = n->config.age.counters,
                                                    .checksum = {STATE_CHECKSUM_BOOTSTRAP, 0},
                                                    .config = buf_bytes(&config[count])}};
        count++;
    }
    int failed = 0;
    if (count)
        failed = n->identity.restored ? restored_write_records(n, b, count)
                                      : shard_write_records_now(n->config.engine, b, count);
    for (uint32_t i = 0; i < count; i++) buf_deinit(&config[i]);
    mem_free(config);
    mem_free(b);
    if (failed)
        snprintf(error, error_size,
                 "cannot write the initial replica records to the store: %s; check the data "
                 "directory's disk",
                 strerror(-failed));
    return failed == 0;
}

/* Returns true if bootstrap assigns any replica to this node. It may not if there are more nodes
 * than replicas per group. */
static bool has_initial_replicas(const struct node *n)
{
    struct initial_layout l = restored_or_even_layout(n);
    bool has = false;
    for (uint32_t i = 0; i < l.group_count; i++)
        has |= initial_layout_holds(&l, i, n->identity.node);
    initial_layout_deinit(&l);
    return has;
}

static void count_file(void *ctx, const char *name)
{
    (void)name;
    ++*(int *)ctx;
}

static bool open_or_create(struct node *n, char *error, size_t error_size)
{
    uint32_t records;
    int wal_files = 0;
    if (!open_all(n, &records, error, error_size)) return false;
    if (records || !n->identity.node_count || !has_initial_replicas(n)) return true;
    (void)io_file_list(n->io, "log-", count_file, &wal_files);
    /* a node opens its WAL while it probes its seeds, but writes nothing until it participates */
    if (wal_files && n->identity.bootstrapped) {
        snprintf(error, error_size,
                 "the data directory has a write-ahead log, but its store is empty or missing; "
                 "restore the store, or use an empty directory with --seeds");
        return false;
    }
    return create_initial_replicas(n, error, error_size) &&
           open_all(n, &records, error, error_size);
}

bool replicas_open(struct node *n, char *error, size_t error_size)
{
    if (!open_or_create(n, error, error_size)) return false;
    if (!n->identity.restored || !n->identity.node_count || n->ring.epoch) return true;
    return restored_apply_map(n, error, error_size) && restored_trim(n, error, error_size);
}

/* ---- creation ---- */

struct replica_creation {
    struct group *group;
    struct shard_record record;
    struct buf config;
};

void replica_free_creation(struct group *g)
{
    if (!g->lifecycle.creation) return;
    buf_deinit(&g->lifecycle.creation->config);
    mem_free(g->lifecycle.creation);
    g->lifecycle.creation = NULL;
}

/* Earlier groups at this position may be waiting for this group's record (forget_superseded). */
static void wake_predecessors(struct group *g)
{
    while ((g = g->older)) group_mark_active(g);
}

static void on_created(void *ctx, int error)
{
    struct replica_creation *b = ctx;
    struct group *g = b->group;
    struct node *n = g->node;
    ASSERT(g->lifecycle.creation == b);
    g->lifecycle.writing = NULL;
    char why[200] = "";
    node_begin_event(n);
    g->lifecycle.pending = false;
    if (error) {
        node_log(n, LOG_LEVEL_ERROR,
                 "group %u: cannot create a replica on this node: %s; the leader will retry; check "
                 "the disk",
                 g->id, strerror(-error));
    } else {
        b->record.config = buf_bytes(&b->config);
        if (!group_open(g, &b->record, why, sizeof why)) {
            node_fatal(n, "%s", why);
        } else {
            group_notify_checker(g, NODE_REPLICA_CREATED);
            group_start(g);
            wake_predecessors(g);
        }
        node_send_state_now(n);
        trace_line("group %u: replica %u was created", g->id, g->replica);
    }
    replica_free_creation(g);
}

static bool range_is_taken(struct node *n, const struct wire_create *w)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        bool here = g->px || g->lifecycle.dropping || g->lifecycle.pending;
        /* the slots of a pending split child still belong to its parent in the store */
        if (g->shard && shard_has_unflushed_child(g->shard)) return true;
        if (here && g->id != w->group && g->slot_lo < w->slot_hi && w->slot_lo < g->slot_hi)
            return true;
    }
    return false;
}

static void send_dropped(struct peer *p, const struct wire_create *w)
{
    if (node_cluster_version(p->node) < CLUSTER_VERSION_DROPPED) return;
    struct buf *out = peer_out(p->node, p->id);
    if (!out) return;
    size_t begun = wire_begin(out, WIRE_DROPPED);
    buf_u32(out, w->group);
    buf_u16(out, w->replica);
    wire_end(out, begun);
}

bool replica_on_dropped(struct peer *p, struct bytes payload)
{
    struct reader r = reader_of(payload);
    struct group *g = group_find(p->node, reader_u32(&r));
    uint16_t replica = reader_u16(&r);
    struct group_peer *gp = !r.bad && g && g->px ? group_peer(g, p->id) : nullptr;
    if (gp) gp->dropped = replica;
    return !r.bad;
}

/* A replica that already exists here or has a tombstone here is not created again. Nor is one whose
 * slots overlap another local replica, because a split that the other replica has yet to apply will
 * create it. The new replica always starts from a snapshot, however short the log is, because older
 * entries may concern slots that a split has since taken from the group. */
void replica_on_create(struct peer *p, struct bytes payload)
{
    struct node *n = p->node;
    struct wire_create w;
    struct paxos_config config;
    if (!wire_get_create(payload, &w) || w.group > RING_GROUP_ID_MAX ||
        !paxos_config_decode(w.config, &config)) {
        n->stats.bad_frames++;
        return;
    }
    if (group_newest_successor(n, w.group)) return;
    struct group *g = group_get_or_create(n, w.group);
    bool tombstoned = w.replica <= g->lifecycle.tombstone;
    if (tombstoned && !g->px) send_dropped(p, &w);
    if (!n->lifecycle.active || g->lifecycle.pending || g->lifecycle.dropping || tombstoned ||
        w.replica <= g->replica)
        return;
    if (g->px) { /* an older replica, which must be dropped first */
        /* unsafe_recovery.c */
        if (config.next_replica >= g->config.next_replica && !fork_outlasts(g, &config))
            replica_drop(g);
        return;
    }
    /* The leader sends CREATE again, and the old log is durably gone by then. */
    if (range_is_taken(n, &w) || log_hooks_drop_log(g, true)) return;
    struct replica_creation *b = mem_zalloc(sizeof *b);
    b->group = g;
    buf_append_bytes(&b->config, w.config);
    b->record = (struct shard_record){.group = w.group,
                                      .state = SHARD_INSTALLING,
                                      .replica = w.replica,
                                      .slot_lo = w.slot_lo,
                                      .slot_hi = w.slot_hi,
                                      .config_id = w.config_id,
                                      .config = buf_bytes(&b->config)};
    g->lifecycle.pending = true;
    g->slot_lo = w.slot_lo;
    g->slot_hi = w.slot_hi;
    g->lifecycle.creation = b;
    g->lifecycle.writing = shard_write_records(
        n->io, n->config.engine,
        &(struct shard_record_update){.record = b->record, .wipe_data = true}, 1, on_created, b);
}

void replica_send_create(struct group *g, struct group_peer *gp)
{
    struct node *n = g->node;
    struct buf *out, config = {0};
    group_schedule_tick(g, n->now + CREATE_EVERY);
    if (!group_due(g, gp->create_sent_at + CREATE_EVERY) || !(out = peer_out(n, gp->node))) return;
    gp->create_sent_at = n->now;
    uint16_t replica = group_replica_on(g, gp->node);
    paxos_config_encode(&g->config, &config);
    wire_put_create(out, &(struct wire_create){.group = g->id,
                                               .replica = replica,
                                               .slot_lo = g->slot_lo,
                                               .slot_hi = g->slot_hi,
                                               .config_id = g->config_id,
                                               .config = buf_bytes(&config)});
    buf_deinit(&config);
}

static bool has_replica(struct bytes config, uint16_t replica)
{
    struct paxos_config c;
    if (!paxos_config_decode(config, &c)) return true; /* group_open reports the error */
    for (int i = 0; i < c.count; i++)
        if (c.member[i].replica == replica) return true;
    return false;
}

/* The parent's leader knows that both halves exist, so its node campaigns first for the child. The
 * node that proposed the split campaigns too: after a leader transfer, no node may be the parent's
 * leader at the moment at which it creates the child. */
void replica_on_split_child(void *ctx, struct shard *s, const struct shard_record *child)
{
    struct group *parent = ctx;
    struct node *n = parent->node;
    char why[200] = "";
    (void)s;
    node_begin_event(n);
    struct group *g = group_get_or_create(n, child->group);
    if (g->px || g->lifecycle.pending || child->replica <= g->lifecycle.tombstone) return;
    (void)log_hooks_drop_log(g, false);
    /* the parent's configuration predates this replica, or the child was merged away long ago */
    if (!has_replica(child->config, child->replica) || group_newest_successor(n, g->id)) {
        g->replica = child->replica;
        g->slot_lo = child->slot_lo;
        g->slot_hi = child->slot_hi;
        g->lifecycle.dropping = true;
        group_mark_active(g);
        return;
    }
    if (!group_open(g, child, why, sizeof why)) {
        node_fatal(n, "%s", why);
        return;
    }
    group_notify_checker(g, NODE_REPLICA_SPLIT);
    group_start(g);
    wake_predecessors(g);
    /* the child has the same suspect data */
    if (parent->rebuild.suspect >= REPLICA_SUSPECT) group_rebuild(g, parent->rebuild.reason);
    if (repair_has_doubts(parent)) repair_doubt(g);
    bool proposed = paxos_ballot_replica(child->config_id.origin) == child->replica;
    if ((parent->leading || proposed) && !g->shard->is_receiving)
        group_step(g, &(struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_send_state_now(n);
    groups_update_routes(n);
    trace_line("group %u: created by a split of group %u", g->id, parent->id);
}

/* ---- removal ---- */

void replica_drop(struct group *g)
{
    if (g->lifecycle.dropping) return;
    group_log(g->node, g->id, GROUP_EVENT_DROPPED, "replica %u leaves this node", g->replica);
    log_hooks_replica_stopping(g);
    transfer_end(g);
    group_stop(g);
    g->lifecycle.dropping = true;
    group_mark_active(g);
    g->leader_hint = 0;
    groups_update_routes(g->node);
}

void replica_merge_into(struct group *g, struct group *merged_into, uint64_t at)
{
    ASSERT(g->px && !g->lifecycle.dropping);
    group_notify_checker(g, NODE_REPLICA_MERGED);
    receipts_on_merged(g);
    log_hooks_replica_stopping(g);
    transfer_end(g);
    group_stop(g);
    g->lifecycle.dropping = true;
    g->lifecycle.merged_into = merged_into;
    g->lifecycle.merged_at = at;
    g->leader_hint = 0;
    group_mark_active(g);
}

static void finish_removal(struct group *g)
{
    struct node *n = g->node;
    ASSERT(g->lifecycle.dropping && !g->px && !g->shard);
    group_notify_checker(g, NODE_REPLICA_DROPPED);
    g->lifecycle.tombstone = g->replica;
    g->replica = 0;
    g->lifecycle.dropping = false;
    g->lifecycle.merged_into = NULL;
    g->config = g->row.config;
    g->config_id = (struct paxos_id){0};
    g->slot_lo = g->row.slot_lo;
    g->slot_hi = g->row.slot_hi;
    if (!log_hooks_save_log(g)) wal_drop_group(n->wal, g->id);
    group_mark_active(g);
    wake_predecessors(g);
    node_send_state_now(n);
    trace_line("group %u: replica %u was removed", g->id, g->lifecycle.tombstone);
}

static void on_tombstone_written(void *ctx, int error)
{
    struct group *g = ctx;
    node_begin_event(g->node);
    g->lifecycle.writing = NULL;
    g->lifecycle.pending = false;
    if (!error) finish_removal(g); /* after an error, remove_replica retries */
}

/* The data now belongs to the merged group, and this replica's tombstone is written together with
 * that group's record. The replica's log is kept until then, so that a restart finds it
 * unchanged. */
static void remove_merged(struct group *g)
{
    shard_free(g->shard);
    g->shard = NULL;
    if (group_is_absorbed(g)) finish_removal(g);
}

static bool is_flushing(const struct group *g)
{
    return g->shard && layers_flushing(g->shard->layers);
}

static bool overlaps_live_replica(const struct group *g)
{
    for (uint32_t i = 0; i < g->node->group_count; i++) {
        const struct shard *s = g->node->group[i]->px ? g->node->group[i]->shard : NULL;
        if (s && s->slot_lo < g->slot_hi && g->slot_lo < s->slot_hi) return true;
    }
    return false;
}

static void remove_replica(struct group *g)
{
    struct node *n = g->node;
    const struct group *merged_into = g->lifecycle.merged_into;
    bool used = is_flushing(g) || g->wal.learns || g->transfer.installing ||
                (merged_into && is_flushing(merged_into));
    if (used || g->lifecycle.pending || n->now < g->retention.flush_retry_at ||
        group_has_unflushed_merge(g))
        return;
    /* After a flushed merge, this replica must not wipe its former slots even if the merged group
     * is leaving too. A further merge or a split may have passed them on to a live replica. */
    if ((merged_into && !merged_into->lifecycle.dropping) || group_is_absorbed(g)) {
        remove_merged(g);
        return;
    }
    ASSERT(!overlaps_live_replica(g)); /* the tombstone wipes these slots */
    /* the merged group is being removed too, before it has persisted the merge */
    g->lifecycle.merged_into = NULL;
    shard_free(g->shard);
    g->shard = NULL;
    g->lifecycle.pending = true;
    g->retention.flush_retry_at = n->now + 1000 * MS;
    struct shard_record r = {.group = g->id,
                             .state = SHARD_DEAD,
                             .replica = g->replica,
                             .slot_lo = g->slot_lo,
                             .slot_hi = g->slot_hi};
    g->lifecycle.writing = shard_write_records(
        n->io, n->config.engine, &(struct shard_record_update){.record = r, .wipe_data = true}, 1,
        on_tombstone_written, g);
}

/* Returns true if the local replica of the left neighbour has yet to apply the merge with this
 * group. Its slots do not prove that, because a snapshot may have taken it past the merge and past
 * a later split at the same slot. It has passed the merge if it is as current as the cluster map.
 */
static bool is_merge_pending(struct group *g)
{
    uint64_t now = g->node->now, *seen_at = &g->lifecycle.merge_seen_at;
    if (!*seen_at) *seen_at = now;
    for (uint32_t i = 0; i < g->node->group_count; i++) {
        struct group *left = g->node->group[i];
        if (left->px && left->shard && left->slot_hi == g->slot_lo && !paxos_installing(left->px))
            return group_staleness(left) >= now - *seen_at;
    }
    return false;
}

static bool has_leader_behind_row(struct group *g)
{
    uint16_t leader = group_leader_node(g);
    const struct group_peer *gp = group_peer(g, leader);
    return g->leading || (gp && gp->leads && gp->applied < g->row.config_position &&
                          node_is_reachable(g->node, leader));
}

/* Returns true if the row that omits this replica may belong to a history that the group has lost.
 * A deposed leader soon steps down, and any other one replaces such a row (map_renewal.c). */
static bool doubts_removal(struct group *g)
{
    struct node *n = g->node;
    uint64_t *until = &g->lifecycle.doubts_removal_until;
    if (!fork_lacks_row(g)) return false;
    if (fork_refutes_row(g)) return true;
    if (!*until || has_leader_behind_row(g))
        *until = n->now + REMOVAL_WAIT_TIMEOUTS *
                              (n->config.timing.election_ms * MS + paxos_quorum_rtt(g->px, n->now));
    group_schedule_tick(g, n->now + CREATE_EVERY);
    return n->now < *until;
}

/* Returns true if the group has removed this replica. The map follows the group's own log and may
 * lag, so it counts only if it is not behind this replica. */
static bool is_removed(struct group *g)
{
    if (ring_is_merged_away(&g->row)) return !is_merge_pending(g);
    bool is_omitted = g->row.state == RING_GROUP_SERVING &&
                      !ring_config_is_newer(&g->config, g->config_id.position, &g->row);
    for (int i = 0; i < g->row.config.count; i++)
        is_omitted &= g->row.config.member[i].replica != g->replica;
    if (is_omitted && doubts_removal(g)) return false;
    g->lifecycle.doubts_removal_until = 0;
    return is_omitted;
}

/* ---- groups whose position has passed to another group ---- */

static bool successor_has_record(const struct group *g)
{
    for (const struct group *s = group_newest_successor(g->node, g->id); s != g; s = s->older)
        if (s->px || s->lifecycle.tombstone) return true;
    return false;
}

static void on_tombstone_erased(void *ctx, int error)
{
    struct group *g = ctx;
    node_begin_event(g->node);
    g->lifecycle.writing = NULL;
    g->lifecycle.pending = false;
    if (!error) g->lifecycle.tombstone = 0;
    group_schedule_tick(g, g->node->now + FORGET_EVERY);
}

static void erase_tombstone(struct group *g)
{
    struct node *n = g->node;
    struct shard_record_update u = {
        .record = {.group = g->id, .state = SHARD_DEAD, .replica = g->lifecycle.tombstone},
        .erase = true};
    if (!group_due(g, g->retention.flush_retry_at)) return;
    g->retention.flush_retry_at = n->now + FORGET_EVERY;
    g->lifecycle.pending = true;
    g->lifecycle.writing =
        shard_write_records(n->io, n->config.engine, &u, 1, on_tombstone_erased, g);
}

static void forget_superseded(struct group *g)
{
    if (g->lifecycle.pending) return;
    if (g->lifecycle.tombstone) {
        if (successor_has_record(g)) erase_tombstone(g);
    } else if (router_uses_group(g->node, g->id) || !group_forget(g)) {
        group_schedule_tick(g, g->node->now + FORGET_EVERY);
    }
}

void replica_lifecycle_tick(struct group *g)
{
    if (g->lifecycle.dropping || (g->px && !g->broken && ring_is_merged_away(&g->row)))
        group_mark_active(g); /* keep ticking, because progress depends on other groups */
    if (g->lifecycle.dropping)
        remove_replica(g);
    else if (g->px && !fork_outlasts(g, &g->row.config) && is_removed(g))
        replica_drop(g);
    else if (!g->px && !g->shard && group_is_superseded(g->node, g->id))
        forget_superseded(g);
}
