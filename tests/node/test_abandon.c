/* Writes whose client ends its connection while they wait (guarantee G5). Keys a, b, c and d are in
 * four different groups. */
#include "cluster.h"

#define OK         "+OK\r\n"
#define NIL        "$-1\r\n"
#define GONE       "-TRYAGAIN the client has disconnected; nothing was changed\r\n"
#define GROUP_OF_A 3

enum ending { CLOSE, RESET, HALF_CLOSE, ENDINGS };

/* Each of these waits for the lock on a. The key {a}2 is in the same group. */
static const char *const writes[] = {
    "INCR a",
    "INCR a\r\nINCR {a}2",
    "MSET a 1 b 1\r\nMSET c 1 d 1\r\nINCR c",
    "MULTI\r\nINCR a\r\nEXEC",
    "MULTI\r\nINCR a\r\nINCR b\r\nEXEC",
    "IDEMPOTENT t INCR a",
    "EVAL \"for i = 1, 3000000 do end return redis.call('incr', 'a')\" 1 {a}2\r\nINCR {a}2",
    "BEGIN\r\nINCR b\r\nINCR a\r\nCOMMIT\r\nINCR c",
    "BEGIN\r\nINCR b\r\nGET a\r\nCOMMIT",
};

static void end_connection(struct client *k, enum ending how)
{
    if (how == CLOSE) return client_close(k);
    if (how == HALF_CLOSE) return client_half_close(k);
    world_close_with_reset(k->conn);
    k->conn = NULL;
}

/* Sends `lines` while a transaction has locked a, and ends the connection after `wait_ms`. Returns
 * true if a key exists after the lock has been released. */
static bool takes_effect(struct cluster *c, struct client *holder, uint32_t node, const char *lines,
                         uint64_t wait_ms, enum ending how)
{
    struct buf reply = {0};
    struct client *k = client_open(c, node);
    client_check(holder, "BEGIN\r\nSET a 0", OK OK);
    client_sendf(k, "%s", lines);
    cluster_run(c, wait_ms);
    end_connection(k, how);
    cluster_run(c, 100);
    client_check(holder, "ROLLBACK", OK);
    cluster_run(c, 1500);
    client_sendf(holder, "DEL a {a}2 b c d");
    bool any = !bytes_equal(client_reply(holder, &reply), BYTES(":0\r\n"));
    assert_null(k->conn);
    buf_deinit(&reply);
    return any;
}

TEST(a_write_that_has_waited_a_second_for_a_lock_ends_with_its_connection, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *holder = client_open(&c, 0);
    const uint32_t node[] = {cluster_leader(&c, GROUP_OF_A), cluster_other(&c, GROUP_OF_A)};
    for (size_t i = 0; i < sizeof writes / sizeof *writes; i++)
        for (enum ending how = 0; how < ENDINGS; how++)
            for (int remote = 0; remote < 2; remote++)
                if (takes_effect(&c, holder, node[remote], writes[i], 1100, how))
                    fail_msg("ending %d, remote %d: %s", how, remote, writes[i]);
    cluster_deinit(&c);
}

/* The reader's node has no replica, so it forwards the read too. */
TEST(a_dropped_command_does_not_fail_the_read_before_it_in_a_failover)
{
    struct cluster c;
    struct node_group_view v;
    cluster_init(&c, 4, 1, 3);
    uint32_t leader = cluster_leader(&c, 0), origin = 0;
    while (node_group(c.member[origin].node, 0, &v) && v.replica) origin++;
    struct client *k = client_open(&c, origin);
    client_check(k, "SET a 1", OK);
    cluster_isolate(&c, origin, true);
    cluster_kill(&c, leader);
    client_sendf(k, "INCR a\r\nGET a\r\nMULTI\r\nGET a\r\nEVAL_RO \"return 1\" 1 a\r\nEXEC");
    cluster_run(&c, 1100);
    client_half_close(k);
    cluster_run(&c, 100);
    cluster_isolate(&c, origin, false);
    client_expect(k, GONE "$1\r\n1\r\n" OK "+QUEUED\r\n+QUEUED\r\n" GONE);
    cluster_deinit(&c);
}

TEST(a_write_that_is_sent_just_before_the_close_still_runs)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *holder = client_open(&c, 0);
    const uint32_t node[] = {cluster_leader(&c, GROUP_OF_A), cluster_other(&c, GROUP_OF_A)};
    for (size_t i = 0; i < sizeof writes / sizeof *writes; i++) {
        for (int remote = 0; remote < 2; remote++) {
            if (remote && strstr(writes[i], "IDEMPOTENT")) continue; /* the token is used up */
            if (!takes_effect(&c, holder, node[remote], writes[i], 800, HALF_CLOSE))
                fail_msg("remote %d: %s", remote, writes[i]);
        }
    }
    assert_true(takes_effect(&c, holder, node[1], "INCR a", 10, CLOSE));
    assert_true(takes_effect(&c, holder, node[1], "INCR a", 10, RESET));
    assert_true(takes_effect(&c, holder, node[0], "GET a\r\nINCR b\r\nINCR c", 10, RESET));
    cluster_deinit(&c);
}

TEST(a_half_closed_client_gets_an_error_for_each_rejected_write_and_the_replies_of_its_reads)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *holder = client_open(&c, 0);
    client_check(holder, "BEGIN\r\nSET a 0", OK OK);
    for (uint32_t node = 0; node < 3; node++) {
        struct client *k = client_open(&c, node);
        client_sendf(k, "INCR a\r\nGET {a}2\r\nINCR {a}2");
        cluster_run(&c, 1100);
        client_half_close(k);
        client_expect(k, GONE NIL GONE);
    }
    cluster_deinit(&c);
}

/* The first writes find a leader that cannot commit, and the later ones find none. */
TEST(a_write_that_has_waited_a_second_for_a_leader_ends_with_its_connection)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    uint32_t leader = cluster_leader(&c, 0);
    client_check(client_open(&c, leader), "SET b 1", OK);
    cluster_isolate(&c, leader, true);
    for (int i = 0; i < 3; i++) {
        struct client *k = client_open(&c, leader);
        client_sendf(k, "INCR a");
        cluster_run(&c, 1100);
        client_close(k);
    }
    cluster_run(&c, 100);
    cluster_isolate(&c, leader, false);
    cluster_run(&c, 3000);
    client_check(client_open(&c, leader), "GET a", NIL);
    cluster_deinit(&c);
}

TEST(a_write_that_client_pause_has_held_for_a_second_ends_with_its_connection)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *admin = client_open(&c, 0), *k = client_open(&c, 0);
    client_check(admin, "CLIENT PAUSE 3000 WRITE", OK);
    client_sendf(k, "INCR a");
    cluster_run(&c, 1100);
    client_close(k);
    cluster_run(&c, 3000);
    client_check(admin, "GET a", NIL);
    cluster_deinit(&c);
}

TEST(a_command_that_is_slow_by_design_does_not_cancel_the_writes_behind_it)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    client_sendf(k, "DEBUG SLEEP 2\r\nINCR a");
    cluster_run(&c, 1500);
    client_half_close(k);
    client_expect(k, OK ":1\r\n");
    cluster_deinit(&c);
}

/* Each write gets its lock 400 ms after the one before it. */
TEST(a_slow_pipeline_that_still_gets_replies_runs_completely)
{
    struct cluster c;
    struct client *holder[4];
    cluster_init(&c, 3, 4, 3);
    for (int i = 0; i < 4; i++) holder[i] = client_open(&c, 0);
    for (uint32_t node = 0; node < 3; node++) {
        struct client *k = client_open(&c, node);
        for (int i = 0; i < 4; i++) {
            client_sendf(holder[i], "BEGIN\r\nSET {a}%d 0", i);
            client_expect(holder[i], OK OK);
        }
        client_sendf(k, "INCR {a}0\r\nINCR {a}1\r\nINCR {a}2\r\nINCR {a}3");
        for (int i = 0; i < 4; i++) {
            if (i == 3) client_half_close(k);
            cluster_run(&c, 400);
            client_check(holder[i], "COMMIT", OK);
        }
        client_expect(k, ":1\r\n:1\r\n:1\r\n:1\r\n");
    }
    cluster_deinit(&c);
}

TEST(a_write_that_a_rate_limit_has_held_for_a_second_ends_with_its_connection)
{
    struct cluster c;
    struct client *k[6];
    struct buf before = {0}, after = {0};
    cluster_init(&c, 1, 1, 1);
    struct client *admin = client_open(&c, 0);
    client_check(admin, "ACL SETUSER ann on >pw ~* +@all maxops=1", OK);
    for (int i = 0; i < 6; i++) client_check(k[i] = client_open(&c, 0), "AUTH ann pw", OK);
    for (int i = 0; i < 6; i++) client_sendf(k[i], "INCR a");
    cluster_run(&c, 1500);
    for (int i = 0; i < 6; i++) client_close(k[i]);
    client_sendf(admin, "GET a");
    struct bytes at_close = client_reply(admin, &before);
    assert_false(bytes_equal(at_close, BYTES("$1\r\n6\r\n")));
    cluster_run(&c, 7000);
    client_sendf(admin, "GET a");
    assert_true(bytes_equal(client_reply(admin, &after), at_close));
    buf_deinit(&before);
    buf_deinit(&after);
    cluster_deinit(&c);
}

TEST(a_write_behind_a_waiting_command_on_all_keys_ends_with_its_connection)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *holder = client_open(&c, 0);
    for (uint32_t node = 0; node < 3; node++) {
        client_check(holder, "SET a 1", OK);
        assert_false(takes_effect(&c, holder, node, "DELMATCH a*\r\nINCR b", 1200, CLOSE));
    }
    cluster_deinit(&c);
}

TEST(the_reads_behind_a_rejected_write_use_the_selected_database)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *holder = client_open(&c, 0), *k = client_open(&c, 0);
    client_check(holder, "SET b 0\r\nBEGIN\r\nSET a 0", OK OK OK);
    client_sendf(k, "INCR a\r\nSELECT 1\r\nGET b");
    cluster_run(&c, 1100);
    client_half_close(k);
    client_expect(k, GONE OK NIL);
    cluster_deinit(&c);
}
