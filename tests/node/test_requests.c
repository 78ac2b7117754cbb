/* Commands on their way through real nodes in the simulated world: ordering, waiting, fan-out,
 * limits, and protection against hostile peers. */
#include "cluster.h"
#include "internal_requests.h"

#include "node/core/clock.h"
#include "node/core/core.h"
#include "node/groups/groups.h"

#include "base/mem.h"
#include "node/wire/identity.h"
#include "node/wire/wire.h"
#include "internal_requests.h"
#include "redis/encoding/string_value.h"
#include "ring/slot.h"

static bool starts(struct bytes s, const char *text)
{
    size_t size = strlen(text);
    return s.size >= size && memcmp(s.data, text, size) == 0;
}

static bool contains(struct bytes s, const char *text)
{
    return s.size && memmem(s.data, s.size, text, strlen(text));
}

/* ---- one connection ---- */

TEST(the_replies_to_forwarded_commands_leave_at_once)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 1);
    struct client *k = client_open(&c, cluster_other(&c, 0));
    uint64_t began = world_now(c.w);
    for (int i = 0; i < 50; i++) client_check(k, "SET a 1", "+OK\r\n");
    assert_in_range((world_now(c.w) - began) / MILLISECOND, 0, 200);
    cluster_deinit(&c);
}

TEST(ten_thousand_pipelined_commands_get_their_replies_in_order, CI)
{
    for (uint32_t nodes = 1; nodes <= 3; nodes += 2) {
        struct cluster c;
        struct buf text = {0}, expected = {0};
        cluster_init(&c, nodes, 4, 0);
        struct client *a = client_open(&c, 0);
        for (int i = 0; i < 10000; i++) {
            switch (i % 4) { /* keys of all groups, with local and remote leaders */
            case 0:
                buf_printf(&text, "SET key%d %d\r\n", i, i);
                buf_printf(&expected, "+OK\r\n");
                break;
            case 1:
                buf_printf(&text, "INCR key%d\r\n", i - 1);
                buf_printf(&expected, ":%d\r\n", i);
                break;
            case 2:
                buf_printf(&text, "ECHO %d\r\n", 10000 + i);
                buf_printf(&expected, "$5\r\n%d\r\n", 10000 + i);
                break;
            default:
                buf_printf(&text, "EXISTS key%d key%d\r\n", i - 3, i - 3);
                buf_printf(&expected, ":2\r\n");
            }
        }
        client_send(a, buf_bytes(&text));
        client_await(a, expected.size);
        assert_true(bytes_equal(buf_bytes(&a->got), buf_bytes(&expected)));
        buf_deinit(&text);
        buf_deinit(&expected);
        cluster_deinit(&c);
    }
}

/* Sends all of `text` before reading anything. The node must accept the input although the client
 * reads no replies. `replies` is their total size in bytes. */
static void send_then_read(struct client *a, struct bytes text, size_t replies)
{
    client_pause_reads(a, true);
    client_send(a, text);
    for (int i = 0; i < 5000 && a->conn && io_conn_backlog(a->conn); i++)
        cluster_run(a->cluster, 1);
    assert_int_equal(io_conn_backlog(a->conn), 0);
    client_pause_reads(a, false);
    client_await(a, replies);
    assert_int_equal(a->got.size, replies);
}

TEST(a_client_that_writes_its_whole_pipeline_before_it_reads_gets_every_reply)
{
    /* 1 MB of requests, 10 MB of replies */
    enum { COUNT = 10000, VALUE = 1000, REPLY = VALUE + 9 };
    struct cluster c;
    struct buf text = {0};
    char key[101], value[VALUE + 1];
    memset(key, 'k', 100), memset(value, 'v', VALUE);
    key[100] = value[VALUE] = 0;
    cluster_init(&c, 3, 1, 0);
    for (int i = 0; i < COUNT; i++) buf_printf(&text, "GET %s\r\n", key);
    for (int led = 0; led < 2; led++) {
        struct client *a = client_open(&c, led ? cluster_leader(&c, 0) : cluster_other(&c, 0));
        client_sendf(a, "SET %s %s", key, value);
        client_expect(a, "+OK\r\n");
        send_then_read(a, buf_bytes(&text), (size_t)REPLY * COUNT);
        assert_memory_equal(a->got.data + (size_t)REPLY * (COUNT - 1), "$1000\r\nv", 8);
        client_close(a);
    }
    buf_deinit(&text);
    cluster_deinit(&c);
}

static int64_t field_of(struct cluster *c, uint32_t node, const char *name)
{
    struct client *a = client_open(c, node);
    struct buf reply = {0};
    client_sendf(a, "INFO everything");
    struct bytes text = client_reply(a, &reply);
    const char *at = memmem(text.data, text.size, name, strlen(name));
    assert_non_null(at);
    int64_t value = atoll(at + strlen(name));
    buf_deinit(&reply);
    client_close(a);
    return value;
}

TEST(replies_are_not_computed_while_their_client_does_not_read, CI)
{
    enum { CLIENTS = 20, COUNT = 300, VALUE = 1000000, REPLY = VALUE + 12 };
    struct cluster c;
    struct client *a[CLIENTS];
    struct buf set = {0};
    cluster_init_large(&c, 3, 1, 0);
    uint32_t leader = cluster_leader(&c, 0), other = cluster_other(&c, 0);
    buf_printf(&set, "*3\r\n$3\r\nSET\r\n$1\r\na\r\n$%u\r\n", VALUE);
    memset(buf_reserve(&set, VALUE), 'v', VALUE);
    set.size += VALUE;
    buf_printf(&set, "\r\n");
    struct client *b = client_open(&c, other);
    client_check(b, "CONFIG SET read-index no", "+OK\r\n"); /* the reads are forwarded */
    client_send(b, buf_bytes(&set));
    client_expect(b, "+OK\r\n");

    int64_t before = field_of(&c, leader, "commands_evaluated:");
    for (int i = 0; i < CLIENTS; i++) {
        a[i] = client_open(&c, i % 2 ? other : leader);
        client_pause_reads(a[i], true);
        for (int k = 0; k < COUNT; k++) client_sendf(a[i], "GET a");
    }
    cluster_run(&c, 15000);
    int64_t evaluated = field_of(&c, leader, "commands_evaluated:") - before;
    assert_in_range(evaluated, CLIENTS, 5 * CLIENTS);
    client_check(b, "PING", "+PONG\r\n");

    for (int i = 2; i < CLIENTS; i++) client_close(a[i]);
    for (int i = 0; i < 2; i++) { /* a client that resumes reading gets every reply */
        client_pause_reads(a[i], false);
        for (int k = 0; k < COUNT; k++) {
            client_await(a[i], REPLY);
            assert_true(a[i]->got.size >= REPLY && starts(buf_bytes(&a[i]->got), "$1000000\r\nv"));
            buf_drop_front(&a[i]->got, REPLY);
        }
    }
    buf_deinit(&set);
    cluster_deinit(&c);
}

TEST(a_script_that_reads_too_much_gets_an_error_through_any_node)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init_large(&c, 3, 1, 0);
    struct client *k = client_open(&c, cluster_other(&c, 0));
    client_check(k, "SETRANGE a 29999999 v", ":30000000\r\n");
    client_sendf(
        k, "EVAL \"return #redis.call('MGET',unpack(ARGV))\" 1 a a a a a a a a a a a a a a a");
    assert_true(starts(client_reply(k, &reply), "-ERR the reply is larger"));
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(a_large_reply_keeps_its_place_among_those_of_its_client)
{
    struct cluster c;
    struct buf text = {0}, reply = {0};
    char value[1001];
    memset(value, 'v', 1000);
    value[1000] = 0;
    cluster_init(&c, 3, 2, 0);
    struct client *a = client_open(&c, cluster_other(&c, 0));
    for (int i = 0; i < 50; i++) {
        buf_printf(&text, "SET a %d\r\nGET a\r\n", i % 10);
        for (int k = 0; k < 6; k++) buf_printf(&text, "APPEND a %s\r\n", value);
        buf_printf(&text, "GET a\r\nINCR b\r\nSET a x\r\n");
    }
    client_send(a, buf_bytes(&text));
    for (int i = 0; i < 50; i++) {
        char one[20];
        client_expect(a, "+OK\r\n");
        snprintf(one, sizeof one, "$1\r\n%d\r\n", i % 10);
        client_expect(a, one);
        for (int k = 1; k <= 6; k++) {
            snprintf(one, sizeof one, ":%d\r\n", k * 1000 + 1);
            client_expect(a, one);
        }
        assert_int_equal(client_reply(a, &reply).size, 6001 + 9);
        snprintf(one, sizeof one, ":%d\r\n", i + 1);
        client_expect(a, one);
        client_expect(a, "+OK\r\n");
    }
    buf_deinit(&text), buf_deinit(&reply);
    cluster_deinit(&c);
}

/* Otherwise this client would hang silently, and so would clients that wait for its resources. */
TEST(a_client_that_keeps_writing_and_never_reads_is_closed_with_an_error, CI)
{
    struct cluster c;
    struct buf text = {0};
    char word[10001];
    cluster_init(&c, 1, 1, 0);
    memset(word, 'w', 10000);
    word[10000] = 0;
    for (int i = 0; i < 7000; i++) buf_printf(&text, "ECHO %s\r\n", word); /* 70 MB */
    struct client *a = client_open(&c, 0), *b = client_open(&c, 0);
    client_pause_reads(a, true);
    client_send(a, buf_bytes(&text));
    cluster_run(&c, 5000);
    client_check(b, "PING", "+PONG\r\n");
    assert_non_null(a->conn);
    cluster_run(&c, 10000);
    client_pause_reads(a, false);
    client_await(a, SIZE_MAX);
    assert_null(a->conn);
    assert_true(a->got.size < 4u << 20);
    assert_true(contains(buf_bytes(&a->got), "-ERR closed: too many requests were sent"));
    client_check(b, "PING", "+PONG\r\n");
    buf_deinit(&text);
    cluster_deinit(&c);
}

TEST(quit_in_a_pipeline_is_the_last_command)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 0);
    struct client *a = client_open(&c, cluster_other(&c, 0)), *b = client_open(&c, 0);
    client_send(a, BYTES("SET a 1\r\nQUIT\r\nSET a 2\r\n"));
    client_expect(a, "+OK\r\n+OK\r\n");
    cluster_run(&c, 500);
    assert_null(a->conn);
    assert_int_equal(a->got.size, 0);
    client_sendf(b, "GET a");
    client_expect(b, "$1\r\n1\r\n");
    cluster_deinit(&c);
}

TEST(client_reply_suppresses_exactly_the_requested_replies)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 0);
    for (uint32_t node = 0; node < 3; node++) {
        struct client *a = client_open(&c, node);
        client_send(a, BYTES("SET a 1\r\nCLIENT REPLY OFF\r\nINCR a\r\nHGET a f\r\nNOSUCH\r\n"
                             "CLIENT REPLY ON\r\nGET a\r\n"));
        client_expect(a, "+OK\r\n+OK\r\n$1\r\n2\r\n");
        client_send(a, BYTES("CLIENT REPLY SKIP\r\nINCR a\r\nINCR a\r\n"));
        client_expect(a, ":4\r\n");
        client_send(a, BYTES("CLIENT REPLY SKIP\r\nHGET a f\r\nHGET a f\r\n"));
        client_expect(a, "-WRONGTYPE");
        cluster_run(&c, 300);
        assert_true(contains(buf_bytes(&a->got), "\r\n") && a->got.size < 100);
    }
    cluster_deinit(&c);
}

TEST(debug_sleep_delays_no_other_client)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 0);
    struct client *a = client_open(&c, 0), *b = client_open(&c, 0);
    client_send(a, BYTES("DEBUG SLEEP 3\r\nSET a 1\r\n"));
    cluster_run(&c, 100);
    client_send(b, BYTES("GET a\r\nSET b 1\r\n"));
    client_expect(b, "$-1\r\n+OK\r\n");
    cluster_run(&c, 2000);
    assert_int_equal(a->got.size, 0);
    cluster_run(&c, 1500);
    client_expect(a, "+OK\r\n+OK\r\n");
    cluster_deinit(&c);
}

TEST(clients_may_be_killed_while_their_commands_are_in_flight)
{
    struct cluster c;
    struct buf text = {0}, list = {0};
    cluster_init(&c, 3, 4, 0);
    for (int round = 0; round < 3; round++) {
        struct client *a = client_open(&c, 0);
        client_sendf(a, "CLIENT ID");
        struct bytes id = client_reply(a, &list);
        struct client *b = client_open(&c, 0);
        buf_clear(&text);
        for (int i = 0; i < 200; i++) buf_printf(&text, "INCR k%d\r\nGET k%d\r\n", i, i);
        if (round == 1) buf_printf(&text, "FLUSHALL\r\n");
        if (round == 2) buf_printf(&text, "DEBUG SLEEP 1\r\nWAIT 2 0\r\n");
        client_send(a, buf_bytes(&text));
        world_run(c.w, world_now(c.w) + 700 * MICROSECOND, NULL); /* some are forwarded by now */
        client_sendf(b, "CLIENT KILL ID %.*s", (int)id.size - 3, (const char *)id.data + 1);
        client_expect(b, ":1\r\n");
        cluster_run(&c, 2000);
        assert_null(a->conn);
        client_send(b, BYTES("CLIENT KILL SKIPME no\r\nSET never done\r\n"));
        cluster_run(&c, 200);
        assert_null(b->conn);
        assert_true(starts(buf_bytes(&b->got), ":1\r\n"));
    }
    struct client *d = client_open(&c, 0);
    client_sendf(d, "EXISTS never");
    client_expect(d, ":0\r\n");
    buf_deinit(&text);
    buf_deinit(&list);
    cluster_deinit(&c);
}

/* ---- order across leader changes ---- */

/* Each command appends its number to a string. Every acknowledged number must be there exactly once
 * and in order. */
static void order_run(bool kill)
{
    enum { COUNT = 1500 };
    struct cluster c;
    struct buf text = {0}, reply = {0}, value = {0};
    static char outcome[COUNT];
    cluster_init(&c, 3, 1, 0);
    uint32_t leader = cluster_leader(&c, 0);
    struct client *a = client_open(&c, cluster_other(&c, 0)), *b;
    int replied = 0, done = 0;
    for (int i = 0; i < COUNT; i++) {
        buf_clear(&text);
        buf_printf(&text, "APPEND list %d,\r\n", i);
        client_send(a, buf_bytes(&text));
        if (i % 10 == 0) world_run(c.w, world_now(c.w) + 2 * MILLISECOND, NULL);
        if (i != COUNT / 2) continue;
        if (kill)
            cluster_kill(&c, leader);
        else
            cluster_resign(&c, leader);
    }
    for (; replied < COUNT; replied++) {
        struct bytes r = client_reply(a, &reply);
        outcome[replied] = starts(r, ":") ? 'y' : starts(r, "-UNKNOWN") ? '?' : 'n';
        if (outcome[replied] == 'n')
            assert_true(starts(r, "-TRYAGAIN") || starts(r, "-CLUSTERDOWN"));
        done += outcome[replied] == 'y';
    }
    assert_true(done > COUNT / 2);
    b = client_open(&c, cluster_other(&c, 0));
    client_sendf(b, "GET list");
    struct bytes r = client_reply(b, &value);
    const char *at = memchr(r.data, '\n', r.size);
    int last = -1;
    for (at++; *at != '\r';) {
        int number = (int)strtol(at, (char **)(uintptr_t)&at, 10);
        assert_true(*at++ == ',');
        assert_true(number > last); /* in order, and nothing twice */
        assert_int_not_equal(outcome[number], 'n');
        for (int i = last + 1; i < number; i++) assert_int_not_equal(outcome[i], 'y');
        last = number;
    }
    for (int i = last + 1; i < COUNT; i++) assert_int_not_equal(outcome[i], 'y');
    buf_deinit(&text);
    buf_deinit(&reply);
    buf_deinit(&value);
    cluster_deinit(&c);
}

TEST(the_order_of_a_connection_survives_a_leadership_transfer)
{
    order_run(false);
}

/* A client of the leader's own node does not notice a transfer. Commands in progress finish, and
 * new ones wait for the successor. */
TEST(a_leadership_transfer_is_invisible_to_the_leaders_own_clients)
{
    enum { COUNT = 600 };
    struct cluster c;
    struct buf text = {0}, reply = {0};
    cluster_init(&c, 3, 1, 0);
    uint32_t leader = cluster_leader(&c, 0);
    struct client *a = client_open(&c, leader), *b = client_open(&c, leader);
    for (int i = 1; i <= COUNT; i++) {
        client_send(a, BYTES("INCR n\r\n"));
        client_send(b, BYTES("STRLEN m\r\n"));
        world_run(c.w, world_now(c.w) + MILLISECOND / 10, NULL);
        if (i == COUNT / 2) cluster_resign(&c, leader);
    }
    for (int i = 1; i <= COUNT; i++) {
        buf_clear(&text);
        buf_printf(&text, ":%d\r\n", i);
        assert_true(bytes_equal(client_reply(a, &reply), buf_bytes(&text)));
        client_expect(b, ":0\r\n");
    }
    assert_int_not_equal(cluster_leader(&c, 0), leader);
    buf_deinit(&text);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(the_order_of_a_connection_survives_a_leader_crash)
{
    order_run(true);
}

/* Finds a key in a group that `node` leads. */
static void key_led_by(struct cluster *c, uint32_t node, uint32_t groups, char key[16])
{
    uint32_t led = UINT32_MAX;
    for (int i = 0; led != node; i++) {
        snprintf(key, 16, "k%d", i);
        led = cluster_leader(c, slot_of(bytes_str(key)) * groups / SLOT_COUNT);
    }
}

/* The first command is rejected by a leader that is handing over. Meanwhile the leader of the
 * second command holds it until there is reply credit, which requires the first reply. */
TEST(a_resent_command_does_not_wait_for_a_later_one_that_lacks_reply_credit)
{
    enum { GROUPS = 6, VALUE = 1500 }; /* a new client has 1 KiB of reply credit */
    struct cluster c;
    char key[2][16], expected[2 * (VALUE + 16)];
    cluster_init(&c, 3, GROUPS, 0);
    cluster_run(&c, 5000); /* leaderships have stopped moving */
    struct client *a = client_open(&c, 0), *b = client_open(&c, 0);
    client_check(b, "CONFIG SET read-index no", "+OK\r\n"); /* the reads are forwarded */
    for (uint32_t i = 0; i < 2; i++) {
        key_led_by(&c, 1 + i, GROUPS, key[i]);
        client_sendf(b, "SET %s %0*u", key[i], VALUE, i);
        client_expect(b, "+OK\r\n");
    }
    world_disk(c.w, 0)->write_ns = world_disk(c.w, 2)->write_ns = 20 * MILLISECOND;
    cluster_resign(&c, 1);
    client_sendf(a, "GET %s\r\nGET %s", key[0], key[1]);
    snprintf(expected, sizeof expected, "$%d\r\n%0*d\r\n$%d\r\n%0*d\r\n", VALUE, VALUE, 0, VALUE,
             VALUE, 1);
    client_expect(a, expected);
    cluster_deinit(&c);
}

/* The first command's group loses its majority, so that command uses its whole deadline. The second
 * one gets its reply credit only after that. */
TEST(writes_that_wait_for_reply_credit_do_not_time_out_in_doubt)
{
    enum { GROUPS = 6, VALUE = 1500 };
    for (uint32_t is_locked = 0; is_locked < 2; is_locked++) {
        struct cluster c;
        SCOPED_BUF reply = {0};
        char key[2][16];
        cluster_init(&c, 3, GROUPS, 1);
        cluster_run(&c, 5000);
        struct client *holder = client_open(&c, 0);
        client_check(holder, "CONFIG SET ordered-pipelines no", "+OK\r\n");
        for (uint32_t i = 0; i < 2; i++) key_led_by(&c, 1 + i, GROUPS, key[i]);
        client_sendf(holder, "SET %s %0*u\r\nBEGIN TIMEOUT 30000", key[1], VALUE, 0);
        client_expect(holder, "+OK\r\n+OK\r\n");
        struct client *k = client_open(&c, 0);
        world_pause(c.w, 1, 20000 * MILLISECOND);
        client_sendf(k, "GET %s\r\nGETSET %s 1\r\nINCR %s", key[0], key[1], key[1]);
        for (uint32_t ms = 0; ms < 11000; ms += 500) {
            cluster_run(&c, 500);
            if (!is_locked) continue;
            client_sendf(holder, "SET %s 1", key[1]);
            client_expect(holder, "+OK\r\n");
        }
        client_sendf(holder, "ROLLBACK");
        assert_true(bytes_starts_with(client_reply(k, &reply), "-CLUSTERDOWN"));
        assert_true(bytes_starts_with(client_reply(k, &reply), is_locked ? "-TRYAGAIN" : "$1500"));
        assert_true(bytes_starts_with(client_reply(k, &reply), is_locked ? "-TRYAGAIN" : ":2"));
        cluster_deinit(&c);
    }
}

enum { PAIRS = 150 };

/* Each client sends two requests 30 ms apart, starting 5 ms after the previous client. The second
 * reply has to wait for reply credit. Returns the number of -TRYAGAIN replies. */
static int late_of_pairs(struct cluster *c, struct client **a)
{
    struct buf reply = {0};
    int late = 0;
    for (int i = 0; i < PAIRS + 6; i++) {
        if (i < PAIRS) client_sendf(a[i], "GET k");
        if (i >= 6) client_sendf(a[i - 6], "GET k");
        cluster_run(c, 5);
    }
    for (int i = 0; i < 2 * PAIRS; i++) {
        struct bytes r = client_reply(a[i / 2], &reply);
        late += starts(r, "-TRYAGAIN");
        assert_true(starts(r, "$1500") || starts(r, "-TRYAGAIN"));
    }
    buf_deinit(&reply);
    return late;
}

TEST(a_new_leader_queues_commands_that_arrive_before_it_serves)
{
    struct cluster c;
    struct client *a[PAIRS];
    cluster_init(&c, 3, 1, 0);
    uint32_t leader = cluster_leader(&c, 0), one = (leader + 1) % 3, other = (leader + 2) % 3;
    for (int i = 0; i < PAIRS; i++) a[i] = client_open(&c, i % 2 ? one : other);
    client_check(a[0], "CONFIG SET read-index no", "+OK\r\n"); /* the reads are forwarded */
    client_sendf(a[0], "SET k %01500d", 0);
    client_expect(a[0], "+OK\r\n");
    world_link(c.w, one, other)->latency_ns = 20 * MILLISECOND;
    world_link(c.w, other, one)->latency_ns = 20 * MILLISECOND;
    world_disk(c.w, one)->write_ns = world_disk(c.w, other)->write_ns = 30 * MILLISECOND;
    cluster_kill(&c, leader);
    cluster_run(&c, 300);
    assert_int_equal(late_of_pairs(&c, a), 0);
    cluster_deinit(&c);
}

/* The leadership moves away and back before the clients' node learns of either change. Some
 * client's first command is rejected, and its second one arrives when the node leads again. */
TEST(a_new_leader_returns_the_commands_behind_one_that_it_rejected)
{
    struct cluster c;
    struct client *a[PAIRS];
    cluster_init(&c, 3, 1, 0);
    uint32_t leader = cluster_leader(&c, 0), successor = (leader + 1) % 3, far = (leader + 2) % 3;
    for (int i = 0; i < PAIRS; i++) a[i] = client_open(&c, far);
    struct client *k = client_open(&c, leader);
    client_check(k, "CONFIG SET read-index no", "+OK\r\n"); /* the reads are forwarded */
    client_sendf(k, "SET k %01500d", 0);
    client_expect(k, "+OK\r\n");
    for (uint64_t ms = 50; ms <= 400; ms += 50) { /* gradually, so that no heartbeat is missed */
        world_link(c.w, leader, far)->latency_ns = ms * MILLISECOND;
        world_link(c.w, successor, far)->latency_ns = ms * MILLISECOND;
        cluster_run(&c, 500);
    }
    internal_hand_over(c.member[leader].node, 0, node_id(c.member[successor].node));
    for (int i = 0; i < 200 && cluster_leader(&c, 0) != successor; i++) cluster_run(&c, 1);
    world_disk(c.w, leader)->write_ns = 30 * MILLISECOND;
    internal_hand_over(c.member[successor].node, 0, node_id(c.member[leader].node));
    /* Commands that named the former ballot would be returned for that reason alone. */
    group_find(c.member[far].node, 0)->known_term.ballot += 2 << 16;
    assert_int_equal(late_of_pairs(&c, a), 0);
    cluster_deinit(&c);
}

/* The successor is descheduled, so the hand-over times out and the old leader is elected again. The
 * first command waits at the leader meanwhile. The successor forwards the second one when it
 * resumes, before it has read anything from the leader. */
TEST(forwarded_commands_keep_their_order_when_a_hand_over_times_out)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 0);
    cluster_run(&c, 4000); /* leaderships have stopped moving */
    uint32_t leader = cluster_leader(&c, 0), successor = cluster_other(&c, 0);
    struct client *a = client_open(&c, successor);
    client_check(a, "SET k 0", "+OK\r\n");
    world_link(c.w, successor, leader)->latency_ns = 10 * MILLISECOND;
    cluster_run(&c, 100);
    client_sendf(a, "APPEND k 1");
    cluster_run(&c, 2);
    world_pause(c.w, successor, 450 * MILLISECOND);
    client_sendf(a, "APPEND k 2");
    cluster_run(&c, 2);
    internal_hand_over(c.member[leader].node, 0, node_id(c.member[successor].node));
    client_expect(a, ":2\r\n:3\r\n");
    client_check(a, "GET k", "$3\r\n012\r\n");
    cluster_deinit(&c);
}

/* The leader evaluates the first command and holds the second because it is handing over. It is
 * descheduled before its entry is sent. When it resumes, it learns in one loop iteration that its
 * term has ended and which node leads now. */
TEST(a_waiting_command_does_not_overtake_one_that_was_lost_with_the_term)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 0);
    cluster_run(&c, 4000); /* leaderships have stopped moving */
    uint32_t leader = cluster_leader(&c, 0), successor = cluster_other(&c, 0);
    struct client *a = client_open(&c, leader);
    client_check(a, "SET k 0", "+OK\r\n");
    for (uint32_t i = 0; i < 3; i++)
        if (i != leader) world_link(c.w, leader, i)->latency_ns = 800 * MILLISECOND;
    client_sendf(a, "APPEND k 1");
    cluster_run(&c, 5);
    internal_hand_over(c.member[leader].node, 0, node_id(c.member[successor].node));
    cluster_run(&c, 20);
    client_sendf(a, "APPEND k 2");
    cluster_run(&c, 5);
    world_pause(c.w, leader, 600 * MILLISECOND);
    for (uint32_t i = 0; i < 3; i++)
        if (i != leader) world_link(c.w, leader, i)->latency_ns = MILLISECOND;
    client_expect(a, ":2\r\n:3\r\n");
    client_check(a, "GET k", "$3\r\n012\r\n");
    cluster_deinit(&c);
}

/* When the rejection arrives, the client's node already knows the new leader, and the group is
 * quiescent there. */
TEST(a_command_that_is_rejected_late_is_rerouted_immediately)
{
    enum { GROUPS = 6 };
    struct cluster c;
    char key[16];
    cluster_init(&c, 3, GROUPS, 0);
    cluster_run(&c, 5000);
    struct client *a = client_open(&c, 0);
    key_led_by(&c, 1, GROUPS, key);
    world_link(c.w, 0, 1)->latency_ns = 1000 * MILLISECOND;
    client_sendf(a, "GET %s", key);
    cluster_run(&c, 1);
    cluster_resign(&c, 1);
    uint64_t began = world_now(c.w);
    client_expect(a, "$-1\r\n");
    assert_true(world_now(c.w) - began < 1100 * MILLISECOND);
    cluster_deinit(&c);
}

/* Each script is forwarded to another group, and returns because of its undeclared key. */
TEST(pipelined_scripts_that_reach_other_groups_are_answered_promptly)
{
    enum { GROUPS = 16, COUNT = 40 };
    for (uint32_t node = 0; node < 3; node++) {
        struct cluster c;
        struct buf text = {0}, reply = {0};
        cluster_init(&c, 3, GROUPS, 0);
        cluster_run(&c, 5000); /* leaderships have stopped moving */
        struct client *a = client_open(&c, node);
        int count = 0;
        uint32_t used = 1u << slot_of(BYTES("total")) * GROUPS / SLOT_COUNT;
        for (int i = 0; i < COUNT; i++) {
            char key[16];
            snprintf(key, sizeof key, "user:%d", i);
            uint32_t group = slot_of(bytes_str(key)) * GROUPS / SLOT_COUNT;
            if (used >> group & 1 || cluster_leader(&c, group) != 1) continue;
            used |= 1u << group;
            count++;
            buf_printf(&text, "EVAL \"return redis.call('INCR', 'total')\" 1 %s\r\n", key);
        }
        assert_true(count >= 3);
        uint64_t began = world_now(c.w);
        client_send(a, buf_bytes(&text));
        for (int i = 1; i <= count; i++) {
            buf_clear(&text);
            buf_printf(&text, ":%d\r\n", i);
            assert_true(bytes_equal(client_reply(a, &reply), buf_bytes(&text)));
        }
        assert_true(world_now(c.w) - began < 500 * MILLISECOND);
        buf_deinit(&text), buf_deinit(&reply);
        cluster_deinit(&c);
    }
}

/* Appends a request of a random kind, and returns the number of its replies. `id` makes tokens and
 * scripts unique, so that the node does not yet know that a script spans groups. */
static int put_mixed_request(struct buf *text, struct prng *random, int id)
{
    unsigned k = (unsigned)prng_below(random, 12), other = (unsigned)prng_below(random, 12);
    uint64_t kind = prng_below(random, 10);
    if (kind == 0) buf_printf(text, "INCR k%u\r\n", k);
    if (kind == 1) buf_printf(text, "MSET k%u 1 k%u 2\r\n", k, other);
    if (kind == 2) buf_printf(text, "IDEMPOTENT t%d INCR k%u\r\n", id, k);
    if (kind == 3) buf_printf(text, "DBSIZE\r\n");
    if (kind == 4) buf_printf(text, "EVAL \"for i = 1, 300000 do end return %d\" 1 k%u\r\n", id, k);
    if (kind <= 4) return 1;
    if (kind == 5) buf_printf(text, "MULTI\r\n");
    if (kind == 6) buf_printf(text, "IDEMPOTENT t%d ", id);
    buf_printf(text, "EVAL \"return redis.call('INCR', 'k%u') + %d\" 1 k%u\r\n", other, id, k);
    if (kind == 5) buf_printf(text, "EXEC\r\n");
    return kind == 5 ? 3 : 1;
}

TEST(mixed_pipelines_of_several_connections_are_answered_promptly, CI)
{
    enum { CLIENTS = 3, ROUNDS = 150, DEPTH = 8 };
    struct cluster c;
    struct client *a[CLIENTS];
    struct buf text = {0}, reply = {0};
    struct prng random;
    prng_init(&random, 1);
    cluster_init(&c, 3, 8, 0);
    cluster_run(&c, 5000); /* leaderships have stopped moving */
    for (uint32_t i = 0; i < CLIENTS; i++) a[i] = client_open(&c, i);
    for (int round = 0, id = 0; round < ROUNDS; round++) {
        int replies[CLIENTS] = {0}, clients = 1 + round % CLIENTS;
        uint64_t began = world_now(c.w);
        for (int i = 0; i < clients; i++) {
            buf_clear(&text);
            for (int k = 0; k < DEPTH; k++) replies[i] += put_mixed_request(&text, &random, id++);
            client_send(a[i], buf_bytes(&text));
        }
        for (int i = 0; i < clients; i++) {
            while (replies[i]--) {
                struct bytes r = client_reply(a[i], &reply);
                assert_false(starts(r, "-"));
            }
        }
        assert_in_range(world_now(c.w) - began, 0, 500 * MILLISECOND);
    }
    buf_deinit(&text), buf_deinit(&reply);
    cluster_deinit(&c);
}

static void expect_scripts_to_share_commits(const char *setting, const char *script)
{
    enum { COUNT = 400 };
    struct cluster c;
    SCOPED_BUF text = {0};
    SCOPED_BUF expected = {0};
    cluster_init(&c, 3, 8, 0);
    cluster_run(&c, 5000); /* leaderships have stopped moving */
    for (uint32_t i = 0; i < 3; i++) world_disk(c.w, i)->write_ns = 5 * MILLISECOND;
    struct client *k = client_open(&c, 0);
    client_check(k, setting, "+OK\r\n");
    for (int i = 0; i < COUNT; i++) {
        buf_printf(&text, "%s 1 s%d\r\nINCR k%d\r\n", script, i, i);
        buf_printf(&expected, ":1\r\n:1\r\n");
    }
    buf_u8(&expected, 0);
    uint64_t began = world_now(c.w);
    client_send(k, buf_bytes(&text));
    client_expect(k, (const char *)expected.data);
    assert_in_range(world_now(c.w) - began, 0, COUNT / 2 * 5 * MILLISECOND);
    cluster_deinit(&c);
}

TEST(a_pipeline_with_scripts_of_many_groups_shares_its_commits)
{
    static const char writes[] = "EVAL \"return redis.call('INCR', KEYS[1])\"";
    expect_scripts_to_share_commits("CONFIG SET ordered-pipelines yes", writes);
    expect_scripts_to_share_commits("CONFIG SET ordered-pipelines no", writes);
    expect_scripts_to_share_commits("CONFIG SET ordered-pipelines no", "EVAL_RO \"return 1\"");
}

/* The pipeline reaches its leader after a hand-over, and returns. The leadership then moves again
 * after `again_ms`, unless that is negative. */
static void resend_run(bool local, int again_ms)
{
    enum { COUNT = 800 };
    struct cluster c;
    struct buf text = {0}, expected = {0};
    cluster_init(&c, 3, 1, 0);
    cluster_run(&c, 4000); /* leaderships have stopped moving */
    uint32_t leader = cluster_leader(&c, 0), own = (leader + 1) % 3, third = (leader + 2) % 3;
    uint32_t successor = local ? own : third;
    struct client *a = client_open(&c, own);
    client_check(a, "SET n 0", "+OK\r\n");
    for (uint32_t i = 0; i < 3; i++) world_disk(c.w, i)->write_ns = 5 * MILLISECOND;
    for (int i = 1; i <= COUNT; i++) {
        buf_printf(&text, "INCR n\r\n");
        buf_printf(&expected, ":%d\r\n", i);
    }
    uint64_t began = world_now(c.w);
    world_link(c.w, own, leader)->latency_ns = 10 * MILLISECOND;
    client_send(a, buf_bytes(&text));
    cluster_run(&c, 2);
    internal_hand_over(c.member[leader].node, 0, node_id(c.member[successor].node));
    for (int i = 0; i < 1000 && cluster_leader(&c, 0) != successor; i++) cluster_run(&c, 1);
    if (again_ms >= 0) {
        cluster_run(&c, (uint64_t)again_ms);
        internal_hand_over(c.member[successor].node, 0,
                           node_id(c.member[local ? third : own].node));
    }
    client_await(a, expected.size);
    assert_true(bytes_equal(buf_bytes(&a->got), buf_bytes(&expected)));
    assert_true(world_now(c.w) - began < 1000 * MILLISECOND); /* 4 s with one commit each */
    buf_deinit(&text), buf_deinit(&expected);
    cluster_deinit(&c);
}

TEST(a_returned_pipeline_is_resent_as_a_pipeline)
{
    resend_run(false, -1);
    resend_run(true, -1);
}

TEST(a_resent_pipeline_keeps_its_order_through_a_second_leader_change, CI)
{
    for (int ms = 0; ms <= 12; ms += 3) resend_run(false, ms), resend_run(true, ms);
}

/* ---- WAIT ---- */

TEST(wait_counts_the_replicas_that_have_the_writes_on_disk)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 0);
    struct client *a = client_open(&c, 0);
    client_sendf(a, "WAIT 2 1000"); /* no earlier write, so it returns immediately */
    client_expect(a, ":2\r\n");
    for (int i = 0; i < 20; i++) client_sendf(a, "SET k%d 1", i);
    client_sendf(a, "WAIT 2 5000");
    client_sendf(a, "WAIT 9 5000"); /* capped at the number of followers */
    for (int i = 0; i < 20; i++) client_expect(a, "+OK\r\n");
    client_expect(a, ":2\r\n:2\r\n");
    client_check(a, "WAITAOF 1 2 5000", "*2\r\n:1\r\n:2\r\n");
    cluster_deinit(&c);
}

TEST(wait_returns_the_current_count_at_its_timeout)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 0);
    cluster_kill(&c, 2);
    cluster_settle(&c);
    for (uint32_t node = 0; node < 2; node++) {
        struct client *a = client_open(&c, node);
        for (int i = 0; i < 20; i++) client_sendf(a, "SET k%d 1", i);
        for (int i = 0; i < 20; i++) client_expect(a, "+OK\r\n");
        uint64_t began = world_now(c.w);
        client_sendf(a, "WAIT 2 700");
        client_expect(a, ":1\r\n");
        uint64_t took = (world_now(c.w) - began) / MILLISECOND;
        assert_true(took >= 690 && took < 1100);
        client_sendf(a, "WAIT 1 700");
        client_expect(a, ":1\r\n");
    }
    cluster_deinit(&c);
}

TEST(wait_covers_writes_that_are_not_even_proposed)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 0);
    uint32_t leader = cluster_leader(&c, 0);
    struct client *a = client_open(&c, leader);
    client_send(a, BYTES("SET a 1\r\nWAIT 2 0\r\n"));
    client_expect(a, "+OK\r\n:2\r\n");
    world_block(c.w, leader, (leader + 1) % 3, true);
    client_send(a, BYTES("SET a 2\r\nWAIT 2 300\r\nWAIT 1 300\r\n"));
    client_expect(a, "+OK\r\n:1\r\n:1\r\n");
    cluster_deinit(&c);
}

TEST(wait_without_a_limit_waits_until_the_replica_is_back)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 0);
    cluster_kill(&c, 2);
    cluster_settle(&c);
    struct client *a = client_open(&c, 0), *gone = client_open(&c, 0);
    client_send(a, BYTES("SET a 1\r\nSET b 1\r\nWAIT 2 0\r\n"));
    client_send(gone, BYTES("SET a 1\r\nSET b 1\r\nWAIT 2 0\r\n"));
    client_expect(a, "+OK\r\n+OK\r\n");
    cluster_run(&c, 3000);
    client_close(gone);
    cluster_run(&c, 22000); /* longer than the request timeout */
    assert_int_equal(a->got.size, 0);
    cluster_start(&c, 2);
    client_expect(a, ":2\r\n");
    cluster_deinit(&c);
}

/* ---- long reads ---- */

/* Starts a cluster whose nodes offload every read. */
static void cluster_init_slow(struct cluster *c, uint32_t nodes)
{
    cluster_init(c, nodes, 4, 0);
    for (uint32_t i = 0; i < nodes; i++) {
        cluster_kill(c, i);
        c->member[i].config.inline_read_ns = 1;
        cluster_start(c, i);
    }
    cluster_settle(c);
}

TEST(a_long_read_is_offloaded_and_keeps_its_place_in_the_pipeline)
{
    for (uint32_t nodes = 1; nodes <= 3; nodes += 2) {
        struct cluster c;
        struct buf text = {0}, expected = {0}, info = {0};
        cluster_init_slow(&c, nodes);
        struct client *a = client_open(&c, 0);
        for (int i = 0; i < 40; i++) { /* keys of all groups */
            buf_printf(&text, "SET k%d %d\r\nGET k%d\r\nHSET h%d f %d\r\nHGETALL h%d\r\n", i,
                       i + 10, i, i, i + 10, i);
            buf_printf(&text, "DEL k%d\r\nGET k%d\r\n", i, i);
            buf_printf(&expected, "+OK\r\n$2\r\n%d\r\n:1\r\n*2\r\n$1\r\nf\r\n$2\r\n%d\r\n", i + 10,
                       i + 10);
            buf_printf(&expected, ":1\r\n$-1\r\n");
        }
        buf_printf(&text, "KEYS h7\r\nKEYS k*\r\nLCS h7 none\r\n");
        buf_printf(&expected, "*1\r\n$2\r\nh7\r\n*0\r\n");
        client_send(a, buf_bytes(&text));
        client_await(a, expected.size);
        assert_true(a->got.size >= expected.size);
        assert_memory_equal(a->got.data, expected.data, expected.size);
        client_close(a);
        a = client_open(&c, 0);
        client_sendf(a, "INFO eventloop");
        struct bytes got = client_reply(a, &info);
        assert_true(contains(got, "commands_offloaded:"));
        assert_false(contains(got, "commands_offloaded:0\r\n"));
        buf_deinit(&text), buf_deinit(&expected), buf_deinit(&info);
        cluster_deinit(&c);
    }
}

/* G9: a read that finds a key expired deletes it, on any thread. */
TEST(an_offloaded_read_deletes_the_keys_that_it_finds_expired)
{
    struct cluster c;
    cluster_init_slow(&c, 3);
    struct client *a = client_open(&c, 1);
    for (int i = 0; i < 20; i++) {
        client_sendf(a, "SET k%d 1 PX 5", i);
        client_expect(a, "+OK\r\n");
        cluster_run(&c, 6);
        client_sendf(a, "GET k%d", i);
        client_expect(a, "$-1\r\n");
    }
    cluster_run(&c, 1000);
    client_check(a, "DBSIZE", ":0\r\n");
    cluster_deinit(&c);
}

/* ---- commands for all groups ---- */

TEST(fanout_commands_keep_their_place_in_the_pipeline)
{
    struct cluster c;
    struct buf text = {0};
    cluster_init(&c, 3, 8, 0);
    struct client *a = client_open(&c, 1);
    for (int i = 0; i < 50; i++) buf_printf(&text, "SET k%d %d\r\n", i, i);
    buf_printf(&text, "DBSIZE\r\nFLUSHALL\r\nDBSIZE\r\nSET x 1\r\nDBSIZE\r\n");
    client_send(a, buf_bytes(&text));
    for (int i = 0; i < 50; i++) client_expect(a, "+OK\r\n");
    client_expect(a, ":50\r\n+OK\r\n:0\r\n+OK\r\n:1\r\n");
    buf_deinit(&text);
    cluster_deinit(&c);
}

TEST(flushall_runs_after_earlier_commands_even_if_the_leader_changes)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 1, 0);
    for (int round = 0; round < 20; round++) {
        struct client *a = client_open(&c, cluster_other(&c, 0));
        uint32_t leader = cluster_leader(&c, 0);
        client_send(a, BYTES("SET a 1\r\nSET b 1\r\nFLUSHALL\r\nEXISTS a b\r\n"));
        world_run(c.w, world_now(c.w) + (uint64_t)round * 100 * MICROSECOND, NULL);
        cluster_resign(&c, leader);
        (void)client_reply(a, &reply), (void)client_reply(a, &reply);
        bool flushed = starts(client_reply(a, &reply), "+OK");
        struct bytes r = client_reply(a, &reply);
        if (flushed) assert_true(starts(r, ":0") || starts(r, "-TRYAGAIN"));
        client_close(a);
        c.clients--;
        buf_deinit(&a->got);
        cluster_kill(&c, leader); /* otherwise the node stays in its stopping state */
        cluster_start(&c, leader);
        cluster_settle(&c);
    }
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(fanout_commands_work_while_one_node_is_down)
{
    struct cluster c;
    cluster_init(&c, 3, 8, 0);
    struct client *a = client_open(&c, 1);
    for (int i = 0; i < 30; i++) client_sendf(a, "SET k%d 1", i);
    for (int i = 0; i < 30; i++) client_expect(a, "+OK\r\n");
    cluster_kill(&c, 0);
    client_send(a, BYTES("DBSIZE\r\nFLUSHALL\r\nDBSIZE\r\n"));
    client_expect(a, ":30\r\n+OK\r\n:0\r\n");
    cluster_deinit(&c);
}

TEST(a_node_without_a_replica_of_a_group_finds_its_leader)
{
    struct cluster c;
    cluster_init(&c, 4, 8, 3);
    for (uint32_t node = 0; node < 4; node++) {
        struct client *a = client_open(&c, node);
        for (int i = 0; i < 40; i++) client_sendf(a, "SET k%d %u", i, node);
        for (int i = 0; i < 40; i++) client_expect(a, "+OK\r\n");
        client_sendf(a, "DBSIZE");
        client_expect(a, ":40\r\n");
    }
    cluster_kill(&c, 1);
    struct client *a = client_open(&c, 3);
    for (int i = 0; i < 40; i++) client_sendf(a, "INCR k%d", i);
    for (int i = 0; i < 40; i++) client_expect(a, ":4\r\n");
    cluster_deinit(&c);
}

TEST(without_a_majority_a_command_is_rejected_in_time_and_not_executed_later)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 1, 0);
    cluster_kill(&c, 1);
    cluster_kill(&c, 2);
    cluster_run(&c, 3000);
    struct client *a = client_open(&c, 0);
    uint64_t began = world_now(c.w);
    client_sendf(a, "SET a 1");
    assert_true(starts(client_reply(a, &reply), "-CLUSTERDOWN"));
    assert_true(world_now(c.w) - began < 11 * SECOND);
    cluster_start(&c, 1);
    cluster_start(&c, 2);
    cluster_settle(&c);
    client_sendf(a, "GET a");
    client_expect(a, "$-1\r\n");
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* An error would end a job library's worker, or fail its job. */
TEST(without_a_majority_scripts_and_transactions_are_disconnected_and_not_executed)
{
    static const char *const requests[][2] = {
        {"EVAL \"return redis.call('incr', KEYS[1])\" 1 a", ""},
        {"EVAL \"return redis.call('mset', KEYS[1], 1, KEYS[2], 1)\" 2 a b", ""},
        {"MULTI\r\nINCR a\r\nEXEC", "+OK\r\n" QUEUED},
        {"MULTI\r\nINCR a\r\nINCR b\r\nEXEC", "+OK\r\n" QUEUED QUEUED}};
    struct cluster c;
    struct client *k[4];
    cluster_init(&c, 3, 4, 0);
    cluster_kill(&c, 1), cluster_kill(&c, 2);
    cluster_run(&c, 3000);
    for (int i = 0; i < 4; i++) client_sendf(k[i] = client_open(&c, 0), "%s", requests[i][0]);
    cluster_run(&c, 12000);
    for (int i = 0; i < 4; i++) {
        EXPECT_BYTES(buf_bytes(&k[i]->got), requests[i][1]);
        assert_null(k[i]->conn);
    }
    cluster_start(&c, 1), cluster_start(&c, 2);
    cluster_settle(&c);
    client_check(client_open(&c, 0), "EXISTS a b", ":0\r\n");
    cluster_deinit(&c);
}

static uint64_t process_bytes;
static uint64_t resident(void *ctx, uint64_t enough)
{
    (void)ctx, (void)enough;
    return process_bytes;
}

static void start_with_budget(struct cluster *c, uint32_t node)
{
    cluster_kill(c, node);
    c->member[node].config.budget_bytes = 1u << 30;
    c->member[node].config.callbacks.resident_bytes = resident;
    cluster_start(c, node);
    cluster_run(c, 2000);
}

TEST(over_its_memory_budget_a_node_rejects_local_and_forwarded_commands)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 1, 0);
    uint32_t full = cluster_other(&c, 0);
    start_with_budget(&c, full);
    struct client *k[] = {client_open(&c, full), client_open(&c, (full + 1) % 3)};
    client_sendf(k[0], "SYNOD GROUP TRANSFER 0 %u", node_id(c.member[full].node));
    client_expect(k[0], "+OK\r\n");
    cluster_run(&c, 2000);
    assert_int_equal(cluster_leader(&c, 0), full);
    client_check(k[0], "MULTI\r\nINCR a", "+OK\r\n" QUEUED);
    process_bytes = 1u << 30;
    cluster_run(&c, 20);
    client_sendf(k[0], "EXEC");
    assert_true(starts(client_reply(k[0], &reply), "-OOM"));
    for (int i = 0; i < 2; i++) {
        client_sendf(k[i], "INCR a");
        assert_true(starts(client_reply(k[i], &reply), "-OOM"));
        client_sendf(k[i], "IDEMPOTENT token%d INCR a", i);
        assert_true(starts(client_reply(k[i], &reply), "-OOM"));
    }
    client_check(k[1], "MULTI\r\nINCR a\r\nEXEC", "+OK\r\n" QUEUED);
    assert_true(starts(client_reply(k[1], &reply), "-OOM"));
    process_bytes = 0;
    cluster_run(&c, 20);
    client_check(k[1], "INCR a", ":1\r\n");
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(a_large_forwarded_reply_does_not_wait_for_memory)
{
    struct cluster c;
    SCOPED_BUF reply = {0};
    cluster_init(&c, 3, 1, 0);
    uint32_t full = cluster_other(&c, 0);
    start_with_budget(&c, full);
    struct client *k = client_open(&c, full);
    client_check(k, "SETRANGE large 499999 x", ":500000\r\n");
    world_pause(c.w, cluster_leader(&c, 0), 50 * MILLISECOND);
    client_sendf(k, "GETDEL large\r\nINCR a");
    cluster_run(&c, 10);
    process_bytes = 1u << 30;
    for (int i = 0; i < 2; i++) assert_true(starts(client_reply(k, &reply), "-OOM"));
    process_bytes = 0;
    cluster_run(&c, 20);
    client_check(k, "STRLEN large\r\nINCR a", ":500000\r\n:1\r\n");
    cluster_deinit(&c);
}

TEST(over_the_memory_budget_unread_error_replies_are_bounded)
{
    enum { COUNT = 20000 };
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 1, 1, 0);
    start_with_budget(&c, 0);
    struct client *k = client_open(&c, 0);
    process_bytes = 1u << 30;
    cluster_run(&c, 20);
    client_sendf(k, "COMMAND DOCS");
    assert_true(starts(client_reply(k, &reply), "-OOM"));
    client_pause_reads(k, true);
    for (int i = 0; i < COUNT; i++) client_sendf(k, "GET a");
    cluster_run(&c, 3000);
    size_t unread = (size_t)field_of(&c, 0, "refused_memory:") * reply.size;
    /* The simulated network buffers up to 512 KiB of the replies, depending on the random seed. */
    assert_in_range(unread, 1, IO_OUT_HIGH * 3 / 4);
    client_pause_reads(k, false);
    for (int i = 0; i < COUNT; i++) assert_true(starts(client_reply(k, &reply), "-OOM"));
    process_bytes = 0;
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(an_open_transaction_keeps_its_locks_while_the_budget_is_used_up)
{
    struct cluster c;
    cluster_init(&c, 1, 2, 0);
    start_with_budget(&c, 0);
    struct client *k = client_open(&c, 0);
    client_check(k, "BEGIN TIMEOUT 60000\r\nINCR a", "+OK\r\n:1\r\n");
    process_bytes = 1u << 30;
    cluster_run(&c, 25000);
    process_bytes = 0;
    cluster_run(&c, 20);
    client_check(k, "COMMIT\r\nGET a", "+OK\r\n$1\r\n1\r\n");
    cluster_deinit(&c);
}

/* ---- TRACE ---- */

TEST(trace_returns_the_path_and_the_reply_of_a_command)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 4, 0);
    for (uint32_t node = 0; node < 3; node++) {
        struct client *a = client_open(&c, node);
        client_sendf(a, "TRACE INCR counter");
        struct bytes r = client_reply(a, &reply);
        assert_true(starts(r, "*"));
        assert_true(contains(r, "hash: slot") && contains(r, "Accepted by node") &&
                    contains(r, "chosen (on disk at a majority)"));
        char text[20];
        int size = snprintf(text, sizeof text, ":%u\r\n", node + 1);
        assert_memory_equal(r.data + r.size - size, text, size);
        client_sendf(a, "TRACE PING");
        assert_true(starts(client_reply(a, &reply), "-ERR"));
    }
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(config_set_accepts_sizes_with_units)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 0);
    struct client *a = client_open(&c, 0);
    client_check(a, "CONFIG SET node-memory 1.5GB snapshot-rate 50mb", "+OK\r\n");
    client_check(a, "CONFIG GET node-memory", "*2\r\n$11\r\nnode-memory\r\n$10\r\n1610612736\r\n");
    client_check(a, "CONFIG GET snapshot-rate", "*2\r\n$13\r\nsnapshot-rate\r\n$8\r\n52428800\r\n");
    client_check(a, "CONFIG SET node-memory 127mb",
                 "-ERR CONFIG SET failed (possibly related to argument 'node-memory') - argument "
                 "couldn't be parsed\r\n");
    client_close(a);
    cluster_deinit(&c);
}

TEST(the_slow_log_records_slow_commands)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 1, 1, 0);
    struct client *a = client_open(&c, 0);
    client_send(a,
                BYTES("CONFIG SET slowlog-log-slower-than 500000\r\nSET a 1\r\nSLOWLOG LEN\r\n"));
    client_expect(a, "+OK\r\n+OK\r\n:0\r\n");
    client_send(a, BYTES("DEBUG SLEEP 1\r\nGET a\r\n"));
    client_expect(a, "+OK\r\n$1\r\n1\r\n");
    client_sendf(a, "SLOWLOG LEN");
    client_expect(a, ":1\r\n");
    client_sendf(a, "SLOWLOG GET");
    struct bytes r = client_reply(a, &reply);
    assert_true(starts(r, "*1\r\n*6\r\n:0\r\n") && contains(r, "SLEEP"));
    client_send(a, BYTES("SLOWLOG RESET\r\nSLOWLOG LEN\r\n"));
    client_expect(a, "+OK\r\n:0\r\n");
    client_sendf(a, "CONFIG SET slowlog-log-slower-than 0");
    client_expect(a, "+OK\r\n");
    client_sendf(a, "AUTH default hunter2"); /* as a client with a configured password does */
    client_expect(a, "+OK\r\n");
    client_sendf(a, "SLOWLOG GET");
    r = client_reply(a, &reply);
    assert_true(contains(r, "AUTH") && !contains(r, "hunter2"));
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* ---- limits ---- */

static void send_large_arg(struct client *c, const char *head, size_t size)
{
    struct buf text = {0};
    buf_printf(&text, "%s", head);
    buf_printf(&text, "$%zu\r\n", size);
    memset(buf_reserve(&text, size), 'v', size);
    text.size += size;
    buf_printf(&text, "\r\n");
    client_send(c, buf_bytes(&text));
    buf_deinit(&text);
}

TEST(the_largest_value_is_accepted_and_oversized_replies_and_writes_are_rejected, VERIFY)
{
    struct cluster c;
    struct buf reply = {0};
    const size_t large = 30u << 20;
    cluster_init_large(&c, 3, 1, 0);
    for (int led = 0; led < 2; led++) {
        struct client *a = client_open(&c, led ? cluster_leader(&c, 0) : cluster_other(&c, 0));
        send_large_arg(a, "*3\r\n$3\r\nSET\r\n$1\r\na\r\n", 32u << 20);
        assert_true(starts(client_reply(a, &reply), "+OK"));
        client_sendf(a, "STRLEN a");
        client_expect(a, ":33554432\r\n");

        client_sendf(a, "MGET a a"); /* a little more than 64 MiB */
        assert_true(contains(client_reply(a, &reply), "the reply is larger than 64 MiB"));
        client_sendf(a, "MGET a a a");
        assert_true(contains(client_reply(a, &reply), "the reply is larger than 64 MiB"));

        send_large_arg(a, "*5\r\n$4\r\nMSET\r\n$1\r\na\r\n", large); /* the second pair follows */
        send_large_arg(a, "$1\r\nb\r\n", large);
        assert_true(contains(client_reply(a, &reply), "would write more than 49152 KiB"));
        client_sendf(a, "STRLEN a");
        client_expect(a, ":33554432\r\n");
        client_sendf(a, "EXISTS b");
        client_expect(a, ":0\r\n");
        client_sendf(a, "DEL a");
        client_expect(a, ":1\r\n");
        client_close(a);
    }
    cluster_run(&c, 3000);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* ---- staged writes ---- */

#define STAGED_BYTES (3u << 20)

static void send_letters(struct client *k, const char *prefix, const char *key, char letter)
{
    struct buf text = {0};
    buf_printf(&text, "%s$%zu\r\n%s\r\n$%u\r\n", prefix, strlen(key), key, STAGED_BYTES);
    memset(buf_reserve(&text, STAGED_BYTES), letter, STAGED_BYTES);
    text.size += STAGED_BYTES;
    buf_printf(&text, "\r\n");
    client_send(k, buf_bytes(&text));
    buf_deinit(&text);
}

/* Checks that the value consists of one repeated letter, and returns it. Returns 0 if the key does
 * not exist. */
static char letter_of(struct client *k, const char *key)
{
    struct buf storage = {0};
    client_sendf(k, "GET %s", key);
    struct bytes r = client_reply(k, &storage);
    char letter = 0;
    if (!starts(r, "$-1")) {
        const uint8_t *at = memchr(r.data, '\n', r.size) + 1;
        assert_int_equal(r.data + r.size - at, STAGED_BYTES + 2);
        for (size_t i = 1; i < STAGED_BYTES; i++) assert_int_equal(at[i], at[0]);
        letter = (char)at[0];
        assert_true(letter); /* a missing piece would read as zeros */
    }
    buf_deinit(&storage);
    return letter;
}

#define SET_PREFIX   "*3\r\n$3\r\nSET\r\n"
#define SETNX_PREFIX "*3\r\n$5\r\nSETNX\r\n"

/* The key's row plus one row for each piece. */
#define STAGED_ROWS (1 + STAGED_BYTES / STRING_VALUE_CHUNK)

static void expect_rows(struct cluster *c, uint64_t rows)
{
    cluster_run(c, 70000); /* orphaned staged rows expire */
    for (uint32_t n = 0; n < c->nodes; n++)
        assert_int_equal(internal_row_count(c->member[n].node, 3), rows);
}

/* Key a is in group 3. */
TEST(a_very_long_string_is_staged_and_no_piece_is_left_behind, CI)
{
    struct cluster c;
    cluster_init_large(&c, 3, 4, 0);
    uint64_t none = internal_row_count(c.member[0].node, 3);
    for (uint32_t n = 0; n < 3; n++) {
        struct client *k = client_open(&c, n), *other = client_open(&c, n);
        send_letters(k, SET_PREFIX, "a", (char)('a' + n));
        client_sendf(k, "STRLEN a"); /* must run after the SET */
        client_check(other, "SET {a}b 1", "+OK\r\n");
        client_expect(k, "+OK\r\n:3145728\r\n");
        assert_int_equal(letter_of(k, "a"), 'a' + n);
        send_letters(k, SETNX_PREFIX, "a", 'x');
        client_expect(k, ":0\r\n");
        assert_int_equal(letter_of(other, "a"), 'a' + n);
        client_check(k, "DEL {a}b", ":1\r\n");
        client_close(k), client_close(other);
    }
    expect_rows(&c, none + STAGED_ROWS);
    struct client *k = client_open(&c, 0);
    client_check(k, "DEL a", ":1\r\n");
    expect_rows(&c, none);
    cluster_deinit(&c);
}

TEST(the_staged_pieces_of_an_unfinished_command_are_deleted, CI)
{
    struct cluster c;
    cluster_init_large(&c, 3, 4, 0);
    uint64_t none = internal_row_count(c.member[0].node, 3);
    for (int steps = 1; steps < 40; steps += 6) {
        struct client *k = client_open(&c, cluster_other(&c, 3)), *other;
        uint32_t leader = cluster_leader(&c, 3);
        send_letters(k, SET_PREFIX, "a", (char)('a' + steps / 6));
        for (int i = 0; i < steps; i++) cluster_run(&c, 1);
        other = client_open(&c, (leader + 1) % 3);
        if (steps % 4 == 1) { /* FLUSHALL keeps the pieces that no key refers to yet */
            client_check(other, "FLUSHALL", "+OK\r\n");
            client_expect(k, "+OK\r\n");
        } else {
            cluster_kill(&c, leader);
            cluster_settle(&c);
            cluster_run(&c, 12000);
            cluster_start(&c, leader);
            cluster_settle(&c);
        }
        char letter = letter_of(other, "a");
        assert_true(!letter || letter == 'a' + steps / 6);
        client_close(k), client_close(other);
        client_check(other = client_open(&c, 0), "FLUSHALL", "+OK\r\n");
        client_close(other);
    }
    expect_rows(&c, none);
    cluster_deinit(&c);
}

/* A write exceeds the memtable limit, so later writes wait for the flush and for nothing else.
 * The wait must end without a further log entry. */
TEST(writes_resume_once_the_full_memtables_are_flushed)
{
    struct cluster c;
    cluster_init_large(&c, 1, 1, 0);
    cluster_kill(&c, 0);
    c.member[0].config.memtable_bytes = 16u << 10;
    cluster_start(&c, 0);
    cluster_settle(&c);
    struct client *a = client_open(&c, 0);
    for (int i = 0; i < 5; i++) {
        send_large_arg(a, "*3\r\n$3\r\nSET\r\n$1\r\na\r\n", 1u << 20);
        client_expect(a, "+OK\r\n");
        cluster_run(&c, 1000);
    }
    client_close(a);
    cluster_deinit(&c);
}

TEST(keys_expire_on_time_although_the_clock_was_set_back, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 16, 0);
    struct client *a = client_open(&c, 0);
    for (uint32_t i = 0; i < 3; i++) world_wall_jump(c.w, i, 86400000);
    cluster_run(&c, CLOCK_JUMP_CONFIRM_MS + 1000);
    client_send(a, BYTES("SET a 1 PX 63000\r\n"));
    client_expect(a, "+OK\r\n");
    for (uint32_t i = 0; i < 3; i++) world_wall_jump(c.w, i, -86400000);
    cluster_run(&c, 62500); /* the node has accepted the clock jump by now */
    client_sendf(a, "EXISTS a");
    client_expect(a, ":1\r\n");
    cluster_run(&c, 1000);
    client_sendf(a, "DBSIZE"); /* the leader has deleted the key by active expiry */
    client_expect(a, ":0\r\n");
    cluster_deinit(&c);
}

/* ---- hostile peers ---- */

static void hello_of(struct cluster *c, uint32_t node, struct buf *out)
{
    struct identity id;
    world_enter(c->w, node);
    assert_int_equal(identity_load(world_io(c->w, node), &id), IDENTITY_FOUND);
    world_leave(c->w, node);
    struct wire_hello h = {.protocol = WIRE_PROTOCOL,
                           .cluster = id.cluster,
                           .node = id.node,
                           .disk = id.disk,
                           .incarnation = id.incarnation,
                           .client = BYTES("x")};
    memcpy(h.history.id, id.history.id, sizeof h.history.id);
    wire_put_hello(out, &h);
}

static void command_frame(struct buf *out, uint32_t group, uint64_t id)
{
    struct bytes v[] = {BYTES("SET"), BYTES("k0"), BYTES("hostile")};
    size_t begun = wire_begin(out, WIRE_COMMAND);
    wire_put_command(out, &(struct wire_command){.id = id,
                                                 .client = 1,
                                                 .group = group,
                                                 .caller.version = 2,
                                                 .reply_credit = 1000,
                                                 .args = {v, 3}});
    wire_end(out, begun);
}

static void reply_frame(struct buf *out, uint64_t id)
{
    size_t begun = wire_begin(out, WIRE_REPLY);
    wire_put_reply(out, &(struct wire_reply){id, WIRE_DONE, 0, BYTES("+OK\r\n")});
    wire_end(out, begun);
}

TEST(a_peer_with_another_protocol_is_rejected_with_the_remedy)
{
    struct cluster c;
    struct wire_hello h;
    SCOPED_BUF own = {0}, text = {0};
    cluster_init(&c, 3, 1, 3);
    hello_of(&c, 1, &own);
    assert_true(wire_get_hello(bytes_of(own.data + WIRE_HEAD, own.size - WIRE_HEAD), &h));
    h.protocol = 0;
    h.cluster_version = CLUSTER_VERSION;
    wire_put_hello(&text, &h);
    struct client *k = client_open_peer(&c, 0);
    client_send(k, buf_bytes(&text));
    cluster_run(&c, 100);
    assert_non_null(memmem(k->got.data, k->got.size, "stop all nodes", strlen("stop all nodes")));
    assert_null(k->conn);
    cluster_deinit(&c);
}

TEST(a_peer_without_a_handshake_can_run_no_command)
{
    struct cluster c;
    struct buf text = {0};
    cluster_init(&c, 3, 2, 0);
    for (int kind = 0; kind < 4; kind++) {
        struct client *p = client_open_peer(&c, 0), *a = client_open(&c, 1);
        buf_clear(&text);
        if (kind == 0) command_frame(&text, 0, 1), command_frame(&text, 1, 2);
        if (kind == 1) buf_printf(&text, "GET / HTTP/1.1\r\n\r\n");
        if (kind == 2) reply_frame(&text, 1);
        if (kind == 3) { /* the beginning of a 90 MiB frame */
            size_t hello_at = wire_begin(&text, WIRE_HELLO);
            buf_u8(&text, 'x');
            wire_end(&text, hello_at);
            text.data[3] = 5, text.data[2] = 0xa0;
            memset(buf_reserve(&text, 100000), 0, 100000);
            text.size += 100000;
        }
        client_send(p, buf_bytes(&text));
        cluster_run(&c, 300);
        assert_null(p->conn);
        client_sendf(a, "GET k0");
        client_expect(a, "$-1\r\n");
        client_close(a);
    }
    buf_deinit(&text);
    cluster_deinit(&c);
}

TEST(a_peer_cannot_change_its_identity_on_one_connection)
{
    struct cluster c;
    struct buf text = {0};
    cluster_init(&c, 3, 2, 0);
    struct client *p = client_open_peer(&c, 0);
    hello_of(&c, 1, &text);
    hello_of(&c, 2, &text);
    client_send(p, buf_bytes(&text));
    cluster_run(&c, 300);
    assert_null(p->conn);
    cluster_run(&c, 2000); /* the real peers reconnect and replace the fake one */
    struct client *a = client_open(&c, 0);
    client_send(a, BYTES("SET a 1\r\nSET b 1\r\nDBSIZE\r\n"));
    client_expect(a, "+OK\r\n+OK\r\n:2\r\n");
    buf_deinit(&text);
    cluster_deinit(&c);
}

TEST(invalid_frames_from_a_peer_are_rejected_without_harm)
{
    struct cluster c;
    struct buf text = {0};
    cluster_init(&c, 3, 2, 0);
    uint32_t leader = cluster_leader(&c, 0);
    for (int kind = 0; kind < 5; kind++) {
        struct client *p = client_open_peer(&c, leader);
        buf_clear(&text);
        hello_of(&c, (leader + 1) % 3, &text);
        if (kind == 0) command_frame(&text, 77, 1); /* no such group */
        /* one of the two groups does not have the key */
        if (kind == 1) command_frame(&text, 0, 1), command_frame(&text, 1, 1);
        if (kind == 2) reply_frame(&text, 12345);
        if (kind == 3) {
            size_t begun = wire_begin(&text, WIRE_STATE);
            for (int i = 0; i < 100; i++) buf_u8(&text, 0xff);
            wire_end(&text, begun);
        }
        if (kind == 4) {
            size_t begun = wire_begin(&text, WIRE_PAXOS);
            buf_u32(&text, 0);
            for (int i = 0; i < 100; i++) buf_u8(&text, 7);
            wire_end(&text, begun);
        }
        client_send(p, buf_bytes(&text));
        cluster_run(&c, 500);
        client_close(p);
        cluster_run(&c, 1500);
    }
    struct client *a = client_open(&c, 0);
    client_send(a, BYTES("SET a 1\r\nSET b 1\r\nGET a\r\n"));
    client_expect(a, "+OK\r\n+OK\r\n$1\r\n1\r\n");
    buf_deinit(&text);
    cluster_deinit(&c);
}

/* Sends `lines` to the group's leader while it is partitioned. The leader evaluates them, but no
 * other node receives the entries. Returns the client after the partition has healed. */
static struct client *send_to_isolated_leader(struct cluster *c, uint32_t group, const char *lines)
{
    cluster_run(c, 4000); /* leaderships have stopped moving */
    uint32_t leader = cluster_leader(c, group);
    struct client *k = client_open(c, leader);
    client_check(k, "PING", "+PONG\r\n");
    for (int blocked = 1; blocked >= 0; blocked--) {
        for (uint32_t i = 0; i < 3; i++)
            if (i != leader)
                world_block(c->w, i, leader, blocked), world_block(c->w, leader, i, blocked);
        if (!blocked) break;
        client_sendf(k, "%s", lines);
        cluster_run(c, 2500);
        client_check(client_open(c, (leader + 1) % 3), "SET {a}other 1", "+OK\r\n");
    }
    return k;
}

TEST(commands_that_a_deposed_leader_did_not_commit_are_resent_in_order)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k =
        send_to_isolated_leader(&c, 0, "APPEND a 1\r\nGET {a}other\r\nMULTI\r\nAPPEND a 2\r\nEXEC");
    client_sendf(k, "APPEND a 3\r\nGET a");
    client_expect(k, ":1\r\n$1\r\n1\r\n+OK\r\n" QUEUED "*1\r\n:2\r\n:3\r\n$3\r\n123\r\n");
    cluster_deinit(&c);
}

TEST(keys_are_deleted_by_pattern_in_the_order_of_the_connection)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 1);
    for (int i = 0; i < 6000; i++) client_sendf(k, i % 3 ? "SADD go:%d x" : "SADD stay:%d x", i);
    client_sendf(k, "DELMATCH go:*\r\nSADD go:on x\r\nDELMATCH none*\r\nDBSIZE\r\nKEYS go*");
    for (int i = 0; i < 6000; i++) client_expect(k, ":1\r\n");
    client_sendf(client_open(&c, 0), "SYNOD GROUP SPLIT 2");
    client_expect(k, ":4000\r\n:1\r\n:0\r\n:2001\r\n*1\r\n$5\r\ngo:on\r\n");
    cluster_deinit(&c);
}

/* Each command is smaller than a chunk, but several of them together are larger. */
TEST(forwarded_pipelines_of_several_clients_keep_their_order_when_they_fill_a_frame)
{
    enum { CLIENTS = 2, COMMANDS = 3 };
    static const int size[CLIENTS][COMMANDS] = {{10, 10, 20000}, {50000, 10, 10}};
    struct cluster c;
    struct client *k[CLIENTS];
    cluster_init(&c, 3, 1, 3);
    for (int i = 0; i < CLIENTS; i++) {
        k[i] = client_open(&c, cluster_other(&c, 0));
        client_check(k[i], "DEL list", ":0\r\n");
    }
    world_pause(c.w, cluster_other(&c, 0), 20 * MILLISECOND); /* it then reads all at once */
    for (int i = 0; i < CLIENTS; i++)
        for (int n = 0; n < COMMANDS; n++)
            client_sendf(k[i], "RPUSH list%d %0*d", i, size[i][n], n);
    for (int i = 0; i < CLIENTS; i++)
        for (int n = 0; n < COMMANDS; n++) {
            char length[16];
            snprintf(length, sizeof length, ":%d\r\n", n + 1);
            client_expect(k[i], length);
        }
    cluster_deinit(&c);
}

TEST(an_idle_group_rarely_ticks)
{
    struct cluster c;
    uint32_t ticks = 0;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "SET a 1 EX 1000", "+OK\r\n");
    client_sendf(k, "BLPOP q 0");
    cluster_run(&c, 8000);
    for (int tick = 0; tick < 1000; tick++) {
        uint64_t next[3];
        for (int i = 0; i < 3; i++) next[i] = internal_next_tick(c.member[i].node, 0);
        cluster_run(&c, 10);
        for (int i = 0; i < 3; i++) ticks += next[i] != internal_next_tick(c.member[i].node, 0);
    }
    assert_in_range(ticks, 6, 45); /* out of 3,000; renewing the BLPOP is a read */
    cluster_deinit(&c);
}

/* The deadline of a request that waits for reply credit is paused, so only its sender can end it.
 */
TEST(a_leader_gets_an_answer_when_it_needs_credit_for_a_forgotten_request)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    uint32_t leader = cluster_leader(&c, 0);
    struct client *holder = client_open(&c, leader), *k = client_open(&c, cluster_other(&c, 0));
    client_check(holder, "SETRANGE big 20000 x", ":20001\r\n");
    client_check(holder, "BEGIN", "+OK\r\n"), client_check(holder, "APPEND big x", ":20002\r\n");
    client_sendf(k, "APPEND big y\r\nGET big"); /* the read waits behind the locked write */
    cluster_run(&c, 100);
    client_check(holder, "CLIENT KILL TYPE normal", ":1\r\n");
    client_check(holder, "COMMIT", "+OK\r\n");
    cluster_run(&c, 500);
    assert_int_equal(c.member[leader].node->router.order_heads.count, 0);
    cluster_deinit(&c);
}
