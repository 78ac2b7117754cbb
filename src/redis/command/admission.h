/* The one gate: may this command run here, now, for who asks? It is asked before anything is looked
 * up, alike for what a client sends, queues behind MULTI or BEGIN, or puts behind TRACE or
 * IDEMPOTENT; for what a script calls; and for what another node forwards. It knows a command by
 * its row of the table alone. */
#ifndef SYNOD_REDIS_COMMAND_ADMISSION_H
#define SYNOD_REDIS_COMMAND_ADMISSION_H

#include "redis/command/command.h"

enum admission_source {
    ADMISSION_CLIENT,
    ADMISSION_MULTI,
    ADMISSION_BEGIN,
    ADMISSION_SCRIPT,
    ADMISSION_PEER
};

struct admission {
    enum admission_source source;
    bool read_only;          /* BEGIN READ ONLY, EVAL_RO */
    uint8_t cluster_version; /* of the cluster */
    bool unauthenticated;    /* has not given the password */
    bool subscribed;         /* has subscribed, and speaks RESP2 */
    bool unjoined;           /* the node knows no groups yet, and no users */
    const struct user *user; /* NULL: may do anything */
    uint8_t db;
    bool scripting_disabled; /* commands that run or load Lua are rejected */
};

#define TEXT_NOT_JOINED "CLUSTERDOWN this node has not joined its cluster yet; see its log"

/* `c` is what command_find gave for `a`, NULL too. False: `out` has the error. */
bool admission_check(const struct admission *g, const struct command *c, const struct cmd_args *a,
                     struct reply *out);

/* The command behind TRACE, or IDEMPOTENT and its token (NULL: there is no such); any other is its
 * own. `inner` becomes a slice of `a`. */
static inline const struct command *command_unwrap(const struct command *c,
                                                   const struct cmd_args *a, struct cmd_args *inner)
{
    uint32_t skip = !c ? 0 : c->kind == CMD_IS_TRACE ? 1 : c->kind == CMD_IS_IDEMPOTENT ? 2 : 0;
    *inner = *a;
    if (!skip || a->count <= skip) return c;
    *inner = (struct cmd_args){a->v + skip, a->count - skip};
    return command_find(inner, NULL);
}

#endif
