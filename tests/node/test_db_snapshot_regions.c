/* Database snapshots, jobs and dumps on a cluster whose zones are far apart. Times are simulated.
 */
#include "snapshot_reader.h"

#include "node/groups/groups.h"
#include "redis/protocol/reply_parse.h"

#define GROUPS 16

static void await_stable_leaders(struct cluster *c)
{
    uint32_t leader[GROUPS] = {0};
    for (int seconds = 0, stable = 0; stable < 5; seconds++, stable++) {
        assert_true(seconds < 120);
        cluster_run(c, 1000);
        for (uint32_t g = 0; g < GROUPS; g++) {
            if (leader[g] != cluster_leader(c, g)) stable = 0;
            leader[g] = cluster_leader(c, g);
        }
    }
}

/* The round trips are 30, 100 and 150 ms, or all `rtt_ms` if that is not 0. */
static void regions_init(struct cluster *c, uint32_t replicas, uint32_t rtt_ms)
{
    cluster_prepare(c, 5, GROUPS, replicas);
    cluster_set_zones(c, "east,east,central,central,west");
    for (uint32_t i = 0; i < 5; i++) cluster_start(c, i);
    cluster_settle(c);
    await_stable_leaders(c);
    cluster_set_rtt(c, "east", "central", rtt_ms ? rtt_ms : 30);
    cluster_set_rtt(c, "central", "west", rtt_ms ? rtt_ms : 100);
    cluster_set_rtt(c, "east", "west", rtt_ms ? rtt_ms : 150);
    cluster_run(c, 5000);
    cluster_settle(c);
}

/* Without zones, the leaders stay spread over all nodes. */
static void move_away(struct cluster *c, uint32_t node, uint32_t rtt_ms)
{
    cluster_disable_probation(c); /* without zones, the jump looks like a queue */
    for (uint32_t i = 0; i < c->nodes; i++)
        if (i != node)
            world_link(c->w, i, node)->latency_ns = world_link(c->w, node, i)->latency_ns =
                rtt_ms * MILLISECOND / 2;
}

static void run_ms(struct cluster *c)
{
    world_run(c->w, world_now(c->w) + MILLISECOND, NULL);
}

static bool has_reply(const struct client *k)
{
    return reply_parse_size(buf_bytes(&k->got)) > 0;
}

/* ---- under load ---- */

/* Each node has a client that sends transfers between groups, and one that sends SETs. */
struct load {
    struct cluster *c;
    struct client *transfers[5], *sets[5];
    uint32_t awaited[5], sent;
};

static void load_step(struct load *l)
{
    struct buf reply = {0};
    for (int i = 0; i < 5; i++) {
        if (!l->c->member[i].node) continue;
        for (; has_reply(l->transfers[i]); l->awaited[i]--)
            (void)client_reply(l->transfers[i], &reply);
        if (!l->awaited[i]) {
            int from = (int)(l->sent++ % 4);
            send_transfer(l->transfers[i], from, (from + 1 + i % 3) % 4);
            l->awaited[i] = 4;
        }
        uint64_t ms = world_now(l->c->w) / MILLISECOND;
        if (ms % 50 == (uint64_t)i * 10)
            client_sendf(l->sets[i], "SET k%u 1", (unsigned)(ms % 997));
        buf_clear(&l->sets[i]->got);
    }
    buf_deinit(&reply);
    run_ms(l->c);
}

static void load_init(struct load *l, struct cluster *c)
{
    struct buf reply = {0};
    *l = (struct load){.c = c};
    for (uint32_t i = 0; i < 5; i++) {
        l->transfers[i] = client_open(c, i), l->sets[i] = client_open(c, i);
        client_check(l->sets[i], "SELECT 1", "+OK\r\n");
    }
    client_sendf(l->transfers[0], "MSET a 100 b 100 c 100 d 100");
    EXPECT_BYTES(client_reply(l->transfers[0], &reply), "+OK\r\n");
    buf_deinit(&reply);
}

static void load_until_reply(struct load *l, const struct client *k)
{
    uint64_t since = world_now(l->c->w);
    while (!has_reply(k) && world_now(l->c->w) < since + 120000 * MILLISECOND) load_step(l);
}

static void expect_snapshot(struct load *l, struct client *k)
{
    struct snapshot s;
    char why[200];
    client_sendf(k, "SNAPSHOT CREATE");
    load_until_reply(l, k);
    if (!create_as(k, "PING", &s, why)) fail_msg("%s", why);
    client_expect(k, "+PONG\r\n");
    expect_sum(l->c, &s, 400);
}

static void expect_job(struct load *l, struct client *k)
{
    struct buf reply = {0};
    client_sendf(k, "JOB RUN SUM");
    load_until_reply(l, k);
    struct bytes r = client_reply(k, &reply);
    if (r.data[0] == '-' || !memmem(r.data, r.size, "400\r\n", 5))
        fail_msg("%.*s", (int)r.size, (const char *)r.data);
    buf_deinit(&reply);
}

/* A complete dump ends with the mark that it begins with, and then the node disconnects. */
static void expect_dump(struct load *l, struct client *k)
{
    uint64_t since = world_now(l->c->w);
    client_check(k, "REPLCONF capa eof rdb-only 1", "+OK\r\n");
    client_sendf(k, "SYNC");
    while (k->conn && world_now(l->c->w) < since + 120000 * MILLISECOND) load_step(l);
    const uint8_t *mark = memmem(k->got.data, k->got.size, "$EOF:", 5);
    assert_true(mark && k->got.size > 100);
    assert_memory_equal(mark + 5, k->got.data + k->got.size - 40, 40);
}

static void use_snapshots_under_load(uint32_t rtt_ms, uint32_t first_node)
{
    struct cluster c;
    struct load l;
    regions_init(&c, 3, rtt_ms);
    load_init(&l, &c);
    for (uint32_t node = first_node; node < 5; node += 2) {
        struct client *k = client_open(&c, node);
        for (int i = 0; i < 1000; i++) load_step(&l);
        expect_snapshot(&l, k);
        expect_job(&l, k);
        expect_dump(&l, k);
    }
    cluster_deinit(&c);
}

TEST(snapshots_jobs_and_dumps_succeed_in_every_zone_under_load, CI)
{
    use_snapshots_under_load(0, 0);
}

TEST(snapshots_jobs_and_dumps_succeed_with_round_trips_of_600_ms, CI)
{
    use_snapshots_under_load(600, 4);
}

/* Node 4 is 1 ms from all others, which are 600 ms apart. It has no replicas, so no majority is
 * near. The nodes have no zones. */
TEST(snapshots_jobs_and_dumps_succeed_on_a_node_that_is_near_distant_ones, CI)
{
    struct cluster c;
    struct load l;
    cluster_init(&c, 4, 4, 3);
    cluster_run(&c, 3000);
    client_check(client_open(&c, 0), "SYNOD SET moves-max 0", "+OK\r\n");
    for (uint32_t i = 0; i < 4; i++) move_away(&c, i, 600);
    cluster_join(&c, 4, 0);
    move_away(&c, 4, 1);
    cluster_run(&c, 10000);
    load_init(&l, &c);
    struct client *k = client_open(&c, 4);
    expect_snapshot(&l, k);
    expect_job(&l, k);
    expect_dump(&l, k);
    cluster_deinit(&c);
}

/* The witness completes the majority of every SNAP entry, but pins nothing. */
TEST(snapshots_jobs_and_dumps_succeed_through_a_witness_while_a_zone_is_down, CI)
{
    struct cluster c;
    struct load l;
    cluster_prepare(&c, 4, 4, 3);
    cluster_set_zones(&c, "east,east,central,central,west");
    for (uint32_t i = 0; i < 4; i++) cluster_start(&c, i);
    cluster_settle(&c);
    cluster_join_witness(&c, 4, 0);
    cluster_run(&c, 2000);
    client_check(client_open(&c, 0), "SYNOD SET survive zone", "+OK\r\n");
    cluster_run(&c, 10000);
    cluster_set_rtt(&c, "west", NULL, 150);
    cluster_set_rtt(&c, "east", "central", 30);
    cluster_run(&c, 5000);
    load_init(&l, &c);
    struct client *k = client_open(&c, 4);
    expect_snapshot(&l, k);
    cluster_kill(&c, 0), cluster_kill(&c, 1);
    for (int i = 0; i < 5000; i++) load_step(&l);
    expect_snapshot(&l, k);
    expect_job(&l, k);
    expect_dump(&l, k);
    cluster_deinit(&c);
}

TEST(simultaneous_snapshots_from_all_nodes_succeed)
{
    struct cluster c;
    struct client *k[5];
    struct snapshot s;
    char why[200];
    regions_init(&c, 3, 0);
    for (uint32_t i = 0; i < 5; i++) client_sendf(k[i] = client_open(&c, i), "SNAPSHOT CREATE");
    for (uint32_t i = 0; i < 5; i++)
        if (!create_as(k[i], "PING", &s, why)) fail_msg("%s", why);
    cluster_deinit(&c);
}

/* The coordinator, or another leader, crashes at each step of an attempt. */
TEST(a_snapshot_between_zones_survives_the_crash_of_a_leader, CI)
{
    struct cluster c;
    struct snapshot s;
    char why[200];
    cluster_init(&c, 3, 4, 3);
    client_check(client_open(&c, 0), "MSET a 100 b 100 c 100 d 100", "+OK\r\n");
    for (uint32_t i = 0; i < 3; i++) move_away(&c, i, 100);
    for (uint32_t round = 0; round < 16; round++) {
        cluster_run(&c, 5000);
        uint32_t coordinator = cluster_leader(&c, 0), node = (coordinator + 1) % 3,
                 victim = round % 2 ? coordinator : (coordinator + 2) % 3;
        struct client *k = client_open(&c, node), *t = client_open(&c, node);
        send_transfer(t, 0, 1), send_transfer(t, 2, 3);
        client_sendf(k, "SNAPSHOT CREATE TTL 20");
        cluster_run(&c, 25 + round / 2 * 50);
        cluster_kill(&c, victim);
        bool created = create_as(k, "PING", &s, why);
        cluster_settle(&c);
        cluster_run(&c, 500);
        if (created) expect_sum(&c, &s, 400);
        if (!created && strncmp(why, "-UNKNOWN", 8) != 0) fail_msg("round %u: %s", round, why);
        client_close(k), client_close(t);
        cluster_start(&c, victim);
    }
    cluster_deinit(&c);
}

/* ---- the delay of replies ---- */

static void key_in_group(char key[16], uint32_t group, uint32_t groups)
{
    unsigned i = 0;
    do (void)snprintf(key, 16, "k%u", i++);
    while (slot_of(bytes_str(key)) * groups / SLOT_COUNT != group);
}

/* Reads a key of each group in a loop, while node 4 creates a snapshot. The reads go to the group's
 * leader, or to node `at`, and use leases so that only the freeze delays them. Returns the longest
 * time that one has taken, in ms. */
static uint64_t longest_read_ms(struct cluster *c, uint32_t at)
{
    struct client *k[GROUPS], *creator = client_open(c, 4);
    uint64_t sent_at[GROUPS] = {0}, longest = 0;
    char key[GROUPS][16];
    for (uint32_t g = 0; g < GROUPS; g++) {
        k[g] = client_open(c, at == UINT32_MAX ? cluster_leader(c, g) : at);
        key_in_group(key[g], g, GROUPS);
    }
    client_check(creator, "CONFIG SET read-mode lease", "+OK\r\n");
    cluster_run(c, 1000);
    client_sendf(creator, "SNAPSHOT CREATE");
    for (int ms = 0; ms < 1500; ms++, run_ms(c)) {
        for (uint32_t g = 0; g < GROUPS; g++) {
            uint64_t now = world_now(c->w);
            if (sent_at[g] && longest < now - sent_at[g]) longest = now - sent_at[g];
            if (sent_at[g] && !has_reply(k[g])) continue;
            if (sent_at[g]) client_expect(k[g], "$-1\r\n");
            client_sendf(k[g], "GET %s", key[g]);
            sent_at[g] = now;
        }
    }
    client_expect(creator, "$16\r\n");
    return longest / MILLISECOND;
}

TEST(a_snapshot_delays_replies_by_one_round_trip_if_the_leaders_are_spread, CI)
{
    struct cluster c;
    cluster_init(&c, 5, GROUPS, 3);
    for (uint32_t i = 0; i < 5; i++) move_away(&c, i, 100);
    await_stable_leaders(&c);
    assert_in_range(longest_read_ms(&c, UINT32_MAX), 100, 110);
    cluster_deinit(&c);
}

/* Node 0 reads some groups as their follower, and the snapshot is requested 150 ms away. */
TEST(a_snapshot_delays_replies_for_milliseconds_if_the_leaders_are_in_one_zone, CI)
{
    struct cluster c;
    regions_init(&c, 5, 0);
    client_check(client_open(&c, 0), "SYNOD SET leader-zones east", "+OK\r\n");
    await_stable_leaders(&c);
    for (uint32_t g = 0; g < GROUPS; g++) assert_in_range(cluster_leader(&c, g), 0, 1);
    assert_in_range(longest_read_ms(&c, 0), 1, 5);
    cluster_deinit(&c);
}

/* ---- followers ---- */

/* The disks are slow, so the groups resume long before the write and the SNAP are chosen. */
TEST(a_read_at_a_follower_sees_the_unchosen_writes_of_a_snapshot)
{
    struct cluster c;
    struct buf reply = {0};
    struct snapshot s = {0};
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 3000);
    uint32_t leader = cluster_leader(&c, 0);
    struct client *writer = client_open(&c, leader), *creator = client_open(&c, leader),
                  *other = client_open(&c, leader), *reader = client_open(&c, (leader + 1) % 3);
    for (uint32_t i = 0; i < 3; i++) world_disk(c.w, i)->write_ns = 60 * MILLISECOND;
    client_sendf(writer, "SET q 1");
    cluster_run(&c, 2);
    client_check(reader, "GET q", "$-1\r\n");
    client_sendf(creator, "SNAPSHOT CREATE");
    cluster_run(&c, 2);
    client_check(other, "GET p", "$-1\r\n");
    assert_false(has_reply(writer));
    client_check(reader, "GET q", "$1\r\n1\r\n");
    (void)snprintf(s.id, sizeof s.id, "%.16s", client_reply(creator, &reply).data + 5);
    expect_all(&c, &s, leader, 1, "q:string:1 ");
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* The leader is frozen for 400 ms, but reaches its follower in the same zone at once. */
TEST(a_readonly_client_sees_no_write_that_a_long_freeze_withholds)
{
    struct cluster c;
    char key[16];
    cluster_init(&c, 3, 3, 3);
    cluster_run(&c, 5000);
    move_away(&c, 2, 400);
    cluster_run(&c, 5000);
    uint32_t leader = cluster_leader(&c, 0), far_leads = 0;
    for (uint32_t g = 0; g < 3; g++) far_leads += cluster_leader(&c, g) == 2;
    assert_true(leader < 2 && far_leads);
    struct client *writer = client_open(&c, leader), *reader = client_open(&c, 1 - leader);
    const struct group *g = group_find(c.member[leader].node, 0);
    key_in_group(key, 0, 3);
    client_check(reader, "READONLY MAXLAG 5000", "+OK\r\n");
    client_sendf(client_open(&c, leader), "SNAPSHOT CREATE");
    for (int ms = 0; ms < 3000 && g->freeze.phase != FREEZE_FROZEN; ms++) run_ms(&c);
    cluster_run(&c, 5);
    client_sendf(writer, "SET %s 1", key);
    cluster_run(&c, FREEZE_LIMIT_MS + 50);
    client_sendf(reader, "GET %s", key);
    cluster_run(&c, 20);
    assert_false(has_reply(writer) || has_reply(reader));
    client_expect(reader, "$1\r\n1\r\n");
    cluster_deinit(&c);
}

TEST(the_splits_of_a_snapshot_list_near_nodes_first_and_unreachable_ones_last)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init_zones(&c, "east,central,west", 1, 3, 30);
    struct snapshot s = create(client_open(&c, 0));
    for (uint32_t round = 0; round < 4; round++) {
        uint32_t node = round % 3, dead = 1;
        struct bytes item[4];
        if (round == 3) cluster_kill(&c, dead);
        cluster_run(&c, 3000);
        struct client *k = client_open(&c, node);
        client_sendf(k, "SNAPSHOT SPLITS %s 1", s.id);
        struct items items = {client_reply(k, &reply)};
        for (int i = 0; i < 4; i++) assert_true(item_next(&items, &item[i]));
        EXPECT_BYTES(item[1], c.member[node].listen);
        if (round == 3) EXPECT_BYTES(item[3], c.member[dead].listen);
    }
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(the_leader_of_group_0_coordinates_and_allows_for_the_distance)
{
    struct cluster c;
    char line[64];
    cluster_init(&c, 3, 4, 3);
    for (uint32_t i = 0; i < 3; i++) move_away(&c, i, 20);
    cluster_run(&c, 5000);
    uint32_t leader = cluster_leader(&c, 0);
    struct client *k = client_open(&c, cluster_other(&c, 0));
    struct snapshot s = create(k);
    (void)snprintf(line, sizeof line, "SNAPSHOT INFO %s", s.id);
    assert_int_equal(field(k, line, "coordinator"), leader + 1);
    assert_int_equal(group_find(c.member[leader].node, 0)->freeze.extra_ms, 40);
    cluster_deinit(&c);
}
