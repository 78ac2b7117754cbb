#include "node/replica/expire.h"
#include "node/core/node_view.h"
#include "node/replica/replica.h"
#include "base/mem.h"
#include "redis/encoding/string_value.h"
#include "redis/encoding/fields.h"
#include "redis/command/token_rows.h"
#include "redis/internal/staged_copy.h"
#include "shard/key_layout.h"
#include "node/replica/background.h"

#define STEP_NS 500000u /* of estimated work: about 100 keys */
/* added per command; the cost of expiring a key that is alone in its slot */
#define COMMAND_NS       12000u
#define STEP_NS_MAX      (10 * MS)
#define PASS_PAUSE_MS    100
#define RETRY_MS         1000  /* after a failed read */
#define SLEEP_MS_MAX     60000 /* because the wall clock may jump */
#define SURVEY_SLOTS_MIN 64    /* in a smaller group, seeking every slot costs less than a survey */
#define PREFETCHES_MAX   3     /* without progress; then a step blocks on the disk */

struct expiry {
    struct node *node;
    struct list ready, needs_prefetch; /* groups that wait for a step, and for a prefetch */
    uint64_t evaluated;                /* stats.evaluated at the end of the previous iteration */

    /* The group whose prefetch or survey is running, or NULL. */
    struct group *reading;
    struct sweep_prefetch *prefetch;
    struct sweep_survey *survey;
};

void expiry_init(struct node *n)
{
    n->replicas.expiry = mem_zalloc(sizeof *n->replicas.expiry);
    n->replicas.expiry->node = n;
    list_init(&n->replicas.expiry->ready);
    list_init(&n->replicas.expiry->needs_prefetch);
}

void expiry_free(struct node *n)
{
    mem_free(n->replicas.expiry);
}

/* ---- deleting ---- */

/* A row that was unreadable while its database was flushed may return with the repair. */
static void delete_if_stale(struct view *v, struct bytes row, struct keys_expiry_target due)
{
    struct object o;
    if (row.data[2] != KEYS_DB_EXPIRY || v->missed || view_has_written(v, row)) return;
    if (object_get_stored(v, due.db, due.key, &o) == OBJECT_OK &&
        (o.type == OBJECT_NONE || (uint64_t)o.expire_ms != be64_get(row.data + 3)))
        view_del(v, row);
}

/* Reading an expired key or token deletes it (redis/encoding/object.h). This is a sweep_fn. */
static bool delete_due(void *ctx, struct view *v, struct bytes row)
{
    struct keys_expiry_target due = keys_expiry_parse(row);
    struct object o;
    (void)ctx;
    v->db = due.db;
    switch (due.kind) {
    case KEYS_FIELD_EXPIRY: return fields_sweep_row(v, row);
    case KEYS_STAGED: staged_string_expire(v, row); break;
    case KEYS_OLD_TOKEN_EXPIRY:
    case KEYS_TOKEN_EXPIRY: token_expire(v, row); break;
    default:
        (void)object_get(v, due.key, &o);
        delete_if_stale(v, row, due);
        break;
    }
    return false;
}

/* A locked key is left to the transaction that holds the lock. */
static bool delete_unless_locked(void *ctx, struct view *v, struct bytes row)
{
    struct group *g = ctx;
    struct keys_expiry_target due = keys_expiry_parse(row);
    if (due.kind == KEYS_STAGED && staged_copy_in_progress(v, &g->locks, row)) return false;
    if (token_is_index_row(row) && token_is_locked(&g->locks, row)) return false;
    if (due.kind == KEYS_EXPIRY || due.kind == KEYS_FIELD_EXPIRY) {
        if (locks_skip_key(&g->locks, due.db, due.key, LOCK_SKIPPED_BY_EXPIRY)) return false;
        node_prepare_view(g->node, 0, v);
    }
    return delete_due(NULL, v, row);
}

static void announce(void *ctx)
{
    (void)replica_end_write(ctx, true);
}

/* ---- scheduling ---- */

static bool is_leading(const struct group *g)
{
    return g->leading && g->shard && !g->broken;
}

static void pause_for(struct group *g, int64_t ms)
{
    g->expiry.resume_ms = group_time_ms(g) + ms;
    group_schedule_tick(g, g->node->now + (uint64_t)ms * MS);
}

/* Keys are counted only after the deletion is applied. */
static void collect(struct group *g)
{
    sweep_collect(g->shard, &g->node->stats.expired);
}

void group_expire(struct group *g)
{
    struct node *n = g->node;
    struct expiry *x = n->replicas.expiry;
    if (!is_leading(g)) return;
    collect(g);
    if (shard_is_following(g->shard)) return; /* the entry that ends the mode causes a tick */
    if (!list_empty(&g->expiry.link) || x->reading == g) return;
    uint64_t now_ms = (uint64_t)group_time_ms(g), due_ms = sweep_due_ms(g->shard);
    uint64_t wait_ms = due_ms < now_ms                  ? 0
                       : due_ms - now_ms < SLEEP_MS_MAX ? due_ms - now_ms + 1
                                                        : SLEEP_MS_MAX;
    if (now_ms + wait_ms < (uint64_t)g->expiry.resume_ms)
        wait_ms = (uint64_t)g->expiry.resume_ms - now_ms;
    if (wait_ms) return group_schedule_tick(g, n->now + wait_ms * MS);
    list_push(&x->ready, &g->expiry.link);
}

void group_expire_for_searches(struct group *g)
{
    if (!txn_awaits_expiry(g) || !list_empty(&g->expiry.link)) return;
    g->expiry.resume_ms = 0;
    group_expire(g);
    if (!list_empty(&g->expiry.link))
        group_mark_ready(g); /* forces another iteration, which runs the step */
    else if (g->node->replicas.expiry->reading != g)
        txn_after_expiry(g);
}

static bool prefetch_run(void *ctx, const struct layers_pin *pin) /* on a pool thread */
{
    return sweep_prefetch_run(((struct expiry *)ctx)->prefetch, pin);
}

static void prefetch_done(void *ctx, enum read_result result)
{
    struct expiry *x = ctx;
    struct group *g = x->reading;
    sweep_prefetch_free(x->prefetch);
    x->reading = NULL;
    if (result == READ_FAILED && g->shard && layers_damage(g->shard->layers)->count)
        g->expiry.prefetches = PREFETCHES_MAX; /* only a step can pass over the row */
    else if (result == READ_FAILED)
        pause_for(g, RETRY_MS);
    group_expire(g);
}

static void prefetch_start(struct expiry *x, struct group *g)
{
    g->expiry.prefetches++;
    x->prefetch =
        sweep_prefetch_new(g->shard, delete_due, group_time_ms(g), &g->node->identity.colocation);
    x->reading = g;
    x->node->stats.expiry_prefetches++;
    replica_read(g, prefetch_run, prefetch_done, x);
}

static bool survey_run(void *ctx, const struct layers_pin *pin) /* on a pool thread */
{
    struct expiry *x = ctx;
    (void)pin;
    sweep_survey_run(x->survey, x->node->config.engine);
    return true;
}

static void survey_done(void *ctx, enum read_result result)
{
    struct expiry *x = ctx;
    struct group *g = x->reading;
    if (result == READ_DONE) sweep_survey_apply(g->shard, x->survey);
    mem_free(x->survey);
    x->reading = NULL;
    group_expire(g);
}

static void survey_start(struct expiry *x, struct group *g)
{
    x->survey = sweep_survey_new(g->shard);
    x->reading = g;
    replica_read(g, survey_run, survey_done, x);
}

static void run_step(struct expiry *x, struct group *g, uint64_t budget_ns)
{
    struct node *n = x->node;
    /* the cache is too small to keep prefetched rows */
    bool block = g->expiry.prefetches >= PREFETCHES_MAX;
    struct sweep_step step = {.fn = delete_unless_locked,
                              .deleted = announce,
                              .ctx = g,
                              .now_ms = group_time_ms(g),
                              .random = io_random(n->io),
                              .budget_ns = block ? 1 : budget_ns,
                              .block = block};
    io_set_activity(n->io, "expiring keys", g->id);
    collect(g);
    enum sweep_result result = sweep_step(g->shard, &n->view, &step);
    if (step.advanced) g->expiry.prefetches = 0;
    if (result != SWEEP_MISS) txn_after_expiry(g);
    switch (result) {
    case SWEEP_MORE: list_push(&x->ready, &g->expiry.link); break;
    case SWEEP_MISS: list_push(&x->needs_prefetch, &g->expiry.link); break;
    case SWEEP_WAIT: group_schedule_tick(g, 0); break;
    case SWEEP_FAILED: pause_for(g, RETRY_MS); break;
    case SWEEP_DONE:
        g->expiry.resume_ms = step.now_ms + PASS_PAUSE_MS;
        group_expire(g); /* sets the timer */
        break;
    }
}

/* Returns the next group of the queue that still leads, or NULL. */
static struct group *queue_pop(struct list *queue)
{
    for (struct list *link; (link = list_pop(queue));) {
        struct group *g = LIST_OF(link, struct group, expiry.link);
        if (is_leading(g)) return g;
    }
    return NULL;
}

/* Without a survey, a new leader seeks every slot. That takes about 100 ms of the event loop's time
 * for all slots, even if the data is cached. */
static bool needs_survey(const struct group *g)
{
    return !g->shard->sweep.is_surveyed &&
           g->shard->slot_hi - g->shard->slot_lo >= SURVEY_SLOTS_MIN;
}

bool expiry_turn(struct node *n)
{
    struct expiry *x = n->replicas.expiry;
    uint64_t commands = n->stats.evaluated - x->evaluated;
    uint64_t budget_ns =
        commands < STEP_NS_MAX / COMMAND_NS ? STEP_NS + commands * COMMAND_NS : STEP_NS_MAX;
    x->evaluated = n->stats.evaluated;

    /* A group that cannot write now is queued again by group_expire when that changes. */
    struct group *g = queue_pop(&x->ready);
    if (g && needs_survey(g))
        list_push(&x->needs_prefetch, &g->expiry.link);
    else if (g && replica_may_write(g, true))
        run_step(x, g, budget_ns);
    if (!x->reading && (g = queue_pop(&x->needs_prefetch)))
        g->shard->sweep.is_surveyed ? prefetch_start(x, g) : survey_start(x, g);
    return !list_empty(&x->ready);
}
