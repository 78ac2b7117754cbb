/* What a client asks: the command is found, passes the gate (redis/command/admission.h), and is queued, answered
 * by the node itself (server_commands.c), or sent to its groups (execute.c). */
#include "node/frontend/server_commands.h"
#include "base/assert.h"
#include "base/crash.h"
#include "redis/command/blocking.h"

#define UNREAD_MAX (8u << 10) /* bytes of replies for one client, beyond the memory budget */

/* A transaction's command whose keys are led elsewhere, where clients are to be told so. */
static bool queue_moved(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct node *n = c->node;
    uint16_t slot;
    struct group *g = n->config.redirect ? route_keys(n, cmd, a, &slot) : NULL;
    if (!g || group_serves(g) || !dispatch_moved(c, g, slot)) return false;
    multi_break(c);
    return true;
}

/* Most clients ask the same thing again and again. */
static const struct command *find_command(const struct command *last, const struct cmd_args *a)
{
    bool plain = last && !last->parent && !(last->flags & CMD_CONTAINER);
    return plain && bytes_equal_nocase(a->v[0], last->name) ? last : command_find(a, NULL);
}

bool dispatch_admits(struct client *c, uint8_t db, const struct command *cmd,
                     const struct cmd_args *a, struct reply *out)
{
    struct node *n = c->node;
    struct gate gate = {.listens = c->listener && c->version == 2,
                        .level = node_level(n),
                        .stranger = c->stranger,
                        .unjoined = !n->group_count,
                        .user = c->ticket ? c->user : NULL,
                        .db = db,
                        .scripting_disabled = n->config.scripting_disabled};
    if (c->multi && multi_count(c) >= 0) gate.way = GATE_MULTI;
    if (c->session) gate.way = GATE_BEGIN, gate.read_only = session_reads_only(c);
    n->access.asker = c;
    bool admitted = gate_admits(&gate, cmd, a, out);
    n->access.asker = NULL;
    return admitted;
}

static bool is_admitted(struct client *c, const struct command *cmd, const struct cmd_args *a,
                        struct reply *out)
{
    struct node *n = c->node;
    if (!dispatch_admits(c, c->multi ? multi_database(c) : c->db, cmd, a, out)) return false;
    /* It may have selected before the node had joined, and knew its cluster's level. */
    if (c->db && !client_may_select(c, c->db, out)) return false;
    if (!budget_is_for(cmd) || budget_left(n)) return true;
    n->stats.refused_memory++;
    reply_error(out, TEXT_MEMORY);
    return false;
}

bool dispatch_pauses(struct node *n, const struct command *cmd, const struct cmd_args *a)
{
    if (!(cmd->flags & CMD_WRITE)) return cmd->flags & (CMD_PUBLISH | CMD_PAUSED);
    if (cmd->flags & CMD_SYSTEM) return cmd->flags & CMD_LIBRARY;
    return !(cmd->flags & CMD_SCRIPT) || script_may_write(n, cmd, a);
}

static bool hold_back(struct client *c)
{
    c->stalled = c->held_back = true;
    c->node->held_back++;
    return true;
}

/* Beyond the budget not even refusals may pile up. */
static bool must_read_first(struct client *c)
{
    size_t unread = io_conn_backlog(c->conn) + c->held.size - c->held_at;
    return unread > UNREAD_MAX && !budget_left(c->node) && hold_back(c);
}

/* These ask groups in the node's name, so they could overtake what their client has asked before.
 * True: they wait until that is answered (client_release). */
static bool is_fenced(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    uint64_t ms;
    bool blocks = c->async && cmd->awaits && multi_count(c) < 0 && await_time(cmd, a, &ms);
    c->fenced = blocks || (cmd->flags & CMD_FENCE && c->answer_count);
    return c->fenced;
}

/* By CLIENT PAUSE or its user's limits; or it may publish, and subscribers are far behind.
 * True: the client is stalled.
 */
static bool is_held_back(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct node *n = c->node;
    bool exec = cmd->kind == CMD_IS_EXEC;
    uint32_t flags = exec ? multi_flags(c) : cmd->flags;
    bool paused = n->now < n->hold_until && !(cmd->flags & CMD_NOPAUSE) &&
                  (n->holds_all || (exec ? flags & CMD_PAUSED : dispatch_pauses(n, cmd, a)));
    bool waits = (paused || (flags & CMD_PUBLISH && post_lags(n))) &&
                 (exec || multi_count(c) < 0); /* else it is only queued */
    if (c->user->bytes_max) waits |= client_in_flight(c) > auth_share(c);
    return (waits || (c->user->ops_max && !auth_has_turn(c))) && hold_back(c);
}

void local_command(struct client *c, const struct command *cmd, const struct cmd_args *a,
                   struct reply *out)
{
    const struct local_row *row = c->node->locals[command_index(cmd)];
    ASSERT(row); /* tests/node/test_clients.c asks every one */
    row->fn(&(struct local){c, c->node, cmd, a, out, row});
}

/* Its reply is in `out`, or it has added an answer that waits. */
static void carry_out(struct client *c, const struct command *cmd, const struct cmd_args *a,
                      bool queues, struct reply *out)
{
    struct node *n = c->node;
    c->last_command = cmd;
    if (c->tracker && !queues) {
        struct cmd_args rest;
        const struct command *inner = gate_inner(cmd, a, &rest);
        track_command(c, inner, &rest);
    }
    if (queues) {
        if (!queue_moved(c, cmd, a)) multi_queue(c, cmd, a, out);
    } else if (cmd->flags & CMD_LOCAL) {
        io_doing(n->io, cmd->name, UINT32_MAX);
        local_command(c, cmd, a, out);
        if (!(cmd->flags & CMD_FAST)) slice_measure(n);
    } else if (c->session) {
        session_command(c, cmd, a, out);
    } else if (cmd->flags & CMD_PUBLISH) {
        dispatch_publish(c, cmd, a);
    } else if (cmd->spread != CMD_SPREAD_NONE) {
        request_spread(c, cmd, a);
    } else {
        dispatch_keyed(c, cmd, a, false, out);
    }
}

/* Any web page can make a browser send an HTTP request to this port, and the lines of its body
 * would run as inline commands. As in Redis, a POST or a Host header therefore closes the
 * connection before the body is parsed. Returns true if it did. */
static bool reject_http(struct client *c, const struct cmd_args *a, struct reply *out)
{
    struct node *n = c->node;
    struct bytes word = a->v[0];
    bool is_host = word.size >= 5 && bytes_equal_nocase(bytes_of(word.data, 5), "host:");
    if (!is_host && !bytes_equal_nocase(word, "post")) return false;
    if (rate_limit_admit(&n->access.http_warning_rate, n->now, 60000 * MS, 1))
        node_log(n, LOG_LEVEL_WARN,
                 "closed the connection from %s, which sent HTTP to the client port; this is a "
                 "misconfigured monitor or an attack through a web browser",
                 c->conn->peer);
    reply_error(out, "ERR Protocol error: this port speaks RESP, not HTTP");
    c->closing = true;
    return true;
}

static bool dispatch(struct client *c, const struct command *cmd)
{
    struct cmd_args a = {c->args.v, c->args.count}, rest;
    struct reply out = {&c->held, c->version};
    size_t before = c->held.size;
    uint32_t answers = c->answer_count;
    const struct command *inner = gate_inner(cmd, &a, &rest);
    bool exec = inner && inner->kind == CMD_IS_EXEC;
    enum script_resolved how = SCRIPT_ANSWERED;

    if (must_read_first(c)) return false;
    c->last_command = NULL;
    bool rejected = cmd ? exec && multi_ends_badly(c, &rest, &out) : reject_http(c, &a, &out);
    if (!rejected && is_admitted(c, cmd, &a, &out))
        how = is_fenced(c, inner, &rest) || is_held_back(c, inner, &rest)
                  ? SCRIPT_STALL
                  : script_resolve(c, inner, &rest);
    if (how == SCRIPT_STALL) return false;
    c->node->stats.commands++;
    c->commands++;
    if (how == SCRIPT_GO) {
        if (c->node->config.audit || !list_empty(&c->node->access.monitors))
            audit_command(c, inner, &rest);
        if (cmd->kind == CMD_IS_EVALSHA) cmd = command_find(&a, NULL); /* EVAL by now */
        carry_out(c, cmd, &a,
                  c->multi && multi_count(c) >= 0 && !exec && !(cmd->flags & CMD_UNQUEUED), &out);
    } else {
        script_settled(c);
        multi_break(c);
    }
    if (c->tracker && multi_count(c) < 0 && !(cmd && cmd->parent && cmd->flags & CMD_LOCAL))
        c->tracker->caching = false;
    if (c->answer_count == answers) client_answer(c, HOLD_NONE, before);
    return true;
}

bool dispatch_command(struct client *c)
{
    const struct command *cmd =
        find_command(c->last_command, &(struct cmd_args){c->args.v, c->args.count});
    struct crash_note note = {cmd ? cmd->name : NULL, cmd ? cmd->parent : NULL};
    crash_note_push(&note);
    bool taken = dispatch(c, cmd);
    crash_note_pop(&note);
    return taken;
}

/* ---- commands with a life of their own ---- */

void request_sleep(struct client *c, const struct command *cmd, const struct cmd_args *a,
                   uint64_t ns)
{
    struct request *r = client_request(c);
    request_take(r, cmd, a, c->version);
    r->group = UINT32_MAX;
    r->state = REQUEST_RUNNING;
    r->sleeping = true;
    request_until(r, c->node->now + ns);
    c->barrier = r;
}

void request_trace(struct client *c, const struct cmd_args *a, struct reply *out)
{
    struct cmd_args inner = {a->v + 1, a->count - 1};
    const struct command *cmd = command_find(&inner, NULL);
    if (cmd->kind == CMD_IS_EXEC)
        multi_end_exec(c, true, (struct bytes){0}, out);
    else
        dispatch_keyed(c, cmd, &inner, true, out);
}

bool front_keeps(struct request *r)
{
    if (r->client->tracker) track_replied(r);
    if (r->watching) multi_watched(r);
    if (r->selects) multi_selected(r);
    return block_begins(r);
}
