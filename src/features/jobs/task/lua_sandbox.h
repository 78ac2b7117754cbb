/* Creates a LuaJIT state for the untrusted code of jobs. A custom allocator bounds its memory, and
 * only the purely computational standard libraries, cjson and cmsgpack are available. The state has
 * no io, debug, ffi or package library, and only os.time and os.clock from os. Lua code cannot load
 * other code or bytecode. */
#ifndef SYNOD_FEATURES_JOBS_TASK_LUA_SANDBOX_H
#define SYNOD_FEATURES_JOBS_TASK_LUA_SANDBOX_H

#include "script/codec.h"

struct lua_heap {
    size_t used, max;
    void *(*allocate)(void *allocator, void *old, size_t old_size, size_t size); /* LuaJIT's own */
    void *allocator;
    struct codec codec; /* The state of cjson and cmsgpack. */
    struct buf scratch; /* The owner frees it after closing the Lua state. */
};

/* Returns a new sandboxed Lua state whose memory is counted in `heap` and limited to `heap->max`
 * bytes. `heap` must outlive the state. Returns NULL if memory runs out. */
struct lua_State *lua_sandbox_new(struct lua_heap *heap);
/* Frees a state that lua_sandbox_new created with `heap`. */
void lua_sandbox_close(struct lua_State *l, struct lua_heap *heap);
/* Compiles Lua source text and rejects bytecode. On success, pushes the compiled function and
 * returns 0. Otherwise pushes an error message and returns a Lua error code. */
int lua_sandbox_load(struct lua_State *l, struct bytes source, const char *name);

#endif
