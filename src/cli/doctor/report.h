/* The result of `synod doctor`: what its checks found in a survey, and what they could not see.
 *
 * Invariant: a check is reported as passed only if it has no other entry, so missing data never
 * looks like health. Threading: plain data. */
#ifndef SYNOD_CLI_DOCTOR_REPORT_H
#define SYNOD_CLI_DOCTOR_REPORT_H

#include "base/node_set.h"
#include "cli/doctor/survey.h"

#include <stdio.h>

/* Within one severity, entries are printed in this order. */
enum doctor_check {
    CHECK_TOLERANCE,
    CHECK_DISK,
    CHECK_BACKUP,
    CHECK_ERASURE,
    CHECK_TOKENS,
    CHECK_PASSWORDS,
    CHECK_TLS,
    CHECK_CLOCKS,
    CHECK_SYNC,
    CHECK_ERRORS,
    CHECK_HOT_KEYS,
    CHECK_SHARDING,
    CHECK_SITES,
    CHECK_CLIENTS,
    DOCTOR_CHECKS
};
extern const char *const doctor_check_names[DOCTOR_CHECKS + 1]; /* ends with NULL */

enum severity {
    SEVERITY_CRITICAL, /* data is unavailable, unprotected or about to be */
    SEVERITY_WARNING,
    SEVERITY_UNCHECKED,
    SEVERITY_ADVICE, /* may be intended, and so does not affect the exit status */
    SEVERITY_OK,
    SEVERITIES
};

enum { DOCTOR_EXIT_CRITICAL = 1, DOCTOR_EXIT_WARNING = 3, DOCTOR_EXIT_UNCHECKED = 4 };

struct report_entry {
    enum severity severity;
    uint32_t checks;       /* a bit for each enum doctor_check */
    struct node_set nodes; /* the indexes in survey.node; empty for the whole cluster */
    /* `text` consists of literals, numbers and node addresses, so that a bundle may contain it.
     * Anything else, such as a key or a server's error, belongs in `detail`. */
    char text[320], detail[512], fix[400];
};

struct report {
    const struct survey *survey;
    uint32_t skipped;        /* a bit for each check that is left out */
    enum doctor_check check; /* the check that is running */
    struct report_entry *entry;
    size_t count;
};

/* ---- checks.c, tolerance.c, clients.c, sharding.c ---- */
/* Runs the checks that are not skipped on r->survey, and fills the report. */
void report_run_checks(struct report *r);
void check_tolerance(struct report *r);
void check_clients(struct report *r);
void check_sharding(struct report *r);

/* ---- report.c ---- */
/* Adds an entry for the running check. `n` is NULL for the whole cluster. `fix` and `detail` may be
 * NULL. Equal entries of several nodes become one. */
void report_add(struct report *r, enum severity severity, const struct survey_node *n,
                const char *fix, const char *detail, const char *format, ...)
    __attribute__((format(printf, 6, 7)));
/* Returns a part of the node's data. If it is missing, records that and returns NULL. */
json_t *report_need(struct report *r, const struct survey_node *n, enum survey_part part);
void report_free(struct report *r);

/* Prints the entries, most urgent first, and a summary. */
void report_print(const struct report *r, FILE *out);
/* Returns a new array of the same entries. Only with `details` may it contain keys or secrets. */
json_t *report_json(const struct report *r, bool details);
int report_exit_status(const struct report *r);

/* ---- bundle.c ---- */
/* Returns a new object with the report, and with those parts of its survey that the allow-lists
 * admit. It contains no keys, values, names chosen by clients, or secrets. */
json_t *bundle_json(const struct report *r);

#endif
