/* The effect of a graceful node shutdown on its clients. */
#include "cluster.h"

static void stop_node(struct cluster *c, uint32_t node, struct client *busy)
{
    for (int ms = 0;; ms++) {
        assert_true(ms < 5000);
        world_enter(c->w, node);
        bool done = node_stop(c->member[node].node);
        world_leave(c->w, node);
        if (done) break;
        if (busy && busy->conn) client_sendf(busy, "INCR a");
        cluster_run(c, 1);
    }
    cluster_kill(c, node);
    cluster_run(c, 10);
}

static bool has(const struct client *k, const char *pattern)
{
    return bytes_glob(bytes_str(pattern), buf_bytes(&k->got), false);
}

static struct client *mover(struct cluster *c, const char *then)
{
    struct client *k = client_open(c, 0);
    client_sendf(k,
                 "HELLO 3\r\nCLIENT SETINFO LIB-NAME node-redis(app)\r\n"
                 "CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type external-ip\r\n%s",
                 then);
    cluster_run(c, 100);
    return k;
}

TEST(moving_is_pushed_only_to_clients_that_opted_in_and_have_no_session_state)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *moves = mover(&c, "PING"), *plain = client_open(&c, 0);
    struct client *stays[] = {mover(&c, "SELECT 1"),
                              mover(&c, "SUBSCRIBE c"),
                              mover(&c, "WATCH a"),
                              mover(&c, "MULTI"),
                              mover(&c, "BEGIN"),
                              mover(&c, "CLIENT SETINFO LIB-NAME redis-py"),
                              mover(&c, "CLIENT MAINT_NOTIFICATIONS OFF"),
                              plain};
    client_check(plain, "CLIENT MAINT_NOTIFICATIONS ON",
                 "-ERR CLIENT MAINT_NOTIFICATIONS needs RESP3");
    stop_node(&c, 0, NULL);
    assert_true(has(moves, "*>4\r\n$6\r\nMOVING\r\n:*\r\n:2\r\n$*:*"));
    for (size_t i = 0; i < sizeof stays / sizeof *stays; i++)
        assert_false(stays[i]->conn || has(stays[i], "*MOVING*"));
    cluster_deinit(&c);
}

static void stop_for(struct cluster *c, int ms)
{
    for (; ms; ms--, cluster_run(c, 1)) {
        world_enter(c->w, 0);
        assert_false(node_stop(c->member[0].node));
        world_leave(c->w, 0);
    }
}

TEST(a_connection_that_is_about_to_move_starts_no_transaction)
{
    static const char *const starts[] = {"BEGIN", "WATCH a"};
    for (size_t i = 0; i < sizeof starts / sizeof *starts; i++) {
        struct cluster c;
        cluster_init(&c, 3, 4, 3);
        cluster_run(&c, 2000);
        struct client *notified = mover(&c, "PING");
        stop_for(&c, 50);
        client_sendf(notified, "%s\r\nSET a 1\r\nECHO late", starts[i]);
        cluster_run(&c, 100);
        assert_true(has(notified, "*MOVING*"));
        assert_false(notified->conn || has(notified, "*late*") || has(notified, "*MOVING*+OK*"));
        client_check(client_open(&c, 1), "EXISTS a", ":0\r\n");
        cluster_deinit(&c);
    }
}

/* A client may therefore safely resend any command that got no reply. */
TEST(a_stopping_node_replies_to_every_command_that_it_executed)
{
    for (uint32_t node = 0; node < 3; node++) {
        struct cluster c;
        char next[32];
        cluster_init(&c, 3, 1, 3);
        struct client *k = client_open(&c, node), *waits = client_open(&c, node);
        client_sendf(waits, "BLPOP q 0");
        for (int i = 0; i < 20; i++) client_sendf(k, "INCR a"), cluster_run(&c, 1);
        stop_node(&c, node, k);
        int replied = 0;
        for (size_t i = 0; i < k->got.size; i++) replied += k->got.data[i] == ':';
        assert_false(replied < 15 || has(k, "*-*") || waits->conn || waits->got.size);
        assert_true(cluster_leader(&c, 0) < 3);
        snprintf(next, sizeof next, ":%d\r\n", replied + 1);
        client_check(client_open(&c, (node + 1) % 3), "INCR a", next);
        cluster_deinit(&c);
    }
}

/* A library resends a whole pipeline if a reply is missing. Here each one arrives in ten parts, and
 * the next one follows its last reply. */
TEST(a_stopping_node_runs_a_pipeline_whole_or_not_at_all)
{
    for (uint32_t phase = 0; phase < 12; phase++) {
        struct cluster c;
        uint32_t node = phase % 3, sent = 0, replied = 0;
        char next[32];
        cluster_init(&c, 3, 1, 3);
        struct client *k = client_open(&c, node);
        bool done = false;
        for (uint32_t ms = 0; !done; ms++, cluster_run(&c, 1)) {
            assert_true(ms < 5000);
            replied = 0;
            for (size_t i = 0; i < k->got.size; i++) replied += k->got.data[i] == ':';
            if (k->conn && ms % 5 == 0 && (sent % 20 || sent == replied))
                client_sendf(k, "INCR a\r\nINCR a"), sent += 2;
            if (ms < 100 + phase * 5) continue;
            world_enter(c.w, node);
            done = node_stop(c.member[node].node);
            world_leave(c.w, node);
        }
        cluster_kill(&c, node);
        assert_true(!k->conn && replied >= 40 && replied % 20 == 0);
        assert_true(cluster_leader(&c, 0) < 3);
        snprintf(next, sizeof next, ":%u\r\n", replied + 1);
        client_check(client_open(&c, (node + 1) % 3), "INCR a", next);
        cluster_deinit(&c);
    }
}

/* Celery pops a job on one connection and then records it on another. It drops the job if that
 * second connection, or its subscriber's, closes first. */
TEST(a_stopping_node_closes_a_consumer_before_the_other_connections_of_its_worker)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *pops = client_open(&c, 0), *records = client_open(&c, 0);
    client_sendf(pops, "BRPOP q 0");
    client_check(client_open(&c, 1), "LPUSH q job", ":1\r\n");
    for (int ms = 0, since_close = 0; since_close < 100; ms++, since_close += !pops->conn) {
        assert_true(ms < 5000);
        world_enter(c.w, 0);
        assert_false(node_stop(c.member[0].node));
        world_leave(c.w, 0);
        cluster_run(&c, 1);
    }
    assert_true(has(pops, "*job*") && records->conn);
    client_check(records, "SADD unacked job", ":1\r\n");
    stop_node(&c, 0, NULL);
    assert_null(records->conn);
    cluster_deinit(&c);
}

/* The successor is descheduled, so the hand-over times out. The stopping node campaigns again, and
 * slow disks make that election last longer than the quiet period. */
TEST(a_stopping_node_replies_to_forwarded_commands_that_wait_for_its_election)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 4000); /* leaderships have stopped moving */
    uint32_t leader = cluster_leader(&c, 0), successor = cluster_other(&c, 0);
    struct client *k = client_open(&c, successor);
    client_check(k, "INCR a", ":1\r\n");
    world_link(c.w, successor, leader)->latency_ns = 20 * MILLISECOND;
    cluster_run(&c, 100);
    for (uint32_t n = 0; n < c.nodes; n++) world_disk(c.w, n)->write_ns = 60 * MILLISECOND;
    client_sendf(k, "INCR a");
    cluster_run(&c, 2);
    world_pause(c.w, successor, 600 * MILLISECOND);
    stop_node(&c, leader, NULL);
    client_expect(k, ":2\r\n");
    cluster_deinit(&c);
}

/* A node that is descheduled during the hand-over still takes the stopping node for the leader when
 * it resumes, and forwards its clients' writes there. */
TEST(a_stopping_node_waits_for_a_descheduled_peer_that_may_forward_a_write)
{
    for (uint32_t offset = 1; offset <= 2; offset++) {
        for (uint64_t pause_ms = 100; pause_ms <= 400; pause_ms += 100) {
            struct cluster c;
            cluster_init(&c, 3, 1, 3);
            cluster_run(&c, 4000); /* leaderships have stopped moving */
            uint32_t leader = cluster_leader(&c, 0), paused = (leader + offset) % 3;
            struct client *k = client_open(&c, paused);
            client_check(k, "INCR a", ":1\r\n");
            world_pause(c.w, paused, pause_ms * MILLISECOND);
            client_sendf(k, "INCR a");
            stop_node(&c, leader, NULL);
            client_expect(k, ":2\r\n");
            cluster_deinit(&c);
        }
    }
}

/* With slow disks, the queue has more work than the node can finish before it stops. */
static void stop_with_long_queue(uint64_t write_ms)
{
    enum { CLIENTS = 60 };
    struct cluster c;
    char next[32];
    int replied = 0;
    cluster_init_unbatched(&c, 3, 4, 3);
    for (uint32_t n = 0; n < c.nodes; n++) world_disk(c.w, n)->write_ns = write_ms * MILLISECOND;
    for (int i = 0; i < CLIENTS; i++)
        client_sendf(client_open(&c, 0), "MULTI\r\nINCR a\r\nINCR b\r\nEXEC");
    cluster_run(&c, 100);
    stop_node(&c, 0, NULL);
    for (int i = 0; i < CLIENTS; i++) replied += has(&c.client[i], "*:*");
    assert_in_range(replied, 1, CLIENTS - 1);
    snprintf(next, sizeof next, ":%d\r\n", replied + 1);
    client_check(client_open(&c, 1), "INCR a", next);
    cluster_deinit(&c);
}

TEST(a_stopping_node_starts_no_queued_transaction_that_it_cannot_finish, CI)
{
    for (uint64_t write_ms = 40; write_ms < 48; write_ms++) stop_with_long_queue(write_ms);
}

TEST(an_unknown_outcome_closes_the_connection_for_scripts_and_exec_and_is_an_error_otherwise)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    uint32_t leader = cluster_leader(&c, 0), node = cluster_other(&c, 0);
    struct client *plain = client_open(&c, node), *exec = client_open(&c, node),
                  *script = client_open(&c, node);
    client_check(exec, "MULTI\r\nINCR a", "+OK\r\n" QUEUED);
    world_link(c.w, leader, node)->latency_ns = 50 * MILLISECOND;
    client_sendf(plain, "INCR a"), client_sendf(exec, "EXEC");
    client_sendf(script, "EVAL \"return redis.call('incr', KEYS[1])\" 1 a");
    cluster_run(&c, 10);
    world_block(c.w, leader, node, true);
    cluster_kill(&c, leader);
    cluster_kill(&c, 3 - leader - node);
    cluster_run(&c, 1000);
    client_expect(plain, "-UNKNOWN");
    cluster_run(&c, 100);
    assert_false(exec->conn || exec->got.size || script->conn || script->got.size);
    cluster_deinit(&c);
}
