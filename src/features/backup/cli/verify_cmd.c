/* `synod backup verify`: checks every object of an archive, and then rehearses a restore from each
 * full backup. */
#include "features/backup/archive/replay.h"
#include "base/date.h"
#include "features/backup/archive/verify.h"
#include "features/backup/cli/backup_cmd.h"
#include "cli/scratch_dir.h"
#include "cli/progress.h"
#include "crypto/key_source.h"
#include "crypto/keyring.h"

#include <inttypes.h>

#define SCRATCH_CACHE_BYTES (32u << 20)

static void show_problem(void *ctx, const char *text)
{
    progress_end(ctx, false);
    puts(text);
}

static bool show_checking(void *ctx, const struct verify_totals *t)
{
    char size[BACKUP_BYTES_SIZE];
    uint64_t total = t->bytes_estimate > t->bytes ? t->bytes_estimate : t->bytes;
    progress_update(ctx, t->bytes, total + 1, "%" PRIu64 " objects, %s", t->indexes + t->objects,
                    backup_bytes_format(t->bytes, size));
    return true;
}

static bool show_replaying(void *ctx, uint64_t done_bytes, uint64_t total_bytes)
{
    char size[BACKUP_BYTES_SIZE];
    progress_update(ctx, done_bytes, total_bytes, "%s", backup_bytes_format(done_bytes, size));
    return true;
}

/* Returns the restore point up to which fulls[i] is replayed. That is the first point of the next
 * full backup, so that the log is replayed only once. */
static int64_t rehearsal_point(const struct catalog_full *fulls, uint32_t count, uint32_t i)
{
    for (uint32_t next = i + 1; next < count; next++)
        if (full_is_restorable(&fulls[next]) && fulls[next].from_ms >= fulls[i].from_ms &&
            fulls[next].from_ms <= fulls[i].to_ms)
            return fulls[next].from_ms;
    return fulls[i].to_ms;
}

/* Replays into a scratch engine, so that the values can be checked. Returns false with a message in
 * result->error. */
static bool replay_to_scratch(struct replay_options options, struct replay_result *result)
{
    struct scratch_dir dir;
    if (!scratch_dir_create(&dir)) {
        snprintf(result->error, sizeof result->error,
                 "there is no scratch space; set TMPDIR, or add --shallow");
        return false;
    }
    struct engine_rocks_options rocks = {.path = dir.path,
                                         .cache_bytes = SCRATCH_CACHE_BYTES,
                                         .keyring = keyring_new_temporary(crypto_system_random()),
                                         .small_reserve = true};
    options.engine = engine_rocks_open(&rocks, result->error, sizeof result->error);
    options.checks_values = true;
    bool restored = options.engine && replay_run(&options, result);
    if (options.engine) engine_close(options.engine);
    keyring_free(rocks.keyring);
    scratch_dir_remove(&dir);
    return restored;
}

/* Prints whether the full backup leads to `to_ms`. Returns DAMAGE_NONE if it does, and otherwise
 * replay_result.intact_ms. */
static int64_t rehearse(const struct catalog *c, uint64_t full, int64_t to_ms, bool shallow)
{
    char time[DATE_SIZE];
    struct progress_bar bar;
    struct replay_result result = {.intact_ms = -1};
    struct replay_options options = {.catalog = c,
                                     .to_ms = to_ms,
                                     .full = full,
                                     .checks_versions = true,
                                     .progress = show_replaying,
                                     .ctx = &bar};
    progress_begin(&bar, stderr, "replaying");
    fflush(stdout);
    bool restored = shallow ? replay_run(&options, &result) : replay_to_scratch(options, &result);
    progress_end(&bar, false);
    printf("Full backup %" PRIu64 " %s be restored to %s%s%s.\n", full, restored ? "can" : "cannot",
           date_format(to_ms, DATE_EXACT, time), restored ? "" : ": ",
           restored ? "" : result.error);
    return restored ? DAMAGE_NONE : result.intact_ms;
}

/* Replays a full backup to its end. A malformed value that is found there has no known age, so the
 * rehearsal point is then tried too. */
static int64_t rehearse_to_end(const struct catalog *c, const struct catalog_full *full,
                               int64_t point_ms, bool shallow)
{
    int64_t intact_ms = rehearse(c, full->id, full->to_ms, shallow);
    if (intact_ms || point_ms == full->to_ms) return intact_ms;
    intact_ms = rehearse(c, full->id, point_ms, shallow);
    return intact_ms == DAMAGE_NONE ? point_ms : intact_ms;
}

/* Also runs after damage was found, to show which restore points are still usable. After damage or
 * a failure, each older full backup is replayed to its end, because its successor may not provide
 * the later points. Updates the marks in s->damage, and sets *has_changed if they change. Returns
 * the number of failures. */
static uint32_t rehearse_restores(struct backup_source *s, bool shallow, bool is_damaged,
                                  bool *has_changed)
{
    uint32_t count, failed = 0;
    const struct catalog_full *fulls = catalog_fulls(s->catalog, &count);
    for (uint32_t i = count; i-- > 0;) {
        if (!full_is_restorable(&fulls[i])) continue;
        int64_t point_ms = rehearsal_point(fulls, count, i);
        int64_t intact_ms = is_damaged || failed
                                ? rehearse_to_end(s->catalog, &fulls[i], point_ms, shallow)
                                : rehearse(s->catalog, fulls[i].id, point_ms, shallow);
        /* A shallow rehearsal does not repeat every check that may have set a mark. */
        bool is_known =
            intact_ms >= 0 && (!shallow || intact_ms < damage_clip(&s->damage, fulls[i]).to_ms);
        if (is_known) *has_changed |= damage_mark(&s->damage, fulls[i].id, intact_ms);
        failed += intact_ms != DAMAGE_NONE;
    }
    return failed;
}

/* Objects that a prune has deleted since the catalog was loaded look like missing ones. */
static bool was_pruned(const struct catalog *c)
{
    struct catalog *fresh;
    struct object_error error;
    if (catalog_load(catalog_archive(c), &fresh, &error) != ARCHIVE_OK) return false;
    struct archive_floor before = catalog_floor(c), after = catalog_floor(fresh);
    catalog_free(fresh);
    return after.index > before.index || after.ticket > before.ticket;
}

static int verify_catalog(struct backup_source *s, bool shallow)
{
    const struct catalog *c = s->catalog;
    struct progress_bar bar;
    struct verify_totals t;
    struct object_error error;
    char size[BACKUP_BYTES_SIZE];
    progress_begin(&bar, stderr, "checking");
    enum archive_result result =
        archive_verify(c, &(struct verify_hooks){show_problem, show_checking, &bar}, &t, &error);
    progress_end(&bar, false);
    if (result != ARCHIVE_OK && result != ARCHIVE_DAMAGED)
        return cli_fail("the verification is incomplete: %s", error.text);
    printf("Checked %" PRIu64 " indexes and %" PRIu64 " data objects (%s), with %" PRIu64
           " rows and %" PRIu64 " log entries.\n",
           t.indexes, t.objects, backup_bytes_format(t.bytes, size), t.rows, t.entries);
    if (result == ARCHIVE_OK && (result = catalog_check_newest(c, &error)) != ARCHIVE_OK)
        puts(error.text);
    bool has_changed = s->damage.is_damaged;
    bool failed =
        rehearse_restores(s, shallow, t.problems, &has_changed) > 0 || result != ARCHIVE_OK;
    fflush(stdout);
    if (failed && was_pruned(c))
        return cli_fail("the backup was pruned during the verification, which may explain the "
                        "missing objects; verify it again");
    if (has_changed && damage_write(c, &s->damage, &error) != ARCHIVE_OK)
        fprintf(stderr, "warning: `synod backup list` will not show this result: %s\n", error.text);
    if (failed)
        return cli_fail(
            "the backup failed the verification; if the cluster still runs, take a new "
            "one with `synod backup create`; the damage is reported until it is pruned");
    if (!catalog_status(c).restorable_ms)
        return cli_fail("the backup has no restore point, because no full backup has been "
                        "completed; check INFO backup on a node");
    printf("Backup %016" PRIx64 " is intact.\n", catalog_archive(c)->cluster);
    return EXIT_DONE;
}

int backup_verify(const struct backup_request *q)
{
    struct backup_source source;
    int status = backup_source_open(q->command, &q->args, &source);
    if (status == EXIT_DONE) status = verify_catalog(&source, q->shallow);
    backup_source_close(&source);
    return status;
}
