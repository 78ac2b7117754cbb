/* The IDEMPOTENT command, which sends a client's request with a token
 * (redis/command/idempotency.h). A read-only command ignores its token. */
#include "node/frontend/frontend.h"
#include "base/mem.h"
#include "redis/command/multi.h"
#include "redis/command/idempotency.h"
#include "redis/command/script.h"

static void send_with_token(struct client *c, struct bytes token, const struct cmd_args *request,
                            struct reply *out)
{
    struct cmd_args a = {mem_alloc((3 + request->count) * sizeof(struct bytes)),
                         3 + request->count};
    a.v[0] = BYTES("SYNOD"), a.v[1] = BYTES("ONCE"), a.v[2] = token;
    memcpy(a.v + 3, request->v, request->count * sizeof(struct bytes));
    dispatch_keyed(c, command_named("synod|once"), &a, false, out);
    mem_free(a.v);
}

void idempotency_dispatch(struct client *c, const struct cmd_args *a, struct reply *out)
{
    struct cmd_args request = {a->v + 2, a->count - 2};
    const struct command *cmd = command_find(&request, NULL);
    if (cmd->kind == CMD_IS_EXEC)
        multi_send_exec(c, false, a->v[1], out);
    else if (cmd->kind == CMD_IS_COMMIT)
        txn_session_commit(c, cmd, &request, a->v[1], out);
    else if (idempotency_accepts(cmd))
        send_with_token(c, a->v[1], &request, out);
    else
        dispatch_keyed(c, cmd, &request, false, out);
}
