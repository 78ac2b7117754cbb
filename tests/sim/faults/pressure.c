/* Makes a cluster split its groups for load and for space (ring/layout.h). The workloads are far
 * too small for that, so these faults change what a node measures. */
#include "node/core/core.h"
#include "node/core/traffic.h"
#include "ring/slot.h"
#include "sim/faults/nemesis.h"

#define STEP                  (10 * MILLISECOND)
#define COMMANDS_PER_STEP     20480 /* a multiple of the period in which traffic is sampled */
#define RESERVED_DISK_DIVISOR 16    /* as in load_report_room */

/* a: host; b: remaining steps. */
static void add_load(struct task *t)
{
    struct sim *s = t->n->s;
    const struct member *m = &s->member[t->a];
    t->n->adds_load = !s->faults_ended && t->b && m->state == MEMBER_UP;
    if (!t->n->adds_load) return;
    struct slot_samples *samples = &m->node->command_stats.slots;
    for (samples->count = 0; samples->count < SLOT_SAMPLES_MAX; samples->count++)
        samples->slot[samples->count] = (uint16_t)draw(t->n, 0, SLOT_COUNT - 1);
    world_cpu(s->w, m->host)->extra_ns += STEP;
    m->node->command_stats.traffic->count[LAYOUT_KEYED] += COMMANDS_PER_STEP;
    nemesis_after(t->n, STEP, add_load, t->a, t->b - 1, 0);
}

/* A leader seems to use a whole core for commands on single keys. The others must stay idle,
 * or a split would not help. */
void inject_load(struct nemesis *n)
{
    const struct member *m = nemesis_leader(n);
    if (!m || n->adds_load) return;
    n->adds_load = true;
    nemesis_after(n, 0, add_load, m->host, (uint32_t)draw(n, 100, 500), 0);
}

static void shortage_ends(struct task *t)
{
    t->n->s->member[t->a].engine.extra_bytes = 0;
}

/* A node reserves a share of the sum of its data and its free space. With these extra bytes, it
 * finds no room for more data, although its writes succeed. */
void inject_space_shortage(struct nemesis *n)
{
    struct member *m = nemesis_leader(n);
    if (!m || m->engine.extra_bytes) return;
    m->engine.extra_bytes = world_disk(n->s->w, m->host)->capacity * RESERVED_DISK_DIVISOR;
    nemesis_after(n, draw_ms(n, 500, 4000), shortage_ends, m->host, 0, 0);
}
