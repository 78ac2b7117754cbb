/* An evaluation that takes long is done on another thread. Its rows are the transaction's own, and
 * its keys are locked; meanwhile the transaction stands still: if it is to be given up, that is
 * done afterwards. So it does while it waits for a slice. */
#include "base/mem.h"
#include "node/coordinator/txn_coordinator.h"

struct txn_away {
    struct budget_work job;
    struct slice_waiter slice;
    struct transaction *t;
    struct users *users; /* held */
    struct view own;     /* unless it is an open one, which has a view */
};

static struct view *view_of(struct txn_away *a)
{
    return a->t->view ? a->t->view : &a->own;
}

/* More keys are for the reactor to ask for. */
static bool touch(void *ctx, struct view *v, struct bytes key, bool writes)
{
    const struct item *item = transaction_item_of(ctx, key);
    if (!item || item->mode < (writes ? LOCK_EXCLUSIVE : LOCK_SHARED)) v->refused = VIEW_LOCKED;
    return !v->refused;
}

static void run(void *ctx)
{
    struct txn_away *a = ctx;
    transaction_run(a->t, view_of(a));
}

static void away_end(struct txn_away *a)
{
    if (a->slice.go) list_remove(&a->slice.link);
    view_deinit(&a->own);
    users_release(a->users);
    mem_free(a);
}

static void done(void *ctx)
{
    struct txn_away *a = ctx;
    struct transaction *t = a->t;
    node_begin(t->node);
    io_doing(t->node->io, t->r->command->name, UINT32_MAX);
    t->away = NULL;
    if (t->given_up)
        transaction_event(t, TXN_EV_GIVE_UP, 0);
    else if (a->job.starved)
        transaction_refuse_with(t, TEXT_MEMORY);
    else
        transaction_ran_away(t, view_of(a));
    away_end(a);
    transaction_end_if_over(t);
}

void transaction_go_away(struct transaction *t)
{
    struct txn_away *a = t->away = mem_zalloc(sizeof *a);
    *a = (struct txn_away){.job.locks = true, .t = t};
    struct view *v = view_of(a);
    transaction_equip(t, v);
    a->users = seat_equip_away(t->node, t->r->ticket, v);
    v->touch = touch;
    a->job.work = (struct io_work){.run = run, .done = done, .ctx = a, .asked = true};
    t->node->stats.away++;
    budget_work(t->node, &a->job);
}

static void slice_came(struct slice_waiter *w)
{
    struct transaction *t = LIST_OF(w, struct txn_away, slice)->t;
    away_end(t->away);
    t->away = NULL;
    t->given_up ? transaction_event(t, TXN_EV_GIVE_UP, 0) : transaction_evaluate(t);
    transaction_end_if_over(t);
}

void transaction_give_way(struct transaction *t)
{
    struct txn_away *a = t->away = mem_zalloc(sizeof *a);
    *a = (struct txn_away){.slice.go = slice_came, .t = t};
    slice_wait(t->node, &a->slice);
}

void transaction_away_free(struct transaction *t)
{
    if (t->away) away_end(t->away);
}
