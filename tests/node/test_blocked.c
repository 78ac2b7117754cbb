/* Blocking commands. Each item goes to exactly one blocked client or stays in its key. Failovers
 * and splits are invisible to blocked clients. */
#include "cluster.h"
#include "node/groups/groups.h"

#include <stdlib.h>

/* ---- blocked clients ---- */

static uint32_t waiting_at(struct cluster *c, uint32_t node)
{
    struct buf text = {0};
    struct client *k = client_open(c, node);
    client_sendf(k, "INFO clients");
    struct bytes info = client_reply(k, &text);
    const char *at = memmem(info.data, info.size, "blocked_clients:", 16);
    assert_non_null(at);
    uint32_t count = (uint32_t)strtoul(at + 16, NULL, 10);
    buf_deinit(&text);
    client_close(k);
    return count;
}

/* Opens a client, sends `line`, and waits until the node reports the client as blocked. */
static struct client *wait_for(struct cluster *c, uint32_t node, const char *line)
{
    struct client *k = client_open(c, node);
    uint32_t before = waiting_at(c, node);
    client_sendf(k, "%s", line);
    for (int i = 0; i < 1000 && waiting_at(c, node) == before; i++) cluster_run(c, 1);
    assert_int_equal(waiting_at(c, node), before + 1);
    cluster_run(c, 20); /* the leaders of its keys have registered it */
    return k;
}

static void expect_nothing(struct client *k)
{
    cluster_run(k->cluster, 50);
    assert_int_equal(k->got.size, 0);
}

static void expect_popped(struct client *k, const char *key, const char *item)
{
    char text[64];
    snprintf(text, sizeof text, "*2\r\n$%zu\r\n%s\r\n$%zu\r\n%s\r\n", strlen(key), key,
             strlen(item), item);
    client_expect(k, text);
}

TEST(the_longest_blocked_client_gets_the_next_item_on_any_node)
{
    struct cluster c;
    struct client *w[6];
    cluster_init(&c, 3, 16, 0);
    struct client *k = client_open(&c, 0);
    for (uint32_t i = 0; i < 6; i++) w[i] = wait_for(&c, i % 3, "BLPOP q 0");
    client_check(k, "RPUSH q a b c", ":3\r\n");
    expect_popped(w[0], "q", "a");
    expect_popped(w[1], "q", "b");
    expect_popped(w[2], "q", "c");
    expect_nothing(w[3]);
    for (uint32_t i = 3; i < 6; i++) client_check(k, "RPUSH q x", ":1\r\n"), cluster_run(&c, 20);
    for (uint32_t i = 3; i < 6; i++) expect_popped(w[i], "q", "x");
    client_check(k, "EXISTS q", ":0\r\n");
    for (uint32_t i = 0; i < 3; i++) assert_int_equal(waiting_at(&c, i), 0);
    cluster_deinit(&c);
}

/* The clients block on a node that does not lead their key. Then another client times out, and a
 * transaction adds and removes an item. */
TEST(a_spuriously_woken_client_keeps_its_place_in_the_queue)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 0);
    uint32_t leader = cluster_leader(&c, 0), other = (leader + 1) % 3;
    struct client *k = client_open(&c, leader), *w[3];
    for (int i = 0; i < 3; i++) w[i] = wait_for(&c, other, "BLPOP q 0");
    client_check(client_open(&c, other), "BLPOP q 0.05", "*-1\r\n");
    cluster_run(&c, 50);
    client_sendf(k, "MULTI\r\nRPUSH q x\r\nDEL q\r\nEXEC");
    cluster_run(&c, 50);
    buf_clear(&k->got);
    for (int i = 0; i < 3; i++) {
        client_check(k, "RPUSH q y", ":1\r\n");
        expect_popped(w[i], "q", "y");
    }
    cluster_deinit(&c);
}

/* Returns how many items a distant client misses after it has lost one to a script. A nearer
 * consumer is always waiting, and an item arrives every `period_ms`. */
static uint32_t items_missed_by_a_distant_client(uint32_t period_ms)
{
    static const char *const zones[] = {"a", "b", "c"};
    struct cluster c;
    cluster_init_zones(&c, "a,b,c", 1, 0, 40);
    cluster_run(&c, 4000);
    uint32_t leader = cluster_leader(&c, 0), near = (leader + 1) % 3, far = (leader + 2) % 3;
    cluster_set_rtt(&c, zones[leader], zones[far], 50);
    struct client *distant = wait_for(&c, far, "BLPOP q 0");
    cluster_run(&c, 200);
    for (int i = 0; i < 20; i++) client_sendf(client_open(&c, near), "BLPOP q 0");
    cluster_run(&c, 200);
    client_sendf(client_open(&c, leader), "RPUSH q x");
    cluster_run(&c, 5);
    client_sendf(client_open(&c, leader), "EVAL \"redis.call('lpop','q')\" 1 q");
    uint32_t pushes = 0;
    for (; !distant->got.size && pushes < 20; pushes++) {
        cluster_run(&c, period_ms);
        client_sendf(client_open(&c, leader), "RPUSH q x");
    }
    cluster_deinit(&c);
    return pushes;
}

/* The period decides whether the client's retries meet the items of the others every time. */
TEST(a_distant_client_that_has_lost_an_item_returns_to_the_head_of_the_queue, CI)
{
    for (uint32_t period_ms = 50; period_ms <= 150; period_ms += 10)
        assert_in_range(items_missed_by_a_distant_client(period_ms), 1, 10);
}

/* The client is woken by an item that is gone again when its command is retried. */
/* The later consumer is at the leader, so its command arrives long before the woken one. */
TEST(a_consumer_that_arrives_after_the_push_does_not_take_the_item_of_a_blocked_client)
{
    static const struct {
        const char *wait, *push, *later;
    } all[] = {
        {"BLPOP q 0", "RPUSH q item", "BLPOP q 0.5"},
        {"BLPOP q 0", "RPUSH q item", "LPOP q"},
        {"BLPOP q 0", "RPUSH q item", "IDEMPOTENT t RPOP q"},
        {"BLPOP q 0", "RPUSH q item", "MULTI\r\nLPOP q\r\nEXEC"},
        {"BLPOP q 0", "RPUSH q item", "LMOVE q {q}x LEFT LEFT"},
        {"BLPOP q 0", "RPUSH q item", "BLMOVE q x LEFT LEFT 0.5"},
        {"BLMOVE q x LEFT LEFT 0", "RPUSH q item", "BLMOVE q x LEFT LEFT 0.5"},
        {"IDEMPOTENT u BLPOP q 0", "RPUSH q item", "IDEMPOTENT t BLPOP q 0.5"},
        {"BZPOPMIN q 0", "ZADD q 1 item", "ZPOPMAX q"},
        {"XREADGROUP GROUP g a BLOCK 0 STREAMS {q}s >", "XADD {q}s * k item",
         "XREADGROUP GROUP g b BLOCK 500 STREAMS {q}s >"},
    };
    for (size_t i = 0; i < sizeof all / sizeof *all; i++) {
        struct cluster c;
        cluster_init_zones(&c, "a,b,c", 4, 0, 10);
        cluster_run(&c, 4000);
        struct node *n = c.member[0].node;
        uint32_t leader = cluster_leader(&c, group_at_slot(n, node_slot(n, BYTES("q")))->id);
        struct client *pusher = client_open(&c, leader), *later = client_open(&c, leader);
        client_check(pusher, "XGROUP CREATE {q}s g $ MKSTREAM", "+OK\r\n");
        struct client *blocked = wait_for(&c, (leader + 1) % 3, all[i].wait);
        cluster_run(&c, 100);
        client_sendf(pusher, "%s", all[i].push);
        cluster_run(&c, 2);
        client_sendf(later, "%s", all[i].later);
        cluster_run(&c, 1000);
        if (!bytes_glob(BYTES("*item*"), buf_bytes(&blocked->got), false))
            fail_msg("%s has taken the item of %s", all[i].later, all[i].wait);
        assert_true(later->got.size);
        cluster_deinit(&c);
    }
}

TEST(client_unblock_works_at_any_moment_of_a_wake_up)
{
    struct cluster c;
    struct buf id = {0};
    cluster_init(&c, 3, 1, 0);
    uint32_t leader = cluster_leader(&c, 0), other = (leader + 1) % 3;
    struct client *k = client_open(&c, leader), *admin = client_open(&c, other),
                  *rival = client_open(&c, leader);
    world_link(c.w, other, leader)->latency_ns = 5 * MILLISECOND;
    for (uint32_t us = 0; us < 40; us++) {
        struct client *w = client_open(&c, other);
        client_sendf(w, "CLIENT ID");
        struct bytes reply = client_reply(w, &id);
        long long number = atoll((const char *)reply.data + 1);
        client_sendf(w, "BLPOP q 0");
        cluster_run(&c, 60);
        client_sendf(k, "RPUSH q x");
        cluster_run(&c, 1);
        client_sendf(rival, "SET q string\r\nDEL q");
        cluster_run(&c, us);
        client_sendf(admin, "CLIENT UNBLOCK %lld ERROR", number);
        client_expect(admin, ":1\r\n");
        client_expect(w, "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n");
        cluster_run(&c, 60);
        buf_clear(&k->got);
        client_close(w);
    }
    buf_deinit(&id);
    cluster_deinit(&c);
}

TEST(a_client_blocks_on_keys_of_several_groups_and_pops_from_one)
{
    struct cluster c;
    cluster_init(&c, 3, 16, 0);
    struct client *k = client_open(&c, 0);
    struct client *w = wait_for(&c, 1, "BRPOP critical default low 0");
    struct client *next = wait_for(&c, 2, "BRPOP low 0");
    client_check(k, "MSET other 1 another 2", "+OK\r\n");
    expect_nothing(w);
    client_check(k, "RPUSH low a", ":1\r\n");
    expect_popped(w, "low", "a");
    expect_nothing(next);

    /* Two items arrive at once, so one of them must go to the next client in the queue. */
    w = wait_for(&c, 1, "BRPOP critical low 0");
    struct client *both = wait_for(&c, 2, "BRPOP critical 0");
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "RPUSH critical c", QUEUED);
    client_check(k, "RPUSH low l", QUEUED);
    client_check(k, "EXEC", "*2\r\n:1\r\n:1\r\n");
    cluster_run(&c, 500);
    assert_int_equal(!!w->got.size + !!next->got.size + !!both->got.size, 2);
    client_check(k, "EXISTS critical low", ":0\r\n");
    cluster_deinit(&c);
}

TEST(a_pop_takes_from_the_first_non_empty_key)
{
    struct cluster c;
    cluster_init(&c, 3, 16, 0);
    struct client *k = client_open(&c, 0), *w = client_open(&c, 1);
    client_check(k, "MSET string 1 another 2", "+OK\r\n");
    client_check(k, "RPUSH low 1 2 3", ":3\r\n");
    client_check(k, "RPUSH default 4", ":1\r\n");
    client_sendf(w, "BLPOP critical default low 0");
    expect_popped(w, "default", "4");
    client_check(w, "BLPOP critical string low 0",
                 "-WRONGTYPE Operation against a key holding the wrong kind of value\r\n");
    client_sendf(w, "BLPOP critical low string 0");
    expect_popped(w, "low", "1");
    client_check(w, "BLMPOP 1 3 critical default low RIGHT COUNT 5",
                 "*2\r\n$3\r\nlow\r\n*2\r\n$1\r\n3\r\n$1\r\n2\r\n");
    client_check(w, "BLPOP critical default low 0.1", "*-1\r\n");

    /* An available item is returned, however short the timeout is. */
    for (int i = 0; i < 20; i++) {
        client_check(k, i % 2 ? "RPUSH low x" : "RPUSH default x", ":1\r\n");
        client_sendf(w, i % 4 < 2 ? "BLPOP critical default low 0.001" : "BLPOP default 0.001");
        if (i % 4 == 3) client_expect(w, "*-1\r\n"), client_sendf(w, "BLPOP low 0.001");
        expect_popped(w, i % 2 ? "low" : "default", "x");
        client_check(w, "BLPOP none 0.001", "*-1\r\n"); /* leaves the client marked as idle */
    }
    cluster_deinit(&c);
}

/* The first client is woken for b, but finds an item in a as well and takes that one. */
TEST(an_item_that_a_woken_client_leaves_wakes_the_next_client)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 0);
    struct client *k = client_open(&c, 0), *first = wait_for(&c, 1, "BLPOP a b 0"),
                  *second = wait_for(&c, 2, "BLPOP b 0");
    client_sendf(k, "MULTI\r\nRPUSH b 2\r\nRPUSH a 1\r\nEXEC");
    expect_popped(first, "a", "1");
    cluster_run(&c, 60); /* a later change of the cluster map would wake all clients */
    assert_int_equal(second->got.size, strlen("*2\r\n$1\r\nb\r\n$1\r\n2\r\n"));
    cluster_deinit(&c);
}

TEST(blocked_clients_keep_their_order_across_a_failover_and_a_leadership_transfer)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 0);
    uint32_t leader = cluster_leader(&c, 0), a = (leader + 1) % 3, b = (leader + 2) % 3;
    struct client *first = wait_for(&c, a, "BLPOP q 0"), *second = wait_for(&c, b, "BLPOP q 0"),
                  *third = wait_for(&c, a, "BLPOP q 0");
    cluster_kill(&c, leader);
    cluster_settle(&c);
    cluster_run(&c, 200);
    struct client *k = client_open(&c, b);
    client_check(k, "RPUSH q 1", ":1\r\n");
    expect_popped(first, "q", "1");
    cluster_start(&c, leader);
    cluster_settle(&c);
    cluster_resign(&c, cluster_leader(&c, 0));
    cluster_settle(&c);
    cluster_run(&c, 500);
    client_check(k, "RPUSH q 2 3", ":2\r\n");
    expect_popped(second, "q", "2");
    expect_popped(third, "q", "3");
    cluster_deinit(&c);
}

TEST(a_blocked_client_is_woken_after_its_group_is_split)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 0);
    struct client *w = wait_for(&c, 0, "BLPOP a b c d e f 0"), *k = client_open(&c, 1);
    client_check(k, "SYNOD GROUP SPLIT 0", ":1\r\n");
    cluster_run(&c, 3000);
    cluster_settle(&c);
    client_check(k, "RPUSH f x", ":1\r\n");
    expect_popped(w, "f", "x");
    cluster_deinit(&c);
}

TEST(a_disconnected_client_gets_no_item_and_delays_no_other_client)
{
    struct cluster c;
    cluster_init(&c, 3, 16, 0);
    struct client *k = client_open(&c, 0), *gone = wait_for(&c, 1, "BLPOP q r 0"),
                  *next = wait_for(&c, 2, "BLPOP q 0");
    client_close(gone);
    cluster_run(&c, 20);
    client_check(k, "RPUSH q a", ":1\r\n");
    expect_popped(next, "q", "a");

    /* The node of the first client crashes, so its wake-up is never used. */
    (void)wait_for(&c, 1, "BLPOP q 0");
    next = wait_for(&c, 2, "BLPOP q 0");
    cluster_kill(&c, 1);
    cluster_settle(&c);
    client_check(k, "RPUSH q b", ":1\r\n");
    expect_popped(next, "q", "b");
    cluster_deinit(&c);
}

/* This holds for every blocking command, and also if the client has blocked before. */
TEST(an_item_pushed_after_a_client_disconnected_stays_in_the_list)
{
    static const char *const commands[] = {
        "BLPOP q 0",         "BLPOP q r s t 0",       "BRPOP q 5",
        "BLMPOP 0 1 q LEFT", "BLMPOP 0 3 q r s LEFT", "BLMOVE q r LEFT LEFT 0"};
    struct cluster c;
    cluster_init(&c, 3, 16, 0);
    struct client *k = client_open(&c, 0);
    for (uint32_t i = 0; i < sizeof commands / sizeof *commands; i++)
        for (uint32_t again = 0; again < 2; again++) {
            struct client *w = wait_for(&c, i % 3, commands[i]);
            if (again) {
                client_check(k, "RPUSH q x", ":1\r\n");
                cluster_run(&c, 100);
                buf_clear(&w->got);
                client_sendf(w, "%s", commands[i]);
                cluster_run(&c, 100);
            }
            client_close(w);
            cluster_run(&c, 100);
            client_check(k, "RPUSH q x", ":1\r\n");
            cluster_run(&c, 100);
            client_check(k, "LPOP q", "$1\r\nx\r\n");
            client_check(k, "UNLINK r q", again && i == 5 ? ":1\r\n" : ":0\r\n");
        }
    cluster_deinit(&c);
}

/* ---- clients that disconnect ---- */

static void expect_closed(struct client *k)
{
    cluster_run(k->cluster, 100);
    assert_null(k->conn);
    assert_int_equal(k->got.size, 0);
}

/* The node is stalled while first the wake-up and then the end of the stream reach it. Keys q and b
 * are in different groups. */
TEST(a_close_that_is_delivered_after_the_wake_up_takes_nothing)
{
    static const struct {
        const char *wait, *push, *pushed, *check, *checked;
    } cases[] = {
        {"BLPOP q 0", "RPUSH q x", ":1\r\n", "LLEN q", ":1\r\n"},
        {"BRPOP b q 0", "RPUSH q x", ":1\r\n", "LLEN q", ":1\r\n"},
        {"BLMPOP 0 1 q LEFT", "RPUSH q x", ":1\r\n", "LLEN q", ":1\r\n"},
        {"BRPOPLPUSH q {q}2 0", "RPUSH q x", ":1\r\n", "LLEN q", ":1\r\n"},
        {"BLMOVE q b LEFT LEFT 0", "RPUSH q x", ":1\r\n", "LLEN q", ":1\r\n"},
        {"BZPOPMIN q 0", "ZADD q 1 x", ":1\r\n", "ZCARD q", ":1\r\n"},
        {"BZMPOP 0 1 q MAX", "ZADD q 1 x", ":1\r\n", "ZCARD q", ":1\r\n"},
        {"XREADGROUP GROUP g c BLOCK 0 STREAMS {q}s >", "XADD {q}s 1-1 f v", "$3\r\n1-1\r\n",
         "XPENDING {q}s g - + 1", "*0\r\n"},
    };
    struct cluster c;
    cluster_init(&c, 3, 2, 0);
    cluster_run(&c, 5000); /* leaderships have stopped moving */
    uint32_t node = cluster_other(&c, 1);
    struct client *k = client_open(&c, cluster_leader(&c, 1));
    client_check(k, "XGROUP CREATE {q}s g $ MKSTREAM", "+OK\r\n");
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct client *w = wait_for(&c, node, cases[i].wait);
        world_pause(c.w, node, 20 * MILLISECOND);
        client_sendf(k, "%s", cases[i].push);
        world_run(c.w, world_now(c.w) + 10 * MILLISECOND, NULL);
        client_close(w);
        world_run(c.w, world_now(c.w) + 200 * MILLISECOND, NULL);
        client_expect(k, cases[i].pushed);
        client_check(k, cases[i].check, cases[i].checked);
        client_check(k, "SET q 1\r\nDEL q", "+OK\r\n:1\r\n");
    }
    cluster_deinit(&c);
}

/* The command never gets as far as blocking on the key, because it is queued behind the key's
 * lock. */
TEST(a_pop_that_waits_for_a_lock_is_cancelled_when_its_client_disconnects)
{
    static const char *const pops[] = {"BLPOP q 0", "BLMOVE q b LEFT LEFT 0"};
    struct cluster c;
    cluster_init(&c, 3, 2, 0);
    struct client *holder = client_open(&c, 0);
    for (uint32_t i = 0; i < 6; i++) {
        struct client *w = client_open(&c, i % 3);
        client_check(holder, "BEGIN\r\nRPUSH q x", "+OK\r\n:1\r\n");
        client_sendf(w, "%s", pops[i / 3]);
        cluster_run(&c, 20);
        client_half_close(w);
        cluster_run(&c, 300);
        client_check(holder, "COMMIT", "+OK\r\n");
        cluster_run(&c, 200);
        expect_closed(w);
        client_check(holder, "LPOP q", "$1\r\nx\r\n");
    }
    cluster_deinit(&c);
}

/* The pop is read only after the end of the stream has been delivered. */
TEST(a_pop_that_starts_after_its_client_has_disconnected_is_cancelled)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 0);
    struct client *holder = client_open(&c, 0), *pusher = client_open(&c, 0);
    for (uint32_t node = 0; node < 3; node++) {
        struct client *w = client_open(&c, node);
        client_check(holder, "BEGIN\r\nSET b 0", "+OK\r\n+OK\r\n");
        client_check(pusher, "BEGIN\r\nRPUSH q x", "+OK\r\n:1\r\n");
        client_sendf(w, "MSET b 1 {q}n 1\r\nBLPOP q 0");
        cluster_run(&c, 20);
        client_half_close(w);
        cluster_run(&c, 20);
        client_check(holder, "COMMIT", "+OK\r\n");
        client_expect(w, "+OK\r\n");
        cluster_run(&c, 300);
        client_check(pusher, "COMMIT", "+OK\r\n");
        expect_closed(w);
        client_check(pusher, "LPOP q", "$1\r\nx\r\n");
    }
    cluster_deinit(&c);
}

TEST(a_half_closed_connection_gets_replies_up_to_the_command_that_blocks)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 0);
    struct client *k = client_open(&c, 0);
    for (uint32_t i = 0; i < 12; i++) {
        struct client *w = client_open(&c, i % 3);
        client_check(w, "PING", "+PONG\r\n");
        client_sendf(w, "RPUSH q x\r\nBLPOP %s 0\r\nBLPOP q 0\r\nINCR behind", i % 2 ? "q" : "b q");
        if (i < 6) cluster_run(&c, 100); /* it blocks before the end of the stream arrives */
        client_half_close(w);
        client_expect(w, ":1\r\n");
        expect_popped(w, "q", "x");
        expect_closed(w);
        client_check(k, "EXISTS behind q", ":0\r\n");
    }
    for (uint32_t i = 0; i < 3; i++) {
        struct client *w = client_open(&c, i);
        client_check(w, "PING", "+PONG\r\n");
        client_sendf(w, "SET q 1\r\nGET q\r\nDEL q");
        client_half_close(w);
        client_expect(w, "+OK\r\n$1\r\n1\r\n:1\r\n");
        expect_closed(w);
        assert_int_equal(waiting_at(&c, i), 0);
    }
    cluster_deinit(&c);
}

/* A worker can stop without loss by half-closing and reading to the end. */
TEST(a_client_that_half_closes_at_any_moment_gets_the_item_or_leaves_it)
{
    struct cluster c;
    uint32_t delivered = 0, tries = 60;
    cluster_init(&c, 3, 1, 0);
    struct client *k = client_open(&c, 0);
    for (uint32_t i = 0; i < tries; i++) {
        struct client *w = client_open(&c, i % 3);
        client_sendf(w, "BLPOP q 0");
        cluster_run(&c, 50);
        client_sendf(k, "RPUSH q x");
        world_run(c.w, world_now(c.w) + i / 3 * 50 * MICROSECOND, NULL);
        client_half_close(w);
        cluster_run(&c, 100);
        client_expect(k, ":1\r\n");
        bool got = w->got.size > 0;
        if (got) expect_popped(w, "q", "x");
        expect_closed(w);
        client_check(k, "DEL q", got ? ":0\r\n" : ":1\r\n");
        delivered += got;
    }
    assert_in_range(delivered, 1, tries - 1);
    cluster_deinit(&c);
}

/* ---- timeouts, errors and order ---- */

TEST(a_blocking_pop_times_out_on_time_with_a_nil_reply)
{
    struct cluster c;
    cluster_init(&c, 3, 16, 0);
    struct client *w = wait_for(&c, 0, "BLPOP q r 0.5");
    cluster_run(&c, 450);
    assert_int_equal(w->got.size, 0);
    cluster_run(&c, 60);
    client_expect(w, "*-1\r\n");
    cluster_deinit(&c);
}

/* A client that blocked last time registers its wait before it tries the command. That shortcut
 * must not overtake earlier writes. */
TEST(no_command_overtakes_an_earlier_write_of_its_connection_that_waits_at_the_leader)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 4, 0); /* a is in group 3 */
    struct client *k = client_open(&c, cluster_other(&c, 3)), *holder = client_open(&c, 0);
    client_check(k, "RPUSH b other", ":1\r\n");
    const char *lines[] = {"RPUSH a mine\r\nBLPOP a b 1",
                           "XADD a 1-1 f v\r\nXREAD BLOCK 100 STREAMS a $",
                           "SET a before\r\nSNAPSHOT CREATE"};
    for (int i = 0; i < 3; i++) {
        client_check(k, "BLPOP none 0.05", "*-1\r\n"); /* leaves the client marked as idle */
        client_check(holder, "BEGIN\r\nDEL a", i == 2 ? "+OK\r\n:1\r\n" : "+OK\r\n:0\r\n");
        client_sendf(k, "%s", lines[i]);
        cluster_run(&c, 50);
        client_check(holder, "COMMIT", "+OK\r\n");
        if (i == 0) client_expect(k, ":1\r\n"), expect_popped(k, "a", "mine");
        if (i == 1) client_expect(k, "$3\r\n1-1\r\n*-1\r\n");
    }
    client_expect(k, "+OK\r\n");
    struct bytes id = client_reply(k, &reply);
    id.data = (const uint8_t *)memchr(id.data, '\n', id.size) + 1;
    client_sendf(k, "SNAPSHOT SCAN %.16s 12288-16383 0 WITHVALUES", (const char *)id.data);
    struct bytes page = client_reply(k, &reply);
    assert_non_null(memmem(page.data, page.size, "before", 6));
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(a_pipelined_command_waits_only_for_earlier_commands_of_its_connection)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 4, 0);
    struct client *k = client_open(&c, cluster_other(&c, 3)), *holder = client_open(&c, 0);
    client_check(k, "RPUSH b item", ":1\r\n");
    client_check(holder, "BEGIN\r\nDEL a", "+OK\r\n:0\r\n");
    uint64_t began = world_now(c.w);
    client_check(k, "SET {a}x 1\r\nBLPOP b a 1", "+OK\r\n");
    expect_popped(k, "b", "item");
    client_check(holder, "ROLLBACK", "+OK\r\n");
    client_check(k, "CLIENT PAUSE 5000 WRITE\r\nSNAPSHOT CREATE\r\nCLIENT UNPAUSE", "+OK\r\n");
    assert_int_equal(client_reply(k, &reply).data[0], '$');
    client_expect(k, "+OK\r\n");
    assert_in_range(world_now(c.w) - began, 0, 1000000000);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(a_client_that_blocks_repeatedly_still_gets_errors_immediately)
{
    struct cluster c;
    cluster_init(&c, 3, 16, 0);
    struct client *w = client_open(&c, 0), *k = client_open(&c, 1);
    client_check(k, "MSET string 1 another 2", "+OK\r\n");
    for (int i = 0; i < 2; i++) {
        client_check(w, "BLPOP q 0.1", "*-1\r\n");
        client_check(w, "BLPOP q r s t 0.1", "*-1\r\n");
        client_check(w, "BLPOP q string 0",
                     "-WRONGTYPE Operation against a key holding the wrong kind of value\r\n");
        client_check(w, "BLPOP string 0",
                     "-WRONGTYPE Operation against a key holding the wrong kind of value\r\n");
        client_check(w, "BLPOP q -1", "-ERR timeout is negative\r\n");
        client_check(w, "BLMOVE q r UP LEFT 0", "-ERR syntax error\r\n");
        client_check(w, "BLMPOP 0 2 q r UP", "-ERR syntax error\r\n");
        client_check(w, "XREADGROUP GROUP g c BLOCK 0 STREAMS s >",
                     "-NOGROUP No such key 's' or consumer group 'g' in XREADGROUP with GROUP "
                     "option\r\n");
        client_check(w, "XREAD BLOCK 0 STREAMS s t 0 x",
                     "-ERR Invalid stream ID specified as stream command argument\r\n");
    }
    cluster_deinit(&c);
}

/* The leader is down when the timeout expires, and the key may have an item. */
TEST(a_timeout_returns_nil_only_after_all_groups_have_replied)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 0);
    uint32_t leader = cluster_leader(&c, 0);
    struct client *w = client_open(&c, (leader + 1) % 3);
    client_check(w, "BLPOP none 0.01", "*-1\r\n");
    client_check(w, "RPUSH q x", ":1\r\n");
    cluster_kill(&c, leader);
    client_sendf(w, "BLPOP q 0.01");
    expect_popped(w, "q", "x");
    cluster_deinit(&c);
}

static void expect_closed_without_reply(struct client *k)
{
    assert_null(k->conn);
    assert_int_equal(k->got.size, 0);
}

/* The second connection has blocked before, so its node asks the leader first. */
TEST(a_pop_that_reaches_no_leader_closes_its_connection_instead_of_replying_nil)
{
    struct cluster c;
    cluster_init(&c, 5, 1, 3);
    uint32_t leader = cluster_leader(&c, 0), at = 4;
    struct client *fresh = client_open(&c, at), *worker = client_open(&c, at);
    client_check(worker, "BLPOP q 0.1", "*-1\r\n");
    client_check(fresh, "RPUSH q x", ":1\r\n");
    struct client *patient = wait_for(&c, at, "BLPOP other 0");
    uint32_t follower = (leader + 1) % 3;
    cluster_kill(&c, leader), cluster_kill(&c, follower);
    cluster_run(&c, 2000);
    client_sendf(fresh, "BLPOP q 1"), client_sendf(worker, "BLPOP q 1");
    cluster_run(&c, 25000);
    expect_closed_without_reply(fresh), expect_closed_without_reply(worker);

    /* No other node could have served this client, so it has kept its place. */
    cluster_start(&c, leader), cluster_start(&c, follower);
    client_check(client_open(&c, at), "RPUSH other y", ":1\r\n");
    expect_popped(patient, "other", "y");
    cluster_deinit(&c);
}

TEST(a_node_that_is_cut_off_closes_the_connections_of_its_blocked_clients)
{
    for (uint32_t node = 0; node < 3; node++) {
        struct cluster c;
        cluster_init(&c, 3, 1, 0);
        struct client *pop = wait_for(&c, node, "BLPOP q 0");
        struct client *read = wait_for(&c, node, "XREAD BLOCK 0 STREAMS s $");
        cluster_isolate(&c, node, true);
        cluster_run(&c, 8000);
        assert_non_null(pop->conn);
        cluster_run(&c, 12000);
        expect_closed_without_reply(pop), expect_closed_without_reply(read);
        cluster_deinit(&c);
    }
}

TEST(commands_pipelined_behind_a_blocked_command_run_after_it)
{
    struct cluster c;
    cluster_init(&c, 3, 16, 0);
    struct client *w = client_open(&c, 0), *k = client_open(&c, 1);
    client_send(w, BYTES("BLPOP q 0\r\nSET done 1\r\nGET done\r\n"));
    cluster_run(&c, 100);
    client_check(k, "GET done", "$-1\r\n");
    client_check(k, "RPUSH q a", ":1\r\n");
    expect_popped(w, "q", "a");
    client_expect(w, "+OK\r\n$1\r\n1\r\n");
    cluster_deinit(&c);
}

TEST(only_the_final_state_of_a_transaction_wakes_blocked_clients)
{
    struct cluster c;
    cluster_init(&c, 3, 16, 0);
    struct client *k = client_open(&c, 0), *w = wait_for(&c, 1, "BLPOP q 0"),
                  *z = wait_for(&c, 2, "BZPOPMIN q 0");
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "RPUSH q a", QUEUED);
    client_check(k, "DEL q", QUEUED);
    client_check(k, "SET q string", QUEUED);
    client_check(k, "EXEC", "*3\r\n:1\r\n:1\r\n+OK\r\n");
    expect_nothing(w);
    client_check(k, "DEL q", ":1\r\n");
    client_check(k, "ZADD q 1 m", ":1\r\n");
    client_expect(z, "*3\r\n$1\r\nq\r\n$1\r\nm\r\n$1\r\n1\r\n");
    expect_nothing(w);
    client_check(k, "RPUSH other b", ":1\r\n");
    client_check(k, "RENAME other q", "+OK\r\n");
    expect_popped(w, "q", "b");
    cluster_deinit(&c);
}

TEST(a_stream_entry_goes_to_all_readers_but_to_one_consumer_of_a_group)
{
    struct cluster c;
    cluster_init(&c, 3, 16, 0);
    struct client *k = client_open(&c, 0);
    client_check(k, "XADD s 1-1 f old", "$3\r\n1-1\r\n");
    client_check(k, "XGROUP CREATE s g $", "+OK\r\n");
    struct client *r1 = wait_for(&c, 1, "XREAD BLOCK 0 STREAMS t s $ $"),
                  *r2 = wait_for(&c, 2, "XREAD BLOCK 0 STREAMS s 1-1"),
                  *g1 = wait_for(&c, 1, "XREADGROUP GROUP g one BLOCK 0 STREAMS s >"),
                  *g2 = wait_for(&c, 2, "XREADGROUP GROUP g two BLOCK 0 STREAMS s >");
#define ENTRY "*1\r\n*2\r\n$1\r\ns\r\n*1\r\n*2\r\n$3\r\n2-1\r\n*2\r\n$1\r\nf\r\n$3\r\nnew\r\n"
    client_check(k, "XADD s 2-1 f new", "$3\r\n2-1\r\n");
    client_expect(r1, ENTRY);
    client_expect(r2, ENTRY);
    client_expect(g1, ENTRY);
    expect_nothing(g2);

    /* A client that blocked last time still gets the next entry. */
    client_check(k, "XADD s 3-1 f new", "$3\r\n3-1\r\n");
    cluster_run(&c, 50);
    buf_clear(&g2->got);
    client_sendf(g2, "XREADGROUP GROUP g two BLOCK 0 STREAMS s >");
    expect_nothing(g2);
    client_check(k, "XADD s 2-1 f new",
                 "-ERR The ID specified in XADD is equal or smaller than the "
                 "target stream top item\r\n");
    client_check(k, "XADD s 4-1 f new", "$3\r\n4-1\r\n");
    cluster_run(&c, 50);
    assert_non_null(memmem(g2->got.data, g2->got.size, "4-1", 3));
    cluster_deinit(&c);
}

/* ---- woken clients go before the writer's next command ---- */

static void set_latency(struct cluster *c, uint64_t ms)
{
    for (uint32_t from = 0; from < c->nodes; from++)
        for (uint32_t to = 0; to < c->nodes; to++)
            if (from != to) world_link(c->w, from, to)->latency_ns = ms * MILLISECOND;
}

/* With 16 groups, the keys q, to and other are in three groups. */
TEST(a_blocked_client_is_served_before_the_next_command_of_the_pusher)
{
    static const struct {
        const char *waits, *pipeline, *replies, *served;
    } cases[] = {
        {"BLPOP q 0", "RPUSH q a\r\nDEL q", ":1\r\n:0\r\n", "*2\r\n$1\r\nq\r\n$1\r\na\r\n"},
        {"BLPOP other q 0", "LPUSH q a\r\nLPUSH q b\r\nLPOP q", ":1\r\n:2\r\n$1\r\na\r\n",
         "*2\r\n$1\r\nq\r\n$1\r\nb\r\n"},
        {"BLMOVE q {q}to LEFT LEFT 0", "RPUSH q a\r\nDEL {q}to", ":1\r\n:1\r\n", "$1\r\na\r\n"},
        {"BLPOP q 0", "RPUSH q a\r\nDEL q other", ":1\r\n:0\r\n", "*2\r\n$1\r\nq\r\n$1\r\na\r\n"},
        {"BLPOP q 0", "RPUSH q a\r\nFLUSHALL", ":1\r\n+OK\r\n", "*2\r\n$1\r\nq\r\n$1\r\na\r\n"},
        {"BLPOP q 0", "MULTI\r\nRPUSH q a\r\nRPUSH to a\r\nEXEC\r\nDEL q\r\nDEL to",
         "+OK\r\n" QUEUED QUEUED "*2\r\n:1\r\n:1\r\n:0\r\n:1\r\n", "*2\r\n$1\r\nq\r\n$1\r\na\r\n"},
        {"BRPOPLPUSH q to 0", "RPUSH q a\r\nDEL q", ":1\r\n:0\r\n", "$1\r\na\r\n"},
        {"BZPOPMIN q 0", "ZADD q 1 a\r\nZCARD q", ":1\r\n:0\r\n",
         "*3\r\n$1\r\nq\r\n$1\r\na\r\n$1\r\n1\r\n"},
        {"XREAD BLOCK 0 STREAMS q 0", "XADD q 1-1 f v\r\nDEL q", "$3\r\n1-1\r\n:1\r\n",
         "*1\r\n*2\r\n$1\r\nq\r\n*1\r\n*2\r\n$3\r\n1-1\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n"},
    };
    for (uint32_t groups = 1; groups <= 16; groups += 15) {
        struct cluster c;
        cluster_init(&c, 3, groups, 0);
        /* Otherwise the commands behind a transaction would join its batch. */
        client_check(client_open(&c, 0), "CONFIG SET ordered-pipelines no", "+OK\r\n");
        set_latency(&c, 2);
        for (uint32_t node = 0; node < 3; node++) {
            struct client *k = client_open(&c, node), *w = client_open(&c, (node + 1) % 3);
            for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
                client_sendf(w, "%s", cases[i].waits);
                cluster_run(&c, 50);
                client_check(k, cases[i].pipeline, cases[i].replies);
                client_expect(w, cases[i].served);
                client_sendf(k, "DEL q to");
                cluster_run(&c, 100);
                buf_clear(&k->got);
            }
        }
        cluster_deinit(&c);
    }
}

TEST(a_pusher_sees_the_effects_of_all_clients_that_its_items_served)
{
    struct cluster c;
    struct client *w[3];
    cluster_init(&c, 3, 16, 0);
    set_latency(&c, 1);
    struct client *k = client_open(&c, 0);
    for (uint32_t i = 0; i < 3; i++) w[i] = wait_for(&c, i, "BLPOP q 0");
    client_check(k, "RPUSH q a b c d\r\nLPOP q", ":4\r\n$1\r\nd\r\n");
    expect_popped(w[2], "q", "c");
    for (uint32_t i = 0; i < 3; i++) {
        (void)wait_for(&c, i, "BRPOPLPUSH q to 0");
        client_check(k, "RPUSH q a", ":1\r\n");
        client_check(k, "LPOP to", "$1\r\na\r\n");
    }
    cluster_deinit(&c);
}

TEST(a_woken_client_on_a_silent_node_delays_only_the_pusher_and_for_at_most_50_ms)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 0);
    cluster_run(&c, 4000);
    uint32_t leader = cluster_leader(&c, 0), silent = (leader + 1) % 3;
    struct client *k = client_open(&c, leader), *other = client_open(&c, leader);
    (void)wait_for(&c, silent, "BLPOP q 0");
    cluster_isolate(&c, silent, true);
    client_sendf(k, "RPUSH q a\r\nLLEN q");
    cluster_run(&c, 5);
    client_check(other, "RPUSH q b", ":2\r\n");
    assert_int_equal(k->got.size, 0);
    cluster_run(&c, 45);
    assert_true(bytes_equal(buf_bytes(&k->got), BYTES(":1\r\n:2\r\n")));
    cluster_deinit(&c);
}

TEST(a_woken_client_that_needs_no_item_does_not_delay_the_writer)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 0);
    struct client *k = client_open(&c, 0), *w = wait_for(&c, 1, "BLPOP q 0");
    client_sendf(k, "SET q a\r\nDEL q");
    cluster_run(&c, 20);
    assert_true(bytes_equal(buf_bytes(&k->got), BYTES("+OK\r\n:1\r\n")));
    expect_nothing(w);
    cluster_deinit(&c);
}

/* ---- the commands that wake a client ---- */

/* Sends the commands and discards their replies. */
static void run_all(struct client *k, const char *commands)
{
    client_sendf(k, "%s\r\nECHO end", commands);
    for (struct buf reply = {0};;) {
        struct bytes got = client_reply(k, &reply);
        assert_true(got.data[0] != '-');
        if (bytes_equal(got, BYTES("$3\r\nend\r\n"))) return buf_deinit(&reply);
    }
}

TEST(a_consumer_gets_an_error_however_its_stream_disappears)
{
    static const char *const cases[][2] = {
        {"PEXPIRE q 30", "-NOGROUP"},
        {"PEXPIRE q 0", "-NOGROUP"},
        {"UNLINK q other", "-NOGROUP"},
        {"RENAME q to", "-NOGROUP"},
        {"MOVE q 1", "-NOGROUP"},
        {"XGROUP DESTROY q g", "-NOGROUP"},
        {"SORT none STORE q", "-NOGROUP"},
        {"FLUSHALL", "-NOGROUP"},
        {"SET to 1\r\nMOVE to 1\r\nFLUSHDB", "-NOGROUP"},
        {"MULTI\r\nFLUSHDB\r\nEXEC", "-NOGROUP"},
        {"EVAL \"return redis.call('del','q')\" 0", "-NOGROUP"},
        {"SET q 1", "-WRONGTYPE"},
        {"SET to 1\r\nCOPY to q REPLACE", "-WRONGTYPE"},
    };
    struct buf reply = {0};
    for (uint32_t groups = 1; groups <= 16; groups += 15) {
        struct cluster c;
        cluster_init(&c, 3, groups, 0);
        struct client *k = client_open(&c, 0), *w[2] = {client_open(&c, 1), client_open(&c, 2)};
        for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
            run_all(k, "FLUSHALL\r\nXGROUP CREATE q g $ MKSTREAM");
            for (int j = 0; j < 2; j++)
                client_sendf(w[j], "XREADGROUP GROUP g c%d BLOCK 0 STREAMS q >", j);
            cluster_run(&c, 50);
            run_all(k, cases[i][0]);
            for (int j = 0; j < 2; j++)
                assert_true(bytes_starts_with(client_reply(w[j], &reply), cases[i][1]));
        }
        cluster_deinit(&c);
    }
    buf_deinit(&reply);
}

TEST(a_pop_is_served_however_its_list_appears)
{
    static const char *const cases[] = {
        "RENAME to q",
        "RENAMENX to q",
        "COPY to q",
        "SORT to ALPHA STORE q",
        "LMOVE to q LEFT LEFT",
        "SET q 1\r\nRENAME to q",
        "SELECT 1\r\nRPUSH q a\r\nMOVE q 0\r\nSELECT 0",
        "SELECT 1\r\nRPUSH to a\r\nCOPY to q DB 0\r\nSELECT 0",
        "BEGIN\r\nRPUSH q a\r\nCOMMIT",
    };
    for (uint32_t groups = 1; groups <= 16; groups += 15) {
        struct cluster c;
        cluster_init(&c, 3, groups, 0);
        struct client *k = client_open(&c, 0), *w = client_open(&c, 1);
        for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
            run_all(k, "FLUSHALL\r\nRPUSH to a");
            client_sendf(w, "BLPOP q 0");
            cluster_run(&c, 50);
            run_all(k, cases[i]);
            expect_popped(w, "q", "a");
        }
        cluster_deinit(&c);
    }
}

/* On keys of two groups, the wait starts before the command has run. */
TEST(a_key_that_gets_another_type_during_the_wait_causes_no_error)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 0);
    struct client *k = client_open(&c, 0), *w = wait_for(&c, 1, "BLMOVE a b LEFT LEFT 0");
    client_check(k, "SET a 1", "+OK\r\n");
    cluster_run(&c, 50);
    client_check(k, "DEL a\r\nRPUSH a x", ":1\r\n:1\r\n");
    client_expect(w, "$1\r\nx\r\n");
    cluster_deinit(&c);
}

#define ENTRY_1(rest)                                                                              \
    "*1\r\n*2\r\n$1\r\ns\r\n*1\r\n" rest "\r\n$3\r\n1-1\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n"

TEST(xread_with_a_plus_waits_for_the_first_entry_of_an_empty_stream)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 0);
    struct client *w = wait_for(&c, 1, "XREAD BLOCK 0 STREAMS s t + +");
    client_check(client_open(&c, 0), "XADD s 1-1 f v", "$3\r\n1-1\r\n");
    client_expect(w, ENTRY_1("*2"));
    cluster_deinit(&c);
}

TEST(every_blocking_read_of_a_group_creates_its_consumer)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 0);
    struct client *k = client_open(&c, cluster_other(&c, 0));
    client_check(k, "XGROUP CREATE s g $ MKSTREAM", "+OK\r\n");
    client_check(k, "XREADGROUP GROUP g one BLOCK 100 STREAMS s >", "*-1\r\n");
    client_check(k, "XREADGROUP GROUP g two BLOCK 100 STREAMS s >", "*-1\r\n");
    client_check(k, "XGROUP CREATECONSUMER s g one\r\nXGROUP CREATECONSUMER s g two",
                 ":0\r\n:0\r\n");
    cluster_deinit(&c);
}

TEST(a_blocked_read_with_claim_takes_an_entry_once_it_has_become_idle)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 0);
    struct client *k = client_open(&c, 0);
    client_check(k, "XGROUP CREATE s g $ MKSTREAM\r\nXADD s 1-1 f v", "+OK\r\n$3\r\n1-1\r\n");
    client_check(k, "XREADGROUP GROUP g one STREAMS s >", ENTRY_1("*2"));
    client_check(k, "XREADGROUP GROUP g two BLOCK 600 CLAIM 9000 STREAMS s >", "*-1\r\n");
    struct client *w = wait_for(&c, 1, "XREADGROUP GROUP g two BLOCK 0 CLAIM 5000 STREAMS s >");
    cluster_run(&c, 2000);
    expect_nothing(w);
    cluster_run(&c, 3000);
    assert_true(bytes_starts_with(buf_bytes(&w->got), ENTRY_1("*4")));
    cluster_deinit(&c);
}

/* Sends `head`, the numbers below `count` in each of `lists` lists, and `tail` unless it is NULL.
 */
static void send_many(struct client *k, const char *const *head, int lists, int count,
                      const char *tail)
{
    SCOPED_BUF request = {0};
    int words = 0;
    while (head[words]) words++;
    buf_printf(&request, "*%d\r\n", words + lists * count + (tail != NULL));
    for (; *head; head++) buf_printf(&request, "$%zu\r\n%s\r\n", strlen(*head), *head);
    for (int i = 0; i < lists * count; i++) buf_printf(&request, "$5\r\n%05d\r\n", i % count);
    if (tail) buf_printf(&request, "$%zu\r\n%s\r\n", strlen(tail), tail);
    client_send(k, buf_bytes(&request));
}

TEST(a_command_waits_for_at_most_ten_thousand_keys)
{
    static const char *const blpop[] = {"BLPOP", NULL}, *const xread[] = {"XREAD", "STREAMS", NULL};
    static const char *const xread_block[] = {"XREAD", "BLOCK", "1", "STREAMS", NULL};
    struct cluster c;
    cluster_init(&c, 1, 1, 0);
    struct client *k = client_open(&c, 0);
    send_many(k, blpop, 1, 10000, "0.001");
    send_many(k, xread_block, 2, 10000, NULL);
    send_many(k, xread, 2, 10001, NULL);
    client_expect(k, "*-1\r\n*-1\r\n*-1\r\n");
    send_many(k, blpop, 1, 10001, "0.001");
    client_expect(k, "-ERR 'blpop' can wait for at most 10000 keys; divide them among several "
                     "connections\r\n");
    send_many(k, xread_block, 2, 10001, NULL);
    client_expect(k, "-ERR 'xread' can wait for at most 10000 keys");
    cluster_deinit(&c);
}
