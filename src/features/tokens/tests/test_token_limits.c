/* The lifetimes of idempotency tokens and the limits on their space
 * (src/features/tokens/README.md). Keys a, b, c and d are in four different groups. */
#include "node/cluster.h"
#include "node/internal_requests.h"

#include "node/core/core.h"
#include "node/groups/groups.h"
#include "redis/command/idempotency.h"
#include "redis/command/token_rows.h"

#define NO_ROOM   "-OOM idempotency tokens"
#define EXPIRED   "-ERR the idempotency token has expired"
#define SET_BYTES (TOKEN_OVERHEAD_BYTES + 5) /* of a token with the reply OK */

struct fixture {
    struct cluster c;
    struct client *client;
    struct buf reply;
    int serial;
};

static void fixture_init(struct fixture *t, uint32_t nodes, uint32_t groups)
{
    *t = (struct fixture){0};
    cluster_init(&t->c, nodes, groups, nodes < 3 ? nodes : 3);
    t->client = client_open(&t->c, 0);
}

static void fixture_deinit(struct fixture *t)
{
    buf_deinit(&t->reply);
    cluster_deinit(&t->c);
}

static const char *next_reply(struct fixture *t)
{
    (void)client_reply(t->client, &t->reply);
    buf_u8(&t->reply, 0);
    return (const char *)t->reply.data;
}

#define CALL(t, ...) (client_sendf((t)->client, __VA_ARGS__), next_reply(t))
#define EXPECT(t, prefix, ...)                                                                     \
    do {                                                                                           \
        const char *got = CALL(t, __VA_ARGS__);                                                    \
        if (!bytes_starts_with(bytes_str(got), prefix))                                            \
            fail_msg("expected %s, got %.200s", prefix, got);                                      \
    } while (0)

/* Waits until the leaders have reported. `field` ends with a colon. */
static int64_t info(struct fixture *t, const char *field)
{
    cluster_run(&t->c, 2100);
    return strtoll(strstr(CALL(t, "INFO tokens"), field) + strlen(field), NULL, 10);
}

/* Sends the command with new tokens until there is no room. Returns how many were stored. */
static int fill(struct fixture *t, const char *command)
{
    int count = 0;
    while (*CALL(t, "IDEMPOTENT fill%d %s", t->serial++, command) != '-')
        assert_true(++count < 1000);
    assert_true(bytes_starts_with(buf_bytes(&t->reply), NO_ROOM));
    cluster_run(&t->c, 1100);
    return count;
}

static void restart_all(struct fixture *t)
{
    cluster_run(&t->c, 100);
    for (uint32_t i = 0; i < t->c.nodes; i++) internal_flush_memtables(t->c.member[i].node);
    cluster_run(&t->c, 500);
    for (uint32_t i = 0; i < t->c.nodes; i++) cluster_kill(&t->c, i);
    for (uint32_t i = 0; i < t->c.nodes; i++) cluster_start(&t->c, i);
    cluster_settle(&t->c);
    t->client = client_open(&t->c, 0);
}

static long long now_ms(struct fixture *t)
{
    return io_wall_ms(world_io(t->c.w, 0));
}

/* ---- lifetimes ---- */

TEST(a_token_lives_as_long_as_its_first_request_chose)
{
    struct fixture t;
    fixture_init(&t, 1, 4);
    EXPECT(&t, "-ERR IDEMPOTENT needs", "IDEMPOTENT t PX 29999 INCR a");
    EXPECT(&t, "-ERR IDEMPOTENT needs", "IDEMPOTENT t PX 86400001 INCR a");
    EXPECT(&t, "-ERR IDEMPOTENT needs", "IDEMPOTENT t PXAT 9223372036854775807 INCR a");
    EXPECT(&t, "-ERR unknown command", "IDEMPOTENT t PX 30000");
    EXPECT(&t, ":1", "IDEMPOTENT t px 30000 INCR a");
    cluster_run(&t.c, 29000);
    EXPECT(&t, ":1", "IDEMPOTENT t INCR a");
    assert_int_equal(info(&t, "tokens:"), 0);
    EXPECT(&t, ":2", "IDEMPOTENT t INCR a");
    fixture_deinit(&t);
}

static void send_each_kind(struct fixture *t, long long deadline_ms, const char *const reply[4])
{
    EXPECT(t, reply[0], "IDEMPOTENT t1 PXAT %lld INCR a", deadline_ms);
    EXPECT(t, reply[1], "IDEMPOTENT t2 PXAT %lld MSETNX b 1 c 1", deadline_ms);
    EXPECT(t, "+OK", "MULTI");
    EXPECT(t, "+QUEUED", "INCR a");
    EXPECT(t, reply[2], "IDEMPOTENT t3 PXAT %lld EXEC", deadline_ms);
    EXPECT(t, "+OK", "BEGIN");
    EXPECT(t, ":", "INCR a");
    EXPECT(t, reply[3], "IDEMPOTENT t4 PXAT %lld COMMIT", deadline_ms);
}

TEST(a_copy_that_arrives_after_its_deadline_is_refused)
{
    struct fixture t;
    fixture_init(&t, 3, 4);
    long long deadline_ms = now_ms(&t) + 2000;
    send_each_kind(&t, deadline_ms, (const char *[]){":1", ":1", "*1\r\n:2", "+OK"});
    send_each_kind(&t, deadline_ms, (const char *[]){":1", ":1", "*1\r\n:2", "+REPEATED"});
    EXPECT(&t, "+OK", "BEGIN");
    EXPECT(&t, ":4", "INCR a");
    cluster_run(&t.c, 4000);
    EXPECT(&t, EXPIRED, "IDEMPOTENT t4 PXAT %lld COMMIT", deadline_ms);
    send_each_kind(&t, deadline_ms, (const char *[]){EXPIRED, EXPIRED, EXPIRED, EXPIRED});
    EXPECT(&t, "$1\r\n3", "GET a");
    assert_int_equal(info(&t, "token_bytes:"), 0);
    fixture_deinit(&t);
}

TEST(a_deadline_is_a_time_of_day_even_if_the_time_of_the_group_is_ahead)
{
    struct fixture t;
    fixture_init(&t, 1, 1);
    cluster_advance_group_time(&t.c, 0, 3600000);
    long long deadline_ms = now_ms(&t) + 5000;
    send_each_kind(&t, deadline_ms, (const char *[]){":1", ":1", "*1\r\n:2", "+OK"});
    while (now_ms(&t) < deadline_ms + 1000) {
        (void)CALL(&t, "IDEMPOTENT t1 PXAT %lld INCR a", deadline_ms);
        cluster_run(&t.c, 1);
    }
    EXPECT(&t, "$1\r\n3", "GET a");
    fixture_deinit(&t);
}

/* ---- limits ---- */

TEST(the_default_limit_follows_the_smallest_disk_and_maxmemory)
{
    struct fixture t;
    fixture_init(&t, 3, 1);
    world_disk(t.c.w, 2)->capacity = 1600u << 20;
    restart_all(&t);
    assert_in_range(info(&t, "token_bytes_max:") >> 20, 195, 205);
    world_disk(t.c.w, 2)->taken = 1000u << 20;
    assert_in_range(info(&t, "token_bytes_max:") >> 20, 195, 205);
    EXPECT(&t, "+OK", "CONFIG SET maxmemory 100mb");
    assert_int_equal(info(&t, "token_bytes_max:"), 100 << 20);
    EXPECT(&t, "+OK", "CONFIG SET maxmemory 1mb");
    assert_int_equal(info(&t, "token_user_bytes_max:"), 16 << 20);
    fixture_deinit(&t);
}

TEST(a_disk_that_is_full_from_the_start_does_not_lower_the_default_limit)
{
    struct fixture t;
    fixture_init(&t, 3, 1);
    for (uint32_t i = 0; i < 3; i++) world_disk(t.c.w, i)->capacity = 1600u << 20;
    world_disk(t.c.w, 2)->taken = (uint64_t)io_disk_free_bytes(world_io(t.c.w, 2)) - (8u << 20);
    restart_all(&t);
    assert_in_range(info(&t, "token_bytes_max:") >> 20, 195, 205);
    fixture_deinit(&t);
}

static void expect_deletes_to_work(struct fixture *t)
{
    EXPECT(t, "$1\r\nx", "IDEMPOTENT pop LPOP list");
    EXPECT(t, "$1\r\nx", "IDEMPOTENT pop LPOP list");
    EXPECT(t, ":2", "IDEMPOTENT del DEL a b");
    EXPECT(t, "+OK", "MULTI");
    EXPECT(t, "+QUEUED", "DEL c");
    EXPECT(t, "*1\r\n:1", "IDEMPOTENT exec EXEC");
    EXPECT(t, "+OK", "BEGIN");
    EXPECT(t, ":1", "DEL d");
    EXPECT(t, "+OK", "IDEMPOTENT commit COMMIT");
}

TEST(at_the_limit_only_deletes_get_a_token_until_their_reserve_is_used)
{
    struct fixture t;
    fixture_init(&t, 5, 4);
    EXPECT(&t, "+OK", "CONFIG SET token-max-bytes %d", 40 * SET_BYTES);
    EXPECT(&t, "+OK", "MSET a 1 b 1 c 1 d 1");
    EXPECT(&t, ":2", "RPUSH list x y");
    assert_int_equal(fill(&t, "PX 30000 SET d 1"), 40);
    send_each_kind(&t, now_ms(&t) + 60000, (const char *[]){NO_ROOM, NO_ROOM, NO_ROOM, NO_ROOM});
    EXPECT(&t, "+OK", "IDEMPOTENT fill0 SET d 1");
    EXPECT(&t, ":2", "INCR a");
    expect_deletes_to_work(&t);
    assert_int_equal(info(&t, "tokens:"), 44);
    assert_in_range(fill(&t, "DEL a"), 6, 7);
    cluster_run(&t.c, 30000);
    EXPECT(&t, ":1", "IDEMPOTENT t1 INCR a");
    fixture_deinit(&t);
}

TEST(a_delete_or_a_pop_with_a_token_works_on_a_full_disk)
{
    struct fixture t;
    fixture_init(&t, 3, 4);
    EXPECT(&t, "+OK", "MSET a 1 b 1 c 1 d 1");
    EXPECT(&t, ":2", "RPUSH list x y");
    for (uint32_t i = 0; i < 3; i++)
        world_disk(t.c.w, i)->taken = (uint64_t)io_disk_free_bytes(world_io(t.c.w, i));
    cluster_run(&t.c, 5000);
    EXPECT(&t, "-OOM the disk", "IDEMPOTENT t INCR a");
    expect_deletes_to_work(&t);
    fixture_deinit(&t);
}

#define POP_SCRIPT "EVAL \"return redis.call('lpop', 'list')\""

/* A script with the keys `list` and `a` runs at a coordinator. */
static const char *const script_keys[] = {"1 list", "2 list a"};

static void push_long_items(struct fixture *t)
{
    EXPECT(t, ":3", "RPUSH list %01000d %01000d %01000d", 1, 2, 3);
}

TEST(at_the_limit_a_script_gets_a_token_unless_it_adds_data)
{
    struct fixture t;
    fixture_init(&t, 3, 4);
    EXPECT(&t, "+OK", "CONFIG SET token-max-bytes %d", 100 * SET_BYTES);
    push_long_items(&t);
    (void)fill(&t, "SET d 1");
    for (int i = 0; i < 2; i++) {
        const char *keys = script_keys[i];
        EXPECT(&t, NO_ROOM, "IDEMPOTENT t%d EVAL \"redis.call('rpush', 'list', 1)\" %s", i, keys);
        EXPECT(&t, "$1000", "IDEMPOTENT t%d " POP_SCRIPT " %s", i, keys);
        EXPECT(&t, "$1000", "IDEMPOTENT t%d " POP_SCRIPT " %s", i, keys);
    }
    EXPECT(&t, ":1", "LLEN list");
    fixture_deinit(&t);
}

TEST(on_a_full_disk_a_script_stores_a_long_reply_only_if_it_deletes_as_much)
{
    struct fixture t;
    fixture_init(&t, 3, 4);
    push_long_items(&t);
    for (uint32_t i = 0; i < 3; i++)
        world_disk(t.c.w, i)->taken = (uint64_t)io_disk_free_bytes(world_io(t.c.w, i));
    cluster_run(&t.c, 5000);
    for (int i = 0; i < 2; i++) {
        const char *keys = script_keys[i];
        EXPECT(&t, "-OOM the disk", "IDEMPOTENT t%d EVAL \"return ('x'):rep(1000)\" %s", i, keys);
        EXPECT(&t, "$1000", "IDEMPOTENT t%d " POP_SCRIPT " %s", i, keys);
        EXPECT(&t, ":1", "IDEMPOTENT u%d EVAL \"return 1\" %s", i, keys);
    }
    fixture_deinit(&t);
}

TEST(a_user_at_its_limit_leaves_room_for_the_others)
{
    struct fixture t;
    fixture_init(&t, 3, 4);
    EXPECT(&t, "+OK", "CONFIG SET token-max-bytes %d", 40 * SET_BYTES);
    EXPECT(&t, "+OK", "ACL SETUSER ann on >p ~* +@all -flushall");
    EXPECT(&t, "+OK", "ACL SETUSER bob on >p ~* +@all -flushall");
    EXPECT(&t, "+OK", "AUTH ann p");
    assert_int_equal(fill(&t, "SET a 1"), 10);
    EXPECT(&t, "+OK", "SELECT 1");
    assert_int_equal(fill(&t, "SET b 1") + fill(&t, "MSET c 1 d 1"), 0);
    assert_int_equal(info(&t, "token_user_bytes:"), 10 * SET_BYTES);
    assert_non_null(strstr(CALL(&t, "SYNOD STATUS"), "\"ann\""));
    EXPECT(&t, "+OK", "AUTH bob p");
    EXPECT(&t, "+OK", "CONFIG SET token-user-max-bytes %d", 5 * SET_BYTES);
    cluster_run(&t.c, 100);
    assert_int_equal(fill(&t, "SET a 1"), 5);
    fixture_deinit(&t);
}

TEST(the_limit_holds_after_a_restart_of_all_nodes)
{
    struct fixture t;
    fixture_init(&t, 3, 4);
    EXPECT(&t, "+OK", "CONFIG SET token-max-bytes %d", 10 * SET_BYTES);
    assert_int_equal(fill(&t, "SET a 1"), 10);
    EXPECT(&t, "+OK", "FLUSHALL");
    restart_all(&t);
    assert_int_equal(info(&t, "token_bytes:"), 10 * SET_BYTES);
    assert_int_equal(fill(&t, "SET b 1"), 0);
    fixture_deinit(&t);
}

/* ---- dropping replies ---- */

TEST(near_the_limit_old_replies_go_and_their_tokens_stay)
{
    const char *fails = "EVAL \"return redis.error_reply('MINE ' .. ('x'):rep(999))\" 1 c";
    struct fixture t;
    fixture_init(&t, 3, 4);
    EXPECT(&t, ":10000", "SETRANGE a 9999 x");
    EXPECT(&t, "$10000", "IDEMPOTENT short PX 3600000 GETEX a");
    EXPECT(&t, "$10000", "IDEMPOTENT old GETEX a");
    EXPECT(&t, "-MINE", "IDEMPOTENT error %s", fails);
    EXPECT(&t, ":1", "IDEMPOTENT small INCR b");
    cluster_run(&t.c, TOKEN_REPLY_KEPT_MS + 3000);
    EXPECT(&t, "$10000", "IDEMPOTENT old GETEX a");
    EXPECT(&t, "$10000", "IDEMPOTENT young GETEX a");
    EXPECT(&t, "+OK", "CONFIG SET token-max-bytes 25000");
    assert_in_range(info(&t, "token_bytes:"), 21000, 21100);
    restart_all(&t);
    EXPECT(&t, "-APPLIED", "IDEMPOTENT old GETEX a");
    EXPECT(&t, "-ERR this IDEMPOTENT token was already used", "IDEMPOTENT old GETDEL a");
    EXPECT(&t, "-" IDEMPOTENCY_FAILED, "IDEMPOTENT error %s", fails);
    EXPECT(&t, "$10000", "IDEMPOTENT short GETEX a");
    EXPECT(&t, "$10000", "IDEMPOTENT young GETEX a");
    EXPECT(&t, ":1", "IDEMPOTENT small INCR b");
    assert_int_equal(info(&t, "tokens:"), 5);
    fixture_deinit(&t);
}

/* Stores a token of the key a as release 0.12 did, with the fingerprint 0. */
static void put_old_token(struct fixture *t, const char *token, long long expire_ms)
{
    SCOPED_BUF key = {0}, value = {0};
    uint8_t time[8];
    keys_idempotency(&key, 15495, bytes_str(token));
    buf_u64(&value, (uint64_t)expire_ms);
    buf_u64(&value, 0);
    buf_append_bytes(&value, BYTES("\x82\0$3\r\nold\r\n"));
    cluster_put_row(&t->c, 0, buf_bytes(&key), buf_bytes(&value));
    keys_kind(&key, 15495, KEYS_OLD_TOKEN_EXPIRY);
    be64_put(time, (uint64_t)expire_ms);
    buf_append(&key, time, sizeof time);
    buf_append_bytes(&key, bytes_str(token));
    cluster_put_row(&t->c, 0, buf_bytes(&key), BYTES(""));
}

TEST(the_tokens_of_an_older_release_expire_and_lose_their_replies)
{
    struct fixture t;
    fixture_init(&t, 1, 1);
    put_old_token(&t, "expiring", now_ms(&t) + 3000);
    put_old_token(&t, "lasting", now_ms(&t) + 3600000);
    restart_all(&t);
    cluster_run(&t.c, 4000);
    int64_t requested_ms = strtoll(CALL(&t, "SYNOD ERASE") + 1, NULL, 10);
    cluster_run(&t.c, 10000);
    assert_true(t.c.member[0].node->ring.erasure.erased_ms >= requested_ms);
    assert_int_equal(info(&t, "token_replies_dropped:"), 1);
    EXPECT(&t, "-ERR this IDEMPOTENT token was already used", "IDEMPOTENT lasting INCR a");
    EXPECT(&t, ":1", "IDEMPOTENT expiring INCR a");
    fixture_deinit(&t);
}

/* ---- counting ---- */

/* Stores `count` tokens that last, and as many that expire at once, without a pause. */
static void write_tokens(struct fixture *t, int count)
{
    for (int i = 0; i < count; i++) {
        int n = t->serial++;
        while (*CALL(t, "IDEMPOTENT t%d MSET k%d 1 k%d 1", n, n, n + n % 2) == '-') continue;
        (void)CALL(t, "IDEMPOTENT brief%d PXAT %lld INCR n%d", n, now_ms(t) + 50, n);
    }
}

TEST(the_count_stays_exact_through_splits_merges_and_failovers, CI)
{
    struct fixture t;
    fixture_init(&t, 3, 2);
    struct client *admin = client_open(&t.c, 0);
    for (; t.serial < 20000; t.serial++) /* more than one page */
        client_sendf(t.client, "IDEMPOTENT t%d SET k%d 1", t.serial, t.serial);
    for (int i = 0; i < t.serial; i++) client_expect(t.client, "+OK\r\n");
    for (int step = 0; step < 6; step++) {
        if (step % 3 == 0) client_sendf(admin, "SYNOD GROUP SPLIT 1");
        if (step % 3 == 1) cluster_resign(&t.c, cluster_leader(&t.c, 1));
        if (step % 3 == 2) client_sendf(admin, "SYNOD GROUP MERGE 1");
        write_tokens(&t, 300);
        if (step % 3 != 1 && client_reply(admin, &t.reply).data[0] == '-')
            fail_msg("%.*s", (int)t.reply.size, t.reply.data);
        assert_int_equal(info(&t, "token_bytes:"), t.serial * SET_BYTES);
    }
    fixture_deinit(&t);
}
