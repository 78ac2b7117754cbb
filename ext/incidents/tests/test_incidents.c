/* Tests of the incidents that applications cause, of the load by user, and of the connections that
 * are reserved for administrators. */
#include "cluster.h"
#include "redis/command/command.h"

#include <jansson.h>
#include <stdarg.h>
#include <stdio.h>

#define REJECTED "-ERR max number of clients reached\r\n"
#define RESERVED 16

struct fixture {
    struct cluster c;
    struct client *admin; /* on node 0 */
    struct buf reply;
};

/* Returns the reply as a string, which is valid until the next call. */
static const char *next_reply(struct fixture *f, struct client *k)
{
    struct bytes reply = client_reply(k, &f->reply);
    f->reply.size = reply.size;
    buf_u8(&f->reply, 0);
    return (const char *)f->reply.data;
}

__attribute__((format(printf, 3, 4))) static const char *call(struct fixture *f, struct client *k,
                                                              const char *format, ...)
{
    char line[4096];
    va_list args;
    va_start(args, format);
    vsnprintf(line, sizeof line, format, args);
    va_end(args);
    client_sendf(k, "%s", line);
    return next_reply(f, k);
}

static void expect_text(const char *text, const char *part)
{
    if (!strstr(text, part)) fail_msg("'%s' is missing in %s", part, text);
}

static void start(struct fixture *f, uint32_t nodes)
{
    f->reply = (struct buf){0};
    cluster_prepare(&f->c, nodes, 1, nodes);
    for (uint32_t i = 0; i < nodes; i++) {
        f->c.member[i].config.history_bytes = 256u << 10;
        cluster_start(&f->c, i);
    }
    cluster_settle(&f->c);
    f->admin = client_open(&f->c, 0);
    client_check(f->admin, "ACL SETUSER ann on >pw ~* &* +@all -@admin", "+OK\r\n");
    client_check(f->admin, "ACL SETUSER bob on >pw ~* &* +@all -@admin", "+OK\r\n");
}

static void finish(struct fixture *f)
{
    buf_deinit(&f->reply);
    cluster_deinit(&f->c);
}

static struct client *login(struct fixture *f, uint32_t node, const char *user, const char *name)
{
    struct client *k = client_open(&f->c, node);
    expect_text(call(f, k, "AUTH %s pw", user), "+OK");
    expect_text(call(f, k, "CLIENT SETNAME %s", name), "+OK");
    return k;
}

static const char *open_incidents(struct fixture *f)
{
    return call(f, f->admin, "SYNOD GATHER INCIDENTS");
}

/* Returns a new array with the incidents of applications in a node's history. */
static json_t *recorded(struct fixture *f, uint32_t node)
{
    if (!command_named("synod|history")) skip();
    const char *reply = call(f, f->admin, "SYNOD HISTORY FROM -86400000 NODE %u", node + 1);
    json_t *report = json_loads(strchr(reply, '{'), 0, NULL), *found = json_array();
    const json_t *periods = json_object_get(report, "periods");
    assert_non_null(periods);
    assert_null(strstr(reply, "secret"));
    for (size_t i = 0; i < json_array_size(periods); i++)
        if (json_object_get(json_array_get(periods, i), "client"))
            json_array_append(found, json_array_get(periods, i));
    json_decref(report);
    return found;
}

static const char *text_of(const json_t *object, const char *name)
{
    return json_string_value(json_object_get(object, name));
}

/* Expects that the node has recorded exactly one incident. */
static void expect_recorded(struct fixture *f, uint32_t node, const char *kind, const char *name,
                            const char *text)
{
    json_t *all = recorded(f, node), *first = json_array_get(all, 0);
    assert_int_equal(json_array_size(all), 1);
    assert_string_equal(text_of(first, "kind"), kind);
    assert_string_equal(text_of(json_object_get(first, "client"), "name"), name);
    expect_text(text_of(first, "text"), text);
    json_decref(all);
}

static void expect_nothing_recorded(struct fixture *f)
{
    for (uint32_t node = 0; node < f->c.nodes; node++) {
        json_t *all = recorded(f, node);
        if (json_array_size(all)) fail_msg("%s", text_of(json_array_get(all, 0), "text"));
        json_decref(all);
    }
}

/* Sends `count` commands in each of `seconds`. `format` may use the number of the command. */
static void repeat(struct fixture *f, struct client *k, int seconds, int count, const char *format)
{
    for (int s = 0; s < seconds; s++) {
        for (int i = 0; i < count; i++) client_sendf(k, format, s * count + i);
        cluster_run(&f->c, 1000);
        buf_clear(&k->got);
    }
}

/* ---- connections ---- */

static void fill_node(struct fixture *f, struct client *leaked[9])
{
    client_check(f->admin, "CONFIG SET maxclients 10", "+OK\r\n");
    for (int i = 0; i < 9; i++)
        leaked[i] = login(f, 0, i < 2 ? "bob" : "ann", i < 3 ? "a" : "leak");
}

TEST(at_maxclients_only_the_administrative_commands_of_an_administrator_are_served)
{
    struct fixture f;
    struct client *leaked[9];
    start(&f, 1);
    fill_node(&f, leaked);
    struct client *silent = client_open(&f.c, 0), *app = client_open(&f.c, 0);
    struct client *tenant = client_open(&f.c, 0), *ops = client_open(&f.c, 0);

    client_check(app, "GET a", REJECTED);
    client_check(tenant, "AUTH ann pw", "+OK\r\n");
    client_check(tenant, "SYNOD STATUS", REJECTED);
    expect_text(call(&f, ops, "SYNOD STATUS"), "\"cluster\"");
    cluster_run(&f.c, 4000);

    client_expect(silent, REJECTED);
    assert_true(!silent->conn && !app->conn && !tenant->conn);
    expect_text(call(&f, ops, "INFO stats"), "rejected_connections:3\r");
    expect_recorded(&f, 0, "connections", "leak", "rejected; one host, user and library hold 7");
    expect_text(call(&f, ops, "CLIENT KILL USER ann"), ":7");
    client_check(ops, "GET a", "$-1\r\n");
    finish(&f);
}

TEST(a_flood_of_connections_displaces_no_administrator_and_keeps_none_out)
{
    struct fixture f;
    struct client *leaked[9];
    start(&f, 1);
    fill_node(&f, leaked);
    struct client *early = client_open(&f.c, 0);
    expect_text(call(&f, early, "CLIENT LIST"), "name=leak");

    for (int i = 0; i < 5 * RESERVED; i++)
        client_check(client_open(&f.c, 0), "AUTH ann pw", "+OK\r\n");

    expect_text(call(&f, early, "INFO clients"), "connected_clients:26\r");
    expect_text(call(&f, client_open(&f.c, 0), "SYNOD INCIDENTS"), "*");
    finish(&f);
}

TEST(a_user_at_its_own_limit_is_an_incident_only_once_it_is_rejected)
{
    struct fixture f;
    start(&f, 1);
    client_check(f.admin, "ACL SETUSER ann maxclients=1", "+OK\r\n");
    (void)login(&f, 0, "ann", "pool");
    cluster_run(&f.c, 3000);
    expect_nothing_recorded(&f);

    expect_text(call(&f, client_open(&f.c, 0), "AUTH ann pw"), "-ERR max number");
    cluster_run(&f.c, 2000);

    expect_recorded(&f, 0, "connections", "pool", "at its limit of 1 connections");
    finish(&f);
}

/* ---- locks ---- */

TEST(the_holder_of_a_lock_is_on_record_after_a_crash_and_its_key_is_not)
{
    struct fixture f;
    start(&f, 3);
    uint32_t leader = cluster_leader(&f.c, 0), home = leader == 1 ? 2 : 1;
    struct client *holder = login(&f, home, "ann", "cron"), *victim = login(&f, 0, "bob", "web");
    struct client *local = client_open(&f.c, home);
    client_check(f.admin, "ACL SETUSER bob resetkeys ~secret:2 +synod|incidents", "+OK\r\n");
    client_check(holder, "BEGIN TIMEOUT 60000", "+OK\r\n");
    client_check(holder, "MSET secret:1 1 secret:3 1", "+OK\r\n");
    client_check(victim, "INCR secret:2", ":1\r\n");
    cluster_run(&f.c, 5000);
    expect_nothing_recorded(&f);

    client_sendf(client_open(&f.c, 0), "INCR secret:1");
    cluster_run(&f.c, 3000);

    expect_text(call(&f, local, "SYNOD INCIDENTS"), "secret:1");
    expect_text(call(&f, login(&f, home, "bob", "b"), "SYNOD INCIDENTS"), "cron");
    assert_null(strstr((const char *)f.reply.data, "secret"));
    expect_text(open_incidents(&f), "cron");
    assert_null(strstr((const char *)f.reply.data, "secret"));
    cluster_kill(&f.c, home), cluster_start(&f.c, home);
    cluster_run(&f.c, 5000);
    expect_recorded(&f, home, "lock-holder", "cron", "blocks at least 1 other command");
    finish(&f);
}

/* ---- maxmemory ---- */

static void write_kib_per_s(struct fixture *f, struct client *k, int seconds, const char *prefix)
{
    char format[1100];
    snprintf(format, sizeof format, "SET %s%%d %01000d", prefix, 0);
    repeat(f, k, seconds, 20, format);
}

TEST(a_database_that_fills_up_gets_a_forecast_and_then_names_its_writer)
{
    struct fixture f;
    start(&f, 1);
    client_check(f.admin, "CONFIG SET maxmemory 1mb", "+OK\r\n");
    struct client *importer = login(&f, 0, "ann", "import"), *victim = login(&f, 0, "bob", "web");

    write_kib_per_s(&f, importer, 25, "secret:a");
    expect_text(open_incidents(&f), "will reach it in about 2");
    write_kib_per_s(&f, importer, 30, "secret:b");
    write_kib_per_s(&f, victim, 90, "secret:c");

    expect_text(open_incidents(&f), "critical");
    expect_recorded(&f, 0, "maxmemory", "import", "writes fail with OOM");
    finish(&f);
}

TEST(a_cache_that_evicts_at_its_limit_is_no_incident)
{
    struct fixture f;
    start(&f, 1);
    client_check(f.admin, "CONFIG SET maxmemory 1mb maxmemory-policy allkeys-lru", "+OK\r\n");
    write_kib_per_s(&f, login(&f, 0, "ann", "cache"), 70, "a");
    expect_nothing_recorded(&f);
    finish(&f);
}

/* ---- commands ---- */

TEST(each_kind_of_harmful_command_names_its_client_and_ends_with_it, CI)
{
    static const struct {
        const char *kind, *text, *first, *format;
        int seconds, per_s;
    } cases[] = {
        {"hot-key", "(such as GET)", "PING", "GET secret", 16, 1500},
        {"keys-loop", "database 3", "SELECT 3", "KEYS secret*", 16, 1},
        {"slow-script", "(EVAL in", "PING", "EVAL \"for i=1,2e8 do end\" 1 secret", 1, 1},
        {"growing-queue", "a list", "PING", "LPUSH secret %d", 40, 50},
        {"growing-queue", "a list", "PING",
         "EVAL \"redis.call('rpush',KEYS[2],1)\" 2 secret:%d secret", 50, 100},
        {"growing-queue", "the lag", "XGROUP CREATE secret g 0 MKSTREAM", "XADD secret * f %d", 40,
         50},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct fixture f;
        start(&f, 3);
        uint32_t node = cluster_other(&f.c, 0);
        struct client *k = login(&f, node, "ann", "culprit");
        expect_text(call(&f, login(&f, node, "bob", "bystander"), "GET secret"), "$-1");
        expect_text(call(&f, k, "%s", cases[i].first), "+");

        repeat(&f, k, cases[i].seconds, cases[i].per_s, cases[i].format);
        cluster_run(&f.c, 7000);

        expect_text(open_incidents(&f), cases[i].kind);
        cluster_run(&f.c, 40000);
        assert_null(strstr(open_incidents(&f), "culprit"));
        expect_recorded(&f, node, cases[i].kind, "culprit", cases[i].text);
        finish(&f);
    }
}

TEST(ordinary_workloads_are_no_incident, CI)
{
    struct fixture f;
    start(&f, 1);
    struct client *k = login(&f, 0, "ann", "app");
    expect_text(call(&f, k, "XGROUP CREATE s g 0 MKSTREAM"), "+OK");

    repeat(&f, k, 12, 1500, "GET key:%d");
    repeat(&f, k, 35, 600, "LPUSH jobs %d\r\nRPOP jobs");
    repeat(&f, k, 35, 100, "XADD s * f %d\r\nXREADGROUP GROUP g c NOACK STREAMS s >");
    repeat(&f, k, 1, 3, "KEYS none*");
    repeat(&f, k, 1, 5000, "RPUSH batch %d");
    cluster_run(&f.c, 60000);

    expect_nothing_recorded(&f);
    finish(&f);
}

TEST(a_subscriber_that_does_not_read_is_named_before_it_is_disconnected)
{
    struct fixture f;
    char format[1100];
    start(&f, 1);
    struct client *reader = login(&f, 0, "ann", "reader"), *stuck = login(&f, 0, "ann", "stuck");
    expect_text(call(&f, reader, "SUBSCRIBE secret"), "subscribe");
    expect_text(call(&f, stuck, "SUBSCRIBE secret"), "subscribe");
    client_pause_reads(stuck, true);
    snprintf(format, sizeof format, "PUBLISH secret %01000d", 0);

    repeat(&f, login(&f, 0, "bob", "publisher"), 20, 300, format);

    assert_non_null(stuck->conn);
    expect_recorded(&f, 0, "slow-reader", "stuck", "does not read");
    finish(&f);
}

/* ---- tenants ---- */

TEST(a_tenant_can_neither_flood_the_history_nor_forge_or_hide_an_entry, CI)
{
    enum { EPISODES = 60 };
    struct fixture f;
    char name[400];
    start(&f, 1);
    snprintf(name, sizeof name, "'\"},`%0300d'", 0);
    struct client *hostile = login(&f, 0, "ann", name);
    for (int i = 0; i < EPISODES; i++) {
        repeat(&f, hostile, 15, 1, "KEYS *");
        cluster_run(&f.c, 25000);
    }

    repeat(&f, login(&f, 0, "bob", "other"), 15, 1, "KEYS *");

    json_t *all = recorded(&f, 0);
    json_int_t episodes = 0;
    size_t others = 0;
    assert_in_range(json_array_size(all), 10, 26);
    for (size_t i = 0; i < json_array_size(all); i++) {
        const char *stored = text_of(json_object_get(json_array_get(all, i), "client"), "name");
        episodes += json_integer_value(json_object_get(json_array_get(all, i), "episodes"));
        if (strcmp(stored, "other") == 0)
            others++;
        else
            assert_true(strlen(stored) == 63 && strncmp(stored, "?},?000", 7) == 0);
    }
    assert_int_equal(others, 1);
    assert_int_equal(episodes, EPISODES + 1);
    json_decref(all);
    finish(&f);
}

TEST(the_load_is_counted_by_user_and_only_administrators_see_it)
{
    static const char *const denied[] = {"GATHER USERS", "GATHER INCIDENTS", "INCIDENTS"};
    struct fixture f;
    start(&f, 1);
    struct client *ann = login(&f, 0, "ann", "a");

    repeat(&f, ann, 1, 98, "SET key:%d 1");

    const char *row = strstr(call(&f, f.admin, "SYNOD GATHER USERS"), "ann\r\n");
    assert_non_null(row);
    assert_true(bytes_glob(BYTES("ann??$11??connections??:1??$8??commands??:100??$10??compute-us??:"
                                 "[1-9]*"),
                           bytes_str(row), false));
    assert_true(atoll(strchr(strstr(row, "wait-us"), ':') + 1) > 0);
    for (size_t i = 0; i < sizeof denied / sizeof *denied; i++)
        expect_text(call(&f, ann, "SYNOD %s", denied[i]), "-NOPERM");
    finish(&f);
}
