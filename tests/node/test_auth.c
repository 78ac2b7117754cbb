/* Client passwords, the shared secret of the nodes, and limits on scripts and patterns. */
#include "cluster.h"
#include "base/glob.h"
#include "node/core/core.h"
#include "node/wire/peer_auth.h"
#include "node/wire/wire.h"
#include "redis/command/script.h"

#define NOAUTH    "-NOAUTH Authentication required.\r\n"
#define WRONGPASS "-WRONGPASS invalid username-password pair or user is disabled.\r\n"
#define NOAUTH_SENTINEL                                                                            \
    "-NOAUTH Authentication required. Sentinels have the same users as the data; set the "         \
    "library's sentinel password too.\r\n"

static void try_unauthenticated(void *ctx, const struct command *cmd)
{
    static const char *const ways[] = {"", "TRACE", "IDEMPOTENT t"};
    int more = abs(cmd->arity) - (cmd->parent ? 2 : 1);
    bool is_sentinel = cmd->parent && strcmp(cmd->parent, "sentinel") == 0;
    if (command_children(cmd, try_unauthenticated, ctx)) return;
    for (int i = cmd->flags & CMD_NOAUTH ? 1 : 0; i < 3; i++) {
        client_sendf(ctx, "%s %s %s%.*s", ways[i], cmd->parent ? cmd->parent : "", cmd->name,
                     2 * more, " 1 1 1 1 1 1 1 1 1 1");
        client_expect(ctx, i == 0 && is_sentinel ? NOAUTH_SENTINEL : NOAUTH);
    }
}

TEST(every_command_is_rejected_before_authentication)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 1, 2, 1);
    struct client *admin = client_open(&c, 0);
    client_check(admin, "CONFIG SET requirepass sesame", "+OK\r\n");
    struct client *k = client_open(&c, 0);
    assert_true(command_children(NULL, try_unauthenticated, k) > 200);
    client_sendf(k, "HELLO 3");
    assert_true(bytes_starts_with(client_reply(k, &reply), "-NOAUTH"));
    client_check(k, "AUTH sesam\r\nAUTH other sesame\r\nHELLO 3 AUTH default \"\"\r\nPING",
                 WRONGPASS WRONGPASS WRONGPASS NOAUTH);
    client_check(k, "AUTH sesame\r\nDBSIZE\r\nRESET\r\nDBSIZE", "+OK\r\n:0\r\n+RESET\r\n" NOAUTH);
    client_check(admin, "PING", "+PONG\r\n"); /* it connected before the password was set */

    client_sendf(k, "*2\r\n$4\r\nAUTH\r\n$1000000");
    /* One byte above the limit. Further input would reset the connection, and lose the reply. */
    for (int i = 0; i <= 16; i++) client_sendf(k, "%0*d", i ? 1000 : 327, 0);
    client_expect(k, "-ERR Protocol error: unauthenticated");
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* Passes the frames in `in` to p, which appends its responses to `out`. */
static void feed_frames(struct peer_auth *p, struct bytes in, struct buf *out)
{
    struct bytes payload;
    uint8_t type;
    for (size_t size; (size = wire_frame_size(in)); in = bytes_of(in.data + size, in.size - size)) {
        assert_true(wire_open(bytes_of(in.data, size), &type, &payload));
        peer_auth_step(p, type, payload, out);
    }
}

TEST(peer_authentication_is_bound_to_one_secret_connection_and_direction)
{
    enum { FRAME = WIRE_HEAD + PEER_AUTH_SIZE };
    struct bytes secret = BYTES("sixteen letters!");
    struct buf dialled = {0}, accepted = {0}, other = {0};
    struct peer_auth a, b, x;
    peer_auth_begin(&a, secret, true, (uint64_t[4]){1}, &dialled);
    peer_auth_begin(&b, secret, false, (uint64_t[4]){2}, &accepted);
    for (size_t at = 0; at < 2 * FRAME; at += FRAME) {
        feed_frames(&b, bytes_of(dialled.data + at, FRAME), &accepted);
        x = a;
        feed_frames(&a, bytes_of(accepted.data + at, FRAME), &dialled);
    }
    assert_true(a.state == PEER_AUTH_DONE && b.state == PEER_AUTH_DONE);
    /* its own response, reflected */
    feed_frames(&x, bytes_of(dialled.data + FRAME, FRAME), &other);
    assert_int_equal(x.state, PEER_AUTH_FAILED);
    for (uint64_t fresh = 2; fresh <= 3; fresh++) {
        buf_clear(&other);
        peer_auth_begin(&x, fresh == 2 ? BYTES("sixteen letters?") : secret, false,
                        (uint64_t[4]){fresh}, &other);
        feed_frames(&x, buf_bytes(&dialled), &other);
        assert_int_equal(x.state, PEER_AUTH_FAILED);
        assert_int_equal(other.size, FRAME); /* a challenge, and no response */
    }
    buf_deinit(&dialled), buf_deinit(&accepted), buf_deinit(&other);
}

TEST(a_node_with_the_wrong_secret_is_excluded_and_stops_no_other_node)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&c, i);
    for (uint32_t i = 0; i < 3; i++) {
        c.member[i].config.secret = i ? BYTES("today's") : BYTES("yesterday's");
        cluster_start(&c, i);
    }
    client_check(client_open(&c, 1), "SET a 1", "+OK\r\n");
    struct client *k = client_open(&c, 0);
    client_sendf(k, "GET a");
    cluster_run(&c, 11000);
    client_expect(k, "-CLUSTERDOWN");
    cluster_deinit(&c);
}

TEST(the_body_of_an_http_request_is_not_executed)
{
    static const char *const heads[] = {"POST / HTTP/1.1", "PUT / HTTP/1.1\r\nHost: localhost",
                                        "GET / HTTP/1.1\r\nAccept: */*\r\nhost:localhost"};
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *admin = client_open(&c, 0);
    for (size_t i = 0; i < sizeof heads / sizeof *heads; i++) {
        struct client *browser = client_open(&c, 0);
        client_sendf(browser, "%s\r\n\r\nSET a 1", heads[i]);
        cluster_run(&c, 100);
        client_check(admin, "EXISTS a", ":0\r\n");
        assert_null(browser->conn);
    }
    client_check(admin, "SET post host:\r\nPING", "+OK\r\n+PONG\r\n");
    cluster_deinit(&c);
}

static struct buf script_lines;

static void keep_script_line(void *ctx, enum log_level level, const char *line)
{
    (void)ctx, (void)level;
    if (bytes_starts_with(bytes_str(line), "script")) buf_printf(&script_lines, "%s\n", line);
}

static void expect_script_lines(const char *pattern, size_t count)
{
    size_t lines = 0;
    for (size_t i = 0; i < script_lines.size; i++) lines += script_lines.data[i] == '\n';
    if (lines != count || !bytes_glob(bytes_str(pattern), buf_bytes(&script_lines), false))
        fail_msg("unexpected script log of %zu lines: %.*s", lines, (int)script_lines.size,
                 script_lines.data);
    buf_deinit(&script_lines);
}

TEST(log_lines_of_scripts_are_quoted_and_rate_limited)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    cluster_kill(&c, 0);
    c.member[0].config.callbacks.log_line = keep_script_line;
    cluster_start(&c, 0);
    cluster_settle(&c);
    struct client *k = client_open(&c, 0);
    client_check(k, "EVAL \"redis.log(3, ARGV[1], 'c')\" 0 \"a\\\"\\nb\"", "$-1\r\n");
    expect_script_lines("script output: \"a\\\\x22\\\\x0ab c\"\n", 1);
    client_check(k, "EVAL \"redis.log(3, ('x'):rep(5000))\" 0", "$-1\r\n");
    expect_script_lines("script output: \"x*x\" (truncated)\n", 1);
    cluster_run(&c, 1000);
    client_check(k, "EVAL \"for i = 1, 1000 do redis.log(3, i) end\" 0", "$-1\r\n");
    expect_script_lines("*\"100\"\n", 100);
    cluster_run(&c, 1000);
    client_check(k, "EVAL \"redis.log(3, 'later')\" 0", "$-1\r\n");
    expect_script_lines("script output: \"later\" (900 earlier lines dropped)\n", 1);
    cluster_deinit(&c);
}

TEST(costly_patterns_are_refused_where_they_would_block_the_event_loop)
{
    static const char costly[] =
        "-ERR matching the pattern takes too long; use a simpler pattern\r\n";
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 1, 2, 1);
    struct client *k = client_open(&c, 0), *subscriber = client_open(&c, 0);
    client_sendf(subscriber, "SUBSCRIBE %060000d", 0);
    (void)client_reply(subscriber, &reply);
    client_sendf(k, "PUBSUB CHANNELS *%0200dx", 0), client_expect(k, costly);

    client_sendf(k, "SADD s %060000d", 0), client_expect(k, ":1\r\n");
    client_sendf(k, "SSCAN s 0 MATCH *%0200dx", 0); /* runs on another thread */
    client_expect(k, "*2\r\n$1\r\n0\r\n*0\r\n");
    client_sendf(
        k,
        "EVAL \"redis.call('set', 'a', 1) redis.pcall('sscan', 's', 0, 'match', ARGV[1])\" "
        "1 s *%0200dx",
        0);
    client_expect(k, costly);
    client_check(k, "EXISTS a", ":0\r\n");

    client_sendf(k, "FUNCTION LOAD \"#!lua name=%0250d\\nredis.register_function('f', type)\"", 0);
    assert_true(bytes_starts_with(client_reply(k, &reply), "$250"));
    client_sendf(k, "FUNCTION LIST LIBRARYNAME *[%060000d]x", 0), client_expect(k, costly);

    client_sendf(k, "COMMAND LIST FILTERBY PATTERN %0257d", 0);
    assert_true(bytes_starts_with(client_reply(k, &reply), "-ERR COMMAND LIST takes"));
    client_sendf(k, "CONFIG GET %05000d %05000d", 0, 0);
    assert_true(bytes_starts_with(client_reply(k, &reply), "-ERR the patterns of CONFIG GET"));
    buf_deinit(&reply);
    cluster_deinit(&c);
}

#define SCRIPTS_TOO_LONG "-ERR the scripts of this command together"

/* Runs an EXEC of `count` scripts and returns its reply. Each script takes 0.5 ms by its
 * instruction count, increments two keys, and has a comment of `padding` bytes. */
static struct bytes exec_scripts(struct client *k, const char *keys, int count, int padding,
                                 struct buf *reply)
{
    client_check(k, "MULTI", "+OK\r\n");
    for (int i = 0; i < count; i++) {
        client_sendf(
            k,
            "EVAL \"for i = 1, 200000 do end redis.call('incr', KEYS[1]) redis.call('incr', "
            "KEYS[2]) --%0*d\" 2 %s",
            padding, 0, keys);
        client_expect(k, QUEUED);
    }
    client_sendf(k, "EXEC");
    return client_reply(k, reply);
}

TEST(the_scripts_of_one_exec_share_a_time_limit)
{
    static const char *const keys[] = {"a {a}2", "a b"}; /* one group, two groups */
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 1, 4, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "CONFIG SET lua-time-limit 2", "+OK\r\n");
    for (size_t i = 0; i < 2; i++) {
        assert_true(bytes_starts_with(exec_scripts(k, keys[i], 20, 1, &reply), SCRIPTS_TOO_LONG));
        client_check(k, "EXISTS a", ":0\r\n");
        assert_true(bytes_starts_with(exec_scripts(k, keys[i], 4, 1, &reply), "*4\r\n"));
        assert_true(bytes_starts_with(exec_scripts(k, keys[i], 20, 16000, &reply), "*20\r\n"));
        client_check(k, "GETDEL a", "$2\r\n24\r\n");
    }
    client_check(k, "BEGIN", "+OK\r\n"); /* each of its commands is evaluated separately */
    for (int i = 0; i < 20; i++)
        client_check(k, "EVAL \"for i = 1, 200000 do end\" 1 a", "$-1\r\n");
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(the_libraries_of_one_restore_share_a_time_limit)
{
    struct cluster c;
    struct buf dump = {0}, request = {0};
    char code[200];
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 20; i++) {
        snprintf(code, sizeof code,
                 "#!lua name=l%d\nfor i = 1, 200000 do end redis.register_function('f%d', type)", i,
                 i);
        function_dump_library(&dump, bytes_str(code));
    }
    function_dump_end(&dump);
    buf_append_bytes(&request, BYTES("*3\r\n$8\r\nFUNCTION\r\n$7\r\nRESTORE\r\n"));
    reply_bulk(&(struct reply){&request, 2}, buf_bytes(&dump));
    client_check(k, "CONFIG SET lua-time-limit 2", "+OK\r\n");
    client_send(k, buf_bytes(&request));
    assert_true(bytes_starts_with(client_reply(k, &dump), SCRIPTS_TOO_LONG));
    client_check(k, "FUNCTION LIST\r\nCONFIG SET lua-time-limit 200", "*0\r\n+OK\r\n");
    client_send(k, buf_bytes(&request));
    client_expect(k, "+OK\r\n");
    buf_deinit(&dump), buf_deinit(&request);
    cluster_deinit(&c);
}

TEST(a_node_with_scripting_disabled_neither_accepts_nor_runs_lua)
{
    static const char *const refused[] = {"EVAL return 1 a",       "EVAL_RO return 0",
                                          "EVALSHA x 0",           "FCALL f 0",
                                          "FCALL_RO f 0",          "SCRIPT LOAD return",
                                          "FUNCTION LOAD x",       "FUNCTION RESTORE x",
                                          "TRACE EVAL return 1 a", "IDEMPOTENT t EVAL return 1 a",
                                          "JOB SUBMIT j MAP LUA x"};
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    client_check(client_open(&c, 1), "CONFIG SET agreed-change scripting", "+OK\r\n");
    cluster_kill(&c, 0);
    c.member[0].config.scripting_disabled = true;
    cluster_start(&c, 0);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    for (int tries = 0; cluster_leader(&c, 0) != 0; tries++) {
        assert_true(tries < 100);
        cluster_run(&c, 1000); /* the leadership returns to the first node */
    }
    for (size_t i = 0; i < sizeof refused / sizeof *refused; i++)
        client_check(k, refused[i], "-ERR scripting is disabled on this node (--scripting no)\r\n");
    client_check(other, "EVAL return 1 a",
                 "-ERR scripting is disabled on this node (--scripting no)\r\n");
    client_check(other, "SCRIPT LOAD return",
                 "-ERR scripting is disabled on this node (--scripting no)\r\n");
    assert_int_equal(script_engine_memory(c.member[0].node->scripts.engine), 0);
    client_check(k, "FUNCTION LIST\r\nFUNCTION FLUSH\r\nCONFIG GET scripting",
                 "*0\r\n+OK\r\n*2\r\n$9\r\nscripting\r\n$2\r\nno\r\n");
    client_check(k, "CONFIG SET scripting yes", "-ERR CONFIG SET failed");
    cluster_deinit(&c);
}

static int password_warnings;

static void count_password_warning(void *ctx, enum log_level level, const char *line)
{
    (void)ctx;
    password_warnings += level == LOG_LEVEL_WARN && strstr(line, "requirepass has no effect");
}

TEST(a_node_warns_if_the_cluster_overrides_the_password_in_its_options)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    for (int starts = 1; starts <= 2; starts++) {
        cluster_kill(&c, 0);
        c.member[0].config.password = "file";
        c.member[0].config.callbacks.log_line = count_password_warning;
        cluster_start(&c, 0);
        cluster_run(&c, 3000);
        assert_int_equal(password_warnings, starts == 1 ? 0 : 2);
        struct client *k = client_open(&c, 0);
        client_check(k, starts == 1 ? "AUTH file" : "AUTH cluster", "+OK\r\n");
        client_check(k, "CONFIG SET requirepass cluster\r\nACL SETUSER ann", "+OK\r\n+OK\r\n");
        assert_int_equal(password_warnings, starts);
    }
    cluster_deinit(&c);
}
