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
    /* Hook that the router calls when a client's request has its reply. Returns true if the
     * client-facing code withholds the reply and keeps the request waiting, as for a BLPOP that
     * found no data. */
    bool (*intercept_reply)(struct request *r);
    /* Is called when a reply has been computed for a client whose user has `maxbytes`. */
    void (*measure_client)(struct client *c);
    bool (*is_overdrawn)(const struct client *c, size_t own_bytes); /* frontend/user_memory.h */
    void (*on_free)(struct request *r); /* a request that the frontend kept is being freed */
    /* Hook that the router calls when a request turns out to need keys of several groups, so that
     * it is run as a cross-group transaction. */
    void (*cross_group)(struct request *r);
    /* Hook that the router calls, at the leader, for a request with a script that must be able to
     * pause, because it is long or has missed several times. */
    void (*long_script)(struct request *r);
    /* Takes over SYNOD SNAPSHOT-ATTEMPT at the leader. */
    void (*snapshot_attempt)(struct request *r);
    /* Returns true for a blocking command that must not run because its client has disconnected. */
    bool (*abandoned)(const struct request *r);
};

/* transition.c lists the legal transitions and the invariants of each state. */
enum request_state {
    REQUEST_NEW,       /* its creator is still filling it in */
    REQUEST_WAITING,   /* for another attempt, at the leader or at forwarding */
    REQUEST_FETCHING,  /* a pool thread reads from disk for it, or evaluates it */
    REQUEST_FORWARDED, /* it awaits the reply of a remote leader */
    REQUEST_RUNNING,   /* it awaits its reply barrier, its children, or another module */
    REQUEST_DONE       /* it has its reply */
};

struct request {
    /* Links the request into at most one list: its group's waiting requests, the requests forwarded
     * to a peer, or the executed requests whose replies wait for a commit. */
    struct list link;
    struct list all; /* in `requests`, `parked` or `spares` of node->router */
    struct node *node;
    uint64_t id;
    uint8_t state;            /* enum request_state */
    uint8_t wait_reason;      /* enum wait_reason, in state WAITING */
    bool abandoned;           /* the requester has disconnected, so the command must not start */
    bool parked;              /* in node->router.parked */
    uint64_t arrived_at;      /* when it was created on this node */
    struct deadline deadline; /* see timeout.h */

    /* The command that the request executes, with its arguments and the requester's settings. */
    const struct command *command;
    struct cmd_args args;           /* point into `bytes`, or into shared_args */
    struct shared_buf *shared_args; /* holds large arguments; otherwise NULL */
    struct caller caller;
    bool writes;
    /* The other databases to which it is known to add data, because they have delayed it. */
    uint64_t more_dbs;

    /* The destination of the request: the hash slot or group to which it is routed. */
    bool keyed; /* it is routed by `slot`, so it follows splits and merges */
    uint16_t slot;
    uint16_t slot_hi; /* a child covers the slots [slot, slot_hi); else 0 */
    uint32_t group;
    struct request_forwarding forward;
    struct request_receipt receipt;

    /* The recipient of the request's reply, which is exactly one of: a local client, the node that
     * forwarded the request, a parent request that spans groups, or a callback. */
    struct client *client; /* a local client; `seq` identifies the queued reply */
    uint64_t seq;
    struct request_origin origin;
    struct request *parent; /* a fan-out over groups */
    struct request_callback callback;

    /* The state of executing the request on this node. */
    uint32_t misses;
    struct request_failure failure;
    struct reply_barrier barrier; /* set once it is evaluated here */
    /* the request's wait for CPU time on the event loop; it stays in its group's queue meanwhile */
    struct slice_waiter slice;
    struct layers_fetch fetch;
    struct request_owner owner;
    /* The state of replicating a large value in pieces before the command that stores it runs; NULL
     * if there is none (staged_write.c). */
    struct staged_write *staged;
    struct request_charge charge;
    struct request_credit credit;
    struct request_order order;
    struct request_fanout fanout;
    union request_task task;
    struct request_offload offload;
    uint64_t evaluate_at; /* the earliest time for the next attempt after VIEW_DELAYED */
    struct request_lock lock;
    struct request_key_wait key_wait;
    struct request_replica_wait wait;
    struct request_trace trace;
    struct request_frontend frontend;

    /* pub/sub messages that the client's node must publish before it sends the reply */
    struct buf messages;
    struct buf bytes, reply; /* must be last: a recycled request keeps their memory */
};

/* ---- transition.c ---- */
/* Every change of r->state goes through this function, which asserts that the change is legal and
 * that the invariants of the new state hold. */
void request_set_state(struct request *r, enum request_state state);
/* Reports the request's state to the order of its client, if it has one, and wakes the command that
 * may start now. request_set_state calls it. */
void request_report_order(struct request *r);

/* ---- request.c and its parts ---- */
/* Handles a command that peer `p` forwarded on `conn`. If `frame` is not NULL, it contains the
 * arguments and may be retained instead of copying them. */
void request_from_peer(struct peer *p, struct io_conn *conn, const struct wire_command *w,
                       struct shared_buf *frame);
void request_on_reply(struct peer *p, const struct wire_reply *w);
/* Stores a remote leader's reply in the request, without completing it. */
void request_take_reply(struct request *r, const struct wire_reply *w);
/* Queues a request again that has had no effect. Its client's new commands wait until it is done.
 */
void request_resend(struct request *r);
/* Ends a request that may have taken effect with `why`, unless its token allows a retry. */
void request_fail_unknown(struct request *r, enum failure why);
/* Call when the connection to a peer is lost. The requests that were forwarded to it are resent, or
 * are in doubt (in_doubt.h). */
void request_peer_lost(struct peer *p);
/* Call when a connection on which a peer forwarded commands has closed. Its reads are dropped, and
 * so are the writes of clients that have not been evaluated yet. */
void request_conn_lost(struct node *n, struct io_conn *conn);
/* Retries those waiting requests of the group whose awaited condition, such as a leader or a free
 * lock, may now hold. */
void request_retry_group(struct group *g);
void requests_check(struct node *n); /* asserts that every waiting request has a reason to wait */
void request_release_evaluated(struct node *n);
/* Schedules another attempt at the client's command that may have become able to start. */
void request_wake_next(const struct client *c);
void request_check_deadlines(struct timer *timer);
/* Handles a request whose deadline has passed. May free the request, and also its parent, which
 * precedes it in node->router.requests. */
void request_expired(struct request *r);
void request_client_gone(struct node *n, struct client *c);
/* Ends a request that is `abandoned` and has had no effect. May free it. */
void request_drop(struct request *r);
void request_free(struct request *r);
void request_free_all(struct node *n);
void trace_reply(struct request *r, struct bytes wire);
/* Allocates a request without a command or requester. End it with request_done or request_free. */
struct request *request_new(struct node *n);
/* Sets the request's command, copies its arguments and starts the default deadline. `version` is
 * the RESP version. */
void request_set_command(struct request *r, const struct command *cmd, const struct cmd_args *a,
                         uint8_t version);
/* Creates a request for a client's command that is not routed to a single group, because it spans
 * groups or another module executes it. The request starts in state RUNNING. The client's later
 * commands wait until it is done. */
struct request *request_new_parent(struct client *c, const struct command *cmd,
                                   const struct cmd_args *a);
/* Makes the calling module responsible for completing a multi-group request, so that the router
 * does not complete it, not even at its deadline. The module must call request_release_parent
 * before it completes the request. */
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
/* Sets whether the request is parked, that is, waits without a deadline, as a blocking command may.
 * The periodic check for timed-out requests skips parked ones. */
void request_set_parked(struct request *r, bool parked);
/* Handles a waiting request that has turned out to need keys of several groups, and has had no
 * effect. The request becomes a cross-group transaction on its client's node. */
void request_become_cross_group(struct request *r);
/* If the node's newest request is a LOCK for a group that the node leads, tries it now instead of
 * at the end of the loop iteration. If the LOCK succeeds, its callback runs before this function
 * returns. The reply does not wait until the leadership is confirmed, so nothing that depends on it
 * may leave the node before its transaction has committed. */
void request_try_newest_lock(struct node *n);
/* Schedules another attempt to execute a waiting request, and the requests that wait behind it. */
void request_wake(struct request *r);
/* Stores in the request a copy of the pub/sub messages that its command produced, to be published
 * when it completes. Replaces the messages of any earlier attempt. */
void request_set_messages(struct request *r, struct bytes messages);
/* Completes a request: delivers its reply to the client, node or module that issued it. The request
 * may be freed by this call. */
void request_done(struct request *r);
/* Marks the request as executed on this node. Its reply is held back until the data that the
 * command wrote or read is committed. */
void request_evaluated(struct request *r);
/* Appends the request to the group's queue of waiting requests. The router tries to execute or
 * forward it at the group's next periodic check, within 10 ms. */
void request_wait(struct request *r, struct group *g);
/* Appends the request to the group's queue of waiting requests, and has the router try to execute
 * or forward it in the current event loop iteration. */
void request_start(struct request *r, uint32_t group);
/* Loads from disk the data that the request's last attempt did not find in the cache, and then
 * retries the request. The request stays in the group's queue meanwhile. */
void request_fetch(struct request *r, struct group *g);
/* Sends the request to the node of the group's leader. Returns false if no other node is known to
 * lead, or if that node is disconnected or its send queue is full. */
bool request_forward(struct request *r, struct group *g);
/* Returns the epoch of rule S1 in txn/order.h for the route to the follower `relay`, or to the
 * leader if that is 0. */
static inline uint64_t request_route(const struct node *n, uint16_t relay)
{
    return n->leader_epoch + ((uint64_t)relay << 48);
}
/* Converts a command's CPU time for wire_reply.compute_us. */
uint32_t request_reported_us(uint64_t compute_ns);
/* The result of request_evaluate, which tries to execute a request in a group that this node leads.
 * FINISHED: the request has left the group's queue and may be freed. WAITING: it must be tried
 * again later. */
enum attempt { ATTEMPT_FINISHED, ATTEMPT_WAITING };
enum attempt request_evaluate(struct request *r, struct group *g);
/* Call when it is unknown whether a request took effect. Returns true if the request should be
 * resent, because its deadline has not passed and it has an idempotency token, by which the leader
 * detects a duplicate. */
bool request_retry_if_idempotent(struct request *r);
/* Returns the id that the group's leader uses to preserve command order: requests with the same id
 * run in arrival order. The id is usually that of the request's client. */
uint64_t request_order_id(const struct request *r);
/* Returns whether the order of its client, or of its parent's client, lets the request start. */
static inline enum order_answer request_turn(const struct request *r)
{
    const struct request *root = r->parent ? r->parent : r;
    return root->client ? order_ask(&root->client->order, root->seq) : ORDER_GO;
}
/* Returns true if the request must not wait for an unreachable leader or an old lock. */
static inline bool request_is_late(const struct request *r)
{
    const struct request *root = r->parent ? r->parent : r;
    return r->failure.late || (root->client && order_is_late(&root->client->order, root->seq));
}
/* Returns a writer for the request's reply, which records a failure in the request. The macro gives
 * a pointer to it. */
static inline struct reply request_reply(struct request *r)
{
    return (struct reply){&r->reply, r->caller.version, .failure = &r->failure.why};
}
#define REQUEST_REPLY(r) ((struct reply[]){request_reply(r)})
/* Empties the request's reply, and returns a writer for the next one. */
static inline struct reply request_clear_reply(struct request *r)
{
    buf_clear(&r->reply);
    r->failure.why = FAILURE_NONE;
    return request_reply(r);
}
/* Replaces the request's reply with the table's error for `why`. */
void request_set_error(struct request *r, enum failure why);
/* Returns the value or the failure of the request's reply. */
static inline struct parsed_reply request_result(const struct request *r)
{
    struct parsed_reply result = reply_parse(buf_bytes(&r->reply));
    if (r->failure.why) result.failure = r->failure.why;
    return result;
}
void request_cancel_locks(struct group *g, struct txn_id id);
/* Ends the request with a failure status instead of a command reply. A requester on this node gets
 * a TRYAGAIN error (no effect) or an UNKNOWN error (outcome unknown). A node that forwarded the
 * request gets the status code. */
void request_fail(struct request *r, enum wire_status status);

/* ---- abandon.c ---- */
/* Call when the client's connection ends. If one of its commands has been waiting for a second,
 * rejects all its writes that have not run yet, also at other nodes. */
void abandon_if_timed_out(struct client *c);
/* Returns the time from which a KEYS or DBSIZE that still waits for locks is abandoned, because its
 * connection has ended. Returns UINT64_MAX for other commands and for an open connection. */
uint64_t abandon_scan_at(const struct request *r);

/* ---- staged_write.c ---- */
/* Returns the command's string argument that is too large for one log entry, or empty bytes if
 * there is none. */
struct bytes staged_string_arg(const struct command *cmd, const struct cmd_args *a);
/* Replicates the next piece of a value that is too large for one log entry, before the command that
 * stores the value runs. The leader calls it on every attempt at the request. `offloaded` is the
 * command's result if a worker thread computed it (offload_result). Returns true once all pieces
 * are written and the command may run, with the options from staged_fill_options. */
bool staged_write_step(struct request *r, struct group *g, const struct offload_result *offloaded);
void staged_fill_options(struct request *r, struct eval_options *o);
void staged_free(struct request *r);

/* ---- offload.c ---- */
/* Takes the next step toward running a slow command on a worker thread instead of the event loop.
 * The request must be in its group's queue, be ready to execute and own its arguments. Returns
 * false if it must first wait for more key locks. */
bool offload_step(struct request *r, struct group *g);
/* Returns true for a part of a search that must run on a pinned state, even if it is short. */
bool offload_is_required(const struct request *r, const struct group *g);
/* Locks the keys of a write command that has just turned out to be slow, so that it can run on a
 * worker thread while the event loop serves other commands. Returns false if it must wait for the
 * locks. */
bool offload_lock(struct request *r, struct group *g);
/* Returns true if a request that was moved to a worker thread still holds its key locks. If it has
 * lost them, or the leader's term has changed, discards its partial result. */
bool offload_has_locks(struct request *r, struct group *g);
/* Returns the result of a write command that ran on a worker thread, or NULL if it is not ready.
 * The result is valid until offload_free. */
const struct offload_result *offload_result(const struct request *r);
/* Releases the state and key locks, if any, that the request holds for running on a worker thread.
 * No worker may still be running it. */
void offload_free(struct request *r);

/* ---- key_wait.c ---- */
/* Updates the argument that states how long the client has been blocked, in a SYNOD AWAIT request
 * that this node issued. SYNOD AWAIT is the internal command that waits at a leader for a key to be
 * written, for commands such as BLPOP. */
void key_wait_set_age(struct request *q);
/* The leader's side of blocking commands such as BLPOP. key_wait_begin suspends an internal wait
 * request (SYNOD AWAIT) until one of its keys is written. key_wait_end returns the request to the
 * group's queue, so that it runs again. */
void key_wait_begin(struct request *r, struct group *g);
void key_wait_end(struct request *r);
void key_wait_wake(void *ctx, void *request);

/* ---- flow_control.c ---- */
/* Flow control for forwarded requests: allows leaders to send the large replies that they are
 * holding back, for those clients that are now ready to receive them. */
void credit_grant_waiting(struct node *n);
/* At a leader that is holding back a large reply: handles the forwarding node's message that either
 * allows the reply to be sent or cancels the request. */
void credit_received(struct peer *p, const struct wire_command *w);
/* Flow control at the node that forwarded a request. credit_on_request handles the leader's report
 * that the reply exceeds its credit (the reply size that this node allowed); `size` is the needed
 * size, encoded in 8 bytes. credit_release frees the request's credit once the request is no longer
 * at the leader. */
void credit_on_request(struct request *r, struct bytes size);
void credit_release(struct request *r);
/* Finds each client's first command that a leader keeps until an earlier reply has been sent. */
void credit_note_deferred(struct node *n);
/* Notifies the leader to which the request was forwarded that its reply is no longer wanted. With
 * `all`, that also applies to the same client's later requests in the group. */
void credit_cancel(struct request *r, bool all);
/* Makes that leader return all commands of the request's client that it has not executed yet in the
 * request's group. */
void credit_abandon(struct request *r);
/* Answers a leader that needs credit for request `id`, which this node has already given up. The
 * request, and its client's later ones, would otherwise wait at the leader for ever. */
void credit_refuse(struct peer *p, uint64_t id);
/* Flow control at the leader, for a forwarded request. credit_available returns the reply size in
 * bytes that the forwarding node currently allows. credit_request reports to that node that the
 * reply needs more. */
size_t credit_available(const struct request *r);
void credit_request(struct request *r);
/* Returns true if half of the memory budget is used, and many replies have yet to be sent to the
 * request's node. A request with unlimited credit should then wait. */
bool credit_is_backed_up(const struct request *r);
/* Makes the request wait until the forwarding node has all earlier replies of its client. */
void credit_await_earlier(struct request *r);

/* ---- leader_order.c ---- */
/* Returns the oldest waiting request of the client and group that `w` names, or NULL. */
struct request *leader_order_head(const struct peer *p, const struct wire_command *w);
/* Requests of one client for one group run in arrival order. If an earlier one is waiting, queues
 * `r` behind it and returns true. */
bool leader_order_queue_behind(struct request *r);
void leader_order_become_head(struct request *r); /* later requests of its client queue behind it */
void leader_order_advance(struct request *r);     /* lets the next request of its client proceed */
/* Call when the leader returns a forwarded request because its keys are in other groups. The
 * client's commands that are already on their way must not overtake that request, so
 * leader_order_fence_stops returns true for them, and the caller returns them with WIRE_FENCED. */
void leader_order_fence_set(const struct request *r);
/* Like leader_order_fence_set, for a command that is returned because this node does not lead its
 * group. The node may have become the leader by the time that the client's next command arrives. */
void leader_order_fence_set_rejected(struct peer *p, const struct wire_command *w);
/* Like leader_order_fence_set, for a request that will be resent to this leader at once. */
void leader_order_fence_set_behind(const struct request *r);
bool leader_order_fence_stops(const struct request *r);
/* Call when `r` is forwarded to `g`. If it may access undeclared keys, and its client has earlier
 * commands in flight, returns the end of the group's slots as this node knows them; otherwise 0.
 * Earlier commands for later slots went to other groups. After a merge, the leader could run `r` on
 * their keys before they arrive. */
uint16_t leader_order_slot_end(const struct request *r, const struct group *g);
/* At the leader, returns true if the group has grown beyond the request's leader_order_slot_end.
 * The request must then return to its client's node, which resends it after the earlier commands.
 */
bool leader_order_is_outgrown(const struct request *r, const struct group *g);

/* ---- fanout.c ---- */
void request_fanout(struct client *c, const struct command *cmd, const struct cmd_args *a);
/* Creates and starts the sub-request that runs a multi-group command `parent`, such as DBSIZE, on
 * the hash slots [slot_lo, slot_hi) of one group. If slot_hi is 0, the sub-request covers the whole
 * group, regardless of its slots. */
struct request *fanout_child(struct request *parent, uint32_t group, uint16_t slot_lo,
                             uint16_t slot_hi);
/* Adjusts one group's sub-request of a multi-group command if that group was split and some of its
 * hash slots now belong to another group. Shrinks the sub-request's slot range, and creates further
 * sub-requests for the moved slots. If the group has merged with another, a read starts again once
 * its sub-requests have ended. */
void fanout_adjust(struct request *child);
/* Returns true if a command that covers all hash slots, such as DBSIZE, must be sent to this group,
 * because the group currently serves slots. */
bool fanout_includes(const struct group *g);
void fanout_free(struct node *n); /* call after all requests have been freed */
void fanout_child_done(struct request *parent, struct request *child);
/* For a command that works in steps: if its reply is an error although failure.partly_done is set,
 * replaces the reply by an UNKNOWN error (guarantee G5). That error consists of `state`, which
 * describes the partial effect and the remedy, and of the failed step's error. */
void fanout_report_partial(struct request *r, const char *state);

/* ---- wait_replicas.c ---- */
struct request *request_wait_replicas(struct client *c, const struct command *cmd,
                                      const struct cmd_args *a, uint64_t timeout_ms);
/* Completes a WAIT or WAITAOF with the number of replicas that have the client's writes. */
void request_wait_reply(struct request *r, uint32_t have);
enum attempt wait_evaluate(struct request *r, struct group *g, bool last);
void wait_arguments(const struct request *r, struct bytes v[3], char text[24]);
bool wait_should_resend(const struct request *r, struct bytes reply);
uint32_t wait_count(const struct group *g, int64_t requested);
struct deadline wait_deadline(const struct node *n, int64_t timeout_ms);
void wait_expired(struct request *r);

#endif
