/* MONITOR, which shows the commands of clients and scripts after admission, and never a password.
 *
 * MONITOR covers all nodes. A node with monitors sends the notice MONITORING once a second
 * (client_bus.h), and the other nodes send it their lines until those notices stop. */
#include "node/frontend/client_bus.h"

#define ARG_BYTES_MAX    1024u /* longer arguments are truncated */
#define MONITOR_ARGS_MAX 1024u /* MONITOR omits further arguments */
/* MONITOR omits the further commands of a script, and further scripts of a loop iteration. */
#define SCRIPT_LINES_BYTES_MAX (1u << 20)
#define MONITORING_INTERVAL_NS (1000 * MS)
#define MONITORING_VALID_NS    (3 * MONITORING_INTERVAL_NS)
constexpr size_t LINES_BYTES_MAX = 64u << 10; /* more are sent before the iteration ends */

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

/* Sends the collected lines to this node's monitors, except for `source`, which may be NULL. */
static void send_lines(struct node *n, const struct client *source)
{
    struct buf *lines = &n->frontend.client_bus->lines;
    if (!lines->size) return;
    struct push push = push_of(buf_bytes(lines));
    LIST_FOR_EACH (struct client, c, &n->access.monitors, monitor)
        if (c != source) push_send(c, &push);
    push_end(&push);
    buf_deinit(lines);
}

/* Collects a line for this node's monitors, so that they can share one copy of many lines. The
 * client `source`, which may be NULL, does not get it. */
static void show_line(struct node *n, const struct client *source, struct bytes line)
{
    struct buf *lines = &n->frontend.client_bus->lines;
    bool excludes = source && !list_empty(&source->monitor);
    if (list_empty(&n->access.monitors)) return;
    if (excludes || lines->size >= LINES_BYTES_MAX) send_lines(n, NULL);
    buf_append_bytes(lines, line);
    if (excludes) send_lines(n, source);
}

/* Sends a line to the monitors of all nodes. A node with a long backlog misses it. */
static void publish_line(struct node *n, const struct client *source, struct bytes line)
{
    show_line(n, source, line);
    if (!n->access.monitored) return;
    NODE_FOR_EACH (n, i)
        if (n->now < n->frontend.client_bus->monitored_until[node_position(i)])
            (void)client_bus_notify(n, i, CLIENT_NOTICE_MONITOR_LINE, BYTES(""), line);
}

static void put_line(const struct node *n, uint8_t db, const char *source,
                     const struct command *cmd, const struct cmd_args *a, struct buf *out)
{
    buf_printf(out, "+%lld.%03d000 [%u %s]", (long long)n->wall_ms / 1000, (int)(n->wall_ms % 1000),
               db, source);
    for (uint32_t i = 0; i < a->count && i < MONITOR_ARGS_MAX; i++) {
        buf_u8(out, ' ');
        put_quoted(out, acl_redact_argument(cmd, a, i));
    }
    buf_append_bytes(out, BYTES("\r\n"));
}

static void publish_script_lines(struct node *n, const struct client *except)
{
    struct buf *lines = &n->frontend.client_bus->script_lines;
    if (!lines->size) return;
    publish_line(n, except, buf_bytes(lines));
    buf_deinit(lines);
}

void monitor_command(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct node *n = c->node;
    SCOPED_BUF line = {0};
    if (!list_empty(&c->monitor)) send_lines(n, NULL); /* they precede its reply */
    if (!monitor_is_on(n) || cmd->flags & CMD_ADMIN) return;
    publish_script_lines(n, c);
    put_line(n, c->db, c->conn->peer, cmd, a, &line);
    publish_line(n, c, buf_bytes(&line));
}

void monitor_describe_script_call(void *node, uint8_t db, const struct command *cmd,
                                  const struct cmd_args *a, struct buf *lines)
{
    if (monitor_is_on(node) && lines->size < SCRIPT_LINES_BYTES_MAX)
        put_line(node, db, "lua", cmd, a, lines);
}

void monitor_report_script_calls(void *node, struct bytes lines)
{
    struct buf *all = &((struct node *)node)->frontend.client_bus->script_lines;
    if (all->size < SCRIPT_LINES_BYTES_MAX) buf_append_bytes(all, lines);
}

void monitor_end_iteration(struct node *n)
{
    publish_script_lines(n, NULL);
    send_lines(n, NULL);
}

void monitor_on_line(struct node *n, struct bytes line)
{
    show_line(n, NULL, line);
}

void monitor_on_monitoring(struct node *n, uint16_t from)
{
    n->frontend.client_bus->monitored_until[node_position(from)] = n->now + MONITORING_VALID_NS;
    n->access.monitored = true;
}

void monitor_tick(struct node *n)
{
    struct client_bus *bus = n->frontend.client_bus;
    bool announces = !list_empty(&n->access.monitors) && !n->config.redirect &&
                     node_every(n, &bus->monitoring_at, MONITORING_INTERVAL_NS);
    if (!announces && !n->access.monitored) return;
    n->access.monitored = false;
    NODE_FOR_EACH (n, i) {
        if (announces)
            (void)client_bus_notify(n, i, CLIENT_NOTICE_MONITORING, BYTES(""), BYTES(""));
        n->access.monitored |= n->now < bus->monitored_until[node_position(i)];
    }
}

static bool monitor_run(struct local_context *l, uint16_t from, struct client_result *result)
{
    (void)result;
    struct client *c = l->c;
    if (!c) {
        monitor_on_monitoring(l->n, from);
        return true;
    }
    send_lines(l->n, NULL); /* of earlier commands */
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

const struct local_handler monitor_handlers[] = {{"monitor", monitor}, {0}};
