/* `synod backup list`: shows the restorable times and the full backups of each cluster. */
#include "base/mem.h"
#include "base/date.h"
#include "features/backup/cli/backup_cmd.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>

#define ROW "  %8s  %-24s  %-24s  %12s  %10s  %10s  %s\n"

static void print_ranges(const struct catalog *c)
{
    char from[DATE_SIZE], to[DATE_SIZE];
    uint32_t count;
    struct catalog_range *ranges = catalog_ranges(c, &count);
    for (uint32_t i = 0; i < count; i++)
        printf("  %s from %s to %s\n", i ? "and, after a gap," : "Restorable",
               date_format(ranges[i].from_ms, DATE_EXACT, from),
               date_format(ranges[i].to_ms, DATE_EXACT, to));
    if (!count) puts("  No restore point, because no full backup has been completed.");
    mem_free(ranges);
}

static void print_full(const struct catalog_full *f)
{
    char id[24], began[DATE_SIZE], from[DATE_SIZE], rows[24];
    char base[BACKUP_BYTES_SIZE], log[BACKUP_BYTES_SIZE];
    snprintf(id, sizeof id, "%" PRIu64, f->id);
    snprintf(rows, sizeof rows, "%" PRIu64, f->base_rows);
    printf(ROW, id, date_format(f->began_ms, DATE_EXACT, began),
           full_is_restorable(f) ? date_format(f->from_ms, DATE_EXACT, from) : "not restorable",
           rows, backup_bytes_format(f->base_bytes, base), backup_bytes_format(f->log_bytes, log),
           f->encrypted ? "yes" : "no");
}

static void print_cluster(const struct catalog *c)
{
    char began[DATE_SIZE];
    struct catalog_status status = catalog_status(c);
    uint32_t count;
    const struct catalog_full *fulls = catalog_fulls(c, &count);
    printf("Backup id %016" PRIx64 "\n", catalog_archive(c)->cluster);
    print_ranges(c);
    if (count)
        printf("\n" ROW, "BACKUP", "BEGAN", "RESTORABLE FROM", "ROWS", "SIZE", "LOG", "ENCRYPTED");
    for (uint32_t i = 0; i < count; i++) print_full(&fulls[i]);
    if (status.pending_full)
        printf("  %8" PRIu64 "  %-24s  incomplete: %u %% of the slots\n", status.pending_full,
               date_format(status.pending_began_ms, DATE_EXACT, began),
               status.pending_slots * 100 / ARCHIVE_SLOTS);
    if (status.damaged)
        puts("\n  Some index objects are missing or damaged; `synod backup verify` names them.");
}

static json_t *full_json(const struct catalog_full *f)
{
    return json_pack("{sI sI sI sb sI sI sI sI sI sb}", "id", (json_int_t)f->id, "began_ms",
                     (json_int_t)f->began_ms, "completed_ms", (json_int_t)f->completed_ms,
                     "restorable", full_is_restorable(f), "from_ms", (json_int_t)f->from_ms,
                     "to_ms", (json_int_t)f->to_ms, "rows", (json_int_t)f->base_rows, "bytes",
                     (json_int_t)f->base_bytes, "log_bytes", (json_int_t)f->log_bytes, "encrypted",
                     f->encrypted);
}

static json_t *cluster_json(const struct catalog *c)
{
    char id[24];
    struct catalog_status status = catalog_status(c);
    json_t *range_list = json_array(), *full_list = json_array();
    uint32_t count;
    struct catalog_range *ranges = catalog_ranges(c, &count);
    for (uint32_t i = 0; i < count; i++)
        json_array_append_new(range_list,
                              json_pack("{sI sI}", "from_ms", (json_int_t)ranges[i].from_ms,
                                        "to_ms", (json_int_t)ranges[i].to_ms));
    mem_free(ranges);
    const struct catalog_full *fulls = catalog_fulls(c, &count);
    for (uint32_t i = 0; i < count; i++) json_array_append_new(full_list, full_json(&fulls[i]));
    snprintf(id, sizeof id, "%016" PRIx64, catalog_archive(c)->cluster);
    return json_pack("{ss so so sb sI}", "id", id, "ranges", range_list, "fulls", full_list,
                     "full_in_progress", status.pending_full != 0, "damaged_objects",
                     (json_int_t)status.damaged);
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
            json_array_append_new(list, cluster_json(source.catalog));
        else
            print_cluster(source.catalog);
    }
    if (q->json) {
        json_dumpf(all, stdout, JSON_INDENT(2));
        putchar('\n');
    }
    json_decref(all);
    backup_source_close(&source);
    return status;
}
