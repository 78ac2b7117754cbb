/* The audit log, which has one JSON object per line (docs/how-to/secure.md). It shows the commands
 * of this node's clients after admission, and never a password. */
#include "base/array.h"
#include "base/assert.h"
#include "node/frontend/frontend.h"
#include "node/frontend/login.h"

#include <jansson.h>

#define ARG_BYTES_MAX 1024u /* longer arguments are truncated */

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
    SCOPED_BUF text = {0};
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
    if (c && c->login) put_field(line, "subject", string_of(bytes_str(c->login->login.subject)));
    put_field(line, "what", take_args);
    int error = json_dump_callback(line, append_text, &text, JSON_COMPACT | JSON_ENSURE_ASCII);
    ASSERT(!error);
    buf_u8(&text, '\n');
    n->config.callbacks.audit(n->config.callbacks.ctx, buf_bytes(&text));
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
    return cmd->flags & CMD_ADMIN || (cmd->flags & CMD_WRITE && cmd->flags & CMD_LIBRARY) ||
           command_has(cmd, CMD_AUDITED) || acl_required_global_access(cmd);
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
    bool names_index = cmd->fanout == CMD_FANOUT_SCATTER && a->count > 1;
    for (uint32_t i = 0; i < (all_args ? a->count : cmd->parent || names_index ? 2 : 1); i++)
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

void audit_command(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    if (c->node->config.callbacks.audit) record(c->node, c, c->user, multi_database(c), cmd, a);
    monitor_command(c, cmd, a);
}
