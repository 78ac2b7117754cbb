/* Deletes the decision records of finished transactions from their primary groups, in batches. No
 * client waits for the deletion, and one log entry per transaction would be a fifth of all that
 * transactions write. If a batch is lost with a leader or with this node, the primary's leader
 * finds the records by their age (txn_recover.c). */
#include "node/coordinator/commit/txn_commit.h"
#include "base/mem.h"
#include "redis/internal/participant.h"

#define FORGET_AFTER (20 * MS)
#define FORGET_BYTES 4096 /* a batch of ids of this size is sent at once */

struct forget_batch {
    uint32_t group;
    struct buf ids;
};

struct txn_gc {
    struct forget_batch *batch; /* by group position */
    uint32_t groups;
    struct node *node;
    struct timer timer;
};

static void flush_batch(struct node *n, uint32_t position)
{
    struct forget_batch b = n->coordinator.txn_gc->batch[position];
    n->coordinator.txn_gc->batch[position] = (struct forget_batch){0};
    struct bytes arg = buf_bytes(&b.ids);
    router_send_args(n, b.group, "synod|forget", &arg, 1, NULL, NULL);
    buf_deinit(&b.ids);
}

static void flush_all(struct timer *a)
{
    struct txn_gc *f = LIST_OF(a, struct txn_gc, timer);
    for (uint32_t i = 0; i < f->groups; i++)
        if (f->batch[i].ids.size) flush_batch(f->node, i);
}

void txn_gc_schedule(struct node *n, uint32_t group, struct txn_id id)
{
    if (!n->coordinator.txn_gc)
        n->coordinator.txn_gc = mem_dup(&(struct txn_gc){.node = n, .timer.fire = flush_all},
                                        sizeof *n->coordinator.txn_gc);
    struct txn_gc *f = n->coordinator.txn_gc;
    uint32_t at = ring_group_position(group);
    if (at >= f->groups) {
        uint32_t groups = at + 64;
        f->batch = mem_realloc(f->batch, groups * sizeof *f->batch);
        memset(f->batch + f->groups, 0, (groups - f->groups) * sizeof *f->batch);
        f->groups = groups;
    }
    if (f->batch[at].ids.size && f->batch[at].group != group) flush_batch(n, at);
    f->batch[at].group = group;
    txn_put_id(&f->batch[at].ids, id);
    timer_set(&n->timers, &f->timer, n->now + FORGET_AFTER);
    if (f->batch[at].ids.size >= FORGET_BYTES) flush_batch(n, at);
}

void txn_gc_free(struct node *n)
{
    struct txn_gc *f = n->coordinator.txn_gc;
    for (uint32_t i = 0; f && i < f->groups; i++) buf_deinit(&f->batch[i].ids);
    if (f) mem_free(f->batch), timer_cancel(&n->timers, &f->timer);
    mem_free(f);
    n->coordinator.txn_gc = NULL;
}
