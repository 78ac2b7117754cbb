/* Detects nodes whose disk was rolled back to an older copy or has lost writes
 * (docs/internals/paxos.md, P20).
 *
 * Before a node talks to a peer, it stores the peer's current incarnation on disk. It can therefore
 * recognize a peer that has forgotten an incarnation, and it rejects that peer. A rejected node
 * stops participating. If its groups can continue without it, its data is set aside and it rejoins
 * as a new, empty node. Both sides store the rejection, so that no restart ends it.
 *
 * A rejection comes too late if the node's groups have already gone on with its votes, and depend
 * on them. The peer then admits the node, and the replicas compare their histories (P23). */
#include "node/cluster/cluster.h"
#include "node/core/event_log.h"
#include "node/core/rtt.h"
#include "base/assert.h"
#include "base/mem.h"

#include <stdio.h>

#define AHEAD_EXCESS_MS_MAX 60000       /* of the saved data_ahead_ms over the true one */
#define ECHO_AGE_MAX        (2000 * MS) /* a connected peer echoes a heartbeat more often */
#define VERSION_GOES_ON     28          /* the first cluster version with wire_hello.has_gone_on */

static struct identity_claim claim_of(const struct wire_hello *h)
{
    return (struct identity_claim){h->node, h->incarnation, h->history.id, h->wal_end};
}

bool rollback_detect(const struct node *n, const struct peer *p, const struct wire_hello *h)
{
    if (!h->history.id[0]) return true;
    struct identity_claim claim = claim_of(h);
    return !h->has_gone_on && !identity_admits(&n->identity, &claim, p->wal_synced);
}

bool rollback_may_check(const struct node *n, const struct peer *p, const struct wire_hello *h)
{
    struct identity_claim claim = claim_of(h);
    return !h->history.id[0] || identity_is_reached(&n->identity, &claim, p->claims.reached_run);
}

/* ---- recording peers ---- */

/* A peer's rejection of this node. */
struct rejection {
    uint16_t by; /* 0: none */
    bool replaceable;
    char text[200];
};

struct identity_write {
    struct io_work work;
    struct node *node;
    struct io *io;
    struct identity identity;
    int error;
    struct rejection waiting; /* arrived during the write */
};

static void identity_write_start(struct node *n);
static void stop_rolled_back(struct node *n, const struct rejection *r);

static void identity_write_run(void *ctx)
{
    struct identity_write *w = ctx;
    w->error = identity_save(w->io, &w->identity);
}

static void identity_write_done(void *ctx)
{
    struct identity_write *w = ctx;
    struct node *n = w->node;
    int error = w->error;
    struct rejection waiting = w->waiting;
    node_begin_event(n);
    rollback_free(n);
    if (error)
        node_fatal(n,
                   "cannot write the identity file: %s; this node is stopping; check the data "
                   "directory's disk and restart it",
                   strerror(-error));
    else if (waiting.by)
        stop_rolled_back(n, &waiting);
    else if (n->cluster.identity_dirty)
        identity_write_start(n);
    else
        peers_on_records_durable(n);
}

static void identity_write_start(struct node *n)
{
    ASSERT(!n->cluster.identity_write);
    struct identity_write *w = n->cluster.identity_write = mem_alloc(sizeof *w);
    *w = (struct identity_write){
        .work = {.run = identity_write_run, .done = identity_write_done, .ctx = w},
        .node = n,
        .io = n->io,
        .identity = n->identity};
    n->identity.sequence++; /* identity_save increments the copy's sequence too */
    n->cluster.identity_dirty = false;
    io_work(n->io, &w->work);
}

void identity_save_async(struct node *n)
{
    if (n->cluster.identity_write)
        n->cluster.identity_dirty = true;
    else
        identity_write_start(n);
}

/* The difference shrinks steadily. A saved value that is too high only makes data expire late, so
 * it is renewed rarely. */
void identity_save_data_ahead(struct node *n)
{
    if (n->clock.set_at_ms == CLOCK_NOT_SET_YET || !n->commit_clock.expiry_ms ||
        node_doubts_clock(n))
        return;
    int64_t ahead_ms = node_expiry_ms(n) - n->wall_ms;
    if (ahead_ms <= VIEW_TIME_AHEAD_MS_MAX) ahead_ms = 0;
    int64_t excess_ms = n->identity.data_ahead_ms - ahead_ms;
    if (excess_ms >= -CLOCK_STEP_MS && excess_ms <= (ahead_ms ? AHEAD_EXCESS_MS_MAX : 0)) return;
    n->identity.data_ahead_ms = ahead_ms;
    identity_save_async(n);
}

bool identity_save_or_stop(struct node *n)
{
    int error = identity_save(n->io, &n->identity);
    if (error)
        node_fatal(n,
                   "cannot write the identity file: %s; this node is stopping; check the data "
                   "directory's disk and restart it",
                   strerror(-error));
    return !error;
}

void rollback_free(struct node *n)
{
    mem_free(n->cluster.identity_write);
    n->cluster.identity_write = NULL;
}

bool rollback_records_durable(const struct node *n)
{
    return !n->cluster.identity_write;
}

void rollback_record_peer(struct node *n, const struct peer *p, const struct wire_hello *h,
                          uint64_t disk)
{
    struct identity *id = &n->identity;
    struct identity_claim claim = claim_of(h);
    /* the cluster map records the disks of nodes that joined */
    bool new_disk = p->id <= id->node_count && disk != h->disk;
    if (new_disk) id->disks[p->id] = h->disk;
    if (identity_note_admission(id, &claim) || new_disk) identity_save_async(n);
}

/* ---- rejecting a peer ---- */

/* Returns true if every group of which node `id` is a member is served by another reachable node,
 * as far as this node knows. */
static bool is_replaceable(struct node *n, uint16_t id)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        uint16_t leader = availability_serving_node(g);
        if (g->row.state != RING_GROUP_SERVING || paxos_config_member(&g->row.config, id) < 0)
            continue;
        if (!leader || leader == id) return false;
    }
    return n->lifecycle.active && n->ring.epoch;
}

void rollback_reject_peer(struct node *n, struct io_conn *c, struct peer *p,
                          const struct wire_hello *h)
{
    char text[200];
    struct identity_claim claim = claim_of(h);
    if (identity_note_rejection(&n->identity, &claim, p->wal_synced)) identity_save_async(n);
    bool replaceable = is_replaceable(n, p->id);
    snprintf(text, sizeof text,
             "node %u has lost acknowledged writes: its disk was restored from an old copy or is "
             "faulty",
             p->id);
    refusal_put(io_conn_out(c), replaceable ? REFUSAL_DISPENSABLE : REFUSAL_ROLLED_BACK, text);
    peer_warn(p,
              replaceable ? "connection rejected because that node's disk was rolled back; it will "
                            "discard its data and rejoin as a new node"
                          : "connection rejected because that node's disk was rolled back; some of "
                            "its groups have no leader, so bring their other nodes back online",
              c->peer);
}

/* ---- being rejected ---- */

/* Writes the addresses of the known peers as a comma-separated list, in the format of --seeds. */
static void list_peers(const struct node *n, char *out, size_t size)
{
    size_t at = 0;
    out[0] = 0;
    NODE_FOR_EACH (n, i) {
        const struct peer *p = node_peer(n, i);
        size_t more = p ? strlen(p->address) : 0;
        if (!more || node_replacement(n, i) || at + more + 2 > size) continue;
        at += (size_t)snprintf(out + at, size - at, "%s%s", at ? "," : "", p->address);
    }
}

/* A group's only voter may have acknowledged writes since its disk was set back, also in an earlier
 * run. The file makes doctor report that. A failure to create it costs only the report. */
static void mark_if_only_voter(struct node *n)
{
    struct io_file *file = nullptr;
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        if (!g->px || !paxos_is_voter(g->px) || paxos_quorum_prepare(&g->config) > 1) continue;
        if (!io_file_open(n->io, NODE_ONLY_VOTER_FILE, IO_BLOCK, &file)) io_file_close(n->io, file);
        return;
    }
}

/* This node has lost promises and accepted entries, so it must not vote again, even after a
 * restart. */
static void stop_rolled_back(struct node *n, const struct rejection *r)
{
    struct identity *id = &n->identity;
    if (n->cluster.identity_write) {
        n->cluster.identity_write->waiting = *r;
        return;
    }
    mark_if_only_voter(n);
    id->rolled_back = true;
    if (r->replaceable) list_peers(n, id->join, sizeof id->join);
    if (identity_save_or_stop(n))
        node_restart(n,
                     r->replaceable
                         ? "the data of this node is set aside, and it restarts to rejoin as a "
                           "new, empty node, because node %u reports: %s"
                         : "this node starts again, and waits without voting until its groups have "
                           "leaders on other nodes, because node %u reports: %s",
                     r->by, r->text);
}

void rollback_set_aside(struct node *n, const char *join, const char *reason)
{
    struct identity *id = &n->identity;
    if (n->cluster.identity_write) return;
    id->rolled_back = true;
    snprintf(id->join, sizeof id->join, "%s", join);
    if (identity_save_or_stop(n))
        node_restart(n,
                     "this node's data directory is set aside, because %s; the node restarts to "
                     "join through %s",
                     reason, id->join);
}

/* Returns the voters that have echoed a heartbeat sent after `since`, less the other voters. This
 * node counts among the former. */
static int vote_margin(const struct group *g, uint64_t since)
{
    int margin = 0;
    for (const struct paxos_member *m = g->config.member; m < g->config.member + g->config.count;
         m++) {
        const struct peer *p = node_peer(g->node, m->node);
        bool is_present = m->replica == g->replica || (p && p->state_valid_at > since);
        if (m->role != PAXOS_LEARNER) margin += is_present ? 1 : -1;
    }
    return margin;
}

/* Returns true if each group in which this node votes has had a leader in this run, and has a
 * majority of nodes that accept this one, and if some group has none without it. */
static bool is_relied_on(const struct node *n, uint64_t since)
{
    bool is_needed = false;
    if (!n->lifecycle.active || node_cluster_version(n) < VERSION_GOES_ON) return false;
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        int at = g->px ? paxos_config_member(&g->config, n->identity.node) : -1;
        if (at < 0 || g->config.member[at].role == PAXOS_LEARNER) continue;
        int margin = vote_margin(g, since);
        if (margin <= 0 || !paxos_was_led(g->px)) return false;
        is_needed |= margin <= 2 && g->config.count > 1;
    }
    return is_needed;
}

/* The echoes must follow the rejection, because a process that was restored together with its
 * memory believes that it still has its peers. */
bool rollback_has_gone_on(struct node *n, uint16_t to)
{
    const struct peer *p = node_peer(n, to);
    return p && p->rejected_at > p->report_at && is_relied_on(n, p->rejected_at);
}

static bool outlasts_rejection(struct node *n, struct peer *p)
{
    uint64_t age_max = ECHO_AGE_MAX + node_cluster_allowance(n);
    if (!is_relied_on(n, u64_max(p->state_valid_at, n->now - u64_min(n->now, age_max))))
        return false;
    if (p->rejected_at > p->report_at) return true;
    p->rejected_at = n->now;
    node_log_event(n, LOG_LEVEL_ERROR, "disk",
                   "node %u reports that this node's disk was rolled back, but a majority has "
                   "already gone on with it; run `synod doctor`, and check the disk",
                   p->id);
    return true;
}

bool rollback_on_rejected(struct node *n, struct peer *p, const struct refusal *why)
{
    bool replaceable = why->code == REFUSAL_DISPENSABLE;
    if (!replaceable && why->code != REFUSAL_ROLLED_BACK) return false;
    if (outlasts_rejection(n, p)) return true;
    struct rejection r = {.by = p->id, .replaceable = replaceable};
    snprintf(r.text, sizeof r.text, "%.*s", (int)sizeof r.text - 1, why->text);
    if (n->identity.rolled_back && !replaceable)
        peer_warn(p, r.text, p->address);
    else
        stop_rolled_back(n, &r);
    return true;
}
