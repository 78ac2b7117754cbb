/* Tests for the cache of rows that a coordinator fetches from other groups, against a complete copy
 * of the data. */
#include "test.h"

#include "base/mem.h"
#include "base/prng.h"
#include "shard/remote_rows.h"

/* ---- the remote data: a value for each of a few sorted keys ---- */

#define KEYS 121 /* All strings of up to four letters from an alphabet of three. */

struct truth {
    uint8_t value[KEYS]; /* 0 means absent. */
};

struct rig {
    struct buf key[KEYS];
    uint8_t bytes[512]; /* Random bytes from which values are sliced. */
    /* The remote group's data, and the data that the local view should show. */
    struct truth truth, expected;
    struct remote_rows *rows;
    struct view local, remote;
    struct prng random, misses;
    uint32_t miss_ppm; /* Cache miss rate of the remote source. */
    size_t fetches, fetches_max;
    struct buf reply;
    bool single; /* True if `reply` is for a single key. */
};

/* Generates `word` and all longer keys with that prefix, in order. The alphabet covers adjacent
 * keys such as "w" and "w\0", and keys that end in 0xff. */
static size_t keys_make(struct rig *r, size_t at, const char *word, size_t size)
{
    static const char letter[3] = {0, 'a', (char)0xff};
    char longer[4];
    buf_append(&r->key[at], "\0\1", 2);
    buf_append(&r->key[at++], word, size);
    for (size_t i = 0; i < sizeof letter && size < sizeof longer; i++) {
        memcpy(longer, word, size);
        longer[size] = letter[i];
        at = keys_make(r, at, longer, size + 1);
    }
    return at;
}

static struct bytes key_at(const struct rig *r, size_t i)
{
    return buf_bytes(&r->key[i]);
}

/* Returns the index of the first key that is not below `key`. */
static size_t key_index(const struct rig *r, struct bytes key)
{
    size_t i = 0;
    while (i < KEYS && bytes_compare(key_at(r, i), key) < 0) i++;
    return i;
}

static struct bytes value_of(const struct rig *r, uint8_t value)
{
    return bytes_of(r->bytes + value, value % 8 == 1 ? 200 - value % 64 : value % 16);
}

static enum view_result truth_get(void *ctx, struct bytes key, struct bytes *value)
{
    struct rig *r = ctx;
    size_t i = key_index(r, key);
    *value = (struct bytes){0};
    if (prng_chance(&r->misses, r->miss_ppm)) return VIEW_MISS;
    if (i == KEYS || !bytes_equal(key_at(r, i), key) || !r->truth.value[i]) return VIEW_ABSENT;
    *value = value_of(r, r->truth.value[i]);
    return VIEW_FOUND;
}

static enum view_result truth_range(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                    view_each *each, void *each_ctx)
{
    struct rig *r = ctx;
    size_t a = key_index(r, lo), b = key_index(r, hi);
    for (size_t n = a; n < b; n++) {
        size_t i = reverse ? b - 1 - (n - a) : n;
        if (!r->truth.value[i]) continue;
        if (prng_chance(&r->misses, r->miss_ppm)) return VIEW_MISS;
        if (!each(each_ctx, key_at(r, i), value_of(r, r->truth.value[i]))) return VIEW_FOUND;
    }
    return VIEW_ABSENT;
}

/* ---- fixture ---- */

static struct rig *rig_new(uint64_t seed)
{
    struct rig *r = mem_zalloc(sizeof *r);
    assert_int_equal(keys_make(r, 0, "", 0), KEYS);
    prng_init(&r->random, seed);
    prng_init(&r->misses, seed + 1);
    for (size_t i = 0; i < sizeof r->bytes; i++) r->bytes[i] = (uint8_t)prng_u64(&r->random);
    r->rows = remote_rows_new();
    view_init(&r->local);
    view_init(&r->remote);
    return r;
}

static void rig_free(struct rig *r)
{
    for (size_t i = 0; i < KEYS; i++) buf_deinit(&r->key[i]);
    remote_rows_free(r->rows);
    view_deinit(&r->local);
    view_deinit(&r->remote);
    buf_deinit(&r->reply);
    mem_free(r);
}

/* Makes key i exist if i is a multiple of `step`. */
static void rig_fill(struct rig *r, size_t step)
{
    for (size_t i = 0; i < KEYS; i++) r->truth.value[i] = i % step ? 0 : (uint8_t)(i + 1);
}

static void local_begin(struct rig *r)
{
    struct view_source source = remote_rows_source(r->rows);
    view_begin(&r->local, &source, 1000, 1, 1 << 16, 0, 4);
    r->expected = r->truth;
}

static bool request_rows(struct rig *r, struct bytes lo, struct bytes hi, bool reverse,
                         size_t bytes_max)
{
    struct view_source source = {truth_get, truth_range, r};
    view_begin(&r->remote, &source, 1000, 1, 1 << 16, 0, 4);
    buf_clear(&r->reply);
    r->single = !hi.size;
    buf_u8(&r->reply, 'x');
    if (remote_rows_encode(&r->remote, lo, hi, reverse, bytes_max, &r->reply)) {
        buf_drop_front(&r->reply, 1);
        return true;
    }
    assert_true(r->remote.missed);
    assert_int_equal(r->reply.size, 1);
    return false;
}

static bool add_reply(struct rig *r)
{
    struct reader in = reader_of(buf_bytes(&r->reply));
    return remote_rows_add(r->rows, &in, r->single) && reader_remaining(&in) == 0;
}

static void fetch(struct rig *r, size_t lo, size_t hi, bool reverse, size_t bytes_max)
{
    assert_true(request_rows(r, key_at(r, lo), key_at(r, hi), reverse, bytes_max));
    assert_true(add_reply(r));
}

static enum view_result get(struct rig *r, size_t i)
{
    struct bytes value;
    local_begin(r);
    enum view_result result = view_get(&r->local, key_at(r, i), &value);
    if (result == VIEW_FOUND) assert_true(bytes_equal(value, value_of(r, r->truth.value[i])));
    return result;
}

struct walk {
    struct rig *rig;
    size_t a, b; /* The keys [a, b) remain. */
    bool reverse;
    uint64_t left; /* Rows to visit before stopping. */
};

/* Returns the index of the next expected key, or KEYS if there is none. */
static size_t walk_next(struct walk *w)
{
    while (w->a < w->b) {
        size_t i = w->reverse ? --w->b : w->a++;
        if (w->rig->expected.value[i]) return i;
    }
    return KEYS;
}

static bool walk_each(void *ctx, struct bytes key, struct bytes value)
{
    struct walk *w = ctx;
    size_t i = walk_next(w);
    assert_true(i < KEYS);
    assert_true(bytes_equal(key, key_at(w->rig, i)));
    assert_true(bytes_equal(value, value_of(w->rig, w->rig->expected.value[i])));
    return --w->left > 0;
}

static enum view_result walk(struct rig *r, size_t lo, size_t hi, bool reverse, uint64_t left)
{
    struct walk w = {r, lo, hi, reverse, left};
    enum view_result result =
        view_range(&r->local, key_at(r, lo), key_at(r, hi), reverse, walk_each, &w);
    if (result == VIEW_ABSENT) assert_int_equal(walk_next(&w), KEYS); /* No key was skipped. */
    if (result == VIEW_FOUND) assert_int_equal(w.left, 0);
    return result;
}

static enum view_result range(struct rig *r, size_t lo, size_t hi, bool reverse, uint64_t left)
{
    local_begin(r);
    return walk(r, lo, hi, reverse, left);
}

static void expect_missing(struct rig *r, size_t lo, size_t hi, bool reverse, struct bytes want_lo,
                           struct bytes want_hi)
{
    struct buf a = buf_copy(key_at(r, lo)), b = buf_copy(key_at(r, hi));
    remote_rows_missing(r->rows, &a, &b, reverse);
    assert_true(bytes_equal(buf_bytes(&a), want_lo));
    assert_true(bytes_equal(buf_bytes(&b), want_hi));
    buf_deinit(&a), buf_deinit(&b);
}

/* ---- individual rules ---- */

TEST(fetching_a_key_makes_only_that_key_known)
{
    struct rig *r = rig_new(1);
    rig_fill(r, 2);
    for (size_t i = 50; i < 52; i++) {
        assert_int_equal(get(r, i), VIEW_MISS);
        assert_true(request_rows(r, key_at(r, i), (struct bytes){0}, false, 0));
        assert_true(add_reply(r));
        assert_int_equal(get(r, i), i == 50 ? VIEW_FOUND : VIEW_ABSENT);
        assert_int_equal(get(r, i - 1), i == 50 ? VIEW_MISS : VIEW_FOUND);
        assert_int_equal(get(r, i + 1), VIEW_MISS);
    }
    remote_rows_clear(r->rows);
    assert_int_equal(get(r, 50), VIEW_MISS);
    assert_int_equal(remote_rows_bytes(r->rows), 0);
    rig_free(r);
}

TEST(a_truncated_range_is_known_up_to_its_last_row_in_scan_order)
{
    struct rig *r = rig_new(1);
    rig_fill(r, 14);
    fetch(r, 16, 95, false, 0); /* Fetches only key 28. Key 29 is key 28 plus a zero byte. */
    assert_int_equal(range(r, 16, 29, false, 9), VIEW_ABSENT);
    assert_int_equal(range(r, 16, 30, false, 9), VIEW_MISS);
    assert_int_equal(range(r, 16, 95, false, 1), VIEW_FOUND); /* The scan stops after one row. */
    assert_int_equal(range(r, 16, 95, false, 2), VIEW_MISS);
    fetch(r, 16, 95, true, 0); /* Fetches only key 84. */
    assert_int_equal(range(r, 84, 95, true, 9), VIEW_ABSENT);
    assert_int_equal(range(r, 83, 95, true, 9), VIEW_MISS);
    assert_int_equal(range(r, 16, 95, true, 1), VIEW_FOUND);
    assert_int_equal(range(r, 16, 95, true, 2), VIEW_MISS);
    assert_int_equal(range(r, 16, 95, false, 2), VIEW_MISS);
    rig_free(r);
}

TEST(the_missing_range_is_the_first_gap_in_scan_order)
{
    struct rig *r = rig_new(1);
    struct bytes none = {0};
    rig_fill(r, 3);
    fetch(r, 20, 30, false, SIZE_MAX);
    fetch(r, 60, 70, true, SIZE_MAX);
    for (int reverse = 0; reverse < 2; reverse++) {
        expect_missing(r, 22, 28, reverse, none, none);
        expect_missing(r, 25, 65, reverse, key_at(r, 30), key_at(r, 60));
        expect_missing(r, 30, 60, reverse, key_at(r, 30), key_at(r, 60));
        expect_missing(r, 40, 50, reverse, key_at(r, 40), key_at(r, 50));
    }
    expect_missing(r, 10, 90, false, key_at(r, 10), key_at(r, 20));
    expect_missing(r, 10, 90, true, key_at(r, 70), key_at(r, 90));
    fetch(r, 30, 60, false, SIZE_MAX); /* Joins the two known ranges. */
    expect_missing(r, 20, 70, false, none, none);
    assert_int_equal(range(r, 20, 70, true, UINT64_MAX), VIEW_ABSENT);
    rig_free(r);
}

TEST(a_refetched_range_replaces_the_cached_rows)
{
    struct rig *r = rig_new(1);
    rig_fill(r, 2);
    fetch(r, 10, 60, false, SIZE_MAX);
    size_t bytes = remote_rows_bytes(r->rows);
    fetch(r, 20, 50, false, SIZE_MAX);
    assert_int_equal(remote_rows_bytes(r->rows), bytes);
    for (size_t i = 20; i < 50; i++) r->truth.value[i] = (uint8_t)(i % 3);
    fetch(r, 20, 50, true, SIZE_MAX);
    assert_int_equal(range(r, 10, 60, false, UINT64_MAX), VIEW_ABSENT);
    rig_free(r);
}

/* Adds a hand-built reply for [lo, hi) that declares `count` rows and has one row for each letter
 * of `keys`. */
static bool add_letters(struct rig *r, const char *lo, const char *hi, const char *keys,
                        uint32_t count)
{
    buf_clear(&r->reply);
    buf_blob(&r->reply, bytes_str(lo));
    buf_blob(&r->reply, bytes_str(hi));
    buf_u32(&r->reply, count);
    for (; *keys; keys++) {
        buf_blob(&r->reply, bytes_of(keys, 1));
        buf_blob(&r->reply, BYTES("value"));
    }
    return add_reply(r);
}

TEST(a_malformed_reply_is_rejected_and_adds_no_rows)
{
    struct rig *r = rig_new(1);
    assert_false(add_letters(r, "b", "f", "ac", 2)); /* A key below the range. */
    assert_false(add_letters(r, "b", "f", "cf", 2)); /* A key above the range. */
    assert_false(add_letters(r, "b", "f", "dc", 2)); /* Descending keys. */
    assert_false(add_letters(r, "b", "f", "cc", 2)); /* A duplicate key. */
    assert_false(add_letters(r, "b", "f", "cd", 3)); /* Fewer rows than declared. */
    assert_false(add_letters(r, "b", "f", "cd", UINT32_MAX));
    assert_false(add_letters(r, "f", "b", "", 0));
    assert_false(add_letters(r, "b", "b", "", 0));
    assert_false(add_letters(r, "b", "", "", 0));
    assert_int_equal(remote_rows_bytes(r->rows), 0);

    rig_fill(r, 2);
    assert_true(request_rows(r, key_at(r, 10), key_at(r, 30), false, SIZE_MAX));
    for (size_t size = r->reply.size; r->reply.size = --size, size > 0;) assert_false(add_reply(r));
    assert_int_equal(remote_rows_bytes(r->rows), 0);
    assert_true(add_letters(r, "b", "f", "be", 2));
    rig_free(r);
}

TEST(a_cache_miss_in_the_remote_group_produces_no_partial_reply)
{
    struct rig *r = rig_new(1);
    size_t replies = 0;
    rig_fill(r, 10);
    r->miss_ppm = 100000;
    for (int i = 0; i < 100; i++)
        replies += request_rows(r, key_at(r, 0), key_at(r, 100), i % 2, SIZE_MAX);
    assert_in_range(replies, 1, 99);
    rig_free(r);
}

/* ---- random operations ---- */

/* Fetches the rows that caused the local view's cache miss, as a coordinator does. */
static void fetch_missed(struct rig *r)
{
    struct view *v = &r->local;
    size_t bytes_max = prng_below(&r->misses, 200);
    assert_int_equal(v->refused, VIEW_ALLOWED);
    remote_rows_missing(r->rows, &v->miss.lo, &v->miss.hi, v->miss.reverse);
    struct bytes lo = buf_bytes(&v->miss.lo), hi = buf_bytes(&v->miss.hi);
    assert_true(lo.size > 0); /* A cache miss implies a gap. */
    while (!request_rows(r, lo, hi, v->miss.reverse, bytes_max)) continue;
    assert_true(add_reply(r));
    assert_true(++r->fetches <= r->fetches_max);
}

static void operate(struct rig *r)
{
    size_t i = prng_below(&r->random, KEYS), k = prng_below(&r->random, KEYS);
    uint8_t operation = (uint8_t)prng_below(&r->random, 8), value = (uint8_t)prng_u64(&r->random);
    struct bytes got;
    if (operation < 2) {
        r->expected.value[i] = operation ? value : 0;
        if (r->expected.value[i])
            view_put(&r->local, key_at(r, i), value_of(r, value));
        else
            view_del(&r->local, key_at(r, i));
    } else if (operation < 4) {
        enum view_result result = view_get(&r->local, key_at(r, i), &got);
        if (result == VIEW_MISS) return;
        assert_int_equal(result == VIEW_FOUND, r->expected.value[i] != 0);
        assert_true(bytes_equal(got, value_of(r, r->expected.value[i])));
    } else {
        (void)walk(r, i, k, operation % 2, operation < 6 ? UINT64_MAX : 1U + value % 6);
    }
}

/* Generates new remote data and clears the cache. */
static void rig_renew(struct rig *r)
{
    remote_rows_clear(r->rows);
    rig_fill(r, 1 + prng_below(&r->random, 1 + prng_below(&r->random, 30)));
    r->miss_ppm = prng_below(&r->random, 4) ? 0 : 50000;
    r->fetches = r->fetches_max = 0;
    for (size_t i = 0; i < KEYS; i++) r->fetches_max += r->truth.value[i] != 0;
}

/* Repeats the same operations until they complete without a cache miss. */
static void evaluation(struct rig *r)
{
    uint64_t operations = prng_below(&r->random, 12);
    struct prng begin = r->random;
    r->fetches_max += 3 * operations;
    do {
        r->random = begin;
        local_begin(r);
        for (uint64_t i = 0; i < operations && !r->local.missed; i++) operate(r);
        if (r->local.missed) fetch_missed(r);
    } while (r->local.missed);
}

/* The number of fetches is at most rows + 3 * operations. Each fetch returns a row or closes a gap.
 * An operation creates at most one gap, because it continues where the previous reply ended, and it
 * has one final fetch. A key that was fetched alone may be fetched again in a range. */
TEST(a_view_over_fetched_rows_matches_the_remote_data)
{
    for (uint64_t seed = 1; seed <= test_rounds(100); seed++) {
        struct rig *r = rig_new(seed);
        for (int round = 0; round < 100; round++) {
            if (round % 5 == 0) rig_renew(r);
            evaluation(r);
        }
        rig_free(r);
    }
}
