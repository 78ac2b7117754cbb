/* KEYS and DBSIZE show one moment of all groups (guarantee G3). */
#include "cluster.h"

#define OK "+OK\r\n"

static struct client *open_in(struct cluster *c, uint32_t node, int db)
{
    struct client *k = client_open(c, node);
    client_sendf(k, "SELECT %d", db);
    client_expect(k, OK);
    return k;
}

/* The keys a, b, c and d are in four groups, whose leaders are at different distances. */
TEST(a_key_that_is_renamed_between_groups_is_listed_and_counted_once, CI)
{
    SCOPED_BUF reply = {};
    for (int db = 0; db <= 3; db += 3) {
        struct cluster c;
        cluster_init(&c, 3, 4, 3);
        cluster_run(&c, 4000);
        world_link(c.w, 0, 1)->latency_ns = 3 * MILLISECOND;
        struct client *writer = open_in(&c, 2, db), *reader = open_in(&c, 0, db);
        client_check(writer, "SET a 1", OK);
        for (int i = 0; i < 400; i++)
            client_sendf(writer, "RENAME %c %c", 'a' + i % 4, 'a' + (i + 1) % 4);
        int rounds = 0;
        for (; writer->got.size < 400 * strlen(OK); rounds++) {
            client_sendf(reader, "KEYS ?");
            assert_true(bytes_starts_with(client_reply(reader, &reply), "*1\r\n"));
            client_check(reader, "DBSIZE", ":1\r\n");
        }
        assert_true(rounds > 0);
        cluster_deinit(&c);
    }
}

TEST(keys_and_dbsize_show_only_the_users_own_keys_of_its_database)
{
    struct cluster c;
    cluster_init(&c, 1, 4, 1);
    struct client *k = open_in(&c, 0, 2);
    client_check(client_open(&c, 0), "SET mine:0 1", OK);
    client_check(k, "MSET mine:1 1 theirs:1 1 written:1 1 extra 1", OK);
    client_check(k, "ACL SETUSER u on nopass +@all ~mine:* %W~written:* (+@all ~e?tra)", OK);
    client_check(k, "DBSIZE", ":4\r\n");
    client_check(k, "AUTH u any\r\nDBSIZE", OK ":2\r\n");
    client_check(k, "KEYS *:*", "*1\r\n$6\r\nmine:1\r\n");
    cluster_deinit(&c);
}

TEST(an_open_transaction_delays_neither_keys_nor_dbsize)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *open = open_in(&c, 0, 1), *k = open_in(&c, 1, 1);
    client_check(open, "SET a 1\r\nBEGIN\r\nRENAME a b", OK OK OK);
    client_check(k, "DBSIZE\r\nKEYS *", ":1\r\n*1\r\n$1\r\na\r\n");
    client_check(open, "COMMIT", OK);
    client_check(k, "KEYS *", "*1\r\n$1\r\nb\r\n");
    cluster_deinit(&c);
}

/* The other transaction holds a lock on the key, which it has read before the expiry. */
TEST(a_key_that_a_scan_in_a_transaction_has_left_out_is_not_listed_again)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    cluster_run(&c, 4000);
    uint32_t leader = cluster_leader(&c, 3), far = (leader + 1) % 3;
    struct client *k = client_open(&c, leader);
    client_check(k, "SET a 1 PX 300", OK);
    world_link(c.w, leader, far)->latency_ns = 250 * MILLISECOND;
    client_sendf(client_open(&c, far), "MULTI\r\nGET a\r\nGET b\r\nSET c 1\r\nEXEC");
    cluster_run(&c, 310);
    client_check(k, "MULTI\r\nKEYS a\r\nEXEC", OK QUEUED "*1\r\n*0\r\n");
    client_check(k, "KEYS a\r\nSCAN 0 MATCH a COUNT 100", "*0\r\n*2\r\n$1\r\n0\r\n*0\r\n");
    cluster_deinit(&c);
}

TEST(a_count_that_has_waited_a_second_ends_with_its_connection)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    cluster_run(&c, 4000);
    struct client *k = client_open(&c, 0);
    cluster_isolate(&c, 0, true);
    client_sendf(k, "DBSIZE");
    cluster_run(&c, 1200);
    client_half_close(k);
    cluster_run(&c, 100);
    assert_true(bytes_starts_with(buf_bytes(&k->got), "-TRYAGAIN the client has disconnected"));
    cluster_deinit(&c);
}

/* The disk of a's group stalls during a commit. The scans wait there, and have locked b's group. */
TEST(scans_of_clients_that_have_left_do_not_keep_a_write_waiting)
{
    struct cluster c;
    cluster_init(&c, 4, 4, 1);
    cluster_run(&c, 4000);
    uint32_t node = cluster_leader(&c, 0), stalled = cluster_leader(&c, 3);
    world_disk(c.w, stalled)->stalled = true;
    client_sendf(client_open(&c, node), "MSET a 1 c 1");
    cluster_run(&c, 50);
    struct client *scans[] = {client_open(&c, node), client_open(&c, node)};
    client_sendf(scans[0], "DBSIZE");
    client_sendf(scans[1], "KEYS *");
    cluster_run(&c, 100);
    for (int i = 0; i < 2; i++) client_half_close(scans[i]);
    struct client *writer = client_open(&c, node);
    client_sendf(writer, "SET b 1");
    cluster_run(&c, 100);
    assert_int_equal(writer->got.size, 0);
    cluster_run(&c, 1200);
    assert_true(bytes_equal(buf_bytes(&writer->got), BYTES(OK)));
    for (int i = 0; i < 2; i++)
        assert_true(bytes_starts_with(buf_bytes(&scans[i]->got), "-TRYAGAIN the client has disc"));
    cluster_deinit(&c);
}

/* In each group, a write waits for an open transaction, and the count waits behind that write. */
TEST(a_count_that_waits_behind_other_writes_lets_transactions_on_free_keys_pass)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    cluster_run(&c, 4000);
    struct client *open = client_open(&c, 0), *count = client_open(&c, 1), *k = client_open(&c, 2);
    client_check(open, "BEGIN\r\nMSET a 1 b 1", OK OK);
    client_sendf(client_open(&c, 0), "SET a 2");
    client_sendf(client_open(&c, 0), "SET b 2");
    cluster_run(&c, 20);
    client_sendf(count, "DBSIZE");
    cluster_run(&c, 20);
    client_sendf(k, "MSET {a}free 1 {b}free 1");
    cluster_run(&c, 100);
    assert_true(bytes_equal(buf_bytes(&k->got), BYTES(OK)));
    assert_int_equal(count->got.size, 0);
    client_check(open, "COMMIT", OK);
    client_expect(count, ":4\r\n");
    cluster_deinit(&c);
}
