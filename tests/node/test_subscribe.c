/* Subscriptions that begin while other work is unfinished: an open transaction, or the earlier
 * subscription commands of a pipeline. */
#include "cluster.h"
#include "base/prng.h"
#include "redis/protocol/reply_parse.h"

#define OK                      "+OK\r\n"
#define NIL                     "$-1\r\n"
#define SUBSCRIBED(name, count) "*3\r\n$9\r\nsubscribe\r\n$1\r\n" name "\r\n:" count "\r\n"
#define LEFT(name, count)       "*3\r\n$11\r\nunsubscribe\r\n$1\r\n" name "\r\n:" count "\r\n"
#define MESSAGE(name, letter)   "*3\r\n$7\r\nmessage\r\n$1\r\n" name "\r\n$1\r\n" letter "\r\n"
#define PONG                    "*2\r\n$4\r\npong\r\n$0\r\n\r\n"

static void expect_containing(struct client *k, const char *text)
{
    struct buf storage = {0};
    struct bytes reply = client_reply(k, &storage);
    assert_non_null(memmem(reply.data, reply.size, text, strlen(text)));
    buf_deinit(&storage);
}

static struct client *start_with_events(struct cluster *c)
{
    cluster_init(c, 3, 4, 3);
    struct client *k = client_open(c, 0);
    client_check(k, "CONFIG SET notify-keyspace-events KEA", OK);
    cluster_run(c, 2000);
    return k;
}

TEST(a_client_that_subscribes_during_a_transaction_receives_its_messages)
{
    static const char *const cases[][2] = {
        {"SUBSCRIBE __keyspace@0__:a", "$3\r\nset\r\n"},
        {"PSUBSCRIBE __keyevent@*:set", "$1\r\na\r\n"},
        {"SUBSCRIBE plain", "hello"},
        {"SSUBSCRIBE shard", "there"},
        {"HELLO 3\r\nCLIENT TRACKING on BCAST PREFIX a", "invalidate"},
    };
    struct cluster c;
    struct client *writer = start_with_events(&c);
    for (uint32_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct client *k = client_open(&c, i % 3), *reader = client_open(&c, 1);
        client_check(writer, "BEGIN\r\nSET a 1", OK OK);
        if (i == 2) client_check(writer, "PUBLISH plain hello", ":0\r\n");
        if (i == 3)
            client_check(writer, "EVAL redis.call([[spublish]],[[shard]],[[there]]) 0", NIL);
        client_sendf(k, "%s", cases[i][0]);
        cluster_run(&c, 100);
        buf_clear(&k->got);
        client_check(reader, "GET a", NIL);
        client_check(writer, "COMMIT", OK);
        expect_containing(k, cases[i][1]);
        client_close(k);
        client_check(writer, "DEL a", ":1\r\n");
        cluster_run(&c, 100);
    }
    cluster_deinit(&c);
}

/* With the flag I, each field has an event that repeats the key of 64 KiB. */
#define LONG_KEY "EVAL \"local key = '{a}' .. ('k'):rep(65533) "
#define ADD_FIELDS(from, to)                                                                       \
    LONG_KEY "local f = {} for i = 2 * " #from " - 1, 2 * " #to " do f[#f + 1] = i end "           \
             "return redis.call('hset', key, unpack(f))\" 1 a"
#define COUNT_FIELDS LONG_KEY "return redis.call('hlen', key)\" 1 a"

TEST(a_write_whose_events_do_not_fit_fails_and_changes_nothing, CI)
{
    struct cluster c;
    cluster_init_large(&c, 1, 1, 1);
    struct client *writer = client_open(&c, 0), *k = client_open(&c, 0);
    client_check(writer, "CONFIG SET notify-keyspace-events hI", OK);
    client_sendf(k, "PSUBSCRIBE *");
    expect_containing(k, "psubscribe");
    client_sendf(writer, "%s", ADD_FIELDS(1, 600));
    expect_containing(writer, "-ERR the keyspace events of the command would exceed");
    client_check(writer, COUNT_FIELDS, ":0\r\n");
    SCOPED_BUF fields = {0};
    for (int i = 0; i < 600; i++) buf_printf(&fields, " %d v", i);
    client_sendf(writer, "HSET %030000d%.*s", 0, (int)fields.size, (const char *)fields.data);
    expect_containing(writer, "-ERR the keyspace events of the command would exceed 16 MiB");
    client_check(writer, "DBSIZE", ":0\r\n");
    client_check(k, "PING", PONG);
    client_close(k);
    /* A client may still subscribe before the commit. */
    client_check(writer, "BEGIN", OK);
    client_sendf(writer, "%s", ADD_FIELDS(1, 600));
    expect_containing(writer, "the keyspace events of the command would exceed 32 MiB");
    client_check(writer, "ROLLBACK", OK);
    client_check(writer, COUNT_FIELDS, ":0\r\n");
    cluster_deinit(&c);
}

TEST(fields_expire_although_their_events_together_exceed_the_limit, CI)
{
    struct cluster c;
    cluster_init_large(&c, 1, 1, 1);
    struct client *writer = client_open(&c, 0), *k = client_open(&c, 0);
    client_check(writer, ADD_FIELDS(1, 260), ":260\r\n");
    client_check(writer,
                 LONG_KEY "local f = {} for i = 1, 260 do f[i] = 2 * i - 1 end "
                          "redis.call('hpexpire', key, 500, 'fields', 260, unpack(f))\" 1 a",
                 NIL);
    client_check(writer, "CONFIG SET notify-keyspace-events KEhI", OK);
    client_sendf(k, "PSUBSCRIBE *");
    cluster_run(&c, 2000);
    client_check(writer, "DBSIZE", ":0\r\n");
    cluster_deinit(&c);
}

/* The subscription begins at each moment of a slow commit in turn. */
TEST(a_client_that_subscribes_and_reads_during_a_commit_gets_the_value_or_the_event)
{
    static const char *const writes[] = {"MSET a 1 b 1", "COPY b a"};
    struct cluster c;
    struct buf reply = {0};
    uint32_t values = 0, events = 0;
    (void)start_with_events(&c);
    uint32_t leader = cluster_leader(&c, 3), far = (leader + 1) % 3;
    struct client *writer = client_open(&c, far), *reader = client_open(&c, leader);
    world_link(c.w, far, leader)->latency_ns = 10 * MILLISECOND;
    for (uint32_t i = 0; i < 40; i++) {
        struct client *k = client_open(&c, i % 4 < 2 ? far : leader);
        client_sendf(writer, "%s", writes[i % 2]);
        cluster_run(&c, i);
        client_sendf(k, "SUBSCRIBE __keyspace@0__:a");
        (void)client_reply(k, &reply);
        client_sendf(reader, "GET a");
        bool saw_value = !bytes_equal(client_reply(reader, &reply), BYTES(NIL));
        if (!saw_value) expect_containing(k, "message");
        values += saw_value;
        events += !saw_value;
        (void)client_reply(writer, &reply);
        client_close(k);
        client_check(writer, "DEL a", ":1\r\n");
        cluster_run(&c, 50);
    }
    assert_true(values && events);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(pipelined_subscriptions_take_effect_before_the_first_is_confirmed)
{
    struct cluster c;
    cluster_init_zones(&c, "a,b,c", 1, 3, 200);
    struct client *k = client_open(&c, 0), *publisher = client_open(&c, 0);
    client_sendf(k, "SUBSCRIBE a\r\nPING\r\nSUBSCRIBE b");
    cluster_run(&c, 10);
    client_check(publisher, "PUBLISH a 1\r\nPUBLISH b 2\r\nPUBLISH a 3", ":1\r\n:1\r\n:1\r\n");
    client_sendf(k, "UNSUBSCRIBE a\r\nSUBSCRIBE c");
    cluster_run(&c, 10);
    client_check(publisher, "PUBLISH c 4\r\nPUBLISH a 5\r\nPUBLISH b 6", ":1\r\n:0\r\n:1\r\n");
    assert_int_equal(k->got.size, 0);
    client_expect(k, SUBSCRIBED("a", "1") MESSAGE("a", "1") PONG SUBSCRIBED("b", "2"));
    client_expect(k, MESSAGE("b", "2") MESSAGE("a", "3") LEFT("a", "1") SUBSCRIBED("c", "2"));
    client_expect(k, MESSAGE("c", "4") MESSAGE("b", "6"));
    client_check(k, "UNSUBSCRIBE b c\r\nPING\r\nGET k",
                 LEFT("b", "1") LEFT("c", "0") "+PONG\r\n" NIL);
    cluster_deinit(&c);
}

TEST(a_subscription_does_not_receive_the_earlier_messages_of_its_pipeline)
{
    struct cluster c;
    cluster_init_zones(&c, "a,b,c", 1, 3, 200);
    struct client *k = client_open(&c, cluster_other(&c, 0));
    client_check(k, "EVAL redis.call([[publish]],[[a]],1) 1 k\r\nSUBSCRIBE a\r\nPING",
                 NIL SUBSCRIBED("a", "1") PONG);
    cluster_deinit(&c);
}

#define CHANNELS 3

/* A subscriber's state as its replies show it. */
struct listener {
    bool subscribed[CHANNELS];
    int64_t latest[CHANNELS], messages;
};

static void listen_to(struct listener *l, struct bytes raw)
{
    struct parsed_reply all = reply_parse(raw), kind, name, value;
    int64_t number = 0;
    assert_true(reply_parse_next(&all, &kind) && reply_parse_next(&all, &name) &&
                reply_parse_next(&all, &value));
    int channel = name.bytes.data[0] - 'a';
    if (!bytes_equal(kind.bytes, BYTES("message"))) {
        l->subscribed[channel] = bytes_equal(kind.bytes, BYTES("subscribe"));
        return;
    }
    assert_true(l->subscribed[channel] && bytes_to_i64(value.bytes, &number));
    assert_true(number > l->latest[channel]);
    l->latest[channel] = number;
    l->messages++;
}

TEST(any_pipeline_gets_each_counted_message_once_and_between_its_confirmations)
{
    struct cluster c;
    struct prng random;
    struct buf reply = {0};
    struct listener l = {0};
    int64_t counted = 0;
    prng_init(&random, 1);
    cluster_init_zones(&c, "a,b,c", 1, 3, 20);
    struct client *k = client_open(&c, 0), *publisher = client_open(&c, 0);
    for (int i = 1; i <= 1000; i++) {
        client_sendf(k, "%sSUBSCRIBE %c", prng_below(&random, 2) ? "" : "UN",
                     (int)('a' + prng_below(&random, CHANNELS)));
        cluster_run(&c, prng_below(&random, 8));
        client_sendf(publisher, "PUBLISH %c %d", (int)('a' + prng_below(&random, CHANNELS)), i);
        counted += reply_parse(client_reply(publisher, &reply)).number;
    }
    cluster_run(&c, 100);
    while (k->got.size) listen_to(&l, client_reply(k, &reply));
    assert_true(counted > 300);
    assert_int_equal(l.messages, counted);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(the_messages_of_a_subscription_in_multi_precede_a_pipelined_unsubscribe)
{
    struct cluster c;
    cluster_init_zones(&c, "a,b,c", 1, 3, 200);
    struct client *k = client_open(&c, 0), *publisher = client_open(&c, 0);
    client_sendf(k, "MULTI\r\nSUBSCRIBE a\r\nEXEC\r\nUNSUBSCRIBE a\r\nGET k");
    cluster_run(&c, 10);
    client_sendf(publisher, "PUBLISH a 1");
    client_expect(k, OK "+QUEUED\r\n*1\r\n" SUBSCRIBED("a", "1") MESSAGE("a", "1"));
    client_expect(k, LEFT("a", "0") NIL);
    cluster_deinit(&c);
}
