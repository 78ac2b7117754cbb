/* Draws the optional features of a run, and implements those that have no workload: different
 * profiles per node, ordered pipelines and the rolling upgrade. */
#include "node/core/core.h"
#include "node/core/setting_table.h"
#include "sim/faults/nemesis.h"
#include "sim/extension.h"
#include "sim/members.h"
#include "sim/regions.h"
#include "sim/standby.h"

#define UPGRADE_STEP_INTERVAL (400 * MILLISECOND)
#define SMALL_BUDGET_BYTES    (128u << 20) /* as with --profile small */
#define DEFAULT_BUDGET_BYTES  (1u << 30)

#define MODE(name) (1u << SIM_##name)
/* Modes that concentrate on one workload, and therefore omit most others. */
#define FOCUSED (MODE(BATCHES) | MODE(FOLLOW) | MODE(FEEDS))
/* Modes that promise to inject only some kinds of faults, or none. */
#define RESTRICTED (MODE(CALM) | MODE(CRASHES) | MODE(NETWORK) | MODE(DISKS) | MODE(CLOCKS))
/* SIM_GENERAL and SIM_EXTENSION add these features to a further quarter of their runs. */
#define OFTEN_IN_GENERAL                                                                           \
    (1u << SIM_WITH_RESHAPE | 1u << SIM_WITH_NO_FAULTS | 1u << SIM_WITH_PROFILES |                 \
     1u << SIM_WITH_FEEDS)

static const struct {
    const char *name;
    uint32_t one_in;        /* the feature occurs in one of this many runs */
    uint32_t always, never; /* sets of modes that override the draw; `always` has priority */
} features[SIM_FEATURES] = {
    [SIM_WITH_BACKUP] = {"backup", 4, MODE(BACKUPS) | MODE(STANDBY), FOCUSED},
    [SIM_WITH_FEEDS] = {"feeds", 6, MODE(FEEDS), FOCUSED | MODE(ERASURE)},
    [SIM_WITH_EVICTION] = {"eviction", 4, 0, FOCUSED | MODE(ERASURE)},
    [SIM_WITH_FOLLOW] = {"follow", 6, MODE(FOLLOW), FOCUSED | MODE(WIDE) | MODE(ERASURE)},
    [SIM_WITH_JOBS] = {"jobs", 3, 0, FOCUSED | MODE(ERASURE)},
    [SIM_WITH_SNAPSHOTS] = {"snapshots", 2, 0, MODE(FOLLOW) | MODE(FEEDS)},
    [SIM_WITH_LAYOUT] = {"layout", 6, MODE(LAYOUT), MODE(RESHAPE) | MODE(WIDE)},
    [SIM_WITH_RESHAPE] = {"reshape", 6, MODE(RESHAPE), RESTRICTED | MODE(REPLACE) | MODE(WIDE)},
    [SIM_WITH_ELASTIC] = {"elastic", 2,
                          MODE(ELASTIC) | MODE(RESHAPE) | MODE(REPLACE) | MODE(FOLLOW) |
                              MODE(WIDE) | MODE(ERASURE) | MODE(LAYOUT),
                          RESTRICTED},
    [SIM_WITH_UPGRADE] = {"upgrade", 6, 0, RESTRICTED | MODE(WIDE)},
    [SIM_WITH_PROFILES] = {"profiles", 3, 0, 0},
    [SIM_WITH_NO_FAULTS] = {"no-faults", 5, MODE(CALM),
                            ~(MODE(SWARM) | MODE(GENERAL) | MODE(EXTENSION) | MODE(LARGE) |
                              MODE(LANES) | MODE(REGIONS))},
    [SIM_WITH_NO_ORDER] = {"unordered-pipelines", 5, 0, 0},
    [SIM_WITH_EVENTS] = {"events", 4, 0, FOCUSED | MODE(STANDBY) | MODE(ERASURE)},
    [SIM_WITH_WRONG_CLOCKS] = {"wrong-clocks", 4, MODE(CLOCKS), RESTRICTED | MODE(STANDBY)},
    [SIM_WITH_LANES] = {"lanes", 4, MODE(LANES),
                        ~(MODE(SWARM) | MODE(GENERAL) | MODE(ELASTIC) | MODE(RESHAPE))},
    [SIM_WITH_ERASURE] = {"erasure", 6, MODE(ERASURE), FOCUSED | MODE(STANDBY) | MODE(WIDE)},
};

const char *sim_feature_name(uint32_t feature)
{
    if (feature < SIM_FEATURES) return features[feature].name;
    feature -= SIM_FEATURES;
    return feature < EXTENSION_COUNT(sim_extensions) ? EXTENSION_AT(sim_extensions, feature)->name
                                                     : NULL;
}

/* ---- extensions ---- */

#define EXTENSION_FEATURES (UINT32_MAX << SIM_FEATURES)

static uint32_t extension_bit(const struct sim_extension *x)
{
    uint32_t feature = SIM_FEATURES;
    while (EXTENSION_AT(sim_extensions, feature - SIM_FEATURES) != x) feature++;
    ASSERT(feature < SIM_FEATURES_MAX);
    return 1u << feature;
}

bool sim_has_extension(const struct sim *s, const struct sim_extension *x)
{
    return s->result->features & extension_bit(x);
}

const char *sim_extension_counter_name(size_t index)
{
    EXTENSION_FOR_EACH (sim_extensions, x)
        for (const char *const *name = x->counters; name && *name; name++)
            if (index-- == 0) return *name;
    return NULL;
}

uint64_t *sim_extension_counters(struct sim *s, const struct sim_extension *x)
{
    size_t first = 0;
    ASSERT(x->counters && !sim_extension_counter_name(SIM_EXTENSION_COUNTERS_MAX));
    while (sim_extension_counter_name(first) != x->counters[0]) first++;
    return &s->result->cover.extension[first];
}

static void draw_extensions(struct sim *s, struct prng *random, enum sim_feature before)
{
    bool is_excluded = (FOCUSED | MODE(ERASURE)) >> s->options.mode & 1;
    EXTENSION_FOR_EACH (sim_extensions, x) {
        if ((x->drawn_before ? x->drawn_before : SIM_FEATURES) != before) continue;
        bool drawn = prng_below(random, x->one_in) == 0;
        if (x == s->options.extension || (drawn && !is_excluded))
            s->result->features |= extension_bit(x);
    }
}

/* Jobs need database 0, and so does the general workload with an extension's commands. The mode's
 * extension has priority, then jobs, and then the first extension. */
static void assign_database_0(struct sim *s)
{
    const struct sim_extension *forced = s->options.extension;
    if (forced && forced->add_command) {
        s->general_extension = forced;
        s->result->features &= ~(1u << SIM_WITH_JOBS);
    }
    EXTENSION_FOR_EACH (sim_extensions, x) {
        if (!x->add_command || x == forced || !sim_has_extension(s, x)) continue;
        if (s->general_extension || sim_has(s, SIM_WITH_JOBS))
            s->result->features &= ~extension_bit(x);
        else
            s->general_extension = x;
    }
}

/* ---- the draw ---- */

/* A standby takes its data from the primary. The workloads of some features cannot handle a primary
 * that stops writing for good, or that another cluster changes. */
static uint32_t features_of_site(const struct sim *s)
{
    uint32_t all = 1u << SIM_WITH_LAYOUT | 1u << SIM_WITH_RESHAPE | 1u << SIM_WITH_ELASTIC |
                   1u << SIM_WITH_PROFILES | 1u << SIM_WITH_NO_ORDER;
    if (s->site) return all;
    all |= 1u << SIM_WITH_BACKUP | 1u << SIM_WITH_SNAPSHOTS | EXTENSION_FEATURES;
    if (s->standby->plan == PLAN_PLANNED) return all;
    all |= 1u << SIM_WITH_FEEDS | 1u << SIM_WITH_EVICTION;
    return s->standby->plan == PLAN_FORCED ? all : UINT32_MAX;
}

void features_draw(struct sim *s)
{
    struct prng random;
    uint32_t mode = 1u << s->options.mode;
    prng_init(&random, hash_mix(s->options.seed ^ 0x6665617475726573));
    for (uint32_t f = 0; f < SIM_FEATURES; f++) {
        draw_extensions(s, &random, f);
        bool often =
            (sim_omits_workloads(s) || mode == MODE(FAILOVER)) && OFTEN_IN_GENERAL >> f & 1;
        bool drawn =
            prng_below(&random, features[f].one_in) == 0 || (often && !prng_below(&random, 4));
        if ((features[f].always & mode) || (drawn && !(features[f].never & mode)))
            s->result->features |= 1u << f;
    }
    draw_extensions(s, &random, SIM_FEATURES);
    if (sim_has(s, SIM_WITH_LANES)) s->result->features |= 1u << SIM_WITH_ELASTIC;
    if (s->standby) s->result->features &= features_of_site(s);
    if (s->site) s->result->features |= s->standby->site[0]->result->features & EXTENSION_FEATURES;
    assign_database_0(s);
    s->fault_free = sim_has(s, SIM_WITH_NO_FAULTS);
}

/* Upgrades restart nodes, and a node that joins is not ready at once. */
bool sim_expects_health(const struct sim *s, uint32_t host, uint64_t time)
{
    uint64_t started_ms = 2000 + 2 * (s->knobs.timing.lease_ms + s->knobs.timing.election_ms);
    if (s->regions) started_ms += 10 * s->regions->rtt_max_ns / MILLISECOND;
    return s->fault_free && !sim_has(s, SIM_WITH_UPGRADE) && host < s->initial_nodes &&
           s->formed_at && time >= s->formed_at + started_ms * MILLISECOND;
}

void sim_shorten_token_replies(struct sim *s)
{
    for (uint32_t i = 0; i < s->nodes; i++) s->member[i].config.token_reply_kept_ms = 500;
}

void sim_add_setting(struct sim *s, const char *name, const char *value)
{
    struct setting_key key;
    bool good = setting_find(bytes_str(name), &key) &&
                setting_append(&key, bytes_str(value), &s->settings, NULL);
    ASSERT(good);
    world_log(s->w, s->clients_host, "%s %s", name, value);
    for (uint32_t i = 0; i < s->nodes; i++)
        s->member[i].config.startup_settings = buf_bytes(&s->settings);
}

/* ---- profiles ---- */

void features_draw_sizes(struct prng *random, struct node_config *c)
{
    static const uint32_t segment_kib[] = {SIM_SEGMENT_SHORT >> 10, SIM_SEGMENT_SHORT >> 10, 256,
                                           1024, 4096};
    static const uint32_t quota_segments[] = {4, 4, 6, 16};
    static const uint32_t memtable_kib[] = {16, 64, 256, 4096}, cache_kib[] = {4, 64, 4096};
    /* A value of 1 offloads every command to another thread. */
    static const uint32_t inline_read_ns[] = {0, 0, 1, 1000};
    uint64_t segment_bytes = (uint64_t)segment_kib[prng_below(random, 5)] << 10;
    if (c->wal_segment_bytes < segment_bytes) c->wal_segment_bytes = segment_bytes;
    c->wal_quota_bytes = c->wal_segment_bytes * quota_segments[prng_below(random, 4)];
    c->memtable_bytes = (size_t)memtable_kib[prng_below(random, 4)] << 10;
    c->cache_bytes = (size_t)cache_kib[prng_below(random, 3)] << 10;
    c->inline_read_ns = inline_read_ns[prng_below(random, 4)];
    /* This limit runs short scripts on the event loop and in batches, and pauses longer ones. */
    c->inline_write_ns = !c->inline_read_ns && prng_below(random, 2) ? 100 * MICROSECOND : 0;
}

/* A small node keeps the run's sizes, and every other node draws its own. */
static void draw_profiles(struct sim *s)
{
    uint64_t first_small = prng_below(&s->random, s->initial_nodes);
    for (uint32_t i = 0; i < s->nodes; i++) {
        struct node_config *c = &s->member[i].config;
        bool small = i == first_small || prng_below(&s->random, 3) == 0;
        c->budget_bytes = small ? SMALL_BUDGET_BYTES : DEFAULT_BUDGET_BYTES;
        if (!small) features_draw_sizes(&s->random, c);
        world_log(s->w, i, "%s profile: WAL segment %u KiB, memtable %u KiB, cache %u KiB",
                  small ? "small" : "default", (unsigned)(c->wal_segment_bytes >> 10),
                  (unsigned)(c->memtable_bytes >> 10), (unsigned)(c->cache_bytes >> 10));
    }
}

/* ---- the rolling upgrade ---- */

/* It leads to an imagined next release, so that it is tested before that release needs it. */
#define NEXT_VERSION (CLUSTER_VERSION + 1)

static bool all_nodes_are_active(const struct sim *s)
{
    for (uint32_t i = 0; i < s->nodes; i++) {
        const struct member *m = &s->member[i];
        if (m->state == MEMBER_IDLE) continue;
        if (m->state != MEMBER_UP || m->stopping || !node_is_active(m->node)) return false;
    }
    return true;
}

static void finish_opened(void *ctx, struct io_conn *c)
{
    (void)ctx;
    buf_printf(io_conn_out(c), "CONFIG SET cluster-version %d\r\n", NEXT_VERSION);
}

static size_t finish_answered(void *ctx, struct io_conn *c, struct bytes reply)
{
    struct sim *s = ctx;
    world_log(s->w, s->clients_host, "finishing the upgrade: %.*s", (int)reply.size,
              (const char *)reply.data);
    io_conn_close(c, false);
    return reply.size;
}

static void finish_closed(void *ctx, struct io_conn *c, int error)
{
    (void)ctx, (void)c, (void)error;
}

/* The operator also tries too early. An accepted attempt would then lock the old nodes out. */
static void try_to_finish_upgrade(struct sim *s)
{
    static const struct io_handler handler = {
        .opened = finish_opened, .data = finish_answered, .closed = finish_closed};
    const struct member *m = &s->member[prng_below(&s->random, s->nodes)];
    if (m->state != MEMBER_UP) return;
    world_enter(s->w, s->clients_host);
    (void)io_connect(world_io(s->w, s->clients_host), m->config.listen, &handler, s);
    world_leave(s->w, s->clients_host);
}

/* Restarts one node that still runs this release. A run without faults waits for the
 * previous node to return, as a careful operator does. */
static void continue_upgrade(void *ctx)
{
    struct sim *s = ctx;
    const struct node *newest = members_newest_map(s);
    if (newest && node_cluster_version(newest) == NEXT_VERSION) return (void)SIM_COUNT(s, upgrades);
    if (s->faults_ended) return;
    world_after(s->w, UPGRADE_STEP_INTERVAL, continue_upgrade, s);
    if (!newest || !newest->ring.epoch) return; /* The initial nodes must have one release. */
    if (!s->standby) try_to_finish_upgrade(s);  /* A standby must finish first, and never does. */
    for (uint32_t i = 0; i < s->nodes; i++) s->member[i].config.release_version = NEXT_VERSION;
    if (s->fault_free && !all_nodes_are_active(s)) return;
    for (uint32_t i = 0; i < s->nodes; i++) {
        struct member *m = &s->member[i];
        if (m->state == MEMBER_UP && !m->stopping && !m->node->config.release_version)
            return nemesis_graceful_restart(s->nemesis, m);
    }
}

/* ---- the upgrade from a release below CLUSTER_VERSION_MIN ---- */

/* Stops all nodes wherever they are, and starts them with this release. */
static void replace_old_release(void *ctx)
{
    struct sim *s = ctx;
    if (members_newest_map(s) && members_newest_map(s)->ring.epoch) SIM_COUNT(s, old_maps);
    for (struct member *m = s->member; m < s->member + s->nodes; m++) {
        m->config.release_version = 0;
        if (m->state != MEMBER_UP) continue;
        member_kill(m, WORLD_EXIT);
        nemesis_restart(s->nemesis, m, prng_below(&s->random, 2 * SECOND));
    }
}

void features_start(struct sim *s, uint64_t fault_phase_ns)
{
    struct buf names = {0};
    for (uint32_t f = 0; sim_feature_name(f); f++)
        if (sim_has(s, f)) buf_printf(&names, " %s", sim_feature_name(f));
    if (names.size)
        world_log(s->w, s->clients_host, "features:%.*s", (int)names.size, (char *)names.data);
    buf_deinit(&names);
    if (sim_has(s, SIM_WITH_NO_ORDER)) sim_add_setting(s, "ordered-pipelines", "no");
    if (sim_has(s, SIM_WITH_PROFILES)) draw_profiles(s);
    if (!sim_has(s, SIM_WITH_UPGRADE)) return;
    bool is_old = !s->fault_free && prng_below(&s->random, 2);
    for (uint32_t i = 0; i < s->nodes && is_old; i++)
        s->member[i].config.release_version = CLUSTER_VERSION_MIN - 1;
    uint64_t delay_ns = fault_phase_ns / 20 + prng_below(&s->random, fault_phase_ns / 2);
    world_after(s->w, delay_ns, is_old ? replace_old_release : continue_upgrade, s);
}
