/* The nemesis injects faults. Each seed chooses which kinds of faults occur and how often. This is
 * swarm testing: a few kinds at a time expose bugs that all kinds together would mask. A lasting
 * fault schedules a task that ends it.
 *
 * The fault budget allows at most a minority of a group's members to lose their data permanently
 * (one member per group), and every other fault ends. A healthy majority therefore remains, and
 * every failed run indicates a bug. */
#include "sim/faults/nemesis.h"
#include "sim/faults/wrong_clocks.h"
#include "sim/lanes.h"

#include "ring/slot.h"
#include "sim/regions.h"
#include "sim/checkers/failover.h"

enum fault_family {
    FAMILY_CRASH = 1,
    FAMILY_NET = 2,
    FAMILY_DISK = 4,
    FAMILY_CLOCK = 8,
    FAMILY_MEMBERSHIP = 16,
    FAMILY_ZONES = 32,
    FAMILY_LANES = 64,
    FAMILY_LAYOUT = 128
};

struct fault_kind {
    const char *name;
    uint8_t family;
    uint32_t chance_ppm; /* probability that a seed uses this fault */
    /* typical interval; each seed draws its mean from a third to three times this */
    uint32_t interval_ms;
    uint32_t nodes_min;
    void (*inject)(struct nemesis *n);
};

/* ---- scheduled tasks ---- */

static void task_due(void *ctx)
{
    struct task *t = ctx;
    if (!t->done) t->run(t); /* nemesis_heal may have run the task early */
    list_remove(&t->in_nemesis);
    mem_free(t);
}

struct task *nemesis_after(struct nemesis *n, uint64_t delay, void (*run)(struct task *t),
                           uint32_t a, uint32_t b, uint32_t c)
{
    struct task *t = mem_alloc(sizeof *t);
    *t = (struct task){.n = n, .run = run, .a = a, .b = b, .c = c};
    list_push(&n->tasks, &t->in_nemesis);
    world_after(n->s->w, delay, task_due, t);
    return t;
}

/* Draws the duration of a fault. Most faults are short, but some outlast every timeout. */
static uint64_t duration(struct nemesis *n)
{
    static const uint64_t upto_ms[] = {50, 200, 700, 700, 2000, 5000};
    return draw_ms(n, 1, upto_ms[draw(n, 0, 5)]);
}

static struct member *any_up(struct nemesis *n)
{
    struct sim *s = n->s;
    uint32_t from = n->focus && draw(n, 0, 3) ? n->focus->host : (uint32_t)draw(n, 0, s->nodes - 1);
    for (uint32_t i = 0; i < s->nodes; i++) {
        struct member *m = &s->member[(from + i) % s->nodes];
        if (m->state == MEMBER_UP) return m;
    }
    return NULL;
}

struct member *nemesis_leader(struct nemesis *n)
{
    struct sim *s = n->s;
    uint32_t group = (uint32_t)draw(n, 0, s->groups - 1);
    if (n->focus && draw(n, 0, 1)) return any_up(n);
    for (uint32_t i = 0; i < s->nodes; i++) {
        struct node_group_view v;
        struct member *m = &s->member[i];
        if (m->state == MEMBER_UP && member_group(m, group, &v) && v.is_leader) return m;
    }
    return any_up(n);
}

/* ---- crashes ---- */

static bool disk_is_full(const struct member *m)
{
    return world_disk(m->s->w, m->host)->taken > 0;
}

/* Stops injecting crashes into blocking writes. */
static void write_crashes_end(struct task *t)
{
    world_disk(t->n->s->w, t->a)->crash_in_write_ppm = 0;
}

/* Makes some future write of the member's store fail. The next restart disarms the fault. */
static void arm_store_failure(struct nemesis *n, struct member *m)
{
    m->engine.fail_ppm = (uint32_t)draw(n, 100000, 1000000);
}

static void restart(struct task *t)
{
    struct nemesis *n = t->n;
    struct sim *s = n->s;
    struct member *m = &s->member[t->a];
    struct world_disk *disk = world_disk(s->w, m->host);

    n->restart[t->a] = false;
    if (m->state != MEMBER_DOWN) return;
    m->may_exit = false;
    disk->error_ppm = 0;
    disk->crash_in_write_ppm = 0;
    m->engine.fail_ppm = 0;
    if (!s->faults_ended && n->schedule[FAULT_STORE_ERROR].mean_ns && draw(n, 0, 3) == 0)
        arm_store_failure(n, m);
    if (!s->faults_ended && n->schedule[FAULT_CRASH_IN_RECOVERY].mean_ns && draw(n, 0, 3) == 0) {
        disk->crash_in_write_ppm = (uint32_t)draw(n, 1, 500000);
        nemesis_after(n, draw_ms(n, 0, 400), write_crashes_end, m->host, 0, 0);
    }
    if (member_start(m)) return;
    if (m->killed_in_write) {
        SIM_COUNT(s, crash_in_recovery);
    } else if (m->may_exit) {
        world_log(s->w, m->host, "failed to start because of an injected fault; retrying");
    } else if (m->damaged) {
        SIM_COUNT(s, refused_starts);
        m->state = MEMBER_LOST;
        return;
    } else if (!disk_is_full(m)) {
        sim_fail(s, SIM_UNEXPECTED_EXIT,
                 "node %u failed to start although no injected fault explains it: %s", m->host + 1,
                 m->exit_message);
        return;
    }
    nemesis_restart(n, m, draw_ms(n, 1, 300));
}

void nemesis_restart(struct nemesis *n, struct member *m, uint64_t delay)
{
    if (n->restart[m->host]) return;
    n->restart[m->host] = true;
    if (n->s->faults_ended && delay > 10 * MILLISECOND) delay = 10 * MILLISECOND;
    nemesis_after(n, delay, restart, m->host, 0, 0);
}

/* If a node with a damaged disk exits and no other fault explains the exit, the node has detected
 * the damage after startup, and the member is lost. An exit caused by an injected write error only
 * leads to a restart. */
void nemesis_on_node_exit(struct nemesis *n, struct member *m)
{
    bool rolled_back = strstr(m->exit_message, "starts again, and waits"),
         quarantined = strstr(m->exit_message, "set aside");
    bool has_formed = strstr(m->exit_message, "restarts as node");
    m->rejected |= rolled_back;
    if (quarantined && sim_has(n->s, SIM_WITH_ELASTIC)) member_wipe(m);
    if (m->damaged && !rolled_back && !m->killed_in_write && !m->may_exit)
        m->state = MEMBER_LOST;
    else
        nemesis_restart(n, m, has_formed ? draw_ms(n, 1, 20) : duration(n));
}

static void kill(struct nemesis *n, struct member *m, enum world_death how)
{
    if (!m || m->state != MEMBER_UP) return;
    member_kill(m, how);
    nemesis_restart(n, m, duration(n));
}

static void inject_crash(struct nemesis *n)
{
    SIM_COUNT(n->s, crash);
    kill(n, draw(n, 0, 2) ? nemesis_leader(n) : any_up(n), WORLD_EXIT);
}

static void inject_crash_all(struct nemesis *n)
{
    SIM_COUNT(n->s, crash_all);
    enum world_death how = draw(n, 0, 1) ? WORLD_POWER : WORLD_EXIT;
    for (uint32_t i = 0; i < n->s->nodes; i++) kill(n, &n->s->member[i], how);
}

static void inject_power(struct nemesis *n)
{
    SIM_COUNT(n->s, power_loss);
    kill(n, any_up(n), WORLD_POWER);
}

/* Crashes a node shortly after its start, within a few hundred microseconds to milliseconds. a:
 * host; b: the start number to crash; c: nonzero for a power loss. */
static void crash_now(struct task *t)
{
    struct member *m = &t->n->s->member[t->a];
    if (t->n->s->faults_ended || m->state != MEMBER_UP || m->start_count != t->b) return;
    SIM_COUNT(t->n->s, crash_in_recovery);
    kill(t->n, m, t->c ? WORLD_POWER : WORLD_EXIT);
}

static void inject_crash_in_recovery(struct nemesis *n)
{
    struct member *m = any_up(n);
    if (!m) return;
    kill(n, m, WORLD_EXIT);
    /* Schedules crashes for the next three starts. */
    uint64_t at = draw_ms(n, 1, 400);
    for (uint32_t life = 1; life <= 3; life++) {
        nemesis_after(n, at, crash_now, m->host, m->start_count + life, (uint32_t)draw(n, 0, 1));
        at += draw_ms(n, 0, 300);
    }
}

static void poll_graceful_stop(struct task *t)
{
    struct nemesis *n = t->n;
    struct member *m = &n->s->member[t->a];
    if (m->state != MEMBER_UP || m->start_count != t->b) return;
    world_enter(n->s->w, m->host);
    bool done = node_stop(m->node);
    bool dead = world_dead(n->s->w, m->host);
    world_leave(n->s->w, m->host);
    if (dead) {
        member_died(n->s, m->host);
    } else if (done || t->c == 0 || n->s->faults_ended) {
        kill(n, m, WORLD_EXIT);
    } else {
        nemesis_after(n, 5 * MILLISECOND, poll_graceful_stop, t->a, t->b, t->c - 1);
    }
}

void nemesis_graceful_restart(struct nemesis *n, struct member *m)
{
    if (m->stopping) return;
    m->stopping = true;
    nemesis_after(n, 0, poll_graceful_stop, m->host, m->start_count, 600);
}

static void inject_stop(struct nemesis *n)
{
    struct member *m = any_up(n);
    if (!m || m->stopping) return;
    SIM_COUNT(n->s, stop);
    nemesis_graceful_restart(n, m);
}

/* ---- pauses and clocks ---- */

static void inject_pause(struct nemesis *n)
{
    struct member *m = draw(n, 0, 1) ? nemesis_leader(n) : any_up(n);
    if (!m) return;
    SIM_COUNT(n->s, pause);
    world_pause(n->s->w, m->host, draw_ms(n, 1, 300));
}

static void inject_wall_clock_jump(struct nemesis *n)
{
    SIM_COUNT(n->s, wall_jump);
    int64_t ms = (int64_t)draw(n, 0, 20000000) - 10000000;
    lanes_wall_jump(n->s, (uint32_t)draw(n, 0, n->s->nodes - 1), draw(n, 0, 1) ? ms : ms / 10000);
}

static void clock_rate(struct nemesis *n, uint32_t host, int32_t ppm)
{
    world_log(n->s->w, host, "clock drift set to %+d ppm", ppm);
    world_set_rate(n->s->w, host, ppm);
}

/* Either sets one clock to a random drift within the bound, or makes a leader's clock as slow as
 * allowed and all other clocks as fast as allowed. */
static void inject_clock_drift(struct nemesis *n)
{
    struct sim *s = n->s;
    int32_t most = s->drift_ppm;
    SIM_COUNT(s, rate_change);
    struct member *leader = nemesis_leader(n);
    if (leader && draw(n, 0, 1)) {
        for (uint32_t i = 0; i < s->nodes; i++) clock_rate(n, i, i == leader->host ? -most : most);
        return;
    }
    int32_t ppm = (int32_t)draw(n, 0, 2 * (uint64_t)most) - most;
    clock_rate(n, (uint32_t)draw(n, 0, s->nodes - 1), draw(n, 0, 1) ? ppm : ppm < 0 ? -most : most);
}

static void stall_ends(struct task *t)
{
    world_cpu(t->n->s->w, t->a)->stall_ppm = 0;
}

static void inject_stall(struct nemesis *n)
{
    struct member *m = draw(n, 0, 1) ? nemesis_leader(n) : any_up(n);
    if (!m) return;
    SIM_COUNT(n->s, stall);
    struct world_cpu *cpu = world_cpu(n->s->w, m->host);
    cpu->stall_ppm = (uint32_t)draw(n, 100, 20000);
    cpu->stall_ns = draw_ms(n, 1, 1500);
    nemesis_after(n, duration(n), stall_ends, m->host, 0, 0);
}

/* ---- network ---- */

void nemesis_block_link(struct nemesis *n, uint32_t from, uint32_t to)
{
    if (from == to) return;
    if (n->block_count[from][to]++ == 0) world_block(n->s->w, from, to, true);
}

void nemesis_unblock_link(struct nemesis *n, uint32_t from, uint32_t to)
{
    if (from == to) return;
    ASSERT(n->block_count[from][to] > 0);
    if (--n->block_count[from][to] == 0) world_block(n->s->w, from, to, false);
}

static void link_block_ends(struct task *t)
{
    nemesis_unblock_link(t->n, t->a, t->b);
}

void nemesis_block_link_for(struct nemesis *n, uint32_t from, uint32_t to, uint64_t time)
{
    nemesis_block_link(n, from, to);
    nemesis_after(n, time, link_block_ends, from, to, 0);
}

/* The duration is usually long enough for the other replicas to elect a leader, and often short
 * enough for the old leader's lease to matter. */
uint64_t nemesis_election_time(struct nemesis *n)
{
    uint64_t both = n->s->knobs.timing.lease_ms + n->s->knobs.timing.election_ms;
    if (n->s->regions) both += 2 * n->s->regions->rtt_max_ns / MILLISECOND;
    return draw_ms(n, both / 2, 3 * both);
}

void nemesis_partition_for(struct nemesis *n, struct node_set first, uint32_t one_way,
                           uint64_t time)
{
    world_log(n->s->w, n->s->clients_host, "partitioning hosts with mask %s, %s, for %u ms",
              host_set_text(first).mask,
              one_way == 0   ? "both ways"
              : one_way == 1 ? "outgoing only"
                             : "incoming only",
              (unsigned)(time / MILLISECOND));
    for (uint32_t i = 0; i < n->s->nodes; i++)
        for (uint32_t j = 0; j < n->s->nodes; j++) {
            if (!node_set_has(first, i) || node_set_has(first, j)) continue;
            if (one_way != 2) nemesis_block_link_for(n, i, j, time);
            if (one_way != 1) nemesis_block_link_for(n, j, i, time);
        }
}

static void partition(struct nemesis *n, struct node_set first, uint32_t one_way)
{
    nemesis_partition_for(n, first, one_way,
                          draw(n, 0, 1) ? duration(n) : nemesis_election_time(n));
}

static void inject_partition(struct nemesis *n)
{
    SIM_COUNT(n->s, partition);
    /* Blocks a single link, so that its two ends can reach each other only through other nodes. */
    if (draw(n, 0, 3) == 0 && n->s->nodes >= 3) {
        uint32_t i = (uint32_t)draw(n, 0, n->s->nodes - 1), j = (i + 1) % n->s->nodes;
        uint64_t time = duration(n);
        nemesis_block_link_for(n, i, j, time);
        nemesis_block_link_for(n, j, i, time);
        return;
    }
    partition(n, host_set_draw(&n->random, n->s->nodes, true, false), 0);
}

static void inject_one_way(struct nemesis *n)
{
    SIM_COUNT(n->s, one_way);
    partition(n, host_set_draw(&n->random, n->s->nodes, true, false), (uint32_t)draw(n, 1, 2));
}

/* Callers skip a second partition, because it would only lengthen the outage without creating a new
 * situation. */
bool nemesis_has_partition(const struct nemesis *n)
{
    for (uint32_t i = 0; i < n->s->nodes; i++)
        for (uint32_t j = 0; j < n->s->nodes; j++)
            if (n->block_count[i][j]) return true;
    return false;
}

static void inject_isolate_leader(struct nemesis *n)
{
    struct member *m = nemesis_leader(n);
    if (!m || nemesis_has_partition(n)) return;
    SIM_COUNT(n->s, isolate_leader);
    nemesis_partition_for(n, node_set_of(m->host), (uint32_t)draw(n, 0, 2),
                          nemesis_election_time(n));
}

/* Blocks a random set of links and restores them one by one in random order. */
static void inject_swizzle(struct nemesis *n)
{
    SIM_COUNT(n->s, swizzle);
    uint64_t span = duration(n);
    for (uint32_t i = 0; i < n->s->nodes; i++)
        for (uint32_t j = 0; j < n->s->nodes; j++)
            if (i != j && draw(n, 0, 1)) nemesis_block_link_for(n, i, j, draw(n, 1, span));
}

/* Pauses a node for about as long as a failover takes, which can outlast its lease. Half of the
 * time the node also stays partitioned after it resumes, so that it does not learn of the new
 * leader. */
static void pause_long(struct nemesis *n, bool stops_clock)
{
    struct member *m = draw(n, 0, 3) ? nemesis_leader(n) : any_up(n);
    if (!m) return;
    uint64_t time = nemesis_election_time(n);
    (stops_clock ? world_pause_with_clock : world_pause)(n->s->w, m->host, time);
    if (stops_clock) wrong_clocks_note_stop(n->s->wrong_clocks, m->host);
    if (n->s->nodes > 1 && !nemesis_has_partition(n) && draw(n, 0, 1))
        nemesis_partition_for(n, node_set_of(m->host), 0, time + draw_ms(n, 1, 500));
}

static void inject_pause_long(struct nemesis *n)
{
    SIM_COUNT(n->s, pause_long);
    pause_long(n, false);
}

/* As after the pause of a virtual machine, the node cannot tell that any time has passed. */
static void inject_clock_stop(struct nemesis *n)
{
    SIM_COUNT(n->s, clock_stop);
    pause_long(n, true);
}

static void inject_client_partition(struct nemesis *n)
{
    uint32_t node = (uint32_t)draw(n, 0, n->s->nodes - 1), clients = n->s->clients_host;
    uint64_t time = duration(n);
    SIM_COUNT(n->s, client_partition);
    if (draw(n, 0, 2)) nemesis_block_link_for(n, node, clients, time);
    if (draw(n, 0, 2)) nemesis_block_link_for(n, clients, node, time);
}

/* Restores a link's normal latency and bandwidth. Links to the clients always have low latency. */
static void link_reset(struct sim *s, uint32_t from, uint32_t to)
{
    struct world_link *l = world_link(s->w, from, to);
    bool far = from < s->nodes && to < s->nodes;
    l->latency_ns = far ? s->link_ns : 50 * MICROSECOND;
    l->jitter_ns = l->latency_ns;
    l->ns_per_kib = 1000;
}

static void link_ends(struct task *t)
{
    link_reset(t->n->s, t->a, t->b);
}

void nemesis_slow_link_for(struct nemesis *n, uint32_t from, uint32_t to, uint64_t latency,
                           uint64_t time)
{
    world_link(n->s->w, from, to)->latency_ns = latency;
    nemesis_after(n, time, link_ends, from, to, 0);
}

static void inject_slow_link(struct nemesis *n)
{
    uint32_t i = (uint32_t)draw(n, 0, n->s->nodes - 1),
             j = (uint32_t)draw(n, 0, n->s->clients_host);
    if (i == j) return;
    SIM_COUNT(n->s, slow_link);
    struct world_link *l = world_link(n->s->w, i, j);
    uint64_t latency = draw_ms(n, 1, 100);
    l->jitter_ns = draw_ms(n, 1, 100);
    l->ns_per_kib = draw(n, 1000, 2 * MILLISECOND);
    nemesis_slow_link_for(n, i, j, latency, duration(n));
}

static void frames_end(struct task *t)
{
    struct world_link *l = world_link(t->n->s->w, t->a, t->b);
    l->drop_ppm = l->duplicate_ppm = l->delay_ppm = 0;
}

static void inject_frame_faults(struct nemesis *n)
{
    SIM_COUNT(n->s, frame_storm);
    uint64_t time = duration(n);
    uint32_t drop = draw(n, 0, 1) ? (uint32_t)draw(n, 0, 300000) : 0,
             twice = draw(n, 0, 1) ? (uint32_t)draw(n, 0, 500000) : 0;
    uint32_t late = draw(n, 0, 1) ? (uint32_t)draw(n, 0, 300000) : 0;
    for (uint32_t i = 0; i < n->s->nodes; i++)
        for (uint32_t j = 0; j < n->s->nodes; j++) {
            struct world_link *l = world_link(n->s->w, i, j);
            if (i == j || draw(n, 0, 2) == 0) continue;
            l->drop_ppm = drop;
            l->duplicate_ppm = twice;
            l->delay_ppm = late;
            l->delay_ns = draw_ms(n, 1, draw(n, 0, 3) ? 20 : 1000);
            nemesis_after(n, time, frames_end, i, j, 0);
        }
}

/* a and b: the link's hosts; c: its former probability of a reset. */
static void reset_storm_ends(struct task *t)
{
    struct world_link *l = world_link(t->n->s->w, t->a, t->b);
    if (l->reset_ppm == RESET_STORM_PPM) l->reset_ppm = t->c;
}

/* The sender's connections to one node break so often that repeated requests are lost too. They
 * return so soon that the sender never counts as unreachable. */
static void inject_reset_storm(struct nemesis *n)
{
    struct member *from = any_up(n), *to = nemesis_leader(n);
    if (!from || !to || from == to) return;
    struct world_link *l = world_link(n->s->w, from->host, to->host);
    if (l->reset_ppm == RESET_STORM_PPM) return;
    SIM_COUNT(n->s, reset_storm);
    nemesis_after(n, draw_ms(n, 500, 2000), reset_storm_ends, from->host, to->host, l->reset_ppm);
    l->reset_ppm = RESET_STORM_PPM;
}

static void inject_reset(struct nemesis *n)
{
    SIM_COUNT(n->s, reset);
    for (uint64_t i = draw(n, 1, 4); i > 0; i--) world_reset_one(n->s->w);
}

/* ---- disks ---- */

static void disk_resumes(struct task *t)
{
    world_disk_resume(t->n->s->w, t->a);
}

static void inject_disk_stall(struct nemesis *n)
{
    struct member *m = draw(n, 0, 1) ? nemesis_leader(n) : any_up(n);
    if (!m) return;
    SIM_COUNT(n->s, disk_stall);
    world_disk(n->s->w, m->host)->stalled = true;
    nemesis_after(n, duration(n), disk_resumes, m->host, 0, 0);
}

static void disk_reset_latency(struct sim *s, uint32_t host)
{
    world_disk(s->w, host)->write_ns = s->write_ns;
    world_disk(s->w, host)->write_jitter_ns = 2 * s->write_ns;
}

static void disk_fast(struct task *t)
{
    disk_reset_latency(t->n->s, t->a);
}

static void inject_disk_slow(struct nemesis *n)
{
    uint32_t host = (uint32_t)draw(n, 0, n->s->nodes - 1);
    SIM_COUNT(n->s, disk_slow);
    struct world_disk *d = world_disk(n->s->w, host);
    d->write_ns = draw_ms(n, 1, 20);
    d->write_jitter_ns = draw_ms(n, 1, 60);
    nemesis_after(n, duration(n), disk_fast, host, 0, 0);
}

static void inject_disk_error(struct nemesis *n)
{
    struct member *m = any_up(n);
    if (!m) return;
    SIM_COUNT(n->s, disk_error);
    m->may_exit = true;
    world_disk(n->s->w, m->host)->error_ppm = 1000000; /* lasts until the node restarts */
}

static void disk_full_ends(struct task *t)
{
    world_disk(t->n->s->w, t->a)->taken = 0;
}

/* Another program takes nearly all free space once, or keeps taking all that becomes free. */
static void fill_disk(struct nemesis *n, struct member *m)
{
    struct world_disk *d = world_disk(n->s->w, m->host);
    int64_t free_bytes = io_disk_free_bytes(world_io(n->s->w, m->host));
    uint64_t leave = draw(n, 0, 1) ? 0 : draw(n, 0, 2u << 20);
    if (d->taken || free_bytes < (int64_t)leave) return;
    d->taken = !leave && draw(n, 0, 1) ? d->capacity : (uint64_t)free_bytes - leave + 1;
    nemesis_after(n, duration(n), disk_full_ends, m->host, 0, 0);
}

static void inject_disk_full(struct nemesis *n)
{
    struct member *first = any_up(n);
    if (!first) return;
    SIM_COUNT(n->s, disk_full);
    for (struct member *m = n->s->member; m < n->s->member + n->s->nodes; m++)
        if (m == first || (m->state == MEMBER_UP && draw(n, 0, 1))) fill_disk(n, m);
}

static void ingest_ends(struct task *t)
{
    t->n->s->member[t->a].engine.full_ppm = 0;
}

static void inject_ingest_full(struct nemesis *n)
{
    struct member *m = any_up(n);
    if (!m) return;
    m->engine.full_ppm = (uint32_t)draw(n, 100000, 1000000);
    nemesis_after(n, duration(n), ingest_ends, m->host, 0, 0);
}

static void debt_ends(struct task *t)
{
    t->n->s->member[t->a].engine.debt_bytes = 0;
}

static void inject_compaction_debt(struct nemesis *n)
{
    struct member *m = any_up(n);
    if (!m) return;
    m->engine.debt_bytes = draw(n, 1, 6) << 30;
    nemesis_after(n, duration(n), debt_ends, m->host, 0, 0);
}

static void inject_store_error(struct nemesis *n)
{
    struct member *m = any_up(n);
    if (!m) return;
    SIM_COUNT(n->s, store_error);
    arm_store_failure(n, m);
}

static void misses_end(struct task *t)
{
    struct member *m = &t->n->s->member[t->a];
    if (m->state == MEMBER_UP) engine_mem_set_miss(m->engine.inner, 0, 1);
}

static void inject_cache_misses(struct nemesis *n)
{
    struct member *m = draw(n, 0, 2) ? nemesis_leader(n) : any_up(n);
    if (!m) return;
    SIM_COUNT(n->s, cache_miss_storm);
    engine_mem_set_miss(m->engine.inner, (uint32_t)draw(n, 10000, 1000000), draw(n, 1, UINT32_MAX));
    nemesis_after(n, duration(n), misses_end, m->host, 0, 0);
}

struct member *nemesis_victim(struct nemesis *n)
{
    struct member *m = any_up(n);
    return m && !m->damaged && members_may_lose(n->s, m) ? m : NULL;
}

/* Starts a scrub every second, across restarts, until the store is repaired. A scrub reads the
 * whole store and so finds corruption that no client request touches. */
static void scrub_until_intact(struct task *t)
{
    struct sim *s = t->n->s;
    struct member *m = &s->member[t->a];
    member_limit_corruption(m);
    if (member_store_is_intact(m)) return;
    if (m->state == MEMBER_UP) {
        world_enter(s->w, m->host);
        node_scrub(m->node);
        world_leave(s->w, m->host);
    }
    nemesis_after(t->n, SECOND, scrub_until_intact, m->host, 0, 0);
}

/* Makes some rows of these slots unreadable in a member's store. Either a client request or the
 * scrub finds the corruption first. */
static bool corrupt_slots(struct nemesis *n, struct member *m, uint64_t first, uint64_t end)
{
    uint8_t lo[2], hi[2];
    /* slot 0 holds the cluster map */
    uint64_t from = draw(n, 0, 2) ? draw(n, first, end - 1) : first;
    be16_put(lo, (uint16_t)from);
    be16_put(hi, (uint16_t)draw(n, from + 1, end));
    if (!m || !engine_mem_corrupt(m->disk, bytes_of(lo, 2), bytes_of(hi, 2))) return false;
    SIM_COUNT(n->s, store_corruption);
    m->store_corrupt = true;
    nemesis_after(n, draw(n, 0, 1) ? draw_ms(n, 0, 500) : draw_ms(n, 2000, 8000),
                  scrub_until_intact, m->host, 0, 0);
    return true;
}

/* Damages one store, or different slots of every store. A disk may also be lost already. */
static void inject_store_corruption(struct nemesis *n)
{
    struct sim *s = n->s;
    if (draw(n, 0, 2) == 0 || !members_may_all_be_damaged(s)) {
        (void)corrupt_slots(n, nemesis_victim(n), 0, SLOT_COUNT);
        return;
    }
    uint32_t count = 0, turn = (uint32_t)draw(n, 0, s->nodes - 1);
    for (uint32_t i = 0; i < s->nodes; i++) {
        struct member *m = &s->member[(i + turn) % s->nodes];
        if (m->state == MEMBER_UP && m->id && !m->damaged)
            count +=
                corrupt_slots(n, m, SLOT_COUNT * i / s->nodes, SLOT_COUNT * (i + 1) / s->nodes);
    }
    s->result->cover.bad_blocks += count > 1;
}

static void inject_damage(struct nemesis *n)
{
    char description[100];
    struct member *m = nemesis_victim(n);
    if (!m) return;
    member_kill(m, WORLD_POWER);
    if (world_damage(n->s->w, m->host, (enum world_damage)draw(n, 0, WORLD_DAMAGES - 1),
                     description, sizeof description)) {
        SIM_COUNT(n->s, damage);
        n->s->id[m->id].lost = true;
        m->damaged = true;
        world_log(n->s->w, m->host, "disk damaged: %s", description);
    }
    nemesis_restart(n, m, duration(n));
}

/* Replaces a member's disk with a copy that was saved before its last restart. This loses data as
 * corruption does, but is harder to detect. a: host; b: remaining retries. */
static void try_disk_rollback(struct task *t)
{
    struct nemesis *n = t->n;
    struct member *m = &n->s->member[t->a];
    bool may =
        !n->s->faults_ended && member_may_roll_back(m) && !m->damaged && members_may_lose(n->s, m);
    if (!may && t->b && !n->s->faults_ended) {
        nemesis_after(n, draw_ms(n, 100, 500), try_disk_rollback, t->a, t->b - 1, 0);
        return;
    }
    if (!may) return;
    SIM_COUNT(n->s, disk_rollback);
    member_kill(m, draw(n, 0, 1) ? WORLD_POWER : WORLD_EXIT);
    member_roll_back_disk(m);
    m->config.restored_from_backup = draw(n, 0, 1); /* the operator's mistake must do no harm */
    nemesis_restart(n, m, duration(n));
}

static void crash_after_copy(struct task *t)
{
    struct nemesis *n = t->n;
    if (!n->s->faults_ended) kill(n, &n->s->member[t->a], draw(n, 0, 1) ? WORLD_POWER : WORLD_EXIT);
}

static void inject_disk_rollback(struct nemesis *n)
{
    struct member *m = nemesis_victim(n);
    if (!m) return;
    member_save_disk(m);
    nemesis_after(n, draw_ms(n, 0, 300), crash_after_copy, m->host, 0, 0);
    nemesis_after(n, draw_ms(n, 500, 4000), try_disk_rollback, m->host, 10, 0);
}

/* ---- membership changes ---- */

static struct member *any_of(struct nemesis *n, enum member_state state)
{
    struct sim *s = n->s;
    uint32_t from = (uint32_t)draw(n, 0, s->nodes - 1);
    for (uint32_t i = 0; i < s->nodes; i++)
        if (s->member[(from + i) % s->nodes].state == state)
            return &s->member[(from + i) % s->nodes];
    return NULL;
}

/* Joins a spare node, or a previously removed one, with an empty disk. */
static void inject_join(struct nemesis *n)
{
    struct member *m = any_of(n, MEMBER_IDLE);
    if (!m) return;
    SIM_COUNT(n->s, joins);
    member_wipe(m);
    m->config.capacity = (uint32_t)draw(n, 0, 2) ? 100 : (uint32_t)draw(n, 30, 300);
    nemesis_restart(n, m, draw_ms(n, 0, 100));
}

/* Replaces a member's disk and follows the documented procedure: the node joins as a new member,
 * while the others may still consider the old one alive. */
static void inject_wipe(struct nemesis *n)
{
    struct member *m = nemesis_victim(n);
    if (!m || n->s->initial_nodes + n->s->nodes == 2) return;
    SIM_COUNT(n->s, wipes);
    member_kill(m, draw(n, 0, 1) ? WORLD_POWER : WORLD_EXIT);
    member_wipe(m);
    nemesis_restart(n, m, duration(n));
}

static void inject_replace_lost_node(struct nemesis *n)
{
    struct member *m = any_of(n, MEMBER_LOST);
    if (!m) return;
    SIM_COUNT(n->s, lost_nodes_replaced);
    member_wipe(m);
    nemesis_restart(n, m, draw_ms(n, 0, 1000));
}

/* Keeps a node down for a time on the order of the dead-node timeout. */
static void inject_long_outage(struct nemesis *n)
{
    struct member *m = any_up(n);
    if (!m) return;
    SIM_COUNT(n->s, long_outage);
    member_kill(m, draw(n, 0, 1) ? WORLD_POWER : WORLD_EXIT);
    nemesis_restart(n, m, draw_ms(n, 2000, 3500 + n->s->knobs.dead_node_timeout_ms + 3000));
}

/* ---- fault selection ---- */

/* Strikes a leader only while the clients of all other nodes must not notice it (G36). */
static void inject_failover(struct nemesis *n)
{
    struct member *m = nemesis_leader(n), *other = any_up(n);
    if (!m || nemesis_has_partition(n) || !failover_is_covered(m, 0)) return;
    uint64_t time = nemesis_election_time(n);
    switch (draw(n, 0, 6)) {
    case 0: return kill(n, m, draw(n, 0, 1) ? WORLD_EXIT : WORLD_POWER);
    case 1: return nemesis_graceful_restart(n, m);
    case 2: return world_pause(n->s->w, m->host, time);
    case 3: return nemesis_partition_for(n, node_set_of(m->host), (uint32_t)draw(n, 0, 2), time);
    case 4: return nemesis_block_link_for(n, m->host, other->host, 2 * time);
    case 5:
        nemesis_block_link_for(n, m->host, other->host, time);
        return (void)nemesis_after(n, draw_ms(n, 1, 100), crash_now, m->host, m->start_count, 0);
    default: return inject_reset(n);
    }
}

static const struct fault_kind kinds[FAULTS] = {
    [FAULT_CRASH] = {"crash", FAMILY_CRASH, 600000, 3000, 1, inject_crash},
    [FAULT_CRASH_ALL] = {"crash-all", FAMILY_CRASH, 250000, 7000, 1, inject_crash_all},
    [FAULT_POWER] = {"power", FAMILY_CRASH, 300000, 5000, 1, inject_power},
    [FAULT_CRASH_IN_RECOVERY] = {"crash-in-recovery", FAMILY_CRASH, 300000, 5000, 1,
                                 inject_crash_in_recovery},
    [FAULT_STOP] = {"stop", FAMILY_CRASH, 200000, 6000, 1, inject_stop},
    [FAULT_PAUSE] = {"pause", FAMILY_CLOCK, 400000, 1500, 1, inject_pause},
    [FAULT_PAUSE_LONG] = {"pause-long", FAMILY_CLOCK, 400000, 2500, 1, inject_pause_long},
    [FAULT_PARTITION] = {"partition", FAMILY_NET, 400000, 3000, 2, inject_partition},
    [FAULT_ONE_WAY] = {"one-way", FAMILY_NET, 350000, 3000, 2, inject_one_way},
    [FAULT_ISOLATE_LEADER] = {"isolate-leader", FAMILY_NET, 500000, 2000, 2, inject_isolate_leader},
    [FAULT_LEASE_AMNESIA] = {"lease-amnesia", FAMILY_NET, 300000, 2500, 3, inject_lease_amnesia},
    [FAULT_STALE_LOG] = {"stale-log", FAMILY_NET, 800000, 1000, 3, inject_stale_log},
    [FAULT_SWIZZLE] = {"swizzle", FAMILY_NET, 200000, 5000, 2, inject_swizzle},
    [FAULT_CLIENT_PARTITION] = {"client-partition", FAMILY_NET, 250000, 4000, 1,
                                inject_client_partition},
    [FAULT_SLOW_LINK] = {"slow-link", FAMILY_NET, 300000, 2500, 1, inject_slow_link},
    [FAULT_FRAMES] = {"frames", FAMILY_NET, 500000, 2000, 2, inject_frame_faults},
    [FAULT_RESET] = {"reset", FAMILY_NET, 400000, 1500, 1, inject_reset},
    [FAULT_WALL_CLOCK_JUMP] = {"wall-clock-jump", FAMILY_CLOCK, 300000, 3000, 1,
                               inject_wall_clock_jump},
    [FAULT_CLOCK_DRIFT] = {"clock-drift", FAMILY_CLOCK, 500000, 2500, 1, inject_clock_drift},
    [FAULT_STALL] = {"stall", FAMILY_CLOCK, 250000, 4000, 1, inject_stall},
    [FAULT_DISK_STALL] = {"disk-stall", FAMILY_DISK, 300000, 4000, 1, inject_disk_stall},
    [FAULT_DISK_SLOW] = {"disk-slow", FAMILY_DISK, 300000, 3000, 1, inject_disk_slow},
    [FAULT_DISK_ERROR] = {"disk-error", FAMILY_DISK, 250000, 5000, 1, inject_disk_error},
    [FAULT_DISK_FULL] = {"disk-full", FAMILY_DISK, 200000, 5000, 1, inject_disk_full},
    [FAULT_INGEST_FULL] = {"ingest-full", FAMILY_DISK, 200000, 4000, 1, inject_ingest_full},
    [FAULT_COMPACTION_DEBT] = {"compaction-debt", FAMILY_DISK, 200000, 4000, 1,
                               inject_compaction_debt},
    [FAULT_CACHE_MISSES] = {"cache-misses", FAMILY_DISK, 400000, 1500, 1, inject_cache_misses},
    [FAULT_DAMAGE] = {"damage", FAMILY_DISK, 150000, 4000, 3, inject_damage},
    [FAULT_FORMAT] = {"format", FAMILY_DISK, 250000, 4000, 3, inject_format},
    [FAULT_DISK_ROLLBACK] = {"disk-rollback", FAMILY_DISK, 350000, 3000, 3, inject_disk_rollback},
    [FAULT_JOIN] = {"join", FAMILY_MEMBERSHIP, 800000, 3000, 1, inject_join},
    [FAULT_WIPE] = {"wipe", FAMILY_MEMBERSHIP, 400000, 6000, 1, inject_wipe},
    [FAULT_REPLACE_LOST_NODE] = {"replace-lost-node", FAMILY_MEMBERSHIP, 700000, 2000, 1,
                                 inject_replace_lost_node},
    [FAULT_LONG_OUTAGE] = {"long-outage", FAMILY_MEMBERSHIP, 400000, 6000, 1, inject_long_outage},
    [FAULT_LAST_COPY] = {"last-copy", FAMILY_MEMBERSHIP, 500000, 5000, 3, inject_last_copy},
    [FAULT_STORE_ERROR] = {"store-error", FAMILY_DISK, 300000, 4000, 1, inject_store_error},
    [FAULT_STORE_CORRUPTION] = {"store-corruption", FAMILY_DISK, 300000, 4000, 3,
                                inject_store_corruption},
    [FAULT_BATCH] = {"batch", FAMILY_CRASH | FAMILY_NET, 400000, 800, 1, inject_batch_fault},
    [FAULT_ZONE_CUT] = {"zone-cut", FAMILY_ZONES, 700000, 3000, 3, inject_zone_cut},
    [FAULT_ZONE_LOSS] = {"zone-loss", FAMILY_ZONES, 600000, 2000, 3, inject_zone_loss},
    [FAULT_RTT_JUMP] = {"rtt-jump", FAMILY_ZONES, 600000, 2000, 3, inject_rtt_jump},
    [FAULT_THIN_ROUTE] = {"thin-route", FAMILY_ZONES, 400000, 4000, 3, inject_thin_route},
    [FAULT_FREEZE] = {"freeze", FAMILY_ZONES, 600000, 1500, 3, inject_freeze_fault},
    [FAULT_RESET_STORM] = {"reset-storm", FAMILY_NET, 250000, 4000, 2, inject_reset_storm},
    [FAULT_MACHINE_CRASH] = {"machine-crash", FAMILY_LANES, 700000, 3000, 1, inject_machine_crash},
    [FAULT_MACHINE_PAUSE] = {"machine-pause", FAMILY_LANES, 500000, 3000, 1, inject_machine_pause},
    [FAULT_MACHINE_CUT] = {"machine-cut", FAMILY_LANES, 600000, 3000, 1, inject_machine_cut},
    [FAULT_CORES_CHANGE] = {"cores-change", FAMILY_LANES, 400000, 4000, 1, inject_cores_change},
    [FAULT_FAILOVER] = {"failover", FAMILY_CRASH | FAMILY_NET, 0, 200, 3, inject_failover},
    [FAULT_CLONE] = {"clone", FAMILY_CRASH, 300000, 2500, 1, inject_clone},
    [FAULT_TWIN] = {"twin", FAMILY_CRASH, 200000, 5000, 2, inject_twin},
    [FAULT_MISSING_VOLUME] = {"missing-volume", FAMILY_DISK, 300000, 4000, 1,
                              inject_missing_volume},
    [FAULT_LOAD] = {"load", FAMILY_LAYOUT, 700000, 2000, 3, inject_load},
    [FAULT_SPACE_SHORTAGE] = {"space-shortage", FAMILY_LAYOUT, 700000, 1500, 3,
                              inject_space_shortage},
    [FAULT_WRITE_CACHE] = {"write-cache", FAMILY_DISK, 300000, 3000, 3, inject_lost_write_cache},
    [FAULT_CLOCK_STOP] = {"clock-stop", FAMILY_CLOCK, 500000, 2500, 1, inject_clock_stop},
};

static void inject(struct nemesis *n, enum fault f)
{
    if (n->outage.active || n->paused || n->s->growing) return;
    world_hash_event(n->s->w, 'N', f, 0);
    world_log(n->s->w, n->s->clients_host, "fault: %s%s", kinds[f].name, n->focus ? ", aimed" : "");
    kinds[f].inject(n);
}

void nemesis_inject_any(struct nemesis *n)
{
    enum fault used[FAULTS];
    uint32_t count = 0;
    for (uint32_t f = 0; f < FAULTS; f++)
        if (n->schedule[f].mean_ns) used[count++] = f;
    if (count) inject(n, used[draw(n, 0, count - 1)]);
}

static void schedule_fire(void *ctx)
{
    struct fault_schedule *c = ctx;
    struct nemesis *n = c->n;
    if (n->s->faults_ended || n->s->stop) return;
    inject(n, c->fault);
    world_after(n->s->w, draw(n, 1, 2 * c->mean_ns), schedule_fire, c);
}

static bool run_allows(const struct sim *s, uint8_t family)
{
    if (s->fault_free) return false;
    switch (s->options.mode) {
    case SIM_CRASHES: return family == FAMILY_CRASH;
    case SIM_NETWORK: return family == FAMILY_NET;
    case SIM_DISKS: return family == FAMILY_DISK || family == FAMILY_CRASH;
    case SIM_CLOCKS: return family == FAMILY_CLOCK || family == FAMILY_NET;
    case SIM_FAILOVER: return false;
    default: return true;
    }
}

struct nemesis *nemesis_new(struct sim *s)
{
    struct nemesis *n = mem_zalloc(sizeof *n);
    n->s = s;
    prng_init(&n->random, hash_mix(s->options.seed ^ 0x6e656d65));
    list_init(&n->tasks);
    struct prng others = n->random;
    for (uint32_t f = 0; f < FAULTS; f++) {
        bool has = prng_chance(&n->random, kinds[f].chance_ppm);
        /* In this mode the aimed fault always occurs, and the others are rarer, so that the
         * cluster is often healthy enough to form batches. */
        if (s->options.mode == SIM_BATCHES) has = f == FAULT_BATCH || (has && draw(n, 0, 1));
        uint64_t mean = draw_ms(n, kinds[f].interval_ms / 3, 3 * kinds[f].interval_ms);
        if (s->options.mode == SIM_REPLACE) {
            bool replaces = f == FAULT_JOIN || f == FAULT_WIPE || f == FAULT_REPLACE_LOST_NODE;
            has = replaces || (has && draw(n, 0, 1));
            if (replaces) mean /= 6;
        }
        if (s->options.mode == SIM_LAYOUT) {
            bool splits = f == FAULT_JOIN || kinds[f].family == FAMILY_LAYOUT;
            has = splits || (has && draw(n, 0, 1));
            if (f == FAULT_JOIN) mean /= 4;
        }
        /* Recovery takes longer over distance, so the faults of single nodes are rarer. */
        if (kinds[f].family == FAMILY_ZONES)
            has &= s->regions != NULL;
        else if (s->regions && f != FAULT_JOIN)
            has &= draw(n, 0, 1), mean = regions_stretch(s, mean);
        /* A join is no fault, and replicas can move only if there are further nodes. */
        if (f != FAULT_JOIN && !run_allows(s, kinds[f].family)) has = false;
        if (f == FAULT_CLOCK_STOP && s->knobs.read_mode == NODE_READ_LEASE) has = false;
        if (f == FAULT_FAILOVER) has = s->options.mode == SIM_FAILOVER;
        if (kinds[f].family == FAMILY_LANES && s->first_lane == s->nodes) has = false;
        if (s->nodes < kinds[f].nodes_min) has = false;
        if (kinds[f].family == FAMILY_MEMBERSHIP && !sim_has(s, SIM_WITH_ELASTIC)) has = false;
        if (kinds[f].family == FAMILY_LAYOUT && !sim_has(s, SIM_WITH_LAYOUT)) has = false;
        n->schedule[f] = (struct fault_schedule){n, f, has ? mean : 0};
        if (f == FAULT_LAST_COPY) others = n->random;
    }
    n->random = others;
    return n;
}

/* Sets the base latencies and the mild network faults that last for the whole fault phase. */
static void set_background_faults(struct nemesis *n)
{
    struct sim *s = n->s;
    for (uint32_t i = 0; i < s->nodes; i++) disk_reset_latency(s, i);
    for (uint32_t i = 0; i <= s->clients_host; i++)
        for (uint32_t j = 0; j <= s->clients_host; j++) link_reset(s, i, j);
    if (!run_allows(s, FAMILY_NET)) return;
    uint32_t split = draw(n, 0, 1) ? (uint32_t)draw(n, 0, 300000) : 0,
             refuse = draw(n, 0, 3) ? 0 : 200000;
    uint32_t reset = draw(n, 0, 3) ? 0 : (uint32_t)draw(n, 1, 500);
    for (uint32_t i = 0; i <= s->clients_host; i++)
        for (uint32_t j = 0; j <= s->clients_host; j++) {
            struct world_link *l = world_link(s->w, i, j);
            l->split_ppm = split;
            l->refuse_ppm = refuse;
            l->reset_ppm = reset;
        }
}

/* Erases the disk of an initial node that may not know its id yet. The first seed may have listed
 * that disk already, so the id counts as lost until the new disk turns out to get it. */
static void wipe_while_forming(struct nemesis *n, struct member *m)
{
    struct sim *s = n->s;
    if (!m || s->cluster || s->initial_nodes < 3 || s->site || s->regions) return;
    if (s->result->cover.forming_wipes || m->host >= s->initial_nodes) return;
    SIM_COUNT(s, forming_wipes);
    member_kill(m, WORLD_POWER);
    member_wipe(m);
    s->id[m->host + 1].lost = true;
    nemesis_restart(n, m, draw_ms(n, 1, 500));
}

/* The cluster forms too quickly for the usual intervals between faults. a: the faults left. */
static void disturb_forming(struct task *t)
{
    struct nemesis *n = t->n;
    struct sim *s = n->s;
    if (s->formed_at || s->faults_ended || !t->a) return;
    SIM_COUNT(s, forming_faults);
    if (run_allows(s, FAMILY_DISK) && draw(n, 0, 3) == 0)
        wipe_while_forming(n, any_up(n));
    else
        nemesis_inject_any(n);
    nemesis_after(n, draw_ms(n, 1, 300), disturb_forming, t->a - 1, 0, 0);
}

void nemesis_start(struct nemesis *n, uint64_t fault_phase_ns)
{
    set_background_faults(n);
    if (!n->s->fault_free && !n->s->growing && draw(n, 0, 2) == 0)
        nemesis_after(n, draw_ms(n, 1, 500), disturb_forming, (uint32_t)draw(n, 1, 6), 0, 0);
    for (uint32_t f = 0; f < FAULTS; f++)
        if (n->schedule[f].mean_ns)
            world_after(n->s->w, draw(n, 1, 2 * n->schedule[f].mean_ns), schedule_fire,
                        &n->schedule[f]);
    if (run_allows(n->s, FAMILY_CLOCK))
        for (uint32_t i = 0; i < n->s->nodes; i++) inject_clock_drift(n);
    if (run_allows(n->s, FAMILY_NET)) outage_schedule(n, fault_phase_ns);
}

static void links_heal(struct sim *s, uint32_t keep_down)
{
    for (uint32_t i = 0; i <= s->clients_host; i++)
        for (uint32_t j = 0; j <= s->clients_host; j++) {
            struct world_link *l = world_link(s->w, i, j);
            *l = (struct world_link){.blocked = l->blocked};
            link_reset(s, i, j);
            if (i != j && (i == keep_down || j == keep_down)) world_block(s->w, i, j, true);
        }
}

void nemesis_heal(struct nemesis *n, uint32_t keep_down)
{
    struct sim *s = n->s;
    for (uint32_t i = 0; i < s->nodes && s->backup; i++)
        if (member_encryption_catch_up(&s->member[i])) kill(n, &s->member[i], WORLD_EXIT);
    struct list *last = n->tasks.prev;
    s->faults_ended = true;
    if (keep_down != UINT32_MAX) s->member[keep_down].isolated = true;
    s->knobs.snapshot_rate = 0;
    for (uint32_t i = 0; i < s->nodes; i++) {
        s->member[i].config.snapshot_rate = 0;
        if (s->member[i].node) node_limit_snapshots(s->member[i].node, 0);
        world_disk(s->w, i)->error_ppm = world_disk(s->w, i)->crash_in_write_ppm = 0;
        s->member[i].engine.fail_ppm = 0;
        world_resume(s->w, i);
    }
    /* Runs every pending task now, which ends all faults and starts the stopped nodes. Tasks that
     * are added during this loop run at their scheduled time. */
    for (struct list *at = n->tasks.next; last != &n->tasks; at = at->next) {
        struct task *t = LIST_OF(at, struct task, in_nemesis);
        if (!t->done) t->run(t);
        t->done = true;
        if (at == last) break;
    }
    links_heal(s, keep_down);
    regions_heal(s);
}

void nemesis_free(struct nemesis *n)
{
    struct list *at;
    if (!n) return;
    while ((at = list_pop(&n->tasks))) mem_free(LIST_OF(at, struct task, in_nemesis));
    mem_free(n);
}
