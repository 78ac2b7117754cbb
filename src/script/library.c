/* Function libraries: Lua code whose top level registers functions. library_state.c keeps a loaded
 * library for later calls. While the top level runs, Lua's registry holds the table of registered
 * functions, name -> {callback, flags, description}. */
#include "base/assert.h"
#include "redis/command/script.h"
#include "script/internal.h"

#include <string.h>

#define REGISTRY      "functions"
#define FUNCTIONS_MAX 10000u
#define ERR_ARGUMENTS "ERR wrong number of arguments to redis.register_function"

struct registering {
    const char *error;
    uint8_t flags;
};

/* Parses the list of flag names on top of the stack. */
static void take_flags(lua_State *L, struct registering *r)
{
    int list = lua_gettop(L);
    for (int i = 1;; i++) {
        size_t size;
        lua_rawgeti(L, list, i);
        if (lua_isnil(L, -1)) break;
        const char *name = lua_tolstring(L, -1, &size);
        uint8_t flag = name ? script_flag_named(bytes_of(name, size)) : 0;
        if (!flag) r->error = "ERR unknown flag given";
        r->flags |= flag;
        lua_pop(L, 1);
    }
    lua_settop(L, list);
}

/* Parses one named argument, with its key at stack index -2 and its value at -1. Stores the name,
 * callback and description at indices 2, 3 and 4. */
static void take_named(lua_State *L, struct registering *r)
{
    const char *key = lua_type(L, -2) == LUA_TSTRING ? lua_tostring(L, -2) : "";
    if (strcmp(key, "function_name") == 0) {
        if (!lua_isstring(L, -1))
            r->error =
                "ERR function_name argument given to redis.register_function must be a string";
        lua_pushvalue(L, -1), lua_replace(L, 2);
    } else if (strcmp(key, "callback") == 0) {
        if (!lua_isfunction(L, -1))
            r->error = "ERR callback argument given to redis.register_function must be a function";
        lua_pushvalue(L, -1), lua_replace(L, 3);
    } else if (strcmp(key, "description") == 0) {
        if (lua_type(L, -1) != LUA_TSTRING)
            r->error = "ERR description argument given to redis.register_function must be a string";
        lua_pushvalue(L, -1), lua_replace(L, 4);
    } else if (strcmp(key, "flags") == 0) {
        if (lua_istable(L, -1))
            take_flags(L, r);
        else
            r->error = "ERR flags argument to redis.register_function must be a table representing "
                       "function flags";
    } else {
        r->error = "ERR unknown argument given to redis.register_function";
    }
}

static void take_table(lua_State *L, struct registering *r)
{
    lua_settop(L, 1);
    lua_settop(L, 4); /* Reserve stack slots for the name, callback and description. */
    if (!lua_istable(L, 1)) {
        r->error = "ERR calling redis.register_function with a single argument is only applicable "
                   "to Lua table (representing named arguments).";
        return;
    }
    for (lua_pushnil(L); !r->error && lua_next(L, 1); lua_pop(L, 1)) take_named(L, r);
    lua_settop(L, 4);
    if (!r->error && lua_isnil(L, 2))
        r->error = "ERR redis.register_function must get a function name argument";
    else if (!r->error && lua_isnil(L, 3))
        r->error = "ERR redis.register_function must get a callback argument";
}

static void take_two(lua_State *L, struct registering *r)
{
    lua_settop(L, 2);
    if (!lua_isstring(L, 1))
        r->error = "ERR first argument to redis.register_function must be a string";
    else if (!lua_isfunction(L, 2))
        r->error = "ERR second argument to redis.register_function must be a function";
    lua_pushnil(L), lua_insert(L, 1); /* Use the same stack layout as take_table(). */
    lua_pushnil(L);
}

static void check_name(lua_State *L, struct registering *r)
{
    size_t size;
    const char *name = lua_tolstring(L, 2, &size);
    if (!r->error) r->error = script_name_error(bytes_of(name, size));
    if (r->error) return;
    lua_getfield(L, LUA_REGISTRYINDEX, REGISTRY);
    lua_pushvalue(L, 2), lua_rawget(L, -2);
    if (!lua_isnil(L, -1)) r->error = "ERR Function already exists in the library";
    lua_pop(L, 2);
}

int library_register(lua_State *L)
{
    struct script_engine *e = engine_of(L);
    struct registering r = {0};
    int count = lua_gettop(L);
    if (!e->loading)
        return api_error(L,
                         "ERR redis.register_function can only be called on FUNCTION LOAD command");
    if (count < 1 || count > 2) return api_error(L, ERR_ARGUMENTS);
    if (count == 1)
        take_table(L, &r);
    else
        take_two(L, &r);
    check_name(L, &r);
    if (!r.error && ++e->registered > FUNCTIONS_MAX)
        r.error = "ERR too many functions in one library; the limit is 10000, so split the library";
    if (r.error) return api_error(L, r.error);
    lua_getfield(L, LUA_REGISTRYINDEX, REGISTRY);
    lua_pushvalue(L, 2);
    lua_createtable(L, 3, 0);
    lua_pushvalue(L, 3), lua_rawseti(L, -2, 1);
    lua_pushinteger(L, r.flags), lua_rawseti(L, -2, 2);
    lua_pushvalue(L, 4), lua_rawseti(L, -2, 3);
    lua_rawset(L, -3);
    return 0;
}

/* Runs the library's top-level code, and pushes the table of the functions that it registered. */
static void load_library(struct script_engine *e, lua_State *L, struct chunk *c)
{
    e->registered = 0;
    lua_newtable(L);
    lua_setfield(L, LUA_REGISTRYINDEX, REGISTRY);
    if (!chunk_push(e, L, c)) (void)lua_error(L);
    e->loading = true;
    lua_call(L, 0, 0);
    e->loading = false;
    e->random = RANDOM_UNSEEDED;
    lua_getfield(L, LUA_REGISTRYINDEX, REGISTRY);
    lua_pushboolean(L, false), lua_setfield(L, LUA_REGISTRYINDEX, REGISTRY);
    library_state_read_code(&c->library, c->code);
    /* The copies of a larger library's objects could exceed the run's memory limit. */
    if (e->used + e->limits.memory / 4 * 3 < e->used_max) library_state_keep(e, L, &c->library);
}

static struct chunk *chunk_of_call(struct script_engine *e, lua_State *L)
{
    struct function_reference reference;
    struct bytes code = e->call->code;
    if (e->host.find_library && function_reference_get(code, &reference)) {
        struct chunk *cached = chunk_find(e, CHUNK_LIBRARY, reference.sha.data);
        if (cached) return cached;
        code = e->host.find_library(e->host.ctx, e->view, e->call->function, reference);
        if (e->view->missed) (void)engine_stop(e, L, STOP_VIEW);
        if (!code.size) (void)luaL_error(L, "ERR Function not found");
    }
    return chunk_of(e, CHUNK_LIBRARY, code);
}

void library_push(struct script_engine *e, lua_State *L)
{
    const struct script_call *call = e->call;
    struct chunk *c = chunk_of_call(e, L);
    int top = lua_gettop(L);
    sandbox_begin(e, L, NULL, NULL);
    if (!library_state_reuse(e, L, &c->library)) load_library(e, L, c);
    lua_pushlstring(L, (const char *)call->function.data, call->function.size);
    lua_rawget(L, -2);
    if (!lua_istable(L, -1)) (void)luaL_error(L, "ERR Function not found");
    lua_rawgeti(L, -1, 2);
    bool only_reads = (uint8_t)lua_tointeger(L, -1) & SCRIPT_NO_WRITES;
    if (e->read_only && !only_reads) {
        lua_pushliteral(L, SCRIPT_ERR_WRITES);
        (void)lua_error(L);
    }
    e->read_only |= only_reads;
    engine_check_data_limit(e, L, (unsigned)lua_tointeger(L, -1));
    lua_pop(L, 1);
    lua_rawgeti(L, -1, 1);
    lua_replace(L, -3);
    lua_pop(L, 1);
    if (library_state_begin_call(e, L, &c->library)) return;
    lua_settop(L, top);
    library_push(e, L);
}

/* ---- FUNCTION LOAD ---- */

static struct bytes string_of(lua_State *L, int at)
{
    size_t size = 0;
    const char *text = lua_type(L, at) == LUA_TSTRING ? lua_tolstring(L, at, &size) : "";
    return bytes_of(text, size);
}

/* Serializes one function, with its name at stack index -2 and {callback, flags, description} at
 * -1. Many functions may share one long description in Lua, but each gets a copy here, so the size
 * is checked first. */
static void put_function(lua_State *L, struct buf *out)
{
    int entry = lua_gettop(L);
    lua_rawgeti(L, entry, 2);
    lua_rawgeti(L, entry, 3);
    if (out->size + string_of(L, -1).size > SCRIPT_ROWS_MAX) {
        lua_pushfstring(
            L,
            "ERR the descriptions of the library's functions are larger than %d MiB; shorten them",
            (int)(SCRIPT_ROWS_MAX >> 20));
        (void)lua_error(L);
    }
    script_function_put(out, &(struct script_function){.name = string_of(L, entry - 1),
                                                       .flags = (uint8_t)lua_tointeger(L, -2),
                                                       .description = string_of(L, -1)});
    lua_settop(L, entry);
}

static int describe_protected(lua_State *L)
{
    struct script_engine *e = engine_of(L);
    lua_settop(L, 0);
    lua_rawgeti(L, LUA_REGISTRYINDEX, e->handler);
    sandbox_begin(e, L, NULL, NULL);
    if (!chunk_push(e, L, chunk_of(e, CHUNK_LIBRARY, e->call->code))) return lua_error(L);
    e->registered = 0;
    lua_newtable(L);
    lua_setfield(L, LUA_REGISTRYINDEX, REGISTRY);
    e->loading = true;
    if (lua_pcall(L, 0, 0, 1)) {
        if (e->stop_reason) return lua_error(L);
        lua_pushliteral(L, "ERR Error registering functions: ");
        if (lua_istable(L, -2))
            lua_pushliteral(L, "err"), lua_rawget(L, -3);
        else
            lua_pushvalue(L, -2);
        if (!lua_isstring(L, -1)) lua_pop(L, 1), lua_pushliteral(L, "unknown error");
        lua_concat(L, 2);
        return lua_error(L);
    }
    if (e->registered == 0) {
        lua_pushliteral(L, "ERR No functions registered");
        return lua_error(L);
    }
    buf_varint(e->described, e->registered);
    lua_getfield(L, LUA_REGISTRYINDEX, REGISTRY);
    int table = lua_gettop(L);
    for (lua_pushnil(L); lua_next(L, table); lua_pop(L, 1)) put_function(L, e->described);
    return 0;
}

bool library_describe(struct script_runner *r, struct bytes code, struct buf *functions,
                      struct buf *error)
{
    struct script_engine *e = (struct script_engine *)r;
    struct script_call call = {.code = code};
    e->call = &call;
    e->described = functions;
    bool ok = engine_protected(e, describe_protected, error);
    e->call = NULL;
    e->described = NULL;
    return ok;
}
