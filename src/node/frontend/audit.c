/* The audit log, which has one JSON object per line (docs/how-to/secure.md), and MONITOR. Both show
 * commands after admission, and never a password. The audit log covers this node's clients.
 *
 * MONITOR covers all nodes. A node with monitors sends the notice MONITORING once a second
 * (client_bus.h), and the other nodes send it their lines until those notices stop. */
#include "base/assert.h"
#include "node/frontend/client_bus.h"

#include <jansson.h>

#define ARG_BYTES_MAX          1024u /* longer arguments are truncated */
#define MONITOR_ARGS_MAX       1024u /* MONITOR omits further arguments */
#define MONITORING_INTERVAL_NS (1000 * MS)
#define MONITORING_VALID_NS    (3 * MONITORING_INTERVAL_NS)

/* Returns a JSON string in which each byte of `s` is the code point of the same value. Arguments
 * are arbitrary bytes, and jansson rejects a string that is not valid UTF-8. */
static json_t *string_of(struct bytes s)
{
    char utf8[2 * ARG_BYTES_MAX + sizeof "..."], *at = utf8;
    for (size_t i = 0; i < s.size && i < ARG_BYTES_MAX; i++) {
        uint8_t b = s.data[i];
        if (b >= 0x80) *at++ = (char)(0xc0 | b >> 6);
        *at++ = (char)(b >= 0x80 ? b & 0xbf : b);
    }
    if (s.size > ARG_BYTES_MAX) at = stpcpy(at, "...");
    return json_stringn_nocheck(utf8, (size_t)(at - utf8));
}

/* jansson fails only if it is out of memory, which ends the process here as it does elsewhere. */
static void put_field(json_t *line, const char *name, json_t *take_value)
{
    int error = json_object_set_new_nocheck(line, name, take_value);
    ASSERT(!error);
}

static void put_arg(void *args, struct bytes word)
{
    int error = json_array_append_new(args, string_of(word));
    ASSERT(!error);
}

static int append_text(const char *text, size_t size, void *buf)
{
    buf_append(buf, text, size);
    return 0;
}

/* Writes one audit line. `u` is NULL if there is no authenticated user. A user without a client
 * means that a script ran the command. */
static void write_line(struct node *n, const struct client *c, const struct user *u, uint8_t db,
                       const char *event, json_t *take_args)
{
    json_t *line = json_object();
    struct buf text = {0};
    put_field(line, "ms", json_integer((json_int_t)n->wall_ms));
    put_field(line, "event", json_string_nocheck(event));
    if (n->access.audit_rate.dropped)
        put_field(line, "left_out", json_integer((json_int_t)n->access.audit_rate.dropped));
    n->access.audit_rate.dropped = 0;
    if (c) put_field(line, "client", json_integer((json_int_t)c->id));
    if (c || u) {
        put_field(line, "from", string_of(bytes_str(c ? c->conn->peer : "script")));
        put_field(line, "db", json_integer(db));
        put_field(line, "user", string_of(bytes_str(u ? u->name : "")));
    }
    put_field(line, "what", take_args);
    int error = json_dump_callback(line, append_text, &text, JSON_COMPACT | JSON_ENSURE_ASCII);
    ASSERT(!error);
    buf_u8(&text, '\n');
    n->config.callbacks.audit(n->config.callbacks.ctx, buf_bytes(&text));
    buf_deinit(&text);
    json_decref(line);
}

/* Limits events without an authenticated client to a burst of 1000 lines and then ten per second,
 * so that an attacker cannot fill the disk. */
static bool is_rate_limited(struct node *n)
{
    return !rate_limit_admit(&n->access.audit_rate, n->now, 100 * MS, 1000);
}

void audit_event(struct node *n, const struct client *c, const char *event,
                 const struct bytes *word, uint32_t count)
{
    if (!n->config.callbacks.audit || ((!c || c->needs_auth) && is_rate_limited(n))) return;
    json_t *args = json_array();
    for (uint32_t i = 0; i < count; i++) put_arg(args, word[i]);
    write_line(n, c, c && !c->needs_auth ? c->user : NULL, c ? multi_database(c) : 0, event, args);
}

/* Returns true for commands that are recorded for every user, with all their arguments. */
static bool is_administrative(const struct command *cmd)
{
    static const char *const job_commands[] = {"submit", "run",    "result",
                                               "log",    "cancel", "forget"};
    bool is_job = cmd->parent && strcmp(cmd->parent, "job") == 0;
    for (size_t i = 0; is_job && i < sizeof job_commands / sizeof *job_commands; i++)
        if (strcmp(cmd->name, job_commands[i]) == 0) return true;
    return cmd->flags & CMD_ADMIN || (cmd->flags & CMD_WRITE && cmd->flags & CMD_LIBRARY) ||
           cmd->kind == CMD_IS_SCRIPT_FLUSH || acl_required_global_access(cmd);
}

/* Writes a command to the audit log. Administrative commands are logged with all arguments.
 * Commands on keys are logged only if the user's audit rule selects them, and without their
 * values. */
static void record(struct node *n, const struct client *c, const struct user *u, uint8_t db,
                   const struct command *cmd, const struct cmd_args *a)
{
    bool writes = cmd->flags & CMD_WRITE;
    bool all_args = is_administrative(cmd);
    unsigned access = cmd->flags & CMD_SCRIPT ? ACL_ACCESS_READ_WRITE
                      : writes                ? ACL_ACCESS_WRITE
                                              : ACL_ACCESS_READ;
    if (!all_args && !(u->audit & access && (cmd->first || cmd->flags & CMD_SCANS_KEYSPACE)))
        return;
    const char *event = all_args ? "admin" : writes ? "write" : "read";
    json_t *args = json_array();
    all_args |= cmd->flags & CMD_UNDECLARED_KEYS; /* its patterns name keys */
    for (uint32_t i = 0; i < (all_args ? a->count : cmd->parent ? 2 : 1); i++)
        put_arg(args, acl_redact_argument(cmd, a, i));
    if (!all_args) (void)command_keys(cmd, a, put_arg, args);
    write_line(n, c, u, db, event, args);
}

void audit_script_command(void *node, const struct user *u, const struct command *cmd,
                          const struct cmd_args *a, uint8_t db)
{
    struct node *n = node;
    if (n->config.callbacks.audit) record(n, NULL, u, db, cmd, a);
}

/* Appends an argument as MONITOR shows it: in quotes, with unprintable bytes as \xHH. */
static void put_quoted(struct buf *out, struct bytes s)
{
    buf_u8(out, '"');
    for (size_t i = 0; i < s.size && i < ARG_BYTES_MAX; i++) {
        uint8_t b = s.data[i];
        if (b == '"' || b == '\\') buf_u8(out, '\\');
        if (b < ' ' || b > '~') {
            buf_append_bytes(out, BYTES("\\x"));
            buf_append(out, &"0123456789abcdef"[b / 16], 1);
            b = (uint8_t) "0123456789abcdef"[b % 16];
        }
        buf_u8(out, b);
    }
    buf_append_bytes(out, s.size > ARG_BYTES_MAX ? BYTES("...\"") : BYTES("\""));
}

/* Sends a line to this node's monitors, except for the client `source`, which may be NULL. */
static void show_line(struct node *n, const struct client *source, struct bytes line)
{
    for (struct list *l = n->access.monitors.next; l != &n->access.monitors; l = l->next) {
        struct client *c = LIST_OF(l, struct client, monitor);
        if (c != source) client_push_or_close(c, line);
    }
}

/* Sends a line to the monitors of all nodes. A node with a long backlog misses it. */
static void publish_line(struct node *n, const struct client *source, struct bytes line)
{
    show_line(n, source, line);
    for (uint16_t i = 1; n->access.monitored && i <= n->node_id_max; i++)
        if (n->now < n->frontend.client_bus->monitored_until[i])
            (void)client_bus_notify(n, i, CLIENT_NOTICE_MONITOR_LINE, BYTES(""), line);
}

void audit_command(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct node *n = c->node;
    struct buf line = {0};
    if (n->config.callbacks.audit) record(n, c, c->user, multi_database(c), cmd, a);
    if (!monitor_is_on(n) || cmd->flags & CMD_ADMIN) return;
    buf_printf(&line, "+%lld.%03d000 [%u %s]", (long long)n->wall_ms / 1000,
               (int)(n->wall_ms % 1000), c->db, c->conn->peer);
    for (uint32_t i = 0; i < a->count && i < MONITOR_ARGS_MAX; i++)
        buf_u8(&line, ' '), put_quoted(&line, acl_redact_argument(cmd, a, i));
    buf_append_bytes(&line, BYTES("\r\n"));
    publish_line(n, c, buf_bytes(&line));
    buf_deinit(&line);
}

void monitor_on_line(struct node *n, struct bytes line)
{
    show_line(n, NULL, line);
}

void monitor_on_monitoring(struct node *n, uint16_t from)
{
    n->frontend.client_bus->monitored_until[from] = n->now + MONITORING_VALID_NS;
    n->access.monitored = true;
}

void monitor_tick(struct node *n)
{
    struct client_bus *bus = n->frontend.client_bus;
    bool announces = !list_empty(&n->access.monitors) && !n->config.redirect &&
                     node_cluster_version(n) >= CLIENT_BUS_CLUSTER_VERSION &&
                     node_every(n, &bus->monitoring_at, MONITORING_INTERVAL_NS);
    if (!announces && !n->access.monitored) return;
    n->access.monitored = false;
    for (uint16_t i = 1; i <= n->node_id_max; i++) {
        if (announces)
            (void)client_bus_notify(n, i, CLIENT_NOTICE_MONITORING, BYTES(""), BYTES(""));
        n->access.monitored |= n->now < bus->monitored_until[i];
    }
}

static bool monitor_run(struct local_context *l, uint16_t from, struct client_result *result)
{
    (void)result;
    struct client *c = l->c;
    if (!c) return monitor_on_monitoring(l->n, from), true;
    if (list_empty(&c->monitor)) list_push(&l->n->access.monitors, &c->monitor);
    c->pushes_after = c->replies.seq + c->replies.count + 1;
    return true;
}

const struct client_call_type client_call_monitor = {CLIENT_CALL_MONITOR, 1, true, monitor_run,
                                                     client_call_reply_ok};

static void monitor(struct local_context *l)
{
    client_bus_call(l, &client_call_monitor, l->a);
}

const struct local_handler audit_handlers[] = {{"monitor", monitor}, {0}};
