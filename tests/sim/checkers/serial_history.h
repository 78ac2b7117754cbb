/* Checks the general workload (workloads/general.h) against the sequential model (sequential.h).
 *
 * The nodes report every evaluation of a request, with its time and its random numbers
 * (node/core/evaluation.h). The replicated logs show which evaluations took effect. After the run,
 * the model repeats those evaluations in the servers' order, with the arguments that the clients
 * sent. The order is not trusted, because these rules verify it. A violation is SIM_MODEL.
 *
 * M1. A reply equals the model's reply for an evaluation between the request and the reply.
 *     For a read at a follower, that is any state from the request on, or a state that lacks only
 *     writes which no replica had applied when the request was sent.
 *     A leader that has been replaced since the request was sent reads the last state of its term.
 *     The reply of a read over groups is not compared if its keys have concurrent writes that the
 *     groups may have applied in another order.
 * M2. A write takes effect at most once, and not if it was rejected (guarantee G5).
 * M3. A repeated idempotency token changes nothing, and gets the first reply (G11). That reply may
 *     have been dropped only if it is old enough, and the run has erasures or a low limit on
 * tokens. M4. An EXEC runs only if its watched keys have not changed, and no data of them has
 * expired (G3). M5. The pipelined requests of a connection to one key run in order (G6). With
 * ordered pipelines, all its requests do. None writes after a write that the cluster has dropped,
 *     unless the node received it after that failure.
 * M6. A leader deletes a key on its own only if the key has expired or is evicted.
 * M7. A command that runs group by group is exact for each key that does not change meanwhile.
 *     A flush is such a command only in runs that begin with an older cluster version.
 * M8. A restore point has a version of each key from its time, up to the errors of the clocks. It
 *     has all or none of the writes of a request (serial_copies.h).
 * M9. The same holds for a snapshot, whose time is between its request and its reply (G13).
 * M10. A feed reports the versions of each key in order, and omits none. Their types, expiry times
 *      and strings are compared.
 * M11. A search has the matches that a scan of the model's documents finds (a serial_checker). Its
 *      scores and its order are those of an index that is built from these documents in one group,
 *      unless expired data leaves open which documents the server has counted.
 *
 * A *request* is what a client wants done, and an *attempt* is one sending of it. Only requests
 * with a token have several attempts. Moments are values of one counter over all events. */
#ifndef SYNOD_SIM_CHECKERS_SERIAL_HISTORY_H
#define SYNOD_SIM_CHECKERS_SERIAL_HISTORY_H

#include "base/map.h"
#include "shard/lock_table.h"
#include "sim/checkers/sequential.h"
#include "sim/workloads/client.h"

#define SERIAL_OTHER_DB  7 /* the clients reach it with MOVE, COPY, SWAPDB and scripts */
#define SERIAL_STEPS_MAX 8

enum serial_kind {
    SERIAL_SINGLE,   /* one command with keys, or a script */
    SERIAL_MULTI,    /* the commands between MULTI and EXEC */
    SERIAL_BEGIN,    /* the commands between BEGIN and COMMIT */
    SERIAL_KEYSPACE, /* one command that runs group by group */
    SERIAL_WATCH,
};

/* A step that the model has just run, for an extension's checker (sim/extension.h). */
struct serial_check {
    struct sim *s;
    struct sequential *model;
    struct view *view; /* the model's transaction */
    const struct serial_step *step;
    struct bytes expected, received; /* the replies of the model and of the server */
    bool has_received;
    bool unlocked_early;     /* its transaction released locks before its end */
    int64_t locked_since_ms; /* data that has expired since this time may still be visible */
    uint32_t undeleted;      /* the number of expired keys that only the model has deleted */
    /* Results: the bit set of the keys (grammar_key) whose expiry the reply reveals, and whether
     * the received reply is right although it may differ from the model's. */
    uint64_t expired;
    bool accepts_received;
};
/* Returns NULL if the model's reply is right, and otherwise the problem. */
typedef const char *serial_checker(struct serial_check *c);

struct serial_step {
    const struct command *command;
    struct cmd_args args; /* point into `item` and `slices` */
    struct buf item, slices;
    serial_checker *checker; /* or NULL */
    void *note;              /* for the checker; freed with mem_free */
};

struct serial_request {
    uint32_t id;
    enum serial_kind kind;
    struct serial_step step[SERIAL_STEPS_MAX];
    uint32_t steps;
    bool writes, has_token;
    int64_t deadline_ms;           /* the token's PXAT, or 0 */
    const struct serial_txn *txn;  /* of its latest evaluation at a coordinator, or NULL */
    struct serial_attempt *latest; /* NULL until it is sent */
    /* Set by the replay: the request has been executed with its token, and got this reply. */
    bool completed;
    int64_t completed_ms;
    struct buf completion;
};

struct serial_attempt {
    struct serial_request *request;
    struct serial_attempt *earlier;   /* of the same request */
    struct serial_attempt *pipelined; /* the previous one of its pipeline, or NULL */
    uint64_t sent, ended;             /* moments; `ended` is UINT64_MAX while it is open */
    enum request_outcome outcome;
    struct buf reply;
    /* Offsets in the node's output to this connection. The node had received the attempt when its
     * output had `received_at` bytes, which is UINT64_MAX if that is unknown. */
    uint64_t reply_offset, received_at;
    uint64_t evaluated; /* the moment at which a node reported its latest evaluation */
    /* Set by the replay. `first` and `last` number the evaluations that explain the attempt. */
    uint64_t first, last;
    bool took_effect;
    bool pinned;         /* a read of a pinned state explains it, which is replayed before it ran */
    struct buf expected; /* the model's latest reply, for failure messages */
};

/* A log entry of one group, as one leader proposed it. */
struct proposal {
    uint32_t group;
    paxos_ballot ballot;
    uint64_t position;
};

/* One command that a coordinator ran after BEGIN. */
struct serial_run {
    uint64_t fingerprint;
    struct circumstances at;
};

enum serial_event_type { EVENT_EVALUATION, EVENT_DELETION, EVENT_SENT, EVENT_ENDED, EVENT_WATCH };

struct serial_event {
    enum serial_event_type type;
    /* Events are replayed by `moment`, and then by `reported`. An evaluation's moment is its
     * serialization point. Its writes are visible to every command from `settled` on. */
    uint64_t moment, reported, settled;
    int64_t reported_ms; /* the true Unix time */
    struct circumstances at;
    bool wrote;
    struct proposal proposal; /* for an evaluation at a leader */
    bool at_follower;         /* a read by a read index; only proposal.group is valid */
    bool at_cut;              /* such a read at a cut, which may have any groups */
    bool skips_write;         /* see skips_pending_write in serial_replay.c */
    struct serial_txn *txn;   /* for an evaluation at a coordinator; otherwise NULL */

    struct serial_attempt *attempt; /* EVENT_SENT and EVENT_ENDED */
    struct serial_request *request; /* EVENT_EVALUATION */
    bool watch_failed;
    int64_t locked_since_ms; /* the time of the leader's oldest lock on a key; INT64_MAX if none */
    struct lock_table locks; /* a copy of the leader's locks, if the evaluation wrote */
    struct buf runs;         /* for SERIAL_BEGIN: an array of struct serial_run */

    /* EVENT_DELETION: a leader has removed a key, or some of its fields, outside any request.
     * EVENT_WATCH: a leader has begun to watch a key. */
    struct buf key;
    uint8_t db;
    bool whole_key, evicted;
    /* If slot_hi is not 0, a flush of another workload has removed all keys of these slots instead.
     */
    uint16_t slot_lo, slot_hi;
};

/* A write or a RELEASE by a participant of a transaction. */
struct serial_txn_step {
    enum { STEP_RELEASE, STEP_VOTE, STEP_FINISH } type; /* APPLY is a vote too */
    bool decides; /* the transaction has committed if this step took effect */
    uint64_t moment;
    struct proposal proposal;
};

struct serial_txn {
    uint64_t ended;    /* the moment at which it ran no further commands; 0: never */
    uint64_t unlocked; /* the moment before a search released its first lock early; 0: never */
    bool wrote;
    bool has_time;                /* after BEGIN, it has run a command that is not a PUBLISH */
    struct serial_event *session; /* its evaluation if it began with BEGIN */
    struct buf steps;             /* an array of struct serial_txn_step */
    const struct member *provisional_at; /* see serial_history_set_provisional */
};

struct serial_history {
    bool limits_tokens;
    struct sim *s;
    uint8_t db; /* the database that the clients select */
    uint64_t clock;
    struct buf requests, events; /* arrays of pointers */
    struct map by_fingerprint;   /* the requests that a node may still evaluate */
    struct map txns, committed;
    struct map applied; /* for each committed proposal: the moment at which it was first applied */
    /* For each proposal with writes that matter here: the moment of the first of them. */
    struct map first_write;
    struct map terms; /* for each group: a struct buf of the leader terms that have evaluated */
    struct colocation rules;
    struct serial_copies *copies;
};

struct serial_history *serial_history_new(struct sim *s);
void serial_history_free(struct serial_history *h);
/* Returns a new moment. */
uint64_t serial_history_now(struct serial_history *h);
static inline bool serial_history_covers(const struct serial_history *h, uint8_t db)
{
    return db == h->db || db == SERIAL_OTHER_DB;
}

/* ---- the clients' side ---- */

/* Gives a command's name a random case, which keeps equal requests apart. Its first letter is a
 * capital, unlike in the commands that nodes generate. */
void serial_disguise_name(struct prng *random, struct buf *name);
/* Returns a request without steps, which the history owns. */
struct serial_request *serial_request_new(struct serial_history *h, enum serial_kind kind);
/* Appends a copy of a command. The command must be in the command table. */
void serial_request_add(struct serial_request *r, const struct cmd_args *a);
/* Returns false if the nodes' reports could confuse the complete request with another one that may
 * still run. The request must then not be sent. */
bool serial_request_register(struct serial_history *h, struct serial_request *r);
/* Records that a request is sent. Its previous attempt must have ended. */
struct serial_attempt *serial_attempt_begin(struct serial_history *h, struct serial_request *r,
                                            struct serial_attempt *pipelined);
void serial_attempt_end(struct serial_history *h, struct serial_attempt *a,
                        enum request_outcome outcome, struct bytes reply);
/* Appends a readable form of the request. */
void serial_request_print(const struct serial_request *r, struct buf *out);
/* Returns a hash of a command's arguments that is the same on the client and on the nodes. */
uint64_t serial_fingerprint(const struct command *c, const struct cmd_args *a);

/* ---- the nodes' side; `h` may be NULL ---- */

void serial_history_on_evaluation(struct serial_history *h, const struct node_evaluation *e);
/* A node that is not active yet runs transactions that need no group, and repeats their ids if its
 * disk is erased. `m` is such a node, or nullptr once it is active. */
void serial_history_set_provisional(struct serial_history *h, struct txn_id id,
                                    const struct member *m);
/* Lets the next process of `m` use those ids for other transactions. */
void serial_history_free_provisional_ids(struct serial_history *h, const struct member *m);
/* Call it directly after the evaluation that evicted the key. */
void serial_history_on_eviction(struct serial_history *h, const struct node_eviction *key);
/* Call it when a replica applies a valid entry. */
void serial_history_on_applied(struct serial_history *h, uint32_t group,
                               const struct paxos_entry *entry);
bool serial_history_is_committed(const struct serial_history *h, struct proposal p);
/* Returns the true Unix time at which the first replica applied the entry, or 0 if none has. */
int64_t serial_history_applied_ms(const struct serial_history *h, struct proposal p);

/* Returns the moment at which the first replica applied the entry, or 0 if none has. */
uint64_t serial_history_applied_moment(const struct serial_history *h, struct proposal p);

/* Checks the rules (serial_replay.c). Call it once, after the cluster has converged. */
void serial_history_check(struct serial_history *h);

#endif
