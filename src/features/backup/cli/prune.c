/* `synod backup prune`: removes old full backups from the catalog, and deletes the objects that no
 * remaining restore point needs. If it is interrupted, the next prune deletes the rest.
 * `synod backup resolve` allows pruning again after a dispute, and accepts known losses. */
#include "features/backup/archive/dispute.h"
#include "features/backup/archive/replay.h"
#include "base/date.h"
#include "features/backup/cli/backup_cmd.h"
#include "cli/clock.h"
#include "cli/progress.h"
#include "cli/terminal.h"

#include <inttypes.h>
#include <unistd.h>

/* Prints the full backups that the retention does not keep, and returns their size with the log. */
static uint64_t show_expired(const struct catalog *c, struct retention retention, bool dry_run)
{
    char began[DATE_SIZE], size[BACKUP_BYTES_SIZE];
    uint32_t count, expired = catalog_expired_fulls(c, retention);
    const struct catalog_full *fulls = catalog_fulls(c, &count);
    uint64_t bytes = 0;
    for (const struct catalog_full *f = fulls; f < fulls + expired; f++) {
        printf("%s full backup %" PRIu64 " of %s (%s with its log).\n",
               dry_run ? "Would prune" : "Pruning", f->id,
               date_format(f->began_ms, DATE_EXACT, began),
               backup_bytes_format(f->base_bytes + f->log_bytes, size));
        bytes += f->base_bytes + f->log_bytes;
    }
    if (!expired) puts("No full backup has expired.");
    if (catalog_status(c).restorable_ms && full_is_restorable(&fulls[expired]))
        printf("The oldest restore point that is kept is %s.\n",
               date_format(fulls[expired].from_ms, DATE_EXACT, began));
    fflush(stdout);
    return bytes;
}

static int confirm(const struct catalog *c, struct retention retention)
{
    char from[DATE_SIZE], to[DATE_SIZE];
    uint32_t count, expired = catalog_expired_fulls(c, retention);
    const struct catalog_full *fulls = catalog_fulls(c, &count);
    if (!expired) return EXIT_DONE;
    printf("This deletes %" PRIu32 " of %" PRIu32 " full backups, with the restore points from %s "
           "to %s.\n",
           expired, count, date_format(fulls[0].from_ms, DATE_EXACT, from),
           date_format(fulls[expired].from_ms - 1, DATE_EXACT, to));
    if (isatty(STDIN_FILENO) && terminal_confirm("Type 'yes' to delete them: ")) return EXIT_DONE;
    fflush(stdout);
    return cli_fail("nothing was deleted, because the prune was not confirmed; add --yes");
}

static int prune_catalog(struct catalog *c, struct retention retention, uint64_t bytes_estimate)
{
    struct object_error error;
    struct progress_bar bar;
    struct sweep_totals t = {0};
    char size[BACKUP_BYTES_SIZE];
    progress_begin(&bar, stderr, "deleting");
    enum archive_result result = catalog_prune(c, retention, clock_wall_ms(), &error);
    while (result == ARCHIVE_OK) {
        uint64_t total = bytes_estimate > t.bytes ? bytes_estimate : t.bytes;
        progress_update(&bar, t.bytes, total + 1, "%" PRIu64 " objects", t.objects);
        result =
            archive_sweep(catalog_archive(c), catalog_floor(c), SWEEP_STEP_OBJECTS, &t, &error);
    }
    progress_end(&bar, false);
    if (result != ARCHIVE_END)
        return cli_fail("the prune is incomplete, and can be repeated: %s", error.text);
    printf("Deleted %" PRIu64 " objects (%s).\n", t.objects, backup_bytes_format(t.bytes, size));
    return EXIT_DONE;
}

/* Reads the oldest full backup that would remain, because a full target has no room for the mark of
 * a damaged one. Limits the retention to it, because the prune may load a newer catalog. */
static int check_replacement(const struct catalog *c, struct retention *retention)
{
    uint32_t count, expired = catalog_expired_fulls(c, *retention);
    const struct catalog_full *fulls = catalog_fulls(c, &count);
    if (count) retention->replacement = fulls[expired].id;
    if (!expired) return EXIT_DONE;
    const struct catalog_full *f = &fulls[expired];
    struct replay_options options = {.catalog = c, .to_ms = f->from_ms, .full = f->id};
    struct replay_result result;
    if (replay_run(&options, &result)) return EXIT_DONE;
    return cli_fail("nothing was deleted, because full backup %" PRIu64 " would remain but cannot "
                    "be read: %s; if it is damaged, first run `synod backup verify`",
                    f->id, result.error);
}

int backup_prune(const struct backup_request *q)
{
    if (!q->keep && !q->keep_for_s)
        return cli_usage(q->command, "prune needs --keep or --keep-for");
    struct backup_source source;
    struct retention retention = {(uint32_t)q->keep, (int64_t)q->keep_for_s * 1000, &source.damage};
    int status = backup_source_open(q->command, &q->args, &source);
    if (status != EXIT_DONE) return status;
    struct object_error error;
    if (source.lacks_damage) {
        status =
            cli_fail("cannot prune, because the remaining full backups may be damaged; make "
                     "the folder `damage` readable, or delete it and run `synod backup verify`");
    } else if (dispute_check(catalog_archive(source.catalog), &error) == ARCHIVE_OK) {
        uint64_t bytes = show_expired(source.catalog, retention, !q->yes);
        if (!q->dry_run && !q->yes) status = confirm(source.catalog, retention);
        if (!q->dry_run && status == EXIT_DONE)
            status = check_replacement(source.catalog, &retention);
        if (!q->dry_run && status == EXIT_DONE)
            status = prune_catalog(source.catalog, retention, bytes);
    } else {
        status = cli_fail("cannot prune: %s", error.text);
    }
    backup_source_close(&source);
    return status;
}

static int accept_losses(struct backup_source *s)
{
    struct object_error error;
    if (!s->damage.number || s->damage.is_accepted) return EXIT_DONE;
    s->damage.is_accepted = true;
    if (damage_write(s->catalog, &s->damage, &error) != ARCHIVE_OK)
        return cli_fail("cannot accept the lost restore points: %s", error.text);
    puts("The cluster no longer warns of its lost restore points. `synod backup list` shows them.");
    return EXIT_DONE;
}

int backup_resolve(const struct backup_request *q)
{
    struct backup_source source;
    struct object_error error;
    int status = backup_source_open(q->command, &q->args, &source);
    if (status != EXIT_DONE) return status;
    const struct archive *a = catalog_archive(source.catalog);
    enum archive_result result = dispute_check(a, &error);
    if (result == ARCHIVE_OK)
        printf("Backup %016" PRIx64 " is not disputed.\n", a->cluster);
    else if (result == ARCHIVE_REFUSED && dispute_resolve(a, &error) == ARCHIVE_OK)
        printf("Backup %016" PRIx64 " can be pruned again.\n", a->cluster);
    else
        status = cli_fail("cannot resolve the dispute: %s", error.text);
    if (status == EXIT_DONE) status = accept_losses(&source);
    backup_source_close(&source);
    return status;
}
