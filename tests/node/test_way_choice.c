/* The choice of a command's way (node/frontend/way.h), and its statistics at the common end. */
#include "cluster.h"
#include "internal_requests.h"

#include "node/frontend/way.h"
#include "redis/command/command.h"

#define OK "+OK\r\n"

TEST(every_set_of_facts_leads_to_a_way_that_keeps_the_order)
{
    uint32_t group_facts = FACT_IN_ORDER | ((1u << WAY_FACTS) - FACT_LEADS);
    for (uint32_t facts = 0; facts < 1u << WAY_FACTS; facts++) {
        enum way way = WAY_CUT;
        for (uint32_t declined = 0; way < WAY_LEADER; declined |= 1u << way) {
            way = way_choose(facts, declined);
            assert_false(declined >> way & 1);
            if (facts & FACTS_WITHOUT_GROUP)
                assert_int_equal(way, way_choose(facts & ~group_facts, declined));
        }
        bool runs_now = way == WAY_LEADER || way == WAY_TOKEN || way == WAY_DISK_FULL;
        if (runs_now || way == WAY_FORWARD) assert_true(facts & FACT_IN_ORDER);
        if (runs_now) assert_true(facts & FACT_UNOBSTRUCTED && !(facts & FACT_BLOCKS));
        if (facts & (FACT_SPANS_GROUPS | FACT_BEHIND_TRANSACTION))
            assert_true(way == WAY_TRANSACTION || way == WAY_BATCH);
    }
}

enum place { LEADER, FOLLOWER, TWO_GROUPS, NO_REPLICA };

static const struct example {
    enum place place;
    const char *before, *line, *command;
    uint64_t calls, failed;
} examples[WAYS] = {
    [WAY_CUT] = {TWO_GROUPS, "MGET a b", "MGET a b", "mget", 1},
    [WAY_STALE_READ] = {FOLLOWER, "READONLY", "GET a", "get", 1},
    [WAY_READ_INDEX] = {FOLLOWER, "PING", "GET a", "get", 1},
    [WAY_REPORT_FIRST] = {FOLLOWER, "GET a", "OBJECT IDLETIME a", "object|idletime", 1},
    [WAY_RELAY] = {NO_REPLICA, "GET a", "GET a", "get", 1},
    [WAY_REDIRECT] = {FOLLOWER, "PING", "GET a", "get", 1, 1},
    [WAY_AWAIT] = {TWO_GROUPS, "PING", "BLPOP a b 0.01", "blpop", 1},
    [WAY_LEADER] = {LEADER, "PING", "SET a 1", "set", 1},
    [WAY_TOKEN] = {LEADER, "SET a x", "IDEMPOTENT t INCR a", "incr", 1, 1},
    [WAY_DISK_FULL] = {LEADER, "PING", "SET a 1", "set", 1, 1},
    [WAY_FORWARD] = {FOLLOWER, "PING", "IDEMPOTENT t SET a 1", "set", 1},
    [WAY_QUEUE] = {LEADER, "RPUSH a 1", "BLPOP a 1", "blpop", 1},
    [WAY_TRACE] = {LEADER, "PING", "TRACE SET a 1", "set", 1},
    [WAY_TRANSACTION] = {TWO_GROUPS, "PING", "IDEMPOTENT t MSET a 1 b 1", "mset", 1},
    [WAY_BATCH] = {TWO_GROUPS, "PING", "SET a 1\r\nSET b 1", "set", 2},
};

/* Returns the node for the client. */
static uint32_t start_cluster(struct cluster *c, enum way way, enum place place)
{
    cluster_prepare(c, place == FOLLOWER || place == NO_REPLICA ? 3 : 1,
                    place == TWO_GROUPS ? 2 : 1, 0);
    for (uint32_t i = 0; i < c->nodes; i++) {
        c->member[i].config.redirect = way == WAY_REDIRECT;
        cluster_start(c, i);
    }
    cluster_settle(c);
    client_check(client_open(c, 0), "SYNOD SET moves-max 0", OK);
    if (way == WAY_DISK_FULL) world_disk(c->w, 0)->taken = world_disk(c->w, 0)->capacity;
    if (place == NO_REPLICA) cluster_join(c, 3, 0);
    cluster_run(c, 3000);
    if (place != NO_REPLICA) return cluster_other(c, 0);
    internal_set_busy(c->member[3].node);
    return 3;
}

TEST(a_command_counts_once_as_itself_in_every_way)
{
    SCOPED_BUF reply = {0};
    for (enum way way = 0; way < WAYS; way++) {
        const struct example *e = &examples[way];
        struct cluster c;
        if (!e->line) fail_msg("way %d needs an example", way);
        uint32_t at = start_cluster(&c, way, e->place);
        struct node *n = c.member[at].node;
        struct client *k = client_open(&c, at);
        client_sendf(k, "%s", e->before);
        (void)client_reply(k, &reply);
        cluster_run(&c, 10);
        struct internal_calls before = internal_calls(n, command_named(e->command));
        (void)internal_take_ways(n);
        client_sendf(k, "%s", e->line);
        for (uint64_t i = 0; i < e->calls; i++) (void)client_reply(k, &reply);
        if (!(internal_take_ways(n) >> way & 1)) fail_msg("%s did not take way %d", e->line, way);
        struct internal_calls after = internal_calls(n, command_named(e->command));
        assert_int_equal(after.calls - before.calls, e->calls);
        assert_int_equal(after.load - before.load, e->calls);
        assert_int_equal(after.failed - before.failed, e->failed);
        assert_int_equal(after.load_errors - before.load_errors, e->failed);
        cluster_deinit(&c);
    }
}

static void expect_reply(struct client *k, const char *line, const char *pattern)
{
    SCOPED_BUF reply = {0};
    client_sendf(k, "%s", line);
    struct bytes got = client_reply(k, &reply);
    if (!bytes_glob(bytes_str(pattern), got, false))
        fail_msg("%s: expected %s, got %.*s", line, pattern, (int)got.size, got.data);
}

#define SHA "e0e1f9fabfc9d4800c877a703b823ac0578ff8db" /* of "return 1" */

TEST(evalsha_is_counted_and_logged_as_the_client_sent_it)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 0);
    for (uint32_t i = 0; i < 3; i++) {
        struct client *k = client_open(&c, i);
        expect_reply(k, "SCRIPT LOAD \"return 1\"", "*" SHA "*");
        client_check(k, "CONFIG SET slowlog-log-slower-than 0", OK);
        client_check(k, "EVALSHA " SHA " 1 a", ":1\r\n");
        expect_reply(k, "SLOWLOG GET 1", "*EVALSHA\r\n$40\r\n" SHA "*");
        client_check(k, "IDEMPOTENT t EVALSHA " SHA " 1 a", ":1\r\n");
        expect_reply(k, "SLOWLOG GET 1", "*EVALSHA\r\n$40\r\n" SHA "*");
        assert_int_equal(internal_calls(c.member[i].node, command_named("evalsha")).calls, 2);
        assert_int_equal(internal_calls(c.member[i].node, command_named("eval")).calls, 0);
        client_check(k, "CONFIG SET slowlog-log-slower-than 9000000", OK);
    }
    cluster_deinit(&c);
}

TEST(rejected_and_silent_errors_are_counted)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 0);
    struct client *k = client_open(&c, 0);
    expect_reply(k, "GET", "-ERR*");
    expect_reply(k, "IDEMPOTENT t GET", "-ERR*");
    expect_reply(k, "INFO everything",
                 "*cmdstat_get:calls=0,usec=0,usec_per_call=0.00,rejected_calls=2,failed_calls=0*");
    client_check(k, "SET a x\r\nCLIENT REPLY SKIP\r\nINCR a\r\nPING", OK "+PONG\r\n");
    struct internal_calls incr = internal_calls(c.member[0].node, command_named("incr"));
    assert_int_equal(incr.failed, 1);
    assert_int_equal(incr.load_errors, 3);
    cluster_deinit(&c);
}

TEST(a_write_that_is_never_confirmed_counts_as_an_error)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 0);
    struct client *k = client_open(&c, 0), *script = client_open(&c, 0);
    client_check(k, "SET a 1", OK);
    world_disk(c.w, 0)->stalled = true;
    client_sendf(k, "INCR a");
    client_sendf(script, "EVAL \"redis.call('incr',KEYS[1])\" 1 a");
    cluster_run(&c, 12000);
    client_expect(k, "-UNKNOWN");
    assert_null(script->conn);
    assert_int_equal(internal_calls(c.member[0].node, command_named("incr")).failed, 1);
    assert_int_equal(internal_calls(c.member[0].node, command_named("eval")).failed, 1);
    cluster_deinit(&c);
}

TEST(the_wait_of_a_blocked_client_is_neither_slow_nor_an_error)
{
    struct cluster c;
    SCOPED_BUF id = {0};
    cluster_init(&c, 1, 1, 0);
    struct client *k = client_open(&c, 0), *leaves = client_open(&c, 0),
                  *unblocked = client_open(&c, 0);
    client_sendf(unblocked, "CLIENT ID\r\nBLPOP a 0");
    (void)client_reply(unblocked, &id);
    client_sendf(leaves, "BLPOP a 0");
    client_check(k, "BLPOP a 2", "*-1\r\n");
    client_close(leaves);
    client_sendf(k, "CLIENT UNBLOCK %.*s", (int)id.size - 3, (char *)id.data + 1);
    client_expect(k, ":1\r\n");
    cluster_run(&c, 1000);
    client_check(k, "SLOWLOG LEN", ":0\r\n");
    assert_int_equal(internal_calls(c.member[0].node, command_named("blpop")).failed, 0);
    cluster_deinit(&c);
}
