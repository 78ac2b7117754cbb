/* Transactions that a group's leader coordinates for a script of that group, so that the script can
 * pause (txn_script.c). The request may have been forwarded by another node.
 *
 * The request keeps its place in its client's order, so pipelined commands cannot overtake it, and
 * its locks and rows need no network. That order covers one group and one leader term. The
 * transaction therefore returns the request to the router if the script needs another group or the
 * term has ended. The router also handles reply credit and unknown outcomes, as for any command. */
#include "node/coordinator/txn_coordinator.h"

/* The forwarding node must learn of a timeout before its own deadline passes. */
#define FORWARDED_MARGIN (1000 * MS)

void txn_from_leader(struct request *r)
{
    struct node *n = r->node;
    struct group *g = n->group[r->group];
    if (!r->offload.age) r->offload.age = r->lock.claim ? r->lock.claim->request.start : txn_age(n);
    lock_order_leave(&r->lock.claim);
    if (MUTANT(MUTANT_SCRIPT_OVERTAKEN)) order_advance(r);
    list_remove(&r->link);
    r->state = REQUEST_RUNNING;
    request_claim_parent(r);
    struct transaction *t = transaction_new(n, r);
    t->start = r->offload.age;
    t->deadline = r->deadline - (r->origin.node ? FORWARDED_MARGIN : 0);
    t->eval.long_running = true;
    t->eval.at_leader = (struct txn_at_leader){g, g->term};
}

bool transaction_leader_is_unchanged(const struct transaction *t)
{
    const struct txn_at_leader *l = &t->eval.at_leader;
    return !l->group || (l->group->term == l->term && group_serves(l->group));
}

/* Detaches the request, and releases the locks if the transaction can still be aborted. */
static struct request *give_back(struct transaction *t)
{
    struct request *r = t->r;
    transaction_script_end(t);
    t->r = NULL;
    r->owner_timer = NULL;
    request_release_parent(r);
    request_wait(r, t->eval.at_leader.group);
    return r;
}

static void abandon(struct transaction *t)
{
    if (t->machine.count)
        transaction_event(t, TXN_EV_REJECTED, 0);
    else
        t->over = true;
}

void transaction_leave_group(struct transaction *t)
{
    struct request *r = give_back(t);
    abandon(t);
    request_become_cross_group(r);
}

bool transaction_may_begin_at_leader(struct transaction *t)
{
    struct group *g = t->eval.at_leader.group;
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
    size_t size = t->reply.size + v->messages.size;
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
