/* A week of a node's metrics and events, in a file of its own (docs/reference/history.md).
 *
 * The history is not replicated, so reading it needs no majority. Nothing else depends on it: if
 * its file fails, the node logs that and continues. The file is not encrypted, so it holds only
 * numbers, the names of known error codes, the texts of the event log (core/event_log.h), and the
 * incidents of applications with their clients (struct trouble), but never a key.
 *
 *   history.c           takes samples, copies events, and schedules the work on the file
 *   history_sample.c    measures, encodes and decodes a sample
 *   history_incident.c  encodes and decodes an incident of an application
 *   history_file.c      the file
 *   history_report.c    computes the reply to a query
 *   history_trend.c     the findings that need recent samples
 *   history_command.c   SYNOD HISTORY, and its messages between nodes
 *   history_cmd.c       `synod history`
 *
 * Threading: one io_work at a time uses the file and computes reports. All else runs on the event
 * loop. */
#ifndef SYNOD_EXT_HISTORY_HISTORY_H
#define SYNOD_EXT_HISTORY_HISTORY_H

#include "node/core/feature.h"
#include "ext/history/history_file.h"
#include "node/frontend/error_codes.h"
#include "node/frontend/server_commands.h"

#define HISTORY_STEPS_MAX   1000
#define HISTORY_QUERIES_MAX 128 /* waiting on one node; a console sends one for each node */

EXTENSION_DECLARE(features, history_feature);
#define FEATURE_HISTORY FEATURE_ID(history_feature)

/* ---- history_sample.c ---- */

/* The positions of columns and conditions are stored. Add new ones at the end. */
enum history_column {
    HISTORY_COMMANDS,
    HISTORY_CPU_US,
    HISTORY_CLIENT_IN_BYTES,
    HISTORY_CLIENT_OUT_BYTES,
    HISTORY_PEER_IN_BYTES,
    HISTORY_PEER_OUT_BYTES,
    HISTORY_WAL_WRITTEN_BYTES,
    HISTORY_SYNCS,
    HISTORY_SYNC_US,
    HISTORY_LATENCY_P50_US,
    HISTORY_LATENCY_P99_US,
    HISTORY_SYNC_P99_US,
    HISTORY_MEMORY_BYTES,
    HISTORY_DISK_USED_BYTES,
    HISTORY_DISK_FREE_BYTES,
    HISTORY_CLIENTS,
    HISTORY_GROUPS_LED,
    HISTORY_GROUPS_WITHOUT_LEADER,
    HISTORY_NODES_UNREACHABLE,
    HISTORY_COLUMNS
};

/* How the samples of one step are combined. A column with HISTORY_SUM holds a counter's growth. */
enum history_combine { HISTORY_SUM, HISTORY_HIGHEST, HISTORY_LOWEST };
extern const struct history_column_info {
    const char *name;
    enum history_combine combine;
} history_columns[HISTORY_COLUMNS];

enum history_condition {
    HISTORY_CRASHED,
    HISTORY_STOPPED,
    HISTORY_PAUSED,
    HISTORY_OUTAGE,
    HISTORY_UNREACHABLE,
    HISTORY_DISK_FULL,
    HISTORY_SLOW_DISK,
    HISTORY_CONDITIONS
};
/* A sample with one of these conditions stands for a gap, and has no values. */
#define HISTORY_GAP (1u << HISTORY_CRASHED | 1u << HISTORY_STOPPED | 1u << HISTORY_PAUSED)

#define HISTORY_LOST_IDS 4

/* The troubles that the node sees. A change ends the current sample early. */
struct history_state {
    uint32_t conditions;             /* a bit set of enum history_condition */
    uint16_t lost[HISTORY_LOST_IDS]; /* the lowest ids of unreachable nodes, and then zeros */
    uint32_t lost_count, leaderless; /* unreachable nodes, and groups without a leader */
    uint64_t slow_sync_us;           /* the latency that made the disk count as slow, or 0 */
};

struct history_sample {
    uint32_t conditions;
    uint16_t lost[HISTORY_LOST_IDS];
    uint64_t value[HISTORY_COLUMNS], errors[ERROR_CODES];
    uint64_t timed_commands, slow_commands; /* for the trend; not stored */
};

/* The node's counters and gauges at one moment. */
struct history_reading {
    uint64_t value[HISTORY_COLUMNS], errors[ERROR_CODES];
    uint64_t latency[LATENCY_BUCKETS], sync[LATENCY_BUCKETS];
    uint64_t latency_max_us, sync_max_us;
};

struct history_state history_state_now(struct node *n);
void history_read(struct node *n, struct history_reading *out);
/* Returns the sample for the time between two readings. */
struct history_sample history_sample_between(const struct history_reading *before,
                                             const struct history_reading *after,
                                             const struct history_state *state);
/* Append a record to the encoded records of a stream. A long text is shortened. */
void history_sample_put(struct buf *records, int64_t from_ms, int64_t to_ms,
                        const struct history_sample *s);
void history_event_put(struct buf *records, int64_t at_ms, const char *kind, const char *text);
/* Decodes a record's body, and skips what a later release has added. Returns false if it is
 * malformed. */
bool history_sample_decode(struct bytes body, struct history_sample *out);

/* ---- history_incident.c ---- */

enum history_incident_text {
    HISTORY_INCIDENT_KIND,
    HISTORY_INCIDENT_LEVEL,
    HISTORY_INCIDENT_TEXT,
    HISTORY_INCIDENT_ADDRESS, /* this and the following ones describe the client */
    HISTORY_INCIDENT_NAME,
    HISTORY_INCIDENT_USER,
    HISTORY_INCIDENT_LIBRARY,
    HISTORY_INCIDENT_TEXTS
};

struct history_incident {
    uint64_t subject, episodes;
    bool is_open;
    struct bytes text[HISTORY_INCIDENT_TEXTS]; /* these point into the record */
};

/* Appends a record for each of the node's incidents in `set`. Only a record for a query, which has
 * TROUBLE_ALL, is marked as open, because the file outlives the process. */
void history_incidents_put(struct buf *records, struct node *n, enum trouble_set set);
/* Returns false if the body of a record is malformed, or is that of an event. */
bool history_incident_decode(struct bytes body, struct history_incident *out);

/* ---- history_report.c ---- */

struct history_range {
    int64_t from_ms, step_ms; /* Unix time, and at least 1000 */
    uint32_t steps;           /* 1 to HISTORY_STEPS_MAX */
};

/* The facts of a report that are not in the file. */
struct history_context {
    uint16_t node;
    int64_t now_ms, interval_ms;
    struct bytes unfinished; /* the record of the sample that is still being measured */
    struct bytes incidents;  /* the records of the incidents in memory */
    int error;               /* of the file; 0 or a negative errno */
};

/* Appends the JSON reply of SYNOD HISTORY, which has less than 2 MiB. Blocks. */
void history_report(struct history_file *f, const struct history_range *range,
                    const struct history_context *context, struct buf *out);

/* ---- history.c ---- */

struct history_query {
    uint16_t caller; /* the client's node, or 0 for this one */
    uint64_t id;     /* chosen by that node */
    struct history_range range;
};

/* Queues a query. history_answer is called later with the report. Returns false if too many queries
 * wait, or if the node keeps no history. */
bool history_enqueue(struct node *n, const struct history_query *q);

/* The commands of this node's clients that wait for a report. */
struct history_calls {
    struct list waiting;
    uint32_t count;
    uint64_t last_id;
};
struct history_calls *history_calls_of(struct node *n);

/* ---- history_command.c ---- */

extern const struct local_handler history_handlers[];
/* Delivers a report to the query's client. An empty report means that the node has rejected it. */
void history_answer(struct node *n, const struct history_query *q, struct bytes report);
bool history_on_notice(struct peer *p, uint8_t message, struct reader *r);
/* Fails the calls that have timed out. */
void history_calls_tick(struct node *n);
/* Frees the calls without completing their requests. */
void history_calls_free(struct node *n);

#endif
