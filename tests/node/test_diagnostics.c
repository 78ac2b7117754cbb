/* HOTKEYS, COMMANDLOG and the counters of INFO. With two groups, key b is in the first and key a in
 * the second. */
#include "cluster.h"

/* From node/frontend/frontend.h, whose struct client clashes with that of the harness. */
void metrics_put(struct node *n, struct buf *out);

#define OK  "+OK\r\n"
#define NIL "$-1\r\n"

/* Sends `line` and returns true if the reply contains `text`. */
static bool reply_has(struct client *k, const char *line, const char *text)
{
    struct buf storage = {0};
    client_sendf(k, "%s", line);
    struct bytes r = client_reply(k, &storage);
    bool found = memmem(r.data, r.size, text, strlen(text));
    buf_deinit(&storage);
    return found;
}

TEST(hotkeys_adds_up_the_work_of_all_nodes)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    struct client *k[] = {client_open(&c, 0), client_open(&c, 1), client_open(&c, 2)};
    client_check(k[0], "HOTKEYS GET\r\nHOTKEYS STOP", NIL NIL);
    client_check(k[0], "HOTKEYS START METRICS 2 CPU NET COUNT 2", OK);
    assert_true(reply_has(k[1], "HOTKEYS START METRICS 1 NET", "already in progress"));
    assert_true(reply_has(k[1], "HOTKEYS RESET", "stop tracking first"));
    for (int i = 0; i < 3; i++) {
        client_check(k[i], "GET a", NIL);       /* 20 + 5 bytes */
        client_check(k[i], "MSET a 1 b 1", OK); /* 42 + 5 bytes, divided by two */
        client_check(k[i], "DEL a", ":1\r\n");  /* 20 + 4 bytes */
    }
    client_check(k[1], "GET c", NIL);
    client_check(k[2], "HOTKEYS STOP\r\nGET a", OK NIL);
    for (int i = 0; i < 3; i++) {
        assert_true(reply_has(k[i], "HOTKEYS GET", "tracking-active\r\n:0\r\n"));
        assert_true(reply_has(k[i], "HOTKEYS GET", "total-net-bytes\r\n:313\r\n"));
        assert_true(reply_has(k[i], "HOTKEYS GET", "by-cpu-time-us\r\n*4\r\n"));
        assert_true(reply_has(k[i], "HOTKEYS GET",
                              "by-net-bytes\r\n*4\r\n$1\r\na\r\n:216\r\n$1\r\nb\r\n:69\r\n"));
    }
    client_check(k[1], "HOTKEYS RESET", OK);
    client_check(k[0], "HOTKEYS GET", NIL);
    cluster_deinit(&c);
}

TEST(a_hot_key_is_found_among_more_keys_than_counters)
{
    struct cluster c;
    cluster_init(&c, 1, 2, 0);
    struct client *k = client_open(&c, 0);
    client_check(k, "HOTKEYS START METRICS 1 NET COUNT 1", OK);
    for (int i = 0; i < 2000; i++)
        client_sendf(k, "GET key:%d", i > 1000 && i % 50 == 0 ? 7777 : i);
    for (int i = 0; i < 2000; i++) client_expect(k, NIL);
    assert_true(reply_has(k, "HOTKEYS GET", "by-net-bytes\r\n*2\r\n$8\r\nkey:7777\r\n:608\r\n"));
    cluster_deinit(&c);
}

TEST(a_session_covers_its_slots_and_ends_after_its_duration)
{
    struct cluster c;
    cluster_init(&c, 1, 2, 0);
    struct client *k = client_open(&c, 0);
    assert_true(reply_has(k, "HOTKEYS START METRICS 1 NET SLOTS 1 0", "non-cluster mode"));
    client_check(k, "CONFIG SET cluster-enabled yes", OK);
    client_check(k, "HOTKEYS START METRICS 1 NET DURATION 2 SLOTS 3 3300 1 2",
                 OK); /* b is in 3300 */
    client_check(k, "GET a\r\nMULTI\r\nGET b\r\nEXEC", NIL OK QUEUED "*1\r\n" NIL);
    cluster_run(&c, 3000);
    client_check(k, "GET b\r\nHOTKEYS STOP", NIL NIL);
    assert_true(reply_has(k, "HOTKEYS GET", "slots\r\n*2\r\n*2\r\n:1\r\n:2\r\n*1\r\n:3300\r\n"));
    assert_true(reply_has(k, "HOTKEYS GET", "net-bytes-all-commands-all-slots\r\n:54\r\n"));
    assert_true(reply_has(k, "HOTKEYS GET", "by-net-bytes\r\n*2\r\n$1\r\nb\r\n:29\r\n"));
    assert_false(reply_has(k, "HOTKEYS GET", "by-cpu-time-us"));
    cluster_deinit(&c);
}

TEST(commandlog_keeps_large_requests_and_replies_without_passwords)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    client_check(client_open(&c, 0),
                 "CONFIG SET commandlog-request-larger-than 40 commandlog-reply-larger-than 37 "
                 "commandlog-large-request-max-len 2 slowlog-log-slower-than -1",
                 OK);
    for (uint32_t node = 0; node < 3; node++) {
        struct client *k = client_open(&c, node);
        client_check(k, "COMMANDLOG RESET large-request", OK);
        client_check(k, "SET a 0123456789012345678901234567890", OK); /* 39 bytes */
        client_check(k, "COMMANDLOG LEN large-request", ":0\r\n");
        client_check(k, "SET b 01234567890123456789012345678901", OK);
        assert_true(reply_has(k, "GET a", "$31"));
        assert_true(
            reply_has(k, "COMMANDLOG GET -1 LARGE-REPLY", ":38\r\n*2\r\n$3\r\nGET\r\n$1\r\na"));
        assert_true(
            reply_has(k, "COMMANDLOG GET 1 large-request", ":40\r\n*3\r\n$3\r\nSET\r\n$1\r\nb"));
        for (int i = 0; i < 2; i++)
            assert_true(reply_has(k, "AUTH nobody a-password-that-is-long-enough-to-be-logged",
                                  "-WRONGPASS"));
        client_check(k, "COMMANDLOG LEN large-request", ":2\r\n");
        assert_true(reply_has(k, "COMMANDLOG GET 9 large-request", "(redacted)"));
        assert_false(reply_has(k, "COMMANDLOG GET 9 large-request", "password"));
    }
    cluster_deinit(&c);
}

TEST(slowlog_is_the_slow_commandlog_and_both_tools_need_all_keys)
{
    struct cluster c;
    cluster_init(&c, 1, 2, 0);
    struct client *k = client_open(&c, 0);
    client_check(k, "ACL SETUSER u on nopass ~a +@all", OK);
    client_check(k, "CONFIG SET commandlog-execution-slower-than 0", OK);
    client_check(k, "SLOWLOG RESET", OK);
    client_check(k, "COMMANDLOG LEN slow", ":1\r\n");
    assert_true(reply_has(k, "COMMANDLOG LEN fast", "type should be one of"));
    client_check(k, "AUTH u x", OK);
    assert_true(reply_has(k, "COMMANDLOG GET 1 slow", "-NOPERM"));
    assert_true(reply_has(k, "HOTKEYS GET", "-NOPERM"));
    cluster_deinit(&c);
}

TEST(a_burst_of_one_command_leaves_the_others_in_the_slow_log)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 0);
    struct client *k = client_open(&c, 0);
    client_check(k, "CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 8", OK);
    client_check(k, "SLOWLOG RESET", OK);
    client_check(k, "STRLEN rare", ":0\r\n");
    for (int i = 0; i < 300; i++) client_sendf(k, "GET key:%d\r\nSET other:%d 1", i, i);
    for (int i = 0; i < 300; i++) client_expect(k, NIL OK);
    assert_true(reply_has(k, "SLOWLOG GET 1", "other:299"));
    assert_true(reply_has(k, "SLOWLOG GET 3", "key:299"));
    assert_true(reply_has(k, "SLOWLOG GET 8", "STRLEN\r\n$4\r\nrare"));
    client_check(k, "SLOWLOG LEN", ":8\r\n");
    assert_true(reply_has(k, "SYNOD GATHER SLOW", "get\r\n$5\r\ncount\r\n:300\r\n"));
    client_check(k, "SLOWLOG RESET", OK);
    assert_false(reply_has(k, "SYNOD GATHER SLOW", "strlen"));
    cluster_deinit(&c);
}

/* The simulator's computing times are the estimates of the view. */
TEST(the_slow_log_has_the_computing_time_of_a_remote_leader)
{
    static const char idle[] = "lcs\r\n$5\r\ncount\r\n:1\r\n$10\r\ncompute-us\r\n:0\r\n";
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, cluster_other(&c, 0));
    client_check(k, "CONFIG SET slowlog-log-slower-than 0", OK);
    client_check(k, "SETRANGE a 399 x", ":400\r\n");
    client_sendf(k, "SET b 1\r\nLCS a a LEN"); /* a read behind a write is forwarded */
    client_expect(k, OK ":400\r\n");
    assert_true(reply_has(k, "SYNOD GATHER SLOW", "lcs\r\n"));
    assert_false(reply_has(k, "SYNOD GATHER SLOW", idle));
    assert_true(reply_has(k, "SYNOD GATHER SLOW",
                          "set\r\n$5\r\ncount\r\n:1\r\n$10\r\ncompute-us\r\n:0\r\n"));
    cluster_deinit(&c);
}

TEST(resetstat_resets_info_but_neither_rates_nor_metrics)
{
    struct cluster c;
    SCOPED_BUF metrics = {0};
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 50; i++) client_check(k, "GET a", NIL);
    assert_true(reply_has(k, "GET", "-ERR") && reply_has(k, "SET b 1", OK));
    cluster_run(&c, 3000);

    client_check(k, "CONFIG RESETSTAT", OK);

    client_check(k, "GET a", NIL);
    assert_true(reply_has(k, "INFO", "\nkeyspace_misses:1\r"));
    assert_true(reply_has(k, "INFO", "\ntotal_error_replies:0\r"));
    assert_true(reply_has(k, "INFO all", "cmdstat_get:calls=1,"));
    assert_false(reply_has(k, "INFO all", "cmdstat_set") || reply_has(k, "INFO", "errorstat_"));
    assert_true(reply_has(k, "GET", "-ERR") && reply_has(k, "INFO", "errorstat_ERR:count=1\r"));
    for (int i = 0; i < 10; i++) {
        SCOPED_BUF storage = {0};
        cluster_run(&c, 300);
        client_sendf(k, "INFO stats");
        struct bytes info = client_reply(k, &storage);
        const char *rate = memmem(info.data, info.size, "ops_per_sec:", 12);
        assert_in_range(strtoull(rate + 12, NULL, 10), 0, 20);
    }
    metrics_put(c.member[0].node, &metrics);
    buf_u8(&metrics, 0);
    assert_non_null(strstr((char *)metrics.data, "\nredis_keyspace_misses_total 51\n"));
    assert_non_null(strstr((char *)metrics.data, "\nsynod_error_replies_total 2\n"));
    assert_non_null(strstr((char *)metrics.data, "\nredis_commands_total{cmd=\"set\"} 1\n"));
    cluster_deinit(&c);
}

/* Returns the lag of a node's replicas in the metrics of the leader of group 0. */
static uint64_t lag_of(struct cluster *c, uint32_t node)
{
    SCOPED_BUF metrics = {0};
    char name[64];
    int size = snprintf(name, sizeof name, "\nsynod_replica_lag_entries{node=\"%u\"} ", node + 1);
    metrics_put(c->member[cluster_leader(c, 0)].node, &metrics);
    buf_u8(&metrics, 0);
    const char *line = strstr((char *)metrics.data, name);
    assert_non_null(line);
    return strtoull(line + size, NULL, 10);
}

TEST(the_lag_of_a_replica_grows_while_its_node_is_down)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    uint32_t leader = cluster_leader(&c, 0), other = cluster_other(&c, 0);
    struct client *k = client_open(&c, leader);
    client_check(k, "SET a 1", OK);
    cluster_run(&c, 500);
    cluster_kill(&c, other);
    for (int i = 0; i < 50; i++) client_check(k, "SET a 1", OK);
    assert_in_range(lag_of(&c, other), 50, 60);
    assert_int_equal(lag_of(&c, 3 - leader - other), 0);
    cluster_start(&c, other);
    cluster_run(&c, 3000);
    assert_int_equal(lag_of(&c, other), 0);
    cluster_deinit(&c);
}

/* collectd and many scripts take the first place where a name occurs. */
TEST(no_earlier_line_of_info_contains_the_name_of_a_field)
{
    struct cluster c;
    SCOPED_BUF storage = {0};
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "SET a 1", OK);
    client_sendf(k, "INFO");
    struct bytes info = client_reply(k, &storage);
    for (const char *line = (const char *)info.data, *end = line + info.size;
         (line = memchr(line, '\n', (size_t)(end - line))) && ++line < end;) {
        char name[64];
        size_t size = strcspn(line, ":\r");
        if (line[size] != ':') continue;
        snprintf(name, sizeof name, "%.*s", (int)size, line);
        /* Redis repeats the first name, and lacks the others. */
        if (!strcmp(name, "module") || !strcmp(name, "wal_write_us") ||
            !strcmp(name, "leader_zone"))
            continue;
        if (memmem(info.data, info.size, name, size) != line) fail_msg("%s", name);
    }
    cluster_deinit(&c);
}

TEST(the_memory_of_the_system_is_reported_unless_used_memory_may_exceed_it)
{
    struct cluster c;
    cluster_prepare(&c, 1, 1, 1);
    c.member[0].config.system_memory_bytes = 1 << 30;
    cluster_start(&c, 0);
    cluster_settle(&c);
    struct client *k = client_open(&c, 0);
    assert_true(reply_has(k, "INFO memory", "\ntotal_system_memory:1073741824\r"));
    client_check(k, "CONFIG SET maxmemory 100mb", OK);
    assert_true(reply_has(k, "INFO memory", "\ntotal_system_memory:1073741824\r"));
    client_check(k, "CONFIG SET maxmemory 100gb", OK);
    assert_false(reply_has(k, "INFO memory", "total_system_memory"));
    cluster_deinit(&c);
}
