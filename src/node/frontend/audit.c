/* The audit log, which has one JSON object per line (docs/how-to/secure.md), and MONITOR. Both show
 * the commands of this node's clients after admission. Neither ever shows a password. */
#include "node/frontend/server_commands.h"

#define ARG_BYTES_MAX    1024u /* longer arguments are truncated */
#define MONITOR_ARGS_MAX 1024u /* MONITOR omits further arguments */

/* Appends a quoted string. An unprintable byte is written as `escape` followed by two hex
 * digits. */
static void put_quoted(struct buf *out, struct bytes s, const char *escape)
{
    buf_u8(out, '"');
    for (size_t i = 0; i < s.size && i < ARG_BYTES_MAX; i++) {
        uint8_t b = s.data[i];
        if (b == '"' || b == '\\') buf_u8(out, '\\');
        if (b < ' ' || b > '~') {
            buf_append_bytes(out, bytes_str(escape));
            buf_append(out, &"0123456789abcdef"[b / 16], 1);
            b = (uint8_t) "0123456789abcdef"[b % 16];
        }
        buf_u8(out, b);
    }
    buf_append_bytes(out, s.size > ARG_BYTES_MAX ? BYTES("...\"") : BYTES("\""));
}

static void put_arg(void *ctx, struct bytes word)
{
    struct buf *line = ctx;
    if (line->data[line->size - 1] != '[') buf_u8(line, ',');
    put_quoted(line, word, "\\u00");
}

/* Starts an audit line. `u` is NULL if there is no authenticated user. A user without a client
 * means that a script ran the command. */
static struct buf line_begin(struct node *n, const struct client *c, const struct user *u,
                             uint8_t db, const char *event)
{
    struct buf line = {0};
    buf_printf(&line, "{\"ms\":%lld,\"event\":\"%s\"", (long long)n->wall_ms, event);
    if (n->access.audit_rate.dropped)
        buf_printf(&line, ",\"left_out\":%llu", (unsigned long long)n->access.audit_rate.dropped);
    n->access.audit_rate.dropped = 0;
    if (c)
        buf_printf(&line, ",\"client\":%llu,\"from\":\"%s\"", (unsigned long long)c->id,
                   c->conn->peer);
    else if (u)
        buf_append_bytes(&line, BYTES(",\"from\":\"script\""));
    if (c || u) {
        buf_printf(&line, ",\"db\":%u,\"user\":", db);
        put_quoted(&line, bytes_str(u ? u->name : ""), "\\u00");
    }
    buf_append_bytes(&line, BYTES(",\"what\":["));
    return line;
}

static void line_end(const struct node *n, struct buf *take_line)
{
    buf_append_bytes(take_line, BYTES("]}\n"));
    n->config.audit(n->config.ctx, buf_bytes(take_line));
    buf_deinit(take_line);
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
    if (!n->config.audit || ((!c || c->needs_auth) && is_rate_limited(n))) return;
    struct buf line =
        line_begin(n, c, c && !c->needs_auth ? c->user : NULL, c ? multi_database(c) : 0, event);
    for (uint32_t i = 0; i < count; i++) put_arg(&line, word[i]);
    line_end(n, &line);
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
    struct buf line = line_begin(n, c, u, db, all_args ? "admin" : writes ? "write" : "read");
    all_args |= cmd->flags & CMD_UNDECLARED_KEYS; /* its patterns name keys */
    for (uint32_t i = 0; i < (all_args ? a->count : cmd->parent ? 2 : 1); i++)
        put_arg(&line, acl_redact_argument(cmd, a, i));
    if (!all_args) (void)command_keys(cmd, a, put_arg, &line);
    line_end(n, &line);
}

void audit_script_command(void *node, const struct user *u, const struct command *cmd,
                          const struct cmd_args *a, uint8_t db)
{
    struct node *n = node;
    if (n->config.audit) record(n, NULL, u, db, cmd, a);
}

void audit_command(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct node *n = c->node;
    struct list *all = &n->access.monitors;
    struct buf line = {0};
    if (n->config.audit) record(n, c, c->user, multi_database(c), cmd, a);
    if (list_empty(all) || cmd->flags & CMD_ADMIN) return;
    buf_printf(&line, "+%lld.%03d000 [%u %s]", (long long)n->wall_ms / 1000,
               (int)(n->wall_ms % 1000), c->db, c->conn->peer);
    for (uint32_t i = 0; i < a->count && i < MONITOR_ARGS_MAX; i++)
        buf_u8(&line, ' '), put_quoted(&line, acl_redact_argument(cmd, a, i), "\\x");
    buf_append_bytes(&line, BYTES("\r\n"));
    for (struct list *l = all->next; l != all; l = l->next)
        if (l != &c->monitor)
            client_push_or_close(LIST_OF(l, struct client, monitor), buf_bytes(&line));
    buf_deinit(&line);
}

static void monitor(struct local_context *l)
{
    struct client *c = l->c;
    if (list_empty(&c->monitor)) list_push(&l->n->access.monitors, &c->monitor);
    c->pushes_after = c->reply_seq + c->reply_count + 1;
    reply_ok(l->out);
}

const struct local_handler audit_handlers[] = {{"monitor", monitor}, {0}};
