/* MULTI, EXEC and WATCH on a cluster. Any node accepts a transaction, and the leader of its keys'
 * group evaluates it as a whole. */
#include "cluster.h"
#include "shard/watch.h"

TEST(a_transaction_runs_as_a_whole_through_any_node)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    for (uint32_t n = 0; n < 3; n++) {
        struct client *k = client_open(&c, n);
        client_check(k, "MULTI", "+OK\r\n");
        client_check(k, "SET {t}a 5", QUEUED);
        client_check(k, "INCR {t}a", QUEUED);
        client_check(k, "PING", QUEUED);
        client_check(k, "HSET {t}a f v", QUEUED);
        client_check(k, "DEL {t}a", QUEUED);
        client_check(k, "EXISTS {t}a", QUEUED);
        client_check(k, "EXEC",
                     "*6\r\n+OK\r\n:6\r\n+PONG\r\n-WRONGTYPE Operation against a key holding the "
                     "wrong kind of value\r\n:1\r\n:0\r\n");
        client_check(k, "MULTI", "+OK\r\n");
        client_check(k, "EXEC", "*0\r\n");
    }
    cluster_deinit(&c);
}

TEST(a_command_rejected_while_queuing_aborts_the_transaction)
{
    struct cluster c;
    cluster_init(&c, 1, 4, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "SET {t}a 1", "+OK\r\n");
    for (int i = 0; i < 4; i++) {
        static const char *const wrong[] = {"NOSUCH x", "GET", "DELMATCH *", "SAVE"};
        struct buf reply = {0};
        client_check(k, "MULTI", "+OK\r\n");
        client_check(k, "INCR {t}a", QUEUED);
        client_sendf(k, "%s", wrong[i]);
        assert_int_equal(client_reply(k, &reply).data[0], '-');
        client_check(k, "EXEC", "-EXECABORT Transaction discarded because of previous errors.\r\n");
        buf_deinit(&reply);
    }
    client_check(k, "GET {t}a", "$1\r\n1\r\n");
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "MULTI", "-ERR MULTI calls can not be nested\r\n");
    client_check(k, "WATCH {t}a", "-ERR WATCH inside MULTI is not allowed\r\n");
    client_check(k, "INCR {t}a", QUEUED);
    client_check(k, "DISCARD", "+OK\r\n");
    client_check(k, "EXEC", "-ERR EXEC without MULTI\r\n");
    client_check(k, "DISCARD", "-ERR DISCARD without MULTI\r\n");
    client_check(k, "GET {t}a", "$1\r\n1\r\n");
    cluster_deinit(&c);
}

/* Every write to a watched key between WATCH and EXEC aborts the transaction, and no other command
 * does. */
TEST(a_write_to_a_watched_key_aborts_the_transaction)
{
    static const struct {
        const char *meanwhile, *reply;
        bool aborts;
    } cases[] = {
        {"SET {t}a 2", "+OK\r\n", true},
        {"SET {t}b 2", "+OK\r\n", false},
        {"SETNX {t}a 2", ":0\r\n", false}, /* wrote nothing */
        {"DEL {t}a", ":1\r\n", true},
        {"SET {t}a 1", "+OK\r\n", true}, /* setting the same value is a write */
        {"HSET {t}h f 2", ":0\r\n", true},
        {"EXPIREAT {t}h 4102444800", ":1\r\n", true}, /* setting the same expiry is a write */
        {"GETEX {t}a PERSIST", "$1\r\n1\r\n", false},
        {"FLUSHALL", "+OK\r\n", true},
        {"SET {t}new 1", "+OK\r\n", true},
    };
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct buf reply = {0};
        client_sendf(other, "DEL {t}a {t}h {t}new");
        (void)client_reply(other, &reply);
        client_check(other, "SET {t}a 1", "+OK\r\n");
        client_check(other, "HSET {t}h f 1", ":1\r\n");
        client_check(other, "EXPIREAT {t}h 4102444800", ":1\r\n");
        client_check(k, "WATCH {t}a {t}h", "+OK\r\n");
        client_check(k, "WATCH {t}new", "+OK\r\n");
        client_check(other, cases[i].meanwhile, cases[i].reply);
        client_check(k, "MULTI", "+OK\r\n");
        client_check(k, "SET {t}a 9", QUEUED);
        client_check(k, "EXEC", cases[i].aborts ? "*-1\r\n" : "*1\r\n+OK\r\n");
        client_check(k, "MULTI", "+OK\r\n"); /* EXEC has cleared the watches */
        client_check(k, "EXEC", "*0\r\n");
        buf_deinit(&reply);
    }
    client_check(k, "WATCH {t}a", "+OK\r\n");
    client_check(other, "MULTI", "+OK\r\n");
    client_check(other, "SET {t}a 2", QUEUED);
    client_check(other, "EXEC", "*1\r\n+OK\r\n");
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "EXEC", "*-1\r\n");
    client_check(k, "WATCH {t}a", "+OK\r\n");
    client_check(other, "SET {t}a 3", "+OK\r\n");
    client_check(k, "UNWATCH", "+OK\r\n");
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "GET {t}a", QUEUED);
    client_check(k, "EXEC", "*1\r\n$1\r\n3\r\n");
    cluster_deinit(&c);
}

TEST(a_watched_key_aborts_the_transaction_only_if_it_expires_after_watch)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "SET {t}a 1 PX 500", "+OK\r\n");
    client_check(k, "WATCH {t}a", "+OK\r\n");
    cluster_run(&c, 1000);
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "SET {t}b 1", QUEUED);
    client_check(k, "EXEC", "*-1\r\n");
    client_check(k, "WATCH {t}a", "+OK\r\n");
    cluster_run(&c, 1000);
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "SET {t}b 1", QUEUED);
    client_check(k, "EXEC", "*1\r\n+OK\r\n");
    cluster_deinit(&c);
}

/* The pattern of acquiring an expired lock. A read of an expired key deletes it, but that deletion
 * does not count as a write. */
TEST(deleting_a_key_that_expired_before_watch_is_not_a_write)
{
    static const char *const reads[] = {"EXISTS {t}l", "GET {t}l", "MGET {t}l {t}m", "TTL {t}l"};
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 16; i++) {
        struct buf reply = {0};
        client_check(k, "SET {t}l old PX 20", "+OK\r\n");
        cluster_run(&c, 25 + 8 * (uint64_t)i); /* sometimes active expiry deletes it first */
        client_check(k, "WATCH {t}l", "+OK\r\n");
        client_sendf(k, "%s", reads[i % 4]);
        (void)client_reply(k, &reply);
        client_check(k, "MULTI", "+OK\r\n");
        client_check(k, "SET {t}l mine", QUEUED);
        client_check(k, "EXEC", "*1\r\n+OK\r\n");
        buf_deinit(&reply);
    }
    cluster_deinit(&c);
}

TEST(a_transaction_that_only_reads_a_watched_key_does_not_abort_the_watcher)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    client_check(k, "WATCH {t}a", "+OK\r\n");
    client_check(other, "MULTI", "+OK\r\n");
    client_check(other, "GET {t}a", QUEUED);
    client_check(other, "SET {t}b 1", QUEUED);
    client_check(other, "EXEC", "*2\r\n$-1\r\n+OK\r\n");
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "SET {t}a 1", QUEUED);
    client_check(k, "EXEC", "*1\r\n+OK\r\n");
    cluster_deinit(&c);
}

/* A new leader does not know the watches, so EXEC returns nil and the client retries. A transaction
 * without WATCH is unaffected. */
TEST(a_leader_change_aborts_only_transactions_with_watched_keys)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, cluster_other(&c, 0)),
                  *other = client_open(&c, cluster_other(&c, 0));
    client_check(k, "SET {t}a 1", "+OK\r\n");
    client_check(k, "WATCH {t}a", "+OK\r\n");
    client_check(other, "MULTI", "+OK\r\n");
    client_check(other, "INCR {t}a", QUEUED);
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "INCR {t}a", QUEUED);
    cluster_resign(&c, cluster_leader(&c, 0));
    cluster_settle(&c);
    client_check(client_open(&c, 0), "WATCH {t}a", "+OK\r\n");
    client_check(k, "EXEC", "*-1\r\n");
    client_check(other, "EXEC", "*1\r\n:2\r\n");
    cluster_deinit(&c);
}

TEST(the_watched_keys_of_a_connection_are_bounded)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    struct buf reply = {0}, line = {0};
    buf_append(&line, "WATCH ", 6);
    memset(buf_reserve(&line, 40000), 'k', 40000);
    line.size += 40000;
    buf_append(&line, "\r\n", 2);
    for (int i = 0; i < 104; i++) { /* 4 MiB */
        client_send(k, buf_bytes(&line));
        client_expect(k, "+OK\r\n");
    }
    client_send(k, buf_bytes(&line));
    assert_memory_equal(client_reply(k, &reply).data, "-ERR a connection can watch at most 4 MiB",
                        41);
    client_check(k, "UNWATCH", "+OK\r\n");
    client_send(k, buf_bytes(&line));
    client_expect(k, "+OK\r\n");
    buf_deinit(&line);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(writes_to_other_keys_abort_no_transaction)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 0);
    for (int i = 0; i < 1000; i++) client_sendf(k, "WATCH mine:%d", i), client_expect(k, "+OK\r\n");
    client_check(other, "SCRIPT FLUSH\r\nFLUSHALL",
                 "+OK\r\n+OK\r\n"); /* none of the watched keys existed */
    for (int i = 0; i < 2000; i++) client_sendf(other, "SET other:%d 1", i);
    for (int i = 0; i < 2000; i++) client_expect(other, "+OK\r\n");
    client_check(k, "MULTI\r\nINCR mine:0\r\nEXEC", "+OK\r\n" QUEUED "*1\r\n:1\r\n");

    /* The key is written and then watched by another client. The new watch must not hide the
     * write. */
    client_check(k, "WATCH mine:0", "+OK\r\n");
    client_check(other, "INCR mine:0\r\nWATCH mine:0", ":2\r\n+OK\r\n");
    client_check(k, "MULTI\r\nINCR mine:0\r\nEXEC", "+OK\r\n" QUEUED "*-1\r\n");
    cluster_deinit(&c);
}

TEST(abandoned_watches_take_bounded_memory)
{
    struct watch w = {0};
    uint64_t version = watch_begin(&w, 0, BYTES("first"));
    for (uint32_t i = 0; i < 3 * WATCH_KEYS; i++) {
        if (i == WATCH_KEYS) assert_int_equal(watch_version(&w, 0, BYTES("first")), version);
        (void)watch_begin(&w, 0, bytes_of(&i, sizeof i));
    }
    assert_true(w.young.count + w.old.count <= 2 * WATCH_KEYS);
    assert_int_not_equal(watch_begin(&w, 0, BYTES("first")), version);
    watch_clear(&w);
}

TEST_MAIN

/* The two keys have the same XXH3 hash if the database is the seed. */
TEST(a_write_of_a_similar_key_in_another_database_does_not_fail_exec)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 0);
    client_check(k, "WATCH 100", "+OK\r\n");
    client_check(other, "SELECT 1", "+OK\r\n");
    client_check(other, "SET 107 x", "+OK\r\n");
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "INCR 100", "+QUEUED\r\n");
    client_check(k, "EXEC", "*1\r\n:1\r\n");
    cluster_deinit(&c);
}
