/* What request.c (a request's life), dispatch.c (what clients ask) and spread.c (commands over all
 * groups) share. */
#ifndef SYNOD_NODE_REQUEST_H
#define SYNOD_NODE_REQUEST_H

#include "node/internal.h"

#define REQUEST_DEADLINE (10000 * MS)

#define REPLY_MAX                                                                                  \
    (64u << 20) /* bytes of one command's reply in one group: it travels in one frame */

#define TEXT_FULL                                                                                  \
    "OOM the disk of the leader is nearly full: writes are refused until there is room; reads "    \
    "and deletes go on"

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
/* Its reply is complete: goes to whoever asked. The request may be gone after it. */
void request_done(struct request *r);

/* Evaluates a command at the group led here; the reply is appended to `out`, to leave when *hold is
 * fulfilled; it has `room` bytes at most, REPLY_MAX if nobody else knows better. But for RAN_DONE
 * nothing was appended, and nothing happened. */
enum ran {
    RAN_DONE,
    RAN_MISSED,  /* the node's view says what to fetch */
    RAN_LOCKED,  /* a script came to a key that a transaction has; again later */
    RAN_FOREIGN, /* a script came to a key that is not the group's */
    RAN_LARGE,   /* the reply takes node->reply_wanted bytes, more than there is room for */
    RAN_UNREAD,  /* the store here cannot be read: another replica is about to lead */
    RAN_LONG,    /* a read that takes long: away.c has it done */
    RAN_WAITS,   /* nothing is there for it yet (block.c) */
};
struct run_options {
    uint8_t version; /* RESP */
    bool block;      /* read the disk rather than miss */
    size_t room;
    struct content_ahead *ahead; /* what is written of it already, or NULL */
};
enum ran request_run(struct group *g, const struct command *cmd, const struct cmd_args *a,
                     struct run_options o, struct buf *out, struct hold *hold);
/* Reads what is applied here, at a replica that does not lead. False: it would take the disk;
 * nothing was appended. */
bool request_run_stale(struct group *g, const struct command *cmd, const struct cmd_args *a,
                       uint8_t version, struct buf *out);
/* Why the view refused; effects_max: bytes. */
void request_reply_refused(struct reply *out, const struct view *v, size_t effects_max);
void request_reply_failed(struct reply *out); /* the engine did */
/* Its reply is there, and leaves when its hold is fulfilled. */
void request_evaluated(struct request *r);
bool request_refused_full(const struct node *n, const struct command *cmd,
                          const struct cmd_args *a);
/* Puts it at the end of the group's waiting list, which is looked at in each slow turn, and by
 * group_retry. */
void request_wait(struct request *r, struct group *g);
void request_start(struct request *r, uint32_t group); /* ... and has it looked at now */
/* For INFO: a command was evaluated over this view. */
void request_count(struct node *n, const struct command *cmd, const struct view *v);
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

/* room.c, at the node that asks: the leader says how much its reply takes; it is not forwarded any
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
void order_waits(struct request *r);  /* those that come later stay behind it from now on; */
void order_passes(struct request *r); /* ... and not any more */
/* The command of this view has ended. How many bytes its reply takes, or may take; it is refused if
 * there is no room for them. `before`: what v->reply held then. */
size_t request_reply_wants(struct view *v, size_t before);
/* away.c: may the command be done there? */
bool away_may(const struct command *cmd);
/* One step toward it, for a `lengthy` request in its group's waiting list that could be evaluated
 * now. Its arguments must be its own. */
void away_look(struct request *r, struct group *g);
void away_free(struct request *r); /* what there is of it; nothing is under way */

/* ahead.c: of what is too large for one entry. ahead_write, each time that the leader looks at it.
 * True: the command may run, with ahead_content. */
bool ahead_wants(const struct command *cmd, const struct cmd_args *a, uint32_t *argument);
bool ahead_write(struct request *r, struct group *g);
struct content_ahead *ahead_content(struct request *r);
void ahead_free(struct request *r);

/* block.c, where the client is. Its command has this answer, but waits for another one: true. */
bool block_begins(struct request *r);
/* It may wait, and does before it is done. False: it does not wait, or has an error to tell. */
bool block_first(struct client *c, const struct command *cmd, const struct cmd_args *a);
bool block_waits(const struct request *r);
void block_free(struct request *r); /* ... or waited at the leader */
/* Of a SYNOD AWAIT of this node's: it says for how long its client has waited now. */
void block_note_age(struct request *q);
/* At the leader: r, a SYNOD AWAIT, waits until one of its keys is written to; or is woken. */
void block_park(struct request *r, struct group *g);
void block_wake(struct request *r);

#define SLOT_SEVERAL (-2) /* of a command whose keys are of several groups */
/* dispatch.c: the group of a command's keys; or answers the error and returns NULL. Keys of several
 * groups: NULL, no answer, and *slot is SLOT_SEVERAL. */
struct group *dispatch_group_of(struct client *c, const struct command *cmd,
                                const struct cmd_args *a, int32_t *slot, struct reply *out);
/* Evaluates it, forwards it, or makes a request of it. */
void dispatch_group(struct client *c, const struct command *cmd, const struct cmd_args *a,
                    struct group *g, int32_t slot);
/* Does a client's command anew, which is neither waited for nor under way. */
void dispatch_again(struct request *r);
/* The same with its path: the reply is an array of lines and the command's own. */
void dispatch_traced(struct client *c, const struct command *cmd, const struct cmd_args *a,
                     struct group *g, int32_t slot);
/* One of these for its keys' group; or answers the error, or begins a transaction over groups. */
void dispatch_keyed(struct client *c, const struct command *cmd, const struct cmd_args *a,
                    bool traced, struct reply *out);
/* The slot of its first key, or that it names; -1: none. */
int32_t dispatch_slot_of(struct node *n, const struct command *cmd, const struct cmd_args *a);
/* Answers a WAIT: so many replicas have it. */
void request_wait_answer(struct request *r, uint32_t have);

/* spread.c: makes and starts a child of `parent` for one group's slots [slot_lo, slot_hi), or
 * (slot_hi 0) for the group, whatever slots it has; and: a child has its reply. */
struct request *spread_child(struct request *parent, uint32_t group, uint16_t slot_lo,
                             uint16_t slot_hi);
/* The map has a part of its slots elsewhere now: another child asks there. */
void spread_narrow(struct request *child);
/* Is it one of the groups that a command for all slots is sent to? */
bool spread_counts(const struct group *g);
void spread_child_done(struct request *parent, struct request *child);

#endif
