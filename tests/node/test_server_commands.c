/* Server commands where clients of Redis 8 and Valkey 9 expect them: inside MULTI, inside scripts,
 * in ACL rules and in MONITOR. */
#include "cluster.h"
#include "node/core/feature.h"
#include "node/report/info_fields.h"
#include "node/loop.h"
#include "node/replica/log_hooks.h"
#include "redis/acl/user.h"
#include "redis/command/admission.h"
#include "redis/command/tables.h"

#define RETURN_1 "e0e1f9fabfc9d4800c877a703b823ac0578ff8db" /* the SHA-1 of "return 1" */
#define NO_SHA   "ffffffffffffffffffffffffffffffffffffffff"

static bool next_reply_has(struct client *k, const char *text)
{
    struct buf storage = {0};
    struct bytes reply = client_reply(k, &storage);
    bool found = memmem(reply.data, reply.size, text, strlen(text));
    buf_deinit(&storage);
    return found;
}

static void expect_with(struct client *k, const char *line, const char *text)
{
    client_sendf(k, "%s", line);
    if (!next_reply_has(k, text)) fail_msg("the reply to %s lacks '%s'", line, text);
}

static bool is_info_section(const char *name)
{
    INFO_FIELD_FOR_EACH (f)
        if (f->type == INFO_SECTION && strcmp(f->name, name) == 0) return true;
    return false;
}

/* The core would silently skip a feature or a hook that breaks one of these rules. */
TEST(the_tables_of_the_features_are_complete_and_do_not_conflict)
{
    bool has_frame[UINT8_MAX + 1] = {0};
    int log_owners = 0;
    EXTENSION_FOR_EACH (features, f) {
        assert_int_equal(!f->frame, !f->on_frame);
        assert_false(f->frame && has_frame[f->frame]);
        has_frame[f->frame] = true;
        for (const struct feature_info *i = f->info; i && i->section; i++)
            assert_true(is_info_section(i->section));
        log_owners += f->log && (f->log->save_log || f->log->keeps_log || f->log->drop_log);
    }
    assert_true(log_owners <= 1);
}

TEST(a_node_describes_itself_as_a_redis_7_4_master_without_modules)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    expect_with(k, "INFO server", "redis_version:7.4.0\r\n");
    expect_with(k, "HELLO 2", "version\r\n$5\r\n7.4.0\r\n");
    client_check(k, "EVAL 'return {redis.REDIS_VERSION, server.REDIS_VERSION_NUM}' 0",
                 "*2\r\n$5\r\n7.4.0\r\n:459776\r\n");
    expect_with(k, "MODULE LIST", HAS_SEARCH ? "search" : "ReJSON");
    if (HAS_SEARCH) expect_with(k, "INFO modules", "module:name=search,ver=21020,");
    client_check(k, "REPLICAOF NO ONE", "+OK\r\n");
    expect_with(k, "SLAVEOF host 1", "`synod migrate");
    client_check(k, "DEBUG ERROR \"LOADING a\\r\\nb\"", "-LOADING a  b\r\n");
    cluster_deinit(&c);
}

TEST(a_transaction_may_load_a_script_and_call_it)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    for (uint32_t node = 0; node < 3; node++) {
        struct client *k = client_open(&c, node), *other = client_open(&c, (node + 1) % 3);
        client_check(k,
                     "SCRIPT FLUSH\r\nMULTI\r\nSCRIPT EXISTS " RETURN_1 "\r\nSET a 1\r\n"
                     "SCRIPT LOAD 'return 1'\r\nEVALSHA " RETURN_1 " 0\r\nGET a\r\n"
                     "SCRIPT EXISTS " RETURN_1 " ab\r\nEXEC",
                     "+OK\r\n+OK\r\n" QUEUED QUEUED QUEUED QUEUED QUEUED QUEUED
                     "*6\r\n*1\r\n:0\r\n+OK\r\n$40\r\n" RETURN_1
                     "\r\n:1\r\n$1\r\n1\r\n*2\r\n:1\r\n:0\r\n");
        client_check(other, "SCRIPT SHOW " RETURN_1, "$8\r\nreturn 1\r\n");
        client_check(other, "SCRIPT SHOW " NO_SHA, "-NOSCRIPT No matching script.\r\n");
        client_check(k, "MULTI\r\nSCRIPT LOAD 'return ('", "+OK\r\n" QUEUED);
        expect_with(k, "EXEC", "*1\r\n-ERR Error compiling script");
    }
    cluster_deinit(&c);
}

#define OK_REPLY     "+OK\r\n"
#define SUBSCRIBED_X "3\r\n$9\r\nsubscribe\r\n$1\r\nx\r\n:1\r\n"
#define TIMEOUT_IS   "*2\r\n$7\r\ntimeout\r\n$3\r\n"

/* The expected replies are those of Redis 8.8. */
TEST(commands_that_cannot_be_atomic_run_in_order_after_the_commit)
{
    for (uint32_t groups = 1; groups <= 4; groups += 3) {
        struct cluster c;
        cluster_init(&c, 3, groups, 3);
        for (uint32_t node = 0; node < 3; node++) {
            struct client *k = client_open(&c, node);
            client_check(k,
                         "MULTI\r\nMSET a 1 b 2\r\nCONFIG SET timeout 900\r\nCONFIG GET timeout\r\n"
                         "SCRIPT FLUSH\r\nSCRIPT LOAD 'return 1'\r\nFUNCTION LOAD REPLACE \"#!lua "
                         "name=l\\nredis.register_function('f', function() return 2 end)\"\r\n"
                         "EXEC\r\nFCALL f 0\r\nEVALSHA " RETURN_1 " 0",
                         OK_REPLY QUEUED QUEUED QUEUED QUEUED QUEUED QUEUED
                         "*6\r\n" OK_REPLY OK_REPLY TIMEOUT_IS "900\r\n" OK_REPLY "$40\r\n" RETURN_1
                         "\r\n$1\r\nl\r\n:2\r\n:1\r\n");
            client_check(k, "WATCH a\r\nMULTI\r\nFUNCTION FLUSH\r\nFUNCTION LIST\r\nEXEC",
                         OK_REPLY OK_REPLY QUEUED QUEUED "*2\r\n" OK_REPLY "*0\r\n");
            client_check(k, "MULTI\r\nPUBLISH y 1\r\nSUBSCRIBE x\r\nUNSUBSCRIBE\r\nEXEC",
                         OK_REPLY QUEUED QUEUED QUEUED
                         "*3\r\n:0\r\n*" SUBSCRIBED_X
                         "*3\r\n$11\r\nunsubscribe\r\n$1\r\nx\r\n:0\r\n");
            client_sendf(k, "MULTI\r\nGET none\r\nHELLO 3\r\nEXEC");
            client_half_close(k);
            client_expect(k, OK_REPLY QUEUED QUEUED "*2\r\n$-1\r\n%7\r\n");
        }
        cluster_deinit(&c);
    }
}

TEST(nothing_runs_after_a_transaction_that_does_not_commit)
{
    static const char *const cases[][2] = {{"DISCARD", OK_REPLY},
                                           {"EXEC", "*-1\r\n"},
                                           {"SET b 1\r\nEXEC", "-ERR 'set' must come before"},
                                           {"WAIT 9 0\r\nEXEC", "-ERR 'wait' must come before"},
                                           {"IDEMPOTENT t EXEC", "-EXECABORT"},
                                           {"TRACE EXEC", "-EXECABORT"}};
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *other = client_open(&c, 1);
    client_check(other, "CONFIG SET timeout 800", OK_REPLY);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct client *k = client_open(&c, 0);
        client_check(k, "WATCH a", OK_REPLY);
        if (i == 1) client_check(other, "SET a 1", OK_REPLY);
        client_check(k, "MULTI\r\nSET b 1\r\nCONFIG SET timeout 900", OK_REPLY QUEUED QUEUED);
        expect_with(k, cases[i][0], cases[i][1]);
        if (strchr(cases[i][0], '\n')) assert_true(next_reply_has(k, "-EXECABORT"));
        client_check(k, "EXISTS b\r\nCONFIG GET timeout", ":0\r\n" TIMEOUT_IS "800\r\n");
    }
    cluster_deinit(&c);
}

TEST(a_command_after_the_commit_needs_the_permissions_of_that_moment)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    client_check(k,
                 "MULTI\r\nSET a 1\r\nACL SETUSER u on nopass +multi\r\nAUTH u x\r\n"
                 "SCRIPT FLUSH\r\nEXEC",
                 OK_REPLY QUEUED QUEUED QUEUED QUEUED "*4\r\n" OK_REPLY OK_REPLY OK_REPLY);
    assert_true(next_reply_has(k, "-NOPERM"));
    client_check(k, "MULTI\r\nSCRIPT FLUSH", OK_REPLY "-NOPERM");
    cluster_deinit(&c);
}

TEST(no_message_lands_inside_the_reply_of_exec)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    uint32_t far = cluster_other(&c, 0);
    struct client *k = client_open(&c, far), *publisher = client_open(&c, far);
    /* Each SCRIPT FLUSH then takes long enough for the message to arrive meanwhile. */
    world_link(c.w, far, cluster_leader(&c, 0))->latency_ns = 40 * MS;
    expect_with(k, "HELLO 3", "proto");
    client_check(k, "MULTI\r\nSUBSCRIBE x\r\nSCRIPT FLUSH\r\nSCRIPT FLUSH\r\nEXEC",
                 OK_REPLY QUEUED QUEUED QUEUED "*3\r\n>" SUBSCRIBED_X);
    client_check(publisher, "PUBLISH x m", ":1\r\n");
    client_expect(k, OK_REPLY OK_REPLY ">3\r\n$7\r\nmessage\r\n$1\r\nx\r\n$1\r\nm\r\n");
    cluster_deinit(&c);
}

TEST(info_counts_the_scripts_that_a_full_cache_evicts)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    expect_with(k, "INFO stats", "evicted_scripts:0\r\n");
    for (uint32_t i = 0; i < SCRIPT_COUNT + 3; i++) {
        char body[16];
        snprintf(body, sizeof body, "return %u", i);
        script_engine_cache_add(c.member[0].node->scripts.engine, bytes_str(body));
    }
    expect_with(k, "INFO stats", "evicted_scripts:3\r\n");
    cluster_deinit(&c);
}

TEST(wait_does_not_block_a_transaction_or_a_script)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "MULTI\r\nSET a 1\r\nWAIT 5 0\r\nWAITAOF 1 5 0\r\nEXEC",
                 "+OK\r\n" QUEUED QUEUED QUEUED "*3\r\n+OK\r\n:1\r\n*2\r\n:1\r\n:1\r\n");
    client_check(k, "EVAL \"return redis.call('wait', 5, 0)\" 0", ":1\r\n");
    cluster_deinit(&c);
}

TEST(tracking_may_begin_and_end_inside_a_transaction)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *writer = client_open(&c, 1);
    expect_with(k, "HELLO 3", "proto");
    client_check(k, "MULTI\r\nCLIENT TRACKING ON\r\nGET a\r\nEXEC",
                 "+OK\r\n" QUEUED QUEUED "*2\r\n+OK\r\n_\r\n");
    client_check(writer, "SET a 1", "+OK\r\n");
    assert_true(next_reply_has(k, "invalidate"));
    cluster_run(&c, 100);
    buf_clear(&k->got);
    client_check(k, "MULTI\r\nCLIENT TRACKING OFF\r\nCLIENT GETREDIR\r\nEXEC",
                 "+OK\r\n" QUEUED QUEUED "*2\r\n+OK\r\n:-1\r\n");
    cluster_deinit(&c);
}

TEST(a_script_sees_the_subscribers_that_its_user_may_see)
{
    static const char numsub[] = "EVAL \"return redis.call('pubsub', 'numsub', 'news')[2]\" 1 a";
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    expect_with(client_open(&c, 0), "SUBSCRIBE news", "news");
    for (uint32_t node = 0; node < 3; node++) {
        struct client *k = client_open(&c, node);
        client_check(k, numsub, ":1\r\n");
        client_check(k, "ACL SETUSER u on nopass +@all ~* &other\r\nAUTH u x", "+OK\r\n+OK\r\n");
        client_check(k, numsub, ":0\r\n");
    }
    cluster_deinit(&c);
}

/* Their handlers get a client without a connection, and for most users without a user. */
static void call_from_script(void *ctx, const struct command *cmd)
{
    struct client *k = ctx;
    struct buf line = {0};
    (void)command_children(cmd, call_from_script, k);
    if (!(cmd->flags & CMD_LOCAL) || !admission_allows_in_script(cmd)) return;
    buf_printf(&line, "EVAL 'redis.pcall(unpack(ARGV)) return 7' 0 %s %s",
               cmd->parent ? cmd->parent : "", cmd->name);
    for (int i = cmd->parent ? 2 : 1; i < abs(cmd->arity); i++) buf_printf(&line, " 0");
    buf_u8(&line, 0);
    client_check(k, (const char *)line.data, ":7\r\n");
    buf_deinit(&line);
}

TEST(every_server_command_that_scripts_may_call_replies_at_once)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, cluster_other(&c, 0));
    (void)command_children(NULL, call_from_script, k);
    expect_with(k, "EVAL \"return redis.call('info', 'everything')\" 0", "redis_version:");
    cluster_deinit(&c);
}

TEST(blocking_pops_do_not_block_a_script)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "RPUSH l a", ":1\r\n");
    for (int i = 0; i < 2; i++)
        client_check(k, "EVAL \"return redis.call('blpop', 'l', 0)\" 0",
                     i ? "$-1\r\n" : "*2\r\n$1\r\nl\r\n$1\r\na\r\n");
    client_check(k, "EVAL \"return redis.call('bzpopmin', 'z', 0)\" 0", "$-1\r\n");
    client_check(k, "EVAL \"return redis.call('blmove', 'l', 'm', 'left', 'left', 0)\" 0",
                 "$-1\r\n");
    cluster_deinit(&c);
}

#define COPY_BY_DUMP                                                                               \
    "EVAL \"for i = 2, #KEYS do redis.call('restore', KEYS[i], 0, redis.call('dump', KEYS[1]), "   \
    "'replace') end return redis.call('lrange', KEYS[#KEYS], 0, -1)\" "
#define COPIED "*2\r\n$1\r\nx\r\n$1\r\ny\r\n"

TEST(a_script_may_restore_keys)
{
    for (uint32_t groups = 1; groups <= 4; groups += 3) {
        struct cluster c;
        cluster_init(&c, 3, groups, 3);
        client_check(client_open(&c, 0), "RPUSH {a}1 x y", ":2\r\n");
        for (uint32_t node = 0; node < 3; node++) {
            struct client *k = client_open(&c, node);
            client_check(k, COPY_BY_DUMP "2 {a}1 {a}2", COPIED);
            client_check(k, COPY_BY_DUMP "4 {a}1 b c d", COPIED);
            client_check(k, "MULTI\r\nDEL b\r\n" COPY_BY_DUMP "2 {a}1 b\r\nEXEC",
                         "+OK\r\n" QUEUED QUEUED "*2\r\n:1\r\n" COPIED);
            client_check(k, "BEGIN\r\n" COPY_BY_DUMP "2 {a}1 e\r\nROLLBACK\r\nEXISTS e",
                         "+OK\r\n" COPIED "+OK\r\n:0\r\n");
            /* a script cannot supply the decoded form, whose first byte is one of these */
            for (int byte = 0; byte < 4; byte++) {
                client_sendf(k, "EVAL \"return redis.call('restore', 'f', 0, string.char(%d))\" 0",
                             byte);
                assert_true(next_reply_has(k, "checksum are wrong"));
            }
        }
        cluster_deinit(&c);
    }
}

/* The node stops at each moment of the script, including those at which it waits for the decoder.
 */
TEST(a_script_that_waits_for_its_payload_can_be_abandoned)
{
    for (uint64_t ms = 0; ms < 6; ms++) {
        struct cluster c;
        cluster_init(&c, 1, 1, 1);
        struct client *k = client_open(&c, 0), *other = client_open(&c, 0);
        client_check(k, "RPUSH a x y", ":2\r\n");
        client_sendf(k, "EVAL \"while true do redis.call('restore', 'b', 0, redis.call('dump', "
                        "'a'), 'replace') end\" 2 a b");
        cluster_run(&c, 20 + ms);
        if (ms % 2) {
            client_check(other, "SCRIPT KILL", "+OK\r\n");
            assert_true(next_reply_has(k, "killed"));
            cluster_run(&c, 100);
            client_check(other, "EXISTS b", ":0\r\n");
        }
        cluster_deinit(&c);
    }
}

TEST(monitor_shows_commands_as_the_client_sent_them)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0), *monitor = client_open(&c, 0);
    expect_with(k, "SCRIPT LOAD 'return 1'", RETURN_1);
    expect_with(k, "FUNCTION LOAD \"#!lua name=l\\nserver.register_function('f', function() end)\"",
                "$1\r\nl");
    client_check(monitor, "MONITOR", "+OK\r\n");
    client_check(k, "EVALSHA " RETURN_1 " 0\r\nFCALL f 0\r\nSCRIPT EXISTS " RETURN_1,
                 ":1\r\n$-1\r\n*1\r\n:1\r\n");
    expect_with(k, "RESTORE a 0 junk", "checksum");
    assert_true(next_reply_has(monitor, "] \"EVALSHA\" \"" RETURN_1 "\" \"0\"\r\n"));
    assert_true(next_reply_has(monitor, "] \"FCALL\" \"f\" \"0\"\r\n"));
    assert_true(next_reply_has(monitor, "\"EXISTS\" \"" RETURN_1 "\"\r\n"));
    assert_true(next_reply_has(monitor, "\"junk\"\r\n"));
    cluster_deinit(&c);
}

/* The script restarts when it finds its keys in several groups, and must still appear once. */
TEST(monitor_shows_the_commands_that_a_script_calls)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *monitor = client_open(&c, 0);
    client_check(monitor, "MONITOR", "+OK\r\n");
    for (uint32_t node = 0; node < 3; node++) {
        client_check(client_open(&c, node),
                     "EVAL \"redis.call('get', 'a') redis.call('get', 'b')\" 1 a", "$-1\r\n");
        assert_true(next_reply_has(monitor, "] \"EVAL\""));
        assert_true(next_reply_has(monitor, " [0 lua] \"get\" \"a\"\r\n"));
        assert_true(next_reply_has(monitor, " [0 lua] \"get\" \"b\"\r\n"));
        cluster_run(&c, 100);
        assert_int_equal(monitor->got.size, 0);
    }
    cluster_deinit(&c);
}

TEST(unsupported_commands_get_an_error_with_the_reason)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    client_check(
        k, "JSON.QGET a $",
        "-ERR unknown command 'JSON.QGET': this JSON command is not supported by synod\r\n");
    client_check(k, "module LOAD x",
                 "-ERR unknown subcommand 'LOAD': modules are not supported by synod\r\n");
    expect_with(k, "ARSET a 0 x", "arrays are not supported");
    expect_with(k, "FT.SUGADD a b 1", "'FT.SUGADD': this search command is not supported");
    expect_with(k, "EVAL \"redis.call('vcard', 'a')\" 0", "vector sets are not supported");
    expect_with(k, "ARSE a", "with args beginning with");
    cluster_deinit(&c);
}

#define NEWER_RULES "-@array -vadd -json.set +cluster|slot-stats -xnack -script|show +@search"

TEST(acl_rules_for_unsupported_commands_are_kept)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "ACL SETUSER u +@all " NEWER_RULES, "+OK\r\n");
    expect_with(k, "ACL SETUSER u -vaddd", "Unknown command or category");
    expect_with(k, "ACL SETUSER u -@arrays", "Unknown command or category");
    client_check(k, "ACL CAT array", "*0\r\n");
    cluster_kill(&c, 0);
    cluster_start(&c, 0);
    cluster_settle(&c);
    expect_with(client_open(&c, 0), "ACL LIST", "+@all " NEWER_RULES "\r\n");
    cluster_deinit(&c);
}

TEST(info_counts_clients_that_subscribe_or_watch)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    expect_with(client_open(&c, 0), "PSUBSCRIBE a b", "psubscribe");
    client_check(k, "WATCH a b", "+OK\r\n");
    expect_with(k, "INFO clients", "pubsub_clients:1\r\nwatching_clients:1\r\n");
    client_check(k, "UNWATCH", "+OK\r\n");
    expect_with(k, "INFO clients", "watching_clients:0\r\n");
    cluster_deinit(&c);
}

TEST(protected_mode_can_be_changed_at_run_time)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "CONFIG SET protected-mode yes", "+OK\r\n");
    client_check(client_open(&c, 0), "PING", "-DENIED");
    client_check(k, "CONFIG SET protected-mode no", "+OK\r\n");
    client_check(client_open(&c, 0), "PING", "+PONG\r\n");
    client_check(k, "CONFIG SET protected-mode maybe", "-ERR");
    cluster_deinit(&c);
}

TEST(debug_protocol_has_samples_of_the_rare_resp3_types)
{
    struct cluster c;
    SCOPED_BUF hello = {0};
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    client_sendf(k, "HELLO 3");
    (void)client_reply(k, &hello);
    client_check(k, "DEBUG PROTOCOL bignum", "(1234567999999999999999999999999999999\r\n");
    client_check(k,
                 "EVAL \"redis.setresp(3) return redis.call('debug', 'protocol', 'verbatim')\" 0",
                 "=29\r\ntxt:This is a verbatim\nstring\r\n");
    client_check(k, "DEBUG PROTOCOL attrib", "|1\r\n");
    cluster_deinit(&c);
}

static bool reply_has(struct client *k, const char *line, const char *part)
{
    SCOPED_BUF reply = {0};
    client_sendf(k, "%s", line);
    struct bytes got = client_reply(k, &reply);
    return memmem(got.data, got.size, part, strlen(part));
}

TEST(a_script_that_polls_after_bgsave_or_bgrewriteaof_does_not_wait_for_ever)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0), *poller = client_open(&c, 0);
    client_check(poller, "LASTSAVE", ":0\r\n");
    assert_true(reply_has(k, "BGSAVE", "-ERR"));
    cluster_run(&c, 60000);
    assert_true(reply_has(poller, "LASTSAVE", "-ERR no save is in progress"));
    assert_true(reply_has(poller, "INFO persistence", "rdb_last_bgsave_status:err"));
    cluster_run(&c, 31000);
    client_check(poller, "LASTSAVE", ":0\r\n");
    assert_true(reply_has(poller, "INFO persistence", "rdb_last_bgsave_status:ok"));
    assert_true(reply_has(k, "BGREWRITEAOF", "started"));
    assert_true(reply_has(poller, "INFO persistence",
                          "aof_rewrite_in_progress:0\r\naof_rewrite_scheduled:0\r\n"
                          "aof_last_bgrewrite_status:ok"));
    cluster_deinit(&c);
}
