/* ACL users and their permissions, on a cluster. tests/real/users.py covers every command. */
#include "cluster.h"
#include "base/array.h"
#include "node/core/core.h"
#include "ring/parameters.h"

#include <jansson.h>

#define OK "+OK\r\n"

static void expect_prefix(struct client *k, const char *line, const char *with)
{
    struct buf storage = {0};
    client_sendf(k, "%s", line);
    struct bytes got = client_reply(k, &storage);
    if (!bytes_starts_with(got, with)) fail_msg("%s: %.*s", line, (int)got.size, got.data);
    buf_deinit(&storage);
}

static struct client *ann(struct cluster *c, uint32_t node)
{
    struct client *k = client_open(c, node);
    client_check(k, "AUTH ann pw", OK);
    return k;
}

static struct client *with_ann(struct cluster *c, const char *rules)
{
    cluster_init(c, 3, 4, 3);
    struct client *admin = client_open(c, 0);
    client_sendf(admin, "MSET a 1 b 2\r\nACL SETUSER ann on >pw %s", rules);
    client_expect(admin, OK OK);
    return admin;
}

TEST(an_allowed_command_does_not_allow_similar_later_commands)
{
    struct cluster c;
    struct client *admin = with_ann(
        &c,
        "~aa* ~e23456789* %R~b* %W~c* +@all -strlen +strlen|aa1 db=0,1 (~d* +get +select db=2)");
    struct client *k = ann(&c, 0);
    for (int again = 0; again < 2; again++) {
        expect_prefix(k, "GET aa1", "$"), expect_prefix(k, "GET a", "-NOPERM"),
            expect_prefix(k, "GET ab", "-NOPERM");
        expect_prefix(k, "GET aa34567890", "$"), expect_prefix(k, "GET ab34567890", "-NOPERM");
        expect_prefix(k, "GET e234567890", "$"), expect_prefix(k, "GET e2345678_0", "-NOPERM");
        expect_prefix(k, "STRLEN aa1", ":"), expect_prefix(k, "STRLEN aa2", "-NOPERM");
        expect_prefix(k, "MOVE aa1 1", ":"), expect_prefix(k, "MOVE aa1 3", "-NOPERM");
        expect_prefix(k, "EXISTS aa1", ":"), expect_prefix(k, "EXISTS aa1 x", "-NOPERM");
        expect_prefix(k, "TYPE c", "+"), expect_prefix(k, "GET c", "-NOPERM");
        expect_prefix(k, "GET aa1", "$"), client_check(k, "SELECT 2", OK),
            expect_prefix(k, "GET aa1", "-NOPERM");
        expect_prefix(k, "GET d", "$"), client_check(k, "SELECT 0", OK),
            expect_prefix(k, "GET d", "-NOPERM");
    }
    client_check(admin, "ACL SETUSER ann alldbs", OK);
    expect_prefix(k, "SET c 1", OK), expect_prefix(k, "SET c 1 GET", "-NOPERM");
    expect_prefix(k, "BITFIELD b GET u8 0", "*"),
        expect_prefix(k, "BITFIELD b SET u8 0 1", "-NOPERM");
    expect_prefix(k, "SORT aa1", "*"), expect_prefix(k, "SORT aa1 STORE x", "-NOPERM");
    expect_prefix(k, "GET aa1", "$");
    client_check(admin, "ACL SETUSER ann resetkeys", OK);
    expect_prefix(k, "GET aa1", "-NOPERM");
    cluster_deinit(&c);
}

TEST(permissions_apply_on_the_node_that_evaluates_the_command)
{
    struct cluster c;
    (void)with_ann(&c, "~a* +@all");
    for (uint32_t node = 0; node < 3; node++) {
        struct client *k = ann(&c, node);
        expect_prefix(k, "EVAL \"return redis.call('get','b')\" 1 a",
                      "-ERR ACL failure in script: ");
        expect_prefix(k, "EVAL \"return redis.call('get','b')\" 3 a a1 a2",
                      "-ERR ACL failure in script: ");
        client_check(k, "KEYS *\r\nDBSIZE\r\nRANDOMKEY", "*1\r\n$1\r\na\r\n:1\r\n$1\r\na\r\n");
        expect_prefix(k, "RPUSH al b", ":1"), expect_prefix(k, "SORT al BY *", "-NOPERM"),
            expect_prefix(k, "DEL al", ":1");
        expect_prefix(k, "SCRIPT LOAD \"return 1\"", "$40");
    }
    cluster_deinit(&c);
}

TEST(a_change_reaches_open_connections_at_all_nodes)
{
    struct cluster c;
    struct client *admin = with_ann(&c, "~* &* +@all"), *nameless = client_open(&c, 1);
    struct client *queued = ann(&c, 1), *waits = ann(&c, 2), *listens = ann(&c, 2),
                  *stays = ann(&c, 1), *monitor = ann(&c, 0);
    client_check(queued, "MULTI\r\nSET b 3", OK QUEUED);
    client_sendf(waits, "BLPOP q 0");
    expect_prefix(listens, "SUBSCRIBE c", "*3"), expect_prefix(stays, "SUBSCRIBE d", "*3"),
        expect_prefix(monitor, "MONITOR", OK);
    client_check(admin, "ACL SETUSER ann resetkeys ~a resetchannels &d\r\nPUBLISH c x", OK);
    expect_prefix(queued, "EXEC", "-NOPERM");
    cluster_run(&c, 50);
    assert_true(stays->conn && !waits->conn && !listens->conn && !listens->got.size &&
                !monitor->conn);
    client_check(client_open(&c, 2),
                 "ACL DELUSER ann\r\nACL SETUSER ann on nopass ~* &* +@all\r\nCONFIG SET "
                 "requirepass x\r\nGET b",
                 ":1\r\n" OK OK "$1\r\n2\r\n");
    expect_prefix(nameless, "GET a", "-NOAUTH");
    cluster_run(&c, 50);
    assert_false(queued->conn || stays->conn);
    cluster_deinit(&c);
}

TEST(commands_and_transactions_in_progress_end_when_their_permission_is_revoked)
{
    struct cluster c;
    struct client *admin = with_ann(&c, "~* +@all"), *holder = client_open(&c, 1);
    struct client *waits = ann(&c, 1), *open = ann(&c, 2), *queued = ann(&c, 0);
    client_check(holder, "BEGIN\r\nRPUSH q x", OK ":1\r\n");
    client_sendf(waits, "BLPOP q 0");
    client_check(open, "BEGIN\r\nSET a 5", OK OK),
        client_check(queued, "MULTI\r\nEVAL return 0", OK QUEUED);
    expect_prefix(admin, "ACL SETUSER ann >another", OK), expect_prefix(open, "GET a", "$1\r\n5");
    expect_prefix(admin, "ACL SETUSER ann resetkeys -@scripting", OK),
        expect_prefix(queued, "EXEC", "-NOPERM");
    client_check(holder, "COMMIT\r\nGET a\r\nLLEN q", OK "$1\r\n1\r\n:1\r\n");
    assert_false(waits->conn || open->conn);
    cluster_deinit(&c);
}

TEST(a_user_cannot_access_the_tokens_channels_and_values_of_others)
{
    struct cluster c;
    struct client *admin = with_ann(&c, "~a* %W~z &a +@all (%R~* +exists)"), *k = ann(&c, 1);
    client_check(admin, "BEGIN\r\nSET a 2\r\nIDEMPOTENT t COMMIT\r\nSUBSCRIBE c", OK OK OK "*3");
    client_check(k, "BEGIN\r\nSET a 3", OK OK), expect_prefix(k, "IDEMPOTENT t COMMIT", "-ERR");
    expect_prefix(k, "PUBLISH a x", ":0"), expect_prefix(k, "PUBLISH c x", "-NOPERM"),
        expect_prefix(k, "PSUBSCRIBE ?", "-NOPERM");
    expect_prefix(k, "PUBSUB CHANNELS", "*0"), expect_prefix(k, "ZADD z 1 m", ":1"),
        expect_prefix(k, "ZADD z INCR 0 m", "-NOPERM");
    client_check(k, "RPUSH al b\r\nSORT al BY no GET *", ":1\r\n-NOPERM");
    cluster_deinit(&c);
}

TEST(unauthenticated_connections_get_little_memory_and_are_evicted_first)
{
    struct cluster c;
    struct buf many = {0};
    expect_prefix(with_ann(&c, ""), "CONFIG SET maxclients 3 requirepass x", OK);
    struct client *idle = client_open(&c, 0);
    expect_prefix(idle, "PING", "-NOAUTH");
    struct client *loud = client_open(&c, 0);
    expect_prefix(loud, "PING", "-NOAUTH");
    (void)ann(&c, 0);
    for (int i = 0; i < 2000; i++) buf_append(&many, "PING\r\n", 6);
    client_send(loud, buf_bytes(&many));
    cluster_run(&c, 100);
    assert_false(idle->conn || loud->conn || loud->got.size > 20000);
    buf_deinit(&many);
    cluster_deinit(&c);
}

TEST(users_survive_restarts_and_flushes_and_reach_returning_and_new_nodes)
{
    struct cluster c;
    struct client *admin = with_ann(&c, "~* +@all");
    cluster_kill(&c, 2);
    cluster_settle(&c);
    client_check(admin, "ACL SETUSER ann -get\r\nFLUSHALL", OK OK);
    cluster_kill(&c, 0), cluster_kill(&c, 1);
    for (uint32_t node = 0; node < 3; node++) cluster_start(&c, node);
    cluster_join(&c, 3, 0);
    cluster_run(&c, 10000);
    for (uint32_t node = 0; node < 4; node++) expect_prefix(ann(&c, node), "GET a", "-NOPERM");
    cluster_deinit(&c);
}

static const char *users_text;
static char last_warning[512];

static int read_users(void *ctx, bool writes, struct buf *text)
{
    (void)ctx, (void)writes;
    buf_append_bytes(text, bytes_str(users_text));
    return 0;
}

static void keep_warning(void *ctx, enum log_level level, const char *message)
{
    (void)ctx;
    if (level == LOG_LEVEL_WARN && strstr(message, "ACL LOAD"))
        snprintf(last_warning, sizeof last_warning, "%s", message);
}

static void restart_with_users(struct cluster *c, const char *text)
{
    if (c->member[0].node) cluster_kill(c, 0);
    users_text = text, last_warning[0] = 0;
    cluster_start(c, 0);
    cluster_settle(c);
    cluster_run(c, 3000);
}

static void expect_login(struct cluster *c, uint32_t node, const char *login, bool works)
{
    char line[64];
    snprintf(line, sizeof line, "AUTH %s", login);
    expect_prefix(client_open(c, node), line, works ? "+OK" : "-WRONGPASS");
}

static void prepare_with_file(struct cluster *c, uint32_t nodes, const char *text)
{
    cluster_prepare(c, nodes, 1, nodes);
    users_text = text;
    for (uint32_t i = 0; i < nodes; i++) {
        c->member[i].config.callbacks.users_file = read_users;
        c->member[i].config.callbacks.log_line = keep_warning;
        cluster_start(c, i);
    }
    cluster_settle(c);
    cluster_run(c, 3000);
}

#define FIRST_FILE  "user deleted on >a\nuser changed on >old +get\nuser same on >a\n"
#define EDITED_FILE "user same on >a\nuser changed on >new +get\nuser added on >a\n"

TEST(a_restart_applies_the_edits_of_the_acl_file_and_nothing_else)
{
    struct cluster c;
    prepare_with_file(&c, 1, FIRST_FILE);
    client_check(client_open(&c, 0),
                 "ACL SETUSER own on >a\r\nACL SETUSER same >b\r\nACL SETUSER changed +set",
                 OK OK OK);
    restart_with_users(&c, EDITED_FILE);
    assert_non_null(strstr(last_warning, "outdated for the users same,"));
    for (int restarts = 0; restarts < 2; restarts++) {
        expect_login(&c, 0, "deleted a", false);
        expect_login(&c, 0, "changed old", false);
        expect_login(&c, 0, "changed new", true);
        expect_login(&c, 0, "added a", !restarts);
        expect_login(&c, 0, "same b", true);
        expect_login(&c, 0, "own a", true);
        expect_prefix(client_open(&c, 0), "ACL DELUSER added", ":");
        restart_with_users(&c, "# only a comment is new\n" EDITED_FILE);
    }
    cluster_deinit(&c);
}

TEST(an_edit_of_rights_keeps_the_logins_that_commands_have_changed)
{
    struct cluster c;
    prepare_with_file(&c, 1, "user default on nopass ~* +@all\nuser a on >1\nuser b on >1\n");
    client_check(client_open(&c, 0), "ACL SETUSER a resetpass >2\r\nACL SETUSER b off", OK OK);
    expect_prefix(client_open(&c, 0), "CONFIG SET requirepass p", "+OK");
    restart_with_users(&c, "user default on nopass ~* +@all -keys\nuser a on >1 +get\n"
                           "user b on >1 +get\n");
    struct client *k = client_open(&c, 0);
    expect_prefix(k, "GET k", "-NOAUTH");
    expect_prefix(k, "AUTH p", "+OK");
    expect_prefix(k, "KEYS *", "-NOPERM");
    expect_login(&c, 0, "a 1", false);
    expect_login(&c, 0, "a 2", true);
    expect_login(&c, 0, "b 1", false);
    cluster_deinit(&c);
}

TEST(a_restart_does_not_repeat_an_edit_that_acl_load_has_applied)
{
    struct cluster c;
    prepare_with_file(&c, 1, FIRST_FILE);
    users_text = EDITED_FILE;
    client_check(client_open(&c, 0), "ACL LOAD\r\nACL DELUSER added", OK ":1\r\n");
    cluster_run(&c, 3000);
    restart_with_users(&c, EDITED_FILE);
    expect_login(&c, 0, "added a", false);
    cluster_deinit(&c);
}

TEST(an_edit_holds_from_the_start_and_outlasts_a_crash_before_the_cluster_has_it)
{
    struct cluster c;
    prepare_with_file(&c, 3, FIRST_FILE);
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&c, i);
    users_text = EDITED_FILE;
    for (int crashes = 0; crashes < 2; crashes++) {
        if (crashes) cluster_kill(&c, 0);
        cluster_start(&c, 0);
        expect_login(&c, 0, "deleted a", false);
        expect_login(&c, 0, "changed old", false);
        cluster_run(&c, 3000);
    }
    users_text = FIRST_FILE; /* outdated, and unchanged */
    for (uint32_t i = 1; i < 3; i++) cluster_start(&c, i);
    cluster_settle(&c);
    cluster_run(&c, 3000);
    for (uint32_t i = 0; i < 3; i++) {
        expect_login(&c, i, "deleted a", false);
        expect_login(&c, i, "changed old", false);
        expect_login(&c, i, "changed new", true);
        expect_login(&c, i, "added a", true);
    }
    cluster_deinit(&c);
}

TEST(a_denial_with_the_prefix_of_a_module_must_name_one_of_its_commands)
{
    struct cluster c;
    prepare_with_file(&c, 1, "user u +@all -json.del -ft.sugadd -ts.anything +json.later");
    struct client *admin = client_open(&c, 0);
    users_text = "user u +@all -JSON.DLE";
    expect_prefix(admin, "ACL LOAD", "-ERR The rule '-JSON.DLE' denies an unknown command");
    users_text = "user u +@all ~a*\xc2\xa0-flushall";
    expect_prefix(admin, "ACL LOAD", "-ERR A denial has become part of the rule before it");
    users_text = "user u +@all ~a*\u3000-flushall";
    expect_prefix(admin, "ACL LOAD", "-ERR A denial has become part of the rule before it");
    users_text = "user u on > +@all";
    expect_prefix(admin, "ACL LOAD", "-ERR A password is empty");
    users_text = "user u on >${PASSWORD} +@all";
    expect_prefix(admin, "ACL LOAD", "-ERR A password is empty, or an unexpanded variable");
    users_text = "user u on >\"$PASSWORD\" +@all";
    expect_prefix(admin, "ACL LOAD", "-ERR A password is empty, or an unexpanded variable");
    users_text = "user default\u00a0off";
    expect_prefix(admin, "ACL LOAD", "-ERR A user's name has a space");
    users_text = "user default on nopass ~*\u00a0off";
    expect_prefix(admin, "ACL LOAD", "-ERR A denial has become part of the rule before it");
    expect_prefix(admin, "ACL SETUSER u -json.dle", "-ERR Error in ACL SETUSER modifier");
    if (command_named("ft.dropindex"))
        expect_prefix(admin, "ACL SETUSER u (+@all -ft.dropindx)", "-ERR Error in ACL SETUSER");
    cluster_deinit(&c);
}

TEST(an_acl_file_may_name_commands_of_a_later_redis)
{
    static const char *const invalid[] = {"user u +@all -@later", "user u +@all -select|1",
                                          "user u +@all -get,set", "user u +@all -config|set|x"};
    struct cluster c;
    cluster_prepare(&c, 1, 1, 1);
    c.member[0].config.callbacks.users_file = read_users;
    c.member[0].config.callbacks.log_line = keep_warning;
    restart_with_users(&c,
                       "\nuser u on nopass ~* +get +@later +config|later (+HIMPORT|set)\n# -no");
    assert_non_null(strstr(last_warning, "line 2 of the ACL file: the rule '(+HIMPORT|set)'"));
    struct client *admin = client_open(&c, 0), *k = client_open(&c, 0);
    client_check(admin, "ACL LOAD\r\nACL SETUSER u +strlen", OK OK);
    expect_prefix(admin, "ACL SETUSER u -flushal", "-ERR Error in ACL SETUSER modifier '-flushal'");
    for (size_t i = 0; i < sizeof invalid / sizeof *invalid; i++) {
        users_text = invalid[i];
        expect_prefix(admin, "ACL LOAD", "-ERR Error in ACL SETUSER modifier");
    }
    static const char *const misspelled[] = {"user u +@all -flushal", "user u +@all -config|sett",
                                             "user u (-FLUSHAL +@all)", "user u (+@all -flushal)"};
    for (size_t i = 0; i < sizeof misspelled / sizeof *misspelled; i++) {
        users_text = misspelled[i];
        expect_prefix(admin, "ACL LOAD", "-ERR The rule '");
    }
    client_check(k, "AUTH u any\r\nGET a", OK "$-1\r\n");
    expect_prefix(k, "SET a 1", "-NOPERM");
    expect_prefix(k, "CONFIG GET port", "-NOPERM");
    SCOPED_BUF list = {0};
    client_sendf(admin, "ACL LIST");
    assert_true(bytes_glob(BYTES("* +himport|set)*"), client_reply(admin, &list), false));
    cluster_deinit(&c);
}

TEST(enable_debug_command_rejects_every_form_of_debug_from_a_remote_client)
{
    static const char *const modes[] = {"no", "local"}, *const refused = "-ERR DEBUG command not";
    for (size_t i = 0; i < 2; i++) {
        struct cluster c;
        struct buf options = {0};
        parameters_append(&options, BYTES("enable-debug-command"), bytes_str(modes[i]));
        cluster_prepare(&c, 1, 1, 1);
        c.member[0].config.startup_settings = buf_bytes(&options);
        cluster_start(&c, 0);
        cluster_settle(&c);
        struct client *k = client_open(&c, 0);
        expect_prefix(k, "CONFIG SET enable-debug-command yes", "-ERR CONFIG SET failed");
        expect_prefix(k, "DEBUG SLEEP 0", refused);
        expect_prefix(k, "TRACE DEBUG OBJECT a", refused);
        expect_prefix(k, "IDEMPOTENT t DEBUG OBJECT a", refused);
        client_check(k, "MULTI", OK);
        expect_prefix(k, "DEBUG OBJECT a", refused);
        expect_prefix(k, "EXEC", "-EXECABORT");
        cluster_deinit(&c);
        buf_deinit(&options);
    }
}

TEST(selectors_and_databases_do_not_add_up)
{
    struct cluster c;
    struct client *admin = with_ann(&c, "~a db=0 +@all (%R~b db=1 +@all)"), *k = ann(&c, 1);
    const char *refused[] = {"GET b", "MOVE a 1", "COPY a a DB 1", "FLUSHDB"};
    for (size_t i = 0; i < sizeof refused / sizeof *refused; i++)
        expect_prefix(k, refused[i], "-NOPERM");
    expect_prefix(k, "EVAL \"redis.call('select',1) return redis.call('get','a')\" 0",
                  "-ERR ACL failure in script: ");
    client_check(k, "MULTI\r\nSELECT 1\r\nGET b", OK QUEUED QUEUED);
    expect_prefix(k, "GET a", "-NOPERM"), expect_prefix(k, "DISCARD", OK),
        expect_prefix(k, "GET a", "$1");
    expect_prefix(k, "SELECT 2", "-NOPERM");
    cluster_run(&c, 10);
    assert_null(k->conn);
    expect_prefix(admin, "ACL SETUSER ann ~b +nosuch", "-ERR"),
        expect_prefix(admin, "ACL SETUSER ann \"~x ~b\"", "-ERR");
    expect_prefix(admin, "ACL DRYRUN ann GET b", "$"),
        expect_prefix(admin, "ACL DELUSER default", "-ERR");
    cluster_deinit(&c);
}

/* Such a command would take the feed's lock, which is the same in all databases. */
TEST(a_user_of_some_databases_needs_a_rule_for_the_key_of_a_feed)
{
    struct cluster c;
    struct client *admin = with_ann(&c, "~* db=0 +@all"), *k = ann(&c, 1);
    const char *refused[] = {"GET __feed__:f", "SET __feed__:f 1", "XLEN __feed__:f",
                             "MGET a __feed__:f", "SORT names BY *"};
    client_check(k, "GET missing\r\nRPUSH names __feed__:f", "$-1\r\n:1\r\n");
    for (size_t i = 0; i < sizeof refused / sizeof *refused; i++)
        expect_prefix(k, refused[i], "-NOPERM");
    expect_prefix(admin, "ACL SETUSER ann \"(~__feed__:f db=0 +xlen)\"", OK);
    cluster_run(&c, 100);
    expect_prefix(k, "XLEN __feed__:f", "-NOFEED"), expect_prefix(k, "XLEN __feed__:g", "-NOPERM");
    cluster_deinit(&c);
}

TEST(a_command_may_be_allowed_with_one_first_argument)
{
    struct cluster c;
    const char *one = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"; /* SHA-1 of "return 1" */
    struct client *admin = with_ann(&c, "~* +multi +exec +get|A +select|0 +fcall|f +strlen|a"),
                  *k = ann(&c, 1);
    client_sendf(admin, "ACL SETUSER ann +evalsha|%s -strlen", one), client_expect(admin, OK);
    expect_prefix(admin, "SCRIPT LOAD \"return 1\"", "$40");
    expect_prefix(admin,
                  "FUNCTION LOAD \"#!lua name=l\\nlocal f = function() return 2 end "
                  "redis.register_function('f', f) redis.register_function('g', f)\"",
                  "$1");
    expect_prefix(k, "GET a", "$1"), expect_prefix(k, "SELECT 0", OK);
    expect_prefix(k, "GET b", "-NOPERM"), expect_prefix(k, "GET 0", "-NOPERM"),
        expect_prefix(k, "STRLEN a", "-NOPERM");
    expect_prefix(k, "FCALL g 0", "-NOPERM"), expect_prefix(k, "EVAL \"return 1\" 0", "-NOPERM");
    client_sendf(k, "MULTI\r\nEVALSHA %s 0\r\nFCALL f 0\r\nEXEC", one);
    client_expect(k, OK QUEUED QUEUED "*2\r\n:1\r\n:2\r\n");
    expect_prefix(admin, "ACL SETUSER ann -@string", OK), expect_prefix(k, "GET a", "-NOPERM");
    const char *wrong[] = {"-get|a",        "+get|", "+get|a|b",   "+config|nosuch",
                           "+config|get|a", "+no|a", "-debug|slep"};
    for (size_t i = 0; i < sizeof wrong / sizeof *wrong; i++) {
        char line[64];
        snprintf(line, sizeof line, "ACL SETUSER ann %s", wrong[i]);
        expect_prefix(admin, line, "-ERR");
    }
    cluster_deinit(&c);
}

TEST(acl_rules_written_for_redis_are_accepted)
{
    struct cluster c;
    struct buf storage = {0};
    struct client *admin =
                      with_ann(&c, "%R~a +bitfield +psync +debug|segfault +memory|doctor +memory"),
                  *k = ann(&c, 1);
    client_sendf(admin, "ACL GETUSER ann");
    assert_true(bytes_glob(BYTES("*\n-@all +bitfield +psync +debug|segfault +memory\r*"),
                           client_reply(admin, &storage), false));
    expect_prefix(k, "BITFIELD a GET u8 0", "*1\r\n:49");
    expect_prefix(k, "BITFIELD a GET u8 0 SET u8 0 1", "-NOPERM");
    expect_prefix(admin, "CONFIG SET acllog-max-len 2", OK);
    k = ann(&c, 0);
    expect_prefix(k, "GET a", "-NOPERM"), expect_prefix(k, "DEL a", "-NOPERM"),
        expect_prefix(k, "TTL a", "-NOPERM");
    client_sendf(admin, "ACL LOG");
    assert_true(
        bytes_glob(BYTES("\\*2\r*cmd=ttl *cmd=del *"), client_reply(admin, &storage), false));
    expect_prefix(k, "HELLO 2 AUTH default x nosuch", "-ERR"), expect_prefix(k, "GET a", "-NOPERM");
    expect_prefix(k, "HELLO 2 AUTH ann wrong AUTH default x", "*"), expect_prefix(k, "GET a", "$1");
    buf_deinit(&storage);
    cluster_deinit(&c);
}

TEST(a_pattern_that_ends_in_a_star_follows_the_normal_glob_rules)
{
    struct cluster c;
    (void)with_ann(&c, "+get ~abc* ~d?f* ~[gh]i* ~j*k* ~l");
    struct client *k = ann(&c, 1);
    const char *allowed[] = {"GET abc", "GET abcd", "GET defg", "GET hi", "GET jxkx", "GET l"},
               *refused[] = {"GET ab", "GET abd", "GET xabc", "GET [gh]i", "GET jx", "GET ll"};
    for (size_t i = 0; i < sizeof allowed / sizeof *allowed; i++)
        expect_prefix(k, allowed[i], "$-1"), expect_prefix(k, refused[i], "-NOPERM");
    cluster_deinit(&c);
}

static struct buf last_audit_line;

static void keep_audit_line(void *ctx, struct bytes line)
{
    (void)ctx;
    buf_clear(&last_audit_line);
    buf_append_bytes(&last_audit_line, line);
}

TEST(the_audit_log_names_a_searched_index_and_records_every_drop)
{
    if (!HAS_SEARCH) skip();
    struct cluster c;
    struct client *admin = with_ann(&c, "~* +@all audit=reads"), *k = ann(&c, 0);
    c.member[0].node->config.callbacks.audit = keep_audit_line;
    expect_prefix(admin, "FT.CREATE ix SCHEMA t TEXT", OK);
    expect_prefix(k, "FT.SEARCH ix secret", "*1");
    assert_true(
        bytes_glob(BYTES("*read*FT.SEARCH\",\"ix\"]*"), buf_bytes(&last_audit_line), false));
    expect_prefix(k, "FT.DROPINDEX ix DD", OK);
    assert_true(
        bytes_glob(BYTES("*admin*FT.DROPINDEX*ix*DD*"), buf_bytes(&last_audit_line), false));
    cluster_deinit(&c);
}

TEST(an_audit_line_is_ascii_json_for_any_bytes_in_a_key)
{
    struct cluster c;
    struct buf request = {0}, expected = {0};
    (void)with_ann(&c, "~* +@all audit=all");
    struct client *k = ann(&c, 0);
    c.member[0].node->config.callbacks.audit = keep_audit_line;
    buf_printf(&request, "*2\r\n$3\r\nGET\r\n$1025\r\n");
    buf_printf(&expected, "[\"GET\",\"");
    for (unsigned i = 0; i < 1024; i++) {
        buf_u8(&request, (uint8_t)i);
        buf_printf(&expected, "\\u%04x", i % 256);
    }
    buf_printf(&request, "x\r\n");
    buf_printf(&expected, "...\"]");

    client_send(k, buf_bytes(&request));
    client_expect(k, "$-1\r\n");

    struct bytes text = buf_bytes(&last_audit_line);
    assert_true(bytes_starts_with(text, "{\"ms\":") && text.data[text.size - 1] == '\n');
    for (size_t i = 0; i + 1 < text.size; i++) assert_in_range(text.data[i], ' ', 0x7f);
    json_t *line = json_loadb((const char *)text.data, text.size, JSON_ALLOW_NUL, NULL);
    json_t *args = json_loadb((const char *)expected.data, expected.size, JSON_ALLOW_NUL, NULL);
    assert_true(json_equal(json_object_get(line, "what"), args));
    assert_string_equal(json_string_value(json_object_get(line, "event")), "read");
    assert_string_equal(json_string_value(json_object_get(line, "user")), "ann");
    json_decref(line), json_decref(args);
    cluster_deinit(&c);
    buf_deinit(&request), buf_deinit(&expected), buf_deinit(&last_audit_line);
}

static void expect_no_password(const char *line, struct bytes text)
{
    if (bytes_glob(BYTES("*hunter2*"), text, false))
        fail_msg("%s: %.*s", line, (int)text.size, text.data);
}

static void check_audit_line(void *ctx, struct bytes line)
{
    (void)ctx;
    expect_no_password("audit log", line);
}

TEST(a_password_reaches_no_reply_log_or_monitor)
{
    static const char *const lines[] = {"CONFIG SET primaryauth hunter2",
                                        "CONFIG SET timeout 0 MasterAuth hunter2",
                                        "CONFIG SET tls-client-key-file-pass hunter2",
                                        "CONFIG SET requirepas hunter2",
                                        "CONFIG SET requirepass my hunter2",
                                        "CONFIG SET timeout requirepass hunter2",
                                        "ACL SETUSER u on hunter2",
                                        "ACL SETUSER u on #hunter2",
                                        "ACL SETUSER u (>hunter2)",
                                        "ACL SETUSER >hunter2",
                                        "ACL SETUSER u on >hunter2",
                                        "ACL DRYRUN u AUTH +hunter2",
                                        "AUTH hunter2",
                                        "AUTH hunter2 hunter2",
                                        "TRACE AUTH u hunter2",
                                        "IDEMPOTENT t AUTH u hunter2",
                                        "COMMAND GETKEYS AUTH u hunter2",
                                        "HELLO hunter2",
                                        "HELLO 2 hunter2",
                                        "HELLO 2 AUTH hunter2",
                                        "HELLO 2 AUTH u my hunter2",
                                        "HELO 2 AUTH u hunter2",
                                        "ALC SETUSER u >hunter2",
                                        "CONFG SET requirepass hunter2",
                                        "SENTINEL SET m auth-pass hunter2",
                                        "MIGRATE h 1 k 0 1 AUTH2 u hunter2",
                                        "SLOWLOG GET 128",
                                        "ACL LOG 128"};
    struct cluster c;
    struct buf storage = {0};
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0), *monitor = client_open(&c, 0);
    client_check(k, "CONFIG SET slowlog-log-slower-than 0", OK);
    client_check(monitor, "MONITOR", OK);
    c.member[0].node->config.callbacks.audit = check_audit_line;
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
        client_sendf(k, "%s", lines[i]);
        expect_no_password(lines[i], client_reply(k, &storage));
    }
    cluster_run(&c, 100);
    assert_true(bytes_glob(BYTES("*(redacted)*"), buf_bytes(&monitor->got), false));
    expect_no_password("MONITOR", buf_bytes(&monitor->got));
    cluster_deinit(&c);
    buf_deinit(&storage);
}

TEST(a_token_is_the_same_once_its_user_is_audited)
{
    struct cluster c;
    struct client *admin = with_ann(&c, "~* &* +@all"), *k = ann(&c, 1);
    expect_prefix(k, "IDEMPOTENT t INCR a", ":2"),
        expect_prefix(admin, "ACL SETUSER ann audit=all", OK);
    expect_prefix(k, "IDEMPOTENT t INCR a", ":2");
    cluster_deinit(&c);
}

TEST(write_permission_allows_neither_cluster_administration_nor_scripts)
{
    struct cluster c;
    (void)with_ann(&c, "~* +@write +@read");
    struct client *k = ann(&c, 1);
    expect_prefix(k, "SYNOD SET replicas 1", "-NOPERM"),
        expect_prefix(k, "EVAL return 0", "-NOPERM"), expect_prefix(k, "INCR a", ":2");
    cluster_deinit(&c);
}

TEST(keyspace_notifications_cover_only_readable_keys)
{
    struct cluster c;
    struct client *admin = with_ann(&c, "%R~a %W~b &* +@all"), *k = ann(&c, 1);
    expect_prefix(k, "PSUBSCRIBE *", "*3");
    client_check(admin, "CONFIG SET notify-keyspace-events KEA\r\nDEL b\r\nDEL a",
                 OK ":1\r\n:1\r\n");
    cluster_run(&c, 50);
    assert_true(bytes_glob(BYTES("*:a\r*:del\r*"), buf_bytes(&k->got), false));
    assert_null(memchr(k->got.data, 'b', k->got.size));
    cluster_deinit(&c);
}

TEST(rate_limits_and_wrong_passwords_slow_only_their_own_user)
{
    struct cluster c;
    struct client *admin = with_ann(&c, "+@all maxclients=1 maxops=100"), *k = ann(&c, 0),
                  *other = client_open(&c, 0);
    expect_prefix(other, "AUTH ann pw", "-ERR max number");
    for (int i = 0; i < 200; i++) client_sendf(k, "PING"), client_sendf(admin, "PING");
    cluster_run(&c, 1000);
    assert_in_range(k->got.size / 7, 100, 115);
    assert_int_equal(admin->got.size / 7, 200);
    other = client_open(&c, 1);
    for (int i = 0; i < 21; i++) expect_prefix(other, "AUTH ann guess", "-WRONGPASS");
    expect_prefix(other, "AUTH ann pw", "-ERR too many"),
        expect_prefix(other, "AUTH default x", OK);
    cluster_run(&c, 200);
    expect_prefix(other, "AUTH ann pw", OK);
    cluster_deinit(&c);
}

TEST(maxbytes_limits_the_bytes_that_a_user_has_in_flight)
{
    struct cluster c;
    struct client *admin = with_ann(&c, "+@all ~* maxbytes=5000"), *k = ann(&c, 0);
    for (uint32_t i = 0; i < 3; i++) world_disk(c.w, i)->write_ns = 50 * MILLISECOND;
    for (int i = 0; i < 10; i++) client_sendf(k, "INCR n\r\nSET {n}w %01500d", 1);
    cluster_run(&c, 20);
    expect_prefix(admin, "GET n", "$1\r\n4");
    cluster_run(&c, 2000);
    expect_prefix(admin, "GET n", "$2\r\n10");
    cluster_deinit(&c);
}

/* ---- maxbytes over all connections of a user ---- */

enum { POOL = 40, VALUE_BYTES = 1 << 20 };

/* Gives node 0 a small budget, whose allowance beyond maxbytes is 16 MiB. Opens a pool to it. */
static struct client *with_pool(struct cluster *c, struct client *pool[POOL])
{
    cluster_init(c, 3, 1, 0);
    cluster_kill(c, 0);
    c->member[0].config.budget_bytes = 128 << 20;
    cluster_start(c, 0);
    cluster_run(c, 2000);
    struct client *admin = client_open(c, 0);
    client_sendf(admin, "ACL SETUSER ann on >pw +@all ~* &* maxbytes=%d", 2 * VALUE_BYTES);
    client_expect(admin, OK);
    client_sendf(admin, "SETRANGE big %d x", VALUE_BYTES - 1);
    client_expect(admin, ":1048576\r\n");
    for (int i = 0; i < POOL; i++) pool[i] = ann(c, 0);
    return admin;
}

static void lead_at(struct cluster *c, struct client *admin, uint32_t node)
{
    if (cluster_leader(c, 0) == node) return;
    client_sendf(admin, "SYNOD GROUP TRANSFER 0 %u", node_id(c->member[node].node));
    client_expect(admin, OK);
    cluster_run(c, 2000);
}

static uint64_t closed_count(const struct cluster *c)
{
    return c->member[0].node->stats.slow_clients_closed;
}

/* Returns a command with `count` further arguments of `size` bytes. */
static struct buf command_of(const char *name, const char *key, uint32_t count, size_t size)
{
    struct buf text = {0};
    buf_printf(&text, "*%u\r\n$%zu\r\n%s\r\n$%zu\r\n%s\r\n", 2 + count, strlen(name), name,
               strlen(key), key);
    for (uint32_t i = 0; i < count; i++) buf_printf(&text, "$%zu\r\n%0*u\r\n", size, (int)size, i);
    return text;
}

static void hold_unread_reply(struct client *k)
{
    client_pause_reads(k, true);
    client_sendf(k, "MGET big big");
}

static void hold_unfinished_request(struct client *k)
{
    SCOPED_BUF large = command_of("EXISTS", "k", 20, 50000);
    client_send(k, bytes_of(large.data, large.size - 10));
}

static void hold_multi(struct client *k)
{
    SCOPED_BUF large = command_of("EXISTS", "k", 20, 50000);
    client_sendf(k, "MULTI");
    client_send(k, buf_bytes(&large));
}

static void hold_watches(struct client *k)
{
    SCOPED_BUF watch = command_of("WATCH", "k", 20, 50000);
    client_send(k, buf_bytes(&watch));
}

static void hold_begin(struct client *k)
{
    client_sendf(k, "BEGIN TIMEOUT 3600000\r\nSETRANGE %p 60000 x", (void *)k);
    for (int i = 0; i < 15; i++) client_sendf(k, "COPY %p %p:%d", (void *)k, (void *)k, i);
}

static void hold_blocked(struct client *k)
{
    SCOPED_BUF pop = command_of("BLPOP", "k", 5000, 40); /* the last number is the timeout */
    client_send(k, buf_bytes(&pop));
}

TEST(a_user_that_retains_far_more_than_maxbytes_loses_its_largest_connections, VERIFY)
{
    static void (*const holds[])(struct client *) = {hold_unread_reply, hold_unfinished_request,
                                                     hold_multi,        hold_watches,
                                                     hold_begin,        hold_blocked};
    for (size_t kind = 0; kind < sizeof holds / sizeof *holds; kind++) {
        struct cluster c;
        struct client *pool[POOL], *admin = with_pool(&c, pool);
        for (int i = 1; i < POOL; i++) holds[kind](pool[i]);
        const struct clients_state *clients = &c.member[0].node->clients;
        for (int s = 0; s < 100 && (closed_count(&c) < 5 || clients->postponed_count); s++)
            cluster_run(&c, 1000);
        if (closed_count(&c) < 5) fail_msg("case %zu: the connections stay open", kind);
        client_check(pool[0], "PING", "+PONG\r\n");
        client_check(admin, "SET other 1", OK);
        cluster_deinit(&c);
    }
}

TEST(a_pool_that_reads_large_replies_waits_and_keeps_its_connections, CI)
{
    for (uint32_t leader = 0; leader < 2; leader++) {
        struct cluster c;
        SCOPED_BUF storage = {0};
        struct client *pool[POOL], *admin = with_pool(&c, pool);
        lead_at(&c, admin, leader);
        uint64_t before = c.member[0].node->stats.net_out;
        for (int i = 0; i < POOL; i++) hold_unread_reply(pool[i]);
        cluster_run(&c, 1000);
        assert_in_range(c.member[0].node->stats.net_out - before, 1, POOL * VALUE_BYTES / 2);
        for (int i = 0; i < POOL; i++) client_pause_reads(pool[i], false);
        for (int i = 0; i < POOL; i++)
            assert_true(client_reply(pool[i], &storage).size > 2 * VALUE_BYTES);
        assert_int_equal(closed_count(&c), 0);
        cluster_deinit(&c);
    }
}

TEST(the_connections_of_a_user_take_turns_at_sending_large_requests, CI)
{
    struct cluster c;
    struct client *pool[POOL];
    SCOPED_BUF large = command_of("EXISTS", "k", 20, 50000);
    (void)with_pool(&c, pool);
    for (int i = 0; i < POOL; i++) hold_unfinished_request(pool[i]);
    cluster_run(&c, 1000);
    assert_in_range(c.member[0].node->clients.postponed_count, POOL - 3, POOL - 1);
    for (int i = 0; i < POOL; i++) client_send(pool[i], bytes_of(large.data + large.size - 10, 10));
    for (int i = 0; i < POOL; i++) client_expect(pool[i], ":0\r\n");
    assert_int_equal(closed_count(&c), 0);
    cluster_deinit(&c);
}

TEST(no_command_waits_for_memory_that_its_user_retains)
{
    struct cluster c;
    struct client *pool[POOL];
    (void)with_pool(&c, pool);
    for (int i = 1; i < 6; i++) hold_multi(pool[i]), client_expect(pool[i], OK QUEUED);
    for (int i = 6; i < 9; i++) hold_unread_reply(pool[i]);
    cluster_run(&c, 100);
    client_check(pool[0], "PING", "+PONG\r\n");
    for (int i = 1; i < 6; i++) client_check(pool[i], "EXEC", "*1\r\n:0\r\n");
    assert_int_equal(closed_count(&c), 0);
    cluster_deinit(&c);
}

/* This is 5/8 of the budget. */
static uint64_t short_of_memory(void *ctx, uint64_t target_bytes)
{
    (void)ctx, (void)target_bytes;
    return 80u << 20;
}

TEST(replies_that_escape_the_throttle_stop_far_above_maxbytes_if_memory_is_short, CI)
{
    static const char *const cases[][2] = {
        {"HELLO 3\r\nSUBSCRIBE news", "GET big"},
        {"PING", "GETEX big"},
        {"PING", "EVAL_RO \"return redis.call('get', 'big')\" 0"},
        {"PING", "SCAN 0 COUNT 100"},
        {"PING", "KEYS *"}};
    for (size_t kind = 0; kind < sizeof cases / sizeof *cases; kind++) {
        struct cluster c;
        struct client *pool[POOL], *admin = with_pool(&c, pool);
        struct node *n = c.member[0].node;
        lead_at(&c, admin, 0);
        for (int i = 0; i < 20; i++)
            client_sendf(admin, "SET %050000d 1", i), client_expect(admin, OK);
        for (int i = 0; i < POOL; i++) client_sendf(pool[i], "%s", cases[kind][0]);
        client_check(admin, "BEGIN\r\nPERSIST big", OK ":0\r\n");
        cluster_run(&c, 100);
        n->config.callbacks.resident_bytes = short_of_memory;
        uint64_t before = n->stats.net_out;
        for (int i = 0; i < POOL; i++) {
            client_pause_reads(pool[i], true);
            client_sendf(pool[i], "%s", cases[kind][1]);
        }
        cluster_run(&c, 20);
        client_check(admin, "ROLLBACK", OK);
        cluster_run(&c, 500);
        assert_in_range(n->stats.net_out - before, VALUE_BYTES, POOL * VALUE_BYTES * 3 / 4);
        client_check(admin, "SET other 1", OK);
        cluster_deinit(&c);
    }
}

TEST(an_overdrawn_user_does_not_wait_for_its_stalled_connections, CI)
{
    struct cluster c;
    struct client *pool[POOL];
    (void)with_pool(&c, pool);
    for (int i = 1; i < 8; i++) hold_unread_reply(pool[i]);
    cluster_run(&c, 20000);
    c.member[0].node->config.callbacks.resident_bytes = short_of_memory;
    cluster_run(&c, 1000);
    client_check(pool[0], "GET other", "$-1\r\n");
    assert_int_equal(closed_count(&c), 0);
    cluster_deinit(&c);
}

TEST(a_leader_that_is_short_of_memory_does_not_queue_the_rows_of_all_transactions, CI)
{
    enum { READERS = 80 };
    struct cluster c;
    struct client *pool[READERS];
    cluster_prepare(&c, 3, 1, 3);
    cluster_set_zones(&c, "a,b,c");
    c.member[0].config.budget_bytes = 128 << 20;
    for (uint32_t i = 0; i < 3; i++) cluster_start(&c, i);
    cluster_settle(&c);
    struct client *admin = client_open(&c, 0), *other = client_open(&c, 1);
    struct node *n = c.member[0].node;
    lead_at(&c, admin, 0);
    client_check(admin, "EVAL \"redis.call('hset', 'big', 'f', ('x'):rep(400000)) return 1\" 0",
                 ":1\r\n");
    n->config.callbacks.resident_bytes = short_of_memory;
    cluster_set_bandwidth(&c, NULL, NULL, 20 * VALUE_BYTES);
    for (int i = 0; i < READERS; i++) client_check(pool[i] = client_open(&c, 1), "BEGIN", OK);
    for (int i = 0; i < READERS; i++) client_sendf(pool[i], "HSTRLEN big f");
    const struct peer *p = node_peer(n, node_id(c.member[1].node));
    size_t most_bytes = 0;
    for (int ms = 0; ms < 300; ms++) {
        cluster_run(&c, 1);
        most_bytes = u64_max(most_bytes, p->in_chunker.queued_bytes);
    }
    assert_in_range(most_bytes, 4 * VALUE_BYTES, 20 * VALUE_BYTES);

    uint64_t began = world_now(c.w);
    client_check(other, "BEGIN\r\nGET small", OK "$-1\r\n");
    assert_in_range(world_now(c.w) - began, 0, 500 * MS);
    for (int i = 0; i < READERS; i++) client_expect(pool[i], ":400000\r\n");
    cluster_deinit(&c);
}

/* The owner's read waits until the writers count as stalled, and its COMMIT does not wait. */
TEST(a_transaction_ends_although_its_users_writes_wait_for_its_lock)
{
    for (int reads = 0; reads < 2; reads++) {
        struct cluster c;
        struct client *pool[POOL];
        SCOPED_BUF set = command_of("SET", "k", 1, 50000);
        (void)with_pool(&c, pool);
        client_check(pool[0], "BEGIN TIMEOUT 60000\r\nSET k 1", OK OK);
        for (int i = 1; i < POOL; i++) {
            for (int k = 0; k < 4; k++) client_send(pool[i], buf_bytes(&set));
        }
        cluster_run(&c, 200);
        client_sendf(pool[0], reads ? "STRLEN k\r\nCOMMIT" : "SET k 2\r\nCOMMIT");
        cluster_run(&c, reads ? 5000 : 200);
        assert_true(bytes_equal(buf_bytes(&pool[0]->got), bytes_str(reads ? ":1\r\n" OK : OK OK)));
        for (int i = 1; i < POOL; i++) client_expect(pool[i], OK OK OK OK);
        cluster_deinit(&c);
    }
}

TEST(the_tracking_table_has_at_most_an_eighth_of_the_memory_budget, CI)
{
    struct cluster c;
    struct client *pool[POOL], *admin = with_pool(&c, pool);
    expect_prefix(admin, "HELLO 3", "%");
    client_check(admin, "CLIENT TRACKING ON", OK);
    for (int i = 0; i < 270; i++) {
        client_sendf(admin, "EXISTS %060000d", i);
        client_expect(admin, ":0\r\n");
    }
    for (int i = 0; i < 20; i++) client_sendf(admin, "EXISTS x%060000d", i);
    cluster_run(&c, 1000);
    assert_true(bytes_glob(BYTES("*invalidate*"), buf_bytes(&admin->got), false));
    cluster_deinit(&c);
}

TEST(clients_cannot_send_the_forms_that_nodes_send_each_other)
{
    static const char name[] = "\"f\\n#!lua name=x\\nredis.register_function{function_name='f', "
                               "callback=function() return 42 end, flags={'no-writes'}}\"";
    static const char *const calls[] = {"FCALL", "FCALL_RO", "IDEMPOTENT t FCALL"};
    struct cluster c;
    (void)with_ann(&c, "~* +@all");
    struct client *k = ann(&c, 1);
    for (size_t i = 0; i < sizeof calls / sizeof *calls; i++) {
        client_sendf(k, "%s %s 1 a", calls[i], name);
        client_expect(k, "-ERR Function not found\r\n");
    }
    client_sendf(k, "MULTI\r\nFCALL %s 0\r\nEXEC\r\nBEGIN\r\nFCALL %s 0\r\nROLLBACK", name, name);
    client_expect(k, OK QUEUED "*1\r\n-ERR Function not found\r\n" OK
                               "-ERR Function not found\r\n" OK);
    client_check(k, "SCRIPT EXISTS +", "*1\r\n:0\r\n");
    expect_prefix(k, "TRACE IDEMPOTENT t FCALL f 1 a", "-ERR TRACE supports only");
    expect_prefix(k, "IDEMPOTENT t TRACE FCALL f 1 a", "-ERR IDEMPOTENT supports only");
    expect_prefix(k, "EVAL \"redis.call('fcall', 'f', 0)\" 0",
                  "-ERR This Redis command is not allowed");
    expect_prefix(k, "EVAL \"redis.call('restore', 'r', 0, 'x')\" 0",
                  "-ERR DUMP payload version or checksum");
    expect_prefix(k, "SYNOD ONCE t INCR a", "-ERR unknown subcommand");
    cluster_deinit(&c);
}

TEST(a_script_cannot_break_the_framing_of_its_reply)
{
    static const char expected[] = "=5\r\na\0b:x\r\n+PONG\r\n";
    struct cluster c;
    struct client *k = with_ann(&c, "");
    expect_prefix(k, "HELLO 3", "%");
    client_sendf(
        k, "EVAL \"return {verbatim_string={format=ARGV[1], string='x'}}\" 0 \"a\\x00b\"\r\nPING");
    client_await(k, sizeof expected - 1);
    assert_memory_equal(k->got.data, expected, sizeof expected - 1);
    cluster_deinit(&c);
}

TEST(a_connection_that_loses_a_right_receives_no_more_pushes)
{
    static const struct {
        const char *user, *request, *change;
    } cases[] = {
        {"default", "CLIENT TRACKING ON BCAST", "CONFIG SET requirepass x"},
        {"default", "SUBSCRIBE c", "CONFIG SET requirepass x"},
        {"default", "MONITOR", "CONFIG SET requirepass x"},
        {"ann", "CLIENT TRACKING ON BCAST", "ACL SETUSER ann db=0"},
        {"ann", "CLIENT TRACKING ON BCAST", "ACL SETUSER ann -client"},
        {"ann", "CLIENT TRACKING ON\r\nGET a", "ACL SETUSER ann resetkeys"},
        {"ann", "SUBSCRIBE c", "ACL SETUSER ann -subscribe"},
        {"ann", "PSUBSCRIBE *", "ACL SETUSER ann -@pubsub"},
        {"ann", "MONITOR", "ACL SETUSER ann -monitor"},
    };
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *admin = client_open(&c, 0);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        client_check(admin,
                     "ACL SETUSER default nopass\r\nACL SETUSER ann reset on nopass ~* &* +@all",
                     OK OK);
        struct client *k = client_open(&c, 0);
        client_sendf(k, "HELLO 3 AUTH %s x\r\n%s", cases[i].user, cases[i].request);
        cluster_run(&c, 50);
        client_check(admin, "ACL SETUSER unrelated on", OK);
        assert_non_null(k->conn);
        client_check(admin, cases[i].change, OK);
        cluster_run(&c, 50);
        if (k->conn)
            fail_msg("the connection with %s is still open after %s", cases[i].request,
                     cases[i].change);
    }
    cluster_deinit(&c);
}

TEST(tracking_reaches_neither_another_user_nor_an_unauthenticated_connection)
{
    struct cluster c;
    struct buf id = {0};
    struct client *admin = with_ann(&c, "+@all"), *target = client_open(&c, 0);
    expect_prefix(target, "HELLO 3", "%");
    client_sendf(target, "CLIENT ID");
    struct bytes reply = client_reply(target, &id);
    client_check(admin, "CONFIG SET requirepass x", OK);
    client_sendf(admin, "CLIENT TRACKING ON BCAST REDIRECT %.*s", (int)reply.size - 3,
                 reply.data + 1);
    client_expect(admin, OK);
    client_check(admin, "SET a 2", OK);
    cluster_run(&c, 50);
    assert_int_equal(target->got.size, 0);
    expect_prefix(admin, "AUTH ann pw", "-ERR a connection that");
    buf_deinit(&id);
    cluster_deinit(&c);
}

TEST(a_user_that_cannot_flush_cannot_delete_all_keys_by_pattern)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *admin = client_open(&c, 0), *k = client_open(&c, 0);
    client_check(admin, "ACL SETUSER app on nopass ~* +@all -flushdb", "+OK\r\n");
    client_check(admin, "MSET a 1 b 2", "+OK\r\n");
    client_check(k, "AUTH app x", "+OK\r\n");
    expect_prefix(k, "DELMATCH *", "-NOPERM");
    expect_prefix(k, "DELMATCH ***", "-NOPERM");
    client_check(k, "DELMATCH a*", ":1\r\n");
    client_check(admin, "ACL SETUSER app +flushdb", "+OK\r\n");
    client_check(k, "DELMATCH *", ":1\r\n");
    cluster_deinit(&c);
}
