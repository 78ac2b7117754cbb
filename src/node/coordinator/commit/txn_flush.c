/* Gives each FLUSHALL, FLUSHDB and SWAPDB a restore point that has all earlier writes, but not its
 * own (docs/internals/commit-timestamps.md#the-restore-point-of-a-flush). */
#include "node/coordinator/commit/txn_commit.h"
#include "node/core/event_log.h"
#include "redis/command/follow.h"
#include "shard/entry.h"

void transaction_note_flush(struct transaction *t, const struct view *v)
{
    if (!(v->cleared_dbs | v->swapped_dbs) || t->r->caller.follow_epoch == FOLLOW_STANDBY) return;
    t->flush = (struct txn_flush){v->cleared_dbs, v->swapped_dbs,
                                  commit_ts_ms(t->node->commit_clock.latest)};
}

bool transaction_pass_restore_point(struct transaction *t)
{
    struct node *n = t->node;
    return !t->flush.point_ms ||
           commit_clock_pass(&n->commit_clock, t->flush.point_ms, node_trusted_ms(n), n->now);
}

void transaction_record_flush(const struct transaction *t, uint8_t outcome)
{
    if (!(t->flush.flushed_dbs | t->flush.swapped_dbs) || outcome == TXN_ABORTED) return;
    const struct client *c = t->r->client;
    struct flush_event e = {FLUSH_CLEAR,
                            t->flush.flushed_dbs,
                            t->flush.point_ms,
                            .is_certain = outcome == TXN_COMMITTED,
                            .user_id = t->r->caller.user_id,
                            .address = c && c->conn ? c->conn->peer : NULL};
    if (e.dbs) event_log_flush(t->node, &e);
    e.kind = FLUSH_SWAP;
    e.dbs = t->flush.swapped_dbs;
    if (e.dbs) event_log_flush(t->node, &e);
}
