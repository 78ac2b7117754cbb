/* `synod backup list`: shows the restorable times and the full backups of each cluster. */
#include "base/date.h"
#include "features/backup/cli/backup_cmd.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>

#define ROW "  %8s  %-24s  %-24s  %12s  %10s  %10s  %s\n"

static size_t range_count(const struct buf *ranges)
{
    return ranges->size / sizeof(struct catalog_range);
}

static struct catalog_range range_at(const struct buf *ranges, size_t i)
{
    return ((const struct catalog_range *)ranges->data)[i];
}

static void print_ranges(const struct buf *ranges, const char *first, const char *further)
{
    char from[DATE_SIZE], to[DATE_SIZE];
    for (size_t i = 0; i < range_count(ranges); i++)
        printf("  %s from %s to %s\n", i ? further : first,
               date_format(range_at(ranges, i).from_ms, DATE_EXACT, from),
               date_format(range_at(ranges, i).to_ms, DATE_EXACT, to));
}

static void print_times(const struct backup_source *s)
{
    char time[DATE_SIZE];
    SCOPED_BUF usable = {0}, damaged = {0};
    damage_divide(&s->damage, s->catalog, &usable, &damaged);
    print_ranges(&usable, "Restorable", "and, after a gap,");
    print_ranges(&damaged, "DAMAGED", "and");
    if (damaged.size)
        puts("  A check has failed there. `synod backup verify` finds the exact times.");
    else if (!usable.size)
        puts("  No restore point, because no full backup has been completed.");
    if (s->damage.lost_ms)
        printf("  The target has lost restore points from before %s.\n",
               date_format(s->damage.lost_ms, DATE_EXACT, time));
}

static void print_full(struct catalog_full full)
{
    const struct catalog_full *f = &full;
    char id[24], began[DATE_SIZE], from[DATE_SIZE], rows[24];
    char base[BACKUP_BYTES_SIZE], log[BACKUP_BYTES_SIZE];
    snprintf(id, sizeof id, "%" PRIu64, f->id);
    snprintf(rows, sizeof rows, "%" PRIu64, f->base_rows);
    printf(ROW, id, date_format(f->began_ms, DATE_EXACT, began),
           full_is_restorable(f) ? date_format(f->from_ms, DATE_EXACT, from) : "not restorable",
           rows, backup_bytes_format(f->base_bytes, base), backup_bytes_format(f->log_bytes, log),
           f->encrypted ? "yes" : "no");
}

static void print_cluster(const struct backup_source *s)
{
    const struct catalog *c = s->catalog;
    char began[DATE_SIZE];
    struct catalog_status status = catalog_status(c);
    uint32_t count;
    const struct catalog_full *fulls = catalog_fulls(c, &count);
    printf("Backup id %016" PRIx64 "\n", catalog_archive(c)->cluster);
    print_times(s);
    if (count)
        printf("\n" ROW, "BACKUP", "BEGAN", "RESTORABLE FROM", "ROWS", "SIZE", "LOG", "ENCRYPTED");
    for (uint32_t i = 0; i < count; i++) print_full(damage_clip(&s->damage, fulls[i]));
    if (status.pending_full)
        printf("  %8" PRIu64 "  %-24s  incomplete: %u %% of the slots\n", status.pending_full,
               date_format(status.pending_began_ms, DATE_EXACT, began),
               status.pending_slots * 100 / ARCHIVE_SLOTS);
    if (status.damaged)
        puts("\n  Some index objects are missing or damaged; `synod backup verify` names them.");
}

static json_t *full_json(struct catalog_full full)
{
    const struct catalog_full *f = &full;
    return json_pack("{sI sI sI sb sI sI sI sI sI sb}", "id", (json_int_t)f->id, "began_ms",
                     (json_int_t)f->began_ms, "completed_ms", (json_int_t)f->completed_ms,
                     "restorable", full_is_restorable(f), "from_ms", (json_int_t)f->from_ms,
                     "to_ms", (json_int_t)f->to_ms, "rows", (json_int_t)f->base_rows, "bytes",
                     (json_int_t)f->base_bytes, "log_bytes", (json_int_t)f->log_bytes, "encrypted",
                     f->encrypted);
}

static json_t *ranges_json(const struct buf *ranges)
{
    json_t *list = json_array();
    for (size_t i = 0; i < range_count(ranges); i++)
        json_array_append_new(list, json_pack("{sI sI}", "from_ms",
                                              (json_int_t)range_at(ranges, i).from_ms, "to_ms",
                                              (json_int_t)range_at(ranges, i).to_ms));
    return list;
}

static json_t *cluster_json(const struct backup_source *s)
{
    char id[24];
    struct catalog_status status = catalog_status(s->catalog);
    SCOPED_BUF usable = {0}, damaged = {0};
    json_t *full_list = json_array();
    uint32_t count;
    const struct catalog_full *fulls = catalog_fulls(s->catalog, &count);
    for (uint32_t i = 0; i < count; i++)
        json_array_append_new(full_list, full_json(damage_clip(&s->damage, fulls[i])));
    damage_divide(&s->damage, s->catalog, &usable, &damaged);
    snprintf(id, sizeof id, "%016" PRIx64, s->archive.cluster);
    return json_pack("{ss so so sb sI so sI}", "id", id, "ranges", ranges_json(&usable), "fulls",
                     full_list, "full_in_progress", status.pending_full != 0, "damaged_objects",
                     (json_int_t)status.damaged, "damaged_ranges", ranges_json(&damaged),
                     "lost_before_ms", (json_int_t)s->damage.lost_ms);
}

int backup_list(const struct backup_request *q)
{
    struct backup_source source;
    struct backup_clusters clusters;
    int status = backup_source_find(q->command, &q->args, &source, &clusters);
    if (status != EXIT_DONE) return status;
    json_t *list = json_array(), *all = json_pack("{so}", "clusters", list);
    for (size_t i = 0; i < clusters.count; i++) {
        if (i && !q->json) putchar('\n');
        /* One unreadable cluster must not hide the others. */
        if (backup_source_load(&source, clusters.id[i]) != EXIT_DONE)
            status = EXIT_FAILED;
        else if (q->json)
            json_array_append_new(list, cluster_json(&source));
        else
            print_cluster(&source);
    }
    if (q->json) {
        json_dumpf(all, stdout, JSON_INDENT(2));
        putchar('\n');
    }
    json_decref(all);
    backup_source_close(&source);
    return status;
}
