/* Stages a reduce attempt's output: stores it piece by piece as rows in the meta group (group 0).
 * If the attempt wins, the job publishes those rows as its result. Each write is retried until it
 * succeeds. The attempt is discarded if the meta group rejects its epoch as outdated. */
#include "node/features/jobs/task.h"
#include "node/coordinator/coordinator.h"
#include "base/mem.h"

/* A staging write in flight. It refers to the attempt by id, because the attempt may be freed
 * before the reply arrives. */
struct staging {
    struct node *node;
    uint64_t job, epoch;
    uint32_t task, number, piece;
};

static void handle_stage_reply(struct task_attempt *a, struct parsed_reply got)
{
    a->stage_in_flight = false;
    if (got.type != REPLY_TYPE_INTEGER) {
        a->retry_at = a->node->now + TASK_RETRY_DELAY;
    } else if (!got.number) {
        attempt_make_tombstone(a);
    } else {
        a->piece++;
        a->step.staged += a->step.pairs.size;
        a->bytes = a->step.staged;
        buf_clear(&a->step.pairs);
        attempt_step(a, attempt_read_staged);
    }
}

static void on_stage_reply(void *ctx, struct parsed_reply got)
{
    struct staging s = *(struct staging *)ctx;
    mem_free(ctx);
    if (s.node->lifecycle.dead) return;
    struct task_attempt *a = attempt_find(s.node, s.job, s.epoch, s.task, s.number);
    if (a && a->state == TASK_STAGING && a->stage_in_flight && a->piece == s.piece)
        handle_stage_reply(a, got);
}

static struct bytes number(struct buf *out, uint64_t v)
{
    buf_u64(out, v);
    return bytes_of(out->data + out->size - 8, 8);
}

void stage_next(struct task_attempt *a)
{
    uint8_t storage[5 * 8];
    struct buf numbers = {.data = storage, .capacity = sizeof storage};
    if (!a->step.pairs.size) {
        attempt_end(a, JOB_REPORT_DONE);
        return;
    }
    struct staging *s = mem_alloc(sizeof *s);
    *s = (struct staging){a->node, a->id, a->epoch, a->task, a->number, a->piece};
    struct bytes arg[] = {BYTES("STAGE"),
                          number(&numbers, a->id),
                          number(&numbers, a->task),
                          number(&numbers, a->epoch),
                          number(&numbers, a->number),
                          number(&numbers, a->piece),
                          buf_bytes(&a->step.pairs)};
    a->stage_in_flight = true;
    a->retry_at = UINT64_MAX;
    router_send(a->node, 0,
                &(struct router_command){.name = "synod|job",
                                         .arg = arg,
                                         .count = sizeof arg / sizeof *arg,
                                         .done = on_stage_reply,
                                         .ctx = s});
}
