/* Admission: the single check of whether a command may run on this node, at this time, for this
 * user. It runs before any key is looked up.
 *
 * The same check applies to every source of commands: sent directly by a client, queued after
 * MULTI, sent after BEGIN, wrapped in TRACE or IDEMPOTENT, called by a script, or forwarded by
 * another node. It uses only the command's row in the command table and its arguments, and keeps no
 * state. */
#ifndef SYNOD_REDIS_COMMAND_ADMISSION_H
#define SYNOD_REDIS_COMMAND_ADMISSION_H

#include "redis/command/idempotency.h"

/* The source of a command that is checked before it runs: a client (directly, after MULTI or after
 * BEGIN), a script, or another node. */
enum admission_source {
    ADMISSION_CLIENT,
    ADMISSION_MULTI,
    ADMISSION_BEGIN,
    ADMISSION_SCRIPT,
    ADMISSION_PEER
};

/* The state of the client and the node that decides whether a command is allowed to run. */
struct admission {
    enum admission_source source;
    bool read_only; /* writes are rejected, as in BEGIN READ ONLY and EVAL_RO */
    /* The feature version that all nodes support. Commands that need a newer one are rejected. */
    uint8_t cluster_version;
    bool unauthenticated; /* the client must still authenticate */
    bool subscribed;      /* the client uses RESP2 and has subscriptions */
    bool unjoined;        /* the node has not joined its cluster, so it knows no groups or users */
    bool awaits_upgrade;  /* the cluster's version is too low for this node (ring/upgrade.h) */
    const struct user *user; /* the ACL user; NULL allows everything */
    uint8_t db;
    bool scripting_disabled; /* commands that run or load Lua are rejected */
    bool is_guess; /* the run is discarded, so neither the audit log nor the ACL log records it */
};

/* Returns true if the command may run on this node, now, for this user. Otherwise writes an error
 * reply to `out`. `c` is the command table entry for the arguments `a`, or NULL if the command is
 * unknown. */
bool admission_check(const struct admission *g, const struct command *c, const struct cmd_args *a,
                     struct reply *out);

/* These two functions return true if MULTI or a script may contain the command, once all nodes run
 * this release. COMMAND reports the results as the flags no_multi and noscript. */
bool admission_allows_in_multi(const struct command *c);
bool admission_allows_in_script(const struct command *c);
/* Returns true for SCRIPT LOAD and SCRIPT EXISTS. Stored scripts cannot be part of a transaction,
 * so after MULTI these commands run when they are queued, and EXEC returns their saved replies. */
bool admission_runs_when_queued(const struct command *c);
/* Returns true for a command that MULTI queues but that cannot be atomic, because it changes the
 * connection's user, protocol or subscriptions, or uses the cluster's settings or stored code. It
 * runs once the transaction has committed. */
bool admission_runs_after_commit(const struct command *c);

/* Returns true for the arguments of "TRACE FIELDS command...". */
static inline bool trace_wants_fields(const struct cmd_args *a)
{
    return a->count > 2 && bytes_equal_nocase(a->v[1], "fields");
}

/* Strips a wrapper from a command: for "TRACE command..." or "IDEMPOTENT token command...", returns
 * the wrapped command, or NULL if it is unknown. Returns any other command unchanged. Sets `inner`
 * to the arguments of the returned command, which are a slice of `a`. */
static inline const struct command *command_unwrap(const struct command *c,
                                                   const struct cmd_args *a, struct cmd_args *inner)
{
    uint32_t skip = !c                             ? 0
                    : c->kind == CMD_IS_TRACE      ? 1u + trace_wants_fields(a)
                    : c->kind == CMD_IS_IDEMPOTENT ? 1 + idempotency_token_args(a, 1).count
                                                   : 0;
    *inner = *a;
    if (!skip || a->count <= skip) return c;
    *inner = (struct cmd_args){a->v + skip, a->count - skip};
    return command_find(inner, NULL);
}

#endif
