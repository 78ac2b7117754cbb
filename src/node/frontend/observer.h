/* The hooks of a feature that observes this node's clients (struct feature, core/feature.h). They
 * run on the path of every command, so they should only count or sample. They must not reply to the
 * client or close it.
 *
 * All hooks are required. Threading: event loop only. */
#ifndef SYNOD_NODE_FRONTEND_OBSERVER_H
#define SYNOD_NODE_FRONTEND_OBSERVER_H

#include "node/frontend/frontend.h"

struct client_observer {
    /* Called for an admitted command, without its wrapper, before it runs or is queued for EXEC. */
    void (*command)(struct client *c, const struct command *cmd, const struct cmd_args *a);
    /* Called when the reply to a known command is sent, `duration_us` after the command arrived. */
    void (*reply)(struct client *c, const struct queued_reply *a, uint64_t duration_us,
                  bool failed);
    /* Called before a client is freed. */
    void (*disconnect)(struct client *c);
    /* Called when a connection is rejected at the limit of user `u`, or at maxclients if `u` is
     * NULL. */
    void (*rejection)(struct node *n, const struct user *u);
    /* Called when a client is disconnected because it has not read `unread_bytes` of output. */
    void (*dropped_reader)(struct client *c, size_t unread_bytes);
};

/* Calls one hook of all observers of node `n`. */
#define OBSERVERS_CALL(n, hook, ...)                                                               \
    for (const struct client_observer *const *observer = (n)->hooks.observers; *observer;          \
         observer++)                                                                               \
    (*observer)->hook(__VA_ARGS__)

#endif
