/* Users and their rights, on a cluster. tests/real/users.py tries every command. */
#include "cluster.h"

#define OK "+OK\r\n"

static void begins(struct client *k, const char *line, const char *with)
{
    struct buf storage = {0};
    client_say(k, "%s", line);
    struct bytes got = client_reply(k, &storage);
    if (!bytes_starts_with(got, with)) fail_msg("%s: %.*s", line, (int)got.size, got.data);
    buf_deinit(&storage);
}

static struct client *ann(struct cluster *c, uint32_t node)
{
    struct client *k = client_open(c, node);
    client_says(k, "AUTH ann pw", OK);
    return k;
}

static struct client *with_ann(struct cluster *c, const char *rules)
{
    cluster_init(c, 3, 4, 3);
    struct client *admin = client_open(c, 0);
    client_say(admin, "MSET a 1 b 2\r\nACL SETUSER ann on >pw %s", rules);
    client_expect(admin, OK OK);
    return admin;
}

TEST(what_was_allowed_once_allows_nothing_else)
{
    struct cluster c;
    struct client *admin = with_ann(
        &c,
        "~aa* ~e23456789* %R~b* %W~c* +@all -strlen +strlen|aa1 db=0,1 (~d* +get +select db=2)");
    struct client *k = ann(&c, 0);
    for (int again = 0; again < 2; again++) {
        begins(k, "GET aa1", "$"), begins(k, "GET a", "-NOPERM"), begins(k, "GET ab", "-NOPERM");
        begins(k, "GET aa34567890", "$"), begins(k, "GET ab34567890", "-NOPERM");
        begins(k, "GET e234567890", "$"), begins(k, "GET e2345678_0", "-NOPERM");
        begins(k, "STRLEN aa1", ":"), begins(k, "STRLEN aa2", "-NOPERM");
        begins(k, "MOVE aa1 1", ":"), begins(k, "MOVE aa1 3", "-NOPERM");
        begins(k, "EXISTS aa1", ":"), begins(k, "EXISTS aa1 x", "-NOPERM");
        begins(k, "TYPE c", "+"), begins(k, "GET c", "-NOPERM");
        begins(k, "GET aa1", "$"), client_says(k, "SELECT 2", OK), begins(k, "GET aa1", "-NOPERM");
        begins(k, "GET d", "$"), client_says(k, "SELECT 0", OK), begins(k, "GET d", "-NOPERM");
    }
    client_says(admin, "ACL SETUSER ann alldbs", OK);
    begins(k, "SET c 1", OK), begins(k, "SET c 1 GET", "-NOPERM");
    begins(k, "BITFIELD b GET u8 0", "*"), begins(k, "BITFIELD b SET u8 0 1", "-NOPERM");
    begins(k, "SORT aa1", "*"), begins(k, "SORT aa1 STORE x", "-NOPERM");
    begins(k, "GET aa1", "$");
    client_says(admin, "ACL SETUSER ann resetkeys", OK);
    begins(k, "GET aa1", "-NOPERM");
    cluster_deinit(&c);
}

TEST(rights_go_with_a_command_to_wherever_it_is_evaluated)
{
    struct cluster c;
    (void)with_ann(&c, "~a* +@all");
    for (uint32_t node = 0; node < 3; node++) {
        struct client *k = ann(&c, node);
        begins(k, "EVAL \"return redis.call('get','b')\" 1 a", "-NOPERM");
        begins(k, "EVAL \"return redis.call('get','b')\" 3 a a1 a2", "-NOPERM");
        client_says(k, "KEYS *\r\nDBSIZE\r\nRANDOMKEY", "*1\r\n$1\r\na\r\n:1\r\n$1\r\na\r\n");
        begins(k, "RPUSH al b", ":1"), begins(k, "SORT al BY *", "-NOPERM"),
            begins(k, "DEL al", ":1");
        begins(k, "SCRIPT LOAD \"return 1\"", "$40");
    }
    cluster_deinit(&c);
}

TEST(a_change_reaches_open_connections_at_all_nodes)
{
    struct cluster c;
    struct client *admin = with_ann(&c, "~* &* +@all"), *nameless = client_open(&c, 1);
    struct client *queued = ann(&c, 1), *waits = ann(&c, 2), *listens = ann(&c, 2),
                  *stays = ann(&c, 1), *looks = ann(&c, 0);
    client_says(queued, "MULTI\r\nSET b 3", OK QUEUED);
    client_say(waits, "BLPOP q 0");
    begins(listens, "SUBSCRIBE c", "*3"), begins(stays, "SUBSCRIBE d", "*3"),
        begins(looks, "MONITOR", OK);
    client_says(admin, "ACL SETUSER ann resetkeys ~a resetchannels &d\r\nPUBLISH c x", OK);
    begins(queued, "EXEC", "-NOPERM");
    cluster_run(&c, 50);
    assert_true(stays->conn && !waits->conn && !listens->conn && !listens->got.size &&
                !looks->conn);
    client_says(client_open(&c, 2),
                "ACL DELUSER ann\r\nACL SETUSER ann on nopass ~* &* +@all\r\nCONFIG SET "
                "requirepass x\r\nGET b",
                ":1\r\n" OK OK "$1\r\n2\r\n");
    begins(nameless, "GET a", "-NOAUTH");
    cluster_run(&c, 50);
    assert_false(queued->conn || stays->conn);
    cluster_deinit(&c);
}

TEST(nothing_that_was_begun_outlives_the_right_to_it)
{
    struct cluster c;
    struct client *admin = with_ann(&c, "~* +@all"), *holds = client_open(&c, 1);
    struct client *waits = ann(&c, 1), *open = ann(&c, 2), *queued = ann(&c, 0);
    client_says(holds, "BEGIN\r\nRPUSH q x", OK ":1\r\n");
    client_say(waits, "BLPOP q 0");
    client_says(open, "BEGIN\r\nSET a 5", OK OK),
        client_says(queued, "MULTI\r\nEVAL return 0", OK QUEUED);
    begins(admin, "ACL SETUSER ann >another", OK), begins(open, "GET a", "$1\r\n5");
    begins(admin, "ACL SETUSER ann resetkeys -@scripting", OK), begins(queued, "EXEC", "-NOPERM");
    client_says(holds, "COMMIT\r\nGET a\r\nLLEN q", OK "$1\r\n1\r\n:1\r\n");
    assert_false(waits->conn || open->conn);
    cluster_deinit(&c);
}

TEST(tokens_channels_and_values_of_others_stay_theirs)
{
    struct cluster c;
    struct client *admin = with_ann(&c, "~a* %W~z &a +@all (%R~* +exists)"), *k = ann(&c, 1);
    client_says(admin, "BEGIN\r\nSET a 2\r\nIDEMPOTENT t COMMIT\r\nSUBSCRIBE c", OK OK OK "*3");
    client_says(k, "BEGIN\r\nSET a 3", OK OK), begins(k, "IDEMPOTENT t COMMIT", "-ERR");
    begins(k, "PUBLISH a x", ":0"), begins(k, "PUBLISH c x", "-NOPERM"),
        begins(k, "PSUBSCRIBE ?", "-NOPERM");
    begins(k, "PUBSUB CHANNELS", "*0"), begins(k, "ZADD z 1 m", ":1"),
        begins(k, "ZADD z INCR 0 m", "-NOPERM");
    client_says(k, "RPUSH al b\r\nSORT al BY no GET *", ":1\r\n-NOPERM");
    cluster_deinit(&c);
}

TEST(strangers_get_little_memory_and_give_way)
{
    struct cluster c;
    struct buf many = {0};
    begins(with_ann(&c, ""), "CONFIG SET maxclients 3 requirepass x", OK);
    struct client *idle = client_open(&c, 0);
    begins(idle, "PING", "-NOAUTH");
    struct client *loud = client_open(&c, 0);
    begins(loud, "PING", "-NOAUTH");
    (void)ann(&c, 0);
    for (int i = 0; i < 2000; i++) buf_append(&many, "PING\r\n", 6);
    client_send(loud, buf_bytes(&many));
    cluster_run(&c, 100);
    assert_false(idle->conn || loud->conn || loud->got.size > 20000);
    buf_deinit(&many);
    cluster_deinit(&c);
}

TEST(users_outlive_restarts_and_flushes_and_reach_who_was_away_or_joins)
{
    struct cluster c;
    struct client *admin = with_ann(&c, "~* +@all");
    cluster_kill(&c, 2);
    cluster_settle(&c);
    client_says(admin, "ACL SETUSER ann -get\r\nFLUSHALL", OK OK);
    cluster_kill(&c, 0), cluster_kill(&c, 1);
    for (uint32_t node = 0; node < 3; node++) cluster_start(&c, node);
    cluster_join(&c, 3, 0);
    cluster_run(&c, 10000);
    for (uint32_t node = 0; node < 4; node++) begins(ann(&c, node), "GET a", "-NOPERM");
    cluster_deinit(&c);
}

TEST(selectors_and_databases_do_not_add_up)
{
    struct cluster c;
    struct client *admin = with_ann(&c, "~a db=0 +@all (%R~b db=1 +@all)"), *k = ann(&c, 1);
    const char *refused[] = {"GET b", "MOVE a 1", "COPY a a DB 1", "FLUSHDB",
                             "EVAL \"redis.call('select',1) return redis.call('get','a')\" 0"};
    for (size_t i = 0; i < sizeof refused / sizeof *refused; i++) begins(k, refused[i], "-NOPERM");
    client_says(k, "MULTI\r\nSELECT 1\r\nGET b", OK QUEUED QUEUED);
    begins(k, "GET a", "-NOPERM"), begins(k, "DISCARD", OK), begins(k, "GET a", "$1");
    begins(k, "SELECT 2", "-NOPERM");
    cluster_run(&c, 10);
    assert_null(k->conn);
    begins(admin, "ACL SETUSER ann ~b +nosuch", "-ERR"),
        begins(admin, "ACL SETUSER ann \"~x ~b\"", "-ERR");
    begins(admin, "ACL DRYRUN ann GET b", "$"), begins(admin, "ACL DELUSER default", "-ERR");
    cluster_deinit(&c);
}

TEST(a_command_may_be_allowed_with_one_first_argument)
{
    struct cluster c;
    const char *one = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"; /* return 1 */
    struct client *admin = with_ann(&c, "~* +multi +exec +get|A +select|0 +fcall|f +strlen|a"),
                  *k = ann(&c, 1);
    client_say(admin, "ACL SETUSER ann +evalsha|%s -strlen", one), client_expect(admin, OK);
    begins(admin, "SCRIPT LOAD \"return 1\"", "$40");
    begins(admin,
           "FUNCTION LOAD \"#!lua name=l\\nlocal f = function() return 2 end "
           "redis.register_function('f', f) redis.register_function('g', f)\"",
           "$1");
    begins(k, "GET a", "$1"), begins(k, "SELECT 0", OK);
    begins(k, "GET b", "-NOPERM"), begins(k, "GET 0", "-NOPERM"), begins(k, "STRLEN a", "-NOPERM");
    begins(k, "FCALL g 0", "-NOPERM"), begins(k, "EVAL \"return 1\" 0", "-NOPERM");
    client_say(k, "MULTI\r\nEVALSHA %s 0\r\nFCALL f 0\r\nEXEC", one);
    client_expect(k, OK QUEUED QUEUED "*2\r\n:1\r\n:2\r\n");
    begins(admin, "ACL SETUSER ann -@string", OK), begins(k, "GET a", "-NOPERM");
    const char *wrong[] = {"-get|a",        "+get|", "+get|a|b",   "+config|nosuch",
                           "+config|get|a", "+no|a", "-debug|slep"};
    for (size_t i = 0; i < sizeof wrong / sizeof *wrong; i++) {
        char line[64];
        snprintf(line, sizeof line, "ACL SETUSER ann %s", wrong[i]);
        begins(admin, line, "-ERR");
    }
    cluster_deinit(&c);
}

TEST(rules_that_were_written_for_redis_are_taken)
{
    struct cluster c;
    struct buf storage = {0};
    struct client *admin =
                      with_ann(&c, "%R~a +bitfield +psync +debug|segfault +memory|doctor +memory"),
                  *k = ann(&c, 1);
    client_say(admin, "ACL GETUSER ann");
    assert_true(bytes_glob(BYTES("*\n-@all +bitfield +psync +debug|segfault +memory\r*"),
                           client_reply(admin, &storage), false));
    begins(k, "BITFIELD a GET u8 0", "*1\r\n:49");
    begins(k, "BITFIELD a GET u8 0 SET u8 0 1", "-NOPERM");
    begins(admin, "CONFIG SET acllog-max-len 2", OK);
    k = ann(&c, 0);
    begins(k, "GET a", "-NOPERM"), begins(k, "DEL a", "-NOPERM"), begins(k, "TTL a", "-NOPERM");
    client_say(admin, "ACL LOG");
    assert_true(
        bytes_glob(BYTES("\\*2\r*cmd=ttl *cmd=del *"), client_reply(admin, &storage), false));
    begins(k, "HELLO 2 AUTH default x nosuch", "-ERR"), begins(k, "GET a", "-NOPERM");
    begins(k, "HELLO 2 AUTH ann wrong AUTH default x", "*"), begins(k, "GET a", "$1");
    buf_deinit(&storage);
    cluster_deinit(&c);
}

TEST(a_pattern_that_ends_in_a_star_means_what_any_pattern_means)
{
    struct cluster c;
    (void)with_ann(&c, "+get ~abc* ~d?f* ~[gh]i* ~j*k* ~l");
    struct client *k = ann(&c, 1);
    const char *allowed[] = {"GET abc", "GET abcd", "GET defg", "GET hi", "GET jxkx", "GET l"},
               *refused[] = {"GET ab", "GET abd", "GET xabc", "GET [gh]i", "GET jx", "GET ll"};
    for (size_t i = 0; i < sizeof allowed / sizeof *allowed; i++)
        begins(k, allowed[i], "$-1"), begins(k, refused[i], "-NOPERM");
    cluster_deinit(&c);
}

TEST(a_token_is_the_same_once_its_user_is_audited)
{
    struct cluster c;
    struct client *admin = with_ann(&c, "~* &* +@all"), *k = ann(&c, 1);
    begins(k, "IDEMPOTENT t INCR a", ":2"), begins(admin, "ACL SETUSER ann audit=all", OK);
    begins(k, "IDEMPOTENT t INCR a", ":2");
    cluster_deinit(&c);
}

TEST(who_may_write_keys_may_not_run_the_cluster_or_scripts)
{
    struct cluster c;
    (void)with_ann(&c, "~* +@write +@read");
    struct client *k = ann(&c, 1);
    begins(k, "SYNOD SET replicas 1", "-NOPERM"), begins(k, "EVAL return 0", "-NOPERM"),
        begins(k, "INCR a", ":2");
    cluster_deinit(&c);
}

TEST(notifications_tell_only_of_keys_that_may_be_read)
{
    struct cluster c;
    struct client *admin = with_ann(&c, "%R~a %W~b &* +@all"), *k = ann(&c, 1);
    begins(k, "PSUBSCRIBE *", "*3");
    client_says(admin, "CONFIG SET notify-keyspace-events KEA\r\nDEL b\r\nDEL a",
                OK ":1\r\n:1\r\n");
    cluster_run(&c, 50);
    assert_true(bytes_glob(BYTES("*:a\r*:del\r*"), buf_bytes(&k->got), false));
    assert_null(memchr(k->got.data, 'b', k->got.size));
    cluster_deinit(&c);
}

TEST(limits_and_wrong_passwords_slow_their_user_alone)
{
    struct cluster c;
    struct client *admin = with_ann(&c, "+@all maxclients=1 maxops=100"), *k = ann(&c, 0),
                  *other = client_open(&c, 0);
    begins(other, "AUTH ann pw", "-ERR max number");
    for (int i = 0; i < 200; i++) client_say(k, "PING"), client_say(admin, "PING");
    cluster_run(&c, 1000);
    assert_in_range(k->got.size / 7, 100, 115);
    assert_int_equal(admin->got.size / 7, 200);
    other = client_open(&c, 1);
    for (int i = 0; i < 21; i++) begins(other, "AUTH ann guess", "-WRONGPASS");
    begins(other, "AUTH ann pw", "-ERR too many"), begins(other, "AUTH default x", OK);
    cluster_run(&c, 200);
    begins(other, "AUTH ann pw", OK);
    cluster_deinit(&c);
}

TEST(a_user_has_no_more_bytes_in_flight_than_it_may)
{
    struct cluster c;
    struct client *admin = with_ann(&c, "+@all ~* maxbytes=5000"), *k = ann(&c, 0);
    for (uint32_t i = 0; i < 3; i++) world_disk(c.w, i)->write_ns = 50 * MILLISECOND;
    for (int i = 0; i < 10; i++) client_say(k, "INCR n\r\nSET {n}w %01500d", 1);
    cluster_run(&c, 20);
    begins(admin, "GET n", "$1\r\n4");
    cluster_run(&c, 2000);
    begins(admin, "GET n", "$2\r\n10");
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
        client_say(k, "%s %s 1 a", calls[i], name);
        client_expect(k, "-ERR Function not found\r\n");
    }
    client_say(k, "MULTI\r\nFCALL %s 0\r\nEXEC\r\nBEGIN\r\nFCALL %s 0\r\nROLLBACK", name, name);
    client_expect(k, OK QUEUED "*1\r\n-ERR Function not found\r\n" OK
                               "-ERR Function not found\r\n" OK);
    client_says(k, "SCRIPT EXISTS +", "*1\r\n:0\r\n");
    begins(k, "TRACE IDEMPOTENT t FCALL f 1 a", "-ERR TRACE supports only");
    begins(k, "IDEMPOTENT t TRACE FCALL f 1 a", "-ERR IDEMPOTENT supports only");
    begins(k, "EVAL \"redis.call('fcall', 'f', 0)\" 0", "-ERR This Redis command is not allowed");
    begins(k, "EVAL \"redis.call('restore', 'r', 0, 'x')\" 0",
           "-ERR This Redis command is not allowed");
    begins(k, "SYNOD ONCE t INCR a", "-ERR unknown subcommand");
    cluster_deinit(&c);
}

TEST(a_script_cannot_break_the_framing_of_its_reply)
{
    static const char expected[] = "=5\r\na\0b:x\r\n+PONG\r\n";
    struct cluster c;
    struct client *k = with_ann(&c, "");
    begins(k, "HELLO 3", "%");
    client_say(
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
        client_says(admin,
                    "ACL SETUSER default nopass\r\nACL SETUSER ann reset on nopass ~* &* +@all",
                    OK OK);
        struct client *k = client_open(&c, 0);
        client_say(k, "HELLO 3 AUTH %s x\r\n%s", cases[i].user, cases[i].request);
        cluster_run(&c, 50);
        client_says(admin, "ACL SETUSER unrelated on", OK);
        assert_non_null(k->conn);
        client_says(admin, cases[i].change, OK);
        cluster_run(&c, 50);
        if (k->conn) fail_msg("%s survives %s", cases[i].request, cases[i].change);
    }
    cluster_deinit(&c);
}

TEST(tracking_reaches_neither_another_user_nor_an_unauthenticated_connection)
{
    struct cluster c;
    struct buf id = {0};
    struct client *admin = with_ann(&c, "+@all"), *target = client_open(&c, 0);
    begins(target, "HELLO 3", "%");
    client_say(target, "CLIENT ID");
    struct bytes reply = client_reply(target, &id);
    client_says(admin, "CONFIG SET requirepass x", OK);
    client_say(admin, "CLIENT TRACKING ON BCAST REDIRECT %.*s", (int)reply.size - 3,
               reply.data + 1);
    client_expect(admin, OK);
    client_says(admin, "SET a 2", OK);
    cluster_run(&c, 50);
    assert_int_equal(target->got.size, 0);
    begins(admin, "AUTH ann pw", "-ERR a connection that");
    buf_deinit(&id);
    cluster_deinit(&c);
}

TEST_MAIN
