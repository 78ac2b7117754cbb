/* The order of small hashes and sets (redis/encoding/compact.h), and scans with a large COUNT. The
 * expected replies are those of Redis 8.8; words_order.py compares random commands with it. */
#include "redis/world.h"
#include "base/prng.h"
#include "rdb/format.h"
#include "redis/encoding/compact.h"
#include "redis/protocol/reply_parse.h"
#include "ring/ring.h"

#include <stdlib.h>

static int by_place(const void *a, const void *b)
{
    const struct compact_place *x = a, *y = b;
    if (x->group != y->group) return x->group < y->group ? -1 : 1;
    if (x->key != y->key) return x->key < y->key ? -1 : 1;
    return x->index < y->index ? -1 : 1;
}

TEST(the_radix_sort_agrees_with_qsort_on_dense_sparse_and_clustered_keys)
{
    static struct compact_list l, model;
    struct prng r;
    prng_init(&r, 1);
    for (uint32_t round = 0; round < test_rounds(4000); round++) {
        unsigned bits = (unsigned)prng_below(&r, 64), groups = 1 + (unsigned)prng_below(&r, 3);
        uint64_t base[3] = {prng_u64(&r), round % 2 ? prng_u64(&r) : 0, UINT64_MAX};
        l.count = round % 5 ? (uint32_t)prng_below(&r, COMPACT_ELEMENTS_MAX) : COMPACT_ELEMENTS_MAX;
        for (uint32_t i = 0; i < l.count; i++) {
            uint64_t key = base[prng_below(&r, 1 + round % 3)] ^ prng_u64(&r) >> bits;
            l.place[i] = (struct compact_place){key, (uint32_t)prng_below(&r, groups), i};
        }
        memcpy(model.place, l.place, sizeof l.place);
        qsort(model.place, l.count, sizeof *model.place, by_place);
        compact_sort(&l);
        for (uint32_t i = 0; i < l.count; i++)
            assert_int_equal(l.place[i].index, model.place[i].index);
    }
}

/* Replaces the key "to" with the result of DUMP and RESTORE. Returns the payload's type. */
static uint8_t dump_and_restore(struct world *w, const char *key)
{
    SCOPED_BUF decoded = {0};
    struct bytes raw = world_run_raw(w, (struct bytes[]){BYTES("dump"), bytes_str(key)}, 2);
    SCOPED_BUF payload = buf_copy(reply_parse(raw).bytes);
    struct bytes v[] = {BYTES("restore"), BYTES("to"), BYTES("0"),
                        world_restore_payload(w, buf_bytes(&payload), &decoded), BYTES("replace")};
    assert_string_equal(world_run_args(w, v, 5), "OK");
    return payload.data[0];
}

/* Checks the reply of `command` for the key "k", and for its copies. */
static void expect_everywhere(struct world *w, const char *command, const char *expected)
{
    char line[40];
    snprintf(line, sizeof line, "%s k", command);
    EXPECT_RUN(w, line, expected);
    snprintf(line, sizeof line, "%s to", command);
    EXPECT_RUN(w, "copy k other replace", "1");
    EXPECT_RUN(w, "rename other to", "OK");
    EXPECT_RUN(w, line, expected);
    (void)dump_and_restore(w, "k");
    EXPECT_RUN(w, line, expected);
}

TEST(a_hash_keeps_the_order_of_insertion_up_to_512_fields_of_64_bytes)
{
    static const int sizes[] = {2, 7, 9, 100, 512};
    char line[200];
    for (size_t i = 0; i < sizeof sizes / sizeof *sizes; i++) {
        WORLD(w);
        SCOPED_BUF expected = {0};
        int last = sizes[i] - 1;
        w.unchecked = true;
        for (int field = last; field >= 0; field--) {
            snprintf(line, sizeof line, "hset k %064d %064d", field, field);
            EXPECT_RUN(&w, line, "1");
            if (field < last) buf_printf(&expected, "%s'%064d', ", expected.size ? "" : "[", field);
        }
        w.unchecked = false;
        snprintf(line, sizeof line, "hset k %064d an-update-keeps-its-place", last - 1);
        EXPECT_RUN(&w, line, "0");
        snprintf(line, sizeof line, "hdel k %064d", last);
        EXPECT_RUN(&w, line, "1");
        snprintf(line, sizeof line, "hset k %064d %064d", last, 0);
        EXPECT_RUN(&w, line, "1");
        buf_printf(&expected, "'%064d']%c", last, 0);
        expect_everywhere(&w, "hkeys", (const char *)expected.data);
        EXPECT_RUN(&w, "hrandfield k 512", (const char *)expected.data);
        world_deinit(&w);
    }
}

TEST(a_set_sorts_its_integers_until_it_gets_another_member)
{
    WORLD(w);
    world_run(&w, "sadd k 10 -9223372036854775808 2 9223372036854775807 -1");
    expect_everywhere(&w, "smembers",
                      "['-9223372036854775808', '-1', '2', '10', '9223372036854775807']");
    world_run(&w, "srem k -9223372036854775808 9223372036854775807");
    world_run(&w, "sadd k 3 z 1 a");
    expect_everywhere(&w, "smembers", "['-1', '2', '3', '10', 'z', '1', 'a']");
    assert_int_equal(dump_and_restore(&w, "k"), RDB_SET); /* Redis 7.0 can read it */
    world_run(&w, "srem k z a");
    world_run(&w, "sadd k 0");
    expect_everywhere(&w, "smembers", "['-1', '2', '3', '10', '1', '0']");
    world_run(&w, "sadd to -5");
    EXPECT_RUN(&w, "sscan to 77 count 1", "['0', ['-1', '2', '3', '10', '1', '0', '-5']]");
    EXPECT_RUN(&w, "sort to by nosort limit 3 2 desc", "['10', '1']");
    world_deinit(&w);
}

TEST(integers_of_every_length_are_listed_in_numeric_order)
{
    struct prng r;
    prng_init(&r, 2);
    for (uint32_t round = 0; round < test_rounds(100); round++) {
        WORLD(w);
        char line[40];
        int64_t count = 0, number, last = 0;
        w.unchecked = true;
        for (int i = 0; i < 300; i++) {
            int64_t magnitude = (int64_t)(prng_u64(&r) >> (1 + prng_below(&r, 63)));
            snprintf(line, sizeof line, "sadd k %lld", (long long)(i % 2 ? magnitude : -magnitude));
            count += world_run(&w, line)[0] == '1';
        }
        struct parsed_reply member,
            all =
                reply_parse(world_run_raw(&w, (struct bytes[]){BYTES("smembers"), BYTES("k")}, 2));
        assert_int_equal(all.number, count);
        for (int i = 0; reply_parse_next(&all, &member); i++, last = number)
            assert_true(bytes_to_i64(member.bytes, &number) && (!i || last < number));
        world_deinit(&w);
    }
}

TEST(sscan_returns_up_to_512_integers_whole)
{
    WORLD(w);
    world_add(&w, "sadd k", "", 0, 512);
    EXPECT_RUN(&w, "sscan k 0 count 1 match ?00", "['0', ['100', '200', '300', '400', '500']]");
    world_run(&w, "sadd k 512");
    assert_string_not_equal(world_run(&w, "sscan k 0 count 1 match none"), "['0', []]");
    world_deinit(&w);
}

TEST(the_results_of_set_operations_have_the_order_of_their_sources)
{
    WORLD(w);
    world_run(&w, "sadd small z 9 y 1 x 5");
    world_run(&w, "sadd large a 1 x 5 b y 9");
    world_run(&w, "sadd numbers 7 5 9");
    world_run(&w, "sadd one z");
    EXPECT_RUN(&w, "sinter large small", "['9', 'y', '1', 'x', '5']");
    EXPECT_RUN(&w, "sunionstore to numbers small", "7");
    EXPECT_RUN(&w, "smembers to", "['5', '7', '9', 'z', 'y', '1', 'x']");
    world_run(&w, "sadd mixed z 9 1");
    EXPECT_RUN(&w, "sdiffstore to mixed one", "2");
    EXPECT_RUN(&w, "smembers to", "['1', '9']");
    EXPECT_RUN(&w, "sdiffstore to small one one", "5"); /* Redis copies `small` first */
    EXPECT_RUN(&w, "smembers to", "['9', 'y', '1', 'x', '5']");
    EXPECT_RUN(&w, "sinterstore to mixed small", "3");
    EXPECT_RUN(&w, "smembers to", "['z', '9', '1']");
    EXPECT_RUN(&w, "sinterstore to mixed large", "2");
    EXPECT_RUN(&w, "smembers to", "['1', '9']");
    world_deinit(&w);
}

TEST(zrandmember_returns_all_members_in_descending_order)
{
    WORLD(w);
    world_run(&w, "zadd k 2 b 1 c 3 a");
    EXPECT_RUN(&w, "zrandmember k 3", "['a', 'b', 'c']");
    EXPECT_RUN(&w, "zscan k 0 noscores", "['0', ['c', 'b', 'a']]");
    world_deinit(&w);
}

TEST(a_scan_of_a_collection_visits_count_elements_or_is_refused, CI)
{
    static const char *const scans[] = {"sscan s", "hscan h", "zscan z"};
    enum { ELEMENTS = 12000 };
    char line[80];
    WORLD(w);
    w.unchecked = true;
    world_add(&w, "sadd s", "", 0, ELEMENTS);
    world_add(&w, "hset h", "", 0, 2 * ELEMENTS);
    world_add(&w, "zadd z", "", 0, 2 * ELEMENTS);
    for (int i = 0; i < 3; i++) {
        snprintf(line, sizeof line, "%s 0 match none count 9223372036854775807", scans[i]);
        w.limits.work_ns = 0;
        EXPECT_RUN(&w, line, "['0', []]");
        w.limits.work_ns = 100000; /* a node then runs the command on another thread */
        EXPECT_RUN(&w, line, WORLD_REFUSED);
    }
    world_deinit(&w);
}
