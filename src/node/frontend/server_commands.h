/* What the files of commands that a node answers by itself share: server_commands.c, client_admin.c
 * (CLIENT), config.c (CONFIG). */
#ifndef SYNOD_NODE_FRONTEND_SERVER_COMMANDS_H
#define SYNOD_NODE_FRONTEND_SERVER_COMMANDS_H

#include "base/assert.h"
#include "node/frontend/frontend.h"

struct local_context {
    struct client *c;
    struct node *n;
    const struct command *cmd;
    const struct cmd_args *a;
    struct reply *out;
    const struct local_handler *handler;
};

static inline bool arg_is(const struct local_context *l, uint32_t i, const char *word)
{
    return i < l->a->count && bytes_equal_nocase(l->a->v[i], word);
}

static inline void copy_to_string(char *to, size_t size, struct bytes from)
{
    ASSERT(from.size < size);
    if (from.size) memcpy(to, from.data, from.size);
    to[from.size] = 0;
}

/* A name that CLIENT LIST can print: no spaces, no control characters. */
static inline bool name_is_printable(struct bytes s)
{
    for (size_t i = 0; i < s.size; i++)
        if (s.data[i] < '!' || s.data[i] > '~') return false;
    return true;
}

typedef void local_fn(struct local_context *l);

/* Who answers a row of the command table that is CMD_LOCAL. A list ends with {0}. */
struct local_handler {
    const char *name; /* in full: "client|id" */
    local_fn *fn;
    int variant;      /* for a function that serves several rows, */
    const char *text; /* ... or this */
};
extern const struct local_handler acl_handlers[], audit_handlers[], client_handlers[],
    cluster_handlers[], config_handlers[], job_handlers[], shutdown_handlers[], pubsub_handlers[],
    snapshot_handlers[], tracking_handlers[];

/* Answers by what the map's keeper says to these words, once all nodes have it (cluster_config.c).
 */
void cluster_config_change(struct local_context *l, struct bytes *args, uint32_t count);

void acl_set_default_password(struct local_context *l,
                              struct bytes password); /* of `default`; empty: none */

#endif
