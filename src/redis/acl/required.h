/* What a command needs of a user's rights. All of it follows from its row of the table, so a new
 * command is guarded by itself: one that writes needs to read and write all its keys, unless it is
 * known here to need less. */
#ifndef SYNOD_REDIS_ACL_REQUIRED_H
#define SYNOD_REDIS_ACL_REQUIRED_H

#include "redis/command/command.h"

#define ACL_CATEGORY_COUNT 23
const char *acl_category_name(unsigned category);         /* "@read" */
int acl_category_find(struct bytes name);                 /* without the @; -1: there is no such */
uint32_t acl_command_categories(const struct command *c); /* a bit for each that it is in */

enum acl_access {
    ACL_ACCESS_ANY = 0, /* it learns that the key is there, and how large */
    ACL_ACCESS_READ = 1,
    ACL_ACCESS_WRITE = 2,
    ACL_ACCESS_READ_WRITE = 3,
    ACL_ACCESS_ALL_DATABASES = 4, /* in all of them */
};

struct acl_key_access {
    uint8_t first, others; /* of its keys, in the order of command_keys */
};
struct acl_key_access acl_required_key_access(const struct command *c, const struct cmd_args *a);
/* Of all keys there are, for it works on some that it does not name; 0: it does not. */
unsigned acl_required_global_access(const struct command *c);
/* The databases that it selects or uses, a bit for each, if it is asked in `db`. */
uint64_t acl_required_databases(const struct command *c, const struct cmd_args *a, uint8_t db);
/* Argument i as logs may show it: no password does. */
struct bytes acl_redact_argument(const struct command *c, const struct cmd_args *a, uint32_t i);

#endif
