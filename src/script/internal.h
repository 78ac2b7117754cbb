/* Private declarations of the Lua script engine.
 *
 *   engine.c         the Lua state, running a script, and its limits
 *   cache.c          the cache of script sources and compiled code
 *   sandbox.c        the global environment that scripts see
 *   safe_stdlib.c    safe replacements for Lua's library functions
 *   api.c            redis.call and the other redis.* functions
 *   convert.c        conversion between RESP replies and Lua values
 *   library.c        function libraries (FUNCTION LOAD and FCALL)
 *   library_state.c  undoing a call's changes to the variables of its library
 *   bytecode.c       finding the functions that cannot make such changes
 *   match.c          string.find and the other pattern functions
 *   key_discovery.c  predicting the undeclared keys that a script will access
 *   json.c, msgpack.c, struct.c, bit.c   cjson, cmsgpack, struct and bit
 *
 * Lua's C stack does not grow automatically. Call lua_checkstack() before pushing more than
 * LUA_MINSTACK values. */
#ifndef SYNOD_SCRIPT_INTERNAL_H
#define SYNOD_SCRIPT_INTERNAL_H

#include "base/list.h"
#include "base/map.h"
#include "redis/command/script.h"
#include "script/codec.h"
#include "script/engine.h"
#include "shard/lookahead.h"

#include <lauxlib.h>
#include <lua.h>
#include <lualib.h>

/* Maximum size of a script's reply in bytes, unless the calling command sets its own limit. */
#define OUTPUT_MAX        (64u << 20)
#define SCRIPT_ERR_WRITES "ERR Can not execute a script with write flag using *_ro command."
#define SCRIPT_READ_ONLY  "Attempt to modify a readonly table"
#define RANDOM_UNSEEDED   UINT64_MAX

/* The reason why the engine stopped a script early. */
enum stop_reason {
    STOP_NONE,
    /* The script was stopped because it needed a key that is not loaded into memory or not locked
     * yet, or because access to a key was rejected. The run produces no reply. */
    STOP_VIEW,
    /* The script was stopped because it exceeded its time limit (STOP_TIME) or its Lua instruction
     * limit (STOP_STEPS). */
    STOP_TIME,
    STOP_STEPS,
};

enum chunk_kind { CHUNK_SCRIPT, CHUNK_LIBRARY };

/* A library whose top-level code has run (library_state.c). */
struct library_state {
    int ref;          /* Lua registry reference, or LUA_NOREF if the library is not loaded. */
    bool changed;     /* The latest call may have changed the objects that it could reach. */
    uint32_t reloads; /* The number of calls of `unsaved` that will not try to save it. */
    uint64_t unsaved; /* The hash of the name of a function whose objects could not be saved. */
    int64_t room;     /* The number of values that may still be saved. */
    /* The engine's settings, as the top-level code has left them. */
    struct json_options json;
    uint32_t stride;
    uint8_t version;
    bool is_scratch; /* Its code declares that no call relies on the changes of an earlier one. */
};

struct chunk { /* A cached script or function library. */
    /* This script's link in the script cache's list (engine->chunks), which is ordered from most to
     * least recently used. */
    struct list used;
    uint64_t hash;
    uint8_t kind;
    char sha[SHA1_HEX];
    struct bytes code; /* The source text, owned by the chunk. */
    /* Lua registry reference to the compiled function, or LUA_NOREF before compilation. */
    int ref;
    /* The flags, such as no-writes, that the script declares in its `#!lua` line, as enum
     * script_flag bits. Set at compilation. */
    uint8_t flags;
    bool declared;    /* The source has a `#!lua` line, so `flags` declares its behaviour. */
    bool cross_group; /* The script has accessed keys outside its replication group. */
    struct library_state library;
};

#define KEY_DISCOVERY_SAMPLES 16
/* The state of key discovery (key_discovery.c). When a script accesses a key that is not locked
 * yet, it continues on guessed command replies, so that one discarded run reveals several keys to
 * lock. */
struct key_discovery {
    /* True if the running script received a guessed reply for a command on a key that is not locked
     * yet. The run then only discovers keys to lock, and its result is discarded. */
    bool active;
    uint32_t commands; /* The number of commands that this run has actually executed. */
    uint32_t waits;    /* The number of times that this run has paused for a lock or a row. */
    /* The number of commands that the previous run executed if it ended in discovery, else 0. */
    uint32_t commands_before;
    /* How many more keys could be locked speculatively for the script (view->miss.guesses) when it
     * last received a guessed reply. A decrease shows that the script has since accessed a new
     * key. */
    uint32_t guesses;
    /* Limits for a script that runs on guessed replies to discover its keys: the Lua instructions
     * allowed for finding each new key, and the instruction count at which the run stops. */
    uint64_t step_budget, step_deadline;
    /* Active once a command that lacked a row has received a guessed reply. */
    struct lookahead lookahead;
    uint32_t rows; /* The number of rows that it had listed at the latest guess. */
    /* The previous runs found enough rows to pay for this one, which therefore guesses at once. */
    bool found_many_rows;
    int64_t saved_ns; /* The estimated time that these consecutive runs have saved. */
    bool guessed_key; /* A command on a key that is not locked has received a guessed reply. */
    uint32_t samples;
    struct {
        const struct command *command;
        struct buf reply; /* The command's most recent real reply, which serves as the guess. */
    } sample[KEY_DISCOVERY_SAMPLES];
};

/* The time accounts of one run, in nanoseconds. */
struct run_time {
    uint64_t limit_ns, limit_steps;
    uint64_t began; /* The run's CPU time if it can pause, otherwise the host's clock. */
    /* The instruction count, the clock and view.work when the view was last charged. */
    uint64_t charged_steps, charged_at, charged_work;
    uint64_t reported; /* The last result of os.clock(), which must not decrease. */
};

struct script_engine {
    /* The interface through which commands run scripts. It must be the first field, because a
     * pointer to it is cast to the engine. */
    struct script_runner runner;
    struct script_host host;
    struct script_limits limits;
    lua_State *lua; /* NULL until the first script is run or compiled. */
    size_t used;    /* The bytes that the Lua state has allocated. */
    size_t used_max, used_after_gc;
    /* If true, the script memory limit is suspended, because Lua is in an operation that cannot
     * survive a failed allocation. */
    bool unbounded;
    /* Registry references to the real table behind the read-only _G, and to the error handler
     * (sandbox.c). */
    int globals, handler;

    struct list chunks;
    struct map by_hash, by_sha;
    uint32_t chunk_count;
    uint64_t evicted_scripts;
    size_t chunk_bytes;

    /* The state of the running script, starting with its view (its private buffer of key reads and
     * writes). */
    struct view *view;
    const struct script_call *call;
    struct reply *out;
    size_t out_max;
    struct view_mark start; /* The arguments of view_prune. */
    size_t kept_bytes;
    uint8_t stop_reason; /* An enum stop_reason. */
    /* The latest failure of a redis.call that was not that command's own error. If the script ends
     * with any error afterwards, it fails for the same reason. */
    enum failure refusal;
    enum failure call_failure; /* The reason why the current redis.call() has failed. */
    /* The Lua thread that is executing: the main state `lua` or a coroutine. */
    lua_State *running;
    uint32_t stride; /* The number of instructions between two checks of the limits. */
    bool read_only, loading;
    /* The RESP version of the replies that the script receives, set by redis.setresp(). */
    uint8_t version;
    uint64_t steps, check_at;
    struct run_time time;
    uint64_t random; /* The 48-bit state of math.random, or RANDOM_UNSEEDED. */
    uint32_t registered;
    struct library_state *library; /* That of the running function, or NULL if it is not kept. */
    struct codec codec;            /* Reset before each run. */
    struct key_discovery key_discovery;

    struct bytes *args; /* The arguments of the current redis.call(). */
    uint32_t args_capacity;
    /* The reply of the current redis.call(), and a scratch buffer for encoders and error text. */
    struct buf reply, text;
    struct buf calls; /* The output of script_host.describe_call in this run. */
    /* During FUNCTION LOAD, receives the list of functions that the library registers. */
    struct buf *described;
};

static inline struct script_engine *engine_of(lua_State *L)
{
    void *e;
    (void)lua_getallocf(L, &e);
    return e;
}

/* Returns the total duration of the pauses of the running script's evaluation. */
static inline uint64_t engine_paused_ns(const struct script_engine *e)
{
    return e->view && e->view->miss.pause ? e->view->miss.pause->paused_ns : 0;
}

/* Compiling and running Lua code under resource limits (engine.c). */
/* Adds `steps` to the running script's instruction count, to account for work done in C. Raises a
 * Lua error, and does not return, if the script exceeds a limit or is already being stopped. */
void engine_charge(struct script_engine *e, lua_State *L, uint64_t steps);
/* Returns the time that the running script has used towards its limit. */
uint64_t engine_used_ns(const struct script_engine *e);
/* Makes `L` (the main state or a coroutine) the running Lua thread, and installs the hook that
 * counts its instructions. */
void engine_watch(struct script_engine *e, lua_State *L);
/* Compiles Lua source and pushes the resulting function. If the text has a syntax error or is
 * bytecode, pushes an error message and returns false. Raises a Lua error if compiling exceeds the
 * run's limits. */
bool engine_compile(struct script_engine *e, lua_State *L, struct bytes text, const char *name);
/* Stops the running script for the reason `why`, by raising a Lua error that scripts cannot catch.
 * Does not return. */
int engine_stop(struct script_engine *e, lua_State *L, enum stop_reason why);
/* Calls `fn` in Lua's protected mode, under the engine's time and memory limits. On error, appends
 * the message to `error` and returns false. */
bool engine_protected(struct script_engine *e, lua_CFunction fn, struct buf *error);
/* Call before a script or function that declares its `flags` (enum script_flag) starts. Stops the
 * run without returning if the database is full (maxmemory) and the flags do not allow that. */
void engine_check_data_limit(struct script_engine *e, lua_State *L, unsigned flags);
/* Creates the Lua state if it does not exist yet. Returns false if scripting is disabled or
 * creation fails. */
bool engine_open(struct script_engine *e);

/* The cache of script sources and compiled code (cache.c). */
void chunks_init(struct script_engine *e);
void chunks_clear(struct script_engine *e);
struct chunk *chunk_of(struct script_engine *e, enum chunk_kind kind, struct bytes code);
/* `sha` has SHA1_HEX lowercase digits. Returns NULL if the code is not cached. */
struct chunk *chunk_find(struct script_engine *e, enum chunk_kind kind, const void *sha);
/* Pushes the compiled function of a cached script, and compiles it on first use. If compilation
 * fails, pushes the error message instead, frees `c` and returns false. May raise a Lua error. */
bool chunk_push(struct script_engine *e, lua_State *L, struct chunk *c);

/* The restricted global environment in which scripts run (sandbox.c). */
/* Builds the read-only global environment of a new Lua state. May raise a Lua error. */
void sandbox_make(struct script_engine *e, lua_State *L);
/* Sets the globals KEYS and ARGV for a new run. Pass NULL for a function library, which has
 * neither. May raise a Lua error. */
void sandbox_begin(struct script_engine *e, lua_State *L, const struct cmd_args *keys,
                   const struct cmd_args *args);
/* If the value at stack index `at` is a read-only proxy table, pushes the real table behind it and
 * returns true. The caller must never expose the real table to a script. */
bool sandbox_push_hidden(lua_State *L, int at);
void sandbox_push_list(lua_State *L, const struct cmd_args *a);

/* Replaces the unsafe functions of Lua's standard libraries with guarded versions (safe_stdlib.c).
 * The libraries must already be open. */
void safe_stdlib_install(lua_State *L);

/* The Lua functions that scripts use to access the database, such as redis.call (api.c). */
void api_push(lua_State *L); /* Pushes a new table with the redis.* functions and constants. */
/* Raises the Lua error {err = text}, without a source position. Does not return. */
int api_error(lua_State *L, const char *text);

/* Key discovery: predicting the undeclared keys that a script will access, so that they can be
 * locked together (key_discovery.c). */
/* Resets the state that predicts which undeclared keys a script will access. Call it at the start
 * of each script run. */
void key_discovery_begin(struct key_discovery *s);
/* Remembers the real reply of a command that the script executed. If the script later calls the
 * same command on a key that is not locked yet, that reply serves as a guess, so that the script
 * can continue and reveal more keys to lock. */
void key_discovery_record_reply(struct key_discovery *s, const struct command *c,
                                struct bytes reply);
/* Call this when the script's command `c` needs a key that is not locked yet. If the script should
 * continue, only to reveal more keys to lock, clears the view's miss and places a guessed reply in
 * `e->reply`. */
void key_discovery_guess(struct script_engine *e, const struct command *c);
/* Call this when the script's command `c` has missed. Returns true if the script should continue,
 * only to reveal more missing rows. The command is then undone back to `start`, and `e->reply` has
 * a guessed reply. */
bool key_discovery_skip_rows(struct script_engine *e, const struct command *c,
                             struct view_mark start);
/* Ends a run. If it has received a guessed reply, leaves the view with a miss. */
void key_discovery_end(struct script_engine *e);
void key_discovery_deinit(struct key_discovery *s);

/* Conversion between RESP replies and Lua values (convert.c). */
void convert_to_lua(struct script_engine *e, lua_State *L, struct bytes reply);
void convert_to_reply(struct script_engine *e, lua_State *L, int at);

/* Function libraries, for FUNCTION LOAD and FCALL (library.c). */
int library_register(lua_State *L);
/* Pushes the function of the current FCALL, and loads its library if necessary. Raises a Lua error
 * on failure. */
void library_push(struct script_engine *e, lua_State *L);
bool library_describe(struct script_runner *r, struct bytes code, struct buf *functions,
                      struct buf *error);

/* Keeping loaded libraries between calls (library_state.c). All but library_state_drop may raise a
 * Lua error. */
/* Keeps the library that has just been loaded, whose table of functions is on top of the stack. */
void library_state_keep(struct script_engine *e, lua_State *L, struct library_state *s);
/* Sets s->is_scratch from the library's source. */
void library_state_read_code(struct library_state *s, struct bytes code);
/* Undoes the latest call's changes, and pushes the table of functions. Returns false, and pushes
 * nothing, if the library must be loaded. */
bool library_state_reuse(struct script_engine *e, lua_State *L, struct library_state *s);
/* Must precede each call of a library's function, which is on top of the stack. Raises an error
 * if its changes could not be found. Returns false if other functions have used up the room for
 * copies; the library must then be loaded again. */
[[nodiscard]] bool library_state_begin_call(struct script_engine *e, lua_State *L,
                                            struct library_state *s);
/* Raises an error if the call has made a change that the next call would find undone, such as a
 * count. Does nothing for a script. */
void library_state_end_call(struct script_engine *e, lua_State *L);
/* Must precede each change that a C function makes to a table, which is its first argument. */
void library_state_note_write(lua_State *L);
void library_state_drop(struct script_engine *e, struct library_state *s);

/* Returns false if the Lua function on top of the stack, and those nested in it, assign to no
 * upvalue, and only to tables that they have just created. Leaves its bytecode in `dump`. */
bool bytecode_may_write(lua_State *L, struct buf *dump);

/* These two functions each push a new table with one Lua library: struct or bit. */
void struct_push(lua_State *L);
void bit_push(lua_State *L);
/* Adds synod's versions of the pattern functions find, match, gmatch and gsub to Lua's `string`
 * table, which must be on top of the Lua stack. */
void match_register(lua_State *L);

#endif
