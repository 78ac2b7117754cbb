/* A call that must wait is a request: of a client, of another node, or of this one (router.h). */
#ifndef SYNOD_NODE_ROUTER_REQUEST_H
#define SYNOD_NODE_ROUTER_REQUEST_H

#include "node/router/router.h"
#include "node/router/client_queue.h"
#include "node/router/timeout.h"
#include "redis/command/admission.h"

struct call_hooks {
    bool (*keeps)(struct request *r); /* a client's has its reply. True: it waits for another one */
    void (*ends)(struct request *r);  /* one that was kept is freed */
    void (*abroad)(struct request *r); /* its keys are of several groups after all */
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
    uint8_t version; /* RESP */
    uint8_t db;      /* that it begins in */
    uint32_t ticket; /* of who asks (redis/acl/users.h) */
    uint8_t cause;   /* WAITING: for what (enum cause) */
    bool writes;
    bool gone;     /* the asker is gone: drop the reply */
    bool sent;     /* others of its client may have been done since: it was forwarded, or kept */
    bool failed;   /* of a parent: the reply is settled */
    bool refused;  /* its reply says that nothing was done */
    bool unknown;  /* ... or that nobody knows; */
    bool given_up; /* either of them, for want of a leader or of its locks */
    bool doubt;    /* it has a token, and an earlier try of it may have been done */
    bool moved;    /* the leader answered WIRE_MOVED, and the local map still names its group */
    bool mapped;   /* in node->requests_by_id */
    bool rests;    /* in node->resting */
    uint64_t id;
    uint32_t group;
    const struct command *command;
    struct cmd_args args; /* into bytes */
    struct value *memory; /* ... or into this, if they are large; else NULL */
    uint64_t came;        /* when it was made: here, whoever asked */
    uint64_t deadline;
    uint32_t misses;
    struct hold hold; /* once evaluated here */
    size_t counted;   /* of its arguments, in the client's async_bytes */
    size_t reserved;  /* of its reply, in the client's reserved: what it may be, then what it is */

    /* who asked: one of these */
    struct client *client; /* a client of mine; `seq` is its answer */
    uint64_t seq;
    uint16_t origin; /* a peer; `origin_id` is its request, on connection `origin_conn` */
    struct io_conn *origin_conn;
    uint64_t origin_id, origin_client;
    struct request *parent; /* a command that is spread over groups */

    /* flow_control.c. Where it is forwarded from: */
    uint16_t sent_to;  /* the leader's node */
    size_t room;       /* bytes for its reply there */
    size_t wanted;     /* the reply takes so much, and waits for room; 0: it does not */
    size_t allowed;    /* in the peer's */
    struct list wants; /* in node->wants, until it is allowed */
    /* ... and at the leader: */
    bool large;   /* waits for room */
    bool first;   /* of its asker's in the group: in node->first_of, */
    bool follows; /* ... or behind that one, in its: */
    struct list behind;

    /* of a parent */
    bool begun;   /* something of it was sent, or evaluated */
    bool deletes; /* page by page */
    uint32_t children, next_group;
    int64_t sum;
    uint64_t items;
    uint64_t place; /* SCAN: where it goes on */

    struct alarm *keeper; /* of who carries it out: rung when its turn may have come, or its client
                             has gone; or NULL */

    struct slice_waiter slice; /* it is WAITING in its group's list meanwhile */
    struct space_fetch fetch;
    bool lengthy;        /* it takes long: it is done off the reactor */
    struct away *away;   /* ... and as far as that is; NULL: not begun (offload.c) */
    uint64_t age;        /* ... as a transaction's, if it needs locks for that; 0: none yet */
    struct ahead *ahead; /* what is written of it before it runs; NULL: nothing (staged_write.c) */

    struct blocked *blocked; /* its client waits, or waited, for a key (blocked.c); else NULL */
    struct waiter *waiter;   /* at the leader: in group->waits, and nowhere else */
    uint64_t waits_since;    /* of a SYNOD AWAIT: when its client began to; 0: it does not wait */
    bool decrees;            /* cluster_config.c */
    bool sleeping;           /* DEBUG SLEEP: done at the deadline */
    uint32_t wait_replicas;  /* WAIT: one more than must have wait_position on disk; 0: no WAIT */
    uint64_t wait_position;
    bool wait_disks;            /* WAITAOF: the reply has two numbers */
    bool traced;                /* TRACE: the reply is wrapped (trace.c) */
    bool watching;              /* WATCH: the reply is kept (multi.c) */
    bool selects;               /* EXEC: if it is done, its client is in */
    uint8_t selected;           /* ... this database (multi.c) */
    bool called_off;            /* LOCK: its transaction has ended meanwhile */
    struct buf *report;         /* the asker's, who wants reply and report apart; else NULL */
    uint64_t *upto;             /* `done` is told hold.upto here; or NULL */
    struct timeline *timeline;  /* at the leader */
    bool barred;                /* it waits for keys that a transaction has locked */
    struct lock_wait lock_wait; /* CAUSE_LOCK: it is not retried while this key blocks it */
    struct lock_claim *claim;   /* its place in the group's lock queue; NULL: none */
    bool keyed;                 /* `slot` says where it belongs, whatever becomes of its group */
    uint16_t slot;
    uint16_t slot_hi; /* of a child: it concerns the slots [slot, slot_hi); else 0 */
    uint64_t began;
    /* Of the node itself (router.h). */
    call_done *done;
    void *done_ctx;

    struct buf notices;      /* of its reply: published when it ends, if it is DONE */
    struct buf bytes, reply; /* last: a spare request keeps their memory */
};

/* ---- request.c ---- */
/* All that the request concerns? */
static inline bool group_has_slots_of(const struct group *g, const struct request *r)
{
    return !r->keyed || (group_has_slot(g, r->slot) &&
                         (!r->slot_hi || r->slot_hi <= g->slot_hi || MUTANT(MUTANT_SLOTS_BEYOND)));
}
void request_remote(struct peer *p, struct io_conn *conn, const struct wire_command *w,
                    struct value *frame);
void request_replied(struct peer *p, const struct wire_reply *w);
void request_peer_lost(struct peer *p);
void request_conn_lost(struct node *n,
                       struct io_conn *conn); /* a peer's connection that awaited replies */
void request_retry_group(struct group *g);    /* those whose cause was signalled */
void requests_check(struct node *n);          /* none waits without a cause */
void request_release_remote(struct node *n);
/* One of its requests has come back: it may be the turn of the first that is not done. c may be
 * NULL. */
void request_nudge_line(const struct client *c);
void request_until(struct request *r, uint64_t deadline);
void request_deadlines(struct alarm *node_deadlines);
void request_client_gone(struct node *n, struct client *c);
void request_free(struct request *r);
void request_free_all(struct node *n);
#define TEXT_NOT_DONE                                                                              \
    "TRYAGAIN the leadership of the group moved before this was done; nothing was changed, send "  \
    "it again"
#define TEXT_OVERTAKEN                                                                             \
    "TRYAGAIN its keys turned out to be of several groups (a script came to "                      \
    "some that it did not declare, or a group was split), and what was sent "                      \
    "behind it was done first; nothing of it was done, send it again"
#define TEXT_ABANDONED "TRYAGAIN the client has disconnected; nothing was changed"
#define TEXT_UNKNOWN                                                                               \
    "UNKNOWN the leader was lost before the outcome was known; the write may or may not have "     \
    "been done"
void trace_reply(struct request *r, struct bytes wire);
#define REQUEST_DEADLINE (10000 * MS)
#define TEXT_LOCKED                                                                                \
    "TRYAGAIN keys of this command were locked by a transaction for 9 s (TXN LIST shows it); "     \
    "nothing was changed"
/* A request that nobody has asked for yet; it ends with request_done, or request_free. */
struct request *request_new(struct node *n);
/* Gives it a command: its own copy of the arguments, a deadline. */
void request_take(struct request *r, const struct command *cmd, const struct cmd_args *a,
                  uint8_t version);
/* A client's command that is not of one group, or has a life of its own: RUNNING, with nothing
 * behind it done before it. */
struct request *request_parent(struct client *c, const struct command *cmd,
                               const struct cmd_args *a);
/* It has no deadline, so nobody looks at it until something happens; or it has one again. */
void request_rests(struct request *r, bool rests);
/* What waits behind it, or it itself, is looked at again. */
void request_nudge(struct request *r);
/* These go with the reply that it has now. Copied. */
void request_notices(struct request *r, struct bytes notices);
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
enum attempt { ATTEMPT_OVER, ATTEMPT_WAITS };
enum attempt request_evaluate(struct request *r, struct group *g);
/* Nobody knows whether it was done. True: it has a token, so it is asked again. */
bool request_asks_again(struct request *r);
/* What its leader keeps its order by: a client, mostly. */
uint64_t request_asker(const struct request *r);
/* Is something of the same client under way that this request must not overtake or be overtaken by?
 */
bool request_follows(const struct client *c, const struct request *r);
/* What its reply says. */
static inline struct outcome request_outcome(const struct request *r)
{
    return outcome_of(buf_bytes(&r->reply));
}
void request_call_off_locks(struct group *g, struct txn_id id);
/* It ends without a reply of its own. */
void request_status(struct request *r, enum wire_status status);

/* ---- staged_write.c ---- */
/* Of what is too large for one entry. ahead_write, each time that the leader looks at it.
 * True: the command may run, with what ahead_tell adds to its options. */
struct bytes ahead_string(const struct command *cmd, const struct cmd_args *a); /* or nothing */
bool ahead_write(struct request *r, struct group *g, const struct made *made);  /* away_made */
void ahead_tell(struct request *r, struct run_options *o);
void ahead_free(struct request *r);

/* ---- offload.c ---- */
/* Copies of rows for whoever reads a kept state, until they are freed together. Who walks a
 * collection comes to the same row again and again. {0}: none */
struct lent {
    struct map rows; /* by hash64(key, 0) */
    size_t bytes;    /* allocated for all rows */
};
bool lent_before(const struct lent *l, struct bytes key, struct bytes *value);
struct bytes lend(struct lent *l, struct bytes key, struct bytes value); /* not lent before */
void lent_free(struct lent *l);
/* One step toward it, for a `lengthy` request in its group's waiting list that could be evaluated
 * now. Its arguments must be its own. False: it waits for more locks. */
bool away_look(struct request *r, struct group *g);
/* One that does more than read has just been found to take long: locks its keys. False: it must
 * wait for that. */
bool away_lock(struct request *r, struct group *g);
/* Has it them still? If not, all that was done for it is dropped. */
bool away_has_locks(struct request *r, struct group *g);
const struct made *away_made(const struct request *r); /* NULL: not yet; good until away_free */
void away_free(struct request *r); /* what there is of it; nothing is under way */

/* ---- key_wait.c ---- */
/* Of a SYNOD AWAIT of this node's: it says for how long its client has waited now. */
void park_note_age(struct request *q);
/* At the leader: r, a SYNOD AWAIT, waits until one of its keys is written to; or is woken. */
void park_begin(struct request *r, struct group *g);
void park_end(struct request *r);
void park_woken(void *ctx, void *who);

/* ---- flow_control.c ---- */
void rooms_turn(struct node *n); /* lets large replies come whose turn it is */
void room_told(struct peer *p, const struct wire_command *w); /* about one that waits for room */
/* The leader says how much its reply takes; it is not forwarded any
 * more. */
void room_wanted(struct request *r, struct bytes size);
void room_settle(struct request *r);
/* Nobody waits for its reply any more; all: nor for any other of its client. */
void room_call_off(struct request *r, bool all);
/* ... at the leader: bytes for its reply now; there is no room. */
size_t room_now(const struct request *r);
void room_lacks(struct request *r);
/* Requests of one client for one group are done in the order in which they came. Puts r behind an
 * earlier one that waits: true. */
bool order_follows(struct request *r);
/* For a request that follows: is the first one of its client waiting for a lock? */
bool order_is_locked_out(const struct request *r);
void order_waits(struct request *r);  /* those that come later stay behind it from now on; */
void order_passes(struct request *r); /* ... and not any more */

/* ---- fanout.c ---- */
void request_spread(struct client *c, const struct command *cmd, const struct cmd_args *a);
/* Makes and starts a child of `parent` for one group's slots [slot_lo, slot_hi), or
 * (slot_hi 0) for the group, whatever slots it has; and: a child has its reply. */
struct request *spread_child(struct request *parent, uint32_t group, uint16_t slot_lo,
                             uint16_t slot_hi);
/* The map has a part of its slots elsewhere now: another child asks there. */
void spread_narrow(struct request *child);
/* Is it one of the groups that a command for all slots is sent to? */
bool spread_counts(const struct group *g);
void spread_child_done(struct request *parent, struct request *child);

/* ---- wait_replicas.c ---- */
struct request *request_wait_replicas(struct client *c, const struct command *cmd,
                                      const struct cmd_args *a, uint64_t timeout_ms);
/* Answers a WAIT: so many replicas have it. */
void request_wait_answer(struct request *r, uint32_t have);
enum attempt wait_evaluate(struct request *r, struct group *g, bool last);
void wait_arguments(const struct request *r, struct bytes v[3], char text[24]);
bool wait_asks_again(const struct request *r, struct bytes reply);
uint32_t wait_count(const struct group *g, int64_t asked);
uint64_t wait_deadline(const struct node *n, int64_t timeout_ms);
void wait_expired(struct request *r);

#endif
