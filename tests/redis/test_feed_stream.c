/* The rules for reading a feed's stream: rights, protection from clients, retention and gaps. */
#include "redis/world.h"
#include "redis/acl/user.h"
#include "redis/encoding/feed_stream.h"

#define KEY "__feed__:f"
#define EXPECT_ERROR(w, line, start)                                                               \
    assert_true(bytes_starts_with(bytes_str(world_run((w), (line))), (start)))

static void create(struct world *w, struct feed_stream_spec spec)
{
    assert_true(feed_stream_create(world_begin(w), BYTES(KEY), &spec));
    world_commit(w);
}

/* Appends `count` entries, or with a count of 0 the overflow entry. Each takes 29 bytes. */
static void append(struct world *w, int count)
{
    struct feed_stream f;
    assert_true(feed_stream_open(world_begin(w), BYTES(KEY), &f));
    for (int i = 0; i < count; i++) feed_stream_append(&f, BYTES("\5value\6secret"));
    if (!count) feed_stream_fail(&f);
    feed_stream_end(&f);
    world_commit(w);
}

static void start(struct world *w, uint64_t max_entries, int entries)
{
    w->now_ms = 1000;
    create(w, (struct feed_stream_spec){1, BYTES("app:*"), 6, max_entries});
    append(w, entries);
}

TEST(a_reader_needs_the_right_to_every_key_and_database_of_the_feed)
{
    static const char *const reads[] = {"xread streams " KEY " 0",
                                        "xrange " KEY " - +",
                                        "xrevrange " KEY " + -",
                                        "xinfo stream " KEY,
                                        "xinfo stream " KEY " full",
                                        "xreadgroup group g c streams " KEY " 0",
                                        "xclaim " KEY " g c 0 1000-0 force",
                                        "xautoclaim " KEY " g c 0 0"};
    static const struct {
        const char *rules;
        bool allowed;
    } users[] = {{"~*", true},
                 {"%R~app:*", true},
                 {"~a* db=1,2", true},
                 {"~app:1*", false},
                 {"%W~app:*", false},
                 {"~* db=1", false},
                 {"~app:? ~app:", false},
                 {"~x (~app:* db=1) (~app:* db=2)", true},
                 {"~x (~app:* db=1) (~y* db=2)", false}};
    WORLD(w);
    start(&w, 0, 1);
    EXPECT_RUN(&w, "xgroup create " KEY " g 0", "OK");
    (void)world_run(&w, "xreadgroup group g c streams " KEY " >");
    for (size_t i = 0; i < sizeof users / sizeof *users; i++) {
        struct user u;
        user_init(&u, NULL, 1, BYTES("reader"));
        assert_true(user_apply(&u, BYTES("on +@all"), &w.text));
        assert_true(user_apply(&u, bytes_str(users[i].rules), &w.text));
        w.user = &u;
        for (size_t k = 0; k < sizeof reads / sizeof *reads; k++) {
            const char *reply = world_run(&w, reads[k]);
            assert_int_equal(strstr(reply, "secret") != NULL, users[i].allowed);
            assert_int_equal(strstr(reply, "NOPERM") != NULL, !users[i].allowed);
        }
        user_deinit(&u);
    }
    world_deinit(&w);
}

TEST(clients_cannot_change_or_copy_the_events)
{
    static const char *const rejected[] = {
        "xadd " KEY " * op forged",       "xdel " KEY " 1000-0",
        "xtrim " KEY " maxlen 0",         "xdelex " KEY " ids 1 1000-0",
        "xackdel " KEY " g ids 1 1000-0", "xsetid " KEY " 2000-0"};
    WORLD(w);
    start(&w, 0, 500);
    for (size_t i = 0; i < sizeof rejected / sizeof *rejected; i++)
        EXPECT_ERROR(&w, rejected[i], "ERR keys that start with __feed__:");
    EXPECT_RUN(&w, "dump " KEY, "nil");
    EXPECT_RUN(&w, "copy " KEY " other", "0");
    EXPECT_RUN(&w, "rename " KEY " other", "ERR no such key");
    EXPECT_RUN(&w, "pexpire " KEY " 1", "0");
    EXPECT_RUN(&w, "keys *", "[]");
    EXPECT_RUN(&w, "set " KEY " x", "OK");
    EXPECT_RUN(&w, "del " KEY, "1");
    EXPECT_RUN(&w, "xlen " KEY, "500");
    assert_true(feed_stream_drop(world_begin(&w), BYTES(KEY)));
    world_commit(&w);
    assert_int_equal(w.count, 0);
    EXPECT_ERROR(&w, "xread streams " KEY " 0", "NOFEED");
    EXPECT_ERROR(&w, "xgroup create " KEY " g 0 mkstream", "NOFEED");
    world_deinit(&w);
}

TEST(retention_limits_entries_and_bytes_but_keeps_the_newest_entry)
{
    WORLD(w);
    start(&w, 300, 1000);
    EXPECT_RUN(&w, "xlen " KEY, "300");
    create(&w, (struct feed_stream_spec){2, BYTES("*"), 1, .max_bytes = 29 * 10});
    for (int i = 0; i < 5; i++) append(&w, 7);
    EXPECT_RUN(&w, "xlen " KEY, "10");
    create(&w, (struct feed_stream_spec){3, BYTES("*"), 1, .max_bytes = 1});
    append(&w, 2);
    EXPECT_RUN(&w, "xlen " KEY, "1");
    world_deinit(&w);
}

TEST(a_read_continues_only_from_an_id_after_which_nothing_is_missing)
{
    WORLD(w);
    start(&w, 2, 2);
    EXPECT_ERROR(&w, "xread streams " KEY " 0", "[[");
    append(&w, 2); /* 1000-0 and 1000-1 are removed */
    EXPECT_ERROR(&w, "xread streams " KEY " 0", "FEEDGAP");
    EXPECT_ERROR(&w, "xread streams " KEY " 1000-0", "FEEDGAP");
    EXPECT_ERROR(&w, "xread streams " KEY " 1000-1", "[[");
    EXPECT_ERROR(&w, "xread streams " KEY " +", "[[");
    EXPECT_RUN(&w, "xread streams " KEY " $", "nil-array");
    EXPECT_RUN(&w, "xread streams " KEY " 1000-4", "nil-array");
    EXPECT_ERROR(&w, "xrange " KEY " (1000-0 +", "FEEDGAP");
    EXPECT_ERROR(&w, "xrange " KEY " (1000-1 +", "[['1000-2'");
    EXPECT_ERROR(&w, "xrange " KEY " - +", "[['1000-2'");
    w.now_ms = 2000;
    create(&w, (struct feed_stream_spec){2, BYTES("*"), 1});
    append(&w, 1);
    EXPECT_ERROR(&w, "xread streams " KEY " 1000-3", "FEEDGAP");
    world_deinit(&w);
}

TEST(a_group_gets_an_error_for_removed_entries_that_are_unread_or_pending)
{
    static const char *const reads[] = {
        "xreadgroup group g c streams " KEY " >", "xreadgroup group g c streams " KEY " 0",
        "xclaim " KEY " g d 0 1000-0", "xautoclaim " KEY " g d 0 0"};
    WORLD(w);
    start(&w, 2, 2);
    EXPECT_RUN(&w, "xgroup create " KEY " g 0", "OK");
    EXPECT_ERROR(&w, reads[0], "[[");
    EXPECT_ERROR(&w, "xgroup delconsumer " KEY " g c", "ERR the group would lose");
    append(&w, 1);
    for (size_t i = 0; i < 4; i++) EXPECT_ERROR(&w, reads[i], "FEEDGAP");
    EXPECT_RUN(&w, "xack " KEY " g 1000-0 1000-1", "2");
    append(&w, 2);
    EXPECT_ERROR(&w, reads[0], "FEEDGAP");
    EXPECT_ERROR(&w, "xgroup setid " KEY " g 0", "FEEDGAP");
    EXPECT_RUN(&w, "xgroup setid " KEY " g 1000-2", "OK");
    EXPECT_ERROR(&w, reads[0], "[[");
    world_deinit(&w);
}

TEST(a_feed_that_has_overflowed_ends_with_an_error)
{
    WORLD(w);
    start(&w, 0, 1);
    append(&w, 0);
    append(&w, 1);
    EXPECT_RUN(&w, "xread streams " KEY " 1000-0",
               "[['" KEY "', [['1000-1', ['op', 'overflow']]]]]");
    EXPECT_ERROR(&w, "xread streams " KEY " 1000-1", "FEEDGAP");
    EXPECT_ERROR(&w, "xread streams " KEY " $", "FEEDGAP");
    world_deinit(&w);
}
