/* Replies and keyspace events that Debian's Redis cannot confirm, because they changed after Redis
 * 7.0. The expected values are those of Redis 8.8, or of Valkey 9.1 for its additions. */
#include "redis/world.h"
#include "redis/acl/user.h"
#include "redis/command/notify.h"

/* Runs `line` and checks its events. Each is written as "name" for a __keyspace channel and as
 * "channel=message" otherwise, followed by a space. */
static void expect_events(struct world *w, const char *line, const char *expected)
{
    struct buf text = {0};
    struct message m;
    (void)world_run(w, line);
    for (struct reader r = reader_of(buf_bytes(&w->messages)); message_next(&r, &m);) {
        if (!bytes_starts_with(m.channel, "__keyspace@"))
            buf_append_bytes(&text, m.channel), buf_u8(&text, '=');
        buf_append_bytes(&text, m.payload);
        buf_u8(&text, ' ');
    }
    buf_u8(&text, 0);
    assert_string_equal((const char *)text.data, expected);
    buf_deinit(&text);
}

static void enable(struct world *w, const char *classes)
{
    assert_true(notify_parse_flags(bytes_str(classes), &w->events));
}

TEST(the_events_of_a_hash_follow_the_changes_to_its_fields)
{
    WORLD(w);
    enable(&w, "KAn");
    expect_events(&w, "hsetex h ex 100 fields 3 a 1 b 2 c 3", "new hset hexpire ");
    expect_events(&w, "hexpire h 0 fields 1 a", "hdel ");
    expect_events(&w, "hexpire h 100 nx fields 1 b", "");
    expect_events(&w, "hgetex h persist fields 1 b", "hpersist ");
    expect_events(&w, "hgetex h persist fields 1 b", "");
    expect_events(&w, "hgetex h pxat 1 fields 1 b", "hdel ");
    w.now_ms += 200000;
    expect_events(&w, "hlen h", "hexpired del ");
    expect_events(&w, "hsetex h pxat 1 fields 1 a 1", "new hset hdel del ");
    world_deinit(&w);
}

TEST(subkey_channels_name_the_fields)
{
    WORLD(w);
    enable(&w, "hSTIV");
    expect_events(&w, "hset key a 1 bb 2",
                  "__subkeyspace@0__:key=hset|1:a,2:bb __subkeyevent@0__:hset=3:key|1:a,2:bb "
                  "__subkeyspaceitem@0__:key\na=hset __subkeyspaceitem@0__:key\nbb=hset "
                  "__subkeyspaceevent@0__:hset|key=1:a,2:bb ");
    enable(&w, "hS");
    expect_events(&w, "hpexpire key 5 fields 2 a missing", "__subkeyspace@0__:key=hexpire|1:a ");
    w.now_ms += 10;
    expect_events(&w, "hlen key", "__subkeyspace@0__:key=hexpired|1:a ");
    world_deinit(&w);
}

TEST(subkey_events_reach_only_users_that_may_read_the_key)
{
    static const char *const keys[] = {"open|1:x", "secret|open"};
    WORLD(w);
    struct user u;
    struct message m;
    user_init(&u, NULL, 1, BYTES("reader"));
    assert_true(user_apply(&u, BYTES("on +@all ~open*"), &w.text));
    enable(&w, "KEhSTIV");
    for (int i = 0; i < 2; i++) {
        int count = 0;
        (void)world_run_args(
            &w, (struct bytes[]){BYTES("hset"), bytes_str(keys[i]), BYTES("open"), BYTES("v")}, 4);
        for (struct reader r = reader_of(buf_bytes(&w.messages)); message_next(&r, &m); count++)
            assert_int_equal(notify_may_receive(&u, &m), i == 0);
        assert_int_equal(count, 6);
    }
    user_deinit(&u);
    world_deinit(&w);
}

TEST(replacing_a_value_reports_overwritten_and_type_changed)
{
    WORLD(w);
    enable(&w, "KAoc");
    expect_events(&w, "sadd k a", "sadd ");
    expect_events(&w, "set k 1", "overwritten type_changed set ");
    expect_events(&w, "mset k 1 k 2", "overwritten set overwritten set ");
    expect_events(&w, "incr k", "incrby ");
    expect_events(&w, "rpush l a", "rpush ");
    expect_events(&w, "rename l k", "rename_from rename_to overwritten type_changed ");
    world_deinit(&w);
}

TEST(string_commands_have_the_events_of_redis_8)
{
    WORLD(w);
    enable(&w, "KAm");
    expect_events(&w, "increx k byfloat 0.5 ex 10", "incrbyfloat expire ");
    expect_events(&w, "increx k byfloat 0.5 persist", "incrbyfloat persist ");
    expect_events(&w, "set k 1 ex 10", "set expire ");
    expect_events(&w, "set k 1 ex 10", "set expire ");
    expect_events(&w, "bitfield k set u8 0 49", "");
    expect_events(&w, "set k 1 pxat 1", "del ");
    expect_events(&w, "getdel k", "keymiss ");
    expect_events(&w, "sunionstore k source", "keymiss ");
    world_deinit(&w);
}

TEST(stream_commands_have_the_events_of_redis_8)
{
    WORLD(w);
    enable(&w, "KA");
    w.now_ms = 1000;
    expect_events(&w, "xadd s idmp p i * f v", "xadd ");
    expect_events(&w, "xadd s idmp p i * f v", "");
    expect_events(&w, "xgroup create s g 0", "xgroup-create ");
    expect_events(&w, "xgroup create s other 0", "xgroup-create ");
    expect_events(&w, "xgroup setid s g 0", "xgroup-setid ");
    expect_events(&w, "xsetid s 1000", "xsetid ");
    expect_events(&w, "xreadgroup group g c streams s >", "xgroup-createconsumer ");
    expect_events(&w, "xnack s g fail ids 1 1000", "");
    expect_events(&w, "xtrim s maxlen 0 acked", "");
    expect_events(&w, "xackdel s g acked ids 1 1000", "");
    expect_events(&w, "xdelex s ids 1 1000", "xdel ");
    world_deinit(&w);
}

TEST(scores_and_coordinates_have_the_format_of_redis_8)
{
    static const char *const scores[] = {"1798271525348000000",
                                         "5e+18",
                                         "12345678901230000000",
                                         "1e+20",
                                         "0.1",
                                         "-1.5",
                                         "0.000001",
                                         "1e-7",
                                         "0.00123456789",
                                         "1.2345e-5",
                                         "12345.123456",
                                         "1.23451234567e+4",
                                         "-inf",
                                         "5e-324",
                                         "-1.7976931348623157e+308"};
    WORLD(w);
    char line[64], expected[64];
    for (size_t i = 0; i < sizeof scores / sizeof *scores; i++) {
        snprintf(line, sizeof line, "zadd z%zu incr %s m", i, scores[i]);
        snprintf(expected, sizeof expected, "'%s'", scores[i]);
        EXPECT_RUN(&w, line, expected);
    }
    EXPECT_RUN(&w, "geoadd g 13.1 38.1 a", "1");
    EXPECT_RUN(&w, "geopos g a", "[['13.099997341632843', '38.10000081174143']]");
    world_deinit(&w);
}

TEST(options_of_hash_commands_may_follow_the_fields)
{
    WORLD(w);
    EXPECT_RUN(&w, "hsetex h xx fields 1 a 1", "0");
    EXPECT_RUN(&w, "hsetex h nx fields 1 a 1 ex 100", "1");
    EXPECT_RUN(&w, "hsetex h nx fields 1 b 1", "0");
    EXPECT_RUN(&w, "hexpire h 50 fields 1 a gt", "[0]");
    EXPECT_RUN(&w, "httl h fields 1 a", "[100]");
    EXPECT_RUN(&w, "hgetex h fields 1 a persist", "['1']");
    EXPECT_RUN(&w, "httl h fields 1 a", "[-1]");
    EXPECT_RUN(&w, "hexpire h 50 nx fields 1 a xx", "ERR Multiple condition flags specified");
    world_deinit(&w);
}

TEST(aggregate_count_adds_the_weights_of_the_sets_that_have_a_member)
{
    WORLD(w);
    EXPECT_RUN(&w, "zadd a 10 x 20 y", "2");
    EXPECT_RUN(&w, "zadd b 30 y", "1");
    EXPECT_RUN(&w, "zunion 2 a b aggregate count withscores", "['x', '1', 'y', '2']");
    EXPECT_RUN(&w, "zinter 2 a b weights 2 5 aggregate count withscores", "['y', '7']");
    EXPECT_RUN(&w, "zscan a 0 noscores", "['0', ['x', 'y']]");
    world_deinit(&w);
}

TEST(a_search_in_a_polygon_excludes_its_notches)
{
    WORLD(w);
    EXPECT_RUN(&w, "geoadd g 1 1 inside 5 8 notch 9 7 arm 20 1 outside", "4");
    EXPECT_RUN(&w, "geosearch g bypolygon 5 0 0 10 0 10 10 5 3 0 10 asc", "['arm', 'inside']");
    EXPECT_RUN(&w, "geosearch g bypolygon 3 0 0 2 0 1 2 withdist", "[['inside', '37071.1895']]");
    EXPECT_RUN(&w, "geosearch g frommember arm bypolygon 3 0 0 2 0 1 2", "ERR syntax error");
    world_deinit(&w);
}

TEST(sort_keeps_the_order_of_a_list_for_equal_weights_and_rejects_an_empty_number)
{
    WORLD(w);
    EXPECT_RUN(&w, "rpush l b c a", "3");
    EXPECT_RUN(&w, "sort l by w* alpha", "['b', 'c', 'a']");
    EXPECT_RUN(&w, "sort l by w* alpha desc", "['b', 'c', 'a']");
    EXPECT_RUN(&w, "sort l by nosort by w*", "['b', 'c', 'a']");
    EXPECT_RUN(&w, "set wa ''", "OK");
    EXPECT_RUN(&w, "sort l by w*", "ERR One or more scores can't be converted into double");
    world_deinit(&w);
}

TEST(bit_ranges_are_checked_before_the_key_and_their_end_is_optional)
{
    WORLD(w);
    EXPECT_RUN(&w, "bitcount k x 1", ERR_NOT_INTEGER);
    EXPECT_RUN(&w, "bitpos k 1 0 1 junk", ERR_SYNTAX);
    EXPECT_RUN(&w, "set k abc", "OK");
    EXPECT_RUN(&w, "bitcount k 1", "7");
    world_deinit(&w);
}

TEST(object_encoding_names_the_compact_encodings_of_redis_8)
{
    WORLD(w);
    EXPECT_RUN(&w, "rpush l a", "1");
    EXPECT_RUN(&w, "sadd s 1", "1");
    EXPECT_RUN(&w, "hsetex h ex 100 fields 1 a 1", "1");
    EXPECT_RUN(&w, "object encoding l", "'listpack'");
    EXPECT_RUN(&w, "object encoding h", "'listpackex'");
    EXPECT_RUN(&w, "object encoding s", "'intset'");
    world_add(&w, "sadd s", "m", 0, 127);
    EXPECT_RUN(&w, "object encoding s", "'listpack'");
    EXPECT_RUN(&w, "sadd s 2", "1");
    EXPECT_RUN(&w, "object encoding s", "'hashtable'");
    world_add(&w, "rpush l", "element", 0, 1000);
    EXPECT_RUN(&w, "object encoding l", "'quicklist'");
    world_deinit(&w);
}
