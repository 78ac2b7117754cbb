/* Drives a run of the mode standby (standby.h). */
#include "sim/standby.h"

#include "features/backup/archive/catalog.h"
#include "features/backup/archive/replay.h"
#include "features/backup/archive/sizes.h"
#include "crypto/master_keys.h"
#include "node/cluster/restored.h"
#include "features/backup/node/internal.h"
#include "features/backup/standby/applier.h"
#include "shard/effects.h"
#include "shard/entry.h"
#include "sim/checkers/commit_log.h"
#include "sim/faults/faulty_store.h"
#include "sim/run.h"
#include "sim/workloads/backup.h"
#include "sim/workloads/general.h"
#include "sim/workloads/ledger.h"

#include <inttypes.h>

#define POLL_INTERVAL  (50 * MILLISECOND)
#define RETRY_INTERVAL (3 * MILLISECOND) /* of a comparison that has met a step */
#define SETTLE_BOUND   (60 * SECOND)
/* A primary may first have to resume by itself, which takes 30 s. */
#define PROMOTION_BOUND       (30 * SECOND + SETTLE_BOUND)
#define BACKLOG_MS            2000 /* a standby with more lag counts as behind */
#define HALVINGS_MAX          8
#define OVERLOAD_HALVINGS_MAX 5
#define OVERLOAD_TIME         (600 * SECOND)
#define LOAD_PERIOD           (5 * SECOND)    /* between reductions of the load */
#define WAIT_MAX              (1200 * SECOND) /* for any backlog */

struct run {
    struct standby_run shared; /* must be the first field */
    struct sim_result second_result;
    struct faulty_store *store; /* the second cluster's connections */
    struct master_keys *keys;
    int64_t point_ms; /* the standby's point at the last comparison */
    uint64_t healed_at;
};

static struct run *run_of(const struct sim *s)
{
    return (struct run *)s->standby;
}

static uint64_t draw(struct run *r, uint64_t min, uint64_t max)
{
    return min + prng_below(&r->shared.random, max - min + 1);
}

/* Returns NULL if the cluster has no readable archive. */
static struct catalog *load_catalog(struct run *r, const struct sim *s)
{
    const struct node *n = members_newest_map(s);
    struct archive archive = {
        faulty_store_reliable(backup_workload_store(r->shared.site[0]->backup)),
        n ? backup_status(n)->cluster : 0, r->keys};
    struct catalog *catalog = NULL;
    struct object_error error;
    if (archive.cluster) (void)catalog_load(&archive, &catalog, &error);
    return catalog;
}

/* ---- creating the standby ---- */

/* Does what `synod restore --standby` does, with the catalog, point and layout of `options`.
 * Returns NULL if that fails. */
static struct engine_mem_disk *restore(struct run *r, struct replay_options options)
{
    struct engine_mem_disk *disk = engine_mem_disk_new();
    struct restored_summary summary;
    struct replay_result result;
    options.engine = engine_mem_open(disk);
    options.standby_source = "memory";
    bool good = replay_run(&options, &result);
    struct restored_point point = {catalog_archive(options.catalog)->cluster, options.to_ms,
                                   result.now_ms, options.layout, options.node};
    good = good &&
           restored_prepare(options.engine, &point, &summary, result.error, sizeof result.error);
    engine_close(options.engine);
    struct sim *s = r->shared.site[0];
    world_log(s->w, s->clients_host, "restoring a standby at %" PRId64 " for node %u: %s",
              options.to_ms, options.node, good ? "done" : result.error);
    if (good) return disk;
    engine_mem_disk_free(disk);
    return NULL;
}

static int64_t draw_point(struct run *r, const struct catalog *catalog)
{
    uint32_t count;
    struct catalog_range *range = catalog_ranges(catalog, &count), last = range[count - 1];
    mem_free(range);
    return (int64_t)draw(r, (uint64_t)last.from_ms, (uint64_t)last.to_ms);
}

/* Gives each initial node of `s` only its own groups. A restore of all groups has succeeded. */
static void restore_own_groups(struct run *r, struct sim *s, struct replay_options options)
{
    struct object_error error;
    struct initial_layout layout = {s->initial_nodes, s->knobs.replicas
                                                          ? s->knobs.replicas
                                                          : initial_replicas(s->initial_nodes)};
    enum archive_result found = backup_find_sizes(options.catalog, options.to_ms, &layout, &error);
    ASSERT(found == ARCHIVE_OK);
    initial_layout_plan(&layout, s->groups);
    options.layout = &layout;
    for (options.node = 1; options.node <= s->initial_nodes; options.node++) {
        struct member *m = &s->member[options.node - 1];
        engine_mem_disk_free(m->disk);
        m->disk = restore(r, options);
        ASSERT(m->disk);
    }
    initial_layout_deinit(&layout);
    SIM_COUNT(s, standby_own_groups);
}

static struct object_store *open_source(void *ctx, const char *source, const char *endpoint,
                                        struct object_error *error)
{
    (void)source, (void)endpoint, (void)error;
    return ((struct member *)ctx)->config.backup_store;
}

static struct engine *open_scratch(void *ctx, struct object_error *error)
{
    struct member *m = ctx;
    (void)error;
    return engine_mem_open(m->scratch_disk = engine_mem_disk_new());
}

static void close_scratch(void *ctx, struct engine *e)
{
    engine_close(e);
    engine_mem_disk_free(((struct member *)ctx)->scratch_disk);
}

/* Small steps divide the log often, and send large transactions through the state LOADING. They
 * may be slower than the primary, so they end with the faults. */
static void configure_appliers(struct run *r, struct sim *s)
{
    static const size_t step_bytes[] = {0, 0, 32 << 10, 4 << 10};
    size_t bytes = step_bytes[draw(r, 0, 3)];
    for (struct member *m = s->member; m < s->member + s->nodes; m++) {
        m->config.backup_target = "memory";
        m->config.standby.open = open_source;
        m->config.standby.open_scratch = open_scratch;
        m->config.standby.close_scratch = close_scratch;
        m->config.standby.ctx = m;
        m->config.standby.step_bytes = bytes;
    }
}

static const struct applier_status *find_applier(const struct sim *s)
{
    struct node_group_view v;
    for (const struct member *m = s->member; m < s->member + s->nodes; m++)
        if (m->state == MEMBER_UP && !m->isolated && member_group(m, 0, &v) && v.serving)
            return applier_status(m->node);
    return NULL;
}

/* Compares the standby with its source about once per second. */
static void compare_rows(void *ctx)
{
    struct run *r = ctx;
    struct standby_run *t = &r->shared;
    struct sim *standby = t->site[!t->primary];
    uint64_t delay = draw(r, 200, r->healed_at ? 8000 : 2000) * MILLISECOND;
    const struct applier_status *a = find_applier(standby);
    if (a)
        world_log(standby->w, standby->clients_host,
                  "applier: restore point %" PRId64 ", %" PRIu64 " steps%s %s", a->state.point_ms,
                  a->steps, a->state.loading ? ", loading" : "", a->error);
    if (standby_follows(t, standby->site)) {
        int64_t point_ms = standby_rows_check(standby, t->site[t->primary]);
        ledger_note_point(t->ledger, point_ms);
        if (!point_ms && draw(r, 0, 7)) delay = draw(r, 1, 10) * RETRY_INTERVAL;
    }
    world_after(standby->w, delay, compare_rows, r);
}

static void start_standby(struct run *r, struct engine_mem_disk *disk, struct replay_options point)
{
    struct standby_run *t = &r->shared;
    struct sim_options options = t->site[0]->options;
    char interval_ms[24];
    options.seed = hash_mix(options.seed ^ 0x7374616e646279);
    struct sim *s = t->site[1] = sim_new(&options, &r->second_result, t, 1);
    world_couple(t->site[0]->w, s->w);
    for (uint32_t i = 0; i < s->initial_nodes; i++) {
        engine_mem_disk_free(s->member[i].disk);
        s->member[i].disk = engine_mem_disk_copy(disk);
    }
    if (draw(r, 0, 2)) restore_own_groups(r, s, point);
    commit_log_keep_restored(s->commit_log, disk);
    r->store =
        faulty_store_new(s, backup_workload_store(t->site[0]->backup), draw(r, 0, UINT32_MAX));
    /* With a shorter interval the followers are always an entry behind. */
    snprintf(interval_ms, sizeof interval_ms, "%u", 200 + 3 * s->knobs.timing.heartbeat_ms);
    sim_add_setting(s, "backup-point-interval-ms", interval_ms);
    configure_appliers(r, s);
    (void)sim_start(s);
    ledger_start(t->ledger, s);
    t->promoter = promoter_new(t);
    world_after(s->w, POLL_INTERVAL, compare_rows, r);
    SIM_COUNT(s, standby_runs);
}

static bool has_standby(struct sim *s, char *missing, size_t size)
{
    struct run *r = run_of(s);
    snprintf(missing, size, "no standby could be restored");
    if (r->shared.site[1]) return true;
    struct catalog *catalog = load_catalog(r, s);
    bool has_point = catalog && catalog_status(catalog).restorable_ms;
    struct replay_options point = {catalog, has_point ? draw_point(r, catalog) : 0};
    struct engine_mem_disk *disk = has_point ? restore(r, point) : NULL;
    if (disk) start_standby(r, disk, point);
    catalog_free(catalog);
    engine_mem_disk_free(disk);
    return disk != NULL;
}

/* ---- conditions after the faults ---- */

bool standby_is_stranded(struct standby_run *t)
{
    const struct applier_status *status = find_applier(t->site[!t->primary]);
    if (!status || !status->stuck || !status->error[0]) return false;
    struct catalog *catalog = load_catalog((struct run *)t, t->site[t->primary]);
    uint32_t count = 0;
    struct catalog_range *range = catalog ? catalog_ranges(catalog, &count) : NULL;
    bool stranded = t->site[0]->result->cover.store_damage ||
                    (count && (range[count - 1].from_ms > status->state.point_ms ||
                               catalog_status(catalog).needs_full));
    mem_free(range);
    catalog_free(catalog);
    return stranded;
}

static bool has_standby_if_possible(struct sim *s, char *missing, size_t size)
{
    bool exceeds_log_limit =
        backup_workload_has_small_limit(s->backup) && s->standby->load_halvings == HALVINGS_MAX;
    return has_standby(s, missing, size) || exceeds_log_limit;
}

static bool promotions_done(struct sim *s, char *missing, size_t size)
{
    return promoter_is_finished(s->standby->promoter, missing, size);
}

static bool writes(struct sim *s, char *missing, size_t size)
{
    snprintf(missing, size, "the primary acknowledges no transfer");
    return ledger_has_written(s->standby->ledger, s, run_of(s)->healed_at);
}

static bool rejects_writes(struct sim *s, char *missing, size_t size)
{
    snprintf(missing, size, "the old primary does not reject writes after a forced promotion");
    return ledger_is_rejected(s->standby->ledger, s);
}

static bool has_caught_up(struct sim *s, char *missing, size_t size)
{
    struct run *r = run_of(s);
    const struct applier_status *status = find_applier(s);
    snprintf(missing, size, "the standby is at %" PRId64 ", not %" PRId64 ": %.140s",
             status ? status->state.point_ms : 0, r->point_ms,
             status ? status->error : "no applier");
    if (standby_is_stranded(&r->shared)) return SIM_COUNT(s, standby_stranded), true;
    if (!status || status->state.point_ms < r->point_ms) return false;
    snprintf(missing, size, "the standby has caught up, but serves no reads or is never at rest");
    return ledger_has_read(r->shared.ledger, s, r->healed_at) &&
           standby_rows_check(s, r->shared.site[!s->site]) >= r->point_ms;
}

/* ---- the phases ---- */

/* The faults go on for a while after the standby was restored, and longer during a promotion. */
static void run_faults(struct run *r, uint64_t fault_phase_ns)
{
    struct sim *s = r->shared.site[0];
    char missing[200];
    uint64_t ends_at = fault_phase_ns;
    while (!s->stop && world_now(s->w) < ends_at && !has_standby(s, missing, sizeof missing))
        world_run(s->w, world_now(s->w) + 4 * POLL_INTERVAL, &s->stop);
    if (!r->shared.site[1]) return;
    ends_at = world_now(s->w) + fault_phase_ns * 2 / 3;
    world_run(s->w, ends_at, &s->stop);
    while (!s->stop && world_now(s->w) < ends_at + fault_phase_ns / 2 &&
           !promotions_done(s, missing, sizeof missing))
        world_run(s->w, world_now(s->w) + POLL_INTERVAL, &s->stop);
}

static void enlarge_steps(struct sim *s)
{
    for (struct member *m = s->member; m < s->member + s->nodes; m++) {
        m->config.standby.step_bytes = 0;
        if (m->node) m->node->config.standby.step_bytes = 0;
    }
}

/* Returns the time that a step may take: it waits for the older transactions of the standby's
 * readers, and then commits. */
static uint64_t step_bound_ns(const struct sim *s)
{
    return 100 * MILLISECOND + 60 * (s->latency_ns + s->write_ns);
}

static bool is_behind(const struct standby_run *t, const struct applier_status *a)
{
    int64_t newest_ms = commit_ts_ms(t->site[t->primary]->commit_log->newest_ts);
    return a && a->state.point_ms + BACKLOG_MS < newest_ms;
}

static bool keeps_overload(const struct standby_run *t)
{
    return t->site[0]->options.seed % 2;
}

/* A step must fit into a log entry, which may have only 48 KiB here. Large values can then arrive
 * faster than a standby applies them, or than a small backup-log-limit allows. A standby does not
 * slow its primary, so it can catch up only under less load. Half of the seeds first leave a slow
 * standby overloaded for a long time, in which it must keep advancing. */
static void reduce_excess_load(void *ctx)
{
    struct standby_run *t = ctx;
    struct sim *primary = t->site[t->primary], *standby = t->site[!t->primary];
    bool is_excess = !standby || (!t->forced && is_behind(t, find_applier(standby)));
    bool overloads = standby && keeps_overload(t) && world_now(primary->w) < OVERLOAD_TIME;
    t->load_halvings +=
        is_excess && t->load_halvings < (overloads ? OVERLOAD_HALVINGS_MAX : HALVINGS_MAX);
    world_after(primary->w, LOAD_PERIOD, reduce_excess_load, t);
}

/* Does what the applier's error asks for if a row of the primary does not fit. */
static void enlarge_segments(struct sim *standby, const struct sim *primary)
{
    uint64_t bytes = 0;
    for (const struct member *m = primary->member; m < primary->member + primary->nodes; m++)
        if (bytes < 2 * m->config.wal_segment_bytes) bytes = 2 * m->config.wal_segment_bytes;
    /* Real segments hold any ordinary step. Here, the applier's node may make too large ones. */
    for (const struct member *m = standby->member; m < standby->member + standby->nodes; m++)
        if (bytes < m->config.wal_segment_bytes) bytes = m->config.wal_segment_bytes;
    for (struct member *m = standby->member; m < standby->member + standby->nodes; m++) {
        if (m->config.wal_segment_bytes >= bytes) continue;
        m->config.wal_quota_bytes *= bytes / m->config.wal_segment_bytes;
        m->config.wal_segment_bytes = bytes;
        if (m->state == MEMBER_UP) nemesis_graceful_restart(standby->nemesis, m);
        SIM_COUNT(standby, standby_enlarged);
    }
}

/* A backlog can need any number of steps, so each step that reduces it extends the bound. Earlier
 * steps do not excuse a standby that stands still. */
static void await_standby(struct standby_run *t, struct sim *s, uint64_t bound, sim_condition *done)
{
    uint64_t began = world_now(s->w), advanced_at = began, extension = 0, steps = 0, seen_steps = 0;
    uint64_t wait_max = WAIT_MAX + (keeps_overload(t) ? 2 * OVERLOAD_TIME : 0);
    int64_t point_ms = 0;
    char missing[200];
    while (!s->stop && !done(s, missing, sizeof missing)) {
        struct sim *standby = t->site[!t->primary];
        const struct applier_status *a = find_applier(standby);
        if (a && (strstr(a->error, "does not fit") || strstr(a->error, "would write")))
            enlarge_segments(standby, t->site[t->primary]);
        if (a && a->state.point_ms > point_ms) {
            if (point_ms && a->steps > steps && is_behind(t, a))
                extension += (a->steps - steps) * step_bound_ns(standby);
            point_ms = a->state.point_ms, steps = a->steps;
        }
        if (a && a->steps != seen_steps) seen_steps = a->steps, advanced_at = world_now(s->w);
        uint64_t waited = world_now(s->w) - began;
        if (waited >= bound + extension || waited >= wait_max ||
            world_now(s->w) >= advanced_at + bound)
            sim_fail(s, SIM_LIVENESS, "no progress after %u s without faults: %s",
                     (unsigned)(waited / SECOND), missing);
        world_run(s->w, world_now(s->w) + POLL_INTERVAL, &s->stop);
    }
    if (world_now(s->w) > began + bound) SIM_COUNT(s, standby_backlogs);
}

static void end_faults(struct run *r)
{
    struct standby_run *t = &r->shared;
    struct sim *first = t->site[0];
    sim_end_faults(first, t->plan == PLAN_NO_PROMOTION && t->site[1]);
    faulty_store_heal(backup_workload_store(first->backup));
    world_after(first->w, LOAD_PERIOD, reduce_excess_load, t);
    sim_await(first, world_now(first->w), SETTLE_BOUND, has_standby_if_possible);
    if (first->stop || !t->site[1]) return;
    sim_end_faults(t->site[1], false);
    faulty_store_heal(r->store);
    enlarge_steps(first), enlarge_steps(t->site[1]);
    r->healed_at = world_now(first->w);
    await_standby(t, first, PROMOTION_BOUND, promotions_done);
}

static void finish(struct run *r)
{
    struct standby_run *t = &r->shared;
    struct sim *primary = t->site[t->primary], *other = t->site[!t->primary];
    r->healed_at = world_now(primary->w);
    if (!primary->follow) sim_await(primary, r->healed_at, SETTLE_BOUND, writes);
    if (t->forced) sim_await(other, r->healed_at, SETTLE_BOUND, rejects_writes);
    ledger_stop_writes(t->ledger);
    if (other) sim_stop_requests(other);
    sim_finish(primary);
    if (!other) return;
    r->point_ms = commit_ts_ms(primary->commit_log->newest_ts);
    if (!t->forced) await_standby(t, other, SETTLE_BOUND, has_caught_up);
    if (!other->stop) sim_finish_read_only(other);
}

static void add_second_result(struct sim_result *to, const struct sim_result *second)
{
#define ADD(name) to->cover.name += second->cover.name;
    SIM_COVER(ADD)
    for (size_t i = 0; i < SIM_EXTENSION_COUNTERS_MAX; i++) ADD(extension[i])
#undef ADD
    to->hash = hash_mix(to->hash) ^ second->hash;
    to->events += second->events;
    to->iterations += second->iterations;
}

void standby_run(const struct sim_options *options, struct sim_result *result)
{
    static const enum standby_plan plans[] = {PLAN_NO_PROMOTION, PLAN_NO_PROMOTION, PLAN_PLANNED,
                                              PLAN_PLANNED, PLAN_FORCED};
    struct run *r = mem_zalloc(sizeof *r);
    struct standby_run *t = &r->shared;
    prng_init(&t->random, hash_mix(options->seed ^ 0x7477696e));
    t->plan = plans[options->seed % 5];
    t->encrypted = draw(r, 0, 1);
    r->keys = t->encrypted ? sim_master_keys(1, &t->random) : NULL;
    t->ledger = ledger_new(t);
    struct sim *first = t->site[0] = sim_new(options, result, t, 0);
    configure_appliers(r, first);
    uint64_t fault_phase_ns = sim_start(first);
    ledger_start(t->ledger, first);

    run_faults(r, fault_phase_ns);
    if (!first->stop) end_faults(r);
    if (!first->stop) finish(r);

    if (t->site[1]) sim_free(t->site[1]);
    t->site[1] = NULL;
    faulty_store_free(r->store);
    sim_free(first);
    add_second_result(result, &r->second_result);
    promoter_free(t->promoter);
    ledger_free(t->ledger);
    master_keys_free(r->keys);
    mem_free(r);
}
