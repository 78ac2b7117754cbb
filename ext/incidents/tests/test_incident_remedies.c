/* The remedies for incidents (remedy.h). The application keeps running after the remedy, unless the
 * remedy is to stop it. */
#include "remedy_application.h"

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

REMEDY(HOT_KEY, the_hot_key_of_a_client_is_divided, CI)
{
    spread_hot_key(r);
}

static void run_slow_script(struct remedy *r)
{
    assert_true(app.sent++ < 3);
    remedy_call(r, "EVAL \"for i=1,2e8 do end\" 1 k");
    cluster_run(r->c, 5000);
}

REMEDY(SLOW_SCRIPT, a_slow_script_is_divided, CI)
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

REMEDY(SLOW_READER, a_subscriber_reads_again, CI)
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

REMEDY(GROWING_QUEUE, a_list_that_is_meant_to_grow_is_declared_and_other_lists_are_still_watched,
       CI)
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
