/* A leader deletes what has expired, a little at a time. */
#include "node/seat/seat.h"
#include "redis/stage.h"
#include "redis/content.h"
#include "redis/fields.h"
#include "redis/once.h"
#include "shard/keys.h"

/* To look at an expired key is to delete it (redis/object.h). What is locked is left to whoever has
 * it. */
static bool touch(void *ctx, struct view *v, struct bytes row)
{
    const struct group *g = ctx;
    struct keys_due due = keys_due_of(row);
    struct object o;
    if (due.kind == KEYS_AHEAD && stage_goes_on(v, &g->locks, row)) return false;
    if (due.kind == KEYS_ONCE_EXPIRY || due.kind == KEYS_AHEAD) {
        (due.kind == KEYS_AHEAD ? content_ahead_expire : once_expire)(v, row);
        return true;
    }
    if (locks_bar(&g->locks, due.key, LOCK_EXCLUSIVE)) return false;
    if (g->node->stale.wanted) seat_stale_key(g->node, due.key, 0);
    v->db = due.db;
    node_equip(g->node, 0, v);
    if (due.kind == KEYS_FIELDS)
        fields_sweep_row(v, row);
    else
        (void)object_get(v, due.key, &o);
    g->node->stats.expired += v->expired;
    v->expired = 0;
    return true;
}

static void expire_fetched(void *ctx, struct space_fetch *f)
{
    struct group *g = ctx;
    node_begin(g->node);
    group_busy(g);
    g->expire_fetching = false;
    if (f->result != ENGINE_E_IO)
        g->expire_at_ms = 0;
    else
        (void)rebuild_unread(g);
}

static void expire_fetch(struct group *g)
{
    struct space_fetch *f = &g->expire_fetch;
    const struct view *v = &g->node->view;
    buf_clear(&f->lo);
    buf_clear(&f->hi);
    buf_append_bytes(&f->lo, buf_bytes(&v->miss_lo));
    buf_append_bytes(&f->hi, buf_bytes(&v->miss_hi));
    f->limit = 1024;
    f->reverse = v->miss_reverse;
    f->done = expire_fetched;
    f->ctx = g;
    g->expire_fetching = true;
    space_fetch(g->shard->space, f);
}

/* That a key has expired is told once its deletion is applied. */
static bool all_told(struct group *g)
{
    struct shard *s = g->shard;
    if (!s->expired.size) return true;
    if (s->applied < s->expired_at && !MUTANT(MUTANT_EXPIRED_EARLY)) return false;
    buf_append_bytes(&g->node->notices, buf_bytes(&s->expired));
    buf_deinit(&s->expired);
    return true;
}

void group_expire(struct group *g)
{
    struct node *n = g->node;
    if (!g->leading || !all_told(g) || g->expire_fetching || !group_can_write(g)) return;
    int64_t now_ms = group_time_ms(g);
    if (now_ms < g->expire_at_ms)
        return group_look_at(g, n->now + (uint64_t)(g->expire_at_ms - now_ms) * MS);
    uint64_t before = g->shard->batch.size;
    int64_t wait = shard_expire(g->shard, &n->view, touch, g, now_ms, io_random(n->io));
    if (wait == -1) expire_fetch(g);
    g->expire_at_ms = now_ms + (wait < 0 ? 1000 : wait < SHARD_EXPIRE_MS ? wait : SHARD_EXPIRE_MS);
    group_look_at(g, n->now + (uint64_t)(wait < 0 ? 1000 : wait) * MS);
    if (g->shard->batch.size == before) return;
    g->dirty = true;
    group_wake(g);
}
