/* A call that must wait is a request: of a client, of another node, or of this one (router.h). */
#ifndef SYNOD_NODE_ROUTER_REQUEST_H
#define SYNOD_NODE_ROUTER_REQUEST_H

#include "node/router/router.h"
#include "node/router/client_queue.h"
#include "node/router/timeout.h"
#include "redis/command/admission.h"

struct router_hooks {
    bool (*intercept_reply)(
        struct request *r); /* a client's has its reply. True: it waits for another one */
    void (*on_free)(struct request *r);     /* one that was kept is freed */
    void (*cross_group)(struct request *r); /* its keys are of several groups after all */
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
    struct list link; /* group->waiting, peer->forwarded, or alone */
    struct list all;  /* node->requests, resting or spare_requests */
    struct node *node;
    uint8_t state;
    uint8_t version;     /* RESP */
    uint8_t db;          /* that it begins in */
    uint32_t user_id;    /* of who asks (redis/acl/users.h) */
    uint8_t wait_reason; /* WAITING: for what (enum cause) */
    bool writes;
    bool abandoned; /* the asker is gone: drop the reply */
    bool sent;      /* others of its client may have been done since: it was forwarded, or kept */
    bool failed;    /* of a parent: the reply is settled */
    bool refused;   /* its reply says that nothing was done */
    bool unknown;   /* ... or that nobody knows; */
    bool gave_up;   /* either of them, for want of a leader or of its locks */
    bool maybe_executed; /* it has a token, and an earlier try of it may have been done */
    bool moved;  /* the leader answered WIRE_MOVED, and the local map still names its group */
    bool mapped; /* in node->requests_by_id */
    bool parked; /* in node->resting */
    uint64_t id;
    uint32_t group;
    const struct command *command;
    struct cmd_args args;           /* into bytes */
    struct shared_buf *shared_args; /* ... or into this, if they are large; else NULL */
    uint64_t arrived_at;            /* when it was made: here, whoever asked */
    uint64_t deadline;
    uint32_t misses;
    struct reply_barrier barrier; /* once evaluated here */
    size_t charged_bytes;         /* of its arguments, in the client's async_bytes */
    size_t reserved_bytes; /* of its reply, in the client's reserved: what it may be, then what it
                              is */

    /* who asked: one of these */
    struct client *client; /* a client of mine; `seq` is its answer */
    uint64_t seq;
    uint16_t origin; /* a peer; `origin_id` is its request, on connection `origin_conn` */
    struct io_conn *origin_conn;
    uint64_t origin_id, origin_client;
    struct request *parent; /* a command that is spread over groups */

    /* flow_control.c. Where it is forwarded from: */
    uint16_t sent_to;        /* the leader's node */
    size_t reply_credit;     /* bytes for its reply there */
    size_t credit_needed;    /* the reply takes so much, and waits for room; 0: it does not */
    size_t credit_granted;   /* in the peer's */
    struct list credit_link; /* in node->wants, until it is allowed */
    /* ... and at the leader: */
    bool awaits_credit;  /* waits for room */
    bool order_head;     /* of its asker's in the group: in node->first_of, */
    bool order_follower; /* ... or behind that one, in its: */
    struct list followers;

    /* of a parent */
    bool begun;   /* something of it was sent, or evaluated */
    bool deletes; /* page by page */
    uint32_t children, next_group;
    int64_t sum;
    uint64_t items;
    uint64_t cursor; /* SCAN: where it goes on */

    struct timer *owner_timer; /* of who carries it out: rung when its turn may have come, or its
                             client has gone; or NULL */

    struct slice_waiter slice; /* it is WAITING in its group's list meanwhile */
    struct layers_fetch fetch;
    bool long_running;       /* it takes long: it is done off the reactor */
    struct offload *offload; /* ... and as far as that is; NULL: not begun (offload.c) */
    uint64_t age;            /* ... as a transaction's, if it needs locks for that; 0: none yet */
    struct staged_write
        *staged; /* what is written of it before it runs; NULL: nothing (staged_write.c) */

    struct blocked *blocked; /* its client waits, or waited, for a key (blocked.c); else NULL */
    struct waiter *waiter;   /* at the leader: in group->waits, and nowhere else */
    uint64_t blocked_since;  /* of a SYNOD AWAIT: when its client began to; 0: it does not wait */
    bool changes_setting;    /* cluster_config.c */
    bool sleeping;           /* DEBUG SLEEP: done at the deadline */
    uint32_t wait_replicas;  /* WAIT: one more than must have wait_position on disk; 0: no WAIT */
    uint64_t wait_position;
    bool wait_disks;                /* WAITAOF: the reply has two numbers */
    bool traced;                    /* TRACE: the reply is wrapped (trace.c) */
    bool watching;                  /* WATCH: the reply is kept (multi.c) */
    bool selects;                   /* EXEC: if it is done, its client is in */
    uint8_t selected;               /* ... this database (multi.c) */
    bool cancelled;                 /* LOCK: its transaction has ended meanwhile */
    struct buf *report;             /* the asker's, who wants reply and report apart; else NULL */
    uint64_t *visible_position_out; /* `done` is told hold.upto here; or NULL */
    struct timeline *timeline;      /* at the leader */
    bool lock_blocked;              /* it waits for keys that a transaction has locked */
    struct lock_wait lock_wait;     /* CAUSE_LOCK: it is not retried while this key blocks it */
    struct lock_claim *claim;       /* its place in the group's lock queue; NULL: none */
    bool keyed; /* `slot` says where it belongs, whatever becomes of its group */
    uint16_t slot;
    uint16_t slot_hi; /* of a child: it concerns the slots [slot, slot_hi); else 0 */
    uint64_t began;
    /* Of the node itself (router.h). */
    router_done_fn *done;
    void *done_ctx;

    struct buf messages;     /* of its reply: published when it ends, if it is DONE */
    struct buf bytes, reply; /* last: a spare request keeps their memory */
};

/* ---- request.c ---- */
/* All that the request concerns? */
static inline bool group_has_slots_of(const struct group *g, const struct request *r)
{
    return !r->keyed || (group_has_slot(g, r->slot) && (!r->slot_hi || r->slot_hi <= g->slot_hi ||
                                                        MUTANT(MUTANT_SERVE_SPLIT_OFF_SLOTS)));
}
void request_from_peer(struct peer *p, struct io_conn *conn, const struct wire_command *w,
                       struct shared_buf *frame);
void request_on_reply(struct peer *p, const struct wire_reply *w);
void request_peer_lost(struct peer *p);
void request_conn_lost(struct node *n,
                       struct io_conn *conn); /* a peer's connection that awaited replies */
void request_retry_group(struct group *g);    /* those whose cause was signalled */
void requests_check(struct node *n);          /* none waits without a cause */
void request_release_evaluated(struct node *n);
/* One of its requests has come back: it may be the turn of the first that is not done. c may be
 * NULL. */
void request_wake_pipeline(const struct client *c);
void request_set_deadline(struct request *r, uint64_t deadline);
void request_check_deadlines(struct timer *timer);
void request_client_gone(struct node *n, struct client *c);
void request_free(struct request *r);
void request_free_all(struct node *n);
#define ERR_LEADER_CHANGED                                                                         \
    "TRYAGAIN the leadership of the group moved before this was done; nothing was changed, send "  \
    "it again"
#define ERR_OVERTAKEN                                                                              \
    "TRYAGAIN its keys turned out to be of several groups (a script came to "                      \
    "some that it did not declare, or a group was split), and what was sent "                      \
    "behind it was done first; nothing of it was done, send it again"
#define ERR_CLIENT_DISCONNECTED "TRYAGAIN the client has disconnected; nothing was changed"
#define ERR_OUTCOME_UNKNOWN                                                                        \
    "UNKNOWN the leader was lost before the outcome was known; the write may or may not have "     \
    "been done"
void trace_reply(struct request *r, struct bytes wire);
#define REQUEST_DEADLINE (10000 * MS)
#define ERR_LOCK_TIMEOUT                                                                           \
    "TRYAGAIN keys of this command were locked by a transaction for 9 s (TXN LIST shows it); "     \
    "nothing was changed"
/* A request that nobody has asked for yet; it ends with request_done, or request_free. */
struct request *request_new(struct node *n);
/* Gives it a command: its own copy of the arguments, a deadline. */
void request_set_command(struct request *r, const struct command *cmd, const struct cmd_args *a,
                         uint8_t version);
/* A client's command that is not of one group, or has a life of its own: RUNNING, with nothing
 * behind it done before it. */
struct request *request_new_parent(struct client *c, const struct command *cmd,
                                   const struct cmd_args *a);
/* It has no deadline, so nobody looks at it until something happens; or it has one again. */
void request_set_parked(struct request *r, bool parked);
/* What waits behind it, or it itself, is looked at again. */
void request_wake(struct request *r);
/* These go with the reply that it has now. Copied. */
void request_set_messages(struct request *r, struct bytes messages);
/* Its reply is complete: goes to whoever asked. The request may be gone after it. */
void request_done(struct request *r);
/* Its reply is there, and leaves when its hold is fulfilled. */
void request_evaluated(struct request *r);
/* Puts it at the end of the group's waiting list, to be tried within a tick; by request_start, in
 * this turn. */
void request_wait(struct request *r, struct group *g);
void request_start(struct request *r, uint32_t group); /* ... and has it looked at now */
/* Fetches what the view just missed, then tries again. It stays in the waiting list. */
void request_fetch(struct request *r, struct group *g);
/* Sends it to the leader's node. False: no leader is known, or it cannot be reached. */
bool request_forward(struct request *r, struct group *g);
/* Evaluates a request here. It stays in the waiting list if it cannot be done now. */
enum attempt { ATTEMPT_FINISHED, ATTEMPT_WAITING };
enum attempt request_evaluate(struct request *r, struct group *g);
/* Nobody knows whether it was done. True: it has a token, so it is asked again. */
bool request_retry_if_idempotent(struct request *r);
/* What its leader keeps its order by: a client, mostly. */
uint64_t request_order_id(const struct request *r);
/* Is something of the same client under way that this request must not overtake or be overtaken by?
 */
bool request_must_wait_in_pipeline(const struct client *c, const struct request *r);
/* What its reply says. */
static inline struct parsed_reply request_outcome(const struct request *r)
{
    return reply_parse(buf_bytes(&r->reply));
}
void request_cancel_locks(struct group *g, struct txn_id id);
/* It ends without a reply of its own. */
void request_fail(struct request *r, enum wire_status status);

/* ---- staged_write.c ---- */
/* Of what is too large for one entry. ahead_write, each time that the leader looks at it.
 * True: the command may run, with what ahead_tell adds to its options. */
struct bytes staged_string_arg(const struct command *cmd,
                               const struct cmd_args *a); /* or nothing */
bool staged_write_step(struct request *r, struct group *g,
                       const struct offload_result *offloaded); /* away_made */
void staged_fill_options(struct request *r, struct eval_options *o);
void staged_free(struct request *r);

/* ---- offload.c ---- */
/* Copies of rows for whoever reads a kept state, until they are freed together. Who walks a
 * collection comes to the same row again and again. {0}: none */
struct row_copies {
    struct map rows; /* by hash64(key, 0) */
    size_t bytes;    /* allocated for all rows */
};
bool row_copies_find(const struct row_copies *l, struct bytes key, struct bytes *value);
struct bytes row_copies_add(struct row_copies *l, struct bytes key,
                            struct bytes value); /* not lent before */
void row_copies_free(struct row_copies *l);
/* One step toward it, for a `lengthy` request in its group's waiting list that could be evaluated
 * now. Its arguments must be its own. False: it waits for more locks. */
bool offload_step(struct request *r, struct group *g);
/* One that does more than read has just been found to take long: locks its keys. False: it must
 * wait for that. */
bool offload_lock(struct request *r, struct group *g);
/* Has it them still? If not, all that was done for it is dropped. */
bool offload_has_locks(struct request *r, struct group *g);
const struct offload_result *
offload_result(const struct request *r); /* NULL: not yet; good until away_free */
void offload_free(struct request *r);    /* what there is of it; nothing is under way */

/* ---- key_wait.c ---- */
/* Of a SYNOD AWAIT of this node's: it says for how long its client has waited now. */
void key_wait_set_age(struct request *q);
/* At the leader: r, a SYNOD AWAIT, waits until one of its keys is written to; or is woken. */
void key_wait_begin(struct request *r, struct group *g);
void key_wait_end(struct request *r);
void key_wait_wake(void *ctx, void *request);

/* ---- flow_control.c ---- */
void credit_grant_waiting(struct node *n); /* lets large replies come whose turn it is */
void credit_received(struct peer *p,
                     const struct wire_command *w); /* about one that waits for room */
/* The leader says how much its reply takes; it is not forwarded any
 * more. */
void credit_on_request(struct request *r, struct bytes size);
void credit_release(struct request *r);
/* Nobody waits for its reply any more; all: nor for any other of its client. */
void credit_cancel(struct request *r, bool all);
/* ... at the leader: bytes for its reply now; there is no room. */
size_t credit_available(const struct request *r);
void credit_request(struct request *r);
/* Requests of one client for one group are done in the order in which they came. Puts r behind an
 * earlier one that waits: true. */
bool order_queue_behind(struct request *r);
/* For a request that follows: is the first one of its client waiting for a lock? */
bool order_head_is_lock_blocked(const struct request *r);
void order_become_head(struct request *r); /* those that come later stay behind it from now on; */
void order_advance(struct request *r);     /* ... and not any more */

/* ---- fanout.c ---- */
void request_fanout(struct client *c, const struct command *cmd, const struct cmd_args *a);
/* Makes and starts a child of `parent` for one group's slots [slot_lo, slot_hi), or
 * (slot_hi 0) for the group, whatever slots it has; and: a child has its reply. */
struct request *fanout_child(struct request *parent, uint32_t group, uint16_t slot_lo,
                             uint16_t slot_hi);
/* The map has a part of its slots elsewhere now: another child asks there. */
void fanout_narrow(struct request *child);
/* Is it one of the groups that a command for all slots is sent to? */
bool fanout_includes(const struct group *g);
void fanout_child_done(struct request *parent, struct request *child);

/* ---- wait_replicas.c ---- */
struct request *request_wait_replicas(struct client *c, const struct command *cmd,
                                      const struct cmd_args *a, uint64_t timeout_ms);
/* Answers a WAIT: so many replicas have it. */
void request_wait_reply(struct request *r, uint32_t have);
enum attempt wait_evaluate(struct request *r, struct group *g, bool last);
void wait_arguments(const struct request *r, struct bytes v[3], char text[24]);
bool wait_should_resend(const struct request *r, struct bytes reply);
uint32_t wait_count(const struct group *g, int64_t requested);
uint64_t wait_deadline(const struct node *n, int64_t timeout_ms);
void wait_expired(struct request *r);

#endif
