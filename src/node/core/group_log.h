/* Log lines about single groups, summarized when many groups change at once.
 *
 * In each window of one second, the first GROUP_LOG_LINES_MAX events of a kind are logged with the
 * kind's severity. Further events of that kind are logged at DEBUG and counted, and one line at the
 * end of the window reports the count. Threading: event loop only. */
#ifndef SYNOD_NODE_CORE_GROUP_LOG_H
#define SYNOD_NODE_CORE_GROUP_LOG_H

#include "node/node.h"

#define GROUP_LOG_LINES_MAX 16

enum group_event {
    GROUP_EVENT_CAMPAIGN,
    GROUP_EVENT_ELECTED,
    GROUP_EVENT_HANDOVER,
    GROUP_EVENT_STEPPED_DOWN,
    GROUP_EVENT_NEW_LEADER,
    GROUP_EVENT_UNAVAILABLE,
    GROUP_EVENT_AVAILABLE,
    GROUP_EVENT_MOVE,
    GROUP_EVENT_RESIZE, /* a split or a merge */
    GROUP_EVENT_DROPPED,
    GROUP_EVENT_TRANSFER, /* the start, progress or end of a snapshot transfer */
    GROUP_EVENT_TRANSFER_FAILED,
    GROUP_EVENTS
};

struct group_log {
    uint64_t window_end; /* node time in ns; 0: no window is open */
    uint32_t events[GROUP_EVENTS];
    uint32_t led_by[NODE_POSITIONS + 1]; /* by position: summarized GROUP_EVENT_NEW_LEADER events */
};

/* Writes a line about one replication group to the server log: "group ID: " and the formatted text.
 * Returns false if too many similar events occurred in this second, so that this one is only
 * counted in a summary line. */
bool group_log(struct node *n, uint32_t group, enum group_event event, const char *format, ...)
    __attribute__((format(printf, 4, 5)));
void group_log_tick(struct node *n);  /* writes the summaries once the window has ended */
void group_log_flush(struct node *n); /* writes the summaries now */

#endif
