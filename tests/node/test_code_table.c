/* Scripts cross each connection between nodes once (node/wire/code_table.h). */
#include "cluster.h"

#include "node/groups/groups.h"
#include "node/wire/code_table.h"

#define OK           "+OK\r\n"
#define SCRIPT_BYTES 10000

struct rig {
    struct cluster c;
    uint32_t leader, follower;
    struct client *client; /* at the follower */
    struct buf text;
};

static void rig_init(struct rig *r)
{
    *r = (struct rig){0};
    cluster_init(&r->c, 3, 1, 3);
    cluster_run(&r->c, 5000);
    r->leader = cluster_leader(&r->c, 0);
    r->follower = cluster_other(&r->c, 0);
    r->client = client_open(&r->c, r->follower);
    client_check(r->client, "SET k 0", OK);
}

static void rig_deinit(struct rig *r)
{
    assert_int_equal(r->c.member[r->leader].node->stats.bad_frames, 0);
    buf_deinit(&r->text);
    cluster_deinit(&r->c);
}

static struct peer *peer_of(struct rig *r, uint32_t at, uint32_t of)
{
    return node_peer(r->c.member[at].node, r->c.member[of].node->identity.node);
}

static uint64_t bytes_sent(const struct rig *r)
{
    return r->c.member[r->follower].node->stats.peer_out;
}

/* Adds a call of a script of `bytes` bytes that returns the digit. */
static void put_eval(struct rig *r, int digit, int bytes)
{
    buf_printf(&r->text, "*4\r\n$4\r\nEVAL\r\n$%d\r\nreturn%*d\r\n$1\r\n1\r\n$1\r\nk\r\n", bytes,
               bytes - 6, digit);
}

/* Sends the commands that were added. Returns the bytes that the follower has sent for them. */
static uint64_t run(struct rig *r, const char *replies)
{
    uint64_t before = bytes_sent(r);
    client_send(r->client, buf_bytes(&r->text));
    buf_clear(&r->text);
    client_expect(r->client, replies);
    return bytes_sent(r) - before;
}

TEST(a_script_is_sent_once_whether_alone_in_multi_or_with_a_token)
{
    struct rig r;
    rig_init(&r);
    put_eval(&r, 7, SCRIPT_BYTES);
    assert_in_range(run(&r, ":7\r\n"), SCRIPT_BYTES, SCRIPT_BYTES + 1000);
    put_eval(&r, 7, SCRIPT_BYTES);
    assert_in_range(run(&r, ":7\r\n"), 1, 1000);
    buf_printf(&r.text, "IDEMPOTENT t EVAL 'return%*d' 1 k\r\n", SCRIPT_BYTES - 6, 7);
    assert_in_range(run(&r, ":7\r\n"), 1, 1000);
    for (int with_token = 0; with_token < 2; with_token++) {
        buf_printf(&r.text, "MULTI\r\nSET k 1\r\n");
        put_eval(&r, 7, SCRIPT_BYTES), put_eval(&r, 7, SCRIPT_BYTES);
        buf_printf(&r.text, "%sEXEC\r\n", with_token ? "IDEMPOTENT u " : "");
        assert_in_range(run(&r, OK QUEUED QUEUED QUEUED "*3\r\n" OK ":7\r\n:7\r\n"), 1, 1000);
    }
    rig_deinit(&r);
}

TEST(the_functions_of_a_library_share_its_code)
{
    struct rig r;
    rig_init(&r);
    buf_printf(&r.text,
               "FUNCTION LOAD \"#!lua name=l\\n%*sfor i=1,2 do "
               "redis.register_function('f'..i,function() return i end) end\"\r\n",
               SCRIPT_BYTES, "");
    (void)run(&r, "$1\r\nl\r\n");
    client_check(r.client, "FCALL f1 1 k", ":1\r\n");
    buf_printf(&r.text, "FCALL f2 1 k\r\n");
    assert_in_range(run(&r, ":2\r\n"), 1, 1000);
    rig_deinit(&r);
}

TEST(a_long_script_enters_the_table_over_several_calls)
{
    struct rig r;
    rig_init(&r);
    for (int i = 0; i < 4; i++) {
        put_eval(&r, 7, 150000);
        assert_int_equal(run(&r, ":7\r\n") < 1000, i == 3);
    }
    rig_deinit(&r);
}

TEST(more_scripts_than_the_receiver_has_room_for_all_run_their_own_code)
{
    struct rig r;
    rig_init(&r);
    struct peer *sender = peer_of(&r, r.follower, r.leader);
    peer_of(&r, r.leader, r.follower)->in_code.bytes_max = 250;
    code_table_reset(&sender->out_code);
    assert_true(peer_accept_code_table(sender, BYTES("\xfa\0\0\0")));
    for (const char *digit = "12134451"; *digit; digit++) put_eval(&r, *digit - '0', 100);
    put_eval(&r, 6, 251);
    (void)run(&r, ":1\r\n:2\r\n:1\r\n:3\r\n:4\r\n:4\r\n:5\r\n:1\r\n:6\r\n");
    assert_in_range(sender->out_code.code.size, 0, 250);
    rig_deinit(&r);
}

TEST(a_new_connection_carries_the_script_again)
{
    struct rig r;
    rig_init(&r);
    put_eval(&r, 7, SCRIPT_BYTES);
    (void)run(&r, ":7\r\n");
    cluster_isolate(&r.c, r.follower, true);
    cluster_run(&r.c, 20000);
    cluster_isolate(&r.c, r.follower, false);
    cluster_run(&r.c, 5000);
    put_eval(&r, 7, SCRIPT_BYTES);
    assert_true(run(&r, ":7\r\n") > SCRIPT_BYTES);
    rig_deinit(&r);
}

static bool unpacks(const struct code_table *t, struct bytes packed)
{
    SCOPED_BUF storage = {0};
    return code_table_unpack(t, &(struct cmd_args){(struct bytes[]){BYTES(""), packed}, 2},
                             &storage);
}

TEST(a_receiver_rejects_code_and_ranges_beyond_its_table)
{
#define WHOLE "\0\4\0\0"
    struct code_table t = {.bytes_max = 4};
    assert_false(code_table_receive(&t, BYTES("\1\0\0\0x")));
    assert_true(code_table_receive(&t, BYTES("\0\0\0\0wxyz")));
    assert_false(code_table_receive(&t, BYTES("\4\0\0\0x")));
    assert_true(unpacks(&t, BYTES(WHOLE WHOLE WHOLE WHOLE)));
    assert_false(unpacks(&t, BYTES(WHOLE WHOLE WHOLE WHOLE WHOLE)));
    assert_false(unpacks(&t, BYTES("\0\4\1\0")));
    assert_false(unpacks(&t, BYTES("\0\1\5\0")));
    assert_false(unpacks(&t, BYTES("\0\4\0")));
    assert_false(unpacks(&t, BYTES("")));
    code_table_reset(&t);
}
