#include "node/router/client_wait.h"
#include "base/assert.h"
#include "node/router/request.h"

void client_stall(struct client *c, enum client_wait reason)
{
    ASSERT(c->wait == CLIENT_WAIT_NONE);
    ASSERT(reason > CLIENT_WAIT_NONE && reason <= CLIENT_WAIT_READ_INDEX);
    c->wait = (uint8_t)reason;
    c->node->clients.postponed_count += client_wait_is_postponement(reason);
}

void client_wait_end(struct client *c)
{
    c->node->clients.postponed_count -= client_wait_is_postponement(c->wait);
    c->wait = CLIENT_WAIT_NONE;
}

void client_resume(struct client *c, enum client_wait reason)
{
    ASSERT(reason != CLIENT_WAIT_NONE && c->wait == reason);
    client_wait_end(c);
    client_update_pause(c);
}

enum client_wait client_wait_reason(const struct client *c)
{
    const struct request *blocker = c->pipeline_blocker;
    if (c->wait) return c->wait;
    if (c->closing) return CLIENT_WAIT_CLOSING;
    if (blocker && !blocker->fanout.passable)
        return blocker->frontend.blocked ? CLIENT_WAIT_BLOCKED : CLIENT_WAIT_ORDER;
    if (c->fenced) return CLIENT_WAIT_ORDER;
    return client_queue_is_full(c) ? CLIENT_WAIT_PIPELINE : CLIENT_WAIT_NONE;
}

const char *client_wait_name(enum client_wait reason)
{
    static const char *const names[] = {
        [CLIENT_WAIT_NONE] = "none",
        [CLIENT_WAIT_PAUSE] = "pause",
        [CLIENT_WAIT_USER_LIMIT] = "user-limit",
        [CLIENT_WAIT_SUBSCRIBERS] = "subscribers",
        [CLIENT_WAIT_MEMORY] = "memory",
        [CLIENT_WAIT_SCRIPT] = "script",
        [CLIENT_WAIT_FUNCTIONS] = "functions",
        [CLIENT_WAIT_EARLY_COMMAND] = "early-command",
        [CLIENT_WAIT_PAYLOAD] = "payload",
        [CLIENT_WAIT_READ_INDEX] = "read-index",
        [CLIENT_WAIT_CLOSING] = "closing",
        [CLIENT_WAIT_BLOCKED] = "blocked",
        [CLIENT_WAIT_ORDER] = "order",
        [CLIENT_WAIT_PIPELINE] = "pipeline",
    };
    return names[reason];
}
