/* The frontend: the part of a node that serves clients.
 *
 * client.c reads commands from connections. dispatch.c looks each command up and checks that it may
 * run. The command is then queued for EXEC (multi.c), handled by the node itself
 * (server_commands.h), or sent to the groups that hold its keys (execute.c). blocked.c implements
 * blocking commands such as BLPOP, and pubsub_bus.h implements publish/subscribe.
 *
 * Invariants: each command gets one reply, in the order of the commands on its connection. Memory
 * use stays bounded regardless of client behaviour.
 *
 * Threading: everything runs on the node's event loop, which is the only user of this module.
 *
 * A new command on keys needs no change here. It is a function and a table row in the file of its
 * data type under src/redis. */
#ifndef SYNOD_NODE_FRONTEND_FRONTEND_H
#define SYNOD_NODE_FRONTEND_FRONTEND_H

#include "node/coordinator/coordinator.h"
#include "node/cluster/cluster.h"
#include "node/frontend/pubsub/pubsub_bus.h"
#include "node/frontend/push.h"
#include "node/core/feature.h"

/* The result of fetching the script code or decoding the RESTORE payload that a command needs. */
enum resolve_result {
    RESOLVE_READY,
    /* The client must wait while script code is fetched or a RESTORE payload is decoded. Its
     * command stays in the input buffer and is parsed again later. */
    RESOLVE_STALLED,
    /* The command has been rejected with an error, or by closing the connection. */
    RESOLVE_REJECTED
};

/* ---- acl.c ---- */
/* Reads the node's ACL file (--aclfile) and appends it to `text`, with each password replaced by
 * its hash. Returns 0 or a negative errno. */
int acl_read_file(struct node *n, struct buf *text);
/* Records a denied access in ACL LOG and in the audit log. `c` is NULL if no client connection is
 * known, as for a command that a script called. `context` is the ACL LOG field of that name, and
 * must be a static string. */
void acl_log_add(struct node *n, struct client *c, struct bytes user, const struct denial *d,
                 const char *context);
/* Removes all entries of ACL LOG. */
void acl_log_clear(struct node *n);
void acl_log_erase(struct node *n); /* removes the names of keys from the entries */

/* ---- audit.c ---- */
/* Writes an event with `count` arguments to the audit log, if that is enabled. The event concerns
 * client `c`, or the node itself if `c` is NULL. */
void audit_event(struct node *n, const struct client *c, const char *event,
                 const struct bytes *word, uint32_t count);
/* Reports a client's command to the audit log and to MONITOR clients, once it has passed the checks
 * that allow it to run, such as ACL. */
void audit_command(struct client *c, const struct command *cmd, const struct cmd_args *a);
/* Writes a command that a script called to the audit log. This is the `called` callback of struct
 * users. */
void audit_script_command(void *node, const struct user *u, const struct command *cmd,
                          const struct cmd_args *a, uint8_t db);

/* ---- auth.c ---- */
/* Sets up the node's users from its configuration and ACL file. Returns false, with a message in
 * `error`, if the file cannot be read or is invalid. */
bool auth_init(struct node *n, char *error, size_t error_size);
void auth_deinit(struct node *n);
/* Seeds the cluster-wide ACL user list: once a second, submits the users from this node's ACL file,
 * until the cluster has stored a user list. */
void auth_tick(struct node *n);
/* Replaces the node's ACL users with the cluster-wide user list that is encoded in `row`. Closes
 * the connections that lose a permission on which they depend. */
void auth_apply_users(struct node *n, struct bytes row);
/* Closes the connections whose unfinished commands use a right or a function that has changed since
 * they arrived. Call it when contact with a peer has been restored. */
void auth_recheck_commands(struct node *n);
/* Sets the user of a new connection, or after RESET: the user that its TLS client certificate
 * names, or otherwise `default`. */
void auth_begin(struct client *c);
/* Returns the user of a connection that sends no password, or NULL if it must authenticate. */
struct user *auth_implicit_user(const struct node *n, const struct io_conn *conn);
/* Returns true if protected mode rejects the connection: it comes from another machine, and the
 * default user has no password. */
bool auth_protected_mode_rejects(const struct node *n, const struct io_conn *conn);
/* Detaches the client from its ACL user, so that the connection no longer counts toward that user's
 * connection limit (maxclients). */
void auth_end(struct client *c);
/* Returns the enabled user with this name and password. Otherwise returns NULL and sets *error to a
 * static error reply. Failed attempts are rate-limited per address and user name. */
struct user *auth_identify(struct node *n, const struct io_conn *conn, struct bytes name,
                           struct bytes password, const char **error);
/* Like login_offer (login.h), but also records a rejection in ACL LOG. */
bool auth_ask_features(struct node *n, struct login_attempt *a);
/* Sets the results of *a, from a feature that recognizes the secret or else from auth_identify. */
void auth_check_secret(struct node *n, struct login_attempt *a);
/* Returns the bytes of buffer memory that this client may use: its ACL user's limit (maxbytes),
 * divided equally among that user's connections. Returns SIZE_MAX if the user has no such limit. */
static inline size_t auth_client_bytes_max(const struct client *c)
{
    return c->user->bytes_max ? c->user->bytes_max / (c->user->clients ? c->user->clients : 1)
                              : SIZE_MAX;
}
/* Counts one command against the commands-per-second limit (maxops) of the client's ACL user, which
 * must have such a limit. Returns false, and counts nothing, if the limit is reached and the client
 * must wait. */
bool auth_rate_limit_admit(struct client *c);
/* Authenticates the client, for AUTH and HELLO. `user` is NULL if the command names none. Returns
 * false, and leaves the client's user unchanged, after writing an error to `out` or stalling the
 * client with CLIENT_WAIT_LOGIN. */
bool auth_login(struct client *c, const struct bytes *user, struct bytes secret, struct reply *out);
/* Makes `u`, which the caller has authenticated, the user of a new client. Returns NULL, or a
 * static error reply if the user has too many connections. */
const char *auth_assume(struct client *c, struct user *u);
/* Returns the error reply with which protected mode rejects a new connection, or NULL. */
const char *auth_connection_error(const struct node *n, const struct io_conn *conn);

/* ---- blocked.c ---- */
/* Ends the client's blocking command, for CLIENT UNBLOCK. The reply is `error`, or that of a
 * timeout if `error` is NULL. Returns false if the client is not blocked. */
bool blocked_unblock(struct client *c, const char *error);
/* Starts a blocking command, such as BLPOP, by waiting for its keys to become ready, without first
 * trying to run it. Returns false, and does nothing, if the command cannot block or its arguments
 * are invalid. */
bool blocked_wait_first(struct client *c, const struct command *cmd, const struct cmd_args *a);
/* Called when a client's request has its reply. Returns true if the request is a blocking command
 * that found nothing: the reply is then withheld, and the request waits for its keys. */
bool blocked_on_reply(struct request *r);
/* Stops a blocking command, such as BLPOP, from waiting for its keys, and frees its blocking state
 * (r->frontend.blocked), which must exist. */
void blocked_free(struct request *r);
/* Returns true if the request is a blocking command, such as BLPOP, that is waiting for data in its
 * keys. `r` may be NULL. */
bool blocked_is_waiting(const struct request *r);
/* Ends the client's wait with an error if for DEADLINE_BUDGET_NS this node has reached neither a
 * majority of the nodes nor the leader of one of the keys. Call it every second. */
void blocked_end_if_cut_off(struct client *c);
/* Called when the client has closed or half-closed its connection. Cancels its blocking command, if
 * it has one. */
void blocked_client_ended(struct client *c);
/* Returns true if `r` is a blocking command that must not run because its client has disconnected.
 * This is the `abandoned` callback of struct router_hooks. */
bool blocked_is_abandoned(const struct request *r);

/* ---- digest.c ---- */
void digests_free(struct node *n); /* Call it after the pool has stopped. */

/* ---- client.c, connection.c ---- */
struct address {
    char text[RING_ADDRESS_BYTES + 8];
};
/* Returns the address at which this client can reach `node`: the TLS port if the client uses TLS
 * here, otherwise the plain port. The text is empty if the address is unknown. */
struct address client_address_of(const struct client *c, uint16_t node);
/* The same for the address that all lanes of the node's host share. */
struct address client_host_address_of(const struct client *c, uint16_t node);
/* Marks the client's connection to be closed at the next periodic check of clients. The client
 * receives no further push messages. `why` is a static string for the log. */
void client_close_async(struct client *c, const char *why);
extern const struct io_handler client_handler;
/* The same for the ports that a lane does not share with the other lanes of its host. */
extern const struct io_handler lane_port_handler;
/* The same for the Sentinel ports. Their clients see the node as a Redis Sentinel, without data. */
extern const struct io_handler sentinel_port_handler;
/* Creates the client of a connection that auth_connection_error accepts. client_handler does this
 * for a new connection, and also counts and audits it. */
struct client *client_new(struct node *n, struct io_conn *conn);
/* Closes the connection and frees the client. With `flush`, buffered output is sent first. */
void client_disconnect(struct client *c, bool flush);
/* Periodic work: resumes paused clients, and closes those that are idle, marked to be closed, or
 * not reading their replies. */
void clients_tick(struct node *n);
/* Moves the replies that are ready to the connection, in order. May close and free the client. */
void client_flush_replies(struct client *c);
/* Returns the client of this node with this id, or NULL. */
struct client *client_by_id(struct node *n, uint64_t id);
/* Returns true if database `db` exists. Otherwise writes an error to `out` and marks the connection
 * to be closed after that reply. */
bool client_may_select(struct client *c, int64_t db, struct reply *out);

/* Returns the id for a new connection. It is unique in the cluster and below 2^53. */
uint64_t client_new_id(struct node *n);

/* ---- client_admin.c ---- */
/* Sets the connection's name; an empty name removes it. Returns false after writing an error. */
bool client_set_name(struct client *c, struct bytes name, struct reply *out);

/* ---- cluster_command.c ---- */
struct node_name {
    char text[41];
};
/* Returns the 40 hexadecimal digits by which Redis Cluster and Sentinel clients know node `id`. */
struct node_name cluster_node_name(const struct node *n, uint16_t id);

/* ---- cluster_config.c ---- */
/* Runs at the end of each event loop iteration to advance pending changes of cluster-wide settings.
 * Sends each change to group 0, which stores the settings, and replies to the client once all
 * reachable nodes have it. */
/* Returns true if the command must wait until the cluster has the settings of this node's files,
 * such as maxmemory (cluster/file_edits.h). */
[[nodiscard]] bool cluster_config_holds(struct node *n, const struct command *cmd);
void cluster_config_end_iteration(struct node *n);
/* Returns true for SCRIPT FLUSH and for the FUNCTION subcommands that change a library. */
static inline bool cluster_config_is_code_change(const struct command *cmd)
{
    return (cmd->flags & CMD_LIBRARY && cmd->flags & CMD_WRITE) || cmd->kind == CMD_IS_SCRIPT_FLUSH;
}
/* Runs such a command in group 0, and replies once no reachable node uses the former code. */
void cluster_config_change_code(struct client *c, const struct command *cmd,
                                const struct cmd_args *a);
/* Stalls the client if this node has just returned to the cluster, and may have missed a change. */
void cluster_config_admit(struct client *c);

/* ---- dispatch.c ---- */
/* Returns true if CLIENT PAUSE WRITE delays this command. */
bool dispatch_is_pausable_write(struct node *n, const struct command *cmd,
                                const struct cmd_args *a);
/* Checks that the client is allowed to run the command in database `db`, for example by its ACL
 * permissions (redis/command/admission.h). Returns false after writing an error to `out`. */
bool dispatch_admits(struct client *c, uint8_t db, const struct command *cmd,
                     const struct cmd_args *a, struct reply *out);
/* Takes the client's current command (c->args; `cmd` is NULL if it is unknown), and runs, queues or
 * forwards it. Returns false if the client must wait: the command then stays in the input buffer
 * and is parsed again later. */
bool dispatch_command(struct client *c, const struct command *cmd);
/* Call while memory is short, for the incomplete command at the start of `input`. If the node would
 * reject it anyway, queues that error now, so that the caller can discard the command as it
 * arrives. Returns false if the command may be exempt, or if the client must wait first. */
[[nodiscard]] bool dispatch_reject_incomplete(struct client *c, struct bytes input);
/* Implements DEBUG SLEEP: delays this client's reply, and its later commands, by `ns`
 * nanoseconds. */
void request_sleep(struct client *c, const struct command *cmd, const struct cmd_args *a,
                   uint64_t ns);
/* Implements `TRACE command ...`: runs the given command, and adds to its reply a report of the
 * steps that it took through the cluster. */
void request_trace(struct client *c, const struct cmd_args *a, struct reply *out);
/* Called by the router when a client's request has its reply. Updates the client's state for CLIENT
 * TRACKING, WATCH and SELECT. Returns true if the reply must be withheld, because the request is a
 * blocking command that found no data and keeps waiting. */
bool frontend_on_reply(struct request *r);

/* ---- http.c ---- */
extern const struct io_handler http_handler;
/* Polls pending responses, and closes connections that have sent no request in time. */
void http_tick(struct node *n);
void http_free(struct node *n);
bool cluster_has_any_leader(struct node *n); /* Returns true if at least one group has a leader. */
/* Returns true if the client sees this node as part of a Redis Cluster, or, if `c` is NULL, if all
 * clients do. Otherwise it sees a single server. */
bool cluster_mode_enabled(const struct node *n, const struct client *c);
/* Returns the mode that INFO and HELLO report to the client, such as "standalone". */
const char *client_server_mode(const struct client *c);
/* Returns the number of groups for which this node knows of no leader. */
uint32_t cluster_leaderless_groups(struct node *n);

/* ---- shutdown.c ---- */
/* Before this node shuts down, sends a MOVING push message, with the address of another node to
 * reconnect to, to clients that enabled CLIENT MAINT_NOTIFICATIONS. Returns the number of notified
 * clients that are still connected. */
uint32_t shutdown_notify_clients(struct node *n);
/* For a client that has been sent MOVING: returns true if the command would start a transaction,
 * whose rest would run outside it. The connection is then closing, and the command gets no reply.
 */
[[nodiscard]] bool shutdown_hands_off(struct client *c, const struct command *cmd);
/* Stops reading from the client, and closes its connection after the last reply that it is owed. A
 * blocked client is closed at once. May free the client. */
void shutdown_close_client(struct client *c);
/* Does the same for every client whose last command is a blocking one. Returns the time from which
 * the other clients may be closed. A worker that has just popped a job may still need its other
 * connections: Celery drops the job if one of them closes before it has recorded the job. */
uint64_t shutdown_close_consumers(struct node *n);
/* Stops accepting client connections. */
void shutdown_close_listeners(struct node *n);

/* ---- server_commands.c ---- */
struct info_module {
    const char *name;
    int version;
};
#define INFO_MODULES_MAX 8
/* Lists the modules of Redis that are built in, for MODULE LIST and INFO. Returns their number. */
size_t info_modules(struct info_module out[INFO_MODULES_MAX]);
/* Builds the table that finds the handler function for each command that a node handles itself,
 * such as CLIENT or CONFIG (flag CMD_LOCAL). */
void local_handlers_init(struct node *n);

/* ---- multi.c ---- */
/* Returns true if the client is inside MULTI or is watching keys. */
bool multi_is_active(const struct client *c);
/* Returns the database in which the client's next command will run, taking a queued SELECT into
 * account. */
uint8_t multi_database(const struct client *c);
void multi_free(struct client *c);
/* Returns the number of commands queued since MULTI, or -1 if the client is not inside MULTI. */
int64_t multi_count(const struct client *c);
/* Queues a command for EXEC and replies QUEUED. If the transaction would exceed its size limits,
 * replies with an error and makes EXEC fail. */
void multi_queue(struct client *c, const struct command *cmd, const struct cmd_args *a,
                 struct reply *out);
/* Returns true if the client is inside MULTI, and the command would run only after the transaction
 * has committed (multi_tail.h). */
bool multi_runs_after_commit(const struct client *c, const struct command *cmd);
/* Called after a command was rejected. If the client is inside MULTI, its EXEC will fail with
 * EXECABORT. */
void multi_mark_failed(struct client *c);
/* Call before a command is queued; `c->multi` must exist. If the command runs when it is queued
 * (admission_runs_when_queued) and has not run yet, sends it to group 0, stalls the client and
 * returns true. The command is then parsed again once its reply has been saved. */
bool multi_must_run_early(struct client *c, const struct command *cmd, const struct cmd_args *a);
/* Discards the queued commands and the watches, if there are any. */
void multi_abandon(struct client *c);
/* If EXEC was sent with arguments, discards the transaction, writes the same EXECABORT error as
 * Redis and returns true. */
bool multi_reject_exec_args(struct client *c, const struct cmd_args *a, struct reply *out);
void multi_begin(struct client *c, struct reply *out);
/* Implements EXEC. `traced` is set for TRACE EXEC, which also reports the steps of the execution.
 * `token` has the idempotency_token_args of `IDEMPOTENT token EXEC`, or is empty. */
void multi_send_exec(struct client *c, enum trace_form traced, struct cmd_args token,
                     struct reply *out);
void multi_discard(struct client *c, struct reply *out);
void multi_watch_keys(struct client *c, const struct cmd_args *a, struct reply *out);
void multi_unwatch(struct client *c, struct reply *out);
/* Called when a WATCH request has its reply. Stores the versions of the watched keys for EXEC, and
 * replaces the reply with OK. */
void multi_on_watch_reply(struct request *r);
/* Called when an EXEC that contains a SELECT has its reply. Switches the client's database if the
 * transaction ran. */
void multi_on_exec_reply(struct request *r);
/* Returns the union of the flags (enum cmd_flag) of the commands queued since MULTI. */
uint32_t multi_flags(const struct client *c);
/* Returns true if the client has queued an FCALL. */
bool multi_calls_functions(const struct client *c);
/* Returns true if an EXEC would now start a cross-group transaction that may be batched. */
bool multi_may_batch(struct client *c);

/* ---- idempotency.c ---- */
/* Implements `IDEMPOTENT token command`, which executes the command at most once even if the client
 * resends it with the same token. The caller must have checked that the client may run the
 * command. */
void idempotency_dispatch(struct client *c, const struct cmd_args *a, struct reply *out);

/* ---- monitor.c ---- */
/* Shows a client's command to the MONITOR clients of all nodes. */
void monitor_command(struct client *c, const struct command *cmd, const struct cmd_args *a);
/* Returns true if some node has a MONITOR client that must see this node's commands. */
static inline bool monitor_is_on(const struct node *n)
{
    return n->access.monitored || !list_empty(&n->access.monitors);
}
/* The callbacks of struct script_host that show the commands of scripts in MONITOR. The lines are
 * sent by monitor_end_iteration, because a monitor's own reply may be half written meanwhile. */
void monitor_describe_script_call(void *node, uint8_t db, const struct command *cmd,
                                  const struct cmd_args *a, struct buf *lines);
void monitor_report_script_calls(void *node, struct bytes lines);

/* ---- restore.c ---- */
void restore_init(struct node *n);
/* Replaces the payload argument of RESTORE with the commands that rebuild its value. The first call
 * starts the decoding in the background and makes the client wait; the second call takes the
 * result. */
enum resolve_result restore_resolve(struct client *c, struct bytes *payload);
/* Decodes the payload of a RESTORE that a script calls. This is script_host.decode_payload. */
void restore_decode_for_script(void *node, struct view *v, struct bytes payload, struct buf *out);
/* Drops the client's RESTORE payload, if one is being decoded or waiting to be used. */
void restore_cancel(struct client *c);
void restore_free_all(struct node *n);

/* ---- script.c ---- */
/* Returns true if the script or function that the command names may write, that is, it lacks the
 * no-writes flag. Call it before script_resolve. Returns false for code that this node has not
 * cached, because the command is checked again after the code has been fetched. */
bool script_may_write(struct node *n, const struct command *cmd, const struct cmd_args *a);
void script_init(struct node *n);
void script_deinit(struct node *n);
/* If the command names a script by SHA-1, or a function, puts the Lua code into the command's
 * arguments. If the code is not cached, the client waits while it is fetched from group 0, which
 * stores all scripts. EXEC waits for the current libraries. Also decodes the payload of RESTORE. */
enum resolve_result script_resolve(struct client *c, const struct command *cmd, struct cmd_args *a);
/* Returns true if script_resolve may replace arguments of this command. */
static inline bool script_resolve_rewrites(const struct command *cmd)
{
    return cmd->kind == CMD_IS_EVALSHA || cmd->kind == CMD_IS_FCALL ||
           cmd->kind == CMD_IS_RESTORE || cmd->kind == CMD_IS_SCRIPT_EXISTS;
}
/* Clears the state of the client's wait for script code. Call it once the command that waited is
 * finished with, so that the result of the fetch is not used for the client's next command. */
void script_reset_lookup(struct client *c);
/* Discards the code that the cluster map reports as changed, and fetches changed libraries. */
void script_follow_map(struct node *n);
/* Puts the current code into `name`, the first argument of an FCALL that script_resolve has
 * resolved earlier. Call it only while dispatching EXEC. The result is valid until the next call.
 */
void script_refresh_function(struct node *n, struct bytes *name);
/* Detaches a closing client from any fetch of script code that is in flight. */
void script_client_closed(struct client *c);

/* ---- execute.c ---- */
/* Runs a command in the way that way.h chooses. `g` is the group of its keys, or NULL if they have
 * several. `slot` is that of its first key, or negative. If `traced` is set, the reply is an array
 * of lines that describe its steps, followed by the command's own reply. */
void dispatch_routed(struct client *c, const struct command *cmd, const struct cmd_args *a,
                     struct group *g, int32_t slot, enum trace_form traced);
/* Runs a PUBLISH or SPUBLISH outside a transaction. It runs on this node, because it involves no
 * group. */
void dispatch_publish(struct client *c, const struct command *cmd, const struct cmd_args *a);
/* Runs a client's blocking command, such as BLPOP, again from the start, after a write to one of
 * its keys woke it. The request must be neither queued nor in flight. Its deadline counts from the
 * monotonic time `since`. */
void dispatch_retry(struct request *r, uint64_t since);
/* Like dispatch_routed, but first finds the group. Writes routing errors to `out`. */
void dispatch_keyed(struct client *c, const struct command *cmd, const struct cmd_args *a,
                    enum trace_form traced, struct reply *out);
/* Returns true if the command may join the batch of its client's unfinished transactions. Its keys
 * must be in several slots, but may happen to be in one group, unless pipelines are ordered
 * (pipeline_order.h). Has no side effects. */
bool dispatch_may_batch(struct client *c, const struct command *cmd, const struct cmd_args *a);
/* With --redirect moved, replies with a MOVED error that names the leader of `g`. Returns false,
 * without a reply, if this node forwards commands instead or does not know the leader's address.
 * Also returns false for a command with a colocated key, because a client that computes slots
 * itself would be redirected every time. */
bool dispatch_moved(struct client *c, const struct command *cmd, const struct cmd_args *a,
                    struct group *g, uint16_t slot);

/* ---- config.c ---- */
/* Appends one line of tab-separated fields for each CONFIG parameter: its name, its scope (cluster,
 * node, read-only or ignored), and its description or, if it is ignored, its initial value. */
void config_describe(struct buf *out);

/* ---- command_stats.c ---- */
struct client_flags {
    char text[16];
};
/* Returns the letters that CLIENT LIST shows in the field `flags`. */
struct client_flags client_flags_of(const struct client *c);
/* Appends the client's line of CLIENT LIST, including the newline. */
void client_put_info(struct client *c, struct buf *out);
/* Records a command's latency and errors, and adds it to the slow log if needed. Called when its
 * reply is sent. */
void command_stats_record(struct client *c, const struct queued_reply *a, struct bytes reply);
/* Implements CONFIG RESETSTAT (struct stats_baseline). */
void command_stats_reset(struct node *n);
void command_stats_free(struct node *n);
/* Returns n->stats as INFO shows it, which is without the counts before CONFIG RESETSTAT. */
struct node_stats command_stats_since_reset(const struct node *n);
typedef void command_stats_fn(const struct command *c, const struct command_stat *u, void *ctx);
/* Visits the commands that were used since `since`, or since startup if it is NULL. */
void command_stats_each(struct node *n, const struct stats_baseline *since, command_stats_fn *each,
                        void *ctx);
void command_stats_reply_histograms(struct node *n, const struct cmd_args *a, struct reply *out);

/* ---- command_log.c ---- */
/* Adds `a`, the client's oldest queued command, to each log whose threshold it reaches. `micros` is
 * the time from its arrival until its reply could be sent. */
void command_log_record(struct client *c, const struct queued_reply *a, uint64_t micros,
                        size_t reply_bytes);
void command_log_deinit(struct node *n);
/* Removes the arguments from the entries of all command logs, except for the commands' names. */
void command_log_erase(struct node *n);

#endif
