#include "sim/checkers/restore_points.h"

#include "features/backup/archive/data_object.h"
#include "features/backup/archive/plan.h"
#include "features/backup/archive/replay.h"
#include "features/backup/archive/verify.h"
#include "node/core/core.h"
#include "shard/entry.h"
#include "sim/checkers/cut_model.h"
#include "sim/members.h"
#include "store/engine_mem.h"

#include <inttypes.h>
#include <stdlib.h>

static int64_t draw(struct restore_points *p, int64_t min, int64_t max)
{
    return min + (int64_t)prng_below(&p->random, (uint64_t)(max - min + 1));
}

void restore_points_deinit(struct restore_points *p)
{
    catalog_free(p->catalog);
    mem_free(p->range);
}

void restore_points_follow_fork(struct restore_points *p)
{
    restore_points_deinit(p);
    p->former_cluster = p->archive.cluster;
    p->archive.cluster = p->range_count = 0;
    p->may_fork = false;
    p->catalog = NULL;
    p->range = NULL;
    p->status = (struct catalog_status){0};
}

/* ---- the catalog ---- */

static bool on_folder(void *ctx, const struct object_entry *entry)
{
    struct restore_points *p = ctx;
    uint64_t cluster = strtoull(entry->name, NULL, 16);
    const struct node *n = members_newest_map(p->s);
    if (cluster == p->former_cluster) return true;
    /* The store also has the archive of the other cluster. */
    if (p->s->standby && (!n || n->ring.backup_id != cluster)) return true;
    if (p->archive.cluster && p->archive.cluster != cluster && p->may_fork) return true;
    if (p->archive.cluster && p->archive.cluster != cluster)
        sim_fail(p->s, SIM_BACKUP, "the cluster writes to the folders %016" PRIx64 " and %s",
                 p->archive.cluster, entry->name);
    p->archive.cluster = cluster;
    return true;
}

static bool ranges_contain(const struct restore_points *p, struct catalog_range r)
{
    for (uint32_t i = 0; i < p->range_count; i++)
        if (p->range[i].from_ms <= r.from_ms && r.to_ms <= p->range[i].to_ms) return true;
    return false;
}

static void check_kept(struct restore_points *p, struct catalog_range earlier)
{
    int64_t oldest_ms = p->status.restorable_ms - p->retention_ms;
    if (!ranges_contain(p, earlier)) SIM_COUNT(p->s, backup_prunes);
    if (earlier.from_ms < oldest_ms) earlier.from_ms = oldest_ms;
    if (earlier.from_ms > earlier.to_ms || ranges_contain(p, earlier)) return;
    sim_fail(p->s, SIM_BACKUP,
             "the restore points from %" PRId64 " to %" PRId64
             " are no longer all there, although the newest is %" PRId64
             " and the retention is %" PRId64 " ms",
             earlier.from_ms, earlier.to_ms, p->status.restorable_ms, p->retention_ms);
}

void restore_points_load(struct restore_points *p)
{
    struct object_error error;
    struct object_listing top = {.prefix = "", .each = on_folder, .ctx = p};
    enum object_status listed = object_store_list(p->archive.store, &top, &error);
    ASSERT(listed == OBJECT_DONE);
    if (!p->archive.cluster) return;
    catalog_free(p->catalog);
    if (catalog_load(&p->archive, &p->catalog, &error) != ARCHIVE_OK)
        return sim_fail(p->s, SIM_BACKUP, "the catalog does not load: %s", error.text);
    p->status = catalog_status(p->catalog);
    if (p->status.damaged && !p->is_damaged)
        sim_fail(p->s, SIM_BACKUP, "the catalog has damaged objects");
    struct catalog_range *earlier = p->range;
    uint32_t earlier_count = p->range_count;
    p->range = catalog_ranges(p->catalog, &p->range_count);
    for (uint32_t i = 0; i < earlier_count && !p->is_damaged; i++) check_kept(p, earlier[i]);
    mem_free(earlier);
    world_log(p->s->w, p->s->clients_host,
              "archive: indexes %" PRIu64 " to %" PRIu64 ", newest restore point %" PRId64
              ", %" PRIu64 " gaps",
              p->status.first_index, p->status.last_index, p->status.restorable_ms, p->status.gaps);
}

static void on_problem(void *ctx, const char *text)
{
    sim_fail(ctx, SIM_BACKUP, "the archive fails verification: %s", text);
}

void restore_points_verify(struct restore_points *p)
{
    struct verify_totals totals = {0};
    struct object_error error;
    if (!p->catalog || p->s->stop || p->is_damaged) return;
    struct verify_hooks hooks = {.problem = on_problem, .ctx = p->s};
    if (archive_verify(p->catalog, &hooks, &totals, &error) != ARCHIVE_OK)
        on_problem(p->s, error.text);
    SIM_COUNT(p->s, backup_verifies);
}

/* ---- restores ---- */

static void restore(struct restore_points *p, uint64_t full, int64_t point_ms, bool may_fail)
{
    struct sim *s = p->s;
    struct engine_mem_disk *disk = engine_mem_disk_new();
    struct replay_options options = {.catalog = p->catalog,
                                     .to_ms = point_ms,
                                     .full = full,
                                     .checks_values = true,
                                     .checks_versions = true,
                                     .engine = engine_mem_open(disk),
                                     .batch_bytes = draw(p, 0, 3) ? 0 : 64u << 10};
    struct replay_result result;
    bool restored = replay_run(&options, &result);
    if (restored && cut_model_matches(s->commit_log, point_ms, options.engine, result.error,
                                      sizeof result.error))
        p->on_restored(p->ctx, options.engine, point_ms);
    else if (restored || !may_fail)
        sim_fail(s, SIM_BACKUP, "restore point %" PRId64 " from full backup %" PRIu64 ": %s",
                 point_ms, full, result.error);
    SIM_COUNT(s, restores);
    s->result->cover.restored_commits += result.txns_committed;
    s->result->cover.restored_aborts += result.txns_aborted;
    engine_close(options.engine);
    engine_mem_disk_free(disk);
}

/* Prefers the ends of the range, and points just before or after a step of a transaction, a split
 * or a merge. */
static int64_t draw_point(struct restore_points *p, const struct catalog_full *full)
{
    const struct commit_log *log = p->s->commit_log;
    int64_t kind = draw(p, 0, 7), chosen_ms = draw(p, full->from_ms, full->to_ms), seen = 0;
    if (kind < 2) return kind ? full->to_ms : full->from_ms;
    enum logged_step wanted = kind == 2 ? LOGGED_RESHAPE : LOGGED_TXN;
    for (size_t i = 0; i < log->count; i++) {
        if (log->entry[i].step != wanted) continue;
        int64_t ms = commit_ts_ms(log->entry[i].commit_ts);
        if (ms > full->from_ms && ms <= full->to_ms && draw(p, 0, seen++) == 0)
            chosen_ms = ms - draw(p, 0, 1);
    }
    return chosen_ms;
}

void restore_points_sample(struct restore_points *p, uint32_t count)
{
    uint32_t fulls = 0;
    const struct catalog_full *full = p->catalog ? catalog_fulls(p->catalog, &fulls) : NULL;
    for (uint32_t i = 0; fulls && i < count && !p->s->stop; i++) {
        const struct catalog_full *f = &full[draw(p, 0, fulls - 1)];
        if (f->from_ms <= f->to_ms)
            restore(p, draw(p, 0, 1) ? f->id : 0, draw_point(p, f), p->is_damaged);
    }
}

void restore_points_require(struct restore_points *p, int64_t point_ms)
{
    restore(p, 0, point_ms, false);
}

bool restore_points_is_readable(struct restore_points *p, int64_t point_ms)
{
    struct plan *plan;
    struct plan_step step;
    struct object_error error;
    enum archive_result result = plan_open(p->catalog, point_ms, 0, &plan, &error);
    while (result == ARCHIVE_OK && (result = plan_next(plan, &step, &error)) == ARCHIVE_OK) {
        struct data_reader *reader;
        result = data_reader_open(&p->archive, &step.object, &reader, &error);
        data_reader_free(reader);
        plan_step_deinit(&step);
    }
    plan_free(plan);
    return result == ARCHIVE_END;
}
