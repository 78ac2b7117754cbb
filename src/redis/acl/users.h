/* All users of a cluster. They are one row of its map (ring/ring.h), so every node has them, on
 * disk too:
 *
 *   last id:4, then for each user  id:4 · name blob · rules blob
 *
 * No bytes at all stand for `default` alone, who may do everything without a password. */
#ifndef SYNOD_REDIS_ACL_USERS_H
#define SYNOD_REDIS_ACL_USERS_H

#include "base/map.h"
#include "redis/acl/user.h"

#define USERS_MAX        1000
#define USERS_BYTES_MAX  (256u << 10)
#define USERS_ID_MAX     (UINT32_MAX - 2) /* ids are never reused; the two above are reserved */
#define USERS_CACHE_SIZE 64
#define USERS_RESCUE     "synod-rescue" /* a name that none of them has */

struct users {
    uint32_t refcount, last_id, count;
    struct user **user; /* `default` is the first */
    struct map by_id;
    const struct user *cache[USERS_CACHE_SIZE]; /* some of them, by the last bits of their ids */
    struct user unknown_user;
    uint32_t *categories;
    /* The gate has refused one of them something; may be NULL. */
    void (*on_denied)(void *ctx, const struct user *u, const struct denial *d, const char *context);
    /* ... or has let a script of one that is audited call something; may be NULL. */
    void (*on_script_call)(void *ctx, const struct user *u, const struct command *c,
                           const struct cmd_args *a, uint8_t db);
    void *ctx;
};

/* One whose rules cannot be read may do nothing. It has one holder, and goes with the last. */
struct users *users_decode(struct bytes row);
void users_encode(const struct users *all, struct buf *out);
void users_release(struct users *all);                               /* may be NULL */
struct user *users_find(const struct users *all, struct bytes name); /* NULL: there is no such */
const uint32_t *users_categories(struct users *all);                 /* [command_index] */
/* Makes them those of `text`, which has lines "user NAME RULE ...". Who stays keeps its id. False:
 * `why` names the line, and `all` is of no use. */
bool users_load(struct users *all, struct bytes text, struct buf *error);

/* What a request carries of its user: 0 if nothing need be asked or recorded. */
static inline uint32_t users_request_id(const struct user *u)
{
    return u->unrestricted && !(u->audit && u->owner) ? 0 : u->id;
}
/* NULL for 0. Who is not known here may do nothing. */
static inline const struct user *users_by_request_id(const struct users *all, uint32_t user_id)
{
    if (!user_id) return NULL;
    const struct user *u = all->cache[user_id % USERS_CACHE_SIZE];
    if (!u || u->id != user_id) u = map_get(&all->by_id, user_id);
    return u ? u : &all->unknown_user;
}

/* SYNOD MAP USERS first <KEEP | SET name rules | DEL name ... | LOAD text>; `first` is the row to
 * begin with, if there is none yet. Answers as change_decree says. */
void map_users(struct view *v, const struct cmd_args *a, struct reply *out);

#endif
