/* Pipelines of cross-group requests on one connection.
 *
 * A cross-group request holds its client's parser. If it may be batched, further such requests may
 * pass it (rule A1 in txn/order.h).
 *
 * A pipelined request runs either in the batch of its predecessor, or after the predecessor is
 * done. The order of the connection is therefore kept.
 *
 * A forwarded pipeline returns if one of its commands turns out to span groups, as after a split.
 * That command then takes the returned ones behind it into such a pipeline of transactions.
 *
 * Commands of one group are promoted to such requests too, if they would otherwise wait for each
 * other (order_prefers_batch). */
#include "node/coordinator/batch/txn_batch.h"
#include "node/coordinator/state/transaction.h"
#include "node/core/rtt.h"
#include "redis/command/script.h"
#include "redis/command/blocking.h"

#define PIPELINED_MAX      (2 * TXN_BATCH_MEMBERS_MAX) /* unfinished requests of one connection */
#define PROMOTED_BYTES_MAX (256u << 10) /* a leader stores larger arguments at less cost */
#define PROMOTED_WAIT_MAX  (250 * MS)   /* for the queue and the locks */

bool txn_may_batch(const struct command *cmd, const struct cmd_args *a)
{
    struct cmd_args request;
    cmd = idempotency_unwrap(cmd, a, &request);
    if (cmd->kind == CMD_IS_BATCH) return !script_scans_keyspace(cmd, &request);
    return !cmd->fanout && !blocking_timeout(cmd, &request, &(uint64_t){0});
}

void txn_pipeline_enter(struct transaction *t, bool behind)
{
    struct client *c = t->r->client;
    t->batching.role = TXN_BATCH_ANY;
    t->batching.pipelined = behind;
    if (t->r->writes) c->requests.batched_writes_end = t->r->seq + 1;
    if (c->requests.count < PIPELINED_MAX)
        order_let_pass(&c->order, ORDER_BATCHABLE | ORDER_OWN_STATE | ORDER_PUBLISH);
}

bool txn_pipeline_is_overdue(struct transaction *t)
{
    if (!t->promoted) return false;
    uint64_t due = t->began_at + PROMOTED_WAIT_MAX + node_txn_allowance(t->node);
    if (t->node->now < due) transaction_tick_at(t, due);
    return t->node->now >= due;
}

/* A promoted request that runs alone is cheaper at its leader, where it also has larger limits. */
static bool gains_from_batch(struct transaction *t)
{
    return t->batching.role >= TXN_BATCH_RELATED && t->r->charge.args_bytes <= PROMOTED_BYTES_MAX &&
           txn_pipeline_next(t) && !txn_pipeline_is_overdue(t);
}

const struct group *txn_pipeline_demote(struct transaction *t)
{
    struct request *r = t->r;
    if (!t->promoted || !r->client || gains_from_batch(t)) return NULL;
    t->promoted = false;
    return route_keys(t->node, r->command, &r->args, &r->slot);
}

void txn_pipeline_return(struct request *r, const struct group *g)
{
    request_release_parent(r);
    request_reset_attempt(r);
    r->keyed = true;
    if (r->writes) client_note_write(r->client, g->id);
    client_note_pending_group(r->client, g->id);
    request_start(r, g->id);
}

/* Returns true for a command on keys that was sent to a leader, has returned, and may be batched.
 */
static bool is_returned(const struct request *r)
{
    const struct command *cmd = r->command;
    const struct transaction *t = transaction_of(r);
    bool plain = cmd->flags & CMD_WRAPPER || !(cmd->flags & (CMD_INTERNAL | CMD_GROUP));
    if (!plain || !order_was_sent(&r->client->order, r->seq) || !txn_may_batch(cmd, &r->args))
        return false;
    if (r->failure.maybe_executed) return false; /* rule Q3 must see it */
    if (t)
        return t->batching.role == TXN_BATCH_INELIGIBLE && !t->tries && !t->trace &&
               t->stage != TXN_STAGE_QUEUED;
    return r->keyed && !r->trace.enabled && !r->offload.long_running && !r->staged &&
           !r->frontend.purpose;
}

/* `head` is its client's oldest request. If none of the later ones has started, the returned ones
 * among them keep their order as transactions, and share commits. */
static void adopt_returned(struct transaction *head)
{
    const struct client *c = head->r->client;
    if (!is_returned(head->r) || head->node->config.no_txn_batching ||
        order_was_passed(&c->order, head->r->seq))
        return;
    uint64_t seq = head->r->seq;
    for (uint32_t i = 0; i < PIPELINED_MAX && order_next_unfinished(&c->order, &seq); i++) {
        struct request *r = client_request_at(c, seq);
        if (!is_returned(r)) return;
        if (!transaction_of(r)) r->node->hooks.router->cross_group(r);
        head->batching.role = transaction_of(r)->batching.role = TXN_BATCH_ANY;
        transaction_of(r)->batching.pipelined = true;
    }
}

bool txn_pipeline_admit(struct transaction *t)
{
    struct node *n = t->node;
    const struct client *c = t->r->client;
    if (request_turn(t->r) == ORDER_WAIT) return false;
    if (c && !t->tries) adopt_returned(t);
    if (!t->batching.pipelined || !c) return true;
    if (n->coordinator.stopping) return false;
    if (!client_can_take_reply(c, t->r)) {
        if (io_conn_backlog(c->conn) > IO_OUT_HIGH) io_conn_request_drained(c->conn);
        return false;
    }
    t->batching.pipelined = false;
    t->start = txn_age(n);
    t->began_at = n->now;
    request_note_turn(t->r);
    return true;
}

struct transaction *txn_pipeline_next(const struct transaction *t)
{
    const struct client *c = t->r->client;
    uint64_t seq = t->r->seq;
    if (!c || !order_next_in_batch(&c->order, &seq)) return NULL;
    struct transaction *next = transaction_of(client_request_at(c, seq));
    return next && next->batching.pipelined ? next : NULL;
}

bool txn_pipeline_is_waiting(const struct request *r)
{
    const struct transaction *t = transaction_of(r);
    return t && t->batching.role != TXN_BATCH_INELIGIBLE && t->stage != TXN_STAGE_MEMBER &&
           (t->batching.pipelined || t->stage == TXN_STAGE_QUEUED);
}
