/* Containment of failed assertions in data commands.
 *
 * A client's data command changes only its view and its reply, so a failed assertion in its code
 * need not end the process. The view refuses with VIEW_INTERNAL_ERROR instead. Like any refusal,
 * that discards all writes of the evaluation, ends an enclosing script past any pcall, and keeps an
 * idempotency token from being stored.
 *
 * Assertions stay fatal in internal, system and group commands, in the script engine, and in all
 * that a view calls (the store and the lock table). A command of an EXEC, a script or a token is
 * contained on its own, so a failure never unwinds through Lua or the enclosing command.
 *
 * Threading: one containment serves all threads that evaluate commands. */
#ifndef SYNOD_REDIS_COMMAND_CONTAIN_H
#define SYNOD_REDIS_COMMAND_CONTAIN_H

#include "base/assert_scope.h"
#include "redis/command/command.h"

#define ERR_INTERNAL                                                                               \
    "ERR internal error: a command failed an assertion, which is a bug in synod; nothing was "     \
    "changed; the log of the node that ran it has details"

struct containment {
    bool enabled;              /* false: all assertions are fatal */
    _Atomic uint64_t failures; /* contained so far */
    /* Called for each contained failure, on the thread that ran the command. */
    void (*report)(void *ctx, const struct command *c, const struct assert_failure *failure);
    /* For tests; may be NULL. Called as the last step of each command that has not missed. */
    void (*planted_fault)(void *ctx, const struct command *c);
    void *ctx;
};

typedef void command_runner(const struct command *c, struct view *v, const struct cmd_args *a,
                            struct reply *out);

/* Calls `run` under v->containment, and names the command for a crash report meanwhile. After a
 * contained failure `out` is as it was before the call. */
void contain_run(command_runner *run, const struct command *c, struct view *v,
                 const struct cmd_args *a, struct reply *out);

#endif
