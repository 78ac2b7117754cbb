/* Gives each FLUSHALL and FLUSHDB a restore point that has all earlier writes but not the flush
 * (docs/internals/commit-timestamps.md#the-restore-point-of-a-flush). */
#include "node/coordinator/commit/txn_commit.h"
#include "node/core/event_log.h"
#include "redis/command/follow.h"
#include "shard/entry.h"

void transaction_note_flush(struct transaction *t, const struct view *v)
{
    if (!v->cleared_dbs || t->r->caller.follow_epoch == FOLLOW_STANDBY) return;
    t->flush = (struct txn_flush){v->cleared_dbs, commit_ts_ms(t->node->commit_clock.latest)};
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
    if (!t->flush.dbs || outcome == TXN_ABORTED) return;
    const struct client *c = t->r->client;
    event_log_flush(t->node, &(struct flush_event){.dbs = t->flush.dbs,
                                                   .point_ms = t->flush.point_ms,
                                                   .is_certain = outcome == TXN_COMMITTED,
                                                   .user_id = t->r->caller.user_id,
                                                   .address = c && c->conn ? c->conn->peer : NULL});
}
