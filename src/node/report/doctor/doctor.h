/* Computes the findings that `synod doctor`, the console, the metrics and the alerts show.
 *
 * A node computes them on request, from what it already has in memory. That needs no majority, no
 * message, no timer and no particular cluster version.
 *
 * To add a finding, add a row to finding_table.h or to an extension's table (finding.h), call
 * doctor_add from a check or from a feature's hook `diagnose`, and test the remedy
 * (tests/node/remedy.h).
 *
 *   doctor.c      runs the checks, and writes the replies and the metric
 *   diagnosis.c   the functions that checks call
 *   tolerance.c   nodes, groups and zones
 *   clients.c     the traffic of applications
 *   configuration.c  files, options and upgrades
 *   checks.c      the rest
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_REPORT_DOCTOR_DOCTOR_H
#define SYNOD_NODE_REPORT_DOCTOR_DOCTOR_H

#include "node/report/doctor/finding.h"
#include "node/frontend/server_commands.h"

/* A command is slow if it falls into a later bucket of the latency histogram: over 2^19 µs. */
#define DOCTOR_FAST_BUCKET_MAX 19

struct finding {
    enum finding_kind kind;
    enum finding_kind remedy; /* the kind whose remedy applies: its own, or that of its cause */
    enum severity severity;
    uint16_t node; /* 0 for the whole cluster */
    /* `text` consists of literals, numbers and node addresses, so that a bundle may contain it.
     * Anything else, such as a name or an error, belongs in `detail`. */
    char text[320], detail[512];
};

/* One run of the checks. */
struct diagnosis {
    struct node *node;
    uint16_t self;
    /* The recipient of the findings, with permission for INFO and SYNOD STATUS. If NULL, they may
     * name clients but no keys. */
    const struct user *reader;
    const struct fields *info;      /* see doctor_info */
    struct json_t *cluster;         /* the result of status_put_sections */
    bool is_busy;                   /* the process has used most of a core in the last minute */
    char passed[DOCTOR_CHECKS][80]; /* replaces the usual text of a check without findings */
    struct finding *finding;
    size_t count, capacity;
};

/* ---- doctor.c ---- */
/* Replies to SYNOD STATUS FINDINGS (docs/reference/status.md). */
void doctor_command(struct local_context *l);
/* Writes this node's report for SYNOD GATHER FINDINGS. It has only the findings with SCOPE_OWN, so
 * that the reports of all nodes together grow linearly with the cluster. */
void doctor_reply_own(struct node *n, struct reply *out);
/* Appends the samples of the metric synod_finding_level. `info` is from info_collect_totals. */
void doctor_put_metric(struct node *n, const struct fields *info, struct buf *out);

/* ---- diagnosis.c ---- */
/* Adds a finding about `node`, or about the cluster if that is 0. The result is valid until the
 * next call. With SEVERITY_UNCHECKED, the text gives the reason why this kind cannot be decided. */
struct finding *doctor_add(struct diagnosis *d, enum finding_kind kind, enum severity severity,
                           uint16_t node, const char *format, ...)
    __attribute__((format(printf, 5, 6)));
/* Appends to the detail of the finding that was added last. */
void doctor_detail(struct diagnosis *d, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
bool doctor_has(const struct diagnosis *d, enum finding_kind kind);
/* Returns an integer field of this node's INFO, or 0 if it is absent. */
int64_t doctor_info(const struct diagnosis *d, const char *field);
/* Returns a text field of this node's INFO, which is empty if it is absent. */
struct bytes doctor_info_text(const struct diagnosis *d, const char *field);
/* Return a member of an object in SYNOD STATUS, such as "tokens". An absent one is 0 or "", and
 * `true` is 1. */
int64_t doctor_number(const struct diagnosis *d, const char *section, const char *member);
const char *doctor_text(const struct diagnosis *d, const char *section, const char *member);
/* Returns the free space below which this node's disk is full (docs/reference/limits.md). */
int64_t doctor_disk_reserve_bytes(const struct diagnosis *d);
/* Returns the kind for a disk that is filling up, which depends on the cluster's role. */
enum finding_kind doctor_disk_kind(const struct diagnosis *d);
/* Returns true if the reader may run a command such as "synod|hot", or if there is no reader. */
bool doctor_may_run(const struct diagnosis *d, const char *command);
/* The same, but first adds an unchecked finding of this kind if it returns false. */
bool doctor_need_permission(struct diagnosis *d, enum finding_kind kind, const char *command);
/* Returns true if the key is not empty, and the reader may read it. */
bool doctor_may_name(const struct diagnosis *d, uint8_t db, const uint8_t *key, size_t size);

/* ---- the checks ---- */
void doctor_check_tolerance(struct diagnosis *d);
void doctor_check_clients(struct diagnosis *d);
void doctor_check_configuration(struct diagnosis *d);
void doctor_check_rest(struct diagnosis *d);

#endif
