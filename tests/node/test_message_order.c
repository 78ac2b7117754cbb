/* The order of pub/sub messages and keyspace events across nodes (guarantee G21). */
#include "cluster.h"
#include "internal_requests.h"

#include "base/hash.h"
#include "node/frontend/way.h"
#include "redis/command/message.h"

#include <stdlib.h>

#define COUNT_AND_PUBLISH(more)                                                                    \
    "EVAL \"" more " return redis.call('publish','c',redis.call('incr',KEYS[1]))\""
#define PONG "*2\r\n$4\r\npong\r\n$0\r\n\r\n"

static struct client *subscriber(struct cluster *c, uint32_t node, const char *channel)
{
    struct buf reply = {0};
    struct client *k = client_open(c, node);
    client_sendf(k, "SUBSCRIBE %s", channel);
    (void)client_reply(k, &reply);
    buf_deinit(&reply);
    return k;
}

/* Checks that the next push is a message with this payload. */
static void expect_message(struct client *s, const char *payload)
{
    struct buf reply = {0};
    char pattern[64];
    snprintf(pattern, sizeof pattern, "*message*\r\n%s\r\n", payload);
    struct bytes got = client_reply(s, &reply);
    if (!bytes_glob(bytes_str(pattern), got, false))
        fail_msg("expected the message %s, got %.*s", payload, (int)got.size, got.data);
    buf_deinit(&reply);
}

static void skip_replies(struct client *k, int count)
{
    struct buf reply = {0};
    while (count--) assert_true(client_reply(k, &reply).data[0] != '-');
    buf_deinit(&reply);
}

/* Starts three nodes. Messages from node 1 to node 0 take much longer than any commit. */
static void init_with_slow_link(struct cluster *c, uint32_t groups)
{
    cluster_init(c, 3, groups, 3);
    cluster_run(c, 4000);
    world_link(c->w, 1, 0)->latency_ns = 30 * MILLISECOND;
}

TEST(the_messages_of_writes_to_one_key_arrive_in_commit_order_and_none_is_lost)
{
    static const struct {
        const char *commands;
        int replies;
    } writers[] = {
        {COUNT_AND_PUBLISH("") " 1 n", 1},
        {COUNT_AND_PUBLISH("redis.call('incr',KEYS[2])") " 2 n a", 1},
        {COUNT_AND_PUBLISH("redis.call('get',KEYS[2])") " 2 n b", 1},
        {COUNT_AND_PUBLISH("redis.call('incr','c')") " 1 n", 1},
        {"MULTI\r\nINCR a\r\nINCR b\r\n" COUNT_AND_PUBLISH("") " 1 n\r\nEXEC", 5},
    };
    enum { KINDS = sizeof writers / sizeof *writers, PIPELINED = 3 };
    for (uint32_t groups = 1; groups <= 16; groups += 15) {
        struct cluster c;
        struct client *k[3 * KINDS];
        char number[16];
        init_with_slow_link(&c, groups);
        struct client *s[2] = {subscriber(&c, 0, "c"), subscriber(&c, 2, "c")};
        for (uint32_t i = 0; i < 3 * KINDS; i++) {
            k[i] = client_open(&c, i % 3);
            for (int j = 0; j < PIPELINED; j++) client_sendf(k[i], "%s", writers[i / 3].commands);
        }
        for (int i = 0; i < 3 * KINDS; i++) skip_replies(k[i], PIPELINED * writers[i / 3].replies);
        for (int i = 1; i <= 3 * KINDS * PIPELINED; i++) {
            snprintf(number, sizeof number, "%d", i);
            expect_message(s[0], number), expect_message(s[1], number);
        }
        cluster_deinit(&c);
    }
}

TEST(the_messages_of_a_write_do_not_take_the_slow_link_of_its_clients_node)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 4000);
    uint32_t leader = cluster_leader(&c, 0), origin = (leader + 1) % 3, third = (leader + 2) % 3;
    struct client *s = subscriber(&c, third, "c");
    world_link(c.w, origin, third)->latency_ns = 60 * MILLISECOND;
    client_sendf(client_open(&c, origin), COUNT_AND_PUBLISH("") " 1 n");
    cluster_run(&c, 10);
    client_sendf(client_open(&c, leader), COUNT_AND_PUBLISH("") " 1 n");
    expect_message(s, "1"), expect_message(s, "2");
    cluster_deinit(&c);
}

TEST(a_message_follows_those_of_commands_that_have_finished_on_other_nodes)
{
    struct cluster c;
    init_with_slow_link(&c, 4);
    struct client *s = subscriber(&c, 0, "c"), *slow = client_open(&c, 1),
                  *fast = client_open(&c, 2);
    client_check(slow, "PUBLISH c first", ":1\r\n");
    client_check(fast, "PUBLISH c second", ":1\r\n");
    expect_message(s, "first"), expect_message(s, "second");
    cluster_deinit(&c);
}

TEST(keyspace_events_of_commands_and_of_expiry_arrive_in_commit_order)
{
    for (uint32_t groups = 1; groups <= 16; groups += 15) {
        struct cluster c;
        init_with_slow_link(&c, groups);
        struct client *s = subscriber(&c, 0, "__keyspace@0__:n"), *k[3];
        for (uint32_t i = 0; i < 3; i++) k[i] = client_open(&c, i);
        client_check(k[0], "CONFIG SET notify-keyspace-events KA", "+OK\r\n");
        for (uint32_t i = 0; i < 3; i++) {
            client_check(k[i], "SET n 1 PX 1", "+OK\r\n");
            cluster_run(&c, 120);
            client_check(k[(i + 1) % 3], "MSET n 1 a 1", "+OK\r\n");
            client_check(k[(i + 2) % 3], "DEL n", ":1\r\n");
            expect_message(s, "set"), expect_message(s, "expire"), expect_message(s, "expired");
            expect_message(s, "set"), expect_message(s, "del");
        }
        cluster_deinit(&c);
    }
}

/* The late write changes `other_keys` keys before the one that both writes change. */
static void overtake_write(int other_keys)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 4000);
    uint32_t old = cluster_leader(&c, 0), far = (old + 1) % 3;
    struct client *s = subscriber(&c, far, "c"), *k = client_open(&c, old);
    world_link(c.w, old, far)->latency_ns = 800 * MILLISECOND;
    client_sendf(k, COUNT_AND_PUBLISH("for i=1,%d do redis.call('set','k'..i,1) end") " 1 n",
                 other_keys);
    cluster_run(&c, other_keys ? 100 : 10);
    cluster_resign(&c, old);
    cluster_run(&c, 200);
    assert_int_not_equal(cluster_leader(&c, 0), old);
    client_sendf(client_open(&c, (old + 2) % 3), COUNT_AND_PUBLISH("") " 1 n");
    expect_message(s, "2");
    for (int i = 0; i < 100 && s->conn; i++) cluster_run(&c, 100);
    assert_true(!s->conn && !s->got.size);
    cluster_deinit(&c);
}

TEST(a_message_that_a_later_write_has_overtaken_disconnects_its_subscribers)
{
    overtake_write(0);
}

TEST(a_late_write_is_detected_by_the_last_of_thousands_of_keys, CI)
{
    overtake_write(5000);
}

TEST(a_planned_leader_change_loses_no_message)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 4000);
    uint32_t old = cluster_leader(&c, 0), far = (old + 1) % 3;
    struct client *s = subscriber(&c, far, "c"), *k = client_open(&c, old);
    world_link(c.w, old, far)->latency_ns = 60 * MILLISECOND;
    client_sendf(k, COUNT_AND_PUBLISH("") " 1 n");
    cluster_run(&c, 5);
    cluster_resign(&c, old);
    cluster_run(&c, 15);
    client_sendf(client_open(&c, (old + 2) % 3), COUNT_AND_PUBLISH("") " 1 n");
    expect_message(s, "1"), expect_message(s, "2");
    cluster_run(&c, 200);
    assert_int_not_equal(cluster_leader(&c, 0), old);
    cluster_deinit(&c);
}

/* Publishes through the keys a and b, which are in different halves of the slots. */
static void write_both_halves(struct client *k, struct client *s, int round)
{
    char number[16];
    snprintf(number, sizeof number, "%d", round);
    client_check(k, COUNT_AND_PUBLISH("") " 1 a\r\n" COUNT_AND_PUBLISH("") " 1 b", ":1\r\n:1\r\n");
    expect_message(s, number), expect_message(s, number);
}

/* The absorbed group has the longer log, so the log positions of its keys go back. */
TEST(a_split_and_a_merge_lose_no_message)
{
    struct cluster c;
    int round = 0;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, 0), *s = subscriber(&c, 1, "c");
    write_both_halves(k, s, ++round);
    client_check(k, "SYNOD GROUP SPLIT 0", ":1\r\n");
    for (int i = 0; i < 20; i++) write_both_halves(k, s, ++round), cluster_run(&c, 200);
    client_check(k, "SYNOD GROUP SPLIT 1", ":2\r\n"); /* group 2 has the key a */
    for (int i = 0; i < 20; i++) write_both_halves(k, s, ++round), cluster_run(&c, 200);
    for (int i = 0; i < 200; i++) client_check(k, "SET {a}other 1", "+OK\r\n");
    write_both_halves(k, s, ++round);
    client_check(k, "SYNOD SET moves-max 0\r\nSYNOD GROUP MERGE 1", "+OK\r\n:2\r\n");
    for (int i = 0; i < 20; i++) write_both_halves(k, s, ++round), cluster_run(&c, 500);
    assert_int_equal(cluster_leader(&c, 2), UINT32_MAX);
    cluster_deinit(&c);
}

TEST(a_silent_node_does_not_delay_delivery_to_others_and_delays_writers_once)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 4000);
    uint32_t leader = cluster_leader(&c, 0), silent = (leader + 1) % 3;
    struct client *s = subscriber(&c, (leader + 2) % 3, "c"), *k = client_open(&c, leader),
                  *unrelated = client_open(&c, leader);
    (void)subscriber(&c, silent, "c");
    cluster_isolate(&c, silent, true);
    client_sendf(k, COUNT_AND_PUBLISH("") " 1 n");
    client_sendf(unrelated, "INCR a");
    cluster_run(&c, 20);
    assert_true(s->got.size && unrelated->got.size);
    cluster_run(&c, 1100);
    assert_true(k->got.size);
    cluster_run(&c, 1000);
    buf_clear(&k->got);
    client_sendf(k, COUNT_AND_PUBLISH("") " 1 n");
    cluster_run(&c, 20);
    assert_true(k->got.size);
    expect_message(s, "1"), expect_message(s, "2");
    cluster_deinit(&c);
}

/* Publishes every millisecond while an UNSUBSCRIBE crosses the links. Returns how many more
 * messages the subscriber received than were counted. */
static long unsubscribe_during(struct client *k, const char *publish, uint32_t node)
{
    struct buf reply = {0};
    struct client *s = subscriber(k->cluster, node, "c");
    long counted = 0, received = 0;
    for (int i = 0; i < 40; i++) {
        if (i == 25) client_sendf(s, "UNSUBSCRIBE\r\nPING");
        client_sendf(k, "%s", publish);
        cluster_run(k->cluster, 1);
    }
    for (int i = 0; i < 40; i++) counted += atol((const char *)client_reply(k, &reply).data + 1);
    while (bytes_glob(BYTES("*message*"), client_reply(s, &reply), false)) received++;
    client_expect(s, "+PONG\r\n");
    assert_in_range(counted, 1, 39);
    buf_deinit(&reply);
    return received - counted;
}

TEST(every_message_that_was_counted_precedes_the_confirmation_of_unsubscribe)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    cluster_run(&c, 4000);
    for (uint32_t i = 0; i < 9; i++) world_link(c.w, i / 3, i % 3)->latency_ns = 3 * MILLISECOND;
    struct client *k = client_open(&c, 0);
    for (uint32_t node = 0; node < 3; node++) {
        assert_int_equal(unsubscribe_during(k, "PUBLISH c m", node), 0);
        assert_true(unsubscribe_during(k, COUNT_AND_PUBLISH("") " 1 n", node) >= 0);
        assert_true(unsubscribe_during(k, COUNT_AND_PUBLISH("") " 2 a b", node) >= 0);
    }
    cluster_deinit(&c);
}

/* The commands have different senders: a leader, a coordinator and the client's node. */
TEST(the_messages_of_one_connection_arrive_in_the_order_of_its_commands)
{
    static const char *const before[] = {
        "PUBLISH c ",
        "EVAL \"redis.call('incr',KEYS[1]) redis.call('publish','c',ARGV[1])\" 1 n ",
        "EVAL \"redis.call('mset',KEYS[1],1,KEYS[2],1) redis.call('publish','c',ARGV[1])\" 2 a b ",
        "SET x 1\r\nSET y 1\r\nEVAL \"redis.call('publish','c',ARGV[1])\" 0 ",
        "MULTI\r\nGET a\r\nPUBLISH c ",
        "MULTI\r\nGET b\r\nPUBLISH c ",
        "MULTI\r\nPUBLISH c ",
    };
    enum { KINDS = sizeof before / sizeof *before, FIRST_MULTI = 4 };
    struct cluster c;
    init_with_slow_link(&c, 4);
    struct client *s = subscriber(&c, 0, "c");
    for (uint32_t node = 0; node < 3; node++) {
        struct client *k = client_open(&c, node);
        for (int pair = 0; pair < KINDS * KINDS; pair++) {
            int kind[2] = {pair / KINDS, pair % KINDS};
            for (int i = 0; i < 2; i++)
                client_sendf(k, "%s%d%s", before[kind[i]], i,
                             kind[i] >= FIRST_MULTI ? "\r\nEXEC" : "");
            expect_message(s, "0"), expect_message(s, "1");
        }
    }
    cluster_deinit(&c);
}

/* The first script writes nothing, so its message waits for the delayed reply to RPUSH. */
TEST(a_transaction_does_not_overtake_the_messages_of_one_that_wrote_nothing)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 4000);
    uint32_t leader = cluster_leader(&c, 0), far = (leader + 1) % 3;
    struct client *s = subscriber(&c, leader, "c");
    client_sendf(client_open(&c, far), "BLPOP q 0");
    cluster_run(&c, 50);
    world_link(c.w, leader, far)->latency_ns = 60 * MILLISECOND;
    client_sendf(client_open(&c, leader),
                 "RPUSH q x\r\nEVAL \"redis.call('publish','c',0)\" 0\r\nPING\r\n"
                 "EVAL \"redis.call('publish','c',redis.call('incr','n'))\" 0");
    expect_message(s, "0"), expect_message(s, "1");
    cluster_deinit(&c);
}

/* The coordinator delays the UNSUBSCRIBE until its transaction has committed. The transaction waits
 * for the leader, whose earlier messages the coordinator must confirm meanwhile. */
TEST(an_unsubscribe_does_not_stall_transactions_that_publish)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    cluster_run(&c, 4000);
    for (uint32_t i = 0; i < 9; i++) world_link(c.w, i / 3, i % 3)->latency_ns = 3 * MILLISECOND;
    uint32_t leader = cluster_leader(&c, 1), coordinator = (leader + 1) % 3;
    struct client *single = client_open(&c, leader), *cross = client_open(&c, coordinator);
    (void)subscriber(&c, coordinator, "c");
    for (uint64_t ms = 0; ms < 12; ms++) {
        struct client *leaving = subscriber(&c, leader, "other");
        client_sendf(cross, COUNT_AND_PUBLISH("redis.call('incr',KEYS[2])") " 2 a b");
        cluster_run(&c, ms);
        client_sendf(single, COUNT_AND_PUBLISH("") " 1 {a}n");
        client_sendf(leaving, "UNSUBSCRIBE");
        cluster_run(&c, 100);
        assert_true(cross->got.size && single->got.size && leaving->got.size);
        skip_replies(cross, 1), skip_replies(single, 1);
    }
    cluster_deinit(&c);
}

/* A node drops a message after a later one whose stamp has the same key. XXH3 ignores the last 8
 * bytes of these keys, because it multiplies them by the previous 8 xor a public constant. */
TEST(stamps_distinguish_keys_with_the_same_xxh3_hash)
{
#define HEAD "0123456789abcdef\xde\xd4\x6d\xe9\x83\x90\x97\xdb"
    struct bytes one = BYTES(HEAD "key:0001"), other = BYTES(HEAD "key:0002");
#undef HEAD
    assert_int_equal(hash64_numbered(one, 0), hash64_numbered(other, 0));
    assert_int_not_equal(message_stamp_hash(0, one), message_stamp_hash(0, other));
}

#define HIDDEN_PUBLISH(args) "redis.call(('hsilbup'):reverse(),'c'," args "[1])"

TEST(a_message_keeps_its_place_however_it_is_published, CI)
{
    static const struct {
        const char *before, *after; /* surround the message */
        int replies;
    } forms[] = {
        {"PUBLISH c", "", 1},
        {"EVAL \"" HIDDEN_PUBLISH("ARGV") "\" 1 a", "", 1},
        {"EVAL \"redis.call('incr','a')" HIDDEN_PUBLISH("ARGV") "\" 1 b", "", 1},
        {"EVAL \"for i=1,3e5 do end " HIDDEN_PUBLISH("ARGV") "\" 1 a", "", 1}, /* it pauses */
        {"FCALL announce 1 b", "", 1},
        {"TRACE FCALL announce 1 a", "", 1},
        {"MULTI\r\nINCR b\r\nFCALL announce 1 b", "\r\nEXEC", 4},
        {"BEGIN\r\nINCR b\r\nPUBLISH c", "\r\nCOMMIT", 4},
    };
    enum { FORMS = sizeof forms / sizeof *forms };
    for (uint32_t variant = 0; variant < 4; variant++) {
        struct cluster c;
        init_with_slow_link(&c, variant & 1 ? 4 : 1);
        struct client *s = subscriber(&c, 0, "c"), *k = client_open(&c, 0);
        for (uint32_t i = 0; i < 3; i++) internal_set_inline_ns(c.member[i].node, MILLISECOND / 4);
        if (variant & 2) client_check(k, "CONFIG SET ordered-pipelines no", "+OK\r\n");
        client_check(k,
                     "FUNCTION LOAD \"#!lua name=l\\nredis.register_function('announce',"
                     "function(keys,args) " HIDDEN_PUBLISH("args") " end)\"",
                     "$1\r\nl\r\n");
        for (int i = 0; i < 3 * FORMS * FORMS; i++) {
            int x = i / FORMS % FORMS, y = i % FORMS;
            char first[32], second[32];
            snprintf(first, sizeof first, "%u:%d-before-%d", variant, x, y);
            snprintf(second, sizeof second, "%u:%d-after-%d", variant, y, x);
            if (x == 0) /* a connection mutes only one publisher */
                k = client_open(&c, (uint32_t)i / (FORMS * FORMS));
            client_sendf(k, "INCR a\r\n%s %s%s\r\n%s %s%s", forms[x].before, first, forms[x].after,
                         forms[y].before, second, forms[y].after);
            skip_replies(k, 1 + forms[x].replies + forms[y].replies);
            expect_message(s, first), expect_message(s, second);
        }
        cluster_deinit(&c);
    }
}

TEST(a_silent_script_behind_a_publish_needs_no_transaction)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    for (uint32_t i = 0; i < 3; i++) {
        struct client *k = client_open(&c, i);
        client_check(k, "SET a 1", "+OK\r\n");
        client_check(k, "PUBLISH c m\r\nEVAL \"return redis.call('incr',KEYS[1])\" 1 a",
                     ":0\r\n:2\r\n");
        assert_false(internal_take_ways(c.member[i].node) >> WAY_BATCH & 1);
    }
    cluster_deinit(&c);
}

TEST(a_long_script_does_not_overtake_a_publish_that_takes_a_slow_link)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 4000);
    uint32_t leader = cluster_leader(&c, 0), origin = (leader + 1) % 3, third = (leader + 2) % 3;
    struct client *s = subscriber(&c, third, "c");
    world_link(c.w, origin, third)->latency_ns = 100 * MILLISECOND;
    internal_set_inline_ns(c.member[leader].node, 1);
    client_sendf(client_open(&c, origin), "PUBLISH c 0\r\n" COUNT_AND_PUBLISH("") " 1 n");
    expect_message(s, "0"), expect_message(s, "1");
    cluster_deinit(&c);
}
