/* Reads the full backup that would be the oldest after a prune, its "replacement". The record of
 * losses may lack a mark, and the patrol reads only the newest full backup.
 *
 * The read ends with the index that completed the replacement, because its predecessors need the
 * later log too. A new coordinator starts it again. */
#include "features/backup/node/coordinator.h"
#include "node/core/event_log.h"

constexpr uint64_t STEP_BYTES = 16 * SCRUB_REQUEST_BYTES;
constexpr uint64_t VALID_FOR = 86'400'000 * MS; /* a complete read, while the prune fails */
constexpr uint64_t RETRY_INTERVALS = 5;

static void run_step(void *ctx) /* on a pool thread */
{
    struct replacement_job *j = &((struct backup_coordinator *)ctx)->replacement;
    j->result = ARCHIVE_OK;
    if (!j->start) {
        j->result = scrub_find_start(&j->archive, j->first_index, &j->full, &j->start, &j->error);
        j->scrub.index = j->start;
    }
    if (j->result == ARCHIVE_OK)
        j->result = scrub_step(&j->archive, &j->scrub, STEP_BYTES, &j->error);
    if (j->result == ARCHIVE_DAMAGED &&
        check_was_pruned(&j->archive, j->start, &j->result, &j->error))
        j->result = ARCHIVE_REFUSED;
    if (j->result != ARCHIVE_DAMAGED) return;
    struct object_error error;
    if (scrub_mark_damage(&j->archive, j->scrub, j->full.id, &j->marks, &error) != ARCHIVE_OK)
        j->result = ARCHIVE_FAILED, j->error = error;
}

/* Without a fixed rate, the read makes no pauses if pruning has fallen behind or the backup fails,
 * because the target may be full. A change of the setting also affects the current pause. */
static uint64_t pause_after_step(const struct backup_coordinator *c)
{
    const struct replacement_job *j = &c->replacement;
    const struct node *n = c->backup->node;
    int64_t fixed = setting_number(n, backup_setting(SETTING_BACKUP_CHECK_RATE));
    bool is_fixed = fixed && fixed != SETTING_AUTO;
    if (!is_fixed && (j->is_late || c->backup->status.state == BACKUP_FAILING)) return 0;
    uint64_t cost =
        j->full.base_bytes + coordinator_log_cost_bytes(c, j->scrub.last_index - j->start);
    return j->scrub.cost_bytes * 1000 * MS /
           (is_fixed ? (uint64_t)fixed : check_auto_rate(n, cost));
}

static void on_step_done(void *ctx)
{
    struct backup_coordinator *c = ctx;
    struct replacement_job *j = &c->replacement;
    struct node *n = c->backup->node;
    node_begin_event(n);
    node_schedule_tick(n, 0);
    j->running = false;
    j->problem[0] = 0;
    if (j->result == ARCHIVE_OK || j->result == ARCHIVE_END) return;
    j->retry_at = n->now + backup_patience(n, RETRY_INTERVALS);
    if (j->result != ARCHIVE_FAILED) return;
    c->errors++;
    backup_set_error(j->problem, "cannot prune, because full backup %llu cannot be read: %s",
                     (unsigned long long)j->full.id, j->error.text);
}

void replacement_tick(struct backup_coordinator *c)
{
    struct replacement_job *j = &c->replacement;
    struct node *n = c->backup->node;
    if (j->running || !j->full.id || j->result == ARCHIVE_END || j->result == ARCHIVE_DAMAGED ||
        !node_due(n, u64_max(j->retry_at, j->step_at + pause_after_step(c))))
        return;
    j->running = true;
    j->step_at = n->now;
    j->work = (struct io_work){.run = run_step, .done = on_step_done, .ctx = c, .remote = true};
    io_work(n->io, &j->work);
}

/* Returns true if a prune can still end at the job's full backup. An archive that was emptied
 * repeats the ids. */
static bool is_wanted(const struct backup_coordinator *c, struct retention retention)
{
    const struct catalog_full *f = &c->replacement.full;
    retention.replacement = f->id;
    uint32_t count, expired = f->id ? catalog_expired_fulls(c->index.catalog, retention) : 0;
    return expired && catalog_fulls(c->index.catalog, &count)[expired].began_ms == f->began_ms;
}

/* Records the damage, unless the archive was emptied, and lets the read go on after the object,
 * which only other full backups may need. */
static void mark(struct backup_coordinator *c)
{
    struct replacement_job *j = &c->replacement;
    uint32_t count;
    const struct catalog_full *fulls = catalog_fulls(c->index.catalog, &count);
    for (const struct catalog_full *f = fulls; f < fulls + count; f++)
        if (f->id <= j->full.id && f->began_ms <= j->full.began_ms) {
            losses_mark(c, &j->marks);
            break;
        }
    node_log_event(c->backup->node, LOG_LEVEL_ERROR, "backup",
                   "backup: the read of full backup %llu before a prune has found damage; run "
                   "synod backup verify: %s",
                   (unsigned long long)j->full.id, j->error.text);
    damage_deinit(&j->marks);
    j->scrub.object++;
    j->result = ARCHIVE_OK;
}

/* Starts again with `full`, which is {0} if nothing is to be read. */
static void aim(struct backup_coordinator *c, struct catalog_full full, bool is_late)
{
    damage_deinit(&c->replacement.marks);
    c->replacement = (struct replacement_job){.retry_at = c->replacement.retry_at,
                                              .is_late = is_late,
                                              .archive = c->index.archive,
                                              .full = full,
                                              .first_index = c->view.status.first_index,
                                              .scrub = {.last_index = full.completed_index,
                                                        .download_bytes_max = UINT64_MAX,
                                                        .allows_unknown_keys = true},
                                              .result = ARCHIVE_OK};
    /* The checksums need no key, and the full backup may be older than the nodes' keys. */
    c->replacement.archive.keys = nullptr;
}

uint64_t replacement_find(struct backup_coordinator *c, struct retention retention)
{
    const struct replacement_job *j = &c->replacement;
    if (j->running) return 0;
    bool was_damaged = j->result == ARCHIVE_DAMAGED;
    if (was_damaged) mark(c);
    bool goes_on = is_wanted(c, retention) &&
                   !(was_damaged && damage_clip(retention.damage, j->full).to_ms < j->full.to_ms);
    if (goes_on && j->result == ARCHIVE_OK) return 0;
    if (goes_on && j->result == ARCHIVE_END && c->backup->node->now < j->step_at + VALID_FOR)
        return j->full.id;
    uint32_t count, expired = catalog_expired_fulls(c->index.catalog, retention);
    struct catalog_full f = {0};
    if (expired) f = catalog_fulls(c->index.catalog, &count)[expired];
    if (damage_clip(retention.damage, f).to_ms < f.to_ms) f = (struct catalog_full){0};
    /* A step that fails is repeated only until a later full backup can be the replacement. */
    if (!goes_on || j->result == ARCHIVE_END || f.id != j->full.id) aim(c, f, expired > 1);
    return 0;
}
