/* Tests for the memtable: its B-tree, its versions and its memory use. */
#include "test.h"
#include "base/buf.h"
#include "base/prng.h"
#include "store/slab.h"
#include "store/memtable.h"

#include <pthread.h>
#include <stdatomic.h>

static struct bytes key_of(uint64_t n, uint8_t *storage)
{
    be64_put(storage, n);
    return bytes_of(storage, 8);
}

static struct bytes get(struct memtable *t, const char *key)
{
    struct bytes value;
    switch (memtable_get(t, bytes_str(key), &value, NULL)) {
    case MEMTABLE_VALUE: return value;
    case MEMTABLE_DELETED: return BYTES("(deleted)");
    default: return BYTES("(none)");
    }
}

static void put(struct memtable *t, uint64_t position, const char *key, const char *value)
{
    memtable_put(t, position, bytes_str(key), bytes_str(value));
    memtable_check(t);
}

TEST(a_slab_allocates_every_size_and_reuses_freed_blocks)
{
    struct slab s;
    slab_init(&s);
    size_t before = 0;
    for (size_t size = 1; size <= SLAB_SMALL_MAX; size++) {
        assert_true(slab_block_size(size) >= size && slab_block_size(size) >= before &&
                    slab_block_size(slab_block_size(size)) == slab_block_size(size));
        assert_true(slab_block_size(size) <= size + 7 || slab_block_size(size) <= size + size / 4);
        before = slab_block_size(size);
        uint8_t *block = slab_alloc(&s, size);
        memset(block, 1, slab_block_size(size));
        slab_free(&s, block, size);
        assert_ptr_equal(slab_alloc(&s, size), block);
    }
    size_t held = s.bytes;
    void *big = slab_alloc(&s, 1u << 20);
    memset(big, 1, 1u << 20);
    assert_true(s.bytes >= held + (1u << 20));
    slab_free(&s, big, 1u << 20);
    assert_int_equal(s.bytes, held);
    (void)slab_alloc(&s, 1u << 20); /* slab_deinit frees this block. */
    slab_deinit(&s);
}

TEST(pending_versions_hide_applied_ones_until_they_are_dropped)
{
    struct memtable *t = memtable_new(0);
    put(t, 1, "a", "old");
    memtable_set_applied(t, 1);
    put(t, 2, "a", "new");
    put(t, 2, "b", "born");
    memtable_del(t, 3, BYTES("a"));
    EXPECT_BYTES(get(t, "a"), "(deleted)");
    EXPECT_BYTES(get(t, "b"), "born");

    memtable_drop_pending(t);
    memtable_check(t);
    EXPECT_BYTES(get(t, "a"), "old");
    EXPECT_BYTES(get(t, "b"), "(none)");
    put(t, 2, "a", "another"); /* Another leader's entry at the same position. */
    memtable_set_applied(t, 2);
    EXPECT_BYTES(get(t, "a"), "another");
    memtable_free(t);
}

TEST(a_wipe_deletes_earlier_writes_even_in_its_own_entry)
{
    struct memtable *t = memtable_new(0);
    put(t, 1, "a", "1");
    memtable_set_applied(t, 1);
    put(t, 2, "b", "2");
    memtable_wipe(t, 2);
    put(t, 2, "c", "3");
    EXPECT_BYTES(get(t, "a"), "(deleted)");
    EXPECT_BYTES(get(t, "b"), "(deleted)");
    EXPECT_BYTES(get(t, "c"), "3");
    assert_int_equal(memtable_last_wipe(t, UINT64_MAX), 2);
    assert_int_equal(memtable_last_wipe(t, 1), 0);

    memtable_drop_pending(t);
    memtable_check(t);
    EXPECT_BYTES(get(t, "a"), "1");
    EXPECT_BYTES(get(t, "b"), "(none)");
    assert_int_equal(memtable_last_wipe(t, UINT64_MAX), 0);
    memtable_free(t);
}

TEST(a_counter_written_a_million_times_holds_a_few_versions, CI)
{
    struct memtable *t = memtable_new(0);
    char text[24];
    for (uint64_t i = 1; i <= 1000000; i++) {
        (void)snprintf(text, sizeof text, "%llu", (unsigned long long)i);
        memtable_put(t, i, BYTES("counter"), bytes_str(text));
        /* Keeps a window of pending entries, as a leader does. */
        if (i >= 100) memtable_set_applied(t, i - 99);
    }
    EXPECT_BYTES(get(t, "counter"), "1000000");
    assert_true(memtable_bytes(t) < 20000);
    memtable_check(t);
    memtable_free(t);
}

TEST(writes_at_a_position_that_is_applied_already_leave_no_older_version)
{
    struct memtable *t = memtable_new(0);
    uint8_t storage[8];
    for (uint64_t i = 1; i <= 100000; i++) {
        memtable_set_applied(t, i);
        memtable_put(t, i, BYTES("counter"), key_of(i, storage));
        assert_false(memtable_has_pending(t));
    }
    memtable_check(t);
    assert_true(memtable_bytes(t) < 10000);
    memtable_free(t);
}

TEST(a_large_value_rewritten_for_ever_does_not_pile_up)
{
    struct memtable *t = memtable_new(0);
    uint8_t *large = calloc(1, 3u << 20);
    for (uint64_t i = 1; i <= 100; i++) {
        memtable_put(t, i, BYTES("large"), bytes_of(large, (3u << 20) - i));
        memtable_set_applied(t, i);
    }
    assert_true(memtable_bytes(t) < 4u << 20);
    free(large);
    memtable_free(t);
}

TEST(a_value_may_be_written_back_from_the_table_itself)
{
    struct memtable *t = memtable_new(0);
    struct bytes value;
    put(t, 1, "a", "abcdefgh");
    assert_int_equal(memtable_get(t, BYTES("a"), &value, NULL), MEMTABLE_VALUE);
    /* The same size class, so the update is in place. */
    memtable_put(t, 1, BYTES("a"), bytes_of(value.data + 1, 7));
    EXPECT_BYTES(get(t, "a"), "bcdefgh");
    memtable_set_applied(t, 1);
    assert_int_equal(memtable_get(t, BYTES("a"), &value, NULL), MEMTABLE_VALUE);
    memtable_put(t, 2, BYTES("b"), value);
    EXPECT_BYTES(get(t, "b"), "bcdefgh");
    memtable_free(t);
}

TEST(splitting_off_the_pending_writes_leaves_two_tables_that_stack_to_the_same)
{
    struct memtable *t = memtable_new(0);
    put(t, 1, "a", "1");
    put(t, 1, "b", "1");
    memtable_trash(t, 1, BYTES("x"));
    memtable_set_applied(t, 1);
    put(t, 2, "b", "2");
    memtable_trash(t, 2, BYTES("y"));
    memtable_wipe(t, 3);
    put(t, 4, "c", "4");

    struct memtable *young = memtable_split_pending(t);
    memtable_check(t), memtable_check(young);
    assert_false(memtable_has_pending(t));
    EXPECT_BYTES(get(t, "a"), "1");
    EXPECT_BYTES(get(t, "b"), "1");
    EXPECT_BYTES(get(t, "c"), "(none)");
    EXPECT_BYTES(get(young, "b"), "(deleted)");
    EXPECT_BYTES(get(young, "c"), "4");
    assert_int_equal(memtable_last_wipe(young, UINT64_MAX), 3);
    assert_int_equal(memtable_last_wipe(t, UINT64_MAX), 0);
    struct bytes trash[2];
    assert_int_equal(memtable_trashed(t, UINT64_MAX, trash), 1);
    EXPECT_BYTES(trash[0], "x");
    assert_int_equal(memtable_trashed(young, UINT64_MAX, trash), 1);
    EXPECT_BYTES(trash[0], "y");

    memtable_drop_pending(young);
    assert_int_equal(memtable_keys(young), 0);
    assert_false(memtable_has_applied(young));
    memtable_free(t);
    memtable_free(young);
}

/* Returns keys that make tree nodes gain and lose common prefixes, and that often tie in the nodes'
 * integer comparison. */
static struct bytes odd_key(struct prng *r, uint8_t *storage)
{
    size_t size = 0;
    static const char *stem[] = {"", "m", "mmmmmmmmmmmm",
                                 "mmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmm",
                                 "s\0\0\0\0\0\0\0\0"};
    static const uint8_t stem_size[] = {0, 1, 12, 50, 9};
    size_t which = prng_below(r, 5);
    memcpy(storage, stem[which], stem_size[which]);
    size = stem_size[which];
    for (size_t more = prng_below(r, 5); more > 0; more--)
        storage[size++] = (uint8_t)(prng_below(r, 4) * 85);
    if (prng_below(r, 2)) {
        uint64_t n = prng_below(r, 3000);
        storage[size++] = (uint8_t)(n >> 8);
        storage[size++] = (uint8_t)n;
    }
    return bytes_of(storage, size);
}

enum { MODEL = 40000 };

struct model {
    struct bytes key[MODEL];
    uint64_t value[MODEL];
    size_t count;
};

static size_t model_lower(const struct model *m, struct bytes key)
{
    size_t low = 0, high = m->count;
    while (low < high) {
        size_t middle = (low + high) / 2;
        if (bytes_compare(m->key[middle], key) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static void model_put(struct model *m, struct bytes key, uint64_t value)
{
    size_t at = model_lower(m, key);
    if (at == m->count || !bytes_equal(m->key[at], key)) {
        memmove(m->key + at + 1, m->key + at, (m->count - at) * sizeof *m->key);
        memmove(m->value + at + 1, m->value + at, (m->count - at) * sizeof *m->value);
        uint8_t *copy = malloc(key.size + 1);
        memcpy(copy, key.data, key.size);
        m->key[at] = bytes_of(copy, key.size);
        m->count++;
    }
    m->value[at] = value;
}

static void check_number(struct bytes value, uint64_t n)
{
    assert_int_equal(value.size, 8);
    assert_true(be64_get(value.data) == n);
}

TEST(the_tree_agrees_with_a_sorted_array_on_keys_of_awkward_shapes)
{
    struct model *m = calloc(1, sizeof *m);
    struct memtable *t = memtable_new(0);
    struct prng r;
    prng_init(&r, 7);
    uint8_t storage[80], text[8];
    struct bytes key, value;

    for (uint64_t i = 1; i <= 40000; i++) {
        key = odd_key(&r, storage);
        be64_put(text, i);
        memtable_put(t, i, key, bytes_of(text, 8));
        memtable_set_applied(t, i);
        model_put(m, key, i);
        if (i % 5000 == 0) memtable_check(t);
        key = odd_key(&r, storage);
        size_t at = model_lower(m, key);
        bool there = at < m->count && bytes_equal(m->key[at], key);
        assert_int_equal(memtable_get(t, key, &value, NULL),
                         there ? MEMTABLE_VALUE : MEMTABLE_NONE);
        if (there) check_number(value, m->value[at]);
    }
    assert_int_equal(memtable_keys(t), m->count);
    assert_true(m->count > 5000);

    for (int i = 0; i < 2000; i++) { /* Seeks and scans in both directions. */
        key = odd_key(&r, storage);
        size_t at = model_lower(m, key);
        struct memtable_cursor c;
        struct bytes k;
        memtable_seek(t, key, UINT64_MAX, &c);
        for (size_t j = at; j < at + 70; j++) {
            assert_int_equal(memtable_next(&c, &k, &value),
                             j < m->count ? MEMTABLE_VALUE : MEMTABLE_NONE);
            if (j >= m->count) break;
            assert_true(bytes_equal(k, m->key[j]));
            check_number(value, m->value[j]);
        }
        memtable_seek(t, key, UINT64_MAX, &c);
        for (size_t j = at; j + 70 > at; j--) {
            assert_int_equal(memtable_prev(&c, &k, &value), j > 0 ? MEMTABLE_VALUE : MEMTABLE_NONE);
            if (j == 0) break;
            assert_true(bytes_equal(k, m->key[j - 1]));
        }
    }
    for (size_t i = 0; i < m->count; i++) free((void *)(uintptr_t)m->key[i].data);
    free(m);
    memtable_free(t);
}

/* Four consecutive keys differ only in the middle, so they have the same hint (store/btree.h). */
static struct bytes hinted_key(uint64_t n, uint8_t storage[17])
{
    be64_put(storage, n / 4);
    storage[8] = n % 4;
    be64_put(storage + 9, n / 4);
    return bytes_of(storage, 17);
}

TEST(lookups_are_right_after_splits_and_removals_have_moved_the_keys)
{
    enum { KEYS = 4000 };
    static uint64_t applied[KEYS], newest[KEYS]; /* A value is its position; 0 means none. */
    struct memtable *t = memtable_new(0);
    uint8_t storage[17], text[8];
    struct bytes value;
    struct prng r;
    prng_init(&r, 1);
    for (uint64_t position = 1; position <= 20000; position++) {
        /* The keys come from a moving window, so that most of them still have a hint. */
        uint64_t first = position * (KEYS - 200) / 20000, n = first + prng_below(&r, 200);
        memtable_put(t, position, hinted_key(n, storage), key_of(newest[n] = position, text));
        if (position % 100 == 50) {
            memtable_set_applied(t, position);
            memcpy(applied, newest, sizeof applied);
        } else if (position % 100 == 0) {
            memtable_drop_pending(t);
            memtable_check(t);
            memcpy(newest, applied, sizeof newest);
        }
        n = first + prng_below(&r, 200);
        assert_int_equal(memtable_get(t, hinted_key(n, storage), &value, NULL),
                         newest[n] ? MEMTABLE_VALUE : MEMTABLE_NONE);
        if (newest[n]) check_number(value, newest[n]);
    }
    assert_true(memtable_keys(t) > KEYS / 2);
    memtable_free(t);
}

TEST(ascending_keys_fill_their_leaves_and_can_all_be_dropped)
{
    struct memtable *t = memtable_new(0);
    uint8_t storage[8];
    for (uint64_t i = 0; i < 100000; i++) memtable_put(t, 1, key_of(i, storage), (struct bytes){0});
    memtable_check(t);
    /* Each key takes 16 bytes of header, 8 of key, 17 in a full leaf and 11 in the list of pending
     * writes, with 4 to spare. */
    assert_true(memtable_bytes(t) < 100000 * (16 + 8 + 17 + 11 + 4));
    memtable_drop_pending(t);
    memtable_check(t);
    assert_int_equal(memtable_keys(t), 0);
    struct memtable_cursor c;
    struct bytes k, v;
    memtable_seek(t, key_of(5, storage), UINT64_MAX, &c);
    assert_int_equal(memtable_next(&c, &k, &v), MEMTABLE_NONE);
    for (uint64_t i = 0; i < 1000; i++)
        memtable_put(t, 1, key_of(i * 77 % 1000, storage),
                     (struct bytes){0}); /* Inserts into the emptied leaves. */
    memtable_check(t);
    assert_int_equal(memtable_keys(t), 1000);
    memtable_free(t);
}

TEST(memory_beyond_keys_and_values_stays_below_48_bytes_a_key)
{
    struct memtable *t = memtable_new(0);
    struct prng r;
    prng_init(&r, 3);
    uint8_t storage[24] = {0}, value[100] = {0};
    for (uint64_t i = 1; i <= 200000; i++) {
        be64_put(storage, prng_u64(&r));
        be64_put(storage + 8, i);
        memtable_put(t, i, bytes_of(storage, 20), bytes_of(value, sizeof value));
        memtable_set_applied(t, i);
    }
    size_t overhead = memtable_bytes(t) / 200000 - 120;
    if (overhead > 48) fail_msg("the overhead is %zu bytes per key", overhead);
    memtable_free(t);
}

/* ---- reading a pinned position during writes ---- */

#define PINNED_KEYS 2000ull /* The keys are the first even numbers. Each value equals its key. */

struct churn {
    struct memtable *table;
    struct prng random;
    uint64_t position;
    atomic_uint walks;
    bool valid;
};

static void churn_begin(struct churn *c)
{
    uint8_t storage[8];
    *c = (struct churn){.table = memtable_new(0), .position = 1, .valid = true};
    prng_init(&c->random, 7);
    for (uint64_t i = 0; i < PINNED_KEYS; i++)
        memtable_put(c->table, 1, key_of(2 * i, storage), bytes_of(storage, 8));
    memtable_set_applied(c->table, 1);
    memtable_pin(c->table, 1);
}

static void churn_step(struct churn *c)
{
    uint8_t storage[8];
    for (int i = 0; i < 20; i++)
        memtable_put(c->table, c->position + 1,
                     key_of(prng_below(&c->random, 2 * PINNED_KEYS), storage), BYTES("later"));
    if (prng_below(&c->random, 500) == 0) memtable_wipe(c->table, c->position + 1);
    if (prng_below(&c->random, 4))
        memtable_drop_pending(c->table);
    else
        memtable_set_applied(c->table, ++c->position);
}

static void churn_walk(struct churn *c, bool steps)
{
    struct memtable_cursor at;
    struct bytes key, value;
    uint64_t count = 0;
    memtable_seek_pinned(c->table, BYTES(""), 1, &at);
    for (; memtable_next(&at, &key, &value) == MEMTABLE_VALUE; count++) {
        c->valid &= be64_get(key.data) == 2 * count && bytes_equal(key, value);
        if (steps) churn_step(c);
    }
    c->valid &= count == PINNED_KEYS;
}

static void *churn_walks(void *ctx)
{
    struct churn *c = ctx;
    for (; c->walks < 200; c->walks++) churn_walk(c, false);
    return NULL;
}

TEST(a_pinned_position_is_stable_under_interleaved_and_concurrent_writes)
{
    for (int concurrent = 0; concurrent < 2; concurrent++) {
        struct churn c;
        pthread_t reader;
        churn_begin(&c);
        if (concurrent) {
            assert_int_equal(pthread_create(&reader, NULL, churn_walks, &c), 0);
            while (c.walks < 200) churn_step(&c);
            assert_int_equal(pthread_join(reader, NULL), 0);
        } else {
            churn_walk(&c, true);
        }
        assert_true(c.valid);
        memtable_unpin(c.table, 1);
        memtable_free(c.table);
    }
}
