/* Estimates how many keys have an expiry, and their mean TTL, for INFO keyspace and the metrics. No
 * exact count is kept. Instead, this node's replicas are sampled periodically for as long as the
 * estimate is being requested.
 *
 * The event loop reads no rows for this. It picks slots from the key counts in memory, and a pool
 * thread reads the first keys of the database in those slots. Keys are stored in the order of their
 * hashes, so these are a random sample. One group of one database is read at a time. */
#include "node/frontend/frontend.h"
#include "base/mem.h"
#include "redis/encoding/object.h"
#include "shard/key_layout.h"
#include "node/report/report.h"

#define SAMPLE_INTERVAL_NS (5000 * MS)
/* A seek among large values reads a large block from each level of the engine. The pause after a
 * sample is therefore at least this multiple of its duration, up to the limit. */
#define PAUSE_FACTOR 50
#define PAUSE_MAX_NS (300000 * MS)
/* A sample consists of RUNS evenly spaced runs of consecutive keys. A database of up to
 * RUNS * RUN_KEYS keys is read completely. */
#define RUNS             64
#define RUN_KEYS         16
#define SAMPLE_BYTES_MAX (16u << 20) /* a sample of long strings ends early */

struct slot_share {
    uint16_t slot;
    uint32_t keys;
};

/* The sample of one database. A pool thread owns it while `pin` is set. */
struct sample {
    uint8_t db;
    int64_t now_ms;
    uint64_t began_at;
    uint32_t next_group; /* an index of node->group */
    /* The keys of all groups are numbered in sequence. A run begins at each multiple of `period`,
     * and `rank` is the number of the next group's first key. */
    uint64_t period, rank;

    struct layers_pin *pin;
    struct buf shares; /* the struct slot_share to read from `pin` */
    uint32_t keys_wanted;

    uint64_t keys, expiring, bytes;
    double ttl_sum_ms;
};

struct expiry_sampler {
    struct node *node;
    struct expiry_stats stats[KEYS_DATABASES];
    uint64_t next_at[KEYS_DATABASES];
    uint64_t due; /* the databases that wait for a sample, including the one in progress */
    struct sample sample;
    struct io_work work;
};

/* ---- reading, on a pool thread ---- */

static bool count_key(void *ctx, struct bytes key, struct bytes value)
{
    struct sample *s = ctx;
    struct object o;
    s->bytes += key.size + value.size;
    if (object_decode(key, value, &o)) {
        s->keys++;
        s->expiring += o.expire_ms >= 0;
        if (o.expire_ms > s->now_ms) s->ttl_sum_ms += (double)(o.expire_ms - s->now_ms);
    }
    return --s->keys_wanted && s->bytes < SAMPLE_BYTES_MAX;
}

static void read_shares(void *ctx)
{
    struct sample *s = &((struct expiry_sampler *)ctx)->sample;
    SCOPED_BUF lo = {0}, hi = {0};
    uint8_t kind = keys_meta_kind(s->db);
    for (size_t at = 0; at < s->shares.size && s->bytes < SAMPLE_BYTES_MAX;) {
        struct slot_share share;
        memcpy(&share, s->shares.data + at, sizeof share);
        at += sizeof share;
        s->keys_wanted = share.keys;
        keys_kind(&lo, share.slot, kind);
        keys_kind(&hi, share.slot, kind + 1);
        /* A read error only makes the sample smaller. The scrub finds the damage. */
        (void)layers_pin_range_readable(s->pin, buf_bytes(&lo), buf_bytes(&hi), count_key, s);
    }
}

/* ---- choosing the slots ---- */

static uint64_t keys_in(const struct group *g, uint8_t db)
{
    bool readable = g->shard && !g->lifecycle.dropping;
    int64_t keys = readable ? key_counts_get(&g->shard->key_counts, db).keys : 0;
    return keys > 0 ? (uint64_t)keys : 0;
}

/* Returns how many of the keys with a lower number than `rank` belong to a run. */
static uint64_t sampled_below(const struct sample *s, uint64_t rank)
{
    uint64_t rest = rank % s->period;
    return rank / s->period * RUN_KEYS + (rest < RUN_KEYS ? rest : RUN_KEYS);
}

static void choose_shares(struct sample *s, const struct key_counts *counts)
{
    for (uint16_t slot = counts->slot_lo; slot < counts->slot_hi; slot++) {
        int64_t keys = key_counts_at(counts, s->db, slot).keys;
        struct slot_share share = {slot, RUN_KEYS};
        if (keys > 0) {
            uint64_t before = sampled_below(s, s->rank);
            s->rank += (uint64_t)keys;
            share.keys = (uint32_t)(sampled_below(s, s->rank) - before);
        } else {
            continue;
        }
        if (share.keys) buf_append(&s->shares, &share, sizeof share);
    }
}

/* ---- scheduling ---- */

static void sample_begin(struct expiry_sampler *x)
{
    struct node *n = x->node;
    uint8_t db = (uint8_t)__builtin_ctzll(x->due);
    uint64_t keys = 0;
    for (uint32_t i = 0; i < n->group_count; i++) keys += keys_in(n->group[i], db);
    uint64_t period = keys / RUNS > RUN_KEYS ? keys / RUNS : RUN_KEYS;
    x->sample = (struct sample){.db = db,
                                .now_ms = n->wall_ms,
                                .began_at = n->now,
                                .period = period,
                                .rank = prng_below(&n->random, period)};
}

static void sample_end(struct expiry_sampler *x)
{
    const struct sample *s = &x->sample;
    x->stats[s->db] = (struct expiry_stats){s->keys ? (double)s->expiring / (double)s->keys : 0,
                                            s->expiring ? s->ttl_sum_ms / (double)s->expiring : 0};
    x->due &= ~(1ull << s->db);
    uint64_t pause = PAUSE_FACTOR * (x->node->now - s->began_at);
    uint64_t at = x->node->now + (pause < PAUSE_MAX_NS ? pause : PAUSE_MAX_NS);
    if (at > x->next_at[s->db]) x->next_at[s->db] = at;
}

/* Starts reading the next group that has a share of the sample. Returns false if there is none. */
static bool read_next_group(struct expiry_sampler *x)
{
    struct node *n = x->node;
    struct sample *s = &x->sample;
    while (s->next_group < n->group_count) {
        struct group *g = n->group[s->next_group++];
        if (keys_in(g, s->db)) choose_shares(s, &g->shard->key_counts);
        if (!s->shares.size) continue;
        s->pin = layers_pin_new(g->shard->layers);
        io_work(n->io, &x->work);
        return true;
    }
    return false;
}

static void sample_continue(struct expiry_sampler *x)
{
    while (!read_next_group(x)) {
        sample_end(x);
        if (!x->due) return;
        sample_begin(x);
    }
}

static void release_group(struct sample *s)
{
    layers_pin_free(s->pin);
    s->pin = NULL;
    buf_deinit(&s->shares);
}

static void read_done(void *ctx)
{
    struct expiry_sampler *x = ctx;
    node_begin_event(x->node);
    release_group(&x->sample);
    sample_continue(x);
}

struct expiry_stats expiry_stats_get(struct node *n, int db)
{
    struct expiry_sampler *x = n->frontend.expiry_sampler;
    if (!x) {
        x = n->frontend.expiry_sampler = mem_zalloc(sizeof *x);
        x->node = n;
        x->work = (struct io_work){.run = read_shares, .done = read_done, .ctx = x};
    }
    if (n->now < x->next_at[db]) return x->stats[db];
    bool idle = !x->due;
    x->next_at[db] = n->now + SAMPLE_INTERVAL_NS;
    x->due |= 1ull << db;
    if (idle) {
        sample_begin(x);
        sample_continue(x);
    }
    return x->stats[db];
}

void expiry_stats_free(struct node *n)
{
    if (n->frontend.expiry_sampler) release_group(&n->frontend.expiry_sampler->sample);
    mem_free(n->frontend.expiry_sampler);
}
