/* The optional properties in a row of the command table (command.h). Zero is always the default,
 * which suits most commands. Decide by these values, not by a command's name. */
#ifndef SYNOD_REDIS_COMMAND_PROPERTIES_H
#define SYNOD_REDIS_COMMAND_PROPERTIES_H

#include <stdbool.h>
#include <stdint.h>

/* Test these with command_has. A subcommand inherits the traits of its container. */
enum cmd_trait {
    /* It reads no data and changes only its connection, so it need not wait for earlier commands.
     */
    CMD_OWN_STATE = 1 << 0,
    CMD_READS_USES = 1 << 1,      /* it reads the table of key uses, which only a leader has */
    CMD_SETS_EXPIRY = 1 << 2,     /* it sets only the lifetime of a key or of fields */
    CMD_AFTER_COMMIT = 1 << 3,    /* inside MULTI, it runs after the transaction has committed */
    CMD_AWAITS_REPLICAS = 1 << 4, /* it blocks until replicas have the client's writes */
    CMD_ON_ALL_LANES = 1 << 5,    /* a node may repeat it on the other lanes of its host */
    CMD_MONITORS = 1 << 6,        /* like a CMD_ADMIN command, it may be sent beyond maxclients */
    CMD_AUDITED = 1 << 7,         /* the audit log records it for every user */
    CMD_OVERWRITES = 1 << 8,      /* writing an existing key causes the event "overwritten" */

    /* ACL categories besides those that follow from the row's flags and group. */
    CMD_ACL_KEYSPACE = 1 << 9,
    CMD_ACL_WRITE = 1 << 10,
    CMD_ACL_COLLECTIONS = 1 << 11, /* @list, @set and @sortedset */
    CMD_ACL_ADMIN = 1 << 12,
    CMD_ACL_DANGEROUS = 1 << 13,
    CMD_ACL_CONNECTION = 1 << 14,
    /* ACL categories that do not apply, despite the row's flags or group. */
    CMD_ACL_NOT_READ = 1 << 15,
    CMD_ACL_NOT_WRITE = 1 << 16,
    CMD_ACL_NOT_GROUP = 1 << 17,

    CMD_REVEALS_ALL_KEYS = 1 << 18, /* it needs read access to every key of every database */
    CMD_CHECKS_ACCESS = 1 << 19,    /* it checks the access to its keys itself */
    /* It reveals or changes more than its key specification states, and needs both permissions. */
    CMD_READS_AND_WRITES = 1 << 20,
    CMD_DEBUGS = 1 << 21, /* the option enable-debug-command restricts it */

    /* It changes its connection or the node, so after WATCH it is like CMD_AFTER_COMMIT. */
    CMD_CHANGES_NODE = 1 << 22,
    /* It delivers stream entries to a consumer. WATCH sees that write in synod, but not in Redis.
     */
    CMD_DELIVERS = 1 << 23,
    /* Its reply needs those of the other nodes. If there are any, it is like CMD_AFTER_COMMIT. */
    CMD_ASKS_ALL_NODES = 1 << 24,

    /* For internal commands. Test these in the row itself, which is faster than command_has. */
    CMD_LONG_READ = 1 << 25,   /* like a client's read, it may move to another thread */
    CMD_WRITES_KEYS = 1 << 26, /* like MSET, it may move to another thread, and causes events */
    /* After it, the leader keeps no reply that is not in the log (leader_receipts_forget). */
    CMD_FORGETS_REPLIES = 1 << 27,

    CMD_OPENS_TRANSACTION = 1 << 28, /* the rest of the transaction needs the same connection */
    CMD_SHOWS_SETTINGS = 1 << 29,    /* it waits for the settings of the node's start */
};

/* The key specifications (key_spec.h). By default, a command reads its keys, or reads and changes
 * them. */
enum cmd_specs {
    SPECS_DEFAULT,
    /* One specification, with the key positions of the row. */
    SPECS_INSPECTS, /* it reads only metadata */
    SPECS_UPDATES,
    SPECS_INSERTS,
    SPECS_REMOVES_ELEMENTS,
    SPECS_UPDATES_AND_REMOVES,
    SPECS_TAKES,  /* it removes what it returns */
    SPECS_CACHES, /* it reads, and may change only the representation */
    SPECS_DELETES,
    SPECS_REPLACES,
    SPECS_CREATES,
    /* Likewise, but the access depends on the command's options. */
    SPECS_SET,
    SPECS_BITFIELD,
    SPECS_DELEX,
    SPECS_ZADD,
    /* Specifications with positions of their own. */
    SPECS_STORES_FROM_ONE,
    SPECS_STORES_FROM_REST,
    SPECS_STORES_FROM_COUNTED,
    SPECS_MOVES_ELEMENT,
    SPECS_BITOP,
    SPECS_PFMERGE,
    SPECS_COPY,
    SPECS_RENAME,
    SPECS_RENAMENX,
    SPECS_GEORADIUS,
    SPECS_GEORADIUS_BY_MEMBER,
    SPECS_SORT,
    SPECS_SORT_RO,
    SPECS_XREAD,
    SPECS_XREADGROUP,
    SPECS_MIGRATE,
    SPECS_SHARD_CHANNEL,
    SPECS_SHARD_CHANNELS,
    SPECS_COUNT,
};

/* How a command's changes become keyspace events (notify.h). By default, each changed key has one
 * event, in the class of the command's data type. */
enum cmd_emit {
    EMIT_DEFAULT,
    EMIT_EACH_WRITE, /* a key that is named twice has two events */
    EMIT_TRANSFER,   /* the events end in _from and _to */
    EMIT_CHOSEN,     /* the row's `choose_event` names the event of each key */
    EMIT_INCREX,
    EMIT_LMOVE,
    EMIT_MPOP,
    EMIT_RESTORE,
    EMIT_SMOVE,
    EMIT_SORT,
    EMIT_ZADD,
};

/* A keyspace event, and the letter of its class in notify-keyspace-events. */
struct cmd_event {
    char class;
    const char *name;
};

/* The keys whose absence causes the event "keymiss". By default, these are all keys of a read-only
 * command, and none of a write. */
enum cmd_keymiss {
    KEYMISS_DEFAULT,
    KEYMISS_NONE,
    KEYMISS_ALL,
    KEYMISS_FIRST,
    KEYMISS_SOURCES, /* the keys after the first, which is the destination */
    /* These depend on the command's options. */
    KEYMISS_SET,
    KEYMISS_BITFIELD,
    KEYMISS_DELEX,
    KEYMISS_SORT,
};

/* The arguments of a CMD_SECRET command that logs must omit (acl_redact_argument). */
enum cmd_redact { REDACT_ALL, REDACT_CONFIG, REDACT_ACL_RULES, REDACT_MIGRATE, REDACT_HELLO };

/* Where a command names many elements of one collection (elements.h). */
struct cmd_elements {
    uint8_t first;       /* the elements begin at this argument, or after further options */
    uint8_t step;        /* arguments per element; 0 if the command has no such list */
    bool has_flags;      /* NX, XX and similar words may precede the elements */
    const char *counter; /* the option that is followed by the number of elements, or NULL */
};

#endif
