#include "redis/command/full_disk.h"
#include "redis/command/idempotency.h"
#include "redis/command/script.h"
#include "shard/effects.h"

#define ADDED_BYTES_MAX   (64u << 10)
#define SMALL_WRITE_BYTES 256 /* takes no more of the log than a delete may */

bool full_disk_checks_effects(const struct command *c, const struct cmd_args *a)
{
    /* Libraries load a script before they call it. The caller bounds the total. */
    if (c->kind == CMD_IS_SCRIPT_LOAD) return a->v[2].size <= ADDED_BYTES_MAX;
    return c->flags & CMD_DENYOOM && command_runs_others(c) && script_is_contained_in(c, a);
}

bool full_disk_rejects_command(const struct command *c, const struct cmd_args *a)
{
    if (c->blocks_on) return idempotency_unwrap(c, a, &(struct cmd_args){0})->flags & CMD_DENYOOM;
    return c->flags & CMD_DENYOOM && !full_disk_checks_effects(c, a);
}

static int64_t growth_bytes(const struct view *v)
{
    int64_t bytes = 0;
    struct reader r = reader_of(buf_bytes(&v->effects));
    for (struct effect e; effects_next(&r, &e) == 1;)
        if (e.op == EFFECT_COUNT) bytes += e.bytes;
    return bytes;
}

bool full_disk_rejects_effects(const struct view *v)
{
    if (!v->added) return false;
    if (v->added > ADDED_BYTES_MAX) return true;
    /* An overwrite that shrinks a value slightly still logs all of it, and can be repeated. */
    return growth_bytes(v) + (v->added > SMALL_WRITE_BYTES ? (int64_t)v->added : 0) >= 0;
}

void full_disk_count_reply(struct view *v, size_t reply_bytes)
{
    if (reply_bytes <= SMALL_WRITE_BYTES) return;
    /* The factor allows for the framing of short elements. */
    if ((int64_t)(reply_bytes - SMALL_WRITE_BYTES) > -2 * growth_bytes(v)) v->added += reply_bytes;
}
