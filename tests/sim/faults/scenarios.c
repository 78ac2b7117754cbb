/* Fault scenarios with several steps. Each produces a sequence of events that independent random
 * faults would almost never produce. The comment on each scenario describes the situation that it
 * tests. A correct cluster survives all of them. */
#include "sim/faults/nemesis.h"

#define POLL_INTERVAL (10 * MILLISECOND)

/* ---- a follower forgets its lease grant ---- */

static void block_link_later(struct task *t)
{
    if (!t->n->s->faults_ended) nemesis_block_link_for(t->n, t->a, t->b, t->c * MICROSECOND);
}

static void restart_supporter(struct task *t)
{
    struct nemesis *n = t->n;
    struct member *m = &n->s->member[t->a];
    if (n->s->faults_ended || m->state != MEMBER_UP) return;
    member_kill(m, WORLD_EXIT);
    nemesis_restart(n, m, draw_ms(n, 0, 10));
}

/* Partitions the leader from all followers but one, and then restarts that follower, which loses
 * its memory of the lease that it granted. */
void inject_lease_amnesia(struct nemesis *n)
{
    struct sim *s = n->s;
    struct member *leader = nemesis_leader(n);
    if (!leader || nemesis_has_partition(n)) return;
    SIM_COUNT(s, lease_amnesia);
    uint32_t supporter = (leader->host + 1 + (uint32_t)draw(n, 0, s->nodes - 2)) % s->nodes;
    uint64_t time = nemesis_election_time(n);
    for (uint32_t i = 0; i < s->nodes; i++) {
        if (i == supporter || i == leader->host) continue;
        nemesis_block_link_for(n, i, leader->host, time);
        nemesis_block_link_for(n, leader->host, i, time);
    }
    uint64_t at = draw_ms(n, 1, s->knobs.timing.election_ms * 2ull);
    nemesis_after(n, at, restart_supporter, supporter, 0, 0);
    /* Also partitions the leader from that follower, so that it cannot renew the grant. */
    if (draw(n, 0, 1)) {
        uint64_t rest = time > at ? time - at : 1;
        nemesis_after(n, at, block_link_later, leader->host, supporter,
                      (uint32_t)(rest / MICROSECOND));
        nemesis_after(n, at, block_link_later, supporter, leader->host,
                      (uint32_t)(rest / MICROSECOND));
    }
}

/* ---- an erased disk ---- */

/* Crashes the up-to-date nodes as soon as the erased node participates in consensus, or once it is
 * clear that it will not. a: the erased host; hosts: the lagging ones; c: remaining
 * polls. */
static void crash_up_to_date_nodes(struct task *t)
{
    struct nemesis *n = t->n;
    const struct member *forgot = &n->s->member[t->a];
    bool takes_part = forgot->state == MEMBER_UP && node_is_active(forgot->node);
    if (n->s->faults_ended) return;
    if (t->c && !takes_part) {
        nemesis_after(n, 2 * MILLISECOND, crash_up_to_date_nodes, t->a, 0, t->c - 1)->hosts =
            t->hosts;
        return;
    }
    for (uint32_t i = 0; i < n->s->nodes; i++) {
        struct member *m = &n->s->member[i];
        if (i == t->a || node_set_has(t->hosts, i) || m->state != MEMBER_UP) continue;
        member_kill(m, WORLD_POWER);
        nemesis_restart(n, m, draw_ms(n, 1000, 4000));
    }
}

/* Cuts the power to all nodes and erases one disk. a: the host to erase; hosts: the lagging
 * ones. */
static void power_loss_with_format(struct task *t)
{
    struct nemesis *n = t->n;
    struct member *forgets = &n->s->member[t->a];
    if (n->s->faults_ended || forgets->state != MEMBER_UP || forgets->damaged ||
        !members_may_lose(n->s, forgets))
        return;
    SIM_COUNT(n->s, format);
    member_kill(forgets, WORLD_POWER);
    member_wipe(forgets);
    nemesis_restart(n, forgets, draw_ms(n, 1, 50));
    for (uint32_t i = 0; i < n->s->nodes; i++) {
        struct member *m = &n->s->member[i];
        if (m->state != MEMBER_UP) continue;
        member_kill(m, WORLD_POWER);
        nemesis_restart(n, m, draw_ms(n, 1, 50));
    }
    nemesis_after(n, 2 * MILLISECOND, crash_up_to_date_nodes, t->a, 0, 500)->hosts = t->hosts;
}

/* Makes a minority lag, then cuts the power and erases the disk of one up-to-date node. All nodes
 * restart at once, so that they must recognize the new disk from their durable state. The
 * up-to-date nodes can reach only the erased node, and then crash. If the erased node got its old
 * id, it and the lagging minority would form a majority that lacks the recently chosen entries. */
void inject_format(struct nemesis *n)
{
    struct sim *s = n->s;
    struct member *m = nemesis_victim(n);
    struct node_set lag = {0};
    uint32_t wanted = (s->nodes - 1) / 2;
    if (!m || m->joins || s->initial_nodes < 3) return;
    while ((uint32_t)node_set_count(lag) < wanted) {
        uint32_t i = (uint32_t)draw(n, 0, s->nodes - 1);
        if (i != m->host) node_set_add(&lag, i);
    }
    uint64_t time = draw_ms(n, 200, 1500);
    for (uint32_t i = 0; i < s->nodes; i++)
        for (uint32_t j = 0; j < s->nodes; j++) {
            bool forgets = i == m->host || j == m->host;
            if (node_set_has(lag, i) != node_set_has(lag, j))
                nemesis_block_link_for(n, i, j, forgets ? time : time + SECOND);
        }
    nemesis_after(n, time, power_loss_with_format, m->host, 0, 0)->hosts = lag;
}

/* ---- a stale log ---- */

/* Calls `each` for both directions of every link between `hosts` and the
 * other nodes. */
static void for_each_crossing_link(struct nemesis *n, struct node_set hosts,
                                   void (*each)(struct nemesis *, uint32_t, uint32_t))
{
    for (uint32_t i = 0; i < n->s->nodes; i++)
        for (uint32_t j = 0; j < n->s->nodes; j++)
            if (node_set_has(hosts, i) != node_set_has(hosts, j)) each(n, i, j);
}

static bool group_on(struct nemesis *n, uint32_t host, uint32_t group, struct node_group_view *v)
{
    const struct member *m = &n->s->member[host];
    return m->state == MEMBER_UP && member_group(m, group, v);
}

/* Returns the host that runs this replica with a complete state, or UINT32_MAX if there is none. */
static uint32_t host_of(struct nemesis *n, uint32_t group, const struct paxos_member *p,
                        struct node_group_view *v)
{
    for (uint32_t i = 0; i < n->s->nodes; i++)
        if (n->s->member[i].id == p->node && group_on(n, i, group, v) && v->replica == p->replica &&
            !v->installing && v->chosen)
            return i;
    return UINT32_MAX;
}

static void stale_ends(struct task *t)
{
    for_each_crossing_link(t->n, t->n->stale.final_partition, nemesis_unblock_link);
    t->n->stale.active = false;
}

/* A learner fetches entries only from a leader. If the laggard is a learner, returns one more
 * voter, which will be paused so that the old leader wins the election. Otherwise returns the old
 * leader. */
static uint32_t pick_extra_voter(struct nemesis *n, const struct node_group_view *v)
{
    const struct stale_log_scenario *f = &n->stale;
    struct node_group_view its;
    for (int i = 0; i < v->config.count && f->laggard_is_learner; i++) {
        uint32_t host = host_of(n, f->group, &v->config.member[i], &its);
        if (host == UINT32_MAX || host == f->leader || host == f->laggard || its.is_leader)
            continue;
        return host;
    }
    return f->leader;
}

static void stale_isolate_pair(struct nemesis *n, const struct node_group_view *v)
{
    struct stale_log_scenario *f = &n->stale;
    uint64_t both = (n->s->knobs.timing.lease_ms + n->s->knobs.timing.election_ms) * MILLISECOND;
    uint32_t third = pick_extra_voter(n, v);
    SIM_COUNT(n->s, stale_log_snapshots);
    f->final_partition = host_set_with(host_set_with(node_set_of(f->leader), f->laggard), third);
    for_each_crossing_link(n, f->final_partition, nemesis_block_link);
    for_each_crossing_link(n, node_set_of(f->laggard), nemesis_unblock_link);
    if (third != f->leader) world_pause(n->s->w, third, 2 * both);
    nemesis_after(n, 5 * both, stale_ends, 0, 0, 0);
}

static void stale_abort(struct nemesis *n)
{
    for_each_crossing_link(n, node_set_of(n->stale.laggard), nemesis_unblock_link);
    n->stale.active = false;
}

/* The old leader is connected again. Waits until it has caught up by a snapshot. c: remaining
 * polls. */
static void stale_await_snapshot(struct task *t)
{
    struct nemesis *n = t->n;
    struct stale_log_scenario *f = &n->stale;
    struct node_group_view v;
    bool running = group_on(n, f->leader, f->group, &v);
    if (n->s->faults_ended || !t->c)
        stale_abort(n);
    else if (running && !v.installing && v.chosen + 1 >= f->first)
        stale_isolate_pair(n, &v);
    else
        nemesis_after(n, POLL_INTERVAL, stale_await_snapshot, 0, 0, t->c - 1);
}

/* Waits until the new leader has truncated the entries that the old leader lacks, and then
 * reconnects the old leader. c: remaining polls. */
static void stale_await_truncation(struct task *t)
{
    struct nemesis *n = t->n;
    struct stale_log_scenario *f = &n->stale;
    struct node_group_view v;
    for (uint32_t i = 0; i < n->s->nodes; i++)
        if (i != f->leader && group_on(n, i, f->group, &v) && v.is_leader && v.log_first > f->first)
            f->first = v.log_first;
    bool outrun = f->first > f->chosen + 1, goes_on = !n->s->faults_ended && t->c;
    if (goes_on && !outrun) {
        nemesis_after(n, POLL_INTERVAL, stale_await_truncation, 0, 0, t->c - 1);
        return;
    }
    for_each_crossing_link(n, node_set_of(f->leader), nemesis_unblock_link);
    if (goes_on)
        nemesis_after(n, POLL_INTERVAL, stale_await_snapshot, 0, 0, 300);
    else
        stale_abort(n);
}

/* The leader can receive but not send. Waits until it has accepted an entry that no other replica
 * has, and then isolates it completely. c: remaining polls. */
static void stale_await_lone_accept(struct task *t)
{
    struct nemesis *n = t->n;
    struct stale_log_scenario *f = &n->stale;
    struct node_group_view v;
    bool running = group_on(n, f->leader, f->group, &v), alone = running && v.accepted > v.chosen;
    if (!n->s->faults_ended && !alone && t->c) {
        nemesis_after(n, MILLISECOND, stale_await_lone_accept, 0, 0, t->c - 1);
        return;
    }
    for (uint32_t i = 0; i < n->s->nodes; i++) nemesis_block_link(n, i, f->leader);
    f->chosen = running ? v.chosen : 0;
    struct task next = {.n = n, .c = alone ? 400 : 0};
    stale_await_truncation(&next);
}

/* Chooses the roles for the scenario: `leader` must be serving the group, and the group must keep a
 * quorum without both it and the laggard. Returns false if that is impossible. */
static bool stale_choose_roles(struct nemesis *n, uint32_t group, uint32_t leader)
{
    struct node_group_view v, its;
    uint32_t voters = 0, up = 0;
    if (!group_on(n, leader, group, &v) || !v.serving) return false;
    for (int i = 0; i < v.config.count; i++) {
        bool votes = v.config.member[i].role != PAXOS_LEARNER;
        voters += votes;
        up += votes && host_of(n, group, &v.config.member[i], &its) != UINT32_MAX;
    }
    for (int i = 0; i < v.config.count; i++) {
        bool learns = v.config.member[i].role == PAXOS_LEARNER;
        uint32_t host = host_of(n, group, &v.config.member[i], &its);
        if (host == leader || host == UINT32_MAX || up - 1 - !learns <= voters / 2) continue;
        n->stale = (struct stale_log_scenario){.active = true,
                                               .laggard_is_learner = learns,
                                               .group = group,
                                               .leader = leader,
                                               .laggard = host};
        return true;
    }
    return false;
}

/* Looks for a group that suits the scenario and starts it there. c: remaining polls. */
static void stale_begins(struct task *t)
{
    struct nemesis *n = t->n;
    struct sim *s = n->s;
    bool roles_chosen = false;
    if (s->faults_ended || n->stale.active) return;
    for (uint32_t g = 0; g < s->groups && !roles_chosen; g++)
        for (uint32_t i = 0; i < s->nodes && !roles_chosen; i++)
            roles_chosen = stale_choose_roles(n, g, i);
    if (roles_chosen) {
        SIM_COUNT(s, stale_log);
        for_each_crossing_link(n, node_set_of(n->stale.laggard), nemesis_block_link);
        for (uint32_t i = 0; i < s->nodes; i++) nemesis_block_link(n, n->stale.leader, i);
        nemesis_after(n, MILLISECOND, stale_await_lone_accept, 0, 0, s->knobs.timing.election_ms);
    } else if (t->c) {
        nemesis_after(n, POLL_INTERVAL, stale_begins, 0, 0, t->c - 1);
    }
}

/* Tests that a replica never serves stale log entries from below an installed snapshot. A
 * partitioned leader accepts an entry that is never chosen, and later skips that position by
 * installing a snapshot. A lagging replica that was partitioned all along is then connected only to
 * the old leader, or to just enough others for it to lead. The laggard must not receive the
 * unchosen entry. The scenario needs a group that can spare two members (five voters, or three
 * voters and a learner) and a log short enough to force a snapshot. */
void inject_stale_log(struct nemesis *n)
{
    if (!n->stale.active && n->s->knobs.wal_segment_bytes <= SIM_SEGMENT_SHORT)
        nemesis_after(n, 0, stale_begins, 0, 0, 300);
}

/* ---- entries that survive only on a witness ---- */

static void last_copy_lost(struct task *t)
{
    struct nemesis *n = t->n;
    struct member *m = &n->s->member[t->a];
    if (n->s->faults_ended || m->state != MEMBER_UP || m->damaged || !members_may_lose(n->s, m))
        return;
    SIM_COUNT(n->s, witness_last_copies);
    member_kill(m, WORLD_POWER);
    member_wipe(m);
    nemesis_restart(n, m, draw_ms(n, 20, 3000));
}

/* Picks two running data replicas of a random group with a witness. Returns false if the chosen
 * group has no such pair. */
static bool pick_data_members(struct nemesis *n, struct member **first, struct member **second)
{
    struct sim *s = n->s;
    const struct paxos_config *c =
        members_newest_config(s, (uint32_t)draw(n, 0, s->groups - 1), NULL);
    uint16_t data[2] = {0};
    bool witness = false;
    for (int i = 0; c && i < c->count; i++) {
        witness |= c->member[i].role == PAXOS_WITNESS;
        if (c->member[i].role == PAXOS_VOTER) data[data[0] != 0] = c->member[i].node;
    }
    bool swap = draw(n, 0, 1);
    *first = *second = NULL;
    for (uint32_t i = 0; i < s->nodes; i++) {
        if (s->member[i].state != MEMBER_UP) continue;
        if (s->member[i].id == data[swap]) *first = &s->member[i];
        if (s->member[i].id == data[!swap]) *second = &s->member[i];
    }
    return witness && *first && *second;
}

/* Tests the purpose of a witness. One data replica is down, too briefly to be declared dead, while
 * the other continues with the witness. Then the second replica's disk is replaced and the first
 * one returns, so the latest entries exist only in the witness's log. */
void inject_last_copy(struct nemesis *n)
{
    struct member *stays, *absent;
    if (!pick_data_members(n, &stays, &absent)) return;
    uint64_t time = draw_ms(n, 100, 2500);
    member_kill(absent, WORLD_EXIT);
    nemesis_restart(n, absent, time + draw_ms(n, 0, 100));
    nemesis_after(n, time, last_copy_lost, stays->host, 0, 0);
}
