/* Colocation rules on clusters of real nodes: every path maps a key to the same slot, and all nodes
 * have the same rules. */
#include "cluster.h"

#include "ring/ring.h"

#define OK     "+OK\r\n"
#define GROUPS 4

static void start_with(struct cluster *c, uint32_t nodes, const char *rules)
{
    cluster_prepare(c, nodes, GROUPS, 0);
    for (uint32_t i = 0; i < nodes; i++) {
        c->member[i].config.colocate = rules;
        cluster_start(c, i);
    }
    cluster_settle(c);
}

/* Checks that the node gives `key` the slot that Redis Cluster gives `hashed`. */
static void expect_slot(struct client *k, const char *key, const char *hashed)
{
    char reply[16];
    snprintf(reply, sizeof reply, ":%u\r\n", slot_of(bytes_str(hashed)));
    client_sendf(k, "CLUSTER KEYSLOT %s", key);
    client_expect(k, reply);
}

/* Checks that the reply to `line` contains `text`, and returns a copy of the reply's start. */
struct reply_start {
    char text[64];
};
static struct reply_start expect_text(struct client *k, const char *line, const char *text)
{
    struct buf storage = {0};
    struct reply_start start;
    client_sendf(k, "%s", line);
    struct bytes reply = client_reply(k, &storage);
    if (!memmem(reply.data, reply.size, text, strlen(text)))
        fail_msg("%s: no '%s' in %.*s", line, text, (int)reply.size, (const char *)reply.data);
    snprintf(start.text, sizeof start.text, "%.*s", (int)reply.size, (const char *)reply.data);
    buf_deinit(&storage);
    return start;
}

static void restart(struct cluster *c, uint32_t node)
{
    cluster_kill(c, node);
    cluster_start(c, node);
    cluster_settle(c);
}

TEST(the_keys_of_a_queue_need_no_cross_group_transaction)
{
    struct cluster c;
    start_with(&c, 3, NULL);
    for (uint32_t node = 0; node < 3; node++) {
        struct client *k = client_open(&c, node);
        expect_slot(k, "bull:mail:17", "bull:mail:");
        expect_slot(k, "bull:{mail}:17", "mail");
        expect_text(k, "CONFIG GET colocate", COLOCATION_DEFAULT);
        expect_text(k, "SYNOD STATUS", "\"colocate\":\"" COLOCATION_DEFAULT "\"");
        client_check(k, "MSET bull:q:a 1 bull:q:b 2 bull:q:c 3 bull:q:d 4", OK);
        client_check(
            k, "EVAL \"for i=1,20 do redis.call('set',KEYS[1]..i,i) end\" 1 bq:q:", "$-1\r\n");
        client_check(k, "EVAL \"for i=1,20 do redis.call('set',KEYS[1]..':'..i,i) end\" 1 dramatiq",
                     "$-1\r\n");
        expect_text(k, "INFO everything", "transactions_committed:0\r\n");
        client_check(k, "MSET other:q:a 1 other:q:b 2 other:q:c 3 other:q:d 4", OK);
        expect_text(k, "INFO everything", "transactions_committed:1\r\n");
    }
    cluster_deinit(&c);
}

/* Each step reads what another path has written, so a path that ignores the rules fails. */
TEST(transactions_blocking_commands_and_scans_find_colocated_keys)
{
    struct cluster c;
    char line[100];
    start_with(&c, 3, "none,q*:");
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    client_check(k, "MSET q1:a 1 q2:a 2 q3:a 3 q4:a 4 q5:a 5", OK);
    client_check(other, "GET q3:a\r\nRENAME q3:a q4:b\r\nGET q4:b", "$1\r\n3\r\n" OK "$1\r\n3\r\n");
    client_check(k, "EVAL \"return redis.call('incr','q1:a')+redis.call('incr','q5:a')\" 0",
                 ":8\r\n");
    for (int i = 0; i < 2; i++) {
        client_check(k, "IDEMPOTENT one INCR q2:a", ":3\r\n");
        client_check(k, "IDEMPOTENT two MSETNX q6:a 1 q7:a 1 q8:a 1", ":1\r\n");
    }
    client_check(k, "WATCH q1:a q2:a q4:a q5:a\r\nMULTI\r\nINCR q1:a", OK OK QUEUED);
    client_check(other, "INCR q4:a", ":5\r\n");
    client_check(k, "EXEC", "*-1\r\n");
    client_check(k, "BEGIN\r\nINCR q1:a\r\nINCR q4:a\r\nCOMMIT", OK ":3\r\n:6\r\n" OK);

    client_sendf(k, "BLPOP q1:list q2:list q4:list 0");
    cluster_run(&c, 200);
    client_check(other, "RPUSH q4:list 1 2", ":2\r\n");
    client_expect(k, "*2\r\n$7\r\nq4:list\r\n$1\r\n1\r\n");
    client_check(k, "SORT q4:list GET q*:a", "*1\r\n$1\r\n3\r\n");

    snprintf(line, sizeof line, "CLUSTER COUNTKEYSINSLOT %u", slot_of(BYTES("q4:")));
    client_check(k, line, ":3\r\n");
    expect_text(k, "JOB RUN COUNT MATCH q4:*", "count\r\n$1\r\n3\r\n");
    client_check(k, "EVAL \"redis.call('del','q4:b') return #redis.call('keys','q4:*')\" 0",
                 ":2\r\n");
    struct reply_start id = expect_text(k, "SNAPSHOT CREATE", "$16\r\n");
    snprintf(line, sizeof line, "SNAPSHOT SCAN %.16s %u-%u 0 MATCH q4:l* WITHVALUES", id.text + 5,
             slot_of(BYTES("q4:")), slot_of(BYTES("q4:")));
    expect_text(k, line, "q4:list");
    client_check(k, "MULTI\r\nFLUSHDB\r\nEXEC\r\nDBSIZE", OK QUEUED "*1\r\n" OK ":0\r\n");
    cluster_deinit(&c);
}

TEST(colocated_keys_expire_without_being_read)
{
    struct cluster c;
    start_with(&c, 1, NULL);
    struct client *k = client_open(&c, 0);
    client_check(k,
                 "SET bull:q:1 v PX 500\r\nHSET bull:r:1 f v\r\nHPEXPIRE bull:r:1 500 FIELDS 1 f",
                 OK ":1\r\n*1\r\n:1\r\n");
    cluster_run(&c, 6000);
    client_check(k, "DBSIZE", ":0\r\n");
    cluster_deinit(&c);
}

TEST(a_node_that_redirects_forwards_colocated_keys)
{
    struct cluster c;
    start_with(&c, 3, NULL);
    for (uint32_t i = 0; i < 3; i++) c.member[i].config.redirect = true, restart(&c, i);
    cluster_run(&c, 5000); /* the leaders are balanced, and all nodes learn them */
    uint32_t group = slot_of(BYTES("bull:q:")) * GROUPS / SLOT_COUNT;
    struct client *k = client_open(&c, cluster_other(&c, group));
    expect_text(k, "GET {bull:q:}1", "-MOVED");
    client_check(k, "SET bull:q:1 v", OK);
    client_check(k, "MULTI\r\nGET bull:q:1\r\nEXEC", OK QUEUED "*1\r\n$1\r\nv\r\n");
    cluster_deinit(&c);
}

TEST(a_joining_node_learns_the_rules_before_it_computes_a_slot_and_keeps_them)
{
    struct cluster c;
    start_with(&c, 1, "app:*:,-bull:*:");
    client_check(client_open(&c, 0), "SET app:x:1 v", OK);
    cluster_kill(&c, 0);
    cluster_join(&c, 1, 0);
    expect_text(client_open(&c, 1), "CLUSTER KEYSLOT app:x:1", "join");
    c.member[0].config.colocate = NULL;
    cluster_start(&c, 0);
    cluster_run(&c, 5000);
    client_check(client_open(&c, 1), "GET app:x:1", "$1\r\nv\r\n");

    cluster_kill(&c, 0), cluster_kill(&c, 1);
    cluster_start(&c, 1);
    struct client *k = client_open(&c, 1);
    expect_slot(k, "app:x:1", "app:x:");
    expect_slot(k, "bull:x:1", "bull:x:1");
    cluster_deinit(&c);
}

TEST(a_restart_or_a_join_with_other_rules_is_refused)
{
    struct cluster c;
    start_with(&c, 1, "app:*:");
    restart(&c, 0);
    cluster_kill(&c, 0);
    c.member[0].config.colocate = "other:";
    cluster_expect_refusal(&c, 0, "rules are: app:*:," COLOCATION_DEFAULT);
    c.member[0].config.colocate = NULL;
    cluster_start(&c, 0);

    cluster_join(&c, 1, 0);
    cluster_kill(&c, 1);
    c.member[1].config.colocate = "none";
    c.member[1].may_exit = true;
    cluster_start(&c, 1);
    cluster_run(&c, 5000);
    assert_non_null(strstr(c.member[1].fatal_message, "cannot change the rules"));
    c.member[1].config.colocate = "app:*:";
    cluster_start(&c, 1);
    cluster_run(&c, 3000);
    expect_slot(client_open(&c, 1), "app:x:1", "app:x:");
    cluster_deinit(&c);
}

TEST(an_initial_node_with_other_rules_is_rejected_until_its_option_is_corrected)
{
    struct cluster c;
    cluster_prepare(&c, 3, GROUPS, 0);
    c.member[0].config.colocate = c.member[1].config.colocate = "app:*:";
    cluster_start(&c, 0), cluster_start(&c, 1);
    cluster_run(&c, 2000);
    for (uint32_t i = 0; i < 3; i++) c.member[i].may_exit = true;
    cluster_start(&c, 2);
    cluster_run(&c, 3000);
    assert_null(c.member[2].node);
    assert_non_null(strstr(c.member[2].fatal_message, "created the cluster with other options"));
    c.member[2].config.colocate = "app:*:";
    for (uint32_t i = 0; i < 3; i++)
        if (!c.member[i].node) cluster_start(&c, i);
    cluster_settle(&c);
    client_check(client_open(&c, 2), "SET app:x:1 v", OK);
    client_check(client_open(&c, 0), "GET app:x:1", "$1\r\nv\r\n");
    cluster_deinit(&c);
}
