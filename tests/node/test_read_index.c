/* Linearizable reads at followers (docs/internals/read-index.md), on clusters of real nodes. */
#include "cluster.h"

#include "node/groups/groups.h"
#include "redis/protocol/reply_parse.h"

#define OK          "+OK\r\n"
#define NIL         "$-1\r\n"
#define BULK(c)     "$1\r\n" #c "\r\n"
#define NO_FUNCTION "-ERR Function not found\r\n"
#define BIG_BYTES   50000u
#define BIG_READS   80u /* their replies exceed what a node buffers for a client */

/* With two groups, keys with the tag {b} are in group 0, and those with {a} in group 1. */
struct rig {
    struct cluster c;
    uint32_t leader, other,
        follower;                   /* of the last group; `other` leads group 0 if there are two */
    struct client *writer, *reader; /* at `leader` and at `follower` */
    struct buf reply;
};

static void rig_init(struct rig *r, uint32_t nodes, uint32_t groups)
{
    *r = (struct rig){0};
    cluster_init(&r->c, nodes, groups, nodes);
    cluster_run(&r->c, 5000); /* leaderships have stopped moving */
    r->leader = cluster_leader(&r->c, groups - 1);
    r->other = groups > 1 ? cluster_leader(&r->c, 0) : (r->leader + 1) % nodes;
    assert_int_not_equal(r->leader, r->other);
    while (r->follower == r->leader || r->follower == r->other) r->follower++;
    r->writer = client_open(&r->c, r->leader);
    r->reader = client_open(&r->c, r->follower);
    client_check(r->reader, "PING", "+PONG\r\n");
}

static void rig_deinit(struct rig *r)
{
    buf_deinit(&r->reply);
    cluster_deinit(&r->c);
}

static struct node *follower(const struct rig *r)
{
    return r->c.member[r->follower].node;
}

static uint64_t served(const struct rig *r)
{
    return follower(r)->stats.read_index_reads;
}

/* Drops Paxos messages and heartbeats, while commands and their replies still arrive. */
static void drop_log(struct rig *r, uint32_t from, uint32_t to, bool drops)
{
    world_link(r->c.w, from, to)->drop_ppm = drops ? 1000000 : 0;
}

static void set_latency(struct rig *r, uint32_t from, uint32_t to, uint64_t ms)
{
    world_link(r->c.w, from, to)->latency_ns = ms * MILLISECOND;
}

static void stall_disks(struct rig *r, bool stalled)
{
    for (uint32_t i = 0; i < r->c.nodes; i++)
        stalled ? (void)(world_disk(r->c.w, i)->stalled = true) : world_disk_resume(r->c.w, i);
}

static int64_t number_reply(struct rig *r, struct client *k, const char *command)
{
    client_sendf(k, "%s", command);
    struct parsed_reply got = reply_parse(client_reply(k, &r->reply));
    assert_int_equal(got.type, REPLY_TYPE_INTEGER);
    return got.number;
}

static void send_repeated(struct client *k, const char *line, uint32_t count, const char *last)
{
    struct buf text = {0};
    while (count--) buf_printf(&text, "%s\r\n", line);
    buf_printf(&text, "%s", last);
    client_send(k, buf_bytes(&text));
    buf_deinit(&text);
}

/* ---- the ordinary path ---- */

TEST(an_ordered_pipeline_of_reads_in_one_group_takes_one_round)
{
    struct rig r;
    rig_init(&r, 3, 2);
    client_check(r.writer, "SET {a} 1", OK);
    cluster_run(&r.c, 100);
    send_repeated(r.reader, "GET {a}\r\nPING", 20, "");
    for (int i = 0; i < 20; i++) client_expect(r.reader, BULK(1) "+PONG\r\n");
    assert_int_equal(served(&r), 20);
    assert_int_equal(follower(&r)->stats.read_index_rounds, 1);
    rig_deinit(&r);
}

TEST(a_follower_serves_a_pipeline_of_reads_after_one_round_trip)
{
    struct rig r;
    rig_init(&r, 3, 2);
    client_check(r.writer, "CONFIG SET ordered-pipelines no", OK);
    client_check(r.writer, "MSET {a} 1 {b} 2", OK);
    cluster_run(&r.c, 100);
    set_latency(&r, r.follower, r.leader, 10), set_latency(&r, r.follower, r.other, 10);
    uint64_t began = world_now(r.c.w), commands = follower(&r)->stats.commands;
    send_repeated(r.reader, "GET {a}\r\nPING\r\nMGET {b} {b}2", 20, "");
    for (int i = 0; i < 20; i++) client_expect(r.reader, BULK(1) "+PONG\r\n*2\r\n" BULK(2) NIL);
    assert_in_range(world_now(r.c.w) - began, 10 * MILLISECOND, 15 * MILLISECOND);
    assert_int_equal(served(&r), 40);
    assert_int_equal(follower(&r)->stats.read_index_rounds, 2);
    assert_int_equal(follower(&r)->stats.commands - commands, 60);
    rig_deinit(&r);
}

TEST(a_pipeline_with_a_write_is_forwarded_without_a_wait)
{
    struct rig r;
    rig_init(&r, 3, 1);
    client_check(r.reader, "GET k\r\nSET k 1\r\nGET k", NIL OK BULK(1));
    assert_int_equal(follower(&r)->stats.read_index_rounds, 0);
    rig_deinit(&r);
}

TEST(the_setting_switches_it_off)
{
    struct rig r;
    rig_init(&r, 3, 1);
    client_check(r.reader, "CONFIG SET read-index no", OK);
    client_check(r.reader, "GET k", NIL);
    assert_int_equal(follower(&r)->stats.read_index_rounds, 0);
    rig_deinit(&r);
}

TEST(the_leader_sends_a_delayed_commit_with_its_answer)
{
    struct rig r;
    rig_init(&r, 3, 2);
    for (int i = 0; i < 10; i++) {
        client_check(r.writer, "SET {a} 1", OK);
        uint64_t began = world_now(r.c.w);
        client_check(r.reader, "GET {a}", BULK(1));
        assert_in_range(world_now(r.c.w) - began, 0, 2 * MILLISECOND);
    }
    assert_int_equal(served(&r), 10);
    rig_deinit(&r);
}

TEST(the_leader_learns_of_the_reads_at_followers)
{
    struct rig r;
    rig_init(&r, 3, 1);
    const struct node *leader = r.c.member[r.leader].node;
    client_check(r.writer, "SET k 1", OK);
    cluster_run(&r.c, 3000);
    client_check(r.reader, "GET k", BULK(1));
    assert_int_equal(number_reply(&r, r.reader, "OBJECT IDLETIME k"), 0);

    uint64_t load = leader->group[0]->load.total;
    send_repeated(r.reader, "GET k", 1000, "");
    for (int i = 0; i < 1000; i++) client_expect(r.reader, BULK(1));
    cluster_run(&r.c, 100);
    assert_int_equal(served(&r), 1001);
    assert_in_range(leader->group[0]->load.total - load, 1000, 1100);
    client_check(r.writer, "SYNOD HOT", "*1\r\n*3\r\n" BULK(k));
    rig_deinit(&r);
}

TEST(a_follower_that_cannot_read_its_store_forwards_the_read_and_is_repaired)
{
    struct rig r;
    rig_init(&r, 3, 1);
    client_check(r.writer, "SET k 1", OK);
    cluster_run(&r.c, 100);
    assert_true(group_flush(follower(&r)->group[0]));
    cluster_run(&r.c, 1000);
    value_cache_invalidate(follower(&r)->cache, BYTES(""), BYTES("\xff\xff"));
    engine_mem_corrupt(r.c.member[r.follower].disk, BYTES("\0\1"), BYTES("\xff\xff"));
    client_check(r.reader, "GET k", BULK(1));
    assert_int_equal(served(&r), 0);
    cluster_run(&r.c, 5000);
    assert_true(node_wants_restart(follower(&r))); /* to remove the damaged file */
    cluster_kill(&r.c, r.follower), cluster_start(&r.c, r.follower);
    cluster_run(&r.c, 15000);
    assert_true(r.c.member[r.follower].repairs > 0);
    r.reader = client_open(&r.c, r.follower);
    client_check(r.reader, "GET k", BULK(1));
    assert_int_equal(served(&r), 1);
    rig_deinit(&r);
}

/* ---- R1 to R7 ---- */

/* R1 and R3. */
TEST(a_lagging_follower_forwards_reads_after_a_short_wait)
{
    struct rig r;
    rig_init(&r, 3, 1);
    client_check(r.reader, "GET k", NIL);
    drop_log(&r, r.leader, r.follower, true);
    client_check(r.writer, "SET k 1", OK);
    uint64_t began = world_now(r.c.w);
    client_check(r.reader, "GET k", BULK(1));
    assert_in_range(world_now(r.c.w) - began, 0, 20 * MILLISECOND);

    began = world_now(r.c.w);
    client_check(r.reader, "GET k", BULK(1));
    assert_in_range(world_now(r.c.w) - began, 0, 2 * MILLISECOND);
    assert_int_equal(served(&r), 1);

    drop_log(&r, r.leader, r.follower, false);
    client_check(r.writer, "SET k 2", OK);
    cluster_run(&r.c, 1000);
    client_check(r.reader, "GET k", BULK(2));
    assert_int_equal(served(&r), 2);
    rig_deinit(&r);
}

/* R2. The three other nodes could elect a leader at any time. */
TEST(a_leader_without_a_quorum_gives_no_read_index)
{
    struct rig r;
    rig_init(&r, 5, 1);
    for (uint32_t i = 0; i < 5; i++) drop_log(&r, r.leader, i, i != r.follower);
    client_sendf(r.reader, "GET k");
    cluster_run(&r.c, 100);
    assert_int_equal(r.reader->got.size, 0);
    for (uint32_t i = 0; i < 5; i++) drop_log(&r, r.leader, i, false);
    client_expect(r.reader, NIL);
    rig_deinit(&r);
}

TEST(a_read_at_a_follower_that_is_cut_off_fails_in_time)
{
    struct rig r;
    rig_init(&r, 3, 1);
    struct client *impatient = client_open(&r.c, r.follower);
    cluster_isolate(&r.c, r.follower, true);
    client_sendf(r.reader, "GET k"), client_sendf(impatient, "GET k");
    cluster_run(&r.c, 10);
    world_close_with_reset(impatient->conn), impatient->conn = NULL;
    cluster_run(&r.c, 10500);
    assert_true(bytes_starts_with(buf_bytes(&r.reader->got), "-CLUSTERDOWN"));
    rig_deinit(&r);
}

/* R4. The log has no entry with a recent time. */
TEST(a_follower_reads_at_the_time_of_its_leader)
{
    struct rig r;
    rig_init(&r, 3, 2);
    client_check(r.writer, "SET {a} 1 PX 1000", OK);
    cluster_run(&r.c, 600);
    assert_in_range(number_reply(&r, r.reader, "PTTL {a}"), 350, 400);
    assert_int_equal(served(&r), 1);
    stall_disks(&r, true);
    cluster_run(&r.c, 410);
    client_sendf(r.reader, "GET {a}");
    cluster_run(&r.c, 10);
    stall_disks(&r, false);
    client_expect(r.reader, NIL);
    rig_deinit(&r);
}

/* R5. The leader releases the locks as soon as it has evaluated the decision. */
TEST(a_read_sees_a_transaction_whose_writes_are_not_chosen_yet)
{
    struct rig r;
    rig_init(&r, 3, 2);
    for (uint32_t i = 0; i < 3; i++) world_disk(r.c.w, i)->write_ns = 5 * MILLISECOND;
    for (int ms = 0; ms < 16; ms++) {
        client_sendf(r.writer, "MSET {a} %c {b} %c", 'a' + ms, 'a' + ms);
        client_expect(r.writer, OK);
        cluster_run(&r.c, (uint64_t)ms);
        client_sendf(r.reader, "GET {a}");
        assert_int_equal(client_reply(r.reader, &r.reply).data[4], 'a' + ms);
        cluster_run(&r.c, 300);
    }
    assert_true(served(&r) > 0);
    rig_deinit(&r);
}

/* R6. The second write is too far behind for the follower to notice it in advance. */
TEST(a_read_follows_the_earlier_write_of_its_connection)
{
    struct rig r;
    rig_init(&r, 3, 1);
    client_check(r.reader, "SET k 1\r\nGET k", OK BULK(1));
    send_repeated(r.reader, "GET k", 300, "SET k 2\r\nGET k\r\n");
    for (int i = 0; i < 300; i++) client_expect(r.reader, BULK(1));
    client_expect(r.reader, OK BULK(2));
    assert_int_equal(served(&r), 300);
    rig_deinit(&r);
}

/* R6. The write is still pending when its client gives up on it. */
TEST(a_read_waits_for_a_write_of_its_connection_with_an_unknown_outcome)
{
    struct rig r;
    rig_init(&r, 3, 1);
    stall_disks(&r, true);
    client_sendf(r.reader, "SET k 1");
    cluster_run(&r.c, 5);
    world_link(r.c.w, r.follower, r.leader)->reset_ppm = 1000000;
    assert_true(bytes_starts_with(client_reply(r.reader, &r.reply), "-UNKNOWN"));
    world_link(r.c.w, r.follower, r.leader)->reset_ppm = 0;
    cluster_run(&r.c, 200);
    client_sendf(r.reader, "GET k");
    cluster_run(&r.c, 10);
    stall_disks(&r, false);
    client_expect(r.reader, BULK(1));
    cluster_run(&r.c, 5000);
    client_check(r.reader, "GET k", BULK(1));
    assert_int_equal(served(&r), 0);
    rig_deinit(&r);
}

/* R6. The retry fails without an effect, but the outcome of the first attempt stays unknown. */
TEST(a_connection_uses_no_rounds_after_the_retry_of_an_idempotent_write_has_failed)
{
    struct rig r;
    rig_init(&r, 3, 1);
    cluster_lose_receipts(&r.c);
    stall_disks(&r, true);
    client_sendf(r.reader, "IDEMPOTENT token SET k 1");
    cluster_run(&r.c, 5);
    cluster_isolate(&r.c, r.follower, true);
    stall_disks(&r, false);
    cluster_run(&r.c, 2000);
    cluster_isolate(&r.c, r.follower, false); /* it learns that the receipt is lost */
    cluster_run(&r.c, 1500);
    cluster_isolate(&r.c, r.follower, true);
    assert_true(bytes_starts_with(client_reply(r.reader, &r.reply), "-UNKNOWN"));
    cluster_isolate(&r.c, r.follower, false);
    cluster_run(&r.c, 3000);
    client_check(r.reader, "GET k", BULK(1));
    assert_int_equal(served(&r), 0);
    client_check(client_open(&r.c, r.follower), "GET k", BULK(1));
    assert_int_equal(served(&r), 1);
    rig_deinit(&r);
}

/* R7. Only in an unordered pipeline can the two reads have the same oldest usable round. */
TEST(a_read_needs_the_round_of_the_group_that_has_its_key)
{
    for (int ordered = 0; ordered < 2; ordered++) {
        struct rig r;
        rig_init(&r, 3, 2);
        if (!ordered) client_check(r.reader, "CONFIG SET ordered-pipelines no", OK);
        client_check(r.reader, "GET {a}", NIL);
        drop_log(&r, r.leader, r.follower, true);
        client_check(r.writer, "SET {a} 1", OK);
        client_check(r.reader, "GET {b}\r\nGET {a}", NIL BULK(1));
        rig_deinit(&r);
    }
}

/* R7. The neighbour could take over the keys without this replica's knowledge. */
TEST(a_sealed_replica_serves_no_reads)
{
    struct rig r;
    rig_init(&r, 3, 2);
    client_check(r.writer, "SET {a} 1", OK);
    client_check(r.writer, "SYNOD GROUP SPLIT 1", ":2\r\n"); /* group 2 gets {a} */
    cluster_run(&r.c, 5000);
    r.follower = cluster_other(&r.c, 2);
    r.reader = client_open(&r.c, r.follower);
    client_check(r.writer, "SYNOD GROUP MERGE 1", ":2\r\n");
    uint64_t until = world_now(r.c.w) + 5000 * MILLISECOND;
    while (!group_find(follower(&r), 2)->shard->sealed)
        assert_true(world_step(r.c.w) && world_now(r.c.w) < until);
    assert_int_not_equal(cluster_leader(&r.c, 2), r.follower);
    stall_disks(&r, true);
    client_sendf(r.reader, "GET {a}");
    cluster_run(&r.c, 20);
    stall_disks(&r, false);
    client_expect(r.reader, BULK(1));
    assert_int_equal(served(&r), 0);
    rig_deinit(&r);
}

/* ---- R8: transactions ---- */

#define LINK_MS 20

/* Sends a transaction that reads {b}, and whose messages to the leader of {a} are slow. Returns
 * once a write to {b}, which the transaction has not seen, is acknowledged. */
static void overtake_transaction(struct rig *r, const char *transaction)
{
    struct client *coordinated = client_open(&r->c, r->other), *k = client_open(&r->c, r->other);
    set_latency(r, r->other, r->leader, LINK_MS);
    client_sendf(coordinated, "%s", transaction);
    cluster_run(&r->c, 5);
    client_check(k, "SET {b} 1", OK);
}

/* Reads a key whose write cannot be chosen for now. */
static void expect_pending_value(struct rig *r, const char *read)
{
    client_sendf(r->reader, "%s", read);
    cluster_run(&r->c, 5);
    assert_int_equal(r->reader->got.size, 0);
    stall_disks(r, false);
    drop_log(r, r->leader, r->other, false), drop_log(r, r->leader, r->follower, false);
    client_expect(r->reader, BULK(1));
}

#define READS_B_WRITES_A "MULTI\r\nGET {b}\r\nSET {a} 1\r\nEXEC"

TEST(a_read_waits_for_a_transaction_that_is_only_in_the_memory_of_the_leader)
{
    struct rig r;
    rig_init(&r, 3, 2);
    overtake_transaction(&r, READS_B_WRITES_A);
    expect_pending_value(&r, "GET {a}");
    rig_deinit(&r);
}

TEST(a_read_of_another_key_does_not_wait_for_that_transaction)
{
    struct rig r;
    rig_init(&r, 3, 2);
    overtake_transaction(&r, READS_B_WRITES_A);
    client_check(r.reader, "GET {a}2", NIL);
    assert_int_equal(served(&r), 1);
    rig_deinit(&r);
}

TEST(a_read_waits_for_the_pending_writes_of_a_validated_transaction)
{
    struct rig r;
    rig_init(&r, 3, 2);
    overtake_transaction(&r, READS_B_WRITES_A);
    stall_disks(&r, true);
    cluster_run(&r.c, LINK_MS + 5);
    expect_pending_value(&r, "GET {a}");
    rig_deinit(&r);
}

TEST(a_read_waits_for_a_pending_write_that_a_transaction_has_read)
{
    struct rig r;
    rig_init(&r, 3, 2);
    drop_log(&r, r.leader, r.other, true), drop_log(&r, r.leader, r.follower, true);
    client_sendf(r.writer, "SET {a} 1");
    overtake_transaction(&r, "MGET {a} {b}");
    expect_pending_value(&r, "GET {a}");
    rig_deinit(&r);
}

TEST(a_read_waits_for_a_pending_write_that_precedes_a_validated_transaction)
{
    struct rig r;
    rig_init(&r, 3, 2);
    client_check(r.writer, "SET {a} 1", OK);
    cluster_run(&r.c, 50);
    drop_log(&r, r.leader, r.other, true), drop_log(&r, r.leader, r.follower, true);
    client_sendf(r.writer, "COPY {a} {a}2");
    overtake_transaction(&r, "MULTI\r\nGET {b}\r\nSET {a} 2\r\nEXEC");
    expect_pending_value(&r, "GET {a}2");
    rig_deinit(&r);
}

/* ---- R9: a follower that is ahead of the index ---- */

/* Gets a read index for `commands`, but holds them behind replies that the client does not read.
 * Then runs `meanwhile` at the leader. Returns how many of `commands` the follower has served. */
static uint64_t served_after(struct rig *r, const char *meanwhile, const char *commands)
{
    client_sendf(r->writer, "SETRANGE big %u x", BIG_BYTES);
    (void)client_reply(r->writer, &r->reply);
    cluster_run(&r->c, 50);
    client_pause_reads(r->reader, true);
    send_repeated(r->reader, "GET big", BIG_READS, commands);
    cluster_run(&r->c, 100); /* the round that reports the reads also renews the index */
    assert_in_range(served(r), 1, BIG_READS - 1);
    client_sendf(r->writer, "%s", meanwhile);
    assert_int_not_equal(client_reply(r->writer, &r->reply).data[0], '-');
    cluster_run(&r->c, 50);
    client_pause_reads(r->reader, false);
    for (uint32_t i = 0; i < BIG_READS; i++) (void)client_reply(r->reader, &r->reply);
    cluster_run(&r->c, 50);
    return served(r) > BIG_READS ? served(r) - BIG_READS : 0;
}

TEST(a_read_of_several_keys_is_forwarded_if_it_sees_a_later_write)
{
    struct rig r;
    rig_init(&r, 3, 1);
    assert_int_equal(served_after(&r, "SET z 1", "MGET x y\r\nMGET y z\r\n"), 1);
    client_expect(r.reader, "*2\r\n" NIL NIL "*2\r\n" NIL BULK(1));
    rig_deinit(&r);
}

TEST(a_pipeline_does_not_return_to_the_instant_of_its_index)
{
    struct rig r;
    rig_init(&r, 3, 1);
    assert_int_equal(served_after(&r, "SET z 1", "GET z\r\nGET y\r\n"), 1);
    client_expect(r.reader, BULK(1) NIL);
    rig_deinit(&r);
}

/* ---- R10: what a leader would delay or reject ---- */

TEST(an_index_from_before_a_snapshot_is_not_used_after_it)
{
    struct rig r;
    rig_init(&r, 3, 1);
    assert_int_equal(served_after(&r, "SNAPSHOT CREATE", "GET z\r\n"), 0);
    client_expect(r.reader, NIL);
    uint64_t before = served(&r);
    client_check(r.reader, "GET z", NIL);
    assert_int_equal(served(&r), before + 1);
    rig_deinit(&r);
}

static void push_and_count(const char *push, const char *reply, uint64_t wait_ms)
{
    struct rig r;
    rig_init(&r, 3, 2);
    struct client *blocked = client_open(&r.c, r.other);
    client_sendf(blocked, "BLPOP {a} 0");
    cluster_run(&r.c, 50);
    for (uint32_t i = 0; i < 3; i++) world_disk(r.c.w, i)->write_ns = 2 * MILLISECOND;
    set_latency(&r, r.other, r.leader, 15);
    client_check(r.reader, push, reply);
    const struct group *g = group_find(r.c.member[r.leader].node, 1);
    uint64_t until = world_now(r.c.w) + 100 * MILLISECOND;
    while (wait_ms && !g->leadership.handoffs.count)
        assert_true(world_step(r.c.w) && world_now(r.c.w) < until);
    cluster_run(&r.c, wait_ms);
    assert_int_equal(number_reply(&r, r.reader, "LLEN {a}"), 0);
    rig_deinit(&r);
}

TEST(a_client_that_wakes_another_sees_its_pop)
{
    push_and_count("RPUSH {a} 1", ":1\r\n", 0);
}

TEST(a_client_whose_transaction_wakes_another_sees_its_pop)
{
    push_and_count("MULTI\r\nRPUSH {a} 1\r\nSET {b} 1\r\nEXEC", OK QUEUED QUEUED "*2\r\n:1\r\n" OK,
                   6);
}

TEST(a_read_that_waits_loses_a_revoked_permission)
{
    struct rig r;
    rig_init(&r, 3, 1);
    client_check(r.writer, "ACL SETUSER u on nopass ~* +@all", OK);
    cluster_run(&r.c, 50);
    client_check(r.reader, "AUTH u any", OK);
    set_latency(&r, r.follower, r.leader, 50);
    client_sendf(r.reader, "GET k");
    client_sendf(r.writer, "ACL SETUSER u -get");
    assert_true(bytes_starts_with(client_reply(r.reader, &r.reply), "-NOPERM"));
    rig_deinit(&r);
}

/* Both waits stall the client, and the libraries arrive while the round is unanswered. */
TEST(a_fetch_of_the_function_libraries_does_not_resume_a_read)
{
    struct rig r;
    rig_init(&r, 3, 1);
    struct client *caller = client_open(&r.c, r.follower);
    client_check(r.reader, "FCALL f 0", NO_FUNCTION);
    set_latency(&r, r.follower, r.leader, 50);
    client_sendf(caller, "FCALL f 0");
    cluster_run(&r.c, 20);
    client_check(r.reader, "GET k", NIL);
    assert_int_equal(served(&r), 1);
    client_expect(caller, NO_FUNCTION);
    /* The fetch has left no result in the client either, so this script is looked up. */
    client_sendf(r.writer, "SCRIPT LOAD \"return 1\"");
    (void)client_reply(r.writer, &r.reply);
    client_check(r.reader, "EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0", ":1\r\n");
    rig_deinit(&r);
}

/* If the commands form no batch, the second round must follow the first read. */
TEST(each_read_of_an_ordered_pipeline_has_its_own_round)
{
    struct rig r;
    rig_init(&r, 3, 2);
    follower(&r)->config.no_txn_batching = true;
    set_latency(&r, r.follower, r.other, 50);
    client_sendf(r.reader, "GET {b}\r\nGET {a}");
    cluster_run(&r.c, 10);
    drop_log(&r, r.leader, r.follower, true);
    client_check(r.writer, "SET {a} 1", OK);
    client_expect(r.reader, NIL BULK(1));
    rig_deinit(&r);
}

/* ---- R11: clients that rely on notifications ---- */

static void write_without_disks(struct rig *r, const char *write)
{
    stall_disks(r, true);
    client_sendf(r->writer, "%s", write);
    cluster_run(&r->c, 5);
}

/* EXEC would succeed after a read of the old value, and the write would be lost. */
TEST(a_read_after_watch_sees_an_earlier_write_that_left_the_meta_row_alone)
{
    struct rig r;
    rig_init(&r, 3, 1);
    for (int i = 0; i < 100; i++) client_sendf(r.writer, "RPUSH l %0100d", i);
    for (int i = 0; i < 100; i++) (void)client_reply(r.writer, &r.reply);
    client_check(r.writer, "LSET l 50 0", OK);
    write_without_disks(&r, "LSET l 50 1");
    client_check(r.reader, "WATCH l", OK);
    expect_pending_value(&r, "LINDEX l 50");
    rig_deinit(&r);
}

/* One connection receives the invalidations for a cache that other connections fill. */
TEST(a_read_after_an_invalidation_sees_its_write)
{
    struct rig r;
    rig_init(&r, 3, 1);
    struct client *listener = client_open(&r.c, r.follower);
    client_sendf(listener, "HELLO 3");
    (void)client_reply(listener, &r.reply);
    client_check(listener, "CLIENT TRACKING on BCAST", OK);
    cluster_run(&r.c, 50);
    buf_clear(&listener->got);
    write_without_disks(&r, "SET k 1");
    client_expect(listener, ">2\r\n$10\r\ninvalidate\r\n*1\r\n" BULK(k));
    expect_pending_value(&r, "GET k");
    rig_deinit(&r);
}

/* OBJECT usually waits until its node has reported the reads that it has served. */
TEST(an_invalidation_does_not_overtake_the_reply_to_a_tracked_subcommand)
{
    struct rig r;
    rig_init(&r, 3, 1);
    struct client *tracker = client_open(&r.c, r.follower);
    client_sendf(tracker, "HELLO 3");
    (void)client_reply(tracker, &r.reply);
    client_check(tracker, "CLIENT TRACKING on", OK);
    cluster_run(&r.c, 50);
    buf_clear(&tracker->got);
    client_check(r.reader, "GET k", NIL);
    set_latency(&r, r.follower, r.leader, 50);
    client_sendf(tracker, "OBJECT IDLETIME k");
    cluster_run(&r.c, 5);
    client_sendf(r.writer, "SET k 1");
    client_expect(tracker, ":0\r\n>2\r\n$10\r\ninvalidate\r\n*1\r\n" BULK(k));
    rig_deinit(&r);
}

TEST(a_read_after_subscribe_sees_an_earlier_write_that_caused_no_event)
{
    struct rig r;
    rig_init(&r, 3, 1);
    struct client *listener = client_open(&r.c, r.follower);
    client_check(r.writer, "CONFIG SET notify-keyspace-events KA", OK);
    write_without_disks(&r, "SET k 1");
    client_sendf(listener, "SUBSCRIBE __keyspace@0__:k");
    (void)client_reply(listener, &r.reply);
    expect_pending_value(&r, "GET k");
    rig_deinit(&r);
}

/* ---- C1 to C4: reads over groups ---- */

#define READ_BOTH  "MGET {a} {b}"
#define BOTH(a, b) "*2\r\n" BULK(a) BULK(b)

/* A node's first read over groups only fetches the indexes that C3 needs. */
static void rig_init_cuts(struct rig *r)
{
    rig_init(r, 3, 2);
    client_check(r->writer, "MSET {a} 0 {b} 0", OK);
    client_check(r->reader, READ_BOTH, BOTH(0, 0));
    client_check(r->writer, READ_BOTH, BOTH(0, 0));
    cluster_run(&r->c, 100);
}

TEST(reads_over_groups_take_one_round_trip_and_no_transaction)
{
    struct rig r;
    rig_init_cuts(&r);
    set_latency(&r, r.follower, r.leader, 10), set_latency(&r, r.follower, r.other, 10);
    uint64_t began = world_now(r.c.w);
    send_repeated(r.reader, "GET {a}\r\nGET {b}\r\nPING\r\n" READ_BOTH, 20, "");
    for (int i = 0; i < 20; i++) client_expect(r.reader, BULK(0) BULK(0) "+PONG\r\n" BOTH(0, 0));
    assert_in_range(world_now(r.c.w) - began, 10 * MILLISECOND, 15 * MILLISECOND);
    assert_int_equal(served(&r), 60);
    client_check(r.writer, READ_BOTH, BOTH(0, 0));
    assert_int_equal(r.c.member[r.leader].node->stats.read_index_reads, 1);
    rig_deinit(&r);
}

TEST(the_cuts_of_different_connections_share_their_rounds)
{
    struct rig r;
    struct client *k[12];
    rig_init_cuts(&r);
    for (int i = 0; i < 12; i++) k[i] = client_open(&r.c, r.follower);
    set_latency(&r, r.follower, r.leader, 20);
    uint64_t rounds = follower(&r)->stats.read_index_rounds;
    for (int i = 0; i < 12; i++) client_sendf(k[i], READ_BOTH), cluster_run(&r.c, 1);
    for (int i = 0; i < 12; i++) client_expect(k[i], BOTH(0, 0));
    assert_int_equal(served(&r), 12);
    assert_in_range(follower(&r)->stats.read_index_rounds - rounds, 2, 2 * 7);
    rig_deinit(&r);
}

TEST(each_leader_learns_of_the_keys_that_a_cut_has_read)
{
    struct rig r;
    rig_init_cuts(&r);
    cluster_run(&r.c, 3000);
    client_check(r.reader, READ_BOTH, BOTH(0, 0));
    assert_int_equal(number_reply(&r, r.reader, "OBJECT IDLETIME {a}"), 0);
    assert_int_equal(number_reply(&r, r.reader, "OBJECT IDLETIME {b}"), 0);
    rig_deinit(&r);
}

/* Writes {a} and then {b} between the two rounds of the read. The follower gets only the latter. */
static void write_between_rounds(const char *read, const char *reply)
{
    struct rig r;
    rig_init_cuts(&r);
    set_latency(&r, r.follower, r.other, 50);
    client_sendf(r.reader, "%s", read);
    cluster_run(&r.c, 10);
    drop_log(&r, r.leader, r.follower, true);
    client_check(r.writer, "SET {a} 1", OK);
    client_check(r.writer, "SET {b} 1", OK);
    client_expect(r.reader, reply);
    rig_deinit(&r);
}

TEST(a_cut_does_not_show_a_write_without_an_earlier_one)
{
    write_between_rounds(READ_BOTH, BOTH(1, 1));
    write_between_rounds("GET {b}\r\nGET {a}", BULK(1) BULK(1));
}

TEST(a_cut_does_not_serve_a_read_that_arrives_after_it)
{
    struct rig r;
    rig_init_cuts(&r);
    client_check(r.reader, READ_BOTH "\r\nPING", BOTH(0, 0) "+PONG\r\n");
    drop_log(&r, r.leader, r.follower, true);
    client_check(r.writer, "SET {a} 1", OK);
    client_check(r.reader, READ_BOTH, BOTH(1, 0));
    rig_deinit(&r);
}

TEST(a_cut_needs_the_round_of_each_group)
{
    struct rig r;
    rig_init_cuts(&r);
    client_check(r.reader, READ_BOTH, BOTH(0, 0)); /* the earlier index may have locked keys */
    drop_log(&r, r.leader, r.follower, true);
    client_check(r.writer, "SET {a} 1", OK);
    set_latency(&r, r.follower, r.other, 50);
    client_check(r.reader, "MGET {b} {a}", BOTH(0, 1));
    rig_deinit(&r);
}

TEST(a_cut_follows_the_earlier_write_of_its_connection)
{
    struct rig r;
    rig_init_cuts(&r);
    for (uint32_t i = 0; i < 3; i++) world_disk(r.c.w, i)->write_ns = 5 * MILLISECOND;
    client_check(r.reader, "SET {a} 1\r\n" READ_BOTH, OK BOTH(1, 0));
    rig_deinit(&r);
}

TEST(a_cut_does_not_pass_a_transaction_that_is_only_in_the_memory_of_a_leader)
{
    struct rig r;
    rig_init_cuts(&r);
    overtake_transaction(&r, READS_B_WRITES_A);
    client_check(r.reader, "MGET {a} {b}2", "*2\r\n" BULK(1) NIL);
    rig_deinit(&r);
}

TEST(a_cut_does_not_pass_a_transaction_whose_writes_are_not_chosen_yet)
{
    struct rig r;
    rig_init_cuts(&r);
    for (uint32_t i = 0; i < 3; i++) world_disk(r.c.w, i)->write_ns = 5 * MILLISECOND;
    for (int i = 0; i < 26; i++) {
        struct client *k = client_open(&r.c, i % 2 ? r.leader : r.follower);
        client_sendf(r.writer, "MSET {a} %c {b} %c", 'a' + i, 'a' + i);
        client_expect(r.writer, OK);
        cluster_run(&r.c, (uint64_t)i / 2);
        client_sendf(k, "MGET {a} {b}2");
        assert_int_equal(client_reply(k, &r.reply).data[8], 'a' + i);
        cluster_run(&r.c, 300);
    }
    rig_deinit(&r);
}

TEST(a_cut_reads_at_the_time_of_the_leaders)
{
    struct rig r;
    rig_init_cuts(&r);
    client_check(r.writer, "PEXPIRE {a} 1000", ":1\r\n");
    cluster_run(&r.c, 400);
    assert_in_range(number_reply(&r, r.reader, "PTTL {a}\r\nGET {b}"), 500, 600);
    client_expect(r.reader, BULK(0));
    assert_int_equal(served(&r), 2);
    rig_deinit(&r);
}

TEST(no_cut_is_taken_until_a_freeze_is_known_to_have_ended)
{
    struct rig r;
    rig_init_cuts(&r);
    client_sendf(r.writer, "SNAPSHOT CREATE");
    assert_int_not_equal(client_reply(r.writer, &r.reply).data[0], '-');
    for (uint64_t i = 0; i < 2; i++) {
        cluster_run(&r.c, 50);
        client_check(r.reader, READ_BOTH, BOTH(0, 0));
        assert_int_equal(served(&r), i);
    }
    rig_deinit(&r);
}

TEST(a_client_whose_keys_keep_changing_rarely_waits_for_a_cut)
{
    struct rig r;
    rig_init_cuts(&r);
    for (int i = 0; i < 60; i++) {
        client_check(r.reader, "MSET {a} 1 {b} 1", OK);
        client_check(r.reader, READ_BOTH, BOTH(1, 1));
    }
    assert_in_range(follower(&r)->stats.read_index_forwarded, 1, 10);
    cluster_run(&r.c, 100);
    for (int i = 0; i < 100; i++) client_check(r.reader, READ_BOTH, BOTH(1, 1));
    assert_true(served(&r) > 30);
    rig_deinit(&r);
}

/* ---- nodes without a replica ---- */

static void read_many(struct client *k, const char *reply)
{
    SCOPED_BUF text = {0};
    for (int i = 0; i < 16; i++) buf_printf(&text, "GET k\r\n");
    client_send(k, buf_bytes(&text));
    for (int i = 0; i < 16; i++) client_expect(k, reply);
}

/* Connects the reader to a fourth node, so that its reads are relayed to the follower. */
static void relay_init(struct rig *r)
{
    rig_init(r, 3, 1);
    client_check(r->writer, "SYNOD SET moves-max 0\r\nSET k 1", OK OK);
    cluster_join(&r->c, 3, 0);
    cluster_run(&r->c, 3000);
    for (int i = 0; i < 3; i++) {
        client_check(r->reader = client_open(&r->c, 3), "GET k", BULK(1));
        client_check(r->reader, "GET k", BULK(1));
    }
    assert_int_equal(served(r), 0); /* without load, the shorter route is better */
    read_many(client_open(&r->c, 3), BULK(1));
    for (int i = 0; i < 3 && !served(r); i++) {
        client_check(r->reader = client_open(&r->c, 3), "GET k", BULK(1));
        read_many(r->reader, BULK(1));
    }
    assert_int_equal(served(r), 16);
}

TEST(a_relayed_read_sees_a_write_that_its_follower_lacks)
{
    struct rig r;
    relay_init(&r);
    drop_log(&r, r.leader, r.follower, true);
    client_check(r.writer, "SET k 2", OK);
    read_many(r.reader, BULK(2));
    rig_deinit(&r);
}

TEST(a_write_waits_for_the_relayed_reads_before_it)
{
    struct rig r;
    relay_init(&r);
    set_latency(&r, 3, r.follower, 20);
    client_check(r.reader, "GET k\r\nINCR k\r\nGET k", BULK(1) ":2\r\n" BULK(2));
    assert_int_equal(served(&r), 17);
    rig_deinit(&r);
}

TEST(the_leader_serves_the_relayed_reads_of_a_frozen_follower)
{
    struct rig r;
    relay_init(&r);
    uint64_t began = world_now(r.c.w);
    world_pause(r.c.w, r.follower, 5000 * MILLISECOND);
    read_many(r.reader, BULK(1));
    assert_in_range(world_now(r.c.w) - began, 0, 1000 * MILLISECOND);
    rig_deinit(&r);
}
