/* What a node asks of its own, for tests that are clients otherwise (both know a struct client). */
#ifndef SYNOD_TESTS_NODE_NODE_ASKS_H
#define SYNOD_TESTS_NODE_NODE_ASKS_H

#include "node/node.h"
#include "redis/command/command.h"
#include "redis/protocol/reply_parse.h"
#include "shard/lock_table.h"

typedef void node_asked(void *ctx, struct parsed_reply got);
/* call_ask of group 0, txn_run. */
void asks_ask(struct node *n, const char *name, const struct cmd_args *a, node_asked *done,
              void *ctx);
void asks_run(struct node *n, const char *name, const struct cmd_args *a, node_asked *done,
              void *ctx);
/* How many rows of any kind a replica here has. */
uint64_t asks_rows(const struct node *n, uint32_t group);
/* Of a transaction that this node might coordinate. */
struct txn_id asks_txn_id(const struct node *n, uint64_t seq);

/* The leadership goes to that node now, however young it is. */
void asks_hand_over(struct node *n, uint32_t group, uint16_t to);
/* In this life: the test plays the owner. */
void asks_own_no_jobs(struct node *n);
/* The number of states that the node has pinned for snapshots. */
uint32_t asks_pins(const struct node *n);
uint64_t asks_next_look(const struct node *n, uint32_t group);

#endif
