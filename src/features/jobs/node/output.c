/* Serves map output to reduce attempts on other nodes, replying to each FETCH with a PIECE. Output
 * in a file is read on a batch thread, so that the event loop does not block. */
#include "features/jobs/node/task.h"
#include "base/mem.h"

struct sending_output {
    struct list link; /* Link in tasks->sends. */
    struct node *node;
    struct job_output *output;
    struct io_work work;
    uint16_t to;
    struct job_msg m; /* The PIECE reply, still without its data. */
    struct buf piece;
    bool good;
};

static struct job_msg piece_of(const struct job_msg *fetch)
{
    return (struct job_msg){.type = JOB_MSG_PIECE,
                            .job = fetch->job,
                            .epoch = fetch->epoch,
                            .task = fetch->task,
                            .number = fetch->number,
                            .partition = fetch->partition,
                            .offset = fetch->offset};
}

static void read_piece(void *ctx)
{
    struct sending_output *s = ctx;
    bool end = false;
    s->good =
        job_output_read(s->output, s->m.partition, s->m.offset, JOB_PIECE_BYTES, &s->piece, &end);
    s->m.status = !s->good ? JOB_PIECE_LOST : end ? JOB_PIECE_END : JOB_PIECE_MORE;
}

static void sending_free(struct sending_output *s)
{
    list_remove(&s->link);
    tasks_of(s->node)->send_count--;
    job_output_release(s->output);
    buf_deinit(&s->piece);
    mem_free(s);
}

static void piece_read(void *ctx)
{
    struct sending_output *s = ctx;
    node_begin_event(s->node);
    if (s->good) s->m.piece = buf_bytes(&s->piece);
    (void)job_send(s->node, s->to, &s->m);
    sending_free(s);
}

static void send_piece(struct node *n, uint16_t to, struct job_output *o, const struct job_msg *m)
{
    struct tasks *t = tasks_of(n);
    if (t->send_count >= TASK_SENDS_MAX) return; /* The requester will retry. */
    struct sending_output *s = mem_zalloc(sizeof *s);
    *s = (struct sending_output){
        .node = n, .output = job_output_retain(o), .to = to, .m = piece_of(m)};
    list_push(&t->sends, &s->link);
    t->send_count++;
    if (job_output_in_memory(o)) {
        read_piece(s);
        piece_read(s);
    } else {
        s->work = (struct io_work){.run = read_piece, .done = piece_read, .ctx = s, .batch = true};
        io_work(n->io, &s->work);
    }
}

void output_on_fetch(struct node *n, uint16_t from, const struct job_msg *m)
{
    struct task_attempt *a = attempt_find(n, m->job, m->epoch, m->task, m->number);
    /* The attempt has not finished, so no reduce can have been given it as input. */
    if (a && a->state < TASK_ENDED) return;
    if (a && a->step.output && !attempt_is_reduce(a) && m->partition < a->reduces) {
        send_piece(n, from, a->step.output, m);
        return;
    }
    struct job_msg gone = piece_of(m);
    gone.status = JOB_PIECE_LOST;
    (void)job_send(n, from, &gone);
}

void outputs_free(struct node *n)
{
    struct tasks *t = tasks_of(n);
    while (!list_empty(&t->sends))
        sending_free(LIST_OF(t->sends.next, struct sending_output, link));
}
