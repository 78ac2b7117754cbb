/* The reports of a node about itself: INFO, the metrics, SYNOD STATUS and the findings of
 * `synod doctor`. This layer reads the state of all layers below it, and changes no data. The
 * frontend reaches it only through report_hooks.
 *
 * Every module reports typed fields (base/fields.h). The text of INFO, the metrics and the findings
 * are computed from the same list, so they cannot disagree.
 *
 *   info.c            collects the fields of INFO
 *   info_fields.c     the catalog of fields and metrics
 *   metrics.c         the page /metrics
 *   command_report.c  the figures for each command
 *   lane_report.c     INFO and metrics of a host with several lanes
 *   status.c          SYNOD STATUS
 *   verdict.c         the state of the cluster in one word
 *   doctor/           the findings
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_REPORT_REPORT_H
#define SYNOD_NODE_REPORT_REPORT_H

#include "base/fields.h"
#include "node/frontend/report_hooks.h"

/* ---- report.c ---- */
extern const struct report_hooks report_hooks;

/* ---- info.c ---- */
/* Appends the sections that the arguments of the INFO command `a` select. */
void info_collect(struct node *n, uint8_t db, bool as_cluster, const struct cmd_args *a,
                  struct fields *out);
/* Appends the default sections for database 0, with counters that ignore CONFIG RESETSTAT. */
void info_collect_totals(struct node *n, struct fields *out);
void info_command(struct client *c, const struct cmd_args *a, struct reply *out);
/* Returns the resident memory of the process in bytes, or 0 if it is unknown. */
uint64_t info_memory_bytes(struct node *n);

/* ---- metrics.c, info_catalog.c ---- */
/* Appends all metrics in the Prometheus text format. */
void metrics_put(struct node *n, struct buf *out);
/* Appends the HELP and TYPE lines of a metric, which must be in the catalog (info_fields.h). */
void metrics_head(struct buf *out, const char *name);

/* ---- command_report.c ---- */
/* Append the sections Commandstats, Latencystats and Errorstats. */
void command_report_calls(struct node *n, struct fields *out);
void command_report_latencies(struct node *n, struct fields *out);
void command_report_errors(struct node *n, struct fields *out);
void command_report_metrics(struct node *n, struct buf *out);

/* ---- lane_report.c ---- */
extern const struct client_call_type client_call_lane_report;
/* Replies to INFO with the figures of all lanes. */
void lanes_info(struct local_context *l);
/* Requests the metrics of all lanes. The result's text is the input of lane_merge_metrics. */
struct client_call *lanes_ask_for_metrics(struct node *n);

/* ---- expiry_stats.c ---- */
struct expiry_stats {
    double share, ttl_ms; /* the fraction of keys with a TTL, and their mean TTL */
};
/* Returns the latest estimate of the share of keys in database `db` that have an expiry, and of
 * their mean TTL. If the estimate is old, starts a new sample, whose result a later call
 * returns. */
struct expiry_stats expiry_stats_get(struct node *n, int db);
void expiry_stats_free(struct node *n); /* Call it after the pool has stopped. */

/* ---- status.c ---- */
/* Fills in the status that this node reports to other nodes, except for two totals: its number of
 * keys and the number of groups that it leads. */
void status_report(struct node *n, struct wire_report *r);
/* Returns the log position that a member is known to have reached, or 0 if it has not reported one.
 * The group must have a replica on this node. */
uint64_t status_position(struct group *g, const struct paxos_member *m);
/* Appends the JSON reply of SYNOD STATUS (see cli/admin/status.h). */
void status_json(struct node *n, struct buf *out);

#endif
