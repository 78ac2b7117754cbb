/* The writing side of change feeds (src/features/feeds/README.md). All times are simulated. With
 * GROUPS groups, the keys {a} and {b} are in different groups. */
#include "node/cluster.h"
#include "features/feeds/node/feed_outbox.h"
#include "node/replica/replica.h"
#include "redis/protocol/reply_parse.h"

#define OK     "+OK\r\n"
#define GROUPS 4
/* The events of a flush of GROUPS groups. */
#define FLUSHED(op) op " 0 4095;" op " 4096 8191;" op " 8192 12287;" op " 12288 16383;"

struct fixture {
    struct cluster c;
    struct client *k;
    struct buf reply, events;
    char last_id[48];
    uint32_t transactions; /* changes of the txn field in `events` */
};

static struct parsed_reply next_reply(struct fixture *f, struct client *k)
{
    struct buf storage = {0};
    buf_clear(&f->reply);
    buf_append_bytes(&f->reply, client_reply(k, &storage));
    buf_u8(&f->reply, 0);
    buf_deinit(&storage);
    return reply_parse(bytes_of(f->reply.data, f->reply.size - 1));
}

static struct parsed_reply call(struct fixture *f, const char *line)
{
    client_sendf(f->k, "%s", line);
    return next_reply(f, f->k);
}

/* Runs the commands that semicolons separate. */
static void run(struct fixture *f, const char *lines)
{
    for (const char *at = lines; *at;) {
        int size = (int)strcspn(at, ";");
        client_sendf(f->k, "%.*s", size, at);
        if (next_reply(f, f->k).failure) fail_msg("%.*s: %s", size, at, (char *)f->reply.data);
        at += size + (at[size] == ';');
    }
}

static void expect_reply(struct fixture *f, const char *line, const char *part)
{
    (void)call(f, line);
    if (!strstr((char *)f->reply.data, part)) fail_msg("%s: %s", line, (char *)f->reply.data);
}

static void set_up(struct fixture *f, uint32_t nodes, uint32_t groups, const char *commands)
{
    *f = (struct fixture){.last_id = "0"};
    cluster_init_large(&f->c, nodes, groups, nodes);
    f->k = client_open(&f->c, nodes - 1);
    run(f, commands);
}

static void tear_down(struct fixture *f)
{
    cluster_deinit(&f->c);
    buf_deinit(&f->reply), buf_deinit(&f->events);
}

/* Appends "op db key type", the value or the fields, and a semicolon. */
static void describe(struct fixture *f, struct parsed_reply fields, struct buf *txn)
{
    struct parsed_reply name, value;
    while (reply_parse_next(&fields, &name) && reply_parse_next(&fields, &value)) {
        if (bytes_equal(value.bytes, BYTES("marker"))) return;
        if (bytes_equal(name.bytes, BYTES("txn"))) {
            f->transactions += !bytes_equal(buf_bytes(txn), value.bytes);
            buf_clear(txn), buf_append_bytes(txn, value.bytes);
        } else if (strchr("+-?", name.bytes.data[0])) {
            buf_append_bytes(&f->events, name.bytes), buf_u8(&f->events, '=');
            buf_append_bytes(&f->events, value.bytes), buf_u8(&f->events, ' ');
        } else if (bytes_equal(name.bytes, BYTES("expire")) ||
                   bytes_equal(name.bytes, BYTES("omitted"))) {
            buf_append_bytes(&f->events, name.bytes), buf_u8(&f->events, ' ');
        } else if (!bytes_equal(name.bytes, BYTES("pos")) &&
                   !bytes_equal(name.bytes, BYTES("slot")) &&
                   !bytes_equal(name.bytes, BYTES("time"))) {
            buf_append_bytes(&f->events, value.bytes), buf_u8(&f->events, ' ');
        }
    }
    f->events.data[f->events.size - 1] = ';';
}

/* Returns the new events of the feed f. */
static const char *events(struct fixture *f)
{
    struct parsed_reply entries, entry, id, fields;
    struct buf txn = {0};
    cluster_run(&f->c, 300);
    buf_clear(&f->events);
    f->transactions = 0;
    client_sendf(f->k, "XRANGE __feed__:f %s%s +", f->last_id[1] ? "(" : "", f->last_id);
    entries = next_reply(f, f->k);
    assert_int_equal(entries.type, REPLY_TYPE_ARRAY);
    while (reply_parse_next(&entries, &entry) && reply_parse_next(&entry, &id) &&
           reply_parse_next(&entry, &fields)) {
        snprintf(f->last_id, sizeof f->last_id, "%.*s", (int)id.bytes.size, id.bytes.data);
        describe(f, fields, &txn);
        while (reply_parse_next(&fields, &id)) continue;
        entries.bytes = fields.bytes;
    }
    buf_u8(&f->events, 0);
    buf_deinit(&txn);
    return (const char *)f->events.data;
}

static size_t occurrences(const char *text, const char *part)
{
    size_t count = 0;
    for (; (text = strstr(text, part)); text++) count++;
    return count;
}

/* Expects exactly these events, in any order. */
static void expect_events(struct fixture *f, const char *commands, const char *expected)
{
    char one[128];
    run(f, commands);
    const char *got = events(f);
    bool good = strlen(got) == strlen(expected);
    for (const char *at = expected; *at; at += strlen(one)) {
        snprintf(one, sizeof one, "%.*s", (int)strcspn(at, ";") + 1, at);
        good &= strstr(got, one) != NULL;
    }
    if (!good) fail_msg("%s\nexpected %s\n     got %s", commands, expected, got);
}

static void fill_hash(struct fixture *f, const char *key, int fields)
{
    struct buf line = {0};
    for (int i = 0; i < fields; i += 100) {
        buf_clear(&line);
        buf_printf(&line, "HSET %s", key);
        for (int j = i; j < i + 100; j++) buf_printf(&line, " f%d %040d", j, j);
        buf_append(&line, "\r\n", 2);
        client_send(f->k, buf_bytes(&line));
        client_expect(f->k, ":100\r\n");
    }
    buf_deinit(&line);
}

static struct group *group_of_key(struct fixture *f, uint32_t node, const char *key)
{
    struct node *n = f->c.member[node].node;
    for (uint32_t i = 0;; i++)
        if (n->group[i]->id == n->slot_group[node_slot(n, bytes_str(key))]) return n->group[i];
}

static bool count_row(void *ctx, struct bytes key, struct bytes value)
{
    (void)value;
    *(size_t *)ctx += key.data[2] == KEYS_FEED_EVENT || key.data[2] == KEYS_FEED_PROGRESS ||
                      keys_is_hidden_meta(key);
    return true;
}

static size_t feed_rows(struct group *g)
{
    uint8_t lo[2], hi[2];
    size_t count = 0;
    be16_put(lo, g->slot_lo), be16_put(hi, g->slot_hi);
    (void)layers_range(g->shard->layers, bytes_of(lo, 2), bytes_of(hi, 2), false, true, count_row,
                       &count);
    return count;
}

TEST(commands_report_their_name_and_the_new_value)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, "FEED CREATE f MATCH {* MAXVALUE 8");
    expect_events(&f, "SET {a} 1;SET other 1;INCR {a};GET {a};SETNX {a} 5",
                  "set 0 {a} string 1;incr 0 {a} string 2;");
    expect_events(&f, "APPEND {a} 12345678", "append 0 {a} string omitted;");
    expect_events(&f, "SETRANGE {a} 100000 x;SETRANGE {a} 5 y",
                  "setrange 0 {a} string omitted;setrange 0 {a} string omitted;");
    expect_events(&f, "DEL {a};HSET {a} x 1 y 123456789",
                  "del 0 {a} none;hset 0 {a} hash all +x=1 ?y=;");
    expect_events(&f, "RENAME {a} {b}", "rename 0 {a} none;rename 0 {b} hash all +x=1 ?y=;");
    assert_int_equal(f.transactions, 1);
    expect_events(&f, "MOVE {b} 3", "move 0 {b} none;move 3 {b} hash all +x=1 ?y=;");
    expect_events(&f, "SWAPDB 0 3", "swapdb 3 {b} none;swapdb 0 {b} hash all +x=1 ?y=;");
    expect_events(&f, "MULTI;FLUSHDB;EXEC", FLUSHED("flushdb 0"));
    expect_events(&f, "EVAL \"redis.call('set','{a}',1) redis.call('sadd','{b}',1)\" 0",
                  "set 0 {a} string 1;sadd 0 {b} set;");
    assert_int_equal(f.transactions, 1);
    expect_events(&f, "BEGIN;SET {a} 2;ROLLBACK;BEGIN;SET {a} 3;COMMIT", "set 0 {a} string 3;");
    struct client *blocked = client_open(&f.c, 0);
    client_sendf(blocked, "BLPOP {a}q 0");
    cluster_run(&f.c, 50);
    expect_events(&f, "RPUSH {a}q 1", "rpush 0 {a}q list;blpop 0 {a}q none;");
    tear_down(&f);
}

TEST(expiry_and_eviction_are_events)
{
    struct fixture f;
    set_up(&f, 1, 1, "HSET h x 1 y 2;HPEXPIRE h 100 FIELDS 1 x;FEED CREATE f MATCH *");
    expect_events(&f, "SET s 1 PX 50",
                  "set 0 s string expire 1;expired 0 s none;hexpired 0 h hash all +y=2;");
    expect_events(&f, "SYNOD FOLLOW START;SYNOD FOLLOW ATTACH;SET s 1 PXAT 1;RESET",
                  "set 0 s string expire 1;");
    expect_events(&f, "SYNOD FOLLOW STOP;INCR s;DEL s",
                  "expired 0 s none;incr 0 s string 1;del 0 s none;");
    expect_events(&f, "CONFIG SET maxmemory-policy allkeys-lru maxmemory 1", "evicted 0 h none;");
    tear_down(&f);
}

/* Expects one event with these fields around the stream's origin, which is random. */
static void expect_end(struct fixture *f, const char *commands, const char *head, unsigned added)
{
    unsigned got;
    int size = 0;
    run(f, commands);
    const char *text = events(f);
    if (strncmp(text, head, strlen(head)) != 0 ||
        sscanf(text + strlen(head), " %*[0-9] %u;%n", &got, &size) != 1 || got != added ||
        text[strlen(head) + size])
        fail_msg("%s: %s", commands, text);
}

TEST(streamends_reports_each_way_in_which_a_stream_leaves_its_key)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, "FEED CREATE f MATCH {a}* STREAMENDS");
    expect_events(&f, "SET {a}t 1;DEL {a}t;XADD {b} * f v;XADD {a} * f v;EXPIRE {a} 99", "");
    for (int i = 0; i < 600; i++) run(&f, "XADD {a} * field a-value-that-fills-the-packed-form");
    expect_events(&f, "XTRIM {a} MAXLEN 0", "");
    expect_end(&f, "DEL {a}", "del 0 {a} none", 601);
    expect_end(&f, "XADD {a} * f v;SET {a} 1", "set 0 {a} string", 1);
    expect_end(&f, "DEL {a};XADD {a} * f v;PEXPIRE {a} 5", "expired 0 {a} none", 1);
    expect_end(&f, "XADD {a} * f v;MULTI;DEL {a};XADD {a} * f v;EXEC", "xadd 0 {a} stream", 1);
    expect_end(&f, "COPY {b} {a} REPLACE", "copy 0 {a} stream", 1);
    expect_end(&f, "XADD {a} * f v;COPY {b} {a} REPLACE", "copy 0 {a} stream", 2);
    expect_end(&f, "XADD {a} * f v;XADD {b} * f w;COPY {b} {a} REPLACE", "copy 0 {a} stream", 2);
    expect_end(&f, "COPY {a} x{a};XADD {a} * f v;XADD x{a} * f w;RENAME x{a} {a}",
               "rename 0 {a} stream", 3);
    expect_end(&f, "XADD x{a} * f v;RENAME x{a} {a}", "rename 0 {a} stream", 3);
    expect_end(&f, "EVAL \"redis.call('RESTORE','{a}',0,redis.call('DUMP','{a}'),'REPLACE')\" 0",
               "restore 0 {a} stream", 1);
    expect_end(&f, "RENAME {a} {b}", "rename 0 {a} none", 1);
    expect_end(&f, "XADD {a} * f v;MOVE {a} 1", "move 0 {a} none", 1);
    expect_end(&f, "SWAPDB 0 1", "swapdb 1 {a} none", 1);
    expect_events(&f, "FLUSHALL", FLUSHED("flushall"));
    tear_down(&f);
}

TEST(streamends_counts_the_entries_that_a_transaction_adds_before_it_removes_their_stream)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, "FEED CREATE f MATCH {a}* STREAMENDS");
    expect_end(&f, "MULTI;XADD {a} * f v;XADD {a} * f v;DEL {a};EXEC", "del 0 {a} none", 2);
    expect_end(&f, "MULTI;XADD {a} * f v;RENAME {a} {b};EXEC", "rename 0 {a} none", 1);
    expect_end(&f, "EVAL \"redis.call('XADD','{a}','*',1,2) redis.call('DEL','{a}')\" 0",
               "del 0 {a} none", 1);
    expect_end(&f, "BEGIN;XADD {a} * f v;DEL {a};COMMIT", "del 0 {a} none", 1);
    expect_events(&f, "MULTI;XADD {a} * f v;EXPIRE {a} 99;PERSIST {a};XTRIM {a} MAXLEN 0;EXEC", "");
    for (int i = 0; i < 599; i++) run(&f, "XADD {a} * field a-value-that-fills-the-packed-form");
    expect_end(&f, "MULTI;XADD {a} * f v;XADD {a} * f v;DEL {a} {b};XADD {a} * f v;EXEC",
               "xadd 0 {a} stream", 602);
    tear_down(&f);
}

TEST(streamends_reports_the_streams_that_one_batch_creates_and_deletes)
{
    struct fixture f;
    SCOPED_BUF lines = {0};
    set_up(&f, 3, GROUPS, "FEED CREATE f MATCH * STREAMENDS");
    cluster_run(&f.c, 4000);
    for (int i = 0; i < 200; i++)
        buf_printf(&lines, "XADD %d * f v\r\nXADD %d * f v\r\nDEL %d\r\n", i % 9, i % 9, i % 9);
    client_send(f.k, buf_bytes(&lines));
    for (int i = 0; i < 600; i++) assert_false(next_reply(&f, f.k).failure);
    const char *text = events(&f);
    assert_int_equal(occurrences(text, ";"), 200);
    assert_int_equal(occurrences(text, " 2;"), 200);
    expect_reply(&f, "INFO everything", "transaction_batches:");
    assert_null(strstr((char *)f.reply.data, "transaction_batches:0"));
    tear_down(&f);
}

TEST(an_idle_feed_with_streamends_does_not_grow_and_its_readers_are_late_only_for_events)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, "FEED CREATE f MATCH * STREAMENDS");
    cluster_run(&f.c, 3000);
    (void)events(&f);
    client_sendf(f.k, "FEED ACK f r %s", f.last_id);
    client_expect(f.k, OK);
    cluster_run(&f.c, 70000);
    expect_reply(&f, "XLEN __feed__:f", ":1\r");
    run(&f, "XADD s * f v;DEL s");
    cluster_run(&f.c, 3000);
    expect_reply(&f, "FEED READERS f", "current");
    cluster_run(&f.c, 70000);
    expect_reply(&f, "FEED READERS f", "late");
    expect_reply(&f, "XLEN __feed__:f", ":3\r");
    expect_reply(&f, "FEED CREATE g MATCH * STREAMENDS SNAPSHOT", "excludes");
    tear_down(&f);
}

TEST(a_flush_is_one_event_for_each_range_of_slots)
{
    struct fixture f;
    set_up(&f, 3, GROUPS, "SET {a} 1;SELECT 5;SET {b} 1;FEED CREATE f MATCH * DB 5");
    expect_events(&f, "FLUSHALL", FLUSHED("flushall"));
    assert_int_equal(f.transactions, 1);
    expect_events(&f, "FLUSHDB", FLUSHED("flushdb 5"));
    expect_events(&f, "SELECT 0;FLUSHDB;SELECT 5;SET c 1", "set 5 c string 1;");
    tear_down(&f);
}

TEST(the_events_of_a_transaction_follow_its_flush)
{
    struct fixture f;
    set_up(&f, 1, 1, "FEED CREATE f MATCH *");
    run(&f, "MULTI;SET a 1;SET b 1;MOVE b 1;FLUSHDB;SET c 1;EXEC");
    assert_string_equal(events(&f), "flushdb 0 0 16383;move 1 b string 1;set 0 c string 1;");
    tear_down(&f);
}

TEST(flushall_deletes_the_keys_of_databases_that_can_no_longer_be_selected)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, "");
    f.c.member[0].node->config.databases = KEYS_DATABASES;
    run(&f, "SELECT 63;SET {a} 1;SELECT 0;FEED CREATE f MATCH *");
    f.c.member[0].node->config.databases = 2;
    expect_events(&f, "FLUSHALL", FLUSHED("flushall"));
    f.c.member[0].node->config.databases = KEYS_DATABASES;
    expect_reply(&f, "SELECT 63", OK), expect_reply(&f, "DBSIZE", ":0\r");
    tear_down(&f);
}

TEST(the_writes_of_a_migration_are_events)
{
    struct fixture f;
    set_up(&f, 3, GROUPS, "SYNOD FOLLOW START;SYNOD FOLLOW ATTACH;SET old 1 PXAT 1");
    expect_events(&f, "FEED CREATE f MATCH * SNAPSHOT DB 0", "snapshot 0 old string expire 1;");
    expect_events(&f, "MULTI;SYNOD FOLLOW ADVANCE s \"\" 1;PERSIST old;SET {b} 2;EXEC",
                  "persist 0 old string 1;set 0 {b} string 2;");
    expect_events(&f, "FLUSHALL", FLUSHED("flushall"));
    tear_down(&f);
}

TEST(a_consumer_group_reads_a_feed_during_a_migration)
{
    struct fixture f;
    set_up(&f, 3, GROUPS, "XGROUP CREATE {__feed__:f}s g 0 MKSTREAM;FEED CREATE f MATCH *");
    run(&f, "SYNOD FOLLOW START;XGROUP CREATE __feed__:f g $");
    expect_reply(&f, "XREADGROUP GROUP g c BLOCK 0 STREAMS __feed__:f >", "marker");
    for (int i = 0; i < 5; i++) client_sendf(f.k, "XACK __feed__:f g 1-%d", i);
    for (int i = 0; i < 5; i++) client_expect(f.k, ":0\r\n");
    run(&f, "XAUTOCLAIM __feed__:f g d 0 0");
    expect_reply(&f, "XREADGROUP GROUP g c STREAMS __feed__:f {__feed__:f}s > >", "-READONLY");
    expect_reply(&f, "SET __feed__:f 1", "-READONLY");
    tear_down(&f);
}

TEST(the_initial_data_covers_all_databases)
{
    struct fixture f;
    set_up(&f, 3, GROUPS, "SELECT 2;SET {a} 1;SELECT 15;SET {b} 2;SADD other 1");
    expect_events(&f, "FEED CREATE f MATCH {* SNAPSHOT",
                  "snapshot 2 {a} string 1;snapshot 15 {b} string 2;");
    cluster_run(&f.c, 2000);
    expect_reply(&f, "FEED INFO f", "snapshot\r\n$4\r\ndone");
    tear_down(&f);
}

TEST(a_large_hash_arrives_in_parts_and_then_field_by_field)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, "");
    fill_hash(&f, "{a}", 3000);
    run(&f, "FEED CREATE f MATCH * SNAPSHOT DB 0");
    assert_int_equal(occurrences(events(&f), " +f"), 3000);
    assert_int_equal(occurrences((char *)f.events.data, " hash all "), 1);
    assert_true(occurrences((char *)f.events.data, " hash changed ") > 1);
    expect_events(&f, "HSET {a} f7 x;HDEL {a} f8 none",
                  "hset 0 {a} hash changed +f7=x;hdel 0 {a} hash changed -f8=;");
    run(&f, "COPY {a} {b}");
    assert_int_equal(occurrences(events(&f), " +f"), 2999);
    tear_down(&f);
}

TEST(transactions_that_commit_as_one_batch_have_their_own_events)
{
    struct fixture f;
    char expected[32];
    set_up(&f, 1, GROUPS, "FEED CREATE f MATCH {a}");
    for (int i = 0; i < 20; i++) client_sendf(f.k, "MSET {a} %d {b} %d", i, i);
    for (int i = 0; i < 20; i++) client_expect(f.k, OK);
    assert_true(f.c.member[0].node->coordinator.batches.committed > 0);
    const char *got = events(&f);
    for (int i = 0; i < 20; i++, got += strlen(expected)) {
        snprintf(expected, sizeof expected, "mset 0 {a} string %d;", i);
        assert_memory_equal(got, expected, strlen(expected));
    }
    assert_int_equal(f.transactions, 20);
    tear_down(&f);
}

TEST(a_batch_that_began_before_the_feed_reports_each_of_its_commands)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, "SET {c} 0");
    struct client *holder = client_open(&f.c, 0), *early = client_open(&f.c, 0);
    client_check(holder, "BEGIN", OK);
    client_check(holder, "SET {c} 1", OK);
    client_sendf(early, "MSET {a} 1 {b} 1\r\nMSET {a} 2 {b} 2\r\n"
                        "EVAL \"return redis.call('incr', '{c}')\" 1 {b}");
    cluster_run(&f.c, 5);
    run(&f, "FEED CREATE f MATCH {a}");
    client_check(holder, "ROLLBACK", OK);
    cluster_run(&f.c, 500);
    expect_events(&f, "", "mset 0 {a} string 1;mset 0 {a} string 2;");
    tear_down(&f);
}

TEST(a_transaction_that_began_before_the_feed_is_reported)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, "SETRANGE {b}long 100000 x");
    struct client *early = client_open(&f.c, 0);
    client_check(early, "BEGIN", OK);
    client_check(early, "SET {a} 1", OK);
    client_check(early, "SETRANGE {b}long 5 y", ":100001\r\n");
    run(&f, "FEED CREATE f MATCH *");
    client_check(early, "COMMIT", OK);
    expect_events(&f, "", "write 0 {a} string 1;write 0 {b}long string omitted;");
    tear_down(&f);
}

TEST(a_change_that_keeps_the_size_of_a_large_collection_is_reported)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, "EVAL \"for i=1000,3000 do redis.call('rpush','{a}',i) end\" 0");
    fill_hash(&f, "{b}", 300);
    run(&f, "HSET {b} x 1");
    struct client *early = client_open(&f.c, 0);
    client_check(early, "BEGIN", OK);
    client_check(early, "HSET {b} x 2", ":0\r\n");
    run(&f, "FEED CREATE f MATCH *");
    expect_events(&f, "LSET {a} 1000 same", "lset 0 {a} list;");
    client_check(early, "COMMIT", OK);
    assert_non_null(strstr(events(&f), " +x=2"));
    tear_down(&f);
}

static void write_many(struct fixture *f, int count)
{
    for (int i = 0; i < count; i++) client_sendf(f->k, "SET {a}%d 1", i);
    for (int i = 0; i < count; i++) client_expect(f->k, OK);
}

TEST(writers_and_expiry_wait_for_a_relay_that_makes_progress)
{
    struct fixture f;
    set_up(&f, 3, GROUPS, "FEED CREATE f MATCH * BACKLOG 16384");
    write_many(&f, 1000);
    assert_int_equal(occurrences(events(&f), "set 0 "), 1000);
    run(&f, "EVAL \"for i=0,999 do redis.call('pexpire','{a}'..i,400) end\" 0");
    cluster_run(&f.c, 2000);
    assert_int_equal(occurrences(events(&f), "expired 0 "), 1000);
    tear_down(&f);
}

/* The events of the 40 transactions have about four times the size of the backlog. */
TEST(prepared_transactions_wait_for_the_relay_instead_of_ending_the_feed)
{
    struct fixture f = {.last_id = "0"};
    struct client *writer[40];
    cluster_init_unbatched(&f.c, 3, GROUPS, 3);
    f.k = client_open(&f.c, 0);
    run(&f, "FEED CREATE f MATCH * BACKLOG 32768");
    for (int i = 0; i < 40; i++) writer[i] = client_open(&f.c, 0);
    for (int i = 0; i < 40; i++)
        client_sendf(writer[i],
                     "EVAL \"for i=1,2 do redis.call('set',KEYS[i],('x'):rep(3000)) end\" 2 "
                     "{a}%d {b}%d",
                     i, i);
    for (int i = 0; i < 40; i++) client_expect(writer[i], "$-1\r\n");
    cluster_run(&f.c, 1000);
    expect_reply(&f, "FEED INFO f", "active");
    assert_int_equal(occurrences(events(&f), "set 0 "), 80);
    tear_down(&f);
}

/* Lets other files fill the disk, or deletes them. */
static void set_disk_full(struct fixture *f, bool full)
{
    struct world_disk *disk = world_disk(f->c.w, 0);
    for (int i = 0; i < 3; i++) { /* the WAL shrinks in response */
        int64_t free_bytes = io_disk_free_bytes(world_io(f->c.w, 0));
        disk->taken = full ? disk->taken + (uint64_t)free_bytes - (400u << 10) : 0;
        cluster_run(&f->c, 1200);
    }
    assert_int_equal(f->c.member[0].node->wal_status.full, full);
}

/* The outboxes of this node may grow by 1,024 small events on a full disk. */
static void set_up_full_disk(struct fixture *f)
{
    *f = (struct fixture){.last_id = "0"};
    cluster_init(&f->c, 1, GROUPS, 1);
    f->k = client_open(&f->c, 0);
    write_many(f, 3000);
    run(f, "FEED CREATE f MATCH *");
    set_disk_full(f, true);
}

TEST(a_few_deletes_on_a_full_disk_reach_the_stream_once_there_is_space)
{
    struct fixture f;
    set_up_full_disk(&f);
    expect_events(&f, "DEL {a}1", "");
    set_disk_full(&f, false);
    expect_events(&f, "", "del 0 {a}1 none;");
    tear_down(&f);
}

TEST(many_deletes_on_a_full_disk_end_the_feed_instead_of_using_up_the_reserve)
{
    struct fixture f;
    set_up_full_disk(&f);
    run(&f, "DELMATCH *");
    expect_reply(&f, "DBSIZE", ":0\r");
    expect_reply(&f, "INFO feeds", "feed_overflows:1\r");
    assert_in_range(feed_rows(group_of_key(&f, 0, "{a}")), 1024, 1600);
    run(&f, "FEED DROP f");
    assert_int_equal(feed_rows(group_of_key(&f, 0, "{a}")), 0);
    tear_down(&f);
}

TEST(flushall_on_a_full_disk_keeps_the_feed)
{
    struct fixture f;
    set_up_full_disk(&f);
    run(&f, "FLUSHALL");
    expect_reply(&f, "DBSIZE", ":0\r");
    set_disk_full(&f, false);
    expect_events(&f, "", FLUSHED("flushall"));
    tear_down(&f);
}

TEST(deletes_that_cannot_be_flushed_leave_room_for_feed_drop_and_flushall, CI)
{
    struct fixture f = {0};
    cluster_init(&f.c, 1, 1, 1);
    f.k = client_open(&f.c, 0);
    struct client *deleter = client_open(&f.c, 0);
    run(&f, "FEED CREATE f MATCH other");
    for (int i = 0; i < 4000; i++) client_sendf(f.k, "SET %0900d 1", i);
    for (int i = 0; i < 4000; i++) client_expect(f.k, OK);
    set_disk_full(&f, true);
    engine_mem_set_full(f.c.member[0].disk, true);
    for (int i = 0; i < 4000; i++) {
        client_sendf(deleter, "DEL %0900d", i);
        world_disk(f.c.w, 0)->taken += (uint64_t)io_disk_free_bytes(world_io(f.c.w, 0));
        if (i % 20 == 0) cluster_run(&f.c, 20);
    }
    run(&f, "FEED DROP f;FLUSHALL");
    expect_reply(&f, "DBSIZE", ":0\r");
    tear_down(&f);
}

/* Returns a cluster of two nodes without replication, in which {a} and the stream are on
 * different nodes. */
static void set_up_apart(struct fixture *f, const char *create)
{
    *f = (struct fixture){.last_id = "0"};
    cluster_init_large(&f->c, 2, 16, 1);
    uint32_t writer = cluster_leader(&f->c, group_of_key(f, 0, "{a}")->id);
    assert_int_not_equal(writer, cluster_leader(&f->c, group_of_key(f, 0, "__feed__:f")->id));
    f->k = client_open(&f->c, writer);
    run(f, create);
}

/* The full disk of the stream's node keeps the event in the outbox. The group that splits is on the
 * other node, because a full disk would delay the split too. */
TEST(a_split_waits_for_the_delivery_of_a_flush)
{
    struct fixture f;
    char commands[80];
    set_up_apart(&f, "FEED CREATE f MATCH *");
    uint32_t full = cluster_leader(&f.c, group_of_key(&f, 0, "__feed__:f")->id);
    uint32_t id = group_of_key(&f, 0, "{a}")->id;
    const struct shard *shard = f.c.member[1 - full].node->group[id]->shard;
    uint16_t slot_hi = shard->slot_hi;
    world_disk(f.c.w, full)->taken += (uint64_t)io_disk_free_bytes(world_io(f.c.w, full)) - 4096;
    cluster_run(&f.c, 3000);
    snprintf(commands, sizeof commands, "FLUSHALL;SYNOD GROUP SPLIT %u", id);
    run(&f, commands);
    cluster_run(&f.c, 3000);
    assert_int_equal(shard->slot_hi, slot_hi);
    world_disk(f.c.w, full)->taken = 0;
    cluster_run(&f.c, 10000);
    assert_true(shard->slot_hi < slot_hi);
    tear_down(&f);
}

TEST(events_wait_in_the_outbox_while_the_stream_is_unreachable)
{
    struct fixture f;
    set_up_apart(&f, "FEED CREATE f MATCH *");
    cluster_isolate(&f.c, 0, true);
    write_many(&f, 100);
    expect_reply(&f, "INFO feeds", "feed_backlog_events:100\r");
    cluster_isolate(&f.c, 0, false);
    cluster_run(&f.c, 12000);
    assert_int_equal(occurrences(events(&f), "set 0 "), 100);
    expect_reply(&f, "INFO feeds", "feed_backlog_events:0\r");
    tear_down(&f);
}

TEST(an_outbox_that_is_loaded_again_after_a_read_error_has_each_event_once)
{
    struct fixture f;
    struct buf lo = {0}, hi = {0};
    set_up_apart(&f, "FEED CREATE f MATCH *");
    uint32_t writer = cluster_leader(&f.c, group_of_key(&f, 0, "{a}")->id);
    struct member *m = &f.c.member[writer];
    cluster_isolate(&f.c, 0, true);
    run(&f, "SET {a} 1");
    assert_true(group_flush(group_of_key(&f, writer, "{a}")));
    cluster_run(&f.c, 1000);
    keys_kind(&lo, node_slot(m->node, BYTES("{a}")), KEYS_FEED_EVENT);
    keys_kind(&hi, node_slot(m->node, BYTES("{a}")), KEYS_FEED_EVENT + 1);
    cluster_kill(&f.c, writer);
    assert_true(engine_mem_corrupt(m->disk, buf_bytes(&lo), buf_bytes(&hi)));
    cluster_start(&f.c, writer);
    cluster_run(&f.c, 5000);
    f.k = client_open(&f.c, writer);
    run(&f, "SET {a} 2");
    expect_reply(&f, "INFO feeds", "feed_backlog_events:1\r");
    engine_mem_heal(m->disk);
    cluster_run(&f.c, 2000);
    expect_reply(&f, "INFO feeds", "feed_backlog_events:2\r");
    buf_deinit(&lo), buf_deinit(&hi);
    tear_down(&f);
}

TEST(writers_continue_while_a_large_backlog_shrinks)
{
    struct fixture f;
    set_up_apart(&f, "FEED CREATE f MATCH * MAXVALUE 1000000");
    const struct feed_queue *q = NULL;
    for (uint32_t i = 0; i < 2; i++)
        if (group_of_key(&f, i, "{a}")->leading)
            q = feed_outbox_of(group_of_key(&f, i, "{a}"))->queue;
    cluster_isolate(&f.c, 0, true);
    for (int i = 0; i < 120; i++) run(&f, "SETRANGE {a} 100000 x");
    uint64_t backlog = q->bytes;
    cluster_isolate(&f.c, 0, false);
    for (int ms = 0; ms < 20000 && q->bytes == backlog; ms++) cluster_run(&f.c, 1);
    run(&f, "SET {a} 1");
    assert_in_range(q->bytes, backlog / 2, backlog - 1);
    tear_down(&f);
}

TEST(a_full_outbox_ends_the_feed_with_an_error_and_writers_continue)
{
    struct fixture f;
    set_up_apart(&f, "FEED CREATE f MATCH * BACKLOG 4096");
    cluster_isolate(&f.c, 0, true);
    write_many(&f, 200);
    expect_reply(&f, "INFO feeds", "feed_backlog_events:34\r");
    cluster_isolate(&f.c, 0, false);
    cluster_run(&f.c, 12000);
    expect_reply(&f, "FEED INFO f", "overflowed");
    expect_reply(&f, "XREAD STREAMS __feed__:f $", "-FEEDGAP");
    tear_down(&f);
}

TEST(dropping_a_feed_leaves_no_rows_and_no_background_work)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, "FEED CREATE f MATCH *");
    struct node *n = f.c.member[0].node;
    fill_hash(&f, "{a}", 3000);
    run(&f, "COPY {a} {b};FEED DROP f");
    cluster_run(&f.c, 1000);
    for (uint32_t i = 0; i < GROUPS; i++) {
        assert_int_equal(feed_rows(n->group[i]), 0);
        assert_null(feed_outbox_of(n->group[i]));
    }
    uint64_t entries = n->stats.entries;
    cluster_run(&f.c, 3000);
    assert_int_equal(n->stats.entries, entries);
    expect_reply(&f, "INFO feeds", "feeds_enabled:0");
    expect_events(&f, "FLUSHALL;FEED CREATE f MATCH *;SET {a} 1", "set 0 {a} string 1;");
    tear_down(&f);
}

TEST(a_command_whose_events_do_not_fit_in_a_log_entry_is_refused)
{
    struct fixture f = {.last_id = "0"};
    char line[64];
    cluster_init(&f.c, 1, 1, 1);
    f.k = client_open(&f.c, 0);
    run(&f, "FEED CREATE f MATCH * MAXVALUE 1048576");
    snprintf(line, sizeof line, "SETRANGE k %zu x", f.c.member[0].node->replicas.effects_max);
    expect_reply(&f, line, "-ERR the command would write more");
    expect_events(&f, "SETNX k 1", "setnx 0 k string 1;");
    tear_down(&f);
}

TEST(markers_do_not_displace_the_events_of_a_quiet_feed)
{
    struct fixture f;
    set_up(&f, 1, 1, "FEED CREATE f MATCH * MAXLEN 2;SET a 1;SET b 1");
    cluster_run(&f.c, 5000);
    expect_reply(&f, "XREAD STREAMS __feed__:f 0", "$1\r\na\r\n");
    run(&f, "SET c 1;SET d 1;SET e 1");
    assert_string_equal(events(&f), "set 0 d string 1;set 0 e string 1;");
    expect_reply(&f, "XREAD STREAMS __feed__:f 0", "-FEEDGAP");
    tear_down(&f);
}

#define LARGE_MULTI "MULTI;EVAL \"redis.call('SET',KEYS[1],('x'):rep(%zu))\" 1 {a};SET {b} 1"

TEST(a_cross_group_transaction_that_is_too_large_for_a_feed_is_told_the_limit_that_applies)
{
    struct fixture f = {.last_id = "0"};
    char line[128], error[160];
    cluster_init(&f.c, 1, GROUPS, 1);
    f.k = client_open(&f.c, 0);
    size_t limit_kib = (f.c.member[0].node->replicas.effects_max - 4096) / 3 >> 10;
    run(&f, "FEED CREATE f MATCH other");
    snprintf(line, sizeof line, LARGE_MULTI, (limit_kib + 1) << 10);
    run(&f, line);
    snprintf(error, sizeof error,
             "more than %zu KiB in one group, the limit for a cross-group or BEGIN transaction "
             "while a change feed or a search index exists",
             limit_kib);
    expect_reply(&f, "EXEC", error);
    expect_reply(&f, "EXISTS {a} {b}", ":0");
    snprintf(line, sizeof line, LARGE_MULTI, (limit_kib << 10) / 100 * 97); /* pages have keys */
    run(&f, line);
    expect_reply(&f, "EXEC", "+OK");
    tear_down(&f);
}

static bool has_prepared_transaction(struct cluster *c, uint32_t node)
{
    const struct node *n = c->member[node].node;
    for (uint32_t i = 0; i < n->group_count; i++)
        for (const struct lock_owner *o = n->group[i]->locks.first; o; o = o->next)
            if (o->state == LOCK_PREPARED) return true;
    return false;
}

/* The participants decide by themselves, because the coordinator stops before its abort. */
TEST(a_participant_that_has_refused_to_prepare_does_not_count_as_prepared)
{
    struct fixture f = {.last_id = "0"};
    char line[128];
    cluster_init(&f.c, 3, GROUPS, 3);
    cluster_run(&f.c, 2000);
    client_check(client_open(&f.c, 1), "SYNOD SET moves-max 0", "+OK\r\n");
    cluster_resign(&f.c, 0);
    cluster_run(&f.c, 300);
    f.k = client_open(&f.c, 0);
    run(&f, "FEED CREATE f MATCH other");
    snprintf(line, sizeof line, LARGE_MULTI, f.c.member[0].node->replicas.effects_max / 2);
    run(&f, line);
    client_sendf(f.k, "EXEC");
    while (!has_prepared_transaction(&f.c, 1) && !has_prepared_transaction(&f.c, 2)) {
        assert_int_equal(f.k->got.size, 0);
        assert_true(world_step(f.c.w));
    }
    world_block(f.c.w, 1, 0, true), world_block(f.c.w, 2, 0, true);
    cluster_run(&f.c, 30); /* the large PREPARE arrives, but not its reply */
    cluster_kill(&f.c, 0);
    cluster_run(&f.c, 5000);
    client_check(client_open(&f.c, 1), "EXISTS {a} {b}", ":0\r\n");
    tear_down(&f);
}

TEST(a_cross_group_transaction_whose_events_do_not_fit_is_refused_and_the_feed_continues)
{
    struct fixture f = {.last_id = "0"};
    char line[128];
    cluster_init(&f.c, 1, GROUPS, 1);
    f.k = client_open(&f.c, 0);
    size_t limit = f.c.member[0].node->replicas.effects_max;
    snprintf(line, sizeof line, "SETRANGE {a} %zu x", limit);
    run(&f, line);
    run(&f, "FEED CREATE f MATCH * MAXVALUE 1048576;MULTI;EXPIRE {a} 1000;SET {b} 1");
    expect_reply(&f, "EXEC", "the command would write more");
    expect_reply(&f, "TTL {a}", ":-1");
    expect_events(&f, "MSET {a} 2 {b} 2", "mset 0 {a} string 2;mset 0 {b} string 2;");
    tear_down(&f);
}

/* ---- markers as consistent cuts ---- */

struct timed_entry {
    struct bytes op, key, txn;
    int64_t time_ms;
};

/* Reads a whole feed into `entry`, which then points into f->reply. Returns the count. */
static size_t read_times(struct fixture *f, const char *feed, struct timed_entry entry[200])
{
    struct parsed_reply entries, item, id, fields, name, value;
    size_t count = 0;
    client_sendf(f->k, "XRANGE __feed__:%s - + COUNT 200", feed);
    entries = next_reply(f, f->k);
    while (reply_parse_next(&entries, &item) && reply_parse_next(&item, &id) &&
           reply_parse_next(&item, &fields)) {
        struct timed_entry *e = &entry[count++];
        *e = (struct timed_entry){0};
        while (reply_parse_next(&fields, &name) && reply_parse_next(&fields, &value)) {
            if (bytes_equal(name.bytes, BYTES("op"))) e->op = value.bytes;
            if (bytes_equal(name.bytes, BYTES("key"))) e->key = value.bytes;
            if (bytes_equal(name.bytes, BYTES("txn"))) e->txn = value.bytes;
            if (bytes_equal(name.bytes, BYTES("time")))
                assert_true(bytes_to_i64(value.bytes, &e->time_ms));
        }
        entries.bytes = fields.bytes;
    }
    return count;
}

/* Checks the times of all entries, and returns the number of events with the operation `op`. */
static size_t check_cuts(struct fixture *f, const char *feed, const char *op)
{
    struct timed_entry e[200];
    size_t count = read_times(f, feed, e), found = 0;
    for (size_t i = 0; i < count; i++) {
        found += bytes_equal(e[i].op, bytes_str(op));
        for (size_t earlier = 0; earlier < i && e[i].key.size; earlier++) {
            if (!e[earlier].key.size || bytes_equal(e[earlier].key, e[i].key))
                assert_in_range(e[i].time_ms, e[earlier].time_ms, INT64_MAX);
            if (bytes_equal(e[earlier].txn, e[i].txn))
                assert_int_equal(e[earlier].time_ms, e[i].time_ms);
        }
    }
    return found;
}

/* Returns the time of the last event of `key` in the feed f. */
static int64_t last_time(struct fixture *f, const char *key)
{
    struct timed_entry e[200];
    size_t i = read_times(f, "f", e);
    while (i && !bytes_equal(e[i - 1].key, bytes_str(key))) i--;
    assert_true(i);
    return e[i - 1].time_ms;
}

TEST(a_transaction_has_one_time_that_no_later_write_precedes_although_the_clocks_differ)
{
    static const char *const later[] = {"{b}", "{d}", "{e}", "{f}"};
    for (uint32_t fast = 0; fast < 3; fast++) {
        struct fixture f;
        char line[32];
        set_up(&f, 3, GROUPS, "FEED CREATE f MATCH *");
        cluster_skew_clock(&f.c, fast, 900);
        cluster_run(&f.c, 1000);
        run(&f, "MSET {a} 1 {c} 1;INCR {a};INCR {c};MSET {a} 3 {c} 3");
        for (size_t i = 0; i < 4; i++) {
            snprintf(line, sizeof line, "SET %s 1", later[i]);
            run(&f, line);
        }
        cluster_run(&f.c, 1500);
        assert_int_equal(check_cuts(&f, "f", "mset"), 4);
        for (size_t i = 0; i < 4; i++)
            assert_in_range(last_time(&f, later[i]), last_time(&f, "{a}"), INT64_MAX);
        tear_down(&f);
    }
}

static uint32_t count_prepared(struct fixture *f)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < 2 * 3; i++) {
        const struct group *g = group_of_key(f, i % 3, i < 3 ? "{a}" : "{b}");
        count += g->leading && g->locks.first && g->locks.first->state == LOCK_PREPARED;
    }
    return count;
}

/* Cuts off the coordinator of an MSET when both groups have prepared it, or once one has decided.
 */
static void set_up_in_doubt(struct fixture *f, bool decided)
{
    set_up(f, 3, GROUPS, "MSET {a} 0 {b} 0;FEED CREATE f MATCH *");
    cluster_resign(&f->c, 2);
    client_sendf(f->k, "MSET {a} 1 {b} 1");
    while (count_prepared(f) < 2) assert_true(world_step(f->c.w));
    while (decided && count_prepared(f) == 2) assert_true(world_step(f->c.w));
    cluster_isolate(&f->c, 2, true);
    f->k = client_open(&f->c, 0);
}

TEST(a_recovered_transaction_has_one_time_and_markers_wait_for_it)
{
    for (int decided = 0; decided < 2; decided++) {
        struct fixture f;
        set_up_in_doubt(&f, decided);
        cluster_run(&f.c, 6000);
        assert_int_equal(check_cuts(&f, "f", "mset"), 2);
        assert_in_range(check_cuts(&f, "f", "marker"), 3, 200);
        tear_down(&f);
    }
}

TEST(the_initial_value_of_a_key_is_not_later_than_a_prepared_transaction_that_changes_it)
{
    struct fixture f;
    set_up_in_doubt(&f, false);
    run(&f, "FEED CREATE g MATCH * SNAPSHOT");
    cluster_run(&f.c, 6000);
    assert_int_equal(check_cuts(&f, "g", "snapshot"), 2);
    assert_int_equal(check_cuts(&f, "g", "mset"), 2);
    tear_down(&f);
}

/* Makes a large hash appear, and runs `command` in the next second, while its first part still
 * awaits delivery. Returns the number of markers between those two times. */
static size_t markers_before_a_write_to_an_incomplete_hash(const char *command)
{
    struct fixture f;
    struct timed_entry e[200];
    size_t markers = 0;
    set_up(&f, 1, GROUPS, "FEED CREATE f MATCH {a}?");
    fill_hash(&f, "{a}", 1500);
    struct group *g = group_of_key(&f, 0, "{a}");
    struct feed_relay *relay = &feed_outbox_of(g)->queue[0].relay;
    cluster_run(&f.c, (uint32_t)(1500 - g->node->wall_ms % 1000));
    relay->retry_at = g->node->now + 1200 * MS;
    run(&f, "RENAME {a} {a}h");
    cluster_run(&f.c, 800);
    run(&f, command);
    run(&f, "SET {a}z 1");
    cluster_run(&f.c, 2000);
    int64_t written_ms = last_time(&f, "{a}z"), appeared_ms = 0;
    size_t count = read_times(&f, "f", e);
    for (size_t i = 0; i < count; i++) {
        if (bytes_equal(e[i].op, BYTES("rename"))) appeared_ms = e[i].time_ms;
        markers += bytes_equal(e[i].op, BYTES("marker")) && appeared_ms &&
                   appeared_ms < e[i].time_ms && e[i].time_ms <= written_ms;
    }
    assert_true(appeared_ms && bytes_equal(e[count - 1].op, BYTES("marker")));
    assert_in_range(e[count - 1].time_ms, written_ms + 1, INT64_MAX);
    tear_down(&f);
    return markers;
}

TEST(no_marker_shows_a_hash_whose_parts_were_overtaken_by_a_write)
{
    assert_int_equal(markers_before_a_write_to_an_incomplete_hash("HSET {a}h f7 x"), 0);
    assert_int_equal(markers_before_a_write_to_an_incomplete_hash("DEL {a}h"), 0);
    assert_int_equal(markers_before_a_write_to_an_incomplete_hash("FLUSHALL"), 0);
    assert_int_equal(markers_before_a_write_to_an_incomplete_hash("SET {a}x 1"), 1);
}

TEST(definitions_are_checked_and_limited)
{
    struct fixture f;
    set_up(&f, 1, 1, "FEED CREATE f MATCH a*;FEED CREATE f MATCH a*;FEED DROP none");
    expect_reply(&f, "FEED CREATE f MATCH b*", "-ERR a feed with this name has other options");
    expect_reply(&f, "FEED CREATE {f} MATCH *", "-ERR invalid feed name");
    expect_reply(&f, "FEED CREATE g MATCH * MAXLEN 0", "-ERR MAXLEN must be");
    expect_reply(&f, "FEED CREATE g MATCH * DB", "-ERR syntax");
    expect_reply(&f, "FEED CREATE g MATCH * DB 1 DB 2", "-ERR DB was given twice");
    expect_reply(&f, "FEED INFO g", "-NOFEED");
    for (int i = 1; i < FEEDS_MAX; i++) {
        client_sendf(f.k, "FEED CREATE f%d MATCH *", i);
        client_expect(f.k, OK);
    }
    expect_reply(&f, "FEED CREATE g MATCH *", "which is the limit");
    assert_int_equal(call(&f, "FEED LIST").number, FEEDS_MAX);
    expect_events(&f, "SET a 1;SET b 1", "set 0 a string 1;");
    tear_down(&f);
}

#define LONG_VALUE "0123456789012345678901234567890123456789012345678901234567890123456789"

static bool replaces_key(struct fixture *f, const char *lines)
{
    run(f, lines);
    return strstr(events(f), "\r\nDEL\r\n") != NULL;
}

TEST(commands_have_only_the_changed_fields_of_a_packed_hash)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, "FEED CREATE f MATCH {a} COMMANDS;HSET {b} other " LONG_VALUE LONG_VALUE);
    assert_true(replaces_key(&f, "HSET {a} n 1 m 1 long " LONG_VALUE));
    expect_events(&f, "HINCRBY {a} n 1",
                  "hincrby 0 {a} hash *4\r\n$4\r\nHSET\r\n$3\r\n{a}\r\n$1\r\nn\r\n$1\r\n2\r\n 3;");
    expect_events(&f, "HDEL {a} m",
                  "hdel 0 {a} hash *3\r\n$4\r\nHDEL\r\n$3\r\n{a}\r\n$1\r\nm\r\n 2;");
    assert_true(replaces_key(&f, "MULTI;COPY {b} {a} REPLACE;HSET {a} n 1;EXEC"));
    assert_true(replaces_key(&f, "MULTI;HSET {a} n 2;EXPIRE {a} 65;EXEC"));
    assert_false(replaces_key(&f, "HSET {a} n 3"));
    cluster_run(&f.c, 10000);
    assert_true(replaces_key(&f, "HSET {a} n 4"));
    tear_down(&f);
}

TEST(a_field_that_moves_to_the_end_makes_a_feed_report_the_whole_hash)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, "HSET {a} n 1 m 1");
    fill_hash(&f, "{a}", 500);
    run(&f, "FEED CREATE f MATCH {a}");
    expect_events(&f, "MULTI;HDEL {a} m;HSET {a} n 2;EXEC", "hset 0 {a} hash changed -m= +n=2;");
    run(&f, "MULTI;HDEL {a} n;HSET {a} m 1 n 3;EXEC");
    assert_int_equal(occurrences(events(&f), ";"), 1);
    assert_non_null(strstr((char *)f.events.data, " hash all +f0="));
    assert_non_null(strstr((char *)f.events.data, "499 +m=1 +n=3;"));
    tear_down(&f);
}

TEST(commands_delete_a_field_that_moves_and_restore_the_expiry_of_the_key)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, "HSET {a} a 1;EXPIRE {a} 1000;FEED CREATE f MATCH {a} COMMANDS");
    run(&f, "MULTI;HSET {a} t 1;HDEL {a} a;HSET {a} a " LONG_VALUE ";HDEL {a} t;EXEC");
    const char *at = events(&f);
    static const char *const parts[] = {"HDEL", "\nt\r", "\na\r", "HSET", "HDEL", "PEXPIREAT"};
    for (size_t i = 0; i < sizeof parts / sizeof *parts; i++)
        assert_non_null(at = strstr(at, parts[i]));
    tear_down(&f);
}

TEST(a_feed_repeats_a_set_of_unsorted_integers_with_a_temporary_member)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, "SADD {a} x 2 1;FEED CREATE f MATCH {a} COMMANDS");
    expect_events(&f, "SREM {a} x",
                  "srem 0 {a} set 1 *2\r\n$3\r\nDEL\r\n$3\r\n{a}\r\n"
                  "*4\r\n$4\r\nSADD\r\n$3\r\n{a}\r\n$0\r\n\r\n$1\r\n2\r\n"
                  "*3\r\n$4\r\nSREM\r\n$3\r\n{a}\r\n$0\r\n\r\n"
                  "*3\r\n$4\r\nSADD\r\n$3\r\n{a}\r\n$1\r\n1\r\n;");
    tear_down(&f);
}

/* ---- registered readers ---- */

static void acknowledge_all(struct fixture *f, const char *reader)
{
    (void)events(f);
    client_sendf(f->k, "FEED ACK f %s %s", reader, f->last_id);
    client_expect(f->k, OK);
}

TEST(a_position_survives_splits_merges_and_failovers_and_limits_trimming)
{
    struct fixture f;
    set_up(&f, 3, GROUPS, "FEED CREATE f MATCH *;SET a first");
    (void)events(&f);
    client_check(f.k, "FEED TRIM f 99999999999999", ":0\r\n");
    acknowledge_all(&f, "slow");
    run(&f, "SET a second;SYNOD GROUP SPLIT 1");
    cluster_run(&f.c, 3000);
    acknowledge_all(&f, "fast");
    run(&f, "SYNOD GROUP MERGE 1");
    cluster_run(&f.c, 3000);
    uint32_t leader = cluster_leader(&f.c, 1), other = (leader + 1) % 3;
    assert_int_equal(group_of_key(&f, leader, "__feed__:f")->id, 1);
    cluster_kill(&f.c, leader);
    cluster_run(&f.c, 3000);
    f.k = client_open(&f.c, other);
    run(&f, "FEED TRIM f 99999999999999");
    expect_reply(&f, "XRANGE __feed__:f - +", "second");
    assert_null(strstr((char *)f.reply.data, "first"));
    client_check(f.k, "FEED FORGET f slow", ":1\r\n");
    run(&f, "FEED TRIM f 99999999999999;XRANGE __feed__:f - +");
    assert_null(strstr((char *)f.reply.data, "second"));
    tear_down(&f);
}

TEST(a_silent_reader_is_late_after_its_delay_and_a_minute)
{
    struct fixture f;
    set_up(&f, 1, GROUPS,
           "FEED CREATE e MATCH x;FEED CREATE f MATCH * MAXLEN 1;FEED ACK f dead 0;FEED ACK f "
           "alive 0;FEED ACK e hourly 0 DELAY 3600000");
    cluster_run(&f.c, 55000);
    expect_reply(&f, "INFO feeds", "feed_readers:3\r\nfeed_readers_late:0\r\n");
    acknowledge_all(&f, "alive");
    cluster_run(&f.c, 10000);
    expect_reply(&f, "INFO feeds", "feed_readers_late:1\r\nfeed_slowest_reader:f dead\r\n");
    expect_reply(&f, "FEED READERS f", "dead\r\n$4\r\nlate");
    run(&f, "MSET a 1 b 2");
    cluster_run(&f.c, 300);
    expect_reply(&f, "FEED READERS f", "dead\r\n$3\r\ngap");
    run(&f, "FEED FORGET f dead");
    cluster_run(&f.c, 4000);
    expect_reply(&f, "INFO feeds", "feed_readers:2\r\nfeed_readers_late:0\r\n");
    tear_down(&f);
}

TEST(a_user_registers_a_bounded_number_of_own_readers_of_feeds_that_it_may_read, CI)
{
    struct fixture f;
    set_up(
        &f, 3, 1,
        "FEED CREATE f MATCH a*;FEED CREATE g MATCH b*;FEED CREATE h MATCH a*;FEED ACK f other 0;"
        "ACL SETUSER u on >p +@all -@admin %R~a* %R~__feed__:[fg]");
    struct client *admin = f.k;
    client_check(f.k = client_open(&f.c, cluster_other(&f.c, 0)), "AUTH u p", OK);
    expect_reply(&f, "FEED ACK g r 0", "-NOPERM");
    expect_reply(&f, "FEED ACK h r 0", "-NOPERM");
    expect_reply(&f, "FEED ACK f other 0", "-NOPERM another user");
    expect_reply(&f, "FEED FORGET f other", "-NOPERM");
    expect_reply(&f, "FEED ACK f $(r) 0", "-ERR a reader's name");
    expect_reply(&f, "FEED ACK f r 99999999999999", "no such entry");
    for (int i = 1; i < FEED_READERS_MAX / 2; i++) {
        client_sendf(f.k, "FEED ACK f r%d 0", i);
        client_expect(f.k, OK);
    }
    expect_reply(&f, "FEED ACK f r 0", "no room");
    run(&f, "FEED ACK f r1 0");
    f.k = admin;
    run(&f, "FEED ACK f r 0;FEED DROP f;FEED DROP g;FEED DROP h");
    expect_reply(&f, "FEED READERS f", "-NOFEED");
    assert_int_equal(feed_rows(group_of_key(&f, cluster_leader(&f.c, 0), "a")), 0);
    tear_down(&f);
}

/* The events are flushed and uncached. In the second round, the first reads of them fail. */
TEST(the_relay_reads_events_from_disk_and_delivers_each_once)
{
    for (int fails = 0; fails < 2; fails++) {
        struct fixture f;
        SCOPED_BUF lo = {0}, hi = {0};
        set_up_apart(&f, "FEED CREATE f MATCH *");
        uint32_t writer = cluster_leader(&f.c, group_of_key(&f, 0, "{a}")->id);
        struct member *m = &f.c.member[writer];
        cluster_isolate(&f.c, 0, true);
        cluster_run(&f.c, 1100); /* a batch with only a mark is on its way */
        write_many(&f, 100);
        assert_true(group_flush(group_of_key(&f, writer, "{a}")));
        engine_mem_set_miss(m->engine, 1000000, 1);
        cluster_run(&f.c, 100);
        keys_kind(&lo, node_slot(m->node, BYTES("{a}")), KEYS_FEED_EVENT);
        keys_kind(&hi, node_slot(m->node, BYTES("{a}")), KEYS_FEED_EVENT + 1);
        value_cache_invalidate(m->node->cache, buf_bytes(&lo), buf_bytes(&hi));
        if (fails) assert_true(engine_mem_corrupt(m->disk, buf_bytes(&lo), buf_bytes(&hi)));
        cluster_isolate(&f.c, 0, false);
        cluster_run(&f.c, 12000);
        size_t delivered = occurrences(events(&f), "set 0 ");
        assert_int_equal(delivered < 100, fails);
        engine_mem_heal(m->disk);
        cluster_run(&f.c, 5000);
        assert_int_equal(delivered + occurrences(events(&f), "set 0 "), 100);
        expect_reply(&f, "INFO feeds", "feed_backlog_events:0\r");
        tear_down(&f);
    }
}
