/* What a command needs of a user's rights. All of it follows from its row of the table, so a new
 * command is guarded by itself: one that writes needs to read and write all its keys, unless it is
 * known here to need less. */
#ifndef SYNOD_REDIS_ACL_REQUIRED_H
#define SYNOD_REDIS_ACL_REQUIRED_H

#include "redis/command/command.h"

#define NEEDS_CATEGORIES 23
const char *needs_category_name(unsigned category); /* "@read" */
int needs_category(struct bytes name);              /* without the @; -1: there is no such */
uint32_t needs_categories(const struct command *c); /* a bit for each that it is in */

enum need {
    NEED_ANY = 0, /* it learns that the key is there, and how large */
    NEED_READ = 1,
    NEED_WRITE = 2,
    NEED_BOTH = 3,
    NEED_DATABASES = 4, /* in all of them */
};

struct key_needs {
    uint8_t first, others; /* of its keys, in the order of command_keys */
};
struct key_needs needs_of_keys(const struct command *c, const struct cmd_args *a);
/* Of all keys there are, for it works on some that it does not name; 0: it does not. */
unsigned needs_of_all(const struct command *c);
/* The databases that it selects or uses, a bit for each, if it is asked in `db`. */
uint64_t needs_databases(const struct command *c, const struct cmd_args *a, uint8_t db);
/* Argument i as logs may show it: no password does. */
struct bytes needs_shown(const struct command *c, const struct cmd_args *a, uint32_t i);

#endif
