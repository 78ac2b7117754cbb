/* COMMANDLOG and SLOWLOG: each node's logs of its clients' slow commands, large requests and large
 * replies. SLOWLOG is another name for the first log. Each log is a ring of COMMAND_LOG_ENTRIES
 * entries, whose arguments are shortened and have their passwords removed. */
#include "node/core/settings.h"
#include "node/frontend/server_commands.h"

#include <stdio.h>

#define GET_DEFAULT 10 /* entries for SLOWLOG GET without a count */

static const struct {
    const char *name;
    enum setting_id threshold, length;
} logs[COMMAND_LOGS] = {
    [COMMAND_LOG_SLOW] = {"slow", SETTING_SLOWLOG_MICROS, SETTING_SLOWLOG_ENTRIES},
    [COMMAND_LOG_REQUEST] = {"large-request", SETTING_LARGE_REQUEST_BYTES,
                             SETTING_LARGE_REQUEST_ENTRIES},
    [COMMAND_LOG_REPLY] = {"large-reply", SETTING_LARGE_REPLY_BYTES, SETTING_LARGE_REPLY_ENTRIES},
};

static void entry_deinit(struct command_log_entry *e)
{
    buf_deinit(&e->args), buf_deinit(&e->client_name);
}

void command_log_deinit(struct node *n)
{
    for (int type = 0; type < COMMAND_LOGS; type++)
        for (int i = 0; i < COMMAND_LOG_ENTRIES; i++)
            entry_deinit(&n->frontend.logs[type].entry[i]);
}

static void add_entry(struct client *c, enum command_log_type type, uint64_t value)
{
    struct node *n = c->node;
    struct command_log *log = &n->frontend.logs[type];
    if (!setting_number(n, logs[type].length)) return;
    struct command_log_entry *e = &log->entry[log->count++ % COMMAND_LOG_ENTRIES];
    entry_deinit(e);
    *e = (struct command_log_entry){.id = log->id++, .at_ms = n->wall_ms, .value = (int64_t)value};
    client_put_slowlog_args(c, &e->args);
    snprintf(e->client, sizeof e->client, "%s", c->conn->peer);
    e->client_name = buf_copy(buf_bytes(&c->labels.name));
}

/* A threshold of -1, which disables a log, becomes a number that no value reaches. */
static inline void note(struct client *c, enum command_log_type type, uint64_t value)
{
    if (value >= (uint64_t)setting_number(c->node, logs[type].threshold)) add_entry(c, type, value);
}

void command_log_record(struct client *c, uint64_t micros, size_t request_bytes, size_t reply_bytes)
{
    note(c, COMMAND_LOG_SLOW, micros);
    note(c, COMMAND_LOG_REQUEST, request_bytes);
    note(c, COMMAND_LOG_REPLY, reply_bytes);
}

/* ---- commands ---- */

/* Returns the log that the command's last argument names, or -1 after an error reply. */
static int type_of(struct local_context *l)
{
    if (l->handler->variant) return COMMAND_LOG_SLOW;
    for (int type = 0; type < COMMAND_LOGS; type++)
        if (arg_is(l, l->a->count - 1, logs[type].name)) return type;
    reply_error(l->out,
                "ERR type should be one of the following: slow, large-request, large-reply");
    return -1;
}

static uint64_t length_of(const struct node *n, int type)
{
    uint64_t most = (uint64_t)setting_number(n, logs[type].length);
    return n->frontend.logs[type].count < most ? n->frontend.logs[type].count : most;
}

static void reply_entry(const struct command_log_entry *e, struct reply *out)
{
    struct reader r = reader_of(buf_bytes(&e->args));
    size_t words = 0;
    for (; reader_remaining(&r); words++) (void)reader_blob(&r);
    reply_array(out, 6);
    reply_i64(out, (int64_t)e->id);
    reply_i64(out, e->at_ms / 1000);
    reply_i64(out, e->value);
    reply_array(out, words);
    for (r = reader_of(buf_bytes(&e->args)); reader_remaining(&r);)
        reply_bulk(out, reader_blob(&r));
    reply_bulk_str(out, e->client);
    reply_bulk(out, buf_bytes(&e->client_name));
}

void command_log_reply(const struct node *n, enum command_log_type type, uint64_t count,
                       struct reply *out)
{
    const struct command_log *log = &n->frontend.logs[type];
    if (count > length_of(n, type)) count = length_of(n, type);
    reply_array(out, count);
    for (uint64_t i = 0; i < count; i++)
        reply_entry(&log->entry[(log->count - 1 - i) % COMMAND_LOG_ENTRIES], out);
}

static void local_get(struct local_context *l)
{
    int64_t want = GET_DEFAULT;
    if (l->a->count > 2 && (!bytes_to_i64(l->a->v[2], &want) || want < -1))
        return reply_error(l->out, "ERR count should be greater than or equal to -1");
    int type = type_of(l);
    if (type < 0) return;
    command_log_reply(l->n, type, (uint64_t)want, l->out);
}

static void local_len(struct local_context *l)
{
    int type = type_of(l);
    if (type >= 0) reply_i64(l->out, (int64_t)length_of(l->n, type));
}

static void local_reset(struct local_context *l)
{
    int type = type_of(l);
    if (type < 0) return;
    l->n->frontend.logs[type].count = 0;
    reply_ok(l->out);
}

/* The variant is set for SLOWLOG, which has no argument for the type. */
const struct local_handler command_log_handlers[] = {
    {"commandlog|get", local_get},
    {"commandlog|len", local_len},
    {"commandlog|reset", local_reset},
    {"slowlog|get", local_get, true},
    {"slowlog|len", local_len, true},
    {"slowlog|reset", local_reset, true},
    {0},
};
