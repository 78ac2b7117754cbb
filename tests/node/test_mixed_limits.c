/* Nodes with different limits: a small node finishes whatever a large one has accepted. The keys
 * {a} and {b} are in different groups. */
#include "cluster.h"

#define OK            "+OK\r\n"
#define GROUPS        2
#define SMALL_SEGMENT (64u << 10)
#define VALUE_BYTES   50000

/* Node 0 has the default limits and leads all groups. The others are small. */
static struct client *begin(struct cluster *c)
{
    cluster_prepare(c, 3, GROUPS, 3);
    for (uint32_t i = 0; i < 3; i++) {
        c->member[i].config.wal_segment_bytes = i ? SMALL_SEGMENT : 4u << 20;
        c->member[i].config.wal_quota_bytes = 4 * c->member[i].config.wal_segment_bytes;
        c->member[i].config.budget_bytes = i ? 128u << 20 : 0;
        cluster_start(c, i);
    }
    cluster_settle(c);
    cluster_run(c, 3000);
    struct client *k = client_open(c, 0);
    client_check(k, "SYNOD SET moves-max 0", OK);
    return k;
}

static void lead(struct cluster *c, struct client *k, uint32_t group, uint32_t node)
{
    client_sendf(k, "SYNOD GROUP TRANSFER %u %u", group, node + 1);
    client_expect(k, OK);
    cluster_run(c, 1000);
    assert_int_equal(cluster_leader(c, group), node);
}

/* Sends an MSET of `count` large values for each hash tag in `tags`. */
static void send_mset(struct client *k, const char *tags, size_t count)
{
    struct buf request = {0};
    buf_printf(&request, "*%zu\r\n$4\r\nMSET\r\n", 1 + 2 * count * strlen(tags));
    for (const char *tag = tags; *tag; tag++)
        for (size_t i = 0; i < count; i++)
            buf_printf(&request, "$4\r\n{%c}%zu\r\n$%d\r\n%0*d\r\n", *tag, i, VALUE_BYTES,
                       VALUE_BYTES, 0);
    client_send(k, buf_bytes(&request));
    buf_deinit(&request);
}

static void expect_start(struct client *k, const char *text)
{
    struct buf storage = {0};
    struct bytes reply = client_reply(k, &storage);
    if (!bytes_starts_with(reply, text)) fail_msg("%.*s", (int)reply.size, reply.data);
    buf_deinit(&storage);
}

/* The small nodes receive PREPARE, but nothing that node 0 sends after its reply. The transaction
 * is larger than their WAL quota. */
static void commit_after_failover(bool with_feed)
{
    struct cluster c;
    struct client *k = begin(&c);
    if (with_feed) client_check(k, "FEED CREATE f MATCH * MAXVALUE 100000", OK);
    for (uint32_t g = 0; g < GROUPS; g++) lead(&c, k, g, 0);
    for (uint32_t i = 1; i < 3; i++) world_link(c.w, 0, i)->latency_ns = 20 * MILLISECOND;
    send_mset(k, "ab", 8);
    client_expect(k, OK);
    cluster_isolate(&c, 0, true);
    cluster_kill(&c, 0);
    cluster_run(&c, 8000);
    k = client_open(&c, 1);
    client_check(k, "STRLEN {a}7\r\nSTRLEN {b}7\r\nDBSIZE", ":50000\r\n:50000\r\n:16\r\n");
    if (with_feed) {
        client_check(k,
                     "EVAL \"local n = 0 for _, e in ipairs(redis.call('xrange', KEYS[1], '-', "
                     "'+')) do if e[2][2] == 'mset' then n = n + 1 end end return n\" 1 "
                     "__feed__:f",
                     ":16\r\n");
    }
    cluster_kill(&c, 1);
    cluster_start(&c, 1);
    cluster_settle(&c);
    client_check(client_open(&c, 1), "DBSIZE", ":16\r\n");
    cluster_deinit(&c);
}

TEST(a_small_leader_commits_what_a_large_one_has_prepared)
{
    commit_after_failover(false);
}

TEST(a_feed_reports_a_commit_that_exceeds_the_new_leaders_limit)
{
    commit_after_failover(true);
}

TEST(a_transaction_that_only_a_small_participant_rejects_releases_all_keys)
{
    struct cluster c;
    struct client *k = begin(&c);
    lead(&c, k, 0, 0), lead(&c, k, 1, 1);
    send_mset(k, "ab", 2);
    expect_start(k, "-ERR");
    client_check(k, "DBSIZE\r\nMSET {a}0 1 {b}0 1", ":0\r\n" OK);
    cluster_deinit(&c);
}

TEST(a_small_leader_scans_a_large_value_into_a_new_feed)
{
    struct cluster c;
    struct client *k = begin(&c);
    for (uint32_t g = 0; g < GROUPS; g++) lead(&c, k, g, 0);
    send_mset(k, "a", 1);
    client_expect(k, OK);
    for (uint32_t g = 0; g < GROUPS; g++) lead(&c, k, g, 1);
    client_check(k, "FEED CREATE f MATCH * MAXVALUE 100000 SNAPSHOT", OK);
    cluster_run(&c, 4000);
    client_check(k, "EVAL \"return redis.call('xrange', KEYS[1], '-', '+')[1][2][2]\" 1 __feed__:f",
                 "$8\r\nsnapshot\r\n");
    cluster_deinit(&c);
}

TEST(a_small_leader_flushes_a_group_whose_scripts_exceed_its_limit)
{
    struct cluster c;
    struct client *k = begin(&c);
    lead(&c, k, 0, 0);
    for (int i = 0; i < 4; i++) {
        struct buf line = {0};
        buf_printf(&line, "SCRIPT LOAD \"return '%020000d'\"\r\n", i);
        client_send(k, buf_bytes(&line));
        expect_start(k, "$40");
        buf_deinit(&line);
    }
    lead(&c, k, 0, 1);
    client_check(k, "SET {b} 1\r\nFLUSHALL\r\nDBSIZE", OK OK ":0\r\n");
    cluster_deinit(&c);
}

TEST(a_small_node_catches_up_with_entries_that_exceed_its_wal_quota)
{
    struct cluster c;
    struct client *k = begin(&c);
    for (uint32_t g = 0; g < GROUPS; g++) lead(&c, k, g, 0);
    cluster_kill(&c, 2);
    for (int i = 0; i < 3; i++) send_mset(k, "ab", 8), client_expect(k, OK);
    cluster_start(&c, 2);
    cluster_run(&c, 3000);
    cluster_kill(&c, 1);
    cluster_run(&c, 2000);
    client_check(k, "MSET {a} 1 {b} 1", OK); /* needs the vote of node 2 */
    cluster_deinit(&c);
}
