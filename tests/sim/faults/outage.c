/* A partition that outlasts the bound of the progress check (checkers/progress.h). Other faults are
 * too short and too frequent for that check to fail, so none begins during this one. If possible,
 * the partition takes the majority from one group while another group keeps it, and begins while a
 * transaction of both groups commits. Sometimes the nodes are frozen instead of cut off, or only
 * single links break, so that no node reaches all others. */
#include "node/replica/replica.h"
#include "sim/checkers/majority.h"
#include "sim/checkers/progress.h"
#include "sim/faults/nemesis.h"

#define VARIED_NODES_MAX 11     /* the search for a cut tries all subsets of this many nodes */
#define AIM_TIMEOUT      SECOND /* the wait for a commit */
#define RELAY_GRACE      (2 * SECOND) /* a probe may wait for the rest of the time to connect */
#define OVERTIME         (3 * SECOND) /* beyond the bound; earlier faults end during this time */

/* Rates the loss of the nodes in `cut` for the groups in the mask `groups` (sim_group_bit): 0 if no
 * group keeps its majority, 1 if all do, and more if only some do. */
static uint32_t rate_cut(struct sim *s, struct node_set cut, uint64_t groups)
{
    struct node_set all = host_set_below(s->nodes), left = node_set_minus(all, cut);
    bool kept = false, lost = false;
    for (uint32_t g = 0; g < s->groups; g++) {
        if (!(groups & sim_group_bit(s, g)) || !majority_holds_group(s, all, g)) continue;
        *(majority_holds_group(s, left, g) ? &kept : &lost) = true;
    }
    /* splits and merges continue only with group 0 */
    bool reshapes = majority_holds_group(s, left, sim_group_find(s, 0));
    return !kept ? 0 : !lost ? 1 : 2 + reshapes;
}

/* Returns a set of running nodes to cut off, or none if every such set would stop all groups. */
static struct node_set draw_cut(struct nemesis *n, uint64_t groups)
{
    struct sim *s = n->s;
    struct node_set running = {0}, best = {0};
    uint32_t best_rating = 0, enough = (uint32_t)draw(n, 2, 3);
    for (uint32_t i = 0; i < s->nodes; i++)
        if (s->member[i].state == MEMBER_UP) node_set_add(&running, i);
    struct node_set first =
        node_set_common(host_set_draw(&n->random, s->nodes, false, true), running);
    int count =
        node_set_count(running) < VARIED_NODES_MAX ? node_set_count(running) : VARIED_NODES_MAX;
    for (uint32_t i = 0; i < 1u << count && best_rating < enough; i++) {
        struct node_set cut = host_set_toggle(first, running, i);
        uint32_t rating = node_set_is_empty(cut) ? 0 : rate_cut(s, cut, groups);
        if (rating <= best_rating) continue;
        best = cut;
        best_rating = rating;
    }
    return best;
}

static void outage_ends(struct task *t)
{
    t->n->outage.active = false;
    t->n->s->relays_due_at = 0;
}

static void restart_beside_frozen_nodes(struct task *t)
{
    struct member *m = &t->n->s->member[t->a];
    if (t->n->s->faults_ended || m->state != MEMBER_UP) return;
    member_kill(m, WORLD_EXIT);
    nemesis_restart(t->n, m, draw_ms(t->n, 200, 800));
}

/* A frozen node's port accepts connections. Another node restarts meanwhile. */
static void freeze(struct nemesis *n, struct node_set hosts, uint64_t time)
{
    struct sim *s = n->s;
    uint32_t other = (uint32_t)draw(n, 0, s->initial_nodes - 1);
    SIM_COUNT(s, frozen_node);
    for (uint32_t i = 0; i < s->nodes; i++)
        if (node_set_has(hosts, i)) world_pause(s->w, i, time);
    if (node_set_has(hosts, other)) other = (other + 1) % s->initial_nodes;
    if (s->options.mode != SIM_CLOCKS)
        nemesis_after(n, OVERTIME, restart_beside_frozen_nodes, other, 0, 0);
}

static bool can_relay(const struct sim *s)
{
    uint32_t running = 0;
    for (uint32_t i = 0; i < s->nodes; i++) running += s->member[i].state == MEMBER_UP;
    return running >= 3;
}

/* Cuts each running node from the next one. With an odd number above three, one node loses two
 * links. */
static void break_links(struct nemesis *n, uint64_t time)
{
    struct sim *s = n->s;
    uint32_t host[NODE_POSITIONS], count = 0;
    for (uint32_t i = 0; i < s->nodes; i++) {
        if (s->member[i].state != MEMBER_UP) continue;
        uint32_t at = (uint32_t)draw(n, 0, count);
        if (at < count) host[count] = host[at];
        host[at] = i;
        count++;
    }
    SIM_COUNT(s, broken_links);
    s->relays_due_at = world_now(s->w) + RELAY_GRACE;
    for (uint32_t i = 0; i < (count == 3 ? 1 : count); i += 2) {
        nemesis_block_link_for(n, host[i], host[(i + 1) % count], time);
        nemesis_block_link_for(n, host[(i + 1) % count], host[i], time);
    }
}

static void outage_begin(struct nemesis *n, uint64_t groups)
{
    enum { BOTH_WAYS, OUTGOING, INCOMING, FROZEN, LINKS };
    struct sim *s = n->s;
    struct node_set cut = draw_cut(n, groups);
    uint32_t how = draw(n, 0, 1) ? BOTH_WAYS : (uint32_t)draw(n, 1, 2);
    if (s->options.mode != SIM_NETWORK && !draw(n, 0, 2)) how = FROZEN;
    if (hash_mix(s->options.seed ^ 0x6c696e6b73) % 3 == 0 && can_relay(s)) how = LINKS;
    uint64_t time = progress_bound_ns(s) + OVERTIME;
    n->outage = (struct lasting_outage){.active = !node_set_is_empty(cut)};
    if (!n->outage.active) return;
    SIM_COUNT(s, lasting_outage);
    world_log(s->w, s->clients_host, "fault: lasting outage of kind %u, mask %s, for %u ms", how,
              host_set_text(cut).mask, (unsigned)(time / MILLISECOND));
    if (how == FROZEN) freeze(n, cut, time);
    if (how == LINKS) break_links(n, time);
    for (uint32_t i = 0; i < s->nodes && how < FROZEN; i++)
        for (uint32_t j = 0; j < s->nodes; j++) {
            if (!node_set_has(cut, i) || node_set_has(cut, j)) continue;
            if (how != INCOMING) nemesis_block_link_for(n, i, j, time);
            if (how != OUTGOING) nemesis_block_link_for(n, j, i, time);
        }
    nemesis_after(n, time, outage_ends, 0, 0, 0);
}

/* Cuts off nodes that group 0 needs and the sealed group does not, if there are any. */
static void isolate_group_0(struct nemesis *n, uint32_t sealed)
{
    struct sim *s = n->s;
    struct node_set all = host_set_below(s->nodes);
    uint64_t time = progress_bound_ns(s) + OVERTIME;
    for (uint32_t a = 0; a < s->nodes; a++)
        for (uint32_t b = 0; b < a; b++) {
            struct node_set cut = node_set_union(node_set_of(a), node_set_of(b));
            struct node_set left = node_set_minus(all, cut);
            if (!majority_holds_group(s, left, sealed) ||
                majority_holds_group(s, left, sim_group_find(s, 0)))
                continue;
            SIM_COUNT(s, outage_in_merge);
            n->outage = (struct lasting_outage){.active = true};
            nemesis_partition_for(n, cut, 0, time);
            nemesis_after(n, time, outage_ends, 0, 0, 0);
            return;
        }
}

/* The moments between a seal and its merge are short, so each is taken with some chance. */
static void aim_at_seal(struct nemesis *n, const struct node *node)
{
    if (n->outage.active || n->paused || n->s->growing || n->s->faults_ended) return;
    for (uint32_t i = 0; i < node->group_count; i++) {
        const struct group *g = node->group[i];
        if (!group_serves(g) || !g->shard->sealed || draw(n, 0, 2)) continue;
        uint32_t index = sim_group_find(n->s, g->id);
        if (index < n->s->groups) return isolate_group_0(n, index);
    }
}

void outage_after_iteration(struct nemesis *n, uint32_t host)
{
    struct batch_view batch[SIM_BATCHES_MAX];
    if (n->outage.awaits_seal) aim_at_seal(n, n->s->member[host].node);
    if (!n->outage.armed) return;
    for (uint32_t i = txn_inspect_batches(n->s->member[host].node, batch, SIM_BATCHES_MAX); i--;)
        if (batch[i].step == BATCH_COMMITTING && __builtin_popcountll(batch[i].groups) > 1)
            return outage_begin(n, batch[i].groups);
}

static void aim_times_out(struct task *t)
{
    if (t->n->outage.armed && !t->n->s->faults_ended) outage_begin(t->n, UINT64_MAX);
}

static void outage_arm(struct task *t)
{
    if (t->n->s->faults_ended || t->n->s->growing || t->n->outage.active) return;
    t->n->outage = (struct lasting_outage){.armed = true, .active = true};
    nemesis_after(t->n, AIM_TIMEOUT, aim_times_out, 0, 0, 0);
}

static void sickness_begins(struct task *t)
{
    struct nemesis *n = t->n;
    if (n->s->faults_ended || n->s->growing || n->outage.active || !sick_leader_begin(n)) return;
    n->outage = (struct lasting_outage){.active = true};
    nemesis_after(n, progress_bound_ns(n->s) + OVERTIME, outage_ends, 0, 0, 0);
}

/* The outage is more frequent with five nodes, because groups then have different majorities.
 * Some of the other runs get a sick leader instead. */
void outage_schedule(struct nemesis *n, uint64_t phase_ns)
{
    const struct sim *s = n->s;
    uint64_t roll = hash_mix(s->options.seed ^ 0x6f7574616765);
    uint64_t needed = AIM_TIMEOUT + progress_bound_ns(s) + OVERTIME;
    uint64_t one_in = s->initial_nodes < 5 ? 6 : s->options.mode == SIM_GENERAL ? 1 : 2;
    bool cuts = roll % one_in == 0, sickens = (roll >> 32) % 6 == 0;
    n->outage.awaits_seal = s->nodes > 3;
    if (s->nodes < 3 || !(cuts || sickens) || phase_ns < needed + SECOND) return;
    nemesis_after(n, phase_ns - needed, cuts ? outage_arm : sickness_begins, 0, 0, 0);
}
