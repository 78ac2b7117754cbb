/* The SENTINEL commands and events: which node is named as the master, and when that changes. */
#include "cluster.h"
#include "ring/ring.h"

#include <stdio.h>

#define NOBODY UINT32_MAX
#define SWITCH "+switch-master"

static bool matches(struct bytes text, const char *pattern)
{
    return bytes_glob(bytes_str(pattern), text, false);
}

static void expect_reply(struct client *k, const char *line, const char *pattern)
{
    struct buf storage = {0};
    client_sendf(k, "%s", line);
    struct bytes reply = client_reply(k, &storage);
    if (!matches(reply, pattern)) fail_msg("%s: %.*s", line, (int)reply.size, reply.data);
    buf_deinit(&storage);
}

static void expect_at(struct cluster *c, uint32_t node, const char *line, const char *pattern)
{
    struct client *k = client_open(c, node);
    expect_reply(k, line, pattern);
    client_close(k);
}

struct text {
    char s[120];
};

/* Returns the node's client address with `separator` between its host and its port. */
static struct text address(const struct cluster *c, uint32_t node, const char *separator)
{
    struct text t;
    const char *listen = c->member[node].listen, *colon = strrchr(listen, ':');
    snprintf(t.s, sizeof t.s, "%.*s%s%s", (int)(colon - listen), listen, separator, colon + 1);
    return t;
}

/* Returns the node that the sentinel at the other end of `k` names, or NOBODY. */
static uint32_t named(struct client *k)
{
    struct buf storage = {0};
    uint32_t master = NOBODY;
    char pattern[160];
    client_sendf(k, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster");
    struct bytes reply = client_reply(k, &storage);
    for (uint32_t i = 0; i < k->cluster->nodes; i++) {
        snprintf(pattern, sizeof pattern, "\\*2\r\n$*\r\n%s\r\n",
                 address(k->cluster, i, "\r\n$?\r\n").s);
        if (matches(reply, pattern)) master = i;
    }
    assert_true(master != NOBODY || bytes_equal(reply, BYTES("*-1\r\n")));
    buf_deinit(&storage);
    return master;
}

/* Returns the master, which all running nodes except `excluded` must agree on. */
static uint32_t agreed(struct cluster *c, uint32_t excluded)
{
    uint32_t master = NOBODY;
    for (uint32_t i = 0; i < c->nodes; i++) {
        if (!c->member[i].node || i == excluded) continue;
        struct client *k = client_open(c, i);
        uint32_t answer = named(k);
        client_close(k);
        assert_true(answer != NOBODY && (master == NOBODY || answer == master));
        master = answer;
    }
    return master;
}

static struct client *subscriber(struct cluster *c, uint32_t node, const char *line)
{
    struct client *k = client_open(c, node);
    expect_reply(k, line, "*subscribe*");
    return k;
}

static int occurrences(const struct client *k, const char *text)
{
    int count = 0;
    for (size_t i = 0, size = strlen(text); i + size <= k->got.size; i++)
        count += memcmp(k->got.data + i, text, size) == 0;
    return count;
}

static int switches(const struct client *k, uint32_t from, uint32_t to)
{
    char text[280];
    snprintf(text, sizeof text, "\r\nmymaster %s %s\r\n", address(k->cluster, from, " ").s,
             address(k->cluster, to, " ").s);
    return occurrences(k, text);
}

static void expect_changes(struct cluster *c, uint32_t node, int count)
{
    char pattern[64];
    snprintf(pattern, sizeof pattern, "*config-epoch\r\n$1\r\n%d\r\n*", count);
    expect_at(c, node, "SENTINEL MASTER mymaster", pattern);
}

static void start(struct cluster *c, uint32_t groups)
{
    cluster_init(c, 3, groups, 3);
    cluster_run(c, 1000);
}

static void make_leader(struct cluster *c, uint32_t node)
{
    char line[40];
    snprintf(line, sizeof line, "SYNOD GROUP TRANSFER 0 %u", node + 1);
    expect_at(c, 0, line, "+OK\r\n");
    for (int i = 0; cluster_leader(c, 0) != node; i++) {
        assert_true(i < 100);
        cluster_run(c, 100);
    }
}

TEST(every_node_describes_the_cluster_in_both_protocols)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    assert_int_equal(agreed(&c, NOBODY), 0);
    struct client *k = client_open(&c, 1);
    expect_reply(k, "SENTINEL MASTERS", "*num-slaves\r\n$1\r\n0\r\n*");
    expect_reply(k, "SENTINEL SLAVES mymaster", "\\*0\r\n");
    expect_reply(k, "CONFIG SET sentinel-replica-role yes", "+OK\r\n");
    expect_reply(k, "SENTINEL MASTERS",
                 "\\*1\r\n\\*22\r\n*mymaster*\r\nmaster\r\n*num-slaves\r\n$1\r\n2\r\n*num-other-"
                 "sentinels\r\n$1\r\n2\r\n*");
    expect_reply(k, "SENTINEL SLAVES mymaster", "\\*2\r\n\\*22\r\n*flags\r\n$5\r\nslave\r\n*");
    expect_reply(k, "SENTINEL CKQUORUM mymaster", "+OK 3 usable*");
    expect_reply(k, "SENTINEL MYID", "$40\r\n*");
    expect_reply(k, "SENTINEL RESET my*", ":1\r\n");
    expect_reply(k, "SENTINEL GET-MASTER-ADDR-BY-NAME other", "\\*-1\r\n");
    expect_reply(k, "SENTINEL REPLICAS other", "-ERR No such master with that name\r\n");
    expect_reply(k, "SENTINEL MONITOR other 127.0.0.1 6379 2", "-ERR*sentinel-master-names*");
    expect_reply(k, "PUBLISH " SWITCH " text", "-ERR only the server*");
    expect_reply(k, "HELLO 3", "%*");
    expect_reply(k, "SENTINEL MASTER mymaster", "%11\r\n*");
    expect_reply(k, "SENTINEL SENTINELS mymaster", "\\*2\r\n%6\r\n*flags\r\n$8\r\nsentinel\r\n*");
    expect_reply(k, "SENTINEL GET-MASTER-ADDR-BY-NAME other", "_\r\n");

    expect_reply(k, "CONFIG SET sentinel-master-names \"jobs  cache\"", "+OK\r\n");
    expect_at(&c, 2, "SENTINEL MASTERS", "\\*2\r\n*\r\njobs\r\n*\r\ncache\r\n*");
    expect_at(&c, 2, "SENTINEL MASTER mymaster", "-ERR No such master*");
    cluster_deinit(&c);
}

TEST(a_dead_master_is_replaced_once_and_does_not_get_its_role_back)
{
    for (uint32_t groups = 1; groups <= 16; groups += 15) {
        struct cluster c;
        start(&c, groups);
        struct client *exact = subscriber(&c, 1, "SUBSCRIBE " SWITCH);
        struct client *unaware = subscriber(&c, 1, "PSUBSCRIBE *");
        struct client *all = subscriber(&c, 2, "PSUBSCRIBE *");
        expect_changes(&c, 2, 0); /* only node 2 is known to serve as a sentinel */
        cluster_kill(&c, 0);
        cluster_run(&c, 2500);
        assert_int_equal(unaware->got.size, 0);
        uint32_t master = agreed(&c, NOBODY);
        assert_int_not_equal(master, 0);
        if (groups == 1) assert_int_equal(master, cluster_leader(&c, 0));
        assert_int_equal(occurrences(all, "\r\n+sdown\r\n"), 2); /* as a master and as a sentinel */
        assert_int_equal(occurrences(all, "\r\n+slave\r\n"), 2);
        expect_at(&c, 1, "CONFIG SET sentinel-replica-role yes", "+OK\r\n");
        expect_at(&c, 1, "SENTINEL REPLICAS mymaster", "*s_down,slave,disconnected*");

        cluster_start(&c, 0);
        cluster_run(&c, 4000);
        assert_int_equal(agreed(&c, NOBODY), master);
        assert_int_equal(occurrences(all, "\r\n-sdown\r\n"), 2);
        assert_int_equal(occurrences(exact, SWITCH), 1);
        assert_true(switches(exact, 0, master) == 1 && switches(all, 0, master) == 1);

        for (uint32_t i = 0; i < 3; i++) cluster_kill(&c, i);
        for (uint32_t i = 0; i < 3; i++) cluster_start(&c, i);
        cluster_settle(&c);
        cluster_run(&c, 1500);
        assert_int_equal(agreed(&c, NOBODY), master);
        cluster_deinit(&c);
    }
}

TEST(with_one_group_the_master_follows_the_leader_and_a_failover_takes_the_leader_along)
{
    struct cluster c;
    start(&c, 1);
    make_leader(&c, 2);
    cluster_run(&c, 9000);
    assert_int_equal(agreed(&c, NOBODY), 0);
    cluster_run(&c, 2000);
    assert_int_equal(agreed(&c, NOBODY), 2);
    expect_at(&c, 0, "SENTINEL FAILOVER mymaster", "+OK\r\n");
    cluster_run(&c, 15000);
    assert_int_not_equal(cluster_leader(&c, 0), 2);
    assert_int_equal(agreed(&c, NOBODY), cluster_leader(&c, 0));
    expect_changes(&c, 0, 2);
    cluster_deinit(&c);
}

/* The paused and the isolated leader both lose contact with a healthy master. */
TEST(faults_of_other_nodes_and_short_stalls_of_the_master_change_nothing)
{
    struct cluster c;
    start(&c, 1);
    world_pause(c.w, 0, 900 * 1000000ull);
    cluster_run(&c, 2000);
    expect_changes(&c, 1, 0);
    for (int fault = 0; fault < 3; fault++) {
        uint32_t victim = 1 + (uint32_t)fault % 2;
        make_leader(&c, victim);
        struct client *k = client_open(&c, 3 - victim);
        if (fault == 0) world_pause(c.w, victim, 2500 * 1000000ull);
        if (fault == 1) cluster_isolate(&c, victim, true);
        if (fault == 2) cluster_kill(&c, victim);
        for (int i = 0; i < 50; i++) {
            if (i == 25) cluster_isolate(&c, victim, false);
            cluster_run(&c, 100);
            assert_int_equal(named(k), 0);
        }
    }
    expect_changes(&c, 0, 0);
    cluster_deinit(&c);
}

TEST(a_leader_that_is_paused_while_it_suspects_the_master_does_not_replace_it)
{
    struct cluster c;
    start(&c, 1);
    make_leader(&c, 1);
    world_pause(c.w, 0, 800 * 1000000ull);
    cluster_run(&c, 700);
    cluster_isolate(&c, 1, true); /* after the pause, its timers run before any message arrives */
    world_pause(c.w, 1, 2000 * 1000000ull);
    cluster_run(&c, 2100);
    cluster_isolate(&c, 1, false);
    cluster_run(&c, 3000);
    expect_changes(&c, 2, 0);
    cluster_deinit(&c);
}

TEST(an_isolated_master_names_no_master_and_later_accepts_its_successor)
{
    struct cluster c;
    start(&c, 1);
    struct client *k = client_open(&c, 0), *events = subscriber(&c, 0, "SUBSCRIBE " SWITCH);
    cluster_isolate(&c, 0, true);
    cluster_run(&c, 3000);
    uint32_t master = agreed(&c, 0);
    assert_true(master != 0 && named(k) == NOBODY);
    expect_reply(k, "SENTINEL MASTERS", "*s_down,master,disconnected*");
    expect_reply(k, "SENTINEL MASTER mymaster", "-NOQUORUM *");
    expect_reply(k, "SENTINEL CKQUORUM mymaster", "-NOQUORUM 1 usable*");
    expect_reply(k, "SENTINEL FAILOVER mymaster", "-NOGOODSLAVE *");
    cluster_isolate(&c, 0, false);
    cluster_run(&c, 3000);
    assert_int_equal(agreed(&c, NOBODY), master);
    expect_changes(&c, 0, 1);
    assert_null(events->conn); /* it may have missed messages */
    cluster_deinit(&c);
}

TEST(a_partial_partition_moves_the_master_to_the_node_that_reaches_all_others)
{
    struct cluster c;
    start(&c, 1);
    make_leader(&c, 1);
    world_block(c.w, 0, 1, true), world_block(c.w, 1, 0, true);
    cluster_run(&c, 6000);
    assert_int_equal(agreed(&c, NOBODY), 2);
    expect_changes(&c, 2, 1);
    cluster_deinit(&c);
}

TEST(a_draining_master_is_replaced_and_keeps_serving_its_clients)
{
    struct cluster c;
    start(&c, 1);
    struct client *events = subscriber(&c, 1, "PSUBSCRIBE +s*"), *k = client_open(&c, 0);
    cluster_join(&c, 3, 0);
    cluster_run(&c, 1500);
    assert_true(occurrences(events, "\r\n+slave\r\n") == 1 &&
                occurrences(events, "\r\n+sentinel\r\n") == 1);
    client_check(k, "SYNOD NODE DRAIN 1", "+OK\r\n");
    cluster_run(&c, 300);
    uint32_t master = agreed(&c, NOBODY);
    assert_int_equal(switches(events, 0, master), 1);
    client_check(k, "INCR a", ":1\r\n");
    client_check(k, "SYNOD NODE UNDRAIN 1", "+OK\r\n");
    cluster_run(&c, 2000);
    assert_int_equal(agreed(&c, NOBODY), master);
    cluster_deinit(&c);
}

TEST(a_stopping_master_is_replaced_before_it_closes_its_connections)
{
    struct cluster c;
    start(&c, 1);
    struct client *events = subscriber(&c, 0, "SUBSCRIBE " SWITCH);
    for (int ms = 0; events->conn; ms++) {
        assert_true(ms < 1000);
        world_enter(c.w, 0);
        (void)node_stop(c.member[0].node);
        world_leave(c.w, 0);
        cluster_run(&c, 1);
    }
    assert_int_equal(switches(events, 0, agreed(&c, 0)), 1);
    cluster_deinit(&c);
}

TEST(a_witness_is_a_sentinel_but_never_the_master)
{
    struct cluster c;
    cluster_init(&c, 2, 1, 0);
    cluster_join_witness(&c, 2, 0);
    cluster_run(&c, 4000);
    expect_at(&c, 0, "CONFIG SET sentinel-replica-role yes", "+OK\r\n");
    expect_at(&c, 0, "SENTINEL REPLICAS mymaster", "\\*1\r\n*");
    expect_at(&c, 0, "SENTINEL SENTINELS mymaster", "\\*2\r\n*");
    cluster_kill(&c, 0);
    cluster_run(&c, 3000);
    assert_int_equal(agreed(&c, NOBODY), 1);
    expect_at(&c, 2, "SENTINEL FAILOVER mymaster", "-NOGOODSLAVE *");
    cluster_deinit(&c);
}

TEST(failover_needs_administrative_rights_and_concurrent_ones_switch_once)
{
    struct cluster c;
    start(&c, 1);
    struct client *app = client_open(&c, 1), *a = client_open(&c, 1), *b = client_open(&c, 2);
    client_check(a, "ACL SETUSER app on >secret ~* &* +@all -@dangerous", "+OK\r\n");
    client_check(app, "AUTH app secret", "+OK\r\n");
    expect_reply(app, "SENTINEL FAILOVER mymaster", "-NOPERM *");
    assert_int_equal(named(app), 0);
    client_sendf(a, "SENTINEL FAILOVER mymaster"), client_sendf(b, "SENTINEL FAILOVER mymaster");
    client_expect(a, "+OK\r\n"), client_expect(b, "+OK\r\n");
    assert_int_not_equal(agreed(&c, NOBODY), 0);
    expect_changes(&c, 0, 1);
    client_check(a, "CONFIG SET requirepass secret", "+OK\r\n");
    expect_at(&c, 0, "SENTINEL MASTERS", "-NOAUTH *sentinel password*");
    cluster_deinit(&c);
}

TEST(on_request_a_former_master_closes_its_clients_after_their_last_reply)
{
    struct cluster c;
    start(&c, 1);
    struct client *admin = client_open(&c, 0), *busy = client_open(&c, 0),
                  *waits = client_open(&c, 0);
    client_check(admin, "CONFIG SET sentinel-close-clients yes", "+OK\r\n");
    client_sendf(waits, "BLPOP q 0");
    client_sendf(admin, "SENTINEL FAILOVER mymaster");
    int grace_ms = 0; /* the consumer is closed first */
    for (int i = 0; busy->conn; i++, grace_ms += !waits->conn) {
        assert_true(i < 1000);
        client_sendf(busy, "INCR a");
        cluster_run(&c, 1);
    }
    client_expect(admin, "+OK\r\n");
    assert_true(admin->conn && grace_ms >= 200);
    uint32_t master = named(admin);
    char next[16];
    snprintf(next, sizeof next, ":%d\r\n", occurrences(busy, ":") + 1);
    struct client *k = client_open(&c, master), *elsewhere = client_open(&c, 3 - master);
    client_check(k, "INCR a", next);
    cluster_isolate(&c, master, true);
    cluster_run(&c, 3000);
    assert_true(!k->conn && elsewhere->conn);
    cluster_deinit(&c);
}

TEST(on_request_the_other_nodes_report_the_role_of_a_replica_and_still_accept_writes)
{
    struct cluster c;
    start(&c, 1);
    char pattern[200];
    expect_at(&c, 1, "ROLE", "*master*");
    expect_at(&c, 0, "CONFIG SET sentinel-replica-role yes", "+OK\r\n");
    expect_at(&c, 0, "ROLE", "*master*");
    expect_at(&c, 0, "SENTINEL FAILOVER mymaster", "+OK\r\n");
    uint32_t master = agreed(&c, NOBODY);
    expect_at(&c, master, "INFO replication", "*role:master\r\nconnected_slaves*");
    snprintf(pattern, sizeof pattern, "*role:slave\r\nmaster_host:%s\r\nmaster_link_status:up*",
             address(&c, master, "\r\nmaster_port:").s);
    expect_at(&c, 0, "INFO replication", pattern);
    snprintf(pattern, sizeof pattern, "\\*5\r\n$5\r\nslave*%s\r\n$9\r\nconnected*",
             address(&c, master, "\r\n:").s);
    expect_at(&c, 0, "ROLE", pattern);
    expect_at(&c, 0, "HELLO 3", "*role\r\n$7\r\nreplica*");
    expect_at(&c, 0, "INCR a", ":1\r\n");
    cluster_deinit(&c);
}
