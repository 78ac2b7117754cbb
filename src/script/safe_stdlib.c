/* Guards for the Lua library functions that are unsafe for untrusted scripts. Redis patches its own
 * copy of Lua. synod links the system's Lua, so it wraps each function that:
 * - catches errors, because scripts must not catch the error that stops a run (INV-SCRIPT-2);
 * - bypasses metatables, and with them the read-only protection of tables (INV-SCRIPT-1);
 * - loops as long as its arguments demand within one instruction, where no limit is checked;
 * - trusts its arguments, or assumes that allocation succeeds.
 *
 * A guard's first upvalue is the original function. */
#include "script/internal.h"
#include "base/array.h"

#include <string.h>

#define CATCH_STEPS 100 /* The cost, in instructions, of a caught error or a coroutine switch. */

/* Calls the original function within the guard's own frame, so that errors show the same name and
 * line as in Redis. */
static int original(lua_State *L)
{
    return lua_tocfunction(L, lua_upvalueindex(1))(L);
}

/* Calls the first upvalue with all arguments, and returns its first result. */
static int call_upvalue(lua_State *L)
{
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_insert(L, 1);
    lua_call(L, lua_gettop(L) - 1, 1);
    return 1;
}

/* ---- functions that catch errors ---- */

static int catching(lua_State *L)
{
    int count = original(L);
    engine_charge(engine_of(L), L, lua_toboolean(L, -count) ? 1 : CATCH_STEPS);
    return count;
}

/* As in Redis, pcall returns the message of an {err = ...} error instead of the table. */
static int guard_pcall(lua_State *L)
{
    int count = catching(L);
    if (lua_toboolean(L, 1) || !lua_istable(L, 2)) return count;
    lua_pushliteral(L, "err");
    lua_rawget(L, 2);
    lua_remove(L, lua_type(L, 3) == LUA_TSTRING ? 2 : 3);
    return count;
}

/* Skips the script's error handler if the run is being stopped. The handler would run inside the
 * hook that raised the error, where Lua disables hooks, so no limit would apply to it. */
static int handle_unless_stopping(lua_State *L)
{
    return engine_of(L)->stop_reason ? 1 : call_upvalue(L);
}

static int guard_xpcall(lua_State *L)
{
    if (lua_isfunction(L, 2)) {
        lua_settop(L, 2);
        lua_pushcclosure(L, handle_unless_stopping, 1);
    }
    return catching(L);
}

/* Grows a suspended coroutine's stack with the memory limit lifted, because nothing could catch an
 * allocation error there. A script can exceed its limit by that amount, once. */
static void reserve_stack(struct script_engine *e, lua_State *L, lua_State *coroutine, int values)
{
    if (e->used > e->used_max) (void)codec_fail_memory(L);
    e->unbounded = true;
    bool fits = lua_checkstack(coroutine, values + LUA_MINSTACK);
    e->unbounded = false;
    if (!fits) (void)luaL_error(L, "too many arguments to resume");
}

static int guard_resume(lua_State *L)
{
    struct script_engine *e = engine_of(L);
    lua_State *coroutine = lua_tothread(L, 1);
    luaL_argcheck(L, coroutine, 1, "coroutine expected");
    reserve_stack(e, L, coroutine, lua_gettop(L));
    engine_watch(e, coroutine);
    /* Use a protected call, so that `L` is restored as the running thread after any error. */
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_insert(L, 1);
    int failed = lua_pcall(L, lua_gettop(L) - 1, LUA_MULTRET, 0);
    engine_watch(e, L);
    engine_charge(e, L, CATCH_STEPS);
    return failed ? lua_error(L) : lua_gettop(L);
}

/* The function that coroutine.wrap returns. Its upvalues are Lua's resume and the coroutine. */
static int resume_wrapped(lua_State *L)
{
    lua_pushvalue(L, lua_upvalueindex(2));
    lua_insert(L, 1);
    int count = guard_resume(L);
    if (lua_toboolean(L, 1)) return count - 1;
    if (lua_isstring(L, 2)) {
        luaL_where(L, 1);
        lua_insert(L, 2);
        lua_concat(L, 2);
    }
    return lua_error(L);
}

/* Replaces coroutine.wrap. Its upvalue is Lua's resume. */
static int guard_wrap(lua_State *L)
{
    luaL_argcheck(L, lua_isfunction(L, 1) && !lua_iscfunction(L, 1), 1, "Lua function expected");
    lua_pushvalue(L, lua_upvalueindex(1));
    lua_State *coroutine = lua_newthread(L);
    lua_pushvalue(L, 1);
    lua_xmove(L, coroutine, 1);
    lua_pushcclosure(L, resume_wrapped, 2);
    return 1;
}

/* ---- functions that bypass metatables ---- */

static int guard_write(lua_State *L)
{
    library_state_note_write(L);
    return sandbox_push_hidden(L, 1) ? api_error(L, "ERR " SCRIPT_READ_ONLY) : original(L);
}

/* Call when any variable of the running library may change without further notice. */
static void assume_writes(lua_State *L)
{
    if (engine_of(L)->library) engine_of(L)->library->changed = true;
}

/* __newindex can pass an assignment to a new table on to any other. */
static int guard_setmetatable(lua_State *L)
{
    assume_writes(L);
    return guard_write(L);
}

static int guard_next(lua_State *L)
{
    if (sandbox_push_hidden(L, 1)) lua_replace(L, 1);
    return original(L);
}

/* Replaces pairs. Its upvalue is Lua's next. */
static int guard_pairs(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    bool proxy = sandbox_push_hidden(L, 1);
    lua_pushvalue(L, lua_upvalueindex(1));
    if (proxy) lua_pushcclosure(L, guard_next, 1);
    lua_pushvalue(L, 1);
    lua_pushnil(L);
    return 3;
}

/* ---- functions that loop ---- */

/* Charges for shifting the elements of a list (argument 1) from a position (argument 2) onward. */
static void charge_moves(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    int64_t moves = (int64_t)lua_objlen(L, 1) - luaL_checkint(L, 2);
    if (moves > 0) engine_charge(engine_of(L), L, (uint64_t)moves);
    /* Reject more moves than the list can have elements in memory. The rest would be holes, which
     * are far more expensive to move. */
    luaL_argcheck(L, moves <= (int64_t)(engine_of(L)->used / sizeof(lua_Number)), 2,
                  "position out of bounds");
}

static int guard_insert(lua_State *L)
{
    if (lua_gettop(L) == 3) charge_moves(L);
    return guard_write(L);
}

static int guard_remove(lua_State *L)
{
    library_state_note_write(L);
    if ((int)lua_tointeger(L, 2) > 0) charge_moves(L);
    return original(L);
}

static int counted_call(lua_State *L)
{
    engine_charge(engine_of(L), L, 1);
    return call_upvalue(L);
}

static int counted_less(lua_State *L)
{
    engine_charge(engine_of(L), L, 1);
    lua_pushboolean(L, lua_lessthan(L, 1, 2));
    return 1;
}

/* Guards functions that call their second argument repeatedly. A C callback executes no Lua
 * instructions, so each of its calls is charged explicitly. */
static int guard_each(lua_State *L)
{
    if (lua_iscfunction(L, 2)) {
        lua_settop(L, 2);
        lua_pushcclosure(L, counted_call, 1);
    }
    return original(L);
}

static int guard_sort(lua_State *L)
{
    library_state_note_write(L);
    if (!lua_istable(L, 1) || !lua_isnoneornil(L, 2)) return guard_each(L);
    lua_settop(L, 1);
    lua_pushcfunction(L, counted_less);
    return original(L);
}

/* Builds the result by doubling. Lua's own string.rep copies byte by byte, and loops even for an
 * empty string. */
static int guard_rep(lua_State *L)
{
    struct script_engine *e = engine_of(L);
    size_t size;
    const char *text = luaL_checklstring(L, 1, &size);
    int times = luaL_checkint(L, 2);
    uint64_t total = times > 0 ? (uint64_t)size * (uint64_t)times : 0;
    if (total > e->limits.memory) return codec_fail_memory(L);
    engine_charge(e, L, total / 64);
    buf_clear(&e->text);
    uint8_t *to = buf_reserve(&e->text, total + 1);
    if (total) memcpy(to, text, size);
    for (size_t done = size; done < total; done *= 2)
        memcpy(to + done, to, done < total - done ? done : total - done);
    lua_pushlstring(L, (const char *)to, total);
    return 1;
}

/* ---- functions that trust their arguments ---- */

/* Checks the range first, because Lua counts the results in an int. */
static int guard_unpack(lua_State *L)
{
    luaL_checktype(L, 1, LUA_TTABLE);
    int64_t first = luaL_optint(L, 2, 1), last = luaL_optint(L, 3, (int)lua_objlen(L, 1));
    if (last - first >= LUAI_MAXCSTACK) return luaL_error(L, "too many results to unpack");
    return original(L);
}

/* Compiles the source on top of the stack. Returns the function to Lua, or nil and an error
 * message. */
static int compile(lua_State *L, const char *name)
{
    size_t size;
    const char *text = lua_tolstring(L, -1, &size);
    assume_writes(L);
    if (engine_compile(engine_of(L), L, bytes_of(text, size), name)) return 1;
    lua_pushnil(L);
    lua_insert(L, -2);
    return 2;
}

static int guard_loadstring(lua_State *L)
{
    const char *name = luaL_optstring(L, 2, luaL_checkstring(L, 1));
    lua_pushvalue(L, 1);
    return compile(L, name);
}

/* Collects the whole source before compiling, so that no script code runs while the parser is
 * active. */
static int guard_load(lua_State *L)
{
    luaL_Buffer text;
    const char *name = luaL_optstring(L, 2, "=(load)");
    luaL_checktype(L, 1, LUA_TFUNCTION);
    luaL_buffinit(L, &text);
    for (;; luaL_addvalue(&text)) {
        engine_charge(engine_of(L), L, 1);
        lua_pushvalue(L, 1);
        lua_call(L, 0, 1);
        if (lua_isnil(L, -1)) break;
        if (!lua_isstring(L, -1)) return luaL_error(L, "reader function must return a string");
        if (lua_objlen(L, -1) == 0) break;
    }
    lua_pop(L, 1);
    luaL_pushresult(&text);
    return compile(L, name);
}

/* Supports only "count". The engine alone decides when to collect garbage. */
static int guard_collectgarbage(lua_State *L)
{
    bool count = strcmp(luaL_optstring(L, 1, "collect"), "count") == 0;
    lua_pushnumber(L, count ? (lua_Number)engine_of(L)->used / 1024 : 0);
    return 1;
}

/* ---- installation ---- */

static const struct guard {
    const char *library, *name;
    lua_CFunction fn;
    /* The function to use as the upvalue, if it is not `name`. Its own guard must come later in
     * this table. */
    const char *upvalue;
} guards[] = {
    {"_G", "pcall", guard_pcall},
    {"_G", "xpcall", guard_xpcall},
    {"_G", "rawset", guard_write},
    {"_G", "setmetatable", guard_setmetatable},
    {"_G", "pairs", guard_pairs, "next"},
    {"_G", "next", guard_next},
    {"_G", "unpack", guard_unpack},
    {"_G", "loadstring", guard_loadstring},
    {"_G", "load", guard_load},
    {"_G", "collectgarbage", guard_collectgarbage},
    {"coroutine", "wrap", guard_wrap, "resume"},
    {"coroutine", "resume", guard_resume},
    {"table", "insert", guard_insert},
    {"table", "remove", guard_remove},
    {"table", "foreach", guard_each},
    {"table", "foreachi", guard_each},
    {"table", "sort", guard_sort},
    {"string", "rep", guard_rep},
};

void safe_stdlib_install(lua_State *L)
{
    /* Lua creates these strings outside protected mode. Keeping them interned means that it needs
     * no allocation there. */
    static const char *const kept[] = {"C stack overflow", "error in error handling",
                                       "cannot resume non-suspended coroutine"};
    for (size_t i = 0; i < COUNT_OF(kept); i++) {
        lua_pushboolean(L, true);
        lua_setfield(L, LUA_REGISTRYINDEX, kept[i]);
    }
    for (const struct guard *g = guards; g < guards + COUNT_OF(guards); g++) {
        lua_getglobal(L, g->library);
        lua_getfield(L, -1, g->upvalue ? g->upvalue : g->name);
        lua_pushcclosure(L, g->fn, 1);
        lua_setfield(L, -2, g->name);
        lua_pop(L, 1);
    }
}
