/* Waiting for locks, on a simulated cluster (docs/internals/two-phase-commit.md). All times are
 * simulated. With four groups, the keys a, b, c and d are in four different ones. */
#include "cluster.h"

#include "node/core/core.h"
#include "ring/ring.h"
#include "ring/slot.h"

#define OK  "+OK\r\n"
#define NIL "$-1\r\n"
#define ONE "$1\r\n1\r\n"
#define TWO "$1\r\n2\r\n"

static uint64_t now_ms(const struct cluster *c)
{
    return world_now(c->w) / 1000000;
}

static void check_within(struct client *k, const char *line, const char *reply, uint64_t ms)
{
    uint64_t began = now_ms(k->cluster);
    client_check(k, line, reply);
    assert_in_range(now_ms(k->cluster) - began, 0, ms);
}

static void expect_nothing_for(struct client *k, uint64_t ms)
{
    cluster_run(k->cluster, ms);
    assert_int_equal(k->got.size, 0);
}

static void expect_reply_with(struct client *k, const char *text)
{
    struct buf storage = {0};
    struct bytes reply = client_reply(k, &storage);
    if (!memmem(reply.data, reply.size, text, strlen(text)))
        fail_msg("no '%s' in %.*s", text, (int)reply.size, (const char *)reply.data);
    buf_deinit(&storage);
}

static void check_aborted(struct client *k, const char *line)
{
    client_sendf(k, "%s", line);
    expect_reply_with(k, "-TXNABORT ");
}

/* Opens a transaction that may last an hour, and runs one command in it. */
static struct client *begin_with(struct cluster *c, uint32_t node, const char *line,
                                 const char *reply)
{
    struct client *k = client_open(c, node);
    client_check(k, "BEGIN TIMEOUT 3600000", OK);
    client_check(k, line, reply);
    return k;
}

/* Starts a cluster in which the keys a, b, c and d have the value 1. Returns a client of node 0. */
static struct client *start(struct cluster *c)
{
    cluster_init(c, 3, 4, 3);
    cluster_run(c, 2000); /* leaderships have stopped moving */
    struct client *k = client_open(c, 0);
    client_check(k, "MSET a 1 b 1 c 1 d 1", OK);
    cluster_run(c, 50);
    return k;
}

/* ---- the lock queue ---- */

static const char *const writes_of_a[][2] = {
    {"SET a 2", OK},
    {"MSET a 2 b 2", OK},
    {"IDEMPOTENT token SET a 2", OK},
    {"EVAL \"return redis.call('set','a',2)\" 1 {a}other", OK}, /* a is not declared */
};
#define WRITES_OF_A (sizeof writes_of_a / sizeof *writes_of_a)

TEST(a_later_reader_waits_behind_a_writer_that_waits_for_an_earlier_one)
{
    struct cluster c;
    struct client *writer = start(&c);
    client_check(writer, "CONFIG SET read-index no", OK); /* MGET then takes locks */
    for (uint32_t i = 0; i < WRITES_OF_A; i++) {
        struct client *early = begin_with(&c, i % 3, "GET a", ONE);
        client_sendf(writer, "%s", writes_of_a[i][0]);
        expect_nothing_for(writer, 50);
        struct client *late = client_open(&c, (i + 1) % 3);
        client_sendf(late, "MGET a c");
        expect_nothing_for(late, 50);
        check_within(client_open(&c, 2), "GET a", ONE, 20); /* a single-group read takes no lock */
        client_check(early, "COMMIT", OK);
        client_expect(writer, writes_of_a[i][1]);
        client_expect(late, "*2\r\n" TWO ONE);
        client_check(writer, "SET a 1", OK);
    }
    cluster_deinit(&c);
}

TEST(an_earlier_reader_may_still_write_the_key_that_a_writer_waits_for)
{
    struct cluster c;
    struct client *writer = start(&c), *early = begin_with(&c, 1, "GET a", ONE);
    client_sendf(writer, "INCRBY a 10");
    expect_nothing_for(writer, 50);
    check_within(early, "INCR a", ":2\r\n", 20);
    client_check(early, "COMMIT", OK);
    client_expect(writer, ":12\r\n");
    cluster_deinit(&c);
}

/* With first-come order each transaction would wait behind a writer that waits for the other. */
TEST(two_writers_and_two_readers_in_opposite_order_do_not_deadlock)
{
    struct cluster c;
    struct client *writer_a = start(&c), *writer_b = client_open(&c, 1);
    struct client *first = begin_with(&c, 1, "GET a", ONE);
    struct client *second = begin_with(&c, 2, "GET b", ONE);
    client_sendf(writer_a, "SET a 2");
    client_sendf(writer_b, "SET b 2");
    cluster_run(&c, 20);
    client_sendf(second, "GET a");
    check_within(first, "GET b", ONE, 20);
    client_check(first, "COMMIT", OK);
    client_expect(writer_a, OK);
    client_expect(second, TWO);
    client_check(second, "COMMIT", OK);
    client_expect(writer_b, OK);
    cluster_deinit(&c);
}

TEST(a_writer_that_times_out_unblocks_the_readers_behind_it)
{
    struct cluster c;
    struct client *late = start(&c), *early = begin_with(&c, 1, "GET a", ONE);
    struct client *writer = client_open(&c, 2);
    client_check(writer, "BEGIN TIMEOUT 100", OK);
    client_sendf(writer, "SET a 2");
    cluster_run(&c, 20);
    client_sendf(late, "MGET a c");
    expect_nothing_for(late, 60);
    expect_reply_with(writer, "-TXNABORT ");
    cluster_run(&c, 5);
    assert_int_not_equal(late->got.size, 0);
    client_expect(late, "*2\r\n" ONE ONE);
    client_check(early, "COMMIT", OK);
    cluster_deinit(&c);
}

/* ---- release at validation ---- */

/* Returns a node that leads neither group. */
static uint32_t neither_leader(struct cluster *c, uint32_t group, uint32_t other)
{
    uint32_t node = 0;
    while (node == cluster_leader(c, group) || node == cluster_leader(c, other)) node++;
    return node;
}

/* The coordinator does not get the reply to its validation, so it cannot have sent a FINISH. */
TEST(a_group_that_was_only_read_releases_its_locks_when_it_validates_them)
{
    struct cluster c;
    (void)start(&c);
    uint32_t leader = cluster_leader(&c, 3), coordinator = neither_leader(&c, 3, 3);
    struct client *reader = begin_with(&c, coordinator, "GET a", ONE);
    struct client *writer = client_open(&c, leader);
    client_sendf(writer, "SET a 2");
    expect_nothing_for(writer, 20);
    world_block(c.w, leader, coordinator, true);
    client_sendf(reader, "COMMIT");
    expect_nothing_for(reader, 20);
    assert_int_not_equal(writer->got.size, 0);
    client_expect(writer, OK);
    world_block(c.w, leader, coordinator, false);
    client_expect(reader, OK);
    cluster_deinit(&c);
}

/* G8. Otherwise a client could overwrite a, then read the old c, and so be ordered both after and
 * before the transaction. */
TEST(read_locks_are_kept_until_the_written_groups_block_readers)
{
    struct cluster c;
    (void)start(&c);
    uint32_t coordinator = neither_leader(&c, 3, 1), written = cluster_leader(&c, 1);
    assert_int_not_equal(cluster_leader(&c, 3), written);
    struct client *txn = begin_with(&c, coordinator, "GET a", ONE);
    struct client *writer = client_open(&c, cluster_leader(&c, 3));
    client_check(txn, "SET c 2", OK);
    world_block(c.w, coordinator, written, true);
    client_sendf(txn, "COMMIT");
    client_sendf(writer, "SET a 2");
    expect_nothing_for(writer, 50);
    world_block(c.w, coordinator, written, false);
    client_expect(writer, OK);
    client_check(writer, "GET c", TWO);
    client_expect(txn, OK);
    cluster_deinit(&c);
}

/* ---- long-lived readers ---- */

TEST(a_writer_aborts_an_idle_reader_which_can_neither_read_on_nor_commit)
{
    struct cluster c;
    struct client *writer = start(&c);
    for (uint32_t i = 0; i < WRITES_OF_A; i++) {
        struct client *reads = begin_with(&c, i % 3, "GET a", ONE);
        struct client *commits = begin_with(&c, (i + 1) % 3, "GET a", ONE);
        check_within(writer, writes_of_a[i][0], writes_of_a[i][1], 1200);
        check_aborted(reads, "GET b");
        check_aborted(reads, "COMMIT");
        check_aborted(commits, "COMMIT");
        client_check(writer, "SET a 1", OK);
    }
    cluster_deinit(&c);
}

TEST(the_script_of_a_user_without_write_commands_counts_as_a_read)
{
    struct cluster c;
    struct client *writer = start(&c), *reader = client_open(&c, 1);
    client_check(writer, "ACL SETUSER viewer on >secret ~* +@all -@write", OK);
    cluster_run(&c, 500);
    client_check(reader, "AUTH viewer secret", OK);
    client_check(reader, "BEGIN TIMEOUT 3600000", OK);
    client_check(reader, "EVAL \"return 1\" 1 a", ":1\r\n");
    check_within(writer, "SET a 2", OK, 1200);
    check_aborted(reader, "COMMIT");
    cluster_deinit(&c);
}

TEST(the_sources_of_a_writing_command_count_as_read)
{
    static const char *const reads_of_a[][2] = {{"COPY a b REPLACE", ":1\r\n"},
                                                {"BITOP OR b c a", ":1\r\n"},
                                                {"BITFIELD a GET u8 0", "*1\r\n:49\r\n"}};
    struct cluster c;
    struct client *writer = start(&c);
    for (size_t i = 0; i < sizeof reads_of_a / sizeof *reads_of_a; i++) {
        struct client *reader = begin_with(&c, 1, reads_of_a[i][0], reads_of_a[i][1]);
        check_within(writer, "SET a 1", OK, 1200);
        check_aborted(reader, "COMMIT");
        client_check(begin_with(&c, 1, reads_of_a[i][0], reads_of_a[i][1]), "COMMIT", OK);
    }
    struct client *owner = begin_with(&c, 1, "BITOP NOT a a", ":1\r\n"); /* source and target */
    client_sendf(writer, "SET a 1");
    expect_nothing_for(writer, 3000);
    client_check(owner, "COMMIT", OK);
    cluster_deinit(&c);
}

TEST(an_idle_reader_keeps_its_locks_while_no_writer_needs_them)
{
    struct cluster c;
    struct client *other = start(&c), *reader = begin_with(&c, 1, "GET a", ONE);
    cluster_run(&c, 20000);
    client_check(other, "SET {a}other 2", OK);
    client_check(other, "MGET a b", "*2\r\n" ONE ONE);
    client_check(reader, "GET b", ONE);
    client_check(reader, "COMMIT", OK);
    cluster_deinit(&c);
}

/* The reader's commands go to a different group from the one in which the writer waits. */
TEST(an_active_reader_gets_two_seconds)
{
    struct cluster c;
    struct client *writer = start(&c), *reader = begin_with(&c, 1, "GET a", ONE);
    client_sendf(writer, "SET a 2");
    for (int i = 0; i < 9; i++) {
        expect_nothing_for(writer, 200);
        client_check(reader, "GET b", ONE);
    }
    cluster_run(&c, 300);
    assert_int_not_equal(writer->got.size, 0);
    client_expect(writer, OK);
    check_aborted(reader, "COMMIT");
    cluster_deinit(&c);
}

TEST(a_reader_that_has_written_the_key_since_is_not_aborted)
{
    struct cluster c;
    struct client *writer = start(&c), *owner = begin_with(&c, 1, "GET a", ONE);
    client_check(owner, "INCR a", ":2\r\n");
    client_sendf(writer, "INCR a");
    expect_nothing_for(writer, 4000);
    client_check(owner, "COMMIT", OK);
    client_expect(writer, ":3\r\n");
    cluster_deinit(&c);
}

/* Reading an expired key deletes it. The first reader keeps the key from being deleted, and the
 * second one locks it exclusively in order to delete it. */
TEST(an_idle_reader_of_a_key_that_expires_blocks_neither_reads_nor_writes)
{
    struct cluster c;
    struct client *other = start(&c);
    client_check(other, "PSETEX a 300 1", OK);
    struct client *reader = begin_with(&c, 1, "GET a", ONE);
    cluster_run(&c, 400);
    check_within(other, "GET a", NIL, 1200);
    check_aborted(reader, "COMMIT");

    client_check(other, "PSETEX a 300 1", OK);
    (void)begin_with(&c, 1, "GET a", ONE);
    cluster_run(&c, 400);
    reader = begin_with(&c, 1, "GET a", NIL);
    check_within(other, "SET a 2", OK, 1200);
    check_aborted(reader, "COMMIT");
    cluster_deinit(&c);
}

/* ---- transactions that wait for one group ---- */

TEST(a_move_to_a_locked_list_does_not_block_pushes_to_its_source)
{
    static const char *const moves[][2] = {
        {"BLMOVE {b}from {a}to LEFT LEFT 0", "{b}from"},
        {"BLMOVE {a}from {a}to LEFT LEFT 0", "{a}from"}, /* within one group */
        {"EVAL \"return redis.call('lmove',KEYS[1],'{a}to','left','left')\" 1 {c}from", "{c}from"}};
    struct cluster c;
    struct client *mover = start(&c), *pusher = client_open(&c, 2);
    char line[80];
    for (size_t i = 0; i < sizeof moves / sizeof *moves; i++) {
        struct client *owner = begin_with(&c, 1, "LPUSH {a}to x", ":1\r\n");
        snprintf(line, sizeof line, "RPUSH %s 1", moves[i][1]);
        client_check(pusher, line, ":1\r\n");
        client_sendf(mover, "%s", moves[i][0]);
        cluster_run(&c, 50);
        check_within(pusher, line, ":2\r\n", 300);
        cluster_run(&c, 600);
        for (int n = 0; n < 5; n++) { /* a cross-group transaction, which needs a lock */
            snprintf(line, sizeof line, "LMOVE {d}none %s LEFT LEFT", moves[i][1]);
            check_within(pusher, line, NIL, 20);
            expect_nothing_for(mover, 600);
        }
        client_check(owner, "ROLLBACK", OK);
        client_expect(mover, ONE);
        client_check(pusher, "DEL {a}to", ":1\r\n");
    }
    cluster_deinit(&c);
}

/* The writer's claim has stalled, so a transaction may take the key at the moment of its release.
 */
TEST(a_waiting_writer_wakes_although_a_younger_transaction_has_taken_its_key)
{
    struct cluster c;
    struct client *writer = start(&c);
    uint32_t leader = cluster_leader(&c, c.member[0].node->slot_group[slot_of(BYTES("a"))]);
    struct client *owner = begin_with(&c, leader, "SET a 2", OK);
    client_sendf(writer, "MSET a 3 {a}b 3");
    expect_nothing_for(writer, 1000);
    client_sendf(owner, "ROLLBACK\r\nBEGIN TIMEOUT 3600000\r\nSET a 4");
    uint64_t began = now_ms(&c);
    client_expect(writer, OK);
    assert_in_range(now_ms(&c) - began, 0, 100);
    cluster_deinit(&c);
}

/* An outage in a cluster of five nodes. If the two `doomed` nodes crash, the group of the key
 * `stopped` loses its majority, while the group of the key `healthy` keeps its leader and its
 * majority. */
struct outage {
    uint32_t doomed[2], survivor;
    char stopped[16], healthy[16];
};

static bool has_replica(struct cluster *c, uint32_t group, uint32_t node)
{
    struct ring_row row;
    assert_true(node_ring_row(c->member[0].node, RING_ROW_GROUP, group, &row));
    return paxos_config_member(&row.group.config, (uint16_t)(node + 1)) >= 0;
}

static void key_in_group(char key[16], uint32_t group)
{
    for (int i = 0; i == 0 || slot_of(bytes_str(key)) / (SLOT_COUNT / 4) != group; i++)
        snprintf(key, 16, "k%d", i);
}

static bool outage_find(struct cluster *c, struct outage *o, uint32_t x, uint32_t y)
{
    bool stops = false, lives = false;
    for (uint32_t g = 0; g < 4; g++) {
        uint32_t lost = has_replica(c, g, x) + has_replica(c, g, y), leader = cluster_leader(c, g);
        if (lost == 2) key_in_group(o->stopped, g), stops = true;
        if (lost < 2 && leader != x && leader != y)
            key_in_group(o->healthy, g), lives = true, o->survivor = leader;
    }
    o->doomed[0] = x, o->doomed[1] = y;
    return stops && lives;
}

static struct outage outage_plan(struct cluster *c)
{
    struct outage o;
    cluster_init(c, 5, 4, 3);
    cluster_run(c, 2000);
    struct client *k = client_open(c, 0);
    client_sendf(k, "SYNOD SET moves-max 0");
    expect_reply_with(k, "");
    for (uint32_t x = 0; x < 5; x++)
        for (uint32_t y = 0; y < x; y++)
            if (outage_find(c, &o, x, y)) return o;
    fail();
    return o;
}

static void outage_begin(struct cluster *c, const struct outage *o)
{
    cluster_kill(c, o->doomed[0]);
    cluster_kill(c, o->doomed[1]);
}

TEST(a_transaction_that_waits_for_a_stopped_group_leaves_healthy_keys_free)
{
    struct cluster c;
    struct outage o = outage_plan(&c);
    struct client *k = client_open(&c, o.survivor), *other = client_open(&c, o.survivor);
    char line[40];
    snprintf(line, sizeof line, "SET %s 2", o.healthy);
    outage_begin(&c, &o);
    client_sendf(k, "MSET %s 1 %s 1", o.healthy, o.stopped);
    for (int i = 0; i < 10; i++) {
        cluster_run(&c, 300);
        check_within(other, line, OK, 20);
    }
    assert_int_equal(k->got.size, 0);
    cluster_start(&c, o.doomed[0]);
    client_expect(k, OK); /* it waited instead of failing */
    client_sendf(other, "MGET %s %s", o.healthy, o.stopped);
    client_expect(other, "*2\r\n" ONE ONE);
    cluster_deinit(&c);
}

TEST(a_begin_that_waits_for_a_stopped_group_is_aborted_with_the_reason)
{
    struct cluster c;
    struct outage o = outage_plan(&c);
    char line[40];
    snprintf(line, sizeof line, "SET %s 1", o.healthy);
    struct client *k = begin_with(&c, o.survivor, line, OK);
    outage_begin(&c, &o);
    client_sendf(k, "SET %s 1", o.stopped);
    check_within(client_open(&c, o.survivor), line, OK, 1600);
    expect_reply_with(
        k, "-TXNABORT the transaction was aborted because a group of its keys did not reply");
    cluster_deinit(&c);
}

/* Slow disks delay the votes. */
TEST(a_transaction_keeps_its_locks_once_prepare_is_sent)
{
    struct cluster c;
    struct client *k = start(&c), *other = client_open(&c, 1);
    for (uint32_t n = 0; n < 3; n++) world_disk(c.w, n)->write_ns = 400000000;
    client_sendf(k, "MSET a 2 b 2");
    cluster_run(&c, 20);
    client_check(other, "GET a", TWO);
    client_expect(k, OK);
    client_sendf(k, "INFO stats");
    expect_reply_with(k, "transactions_retried:0\r\n");
    cluster_deinit(&c);
}

/* ---- splits and planned leader changes ---- */

static bool group_exists(struct cluster *c, uint32_t group)
{
    struct ring_row row;
    return node_ring_row(c->member[0].node, RING_ROW_GROUP, group, &row) &&
           row.group.state == RING_GROUP_SERVING;
}

TEST(a_split_waits_for_an_older_transaction_and_does_not_hold_up_younger_ones)
{
    struct cluster c;
    struct client *other = start(&c), *older = begin_with(&c, 1, "SET a 2", OK);
    client_sendf(other, "SYNOD GROUP SPLIT 3");
    expect_reply_with(other, ":");
    for (int i = 0; i < 6; i++) {
        cluster_run(&c, 500);
        check_within(other, "MSET {a}other 1 b 1", OK, 20);
    }
    assert_false(group_exists(&c, 4));
    client_check(older, "COMMIT", OK);
    cluster_run(&c, 2000);
    assert_true(group_exists(&c, 4));
    client_check(other, "GET a", TWO);
    cluster_deinit(&c);
}

TEST(an_idle_transaction_delays_a_split_by_ten_seconds_at_most)
{
    struct cluster c;
    struct client *other = start(&c), *idle = begin_with(&c, 1, "SET a 2", OK);
    client_sendf(other, "SYNOD GROUP SPLIT 3");
    expect_reply_with(other, ":");
    cluster_run(&c, 12000);
    assert_true(group_exists(&c, 4));
    check_aborted(idle, "COMMIT");
    cluster_deinit(&c);
}

/* Returns the node that is then preferred as the leader of the key a. */
static uint32_t prefer_other_leader(struct client *k)
{
    uint32_t other = cluster_other(k->cluster, 3);
    client_sendf(k, "SYNOD GROUP TRANSFER 3 %u", other + 1);
    client_expect(k, OK);
    return other;
}

TEST(a_transfer_to_the_preferred_leader_waits_only_for_older_transactions)
{
    struct cluster c;
    struct client *other = start(&c), *older = begin_with(&c, 1, "SET a 2", OK);
    uint32_t preferred = prefer_other_leader(other);
    cluster_run(&c, 3000);
    struct client *younger = begin_with(&c, 1, "SET {a}other 2", OK);
    client_check(older, "COMMIT", OK);
    cluster_run(&c, 1000);
    assert_int_equal(cluster_leader(&c, 3), preferred);
    check_aborted(younger, "COMMIT");
    cluster_deinit(&c);
}

/* Opens a transaction on the key a, and then requests a move of the replica that leads its group.
 * Returns the transaction's client, and stores the leader's node in `leader`. */
static struct client *begin_before_move(struct cluster *c, uint32_t *leader)
{
    cluster_init(c, 4, 4, 3); /* group 3 has no replica on node 2, whose id is 3 */
    cluster_run(c, 3000);
    *leader = cluster_leader(c, 3);
    struct client *other = client_open(c, 0), *older = begin_with(c, 1, "SET a 2", OK);
    client_check(other, "SYNOD SET moves-max 0", OK);
    client_sendf(other, "SYNOD GROUP MOVE 3 %u 3", *leader + 1);
    client_expect(other, OK);
    return older;
}

TEST(a_move_of_the_leaders_replica_waits_for_an_older_transaction)
{
    struct cluster c;
    uint32_t leader;
    struct client *older = begin_before_move(&c, &leader);
    cluster_run(&c, 4000);
    client_check(older, "COMMIT", OK);
    cluster_run(&c, 2000);
    assert_int_not_equal(cluster_leader(&c, 3), leader);
    cluster_deinit(&c);
}

TEST(an_idle_transaction_delays_a_move_by_ten_seconds_at_most)
{
    struct cluster c;
    uint32_t leader;
    struct client *idle = begin_before_move(&c, &leader);
    cluster_run(&c, 12000);
    assert_int_not_equal(cluster_leader(&c, 3), leader);
    check_aborted(idle, "COMMIT");
    cluster_deinit(&c);
}

TEST(an_idle_transaction_delays_a_transfer_by_ten_seconds_at_most)
{
    struct cluster c;
    struct client *other = start(&c), *idle = begin_with(&c, 1, "SET a 2", OK);
    uint32_t preferred = prefer_other_leader(other);
    cluster_run(&c, 12000);
    assert_int_equal(cluster_leader(&c, 3), preferred);
    check_aborted(idle, "COMMIT");
    cluster_deinit(&c);
}

/* Each split is requested as soon as the previous one has finished. The transactions use every
 * group. */
TEST(transactions_over_all_groups_commit_between_repeated_splits)
{
    struct cluster c;
    struct client *k = start(&c), *oper = client_open(&c, 1);
    struct buf mset = {0};
    buf_printf(&mset, "MSET");
    for (int i = 0; i < 60; i++) buf_printf(&mset, " k%d 1", i);
    buf_printf(&mset, "\r\n");
    uint64_t sent_at = 0;
    for (uint32_t child = 4; child < 20; child++) {
        client_sendf(oper, "SYNOD GROUP SPLIT %u", child - 4);
        expect_reply_with(oper, ":");
        for (uint64_t requested_at = now_ms(&c); !group_exists(&c, child); cluster_run(&c, 10)) {
            if (k->got.size) client_expect(k, OK), sent_at = 0;
            if (!sent_at) client_send(k, buf_bytes(&mset)), sent_at = now_ms(&c);
            assert_in_range(now_ms(&c) - sent_at, 0, 1000);
            assert_in_range(now_ms(&c) - requested_at, 0, 5000);
        }
    }
    buf_deinit(&mset);
    cluster_deinit(&c);
}

/* ---- blocking pops ---- */

TEST(a_pop_that_arrives_while_a_transaction_pushes_does_not_overtake_a_blocked_client)
{
    struct cluster c;
    struct client *other = start(&c);
    for (uint32_t i = 0; i < 4; i++) {
        struct client *blocked = client_open(&c, i % 3), *newcomer = client_open(&c, i / 2);
        client_sendf(blocked, "BLPOP {a}q 0");
        cluster_run(&c, 50);
        struct client *pusher = begin_with(&c, 2, "RPUSH {a}q 1", ":1\r\n");
        client_sendf(newcomer, "BLPOP {a}q 0");
        cluster_run(&c, 50);
        client_check(pusher, "COMMIT", OK);
        client_expect(blocked, "*2\r\n$4\r\n{a}q\r\n" ONE);
        check_within(other, "RPUSH {a}q 2", ":1\r\n", 20);
        client_expect(newcomer, "*2\r\n$4\r\n{a}q\r\n" TWO);
    }
    cluster_deinit(&c);
}

TEST(a_later_pop_proceeds_as_soon_as_the_blocked_client_has_its_item)
{
    struct cluster c;
    struct client *blocked = start(&c), *newcomer = client_open(&c, 1);
    client_sendf(blocked, "BLPOP {a}q 0");
    cluster_run(&c, 50);
    struct client *pusher = begin_with(&c, 2, "RPUSH {a}q 1 2", ":2\r\n");
    client_sendf(newcomer, "BLPOP {a}q 0");
    cluster_run(&c, 50);
    client_check(pusher, "COMMIT", OK);
    uint64_t committed_at = now_ms(&c);
    client_expect(newcomer, "*2\r\n$4\r\n{a}q\r\n" TWO);
    assert_in_range(now_ms(&c) - committed_at, 0, 20);
    cluster_deinit(&c);
}
