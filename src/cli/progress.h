/* A progress bar for long-running commands. On a terminal it is one line that is redrawn in place.
 * In a file or a pipe, it prints one line for each 10 % of progress. */
#ifndef SYNOD_CLI_PROGRESS_H
#define SYNOD_CLI_PROGRESS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>

#define PROGRESS_BAR_WIDTH 40

struct progress_bar {
    FILE *out;
    bool tty;
    const char *verb; /* The label before the bar, such as "loading". */
    int tenth;        /* The last multiple of 10 % that was printed without a terminal. */
    size_t text_size; /* The length of the line on the terminal, needed to erase it. */
};

/* Initializes a progress bar that writes to `out`, and prints nothing yet. `verb` is the label
 * before the bar, such as "loading"; it is not copied. */
void progress_begin(struct progress_bar *b, FILE *out, const char *verb);
/* Updates the progress bar to the fraction done / total, followed by a printf-style note. A total
 * of 0 counts as complete. */
void progress_update(struct progress_bar *b, size_t done, size_t total, const char *note, ...)
    __attribute__((format(printf, 4, 5)));
/* Ends the bar's line, or erases it if `keep` is false, so that other output can follow. Does
 * nothing if no bar is on the terminal. */
void progress_end(struct progress_bar *b, bool keep);

/* Writes "[####------]" with `width` characters between the brackets. `out` must have width + 3
 * bytes. */
void progress_format_bar(char *out, int width, size_t done, size_t total);

#endif
