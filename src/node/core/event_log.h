/* The recent events of the cluster as this node saw them, for SYNOD EVENTS. The node keeps the last
 * EVENT_LOG_ENTRIES in memory, so they are available without a majority and lost at a restart.
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CORE_EVENT_LOG_H
#define SYNOD_NODE_CORE_EVENT_LOG_H

#include "node/node.h"
#include "redis/protocol/reply.h"

#define EVENT_LOG_ENTRIES 256

/* Records an event. `kind` is a static string. `group` and `node` are ids, or -1 if the event
 * concerns no single group or node. A long text is shortened. */
void event_log_add(struct node *n, const char *kind, int64_t group, int64_t node,
                   const char *format, ...) __attribute__((format(printf, 5, 6)));
/* Writes the events whose id is above `after`, oldest first. Ids start at 1. */
void event_log_reply(const struct node *n, uint64_t after, struct reply *out);
void event_log_free(struct node *n);

#endif
