/* The state that the files of the list-append workload (append.h) share. append_requests.c draws
 * and encodes requests, append_replies.c checks replies and records them in the history, and
 * append.c sets up the workload and runs its final checks.
 *
 * Published messages and expiring keys enter the history as lists too, so that the same search for
 * dependency cycles checks them:
 *
 * - A message is a list to which its publisher appends 1. Its delivery is a read of [1]. A message
 *   from an aborted transaction, or one that arrives before the commit, is then an anomaly.
 * - A timer is two keys that one script sets, and one of them expires. The script appends 1, and
 *   the expiry appends 2 at an unknown later time. A key that reappears after a transaction found
 *   it expired is then a stale read. */
#ifndef SYNOD_SIM_WORKLOADS_APPEND_INTERNAL_H
#define SYNOD_SIM_WORKLOADS_APPEND_INTERNAL_H

#include "sim/checkers/check_cycles.h"
#include "sim/workloads/client.h"

#define LISTS_MAX   12 /* lists in use at the same time in one database */
#define OPS_MAX     12 /* operations per transaction */
#define APPENDS_MAX 40 /* most appends after which a list is replaced by a new key */
#define LISTENER    0  /* index of the client that subscribes to the messages */

/* The behaviours that a seed may select. Each occurs with a probability that the seed draws. */
enum list_feature {
    FEATURE_PIPELINE,
    FEATURE_GAPS, /* a pipeline's requests are sent at intervals, without waiting for replies */
    /* A pipeline ends with a read that is held back until another client's append to one of its
     * lists is acknowledged. The read must see that append, although the requests before it may
     * still be committing on older data. */
    FEATURE_LATE_READ,
    FEATURE_READ_BURST, /* all clients read several lists at the same moment */
    FEATURE_INTERACTIVE,
    FEATURE_IDLE, /* an interactive transaction keeps a written key locked for up to 3 s */
    FEATURE_SCRIPT,
    FEATURE_FAIL, /* a script raises an error after its writes */
    FEATURE_SWEEP,
    FEATURE_SPIN,
    FEATURE_BALLAST,
    FEATURE_KILL,
    FEATURE_HANG_UP,
    FEATURE_WATCH,
    FEATURE_SELECT,
    FEATURE_HELLO,
    FEATURE_USERS,
    FEATURE_PUBLISH,
    FEATURE_TIMER,
    FEATURES
};

/* Only a script can perform the operations after OP_PUBLISH. */
enum list_op_kind {
    OP_READ,
    OP_APPEND,
    OP_PUBLISH,
    OP_TIMER_START, /* `value` is the time to live in ms */
    OP_TIMER_READ,
    OP_PROBE,   /* reads a key that the restricted user may not read */
    OP_SWEEP,   /* reads `value` undeclared keys that do not exist */
    OP_SPIN,    /* runs a loop of `value` iterations */
    OP_BALLAST, /* writes a string of `value` bytes */
};

struct list_op {
    enum list_op_kind kind;
    uint32_t key; /* number of the list, message or timer */
    uint32_t value;
};

/* The keys that a script declares. A script that declares only its first key is sent to that key's
 * group before it turns out to need others. */
enum list_declared { DECLARES_ALL, DECLARES_FIRST, DECLARES_NONE };

/* One command of a transaction: a script with several operations, or a plain command with one. */
struct list_step {
    uint32_t first_op, ops;
    bool script, fails;
    enum list_declared declares;
};

enum list_request_kind {
    REQ_COMMAND, /* a transaction of one step */
    REQ_MGET,
    REQ_MULTI,
    REQ_BEGIN,
    /* The remaining kinds are not transactions. */
    REQ_WATCH,
    REQ_SELECT,
    REQ_HELLO,
    REQ_AUTH,
    REQ_CREATE_USER,
    REQ_SUBSCRIBE,
    REQ_KILL,
    REQ_KINDS
};

struct list_request {
    enum list_request_kind kind;
    struct list_op op[OPS_MAX];
    struct list_step step[OPS_MAX];
    uint32_t ops, steps;
    uint64_t call;  /* logical time at which it was sent */
    bool other_db;  /* it runs in the workload's second database */
    bool variant;   /* HELLO selects RESP3, or AUTH selects the restricted user */
    bool oversized; /* it writes more than fits into a log entry */
    bool final;     /* it is one of the final reads */
    bool late;      /* see FEATURE_LATE_READ */
    /* The first operation reads the watched list, directly after WATCH or inside the EXEC. */
    bool follows_watch, watched_exec;
};

/* The state of a client's connection, as of the newest reply. */
struct list_connection {
    uint32_t id; /* the client's connection_count */
    bool resp3, restricted, subscribed;
    bool watching;
    int64_t watched_length; /* length of the watched list after WATCH; -1 if it is unknown */
};

struct list_client {
    struct list_request request[SIM_PIPELINE_MAX]; /* parallel to sim_client.request */
    struct list_connection connection;
    uint64_t pipeline; /* names the current pipeline in the history */
    char age[24];      /* argument for BEGIN RETRY from the last TXNABORT error, or empty */
    /* The client must still commit a MULTI, and a script with undeclared keys. */
    bool multi_required, script_required;
    /* range of lists assigned to this client for the final reads, and whether the client has read
     * them in the first database */
    uint32_t final_first_key, final_key_count;
    bool final_in_other_db;
};

struct append_list {
    uint32_t key; /* number of the list; both databases have a list of that name */
    uint32_t appends;
};

struct append_workload {
    struct client_pool pool; /* connection i belongs to client[i] */
    struct list_client client[POOL_CLIENTS_MAX];
    struct append_list list[LISTS_MAX];
    uint32_t percent[FEATURES]; /* probability of each feature; 0 if the seed does not select it */
    uint32_t lists, appends_max;
    char (*name)[SIM_KEY_MAX]; /* key names, indexed by list number */
    uint32_t keys, capacity;
    uint32_t value;            /* the last value appended to any list */
    uint32_t messages, timers; /* number of the newest message and timer; the first is 1 */
    uint64_t time;             /* logical clock that advances with every request and reply */
    struct cycles_history *history;
    /* number of lists already assigned to a client for the final reads */
    uint32_t final_keys_assigned;
    bool quiet, final_reads, user_exists;
    bool uses_redis_lists; /* true for Redis lists, false for strings extended by APPEND */
};

/* The text with which a script's deliberate error begins. The script's results so far follow. */
#define LIST_FAILURE "failed after reading "

/* ---- append_requests.c ---- */
/* Replaces the workload's i-th list by a new key. */
void append_begin_list(struct append_workload *a, uint32_t i);
/* Implements client_ops.next_request. */
bool append_next_request(void *ctx, struct sim_client *c);

/* ---- append_replies.c: these implement the callbacks of the same names in client_ops ---- */
void append_on_send(void *ctx, struct sim_client *c, uint32_t index);
void append_on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw);
bool append_accepts_error(void *ctx, const struct sim_client *c, struct bytes text);
bool append_on_push(void *ctx, struct sim_client *c, struct bytes raw);

#endif
