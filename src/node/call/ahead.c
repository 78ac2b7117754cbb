/* What is too large for one entry of the log goes there piece by piece, ahead of its command
 * (redis/content.h): others' entries, heartbeats and votes pass between. One piece at a time, the
 * next once the last is applied and, where others are served too, as long again after that: they
 * have half of the disk.
 *
 * Whatever becomes of the request until its command runs, nothing has happened that anybody sees;
 * after another leadership, or elsewhere, it begins again. */
#include "base/mem.h"
#include "node/call/request.h"
#include "redis/content.h"

struct ahead {
    uint32_t group, era; /* for which all this is */
    uint32_t argument;
    uint64_t position; /* of the last piece */
    uint64_t sent_at, next_at;
    uint64_t others; /* commands done here by then */
    struct content_ahead content;
};

bool ahead_wants(const struct command *cmd, const struct cmd_args *a, uint32_t *argument)
{
    if (!(cmd->flags & CMD_STORES)) return false;
    for (uint32_t i = cmd->first + 1u; i < a->count; i++) {
        if (a->v[i].size <= SHARD_BATCH_MAX || a->v[i].size > COMMAND_VALUE_MAX) continue;
        if (argument) *argument = i;
        return true;
    }
    return false;
}

void ahead_free(struct request *r)
{
    mem_free(r->ahead);
    r->ahead = NULL;
}

struct content_ahead *ahead_content(struct request *r)
{
    return r->ahead ? &r->ahead->content : NULL;
}

static void write_some(void *ctx, struct view *v)
{
    content_ahead_write(v, ctx, SHARD_BATCH_MAX);
}

bool ahead_write(struct request *r, struct group *g)
{
    struct node *n = g->node;
    struct ahead *a = r->ahead;
    uint32_t argument;
    if (!ahead_wants(r->command, &r->args, &argument)) return true;
    if (!a || a->group != g->id || a->era != g->era) {
        ahead_free(r);
        a = r->ahead = mem_zalloc(sizeof *a);
        *a = (struct ahead){.group = g->id, .era = g->era, .argument = argument};
        a->content.slot = r->slot;
    }
    a->content.bytes = r->args.v[a->argument]; /* they may have been copied meanwhile */
    if (a->content.written == a->content.bytes.size) return true;
    if (a->position > g->shard->applied || !group_due(g, a->next_at)) return false;
    if (a->others != n->stats.evaluated && a->next_at < a->sent_at) {
        a->next_at = n->now + (n->now - a->sent_at); /* others' turn at the disk */
        group_look_at(g, a->next_at);
        return false;
    }

    struct content_ahead next = a->content;
    struct shard_task task = {.run = write_some, .ctx = &next};
    uint64_t saw;
    if (shard_evaluate(g->shard, &n->view, &task, group_time_ms(g), prng_u64(&n->random), &saw) !=
        SHARD_DONE)
        return false;
    a->content = next;
    a->position = saw;
    a->sent_at = n->now;
    a->others = n->stats.evaluated;
    (void)group_hold(g, saw, true);
    return false;
}
