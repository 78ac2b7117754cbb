/* Lets the simulator observe the batches that a node coordinates (txn_batch.h) and its paused
 * scripts (txn_script.c), so that it can aim
 * faults at them and count the cases that it has tested. Nothing here changes a transaction. All
 * functions run on the event loop thread. */
#ifndef SYNOD_NODE_COORDINATOR_BATCH_TXN_INSPECT_H
#define SYNOD_NODE_COORDINATOR_BATCH_TXN_INSPECT_H

#include "base/buf.h"
#include <stdbool.h>
#include <stdint.h>

struct node;
struct transaction;

enum batch_step {
    BATCH_LOCKING,   /* it waits for the declared keys of its members */
    BATCH_EXECUTING, /* a member waits for an undeclared key, a row or a time slice */
    BATCH_VALIDATING,
    BATCH_COMMITTING,    /* PREPARE or APPLY has been sent */
    BATCH_REPLIED,       /* the members have their replies, and the groups are being notified */
    BATCH_SCRIPT_PAUSED, /* it is no batch, but a single request whose script is paused */
    BATCH_STEPS
};

struct batch_view {
    uint64_t id;     /* unique since the node started; a retry gets a new id */
    uint64_t groups; /* one bit for each participating group with an id below 64 */
    enum batch_step step;
    uint32_t positions; /* number of requests that have joined, including those that left again */
    bool unrelated_reads, unrelated_writes;
};

enum batch_event_type {
    /* These events concern the member at `position`. */
    BATCH_MEMBER_RAN,
    BATCH_MEMBER_SKIPPED,   /* one of its keys was busy */
    BATCH_MEMBER_NEEDS_KEY, /* it accessed an undeclared key */
    BATCH_MEMBER_TOO_LARGE, /* it leaves because it writes too much */
    BATCH_MEMBER_TOO_LONG,  /* it leaves because it runs too long or misses too often */
    BATCH_MEMBER_HUNG_UP,   /* it leaves, or aborts the batch if it has run */
    /* These events concern the whole batch. */
    BATCH_MEETS_KILL, /* SCRIPT KILL reached its node */
    BATCH_LOST_LOCKS, /* a group reported that the batch was wounded or its leader changed */
    BATCH_LOST_REPLY, /* the outcome of a request to a group is unknown */
    BATCH_DISSOLVED,
    BATCH_COMMITTED,
    BATCH_UNKNOWN,
};

/* The argument of node_callbacks.on_batch_event. */
struct batch_event {
    enum batch_event_type type;
    struct batch_view batch;
    uint32_t position; /* 0 for the head */
    /* For BATCH_MEMBER_RAN: the member's user, whether its reply is an error, and whether it
     * deleted an expired key. */
    uint32_t user_id;
    bool failed, found_expired;
    bool has_token, has_watch, watch_failed, publishes; /* also for BATCH_MEMBER_RAN */
};

/* The node's statistics of scripts that ran on a stack of their own, since it started. */
struct paused_script_counts {
    uint64_t runs, waits, yields, killed;
};
struct paused_script_counts txn_inspect_scripts(const struct node *n);

/* Stores up to `max` of the node's batches and paused scripts in `out`, and returns their number.
 */
uint32_t txn_inspect_batches(const struct node *n, struct batch_view *out, uint32_t max);

/* ---- txn_batch.c ---- */
/* Describes the batch whose head is `t`. The step is BATCH_REPLIED if `t` has no batch. */
struct batch_view txn_batch_view(const struct transaction *t);
/* Fills in event.batch and passes the event to the node's callback. Does nothing if there is no
 * callback, or if `t` is not the head of a batch. */
void txn_batch_report(const struct transaction *t, struct batch_event event);

#endif
