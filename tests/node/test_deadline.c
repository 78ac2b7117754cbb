/* A request has one deadline (node/router/deadline.h), wherever it waits. */
#include "cluster.h"
#include "base/prng.h"
#include "node/router/deadline.h"

#define OK "+OK\r\n"

/* ---- the pure module ---- */

/* The model is a stopwatch that adds up the time for which it has run. */
TEST(a_deadline_agrees_with_a_stopwatch)
{
    struct prng random;
    prng_init(&random, 1);
    for (int round = 0; round < 200; round++) {
        uint64_t now = 1 + prng_below(&random, 20 * SECOND), used = 0, budget = 10 * SECOND;
        struct deadline d = deadline_start(now);
        for (int step = 0; step < 30; step++) {
            uint64_t ns = prng_below(&random, 3 * SECOND), kind = prng_below(&random, 8);
            now += ns;
            used = kind == 0 ? 0 : kind < 3 ? used : used + ns;
            if (kind < 3) deadline_pause(&d, kind ? now - ns : 0, now);
            if (kind == 3) deadline_raise(&d, 5 * ns);
            if (kind == 3 && 5 * ns > budget) budget = 5 * ns;
            assert_int_equal(d.at, now + budget - used);
            assert_int_equal(deadline_left_ns(d, now, 0), used < budget ? budget - used : 0);
        }
    }
}

TEST(a_pause_before_the_start_gains_nothing)
{
    struct deadline d = deadline_start(5 * SECOND);
    deadline_pause(&d, 0, 4 * SECOND);
    assert_int_equal(d.at, 15 * SECOND);
    deadline_pause(&d, 4 * SECOND, 6 * SECOND);
    assert_int_equal(d.at, 16 * SECOND);
}

TEST(a_fixed_deadline_only_outlasts_a_pause)
{
    struct deadline d = deadline_fixed(5 * SECOND), never = DEADLINE_NEVER;
    deadline_pause(&d, SECOND, 4 * SECOND), deadline_raise(&d, 60 * SECOND);
    assert_int_equal(d.at, 5 * SECOND);
    deadline_pause(&d, 4 * SECOND, 7 * SECOND);
    assert_int_equal(d.at, 7 * SECOND);
    deadline_pause(&never, SECOND, 4 * SECOND), deadline_raise(&never, 60 * SECOND);
    assert_int_equal(deadline_of_attempt(never, SECOND), UINT64_MAX);
}

TEST(a_queued_request_inherits_only_the_pauses_of_the_one_ahead)
{
    struct deadline ahead = deadline_start(SECOND), d = deadline_start(2 * SECOND);
    deadline_follow(&d, ahead, 11 * SECOND);
    assert_int_equal(d.at, 12 * SECOND);
    deadline_pause(&ahead, 3 * SECOND, 8 * SECOND);
    deadline_follow(&d, ahead, 16 * SECOND);
    assert_int_equal(d.at, 16 * SECOND);
    deadline_follow(&d, DEADLINE_NEVER, 17 * SECOND);
    assert_int_equal(d.at, 27 * SECOND);
}

TEST(a_leader_gives_up_no_later_than_the_origin_whatever_its_clock_shows)
{
    struct deadline d = deadline_start(100 * SECOND);
    for (uint64_t now = 100 * SECOND; now <= d.at; now += 7654321) {
        uint64_t left = deadline_of_attempt(d, now) - now;
        assert_in_range(deadline_decode(deadline_encode_ms(d, now), 0).at, left - MILLISECOND,
                        left);
    }
    assert_int_equal(deadline_decode(UINT32_MAX, 0).at, DEADLINE_ATTEMPT_NS);
    assert_int_equal(deadline_of_attempt(d, 500 * SECOND), d.at + DEADLINE_ATTEMPT_NS);
}

/* ---- in a cluster ---- */

static struct client *lock_key(struct cluster *c, uint32_t node, const char *key)
{
    struct client *k = client_open(c, node);
    client_sendf(k, "BEGIN TIMEOUT 60000\r\nSET %s 0", key);
    client_expect(k, OK OK);
    return k;
}

/* Returns the time in ms until the client has a reply or is disconnected. */
static uint64_t time_reply(struct client *k)
{
    uint64_t ms = 0;
    for (; k->conn && !k->got.size && ms < 30000; ms += 50) cluster_run(k->cluster, 50);
    return ms;
}

TEST(a_pipeline_that_advances_does_not_time_out_on_any_node)
{
    for (uint32_t forwards = 0; forwards < 2; forwards++) {
        struct cluster c;
        cluster_init(&c, 3, 1, 3);
        uint32_t leader = cluster_leader(&c, 0);
        struct client *holder[] = {lock_key(&c, leader, "a"), lock_key(&c, leader, "b"),
                                   lock_key(&c, leader, "c")};
        struct client *k = client_open(&c, (leader + forwards) % 3);
        client_check(k, "SET d 1", OK);
        client_sendf(k, "INCR a\r\nINCR b\r\nINCR c");
        for (int i = 0; i < 3; i++) {
            cluster_run(&c, 7000);
            client_check(holder[i], "COMMIT", OK);
            client_expect(k, ":1\r\n");
        }
        cluster_deinit(&c);
    }
}

/* Each PUBLISH succeeds at once, while the write before them gets no reply from its leader. */
TEST(later_commands_do_not_prolong_the_wait_of_an_earlier_one)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    uint32_t node = cluster_other(&c, 0);
    struct client *k = client_open(&c, node);
    client_check(k, "CONFIG SET ordered-pipelines no", OK);
    client_check(k, "SET b 1", OK);
    cluster_isolate(&c, node, true);
    client_sendf(k, "INCR b");
    for (int i = 0; i < 102; i++) client_sendf(k, "PUBLISH news 1"), cluster_run(&c, 100);
    assert_true(bytes_starts_with(buf_bytes(&k->got), "-UNKNOWN"));
    cluster_deinit(&c);
}

/* The node is cut off while it fetches the code, and the command then meets a lock. */
TEST(the_fetch_of_code_counts_toward_the_deadline)
{
    struct cluster c;
    SCOPED_BUF reply = {0};
    cluster_init(&c, 3, 1, 3);
    uint32_t leader = cluster_leader(&c, 0), node = cluster_other(&c, 0);
    struct client *admin = client_open(&c, leader), *k = client_open(&c, node);
    client_sendf(admin, "SCRIPT LOAD \"return redis.call('incr',KEYS[1])\"");
    const char *sha = (const char *)client_reply(admin, &reply).data + strlen("$40\r\n");
    (void)lock_key(&c, leader, "a");
    cluster_isolate(&c, node, true);
    client_sendf(k, "EVALSHA %.40s 1 a", sha);
    cluster_run(&c, 3500);
    cluster_isolate(&c, node, false);
    assert_in_range(3500 + time_reply(k), 8500, 10500);
    cluster_deinit(&c);
}

TEST(client_pause_does_not_count_toward_the_deadline)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    (void)lock_key(&c, 0, "a");
    client_check(k, "CLIENT PAUSE 6000 WRITE", OK);
    client_sendf(k, "INCR a");
    assert_in_range(time_reply(k), 14500, 16500);
    cluster_deinit(&c);
}

TEST(a_blocking_pop_with_a_token_gets_no_second_deadline)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    (void)lock_key(&c, 0, "a");
    client_sendf(k, "IDEMPOTENT t BLPOP a 1");
    assert_in_range(time_reply(k), 8500, 11500);
    cluster_deinit(&c);
}
