/* Pipelines of cross-group requests on one connection.
 *
 * A cross-group request is its client's pipeline blocker. If it may be batched, it is passable: the
 * parser goes on for as long as it finds more such requests, and the newest becomes the blocker.
 * Any other command stops the parser until all of them are done (frontend/dispatch.c).
 *
 * A pipelined request runs either in the batch of its predecessor, or after the predecessor is
 * done. The order of the connection is therefore kept.
 *
 * A forwarded pipeline returns if one of its commands turns out to span groups, as after a split.
 * That command then takes the returned ones behind it into such a pipeline of transactions.
 *
 * With the setting ordered-pipelines, commands of one group are promoted to such requests too
 * (frontend/pipeline_order.h). */
#include "node/coordinator/txn_coordinator.h"
#include "node/core/rtt.h"
#include "redis/command/script.h"

#define PIPELINED_MAX      (2 * TXN_BATCH_MEMBERS_MAX) /* unfinished requests of one connection */
#define PROMOTED_BYTES_MAX (256u << 10) /* a leader stores larger arguments at less cost */
#define PROMOTED_WAIT_MAX  (250 * MS)   /* for the queue and the locks */

/* B6: the leaders check watched keys, and cannot see the writes of earlier members. */
bool txn_may_batch(const struct command *cmd, const struct cmd_args *a)
{
    if (cmd->fanout) return false;
    if (cmd->kind != CMD_IS_BATCH) return !cmd->blocks_on && cmd->kind != CMD_IS_ONCE;
    return (!a->v[2].size || MUTANT(batch_watch_joins)) && !script_scans_keyspace(cmd, a);
}

void txn_pipeline_enter(struct transaction *t, bool behind)
{
    t->batching.role = TXN_BATCH_ANY;
    t->batching.pipelined = behind;
    t->r->fanout.passable = t->r->client->requests.count < PIPELINED_MAX;
}

bool txn_pipeline_is_overdue(struct transaction *t)
{
    if (!t->batching.promoted || MUTANT(promoted_keeps_waiting)) return false;
    uint64_t due = t->began_at + PROMOTED_WAIT_MAX + node_txn_allowance(t->node);
    if (t->node->now < due) transaction_tick_at(t, due);
    return t->node->now >= due;
}

/* A promoted request that runs alone is cheaper at its leader, where it also has larger limits. */
static bool gains_from_batch(struct transaction *t)
{
    return t->batching.role == TXN_BATCH_ANY && t->r->charge.args_bytes <= PROMOTED_BYTES_MAX &&
           txn_pipeline_next(t) && !txn_pipeline_is_overdue(t);
}

const struct group *txn_pipeline_demote(struct transaction *t)
{
    struct request *r = t->r;
    if (!t->batching.promoted || !r->client || gains_from_batch(t)) return NULL;
    t->batching.promoted = false;
    return route_keys(t->node, r->command, &r->args, &r->slot);
}

void txn_pipeline_return(struct request *r, const struct group *g, uint64_t deadline)
{
    request_release_parent(r);
    request_reset_attempt(r);
    request_set_deadline(r, deadline);
    r->keyed = true;
    if (r->writes) client_note_write(r->client, g->id);
    client_note_pending_group(r->client, g->id);
    request_start(r, g->id);
}

bool txn_pipeline_may_wake(const struct transaction *t, const struct transaction *member)
{
    if (!member->batching.promoted || MUTANT(ordered_batch_passes_waiter)) return false;
    for (uint32_t i = 0; i < member->items; i++) {
        const struct txn_lock_item *held = transaction_item_of(t, member->item[i].key);
        if (member->item[i].mode == LOCK_EXCLUSIVE && held && t->part[held->part].awaited)
            return true;
    }
    return false;
}

/* Returns true if an earlier request has failed in a way that may close the connection when its
 * reply is due (frontend/client.c). The client would then resend `r` without knowing that it ran.
 */
static bool follows_unsent_failure(const struct client *c, const struct request *r)
{
    for (uint32_t i = 0; i < r->seq - c->replies.seq; i++) {
        const struct request *earlier = client_reply_at(c, i)->request;
        if (earlier && earlier->failure.gave_up) return true;
    }
    return false;
}

/* A transaction that turns out to write nothing leaves its messages with its reply. A later one
 * that writes would overtake them. */
static bool follows_unsent_messages(const struct client *c, const struct request *r)
{
    for (uint32_t i = 0; i < r->seq - c->replies.seq; i++) {
        const struct request *earlier = client_reply_at(c, i)->request;
        if (earlier && earlier->messages.size) return true;
    }
    return false;
}

static bool is_unstarted(const struct queued_reply *entry)
{
    const struct request *r = entry->request;
    if (!r) return !entry->evaluated_command;
    return r->state == REQUEST_WAITING ||
           (r->state == REQUEST_RUNNING && r->fanout.children && !r->fanout.begun);
}

/* Returns true for a command on keys that was sent to a leader, has returned, and may be batched.
 */
static bool is_returned(const struct request *r)
{
    const struct command *cmd = r->command;
    const struct transaction *t = transaction_of(r);
    bool plain = cmd->kind == CMD_IS_BATCH || !(cmd->flags & (CMD_INTERNAL | CMD_GROUP));
    if (!plain || !r->forward.sent_at || !txn_may_batch(cmd, &r->args)) return false;
    if (r->order.publisher.epoch) return false; /* it would wait for all earlier replies */
    if (t)
        return t->batching.role == TXN_BATCH_INELIGIBLE && !t->tries && !t->trace &&
               t->stage != TXN_STAGE_QUEUED;
    return r->keyed && !r->trace.enabled && !r->offload.long_running && !r->staged &&
           !r->frontend.purpose && !r->frontend.no_touch;
}

/* `head` is its client's oldest request. If none of the later ones has started, the returned ones
 * among them keep their order as transactions, and share commits. */
static void adopt_returned(struct transaction *head)
{
    const struct client *c = head->r->client;
    uint32_t first = (uint32_t)(head->r->seq - c->replies.seq) + 1;
    if (!is_returned(head->r) || head->node->config.no_txn_batching ||
        MUTANT(returned_pipeline_not_batched))
        return;
    for (uint32_t i = first; i < c->replies.count; i++)
        if (!is_unstarted(client_reply_at(c, i))) return;
    for (uint32_t i = first, count = 0; i < c->replies.count && count < PIPELINED_MAX; i++) {
        struct request *r = client_reply_at(c, i)->request;
        if (!r) continue;
        if (!is_returned(r)) return;
        r->forward.cross_group = false;
        if (!transaction_of(r)) r->node->hooks.router->cross_group(r);
        head->batching.role = transaction_of(r)->batching.role = TXN_BATCH_ANY;
        transaction_of(r)->batching.pipelined = true;
        count++;
    }
}

bool txn_pipeline_admit(struct transaction *t)
{
    struct node *n = t->node;
    const struct client *c = t->r->client;
    if (c && t->r->order.publisher.epoch && follows_unsent_messages(c, t->r))
        t->r->order.after_replies = true;
    if (transaction_must_wait(t)) return false;
    if (c && !t->tries) {
        request_renew_deadline(t->r, c);
        if (t->deadline < t->r->deadline) t->deadline = t->r->deadline;
        adopt_returned(t);
    }
    if (!t->batching.pipelined || !c) return true;
    if (n->coordinator.stopping || follows_unsent_failure(c, t->r)) return false;
    /* O1 and O3 (frontend/pipeline_order.h) */
    if (c->order.halted || (c->order.enabled && c->replies.seq < t->r->seq)) return false;
    if (!client_can_take_reply(c, t->r) && !MUTANT(batch_ignores_slow_reader)) {
        if (io_conn_backlog(c->conn) > IO_OUT_HIGH) io_conn_request_drained(c->conn);
        return false;
    }
    t->batching.pipelined = false;
    t->start = txn_age(n);
    t->began_at = n->now;
    t->deadline = n->now + REQUEST_DEADLINE;
    return true;
}

struct transaction *txn_pipeline_next(const struct transaction *t)
{
    const struct client *c = t->r->client;
    if (!c) return NULL;
    for (uint32_t i = (uint32_t)(t->r->seq - c->replies.seq) + 1; i < c->replies.count; i++) {
        const struct request *r = client_reply_at(c, i)->request;
        if (!r) continue; /* MULTI, a queued command, or an error */
        struct transaction *next = transaction_of(r);
        return next && next->batching.pipelined && !r->order.after_replies ? next : NULL;
    }
    return NULL;
}

bool txn_pipeline_is_waiting(const struct request *r)
{
    const struct transaction *t = transaction_of(r);
    return t && t->batching.role != TXN_BATCH_INELIGIBLE && t->stage != TXN_STAGE_MEMBER &&
           (t->batching.pipelined || t->stage == TXN_STAGE_QUEUED);
}
