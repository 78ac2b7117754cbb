/* Decides whether a connection's commands keep their order over several groups (guarantee G6).
 *
 * The connection's own choice, client.own_waiver, overrides its user's rule, and that overrides the
 * cluster's setting. client.waiver is in force. Both are an enum caller_order.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_ROUTER_ORDER_WAIVER_H
#define SYNOD_NODE_ROUTER_ORDER_WAIVER_H

struct caller;
struct client;
struct node;

/* Call it before input is parsed, and after the user or the connection's choice has changed. */
void client_update_order(struct client *c);
[[nodiscard]] bool caller_keeps_order(const struct node *n, const struct caller *who);

#endif
