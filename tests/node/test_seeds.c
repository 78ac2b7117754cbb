/* Nodes that all start with the same --seeds, in the simulated world. A supervisor restarts every
 * node that exits, as Kubernetes would. SEEDS_RUNS sets the number of random schedules. */
#include "cluster.h"

#include "base/prng.h"
#include "ring/ring.h"

#include <stdlib.h>

#define SEEDS "10.0.0.1:17000,10.0.0.2:17000,10.0.0.3:17000"

struct fleet {
    struct cluster c;
    bool wanted[CLUSTER_MAX]; /* the supervisor keeps this node running */
    uint64_t cluster;         /* the only cluster in which a group has had a leader; 0: none yet */
};

static void fleet_init(struct fleet *f, uint32_t running)
{
    *f = (struct fleet){0};
    cluster_prepare(&f->c, CLUSTER_MAX, 0, 0);
    for (uint32_t i = 0; i < CLUSTER_MAX; i++) {
        f->c.member[i].config.initial_cluster = NULL;
        f->c.member[i].config.seeds.list = SEEDS;
        f->c.member[i].config.wal_segment_bytes = 128u << 10;
        f->c.member[i].may_exit = true;
        f->wanted[i] = i < running;
    }
}

/* Returns the id of the cluster that the node belongs to, or 0. */
static uint64_t cluster_of(const struct fleet *f, uint32_t i)
{
    struct ring_row row;
    const struct node *n = f->c.member[i].node;
    return n && node_ring_row(n, RING_ROW_SETTINGS, 0, &row) ? row.settings.cluster : 0;
}

/* Runs for `ms`, and fails if any node belongs to another cluster than the one that has served. */
static void run(struct fleet *f, uint64_t ms)
{
    for (uint64_t at = 0; at < ms; at += 50) {
        for (uint32_t i = 0; i < CLUSTER_MAX; i++)
            if (f->wanted[i] && !f->c.member[i].node) cluster_start(&f->c, i);
        cluster_run(&f->c, 50);
        uint32_t leader = cluster_leader(&f->c, 0);
        if (!f->cluster && leader != UINT32_MAX) f->cluster = cluster_of(f, leader);
        for (uint32_t i = 0; i < CLUSTER_MAX && f->cluster; i++)
            if (cluster_of(f, i) && cluster_of(f, i) != f->cluster)
                fail_msg("host %u belongs to a second cluster", i + 1);
    }
}

/* Returns true if the map has exactly the wanted nodes, and only they are members of group 0. */
static bool is_whole(struct fleet *f)
{
    struct ring_row row, group;
    uint32_t leader = cluster_leader(&f->c, 0), wanted = 0, listed = 0;
    if (leader == UINT32_MAX) return false;
    const struct node *n = f->c.member[leader].node;
    for (uint32_t i = 0; i < CLUSTER_MAX; i++) {
        const struct node *m = f->c.member[i].node;
        if (!f->wanted[i]) continue;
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
static void await_whole(struct fleet *f)
{
    for (int i = 0; i < 600 && !is_whole(f); i++) run(f, 100);
    assert_true(is_whole(f));
}

static void crash(struct fleet *f, uint32_t i)
{
    if (f->c.member[i].node) cluster_kill(&f->c, i);
}

static void lose_disk(struct fleet *f, uint32_t i)
{
    crash(f, i);
    world_format(f->c.w, i);
    engine_mem_disk_free(f->c.member[i].disk);
    f->c.member[i].disk = engine_mem_disk_new();
}

static void check(struct fleet *f, uint32_t i, const char *line, const char *reply)
{
    client_check(client_open(&f->c, i), line, reply);
}

static void no_cluster_forms_until_every_initial_seed_answers(void **state)
{
    struct fleet f;
    (void)state;
    fleet_init(&f, 2);
    run(&f, 8000);
    assert_int_equal(cluster_of(&f, 0), 0);
    f.wanted[2] = f.wanted[3] = true;
    await_whole(&f);
    cluster_deinit(&f.c);
}

static void each_lost_disk_is_replaced_and_the_old_node_removed(void **state)
{
    (void)state;
    for (int witness = 0; witness < 2; witness++) {
        struct fleet f;
        fleet_init(&f, 3);
        f.c.member[2].config.witness = witness;
        await_whole(&f);
        check(&f, 0, "SET k v", "+OK\r\n");
        for (uint32_t i = 0; i < 3; i++) {
            lose_disk(&f, i);
            await_whole(&f);
            assert_int_equal(node_id(f.c.member[i].node), 4 + i);
        }
        check(&f, 0, "GET k", "$1\r\nv\r\n");
        cluster_deinit(&f.c);
    }
}

static void a_disk_that_is_lost_before_the_first_map_is_replaced(void **state)
{
    (void)state;
    for (uint32_t lost = 0; lost < 3; lost++) {
        struct fleet f;
        fleet_init(&f, 3);
        while (!cluster_of(&f, 0)) run(&f, 50);
        lose_disk(&f, lost);
        await_whole(&f);
        cluster_deinit(&f.c);
    }
}

static void a_lost_majority_is_not_recovered(void **state)
{
    struct fleet f;
    (void)state;
    fleet_init(&f, 3);
    await_whole(&f);
    lose_disk(&f, 0), lose_disk(&f, 1);
    run(&f, 20000);
    assert_int_equal(node_id(f.c.member[0].node), 0);
    assert_int_equal(cluster_leader(&f.c, 0), UINT32_MAX);
    cluster_deinit(&f.c);
}

static void survivors_or_the_setting_keep_empty_seeds_from_bootstrapping(void **state)
{
    struct fleet f;
    (void)state;
    fleet_init(&f, 5);
    await_whole(&f);
    for (uint32_t i = 0; i < 3; i++) lose_disk(&f, i);
    run(&f, 15000);
    for (uint32_t i = 0; i < CLUSTER_MAX; i++) {
        f.c.member[i].config.seeds.never_bootstrap = true;
        f.wanted[i] = i < 3;
        lose_disk(&f, i);
    }
    run(&f, 15000);
    cluster_deinit(&f.c);
}

static void a_removed_node_stays_out_until_its_next_start(void **state)
{
    struct fleet f;
    (void)state;
    fleet_init(&f, 4);
    await_whole(&f);
    check(&f, 0, "SYNOD NODE DRAIN 4", "+OK\r\n");
    run(&f, 8000);
    check(&f, 0, "SYNOD NODE REMOVE 4", "+OK\r\n");
    run(&f, 5000);
    assert_int_equal(node_id(f.c.member[3].node), 4);
    crash(&f, 3);
    await_whole(&f);
    assert_int_equal(node_id(f.c.member[3].node), 5);
    cluster_deinit(&f.c);
}

/* Crashes and partitions are unlimited. One disk is lost between two repairs, at any moment. */
static void run_faults(struct fleet *f, struct prng *random)
{
    uint64_t loss_at = prng_below(random, 12);
    for (uint64_t step = 0; step < 12; step++) {
        uint32_t a = (uint32_t)prng_below(random, 4), b = (uint32_t)prng_below(random, 4);
        if (step == loss_at) lose_disk(f, a);
        switch (prng_below(random, 6)) {
        case 0: crash(f, a); break;
        case 1: cluster_isolate(&f->c, a, true); break;
        case 2: world_block(f->c.w, a, (a + 1 + b % 3) % 4, true); break;
        default: cluster_isolate(&f->c, a, false); break;
        }
        run(f, 50 + prng_below(random, 1500));
    }
    for (uint32_t i = 0; i < CLUSTER_MAX; i++) cluster_isolate(&f->c, i, false);
}

static void random_faults_leave_one_cluster_with_every_node(void **state)
{
    const char *runs = getenv("SEEDS_RUNS");
    (void)state;
    for (int seed = 1; seed <= (runs ? atoi(runs) : 5); seed++) {
        struct fleet f;
        struct prng random;
        if (runs) print_message("schedule %d\n", seed);
        prng_init(&random, (uint64_t)seed);
        fleet_init(&f, 4);
        for (int round = 0; round < 2; round++) {
            run_faults(&f, &random);
            await_whole(&f);
        }
        cluster_deinit(&f.c);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(no_cluster_forms_until_every_initial_seed_answers),
        cmocka_unit_test(each_lost_disk_is_replaced_and_the_old_node_removed),
        cmocka_unit_test(a_disk_that_is_lost_before_the_first_map_is_replaced),
        cmocka_unit_test(a_lost_majority_is_not_recovered),
        cmocka_unit_test(survivors_or_the_setting_keep_empty_seeds_from_bootstrapping),
        cmocka_unit_test(a_removed_node_stays_out_until_its_next_start),
        cmocka_unit_test(random_faults_leave_one_cluster_with_every_node),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
