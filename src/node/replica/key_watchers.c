/* Notifies everything at the leader that depends on a written key: the lock queue (lock_order.c),
 * WATCH (shard/watch.h), blocked clients (shard/wait_table.h) and client-side caches. Every write
 * passes through this file. */
#include "node/replica/replica.h"
#include "shard/key_layout.h"
#include "shard/effects.h"
#include "redis/command/multi.h"
#include "redis/command/idempotency.h"
#include "redis/internal/participant.h"

void replica_wake_key(struct group *g, struct bytes key)
{
    uint32_t blocked = g->waits.count;
    if (blocked) waits_written(&g->waits, key, g->node->hooks.replica->wake, NULL);
    if (g->lock_queue.pops) lock_order_key_written(g, key, g->waits.count < blocked);
}

void replica_wake_all(struct group *g)
{
    if (g->waits.count) waits_written_all(&g->waits, g->node->hooks.replica->wake, NULL);
}

/* Marks the key in every database that the command wrote to, which is nearly always one. */
void replica_wrote_key(struct group *g, struct bytes key)
{
    uint64_t dbs = watch_any(&g->watch) ? g->node->view.dbs_written : 0;
    for (; dbs; dbs &= dbs - 1) watch_written(&g->watch, (uint8_t)__builtin_ctzll(dbs), key);
    replica_wake_key(g, key);
}

static void note_key(void *ctx, struct bytes key)
{
    replica_wrote_key(ctx, key);
}

static void note_command(void *ctx, const struct command *cmd, const struct cmd_args *a)
{
    if (cmd->flags & CMD_WRITE) (void)command_keys(cmd, a, note_key, ctx);
}

/* Read-only commands are ignored. They may have deleted expired keys, but WATCH detects expiry by
 * itself. */
void replica_wrote(struct group *g, const struct command *cmd, const struct cmd_args *a)
{
    struct cmd_args request;
    bool replayed = cmd->kind == CMD_IS_ONCE && !idempotency_wrote_data(&g->node->view);
    bool observed = watch_any(&g->watch) || g->waits.count || g->lock_queue.pops;
    if (!observed || replayed || !(cmd->flags & CMD_WRITE)) return;
    cmd = idempotency_unwrap(cmd, a, &request);
    if (cmd->kind == CMD_IS_BATCH && MUTANT(MUTANT_WATCH_MISSES_EXEC)) return;
    if (txn_is_group_command(cmd))
        txn_written(&g->locks, cmd, &request, note_key, g);
    else if (cmd->kind == CMD_IS_BATCH)
        multi_commands(&request, note_command, g);
    else if (cmd->first)
        (void)command_keys(cmd, &request, note_key, g);
    else if (g->node->view.wiped) /* WATCH detects the deletion by itself */
        replica_wake_all(g);
}

/* ---- client-side cache invalidation ---- */

void replica_invalidate_key(struct node *n, struct bytes key, uint64_t writer)
{
    buf_u64(&n->invalidation.keys, writer);
    buf_blob(&n->invalidation.keys, key);
}

struct invalidator {
    struct node *node;
    uint64_t writer;
};

static void invalidate_key(void *ctx, struct bytes key)
{
    const struct invalidator *s = ctx;
    replica_invalidate_key(s->node, key, s->writer);
}

static void invalidate_item(void *ctx, enum lock_mode mode, struct bytes key)
{
    if (mode == LOCK_EXCLUSIVE) invalidate_key(ctx, key);
}

static void invalidate_command(void *ctx, const struct command *cmd, const struct cmd_args *a)
{
    if (cmd->flags & CMD_WRITE && cmd->first && !(cmd->flags & CMD_SCRIPT))
        (void)command_keys(cmd, a, invalidate_key, ctx);
}

/* Invalidates the keys that the effects name. Returns true if the effects also change collection
 * elements, whose rows do not contain their key. */
static bool invalidate_effects(struct invalidator *s, struct bytes effects)
{
    struct reader r = reader_of(effects);
    bool elements = false;
    for (struct effect e; effects_next(&r, &e) == 1;) {
        if (e.op == EFFECT_WIPE) buf_u64(&s->node->invalidation.keys, INVALIDATE_ALL);
        if (e.op != EFFECT_PUT && e.op != EFFECT_DEL) continue;
        if (keys_is_meta(e.key)) invalidate_key(s, keys_suffix(e.key, KEYS_META_HEAD));
        elements |= e.key.size > 2 && e.key.data[2] == KEYS_SUB;
    }
    return elements && !MUTANT(MUTANT_INVALIDATION_SKIPS_ELEMENTS);
}

/* Invalidation is sent before the write is chosen. A needless invalidation is harmless, and any
 * later read either sees the write or waits for it. */
uint64_t replica_invalidate(struct group *g, const struct command *cmd, const struct cmd_args *a,
                            struct bytes touched, uint64_t writer)
{
    struct node *n = g->node;
    struct invalidator s = {n, writer};
    struct cmd_args request;
    struct bytes effects, items;
    size_t before = n->invalidation.keys.size;
    if (txn_is_group_command(cmd)) {
        if (txn_parse_write(cmd, a, &effects, &items) && invalidate_effects(&s, effects))
            locks_items(items, invalidate_item, &s);
    } else if (invalidate_effects(&s, buf_bytes(&n->view.effects))) {
        cmd = idempotency_unwrap(cmd, a, &request);
        cmd->kind == CMD_IS_BATCH ? multi_commands(&request, invalidate_command, &s)
                                  : invalidate_command(&s, cmd, &request);
        for (struct reader r = reader_of(touched); reader_remaining(&r);)
            invalidate_key(&s, reader_blob(&r));
    }
    return n->invalidation.keys.size > before && !MUTANT(MUTANT_INVALIDATION_LATE)
               ? n->pubsub.round + 1
               : 0;
}
