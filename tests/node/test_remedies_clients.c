/* The remedies for findings that applications cause (remedy.h). The application keeps running after
 * the remedy, unless the remedy is to stop it. */
#include "remedy.h"

static struct application {
    struct client *client[3]; /* it uses those that are not NULL */
    const char *format;       /* of its command, which may use a counter twice */
    int per_s, sent;
} app;

static void run_application(struct remedy *r)
{
    for (int i = 0; i < app.per_s; i++, app.sent++)
        client_sendf(app.client[0], app.format, app.sent, app.sent);
    cluster_run(r->c, 1000);
    buf_clear(&app.client[0]->got);
}

static struct client *login(struct remedy *r)
{
    struct client *k = client_open(r->c, 0);
    client_check(k, "AUTH ann pw", "+OK\r\n");
    return k;
}

static void start(struct remedy *r, int per_s, const char *format)
{
    remedy_start(r, 1);
    remedy_call(r, "ACL SETUSER ann on >pw ~* &* +@all -@admin");
    app = (struct application){{login(r)}, format, per_s};
    r->load = run_application;
}

/* ---- incidents ---- */

REMEDY(CONNECTIONS, leaked_connections_are_closed)
{
    start(r, 0, "");
    remedy_call(r, "CONFIG SET maxclients 10");
    for (int i = 0; i < 8; i++) (void)login(r);
    remedy_await(r, 30);
    assert_non_null(strstr(r->text, "user=ann"));
    remedy_run(r, "CLIENT KILL USER", "ann");
}

static void reconnect(struct remedy *r)
{
    for (int i = 0; i < 200; i++) remedy_call(r, "PING"), cluster_run(r->c, 4);
}

REMEDY(RECONNECTS, an_application_keeps_its_connection)
{
    start(r, 200, "PING");
    r->load = reconnect;
    remedy_await(r, 20);
    remedy_follow(r, "connection pool");
    r->load = run_application;
}

REMEDY(LOCK_HOLDER, the_named_holder_of_a_lock_is_disconnected)
{
    char address[64];
    start(r, 1, "INCR k");
    remedy_call(r, "CONFIG SET begin-timeout-max 600000");
    client_sendf(login(r), "BEGIN TIMEOUT 600000\r\nSET k 1");
    remedy_await(r, 30);
    assert_int_equal(sscanf(strstr(r->text, "addr="), "addr=%63s", address), 1);
    remedy_run(r, "CLIENT KILL ADDR", address);
    assert_string_equal((const char *)r->reply.data, ":1\r\n");
}

REMEDY(MAXMEMORY, a_full_database_gets_an_eviction_policy)
{
    start(r, 20, "SET k%d %01000d");
    remedy_call(r, "CONFIG SET maxmemory 1mb");
    remedy_await(r, 70);
    remedy_follow(r, "choose an eviction policy");
    remedy_call(r, "CONFIG SET maxmemory-policy allkeys-lru");
}

static void spread_hot_key(struct remedy *r)
{
    start(r, 1500, "GET popular");
    remedy_await(r, 20);
    assert_non_null(strstr(r->text, "\"popular\""));
    remedy_follow(r, "Spread the data over several keys");
    app.format = "GET popular:%d";
}

REMEDY(HOT_KEY, the_hot_key_of_a_client_is_divided)
{
    spread_hot_key(r);
}

REMEDY(BUSIEST_KEY, the_busiest_key_of_a_leader_is_divided)
{
    spread_hot_key(r);
}

static void run_slow_script(struct remedy *r)
{
    assert_true(app.sent++ < 3);
    remedy_call(r, "EVAL \"for i=1,2e8 do end\" 1 k");
    cluster_run(r->c, 5000);
}

REMEDY(SLOW_SCRIPT, a_slow_script_is_divided)
{
    start(r, 0, "EVAL \"for i=1,1e5 do end\" 1 k");
    r->load = run_slow_script;
    remedy_await(r, 0);
    remedy_run(r, "SYNOD GATHER SLOW", NULL);
    remedy_follow(r, "divide its work into short calls");
    r->load = run_application, app.per_s = 20;
}

REMEDY(KEYS_LOOP, keys_is_forbidden)
{
    start(r, 1, "KEYS *");
    remedy_await(r, 30);
    remedy_follow(r, "ACL SETUSER NAME -keys");
    remedy_call(r, "ACL SETUSER ann -keys");
}

REMEDY(SLOW_READER, a_subscriber_reads_again)
{
    start(r, 200, "PUBLISH news %01000d");
    struct client *subscriber = login(r);
    client_sendf(subscriber, "SUBSCRIBE news");
    client_pause_reads(subscriber, true);
    remedy_await(r, 20);
    remedy_follow(r, "Make the client read");
    client_pause_reads(subscriber, false);
    remedy_await_clear(r);
    assert_non_null(subscriber->conn);
}

REMEDY(GROWING_QUEUE, a_queue_gets_a_consumer)
{
    start(r, 50, "LPUSH jobs %d");
    remedy_await(r, 30);
    remedy_follow(r, "add consumers");
    app.format = "LPUSH jobs %d\r\nRPOP jobs";
}

REMEDY(GROWING_QUEUE, a_list_that_is_meant_to_grow_is_declared_and_other_lists_are_still_watched)
{
    start(r, 50, "LPUSH log:1 %d");
    remedy_await(r, 30);
    remedy_run(r, "CONFIG SET growing-keys", "\"audit log:*\"");
    remedy_await_clear(r);
    app.format = "LPUSH log:1 %d\r\nLPUSH jobs %d";
    remedy_await(r, 30);
    assert_non_null(strstr(r->text, "\"jobs\""));
    remedy_follow(r, "LTRIM");
    app.format = "LPUSH log:1 %d\r\nLPUSH jobs %d\r\nLTRIM jobs 0 99";
}

/* ---- tokens ---- */

REMEDY(TOKEN_LIMIT, the_limit_on_tokens_is_raised)
{
    start(r, 10, "IDEMPOTENT t%d SET k v");
    remedy_call(r, "CONFIG SET token-max-bytes 10000 token-user-max-bytes 1gb");
    remedy_await(r, 30);
    remedy_run(r, "CONFIG SET token-max-bytes", "1gb");
}

REMEDY(TOKEN_USER_LIMIT, the_limit_on_the_tokens_of_a_user_is_raised)
{
    start(r, 10, "IDEMPOTENT t%d SET k v");
    remedy_call(r, "CONFIG SET token-user-max-bytes 10000");
    remedy_await(r, 30);
    remedy_run(r, "CONFIG SET token-user-max-bytes", "10mb");
}

/* ---- obstacles to a split ---- */

#define SLOW_CPU_NS 40000000

/* Sends pipelines without a pause. */
static void keep_busy(struct remedy *r)
{
    SCOPED_BUF reply = {0};
    for (uint64_t end = world_now(r->c->w) + SECOND; world_now(r->c->w) < end;) {
        for (int k = 0; k < 3 && app.client[k]; k++)
            for (int i = 0; i < 20; i++, app.sent++)
                client_sendf(app.client[k], app.format, app.sent, app.sent);
        for (int k = 0; k < 3 && app.client[k]; k++)
            for (int i = 0; i < 20; i++) (void)client_reply(app.client[k], &reply);
        cluster_run(r->c, 2);
    }
}

/* The first node has a slow CPU, and the application's connection. */
static void start_busy(struct remedy *r, uint32_t nodes, const char *format)
{
    cluster_init(r->c, nodes, 0, 0);
    cluster_run(r->c, 1000);
    cluster_disable_probation(r->c);
    remedy_call(r, "SYNOD SET layout-period-ms 500");
    remedy_call(r, "CONFIG SET ordered-pipelines no");
    assert_int_equal(cluster_leader(r->c, 0), 0);
    world_cpu(r->c->w, 0)->iteration_ns = SLOW_CPU_NS;
    app = (struct application){{client_open(r->c, 0)}, format};
    r->load = keep_busy;
}

static void expect_split(struct remedy *r)
{
    remedy_await_clear(r);
    assert_true(node_group_count(r->c->member[0].node) > 1);
}

static void spread_connections(struct remedy *r)
{
    for (uint32_t i = 0; i < 3; i++) app.client[i] = client_open(r->c, i);
}

REMEDY(SPLIT_KEYS, keys_get_the_suggested_tag)
{
    start_busy(r, 3, "MGET user:%d:cart user:%d:card");
    remedy_await(r, 10);
    assert_non_null(strstr(r->text, "would join them, as would `--colocate 'user:*:'` in a new"));
    remedy_follow(r, "the same {tag}");
    app.format = "MGET {user:%d}:cart {user:%d}:card";
    expect_split(r);
}

REMEDY(SPLIT_PIPELINES, pipelines_lose_their_order)
{
    start_busy(r, 3, "GET k:%d");
    remedy_call(r, "CONFIG SET ordered-pipelines yes");
    remedy_await(r, 10);
    assert_non_null(strstr(r->text, "but all such keys would then have one leader"));
    remedy_run(r, "CONFIG SET ordered-pipelines", NULL);
    expect_split(r);
}

REMEDY(SPLIT_HOT_SLOT, keys_get_more_tags)
{
    start_busy(r, 3, "GET {one}%d");
    remedy_await(r, 10);
    remedy_follow(r, "more keys or hash tags");
    app.format = "GET {%d}";
    expect_split(r);
}

REMEDY(SPLIT_NODES, a_busy_node_gets_two_more)
{
    start_busy(r, 1, "GET k%d");
    remedy_await(r, 10);
    remedy_follow(r, "Add nodes");
    cluster_join(r->c, 1, 0), cluster_join(r->c, 2, 0);
    cluster_run(r->c, 5000);
    spread_connections(r);
    expect_split(r);
}

REMEDY(SPLIT_CONNECTIONS, connections_move_away_from_a_busy_follower)
{
    start_busy(r, 3, "GET k%d");
    world_cpu(r->c->w, 0)->iteration_ns = world_cpu(r->c->w, 2)->iteration_ns;
    world_cpu(r->c->w, 1)->iteration_ns = SLOW_CPU_NS / 20;
    app.client[0] = client_open(r->c, 1);
    remedy_await(r, 10);
    remedy_follow(r, "Spread the clients' connections");
    app.client[0] = client_open(r->c, 0), app.client[1] = client_open(r->c, 2);
}

REMEDY(SPLIT_REVERTED, a_reverted_split_gets_another_attempt)
{
    start_busy(r, 3, "GET k%d");
    uint64_t normal_ns = world_cpu(r->c->w, 1)->iteration_ns;
    for (int s = 0; node_group_count(r->c->member[0].node) == 1; s++, keep_busy(r))
        assert_true(s < 100);
    for (uint32_t i = 1; i < 3; i++) world_cpu(r->c->w, i)->iteration_ns = SLOW_CPU_NS;
    for (int s = 0; !strstr(remedy_call(r, "SYNOD STATUS"), "\"goal\":1"); s++, keep_busy(r))
        assert_true(s < 100);
    for (uint32_t i = 1; i < 3; i++) world_cpu(r->c->w, i)->iteration_ns = normal_ns;
    remedy_await(r, 10);
    spread_connections(r);
    remedy_run(r, "synod set groups", NULL);
}
