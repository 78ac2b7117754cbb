/* Sends job-related requests to the meta group (group 0), and uses them to collect the output that
 * the winning reduce attempts staged there. */
#include "base/mem.h"
#include "node/features/jobs/internal.h"
#include "node/coordinator/coordinator.h"

/* ---- requests to the meta group ---- */

struct meta_call {
    struct list link; /* Link in jobs->meta_calls. */
    struct node *node;
    router_done_fn *done; /* NULL if the callback was cancelled. */
    void *ctx;
};

static void on_meta_reply(void *ctx, struct parsed_reply got)
{
    struct meta_call *e = ctx;
    router_done_fn *done = e->done;
    void *to = e->ctx;
    bool dead = e->node->lifecycle.dead;
    list_remove(&e->link);
    mem_free(e);
    if (done && !dead) done(to, got);
}

static struct meta_call *meta_call_new(struct node *n, router_done_fn *done, void *ctx)
{
    struct meta_call *e = mem_zalloc(sizeof *e);
    e->node = n;
    e->done = done;
    e->ctx = ctx;
    list_push(&jobs_of(n)->meta_calls, &e->link);
    return e;
}

void jobs_call(struct node *n, const char *name, const struct bytes *arg, uint32_t count,
               router_done_fn *done, void *ctx)
{
    /* Unordered, because a job must not wait while another job publishes. */
    router_send(n, 0,
                &(struct router_command){name, arg, count, on_meta_reply,
                                         meta_call_new(n, done, ctx), .unordered = true});
}

#define NUMBERS_MAX 6

void jobs_call_numbers(struct node *n, const char *name, const char *word, const uint64_t *number,
                       uint32_t numbers, struct bytes last, router_done_fn *done, void *ctx)
{
    struct bytes arg[NUMBERS_MAX + 2] = {bytes_str(word)};
    struct buf text = {0};
    uint32_t count = 1;
    for (uint32_t i = 0; i < numbers; i++) buf_u64(&text, number[i]);
    for (uint32_t i = 0; i < numbers; i++) arg[count++] = bytes_of(text.data + (size_t)8 * i, 8);
    if (last.data) arg[count++] = last;
    jobs_call(n, name, arg, count, done, ctx);
    buf_deinit(&text);
}

struct request *jobs_request(struct node *n, const char *name, router_done_fn *done, void *ctx)
{
    return router_new_local(n, &(struct router_command){name, .done = on_meta_reply,
                                                        .ctx = meta_call_new(n, done, ctx)});
}

void jobs_publish(struct node *n, const struct cmd_args *a, router_done_fn *done, void *ctx)
{
    txn_run(n, &(struct router_command){"synod|job-publish", a->v, a->count, on_meta_reply,
                                        meta_call_new(n, done, ctx), .unordered = true});
}

void jobs_cancel_calls(struct node *n, const void *ctx)
{
    for (struct list *l = jobs_of(n)->meta_calls.next; l != &jobs_of(n)->meta_calls; l = l->next) {
        struct meta_call *e = LIST_OF(l, struct meta_call, link);
        if (e->ctx == ctx) e->done = NULL;
    }
}

void jobs_meta_calls_free(struct node *n)
{
    struct list *l;
    while ((l = list_pop(&jobs_of(n)->meta_calls))) mem_free(LIST_OF(l, struct meta_call, link));
}

/* ---- collecting results ---- */

struct gather {
    struct node *node;
    uint64_t job;
    struct gather_winner *winner;
    uint32_t count, at;
    uint64_t piece;
    size_t bytes_max;
    struct buf pairs;
    gather_done *done;
    void *ctx;
};

void gather_cancel(struct gather *g)
{
    jobs_cancel_calls(g->node, g);
    buf_deinit(&g->pairs);
    mem_free(g->winner);
    mem_free(g);
}

static void gather_end(struct gather *g, const char *error)
{
    gather_done *done = g->done;
    void *ctx = g->ctx;
    struct buf pairs = g->pairs;
    g->pairs = (struct buf){0};
    gather_cancel(g);
    done(ctx, &pairs, error);
    buf_deinit(&pairs);
}

static void on_piece(void *ctx, struct parsed_reply got);

static void gather_request_piece(struct gather *g)
{
    const struct gather_winner *w = &g->winner[g->at];
    jobs_call_numbers(g->node, "synod|job-read", "STAGED",
                      (uint64_t[]){g->job, w->task, w->attempt.epoch, w->attempt.number, g->piece},
                      5, (struct bytes){0}, on_piece, g);
}

static void on_piece(void *ctx, struct parsed_reply got)
{
    struct gather *g = ctx;
    if (got.type == REPLY_TYPE_STRING && !budget_available(g->node))
        return gather_end(g, ERR_MEMORY_BUDGET);
    if (got.type == REPLY_TYPE_STRING) {
        buf_append_bytes(&g->pairs, got.bytes);
        g->piece++;
    } else if (got.type == REPLY_TYPE_NIL) {
        g->at++;
        g->piece = 0;
    } else {
        gather_end(
            g,
            "TRYAGAIN cannot read the job's result from group 0 at the moment; retry the command");
        return;
    }
    if (g->pairs.size > g->bytes_max)
        gather_end(g,
                   "ERR the job's result exceeds the limit of 64 MiB; change the job to emit less");
    else if (g->at == g->count)
        gather_end(g, NULL);
    else
        gather_request_piece(g);
}

struct gather *gather_begin(struct node *n, uint64_t job, const struct gather_winner *winner,
                            uint32_t count, size_t bytes_max, gather_done *done, void *ctx)
{
    struct gather *g = mem_zalloc(sizeof *g);
    *g = (struct gather){.node = n,
                         .job = job,
                         .winner = mem_dup(winner, count * sizeof *winner),
                         .count = count,
                         .bytes_max = bytes_max,
                         .done = done,
                         .ctx = ctx};
    gather_request_piece(g);
    return g;
}

bool gather_next(struct reader *pairs, struct gather_pair *out)
{
    *out = (struct gather_pair){.key = reader_blob(pairs)};
    struct bytes value = reader_blob(pairs);
    if (pairs->bad || !task_value_get(value, &out->value)) return false;
    if (out->value.kind == TASK_ROW) out->note = out->value.bytes.size && out->value.bytes.data[0];
    return true;
}
