/* Fetches the input of a reduce attempt: its partition of every map task's output, from a few maps
 * at a time. Pieces can be lost or duplicated, so each is requested by offset and requested again
 * after a timeout. */
#include "features/jobs/node/task.h"
#include "base/assert.h"
#include "node/core/rtt.h"

static uint32_t partition_of(const struct task_attempt *a)
{
    return a->task - a->maps;
}

static void request_piece(struct task_attempt *a, struct fetch *f)
{
    struct job_msg m = {.type = JOB_MSG_FETCH,
                        .job = a->id,
                        .epoch = f->input.attempt.epoch,
                        .task = f->map,
                        .number = f->input.attempt.number,
                        .partition = partition_of(a),
                        .offset = f->offset};
    f->in_flight = true;
    f->sent_at = a->node->now;
    (void)job_send(a->node, f->input.node, &m);
}

static void lost(struct task_attempt *a, const struct fetch *f)
{
    a->lost = f->map;
    a->winner = f->input.attempt;
    attempt_end(a, JOB_REPORT_LOST);
}

/* Each reduce starts at a different map, so that the reduces do not all fetch from the same node at
 * once. */
static void open_next(struct task_attempt *a, struct fetch *f)
{
    struct node *n = a->node;
    uint32_t map = (a->next_map++ + partition_of(a)) % a->maps;
    *f = (struct fetch){.open = true, .map = map, .last_message_at = n->now};
    f->input = job_input_get(buf_bytes(&a->inputs), map);
    if (f->input.node != n->identity.node) {
        request_piece(a, f);
        return;
    }
    struct task_attempt *from =
        attempt_find(n, a->id, f->input.attempt.epoch, map, f->input.attempt.number);
    if (from && from->step.output && from->state == TASK_ENDED)
        f->local = job_output_retain(from->step.output);
    else
        lost(a, f);
}

static void close_one(struct fetch *f)
{
    job_output_release(f->local);
    buf_deinit(&f->arrived);
    buf_deinit(&f->taken);
    *f = (struct fetch){0};
}

void fetch_free(struct task_attempt *a)
{
    for (uint32_t i = 0; i < a->fetch_count; i++) close_one(&a->fetch[i]);
}

/* Hands the received piece to the next step, and requests the following piece. */
static void take(struct task_attempt *a, struct fetch *f)
{
    if (!f->has_arrived) return;
    buf_append_bytes(&f->taken, buf_bytes(&f->arrived));
    f->offset += f->arrived.size;
    f->complete = f->last;
    buf_clear(&f->arrived);
    f->has_arrived = false;
    if (!f->last) request_piece(a, f);
}

void fetch_advance(struct task_attempt *a)
{
    ASSERT(!a->working);
    bool open = false;
    if (!a->fetch_count) {
        bool wide = node_cluster_allowance(a->node) && !node_is_small(a->node);
        a->fetch_count = wide ? TASK_FETCHES_DISTANT : TASK_FETCHES;
    }
    for (uint32_t i = 0; i < a->fetch_count && !a->ending && a->state == TASK_RUNNING; i++) {
        struct fetch *f = &a->fetch[i];
        if (f->fed) close_one(f);
        bool may_open = i < TASK_FETCHES || a->inputs_are_small;
        if (may_open && !f->open && a->next_map < a->maps) open_next(a, f);
        if (f->open) take(a, f);
        a->step.more |= f->open && (f->local || f->complete || f->taken.size > f->partial_bytes);
        open |= f->open;
    }
    a->step.no_more_maps = !open && a->next_map == a->maps;
}

void fetch_on_piece(struct task_attempt *a, uint16_t from, const struct job_msg *m)
{
    for (uint32_t i = 0; i < a->fetch_count; i++) {
        struct fetch *f = &a->fetch[i];
        const struct job_attempt *winner = &f->input.attempt;
        bool same = f->open && f->in_flight && f->input.node == from && f->map == m->task &&
                    winner->epoch == m->epoch && winner->number == m->number &&
                    partition_of(a) == m->partition && f->offset == m->offset;
        if (!same) continue;
        bool gone = m->status == JOB_PIECE_LOST;
        if (gone) {
            lost(a, f);
            return;
        }
        f->in_flight = false;
        f->last_message_at = a->node->now;
        f->has_arrived = true;
        f->last = m->status == JOB_PIECE_END || gone;
        a->inputs_are_small = f->last && !f->offset;
        buf_append_bytes(&f->arrived, m->piece);
        attempt_next(a);
        return;
    }
}

void fetch_tick(struct task_attempt *a)
{
    uint64_t now = a->node->now;
    for (uint32_t i = 0; i < a->fetch_count && !a->ending && a->state == TASK_RUNNING; i++) {
        struct fetch *f = &a->fetch[i];
        if (!f->open || !f->in_flight || now - f->sent_at < TASK_FETCH_RETRY) continue;
        /* The map's node is unreachable, so the owner must run the map again elsewhere. */
        if (!node_is_reachable(a->node, f->input.node))
            lost(a, f);
        else if (now - f->last_message_at < TASK_FETCH_TIMEOUT)
            request_piece(a, f);
        else
            attempt_fail(a, JOB_REPORT_FAILED,
                         "cannot reach node %u, which has the output of map %u; check the network "
                         "between the nodes",
                         f->input.node, f->map);
    }
}
