/* Containment of failed assertions in data commands.
 *
 * A client's data command changes only its view (its private buffer of reads and writes) and its
 * reply, so a failed assertion in its code need not end the process. Instead, the evaluation is
 * rejected with VIEW_INTERNAL_ERROR. Like any rejection, that discards all its writes, ends an
 * enclosing script despite any pcall, and prevents an idempotency token from being stored.
 *
 * Assertions stay fatal in commands that nodes send to each other or that change cluster metadata,
 * in the script engine, and in the code that a view calls (the store and the lock table). Each
 * command inside an EXEC, a script or IDEMPOTENT is contained separately, so a failure never
 * unwinds through Lua or the enclosing command.
 *
 * Threading: one struct containment serves all threads that evaluate commands. */
#ifndef SYNOD_REDIS_COMMAND_CONTAIN_H
#define SYNOD_REDIS_COMMAND_CONTAIN_H

#include "base/assert_scope.h"
#include "redis/command/command.h"

struct containment {
    bool enabled;              /* if false, all assertions are fatal */
    _Atomic uint64_t failures; /* number of failed assertions survived so far */
    /* Called to report each failed assertion that aborted only its command instead of the process.
     * Runs on the thread that ran the command. */
    void (*report)(void *ctx, const struct command *c, const struct assert_failure *failure);
    /* A hook with which tests inject a failed assertion; may be NULL. Called as the last step of
     * each command, unless the command must be rerun because its data was not in memory. */
    void (*planted_fault)(void *ctx, const struct command *c);
    void *ctx;
};

typedef void command_runner(const struct command *c, struct view *v, const struct cmd_args *a,
                            struct reply *out);

/* Runs a command by calling `run`. If v->containment enables it, a failed assertion aborts only the
 * command instead of the process, and the reply `out` is restored to its state before the call.
 * During the call, a crash report names the command. */
void contain_run(command_runner *run, const struct command *c, struct view *v,
                 const struct cmd_args *a, struct reply *out);

#endif
