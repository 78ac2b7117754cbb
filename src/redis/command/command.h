/* The command table: data from which dispatch, COMMAND, HELP and docs/reference/commands.md are
 * made.
 *
 * A data command is a pure function over a view (shard/view.h): check arguments, look up, check,
 * act, reply. Every check comes before the first write, so that an error leaves no trace. After any
 * VIEW_MISS it returns at once. It runs at the leader of the group that holds its keys. */
#ifndef SYNOD_REDIS_COMMAND_COMMAND_H
#define SYNOD_REDIS_COMMAND_COMMAND_H

#include "base/buf.h"
#include "redis/protocol/reply.h"
#include "shard/view.h"

struct cmd_args {
    struct bytes *v; /* v[0] is the command's name */
    uint32_t count;
};

typedef void cmd_fn(struct view *v, const struct cmd_args *a, struct reply *out);

enum cmd_flag {
    CMD_WRITE = 1 << 0, /* may write */
    CMD_READONLY = 1 << 1,
    CMD_FAST = 1 << 2,
    CMD_ADMIN = 1 << 3,
    CMD_DENYOOM = 1 << 4, /* refused when the disk is nearly full (deletes are not) */
    CMD_LOADING = 1 << 5, /* answered also while starting */
    CMD_NOSCRIPT = 1 << 6,
    CMD_LOCAL =
        1 << 7, /* answered by the node that got it (node/frontend/server_commands.c): fn is NULL */
    CMD_NUMKEYS = 1 << 8,    /* the number of keys stands at argument `first`, the keys follow, each
                                `step` behind the other; one more, if `last` is not 0, stands there */
    CMD_INTERNAL = 1 << 9,   /* sent by nodes to each other only; hidden from COMMAND */
    CMD_CONTAINER = 1 << 10, /* its first argument names a subcommand; fn is NULL */
    CMD_SYSTEM = 1 << 11,    /* without keys; evaluated at group 0, on the cluster map */
    CMD_GROUP = 1 << 12,     /* for the group that it is sent to, whatever its slots are */
    CMD_SCRIPT = 1 << 13,    /* runs a script: CMD_NUMKEYS, but there may be none, and it may come
                                to others */
    CMD_SCANS_KEYSPACE = 1 << 14, /* reads keys that it does not name: KEYS, SCAN, DBSIZE ... */
    CMD_STORES = 1 << 15,         /* an argument becomes a key's string, as it is */
    CMD_UNDECLARED_KEYS =
        1 << 16,            /* may come to keys that it does not name (view_touch), as scripts */
    CMD_SECRET = 1 << 17,   /* passwords may be among its arguments: SLOWLOG leaves them out */
    CMD_UNQUEUED = 1 << 18, /* done at once, between MULTI and EXEC too */
    CMD_NOMULTI = 1 << 19,  /* a local one whose reply comes later, or changes how replies look */
    CMD_NOBEGIN = 1 << 20,  /* a local one that has no place between BEGIN and COMMIT */
    CMD_NEEDS_CLUSTER =
        1 << 21,             /* a local one that asks groups: not before the node has a cluster */
    CMD_NOPAUSE = 1 << 22,   /* CLIENT PAUSE does not hold it back */
    CMD_LIBRARY = 1 << 23,   /* about libraries of functions */
    CMD_NOAUTH = 1 << 24,    /* for who has not given the password yet */
    CMD_SCRIPT_OK = 1 << 25, /* a local one that scripts may call all the same */
    CMD_PUBLISH =
        1 << 26, /* has no keys, and leaves a notice in any view (redis/command/message.h) */
    CMD_SUBSCRIBED_OK = 1 << 27, /* for a connection of RESP2 that has subscribed, too */
    CMD_PAUSED = 1 << 28, /* only reads, but writes in Redis: CLIENT PAUSE WRITE holds it back */
    CMD_LARGE_REPLY =
        1 << 29,         /* local or system, and its reply is large: the memory budget holds */
    CMD_FENCE = 1 << 30, /* a local one that begins once all before it of its client is answered */
};

/* The few that a node does something about, beside running them. */
enum cmd_kind {
    CMD_IS_PLAIN,
    /* of clients */
    CMD_IS_EXEC,
    CMD_IS_COMMIT,
    CMD_IS_WAIT,
    CMD_IS_TRACE,      /* another command follows it, */
    CMD_IS_IDEMPOTENT, /* ... or its token */
    CMD_IS_EVAL,
    CMD_IS_EVALSHA,
    CMD_IS_FCALL,
    CMD_IS_SCRIPT_EXISTS,
    CMD_IS_SCRIPT_FLUSH,
    CMD_IS_RESTORE,
    CMD_IS_SUBSCRIBE,
    CMD_IS_PSUBSCRIBE,
    CMD_IS_ECHO, /* or PING. These are CMD_SCRIPTED */
    CMD_IS_TIME,
    CMD_IS_SELECT,
    CMD_IS_DEBUG_PROTOCOL,
    /* of nodes */
    CMD_IS_BATCH, /* what stood between MULTI and EXEC (redis/command/multi.h) */
    CMD_IS_ONCE,  /* redis/command/idempotency.h */
    CMD_IS_PASS,  /* redis/command/blocking.h */
    CMD_IS_LOCK,  /* from here on: redis/internal/participant.h */
    CMD_IS_HOLDS,
    CMD_IS_FINISH,
    CMD_IS_RESOLVE,
    CMD_IS_FORGET,
    CMD_IS_STATE,
};

/* Commands without keys that concern all groups: run once in each, at its leader, and the replies
 * are combined. */
enum cmd_fanout {
    CMD_FANOUT_NONE,
    CMD_FANOUT_SUM,    /* integers are added: DBSIZE */
    CMD_FANOUT_CONCAT, /* arrays are joined: KEYS */
    CMD_FANOUT_OK,     /* OK if all are: FLUSHALL */
    CMD_FANOUT_ANY,    /* groups are asked one after another from a random one until one answers not
                          nil: RANDOMKEY */
    CMD_FANOUT_CURSOR, /* SCAN: from the group of the cursor's slot on, until COUNT keys were looked
                          at */
    CMD_FANOUT_DELETE, /* DELMATCH: page by page of a SCAN, and what each has found is deleted */
    CMD_FANOUT_FLUSH,  /* FLUSHDB: as FLUSHALL where groups have database 0 alone, else as DELMATCH
                        */
};

/* Visits the keys of a request; false: its arguments do not fit. */
typedef bool command_key_finder(const struct cmd_args *a, void (*each)(void *ctx, struct bytes key),
                                void *ctx);

struct command {
    const char *name;   /* lower case */
    const char *parent; /* for a subcommand: its container's name, else NULL ("client" for "id") */
    int8_t arity;       /* as Redis: the count, or minus the least count */
    uint32_t flags;     /* enum cmd_flag */
    int8_t first, last, step; /* key positions as Redis; 0: none */
    uint8_t fanout;           /* enum cmd_spread */
    cmd_fn *fn;
    const char *group; /* as COMMAND DOCS has it: "string", "list", "generic", ... */
    const char *since; /* version of Redis (or "synod 0.1") that brought it */
    const char *complexity;
    const char *summary;
    const char *syntax; /* arguments in the notation of Redis's documentation, for HELP and docs */
    command_key_finder
        *keys; /* finds the keys where positions cannot say it (`first` is not 0 then) */
    /* Where there is nothing for it yet it answers nil, and its client waits for more: for a list
     * 'l', a sorted set 'z', a stream 's', what is new to a consumer group 'g'
     * (redis/command/blocking.h). */
    char blocks_on;
    int8_t timeout; /* the argument that says for how many seconds, or from the end; 0: BLOCK ms */
    uint8_t kind;   /* enum cmd_kind */
    uint8_t cluster_version; /* of the cluster, from which on all nodes know it (ring/ring.h) */
};

/* All rows, one array a type (redis/command/tables.h). */
struct command_rows {
    const struct command *row;
    const size_t *count;
};
#define COMMAND_TABLE_COUNT 26
extern const struct command_rows command_table[COMMAND_TABLE_COUNT];

/* Looks a command up by name (any case), and by its subcommand where it is a container. NULL:
 * unknown; *container (may be NULL) then tells whether the first word is a known container with an
 * unknown subcommand. A container alone is found as itself (its arity refuses it, where it means
 * nothing alone). Some tens of nanoseconds. */
const struct command *command_find(const struct cmd_args *a, bool *container);
size_t command_rows(void);                     /* how many there are */
size_t command_index(const struct command *c); /* its place among them */
/* The row with this full name ("get", "client|id"; lower case), or NULL. */
const struct command *command_named(const char *full_name);
#define COMMAND_NAME_MAX 64
void command_full_name(const struct command *c, char out[COMMAND_NAME_MAX]);
/* Visits the subcommands of a container, or of NULL what is none (`each` may be NULL), and returns
 * how many there are. What nodes send each other is not among them. */
typedef void command_each(void *ctx, const struct command *c);
size_t command_children(const struct command *c, command_each *each, void *ctx);
static inline bool command_arity_fits(const struct command *c, const struct cmd_args *a)
{
    return c->arity >= 0 ? a->count == (uint32_t)c->arity : a->count >= (uint32_t)-c->arity;
}
/* True if the count fits; else writes Redis's "wrong number of arguments for 'x' command". */
bool command_check_arity(const struct command *c, const struct cmd_args *a, struct reply *out);
/* True if no key is longer than COMMAND_KEY_MAX; else writes an error that names the limit. */
bool command_check_keys(const struct command *c, const struct cmd_args *a, struct reply *out);
/* Writes "ERR unknown command 'x', with args beginning with: ..." or the text of an unknown
 * subcommand. */
void command_unknown(const struct cmd_args *a, struct reply *out);
/* Visits the keys of a request, in order. False with nothing visited: the arguments do not fit
 * (numkeys wrong ...). */
bool command_keys(const struct command *c, const struct cmd_args *a,
                  void (*each)(void *ctx, struct bytes key), void *ctx);

/* COMMAND, COMMAND COUNT|LIST|INFO|DOCS|GETKEYS|GETKEYSANDFLAGS|HELP; the arity has been
 * checked. */
void command_command(const struct cmd_args *a, struct reply *out);
/* What `<container> HELP` answers: its subcommands, made from the table. */
void command_help(const char *container, struct reply *out);
/* The reference page in Markdown, made from the table. */
void command_reference(struct buf *out);

/* Limits, with errors that name them. */
#define COMMAND_KEY_MAX   (64u << 10)
#define COMMAND_VALUE_MAX (32u << 20)

/* Error texts of Redis that more than one file uses. */
#define ERR_SYNTAX       "ERR syntax error"
#define ERR_NOT_INTEGER  "ERR value is not an integer or out of range"
#define ERR_NOT_FLOAT    "ERR value is not a valid float"
#define ERR_WRONGTYPE    "WRONGTYPE Operation against a key holding the wrong kind of value"
#define ERR_OVERFLOW     "ERR increment or decrement would overflow"
#define ERR_NO_KEY       "ERR no such key"
#define ERR_OUT_OF_RANGE "ERR index out of range"
#define ERR_TOO_LARGE    "ERR string exceeds maximum allowed size (32 MiB in synod)"
#define ERR_EXPIRE       "ERR invalid expire time in '%s' command"

#endif
