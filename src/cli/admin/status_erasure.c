/* The lines about erasure in the output of synod status and synod erase. */
#include "cli/admin/status.h"

#include <string.h>
#include <time.h>

#define TIME_TEXT_SIZE 32

static const char *time_text(int64_t ms, char out[TIME_TEXT_SIZE])
{
    struct tm t;
    time_t seconds = (time_t)(ms / 1000);
    if (!gmtime_r(&seconds, &t) || !strftime(out, TIME_TEXT_SIZE, "%F %T UTC", &t)) out[0] = 0;
    return out;
}

static void print_times(FILE *out, const struct status_erasure *e)
{
    char text[TIME_TEXT_SIZE];
    if (!e->erased_ms) {
        fputs("no deleted data is known to be gone from the disks yet", out);
        return;
    }
    fprintf(out, "data deleted before %s is gone from all nodes", time_text(e->erased_ms, text));
    if (e->has_backup && e->backup_erased_ms)
        fprintf(out, ", and before %s from the backup", time_text(e->backup_erased_ms, text));
    else if (e->has_backup)
        fputs(", but not yet from the backup", out);
}

static void print_obstacles(FILE *out, const struct status_erasure *e)
{
    char text[TIME_TEXT_SIZE];
    for (const struct status_erasure_cause *c = e->cause; c < e->cause + e->cause_count; c++) {
        fputs("  held back", out);
        if (c->until_ms) fprintf(out, " until %s", time_text(c->until_ms + 999, text));
        fprintf(out, ": %s\n", c->text);
    }
    if (e->removed[0])
        fprintf(out, "  not erased: the disks of the removed nodes %s\n", e->removed);
}

void status_print_erasure(FILE *out, const struct status_erasure *e)
{
    char text[TIME_TEXT_SIZE];
    if (!e->state[0]) return;
    fputs("erasure: ", out);
    print_times(out, e);
    if (strcmp(e->state, "running") == 0)
        fprintf(out, "; an erasure is %lld %% done", (long long)e->percent);
    else if (strcmp(e->state, "waiting") == 0)
        fputs("; an erasure is waiting", out);
    else if (e->due_ms)
        fprintf(out, "; the next erasure starts by %s", time_text(e->due_ms, text));
    fputs(e->overdue ? ", and is overdue\n" : "\n", out);
    print_obstacles(out, e);
}
