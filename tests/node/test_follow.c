/* Follow mode (redis/command/follow.h). All times are simulated. With GROUPS groups, the keys
 * {a} and {b} are in different groups, and neither is in group 0, which stores the checkpoints. */
#include "cluster.h"
#include "redis/command/follow.h"
#include "ring/slot.h"

#define OK       "+OK\r\n"
#define NIL      "$-1\r\n"
#define ONE      ":1\r\n"
#define ZERO     ":0\r\n"
#define READONLY "-READONLY this cluster is following"
#define STALE    "-NOTFOLLOWING "
#define GROUPS   8

struct fixture {
    struct cluster c;
    struct client *tool, *app; /* an attached connection, and an ordinary one */
    struct buf reply;
};

static const char *next_reply(struct fixture *f, struct client *k)
{
    struct buf storage = {0};
    buf_clear(&f->reply);
    buf_append_bytes(&f->reply, client_reply(k, &storage));
    buf_u8(&f->reply, 0);
    buf_deinit(&storage);
    return (const char *)f->reply.data;
}

static const char *call(struct fixture *f, struct client *k, const char *line)
{
    client_sendf(k, "%s", line);
    return next_reply(f, k);
}

/* Sends MULTI, the commands that semicolons separate, and EXEC. Returns the reply to EXEC. */
static const char *exec(struct fixture *f, struct client *k, const char *lines)
{
    client_check(k, "MULTI", OK);
    for (const char *at = lines; *at;) {
        int size = (int)strcspn(at, ";");
        client_sendf(k, "%.*s", size, at);
        client_expect(k, QUEUED);
        at += size + (at[size] == ';');
    }
    return call(f, k, "EXEC");
}

static void expect_in(const char *reply, const char *part)
{
    if (!strstr(reply, part)) fail_msg("expected '%s' in '%s'", part, reply);
}

static struct client *attached(struct fixture *f, uint32_t node)
{
    struct client *k = client_open(&f->c, node);
    assert_int_equal(call(f, k, "SYNOD FOLLOW ATTACH")[0], ':');
    return k;
}

static void set_up_off(struct fixture *f, uint32_t nodes, uint32_t groups)
{
    *f = (struct fixture){0};
    cluster_init(&f->c, nodes, groups, nodes);
    f->app = client_open(&f->c, nodes - 1);
}

static void start(struct fixture *f)
{
    client_check(f->app, "SYNOD FOLLOW START", ONE);
    f->tool = attached(f, 0);
}

static void set_up(struct fixture *f, uint32_t nodes, uint32_t groups)
{
    set_up_off(f, nodes, groups);
    start(f);
}

static void tear_down(struct fixture *f)
{
    buf_deinit(&f->reply);
    cluster_deinit(&f->c);
}

TEST(the_lock_names_are_distinct_keys_of_slot_0)
{
    for (uint32_t i = 0; i < FOLLOW_LOCKS; i++) {
        assert_int_equal(slot_of(follow_lock(i)), 0);
        assert_true(!i || follow_lock(i).size > follow_lock(i - 1).size);
    }
}

TEST(late_commands_of_a_migration_find_expired_keys_that_other_clients_do_not_see)
{
    static const char *const expire[] = {"SET {a} 5 PXAT 1000", "PEXPIREAT {a} 1000",
                                         "GETEX {a} PXAT 1000", "MSETEX 1 {a} 5 PXAT 1000",
                                         "INCREX {a} BYINT 0 PXAT 1000"};
    struct fixture f;
    set_up(&f, 3, GROUPS);
    for (size_t i = 0; i < sizeof expire / sizeof *expire; i++) {
        client_check(f.tool, "SET {a} 5", OK);
        assert_int_not_equal(call(&f, f.tool, expire[i])[0], '-');
        client_check(f.app, "GET {a}", NIL);
        client_check(f.app, "MGET {a} {b}", "*2\r\n" NIL NIL);
        client_check(f.app, "KEYS *", "*0\r\n");
        cluster_run(&f.c, 500);
        client_check(f.tool, "KEYS *", "*1\r\n$3\r\n{a}\r\n");
        client_check(f.tool, "PTTL {a}", ZERO);
        client_check(f.tool, "INCR {a}", ":6\r\n");
        client_check(f.tool, "PEXPIRETIME {a}", ":1000\r\n");
        expect_in(exec(&f, f.tool, "INCR {a};DEL {b};PERSIST {a}"), ":7\r\n" ZERO ONE);
        client_check(f.app, "GET {a}", "$1\r\n7\r\n");
    }
    tear_down(&f);
}

TEST(late_commands_of_a_migration_find_expired_fields)
{
    struct fixture f;
    set_up(&f, 3, GROUPS);
    client_check(f.tool, "HSETEX {a} PXAT 1000 FIELDS 1 f 5", ONE);
    client_check(f.tool, "HSET {a} g 1", ONE);
    client_check(f.tool, "HPEXPIREAT {a} 2000 FIELDS 1 g", "*1\r\n" ONE);
    client_check(f.app, "HGETALL {a}", "*0\r\n");
    client_check(f.app, "HGET {a} f", NIL);
    cluster_run(&f.c, 500);
    client_check(f.tool, "HLEN {a}", ":2\r\n");
    client_check(f.tool, "HPTTL {a} FIELDS 1 f", "*1\r\n" ZERO);
    client_check(f.tool, "HINCRBY {a} f 1", ":6\r\n");
    client_check(f.tool, "HPERSIST {a} FIELDS 1 f", "*1\r\n" ONE);
    client_check(f.app, "HGETALL {a}", "*2\r\n$1\r\nf\r\n$1\r\n6\r\n");
    tear_down(&f);
}

TEST(expiry_resumes_by_itself_when_the_mode_ends)
{
    struct fixture f;
    set_up(&f, 3, GROUPS);
    client_check(f.tool, "SET {a} 5 PXAT 1000", OK);
    client_check(f.tool, "HSETEX {b} PXAT 1000 FIELDS 1 f 5", ONE);
    cluster_run(&f.c, 2000);
    client_check(f.app, "DBSIZE", ":2\r\n");
    expect_in(call(&f, f.app, "INFO replication"), "follow_mode:1\r\nfollow_run:1\r\n");
    client_check(f.app, "SYNOD FOLLOW STOP", OK);
    cluster_run(&f.c, 1000);
    client_check(f.app, "DBSIZE", ZERO);
    expect_in(call(&f, f.app, "INFO replication"), "follow_mode:0\r\n");
    tear_down(&f);
}

TEST(other_clients_cannot_write_by_any_path)
{
    static const char *const writes[] = {
        "SET {a} 1",
        "DEL missing",
        "MSET {a} 1 {b} 1",
        "IDEMPOTENT t SET {a} 1",
        "IDEMPOTENT t MSET {a} 1 {b} 1",
        "IDEMPOTENT t EVAL \"return 1\" 2 {a} {b}",
        "EVAL \"return redis.pcall('set', KEYS[1], 1)\" 1 {a}",
        "EVAL \"redis.call('get', '{b}') redis.call('set', '{a}', 1)\" 0",
        "EVAL \"redis.call('flushall')\" 0",
        "BLPOP {a}list 0",
        "BLMOVE {a}list {b}list LEFT LEFT 0",
        "FLUSHALL",
        "FLUSHDB",
        "SWAPDB 0 1",
        "DELMATCH *",
        "FUNCTION FLUSH",
        "MIGRATE 127.0.0.1 1 {a} 0 100"};
    struct fixture f;
    set_up(&f, 3, GROUPS);
    client_check(f.tool, "SET {a} 5", OK);
    for (size_t i = 0; i < sizeof writes / sizeof *writes; i++)
        expect_in(call(&f, f.app, writes[i]), READONLY);
    expect_in(exec(&f, f.app, "GET {a};INCR {a}"), READONLY);
    expect_in(exec(&f, f.app, "GET {b};INCR {a}"), READONLY);
    expect_in(exec(&f, f.app, "FLUSHALL"), READONLY);
    assert_int_not_equal(call(&f, f.app, "BEGIN")[0], '-');
    expect_in(call(&f, f.app, "SET {a} 1"), READONLY);
    client_check(f.app, "ROLLBACK", OK);
    client_check(f.app, "EVAL \"return redis.call('get', KEYS[1])\" 1 {a}", "$1\r\n5\r\n");
    client_check(f.app, "PUBLISH channel message", ZERO);
    client_check(f.app, "DBSIZE", ONE);
    tear_down(&f);
}

TEST(writers_that_began_before_the_mode_are_rejected)
{
    struct fixture f;
    set_up_off(&f, 3, GROUPS);
    struct client *pop = client_open(&f.c, 0), *read = client_open(&f.c, 0);
    struct client *session = client_open(&f.c, 1);
    client_sendf(pop, "BLPOP {a}list 0");
    client_sendf(read, "XREAD BLOCK 0 STREAMS {a}stream 0");
    assert_int_not_equal(call(&f, session, "BEGIN")[0], '-');
    client_check(session, "MSET {a} 1 {b} 1", OK);
    start(&f);
    expect_in(next_reply(&f, pop), READONLY);
    expect_in(call(&f, session, "COMMIT"), "-TXNABORT");
    client_check(f.app, "DBSIZE", ZERO);
    client_check(f.tool, "XADD {a}stream 1-1 f v", "$3\r\n1-1\r\n");
    expect_in(next_reply(&f, read), "1-1");
    tear_down(&f);
}

static long info_number(struct fixture *f, const char *field)
{
    const char *at = strstr(call(f, f->app, "INFO everything"), field);
    assert_non_null(at);
    return strtol(at + strlen(field), NULL, 10);
}

TEST(a_rejected_large_value_is_not_staged)
{
    struct fixture f = {0};
    struct buf request = {0};
    cluster_init_large(&f.c, 1, 1, 1);
    f.app = client_open(&f.c, 0);
    start(&f);
    long position = info_number(&f, "master_repl_offset:");
    buf_printf(&request, "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n%0*d\r\n", 3 << 20, 3 << 20, 0);
    client_send(f.app, buf_bytes(&request));
    expect_in(next_reply(&f, f.app), READONLY);
    assert_int_equal(info_number(&f, "master_repl_offset:"), position);
    client_send(f.tool, buf_bytes(&request));
    client_expect(f.tool, OK);
    buf_deinit(&request);
    tear_down(&f);
}

TEST(an_attached_connection_blocks_without_polling)
{
    struct fixture f;
    set_up(&f, 1, 1);
    client_sendf(f.tool, "BLPOP list 0");
    cluster_run(&f.c, 100);
    assert_int_equal(info_number(&f, "blocked_clients:"), 1);
    client_check(attached(&f, 0), "RPUSH list item", ONE);
    expect_in(next_reply(&f, f.tool), "item");
    tear_down(&f);
}

static void check_advance(uint32_t groups)
{
    static const char batch[] = "INCR {a};SYNOD FOLLOW ADVANCE s \"\" one;INCR {b}";
    struct fixture f;
    set_up(&f, 3, groups);
    assert_string_equal(exec(&f, f.tool, batch), "*3\r\n" ONE OK ONE);
    expect_in(exec(&f, f.tool, batch), "-CHECKPOINT ");
    const char *failed = exec(&f, f.tool, "SYNOD FOLLOW ADVANCE s one two;INCR {a};LPOP {b}");
    expect_in(failed, "*3\r\n-" ERR_ROLLED_BACK "\r\n:2\r\n-WRONGTYPE");
    client_check(f.app, "MGET {a} {b}", "*2\r\n$1\r\n1\r\n$1\r\n1\r\n");
    client_check(f.tool, "SYNOD FOLLOW NOTE s lag", OK);
    client_check(f.tool, "SYNOD FOLLOW ADVANCE s one two", OK);
    client_check(f.app, "SYNOD FOLLOW STATUS",
                 "*6\r\n$5\r\nstate\r\n$2\r\non\r\n$3\r\nrun\r\n:1\r\n$7\r\nsources\r\n"
                 "*1\r\n*3\r\n$1\r\ns\r\n$3\r\ntwo\r\n$3\r\nlag\r\n");
    client_check(f.tool, "SYNOD FOLLOW ADVANCE s two \"\"", OK);
    expect_in(call(&f, f.app, "SYNOD FOLLOW STATUS"), "sources\r\n*0\r\n");
    tear_down(&f);
}

TEST(a_transaction_commits_only_with_its_checkpoint_and_without_errors)
{
    check_advance(1);
    check_advance(GROUPS);
}

TEST(checkpoints_are_not_keys_and_survive_flushes)
{
    struct fixture f;
    set_up(&f, 1, GROUPS);
    client_check(f.tool, "SYNOD FOLLOW ADVANCE s \"\" 1", OK);
    client_check(f.tool, "DBSIZE", ZERO);
    client_check(f.tool, "KEYS *", "*0\r\n");
    client_check(f.tool, "FLUSHALL", OK);
    client_check(f.tool, "SET {a} 5 PXAT 1000", OK);
    expect_in(exec(&f, f.tool, "SYNOD FOLLOW ADVANCE s 1 2;SWAPDB 0 1;PUBLISH c m"), OK OK ZERO);
    client_check(f.tool, "SELECT 1", OK);
    client_check(f.tool, "DBSIZE", ONE);
    client_check(f.tool, "FLUSHDB", OK);
    client_check(f.tool, "DBSIZE", ZERO);
    client_check(f.tool, "SET {a} 5 PXAT 1000", OK);
    expect_in(exec(&f, f.tool, "SYNOD FOLLOW ADVANCE s 2 3;FLUSHALL"), OK OK);
    client_check(f.tool, "DBSIZE", ZERO);
    client_check(f.tool, "FUNCTION FLUSH", OK);
    client_check(f.tool, "SYNOD FOLLOW ADVANCE s 3 4", OK);
    tear_down(&f);
}

static void expect_stale(struct fixture *f, struct client *k)
{
    expect_in(call(f, k, "SET {a} 1"), STALE);
    expect_in(call(f, k, "MSET {a} 1 {b} 1"), STALE);
    expect_in(call(f, k, "FLUSHALL"), STALE);
    expect_in(call(f, k, "SYNOD FOLLOW NOTE s text"), STALE);
}

TEST(a_connection_cannot_write_after_its_run)
{
    struct fixture f;
    set_up(&f, 3, GROUPS);
    client_check(f.tool, "SYNOD FOLLOW ADVANCE s \"\" kept", OK);
    client_check(f.app, "SYNOD FOLLOW START", ONE);
    client_check(f.app, "SYNOD FOLLOW TAKEOVER", ":2\r\n");
    expect_stale(&f, f.tool);
    expect_in(call(&f, f.tool, "SYNOD FOLLOW ATTACH 1"), STALE);
    client_check(f.tool, "SYNOD FOLLOW ATTACH 2", ":2\r\n");
    client_check(f.tool, "SET {a} 1", OK);
    client_check(f.app, "SYNOD FOLLOW STOP", OK);
    expect_stale(&f, f.tool);
    expect_in(call(&f, f.app, "SYNOD FOLLOW STATUS"), "kept");
    expect_in(call(&f, f.app, "SYNOD FOLLOW ATTACH"), STALE);
    expect_in(call(&f, f.app, "SYNOD FOLLOW TAKEOVER"), STALE);
    client_check(f.app, "MSET {a} 2 {b} 2", OK);
    client_check(f.app, "SYNOD FOLLOW START", ":3\r\n");
    expect_stale(&f, f.tool);
    expect_in(call(&f, f.app, "SYNOD FOLLOW STATUS"), "sources\r\n*0\r\n");
    client_check(f.tool, "RESET", "+RESET\r\n");
    expect_in(call(&f, f.tool, "SET {a} 1"), READONLY);
    tear_down(&f);
}

TEST(abandoning_deletes_the_checkpoints_without_beginning_a_run)
{
    struct fixture f;
    set_up(&f, 1, 2);
    client_check(f.tool, "SYNOD FOLLOW ADVANCE s \"\" 1", OK);
    client_check(f.app, "SYNOD FOLLOW ABANDON", OK);
    expect_stale(&f, f.tool);
    expect_in(call(&f, f.app, "SYNOD FOLLOW STATUS"), "sources\r\n*0\r\n");
    client_check(f.app, "SYNOD FOLLOW START", ":2\r\n");
    client_check(f.tool, "SYNOD FOLLOW ATTACH", ":2\r\n");
    client_check(f.tool, "SYNOD FOLLOW ADVANCE s \"\" 1", OK);
    client_check(f.app, "SYNOD FOLLOW STOP", OK);
    client_check(f.app, "SYNOD FOLLOW ABANDON", OK);
    expect_in(call(&f, f.app, "SYNOD FOLLOW STATUS"),
              "off\r\n$3\r\nrun\r\n:2\r\n$7\r\nsources\r\n*0\r\n");
    client_check(f.app, "MSET {a} 1 {b} 1", OK);
    tear_down(&f);
}

TEST(a_node_that_missed_the_start_expires_nothing_as_leader)
{
    struct fixture f;
    set_up_off(&f, 3, 1);
    client_check(f.app, "SET k 5 PX 20000", OK);
    cluster_kill(&f.c, 1);
    cluster_settle(&f.c);
    start(&f);
    cluster_run(&f.c, 20000);
    cluster_start(&f.c, 1);
    cluster_run(&f.c, 2000);
    for (int i = 0; i < 20 && cluster_leader(&f.c, 0) != 1; i++) {
        cluster_resign(&f.c, 0), cluster_resign(&f.c, 2);
        cluster_run(&f.c, 1000);
    }
    assert_int_equal(cluster_leader(&f.c, 0), 1);
    client_check(f.app, "GET k", NIL);
    client_check(f.tool, "INCR k", ":6\r\n");
    tear_down(&f);
}

static void expect_following(struct fixture *f)
{
    cluster_run(&f->c, 3000);
    cluster_settle(&f->c);
    expect_in(call(f, f->app, "SET {a} 1"), READONLY);
    expect_in(call(f, f->app, "SET {b} 1"), READONLY);
    client_check(f->tool, "MGET {a} {b}", "*2\r\n$1\r\n5\r\n$1\r\n5\r\n");
}

TEST(the_mode_survives_splits_merges_and_restarts)
{
    struct fixture f;
    set_up(&f, 1, 2);
    client_check(f.tool, "MSETEX 2 {a} 5 {b} 5 PXAT 1000", ONE);
    client_check(f.app, "SYNOD GROUP SPLIT 1", ":2\r\n");
    expect_following(&f);
    size_t memtable_bytes = f.c.member[0].config.memtable_bytes;
    for (int i = 0; i < 2; i++) { /* the first start flushes the mode to the storage engine */
        cluster_kill(&f.c, 0);
        f.c.member[0].config.memtable_bytes = i ? memtable_bytes : 1;
        cluster_start(&f.c, 0);
        cluster_run(&f.c, 2000);
    }
    f.app = client_open(&f.c, 0), f.tool = attached(&f, 0);
    expect_following(&f);
    client_check(f.app, "SYNOD GROUP MERGE 1", ":2\r\n");
    expect_following(&f);
    tear_down(&f);
}

TEST(nothing_is_evicted_or_rejected_for_maxmemory_until_the_mode_ends)
{
    struct fixture f;
    set_up(&f, 1, 2);
    client_check(f.app, "CONFIG SET maxmemory 100kb maxmemory-policy allkeys-random", OK);
    for (int i = 0; i < 200; i++) {
        client_sendf(f.tool, "%s %d %01500d", i % 2 ? "SET" : "MSET {a} 1 {b} 1", i, 0);
        client_expect(f.tool, OK);
        cluster_run(&f.c, 10);
    }
    cluster_run(&f.c, 2000);
    client_check(f.app, "DBSIZE", ":202\r\n");
    client_check(f.app, "SYNOD FOLLOW STOP", OK);
    cluster_run(&f.c, 3000);
    assert_in_range(strtol(call(&f, f.app, "DBSIZE") + 1, NULL, 10), 30, 70);
    tear_down(&f);
}

TEST(a_migration_replays_idempotent_stream_entries_with_their_ids)
{
    struct fixture f;
    set_up(&f, 1, 1);
    client_check(f.tool, "XADD s IDMP producer token 1-1 f v", "$3\r\n1-1\r\n");
    client_check(f.tool, "XADD s IDMP producer token 2-1 f v", "$3\r\n2-1\r\n");
    client_check(f.tool, "XADD s IDMPAUTO producer 3-1 f v", "$3\r\n3-1\r\n");
    client_check(f.app, "SYNOD FOLLOW STOP", OK);
    client_check(f.app, "XADD s IDMPAUTO producer * f v", "$3\r\n3-1\r\n");
    expect_in(call(&f, f.app, "XADD s IDMP producer other 4-1 f v"), "-ERR syntax");
    tear_down(&f);
}

TEST(a_change_of_the_mode_fails_within_one_deadline)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    uint32_t own = cluster_other(&c, 0);
    struct client *k = client_open(&c, own);
    client_check(k, "SET a 1", OK);
    for (uint32_t i = 1; i < 3; i++) world_pause(c.w, (own + i) % 3, 60000 * MILLISECOND);
    client_sendf(k, "SYNOD FOLLOW START");
    cluster_run(&c, 11000);
    assert_true(bytes_starts_with(buf_bytes(&k->got), "-UNKNOWN"));
    cluster_deinit(&c);
}

TEST(only_administrators_control_the_mode)
{
    struct fixture f;
    set_up(&f, 1, 2);
    client_check(f.app, "ACL SETUSER app on nopass ~* +@all -@admin", OK);
    client_check(f.app, "ACL SETUSER tool on nopass ~data* +@all", OK);
    client_check(f.tool, "AUTH app x", OK);
    expect_in(call(&f, f.tool, "SYNOD FOLLOW ATTACH"), "-NOPERM");
    expect_in(call(&f, f.tool, "SYNOD FOLLOW STOP"), "-NOPERM");
    expect_in(call(&f, f.tool, "SET data 1"), READONLY);
    client_check(f.tool, "AUTH tool x", OK);
    client_check(f.tool, "SYNOD FOLLOW ATTACH", ONE);
    expect_in(exec(&f, f.tool, "SYNOD FOLLOW ADVANCE s \"\" 1;INCR data"), OK ONE);
    tear_down(&f);
}

TEST(a_change_of_users_detaches_only_a_connection_that_may_no_longer_attach)
{
    struct fixture f;
    set_up(&f, 1, 2);
    client_check(f.app, "ACL SETUSER tool on nopass ~* +@all", OK);
    client_check(f.tool, "AUTH tool x", OK);
    client_check(f.tool, "SYNOD FOLLOW ATTACH", ONE);

    client_check(f.app, "ACL SETUSER other on nopass", OK);
    client_check(f.tool, "INCR data", ONE);

    client_check(f.app, "ACL SETUSER tool -@admin", OK);
    expect_in(call(&f, f.tool, "INCR data"), READONLY);
    tear_down(&f);
}

TEST(invalid_requests_change_nothing)
{
    struct fixture f;
    set_up(&f, 1, 1);
    expect_in(call(&f, f.app, "SYNOD FOLLOW ADVANCE s \"\" 1"), STALE);
    expect_in(call(&f, f.tool, "SYNOD FOLLOW ADVANCE \"\" \"\" 1"), "-ERR a source's name");
    expect_in(call(&f, f.tool, "SYNOD FOLLOW ATTACH 0"), "-ERR");
    expect_in(call(&f, f.tool, "SYNOD FOLLOW-GROUP 0 2"), "-ERR unknown");
    client_check(f.tool, "MULTI", OK);
    expect_in(call(&f, f.tool, "SYNOD FOLLOW STOP"), "-ERR syntax");
    expect_in(call(&f, f.tool, "EXEC"), "-EXECABORT");
    for (int i = 0; i < FOLLOW_SOURCES_MAX; i++) client_sendf(f.tool, "SYNOD FOLLOW NOTE %d x", i);
    for (int i = 0; i < FOLLOW_SOURCES_MAX; i++) client_expect(f.tool, OK);
    expect_in(call(&f, f.tool, "SYNOD FOLLOW NOTE more x"), "too many sources");
    client_check(f.tool, "SYNOD FOLLOW NOTE 0 y", OK);
    expect_in(call(&f, f.app, "REPLICAOF host 6379"), "`synod migrate");
    tear_down(&f);
}
