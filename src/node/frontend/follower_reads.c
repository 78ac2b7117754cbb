#include "node/frontend/follower_reads.h"
#include "base/crash.h"
#include "node/core/settings.h"
#include "node/router/last_reply.h"
#include "node/router/window.h"

#define AHEAD_MAX 256 /* commands of a pipeline that are examined before it waits */

/* A write with an unknown outcome may be pending at the leader, where later reads wait for it. */
bool follower_reads_are_enabled(const struct client *c)
{
    const struct node *n = c->node;
    return setting_number(n, SETTING_READ_INDEX) && !n->config.redirect &&
           !n->frontend.shutdown.stopping && !c->readonly && !c->tracker && !c->follow_epoch &&
           !c->read_index.had_unknown;
}

bool follower_reads_may_wait(const struct group *g)
{
    return read_index_has_follower(g) && g->node->now >= read_rounds_of(g)->paused_until;
}

/* A tracked read must not wait, because its only invalidation could precede its reply. */
bool follower_reads_need_report(const struct client *c, const struct command *cmd,
                                const struct group *g)
{
    return command_has(cmd, CMD_READS_USES) && !c->tracker && !c->read_index.attempts &&
           read_rounds_of(g)->usage.reads;
}

/* ---- covering a pipeline ---- */

/* Returns true if the pipeline behind the current command has only reads that this node can
 * evaluate, and then starts the rounds for their groups, so that they take one round trip together.
 * Any other command would have to be forwarded after the wait, which takes a second one.
 *
 * Sets *covered_end to the end of the input that these rounds serve. The rounds of different groups
 * have no order, so in an ordered pipeline that input has only commands for the group `own`. */
static bool prepare_pipeline(struct client *c, const struct group *own, uint64_t *covered_end)
{
    bool one_group = c->order.sharded;
    const struct group *other[AHEAD_MAX];
    uint32_t others = 0;
    struct upcoming u;
    *covered_end = one_group ? window_command_end(c) : window_input_end(c);
    for (uint32_t i = 0; i < AHEAD_MAX && window_peek(c, i, &u); i++) {
        if (!u.command) return false;
        if (u.command->flags & CMD_LOCAL && u.command->flags & CMD_FAST) continue;
        if (!read_index_covers(u.command)) return false;
        const struct group *g = c->node->group_count == 1 ? own : window_group(c, &u);
        if (one_group && g != own) return true;
        if (one_group) *covered_end = u.end;
        if (g == own || (g && group_serves(g))) continue;
        if (!g || !follower_reads_may_wait(g)) return false;
        other[others++] = g;
    }
    while (others) (void)read_rounds_request(read_rounds_of(other[--others]), true);
    return true;
}

/* A split may have spread the covered commands of an ordered pipeline over several groups. */
static bool is_covered(const struct client *c)
{
    const struct client_read_index *x = &c->read_index;
    if (c->order.strict && x->covered_epoch != c->node->leader_epoch) return false;
    return window_command_end(c) <= x->covered_end;
}

/* Chooses the round for the current command and its pipeline, or decides that they all go to the
 * leader. Returns false if a round cannot be requested yet.
 *
 * An unanswered request of the connection may take effect after the instant of the round, and the
 * reads must follow it. For the same reason, any later request resets round_min. */
static bool cover_input(struct client *c, const struct group *g)
{
    struct client_read_index *x = &c->read_index;
    x->covered_end = 0;
    if (order_has_requests(&c->order) || !follower_reads_may_wait(g)) return false;
    x->round_min = prepare_pipeline(c, g, &x->covered_end) ? read_rounds_next_number(c->node) : 0;
    x->covered_epoch = c->node->leader_epoch;
    return true;
}

/* ---- one read ---- */

static bool evaluate(struct client *c, const struct command *cmd, const struct cmd_args *a,
                     struct group *g, struct group_rounds *f, const struct eval_options *o)
{
    struct node *n = c->node;
    size_t before = c->replies.buf.size;
    struct crash_note note = {.on_crash = last_reply_to_client, .ctx = c};
    if (!read_index_admits(g, &f->index, cmd, a, o->caller.db)) return false;
    crash_note_push(&note);
    struct reply out = client_reply_writer(c);
    enum eval_result result =
        replica_index_read(g, cmd, a, o, &f->index, read_rounds_usage(f), c->conn, &out);
    crash_note_pop(&note);
    if (result != EVAL_DONE) return read_rounds_retry_later(c, g, result);
    /* A read that has seen a newer write takes effect after that write. The rest of its pipeline
     * must not go back to the instant of the round. */
    if (read_index_is_exceeded(g, &f->index)) c->read_index.round_min = 0;
    n->stats.read_index_reads++;
    client_queue_reply(c, BARRIER_NONE, before);
    return true;
}

static bool try_read(struct client *c, const struct command *cmd, const struct cmd_args *a,
                     struct group *g, const struct eval_options *o)
{
    const struct client_read_index *x = &c->read_index;
    if (!read_index_has_follower(g) || order_changes_group(&c->order, g->id)) return false;
    if ((!is_covered(c) && !cover_input(c, g)) || !x->round_min) return false;
    /* The key's group may have changed during the wait, so its own round is checked each time. */
    struct group_rounds *f = read_rounds_of(g);
    if (f->succeeded < x->round_min) return read_rounds_wait(c, f, x->round_min);
    return evaluate(c, cmd, a, g, f, o);
}

bool follower_reads_serve(struct client *c, const struct command *cmd, const struct cmd_args *a,
                          struct group *g, const struct eval_options *options)
{
    bool is_taken = follower_reads_are_enabled(c) && try_read(c, cmd, a, g, options);
    c->node->stats.read_index_forwarded += c->read_index.attempts && !is_taken;
    return is_taken;
}
