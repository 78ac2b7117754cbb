/* The demo's output: its plan, step headings, result lines and progress bar. */
#include "demo/demo.h"

#include <stdarg.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <unistd.h>

#define BAR_COLUMNS (PROGRESS_BAR_WIDTH + 22) /* the progress line without its note */

static const struct {
    const char *title, *explanation;
} steps[DEMO_STEPS] = {
    [DEMO_START] = {"Start",
                    "Each node is a local process, and each group of keys has its own leader."},
    [DEMO_FAILOVER] = {"Failover",
                       "A leader dies during a bulk load, and no acknowledged write may be lost."},
    [DEMO_TYPES] = {"Data types",
                    "The packages go into a sorted set, a list and a stream, as in Redis."},
    [DEMO_SEARCH] = {"Search",
                     "An index finds packages by text and by filter, in all groups at once."},
    [DEMO_QUEUE] = {"Job queue",
                    "Workers must run each job once, despite a failover and restarts."},
    [DEMO_SCRIPT] = {"Lua script",
                     "A script is one transaction, even if its keys are on different nodes."},
    [DEMO_JOBS] = {"Analytics",
                   "Queries and map-reduce jobs read a consistent snapshot of all data."},
    [DEMO_BANK] = {"Transactions",
                   "Money moves between accounts, and the total must never change."},
    [DEMO_SCALING] = {"Scaling", "Nodes join, leave and fail while a client keeps writing."},
    [DEMO_RESTORE] = {"Restore", "Keys are deleted by mistake, and come back from the backup."},
    [DEMO_VERIFY] = {"Verification",
                     "Every acknowledged write must be there, and all replicas must agree."},
};

void demo_print_plan(void)
{
    puts("\nThis demo starts a synod cluster on this machine, kills nodes while clients use it, "
         "and\n"
         "checks that no data is lost. It takes about two minutes. The plan:");
    for (int i = 0; i < DEMO_STEPS; i++) {
        bool last_column = i % 4 == 3 || i == DEMO_STEPS - 1;
        printf(" %2d. %-*s%s", i + 1, last_column ? 0 : 12, steps[i].title,
               last_column ? "\n" : "");
    }
    fflush(stdout);
}

void demo_step(struct demo *d, enum demo_step step)
{
    if (!d->manages_cluster) return;
    printf("\n[%d/%d] %s. %s\n", (int)step + 1, DEMO_STEPS, steps[step].title,
           steps[step].explanation);
    fflush(stdout);
}

void demo_print(struct demo *d, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    progress_end(&d->bar, false);
    fputs("  ", stdout);
    vprintf(format, args);
    putchar('\n');
    fflush(stdout);
    va_end(args);
}

void demo_progress(struct demo *d, size_t done, size_t total, const char *format, ...)
{
    struct winsize terminal;
    char note[120];
    va_list args;
    if (ioctl(STDOUT_FILENO, TIOCGWINSZ, &terminal) != 0) return;
    va_start(args, format);
    vsnprintf(note, sizeof note, format, args);
    va_end(args);
    /* A line that wraps cannot be redrawn in place. */
    int note_columns = terminal.ws_col > BAR_COLUMNS ? terminal.ws_col - BAR_COLUMNS : 0;
    progress_update(&d->bar, done, total, "%.*s", note_columns, note);
}
