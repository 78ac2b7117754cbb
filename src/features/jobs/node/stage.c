/* Stages a reduce attempt's output: stores it piece by piece as rows in the meta group (group 0).
 * If the attempt wins, the job publishes those rows as its result. Each write is retried until it
 * succeeds, unless the meta group has no space: the attempt then fails, so that the job ends and
 * frees the space that it took. The attempt is discarded if its epoch is outdated. */
#include "features/jobs/node/task.h"
#include "base/array.h"
#include "features/jobs/node/internal.h"

static void on_stage_reply(void *ctx, struct parsed_reply got)
{
    struct task_attempt *a = ctx;
    if (a->state != TASK_STAGING) return;
    a->stage_in_flight = false;
    if (failure_code(got.failure) != ERROR_OOM) a->had_space_at = a->node->now;
    if (a->node->now - a->had_space_at > TASK_NO_SPACE_TIMEOUT) {
        attempt_fail(a, JOB_REPORT_FAILED, "group 0 cannot store the result: %.*s",
                     (int)got.bytes.size, (const char *)got.bytes.data);
    } else if (got.type != REPLY_TYPE_INTEGER) {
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
    struct bytes arg[] = {BYTES("STAGE"),
                          number(&numbers, a->id),
                          number(&numbers, a->task),
                          number(&numbers, a->epoch),
                          number(&numbers, a->number),
                          number(&numbers, a->piece),
                          buf_bytes(&a->step.pairs)};
    a->stage_in_flight = true;
    a->retry_at = UINT64_MAX;
    jobs_call(a->node, "synod|job", arg, COUNT_OF(arg), on_stage_reply, a);
}
