/* G15: while most clocks are good, no wrong clock makes data expire early, whichever node has it.
 * With four groups, the hash tags b, c, d and a are in the groups 0 to 3. */
#include "cluster.h"

#include "node/groups/groups.h"

#define YEAR_MS      (365 * 24 * 3600000ll)
#define UNDOUBTED_MS 40000 /* an error that an isolated node cannot tell from its downtime */
#define OK           "+OK\r\n"
#define GROUPS       4

static const int64_t errors_ms[] = {300, -300, 2500, -2500, 60000, -60000, YEAR_MS, -YEAR_MS};

static long long true_ms(const struct cluster *c)
{
    return WORLD_EPOCH_MS + (long long)(world_now(c->w) / MILLISECOND);
}

static void restart_with_error(struct cluster *c, uint32_t node, int64_t error_ms)
{
    cluster_kill(c, node);
    world_wall_jump(c->w, node, error_ms);
    cluster_start(c, node);
}

static void send_locks(struct client *k, char tag, char copy, int ms)
{
    client_sendf(k, "SET {%c}r%c 1 PX %d", tag, copy, ms);
    client_sendf(k, "SET {%c}a%c 1 PXAT %lld", tag, copy, true_ms(k->cluster) + ms);
    client_sendf(k, "HSETEX {%c}h%c PX %d FIELDS 1 f 1", tag, copy, ms);
}

/* Gives each group two copies of a key with a relative expiry time, of one with an absolute one,
 * and of a hash field. Each group's leader evaluates the first copy. The client's node evaluates
 * the second one, because a pipeline over several groups becomes a transaction. */
static void set_locks(struct client *k, int ms)
{
    for (char tag = 'a'; tag <= 'd'; tag++) {
        send_locks(k, tag, '1', ms);
        client_expect(k, OK OK ":1\r\n");
    }
    for (char tag = 'a'; tag <= 'd'; tag++) send_locks(k, tag, '2', ms);
    for (int i = 0; i < GROUPS; i++) client_expect(k, OK OK ":1\r\n");
}

/* Reads all locks in one transaction, which runs at the latest of its nodes' times. */
static void expect_locks(struct client *k, bool held)
{
    client_check(k,
                 "EVAL \"local n = 0 for t in ('abcd'):gmatch('.') do t = '{' .. t .. '}' "
                 "for i = 1, 2 do n = n + redis.call('exists', t .. 'r' .. i, t .. 'a' .. i) + "
                 "redis.call('hexists', t .. 'h' .. i, 'f') end end return n\" 2 {a}r1 {b}r1",
                 held ? ":24\r\n" : ":0\r\n");
}

static uint32_t count_led_by(struct cluster *c, uint32_t node)
{
    uint32_t count = 0;
    for (uint32_t g = 0; g < GROUPS; g++) count += cluster_leader(c, g) == node;
    return count;
}

static void await_leadership(struct cluster *c, uint32_t node)
{
    for (int i = 0; i < 600 && !count_led_by(c, node); i++) cluster_run(c, 100);
    assert_true(count_led_by(c, node));
    cluster_settle(c);
}

TEST(a_lock_lasts_although_one_clock_is_wrong, CI)
{
    for (size_t i = 0; i < sizeof errors_ms / sizeof *errors_ms; i++) {
        struct cluster c;
        cluster_init(&c, 3, GROUPS, 3);
        restart_with_error(&c, 2, errors_ms[i]);
        await_leadership(&c, 2);
        struct client *good = client_open(&c, 0), *wrong = client_open(&c, 2);
        set_locks(wrong, 1000);
        cluster_run(&c, 900);
        expect_locks(good, true);
        expect_locks(wrong, true);
        cluster_run(&c, 150);
        expect_locks(good, false);
        cluster_deinit(&c);
    }
}

TEST(a_lock_outlasts_the_failure_of_a_leader_whose_clock_is_behind)
{
    struct cluster c;
    cluster_init(&c, 3, GROUPS, 3);
    restart_with_error(&c, 2, -2500);
    await_leadership(&c, 2);
    cluster_run(&c, 3000);
    struct client *k = client_open(&c, 0);
    long long until_ms = true_ms(&c) + 5000;
    set_locks(k, 5000);
    cluster_kill(&c, 2);
    cluster_settle(&c);
    cluster_run(&c, (uint64_t)(until_ms - 100 - true_ms(&c)));
    expect_locks(k, true);
    cluster_deinit(&c);
}

TEST(a_repaired_clock_forms_no_majority_with_the_next_wrong_one)
{
    struct cluster c;
    cluster_init(&c, 3, GROUPS, 3);
    restart_with_error(&c, 2, YEAR_MS);
    await_leadership(&c, 2);
    set_locks(client_open(&c, 0), 60000);
    world_wall_jump(c.w, 2, -YEAR_MS);
    cluster_run(&c, 1000);
    restart_with_error(&c, 1, YEAR_MS);
    await_leadership(&c, 1);
    expect_locks(client_open(&c, 0), true);
    cluster_deinit(&c);
}

TEST(two_clocks_of_five_that_step_ahead_expire_nothing)
{
    struct cluster c;
    cluster_init(&c, 5, GROUPS, 3);
    struct client *k = client_open(&c, cluster_leader(&c, 0));
    set_locks(k, 800);
    world_wall_jump(c.w, cluster_leader(&c, 0), 900);
    world_wall_jump(c.w, cluster_other(&c, 0), 900);
    for (int i = 0; i < 6; i++) {
        expect_locks(k, true);
        cluster_run(&c, 100);
    }
    cluster_deinit(&c);
}

TEST(two_clocks_of_five_that_are_ahead_expire_nothing_if_their_nodes_start_first)
{
    struct cluster c;
    cluster_init(&c, 5, GROUPS, 5);
    set_locks(client_open(&c, 0), 60000);
    for (uint32_t i = 0; i < 5; i++) cluster_kill(&c, i);
    world_wall_jump(c.w, 3, YEAR_MS);
    world_wall_jump(c.w, 4, YEAR_MS);
    for (uint32_t i = 2; i < 5; i++) cluster_start(&c, i);
    cluster_settle(&c);
    expect_locks(client_open(&c, 4), true);
    for (uint32_t i = 0; i < 2; i++) cluster_start(&c, i);
    cluster_run(&c, 3000);
    expect_locks(client_open(&c, 0), true);
    cluster_deinit(&c);
}

/* The first node has long stopped waiting for its peers when the cluster forms. */
/* The handshakes end after the first second, and the clock readings take one more round trip. */
TEST(a_restarted_node_waits_for_the_clock_readings_of_distant_peers)
{
    struct cluster c;
    cluster_prepare(&c, 3, GROUPS, 1);
    cluster_set_zones(&c, "a,b,c");
    for (uint32_t i = 0; i < 3; i++) cluster_start(&c, i);
    cluster_settle(&c);
    await_leadership(&c, 0);
    struct client *k = client_open(&c, 1);
    set_locks(k, 30000);
    cluster_kill(&c, 0);
    cluster_set_rtt(&c, "a", "b", 600);
    cluster_set_rtt(&c, "a", "c", 600);
    world_wall_jump(c.w, 0, UNDOUBTED_MS);
    cluster_start(&c, 0);
    cluster_run(&c, 5000);
    expect_locks(k, true);
    cluster_deinit(&c);
}

TEST(a_new_cluster_does_not_take_the_time_of_the_node_that_started_first)
{
    struct cluster c;
    cluster_prepare(&c, 3, GROUPS, 1);
    cluster_set_zones(&c, "a,b,c");
    cluster_set_rtt(&c, "a", "b", 600);
    cluster_set_rtt(&c, "a", "c", 600);
    world_wall_jump(c.w, 0, YEAR_MS);
    cluster_start(&c, 0);
    cluster_run(&c, 10000);
    for (uint32_t i = 1; i < 3; i++) cluster_start(&c, i);
    cluster_settle(&c);
    struct client *k = client_open(&c, 0);
    client_check(k, "MSET {a} 1 {b} 1 {c} 1 {d} 1", OK);
    for (uint32_t i = 0; i < 3; i++)
        assert_true(c.member[i].node->commit_clock.expiry_ms < true_ms(&c) + 1000);
    cluster_deinit(&c);
}

TEST(two_initial_nodes_whose_clocks_differ_wait_a_while_for_the_third)
{
    for (int returns = 0; returns < 2; returns++) {
        struct cluster c;
        cluster_prepare(&c, 3, GROUPS, 3);
        world_wall_jump(c.w, 0, -60000);
        for (uint32_t i = 0; i < 3; i++) cluster_start(&c, i);
        cluster_form(&c);
        cluster_kill(&c, 2);
        cluster_run(&c, 3000);
        assert_int_equal(cluster_leader(&c, 0), UINT32_MAX);
        if (returns) cluster_start(&c, 2);
        cluster_settle(&c);
        struct client *k = client_open(&c, 0);
        set_locks(k, 5000);
        cluster_run(&c, 4000);
        expect_locks(k, true);
        cluster_deinit(&c);
    }
}

/* A group with one replica needs no vote, so its node could lead before it has any connection. */
TEST(a_restarted_node_does_not_lead_by_its_own_clock)
{
    struct cluster c;
    cluster_init(&c, 3, GROUPS, 1);
    uint32_t node = cluster_leader(&c, 1);
    struct client *k = client_open(&c, (node + 1) % 3);
    client_check(k, "IDEMPOTENT once INCR {c}n", ":1\r\n");
    set_locks(k, 30000);
    for (uint32_t i = 1; i < 3; i++) world_pause(c.w, (node + i) % 3, 600 * MILLISECOND);
    restart_with_error(&c, node, UNDOUBTED_MS);
    cluster_run(&c, 600);
    cluster_settle(&c);
    expect_locks(k, true);
    client_check(k, "IDEMPOTENT once INCR {c}n", ":1\r\n");
    cluster_deinit(&c);
}

/* A reply that is 200 ms late cannot show an error of 150 ms. */
TEST(a_clock_is_measured_again_after_a_late_first_reply)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    restart_with_error(&c, 0, 150);
    struct node *n = c.member[0].node;
    while (!node_is_reachable(n, 2) || !node_is_reachable(n, 3))
        world_run(c.w, world_now(c.w) + 10 * MICROSECOND, NULL);
    for (uint32_t i = 1; i < 3; i++) world_pause(c.w, i, 1200 * MILLISECOND);
    for (uint16_t id = 2; id <= 3; id++) node_peer(n, id)->clock = (struct peer_clock){0};
    cluster_run(&c, 1203);
    assert_in_range(clock_correction_ms(&n->clock, (int64_t)(n->now / MS)), 140, 160);
    cluster_deinit(&c);
}

/* The middle of such a reading is ahead by half of the delay. */
TEST(a_late_first_reply_does_not_move_a_corrected_time_ahead)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    restart_with_error(&c, 0, UNDOUBTED_MS);
    struct node *n = c.member[0].node;
    while (!node_is_reachable(n, 2) || !node_is_reachable(n, 3))
        world_run(c.w, world_now(c.w) + 10 * MICROSECOND, NULL);
    world_pause(c.w, 2, 600 * MILLISECOND);
    node_peer(n, 3)->clock = (struct peer_clock){0};
    cluster_run(&c, 590);
    for (int step = 0; step < 2000; step++) {
        world_run(c.w, world_now(c.w) + 10 * MICROSECOND, NULL);
        assert_true(n->wall_ms <= true_ms(&c) + 10);
    }
    assert_true(node_peer(n, 3)->clock.known);
    cluster_deinit(&c);
}

/* Restarts the whole cluster, and first only the minority that holds most replicas of one group.
 * Their clocks are `error_ms` ahead. That group has the hash tag c. */
static void start_minority_first(struct cluster *c, uint32_t nodes, int64_t down_ms,
                                 int64_t error_ms, bool *first)
{
    uint32_t group = 1, leader = cluster_leader(c, group);
    memset(first, 0, nodes * sizeof *first);
    first[leader] = true;
    for (uint32_t i = 0, wanted = nodes / 2 - 1; wanted; i++) {
        const struct group *g = group_of(c->member[i].node, group);
        if (i != leader && g && g->shard) first[i] = true, wanted--;
    }
    for (uint32_t i = 0; i < nodes; i++) cluster_kill(c, i);
    for (uint32_t i = 0; i < nodes; i++) world_wall_jump(c->w, i, down_ms + first[i] * error_ms);
    for (uint32_t i = 0; i < nodes; i++)
        if (first[i]) cluster_start(c, i);
    cluster_run(c, 8000);
    assert_true(first[cluster_leader(c, group)]);
}

static void start_others(struct cluster *c, uint32_t nodes, const bool *first)
{
    for (uint32_t i = 0; i < nodes; i++)
        if (!first[i]) cluster_start(c, i);
    cluster_settle(c);
    cluster_run(c, 3000);
}

TEST(a_minority_that_leads_alone_with_clocks_far_ahead_expires_nothing, CI)
{
    for (uint32_t nodes = 3; nodes <= 5; nodes += 2) {
        struct cluster c;
        bool first[5];
        cluster_init(&c, nodes, GROUPS, nodes - 2);
        set_locks(client_open(&c, 0), 60000);
        start_minority_first(&c, nodes, 0, nodes == 3 ? YEAR_MS : 3600000, first);
        client_check(client_open(&c, cluster_leader(&c, 1)), "INCR {c}r1", ":2\r\n");
        start_others(&c, nodes, first);
        expect_locks(client_open(&c, 0), true);
        cluster_run(&c, 50000);
        expect_locks(client_open(&c, 0), false);
        cluster_deinit(&c);
    }
}

/* The group's time jumps by the downtime once another node confirms the clock. */
TEST(a_lock_that_a_lone_node_grants_after_a_long_downtime_lasts)
{
    struct cluster c;
    bool first[3];
    cluster_init(&c, 3, GROUPS, 1);
    client_check(client_open(&c, 0), "SET {c}old 1 EX 600", OK);
    start_minority_first(&c, 3, 3600000, 0, first);
    struct client *k = client_open(&c, cluster_leader(&c, 1));
    client_check(k, "MSET {c}e 1 {c}gone 1", OK);
    client_check(k, "SET {c}r 1 EX 20", OK);
    client_check(k, "EXPIRE {c}e 20", ":1\r\n");
    client_check(k, "HSETEX {c}h EX 20 FIELDS 2 f 1 gone 1", ":1\r\n");
    client_check(k, "IDEMPOTENT once INCR {c}n", ":1\r\n");
    client_check(k, "EXPIRE {c}gone 0", ":1\r\n");
    client_check(k, "EXISTS {c}gone", ":0\r\n");
    client_check(k, "HEXPIRE {c}h 0 FIELDS 1 gone", "*1\r\n:2\r\n");
    start_others(&c, 3, first);
    client_check(k, "EXISTS {c}old", ":0\r\n");
    client_check(k, "EXISTS {c}r {c}e", ":2\r\n");
    client_check(k, "HEXISTS {c}h f", ":1\r\n");
    client_check(k, "IDEMPOTENT once INCR {c}n", ":1\r\n");
    cluster_run(&c, 20000);
    client_check(k, "EXISTS {c}r {c}e", ":0\r\n");
    cluster_deinit(&c);
}

TEST(a_node_that_reaches_one_good_clock_adopts_its_time)
{
    for (int sign = -1; sign <= 1; sign += 2) {
        struct cluster c;
        cluster_init(&c, 3, GROUPS, 1);
        for (uint32_t i = 0; i < 3; i++)
            c.member[i].config.no_relays = c.member[i].node->config.no_relays = true;
        world_block(c.w, 1, 2, true);
        world_block(c.w, 2, 1, true);
        restart_with_error(&c, 2, sign * YEAR_MS);
        cluster_run(&c, 5000);
        assert_false(node_is_reachable(c.member[2].node, 2));
        assert_true(count_led_by(&c, 2));
        struct client *k = client_open(&c, 0);
        set_locks(k, 1000);
        cluster_run(&c, 900);
        expect_locks(k, true);
        cluster_run(&c, 150);
        expect_locks(k, false);
        cluster_deinit(&c);
    }
}

TEST(a_transaction_ignores_the_clock_of_a_node_that_was_alone)
{
    struct cluster c;
    cluster_init(&c, 3, GROUPS, 3);
    client_check(client_open(&c, 0), "SET a 1 EX 600", OK);
    cluster_isolate(&c, 2, true);
    restart_with_error(&c, 2, YEAR_MS);
    cluster_run(&c, 3000);
    struct client *k = client_open(&c, 2);
    client_check(k, "BEGIN\r\nEVAL \"return 1\" 0", OK ":1\r\n");
    cluster_isolate(&c, 2, false);
    cluster_run(&c, 3000);
    client_check(k, "GET a\r\nCOMMIT", "$1\r\n1\r\n" OK);
    cluster_deinit(&c);
}

TEST(a_good_clock_is_not_corrected_between_distant_nodes)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init_zones(&c, "a,b,c", 1, 3, 400);
    cluster_run(&c, 5000);
    for (uint32_t i = 0; i < 3; i++) {
        struct client *k = client_open(&c, i);
        client_sendf(k, "INFO server");
        struct bytes info = client_reply(k, &reply);
        assert_non_null(memmem(info.data, info.size, "clock_offset_ms:0\r", 18));
    }
    buf_deinit(&reply);
    cluster_deinit(&c);
}

static void forbid_relays(struct cluster *c)
{
    for (uint32_t i = 0; i < c->nodes; i++)
        c->member[i].config.no_relays = c->member[i].node->config.no_relays = true;
}

static void expect_true_time(struct cluster *c, uint32_t node)
{
    const struct node *n = c->member[node].node;
    int64_t boot_ms = (int64_t)(n->now / MS);
    struct clock_reading own = clock_report(&n->clock, boot_ms);
    /* The node's cached time is as old as its last event, at most a heartbeat interval. */
    assert_in_range(own.local_ms - own.correction_ms, true_ms(c) - 520, true_ms(c) + 20);
}

TEST(a_node_whose_clocks_have_stopped_takes_the_time_of_a_peer_that_reaches_a_majority)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    forbid_relays(&c);
    cluster_run(&c, 3000);
    world_pause_with_clock(c.w, 0, 5 * SECOND);
    world_wall_jump(c.w, 0, -5000);
    world_block(c.w, 0, 2, true);
    world_block(c.w, 2, 0, true);
    cluster_run(&c, 5000 + 5000);
    expect_true_time(&c, 0);
    cluster_kill(&c, 2);
    cluster_run(&c, 5000);
    expect_true_time(&c, 0);
    expect_true_time(&c, 1);
    cluster_deinit(&c);
}

/* On resuming, the paused node takes its measurements of both peers for recent ones. */
TEST(a_node_whose_clocks_have_stopped_does_not_overrule_a_good_clock)
{
    for (uint64_t phase_ms = 0; phase_ms < 500; phase_ms += 125) {
        struct cluster c;
        cluster_init(&c, 3, 1, 3);
        cluster_run(&c, 3000 + phase_ms);
        world_pause_with_clock(c.w, 0, 3 * SECOND);
        world_wall_jump(c.w, 0, -3000);
        cluster_kill(&c, 2);
        cluster_run(&c, 9000);
        expect_true_time(&c, 1);
        cluster_deinit(&c);
    }
}

/* Both clocks of node 0 gain 10 % while it is cut off. It then reaches only node 1. */
TEST(a_returning_node_whose_clocks_have_gained_expires_nothing)
{
    for (int third_is_up = 0; third_is_up < 2; third_is_up++) {
        struct cluster c;
        cluster_init(&c, 3, GROUPS, 3);
        forbid_relays(&c);
        cluster_forbid_campaigns(&c, 0);
        cluster_isolate(&c, 0, true);
        world_set_rate(c.w, 0, 100000);
        for (int i = 0; i < 200; i++) world_wall_jump(c.w, 0, 10), cluster_run(&c, 100);
        world_set_rate(c.w, 0, 0);
        if (!third_is_up) cluster_kill(&c, 2);
        world_block(c.w, 0, 1, false);
        world_block(c.w, 1, 0, false);
        cluster_run(&c, 1500);
        if (third_is_up) assert_int_equal(c.member[0].node->clock.trust, CLOCK_UNCONFIRMED);
        cluster_run(&c, 4000);
        if (third_is_up) expect_true_time(&c, 0);
        expect_true_time(&c, 1);
        cluster_deinit(&c);
    }
}

/* To a node whose clock has stood still for 10 s, the group's time is that far ahead. */
TEST(a_clock_that_is_not_confirmed_lets_no_token_outlive_its_record)
{
    struct cluster c;
    SCOPED_BUF reply = {};
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 3000);
    uint32_t leader = cluster_leader(&c, 0);
    struct client *k = client_open(&c, leader);
    long long deadline_ms = true_ms(&c) + 5000;
    client_sendf(k, "IDEMPOTENT first PXAT %lld INCR n", deadline_ms);
    client_expect(k, ":1\r\n");
    cluster_advance_group_time(&c, 0, 10000);
    client_sendf(k, "IDEMPOTENT second PXAT %lld INCR n", deadline_ms);
    client_expect(k, ":2\r\n");
    c.member[leader].node->clock.is_current = false;
    client_sendf(k, "IDEMPOTENT first PXAT %lld INCR n", deadline_ms);
    assert_true(
        bytes_starts_with(client_reply(k, &reply), "-ERR the idempotency token has expired"));
    client_check(k, "GET n", "$1\r\n2\r\n");
    cluster_deinit(&c);
}
