/* Tracks a group's prepared transactions on a follower. A transaction may be reported as committed
 * before its writes are applied here, and a follower read (READONLY) must not miss them. The set is
 * maintained from the first follower read until the replica becomes leader or is reopened. */
#include "node/replica/replica.h"
#include "redis/internal/participant.h"

/* After a transaction record, the WAL writes without a batching delay for this long, because each
 * WAL write extends the time that the transaction's keys stay locked. */
#define HURRY_FOR (50 * MS)

static void prepared_put(void *ctx, struct bytes key, struct bytes value)
{
    struct group *g = ctx;
    struct txn_record r;
    struct txn_id id;
    if (txn_row_id(key, &id) && txn_record_get(value, &r) && r.state == TXN_PREPARED)
        (void)locks_restore(&g->follower.prepared, id, r.start, LOCK_PREPARED, r.items, value,
                            g->node->now);
}

void txn_row_applied(void *ctx, struct shard *s, struct bytes key, struct bytes value, bool deleted)
{
    struct group *g = ctx;
    struct txn_id id;
    (void)s;
    if (g->node->wal)
        wal_suspend_batching(g->node->wal, g->node->now + HURRY_FOR); /* NULL during WAL replay */
    if (!g->follower.prepared_known || !txn_row_id(key, &id)) return;
    struct lock_owner *o = locks_find(&g->follower.prepared, id);
    if (o) locks_drop(&g->follower.prepared, o);
    if (!deleted) prepared_put(g, key, value);
}

void txn_prepared_reset(struct group *g)
{
    locks_clear(&g->follower.prepared);
    g->follower.prepared_known = false;
}

const struct lock_table *txn_prepared_at_follower(struct group *g)
{
    if (!g->follower.prepared_known && !shard_txns_each(g->shard, prepared_put, g)) {
        txn_prepared_reset(g);
        return NULL;
    }
    g->follower.prepared_known = true;
    return &g->follower.prepared;
}

bool txn_allows_follower_read(struct group *g, const struct command *cmd, const struct cmd_args *a,
                              uint8_t db)
{
    if (!txn_prepared_at_follower(g)) return false;
    if (cmd->flags & CMD_SCANS_KEYSPACE)
        return !locks_any_committing_by(&g->follower.prepared, 1ull << db, UINT64_MAX);
    return txn_admits(&g->node->identity.colocation, &g->follower.prepared, cmd, a, db,
                      g->node->now);
}
