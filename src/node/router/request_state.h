/* The parts of struct request (request.h). Each struct names the files that own it. All zeroes mean
 * that the request does not use the feature, except that request_new initializes the list links and
 * the reply credit. Threading: event loop only. */
#ifndef SYNOD_NODE_ROUTER_REQUEST_STATE_H
#define SYNOD_NODE_ROUTER_REQUEST_STATE_H

#include "base/list.h"
#include "base/timer.h"
#include "node/router/router.h"
#include "node/wire/caller.h"
#include "paxos/paxos.h"
#include "redis/command/message.h"
#include "shard/lock_table.h"

/* Why a request has failed, and what its earlier attempts and steps mean for a failure. */
struct request_failure {
    enum failure why; /* of its reply; request_reply records it */
    /* Another module or node has found that the request is late (order_is_late). */
    bool late;
    /* True if an earlier attempt at the request may have taken effect. Such a request is resent
     * only because its idempotency token lets the leader detect a duplicate. */
    bool maybe_executed;
    /* One of its steps has, or may have, taken effect, so only UNKNOWN may report a failure. */
    bool partly_done;
};

/* The bytes of arguments and reply that one request counts against its client's memory limits
 * (client_queue.c), and its computing time. */
struct request_charge {
    size_t args_bytes;  /* its share of client->requests.bytes */
    size_t reply_bytes; /* its share of client->requests.reserved_bytes */
    /* For the slow log: the time that all nodes have spent on evaluating it, in all attempts. */
    uint64_t compute_ns;
};

/* The peer that forwarded the request to this node (request_peer.c). */
struct request_origin {
    uint16_t node;        /* the peer's node id; 0: the request was not forwarded to this node */
    struct io_conn *conn; /* the connection on which it arrived; NULL once that has closed */
    uint64_t id;          /* the request's id at the peer */
    /* the id, usually of the peer's client, whose requests must run in arrival order */
    uint64_t client;
    paxos_ballot promised; /* as in struct wire_command */
};

/* The completion callback of a request that a module of this node sent (router.c). */
struct request_callback {
    router_done_fn *done; /* see router.h; NULL: the request has another requester */
    void *ctx;
    /* If not NULL, receives the index of the log entry whose state the reply reflects, before the
     * completion callback is called. */
    uint64_t *visible_position_out;
    uint64_t *compute_ns_out;  /* as router_command.compute_ns */
    bool unordered, frees_ctx; /* as in struct router_command */
};

/* The module that executes the request instead of the router: a transaction
 * (coordinator/txn_coordinator.c) or a feature. */
struct request_owner {
    /* The router fires this timer to wake the owner when the client's earlier commands may have
     * finished, or the client has disconnected. NULL if the request has no owner. */
    struct timer *timer;
    struct transaction *transaction; /* NULL unless the owner is a transaction */
};

/* The state of a request that this node has forwarded to the node that leads its group
 * (request.c). */
struct request_forwarding {
    uint16_t to;    /* the leader's node */
    uint16_t relay; /* the follower that gets the first attempt instead, or 0 */
    /* the leader replied that the slot has moved, but this node's cluster map does not show it
     * yet */
    bool moved;
    /* the leader replied that the command spans several groups, and the request waits until the
     * client's later commands have returned */
    bool cross_group;
    bool mapped; /* in node->router.by_id */
    bool alone;  /* it bypasses its client's queue at the leader (Q5 in txn/order.h) */
};

/* The latest attempt at a forwarded write, or at a client's forwarded read (txn/receipt.h). The
 * origin's part is in in_doubt.c, and the leader's in leader_receipts.c. */
struct request_receipt {
    uint64_t attempt; /* its number among all of the origin's; 0: it needs no receipt */
    uint64_t ballot;  /* the only one under which it may run */
    uint64_t floor;   /* at the origin: the receipt is at no position up to this one */
    uint64_t sent_at; /* when it was forwarded or executed */
    uint64_t boot;    /* at the leader: with `node`, the origin's process; otherwise 0 */
    uint16_t node;
    bool has_reply; /* the origin has found the receipt, or the leader has recorded the reply */
    /* At the leader: the origin may lack the replies of this many earlier commands. */
    uint32_t unanswered;
    /* For a commit that logs the receipt of a script: that script's result. */
    struct shared_buf *reply;
    enum failure failure;
};

/* Flow control state of a forwarded request. Its credit is the number of reply bytes that the
 * leader may send to the forwarding node; a larger reply waits at the leader for more credit
 * (flow_control.c). */
struct request_credit {
    size_t bytes;     /* bytes that the leader may send as the reply */
    size_t needed;    /* size of a reply that waits for credit; 0: it does not wait */
    size_t granted;   /* its share of peer->credit_bytes */
    struct list link; /* in node->router.credit_waiters until the credit is granted */
    bool awaited;     /* at the leader: the request waits for more credit */
};

enum leader_order_role {
    LEADER_ORDER_NONE,
    /* the oldest waiting request of its client in the group; listed in node->router.order_heads */
    LEADER_ORDER_HEAD,
    LEADER_ORDER_FOLLOWER /* a request that is queued behind an older one of the same client */
};

/* At the leader: the request's place among the waiting requests of one remote client for one group,
 * which must run in arrival order (leader_order.c). */
struct request_order {
    uint8_t role;      /* enum leader_order_role */
    uint16_t slot_end; /* on the leader's node: see leader_order_slot_end; 0 if it has none */
    struct publisher publisher; /* the request's place among its client's messages */
    struct list followers;      /* for LEADER_ORDER_HEAD: the later requests, oldest first */
};

/* The progress of a multi-group command, such as DBSIZE, which sends a child request to each group
 * and combines their replies (fanout.c). A module that completes a request itself counts as one
 * child (request_claim_parent). */
struct request_fanout {
    bool failed;   /* the reply is final */
    bool deletes;  /* it deletes keys page by page */
    bool surveys;  /* before that, it contacts each group to find a restore point */
    bool recorded; /* its deletions are in the event log */
    bool overlaps; /* a merge has made the children's ranges overlap, so the read starts again */
    uint32_t children;
    int64_t sum;
    uint64_t items;
    uint64_t cursor;  /* SCAN: the position to continue from */
    int64_t point_ms; /* DELMATCH: its restore point, and the timer that waits for the end of it */
    struct timer pause;
};

/* The progress of a request that a module of the frontend carries out in steps. */
union request_task {
    struct {                 /* a change of a cluster-wide setting (cluster_config.c) */
        const char *command; /* for group 0 */
        bool lacks_epoch;    /* the reply to its command has no epoch */
        uint64_t retry_at;   /* when that command may be sent again */
        uint64_t epoch;      /* of the cluster map that has the change; 0: not made yet */
        int64_t feed;        /* the id of the feed that is being created or dropped, or 0 */
    } setting;
    struct {           /* SYNOD FOLLOW (follow_command.c) */
        int64_t epoch; /* for ATTACH: the run that the client expects, or 0 */
        uint32_t step;
        uint32_t lanes; /* the step's unfinished sequences of commands */
    } follow;
    struct {            /* a command that waits for the other nodes (pubsub/pubsub_bus.c) */
        uint64_t round; /* that they must acknowledge */
        uint64_t delivered_bytes; /* of messages that must precede the reply */
    } pubsub;
};

/* The state of a slow command that runs on a worker thread, so that it does not block the event
 * loop (offload.c). */
struct request_offload {
    struct offload *state; /* state of the offload; NULL: not started */
    /* the age that sets its priority in lock conflicts, as for a transaction; 0: none yet */
    uint64_t age;
    bool long_running; /* it must be offloaded from the event loop */
    bool expired;      /* its deadline has passed while it was with the thread pool */
};

/* The state of an internal request (SYNOD AWAIT) that waits at a leader for a key to be written, on
 * behalf of a client blocked in a command such as BLPOP (key_wait.c). */
struct request_key_wait {
    struct waiter *waiter;  /* at the leader: it is in group->waits instead of the group's queue */
    uint64_t blocked_since; /* SYNOD AWAIT: when its client began to block; 0: it does not */
    uint64_t handoff; /* SYNOD AWAIT: id of the hand-off that woke it (replica/handoff.h), or 0 */
    uint64_t delayed_until; /* any command: the end of its wait for woken clients, or 0 */
};

/* The state of a WAIT or WAITAOF command, which waits until enough replicas have the client's
 * writes (wait_replicas.c). */
struct request_replica_wait {
    uint64_t position;
    uint32_t replicas; /* WAIT: required replicas plus one; 0: not a WAIT */
    bool disks;        /* WAITAOF: the reply has two numbers */
};

/* The state of a command run under TRACE, which reports the steps of its execution and their times
 * (request.c, replica/trace.c). */
struct request_trace {
    bool enabled;              /* the reply is wrapped in the report */
    enum trace_form form;      /* on the client's node */
    uint64_t began;            /* monotonic ns at which the trace started */
    struct buf *report;        /* receives the trace text separately from the reply; or NULL */
    struct timeline *timeline; /* the steps recorded at the leader */
};

/* The state of a request that waits for keys that a transaction has locked (request_evaluate.c). */
struct request_lock {
    struct lock_wait wait;    /* WAIT_LOCK: it is not retried while this key blocks it */
    struct lock_claim *claim; /* its place in the group's lock queue; NULL: none */
    bool blocked;             /* it waits for keys that a transaction has locked */
    bool cancelled;           /* LOCK: its transaction has ended meanwhile */
};

/* Marks a client's request that needs extra handling on the client's node, such as saving the
 * result of WATCH. */
enum request_purpose {
    PURPOSE_NONE,
    PURPOSE_SETTING, /* it changes a cluster-wide setting (cluster_config.c) */
    PURPOSE_SLEEP,   /* DEBUG SLEEP: it is done at the deadline */
    PURPOSE_WATCH,   /* WATCH: the reply is saved for EXEC (multi.c) */
    PURPOSE_SELECT   /* EXEC: on success, its client switches database (multi.c) */
};

/* The state that the client-facing code (node/frontend) keeps in a request from a client of this
 * node, for blocking commands, setting changes, WATCH and SELECT. */
struct request_frontend {
    struct blocked *blocked; /* its client is or was blocked on a key (blocked.c); else NULL */
    uint8_t purpose;         /* enum request_purpose */
    uint8_t selected;        /* PURPOSE_SELECT: the database to switch to */
};

#endif
