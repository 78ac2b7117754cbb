/* Computes the ACL permissions that a command requires: its categories, key access and databases.
 *
 * Everything is derived from the command's row in the command table, so a new command is protected
 * by default. A write command requires read and write access to all its keys, unless its key
 * specification (redis/command/key_spec.h) needs less. The functions have no state and may run on
 * any thread. */
#ifndef SYNOD_REDIS_ACL_REQUIRED_H
#define SYNOD_REDIS_ACL_REQUIRED_H

#include "redis/command/command.h"

/* Returns the number of categories, at most 32. Those of extensions (struct command_rows) come
 * last. Rules name a category, so its index is never stored. */
unsigned acl_category_count(void);
const char *acl_category_name(unsigned category); /* for example "@read" */
/* Returns the index of the ACL category `name`, given without the @, or -1 if it is unknown. */
int acl_category_find(struct bytes name);
/* Returns true if the command may block its client, which puts it in @blocking. */
bool acl_command_blocks(const struct command *c);
/* Returns a bit mask of the ACL categories that the command belongs to. */
uint32_t acl_command_categories(const struct command *c);

enum acl_access {
    /* The command needs neither read nor write permission on the key: any ACL key pattern that
     * matches suffices, because the command reveals only metadata such as existence and size. */
    ACL_ACCESS_ANY = 0,
    ACL_ACCESS_READ = 1,
    ACL_ACCESS_WRITE = 2,
    ACL_ACCESS_READ_WRITE = 3,
    ACL_ACCESS_ALL_DATABASES = 4, /* the command needs access to every database */
};

struct acl_key_access {
    /* The access that a command needs to its first key and to all its other keys, as masks of enum
     * acl_access (read, write). */
    uint8_t first, others;
};
/* Returns the access that the command needs to the keys named in its arguments. */
struct acl_key_access acl_required_key_access(const struct command *c, const struct cmd_args *a);
/* Some commands, such as FLUSHALL, work on keys that they do not name. Returns the access (a mask
 * of enum acl_access) that such a command needs to every key, or 0 for other commands. */
unsigned acl_required_global_access(const struct command *c);
/* Returns a bit mask of the databases that the command selects or uses when the client's current
 * database is `db`. */
uint64_t acl_required_databases(const struct command *c, const struct cmd_args *a, uint8_t db);
/* Returns argument `i` in a form that is safe to log: "(redacted)" if it may contain a password,
 * otherwise the argument itself. */
struct bytes acl_redact_argument(const struct command *c, const struct cmd_args *a, uint32_t i);
/* Returns true if the word is a recognized ACL rule without a password. An unrecognized word may be
 * a password that lacks its ">" prefix. */
bool acl_is_loggable_rule(struct bytes word);
/* Returns true if argument `i` (at least 1) of an unknown command looks like a password, as in
 * "HELO 3 AUTH user password". */
bool acl_may_be_password(const struct cmd_args *a, uint32_t i);

#endif
