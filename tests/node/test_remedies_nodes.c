/* The remedies for findings about nodes, disks and clocks (remedy.h). */
#include "copies.h"
#include "remedy.h"

#include "node/core/core.h"
#include "redis/command/command.h"

#define MB 1000000ull

static void expect_ok(struct remedy *r)
{
    remedy_await_clear(r);
    assert_non_null(strstr(remedy_call(r, "INFO cluster"), "cluster_health:ok"));
    remedy_call(r, "SET k v");
}

static void write_once(struct remedy *r)
{
    remedy_call(r, "INCR n");
    cluster_run(r->c, 1000);
}

/* ---- nodes that are down ---- */

REMEDY(NOT_JOINED, a_new_cluster_forms_once_its_other_nodes_start)
{
    remedy_prepare(r, 3);
    cluster_start(r->c, 0);
    remedy_await(r, 30);
    remedy_follow(r, "Start the other nodes");
    cluster_start(r->c, 1), cluster_start(r->c, 2);
    expect_ok(r);
}

static void lose_third_node(struct remedy *r)
{
    remedy_start(r, 3);
    cluster_kill(r->c, 2);
    remedy_await(r, 30);
}

REMEDY(NODE_DOWN, a_node_that_is_down_is_restarted)
{
    lose_third_node(r);
    remedy_follow(r, "systemctl restart synod");
    cluster_start(r->c, 2);
    expect_ok(r);
}

REMEDY(NODE_DOWN, a_host_that_was_replaced_at_another_address_is_removed)
{
    lose_third_node(r);
    remedy_follow(r, "If the host is gone, add another one");
    cluster_join(r->c, 3, 0);
    remedy_await(r, 30);
    remedy_run(r, "synod node remove", NULL);
    expect_ok(r);
}

REMEDY(NO_SPARE, the_return_of_a_node_restores_the_margin)
{
    lose_third_node(r);
    remedy_follow(r, "Bring back");
    cluster_start(r->c, 2);
}

REMEDY(OUTAGE, an_outage_ends_when_a_majority_is_back)
{
    remedy_start(r, 3);
    cluster_kill(r->c, 1), cluster_kill(r->c, 2);
    remedy_await(r, 30);
    assert_non_null(strstr(r->text, "nodes 2, 3 are unreachable, so 1 of 1 groups have lost"));
    assert_null(strstr((const char *)r->reply.data, "node remove")); /* that needs a majority */
    remedy_follow(r, "Bring back the nodes");
    cluster_start(r->c, 1);
}

REMEDY(NODE_DEAD, a_dead_node_is_removed)
{
    remedy_start(r, 3);
    remedy_call(r, "SYNOD SET dead-node-timeout-ms 5000");
    cluster_join(r->c, 3, 0);
    cluster_kill(r->c, 2);
    remedy_await(r, 30);
    remedy_run(r, "synod node remove", NULL);
}

REMEDY(NODE_REPLACED, a_host_that_was_replaced_at_its_address_needs_only_its_moves, CI)
{
    remedy_start(r, 3);
    remedy_call(r, "SYNOD SET moves-max 0");
    cluster_kill(r->c, 2);
    cluster_wipe(r->c, 2);
    cluster_start(r->c, 2);
    remedy_await(r, 30);
    assert_null(strstr((const char *)r->reply.data, "network to"));
    remedy_run(r, "synod set moves-max", NULL);
    expect_ok(r);
}

static void supervise(struct remedy *r)
{
    for (int i = 0; i < 10; i++) {
        cluster_run(r->c, 1000);
        if (!r->c->member[1].node) cluster_start(r->c, 1);
    }
}

REMEDY(ROLLED_BACK, a_rolled_back_node_rejoins_once_the_others_are_back, CI)
{
    remedy_start(r, 3);
    cluster_copy_disk(r->c, 1);
    cluster_kill(r->c, 1), cluster_start(r->c, 1);
    cluster_run(r->c, 5000);
    cluster_kill(r->c, 0), cluster_kill(r->c, 1);
    cluster_run(r->c, 5000);
    cluster_restore_disk(r->c, 1);
    r->c->member[r->at = 1].may_exit = true;
    (r->load = supervise)(r);
    remedy_await(r, 3);
    remedy_follow(r, "Bring back the other nodes");
    cluster_start(r->c, 0);
    expect_ok(r);
}

REMEDY(COPY_REJECTED, a_clone_is_reported_until_it_stops)
{
    remedy_start(r, 3);
    cluster_start(r->c, add_clone(r->c, 1));
    remedy_await(r, 15);
    remedy_follow(r, "stop it");
    cluster_kill(r->c, 3);
}

REMEDY(ADDRESS_UNPROVEN, a_host_at_a_new_address_waits_until_the_move_is_confirmed)
{
    remedy_start(r, 3);
    struct member *m = &r->c->member[r->at = 1];
    cluster_kill(r->c, 1);
    m->config.peer = "10.0.0.2:18000";
    cluster_start(r->c, 1);
    remedy_await(r, 15);
    assert_non_null(strstr(r->text, "--moved-from 10.0.0.2:17000"));
    remedy_follow(r, "restart it with `--moved-from`");
    cluster_kill(r->c, 1);
    m->config.address.moved_from = "10.0.0.2:17000";
    cluster_start(r->c, 1);
    remedy_await_clear(r);
    assert_true(node_is_reachable(r->c->member[0].node, 2));
}

REMEDY(NODE_REJECTED, a_node_with_another_secret_gets_the_right_one)
{
    remedy_prepare(r, 3);
    for (int i = 0; i < 3; i++)
        r->c->member[i].config.secret = bytes_str("the secret of all nodes");
    remedy_boot(r);
    cluster_kill(r->c, 2);
    r->c->member[2].config.secret = bytes_str("the secret of another cluster");
    cluster_start(r->c, 2);
    remedy_await(r, 30);
    remedy_follow(r, "the same secret");
    cluster_kill(r->c, 2);
    r->c->member[2].config.secret = r->c->member[0].config.secret;
    cluster_start(r->c, 2);
    expect_ok(r);
}

/* ---- sick nodes ---- */

REMEDY(NODE_STALLED, a_node_resumes_with_its_disk)
{
    remedy_start(r, 3);
    world_disk(r->c->w, 2)->stalled = true;
    r->load = write_once;
    remedy_await(r, 20);
    remedy_follow(r, "resumes as soon as its disk does");
    world_disk_resume(r->c->w, 2);
    expect_ok(r);
}

REMEDY(OUTAGE, an_outage_has_the_remedy_of_its_cause)
{
    remedy_start(r, 3);
    world_disk(r->c->w, 1)->stalled = world_disk(r->c->w, 2)->stalled = true;
    client_sendf(client_open(r->c, 0), "SET k v");
    remedy_await(r, 10);
    assert_non_null(strstr(r->text, "nodes 2, 3 have stalled disks, so"));
    remedy_follow(r, "frozen file system");
    world_disk_resume(r->c->w, 1), world_disk_resume(r->c->w, 2);
}

REMEDY(NODE_PARTITIONED, a_partial_partition_is_opened)
{
    remedy_start(r, 3);
    world_block(r->c->w, 1, 2, true), world_block(r->c->w, 2, 1, true);
    remedy_await(r, 30);
    remedy_follow(r, "Open the network");
    world_block(r->c->w, 1, 2, false), world_block(r->c->w, 2, 1, false);
}

static void set_loss(struct remedy *r, uint32_t percent)
{
    for (uint32_t i = 0; i < 2; i++) {
        struct world_link *there = world_link(r->c->w, i, 2), *back = world_link(r->c->w, 2, i);
        there->delay_ppm = back->delay_ppm = percent * 10000;
        there->delay_ns = back->delay_ns = 200 * MILLISECOND;
    }
}

REMEDY(NODE_LAGGING, a_lossy_network_is_repaired, CI)
{
    remedy_start(r, 3);
    set_loss(r, 20);
    remedy_await(r, 60);
    remedy_follow(r, "Repair the node's network");
    set_loss(r, 0);
}

static void starve_one(struct remedy *r)
{
    for (int i = 0; i < 4; i++) world_pause(r->c->w, 2, 200 * MILLISECOND), cluster_run(r->c, 250);
}

static void starve_all(struct remedy *r)
{
    for (uint32_t i = 0; i < 3; i++)
        world_pause(r->c->w, i, 600 * MILLISECOND), cluster_run(r->c, 700);
}

static void flap(struct remedy *r)
{
    cluster_kill(r->c, 2), cluster_run(r->c, 2000);
    cluster_start(r->c, 2), cluster_run(r->c, 4000);
}

static void suffer_until(struct remedy *r, void (*fault)(struct remedy *r), uint32_t times,
                         const char *advice)
{
    remedy_start(r, 3);
    r->load = fault;
    remedy_await(r, times);
    remedy_follow(r, advice);
    r->load = NULL;
}

REMEDY(NODE_STARVED, a_starved_node_gets_cpu_time, CI)
{
    suffer_until(r, starve_one, 60, "more CPU time");
}

REMEDY(MOST_NODES_STARVED, a_starved_cluster_gets_cpu_time, CI)
{
    suffer_until(r, starve_all, 30, "more CPU time");
}

REMEDY(NODE_FLAPPING, a_probation_ends_after_the_crashes, CI)
{
    suffer_until(r, flap, 2, "repair the cause");
}

static uint64_t use_200_mb(void *ctx, uint64_t target_bytes)
{
    (void)ctx, (void)target_bytes;
    return 200 << 20;
}

REMEDY(NODE_MEMORY, a_node_gets_a_larger_memory_budget)
{
    remedy_prepare(r, 1);
    r->c->member[0].config.callbacks.resident_bytes = use_200_mb;
    remedy_boot(r);
    remedy_call(r, "CONFIG SET node-memory 256mb");
    remedy_await(r, 30);
    remedy_run(r, "CONFIG SET node-memory", "1gb");
    expect_ok(r);
}

/* ---- replicas ---- */

static void expect_tolerance(struct remedy *r)
{
    expect_ok(r);
    assert_non_null(strstr(remedy_call(r, "SYNOD STATUS FINDINGS"), "survives the loss of 1 node"));
}

REMEDY(FEW_HOSTS, a_single_node_gets_a_second_one_and_a_witness)
{
    remedy_start(r, 1);
    remedy_await(r, 10);
    remedy_follow(r, "one may be a witness");
    cluster_join(r->c, 1, 0);
    remedy_await(r, 20);
    cluster_join_witness(r->c, 2, 0);
    remedy_run(r, "synod set replicas", NULL);
    expect_tolerance(r);
}

REMEDY(FEW_REPLICAS, three_nodes_get_three_replicas)
{
    cluster_init(r->c, 3, 4, 1);
    remedy_await(r, 30);
    remedy_run(r, "synod set replicas", NULL);
    expect_tolerance(r);
}

REMEDY(REBUILDING, a_replica_is_rebuilt_once_the_others_are_up)
{
    remedy_start(r, 3);
    cluster_kill(r->c, 1), cluster_kill(r->c, 2);
    remedy_call(r, "SYNOD REBUILD 0");
    remedy_await(r, 30);
    remedy_follow(r, "another replica that is up");
    cluster_start(r->c, 1), cluster_start(r->c, 2);
    expect_tolerance(r);
}

REMEDY(ZONE_AT_RISK, a_cluster_in_two_zones_gets_a_third)
{
    remedy_prepare(r, 3);
    cluster_set_zones(r->c, "a,a,b,c");
    remedy_boot(r);
    remedy_await(r, 30);
    remedy_follow(r, "Run nodes in three zones");
    cluster_join(r->c, 3, 0);
    cluster_run(r->c, 5000);
    remedy_run(r, "synod set survive", NULL);
}

REMEDY(MOVES_STOPPED, moves_are_resumed)
{
    remedy_start(r, 3);
    remedy_call(r, "SYNOD SET moves-max 0");
    remedy_await(r, 30);
    remedy_run(r, "synod set moves-max", NULL);
}

/* A dump holds the payloads of DUMP, and no ids. */
REMEDY(IDS_USED, a_new_cluster_has_new_ids)
{
    SCOPED_BUF payload = {0};
    cluster_init_aged(r->c, 1, 1, (struct node_age){.replica_id = 40000});
    remedy_call(r, "HSET k f v");
    remedy_await(r, 30);
    remedy_follow(r, "move the data to a new cluster");
    struct client *k = client_open(r->c, 0);
    client_sendf(k, "DUMP k");
    struct bytes dump = client_reply(k, &payload);
    cluster_deinit(r->c);
    remedy_start(r, 1);
    client_sendf(k = client_open(r->c, 0), "*4\r\n$7\r\nRESTORE\r\n$1\r\nk\r\n$1\r\n0");
    client_send(k, dump);
    client_expect(k, "+OK\r\n");
}

/* ---- disks ---- */

static void leave_free(struct remedy *r, uint32_t node, uint64_t bytes)
{
    world_disk(r->c->w, node)->taken +=
        (uint64_t)io_disk_free_bytes(world_io(r->c->w, node)) - bytes;
}

REMEDY(DISK_FULL, full_disks_are_enlarged)
{
    remedy_start(r, 3);
    for (uint32_t i = 0; i < 3; i++) leave_free(r, i, 0);
    remedy_await(r, 30);
    remedy_follow(r, "Enlarge the disk");
    for (uint32_t i = 0; i < 3; i++) world_disk(r->c->w, i)->capacity *= 2;
    expect_ok(r);
}

static void fill_disk(struct remedy *r)
{
    world_disk(r->c->w, 0)->taken += MB / 10;
    cluster_run(r->c, 1000);
}

REMEDY(DISK_FILLING, a_disk_that_fills_up_is_enlarged_and_a_restart_does_not_hide_it)
{
    if (!command_named("synod|history")) skip();
    remedy_start(r, 1);
    leave_free(r, 0, 200 * MB);
    r->load = fill_disk;
    remedy_await(r, 30);
    assert_non_null(strstr(r->text, "will be full in about"));
    cluster_kill(r->c, 0), cluster_start(r->c, 0);
    fill_disk(r);
    assert_non_null(strstr(remedy_call(r, "SYNOD STATUS FINDINGS"), "will be full in about"));
    remedy_follow(r, "Enlarge the disk");
    world_disk(r->c->w, 0)->capacity += 100000 * MB;
}

static uint64_t two_gigabytes(struct engine *e)
{
    (void)e;
    return 2000ull * MB;
}

/* Such a node reserves 500 MB for compactions. */
static void start_with_two_gigabytes(struct remedy *r)
{
    static struct engine_ops ops;
    remedy_start(r, 1);
    world_disk(r->c->w, 0)->capacity += 2000ull * MB;
    struct engine *e = r->c->member[0].config.engine;
    ops = *e->ops;
    ops.disk_bytes = two_gigabytes;
    e->ops = &ops;
}

REMEDY(DISK_FILLING, a_warning_precedes_the_rejection_of_writes)
{
    start_with_two_gigabytes(r);
    leave_free(r, 0, 600 * MB);
    remedy_await(r, 30);
    assert_non_null(strstr(r->text, "writes stop below 5"));
    remedy_call(r, "SET a 1");
    remedy_follow(r, "Enlarge the disk");
    world_disk(r->c->w, 0)->capacity += 200 * MB;
}

REMEDY(DISK_FILLING, the_forecast_ends_where_writes_are_rejected)
{
    if (!command_named("synod|history")) skip();
    start_with_two_gigabytes(r);
    leave_free(r, 0, 800 * MB);
    r->load = fill_disk; /* 360 MB per hour */
    remedy_await(r, 30);
    assert_non_null(strstr(r->text, "will be full in about"));
    remedy_follow(r, "Enlarge the disk");
    world_disk(r->c->w, 0)->capacity += 100000 * MB;
}

REMEDY(COMPACTION_DEBT, a_compaction_debt_is_paid_after_a_bulk_load)
{
    static struct engine_ops ops;
    remedy_start(r, 1);
    struct engine *e = r->c->member[0].config.engine;
    ops = *e->ops;
    ops.debt_bytes = two_gigabytes;
    e->ops = &ops;
    remedy_await(r, 30);
    assert_non_null(strstr(r->text, "writes are limited to 5."));
    remedy_follow(r, "Wait for the end of a bulk load");
    ops.debt_bytes = NULL;
    expect_ok(r);
}

REMEDY(SLOW_SYNC, a_slow_disk_is_relieved)
{
    if (!command_named("synod|history")) skip();
    remedy_start(r, 1);
    world_disk(r->c->w, 0)->write_ns = 80 * MILLISECOND;
    r->load = write_once;
    remedy_await(r, 330);
    remedy_follow(r, "Relieve or replace the disk");
    world_disk(r->c->w, 0)->write_ns = MILLISECOND;
}

static void hold_erasure_back(struct remedy *r, const char *command)
{
    remedy_start(r, 3);
    cluster_kill(r->c, 2);
    cluster_run(r->c, 3000);
    remedy_call(r, command);
    remedy_await(r, 30);
    assert_non_null(strstr(r->text, "node 3 is down"));
    remedy_follow(r, "Remove what holds the erasure back");
    cluster_start(r->c, 2);
}

REMEDY(ERASURE_WAITING, an_erasure_continues_when_the_named_node_is_back)
{
    hold_erasure_back(r, "SYNOD ERASE");
}

REMEDY(ERASURE_OVERDUE, an_overdue_erasure_ends_when_the_named_node_is_back, CI)
{
    hold_erasure_back(r, "CONFIG SET deleted-data-max-age-seconds 100");
}

/* ---- readers of feeds ---- */

static void let_reader_fall_behind(struct remedy *r)
{
    remedy_start(r, 3);
    remedy_call(r, "FEED CREATE mirror MATCH *");
    remedy_call(r, "FEED ACK mirror redis://old:6379 0");
    remedy_await(r, 20);
}

REMEDY(READER_LATE, a_late_reader_is_started_again, CI)
{
    char id[40], line[100];
    let_reader_fall_behind(r);
    remedy_follow(r, "Start the link or the mirror again");
    const char *newest = remedy_call(r, "XREVRANGE __feed__:mirror + - COUNT 1");
    assert_int_equal(sscanf(newest, "*1 *2 $%*d %39s", id), 1);
    snprintf(line, sizeof line, "FEED ACK mirror redis://old:6379 %s", id);
    remedy_call(r, line);
}

REMEDY(READER_LATE, a_reader_that_is_gone_for_good_is_forgotten, CI)
{
    let_reader_fall_behind(r);
    assert_non_null(strstr(r->text, "feed and reader: mirror redis://old:6379"));
    remedy_run(r, "FEED READERS", "mirror");
    remedy_follow(r, "`FEED FORGET feed reader`");
    remedy_call(r, "FEED FORGET mirror redis://old:6379");
}

/* ---- clocks and passwords ---- */

REMEDY(CLOCK_SKEW, a_wrong_clock_is_set_without_a_restart)
{
    remedy_prepare(r, 3);
    world_wall_jump(r->c->w, 0, -2000);
    remedy_boot(r);
    remedy_await(r, 90);
    assert_non_null(strstr(r->text, "2.0 s behind"));
    remedy_follow(r, "repair the NTP synchronization");
    world_wall_jump(r->c->w, 0, 2000);
}

REMEDY(CLOCK_WAS_AHEAD, a_clock_that_fell_behind_the_data_is_set)
{
    remedy_start(r, 1);
    remedy_call(r, "SET k v EX 100000");
    cluster_kill(r->c, 0);
    world_wall_jump(r->c->w, 0, -3600000);
    cluster_start(r->c, 0);
    remedy_await(r, 90);
    remedy_follow(r, "Repair NTP");
    world_wall_jump(r->c->w, 0, 3600000);
}

REMEDY(CLOCK_WAS_AHEAD, a_clock_that_was_ahead_is_waited_for, CI)
{
    remedy_start(r, 1);
    remedy_call(r, "SET k v EX 100000");
    cluster_kill(r->c, 0);
    world_wall_jump(r->c->w, 0, -30000);
    cluster_start(r->c, 0);
    r->load = write_once;
    remedy_await(r, 10);
    remedy_follow(r, "wait: the difference ends after 16 times");
}

REMEDY(NO_PASSWORD, one_command_sets_the_password_of_all_nodes)
{
    remedy_start(r, 3);
    remedy_await(r, 10);
    remedy_run(r, "CONFIG SET requirepass", "sesame");
    r->password = "sesame";
    r->at = 2;
}
