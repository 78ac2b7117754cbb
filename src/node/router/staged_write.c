/* What is too large for one entry of the log goes there piece by piece, ahead of its command: a
 * long string that is its argument (redis/encoding/string_value.h), or the new objects among effects that were
 * made elsewhere (redis/internal/write_set.h). Others' entries, heartbeats and votes pass between. One piece at a
 * time, the next once the last is applied and, where others are served too, as long again after
 * that: they have half of the disk.
 *
 * Whatever becomes of the request until its command runs, nothing has happened that anybody sees;
 * after another leadership, or elsewhere, it begins again. */
#include "base/mem.h"
#include "node/router/request.h"
#include "redis/encoding/string_value.h"
#include "redis/internal/write_set.h"
#include "redis/internal/participant.h"

struct ahead {
    uint32_t group, era; /* for which all this is */
    uint64_t position;   /* of the last piece */
    uint64_t sent_at, next_at;
    uint64_t others; /* commands done here by then */
    size_t piece;    /* bytes */
    struct content_ahead content;
    struct bytes effects; /* empty: it is the string */
    struct made_ahead made;
};

struct bytes ahead_string(const struct command *cmd, const struct cmd_args *a)
{
    for (uint32_t i = cmd->first + 1u; cmd->flags & CMD_STORES && i < a->count; i++)
        if (a->v[i].size > SHARD_BATCH_MAX && a->v[i].size <= COMMAND_VALUE_MAX) return a->v[i];
    return (struct bytes){0};
}

static struct bytes large_effects(const struct request *r, const struct group *g,
                                  const struct made *made)
{
    struct bytes effects = made ? made->effects : txn_applies(&g->locks, r->command, &r->args);
    return effects.size > g->shard->batch_max ? effects : (struct bytes){0};
}

void ahead_free(struct request *r)
{
    if (r->ahead) made_ahead_deinit(&r->ahead->made);
    mem_free(r->ahead);
    r->ahead = NULL;
}

void ahead_tell(struct request *r, struct run_options *o)
{
    if (r->ahead && r->ahead->effects.size) o->taken = &r->ahead->made;
    if (r->ahead && r->ahead->content.bytes.size) o->ahead = &r->ahead->content;
}

static bool is_written(const struct ahead *a)
{
    return a->content.written == a->content.bytes.size && a->made.at == a->effects.size;
}

static void write_some(void *ctx, struct view *v)
{
    struct ahead *a = ctx;
    if (a->effects.size)
        made_ahead_write(v, &a->made, a->effects, a->piece);
    else
        content_ahead_write(v, &a->content, SHARD_BATCH_MAX);
}

bool ahead_write(struct request *r, struct group *g, const struct made *made)
{
    struct node *n = g->node;
    struct ahead *a = r->ahead;
    struct bytes string = ahead_string(r->command, &r->args), effects = {0};
    if (!string.size && r->writes) effects = large_effects(r, g, made);
    if (!string.size && !effects.size) return ahead_free(r), true;
    if (!a || a->group != g->id || a->era != g->era) {
        ahead_free(r);
        a = r->ahead = mem_zalloc(sizeof *a);
        *a = (struct ahead){.group = g->id, .era = g->era, .piece = g->shard->batch_max};
        a->content.slot = r->slot;
    }
    a->content.bytes = string, a->effects = effects; /* they may have been copied meanwhile */
    if (is_written(a)) return true;
    if (a->position > g->shard->applied || !group_due(g, a->next_at)) return false;
    if (a->others != n->stats.evaluated && a->next_at < a->sent_at) {
        a->next_at = n->now + (n->now - a->sent_at); /* others' turn at the disk */
        group_look_at(g, a->next_at);
        return false;
    }

    struct shard_task task = {.run = write_some, .ctx = a};
    uint64_t saw;
    io_doing(n->io, "writing ahead", g->id);
    if (shard_evaluate(g->shard, &n->view, &task, group_time_ms(g), prng_u64(&n->random), &saw) !=
        SHARD_DONE) {
        ahead_free(r);
        return n->view.refused != VIEW_LATER; /* the command will be told what is wrong */
    }
    if (!view_wrote(&n->view)) return true;
    a->position = saw;
    a->sent_at = n->now;
    a->others = n->stats.evaluated;
    (void)group_hold(g, saw, true);
    return false;
}
