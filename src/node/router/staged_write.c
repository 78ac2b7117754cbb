/* Writes data that is too large for one log entry in pieces, before its command runs. The data is a
 * long string argument (redis/encoding/string_value.h), or the new objects in a write set that was
 * computed elsewhere (redis/internal/write_set.h). Other entries, heartbeats and votes pass between
 * the pieces.
 *
 * Each piece is proposed after the previous one is applied. If other commands are running, a pause
 * of equal length follows, which leaves them half of the disk's time. Staged data is invisible
 * until the command runs. After a change of leader or group, staging starts over. */
#include "base/mem.h"
#include "node/core/node_view.h"
#include "node/replica/background.h"
#include "node/router/request.h"
#include "redis/encoding/string_value.h"
#include "redis/internal/write_set.h"
#include "redis/internal/participant.h"

struct staged_write {
    const struct node *node;
    uint32_t group, term; /* the staged data is valid only in this group and leader term */
    uint64_t position;    /* of the last piece */
    uint64_t sent_at, next_at;
    uint64_t evaluated_before; /* stats.evaluated when the last piece was proposed */
    size_t piece_bytes;
    struct staged_string staged_string;
    struct bytes effects; /* empty: a string is being staged */
    struct write_set_staging staged_effects;
};

struct bytes staged_string_arg(const struct command *cmd, const struct cmd_args *a)
{
    for (uint32_t i = cmd->first + 1u; cmd->flags & CMD_STORES && i < a->count; i++)
        if (a->v[i].size > SHARD_BATCH_MAX && a->v[i].size <= COMMAND_VALUE_MAX) return a->v[i];
    return (struct bytes){0};
}

static struct bytes large_effects(const struct request *r, const struct group *g,
                                  const struct offload_result *offloaded)
{
    struct bytes effects =
        offloaded ? offloaded->effects : txn_apply_effects(&g->locks, r->command, &r->args);
    return effects.size > g->shard->batch_max ? effects : (struct bytes){0};
}

void staged_free(struct request *r)
{
    if (r->staged) write_set_staging_deinit(&r->staged->staged_effects);
    mem_free(r->staged);
    r->staged = NULL;
}

void staged_fill_options(struct request *r, struct eval_options *o)
{
    if (r->staged && r->staged->effects.size) o->staged_effects = &r->staged->staged_effects;
    if (r->staged && r->staged->staged_string.bytes.size)
        o->staged_string = &r->staged->staged_string;
}

static bool is_written(const struct staged_write *a)
{
    return a->staged_string.written == a->staged_string.bytes.size &&
           a->staged_effects.at == a->effects.size;
}

static void write_piece(void *ctx, struct view *v)
{
    struct staged_write *a = ctx;
    if (a->effects.size) return write_set_stage(v, &a->staged_effects, a->effects, a->piece_bytes);
    node_prepare_view(a->node, 0, v); /* for the choice of the format */
    staged_string_write(v, &a->staged_string, SHARD_BATCH_MAX);
}

bool staged_write_step(struct request *r, struct group *g, const struct offload_result *offloaded)
{
    struct node *n = g->node;
    struct staged_write *a = r->staged;
    struct bytes string = staged_string_arg(r->command, &r->args), effects = {0};
    if (!string.size && r->writes) effects = large_effects(r, g, offloaded);
    if (!string.size && !effects.size) return staged_free(r), true;
    /* The command will be rejected, and its staged rows would stay until follow mode ends. */
    if (shard_is_following(g->shard) && r->caller.follow_epoch != shard_follow_epoch(g->shard))
        return staged_free(r), true;
    if (!a || a->group != g->id || a->term != g->term) {
        staged_free(r);
        a = r->staged = mem_zalloc(sizeof *a);
        *a = (struct staged_write){
            .node = n, .group = g->id, .term = g->term, .piece_bytes = g->shard->batch_max};
        a->staged_string.slot = r->slot;
    }
    /* the arguments may have been copied meanwhile */
    a->staged_string.bytes = string, a->effects = effects;
    if (is_written(a)) return true;
    if (a->position > g->shard->applied || !group_due(g, a->next_at)) return false;
    if (a->evaluated_before != n->stats.evaluated && a->next_at < a->sent_at) {
        a->next_at = n->now + (n->now - a->sent_at); /* leave the disk to other commands */
        group_schedule_tick(g, a->next_at);
        return false;
    }

    struct reply_barrier barrier;
    io_set_activity(n->io, "staging a large write", g->id);
    if (replica_write(g, &(struct leader_write){write_piece, a, .admitted = true}, &barrier) !=
        SHARD_DONE) {
        staged_free(r);
        return n->view.refused != VIEW_RETRY_LATER; /* running the command will report the error */
    }
    if (!view_wrote(&n->view)) return true;
    a->position = barrier.position;
    a->sent_at = n->now;
    a->evaluated_before = n->stats.evaluated;
    return false;
}
