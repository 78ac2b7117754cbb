/* Demo step: Dask's workers read a database snapshot in parallel (examples/dask). */
#include "cli/clock.h"
#include "demo/demo.h"
#include "demo/example.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>

#define LINES_SHOWN 11
/* Debian's interpreter, which finds Debian's Dask package */
#define PYTHON "/usr/bin/python3"

static bool is_installed(void)
{
    return system(PYTHON " -c 'import distributed, redis' >/dev/null 2>&1") == 0;
}

/* Runs `command` and, with --verbose, prints the first rows of each table in its output. Returns
 * the exit status, or -1 if the command could not run or was killed. */
static int run_and_show(struct demo *d, const char *command)
{
    char line[512];
    unsigned shown = 0, left_out = 0;
    FILE *output = popen(command, "re");
    if (!output) return -1;
    while (fgets(line, sizeof line, output)) {
        if (!d->verbose) continue;
        char *end = strchr(line, '\n');
        if (end) *end = 0;
        if (*line && ++shown > LINES_SHOWN) {
            left_out++;
            continue;
        }
        if (!*line && left_out) demo_print(d, "  ... and %u more", left_out);
        if (!*line) shown = left_out = 0;
        demo_print(d, "  %s", line);
    }
    if (left_out) demo_print(d, "  ... and %u more", left_out);
    int status = pclose(output);
    return WIFEXITED(status) ? WEXITSTATUS(status) : -1;
}

bool demo_dask(struct demo *d)
{
    char path[EXAMPLE_PATH_MAX], log[CLUSTER_DIR_MAX + 16];
    char command[sizeof path + sizeof log + OPTION_ADDRESS_MAX + 64];
    uint64_t began = clock_ns();
    if (!example_find("dask/sections.py", path)) {
        demo_print(d, "Skipped Dask, because examples/dask was not found.");
        return true;
    }
    if (!is_installed()) {
        demo_print(d, "Skipped Dask; to include it, run `apt-get install python3-distributed "
                      "python3-redis`.");
        return true;
    }

    snprintf(log, sizeof log, "%s/dask.log", d->cluster.dir);
    snprintf(command, sizeof command, PYTHON " '%s' --at %s 2>'%s'", path, d->loader.address[0],
             log);
    if (d->verbose)
        demo_print(
            d, "Dask computes these tables. It counts only the first of alternative dependencies.");
    int status = run_and_show(d, command);
    if (status != 0) {
        cli_fail("%s failed with exit status %d; its error output is in %s", path, status, log);
        return false;
    }
    demo_print(d, "Dask's workers read a snapshot in parallel in %.1f s (examples/dask).",
               (double)(clock_ns() - began) / 1e9);
    return true;
}
