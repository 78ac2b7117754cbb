#include "node/features/eviction/evict.h"
#include "base/mem.h"
#include "node/core/settings.h"
#include "node/replica/background.h"
#include "node/replica/replica.h"
#include "redis/encoding/object.h"
#include "shard/key_sample.h"

#include <stdlib.h>

#define STEP_KEYS      100 /* deletions per step, plus one per command since the previous step */
#define STEP_KEYS_MAX  2000
#define PREFETCH_BYTES (64u << 10) /* of key names */
#define SAMPLED_MIN    64          /* keys to choose from, unless the group has fewer */
/* Redis also keeps the best candidates of earlier samples. This many more samples make up for it.
 */
#define EXTRA_SAMPLES 3

struct candidate {
    uint64_t rank;  /* the highest is evicted first */
    uint32_t stamp; /* access_info.stamp when the key was ranked */
    uint32_t at;    /* offset of the key's meta row key, as a blob, in evictor.keys */
};

/* The eviction from one set of databases in one group, during one leader term. */
struct evictor {
    struct evictor *next; /* of the same group */
    struct list link;     /* in one of the node's queues, or in none */
    struct group *group;
    uint32_t term;
    uint16_t slot_hi; /* the group's; a split or merge replaces the evictor */
    uint64_t dbs;
    enum eviction_policy policy;
    double debt_bytes; /* valid during `round` */
    uint64_t round;

    struct buf cursor;       /* of the sampling */
    struct buf keys;         /* as in struct key_sample */
    uint32_t sampled;        /* the number of `keys` while they are being collected; otherwise 0 */
    bool sampled_from_start; /* the collection has passed the first slot */
    struct candidate *candidate; /* ascending by rank */
    uint32_t candidates;
    bool prefetched; /* the candidates were loaded once, so a further miss blocks on the disk */
    bool fruitless;  /* no candidate of the last sample has been evicted */
    /* How often the sampling has reached the last slot since it last found a key. After two times,
     * it has searched every slot. */
    uint8_t empty_passes;
    uint64_t eligible_position; /* log position of the last write of an eligible key */
};

struct eviction {
    struct node *node;
    struct evictor **of_group; /* by group index */
    uint32_t group_count;
    uint64_t round;
    uint64_t evaluated;            /* stats.evaluated at the end of the previous iteration */
    struct list ready, needs_read; /* evictors that wait for a step, and for a background read */

    bool reading;
    struct evictor *reader;    /* the owner of the running read; NULL if it was discarded */
    struct key_sample *sample; /* NULL unless the read is a sample */
    uint64_t sample_position;  /* the log position whose state is sampled */
    struct layers_fetch fetch;
};

/* ---- evictors ---- */

void evict_init(struct node *n)
{
    struct eviction *x = n->replicas.limits.eviction = mem_zalloc(sizeof *x);
    x->node = n;
    list_init(&x->ready);
    list_init(&x->needs_read);
}

static void evictors_free(struct eviction *x, uint32_t group)
{
    for (struct evictor *e; (e = x->of_group[group]);) {
        x->of_group[group] = e->next;
        if (x->reader == e) x->reader = NULL;
        list_remove(&e->link);
        buf_deinit(&e->cursor), buf_deinit(&e->keys);
        mem_free(e->candidate);
        mem_free(e);
    }
}

void evict_reset(struct node *n)
{
    struct eviction *x = n->replicas.limits.eviction;
    for (uint32_t i = 0; i < x->group_count; i++) evictors_free(x, i);
}

void evict_free(struct node *n)
{
    struct eviction *x = n->replicas.limits.eviction;
    evict_reset(n);
    buf_deinit(&x->fetch.lo), buf_deinit(&x->fetch.extra_keys), buf_deinit(&x->fetch.value);
    mem_free(x->of_group);
    mem_free(x);
}

static bool is_current(const struct evictor *e)
{
    const struct group *g = e->group;
    return g->leading && g->shard && !g->broken && g->term == e->term &&
           g->shard->slot_hi == e->slot_hi;
}

static struct evictor *evictors_of(const struct group *g)
{
    const struct eviction *x = g->node->replicas.limits.eviction;
    struct evictor *first = g->index < x->group_count ? x->of_group[g->index] : NULL;
    return first && is_current(first) ? first : NULL;
}

static bool is_volatile(enum eviction_policy p)
{
    return p >= EVICT_VOLATILE_LRU && !MUTANT(evicts_persistent);
}

static bool is_exhausted(const struct evictor *e)
{
    return e->empty_passes >= 2;
}

static bool has_debt(const struct eviction *x, const struct evictor *e)
{
    return e->round == x->round && e->debt_bytes > 0 && !is_exhausted(e) && is_current(e);
}

static void enqueue(struct eviction *x, struct evictor *e)
{
    if (!list_empty(&e->link) || x->reader == e || !has_debt(x, e)) return;
    list_push(e->candidates ? &x->ready : &x->needs_read, &e->link);
}

void evict_begin_round(struct node *n)
{
    n->replicas.limits.eviction->round++;
}

void evict_assign(struct group *g, uint64_t dbs, enum eviction_policy policy, double debt_bytes)
{
    struct eviction *x = g->node->replicas.limits.eviction;
    struct evictor *e = evictors_of(g);
    if (g->index >= x->group_count)
        x->of_group = mem_realloc(x->of_group, (g->index + 1) * sizeof *x->of_group);
    while (g->index >= x->group_count) x->of_group[x->group_count++] = NULL;
    if (!e) evictors_free(x, g->index);
    while (e && e->dbs != dbs) e = e->next;
    if (!e) {
        e = mem_alloc(sizeof *e);
        *e = (struct evictor){.next = x->of_group[g->index],
                              .group = g,
                              .term = g->term,
                              .slot_hi = g->shard->slot_hi,
                              .dbs = dbs,
                              .policy = policy,
                              .eligible_position = g->shard->written_high};
        list_init(&e->link);
        x->of_group[g->index] = e;
    }
    e->debt_bytes = debt_bytes;
    e->round = x->round;
    enqueue(x, e);
}

uint64_t evict_exhausted(const struct group *g)
{
    uint64_t dbs = 0;
    for (const struct evictor *e = evictors_of(g); e; e = e->next)
        if (is_exhausted(e)) dbs |= e->dbs;
    return dbs;
}

uint64_t evict_note_put(struct group *g, struct bytes row)
{
    for (struct evictor *e = evictors_of(g); e; e = e->next) {
        if (!key_sample_matches(e->dbs, is_volatile(e->policy), row)) continue;
        uint64_t revived = is_exhausted(e) ? e->dbs : 0;
        e->empty_passes = 0;
        e->eligible_position = g->shard->next;
        return revived;
    }
    return 0;
}

/* ---- choosing candidates ---- */

static bool is_locked(const struct evictor *e, struct bytes meta_key)
{
    return locks_conflict(&e->group->locks, keys_suffix(meta_key, KEYS_META_HEAD),
                          LOCK_EXCLUSIVE) &&
           !MUTANT(evicts_locked);
}

static uint64_t rank_of(struct node *n, enum eviction_policy policy, struct access_info used,
                        uint64_t expire_ms)
{
    if (policy == EVICT_VOLATILE_TTL) return UINT64_MAX - expire_ms;
    if (!eviction_uses_accesses(policy)) return prng_u64(&n->random);
    if (!used.known) return UINT64_MAX;
    uint64_t rarity = eviction_uses_frequency(policy) ? UINT8_MAX - used.frequency : 0;
    return rarity << 48 | (uint64_t)used.idle_ms;
}

static int by_rank(const void *a, const void *b)
{
    const struct candidate *x = a, *y = b;
    if (x->rank != y->rank) return x->rank > y->rank ? 1 : -1;
    return (x->at < y->at) - (x->at > y->at);
}

static struct bytes meta_key_of(const struct evictor *e, const struct candidate *c)
{
    struct reader r = reader_of(bytes_of(e->keys.data + c->at, e->keys.size - c->at));
    return reader_blob(&r);
}

/* Keeps the unlocked keys of e->keys that rank highest. */
static void choose_candidates(struct node *n, struct evictor *e)
{
    uint32_t count = 0;
    uint32_t one_in = (uint32_t)setting_number(n, SETTING_MAXMEMORY_SAMPLES) + EXTRA_SAMPLES;
    if (e->policy == EVICT_ALLKEYS_RANDOM || e->policy == EVICT_VOLATILE_RANDOM) one_in = 2;
    e->candidate = mem_realloc(e->candidate, (e->sampled + 1) * sizeof *e->candidate);
    for (struct reader r = reader_of(buf_bytes(&e->keys)); reader_remaining(&r);) {
        uint32_t at = (uint32_t)(r.at - e->keys.data);
        struct bytes row = reader_blob(&r);
        struct access_info used = access_lookup(n->replicas.limits.access, row, n->wall_ms);
        uint64_t rank = rank_of(n, e->policy, used, reader_u64(&r));
        if (!is_locked(e, row)) e->candidate[count++] = (struct candidate){rank, used.stamp, at};
    }
    qsort(e->candidate, count, sizeof *e->candidate, by_rank);
    e->candidates = (count + one_in - 1) / one_in;
    memmove(e->candidate, e->candidate + count - e->candidates,
            e->candidates * sizeof *e->candidate);
    e->sampled = 0;
    e->prefetched = e->sampled_from_start = false;
    e->fruitless = true;
}

/* Collects samples until there are enough keys to choose from, or all that the group has. Returns
 * true if it has chosen candidates. */
static bool add_sample(struct node *n, struct evictor *e, const struct key_sample *sample)
{
    if (!e->sampled) buf_clear(&e->keys);
    buf_append_bytes(&e->keys, buf_bytes(&sample->keys));
    e->sampled += sample->count;
    e->sampled_from_start |= !e->cursor.size;
    buf_clear(&e->cursor);
    buf_append_bytes(&e->cursor, buf_bytes(&sample->cursor));
    if (e->sampled < SAMPLED_MIN && (e->cursor.size || !e->sampled_from_start)) return false;
    choose_candidates(n, e);
    return true;
}

/* ---- background reads ---- */

static bool sample_run(void *ctx, const struct layers_pin *pin) /* on a pool thread */
{
    return key_sample_run(((struct eviction *)ctx)->sample, pin);
}

static struct evictor *read_end(struct eviction *x)
{
    struct evictor *e = x->reader;
    x->reading = false;
    x->reader = NULL;
    return e && is_current(e) ? e : NULL;
}

static void sample_done(void *ctx, enum read_result result)
{
    struct eviction *x = ctx;
    struct evictor *e = read_end(x);
    const struct key_sample *sample = x->sample;
    if (e && result == READ_DONE) {
        bool complete = x->sample_position >= e->eligible_position;
        bool chosen = add_sample(x->node, e, sample);
        if (!e->cursor.size) e->empty_passes++;
        if (sample->count || !complete) e->empty_passes = 0;
        /* After a search without result, the next round starts another. */
        if (!chosen || e->candidates) enqueue(x, e);
    }
    key_sample_free(x->sample);
    x->sample = NULL;
}

static void sample_start(struct eviction *x, struct evictor *e)
{
    enum key_sample_source source = !is_volatile(e->policy)           ? KEY_SAMPLE_ALL
                                    : e->policy == EVICT_VOLATILE_TTL ? KEY_SAMPLE_EXPIRING_FIRST
                                                                      : KEY_SAMPLE_EXPIRING;
    x->sample = key_sample_new(e->group->shard, e->dbs, source, buf_bytes(&e->cursor));
    x->sample_position = e->group->shard->applied;
    replica_read(e->group, sample_run, sample_done, x);
}

static void prefetch_done(void *ctx, struct layers_fetch *f)
{
    node_begin_event(((struct eviction *)ctx)->node);
    struct evictor *e = read_end(ctx);
    (void)f; /* the deletion meets any read error again */
    if (e) enqueue(ctx, e);
}

/* Loads the rows of the next candidates into the storage engine's cache. */
static void prefetch_start(struct eviction *x, struct evictor *e)
{
    struct layers_fetch *f = &x->fetch;
    buf_clear(&f->lo), buf_clear(&f->extra_keys);
    buf_append_bytes(&f->lo, meta_key_of(e, &e->candidate[e->candidates - 1]));
    for (uint32_t i = e->candidates - 1; i-- > 0 && f->extra_keys.size < PREFETCH_BYTES;)
        buf_blob(&f->extra_keys, meta_key_of(e, &e->candidate[i]));
    f->done = prefetch_done;
    f->ctx = x;
    e->prefetched = true;
    layers_fetch(e->group->shard->layers, f);
}

/* ---- deleting ---- */

struct deletion {
    const struct evictor *evictor;
    struct node_eviction key;
    uint64_t freed_bytes; /* 0 if the key was not evicted */
    bool deferred;        /* the key is larger than the debt, and stays a candidate */
};

static void delete_if_eligible(void *ctx, struct view *v)
{
    struct deletion *d = ctx;
    const struct evictor *e = d->evictor;
    struct object o;
    if (object_get(v, d->key.name, &o) == OBJECT_MISSED || o.type == OBJECT_NONE) return;
    if (is_volatile(e->policy) && o.expire_ms < 0) return;
    d->deferred = (double)prng_below(&v->random, o.live_bytes << 8) >= e->debt_bytes * 256;
    if (d->deferred) return;
    object_delete(v, &o);
    notify_publish(v, 'e', "evicted", o.key);
    d->key.expire_ms = o.expire_ms;
    d->freed_bytes = o.live_bytes;
}

/* Tells watchers, caches and subscribers. The evaluation may have found the key expired instead. */
static void announce(struct group *g, const struct deletion *d)
{
    struct node *n = g->node;
    const struct node_callbacks *callbacks = &n->config.callbacks;
    n->stats.expired += n->view.counts.expired;
    n->stats.evicted += d->freed_bytes > 0;
    if (d->freed_bytes && callbacks->on_eviction) callbacks->on_eviction(callbacks->ctx, &d->key);
}

/* Evicts the worst candidate, or drops it if it may not be evicted. Returns the result of the
 * evaluation; with any result but SHARD_DONE, the candidate stays. */
static enum shard_result evict_next(struct node *n, struct evictor *e)
{
    struct group *g = e->group;
    const struct candidate *c = &e->candidate[e->candidates - 1];
    struct bytes row = meta_key_of(e, c);
    struct deletion d = {e, {g->id, access_key_of(row).db, keys_suffix(row, KEYS_META_HEAD)}};
    bool used = eviction_uses_accesses(e->policy) &&
                access_lookup(n->replicas.limits.access, row, n->wall_ms).stamp != c->stamp;
    if (used || is_locked(e, row)) {
        e->candidates--;
        return SHARD_DONE;
    }
    struct leader_write w = {delete_if_eligible, &d, "evicted", d.key.db, .block = e->prefetched};
    enum shard_result result = replica_write(g, &w, NULL);
    if (result != SHARD_DONE) return result;
    if (view_wrote(&n->view)) announce(g, &d), access_forget(n->replicas.limits.access, row);
    e->debt_bytes = d.deferred ? 0 : e->debt_bytes - (double)d.freed_bytes;
    e->candidates -= !d.deferred;
    if (d.freed_bytes || d.deferred) e->fruitless = false;
    return SHARD_DONE;
}

/* Eviction leaves half of each log entry to clients. */
static bool may_write(struct group *g, size_t batch_before)
{
    return replica_may_write(g, true) &&
           g->shard->batch.size - batch_before < g->shard->batch_max / 2;
}

/* An evictor that cannot continue is queued again by the next round. */
static void run_step(struct eviction *x, struct evictor *e, uint64_t keys)
{
    struct group *g = e->group;
    size_t batch_before = g->shard->batch.size;
    enum shard_result result = SHARD_DONE;
    io_set_activity(x->node->io, "evicting keys", g->id);
    if (!may_write(g, batch_before)) return;
    while (result == SHARD_DONE && keys-- && e->candidates && e->debt_bytes > 0 &&
           may_write(g, batch_before))
        result = evict_next(x->node, e);
    if (result == SHARD_MISS) list_push(&x->needs_read, &e->link);
    if (result == SHARD_FAILED) e->candidates--;
    if (result == SHARD_DONE && (e->candidates || !e->fruitless)) enqueue(x, e);
}

/* Returns the next evictor of the queue that still has work, or NULL. */
static struct evictor *queue_pop(struct eviction *x, struct list *queue)
{
    for (struct list *link; (link = list_pop(queue));)
        if (has_debt(x, LIST_OF(link, struct evictor, link)))
            return LIST_OF(link, struct evictor, link);
    return NULL;
}

bool evict_turn(struct node *n)
{
    struct eviction *x = n->replicas.limits.eviction;
    uint64_t commands = n->stats.evaluated - x->evaluated; /* wraps if the counters were reset */
    x->evaluated = n->stats.evaluated;
    struct evictor *e = queue_pop(x, &x->ready);
    if (e) run_step(x, e, commands < STEP_KEYS_MAX ? STEP_KEYS + commands : STEP_KEYS_MAX);
    if (!x->reading && (e = queue_pop(x, &x->needs_read))) {
        x->reading = true;
        x->reader = e;
        e->candidates ? prefetch_start(x, e) : sample_start(x, e);
    }
    return !list_empty(&x->ready);
}
