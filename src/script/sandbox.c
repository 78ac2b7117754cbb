/* The global environment of scripts, which contains only names that Redis or Valkey provides. Every
 * table in it is hidden behind a proxy: an empty table that forwards reads and rejects writes. A
 * script therefore cannot affect later runs (INV-SCRIPT-1). Functions that bypass metatables are
 * guarded in safe_stdlib.c. Scripts cannot create userdata and so have no finalizers, which means
 * that no script code runs in the garbage collector or after its run. */
#include "script/internal.h"
#include "base/array.h"

#include <math.h>

/* ---- errors ---- */

/* The error handler. Returns the message and its source position as Redis's table {err, source,
 * line}. It builds a new table, because the raised one may be a read-only proxy. */
static int handle_error(lua_State *L)
{
    lua_Debug ar = {0};
    bool placed = false;
    if (engine_of(L)->stop_reason) return 1;
    for (int level = 1; !placed && lua_getstack(L, level, &ar); level++)
        placed = lua_getinfo(L, "Sl", &ar) && ar.what[0] != 'C';
    lua_createtable(L, 0, 3);
    if (lua_istable(L, 1)) {
        lua_pushliteral(L, "err");
        lua_rawget(L, 1);
    } else
        lua_pushfstring(L, "ERR %s", lua_isstring(L, 1) ? lua_tostring(L, 1) : luaL_typename(L, 1));
    lua_setfield(L, -2, "err");
    if (!placed) return 1;
    lua_pushstring(L, ar.source);
    lua_setfield(L, -2, "source");
    lua_pushinteger(L, ar.currentline);
    lua_setfield(L, -2, "line");
    return 1;
}

static int refuse_write(lua_State *L)
{
    return luaL_error(L, SCRIPT_READ_ONLY);
}

static int refuse_unknown(lua_State *L)
{
    return luaL_error(L, "Script attempted to access nonexistent global variable '%s'",
                      lua_tostring(L, 2) ? lua_tostring(L, 2) : luaL_typename(L, 2));
}

/* ---- random numbers ---- */

/* Implements drand48, so that a seed yields the same numbers as in Redis. Without a seed, the state
 * comes from the view's generator. A library's top level uses a fixed seed, because it must behave
 * on every call as it did in FUNCTION LOAD. */
static double random_next(struct script_engine *e)
{
    if (e->random == RANDOM_UNSEEDED) e->random = e->loading ? 0 : prng_u64(&e->view->random);
    e->random = (e->random * 0x5deece66dull + 0xb) & ((1ull << 48) - 1);
    uint64_t high = e->random >> 17; /* Keep the top 31 bits. */
    return (double)(high % 0x7fffffff) / (double)0x7fffffff;
}

static int math_random(lua_State *L)
{
    double r = random_next(engine_of(L));
    if (lua_gettop(L) == 0) {
        lua_pushnumber(L, r);
        return 1;
    }
    bool two = lua_gettop(L) == 2;
    if (lua_gettop(L) > 2) return luaL_error(L, "wrong number of arguments");
    double low = two ? trunc(luaL_checknumber(L, 1)) : 1;
    double high = trunc(luaL_checknumber(L, two ? 2 : 1));
    luaL_argcheck(L, low <= high, two ? 2 : 1, "interval is empty");
    lua_pushnumber(L, floor(r * (high - low + 1)) + low);
    return 1;
}

static int math_seed(lua_State *L)
{
    engine_of(L)->random = (uint64_t)(uint32_t)luaL_checkinteger(L, 1) << 16 | 0x330e;
    return 0;
}

/* ---- proxies ---- */

/* Replaces the table on top of the stack with a read-only proxy for it. */
static void protect(lua_State *L)
{
    int real = lua_gettop(L);
    lua_newtable(L); /* The proxy. */
    lua_createtable(L, 0, 3);
    lua_pushvalue(L, real);
    lua_setfield(L, -2, "__index");
    lua_pushcfunction(L, refuse_write);
    lua_setfield(L, -2, "__newindex");
    lua_pushvalue(L, -2);
    lua_setfield(L, -2, "__metatable");
    (void)lua_setmetatable(L, -2);
    lua_remove(L, real);
}

bool sandbox_push_hidden(lua_State *L, int at)
{
    if (!luaL_getmetafield(L, at, "__newindex")) return false;
    bool proxy = lua_tocfunction(L, -1) == refuse_write;
    lua_pop(L, 1);
    return proxy && luaL_getmetafield(L, at, "__index");
}

/* ---- building the environment ---- */

/* Pushes a new table with the listed fields of one of Lua's libraries. The list `name` ends with
 * NULL. */
static void pick(lua_State *L, const char *library, const char *const *name)
{
    lua_createtable(L, 0, 32);
    lua_getglobal(L, library);
    for (; *name; name++) {
        lua_getfield(L, -1, *name);
        lua_setfield(L, -3, *name);
    }
    lua_pop(L, 1);
}

static void base_push(lua_State *L)
{
    static const char *const names[] = {"_VERSION",
                                        "assert",
                                        "collectgarbage",
                                        "error",
                                        "gcinfo",
                                        "getmetatable",
                                        "ipairs",
                                        "load",
                                        "loadstring",
                                        "next",
                                        "pairs",
                                        "pcall",
                                        "rawequal",
                                        "rawget",
                                        "rawset",
                                        "select",
                                        "setmetatable",
                                        "tonumber",
                                        "tostring",
                                        "type",
                                        "unpack",
                                        "xpcall",
                                        NULL};
    pick(L, "_G", names);
    lua_createtable(L, 0, 1);
    lua_pushcfunction(L, refuse_unknown);
    lua_setfield(L, -2, "__index");
    (void)lua_setmetatable(L, -2);
}

static void string_push(lua_State *L)
{
    static const char *const names[] = {"byte", "char",    "dump", "format", "len", "lower",
                                        "rep",  "reverse", "sub",  "upper",  NULL};
    pick(L, "string", names);
    match_register(L);
    /* Make these functions the methods of strings, and hide the string metatable from scripts. */
    lua_pushliteral(L, "");
    (void)lua_getmetatable(L, -1);
    lua_pushvalue(L, -3);
    lua_setfield(L, -2, "__index");
    lua_newtable(L);
    protect(L);
    lua_setfield(L, -2, "__metatable");
    lua_pop(L, 2);
}

static void table_push(lua_State *L)
{
    static const char *const names[] = {"concat", "foreach", "foreachi", "getn", "insert",
                                        "maxn",   "remove",  "sort",     NULL};
    pick(L, "table", names);
}

static void math_push(lua_State *L)
{
    static const char *const names[] = {
        "abs",   "acos", "asin",  "atan", "atan2", "ceil", "cos",   "cosh", "deg",  "exp",
        "floor", "fmod", "frexp", "huge", "ldexp", "log",  "log10", "max",  "min",  "mod",
        "modf",  "pi",   "pow",   "rad",  "sin",   "sinh", "sqrt",  "tan",  "tanh", NULL};
    pick(L, "math", names);
    lua_pushcfunction(L, math_random);
    lua_setfield(L, -2, "random");
    lua_pushcfunction(L, math_seed);
    lua_setfield(L, -2, "randomseed");
}

static void coroutine_push(lua_State *L)
{
    static const char *const names[] = {"create", "resume", "running", "status",
                                        "wrap",   "yield",  NULL};
    pick(L, "coroutine", names);
}

/* Returns the seconds that this run has used. Scripts use only the difference of two results. */
static int os_clock(lua_State *L)
{
    struct script_engine *e = engine_of(L);
    uint64_t ns = e->loading ? 0 : engine_used_ns(e);
    if (ns > e->time.reported) e->time.reported = ns;
    lua_pushnumber(L, (double)e->time.reported / 1e9);
    return 1;
}

static void os_push(lua_State *L)
{
    lua_createtable(L, 0, 1);
    lua_pushcfunction(L, os_clock);
    lua_setfield(L, -2, "clock");
}

void sandbox_make(struct script_engine *e, lua_State *L)
{
    static const lua_CFunction open[] = {luaopen_base, luaopen_table, luaopen_string, luaopen_math};
    static const struct {
        const char *name;
        void (*push)(lua_State *L);
    } library[] = {{"string", string_push},    {"table", table_push},
                   {"math", math_push},        {"coroutine", coroutine_push},
                   {"redis", api_push},        {"cjson", json_push},
                   {"cmsgpack", msgpack_push}, {"struct", struct_push},
                   {"bit", bit_push},          {"os", os_push}};
    for (size_t i = 0; i < COUNT_OF(open); i++) {
        lua_pushcfunction(L, open[i]);
        lua_call(L, 0, 0);
    }
    safe_stdlib_install(L);
    base_push(L);
    for (size_t i = 0; i < COUNT_OF(library); i++) {
        library[i].push(L);
        protect(L);
        lua_setfield(L, -2, library[i].name);
    }
    lua_getfield(L, -1, "redis");
    lua_setfield(L, -2, "server");
    lua_pushvalue(L, -1);
    protect(L);
    lua_pushvalue(L, -1);
    lua_setfield(L, -3, "_G");
    /* The proxy becomes the environment of all code compiled from now on, including in
     * coroutines. */
    lua_replace(L, LUA_GLOBALSINDEX);
    e->globals = luaL_ref(L, LUA_REGISTRYINDEX);
    lua_pushcfunction(L, handle_error);
    e->handler = luaL_ref(L, LUA_REGISTRYINDEX);
}

void sandbox_push_list(lua_State *L, const struct cmd_args *a)
{
    lua_createtable(L, (int)a->count, 0);
    for (uint32_t i = 0; i < a->count; i++) {
        lua_pushlstring(L, a->v[i].size ? (const char *)a->v[i].data : "", a->v[i].size);
        lua_rawseti(L, -2, (int)i + 1);
    }
}

static void set_list(lua_State *L, const char *name, const struct cmd_args *a)
{
    lua_pushstring(L, name);
    if (a)
        sandbox_push_list(L, a);
    else
        lua_pushnil(L);
    lua_rawset(L, -3);
}

void sandbox_begin(struct script_engine *e, lua_State *L, const struct cmd_args *keys,
                   const struct cmd_args *args)
{
    lua_rawgeti(L, LUA_REGISTRYINDEX, e->globals);
    set_list(L, "KEYS", keys);
    set_list(L, "ARGV", args);
    lua_pop(L, 1);
}
