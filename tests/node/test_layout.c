/* The number of groups that a cluster chooses at bootstrap. */
#include "cluster.h"

#include "ring/ring.h"

TEST(a_new_cluster_has_one_group_unless_it_has_more_nodes_than_replicas)
{
    static const struct {
        uint32_t nodes, replicas, groups;
    } row[] = {{1, 0, 1}, {3, 0, 1}, {5, 0, 1}, {4, 3, 16}};
    for (size_t i = 0; i < sizeof row / sizeof *row; i++) {
        struct cluster c;
        cluster_init(&c, row[i].nodes, 0, row[i].replicas);
        assert_int_equal(node_group_count(c.member[0].node), row[i].groups);
        cluster_deinit(&c);
    }
}

TEST(a_new_cluster_at_an_older_version_has_16_groups)
{
    struct cluster c;
    cluster_init_held(&c, 1, 0, 0);
    assert_int_equal(node_group_count(c.member[0].node), 16);
    cluster_deinit(&c);
}

static void expect_failed_bootstrap(uint32_t groups, bool held)
{
    struct cluster c;
    cluster_prepare(&c, 2, 0, 0);
    c.member[1].config.groups = groups;
    c.member[1].config.hold_cluster_version = held;
    for (uint32_t i = 0; i < 2; i++) c.member[i].may_exit = true, cluster_start(&c, i);
    cluster_run(&c, 2000);
    assert_true(strstr(c.member[0].fatal_message, "same --groups") ||
                strstr(c.member[1].fatal_message, "same --groups"));
    assert_int_equal(cluster_leader(&c, 0), UINT32_MAX);
    cluster_deinit(&c);
}

TEST(initial_nodes_that_disagree_on_the_number_of_groups_form_no_cluster)
{
    expect_failed_bootstrap(16, false);
    expect_failed_bootstrap(0, true);
}

TEST_MAIN
