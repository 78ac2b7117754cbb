/* During an outage every surviving node reports the same unavailable groups, and its log is enough
 * to reconstruct the events. */
#include "cluster.h"
#include "ring/ring.h"

#include <jansson.h>

/* From node/frontend/frontend.h, whose struct client clashes with that of the harness. */
uint32_t cluster_leaderless_groups(struct node *n);
bool cluster_has_any_leader(struct node *n);

#define GROUPS 16

static struct buf logs[CLUSTER_MAX]; /* lines "LEVEL message" */
static struct client *clients[CLUSTER_MAX];

static void keep_line(void *ctx, enum log_level level, const char *line)
{
    static const char *const names[] = {"DEBUG", "INFO", "WARN", "ERROR"};
    const struct member *m = ctx;
    buf_printf(&logs[m->host], "%s %s\n", names[level], line);
}

/* Returns how often the text occurs in the node's log. Nodes are counted from 0 here, and from 1 in
 * the text. */
__attribute__((format(printf, 2, 3))) static int logged(uint32_t node, const char *format, ...)
{
    char text[200];
    int count = 0;
    va_list args;
    va_start(args, format);
    size_t size = (size_t)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    for (size_t at = 0; at + size <= logs[node].size; at++)
        count += memcmp(logs[node].data + at, text, size) == 0;
    return count;
}

static void clear_logs(void)
{
    for (uint32_t i = 0; i < CLUSTER_MAX; i++) buf_deinit(&logs[i]);
}

/* Starts a cluster, waits until it is stable, and clears the logs. */
static void begin(struct cluster *c, uint32_t nodes, uint32_t groups)
{
    cluster_init(c, nodes, groups, 3);
    for (uint32_t i = 0; i < nodes; i++) cluster_kill(c, i);
    for (uint32_t i = 0; i < nodes; i++) {
        c->member[i].config.callbacks.log_line = keep_line;
        cluster_start(c, i);
    }
    cluster_settle(c);
    cluster_run(c, 15000); /* leaderships are spread */
    for (uint32_t i = 0; i < nodes; i++) clients[i] = client_open(c, i);
    clear_logs();
}

static void end(struct cluster *c)
{
    cluster_deinit(c);
    clear_logs();
}

static void expect_in_reply(uint32_t node, const char *command, const char *field, int value)
{
    struct buf storage = {0};
    char text[80];
    snprintf(text, sizeof text, "%s:%d\r\n", field, value);
    client_sendf(clients[node], "%s", command);
    struct bytes reply = client_reply(clients[node], &storage);
    if (!memmem(reply.data, reply.size, text, strlen(text)))
        fail_msg("node %u lacks %s in %.*s", node + 1, text, (int)reply.size, reply.data);
    buf_deinit(&storage);
}

/* Checks that the node reports exactly the groups in the bit mask as leaderless, in every
 * interface. */
static void expect_leaderless(uint32_t node, uint32_t mask)
{
    struct buf storage = {0};
    uint32_t reported = 0;
    client_sendf(clients[node], "SYNOD STATUS");
    struct bytes reply = client_reply(clients[node], &storage);
    const char *text = memchr(reply.data, '{', reply.size);
    json_t *status = json_loadb(text, (size_t)((const char *)reply.data + reply.size - text),
                                JSON_DISABLE_EOF_CHECK, NULL);
    for (uint32_t g = 0; g < GROUPS; g++) {
        json_t *group = json_array_get(json_object_get(status, "groups"), g);
        reported |= (uint32_t)!json_integer_value(json_object_get(group, "leader")) << g;
    }
    json_t *state = json_object_get(json_object_get(status, "cluster"), "state");
    assert_int_equal(reported, mask);
    assert_int_equal(strcmp(json_string_value(state), "failing") == 0, mask != 0);
    json_decref(status);
    buf_deinit(&storage);
    int count = __builtin_popcount(mask);
    expect_in_reply(node, "INFO cluster", "cluster_groups_without_leader", count);
    client_check(clients[node], "CLIENT CAPA cluster", "+OK\r\n");
    expect_in_reply(node, "CLUSTER INFO", "cluster_slots_fail", count * 16384 / GROUPS);
}

static struct paxos_config members_of(struct cluster *c, uint32_t group)
{
    struct ring_row row;
    assert_true(node_ring_row(c->member[0].node, RING_ROW_GROUP, group, &row));
    return row.group.config;
}

static uint32_t groups_on_both(struct cluster *c, uint32_t a, uint32_t b)
{
    uint32_t mask = 0;
    for (uint32_t g = 0; g < GROUPS; g++) {
        struct paxos_config members = members_of(c, g);
        if (paxos_config_member(&members, (uint16_t)(a + 1)) >= 0 &&
            paxos_config_member(&members, (uint16_t)(b + 1)) >= 0)
            mask |= 1u << g;
    }
    return mask;
}

enum fault { STOP, KILL, PAUSE, ISOLATE };

static void fail_node(struct cluster *c, uint32_t node, enum fault fault)
{
    if (fault == STOP) {
        cluster_resign(c, node);
        cluster_run(c, 300);
    }
    if (fault == STOP || fault == KILL) cluster_kill(c, node);
    if (fault == PAUSE) world_pause(c->w, node, 60000 * MILLISECOND);
    if (fault == ISOLATE) cluster_isolate(c, node, true);
}

static void repair_node(struct cluster *c, uint32_t node, enum fault fault)
{
    if (fault == STOP || fault == KILL) cluster_start(c, node);
    if (fault == PAUSE) world_resume(c->w, node);
    if (fault == ISOLATE) cluster_isolate(c, node, false);
}

/* Two nodes of the group fail, one after the other. */
static void lose_two_of_five(enum fault fault, uint32_t group)
{
    struct cluster c;
    begin(&c, 5, GROUPS);
    struct paxos_config members = members_of(&c, group);
    uint32_t a = members.member[0].node - 1u, b = members.member[1].node - 1u;
    uint32_t lost = groups_on_both(&c, a, b);
    fail_node(&c, a, fault);
    cluster_run(&c, 2000);
    for (uint32_t i = 0; i < 5; i++)
        if (i != a) expect_leaderless(i, 0), assert_int_equal(logged(i, "ERROR"), 0);

    fail_node(&c, b, fault);
    cluster_run(&c, 2500);
    for (uint32_t i = 0; i < 5; i++) {
        if (i == a || i == b) continue;
        expect_leaderless(i, lost);
        for (uint32_t g = 0; g < GROUPS; g++)
            assert_int_equal(logged(i, "ERROR group %u: unavailable, no majority: 1 of 3", g),
                             lost >> g & 1);
    }
    if (fault == ISOLATE) expect_leaderless(a, (1u << GROUPS) - 1);

    repair_node(&c, a, fault);
    cluster_run(&c, 4000);
    for (uint32_t i = 0; i < 5; i++) {
        if (i == a || i == b) continue;
        expect_leaderless(i, 0);
        assert_int_equal(logged(i, "available again after"), __builtin_popcount(lost));
    }
    if (fault == PAUSE) {
        assert_int_equal(logged(a, "WARN the event loop did not run for"), 1);
        assert_int_equal(logged(a, "ERROR"), 0);
    }
    repair_node(&c, b, fault);
    end(&c);
}

TEST(survivors_agree_after_two_of_five_nodes_are_stopped, CI)
{
    lose_two_of_five(STOP, 3);
}

TEST(survivors_agree_after_two_of_five_nodes_are_killed_and_group_0_is_lost, CI)
{
    lose_two_of_five(KILL, 0);
}

TEST(survivors_agree_while_two_of_five_nodes_are_paused, CI)
{
    lose_two_of_five(PAUSE, 1);
}

TEST(survivors_agree_while_two_of_five_nodes_are_partitioned, CI)
{
    lose_two_of_five(ISOLATE, 2);
}

TEST(a_hand_over_is_logged_and_never_reported_as_an_outage, CI)
{
    struct cluster c;
    begin(&c, 5, GROUPS);
    uint32_t old = cluster_leader(&c, 0);
    cluster_resign(&c, old);
    for (int i = 0; i < 20; i++)
        for (uint32_t node = 0; node < 5; node++) expect_leaderless(node, 0);
    cluster_run(&c, 2000);
    assert_int_equal(logged(old, "INFO group 0: handing the leadership over to node %u\n",
                            cluster_leader(&c, 0) + 1),
                     1);
    for (uint32_t i = 0; i < 5; i++) assert_int_equal(logged(i, "WARN") + logged(i, "ERROR"), 0);
    end(&c);
}

/* Checks after every millisecond that the nodes other than `skipped` report no outage. This count
 * decides /readyz and the cluster state. */
static void expect_no_outage_for(struct cluster *c, int ms, uint32_t skipped)
{
    for (int at = 0; at < ms; at++) {
        cluster_run(c, 1);
        for (uint32_t i = 0; i < c->nodes; i++)
            if (i != skipped && cluster_leaderless_groups(c->member[i].node))
                fail_msg("node %u reports an outage after %d ms", i + 1, at);
    }
}

TEST(a_short_pause_or_a_failover_is_not_an_outage)
{
    struct cluster c;
    begin(&c, 3, 1);
    uint32_t leader = cluster_leader(&c, 0);
    world_pause(c.w, leader, 400 * MILLISECOND);
    expect_no_outage_for(&c, 3000, UINT32_MAX);
    leader = cluster_leader(&c, 0);
    cluster_kill(&c, leader);
    expect_no_outage_for(&c, 3000, leader);
    end(&c);
}

TEST(planned_changes_are_not_an_outage, CI)
{
    static const char *const changes[][2] = {{"SPLIT 1", ":4\r\n"},       {"MERGE 1", ":4\r\n"},
                                             {"SPLIT 2", ":16388\r\n"},   {"MERGE 2", ":16388\r\n"},
                                             {"TRANSFER 0 2", "+OK\r\n"}, {"MOVE 0 2 4", "+OK\r\n"},
                                             {"MERGE 2", ":3\r\n"}};
    struct cluster c;
    begin(&c, 5, 4);
    for (size_t i = 0; i < sizeof changes / sizeof *changes; i++) {
        client_sendf(clients[0], "SYNOD GROUP %s", changes[i][0]);
        expect_no_outage_for(&c, 6000, UINT32_MAX);
        client_expect(clients[0], changes[i][1]);
    }
    end(&c);
}

TEST(a_lost_majority_shows_after_a_second_and_at_once_after_a_restart)
{
    struct cluster c;
    begin(&c, 3, 1);
    uint32_t survivor = cluster_other(&c, 0);
    for (uint32_t i = 0; i < 3; i++)
        if (i != survivor) cluster_kill(&c, i);
    cluster_run(&c, 1050);
    assert_false(cluster_has_any_leader(c.member[survivor].node));
    cluster_kill(&c, survivor);
    cluster_start(&c, survivor);
    for (int ms = 0; ms < 2000; ms += 10, cluster_run(&c, 10))
        assert_false(cluster_has_any_leader(c.member[survivor].node));
    end(&c);
}

TEST(the_logs_of_all_nodes_describe_a_failover)
{
    struct cluster c;
    begin(&c, 5, GROUPS);
    uint32_t old = cluster_leader(&c, 1), led = 0;
    const char *address = c.member[old].peer;
    for (uint32_t g = 0; g < GROUPS; g++) led += cluster_leader(&c, g) == old;
    cluster_kill(&c, old);
    cluster_run(&c, 1500);
    uint32_t next = cluster_leader(&c, 1);
    assert_true(logged(next, "INFO group 1: this node started an election at ballot"));
    assert_true(logged(next, "INFO group 1: this node won the election at ballot"));
    cluster_start(&c, old);
    cluster_run(&c, 1000);
    for (uint32_t i = 0; i < 5; i++) {
        if (i == old) continue;
        assert_int_equal(logged(i, "WARN node %u at %s is unreachable", old + 1, address), 1);
        assert_int_equal(logged(i, "and it led %u groups", led), 1);
        assert_int_equal(logged(i, "INFO group 1: the leader changed from node %u to node %u after",
                                old + 1, next + 1),
                         1);
        assert_int_equal(logged(i, "INFO node %u at %s is reachable again", old + 1, address), 1);
    }
    end(&c);
}

TEST(an_idle_cluster_logs_nothing)
{
    struct cluster c;
    begin(&c, 3, GROUPS);
    cluster_run(&c, 40000);
    for (uint32_t i = 0; i < 3; i++) assert_int_equal(logs[i].size, 0);
    end(&c);
}

TEST(an_outage_of_a_thousand_groups_is_summarized, CI)
{
    struct cluster c;
    begin(&c, 3, 1000);
    cluster_kill(&c, 1);
    cluster_kill(&c, 2);
    cluster_run(&c, 5000);
    int listed = logged(0, "ERROR group "), summarized = 0, count;
    buf_u8(&logs[0], 0);
    for (const char *at = (char *)logs[0].data; (at = strstr(at, "\nERROR ")); at++)
        if (sscanf(at, "\nERROR %d more groups became unavailable", &count) == 1)
            summarized += count;
    assert_int_equal(listed + summarized, 1000);
    assert_int_equal(logged(0, ": unavailable, no majority"), 1000);
    assert_in_range(logged(0, "\n") - logged(0, "DEBUG "), 1, 100);
    end(&c);
}

TEST(every_node_logs_moves_splits_and_merges)
{
    struct cluster c;
    begin(&c, 4, 4);
    client_check(clients[0], "SYNOD GROUP SPLIT 1", ":4\r\n");
    cluster_run(&c, 5000);
    client_check(clients[0], "SYNOD GROUP MERGE 1", ":4\r\n");
    cluster_run(&c, 5000);
    client_check(clients[0], "SYNOD GROUP MOVE 0 3 4", "+OK\r\n");
    cluster_run(&c, 5000);
    for (uint32_t i = 0; i < 4; i++) {
        assert_true(logged(i, "group 1: split: it keeps slots 4096-6143 and gave up 6144-8191\n"));
        assert_true(logged(i, "group 1: merged: it took over slots 6144-8191 and has 4096-8191\n"));
        assert_true(logged(i, "group 0: a move from nodes 1,2,3 to nodes 1,2,4 started\n"));
        assert_true(logged(i, "group 0: the move ended; the replicas are on nodes 1,2,4\n"));
        assert_int_equal(logged(i, "ERROR") + logged(i, "cancelled"), 0);
    }
    end(&c);
}

TEST(a_new_cluster_logs_which_node_it_waits_for)
{
    struct cluster c;
    begin(&c, 3, GROUPS);
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&c, i), cluster_wipe(&c, i);
    cluster_start(&c, 0);
    cluster_start(&c, 1);
    cluster_run(&c, 40000);
    assert_int_equal(logged(0, "WARN waiting for a cluster: seed 10.0.0.3:17000 does not"), 8);
    assert_int_equal(logged(0, "10.0.0.2"), 0);
    end(&c);
}
