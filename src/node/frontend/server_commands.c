/* Connection and server commands that a node handles itself. Each handler is registered under the
 * command's full name. Larger families, such as INFO and CLUSTER, have their own files. */
#include "node/core/feature.h"
#include "node/frontend/client_bus.h"
#include "node/frontend/login.h"
#include "node/frontend/report_hooks.h"
#include "node/core/settings.h"
#include "node/frontend/server_commands.h"
#include "node/groups/flush.h"
#include "node/groups/repair.h"
#include "node/cluster/zones.h"
#include "node/frontend/frontend.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"
#include "redis/command/command.h"
#include "node/frontend/port_role.h"

#include <stdio.h>
#include <stdlib.h>

/* ---- connection ---- */

static void pong_as_message(struct local_context *l)
{
    reply_array(l->out, 2);
    reply_bulk_str(l->out, "pong");
    reply_bulk(l->out, l->a->count == 2 ? l->a->v[1] : BYTES(""));
}

/* Fails until the node has joined its cluster, because clients treat PONG as a sign that they can
 * send commands. */
static void local_ping(struct local_context *l)
{
    if (!l->n->lifecycle.active)
        reply_fail(l->out, FAILURE_NOT_JOINED);
    else if (l->a->count > 2)
        reply_error(l->out, "ERR wrong number of arguments for 'ping' command");
    else if (l->c->subscriber && l->c->version == 2)
        pong_as_message(l);
    else if (l->a->count == 2)
        reply_bulk(l->out, l->a->v[1]);
    else
        reply_simple(l->out, "PONG");
}

static void local_echo(struct local_context *l)
{
    reply_bulk(l->out, l->a->v[1]);
}

static void local_quit(struct local_context *l)
{
    reply_ok(l->out);
    l->c->closing = true;
}

static void local_ok(struct local_context *l)
{
    reply_ok(l->out);
}

static void local_reset(struct local_context *l)
{
    struct client *c = l->c;
    c->version = l->out->version = 2;
    c->db = 0;
    c->reply_mode = CLIENT_REPLY_ON;
    buf_deinit(&c->labels.name);
    c->own_waiver = CALLER_ORDER_OF_CLUSTER;
    auth_begin(c);
    list_remove(&c->monitor);
    c->readonly = c->no_evict = c->no_touch = c->labels.wants_cluster = false;
    c->follower_reads.user_lag_max_ms = 0;
    c->follow_epoch = 0;
    c->handoff = CLIENT_HANDOFF_OFF;
    multi_free(c);
    subscriber_free(c);
    tracking_end(c);
    txn_session_free(c);
    reply_simple(l->out, "RESET");
}

static void local_begin(struct local_context *l)
{
    txn_session_begin(l->c, l->a, l->out);
}

static void local_commit(struct local_context *l)
{
    txn_session_commit(l->c, l->cmd, l->a, (struct cmd_args){0}, l->out);
}

static void local_rollback(struct local_context *l)
{
    txn_session_rollback(l->c, l->a, l->out);
}

static void local_savepoint(struct local_context *l)
{
    txn_session_savepoint(l->c, l->a, l->out);
}

static void local_multi(struct local_context *l)
{
    multi_begin(l->c, l->out);
}

static void local_exec(struct local_context *l)
{
    multi_send_exec(l->c, false, (struct cmd_args){0}, l->out);
}

static void local_idempotent(struct local_context *l)
{
    idempotency_dispatch(l->c, l->a, l->out);
}

static void local_discard(struct local_context *l)
{
    multi_discard(l->c, l->out);
}

static void local_watch(struct local_context *l)
{
    multi_watch_keys(l->c, l->a, l->out);
}

static void local_unwatch(struct local_context *l)
{
    multi_unwatch(l->c, l->out);
}

static void local_select(struct local_context *l)
{
    int64_t db = database_of_select(l->a);
    if (!client_may_select(l->c, db, l->out)) return;
    l->c->db = (uint8_t)db;
    reply_ok(l->out);
}

static void local_auth(struct local_context *l)
{
    if (l->a->count > 3)
        reply_error(l->out, ERR_SYNTAX);
    else if (login_was_renewed_by_command(l->c) ||
             auth_login(l->c, l->a->count == 3 ? &l->a->v[1] : NULL, l->a->v[l->a->count - 1],
                        l->out))
        reply_ok(l->out);
}

size_t info_modules(struct info_module out[INFO_MODULES_MAX])
{
    size_t count = 0;
    out[count++] = (struct info_module){"ReJSON", 20809};
    EXTENSION_FOR_EACH (commands, rows) {
        ASSERT(count < INFO_MODULES_MAX);
        if (rows->module) out[count++] = (struct info_module){rows->module, rows->module_version};
    }
    return count;
}

static void local_module_list(struct local_context *l)
{
    struct info_module modules[INFO_MODULES_MAX];
    size_t count = info_modules(modules);
    reply_array(l->out, count);
    for (size_t i = 0; i < count; i++) {
        reply_map(l->out, 4);
        reply_bulk_str(l->out, "name");
        reply_bulk_str(l->out, modules[i].name);
        reply_bulk_str(l->out, "ver");
        reply_i64(l->out, modules[i].version);
        reply_bulk_str(l->out, "path");
        reply_bulk_str(l->out, "");
        reply_bulk_str(l->out, "args");
        reply_array(l->out, 0);
    }
}

static void reply_hello(struct local_context *l)
{
    struct client *c = l->c;
    const char *zone = node_availability_zone(l->n, l->n->identity.node);
    bool has_role = !c->labels.on_sentinel_port;
    reply_map(l->out, 6u + has_role + (zone[0] != 0));
    reply_bulk_str(l->out, "server");
    reply_bulk_str(l->out, "redis");
    reply_bulk_str(l->out, "version");
    reply_bulk_str(l->out, REDIS_VERSION);
    reply_bulk_str(l->out, "proto");
    reply_i64(l->out, c->version);
    reply_bulk_str(l->out, "id");
    reply_i64(l->out, (int64_t)c->id);
    reply_bulk_str(l->out, "mode");
    reply_bulk_str(l->out, client_server_mode(c));
    if (has_role) {
        bool replica = node_reports_replica(l->n, &(struct reported_master){0});
        reply_bulk_str(l->out, "role");
        reply_bulk_str(l->out, replica ? "replica" : "master");
    }
    reply_bulk_str(l->out, "modules");
    reply_array(l->out, 0);
    if (zone[0]) {
        reply_bulk_str(l->out, "availability_zone");
        reply_bulk_str(l->out, zone);
    }
}

static void local_hello(struct local_context *l)
{
    struct client *c = l->c;
    uint8_t version = c->version;
    struct bytes name = {0};
    uint32_t i = 1, auth = 0;
    int64_t v;

    if (l->a->count > 1) {
        if (!bytes_to_i64(l->a->v[1], &v)) {
            reply_error(l->out, "ERR Protocol version is not an integer or out of range");
            return;
        }
        if (v != 2 && v != 3) {
            reply_error(l->out, "NOPROTO unsupported protocol version");
            return;
        }
        version = (uint8_t)v;
        i = 2;
    }
    for (; i < l->a->count; i++) {
        if (arg_is(l, i, "setname") && i + 1 < l->a->count) {
            name = l->a->v[++i];
        } else if (arg_is(l, i, "auth") && i + 2 < l->a->count) {
            auth = i;
            i += 2;
        } else {
            /* Any other word may be a misplaced password. */
            bool named = arg_is(l, i, "auth") || arg_is(l, i, "setname");
            struct bytes shown = named ? l->a->v[i] : BYTES("(redacted)");
            reply_errorf(l->out, "ERR Syntax error in HELLO option '%.*s'", (int)shown.size,
                         (const char *)shown.data);
            return;
        }
    }
    if (auth && !auth_login(c, &l->a->v[auth + 1], l->a->v[auth + 2], l->out)) return;
    if (c->needs_auth) {
        reply_failf(l->out, FAILURE_NOAUTH,
                    "HELLO must be called with the client already authenticated, otherwise "
                    "the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the "
                    "client and select the RESP protocol version at the same time");
        return;
    }
    if (name.data && !client_set_name(c, name, l->out)) return;
    c->version = l->out->version = version;
    /* pushes in the new version must follow this reply */
    c->pushes_after = c->replies.seq + c->replies.count + 1;
    reply_hello(l);
}

#define LAG_MAX_MS 1000

/* READONLY [MAXLAG ms]: allows this node's replicas to serve reads, if they lag behind their
 * leaders by at most that time. */
static void local_readonly(struct local_context *l)
{
    int64_t ms = l->c->user->lag_max_ms ? l->c->user->lag_max_ms : LAG_MAX_MS;
    bool has_maxlag = l->a->count == 3 && arg_is(l, 1, "maxlag") && bytes_to_i64(l->a->v[2], &ms);
    if (l->a->count != 1 && !has_maxlag) {
        reply_error(l->out, ERR_SYNTAX);
    } else if (ms < 0 || ms > 3600000) {
        reply_error(l->out, "ERR MAXLAG must be 0 to 3600000 milliseconds; replicas learn their "
                            "lag twice a second, so below 600 most reads go to the leader");
    } else {
        client_set_readonly(l->c);
        l->c->follower_reads.lag_max_ms = (uint32_t)ms;
        l->c->follower_reads.has_maxlag = has_maxlag || l->c->user->lag_max_ms;
        l->c->follower_reads.has_own_maxlag = has_maxlag;
        reply_ok(l->out);
    }
}

static void local_readwrite(struct local_context *l)
{
    l->c->readonly = false;
    reply_ok(l->out);
}

/* ---- server ---- */

static void local_command_family(struct local_context *l)
{
    command_command(l->a, l->out);
}

static void local_help(struct local_context *l)
{
    command_help(l->cmd->parent, l->out);
}

static void local_time(struct local_context *l)
{
    int64_t ms = l->n->wall_ms; /* the clock by which keys expire */
    reply_array(l->out, 2);
    reply_bulk_i64(l->out, ms / 1000);
    reply_bulk_i64(l->out, ms % 1000 * 1000);
}

static void local_lolwut(struct local_context *l)
{
    reply_verbatim(
        l->out,
        BYTES(
            "  o---o\n   \\ /   synod: three who met and agreed\n    o\n\nsynod ver. " SYNOD_VERSION
            "\n"));
}

static void reply_replica_role(struct local_context *l, const struct reported_master *master)
{
    reply_array(l->out, 5);
    reply_bulk_str(l->out, "slave");
    reply_bulk_str(l->out, master->host);
    reply_i64(l->out, master->port);
    reply_bulk_str(l->out, master->reachable ? "connected" : "connect");
    reply_i64(l->out, 0);
}

static void local_role(struct local_context *l)
{
    struct reported_master master;
    if (l->c->labels.on_sentinel_port) return l->n->hooks.port_role->reply_role(l);
    if (node_reports_replica(l->n, &master)) return reply_replica_role(l, &master);
    reply_array(l->out, 3);
    reply_bulk_str(l->out, "master");
    reply_i64(l->out, 0);
    reply_array(l->out, 0);
}

static void local_replicaof(struct local_context *l)
{
    if (node_is_copy(l->n, &(uint32_t){0}))
        return reply_error(l->out, "ERR this cluster is not the primary, and this command does not "
                                   "change that; run `synod standby promote`");
    if (arg_is(l, 1, "no") && arg_is(l, 2, "one")) return reply_ok(l->out);
    reply_error(l->out,
                "ERR synod does not become a replica by this command; to copy another server's "
                "data and follow its writes, run `synod migrate redis://HOST:PORT`");
}

/* SHUTDOWN [NOSAVE | SAVE] [NOW] [FORCE] [ABORT]. On success there is no reply, and the connection
 * is closed. */
static void local_shutdown(struct local_context *l)
{
    static const char *const words[] = {"nosave", "save", "now", "force", "abort"};
    enum { NOSAVE = 1, SAVE = 2, ABORT = 16 };
    unsigned options = 0;
    for (uint32_t i = 1; i < l->a->count; i++) {
        unsigned word = 0;
        while (word < 5 && !arg_is(l, i, words[word])) word++;
        options |= 1u << word; /* an unknown option sets the bit above ABORT */
    }
    bool both = options & NOSAVE && options & SAVE;
    if (options > ABORT || both) {
        reply_error(l->out, ERR_SYNTAX);
    } else if (options == ABORT) {
        reply_error(l->out, l->n->frontend.shutdown.requested
                                ? "ERR the shutdown has already begun and cannot be aborted"
                                : "ERR No shutdown in progress.");
    } else {
        l->n->frontend.shutdown.requested = true;
        l->c->closing = true;
    }
}

static void local_debug_error(struct local_context *l)
{
    struct bytes text = l->a->v[2];
    reply_errorf(l->out, "%.*s", (int)(text.size < 256 ? text.size : 256), (const char *)text.data);
}

static void local_debug_protocol(struct local_context *l)
{
    reply_sample(l->out, l->a->v[2], true);
}

static void local_debug_sleep(struct local_context *l)
{
    long double seconds;
    if (!bytes_to_double(l->a->v[2], &seconds) || seconds < 0 || seconds > 3600) {
        reply_error(l->out, ERR_NOT_FLOAT);
        return;
    }
    request_sleep(l->c, l->cmd, l->a, (uint64_t)(seconds * 1e9L));
}

/* Returns the number of data replicas, besides the leader, that certainly have every acknowledged
 * write on disk. WAIT replies with it inside MULTI and scripts, where it must not block. */
static int64_t replicas_guaranteed(const struct node *n)
{
    int64_t least = INT64_MAX;
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct paxos_config *config = &n->group[i]->config;
        int64_t voters = 0, witnesses = 0;
        if (n->group[i]->row.state != RING_GROUP_SERVING) continue;
        for (int m = 0; m < config->count; m++) {
            voters += config->member[m].role != PAXOS_LEARNER;
            witnesses += config->member[m].role == PAXOS_WITNESS;
        }
        if (voters / 2 - witnesses < least) least = voters / 2 - witnesses;
    }
    return least < 0 || least == INT64_MAX ? 0 : least;
}

static void local_wait(struct local_context *l)
{
    int64_t replicas, timeout;
    if (!bytes_to_i64(l->a->v[1], &replicas) || !bytes_to_i64(l->a->v[2], &timeout)) {
        reply_error(l->out, ERR_NOT_INTEGER);
    } else if (timeout < 0) {
        reply_error(l->out, "ERR timeout is negative");
    } else if (!local_may_wait(l)) {
        reply_i64(l->out, replicas_guaranteed(l->n));
    } else {
        (void)request_wait_replicas(l->c, l->cmd, l->a, (uint64_t)timeout);
    }
}

/* WAITAOF numlocal numreplicas timeout. An acknowledged write is already on the leader's disk, so
 * this waits only for the replicas. */
static void local_waitaof(struct local_context *l)
{
    int64_t disks, timeout, ignored;
    struct bytes v[] = {BYTES("WAIT"), l->a->v[2], l->a->v[3]};
    if (!bytes_to_i64(l->a->v[1], &disks) || !bytes_to_i64(v[1], &ignored) ||
        !bytes_to_i64(v[2], &timeout)) {
        reply_error(l->out, ERR_NOT_INTEGER);
    } else if (disks < 0 || disks > 1) {
        reply_error(l->out, "ERR value is out of range, value must between 0 and 1");
    } else if (timeout < 0) {
        reply_error(l->out, "ERR timeout is negative");
    } else if (!local_may_wait(l)) {
        reply_array(l->out, 2);
        reply_i64(l->out, 1);
        reply_i64(l->out, replicas_guaranteed(l->n));
    } else {
        request_wait_replicas(l->c, command_named("wait"), &(struct cmd_args){v, 3},
                              (uint64_t)timeout)
            ->wait.disks = true;
    }
}

static void local_fanout(struct local_context *l)
{
    request_fanout(l->c, l->cmd, l->a);
}

static void local_trace(struct local_context *l)
{
    request_trace(l->c, l->a, l->out);
}

static void local_synod_rebuild(struct local_context *l)
{
    int64_t id;
    struct group *g = bytes_to_i64(l->a->v[2], &id) && id >= 0 && id <= RING_GROUP_ID_MAX
                          ? group_find(l->n, (uint32_t)id)
                          : NULL;
    if (!g || !g->px || l->n->identity.witness) {
        reply_error(l->out, "ERR this node has no data replica of that group; run `synod group "
                            "list` to see which nodes have one");
        return;
    }
    repair_doubt(g);
    reply_ok(l->out);
}

/* Replies with the number of replicas under repair, a request or an empty string, and the lost
 * ranges. */
static void local_synod_fill(struct local_context *l)
{
    struct node *n = l->n;
    struct diff_message m;
    SCOPED_BUF request = {0}, lost = {0};
    if (l->a->count > 2 && !(diff_message_decode(l->a->v[2], &m) &&
                             repair_on_message(n, REPAIR_BACKUP, group_find(n, m.group), &m)))
        return reply_error(l->out, "ERR the answer is malformed; use `synod repair`");
    uint32_t count = repair_poll_backup(n, &request);
    for (uint32_t i = 0; i < n->group_count; i++)
        if (repair_lost(n->group[i])) range_set_encode(repair_lost(n->group[i]), &lost);
    reply_array(l->out, 3);
    reply_i64(l->out, count);
    reply_bulk(l->out, buf_bytes(&request));
    reply_bulk(l->out, buf_bytes(&lost));
}

static void local_synod_plan(struct local_context *l)
{
    SCOPED_BUF text = {0};
    placement_driver_describe_plan(l->n, &text);
    reply_bulk(l->out, buf_bytes(&text));
}

/* ---- statistics ---- */

static void local_config_resetstat(struct local_context *l)
{
    command_stats_reset(l->n);
    lanes_repeat(l);
}

/* ---- LATENCY, MEMORY ---- */

static void local_empty_array(struct local_context *l)
{
    reply_array(l->out, 0);
}

static void local_zero(struct local_context *l)
{
    reply_i64(l->out, 0);
}

static void local_latency_histogram(struct local_context *l)
{
    command_stats_reply_histograms(l->n, l->a, l->out);
}

static void local_latency_doctor(struct local_context *l)
{
    reply_verbatim(l->out, BYTES("synod records no latency events. See SLOWLOG GET, INFO "
                                 "(log_write_*) and `synod status` instead.\n"));
}

static void local_latency_graph(struct local_context *l)
{
    struct bytes event = l->a->v[2];
    reply_errorf(l->out, "ERR No samples available for event '%.*s'",
                 (int)(event.size < 64 ? event.size : 64), (const char *)event.data);
}

static void local_memory_doctor(struct local_context *l)
{
    reply_verbatim(
        l->out,
        BYTES("Memory use is bounded by the node's settings. See INFO memory for details.\n"));
}

static void local_memory_stats(struct local_context *l)
{
    size_t memtable_bytes = 0;
    for (uint32_t i = 0; i < l->n->group_count; i++)
        if (l->n->group[i]->shard) memtable_bytes += layers_memory(l->n->group[i]->shard->layers);
    reply_map(l->out, 2);
    reply_bulk_str(l->out, "recent.bytes");
    reply_i64(l->out, (int64_t)memtable_bytes);
    reply_bulk_str(l->out, "recent.limit");
    reply_i64(l->out, (int64_t)flush_memtable_limit(l->n));
}

static void local_txn_list(struct local_context *l)
{
    txn_list(l->n, l->out);
}

static void local_txn_status(struct local_context *l)
{
    txn_status(l->c, l->cmd, l->a, l->out);
}

/* script_resolve has fetched the script into this node's cache, if it exists. */
static void local_script_show(struct local_context *l)
{
    struct bytes body;
    if (script_engine_body(l->n->scripts.engine, l->a->v[2], &body))
        reply_bulk(l->out, body);
    else
        reply_error(l->out, "NOSCRIPT No matching script.");
}

/* Inside MULTI the reply cannot wait for the other nodes, so it covers only this node. */
static void local_script_kill(struct local_context *l)
{
    bool killed = txn_kill_scripts(l->n);
    struct request *r = local_may_wait(l) ? pubsub_reply_after_sync(l->c, l->cmd) : NULL;
    struct reply out = r ? request_reply(r) : *l->out;
    pubsub_kill_scripts(l->n, r);
    killed ? reply_ok(&out) : reply_error(&out, "NOTBUSY No scripts in execution right now.");
}

/* ---- handler table ---- */

static const struct local_handler server_handlers[] = {
    {"ping", local_ping},
    {"asking", local_ok},
    {"auth", local_auth},
    {"begin", local_begin},
    {"commit", local_commit},
    {"delmatch", local_fanout},
    {"discard", local_discard},
    {"echo", local_echo},
    {"exec", local_exec},
    {"hello", local_hello},
    {"idempotent", local_idempotent},
    {"lolwut", local_lolwut},
    {"multi", local_multi},
    {"quit", local_quit},
    {"readonly", local_readonly},
    {"readwrite", local_readwrite},
    {"replicaof", local_replicaof},
    {"slaveof", local_replicaof},
    {"reset", local_reset},
    {"role", local_role},
    {"rollback", local_rollback},
    {"savepoint", local_savepoint},
    {"select", local_select},
    {"shutdown", local_shutdown},
    {"time", local_time},
    {"trace", local_trace},
    {"unwatch", local_unwatch},
    {"wait", local_wait},
    {"waitaof", local_waitaof},
    {"watch", local_watch},
    {"command", local_command_family},
    {"cluster|saveconfig", local_ok},
    {"config|resetstat", local_config_resetstat},
    {"debug|error", local_debug_error},
    {"debug|protocol", local_debug_protocol},
    {"debug|quicklist-packed-threshold", local_ok},
    {"debug|loadaof", local_ok},
    {"debug|reload", local_ok},
    {"debug|set-active-expire", local_ok},
    {"debug|set-disable-deny-scripts", local_ok},
    {"debug|sleep", local_debug_sleep},
    {"latency|doctor", local_latency_doctor},
    {"latency|graph", local_latency_graph},
    {"latency|histogram", local_latency_histogram},
    {"latency|history", local_empty_array},
    {"latency|latest", local_empty_array},
    {"latency|reset", local_zero},
    {"memory|doctor", local_memory_doctor},
    {"memory|malloc-stats", local_memory_doctor},
    {"memory|purge", local_ok},
    {"memory|stats", local_memory_stats},
    {"module|list", local_module_list},
    {"script|show", local_script_show},
    {"function|kill", local_script_kill},
    {"script|kill", local_script_kill},
    {"synod|rebuild", local_synod_rebuild},
    {"synod|fill", local_synod_fill},
    {"synod|plan", local_synod_plan},
    {"synod|version-gate", local_ok},
    {"txn|list", local_txn_list},
    {"txn|status", local_txn_status},
    {"command|count", local_command_family},
    {"command|docs", local_command_family},
    {"command|getkeys", local_command_family},
    {"command|getkeysandflags", local_command_family},
    {"command|info", local_command_family},
    {"command|list", local_command_family},
    {0},
};

static void bind_handler(struct node *n, const char *name, const struct local_handler *row)
{
    const struct command *cmd = command_named(name);
    ASSERT(cmd && cmd->flags & CMD_LOCAL);
    n->frontend.server_commands[command_index(cmd)] = row;
}

static void bind_help(void *ctx, const struct command *cmd)
{
    static const struct local_handler help = {"help", local_help};
    char name[COMMAND_NAME_MAX];
    if (!(cmd->flags & CMD_CONTAINER)) return;
    snprintf(name, sizeof name, "%s|help", cmd->name);
    cmd = command_named(name);
    if (cmd && cmd->flags & CMD_LOCAL) bind_handler(ctx, name, &help);
}

void local_handlers_init(struct node *n)
{
    const struct local_handler *all[] = {
        server_handlers,   acl_handlers,     monitor_handlers,         client_handlers,
        cluster_handlers,  config_handlers,  shutdown_handlers,        pubsub_handlers,
        tracking_handlers, hotkeys_handlers, command_log_handlers,     gather_handlers,
        follow_handlers,   digest_handlers,  n->hooks.report->commands};
    n->frontend.server_commands = mem_zalloc(command_rows() * sizeof *n->frontend.server_commands);
    for (size_t i = 0; i < COUNT_OF(all); i++)
        for (const struct local_handler *row = all[i]; row->name; row++)
            bind_handler(n, row->name, row);
    FEATURE_FOR_EACH (n, f)
        for (const struct local_handler *row = f->commands; row && row->name; row++)
            bind_handler(n, row->name, row);
    (void)command_children(NULL, bind_help, n);
}
