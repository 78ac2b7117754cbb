/* The lines about erasure in the output of synod status and synod erase. */
#include "base/date.h"
#include "cli/admin/status.h"

#define REMOVED_NODES_MAX 8 /* in the list */

static void print_time(FILE *out, const char *before, int64_t ms)
{
    char text[DATE_SIZE];
    fprintf(out, "%s %s UTC", before, date_format(ms, DATE_UTC, text));
}

static void print_times(FILE *out, const json_t *e)
{
    if (!status_number(e, "erased_ms")) {
        fputs("no deleted data is known to be gone from the disks yet", out);
        return;
    }
    print_time(out, "data deleted before", status_number(e, "erased_ms"));
    fputs(" is gone from all nodes", out);
    if (status_number(e, "backup_erased_ms")) {
        print_time(out, ", and before", status_number(e, "backup_erased_ms"));
        fputs(" from the backup", out);
    } else if (json_object_get(e, "backup_erased_ms")) {
        fputs(", but not yet from the backup", out);
    }
    if (json_object_get(e, "backup_has_versions"))
        fputs(" (the bucket has versioning; see docs/how-to/erase.md for the versions that remain)",
              out);
}

static void print_obstacles(FILE *out, const json_t *e)
{
    size_t removed = status_count(e, "removed_nodes");
    STATUS_EACH (c, e, "causes") {
        fputs("  held back", out);
        if (status_number(c, "until_ms"))
            print_time(out, " until", status_number(c, "until_ms") + 999);
        fprintf(out, ": %s\n", status_text(c, "text"));
    }
    STATUS_EACH (n, e, "removed_nodes")
        if (n_at < REMOVED_NODES_MAX)
            fprintf(out, "%s %lld (%s)",
                    n_at ? "," : "  not erased: the disks of the removed nodes",
                    status_number(n, "id"), status_text(n, "address"));
    if (removed > REMOVED_NODES_MAX) fprintf(out, " and %zu more", removed - REMOVED_NODES_MAX);
    if (removed) fputc('\n', out);
}

void status_print_erasure(FILE *out, const json_t *e)
{
    if (!*status_text(e, "state")) return;
    fputs("erasure: ", out);
    print_times(out, e);
    if (status_is(e, "state", "running"))
        fprintf(out, "; an erasure is %lld %% done", status_number(e, "percent"));
    else if (status_is(e, "state", "waiting"))
        fputs("; an erasure is waiting", out);
    else if (status_number(e, "due_ms"))
        print_time(out, "; the next erasure starts by", status_number(e, "due_ms"));
    fputs(status_flag(e, "overdue") ? ", and is overdue\n" : "\n", out);
    print_obstacles(out, e);
}

size_t status_print_set_aside(FILE *out, const json_t *o)
{
    size_t count = 0;
    STATUS_EACH (n, o, "nodes") {
        if (*status_text(n, "lost_writes"))
            fprintf(out, "node %lld has recovered itself from damaged files, and has lost %s\n",
                    status_number(n, "id"), status_text(n, "lost_writes"));
        if (!*status_text(n, "set_aside")) continue;
        fprintf(out, "set aside: node %lld keeps old data in %s, in its data directory\n",
                status_number(n, "id"), status_text(n, "set_aside"));
        count++;
    }
    if (count)
        fputs("  an erasure deletes each aside-ID, and waits for you to delete any other; to keep "
              "one, move it elsewhere\n",
              out);
    return count;
}
