/* The incidents that applications cause on this node, such as leaked connections or an idle
 * transaction (docs/reference/incidents.md).
 *
 * A detector calls incident_raise for as long as it sees the trouble. The first call opens an
 * incident, and the incident ends 15 s after the last one. This module does everything else: the
 * log line, SYNOD INCIDENTS for `synod doctor` and the console, and the metrics for the alerts. The
 * history stores the incidents, which it reads through the hook `each_trouble`.
 *
 *   feature.c        the tables through which the core finds this extension
 *   findings.c       the findings of `synod doctor`
 *   forecast.c       detects databases that reach their maxmemory
 *   incidents.c      the table of incidents, and its reports
 *   workload.c       the load by user, and the detectors that observe commands and connections
 *   suspects.c       finds the keys or clients with the largest share of something
 *   queue_growth.c   detects queues that only grow
 *   lock_holders.c   detects transactions that block other clients
 *
 * Invariants:
 * - A text consists of literals, numbers and the names of commands. A key is kept only in memory,
 *   and is shown only to a user who may read it.
 * - The strings of a client are bounded, and have only printable ASCII without quotes.
 * - A user has at most one incident of each kind, and each incident has its own rate limit for the
 *   log and the history. A tenant therefore can neither flood them nor hide another's incident.
 *
 * Threading: event loop only. */
#ifndef SYNOD_EXT_INCIDENTS_INCIDENTS_H
#define SYNOD_EXT_INCIDENTS_INCIDENTS_H

#include "node/core/feature.h"
#include "node/frontend/server_commands.h"
#include "node/core/setting_table.h"

#define INCIDENTS_MAX          32
#define INCIDENT_KEY_BYTES_MAX 200

/* The history stores the names of kinds and levels, and not their numbers. */
enum incident_kind {
    INCIDENT_CONNECTIONS,
    INCIDENT_RECONNECTS,
    INCIDENT_LOCK_HOLDER,
    INCIDENT_MAXMEMORY,
    INCIDENT_HOT_KEY,
    INCIDENT_SLOW_SCRIPT,
    INCIDENT_KEYS_LOOP,
    INCIDENT_SLOW_READER,
    INCIDENT_GROWING_QUEUE,
    INCIDENT_KINDS
};
extern const char *const incident_kind_names[INCIDENT_KINDS];

/* The numbers are the values of the metric synod_incident_level. */
enum incident_level { INCIDENT_ADVICE = 1, INCIDENT_WARNING, INCIDENT_CRITICAL, INCIDENT_LEVELS };
extern const char *const incident_level_names[INCIDENT_LEVELS];

/* A copy of the facts that identify a client. It is all zeros if no client is known. */
struct incident_client {
    uint32_t user_id;
    char address[64], name[64], user[64], library[64];
};

struct incident_key {
    uint8_t db;
    uint8_t size; /* 0 if there is no key, or if it is too long */
    uint16_t slot;
    uint8_t name[INCIDENT_KEY_BYTES_MAX];
};

struct incident_evidence {
    enum incident_kind kind;
    enum incident_level level;
    uint32_t subject; /* separates incidents of one kind; 0 stands for the client's user */
    uint64_t weight;  /* orders evidence of one kind and level; the worst has the highest */
    uint64_t age_ns;  /* for how long the trouble is known to have lasted */
    struct incident_client client;
    struct incident_key key;
    char text[240];
};

struct incident {
    struct incident_evidence latest, worst;
    int64_t from_ms, to_ms; /* Unix times of the start and of the latest evidence */
    /* The number of times that it has opened, or 0 if the entry is unused. An incident that recurs
     * before the rate limit has admitted its end to the history is continued. */
    uint32_t episodes;
    bool is_open;
};

EXTENSION_DECLARE(features, incidents_feature);
#define FEATURE_INCIDENTS FEATURE_ID(incidents_feature)

/* The private state of the extension. */
struct incidents_state {
    struct incidents *table;
    struct workload *workload;
    struct forecast *forecast; /* an array, by limit_usage.index */
};

static inline struct incidents_state *incidents_of(const struct node *n)
{
    return n->feature[FEATURE_INCIDENTS];
}

extern const struct setting incident_settings[];
#define SETTING_GROWING_KEYS setting_id_of(&incident_settings[0])

void incidents_init(struct node *n);
void incidents_free(struct node *n);
/* Returns true once per second. The caller then runs the detectors, and calls incidents_end_check,
 * which ends the incidents without recent evidence and logs the new ones. */
bool incidents_check_is_due(struct node *n);
void incidents_end_check(struct node *n);

void incident_client_set(struct incident_client *to, const struct client *c);
void incident_key_set(struct incident_key *to, const struct node *n, uint8_t db, struct bytes key);
/* Opens or prolongs an incident, and formats its text. The text of `e` is ignored. Does nothing if
 * INCIDENTS_MAX other incidents are open. */
void incident_raise(struct node *n, const struct incident_evidence *e, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* Returns entry `index` of the table, which must be below INCIDENTS_MAX. */
const struct incident *incident_at(const struct node *n, uint32_t index);
/* The hook `each_trouble` of struct feature. */
void incidents_each_trouble(struct node *n, enum trouble_set set, trouble_fn *each, void *ctx);

extern const struct local_handler incident_handlers[];
/* Writes this node's report for SYNOD GATHER INCIDENTS, which names no keys. */
void incidents_reply_without_keys(struct node *n, struct reply *out);
struct incident_totals {
    enum incident_level level; /* of the worst open incident, or 0 */
    uint64_t warnings;         /* the episodes that have reached INCIDENT_WARNING */
};
struct incident_totals incidents_totals(const struct node *n, enum incident_kind kind);

/* ---- findings.c ---- */

void incidents_diagnose(struct node *n, struct diagnosis *d);

/* ---- lock_holders.c ---- */

/* Finds the transactions that block requests in the groups that this node leads, and notifies their
 * coordinators, which know the clients. */
void lock_holders_check(struct node *n);
/* Handles CLIENT_NOTICE_LOCK_HOLDER. Sets r->bad if the notice is malformed. */
void lock_holders_on_notice(struct node *n, struct reader *r);

#endif
