/* The parts of struct request (request.h). Each struct names the files that own it. All zeroes mean
 * that the request does not use the feature, except that request_new initializes the list links and
 * the reply credit. Threading: event loop only. */
#ifndef SYNOD_NODE_ROUTER_REQUEST_STATE_H
#define SYNOD_NODE_ROUTER_REQUEST_STATE_H

#include "base/list.h"
#include "node/router/router.h"
#include "shard/lock_table.h"

/* The meaning of a request's error reply. The module that writes the error sets these flags, and
 * several can be set at once. */
struct request_failure {
    bool refused; /* the reply is an error that guarantees no effect */
    bool unknown; /* the reply is an error that leaves the outcome unknown */
    bool gave_up; /* that error is due to a missing leader or unavailable locks */
    /* it has an idempotency token, and an earlier attempt may have taken effect */
    bool maybe_executed;
};

/* The request's share of its client's memory limits (client_queue.c). */
struct request_charge {
    size_t args_bytes;  /* its share of client->requests.bytes */
    size_t reply_bytes; /* its share of client->requests.reserved_bytes */
};

/* The peer that forwarded the request to this node (request.c). */
struct request_origin {
    uint16_t node;        /* the peer's node id; 0: the request was not forwarded to this node */
    struct io_conn *conn; /* the connection on which it arrived; NULL once that has closed */
    uint64_t id;          /* the request's id at the peer */
    uint64_t client;      /* the peer's request_order_id for it */
};

/* The completion callback of a request that a module of this node sent (router.c). */
struct request_callback {
    router_done_fn *done; /* see router.h; NULL: the request has another requester */
    void *ctx;
    /* receives barrier.visible_position before `done` is called; or NULL */
    uint64_t *visible_position_out;
};

/* The forwarding of the request to its group's leader (request.c). */
struct request_forwarding {
    uint16_t to; /* the leader's node */
    bool moved;  /* the leader replied WIRE_MOVED, and the local map still names its group */
    bool mapped; /* in node->router.by_id */
};

/* Reply credit, which limits the size of the reply that a leader may send to the forwarding node
 * (flow_control.c).  */
struct request_credit {
    size_t bytes;     /* bytes that the leader may send as the reply */
    size_t needed;    /* size of a reply that waits for credit; 0: it does not wait */
    size_t granted;   /* its share of peer->credit_bytes */
    struct list link; /* in node->router.credit_waiters until the credit is granted */
    bool awaited;     /* at the leader: the request waits for more credit */
};

enum order_role {
    ORDER_NONE,
    ORDER_HEAD, /* its client's oldest waiting request in the group; in node->router.order_heads */
    ORDER_FOLLOWER /* in the `followers` list of that request */
};

/* At the leader: the request's place among the waiting requests of one remote client for one group
 * (flow_control.c). */
struct request_order {
    uint8_t role;          /* enum order_role */
    struct list followers; /* for ORDER_HEAD: the later requests, oldest first */
};

/* The progress of a parent request, which sends child requests to groups and combines their replies
 * (fanout.c). A module that drives a parent itself uses `begun`, `children` and `cursor` too. */
struct request_fanout {
    bool begun;   /* a child was forwarded or evaluated */
    bool failed;  /* the reply is final */
    bool deletes; /* it deletes keys page by page */
    uint32_t children, next_group;
    int64_t sum;
    uint64_t items;
    uint64_t cursor; /* SCAN: the position to continue from */
};

/* The execution of a long-running request on a pool thread (offload.c). */
struct request_offload {
    struct offload *state; /* state of the offload; NULL: not started */
    uint64_t age;          /* its transaction age, if the offload needs locks; 0: none yet */
    bool long_running;     /* it must be offloaded from the event loop */
};

/* A SYNOD AWAIT request, which waits for a write to a key on behalf of a blocked client
 * (key_wait.c). */
struct request_key_wait {
    struct waiter *waiter;  /* at the leader: it is in group->waits instead of the group's queue */
    uint64_t blocked_since; /* SYNOD AWAIT: when its client began to block; 0: it does not */
};

/* A WAIT or WAITAOF command (wait_replicas.c). */
struct request_replica_wait {
    uint64_t position;
    uint32_t replicas; /* WAIT: required replicas plus one; 0: not a WAIT */
    bool disks;        /* WAITAOF: the reply has two numbers */
};

/* The timing report of a TRACE command (request.c, replica/trace.c). */
struct request_trace {
    bool enabled;              /* the reply is wrapped in the report */
    uint64_t began;            /* monotonic ns at which the trace started */
    struct buf *report;        /* receives the trace text separately from the reply; or NULL */
    struct timeline *timeline; /* the steps recorded at the leader */
};

/* The request's wait for keys that a transaction has locked (request.c). */
struct request_lock {
    struct lock_wait wait;    /* WAIT_LOCK: it is not retried while this key blocks it */
    struct lock_claim *claim; /* its place in the group's lock queue; NULL: none */
    bool blocked;             /* it waits for keys that a transaction has locked */
    bool cancelled;           /* LOCK: its transaction has ended meanwhile */
};

/* The frontend's reason to treat a request specially. */
enum request_purpose {
    PURPOSE_NONE,
    PURPOSE_SETTING, /* it changes a cluster-wide setting (cluster_config.c) */
    PURPOSE_SLEEP,   /* DEBUG SLEEP: it is done at the deadline */
    PURPOSE_WATCH,   /* WATCH: the reply is saved for EXEC (multi.c) */
    PURPOSE_SELECT   /* EXEC: on success, its client switches database (multi.c) */
};

/* The frontend's state for a request of a local client (node/frontend). */
struct request_frontend {
    struct blocked *blocked; /* its client is or was blocked on a key (blocked.c); else NULL */
    uint64_t retry_at;       /* PURPOSE_SETTING: when the change may be sent again */
    uint8_t purpose;         /* enum request_purpose */
    uint8_t selected;        /* PURPOSE_SELECT: the database to switch to */
};

#endif
