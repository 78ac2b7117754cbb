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

/* Skipping to the next millisecond would let a loop of flushes drive the clock ahead. */
bool transaction_pass_restore_point(struct transaction *t)
{
    struct node *n = t->node;
    if (!t->flush.point_ms) return true;
    if (commit_clock_now_ms(&n->commit_clock, node_trusted_ms(n), n->now) <= t->flush.point_ms)
        return false;
    commit_clock_observe(&n->commit_clock, commit_ts_first(t->flush.point_ms + 1), n->now);
    return true;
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
    if (e.dbs) (void)event_log_flush(t->node, &e);
    e.kind = FLUSH_SWAP;
    e.dbs = t->flush.swapped_dbs;
    if (e.dbs) (void)event_log_flush(t->node, &e);
}
