/* Cluster-wide settings: CONFIG SET, GET, RESET and REWRITE on simulated clusters. */
#include "cluster.h"
#include "node/core/setting_table.h"
#include "node/core/settings.h"
#include "ring/parameters.h"

#include <stdio.h>

#define OK "+OK\r\n"

static void expect_setting(struct client *k, const char *name, const char *value)
{
    char reply[256];
    snprintf(reply, sizeof reply, "*2\r\n$%zu\r\n%s\r\n$%zu\r\n%s\r\n", strlen(name), name,
             strlen(value), value);
    client_sendf(k, "CONFIG GET %s", name);
    client_expect(k, reply);
}

static void expect_at(struct cluster *c, uint32_t node, const char *name, const char *value)
{
    struct client *k = client_open(c, node);
    expect_setting(k, name, value);
    client_close(k);
}

static void expect_error(struct client *k, const char *line, const char *part)
{
    struct buf reply = {0};
    client_sendf(k, "%s", line);
    struct bytes got = client_reply(k, &reply);
    if (got.data[0] != '-' || !memmem(got.data, got.size, part, strlen(part)))
        fail_msg("%s: %.*s", line, (int)got.size, got.data);
    buf_deinit(&reply);
}

TEST(every_default_is_valid_and_every_name_finds_its_own_row)
{
    const struct setting *s;
    for (size_t i = 0; (s = setting_at(i)); i++) {
        struct setting_key key;
        struct buf list = {0};
        struct bytes shown;
        assert_true(!s->alias || (setting_find(bytes_str(s->alias), &key) && key.row == s));
        assert_true(setting_find(bytes_str(s->name), &key) && key.row == s);
        assert_true(strlen(s->name) + sizeof "-db63" <= SETTING_NAME_SIZE);
        assert_true(setting_append(&key, bytes_str(s->initial), &list, NULL));
        assert_true(parameters_find(buf_bytes(&list), bytes_str(s->name), &shown));
        assert_true(bytes_equal(shown, bytes_str(s->initial)));
        buf_deinit(&list);
    }
}

TEST(sizes_have_the_units_of_redis)
{
    static const struct {
        const char *text;
        int64_t bytes; /* -1: refused */
    } cases[] = {{"7", 7},
                 {"2k", 2000},
                 {"2KB", 2048},
                 {"3M", 3000000},
                 {"1gb", 1 << 30},
                 {"1g", 1000000000},
                 {"k", -1},
                 {"-1", -1},
                 {"1kbk", -1},
                 {"", -1},
                 {"9223372036854775807g", -1}};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        int64_t bytes;
        if (!setting_parse(&(struct setting){"x", SETTING_SIZE}, bytes_str(cases[i].text), &bytes,
                           NULL))
            bytes = -1;
        assert_int_equal(bytes, cases[i].bytes);
    }
}

TEST(a_duration_is_converted_to_the_unit_of_its_setting)
{
    static const struct {
        const char *name, *text;
        int64_t number; /* -2: refused */
    } cases[] = {{"backup-full-interval-seconds", "24h", 86400},
                 {"backup-retention-seconds", "30d", 2592000},
                 {"deleted-data-max-age-seconds", "1.5h", 5400},
                 {"backup-point-interval-ms", "10s", 10000},
                 {"backup-point-interval-ms", "24h", -2},
                 {"begin-timeout-max", "1m", 60000},
                 {"lua-time-limit", "250ms", 250},
                 {"slowlog-log-slower-than", "5ms", 5000},
                 {"slowlog-log-slower-than", "-1", -1},
                 {"slowlog-log-slower-than", "106751991167d", -2},
                 {"lfu-decay-time", "2h", 120},
                 {"lfu-decay-time", "90s", -2},
                 {"timeout", "300", 300},
                 {"timeout", "500ms", -2},
                 {"timeout", "", -2},
                 {"maxclients", "10m", -2}};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct setting_key key;
        int64_t number;
        assert_true(setting_find(bytes_str(cases[i].name), &key));
        if (!setting_parse(key.row, bytes_str(cases[i].text), &number, NULL)) number = -2;
        assert_int_equal(number, cases[i].number);
    }
}

TEST(a_setting_reaches_nodes_that_are_up_or_down_or_join_later_and_survives_restarts)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    cluster_run(&c, 1500);
    cluster_kill(&c, 2);
    cluster_settle(&c);
    client_check(client_open(&c, 0), "CONFIG SET TIMEOUT 70 hash-max-ziplist-value 1kb", OK);
    expect_at(&c, 1, "timeout", "70");
    cluster_start(&c, 2);
    cluster_join_witness(&c, 3, 0); /* a witness has only its saved copy of the map */
    cluster_run(&c, 3000);
    for (uint32_t i = 0; i < 4; i++) cluster_kill(&c, i);
    for (uint32_t i = 0; i < 4; i++) { /* one node alone has no peer to learn from */
        cluster_start(&c, i);
        expect_at(&c, i, "timeout", "70");
        expect_at(&c, i, "hash-max-listpack-value", "1024");
        cluster_kill(&c, i);
    }
    cluster_deinit(&c);
}

TEST(a_setting_takes_effect_at_another_node)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *idle = client_open(&c, 2), *k = client_open(&c, 1);
    client_check(client_open(&c, 0), "CONFIG SET begin-timeout-max 50 timeout 2", OK);
    expect_error(k, "BEGIN TIMEOUT 51", "from 1 to 50 ms");
    cluster_run(&c, 4000);
    assert_null(idle->conn);
    cluster_deinit(&c);
}

TEST(the_cluster_overrides_a_startup_value_until_the_setting_is_reset)
{
    struct cluster c;
    struct buf startup = {0};
    parameters_append(&startup, BYTES("timeout"), BYTES("500"));
    cluster_prepare(&c, 2, 1, 2);
    c.member[1].config.startup_settings = buf_bytes(&startup);
    cluster_start(&c, 0), cluster_start(&c, 1);
    cluster_settle(&c);
    struct client *k = client_open(&c, 0);
    expect_at(&c, 1, "timeout", "500");
    client_check(k, "CONFIG SET timeout 0 hz 20", OK);
    expect_at(&c, 1, "timeout", "0");
    expect_error(k, "CONFIG RESET hz port", "'port' is not among");
    client_check(k, "CONFIG RESET timeout", OK);
    expect_at(&c, 1, "timeout", "500");
    expect_at(&c, 1, "hz", "20");
    expect_setting(k, "timeout", "0");
    cluster_deinit(&c);
    buf_deinit(&startup);
}

/* Restarts a single node with these values in its file. nullptr omits a line. */
static void restart_with_limit(struct cluster *c, struct buf *file, const char *limit,
                               const char *policy)
{
    if (c->member[0].node) cluster_kill(c, 0);
    buf_clear(file);
    if (limit) parameters_append(file, BYTES("maxmemory"), bytes_str(limit));
    if (policy) parameters_append(file, BYTES("maxmemory-policy"), bytes_str(policy));
    c->member[0].config.startup_settings = buf_bytes(file);
    cluster_start(c, 0);
    cluster_settle(c);
    cluster_run(c, 3000);
}

TEST(an_edited_limit_brings_the_policy_of_its_file)
{
    struct cluster c;
    SCOPED_BUF file = {};
    cluster_prepare(&c, 1, 1, 1);
    restart_with_limit(&c, &file, "5000000", "allkeys-lru");
    /* This is also the state after an upgrade. */
    client_check(client_open(&c, 0), "CONFIG RESET maxmemory maxmemory-policy", OK);
    restart_with_limit(&c, &file, "5000000", "allkeys-lru");
    expect_at(&c, 0, "maxmemory-policy", "noeviction");
    restart_with_limit(&c, &file, "6000000", "allkeys-lru");
    expect_at(&c, 0, "maxmemory", "6000000");
    expect_at(&c, 0, "maxmemory-policy", "allkeys-lru");
    cluster_deinit(&c);
}

TEST(a_value_from_config_set_outlasts_an_equal_line_of_a_file)
{
    struct cluster c;
    SCOPED_BUF file = {};
    cluster_prepare(&c, 1, 1, 1);
    restart_with_limit(&c, &file, "5000000", "allkeys-lru");
    client_check(client_open(&c, 0), "CONFIG SET maxmemory 5000000", OK);
    restart_with_limit(&c, &file, nullptr, nullptr);
    expect_at(&c, 0, "maxmemory", "5000000");
    expect_at(&c, 0, "maxmemory-policy", "noeviction");
    cluster_deinit(&c);
}

TEST(a_refused_argument_changes_nothing_and_accepted_ones_change_together)
{
    static const char *const wrong[][2] = {
        {"hz many", "parsed into an integer"},
        {"acllog-max-len -1", "between 0 and 10000"},
        {"lua-time-limit 5 busy-reply-threshold 6", "duplicate"},
        {"appendfsync everysec", "durable before its reply"},
        {"appendonly no", "immutable"},
        {"maxmemory-policy-db16 noeviction", "no such database"},
        {"timeout-db1 5", "Unknown option"},
        {"node-memory 1gb", "separate command"},
    };
    struct cluster c;
    char line[128];
    cluster_init(&c, 2, 1, 2);
    struct client *k = client_open(&c, 0);
    for (size_t i = 0; i < sizeof wrong / sizeof *wrong; i++) {
        snprintf(line, sizeof line, "CONFIG SET timeout 80 requirepass x %s", wrong[i][0]);
        expect_error(k, line, wrong[i][1]);
        expect_at(&c, 0, "timeout", "0");
    }
    expect_setting(k, "node-memory", "0");
    client_check(k, "CONFIG SET timeout 80 requirepass x notify-keyspace-events EK appendonly yes",
                 OK);
    k = client_open(&c, 1);
    expect_error(k, "PING", "NOAUTH");
    client_check(k, "AUTH x", OK);
    expect_setting(k, "timeout", "80");
    expect_setting(k, "notify-keyspace-events", "KE");
    cluster_deinit(&c);
}

TEST(a_database_has_a_value_of_its_own_only_while_it_is_set)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 0);
    struct client *k = client_open(&c, 0);
    client_check(k, "CONFIG SET maxmemory-policy-DB3 noeviction", OK);
    expect_setting(k, "maxmemory-policy-db3", "noeviction");
    client_check(k, "CONFIG RESET maxmemory-policy-db3", OK);
    client_check(k, "CONFIG GET maxmemory-policy-db*", "*0\r\n");
    cluster_deinit(&c);
}

TEST(rewrite_succeeds_unless_a_change_would_be_lost)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 0);
    struct client *k = client_open(&c, 0);
    client_check(k, "CONFIG SET timeout 90\r\nCONFIG REWRITE", OK OK);
    client_check(k, "CONFIG SET snapshot-rate 1mb", OK);
    expect_error(k, "CONFIG REWRITE", "for this node only");
    cluster_deinit(&c);
}

TEST(a_new_cluster_serves_no_command_before_the_limit_of_its_files)
{
    for (uint32_t nodes = 1; nodes <= 3; nodes += 2) {
        struct cluster c;
        SCOPED_BUF file = {};
        struct client *reader[3], *writer[3];
        parameters_append(&file, BYTES("maxmemory"), BYTES("5000000"));
        cluster_prepare(&c, nodes, 4, nodes);
        for (uint32_t i = 0; i < nodes; i++) {
            c.member[i].config.startup_settings = buf_bytes(&file);
            cluster_start(&c, i);
        }
        cluster_form(&c);
        for (uint32_t i = 0; i < nodes; i++) {
            while (!c.member[i].node->group_count)
                world_run(c.w, world_now(c.w) + 10 * MICROSECOND, nullptr);
            client_sendf(writer[i] = client_open(&c, i), "SET a 1");
            client_sendf(reader[i] = client_open(&c, i), "CONFIG GET maxmemory");
        }
        client_expect(writer[0], OK);
        for (uint32_t i = 0; i < nodes; i++)
            assert_true(c.member[i].node->cluster.settings->cluster.size);
        for (uint32_t i = 0; i < nodes; i++)
            client_expect(reader[i], "*2\r\n$9\r\nmaxmemory\r\n$7\r\n5000000\r\n");
        cluster_deinit(&c);
    }
}

TEST(an_edited_limit_does_not_keep_a_node_without_group_0_from_answering)
{
    struct cluster c;
    SCOPED_BUF file = {};
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 2000);
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&c, i);
    parameters_append(&file, BYTES("maxmemory"), BYTES("5000000"));
    c.member[0].config.startup_settings = buf_bytes(&file);
    cluster_start(&c, 0);
    cluster_run(&c, 10);
    client_check(client_open(&c, 0), "CONFIG GET maxmemory",
                 "*2\r\n$9\r\nmaxmemory\r\n$1\r\n0\r\n");
    cluster_deinit(&c);
}
