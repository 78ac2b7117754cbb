/* The key table of a leader: of a key who has it locked (shard/lock_table.h), whether it was written
 * since it was watched (shard/watch.h), and who waits for it (shard/wait_table.h). Whatever writes a key
 * passes here. */
#include "node/replica/replica.h"
#include "shard/key_layout.h"
#include "shard/effects.h"
#include "redis/command/multi.h"
#include "redis/command/idempotency.h"
#include "redis/internal/participant.h"

void seat_wake(struct group *g, struct bytes key)
{
    uint32_t blocked = g->waits.count;
    if (blocked) waits_written(&g->waits, key, g->node->seat->wake, NULL);
    if (g->lock_queue.pops) lock_order_key_written(g, key, g->waits.count < blocked);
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
    bool heeded = watch_any(&g->watch) || g->waits.count || g->lock_queue.pops;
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

/* ---- for clients that cache ---- */

void seat_stale_key(struct node *n, struct bytes key, uint64_t writer)
{
    buf_u64(&n->stale.keys, writer);
    buf_blob(&n->stale.keys, key);
}

struct staling {
    struct node *node;
    uint64_t writer;
};

static void stale_key(void *ctx, struct bytes key)
{
    const struct staling *s = ctx;
    seat_stale_key(s->node, key, s->writer);
}

static void stale_item(void *ctx, enum lock_mode mode, struct bytes key)
{
    if (mode == LOCK_EXCLUSIVE) stale_key(ctx, key);
}

static void stale_command(void *ctx, const struct command *cmd, const struct cmd_args *a)
{
    if (cmd->flags & CMD_WRITE && cmd->first && !(cmd->flags & CMD_SCRIPT))
        (void)command_keys(cmd, a, stale_key, ctx);
}

/* True: elements are changed, whose rows do not say of which key they are. */
static bool stale_effects(struct staling *s, struct bytes effects)
{
    struct reader r = reader_of(effects);
    bool elements = false;
    for (struct effect e; effects_next(&r, &e) == 1;) {
        if (e.op == EFFECT_WIPE) buf_u64(&s->node->stale.keys, STALE_ALL);
        if (e.op != EFFECT_PUT && e.op != EFFECT_DEL) continue;
        if (keys_is_meta(e.key)) stale_key(s, keys_user(e.key, KEYS_META_HEAD));
        elements |= e.key.size > 2 && e.key.data[2] == KEYS_SUB;
    }
    return elements && !MUTANT(MUTANT_STALE_ELEMENTS);
}

/* Before it is chosen: to be told in vain harms nobody, and who reads from now on finds it, or
 * waits for it. */
uint64_t seat_stale(struct group *g, const struct command *cmd, const struct cmd_args *a,
                    struct bytes touched, uint64_t writer)
{
    struct node *n = g->node;
    struct staling s = {n, writer};
    struct cmd_args request;
    struct bytes effects, items;
    size_t before = n->stale.keys.size;
    if (txn_is(cmd)) {
        if (txn_votes(cmd, a, &effects, &items) && stale_effects(&s, effects))
            locks_items(items, stale_item, &s);
    } else if (stale_effects(&s, buf_bytes(&n->view.effects))) {
        cmd = once_request(cmd, a, &request);
        cmd->kind == CMD_IS_BATCH ? multi_commands(&request, stale_command, &s)
                                  : stale_command(&s, cmd, &request);
        for (struct reader r = reader_of(touched); reader_left(&r);) stale_key(&s, reader_blob(&r));
    }
    return n->stale.keys.size > before && !MUTANT(MUTANT_STALE_LATE) ? n->round + 1 : 0;
}
