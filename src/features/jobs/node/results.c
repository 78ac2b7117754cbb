/* Sends job-related requests, most of them to the meta group (group 0). */
#include "base/array.h"
#include "base/mem.h"
#include "features/jobs/node/internal.h"
#include "node/coordinator/coordinator.h"
#include "redis/command/scan.h"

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
    SCOPED_BUF text = {0};
    uint32_t count = 1;
    for (uint32_t i = 0; i < numbers; i++) buf_u64(&text, number[i]);
    for (uint32_t i = 0; i < numbers; i++) arg[count++] = bytes_of(text.data + (size_t)8 * i, 8);
    if (last.data) arg[count++] = last;
    jobs_call(n, name, arg, count, done, ctx);
}

struct request *jobs_request(struct node *n, const char *name, router_done_fn *done, void *ctx)
{
    return router_new_local(n, &(struct router_command){name, .done = on_meta_reply,
                                                        .ctx = meta_call_new(n, done, ctx)});
}

void jobs_publish(struct node *n, uint8_t db, const struct cmd_args *a, router_done_fn *done,
                  void *ctx)
{
    txn_run(n, &(struct router_command){"synod|job-publish", a->v, a->count, on_meta_reply,
                                        meta_call_new(n, done, ctx), .db = db, .unordered = true});
}

void jobs_scan(struct node *n, uint8_t db, uint64_t cursor, struct bytes pattern,
               router_done_fn *done, void *ctx)
{
    char text[REPLY_I64_MAX];
    struct bytes arg[] = {bytes_of(text, reply_format_i64(text, (int64_t)cursor)), BYTES("MATCH"),
                          pattern, BYTES("COUNT"), BYTES("10000")};
    (void)router_send_to_slot(n, (uint16_t)(cursor >> SCAN_HASH_BITS),
                              &(struct router_command){"scan", arg, COUNT_OF(arg), on_meta_reply,
                                                       meta_call_new(n, done, ctx), .db = db,
                                                       .unordered = true});
}

void jobs_cancel_calls(struct node *n, const void *ctx)
{
    LIST_FOR_EACH (struct meta_call, e, &jobs_of(n)->meta_calls, link)
        if (e->ctx == ctx) e->done = NULL;
}

void jobs_meta_calls_free(struct node *n)
{
    struct list *l;
    while ((l = list_pop(&jobs_of(n)->meta_calls))) mem_free(LIST_OF(l, struct meta_call, link));
}
