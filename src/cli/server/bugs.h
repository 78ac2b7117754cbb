/* The server's handling of bugs in commands (redis/command/contain.h). A failed assertion in a
 * command is logged and fails only that command, instead of ending the process. Tests can also
 * inject such bugs. The callbacks run on any thread that evaluates commands. */
#ifndef SYNOD_CLI_SERVER_BUGS_H
#define SYNOD_CLI_SERVER_BUGS_H

#include "base/log_level.h"
#include "redis/command/contain.h"

typedef void bugs_log(void *ctx, enum log_level level, const char *line);

struct bugs {
    struct containment containment; /* Passed in node_config; points back to this struct. */
    bugs_log *log;                  /* Must be thread-safe. Receives a NULL ctx. */
    _Atomic int64_t logged_at_s;
    const struct command *faulty; /* The command with an injected fault, or NULL. */
    void (*fault)(void);
};

/* Sets up bug containment, by which a failed assertion in a command fails only that command instead
 * of ending the process. Containment is off if the environment variable SYNOD_FATAL_ASSERTIONS is
 * 1.
 *
 * `fault` is NULL, or a bug to inject for tests (--command-fault): "assert:", "segfault:" or
 * "overflow:", followed by a command's name in lower case. Returns false, with one line in `error`,
 * if `fault` is invalid. */
bool bugs_init(struct bugs *b, const char *fault, bugs_log *log, char *error, size_t error_size);

#endif
