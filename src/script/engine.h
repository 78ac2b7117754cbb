/* Runs Lua scripts (EVAL) and functions (FCALL); see docs/concepts/scripts.md. An engine has one
 * Lua 5.1 state, runs one script at a time, and is used only on the event loop thread. Commands
 * reach the engine through a struct script_runner in their view, the object through which a command
 * reads keys and buffers its writes.
 *
 * A run is a pure function of the view and the arguments, and only compiled code and loaded
 * libraries are kept between runs. A script may need a key that is not in memory or not locked (a
 * miss). If the view can pause (struct view_pause), the script waits and repeats one command.
 * Otherwise the run is discarded and later restarted from the beginning. A run's work counts as
 * work of its view, so a long run either yields to the event loop or is refused.
 *
 * Invariants:
 * - INV-SCRIPT-1: Every run starts with the same Lua environment. No earlier run can change it.
 * - INV-SCRIPT-2: Lua code cannot catch the error that stops a run after a miss or at a limit.
 * - INV-SCRIPT-3: A run that ends with an error leaves no writes in the view, except that keys
 *   which it found expired stay deleted.
 * - INV-SCRIPT-4: A run that received a guessed reply (key_discovery.c) ends as a miss, so it is
 *   discarded. */
#ifndef SYNOD_SCRIPT_ENGINE_H
#define SYNOD_SCRIPT_ENGINE_H

#include "redis/command/function_reference.h"

enum script_log { SCRIPT_LOG_DEBUG, SCRIPT_LOG_VERBOSE, SCRIPT_LOG_NOTICE, SCRIPT_LOG_WARNING };

struct script_limits {
    /* Time limit of one script run in ns. A run that can pause is limited by its CPU time. Any
     * other run is timed with the clock callback script_host.now, unless that is NULL. */
    uint64_t time_ns;
    /* Approximate limit on the Lua instructions that one script run may execute. Work in C library
     * functions counts as an equivalent number of instructions. */
    uint64_t steps;
    size_t memory;      /* Limit on the bytes that one run may have allocated at any moment. */
    size_t cache_bytes; /* Limit on the total source size of the cached scripts, in bytes. */
    uint32_t cache_count;
};
#define SCRIPT_TIME_NS      (5000 * 1000000ull)
#define SCRIPT_STEPS_PER_US 400u /* Converts between Lua instructions and estimated time. */
#define SCRIPT_STEPS        (SCRIPT_TIME_NS / 1000 * SCRIPT_STEPS_PER_US)
/* The highest time limit for Lua code that cannot pause, such as a library that is being loaded. It
 * blocks the event loop, and other nodes start an election after 300 ms without a heartbeat. */
#define SCRIPT_BLOCKING_NS (200 * 1000000ull)
#define SCRIPT_MEMORY      (64u << 20)
#define SCRIPT_CACHE       (16u << 20)
#define SCRIPT_COUNT       1000u

struct script_host {
    /* Clock callback for the script time limit, which returns nanoseconds. If NULL, only the Lua
     * instruction limit bounds a script's running time. */
    uint64_t (*now)(void *ctx);
    /* Receives the output of redis.log(). If NULL, the output is discarded. */
    void (*log)(void *ctx, enum script_log level, struct bytes text);
    void *ctx;
    /* Disables scripting: no Lua state is created, and running or compiling code returns an
     * error. */
    bool disabled;
    /* Runs a command that describes the node (CMD_LOCAL), such as INFO, for the user and database
     * of `v`. If NULL, scripts cannot call such commands. */
    void (*run_local)(void *ctx, const struct view *v, const struct command *c,
                      const struct cmd_args *a, struct reply *out);
    /* Writes the decoded form of a RESTORE payload (redis/types/dump.h) to the empty buffer `out`.
     * It may pause the run, or refuse the view instead. If NULL, scripts cannot call RESTORE. */
    void (*decode_payload)(void *ctx, struct view *v, struct bytes payload, struct buf *out);
    /* For MONITOR; both may be NULL. `describe_call` may append a line for a command that a script
     * calls. `report_calls` receives the lines of a run, unless the run is discarded. */
    void (*describe_call)(void *ctx, uint8_t db, const struct command *c, const struct cmd_args *a,
                          struct buf *lines);
    void (*report_calls)(void *ctx, struct bytes lines);
    /* Returns the code of the library that has a function, as of the reference or later. Returns
     * empty bytes if there is none, or after refusing the view. May be NULL. */
    struct bytes (*find_library)(void *ctx, struct view *v, struct bytes function,
                                 struct function_reference reference);
};

struct script_engine;

/* Creates a script engine with default limits, and copies `host`. The Lua state is created on first
 * use. */
struct script_engine *script_engine_new(const struct script_host *host);
/* Creates an engine with the same host as `e` and a small cache, for one paused script at a time.
 */
struct script_engine *script_engine_new_sibling(const struct script_engine *e);
/* Copies the limits on the time, instructions and memory of a run. */
void script_engine_copy_limits(struct script_engine *to, const struct script_engine *from);
void script_engine_free(struct script_engine *e);
/* Returns the interface through which commands run scripts on this engine. It is valid until the
 * engine is freed. */
struct script_runner *script_engine_runner(struct script_engine *e);
/* Returns the script engine's limits on time, instructions, memory and cache size, which start at
 * their defaults. The caller may modify them between script runs. */
struct script_limits *script_engine_limits(struct script_engine *e);

/* The engine caches recently used script sources, within the limits. script_engine_cache_add() adds
 * a source. script_engine_body() looks one up by its SHA1 (40 hexadecimal digits in either case)
 * and returns false if it is not cached. The returned source is valid until the next script is
 * cached or run. */
void script_engine_cache_add(struct script_engine *e, struct bytes body);
bool script_engine_body(struct script_engine *e, struct bytes sha, struct bytes *body);
void script_engine_cache_clear(struct script_engine *e); /* Empties the script cache. */
/* These two functions set and query a cached hint: whether the script with this source accessed
 * keys outside its replication group. Such a script is started as a cross-group transaction next
 * time. */
void script_engine_set_cross_group(struct script_engine *e, struct bytes body, bool cross_group);
bool script_engine_is_cross_group(struct script_engine *e, struct bytes body);
uint32_t script_engine_count(const struct script_engine *e);
/* Returns the number of scripts that were removed from the cache to make room for other code. */
uint64_t script_engine_evicted(const struct script_engine *e);
/* Returns the bytes that the Lua state has allocated. */
size_t script_engine_memory(const struct script_engine *e);

#endif
