/* After FUNCTION, SCRIPT FLUSH, ACL or CONFIG SET has replied, no reachable node uses the former
 * code, rights or limit (node/frontend/cluster_config.c). */
#include "cluster.h"

#include "node/groups/groups.h"

#define OK     "+OK\r\n"
#define LOADED "$3\r\nlib\r\n"
#define LOAD(n)                                                                                    \
    "FUNCTION LOAD REPLACE \"#!lua name=lib\\nredis.register_function('f', function() return " #n  \
    " end)\""
#define CALL     "FCALL f 1 a"
#define MISSING  "-ERR Function not found\r\n"
#define SHA      "e0e1f9fabfc9d4800c877a703b823ac0578ff8db" /* of "return 1" */
#define NOSCRIPT "-NOSCRIPT No matching script. Please use EVAL.\r\n"
#define NOPERM   "-NOPERM User ann has no permissions to run the 'set' command\r\n"
#define OOM      "-OOM command not allowed when used memory > 'maxmemory'.\r\n"
#define MS_NS    1000000ull

static void start(struct cluster *c, struct client **k, uint32_t nodes, uint32_t groups,
                  uint32_t replicas)
{
    cluster_init(c, nodes, groups, replicas);
    cluster_run(c, 2000);
    for (uint32_t n = 0; n < nodes; n++) k[n] = client_open(c, n);
}

static void check_all(struct client **k, const char *line, const char *reply)
{
    for (int n = 0; n < 3; n++) client_check(k[n], line, reply);
}

TEST(every_node_calls_the_new_function_after_the_reply)
{
    struct cluster c;
    struct client *k[3];
    start(&c, k, 3, 4, 3);
    client_check(k[0], LOAD(1), LOADED);
    check_all(k, CALL, ":1\r\n");
    client_check(k[1], LOAD(2), LOADED);
    check_all(k, CALL, ":2\r\n");
    client_check(k[2], "MULTI\r\nSET b 1\r\n" LOAD(3) "\r\nEXEC",
                 OK QUEUED QUEUED "*2\r\n" OK LOADED);
    check_all(k, CALL, ":3\r\n");
    client_check(k[0], "FUNCTION DELETE other", "-ERR Library not found\r\n");
    client_check(k[0], "FUNCTION DELETE lib\r\n" CALL, OK MISSING);
    check_all(k, CALL, MISSING);
    client_check(k[0], LOAD(4), LOADED);
    check_all(k, CALL, ":4\r\n");
    client_check(k[1], "FUNCTION FLUSH", OK);
    check_all(k, CALL, MISSING);
    cluster_deinit(&c);
}

TEST(a_queued_call_runs_the_code_that_is_current_at_exec)
{
    struct cluster c;
    struct client *k[3];
    start(&c, k, 3, 4, 3);
    client_check(k[0], LOAD(1), LOADED);
    client_check(k[1], "MULTI\r\n" CALL "\r\nINCR a", OK QUEUED QUEUED);
    client_check(k[2], "MULTI\r\n" CALL, OK QUEUED);
    client_check(k[0], LOAD(2), LOADED);
    client_check(k[1], "EXEC", "*2\r\n:2\r\n:1\r\n");
    client_check(k[0], "FUNCTION FLUSH", OK);
    client_check(k[2], "EXEC", "*1\r\n" MISSING);
    cluster_deinit(&c);
}

TEST(script_flush_clears_the_cache_of_every_node)
{
    struct cluster c;
    struct client *k[3];
    start(&c, k, 3, 4, 3);
    check_all(k, "EVAL 'return 1' 0\r\nEVALSHA " SHA " 0", ":1\r\n:1\r\n");
    client_check(k[0], "SCRIPT FLUSH", OK);
    check_all(k, "EVALSHA " SHA " 0", NOSCRIPT);
    check_all(k, "SCRIPT EXISTS " SHA, "*1\r\n:0\r\n");
    cluster_deinit(&c);
}

/* Returns a key whose group `node` leads. */
static const char *key_at(struct cluster *c, uint32_t node, char key[16])
{
    struct node *n = c->member[node].node;
    for (int i = 0; i < 1000; i++) {
        snprintf(key, 16, "k%d", i);
        const struct group *g = group_at_slot(n, node_slot(n, bytes_str(key)));
        if (g->leading) return key;
    }
    fail_msg("node %u has no such group", node);
    return NULL;
}

TEST(a_function_that_was_never_called_runs_without_group_0)
{
    struct cluster c;
    struct client *k[3];
    char key[16];
    start(&c, k, 3, 3, 1);
    uint32_t lost = cluster_leader(&c, 0), other = (lost + 1) % 3;
    client_check(k[lost], LOAD(1), LOADED);
    cluster_run(&c, 100);
    cluster_kill(&c, lost);
    cluster_run(&c, 3000);
    client_sendf(k[other], "FCALL f 1 %s", key_at(&c, other, key));
    client_expect(k[other], ":1\r\n");
    cluster_deinit(&c);
}

TEST(a_new_limit_counts_the_groups_of_other_nodes_at_once)
{
    struct cluster c;
    struct client *k[3];
    char key[16];
    start(&c, k, 3, 3, 1);
    uint32_t first = cluster_leader(&c, 0); /* the first node to get the limit */
    client_sendf(k[0], "SET %s %05000d", key_at(&c, (first + 1) % 3, key), 0);
    client_expect(k[0], OK);
    for (uint32_t i = 0; i < 6; i++) {
        uint32_t n = (first + i % 2 * 2) % 3;
        client_sendf(k[n], "CONFIG SET maxmemory 2000\r\nSET %s 1", key_at(&c, n, key));
        client_expect(k[n], OK OOM);
        client_sendf(k[n], "CONFIG SET maxmemory 0\r\nSET %s 1", key);
        client_expect(k[n], OK OK);
        cluster_run(&c, 203);
    }
    cluster_deinit(&c);
}

/* ---- nodes that miss a change ---- */

static struct client *ann_at(struct cluster *c, struct client *admin, uint32_t node)
{
    client_check(admin, "ACL SETUSER ann on >old ~* +@all", OK);
    struct client *ann = client_open(c, node);
    client_check(ann, "AUTH ann old", OK);
    return ann;
}

TEST(a_frozen_node_delays_a_change_briefly_and_has_it_when_it_wakes)
{
    struct cluster c;
    struct client *k[3];
    start(&c, k, 3, 1, 3);
    uint32_t leader = cluster_leader(&c, 0), frozen = cluster_other(&c, 0);
    struct client *ann = ann_at(&c, k[leader], frozen);
    client_check(k[frozen], LOAD(1) "\r\n" CALL "\r\nEVAL 'return 1' 0", LOADED ":1\r\n:1\r\n");
    world_pause(c.w, frozen, 3000 * MS_NS);
    uint64_t began = world_now(c.w);
    client_check(k[leader], LOAD(2) "\r\nSCRIPT FLUSH\r\nACL SETUSER ann -set", LOADED OK OK);
    assert_true(world_now(c.w) - began <
                (c.member[0].node->config.timing.election_ms + 200) * MS_NS);
    client_sendf(ann, "SET a 1");
    client_check(k[frozen], "EVALSHA " SHA " 0\r\n" CALL, NOSCRIPT ":2\r\n");
    client_expect(ann, NOPERM);
    cluster_deinit(&c);
}

/* The node wakes as soon as the change has replied, which is earlier than an election timeout after
 * it froze. */
TEST(a_node_that_froze_only_briefly_has_the_change_when_it_wakes, CI)
{
    for (uint64_t phase_ms = 0; phase_ms < 50; phase_ms += 5) {
        struct cluster c;
        struct client *k[4];
        start(&c, k, 4, 1, 3);
        uint32_t leader = cluster_leader(&c, 0), frozen = 0;
        while (group_of(c.member[frozen].node, 0)->px) frozen++; /* it gets no log entries */
        client_check(k[leader], LOAD(1), LOADED);
        client_check(k[frozen], CALL, ":1\r\n");
        world_pause(c.w, frozen, (50 + phase_ms) * MS_NS); /* this shifts its heartbeats */
        cluster_run(&c, 590 + phase_ms);
        world_pause(c.w, frozen, 3000 * MS_NS);
        client_check(k[leader], LOAD(2), LOADED);
        client_sendf(k[frozen], CALL);
        cluster_run(&c, 1);
        world_resume(c.w, frozen);
        client_expect(k[frozen], ":2\r\n");
        cluster_deinit(&c);
    }
}

TEST(a_retry_with_a_token_gets_its_reply_after_the_code_has_changed)
{
    struct cluster c;
    struct client *k[3];
    start(&c, k, 3, 1, 3);
    client_check(k[0], LOAD(1) "\r\nEVAL 'return 1' 0", LOADED ":1\r\n");
    for (int i = 0; i < 2; i++) {
        client_check(k[i], "IDEMPOTENT t1 " CALL, ":1\r\n");
        client_check(k[i], "IDEMPOTENT t2 EVALSHA " SHA " 1 a", ":1\r\n");
        client_check(k[i], "MULTI\r\n" CALL "\r\nIDEMPOTENT t3 EXEC", OK "+QUEUED\r\n*1\r\n:1\r\n");
        client_check(k[i], LOAD(2) "\r\nSCRIPT FLUSH", LOADED OK);
    }
    cluster_deinit(&c);
}

TEST(a_token_can_be_used_again_after_missing_code)
{
    struct cluster c;
    struct client *k[3];
    start(&c, k, 3, 1, 3);
    client_check(k[0], "IDEMPOTENT t1 EVALSHA " SHA " 1 a", NOSCRIPT);
    client_check(k[0], "IDEMPOTENT t1 EVAL 'return 1' 1 a", ":1\r\n");
    client_check(k[0], "IDEMPOTENT t2 " CALL, MISSING);
    client_check(k[0], LOAD(1) "\r\nIDEMPOTENT t2 " CALL, LOADED ":1\r\n");
    cluster_deinit(&c);
}

TEST(a_restarted_node_rejects_a_password_that_was_removed_meanwhile)
{
    struct cluster c;
    struct client *k[3];
    start(&c, k, 3, 1, 3);
    uint32_t leader = cluster_leader(&c, 0), down = cluster_other(&c, 0);
    (void)ann_at(&c, k[leader], down);
    cluster_run(&c, 1000);
    cluster_kill(&c, down);
    client_check(k[leader], "ACL SETUSER ann resetpass >new", OK);
    cluster_start(&c, down);
    client_check(client_open(&c, down), "AUTH ann old",
                 "-WRONGPASS invalid username-password pair or user is disabled.\r\n");
    cluster_deinit(&c);
}

/* The shorter partition ends before the connections between the nodes time out. */
TEST(a_command_that_waits_at_a_cut_off_node_does_not_use_former_code_or_rights)
{
    for (uint64_t partition_ms = 100; partition_ms < 4000; partition_ms += 3000) {
        struct cluster c;
        struct client *k[3];
        start(&c, k, 3, 1, 3);
        uint32_t leader = cluster_leader(&c, 0), cut = cluster_other(&c, 0);
        struct client *ann = ann_at(&c, k[leader], cut);
        client_check(k[cut], LOAD(1) "\r\n" CALL, LOADED ":1\r\n");
        cluster_isolate(&c, cut, true);
        client_check(k[leader], LOAD(2) "\r\nACL SETUSER ann -set", LOADED OK);
        cluster_run(&c, partition_ms);
        client_sendf(ann, "SET a 1");
        client_sendf(k[cut], CALL);
        cluster_run(&c, 50);
        cluster_isolate(&c, cut, false);
        client_expect(k[cut], ":2\r\n");
        cluster_run(&c, 1000);
        client_check(k[leader], "EXISTS a", ":0\r\n");
        cluster_deinit(&c);
    }
}
