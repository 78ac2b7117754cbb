/* The table of all ACL users of a cluster. It is stored as one row of the cluster map
 * (ring/ring.h), so every node has a copy in memory and on disk. The row's format is:
 *
 *   last id:4, then for each user: id:4, name as a blob, rules as a blob
 *
 * The history of the ACL files may follow (file_history.h).
 * An empty row means that only the user `default` exists, with all permissions and no password. */
#ifndef SYNOD_REDIS_ACL_USERS_H
#define SYNOD_REDIS_ACL_USERS_H

#include "base/map.h"
#include "redis/acl/user.h"

#define USERS_MAX        1000
#define USERS_BYTES_MAX  (256u << 10)
#define USERS_ID_MAX     (UINT32_MAX - 2) /* ids are never reused; the top two are reserved */
#define USERS_CACHE_SIZE 64
#define USERS_RESCUE     "synod-rescue" /* a reserved user name that no stored user may have */

struct users {
    uint32_t refcount, last_id, count;
    struct user **user; /* user[0] is `default` */
    struct map by_id;
    struct map by_name; /* by its hash; of two names with the same hash, it has one */
    /* Cache that speeds up the lookup of a user by id, indexed by the low bits of the id. */
    const struct user *cache[USERS_CACHE_SIZE];
    struct user unknown_user;
    uint32_t *categories;
    /* Called when the ACL check denies a command to a user in this table. May be NULL. */
    void (*on_denied)(void *ctx, const struct user *u, const struct denial *d, const char *context);
    /* Called when a script is allowed to run a command for a user whose commands go to the audit
     * log. May be NULL. */
    void (*on_script_call)(void *ctx, const struct user *u, const struct command *c,
                           const struct cmd_args *a, uint8_t db);
    void *ctx;
};

/* Decodes the table of ACL users from its stored form in the cluster map (the cluster's replicated
 * configuration). A user whose rules cannot be parsed gets no permissions. The result has a
 * reference count of 1; drop it with users_release. */
struct users *users_decode(struct bytes row);
/* Appends the table of ACL users to `out`, in the binary form in which the cluster stores it. */
void users_encode(const struct users *all, struct buf *out);
/* Drops one reference to the table of ACL users, and frees the table with the last one. `all` may
 * be NULL. */
void users_release(struct users *all);
/* Returns the ACL user with this name, or NULL if there is none. */
struct user *users_find(const struct users *all, struct bytes name);
/* Returns the ACL category mask of each command, indexed by command_index. The array is computed on
 * first use and owned by `all`. */
const uint32_t *users_categories(struct users *all);
/* Replaces the users with those in `text`, an ACL file with lines of the form "user NAME RULE ...".
 * Existing users keep their ids. On failure, returns false and appends a message with the line
 * number to `error`. The table is then partly modified and must be discarded. */
bool users_load(struct users *all, struct bytes text, struct buf *error);
/* Like users_load, but deletes no user. Adds the user of each line to `named`, by its id. */
[[nodiscard]] bool users_load_lines(struct users *all, struct bytes text, struct map *named,
                                    struct buf *error);
/* Applies rules to a user, which it creates if necessary. Fails like users_load. */
[[nodiscard]] bool users_set(struct users *all, struct bytes name, struct bytes rules,
                             struct buf *error);
/* Deletes and frees a user other than `default`. */
void users_remove(struct users *all, struct user *u);
/* Returns true if both users exist and have the same rules. */
bool users_have_same_rules(const struct user *a, const struct user *b);

/* Returns the user id that a forwarded request carries, so that the leader that runs it can check
 * permissions. Returns 0 if the user needs neither permission checks nor auditing. */
static inline uint32_t users_request_id(const struct user *u)
{
    return u->unrestricted && !(u->audit && u->owner) ? 0 : u->id;
}
/* Returns the ACL user whose id a forwarded request carries, or NULL (unrestricted) for id 0. An id
 * that this node does not know yields a user without permissions. */
static inline const struct user *users_by_request_id(const struct users *all, uint32_t user_id)
{
    if (!user_id) return NULL;
    const struct user *u = all->cache[user_id % USERS_CACHE_SIZE];
    if (!u || u->id != user_id) u = map_get(&all->by_id, user_id);
    return u ? u : &all->unknown_user;
}

/* Implements the internal command that changes the user table:
 *
 *   SYNOD MAP USERS first <KEEP | SET name rules | DEL name ... | LOAD text |
 *                          EDIT before after version position <REQUIREPASS | "">>
 *
 * EDIT needs cluster version 28 (file_history.h).
 * `first` is the initial row, used only if the cluster map has no user row yet. The change is
 * recorded as a change of cluster settings (map_change_end_with_epoch). */
void map_users(struct view *v, const struct cmd_args *a, struct reply *out);

#endif
