/* Drives one simulated run: derives the configuration from the seed, runs the fault phase and the
 * liveness phase, and then checks the recorded histories. */
#include "sim/run.h"
#include "sim/extension.h"
#include "sim/lanes.h"

#include "sim/checkers/commit_log.h"
#include "sim/checkers/readable_copy.h"
#include "sim/checkers/serial_history.h"
#include "sim/checkers/progress.h"
#include "sim/faults/loss_episode.h"
#include "sim/faults/wrong_clocks.h"
#include "sim/members.h"
#include "sim/regions.h"
#include "sim/standby.h"
#include "sim/workloads/overload.h"
#include "sim/workloads/pubsub.h"

#include "base/array.h"
#include "node/groups/groups.h"
#include "node/wire/wire.h"
#include "sim/workloads/append.h"
#include "sim/workloads/awaiting.h"
#include "sim/workloads/backup.h"
#include "sim/workloads/bank.h"
#include "sim/workloads/cache.h"
#include "sim/workloads/client.h"
#include "sim/workloads/db_snapshot.h"
#include "sim/workloads/follow.h"
#include "sim/workloads/feed.h"
#include "sim/workloads/general.h"
#include "sim/workloads/jobs.h"
#include "sim/workloads/lifetimes.h"
#include "sim/workloads/optimists.h"
#include "sim/workloads/monitor.h"
#include "sim/workloads/queue.h"
#include "sim/workloads/readers.h"
#include "sim/workloads/deploys.h"
#include "sim/workloads/secrets.h"
#include "sim/workloads/visibility.h"

#include <stdarg.h>

#define LIVENESS_BOUND (10 * SECOND)
/* Longer than LIVENESS_BOUND because a node that has not noticed a client's disconnect keeps
 * retrying that client's transaction for up to 10 s. */
#define CLIENTS_BOUND           (2 * LIVENESS_BOUND)
#define BACKLOG_BOUND           (4 * LIVENESS_BOUND) /* see follow_slowest_client */
#define BACKLOG_CONNECTIONS_MIN 8
/* A job may spend five failed snapshot attempts of 10 s each, and an unresponsive node times out
 * only after 30 s. */
#define JOBS_BOUND (12 * LIVENESS_BOUND)
/* A node that missed the end of a job keeps the job's outputs for one minute. */
#define CLEANUP_BOUND (9 * LIVENESS_BOUND)
/* The migration's clients take several steps in turn, and each may first have to time out. */
#define FOLLOW_BOUND (4 * LIVENESS_BOUND)
/* An upload to a node that has become unreachable must time out first. */
#define ERASURE_BOUND (240 * SECOND) /* it waits for abandoned snapshots and staged rows */
#define BACKUP_BOUND  (6 * LIVENESS_BOUND)
/* Leaders that have moved recently follow the load only after 20 layout periods. */
#define LEADERS_BOUND (3 * LIVENESS_BOUND)
/* The scans for the feeds' initial data take round trips to each group, one after the other. */
#define FEEDS_BOUND       (9 * LIVENESS_BOUND)
#define CONVERGENCE_BOUND (60 * SECOND)
#define GROWTH_BOUND      (60 * SECOND)
#define SMALL_NODES_MAX   7 /* the limit of all modes except SIM_LARGE and SIM_WIDE */
#define WIDE_NODES        70
#define LARGE_NODES_MAX   11
#define TICKS_DEFAULT     20000
#define TICKS_STANDBY     7500
#define TICKS_WIDE        6000
#define TICKS_EXTENSION   6000
#define TICKS_PER_FEATURE 1500

const char *const sim_mode_names[SIM_EXTENSION] = {
    "swarm",   "calm",    "crashes", "network", "disks",    "clocks",  "elastic", "batches",
    "reshape", "replace", "backup",  "follow",  "feed",     "general", "large",   "regions",
    "standby", "wide",    "lanes",   "erasure", "failover", "layout",  "lost"};

const char *sim_class_name(enum sim_class class)
{
    static const char *const names[SIM_CLASSES] = {
        [SIM_PASSED] = "passed",
        [SIM_AGREEMENT] = "agreement",
        [SIM_LINEARIZABILITY] = "linearizability",
        [SIM_ATOMICITY] = "atomicity",
        [SIM_ISOLATION] = "isolation",
        [SIM_MODEL] = "model",
        [SIM_DIVERGED] = "diverged",
        [SIM_BACKUP] = "backup",
        [SIM_FEED] = "feed",
        [SIM_ERASED] = "erasure",
        [SIM_STANDBY_STATE] = "standby",
        [SIM_LIVENESS] = "liveness",
        [SIM_UNEXPECTED_EXIT] = "unexpected-exit",
        [SIM_PROTOCOL] = "protocol",
        [SIM_NONDETERMINISM] = "determinism",
        [SIM_ASSERTED] = "assertion",
    };
    return names[class];
}

void sim_fail(struct sim *s, enum sim_class class, const char *format, ...)
{
    va_list args;
    if (s->stop) return;
    s->stop = true;
    s->result->class = class;
    va_start(args, format);
    (void)vsnprintf(s->result->why, sizeof s->result->why, format, args);
    va_end(args);
    if (class == SIM_LIVENESS && s->options.verbose) members_print(s);
    world_log(s->w, s->clients_host, "FAILURE %s: %s", sim_class_name(class), s->result->why);
    struct sim *other = s->standby ? s->standby->site[!s->site] : NULL;
    if (other)
        sim_fail(other, class, "in the %s cluster: %s", s->site ? "second" : "first",
                 s->result->why);
}

/* ---- configuration drawn from the seed ---- */

static uint64_t draw(struct sim *s, uint64_t min, uint64_t max)
{
    return min + prng_below(&s->random, max - min + 1);
}

#define PICK(s, ...)                                                                               \
    ((const uint64_t[]){__VA_ARGS__}[draw(s, 0, sizeof((const uint64_t[]){__VA_ARGS__}) / 8 - 1)])

/* In a third of the runs that have a spare node, makes the first spare a witness. Usually also
 * reduces three initial nodes to two, because only then is the witness needed. */
static void draw_witness(struct sim *s, uint64_t spares)
{
    bool two = draw(s, 0, 3) && s->initial_nodes == 3 && !s->options.nodes;
    s->witness = spares && draw(s, 0, 2) == 0;
    if (!s->witness) return;
    if (two) {
        s->initial_nodes--;
        s->nodes--;
    }
    SIM_COUNT(s, witnesses);
}

/* Adds spare nodes, which may join later. */
static void draw_elastic(struct sim *s)
{
    struct node_config *c = &s->knobs;
    bool replaces = s->options.mode == SIM_REPLACE;
    uint64_t spares = draw(s, replaces ? 2 : 0, 3);
    s->skips_ids = replaces || hash_mix(s->options.seed ^ 0x696473) % 2;
    uint32_t nodes_max = s->options.mode == SIM_LARGE ? LARGE_NODES_MAX : SMALL_NODES_MAX;
    s->nodes += (uint32_t)spares;
    if (s->nodes > nodes_max) s->nodes = nodes_max;
    draw_witness(s, spares);
    c->dead_node_timeout_ms = (uint32_t)PICK(s, 1000, 4000, 7000, SIM_GRACE_SHORT);
    if (s->initial_nodes == 5) c->replicas = (uint32_t)PICK(s, 3, 3, 5);
    SIM_COUNT(s, elastic);
}

/* A few nodes form the cluster, and all others join (grow). Most of them get a replica. */
static void draw_wide(struct sim *s)
{
    s->nodes = s->options.nodes ? s->options.nodes : WIDE_NODES;
    s->initial_nodes = s->nodes < NODE_INITIAL_NODES_MAX ? s->nodes : NODE_INITIAL_NODES_MAX;
    s->initial_groups = s->groups = (s->nodes + 2) / 3;
    s->knobs.replicas = s->nodes < 3 ? 0 : 3;
    s->knobs.dead_node_timeout_ms = (uint32_t)PICK(s, 1000, 4000);
    s->skips_ids = s->growing = true;
}

/* In three runs of eight, starts the counters just below 2^16, 2^31 or 2^32
 * (docs/reference/limits.md). A short distance to the boundary lets slow counters, such as the
 * restart count, cross it; a long distance lets fast counters cross in mid-run. The choice uses a
 * hash of the seed instead of the shared generator, so that it does not change the other runs. */
static void draw_counter_start(struct sim *s)
{
    static const unsigned bits[] = {16, 31, 32}, distance[] = {2, 3, 6, 40, 300};
    struct sim_cover *cover = &s->result->cover;
    uint64_t roll = hash_mix(s->options.seed ^ 0x616765), kind = roll % 8;
    if (kind >= 3) return;
    s->knobs.age.counters = (1ull << bits[kind]) - distance[roll / 8 % 5];
    s->knobs.age.replica_id = kind ? (1u << 15) - 2 : RING_REPLICA_ID_END - 1000;
    cover->counters_16 += kind == 0;
    cover->counters_31 += kind == 1;
    cover->counters_32 += kind == 2;
}

/* In one run of four, colocation rules cover the keys of some workloads. Those keys are then in
 * other slots than a node without the rules would compute. Each set of rules leaves some workloads'
 * keys spread over the groups. */
static void draw_colocation(struct sim *s)
{
    static const char *const rules[] = {
        "acct:,pair:,list1,list2,once*:,queue:,into:*:", "teller:,last:,list0,many*:,shared:,x*:,c",
        "none,acct:1,into:,list*:,once,y*:,z*:,m,h"};
    uint64_t roll = hash_mix(s->options.seed ^ 0x72756c65) % 12;
    if (roll >= 3) return;
    s->knobs.colocate = rules[roll];
    SIM_COUNT(s, colocation);
}

/* Starts with the default number of groups, and with a period so short that the number changes
 * during the run. */
static void draw_layout(struct sim *s)
{
    s->initial_groups = 0;
    s->groups = 1;
    s->knobs.layout_period_ms = (uint32_t)PICK(s, 100, 200);
    SIM_COUNT(s, layout_runs);
}

static void draw_knobs(struct sim *s)
{
    uint64_t roll = draw(s, 0, 99);
    s->initial_nodes = s->options.nodes ? s->options.nodes : roll < 80 ? 3 : roll < 90 ? 5 : 1;
    /* With five nodes, a fault can stop some groups and leave others. */
    if (s->options.mode == SIM_GENERAL && !s->options.nodes && roll < 40) s->initial_nodes = 5;
    s->initial_groups = s->groups = (uint32_t)PICK(s, 1, 1, 2, 3, 4, 8);
    if (s->options.mode == SIM_BATCHES && s->groups == 1) s->initial_groups = s->groups = 6;
    if (s->options.mode == SIM_LARGE && !s->options.nodes) {
        s->initial_nodes = SMALL_NODES_MAX + 1;
        s->knobs.replicas = roll < 85 ? 3 : 5;
    }
    s->nodes = s->initial_nodes;
    if (s->options.mode == SIM_REGIONS)
        regions_draw_nodes(s);
    else if (s->options.mode == SIM_WIDE)
        draw_wide(s);
    else if (sim_has(s, SIM_WITH_ELASTIC))
        draw_elastic(s);
    lanes_draw(s);
    if (sim_has(s, SIM_WITH_LAYOUT)) draw_layout(s);
    draw_counter_start(s);
    if (!s->site) draw_colocation(s); /* a standby has the rules of its primary */
    s->clients_host = s->nodes;
    struct node_config *c = &s->knobs;
    c->snapshot_chunk = (size_t)PICK(s, 0, 300, 2000, 30000);
    /* The nonzero rates are slow enough for faults to interrupt a transfer. */
    c->snapshot_rate = PICK(s, 0, 0, 50000, 200000);
    /* The workloads have little data, so a snapshot would nearly always be cheaper than the log. */
    c->assumed_copy_bytes = PICK(s, 0, 0, 1 << 20, 1 << 30);
    c->read_mode = draw(s, 0, 9) < 3 ? NODE_READ_LEASE : NODE_READ_QUORUM;
    features_draw_sizes(&s->random, c);
    c->history_bytes = 16 * IO_BLOCK;
    /* Leases that last much longer than an election test that lease grants are respected. Large
     * clock drift, with the nodes configured to expect it, tests the drift margin. */
    c->timing.lease_ms = (uint32_t)PICK(s, 100, 200, 400, 400, 1000, 2000);
    /* Faster heartbeats between hundreds of nodes would take most of the CPU time. */
    if (s->options.mode == SIM_WIDE && c->timing.lease_ms < 1000) c->timing.lease_ms = 1000;
    c->timing.election_ms = (uint32_t)(c->timing.lease_ms * PICK(s, 1, 2, 3, 4, 6) / 4);
    if (c->timing.election_ms < 75) c->timing.election_ms = 75;
    uint32_t beat =
        c->timing.lease_ms < c->timing.election_ms ? c->timing.lease_ms : c->timing.election_ms;
    c->timing.heartbeat_ms = (uint32_t)(beat / PICK(s, 4, 8, 10));
    c->timing.drift_ppm = (uint32_t)PICK(s, 5000, 5000, 20000, 100000);
    c->timing.campaigns_max = (uint32_t)PICK(s, 0, 1, 2);
    /* The longest probation must end while the cluster converges. */
    c->timing.probation_ms = 100u << hash_mix(s->options.seed ^ 0x7369636b) % 3;
    c->timing.power_cut_wait_ms = 100u << hash_mix(s->options.seed ^ 0x706f776572) % 5;
    c->boot_id = 1;
    c->jobs.slots = 2;
    EXTENSION_FOR_EACH (sim_extensions, x)
        if (x->configure && sim_has_extension(s, x)) x->configure(s, c);
    c->txn_queue_ms = overload_queue_ms(s);
    if (s->groups == 2) c->secret = BYTES("what the nodes of this run share");
    s->drift_ppm = s->options.drift_ppm ? s->options.drift_ppm : (int32_t)c->timing.drift_ppm;
    s->link_ns = s->latency_ns =
        draw(s, 0, 2) ? 50 * MICROSECOND
                      : draw(s, 1, c->timing.election_ms < 640 ? c->timing.election_ms / 16 : 40) *
                            MILLISECOND;
    s->write_ns = PICK(s, 80 * MICROSECOND, 80 * MICROSECOND, MILLISECOND, 8 * MILLISECOND);
    /* Without batches, the overload workload fills the queue of transactions much sooner. */
    c->no_txn_batching = c->txn_queue_ms && s->options.mode != SIM_BATCHES && draw(s, 0, 1);
    c->loop_seems_busy = hash_mix(s->options.seed ^ 0x62757379) % 2;
    regions_draw_knobs(s);
    s->result->cover.quorum_reads += c->read_mode == NODE_READ_QUORUM;
    s->result->cover.one_node += s->initial_nodes == 1;
    s->result->cover.five_nodes += s->initial_nodes == 5;
}

/* ---- phases of a run ---- */

/* Each feature adds work, and a cluster without faults serves many more requests. Such runs are
 * shorter by default, so that seeds take similar amounts of CPU time. */
static uint64_t fault_phase_ms(const struct sim *s)
{
    if (s->options.ticks) return s->options.ticks;
    if (s->standby) return TICKS_STANDBY;
    enum sim_mode mode = s->options.mode;
    if (mode == SIM_WIDE) return TICKS_WIDE;
    if (mode == SIM_ERASURE) return TICKS_DEFAULT * 3 / 4;
    if (mode == SIM_EXTENSION) return s->fault_free ? TICKS_EXTENSION / 2 : TICKS_EXTENSION;
    if (mode != SIM_SWARM && mode != SIM_LANES && mode != SIM_LARGE && mode != SIM_REGIONS)
        return TICKS_DEFAULT;
    int ms = TICKS_DEFAULT - TICKS_PER_FEATURE * __builtin_popcount(s->result->features);
    if (s->fault_free) ms /= 2;
    return (uint64_t)(ms > TICKS_DEFAULT / 4 ? ms : TICKS_DEFAULT / 4);
}

/* Most runs form their cluster early, because the workloads need the time. */
static void draw_seeds_wait(struct sim *s)
{
    bool is_long = fault_phase_ms(s) >= TICKS_DEFAULT / 2 && !s->fault_free;
    s->knobs.seeds.wait_ms = (uint32_t)PICK(s, 1, 100, 100, 100, 400, is_long ? 0 : 1);
}

static void on_line(void *ctx, uint32_t host, const char *text)
{
    struct sim *s = ctx;
    uint64_t now = world_now(s->w);
    printf("%4u.%06u %s%s%u %s\n", (unsigned)(now / SECOND), (unsigned)(now % SECOND / 1000),
           s->site ? "second " : "", host == s->clients_host ? "clients " : "node ",
           host == s->clients_host ? 0 : host + 1, text);
}

static void check_invariants(void *ctx)
{
    struct sim *s = ctx;
    members_check_invariants(s);
    if (!s->stop) world_after(s->w, sim_sample_ns(s), check_invariants, s);
}

static void start_one(void *ctx)
{
    struct member *m = ctx;
    if (m->state != MEMBER_DOWN || m->start_count) return;
    if (!member_start(m))
        sim_fail(m->s, SIM_UNEXPECTED_EXIT, "node %u failed its first start: %s", m->host + 1,
                 m->exit_message);
}

static void join_spare(void *ctx)
{
    struct member *m = ctx;
    if (m->state != MEMBER_IDLE) return;
    SIM_COUNT(m->s, joins);
    member_wipe(m);
    start_one(m);
}

static void after_iteration(void *ctx, uint32_t host)
{
    struct sim *s = ctx;
    commit_log_observe_clock(s, host);
    if (host < s->nodes && s->member[host].state == MEMBER_UP && !world_dead(s->w, host))
        readable_copy_observe(&s->member[host]);
    if (s->nemesis) nemesis_after_iteration(s->nemesis, host);
}

static struct world *world_make(struct sim *s)
{
    struct world_options o = {
        .seed = s->options.seed,
        .hosts = s->nodes + 1 + sim_copy_hosts(s),
        .framed_hosts = s->nodes,
        .frame = wire_frame_size,
        .may_disturb = wire_frame_may_disturb,
        .died = member_died,
        .after_iteration = after_iteration,
        .line = s->options.verbose ? on_line : NULL,
        .ctx = s,
    };
    return world_new(&o);
}

static void run_for(struct sim *s, uint64_t time)
{
    world_run(s->w, world_now(s->w) + time, &s->stop);
}

/* Returns true if any replica is installing a snapshot. Such a replica votes but has no usable
 * state, so its group cannot tolerate the loss of another member until the installation ends
 * (docs/concepts/guarantees.md). */
static bool any_replica_installing(struct sim *s)
{
    struct node_group_view v;
    for (uint32_t i = 0; i < s->nodes; i++)
        for (uint32_t g = 0; g < s->groups; g++)
            if (s->member[i].state == MEMBER_UP && member_group(&s->member[i], g, &v) &&
                v.installing)
                return true;
    return false;
}

/* Picks a host that stays partitioned during the liveness phase, or UINT32_MAX for none. Only a
 * host whose permanent loss the cluster must tolerate qualifies. */
static uint32_t draw_isolated_host(struct sim *s)
{
    uint32_t host = (uint32_t)draw(s, 0, s->nodes - 1);
    const struct member *m = &s->member[host];
    if (s->fault_free || draw(s, 0, 1)) return UINT32_MAX;
    if (m->damaged || m->state == MEMBER_IDLE || !members_may_lose(s, m) ||
        any_replica_installing(s))
        return UINT32_MAX;
    SIM_COUNT(s, one_node_isolated);
    return host;
}

static bool registers_done(struct sim *s, char *missing, size_t size)
{
    return registers_made_progress(s->registers, missing, size);
}

static bool lists_done(struct sim *s, char *missing, size_t size)
{
    return append_made_progress(s->append, missing, size);
}

static bool general_done(struct sim *s, char *missing, size_t size)
{
    s->work_left = general_backlog(s->general);
    return general_made_progress(s->general, missing, size);
}

static bool general_drained(struct sim *s, char *missing, size_t size)
{
    return general_is_drained(s->general, missing, size);
}

static bool overload_done(struct sim *s, char *missing, size_t size)
{
    s->work_left = overload_backlog(s->overload);
    return overload_made_progress(s->overload, missing, size);
}

static bool bank_done(struct sim *s, char *missing, size_t size)
{
    return bank_made_progress(s->bank, missing, size);
}

static bool snapshots_done(struct sim *s, char *missing, size_t size)
{
    s->work_left = snapshot_workload_unread_splits(s->snapshots);
    return snapshot_workload_made_progress(s->snapshots, missing, size);
}

static bool others_done(struct sim *s, char *missing, size_t size)
{
    return queues_made_progress(s->queues, missing, size) &&
           caches_made_progress(s->caches, missing, size) &&
           readers_made_progress(s->readers, missing, size) &&
           pubsub_workload_made_progress(s->pubsub, missing, size);
}

static bool follow_done(struct sim *s, char *missing, size_t size)
{
    return follow_workload_is_finished(s->follow, missing, size);
}

static bool jobs_done(struct sim *s, char *missing, size_t size)
{
    return job_workload_made_progress(s->jobs, missing, size);
}

static bool backup_done(struct sim *s, char *missing, size_t size)
{
    return backup_workload_made_progress(s->backup, missing, size);
}

static bool feeds_done(struct sim *s, char *missing, size_t size)
{
    return feeds_made_progress(s->feeds, missing, size);
}

static bool jobs_cleaned_up(struct sim *s, char *missing, size_t size)
{
    return job_workload_is_clean(s->jobs, missing, size);
}

/* A condition, and the state of its countdown. */
struct goal {
    sim_condition *done;
    uint64_t bound;
    uint64_t least, least_at; /* the least work that it has reported, and when it first did */
};

/* Only a client's own success restarts its countdown, with one exception. A client that gives up
 * within a second leaves its pipeline behind, which must run because the connection may be only
 * half closed (G5). During an outage, a hundred such transactions can gather on a few keys, of
 * which a slow cluster commits three per second. Newer ones time out behind them
 * (docs/reference/timings.md). */
static void follow_slowest_client(struct sim *s, struct goal *g, uint64_t began)
{
    uint64_t now = world_now(s->w);
    if (g->least_at < s->served_at) g->least_at = s->served_at;
    if (now < began + regions_stretch(s, BACKLOG_BOUND) &&
        progress_closed_transactions(s) >= BACKLOG_CONNECTIONS_MIN)
        g->least_at = now;
}

/* Runs the world until all conditions hold, and returns NULL. If a countdown ends first, returns
 * its goal, and describes the deficit in `missing`. */
static const struct goal *pursue(struct sim *s, uint64_t began, struct goal *goals, size_t count,
                                 char *missing, size_t size)
{
    for (bool waits = true; waits && !s->stop;) {
        waits = false;
        for (struct goal *g = goals; g < goals + count && !s->stop; g++) {
            s->work_left = 0;
            s->served_at = UINT64_MAX;
            if (g->done(s, missing, size)) continue;
            uint64_t work = s->work_left + 1, now = world_now(s->w);
            if (!g->least || work < g->least) g->least_at = g->least ? now : began, g->least = work;
            /* After a wipe, the seeds' documented wait can outlast a short phase of faults. */
            g->least_at = u64_max(g->least_at, s->formed_at);
            if (g->done == registers_done && progress_has_closed_scan(s, began)) g->least_at = now;
            if (s->served_at != UINT64_MAX) follow_slowest_client(s, g, began);
            if (now >= g->least_at + regions_stretch(s, g->bound)) return g;
            waits = true;
        }
        if (waits) run_for(s, 20 * MILLISECOND);
    }
    return NULL;
}

static void await_all(struct sim *s, uint64_t began, struct goal *goals, size_t count)
{
    char missing[200];
    const struct goal *late = pursue(s, began, goals, count, missing, sizeof missing);
    if (late)
        sim_fail(s, SIM_LIVENESS, "no progress for %u s without faults: %s",
                 (unsigned)(regions_stretch(s, late->bound) / SECOND), missing);
}

void sim_await(struct sim *s, uint64_t began, uint64_t bound, sim_condition *done)
{
    await_all(s, began, &(struct goal){done, bound}, 1);
}

/* The backlog of one workload does not excuse the others. */
static void await_clients(struct sim *s, uint64_t began)
{
    struct goal goals[] = {{registers_done, LIVENESS_BOUND}, {bank_done, CLIENTS_BOUND},
                           {others_done, CLIENTS_BOUND},     {lists_done, CLIENTS_BOUND},
                           {general_done, CLIENTS_BOUND},    {overload_done, CLIENTS_BOUND},
                           {general_drained, CLIENTS_BOUND}, {snapshots_done, CLIENTS_BOUND}};
    await_all(s, began, goals, COUNT_OF(goals));
}

/* Returns the number of groups in the newest cluster map, or 0 if no running node has one. */
static uint32_t count_groups(const struct sim *s)
{
    const struct node *map = members_newest_map(s);
    struct ring_row row;
    uint32_t count = 0;
    for (uint32_t g = 0; map && g < s->groups; g++)
        count += node_ring_row(map, RING_ROW_GROUP, s->group_id[g], &row) &&
                 row.group.state != RING_GROUP_FREE;
    return count;
}

struct lacking_rows {
    const struct range_set *holes;
    uint32_t count;
};

static void count_if_lacking(void *ctx, struct bytes key, struct bytes value, bool is_corrupt)
{
    struct lacking_rows *l = ctx;
    (void)value, (void)is_corrupt;
    l->count += range_set_covers(l->holes, key);
}

/* Returns the number of rows on other disks that lie in the holes of running replicas. */
static uint32_t count_lacking_rows(const struct sim *s)
{
    struct lacking_rows l = {0};
    for (const struct member *m = s->member; m < s->member + s->nodes; m++)
        for (uint32_t g = 0; m->state == MEMBER_UP && g < m->node->group_count; g++) {
            const struct shard *shard = m->node->group[g]->shard;
            if (!shard || !(l.holes = layers_holes(shard->layers))->count) continue;
            for (const struct member *other = s->member; other < s->member + s->nodes; other++)
                if (other != m && other->state == MEMBER_UP)
                    engine_mem_each_row(other->disk, count_if_lacking, &l);
        }
    return l.count;
}

/* Returns the sum of the squares of the nodes' replica counts, which each balancing move lowers. */
static uint32_t measure_imbalance(const struct sim *s)
{
    const struct node *map = members_newest_map(s);
    struct ring_row row;
    uint32_t sum = 0;
    for (const struct member *m = s->member; map && m < s->member + s->nodes; m++) {
        uint32_t count = 0;
        for (uint32_t g = 0; g < s->groups; g++)
            count += node_ring_row(map, RING_ROW_GROUP, s->group_id[g], &row) &&
                     row.group.state != RING_GROUP_FREE &&
                     paxos_config_member(&row.group.config, m->id) >= 0;
        sum += count * count;
    }
    return sum;
}

/* Splits and merges run one after the other, so a new maximum or minimum of groups is progress. The
 * rows that repairs must still fetch count as work, because a round trip may carry only 300 bytes.
 * So does an imbalance, which may need 80 moves. A cluster that splits and merges, fetches rows or
 * moves replicas in a circle reaches no new minimum. */
static bool has_converged(struct sim *s, char *missing, size_t size)
{
    uint64_t groups = count_groups(s);
    s->groups_most = u64_max(s->groups_most, groups);
    s->work_left = (SIM_GROUPS_MAX - s->groups_most) << 52 |
                   (groups ? groups : SIM_GROUPS_MAX) << 42 |
                   (uint64_t)count_lacking_rows(s) << 21 | measure_imbalance(s);
    return members_converged(s, missing, size) && lanes_converged(s, missing, size) &&
           zones_converged(s, missing, size) && members_are_balanced(s, missing, size);
}

static void await_convergence(struct sim *s)
{
    char missing[200];
    struct goal goal = {has_converged, CONVERGENCE_BOUND / 2};
    uint64_t began = world_now(s->w);
    if (!pursue(s, began, &goal, 1, missing, sizeof missing)) return;
    /* An idle feed writes all the time, so a distant follower may always be an entry behind. */
    if (sim_has(s, SIM_WITH_FEEDS)) regions_approach(s);
    goal.bound = CONVERGENCE_BOUND;
    await_all(s, began, &goal, 1);
}

void sim_end_faults(struct sim *s, bool may_isolate)
{
    uint32_t isolated = may_isolate ? draw_isolated_host(s) : UINT32_MAX;
    nemesis_heal(s->nemesis, isolated);
}

void sim_stop_requests(struct sim *s)
{
    registers_stop_requests(s->registers);
    bank_stop_requests(s->bank);
    append_stop_requests(s->append);
    general_stop_requests(s->general);
    queues_stop_requests(s->queues);
    caches_stop_requests(s->caches);
    feeds_stop_requests(s->feeds);
    readers_stop_requests(s->readers);
    lifetimes_stop_requests(s->lifetimes);
    awaiting_stop_requests(s->awaiting);
    optimists_stop_requests(s->optimists);
    monitor_workload_stop_requests(s->monitor);
    pubsub_workload_stop_requests(s->pubsub);
    overload_stop_requests(s->overload);
    visibility_stop_requests(s->visibility);
    deploys_stop_requests(s->deploys);
    secrets_stop_requests(s->secrets);
    snapshot_workload_stop_requests(s->snapshots);
    backup_workload_stop_requests(s->backup);
}

/* Requires every workload to make progress within a time bound. Then waits for the cluster to
 * converge and performs the final reads. */
static void phase_liveness(struct sim *s)
{
    if (s->follow) { /* other clients cannot write until the migration has ended */
        follow_workload_finish(s->follow);
        sim_await(s, world_now(s->w), FOLLOW_BOUND, follow_done);
    }
    registers_require_writes(s->registers);
    bank_require_progress(s->bank);
    append_require_progress(s->append);
    queues_require_progress(s->queues);
    readers_require_progress(s->readers);
    pubsub_workload_require_progress(s->pubsub);
    overload_require_progress(s->overload);
    snapshot_workload_require_progress(s->snapshots);
    job_workload_require_progress(s->jobs);
    backup_workload_require_progress(s->backup);
    uint64_t began = world_now(s->w);
    await_clients(s, began);
    sim_await(s, began, JOBS_BOUND, jobs_done);
    sim_await(s, began, BACKUP_BOUND, backup_done);
    sim_await(s, began, LEADERS_BOUND, zones_leaders_follow_load);
    run_for(s, SECOND);
    sim_stop_requests(s);
    progress_await_replies(s);
    registers_require_reads(s->registers);
    sim_await(s, world_now(s->w), LIVENESS_BOUND, registers_done);
    for (uint32_t i = 0; i < s->nodes; i++) { /* Reconnects the isolated host. */
        s->member[i].isolated = false;
        for (uint32_t j = 0; j <= s->clients_host; j++) {
            world_block(s->w, i, j, false);
            world_block(s->w, j, i, false);
        }
    }
    await_convergence(s);
    append_require_final_reads(s->append);
    general_require_final_reads(s->general);
    await_clients(s, world_now(s->w));
    sim_await(s, world_now(s->w), FEEDS_BOUND, feeds_done);
    job_workload_start_cleanup(s->jobs);
    sim_await(s, world_now(s->w), CLEANUP_BOUND, jobs_cleaned_up);
    /* The pipeline of a closed connection still runs (G5), and may exceed a small log limit. */
    if (s->backup && backup_workload_has_small_limit(s->backup))
        sim_await(s, world_now(s->w), CLIENTS_BOUND, progress_closed_clients_are_done);
    backup_workload_require_progress(s->backup);
    sim_await(s, world_now(s->w), BACKUP_BOUND, backup_done);
    sim_await(s, world_now(s->w), ERASURE_BOUND, secrets_are_erased);
    EXTENSION_FOR_EACH (sim_extensions, x) {
        if (!x->is_final || !sim_has_extension(s, x)) continue;
        /* The pipeline of a closed connection still runs (G5), and may alter or drop indexes. */
        sim_await(s, world_now(s->w), CLIENTS_BOUND, progress_closed_clients_are_done);
        sim_await(s, world_now(s->w), CLIENTS_BOUND, x->is_final);
    }
    await_convergence(s);
    sim_await(s, world_now(s->w), CLIENTS_BOUND, zones_are_steady);
    if (s->regions) await_convergence(s); /* a repair may have begun meanwhile */
}

static void check_history(struct sim *s)
{
    SCOPED_BUF why = {0};
    bool hard = false;
    if (!history_check(&s->history, &why, &hard))
        sim_fail(s, SIM_LINEARIZABILITY, "%.*s", (int)why.size, (const char *)why.data);
    s->result->cover.checks_undecided += hard;
}

static void cover_world(struct sim *s)
{
    const struct world_counts *c = world_counts(s->w);
    struct sim_cover *v = &s->result->cover;
    v->frames_lost = c->frames_lost;
    v->frames_duplicated = c->frames_duplicated;
    v->frames_delayed = c->frames_delayed;
    v->resets = c->resets;
    v->timeouts = c->timeouts;
    v->half_open = c->half_open;
    v->connects_refused = c->refused;
    v->writes_torn = c->writes_torn;
    v->writes_failed = c->write_errors;
    v->stalls = c->stalls;
    s->result->events = c->events;
    s->result->iterations = c->iterations;
    s->result->virtual_ms = world_now(s->w) / MILLISECOND;
}

/* These small workloads accompany the general one in all its modes. */
static void companions_new(struct sim *s)
{
    bool flushes_all = feeds_flush_all(s->feeds) || general_flushes_all(s->general);
    s->awaiting = awaiting_new(s);
    if (flushes_all) return;
    s->lifetimes = lifetimes_new(s);
    s->optimists = optimists_new(s);
}

static void workloads_new(struct sim *s, uint64_t fault_phase_ns)
{
    s->registers = registers_new(s);
    if (sim_has(s, SIM_WITH_FOLLOW)) s->follow = follow_workload_new(s, fault_phase_ns);
    if (sim_has(s, SIM_WITH_FEEDS)) s->feeds = feeds_new(s);
    if (sim_has(s, SIM_WITH_SNAPSHOTS)) s->snapshots = snapshot_workload_new(s);
    if (sim_has(s, SIM_WITH_EVICTION)) s->caches = caches_new(s);
    if (sim_has(s, SIM_WITH_JOBS)) s->jobs = job_workload_new(s);
    if (sim_has(s, SIM_WITH_BACKUP)) s->backup = backup_workload_new(s);
    if (sim_has(s, SIM_WITH_ERASURE)) s->secrets = secrets_new(s);
    if (s->options.mode == SIM_FOLLOW || s->options.mode == SIM_FEEDS ||
        s->options.mode == SIM_ERASURE || s->site)
        return;
    if (s->options.mode != SIM_BATCHES) s->general = general_new(s);
    if (s->general && !s->standby) companions_new(s);
    if (s->general && !s->standby) s->monitor = monitor_workload_new(s);
    if (sim_omits_workloads(s) || s->standby) return;
    s->append = append_new(s);
    if (s->options.mode == SIM_BATCHES) return;
    s->bank = bank_new(s);
    s->queues = queues_new(s);
    s->readers = readers_new(s);
    s->visibility = visibility_new(s);
    s->deploys = deploys_new(s);
    s->pubsub = pubsub_workload_new(s);
    s->overload = overload_new(s);
}

static void workloads_free(struct sim *s)
{
    registers_free(s->registers);
    snapshot_workload_free(s->snapshots);
    job_workload_free(s->jobs);
    backup_workload_free(s->backup);
    bank_free(s->bank);
    append_free(s->append);
    general_free(s->general);
    queues_free(s->queues);
    caches_free(s->caches);
    follow_workload_free(s->follow);
    feeds_free(s->feeds);
    readers_free(s->readers);
    lifetimes_free(s->lifetimes);
    awaiting_free(s->awaiting);
    optimists_free(s->optimists);
    monitor_workload_free(s->monitor);
    pubsub_workload_free(s->pubsub);
    overload_free(s->overload);
    visibility_free(s->visibility);
    deploys_free(s->deploys);
    secrets_free(s->secrets);
}

static void schedule_starts(struct sim *s)
{
    /* A host without power is silent, so that each round of probes waits for its timeout. */
    for (uint32_t i = s->initial_nodes; i < s->nodes && s->knobs.seeds.wait_ms; i++) {
        world_boot(s->w, i);
        world_die(s->w, i);
        world_reap(s->w, i, WORLD_EXIT);
    }
    for (uint32_t i = 0; i < s->initial_nodes; i++)
        world_after(s->w, draw(s, 0, 100 * MILLISECOND), start_one, &s->member[i]);
    /* The witness joins early, so that it is a member by the time faults occur. */
    if (s->witness)
        world_after(s->w, draw(s, 0, 2 * SECOND), join_spare, &s->member[s->initial_nodes]);
    for (uint32_t i = s->initial_nodes; s->growing && i < s->nodes; i++)
        world_after(s->w, draw(s, 0, 3 * SECOND), join_spare, &s->member[i]);
}

static void log_configuration(struct sim *s)
{
    world_log(
        s->w, s->clients_host,
        "%u nodes, %u spare%s, %u groups, %s reads, lease %u ms, election %u ms, heartbeat %u "
        "ms, drift %u ppm",
        s->initial_nodes, s->nodes - s->initial_nodes, s->witness ? " (including a witness)" : "",
        s->groups, s->knobs.read_mode == NODE_READ_LEASE ? "lease" : "quorum",
        s->knobs.timing.lease_ms, s->knobs.timing.election_ms, s->knobs.timing.heartbeat_ms,
        s->knobs.timing.drift_ppm);
    if (s->knobs.age.counters)
        world_log(s->w, s->clients_host, "counters start at %llu, replica ids at %u",
                  (unsigned long long)s->knobs.age.counters, s->knobs.age.replica_id);
    if (s->knobs.colocate) world_log(s->w, s->clients_host, "--colocate %s", s->knobs.colocate);
}

/* Runs the checks that need the whole run, until one fails. */
static void check_results(struct sim *s)
{
    if (!s->stop) members_check_digests(s);
    if (!s->stop && !feeds_flush_all(s->feeds) && !general_flushes_all(s->general))
        check_history(s);
    if (!s->stop) append_check_history(s->append);
    if (!s->stop) queues_check_losses(s->queues);
    if (!s->stop) backup_workload_check_archive(s->backup);
    if (!s->stop && s->serial) serial_history_check(s->serial);
}

struct sim *sim_new(const struct sim_options *options, struct sim_result *result,
                    struct standby_run *standby, uint32_t site)
{
    struct sim *s = mem_zalloc(sizeof *s);
    memset(result, 0, sizeof *result);
    s->options = *options;
    s->result = result;
    s->standby = standby;
    s->site = site;
    prng_init(&s->random, hash_mix(options->seed ^ 0x73796e6f64));
    features_draw(s);
    draw_knobs(s);
    draw_seeds_wait(s);
    s->w = world_make(s);
    members_init(s);
    agreement_init(&s->agreement, s->groups, s->knobs.age.counters);
    s->commit_log = commit_log_new(s);
    s->nemesis = nemesis_new(s);
    s->operator= operator_new(s);
    return s;
}

uint64_t sim_start(struct sim *s)
{
    uint64_t fault_phase_ns = fault_phase_ms(s) * MILLISECOND;
    features_start(s, fault_phase_ns);
    lanes_start(s);
    s->wrong_clocks = wrong_clocks_new(s);
    workloads_new(s, fault_phase_ns);
    regions_start(s);
    s->progress = progress_new(s);
    s->full_disks = full_disks_new(s);
    s->loss = loss_episode_new(s);
    schedule_starts(s);
    world_after(s->w, sim_sample_ns(s), check_invariants, s);
    log_configuration(s);
    nemesis_start(s->nemesis, fault_phase_ns);
    return fault_phase_ns;
}

void sim_finish(struct sim *s)
{
    if (!s->stop) phase_liveness(s);
    check_results(s);
}

void sim_finish_read_only(struct sim *s)
{
    await_convergence(s);
    if (!s->stop) members_check_digests(s);
    if (!s->stop) check_history(s);
    if (!s->stop) backup_workload_check_archive(s->backup);
}

void sim_free(struct sim *s)
{
    cover_world(s);
    members_deinit(s);
    workloads_free(s);
    operator_free(s->operator);
    progress_free(s->progress);
    full_disks_free(s->full_disks);
    loss_episode_free(s->loss);
    regions_free(s);
    s->result->hash = world_hash(s->w);
    world_free(s->w);
    nemesis_free(s->nemesis);
    wrong_clocks_free(s->wrong_clocks);
    history_deinit(&s->history);
    changed_keys_deinit(&s->changed_keys);
    agreement_deinit(&s->agreement);
    commit_log_free(s->commit_log);
    buf_deinit(&s->settings);
    mem_free(s);
}

static bool all_nodes_serve(struct sim *s, char *missing, size_t size)
{
    const struct member *m = s->member;
    while (m < s->member + s->nodes && s->id[m->id].state == RING_NODE_SERVING) m++;
    snprintf(missing, size, "node %u does not serve yet", (unsigned)(m - s->member) + 1);
    return m == s->member + s->nodes;
}

/* The replicas are still moving to the new nodes when the faults begin. */
static void grow(struct sim *s)
{
    sim_await(s, 0, GROWTH_BOUND, all_nodes_serve);
    world_log(s->w, s->clients_host, "all %u nodes serve", s->nodes);
    s->growing = false;
}

void sim_run(const struct sim_options *options, struct sim_result *result)
{
    if (options->mode == SIM_STANDBY) return standby_run(options, result);
    struct sim *s = sim_new(options, result, NULL, 0);
    uint64_t fault_phase_ns = sim_start(s);
    if (s->growing) grow(s);
    run_for(s, fault_phase_ns);
    if (!s->stop) full_disks_run(s->full_disks);
    if (!s->stop) sim_end_faults(s, !s->loss);
    if (!s->stop) loss_episode_run(s->loss);
    sim_finish(s);
    sim_free(s);
}
