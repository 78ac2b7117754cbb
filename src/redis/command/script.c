#include "redis/command/script.h"
#include "base/array.h"
#include "redis/command/multi.h"
#include "redis/command/idempotency.h"
#include "redis/command/script_store.h"
#include "redis/command/tables.h"
#include "redis/internal/cluster_map_rows.h"
#include "shard/key_layout.h"

#define ERR_NOSCRIPT    "NOSCRIPT No matching script. Please use EVAL."
#define ERR_NO_FUNCTION "ERR Function not found"

/* ---- running scripts ---- */

bool script_check_keys(const struct cmd_args *a, struct reply *out)
{
    int64_t keys;
    if (!bytes_to_i64(a->v[2], &keys))
        reply_error(out, a->v[0].data[0] == 'F' || a->v[0].data[0] == 'f'
                             ? "ERR Bad number of keys provided"
                             : ERR_NOT_INTEGER);
    else if (keys > (int64_t)a->count - 3)
        reply_error(out, "ERR Number of keys can't be greater than number of args");
    else if (keys < 0)
        reply_error(out, "ERR Number of keys can't be negative");
    else
        return true;
    return false;
}

static void in_item(void *ctx, const struct command *c, const struct cmd_args *a)
{
    uint32_t *flags = ctx;
    (void)a;
    *flags |= c->flags | (c->fanout ? CMD_SCANS_KEYSPACE : 0);
}

static uint32_t flags_in(const struct command *c, const struct cmd_args *a)
{
    struct cmd_args request;
    uint32_t flags = 0;
    c = idempotency_unwrap(c, a, &request);
    if (c->fn != multi_exec) return c->flags;
    multi_commands(&request, in_item, &flags);
    return flags;
}

bool script_scans_keyspace(const struct command *c, const struct cmd_args *a)
{
    return flags_in(c, a) & CMD_SCANS_KEYSPACE;
}

bool script_needs_no_keys(const struct command *c, const struct cmd_args *a)
{
    return flags_in(c, a) & (CMD_SCRIPT | CMD_PUBLISH | CMD_SCANS_KEYSPACE);
}

bool script_runs_in_turns(const struct command *c, const struct cmd_args *a)
{
    if (c->flags & CMD_WRAPPER) return script_needs_no_keys(c, a);
    return script_is_contained_in(c, a);
}

bool script_is_contained_in(const struct command *c, const struct cmd_args *a)
{
    return flags_in(c, a) & CMD_SCRIPT;
}

static void run(struct view *v, const struct cmd_args *a, struct script_call *call,
                struct reply *out)
{
    int64_t keys;
    if (!script_check_keys(a, out)) return;
    if (!v->scripts) {
        reply_error(out,
                    "ERR cannot run the script: no script engine is available in this context");
        return;
    }
    (void)bytes_to_i64(a->v[2], &keys);
    call->keys = (struct cmd_args){a->v + 3, (uint32_t)keys};
    call->args = (struct cmd_args){a->v + 3 + keys, a->count - 3 - (uint32_t)keys};
    struct view_restart start = view_restart_point(v);
    size_t before = out->out->size;
    uint64_t full_dbs = v->eviction.full_dbs; /* cleared once the script may ignore maxmemory */
    v->scripted = true;
    v->scripts->run(v->scripts, v, call, out);
    while (v->missed && view_wait(v, &start)) { /* the run has only discovered keys to lock */
        out->out->size = before;
        v->eviction.full_dbs = full_dbs;
        v->scripts->run(v->scripts, v, call, out);
    }
    v->scripted = false;
    v->eviction.full_dbs = full_dbs;
    v->db = start.db; /* a SELECT inside the script ends with the script */
}

static void eval(struct view *v, const struct cmd_args *a, struct reply *out)
{
    run(v, a, &(struct script_call){.code = a->v[1]}, out);
}

static void eval_ro(struct view *v, const struct cmd_args *a, struct reply *out)
{
    run(v, a, &(struct script_call){.code = a->v[1], .read_only = true}, out);
}

/* The client's node rewrites EVALSHA to EVAL if it finds the script, so an EVALSHA that reaches the
 * leader names an unknown script. */
static void evalsha(struct view *v, const struct cmd_args *a, struct reply *out)
{
    (void)v;
    (void)a;
    reply_error(out, ERR_NOSCRIPT);
}

static void call_function(struct view *v, const struct cmd_args *a, bool read_only,
                          struct reply *out)
{
    struct bytes at = a->v[1];
    const uint8_t *end = at.size ? memchr(at.data, '\n', at.size) : NULL;
    if (!end) {
        reply_error(out, ERR_NO_FUNCTION);
        return;
    }
    size_t size = (size_t)(end - at.data);
    run(v, a,
        &(struct script_call){.function = bytes_of(at.data, size),
                              .code = bytes_of(end + 1, at.size - size - 1),
                              .read_only = read_only},
        out);
}

static void fcall(struct view *v, const struct cmd_args *a, struct reply *out)
{
    call_function(v, a, false, out);
}

static void fcall_ro(struct view *v, const struct cmd_args *a, struct reply *out)
{
    call_function(v, a, true, out);
}

void script_put_function(struct buf *out, struct bytes function, struct bytes code)
{
    buf_append_bytes(out, function);
    buf_u8(out, '\n');
    buf_append_bytes(out, code);
}

/* ---- rows of group 0 ---- */

void script_row_key(struct buf *out, uint8_t kind, struct bytes name)
{
    keys_kind(out, 0, KEYS_SCRIPT);
    buf_u8(out, kind);
    buf_append_bytes(out, name);
}

bool script_counts_get(struct view *v, struct script_counts *c)
{
    struct buf key = {0};
    struct bytes value;
    *c = (struct script_counts){0};
    script_row_key(&key, 'v', (struct bytes){0});
    enum view_result found = view_get(v, buf_bytes(&key), &value);
    buf_deinit(&key);
    if (found == VIEW_FOUND) {
        struct reader r = reader_of(value);
        c->version = reader_u64(&r);
        c->scripts = reader_u64(&r);
        c->libraries = reader_u64(&r);
    }
    return found != VIEW_MISS;
}

void script_counts_put(struct view *v, const struct script_counts *c)
{
    struct buf key = {0}, value = {0};
    script_row_key(&key, 'v', (struct bytes){0});
    buf_u64(&value, c->version);
    buf_u64(&value, c->scripts);
    buf_u64(&value, c->libraries);
    view_put(v, buf_bytes(&key), buf_bytes(&value));
    buf_deinit(&key);
    buf_deinit(&value);
}

bool script_rows(struct view *v, uint8_t kind, view_each *each, void *ctx)
{
    struct buf lo = {0}, hi = {0};
    script_row_key(&lo, kind, (struct bytes){0});
    script_row_key(&hi, (uint8_t)(kind + 1), (struct bytes){0});
    enum view_result r = view_range(v, buf_bytes(&lo), buf_bytes(&hi), false, each, ctx);
    buf_deinit(&lo);
    buf_deinit(&hi);
    return r != VIEW_MISS;
}

static bool note_key(void *ctx, struct bytes key, struct bytes value)
{
    (void)value;
    buf_blob(ctx, key);
    return true;
}

bool script_rows_delete(struct view *v, uint8_t kind)
{
    SCOPED_BUF keys = {0};
    bool all = script_rows(v, kind, note_key, &keys);
    struct reader r = reader_of(buf_bytes(&keys));
    while (all && reader_remaining(&r)) view_del(v, reader_blob(&r));
    return all;
}

/* ---- SCRIPT ---- */

static void load(struct view *v, const struct cmd_args *a, struct reply *out)
{
    SCOPED_BUF error = {0};
    struct bytes body = a->v[2];
    char sha[SHA1_HEX];
    script_sha1_hex(body, sha);
    if (body.size > SCRIPT_CODE_MAX) {
        reply_failf(out, FAILURE_LIMIT, "the script is larger than the limit of %u KiB",
                    SCRIPT_CODE_MAX >> 10);
    } else if (!v->scripts || !v->scripts->compile(v->scripts, body, &error)) {
        buf_u8(&error, 0);
        reply_error(out, (const char *)error.data);
    } else if (script_store_add(v, bytes_of(sha, sizeof sha), body)) {
        reply_bulk(out, bytes_of(sha, sizeof sha));
    }
}

/* SCRIPT EXISTS sha ...: the client's node has replaced each SHA-1 in its own cache with "+". */
static void exists(struct view *v, const struct cmd_args *a, struct reply *out)
{
    SCOPED_BUF key = {0};
    struct bytes value;
    reply_array(out, a->count - 2);
    for (uint32_t i = 2; i < a->count && !v->missed; i++) {
        script_row_key(&key, 's', a->v[i]);
        bool known = bytes_equal(a->v[i], BYTES("+"));
        reply_i64(out, known || view_get(v, buf_bytes(&key), &value) == VIEW_FOUND);
    }
}

bool script_check_flush_args(const struct cmd_args *a, struct reply *out, const char *error)
{
    bool good = a->count == 2 || (a->count == 3 && (bytes_equal_nocase(a->v[2], "sync") ||
                                                    bytes_equal_nocase(a->v[2], "async")));
    if (!good) reply_error(out, error);
    return good;
}

static void flush(struct view *v, const struct cmd_args *a, struct reply *out)
{
    if (!script_check_flush_args(a, out, "ERR SCRIPT FLUSH only support SYNC|ASYNC option")) return;
    if (script_store_clear(v) && map_note_code_change(v, MAP_SCRIPTS)) reply_ok(out);
}

/* SYNOD SCRIPT sha: replies with the body of the script, or nil. */
static void body_of(struct view *v, const struct cmd_args *a, struct reply *out)
{
    SCOPED_BUF key = {0};
    struct bytes value;
    script_row_key(&key, 's', a->v[2]);
    switch (view_get(v, buf_bytes(&key), &value)) {
    case VIEW_FOUND: reply_bulk(out, value); break;
    case VIEW_ABSENT: reply_nil(out); break;
    case VIEW_MISS: break;
    }
}

/* ---- command table ---- */

#define RUN(name, flags, since, fn, summary, what, ...)                                            \
    {                                                                                              \
        name, NULL, -3, CMD_SCRIPT | CMD_NUMKEYS | CMD_NOSCRIPT | (flags), 2, 0, 1,                \
            CMD_FANOUT_NONE, fn, "scripting", since, "Depends on the script that is executed",     \
            summary, what " numkeys [key [key ...]] [arg [arg ...]]", __VA_ARGS__                  \
    }
#define WRITES (CMD_WRITE | CMD_DENYOOM)
#define SUB(parent, name, arity, flags, since, complexity, fn, summary, syntax, ...)               \
    {                                                                                              \
        name, parent, arity, CMD_NOSCRIPT | (flags), 0, 0, 0, CMD_FANOUT_NONE, fn, "scripting",    \
            since, complexity, summary, syntax, __VA_ARGS__                                        \
    }

const struct command script_commands[] = {
    RUN("eval", WRITES, "2.6.0", eval,
        "Runs a Lua script as one transaction; it may access any keys", "script",
        .kind = CMD_IS_EVAL),
    RUN("eval_ro", CMD_READONLY, "7.0.0", eval_ro, "Runs a read-only Lua script", "script",
        .kind = CMD_IS_EVAL),
    RUN("evalsha", WRITES, "2.6.0", evalsha,
        "Runs a cached Lua script, identified by its SHA-1 digest", "sha1", .kind = CMD_IS_EVALSHA),
    RUN("evalsha_ro", CMD_READONLY, "7.0.0", evalsha,
        "Runs a cached read-only Lua script, identified by its SHA-1 digest", "sha1",
        .kind = CMD_IS_EVALSHA),
    RUN("fcall", WRITES, "7.0.0", fcall, "Calls a function of a loaded library", "function",
        .kind = CMD_IS_FCALL),
    RUN("fcall_ro", CMD_READONLY, "7.0.0", fcall_ro,
        "Calls a read-only function of a loaded library", "function", .kind = CMD_IS_FCALL),
    {"script", NULL, -2, CMD_CONTAINER | CMD_NOSCRIPT, 0, 0, 0, CMD_FANOUT_NONE, NULL, "scripting",
     "2.6.0", "Depends on subcommand", "Groups the subcommands that manage Lua scripts", "",
     .traits = CMD_ACL_NOT_READ},
    SUB("script", "exists", -3, CMD_SYSTEM | CMD_READONLY, "2.6.0",
        "O(N) where N is the number of scripts", exists,
        "Returns whether each script was loaded, or was cached by an EVAL on this node",
        "sha1 [sha1 ...]", .kind = CMD_IS_SCRIPT_EXISTS),
    SUB("script", "flush", -2, CMD_SYSTEM | CMD_WRITE, "2.6.0",
        "O(N) where N is the number of scripts", flush, "Deletes all loaded scripts",
        "[ASYNC | SYNC]", .kind = CMD_IS_SCRIPT_FLUSH, .traits = CMD_AFTER_COMMIT | CMD_AUDITED),
    SUB("script", "help", 2, CMD_LOCAL, "5.0.0", "O(1)", NULL,
        "Returns the syntax and summary of each subcommand", ""),
    SUB("script", "kill", 2, CMD_LOCAL, "2.6.0", "O(1)", NULL,
        "Stops the long-running and waiting scripts on all nodes, and discards their writes", ""),
    SUB("script", "load", 3, CMD_SYSTEM | CMD_WRITE | CMD_DENYOOM, "2.6.0",
        "O(N) where N is the length of the script", load,
        "Stores a script durably for the whole cluster, for use with EVALSHA", "script",
        .kind = CMD_IS_SCRIPT_LOAD),
    SUB("script", "show", 3, CMD_LOCAL | CMD_NEEDS_CLUSTER | CMD_FENCE | CMD_LARGE_REPLY,
        "Valkey 8.0", "O(N) where N is the length of the script", NULL,
        "Returns the source of a loaded or cached script", "sha1", .kind = CMD_IS_SCRIPT_SHOW),
    {"script", "synod", 3, CMD_INTERNAL | CMD_NOSCRIPT | CMD_SYSTEM | CMD_READONLY, 0, 0, 0,
     CMD_FANOUT_NONE, body_of, "cluster", "synod 0.1", "O(1)",
     "Returns the body of a loaded script", ""},
};
const size_t script_command_count = COUNT_OF(script_commands);
