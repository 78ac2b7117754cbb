/* A request is a command that cannot be completed at once, because it must wait or be forwarded to
 * the group's leader. Its requester is a local client, another node, or a module of this node
 * (router.h). Threading: event loop only. */
#ifndef SYNOD_NODE_ROUTER_REQUEST_H
#define SYNOD_NODE_ROUTER_REQUEST_H

#include "node/router/router.h"
#include "node/router/client_queue.h"
#include "node/router/request_state.h"
#include "node/router/timeout.h"
#include "redis/command/admission.h"

struct router_hooks {
    /* A client's request has its reply. Returns true if the frontend keeps the request to wait for
     * another result, as for a blocking command. */
    bool (*intercept_reply)(struct request *r);
    void (*on_free)(struct request *r); /* a request that the frontend kept is being freed */
    /* its keys span groups after all; run it as a transaction */
    void (*cross_group)(struct request *r);
    /* Returns true for a blocking command that must not run because its client has disconnected. */
    bool (*abandoned)(const struct request *r);
};

enum request_state {
    REQUEST_WAITING,
    REQUEST_FETCHING,
    REQUEST_FORWARDED,
    REQUEST_RUNNING,
    REQUEST_DONE
};

struct request {
    /* in group->queue.waiting, peer->forwarded, node->router.evaluated, or none */
    struct list link;
    struct list all; /* in `requests`, `parked` or `spares` of node->router */
    struct node *node;
    uint64_t id;
    uint8_t state;       /* enum request_state */
    uint8_t wait_reason; /* enum wait_reason, in state WAITING */
    bool abandoned;      /* the requester has disconnected: discard the reply */
    bool sent;   /* it was forwarded or evaluated, so later commands of its client may have run */
    bool parked; /* in node->router.parked */
    uint64_t arrived_at; /* when it was created on this node */
    uint64_t deadline;

    /* The command. */
    const struct command *command;
    struct cmd_args args;           /* point into `bytes`, or into shared_args */
    struct shared_buf *shared_args; /* holds large arguments; otherwise NULL */
    uint32_t user_id;               /* the requester's ACL user (redis/acl/users.h) */
    uint8_t version;                /* RESP version */
    uint8_t db;                     /* the database in which it starts */
    bool writes;

    /* The destination. */
    bool keyed; /* it is routed by `slot`, so it follows splits and merges */
    uint16_t slot;
    uint16_t slot_hi; /* a child covers the slots [slot, slot_hi); else 0 */
    uint32_t group;
    struct request_forwarding forward;

    /* The requester is one of client, origin, parent and callback. */
    struct client *client; /* a local client; `seq` identifies the queued reply */
    uint64_t seq;
    struct request_origin origin;
    struct request *parent; /* a fan-out over groups */
    struct request_callback callback;

    /* The execution. */
    uint32_t misses;
    struct request_failure failure;
    struct reply_barrier barrier; /* set once it is evaluated here */
    struct slice_waiter slice; /* waits for a time slice; it stays WAITING in its group's queue */
    struct layers_fetch fetch;
    /* Timer of the coordinator that executes the request, or NULL. It fires when the request may be
     * next in its pipeline, or its client has disconnected. */
    struct timer *owner_timer;
    /* data written to the log before it runs; NULL: none (staged_write.c) */
    struct staged_write *staged;
    struct request_charge charge;
    struct request_credit credit;
    struct request_order order;
    struct request_fanout fanout;
    struct request_offload offload;
    struct request_lock lock;
    struct request_key_wait key_wait;
    struct request_replica_wait wait;
    struct request_trace trace;
    struct request_frontend frontend;

    struct buf messages;     /* pub/sub messages, published when it is freed in state DONE */
    struct buf bytes, reply; /* must be last: a recycled request keeps their memory */
};

/* ---- request.c ---- */
/* Handles a command that peer `p` forwarded on `conn`. If `frame` is not NULL, it contains the
 * arguments and may be retained instead of copying them. */
void request_from_peer(struct peer *p, struct io_conn *conn, const struct wire_command *w,
                       struct shared_buf *frame);
void request_on_reply(struct peer *p, const struct wire_reply *w);
/* Call when the connection to a peer is lost. Reads that were forwarded to it are retried. Writes
 * fail with UNKNOWN, unless they have an idempotency token. */
void request_peer_lost(struct peer *p);
/* Call when a connection on which a peer forwarded commands has closed. Its reads are dropped; its
 * writes may still be executed. */
void request_conn_lost(struct node *n, struct io_conn *conn);
/* retries the requests whose wait reason was signalled */
void request_retry_group(struct group *g);
void requests_check(struct node *n); /* asserts that every waiting request has a reason to wait */
void request_release_evaluated(struct node *n);
/* Wakes the client's oldest unfinished request, which may be able to proceed because another one
 * has returned. `c` may be NULL. */
void request_wake_pipeline(const struct client *c);
void request_set_deadline(struct request *r, uint64_t deadline);
void request_check_deadlines(struct timer *timer);
void request_client_gone(struct node *n, struct client *c);
void request_free(struct request *r);
void request_free_all(struct node *n);
#define ERR_LEADER_CHANGED                                                                         \
    "TRYAGAIN the group's leader changed before this command took effect; nothing was changed, "   \
    "send it again"
#define ERR_OVERTAKEN                                                                              \
    "TRYAGAIN this command turned out to span several groups (a script used undeclared keys, or "  \
    "a group was split) after later commands of the connection had run; nothing was changed, "     \
    "send it again"
#define ERR_CLIENT_DISCONNECTED "TRYAGAIN the client has disconnected; nothing was changed"
#define ERR_OUTCOME_UNKNOWN                                                                        \
    "UNKNOWN the leader was lost before the outcome was known; the write may or may not have "     \
    "taken effect, check before you send it again"
void trace_reply(struct request *r, struct bytes wire);
#define REQUEST_DEADLINE (10000 * MS)
#define ERR_LOCK_TIMEOUT                                                                           \
    "TRYAGAIN keys of this command were locked by a transaction for 9 s (TXN LIST shows it); "     \
    "nothing was changed"
/* Allocates a request without a command or requester. End it with request_done or request_free. */
struct request *request_new(struct node *n);
/* Sets the request's command, copies its arguments and starts the default deadline. `version` is
 * the RESP version. */
void request_set_command(struct request *r, const struct command *cmd, const struct cmd_args *a,
                         uint8_t version);
/* Creates a RUNNING request for a client's command that spans groups or that another module drives.
 * The client's later commands wait until it is done. */
struct request *request_new_parent(struct client *c, const struct command *cmd,
                                   const struct cmd_args *a);
/* Marks a parent request as driven by the calling module, so that the router does not complete it,
 * not even at its deadline. The module calls request_release_parent before it completes the
 * request. */
static inline void request_claim_parent(struct request *r)
{
    r->fanout.children = 1;
}
static inline void request_release_parent(struct request *r)
{
    r->fanout.children = 0;
}
/* Clears the results of the previous attempt, before the request is executed again. */
void request_reset_attempt(struct request *r);
/* Parks or unparks a request. A parked request has no deadline, so the periodic deadline check
 * skips it. */
void request_set_parked(struct request *r, bool parked);
/* Schedules a retry of the request, and of the requests that wait behind it. */
void request_wake(struct request *r);
/* Copies the pub/sub messages that belong to the request's current reply, replacing earlier
 * ones. */
void request_set_messages(struct request *r, struct bytes messages);
/* Delivers the complete reply to the requester. The request may be freed by this call. */
void request_done(struct request *r);
/* Marks the request as evaluated on this node. Its reply is delivered once its reply barrier is
 * ready. */
void request_evaluated(struct request *r);
/* Appends the request to the group's queue, where it is tried within one TICK. */
void request_wait(struct request *r, struct group *g);
/* Like request_wait, but the request is tried in this loop iteration. */
void request_start(struct request *r, uint32_t group);
/* Loads the rows that the last evaluation missed in the cache, and then retries the request. It
 * stays in the group's queue meanwhile. */
void request_fetch(struct request *r, struct group *g);
/* Sends the request to the node of the group's leader. Returns false if no other node is known to
 * lead, or if that node is disconnected or its send queue is full. */
bool request_forward(struct request *r, struct group *g);
/* The result of request_evaluate, which tries to execute a request in a group that this node leads.
 * FINISHED: the request has left the group's queue and may be freed. WAITING: it must be tried
 * again later. */
enum attempt { ATTEMPT_FINISHED, ATTEMPT_WAITING };
enum attempt request_evaluate(struct request *r, struct group *g);
/* Call when a request's outcome is unknown. Returns true if it should be resent, which is safe
 * because it has an idempotency token and its deadline has not passed. */
bool request_retry_if_idempotent(struct request *r);
/* Returns the id by which the leader keeps requests in order. Requests with the same id run in
 * arrival order; the id is usually the client's. */
uint64_t request_order_id(const struct request *r);
/* Returns true if `r` must wait to preserve its client's command order: an earlier request is
 * unfinished, or a later one for the same group is in flight. */
bool request_must_wait_in_pipeline(const struct client *c, const struct request *r);
/* Returns the parsed status and value of the request's reply. */
static inline struct parsed_reply request_outcome(const struct request *r)
{
    return reply_parse(buf_bytes(&r->reply));
}
void request_cancel_locks(struct group *g, struct txn_id id);
/* Ends the request with a failure status instead of a command reply. A local requester gets a
 * TRYAGAIN or UNKNOWN error, and a peer gets the status. */
void request_fail(struct request *r, enum wire_status status);

/* ---- staged_write.c ---- */
/* Returns the command's string argument that is too large for one log entry, or empty bytes if
 * there is none. */
struct bytes staged_string_arg(const struct command *cmd, const struct cmd_args *a);
/* Writes the next piece of a request's oversized data to the log. The leader calls it on every
 * attempt at the request. `offloaded` is the result of offload_result. Returns true once the
 * command may run, with the options from staged_fill_options. */
bool staged_write_step(struct request *r, struct group *g, const struct offload_result *offloaded);
void staged_fill_options(struct request *r, struct eval_options *o);
void staged_free(struct request *r);

/* ---- offload.c ---- */
/* Copies of rows that were read from a pinned state; all are freed together. Each row is copied
 * once, because a command that iterates over a collection reads the same row repeatedly. {0} is an
 * empty set. */
struct row_copies {
    struct map rows; /* by hash64(key, 0) */
    size_t bytes;    /* allocated for all rows */
};
bool row_copies_find(const struct row_copies *l, struct bytes key, struct bytes *value);
/* Copies a row that is not in the set yet, and returns the copy of its value. */
struct bytes row_copies_add(struct row_copies *l, struct bytes key, struct bytes value);
void row_copies_free(struct row_copies *l);
/* Advances a long-running request toward its execution on a pool thread. The request must be in its
 * group's queue, be ready for evaluation and own its arguments. Returns false if it must wait for
 * more locks. */
bool offload_step(struct request *r, struct group *g);
/* Locks the keys of a write that has just turned out to be long-running, so that it can be
 * offloaded. Returns false if it must wait for the locks. */
bool offload_lock(struct request *r, struct group *g);
/* Returns true if the offloaded request still holds its key locks. If it has lost them, or the
 * leader term has changed, discards its partial result. */
bool offload_has_locks(struct request *r, struct group *g);
/* Returns the result of an offloaded write, or NULL if it is not ready. It is valid until
 * offload_free. */
const struct offload_result *offload_result(const struct request *r);
/* Releases the request's offload state and locks, if any. No pool work may be running for it. */
void offload_free(struct request *r);

/* ---- key_wait.c ---- */
/* Updates the argument of a local SYNOD AWAIT that states how long its client has been blocked. */
void key_wait_set_age(struct request *q);
/* At the leader: key_wait_begin parks a SYNOD AWAIT request until one of its keys is written, and
 * key_wait_end returns it to the group's queue. */
void key_wait_begin(struct request *r, struct group *g);
void key_wait_end(struct request *r);
void key_wait_wake(void *ctx, void *request);

/* ---- flow_control.c ---- */
/* Grants reply credit to the forwarded requests whose clients are ready for a large reply. */
void credit_grant_waiting(struct node *n);
/* At the leader: handles a peer's grant or cancellation for a request that waits for credit. */
void credit_received(struct peer *p, const struct wire_command *w);
/* Handles a leader's report that a forwarded request's reply exceeds its credit; `size` is the
 * needed size, encoded in 8 bytes. credit_release returns the credit once the request is no longer
 * forwarded. */
void credit_on_request(struct request *r, struct bytes size);
void credit_release(struct request *r);
/* Notifies the leader that the request's reply is no longer wanted. With `all`, that also applies
 * to its client's later requests in the group. */
void credit_cancel(struct request *r, bool all);
/* At the leader: credit_available returns the bytes that the request's reply may use now.
 * credit_request reports to the forwarding node that the reply needs more. */
size_t credit_available(const struct request *r);
void credit_request(struct request *r);
/* Requests of one client for one group run in arrival order. If an earlier one is waiting, queues
 * `r` behind it and returns true. */
bool order_queue_behind(struct request *r);
/* For a request that is queued behind others of its client: returns true if the first of them waits
 * for a lock. */
bool order_head_is_lock_blocked(const struct request *r);
void order_become_head(struct request *r); /* later requests of its client queue behind it */
void order_advance(struct request *r);     /* lets the next request of its client proceed */

/* ---- fanout.c ---- */
void request_fanout(struct client *c, const struct command *cmd, const struct cmd_args *a);
/* Creates and starts a child of `parent` for the slots [slot_lo, slot_hi) of one group. If slot_hi
 * is 0, the child covers the whole group, regardless of its slots. */
struct request *fanout_child(struct request *parent, uint32_t group, uint16_t slot_lo,
                             uint16_t slot_hi);
/* If a split has moved some of the child's slots to another group, narrows the child and creates
 * further children for those slots. */
void fanout_narrow(struct request *child);
/* Returns true if a command for all slots must be sent to this group. */
bool fanout_includes(const struct group *g);
void fanout_child_done(struct request *parent, struct request *child);

/* ---- wait_replicas.c ---- */
struct request *request_wait_replicas(struct client *c, const struct command *cmd,
                                      const struct cmd_args *a, uint64_t timeout_ms);
/* Completes a WAIT or WAITAOF with the number of replicas that have the client's writes. */
void request_wait_reply(struct request *r, uint32_t have);
enum attempt wait_evaluate(struct request *r, struct group *g, bool last);
void wait_arguments(const struct request *r, struct bytes v[3], char text[24]);
bool wait_should_resend(const struct request *r, struct bytes reply);
uint32_t wait_count(const struct group *g, int64_t requested);
uint64_t wait_deadline(const struct node *n, int64_t timeout_ms);
void wait_expired(struct request *r);

#endif
