/* front: what clients see. Connections (client.c); a command is found and admitted (dispatch.c),
 * then queued (multi.c), answered by the node itself (server_commands.h) or sent to its groups
 * (execute.c); clients that wait for keys (blocked.c), or listen to channels (pubsub_bus.h).
 *
 * Nobody uses it but the turn. A new command on keys needs nothing here: it is a function and a row
 * in its type's file in src/redis.
 *
 * It promises: one reply for each request, in their order; bounded memory whatever a client does.
 */
#ifndef SYNOD_NODE_FRONTEND_FRONTEND_H
#define SYNOD_NODE_FRONTEND_FRONTEND_H

#include "node/coordinator/coordinator.h"
#include "node/cluster/cluster.h"
#include "node/frontend/pubsub_bus.h"
#include "node/jobs/jobs.h"

enum resolve_result {
    RESOLVE_READY,
    RESOLVE_STALLED, /* the client is stalled: the command stays unread, and comes again */
    RESOLVE_REJECTED /* by an error, or by closing */
};

/* ---- acl.c ---- */
/* Appends the node's file of users, its passwords hashed. 0 or a negative errno. */
int acl_read_file(struct node *n, struct buf *text);
/* For ACL LOG and the audit. c NULL: a script asked. */
void acl_log_add(struct node *n, struct client *c, struct bytes user, const struct denial *d,
                 const char *context);
void acl_log_clear(struct node *n);

/* ---- audit.c ---- */
/* A line about c, or with NULL about the node. */
void audit_event(struct node *n, const struct client *c, const char *event,
                 const struct bytes *word, uint32_t count);
/* For the audit and for MONITOR: a command that has passed the gate. */
void audit_command(struct client *c, const struct command *cmd, const struct cmd_args *a);
/* users.called */
void audit_script_command(void *node, const struct user *u, const struct command *cmd,
                          const struct cmd_args *a, uint8_t db);

/* ---- auth.c ---- */
bool auth_init(struct node *n, char *error, size_t error_size);
void auth_deinit(struct node *n);
void auth_tick(struct node *n);
void auth_apply_users(struct node *n, struct bytes row);
void auth_hash(struct bytes password, struct buf *out); /* appends USER_HASH digits */
/* A connection is new, or RESET: it is who its certificate names, else `default`. */
void auth_begin(struct client *c);
/* Who a connection is that gives no password; NULL: nobody. */
struct user *auth_implicit_user(const struct node *n, const struct io_conn *conn);
bool auth_protected_mode_rejects(const struct node *n,
                                 const struct io_conn *conn); /* protected-mode keeps it out */
void auth_end(struct client *c);
/* Who has this name and password, and is on. NULL: nobody; *error then says so. */
struct user *auth_identify(struct node *n, const struct io_conn *conn, struct bytes name,
                           struct bytes password, const char **error);
/* Of its user's maxbytes. */
static inline size_t auth_client_bytes_max(const struct client *c)
{
    return c->user->bytes_max ? c->user->bytes_max / (c->user->clients ? c->user->clients : 1)
                              : SIZE_MAX;
}
bool auth_rate_limit_admit(struct client *c); /* by its user's maxops, which is then charged */
/* False: `out` has the error, and the client is who it was. */
bool auth_login(struct client *c, struct bytes user, struct bytes password, struct reply *out);
/* Why a new connection is not served, as an error; NULL: it is. */
const char *auth_connection_error(const struct node *n, const struct io_conn *conn);

/* ---- blocked.c ---- */
/* Ends it as if its time were over, or with this error. False: it does not wait. */
bool blocked_unblock(struct client *c, const char *error);
/* It may wait, and does before it is done. False: it does not wait, or has an error to tell. */
bool blocked_wait_first(struct client *c, const struct command *cmd, const struct cmd_args *a);
/* Its command has this answer, but waits for another one: true. */
bool blocked_on_reply(struct request *r);
void blocked_free(struct request *r);
bool blocked_is_waiting(const struct request *r);
/* The client has closed or half-closed its connection: cancels its blocking command, if any. */
void blocked_client_ended(struct client *c);
bool blocked_is_abandoned(const struct request *r); /* call_hooks.abandoned */

/* ---- expiry_stats.c ---- */
/* As of the last sample; if that is old, another is taken for the next who asks. */
const struct expiry_stats *expiry_stats_get(struct node *n, int db);

/* ---- client.c, connection.c ---- */
struct address {
    char text[RING_ADDRESS_BYTES + 8];
};
/* Where this client reaches that node, with TLS or without as here; empty: not known. */
struct address client_address_of(const struct client *c, uint16_t node);
void client_close_async(struct client *c, const char *why);
void client_push_or_close(struct client *c,
                          struct bytes push); /* who is too far behind is cut off */
extern const struct io_handler client_handler;
void client_disconnect(struct client *c,
                       bool flush);          /* flush: what its connection has is sent first */
void clients_tick(struct node *n);           /* closes those that will never read */
void client_flush_replies(struct client *c); /* sends what may leave */
struct client *client_by_id(struct node *n, uint64_t id);
/* False: there is no such database, `out` has the error, and the connection ends behind it. */
bool client_may_select(struct client *c, int64_t db, struct reply *out);

/* ---- cluster_config.c ---- */
void cluster_config_end_iteration(struct node *n);

/* ---- dispatch.c ---- */
/* Does CLIENT PAUSE WRITE hold it back? */
bool dispatch_is_pausable_write(struct node *n, const struct command *cmd,
                                const struct cmd_args *a);
/* Asks the gate for a client that is, or will be, in `db`. False: `out` has the error. */
bool dispatch_admits(struct client *c, uint8_t db, const struct command *cmd,
                     const struct cmd_args *a, struct reply *out);
/* c->args is a whole command. False: the client is stalled, and it comes again. */
bool dispatch_command(struct client *c);
void request_sleep(struct client *c, const struct command *cmd, const struct cmd_args *a,
                   uint64_t ns);
void request_trace(struct client *c, const struct cmd_args *a, struct reply *out);
/* As struct call_hooks has it. */
bool frontend_on_reply(struct request *r);

/* ---- http.c, metrics.c ---- */
extern const struct io_handler http_handler;
void http_tick(struct node *n);
void http_free(struct node *n);
void metrics_put(struct node *n, struct buf *out); /* in Prometheus's format of text */
static inline void metrics_head(struct buf *out, const char *name, const char *type,
                                const char *help)
{
    buf_printf(out, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, type);
}
void command_stats_put_metrics(struct node *n, struct buf *out);
bool cluster_has_any_leader(struct node *n);        /* some group has a leader */
uint32_t cluster_leaderless_groups(struct node *n); /* groups, as far as it knows */

/* ---- info.c ---- */
void info_put(struct node *n, const struct cmd_args *a, struct buf *text);
void info_command(struct client *c, const struct cmd_args *a, struct reply *out);
uint64_t info_memory_bytes(struct node *n); /* resident; 0: not known */

/* ---- job_command.c ---- */
void job_commands_tick(struct node *n);
void job_commands_free(struct node *n);

/* ---- shutdown.c ---- */
/* Tells clients to move. Returns how many that were told are still here. */
uint32_t shutdown_notify_clients(struct node *n);

/* ---- server_commands.c ---- */
/* Commands answered by the node itself: in `out`, or by a request that it adds. */
void local_command(struct client *c, const struct command *cmd, const struct cmd_args *a,
                   struct reply *out);
void local_handlers_init(struct node *n);

/* ---- multi.c ---- */
bool multi_is_active(const struct client *c);   /* it queues, or watches */
uint8_t multi_database(const struct client *c); /* that its next command will be in */
void multi_free(struct client *c);
int64_t multi_count(const struct client *c); /* commands queued; -1: not in a transaction */
void multi_queue(struct client *c, const struct command *cmd, const struct cmd_args *a,
                 struct reply *out);
void multi_mark_failed(
    struct client *c); /* a command was refused: if in a transaction, it is too */
/* EXEC with arguments: true, and answered as Redis does. */
bool multi_reject_exec_args(struct client *c, const struct cmd_args *a, struct reply *out);
void multi_begin(struct client *c, struct reply *out);
/* traced: TRACE's. token: empty, or IDEMPOTENT's. */
void multi_send_exec(struct client *c, bool traced, struct bytes token, struct reply *out);
void multi_discard(struct client *c, struct reply *out);
void multi_watch_keys(struct client *c, const struct cmd_args *a, struct reply *out);
void multi_unwatch(struct client *c, struct reply *out);
void multi_on_watch_reply(struct request *r); /* a WATCH has its reply */
void multi_on_exec_reply(struct request *r);  /* an EXEC that `selects` has */
uint32_t multi_flags(const struct client *c); /* of the commands between MULTI and EXEC */

/* ---- idempotency.c ---- */
void idempotency_dispatch(struct client *c, const struct cmd_args *a, struct reply *out);

/* ---- restore.c ---- */
/* Puts the commands that make its value in the place of RESTORE's payload. */
enum resolve_result restore_resolve(struct client *c, struct bytes *payload);
void restore_cancel(struct client *c);
void restore_free_all(struct node *n);

/* ---- script.c ---- */
/* By its flag no-writes, before it is resolved. What is not known here yet does not: it is fetched,
 * and its command comes again. */
bool script_may_write(struct node *n, const struct command *cmd, const struct cmd_args *a);
void script_init(struct node *n);
void script_deinit(struct node *n);
/* Puts a script's or a library's code into the command, if it names any. */
enum resolve_result script_resolve(struct client *c, const struct command *cmd, struct cmd_args *a);
/* Its command does not come again: what was fetched for it is for no other. */
void script_reset_lookup(struct client *c);
void script_client_closed(struct client *c);

/* ---- execute.c ---- */
/* Evaluates it, forwards it, or makes a request of it. */
void dispatch_group(struct client *c, const struct command *cmd, const struct cmd_args *a,
                    struct group *g, int32_t slot);
/* PUBLISH by itself needs no group. */
void dispatch_publish(struct client *c, const struct command *cmd, const struct cmd_args *a);
/* Does a client's command anew, which is neither waited for nor under way. */
void dispatch_retry(struct request *r);
/* As dispatch_group, with its path: the reply is an array of lines and the command's own. */
void dispatch_traced(struct client *c, const struct command *cmd, const struct cmd_args *a,
                     struct group *g, int32_t slot);
/* One of these for its keys' group; or answers the error, or begins a transaction over groups. */
void dispatch_keyed(struct client *c, const struct command *cmd, const struct cmd_args *a,
                    bool traced, struct reply *out);
/* False: the node forwards, or knows no leader. */
bool dispatch_moved(struct client *c, struct group *g, uint16_t slot);

/* ---- config.c ---- */
void config_deinit(struct node *n);

/* ---- snapshot.c ---- */
void snapshot_scans_free(struct node *n);

/* ---- status.c ---- */
void status_report(struct node *n, struct wire_report *r); /* without what the groups add up to */
void status_json(struct node *n, struct buf *out);
void status_digest(struct node *n, uint32_t group, struct buf *out);

/* ---- command_stats.c ---- */
void client_put_info(struct client *c, struct buf *out); /* of CLIENT LIST */
void command_stats_record(struct client *c, const struct queued_reply *a,
                          struct bytes reply); /* it leaves */
void command_stats_reset(struct node *n);
void command_stats_deinit(struct node *n);
void command_stats_put_commands(struct node *n, struct buf *out);
void command_stats_put_latencies(struct node *n, struct buf *out);
void command_stats_put_errors(struct node *n, struct buf *out);
void command_stats_reply_histograms(struct node *n, const struct cmd_args *a, struct reply *out);
uint64_t slowlog_length(const struct node *n);
void slowlog_reply(struct node *n, int64_t want, struct reply *out); /* want -1: all */

#endif
