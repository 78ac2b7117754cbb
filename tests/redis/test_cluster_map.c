/* Tests for the commands that change the cluster map: the rows that each command writes, and the
 * requests that it rejects. */
#include "redis/world.h"
#include "ring/certificates.h"
#include "ring/ring.h"
#include "shard/key_layout.h"

#include <stdio.h>
#include <stdlib.h>

#define GROUPS 2

static const char *run_blob(struct world *w, const char *what, struct bytes blob)
{
    struct bytes v[] = {BYTES("synod"), BYTES("map"), bytes_str(what), blob};
    return world_run_args(w, v, 4);
}

static struct ring_row row_of(struct world *w, uint8_t type, uint32_t id)
{
    struct buf suffix = {0}, key = {0};
    struct ring_row row = {0};
    ring_row_key(&suffix, type, id);
    keys_system(&key, buf_bytes(&suffix));
    for (size_t i = 0; i < w->count; i++)
        if (bytes_equal(buf_bytes(&w->rows[i].key), buf_bytes(&key)))
            assert_true(ring_row_decode(buf_bytes(&w->rows[i].value), &row));
    buf_deinit(&suffix), buf_deinit(&key);
    return row;
}

static struct ring_node node_of(struct world *w, uint32_t id)
{
    return row_of(w, RING_ROW_NODE, id).node;
}

static struct ring_group group_of(struct world *w, uint32_t id)
{
    return row_of(w, RING_ROW_GROUP, id).group;
}

static uint64_t epoch(struct world *w)
{
    return row_of(w, RING_ROW_SETTINGS, 0).settings.epoch;
}

static struct ring_group group_row(uint32_t id)
{
    struct ring_group g = {.id = id,
                           .state = RING_GROUP_SERVING,
                           .slot_lo = (uint16_t)(id * 8192),
                           .slot_hi = (uint16_t)(id * 8192 + 8192),
                           .config.count = 3,
                           .config.next_replica = 4};
    for (uint16_t i = 0; i < 3; i++)
        g.config.member[i] =
            (struct paxos_member){.replica = (uint16_t)(i + 1), .node = (uint16_t)(i + 1)};
    return g;
}

/* Bootstraps nodes 1 to 3 with disk ids 101 to 103, and two groups with a replica on each node. */
static void boot(struct world *w)
{
    struct buf row[1 + 3 + GROUPS] = {0};
    struct bytes v[3 + 1 + 3 + GROUPS] = {BYTES("synod"), BYTES("map"), BYTES("boot")};
    world_init(w);
    w->now_ms = 1000;
    ring_row_encode(&(struct ring_row){.type = RING_ROW_SETTINGS,
                                       .settings = {.cluster = 7,
                                                    .replicas = 3,
                                                    .next_group = GROUPS,
                                                    .next_node = 4,
                                                    .cluster_version = CLUSTER_VERSION,
                                                    .dead_node_timeout_ms = 1000,
                                                    .moves_max = 4}},
                    &row[0]);
    for (uint16_t i = 1; i <= 3; i++) {
        struct ring_row r = {
            .type = RING_ROW_NODE,
            .node = {.id = i, .state = RING_NODE_SERVING, .capacity = 100, .disk = 100u + i}};
        snprintf(r.node.peer, sizeof r.node.peer, "10.0.0.%u:17000", i);
        ring_row_encode(&r, &row[i]);
    }
    for (uint32_t i = 0; i < GROUPS; i++)
        ring_row_encode(&(struct ring_row){.type = RING_ROW_GROUP, .group = group_row(i)},
                        &row[4 + i]);
    for (size_t i = 0; i < 4 + GROUPS; i++) v[3 + i] = buf_bytes(&row[i]);
    assert_string_equal(world_run_args(w, v, 3 + 4 + GROUPS), "OK");
    for (size_t i = 0; i < 4 + GROUPS; i++) buf_deinit(&row[i]);
}

static void report(struct world *w, const struct ring_group *g)
{
    struct buf row = {0};
    ring_row_encode(&(struct ring_row){.type = RING_ROW_GROUP, .group = *g}, &row);
    assert_string_equal(run_blob(w, "report", buf_bytes(&row)), "OK");
    buf_deinit(&row);
}

#define EXPECT_BEGINS(w, line, start)                                                              \
    assert_memory_equal(world_run((w), (line)), (start), strlen(start))
#define JOIN_4 "synod map join 104 100 10.0.0.4:17000 10.0.0.4:7000 \"\" east"

TEST(changes_before_bootstrap_return_tryagain)
{
    WORLD(w);
    EXPECT_BEGINS(&w, "synod node drain 1", "TRYAGAIN");
    EXPECT_BEGINS(&w, JOIN_4, "TRYAGAIN");
    world_deinit(&w);
}

TEST(a_map_is_written_once_and_a_second_boot_changes_nothing)
{
    struct world w;
    boot(&w);
    assert_int_equal(epoch(&w), 1);
    assert_int_equal(node_of(&w, 3).epoch, 1);
    size_t rows = w.count;
    struct bytes v[] = {BYTES("synod"), BYTES("map"), BYTES("boot")};
    assert_string_equal(world_run_args(&w, v, 3), "OK");
    assert_false(w.wrote);
    assert_int_equal(w.count, rows);
    world_deinit(&w);
}

TEST(a_joining_node_gets_the_next_id_and_keeps_it_on_retries)
{
    struct world w;
    boot(&w);
    EXPECT_RUN(&w, JOIN_4, "4");
    EXPECT_RUN(&w, JOIN_4, "4");
    assert_int_equal(node_of(&w, 4).state, RING_NODE_JOINING);
    assert_string_equal(node_of(&w, 4).zone, "east");
    EXPECT_RUN(&w, "synod map join 105 100 10.0.0.5:17000 10.0.0.5:7000 \"\" east", "5");
    EXPECT_RUN(&w, "synod map join 104 300 10.0.0.9:17000 10.0.0.9:7000 \"\" west",
               "4"); /* The node has a new address. */
    assert_string_equal(node_of(&w, 4).peer, "10.0.0.9:17000");
    assert_int_equal(node_of(&w, 4).capacity, 100);
    world_deinit(&w);
}

/* Joins the node with this disk id at an address of its own. Returns the reply. */
static const char *join_disk(struct world *w, int disk, const char *options)
{
    char line[120];
    snprintf(line, sizeof line, "synod map join %d 100 h%d:1 h%d:2 \"\" z %s", disk, disk, disk,
             options);
    return world_run(w, line);
}

TEST(the_limit_of_255_applies_to_live_nodes)
{
    struct world w;
    boot(&w);
    for (int id = 4; id <= NODE_POSITIONS; id++)
        assert_int_equal(atoi(join_disk(&w, 100 + id, "")), id);
    EXPECT_RUN(&w, "synod node remove 9", "OK");
    assert_string_equal(join_disk(&w, 500, ""), "264");
    assert_non_null(strstr(join_disk(&w, 501, ""), "has 255 nodes"));
    EXPECT_BEGINS(&w, "synod node drain 9", "ERR there is no node 9");
    EXPECT_RUN(&w, "synod node remove 264", "OK");
    assert_string_equal(join_disk(&w, 501, ""), "519");
    assert_non_null(strstr(join_disk(&w, 109, "ids 9 0"), "REMOVED node 9 "));
    world_deinit(&w);
}

TEST(a_new_id_is_above_the_ids_that_the_sender_knows_and_ids_end_cleanly)
{
    struct world w;
    boot(&w);
    assert_string_equal(join_disk(&w, 500, "ids 0 256 witness"), "259");
    assert_true(node_of(&w, 259).witness);
    assert_string_equal(join_disk(&w, 501, "ids 0 5"), "260");
    assert_string_equal(join_disk(&w, 502, "ids 0 65534"), "65534");
    assert_non_null(strstr(join_disk(&w, 503, ""), "all of its 65534 node ids"));
    assert_string_equal(join_disk(&w, 502, "ids 65534 65535"), "65534");
    world_deinit(&w);
}

TEST(a_position_is_not_reused_while_a_group_lists_its_removed_node)
{
    struct world w;
    struct ring_group g = group_row(1);
    boot(&w);
    EXPECT_RUN(&w, JOIN_4, "4");
    EXPECT_RUN(&w, "synod node remove 4", "OK");
    g.config.member[2].node = 4, g.config_position = 9;
    report(&w, &g);
    assert_string_equal(join_disk(&w, 500, "ids 0 259"), "260");
    world_deinit(&w);
}

TEST(a_repeated_join_keeps_the_capacity_that_the_operator_set)
{
    struct world w;
    boot(&w);
    EXPECT_RUN(&w, JOIN_4, "4");
    EXPECT_RUN(&w, "synod node capacity 4 300", "OK");
    EXPECT_RUN(&w, JOIN_4, "4");
    assert_int_equal(node_of(&w, 4).capacity, 300);
    world_deinit(&w);
}

TEST(a_new_disk_at_a_known_address_replaces_the_node_only_if_it_is_down)
{
    struct world w;
    boot(&w);
    EXPECT_BEGINS(&w, "synod map join 999 100 10.0.0.2:17000 10.0.0.2:7000 \"\" z", "INUSE");
    EXPECT_RUN(&w, "synod map state 2 4", "OK"); /* State 4 is RING_NODE_DOWN. */
    EXPECT_RUN(&w, "synod map join 999 100 10.0.0.2:17000 10.0.0.2:7000 \"\" z", "4");
    assert_int_equal(node_of(&w, 2).state, RING_NODE_DEAD);
    assert_int_equal(node_of(&w, 2).disk, 102);
    EXPECT_RUN(&w, "synod map join 999 100 10.0.0.2:17000 10.0.0.2:7000 \"\" z",
               "4"); /* A repeated join returns the same replacement node. */
    assert_int_equal(node_of(&w, 2).peer[0], '1');
    world_deinit(&w);
}

TEST(a_draining_node_resumes_draining_after_it_was_down)
{
    struct world w;
    boot(&w);
    EXPECT_RUN(&w, JOIN_4, "4");
    EXPECT_RUN(&w, "synod map state 4 2", "OK");
    EXPECT_RUN(&w, "synod node drain 1", "OK");
    EXPECT_BEGINS(&w, "synod node remove 1", "TRYAGAIN node 1 still holds 2 replicas");
    EXPECT_RUN(&w, "synod map state 1 4", "OK");
    assert_int_equal(node_of(&w, 1).state, RING_NODE_DOWN);
    EXPECT_RUN(&w, "synod map state 1 2", "OK");
    assert_int_equal(node_of(&w, 1).state, RING_NODE_DRAINING);
    EXPECT_RUN(&w, "synod map state 1 2", "OK"); /* The next driver reports the return too. */
    assert_int_equal(node_of(&w, 1).state, RING_NODE_DRAINING);
    EXPECT_RUN(&w, "synod node undrain 1", "OK");
    assert_int_equal(node_of(&w, 1).state, RING_NODE_SERVING);
    EXPECT_BEGINS(&w, "synod node undrain 1", "REFUSED");
    world_deinit(&w);
}

TEST(a_drain_that_would_leave_too_few_nodes_is_rejected)
{
    struct world w;
    boot(&w);
    EXPECT_BEGINS(&w, "synod node drain 1", "REFUSED draining node 1 would leave 2 nodes");
    assert_false(w.wrote);
    EXPECT_RUN(&w, "synod set replicas 2 force", "OK");
    EXPECT_RUN(&w, "synod node drain 1", "OK");
    EXPECT_RUN(&w, "synod node drain 1", "OK");
    EXPECT_BEGINS(&w, "synod node drain 2", "REFUSED");
    world_deinit(&w);
}

/* The first join decides permanently whether a node is a witness. Two data nodes and a witness are
 * enough for groups of three. A replica moves only between nodes of the same kind. */
TEST(a_witness_counts_as_the_third_replica_and_takes_no_data)
{
    struct world w;
    boot(&w);
    EXPECT_RUN(&w, JOIN_4 " witness", "4");
    assert_true(node_of(&w, 4).witness);
    EXPECT_BEGINS(&w, "synod node drain 1", "REFUSED draining node 1 would leave 2 nodes");
    EXPECT_RUN(&w, "synod map state 4 2", "OK");
    EXPECT_RUN(&w, JOIN_4, "4");
    assert_true(node_of(&w, 4).witness);
    EXPECT_RUN(&w, "synod map join 103 100 10.0.0.3:17000 10.0.0.3:7000 \"\" east witness", "3");
    assert_false(node_of(&w, 3).witness);
    EXPECT_BEGINS(&w, "synod map join 105 100 10.0.0.5:17000 10.0.0.5:7000 \"\" east other", "ERR");

    EXPECT_RUN(
        &w, "synod group move 0 1 4",
        "REFUSED node 4 is a witness node, and cannot receive a data replica; choose a data node");
    EXPECT_RUN(&w, "synod node drain 1", "OK");
    EXPECT_BEGINS(&w, "synod node drain 2", "REFUSED draining node 2 would leave 1 nodes");
    world_deinit(&w);
}

TEST(a_node_that_a_group_needs_for_its_majority_is_not_drained)
{
    struct world w;
    boot(&w);
    EXPECT_RUN(&w, JOIN_4, "4");
    EXPECT_RUN(&w, "synod map state 4 2", "OK");
    EXPECT_RUN(&w, "synod map join 105 100 10.0.0.5:17000 10.0.0.5:7000 \"\" z", "5");
    EXPECT_RUN(&w, "synod map state 5 2", "OK");
    EXPECT_RUN(&w, "synod map state 2 4", "OK");
    EXPECT_BEGINS(&w, "synod node drain 1",
                  "REFUSED draining node 1 would leave group 0 without a live majority");
    EXPECT_BEGINS(&w, "synod node drain 2", "REFUSED node 2 is down");
    EXPECT_BEGINS(&w, "synod node remove 1", "REFUSED node 1 still holds 2 replicas");
    EXPECT_BEGINS(&w, "synod node remove 2", "UNKNOWN node 2 is marked as dead");
    EXPECT_BEGINS(&w, "synod node remove 2",
                  "TRYAGAIN node 2 is marked as dead, and its 2 replicas");
    assert_int_equal(node_of(&w, 2).state, RING_NODE_DEAD);
    world_deinit(&w);
}

TEST(an_empty_node_is_removed_permanently_and_its_disk_cannot_rejoin)
{
    struct world w;
    boot(&w);
    EXPECT_RUN(&w, JOIN_4, "4");
    EXPECT_RUN(&w, "synod node remove 4", "OK");
    EXPECT_RUN(&w, "synod node remove 4", "OK");
    EXPECT_BEGINS(&w, JOIN_4, "REMOVED");
    EXPECT_RUN(&w, "synod map state 4 2", "ERR syntax error");
    EXPECT_RUN(&w, "synod map join 204 100 10.0.0.4:17000 10.0.0.4:7000 \"\" z",
               "5"); /* A new disk at the same address may join. */
    EXPECT_BEGINS(&w, "synod node remove 9", "ERR there is no node 9");
    world_deinit(&w);
}

TEST(a_target_lasts_until_a_report_shows_exactly_its_voters)
{
    struct world w;
    boot(&w);
    EXPECT_RUN(&w, JOIN_4, "4");
    EXPECT_RUN(&w, "synod map state 4 2", "OK");
    EXPECT_RUN(&w, "synod group move 0 1 4", "OK");
    assert_int_equal(group_of(&w, 0).target_count, 3);
    EXPECT_BEGINS(&w, "synod group move 0 2 4", "TRYAGAIN");
    EXPECT_BEGINS(&w, "synod group split 0", "TRYAGAIN");
    struct ring_group g = group_of(&w, 0);
    g.config_position = 5;
    g.config.member[g.config.count++] =
        (struct paxos_member){.replica = 4, .node = 4, .role = PAXOS_LEARNER};
    report(&w, &g);
    assert_int_equal(group_of(&w, 0).target_count, 3);
    g.config_position = 7;
    g.config.count = 3;
    g.config.member[0] = (struct paxos_member){.replica = 4, .node = 4};
    report(&w, &g);
    assert_int_equal(group_of(&w, 0).target_count, 0);
    assert_int_equal(group_of(&w, 0).config.member[0].node, 4);
    struct ring_group old = group_row(0);
    old.config_position = 6;
    report(&w, &old); /* A late report from a deposed leader changes nothing. */
    assert_false(w.wrote);
    assert_int_equal(group_of(&w, 0).config.member[0].node, 4);
    world_deinit(&w);
}

TEST(a_plan_from_before_a_request_of_an_operator_cannot_undo_it)
{
    struct world w;
    char line[64];
    boot(&w);
    EXPECT_RUN(&w, JOIN_4, "4");
    EXPECT_RUN(&w, "synod map state 4 2", "OK");
    unsigned planned = (unsigned)epoch(&w);
    EXPECT_RUN(&w, "synod group transfer 0 3", "OK");
    EXPECT_RUN(&w, "synod group move 1 1 4", "OK");
    EXPECT_BEGINS(&w, "synod group transfer 1 1", "REFUSED the replica of group 1 is moving away");
    snprintf(line, sizeof line, "synod map leader 0 1 %u", planned);
    EXPECT_BEGINS(&w, line, "REFUSED group 0 is held");
    snprintf(line, sizeof line, "synod map retarget 1 %u 1 2 3", planned);
    EXPECT_BEGINS(&w, line, "REFUSED group 1 is held");

    /* With the current map, the driver has a reason, such as a failure. */
    planned = (unsigned)epoch(&w);
    snprintf(line, sizeof line, "synod map leader 0 1 %u", planned);
    EXPECT_RUN(&w, line, "OK");
    snprintf(line, sizeof line, "synod map retarget 1 %u 1 2 3", planned);
    EXPECT_RUN(&w, line, "OK");
    for (uint32_t id = 0; id < GROUPS; id++) {
        struct ring_group g = group_of(&w, id);
        assert_false(ring_group_is_held(&g, 0));
    }
    world_deinit(&w);
}

TEST(a_hold_that_a_wrong_clock_dated_in_the_future_has_no_effect)
{
    struct ring_group g = {.hold = {.replicas_until_ms = 100 * RING_HOLD_MS}};
    assert_true(ring_group_is_held(&g, 99 * RING_HOLD_MS));
    assert_false(ring_group_is_held(&g, 90 * RING_HOLD_MS));
}

TEST(invalid_moves_and_leader_transfers_report_the_cause)
{
    struct world w;
    boot(&w);
    EXPECT_BEGINS(&w, "synod group move 0 9 1", "ERR node 9 has no replica");
    EXPECT_BEGINS(&w, "synod group move 0 1 2", "ERR node 2 already has a replica of group 0");
    EXPECT_BEGINS(&w, "synod group move 0 1 7", "ERR there is no node 7");
    EXPECT_BEGINS(&w, "synod group move 9 1 2", "ERR there is no group 9");
    EXPECT_BEGINS(&w, "synod group transfer 0 9", "ERR node 9 has no voting replica");
    EXPECT_RUN(&w, "synod group transfer 0 3", "OK");
    assert_int_equal(group_of(&w, 0).leader, 3);
    EXPECT_BEGINS(&w, "synod map retarget 0 99 1 1", "ERR node 1 is listed twice");
    EXPECT_BEGINS(&w, "synod group juggle 0", "ERR syntax");
    world_deinit(&w);
}

TEST(a_split_allocates_a_group_id_and_moves_the_slots_when_it_completes)
{
    struct world w;
    boot(&w);
    EXPECT_BEGINS(&w, "synod group split 1 8192", "ERR group 1 has slots 8192 to 16383");
    EXPECT_RUN(&w, "synod group split 1 9000", "2");
    assert_int_equal(group_of(&w, 1).slot_hi, 16384);
    assert_int_equal(group_of(&w, 2).state, RING_GROUP_CREATING);
    EXPECT_RUN(&w, "synod map born 1 9001", "OK"); /* This is not the requested split. */
    assert_false(w.wrote);
    EXPECT_RUN(&w, "synod map born 1 9000", "OK");
    assert_int_equal(group_of(&w, 1).slot_hi, 9000);
    assert_int_equal(group_of(&w, 2).slot_lo, 9000);
    assert_int_equal(group_of(&w, 2).slot_hi, 16384);
    assert_int_equal(group_of(&w, 2).state, RING_GROUP_SERVING);
    /* The child starts with its parent's members. Position 0 marks them as a guess, so that no
     * replica is removed because of them. */
    assert_int_equal(group_of(&w, 2).config.count, group_of(&w, 1).config.count);
    assert_int_equal(group_of(&w, 2).config_position, 0);
    EXPECT_RUN(&w, "synod map born 1 9000", "OK");
    assert_false(w.wrote);
    EXPECT_RUN(&w, "synod group split 1", "3");
    world_deinit(&w);
}

/* Bootstraps the cluster and splits group 1, which gives groups 0, 1 and 2. */
static void boot_three(struct world *w)
{
    boot(w);
    EXPECT_RUN(w, "synod group split 1 12000", "2");
    EXPECT_RUN(w, "synod map born 1 12000", "OK");
}

TEST(a_merge_is_sealed_once_and_then_ends_in_one_group)
{
    struct world w;
    boot_three(&w);
    EXPECT_BEGINS(&w, "synod group merge 0", "ERR group 0 holds the cluster map");
    EXPECT_BEGINS(&w, "synod group merge 2", "ERR group 2 holds the last slots");
    EXPECT_BEGINS(&w, "synod group merge 9", "ERR there is no group 9");
    /* A sealed group that is not part of a merge may reopen. */
    EXPECT_RUN(&w, "synod map open 2", "1");
    EXPECT_RUN(&w, "synod map sealed 2 5", "1");
    EXPECT_RUN(&w, "synod group merge 1", "2");
    assert_int_equal(group_of(&w, 1).merge_id, 2);
    assert_true(group_of(&w, 2).merging);
    EXPECT_BEGINS(&w, "synod group split 1", "TRYAGAIN");
    EXPECT_BEGINS(&w, "synod group split 2", "TRYAGAIN");
    EXPECT_BEGINS(&w, "synod group merge 1", "TRYAGAIN");
    EXPECT_RUN(&w, "synod map open 2", "1"); /* Cancels the merge. */
    assert_int_equal(group_of(&w, 1).merge_id, 0);
    assert_false(group_of(&w, 2).merging);

    EXPECT_RUN(&w, "synod group merge 1", "2");
    EXPECT_RUN(&w, "synod map sealed 2 7", "0");
    assert_int_equal(group_of(&w, 2).sealed, 7);
    EXPECT_RUN(&w, "synod map open 2", "0");     /* It is too late to cancel. */
    EXPECT_RUN(&w, "synod map sealed 2 6", "0"); /* A stale report. */
    assert_false(w.wrote);
    EXPECT_RUN(&w, "synod map merged 1 3", "OK"); /* A report about another merge. */
    assert_false(w.wrote);
    EXPECT_RUN(&w, "synod map merged 1 2", "OK");
    assert_int_equal(group_of(&w, 1).slot_hi, 16384);
    assert_int_equal(group_of(&w, 1).merge_id, 0);
    assert_true(ring_is_merged_away((struct ring_group[]){group_of(&w, 2)}));
    EXPECT_RUN(&w, "synod map merged 1 2", "OK");
    assert_false(w.wrote);
    EXPECT_BEGINS(&w, "synod group split 2", "ERR there is no group 2");
    EXPECT_RUN(&w, "synod group split 1", "16386"); /* Only the position is reused. */
    world_deinit(&w);
}

/* Neighbors on different nodes are first moved to the same nodes. If the left group moves away
 * after the right group was sealed, it is moved back. */
TEST(a_merge_needs_both_groups_on_the_same_nodes)
{
    struct world w;
    boot_three(&w);
    EXPECT_RUN(&w, JOIN_4, "4");
    EXPECT_RUN(&w, "synod map state 4 2", "OK");
    struct ring_group g = group_of(&w, 2);
    g.config_position = 5;
    g.config.member[0] = (struct paxos_member){.replica = 4, .node = 4};
    report(&w, &g);
    EXPECT_RUN(&w, "synod group merge 1", "2");
    assert_int_equal(group_of(&w, 2).target_count, 3);
    assert_true(ring_group_is_target((struct ring_group[]){group_of(&w, 2)}, 1));
    EXPECT_RUN(&w, "synod map sealed 2 7", "1"); /* The groups are still on different nodes. */
    assert_int_equal(group_of(&w, 1).merge_id, 0);

    g.config_position = 8;
    g.config.member[0] = (struct paxos_member){.replica = 5, .node = 1};
    report(&w, &g);
    EXPECT_RUN(&w, "synod group merge 1", "2");
    assert_int_equal(group_of(&w, 2).target_count, 0);
    EXPECT_RUN(&w, "synod map sealed 2 9", "0");
    g = group_of(&w, 1);
    g.config_position = 3;
    g.config.member[0] = (struct paxos_member){.replica = 4, .node = 4};
    report(&w, &g);
    assert_int_equal(group_of(&w, 1).target_count, 3);
    assert_true(ring_group_is_target((struct ring_group[]){group_of(&w, 1)}, 1));
    world_deinit(&w);
}

TEST(every_change_raises_the_epoch_by_one_and_marks_the_rows_it_changed)
{
    struct world w;
    boot(&w);
    uint64_t before = epoch(&w);
    EXPECT_RUN(&w, "synod group split 0", "2");
    assert_int_equal(epoch(&w), before + 1);
    assert_int_equal(group_of(&w, 0).epoch, before + 1);
    assert_int_equal(group_of(&w, 2).epoch, before + 1);
    assert_int_equal(group_of(&w, 1).epoch, 1);
    EXPECT_RUN(&w, "synod set dead-node-timeout-ms 5000", "OK");
    assert_int_equal(epoch(&w), before + 2);
    EXPECT_RUN(&w, "synod set moves-max 9000", "OK");
    assert_int_equal(row_of(&w, RING_ROW_SETTINGS, 0).settings.moves_max, 9000);
    EXPECT_BEGINS(&w, "synod set replicas 9", "ERR unknown setting");
    assert_int_equal(epoch(&w), before + 3);
    world_deinit(&w);
}

TEST(flushall_keeps_the_cluster_map)
{
    struct world w;
    boot(&w);
    EXPECT_RUN(&w, "set a 1", "OK");
    EXPECT_RUN(&w, "flushall", "OK");
    EXPECT_RUN(&w, "dbsize", "0");
    EXPECT_RUN(&w, "keys *", "[]");
    assert_int_equal(node_of(&w, 3).disk, 103);
    EXPECT_RUN(&w, JOIN_4, "4");
    world_deinit(&w);
}

TEST(truncated_or_out_of_range_rows_are_rejected)
{
    struct ring_row row = {.type = RING_ROW_GROUP, .group = group_row(1)}, back;
    struct buf bytes = {0};
    ring_row_encode(&row, &bytes);
    assert_true(ring_row_decode(buf_bytes(&bytes), &back));
    assert_memory_equal(&back.group.config, &row.group.config, sizeof back.group.config);
    for (size_t i = 0; i < bytes.size; i++)
        assert_false(ring_row_decode(bytes_of(bytes.data, i), &back));
    buf_u8(&bytes, 0);
    assert_false(ring_row_decode(buf_bytes(&bytes), &back));
    buf_clear(&bytes);
    row.group.slot_lo = row.group.slot_hi = 100;
    ring_row_encode(&row, &bytes);
    assert_true(ring_row_decode(buf_bytes(&bytes), &back));
    assert_int_equal(bytes.data[6]--, 100); /* slot_hi is now below slot_lo */
    assert_false(ring_row_decode(buf_bytes(&bytes), &back));
    buf_deinit(&bytes);
}

TEST(a_number_of_replicas_that_deletes_copies_needs_a_confirmation)
{
    struct world w;
    boot(&w);
    EXPECT_BEGINS(&w, "synod set replicas 1", "REFUSED lowering replicas from 3 to 1");
    EXPECT_BEGINS(&w, "synod set replicas 2", "REFUSED");
    EXPECT_BEGINS(&w, "synod set replicas 2 now", "ERR");
    EXPECT_BEGINS(&w, "synod set moves-max 2 force", "ERR");
    assert_false(w.wrote);
    EXPECT_RUN(&w, "synod set replicas 5", "OK");
    EXPECT_RUN(&w, "synod set replicas 3", "OK"); /* no group has grown yet */
    EXPECT_RUN(&w, "synod set replicas 1 force", "OK");
    assert_int_equal(row_of(&w, RING_ROW_SETTINGS, 0).settings.replicas, 1);
    world_deinit(&w);
}

/* ---- certificates ---- */

static const char *use_key(struct world *w, unsigned node, unsigned key, int64_t expiry_s)
{
    char line[128];
    snprintf(line, sizeof line, "synod map certificate %u %032x %lld", node, key,
             (long long)expiry_s);
    return world_run(w, line);
}

/* Returns -1 for an unknown key. */
static int state_of_key(struct world *w, unsigned key)
{
    char id[CERTIFICATE_ID_CHARS + 1];
    struct certificate c;
    snprintf(id, sizeof id, "%032x", key);
    struct bytes list = row_of(w, RING_ROW_PARAMETERS, 0).parameters.list;
    return certificates_find(list, id, &c) ? (int)c.state : -1;
}

TEST(a_removal_revokes_every_key_that_only_that_host_has_used)
{
    struct world w;
    boot(&w);
    EXPECT_RUN(&w, "synod map join 104 100 d:1 d:2 d:3 z", "4");
    for (unsigned key = 1; key <= 3; key++) assert_string_equal(use_key(&w, 4, key, 99), "OK");
    use_key(&w, 1, 3, 99), use_key(&w, 1, 4, 99);
    EXPECT_RUN(&w, "synod node remove 4", "OK");
    assert_int_equal(state_of_key(&w, 1), CERTIFICATE_REVOKED);
    assert_int_equal(state_of_key(&w, 2), CERTIFICATE_REVOKED);
    assert_int_equal(state_of_key(&w, 3), CERTIFICATE_SHARED);
    assert_int_equal(state_of_key(&w, 4), CERTIFICATE_OWNED);
    use_key(&w, 2, 1, 200), use_key(&w, 4, 5, 99);
    assert_int_equal(state_of_key(&w, 1), CERTIFICATE_REVOKED);
    assert_int_equal(state_of_key(&w, 5), -1);
    world_deinit(&w);
}

TEST(a_new_disk_inherits_the_keys_of_its_host_but_a_new_machine_does_not)
{
    enum { LATE, SAME_KEY, OTHER_KEY };
    for (int successor = LATE; successor <= OTHER_KEY; successor++) {
        struct world w;
        boot(&w);
        EXPECT_RUN(&w, "synod map join 104 100 d:1 d:2 d:3 z", "4");
        use_key(&w, 4, 1, 99), use_key(&w, 4, 2, 99);
        EXPECT_RUN(&w, "synod map state 4 4", "OK");
        EXPECT_RUN(&w, "synod map join 105 100 d:1 d:2 d:3 z", "5");
        if (successor != LATE) use_key(&w, 5, successor == SAME_KEY ? 2 : 3, 99);
        EXPECT_RUN(&w, "synod node remove 4 lane", "OK");
        for (unsigned key = 1; key <= 2; key++)
            assert_int_equal(state_of_key(&w, key),
                             successor == OTHER_KEY ? CERTIFICATE_REVOKED : CERTIFICATE_OWNED);
        EXPECT_RUN(&w, "synod node remove 5", "OK");
        assert_int_equal(state_of_key(&w, 1), CERTIFICATE_REVOKED);
        world_deinit(&w);
    }
}

TEST(a_full_list_of_certificates_drops_only_an_expired_one)
{
    struct world w;
    boot(&w);
    w.now_ms = 5000;
    use_key(&w, 1, 0, 4);
    for (unsigned key = 1; key <= CERTIFICATES_MAX; key++)
        assert_string_equal(use_key(&w, 1, key, INT64_MAX), "OK");
    assert_int_equal(state_of_key(&w, 0), -1);
    assert_non_null(strstr(use_key(&w, 1, 9999, INT64_MAX), "no room"));
    assert_int_equal(state_of_key(&w, 1), CERTIFICATE_OWNED);
    world_deinit(&w);
}
