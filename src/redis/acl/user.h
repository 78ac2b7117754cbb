/* A user and its rights, in the rules of Redis 7's ACL; databases as Valkey has them
 * (docs/how-to/secure.md). Passwords are never seen here, only their SHA-256. user.c reads and
 * writes rules, check.c judges by them. */
#ifndef SYNOD_REDIS_ACL_USER_H
#define SYNOD_REDIS_ACL_USER_H

#include "redis/acl/required.h"

#define USER_NAME_MAX     128
#define USER_HASH_SIZE    64          /* hex digits */
#define USER_TEXT_MAX     (32u << 10) /* of one's rules */
#define USER_COMMANDS_MAX 1024        /* rows of the command table, at most */

#define USER_PREFIX 0x80 /* nothing in a pattern is special but a * at its end */

/* A command is allowed if one selector allows all that it needs. */
struct selector {
    uint64_t commands[USER_COMMANDS_MAX / 64]; /* by command_index */
    bool from_all;                             /* they came about from all, or from none, */
    struct buf rules;                          /* ... by these: blobs */
    struct buf first_args;     /* also: command_index:2 · with this argument, blob */
    struct buf keys, channels; /* enum need, USER_PREFIX:1 · pattern blob; and more */
    uint8_t all_keys_access;   /* enum need: what is met for every key */
    bool all_channels;
    bool needs_version_2; /* nodes below level 2 cannot read them */
    uint64_t databases;
};

/* What was allowed lately, and why: this command on any one key that begins so. */
#define USER_CACHE_SIZE 16
struct user_cache_entry {
    const struct command *command; /* NULL: none */
    struct bytes prefix;
    uint64_t prefix_bits, mask; /* of a head of 8 bytes at most, big-endian */
    uint8_t db;
};

struct user {
    struct users *owner;
    uint32_t id; /* no other ever had it; never 0 */
    char name[USER_NAME_MAX + 1];
    bool on, nopass;
    bool unrestricted; /* nothing need be asked */
    uint8_t audit;     /* enum need: the commands on keys that are recorded */
    uint32_t clients_max, ops_max, bytes_max; /* at each node; a second; in flight. 0: any */
    struct buf hashes;
    struct selector *selector; /* the first is its own, the others stood in parentheses */
    uint32_t selectors;
    struct user_cache_entry *cache; /* [USER_PASSES]; the reactor's */

    uint32_t clients;          /* the node's: connections now, */
    uint64_t rate_limit_until; /* ... and when the commands so far are within ops_max */
};

/* It is off, and may do nothing. */
void user_init(struct user *u, struct users *owner, uint32_t id, struct bytes name);
void user_deinit(struct user *u);
/* Applies rules, separated by spaces. False: `why` has a line, and the user is of no use. */
bool user_apply(struct user *u, struct bytes rules, struct buf *error);
/* Appends rules that make a new user the same. */
void user_describe(const struct user *u, struct buf *out);
void user_reply(const struct user *u, struct reply *out); /* ACL GETUSER */
/* Takes the next word off the front; false: there is none. */
bool user_next_word(struct bytes *text, struct bytes *word);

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
    struct bytes name; /* of a key or channel: one of the arguments, or "*" */
};

/* Of a command whose arity fits, asked in database `db`. */
struct denial user_check_command(const struct user *u, const struct command *c,
                                 const struct cmd_args *a, uint8_t db);
/* The quick way to the same for most of what is allowed, once user_note_pass was told of its like.
 */
static inline struct user_cache_entry *user_cache_slot(const struct user *u,
                                                       const struct command *c)
{
    return &u->cache[((uintptr_t)c * 0x9e3779b97f4a7c15ull >> 32) % USER_CACHE_SIZE];
}
static inline bool user_cache_allows(const struct user *u, const struct command *c,
                                     const struct cmd_args *a, uint8_t db)
{
    const struct user_cache_entry *p = user_cache_slot(u, c);
    if (p->command != c || p->db != db || a->v[1].size < p->prefix.size) return false;
    if (p->prefix.size > 8 || a->v[1].size < 8)
        return memcmp(a->v[1].data, p->prefix.data, p->prefix.size) == 0;
    return (be64_get(a->v[1].data) & p->mask) == p->prefix_bits;
}
void user_cache_add(const struct user *u, const struct command *c, const struct cmd_args *a,
                    uint8_t db);
/* For keys that a command comes upon. u NULL: anybody. Any thread. */
bool user_may_read(const struct user *u, uint8_t db, struct bytes key);
/* For a command that works on keys of database 0 which it does not name. Does a selector that has
 * the command allow `need` of: this key; all that begin so; all that match this pattern? Of the
 * last two it is known if the rule is a prefix and a *, or that very pattern. */
enum user_keys { USER_KEY, USER_KEYS_WITH_PREFIX, USER_KEYS_MATCHING };
bool user_may_use(const struct user *u, const struct command *c, unsigned need, struct bytes text,
                  enum user_keys how);
/* Returns true if the user may run any command that changes a named key. EVAL and FCALL do not
 * count, because they change keys only through other commands. u NULL: anybody. */
bool user_has_write_command(const struct user *u);
bool user_same_permissions(const struct user *a, const struct user *b);
bool user_may_subscribe(const struct user *u, struct bytes name, bool pattern);
/* Appends "User u has no permissions to ...". */
void denial_explain(const struct user *u, const struct denial *d, struct buf *out);

#endif
