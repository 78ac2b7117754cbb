/* The order of one connection's commands (guarantee G6). This module alone decides whether a
 * command waits for another one. The frontend, the router and the coordinator report what happens
 * to each command, and obey the answers. It is a pure state machine without clock, allocation or
 * I/O, and tests/txn/order_explorer.c checks it. Not thread-safe.
 *
 * A command meets three questions, and a new rule belongs to the first one that has its facts.
 *
 * order_admit: may the next command be dispatched? If not, the parser stops.
 * - A1. A command that has had to wait, or that blocks, *holds* the parser until it has finished.
 *   Only commands of its kind may pass it: transactions that can share its commit, or further
 *   subscriptions. A PUBLISH, whose message leaves with its reply, also passes such transactions,
 *   and so does a command that uses only its connection.
 * - A2. A command that sends requests of its own waits for all earlier replies.
 * - A3. With ordered-pipelines and several groups, any other command that is not routed by its keys
 *   waits for all earlier replies.
 * - A4. With ordered-pipelines, nothing is dispatched behind a write that has been dropped, or
 *   whose outcome is unknown, until its reply has been sent. That reply *halts* the pipeline: the
 *   input that has arrived by then is rejected (order_rejects_input), and so are the commands that
 *   have been dispatched and have not started (Q2).
 * - A5. A command that may cause keyspace events waits for the reply of an earlier one that may
 *   publish, unless S4 keeps the two in order at their leaders, or it becomes a transaction (S3).
 *
 * order_may_send: may it go to its group at once? If not, it is queued.
 * - S1. Commands that take one route arrive in order, and the leader keeps that order
 *   (node/router/leader_order.c). After a change of any leader or of the cluster map, a command
 *   might take a shorter route, so it is queued if an earlier one is unfinished. The route to a
 *   follower, which takes only reads, counts as such a change.
 * - S2. An unfinished command with undeclared keys may still need any group. Only commands for its
 *   own group may follow it, because a leader that returns it returns them too, unexecuted.
 *   Any other one starts a series of transactions that share their commits (order_prefers_batch).
 * - S3. A command whose messages have another sender than those before it waits for earlier
 *   replies. If it can, it starts a series of transactions, which all have the same sender. Most
 *   scripts never publish, so one that follows a PUBLISH may instead be sent *muted*. It returns
 *   as a transaction if it does publish.
 * - S4. With ordered-pipelines, a command may follow an unanswered one only to the same group. Any
 *   other one starts a series of transactions too, or is queued if it cannot share a commit.
 *
 * order_ask: may a queued command, or a transaction, start now?
 * - Q1. It waits until all earlier commands have finished. A transaction also waits for those that
 *   this node has evaluated, so that they can be resent if they are lost.
 * - Q2. It waits for an earlier reply that may close the connection. With ordered-pipelines,
 *   it also waits for those of other groups and for one that halts, and fails behind that.
 * - Q3. A command that has returned from a leader waits until those that were sent behind it have
 *   returned too. If one of them has run, or may have, the command is overtaken and must fail.
 *   If only reads have overtaken it, it runs and they run again.
 * - Q4. After an unknown outcome, commands with tokens start again, in order and subject to Q3.
 *   The first write that keeps that outcome halts them, and their own outcomes stay unknown too.
 * - Q5. After a merge, a returned command may go to a group whose leader has later commands. It is
 *   sent outside the connection's queue there, because those may be deferred until it has replied.
 *
 * Commands that have arrived behind one that then times out are *late*, because they have waited
 * with it. They still run, but do not wait again for the same kind of obstacle (order_is_late).
 * Otherwise each command of a pipeline would take a whole deadline to fail. */
#ifndef SYNOD_TXN_ORDER_H
#define SYNOD_TXN_ORDER_H

#include "base/mutant.h"
#include "base/outcome.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define ORDER_NO_GROUP UINT32_MAX

/* A command is *unfinished* in the stages from ORDER_QUEUED to ORDER_DEFERRED. */
enum order_stage {
    ORDER_LOCAL,       /* this node has answered it without a leader */
    ORDER_EVALUATED,   /* this node has run it at once as the leader; it may yet be lost */
    ORDER_QUEUED,      /* it waits for its first attempt, or has returned without a result */
    ORDER_COORDINATED, /* a transaction or another module of this node executes it */
    ORDER_SENT,        /* a leader has it, on this node or another one */
    ORDER_DEFERRED,    /* a leader keeps it until the earlier replies have been read */
    ORDER_FINISHED,    /* it has its reply and its outcome */
};

enum order_trait {
    /* For order_admit. */
    ORDER_OWN_STATE = 1 << 0,    /* it uses only its connection, as PING or a queued command does */
    ORDER_BATCHABLE = 1 << 1,    /* it can share a commit with the transactions before it */
    ORDER_SUBSCRIPTION = 1 << 2, /* it changes subscriptions, or is a subscriber's PING */
    ORDER_AFTER_LEADERS = 1 << 3, /* A2, but ORDER_LOCAL commands need not be awaited */
    ORDER_AFTER_REPLIES = 1 << 4, /* A2. It is also recorded for a command that S3 delays. */

    /* Facts that the caller reports with each stage. */
    ORDER_PUBLISH = 1 << 5,       /* a PUBLISH outside MULTI and scripts */
    ORDER_UNDECLARED = 1 << 6,    /* it may access keys that it does not name; reported once */
    ORDER_BLOCKS = 1 << 7,        /* it may wait for a key, as BLPOP does */
    ORDER_SEARCHES = 1 << 8,      /* it may return as a transaction at any time, so it holds (A1) */
    ORDER_REPEATABLE = 1 << 9,    /* a read that may run again until its reply is sent */
    ORDER_MAY_HAVE_RUN = 1 << 10, /* an outcome is unknown, and its token allows a retry */
    ORDER_MAY_CLOSE = 1 << 11,    /* it failed in a way that may close the connection */
    ORDER_HAS_MESSAGES = 1 << 12, /* its messages are published with its reply */
    ORDER_KEYED = 1 << 13,        /* it is routed by a key */

    /* A write outside BEGIN, on which later commands may rely. After BEGIN, no write has taken
     * effect yet, and the client decides how to go on. */
    ORDER_WRITES = 1 << 14,
    ORDER_ADMIN = 1 << 15, /* it writes no keys, and reports its progress with errors */

    /* Only this module sets these. */
    ORDER_HOLDS = 1 << 16,     /* A1 */
    ORDER_PUBLISHER = 1 << 17, /* order_publish was called for it */

    ORDER_ROUTED = 1 << 18,    /* for order_admit: S4 applies to it instead of A3 */
    ORDER_NOTIFIES = 1 << 19,  /* it may cause keyspace events (A5) */
    ORDER_CANCELLED = 1 << 20, /* a fact: it was refused because of its client or a resource */
};

/* One command whose reply has not been sent yet. */
struct order_command {
    uint8_t stage;
    uint8_t outcome; /* enum outcome; OUTCOME_DONE until another one is reported */
    uint32_t traits;
    uint32_t group;
    uint32_t tried_group; /* of its latest attempt */
    uint64_t attempt;     /* the number of that attempt among all of the connection's; 0: none */
    uint64_t last_behind; /* the connection's latest attempt when that one returned */
};

/* All zeroes mean a new connection. Commands are numbered from 0 in the order of their arrival.
 * Callers make no decision from the fields of the rules; tools/tidy checks that. */
struct order {
    struct order_command *command; /* a ring that the caller owns (order_grow) */
    uint32_t capacity;
    uint64_t first, end; /* the commands [first, end) have not had their replies sent */
    uint64_t attempts;
    uint64_t leaders_end;  /* follows the latest command that needs a leader */
    uint64_t requests_end; /* follows the latest command that has been unfinished */
    /* The unfinished commands, and those of them with ORDER_HOLDS and with ORDER_UNDECLARED. */
    uint32_t unfinished, holding, undeclared;
    uint32_t undeclared_group;      /* S2 */
    uint64_t epoch;                 /* S1: the caller's count of changes when the oldest was sent */
    uint32_t passers;               /* A1: a command with one of these traits may pass */
    bool batches_behind_undeclared; /* S2: the holders are such a series of transactions */
    bool awaits_replies;            /* A2, A3 */
    bool strict;                    /* ordered-pipelines; the caller sets it */
    bool sharded;                   /* `strict`, and the cluster has several groups; likewise */
    bool halts_input;               /* A4: the unparsed input is behind a failed write */
    uint64_t halted_end;            /* Q2: follows the latest command behind a failed write */
    size_t late_bytes;              /* of the unparsed input; its commands are late */
    uint64_t late_end;              /* follows the latest late command that has been parsed */
    struct {
        uint64_t end;        /* follows the latest command that may publish */
        uint64_t waiter_end; /* follows the latest one that S3 has delayed */
        uint32_t sender;     /* of that command's messages */
        uint64_t epoch;      /* rises whenever the sender may change */
    } publishing;
};

static inline struct order_command *order_at(const struct order *o, uint64_t seq)
{
    return &o->command[seq & (o->capacity - 1)];
}

/* ---- events ---- */

/* Moves the commands to `ring`, whose capacity is a larger power of two. Returns the old ring. */
struct order_command *order_grow(struct order *o, struct order_command *ring, uint32_t capacity);

/* Adds the next command as ORDER_LOCAL. The ring must have room for it. */
static inline void order_add(struct order *o)
{
    *order_at(o, o->end++) = (struct order_command){.stage = ORDER_LOCAL};
}
/* Reports that the newest command is ORDER_EVALUATED instead. */
static inline void order_note_evaluated(struct order *o, uint32_t group, bool keyed)
{
    struct order_command *c = order_at(o, o->end - 1);
    c->stage = ORDER_EVALUATED;
    c->traits = keyed ? ORDER_KEYED : 0;
    c->group = c->tried_group = group;
    c->attempt = ++o->attempts;
    o->leaders_end = o->end;
}

struct order_event {
    uint8_t stage;        /* ORDER_QUEUED or a later one */
    uint32_t facts;       /* the traits from ORDER_PUBLISH to ORDER_ADMIN that are true now */
    uint32_t group;       /* ORDER_NO_GROUP for ORDER_COORDINATED and for a PUBLISH */
    uint64_t epoch;       /* the node's count of changes of leaders and of the cluster map */
    enum outcome outcome; /* for ORDER_FINISHED */
};
/* Reports the stage and the place of a command. Afterwards, call order_next. */
void order_note(struct order *o, uint64_t seq, struct order_event event);
/* Reports that the command was queued only for an attempt that has sent it at once. */
void order_note_prompt(struct order *o, uint64_t seq);
/* Makes an unfinished command wait for all earlier replies. */
void order_after_replies(struct order *o, uint64_t seq);
/* A1. Lets commands with one of these traits pass those that hold the parser now. */
static inline void order_let_pass(struct order *o, uint32_t traits)
{
    o->passers = traits;
}

/* The senders of messages other than a group's leader, which is named by the id of its group. */
#define ORDER_SENDER_COORDINATOR (UINT32_MAX - 1)
#define ORDER_SENDER_CLIENT_NODE UINT32_MAX
/* S3. Reports that the next command may publish messages through `sender`. */
void order_publish(struct order *o, uint32_t sender);

/* S3. Returns true if an unanswered command may publish, and has another sender than `sender`. */
static inline bool order_changes_sender(const struct order *o, uint32_t sender)
{
    return o->first < o->publishing.end && o->publishing.sender != sender;
}
/* S3. Returns true if the next script may be muted. Its sender is then ORDER_SENDER_CLIENT_NODE. */
static inline bool order_may_mute(const struct order *o)
{
    return o->first < o->publishing.end && o->publishing.sender == ORDER_SENDER_CLIENT_NODE;
}
/* S3. Returns true if the next PUBLISH must join the transactions before it. */
static inline bool order_batches_messages(const struct order *o)
{
    return o->holding && o->first < o->publishing.end &&
           o->publishing.sender == ORDER_SENDER_COORDINATOR;
}

/* Reports the outcome of a command that is ORDER_LOCAL or ORDER_EVALUATED, unless that is
 * OUTCOME_DONE. `facts` has ORDER_WRITES and ORDER_ADMIN as they apply. */
void order_note_outcome(struct order *o, uint64_t seq, enum outcome outcome, uint32_t facts);

/* Call before the reply of the oldest command is sent, unless its outcome is OUTCOME_DONE.
 * `input_bytes` have arrived and are not parsed yet. `timed_out` is true if the command has waited
 * for about its whole deadline. Returns true if the reply halts the pipeline. */
bool order_note_error_reply(struct order *o, size_t input_bytes, bool timed_out);

/* Removes the oldest command, whose reply has been sent. Afterwards, call order_next. */
static inline void order_note_replied(struct order *o)
{
    if (++o->first == o->end) o->awaits_replies = false;
}

/* Reports that the parser has consumed `bytes` of input, and whether any is left. */
static inline void order_note_parsed(struct order *o, size_t bytes, bool has_more)
{
    o->halts_input &= has_more;
    if (!o->late_bytes) return;
    o->late_bytes = has_more && bytes < o->late_bytes ? o->late_bytes - bytes : 0;
    o->late_end = o->end;
}

/* A4. Returns true if this outcome halts an ordered pipeline. `facts` is as in order_note. */
bool order_outcome_halts(enum outcome outcome, uint32_t facts);

/* ---- the next command ---- */

/* Returns true if no further command may be parsed now. */
static inline bool order_stops_parser(const struct order *o)
{
    return o->awaits_replies || (o->holding && !o->passers);
}
/* A1. Returns true if an unfinished command holds the parser. A command that is admitted all the
 * same has passed it, and must stay behind it as a transaction. */
static inline bool order_is_held(const struct order *o)
{
    return o->holding;
}
/* A1. Returns true if a command with this trait may pass those that hold the parser. */
static inline bool order_lets_pass(const struct order *o, uint32_t trait)
{
    return o->holding && o->passers & trait;
}
/* Returns true if order_admit depends on more than ORDER_PUBLISH and the traits of A2. */
static inline bool order_needs_route(const struct order *o)
{
    return o->holding || o->sharded;
}
/* Returns true if order_prefers_batch depends on `next_differs`. */
static inline bool order_looks_ahead(const struct order *o)
{
    return o->sharded && !o->holding;
}
/* A4. Returns true if the next command must be rejected, unless it only changes the connection. */
static inline bool order_rejects_input(const struct order *o)
{
    return o->halts_input;
}
/* Returns true if a command that has been unfinished has not had its reply sent yet. */
static inline bool order_has_requests(const struct order *o)
{
    return o->first < o->requests_end;
}
/* Returns true if every command that has needed a leader has had its reply sent. */
static inline bool order_is_settled(const struct order *o)
{
    return o->first >= o->leaders_end;
}
/* Returns true if order_admit would accept any command without a trait of A2. */
static inline bool order_is_clear(const struct order *o)
{
    return !order_has_requests(o) && !o->sharded && o->first >= o->publishing.end;
}
/* Returns false, and stops the parser, if the next command with these traits must wait. */
bool order_admit(struct order *o, uint32_t traits);

/* S2. Returns true if a command for `group` must not even be served by a follower yet. */
static inline bool order_follows_undeclared(const struct order *o, uint32_t group)
{
    return o->undeclared && o->undeclared_group != group && !MUTANT(script_is_passed);
}
/* S4. By induction, all unanswered commands have the group of the latest one, or have finished. */
static inline bool order_changes_group(const struct order *o, uint32_t group)
{
    return o->sharded && o->first < o->leaders_end &&
           order_at(o, o->leaders_end - 1)->group != group && !MUTANT(ordered_command_passes);
}
static inline bool order_has_route(const struct order *o)
{
    return MUTANT(pipeline_keeps_old_epoch) ? order_has_requests(o) : o->unfinished > 0;
}
/* Returns true if the admitted command may be evaluated or forwarded at once. */
static inline bool order_may_send(const struct order *o, uint32_t group, uint64_t epoch)
{
    if (o->publishing.waiter_end == o->end + 1 || order_changes_group(o, group)) return false;
    return !order_has_route(o) || (o->epoch == epoch && !order_follows_undeclared(o, group));
}
/* Returns true if the next command, which has one group, should become a transaction all the same.
 * It can then share a commit with its neighbours, instead of waiting for each of them (S2 to S4).
 * `traits` has ORDER_UNDECLARED, and ORDER_NOTIFIES for a write with messages of any kind.
 * `next_differs` is true if the command behind it has arrived, and is for another group. */
bool order_prefers_batch(const struct order *o, uint32_t traits, uint32_t group, bool next_differs);

/* ---- unfinished commands ---- */

enum order_answer { ORDER_GO, ORDER_WAIT, ORDER_OVERTAKEN, ORDER_HALTED, ORDER_UNRELATED };

/* Returns whether a queued or coordinated command may start. Never returns ORDER_UNRELATED. A
 * command that has already begun to take effect treats ORDER_HALTED as ORDER_GO. */
enum order_answer order_ask(const struct order *o, uint64_t seq);
/* Q3. After ORDER_GO, finds a finished later read that must be queued again. Start with *read equal
 * to `seq`, and repeat until it returns false. */
bool order_next_stale_read(const struct order *o, uint64_t seq, uint64_t *read);
/* Finds the only command for which order_ask may have stopped answering ORDER_WAIT. Returns false
 * if there is none. */
bool order_next(const struct order *o, uint64_t *seq);
/* Advances *seq to the next unfinished command. Returns false if there is none. */
bool order_next_unfinished(const struct order *o, uint64_t *seq);
/* Finds the newest command that holds the parser. Returns false if there is none. */
bool order_newest_holder(const struct order *o, uint64_t *seq);

/* After a command has been resent, returns ORDER_GO if the later command `seq` may be resent right
 * behind it, or ORDER_UNRELATED if it is for another group and may be passed. `first` is a copy of
 * the resent command from just before. `group` is that of `seq` by the current cluster map. The
 * caller examines the unfinished commands in order, and stops at ORDER_WAIT. */
enum order_answer order_may_follow(const struct order *o, const struct order_command *first,
                                   uint64_t seq, uint32_t group);
/* Q5. Returns true if a later command is at the leader of this queued command's group. */
bool order_trails_later(const struct order *o, uint64_t seq);
/* Returns true if a command that needs other groups may become a transaction at once. Otherwise it
 * is queued, because later commands have started in its group. */
bool order_may_leave_group(const struct order *o, uint64_t seq);
/* Returns true if a later command on keys has started. A transaction that has used undeclared keys
 * must then fail. S2 prevents this, except after a leader has lost the first attempt. */
bool order_was_passed(const struct order *o, uint64_t seq);
/* Advances *seq to the next command that needs a leader. Returns true if that is a transaction
 * which may run right behind it in one batch. */
bool order_next_in_batch(const struct order *o, uint64_t *seq);

/* Returns true if the command must fail instead of waiting for a leader that is unreachable, or for
 * a lock that has been held for long. */
static inline bool order_is_late(const struct order *o, uint64_t seq)
{
    return o->late_bytes || seq < o->late_end;
}
/* Q2. Returns true if the finished command's reply will halt the pipeline, or may close it. */
bool order_stops_at(const struct order *o, uint64_t seq);

static inline bool order_was_sent(const struct order *o, uint64_t seq)
{
    return order_at(o, seq)->attempt != 0;
}

#endif
