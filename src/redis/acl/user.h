/* An ACL user and its permissions. The rule syntax is that of Redis 7, with Valkey's rules for
 * databases (docs/how-to/secure.md).
 *
 * This module never sees passwords, only their SHA-256 hashes. user.c parses and prints rules, and
 * check.c checks commands against them. The permission cache and the usage counters belong to the
 * event loop thread. */
#ifndef SYNOD_REDIS_ACL_USER_H
#define SYNOD_REDIS_ACL_USER_H

#include "redis/acl/required.h"

#define USER_NAME_MAX     128
#define USER_HASH_SIZE    64          /* hex digits of a SHA-256 password hash */
#define USER_TEXT_MAX     (32u << 10) /* bytes of one user's rules */
#define USER_COMMANDS_MAX 1024        /* upper bound on the size of the command table */

/* Flag that marks an ACL key pattern as a literal prefix followed by a single *. */
#define USER_PREFIX 0x80

/* One set of ACL permissions. A command is allowed if a single selector of the user grants
 * everything that the command needs. */
struct selector {
    uint64_t commands[USER_COMMANDS_MAX / 64]; /* allowed commands, as bits by command_index */
    /* True if the selector's command rules start from +@all (allow all) instead of -@all. */
    bool from_all;
    /* The command rules that follow the initial +@all or -@all, each preceded by its length. */
    struct buf rules;
    /* Commands that are allowed only with a given first argument, such as +select|0. Each entry is
     * the command's 2-byte index in the command table, followed by the length-prefixed argument. */
    struct buf first_args;
    /* The key patterns and pub/sub channel patterns that the selector allows. Each entry is one
     * byte (a mask of enum acl_access and USER_PREFIX) followed by the length-prefixed pattern. */
    struct buf keys, channels;
    uint8_t all_keys_access; /* mask of enum acl_access: the access granted to every key */
    bool all_channels;
    uint8_t cluster_version; /* the lowest at which all nodes can parse these rules */
    uint64_t databases;
};

/* Each user caches recent successful permission checks. An entry records that one command is
 * allowed, in one database, on any single key with a given prefix. */
#define USER_CACHE_SIZE 16
struct user_cache_entry {
    const struct command *command; /* NULL if the entry is unused */
    struct bytes prefix;
    /* For fast comparison: the first 8 bytes of the cached key prefix as a big-endian number, and a
     * mask of the bits that the prefix fills. */
    uint64_t prefix_bits, mask;
    uint8_t db;
};

struct user {
    struct users *owner;
    uint32_t id; /* never reused, and never 0 */
    char name[USER_NAME_MAX + 1];
    bool on, nopass;
    bool unrestricted; /* may do everything, so permission checks are skipped */
    uint8_t audit;     /* mask of enum acl_access: which key commands go to the audit log */
    /* The user's limits on each node: connections, commands per second, and bytes in flight. 0
     * means unlimited. */
    uint32_t clients_max, ops_max, bytes_max;
    uint32_t lag_max_ms; /* unless it is 0, the connections begin with READONLY MAXLAG */
    bool waives_order;   /* as with CLIENT ORDERED-PIPELINES NO; needs cluster version 28 */
    struct buf hashes;
    /* The user's ACL selectors (sets of permissions). The first holds the user's top-level rules;
     * each of the others comes from rules in parentheses. */
    struct selector *selector;
    uint32_t selectors;
    struct user_cache_entry *cache; /* USER_CACHE_SIZE entries; event loop thread only */

    uint32_t clients; /* current connections of this user on this node */
    /* State of the user's rate limiter: the time at which the commands run so far no longer exceed
     * the limit on commands per second. */
    uint64_t rate_limit_until;
};

/* Initializes a user that is disabled and has no permissions. `name` must have 1 to USER_NAME_MAX
 * bytes and is copied. */
void user_init(struct user *u, struct users *owner, uint32_t id, struct bytes name);
void user_deinit(struct user *u);
/* Applies space-separated rules, as ACL SETUSER does. On an invalid rule, appends a one-line
 * message to `error` and returns false. The user is then partly modified and must be discarded. */
bool user_apply(struct user *u, struct bytes rules, struct buf *error);
/* Appends the rules that recreate this user when they are applied to a new user. */
void user_describe(const struct user *u, struct buf *out);
void user_reply(const struct user *u, struct reply *out); /* writes the reply of ACL GETUSER */
/* Removes the next whitespace-separated word from the front of `text` and stores it in `word`.
 * Returns false if no word is left. */
bool user_next_word(struct bytes *text, struct bytes *word);
/* Like user_next_word, but returns only the rules for commands that this release does not
 * know. user_apply keeps them without effect, so they apply once a release adds the command. */
bool user_next_unknown_rule(struct bytes *rules, struct bytes *word);
/* Returns false and appends a message to `error` if there is such a rule. */
bool user_check_names(struct bytes rules, struct buf *error);

enum denial_kind {
    DENIED_NOTHING,
    DENIED_COMMAND,
    DENIED_DATABASE,
    DENIED_KEY,
    DENIED_CHANNEL,
    DENIED_AUTH
};

struct denial {
    enum denial_kind kind;
    const struct command *command;
    struct bytes name; /* the denied key or channel: an argument, or "*" */
};

/* Checks whether the user may run the command in database `db`. The caller must have checked the
 * arity. Returns a denial of kind DENIED_NOTHING if the command is allowed. */
struct denial user_check_command(const struct user *u, const struct command *c,
                                 const struct cmd_args *a, uint8_t db);
/* Returns the entry of the user's permission cache that command `c` maps to. */
static inline struct user_cache_entry *user_cache_slot(const struct user *u,
                                                       const struct command *c)
{
    return &u->cache[((uintptr_t)c * 0x9e3779b97f4a7c15ull >> 32) % USER_CACHE_SIZE];
}
/* Fast path of the ACL permission check. Returns true if the user's cache of recent checks shows
 * that the command is allowed. If it returns false, the caller must run the full check,
 * user_check_command. */
static inline bool user_cache_allows(const struct user *u, const struct command *c,
                                     const struct cmd_args *a, uint8_t db)
{
    const struct user_cache_entry *p = user_cache_slot(u, c);
    if (p->command != c || p->db != db || a->v[1].size < p->prefix.size) return false;
    if (p->prefix.size > 8 || a->v[1].size < 8)
        return memcmp(a->v[1].data, p->prefix.data, p->prefix.size) == 0;
    return (be64_get(a->v[1].data) & p->mask) == p->prefix_bits;
}
/* Adds an allowed command to the user's cache of permission checks, if the command has a single key
 * and a top-level rule of the form "~prefix*" covers that key. */
void user_cache_add(const struct user *u, const struct command *c, const struct cmd_args *a,
                    uint8_t db);
/* Returns true if the user may read `key`. Used for keys that a command discovers while it runs, as
 * SCAN does. A NULL user is unrestricted. May be called on any thread. */
bool user_may_read(const struct user *u, uint8_t db, struct bytes key);
/* Returns true if the user may read every key of the database that matches the glob `pattern`. A
 * rule must be exactly that pattern, or have the form "prefix*" and cover the pattern. */
bool user_may_read_matching(const struct user *u, uint8_t db, struct bytes pattern);
/* Returns true if the user has the access `need` to all keys of database 0 with this prefix. */
bool user_may_access_prefix(const struct user *u, unsigned need, struct bytes prefix);
/* Permission check for commands, such as JOB, that work on keys without naming them. user_may_use
 * returns true if one selector allows the command, one of the databases in the bit set `dbs`, and
 * the access `need` to:
 * - USER_KEY: the key `text`;
 * - USER_KEYS_WITH_PREFIX: all keys with the prefix `text`;
 * - USER_KEYS_MATCHING: all keys that match the pattern `text`.
 *
 * The last two succeed only if a rule of the form "prefix*" covers `text` or, for a pattern, if a
 * rule is exactly that pattern. */
enum user_keys { USER_KEY, USER_KEYS_WITH_PREFIX, USER_KEYS_MATCHING };
bool user_may_use(const struct user *u, const struct command *c, uint64_t dbs, unsigned need,
                  struct bytes text, enum user_keys how);
/* Returns true if the user may run any command that changes a named key. EVAL and FCALL do not
 * count, because they change keys only through other commands. A NULL user is unrestricted. */
bool user_has_write_command(const struct user *u);
/* Returns true if both users have identical ACL selectors (rules for commands, keys, channels and
 * databases). Passwords, flags and limits are ignored. */
bool user_same_permissions(const struct user *a, const struct user *b);
/* Returns true if the user may subscribe to the channel `name` or, if `pattern` is true, to the
 * pattern `name`. */
bool user_may_subscribe(const struct user *u, struct bytes name, bool pattern);
/* Appends the text of the NOPERM error for a denial: "User NAME has no permissions to ...". */
void denial_explain(const struct user *u, const struct denial *d, struct buf *out);

#endif
