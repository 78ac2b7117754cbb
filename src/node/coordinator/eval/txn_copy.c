/* Copies a large value to another slot (redis/internal/staged_copy.h). Batches of rows are read
 * from one leader and staged at the other, one after another. The two-phase commit state machine
 * sees the whole copy as one long evaluation. */
#include "node/coordinator/commit/txn_commit.h"
#include "node/coordinator/commit/txn_plan.h"
#include "node/coordinator/eval/txn_eval.h"
#include "redis/internal/staged_copy.h"

#define TRIES_MAX 3 /* only this many attempts have their deadline extended */
/* leaders drop the locks of a transaction that sends no requests */
#define KEEPALIVE_EVERY (3000 * MS)

/* Returns false if the transaction has already ended, or if this reply ends it. */
static bool may_continue(struct transaction *t, struct parsed_reply result)
{
    if (t->stage == TXN_STAGE_OVER || t->machine.phase != TXN_EVALUATING || !t->r) return false;
    if (!result.failure) return true;
    if (failure_is_transient(result.failure) || result.failure == FAILURE_TXNLOST ||
        reply_is_unknown(result)) {
        txn_eval_report(t, TXN_EVAL_RETRY);
        return false;
    }
    struct reply out = transaction_clear_reply(t);
    reply_relay(&out, result.failure, result.bytes);
    txn_eval_report(t, TXN_EVAL_REJECTED);
    return false;
}

static void on_reply(void *ctx, struct parsed_reply result)
{
    struct transaction *t = ctx;
    (void)result;
    t->in_flight--;
    transaction_free_if_over(t);
}

static void on_rows_read(void *ctx, struct parsed_reply result);

static void read_next(struct transaction *t)
{
    uint64_t now = t->node->now;
    if (t->tries < TRIES_MAX) request_note_turn(t->r);
    if (now >= t->interactive.keepalive_at) {
        t->interactive.keepalive_at = now + KEEPALIVE_EVERY;
        for (uint32_t i = 0; i < t->parts; i++)
            transaction_read(t, i, (struct bytes){0}, (struct bytes){0}, on_reply);
    }
    transaction_read(t, t->copy.from, buf_bytes(&t->copy.lo), buf_bytes(&t->copy.hi), on_rows_read);
}

static void rewrite(struct buf *b, struct bytes s)
{
    buf_clear(b);
    buf_append_bytes(b, s);
}

static void finish(struct transaction *t)
{
    SCOPED_BUF row = {0};
    remote_rows_encode_one(buf_bytes(&t->copy.row), buf_bytes(&t->copy.staged), &row);
    struct reader r = reader_of(buf_bytes(&row));
    (void)remote_rows_add(t->rows, &r, true);
    transaction_evaluate(t);
}

static void on_rows_staged(void *ctx, struct parsed_reply result)
{
    struct transaction *t = ctx;
    if (may_continue(t, result)) {
        rewrite(&t->copy.staged, result.bytes);
        /* Without its marker, the next batch would begin another copy. */
        if (result.bytes.size != KEYS_EXPIRY_HEAD + 8)
            txn_eval_report(t, TXN_EVAL_RETRY);
        else if (bytes_equal(buf_bytes(&t->copy.lo), buf_bytes(&t->copy.hi)))
            finish(t);
        else
            read_next(t);
    }
    on_reply(t, result);
}

static void on_rows_read(void *ctx, struct parsed_reply result)
{
    struct transaction *t = ctx;
    if (may_continue(t, result)) {
        const struct txn_participant *to = &t->part[t->copy.to];
        struct reader r = reader_of(result.bytes);
        SCOPED_BUF b = {0};
        (void)reader_take(&r, 24); /* skip the header of the LOCK reply */
        txn_put_id(&b, t->id);
        buf_u64(&b, to->token);
        struct bytes arg[] = {{b.data, 16},
                              {b.data + 16, 8},
                              keys_suffix(buf_bytes(&t->copy.row), STAGED_COPY_HEAD),
                              buf_bytes(&t->copy.staged),
                              {r.at, reader_remaining(&r)}};
        (void)reader_blob(&r);
        rewrite(&t->copy.lo, reader_blob(&r)); /* the end of this batch is the start of the next */
        t->in_flight++;
        router_send_args(t->node, to->group, "synod|stage", arg, 5, on_rows_staged, t);
    }
    on_reply(t, result);
}

void transaction_copy(struct transaction *t, struct bytes row)
{
    const uint8_t *prefix = row.data + 3;
    t->copy.from = transaction_part_of_slot(t, be16_get(prefix));
    t->copy.to = transaction_part_of_slot(t, be16_get(row.data));
    if (t->copy.from == t->parts || t->copy.to == t->parts)
        return txn_eval_report(t, TXN_EVAL_RETRY); /* the cluster map has changed */
    rewrite(&t->copy.row, row);
    rewrite(&t->copy.lo, bytes_of(prefix, KEYS_SUB_HEAD));
    keys_sub(&t->copy.hi, be16_get(prefix), be64_get(prefix + 3) + 1, (struct bytes){0});
    buf_clear(&t->copy.staged);
    read_next(t);
}
