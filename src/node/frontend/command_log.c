/* COMMANDLOG and SLOWLOG: each node's logs of its clients' slow commands, large requests and large
 * replies. SLOWLOG is another name for the first log. The arguments in an entry are shortened and
 * have their passwords removed.
 *
 * A full log drops the oldest entry of the command that has the most entries, so that one slow
 * pipeline cannot push out everything else. Each command also has totals and its worst entry, which
 * stay until the log is reset. A log therefore has at most COMMAND_LOG_ENTRIES entries plus one for
 * each row of the command table. */
#include "base/mem.h"
#include "node/frontend/client_bus.h"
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

struct entry {
    struct command_group *group;
    uint64_t id;
    int64_t at_ms;
    uint64_t value;      /* a duration in microseconds, or a size in bytes */
    uint64_t compute_us; /* the part of a duration that was spent on evaluation */
    struct buf args;     /* the command's arguments, as blobs */
    char client[64];
    struct buf client_name;
};

/* The totals of all entries that one command has had since the last reset. */
struct command_group {
    const struct command *command;
    uint64_t count, value, compute_us;
    int64_t last_ms;
    uint32_t kept; /* how many of them the log still has */
    struct entry worst;
};

struct command_log {
    uint64_t next_id;
    uint32_t count;
    struct entry *entry[COMMAND_LOG_ENTRIES + 1]; /* oldest first */
    struct command_group *group[];                /* by command_index; NULL: no entry yet */
};

static void entry_deinit(struct entry *e)
{
    buf_deinit(&e->args), buf_deinit(&e->client_name);
}

static void remove_entry(struct command_log *log, uint32_t i)
{
    log->entry[i]->group->kept--;
    entry_deinit(log->entry[i]);
    mem_free(log->entry[i]);
    memmove(&log->entry[i], &log->entry[i + 1], (--log->count - i) * sizeof *log->entry);
}

static void log_clear(struct command_log *log)
{
    if (!log) return;
    while (log->count) remove_entry(log, log->count - 1);
    for (size_t i = 0, rows = command_rows(); i < rows; i++) {
        if (log->group[i]) entry_deinit(&log->group[i]->worst);
        mem_free(log->group[i]);
        log->group[i] = NULL;
    }
}

void command_log_deinit(struct node *n)
{
    for (int type = 0; type < COMMAND_LOGS; type++)
        log_clear(n->frontend.logs[type]), mem_free(n->frontend.logs[type]);
}

static void entry_erase(struct entry *e)
{
    struct reader r = reader_of(buf_bytes(&e->args));
    (void)reader_blob(&r);
    if (!reader_remaining(&r)) return;
    e->args.size -= reader_remaining(&r);
    buf_blob(&e->args, BYTES("(erased)"));
}

void command_log_erase(struct node *n)
{
    for (int type = 0; type < COMMAND_LOGS; type++) {
        struct command_log *log = n->frontend.logs[type];
        for (uint32_t i = 0; log && i < log->count; i++) entry_erase(log->entry[i]);
        for (size_t i = 0; log && i < command_rows(); i++)
            if (log->group[i]) entry_erase(&log->group[i]->worst);
    }
}

/* Returns the position of the oldest entry of the command that has the most entries. */
static uint32_t most_redundant(const struct command_log *log)
{
    uint32_t found = 0;
    for (uint32_t i = 1; i < log->count && 2 * log->entry[found]->group->kept < log->count; i++)
        if (log->entry[i]->group->kept > log->entry[found]->group->kept) found = i;
    return found;
}

static void add_to_group(const struct entry *e)
{
    struct command_group *g = e->group;
    g->count++, g->kept++;
    g->value += e->value;
    g->compute_us += e->compute_us;
    g->last_ms = e->at_ms;
    if (g->count > 1 && e->value <= g->worst.value) return;
    entry_deinit(&g->worst);
    g->worst = *e;
    g->worst.args = buf_copy(buf_bytes(&e->args));
    g->worst.client_name = buf_copy(buf_bytes(&e->client_name));
}

static struct command_group *group_of_command(struct command_log *log, const struct command *cmd)
{
    struct command_group **g = &log->group[command_index(cmd)];
    if (!*g) *g = mem_zalloc(sizeof **g), (*g)->command = cmd;
    return *g;
}

/* Groups compute in parallel, so their times can add up to more than the command's duration. */
static uint64_t compute_us_of(const struct queued_reply *a, uint64_t duration_us)
{
    uint64_t us = (a->compute_ns + (a->request ? a->request->charge.compute_ns : 0)) / 1000;
    return us < duration_us ? us : duration_us;
}

static void add_entry(struct client *c, const struct queued_reply *a, enum command_log_type type,
                      uint64_t value)
{
    struct node *n = c->node;
    struct command_log *log = n->frontend.logs[type];
    int64_t length_max = setting_number(n, logs[type].length);
    if (!length_max) return;
    if (!log) {
        log = n->frontend.logs[type] =
            mem_zalloc(sizeof *log + command_rows() * sizeof *log->group);
        log->next_id = n->config.age.counters;
    }
    struct entry *e = log->entry[log->count++] = mem_alloc(sizeof *e);
    *e = (struct entry){group_of_command(log, a->counted), log->next_id++, n->wall_ms, value};
    if (type == COMMAND_LOG_SLOW) e->compute_us = compute_us_of(a, value);
    client_put_slowlog_args(c, &e->args);
    snprintf(e->client, sizeof e->client, "%s", c->conn->peer);
    e->client_name = buf_copy(buf_bytes(&c->labels.name));
    add_to_group(e);
    while (log->count > length_max) remove_entry(log, most_redundant(log));
}

/* A threshold of -1, which disables a log, becomes a number that no value reaches. */
static inline void note(struct client *c, const struct queued_reply *a, enum command_log_type type,
                        uint64_t value)
{
    if (value >= (uint64_t)setting_number(c->node, logs[type].threshold) && !c->labels.is_unlogged)
        add_entry(c, a, type, value);
}

void command_log_record(struct client *c, const struct queued_reply *a, uint64_t micros,
                        size_t reply_bytes)
{
    note(c, a, COMMAND_LOG_SLOW, micros);
    note(c, a, COMMAND_LOG_REQUEST, a->request_bytes);
    note(c, a, COMMAND_LOG_REPLY, reply_bytes);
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
    uint64_t count = n->frontend.logs[type] ? n->frontend.logs[type]->count : 0;
    return count < most ? count : most;
}

static void reply_entry(const struct entry *e, struct reply *out)
{
    struct reader r = reader_of(buf_bytes(&e->args));
    size_t words = 0;
    for (; reader_remaining(&r); words++) (void)reader_blob(&r);
    reply_array(out, 6);
    reply_i64(out, (int64_t)e->id);
    reply_i64(out, e->at_ms / 1000);
    reply_i64(out, (int64_t)e->value);
    reply_array(out, words);
    for (r = reader_of(buf_bytes(&e->args)); reader_remaining(&r);)
        reply_bulk(out, reader_blob(&r));
    reply_bulk_str(out, e->client);
    reply_bulk(out, buf_bytes(&e->client_name));
}

void command_log_reply(const struct node *n, enum command_log_type type, uint64_t count,
                       struct reply *out)
{
    const struct command_log *log = n->frontend.logs[type];
    if (count > length_of(n, type)) count = length_of(n, type);
    reply_array(out, count);
    for (uint64_t i = 0; i < count; i++) reply_entry(log->entry[log->count - 1 - i], out);
}

static void reply_number(struct reply *out, const char *name, uint64_t value)
{
    reply_bulk_str(out, name), reply_i64(out, (int64_t)value);
}

static void reply_group(const struct command_group *g, struct reply *out)
{
    char name[COMMAND_NAME_MAX];
    command_full_name(g->command, name);
    reply_map(out, 7);
    reply_bulk_str(out, "command"), reply_bulk_str(out, name);
    reply_number(out, "count", g->count);
    reply_number(out, "compute-us", g->compute_us);
    reply_number(out, "wait-us", g->value - g->compute_us);
    reply_number(out, "last-ms", (uint64_t)g->last_ms);
    reply_bulk_str(out, "slowest"), reply_entry(&g->worst, out);
    reply_number(out, "slowest-compute-us", g->worst.compute_us);
}

void command_log_reply_groups(struct node *n, struct reply *out)
{
    const struct command_log *log = n->frontend.logs[COMMAND_LOG_SLOW];
    size_t rows = log ? command_rows() : 0, count = 0;
    for (size_t i = 0; i < rows; i++) count += log->group[i] != NULL;
    reply_array(out, count);
    for (size_t i = 0; i < rows; i++)
        if (log->group[i]) reply_group(log->group[i], out);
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
    log_clear(l->n->frontend.logs[type]);
    lanes_repeat(l);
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
