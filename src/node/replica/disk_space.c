#include "node/replica/disk_space.h"
#include "node/core/event_log.h"
#include "node/replica/replica.h"

#define LAG_INTERVAL (1500 * MS) /* longer than the interval between STATE frames */
/* A flush or a compaction of the WAL ends a passing shortage within this time. */
#define DELETES_WAIT_MAX (2000 * MS)

/* ---- changes of a node's state ---- */

void disk_space_peer_changed(struct node *n)
{
    n->wal_status.any_full = n->wal_status.full;
    NODE_FOR_EACH (n, i) {
        const struct peer *p = node_peer(n, i);
        n->wal_status.any_full |= p && p->report.wal_space != WAL_SPACE_OK;
    }
    if (!n->wal_status.any_full) n->wal_status.script_bytes = 0;
    n->wal_status.changed = true;
    node_schedule_tick(n, 0);
}

void disk_space_update(struct node *n)
{
    enum wal_space_state space = wal_space_state(n->wal);
    if (space == n->wal_status.space) return;
    bool full = space != WAL_SPACE_OK;
    if (full != n->wal_status.full)
        node_log_event(
            n, full ? LOG_LEVEL_ERROR : LOG_LEVEL_INFO, "disk",
            full ? "this node's disk is nearly full: writes are rejected until there is free "
                   "space; enlarge the disk, or delete data unless this is a standby"
                 : "this node's disk has free space again: writes are accepted");
    n->wal_status.space = (uint8_t)space;
    n->wal_status.full = full;
    disk_space_peer_changed(n);
    node_send_state_now(n);
}

/* ---- the state of a group ---- */

enum wal_space_state disk_space_of_node(const struct node *n, uint16_t id)
{
    if (id == n->identity.node) return n->wal_status.space;
    const struct peer *p = node_peer(n, id);
    return p ? p->report.wal_space : WAL_SPACE_OK;
}

void disk_space_tick(struct group *g)
{
    struct group_progress *p = &g->progress;
    uint64_t now = g->node->now;
    if (!group_delays_deletes(g))
        p->deletes_fail_at = 0;
    else if (!p->deletes_fail_at)
        p->deletes_fail_at = now + DELETES_WAIT_MAX;
    if (p->deletes_fail_at > now) group_schedule_tick(g, p->deletes_fail_at);
    if (now - p->sampled_at < LAG_INTERVAL) return;
    p->older = p->newer;
    p->newer = paxos_chosen(g->px);
    p->sampled_at = now;
}

/* Returns true if the member lacks entries that the local replica had LAG_INTERVAL ago. Its free
 * space is then of no use to the group, and may not suffice to catch up. A leader must notice this
 * sooner, because a bulk load fills the other members' reserves within that time. */
static bool is_behind(const struct group *g, const struct paxos_member *m)
{
    const struct node *n = g->node;
    const struct group_progress *p = &g->progress;
    const struct group_peer *gp = g->peer;
    while (gp < g->peer + GROUP_PEERS && gp->node != m->node) gp++;
    if (!g->px || gp == g->peer + GROUP_PEERS) return false;
    uint64_t has = gp->applied;
    if (g->leading) {
        if (paxos_match(g->px, m->replica) > has) has = paxos_match(g->px, m->replica);
        uint64_t first = wal_first(n->wal, g->id);
        bool far = has < paxos_chosen(g->px) &&
                   (!first || has + 1 < first ||
                    wal_bytes_since(n->wal, g->id, has + 1) > n->config.wal_segment_bytes);
        if (far) return true;
    }
    return has < (n->now - p->sampled_at < LAG_INTERVAL ? p->older : p->newer);
}

/* Finds the best state that a majority of reachable members has, without the node `omitted`.
 * Returns false if there is no such majority. */
static bool majority_space(const struct group *g, uint16_t omitted, enum wal_space_state *out)
{
    uint64_t merit[PAXOS_MEMBERS_MAX];
    for (int i = 0; i < g->config.count; i++) {
        uint16_t node = g->config.member[i].node;
        enum wal_space_state space =
            is_behind(g, &g->config.member[i]) ? WAL_SPACE_NONE : disk_space_of_node(g->node, node);
        bool counts = node != omitted && group_member_is_reachable(g, node);
        merit[i] = counts ? WAL_SPACE_NONE + 1 - space : 0;
    }
    uint64_t best = paxos_quorum_value(&g->config, merit, paxos_quorum_accept(&g->config));
    if (best) *out = (enum wal_space_state)(WAL_SPACE_NONE + 1 - best);
    return best != 0;
}

/* Returns true if further deletes would leave behind a member that has kept up so far. The group
 * could then not survive the failure of another one. */
static bool has_scarce_member(const struct group *g)
{
    for (int i = 0; i < g->config.count; i++) {
        const struct paxos_member *m = &g->config.member[i];
        const struct peer *p = node_peer(g->node, m->node);
        if (p && m->role != PAXOS_LEARNER && node_is_reachable(g->node, m->node) &&
            p->report.wal_space >= WAL_SPACE_SCARCE && p->report.wal_space != WAL_SPACE_NONE &&
            !p->report.catching_up)
            return true;
    }
    return false;
}

static bool has_full_member(const struct group *g)
{
    for (int i = 0; i < g->config.count; i++) {
        uint16_t node = g->config.member[i].node;
        if (disk_space_of_node(g->node, node) != WAL_SPACE_OK && group_member_is_reachable(g, node))
            return true;
    }
    return false;
}

enum wal_space_state disk_space_of_members(const struct group *g)
{
    if (!has_full_member(g)) return WAL_SPACE_OK;
    uint16_t leader_node = g->leading ? g->node->identity.node : group_leader_node(g);
    enum wal_space_state leader = disk_space_of_node(g->node, leader_node), majority;
    if (!majority_space(g, 0, &majority)) return leader;
    if (majority == WAL_SPACE_RESERVE && has_scarce_member(g)) majority = WAL_SPACE_SCARCE;
    return majority > leader ? majority : leader;
}

bool disk_space_allows_split(struct node *n, const struct paxos_config *c)
{
    for (const struct paxos_member *m = c->member; m < c->member + c->count; m++)
        if (disk_space_of_node(n, m->node) > WAL_SPACE_LOW && node_is_reachable(n, m->node))
            return false;
    return true;
}

enum failure group_disk_full_failure(const struct group *g)
{
    return group_rejects_deletes(g) ? FAILURE_LOG_FULL : FAILURE_DISK_FULL;
}

bool disk_space_favours(const struct node *n, uint16_t peer)
{
    const struct peer *p = node_peer(n, peer);
    return p && n->wal_status.space >= WAL_SPACE_SCARCE && p->report.wal_space < WAL_SPACE_SCARCE &&
           !p->report.catching_up && !p->report.partitioned && !p->report.stopping;
}

/* ---- a follower's preallocated space ---- */

/* Returns true if this follower should leave the entries to the other members. A follower that is
 * far behind must not use up its space in a vain attempt to catch up. */
static bool is_dispensable(const struct group *g, const struct paxos_message *m, uint16_t leader,
                           uint64_t bytes)
{
    const struct node *n = g->node;
    enum wal_space_state own = n->wal_status.space, others;
    /* A partitioned leader may not reach the members that this node reaches. */
    if (!majority_space(g, n->identity.node, &others) || node_peer(n, leader)->report.partitioned)
        return false;
    if (others == WAL_SPACE_LOW) others = WAL_SPACE_RESERVE; /* few entries arrive in that state */
    if (others != own) return others < own;
    return m->entries[0].position <= m->chosen && !wal_can_store(n->wal, bytes, WAL_USE_CATCH_UP);
}

bool group_has_space_for(const struct group *g, const struct paxos_message *m, uint16_t from)
{
    const struct node *n = g->node;
    if (n->wal_status.space < WAL_SPACE_RESERVE || !m->entry_count) return true;
    if (m->type == PAXOS_PROMISE) return true; /* it only informs a candidate */
    uint64_t bytes = 0;
    bool has_data = false;
    for (uint32_t i = 0; i < m->entry_count; i++) {
        bytes += m->entries[i].size;
        has_data |= m->entries[i].kind == PAXOS_DATA;
    }
    if (has_data && is_dispensable(g, m, from, bytes)) return false;
    return wal_can_store(n->wal, bytes, has_data ? WAL_USE_DATA : WAL_USE_ELECTION);
}
