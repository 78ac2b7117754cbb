/* The key table of a leader: of a key who has it locked (shard/locks.h), whether it was written
 * since it was watched (shard/watch.h), and who waits for it (shard/waits.h). Whatever writes a key
 * passes here. */
#include "node/seat/seat.h"
#include "redis/multi.h"
#include "redis/once.h"
#include "redis/txn.h"

void seat_wake(struct group *g, struct bytes key)
{
    if (g->waits.count) waits_written(&g->waits, key, g->node->seat->wake, NULL);
}

void seat_wake_all(struct group *g)
{
    if (g->waits.count) waits_written_all(&g->waits, g->node->seat->wake, NULL);
}

/* In each database that the evaluation wrote to: nearly always that is one. */
void seat_wrote_key(struct group *g, struct bytes key)
{
    uint64_t dbs = watch_any(&g->watch) ? g->node->view.dbs_written : 0;
    for (; dbs; dbs &= dbs - 1) watch_written(&g->watch, (uint8_t)__builtin_ctzll(dbs), key);
    seat_wake(g, key);
}

static void note_key(void *ctx, struct bytes key)
{
    seat_wrote_key(ctx, key);
}

static void note_command(void *ctx, const struct command *cmd, const struct cmd_args *a)
{
    if (cmd->flags & CMD_WRITE) (void)command_keys(cmd, a, note_key, ctx);
}

/* What only reads may have deleted keys that had expired: WATCH sees for itself that they had. */
void seat_wrote(struct group *g, const struct command *cmd, const struct cmd_args *a)
{
    struct cmd_args request;
    bool kept_only = cmd->kind == CMD_IS_ONCE && !once_did(&g->node->view);
    bool heeded = watch_any(&g->watch) || g->waits.count;
    if (!heeded || kept_only || !(cmd->flags & CMD_WRITE)) return;
    cmd = once_request(cmd, a, &request);
    if (cmd->kind == CMD_IS_BATCH && MUTANT(MUTANT_WATCH_UNNOTED)) return;
    if (txn_is(cmd))
        txn_written(&g->locks, cmd, &request, note_key, g);
    else if (cmd->kind == CMD_IS_BATCH)
        multi_commands(&request, note_command, g);
    else if (cmd->first)
        (void)command_keys(cmd, &request, note_key, g);
    else if (g->node->view.wiped) /* who watches sees for itself that its key is gone */
        seat_wake_all(g);
}
