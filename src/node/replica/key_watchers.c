/* Notifies everything at the leader that depends on a written key: the lock queue (lock_order.c),
 * WATCH (shard/watch.h), blocked clients (shard/wait_table.h), client-side caches and subscribers
 * (outbox.h). Every write passes through this file. */
#include "node/replica/replica.h"
#include "shard/key_layout.h"
#include "shard/effects.h"
#include "redis/command/message.h"
#include "redis/command/multi.h"
#include "redis/command/idempotency.h"
#include "redis/internal/participant.h"

void replica_wake_key(struct group *g, struct bytes key)
{
    uint32_t blocked = g->waits.count;
    if (blocked) handoff_wake(g, key);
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

/* A client that is blocked in XREADGROUP gets an error when its stream is deleted. */
static void wake_deleted(struct group *g, const struct view *v)
{
    struct reader r = reader_of(buf_bytes(&v->effects));
    for (struct effect e; g->waits.count && effects_next(&r, &e) == 1;)
        if (e.op == EFFECT_DEL && keys_is_meta(e.key))
            replica_wake_key(g, keys_suffix(e.key, KEYS_META_HEAD));
}

/* A command may also delete keys that it does not name as written: expired keys, or all keys of a
 * database. WATCH detects that by itself. */
void replica_wrote(struct group *g, const struct command *cmd, const struct cmd_args *a)
{
    struct cmd_args request;
    bool replayed = cmd->kind == CMD_IS_ONCE && !idempotency_wrote_data(&g->node->view);
    bool observed = watch_any(&g->watch) || g->waits.count || g->lock_queue.pops;
    if (g->waits.count && (g->node->view.counts.expired || !cmd->first))
        wake_deleted(g, &g->node->view);
    if (!observed || replayed || !(cmd->flags & CMD_WRITE)) return;
    cmd = idempotency_unwrap(cmd, a, &request);
    if (cmd->kind == CMD_IS_BATCH && MUTANT(watch_misses_exec)) return;
    if (txn_is_group_command(cmd))
        txn_written(&g->locks, cmd, &request, note_key, g);
    else if (cmd->kind == CMD_IS_BATCH)
        multi_commands(&request, note_command, g);
    else if (cmd->first)
        (void)command_keys(cmd, &request, note_key, g);
    else if (g->node->view.wiped) /* WATCH detects the deletion by itself */
        replica_wake_all(g);
}

/* ---- listing the written keys ---- */

struct key_visitor {
    void (*each)(void *ctx, struct bytes key);
    void *ctx;
    bool wiped; /* output: the effects delete all keys */
};

static void visit_item(void *ctx, enum lock_mode mode, struct bytes key)
{
    const struct key_visitor *v = ctx;
    if (mode == LOCK_EXCLUSIVE) v->each(v->ctx, key);
}

static void visit_command(void *ctx, const struct command *cmd, const struct cmd_args *a)
{
    const struct key_visitor *v = ctx;
    if (cmd->flags & CMD_WRITE && cmd->first && !(cmd->flags & CMD_SCRIPT))
        (void)command_keys(cmd, a, v->each, v->ctx);
}

/* Visits the keys that the effects name. Returns true if the effects also change collection
 * elements, whose rows do not contain their key. */
static bool visit_effects(struct key_visitor *v, struct bytes effects)
{
    struct reader r = reader_of(effects);
    bool elements = false;
    for (struct effect e; effects_next(&r, &e) == 1;) {
        v->wiped |= e.op == EFFECT_WIPE;
        if (e.op != EFFECT_PUT && e.op != EFFECT_DEL) continue;
        if (keys_is_meta(e.key)) v->each(v->ctx, keys_suffix(e.key, KEYS_META_HEAD));
        elements |= e.key.size > 2 && e.key.data[2] == KEYS_SUB;
    }
    return elements && !MUTANT(invalidation_skips_elements);
}

/* Visits at least the keys that the command which has just run writes, some of them repeatedly. A
 * transaction's keys count as written when it prepares. */
static void visit_written(struct key_visitor *v, const struct node *n, const struct command *cmd,
                          const struct cmd_args *a, struct bytes touched)
{
    struct cmd_args request;
    struct bytes effects, items;
    if (txn_is_group_command(cmd)) {
        if (txn_parse_write(cmd, a, &effects, &items) && visit_effects(v, effects))
            locks_items(items, visit_item, v);
    } else if (visit_effects(v, buf_bytes(&n->view.effects))) {
        cmd = idempotency_unwrap(cmd, a, &request);
        cmd->kind == CMD_IS_BATCH ? multi_commands(&request, visit_command, v)
                                  : visit_command(v, cmd, &request);
        for (struct reader r = reader_of(touched); reader_remaining(&r);)
            v->each(v->ctx, reader_blob(&r));
    }
}

/* ---- pub/sub messages ---- */

static void stamp_key(void *ctx, struct bytes key)
{
    message_stamp_add_key(ctx, key);
}

/* A read may be resent after it has run, so its messages must travel with its reply. Otherwise they
 * could be delivered twice. */
void replica_publish(struct group *g, const struct command *cmd, const struct cmd_args *a,
                     struct bytes touched, const struct publisher *publisher,
                     struct reply_barrier *barrier)
{
    struct node *n = g->node;
    struct buf keys = {0};
    if (node_cluster_version(n) < OUTBOX_CLUSTER_VERSION || MUTANT(messages_from_origin) ||
        !(cmd->flags & CMD_WRITE || view_wrote(&n->view)))
        return;
    visit_written(&(struct key_visitor){stamp_key, &keys}, n, cmd, a, touched);
    outbox_add(g, &n->view.messages, buf_bytes(&keys), publisher, barrier);
    buf_deinit(&keys);
}

void replica_publish_deletions(struct group *g, struct view *v)
{
    struct buf keys = {0};
    struct reply_barrier barrier = {.group = g->id, .term = g->term, .position = g->shard->next};
    replica_report_deletions(g, v);
    wake_deleted(g, v);
    if (!v->messages.size) return;
    if (MUTANT(expired_early)) barrier.position = g->shard->applied;
    (void)visit_effects(&(struct key_visitor){stamp_key, &keys}, buf_bytes(&v->effects));
    outbox_add(g, &v->messages, buf_bytes(&keys), NULL, &barrier);
    buf_deinit(&keys);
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

/* Invalidation is sent before the write is chosen. A needless invalidation is harmless, and any
 * later read either sees the write or waits for it. */
uint64_t replica_invalidate(struct group *g, const struct command *cmd, const struct cmd_args *a,
                            struct bytes touched, uint64_t writer)
{
    struct node *n = g->node;
    struct key_visitor v = {invalidate_key, &(struct invalidator){n, writer}};
    size_t before = n->invalidation.keys.size;
    visit_written(&v, n, cmd, a, touched);
    if (v.wiped) buf_u64(&n->invalidation.keys, INVALIDATE_ALL);
    return n->invalidation.keys.size > before && !MUTANT(invalidation_late) ? n->pubsub.round + 1
                                                                            : 0;
}
