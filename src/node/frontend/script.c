/* EVALSHA and FCALL, on the node that the client is connected to.
 *
 * The command that is sent to a leader contains the code or a reference to it
 * (redis/command/script.h). Code that is not cached here is fetched from group 0, which stores all
 * loaded scripts and libraries. Meanwhile the client's command stays in its input buffer, and is
 * parsed again afterwards (client.c).
 *
 * The cluster map counts the changes of libraries and the flushes of scripts, and their replies
 * wait until the reachable nodes have that map (cluster_config.c). A node then clears its scripts,
 * or fetches all libraries without waiting for a call. FCALL thus needs group 0 only during that
 * fetch, or while the node cannot be sure that its map is current. "Function not found" is returned
 * only after a fresh fetch. */
#include "node/frontend/server_commands.h"
#include "node/frontend/wind_down.h"
#include "base/array.h"
#include "base/mem.h"
#include "node/core/rtt.h"
#include "redis/command/script.h"

#include <stdlib.h>

#define PREFETCH_INTERVAL_NS (1000 * MS) /* after a failure */
#define FETCH_TIMEOUT_NS     (5000 * MS)
#define FETCH_TIME_MIN_NS    (500 * MS) /* for a command that has used its budget */

#define SCRIPT_LOG_BURST    100 /* for all scripts together; after that, one line per interval */
#define SCRIPT_LOG_INTERVAL (100 * MS)
#define SCRIPT_LOG_BYTES    400 /* of quoted text; the whole line must fit in node_log's buffer */

struct script_name {
    struct bytes function, code;
    uint8_t flags;
    char sha[SHA1_HEX]; /* of the code */
};

/* ---- setup and teardown ---- */

static uint64_t now_ns(void *ctx)
{
    return io_now(((struct node *)ctx)->io);
}

/* Writes a line of redis.log(). The text comes from a client, so it is marked and escaped: it can
 * neither end the quotation nor imitate a log message of the node. */
static void log_line(void *ctx, enum script_log level, struct bytes text)
{
    struct node *n = ctx;
    struct rate_limit *rate = &n->scripts.log_rate;
    SCOPED_BUF line = {0};
    size_t shown = 0;
    if (level < SCRIPT_LOG_NOTICE) return;
    if (!rate_limit_admit(rate, n->now, SCRIPT_LOG_INTERVAL, SCRIPT_LOG_BURST)) return;
    buf_u8(&line, '"');
    for (; shown < text.size && line.size < SCRIPT_LOG_BYTES; shown++) {
        uint8_t b = text.data[shown];
        if (b < ' ' || b > '~' || b == '"' || b == '\\')
            buf_printf(&line, "\\x%02x", b);
        else
            buf_u8(&line, b);
    }
    buf_append_bytes(&line, shown < text.size ? BYTES("\" (truncated)") : BYTES("\""));
    if (rate->dropped)
        buf_printf(&line, " (%llu earlier lines dropped)", (unsigned long long)rate->dropped);
    rate->dropped = 0;
    node_log(n, level == SCRIPT_LOG_WARNING ? LOG_LEVEL_WARN : LOG_LEVEL_INFO,
             "script output: %.*s", (int)line.size, (const char *)line.data);
}

/* Runs a command such as INFO or PUBSUB NUMSUB for a script. The script's client may be connected
 * to another node, so the handler gets a temporary client without a connection. */
static void run_local_command(void *ctx, const struct view *v, const struct command *cmd,
                              const struct cmd_args *a, struct reply *out)
{
    struct client c = {.node = ctx, .db = v->db, .version = out->version};
    if (v->user) {
        c.user = (struct user *)v->user;
        c.user_id = v->user->id;
    }
    local_command(&c, cmd, a, out);
}

static const struct script_name *function_named(const struct scripts *s, struct bytes name);

/* Later code is valid too, because it was committed while the call was in progress. If this node
 * has only earlier code, the client's node runs the call as a cross-group transaction. */
static struct bytes find_library(void *ctx, struct view *v, struct bytes function,
                                 struct function_reference reference)
{
    struct node *n = ctx;
    const struct script_name *found = function_named(&n->scripts, function);
    bool is_same = found && bytes_equal(reference.sha, bytes_of(found->sha, SHA1_HEX));
    if (is_same || n->scripts.version >= reference.version) return found ? found->code : BYTES("");
    view_refuse(v, VIEW_CROSS_GROUP);
    /* The map of a restored cluster may count no change, so script_follow_map has not fetched. */
    if (!n->scripts.requested_at) n->scripts.fetched_changes = n->ring.library_changes - 1;
    return BYTES("");
}

void script_init(struct node *n)
{
    struct script_host host = {now_ns,
                               log_line,
                               n,
                               .disabled = n->config.scripting_disabled,
                               .run_local = run_local_command,
                               .decode_payload = restore_decode_for_script,
                               .describe_call = monitor_describe_script_call,
                               .report_calls = monitor_report_script_calls,
                               .find_library = find_library};
    n->scripts.engine = script_engine_new(&host);
}

void script_deinit(struct node *n)
{
    struct scripts *s = &n->scripts;
    script_engine_free(s->engine);
    buf_deinit(&s->rows);
    buf_deinit(&s->text);
    mem_free(s->name);
}

/* ---- stalling ---- */

static void stall(struct client *c, enum client_wait reason)
{
    client_stall(c, reason);
    c->script_wait.fetch = SCRIPT_FETCH_UNFINISHED;
    if (!c->script_wait.since) c->script_wait.since = c->node->now;
}

static void unstall(struct client *c, enum client_wait reason, bool failed)
{
    c->script_wait.fetch = failed ? SCRIPT_FETCH_FAILED : SCRIPT_FETCH_DONE;
    client_resume(c, reason);
}

/* The client's request to group 0 may still be in flight. */
void script_client_closed(struct client *c)
{
    struct node *n = c->node;
    if (c->wait != CLIENT_WAIT_SCRIPT && c->wait != CLIENT_WAIT_EARLY_COMMAND) return;
    LIST_FOR_EACH (struct request, r, &n->router.requests, all)
        if (r->callback.done && r->callback.ctx == c) r->callback.done = NULL;
}

/* Returns when the client stops waiting for code. */
static uint64_t fetch_deadline(const struct client *c)
{
    uint64_t since = c->script_wait.since,
             least = FETCH_TIME_MIN_NS + node_cluster_allowance(c->node);
    return since + deadline_left_ns(client_next_deadline(c), since, least);
}

/* All clients share one fetch of the libraries, but each has its own deadline. */
static void end_overdue_waits(struct node *n)
{
    struct scripts *s = &n->scripts;
    if (!s->pending_since || !node_every(n, &s->check_at, 100 * MS)) return;
    LIST_FOR_EACH (struct client, c, &n->clients.all, link)
        if (c->wait == CLIENT_WAIT_FUNCTIONS && n->now >= fetch_deadline(c))
            unstall(c, CLIENT_WAIT_FUNCTIONS, true);
}

static void send_to_meta_group(struct node *n, const char *name, struct bytes arg,
                               router_done_fn *done, void *ctx, uint64_t until)
{
    uint64_t ns = deadline_left_ns(deadline_fixed(until), n->now, 1);
    router_send(
        n, 0,
        &(struct router_command){name, &arg, 1, done, ctx,
                                 .timeout_ns = ns < FETCH_TIMEOUT_NS ? ns : FETCH_TIMEOUT_NS});
}

/* ---- libraries ---- */

static int by_function(const void *a, const void *b)
{
    const struct script_name *x = a, *y = b;
    return bytes_compare_nocase(x->function, y->function);
}

static void index_library(struct scripts *s, const struct script_library *l, uint32_t *capacity)
{
    struct script_function f;
    struct reader functions = reader_of(l->functions);
    struct script_name name = {.code = l->code};
    script_sha1_hex(l->code, name.sha);
    for (uint64_t n = reader_varint(&functions); n; n--) {
        if (!script_function_get(&functions, &f)) return;
        ARRAY_RESERVE(s->name, *capacity, s->names + 1);
        name.function = f.name;
        name.flags = f.flags;
        s->name[s->names++] = name;
    }
}

/* Rebuilds the sorted table of all functions from the cached library rows. */
static void index_rows(struct scripts *s)
{
    struct reader r = reader_of(buf_bytes(&s->rows));
    struct script_library l;
    uint32_t capacity = 0;
    mem_free(s->name);
    s->name = NULL;
    s->names = 0;
    while (reader_remaining(&r) && script_library_get(reader_blob(&r), &l))
        index_library(s, &l, &capacity);
    if (s->names) qsort(s->name, s->names, sizeof *s->name, by_function);
}

/* Finds a function by name, ignoring case as Redis does. If a library has names that differ only in
 * case, an exact match wins. */
static const struct script_name *function_named(const struct scripts *s, struct bytes name)
{
    const struct script_name key = {.function = name}, *found = NULL;
    uint32_t lo = 0, hi = s->names;
    while (lo < hi) {
        uint32_t mid = lo + (hi - lo) / 2;
        if (by_function(&s->name[mid], &key) < 0)
            lo = mid + 1;
        else
            hi = mid;
    }
    for (; lo < s->names && by_function(&s->name[lo], &key) == 0; lo++)
        if (!found || bytes_equal(s->name[lo].function, name)) found = &s->name[lo];
    return found;
}

static void on_functions_reply(void *ctx, struct parsed_reply got)
{
    struct node *n = ctx;
    struct scripts *s = &n->scripts;
    bool good = !got.failure;
    if (got.type == REPLY_TYPE_STRING) {
        struct reader r = reader_of(got.bytes);
        s->version = reader_u64(&r);
        buf_clear(&s->rows);
        buf_append_bytes(&s->rows, reader_take(&r, reader_remaining(&r)));
        index_rows(s);
    }
    if (good) {
        s->requested_at = s->pending_since;
        s->fetched_changes = s->pending_changes;
    } else {
        s->prefetch_at = n->now + PREFETCH_INTERVAL_NS;
    }
    s->pending_since = 0;
    LIST_FOR_EACH (struct client, c, &n->clients.all, link)
        if (c->wait == CLIENT_WAIT_FUNCTIONS) unstall(c, CLIENT_WAIT_FUNCTIONS, !good);
}

static void fetch_functions(struct node *n)
{
    struct scripts *s = &n->scripts;
    SCOPED_BUF version = {0};
    if (s->pending_since) return;
    s->pending_since = n->now;
    s->pending_changes = n->ring.library_changes;
    /* After a fork, the same version may stand for other libraries (cluster/map_renewal.h). */
    bool may_be_current = s->requested_at && s->fetched_changes == s->pending_changes;
    buf_u64(&version, may_be_current ? s->version : UINT64_MAX);
    send_to_meta_group(n, "synod|functions", buf_bytes(&version), on_functions_reply, n,
                       UINT64_MAX);
}

void script_follow_map(struct node *n)
{
    struct scripts *s = &n->scripts;
    end_overdue_waits(n);
    if (s->script_flushes != n->ring.script_flushes) {
        s->script_flushes = n->ring.script_flushes;
        s->flushed_at = n->now;
        script_engine_cache_clear(s->engine);
    }
    if (s->fetched_changes == n->ring.library_changes) return;
    if (n->group_count && n->lifecycle.active && node_due(n, s->prefetch_at)) fetch_functions(n);
}

/* ---- resolving ---- */

/* Stalls the client until this node's libraries include every change that has been confirmed. */
static enum resolve_result await_libraries(struct client *c, bool must_fetch)
{
    struct node *n = c->node;
    const struct scripts *s = &n->scripts;
    bool unchanged = s->fetched_changes == n->ring.library_changes;
    bool trusted = ring_is_confirmed(n);
    if (c->script_wait.fetch == SCRIPT_FETCH_FAILED) return RESOLVE_REJECTED;
    if (c->script_wait.since && s->requested_at >= c->script_wait.since) return RESOLVE_READY;
    if (s->requested_at && unchanged && trusted && !must_fetch) return RESOLVE_READY;
    stall(c, CLIENT_WAIT_FUNCTIONS);
    fetch_functions(n);
    return RESOLVE_STALLED;
}

void script_refresh_function(struct node *n, struct bytes *name)
{
    struct scripts *s = &n->scripts;
    /* The leader runs the text after a line feed as the library's code (redis/command/script.h).
     * Without one, it replies "Function not found". */
    const uint8_t *line_feed = name->size ? memchr(name->data, '\n', name->size) : NULL;
    if (line_feed) name->size = (size_t)(line_feed - name->data);
    const struct script_name *found = function_named(s, *name);
    if (!found) return;
    buf_clear(&s->text);
    script_put_function(&s->text, found->function, BYTES(""));
    function_reference_put(&s->text,
                           (struct function_reference){s->version, bytes_of(found->sha, SHA1_HEX)});
    *name = buf_bytes(&s->text);
}

static enum resolve_result resolve_function(struct client *c, struct bytes *name)
{
    bool is_unknown = !function_named(&c->node->scripts, *name);
    enum resolve_result resolved = await_libraries(c, is_unknown);
    if (resolved != RESOLVE_READY) return resolved;
    if (name->size && memchr(name->data, '\n', name->size))
        *name = BYTES(""); /* no function has such a name */
    script_refresh_function(c->node, name);
    return RESOLVE_READY;
}

static void on_body_reply(void *ctx, struct parsed_reply got)
{
    struct client *c = ctx;
    struct scripts *s = &c->node->scripts;
    if (got.type != REPLY_TYPE_STRING) return unstall(c, CLIENT_WAIT_SCRIPT, got.failure);
    /* The script is fetched again if the reply may be older than a flush, or if other scripts
     * displace it from the cache before the client runs. */
    if (c->script_wait.since > s->flushed_at) script_engine_cache_add(s->engine, got.bytes);
    script_reset_lookup(c);
    client_resume(c, CLIENT_WAIT_SCRIPT);
}

static void fetch_body(struct client *c, struct bytes sha)
{
    char lower[SHA1_HEX];
    for (size_t i = 0; i < sizeof lower; i++) {
        uint8_t d = sha.data[i];
        lower[i] = (char)(d >= 'A' && d <= 'F' ? d + 32 : d);
    }
    stall(c, CLIENT_WAIT_SCRIPT);
    send_to_meta_group(c->node, "synod|script", bytes_of(lower, sizeof lower), on_body_reply, c,
                       fetch_deadline(c));
}

/* Stalls the client until the script is in this node's cache, or is known not to exist. */
static enum resolve_result await_body(struct client *c, struct bytes sha)
{
    struct bytes body;
    if (script_engine_body(c->node->scripts.engine, sha, &body)) return RESOLVE_READY;
    if (c->script_wait.fetch == SCRIPT_FETCH_FAILED) return RESOLVE_REJECTED;
    if (c->script_wait.fetch != SCRIPT_FETCH_UNFINISHED || sha.size != SHA1_HEX)
        return RESOLVE_READY;
    fetch_body(c, sha);
    return RESOLVE_STALLED;
}

/* Rewrites EVALSHA to EVAL. If the script does not exist, the leader replies NOSCRIPT. */
static enum resolve_result resolve_sha(struct client *c, const struct command *cmd,
                                       struct bytes *name, struct bytes *sha)
{
    struct bytes body;
    if (!script_engine_body(c->node->scripts.engine, *sha, &body)) return await_body(c, *sha);
    *name = cmd->flags & CMD_WRITE ? BYTES("EVAL") : BYTES("EVAL_RO");
    *sha = body;
    return RESOLVE_READY;
}

/* For SCRIPT EXISTS, replaces each SHA-1 in this node's cache with "+", so that group 0 reports it
 * as existing. */
static void mark_known(struct node *n, struct cmd_args *a)
{
    struct bytes body;
    for (uint32_t i = 2; i < a->count; i++) {
        if (script_engine_body(n->scripts.engine, a->v[i], &body))
            a->v[i] = BYTES("+");
        else if (a->v[i].size != SHA1_HEX)
            a->v[i] = BYTES("-");
    }
}

bool script_may_write(struct node *n, const struct command *cmd, const struct cmd_args *a)
{
    struct shebang head = {.flags = SCRIPT_NO_WRITES};
    SCOPED_BUF error = {0};
    struct bytes body = a->v[1];
    if (cmd->kind == CMD_IS_FCALL) {
        const struct script_name *found = function_named(&n->scripts, body);
        if (found) head.flags = found->flags;
    } else if (cmd->kind == CMD_IS_EVAL || script_engine_body(n->scripts.engine, a->v[1], &body)) {
        (void)shebang_parse_script(body, &head, &error);
    }
    return !(head.flags & SCRIPT_NO_WRITES);
}

/* The choice is that of closes_on_failure in client.c. */
static void fail_without_group_0(struct client *c)
{
    struct reply out = client_reply_writer(c);
    if (c->watch_count || wind_down_follows_write(c, c->replies.seq + c->replies.count))
        reply_fail(&out, FAILURE_NO_LEADER);
    else
        c->closing = true;
}

enum resolve_result script_resolve(struct client *c, const struct command *cmd, struct cmd_args *a)
{
    struct node *n = c->node;
    enum resolve_result resolved = RESOLVE_READY;
    switch (cmd->kind) {
    case CMD_IS_EVAL: script_engine_cache_add(n->scripts.engine, a->v[1]); break;
    case CMD_IS_EVALSHA: resolved = resolve_sha(c, cmd, &a->v[0], &a->v[1]); break;
    case CMD_IS_FCALL: resolved = resolve_function(c, &a->v[1]); break;
    case CMD_IS_RESTORE: resolved = restore_resolve(c, &a->v[3]); break;
    case CMD_IS_SCRIPT_EXISTS: mark_known(n, a); break;
    case CMD_IS_SCRIPT_SHOW: resolved = await_body(c, a->v[2]); break;
    case CMD_IS_EXEC: resolved = await_libraries(c, false); break;
    default: return RESOLVE_READY;
    }
    if (resolved == RESOLVE_REJECTED) fail_without_group_0(c);
    if (resolved != RESOLVE_STALLED) script_reset_lookup(c);
    return resolved;
}

void script_reset_lookup(struct client *c)
{
    c->script_wait.since = 0;
    c->script_wait.fetch = SCRIPT_FETCH_UNFINISHED;
}
