/* Compares the counted map with a sorted array under random changes. Every few changes form one
 * command, so that all rows are written and read back. The whole structure is checked after each
 * command. */
#include "test.h"
#include "base/assert_scope.h"
#include "base/mem.h"
#include "redis/encoding/counted_map.h"
#include "shard/effects.h"
#include "shard/key_layout.h"

#include <sys/mman.h>
#include <unistd.h>

#define MODEL_MAX 4000

struct item {
    struct buf key, value;
};

struct model {
    struct prng random;
    struct item items[MODEL_MAX];
    size_t count;
    struct map rows; /* Maps a row id to a struct buf. */
    struct buf head; /* The output of counted_map_encode. */
    struct counted_map_rows at;
    struct view view;
    bool sequence, growing, prefix;
    uint64_t next; /* The next key in runs that insert ascending keys. */
};

static enum view_result get(void *ctx, struct bytes key, struct bytes *value)
{
    struct model *t = ctx;
    uint64_t id;
    assert_true(counted_map_row_id(key, &id));
    struct buf *row = map_get(&t->rows, id);
    if (!row) return VIEW_ABSENT;
    *value = buf_bytes(row);
    return VIEW_FOUND;
}

static void row_free(struct buf *row)
{
    if (!row) return;
    buf_deinit(row);
    mem_free(row);
}

static void apply(struct model *t)
{
    struct reader r = reader_of(buf_bytes(&t->view.effects));
    struct effect e;
    while (effects_next(&r, &e) == 1) {
        uint64_t id;
        assert_true(counted_map_row_id(e.key, &id));
        row_free(map_remove(&t->rows, id));
        if (e.op != EFFECT_PUT) continue;
        struct buf *row = mem_alloc(sizeof *row);
        *row = buf_copy(e.value);
        map_put(&t->rows, id, row);
    }
}

static void begin(struct model *t, struct counted_map *e)
{
    struct reader r = reader_of(buf_bytes(&t->head));
    struct view_source source = {.get = get, .ctx = t};
    view_begin(&t->view, &source, 0, 1, 77, 0, 16384);
    t->at.view = &t->view;
    t->at.changed = (struct map){0};
    assert_true(counted_map_decode(e, &t->at, &r));
    assert_int_equal(e->count, t->count);
}

static void end(struct model *t, struct counted_map *e)
{
    struct buf head = {0};
    counted_map_encode(e, &head);
    counted_map_write(&t->at);
    counted_map_deinit(e);
    counted_map_rows_deinit(&t->at);
    buf_deinit(&t->head);
    t->head = head;
    apply(t);
}

static void random_bytes(struct model *t, struct buf *out)
{
    size_t size = prng_below(&t->random, 30);
    if (prng_chance(&t->random, 10000)) size = prng_below(&t->random, 3 * COUNTED_MAP_LEAF_BYTES);
    if (prng_chance(&t->random, 3000)) size = COUNTED_MAP_WIDE_BYTES + 1;
    if (t->prefix) buf_printf(out, "%0150d", 7);
    for (size_t i = 0; i < size; i++) buf_u8(out, (uint8_t)prng_below(&t->random, 4));
}

static size_t model_place(const struct model *t, struct bytes key)
{
    size_t at = 0;
    while (at < t->count && bytes_compare(buf_bytes(&t->items[at].key), key) < 0) at++;
    return at;
}

static void model_insert(struct model *t, size_t at, struct buf key, struct buf value)
{
    memmove(&t->items[at + 1], &t->items[at], (t->count - at) * sizeof t->items[0]);
    t->items[at] = (struct item){key, value};
    t->count++;
}

static void put(struct model *t, struct counted_map *e)
{
    struct counted_map_cursor p;
    struct buf key = {0}, value = {0};
    random_bytes(t, &value);
    size_t at = prng_below(&t->random, t->count + 1);
    if (t->sequence) {
        if (prng_chance(&t->random, 500000)) at = prng_chance(&t->random, 500000) ? 0 : t->count;
        assert_int_equal(counted_map_at(e, at, &p), at < t->count);
    } else {
        if (t->next && prng_chance(&t->random, 500000))
            buf_printf(&key, "%09d", (int)t->next++);
        else
            random_bytes(t, &key);
        at = model_place(t, buf_bytes(&key));
        bool there = at < t->count && bytes_equal(buf_bytes(&t->items[at].key), buf_bytes(&key));
        assert_int_equal(counted_map_find(e, buf_bytes(&key), &p), there);
        assert_int_equal(p.rank, at);
        if (there) {
            assert_true(bytes_equal(p.value, buf_bytes(&t->items[at].value)));
            assert_true(counted_map_replace(e, &p, buf_bytes(&value)));
            buf_deinit(&t->items[at].value);
            buf_deinit(&key);
            t->items[at].value = value;
            return;
        }
    }
    assert_true(counted_map_insert(e, &p, buf_bytes(&key), buf_bytes(&value)));
    model_insert(t, at, key, value);
}

static void append(struct model *t, struct counted_map *e)
{
    struct counted_map_cursor p;
    assert_false(counted_map_at(e, t->count, &p));
    for (uint64_t n = prng_below(&t->random, 20); n && t->count < MODEL_MAX; n--) {
        struct buf value = {0};
        random_bytes(t, &value);
        assert_true(counted_map_append(e, &p, (struct bytes){0}, buf_bytes(&value)));
        model_insert(t, t->count, (struct buf){0}, value);
    }
}

/* Moves the cursor to an entry with one of the lookup functions. */
static void move_to(struct model *t, struct counted_map *e, size_t at, struct counted_map_cursor *p)
{
    uint64_t how = prng_below(&t->random, 4);
    if (how == 0 && !t->sequence) {
        assert_true(counted_map_find(e, buf_bytes(&t->items[at].key), p));
    } else if (how == 1 && at > 0) {
        assert_true(counted_map_at(e, at - 1, p) && counted_map_next(e, p));
    } else if (how == 2) {
        (void)counted_map_at(e, at + 1, p);
        assert_true(counted_map_prev(e, p));
    } else {
        assert_true(counted_map_at(e, at, p));
    }
}

static void remove_range(struct model *t, struct counted_map *e)
{
    size_t most = prng_chance(&t->random, 50000) ? t->count : 3;
    size_t n = 1 + prng_below(&t->random, most < t->count ? most : t->count);
    size_t from = prng_below(&t->random, t->count - n + 1);
    if (prng_chance(&t->random, 300000)) from = prng_chance(&t->random, 500000) ? 0 : t->count - n;
    if (n == 1 && prng_chance(&t->random, 700000)) {
        struct counted_map_cursor p;
        move_to(t, e, from, &p);
        assert_true(counted_map_remove_at(e, &p));
    } else {
        assert_true(counted_map_remove(e, from, n));
    }
    for (size_t i = from; i < from + n; i++) {
        buf_deinit(&t->items[i].key);
        buf_deinit(&t->items[i].value);
    }
    t->count -= n;
    memmove(&t->items[from], &t->items[from + n], (t->count - from) * sizeof t->items[0]);
}

static void expect(const struct model *t, const struct counted_map_cursor *p, size_t at)
{
    assert_int_equal(p->rank, at);
    assert_true(bytes_equal(p->key, buf_bytes(&t->items[at].key)));
    assert_true(bytes_equal(p->value, buf_bytes(&t->items[at].value)));
}

static void check_map(struct model *t, struct counted_map *e)
{
    struct counted_map_cursor p;
    uint64_t runs;
    assert_true(counted_map_is_valid(e, &runs));
    assert_int_equal(runs, t->rows.count);
    size_t from = prng_below(&t->random, t->count + 1), at = from;
    assert_int_equal(counted_map_at(e, from, &p), from < t->count);
    for (bool more = at < t->count; more && at < from + 100; more = counted_map_next(e, &p), at++)
        expect(t, &p, at);
    if (at < from + 100) assert_int_equal(at, t->count);
    (void)counted_map_at(e, from, &p);
    for (at = from; counted_map_prev(e, &p) && at + 100 > from; at--) expect(t, &p, at - 1);
    if (at + 100 > from) assert_int_equal(at, 0);
    if (t->sequence) return;

    struct buf key = {0};
    random_bytes(t, &key);
    at = model_place(t, buf_bytes(&key));
    assert_int_equal(counted_map_seek(e, buf_bytes(&key), &p), at < t->count);
    assert_int_equal(p.rank, at);
    if (at < t->count) expect(t, &p, at);
    buf_deinit(&key);
}

static void model_run(uint64_t seed, uint32_t commands)
{
    struct model *t = mem_zalloc(sizeof *t);
    struct counted_map e = {0};
    prng_init(&t->random, seed);
    view_init(&t->view);
    t->sequence = seed % 3 == 0;
    t->next = seed % 3 == 1;
    t->prefix = seed % 4 == 3;
    if (seed % 5 == 0) t->at.last_id = UINT32_MAX - 100;
    counted_map_encode(&e, &t->head);
    for (uint32_t i = 0; i < commands; i++) {
        if (t->count == 0) t->growing = true;
        if (t->count > MODEL_MAX / 2 || prng_chance(&t->random, 2000)) t->growing = false;
        begin(t, &e);
        if (t->sequence && t->growing && prng_chance(&t->random, 300000)) append(t, &e);
        for (uint64_t n = 1 + prng_below(&t->random, 20); n && t->count + 2 < MODEL_MAX; n--) {
            bool more = prng_chance(&t->random, t->growing ? 800000 : 300000);
            if (more || t->count == 0)
                put(t, &e);
            else
                remove_range(t, &e);
        }
        end(t, &e);
        begin(t, &e);
        check_map(t, &e);
        assert_int_equal(t->view.effects.size, 0);
        counted_map_rows_deinit(&t->at);
    }
    begin(t, &e);
    assert_true(counted_map_remove(&e, 0, t->count));
    end(t, &e);
    assert_int_equal(t->rows.count, 0);

    for (size_t i = 0; i < t->count; i++)
        buf_deinit(&t->items[i].key), buf_deinit(&t->items[i].value);
    map_deinit(&t->rows);
    buf_deinit(&t->head);
    view_deinit(&t->view);
    mem_free(t);
}

TEST(a_counted_map_agrees_with_a_sorted_array)
{
    for (uint64_t seed = 1; seed <= test_rounds(24); seed++) model_run(seed, 400);
}

/* A map in which the root and all other runs are the same random bytes. */
struct corrupt {
    struct bytes run;
    struct counted_map map;
    uint64_t rank; /* The rank to look up. If it exceeds the count, a key is looked up. */
    bool found;
    struct counted_map_cursor cursor;
};

static enum view_result get_corrupt(void *ctx, struct bytes key, struct bytes *value)
{
    (void)key;
    *value = ((struct corrupt *)ctx)->run;
    return VIEW_FOUND;
}

static void look_up_corrupt(void *ctx)
{
    struct corrupt *c = ctx;
    c->found = c->rank > c->map.count ? counted_map_seek(&c->map, BYTES("\2"), &c->cursor)
                                      : counted_map_at(&c->map, c->rank, &c->cursor);
}

static bool is_within(struct bytes part, struct bytes whole)
{
    return part.data >= whole.data && part.size <= whole.size &&
           (size_t)(part.data - whole.data) <= whole.size - part.size;
}

TEST(a_lookup_in_corrupt_rows_fails_an_assertion_or_stays_within_them)
{
    static const uint8_t alphabet[] = {0, 0, 1, 1, 2, 2, 3, 0x7f, 0x80, 0x81, 0xff};
    size_t page = (size_t)sysconf(_SC_PAGESIZE), found = 0, failed = 0;
    uint8_t *pages = mmap(NULL, 2 * page, PROT_WRITE | PROT_READ, MAP_PRIVATE | MAP_ANON, -1, 0);
    assert_int_equal(mprotect(pages + page, page, PROT_NONE), 0); /* Follows each run. */
    struct prng random;
    struct view view;
    prng_init(&random, 1);
    view_init(&view);
    for (int i = 0; i < 20000; i++) {
        size_t size = 1 + prng_below(&random, 14);
        uint8_t *run = pages + page - size;
        for (size_t j = 0; j < size; j++) run[j] = alphabet[prng_below(&random, sizeof alphabet)];
        if (i % 10 == 0) memset(run, 0xff, size - 1); /* Up to the longest varint, and beyond. */
        struct counted_map_rows rows = {.view = &view, .objid = 77};
        struct corrupt c = {.run = bytes_of(run, size), .rank = prng_below(&random, 6)};
        c.map = (struct counted_map){&rows, 3, (uint8_t)prng_below(&random, 3), c.run};
        view_begin(&view, &(struct view_source){.get = get_corrupt, .ctx = &c}, 0, 1, 77, 0, 16384);
        struct assert_failure failure;
        failed += !assert_try(look_up_corrupt, &c, &failure);
        found += c.found;
        assert_true(!c.found ||
                    (is_within(c.cursor.key, c.run) && is_within(c.cursor.value, c.run)));
    }
    assert_true(found > 100 && failed > 100);
    view_deinit(&view);
    assert_int_equal(munmap(pages, 2 * page), 0);
}

TEST(row_keys_sort_by_id_and_short_ids_keep_their_four_bytes)
{
    static const uint64_t ids[] = {1, 65536, UINT32_MAX, UINT32_MAX + 1ull, 1ull << 40, UINT64_MAX};
    struct buf key = {0}, before = {0};
    for (size_t i = 0; i < sizeof ids / sizeof *ids; i++) {
        uint64_t id;
        counted_map_row_key(&key, 7, 77, ids[i]);
        assert_int_equal(key.size, KEYS_SUB_HEAD + (ids[i] > UINT32_MAX ? 12 : 4));
        assert_true(counted_map_row_id(buf_bytes(&key), &id));
        assert_int_equal(id, ids[i]);
        assert_true(bytes_compare(buf_bytes(&before), buf_bytes(&key)) < 0);
        counted_map_row_key(&before, 7, 77, ids[i]);
    }
    buf_deinit(&key), buf_deinit(&before);
}
