#include "node/frontend/cut_read.h"
#include "base/crash.h"
#include "node/core/evaluation.h"
#include "node/replica/hot_session.h"
#include "node/replica/site.h"
#include "node/router/last_reply.h"
#include "redis/command/notify.h"
#include "shard/lookahead.h"

struct cut_run {
    struct client *client;
    const struct command *command;
    const struct cmd_args *args;
    size_t reply_at; /* in the client's buffer */
    uint64_t seed;
    uint64_t cpu_ns; /* 0 if the run was not timed */
};

/* Commands that are usually cheap save the clock reads, as at a leader. */
static void run_command(void *ctx, struct view *v)
{
    struct cut_run *run = ctx;
    struct client *c = run->client;
    struct node *n = c->node;
    struct caller who = client_caller(c);
    struct reply out = client_reply_writer(c);
    v->reply = out.out;
    v->reply_max = run->reply_at + replica_reply_max(n, run->command);
    v->delayed_dbs = 0;
    evaluation_begin(n, &who, SITE_READ_INDEX, v);
    lookahead_enable(v, false);
    v->work_max =
        slice_is_over(n) ? slice_cheap_ns(n) : replica_inline_ns_max(n, run->command, run->args);
    uint64_t began =
        run->command->flags & CMD_FAST && !hot_session_is_active(n) ? 0 : io_now(n->io);
    command_run(run->command, v, run->args, &out);
    run->cpu_ns = began ? io_now(n->io) - began : 0;
    c->replies.compute_ns += run->cpu_ns ? run->cpu_ns : v->work;
    (void)replica_reply_bytes_needed(v, run->reply_at);
}

/* Adds the uses of keys to the reports for their groups. evaluation_end counts the read in the
 * first group. */
static void share_usage(const struct cut_read *read, struct bytes uses)
{
    struct reader log = reader_of(uses);
    uint16_t slot;
    for (struct bytes entry; access_log_next(&log, &entry, &slot);) {
        uint32_t i = read->count - 1;
        while (i && !group_has_slot(read->group[i], slot)) i--;
        access_log_append(&read->usage[i]->touches, entry);
    }
    for (uint32_t i = 1; i < read->count; i++) read->usage[i]->reads++;
}

static void count_run(const struct cut_read *read, const struct cut_run *run)
{
    const struct client *c = run->client;
    struct node *n = c->node;
    share_usage(read, buf_bytes(&n->view.uses));
    evaluation_end(n, &(struct evaluated){SITE_READ_INDEX, run->command, run->args, c->db,
                                          read->group[0], read->usage[0], n->view.counts,
                                          .cpu_ns = run->cpu_ns,
                                          .reply_bytes = c->replies.buf.size - run->reply_at,
                                          .sampled = run->seed % SAMPLE_EVERY == 0});
    n->stats.read_index_reads++;
    if (!n->config.callbacks.on_evaluation) return;
    replica_report(read->group[0],
                   &(struct node_evaluation){EVALUATION_AT_CUT, run->command, run->args, c->db,
                                             &n->view, .conn = c->conn},
                   run->seed);
}

enum eval_result cut_read_evaluate(struct cut_read *read, struct client *c,
                                   const struct command *cmd, const struct cmd_args *a)
{
    struct node *n = c->node;
    struct view *v = &n->view;
    struct cut_run run = {c, cmd, a, c->replies.buf.size, prng_u64(&n->random)};
    struct shard_task task = {run_command, &run, .db = c->db, .now_ms = read->time_ms};
    struct crash_note note = {.on_crash = last_reply_to_client, .ctx = c};
    io_set_activity(n->io, cmd->name, read->group[0]->id);
    crash_note_push(&note);
    enum shard_result result =
        shard_read_cut(read->state, read->count, v, &task, run.seed, &read->missed);
    crash_note_pop(&note);
    replica_charge_slice(n, cmd, v);
    if (result == SHARD_DONE && !view_wrote(v) && !v->messages.size) {
        count_run(read, &run);
        client_queue_reply(c, BARRIER_NONE, run.reply_at);
        return EVAL_DONE;
    }
    buf_truncate(&c->replies.buf, run.reply_at);
    if (result == SHARD_MISS) return EVAL_CACHE_MISS;
    if (result == SHARD_FAILED) (void)rebuild_on_read_error(read->group[read->missed]);
    return v->refused == VIEW_LONG_RUNNING ? EVAL_LONG_RUNNING : EVAL_RETRY_LATER;
}
