/* Stream tests that differential.py cannot cover: behavior that depends on the clock, and the
 * number of bytes that a change writes. */
#include "redis/world.h"
#include "ring/ring.h"
#include "shard/key_layout.h"

#include <stdlib.h>

TEST(ids_come_from_the_clock_and_always_rise)
{
    WORLD(w);
    w.now_ms = 5000;
    EXPECT_RUN(&w, "xadd s * f v", "'5000-0'");
    EXPECT_RUN(&w, "xadd s * f v", "'5000-1'");
    w.now_ms = 4000;
    EXPECT_RUN(&w, "xadd s * f v", "'5000-2'");
    EXPECT_RUN(&w, "xadd s 7000-* f v", "'7000-0'");
    EXPECT_RUN(&w, "xdel s 7000-0", "1");
    EXPECT_RUN(&w, "xadd s * f v", "'7000-1'");
    w.now_ms = 8000;
    EXPECT_RUN(&w, "xadd s * f v", "'8000-0'");
    world_deinit(&w);
}

/* Adds entries 1-0 to count-0. */
static void add_many(struct world *w, int count)
{
    char line[64];
    w->unchecked = true;
    for (int i = 1; i <= count; i++) {
        snprintf(line, sizeof line, "xadd s %d-0 sensor %d value %d", i, i % 10, i);
        (void)world_run(w, line);
    }
    w->unchecked = false;
}

TEST(a_change_of_a_long_stream_writes_little, CI)
{
    WORLD(w);
    add_many(&w, 50000);
    EXPECT_RUN(&w, "xadd s 50001-0 f v", "'50001-0'");
    assert_true(w.effects.size < 2048);
    EXPECT_RUN(&w, "xdel s 25000-0", "1");
    assert_true(w.effects.size < 3072);
    EXPECT_RUN(&w, "xadd s maxlen 50000 50002-0 f v", "'50002-0'");
    assert_true(w.effects.size < 3072);
    EXPECT_RUN(&w, "xtrim s minid 50001", "49998");
    EXPECT_RUN(&w, "xrange s - +", "[['50001-0', ['f', 'v']], ['50002-0', ['f', 'v']]]");
    EXPECT_RUN(&w, "xtrim s maxlen 0", "2");
    EXPECT_RUN(&w, "exists s", "1");
    assert_int_equal(world_rows(&w, KEYS_SUB), 0);
    world_deinit(&w);
}

TEST(a_change_of_a_large_group_writes_little, CI)
{
    WORLD(w);
    add_many(&w, 50000);
    EXPECT_RUN(&w, "xgroup create s g 0", "OK");
    w.unchecked = true;
    for (int i = 0; i < 100; i++)
        (void)world_run(&w, i % 2 ? "xreadgroup group g odd count 490 streams s >"
                                  : "xreadgroup group g even count 490 streams s >");
    w.unchecked = false;
    EXPECT_RUN(&w, "xpending s g",
               "[49000, '1-0', '49000-0', [['even', '24500'], ['odd', '24500']]]");
    EXPECT_RUN(&w, "xack s g 25000-0", "1");
    assert_true(w.effects.size < 3072);
    EXPECT_RUN(&w, "xclaim s g third 0 25001-0 justid", "['25001-0']");
    assert_true(w.effects.size < 3072);
    EXPECT_RUN(&w, "xreadgroup group g odd count 1 streams s >",
               "[['s', [['49001-0', ['sensor', '1', 'value', '49001']]]]]");
    assert_true(w.effects.size < 3072);
    EXPECT_RUN(&w, "xadd s 50001 f v", "'50001-0'");
    assert_true(w.effects.size < 3072);
    w.unchecked = true;
    EXPECT_RUN(&w, "xgroup delconsumer s g even", "24500");
    EXPECT_RUN(&w, "xgroup destroy s g", "1");
    world_deinit(&w);
}

TEST(entries_that_were_idle_long_enough_can_be_claimed)
{
    WORLD(w);
    add_many(&w, 3);
    EXPECT_RUN(&w, "xgroup create s g 0", "OK");
    (void)world_run(&w, "xreadgroup group g a count 1 streams s >");
    w.now_ms += 1000;
    (void)world_run(&w, "xreadgroup group g a count 1 streams s >");
    w.now_ms += 500;
    EXPECT_RUN(&w, "xpending s g idle 1000 - + 10", "[['1-0', 'a', 1500, 1]]");
    EXPECT_RUN(&w, "xpending s g - + 10 a", "[['1-0', 'a', 1500, 1], ['2-0', 'a', 500, 1]]");
    EXPECT_RUN(&w, "xclaim s g b 1000 1-0 2-0 justid", "['1-0']");
    w.now_ms += 600;
    EXPECT_RUN(&w, "xautoclaim s g c 1000 - justid", "['0-0', ['2-0'], []]");
    EXPECT_RUN(&w, "xpending s g - + 10", "[['1-0', 'b', 600, 1], ['2-0', 'c', 0, 1]]");
    EXPECT_RUN(&w, "xinfo consumers s g",
               "[['name', 'a', 'pending', 0, 'idle', 1100, 'inactive', 1100], ['name', 'b', "
               "'pending', 1, 'idle', 600, 'inactive', 600], ['name', 'c', 'pending', 1, 'idle', "
               "0, 'inactive', 0]]");
    world_deinit(&w);
}

/* Creates the entries 1-0 to 3-0 and delivers them to two consumer groups. */
static void two_groups(struct world *w)
{
    (void)world_run(w, "del s");
    add_many(w, 3);
    EXPECT_RUN(w, "xgroup create s g 0", "OK");
    EXPECT_RUN(w, "xgroup create s h 0", "OK");
    (void)world_run(w, "xreadgroup group g c streams s >");
    (void)world_run(w, "xreadgroup group h c streams s >");
}

TEST(xdelex_and_xackdel_respect_consumer_group_references)
{
    WORLD(w);
    EXPECT_RUN(&w, "xdelex s ids 2 1 2", "[-1, -1]");
    EXPECT_RUN(&w, "xackdel s g ids 2 1 2", "[-1, -1]");
    two_groups(&w);
    EXPECT_RUN(&w, "xackdel s g acked ids 2 1 2", "[2, 2]");
    EXPECT_RUN(&w, "xackdel s h ids 2 1 9 acked", "[1, -1]");
    EXPECT_RUN(&w, "xdelex s acked ids 2 2 3", "[2, 2]");
    EXPECT_RUN(&w, "xack s h 2", "1");
    EXPECT_RUN(&w, "xdelex s acked ids 2 2 3", "[1, 2]");
    EXPECT_RUN(&w, "xdelex s ids 1 3", "[1]");
    EXPECT_RUN(&w, "xpending s g", "[1, '3-0', '3-0', [['c', '1']]]");
    EXPECT_RUN(&w, "xdelex s delref ids 1 3", "[-1]");
    EXPECT_RUN(&w, "xpending s g", "[0, nil, nil, nil-array]");
    EXPECT_RUN(&w, "xadd s 4 f v", "'4-0'");
    EXPECT_RUN(&w, "xdelex s acked ids 1 4", "[2]"); /* No group has received the entry. */
    EXPECT_RUN(&w, "xdelex s acked delref ids 1 4", "ERR syntax error");
    EXPECT_RUN(&w, "xdelex s ids 0 4", "ERR Number of IDs must be a positive integer");
    EXPECT_RUN(&w, "xdelex s ids 2 4",
               "ERR The `numids` parameter must match the number of arguments");
    world_deinit(&w);
}

TEST(trimming_respects_consumer_group_references)
{
    WORLD(w);
    two_groups(&w);
    EXPECT_RUN(&w, "xack s g 1 3", "2");
    EXPECT_RUN(&w, "xack s h 1 3", "2");
    EXPECT_RUN(&w, "xtrim s maxlen 0 acked", "2");
    EXPECT_RUN(&w, "xrange s - +", "[['2-0', ['sensor', '2', 'value', '2']]]");
    EXPECT_RUN(&w, "xadd s delref maxlen 1 4 f v", "'4-0'");
    EXPECT_RUN(&w, "xpending s h", "[0, nil, nil, nil-array]");
    EXPECT_RUN(&w, "xtrim s maxlen 0 acked keepref", "ERR syntax error");
    world_deinit(&w);
}

TEST(an_entry_that_is_sent_again_is_added_once)
{
    WORLD(w);
    w.now_ms = 1000;
    EXPECT_RUN(&w, "xadd s idmp p 1 * f v", "'1000-0'");
    EXPECT_RUN(&w, "xadd s idmp p 1 * f other", "'1000-0'");
    EXPECT_RUN(&w, "xadd s idmp q 1 * f v", "'1000-1'");
    EXPECT_RUN(&w, "xadd s idmpauto p * a 1 b 2", "'1000-2'");
    EXPECT_RUN(&w, "xadd s idmpauto p maxlen 9 * b 2 a 1", "'1000-2'");
    EXPECT_RUN(&w, "xadd s idmpauto p * b 1 a 2", "'1000-3'");
    w.now_ms += 100000; /* Passes the default IDMP-DURATION. */
    EXPECT_RUN(&w, "xadd s idmp p 1 * f v", "'101000-0'");
    EXPECT_RUN(&w, "xadd s idmp p 1 * f v", "'101000-0'");
    EXPECT_RUN(&w, "xcfgset s idmp-maxsize 2", "OK");
    EXPECT_RUN(&w, "xadd s idmp p 1 * f v", "'101000-1'");
    EXPECT_RUN(&w, "xadd s idmp p 2 * f v", "'101000-2'");
    EXPECT_RUN(&w, "xadd s idmp p 3 * f v", "'101000-3'");
    EXPECT_RUN(&w, "xadd s idmp p 2 * f v", "'101000-2'");
    EXPECT_RUN(&w, "xadd s idmp p 1 * f v", "'101000-4'");
    EXPECT_RUN(&w, "xadd s idmp p 1 5 f v",
               "ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs");
    EXPECT_RUN(&w, "xadd s idmp p 1 idmpauto p * f v",
               "ERR IDMP/IDMPAUTO specified multiple times");
    EXPECT_RUN(&w, "xcfgset s idmp-duration 0",
               "ERR IDMP-DURATION must be between 1 and 86400 seconds");
    world_deinit(&w);
}

/* Checks that the reply contains `expected`. */
static void expect_field(struct world *w, const char *line, const char *expected)
{
    const char *reply = world_run(w, line);
    if (!strstr(reply, expected)) fail_msg("%s: %s lacks %s", line, reply, expected);
}

/* Creates the entries 1-0 to 6-0 and the group g, whose consumer c reads the first four at 1000. */
static void deliver_four(struct world *w)
{
    char line[32];
    w->now_ms = 1000;
    for (int i = 1; i <= 6; i++)
        snprintf(line, sizeof line, "xadd s %d f v", i), world_run(w, line);
    EXPECT_RUN(w, "xgroup create s g 0", "OK");
    (void)world_run(w, "xreadgroup group g c count 4 streams s >");
}

TEST(a_read_that_finds_nothing_creates_its_consumer_and_resets_its_idle_time)
{
    WORLD(w);
    deliver_four(&w);
    EXPECT_RUN(&w, "xgroup setid s g $", "OK");
    w.now_ms = 4000;
    EXPECT_RUN(&w, "xreadgroup group g c streams s >", "nil-array");
    EXPECT_RUN(&w, "xreadgroup group g d streams s >", "nil-array");
    EXPECT_RUN(&w, "xautoclaim s g e 99999 0", "['0-0', [], []]");
    w.now_ms = 4100;
    EXPECT_RUN(&w, "xreadgroup group g c streams s >", "nil-array");
    assert_false(w.wrote); /* Polling must not cause a write each time. */
    EXPECT_RUN(&w, "xinfo consumers s g",
               "[['name', 'c', 'pending', 4, 'idle', 100, 'inactive', 3100], "
               "['name', 'd', 'pending', 0, 'idle', 100, 'inactive', -1], "
               "['name', 'e', 'pending', 0, 'idle', 100, 'inactive', -1]]");
    world_deinit(&w);
}

TEST(a_read_replaces_a_restored_seen_time_that_lies_in_the_future)
{
    WORLD(w);
    deliver_four(&w);
    EXPECT_RUN(&w, "xgroup setid s g $", "OK");
    EXPECT_RUN(&w, "xrestore s consumer g c 9000000000000 0", "OK");
    EXPECT_RUN(&w, "xreadgroup group g c streams s >", "nil-array");
    w.now_ms += 700;
    expect_field(&w, "xinfo consumers s g", "'idle', 700,");
    world_deinit(&w);
}

TEST(xrestore_rejects_fewer_added_entries_than_the_stream_holds)
{
    WORLD(w);
    deliver_four(&w);
    expect_field(&w, "xrestore s stream 6-0 0-0 5", "smaller than the stream's length");
    EXPECT_RUN(&w, "xrestore s stream 6-0 0-0 6", "OK");
    world_deinit(&w);
}

TEST(the_lag_of_a_group_excludes_entries_that_were_trimmed_unread)
{
    WORLD(w);
    deliver_four(&w);
    EXPECT_RUN(&w, "xtrim s maxlen 1", "5");
    expect_field(&w, "xinfo groups s", "'lag', 1]");
    (void)world_run(&w, "xreadgroup group g c streams s >");
    expect_field(&w, "xinfo groups s", "'entries-read', 6, 'lag', 0]");
    EXPECT_RUN(&w, "xgroup setid s g $ entriesread 70", "OK");
    expect_field(&w, "xinfo groups s", "'entries-read', 6, 'lag', 0]");
    world_deinit(&w);
}

TEST(trimming_with_acked_continues_past_pending_entries)
{
    WORLD(w);
    deliver_four(&w);
    EXPECT_RUN(&w, "xack s g 2 3 4", "3");
    EXPECT_RUN(&w, "xtrim s minid 3 acked", "1");
    EXPECT_RUN(&w, "xtrim s maxlen 4 acked", "1");
    EXPECT_RUN(&w, "xtrim s maxlen 0 acked", "1");
    EXPECT_RUN(&w, "xrange s - +",
               "[['1-0', ['f', 'v']], ['5-0', ['f', 'v']], ['6-0', ['f', 'v']]]");
    expect_field(&w, "xinfo groups s", "'lag', 2]");
    world_deinit(&w);
}

TEST(approximate_trimming_leaves_at_most_a_few_kilobytes_too_many)
{
    WORLD(w);
    char line[600];
    snprintf(line, sizeof line, "xadd s * f %0510d", 0);
    for (int i = 0; i < 50; i++) (void)world_run(&w, line);
    EXPECT_RUN(&w, "xtrim s maxlen ~ 20", "24");
    world_deinit(&w);
}

TEST(xnack_releases_entries_and_changes_their_delivery_counts)
{
    WORLD(w);
    deliver_four(&w);
    EXPECT_RUN(&w, "xnack s g fail ids 2 3 5", "1");
    EXPECT_RUN(&w, "xnack s g silent ids 1 2", "1");
    EXPECT_RUN(&w, "xnack s g fatal ids 1 4", "1");
    EXPECT_RUN(&w, "xnack s g fail ids 2 5 9 retrycount 7 force", "1");
    EXPECT_RUN(&w, "xpending s g - + 9",
               "[['1-0', 'c', 0, 1], ['2-0', '', -1, 0], ['3-0', '', -1, 1], "
               "['4-0', '', -1, 9223372036854775807], ['5-0', '', -1, 7]]");
    EXPECT_RUN(&w, "xpending s g", "[5, '1-0', '5-0', [['c', '1']]]");
    expect_field(&w, "xinfo stream s full", "'pel-count', 5, 'nacked-count', 4");
    EXPECT_RUN(&w, "xack s g 5", "1");
    EXPECT_RUN(&w, "xgroup delconsumer s g c", "1");
    EXPECT_RUN(&w, "xautoclaim s g d 99999 0 count 1 justid", "['3-0', ['2-0'], []]");
    EXPECT_RUN(&w, "xclaim s g d 99999 4", "[['4-0', ['f', 'v']]]");
    EXPECT_RUN(&w, "xpending s g - + 9 d",
               "[['2-0', 'd', 0, 0], ['4-0', 'd', 0, 9223372036854775807]]");
    world_deinit(&w);
}

TEST(xreadgroup_claim_takes_released_entries_then_the_longest_idle_and_then_new_ones)
{
    WORLD(w);
    deliver_four(&w);
    w.now_ms = 2000;
    EXPECT_RUN(&w, "xclaim s g c 0 1 time 1500 justid", "['1-0']");
    EXPECT_RUN(&w, "xnack s g fail ids 2 4 3", "2");
    EXPECT_RUN(&w, "xreadgroup group g d claim 500 count 1 streams s >",
               "[['s', [['4-0', ['f', 'v'], 2000, 1]]]]");
    EXPECT_RUN(&w, "xreadgroup group g d claim 500 count 4 streams s >",
               "[['s', [['3-0', ['f', 'v'], 2000, 1], ['2-0', ['f', 'v'], 1000, 1], "
               "['1-0', ['f', 'v'], 500, 1], ['5-0', ['f', 'v'], 0, 0]]]]");
    EXPECT_RUN(&w, "xpending s g 1 1 1", "[['1-0', 'd', 0, 2]]");
    EXPECT_RUN(&w, "xreadgroup group g d claim 1 streams s >",
               "[['s', [['6-0', ['f', 'v'], 0, 0]]]]");
    world_deinit(&w);
}

TEST(xread_with_a_plus_returns_the_last_entry)
{
    WORLD(w);
    EXPECT_RUN(&w, "xread streams s +", "nil-array");
    deliver_four(&w);
    EXPECT_RUN(&w, "xdel s 6", "1");
    EXPECT_RUN(&w, "xread count 5 streams s +", "[['s', [['5-0', ['f', 'v']]]]]");
    world_deinit(&w);
}

TEST(xinfo_counts_the_entries_after_an_id)
{
    WORLD(w);
    deliver_four(&w);
    EXPECT_RUN(&w, "xack s g 3", "1");
    EXPECT_RUN(&w, "xtrim s minid 4 acked", "1");
    expect_field(&w, "xinfo stream s after 0", "'entries-after', 5]");
    expect_field(&w, "xinfo stream s after 2-0", "'entries-after', 3]");
    expect_field(&w, "xinfo stream s after 18446744073709551615-18446744073709551615",
                 "'entries-after', 0]");
    EXPECT_RUN(&w, "xinfo stream s after x",
               "ERR Invalid stream ID specified as stream command argument");
    world_deinit(&w);
}

TEST(xinfo_counts_idempotent_ids_and_those_of_absent_producers_are_deleted)
{
    WORLD(w);
    deliver_four(&w);
    EXPECT_RUN(&w, "xidmprecord s p i 2", "OK");
    EXPECT_RUN(&w, "xidmprecord s p j 2", "OK");
    EXPECT_RUN(&w, "xidmprecord s p j 3",
               "ERR IID already exists for this producer with a different stream ID");
    EXPECT_RUN(&w, "xadd s idmp p i * f v", "'2-0'");
    EXPECT_RUN(&w, "xadd s idmp q i * f v", "'1000-0'");
    expect_field(&w, "xinfo stream s",
                 "'idmp-duration', 100, 'idmp-maxsize', 100, 'pids-tracked', 2, 'iids-tracked', 3, "
                 "'iids-added', 3, 'iids-duplicates', 1");
    w.now_ms += 100000;
    expect_field(&w, "xinfo stream s", "'pids-tracked', 0, 'iids-tracked', 0");

    char line[64];
    for (int i = 0; i < 300; i++) { /* each producer adds one entry and never returns */
        snprintf(line, sizeof line, "xadd t maxlen 1 idmp producer%d i * f v", i);
        w.now_ms += 100000;
        (void)world_run(&w, line);
    }
    assert_in_range(atoi(world_run(&w, "memory usage t samples 0")), 1, 3000);
    world_deinit(&w);
}

TEST(a_stream_that_has_lost_a_block_stays_below_twice_a_small_approximate_maxlen)
{
    WORLD(w);
    add_many(&w, 319);
    EXPECT_RUN(&w, "xtrim s maxlen ~ 20", "200");
    EXPECT_RUN(&w, "xtrim s maxlen ~ 20", "80");
    EXPECT_RUN(&w, "xlen s", "39");
    world_deinit(&w);
}

/* Each of two groups acknowledges few, half or most of the entries. */
TEST(trimming_with_acked_removes_the_same_entries_as_a_model, CI)
{
    enum { ENTRIES = 500 };
    static const uint64_t percent[] = {1, 50, 99};
    struct prng random;
    char line[80];
    prng_init(&random, 1);
    for (int round = 0; round < 36; round++) {
        bool exists[ENTRIES + 1], pending[ENTRIES + 1] = {0};
        int length = 0, max = round < 18 ? 0 : ENTRIES - 20;
        WORLD(w);
        w.unchecked = true;
#define RUN(...) (snprintf(line, sizeof line, __VA_ARGS__), world_run(&w, line))
        for (int i = 1; i <= ENTRIES; i++) (void)RUN("xadd s %d f v", i);
        for (int g = 0; g < 2; g++) {
            (void)RUN("xgroup create s %d 0", g);
            (void)RUN("xreadgroup group %d c streams s >", g);
            for (int i = 1; i <= ENTRIES; i++) {
                bool acks = prng_below(&random, 100) < percent[(g ? round / 3 : round) % 3];
                if (acks) (void)RUN("xack s %d %d", g, i);
                pending[i] |= !acks;
            }
        }
        for (int i = 1; i <= ENTRIES; i++) {
            length += exists[i] = round % 2 || prng_below(&random, 100);
            if (!exists[i]) (void)RUN("xdel s %d", i);
        }
        w.unchecked = false;
        (void)RUN("xtrim s maxlen %d acked", max);
        w.unchecked = true;
        for (int i = 1; i <= ENTRIES; i++) {
            bool is_trimmed = exists[i] && !pending[i] && length-- > max;
            assert_string_equal(RUN("xdel s %d", i), exists[i] && !is_trimmed ? "1" : "0");
        }
#undef RUN
        world_deinit(&w);
    }
}

#define RUN(w, ...) (snprintf(line, sizeof line, __VA_ARGS__), world_run(w, line))

/* Delivers the entries 1-0 to count-0 at the time 1000. */
static void deliver_many(struct world *w, int count)
{
    add_many(w, count);
    w->now_ms = 1000;
    w->unchecked = true;
    EXPECT_RUN(w, "xgroup create s g 0", "OK");
    (void)world_run(w, "xreadgroup group g c streams s >");
}

TEST(xreadgroup_claim_reads_neither_all_pending_entries_nor_the_deleted_ones, CI)
{
    WORLD(w);
    deliver_many(&w, 20000);
    EXPECT_RUN(&w, "xtrim s maxlen 10000", "10000");
    w.now_ms = 2000;
    for (int i = 0; i < 2; i++)
        EXPECT_RUN(&w, "xreadgroup group g d claim 5000 streams s >", "nil-array");
    (void)world_run(&w, "xreadgroup group g d claim 500 count 1 streams s >");
    w.limits.work_ns = 100000;
    EXPECT_RUN(&w, "xreadgroup group g d claim 5000 streams s >", "nil-array");
    EXPECT_RUN(&w, "xreadgroup group g d claim 500 count 1 streams s >",
               "[['s', [['10002-0', ['sensor', '2', 'value', '10002'], 1000, 1]]]]");
    world_deinit(&w);
}

TEST(the_index_of_pending_entries_by_time_ends_with_its_group)
{
    struct bytes words[] = {BYTES("xreadgroup"), BYTES("group"), BYTES("g"),
                            BYTES("c"),          BYTES("claim"), BYTES("5000"),
                            BYTES("streams"),    BYTES("s"),     BYTES(">")};
    struct cmd_args a = {words, sizeof words / sizeof *words};
    SCOPED_BUF reply = {0};
    WORLD(w);
    deliver_many(&w, 200);
    struct view *v = world_begin(&w);
    command_find(&a, NULL)->fn(v, &a, &(struct reply){&reply, 2});
    assert_true(view_wrote(v));
    world_commit(&w);
    EXPECT_RUN(&w, "xgroup destroy s g", "1");
    EXPECT_RUN(&w, "xtrim s maxlen 0", "200");
    assert_int_equal(world_rows(&w, KEYS_SUB), 0);
    world_deinit(&w);
}

TEST(xreadgroup_claim_finds_a_pending_entry_that_was_deleted_and_added_again)
{
    WORLD(w);
    deliver_many(&w, 200);
    w.unchecked = false;
    EXPECT_RUN(&w, "xtrim s maxlen 0", "200");
    EXPECT_RUN(&w, "xreadgroup group g d claim 0 streams s >", "nil-array");
    EXPECT_RUN(&w, "xsetid s 6", "OK");
    EXPECT_RUN(&w, "xadd s 7 f v", "'7-0'");
    EXPECT_RUN(&w, "xreadgroup group g d claim 0 streams s >",
               "[['s', [['7-0', ['f', 'v'], 0, 1]]]]");
    world_deinit(&w);
}

TEST(xreadgroup_claim_finds_an_entry_that_is_added_again_after_any_lowering_of_the_last_id)
{
    static const char *const lowerings[] = {"xsetid s 6", "xrestore s stream 6 0 200"};
    for (int i = 0; i < 2; i++) {
        WORLD(w);
        deliver_many(&w, 200);
        w.unchecked = false;
        EXPECT_RUN(&w, "xtrim s maxlen 0", "200");
        EXPECT_RUN(&w, "xreadgroup group g d claim 0 streams s >", "nil-array");
        EXPECT_RUN(&w, lowerings[i], "OK");
        EXPECT_RUN(&w, "xreadgroup group g d claim 0 streams s >", "nil-array");
        EXPECT_RUN(&w, "xadd s 7 f v", "'7-0'");
        EXPECT_RUN(&w, "xreadgroup group g d claim 0 streams s >",
                   "[['s', [['7-0', ['f', 'v'], 0, 1]]]]");
        world_deinit(&w);
    }
}

struct claim_model {
    int delivered; /* the group's last id */
    struct {
        bool deleted;
        char consumer;   /* 0 unless the entry is pending, and '-' if it is released */
        int64_t when_ms; /* negative for a released entry */
    } entry[1501];
};

/* Checks the ids of the reply, which has claimed entries and then new ones. */
static void check_claim(struct world *w, struct claim_model *m, int idle_ms, int count, char to)
{
    char line[80];
    bool taken[1501] = {0};
    const char *at =
        RUN(w, "xreadgroup group g %c claim %d count %d streams s >", to, idle_ms, count);
    for (; count; count--) {
        int best = 0;
        for (int i = 1; i <= 1500; i++)
            if (m->entry[i].consumer && !m->entry[i].deleted && !taken[i] &&
                w->now_ms - m->entry[i].when_ms >= idle_ms &&
                (!best || m->entry[i].when_ms < m->entry[best].when_ms))
                best = i;
        while (!best && m->delivered < 1500)
            if (!m->entry[++m->delivered].deleted) best = m->delivered;
        if (!best) break;
        assert_non_null(at = strstr(at, "-0', ["));
        const char *start = at++;
        while (start[-1] != '\'') start--;
        assert_int_equal(atoi(start), best);
        taken[best] = true;
        m->entry[best].consumer = to, m->entry[best].when_ms = w->now_ms;
    }
    assert_null(strstr(at, "-0', ["));
}

TEST(xreadgroup_claim_takes_the_same_entries_as_a_model, CI)
{
    struct claim_model m = {0};
    struct prng random;
    char line[80];
    WORLD(w);
    prng_init(&random, 1);
    add_many(&w, 1500);
    w.now_ms = 100000;
    EXPECT_RUN(&w, "xgroup create s g 0", "OK");
    for (int step = 0; step < 2000; step++) {
        if (step == 800) { /* from now on, another index follows that of g */
            EXPECT_RUN(&w, "xgroup create s later 0", "OK");
            for (int i = 0; i < 2; i++)
                (void)world_run(&w, "xreadgroup group later c claim 0 count 200 streams s >");
        }
        int i = 1 + (int)prng_below(&random, (uint64_t)m.delivered + 1) % 1500;
        int ms = (int)prng_below(&random, 3000), kind = (int)prng_below(&random, 200);
        char to = (char)('a' + prng_below(&random, 8));
        bool is_live = m.entry[i].consumer && !m.entry[i].deleted;
        w.unchecked = step % 8;
        w.now_ms += ms % 3;
        if (kind < 60) {
            check_claim(&w, &m, ms, 1 + kind % 9, to);
        } else if (kind < 100) {
            (void)RUN(&w, "xack s g %d", i), m.entry[i].consumer = 0;
        } else if (kind < 120) {
            (void)RUN(&w, "xdel s %d", i), m.entry[i].deleted = true;
        } else if (kind < 170 && is_live) {
            (void)RUN(&w, "xclaim s g %c 0 %d idle %d", to, i, ms);
            m.entry[i].consumer = to, m.entry[i].when_ms = w.now_ms - ms;
        } else if (kind < 198 && is_live) {
            (void)RUN(&w, "xnack s g fail ids 1 %d", i);
            m.entry[i].consumer = '-', m.entry[i].when_ms = step - 10000;
        } else if (kind >= 198) {
            (void)RUN(&w, "xgroup delconsumer s g %c", to);
            for (i = 1; i <= 1500; i++)
                if (m.entry[i].consumer == to) m.entry[i].consumer = 0;
        }
    }
    world_deinit(&w);
}

TEST(trimming_most_of_a_stream_writes_only_the_rest_and_keeps_its_groups_and_expiry, CI)
{
    static const char *const reads[] = {"xrange s 19901 +", "xpending s g", "xinfo consumers s g",
                                        "pttl s"};
    char *before[4];
    WORLD(w);
    add_many(&w, 20000);
    EXPECT_RUN(&w, "xgroup create s g 19890", "OK");
    (void)world_run(&w, "xreadgroup group g c count 50 streams s >");
    EXPECT_RUN(&w, "expire s 100", "1");
    for (int i = 0; i < 4; i++) before[i] = strdup(world_run(&w, reads[i]));
    EXPECT_RUN(&w, "xtrim s maxlen 100", "19900");
    assert_true(w.effects.size < 8192);
    for (int i = 0; i < 4; i++) EXPECT_RUN(&w, reads[i], before[i]), free(before[i]);
    EXPECT_RUN(&w, "xadd s 20000 f v",
               "ERR The ID specified in XADD is equal or smaller than the target stream top item");
    EXPECT_RUN(&w, "del s", "1");
    add_many(&w, 20000);
    EXPECT_RUN(&w, "xadd s maxlen 1 20001 f v", "'20001-0'");
    EXPECT_RUN(&w, "xrange s - +", "[['20001-0', ['f', 'v']]]");
    assert_int_equal(world_rows(&w, KEYS_SUB), 0);
    world_deinit(&w);
}
