/* A failed assertion in a data command fails only its request (redis/command/contain.h), wherever
 * the command is evaluated. Keys a and b are in groups 3 and 0 of four. */
#include "cluster.h"

#include "base/assert.h"
#include "redis/command/contain.h"

#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#define OK "+OK\r\n"
#define INTERNAL                                                                                   \
    "-ERR internal error: a command failed an assertion, which is a bug in synod; nothing was "    \
    "changed; the log of the node that ran it has details\r\n"

struct rig {
    struct cluster c;
    struct containment containment; /* shared by the nodes */
    const char *faulty;             /* the command that fails after it has done its work */
    const char *reported;
};

static void planted_fault(void *ctx, const struct command *c)
{
    const struct rig *r = ctx;
    ASSERT(strcmp(c->name, r->faulty) != 0);
}

static void report(void *ctx, const struct command *c, const struct assert_failure *failure)
{
    struct rig *r = ctx;
    assert_non_null(strstr(failure->file, "test_contain.c"));
    assert_true(failure->frame_count > 2);
    r->reported = c->name;
}

static void rig_init(struct rig *r, const char *faulty)
{
    *r = (struct rig){.containment = {true, 0, report, planted_fault, r}, .faulty = faulty};
}

/* If `offload` is true, every command that can run on another thread does so. */
static void rig_start(struct rig *r, const char *faulty, bool offload)
{
    rig_init(r, faulty);
    cluster_init(&r->c, 3, 4, 3);
    for (uint32_t n = 0; n < 3; n++) {
        cluster_kill(&r->c, n);
        r->c.member[n].config.containment = &r->containment;
        r->c.member[n].config.inline_read_ns = r->c.member[n].config.inline_write_ns = offload;
        cluster_start(&r->c, n);
    }
    cluster_settle(&r->c);
    cluster_run(&r->c, 5000); /* leaderships have stopped moving */
}

static void expect_aborted(struct client *k, int replies)
{
    struct buf reply = {0};
    while (replies--) assert_true(bytes_starts_with(client_reply(k, &reply), "-TXNABORT "));
    buf_deinit(&reply);
}

TEST(a_failed_command_aborts_its_request_and_changes_nothing)
{
    static const char *const requests[][3] = {
        {"append", "APPEND a x", INTERNAL},
        {"append", "IDEMPOTENT t APPEND a x", INTERNAL},
        {"get", "GET a", INTERNAL},
        {"msetnx", "MSETNX a 1 b 1", INTERNAL},
        {"append", "MULTI\r\nSET a 1\r\nAPPEND a x\r\nEXEC", OK QUEUED QUEUED INTERNAL},
        {"append", "MULTI\r\nSET b 1\r\nAPPEND a x\r\nIDEMPOTENT t EXEC",
         OK QUEUED QUEUED INTERNAL},
        {"keys", "MULTI\r\nSET b 1\r\nKEYS *\r\nEXEC", OK QUEUED QUEUED INTERNAL},
        {"keys", "KEYS *", INTERNAL},
        {"append", "BEGIN\r\nSET b 1\r\nAPPEND a x\r\nSET b 2\r\nCOMMIT", OK OK INTERNAL},
        {"append", "EVAL \"redis.call('set','a',1) redis.pcall('append','a','x') return 1\" 1 a",
         INTERNAL},
        {"append",
         "EVAL \"redis.call('set','b',1) pcall(redis.call,'append','a','x') return 1\" 1 b",
         INTERNAL},
        {"publish", "PUBLISH channel x", INTERNAL},
        {"blpop", "BLPOP a b 0", INTERNAL},
    };
    for (int offload = 0; offload < 2; offload++) {
        struct rig r;
        rig_start(&r, "", offload);
        for (uint32_t node = 0; node < 3; node++) {
            struct client *k = client_open(&r.c, node);
            for (size_t i = 0; i < sizeof requests / sizeof *requests; i++) {
                r.faulty = requests[i][0];
                r.reported = "";
                client_check(k, requests[i][1], requests[i][2]);
                if (strstr(requests[i][1], "COMMIT")) expect_aborted(k, 2);
                assert_string_equal(r.reported, r.faulty);
                /* Nothing was written, no lock is left, and the script engine works. */
                client_check(k, "DEL a b\r\nEVAL \"return 7\" 1 a", ":0\r\n:7\r\n");
            }
        }
        r.faulty = "";
        client_check(client_open(&r.c, 0), "IDEMPOTENT t APPEND a x", ":1\r\n");
        cluster_deinit(&r.c);
    }
}

TEST(a_read_that_fails_on_a_replica_is_passed_to_the_leader)
{
    struct rig r;
    rig_start(&r, "strlen", false);
    struct client *k = client_open(&r.c, cluster_other(&r.c, 3));
    client_check(k, "SET a 1\r\nREADONLY", OK OK);
    cluster_run(&r.c, 500);
    client_check(k, "STRLEN a\r\nGET a", INTERNAL "$1\r\n1\r\n");
    assert_int_equal(r.containment.failures, 2);
    cluster_deinit(&r.c);
}

/* ---- the boundary of containment ---- */

enum place { IN_ROW_CALLBACK, IN_SOURCE_GET, IN_SOURCE_RANGE, AFTER_CALLBACK, IN_TOUCH, AT_END };

struct probe {
    enum place fails;
    int rows, open_scans;
    bool continued;
};

static enum view_result probe_get(void *ctx, struct bytes key, struct bytes *value)
{
    (void)key, (void)value;
    ASSERT(((struct probe *)ctx)->fails != IN_SOURCE_GET);
    return VIEW_ABSENT;
}

static enum view_result probe_range(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                    view_each *each, void *each_ctx)
{
    struct probe *p = ctx;
    (void)hi, (void)reverse;
    ASSERT(p->fails != IN_SOURCE_RANGE);
    p->open_scans++;
    for (int i = 0; i < 3 && each(each_ctx, lo, lo); i++) ASSERT(p->fails != AFTER_CALLBACK);
    p->open_scans--;
    return VIEW_ABSENT;
}

static bool probe_touch(void *ctx, struct view *v, struct bytes key, bool writes)
{
    (void)v, (void)key, (void)writes;
    ASSERT(((struct probe *)ctx)->fails != IN_TOUCH);
    return true;
}

static bool probe_row(void *ctx, struct bytes key, struct bytes value)
{
    struct probe *p = ctx;
    (void)key, (void)value;
    p->rows++;
    ASSERT(p->fails != IN_ROW_CALLBACK);
    return true;
}

static void probe_command(const struct command *c, struct view *v, const struct cmd_args *a,
                          struct reply *out)
{
    struct probe *p = v->source.ctx;
    struct bytes value;
    (void)c, (void)a;
    reply_ok(out);
    (void)view_touch(v, BYTES("key"), false);
    (void)view_get(v, BYTES("\0\1a"), &value);
    (void)view_range(v, BYTES("\0\1a"), BYTES("\0\1b"), false, probe_row, p);
    p->continued = true;
    ASSERT(p->fails != AT_END);
}

static void probe_run(struct probe *p, const char *command, bool enabled)
{
    struct rig r;
    struct view v;
    struct buf reply = {0};
    rig_init(&r, "");
    r.containment.enabled = enabled;
    view_init(&v);
    view_begin(&v, &(struct view_source){probe_get, probe_range, p}, 0, 0, 1, 0, 16);
    v.touch = probe_touch;
    v.touch_ctx = p;
    v.containment = &r.containment;
    contain_run(probe_command, command_named(command), &v, &(struct cmd_args){0},
                &(struct reply){&reply, 2});
    assert_int_equal(v.refused, VIEW_INTERNAL_ERROR);
    assert_int_equal(reply.size, 0);
    assert_null(assert_scope_current);
    buf_deinit(&reply);
    view_deinit(&v);
}

static bool is_fatal(enum place fails, const char *command, bool enabled)
{
    int status;
    fflush(NULL);
    if (fork() == 0) {
        close(STDERR_FILENO);
        setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0});
        probe_run(&(struct probe){fails}, command, enabled);
        _exit(0);
    }
    assert_true(wait(&status) > 0);
    return WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT;
}

TEST(a_failure_in_a_range_callback_lets_the_store_finish_and_ends_the_command)
{
    struct probe p = {IN_ROW_CALLBACK};
    probe_run(&p, "get", true);
    assert_int_equal(p.rows, 1);
    assert_int_equal(p.open_scans, 0);
    assert_false(p.continued);
}

TEST(assertions_outside_of_a_data_command_stay_fatal)
{
    assert_false(is_fatal(AT_END, "get", true));
    assert_true(is_fatal(AT_END, "get", false));
    for (enum place p = IN_SOURCE_GET; p <= IN_TOUCH; p++) assert_true(is_fatal(p, "get", true));
    assert_true(is_fatal(AT_END, "synod|lock", true));
    assert_true(is_fatal(AT_END, "script|load", true));
    assert_true(is_fatal(AT_END, "eval", true));
}

TEST(a_failed_assertion_in_a_member_of_a_batch_fails_only_that_member)
{
    struct rig r;
    rig_start(&r, "msetnx", false);
    struct client *k = client_open(&r.c, 0);
    client_check(k, "MSET a 1 b 1\r\nMSETNX {a}2 1 {b}2 1\r\nMSET {a}3 1 {b}3 1", OK INTERNAL OK);
    client_check(k, "DBSIZE", ":4\r\n");
    cluster_deinit(&r.c);
}

/* The second request misses a key, so its batch runs the third one in advance. */
TEST(a_command_that_fails_in_the_lookahead_of_a_batch_harms_no_earlier_member)
{
    struct rig r;
    rig_start(&r, "msetnx", false);
    client_check(client_open(&r.c, 0),
                 "MSET a 1 b 1\r\nEVAL \"return redis.call('incr', 'c')\" 2 a b\r\n"
                 "MSETNX {a}2 1 {b}2 1\r\nEXISTS a b c {a}2 {b}2",
                 OK ":1\r\n" INTERNAL ":3\r\n");
    cluster_deinit(&r.c);
}
