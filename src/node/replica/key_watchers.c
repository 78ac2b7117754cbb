/* Notifies everything at the leader that depends on a changed key: the lock queue (lock_order.c),
 * WATCH (shard/watch.h), blocked clients (shard/wait_table.h), client-side caches and subscribers
 * (outbox.h), and features (leader_hooks.h). All of them read the list of changes
 * (redis/encoding/change.h). */
#include "node/replica/leader_hooks.h"
#include "node/replica/replica.h"
#include "redis/command/message.h"
#include "redis/command/multi.h"
#include "redis/encoding/change.h"
#include "redis/internal/participant.h"

/* ---- WATCH, blocked clients and the lock queue ---- */

void replica_wake_key(struct group *g, uint8_t db, struct bytes key)
{
    uint32_t blocked = g->waits.count;
    if (blocked) handoff_wake(g, db, key);
    if (g->lock_queue.pops) lock_order_key_written(g, db, key, g->waits.count < blocked);
}

void replica_wake_all(struct group *g)
{
    if (g->waits.count) waits_written_all(&g->waits, g->node->hooks.replica->wake, NULL);
}

static bool merges_commands(const struct command *cmd)
{
    return cmd && (command_runs_others(cmd) || txn_is_group_command(cmd));
}

/* A deletion wakes clients too, because XREADGROUP fails when its stream is deleted. */
static void notify_waiters(struct group *g, const struct command *cmd, const struct view *v)
{
    struct key_change c;
    if (watch_any(&g->watch) && !v->begins_watch)
        multi_report_changes(&g->watch, buf_bytes(&v->effects), merges_commands(cmd));
    if (!g->waits.count && !g->lock_queue.pops) return;
    for (struct changes list = changes_of(buf_bytes(&v->effects)); changes_next(&list, &c);)
        c.kind == CHANGE_WIPED ? replica_wake_all(g) : replica_wake_key(g, c.db, c.key);
}

/* ---- pub/sub messages ---- */

void replica_publish(struct group *g, struct bytes effects, const struct publisher *publisher,
                     struct reply_barrier *barrier)
{
    SCOPED_BUF keys = {0};
    struct key_change c;
    if (!messages_are_deliverable(buf_bytes(&g->node->view.messages))) return;
    for (struct changes list = changes_of(effects); changes_next(&list, &c);)
        if (c.kind != CHANGE_WIPED) outbox_stamp_key(g->node, &keys, c.db, c.key);
    outbox_add(g, &g->node->view.messages, buf_bytes(&keys), publisher, barrier);
}

/* ---- client-side cache invalidation ---- */

/* Invalidation is sent before the write is chosen. A needless invalidation is harmless, and any
 * later read either sees the write or waits for it (R11 of the read index). Returns the value for
 * reply_barrier.invalidation_round. */
static uint64_t invalidate(struct group *g, struct bytes effects, uint64_t writer)
{
    struct node *n = g->node;
    struct buf *keys = &n->invalidation.keys;
    struct key_change c;
    size_t before = keys->size;
    for (struct changes list = changes_of(effects); changes_next(&list, &c);) {
        buf_u64(keys, c.kind == CHANGE_WIPED ? INVALIDATE_ALL : writer);
        if (c.kind != CHANGE_WIPED) buf_blob(keys, c.key);
    }
    return keys->size > before ? n->pubsub.round + 1 : 0;
}

/* ---- the end of every write ---- */

void replica_wrote(struct group *g, const struct write_origin *o, struct reply_barrier *barrier)
{
    const struct node *n = g->node;
    const struct view *v = &n->view;
    const struct command *cmd = o->command;
    struct bytes effects = buf_bytes(&v->effects);
    if (leader_hooks_any(g)) leader_hooks_written(g, effects);
    notify_waiters(g, cmd, v);
    if (!v->messages.size && !n->invalidation.enabled) return;

    if (cmd) effects = txn_announced_effects(cmd, o->args, effects);
    if (v->messages.size) replica_publish(g, effects, o->publisher, barrier);
    /* An expiry is not the client's own change, so NOLOOP must not hide it. */
    bool own = cmd && cmd->flags & CMD_WRITE && !v->counts.expired;
    if (n->invalidation.enabled)
        barrier->invalidation_round = invalidate(g, effects, own ? o->writer : 0);
}
