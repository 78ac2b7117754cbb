/* The `redis` table that scripts use, also named `server`: redis.call, redis.pcall and the helper
 * functions. */
#include "base/mem.h"
#include "redis/command/message.h"
#include "redis/command/scan_txn.h"
#include "redis/acl/user.h"
#include "redis/command/notify.h"
#include "script/internal.h"
#include "redis/command/database.h"
#include "redis/command/admission.h"

#include <math.h>
#include <stdio.h>
#include <string.h>
#include <zstd.h>

#define DECOMPRESSED_BYTES_MAX (4u << 20)

/* The release of Valkey whose additions to the scripting API are implemented. */
#define VALKEY_VERSION     "9.1.0"
#define VALKEY_VERSION_NUM 0x00090100

#define REPL_NONE      0
#define REPL_AOF       1
#define REPL_REPLICA   2
#define REPL_ALL       3
#define LOG_TEXT_MAX   1024u /* Maximum bytes that one redis.log() call passes to the node. */
#define LOCAL_STEPS    2000u /* The cost of a command such as INFO, apart from its reply. */
#define ERR_NO_COMMAND "ERR Please specify at least one argument for this redis lib call"
#define ERR_NO_NODE    "ERR this command needs a node, and the script runs outside one"

/* ---- errors ---- */

/* Pushes the table {err = text}, and prefixes "ERR " if the text has no error code. */
static void push_error(lua_State *L, struct bytes text)
{
    bool coded = text.size && memchr(text.data, ' ', text.size) != NULL;
    lua_createtable(L, 0, 1);
    lua_pushstring(L, coded ? "" : "ERR ");
    lua_pushlstring(L, text.size ? (const char *)text.data : "", text.size);
    lua_concat(L, 2);
    lua_setfield(L, -2, "err");
}

int api_error(lua_State *L, const char *text)
{
    push_error(L, bytes_str(text));
    return lua_error(L);
}

/* Raises the error (redis.call) or returns it to the script (redis.pcall). */
static int call_error(lua_State *L, bool raise, const char *text)
{
    push_error(L, bytes_str(text));
    return raise ? lua_error(L) : 1;
}

/* ---- redis.call ---- */

/* Writes a whole number without an exponent, so that commands accept it as an integer, and any
 * other number in its shortest form. Returns the length. */
static size_t format_number(char text[BYTES_DOUBLE_MAX], double number)
{
    if (isnan(number)) return (size_t)(stpcpy(text, "nan") - text);
    if (number != trunc(number) || fabs(number) > 0x1p62) return bytes_put_double(text, number);
    return (size_t)snprintf(text, BYTES_DOUBLE_MAX, "%lld", (long long)number);
}

/* Converts numeric arguments to strings as Redis does, and points e->args at the strings on the Lua
 * stack. Returns false for an argument of another type. */
static bool take_args(struct script_engine *e, lua_State *L, uint32_t count)
{
    if (count > e->args_capacity) {
        e->args_capacity = count + 16;
        e->args = mem_realloc(e->args, e->args_capacity * sizeof *e->args);
    }
    for (uint32_t i = 0; i < count; i++) {
        char number[BYTES_DOUBLE_MAX];
        size_t size;
        int at = (int)i + 1;
        if (lua_type(L, at) == LUA_TNUMBER) {
            lua_pushlstring(L, number, format_number(number, lua_tonumber(L, at)));
            lua_replace(L, at);
        } else if (lua_type(L, at) != LUA_TSTRING) {
            return false;
        }
        const char *text = lua_tolstring(L, at, &size);
        e->args[i] = bytes_of(text, size);
    }
    return true;
}

/* Bounds the total size of the arguments. A script can pass one Lua string thousands of times, and
 * a command may copy each argument. */
static bool args_fit(const struct script_engine *e, const struct cmd_args *a)
{
    size_t size = 0;
    for (uint32_t i = 0; i < a->count; i++) size += a->v[i].size;
    return size <= e->limits.memory;
}

/* Returns true if the run only looks for missing rows or keys, and must leave no trace. */
static bool is_guessing(const struct script_engine *e)
{
    return e->key_discovery.active || (e->view && e->view->miss.ahead.active);
}

struct touching {
    struct view *view;
    bool writes;
};

static void touch_key(void *ctx, uint8_t db, struct bytes key)
{
    struct touching *t = ctx;
    (void)view_touch_in(t->view, db, key, t->writes);
    if (t->view->reports_reads && !t->writes && t->view->messages.size < MESSAGE_READS_BYTES_MAX)
        message_put(&t->view->messages, &(struct message){MESSAGE_KEY_READ, key});
}

/* Executes the keyless server commands that scripts may call, such as PING, TIME and INFO. */
static void run_local(struct script_engine *e, lua_State *L, const struct command *c,
                      const struct cmd_args *a, struct reply *out)
{
    int64_t ms = view_unix_ms(e->view);
    switch (c->kind) {
    case CMD_IS_DEBUG_PROTOCOL: reply_sample(out, a->v[2], false); break;
    case CMD_IS_TIME:
        reply_array(out, 2);
        reply_bulk_i64(out, ms / 1000);
        reply_bulk_i64(out, ms % 1000 * 1000);
        break;
    case CMD_IS_SELECT:
        if (database_parse(a->v[1], e->view->databases, &e->view->db, out)) reply_ok(out);
        break;
    case CMD_IS_ECHO:
        a->count == 1 ? reply_simple(out, "PONG") : reply_bulk(out, a->v[a->count - 1]);
        break;
    default:
        if (!e->host.run_local) return reply_error(out, ERR_NO_NODE);
        e->host.run_local(e->host.ctx, e->view, c, a, out);
        engine_charge(e, L, LOCAL_STEPS + e->reply.size);
    }
}

static void try_command(struct script_engine *e, const struct command *c, const struct cmd_args *a)
{
    struct view *v = e->view;
    struct reply out = {&e->reply, e->version, .failure = &e->call_failure};
    struct touching touching = {v, (c->flags & CMD_WRITE) != 0};
    const struct buf *reply = v->reply;
    size_t reply_max = v->reply_max;
    buf_clear(&e->reply);
    database_keys(c, a, v->db, touch_key, &touching);
    if (v->missed) {
        key_discovery_guess(e, c);
        return;
    }
    v->reply = &e->reply;
    v->reply_max = e->limits.memory;
    command_run_inner(c, v, a, &out);
    /* As in Redis, a script that has begun to write is not stopped by maxmemory. */
    if (c->flags & CMD_WRITE && !v->missed) v->eviction.full_dbs = 0;
    v->reply = reply;
    v->reply_max = reply_max;
    if (!v->missed) key_discovery_record_reply(&e->key_discovery, c, buf_bytes(&e->reply));
}

/* Executes the command and leaves its reply in e->reply. On a miss, guesses the reply, or waits and
 * repeats the command, or stops the run without returning. */
static void run_command(struct script_engine *e, lua_State *L, const struct command *c,
                        const struct cmd_args *a)
{
    view_prune(e->view, e->start, &e->kept_bytes);
    struct view_restart start = view_restart_point(e->view);
    for (try_command(e, c, a); e->view->missed; try_command(e, c, a)) {
        uint64_t paused_ns = engine_paused_ns(e);
        if (key_discovery_skip_rows(e, c, start.mark)) return;
        if (e->key_discovery.active || !view_wait(e->view, &start))
            (void)engine_stop(e, L, STOP_VIEW);
        e->key_discovery.waits += engine_paused_ns(e) != paused_ns;
    }
}

/* Executes RESTORE. The host always replaces the payload, so a script cannot supply the decoded
 * form itself. */
static void run_restore(struct script_engine *e, lua_State *L, const struct command *c,
                        struct cmd_args *a)
{
    if (!e->host.decode_payload)
        return reply_error(&(struct reply){&e->reply, e->version}, ERR_NO_NODE);
    buf_clear(&e->text);
    e->host.decode_payload(e->host.ctx, e->view, a->v[3], &e->text);
    if (e->view->missed) (void)engine_stop(e, L, STOP_VIEW);
    a->v[3] = buf_bytes(&e->text);
    run_command(e, L, c, a);
}

/* Raises an error unless a script or function is running. The function `name` is unavailable while
 * a library loads. */
static void need_call(lua_State *L, const char *name)
{
    const struct script_engine *e = engine_of(L);
    if (e->view == NULL || e->loading)
        (void)luaL_error(L, "Script attempted to access nonexistent global variable '%s'", name);
}

static int call(lua_State *L, bool raise)
{
    struct script_engine *e = engine_of(L);
    uint32_t count = (uint32_t)lua_gettop(L);
    if (count == 0) return call_error(L, raise, ERR_NO_COMMAND);
    need_call(L, raise ? "call" : "pcall");
    if (!take_args(e, L, count))
        return call_error(L, raise,
                          "ERR Lua redis lib command arguments must be strings or integers");
    struct cmd_args a = {e->args, count};
    if (!args_fit(e, &a)) {
        e->refusal = FAILURE_LIMIT;
        return call_error(L, raise,
                          "ERR the arguments of redis.call are larger than a script's memory "
                          "limit; pass fewer or smaller arguments");
    }
    const struct command *c = command_find(&a, NULL);
    struct reply out = {&e->reply, e->version, .failure = &e->call_failure};
    engine_charge(e, L, 20);
    buf_clear(&e->reply);
    e->call_failure = FAILURE_NONE;
    struct admission gate = {ADMISSION_SCRIPT,
                             .read_only = e->read_only,
                             .cluster_version = e->view->cluster_version,
                             .user = e->view->user,
                             .db = e->view->db,
                             .is_guess = is_guessing(e)};
    if (admission_check(&gate, c, &a, &out) && command_check_keys(c, &a, &out)) {
        if (e->host.describe_call)
            e->host.describe_call(e->host.ctx, e->view->db, c, &a, &e->calls);
        if (c->kind == CMD_IS_RESTORE)
            run_restore(e, L, c, &a);
        else
            c->fn ? run_command(e, L, c, &a) : run_local(e, L, c, &a, &out);
    }
    lua_settop(L, 0); /* Free stack space, because the arguments may have filled the stack. */
    bool failed = e->reply.size && e->reply.data[0] == '-';
    if (failed && failure_outcome(e->call_failure) > OUTCOME_OWN_ERROR)
        e->refusal = e->call_failure;
    convert_to_lua(e, L, buf_bytes(&e->reply));
    return raise && failed ? lua_error(L) : 1;
}

static int api_call(lua_State *L)
{
    return call(L, true);
}

static int api_pcall(lua_State *L)
{
    return call(L, false);
}

/* ---- helper functions ---- */

static int wrong_arguments(lua_State *L)
{
    return call_error(L, false, "ERR wrong number or type of arguments");
}

static int api_error_reply(lua_State *L)
{
    size_t size;
    if (lua_gettop(L) != 1 || lua_type(L, 1) != LUA_TSTRING) return wrong_arguments(L);
    const char *text = lua_tolstring(L, 1, &size);
    bool dash = size && text[0] == '-';
    push_error(L, bytes_of(text + dash, size - dash));
    return 1;
}

static int api_status_reply(lua_State *L)
{
    if (lua_gettop(L) != 1 || lua_type(L, 1) != LUA_TSTRING) return wrong_arguments(L);
    lua_createtable(L, 0, 1);
    lua_pushvalue(L, 1);
    lua_setfield(L, -2, "ok");
    return 1;
}

static int api_sha1hex(lua_State *L)
{
    char sha[SHA1_HEX];
    size_t size;
    if (lua_gettop(L) != 1) return api_error(L, "ERR wrong number of arguments");
    const char *text = lua_tolstring(L, 1, &size);
    if (!text) {
        text = "";
        size = 0;
    }
    engine_charge(engine_of(L), L, size / 16);
    script_sha1_hex(bytes_of(text, size), sha);
    lua_pushlstring(L, sha, sizeof sha);
    return 1;
}

/* The frame must state its size, so that the memory limit applies before any work is done. */
static int api_zstd_decompress(lua_State *L)
{
    size_t size;
    const char *frame = luaL_checklstring(L, 1, &size);
    unsigned long long full = ZSTD_getFrameContentSize(frame, size);
    if (full > DECOMPRESSED_BYTES_MAX)
        return api_error(
            L, "ERR the argument is not a zstd frame that states a size of at most 4 MiB");
    engine_charge(engine_of(L), L, 1000 + (size + full) / 4);
    void *text = lua_newuserdata(L, full);
    if (ZSTD_decompress(text, full, frame, size) != full)
        return api_error(L, "ERR the zstd frame is damaged");
    lua_pushlstring(L, text, full);
    return 1;
}

static int api_log(lua_State *L)
{
    struct script_engine *e = engine_of(L);
    int count = lua_gettop(L);
    size_t size;
    if (count < 2) return api_error(L, "ERR redis.log() requires two arguments or more.");
    if (!lua_isnumber(L, 1))
        return api_error(L, "ERR First argument must be a number (log level).");
    double level = lua_tonumber(L, 1);
    if (!(level >= SCRIPT_LOG_DEBUG && level <= SCRIPT_LOG_WARNING))
        return api_error(L, "ERR Invalid log level.");
    buf_clear(&e->text);
    for (int i = 2; i <= count && e->text.size < LOG_TEXT_MAX; i++) {
        const char *text = lua_tolstring(L, i, &size);
        if (!text) break;
        if (i > 2) buf_u8(&e->text, ' ');
        size_t available = LOG_TEXT_MAX - e->text.size;
        buf_append(&e->text, text, size < available ? size : available);
    }
    engine_charge(e, L, 1000);
    if (e->host.log && !is_guessing(e))
        e->host.log(e->host.ctx, (enum script_log)level, buf_bytes(&e->text));
    return 0;
}

static int api_acl_check(lua_State *L)
{
    struct script_engine *e = engine_of(L);
    uint32_t count = (uint32_t)lua_gettop(L);
    need_call(L, "acl_check_cmd");
    bool taken = count && take_args(e, L, count);
    struct cmd_args a = {e->args, count};
    const struct command *c = taken ? command_find(&a, NULL) : NULL;
    if (!count) return api_error(L, ERR_NO_COMMAND);
    if (!c) return api_error(L, "ERR Invalid command passed to redis.acl_check_cmd()");
    if (!command_arity_fits(c, &a))
        return api_error(L, "ERR Wrong number of args for redis.acl_check_cmd()");
    engine_charge(e, L, 20);
    lua_pushboolean(L,
                    !e->view->user || !user_check_command(e->view->user, c, &a, e->view->db).kind);
    return 1;
}

static int api_setresp(lua_State *L)
{
    need_call(L, "setresp");
    if (lua_gettop(L) != 1) return api_error(L, "ERR redis.setresp() requires one argument.");
    double version = lua_tonumber(L, 1);
    if (version != 2 && version != 3) return api_error(L, "ERR RESP version must be 2 or 3.");
    engine_of(L)->version = (uint8_t)version;
    return 0;
}

/* synod replicates all writes of a script, so only REPL_ALL is accepted. */
static int api_set_repl(lua_State *L)
{
    double flags = lua_tonumber(L, 1);
    need_call(L, "set_repl");
    if (lua_gettop(L) != 1) return api_error(L, "ERR redis.set_repl() requires one argument.");
    if (!(flags >= REPL_NONE && flags <= REPL_ALL))
        return api_error(
            L, "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.");
    if (flags != REPL_ALL)
        return api_error(L, "ERR redis.set_repl() supports only REPL_ALL, because synod replicates "
                            "every write of a script");
    return 0;
}

static int api_true(lua_State *L)
{
    lua_pushboolean(L, true);
    return 1;
}

/* redis.breakpoint and redis.debug do nothing outside a debugging session, and synod has none. */
static int api_breakpoint(lua_State *L)
{
    lua_pushboolean(L, false);
    return 1;
}

static int api_debug(lua_State *L)
{
    (void)L;
    return 0;
}

/* ---- registration ---- */

static void set_number(lua_State *L, const char *name, int value)
{
    lua_pushinteger(L, value);
    lua_setfield(L, -2, name);
}

static void push_common(lua_State *L)
{
    static const luaL_Reg fns[] = {{"error_reply", api_error_reply},
                                   {"status_reply", api_status_reply},
                                   {"sha1hex", api_sha1hex},
                                   {"zstd_decompress", api_zstd_decompress},
                                   {"log", api_log},
                                   {"setresp", api_setresp},
                                   {"set_repl", api_set_repl},
                                   {NULL, NULL}};
    lua_createtable(L, 0, 24);
    luaL_register(L, NULL, fns);
    set_number(L, "LOG_DEBUG", SCRIPT_LOG_DEBUG);
    set_number(L, "LOG_VERBOSE", SCRIPT_LOG_VERBOSE);
    set_number(L, "LOG_NOTICE", SCRIPT_LOG_NOTICE);
    set_number(L, "LOG_WARNING", SCRIPT_LOG_WARNING);
    set_number(L, "REPL_NONE", REPL_NONE);
    set_number(L, "REPL_AOF", REPL_AOF);
    set_number(L, "REPL_REPLICA", REPL_REPLICA);
    set_number(L, "REPL_SLAVE", REPL_REPLICA);
    set_number(L, "REPL_ALL", REPL_ALL);
    set_number(L, "REDIS_VERSION_NUM", REDIS_VERSION_NUM);
    lua_pushliteral(L, REDIS_VERSION);
    lua_setfield(L, -2, "REDIS_VERSION");
    set_number(L, "VALKEY_VERSION_NUM", VALKEY_VERSION_NUM);
    lua_pushliteral(L, VALKEY_VERSION);
    lua_setfield(L, -2, "VALKEY_VERSION");
    lua_pushliteral(L, "synod");
    lua_setfield(L, -2, "SERVER_NAME");
}

void api_push(lua_State *L)
{
    push_common(L);
    lua_pushcfunction(L, api_call);
    lua_setfield(L, -2, "call");
    lua_pushcfunction(L, api_pcall);
    lua_setfield(L, -2, "pcall");
    lua_pushcfunction(L, api_acl_check);
    lua_setfield(L, -2, "acl_check_cmd");
    lua_pushcfunction(L, api_breakpoint);
    lua_setfield(L, -2, "breakpoint");
    lua_pushcfunction(L, api_debug);
    lua_setfield(L, -2, "debug");
    lua_pushcfunction(L, api_true);
    lua_setfield(L, -2, "replicate_commands");
    lua_pushcfunction(L, library_register);
    lua_setfield(L, -2, "register_function");
}
