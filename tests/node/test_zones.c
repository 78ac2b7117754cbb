/* The settings `survive` and `leader-zones` on running clusters, and the reports about zones.
 * tests/ring/test_zone_rules.c tests the rules themselves. */
#include "cluster.h"

#include "base/prng.h"
#include "ring/ring.h"
#include "redis/command/command.h"

#include <stdio.h>

#define PERIOD_MS 600
#define SETTLED   "*\"state\":\"ok\"*\"goal\":0,*\"safe\":true*"

static const char *const zone_names[] = {"a", "b", "c", "d"};

static void set_zone(struct cluster *c, uint32_t node, char letter)
{
    c->member[node].config.zone = zone_names[(letter | 32) - 'a'];
    c->member[node].config.layout_period_ms = PERIOD_MS;
    c->member[node].config.dead_node_timeout_ms = 4000;
    c->member[node].config.wal_segment_bytes = 256u << 10;
    world_set_zone(c->w, node, (uint32_t)((letter | 32) - 'a' + 1));
}

/* Adds a node to the zone `letter`. A capital letter adds a witness. */
static void join(struct cluster *c, char letter)
{
    uint32_t node = c->nodes;
    cluster_prepare_join(c, node, 0, letter < 'a');
    set_zone(c, node, letter);
    cluster_start(c, node);
    cluster_run(c, 1000);
}

/* Starts one node in the zone of each letter. */
static void start(struct cluster *c, const char *layout, uint32_t groups, uint32_t replicas)
{
    cluster_prepare(c, (uint32_t)strlen(layout), groups, replicas);
    for (uint32_t i = 0; layout[i]; i++) set_zone(c, i, layout[i]), cluster_start(c, i);
    cluster_settle(c);
    cluster_run(c, 1500);
}

static bool replies(struct cluster *c, uint32_t node, const char *line, const char *pattern,
                    bool must)
{
    struct buf storage = {0};
    struct client *k = client_open(c, node);
    if (strncmp(line, "CLUSTER ", 8) == 0) client_check(k, "CLIENT CAPA cluster", "+OK\r\n");
    client_sendf(k, "%s", line);
    struct bytes reply = client_reply(k, &storage);
    bool matches = bytes_glob(bytes_str(pattern), reply, false);
    if (must && !matches) fail_msg("%s: %.*s", line, (int)reply.size, reply.data);
    client_close(k);
    buf_deinit(&storage);
    return matches;
}

static void expect(struct cluster *c, uint32_t node, const char *line, const char *pattern)
{
    (void)replies(c, node, line, pattern, true);
}

static char zone_of(const struct cluster *c, uint32_t node)
{
    return node < c->nodes ? c->member[node].config.zone[0] : 0;
}

static bool survives(const struct cluster *c, const struct paxos_config *config)
{
    int voters = 0, inside[4] = {0};
    for (int i = 0; i < config->count; i++)
        if (config->member[i].role != PAXOS_LEARNER)
            voters++, inside[zone_of(c, config->member[i].node - 1u) - 'a']++;
    for (int zone = 0; zone < 4; zone++)
        if (voters - inside[zone] < voters / 2 + 1) return false;
    return true;
}

/* Runs, and checks every configuration of every replica. The reconciler takes a step every 50 ms.
 */
static void run_surviving(struct cluster *c, uint32_t ms)
{
    struct node_group_view v;
    for (; ms >= 20; ms -= 20) {
        cluster_run(c, 20);
        for (uint32_t i = 0; i < c->nodes; i++) {
            struct node *n = c->member[i].node;
            for (uint32_t g = 0; n && g < node_group_count(n); g++)
                if (node_group(n, node_group_id(n, g), &v) && v.config.count)
                    assert_true(survives(c, &v.config));
        }
    }
}

/* Expects the group's members to be exactly these nodes, given as the digits of their ids. */
static void expect_members(struct cluster *c, uint32_t group, const char *ids)
{
    struct node_group_view v;
    assert_true(node_group(c->member[cluster_leader(c, group)].node, group, &v));
    assert_int_equal(v.config.count, strlen(ids));
    for (; *ids; ids++) assert_true(paxos_config_member(&v.config, (uint16_t)(*ids - '0')) >= 0);
}

static void expect_leaders_in(struct cluster *c, uint32_t groups, char zone)
{
    for (uint32_t g = 0; g < groups; g++) assert_int_equal(zone_of(c, cluster_leader(c, g)), zone);
}

static void kill_zone(struct cluster *c, char zone)
{
    for (uint32_t i = 0; i < c->nodes; i++)
        if (zone_of(c, i) == zone && c->member[i].node) cluster_kill(c, i);
}

/* ---- survive ---- */

TEST(with_survive_node_the_reports_show_that_a_group_has_come_to_depend_on_a_zone)
{
    struct cluster c;
    start(&c, "abc", 1, 3);
    expect(&c, 0, "INFO zones", "*survive:zone\r\n*");
    expect(&c, 0, "SYNOD SET survive node", "+OK\r\n");
    join(&c, 'a');
    expect(&c, 3, "INFO zones", "*zones:3\r\nsurvive:node\r\n*zone_loss_survived:1\r\n*");
    cluster_kill(&c, 2);
    cluster_run(&c, 1000);
    expect(&c, 3, "INFO zones", "*zone_loss_survived:0\r\n*name=c,nodes=1,up=0,*");
    expect(&c, 0, "SYNOD STATUS", "*without zone a; bring back or replace*");
    cluster_run(&c, 8000);
    expect_members(&c, 0, "124");
    expect(&c, 1, "SYNOD STATUS", "*\"survives_zone_loss\":false*would not survive the loss*");
    expect(&c, 1, "SYNOD SET survive zone", "-REFUSED *only 2 fit*a witness in another zone*");
    join(&c, 'C');
    expect(&c, 1, "SYNOD STATUS", "*run `synod set survive zone`*");
    expect(&c, 1, "SYNOD SET survive zone", "+OK\r\n");
    expect(&c, 0, "SYNOD STATUS", "*\"state\":\"degraded\"*");
    cluster_run(&c, 4000);
    expect(&c, 1, "SYNOD STATUS", "*\"state\":\"ok\"*\"survives_zone_loss\":true*");
    cluster_deinit(&c);
}

TEST(a_zone_with_a_full_disk_cannot_stand_in_for_a_lost_one)
{
    struct cluster c;
    start(&c, "abc", 1, 3);
    expect(&c, 0, "INFO zones", "*zone_loss_survived:1\r\n*");
    world_disk(c.w, 2)->taken = (uint64_t)io_disk_free_bytes(world_io(c.w, 2));
    cluster_run(&c, 3000);
    expect(&c, 0, "INFO zones", "*zone_loss_survived:0\r\n*");
    world_disk(c.w, 2)->taken = 0;
    cluster_run(&c, 15000);
    expect(&c, 0, "INFO zones", "*zone_loss_survived:1\r\n*");
    cluster_deinit(&c);
}

TEST(a_dead_zone_is_not_replaced_by_another_and_changes_that_need_it_are_refused)
{
    struct cluster c;
    start(&c, "abc", 1, 3);
    expect(&c, 0, "SYNOD SET survive zone", "+OK\r\n");
    join(&c, 'a');
    expect(&c, 0, "SYNOD NODE DRAIN 3", "-REFUSED *start another node in zone c*");
    expect(&c, 0, "SYNOD GROUP MOVE 0 3 4", "-REFUSED group 0 would depend on a single zone*");
    expect(&c, 0, "SYNOD SET replicas 4", "-REFUSED *3 or 5 replicas*");
    expect(&c, 0, "SYNOD SET replicas 5", "-REFUSED *only 4 fit*");
    expect(&c, 0, "SYNOD SET survive region", "-ERR *node or zone*");
    expect(&c, 0, "SYNOD SET survive node", "+OK\r\n");
    expect(&c, 0, "SYNOD GROUP MOVE 0 3 4", "+OK\r\n");
    expect(&c, 0, "SYNOD SET survive zone", "+OK\r\n"); /* overtakes the move */
    run_surviving(&c, 2000);
    cluster_kill(&c, 2);
    run_surviving(&c, 7000);
    expect_members(&c, 0, "123");
    expect(&c, 0, "SYNOD NODE REMOVE 3", "-REFUSED *start another node in zone c*");
    expect(&c, 0, "SYNOD GROUP MOVE 0 1 4", "+OK\r\n"); /* within a zone, beside the dead voter */
    run_surviving(&c, 3000);
    expect_members(&c, 0, "234");
    join(&c, 'd');
    run_surviving(&c, 3000);
    expect_members(&c, 0, "245");
    expect(&c, 1, "SYNOD NODE REMOVE 3", "+OK\r\n");
    kill_zone(&c, 'a'), kill_zone(&c, 'd');
    cluster_run(&c, 1000);
    expect(&c, 1, "SYNOD STATUS", "*1 of 1 groups have no majority already*");
    cluster_deinit(&c);
}

TEST(a_node_that_restarts_without_its_zone_does_not_count_as_a_further_zone)
{
    struct cluster c;
    start(&c, "abc", 1, 3);
    expect(&c, 0, "SYNOD SET survive zone", "+OK\r\n");
    join(&c, 'a');
    cluster_kill(&c, 3);
    c.member[3].config.zone = "a\r";
    cluster_expect_refusal(&c, 3, "is not one line of UTF-8");
    c.member[3].config.zone = "z\xfcrich"; /* the status would omit the node */
    cluster_expect_refusal(&c, 3, "is not one line of UTF-8");
    c.member[3].config.zone = "default";
    cluster_start(&c, 3);
    cluster_kill(&c, 2);
    cluster_run(&c, 9000);
    expect_members(&c, 0, "123");
    expect(&c, 3, "INFO", "*\navailability_zone:a\r\n*\nzones:3\r\n*");
    cluster_kill(&c, 3);
    set_zone(&c, 3, 'd');
    cluster_start(&c, 3);
    cluster_run(&c, 4000);
    expect_members(&c, 0, "124");
    cluster_deinit(&c);
}

TEST(a_leader_that_leaves_never_shares_the_vote_with_its_replacement)
{
    struct cluster c;
    start(&c, "abc", 1, 3);
    expect(&c, 0, "SYNOD SET survive zone", "+OK\r\n");
    expect(&c, 0, "SYNOD SET moves-max 0", "+OK\r\n");
    join(&c, 'a'), join(&c, 'b'), join(&c, 'c');
    expect(&c, 0, "SYNOD GROUP SPLIT 0", ":1\r\n");
    run_surviving(&c, 1500);
    expect(&c, 0, "SYNOD GROUP SPLIT 1", ":2\r\n");
    run_surviving(&c, 1500);
    for (uint32_t from = 1; from <= 3; from++) {
        char line[40];
        snprintf(line, sizeof line, "SYNOD GROUP MOVE 1 %u %u", from, from + 3);
        expect(&c, 0, line, "+OK\r\n");
        run_surviving(&c, 2500);
    }
    expect_members(&c, 1, "456");
    expect(&c, 0, "SYNOD GROUP MERGE 1", ":2\r\n"); /* replaces all members of group 2 at once */
    run_surviving(&c, 4000);
    expect(&c, 0, "INFO cluster", "*cluster_groups:2\r\n*");
    cluster_deinit(&c);
}

static uint32_t merges_requested;

static void count_merges(void *ctx, enum log_level level, const char *line)
{
    (void)ctx, (void)level;
    merges_requested += strstr(line, "layout: merg") != NULL;
}

/* If a refusal takes longer than the layout period, repeating the merge would delay those moves for
 * ever. */
TEST(a_merge_that_would_depend_on_a_zone_waits_for_the_moves_that_allow_it)
{
    struct cluster c;
    cluster_prepare(&c, 3, 3, 3);
    for (uint32_t i = 0; i < 3; i++) {
        c.member[i].config.callbacks.log_line = count_merges;
        set_zone(&c, i, "abc"[i]), cluster_start(&c, i);
    }
    cluster_settle(&c);
    cluster_run(&c, 1500);
    expect(&c, 0, "SYNOD SET survive node", "+OK\r\n");
    expect(&c, 0, "SYNOD SET moves-max 0", "+OK\r\n");
    join(&c, 'a');
    expect(&c, 0, "SYNOD GROUP SPLIT 0 1", ":3\r\n");
    cluster_run(&c, 1500);
    expect(&c, 0, "SYNOD GROUP MOVE 3 3 4", "+OK\r\n");
    cluster_run(&c, 2500);
    expect_members(&c, 3, "124");
    expect(&c, 0, "SYNOD SET survive zone", "+OK\r\n");
    expect(&c, 0, "SYNOD SET groups 1", "+OK\r\n");
    expect(&c, 0, "SYNOD SET moves-max 2", "+OK\r\n");
    cluster_run(&c, 10000);
    assert_int_equal(merges_requested, 2);
    expect(&c, 0, "INFO cluster", "*cluster_groups:2\r\n*");
    expect(&c, 0, "SYNOD STATUS", "*\"survives_zone_loss\":true*");
    cluster_deinit(&c);
}

TEST(the_number_of_replicas_changes_by_two_at_once)
{
    struct cluster c;
    start(&c, "abc", 2, 3);
    expect(&c, 0, "SYNOD SET survive zone", "+OK\r\n");
    join(&c, 'a'), join(&c, 'b');
    expect(&c, 0, "SYNOD SET replicas 5", "+OK\r\n");
    run_surviving(&c, 5000);
    expect_members(&c, 0, "12345"), expect_members(&c, 1, "12345");
    expect(&c, 0, "SYNOD SET replicas 3 FORCE", "+OK\r\n");
    expect(&c, 0, "SYNOD NODE DRAIN 1", "+OK\r\n");
    expect(&c, 0, "SYNOD NODE DRAIN 2", "+OK\r\n");
    run_surviving(&c, 7000);
    expect_members(&c, 0, "345"), expect_members(&c, 1, "345");
    cluster_deinit(&c);
}

TEST(two_zones_and_a_witness_keep_every_write_when_a_zone_is_lost)
{
    for (uint32_t replicas = 3; replicas <= 5; replicas += 2) {
        struct cluster c;
        start(&c, "aabb", 2, 4);
        expect(&c, 0, replicas == 3 ? "SYNOD SET replicas 3 FORCE" : "SYNOD SET replicas 5",
               "+OK\r\n");
        join(&c, 'C');
        expect(&c, 0, "SYNOD SET survive zone", "+OK\r\n");
        expect(&c, 0, "SYNOD SET leader-zones a", "+OK\r\n");
        cluster_run(&c, 6000);
        expect(&c, 0, "SYNOD STATUS", "*\"survives_zone_loss\":true*\"safe\":true*");
        expect(&c, 0, "SYNOD NODE DRAIN 5", "-REFUSED *zone c*");
        cluster_isolate(&c, 2, true), cluster_isolate(&c, 3, true);
        expect(&c, 0, "MSET x 1 b 2", "+OK\r\n"); /* only zone a and the witness have it */
        kill_zone(&c, 'a');
        cluster_isolate(&c, 2, false), cluster_isolate(&c, 3, false);
        cluster_settle(&c);
        run_surviving(&c, 6000);
        expect(&c, 2, "MGET x b", "\\*2\r\n$1\r\n1\r\n$1\r\n2\r\n");
        cluster_deinit(&c);
    }
}

/* The witness would improve the zones most, but cannot replace a data voter beside a dead one. */
TEST(a_dead_voter_is_replaced_before_a_witness_takes_the_place_of_a_live_one)
{
    struct cluster c;
    start(&c, "bba", 2, 3);
    expect(&c, 0, "SYNOD SET moves-max 0", "+OK\r\n");
    join(&c, 'C'), join(&c, 'a');
    expect(&c, 0, "SYNOD SET survive zone", "+OK\r\n");
    cluster_kill(&c, 2);
    cluster_run(&c, 9000);
    expect(&c, 0, "SYNOD SET moves-max 2", "+OK\r\n");
    cluster_run(&c, 8000);
    expect(&c, 0, "SYNOD STATUS", "*\"survives_zone_loss\":true*");
    cluster_deinit(&c);
}

TEST(a_spare_node_in_a_full_zone_does_not_block_a_rolling_restart)
{
    struct cluster c;
    start(&c, "ab", 1, 0);
    join(&c, 'C');
    expect(&c, 0, "SYNOD SET survive zone", "+OK\r\n");
    join(&c, 'a');
    cluster_run(&c, 3000);
    expect(&c, 3, "SYNOD STATUS", "*\"safe\":true*");
    cluster_deinit(&c);
}

static void any_change(struct cluster *c, struct prng *r)
{
    uint32_t node = 1 + (uint32_t)prng_below(r, 5), other = 1 + (uint32_t)prng_below(r, 6);
    struct node *first = c->member[0].node; /* never fails, so that it can take the commands */
    uint32_t group = node_group_id(first, (uint32_t)prng_below(r, node_group_count(first)));
    char line[64];
    switch (prng_below(r, 10)) {
    case 0: snprintf(line, sizeof line, "SYNOD NODE DRAIN %u", other); break;
    case 1: snprintf(line, sizeof line, "SYNOD NODE UNDRAIN %u", other); break;
    case 2: snprintf(line, sizeof line, "SYNOD SET replicas %u FORCE", other % 2 ? 3 : 5); break;
    case 3: snprintf(line, sizeof line, "SYNOD SET groups %u", other); break;
    case 4: snprintf(line, sizeof line, "SYNOD SET leader-zones %c", zone_of(c, node)); break;
    case 5:
    case 6: snprintf(line, sizeof line, "SYNOD GROUP MOVE %u %u %u", group, other, node + 1); break;
    default:
        for (uint32_t i = 1; i < c->nodes; i++)
            if (!c->member[i].node && (i == node || prng_below(r, 2))) return cluster_start(c, i);
        return cluster_kill(c, node);
    }
    (void)replies(c, 0, line, "*", false);
}

/* ZONES_RUNS sets the number of schedules. */
TEST(random_changes_and_failures_never_make_a_group_depend_on_a_zone_and_leave_no_move_stuck, CI)
{
    const char *runs = getenv("ZONES_RUNS");
    for (int seed = 1; seed <= (runs ? atoi(runs) : (int)test_rounds(2)); seed++) {
        struct cluster c;
        struct prng r;
        prng_init(&r, (uint64_t)seed);
        start(&c, seed % 2 ? "abc" : "aba", 3, 3);
        for (const char *more = seed % 2 ? "abd" : "bCb"; *more; more++) join(&c, *more);
        expect(&c, 0, "SYNOD SET survive zone", "+OK\r\n");
        cluster_run(&c, 8000);
        for (int i = 0; i < 30; i++)
            any_change(&c, &r), run_surviving(&c, 20u << prng_below(&r, 9));
        for (uint32_t i = 1; i < c.nodes; i++)
            if (!c.member[i].node) cluster_start(&c, i);
        for (int seconds = 0; !replies(&c, 0, "SYNOD STATUS", SETTLED, seconds == 60); seconds++)
            run_surviving(&c, 1000);
        cluster_deinit(&c);
    }
}

/* ---- leader-zones ---- */

TEST(leaders_and_sentinels_master_use_the_first_listed_zone_that_works)
{
    struct cluster c;
    start(&c, "abbcc", 4, 5);
    expect(&c, 0, "SYNOD SET leader-zones c,x", "-ERR no data node is in zone 'x'*");
    expect(&c, 0, "SYNOD SET leader-zones c,c", "-ERR *different zones*");
    expect(&c, 0, "SYNOD SET leader-zones c,b", "+OK\r\n");
    cluster_run(&c, 14000);
    expect_leaders_in(&c, 4, 'c');
    expect(&c, 0, "INFO replication", "*leader=4*");
    expect(&c, 0, "INFO replication", "*leader=5*");
    if (command_named("sentinel"))
        expect(&c, 0, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster", "*10.0.0.[45]*");
    expect(&c, 0, "SYNOD GROUP TRANSFER 1 1", "-REFUSED *leader-zones*");
    cluster_resign(&c, 3);
    cluster_run(&c, 200);
    expect_leaders_in(&c, 4, 'c');
    kill_zone(&c, 'c');
    cluster_run(&c, 2800); /* before the cluster map records the failure */
    expect_leaders_in(&c, 4, 'b');
    if (command_named("sentinel"))
        expect(&c, 0, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster", "*10.0.0.[23]*");
    cluster_start(&c, 3);
    cluster_run(&c, 4000);
    expect_leaders_in(&c, 4, 'c');
    cluster_deinit(&c);
}

TEST(a_draining_leader_hands_over_within_its_zone)
{
    struct cluster c;
    start(&c, "abc", 1, 3);
    expect(&c, 0, "SYNOD SET survive node", "+OK\r\n");
    join(&c, 'c');
    expect(&c, 0, "SYNOD SET leader-zones c", "+OK\r\n");
    cluster_run(&c, 2000);
    expect(&c, 0, "SYNOD NODE DRAIN 3", "+OK\r\n");
    for (int i = 0; i < 100; i++) {
        cluster_run(&c, 20);
        assert_true(cluster_leader(&c, 0) >= 2);
    }
    expect_members(&c, 0, "124");
    cluster_deinit(&c);
}

static void send_commands(struct cluster *c, uint32_t node, uint32_t ms)
{
    struct client *k = client_open(c, node);
    for (; ms >= 100; ms -= 100) client_sendf(k, "GET k"), cluster_run(c, 100);
    client_close(k);
}

TEST(with_auto_the_leaders_leave_a_distant_zone_and_follow_lasting_load)
{
    struct cluster c;
    start(&c, "abc", 3, 3);
    expect(&c, 0, "INFO zones", "*leader_zones:auto\r\nleader_zone:\r\n*");
    for (uint32_t from = 1; from <= 3; from++)
        for (uint32_t to = 1; to <= 3; to++)
            if (from != to)
                world_route(c.w, from, to)->latency_ns = (from + to == 3 ? 10 : 40) * 1000000ull;
    send_commands(&c, 1, 6000);
    expect_leaders_in(&c, 3, 'b');
    expect(&c, 2, "SYNOD STATUS", "*\"name\":\"a\"*\"rtt_us\":\\[-1,2????,8????\\]*");
    for (int i = 0; i < 3; i++)
        send_commands(&c, 2, 3 * PERIOD_MS), send_commands(&c, 1, 3 * PERIOD_MS);
    expect_leaders_in(&c, 3, 'b');
    send_commands(&c, 2, 10 * PERIOD_MS);
    expect_leaders_in(&c, 3, 'c');
    cluster_deinit(&c);
}

TEST(nodes_without_a_zone_report_none)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 1500);
    expect(&c, 0, "SYNOD STATUS", "*all nodes are in one zone*");
    assert_false(replies(&c, 0, "HELLO 3", "*availability*", false));
    assert_false(replies(&c, 0, "CLUSTER SLOTS", "*availability*", false));
    expect(&c, 0, "INFO server", "*\navailability_zone:\r\n*");
    cluster_deinit(&c);
}

TEST(clients_learn_the_zones_as_from_valkey)
{
    struct cluster c;
    start(&c, "abc", 1, 3);
    expect(&c, 1, "INFO server", "*\navailability_zone:b\r\n*");
    expect(&c, 1, "HELLO 3", "%8\r\n*$17\r\navailability_zone\r\n$1\r\nb\r\n");
    expect(&c, 1, "CONFIG GET availability-zone", "*availability-zone\r\n$1\r\nb\r\n");
    expect(&c, 1, "CLUSTER SLOTS", "*\\*2\r\n$17\r\navailability-zone\r\n$1\r\nc\r\n");
    expect(&c, 1, "CLUSTER SHARDS", "*\\*16\r\n*$17\r\navailability-zone\r\n$1\r\nc\r\n");
    cluster_deinit(&c);
}
