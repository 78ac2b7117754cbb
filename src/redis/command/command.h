/* The command table. Dispatch, COMMAND, HELP and docs/reference/commands.md are all derived from
 * it. The table is constant, so any thread may read it.
 *
 * A data command runs at the leader of the group that holds its keys. It is a pure function over a
 * view (shard/view.h), which supplies the group's data and collects the command's writes. Every
 * command follows the same steps: parse the arguments, look up the keys, check, act, reply. Two
 * rules apply:
 * - Every check comes before the first write, so that an error changes nothing.
 * - After a read returns VIEW_MISS (the data is not in memory), the command returns at once. It is
 *   run again when the data has been loaded. */
#ifndef SYNOD_REDIS_COMMAND_COMMAND_H
#define SYNOD_REDIS_COMMAND_COMMAND_H

#include "base/buf.h"
#include "base/extension.h"
#include "redis/command/properties.h"
#include "redis/protocol/reply.h"
#include "shard/view.h"

struct cmd_args {
    struct bytes *v; /* v[0] is the command's name */
    uint32_t count;
};

typedef void cmd_fn(struct view *v, const struct cmd_args *a, struct reply *out);

enum cmd_flag {
    CMD_WRITE = 1 << 0, /* may write data */
    CMD_READONLY = 1 << 1,
    CMD_FAST = 1 << 2,
    CMD_ADMIN = 1 << 3,
    CMD_DENYOOM = 1 << 4, /* rejected when the disk is nearly full, unlike deletions */
    CMD_LOADING = 1 << 5, /* The command is also allowed while the node is starting. */
    CMD_NOSCRIPT = 1 << 6,
    /* The node that the client is connected to handles the command itself, instead of routing it to
     * a leader (node/frontend/server_commands.c). Its table entry has no function. */
    CMD_LOCAL = 1 << 7,
    /* The command has a numkeys argument, like ZUNION, at the index in the table entry's `first`
     * field. The keys follow it, `step` arguments apart. If the `last` field is not 0, it is the
     * index of one more key. */
    CMD_NUMKEYS = 1 << 8,
    CMD_INTERNAL = 1 << 9,   /* sent only between nodes; hidden from COMMAND */
    CMD_CONTAINER = 1 << 10, /* its first argument names a subcommand; fn is NULL */
    /* The command has no keys, and runs at the leader of group 0, the replication group that holds
     * the cluster's metadata. */
    CMD_SYSTEM = 1 << 11,
    /* The command is addressed to a replication group by its id, instead of being routed by the
     * hash slot of a key. */
    CMD_GROUP = 1 << 12,
    /* The command runs a Lua script and has a numkeys argument, like EVAL. The number of keys may
     * be 0, and the script may access keys that it did not declare. */
    CMD_SCRIPT = 1 << 13,
    /* The command reads keys that it does not name: KEYS, SCAN, DBSIZE and so on. */
    CMD_SCANS_KEYSPACE = 1 << 14,
    /* The command stores one of its arguments unchanged as a string value, as SET does. */
    CMD_STORES = 1 << 15,
    /* The command may access keys that its arguments do not name, as scripts do. */
    CMD_UNDECLARED_KEYS = 1 << 16,
    CMD_SECRET = 1 << 17,   /* its arguments may contain passwords, so SLOWLOG omits them */
    CMD_UNQUEUED = 1 << 18, /* runs at once, even between MULTI and EXEC */
    /* A command that the client's node answers itself and that is not allowed inside MULTI, because
     * it replies later or changes the format of replies. */
    CMD_NOMULTI = 1 << 19,
    /* The command is handled by the client's own node, and is not allowed inside an interactive
     * transaction (between BEGIN and COMMIT). */
    CMD_NOBEGIN = 1 << 20,
    /* The command is handled by the client's own node, but sends requests to the leaders of
     * replication groups. The node must therefore have joined its cluster. */
    CMD_NEEDS_CLUSTER = 1 << 21,
    CMD_NOPAUSE = 1 << 22, /* not delayed by CLIENT PAUSE */
    CMD_LIBRARY = 1 << 23, /* concerns function libraries (FUNCTION) */
    CMD_NOAUTH = 1 << 24,  /* allowed before the client has authenticated */
    /* Scripts may call the command, although the client's own node normally handles it (ECHO,
     * INFO). Its handler must reply at once and must not use the client's connection. */
    CMD_SCRIPT_OK = 1 << 25,
    /* The command has no keys and publishes a pub/sub message, as PUBLISH does
     * (redis/command/message.h). */
    CMD_PUBLISH = 1 << 26,
    CMD_SUBSCRIBED_OK = 1 << 27, /* also allowed on a RESP2 connection that has subscriptions */
    /* The command only reads in synod but counts as a write in Redis, so CLIENT PAUSE WRITE delays
     * it. */
    CMD_PAUSED = 1 << 28,
    /* The command is a server or cluster command whose reply may be large. It is rejected when the
     * node's memory budget is used up. */
    CMD_LARGE_REPLY = 1 << 29,
    /* The command is handled by the client's own node, and starts only after all earlier pipelined
     * commands of that client have their replies. */
    CMD_FENCE = 1 << 30,
};
/* The internal command carries a client's commands: those of MULTI, or one with a token. This flag
 * does not fit into the enum. */
#define CMD_WRAPPER (1u << 31)

/* Identifies the few commands, such as EXEC, WAIT and EVAL, that the node must recognize because it
 * does more for them than call their function. */
enum cmd_kind {
    CMD_IS_PLAIN,
    /* Commands that clients send. */
    CMD_IS_MULTI,
    CMD_IS_EXEC,
    CMD_IS_BEGIN,
    CMD_IS_COMMIT,
    CMD_IS_ROLLBACK,
    CMD_IS_WAIT,
    CMD_IS_TRACE,      /* followed by another command */
    CMD_IS_IDEMPOTENT, /* followed by a token and another command */
    CMD_IS_EVAL,
    CMD_IS_EVALSHA,
    CMD_IS_FCALL,
    CMD_IS_FUNCTION_LOAD,
    CMD_IS_SCRIPT_EXISTS,
    CMD_IS_SCRIPT_FLUSH,
    CMD_IS_SCRIPT_LOAD,
    CMD_IS_SCRIPT_SHOW,
    CMD_IS_RESTORE,
    CMD_IS_COPY,
    CMD_IS_MOVE,
    CMD_IS_SUBSCRIBE,
    CMD_IS_PSUBSCRIBE,
    CMD_IS_FOLLOW, /* SYNOD FOLLOW */
    /* ECHO or PING. The script engine itself runs commands of this kind and of the next three. */
    CMD_IS_ECHO,
    CMD_IS_TIME,
    CMD_IS_SELECT,
    CMD_IS_DEBUG_PROTOCOL,
    /* Commands that nodes send to each other. */
    CMD_IS_BATCH, /* the commands between MULTI and EXEC (redis/command/multi.h) */
    /* SYNOD ONCE, the internal form of a request with an idempotency token
     * (redis/command/idempotency.h). */
    CMD_IS_ONCE,
    /* SYNOD PASS, which wakes the next client that is blocked on a key
     * (redis/command/blocking.h). */
    CMD_IS_PASS,
    CMD_IS_READ_INDEX,  /* SYNOD READ-INDEX (node/replica/read_index.h) */
    CMD_IS_FOLLOW_STEP, /* an internal command of follow mode (redis/command/follow.h) */
    /* Commands for derived data (node/replica/leader_hooks.h). They change no key, so they do not
     * wait for locks, and their replies wait for all earlier writes of the group. */
    CMD_IS_CATALOG,  /* may change the definitions from which the group derives data */
    CMD_IS_BACKFILL, /* derives data from a page of existing keys */
    /* This and the remaining kinds are the commands of two-phase commit
     * (redis/internal/participant.h). */
    CMD_IS_LOCK,
    CMD_IS_HOLDS,
    CMD_IS_FINISH,
    CMD_IS_RESOLVE,
    CMD_IS_FORGET,
    CMD_IS_STATE,
};

/* How the replies are combined for a command on the whole key space, such as DBSIZE. Such a command
 * runs once at the leader of each replication group. */
enum cmd_fanout {
    CMD_FANOUT_NONE,
    CMD_FANOUT_SUM,    /* DBSIZE: the integers are added */
    CMD_FANOUT_CONCAT, /* KEYS: the arrays are concatenated */
    CMD_FANOUT_OK,     /* FLUSHALL: runs like FLUSHDB */
    /* For RANDOMKEY: the replication groups are tried in order, starting at a random one, until a
     * reply is not nil. */
    CMD_FANOUT_ANY,
    /* For SCAN: the command starts at the replication group that holds the cursor's hash slot, and
     * continues through the following groups until COUNT keys have been visited. */
    CMD_FANOUT_CURSOR,
    CMD_FANOUT_DELETE,  /* DELMATCH: runs a SCAN page by page, and deletes the keys of each page. */
    CMD_FANOUT_FLUSH,   /* FLUSHDB: always runs as one transaction. */
    CMD_FANOUT_SWAP,    /* SWAPDB: always runs as one transaction (redis/command/scan_txn.h). */
    CMD_FANOUT_SCATTER, /* The command itself queries the groups (redis/index/scatter.h). */
};

/* Calls `each` for every key in the arguments of a command. Returns false if the arguments are
 * invalid. */
typedef bool command_key_finder(const struct cmd_args *a, void (*each)(void *ctx, struct bytes key),
                                void *ctx);

/* One entry of the command table: a command's name, arity, flags, key positions, implementation and
 * documentation. */
struct command {
    const char *name; /* lower case */
    /* For a subcommand, the name of its parent command ("client" for CLIENT ID). Otherwise NULL. */
    const char *parent;
    int8_t arity;             /* as in Redis: the argument count, or the minimum count negated */
    uint32_t flags;           /* enum cmd_flag */
    int8_t first, last, step; /* key positions as in Redis; 0 if there are no keys */
    uint8_t fanout;           /* enum cmd_fanout */
    cmd_fn *fn;
    const char *group; /* as in COMMAND DOCS: "string", "list", "generic" and so on */
    /* The Redis version that introduced the command, or a synod version such as "synod 0.1". */
    const char *since;
    const char *complexity;
    const char *summary;
    /* The command's arguments in the notation of the Redis documentation, for HELP and the
     * reference. */
    const char *syntax;
    /* A function that finds the keys among the command's arguments, for commands whose keys are not
     * at fixed positions. If it is set, the first key position (`first`) must be nonzero. */
    command_key_finder *keys;
    /* For a blocking command, the kind of data that it waits for: 'l' a list, 'z' a sorted set, 's'
     * a stream entry, 'g' an entry that is new to a consumer group (redis/command/blocking.h).
     * 't' for the wrapper that gives such a command a token, and 0 for other commands. */
    char blocks_on;
    /* For a blocking command, the index of the argument that holds its timeout in seconds; a
     * negative index counts from the end. 0 means that the timeout is given as BLOCK ms, as in
     * XREAD. */
    int8_t timeout;
    uint8_t kind; /* enum cmd_kind */
    /* The lowest cluster version (the feature level that all nodes support, ring/ring.h) at which
     * the command may be used; 0 if every supported version has it. */
    uint8_t cluster_version;
    uint32_t traits; /* enum cmd_trait */
    uint8_t specs;   /* enum cmd_specs */
    uint8_t emit;    /* enum cmd_emit */
    uint8_t keymiss; /* enum cmd_keymiss */
    uint8_t redact;  /* enum cmd_redact */
    /* The keyspace event for a key that it writes. NULL means the command's name, and "" none. */
    const char *event;
    struct cmd_elements elements;
    struct cmd_event (*choose_event)(const struct cmd_args *a); /* for EMIT_CHOSEN */
    /* If the command may change a row that is not a key but that transactions lock, writes the
     * row's storage key and returns true (txn_row_key). May be NULL. */
    bool (*row_key)(const struct cmd_args *a, struct buf *out);
};

/* One section of the command table: the array of commands that one data type or source file defines
 * (redis/command/tables.h). */
struct command_rows {
    const struct command *row;
    const size_t *count;
    /* Only for an extension whose commands form a new `group` (see struct command): the group's
     * heading in the reference, and its ACL category, such as "@bloom", if it has one. */
    const char *group, *title, *category;
    /* If these commands are those of a module of Redis: its name and version, which clients test
     * for before they use it. The version is that of Redis Stack for REDIS_VERSION. */
    const char *module;
    int module_version;
};
/* The sections that extensions add. They may include subcommands of the core's containers. */
EXTENSION_LIST(commands, struct command_rows);
/* Returns a section of the table, or NULL after the last. Those of extensions come last. */
const struct command_rows *command_section(size_t index);

/* Looks a command up by name, ignoring case. For a container (a command with subcommands, such as
 * CLIENT), returns the subcommand's table entry. If no subcommand is given, returns the container's
 * own entry, whose arity rejects the call if a subcommand is required. Takes some tens of
 * nanoseconds.
 *
 * Returns NULL if the command is unknown. *container is then true if only the subcommand is
 * unknown. `container` may be NULL. */
const struct command *command_find(const struct cmd_args *a, bool *container);
size_t command_rows(void); /* Returns the number of entries in the command table. */
/* Returns a command's index in the command table, from 0 to command_rows() - 1. It depends on the
 * program's version and extensions, so never store or send it. */
size_t command_index(const struct command *c);
const struct command *command_at(size_t index); /* The inverse of command_index. */
/* Returns the command with this full name in lower case, such as "get" or "client|id", or NULL if
 * there is none. */
const struct command *command_named(const char *full_name);
/* Returns true if the command or its container has one of the traits (enum cmd_trait). */
static inline bool command_has(const struct command *c, uint32_t traits)
{
    return c->traits & traits || (c->parent && command_named(c->parent)->traits & traits);
}
#define COMMAND_NAME_MAX 64
/* Writes the command's full name, such as "get" or "client|id", as a C string. */
void command_full_name(const struct command *c, char out[COMMAND_NAME_MAX]);
/* A callback that receives entries of the command table. */
typedef void command_each(void *ctx, const struct command *c);
/* Calls `each` for every subcommand of the command `c`, such as CLIENT, or for every top-level
 * command if `c` is NULL. Skips commands that only nodes send. Returns the number of commands;
 * `each` may be NULL. */
size_t command_children(const struct command *c, command_each *each, void *ctx);
/* Returns true for a data command that is rejected when its database is full (maxmemory). A script
 * or a transaction is judged by the commands that it runs. */
static inline bool command_adds_data(const struct command *c)
{
    return (c->flags & (CMD_DENYOOM | CMD_SCRIPT | CMD_INTERNAL | CMD_SYSTEM)) == CMD_DENYOOM &&
           c->first;
}
/* Like command_adds_data, but also true for a script or transaction that may run such a command. */
static inline bool command_may_grow_database(const struct command *c)
{
    return (c->flags & (CMD_DENYOOM | CMD_SYSTEM | CMD_GROUP)) == CMD_DENYOOM;
}
/* Returns true for a command that a client has sent, alone or in a wrapper. */
static inline bool command_is_from_client(const struct command *c)
{
    return !(c->flags & CMD_INTERNAL) || c->flags & CMD_WRAPPER;
}
/* Returns true for a script or a wrapper, which may run any number of other commands. */
static inline bool command_runs_others(const struct command *c)
{
    return c->flags & (CMD_SCRIPT | CMD_WRAPPER);
}
static inline bool command_arity_fits(const struct command *c, const struct cmd_args *a)
{
    return c->arity >= 0 ? a->count == (uint32_t)c->arity : a->count >= (uint32_t)-c->arity;
}
/* Returns true if the number of arguments is valid. Otherwise writes the Redis error "wrong number
 * of arguments for 'x' command". */
bool command_check_arity(const struct command *c, const struct cmd_args *a, struct reply *out);
/* Returns true if none of the command's keys exceeds the maximum key length (COMMAND_KEY_MAX).
 * Otherwise writes an error that names the limit. */
bool command_check_keys(const struct command *c, const struct cmd_args *a, struct reply *out);
/* Writes the Redis error for an unknown command or an unknown subcommand. */
void command_unknown(const struct cmd_args *a, struct reply *out);
/* Calls `each` for every key in the arguments, in order. Returns false, without any call, if the
 * arguments are invalid, for example because numkeys is wrong. */
bool command_keys(const struct command *c, const struct cmd_args *a,
                  void (*each)(void *ctx, struct bytes key), void *ctx);

/* Implements COMMAND and its subcommands COUNT, LIST, INFO, DOCS, GETKEYS, GETKEYSANDFLAGS and
 * HELP. The caller has checked the arity. */
void command_command(const struct cmd_args *a, struct reply *out);
/* Writes the reply of a HELP subcommand, such as CLIENT HELP: the syntax and summary of each
 * subcommand, from the command table. */
void command_help(const char *container, struct reply *out);
/* Appends the command reference (docs/reference/commands.md) in Markdown, generated from the
 * table. */
void command_reference(struct buf *out);

/* The version of Redis that INFO, HELLO and Lua report. It is the last one whose features synod has
 * in full: clients assume that version 8 has vector sets, JSON and search. */
#define REDIS_VERSION     "7.4.0"
#define REDIS_VERSION_NUM 0x00070400

/* The maximum sizes of a key and of a string value, in bytes. */
#define COMMAND_KEY_MAX   (64u << 10)
#define COMMAND_VALUE_MAX (32u << 20)

/* Error replies with the wording of Redis that several files use. */
#define ERR_SYNTAX       "ERR syntax error"
#define ERR_NOT_INTEGER  "ERR value is not an integer or out of range"
#define ERR_NOT_FLOAT    "ERR value is not a valid float"
#define ERR_OVERFLOW     "ERR increment or decrement would overflow"
#define ERR_NO_KEY       "ERR no such key"
#define ERR_OUT_OF_RANGE "ERR index out of range"
#define ERR_EXPIRE       "ERR invalid expire time in '%s' command"

#endif
