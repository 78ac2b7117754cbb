/* The commands on one view. The fixture also runs each of them with cache misses. module.py
 * compares their replies with the real RedisBloom. */
#include "base/array.h"
#include "ext/bloom/filter.h"
#include "features/feeds/redo.h"
#include "redis/protocol/reply_parse.h"
#include "redis/types/dump.h"
#include "redis/types/value_type.h"
#include "redis/world.h"
#include "ring/ring.h"

/* RedisBloom 2.8.2's DUMP after BF.INSERT key CAPACITY 2 ERROR 0.1 ITEMS a b c. */
static const char module_dump_hex[] =
    "07813016e5a289bef80402030202020502020202049a9999999999a93f0205044af7d49edef0184002404002"
    "0005080044208c1012002002020204049a9999999999993f0206040bd81f7830b61e40024040020005083000"
    "0006008001000201000e006f3dbe9c5bcb8363";
#define DUMP_FOOTER 10

static struct buf module_dump(void)
{
    struct buf dump = {0};
    for (const char *at = module_dump_hex; *at; at += 2)
        buf_u8(&dump, (uint8_t)strtoul((char[]){at[0], at[1], 0}, NULL, 16));
    return dump;
}

static const char *restore(struct world *w, const char *key, struct bytes payload)
{
    SCOPED_BUF decoded = {0};
    struct bytes args[] = {BYTES("restore"), bytes_str(key), BYTES("0"),
                           world_restore_payload(w, payload, &decoded), BYTES("replace")};
    return world_run_args(w, args, COUNT_OF(args));
}

static const char *load_chunk(struct world *w, const char *key, uint64_t iterator,
                              struct bytes chunk)
{
    struct bytes args[] = {BYTES("bf.loadchunk"), bytes_str(key), REDO_NUMBER(iterator), chunk};
    return world_run_args(w, args, COUNT_OF(args));
}

/* Returns the header, followed by the bit array. */
static struct buf contents(struct world *w, const char *key)
{
    struct buf all = {0};
    int64_t iterator = 0;
    do {
        struct bytes args[] = {BYTES("bf.scandump"), bytes_str(key), REDO_NUMBER(iterator)};
        struct parsed_reply reply = reply_parse(world_run_raw(w, args, 3)), next, chunk;
        assert_true(reply_parse_next(&reply, &next) && reply_parse_next(&reply, &chunk));
        buf_append_bytes(&all, chunk.bytes);
        iterator = next.number;
    } while (iterator);
    return all;
}

static void expect_same(struct world *w, const char *key, const char *other)
{
    SCOPED_BUF a = contents(w, key);
    SCOPED_BUF b = contents(w, other);
    assert_true(bytes_equal(buf_bytes(&a), buf_bytes(&b)));
}

/* Returns the value in the format of DUMP, from parts of about `bytes_max` bytes. */
static struct buf dump_in_parts(struct world *w, const char *key, size_t bytes_max, uint32_t *parts)
{
    struct buf dump = {0};
    struct dump_part part = {.target = RDB_FOR_REDIS, .bytes_max = bytes_max};
    struct view *v = world_begin(w);
    struct object o;
    assert_int_equal(object_get(v, bytes_str(key), &o), OBJECT_OK);
    for (*parts = 0; !*parts || part.next; ++*parts) {
        part.from = part.next;
        assert_true(dump_put(v, &o, &part, &dump));
    }
    world_commit(w);
    dump_put_footer(&dump);
    return dump;
}

TEST(a_filter_has_the_bits_and_the_dump_of_redisbloom)
{
    WORLD(w);
    uint32_t parts;
    SCOPED_BUF theirs = module_dump();
    EXPECT_RUN(&w, "bf.insert k capacity 2 error 0.1 items a b c a", "[1, 1, 1, 0]");
    SCOPED_BUF ours = dump_in_parts(&w, "k", SIZE_MAX, &parts);
    assert_int_equal(ours.size, theirs.size);
    assert_memory_equal(ours.data, theirs.data, ours.size - DUMP_FOOTER);

    assert_string_equal(restore(&w, "restored", buf_bytes(&theirs)), "OK");
    expect_same(&w, "k", "restored");
    EXPECT_RUN(&w, "bf.mexists restored a b c d", "[1, 1, 1, 0]");
    EXPECT_RUN(&w, "type restored", "MBbloom--");
    world_deinit(&w);
}

TEST(replies_have_the_shapes_of_redisbloom_in_both_protocols)
{
    WORLD(w);
    EXPECT_RUN(&w, "bf.reserve k 0.001 2 nonscaling", "OK");
    EXPECT_RUN(&w, "bf.madd k a b c d", "[1, 1, ERR non scaling filter is full]");
    EXPECT_RUN(&w, "bf.info k",
               "[Capacity, 2, Size, 104, Number of filters, 1, Number of items inserted, 2, "
               "Expansion rate, nil]");
    EXPECT_RUN(&w, "bf.info k items", "[2]");
    EXPECT_RUN(&w, "bf.reserve k 0.1 5", "ERR item exists");
    EXPECT_RUN(&w, "bf.insert none nocreate items a", "ERR not found");
    EXPECT_RUN(&w, "set s 1", "OK");
    EXPECT_RUN(&w, "bf.exists s a", "0");
    assert_true(strstr(world_run(&w, "bf.card s"), "WRONGTYPE"));
    assert_true(strstr(world_run(&w, "get k"), "WRONGTYPE"));
    w.version = 3;
    EXPECT_RUN(&w, "bf.add k a", "false");
    EXPECT_RUN(&w, "bf.mexists k a c", "[true, false]");
    EXPECT_RUN(&w, "bf.info k capacity", "{Capacity: 2}");
    world_deinit(&w);
}

TEST(an_impossible_size_or_rate_changes_nothing)
{
    static const char *const refused[] = {
        "bf.reserve k 0.01 9223372036854775807", "bf.reserve k 1e-300 1000000000",
        "bf.reserve k 4.9e-324 1", "bf.reserve k 0.1 1 expansion 4294967296",
        "bf.insert k capacity 60000000000 items a"};
    WORLD(w);
    for (size_t i = 0; i < COUNT_OF(refused); i++) {
        assert_true(strstr(world_run(&w, refused[i]), "ERR could not create filter: "));
        assert_false(w.wrote);
    }
    EXPECT_RUN(&w, "bf.insert k capacity 1 error 1e-40 expansion 4294967295 items a", "[1]");
    assert_true(strstr(world_run(&w, "bf.add k b"), "ERR problem inserting into filter"));
    assert_false(w.wrote);
    EXPECT_RUN(&w, "bf.card k", "1");
    world_deinit(&w);
}

TEST(a_header_is_rejected_unless_redis_would_load_it_again)
{
    WORLD(w);
    EXPECT_RUN(&w, "bf.add k a", "1");
    SCOPED_BUF all = contents(&w, "k");
    const struct bloom_header *good = (const void *)all.data;
    for (int field = 0; field < 9; field++) {
        SCOPED_BUF copy = buf_copy(bloom_header_bytes(good));
        struct bloom_header *h = (void *)copy.data;
        h->items += field == 0, h->parts += field == 1,
            h->options ^= field == 2   ? 2
                          : field == 3 ? BLOOM_HASH_64
                                       : 0;
        h->part[0].bits += field == 4, h->part[0].hashes += field == 5,
            h->part[0].error += field == 6;
        h->part[0].log2_bits = field == 7 ? 11 : 0;
        if (field == 8)
            h->part[0].bytes = BLOOM_BYTES_MAX + 8, h->part[0].bits = 8 * h->part[0].bytes;
        assert_memory_equal(load_chunk(&w, "copy", 1, buf_bytes(&copy)), "ERR ", 4);
        assert_false(w.wrote);
    }
    assert_string_equal(load_chunk(&w, "copy", 1, bloom_header_bytes(good)), "OK");
    world_deinit(&w);
}

/* ---- a flat array as the model ---- */

/* Adds the item to the model's only part. Returns true if it was absent. */
static bool model_add(struct buf *model, struct bytes item)
{
    struct bloom_header *h = (void *)model->data;
    uint8_t *array = model->data + bloom_header_bytes(h).size;
    bool is_new = false;
    for (uint32_t i = 0; i < h->part[0].hashes; i++) {
        uint64_t bit = bloom_probe(h->part, bloom_hash_of(item), i);
        is_new |= !(array[bit / 8] >> bit % 8 & 1);
        array[bit / 8] |= (uint8_t)(1 << bit % 8);
    }
    h->items += is_new, h->part[0].items += is_new;
    return is_new;
}

static void load_random_chunk(struct world *w, struct prng *random, struct buf *model)
{
    const struct bloom_header *h = (const void *)model->data;
    uint64_t at = prng_below(random, h->part[0].bytes);
    size_t size = prng_below(random, u64_min(h->part[0].bytes - at, 3 * BLOOM_PAGE) + 1);
    uint8_t *chunk = model->data + bloom_header_bytes(h).size + at;
    uint64_t density = prng_below(random, 3);
    for (size_t i = 0; i < size; i++)
        chunk[i] = prng_below(random, 20) < density * density ? (uint8_t)prng_u64(random) : 0;
    assert_string_equal(load_chunk(w, "k", at + size + 1, bytes_of(chunk, size)), "OK");
}

TEST(pages_and_deltas_equal_a_flat_array)
{
    for (uint64_t seed = 0; seed < test_rounds(40); seed++) {
        WORLD(w);
        struct prng random;
        prng_init(&random, seed);
        EXPECT_RUN(&w, "bf.reserve k 0.01 1500", "OK");
        SCOPED_BUF model = contents(&w, "k");
        for (int step = 0; step < 150; step++) {
            struct bytes add[] = {BYTES("bf.add"), BYTES("k"),
                                  REDO_NUMBER(prng_below(&random, 300))};
            if (step < (int)(seed % 4 * 4) || !prng_below(&random, 10))
                load_random_chunk(&w, &random, &model);
            else
                assert_string_equal(world_run_args(&w, add, 3),
                                    model_add(&model, add[2]) ? "1" : "0");
            SCOPED_BUF stored = contents(&w, "k");
            assert_true(bytes_equal(buf_bytes(&stored), buf_bytes(&model)));
        }
        world_deinit(&w);
    }
}

/* ---- large filters ---- */

TEST(a_large_filter_is_reserved_and_changed_with_small_writes)
{
    WORLD(w);
    w.limits.effects = 600;
    EXPECT_RUN(&w, "bf.reserve k 0.01 72500000", "OK");
    EXPECT_RUN(&w, "bf.add k a", "1");
    assert_in_range(w.live_bytes, 99000000, 101000000);
    assert_in_range(atoll(world_run(&w, "memory usage k samples 0")), 99000000, 101000000);
    EXPECT_RUN(&w, "bf.add k a", "0");
    assert_false(w.wrote);
    EXPECT_RUN(&w, "del k", "1");
    assert_int_equal(world_rows(&w, KEYS_SUB), 0);
    world_deinit(&w);
}

static void fill_in_three_parts(struct world *w)
{
    EXPECT_RUN(w, "bf.reserve k 1e-100 300 expansion 4", "OK");
    world_add(w, "bf.madd k", "item", 0, 1520);
    EXPECT_RUN(w, "bf.info k filters", "[3]");
    w->unchecked = true;
}

TEST(a_dump_in_parts_restores_the_same_filter, CI)
{
    WORLD(w);
    fill_in_three_parts(&w);
    for (size_t bytes_max = 1; bytes_max < 1000000; bytes_max *= 300) {
        uint32_t parts;
        SCOPED_BUF dump = dump_in_parts(&w, "k", bytes_max, &parts);
        assert_in_range(parts, 4, 12);
        assert_string_equal(restore(&w, "copy", buf_bytes(&dump)), "OK");
        expect_same(&w, "k", "copy");
    }
    world_deinit(&w);
}

static void run_requests(struct world *w, struct bytes requests)
{
    struct resp_args args = {0};
    for (int64_t size; requests.size;
         requests = bytes_of(requests.data + size, requests.size - size)) {
        resp_reset(&args);
        assert_true((size = resp_parse(&args, requests)) > 0);
        assert_null(strstr(world_run_args(w, args.v, args.count), "ERR"));
    }
    resp_args_deinit(&args);
}

TEST(the_commands_for_a_mirror_rebuild_the_same_filter, CI)
{
    WORLD(w);
    fill_in_three_parts(&w);
    uint64_t from = 0, parts = 0;
    do {
        SCOPED_BUF log = {0};
        SCOPED_BUF requests = {0};
        struct object o;
        struct view *v = world_begin(&w);
        assert_int_equal(object_get(v, BYTES("k"), &o), OBJECT_OK);
        from = redo_put_value(&(struct redo_source){v, &o}, from, 50000, &log);
        world_commit(&w);
        struct reader r = reader_of(buf_bytes(&log));
        redo_encode(&r, BYTES("copy"), SIZE_MAX, &requests);
        run_requests(&w, buf_bytes(&requests));
    } while (parts++, from);
    assert_in_range(parts, 5, 10);
    expect_same(&w, "k", "copy");
    world_deinit(&w);
}

TEST(a_copy_is_independent_and_a_filter_expires)
{
    WORLD(w);
    EXPECT_RUN(&w, "bf.madd k a b", "[1, 1]");
    EXPECT_RUN(&w, "pexpire k 100", "1");
    EXPECT_RUN(&w, "copy k copy", "1");
    EXPECT_RUN(&w, "bf.add copy c", "1");
    EXPECT_RUN(&w, "rename copy other", "OK");
    EXPECT_RUN(&w, "bf.mexists k a c", "[1, 0]");
    EXPECT_RUN(&w, "bf.mexists other a c", "[1, 1]");
    w.now_ms += 101;
    EXPECT_RUN(&w, "exists k other", "0");
    assert_int_equal(world_rows(&w, KEYS_SUB), 0);
    world_deinit(&w);
}

/* Empty pages and cached ones are probed without a read, which would count as work. */
TEST(the_probes_of_many_parts_count_as_work)
{
    WORLD(w);
    struct bloom_header empty = {.options = BLOOM_EXACT_SIZE | BLOOM_HASH_64, .expansion = 1};
    SCOPED_BUF header = buf_copy(bytes_of(&empty, sizeof empty));
    for (int i = 0; i < 500; i++) assert_true(bloom_header_add_part(&header, 1, 0.1));
    assert_string_equal(load_chunk(&w, "k", 1, buf_bytes(&header)), "OK");
    w.limits.work_ns = 50000;
    EXPECT_RUN(&w, "bf.exists k a", "0");
    EXPECT_RUN(&w, "bf.mexists k a b c d e f g h", WORLD_REFUSED);
    world_deinit(&w);
}
