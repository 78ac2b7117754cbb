/* Gives tests access to a node's internals. This is a separate file because the node's headers and
 * cluster.h both define a struct client. */
#ifndef SYNOD_TESTS_NODE_INTERNAL_REQUESTS_H
#define SYNOD_TESTS_NODE_INTERNAL_REQUESTS_H

#include "node/node.h"
#include "redis/command/command.h"
#include "redis/protocol/reply_parse.h"
#include "shard/lock_table.h"

typedef void internal_reply_fn(void *ctx, struct parsed_reply got);
/* internal_send sends an internal command to group 0, and internal_run_txn runs one as a
 * cross-group transaction. `done` receives the reply. */
void internal_send(struct node *n, const char *name, const struct cmd_args *a,
                   internal_reply_fn *done, void *ctx);
void internal_run_txn(struct node *n, const char *name, const struct cmd_args *a,
                      internal_reply_fn *done, void *ctx);
/* Runs STANDBY-STEP as the applier does. `a` begins with the lock. */
void internal_run_standby_step(struct node *n, const struct cmd_args *a, internal_reply_fn *done,
                               void *ctx);
/* Returns the number of transactions that have locks or a record in the group, which the node must
 * lead. */
uint32_t internal_txn_count(const struct node *n, uint32_t group);
/* Returns the number of rows, of any kind, in the node's replica of the group. */
uint64_t internal_row_count(const struct node *n, uint32_t group);
/* Stores a second meta row for an existing key, as if its hash were `h48`. The node must lead the
 * key's group. This stands in for keys whose hashes collide. */
void internal_copy_to_hash(struct node *n, struct bytes key, uint64_t h48);
/* Starts a flush of each memtable of the node. */
void internal_flush_memtables(struct node *n);
/* Returns a transaction id that names this node as the coordinator. */
struct txn_id internal_txn_id(const struct node *n, uint64_t seq);

/* Transfers the group's leadership to the node with the id `to` now, even if it has only just
 * begun. */
void internal_hand_over(struct node *n, uint32_t group, uint16_t to);
/* Keeps the node from owning jobs until it restarts, so that the test can act as their owner. */
void internal_disable_job_owner(struct node *n);
/* The number of states that the node has pinned for snapshots. */
uint32_t internal_pin_count(const struct node *n);
/* Returns the time for which the group's next tick is scheduled. */
uint64_t internal_next_tick(const struct node *n, uint32_t group);
/* Returns true if the node has a replica of the group, even one that it is removing. */
bool internal_has_replica(const struct node *n, uint32_t group);
/* Gives the node a row of the cluster map, as a peer's message would. */
void internal_apply_row(struct node *n, const struct ring_row *row);
/* Saves the node's copy of the map with another cluster version. Returns 0 or -errno. */
int internal_save_map_as(struct node *n, uint8_t cluster_version);

/* Gives the node the payload of a TXN frame from a peer. Returns false if it is malformed. */
bool internal_receive_txn_frame(struct node *n, uint16_t from, struct bytes payload);
/* Returns true if the node coordinates a transaction that is in this enum txn_phase. */
bool internal_coordinates_in_phase(struct node *n, uint8_t phase);

/* Statistics of a node, since it started. */
enum internal_counter {
    COUNTER_HITS,
    COUNTER_MISSES,
    COUNTER_EXPIRED,
    COUNTER_HOT_BYTES, /* of the requests and replies in the HOTKEYS session, which must exist */
    COUNTER_FORWARDED,
    COUNTER_STALE_READS,
    COUNTER_INDEX_READS,
    COUNTER_OFFLOADED,
    COUNTER_FIBERS,
    COUNTER_COMMITTED, /* requests that a coordinator has committed */
    COUNTER_BATCHED,   /* the members of committed batches, except the first two of each */
    COUNTERS_COUNT
};
uint64_t internal_counter(const struct node *n, enum internal_counter which);
/* Returns a bit for each enum way that a command has taken since the last call. */
uint32_t internal_take_ways(struct node *n);
/* The node's statistics of one command, and those of all commands that `synod doctor` reads. */
struct internal_calls {
    uint64_t calls, failed, rejected, load, load_errors;
};
struct command;
struct internal_calls internal_calls(struct node *n, const struct command *cmd);
/* Makes a node without a replica relay reads even if it has no load. */
void internal_set_busy(struct node *n);
/* Lets the clients try cuts and relays again at once, although earlier ones have failed. */
void internal_end_back_off(struct node *n);
/* Sets the time for which a command may run on the event loop (node_config.inline_read_ns). */
void internal_set_inline_ns(struct node *n, uint64_t ns);
/* Keeps the node from evaluating the forwarded commands that wait there now, for `ms`. */
void internal_delay_forwarded(struct node *n, uint64_t ms);

#endif
