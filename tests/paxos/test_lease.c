/* Tests leases between nodes. While clocks stay within the drift bound, no node may rely on a lease
 * that has expired at its granter. */
#include "test.h"
#include "base/prng.h"
#include "paxos/lease.h"
#include "paxos/lease_patience.h"
#include "duel.h"

#define L 1000000000ull

TEST(a_lease_grant_blocks_promises_until_it_expires)
{
    struct lease_table t;
    lease_init(&t, 1, 1, L, 5000, 100, true);
    assert_true(lease_allows(&t, 2, 100));
    struct lease_heartbeat hb = {.incarnation = 1, .seq = 1, .t_send = 5};
    struct lease_reply a = lease_on_heartbeat(&t, 2, &hb, 200);
    assert_int_equal(a.t_send, 5);
    assert_false(lease_allows(&t, 2, 200 + L - 1));
    assert_true(lease_allows(&t, 3, 200));
    assert_true(lease_allows(&t, 2, 200 + L));
}

TEST(a_replaced_node_keeps_its_grant_but_cannot_renew_it)
{
    struct lease_table t;
    struct lease_heartbeat hb = {.incarnation = 1, .seq = 1, .t_send = 5};
    lease_init(&t, 1, 1, L, 5000, 100, true);
    (void)lease_on_heartbeat(&t, 2, &hb, 200);
    assert_true(lease_assign(&t, 2 + NODE_POSITIONS));
    hb.seq++;
    assert_int_equal(lease_on_heartbeat(&t, 2, &hb, 300).seq, 0);
    assert_int_equal(lease_send(&t, 2, 300).seq, 0);
    lease_excuse_silence(&t, 2, L, 300);
    lease_excuse_silence(&t, 2 + NODE_POSITIONS, L, 300);
    assert_true(lease_allows(&t, 2 + NODE_POSITIONS, 300));
    assert_false(lease_allows(&t, 2, 200 + L - 1));
    assert_true(lease_allows(&t, 2, 200 + L));
}

TEST(a_node_ignores_heartbeats_and_replies_with_its_own_id)
{
    struct lease_table t, before;
    lease_init(&t, 1, 1, L, 5000, 100, true);
    struct lease_heartbeat hb = lease_send(&t, 2, 200);
    struct lease_reply a = {.incarnation = 1, .seq = hb.seq - 1, .t_send = hb.t_send, .mark = 9};
    memcpy(&before, &t, sizeof t);
    assert_int_equal(lease_on_heartbeat(&t, 1, &hb, 300).seq, 0);
    lease_on_reply(&t, 1, &a, 300);
    assert_memory_equal(&before, &t, sizeof t);
    assert_true(lease_allows(&t, 1, 300));
}

TEST(a_restarted_node_waits_and_a_fresh_one_does_not)
{
    struct lease_table t;
    lease_init(&t, 1, 2, L, 5000, 100, false);
    assert_false(lease_allows(&t, 2, 100 + L - 1));
    assert_false(lease_allows(&t, 0, 100 + L - 1));
    assert_true(lease_allows(&t, 2, 100 + L));
}

TEST(a_lease_counts_from_the_send_time_minus_the_drift_of_two_clocks)
{
    struct lease_table t;
    lease_init(&t, 1, 1, L, 5000, 0, true);
    struct lease_heartbeat hb = lease_send(&t, 2, 1000);
    struct lease_reply a = {.incarnation = 1, .seq = hb.seq, .t_send = hb.t_send, .mark = 9};
    lease_on_reply(&t, 2, &a, 500000);
    assert_int_equal(lease_supported_until(&t, 2, 9), 1000 + L - L / 100);
    assert_int_equal(lease_supported_until(&t, 2, 8), 0);
}

#define MS 1000000ull

/* Delivers replies from node 2 every 50 ms for `for_ms`. One in ten takes `rtt_ms`, and the others
 * wait for `queue_ms` more. */
static void exchange(struct lease_table *t, uint64_t *now, uint64_t for_ms, uint64_t rtt_ms,
                     uint64_t queue_ms)
{
    for (uint64_t i = 0; i < for_ms / 50; i++) {
        *now += 50 * MS;
        struct lease_heartbeat hb =
            lease_send(t, 2, *now - (rtt_ms + (i % 10 ? queue_ms : 0)) * MS);
        struct lease_reply a = {.incarnation = 1, .seq = hb.seq, .t_send = hb.t_send, .mark = 9};
        lease_on_reply(t, 2, &a, *now);
    }
}

TEST(the_round_trip_time_follows_the_distance_but_not_the_load)
{
    struct lease_table t;
    uint64_t now = 10000 * MS;
    lease_init(&t, 1, 1, L, 5000, now, true);
    assert_int_equal(lease_rtt(&t, 2), 0);
    exchange(&t, &now, 5000, 1, 300);
    assert_int_equal(lease_rtt(&t, 2), 1 * MS);
    assert_int_equal(lease_distant_rtt(&t, 2), 0);
    exchange(&t, &now, 2050, 600, 0);
    assert_int_equal(lease_distant_rtt(&t, 2), 600 * MS);
    exchange(&t, &now, 50, 30, 0);
    assert_int_equal(lease_distant_rtt(&t, 2), 30 * MS);
    now += 5000 * MS; /* an outage, after which an old reply arrives first */
    exchange(&t, &now, 50, 5000, 0);
    assert_int_equal(lease_rtt(&t, 2), 30 * MS);
    exchange(&t, &now, 2050, 5000, 0);
    assert_int_equal(lease_rtt(&t, 2), LEASE_RTT_MAX_NS);
}

TEST(replies_to_heartbeats_that_were_never_sent_are_ignored)
{
    struct lease_table t;
    lease_init(&t, 1, 3, L, 5000, 0, true);
    struct lease_heartbeat hb = lease_send(&t, 2, 1000);
    struct lease_reply future = {.incarnation = 1, .seq = hb.seq + 1, .t_send = 1000, .mark = 9};
    struct lease_reply ahead = {.incarnation = 1, .seq = hb.seq, .t_send = 5000, .mark = 9};
    struct lease_reply former = {.incarnation = 1,
                                 .seq = 2ull << 32 | 1,
                                 .t_send = 900,
                                 .mark = 9}; /* a reply to this node's previous incarnation */
    lease_on_reply(&t, 2, &future, 2000);
    lease_on_reply(&t, 2, &ahead, 2000);
    lease_on_reply(&t, 2, &former, 2000);
    lease_on_reply(&t, 999, &former, 2000);
    assert_int_equal(lease_supported_until(&t, 2, 9), 0);
}

TEST(leases_work_when_sequence_numbers_marks_and_incarnations_exceed_32_bits)
{
    for (uint64_t incarnation = UINT32_MAX - 1; incarnation < UINT32_MAX + 3ull; incarnation++) {
        struct lease_table leader, follower;
        lease_init(&leader, 1, incarnation, L, 5000, 0, true);
        lease_init(&follower, 2, incarnation, L, 5000, 0, true);
        follower.peer[1].incarnation = incarnation - 1;
        leader.peer[2].seq = follower.peer[1].groups_taken = UINT32_MAX - 2;
        for (uint64_t now = L; now < 6 * L; now += L) {
            uint64_t old_mark = lease_mark(&follower, 1);
            lease_note_group_taken(&follower, 1);
            struct lease_heartbeat hb = lease_send(&leader, 2, now);
            struct lease_reply a = lease_on_heartbeat(&follower, 1, &hb, now);
            lease_on_reply(&leader, 2, &a, now);
            assert_true(lease_supported_until(&leader, 2, lease_mark(&follower, 1)) > now);
            assert_int_equal(lease_supported_until(&leader, 2, old_mark), 0);
            assert_int_equal(lease_supported_until(&leader, 2, 0), 0);
        }
    }
}

TEST(a_heartbeat_from_an_old_incarnation_gets_no_lease)
{
    struct lease_table t;
    lease_init(&t, 1, 1, L, 5000, 0, true);
    struct lease_heartbeat young = {.incarnation = 5, .seq = 1, .t_send = 1},
                           old = {.incarnation = 4, .seq = 9, .t_send = 1};
    (void)lease_on_heartbeat(&t, 2, &young, 100);
    struct lease_reply a = lease_on_heartbeat(&t, 2, &old, 100 + L);
    assert_int_equal(a.seq, 0);
    assert_true(lease_allows(&t, 2, 100 + L));
}

TEST(promising_a_group_to_another_node_changes_the_mark)
{
    struct lease_table t;
    lease_init(&t, 1, 1, L, 5000, 0, true);
    uint64_t mark = lease_mark(&t, 2);
    lease_note_group_taken(&t, 2);
    assert_int_not_equal(lease_mark(&t, 2), mark);
    assert_int_equal(lease_mark(&t, 3), mark);
}

TEST(a_node_without_heartbeats_is_suspected_after_the_timeout)
{
    struct lease_table t;
    lease_init(&t, 1, 1, L, 5000, 0, true);
    assert_false(lease_suspects(&t, 2, 100, 1000, 1100));
    assert_true(lease_suspects(&t, 2, 100, 1000, 1101));
    struct lease_heartbeat hb = {.incarnation = 1, .seq = 1};
    (void)lease_on_heartbeat(&t, 2, &hb, 2000);
    assert_false(lease_suspects(&t, 2, 100, 0, 2100));
    assert_true(lease_suspects(&t, 2, 100, 0, 2101));
}

TEST(excusing_a_peers_silence_lengthens_its_lease_but_not_its_support)
{
    struct lease_table t;
    lease_init(&t, 1, 1, L, 5000, 0, true);
    (void)lease_on_heartbeat(&t, 2, &(struct lease_heartbeat){.incarnation = 1, .seq = 1}, 1000);
    lease_excuse_silence(&t, 2, 4 * L, 1000 + L / 2);
    assert_false(lease_allows(&t, 2, 1001 + L));
    assert_int_equal(lease_peer_of(&t, 2)->supported_until, 0);
}

TEST(no_lease_outlives_its_grant_while_clocks_stay_within_the_drift_bound)
{
    for (uint64_t seed = 1; seed <= test_rounds(3000); seed++)
        if (lease_duel(seed, 5000))
            fail_msg("seed %llu: the holder relied on a lease that had expired at the granter",
                     (unsigned long long)seed);
}

/* Checks that the previous test can fail: clocks that drift beyond the bound must cause a
 * violation. */
TEST(the_random_lease_test_detects_clocks_outside_the_drift_bound)
{
    int found = 0;
    for (uint64_t seed = 1; seed <= 3000; seed++) found += lease_duel(seed, 30000);
    assert_true(found > 0);
}
