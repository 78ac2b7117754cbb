/* Shared definitions for the handlers of local commands (CMD_LOCAL), which a node handles itself
 * instead of evaluating them at a group's leader. The handlers are in server_commands.c and in one
 * file per large family, such as client_admin.c (CLIENT) and config.c (CONFIG). They run on the
 * event loop. */
#ifndef SYNOD_NODE_FRONTEND_SERVER_COMMANDS_H
#define SYNOD_NODE_FRONTEND_SERVER_COMMANDS_H

#include "base/assert.h"
#include "node/frontend/frontend.h"
#include "redis/command/follow.h"

/* The context passed to the handler of a command that the client's node runs itself, such as CLIENT
 * or CONFIG: the client, the command, its arguments and the reply buffer. */
struct local_context {
    struct client *c;
    struct node *n;
    const struct command *cmd;
    const struct cmd_args *a;
    struct reply *out;
    const struct local_handler *handler;
};

/* Returns true if the command has an argument at index `i` that equals `word`, ignoring case. */
static inline bool arg_is(const struct local_context *l, uint32_t i, const char *word)
{
    return i < l->a->count && bytes_equal_nocase(l->a->v[i], word);
}

/* Returns true if the handler may reply later. Inside MULTI or a script, it must reply at once. */
static inline bool local_may_wait(const struct local_context *l)
{
    return l->out->out == &l->c->replies.buf;
}

/* Copies the bytes `from` into the buffer `to` of `size` bytes as a NUL-terminated string. The
 * bytes and the NUL must fit. */
static inline void copy_to_string(char *to, size_t size, struct bytes from)
{
    ASSERT(from.size < size);
    if (from.size) memcpy(to, from.data, from.size);
    to[from.size] = 0;
}

typedef void local_fn(struct local_context *l);

/* Maps the name of a command that a node runs itself, such as CLIENT ID, to the function that
 * handles it. An array of these ends with {0}. */
struct local_handler {
    const char *name; /* full name of the command, such as "client|id" */
    local_fn *fn;
    int variant;      /* selects the behaviour of a function that handles several commands */
    const char *text; /* a text for such a function, such as its error message */
};
extern const struct local_handler acl_handlers[], monitor_handlers[], client_handlers[],
    cluster_handlers[], config_handlers[], shutdown_handlers[], pubsub_handlers[],
    hotkeys_handlers[], command_log_handlers[], tracking_handlers[], gather_handlers[],
    follow_handlers[], digest_handlers[];

local_fn local_config_set; /* CONFIG SET */

/* Returns the highest follow epoch (redis/command/follow.h) of this node's replicas. The result may
 * be out of date, so it serves only for reports and early errors. */
uint32_t follow_local_epoch(const struct node *n);
/* Converts the client's SYNOD FOLLOW ADVANCE or NOTE in `a` to the internal command, whose
 * arguments it stores in `step`. Returns NULL after writing an error. */
const struct command *follow_resolve(const struct client *c, const struct cmd_args *a,
                                     struct follow_step *step, struct reply *out);

/* Writes the latest `count` entries of a command log, newest first, as SLOWLOG GET does. */
void command_log_reply(const struct node *n, enum command_log_type type, uint64_t count,
                       struct reply *out);
/* Writes this node's report for SYNOD GATHER SLOW: the slow log's totals for each command. */
void command_log_reply_groups(struct node *n, struct reply *out);
/* The totals of the data commands of this node's clients, since startup. The
 * buckets are those of struct latency_histogram, and omit commands that can block. */
struct command_load {
    uint64_t commands, errors, max_us, bucket[LATENCY_BUCKETS];
};
struct command_load command_stats_load(struct node *n);
/* Writes this node's report for SYNOD GATHER LOAD (docs/reference/http.md). */
void command_stats_reply_load(struct node *n, struct reply *out);

/* Runs a command that the client's node handles itself instead of routing it to a group, such as
 * CLIENT or CONFIG (flag CMD_LOCAL). The handler either writes the reply to `out`, or adds a
 * request to the client's queue that supplies the reply later. */
static inline void local_command(struct client *c, const struct command *cmd,
                                 const struct cmd_args *a, struct reply *out)
{
    const struct local_handler *row = c->node->frontend.server_commands[command_index(cmd)];
    ASSERT(row); /* tests/node/test_clients.c runs every local command */
    row->fn(&(struct local_context){c, c->node, cmd, a, out, row});
}

/* Like cluster_config_change, with another internal command. That command is repeated while it
 * replies TRYAGAIN, and must end with map_change_end_with_epoch. */
void cluster_config_send(struct local_context *l, const char *name, struct bytes *args,
                         uint32_t count);
/* The same for a command that replies only OK. */
void cluster_config_send_plain(struct local_context *l, const char *name, struct bytes *args,
                               uint32_t count);
/* Changes a cluster-wide setting. Sends a copy of `args`, as the internal command SYNOD MAP, to
 * group 0, which stores the settings. The client receives the reply once all reachable nodes have
 * the change (cluster_config.c). */
static inline void cluster_config_change(struct local_context *l, struct bytes *args,
                                         uint32_t count)
{
    cluster_config_send(l, "synod|map", args, count);
}

/* Like cluster_config_change, but `args` lacks the last argument: the text of the ACL file, which
 * each attempt reads. */
void cluster_config_load_file(struct local_context *l, struct bytes *args, uint32_t count);
/* Writes the ACL file after the client's earlier commands, and then replies. */
void cluster_config_save_file(struct local_context *l);

/* Appends the node's users as the text of an ACL file. */
void acl_put_file(const struct node *n, struct buf *text);
/* Logs the rules of an ACL file that have no effect. */
void acl_warn_of_unknown_rules(struct node *n, struct bytes text);
/* Appends the ACL rules that make `password` a user's only one. An empty password removes it. */
void acl_put_password_rules(struct bytes password, struct buf *rules);
/* Returns the users with which a change starts if the cluster map has no users yet. */
struct bytes acl_first_row(const struct node *n);

#endif
