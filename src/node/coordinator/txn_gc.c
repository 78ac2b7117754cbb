/* Deletes the decision records of finished transactions from their primary groups, in batches. No
 * client waits for the deletion, and one log entry per transaction would be a fifth of all that
 * transactions write. If a batch is lost with a leader or with this node, the primary's leader
 * finds the records by their age (txn_recover.c). */
#include "node/coordinator/txn_coordinator.h"
#include "base/mem.h"
#include "redis/internal/participant.h"

#define FORGET_AFTER (20 * MS)
#define FORGET_BYTES 4096 /* a batch of ids of this size is sent at once */

struct txn_gc {
    struct buf *ids; /* indexed by group id */
    uint32_t groups;
    struct node *node;
    struct timer timer;
};

static void flush_group(struct node *n, uint32_t group)
{
    struct buf ids = n->coordinator.txn_gc->ids[group];
    n->coordinator.txn_gc->ids[group] = (struct buf){0};
    struct bytes arg = buf_bytes(&ids);
    router_send_args(n, group, "synod|forget", &arg, 1, NULL, NULL);
    buf_deinit(&ids);
}

static void flush_all(struct timer *a)
{
    struct txn_gc *f = LIST_OF(a, struct txn_gc, timer);
    for (uint32_t i = 0; i < f->groups; i++)
        if (f->ids[i].size) flush_group(f->node, i);
}

void txn_gc_schedule(struct node *n, uint32_t group, struct txn_id id)
{
    if (!n->coordinator.txn_gc)
        n->coordinator.txn_gc = mem_dup(&(struct txn_gc){.node = n, .timer.fire = flush_all},
                                        sizeof *n->coordinator.txn_gc);
    struct txn_gc *f = n->coordinator.txn_gc;
    if (group >= f->groups) {
        uint32_t groups = group + 64;
        f->ids = mem_realloc(f->ids, groups * sizeof *f->ids);
        memset(f->ids + f->groups, 0, (groups - f->groups) * sizeof *f->ids);
        f->groups = groups;
    }
    txn_put_id(&f->ids[group], id);
    timer_set(&n->timers, &f->timer, n->now + FORGET_AFTER);
    if (f->ids[group].size >= FORGET_BYTES) flush_group(n, group);
}

void txn_gc_free(struct node *n)
{
    struct txn_gc *f = n->coordinator.txn_gc;
    for (uint32_t i = 0; f && i < f->groups; i++) buf_deinit(&f->ids[i]);
    if (f) mem_free(f->ids), timer_cancel(&n->timers, &f->timer);
    mem_free(f);
    n->coordinator.txn_gc = NULL;
}
