/* Creates a LuaJIT state for the untrusted code of jobs. A custom allocator bounds its memory, and
 * only the purely computational standard libraries are available. The state has no io, debug, ffi
 * or package library, and only os.time and os.clock from os. Lua code cannot load other code or
 * bytecode. */
#ifndef SYNOD_JOB_LUA_SANDBOX_H
#define SYNOD_JOB_LUA_SANDBOX_H

#include <stddef.h>

#include "base/bytes.h"

struct lua_State;

struct lua_heap {
    size_t used, max;
};

/* Returns a new sandboxed Lua state whose memory is counted in `heap` and limited to `heap->max`
 * bytes. `heap` must outlive the state. Returns NULL if memory runs out, or if LuaJIT was built
 * without GC64 and so accepts no custom allocator. */
struct lua_State *lua_sandbox_new(struct lua_heap *heap);
/* Compiles Lua source text and rejects bytecode. On success, pushes the compiled function and
 * returns 0. Otherwise pushes an error message and returns a Lua error code. */
int lua_sandbox_load(struct lua_State *l, struct bytes source, const char *name);

#endif
