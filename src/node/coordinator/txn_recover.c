/* Transactions whose coordinator is gone, or does not go on: the leaders of their groups ask each
 * other, and end them (docs/internals/two-phase-commit.md). */
#include "node/coordinator/coordinator.h"
#include "base/assert.h"
#include "base/mem.h"
#include "redis/internal/participant.h"

#define GONE_AFTER  (300 * MS)   /* what a coordinator left that is not there any more */
#define SLOW_AFTER  (15000 * MS) /* ... that is: longer than it tries itself (txn_coordinator.c) */
#define DOUBT_AFTER (3000 * MS)  /* what a coordinator that is there does not go on with */

bool txn_coordinator_gone(struct node *n, struct txn_id id)
{
    uint16_t node = txn_node(id);
    uint64_t life = id.who & ((1ull << 48) - 1);
    if (node == n->identity.node) return life != n->identity.incarnation;
    const struct peer *p = node <= NODE_NODES_MAX ? n->peers[node] : NULL;
    return !p || p->incarnation > life || !ring_node_heard(n, node);
}

struct errand { /* of a group about one transaction */
    struct node *node;
    uint32_t group, anchor;
    struct txn_id id;
    uint32_t open;
    bool failed, forgets;
    bool knows; /* of those that were asked whether they are prepared, one said enough */
};

static struct errand *errand_new(struct group *g, struct txn_id id)
{
    struct errand *e = mem_zalloc(sizeof *e);
    *e = (struct errand){.node = g->node, .group = g->id, .id = id};
    return e;
}

static void ask(struct node *n, uint32_t group, const char *name, struct txn_id id, int commit,
                call_done *done, void *ctx)
{
    struct buf text = {0}, number = {0};
    txn_put_id(&text, id);
    buf_u64(&number, commit > 0);
    call_ask(n, group, name, (struct bytes[]){buf_bytes(&text), buf_bytes(&number)},
             commit < 0 ? 1 : 2, done, ctx);
    buf_deinit(&text), buf_deinit(&number);
}

/* What a group would say that need not be asked. */
static struct outcome as_if(int64_t number)
{
    return (struct outcome){.type = OUTCOME_NUMBER, .number = number};
}

static void told(void *ctx, struct outcome got)
{
    (void)got;
    mem_free(ctx);
}

static void finish_here(struct errand *e, bool commit)
{
    ask(e->node, e->group, "synod|finish", e->id, commit, told, e);
}

static void resolved(void *ctx, struct outcome got)
{
    struct errand *e = ctx;
    if (got.type == OUTCOME_NUMBER)
        finish_here(e, got.number > 0);
    else
        mem_free(e); /* it is asked again */
}

/* The anchor itself then tells the others (sweep). */
static void decided_now(void *ctx, struct outcome got)
{
    struct errand *e = ctx;
    if (got.type == OUTCOME_NUMBER && got.number && e->anchor != e->group)
        finish_here(e, true);
    else
        mem_free(e);
}

/* Before that it was sealed, and before that nobody was prepared or decided there any more. */
static bool is_merged_away(const struct node *n, uint32_t group)
{
    const struct group *g = group_named(n, group);
    return g && ring_is_merged_away(&g->row);
}

/* One is not prepared, nor will be: nobody was told "committed", and the anchor's word is the
 * last. */
static void was_refused(struct errand *e)
{
    if (is_merged_away(e->node, e->anchor))
        finish_here(e, false);
    else
        ask(e->node, e->anchor, "synod|resolve", e->id, -1, resolved, e);
}

/* All have answered. If all are prepared, it is committed, and its client may have been told. */
static void gathered(struct errand *e)
{
    if (e->failed || e->knows)
        mem_free(e);
    else
        ask(e->node, e->anchor, "synod|decide", e->id, -1, decided_now, e);
}

static void is_prepared(void *ctx, struct outcome got)
{
    struct errand *e = ctx;
    bool said = got.type == OUTCOME_NUMBER;
    bool enough = said && got.number != 2 && !e->knows;
    e->failed |= !said;
    e->knows |= enough;
    if (enough && got.number == 1) /* at the anchor: committed */
        finish_here(mem_dup(e, sizeof *e), true);
    else if (enough)
        was_refused(mem_dup(e, sizeof *e));
    if (--e->open == 0) gathered(e);
}

static void gather(struct errand *e, struct reader *groups)
{
    while (reader_left(groups)) {
        uint32_t group = reader_u32(groups);
        e->open++;
        if (is_merged_away(e->node, group))
            is_prepared(e, as_if(0));
        else
            ask(e->node, group, "synod|prepared", e->id, -1, is_prepared, e);
    }
    if (--e->open == 0) gathered(e);
}

static void in_doubt(struct group *g, struct lock_owner *o)
{
    struct node *n = g->node;
    struct txn_record r;
    bool sound = txn_record_get(o->record, &r);
    ASSERT(sound);
    /* The record may go with the first answer, if this is the anchor. */
    void *copy = mem_dup(r.groups.data, r.groups.size);
    struct reader groups = reader_of(bytes_of(copy, r.groups.size));
    struct errand *e = errand_new(g, o->id);
    o->at = n->now;
    e->anchor = r.anchor;
    e->open = 1;
    if (MUTANT(MUTANT_TXN_UNASKED))
        is_prepared(e, as_if(1));
    else if (MUTANT(MUTANT_TXN_ALONE))
        is_prepared(e, as_if(0));
    else
        gather(e, &groups);
    mem_free(copy);
}

static void finished(void *ctx, struct outcome got)
{
    struct errand *e = ctx;
    e->failed |= got.status != OUTCOME_DONE;
    if (--e->open) return;
    if (e->failed || !e->forgets)
        mem_free(e);
    else
        ask(e->node, e->group, "synod|forget", e->id, -1, told, e);
}

/* The anchor tells everybody, and forgets once all know. */
static void tell_all(struct errand *e)
{
    struct node *n = e->node;
    struct lock_owner *o = locks_find(&n->group[e->group]->locks, e->id);
    struct txn_record r;
    if (!o || o->state != LOCK_DECIDED || !txn_record_get(o->record, &r)) {
        mem_free(e);
        return;
    }
    struct reader groups = reader_of(r.groups);
    e->forgets = true;
    e->open = r.count + 1;
    for (uint32_t i = 0; i < r.count; i++) {
        uint32_t group = reader_u32(&groups);
        if (group == e->group || is_merged_away(n, group))
            finished(e, as_if(1));
        else
            ask(n, group, "synod|finish", e->id, 1, finished, e);
    }
    finished(e, as_if(1));
}

static void decided(void *ctx, struct outcome got)
{
    struct errand *e = ctx;
    if (outcome_is(got, 1))
        tell_all(e);
    else
        mem_free(e);
}

/* What is in memory here may not be chosen, nor ever be (G6): it asks itself as others would
 * (seed 31000111). */
static void sweep(struct group *g, struct lock_owner *o)
{
    struct errand *e = errand_new(g, o->id);
    o->at = g->node->now;
    if (MUTANT(MUTANT_TXN_UNSEEN))
        tell_all(e);
    else
        ask(g->node, g->id, "synod|prepared", o->id, -1, decided, e);
}

static void owner_look(struct group *g, struct lock_owner *o)
{
    struct node *n = g->node;
    uint64_t age = n->now - o->at;
    if (!group_due(g, o->at + GONE_AFTER)) return;
    group_look_at(g, n->now + 5 * TICK);
    bool gone = txn_coordinator_gone(n, o->id);
    switch (o->state) {
    case LOCK_OPEN:
        if (!gone && age < SLOW_AFTER) break;
        locks_drop(&g->locks, o);
        group_signal(g, CAUSE_LOCK);
        break;
    case LOCK_PREPARED:
        if (gone || age > DOUBT_AFTER) in_doubt(g, o);
        break;
    default:
        if (gone || age > DOUBT_AFTER || n->now < g->quiet_until) sweep(g, o);
    }
}

bool txn_is_in_doubt(struct group *g, const struct lock_owner *o)
{
    struct node *n = g->node;
    return o->state == LOCK_PREPARED && (txn_coordinator_gone(n, o->id) ||
                                         txn_age_ms(n, o->start) > (int64_t)(DOUBT_AFTER / MS));
}

void txn_look(struct group *g)
{
    struct lock_owner *next;
    if (!g->leading) return;
    for (struct lock_owner *o = g->locks.first; o; o = next) {
        next = o->next;
        owner_look(g, o);
    }
}
