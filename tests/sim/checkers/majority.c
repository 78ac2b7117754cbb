#include "sim/checkers/majority.h"

#include "node/groups/groups.h"
#include "ring/ring.h"
#include "sim/regions.h"

/* ---- nodes and links ---- */

static bool link_is_degraded(struct sim *s, uint32_t from, uint32_t to)
{
    const struct world_link *l = world_link(s->w, from, to);
    uint64_t normal_ns = from < s->nodes && to < s->nodes ? s->link_ns : 50 * MICROSECOND;
    return l->latency_ns != normal_ns || l->jitter_ns != normal_ns || l->drop_ppm || l->delay_ppm ||
           l->reset_ppm >= RESET_STORM_PPM || regions_route_is_degraded(s, from, to);
}

static bool link_is_healthy(struct sim *s, uint32_t from, uint32_t to)
{
    return !world_link(s->w, from, to)->blocked && !link_is_degraded(s, from, to);
}

/* Returns true if the node's CPU or storage is slow or failing. */
static bool node_is_degraded(struct sim *s, const struct member *m)
{
    const struct world_disk *d = world_disk(s->w, m->host);
    return d->stalled || d->taken || d->error_ppm || d->write_ns != s->write_ns ||
           m->engine.full_ppm || m->engine.debt_bytes || m->engine.fail_ppm ||
           node_wants_restart(m->node) || m->store_corrupt || world_cpu(s->w, m->host)->stall_ppm;
}

static bool node_is_running(struct sim *s, const struct member *m)
{
    return m->state == MEMBER_UP && !world_paused(s->w, m->host) && !world_stalled(s->w, m->host);
}

bool majority_reaches_clients(struct sim *s, uint32_t host)
{
    return node_is_running(s, &s->member[host]) && link_is_healthy(s, host, s->clients_host) &&
           link_is_healthy(s, s->clients_host, host);
}

bool majority_is_connected(struct sim *s, struct node_set hosts)
{
    HOST_SET_FOR_EACH (i, &hosts) {
        const struct member *m = &s->member[i];
        if (!node_is_running(s, m) || !node_is_active(m->node) || m->stopping || m->damaged ||
            (m->behind && !m->config.witness) || node_is_degraded(s, m) ||
            m->node->now < wal_doubt_until(m->node->wal))
            return false;
        HOST_SET_FOR_EACH (j, &hosts)
            if (j != i && !link_is_healthy(s, i, j)) return false;
    }
    return true;
}

static bool has_relay(struct sim *s, uint32_t a, uint32_t b)
{
    for (uint32_t i = 0; i < s->nodes; i++)
        if (s->member[i].id && majority_is_connected(s, host_set_with(node_set_of(a), i)) &&
            majority_is_connected(s, host_set_with(node_set_of(b), i)))
            return true;
    return false;
}

bool majority_can_communicate(struct sim *s, struct node_set hosts)
{
    if (majority_is_connected(s, hosts)) return true;
    if (!s->relays_due_at || world_now(s->w) < s->relays_due_at) return false;
    for (uint32_t i = 0; i < s->nodes; i++) {
        if (s->member[i].state != MEMBER_UP && !node_set_has(hosts, i)) continue;
        if (!majority_is_connected(s, node_set_of(i))) return false;
        for (uint32_t j = 0; j < s->nodes; j++) {
            bool is_needed = node_set_has(hosts, i) && node_set_has(hosts, j);
            if (j != i && (link_is_degraded(s, i, j) || (is_needed && !has_relay(s, i, j))))
                return false;
        }
    }
    return true;
}

bool majority_sees_fault(struct sim *s)
{
    struct node_set members = {0};
    for (uint32_t i = 0; i < s->nodes; i++)
        if (s->member[i].state != MEMBER_IDLE && s->member[i].id) node_set_add(&members, i);
    return !majority_is_connected(s, members);
}

/* ---- groups ---- */

static bool view_on(struct sim *s, uint32_t host, uint32_t group, struct node_group_view *v)
{
    return s->member[host].state == MEMBER_UP && member_group(&s->member[host], group, v);
}

/* A replica that lacks the newest configuration may need a majority of an older one, so it does not
 * count. */
bool majority_holds_group(struct sim *s, struct node_set hosts, uint32_t group)
{
    struct node_group_view v;
    uint64_t position;
    uint32_t voters = 0, usable = 0;
    const struct paxos_config *c = members_newest_config(s, group, &position);
    for (int k = 0; c && k < c->count; k++) {
        if (c->member[k].role == PAXOS_LEARNER) continue;
        voters++;
        HOST_SET_FOR_EACH (i, &hosts)
            usable += s->member[i].id == c->member[k].node && view_on(s, i, group, &v) &&
                      v.replica == c->member[k].replica && v.config_position == position &&
                      !v.installing && !v.suspect;
    }
    return usable > voters / 2;
}

bool majority_lacks_any_group(struct sim *s, struct node_set hosts)
{
    for (uint32_t g = 0; g < s->groups; g++)
        if (members_newest_config(s, g, NULL) && !majority_holds_group(s, hosts, g)) return true;
    return false;
}

/* Returns true if some node serves no client until group 0 has raised the cluster version. */
static bool upgrade_needs_group_0(const struct sim *s)
{
    for (uint32_t i = 0; i < s->nodes; i++)
        if (s->member[i].state == MEMBER_UP && node_awaits_upgrade(s->member[i].node)) return true;
    return false;
}

/* Returns true if the group's most advanced replica has the slot. */
static bool owns_slot(struct sim *s, uint32_t group, uint16_t slot)
{
    struct node_group_view v;
    uint64_t applied = 0;
    bool owns = false;
    for (uint32_t i = 0; i < s->nodes; i++) {
        if (!view_on(s, i, group, &v) || v.installing || v.applied < applied) continue;
        applied = v.applied;
        owns = v.slot_lo <= slot && slot < v.slot_hi;
    }
    return owns;
}

bool majority_must_serve(struct sim *s, struct node_set hosts, uint16_t slot)
{
    for (uint32_t g = 0; g < s->groups; g++) {
        if (!owns_slot(s, g, slot) || !majority_holds_group(s, hosts, g)) continue;
        return !upgrade_needs_group_0(s) || majority_holds_group(s, hosts, sim_group_find(s, 0));
    }
    return false;
}

struct node_set majority_candidates(struct sim *s, uint16_t slot)
{
    struct node_group_view v;
    struct node_set hosts = {0};
    for (uint32_t g = 0; g < s->groups; g++) {
        if (!owns_slot(s, g, slot)) continue;
        uint32_t other = upgrade_needs_group_0(s) ? sim_group_find(s, 0) : g;
        for (uint32_t i = 0; i < s->nodes; i++)
            if (view_on(s, i, g, &v) || view_on(s, i, other, &v)) node_set_add(&hosts, i);
    }
    return hosts;
}

bool majority_awaits_flush(struct sim *s, struct node_set hosts, uint16_t slot)
{
    bool prepared = false;
    for (uint32_t i = 0; i < s->nodes; i++) {
        const struct node *n = s->member[i].node;
        if (!node_set_has(hosts, i) || !node_is_active(n)) continue;
        const struct group *g = group_at_slot(n, slot);
        if (g->shard && g->shard->sealed) g = group_at_slot(n, g->slot_lo - 1u); /* it must merge */
        for (const struct lock_owner *o = g->locks.first; o; o = o->next)
            prepared |= o->dbs.cleared && o->state == LOCK_PREPARED;
    }
    return prepared && majority_lacks_any_group(s, hosts);
}
