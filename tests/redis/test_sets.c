/* Set tests that differential.py cannot cover: the number of bytes that a change writes, the
 * completeness of SSCAN, the uniformity of random members, and commands newer than Redis 7.0. */
#include "redis/world.h"

TEST(a_change_of_a_large_set_writes_little, CI)
{
    WORLD(w);
    world_add(&w, "sadd s", "member number ", 0, 50000);
    EXPECT_RUN(&w, "sadd s one", "1");
    assert_true(w.effects.size < 3072);
    EXPECT_RUN(&w, "srem s \"member number 31415\"", "1");
    assert_true(w.effects.size < 3072);
    (void)world_run(&w, "spop s");
    assert_true(w.wrote && w.effects.size < 3072);
    (void)world_run(&w, "srandmember s 5");
    assert_true(w.misses < 40);
    EXPECT_RUN(&w, "scard s", "49999");
    world_deinit(&w);
}

TEST(large_sets_are_combined)
{
    WORLD(w);
    world_add(&w, "sadd a", "", 0, 9000);
    world_add(&w, "sadd b", "", 3000, 12000);
    world_add(&w, "sadd c", "", 8990, 9010);
    EXPECT_RUN(&w, "sinterstore d a b", "6000");
    EXPECT_RUN(&w, "sintercard 3 a b c", "10");
    EXPECT_RUN(&w, "sunionstore e a b c", "12000");
    assert_true(w.misses < 20);
    EXPECT_RUN(&w, "sdiffstore f e c d", "5990");
    EXPECT_RUN(&w, "sdiffstore e e a", "3000");
    EXPECT_RUN(&w, "sintercard 2 e a", "0");
    EXPECT_RUN(&w, "sunionstore a a b c d e f", "12000");
    EXPECT_RUN(&w, "sdiffcard 2 a b", "3000");
    EXPECT_RUN(&w, "sdiffcard 2 a b limit 10", "10");
    EXPECT_RUN(&w, "sunioncard 3 a b nosuch", "12000");
    EXPECT_RUN(&w, "sunioncard 3 a b nosuch approx limit 100", "100");
    EXPECT_RUN(&w, "sdiffcard 2 a b approx", "ERR syntax error");
    EXPECT_RUN(&w, "sunioncard 0 a", "ERR numkeys should be greater than 0");
    world_deinit(&w);
}

/* Calls SSCAN once, marks the returned members in `seen`, and returns the next cursor. */
static uint64_t scan(struct world *w, uint64_t cursor, bool *seen, int *most)
{
    char text[32];
    int64_t next;
    int size = snprintf(text, sizeof text, "%llu", (unsigned long long)cursor), n = 0;
    struct bytes sscan[] = {BYTES("sscan"), BYTES("s"), bytes_of(text, (size_t)size),
                            BYTES("count"), BYTES("100")};
    const char *at = world_run_args(w, sscan, 5);
    assert_int_equal(*at, '[');
    assert_true(bytes_to_i64(bytes_of(at + 2, strcspn(at + 2, "'")), &next) && next >> 53 == 0);
    for (at = strchr(at + 1, '['); (at = strstr(at, "prefix of all ")); n++) {
        at += strlen("prefix of all ");
        seen[atoi(at)] = true;
    }
    *most = n > *most ? n : *most;
    return (uint64_t)next;
}

TEST(sscan_and_zscan_return_up_to_128_short_members_whole)
{
    static const char *const commands[][2] = {{"sadd s", "sscan s"}, {"zadd z 1", "zscan z"}};
    char line[120], scan[40];
    for (int i = 0; i < 4; i++) {
        WORLD(w);
        const char *add = commands[i % 2][0];
        snprintf(scan, sizeof scan, "%s 0 count 5 match none", commands[i % 2][1]);
        for (int member = 0; member < (i < 2 ? 128 : 30); member++) {
            snprintf(line, sizeof line, "%s m%063d", add, member);
            EXPECT_RUN(&w, line, "1");
        }
        EXPECT_RUN(&w, scan, "['0', []]");
        snprintf(line, sizeof line, "%s m%0*d", add, i < 2 ? 5 : 64, 0); /* one more, or longer */
        EXPECT_RUN(&w, line, "1");
        assert_string_not_equal(world_run(&w, scan), "['0', []]");
        world_deinit(&w);
    }
}

TEST(sscan_returns_every_member_that_exists_throughout_the_scan)
{
    WORLD(w);
    bool seen[7000] = {0};
    int most = 0, calls = 0;
    uint64_t cursor = 0;
    world_add(&w, "sadd s", "prefix of all ", 0, 5000);
    do {
        cursor = scan(&w, cursor, seen, &most);
        world_add(&w, "sadd s", "prefix of all ", 5000 + calls, 5030 + calls);
        (void)world_run(&w, "srem s \"prefix of all 7\" \"prefix of all 77\"");
        world_add(&w, "sadd s", "prefix of all ", 7, 8);
        calls++;
    } while (cursor);
    for (int i = 0; i < 5000; i++) assert_true(seen[i] || i == 7 || i == 77);
    assert_true(calls >= 50 && calls < 60 && most <= 101);
    world_deinit(&w);
}

TEST(srandmember_is_uniform_and_limits_its_reply)
{
    WORLD(w);
    int drawn[20] = {0};
    world_add(&w, "sadd s", "", 10, 30);
    w.unchecked = true;
    for (int round = 0; round < 4000; round++) {
        const char *line = round % 3 == 0   ? "srandmember s 3"
                           : round % 3 == 1 ? "srandmember s 15"
                                            : "srandmember s -6";
        for (const char *at = world_run(&w, line); (at = strchr(at, '\'')); at += 4)
            drawn[atoi(at + 1) - 10]++;
    }
    /* The expected value is 1600. */
    for (int i = 0; i < 20; i++) assert_in_range(drawn[i], 1400, 1800);
    EXPECT_RUN(&w, "srandmember s -2000000",
               "ERR value is out of range, value must between -1048576 and 9223372036854775807");
    struct buf member = {0};
    while (member.size < 1000) buf_u8(&member, 'x');
    struct bytes sadd[] = {BYTES("sadd"), BYTES("l"), buf_bytes(&member)};
    (void)world_run_args(&w, sadd, 3);
    EXPECT_RUN(&w, "srandmember l -100000",
               "ERR the reply would be longer than the limit of 64 MiB; request fewer items");
    buf_deinit(&member);
    world_deinit(&w);
}

TEST(a_sort_follows_patterns)
{
    WORLD(w);
    world_add(&w, "sadd s", "", 0, 200);
    EXPECT_RUN(&w, "mset w_7 -1 w_150 -3 n_150 \"last but two\"", "OK");
    EXPECT_RUN(&w, "hset h_7 name seven", "1");
    EXPECT_RUN(&w, "sort s by w_* limit 0 3 get # get n_* get h_*->name",
               "['150', 'last but two', nil, '7', nil, 'seven', '0', nil, nil]");
    EXPECT_RUN(&w, "sort s desc store l", "200");
    EXPECT_RUN(&w, "lrange l 0 1", "['199', '198']");
    EXPECT_RUN(&w, "command getkeys sort s by w_* limit 0 store get x store l", "['s', 'l']");
    world_deinit(&w);
}

TEST(sort_rejects_hashes_strings_and_streams)
{
    WORLD(w);
    EXPECT_RUN(&w, "hset small a b", "1");
    world_add(&w, "hset large", "field or value ", 0, 2000);
    EXPECT_RUN(&w, "set string a", "OK");
    EXPECT_RUN(&w, "xadd stream 1-1 a b", "'1-1'");
    EXPECT_RUN(&w, "sort_ro small",
               "WRONGTYPE Operation against a key holding the wrong kind of value");
    EXPECT_RUN(&w, "sort small store l",
               "WRONGTYPE Operation against a key holding the wrong kind of value");
    EXPECT_RUN(&w, "sort large alpha",
               "WRONGTYPE Operation against a key holding the wrong kind of value");
    EXPECT_RUN(&w, "sort string",
               "WRONGTYPE Operation against a key holding the wrong kind of value");
    EXPECT_RUN(&w, "sort stream",
               "WRONGTYPE Operation against a key holding the wrong kind of value");
    world_deinit(&w);
}
