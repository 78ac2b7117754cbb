/* Nodes that all start with the same --seeds, in the simulated world. A supervisor restarts every
 * node that exits, as Kubernetes would. SEEDS_FIRST and SEEDS_RUNS select the random schedules, and
 * an argument selects tests by a pattern. */
#include "cluster.h"

#include "base/prng.h"
#include "node/core/hosts.h"
#include "node/wire/identity.h"
#include "ring/ring.h"

#include <stdlib.h>

#define SEEDS "10.0.0.1:17000,10.0.0.2:17000,10.0.0.3:17000"

struct deployment {
    struct cluster c;
    bool wanted[CLUSTER_MAX]; /* the supervisor keeps this node running */
    uint64_t cluster;         /* the only cluster in which a group has had a leader; 0: none yet */
};

static void deployment_init(struct deployment *d, uint32_t running)
{
    *d = (struct deployment){0};
    cluster_prepare(&d->c, CLUSTER_MAX, 0, 0);
    for (uint32_t i = 0; i < CLUSTER_MAX; i++) {
        d->c.member[i].config.seeds = (struct node_seeds){SEEDS};
        d->c.member[i].config.wal_segment_bytes = 128u << 10;
        d->c.member[i].may_exit = true;
        d->wanted[i] = i < running;
    }
}

/* Returns the id of the cluster that the node belongs to, or 0. */
static uint64_t cluster_of(const struct deployment *d, uint32_t i)
{
    struct ring_row row;
    const struct node *n = d->c.member[i].node;
    return n && node_ring_row(n, RING_ROW_SETTINGS, 0, &row) ? row.settings.cluster : 0;
}

/* Runs for `ms`, and fails if any node belongs to another cluster than the one that has served. */
static void run(struct deployment *d, uint64_t ms)
{
    for (uint64_t at = 0; at < ms; at += 50) {
        for (uint32_t i = 0; i < CLUSTER_MAX; i++)
            if (d->wanted[i] && !d->c.member[i].node) cluster_start(&d->c, i);
        cluster_run(&d->c, 50);
        uint32_t leader = cluster_leader(&d->c, 0);
        if (!d->cluster && leader != UINT32_MAX) d->cluster = cluster_of(d, leader);
        for (uint32_t i = 0; i < CLUSTER_MAX && d->cluster; i++)
            if (cluster_of(d, i) && cluster_of(d, i) != d->cluster)
                fail_msg("host %u belongs to a second cluster", i + 1);
    }
}

/* Returns true if the map has exactly the wanted nodes, and only they are members of group 0. */
static bool is_whole(struct deployment *d)
{
    struct ring_row row, group;
    uint32_t leader = cluster_leader(&d->c, 0), wanted = 0, listed = 0;
    if (leader == UINT32_MAX) return false;
    const struct node *n = d->c.member[leader].node;
    for (uint32_t i = 0; i < CLUSTER_MAX; i++) {
        const struct node *m = d->c.member[i].node;
        if (!d->wanted[i]) continue;
        wanted++;
        if (!m || !node_is_active(m) || !node_ring_row(n, RING_ROW_NODE, node_id(m), &row) ||
            row.node.state != RING_NODE_SERVING || !row.node.client[0])
            return false;
    }
    for (uint32_t id = 1; id <= NODE_POSITIONS; id++)
        listed += node_ring_row(n, RING_ROW_NODE, id, &row) && row.node.state != RING_NODE_REMOVED;
    return listed == wanted && node_ring_row(n, RING_ROW_GROUP, 0, &group) &&
           !group.group.target_count && group.group.config.count == 3;
}

/* The limit of one minute is far below the dead-node timeout. */
static void await_whole(struct deployment *d)
{
    for (int i = 0; i < 600 && !is_whole(d); i++) run(d, 100);
    assert_true(is_whole(d));
}

static void crash(struct deployment *d, uint32_t i)
{
    if (d->c.member[i].node) cluster_kill(&d->c, i);
}

static void lose_disk(struct deployment *d, uint32_t i)
{
    crash(d, i);
    cluster_wipe(&d->c, i);
}

static void check(struct deployment *d, uint32_t i, const char *line, const char *reply)
{
    client_check(client_open(&d->c, i), line, reply);
}

TEST(no_cluster_forms_until_every_initial_seed_answers)
{
    struct deployment d;
    deployment_init(&d, 2);
    run(&d, 8000);
    assert_int_equal(cluster_of(&d, 0), 0);
    d.wanted[2] = d.wanted[3] = true;
    await_whole(&d);
    cluster_deinit(&d.c);
}

TEST(a_node_without_seeds_founds_no_cluster_beside_data_that_was_set_aside)
{
    struct cluster c;
    cluster_prepare(&c, 1, 1, 1);
    c.member[0].config.seeds.list = nullptr;
    c.member[0].config.has_set_aside = true;
    for (int i = 0; i < 2; i++) cluster_expect_refusal(&c, 0, "only data that was set aside");
    c.member[0].config.has_set_aside = false;
    cluster_start(&c, 0);
    cluster_settle(&c);
    client_check(client_open(&c, 0), "SET k v", "+OK\r\n");
    cluster_deinit(&c);
}

TEST(seeds_found_no_cluster_while_one_has_only_data_that_was_set_aside)
{
    for (uint32_t i = 0; i < 3; i++) {
        struct deployment d;
        deployment_init(&d, 3);
        d.c.member[i].config.has_set_aside = true;
        run(&d, 8000);
        assert_int_equal(d.cluster, 0);
        crash(&d, i);
        d.c.member[i].config.has_set_aside = false;
        await_whole(&d);
        cluster_deinit(&d.c);
    }
}

TEST(each_lost_disk_is_replaced_and_the_old_node_removed)
{
    for (int witness = 0; witness < 2; witness++) {
        struct deployment d;
        deployment_init(&d, 3);
        d.c.member[2].config.witness = witness;
        await_whole(&d);
        check(&d, 0, "SET k v", "+OK\r\n");
        for (uint32_t i = 0; i < 3; i++) {
            lose_disk(&d, i);
            await_whole(&d);
            assert_int_equal(node_id(d.c.member[i].node), 4 + i);
        }
        check(&d, 0, "GET k", "$1\r\nv\r\n");
        cluster_deinit(&d.c);
    }
}

TEST(a_disk_that_is_lost_before_the_first_map_is_replaced)
{
    for (uint32_t lost = 0; lost < 3; lost++) {
        struct deployment d;
        deployment_init(&d, 3);
        while (!cluster_of(&d, 0)) run(&d, 50);
        lose_disk(&d, lost);
        await_whole(&d);
        cluster_deinit(&d.c);
    }
}

TEST(a_voter_whose_disk_returns_to_the_time_before_it_joined_joins_again)
{
    struct deployment d;
    deployment_init(&d, 3);
    await_whole(&d);
    check(&d, 0, "SET k v", "+OK\r\n");
    lose_disk(&d, 2);
    cluster_start(&d.c, 2);
    crash(&d, 2);
    cluster_copy_disk(&d.c, 2);
    await_whole(&d);
    assert_int_equal(node_id(d.c.member[2].node), 4);
    crash(&d, 2);
    cluster_restore_disk(&d.c, 2);
    run(&d, 5000);
    await_whole(&d);
    assert_int_equal(node_id(d.c.member[2].node), 5);
    check(&d, 2, "GET k", "$1\r\nv\r\n");
    cluster_deinit(&d.c);
}

/* The others dial at their own pace, so the first host returns at several moments. In half of the
 * runs its machine then stalls for longer than it listens. */
TEST(a_host_that_is_set_back_to_when_it_was_alone_serves_no_old_data, CI)
{
    for (uint64_t run = 0; run < 8; run++) {
        struct cluster c;
        SCOPED_BUF reply = {};
        cluster_init(&c, 1, 1, 0);
        c.member[0].config.seeds.wait_ms = 0;
        c.member[0].may_exit = true;
        client_check(client_open(&c, 0), "SET k old", "+OK\r\n");
        cluster_copy_disk(&c, 0);
        cluster_join(&c, 1, 0);
        cluster_join(&c, 2, 0);
        cluster_run(&c, 10'000);
        client_check(client_open(&c, 1), "SET k new", "+OK\r\n");
        cluster_kill(&c, 0);
        cluster_restore_disk(&c, 0);
        cluster_run(&c, 3000 + run / 2 * 370);
        cluster_start(&c, 0);
        struct client *k = client_open(&c, 0);
        client_sendf(k, "SET k lost GET");
        client_sendf(client_open(&c, 0), "GET k");
        if (run % 2) {
            cluster_isolate(&c, 0, true);
            cluster_run(&c, 300);
            world_pause(c.w, 0, 3 * SECOND);
            cluster_run(&c, 3100);
            cluster_isolate(&c, 0, false);
        }
        cluster_run(&c, 6000);
        assert_int_equal(k[0].got.size + k[1].got.size, 0);
        assert_null(k->conn);
        client_check(client_open(&c, 1), "GET k", "$3\r\nnew\r\n");
        cluster_deinit(&c);
    }
}

TEST(a_lone_host_does_not_wait_for_a_host_that_it_has_let_join)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    c.member[0].config.seeds.wait_ms = 0;
    cluster_kill(&c, 0);
    cluster_start(&c, 0);
    cluster_prepare_join(&c, 1, 0, false);
    cluster_start(&c, 1);
    for (int ms = 0; ms < 1500 && hosts_is_alone(c.member[0].node); ms++) cluster_run(&c, 1);
    assert_false(hosts_is_alone(c.member[0].node));
    cluster_kill(&c, 1);
    struct client *k = client_open(&c, 0);
    client_sendf(k, "SET k 1");
    cluster_run(&c, 2500);
    assert_true(bytes_equal(buf_bytes(&k->got), BYTES("+OK\r\n")));
    cluster_deinit(&c);
}

/* A silent fourth seed prolongs the rounds of the second. The others therefore dial it as members
 * while it still holds their earlier answers. */
TEST(an_initial_seed_takes_its_replicas_although_it_could_join)
{
    struct cluster c;
    cluster_prepare(&c, 4, 3, 1);
    world_block(c.w, 1, 3, true);
    world_boot(c.w, 3); /* refuses the others at once */
    world_die(c.w, 3), world_reap(c.w, 3, WORLD_EXIT);
    for (uint32_t i = 0; i < 3; i++) {
        c.member[i].config.seeds.initial_size = 3;
        cluster_start(&c, i);
    }
    cluster_settle(&c);
    client_check(client_open(&c, 2), "MSET a 1 b 2 c 3", "+OK\r\n");
    cluster_deinit(&c);
}

TEST(a_new_cluster_does_not_wait_for_leases_that_nobody_has_granted)
{
    struct cluster c;
    cluster_prepare(&c, 3, 0, 0);
    for (uint32_t i = 0; i < 3; i++) {
        c.member[i].config.timing.lease_ms = 5000;
        cluster_start(&c, i);
    }
    cluster_run(&c, 2000);
    assert_int_not_equal(cluster_leader(&c, 0), UINT32_MAX);
    cluster_deinit(&c);
}

/* Earlier releases derived the cluster id from the addresses alone. */
TEST(a_directory_that_got_its_id_without_seeds_and_never_took_part_is_refused)
{
    struct cluster c;
    struct identity id = {.cluster = 7, .node = 1, .disk = 1, .groups = 1, .replicas = 3};
    cluster_prepare(&c, 3, 0, 0);
    for (; id.node_count < 3; id.node_count++)
        strcpy(id.address[id.node_count + 1], c.member[id.node_count].peer);
    world_boot(c.w, 0), world_enter(c.w, 0);
    assert_int_equal(identity_save(world_io(c.w, 0), &id), 0);
    world_leave(c.w, 0), world_die(c.w, 0), world_reap(c.w, 0, WORLD_EXIT);
    cluster_expect_refusal(&c, 0, "never took part");
    cluster_deinit(&c);
}

TEST(an_empty_first_seed_that_reaches_nobody_waits)
{
    struct deployment d;
    deployment_init(&d, 3);
    await_whole(&d);
    cluster_isolate(&d.c, 0, true);
    lose_disk(&d, 0);
    run(&d, 15000);
    cluster_isolate(&d.c, 0, false);
    await_whole(&d);
    cluster_deinit(&d.c);
}

TEST(a_lost_majority_is_not_recovered)
{
    struct deployment d;
    deployment_init(&d, 3);
    await_whole(&d);
    lose_disk(&d, 0), lose_disk(&d, 1);
    run(&d, 20000);
    assert_int_equal(node_id(d.c.member[0].node), 0);
    assert_int_equal(cluster_leader(&d.c, 0), UINT32_MAX);
    cluster_deinit(&d.c);
}

TEST(survivors_or_the_setting_keep_empty_seeds_from_bootstrapping)
{
    struct deployment d;
    deployment_init(&d, 5);
    await_whole(&d);
    for (uint32_t i = 0; i < 3; i++) lose_disk(&d, i);
    run(&d, 15000);
    for (uint32_t i = 0; i < CLUSTER_MAX; i++) {
        d.c.member[i].config.seeds.never_bootstrap = true;
        d.wanted[i] = i < 3;
        lose_disk(&d, i);
    }
    run(&d, 15000);
    cluster_deinit(&d.c);
}

/* Runs `SYNOD NODE verb` for the node on host i, through the next host. */
static void operate(struct deployment *d, const char *verb, uint32_t i, uint32_t id)
{
    char line[64];
    snprintf(line, sizeof line, "SYNOD NODE %s %u", verb, id);
    check(d, (i + 1) % 4, line, "+OK\r\n");
    run(d, 8000);
}

TEST(a_removed_node_stays_out_until_its_next_start_whatever_its_clock_shows)
{
    for (int64_t skew_ms = -3600000; skew_ms <= 3600000; skew_ms += 7200000) {
        struct deployment d;
        deployment_init(&d, 4);
        world_wall_jump(d.c.w, 3, skew_ms);
        await_whole(&d);
        operate(&d, "DRAIN", 3, 4);
        operate(&d, "REMOVE", 3, 4);
        assert_int_equal(node_id(d.c.member[3].node), 4);
        crash(&d, 3);
        await_whole(&d);
        assert_int_equal(node_id(d.c.member[3].node), 5);
        cluster_deinit(&d.c);
    }
}

/* No member dials a removed node, so only the answers to its probes reveal the cluster. */
TEST(a_first_seed_that_was_removed_while_it_was_down_joins_again)
{
    for (int keeps_disk = 0; keeps_disk < 2; keeps_disk++) {
        struct deployment d;
        deployment_init(&d, 4);
        await_whole(&d);
        operate(&d, "DRAIN", 0, 1);
        d.wanted[0] = false;
        (keeps_disk ? crash : lose_disk)(&d, 0);
        operate(&d, "REMOVE", 0, 1);
        d.wanted[0] = true;
        await_whole(&d);
        assert_int_equal(node_id(d.c.member[0].node), 5);
        cluster_deinit(&d.c);
    }
}

TEST(a_node_that_was_removed_before_it_finished_joining_joins_again)
{
    struct deployment d;
    deployment_init(&d, 4);
    d.wanted[3] = false;
    cluster_start(&d.c, 3);
    crash(&d, 3);
    cluster_copy_disk(&d.c, 3); /* it has a data directory id, but no node id */
    d.wanted[3] = true;
    await_whole(&d);
    operate(&d, "DRAIN", 3, 4);
    operate(&d, "REMOVE", 3, 4);
    crash(&d, 3);
    cluster_restore_disk(&d.c, 3);
    await_whole(&d);
    cluster_deinit(&d.c);
}

/* ---- random schedules, which begin before the cluster exists ---- */

static int first_schedule(void)
{
    const char *first = getenv("SEEDS_FIRST");
    return first ? atoi(first) : 1;
}

static int end_of_schedules(void)
{
    const char *runs = getenv("SEEDS_RUNS");
    return first_schedule() + (runs ? atoi(runs) : (int)test_rounds(4));
}

static void schedule_begin(struct deployment *d, struct prng *random, int number)
{
    if (getenv("SEEDS_RUNS")) print_message("schedule %d\n", number);
    prng_init(random, (uint64_t)number);
    deployment_init(d, 4);
}

/* Crashes a node, or cuts, slows down or restores links, and then lets time pass. */
static void run_fault(struct deployment *d, struct prng *random)
{
    uint32_t a = (uint32_t)prng_below(random, 4), b = (a + 1 + (uint32_t)prng_below(random, 3)) % 4;
    switch (prng_below(random, 7)) {
    case 0: crash(d, a); break;
    case 1: cluster_isolate(&d->c, a, true); break;
    case 2: world_block(d->c.w, a, b, true); break;
    case 3: world_link(d->c.w, a, b)->jitter_ns = prng_below(random, 200) * 1000000; break;
    default: cluster_isolate(&d->c, a, false); break;
    }
    run(d, 50 + prng_below(random, prng_below(random, 4) ? 1500 : 6000));
}

static void repair_network(struct deployment *d)
{
    for (uint32_t a = 0; a < CLUSTER_MAX; a++) {
        cluster_isolate(&d->c, a, false);
        for (uint32_t b = 0; b < CLUSTER_MAX; b++) world_link(d->c.w, a, b)->jitter_ns = 0;
    }
}

/* One disk is lost between two repairs, at any moment. */
TEST(random_faults_leave_one_cluster_with_every_node)
{
    for (int number = first_schedule(); number < end_of_schedules(); number++) {
        struct deployment d;
        struct prng random;
        schedule_begin(&d, &random, number);
        for (int round = 0; round < 2; round++) {
            uint64_t loss_at = prng_below(&random, 12);
            for (uint64_t step = 0; step < 12; step++) {
                if (step == loss_at) lose_disk(&d, (uint32_t)prng_below(&random, 4));
                run_fault(&d, &random);
            }
            repair_network(&d);
            await_whole(&d);
        }
        cluster_deinit(&d.c);
    }
}

static uint32_t member_count(const struct deployment *d)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < CLUSTER_MAX; i++) count += cluster_of(d, i) != 0;
    return count;
}

static bool another_seed_is_a_member(const struct deployment *d, uint32_t host)
{
    for (uint32_t i = 0; i < 3; i++)
        if (i != host && cluster_of(d, i) == d->cluster && node_id(d->c.member[i].node))
            return true;
    return false;
}

/* Any number of disks is lost, so the cluster may never serve again. Once it has served, one seed
 * keeps its disk, or else every node has --bootstrap no. */
TEST(random_losses_of_many_disks_never_start_a_second_cluster)
{
    for (int number = first_schedule(); number < end_of_schedules(); number++) {
        struct deployment d;
        struct prng random;
        bool forbidden = false;
        schedule_begin(&d, &random, number);
        for (int step = 0; step < 40; step++) {
            uint32_t host = prng_below(&random, 3) ? (uint32_t)prng_below(&random, 4) : 0;
            if (step % 10 == 0) repair_network(&d);
            if (d.cluster && number % 2 && !forbidden) {
                forbidden = true;
                for (uint32_t i = 0; i < 4; i++) {
                    d.c.member[i].config.seeds.never_bootstrap = true;
                    crash(&d, i);
                }
            }
            if (prng_below(&random, d.cluster ? 2 : 5) == 0 &&
                (!d.cluster || forbidden || another_seed_is_a_member(&d, host)))
                lose_disk(&d, host);
            run_fault(&d, &random);
        }
        repair_network(&d);
        run(&d, 15000);
        /* A cluster that lost its majority before it first served stays down like any other. */
        assert_true(d.cluster || member_count(&d) == 1);
        cluster_deinit(&d.c);
    }
}
