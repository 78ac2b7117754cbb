/* Glob matching (see bytes_glob) with bounded work, for patterns that clients choose.
 *
 * A match is not recursive and allocates nothing, but may take pattern.size * text.size steps. A
 * step examines one byte of the pattern and takes one to three nanoseconds. There is no global
 * state. */
#ifndef SYNOD_BASE_GLOB_H
#define SYNOD_BASE_GLOB_H

#include "base/bytes.h"

/* The progress of a glob pattern match that can be suspended and resumed. Zero it before the first
 * call of glob_run. */
struct glob {
    size_t pattern_at, text_at;
    size_t star_end;  /* pattern offset after the latest '*'; 0 if there is none yet */
    size_t star_text; /* text offset at which the bytes matched by that '*' end */
};

enum glob_result { GLOB_MISMATCH, GLOB_MATCH, GLOB_SUSPENDED };

/* Runs a glob pattern match within a work budget of *steps pattern bytes examined, and subtracts
 * the work done, which may exceed the budget by the length of one [class]. If the budget runs out,
 * returns GLOB_SUSPENDED; call it again with the same pattern and text to resume. */
enum glob_result glob_run(struct glob *g, struct bytes pattern, struct bytes text, bool nocase,
                          int64_t *steps);

/* Returns the steps that suffice to match an ordinary pattern against `text`. */
static inline int64_t glob_free_steps(struct bytes text)
{
    return 8 * ((int64_t)text.size + 1);
}

/* A CPU budget for all glob pattern matches in one command. Work that is linear in the length of
 * the text is free, so ordinary patterns never exhaust the budget. All further work shares
 * GLOB_EXCESS_MAX steps. Zero the struct before use. */
struct glob_meter {
    int64_t excess;
    bool exhausted;
};

#define GLOB_EXCESS_MAX 8000000

/* Returns true if `text` matches the glob pattern, and charges the work to the command's CPU budget
 * `m`. Returns false once the budget is used up (m->exhausted); the command must then fail with the
 * error FAILURE_PATTERN_TOO_COSTLY. */
bool glob_metered(struct glob_meter *m, struct bytes pattern, struct bytes text, bool nocase);

#endif
