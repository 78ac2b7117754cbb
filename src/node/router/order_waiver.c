#include "node/router/order_waiver.h"

#include "node/core/settings.h"
#include "node/router/request.h"

/* A migration orders its writes itself (guarantee G28). */
bool caller_keeps_order(const struct node *n, const struct caller *who)
{
    return !who->follow_epoch && (who->order ? who->order == CALLER_ORDER_KEPT
                                             : setting_number(n, SETTING_ORDERED_PIPELINES));
}

void client_update_order(struct client *c)
{
    const struct node *n = c->node;
    struct caller next = client_caller(c);
    next.order = c->own_waiver;
    if (!next.order && c->user->waives_order &&
        n->ring.cluster_version >= CALLER_ORDER_CLUSTER_VERSION)
        next.order = CALLER_ORDER_WAIVED;
    bool keeps_order = caller_keeps_order(n, &next);
    /* The commands that were sent before a waiver keep their order. */
    if (keeps_order || !c->order.strict || !c->replies.count) {
        c->waiver = next.order;
        c->order.strict = keeps_order;
    }
    c->order.sharded = c->order.strict && n->group_count > 1;
}
