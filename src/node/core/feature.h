/* The table through which the core calls a feature, such as backup or jobs, or an extension. A
 * feature is a folder in src/features, and an extension is one in ext. The core knows both only as
 * entries of the list `features`. docs/internals/extensions.md lists the steps.
 *
 * Every field of a table is optional. The core calls the tables in the order of
 * src/features/meson.build, and then in that of ext/meson.build.
 *
 * A feature's state is private. It keeps a pointer to it in n->feature[id], and one for each group
 * in g->feature[id]. The core sets both to NULL at first, and never follows them. Each connection
 * also has a byte for the feature, c->labels.feature[id], which starts as 0.
 *
 * A struct group is cleared and reused after its group has been merged away. Free g->feature[id]
 * when the leader's term ends (replica/leader_hooks.h), and in `free`.
 *
 * Threading: all hooks run on the event loop. */
#ifndef SYNOD_NODE_CORE_FEATURE_H
#define SYNOD_NODE_CORE_FEATURE_H

#include "base/extension.h"
#include "base/fields.h"
#include "node/core/core.h"

struct client_observer; /* frontend/observer.h */
struct diagnosis;       /* report/doctor/doctor.h */
struct gather_report;   /* frontend/client_bus.h */
struct http_service;    /* frontend/http_service.h */
struct json_t;
struct local_handler; /* frontend/server_commands.h */
struct login_attempt; /* frontend/login.h */
struct leader_hooks;  /* replica/leader_hooks.h */
struct log_hooks;     /* replica/log_hooks.h */
struct port_role;     /* frontend/port_role.h */
struct request;       /* router/router.h */
struct users;         /* redis/acl/users.h */

/* A feature's part of one section of INFO. An array of these ends with {0}. Each field and each
 * metric needs a row in the catalog (report/info_fields.h). */
struct feature_info {
    const char *section; /* the name of a heading in the catalog */
    /* Appends fields after the core's. `db` is the client's database. It may be NULL. */
    void (*put)(struct node *n, uint8_t db, struct fields *out);
    /* Appends the metrics with labels, which INFO cannot express, and calls metrics_head
     * (report/report.h) for each. It may be NULL. */
    void (*put_metrics)(struct node *n, struct buf *out);
};

/* The server of which a node claims to be a replica. */
struct reported_master {
    char host[RING_ADDRESS_BYTES];
    int port;
    bool reachable;
};

/* The tickets that order the uploads to a backup (src/features/backup/archive/README.md#pruning).
 */
struct archive_tickets {
    uint64_t unissued;      /* no upload that has begun has this one or a higher one */
    uint64_t lowest_stored; /* all objects with lower ones have been deleted */
};

/* The calls on the client's node for each command with CMD_FANOUT_SCATTER, whichever feature it
 * belongs to. All are required. */
struct scatter_hooks {
    /* Returns true to replace the admitted command's arguments with *out, whose array `v` the
     * caller frees with mem_free. */
    bool (*rewrite)(const struct client *c, const struct command *cmd, const struct cmd_args *a,
                    struct cmd_args *out);
    /* Returns true if on_reply must see the command's reply. It then gets a request of its own. */
    bool (*needs_reply)(const struct command *cmd, const struct cmd_args *a);
    /* May change r->reply before the client receives it. */
    void (*on_reply)(struct request *r);
};

/* The data of the databases that share a limit (maxmemory). */
struct limit_usage {
    uint8_t index; /* identifies the limit; at most KEYS_DATABASES */
    uint64_t dbs;  /* a bit set */
    int64_t used_bytes, limit_bytes;
    bool evicts, is_full;
};

/* A period of trouble that a client has caused, and that is worth keeping on record. The texts are
 * printable, and contain no key or value. The start, the kind and the subject identify it. */
struct trouble {
    int64_t from_ms, to_ms; /* Unix times */
    uint32_t subject, episodes;
    bool is_open, is_advice;
    const char *kind, *level, *text;
    const char *address, *name, *user, *library; /* of the client; may be empty */
};
enum trouble_set {
    TROUBLE_DUE,      /* those to record now; the call resets this set, so it has one reader */
    TROUBLE_UNSTORED, /* those that have changed since they were last due */
    TROUBLE_ALL,
};
typedef void trouble_fn(void *ctx, const struct trouble *t);

struct feature {
    /* Called once at startup, before the node has read its identity, its groups and its WAL. */
    void (*init)(struct node *n);
    /* The first step of the node's end. Clients and transactions are gone, and no I/O completes any
     * more. The feature's requests still exist, and the core frees them next. */
    void (*stop)(struct node *n);
    /* The last step. Requests, peers and the WAL are gone, and the groups are freed next. Both
     * steps also run if startup fails after `init`. */
    void (*free)(struct node *n);

    /* Called within 10 ms of any event. An idle node does not tick, so use node_due or node_every
     * to be called at a certain time. */
    void (*tick)(struct node *n);
    /* Called in every iteration of the event loop, before its writes are proposed. It must be cheap
     * when there is no work. Returns true if work remains, so that the loop does not sleep. */
    bool (*end_iteration)(struct node *n);

    /* The type of the feature's frames between nodes (enum wire_type), and their handler. The
     * handler returns false if the frame is malformed, which closes the connection. */
    uint8_t frame;
    bool (*on_frame)(struct peer *p, struct bytes payload);

    /* Returns true if a coordinator may add about `bytes` to the bit set of databases `dbs` now.
     * Called only if one of them is in db_limits.limited_dbs, and again until it returns true. */
    bool (*admit)(struct node *n, uint64_t dbs, size_t bytes);

    /* The commands that the client's node runs itself. The array ends with {0}. */
    const struct local_handler *commands;
    const struct feature_info *info;
    const struct gather_report *gather; /* reports for SYNOD GATHER; ends with {0} */
    /* Adds members to the object "cluster" of SYNOD STATUS. */
    void (*put_status)(struct node *n, struct json_t *cluster);
    /* Add findings with doctor_add, from what the node has in memory. The first hook runs before
     * the checks of the core, and the second one after them. */
    void (*diagnose)(struct node *n, struct diagnosis *d);
    void (*diagnose_last)(struct node *n, struct diagnosis *d);
    /* The command whose permission a user needs to see these findings. SYNOD GATHER FINDINGS
     * requires it, and it admits a user to the reserved connections (frontend/reserved.h). */
    const char *findings_command;

    const struct leader_hooks *leader;
    const struct log_hooks *log;
    const struct http_service *http;
    const struct scatter_hooks *scatter;
    const struct client_observer *observer;

    /* Few features need the hooks below. */

    /* Called at a group's leader after it has evaluated a CMD_INTERNAL command. The command's write
     * is not committed yet. */
    void (*internal_command_ran)(struct group *g, const struct command *cmd,
                                 const struct cmd_args *a);
    /* Returns true if a nearly full disk must reject the command although it lacks CMD_DENYOOM. */
    bool (*needs_disk_space)(const struct command *cmd, const struct cmd_args *a);
    /* Handles a notice or a call of the client bus (frontend/client_bus.h). Returns false, without
     * reading from `r`, if the notice is not the feature's. Sets r->bad if it is malformed. */
    bool (*on_notice)(struct peer *p, uint8_t message, struct reader *r);
    /* Checks the secret of an AUTH, a HELLO or an HTTP request, before it is tried as a password.
     * Returns false if the secret is not of the feature's kind. Any client can cause a call, so the
     * feature must limit the work for wrong secrets. */
    bool (*log_in)(struct node *n, struct login_attempt *a);
    /* The node's users have changed from `old`. This may also be called before `init`. */
    void (*users_changed)(struct node *n, const struct users *old);
    /* Adds to the status that this node sends to the other nodes. */
    void (*fill_report)(struct node *n, struct wire_report *r);
    /* Returns true, and sets *out, if HELLO, INFO and ROLE must show this node as a replica. */
    bool (*reports_replica)(struct node *n, struct reported_master *out);
    /* Returns true if the data is a read-only copy of another cluster's. Sets *age_ms to the time
     * by which it may be out of date, or to UINT32_MAX if that is unknown. It must be cheap. */
    bool (*is_copy)(struct node *n, uint32_t *age_ms);
    /* Returns zeros unless this node coordinates a backup and has read its archive. */
    struct archive_tickets (*archive_tickets)(struct node *n);
    /* Returns true if all reads fail until an operator acts, so that the node is not ready. */
    bool (*rejects_reads)(struct node *n);
    /* The behaviour of the ports of --sentinel-port. At most one feature has it. */
    const struct port_role *port_role;
    /* Called once per second for each limit on the data. */
    void (*limit_measured)(struct node *n, const struct limit_usage *u);
    /* Calls `each` for the feature's troubles in `set`. It must be cheap if none is due. */
    void (*each_trouble)(struct node *n, enum trouble_set set, trouble_fn *each, void *ctx);
    /* Returns true if a graceful shutdown should keep the client port open for now. The shutdown
     * waits for a few seconds at most. */
    bool (*delays_shutdown)(struct node *n);
};

EXTENSION_LIST(features, struct feature);
/* A table's index in n->feature[] and g->feature[]. It differs between programs. */
#define FEATURE_ID(table) ((uint32_t)EXTENSION_INDEX(features, table))

/* Iterates `f` over the tables of all features. The index in n->hooks.features is the id. */
#define FEATURE_FOR_EACH(n, f)                                                                     \
    for (const struct feature *const *f##_at = (n)->hooks.features, *f; (f = *f##_at); f##_at++)

/* Calls the hook `each_trouble`. */
static inline void node_each_trouble(struct node *n, enum trouble_set set, trouble_fn *each,
                                     void *ctx)
{
    FEATURE_FOR_EACH (n, f)
        if (f->each_trouble) f->each_trouble(n, set, each, ctx);
}

/* Calls the hook `reports_replica`. */
static inline bool node_reports_replica(struct node *n, struct reported_master *out)
{
    FEATURE_FOR_EACH (n, f)
        if (f->reports_replica && f->reports_replica(n, out)) return true;
    return false;
}

/* Calls the hook `is_copy`. Sets *age_ms to 0 if it returns false. */
static inline bool node_is_copy(struct node *n, uint32_t *age_ms)
{
    FEATURE_FOR_EACH (n, f)
        if (f->is_copy && f->is_copy(n, age_ms)) return true;
    *age_ms = 0;
    return false;
}

#endif
