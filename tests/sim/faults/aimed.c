/* Faults that wait for a batch of cross-group transactions to reach a chosen step, or for the
 * freeze of a snapshot. Most steps last for microseconds, so the faults that strike at random times
 * almost never hit them. */
#include "sim/faults/nemesis.h"

enum strike {
    STRIKE_COORDINATOR, /* the coordinator dies */
    STRIKE_LEADER,      /* the leader of a participating group dies */
    STRIKE_REPLIES,     /* that leader receives requests, but nothing that it sends arrives */
    /* That leader pauses for less than an election timeout, while the other groups go on. */
    STRIKE_DELAY,
    /* Requests to that leader are slow for some seconds. Other transactions can then commit between
     * the validation of a batch and its reply. */
    STRIKE_SLOW_LINK,
};

void inject_batch_fault(struct nemesis *n)
{
    n->aim =
        (struct batch_aim){.armed = true, .step = (enum batch_step)draw(n, 0, BATCH_STEPS - 1)};
}

void inject_freeze_fault(struct nemesis *n)
{
    n->aims_at_freeze = true;
}

/* a: the coordinator's host; b: the leader's host. */
static void strike(struct task *t)
{
    struct nemesis *n = t->n;
    struct sim *s = n->s;
    enum strike how = (enum strike)draw(n, STRIKE_COORDINATOR, STRIKE_SLOW_LINK);
    struct member *victim = &s->member[how == STRIKE_COORDINATOR ? t->a : t->b];
    if (s->faults_ended || victim->state != MEMBER_UP) return;
    SIM_COUNT(s, aimed_faults);
    world_log(s->w, victim->host, "fault of kind %u, aimed at the coordinator on node %u", how,
              t->a + 1);
    if (how == STRIKE_DELAY) {
        world_pause(s->w, victim->host, draw_ms(n, 1, s->knobs.timing.election_ms / 2));
    } else if (how == STRIKE_SLOW_LINK) {
        uint64_t latency = s->link_ns + draw_ms(n, 3, 20);
        nemesis_slow_link_for(n, t->a, t->b, latency, draw_ms(n, 1000, 5000));
    } else if (how == STRIKE_REPLIES) {
        uint64_t time = nemesis_election_time(n);
        for (uint32_t to = 0; to < s->nodes; to++)
            if (to == t->a || draw(n, 0, 1)) nemesis_block_link_for(n, t->b, to, time);
    } else {
        member_kill(victim, draw(n, 0, 3) ? WORLD_EXIT : WORLD_POWER);
        nemesis_restart(n, victim, draw_ms(n, 1, 500));
    }
}

/* Returns the host that leads one of the groups, if possible not the coordinator's. */
static uint32_t draw_leader(struct nemesis *n, uint64_t groups, uint32_t coordinator)
{
    const struct sim *s = n->s;
    uint32_t from = (uint32_t)draw(n, 0, s->groups - 1);
    for (uint32_t i = 0; i < s->groups; i++) {
        uint32_t g = (from + i) % s->groups;
        if (groups & sim_group_bit(s, g) && s->serving_host[g] != coordinator)
            return s->serving_host[g];
    }
    return coordinator;
}

/* The leader of group 0 coordinates a snapshot. A delay moves the fault to one of the later steps.
 */
static void aim_at_freeze(struct nemesis *n, uint32_t host)
{
    struct sim *s = n->s;
    struct node_group_view v;
    for (uint32_t g = 0; g < s->groups && n->aims_at_freeze; g++) {
        if (!member_group(&s->member[host], g, &v) || !v.frozen) continue;
        uint64_t delay =
            draw(n, 0, 1) ? 0 : draw(n, 0, draw(n, 0, 1) ? MILLISECOND : 4 * s->latency_ns);
        n->aims_at_freeze = false;
        SIM_COUNT(s, zone_snapshot_faults);
        nemesis_after(n, delay, strike, s->serving_host[sim_group_find(s, 0)], host, 0);
    }
}

void nemesis_after_iteration(struct nemesis *n, uint32_t host)
{
    struct sim *s = n->s;
    struct batch_view batch[SIM_BATCHES_MAX];
    if (s->faults_ended || host >= s->nodes || s->member[host].state != MEMBER_UP) return;
    outage_after_iteration(n, host);
    aim_at_freeze(n, host);
    rare_states_observe(n, host);
    if (!n->aim.armed) return;
    for (uint32_t i = txn_inspect_batches(s->member[host].node, batch, SIM_BATCHES_MAX); i--;) {
        if (batch[i].step != n->aim.step) continue;
        /* A delay lets the batch's requests arrive first. */
        uint64_t delay = draw(n, 0, 1) ? 0 : draw(n, 0, 3 * s->latency_ns + s->write_ns);
        n->aim.armed = false;
        nemesis_after(n, delay, strike, host, draw_leader(n, batch[i].groups, host), 0);
        return;
    }
}
