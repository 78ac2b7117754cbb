#include "node/replica/leader_hooks.h"
#include "base/assert.h"
#include "node/core/feature.h"
#include "redis/internal/participant.h"

_Static_assert(FEATURES_MAX <= 32, "the sets of features in struct group_leadership have 32 bits");

/* Returns the hooks of the first feature in `set` whose id is at least *id, and moves *id past it.
 * Returns NULL at the end. Callers pass the current set each time, because a hook may change it. */
static const struct leader_hooks *next_hooks(const struct group *g, unsigned set, unsigned *id)
{
    if (!(set >> *id)) return NULL;
    *id += (unsigned)__builtin_ctz(set >> *id) + 1;
    return g->node->hooks.features[*id - 1]->leader;
}

/* ---- derived rows ---- */

static void derive_rows(struct group *g, struct view *v, enum derive_mode mode, size_t bytes_max)
{
    size_t effects_max = v->effects_max;
    const struct leader_hooks *h;
    for (unsigned id = 0;
         !v->missed && (h = next_hooks(g, g->leadership.deriving_features, &id));) {
        size_t used = v->effects.size - v->overwritten;
        h->derive(g, v, mode, used < bytes_max ? bytes_max - used : 0);
        v->effects_max = effects_max;
    }
}

/* A commit cannot be refused, so an evaluation that prepares a transaction is refused if the
 * derived rows of its commit would not fit. The transaction's locks keep its keys unchanged until
 * then. An eighth of the limit is left for the transaction's record, and for rows that grow with
 * the log position. */
static void check_prepared(struct group *g, struct view *v)
{
    struct view commit;
    if (!txn_preview_commit(v, &commit)) return;
    derive_rows(g, &commit, DERIVE_PREVIEW, v->effects_max - v->effects_max / 8);
    view_adopt_miss(v, &commit);
    view_deinit(&commit);
}

/* This is shard.derive. */
static void derive(void *group, struct view *v)
{
    check_prepared(group, v);
    derive_rows(group, v, v->changes.may_refuse ? DERIVE_MAY_REFUSE : DERIVE_MUST_SUCCEED,
                v->effects_max);
}

/* ---- selecting hooks ---- */

static void select_sets(struct group *g, unsigned observing, unsigned deriving)
{
    g->leadership.observing_features = observing;
    g->leadership.deriving_features = deriving;
    g->shard->derive = deriving ? derive : NULL;
    g->shard->derive_ctx = g;
}

void leader_hooks_select(struct group *g, unsigned id, enum leader_interest interest)
{
    const struct leader_hooks *h = g->node->hooks.features[id]->leader;
    unsigned bit = 1u << id;
    ASSERT(h && (h->derive || interest != LEADER_DERIVE));
    select_sets(g,
                (g->leadership.observing_features & ~bit) | (interest != LEADER_IGNORE ? bit : 0),
                (g->leadership.deriving_features & ~bit) | (interest == LEADER_DERIVE ? bit : 0));
}

/* ---- the hooks of every group ---- */

bool leader_hooks_term_begin(struct group *g)
{
    FEATURE_FOR_EACH (g->node, f)
        if (f->leader && f->leader->term_begin && !f->leader->term_begin(g)) return false;
    return true;
}

void leader_hooks_term_end(struct group *g)
{
    FEATURE_FOR_EACH (g->node, f)
        if (f->leader && f->leader->term_end) f->leader->term_end(g);
    select_sets(g, 0, 0);
}

/* All features are called each time, so that they prepare for the split together. */
bool leader_hooks_before_split(struct group *g, uint16_t at)
{
    bool ready = true;
    FEATURE_FOR_EACH (g->node, f)
        if (f->leader && f->leader->before_split) ready &= f->leader->before_split(g, at);
    return ready;
}

bool leader_hooks_before_merge(struct group *g)
{
    bool ready = true;
    FEATURE_FOR_EACH (g->node, f)
        if (f->leader && f->leader->before_merge) ready &= f->leader->before_merge(g);
    return ready;
}

/* ---- the selected hooks ---- */

static const struct leader_hooks *next_observer(const struct group *g, unsigned *id)
{
    return next_hooks(g, g->leadership.observing_features, id);
}

void leader_hooks_tick(struct group *g)
{
    const struct leader_hooks *h;
    for (unsigned id = 0; (h = next_observer(g, &id));)
        if (h->tick) h->tick(g);
}

void leader_hooks_reshaped(struct group *g)
{
    const struct leader_hooks *h;
    for (unsigned id = 0; (h = next_observer(g, &id));)
        if (h->reshaped) h->reshaped(g);
}

bool leader_hooks_delay(struct group *g, const struct command *cmd, bool holds_locks)
{
    const struct leader_hooks *h;
    for (unsigned id = 0; (h = next_observer(g, &id));)
        if (h->delays && h->delays(g, cmd, holds_locks)) return true;
    return false;
}

bool leader_hooks_delay_lock(struct group *g, uint8_t db, struct bytes key)
{
    const struct leader_hooks *h;
    for (unsigned id = 0; (h = next_observer(g, &id));)
        if (h->delays_lock && h->delays_lock(g, db, key)) return true;
    return false;
}

uint64_t leader_hooks_derived_bytes(const struct group *g)
{
    const struct leader_hooks *h;
    uint64_t bytes = 0;
    for (unsigned id = 0; (h = next_observer(g, &id));)
        if (h->derived_bytes) bytes += h->derived_bytes(g);
    return bytes;
}

void leader_hooks_prepare_view(const struct group *g, const struct command *cmd, struct view *v)
{
    const struct leader_hooks *h;
    for (unsigned id = 0; (h = next_observer(g, &id));)
        if (h->prepare_view) h->prepare_view(g, cmd, v);
}

struct leader_hold *leader_hooks_pin_view(struct group *g, const struct command *cmd,
                                          struct view *v)
{
    struct leader_hold *list = NULL, *hold;
    const struct leader_hooks *h;
    for (unsigned id = 0; (h = next_observer(g, &id));)
        if (h->pin_view && (hold = h->pin_view(g, cmd, v))) hold->next = list, list = hold;
    return list;
}

void leader_holds_release(struct leader_hold *list)
{
    for (struct leader_hold *next; list; list = next) {
        next = list->next;
        list->release(list);
    }
}

void leader_hooks_written(struct group *g, struct bytes effects)
{
    const struct leader_hooks *h;
    for (unsigned id = 0; (h = next_observer(g, &id));)
        if (h->written) h->written(g, effects);
}
