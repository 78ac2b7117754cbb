/* Timeouts and windows in clusters whose nodes are far apart (docs/internals/paxos.md, "Timeouts").
 * Each node is in a zone of its own, unless a test names the zones. */
#include "cluster.h"

#include "node/core/rtt.h"
#include "redis/protocol/reply_parse.h"
#include "ring/slot.h"

#define STAT(field) sum_of(offsetof(struct node_stats, field))

static struct cluster c;
static struct buf reply;

static uint64_t sum_of(size_t offset)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < c.nodes; i++)
        if (c.member[i].node)
            sum += *(const uint64_t *)(const void *)((char *)&c.member[i].node->stats + offset);
    return sum;
}

static uint64_t ms_since(uint64_t time)
{
    return (world_now(c.w) - time) / MILLISECOND;
}

static struct node_group_view view(uint32_t node, uint32_t group)
{
    struct node_group_view v = {0};
    (void)node_group(c.member[node].node, group, &v);
    return v;
}

/* Also waits until the leaders have moved to their preferred nodes. */
static void start(const char *zones, uint32_t groups, uint32_t replicas, uint32_t rtt_ms)
{
    cluster_init_zones(&c, zones, groups, replicas, rtt_ms);
    cluster_run(&c, 3000 + 20 * rtt_ms);
    cluster_settle(&c);
}

static void stop(void)
{
    cluster_deinit(&c);
    buf_deinit(&reply);
}

/* Returns a key in the `index`th of `groups` equal ranges of slots. */
static const char *key_in(uint32_t index, uint32_t groups)
{
    static char keys[16][16];
    for (uint32_t i = 0;; i++) {
        snprintf(keys[index], sizeof keys[index], "k%u", i);
        if (slot_of(bytes_str(keys[index])) * groups / SLOT_COUNT == index) return keys[index];
    }
}

static bool take_reply(struct client *k)
{
    return reply_parse_size(buf_bytes(&k->got)) > 0 && client_reply(k, &reply).size;
}

static void destroy(uint32_t node)
{
    cluster_isolate(&c, node, true);
    cluster_kill(&c, node);
}

/* Returns the time in ms until every group has a serving leader. */
static uint64_t await_leaders(uint32_t groups)
{
    uint64_t began = world_now(c.w);
    for (uint32_t g = 0; g < groups; g++)
        while (cluster_leader(&c, g) == UINT32_MAX && ms_since(began) < 20000) cluster_run(&c, 5);
    return ms_since(began);
}

/* ---- elections ---- */

TEST(a_cluster_starts_serves_and_fails_over_on_slow_links, CI)
{
    const uint32_t rtts_ms[] = {400, 600, 900};
    for (size_t i = 0; i < sizeof rtts_ms / sizeof *rtts_ms; i++) {
        uint32_t rtt_ms = rtts_ms[i];
        start("a,b,c", 2, 3, rtt_ms);
        assert_in_range(node_rtt(c.member[0].node, 2) / MS, rtt_ms, rtt_ms + 1);
        struct client *k = client_open(&c, cluster_other(&c, 0));
        client_check(k, "SET k 1", "+OK\r\n");
        uint64_t by_lease = STAT(reads_lease);
        client_check(k, "GET k", "$1\r\n1\r\n");
        assert_true(STAT(reads_quorum) && STAT(reads_lease) == by_lease);
        destroy(cluster_leader(&c, 0));
        assert_in_range(await_leaders(1), 3 * rtt_ms, 500 + 5 * rtt_ms);
        client_check(k, "INCR k", ":2\r\n");
        stop();
    }
}

TEST(five_new_nodes_elect_all_leaders_before_they_know_their_distance)
{
    cluster_init_zones(&c, "east,east,central,central,west", 16, 3, 600);
    stop();
}

TEST(nodes_with_seeds_and_a_secret_form_a_cluster_at_600_ms)
{
    cluster_prepare(&c, 3, 0, 0);
    cluster_set_zones(&c, "a,b,c");
    cluster_set_rtt(&c, NULL, NULL, 600);
    for (uint32_t i = 0; i < 3; i++) {
        c.member[i].config.secret = BYTES("a secret of sufficient length");
        cluster_start(&c, i);
    }
    cluster_run(&c, 30000);
    client_check(client_open(&c, 2), "SET k 1", "+OK\r\n");
    stop();
}

TEST(idle_groups_send_nothing_although_their_leaders_have_no_lease)
{
    uint64_t frames[2];
    for (int far = 0; far < 2; far++) {
        start("a,b,c", 8, 3, far ? 600 : 1);
        uint64_t before = world_counts(c.w)->frames;
        cluster_run(&c, 5000);
        frames[far] = world_counts(c.w)->frames - before;
        stop();
    }
    assert_in_range(frames[1], 1, frames[0] * 110 / 100);
}

TEST(jumps_between_1_and_600_ms_cause_no_election)
{
    start("a,b,c", 4, 3, 1);
    struct client *k = client_open(&c, 0);
    uint64_t elections = STAT(elections);
    for (uint32_t i = 0; i < 12; i++) {
        cluster_set_rtt(&c, NULL, NULL, i % 2 ? 1 : 600);
        client_sendf(k, "SET %s 1", key_in(i % 4, 4));
        client_expect(k, "+OK\r\n");
        cluster_run(&c, 313 * i);
    }
    assert_int_equal(STAT(elections), elections);
    stop();
}

/* Node 1 runs only once in 40 ms, so it delays nearly every reply by several milliseconds. */
TEST(a_saturated_node_does_not_seem_distant)
{
    start("a,a,a", 1, 3, 1);
    for (int i = 0; i < 100; i++) {
        world_pause(c.w, 1, 40 * MILLISECOND);
        world_run(c.w, world_now(c.w) + 40 * MILLISECOND + 20000, NULL);
        assert_int_equal(node_allowance(c.member[1].node, 1), 0);
        assert_int_equal(node_allowance(c.member[0].node, 2), 0);
    }
    stop();
}

TEST(nodes_reconnect_over_a_route_that_became_slow_during_an_outage)
{
    start("a,b,c", 1, 3, 1);
    for (uint32_t i = 0; i < 3; i++) cluster_isolate(&c, i, true);
    cluster_run(&c, 3000);
    cluster_set_rtt(&c, NULL, NULL, 600);
    for (uint32_t i = 0; i < 3; i++) cluster_isolate(&c, i, false);
    assert_in_range(await_leaders(1), 1, 9000);
    stop();
}

/* The last step to a client's reply takes at most 1.5 more round trips. */
TEST(the_loss_of_two_of_five_nodes_takes_one_election, CI)
{
    const uint32_t rtts_ms[] = {30, 70, 150};
    for (size_t i = 0; i < sizeof rtts_ms / sizeof *rtts_ms; i++) {
        start("a,b,c,d,e", 16, 5, rtts_ms[i]);
        destroy((uint32_t)i), destroy((uint32_t)i + 1);
        assert_in_range(await_leaders(16), 350, 500 + 9 * rtts_ms[i] / 2);
        stop();
    }
}

TEST(commands_that_were_forwarded_to_a_lost_leader_end_with_the_failover)
{
    start("a,b,c", 1, 3, 30);
    uint32_t leader = cluster_leader(&c, 0);
    struct client *k = client_open(&c, cluster_other(&c, 0));
    client_check(k, "SET k 1", "+OK\r\n");
    cluster_isolate(&c, leader, true);
    uint64_t began = world_now(c.w);
    client_sendf(k, "SET k 2\r\nGET k");
    client_expect(k, "+OK\r\n$1\r\n2\r\n");
    assert_in_range(ms_since(began), 350, 500 + 8 * 30);
    stop();
}

TEST(a_distant_member_does_not_delay_a_failover_among_near_ones)
{
    start("far,near,near,near,near", 16, 5, 600);
    cluster_run(&c, 10000); /* `leader-zones auto` observes the distance for 10 s */
    for (uint32_t g = 0; g < 16; g++) assert_in_range(cluster_leader(&c, g), 1, 4);
    destroy(cluster_leader(&c, 0));
    assert_in_range(await_leaders(16), 350, 520);
    stop();
}

/* Node 0 still receives the heartbeats of node 1, so its nearest majority seems to be local. */
TEST(a_transfer_waits_for_the_distant_leader_if_a_near_voter_does_not_reply)
{
    start("near,near,far", 1, 3, 400);
    client_check(client_open(&c, 2), "SYNOD SET leader-zones far", "+OK\r\n");
    cluster_run(&c, 8000);
    assert_int_equal(cluster_leader(&c, 0), 2);
    world_block(c.w, 0, 1, true);
    cluster_resign(&c, 2);
    cluster_run(&c, 1300);
    assert_int_equal(cluster_leader(&c, 0), 0);
    stop();
}

/* ---- windows ---- */

/* Sends one SET per `interval_us` for `ms`. Returns the longest latency in ms. */
static uint64_t write_steadily(struct client *k, uint64_t ms, uint64_t interval_us, int bytes)
{
    uint64_t began = world_now(c.w), interval = interval_us * 1000, done = 0, longest = 0;
    for (uint64_t sent = 0, count = ms * 1000 / interval_us, step = 0; done < count; step++) {
        assert_true(ms_since(began) < ms + 10000);
        if (sent < count) client_sendf(k, "SET k%u %0*d", (unsigned)sent++, bytes, 0);
        world_run(c.w, began + (step + 1) * interval, NULL);
        for (; take_reply(k); done++) {
            EXPECT_BYTES(buf_bytes(&reply), "+OK\r\n");
            uint64_t latency = ms_since(began + done * interval);
            if (latency > longest) longest = latency;
        }
    }
    return longest;
}

TEST(a_write_takes_one_round_trip_among_many_small_entries)
{
    start("a,b,c", 1, 3, 200);
    assert_in_range(write_steadily(client_open(&c, cluster_leader(&c, 0)), 1000, 400, 1), 200, 215);
    stop();
}

/* Node 2 is far away, and the two others commit about 2,000 entries per second. */
static struct client *start_with_far_follower(uint32_t rtt_ms)
{
    start("near,near,far", 1, 3, rtt_ms);
    assert_int_not_equal(cluster_leader(&c, 0), 2);
    return client_open(&c, cluster_leader(&c, 0));
}

TEST(a_distant_follower_keeps_up_with_a_near_majority, CI)
{
    struct client *k = start_with_far_follower(400);
    uint64_t reads = STAT(learned);
    (void)write_steadily(k, 2000, 500, 1);
    assert_int_equal(STAT(learned), reads);
    stop();
}

TEST(a_distant_follower_catches_up_while_writes_continue, CI)
{
    struct client *k = start_with_far_follower(300);
    cluster_kill(&c, 2);
    (void)write_steadily(k, 1500, 500, 1);
    cluster_start(&c, 2);
    (void)write_steadily(k, 3500, 500, 1);
    uint64_t reads = STAT(learned);
    (void)write_steadily(k, 500, 500, 1);
    assert_int_equal(STAT(learned), reads);
    assert_in_range(view(0, 0).chosen - view(2, 0).chosen, 0, 400);
    stop();
}

/* Brings node 2 up to date over a link of 1 MB/s, by a snapshot or from the WAL. */
static void recover_over_thin_link(bool by_snapshot)
{
    enum { WRITES = 1500, VALUE_BYTES = 4000 };
    cluster_prepare(&c, 3, 1, 3);
    cluster_set_zones(&c, "near,near,far");
    cluster_set_rtt(&c, NULL, NULL, 100);
    for (uint32_t i = 0; i < 3; i++) {
        c.member[i].config.wal_segment_bytes = by_snapshot ? 256u << 10 : 1u << 20;
        if (by_snapshot) c.member[i].config.wal_quota_bytes = 1u << 20;
        if (by_snapshot) c.member[i].config.assumed_copy_bytes = 1;
        cluster_start(&c, i);
    }
    cluster_settle(&c);
    cluster_run(&c, 3020);
    cluster_kill(&c, 2);
    uint32_t leader = cluster_leader(&c, 0);
    (void)write_steadily(client_open(&c, leader), WRITES, 1000, VALUE_BYTES);
    cluster_set_bandwidth(&c, NULL, NULL, 1000000);
    cluster_start(&c, 2);
    uint64_t began = world_now(c.w), goal = view(leader, 0).chosen;
    uint16_t leader_id = node_id(c.member[leader].node);
    while (!node_is_reachable(c.member[2].node, leader_id)) cluster_run(&c, 10);
    cluster_run(&c, 500); /* a new process allows its peers some time */
    while (view(2, 0).applied < goal) {
        cluster_run(&c, 10);
        assert_true(ms_since(began) < 2 * WRITES * VALUE_BYTES / 1000);
        assert_true(node_is_reachable(c.member[2].node, leader_id));
        assert_in_range(node_rtt(c.member[leader].node, 3) / MS, 100, 160);
    }
    assert_int_equal(c.member[2].installs, by_snapshot);
    stop();
}

TEST(catch_up_on_a_thin_link_does_not_delay_heartbeats, CI)
{
    recover_over_thin_link(false);
}

TEST(a_snapshot_on_a_thin_link_does_not_delay_heartbeats, CI)
{
    recover_over_thin_link(true);
}

/* ---- clients ---- */

TEST(transfers_that_wait_for_each_other_do_not_count_as_stalled)
{
    enum { CLIENTS = 3, ROUNDS = 5 };
    struct client *k[CLIENTS];
    start("a,b,c", 4, 3, 150);
    for (uint32_t i = 0; i < CLIENTS; i++) k[i] = client_open(&c, i);
    cluster_run(&c, 25); /* In some phases of the heartbeats, one transfer does stall. */
    for (uint32_t round = 0; round < ROUNDS; round++) {
        for (uint32_t i = 0; i < 2; i++)
            client_sendf(k[(round + i) % CLIENTS], "MULTI\r\nINCR %s\r\nDECR %s\r\nEXEC",
                         key_in(i, 4), key_in(i + 1, 4));
        for (uint32_t i = 0; i < 2; i++) {
            client_expect(k[(round + i) % CLIENTS], "+OK\r\n" QUEUED QUEUED);
            assert_int_equal(client_reply(k[(round + i) % CLIENTS], &reply).data[0], '*');
        }
    }
    assert_int_equal(STAT(txn_stalled), 0);
    stop();
}

TEST(a_distant_follower_serves_reads_itself)
{
    start("a,b,c", 1, 3, 300);
    struct client *k = client_open(&c, cluster_other(&c, 0));
    for (int i = 0; i < 3; i++) client_check(k, "GET k", "$-1\r\n");
    assert_int_equal(STAT(read_index_reads), 3);
    stop();
}

TEST(a_distant_blocked_client_is_served_before_the_next_command_of_the_pusher)
{
    start("a,b,c", 1, 3, 150);
    struct client *waiter = client_open(&c, cluster_other(&c, 0));
    struct client *pusher = client_open(&c, cluster_leader(&c, 0));
    client_sendf(waiter, "BLPOP q 0");
    cluster_run(&c, 1000);
    client_check(pusher, "RPUSH q x\r\nLPOP q", ":1\r\n$-1\r\n");
    client_expect(waiter, "*2\r\n$1\r\nq\r\n$1\r\nx\r\n");
    stop();
}

TEST(a_blocking_pop_prefers_the_first_key_although_its_leader_is_distant)
{
    start("a,b,c", 4, 3, 300);
    uint32_t node = cluster_leader(&c, 0), far = 1;
    while (cluster_leader(&c, far) == node) far++;
    struct client *k = client_open(&c, node);
    client_sendf(k, "RPUSH %s near\r\nRPUSH %s far", key_in(0, 4), key_in(far, 4));
    client_expect(k, ":1\r\n:1\r\n");
    client_sendf(k, "BLPOP %s %s 0", key_in(far, 4), key_in(0, 4));
    struct bytes got = client_reply(k, &reply);
    assert_non_null(memmem(got.data, got.size, "far", 3));
    stop();
}

/* ---- commands of many steps ---- */

/* Each key holds the name of the next, so the script needs a round trip for each. */
static void expect_known_outcome(struct client *k)
{
    struct bytes got = client_reply(k, &reply);
    if (!got.size || bytes_starts_with(got, "-UNKNOWN"))
        fail_msg("got %.*s", (int)got.size, got.data);
}

TEST(a_write_that_gets_its_lock_just_before_its_deadline_has_time_to_commit, CI)
{
    start("a,b,c", 1, 3, 1000);
    uint32_t leader = cluster_leader(&c, 0);
    struct client *holder = client_open(&c, leader), *k = client_open(&c, leader);
    for (uint32_t held_ms = 8800; held_ms < 9300; held_ms += 40) {
        client_check(holder, "BEGIN TIMEOUT 60000", "+OK\r\n");
        client_check(holder, "SET k 0", "+OK\r\n");
        client_sendf(k, "INCR k");
        cluster_run(&c, held_ms);
        client_check(holder, "ROLLBACK", "+OK\r\n");
        expect_known_outcome(k);
    }
    stop();
}

TEST(a_write_that_is_forwarded_just_before_its_deadline_has_time_for_its_round_trips, CI)
{
    start("a,b,c", 1, 3, 900);
    for (uint32_t outage_ms = 4000; outage_ms < 10000; outage_ms += 400) {
        uint32_t origin = cluster_other(&c, 0);
        struct client *k = client_open(&c, origin);
        cluster_isolate(&c, origin, true);
        cluster_run(&c, 15000);
        client_sendf(k, "INCR k");
        cluster_run(&c, outage_ms);
        cluster_isolate(&c, origin, false);
        expect_known_outcome(k);
        cluster_run(&c, 10000);
    }
    stop();
}

TEST(round_trips_for_undeclared_keys_extend_the_deadline_up_to_a_limit)
{
    const char *walk = "EVAL \"local k = 'k0' for i = 1, ARGV[1] do k = redis.call('GET', k) end "
                       "return k\" 0";
    start("a,b,c", 4, 3, 600);
    struct client *k = client_open(&c, 2);
    for (int i = 0; i < 80; i++) client_sendf(k, "SET k%d k%d", i, i + 1);
    for (int i = 0; i < 80; i++) client_expect(k, "+OK\r\n");
    uint64_t began = world_now(c.w);
    client_sendf(k, "%s 18", walk);
    while (!take_reply(k) && k->conn) cluster_run(&c, 10);
    EXPECT_BYTES(buf_bytes(&reply), "$3\r\nk18\r\n");
    assert_true(ms_since(began) > 11000);
    began = world_now(c.w);
    client_sendf(k, "%s 80", walk);
    while (!take_reply(k) && k->conn) cluster_run(&c, 10);
    assert_true(bytes_starts_with(buf_bytes(&reply), "-ERR the script did not finish"));
    assert_in_range(ms_since(began), 10000 + 21 * 600, 10000 + 25 * 600);
    stop();
}

TEST(swapdb_of_nearly_the_most_keys_takes_few_round_trips, CI)
{
    start("a,b,c", 8, 3, 100);
    struct client *k = client_open(&c, 2);
    /* A longer load would move the leaders to the client. */
    client_check(k, "CONFIG SET ordered-pipelines no", "+OK\r\n");
    for (int i = 0; i < 19; i++) {
        for (int j = 0; j < 1000; j++) client_sendf(k, "SET k%d:%d 1", i, j);
        for (int j = 0; j < 1000; j++) client_expect(k, "+OK\r\n");
    }
    uint64_t began = world_now(c.w);
    client_check(k, "SWAPDB 0 1", "+OK\r\n");
    assert_in_range(ms_since(began), 300, 1100); /* five of them lock 4,750 names in each group */
    stop();
}

TEST(follow_mode_starts_in_all_groups_at_once)
{
    start("a,b,c", 16, 3, 100);
    struct client *k = client_open(&c, 2);
    uint64_t began = world_now(c.w);
    client_check(k, "SYNOD FOLLOW START", ":1\r\n");
    assert_in_range(ms_since(began), 300, 650);
    stop();
}

TEST(a_transaction_that_gets_its_first_lock_just_before_its_deadline_commits, CI)
{
    start("a,b,c", 2, 3, 600);
    uint32_t far = 0;
    while (far == cluster_leader(&c, 0) || far == cluster_leader(&c, 1)) far++;
    struct client *holder = client_open(&c, cluster_leader(&c, 0)), *k = client_open(&c, far);
    client_check(holder, "BEGIN TIMEOUT 60000", "+OK\r\n");
    client_sendf(holder, "SET %s 1", key_in(0, 2));
    client_expect(holder, "+OK\r\n");
    client_sendf(k, "MSETNX %s 2 %s 2", key_in(0, 2), key_in(1, 2));
    cluster_run(&c, 8800);
    client_check(holder, "ROLLBACK", "+OK\r\n");
    client_expect(k, ":1\r\n");
    stop();
}
