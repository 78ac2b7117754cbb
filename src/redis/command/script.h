/* Scripts and functions (docs/concepts/scripts.md): EVAL, FCALL, SCRIPT and FUNCTION.
 *
 * A script is evaluated like any other command, as a function over a view of the data. The Lua
 * engine (src/script) is reached through struct script_runner, which the evaluating node attaches
 * to the view. A command that is sent between nodes contains the code itself, so the leader need
 * not have it cached. The client's node (node/frontend/script.c) turns EVALSHA into EVAL, and
 * replaces the function name of FCALL with the name, a newline and the library's code or a
 * reference to it (function_reference.h). The transport sends code once for each connection
 * (node/wire/code_table.h).
 *
 * SCRIPT LOAD and FUNCTION LOAD store these rows in group 0 (kind 0x03 in shard/key_layout.h).
 * name:N is a little-endian field of N bytes, and a blob is a length followed by that many bytes.
 *
 *   'v'          version:8 (incremented by each change to a library),
 *                total bytes of scripts:8, total bytes of libraries:8
 *   's' sha:40   the body of a script
 *   'f' name     a library: code (blob), number of functions (LEB128), and for each function:
 *                name (blob), flags:1, description (blob) */
#ifndef SYNOD_REDIS_COMMAND_SCRIPT_H
#define SYNOD_REDIS_COMMAND_SCRIPT_H

#include "redis/command/command.h"

#define SCRIPT_CODE_MAX (1u << 20) /* bytes of one script or library */
/* Limits the total bytes of all loaded scripts, and separately of all function libraries. */
#define SCRIPT_ROWS_MAX (8u << 20)
#define SCRIPT_NAME_MAX 256u
#define FUNCTION_NO_NAME                                                                           \
    "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least " \
    "one character long"

#define SHA1_HEX 40
/* Writes the SHA-1 digest of `s`, by which Redis names a script, as 40 lower-case hexadecimal
 * digits without a NUL. Do not use it where collision resistance matters. Any thread may call it.
 */
void script_sha1_hex(struct bytes s, char out[SHA1_HEX]);

enum script_flag {
    SCRIPT_NO_WRITES = 1 << 0,
    SCRIPT_ALLOW_OOM = 1 << 1,
    SCRIPT_ALLOW_STALE = 1 << 2,
    SCRIPT_NO_CLUSTER = 1 << 3,
    SCRIPT_CROSS_SLOT = 1 << 4,
};
#define SCRIPT_FLAGS 5
extern const char *const script_flag_name[SCRIPT_FLAGS];
/* Returns the enum script_flag bit for a flag name such as "no-writes", or 0 if the name is
 * unknown. */
uint8_t script_flag_named(struct bytes name);

struct script_call {
    struct bytes code;
    /* For FCALL, the name of the function to call in the library's code. Has NULL data for EVAL. */
    struct bytes function;
    struct cmd_args keys, args;
    bool read_only;
};

/* The interface to the Lua engine.
 * - `run` runs a script or function and writes its reply.
 * - `compile` checks that a script compiles.
 * - `describe` loads a function library, and appends the encoded list of the functions that it
 *   registers to `functions`.
 *
 * On failure, `compile` and `describe` return false and put an error reply, including its error
 * code, in `error`. Once the request has spent too long in Lua, `run` and `describe` mark it as
 * rejected in `v` and produce no error text. */
struct script_runner {
    void (*run)(struct script_runner *r, struct view *v, const struct script_call *call,
                struct reply *out);
    bool (*compile)(struct script_runner *r, struct bytes code, struct buf *error);
    bool (*describe)(struct script_runner *r, struct view *v, struct bytes code,
                     struct buf *functions, struct buf *error);
};

/* A parsed shebang line, "#!engine option=value ...". `body` is the rest of the code, starting at
 * the newline that ends the shebang. */
struct shebang {
    bool present;
    struct bytes engine, name, body;
    uint8_t flags;
};
/* These two functions parse the shebang line, which is optional for a script and required for a
 * library. On failure they append an error reply to `error` and return false. The fields of `h`
 * point into `code`. */
bool shebang_parse_script(struct bytes code, struct shebang *h, struct buf *error);
bool shebang_parse_library(struct bytes code, struct shebang *h, struct buf *error);
/* Returns NULL if a library or function name has 1 to SCRIPT_NAME_MAX letters, digits or
 * underscores. Otherwise returns a static error reply. */
const char *script_name_error(struct bytes name);

/* Returns true if the command runs a script: directly, wrapped in an idempotency token, or inside a
 * transaction. */
bool script_is_contained_in(const struct command *c, const struct cmd_args *a);
/* Returns true if the command needs state of the event loop, so that a long run pauses there like a
 * script instead of moving to a thread. That holds for a script, and for a transaction that runs a
 * script, publishes a message or scans the key space. */
bool script_runs_in_turns(const struct command *c, const struct cmd_args *a);
/* Returns true if the command must be executed even if it names no key, because it, or a command
 * that it contains (as EXEC does), runs a script, publishes a message or scans the key space. */
bool script_needs_no_keys(const struct command *c, const struct cmd_args *a);
/* Returns true if the command is a transaction that contains a command on the whole key space, such
 * as KEYS. */
bool script_scans_keyspace(const struct command *c, const struct cmd_args *a);
/* Returns true for EVAL, FCALL and their variants, which have numkeys as argument 2. */
static inline bool command_is_script(const struct command *c)
{
    return c->flags & CMD_SCRIPT;
}
/* Returns true if the numkeys argument of a script command is valid. Otherwise writes an error. */
bool script_check_keys(const struct cmd_args *a, struct reply *out);

/* Appends the first argument of FCALL in the form that is sent between nodes: the function name, a
 * newline and the library's code. */
void script_put_function(struct buf *out, struct bytes function, struct bytes code);

/* A stored function library (FUNCTION LOAD), decoded into its code and its list of functions. The
 * fields point into the stored record. */
struct script_library {
    /* The library's Lua source code, and the encoded list of the functions that it registers, which
     * starts with their count. */
    struct bytes code, functions;
};
struct script_function {
    struct bytes name, description;
    uint8_t flags;
};
/* Decodes the stored record of a function library (FUNCTION LOAD). Returns false if it is
 * malformed. */
bool script_library_get(struct bytes row, struct script_library *l);
void script_function_put(struct buf *out, const struct script_function *f);
/* Decodes the next function (name, flags and description) from the function list of a stored
 * library. The reader must already be past the count that starts the list. Returns false if the
 * input is malformed. */
bool script_function_get(struct reader *functions, struct script_function *f);

/* The stored counters for scripts and function libraries: a version that each change to a library
 * increments, the total bytes of stored scripts, and the total bytes of stored libraries. */
struct script_counts {
    uint64_t version, scripts, libraries;
};
/* Reads the stored counters: the version of the function libraries, and the total bytes of scripts
 * and of libraries. All are 0 if none were stored yet. Returns false if they must first be loaded
 * from disk. */
bool script_counts_get(struct view *v, struct script_counts *c);
void script_counts_put(struct view *v, const struct script_counts *c);
/* Replaces the contents of `out` with the storage key of a script (kind 's'), of a function library
 * ('f'), or of the record that holds their version and total sizes ('v'). */
void script_row_key(struct buf *out, uint8_t kind, struct bytes name);
/* Visits the stored scripts (kind 's') or function libraries (kind 'f') in order of name. Returns
 * false if they must first be loaded from disk. */
bool script_rows(struct view *v, uint8_t kind, view_each *each, void *ctx);
/* Deletes all stored scripts (kind 's') or function libraries (kind 'f'). Returns false if they
 * must first be loaded from disk. */
bool script_rows_delete(struct view *v, uint8_t kind);
/* Returns true if SCRIPT FLUSH or FUNCTION FLUSH is followed by SYNC, ASYNC or nothing. Otherwise
 * replies with `error`. */
bool script_check_flush_args(const struct cmd_args *a, struct reply *out, const char *error);

/* These three functions build the payload of FUNCTION DUMP in the format of Redis
 * (function_dump.c). Call begin, then library for each library, then end. */
void function_dump_begin(struct buf *out);
void function_dump_library(struct buf *out, struct bytes code);
void function_dump_end(struct buf *out);
/* Calls `each` with the code of every library in a FUNCTION DUMP payload. Returns false if the
 * payload is invalid or `each` returned false. */
bool function_dump_read(struct bytes payload, bool (*each)(void *ctx, struct bytes code),
                        void *ctx);

#endif
