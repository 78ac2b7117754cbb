#include "features/eviction/evict.h"
#include "base/mem.h"
#include "node/core/settings.h"
#include "node/core/feature.h"
#include "node/replica/background.h"
#include "node/replica/leader_hooks.h"
#include "node/replica/replica.h"
#include "redis/encoding/object.h"
#include "shard/key_sample.h"

#include <stdlib.h>

#define STEP_KEYS      100 /* deletions per step, plus one per command since the previous step */
#define STEP_KEYS_MAX  2000
#define PREFETCH_BYTES (64u << 10) /* of key names */
#define SAMPLED_MIN    64          /* keys to choose from, unless the group has fewer */
/* Redis also keeps the best candidates of earlier samples. These extra ones make up for that. */
#define EXTRA_SAMPLES 3
#define MIXED_MAX     4  /* a sample is at least this fraction of the group's ranking */
#define MIXED_MIN     3  /* samples that a ranking needs, unless they have covered the group */
#define BARREN_MAX    16 /* samples of one slot without an eviction, before the rest is skipped */
#define GROWTH_MAX    (1 + 1.0 / 16) /* a group that has grown by this factor is sampled again */
#define USED_MS_MAX   (1ll << 47)

struct candidate {
    uint64_t rank;  /* the highest is evicted first */
    uint32_t stamp; /* access_info.stamp when the key was ranked */
    uint32_t at;    /* offset of the key's meta row key, as a blob, in evictor.keys */
};

/* The estimate of a group's ranking, as a moving average over samples. The keys of one hash tag may
 * be all hot or all cold, and may fill many samples. Samples that start in the same slot therefore
 * replace each other in the average. */
struct estimate {
    struct ranking ranking;
    struct ranking earlier; /* without the samples of `slot` */
    uint16_t slot;          /* where the latest sample started; SLOT_COUNT after the last slot */
    uint8_t mixed;          /* the number of samples in `ranking`, up to MIXED_MAX */
    uint8_t barren;         /* consecutive samples of `slot` from which nothing was evicted */
    bool known;             /* enough keys have been seen to report `ranking` */
    bool outdated;          /* a new sample is needed, even without a debt */
    double bytes;           /* the size of the group at the latest sample */
    double turnover_left;   /* the estimate is outdated after this much evict_order.turnover */
};

/* The eviction from one set of databases in one group, while its leader and its slots stay the
 * same. g->feature[FEATURE_EVICTION] is the group's first evictor. */
struct evictor {
    struct evictor *next; /* of the same group */
    struct list link;     /* in one of the node's queues, or in none */
    struct group *group;
    struct evict_order order; /* its debt is valid during `round` */
    uint64_t round;
    uint32_t unserved_rounds; /* rounds with a debt since the last progress */
    struct estimate estimate;

    struct buf cursor;       /* of the sampling */
    struct buf keys;         /* as in struct key_sample */
    uint32_t sampled;        /* the number of `keys` while they are being collected; otherwise 0 */
    int64_t spanned;         /* all keys in the slots that the collection has passed */
    bool sampled_from_start; /* the collection has passed the first slot */
    bool sampled_to_end;     /* and the last one, possibly before the first */
    struct candidate *candidate; /* ascending by rank */
    uint32_t candidates;
    uint64_t own_threshold; /* of the latest sample alone */
    /* The candidates from this index on were loaded once, so a further miss blocks on the disk. */
    uint32_t prefetched_from;
    bool fruitless; /* no candidate of the last sample has been evicted */
    /* How often the sampling has reached the last slot since it last found a key. After two times,
     * it has searched every slot. */
    uint8_t empty_passes;
    uint64_t eligible_position; /* log position of the last write of an eligible key */
};

struct eviction {
    struct node *node;
    bool deleting;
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

struct eviction *evict_new(struct node *n)
{
    struct eviction *x = mem_zalloc(sizeof *x);
    x->node = n;
    list_init(&x->ready);
    list_init(&x->needs_read);
    return x;
}

static struct evictor *evictors_of(const struct group *g)
{
    return g->feature[FEATURE_EVICTION];
}

void evict_discard(struct eviction *x, struct group *g)
{
    for (struct evictor *e; (e = evictors_of(g));) {
        g->feature[FEATURE_EVICTION] = e->next;
        if (x->reader == e) x->reader = NULL;
        list_remove(&e->link);
        buf_deinit(&e->cursor);
        buf_deinit(&e->keys);
        mem_free(e->candidate);
        mem_free(e);
    }
}

void evict_reset(struct eviction *x)
{
    for (uint32_t i = 0; i < x->node->group_count; i++) evict_discard(x, x->node->group[i]);
}

void evict_free(struct eviction *x)
{
    evict_reset(x);
    layers_fetch_deinit(&x->fetch);
    mem_free(x);
}

static bool is_volatile(enum eviction_policy p)
{
    return p >= EVICT_VOLATILE_LRU;
}

static bool is_random(enum eviction_policy p)
{
    return p == EVICT_ALLKEYS_RANDOM || p == EVICT_VOLATILE_RANDOM;
}

static bool is_exhausted(const struct evictor *e)
{
    return e->empty_passes >= 2;
}

static bool has_data(const struct evictor *e)
{
    return e->group->shard && !e->group->broken;
}

static bool has_work(const struct eviction *x, const struct evictor *e)
{
    return e->round == x->round && (e->order.debt_bytes > 0 || e->estimate.outdated) &&
           !is_exhausted(e) && has_data(e);
}

static uint64_t threshold_of(const struct evictor *e)
{
    return e->order.threshold ? e->order.threshold : e->own_threshold;
}

static bool has_victim(const struct evictor *e)
{
    return e->candidates && e->candidate[e->candidates - 1].rank >= threshold_of(e) &&
           !e->estimate.outdated;
}

static void enqueue(struct eviction *x, struct evictor *e)
{
    if (!list_empty(&e->link) || x->reader == e || !has_work(x, e)) return;
    list_push(has_victim(e) ? &x->ready : &x->needs_read, &e->link);
}

void evict_begin_round(struct eviction *x)
{
    x->round++;
}

double evict_cold_fraction(const struct node *n, enum eviction_policy policy)
{
    if (is_random(policy)) return 0.5;
    return 1.0 /
           (double)(setting_number(n, eviction_setting(SETTING_MAXMEMORY_SAMPLES)) + EXTRA_SAMPLES);
}

/* A group whose keys are hot gets no debt, and so would never notice that they have cooled down. */
static void age_estimate(struct estimate *s, const struct evict_order *order)
{
    s->turnover_left -= order->turnover;
    if (s->known && order->threshold)
        s->outdated |= s->turnover_left < 0 || order->bytes > s->bytes * GROWTH_MAX;
}

void evict_assign(struct eviction *x, struct group *g, const struct evict_order *order)
{
    struct evictor *e = evictors_of(g);
    while (e && e->order.dbs != order->dbs) e = e->next;
    if (!e) {
        e = mem_alloc(sizeof *e);
        *e = (struct evictor){.next = evictors_of(g),
                              .group = g,
                              .estimate.slot = SLOT_COUNT,
                              .eligible_position = g->shard->written_high};
        list_init(&e->link);
        g->feature[FEATURE_EVICTION] = e;
    }
    e->order = *order;
    e->round = x->round;
    e->unserved_rounds += order->debt_bytes > 0 && e->unserved_rounds < EVICT_STALL_ROUNDS;
    age_estimate(&e->estimate, order);
    enqueue(x, e);
}

void evict_put_rankings(const struct group *g, struct buf *out)
{
    for (const struct evictor *e = evictors_of(g); e; e = e->next) {
        struct ranking ranking = e->estimate.known ? e->estimate.ranking : ranking_unknown();
        buf_varint(out, e->order.dbs);
        buf_u8(out, (uint8_t)e->order.policy);
        buf_u8(out, e->unserved_rounds == EVICT_STALL_ROUNDS);
        ranking_put(out, &ranking);
    }
}

uint64_t evict_exhausted(const struct group *g)
{
    uint64_t dbs = 0;
    for (const struct evictor *e = evictors_of(g); e; e = e->next)
        if (is_exhausted(e)) dbs |= e->order.dbs;
    return dbs;
}

uint64_t evict_note_put(struct group *g, struct bytes row)
{
    for (struct evictor *e = evictors_of(g); e; e = e->next) {
        if (!key_sample_matches(e->order.dbs, is_volatile(e->order.policy), row)) continue;
        uint64_t revived = is_exhausted(e) ? e->order.dbs : 0;
        e->empty_passes = 0;
        e->eligible_position = g->shard->next;
        return revived;
    }
    return 0;
}

/* ---- choosing candidates ---- */

static bool is_locked(const struct evictor *e, struct bytes meta_key)
{
    return locks_skip_key(&e->group->locks, keys_meta_db(meta_key),
                          keys_suffix(meta_key, KEYS_META_HEAD), LOCK_SKIPPED_BY_EVICTION);
}

/* After a restart, most keys have no entry in the access table. They count as keys that were new
 * when the table was created. Otherwise this node's groups would lose all their keys first. */
static uint64_t rank_by_use(struct node *n, enum eviction_policy policy, struct access_info used)
{
    const struct access_table *t = n->replicas.key_uses;
    if (!used.known) {
        if (access_table_has_overflowed(t)) return RANK_COLDEST;
        used.idle_ms = n->wall_ms > t->created_ms ? n->wall_ms - t->created_ms : 0;
        int64_t decay = t->decay_minutes ? used.idle_ms / 60000 / t->decay_minutes : 0;
        used.frequency = (uint8_t)(decay < ACCESS_FREQUENCY_NEW ? ACCESS_FREQUENCY_NEW - decay : 0);
    }
    uint64_t rarity = eviction_uses_frequency(policy) ? UINT8_MAX - used.frequency : 0;
    int64_t used_ms = used.known ? access_stamp_ms(used.stamp, n->wall_ms) : t->created_ms;
    return (rarity << 48) + (uint64_t)(USED_MS_MAX - used_ms);
}

/* A rank does not change with time, so ranks from different samples are comparable. An old rank can
 * only make a key look too cold, and the attempt to evict it corrects that. */
static uint64_t rank_of(struct node *n, enum eviction_policy policy, struct access_info used,
                        uint64_t expire_ms)
{
    if (is_random(policy)) return 1 + prng_below(&n->random, RANK_COLDEST);
    if (eviction_uses_accesses(policy)) return rank_by_use(n, policy, used);
    return expire_ms < RANK_COLDEST ? RANK_COLDEST - expire_ms : 1;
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

/* Makes the unlocked keys of e->keys the candidates. */
static void rank_candidates(struct node *n, struct evictor *e)
{
    uint32_t count = 0;
    e->candidate = mem_realloc(e->candidate, (e->sampled + 1) * sizeof *e->candidate);
    for (struct reader r = reader_of(buf_bytes(&e->keys)); reader_remaining(&r);) {
        uint32_t at = (uint32_t)(r.at - e->keys.data);
        struct bytes row = reader_blob(&r);
        struct access_info used = access_lookup(n->replicas.key_uses, row, n->wall_ms);
        uint64_t rank = rank_of(n, e->order.policy, used, reader_u64(&r));
        if (!is_locked(e, row)) e->candidate[count++] = (struct candidate){rank, used.stamp, at};
    }
    qsort(e->candidate, count, sizeof *e->candidate, by_rank);
    e->candidates = e->prefetched_from = count;
}

/* Returns the rank of the candidate that has this fraction of the others above it. */
static uint64_t rank_at(const struct evictor *e, double fraction)
{
    if (!e->candidates) return 0;
    return e->candidate[e->candidates - 1 - (uint32_t)(fraction * (e->candidates - 0.5))].rank;
}

/* Returns the number of keys that the evictor's databases have in the slots [lo, hi). */
static int64_t keys_in_slots(const struct evictor *e, uint16_t lo, uint16_t hi)
{
    const struct key_counts *counts = &e->group->shard->key_counts;
    bool all = lo == counts->slot_lo && hi == counts->slot_hi;
    int64_t keys = 0;
    for (uint8_t db = 0; db < counts->dbs; db++) {
        if (!(e->order.dbs >> db & 1) || !counts->db[db].keys) continue;
        if (all) keys += counts->db[db].keys;
        for (uint16_t slot = lo; slot < hi && !all; slot++)
            keys += key_counts_at(counts, db, slot).keys;
    }
    return keys;
}

/* Returns the fraction of the group's keys that `keys` are. */
static double part_of_group(const struct evictor *e, int64_t keys)
{
    int64_t all = keys_in_slots(e, e->group->shard->slot_lo, e->group->shard->slot_hi);
    return keys < all ? (double)keys / (double)all : 1;
}

/* Adds the new candidates to the estimate. They represent `represented` keys of the group. */
static void update_estimate(struct evictor *e, int64_t represented)
{
    struct estimate *s = &e->estimate;
    struct ranking sample = {.eligible = represented ? e->candidates / (double)represented : 0};
    for (int i = 0; i < RANKING_BANDS; i++) sample.rank[i] = rank_at(e, ranking_band_median(i));
    bool whole = e->sampled_from_start && !e->cursor.size;
    uint16_t slot = e->group->shard->slot_lo;
    if (e->keys.size) slot = be16_get(meta_key_of(e, &(struct candidate){.at = 0}).data);

    s->barren = slot == s->slot && e->fruitless ? s->barren + 1 : 0;
    if (slot != s->slot) s->earlier = s->ranking;
    if (slot != s->slot && s->mixed < MIXED_MAX) s->mixed++;
    double part = part_of_group(e, keys_in_slots(e, slot, slot + 1));
    if (part < 1.0 / s->mixed) part = 1.0 / s->mixed;
    if (whole) part = 1;
    s->ranking = ranking_mix(&s->earlier, &sample, part);
    s->slot = slot;
}

/* The keys of a slot are in random order, so a long run of hot ones means that the slot is hot. */
static void skip_barren_slot(struct evictor *e)
{
    struct estimate *s = &e->estimate;
    if (s->barren < BARREN_MAX) return;
    s->barren = 0;
    if (!e->cursor.size || be16_get(e->cursor.data) != s->slot) return;
    buf_clear(&e->cursor);
    if (s->slot + 1 < e->group->shard->slot_hi) keys_kind(&e->cursor, s->slot + 1, 0);
}

static void finish_collection(struct node *n, struct evictor *e)
{
    struct estimate *s = &e->estimate;
    double cold = evict_cold_fraction(n, e->order.policy);
    int64_t represented = e->spanned > e->sampled ? e->spanned : e->sampled;
    rank_candidates(n, e);
    e->own_threshold = rank_at(e, cold);
    update_estimate(e, represented);
    skip_barren_slot(e);
    bool wrapped = e->sampled_to_end || !e->cursor.size;
    if (wrapped) s->slot = SLOT_COUNT;
    s->known |= s->mixed >= MIXED_MIN || wrapped;
    s->outdated = false;
    s->bytes = e->order.bytes;
    /* A group with an average debt needs its next sample after half of this. */
    s->turnover_left = 2 * cold * part_of_group(e, represented);
    e->sampled = 0;
    e->spanned = 0;
    e->sampled_from_start = e->sampled_to_end = false;
    e->fruitless = true;
}

/* Collects samples until there are enough keys to choose from, or all that the group has. Returns
 * true if it has replaced the candidates. */
static bool add_sample(struct node *n, struct evictor *e, const struct key_sample *sample)
{
    uint16_t from = e->cursor.size ? be16_get(e->cursor.data) : e->group->shard->slot_lo;
    uint16_t to = sample->cursor.size ? be16_get(sample->cursor.data) : e->group->shard->slot_hi;
    if (!e->sampled) buf_clear(&e->keys);
    buf_append_bytes(&e->keys, buf_bytes(&sample->keys));
    e->sampled += sample->count;
    if (is_volatile(e->order.policy)) e->spanned += keys_in_slots(e, from, to);
    e->sampled_from_start |= !e->cursor.size;
    buf_clear(&e->cursor);
    buf_append_bytes(&e->cursor, buf_bytes(&sample->cursor));
    e->sampled_to_end |= !e->cursor.size;
    if (e->sampled < SAMPLED_MIN && (e->cursor.size || !e->sampled_from_start)) return false;
    finish_collection(n, e);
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
    return e && has_data(e) ? e : NULL;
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
        e->unserved_rounds = 0;
        /* After a search without result, the next round may start another. */
        if (!chosen || has_victim(e)) enqueue(x, e);
    }
    key_sample_free(x->sample);
    x->sample = NULL;
}

static void sample_start(struct eviction *x, struct evictor *e)
{
    enum key_sample_source source = !is_volatile(e->order.policy) ? KEY_SAMPLE_ALL
                                    : e->order.policy == EVICT_VOLATILE_TTL
                                        ? KEY_SAMPLE_EXPIRING_FIRST
                                        : KEY_SAMPLE_EXPIRING;
    e->candidates = 0;
    x->sample = key_sample_new(e->group->shard, e->order.dbs, source, buf_bytes(&e->cursor));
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

/* Loads the rows of the next candidates into the caches. */
static void prefetch_start(struct eviction *x, struct evictor *e)
{
    struct layers_fetch *f = &x->fetch;
    buf_clear(&f->lo);
    buf_clear(&f->extra_keys);
    buf_append_bytes(&f->lo, meta_key_of(e, &e->candidate[e->candidates - 1]));
    uint32_t i = e->candidates - 1;
    while (i && e->candidate[i - 1].rank >= threshold_of(e) && f->extra_keys.size < PREFETCH_BYTES)
        buf_blob(&f->extra_keys, meta_key_of(e, &e->candidate[--i]));
    f->done = prefetch_done;
    f->ctx = x;
    e->prefetched_from = i;
    layers_fetch(e->group->shard->layers, f);
}

/* ---- deleting ---- */

struct deletion {
    const struct evictor *evictor;
    struct node_eviction key;
    uint64_t freed_bytes; /* 0 if the key was not evicted */
    bool deferred;        /* the key is larger than the debt, and stays a candidate */
};

/* Adds an average key's share of the index rows to a key's own bytes. */
static uint64_t with_index_rows(const struct group *g, uint8_t db, uint64_t bytes)
{
    uint64_t rows = db ? 0 : leader_hooks_derived_bytes(g);
    double keys = rows ? (double)key_counts_bytes(&g->shard->key_counts, db) : 0;
    return keys > 0 ? bytes + (uint64_t)((double)bytes * (double)rows / keys) : bytes;
}

static void delete_if_eligible(void *ctx, struct view *v)
{
    struct deletion *d = ctx;
    const struct evictor *e = d->evictor;
    struct object o;
    if (object_get(v, d->key.name, &o) == OBJECT_MISSED || o.type == OBJECT_NONE) return;
    if (is_volatile(e->order.policy) && o.expire_ms < 0) return;
    uint64_t bytes = with_index_rows(e->group, d->key.db, o.live_bytes);
    d->deferred = (double)prng_below(&v->random, bytes << 8) >= e->order.debt_bytes * 256;
    if (d->deferred) return;
    object_delete(v, &o);
    notify_publish(v, 'e', "evicted", o.key);
    d->key.expire_ms = o.expire_ms;
    d->freed_bytes = bytes;
}

/* The evaluation may have found the key expired instead. */
static void count_deletion(struct group *g, const struct deletion *d)
{
    struct node *n = g->node;
    const struct node_callbacks *callbacks = &n->config.callbacks;
    n->stats.expired += n->view.counts.expired;
    n->stats.evicted += d->freed_bytes > 0;
    if (d->freed_bytes && callbacks->on_eviction) callbacks->on_eviction(callbacks->ctx, &d->key);
}

/* Evicts the worst candidate, or drops it if it may not be evicted. Returns the result of the
 * evaluation; with any result but SHARD_DONE, the candidate stays. After SHARD_FAILED, the term may
 * have ended, which frees the evictor. */
static enum shard_result evict_next(struct eviction *x, struct evictor *e)
{
    struct node *n = x->node;
    struct group *g = e->group;
    const struct candidate *c = &e->candidate[e->candidates - 1];
    struct bytes row = meta_key_of(e, c);
    struct deletion d = {e, {g->id, access_key_of(row).db, keys_suffix(row, KEYS_META_HEAD)}};
    bool used = eviction_uses_accesses(e->order.policy) &&
                access_lookup(n->replicas.key_uses, row, n->wall_ms).stamp != c->stamp;
    if (used || is_locked(e, row)) {
        e->candidates--;
        return SHARD_DONE;
    }
    bool prefetched = e->candidates > e->prefetched_from;
    struct leader_write w = {delete_if_eligible, &d, "evicted", d.key.db, .block = prefetched};
    x->deleting = true;
    enum shard_result result = replica_write(g, &w, NULL);
    x->deleting = false;
    if (result != SHARD_DONE) return result;
    if (view_wrote(&n->view)) {
        count_deletion(g, &d);
        access_forget(n->replicas.key_uses, row);
    }
    e->order.debt_bytes = d.deferred ? 0 : e->order.debt_bytes - (double)d.freed_bytes;
    e->candidates -= !d.deferred;
    if (d.freed_bytes || d.deferred) {
        e->fruitless = false;
        e->unserved_rounds = 0;
    }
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
    while (result == SHARD_DONE && keys-- && has_victim(e) && e->order.debt_bytes > 0 &&
           may_write(g, batch_before))
        result = evict_next(x, e);
    if (result == SHARD_MISS) list_push(&x->needs_read, &e->link);
    if (result == SHARD_FAILED && evictors_of(g)) e->candidates--;
    if (result == SHARD_DONE && (has_victim(e) || !e->fruitless || e->estimate.outdated))
        enqueue(x, e);
}

/* Returns the next evictor of the queue that still has work, or NULL. */
static struct evictor *queue_pop(struct eviction *x, struct list *queue)
{
    for (struct list *link; (link = list_pop(queue));)
        if (has_work(x, LIST_OF(link, struct evictor, link)))
            return LIST_OF(link, struct evictor, link);
    return NULL;
}

bool evict_is_deleting(const struct eviction *x)
{
    return x->deleting;
}

bool evict_turn(struct eviction *x)
{
    struct node *n = x->node;
    uint64_t commands = n->stats.evaluated - x->evaluated;
    x->evaluated = n->stats.evaluated;
    struct evictor *e = queue_pop(x, &x->ready);
    if (e) run_step(x, e, commands < STEP_KEYS_MAX ? STEP_KEYS + commands : STEP_KEYS_MAX);
    if (!x->reading && (e = queue_pop(x, &x->needs_read))) {
        x->reading = true;
        x->reader = e;
        has_victim(e) ? prefetch_start(x, e) : sample_start(x, e);
    }
    return !list_empty(&x->ready);
}
