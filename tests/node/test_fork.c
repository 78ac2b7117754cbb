/* A disk that loses its last writes in a power cut (docs/internals/paxos.md, P22 and P23). */
#include "remedy.h"

#include "base/array.h"
#include "node/groups/groups.h"
#include "node/replica/fork.h"

#define OK "+OK\r\n"

enum { FORGETS, HOLDS, LAGS };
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
