/* Admits transactions that add data to a database (txn_growth.h). */
#include "node/coordinator/batch/txn_growth.h"
#include "node/core/feature.h"
#include "shard/effects.h"

/* Keys take more space than their arguments. This much more is not worth a second run. */
#define ESTIMATE_FACTOR 2
#define COMMIT_WAIT_MAX (1000 * MS)

static bool features_admit(struct node *n, uint64_t dbs, size_t bytes)
{
    FEATURE_FOR_EACH (n, f)
        if (f->admit && !f->admit(n, dbs, bytes)) return false;
    return true;
}

static bool is_new(const struct transaction *t)
{
    return !t->queued && !t->tries && t->kind == TXN_KIND_COMMAND && t->r->client;
}

static bool may_grow(const struct request *r)
{
    return command_may_grow_database(r->command) && !r->command->blocks_on;
}

bool txn_growth_admit(struct transaction *t)
{
    const struct request *r = t->r;
    struct txn_growth *g = &t->growth;
    if (!g->measured && is_new(t) && may_grow(r))
        *g = (struct txn_growth){.dbs = 1ull << r->caller.db, .bytes = r->charge.args_bytes};
    if (!(g->dbs & t->node->replicas.db_limits.limited_dbs) || r->caller.follow_epoch) return true;
    bool has_locks = t->kind == TXN_KIND_INTERACTIVE;
    uint64_t wait_max = has_locks ? COMMIT_WAIT_MAX : DEADLINE_BUDGET_NS / 2;
    /* The time of a pipelined request starts only when its turn comes. */
    bool overdue = !t->batching.pipelined &&
                   t->node->now + (DEADLINE_BUDGET_NS - wait_max) > transaction_deadline(t);
    if (!overdue && !features_admit(t->node, g->dbs, g->bytes)) return false;
    g->dbs = 0;
    return true;
}

uint64_t txn_growth_retry_at(struct transaction *t)
{
    return t->node->now + TICK / 2 + prng_below(&t->node->random, TICK);
}

/* Returns what the effects of `v`, from an offset on, add to the limited databases. */
static struct txn_growth measure(const struct node *n, const struct view *v, size_t from)
{
    struct txn_growth g = {.measured = true};
    int64_t bytes[KEYS_DATABASES] = {0};
    struct reader r = reader_of(buf_bytes(&v->effects));
    (void)reader_take(&r, from);
    for (struct effect e; effects_next(&r, &e) == 1;)
        if (e.op == EFFECT_COUNT) bytes[e.db] += e.bytes;
    for (uint8_t db = 0; db < KEYS_DATABASES; db++) {
        if (bytes[db] <= 0 || !(n->replicas.db_limits.limited_dbs >> db & 1)) continue;
        g.dbs |= 1ull << db;
        g.bytes += (size_t)bytes[db];
    }
    return g;
}

bool txn_growth_admit_run(struct transaction *t, const struct view *v, size_t effects_from)
{
    const struct request *r = t->r;
    if (!t->node->replicas.db_limits.limited_dbs || t->kind == TXN_KIND_INTERACTIVE ||
        t->growth.measured || !may_grow(r))
        return true;
    struct txn_growth g = measure(t->node, v, effects_from);
    if (!(g.dbs & ~(1ull << r->caller.db)) && g.bytes <= ESTIMATE_FACTOR * r->charge.args_bytes)
        return true;
    t->growth = g;
    return txn_growth_admit(t);
}

void txn_growth_note_commit(struct transaction *t)
{
    if (t->node->replicas.db_limits.limited_dbs) t->growth = measure(t->node, t->view, 0);
}
