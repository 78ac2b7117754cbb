/* The result of `synod doctor`: the findings of all nodes, and the checks that are incomplete.
 *
 * Invariant: a check is reported as passed only if it has no other entry, so missing data never
 * looks like health. Threading: plain data. */
#ifndef SYNOD_CLI_DOCTOR_REPORT_H
#define SYNOD_CLI_DOCTOR_REPORT_H

#include "base/node_set.h"
#include "cli/doctor/survey.h"
#include "node/report/doctor/finding.h"

#include <stdio.h>

#define ALL_CHECKS ((1u << DOCTOR_CHECKS) - 1)

enum { DOCTOR_EXIT_CRITICAL = 1, DOCTOR_EXIT_WARNING = 3, DOCTOR_EXIT_UNCHECKED = 4 };

struct report_entry {
    enum severity severity;
    uint32_t checks;       /* a bit for each enum doctor_check */
    struct node_set nodes; /* the indexes in survey.node; empty for the whole cluster */
    struct finding_id id;  /* empty if a check has passed or is incomplete */
    char text[320], detail[512], fix[512]; /* a bundle may contain only `text` */
};

struct report {
    const struct survey *survey;
    uint32_t skipped; /* a bit for each check that is left out */
    struct report_entry *entry;
    size_t count;
};

/* ---- collect.c ---- */
/* Fills the report from r->survey. */
void report_collect(struct report *r);

/* ---- report.c ---- */
/* Adds an entry unless its checks are skipped. `n` is NULL for the whole cluster. Equal entries of
 * several nodes become one. */
void report_add(struct report *r, struct report_entry e, const struct survey_node *n);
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
