#include "features/jobs/task/lua_sandbox.h"

#include <lauxlib.h>
#include <lua.h>
#include <lualib.h>

/* Counts and limits what LuaJIT's own allocator returns. malloc cannot replace that allocator,
 * because LuaJIT needs addresses below 2^47, and Linux on arm64 prefers higher ones
 * (tests/assumptions/luajit-arm64-rejects-malloc.sh). */
static void *allocate(void *ctx, void *old, size_t old_size, size_t size)
{
    struct lua_heap *heap = ctx;
    if (size > old_size && size - old_size > heap->max - heap->used) return NULL;
    void *p = heap->allocate(heap->allocator, old, old_size, size);
    if (p || !size) heap->used += size - old_size;
    return p;
}

static const char *const globals[] = {
    "assert", "bit",          "error",  "getmetatable", "ipairs",   "math",     "next",
    "os",     "pairs",        "pcall",  "rawequal",     "rawget",   "rawlen",   "rawset",
    "select", "setmetatable", "string", "table",        "tonumber", "tostring", "type",
    "unpack", "xpcall",       "_G",     "_VERSION",     NULL};
static const char *const os_names[] = {"clock", "time", NULL};

static int contains(const char *const *names, const char *name)
{
    for (; *names; names++)
        if (!strcmp(*names, name)) return 1;
    return 0;
}

/* Removes every field that is not listed in `names` from the table on top of the stack. */
static void keep_only(lua_State *l, const char *const *names)
{
    lua_pushnil(l);
    while (lua_next(l, -2)) {
        lua_pop(l, 1);
        if (lua_type(l, -1) == LUA_TSTRING && contains(names, lua_tostring(l, -1))) continue;
        lua_pushvalue(l, -1);
        lua_pushnil(l);
        lua_rawset(l, -4); /* Lua permits clearing a field during a traversal. */
    }
}

static int open_all(lua_State *l)
{
    luaL_openlibs(l); /* Opening the jit library enables the compiler. */
    lua_getglobal(l, "os");
    keep_only(l, os_names);
    lua_getglobal(l, "string");
    lua_pushnil(l);
    lua_setfield(l, -2, "dump");
    lua_pushvalue(l, LUA_GLOBALSINDEX);
    keep_only(l, globals);
    json_push(l);
    lua_setglobal(l, "cjson");
    msgpack_push(l);
    lua_setglobal(l, "cmsgpack");
    /* Remove the registry tables through which require and the debug library reach modules. */
    lua_pushnil(l);
    lua_setfield(l, LUA_REGISTRYINDEX, "_LOADED");
    lua_pushnil(l);
    lua_setfield(l, LUA_REGISTRYINDEX, "_PRELOAD");
    return 0;
}

struct codec *codec_of(lua_State *l)
{
    void *heap;
    (void)lua_getallocf(l, &heap);
    return &((struct lua_heap *)heap)->codec;
}

lua_State *lua_sandbox_new(struct lua_heap *heap)
{
    heap->codec = (struct codec){.text = &heap->scratch, .memory_max = heap->max / 2};
    json_begin(&heap->codec.json);
    lua_State *l = luaL_newstate();
    if (!l) return NULL;
    heap->allocate = lua_getallocf(l, &heap->allocator);
    heap->used = (size_t)lua_gc(l, LUA_GCCOUNT, 0) * 1024 + (size_t)lua_gc(l, LUA_GCCOUNTB, 0);
    lua_setallocf(l, allocate, heap);
    if (heap->used > heap->max || lua_cpcall(l, open_all, NULL)) {
        lua_sandbox_close(l, heap);
        return NULL;
    }
    return l;
}

void lua_sandbox_close(lua_State *l, struct lua_heap *heap)
{
    /* LuaJIT releases its arena only if it finds its own allocator. */
    lua_setallocf(l, heap->allocate, heap->allocator);
    lua_close(l);
    heap->used = 0;
}

int lua_sandbox_load(lua_State *l, struct bytes source, const char *name)
{
    return luaL_loadbufferx(l, (const char *)source.data, source.size, name, "t");
}
