#include "node/frontend/cut_read.h"
#include "base/crash.h"
#include "base/mem.h"
#include "node/core/evaluation.h"
#include "node/frontend/follower_reads.h"
#include "node/replica/hot_session.h"
#include "node/replica/site.h"
#include "node/router/last_reply.h"
#include "node/router/window.h"
#include "redis/command/notify.h"
#include "shard/lookahead.h"

#define READ_CUT_GROUPS_MAX 64
#define CUT_ARGS_MAX        4096 /* of a pipeline; the next commands get another cut */
#define CUT_SAME_MAX        8 /* a pipeline that begins with more reads of one group gets no cut */
#define CUT_FAILURES_MAX    6 /* a client that always fails tries once in 2^6 times */

/* ---- evaluating one read ---- */

/* The groups of one command's keys. */
struct cut_read {
    uint32_t count; /* at least 1 */
    struct group *group[READ_CUT_GROUPS_MAX];
    struct shard_cut state[READ_CUT_GROUPS_MAX];
    struct read_usage *usage[READ_CUT_GROUPS_MAX];
    int64_t time_ms; /* the latest time of their indexes */
    uint32_t missed; /* after EVAL_CACHE_MISS: the index of the group that lacks the row */
};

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

/* Fails if a row may have changed since the cut. Queues the reply if the result is EVAL_DONE. */
static enum eval_result evaluate(struct cut_read *read, struct client *c, const struct command *cmd,
                                 const struct cmd_args *a)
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

/* ---- taking a cut ---- */

struct cut_plan {
    struct node *node;
    bool possible;
    uint64_t end; /* of its last command, among the bytes of the connection */
    uint32_t count;
    const struct group *group[READ_CUT_GROUPS_MAX];
};

static void plan_key(void *ctx, struct bytes key)
{
    struct cut_plan *p = ctx;
    const struct group *g = group_at_slot(p->node, node_slot(p->node, key));
    for (uint32_t i = 0; i < p->count; i++)
        if (p->group[i] == g) return;
    p->possible &= p->count < READ_CUT_GROUPS_MAX && read_index_can_cut(g) &&
                   p->node->now >= read_rounds_of(g)->paused_until;
    if (p->possible) p->group[p->count++] = g;
}

/* Lists the groups of a read and of the pipeline behind it. Returns false unless that has only
 * reads, because a batch is faster than a cut and then a batch. */
static bool plan_cut(struct cut_plan *p, const struct client *c, const struct command *cmd,
                     const struct cmd_args *a)
{
    struct upcoming u = {cmd, *a, window_command_end(c)};
    uint32_t commands = 0, args = 0;
    do {
        if (!u.command || u.args.count > CUT_ARGS_MAX || (p->count == 1 && commands > CUT_SAME_MAX))
            return false;
        if (u.command->kind != CMD_IS_ECHO &&
            !(read_index_covers(u.command) && command_keys(u.command, &u.args, plan_key, p) &&
              p->possible))
            return false;
        args += u.args.count;
        p->end = u.end;
    } while (args < CUT_ARGS_MAX && window_peek(c, commands++, &u));
    return p->count > 1;
}

/* During a snapshot's freeze, a replica may have writes that clients must not see yet. A leader
 * withholds its answers meanwhile, so an index from after the latest SNAP entry proves that the
 * freeze has ended. */
static bool is_thawed(const struct group *g, const struct group_rounds *f)
{
    return f->succeeded && read_index_is_current(g, f->index.applied);
}

/* Returns true if the client now waits for the rounds of a new cut. */
static bool begin_cut(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct client_read_index *x = &c->read_index;
    struct cut_plan p = {c->node, .possible = true};
    if (!plan_cut(&p, c, cmd, a)) return false;
    struct read_cut *cut = x->cut = mem_alloc(sizeof *cut + p.count * sizeof *cut->part);
    *cut = (struct read_cut){p.end, p.count};
    for (uint32_t i = 0; i < p.count; i++) {
        struct group_rounds *f = read_rounds_of(p.group[i]);
        cut->part[i] = (struct cut_part){f, p.group[i]->id, p.group[i]->shard->applied};
        p.possible &= read_rounds_request(f, false) && is_thawed(p.group[i], f);
    }
    x->round_min = read_rounds_next_number(c->node);
    x->covered_end = 0;
    if (p.possible)
        read_rounds_wait_for_cut(c);
    else
        cut_read_end(c);
    return p.possible;
}

void cut_read_end(struct client *c)
{
    mem_free(c->read_index.cut);
    c->read_index.cut = NULL;
}

/* ---- reading at a cut ---- */

/* Adds a group to the read. Returns false if the cut has no validated position for it. */
static bool add_group(struct cut_read *read, const struct client_read_index *x, struct group *g)
{
    const struct cut_part *part = x->cut->part, *end = part + x->cut->count;
    while (part < end && part->group != g->id) part++;
    struct group_rounds *f = read_rounds_of(g);
    if (part == end || !read_index_can_cut(g) || !read_index_is_current(g, part->position))
        return false;
    if (f->succeeded < x->round_min) return false;
    /* A replica that is reopened applies its log again. */
    if (g->shard->applied < f->index.position || g->shard->applied < part->position) return false;
    if (read->time_ms < f->index.time_ms) read->time_ms = f->index.time_ms;
    read->group[read->count] = g;
    read->usage[read->count] = read_rounds_usage(f);
    read->state[read->count++] = (struct shard_cut){g->shard, part->position};
    return true;
}

struct cut_keys {
    struct client *client;
    struct cut_read *read;
    bool admitted;
};

static void admit_key(void *ctx, struct bytes key)
{
    struct cut_keys *k = ctx;
    struct client *c = k->client;
    struct group *g = group_at_slot(c->node, node_slot(c->node, key));
    uint32_t i = 0;
    while (i < k->read->count && k->read->group[i] != g) i++;
    k->admitted = k->admitted && (i < k->read->count || add_group(k->read, &c->read_index, g)) &&
                  read_index_admits_key(g, &read_rounds_of(g)->index, c->db, key);
}

/* Returns true if the reply is queued, or if the client will try again. */
static bool read_at_cut(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct cut_read read; /* too large to be cleared for each GET */
    read.count = 0;
    read.time_ms = 0;
    struct cut_keys keys = {c, &read, c->read_index.round_min != 0};
    if (!command_keys(cmd, a, admit_key, &keys) || !keys.admitted || !read.count) return false;
    enum eval_result result = evaluate(&read, c, cmd, a);
    return result == EVAL_DONE ||
           read_rounds_retry_later(c, read.group[result == EVAL_CACHE_MISS ? read.missed : 0],
                                   result);
}

/* A client whose keys keep changing backs off, because each failure costs it a round trip. */
static bool continue_cut(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct client_read_index *x = &c->read_index;
    bool served = follower_reads_are_enabled(c) && read_at_cut(c, cmd, a);
    if (served && (x->repeats || window_command_end(c) < x->cut->end)) return true;
    cut_read_end(c);
    if (served) {
        if (x->cut_failures) x->cut_failures--;
    } else {
        x->cut_skips = (uint8_t)((1u << x->cut_failures) - 1);
        if (x->cut_failures < CUT_FAILURES_MAX) x->cut_failures++;
        c->node->stats.read_index_forwarded++;
    }
    return served;
}

/* ---- the client's current command ---- */

/* A read must follow the earlier commands of its connection, so those must have their replies. */
static bool may_read_at_cut(const struct client *c, const struct command *cmd)
{
    return c->node->group_count > 1 && read_index_covers(cmd) &&
           follower_reads_may_repeat(c, cmd) && order_is_settled(&c->order);
}

/* A read that arrived after the cut must not take effect at its instant. */
void cut_read_advance(struct client *c, const struct command *cmd)
{
    bool has_arrived = window_command_end(c) <= c->read_index.cut->end;
    if (!has_arrived || !may_read_at_cut(c, cmd)) cut_read_end(c);
}

bool cut_read_fits(const struct client *c, const struct command *cmd, const struct group *g)
{
    const struct client_read_index *x = &c->read_index;
    if (x->cut) return true;
    bool may_span =
        !g || (window_has_more(c) && c->order.sharded && window_command_end(c) > x->covered_end);
    return may_span && !x->attempts && may_read_at_cut(c, cmd) && follower_reads_are_enabled(c);
}

bool cut_read_serve(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct client_read_index *x = &c->read_index;
    if (x->cut) return continue_cut(c, cmd, a);
    if (!x->cut_skips) return begin_cut(c, cmd, a);
    x->cut_skips--;
    return false;
}
