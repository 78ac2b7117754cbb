/* A disk that loses its last writes in a power cut (docs/internals/paxos.md, P22 and P23). */
#define client node_client /* cluster.h has its own struct client */
#include "node/cluster/cluster.h"
#undef client
#include "remedy.h"

#include "base/array.h"
#include "node/cluster/stop_check.h"
#include "node/groups/groups.h"
#include "node/replica/fork.h"
#include "node/replica/read_index.h"

#define OK "+OK\r\n"

enum { FORGETS, HOLDS, LAGS, SPARE };
enum { WAIT_MS = 30'000, ORDERS = 40 };

static struct group *replica_on(struct cluster *c, uint32_t node)
{
    return group_find(c->member[node].node, 0);
}

static void start(struct cluster *c)
{
    cluster_prepare(c, 3, 1, 3);
    for (uint32_t i = 0; i < 3; i++) {
        c->member[i].config.boot_id = 1;
        cluster_start(c, i);
    }
    cluster_settle(c);
}

static void cut_power(struct cluster *c, uint32_t node)
{
    cluster_kill(c, node);
    c->member[node].config.boot_id++;
}

/* Sends `count` commands, in which a number stands between `head` and `tail`. */
static void write_all(struct cluster *c, uint32_t node, const char *head, const char *tail,
                      int count)
{
    struct client *k = client_open(c, node);
    for (int i = 0; i < count; i++) {
        client_sendf(k, "%s%d %s", head, i, tail);
        client_expect(k, OK);
    }
    client_close(k);
}

/* Afterwards all nodes are down, and only HOLDS has the ORDERS acknowledged commands. */
static void lose_writes(struct cluster *c, const char *head, const char *tail)
{
    write_all(c, FORGETS, "SET old", "v", 3);
    cluster_run(c, 1000);
    cluster_kill(c, LAGS);
    cluster_run(c, 2000);
    cluster_copy_disk(c, FORGETS);
    write_all(c, FORGETS, head, tail, ORDERS);
    cluster_run(c, 500);
    cut_power(c, FORGETS);
    cut_power(c, HOLDS);
    cluster_restore_disk(c, FORGETS);
}

static void go_on_without_holder(struct cluster *c)
{
    cluster_start(c, FORGETS);
    cluster_start(c, LAGS);
    cluster_run(c, WAIT_MS + 2000);
}

/* The other two nodes give up waiting, and make `writes` writes before HOLDS returns. */
static void fork_history(struct cluster *c, int writes)
{
    lose_writes(c, "SET order", "v");
    go_on_without_holder(c);
    write_all(c, LAGS, "SET new", "v", writes);
    cluster_start(c, HOLDS);
    cluster_run(c, 3000);
}

static void expect_orders_kept(struct cluster *c)
{
    const struct group *g = replica_on(c, HOLDS);
    assert_true(group_is_forked(g));
    assert_int_equal(g->shard->keys, 3 + ORDERS);
    assert_int_equal(c->member[HOLDS].installs, 0);
    assert_false(group_is_forked(replica_on(c, FORGETS)) || group_is_forked(replica_on(c, LAGS)));
}

TEST(after_a_power_cut_a_node_waits_for_the_voter_that_has_its_lost_writes)
{
    struct cluster c;
    start(&c);
    lose_writes(&c, "SET order", "v");
    cluster_start(&c, FORGETS);
    cluster_start(&c, LAGS);
    cluster_run(&c, WAIT_MS / 3);
    cluster_kill(&c, FORGETS); /* a restart must not end the wait */
    cluster_start(&c, FORGETS);
    cluster_run(&c, WAIT_MS - 5000);
    assert_int_equal(cluster_leader(&c, 0), UINT32_MAX);
    cluster_start(&c, HOLDS);
    cluster_run(&c, 3000);
    for (uint32_t i = 0; i < 3; i++)
        client_check(client_open(&c, i), "EXISTS order0 order39", ":2\r\n");
    cluster_deinit(&c);
}

TEST(a_node_that_has_caught_up_after_a_power_cut_does_not_delay_a_failover)
{
    for (int is_leader = 0; is_leader < 2; is_leader++) {
        struct cluster c;
        start(&c);
        uint32_t node = is_leader ? cluster_leader(&c, 0) : cluster_other(&c, 0);
        cut_power(&c, node);
        cluster_run(&c, 1500);
        assert_int_not_equal(cluster_leader(&c, 0), UINT32_MAX);
        cluster_start(&c, node);
        cluster_run(&c, 2000);
        cluster_kill(&c, cluster_leader(&c, 0));
        cluster_run(&c, 1500);
        assert_int_not_equal(cluster_leader(&c, 0), UINT32_MAX);
        cluster_deinit(&c);
    }
}

/* The paused leader's clock stands still, so it does not know that it may have been replaced. */
TEST(after_a_power_cut_a_node_does_not_support_a_leader_that_it_has_replaced, CI)
{
    struct cluster c;
    start(&c);
    uint32_t paused = cluster_leader(&c, 0), forgets = (paused + 1) % 3, holds = (paused + 2) % 3;
    client_check(client_open(&c, paused), "SET k old", OK);
    cluster_run(&c, 1000);
    world_pause_with_clock(c.w, paused, 3600 * SECOND);
    cluster_copy_disk(&c, forgets);
    client_check(client_open(&c, holds), "SET k new", OK);
    cluster_kill(&c, holds);
    cut_power(&c, forgets);
    cluster_restore_disk(&c, forgets);
    cluster_start(&c, forgets);
    world_resume(c.w, paused);
    struct client *k[] = {client_open(&c, paused), client_open(&c, forgets),
                          client_open(&c, paused)};
    for (size_t i = 0; i < COUNT_OF(k); i++) client_sendf(k[i], i < 2 ? "GET k" : "SET other v");
    cluster_run(&c, 4000);
    for (size_t i = 0; i < COUNT_OF(k); i++)
        assert_true(!k[i]->got.size || k[i]->got.data[0] == '-');
    cluster_start(&c, holds);
    cluster_run(&c, 3000);
    for (uint32_t i = 0; i < 3; i++) client_check(client_open(&c, i), "GET k", "$3\r\nnew\r\n");
    cluster_deinit(&c);
}

TEST(a_crash_of_the_process_alone_causes_no_wait)
{
    struct cluster c;
    start(&c);
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&c, i);
    cluster_start(&c, 0);
    cluster_start(&c, 1);
    cluster_run(&c, 4000);
    assert_int_not_equal(cluster_leader(&c, 0), UINT32_MAX);
    cluster_deinit(&c);
}

/* The group's new history is empty, shorter than the lost one, as long, or longer. */
TEST(a_replica_with_writes_that_the_group_has_lost_stops_and_keeps_them)
{
    static const int writes[] = {0, 1, ORDERS - 1, 3 * ORDERS};
    for (size_t i = 0; i < COUNT_OF(writes); i++) {
        struct cluster c;
        start(&c);
        fork_history(&c, writes[i]);
        expect_orders_kept(&c);
        for (uint32_t node = 0; node < 3; node++) {
            struct client *k = client_open(&c, node);
            client_check(k, "SET fresh 1", OK);
            client_check(k, "EXISTS fresh old0 order0", ":2\r\n");
            client_check(k, "READONLY", OK);
            client_check(k, "EXISTS order0", ":0\r\n");
        }
        cluster_deinit(&c);
    }
}

/* Without a power cut, nothing raises the new history's ballots above those of the lost one. */
static void fork_below_lost_ballots(struct cluster *c, int writes, bool is_leaderless)
{
    start(c);
    write_all(c, FORGETS, "SET old", "v", 3);
    cluster_run(c, 1000);
    cluster_kill(c, LAGS);
    cluster_run(c, 2000);
    cluster_copy_disk(c, FORGETS);
    for (int election = 0; election < 4; election++) {
        group_step(replica_on(c, cluster_leader(c, 0)),
                   &(struct paxos_event){.type = PAXOS_EV_RESIGN});
        cluster_run(c, 2000);
    }
    write_all(c, FORGETS, "SET order", "v", ORDERS);
    cluster_run(c, 500);
    cluster_kill(c, FORGETS), cluster_kill(c, HOLDS);
    cluster_restore_disk(c, FORGETS);
    cluster_start(c, FORGETS), cluster_start(c, LAGS);
    cluster_run(c, 3000);
    write_all(c, LAGS, "SET new", "v", writes);
    cluster_run(c, 500);
    for (uint32_t node = 0; node < 3; node++) {
        if (is_leaderless && node != HOLDS) cluster_kill(c, node);
        if (!c->member[node].node) cluster_start(c, node);
    }
    cluster_run(c, 6000);
}

/* The new history ends before the lost one's turn, or after it. */
TEST(the_majority_continues_although_the_lost_history_has_higher_ballots)
{
    static const int writes[] = {1, 3, 10, 3 * ORDERS};
    for (size_t i = 0; i < 2 * COUNT_OF(writes); i++) {
        struct cluster c;
        fork_below_lost_ballots(&c, writes[i / 2], i % 2);
        expect_orders_kept(&c);
        write_all(&c, HOLDS, "SET later", "v", 1);
        client_check(client_open(&c, HOLDS), "EXISTS new0 later0 order0", ":2\r\n");
        cluster_deinit(&c);
    }
}

static void lead_on(struct cluster *c, uint32_t group, uint32_t node)
{
    struct client *k = client_open(c, node);
    client_sendf(k, "SYNOD GROUP TRANSFER %u %u", group, node + 1);
    client_expect(k, OK);
    cluster_run(c, 3000);
    assert_int_equal(cluster_leader(c, group), node);
}

/* The first node lags, so the new history's ballot is the lower one. */
TEST(a_replica_counts_again_if_the_group_has_lost_only_an_election)
{
    for (uint32_t stops = 0; stops < 2; stops++) {
        struct cluster c;
        struct stop_verdict verdict;
        cluster_init(&c, 3, 2, 3);
        lead_on(&c, 1, 0);
        cluster_kill(&c, 0);
        cluster_copy_disk(&c, 1);
        cluster_settle(&c);
        cluster_run(&c, 1000);
        cluster_kill(&c, 1), cluster_kill(&c, 2);
        cluster_restore_disk(&c, 1);
        cluster_start(&c, 0), cluster_start(&c, 1);
        cluster_settle(&c);
        client_check(client_open(&c, 0), "SET a 1", OK);
        cluster_start(&c, 2);
        cluster_run(&c, 5000);
        assert_false(group_is_forked(group_find(c.member[2].node, 1)));
        if (!group_is_forked(replica_on(&c, 2)))
            assert_true(stop_check_cluster(c.member[0].node, &verdict));
        cluster_kill(&c, stops);
        cluster_run(&c, 5000);
        client_check(client_open(&c, 2), "INCR a", ":2\r\n");
        cluster_deinit(&c);
    }
}

/* HOLDS still believes that it leads, and remembers the end of the log that FORGETS had. */
TEST(a_paused_leader_of_the_lost_history_does_not_halt_the_majority, CI)
{
    for (int writes = 1; writes <= ORDERS; writes += ORDERS - 1) {
        struct cluster c;
        start(&c);
        write_all(&c, FORGETS, "SET old", "v", 3);
        cluster_run(&c, 1000);
        cluster_kill(&c, LAGS);
        cluster_run(&c, 2000);
        cluster_copy_disk(&c, FORGETS);
        for (int i = 0; i < 4; i++) lead_on(&c, 0, i % 2 ? HOLDS : FORGETS);
        write_all(&c, HOLDS, "SET order", "v", ORDERS);
        world_pause(c.w, HOLDS, 10'000 * MS);
        cluster_kill(&c, FORGETS);
        cluster_restore_disk(&c, FORGETS);
        cluster_start(&c, FORGETS), cluster_start(&c, LAGS);
        cluster_run(&c, 4000);
        lead_on(&c, 0, FORGETS);
        write_all(&c, LAGS, "SET new", "v", writes);
        cluster_run(&c, 12'000);
        expect_orders_kept(&c);
        client_check(client_open(&c, HOLDS), "EXISTS new0 order0", ":1\r\n");
        cluster_deinit(&c);
    }
}

/* HOLDS knows an incarnation of FORGETS that its disk has lost. */
static void lose_restarts(struct cluster *c)
{
    write_all(c, FORGETS, "SET old", "v", 3);
    cluster_run(c, 1000);
    cluster_kill(c, LAGS);
    cluster_run(c, 2000);
    cluster_copy_disk(c, FORGETS);
    for (int i = 0; i < 3; i++) {
        cluster_kill(c, FORGETS), cluster_start(c, FORGETS);
        cluster_settle(c);
    }
    write_all(c, FORGETS, "SET order", "v", ORDERS);
    cluster_run(c, 500);
    cluster_kill(c, FORGETS), cluster_kill(c, HOLDS);
    cluster_restore_disk(c, FORGETS);
    cluster_start(c, FORGETS), cluster_start(c, LAGS);
    cluster_run(c, 3000);
    write_all(c, LAGS, "SET new", "v", 3);
}

TEST(a_returning_node_does_not_stop_a_rolled_back_one_with_which_the_majority_has_gone_on, CI)
{
    for (uint32_t leader = FORGETS; leader <= LAGS; leader += LAGS - FORGETS) {
        struct cluster c;
        start(&c);
        lose_restarts(&c);
        lead_on(&c, 0, leader);
        cluster_start(&c, HOLDS);
        cluster_run(&c, 6000);
        expect_orders_kept(&c);
        cluster_kill(&c, FORGETS), cluster_start(&c, FORGETS);
        cluster_run(&c, 3000);
        for (uint32_t node = 0; node < 3; node++)
            client_check(client_open(&c, node), "EXISTS old0 new0 order0", ":2\r\n");
        cluster_deinit(&c);
    }
}

static bool reply_has(struct cluster *c, uint32_t node, const char *command, const char *words)
{
    SCOPED_BUF reply = {};
    struct client *k = client_open(c, node);
    client_sendf(k, "%s", command);
    struct bytes text = client_reply(k, &reply);
    return memmem(text.data, text.size, words, strlen(words));
}

static bool doctor_says(struct cluster *c, uint32_t node, const char *words)
{
    return reply_has(c, node, "SYNOD STATUS FINDINGS", words);
}

static bool status_says(struct cluster *c, uint32_t node, const char *words)
{
    return reply_has(c, node, "SYNOD STATUS", words);
}

REMEDY(POWER_CUT_WAIT, every_node_names_the_wait_after_a_power_cut)
{
    start(r->c);
    lose_writes(r->c, "SET order", "v");
    cluster_start(r->c, FORGETS), cluster_start(r->c, LAGS);
    remedy_await(r, 10);
    for (uint32_t node = FORGETS; node <= LAGS; node += LAGS - FORGETS) {
        assert_true(doctor_says(r->c, node, "power cut of node 1, groups wait for node 2 before"));
        assert_false(doctor_says(r->c, node, "synod recover"));
        assert_true(status_says(r->c, node, "after a power cut, elections wait"));
    }
    remedy_follow(r, "Start the absent nodes");
    cluster_start(r->c, HOLDS);
}

TEST(the_wait_after_a_power_cut_ends_for_good_once_the_node_has_run_for_that_long)
{
    struct cluster c;
    start(&c);
    lose_writes(&c, "SET order", "v");
    cluster_start(&c, FORGETS);
    cluster_run(&c, WAIT_MS - 5000);
    assert_false(doctor_says(&c, FORGETS, "power cut")); /* it lacks a majority in any case */
    cluster_run(&c, 6000);
    cluster_kill(&c, FORGETS);
    cluster_start(&c, FORGETS), cluster_start(&c, LAGS);
    cluster_run(&c, 4000);
    assert_int_not_equal(cluster_leader(&c, 0), UINT32_MAX);
    assert_false(doctor_says(&c, LAGS, "power cut") || status_says(&c, LAGS, "power cut"));
    cluster_deinit(&c);
}

/* The replica's positions are ahead of the leader's, although it lacks old writes of that leader.
 * Its own history has the lower ballots or the higher ones. It restarts, or was only paused. */
TEST(a_replica_of_a_lost_history_serves_no_read_before_it_halts, CI)
{
    for (uint32_t round = 0; round < 8; round++) {
        struct cluster c;
        bool is_paused = round & 1;
        start(&c);
        write_all(&c, FORGETS, "SET old", "v", 3);
        cluster_run(&c, 1000);
        cluster_kill(&c, LAGS);
        cluster_run(&c, 2000);
        cluster_copy_disk(&c, FORGETS);
        for (int i = 0; round & 2 && i < 4; i++) lead_on(&c, 0, i % 2 ? FORGETS : HOLDS);
        write_all(&c, FORGETS, "SET order", "v", ORDERS);
        cluster_run(&c, 500);
        is_paused ? world_pause(c.w, HOLDS, 12'000 * MS) : cluster_kill(&c, HOLDS);
        cluster_kill(&c, FORGETS);
        cluster_restore_disk(&c, FORGETS);
        cluster_start(&c, FORGETS), cluster_start(&c, LAGS);
        cluster_run(&c, 4000);
        lead_on(&c, 0, round & 4 ? FORGETS : LAGS);
        write_all(&c, LAGS, "SET new", "v", 1);
        cluster_run(&c, 3000);
        if (!is_paused) cluster_start(&c, HOLDS);
        for (int ms = 0; !group_is_forked(replica_on(&c, HOLDS)); ms++) {
            struct group *g = replica_on(&c, HOLDS);
            const struct group_peer *leader = group_peer(g, group_leader_node(g));
            bool knows_leader = leader && leader->leads && leader->applied < g->shard->applied;
            assert_true(ms < 10'000);
            assert_false(knows_leader && group_staleness(g) <= 1000 * MS);
            assert_false(knows_leader && read_index_has_follower(g));
            cluster_run(&c, 1);
        }
        cluster_deinit(&c);
    }
}

/* After its restart, the rolled-back node cannot show that a majority has gone on with it. */
TEST(doctor_names_two_histories_of_which_neither_has_a_majority, CI)
{
    struct cluster c;
    start(&c);
    lose_restarts(&c);
    cluster_run(&c, 500);
    cluster_kill(&c, FORGETS);
    cluster_start(&c, HOLDS);
    c.member[FORGETS].may_exit = true;
    for (int i = 0; i < 2; i++) cluster_start(&c, FORGETS), cluster_run(&c, 5000);
    assert_int_equal(cluster_leader(&c, 0), UINT32_MAX);
    assert_true(doctor_says(&c, FORGETS, "synod recover"));
    assert_true(doctor_says(&c, LAGS, "writes-lost") || doctor_says(&c, HOLDS, "writes-lost"));
    assert_int_equal(replica_on(&c, LAGS)->shard->keys, 3 + 3);
    assert_int_equal(replica_on(&c, HOLDS)->shard->keys, 3 + ORDERS);
    cluster_deinit(&c);
}

TEST(a_forked_replica_outlasts_a_restart_a_split_and_its_replacement, CI)
{
    struct cluster c;
    start(&c);
    fork_history(&c, 1);
    cluster_kill(&c, HOLDS);
    cluster_isolate(&c, HOLDS, true);
    cluster_start(&c, HOLDS);
    cluster_run(&c, 1000);
    expect_orders_kept(&c);
    cluster_isolate(&c, HOLDS, false);
    cluster_join(&c, 3, LAGS);
    cluster_run(&c, 3000);
    struct client *k = client_open(&c, LAGS);
    SCOPED_BUF reply = {};
    client_sendf(k, "SYNOD GROUP SPLIT 0");
    assert_int_not_equal(client_reply(k, &reply).data[0], '-');
    cluster_run(&c, 5000);
    client_sendf(k, "SYNOD NODE DRAIN %d", HOLDS + 1);
    assert_int_not_equal(client_reply(k, &reply).data[0], '-');
    cluster_run(&c, 30'000);
    assert_true(paxos_config_member(&replica_on(&c, LAGS)->config, HOLDS + 1) < 0);
    expect_orders_kept(&c);
    write_all(&c, HOLDS, "SET later", "v", 20);
    cluster_deinit(&c);
}

REMEDY(WRITES_LOST, a_node_with_lost_writes_is_reported_until_its_directory_is_replaced, CI)
{
    remedy_start(r, 3);
    fork_history(r->c, 1);
    remedy_call(r, "SYNOD STATUS");
    assert_non_null(strstr((const char *)r->reply.data, "degraded"));
    assert_null(strstr((const char *)r->reply.data, "being copied"));
    r->at = HOLDS;
    remedy_await(r, 30);
    remedy_follow(r, "start the node with an empty one");
    cluster_kill(r->c, HOLDS);
    cluster_wipe(r->c, HOLDS);
    cluster_start(r->c, HOLDS);
}

/* ---- the other replicas ---- */

static void change_groups(struct cluster *c, const char *how, uint32_t group)
{
    SCOPED_BUF reply = {};
    struct client *k = client_open(c, LAGS);
    client_sendf(k, "SYNOD GROUP %s %u", how, group);
    assert_int_not_equal(client_reply(k, &reply).data[0], '-');
}

static void split(struct cluster *c, uint32_t group)
{
    change_groups(c, "SPLIT", group);
    cluster_run(c, 3000);
    assert_int_not_equal(cluster_leader(c, group + 1), UINT32_MAX);
}

/* A group with a witness keeps its log for all members, even if that fills the disks. */
TEST(no_log_is_kept_for_a_forked_replica_or_for_its_part_of_a_split, CI)
{
    struct cluster c;
    start(&c);
    fork_history(&c, 1);
    split(&c, 0);
    write_all(&c, HOLDS, "SET later", "v", 20);
    cluster_run(&c, 2000);
    for (uint32_t id = 0; id < 2; id++) {
        struct group *g = group_find(c.member[LAGS].node, id);
        assert_true(group_all_durable(g, true) > 0);
    }
    struct client *k = client_open(&c, HOLDS);
    client_check(k, "DBSIZE", ":24\r\n");
    client_check(k, "MSET a 1 b 2", OK);
    client_check(k, "FLUSHALL", OK);
    client_check(k, "DBSIZE", ":0\r\n");
    expect_orders_kept(&c);
    cluster_deinit(&c);
}

/* The seal would stop the group until a timeout, because the forked member cannot confirm it. */
TEST(a_group_with_a_forked_member_is_not_sealed_for_a_merge, CI)
{
    struct cluster c;
    start(&c);
    fork_history(&c, 1);
    split(&c, 0);
    split(&c, 1);
    change_groups(&c, "MERGE", 1);
    const struct group *right = group_find(c.member[LAGS].node, 2);
    for (int i = 0; i < 30; i++) {
        cluster_run(&c, 100);
        assert_false(right->shard->sealed);
    }
    assert_false(right->row.merging);
    cluster_deinit(&c);
}

TEST(a_group_that_shrinks_does_not_depend_on_its_forked_replica, CI)
{
    for (uint32_t leaves = FORGETS; leaves <= LAGS; leaves += LAGS - FORGETS) {
        struct cluster c;
        SCOPED_BUF reply = {};
        start(&c);
        fork_history(&c, 1);
        struct client *k = client_open(&c, HOLDS);
        client_check(k, "SYNOD SET replicas 2 FORCE", OK);
        client_sendf(k, "SYNOD NODE DRAIN %u", leaves + 1);
        (void)client_reply(k, &reply);
        cluster_run(&c, 10'000);
        client_check(k, "SET fresh 1", OK);
        cluster_deinit(&c);
    }
}

static void expect_voter(struct cluster *c, uint32_t group, uint32_t node, bool is_voter)
{
    const struct group *g = group_find(c->member[cluster_leader(c, group)].node, group);
    assert_int_equal(paxos_config_member(&g->config, (uint16_t)(node + 1)) >= 0, is_voter);
}

TEST(no_healthy_replica_moves_for_balance_beside_a_forked_one, CI)
{
    struct cluster c;
    start(&c);
    fork_history(&c, 1);
    for (uint32_t id = 0; id < 3; id++) split(&c, id);
    cluster_join(&c, SPARE, LAGS);
    cluster_run(&c, 40'000);
    for (uint32_t id = 0; id < 4; id++) {
        expect_voter(&c, id, FORGETS, true), expect_voter(&c, id, LAGS, true);
        assert_int_equal(group_find(c.member[LAGS].node, id)->row.target_count, 0);
    }
    cluster_deinit(&c);
}

TEST(a_group_with_too_many_voters_gives_up_the_forked_one, CI)
{
    struct cluster c;
    start(&c);
    fork_history(&c, 1);
    for (uint32_t id = 0; id < 2; id++) split(&c, id);
    client_check(client_open(&c, LAGS), "SYNOD SET replicas 2 FORCE", OK);
    cluster_run(&c, 20'000);
    for (uint32_t id = 0; id < 3; id++)
        for (uint32_t node = 0; node < 3; node++) expect_voter(&c, id, node, node != HOLDS);
    expect_orders_kept(&c);
    cluster_deinit(&c);
}

/* Leaves a follower as a voter without a replica, as if the creation of that replica hung. The
 * others miss its report of the drop. */
static uint32_t empty_a_voter(struct cluster *c)
{
    uint32_t node = cluster_other(c, 0);
    struct group *g = replica_on(c, node);
    cluster_isolate(c, node, true);
    cluster_run(c, 2500);
    world_enter(c->w, node);
    replica_drop(g);
    world_leave(c->w, node);
    cluster_run(c, 500);
    assert_null(g->px);
    g->lifecycle.tombstone = 0;
    g->lifecycle.pending = true;
    cluster_isolate(c, node, false);
    cluster_run(c, 10'000);
    return node;
}

TEST(a_group_that_shrinks_does_not_depend_on_a_voter_without_a_replica, CI)
{
    struct cluster c;
    SCOPED_BUF reply = {};
    start(&c);
    cluster_run(&c, 3000);
    uint32_t empty = empty_a_voter(&c), leader = cluster_leader(&c, 0), other = 3 - empty - leader;
    struct client *k = client_open(&c, leader);
    client_check(k, "SYNOD SET moves-max 0", OK);
    client_check(k, "SYNOD SET replicas 2 FORCE", OK);
    client_sendf(k, "SYNOD NODE DRAIN %u", other + 1);
    assert_int_not_equal(client_reply(k, &reply).data[0], '-');
    client_check(k, "SYNOD SET moves-max 2", OK);
    cluster_run(&c, 10'000);
    client_check(k, "SET fresh 1", OK);
    expect_voter(&c, 0, other, true);
    cluster_deinit(&c);
}

/* SPARE has no replica of the group either, and is no member. */
TEST(every_node_reports_a_voter_without_a_replica, CI)
{
    struct cluster c;
    char detail[64];
    start(&c);
    cluster_join(&c, SPARE, LAGS);
    cluster_run(&c, 3000);
    uint32_t empty = empty_a_voter(&c);
    (void)snprintf(detail, sizeof detail, "voters on node %u have no usable replica", empty + 1);
    for (uint32_t node = 0; node <= SPARE; node++) {
        assert_true(doctor_says(&c, node, "no-spare") && doctor_says(&c, node, detail));
        assert_true(status_says(&c, node, "degraded") && status_says(&c, node, "has no replica"));
    }
    assert_true(doctor_says(&c, empty, "rebuilding"));
    struct group *g = replica_on(&c, empty);
    g->lifecycle.pending = false;
    g->lifecycle.tombstone = group_replica_on(g, (uint16_t)(empty + 1));
    cluster_run(&c, 20'000);
    for (uint32_t node = 0; node <= SPARE; node++)
        assert_false(doctor_says(&c, node, "no-spare") || status_says(&c, node, "degraded"));
    cluster_deinit(&c);
}

/* The lost history has more epochs than the group's, or fewer. */
TEST(the_cluster_map_of_a_lost_history_does_not_hide_later_changes, CI)
{
    for (int later = 0; later <= 2 * ORDERS; later += 2 * ORDERS) {
        struct cluster c;
        start(&c);
        lose_writes(&c, "ACL SETUSER lost", "on nopass");
        go_on_without_holder(&c);
        write_all(&c, LAGS, "ACL SETUSER early", "on nopass", later > 0);
        write_all(&c, LAGS, "CONFIG SET slowlog-max-len 1", "", later);
        cluster_start(&c, HOLDS);
        cluster_run(&c, 3000);
        assert_true(group_is_forked(replica_on(&c, HOLDS)));
        if (later) client_check(client_open(&c, HOLDS), "AUTH early0 any", OK);
        write_all(&c, LAGS, "ACL SETUSER new", "on nopass", 1);
        for (uint32_t node = 0; node < 3; node++) {
            client_check(client_open(&c, node), "AUTH new0 any", OK);
            assert_int_equal(node_row(c.member[node].node, LAGS + 1)->state, RING_NODE_SERVING);
        }
        cluster_deinit(&c);
    }
}

static void load_function(struct cluster *c, uint32_t node, int result)
{
    struct client *k = client_open(c, node);
    client_sendf(k,
                 "FUNCTION LOAD REPLACE \"#!lua name=l\\nredis.register_function('f',function() "
                 "return %d end)\"",
                 result);
    client_expect(k, "$1\r\nl\r\n");
}

/* Both histories change the library once, so they have the same counts and versions. */
TEST(a_paused_node_does_not_keep_the_functions_of_a_lost_history, CI)
{
    struct cluster c;
    start(&c);
    cluster_run(&c, 1000);
    cluster_kill(&c, LAGS);
    cluster_run(&c, 2000);
    cluster_copy_disk(&c, FORGETS);
    load_function(&c, HOLDS, 1);
    client_check(client_open(&c, HOLDS), "FCALL f 0", ":1\r\n");
    cluster_run(&c, 500);
    world_pause(c.w, HOLDS, 10'000 * MS);
    cluster_kill(&c, FORGETS);
    cluster_restore_disk(&c, FORGETS);
    cluster_start(&c, FORGETS), cluster_start(&c, LAGS);
    cluster_run(&c, 4000);
    load_function(&c, LAGS, 2);
    cluster_run(&c, 12'000);
    assert_true(group_is_forked(replica_on(&c, HOLDS)));
    client_check(client_open(&c, HOLDS), "FCALL f 0", ":2\r\n");
    cluster_deinit(&c);
}

/* The forked node has a group that exists nowhere else, and the others may have reused its id. */
TEST(all_slots_are_served_although_a_split_was_lost, CI)
{
    for (uint32_t round = 0; round < 4; round++) {
        bool reuses_id = round % 2;
        struct cluster c;
        start(&c);
        split(&c, 0), split(&c, 1);
        cluster_kill(&c, LAGS);
        cluster_run(&c, 2000);
        cluster_copy_disk(&c, FORGETS);
        struct client *k = client_open(&c, FORGETS);
        client_sendf(k, "SYNOD GROUP SPLIT %u", round / 2);
        client_expect(k, ":3\r\n");
        cluster_run(&c, 5000);
        write_all(&c, FORGETS, "SET order", "v", ORDERS);
        cut_power(&c, FORGETS), cut_power(&c, HOLDS);
        cluster_restore_disk(&c, FORGETS);
        go_on_without_holder(&c);
        write_all(&c, LAGS, "SET new", "v", ORDERS);
        if (reuses_id) split(&c, 2);
        cluster_start(&c, HOLDS);
        cluster_run(&c, 10'000);
        const struct group *lost = group_find(c.member[HOLDS].node, 3);
        assert_true(lost->shard->keys > 0);
        assert_int_equal(group_is_forked(lost), reuses_id);
        for (uint32_t node = 0; node < 3; node++) {
            write_all(&c, node, "SET new", "w", ORDERS);
            client_check(client_open(&c, node), "DBSIZE", ":40\r\n");
        }
        client_check(client_open(&c, LAGS), "SYNOD GROUP SPLIT 1", ":4\r\n");
        cluster_deinit(&c);
    }
}

/* ---- a fourth node ---- */

/* Loses `command` and the orders. LAGS and FORGETS then make `writes` writes. */
static void lose_change(struct cluster *c, const char *command, uint32_t leader, int writes)
{
    SCOPED_BUF reply = {};
    start(c);
    cluster_join(c, SPARE, LAGS);
    cluster_run(c, 3000);
    if (strstr(command, "SPLIT")) client_check(client_open(c, LAGS), "SYNOD SET moves-max 0", OK);
    write_all(c, FORGETS, "SET old", "v", 3);
    cluster_run(c, 1000);
    cluster_kill(c, LAGS);
    cluster_run(c, 2000);
    cluster_copy_disk(c, FORGETS);
    struct client *k = client_open(c, FORGETS);
    client_sendf(k, "%s", command);
    assert_int_not_equal(client_reply(k, &reply).data[0], '-');
    cluster_run(c, 5000);
    write_all(c, FORGETS, "SET order", "v", ORDERS);
    cluster_run(c, 500);
    cluster_kill(c, FORGETS), cluster_kill(c, HOLDS), cluster_kill(c, SPARE);
    cluster_restore_disk(c, FORGETS);
    cluster_start(c, FORGETS), cluster_start(c, LAGS);
    cluster_run(c, 3000);
    for (int i = 0; cluster_leader(c, 0) != leader; i++) {
        assert_true(i < 20);
        group_hand_over(replica_on(c, FORGETS + LAGS - leader), (uint16_t)(leader + 1));
        cluster_run(c, 100);
    }
    write_all(c, LAGS, "SET new", "v", writes);
}

static void expect_writes(struct cluster *c, uint32_t node, int writes)
{
    char size[16];
    (void)snprintf(size, sizeof size, ":%d\r\n", 3 + writes);
    write_all(c, node, "SET new", "w", writes);
    client_check(client_open(c, node), "DBSIZE", size);
}

/* HOLDS returns after SPARE, with it, or once the two have served as a majority of their own. */
TEST(the_majority_keeps_its_replicas_although_the_lost_history_has_moved_one, CI)
{
    enum { AFTER, TOGETHER, APART, WAYS };
    for (uint32_t round = 0; round < 4 * WAYS; round++) {
        struct cluster c;
        uint32_t way = round / 4;
        int writes = round & 1 ? 3 * ORDERS : 1;
        lose_change(&c, "SYNOD GROUP MOVE 0 3 4", round & 2 ? LAGS : FORGETS, writes);
        cluster_isolate(&c, FORGETS, way == APART), cluster_isolate(&c, LAGS, way == APART);
        world_block(c.w, FORGETS, LAGS, false), world_block(c.w, LAGS, FORGETS, false);
        cluster_start(&c, SPARE);
        if (way != AFTER) cluster_start(&c, HOLDS);
        cluster_run(&c, 5000);
        if (way == APART) write_all(&c, HOLDS, "SET order", "w", ORDERS);
        cluster_isolate(&c, FORGETS, false), cluster_isolate(&c, LAGS, false);
        cluster_run(&c, 8000);
        assert_true(group_is_forked(replica_on(&c, SPARE)));
        assert_int_equal(replica_on(&c, SPARE)->shard->keys, 3 + ORDERS);
        if (way == AFTER) cluster_start(&c, HOLDS);
        cluster_run(&c, 4000);
        expect_orders_kept(&c);
        for (uint32_t node = 0; node <= SPARE; node++) {
            expect_writes(&c, node, writes);
            assert_true(paxos_config_member(&replica_on(&c, node)->row.config, LAGS + 1) >= 0);
        }
        cluster_deinit(&c);
    }
}

TEST(a_voter_that_has_dropped_its_replica_in_the_lost_history_is_replaced, CI)
{
    for (uint32_t round = 0; round < 8; round++) {
        struct cluster c;
        lose_change(&c, "SYNOD GROUP MOVE 0 2 4", round & 1 ? LAGS : FORGETS, 5);
        cluster_start(&c, HOLDS);
        cluster_run(&c, round / 2 * 3000); /* its new replica may get the id that SPARE has */
        cluster_start(&c, SPARE);
        cluster_run(&c, 15'000);
        assert_true(group_is_forked(replica_on(&c, SPARE)));
        assert_int_equal(replica_on(&c, SPARE)->shard->keys, 3 + ORDERS);
        cluster_kill(&c, FORGETS);
        cluster_run(&c, 2000);
        expect_writes(&c, LAGS, 5);
        cluster_deinit(&c);
    }
}

/* The lost history serves first, so either one may continue. */
TEST(both_histories_outlast_a_lost_move_and_a_restart_of_all_nodes, CI)
{
    for (uint32_t round = 0; round < 8; round++) {
        struct cluster c;
        int writes = round & 1 ? 3 * ORDERS : 1, old_copies = 0, new_copies = 0, forked = 0;
        lose_change(&c, "SYNOD GROUP MOVE 0 3 4", round & 2 ? LAGS : FORGETS, writes);
        cluster_run(&c, 500);
        cluster_kill(&c, FORGETS), cluster_kill(&c, LAGS);
        cluster_start(&c, HOLDS), cluster_start(&c, SPARE);
        cluster_run(&c, round & 4 ? 3000 : 0);
        cluster_start(&c, FORGETS), cluster_start(&c, LAGS);
        cluster_run(&c, 10'000);
        for (uint32_t node = 0; node <= SPARE; node++) {
            const struct group *g = replica_on(&c, node);
            old_copies += g->shard && g->shard->keys == 3 + ORDERS;
            new_copies += g->shard && g->shard->keys == 3 + writes;
            forked += group_is_forked(g);
        }
        assert_true(old_copies && new_copies && forked);
        cluster_deinit(&c);
    }
}

/* The transfers make the parent's row newer than in the lost map, and then the whole map. */
TEST(a_lost_split_leaves_the_map_although_a_node_without_a_replica_brings_it, CI)
{
    for (int transfers = 0; transfers <= 6; transfers++) {
        struct cluster c;
        lose_change(&c, "SYNOD GROUP SPLIT 0", LAGS, ORDERS);
        for (int i = 0; i < transfers; i++) lead_on(&c, 0, i % 2 ? LAGS : FORGETS);
        for (uint32_t node = SPARE;; node = HOLDS) {
            cluster_start(&c, node);
            cluster_run(&c, 5000);
            expect_writes(&c, node, ORDERS), expect_writes(&c, LAGS, ORDERS);
            const struct group *child = group_find(c.member[node].node, 1);
            assert_int_not_equal(child->row.state, RING_GROUP_SERVING);
            if (node == HOLDS) break;
        }
        cluster_deinit(&c);
    }
}
