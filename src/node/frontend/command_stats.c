/* Statistics on the commands of this node's clients, and LATENCY HISTOGRAM. INFO and the metrics
 * show them (report/command_report.c).
 *
 * Latency is measured from a command's arrival until its reply can be sent. Unlike in Redis, it
 * includes the time spent on disks and other nodes, because that dominates the execution time. */
#include "node/frontend/observer.h"
#include "base/array.h"
#include "base/mem.h"
#include "node/frontend/error_codes.h"
#include "node/frontend/server_commands.h"

#include <stdio.h>

/* ---- counters per command ---- */

static struct command_stat *stats_of(struct node *n, const struct command *c)
{
    if (!n->command_stats.command)
        n->command_stats.command = mem_zalloc(command_rows() * sizeof *n->command_stats.command);
    return &n->command_stats.command[command_index(c)];
}

/* ---- counters per error code ---- */

const char *const error_codes[ERROR_CODES] = {
    "other",   "ERR",        "CLUSTERDOWN", "TRYAGAIN",   "UNKNOWN",    "TXNABORT",  "TXNLOST",
    "OOM",     "IOERR",      "READONLY",    "MASTERDOWN", "LOADING",    "MOVED",     "CROSSSLOT",
    "NOAUTH",  "WRONGPASS",  "NOPERM",      "DENIED",     "WRONGTYPE",  "EXECABORT", "NOSCRIPT",
    "NOGROUP", "BUSYGROUP",  "BUSYKEY",     "UNBLOCKED",  "ROLLEDBACK", "REFUSED",   "FEEDGAP",
    "NOFEED",  "NOSNAPSHOT", "JOBFAILED"};

_Static_assert(ERROR_CODES <= COMMAND_STATS_ERRORS_MAX, "each listed code needs a counter");

int error_code_index(const char *name)
{
    for (int i = 1; i < ERROR_CODES; i++)
        if (strcmp(error_codes[i], name) == 0) return i;
    return 0;
}

/* Counts an error reply by its error code, which is its first word. If all counters are in use, a
 * listed code takes over the counter of an unlisted one. */
static void count_error(struct command_stats *u, struct bytes error)
{
    struct error_stat first = {.count = 1}, *e = u->error, *end = e + COMMAND_STATS_ERRORS_MAX;
    for (size_t i = 0; i < error.size && i < sizeof first.name - 1 && error.data[i] > ' '; i++)
        first.name[i] = error.data[i] == ':' ? '_' : (char)error.data[i]; /* INFO's separator */
    u->errors++;
    while (e < end && e->count && strcmp(e->name, first.name) != 0) e++;
    if (e < end && e->count) {
        e->count++;
    } else if (e < end) {
        *e = first;
    } else if (error_code_index(first.name)) {
        while (error_code_index(end[-1].name)) end--;
        end[-1] = first;
    }
}

/* ---- recording a reply ---- */

void command_stats_record(struct client *c, const struct queued_reply *a, struct bytes reply)
{
    struct node *n = c->node;
    uint64_t micros = n->now > a->began ? (n->now - a->began) / 1000 : 0;
    struct command_stat *u = a->counted ? stats_of(n, a->counted) : NULL;
    if (!a->silent) n->stats.net_out += reply.size;
    bool error = reply_is_error(reply);
    if (error) count_error(&n->command_stats, reply_parse(reply).bytes);
    if (!u) return;
    if (!a->command) return (void)u->rejected++;
    latency_histogram_add(&u->latency, micros);
    error |= a->request && a->request->failure.why; /* TRACE puts the error inside an array */
    u->failed += error;
    OBSERVERS_CALL(n, reply, c, a, micros, error);
    command_log_record(c, a, micros, reply.size);
}

/* ---- CONFIG RESETSTAT ---- */

/* Frees the counters of unlisted codes, which only INFO shows. */
static void reset_errors(struct error_stat *error)
{
    struct error_stat *kept = error;
    for (struct error_stat *e = error; e < error + COMMAND_STATS_ERRORS_MAX; e++) {
        struct error_stat old = *e;
        *e = (struct error_stat){0};
        old.baseline = old.count;
        if (error_code_index(old.name)) *kept++ = old;
    }
}

void command_stats_reset(struct node *n)
{
    struct command_stats *u = &n->command_stats;
    struct io_loop_stats loop;
    size_t size = command_rows() * sizeof *u->command;
    io_reset_loop_stats(n->io);
    io_get_loop_stats(n->io, &loop);
    n->stats.freeze_last_ns = n->stats.freeze_max_ns = 0;
    if (!u->baseline) u->baseline = mem_zalloc(sizeof *u->baseline + size);
    u->baseline->node = n->stats;
    u->baseline->errors = u->errors;
    u->baseline->stalls = loop.stall_count;
    if (u->command) memcpy(u->baseline->command, u->command, size);
    reset_errors(u->error);
    memset(u->hot, 0, sizeof u->hot);
}

void command_stats_free(struct node *n)
{
    mem_free(n->command_stats.command);
    mem_free(n->command_stats.baseline);
}

/* Both arguments are structs of `size` bytes that consist only of uint64_t. */
static void subtract_counters(void *counters, const void *baseline, size_t size)
{
    for (size_t i = 0; i < size / sizeof(uint64_t); i++)
        ((uint64_t *)counters)[i] -= ((const uint64_t *)baseline)[i];
}

struct node_stats command_stats_since_reset(const struct node *n)
{
    struct node_stats s = n->stats;
    const struct stats_baseline *baseline = n->command_stats.baseline;
    if (baseline) subtract_counters(&s, &baseline->node, sizeof s);
    return s;
}

/* ---- totals and LATENCY HISTOGRAM ---- */

void command_stats_each(struct node *n, const struct stats_baseline *since, command_stats_fn *each,
                        void *ctx)
{
    const struct command_stat *all = n->command_stats.command;
    for (size_t i = 0, rows = all ? command_rows() : 0; i < rows; i++) {
        if (!all[i].latency.count && !all[i].rejected) continue;
        struct command_stat u = all[i];
        if (since) subtract_counters(&u, &since->command[i], sizeof u);
        if (u.latency.count || u.rejected) each(command_at(i), &u, ctx);
    }
}

/* Leaves out the commands that a node answers by itself, because monitoring consists of those. */
static void add_load(const struct command *c, const struct command_stat *u, void *ctx)
{
    struct command_load *sum = ctx;
    if (c->flags & CMD_LOCAL && c->kind != CMD_IS_EXEC && c->kind != CMD_IS_COMMIT) return;
    sum->commands += u->latency.count + u->rejected;
    sum->errors += u->failed + u->rejected;
    if (c->blocks_on) return;
    sum->max_us = u64_max(sum->max_us, u->latency.max_us);
    for (int b = 0; b < LATENCY_BUCKETS; b++) sum->bucket[b] += u->latency.bucket[b];
}

struct command_load command_stats_load(struct node *n)
{
    struct command_load sum = {0};
    command_stats_each(n, NULL, add_load, &sum);
    return sum;
}

void command_stats_reply_load(struct node *n, struct reply *out)
{
    struct command_load sum = command_stats_load(n);
    reply_map(out, 5);
    reply_bulk_str(out, "uptime-ms");
    reply_i64(out, (int64_t)((n->now - n->lifecycle.started_at) / MS));
    reply_bulk_str(out, "commands");
    reply_i64(out, (int64_t)sum.commands);
    reply_bulk_str(out, "errors");
    reply_i64(out, (int64_t)sum.errors);
    reply_bulk_str(out, "latency-us");
    reply_array(out, LATENCY_BUCKETS);
    for (int b = 0; b < LATENCY_BUCKETS; b++) {
        reply_array(out, 2);
        reply_i64(out, 1ll << b);
        reply_i64(out, (int64_t)sum.bucket[b]);
    }
    reply_bulk_str(out, "max-us");
    reply_i64(out, (int64_t)sum.max_us);
}

struct histograms {
    /* command names from argument 2 on; none selects all commands */
    const struct cmd_args *wanted;
    struct reply items;
    size_t count;
};

static bool is_wanted(const struct cmd_args *a, const struct command *c, const char *name)
{
    for (uint32_t i = 2; i < a->count; i++)
        if (bytes_equal_nocase(a->v[i], name) ||
            (c->parent && bytes_equal_nocase(a->v[i], c->parent)))
            return true;
    return a->count == 2;
}

static void put_histogram(const struct command *c, const struct command_stat *u, void *ctx)
{
    struct histograms *h = ctx;
    char name[COMMAND_NAME_MAX];
    size_t buckets = 0;
    uint64_t seen = 0;
    command_full_name(c, name);
    if (!u->latency.count || !is_wanted(h->wanted, c, name)) return;
    for (unsigned b = 0; b < LATENCY_BUCKETS; b++) buckets += u->latency.bucket[b] > 0;
    h->count++;
    reply_bulk_str(&h->items, name);
    reply_map(&h->items, 2);
    reply_bulk_str(&h->items, "calls");
    reply_i64(&h->items, (int64_t)u->latency.count);
    reply_bulk_str(&h->items, "histogram_usec");
    reply_map(&h->items, buckets);
    for (unsigned b = 0; b < LATENCY_BUCKETS; b++) {
        if (!u->latency.bucket[b]) continue;
        reply_i64(&h->items, (int64_t)(1ull << b));
        reply_i64(&h->items, (int64_t)(seen += u->latency.bucket[b]));
    }
}

void command_stats_reply_histograms(struct node *n, const struct cmd_args *a, struct reply *out)
{
    SCOPED_BUF items = {0};
    struct histograms h = {a, {&items, out->version}, 0};
    command_stats_each(n, n->command_stats.baseline, put_histogram, &h);
    reply_map(out, h.count);
    buf_append_bytes(out->out, buf_bytes(&items));
}

/* ---- CLIENT LIST ---- */

struct client_flags client_flags_of(const struct client *c)
{
    const struct tracker *t = c->tracker;
    const struct request *holder = client_holding_request(c);
    const struct {
        char letter;
        bool set;
    } all[] = {{'O', !list_empty(&c->monitor)},
               {'P', c->subscriber},
               {'x', multi_count(c) >= 0},
               {'b', holder && holder->frontend.blocked},
               {'t', t},
               {'R', t && t->redirect_broken},
               {'B', t && t->bcast},
               {'c', c->closing},
               {'r', c->readonly},
               {'e', c->no_evict},
               {'T', c->no_touch}};
    struct client_flags flags = {"N"};
    for (size_t i = 0, size = 0; i < COUNT_OF(all); i++)
        if (all[i].set) flags.text[size++] = all[i].letter;
    return flags;
}

void client_put_info(struct client *c, struct buf *out)
{
    struct node *n = c->node;
    char command[COMMAND_NAME_MAX] = "NULL";
    if (c->last_command) command_full_name(c->last_command, command);
    buf_printf(out, "id=%llu addr=%s laddr=%s fd=%llu name=", (unsigned long long)c->id,
               c->conn->peer, n->advertised.client, (unsigned long long)(c->id & INT32_MAX));
    buf_append_bytes(out, buf_bytes(&c->labels.name));
    buf_printf(out,
               " age=%llu idle=%llu flags=%s capa=%s db=%u sub=%u psub=%u ssub=%u multi=%lld "
               "watch=%u qbuf=0 qbuf-free=0 ",
               (unsigned long long)((n->now - c->created_at) / (1000 * MS)),
               (unsigned long long)((n->now - c->active_at) / (1000 * MS)), client_flags_of(c).text,
               c->labels.follows_redirects ? "r" : "", c->db, subscriber_count(c, TOPIC_CHANNEL),
               subscriber_count(c, TOPIC_PATTERN), subscriber_count(c, TOPIC_SHARD),
               (long long)multi_count(c), c->watch_count);
    buf_printf(out,
               "argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=%zu oll=0 omem=%zu tot-mem=%zu events=r "
               "cmd=%s user=%s redir=%lld resp=%u lib-name=",
               io_conn_backlog(c->conn) - c->conn->sending, c->replies.buf.capacity,
               sizeof *c + c->replies.buf.capacity, command, c->user->name,
               c->tracker ? (long long)c->tracker->redirect : -1, c->version);
    buf_append_bytes(out, buf_bytes(&c->labels.lib_name));
    buf_append_bytes(out, BYTES(" lib-ver="));
    buf_append_bytes(out, buf_bytes(&c->labels.lib_version));
    buf_printf(out, " tot-net-in=%llu tot-cmds=%llu wait=%s\n", (unsigned long long)c->in_bytes,
               (unsigned long long)c->commands, client_wait_name(client_wait_reason(c)));
}
