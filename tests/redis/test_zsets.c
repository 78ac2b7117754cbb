/* Sorted set tests that differential.py cannot cover: the number of bytes that a change writes, the
 * completeness of ZSCAN on a large set, and features newer than Redis 7.0. */
#include "redis/world.h"
#include "shard/key_layout.h"

#define MEMBERS 50000

/* Gives "member number i" the score i % 1000, so that neighbors in score order are far apart in
 * member order. */
static void fill(struct world *w)
{
    char text[2000][32];
    struct bytes add[2002] = {BYTES("zadd"), BYTES("z")};
    w->unchecked = true;
    for (int i = 0; i < MEMBERS; i++) {
        int at = i % 1000 * 2;
        int size = snprintf(text[at], sizeof text[0], "%d", i % 1000);
        add[2 + at] = bytes_of(text[at], (size_t)size);
        size = snprintf(text[at + 1], sizeof text[0], "member number %d", i);
        add[3 + at] = bytes_of(text[at + 1], (size_t)size);
        if (i % 1000 == 999) assert_string_equal(world_run_args(w, add, 2002), "1000");
    }
    w->unchecked = false;
}

TEST(lexicographic_ranges_are_correct_if_members_and_scores_have_the_same_order)
{
    WORLD(w);
    EXPECT_RUN(&w, "zadd z 1 a 2 b 3 c 4 d", "4");
    EXPECT_RUN(&w, "zlexcount z - +", "4");
    EXPECT_RUN(&w, "zlexcount z (a [c", "2");
    EXPECT_RUN(&w, "zlexcount z [c (d", "1");
    world_deinit(&w);
}

TEST(an_integer_score_is_rounded_like_the_same_number_with_a_decimal_point)
{
    WORLD(w);
    EXPECT_RUN(&w, "zadd z 9007199254740993 a 9007199254740995 b -9223372036854775807 c", "3");
    EXPECT_RUN(&w, "zadd z ch 9007199254740993.0 a 9007199254740995.0 b -9223372036854775807.0 c",
               "0");
    world_deinit(&w);
}

TEST(a_change_of_a_large_set_writes_little, CI)
{
    WORLD(w);
    fill(&w);
    EXPECT_RUN(&w, "zadd z 500.5 here", "1");
    assert_true(w.effects.size < 3072);
    EXPECT_RUN(&w, "zrank z here", "25050");
    EXPECT_RUN(&w, "zincrby z 300 here", "'800.5'");
    assert_true(w.effects.size < 3072);
    EXPECT_RUN(&w, "zrank z here", "40050");
    EXPECT_RUN(&w, "zrem z here", "1");
    assert_true(w.effects.size < 3072);
    EXPECT_RUN(&w, "zpopmax z", "['member number 9999', '999']");
    assert_true(w.effects.size < 3072);
    EXPECT_RUN(&w, "zremrangebyscore z 1 +inf", "49949");
    EXPECT_RUN(&w, "zremrangebyrank z 2 -1", "48");
    EXPECT_RUN(&w, "zrange z 0 -1 withscores",
               "['member number 0', '0', 'member number 1000', '0']");
    assert_int_equal(world_rows(&w, KEYS_SUB), 0);
    world_deinit(&w);
}

TEST(zscan_returns_every_member_that_exists_throughout_the_scan, CI)
{
    WORLD(w);
    static uint8_t seen[MEMBERS];
    char line[64] = "zscan z 0 count 1000", member[64];
    fill(&w);
    w.unchecked = true;
    int calls = 0;
    for (unsigned long long cursor = 1; cursor; calls++) {
        const char *at = world_run(&w, line);
        assert_int_equal(sscanf(at, "['%llu'", &cursor), 1);
        int found = 0;
        for (; (at = strstr(at, "member number ")); found++, at += 14) seen[atoi(at + 14)]++;
        assert_true(!cursor || (found > 900 && found <= 1000)); /* The rest are new members. */
        (void)snprintf(line, sizeof line, "zscan z %llu count 1000", cursor);
        (void)snprintf(member, sizeof member, "zadd z %d \"new %d\"", calls, calls);
        EXPECT_RUN(&w, member, "1");
    }
    for (int i = 0; i < MEMBERS; i++) assert_int_equal(seen[i], 1);
    world_deinit(&w);
}

/* WITHSCORE was added in Redis 7.2.0. */
TEST(zrank_withscore_returns_the_rank_and_the_score)
{
    WORLD(w);
    EXPECT_RUN(&w, "zadd z 1 a 2.5 b", "2");
    EXPECT_RUN(&w, "zrank z b withscore", "[1, '2.5']");
    EXPECT_RUN(&w, "zrevrank z b WITHSCORE", "[0, '2.5']");
    EXPECT_RUN(&w, "zrank z c withscore", "nil-array");
    EXPECT_RUN(&w, "zrank z b withscores", "ERR syntax error");
    EXPECT_RUN(&w, "zrank z b withscore x", "ERR wrong number of arguments for 'zrank' command");
    w.version = 3;
    EXPECT_RUN(&w, "zrank z b withscore", "[1, ,2.5]");
    EXPECT_RUN(&w, "zrank z c withscore", "nil");
    world_deinit(&w);
}

/* Member i has the score i. The sizes differ so that sources are both walked and looked up. */
TEST(intersections_and_differences_of_multiples_are_exact)
{
    static const int step[] = {2, 3, 35, 200};
    char line[80], expected[20];
    WORLD(w);
    w.unchecked = true;
#define RUN(...) (snprintf(line, sizeof line, __VA_ARGS__), world_run(&w, line))
    for (int s = 0; s < 4; s++)
        for (int i = step[s]; i <= 1200; i += step[s])
            (void)RUN("zadd z%d %d m%d", s, i, i), (void)RUN("sadd s%d m%d", s, i);
    w.unchecked = false;
    for (int round = 0; round < 32; round++) {
        int a = round % 4, b = round / 4 % 4, type = "zs"[round / 16], common = 0;
        SCOPED_BUF both = {0};
        SCOPED_BUF only = {0};
        for (int i = step[a]; i <= 1200; i += step[a]) {
            struct buf *to = i % step[b] ? &only : &both;
            int added = to == &only ? 0 : type == 'z' ? i : 1;
            buf_printf(to, "%s'm%d', '%d'", to->size ? ", " : "", i, i + added);
            common += to == &both;
        }
        buf_append(&both, "]", 2), buf_append(&only, "]", 2);
        snprintf(expected, sizeof expected, "%d", common);
        assert_string_equal(RUN("zinter 2 z%d %c%d withscores", a, type, b) + 1, (char *)both.data);
        assert_string_equal(RUN("zdiff 2 z%d %c%d withscores", a, type, b) + 1, (char *)only.data);
        assert_string_equal(RUN("zintercard 2 z%d %c%d", a, type, b), expected);
    }
#undef RUN
    world_deinit(&w);
}
