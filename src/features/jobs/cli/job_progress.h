/* Draws the progress of one map-reduce job. On a terminal, each of the job's four steps has a bar
 * that is redrawn in place. Otherwise a plain line is printed when a step begins, and then about
 * once per second.
 *
 *   snapshot   [####################] 100 %  0.1 s
 *   map        [########------------]  40 %  12 of 30 tasks, 6 running; about 12 s left
 *   reduce     [--------------------]   0 %
 *   publish    [--------------------]   0 %
 *
 * Rates cover the last few seconds, and records that a retried task reads again count again. The
 * remaining time is estimated for the current step from its finished tasks. The caller supplies the
 * current time. */
#ifndef SYNOD_FEATURES_JOBS_CLI_JOB_PROGRESS_H
#define SYNOD_FEATURES_JOBS_CLI_JOB_PROGRESS_H

#include "features/jobs/cli/job_view.h"

#include <stdio.h>

#define JOB_PROGRESS_SAMPLES 16

struct job_progress {
    FILE *out;
    bool tty;
    /* The terminal's width in columns. Progress lines are truncated to this width, because a
     * wrapped line cannot be redrawn. */
    unsigned width;
    unsigned lines;    /* The number of bar lines above the cursor. */
    unsigned step;     /* The step that was last shown. */
    uint64_t began_ms; /* When progress was first shown. */
    uint64_t step_ms;  /* When the current step was first seen. */
    int64_t step_done; /* The tasks that were already done at step_ms. */
    uint64_t took_ms[JOB_STEPS];
    uint64_t line_ms; /* When the last line was printed without a terminal. */
    struct {
        uint64_t at_ms;
        int64_t records, bytes;
    } sample[JOB_PROGRESS_SAMPLES]; /* A ring buffer that starts at `oldest`. */
    unsigned oldest, samples;
};

/* Initializes the display, and detects whether `out` is a terminal and how wide it is. */
void job_progress_begin(struct job_progress *b, FILE *out);
/* Updates the display from the job's status. `now_ms` is a monotonic time. */
void job_progress_show(struct job_progress *b, const struct job_view *v, uint64_t now_ms);
/* Prints a message above the job's progress bars, where redrawing the bars does not erase it. */
void job_progress_print_line(struct job_progress *b, const char *line);
/* Stops updating the job's progress bars, and leaves them on the screen. */
void job_progress_end(struct job_progress *b);

#endif
