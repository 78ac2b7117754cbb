/* Sorted sets: what differential.py cannot see beside redis-server 7.0: how much a change writes,
 * that a walk over a large set finds all, and what is newer. */
#include "redis/world.h"
#include "shard/key_layout.h"

#define MEMBERS 50000

/* The member "member number i" has score i % 1000, so that neighbours in one order are far apart in
 * the other. */
static void fill(struct world *w)
{
    char text[2000][32];
    struct bytes add[2002] = {BYTES("zadd"), BYTES("z")};
    w->once = true;
    for (int i = 0; i < MEMBERS; i++) {
        int at = i % 1000 * 2;
        int size = snprintf(text[at], sizeof text[0], "%d", i % 1000);
        add[2 + at] = bytes_of(text[at], (size_t)size);
        size = snprintf(text[at + 1], sizeof text[0], "member number %d", i);
        add[3 + at] = bytes_of(text[at + 1], (size_t)size);
        if (i % 1000 == 999) assert_string_equal(world_run_args(w, add, 2002), "1000");
    }
    w->once = false;
}

TEST(ranges_of_members_are_right_where_these_rise_with_their_scores)
{
    WORLD(w);
    EXPECT_RUN(&w, "zadd z 1 a 2 b 3 c 4 d", "4");
    EXPECT_RUN(&w, "zlexcount z - +", "4");
    EXPECT_RUN(&w, "zlexcount z (a [c", "2");
    EXPECT_RUN(&w, "zlexcount z [c (d", "1");
}

TEST(a_change_of_a_large_set_writes_little)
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

TEST(a_walk_over_a_changing_set_finds_what_stays)
{
    WORLD(w);
    static uint8_t seen[MEMBERS];
    char line[64] = "zscan z 0 count 1000", member[64];
    fill(&w);
    w.once = true;
    int calls = 0;
    for (unsigned long long cursor = 1; cursor; calls++) {
        const char *at = world_run(&w, line);
        assert_int_equal(sscanf(at, "['%llu'", &cursor), 1);
        int found = 0;
        for (; (at = strstr(at, "member number ")); found++, at += 14) seen[atoi(at + 14)]++;
        assert_true(!cursor || (found > 900 && found <= 1000)); /* and some new ones */
        (void)snprintf(line, sizeof line, "zscan z %llu count 1000", cursor);
        (void)snprintf(member, sizeof member, "zadd z %d \"new %d\"", calls, calls);
        EXPECT_RUN(&w, member, "1");
    }
    for (int i = 0; i < MEMBERS; i++) assert_int_equal(seen[i], 1);
    world_deinit(&w);
}

/* 7.2.0 */
TEST(a_rank_is_told_with_its_score)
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

TEST_MAIN
