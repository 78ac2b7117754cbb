/* The table through which the frontend reaches the reports (node/report/report.h), which are a
 * layer above it. All hooks are required. Threading: event loop only. */
#ifndef SYNOD_NODE_FRONTEND_REPORT_HOOKS_H
#define SYNOD_NODE_FRONTEND_REPORT_HOOKS_H

#include "node/frontend/client_bus.h"

struct report_hooks {
    const struct local_handler *commands; /* such as INFO; ends with {0} */
    const struct gather_report *gather;   /* ends with {0} */
    /* The call by which another lane of this host requests this lane's INFO or metrics. */
    const struct client_call_type *lane_call;

    /* Appends the page /metrics of this node. */
    void (*put_metrics)(struct node *n, struct buf *out);
    /* On a host with several lanes, the first hook starts a call (client_bus_ask), and the second
     * one appends the page for the text of its result. */
    struct client_call *(*ask_lanes_for_metrics)(struct node *n);
    void (*put_lane_metrics)(struct bytes result, struct buf *out);
};

#endif
