#include "sim/checkers/failover.h"

#include "node/core/evaluation.h"
#include "sim/checkers/majority.h"
#include "node/core/core.h"
#include "node/router/deadline.h"

/* An earlier fault may leave a dead connection, or a replica that lacks recent entries. */
#define RECOVERY_NS (2500 * MILLISECOND)

/* Adds the hosts without which the group would lack a majority of usable replicas. Unlike
 * majority_holds_group, this counts a replica that is yet to learn of a move. */
static void add_needed_hosts(struct sim *s, uint32_t group, struct node_set *needed)
{
    const struct paxos_config *c = members_newest_config(s, group, NULL);
    struct node_group_view v;
    struct node_set usable = {0};
    int voters = 0;
    if (!c) return;
    for (const struct paxos_member *m = c->member; m < c->member + c->count; m++) {
        if (m->role == PAXOS_LEARNER) continue;
        voters++;
        for (uint32_t i = 0; i < s->nodes; i++) {
            if (s->member[i].id != m->node || s->member[i].state != MEMBER_UP) continue;
            /* The child of a split opens a moment later on some nodes. */
            if (!member_group(&s->member[i], group, &v) || !(v.installing || v.suspect))
                node_set_add(&usable, i);
        }
    }
    int spare = node_set_count(usable) - voters / 2 - 1;
    if (spare <= 0) *needed = node_set_union(*needed, spare ? node_set_all() : usable);
}

void failover_sample(struct sim *s)
{
    struct node_set members = {0}, needed = {0};
    uint32_t starts = 0;
    for (uint32_t i = 0; i < s->nodes; i++) {
        if (s->member[i].state != MEMBER_IDLE && s->member[i].id) node_set_add(&members, i);
        starts += s->member[i].start_count;
    }
    bool is_healthy = majority_is_connected(s, members);
    for (uint32_t g = 0; g < s->groups; g++) add_needed_hosts(s, g, &needed);
    for (uint32_t i = 0; i < s->nodes; i++) {
        struct member *m = &s->member[i];
        struct node_set others = members;
        node_set_remove(&others, i);
        bool is_cut_off = !is_healthy && majority_is_connected(s, others);
        if (node_set_has(needed, i) || m->other_starts != starts - m->start_count ||
            !(is_healthy || is_cut_off))
            m->needed_at = world_now(s->w);
        m->other_starts = starts - m->start_count;
        if (is_cut_off && !m->is_cut_off) m->cut_off_at = world_now(s->w);
        m->is_cut_off = is_cut_off;
    }
}

bool failover_is_covered(const struct member *m, uint64_t age_ns)
{
    return m->needed_at + age_ns + RECOVERY_NS <= world_now(m->s->w);
}

static bool is_caused_by_failover(enum failure why)
{
    return why == FAILURE_LEADER_LOST || why == FAILURE_LEADER_CHANGED ||
           why == FAILURE_TIMEOUT_WRITE || why == FAILURE_COMMIT_LEADER_LOST ||
           why == FAILURE_COMMIT_TIMEOUT || why == FAILURE_OVERTAKEN;
}

/* The queue of the overload workload's hot keys can take most of a command's time. G36 allows an
 * unknown outcome if the deadline then falls into the failover of `m`. */
static bool has_queued_until_failover(const struct member *m, const struct node_failure *f)
{
    const struct sim *s = m->s;
    uint64_t failover_ns = (s->knobs.timing.lease_ms + s->knobs.timing.election_ms) * MILLISECOND;
    return s->overload && f->age_ns >= DEADLINE_BUDGET_NS &&
           world_now(s->w) - m->cut_off_at < failover_ns;
}

void failover_on_failure(void *member, const struct node_failure *f)
{
    struct member *m = member;
    struct sim *s = m->s;
    if (!is_caused_by_failover(f->why) || !m->id) return;
    for (uint32_t i = 0; i < s->nodes; i++) {
        if (i == m->host || !failover_is_covered(&s->member[i], f->age_ns)) continue;
        if (has_queued_until_failover(&s->member[i], f)) return;
        return sim_fail(s, SIM_LIVENESS,
                        "node %u failed a client's %s after %u ms, although at most node %u had "
                        "faults: %s",
                        m->host + 1, f->command, (unsigned)(f->age_ns / MILLISECOND), i + 1,
                        failure_text(f->why));
    }
    SIM_COUNT(s, errors_after_two_faults);
}

void failover_on_exit(const struct member *m)
{
    if (!m->node) return;
    m->s->result->cover.replies_recovered += m->node->stats.replies_recovered;
    m->s->result->cover.writes_resent += m->node->stats.writes_resent;
}
