/* A group's leader coordinates a transaction for a script of that group, so that the script can
 * pause. The request may have been forwarded by another node.
 *
 * The request keeps its place in its client's order, so pipelined commands cannot overtake it, and
 * its locks and rows need no network. That order covers one group and one leader term. The
 * transaction therefore returns the request to the router if the script needs another group or the
 * term has ended. The router also handles reply credit and unknown outcomes, as for any command. */
#include "node/coordinator/txn_coordinator.h"

void txn_from_leader(struct request *r)
{
    struct node *n = r->node;
    struct group *g = group_of(n, r->group);
    if (!r->offload.age) r->offload.age = r->lock.claim ? r->lock.claim->request.start : txn_age(n);
    lock_order_leave(&r->lock.claim);
    list_remove(&r->link);
    request_set_state(r, REQUEST_RUNNING);
    request_claim_parent(r);
    struct transaction *t = transaction_new(n, TXN_KIND_LEADER_SCRIPT, r);
    t->start = r->offload.age;
    t->eval.long_running = true;
    t->at_leader = (struct txn_at_leader){g, g->term};
}

/* Detaches the request, and releases the locks if the transaction can still be aborted. */
static struct request *give_back(struct transaction *t)
{
    ASSERT(t->kind == TXN_KIND_LEADER_SCRIPT && t->stage == TXN_STAGE_RUNNING);
    transaction_script_end(t);
    struct request *r = transaction_take_request(t);
    request_release_parent(r);
    request_wait(r, t->at_leader.group);
    return r;
}

static void abandon(struct transaction *t)
{
    if (t->machine.count)
        transaction_event(t, TXN_EV_REJECTED, 0);
    else
        transaction_set_stage(t, TXN_STAGE_OVER);
}

void transaction_leave_group(struct transaction *t)
{
    struct request *r = give_back(t);
    abandon(t);
    request_become_cross_group(r);
}

bool transaction_may_begin_at_leader(struct transaction *t)
{
    struct group *g = t->at_leader.group;
    if (!transaction_leader_is_unchanged(t)) {
        (void)give_back(t);
        abandon(t);
        group_signal(g, WAIT_ANY_REASON);
    } else if (t->parts != 1 || t->part[0].group != g->id) {
        transaction_leave_group(t);
    }
    return t->r;
}

bool transaction_reply_has_credit(struct transaction *t, const struct view *v)
{
    /* This node publishes the messages of a write itself. Only tracked keys join that reply. */
    bool has_messages = !view_wrote(v) || v->reports_reads;
    size_t size = t->reply.size + (has_messages ? v->messages.size : 0);
    if (size > REPLY_MAX) size = REPLY_MAX;
    if (size <= credit_available(t->r)) return true;
    struct request *r = give_back(t);
    abandon(t);
    t->node->replicas.reply_bytes_needed = size;
    credit_request(r);
    return false;
}

void transaction_unknown_at_leader(struct transaction *t)
{
    request_fail(give_back(t), WIRE_UNKNOWN);
}
