/* MIGRATE, with a target that the test plays by hand, so that it can write or fail between any two
 * steps. With two groups, key b is in the first and key a in the second. */
#include "node/cluster.h"

#define OK        "+OK\r\n"
#define NIL       "$-1\r\n"
#define ONE(c)    "$1\r\n" c "\r\n"
#define TO_TARGET "MIGRATE 10.0.0.6 9000 "
#define PING      "*1\r\n$4\r\nPING\r\n"

struct rig {
    struct cluster c;
    struct client *mover, *other;
    struct client target; /* the target's end of the newest connection */
};

static void on_opened(void *ctx, struct io_conn *conn)
{
    struct client *target = ctx;
    target->conn = conn;
    buf_clear(&target->got);
}

static size_t on_data(void *ctx, struct io_conn *conn, struct bytes in)
{
    (void)conn;
    buf_append_bytes(&((struct client *)ctx)->got, in);
    return in.size;
}

static void on_closed(void *ctx, struct io_conn *conn, int error)
{
    struct client *target = ctx;
    (void)error;
    if (target->conn == conn) target->conn = NULL;
}

static void rig_init(struct rig *r)
{
    static const struct io_handler handler = {on_opened, on_data, .closed = on_closed};
    struct io_listener *listener;
    cluster_init(&r->c, 3, 2, 3);
    cluster_run(&r->c, 5000); /* a leadership transfer would count as a write */
    r->target = (struct client){.cluster = &r->c};
    assert_int_equal(
        io_listen(world_io(r->c.w, CLIENT_HOST), "10.0.0.6:9000", &handler, &r->target, &listener),
        0);
    r->mover = client_open(&r->c, cluster_other(&r->c, 1));
    r->other = client_open(&r->c, cluster_other(&r->c, 1));
    client_check(r->other, "MSET a 1 b 2", OK);
}

static void rig_deinit(struct rig *r)
{
    cluster_deinit(&r->c);
    buf_deinit(&r->target.got);
}

/* Waits for a reply, or for the target's next request, and checks that it contains `text`. */
static void expect_with(struct client *k, const char *text)
{
    struct buf storage = {0};
    client_await(k, 1);
    struct bytes got = client_reply(k, &storage);
    if (!memmem(got.data, got.size, text, strlen(text)))
        fail_msg("'%s' is missing from %.*s", text, (int)got.size, got.data);
    buf_deinit(&storage);
}

static void target_answers(struct rig *r, const char *request, const char *reply)
{
    expect_with(&r->target, request);
    client_send(&r->target, bytes_str(reply));
}

/* Sends MIGRATE, and lets it advance until the target has received its first RESTORE. */
static void migrate_until_restore(struct rig *r, const char *args)
{
    client_sendf(r->mover, TO_TARGET "%s", args);
    target_answers(r, PING, "+PONG\r\n");
    target_answers(r, "SELECT", OK);
    expect_with(&r->target, "RESTORE");
}

TEST(a_key_is_deleted_only_after_the_target_has_acknowledged_it)
{
    struct rig r;
    rig_init(&r);
    migrate_until_restore(&r, "\"\" 0 5000 KEYS a missing b");
    client_check(r.other, "GET a", ONE("1"));
    client_send(&r.target, BYTES("-BUSYKEY Target key name already exists.\r\n"));
    target_answers(&r, ONE("b"), OK);
    expect_with(r.mover, "-UNKNOWN MIGRATE may have moved some of the keys; check which are left. "
                         "A step failed with: ERR Target instance replied with error: BUSYKEY");
    client_check(r.other, "MGET a b", "*2\r\n" ONE("1") NIL);

    migrate_until_restore(&r, "a 0 200");
    expect_with(r.mover, "-IOERR");
    migrate_until_restore(&r, "a 0 5000");
    client_close(&r.target);
    expect_with(r.mover, "-IOERR");
    migrate_until_restore(&r, "a 0 5000");
    client_send(&r.target, BYTES("+QUEUED\r\n"));
    expect_with(r.mover, "-IOERR");
    migrate_until_restore(&r, "a 0 5000 COPY");
    client_send(&r.target, BYTES(OK));
    client_expect(r.mover, OK);
    client_check(r.other, "GET a", ONE("1"));
    rig_deinit(&r);
}

TEST(a_write_during_the_transfer_is_never_lost)
{
    struct rig r;
    rig_init(&r);
    migrate_until_restore(&r, "a 0 5000");
    client_check(r.other, "SET a newer", OK);
    client_send(&r.target, BYTES(OK));
    expect_with(r.mover, "was written during MIGRATE");
    client_check(r.other, "GET a", "$5\r\nnewer\r\n");

    migrate_until_restore(&r, "a 0 5000 REPLACE");
    client_check(r.other, "MSET a newest b 3", OK);
    client_send(&r.target, BYTES(OK));
    target_answers(&r, "newest", OK);
    client_expect(r.mover, OK);
    client_check(r.other, "GET a", NIL);
    rig_deinit(&r);
}

TEST(a_write_at_a_new_leader_is_not_lost_either)
{
    struct rig r;
    rig_init(&r);
    migrate_until_restore(&r, "a 0 60000");
    cluster_kill(&r.c, cluster_leader(&r.c, 1));
    cluster_settle(&r.c);
    client_check(r.other, "SET a 5", OK);
    client_send(&r.target, BYTES(OK));
    expect_with(r.mover, "was written during MIGRATE");
    client_check(r.other, "GET a", ONE("5"));
    rig_deinit(&r);
}

TEST(only_permitted_users_reach_only_permitted_redis_servers)
{
    struct rig r;
    rig_init(&r);
    client_sendf(r.mover, TO_TARGET "a 0 5000 AUTH2 name secret");
    target_answers(&r, PING, "220 mail server ready\r\n");
    expect_with(r.mover, "not a Redis server");
    cluster_run(&r.c, 100);
    assert_int_equal(r.target.got.size, 0);

    client_check(r.mover, "CONFIG SET slowlog-log-slower-than 0", OK);
    client_sendf(r.mover, TO_TARGET "a 0 5000 AUTH2 name secret COPY");
    target_answers(&r, PING, "-NOAUTH Authentication required.\r\n");
    target_answers(&r, "name\r\n$6\r\nsecret", "-WRONGPASS\r\n");
    expect_with(r.mover, "replied with error: WRONGPASS");
    client_sendf(r.mover, "SLOWLOG GET 1");
    expect_with(r.mover, "AUTH2\r\n$10\r\n(redacted)\r\n$10\r\n(redacted)\r\n$4\r\nCOPY");

    client_check(r.other, "ACL SETUSER u on nopass ~a %R~b +@all", OK);
    client_check(r.mover, "AUTH u x", OK);
    client_sendf(r.mover, TO_TARGET "\"\" 0 5000 KEYS a b");
    expect_with(r.mover, "-NOPERM");
    client_check(r.other, "CONFIG SET migrate-targets \"10.0.0.6:900 10.0.0.1:7000\"", OK);
    client_sendf(r.mover, TO_TARGET "a 0 5000");
    expect_with(r.mover, "migrate-targets");
    client_check(r.other, "CONFIG SET migrate-targets \"10.0.0.1:1 10.0.0.6:9000\"", OK);
    migrate_until_restore(&r, "a 0 100");
    expect_with(r.mover, "-IOERR");
    client_check(r.other, "ACL SETUSER u -@dangerous", OK);
    client_sendf(r.mover, TO_TARGET "a 0 5000");
    expect_with(r.mover, "-NOPERM");
    rig_deinit(&r);
}

TEST(a_migration_outlives_neither_its_client_nor_its_node)
{
    struct rig r;
    rig_init(&r);
    migrate_until_restore(&r, "\"\" 0 60000 KEYS a b");
    client_check(r.other, "CLIENT KILL TYPE normal", ":1\r\n");
    client_send(&r.target, BYTES(OK));
    cluster_run(&r.c, 500);
    assert_null(r.target.conn);
    client_check(r.other, "MGET a b", "*2\r\n" NIL ONE("2"));
    r.mover = r.other;
    migrate_until_restore(&r, "b 0 60000");
    rig_deinit(&r);
}

TEST(a_hung_target_keeps_no_migration_whose_client_has_gone)
{
    struct rig r;
    rig_init(&r);
    migrate_until_restore(&r, "a 0 3600000");
    cluster_run(&r.c, 2500);
    assert_non_null(r.target.conn);
    client_check(r.other, "CLIENT KILL TYPE normal", ":1\r\n");
    cluster_run(&r.c, 1500);
    assert_null(r.target.conn);
    client_check(r.other, "GET a", ONE("1"));
    rig_deinit(&r);
}

TEST(failed_connections_limit_the_lookups_of_unlisted_names)
{
    struct rig r;
    rig_init(&r);
    for (int i = 0; i < 5; i++) {
        client_sendf(r.mover, "MIGRATE host-%d 9000 a 0 1", i);
        expect_with(r.mover, i < 4 ? "-IOERR" : "-TRYAGAIN");
    }
    migrate_until_restore(&r, "a 0 100");
    expect_with(r.mover, "-IOERR");
    client_check(r.mover, "CONFIG SET migrate-targets \"* listed:9000\"", OK);
    client_sendf(r.mover, "MIGRATE listed 9000 a 0 1");
    expect_with(r.mover, "-IOERR");
    cluster_run(&r.c, 15000);
    client_sendf(r.mover, "MIGRATE host-5 9000 a 0 1");
    expect_with(r.mover, "-IOERR");
    rig_deinit(&r);
}
