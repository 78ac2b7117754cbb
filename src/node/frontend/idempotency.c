/* The IDEMPOTENT command, which sends a client's request with a token
 * (redis/command/idempotency.h). A read-only command ignores its token. */
#include "node/frontend/frontend.h"
#include "base/mem.h"
#include "redis/command/multi.h"
#include "redis/command/idempotency.h"
#include "redis/command/script.h"
#include "redis/command/blocking.h"

static void send_with_token(struct client *c, struct cmd_args token, const struct command *cmd,
                            const struct cmd_args *request, struct reply *out)
{
    uint32_t head = 2 + token.count;
    struct cmd_args a = {mem_alloc((head + request->count) * sizeof(struct bytes)),
                         head + request->count};
    memcpy(a.v + head, request->v, request->count * sizeof(struct bytes));
    const struct command *once = idempotency_wrap(token, cmd->flags, a.v);
    if (blocking_timeout(cmd, request, &(uint64_t){0}))
        once = idempotency_wrap_blocking(TRY_FIRST, a.v);
    dispatch_keyed(c, once, &a, false, out);
    mem_free(a.v);
}

void idempotency_dispatch(struct client *c, const struct cmd_args *a, struct reply *out)
{
    struct cmd_args token = idempotency_token_args(a, 1);
    struct cmd_args request = {token.v + token.count, a->count - 1 - token.count};
    const struct command *cmd = command_find(&request, NULL);
    if (cmd->kind == CMD_IS_EXEC)
        multi_send_exec(c, false, token, out);
    else if (cmd->kind == CMD_IS_COMMIT)
        txn_session_commit(c, cmd, &request, token, out);
    else if (idempotency_accepts(cmd))
        send_with_token(c, token, cmd, &request, out);
    else
        dispatch_keyed(c, cmd, &request, false, out);
}
