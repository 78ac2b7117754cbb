/* Keeps the archive's record of losses up to date (archive/damage.h), so that a loss stays visible
 * after a new full backup has ended the failure. */
#include "features/backup/node/coordinator.h"

#include "base/date.h"

/* ---- on the event loop ---- */

/* The knowledge must be older than the load, because a deposed coordinator may append after it. The
 * patrol's record exists only once some coordinator has claimed the archive. */
void losses_prepare(struct backup_coordinator *c)
{
    const struct backup_status *s = &c->backup->status;
    struct loss_job *l = &c->index.losses;
    l->failures = c->check.damage;
    l->fails_all = c->view.last_began_ms < c->check.damage.found_ms;
    if (c->index.task == INDEX_CLAIM) return;
    l->was_claimed = c->backup->node->ring.custody.patrol.since_ms;
    if (!c->view.status.last_index && s->cluster == c->index.archive.cluster &&
        s->point_ms > l->known_ms)
        l->known_ms = s->point_ms;
}

void losses_mark(struct backup_coordinator *c, const struct archive_damage *marks)
{
    struct loss_job *l = &c->index.losses;
    damage_merge(&l->unstored, marks);
    damage_merge(&l->record, marks);
    l->is_unwritten = true;
}

void losses_describe(const struct backup_coordinator *c, char text[BACKUP_ERROR_BYTES])
{
    const struct node *n = c->backup->node;
    const struct catalog_view *v = &c->view;
    const struct catalog_range *damaged = (const struct catalog_range *)v->damaged.data;
    size_t count = ARRAY_COUNT(v->damaged, struct catalog_range);
    int64_t retention_ms = retention_of(n).duration_ms;
    char from[DATE_SIZE], to[DATE_SIZE];
    if (v->losses_are_accepted) return;
    if (v->lost_ms && (!retention_ms || backup_now_ms(n) < v->lost_ms + retention_ms))
        backup_set_error(text,
                         LOSSES_TEXT "the target has lost some from before %s, because its folder "
                                     "was emptied, replaced or not mounted",
                         date_format(v->lost_ms, DATE_EXACT, from));
    else if (count)
        backup_set_error(text, LOSSES_TEXT "some between %s and %s have failed a check",
                         date_format(damaged[0].from_ms, DATE_EXACT, from),
                         date_format(damaged[count - 1].to_ms, DATE_EXACT, to));
}

/* ---- on a pool thread ---- */

static void mark_failed_fulls(const struct catalog *catalog, struct loss_job *l)
{
    struct catalog_status status = catalog_status(catalog);
    uint32_t count;
    const struct catalog_full *fulls = catalog_fulls(catalog, &count);
    for (const struct catalog_full *f = fulls; f < fulls + count; f++)
        if (l->fails_all || f->began_ms < l->failures.found_ms)
            (void)damage_mark(&l->record, f->id, 0);
    if (status.pending_full && (l->fails_all || status.pending_began_ms < l->failures.found_ms))
        (void)damage_mark(&l->record, status.pending_full, 0);
    l->record.checks = l->failures.count;
}

static bool lacks_failure(const struct loss_job *l)
{
    return l->failures.found_ms && l->record.checks < l->failures.count;
}

enum archive_result losses_read(struct index_job *j, struct object_error *error)
{
    struct loss_job *l = &j->losses;
    enum archive_result result = damage_read(&j->archive, &l->record, error);
    if (result != ARCHIVE_OK) return result;
    damage_assume_worst(&l->record, j->catalog);
    damage_merge(&l->record, &l->unstored);
    return ARCHIVE_OK;
}

enum archive_result losses_record(struct index_job *j, struct object_error *error)
{
    struct loss_job *l = &j->losses;
    struct catalog_status status = catalog_status(j->catalog);
    if (status.restorable_ms < l->known_ms || (!status.last_index && l->was_claimed))
        l->unrecorded_ms = j->now_ms;
    l->known_ms = status.restorable_ms;
    l->is_unwritten |= l->record.is_damaged;
    if (!l->unrecorded_ms && !l->is_unwritten && !lacks_failure(l)) return ARCHIVE_OK;
    l->is_unwritten = true;
    if (losses_read(j, error) != ARCHIVE_OK) return ARCHIVE_FAILED;
    if (lacks_failure(l)) mark_failed_fulls(j->catalog, l);
    if (l->unrecorded_ms) l->record.lost_ms = l->unrecorded_ms, l->record.is_accepted = false;
    if (damage_write(j->catalog, &l->record, error) != ARCHIVE_OK) return ARCHIVE_FAILED;
    l->unrecorded_ms = 0;
    damage_deinit(&l->unstored);
    l->is_unwritten = false;
    return ARCHIVE_OK;
}
