/* All machines lose power, and one disk forgets the writes of its last moments although it had
 * reported them as durable. No peer remembers how far its log had reached, so only the wait for
 * absent voters keeps those writes (docs/internals/paxos.md, P22). The node that has forgotten them
 * tends to return first. */
#include "sim/faults/nemesis.h"

#define OUTLASTS_RUN_MS 3'600'000

/* a: the host; b: its start number when its disk was copied. */
static void cut_power(struct task *t)
{
    struct nemesis *n = t->n;
    struct sim *s = n->s;
    struct member *m = &s->member[t->a];
    if (s->faults_ended || m->state != MEMBER_UP || m->start_count != t->b || !m->copy ||
        m->damaged || !members_may_lose(s, m))
        return;
    SIM_COUNT(s, lost_write_caches);
    for (struct member *o = s->member; o < s->member + s->nodes; o++) {
        if (o->state != MEMBER_UP) continue;
        member_kill(o, WORLD_POWER);
        nemesis_restart(n, o, draw_ms(n, 1, o == m || draw(n, 0, 1) ? 100 : 4000));
    }
    member_roll_back_disk(m);
    m->config.timing.power_cut_wait_ms = OUTLASTS_RUN_MS;
}

void inject_lost_write_cache(struct nemesis *n)
{
    struct member *m = nemesis_victim(n);
    if (!m || !m->id || !node_is_active(m->node)) return;
    /* A replica that lags must learn from the absent one that the others had gone further. */
    uint64_t cached_ns = draw_ms(n, 1, 300);
    uint32_t lagging = (uint32_t)draw(n, 0, n->s->nodes - 1);
    if (lagging != m->host) nemesis_partition_for(n, node_set_of(lagging), 0, cached_ns);
    member_save_disk(m);
    nemesis_after(n, cached_ns, cut_power, m->host, m->start_count, 0);
}
