/* The Lua libraries cjson (json.c) and cmsgpack (msgpack.c). Each file is compiled twice: with Lua
 * 5.1 for scripts, and with LuaJIT for jobs. The owner of a Lua state provides a struct codec. */
#ifndef SYNOD_SCRIPT_CODEC_H
#define SYNOD_SCRIPT_CODEC_H

#include "base/buf.h"

#include <lauxlib.h>
#include <lua.h>

#ifdef lua_call /* LuaJIT's symbols are renamed (features/jobs/task/rename-luajit), and so are     \
                   these. */
#define codec_of     jit_codec_of
#define json_begin   jit_json_begin
#define json_push    jit_json_push
#define msgpack_push jit_msgpack_push
#endif

#define DEPTH_MAX 1000 /* Maximum nesting depth of Lua tables in replies and encoders. */
/* A field of the metatable that makes an empty table an array, as in Redis. */
#define JSON_ARRAY_MARK "__is_cjson_array"

/* The settings of cjson. */
struct json_options {
    bool sparse_convert, decode_invalid;
    bool mark_arrays; /* Decoded arrays get a metatable, so that empty ones are encoded as []. */
    int sparse_ratio, sparse_safe, encode_depth, decode_depth, precision;
    enum { JSON_INVALID_ERROR, JSON_INVALID_ON, JSON_INVALID_NULL } invalid;
};

struct codec {
    struct json_options json;
    struct buf *text;   /* A scratch buffer, which Lua's allocator does not count. */
    size_t memory_max;  /* The limit on an encoded text, in bytes. */
    bool out_of_memory; /* The running code has exceeded a limit on its memory. */
    /* Accounts for work in C, measured in Lua instructions. May raise a Lua error. Optional. */
    void (*charge)(void *ctx, lua_State *L, uint64_t steps);
    void *ctx;
};

/* Returns the codec of a Lua state. The module that creates the state defines this function. */
struct codec *codec_of(lua_State *L);

/* Raises the same error as a failed allocation. */
static inline int codec_fail_memory(lua_State *L)
{
    codec_of(L)->out_of_memory = true;
    return luaL_error(L, "not enough memory");
}

static inline void codec_charge(struct codec *c, lua_State *L, uint64_t steps)
{
    if (c->charge) c->charge(c->ctx, L, steps);
}

/* Resets the settings of cjson to their defaults. */
void json_begin(struct json_options *o);
/* These functions each push a new table with the library. */
void json_push(lua_State *L);
void msgpack_push(lua_State *L);

#endif
