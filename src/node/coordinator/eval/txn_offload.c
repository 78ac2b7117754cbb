/* Runs a long evaluation on a worker thread. This is safe because the transaction owns its rows and
 * its keys are locked. The state machine is paused meanwhile, so an abort first stops the
 * evaluation. The same applies while the transaction waits for a time slice. */
#include "base/mem.h"
#include "node/coordinator/commit/txn_commit.h"
#include "node/coordinator/commit/txn_plan.h"
#include "node/coordinator/eval/txn_eval.h"

struct txn_offload {
    struct budget_work job;
    struct slice_waiter slice;
    void (*resume)(struct transaction *t); /* when the time slice has come */
    struct transaction *t;
    struct users *users; /* a counted reference */
    struct view own;     /* unused by an interactive transaction, which has its own view */
};

static struct view *view_of(struct txn_offload *a)
{
    return a->t->view ? a->t->view : &a->own;
}

/* Only the event loop can request more locks, so an unlocked key ends the evaluation. */
static bool touch(void *ctx, struct view *v, struct bytes key, bool writes)
{
    const struct txn_lock_item *item = transaction_item_of(ctx, v->db, key);
    if (!item || item->mode < (writes ? LOCK_EXCLUSIVE : LOCK_SHARED)) v->refused = VIEW_LOCKED;
    return !v->refused;
}

static void run(void *ctx)
{
    struct txn_offload *a = ctx;
    transaction_run(a->t, view_of(a), &a->t->reply);
}

static void txn_offload_free(struct txn_offload *a)
{
    if (a->slice.resume) list_remove(&a->slice.link);
    view_deinit(&a->own);
    users_release(a->users);
    mem_free(a);
}

static void done(void *ctx)
{
    struct txn_offload *a = ctx;
    struct transaction *t = a->t;
    node_begin_event(t->node);
    io_set_activity(t->node->io, t->r->command->name, UINT32_MAX);
    t->eval.offload = NULL;
    t->suspended = false;
    view_of(a)->reservation = (struct view_reservation){0}; /* the view may outlive the task */
    t->r->charge.compute_ns += a->job.cpu_ns;
    if (t->abort_pending)
        transaction_event(t, TXN_EV_GIVE_UP, 0);
    else if (a->job.over_budget)
        txn_eval_reject(t, FAILURE_MEMORY_BUDGET);
    else
        transaction_offload_done(t, view_of(a));
    txn_offload_free(a);
    transaction_free_if_over(t);
}

static bool is_unwanted(const void *ctx)
{
    return ((const struct txn_offload *)ctx)->t->abort_pending;
}

void transaction_offload(struct transaction *t)
{
    struct txn_offload *a = t->eval.offload = mem_zalloc(sizeof *a);
    *a = (struct txn_offload){
        .job = {.holds_locks = true, .user_id = t->r->caller.user_id, .is_unwanted = is_unwanted},
        .t = t};
    t->suspended = true;
    struct view *v = view_of(a);
    transaction_prepare_view(t, SITE_COORDINATOR_THREAD, v);
    a->users = evaluation_retain_users(t->node);
    v->touch = touch;
    a->job.work = (struct io_work){.run = run, .done = done, .ctx = a, .client_waiting = true};
    t->node->stats.offloaded++;
    budget_work_watch(&a->job, v);
    budget_work_submit(t->node, &a->job);
}

static void on_time_slice(struct slice_waiter *w)
{
    struct transaction *t = LIST_OF(w, struct txn_offload, slice)->t;
    void (*resume)(struct transaction *) = t->eval.offload->resume;
    txn_offload_free(t->eval.offload);
    t->eval.offload = NULL;
    t->suspended = false;
    t->abort_pending ? transaction_event(t, TXN_EV_GIVE_UP, 0) : resume(t);
    transaction_free_if_over(t);
}

void transaction_yield(struct transaction *t, void (*resume)(struct transaction *t))
{
    struct txn_offload *a = t->eval.offload = mem_zalloc(sizeof *a);
    *a = (struct txn_offload){.slice.resume = on_time_slice, .resume = resume, .t = t};
    t->suspended = true;
    slice_wait(t->node, &a->slice);
}

void transaction_offload_free(struct transaction *t)
{
    if (t->eval.offload) txn_offload_free(t->eval.offload);
}
