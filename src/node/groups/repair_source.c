#include "node/groups/repair_source.h"
#include "base/mem.h"
#include "node/core/pace.h"
#include "node/groups/groups.h"
#include "node/replica/background.h"
#include "node/replica/replica.h"
#include "shard/snapshot.h"

#define ANSWERS_MAX 4 /* concurrent reads per node */

struct answer {
    struct group *group;
    uint16_t to;
    struct buf encoded; /* the request, into which `m` points */
    struct diff_message m;
    struct buf hi;
    struct buf next; /* the end of the known damage that begins at or just after `hi` */
    struct layers_rows *rows;
    size_t bytes_max;
    struct buf result;
    bool has_failed;
};

void repair_send(struct node *n, uint16_t to, const struct diff_message *m)
{
    struct buf *out = peer_out_large(n, to);
    if (!out) return;
    size_t begun = wire_begin(out, WIRE_REPAIR);
    diff_message_encode(m, out);
    wire_end(out, begun);
}

size_t repair_exchange_bytes(const struct node *n)
{
    return n->config.snapshot_chunk ? n->config.snapshot_chunk
                                    : node_buffer_limit(n, SNAPSHOT_CHUNK);
}

uint16_t repair_slot_hi(const struct group *g, bool as_source)
{
    bool has_holes;
    struct bytes hi = layers_unflushed_hi(g->shard->layers, &has_holes);
    return as_source && has_holes ? g->shard->slot_hi : be16_get(hi.data);
}

static bool has_slot(const struct group *g, uint16_t slot)
{
    return g->px && g->shard && slot >= g->shard->slot_lo && slot < repair_slot_hi(g, true);
}

struct group *repair_source_of(struct node *n, struct group *g, const struct diff_message *request)
{
    struct bytes lo = request->request.range.lo;
    if (request->request.runs.size || lo.size < 2 || be16_get(lo.data) >= SLOT_COUNT) return g;
    struct group *child = group_find(n, n->slot_group[be16_get(lo.data)]);
    return (g && has_slot(g, be16_get(lo.data))) || !child ? g : child;
}

void repair_flush(struct group *g)
{
    if (g->node->now >= g->retention.flush_retry_at && g->node->hooks.replica->may_flush(g->node))
        (void)group_flush(g);
}

static void refuse(struct node *n, uint16_t to, const struct diff_message *request,
                   enum diff_kind kind, struct bytes next)
{
    repair_send(
        n, to, &(struct diff_message){kind, request->group, {{.hi = next}, request->request.seed}});
}

static bool answer_run(void *ctx, const struct layers_pin *pin) /* on a pool thread */
{
    struct answer *a = ctx;
    (void)pin;
    a->has_failed = !diff_answer(a->rows, &a->m.request, a->bytes_max, &a->result);
    return true;
}

static void answer_free(struct answer *a)
{
    layers_rows_free(a->rows);
    buf_deinit(&a->encoded), buf_deinit(&a->hi), buf_deinit(&a->next), buf_deinit(&a->result);
    mem_free(a);
}

/* A read just before known damage can fail too, because the engine reads whole blocks. */
static bool is_explained(const struct answer *a)
{
    return a->next.size && be16_get(a->hi.data) <= be16_get(a->m.request.range.lo.data) + 1;
}

static void answer_send(struct answer *a)
{
    struct node *n = a->group->node;
    uint64_t rate = n->config.snapshot_rate;
    if (a->has_failed && !a->next.size) (void)rebuild_on_read_error(a->group);
    if (!a->result.size)
        return refuse(n, a->to, &a->m, is_explained(a) ? DIFF_UNREADABLE : DIFF_FAILED,
                      buf_bytes(&a->next));
    n->stats.catch_up_snapshot_bytes += a->result.size;
    repair_send(n, a->to,
                &(struct diff_message){
                    DIFF_ANSWER,
                    a->m.group,
                    {.seed = a->m.request.seed},
                    a->m.position,
                    rate ? (uint32_t)u64_min(a->result.size * 1000 / rate, UINT32_MAX) : 0,
                    buf_bytes(&a->result)});
}

static void answer_done(void *ctx, enum read_result result)
{
    struct answer *a = ctx;
    struct node *n = a->group->node;
    n->replicas.repair_answers--;
    if (!n->lifecycle.dead) pace_settle(n, a->to, a->bytes_max, a->result.size);
    if (result == READ_DONE)
        answer_send(a);
    else if (!n->lifecycle.dead)
        refuse(n, a->to, &a->m, DIFF_BUSY, (struct bytes){0});
    answer_free(a);
}

/* Ends the answer at the replica's first hole or unreadable range, or with its slots. */
static void limit_range(struct answer *a, const struct range_set *unreadable)
{
    const struct shard *s = a->group->shard;
    struct engine_range *range = &a->m.request.range;
    struct range_set lacking = {0};
    uint8_t end[2];
    uint16_t slot_hi = a->m.request.runs.size ? s->slot_hi : repair_slot_hi(a->group, true);
    be16_put(end, slot_hi);
    struct bytes hi = be16_get(range->hi.data) < slot_hi ? range->hi : bytes_of(end, 2);
    range_set_add_all(&lacking, layers_holes(s->layers));
    if (unreadable) range_set_add_all(&lacking, unreadable);
    if (a->m.wait_ms == DIFF_SKIP_DAMAGE) range_set_remove_all(&lacking, layers_damage(s->layers));
    if (range_set_overlaps(&lacking, (struct engine_range){range->lo, hi})) {
        struct engine_range first = range_set_at(&lacking, range_set_find(&lacking, range->lo));
        hi = first.lo;
        a->next = buf_copy(first.hi);
    }
    a->hi = buf_copy(hi);
    range->hi = buf_bytes(&a->hi);
    range_set_deinit(&lacking);
}

static bool can_answer(struct group *g, const struct diff_message *m)
{
    const struct shard *s = g && g->px && !g->broken ? g->shard : NULL;
    struct engine_range range = m->request.range;
    if (!s || s->witness || s->applied < m->position || range.lo.size < 2 || range.hi.size < 2 ||
        bytes_compare(range.lo, range.hi) >= 0)
        return false;
    uint16_t slot = be16_get(range.lo.data);
    if (!(m->request.runs.size ? group_has_slot(g, slot) : has_slot(g, slot))) return false;
    /* A suspect replica has the best data if no other one could lead. */
    if (g->rebuild.suspect >= REPLICA_SUSPECT && !g->rebuild.no_successor) return false;
    /* A check sends no rows. It must not wait for the flush, which this replica's own damage may
     * keep failing until the requester is repaired. */
    bool needs_flush = m->request.runs.size && layers_has_wipe(s->layers);
    if (needs_flush) repair_flush(g);
    return !needs_flush && g->node->replicas.repair_answers < ANSWERS_MAX;
}

void repair_source_answer(struct node *n, uint16_t to, struct group *g,
                          const struct diff_message *request, const struct range_set *unreadable)
{
    if (!can_answer(g, request)) return refuse(n, to, request, DIFF_BUSY, (struct bytes){0});
    struct answer *a = mem_zalloc(sizeof *a);
    a->group = g;
    a->to = to;
    diff_message_encode(request, &a->encoded);
    (void)diff_message_decode(buf_bytes(&a->encoded), &a->m);
    a->m.position = g->shard->applied;
    limit_range(a, unreadable);
    bool lacks_start = bytes_compare(a->m.request.range.lo, a->m.request.range.hi) >= 0;
    a->bytes_max = lacks_start ? 0 : pace_take(n, to, repair_exchange_bytes(n));
    if (!a->bytes_max) {
        refuse(n, to, request, lacks_start ? DIFF_UNREADABLE : DIFF_BUSY, buf_bytes(&a->next));
        return answer_free(a);
    }
    a->rows = request->wait_ms == DIFF_SKIP_DAMAGE ? layers_rows_new_readable(g->shard->layers)
                                                   : layers_rows_new(g->shard->layers);
    n->replicas.repair_answers++;
    replica_read(g, answer_run, answer_done, a);
}
