/* A transaction over several groups at its coordinator: what txn_coordinator.c (its life, what it
 * asks and answers), txn_plan.c (which keys, in which groups), txn_eval.c (evaluating it) and
 * txn_interactive.c (BEGIN: its commands come one by one) share. */
#ifndef SYNOD_NODE_COORDINATOR_TXN_COORDINATOR_H
#define SYNOD_NODE_COORDINATOR_TXN_COORDINATOR_H

#include "node/coordinator/coordinator.h"
#include "node/coordinator/txn_queue.h"
#include "redis/internal/participant.h"
#include "shard/remote_rows.h"
#include "txn/twopc.h"

struct txn_lock_item {
    struct bytes key; /* in the request's arguments, or `token`, or its own */
    uint8_t mode;     /* enum lock_mode */
    uint32_t part;
    uint32_t round;   /* the last one that asked for more of it */
    uint32_t used_in; /* the last evaluation that came to it */
    bool owned;       /* the key is the item's own copy */
};

/* What the coordinator has of one group. */
struct txn_participant {
    uint32_t group;
    uint64_t
        read_position; /* whoever has applied that has all that was read there, or is prepared */
    uint64_t token;
    uint64_t request_seq;  /* answers to earlier ones are for nobody */
    uint64_t requested_at; /* ns: when the last request was sent to it */
    uint8_t last_effect;   /* the last effect of the machine; AGAIN repeats it */
    bool commit, resend;
    struct buf items, watches, effects;
    size_t items_requested; /* LOCK: bytes of `items` that were asked for: a piece at a time */
    struct buf lo, hi;      /* LOCK: a range to read, too; empty: none */
    bool reverse;
    bool scans;      /* it has, or asks for, all keys: */
    uint8_t slot[2]; /* ... one of the group's */
};

/* See txn_stall.c. */
struct txn_stall {
    uint64_t locked_since; /* ns: when this attempt got its first lock; 0: it has none */
    uint64_t probed_at;    /* ns */
    uint32_t probes;       /* unanswered ones */
    uint32_t count;        /* attempts that stalled */
    bool stalled;          /* this attempt stalled at `group` */
    bool locks_first;      /* this attempt is locking `group` alone */
    uint32_t group;
    struct buf items; /* the locks that were requested there */
};

struct transaction {
    struct list link; /* node->txns */
    struct node *node;
    struct timer timer;
    struct request *r; /* NULL: it was answered, or another try has it */
    struct txn_id id;
    uint64_t start, began_at, tried_at, deadline, begin_at, resend_at;
    uint64_t commit_until; /* ns: once PREPARE is sent, the deadline is no earlier than this */
    uint32_t tries, in_flight, fetches; /* open: asks that were not answered */
    bool begun, over, retryable, watch_failed, allowed_on_full_disk;
    bool nil;                   /* a request with a token, whose EXEC is nil unless it was done */
    struct queue_entry *queued; /* txn_queue.h; NULL: not in the queue */
    struct txn machine;
    struct txn_stall stall;
    struct txn_part *state;
    struct txn_participant *part;
    uint32_t parts, part_capacity;
    struct map part_of; /* group -> its part + 1 */
    struct txn_lock_item *item;
    uint32_t items, item_capacity;
    struct buf token; /* the key of its row (txn_row), if there is one: an item too */
    struct remote_rows *rows;
    int64_t now_ms;
    uint64_t seed;        /* of all its evaluations */
    bool undeclared_keys; /* scripts came to keys that nobody had named */
    bool needs_locks;   /* this evaluation came to keys that are not locked: those of this round */
    uint32_t keys_used; /* ... and before that, to so many that are */
    uint32_t evaluations;
    /* Of the command that is evaluated: */
    uint64_t eval_ns;            /* ns, in evaluations on the reactor */
    bool discovers_keys;         /* it comes to keys by itself, as scripts do */
    uint32_t keys_discovered;    /* ... so many locks were asked for in that way */
    bool long_running;           /* it is evaluated on another thread: */
    struct txn_offload *offload; /* ... now; */
    bool abort_pending;          /* ... meanwhile */
    struct view_mark mark;       /* of an open one: before the evaluation, */
    struct prng random;          /* ... to come to the same keys again */
    struct map missed;           /* hash of a collection -> how often a row of it was */
    struct buf reply, error, messages;
    uint32_t expired; /* keys that its effects delete as expired */
    struct {
        struct buf row, lo, hi, staged;
        uint32_t from, to;
    } copy;                  /* under way (txn_copy.c) */
    struct txn_trace *trace; /* NULL: nobody wants to see its path */
    /* An open one: BEGIN was said, and its commands come one by one. */
    struct view *view;       /* what they have written; NULL: it is none */
    struct session *session; /* its client's; NULL: that has gone, or said COMMIT or ROLLBACK */
    uint32_t round;          /* of them */
    bool command_waiting;    /* its command may not begin yet */
    uint64_t wait_until, keepalive_at;
};

static inline bool transaction_idle(const struct transaction *t)
{
    return t->view && !t->r && !t->over && t->machine.phase == TXN_EVALUATING;
}

/* txn_plan.c: from the request's arguments, by the map as it is now. */
void transaction_plan(struct transaction *t);
/* Its first step alone: t->item, without groups. May be called before transaction_plan. */
void transaction_plan_keys(struct transaction *t);
/* Of an open one: the keys of the command that it has now come to those that it had. */
void transaction_plan_command(struct transaction *t);
/* While it is evaluated: another key, or more of one, in this round. */
void transaction_plan_key(struct transaction *t, struct bytes key, enum lock_mode mode);
/* ... all keys of the group that has this page (redis/command/scan_txn.h). */
void transaction_plan_scan(struct transaction *t, struct bytes page);
/* Returns the group's part, which is added without keys if there is none. */
uint32_t transaction_plan_group(struct transaction *t, uint32_t group);
/* The row of the token that its COMMIT has. */
void transaction_plan_token(struct transaction *t);
/* Writes a part's locks that are asked for now, as they stand in the plan, into its `items`. */
void transaction_put_items(struct transaction *t, uint32_t part);
/* The same with all locks of all parts. */
void transaction_put_all_items(struct transaction *t);
uint32_t transaction_part_of(const struct transaction *t, uint32_t group); /* t->parts: none */
/* Of a user's key; NULL: none. */
struct txn_lock_item *transaction_item_of(const struct transaction *t, struct bytes key);

/* txn_eval.c: evaluates it, and steps the machine by what came of that. */
void transaction_evaluate(struct transaction *t);
/* Asks all groups at once for the locks of this round. A group that was last asked before
 * `confirm_before` (ns; 0: none) is asked whether its locks still hold. False: nothing was asked.
 */
bool transaction_lock_round(struct transaction *t, uint64_t confirm_before);
void transaction_open_view(struct transaction *t);
/* The three steps of an evaluation on another thread, over t->view or a view that is new: */
void transaction_prepare_view(struct transaction *t, struct view *v);
void transaction_run(struct transaction *t, struct view *v);
void transaction_offload_done(struct transaction *t, struct view *v);

/* txn_offload.c: has them done. */
void transaction_yield(struct transaction *t); /* it is evaluated in a later slice */
void transaction_offload(struct transaction *t);
void transaction_offload_free(struct transaction *t); /* the node ends */

/* txn_coordinator.c */
struct transaction *transaction_new(struct node *n, struct request *r);
void transaction_free_if_over(struct transaction *t);
void transaction_event(struct transaction *t, uint8_t event, uint32_t part);
/* It cannot be done: answers the error that is in `reply`, or tries again; and lets go of all. */
void transaction_reject(struct transaction *t);
void transaction_reject_with(struct transaction *t, const char *error);
void transaction_retry(struct transaction *t);
/* `reply` is what the client is told of its command. */
void transaction_reply(struct transaction *t);

/* Beside the machine: a LOCK for no more keys, which reads [lo, hi), if that is not empty. `done`
 * gets t, and counts t->open down. */
void transaction_read(struct transaction *t, uint32_t part, struct bytes lo, struct bytes hi,
                      router_done_fn *done);
/* It is looked at then, at the latest. */
static inline void transaction_tick_at(struct transaction *t, uint64_t at)
{
    timer_set(&t->node->timers, &t->timer, at);
}
/* It carries this request out from now on. */
void transaction_attach_request(struct transaction *t, struct request *r);
/* Must its request wait for others of its client? */
static inline bool transaction_must_wait(const struct transaction *t)
{
    return t->r->client && request_must_wait_in_pipeline(t->r->client, t->r);
}

/* txn_copy.c: makes the copy that this row asks for (redis/internal/staged_copy.h), and evaluates
 * again. */
void transaction_copy(struct transaction *t, struct bytes row);

/* txn_stall.c: releases the locks of a transaction that waits too long for one group. */
void transaction_stall_on_request(struct transaction *t,
                                  uint32_t part);       /* a request is being sent */
void transaction_stall_on_grant(struct transaction *t); /* a LOCK was granted */
void transaction_stall_tick(struct transaction *t);     /* may abort it; sets its own alarm */
void transaction_stall_carry_over(struct transaction *t, struct transaction *next); /* on a retry */
/* Starts a planned attempt by locking one group alone. False: it locks all groups at once. */
bool transaction_lock_stalled_first(struct transaction *t);
/* Locks the other groups once that one is locked. False: nothing is left to lock. */
bool transaction_lock_others(struct transaction *t);

/* txn_gc.c */
void txn_gc_schedule(struct node *n, uint32_t group, struct txn_id id);

/* txn_interactive.c: whose it is. */
const struct client *txn_session_client(const struct session *s);
/* The transaction has ended by itself; why: an error's text. */
void txn_session_aborted(struct session *s, const char *why);
/* Begins the command that waits, if it may; asks whether all is still locked. */
void txn_session_tick(struct transaction *t);

/* txn_list.c: an id as people read it, node.life.number; and back (false: it is none). */
void txn_put_name(struct buf *out, struct txn_id id);
bool txn_get_name(struct bytes name, struct txn_id *id);
const char *txn_phase_name(const struct transaction *t);

/* txn_trace.c. All but the first are for those that are traced: t->trace is there. */
void txn_trace_begin(struct transaction *t);
void txn_trace_retry(const struct transaction *t, struct transaction *next); /* another try */
void txn_trace_end(struct transaction *t);                                   /* this try is over */
/* Sends the client's reply, if it was waited for long enough; else sees to being called again. */
void txn_trace_tick(struct transaction *t);
void txn_trace_drop(struct transaction *t); /* the node ends: nobody gets a reply */
/* A command of this full name is asked of a part. What it returns is for _answered; 0: not noted.
 */
uint32_t txn_trace_request(struct transaction *t, uint32_t part, const char *name);
void txn_trace_response(struct transaction *t, uint32_t step, uint32_t part,
                        struct parsed_reply result, struct bytes report);
void txn_trace_eval_begin(struct transaction *t);
void txn_trace_eval_end(struct transaction *t, const char *outcome);
/* The request has its reply, which leaves once all is over. */
void txn_trace_client_reply(struct transaction *t, struct request *r);

#endif
