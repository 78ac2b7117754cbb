/* Hand-offs: a leader lets the blocked clients that a write has woken go before any command
 * that the writer sends after its reply (guarantee G20).
 *
 * A woken client's command needs a round trip to its node, which first checks that the client is
 * still connected (frontend/blocked.c). A hand-off lasts from the wake-up until that command has
 * run, or until the client turns out not to need the data. Meanwhile the leader delays:
 *
 * - the writer's reply, and its pipelined commands that read or remove from the key, or from the
 *   destination of a woken BLMOVE;
 * - other clients' commands that could take the item, or a busy consumer would get every one;
 * - all later commands of a blocking writer, because its reply does not wait;
 * - transactions that lock the key, because a LOCK does not name its client;
 * - all commands on the key, if the writer was a transaction, for the same reason;
 * - the SYNOD AWAIT of a client that has found the key empty. It would report the woken client's
 *   data, so a distant client could lose one race after another and never enter the wait table.
 *
 * A served client may wake the next one. These hand-offs form a chain, which has the writer and the
 * deadline of the first. Hand-offs only delay commands, so no safety property depends on them.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_REPLICA_HANDOFF_H
#define SYNOD_NODE_REPLICA_HANDOFF_H

#include "node/wire/caller.h"
#include "redis/command/command.h"
#include "shard/lock_table.h"

struct group;
struct node;

/* The write that started a chain of hand-offs. */
struct handoff_chain {
    uint64_t id;     /* 0: none */
    uint64_t writer; /* replica_writer_id; 0: a transaction */
    uint64_t until;  /* monotonic ns at which the chain ends regardless */
    bool delays_reply;
};

/* The clients that one write to one key has woken. */
struct handoff {
    uint64_t id;
    uint64_t key_hash, destination_hash; /* keys_name_hash; the second is 0 without a BLMOVE */
    uint8_t db;                          /* KEYS_HIDDEN_DB for the stream of a feed */
    struct handoff_chain chain;
    bool has_popper;   /* a woken client will remove an item of a list or a sorted set */
    uint32_t waiters;  /* woken clients that are not served yet */
    struct txn_id txn; /* the transaction of a woken client that has locked the key, or zeroes */
};

/* The hand-offs of one group. All zeroes mean none. */
struct handoffs {
    struct handoff *item; /* oldest first */
    uint32_t count, capacity;
    uint64_t last_id;
    struct handoff_chain current; /* the chain to which the running command's wake-ups belong */
};

/* Returns the longest time for which a hand-off delays a command. */
[[nodiscard]] uint64_t handoff_ns_max(const struct node *n);
/* Call these before and after the wake-ups of a command that has run. handoff_begin_command ends
 * the hand-off that the command serves, if any. handoff_end_command returns the id of the chain
 * that the command has started, for which its reply must wait, or 0. */
void handoff_begin_command(struct group *g, const struct command *cmd, const struct cmd_args *a,
                           const struct caller *caller, uint64_t writer);
uint64_t handoff_end_command(struct group *g, const struct command *cmd);
/* Wakes the clients that wait for `key`. Between the two calls above, also starts a hand-off. The
 * wake hook gets the struct handoff as its context, and must count the client in it. */
void handoff_wake(struct group *g, uint8_t db, struct bytes key);
/* Records that a client which hand-off `id` has woken found no data, and waits again. */
void handoff_decline(struct group *g, uint64_t id);
/* Returns true if the command of `writer` must wait. *until is 0 at first and belongs to the
 * request. It records the deadline of the first delay, so that later ones cannot extend it. `until`
 * may be NULL, and HANDOFF_EXEMPT prevents any delay. */
#define HANDOFF_EXEMPT 1
bool handoff_delays(struct group *g, const struct command *cmd, const struct cmd_args *a,
                    uint8_t db, uint64_t writer, bool is_woken, uint64_t *until);
bool handoff_chain_is_open(const struct group *g, uint64_t chain);
/* Ends the hand-offs whose deadline has passed, and schedules the group's tick for the next one. */
void handoffs_tick(struct group *g);
void handoffs_clear(struct handoffs *all);

#endif
