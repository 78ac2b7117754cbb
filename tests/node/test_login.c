/* Logins that a feature grants for a limited time (node/frontend/login.h). This program's only
 * feature accepts the secret "ticket:USER:END", where END is a Unix time in ms. */
#include "test.h"

#include "node/core/feature.h"
#include "node/frontend/wind_down.h"
#include "node/loop.h"

#include <inttypes.h>

struct desk {
    bool is_busy; /* attempts must wait */
};

static struct desk *desk_of(const struct node *n)
{
    return n->feature[0];
}

static void desk_init(struct node *n)
{
    n->feature[0] = calloc(1, sizeof(struct desk));
}

static void desk_free(struct node *n)
{
    free(desk_of(n));
}

static bool log_in(struct node *n, struct login_attempt *a)
{
    char text[64], user[16];
    snprintf(text, sizeof text, "%.*s", (int)a->secret.size, (const char *)a->secret.data);
    if (sscanf(text, "ticket:%15[a-z]:%" SCNd64, user, &a->login.ends_ms) != 2) return false;
    strcpy(a->error, "WRONGPASS bad ticket");
    a->must_wait = desk_of(n)->is_busy;
    if (a->must_wait || a->login.ends_ms <= n->wall_ms) return true;
    a->user = users_find(n->access.users, bytes_str(user));
    snprintf(a->login.subject, sizeof a->login.subject, "holder of %s", user);
    return true;
}

static const struct feature desk_feature = {.init = desk_init, .free = desk_free, .log_in = log_in};
EXTENSION_ADD(features, desk_feature);

/* ---- the tests ---- */

/* The harness has its own struct client. */
#define client test_client
#include "cluster.h"

#define OK       "+OK\r\n"
#define REJECTED "-WRONGPASS bad ticket\r\n"
#define EXPIRED                                                                                    \
    "-ERR the token of this connection has expired; nothing was changed, send the command "        \
    "again\r\n"
#define ANN "$3\r\nann\r\n"

struct rig {
    struct cluster c;
    struct client *admin;
    uint32_t at; /* the node of all clients, which does not lead */
};

static struct buf audit_log;

static void audit(void *ctx, struct bytes line)
{
    (void)ctx;
    buf_append_bytes(&audit_log, line);
}

static bool contains(struct bytes text, const char *part)
{
    return text.size && memmem(text.data, text.size, part, strlen(part));
}

static void rig_init(struct rig *r)
{
    cluster_prepare(&r->c, 3, 1, 3);
    for (uint32_t i = 0; i < 3; i++) {
        r->c.member[i].config.callbacks.audit = audit;
        cluster_start(&r->c, i);
    }
    cluster_settle(&r->c);
    r->at = cluster_other(&r->c, 0);
    r->admin = client_open(&r->c, r->at);
    client_check(r->admin, "ACL SETUSER ann on ~* &* +@all", OK);
    client_check(r->admin, "ACL SETUSER bob on >pw ~* &* +@all", OK);
}

static void rig_deinit(struct rig *r)
{
    cluster_deinit(&r->c);
    buf_deinit(&audit_log);
}

static struct node *node_of(struct rig *r)
{
    return r->c.member[r->at].node;
}

static void send_ticket(struct rig *r, struct client *k, const char *user, int64_t lifetime_ms)
{
    node_begin_event(node_of(r));
    client_sendf(k, "AUTH ticket:%s:%" PRId64, user, node_of(r)->wall_ms + lifetime_ms);
}

static struct client *open_as_ann(struct rig *r, int64_t lifetime_ms)
{
    struct client *k = client_open(&r->c, r->at);
    send_ticket(r, k, "ann", lifetime_ms);
    client_expect(k, OK);
    return k;
}

static void expect_closed(struct client *k)
{
    assert_null(k->conn);
    assert_int_equal(k->got.size, 0);
}

TEST(a_connection_ends_with_its_login_and_the_audit_log_names_the_subject)
{
    struct rig r;
    rig_init(&r);
    struct client *k = open_as_ann(&r, 2000);
    client_check(k, "ACL WHOAMI", ANN);
    cluster_run(&r.c, 1750);
    assert_non_null(k->conn);
    cluster_run(&r.c, 100);

    expect_closed(k);
    assert_int_equal(node_of(&r)->access.login_closes, 1);
    assert_true(contains(buf_bytes(&audit_log), "\"user\":\"ann\",\"subject\":\"holder of ann\""));
    assert_true(contains(buf_bytes(&audit_log), "\"event\":\"login-ended\""));
    assert_false(contains(buf_bytes(&audit_log), "ticket:"));
    rig_deinit(&r);
}

TEST(another_login_or_reset_replaces_the_end_and_a_failed_one_keeps_it)
{
    struct rig r;
    rig_init(&r);
    struct client *renewed = open_as_ann(&r, 1000), *by_password = open_as_ann(&r, 1000),
                  *reset = open_as_ann(&r, 1000), *failed = open_as_ann(&r, 1000),
                  *shortened = open_as_ann(&r, INT64_MAX / 2);
    send_ticket(&r, renewed, "ann", 5000), client_expect(renewed, OK);
    send_ticket(&r, shortened, "ann", 500), client_expect(shortened, OK);
    client_check(by_password, "AUTH bob pw", OK);
    client_check(reset, "RESET", "+RESET\r\n");
    send_ticket(&r, failed, "ann", -1), client_expect(failed, REJECTED);
    client_check(failed, "ACL WHOAMI", ANN);
    client_check(r.admin, "ACL SETUSER ann -flushall", OK);
    cluster_run(&r.c, 2000);

    client_check(renewed, "ACL WHOAMI", ANN);
    client_check(by_password, "ACL WHOAMI", "$3\r\nbob\r\n");
    client_check(reset, "ACL WHOAMI", "$7\r\ndefault\r\n");
    expect_closed(failed);
    expect_closed(shortened);
    rig_deinit(&r);
}

TEST(a_blocked_client_that_cannot_renew_takes_no_item)
{
    struct rig r;
    rig_init(&r);
    struct client *k = open_as_ann(&r, 1000), *other_user = open_as_ann(&r, 1000);
    client_sendf(k, "BLPOP q 0\r\nSET behind 1");
    client_sendf(other_user, "BLPOP q 0");
    send_ticket(&r, other_user, "bob", 60000);
    cluster_run(&r.c, 1100);

    expect_closed(k);
    expect_closed(other_user);
    client_check(r.admin, "RPUSH q job", ":1\r\n");
    cluster_run(&r.c, 100);
    client_check(r.admin, "EXISTS q behind", ":1\r\n");
    rig_deinit(&r);
}

TEST(each_auth_that_waits_behind_a_blocking_command_renews_the_login)
{
    struct rig r;
    rig_init(&r);
    struct client *k = open_as_ann(&r, 1000);
    client_sendf(k, "BLPOP q 0\r\nECHO a");
    for (int i = 0; i < 5; i++) {
        cluster_run(&r.c, 700);
        send_ticket(&r, k, "ann", 1000);
    }
    client_check(r.admin, "RPUSH q job", ":1\r\n");

    client_expect(k, "*2\r\n$1\r\nq\r\n$3\r\njob\r\n$1\r\na\r\n" OK OK OK OK OK);
    send_ticket(&r, k, "ann", -1), client_expect(k, REJECTED);
    cluster_run(&r.c, 1100);
    expect_closed(k);
    rig_deinit(&r);
}

TEST(an_item_that_is_pushed_around_the_end_is_delivered_or_stays)
{
    struct rig r;
    struct buf reply = {0};
    int delivered = 0, stayed = 0;
    rig_init(&r);
    for (int push_ms = 90; push_ms < 125; push_ms++) {
        struct client *k = open_as_ann(&r, 100);
        client_sendf(k, "BLPOP q 0");
        cluster_run(&r.c, push_ms);
        client_check(r.admin, "RPUSH q job", ":1\r\n");
        cluster_run(&r.c, 100);
        cluster_run(&r.c, WIND_DOWN_QUIET_NS / MS);
        client_sendf(r.admin, "LPOP q");
        bool is_left = contains(client_reply(r.admin, &reply), "job");
        assert_null(k->conn);
        assert_int_not_equal(is_left, contains(buf_bytes(&k->got), "job"));
        is_left ? stayed++ : delivered++;
    }
    assert_true(delivered && stayed);
    buf_deinit(&reply);
    rig_deinit(&r);
}

TEST(commands_that_arrived_in_time_get_their_replies_and_later_ones_do_not_run)
{
    struct rig r;
    rig_init(&r);
    struct client *k = open_as_ann(&r, 1000), *in_multi = open_as_ann(&r, 1000);
    client_check(in_multi, "MULTI\r\nINCR n", OK QUEUED);
    client_sendf(k, "DEBUG SLEEP 2\r\nINCR n\r\nMULTI\r\nINCR n\r\nEXEC");
    cluster_run(&r.c, 1500);
    client_sendf(k, "INCR n");
    cluster_run(&r.c, 1000);

    client_expect(k, OK ":1\r\n" OK QUEUED "*1\r\n:2\r\n" EXPIRED);
    expect_closed(k);
    expect_closed(in_multi);
    client_check(r.admin, "GET n", "$1\r\n2\r\n");
    rig_deinit(&r);
}

/* The client sends pipelines of slowly arriving commands, and waits for the replies of each. */
TEST(a_connection_closes_between_two_pipelines)
{
    SCOPED_BUF reply = {0};
    struct rig r;
    rig_init(&r);
    for (int length = 1; length <= 200; length = 2 * length + 1) {
        struct client *k = open_as_ann(&r, 5000);
        int errors = 0;
        while (k->conn) {
            for (int i = 0; i < length; i++, cluster_run(&r.c, 10)) {
                assert_true(k->conn);
                client_sendf(k, "INCR n");
            }
            for (int i = 0; i < length; i++) errors += client_reply(k, &reply).data[0] == '-';
            cluster_run(&r.c, 5);
        }
        assert_true(errors == 0 || length > 40); /* Those take longer than the wind-down. */
    }
    rig_deinit(&r);
}

TEST(a_client_cannot_postpone_its_commands_beyond_the_limit)
{
    struct rig r;
    rig_init(&r);
    struct client *k = open_as_ann(&r, 1000);
    client_sendf(k, "DEBUG SLEEP 17\r\nSET late 1");
    cluster_run(&r.c, 1100 + LOGIN_DRAIN_NS / MS);
    expect_closed(k);
    cluster_run(&r.c, 2000);
    client_check(r.admin, "EXISTS late", ":0\r\n");
    rig_deinit(&r);
}

TEST(a_subscriber_renews_its_login_without_missing_a_message)
{
    struct rig r;
    rig_init(&r);
    struct client *k = open_as_ann(&r, 1000);
    client_check(k, "SUBSCRIBE c", "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n");
    send_ticket(&r, k, "ann", 3000), client_expect(k, OK);
    cluster_run(&r.c, 2000);
    client_check(r.admin, "PUBLISH c m", ":1\r\n");
    cluster_run(&r.c, 1100);

    client_expect(k, "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nm\r\n");
    expect_closed(k);
    rig_deinit(&r);
}

TEST(a_login_waits_until_its_feature_has_a_verdict)
{
    struct rig r;
    rig_init(&r);
    struct client *k = client_open(&r.c, r.at), *queued = client_open(&r.c, r.at),
                  *blocked = open_as_ann(&r, 500);
    desk_of(node_of(&r))->is_busy = true;
    send_ticket(&r, k, "ann", 60000), client_sendf(k, "ACL WHOAMI");
    client_check(queued, "MULTI", OK);
    send_ticket(&r, queued, "ann", 60000), client_expect(queued, QUEUED);
    client_sendf(queued, "EXEC\r\nACL WHOAMI");
    client_sendf(blocked, "BLPOP q 2"), send_ticket(&r, blocked, "ann", 60000);
    cluster_run(&r.c, 1000);
    assert_int_equal(k->got.size, 0);

    desk_of(node_of(&r))->is_busy = false;
    login_resume_waiting(node_of(&r));
    client_expect(k, OK ANN);
    client_expect(queued, "*1\r\n" OK ANN);
    client_expect(blocked, "*-1\r\n" OK);
    rig_deinit(&r);
}

TEST(monitor_the_slow_log_and_acl_log_do_not_show_the_secret)
{
    struct rig r;
    struct buf reply = {0};
    rig_init(&r);
    struct client *monitor = client_open(&r.c, r.at);
    client_check(monitor, "MONITOR", OK);
    client_check(r.admin, "CONFIG SET slowlog-log-slower-than 0", OK);
    struct client *k = open_as_ann(&r, 60000);
    client_sendf(k,
                 "HELLO 2 AUTH x ticket:ann:1\r\nAUTH ticket:ann:1 x\r\nAUTH a b ticket:ann:1\r\n"
                 "TRACE AUTH ticket:ann:1\r\nMULTI\r\nAUTH ticket:ann:1\r\nEXEC");
    cluster_run(&r.c, 100);

    client_sendf(r.admin, "SLOWLOG GET -1\r\nACL LOG");
    for (int i = 0; i < 2; i++) {
        struct bytes log = client_reply(r.admin, &reply);
        assert_true(contains(log, "AUTH"));
        assert_false(contains(log, "ticket:"));
    }
    assert_true(contains(buf_bytes(&monitor->got), "AUTH"));
    assert_false(contains(buf_bytes(&monitor->got), "ticket:"));
    assert_false(contains(buf_bytes(&audit_log), "ticket:"));
    buf_deinit(&reply);
    rig_deinit(&r);
}
