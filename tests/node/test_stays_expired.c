/* G9: data that a reply has left out as expired, without deleting it, is not seen again by a slower
 * clock. With four groups, the hash tags b and a are in the groups 0 and 3. */
#include "cluster.h"

#define OK  "+OK\r\n"
#define NIL "$-1\r\n"

/* The scans that can leave out the key {b}k, and their replies if they do. */
static const char *const scans[][2] = {
    {"KEYS {b}*", "*0\r\n"},
    {"SCAN 0 COUNT 1000 MATCH {b}*", "*2\r\n$1\r\n0\r\n*0\r\n"},
    {"RANDOMKEY", NIL},
};
#define SCANS (sizeof scans / sizeof *scans)

static struct client *start(struct cluster *c, uint32_t groups, uint32_t replicas, bool offloads)
{
    cluster_prepare(c, 4, groups, replicas);
    for (uint32_t i = 0; i < 4; i++) {
        c->member[i].config.inline_read_ns = offloads;
        cluster_start(c, i);
    }
    cluster_settle(c);
    return client_open(c, 0);
}

/* The leader's sweep of expired keys is not due yet, because its timer follows the real time. */
TEST(a_key_that_a_scan_has_left_out_does_not_return_under_the_next_leader)
{
    for (size_t i = 0; i < 2 * SCANS; i++) {
        struct cluster c;
        (void)start(&c, 1, 3, i >= SCANS);
        uint32_t leader = cluster_leader(&c, 0);
        struct client *k = client_open(&c, leader), *other = client_open(&c, cluster_other(&c, 0));
        client_check(k, "SET {b}k 1 PX 20000", OK);
        cluster_run(&c, 1000);
        cluster_advance_group_time(&c, 0, 20000);
        client_check(k, scans[i % SCANS][0], scans[i % SCANS][1]);
        cluster_kill(&c, leader);
        cluster_settle(&c);
        client_check(other, "GET {b}k", NIL);
        cluster_deinit(&c);
    }
}

/* The commit sends RELEASE, APPLY or PREPARE to group 0, depending on the groups that it writes. */
TEST(a_key_that_a_transaction_has_left_out_does_not_return_in_a_slower_group)
{
    static const char *const beside[][2] = {
        {"EXISTS {a}x", ":0\r\n"}, {"SET {b}x 1", OK}, {"MSET {a}x 1 {b}x 1", OK}};
    for (size_t i = 0; i < 3 * SCANS; i++) {
        struct cluster c;
        struct client *k = start(&c, 4, 1, false);
        client_check(k, "SET {b}k 1 PX 20000", OK);
        cluster_advance_group_time(&c, 3, 21000);
        /* RANDOMKEY may find {b}k without visiting group 3, whose time makes the key expire. */
        bool is_random = strcmp(scans[i % SCANS][0], "RANDOMKEY") == 0;
        client_sendf(k, "MULTI\r\n%s%s\r\n%s\r\nEXEC", is_random ? "EXISTS {a}y\r\n" : "",
                     scans[i % SCANS][0], beside[i / SCANS][0]);
        client_expect(k, is_random ? OK QUEUED QUEUED QUEUED "*3\r\n:0\r\n"
                                   : OK QUEUED QUEUED "*2\r\n");
        client_expect(k, scans[i % SCANS][1]);
        client_expect(k, beside[i / SCANS][1]);
        client_check(k, "GET {b}k", NIL);
        cluster_deinit(&c);
    }
}

TEST(a_key_that_a_failed_script_has_left_out_does_not_return)
{
    struct cluster c;
    struct buf reply = {0};
    struct client *k = start(&c, 4, 1, false);
    client_check(k, "SET {b}k 1 PX 20000", OK);
    cluster_advance_group_time(&c, 3, 21000);
    client_sendf(k, "EVAL \"error('keys: ' .. #redis.call('keys', '*'))\" 0");
    struct bytes error = client_reply(k, &reply);
    assert_non_null(memmem(error.data, error.size, "keys: 0", 7));
    client_check(k, "GET {b}k", NIL);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* One command deletes at most 64 expired fields. */
TEST(hash_fields_that_a_transaction_has_left_out_do_not_return)
{
    struct cluster c;
    struct client *k = start(&c, 4, 1, false);
    client_check(k, "HSET {b}h stays 1", ":1\r\n");
    for (int i = 0; i < 300; i++) client_sendf(k, "HSETEX {b}h PX 20000 FIELDS 1 f%d 1", i);
    for (int i = 0; i < 300; i++) client_expect(k, ":1\r\n");
    cluster_advance_group_time(&c, 3, 21000);
    client_check(k, "MULTI\r\nGET {a}x\r\nHLEN {b}h\r\nEXEC",
                 OK QUEUED QUEUED "*2\r\n" NIL ":1\r\n");
    client_check(k, "HLEN {b}h", ":1\r\n");
    cluster_deinit(&c);
}

TEST(begin_cannot_revive_a_key_that_a_transaction_has_left_out)
{
    struct cluster c;
    struct client *k = start(&c, 4, 3, false), *reviver = client_open(&c, 1);
    client_check(k, "SET {b}k 1 PX 200", OK);
    client_check(reviver, "BEGIN\r\nGET {b}k", OK "$1\r\n1\r\n");
    cluster_run(&c, 300);
    client_check(k, "MULTI\r\nKEYS *\r\nEXEC", OK QUEUED "*1\r\n*0\r\n");
    client_check(reviver, "PERSIST {b}k\r\nCOMMIT", "-TXNABORT ");
    client_check(k, "GET {b}k", NIL);
    cluster_deinit(&c);
}

/* The transaction locks {b}other at once, and {b}k only after its expiry. The leader's sweep is not
 * due yet, because its timer follows the real time. */
TEST(a_lock_that_follows_the_expiry_of_a_key_does_not_make_it_visible_again)
{
    struct cluster c;
    (void)start(&c, 4, 1, false);
    uint32_t leader = cluster_leader(&c, 0), distant = cluster_leader(&c, 3);
    struct client *k = client_open(&c, leader), *owner = client_open(&c, distant);
    client_check(k, "SET {b}k 1 PX 20000", OK);
    client_check(owner, "BEGIN\r\nGET {b}other", OK NIL);
    cluster_advance_group_time(&c, 0, 20001);
    client_check(k, scans[1][0], scans[1][1]);
    world_link(c.w, leader, distant)->latency_ns = 80 * 1000000;
    client_sendf(owner, "GET {b}k");
    cluster_run(&c, 20);
    client_check(k, scans[1][0], scans[1][1]);
    cluster_deinit(&c);
}
