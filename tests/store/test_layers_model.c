/* Compares the layers with a reference model under random operations. The model consists of an
 * array of values, a list of pending changes, and a copy of the array for each flush. After a
 * crash, the layers must equal the copy of the last flush that ran. */
#include "world.h"
#include "base/prng.h"

enum {
    PLAIN = 40,
    OBJECTS = 60,
    MEMBERS = 5,
    KEYS = PLAIN + OBJECTS * MEMBERS,
    CHANGES_MAX = 4000
};

enum change_type { PUT, DEL, WIPE, TRASH };

struct change {
    uint64_t position;
    enum change_type type;
    unsigned which; /* Index of the key or object. */
    uint32_t value;
};

struct state {
    uint32_t value[KEYS]; /* The seed of the value's bytes, or 0 if absent. */
    bool dead[OBJECTS];   /* The object was trashed, so its keys are not compared. */
};

enum { PINS = 4 };

struct pinned {
    struct layers_pin *pin;
    struct state state;
};

struct model {
    struct pinned pinned[PINS];
    struct world w;
    struct prng r;
    struct state applied, now, frozen, durable; /* `frozen` is the state that is being flushed. */
    uint64_t applied_at, last, frozen_at, durable_at;
    bool has_frozen, wiped;            /* A wipe was applied after `frozen`. */
    struct change change[CHANGES_MAX]; /* The pending changes. */
    size_t changes;
    uint32_t values;
    struct buf expected;
};

static struct bytes key_name(unsigned k, char *storage)
{
    if (k < PLAIN)
        (void)snprintf(storage, 24, "m%02u", k);
    else
        (void)snprintf(storage, 24, "s%03u/%u", (k - PLAIN) / MEMBERS, (k - PLAIN) % MEMBERS);
    return bytes_str(storage);
}

static struct bytes value_bytes(uint32_t value, uint8_t *storage)
{
    struct prng r;
    prng_init(&r, value);
    size_t size = value % 50 == 0 ? 9000 : prng_below(&r, 60);
    for (size_t i = 0; i < size; i++) storage[i] = (uint8_t)prng_u64(&r);
    return bytes_of(storage, size);
}

static bool is_dead(const struct state *s, unsigned k)
{
    return k >= PLAIN && s->dead[(k - PLAIN) / MEMBERS];
}

static void state_change(struct state *s, const struct change *c)
{
    switch (c->type) {
    case PUT: s->value[c->which] = c->value; break;
    case DEL: s->value[c->which] = 0; break;
    case WIPE: memset(s->value, 0, sizeof s->value); break;
    case TRASH:
        s->dead[c->which] = true;
        for (unsigned i = 0; i < MEMBERS; i++) s->value[PLAIN + c->which * MEMBERS + i] = 0;
        break;
    }
}

static void refold(struct model *m)
{
    m->now = m->applied;
    for (size_t i = 0; i < m->changes; i++) state_change(&m->now, &m->change[i]);
}

static void apply_to_layers(struct model *m, const struct change *c)
{
    char key[24];
    uint8_t storage[9000];
    switch (c->type) {
    case PUT:
        layers_put(m->w.layers, c->position, key_name(c->which, key),
                   value_bytes(c->value, storage));
        break;
    case DEL: layers_del(m->w.layers, c->position, key_name(c->which, key)); break;
    case WIPE: layers_wipe(m->w.layers, c->position); break;
    case TRASH:
        (void)snprintf(key, sizeof key, "s%03u/", c->which);
        layers_trash(m->w.layers, c->position, bytes_str(key));
        break;
    }
}

static void step_change(struct model *m)
{
    if (m->changes == CHANGES_MAX) return;
    if (m->last == m->applied_at || prng_chance(&m->r, 600000)) m->last++;
    struct change c = {.position = m->last};
    uint64_t dice = prng_below(&m->r, 100);
    c.type = dice < 62 ? PUT : dice < 94 ? DEL : dice < 98 ? TRASH : WIPE;
    if (c.type == TRASH) {
        c.which = (unsigned)prng_below(&m->r, OBJECTS);
        if (m->now.dead[c.which]) return;
    } else {
        c.which = (unsigned)prng_below(&m->r, KEYS);
        if (prng_below(&m->r, 2)) c.which %= PLAIN;
        if (is_dead(&m->now, c.which)) return; /* A trashed object is never written again. */
        c.value = ++m->values;
    }
    m->change[m->changes++] = c;
    state_change(&m->now, &c);
    apply_to_layers(m, &c);
}

static void model_apply(struct model *m, uint64_t position)
{
    size_t i = 0;
    for (; i < m->changes && m->change[i].position <= position; i++) {
        state_change(&m->applied, &m->change[i]);
        m->wiped |= m->change[i].type == WIPE;
    }
    memmove(m->change, m->change + i, (m->changes - i) * sizeof *m->change);
    m->changes -= i;
    m->applied_at = position;
}

static void step_apply(struct model *m)
{
    uint64_t position = m->applied_at + prng_below(&m->r, m->last - m->applied_at + 1);
    model_apply(m, position);
    layers_set_applied(m->w.layers, position);
}

static void step_drop(struct model *m)
{
    m->changes = 0;
    m->last = m->applied_at;
    refold(m);
    layers_drop_pending(m->w.layers);
}

static void step_flush(struct model *m)
{
    char record[32];
    bool fresh = !m->has_frozen || m->wiped;
    (void)snprintf(record, sizeof record, "%llu", (unsigned long long)m->applied_at);
    if (!layers_flush(m->w.layers, m->applied_at, bytes_str(record)) || !fresh) return;
    m->frozen = m->applied;
    m->frozen_at = m->applied_at;
    m->has_frozen = true;
    m->wiped = false;
}

/* Runs the queued background jobs. A flush that has run survives a crash. */
static void step_run(struct model *m)
{
    bool full = !m->w.rocks && prng_chance(&m->r, 200000);
    if (m->w.disk) engine_mem_set_full(m->w.disk, full);
    bool ran = m->w.pool.ran < m->w.pool.count && layers_flushing(m->w.layers);
    pool_run(&m->w.pool);
    if (ran && !full) m->durable = m->frozen, m->durable_at = m->frozen_at;
    if (m->w.disk) engine_mem_set_full(m->w.disk, false);
    if (prng_below(&m->r, 2)) return;
    bool flushing = layers_flushing(m->w.layers);
    pool_finish(&m->w.pool);
    if (flushing && m->w.error == 0) {
        assert_int_equal(m->w.flushed, m->frozen_at);
        m->has_frozen = false;
    }
}

static void pins_drop(struct model *m)
{
    for (int i = 0; i < PINS; i++) {
        layers_pin_free(m->pinned[i].pin);
        m->pinned[i].pin = NULL;
    }
}

static void step_crash(struct model *m)
{
    struct buf record = {0};
    pins_drop(m);
    world_crash(&m->w);
    m->applied = m->now = m->durable;
    m->applied_at = m->last = m->durable_at;
    m->changes = 0;
    m->has_frozen = false;
    enum engine_result result = layers_flushed_record(m->w.layers, &record);
    if (m->durable_at == 0)
        assert_int_equal(result, ENGINE_ABSENT);
    else {
        buf_u8(&record, 0);
        assert_int_equal(strtoull((char *)record.data, NULL, 10), m->durable_at);
    }
    layers_set_applied(m->w.layers, m->durable_at);
    buf_deinit(&record);
}

static void on_fetched(void *ctx, struct layers_fetch *f)
{
    (void)ctx, (void)f;
}

/* Fetches rows after a cache miss. This also completes all other queued jobs, as a real pool
 * would. */
static void model_fetch(struct model *m, struct bytes lo, struct bytes hi, bool reverse)
{
    struct layers_fetch f = {.reverse = reverse, .done = on_fetched};
    buf_append_bytes(&f.lo, lo);
    buf_append_bytes(&f.hi, hi);
    bool flushing = layers_flushing(m->w.layers), ran = m->w.pool.ran > 0;
    layers_fetch(m->w.layers, &f);
    pool_finish(&m->w.pool);
    if (flushing) {
        if (!ran) m->durable = m->frozen, m->durable_at = m->frozen_at;
        if (m->w.error == 0) m->has_frozen = false;
    }
    assert_true(f.result == ENGINE_FOUND || f.result == ENGINE_ABSENT);
    buf_deinit(&f.lo);
    buf_deinit(&f.hi);
}

static void step_get(struct model *m)
{
    char name[24];
    uint8_t storage[9000];
    unsigned k = (unsigned)prng_below(&m->r, KEYS);
    if (is_dead(&m->now, k)) return;
    struct bytes key = key_name(k, name), value;
    bool block = prng_chance(&m->r, 200000);
    enum engine_result result = layers_get(m->w.layers, key, block, &value);
    if (result == ENGINE_MISS) {
        assert_false(block);
        model_fetch(m, key, (struct bytes){0}, false);
        result = layers_get(m->w.layers, key, false, &value);
    }
    assert_int_equal(result, m->now.value[k] ? ENGINE_FOUND : ENGINE_ABSENT);
    if (m->now.value[k]) assert_true(bytes_equal(value, value_bytes(m->now.value[k], storage)));
}

struct walk {
    const struct state *state;
    bool reverse;
    unsigned next, end; /* The expected keys are [next, end), descending if `reverse` is set. */
    uint32_t left;
};

static bool walk_each(void *ctx, struct bytes key, struct bytes value)
{
    struct walk *w = ctx;
    const struct state *s = w->state;
    char name[24];
    uint8_t storage[9000];
    if (key.data[0] == 's') { /* Trashed rows may or may not be visible. */
        unsigned object = (unsigned)strtoul((const char *)key.data + 1, NULL, 10);
        if (s->dead[object]) return true;
    }
    while (w->next < w->end && s->value[w->reverse ? w->end - 1 : w->next] == 0) {
        if (w->reverse)
            w->end--;
        else
            w->next++;
    }
    assert_true(w->next < w->end);
    unsigned k = w->reverse ? --w->end : w->next++;
    assert_true(bytes_equal(key, key_name(k, name)));
    assert_true(bytes_equal(value, value_bytes(s->value[k], storage)));
    return --w->left > 0;
}

static void step_range(struct model *m)
{
    unsigned a = (unsigned)prng_below(&m->r, KEYS), b = (unsigned)prng_below(&m->r, KEYS);
    char low[24], high[24];
    struct bytes lo = key_name(a < b ? a : b, low), hi = key_name(a < b ? b : a, high);
    struct walk start = {&m->now, prng_below(&m->r, 2), a < b ? a : b, a < b ? b : a,
                         1 + (uint32_t)prng_below(&m->r, 30)},
                walk;
    enum engine_result result;
    for (int attempt = 0;; attempt++) {
        walk = start;
        result = layers_range(m->w.layers, lo, hi, walk.reverse, attempt == 8, walk_each, &walk);
        if (result != ENGINE_MISS) break;
        assert_true(attempt < 8);
        model_fetch(m, lo, hi, walk.reverse);
    }
    if (result == ENGINE_FOUND)
        assert_int_equal(walk.left, 0);
    else {
        assert_int_equal(result, ENGINE_ABSENT);
        while (walk.next < walk.end) assert_int_equal(m->now.value[walk.next++], 0);
    }
}

/* A pin must show the state that was applied at its creation, regardless of later changes. */
static void step_pin(struct model *m)
{
    struct pinned *k = &m->pinned[prng_below(&m->r, PINS)];
    if (!k->pin) {
        *k = (struct pinned){layers_pin_new(m->w.layers), m->applied};
        return;
    }
    if (prng_below(&m->r, 2)) (void)layers_pin_detach(k->pin);
    struct walk walk = {&k->state, false, 0, KEYS, UINT32_MAX};
    assert_int_equal(layers_pin_range(k->pin, BYTES("a"), BYTES("z"), walk_each, &walk),
                     ENGINE_ABSENT);
    while (walk.next < walk.end) assert_int_equal(k->state.value[walk.next++], 0);
    if (prng_below(&m->r, 3)) return;
    layers_pin_free(k->pin);
    k->pin = NULL;
}

/* The digest must equal that of new layers that hold only the applied state. */
static void step_digest(struct model *m)
{
    struct world other;
    uint64_t digest, keys, expected, expected_keys;
    char name[24];
    uint8_t storage[9000];
    world_init(&other, false, 0, 1);
    for (unsigned k = 0; k < KEYS; k++)
        if (m->applied.value[k])
            layers_put(other.layers, 1, key_name(k, name),
                       value_bytes(m->applied.value[k], storage));
    layers_set_applied(other.layers, 1);
    assert_int_equal(layers_digest(other.layers, &expected, &expected_keys), ENGINE_FOUND);
    assert_int_equal(layers_digest(m->w.layers, &digest, &keys), ENGINE_FOUND);
    assert_int_equal(keys, expected_keys);
    assert_true(digest == expected);
    world_deinit(&other);
}

static void run_model(bool rocks, uint64_t seed, int steps)
{
    struct model *m = calloc(1, sizeof *m);
    prng_init(&m->r, seed);
    world_init(&m->w, rocks, 300000, seed);
    bool crashes = seed % 2;
    for (int i = 0; i < steps; i++) {
        uint64_t dice = prng_below(&m->r, 1000);
        if (dice < 450)
            step_change(m);
        else if (dice < 520)
            step_apply(m);
        else if (dice < 535)
            step_drop(m);
        else if (dice < 565)
            step_flush(m);
        else if (dice < 600)
            step_run(m);
        else if (dice < 850)
            step_get(m);
        else if (dice < 970)
            step_range(m);
        else if (dice < 980)
            step_digest(m);
        else if (dice < 990)
            value_cache_end_iteration(m->w.cache);
        else if (dice < 991 && crashes)
            step_crash(m);
        else
            step_pin(m);
        if (dice % 16 == 0) layers_check(m->w.layers);
    }
    pins_drop(m);
    world_deinit(&m->w);
    free(m);
}

TEST(layers_on_the_memory_engine_agree_with_the_model_through_flushes_and_crashes)
{
    for (uint64_t seed = 1; seed <= test_rounds(60); seed++) run_model(false, seed, 6000);
}

TEST(layers_on_rocksdb_agree_with_the_model_through_flushes_and_crashes, CI)
{
    for (uint64_t seed = 1; seed <= test_rounds(8); seed++) run_model(true, seed, 3000);
}
