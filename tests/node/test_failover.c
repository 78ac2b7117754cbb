/* Guarantee G36: a client of a healthy node gets the true reply of each command, and each write is
 * applied once, whatever happens to the leader (docs/internals/receipts.md). */
#include "cluster.h"

#include "base/array.h"
#include "node/core/core.h"
#include "ring/ring.h"
#include "ring/slot.h"

#define US 1000ull

struct fixture {
    struct cluster c;
    uint32_t group, leader, origin;
    struct client *k;
};

static bool has_replica(struct fixture *f, uint32_t node)
{
    struct node_group_view v;
    return node_group(f->c.member[node].node, f->group, &v) && v.replica;
}

/* With five nodes, the client's node has no replica of the group of the hash tag {b}. */
static void connect_client(struct fixture *f)
{
    cluster_settle(&f->c);
    cluster_run(&f->c, 1500);
    f->leader = cluster_leader(&f->c, f->group);
    for (f->origin = 0; f->origin == f->leader || (f->c.nodes == 5 && has_replica(f, f->origin));)
        f->origin++;
    f->k = client_open(&f->c, f->origin);
    client_check(f->k, "FLUSHALL", "+OK\r\n");
    cluster_run(&f->c, 50);
}

static void set_up(struct fixture *f, uint32_t nodes, uint32_t groups)
{
    cluster_init(&f->c, nodes, groups, 3);
    f->group = slot_of(BYTES("b")) * groups / SLOT_COUNT;
    connect_client(f);
}

static uint64_t info(struct client *k, const char *field)
{
    SCOPED_BUF reply = {0};
    client_sendf(k, "INFO everything");
    (void)client_reply(k, &reply);
    buf_u8(&reply, 0);
    const char *at = strstr((const char *)reply.data, field);
    assert_non_null(at);
    return strtoull(at + strlen(field) + 1, NULL, 10);
}

static void expect_prefix(struct client *k, const char *prefix)
{
    SCOPED_BUF storage = {0};
    struct bytes reply = client_reply(k, &storage);
    if (!bytes_starts_with(reply, prefix)) fail_msg("%.*s", (int)reply.size, (char *)reply.data);
}

/* From now on, the leader's replies do not reach the client's node. */
static void withhold_replies(struct fixture *f)
{
    world_block(f->c.w, f->leader, f->origin, true);
}

/* Keeps the client's node from reconnecting to the leader through a relay. */
static void postpone_dial(struct fixture *f)
{
    struct node *n = f->c.member[f->origin].node;
    node_peer(n, (uint16_t)(f->leader + 1))->dial_at = n->now + 60000 * MILLISECOND;
}

static void kill_leader_soon(struct fixture *f)
{
    cluster_run(&f->c, 100);
    cluster_kill(&f->c, f->leader);
}

/* ---- every fault at every moment ---- */

enum fault { KILL, FREEZE, ISOLATE, DROP_LINK, CUT_FROM_GROUP, RESIGN, RESTART, FAULTS };

static void inject(struct fixture *f, enum fault fault)
{
    if (fault == KILL || fault == RESTART) cluster_kill(&f->c, f->leader);
    if (fault == RESTART) cluster_start(&f->c, f->leader);
    if (fault == FREEZE) world_pause(f->c.w, f->leader, 1000000 * US);
    if (fault == DROP_LINK) world_drop_connections(f->c.w, f->origin, f->leader);
    if (fault == RESIGN) cluster_resign(&f->c, f->leader);
    if (fault == ISOLATE || fault == CUT_FROM_GROUP) cluster_isolate(&f->c, f->leader, true);
    if (fault != CUT_FROM_GROUP) return;
    world_block(f->c.w, f->leader, f->origin, false);
    world_block(f->c.w, f->origin, f->leader, false);
}

#define TEXT_40    "0123456789012345678901234567890123456789"
#define TEXT       TEXT_40 TEXT_40 TEXT_40 TEXT_40 TEXT_40
#define TEXT_REPLY "$200\r\n" TEXT "\r\n" /* enough for an attachment */

struct exchange {
    const char *commands, *replies;
};

/* Each reply differs if any command before it runs twice, not at all, or out of order. */
static const struct exchange exchanges[] = {
    {"INCR {b}n\r\nGET {b}n\r\nDEL {b}x\r\nLPOP {b}n x y\r\nSET {b}x 1\r\nSETNX {b}x 2\r\nINCR "
     "{b}n",
     ":1\r\n$1\r\n1\r\n:0\r\n-ERR wrong number of arguments for 'lpop' command\r\n+OK\r\n:0\r\n"
     ":2\r\n"},
    {"MULTI\r\nINCR {b}n\r\nEXEC\r\nDEL {b}x\r\nEVAL \"return redis.call('incr',KEYS[1])\" 1 {b}n",
     "+OK\r\n" QUEUED "*1\r\n:1\r\n:0\r\n:2\r\n"},
    {"RPUSH {b}q x y\r\nBLPOP {b}q 0\r\nLLEN {b}q\r\nINCRBY {b}n 2",
     ":2\r\n*2\r\n$4\r\n{b}q\r\n$1\r\nx\r\n:1\r\n:2\r\n"},
    {"MULTI\r\nINCRBY {b}n 2\r\nINCR a\r\nEXEC", "+OK\r\n" QUEUED QUEUED "*2\r\n:2\r\n:1\r\n"},
    {"SET {b}x " TEXT "\r\nGET {b}x\r\nINCR {b}n\r\nGETDEL {b}x\r\nINCR {b}n",
     "+OK\r\n" TEXT_REPLY ":1\r\n" TEXT_REPLY ":2\r\n"},
    {"INCR {b}n\r\nGET a\r\nINCR {b}n", ":1\r\n$-1\r\n:2\r\n"},
    {"INCR a\r\nIDEMPOTENT t INCR {b}n\r\nPUBLISH news x\r\nPING\r\nEVAL \"return "
     "redis.call('incr','{b}n')\" 1 a",
     ":1\r\n:1\r\n:0\r\n+PONG\r\n:2\r\n"},
};

static void try_all_moments(uint32_t nodes, uint32_t groups)
{
    uint64_t recovered = 0, resent = 0;
    for (enum fault fault = 0; fault < FAULTS; fault++)
        for (size_t i = 0; i < COUNT_OF(exchanges); i++)
            for (uint64_t us = 100; us < 3000; us += us / 2) {
                struct fixture f;
                set_up(&f, nodes, groups);
                client_sendf(f.k, "%s", exchanges[i].commands);
                world_run(f.c.w, world_now(f.c.w) + us * US, &(bool){false});
                inject(&f, fault);
                client_expect(f.k, exchanges[i].replies);
                cluster_isolate(&f.c, f.leader, false);
                cluster_run(&f.c, 1000);
                client_check(f.k, "GET {b}n", "$1\r\n2\r\n");
                recovered += info(f.k, "replies_recovered");
                resent += info(f.k, "writes_resent");
                cluster_deinit(&f.c);
            }
    assert_true(recovered > 20 && resent > 20);
}

TEST(a_follower_hides_every_fault_of_its_leader, VERIFY)
{
    try_all_moments(3, 1);
}

TEST(a_node_without_a_replica_hides_every_fault_of_a_leader, VERIFY)
{
    try_all_moments(5, 2);
}

TEST(a_long_pipeline_gets_all_its_replies_through_a_kill)
{
    struct fixture f;
    SCOPED_BUF commands = {0};
    char reply[64];
    set_up(&f, 3, 1);
    for (int i = 0; i < 10000; i++) buf_printf(&commands, "APPEND b x\r\nSTRLEN b\r\n");
    client_send(f.k, buf_bytes(&commands));
    for (int i = 1; i <= 10000; i++) {
        if (i == 2000) cluster_kill(&f.c, f.leader);
        (void)snprintf(reply, sizeof reply, ":%d\r\n:%d\r\n", i, i);
        client_expect(f.k, reply);
    }
    assert_true(info(f.k, "replies_recovered") + info(f.k, "writes_resent") > 0);
    cluster_deinit(&f.c);
}

/* ---- receipts ---- */

TEST(a_receipt_carries_the_reads_and_errors_before_it)
{
    struct fixture f;
    set_up(&f, 5, 1);
    withhold_replies(&f);
    client_sendf(f.k, "GET b\r\nRENAME b c\r\nINCR b\r\nGET b");
    kill_leader_soon(&f);
    client_expect(f.k, "$-1\r\n-ERR no such key\r\n:1\r\n$1\r\n1\r\n");
    assert_int_equal(info(f.k, "replies_recovered"), 3);
    cluster_deinit(&f.c);
}

TEST(an_exec_after_watch_gets_its_reply_although_the_watch_is_lost)
{
    struct fixture f;
    set_up(&f, 3, 1);
    client_check(f.k, "WATCH b", "+OK\r\n");
    withhold_replies(&f);
    client_sendf(f.k, "MULTI\r\nINCR b\r\nEXEC");
    kill_leader_soon(&f);
    client_expect(f.k, "+OK\r\n" QUEUED "*1\r\n:1\r\n");
    cluster_deinit(&f.c);
}

TEST(an_exec_after_watch_gets_an_error_and_no_close_without_a_majority)
{
    struct fixture f;
    set_up(&f, 3, 1);
    client_check(f.k, "WATCH b", "+OK\r\n");
    cluster_isolate(&f.c, f.origin, true);
    client_check(f.k, "MULTI\r\nINCR b\r\nEXEC", "+OK\r\n" QUEUED);
    cluster_run(&f.c, 5000);
    expect_prefix(f.k, "-UNKNOWN");
    client_check(f.k, "PING", "+PONG\r\n");
    cluster_deinit(&f.c);
}

TEST(a_script_that_pauses_at_its_leader_has_a_receipt)
{
    for (int publishes = 0; publishes < 2; publishes++) {
        struct fixture f;
        set_up(&f, 3, 1);
        client_sendf(client_open(&f.c, 3 - f.leader - f.origin), "SUBSCRIBE news");
        struct client *at_leader = client_open(&f.c, f.leader);
        uint64_t before = info(at_leader, "transactions_committed");
        withhold_replies(&f);
        client_sendf(f.k, "EVAL \"for i=1,5e6 do end %s return redis.call('incr','b')\" 1 b",
                     publishes ? "redis.call('publish','news','x')" : "");
        cluster_run(&f.c, 150);
        assert_int_equal(info(at_leader, "transactions_committed"), before + 1);
        cluster_kill(&f.c, f.leader);
        client_expect(f.k, ":1\r\n");
        client_check(f.k, "GET b", "$1\r\n1\r\n");
        cluster_deinit(&f.c);
    }
}

/* Reads the value once, so that its next reply needs no further credit. */
static void set_large_value(struct fixture *f, int bytes)
{
    client_sendf(f->k, "SETRANGE b %d x\r\nGET b", bytes - 1);
    expect_prefix(f->k, ":");
    expect_prefix(f->k, "$");
}

TEST(a_write_waits_for_an_earlier_reply_that_is_too_large_for_its_receipt)
{
    struct fixture f;
    set_up(&f, 5, 1);
    set_large_value(&f, 100000);
    withhold_replies(&f);
    client_sendf(f.k, "GET b\r\nDEL b");
    kill_leader_soon(&f);
    expect_prefix(f.k, "$100000\r\n");
    client_expect(f.k, ":1\r\n");
    cluster_deinit(&f.c);
}

TEST(receipts_leave_the_memory_once_their_origin_has_the_replies)
{
    struct fixture f;
    set_up(&f, 5, 1);
    struct client *at_leader = client_open(&f.c, f.leader);
    client_check(f.k, "INCR b\r\nGET b", ":1\r\n$1\r\n1\r\n");
    assert_true(info(at_leader, "receipt_bytes") > 0);
    cluster_run(&f.c, 1500);
    assert_int_equal(info(at_leader, "receipt_bytes"), 0);
    cluster_deinit(&f.c);
}

/* Each node has 2 MiB for receipts. */
static void set_up_small_budget(struct fixture *f, uint32_t nodes)
{
    cluster_prepare(&f->c, nodes, 1, 3);
    for (uint32_t i = 0; i < nodes; i++) {
        f->c.member[i].config.budget_bytes = 32u << 20;
        cluster_start(&f->c, i);
    }
    f->group = 0;
    connect_client(f);
}

/* Returns a client whose INCR waits for a lock at the leader, so that no later attempt is settled.
 * Another client then fills the 2 MiB for receipts twice. Finally, the leader dies with the reply
 * to an INCR of f->k. */
static struct client *flood_receipts(struct fixture *f, uint32_t nodes, int reply_bytes)
{
    set_up_small_budget(f, nodes);
    struct client *holder = client_open(&f->c, f->leader), *waiter = client_open(&f->c, f->origin),
                  *flooder = client_open(&f->c, f->origin);
    set_large_value(f, reply_bytes);
    client_check(holder, "BEGIN\r\nSET locked 7", "+OK\r\n+OK\r\n");
    client_sendf(waiter, "INCR locked");
    int count = (4 << 20) / reply_bytes;
    for (int i = 0; i < count; i++) client_sendf(flooder, "GETEX b EX %d", 1000 + i);
    for (int i = 0; i < count; i++) expect_prefix(flooder, "$");
    assert_in_range(info(client_open(&f->c, f->leader), "receipt_bytes"), 0, 2 << 20);
    assert_int_equal(waiter->got.size, 0);
    withhold_replies(f);
    client_sendf(f->k, "INCR n");
    kill_leader_soon(f);
    return waiter;
}

TEST(large_replies_do_not_displace_the_outcome_of_another_clients_write)
{
    for (uint32_t nodes = 3; nodes <= 5; nodes += 2) {
        struct fixture f;
        client_expect(flood_receipts(&f, nodes, 60000), ":1\r\n");
        client_expect(f.k, ":1\r\n");
        cluster_deinit(&f.c);
    }
}

TEST(answered_writes_do_not_displace_the_outcome_of_a_write_that_waits, CI)
{
    for (uint32_t nodes = 3; nodes <= 5; nodes += 2) {
        struct fixture f;
        client_expect(flood_receipts(&f, nodes, 400), ":1\r\n");
        client_expect(f.k, ":1\r\n");
        cluster_deinit(&f.c);
    }
}

/* The commands reach the leader, and their 9 MiB of replies would not leave it. */
TEST(a_leader_delays_writes_whose_replies_would_exceed_the_memory_for_receipts, CI)
{
    enum { CLIENTS = 150, BYTES = 3000, DEPTH = 20 };
    for (uint32_t nodes = 3; nodes <= 5; nodes += 2) {
        struct fixture f;
        struct client *k[CLIENTS];
        set_up_small_budget(&f, nodes);
        for (int i = 0; i < CLIENTS; i++) {
            k[i] = client_open(&f.c, f.origin);
            client_sendf(k[i], "SET k%d %0*d\r\nGET k%d", i, BYTES, 0, i);
            client_expect(k[i], "+OK\r\n");
            expect_prefix(k[i], "$3000\r\n");
        }
        struct client *at_leader = client_open(&f.c, f.leader);
        withhold_replies(&f);
        for (int i = 0; i < CLIENTS; i++)
            for (int round = 1; round <= DEPTH; round++)
                client_sendf(k[i], "GETEX k%d EX %d\r\nINCR n%d", i, 1000 + round, i);
        cluster_run(&f.c, 100);
        assert_in_range(info(at_leader, "receipt_bytes"), 256 << 10, 2 << 20);
        cluster_kill(&f.c, f.leader);
        for (int i = 0; i < CLIENTS; i++)
            for (int round = 1; round <= DEPTH; round++) {
                char reply[16];
                snprintf(reply, sizeof reply, ":%d\r\n", round);
                expect_prefix(k[i], "$3000\r\n");
                client_expect(k[i], reply);
            }
        cluster_deinit(&f.c);
    }
}

TEST(a_node_that_receives_no_replies_does_not_stop_the_writes_of_another, CI)
{
    struct fixture f;
    set_up_small_budget(&f, 3);
    struct client *other = client_open(&f.c, 3 - f.leader - f.origin);
    set_large_value(&f, 3000);
    withhold_replies(&f);
    for (int i = 0; i < 100; i++) {
        struct client *k = client_open(&f.c, f.origin);
        for (int round = 0; round < 10; round++)
            client_sendf(k, "GETEX b EX %d", 1000 + 10 * i + round);
    }
    cluster_run(&f.c, 100);
    for (int i = 0; i < 1000; i++) client_sendf(other, "GETEX b EX %d", 5000 + i);
    for (int i = 0; i < 1000; i++) expect_prefix(other, "$3000\r\n");
    cluster_deinit(&f.c);
}

TEST(a_write_is_not_resent_if_restarts_have_destroyed_its_receipt)
{
    struct fixture f;
    cluster_init_small(&f.c, 5, 1, 3);
    f.group = 0;
    connect_client(&f);
    struct client *other = client_open(&f.c, f.leader);
    withhold_replies(&f);
    client_sendf(f.k, "INCR b");
    cluster_run(&f.c, 50);
    cluster_isolate(&f.c, f.origin, true);
    for (int i = 0; i < 600; i++) { /* more than the memtable and the WAL can hold */
        client_sendf(other, "SET more %0900d", i);
        client_expect(other, "+OK\r\n");
    }
    cluster_run(&f.c, 1000);
    for (uint32_t i = 0; i < 5; i++)
        if (i != f.origin) cluster_kill(&f.c, i), cluster_start(&f.c, i);
    cluster_isolate(&f.c, f.origin, false);
    expect_prefix(f.k, "-UNKNOWN the leader was lost");
    client_check(f.k, "GET b", "$1\r\n1\r\n");
    cluster_deinit(&f.c);
}

/* ---- attachments ---- */

static const char *const zone_of[] = {"a", "b", "c"};

/* Large values fit, and each link can have its own bandwidth. */
static void set_up_large(struct fixture *f)
{
    *f = (struct fixture){0};
    cluster_prepare(&f->c, 3, 1, 3);
    cluster_set_zones(&f->c, "a,b,c");
    for (uint32_t i = 0; i < 3; i++) {
        f->c.member[i].config.wal_segment_bytes = 8u << 20;
        cluster_start(&f->c, i);
    }
    connect_client(f);
}

static void slow_down(struct fixture *f)
{
    cluster_set_bandwidth(&f->c, zone_of[f->leader], zone_of[f->origin], 1000000);
}

TEST(a_popped_job_of_1_mib_is_recovered_and_a_larger_one_is_reported_as_lost)
{
    for (int mib = 1; mib <= 2; mib++) {
        struct fixture f;
        set_up_large(&f);
        client_sendf(f.k, "EVAL \"return redis.call('rpush','b',('x'):rep(%d))\" 1 b", mib << 20);
        client_expect(f.k, ":1\r\n");
        cluster_run(&f.c, 100);
        slow_down(&f);
        client_sendf(f.k, "LPOP b");
        kill_leader_soon(&f);
        expect_prefix(f.k, mib == 1 ? "$1048576\r\n" : "-UNKNOWN the command was executed");
        assert_int_equal(info(f.k, "replies_recovered"), mib == 1);
        client_check(f.k, "EXISTS b", ":0\r\n");
        cluster_deinit(&f.c);
    }
}

/* Neither command has effects, and the first cannot run again behind the second. */
TEST(a_write_that_changes_nothing_does_not_overtake_a_large_reply)
{
    struct fixture f;
    set_up_large(&f);
    set_large_value(&f, 200000);
    slow_down(&f);
    client_sendf(f.k, "GETEX b\r\nDEL x");
    kill_leader_soon(&f);
    expect_prefix(f.k, "$200000\r\n");
    client_expect(f.k, ":0\r\n");
    cluster_deinit(&f.c);
}

static void block_from_leader(struct fixture *f, bool blocked)
{
    for (uint32_t i = 0; i < f->c.nodes; i++)
        if (i != f->leader) world_block(f->c.w, f->leader, i, blocked);
}

static void set_up_text(struct fixture *f, uint32_t nodes)
{
    set_up(f, nodes, 1);
    client_check(f->k, "SET b " TEXT, "+OK\r\n");
    cluster_run(&f->c, 50);
}

TEST(a_node_that_has_missed_an_attachment_gets_the_replies_from_another_one)
{
    struct fixture f;
    set_up_text(&f, 3);
    withhold_replies(&f);
    for (int i = 0; i < 3; i++) {
        client_sendf(f.k, "GET b\r\nINCR n");
        cluster_run(&f.c, 10);
    }
    kill_leader_soon(&f);
    client_expect(f.k, TEXT_REPLY ":1\r\n" TEXT_REPLY ":2\r\n" TEXT_REPLY ":3\r\n");
    assert_int_equal(info(f.k, "replies_recovered"), 6);
    cluster_deinit(&f.c);
}

/* Makes the leader log an entry that no other node receives. Its links stay blocked. */
static void log_unsent_entry(struct fixture *f)
{
    block_from_leader(f, true);
    client_sendf(f->k, "GET b\r\nINCR n");
    cluster_run(&f->c, 10);
    for (uint32_t i = 0; i < f->c.nodes; i++)
        if (i != f->leader) world_drop_connections(f->c.w, f->leader, i);
}

TEST(a_candidate_gets_an_attachment_with_the_promise_of_the_former_leader)
{
    struct fixture f;
    set_up_text(&f, 5);
    uint32_t down = 0;
    while (down == f.leader || !has_replica(&f, down)) down++;
    cluster_kill(&f.c, down);
    log_unsent_entry(&f);
    cluster_forbid_campaigns(&f.c, f.leader);
    cluster_run(&f.c, 3000); /* the leader steps down, and its connections time out */
    for (uint32_t i = 0; i < 5; i++)
        if (i != f.origin) world_block(f.c.w, f.leader, i, false);
    postpone_dial(&f); /* the former leader must not supply the replies itself */
    client_expect(f.k, TEXT_REPLY ":1\r\n");
    assert_false(node_is_reachable(f.c.member[f.origin].node, (uint16_t)(f.leader + 1)));
    assert_int_equal(info(f.k, "replies_recovered"), 2);
    cluster_deinit(&f.c);
}

static void restart_with_unsent_entry(struct fixture *f)
{
    log_unsent_entry(f);
    cluster_kill(&f->c, f->leader);
    block_from_leader(f, false);
    cluster_start(&f->c, f->leader);
}

TEST(a_restarted_leader_does_not_revive_an_entry_whose_attachment_it_has_lost)
{
    struct fixture f;
    set_up_text(&f, 3);
    restart_with_unsent_entry(&f);
    uint64_t began = world_now(f.c.w);
    client_expect(f.k, TEXT_REPLY ":1\r\n");
    assert_in_range(world_now(f.c.w) - began, 0, 700000 * US);
    assert_int_equal(info(f.k, "writes_resent"), 1);
    cluster_deinit(&f.c);
}

TEST(a_restarted_leader_votes_after_all_if_a_second_node_is_down)
{
    struct fixture f;
    set_up_text(&f, 3);
    cluster_kill(&f.c, 3 - f.leader - f.origin);
    restart_with_unsent_entry(&f);
    cluster_run(&f.c, 2500);
    assert_int_not_equal(cluster_leader(&f.c, 0), UINT32_MAX);
    SCOPED_BUF storage = {0};
    struct bytes read = client_reply(f.k, &storage);
    bool was_in_time = bytes_equal(read, BYTES(TEXT_REPLY)); /* the election, for the replies */
    assert_true(was_in_time || bytes_starts_with(read, "-TRYAGAIN"));
    expect_prefix(f.k, was_in_time ? ":1\r\n" : "-UNKNOWN");
    client_check(f.k, "GET n", "$1\r\n1\r\n");
    cluster_deinit(&f.c);
}

/* Three election timeouts would be 9 s. */
TEST(a_restarted_leader_abstains_for_only_one_election_timeout_if_a_second_node_is_down)
{
    struct fixture f = {0};
    cluster_prepare(&f.c, 3, 1, 3);
    for (uint32_t i = 0; i < 3; i++) {
        f.c.member[i].config.timing.election_ms = 3000;
        cluster_start(&f.c, i);
    }
    connect_client(&f);
    client_check(f.k, "SET b " TEXT, "+OK\r\n");
    cluster_run(&f.c, 50);
    cluster_kill(&f.c, 3 - f.leader - f.origin);
    restart_with_unsent_entry(&f);
    cluster_run(&f.c, 7000);
    assert_int_not_equal(cluster_leader(&f.c, 0), UINT32_MAX);
    cluster_deinit(&f.c);
}

/* ---- ballots and the end of an attempt ---- */

static void transfer(struct fixture *f, struct client *admin, uint32_t to)
{
    client_sendf(admin, "SYNOD GROUP TRANSFER %u %u", f->group, to + 1);
    expect_prefix(admin, "+");
    for (int i = 0; i < 3000 && cluster_leader(&f->c, f->group) != to; i++) cluster_run(&f->c, 1);
    assert_int_equal(cluster_leader(&f->c, f->group), to);
}

TEST(a_delayed_write_does_not_run_when_its_leader_is_elected_again)
{
    struct fixture f;
    set_up(&f, 5, 1);
    uint32_t second = 0;
    while (second == f.leader || !has_replica(&f, second)) second++;
    struct client *admin = client_open(&f.c, second);
    world_link(f.c.w, f.origin, f.leader)->latency_ns = 1400000 * US;
    withhold_replies(&f);
    client_sendf(f.k, "INCR b");
    transfer(&f, admin, second);
    client_expect(f.k, ":1\r\n");
    postpone_dial(&f); /* a new connection would replace the one that has the delayed write */
    transfer(&f, admin, f.leader);
    cluster_run(&f.c, 2000);
    client_check(admin, "GET b", "$1\r\n1\r\n");
    cluster_deinit(&f.c);
}

TEST(a_write_is_resolved_after_its_group_has_been_merged_away)
{
    struct fixture f;
    cluster_init(&f.c, 3, 4, 3);
    f.group = 3;
    connect_client(&f);
    struct client *admin = client_open(&f.c, f.leader);
    client_check(admin, "SYNOD SET moves-max 0", "+OK\r\n");
    cluster_join(&f.c, 3, 0);
    cluster_run(&f.c, 2000);
    f.k = client_open(&f.c, f.origin = 3);
    client_check(f.k, "INCR a", ":1\r\n");
    withhold_replies(&f);
    client_sendf(f.k, "INCR a");
    cluster_run(&f.c, 20);
    cluster_isolate(&f.c, f.origin, true);
    client_check(admin, "SYNOD GROUP MERGE 2", ":3\r\n");
    cluster_run(&f.c, 3000);
    assert_int_equal(cluster_leader(&f.c, 3), UINT32_MAX);
    cluster_isolate(&f.c, f.origin, false);
    client_expect(f.k, ":2\r\n");
    cluster_deinit(&f.c);
}

/* ---- a leader's own clients ---- */

TEST(a_deposed_leader_resends_all_its_lost_proposals_in_an_idle_group)
{
    struct fixture f;
    set_up(&f, 3, 1);
    struct client *k = client_open(&f.c, f.leader);
    client_check(k, "PING", "+PONG\r\n");
    cluster_isolate(&f.c, f.leader, true);
    for (int i = 0; i < 30; i++) {
        client_sendf(k, "INCR b\r\nDEL x");
        cluster_run(&f.c, 5);
    }
    cluster_run(&f.c, 2500);
    transfer(&f, f.k, cluster_leader(&f.c, 0)); /* the former leader would fill the positions */
    cluster_isolate(&f.c, f.leader, false);
    for (int i = 1; i <= 30; i++) {
        char replies[32];
        (void)snprintf(replies, sizeof replies, ":%d\r\n:0\r\n", i);
        client_expect(k, replies);
    }
    cluster_deinit(&f.c);
}

TEST(a_deposed_leader_keeps_a_read_if_the_write_behind_it_is_applied)
{
    struct fixture f;
    set_up(&f, 3, 1);
    struct client *k = client_open(&f.c, f.leader);
    client_check(k, "PING", "+PONG\r\n");
    for (uint32_t i = 0; i < 3; i++) world_block(f.c.w, i, f.leader, i != f.leader);
    client_sendf(k, "INCR b\r\nGET b\r\nINCR b");
    cluster_run(&f.c, 2500);
    cluster_isolate(&f.c, f.leader, false);
    client_expect(k, ":1\r\n$1\r\n1\r\n:2\r\n");
    cluster_deinit(&f.c);
}

TEST(a_write_that_changes_nothing_stands_if_the_write_behind_it_is_applied)
{
    for (int forwards = 0; forwards < 2; forwards++) {
        struct fixture f;
        set_up(&f, 5, 1);
        struct client *k = forwards ? f.k : client_open(&f.c, f.leader);
        for (uint32_t i = 0; i < 5; i++)
            world_block(f.c.w, i, f.leader, i != f.leader && i != f.origin);
        client_sendf(k, "DEL x\r\nMULTI\r\nLPOP x\r\nEXEC\r\nINCR b");
        cluster_run(&f.c, 2500);
        cluster_isolate(&f.c, f.leader, false);
        client_expect(k, ":0\r\n+OK\r\n" QUEUED "*1\r\n$-1\r\n:1\r\n");
        cluster_deinit(&f.c);
    }
}

/* G6: TRYAGAIN would claim that the second write has run without the first. */
TEST(a_write_that_changes_nothing_and_times_out_is_not_dropped_before_a_later_write)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *other = client_open(&c, 0), *k = client_open(&c, 0);
    client_check(k, "INCR b", ":1\r\n");
    cluster_run(&c, 1500);
    world_disk(c.w, 0)->stalled = true;
    client_sendf(other, "SET x 1");
    cluster_run(&c, 10);
    client_sendf(k, "SETNX x 2");
    cluster_run(&c, 900);
    client_sendf(k, "INCR b");
    cluster_run(&c, 9700);
    world_disk_resume(c.w, 0);
    expect_prefix(k, "-UNKNOWN");
    client_expect(k, ":2\r\n");
    cluster_deinit(&c);
}

TEST(a_refused_write_does_not_keep_a_lost_write_before_it_from_being_resent)
{
    struct fixture f;
    set_up(&f, 5, 1);
    inject(&f, CUT_FROM_GROUP);
    client_sendf(f.k, "INCR b\r\nIDEMPOTENT t PXAT 1 INCR x");
    client_expect(f.k, ":1\r\n");
    expect_prefix(f.k, "-ERR the idempotency token has expired");
    cluster_deinit(&f.c);
}

static const struct exchange behind_lost_writes[] = {
    {"INCR b\r\nGET b\r\nINCR b\r\nINCR a\r\nINCR b", ":1\r\n$1\r\n1\r\n:2\r\n:1\r\n:3\r\n"},
    {"INCR b\r\nINCR b\r\nMSETNX a 5 b 5", ":1\r\n:2\r\n:0\r\n"},
    {"IDEMPOTENT t INCR b\r\nGET {b}x\r\nMSETNX a 5 b 5", ":1\r\n$-1\r\n:0\r\n"},
    {"RPUSH b x\r\nBLPOP b a 0.001", ":1\r\n*2\r\n$1\r\nb\r\n$1\r\nx\r\n"},
    {"INCR b\r\nBLPOP {b}q 0.001\r\nINCR b", ":1\r\n*-1\r\n:2\r\n"},
    {"INCR b\r\nXREAD BLOCK 1 STREAMS {b}s 0", ":1\r\n*-1\r\n"},
    {"INCR b\r\nWATCH {b}x\r\nMULTI\r\nGET b\r\nDISCARD", ":1\r\n+OK\r\n+OK\r\n" QUEUED "+OK\r\n"},
    {"INCR b\r\nMULTI\r\nGET {b}x\r\nEXEC", ":1\r\n+OK\r\n" QUEUED "*1\r\n$-1\r\n"},
    {"INCR b\r\nEVAL_RO \"return 7\" 1 {b}x\r\nXREAD STREAMS {b}s 0", ":1\r\n:7\r\n*-1\r\n"},
    {"XADD b 1 f v\r\nXREAD BLOCK 4000 STREAMS a b $ $", "$3\r\n1-0\r\n*-1\r\n"},
    {"INCR b\r\nDBSIZE", ":1\r\n:1\r\n"},
    {"INCR b\r\nWAIT 2 0", ":1\r\n:2\r\n"},
    {"INCR b\r\nBEGIN\r\nINCR b\r\nCOMMIT", ":1\r\n+OK\r\n:2\r\n+OK\r\n"},
    {"INCR b\r\nFT.CREATE ix SCHEMA t TAG", ":1\r\n+OK\r\n"},
};

TEST(a_deposed_leader_resends_lost_writes_before_any_kind_of_command, CI)
{
    for (size_t i = 0; i < 4 * COUNT_OF(behind_lost_writes); i++) {
        struct fixture f;
        set_up(&f, 3, i & 1 ? 2 : 1);
        struct client *k = client_open(&f.c, f.leader);
        client_sendf(k, "CONFIG SET ordered-pipelines %s", i & 2 ? "yes" : "no");
        client_expect(k, "+OK\r\n");
        cluster_isolate(&f.c, f.leader, true);
        client_sendf(k, "%s", behind_lost_writes[i / 4].commands);
        cluster_run(&f.c, 2500);
        cluster_isolate(&f.c, f.leader, false);
        client_expect(k, behind_lost_writes[i / 4].replies);
        cluster_deinit(&f.c);
    }
}

/* The write spends part of its deadline without a leader, and the rest behind a lock. */
TEST(a_resent_write_that_waits_until_its_deadline_is_known_not_to_have_run)
{
    for (uint32_t outage_ms = 3000; outage_ms <= 8000; outage_ms += 5000) {
        struct fixture f;
        set_up(&f, 3, 1);
        struct client *holder = client_open(&f.c, f.leader);
        cluster_isolate(&f.c, f.origin, true);
        client_sendf(f.k, "INCR b");
        cluster_run(&f.c, outage_ms);
        client_check(holder, "BEGIN", "+OK\r\n");
        client_check(holder, "SET b 5", "+OK\r\n");
        cluster_isolate(&f.c, f.origin, false);
        for (uint32_t ms = outage_ms; ms < 12000; ms += 500) {
            cluster_run(&f.c, 500);
            client_check(holder, "SET b 5", "+OK\r\n");
        }
        expect_prefix(f.k, "-TRYAGAIN");
        cluster_deinit(&f.c);
    }
}

/* ---- messages and caches ---- */

TEST(a_transaction_that_only_publishes_is_not_repeated)
{
    struct fixture f;
    set_up(&f, 3, 1);
    struct client *subscriber = client_open(&f.c, 3 - f.leader - f.origin);
    client_sendf(subscriber, "SUBSCRIBE news");
    expect_prefix(subscriber, "*3\r\n$9\r\nsubscribe");
    withhold_replies(&f);
    client_sendf(f.k, "MULTI\r\nDEL b\r\nPUBLISH news x\r\nEXEC");
    kill_leader_soon(&f);
    client_expect(f.k, "+OK\r\n" QUEUED QUEUED "*2\r\n:0\r\n:1\r\n");
    expect_prefix(subscriber, "*3\r\n$7\r\nmessage");
    cluster_run(&f.c, 1000);
    assert_int_equal(subscriber->got.size, 0);
    cluster_deinit(&f.c);
}

/* The reader's node still receives the leader's delayed heartbeats, so it suspects nothing. */
TEST(a_recovered_reply_follows_the_invalidation_that_the_leader_has_not_delivered)
{
    struct fixture f;
    set_up(&f, 5, 1);
    uint32_t far = 4;
    while (far == f.origin || has_replica(&f, far)) far--;
    struct client *reader = client_open(&f.c, far);
    client_sendf(reader, "HELLO 3");
    expect_prefix(reader, "%");
    client_check(reader, "CLIENT TRACKING ON", "+OK\r\n");
    for (uint64_t ms = 50; ms <= 900; ms += 50) {
        world_link(f.c.w, f.leader, far)->latency_ns = ms * 1000 * US;
        cluster_run(&f.c, 200);
    }
    client_check(reader, "GET b", "_\r\n");
    client_sendf(f.k, "INCR b");
    cluster_run(&f.c, 10);
    world_pause(f.c.w, f.leader, 5000000 * US);
    client_expect(f.k, ":1\r\n");
    assert_true(bytes_starts_with(buf_bytes(&reader->got), ">2\r\n$10\r\ninvalidate"));
    cluster_deinit(&f.c);
}

TEST(a_write_that_a_full_disk_rejects_does_not_fail_the_lost_delete_before_it)
{
    struct fixture f;
    set_up(&f, 5, 1);
    client_check(f.k, "SET b 1", "+OK\r\n");
    for (uint32_t i = 0; i < 5; i++) world_disk(f.c.w, i)->taken = world_disk(f.c.w, i)->capacity;
    cluster_run(&f.c, 3000);
    f.leader = cluster_leader(&f.c, f.group);
    inject(&f, CUT_FROM_GROUP);
    client_sendf(f.k, "DEL b\r\nSET x 1");
    expect_prefix(f.k, ":1");
    expect_prefix(f.k, "-OOM");
    cluster_deinit(&f.c);
}

TEST(a_refused_write_does_not_overtake_a_large_reply)
{
    struct fixture f;
    set_up_large(&f);
    set_large_value(&f, 200000);
    slow_down(&f);
    client_sendf(f.k, "GETEX b\r\nIDEMPOTENT t PXAT 1 INCR x");
    kill_leader_soon(&f);
    expect_prefix(f.k, "$200000\r\n");
    expect_prefix(f.k, "-ERR the idempotency token has expired");
    cluster_deinit(&f.c);
}

/* After a close, a library would send the INCR again. With one replica each, the group of b and
 * the functions are lost, and the group of the counter is not. */
TEST(a_failure_behind_a_write_of_its_pipeline_gets_an_error_and_no_close)
{
    static const char *const failing[][2] = {{"EVAL return(redis.call([[incr]],KEYS[1])) 1 b", ""},
                                             {"FCALL unknown 1 b", ""},
                                             {"MULTI\r\nINCR b\r\nEXEC", "+OK\r\n" QUEUED},
                                             {"BLPOP b 1", ""}};
    for (size_t i = 0; i < COUNT_OF(failing); i++) {
        struct cluster c;
        cluster_init(&c, 2, 2, 1);
        uint32_t lost = cluster_leader(&c, 0);
        assert_int_equal(cluster_leader(&c, 1), !lost);
        struct client *whole = client_open(&c, !lost), *parts = client_open(&c, !lost),
                      *alone = client_open(&c, !lost), *worker = client_open(&c, !lost),
                      *large = client_open(&c, !lost);
        client_check(alone, "INCR {a}alone\r\nPING", ":1\r\n+PONG\r\n");
        cluster_kill(&c, lost);
        cluster_run(&c, 3000);
        client_sendf(alone, "%s", failing[i][0]);
        client_sendf(whole, "INCR {a}whole\r\n%s", failing[i][0]);
        client_check(parts, "INCR {a}parts\r\nPING", ":1\r\n+PONG\r\n");
        client_sendf(parts, "%s\r\nPING", failing[i][0]);
        client_check(worker, "INCR {a}worker\r\nPING", ":1\r\n+PONG\r\n");
        client_sendf(worker, "%s", failing[i][0]);
        SCOPED_BUF part = {}; /* as redis-py divides a pipeline */
        buf_printf(&part, "RPUSH {a}large %06000d\r\n", 0);
        client_send(large, buf_bytes(&part));
        client_expect(large, ":1\r\n");
        client_sendf(large, "%s", failing[i][0]);
        cluster_run(&c, 13000);
        assert_null(alone->conn);
        assert_null(worker->conn);
        client_expect(whole, ":1\r\n");
        struct client *both[] = {whole, parts, large};
        for (size_t j = 0; j < COUNT_OF(both); j++) {
            assert_non_null(both[j]->conn);
            client_expect(both[j], failing[i][1]);
            expect_prefix(both[j], "-CLUSTERDOWN");
        }
        cluster_deinit(&c);
    }
}
