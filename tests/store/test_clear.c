/* Compares layers_clear (store/clear.h) with a naive model, on both storage engines.
 *
 * A key is a slot "a0" to "a2", a kind, and a name. The kinds '0' to '2' are the classes, and the
 * kind 'x' has rows of all classes. A row of those kinds may own the rows of the kind 'e' whose
 * name is its value. Rows of the kind 't' have no class. */
#include "world.h"
#include "base/prng.h"

#include <errno.h>
#include <unistd.h>

#define SLOTS         3
#define CLASSES       3
#define NAMES         4
#define KEY_BYTES     16
#define ROWS_MAX      256
#define BALLAST_BYTES 2000

static uint64_t classified; /* Counts the calls of class_of. */

static uint64_t class_of(struct bytes key)
{
    classified++;
    if (key.data[2] == 'x') return key.size > 3 ? 1u << (key.data[3] - '0') : (1u << CLASSES) - 1;
    return key.data[2] <= '9' ? 1u << (key.data[2] - '0') : 0;
}

static bool owns(struct bytes key, struct bytes value, uint8_t prefix[CLEAR_PREFIX_BYTES])
{
    if (key.data[2] > '9' || value.size != CLEAR_PREFIX_BYTES) return false;
    memcpy(prefix, value.data, CLEAR_PREFIX_BYTES);
    return true;
}

static const struct clear_scheme scheme = {class_of, owns, 'e'};

struct state {
    struct row {
        char key[KEY_BYTES], value[BALLAST_BYTES + 1];
    } row[ROWS_MAX];
    size_t count;
};

struct model {
    struct world w;
    struct prng random;
    struct state now, applied, pinned;
    struct layers_pin *pin;
    uint64_t position, applied_position;
    unsigned objects;
};

static unsigned draw(struct model *m, unsigned below)
{
    return (unsigned)prng_below(&m->random, below);
}

static struct row *find(struct state *s, struct bytes key)
{
    for (struct row *r = s->row; r < s->row + s->count; r++)
        if (bytes_equal(bytes_str(r->key), key)) return r;
    return NULL;
}

static void erase_prefix(struct state *s, const char *prefix)
{
    for (size_t i = s->count; i--;)
        if (bytes_starts_with(bytes_str(s->row[i].key), prefix)) s->row[i] = s->row[--s->count];
}

static bool is_owner(const struct row *r)
{
    return owns(bytes_str(r->key), bytes_str(r->value), (uint8_t[CLEAR_PREFIX_BYTES]){0});
}

/* ---- writes ---- */

static void put(struct model *m, const char *key, const char *value)
{
    struct row *r = find(&m->now, bytes_str(key));
    assert_true(m->now.count < ROWS_MAX);
    if (!r) r = &m->now.row[m->now.count++];
    strcpy(r->key, key), strcpy(r->value, value);
    world_put(&m->w, m->position, key, value);
}

static void del(struct model *m, const char *key)
{
    erase_prefix(&m->now, key);
    layers_del(m->w.layers, m->position, bytes_str(key));
}

static void put_element(struct model *m, const char *prefix)
{
    char key[KEY_BYTES];
    snprintf(key, sizeof key, "%.11s%u", prefix, draw(m, 3));
    put(m, key, "element");
}

/* Creates a key, or else changes its elements, moves it to another class, or deletes it. */
static void write_key(struct model *m)
{
    struct row r = {.key = {'a', (char)('0' + draw(m, SLOTS)), (char)('0' + draw(m, CLASSES)),
                            (char)('0' + draw(m, NAMES))}};
    const struct row *old = find(&m->now, bytes_str(r.key));
    if (!old) {
        snprintf(r.value, sizeof r.value, draw(m, 3) ? "a%ce%08u" : "%c%u", r.key[1], ++m->objects);
        put(m, r.key, r.value);
        if (is_owner(&r)) put_element(m, r.value);
        return;
    }
    struct row moved = r = *old;
    moved.key[2] = (char)('0' + draw(m, CLASSES));
    if (is_owner(&r) && draw(m, 3) == 0) return put_element(m, r.value);
    bool moves = !find(&m->now, bytes_str(moved.key));
    del(m, r.key);
    if (moves) return put(m, moved.key, moved.value);
    if (!is_owner(&r)) return;
    erase_prefix(&m->now, r.value);
    layers_trash(m->w.layers, m->position, bytes_str(r.value));
}

static void clear(struct model *m, uint64_t classes)
{
    struct state before = m->now;
    for (const struct row *r = before.row; r < before.row + before.count; r++) {
        if (!(class_of(bytes_str(r->key)) & classes)) continue;
        erase_prefix(&m->now, r->key);
        if (is_owner(r)) erase_prefix(&m->now, r->value);
    }
    layers_clear(m->w.layers, m->position, classes);
}

/* Slots are replaced only if most of their bytes are cleared. */
static void put_ballast(struct model *m)
{
    static char value[BALLAST_BYTES + 1];
    memset(value, 'b', BALLAST_BYTES);
    put(m, (char[]){'a', (char)('0' + draw(m, SLOTS)), '0', 'b', 0}, value);
}

static void write_entry(struct model *m)
{
    m->position++;
    bool repeats_clears = draw(m, 20) == 0;
    for (unsigned left = 1 + draw(m, repeats_clears ? 40 : 6); left; left--) {
        char other[] = {'a', (char)('0' + draw(m, SLOTS)), "xt"[draw(m, 2)],
                        (char)('0' + draw(m, CLASSES)), 0};
        unsigned dice = draw(m, 100);
        if (dice < 3 || (repeats_clears && dice > 75))
            clear(m, 1 + draw(m, (1u << CLASSES) - 1));
        else if (dice < 10)
            put_ballast(m);
        else
            dice < 20 ? put(m, other, "other") : write_key(m);
    }
}

/* ---- checks ---- */

struct walk {
    struct state *state;
    size_t rows;
    bool exact; /* Otherwise garbage elements may remain. */
};

static bool visit(void *ctx, struct bytes key, struct bytes value)
{
    struct walk *w = ctx;
    const struct row *r = find(w->state, key);
    if (!r && !w->exact && key.data[2] == 'e') return true;
    if (!r) fail_msg("the row %.*s should not exist", (int)key.size, key.data);
    assert_true(bytes_equal(value, bytes_str(r->value)));
    w->rows++;
    return true;
}

static void check_rows(struct model *m, bool exact)
{
    struct walk w = {&m->now, 0, exact};
    assert_int_equal(layers_range(m->w.layers, BYTES("a"), BYTES("z"), draw(m, 2), true, visit, &w),
                     ENGINE_ABSENT);
    assert_int_equal(w.rows, m->now.count);
}

static void check(struct model *m)
{
    uint64_t digest, rows;
    check_rows(m, false);
    for (unsigned i = 0; i < SLOTS * CLASSES * NAMES; i++) {
        char key[] = {'a', (char)('0' + i % SLOTS), (char)('0' + i / SLOTS % CLASSES),
                      (char)('0' + i / SLOTS / CLASSES), 0};
        const struct row *r = find(&m->now, bytes_str(key));
        EXPECT_BYTES(world_get(&m->w, key, true), r ? r->value : "(absent)");
    }
    assert_int_equal(layers_digest(m->w.layers, &digest, &rows), ENGINE_FOUND);
    assert_int_equal(rows, m->applied.count);
    layers_check(m->w.layers);
    value_cache_end_iteration(m->w.cache);
}

static void renew_pin(struct model *m)
{
    struct walk w = {&m->pinned};
    struct buf value = {0};
    if (m->pin) {
        if (draw(m, 2)) (void)layers_pin_detach(m->pin);
        assert_int_equal(layers_pin_range(m->pin, BYTES("a"), BYTES("z"), visit, &w),
                         ENGINE_ABSENT);
        assert_int_equal(w.rows, m->pinned.count);
        assert_int_equal(layers_pin_fetch(m->pin, BYTES("a000"), &value) == ENGINE_FOUND,
                         find(&m->pinned, BYTES("a000")) != NULL);
    }
    buf_deinit(&value);
    layers_pin_free(m->pin);
    m->pin = layers_pin_new(m->w.layers);
    m->pinned = m->applied;
}

/* ---- the history ---- */

static void apply_all(struct model *m)
{
    layers_set_applied(m->w.layers, m->applied_position = m->position);
    m->applied = m->now;
}

static void step(struct model *m)
{
    unsigned dice = draw(m, 100);
    if (dice < 50) {
        write_entry(m);
    } else if (dice < 75) {
        apply_all(m);
    } else if (dice < 78) {
        layers_drop_pending(m->w.layers);
        m->now = m->applied, m->position = m->applied_position;
    } else if (dice < 85) {
        (void)layers_flush(m->w.layers, m->applied_position, BYTES("record"));
    } else if (dice < 94) {
        pool_finish(&m->w.pool);
    } else if (dice < 97) {
        renew_pin(m);
    } else if (!m->w.rocks) {
        engine_mem_set_full(m->w.disk, draw(m, 2));
    }
    check(m);
}

static void run(bool rocks, uint64_t seed, int steps)
{
    static struct model m;
    m = (struct model){0};
    prng_init(&m.random, seed);
    world_init(&m.w, rocks, 0, seed);
    m.w.scheme = &scheme;
    world_crash(&m.w);
    while (steps--) step(&m);
    apply_all(&m);
    pool_finish(&m.w.pool);
    if (!rocks) engine_mem_set_full(m.w.disk, false);
    while (layers_flush(m.w.layers, m.position, BYTES("record"))) pool_finish(&m.w.pool);
    layers_pin_free(m.pin);
    world_crash(&m.w);
    check_rows(&m, true);
    world_deinit(&m.w);
}

TEST(random_writes_and_clears_match_a_model, CI)
{
    for (uint64_t seed = 1; seed <= test_rounds(20); seed++) run(false, seed, 500);
    run(true, 1, 500);
}

/* Fills three slots with `rows` rows of class 0 each, and one owner of class 1 with an element. */
static void fill_slots(struct world *w, unsigned rows)
{
    char key[2 * KEY_BYTES];
    w->scheme = &scheme;
    world_crash(w);
    for (unsigned i = 0; i < SLOTS * rows; i++) {
        snprintf(key, sizeof key, "a%u0%u", i % SLOTS, i);
        world_put(w, 1, key, key);
    }
    world_put(w, 1, "a11k", "a1e00000001");
    world_put(w, 1, "a1e00000001x", "element");
    world_flush(w, 1, "at 1");
}

TEST(a_clear_with_few_survivors_reads_only_those)
{
    for (int rocks = 0; rocks < 2; rocks++) {
        struct world w;
        world_init(&w, rocks, 0, 2);
        fill_slots(&w, 10000);
        layers_clear(w.layers, 2, 1);
        classified = 0;
        world_flush(&w, 2, "at 2");
        assert_in_range(classified, 1, 100);
        /* A file that is being compacted is deleted later. */
        for (int i = 0; i < 12000 && w.engine->ops->disk_bytes(w.engine) > 10000; i++)
            usleep(10000);
        assert_in_range(w.engine->ops->disk_bytes(w.engine), 1, 10000);
        world_crash(&w);
        EXPECT_BYTES(world_get(&w, "a000", true), "(absent)");
        EXPECT_BYTES(world_get(&w, "a11k", true), "a1e00000001");
        EXPECT_BYTES(world_get(&w, "a1e00000001x", true), "element");
        world_deinit(&w);
    }
}

TEST(a_clear_of_few_rows_does_not_copy_the_others)
{
    struct world w;
    world_init(&w, true, 0, 1);
    fill_slots(&w, 10000);
    layers_clear(w.layers, 2, 2);
    classified = 0;
    world_flush(&w, 2, "at 2");
    assert_in_range(classified, 1, SLOTS * 10000 / 4);
    EXPECT_BYTES(world_get(&w, "a000", true), "a000");
    EXPECT_BYTES(world_get(&w, "a1e00000001x", true), "(absent)");
    world_deinit(&w);
}

/* Fills 1,000 slots with rows of class 0, in two files. Two of them have a row of class 1 too. */
static void fill_many_slots(struct world *w)
{
    for (unsigned i = 0; i < 1000; i++) {
        char slot[] = {(char)('b' + i / 50), (char)('0' + i % 50)};
        world_put(w, 1, (char[]){slot[0], slot[1], '0', 'k', 0}, "kept");
        world_put(w, 1, (char[]){slot[0], slot[1], 'x', '0', 0}, "kept");
    }
    world_put(w, 1, "k51k", "cleared");
    world_flush(w, 1, "at 1");
    world_put(w, 2, "t7x1", "cleared");
    world_flush(w, 2, "at 2");
}

/* Returns how many keys the flush of a clear of class 1 has classified. */
static uint64_t clear_among_many_slots(bool files_have_classes)
{
    struct world w;
    world_init(&w, true, 0, 1);
    w.scheme = files_have_classes ? &scheme : NULL;
    world_crash(&w);
    fill_many_slots(&w);
    w.scheme = &scheme;
    world_crash(&w);
    layers_clear(w.layers, 3, 2);
    classified = 0;
    world_flush(&w, 3, "at 3");
    uint64_t count = classified;
    EXPECT_BYTES(world_get(&w, "k51k", true), "(absent)");
    EXPECT_BYTES(world_get(&w, "t7x1", true), "(absent)");
    EXPECT_BYTES(world_get(&w, "t7x0", true), "kept");
    world_deinit(&w);
    return count;
}

TEST(a_clear_skips_the_slots_without_rows_of_its_classes)
{
    assert_in_range(clear_among_many_slots(true), 1, 1000);
}

TEST(a_clear_visits_all_slots_if_a_file_has_no_record_of_classes)
{
    assert_true(clear_among_many_slots(false) > 3000);
}

static bool no_rows(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    (void)ctx;
    (void)key;
    (void)value;
    (void)deleted;
    return false;
}

TEST(a_clear_that_cannot_read_a_survivor_changes_nothing)
{
    struct world w;
    struct clear_plan plan = {&scheme};
    world_init(&w, false, 0, 1);
    fill_slots(&w, 1000);
    assert_true(
        clear_plan_replace(&plan, w.engine, (struct engine_range){BYTES("a"), BYTES("z")}, 1));
    clear_plan_finish(&plan);
    assert_true(engine_mem_corrupt(w.disk, BYTES("a1e"), BYTES("a1f")));
    assert_int_equal(clear_plan_ingest(&plan, w.engine, &(struct engine_source){no_rows}), -EIO);
    engine_mem_heal(w.disk);
    EXPECT_BYTES(world_get(&w, "a000", true), "a000");
    EXPECT_BYTES(world_get(&w, "a1e00000001x", true), "element");
    clear_plan_deinit(&plan);
    world_deinit(&w);
}

TEST(a_clear_removes_its_rows_from_the_memtable_of_a_failed_flush)
{
    struct world w;
    world_init(&w, false, 0, 1);
    w.scheme = &scheme;
    world_crash(&w);
    world_put(&w, 1, "a00k", "cleared"), world_put(&w, 1, "a01k", "kept");
    engine_mem_set_full(w.disk, true);
    assert_true(layers_flush(w.layers, 1, BYTES("at 1")));
    pool_finish(&w.pool);
    layers_clear(w.layers, 2, 1);

    engine_mem_set_full(w.disk, false);
    world_flush(&w, 2, "at 2");
    world_crash(&w);
    EXPECT_BYTES(world_get(&w, "a00k", true), "(absent)");
    EXPECT_BYTES(world_get(&w, "a01k", true), "kept");
    world_deinit(&w);
}

/* A script can flush thousands of times, and every replica applies its entry without a pause. */
TEST(the_clears_of_one_entry_walk_the_memtable_once_per_class)
{
    struct world w;
    char key[KEY_BYTES];
    world_init(&w, false, 0, 1);
    w.scheme = &scheme;
    world_crash(&w);
    for (int i = 0; i < 1000; i++)
        snprintf(key, sizeof key, "a02%d", i), world_put(&w, 1, key, "v");
    classified = 0;
    for (int i = 0; i < 100; i++) {
        world_put(&w, 2, "a00k", "v"), world_put(&w, 2, "a01k", "v");
        layers_clear(w.layers, 2, 1u << i % 2);
        EXPECT_BYTES(world_get(&w, "a00k", true), i % 2 ? "v" : "(absent)");
        EXPECT_BYTES(world_get(&w, "a01k", true), i % 2 ? "(absent)" : "v");
    }
    assert_true(classified < 3000);
    EXPECT_BYTES(world_get(&w, "a027", true), "v");
    world_deinit(&w);
}
