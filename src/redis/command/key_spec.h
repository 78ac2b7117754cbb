/* Key specifications: where a command's keys are among its arguments, and what it does to each, in
 * the terms of the Redis documentation ("Command key specifications").
 *
 * COMMAND reports them, and ACL derives the permissions that a command needs from their flags.
 * Routing does not use them; it calls command_keys. A command without `specs` has one
 * specification that is derived from its row, with the flags that need the most permissions. The
 * functions have no state and may run on any thread. */
#ifndef SYNOD_REDIS_COMMAND_KEY_SPEC_H
#define SYNOD_REDIS_COMMAND_KEY_SPEC_H

#include "redis/command/command.h"

enum key_flag {
    /* A key has exactly one of the first four flags. */
    KEY_RO = 1 << 0, /* only read */
    KEY_RW = 1 << 1, /* read and changed */
    KEY_OW = 1 << 2, /* overwritten */
    KEY_RM = 1 << 3, /* deleted */

    KEY_ACCESS = 1 << 4, /* the value is returned or copied */
    KEY_UPDATE = 1 << 5,
    KEY_INSERT = 1 << 6,
    KEY_DELETE = 1 << 7,

    KEY_NOT_KEY = 1 << 8,    /* a shard channel, which cluster clients route like a key */
    KEY_INCOMPLETE = 1 << 9, /* the specification may miss keys */
    KEY_VARIABLE = 1 << 10,  /* the flags depend on the command's options */
};

/* The flags (enum key_flag) of the first key of one request, and of all its other keys. */
struct key_flags {
    uint16_t first, others;
};
/* Returns the flags of a request's keys, in the order of command_keys. The arity must be valid. */
struct key_flags key_spec_flags(const struct command *c, const struct cmd_args *a);
/* Writes a mask of enum key_flag as a set of names. */
void key_spec_reply_flags(unsigned flags, struct reply *out);
/* Writes the array of a command's key specifications, for COMMAND INFO. */
void key_spec_reply(const struct command *c, struct reply *out);
/* Returns the number of key specifications of a command. */
unsigned key_spec_count(const struct command *c);

/* The positions of a command's keys as clients from before Redis 7 expect them. A negative `last`
 * counts from the end. All are 0 if no key has a fixed position. */
struct key_range {
    int first, last, step;
    bool movable; /* the command may have keys outside this range */
};
struct key_range key_spec_range(const struct command *c);

#endif
