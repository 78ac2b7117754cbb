/* Transfers a snapshot from a group's leader to a member that needs entries which the log no longer
 * has.
 *
 * The leader repeats SNAP_BEGIN, with the snapshot header, until the receiver acknowledges it. It
 * then sends chunks, a few ahead of the acknowledgements. The receiver acknowledges a chunk on
 * arrival as long as its queue is short. Chunks thus arrive while earlier ones are ingested,
 * regardless of network latency, and they fill neither the receiver's memory nor the connection,
 * which other traffic shares.
 *
 * A broken connection loses only the chunks that were not ingested yet. The leader announces the
 * same snapshot again, and the reply names the last key that the receiver has.
 *
 * A snapshot contains only chosen entries, so its sender need not remain the leader. A transfer
 * that has begun continues through any change of leader, and the receiver rejects other snapshots
 * meanwhile. Each side shows the other that it is alive, however long one of its steps takes.
 *
 * The sender retains the log entries after the snapshot, regardless of the WAL's quota, until the
 * receiver has caught up. A large group may write more than the quota during a transfer, and would
 * otherwise send one snapshot after another.
 *
 * If either side restarts, or the sender cannot read its rows, the receiver keeps what it has. It
 * applies the log from there, and its repair fetches the rest from any replica (groups/repair.h).
 * Such a receiver can neither lead nor send a snapshot, so its log also gets the snapshot's last
 * entries, which a majority may not know to be chosen (docs/internals/paxos.md, P21).
 *
 * The shard layer ingests the rows on the receiver (shard/snapshot.h). The receiver's
 * acceptor keeps voting meanwhile. A witness needs only the header. */
#include "node/cluster/cluster.h"
#include "node/groups/forks.h"
#include "node/cluster/invariants.h"
#include "node/core/pace.h"
#include "node/core/rtt.h"
#include "node/groups/repair.h"
#include "base/assert.h"
#include "base/mem.h"
#include "paxos/msg.h"
#include "shard/snapshot.h"

#include <errno.h>
#include <inttypes.h>

#define WINDOW        4           /* unacknowledged chunks per receiver, within a data centre */
#define QUEUE_BYTES   (16u << 20) /* above this many queued bytes, the receiver delays its acks */
#define TRANSFERS_MAX 2           /* concurrent snapshots per node, in each direction */
#define BEGIN_EVERY   (500 * MS)  /* interval for repeating an unacknowledged SNAP_BEGIN */
/* A stalled transfer is cancelled, because it prevents log truncation. */
#define PROGRESS_TIMEOUT (30000 * MS)
#define YIELD_AFTER      (2000 * MS) /* then an unreachable receiver may lose its slot */
#define RETRY_AFTER      (1000 * MS)
#define STALLED_AFTER    (2000 * MS) /* without traffic, the receiver asks for a sign of life */
#define LOG_EVERY        (30000 * MS)
/* The receiver waits for an unreachable sender for this share of the time that they have spent. */
#define PATIENCE_DIVISOR 4

static uint64_t seconds_since(const struct node *n, uint64_t at)
{
    return (n->now - at) / (1000 * MS);
}

/* ---- sender ---- */

struct sending {
    struct group *group;
    uint16_t node, replica;
    struct snapshot_out *out;
    uint64_t id, position, overlap;
    uint64_t sent, acked; /* counts of chunks */
    uint64_t begin_at, begin_acked_at, progress_at, next_at;
    uint64_t advanced_at; /* unlike progress_at, it ignores signs of life */
    uint64_t began_at, logged_at, bytes;
    size_t chunk_bytes; /* the target size of the latest chunk */
    int percent;
    bool begin_acked, reading;
    bool accepted; /* the receiver has agreed to install this snapshot */
};

/* A leader sends snapshots even before it serves. A member that lacks truncated entries cannot
 * accept the leader's barrier entry, and the leader may need that member's vote. */
static bool may_send(const struct group *g)
{
    return g->px && g->shard && paxos_role(g->px) == PAXOS_LEADER;
}

void transfer_stop(struct group *g, struct group_peer *gp)
{
    struct sending *s = gp->sending;
    gp->catch_up_check_at = 0;
    if (!s) return;
    if (g->node->lifecycle.dead)
        snapshot_out_abandon(s->out);
    else
        snapshot_out_free(s->out);
    ASSERT(g->node->cluster.sending_count > 0);
    g->node->cluster.sending_count--;
    gp->sending = NULL;
    mem_free(s);
}

/* A former leader finishes its transfer, unless its own data has become unreliable. */
static bool may_continue(const struct sending *s)
{
    const struct group *g = s->group;
    return may_send(g) || (s->accepted && g->shard && !g->rebuild.suspect);
}

static void send_cancel(struct group *g, struct group_peer *gp, const char *cause)
{
    const struct sending *s = gp->sending;
    if (s->accepted)
        group_log(g->node, g->id, GROUP_EVENT_TRANSFER_FAILED,
                  "cancelled the snapshot for node %u at %d %%, because %s; the leader starts "
                  "another one if it is still needed",
                  s->node, s->percent, cause);
    transfer_stop(g, gp);
}

uint64_t transfer_floor(const struct group *g)
{
    uint64_t floor = UINT64_MAX;
    for (int i = 0; i < GROUP_PEERS && g->transfer.active; i++) {
        const struct group_peer *gp = &g->peer[i];
        uint64_t has = gp->sending ? gp->sending->position - gp->sending->overlap : gp->chosen;
        if ((gp->sending || gp->catch_up_check_at) && has + 1 < floor) floor = has + 1;
    }
    return floor;
}

/* Stops retaining the log for a member that has installed a snapshot, once it has all entries that
 * could be deleted, or if it has not gained on the leader since the last check. */
static void catch_up_tick(struct group *g, struct group_peer *gp)
{
    uint64_t chosen = paxos_chosen(g->px), lag = chosen > gp->chosen ? chosen - gp->chosen : 0;
    bool due = g->node->now >= gp->catch_up_check_at;
    if (gp->chosen >= group_flushed(g) || (due && lag >= gp->catch_up_lag)) {
        gp->catch_up_check_at = 0;
    } else if (due) {
        gp->catch_up_lag = lag;
        gp->catch_up_check_at = g->node->now + PROGRESS_TIMEOUT;
    }
}

static void send_begin(struct sending *s)
{
    struct node *n = s->group->node;
    struct buf *out = peer_out(n, s->node);
    s->begin_at = n->now + BEGIN_EVERY + node_allowance(n, s->node);
    s->begin_acked = false;
    if (!out) return;
    wire_put_snap(out, WIRE_SNAP_BEGIN,
                  &(struct wire_snap){.group = s->group->id,
                                      .replica = s->replica,
                                      .id = s->id,
                                      .sequence = s->overlap,
                                      .bytes = snapshot_out_header(s->out)});
}

void node_limit_snapshots(struct node *n, uint64_t bytes_per_s)
{
    n->config.snapshot_rate = bytes_per_s;
}

/* Sends a CHUNK frame without rows. */
static void send_status(struct node *n, uint16_t to, uint32_t group, uint64_t id, uint8_t status)
{
    struct buf *out = peer_out(n, to);
    if (out)
        wire_put_snap(out, WIRE_SNAP_CHUNK,
                      &(struct wire_snap){.group = group, .id = id, .status = status});
}

static void pump(struct sending *s);

static void chunk_read(void *ctx, struct bytes chunk, int error)
{
    struct sending *s = ctx;
    struct group *g = s->group;
    struct node *n = g->node;
    node_begin_event(n);
    ASSERT(s->reading);
    s->reading = false;
    struct buf *out = error ? NULL : peer_out_large(n, s->node);
    if (error) {
        node_log(n, LOG_LEVEL_ERROR,
                 "group %u: cannot read a snapshot for node %u from the local store; check the "
                 "disk and INFO persistence",
                 g->id, s->node);
        struct group_peer *gp = group_peer(g, s->node);
        send_status(n, s->node, g->id, s->id, WIRE_SNAP_UNREADABLE);
        if (gp) send_cancel(g, gp, "the local store cannot be read");
        (void)rebuild_on_read_error(g);
        return;
    }
    pace_settle(n, s->node, s->chunk_bytes, chunk.size);
    s->sent++;
    s->bytes += chunk.size;
    n->stats.catch_up_snapshot_bytes += chunk.size;
    s->percent = snapshot_out_percent(s->out);
    if (n->config.snapshot_rate)
        s->next_at = (s->next_at > n->now ? s->next_at : n->now) +
                     chunk.size * 1000 * MS / n->config.snapshot_rate;
    if (!out)
        return; /* disconnected: after the next SNAP_BEGIN, the receiver reports where to resume */
    wire_put_snap(out, WIRE_SNAP_CHUNK,
                  &(struct wire_snap){.group = g->id,
                                      .replica = s->replica,
                                      .id = s->id,
                                      .sequence = s->sent,
                                      .bytes = chunk});
    pump(s);
}

/* A distant receiver gets one more chunk for each tick of a round trip. */
static bool window_is_full(const struct sending *s)
{
    const struct node *n = s->group->node;
    ASSERT(s->acked <= s->sent);
    uint64_t chunks = s->sent - s->acked;
    return chunks >= WINDOW && (chunks >= WINDOW + node_allowance(n, s->node) / 2 / TICK ||
                                chunks * s->chunk_bytes >= pace_window_bytes(n));
}

static void pump(struct sending *s)
{
    struct node *n = s->group->node;
    if (!s->begin_acked || s->reading || window_is_full(s) || n->now < s->next_at) return;
    if (snapshot_out_ended(s->out)) return;
    size_t bytes_max = n->config.snapshot_chunk ? n->config.snapshot_chunk : SNAPSHOT_CHUNK;
    size_t bytes = pace_take(n, s->node, bytes_max);
    if (!bytes) return; /* sender_tick tries again */
    s->chunk_bytes = bytes;
    snapshot_out_set_chunk(s->out, bytes);
    s->reading = true;
    snapshot_out_next(s->out, chunk_read, s);
}

/* A witness that starts at the snapshot's position discards all earlier entries. A data replica
 * that lacks those entries may need them from the witness's log, so that replica must catch up
 * first. */
static bool witness_may_begin(struct group *g, uint64_t position)
{
    return position <= group_all_durable(g, false);
}

static bool votes_as_witness(const struct group *g, uint16_t node)
{
    for (int i = 0; i < g->config.count; i++)
        if (g->config.member[i].node == node) return g->config.member[i].role == PAXOS_WITNESS;
    return false;
}

/* The group may need the vote of a witness, which therefore starts at an earlier flush if it can.
 */
static bool witness_may_begin_earlier(struct group *g, const struct group_peer *gp, uint64_t least)
{
    uint64_t position = g->retention.witness_start.position;
    return votes_as_witness(g, gp->node) && position > least && witness_may_begin(g, position);
}

/* Returns true if the group has no majority without this witness. The witness then starts at the
 * last flush even if an absent data replica lacks earlier entries, because the group would
 * otherwise stop until that replica returns. */
static bool witness_is_needed(struct group *g, const struct group_peer *gp)
{
    uint64_t present[PAXOS_MEMBERS_MAX];
    if (!votes_as_witness(g, gp->node)) return false;
    for (int i = 0; i < g->config.count; i++) {
        uint16_t node = g->config.member[i].node;
        const struct peer *p = node_peer(g->node, node);
        present[i] = node != gp->node &&
                     (node_is_reachable(g->node, node) || (p && peer_may_connect_soon(p)));
    }
    return !paxos_quorum_value(&g->config, present, paxos_quorum_prepare(&g->config));
}

/* Cancels one transfer to an unreachable node. Otherwise that node could keep all slots until
 * PROGRESS_TIMEOUT, while another group needs a snapshot to regain its majority. */
static void free_abandoned_slot(struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        for (int k = 0; k < GROUP_PEERS && g->transfer.active; k++) {
            const struct sending *s = g->peer[k].sending;
            if (s && !node_is_reachable(n, s->node) &&
                n->now > s->progress_at + YIELD_AFTER + node_allowance(n, s->node))
                return send_cancel(g, &g->peer[k],
                                   "that node is unreachable and another one needs a snapshot");
        }
    }
}

/* Returns the number of entries up to `position` that a majority may not know to be chosen, as far
 * as the WAL can supply them. A majority has accepted `position`, which bounds that number (P12).
 */
static uint64_t overlap_for(struct group *g, const struct group_peer *gp, uint64_t position)
{
    struct node *n = g->node;
    uint64_t first = wal_first_readable(n->wal, g->id);
    if (node_row(n, gp->node)->witness || !first) return 0;
    uint64_t known = u64_min(position, u64_max(first - 1, group_majority_durable(g)));
    uint64_t overlap = u64_min(position - known, PAXOS_ENTRIES_MAX);
    return position - overlap < gp->unreadable_at ? 0 : overlap;
}

static void send_start(struct group *g, struct group_peer *gp)
{
    struct node *n = g->node;
    uint16_t replica = group_replica_on(g, gp->node);
    if (gp->replica != replica || n->now < gp->snapshot_retry_at || !peer_out(n, gp->node)) return;
    if (n->cluster.sending_count >= TRANSFERS_MAX && node_is_reachable(n, gp->node))
        free_abandoned_slot(n);
    if (n->cluster.sending_count >= TRANSFERS_MAX) return;
    uint64_t least = gp->suspect && gp->snapshot_position_min > gp->chosen
                         ? gp->snapshot_position_min
                         : gp->chosen;
    /* A sealed group's state no longer changes and is not flushed again (shard_flush). */
    if (g->shard->sealed && least > g->shard->sealed) least = g->shard->sealed;
    /* an older snapshot is useless to a receiver that had more before its loss */
    if (g->shard->flushed < least) {
        if (n->now >= g->retention.flush_retry_at) (void)group_flush(g);
        return;
    }
    bool too_new = node_row(n, gp->node)->witness && !witness_may_begin(g, g->shard->flushed);
    bool earlier = too_new && witness_may_begin_earlier(g, gp, least);
    if (too_new && !earlier && !witness_is_needed(g, gp)) return;
    struct snapshot_out *out = snapshot_out_new(g->shard);
    if (!out) return; /* a flush is in progress; retry at the next tick */
    const struct witness_start *start = &g->retention.witness_start;
    if (earlier) snapshot_out_set_record(out, g->id, start->position, buf_bytes(&start->record));
    struct sending *s = mem_zalloc(sizeof *s);
    s->group = g;
    s->node = gp->node;
    s->replica = replica;
    s->out = out;
    s->id = io_random(n->io) | 1;
    s->position = snapshot_out_position(out);
    s->overlap = overlap_for(g, gp, s->position);
    s->progress_at = s->advanced_at = s->began_at = s->logged_at = n->now;
    ASSERT(!gp->sending);
    gp->sending = s;
    gp->needs_snapshot = false;
    n->cluster.sending_count++;
    n->stats.snapshots_sent++;
    trace_line("group %u: snapshot of position %llu for node %u", g->id,
               (unsigned long long)s->position, s->node);
    group_notify_checker(g, NODE_REPLICA_SNAPSHOT_STARTED);
    if (too_new && !earlier) {
        node_log(
            n, LOG_LEVEL_WARN,
            "group %u: restarting the log of the witness on node %u to regain a majority; this "
            "node has the only usable copy of the data until another data replica catches up",
            g->id, s->node);
        group_notify_checker(g, NODE_REPLICA_WITNESS_RESEEDED);
    }
    send_begin(s);
}

/* Returns why the transfer must be cancelled, or NULL. A receiver that is only busy is given up
 * only if the log that is retained for it has filled the disk. */
static const char *obstacle_of(const struct sending *s, const struct group_peer *gp)
{
    const struct node *n = s->group->node;
    if (!may_continue(s)) return "this replica no longer leads and is being rebuilt";
    if (gp->replica != s->replica) return "that node's replica was replaced";
    if (n->now > s->progress_at + PROGRESS_TIMEOUT) return "that node has not replied for 30 s";
    if (n->wal_status.full && n->now > s->advanced_at + PROGRESS_TIMEOUT)
        return "this node's disk is full and the transfer has not advanced for 30 s";
    return NULL;
}

static void sender_tick(struct group *g, struct group_peer *gp)
{
    struct node *n = g->node;
    struct sending *s = gp->sending;
    const struct peer *p = node_peer(n, gp->node);
    if (!s) {
        if (gp->needs_snapshot) send_start(g, gp);
        return;
    }
    const char *obstacle = obstacle_of(s, gp);
    if (obstacle) return send_cancel(g, gp, obstacle);
    if (s->accepted && n->now >= s->logged_at + LOG_EVERY) {
        s->logged_at = n->now;
        group_log(n, g->id, GROUP_EVENT_TRANSFER,
                  "the snapshot for node %u is at %d %%: %" PRIu64 " bytes in %" PRIu64 " s",
                  s->node, s->percent, s->bytes, seconds_since(n, s->began_at));
    }
    bool broken = s->begin_acked && p && p->up_since > s->begin_acked_at;
    if ((!s->begin_acked && n->now >= s->begin_at) || (broken && !s->reading)) send_begin(s);
    pump(s);
}

/* Replies to WIRE_SNAP_STALLED. `s` is NULL if this node is not sending that snapshot. */
static void on_receiver_stalled(struct peer *p, struct sending *s, const struct wire_snap *w)
{
    if (s) s->progress_at = p->node->now;
    if (s && !s->reading)
        send_begin(s); /* a chunk or an acknowledgement was lost */
    else
        send_status(p->node, p->id, w->group, w->id, s ? WIRE_SNAP_CONTINUE : WIRE_SNAP_REFUSED);
}

static void on_transfer_ended(struct group *g, struct group_peer *gp, bool installed)
{
    struct node *n = g->node;
    const struct sending *s = gp->sending;
    gp->snapshot_retry_at = n->now + RETRY_AFTER;
    gp->needs_snapshot &= !installed;
    if (installed) {
        gp->chosen = u64_max(gp->chosen, s->position - s->overlap);
        if (s->accepted)
            group_log(n, g->id, GROUP_EVENT_TRANSFER,
                      "node %u has installed the snapshot: %" PRIu64 " bytes in %" PRIu64 " s",
                      s->node, s->bytes, seconds_since(n, s->began_at));
        if (!may_send(g)) group_notify_checker(g, NODE_REPLICA_SENT_AS_FOLLOWER);
        transfer_stop(g, gp);
        gp->catch_up_lag = UINT64_MAX;
        gp->catch_up_check_at = n->now;
    } else {
        send_cancel(g, gp, "that node has rejected it; see its log");
    }
    group_update_wal_floor(g);
}

static void on_receiver_progress(struct sending *s, const struct wire_snap *w)
{
    struct group *g = s->group;
    struct node *n = g->node;
    s->progress_at = n->now;
    if (!s->accepted)
        group_log(n, g->id, GROUP_EVENT_TRANSFER,
                  "sending a snapshot of position %" PRIu64 " to node %u, whose replica is new, "
                  "is being rebuilt, or lacks entries that the log no longer has",
                  s->position, s->node);
    s->accepted = true;
    bool begun = w->status == WIRE_SNAP_BEGUN;
    /* a sign of life, a duplicate, or a message from the broken connection */
    if (w->status == WIRE_SNAP_BUSY || begun == s->begin_acked) return;
    if (begun) {
        /* SNAP_BEGIN is repeated shortly */
        if (s->reading || !snapshot_out_seek(s->out, w->bytes)) return;
        s->begin_acked = true;
        s->begin_acked_at = n->now;
        if (w->bytes.size) group_notify_checker(g, NODE_REPLICA_SNAPSHOT_RESUMED);
        s->sent = s->acked = w->sequence;
    }
    if (w->sequence > s->acked) {
        s->acked = w->sequence;
        s->advanced_at = n->now;
    }
    pump(s);
}

void transfer_on_ack(struct peer *p, struct bytes payload)
{
    struct wire_snap w;
    if (!wire_get_snap(payload, &w)) return;
    struct group *g = group_find(p->node, w.group);
    struct group_peer *gp = g && g->px ? group_peer(g, p->id) : NULL;
    struct sending *s = gp && gp->sending && gp->sending->id == w.id ? gp->sending : NULL;
    if (w.status == WIRE_SNAP_STALLED) return on_receiver_stalled(p, s, &w);
    /* the member requests a snapshot, because the log cannot help it */
    if (!w.id && gp && may_send(g)) {
        if (!gp->sending)
            group_peer_needs_snapshot(g, gp);
        else if (gp->sending->begin_acked && !gp->sending->reading)
            send_begin(gp->sending); /* it has restarted or given up */
    }
    if (!s || w.sequence > s->sent) return;
    if (w.status == WIRE_SNAP_DONE || w.status == WIRE_SNAP_REFUSED)
        on_transfer_ended(g, gp, w.status == WIRE_SNAP_DONE);
    else
        on_receiver_progress(s, &w);
}

/* ---- receiver ---- */

struct chunk {
    struct list link;
    struct buf bytes;
};

struct installing {
    struct group *group;
    struct snapshot_in *in;
    struct buf header;
    uint16_t from;
    uint64_t id;
    uint64_t sequence; /* number of chunks ingested */
    uint64_t position, overlap, bytes;
    uint64_t notice_lsn;          /* of its WAL_SNAPSHOT record */
    uint64_t began_at, signal_at; /* signal_at: when to send BUSY or STALLED next */
    uint64_t received_at; /* of the last frame, or when the last step ended if that was later */
    int percent;
    bool cancelled;  /* by the sender */
    bool unreadable; /* the sender has cancelled it because it cannot read the next rows */
    enum snapshot_mode mode;
    struct list queue; /* chunks that wait for the current ingest */
    uint32_t queued;
    size_t queued_bytes;
    bool begun, busy, is_ending;
};

static void send_ack(struct group *g, uint16_t to, uint64_t id, uint64_t sequence, uint8_t status,
                     struct bytes after)
{
    struct buf *out = peer_out(g->node, to);
    if (!out) return;
    wire_put_snap(out, WIRE_SNAP_ACK,
                  &(struct wire_snap){.group = g->id,
                                      .replica = g->replica,
                                      .id = id,
                                      .sequence = sequence,
                                      .status = status,
                                      .bytes = after});
}

static void queue_clear(struct installing *i)
{
    struct list *l;
    while ((l = list_pop(&i->queue))) {
        struct chunk *c = LIST_OF(l, struct chunk, link);
        buf_deinit(&c->bytes);
        mem_free(c);
    }
    i->queued = 0;
    i->queued_bytes = 0;
}

static void install_end(struct group *g)
{
    struct installing *i = g->transfer.installing;
    if (!i) return;
    if (i->in && g->node->lifecycle.dead)
        snapshot_in_abandon(i->in);
    else if (i->in)
        snapshot_in_free(i->in);
    queue_clear(i);
    buf_deinit(&i->header);
    ASSERT(g->node->cluster.installing_count > 0);
    g->node->cluster.installing_count--;
    g->transfer.installing = NULL;
    mem_free(i);
}

static void install_complete(struct installing *i)
{
    struct group *g = i->group;
    struct node *n = g->node;
    struct paxos_config config;
    char why[200] = "";
    if (!group_open_shard(g, why, sizeof why)) {
        node_fatal(n, "%s", why);
        return;
    }
    const struct shard *s = g->shard;
    if (!paxos_config_decode(buf_bytes(&s->config), &config)) {
        node_fatal(n,
                   "group %u: the snapshot from node %u has an unreadable membership "
                   "configuration, so this node is stopping; check both nodes for data corruption",
                   g->id, i->from);
        return;
    }
    group_installed(g, &config);
    g->transfer.installed_at = n->now;
    n->stats.snapshots_received++;
    group_log(n, g->id, GROUP_EVENT_TRANSFER,
              "installed %sthe snapshot of position %" PRIu64 " from node %u: %" PRIu64
              " bytes in %" PRIu64 " s%s",
              s->is_receiving ? "a part of " : "", s->applied, i->from, i->bytes,
              seconds_since(n, i->began_at),
              s->is_receiving ? "; fetching the rest by range from any replica" : "");
    send_ack(g, i->from, i->id, i->sequence, WIRE_SNAP_DONE, (struct bytes){0});
    install_end(g);
}

static void install_failed(struct installing *i, int error)
{
    struct group *g = i->group;
    node_log(g->node, LOG_LEVEL_ERROR,
             "group %u: cannot install a snapshot from node %u: %s; retrying", g->id, i->from,
             strerror(-error));
    if (error == -EIO) g->node->hooks.replica->unreadable(g->node);
    /* A full disk needs another snapshot, which first deletes the old rows. */
    if (i->in && snapshot_in_progress(i->in) == SNAPSHOT_STORED &&
        !(i->mode == SNAPSHOT_BY_RANGE && g->node->wal_status.full))
        return install_complete(i);
    send_ack(g, i->from, i->id, i->sequence, WIRE_SNAP_REFUSED, (struct bytes){0});
    install_end(g);
}

static void install_end_step(struct installing *i)
{
    ASSERT(i->busy && i->group->transfer.installing == i);
    node_begin_event(i->group->node);
    i->busy = false;
}

static void install_finished(void *ctx, int error)
{
    struct installing *i = ctx;
    install_end_step(i);
    if (error)
        install_failed(i, error);
    else
        install_complete(i);
}

/* Ends an interrupted installation. It keeps the received rows, unless they would be the first to
 * replace an intact old state and another snapshot can do better. */
static void install_abandon(struct installing *i, const char *cause)
{
    struct group *g = i->group;
    bool keeps = i->begun && i->mode != SNAPSHOT_WHOLE &&
                 (i->unreadable || snapshot_in_progress(i->in) >= SNAPSHOT_BUFFERED);
    group_log(g->node, g->id, GROUP_EVENT_TRANSFER_FAILED,
              "the snapshot from node %u ends at %d %%, because %s%s", i->from, i->percent, cause,
              keeps ? "" : "; the transfer starts again");
    if (!keeps) return install_end(g);
    i->busy = i->is_ending = true;
    snapshot_in_finish(i->in, install_finished, i);
}

/* Acknowledges all chunks received, or only those ingested if the queue is full. */
static void send_progress(struct installing *i)
{
    bool has_space = i->queued_bytes < node_size_limit(i->group->node, QUEUE_BYTES);
    send_ack(i->group, i->from, i->id, i->sequence + (has_space ? i->queued + i->busy : 0),
             WIRE_SNAP_CONTINUE, (struct bytes){0});
}

static void install_next(struct installing *i);

static void on_chunk_ingested(void *ctx, int error)
{
    struct installing *i = ctx;
    install_end_step(i);
    if (error) {
        install_failed(i, error);
        return;
    }
    i->sequence++;
    i->received_at = i->group->node->now;
    i->percent = snapshot_in_percent(i->in);
    if (snapshot_in_progress(i->in) != SNAPSHOT_UNTOUCHED) group_release_before_snapshot(i->group);
    send_progress(i);
    install_next(i);
}

static void install_next(struct installing *i)
{
    struct list *l;
    ASSERT(i->begun);
    if (i->busy) return;
    if (snapshot_in_complete(i->in)) {
        i->busy = true;
        snapshot_in_finish(i->in, install_finished, i);
    } else if ((l = list_pop(&i->queue))) {
        struct chunk *c = LIST_OF(l, struct chunk, link);
        ASSERT(i->queued > 0 && i->queued_bytes >= c->bytes.size);
        i->queued--;
        i->queued_bytes -= c->bytes.size;
        i->bytes += c->bytes.size;
        i->busy = true;
        snapshot_in_chunk(i->in, c->bytes, on_chunk_ingested, i);
        mem_free(c);
    }
}

static void install_begun(void *ctx, int error)
{
    struct installing *i = ctx;
    install_end_step(i);
    if (error) {
        install_failed(i, error);
        return;
    }
    i->begun = true;
    i->received_at = i->group->node->now;
    if (snapshot_in_progress(i->in) != SNAPSHOT_UNTOUCHED) group_release_before_snapshot(i->group);
    if (snapshot_in_complete(i->in)) /* the header is enough */
        install_next(i);
    else
        send_ack(i->group, i->from, i->id, 0, WIRE_SNAP_BEGUN, (struct bytes){0});
}

/* The rows of a replica that has diverged are mostly right, so they are only compared. */
static enum snapshot_mode choose_mode(const struct group *g)
{
    const struct node *n = g->node;
    if (n->identity.witness) return SNAPSHOT_WHOLE;
    if (n->wal_status.full) return SNAPSHOT_WIPE_FIRST;
    return g->rebuild.suspect == REPLICA_SUSPECT ? SNAPSHOT_HEADER_ONLY : SNAPSHOT_BY_RANGE;
}

/* Frees the old shard, once nothing uses it, and starts the installation. */
static void install_start(struct installing *i)
{
    struct group *g = i->group;
    struct node *n = g->node;
    if (i->in || i->busy) return;
    if (g->shard && layers_flushing(g->shard->layers)) return;
    if (group_has_unflushed_merge(g)) return; /* a merge into this group must be persisted first */
    /* A full disk may need the snapshot's wipe before its WAL can write again. */
    if (wal_synced(n->wal) < i->notice_lsn && !n->wal_status.full) return;
    repair_stop(g);
    shard_free(g->shard);
    g->shard = NULL;
    i->mode = choose_mode(g);
    i->busy = true;
    i->in =
        snapshot_in_new(&(struct snapshot_in_options){.io = n->io,
                                                      .engine = n->config.engine,
                                                      .cache = n->cache,
                                                      .group = g->id,
                                                      .replica = g->replica,
                                                      .witness = n->identity.witness,
                                                      .mode = i->mode,
                                                      .header = buf_bytes(&i->header),
                                                      .watermark = paxos_chosen(g->px),
                                                      .overlap = i->overlap,
                                                      .ingest_bytes = 4 * n->config.snapshot_chunk,
                                                      .begun = install_begun,
                                                      .ctx = i});
    if (i->in) return;
    i->busy = false;
    install_failed(i, -EBADMSG);
}

/* Handles a SNAP_BEGIN during an installation. For the same snapshot it replies with the progress.
 * Another snapshot from the same node replaces the current one once no I/O is in progress. Returns
 * false if the caller should start a new installation. */
static bool handle_repeated_begin(struct group *g, uint16_t from, uint64_t id)
{
    struct installing *i = g->transfer.installing;
    if (!i) return false;
    if (i->id == id && i->from == from) {
        i->received_at = g->node->now;
        queue_clear(i);
        if (i->begun && !i->busy)
            send_ack(g, from, id, i->sequence, WIRE_SNAP_BEGUN, snapshot_in_last_key(i->in));
        return true;
    }
    if (i->from != from) {
        send_ack(g, from, id, 0, WIRE_SNAP_REFUSED, (struct bytes){0});
        return true;
    }
    if (i->busy) return true;
    install_abandon(i, "a newer snapshot has replaced it");
    return g->transfer.installing;
}

/* Handles a snapshot that is no newer than the replica's state. The replica may still need entries
 * of its overlap that this sender lacks. Returns false if it must install the snapshot for that. */
static bool handle_old_snapshot(struct group *g, uint16_t from, const struct wire_snap *w,
                                uint64_t position)
{
    uint64_t log_start = position - w->sequence, chosen = paxos_chosen(g->px);
    if (paxos_installing(g->px) || position > u64_max(chosen, g->installed)) return false;
    if (log_start <= chosen) {
        send_ack(g, from, w->id, 0, WIRE_SNAP_DONE, (struct bytes){0});
        return true;
    }
    if (position == g->installed && g->shard->sealed) return false; /* it cannot be flushed */
    /* The flush leads to group_skip_to_log_start, and the sender repeats SNAP_BEGIN. */
    g->shard->overlap = u64_min(g->shard->overlap, g->installed - log_start);
    (void)group_flush(g);
    return true;
}

/* Records in the WAL that the rows may overtake the log, because a salvage that has lost the
 * replica's record would otherwise apply the old log over them. Returns the LSN, or 0. */
static uint64_t log_notice(struct group *g, struct paxos_id last_valid)
{
    struct node *n = g->node;
    if (n->identity.witness || node_cluster_version(n) < CLUSTER_VERSION_SNAPSHOT) return 0;
    return wal_append(n->wal, &(struct wal_record){.type = WAL_SNAPSHOT,
                                                   .group = g->id,
                                                   .replica = g->replica,
                                                   .entry.position = last_valid.position,
                                                   .entry.origin = last_valid.origin});
}

void transfer_on_begin(struct peer *p, struct bytes payload)
{
    struct node *n = p->node;
    struct wire_snap w;
    struct shard_record r;
    struct group *g = wire_get_snap(payload, &w) ? group_find(n, w.group) : NULL;
    if (!g || !g->px || g->lifecycle.dropping || w.replica != g->replica ||
        handle_repeated_begin(g, p->id, w.id))
        return;
    if (!snapshot_header_read(g->id, w.bytes, &r) || w.sequence > r.applied) {
        n->stats.bad_frames++;
        return;
    }
    if (group_is_forked(g) || fork_overlaps(n, r.slot_lo, r.slot_hi)) return;
    /* A group's first slot never changes, so two histories have given out its id (forks.h). */
    if (g->shard && r.slot_lo != g->slot_lo) return;
    /* The sender is a member that an unsafe recovery has given up. */
    if (g->shard && g->shard->recovered_ms > r.recovered_ms && r.applied > paxos_chosen(g->px))
        return;
    if (handle_old_snapshot(g, p->id, &w, r.applied)) return;
    /* Reject a snapshot that is too old for the log to continue from. Also reject one instead of
     * queueing it when all installation slots are busy, because those installations may be waiting
     * for the sender's slots. */
    if (r.applied < paxos_chosen(g->px) || n->cluster.installing_count >= TRANSFERS_MAX)
        return send_ack(g, p->id, w.id, 0, WIRE_SNAP_REFUSED, (struct bytes){0});
    if (!paxos_installing(g->px)) group_install_begin(g);
    if (!paxos_installing(g->px)) return;
    struct installing *i = mem_zalloc(sizeof *i);
    i->group = g;
    i->from = p->id;
    i->id = w.id;
    i->position = r.applied;
    i->overlap = w.sequence;
    i->notice_lsn = log_notice(g, r.last_valid);
    i->received_at = i->began_at = n->now;
    buf_append_bytes(&i->header, w.bytes);
    list_init(&i->queue);
    ASSERT(!g->transfer.installing);
    g->transfer.installing = i;
    n->cluster.installing_count++;
    group_mark_active(g);
    group_log(n, g->id, GROUP_EVENT_TRANSFER,
              "receiving a snapshot of position %" PRIu64 " from node %u", r.applied, p->id);
    install_start(i);
}

void transfer_on_chunk(struct peer *p, struct bytes payload)
{
    struct node *n = p->node;
    struct wire_snap w;
    struct group *g = wire_get_snap(payload, &w) ? group_find(n, w.group) : NULL;
    struct installing *i = g ? g->transfer.installing : NULL;
    if (!i || i->id != w.id || i->from != p->id) return;
    i->unreadable |= w.status == WIRE_SNAP_UNREADABLE;
    i->cancelled |= w.status == WIRE_SNAP_REFUSED || i->unreadable;
    if (!i->begun || i->is_ending) return;
    i->received_at = n->now;
    /* a sign of life, or a gap for which the receiver later requests a resend */
    if (w.sequence != i->sequence + i->queued + i->busy + 1) return;
    /* the sender exceeded its window */
    if (i->queued_bytes > QUEUE_BYTES + WINDOW * (size_t)SNAPSHOT_CHUNK_MAX) return;
    budget_refresh(n);
    struct chunk *c = mem_zalloc(sizeof *c);
    c->bytes = buf_copy(w.bytes);
    list_push(&i->queue, &c->link);
    i->queued++;
    i->queued_bytes += c->bytes.size;
    install_next(i);
    if (i->queued_bytes < node_size_limit(i->group->node, QUEUE_BYTES)) send_progress(i);
}

/* ---- both sides ---- */

void transfer_describe_incoming(const struct group *g, struct wire_transfer *out)
{
    const struct installing *i = g->transfer.installing;
    if (!i) return repair_describe(g, out);
    out->from = i->from;
    out->percent = (uint8_t)i->percent;
    out->position = i->position;
    out->bytes = i->bytes;
    out->ms = (g->node->now - i->began_at) / MS;
}

struct wire_transfer transfer_progress(struct group *g, uint16_t node)
{
    struct node *n = g->node;
    struct wire_transfer t = {0};
    const struct group_peer *gp = group_peer(g, node);
    const struct sending *s = gp ? gp->sending : NULL;
    if (node == n->identity.node)
        transfer_describe_incoming(g, &t);
    else if (s)
        t = (struct wire_transfer){n->identity.node, (uint8_t)s->percent, s->position, s->bytes,
                                   (n->now - s->began_at) / MS};
    else if (gp && gp->transfer.from != n->identity.node && node_is_reachable(n, node))
        t = gp->transfer;
    return t;
}

bool transfer_is_sender(struct group *g, uint16_t node)
{
    for (int i = 0; i < g->config.count; i++) {
        uint16_t receiver = g->config.member[i].node;
        if (ring_group_is_target(&g->row, receiver) && transfer_progress(g, receiver).from == node)
            return true;
    }
    return false;
}

void transfer_end(struct group *g)
{
    for (int i = 0; i < GROUP_PEERS; i++) transfer_stop(g, &g->peer[i]);
    g->transfer.active = false;
    install_end(g);
}

/* The timeout is shorter if another leader could replace an unreachable sender. */
static bool install_timed_out(const struct installing *i, uint16_t leader)
{
    struct node *n = i->group->node;
    uint64_t patience = RETRY_AFTER + (i->received_at - i->began_at) / PATIENCE_DIVISOR;
    bool is_replaceable = leader && leader != i->from && !node_is_reachable(n, i->from);
    uint64_t timeout = is_replaceable && patience < PROGRESS_TIMEOUT ? patience : PROGRESS_TIMEOUT;
    return n->now > i->received_at + timeout;
}

/* Shows the sender that this node is alive. Once the sender is silent, also makes it resume. */
static void send_signal(struct installing *i)
{
    struct node *n = i->group->node;
    bool stalled =
        !i->busy && n->now >= i->received_at + STALLED_AFTER + node_allowance(n, i->from);
    bool working = (i->busy || !i->begun);
    if (n->now < i->signal_at || !(stalled || working)) return;
    i->signal_at = n->now + RETRY_AFTER;
    send_ack(i->group, i->from, i->id, 0, stalled ? WIRE_SNAP_STALLED : WIRE_SNAP_BUSY,
             (struct bytes){0});
}

static void install_tick(struct group *g)
{
    struct node *n = g->node;
    struct installing *i = g->transfer.installing;
    uint16_t leader = group_leader_node(g);
    if (i) install_start(i);
    i = g->transfer.installing;
    if (i && !i->busy && i->cancelled)
        install_abandon(i, i->unreadable ? "that node cannot read the next rows"
                                         : "that node has cancelled it or has restarted");
    else if (i && !i->busy && install_timed_out(i, leader))
        install_abandon(i, "that node has stopped sending");
    else if (i)
        return send_signal(i);
    if (g->transfer.installing) return;
    if (n->now < g->transfer.request_at || !leader || leader == n->identity.node) return;
    g->transfer.request_at = n->now + RETRY_AFTER;
    send_ack(g, leader, 0, 0, WIRE_SNAP_CONTINUE, (struct bytes){0});
}

/* This replica may have been the leader before a restart that was too quick for its followers to
 * notice. They normally learn of such a restart from its campaign. A replica that lacks
 * data does not campaign, so it must resign explicitly, or they would follow it forever. */
static void announce_not_leader(struct group *g)
{
    if (!g->node->lifecycle.active || paxos_leader(g->px) || g->node->now < g->transfer.resign_at)
        return;
    g->transfer.resign_at = g->node->now + BEGIN_EVERY;
    group_step(g, &(struct paxos_event){.type = PAXOS_EV_RESIGN});
}

void transfer_tick(struct group *g)
{
    if (g->transfer.installing || paxos_installing(g->px) || g->transfer.active)
        group_mark_active(g);
    if (paxos_installing(g->px) || group_lacks_data(g)) announce_not_leader(g);
    if (g->transfer.installing || paxos_installing(g->px)) install_tick(g);
    if (!g->transfer.active) return;
    g->transfer.active = false;
    for (int i = 0; i < GROUP_PEERS; i++) {
        struct group_peer *gp = &g->peer[i];
        if (!may_send(g)) gp->needs_snapshot = false;
        if (gp->node && (gp->needs_snapshot || gp->sending)) sender_tick(g, gp);
        if (gp->catch_up_check_at) catch_up_tick(g, gp);
        g->transfer.active |= gp->needs_snapshot || gp->sending || gp->catch_up_check_at;
    }
}

/* ---- invariants ---- */

static void check_installing(const struct installing *i)
{
    const struct group *g = i->group;
    ASSERT(g->px && paxos_installing(g->px));
    ASSERT(i->in ? !g->shard : !i->begun && !i->busy);
    ASSERT(!i->queued == list_empty(&i->queue));
    ASSERT(i->queued ? i->busy : !i->queued_bytes);
}

/* A slot that is counted but unused would be lost until the node restarts. */
void transfer_check_invariants(const struct node *n)
{
    uint32_t sending = 0, installing = 0;
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        if (g->transfer.installing) check_installing(g->transfer.installing);
        installing += g->transfer.installing != NULL;
        for (int k = 0; k < GROUP_PEERS && g->transfer.active; k++) {
            const struct sending *s = g->peer[k].sending;
            ASSERT(!s || (g->px && s->group == g && s->node == g->peer[k].node));
            sending += s != NULL;
        }
    }
    ASSERT(sending == n->cluster.sending_count && sending <= TRANSFERS_MAX);
    ASSERT(installing == n->cluster.installing_count && installing <= TRANSFERS_MAX);
}
