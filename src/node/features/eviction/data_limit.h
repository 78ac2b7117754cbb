/* Enforces maxmemory, the limit on live bytes (shard/key_counts.h), across all groups and nodes.
 * docs/internals/eviction.md explains the design.
 *
 * A database with a limit of its own is a *pool*, and all other databases share one more pool.
 * While any limit or policy is set, each node works in rounds of 10 ms. In a round, the node:
 *
 * 1. sends the live bytes of the groups that it leads to the other nodes, in a USAGE frame;
 * 2. adds up each pool from its own groups and the others' latest reports;
 * 3. tells each of its groups to evict a proportional part of any excess
 * (features/eviction/evict.h);
 * 4. grants its writers a part of the space up to 6% above the limit. Writers that use up this
 *    allowance wait for the next round, so they cannot outrun eviction.
 *
 * A pool is *full* if it exceeds its limit and has nothing to evict. Commands that add data to it
 * are then rejected.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_GROUPS_DATA_LIMIT_H
#define SYNOD_NODE_GROUPS_DATA_LIMIT_H

#include "node/core/setting_table.h"
#include "node/replica/group.h"

/* The limit that applies to one database. */
struct data_limit_info {
    uint64_t limit_bytes; /* 0: there is no limit */
    uint64_t used_bytes;  /* of all databases that share the limit, as far as this node knows */
    enum eviction_policy policy;
};

void data_limit_init(struct node *n); /* The node's clock and random generator must be ready. */
void data_limit_free(struct node *n);
/* Runs a round if one is due or the settings have changed. Call it in each loop iteration. */
void data_limit_turn(struct node *n);
/* Charges the effects of an evaluation at the leader of `g` to their pools. */
void data_limit_charge(struct group *g, struct bytes effects);
/* Handles a USAGE frame. Returns false if it is malformed. */
bool data_limit_on_frame(struct node *n, struct bytes payload);
struct data_limit_info data_limit_of(struct node *n, uint8_t db);

/* Returns true if a command in database `db` must wait until eviction has made room. The steps of a
 * transaction never wait, because its locks may be what stops eviction. Its coordinator waits
 * before it takes them. */
static inline bool data_limit_delays(const struct node *n, const struct command *cmd, uint8_t db)
{
    return n->replicas.limits.throttled_dbs >> db & 1 &&
           (cmd->flags & (CMD_DENYOOM | CMD_SYSTEM | CMD_GROUP)) == CMD_DENYOOM;
}
/* The same for a coordinator, but returns true if the command may start. It then uses up `bytes` of
 * this node's allowance, because its writes will reach the counts only when it commits. */
bool data_limit_admit(struct node *n, const struct command *cmd, uint8_t db, size_t bytes);

#endif
