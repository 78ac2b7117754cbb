/* Database snapshots on a cluster of real nodes: their contents under concurrent and later writes,
 * and the cleanup after a coordinator or a leader crashes. */
#include "snapshot_reader.h"
#include "base/hash.h"

#include "base/prng.h"
#include "node/core/core.h"
#include "ring/ring.h"
#include "ring/slot.h"

/* ---- snapshot contents ---- */

/* Slots: b 3300, c 7365, d 11298, a 15495; h 11694. */
TEST(a_snapshot_is_unchanged_by_later_writes_on_every_replica)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 1);
    client_check(k, "MSET a 1 b 2 c 3 d 4", "+OK\r\n");
    client_check(k, "HSET h f v g w", ":2\r\n");
    client_unpack(k, "h");
    client_check(k, "PSETEX gone 10 x", "+OK\r\n");
    cluster_run(&c, 100);
    struct snapshot s = create(k);
    const char *then = "b:string:2 c:string:3 d:string:4 h:hash:4 a:string:1 ";
    for (uint32_t n = 0; n < 3; n++) expect_all(&c, &s, n, 1 + 7 * (int)n, then);
    client_check(k, "MSET a 9 e 5", "+OK\r\n");
    client_check(k, "DEL b h", ":2\r\n");
    client_check(k, "HSET h other 1", ":1\r\n");
    for (uint32_t n = 0; n < 3; n++) expect_all(&c, &s, n, 4, then);
    struct snapshot second = create(k);
    client_check(k, "FLUSHALL", "+OK\r\n");
    for (uint32_t n = 0; n < 3; n++) {
        expect_all(&c, &s, n, 40, then);
        expect_all(&c, &second, n, 4, "c:string:3 d:string:4 h:hash:2 e:string:5 a:string:9 ");
    }
    cluster_deinit(&c);
}

/* A leader must not evaluate expiry in a snapshot at the time of its next batch, which is later
 * than the snapshot's time. */
TEST(all_replicas_agree_on_the_expired_keys_of_a_snapshot)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, cluster_leader(&c, 0)), *busy = client_open(&c, 0);
    for (uint32_t a = 0; a < 3; a++)
        for (uint32_t b = 0; b < 3; b++) world_link(c.w, a, b)->latency_ns = 15 * MILLISECOND;
    for (int i = 0; i < 100; i++) client_sendf(k, "SET e%d %d PX %d", i, i, 20 + 10 * i);
    for (int i = 0; i < 100; i++) client_expect(k, "+OK\r\n");
    client_sendf(k, "SNAPSHOT CREATE");
    for (int i = 0; i < 100; i++) {
        client_sendf(busy, "INCR n");
        cluster_run(&c, 1);
    }
    struct snapshot s = {0};
    struct buf reply = {0}, all[3] = {0};
    (void)snprintf(s.id, sizeof s.id, "%.16s", (const char *)client_reply(k, &reply).data + 5);
    for (uint32_t n = 0; n < 3; n++) scan_all(&c, &s, n, 1, print_record, &all[n]);
    assert_true(all[0].size > 100);
    for (uint32_t n = 1; n < 3; n++)
        assert_true(bytes_equal(buf_bytes(&all[0]), buf_bytes(&all[n])));
    for (uint32_t n = 0; n < 3; n++) buf_deinit(&all[n]);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(snapshot_commands_apply_and_validate_their_options)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "MSET a 1 b 2", "+OK\r\n");
    client_check(k, "HSET bh f v", ":1\r\n");
    struct snapshot s = create(k);
    char line[100];
    struct {
        const char *words, *reply;
    } cases[] = {
        {"0-16383 0 MATCH b*", "*2\r\n$1\r\n0\r\n*2\r\n$2\r\nbh\r\n$1\r\nb\r\n"},
        {"0-16383 0 TYPE hash", "*2\r\n$1\r\n0\r\n*1\r\n$2\r\nbh\r\n"},
        {"0-16383 0 TYPE hash MATCH a WITHVALUES", "*2\r\n$1\r\n0\r\n*0\r\n"},
        {"0-16383 0 WITHVALUES MATCH bh",
         "*2\r\n$1\r\n0\r\n*3\r\n$2\r\nbh\r\n$4\r\nhash\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n"},
        {"0-16383 0 WITHDUMPS MATCH bh",
         "*2\r\n$1\r\n0\r\n*3\r\n$2\r\nbh\r\n:-1\r\n$6\r\n\4\1\1f\1v\r\n"},
        {"0-16383 0 WITHDUMPS WITHVALUES", "-ERR syntax error\r\n"},
        {"3300-3300 0", "*2\r\n$1\r\n0\r\n*1\r\n$1\r\nb\r\n"},
        {"0-16383 9007199254740991", "*2\r\n$1\r\n0\r\n*0\r\n"},
        {"0-16384 0", "-ERR invalid split; use a slot range in the form first-last, as SNAPSHOT "
                      "SPLITS returns it\r\n"},
        {"5 0", "-ERR invalid split; use a slot range in the form first-last, as SNAPSHOT SPLITS "
                "returns it\r\n"},
        {"0-16383 x", "-ERR invalid cursor\r\n"},
        {"0-16383 0 COUNT 0", "-ERR syntax error\r\n"},
        {"0-16383 0 WITH", "-ERR syntax error\r\n"},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        (void)snprintf(line, sizeof line, "SNAPSHOT SCAN %s %s", s.id, cases[i].words);
        client_check(k, line, cases[i].reply);
    }
    (void)snprintf(line, sizeof line, "SNAPSHOT PART %s 0-16383 bh 0", s.id);
    client_check(k, line, "*2\r\n:0\r\n$6\r\n\4\1\1f\1v\r\n");
    (void)snprintf(line, sizeof line, "SNAPSHOT PART %s 0-100 bh 0", s.id);
    client_check(
        k, line,
        "-ERR the key's slot is outside the given split; use the split whose scan returned "
        "the key\r\n");
    client_check(
        k, "SNAPSHOT SPLITS 0123456789abcdef 4",
        "-NOSNAPSHOT the snapshot does not exist, has expired or was dropped; create a new "
        "one with SNAPSHOT CREATE\r\n");
    client_check(k, "SNAPSHOT INFO x",
                 "-ERR invalid snapshot id; use the 16 hexadecimal digits that SNAPSHOT CREATE or "
                 "SNAPSHOT LIST returned\r\n");
    client_check(k, "SNAPSHOT CREATE TTL 0",
                 "-ERR the TTL of a snapshot must be 1 to 86400 seconds\r\n");
    client_check(k, "SNAPSHOT CREATE TTL", "-ERR syntax error\r\n");
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "SNAPSHOT LIST", "-ERR Command not allowed inside a transaction\r\n");
    client_check(k, "DISCARD", "+OK\r\n");
    cluster_deinit(&c);
}

/* ---- transactions ---- */

/* Returns how many transactions the snapshots caught in progress. `late` is the delay in ms between
 * sending the transfers and the first snapshot. */
static int64_t snapshot_during_transfers(uint64_t late)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *t[6];
    client_check(k, "MSET a 100 b 100 c 100 d 100", "+OK\r\n");
    for (int i = 0; i < 6; i++) t[i] = client_open(&c, (uint32_t)i % 3);
    for (uint32_t n = 0; n < 3; n++) world_disk(c.w, n)->write_ns = 4000000;
    int64_t pending = 0;
    for (int round = 0; round < 50; round++) {
        for (int i = 0; i < 6; i++)
            send_transfer(t[i], (i + round) % 4, (i + round + 1 + i % 3) % 4);
        cluster_run(&c, late + (uint64_t)round % 10 * 4);
        struct snapshot s = create(k);
        char line[64];
        (void)snprintf(line, sizeof line, "SNAPSHOT INFO %s", s.id);
        pending += field(k, line, "transactions");
        expect_sum(&c, &s, 400);
        (void)snprintf(line, sizeof line, "SNAPSHOT DROP %s", s.id);
        client_check(k, line, ":1\r\n");
        for (int i = 0; i < 6; i++)
            for (int n = 0; n < 4; n++) (void)client_reply(t[i], &reply);
    }
    buf_deinit(&reply);
    cluster_deinit(&c);
    return pending;
}

TEST(a_snapshot_includes_a_concurrent_transfer_completely_or_not_at_all, CI)
{
    int64_t pending = 0;
    for (uint64_t late = 0; late < 20 && pending <= 20; late++)
        pending += snapshot_during_transfers(late);
    assert_true(pending > 20); /* otherwise the test proved nothing */
}

/* ---- crashes ---- */

/* Checks that writes to keys of all groups complete within little more than the maximum duration of
 * a freeze. */
static void expect_writes_proceed(struct cluster *c, uint32_t node)
{
    struct client *k = client_open(c, node);
    uint64_t since = world_now(c->w);
    for (int i = 0; i < 4; i++) {
        client_sendf(k, "INCRBY %s 0", account[i]);
        client_expect(k, ":100\r\n");
    }
    if (world_now(c->w) - since > 600 * MILLISECOND)
        fail_msg("the writes were delayed for %llu ms",
                 (unsigned long long)((world_now(c->w) - since) / 1000000));
    client_close(k);
}

TEST(a_coordinator_crash_leaves_no_group_frozen)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "MSET a 100 b 100 c 100 d 100", "+OK\r\n");
    client_close(k);
    for (int steps = 0; steps < 40; steps += 2) {
        k = client_open(&c, 0);
        cluster_run(&c, 5);
        client_sendf(k, "SNAPSHOT CREATE TTL 5");
        for (int i = 0; i < steps; i++) world_run(c.w, world_now(c.w) + 100000, NULL);
        cluster_kill(&c, 0);
        client_close(k);
        cluster_settle(&c);
        expect_writes_proceed(&c, 1);
        k = client_open(&c, 2);
        struct snapshot s = create(k);
        expect_sum(&c, &s, 400);
        cluster_start(&c, 0);
        cluster_settle(&c);
        cluster_run(&c, 500);
    }
    k = client_open(&c, 1);
    cluster_run(&c, 12000); /* the pins of the crashed coordinators expire */
    int64_t kept = info(k, "snapshot_pins");
    struct buf reply = {0};
    client_sendf(k, "SNAPSHOT LIST");
    struct items i = {client_reply(k, &reply)};
    struct bytes item;
    int64_t there = 0;
    while (item_next(&i, &item)) there += bytes_equal(item, BYTES("id"));
    assert_true(there >= 20 && kept == there * 4);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* A snapshot is never reported as created unless all groups stayed frozen for it. */
TEST(a_leader_crash_aborts_the_attempt_and_the_snapshot_is_retried)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    int64_t aborted = 0;
    char why[200];
    client_check(k, "MSET a 100 b 100 c 100 d 100", "+OK\r\n");
    for (int steps = 0; steps < 40; steps += 2) {
        struct client *t = client_open(&c, 0);
        struct snapshot s;
        cluster_run(&c, 400); /* the cooldown after the last freeze ends */
        send_transfer(t, 0, 1);
        client_sendf(k, "SNAPSHOT CREATE");
        for (int i = 0; i < steps; i++) world_run(c.w, world_now(c.w) + 100000, NULL);
        cluster_kill(&c, 1 + (uint32_t)steps / 2 % 2);
        if (create_as(k, "PING", &s, why)) expect_sum(&c, &s, 400);
        if (strncmp(why, "-TRYAGAIN", 9) != 0 && why[0] != '$') fail_msg("%s", why);
        client_close(t);
        cluster_start(&c, 1 + (uint32_t)steps / 2 % 2);
        cluster_settle(&c);
        client_expect(k, "+PONG\r\n");
    }
    aborted = info(k, "snapshots_aborted");
    assert_true(aborted > 5);
    assert_true(info(k, "snapshots_created") > 10);
    cluster_deinit(&c);
}

TEST(the_attempts_and_the_recording_of_a_snapshot_share_one_deadline)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    uint32_t node = cluster_other(&c, 0);
    struct client *k = client_open(&c, node);
    cluster_isolate(&c, node, true);
    client_sendf(k, "SNAPSHOT CREATE");
    uint64_t due = world_now(c.w) + 11000 * MILLISECOND;
    cluster_run(&c, 4000);
    cluster_isolate(&c, node, false);
    while (!c.member[node].node->stats.db_snapshots_created) {
        assert_true(world_now(c.w) < due);
        world_run(c.w, world_now(c.w) + 10000, NULL);
    }
    cluster_isolate(&c, node, true);
    world_run(c.w, due, NULL);
    assert_true(bytes_starts_with(buf_bytes(&k->got), "-UNKNOWN"));
    cluster_deinit(&c);
}

TEST(a_snapshot_is_created_while_one_node_is_down)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "MSET a 100 b 100 c 100 d 100", "+OK\r\n");
    cluster_kill(&c, 2);
    cluster_settle(&c);
    struct snapshot s = create(k);
    expect_sum(&c, &s, 400);
    cluster_deinit(&c);
}

TEST(a_leader_that_has_stepped_down_reports_that_its_group_has_no_leader)
{
    struct cluster c;
    struct snapshot s;
    char why[200];
    cluster_init(&c, 3, 1, 3);
    uint32_t leader = cluster_leader(&c, 0);
    struct client *k = client_open(&c, leader);
    cluster_kill(&c, (leader + 1) % 3);
    cluster_kill(&c, (leader + 2) % 3);
    cluster_run(&c, 3000);
    assert_false(create_as(k, "SNAPSHOT CREATE", &s, why));
    assert_non_null(strstr(why, "group 0 has no leader"));
    cluster_deinit(&c);
}

/* The coordinator is paused during an attempt. The freezes on other nodes expire by themselves, and
 * the coordinator must not accept that attempt as a snapshot. */
TEST(a_freeze_expires_while_its_coordinator_is_paused)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    cluster_disable_probation(&c);
    struct client *k = client_open(&c, 0), *w = client_open(&c, 1);
    uint64_t longest = 0;
    client_check(k, "MSET a 100 b 100 c 100 d 100", "+OK\r\n");
    for (int steps = 0; steps < 15; steps++) {
        struct snapshot s;
        char why[200];
        cluster_run(&c, 2000);
        client_sendf(k, "SNAPSHOT CREATE");
        for (int i = 0; i < steps; i++) world_run(c.w, world_now(c.w) + 100000, NULL);
        world_pause(c.w, 0, 700 * MILLISECOND);
        for (int i = 0; i < 4; i++) {
            uint32_t group = (uint32_t)slot_of(bytes_str(account[i])) * 4 / SLOT_COUNT;
            if (cluster_leader(&c, group) == 0) continue;
            uint64_t since = world_now(c.w);
            client_sendf(w, "INCRBY %s 0", account[i]);
            client_expect(w, ":100\r\n");
            if (longest < world_now(c.w) - since) longest = world_now(c.w) - since;
        }
        if (create_as(k, "PING", &s, why)) expect_sum(&c, &s, 400);
        client_expect(k, "+PONG\r\n");
    }
    assert_true(longest > 200 * MILLISECOND && longest < 300 * MILLISECOND);
    cluster_deinit(&c);
}

TEST(concurrent_snapshots_are_created_one_after_the_other)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k[3];
    struct snapshot s;
    char why[200];
    for (uint32_t n = 0; n < 3; n++) k[n] = client_open(&c, n);
    client_check(k[0], "MSET a 100 b 100 c 100 d 100", "+OK\r\n");
    for (int round = 0; round < 5; round++) {
        for (int n = 0; n < 3; n++) client_sendf(k[n], "SNAPSHOT CREATE TTL 3");
        for (int n = 0; n < 3; n++) {
            if (!create_as(k[n], "PING", &s, why)) fail_msg("%s", why);
            expect_sum(&c, &s, 400);
            client_expect(k[n], "+PONG\r\n");
        }
    }
    int64_t aborted = 0;
    for (int n = 0; n < 3; n++) aborted += info(k[n], "snapshots_aborted");
    assert_true(aborted > 5);
    cluster_deinit(&c);
}

/* ---- causality: a snapshot contains a write only with the writes that preceded it ---- */

struct pair {
    int64_t x, y;
};

static void find_pair(void *ctx, struct bytes key, struct bytes type, struct bytes value)
{
    struct pair *p = ctx;
    (void)type;
    if (bytes_equal(key, BYTES("x"))) (void)bytes_to_i64(value, &p->x);
    if (bytes_equal(key, BYTES("y"))) (void)bytes_to_i64(value, &p->y);
}

/* Waits up to `ms` for a reply. Returns true if it is a number. */
static bool await_number(struct client *k, uint64_t ms, int64_t *number)
{
    for (uint64_t i = 0; i < ms && !k->got.size; i++)
        world_run(k->cluster->w, world_now(k->cluster->w) + MILLISECOND, NULL);
    if (!k->got.size) return false;
    struct buf reply = {0};
    struct items i = {client_reply(k, &reply)};
    struct bytes item;
    bool good = item_next(&i, &item) && bytes_to_i64(item, number);
    buf_deinit(&reply);
    return good;
}

/* Key x (slot 16287) is in the last group, and y (slot 12222) in the group before it. Node 1
 * coordinates a snapshot. Shortly after the start, its link to the leader of y is blocked for
 * `late` ms. Meanwhile x is incremented. As soon as the writer, or the command `read` if given,
 * observes the new value, that value is written to y. */
static void write_and_follow(struct cluster *c, int steps, uint64_t late, const char *read,
                             uint32_t reader)
{
    struct client *k = client_open(c, 0), *wx, *rx, *wy;
    uint32_t leads_x = cluster_leader(c, 5), leads_y = cluster_leader(c, 4);
    struct snapshot s;
    char why[200];
    int64_t number = 0, was = 0;
    assert_true(leads_x != 0 && leads_y != 0 && leads_x != leads_y);
    wx = client_open(c, leads_x), wy = client_open(c, leads_y);
    rx = client_open(c, reader == UINT32_MAX ? leads_x : reader);
    cluster_run(c, 1200); /* all clients connect, and the freeze cooldown ends */
    client_check(rx, "READONLY MAXLAG 5000", "+OK\r\n");
    client_sendf(rx, "GET x");
    (void)await_number(rx, 1000, &was);
    client_sendf(k, "SNAPSHOT CREATE TTL 5");
    for (int i = 0; i < steps; i++) world_run(c->w, world_now(c->w) + 50000, NULL);
    world_block(c->w, 0, leads_y, true);
    uint64_t until = world_now(c->w) + late * MILLISECOND;
    client_sendf(wx, "INCR x");
    bool observed = false;
    while (!observed && world_now(c->w) + 2 * MILLISECOND < until) {
        world_run(c->w, world_now(c->w) + MILLISECOND, NULL);
        if (read) client_sendf(rx, "%s", read);
        observed =
            read ? await_number(rx, 2, &number) && number > was : await_number(wx, 2, &number);
    }
    if (observed) client_sendf(wy, "SET y %d", (int)number);
    if (world_now(c->w) + 5 * MILLISECOND < until) cluster_run(c, 3);
    world_block(c->w, 0, leads_y, false);
    if (create_as(k, "PING", &s, why)) {
        struct pair p = {0};
        scan_all(c, &s, 0, 4, find_pair, &p);
        if (p.y > p.x)
            fail_msg("steps %d: the snapshot has y = %d, but x = %d", steps, (int)p.y, (int)p.x);
    } else if (strncmp(why, "-TRYAGAIN", 9) != 0) {
        fail_msg("%s", why);
    }
    cluster_run(c, 300);
    client_close(k), client_close(wx), client_close(rx), client_close(wy);
}

static void follow(uint64_t late, const char *read, uint32_t reader, int from, int to)
{
    struct cluster c;
    cluster_init(&c, 3, 6, 3);
    cluster_run(&c, 3000);
    for (int steps = from; steps < to; steps += 2) write_and_follow(&c, steps, late, read, reader);
    cluster_deinit(&c);
}

TEST(a_snapshot_with_y_also_has_the_x_that_was_acknowledged_before_it)
{
    follow(60, NULL, UINT32_MAX, 2, 26);
}

TEST(a_snapshot_with_y_also_has_the_x_that_was_read_before_it)
{
    follow(60, "GET x", UINT32_MAX, 2, 26);
}

TEST(a_snapshot_with_y_also_has_the_x_that_a_readonly_client_read_before_it)
{
    follow(60, "GET x", 0, 2, 26);
}

TEST(a_leader_whose_freeze_expired_does_not_confirm_it)
{
    follow(270, NULL, UINT32_MAX, 4, 20);
}

/* ---- splits and merges ---- */

static void count_key(void *ctx, struct bytes key, struct bytes type, struct bytes value)
{
    (void)key, (void)type, (void)value;
    ++*(int *)ctx;
}

static void snapshots_during(struct cluster *c, const char *change, int groups)
{
    struct client *k = client_open(c, 0), *oper = client_open(c, 1);
    struct buf reply = {0};
    char why[200], line[64];
    struct snapshot s;
    int created = 0;
    client_sendf(oper, "%s", change);
    for (int i = 0; i < 12; i++) {
        cluster_run(c, 60);
        if (!create_as(k, "SNAPSHOT CREATE", &s, why)) {
            assert_true(strncmp(why, "-TRYAGAIN", 9) == 0);
            continue;
        }
        int keys = 0;
        /* checks that each slot occurs once */
        scan_all(c, &s, (uint32_t)i % 3, 16, count_key, &keys);
        assert_int_equal(keys, 300);
        (void)snprintf(line, sizeof line, "SNAPSHOT DROP %s", s.id);
        created++;
        if (i < 11) client_check(k, line, ":1\r\n");
    }
    assert_true(created > 6);
    struct bytes r = client_reply(oper, &reply);
    if (r.data[0] != ':') fail_msg("%s: %.*s", change, (int)r.size, (const char *)r.data);
    (void)snprintf(line, sizeof line, "SNAPSHOT INFO %s", s.id);
    assert_int_equal(field(k, line, "groups"), groups);
    client_close(k), client_close(oper);
    buf_deinit(&reply);
}

TEST(a_snapshot_covers_each_slot_exactly_once_during_splits_and_merges, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    cluster_run(&c, 2000);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 300; i++) {
        client_sendf(k, "SET key%d %0100d", i, i);
        client_expect(k, "+OK\r\n");
    }
    struct snapshot old = create(k);
    snapshots_during(&c, "SYNOD GROUP SPLIT 0", 3);
    snapshots_during(&c, "SYNOD GROUP SPLIT 1", 4);
    snapshots_during(&c, "SYNOD GROUP MERGE 1", 3);
    int keys = 0;
    scan_all(&c, &old, 1, 4, count_key, &keys);
    assert_int_equal(keys, 300);
    cluster_deinit(&c);
}

/* ---- snapshot lifetime ---- */

TEST(a_snapshot_is_released_when_it_expires_or_is_dropped)
{
    struct cluster c;
    struct snapshot s, t;
    char why[200], line[64];
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 2);
    client_check(k, "MSET a 100 b 100 c 100 d 100", "+OK\r\n");
    assert_true(create_as(k, "SNAPSHOT CREATE TTL 2", &s, why));
    cluster_run(&c, 300);
    t = create(k);
    assert_int_equal(info(other, "snapshot_pins"), 8);
    cluster_run(&c, 8000);
    assert_int_equal(info(other, "snapshot_pins"), 4);
    (void)snprintf(line, sizeof line, "SNAPSHOT INFO %s", s.id);
    client_check(
        k, line,
        "-NOSNAPSHOT the snapshot does not exist, has expired or was dropped; create a new "
        "one with SNAPSHOT CREATE\r\n");
    expect_sum(&c, &t, 400);
    (void)snprintf(line, sizeof line, "SNAPSHOT DROP %s", t.id);
    client_check(other, line, ":1\r\n");
    client_check(other, line, ":0\r\n");
    cluster_run(&c, 100);
    for (uint32_t n = 0; n < 3; n++) {
        struct client *at = client_open(&c, n);
        assert_int_equal(info(at, "snapshot_pins"), 0);
    }
    cluster_deinit(&c);
}

/* A restart loses the node's pinned state if its storage engine has already flushed later writes.
 * The node then returns an error. */
TEST(a_restarted_node_reports_that_it_has_lost_a_snapshot)
{
    struct cluster c;
    struct buf reply = {0};
    char line[100];
    cluster_init_small(&c, 3, 1, 3);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 4; i++) {
        client_sendf(k, "SET %s 100", account[i]);
        client_expect(k, "+OK\r\n");
    }
    struct snapshot s = create(k);
    for (int i = 0; i < 400; i++) { /* more than the memtable and the WAL can hold */
        client_sendf(k, "SET more %0900d", i);
        client_expect(k, "+OK\r\n");
    }
    client_check(k, "DEL more", ":1\r\n");
    cluster_run(&c, 2000);
    cluster_kill(&c, 2);
    cluster_start(&c, 2);
    cluster_settle(&c);
    k = client_open(&c, 2);
    (void)snprintf(line, sizeof line, "SNAPSHOT SCAN %s 0-16383 0", s.id);
    client_sendf(k, "%s", line);
    assert_memory_equal(client_reply(k, &reply).data, "-NOSNAPSHOT this node", 21);
    expect_sum(&c, &s, 400);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* Otherwise each retry of a client that timed out would leave a snapshot
 * behind for an hour. */
TEST(no_snapshot_is_created_for_a_client_that_has_disconnected)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 1000);
    cluster_kill(&c, 1), cluster_kill(&c, 2);
    cluster_run(&c, 2000);
    struct client *k = client_open(&c, 0);
    client_sendf(k, "SNAPSHOT CREATE");
    cluster_run(&c, 100);
    client_close(k);
    cluster_run(&c, 2000);
    cluster_start(&c, 1), cluster_start(&c, 2);
    cluster_run(&c, 8000);
    client_check(client_open(&c, 0), "SNAPSHOT LIST", "*0\r\n");
    cluster_deinit(&c);
}

static bool sees_c(struct cluster *c, struct client *k, int how)
{
    struct buf got = {0};
    if (how == 2) {
        struct snapshot s = create(k);
        scan_all(c, &s, 0, 1, print_record, &got);
    } else {
        client_sendf(k, how ? "KEYS c" : "GET c");
        (void)client_reply(k, &got);
    }
    bool sees = memchr(got.data, 'c', got.size);
    buf_deinit(&got);
    return sees;
}

/* G8. T reads b and writes c. An older transaction takes T's lock on b and writes b. If T commits,
 *     it is ordered first, so every read after the write of b must find c. */
TEST(no_read_bypasses_a_transaction_that_has_validated_its_read_only_groups)
{
    struct cluster c;
    struct buf reply = {0};
    uint32_t commits = 0;
    cluster_init(&c, 3, 4, 3);
    cluster_run(&c, 10000);
    uint32_t of_b = cluster_leader(&c, 0), of_c = cluster_leader(&c, 1), third = 3 - of_b - of_c;
    assert_int_not_equal(of_b, of_c);
    world_link(c.w, third, of_c)->latency_ns = 80 * MILLISECOND;
    struct client *t = client_open(&c, third), *older = client_open(&c, of_b);
    for (int i = 0; i < 3 * 10; i++) {
        client_sendf(older, "DEL b c");
        (void)client_reply(older, &reply);
        client_check(older, "BEGIN", "+OK\r\n");
        cluster_run(&c, 100);
        client_check(t, "BEGIN", "+OK\r\n");
        client_check(t, "GET b", "$-1\r\n");
        client_check(t, "SET c c", "+OK\r\n");
        client_sendf(t, "COMMIT");
        cluster_run(&c, (uint64_t)(i / 3) * 18);
        client_check(older, "SET b 1", "+OK\r\n");
        client_check(older, "COMMIT", "+OK\r\n");
        bool sees = sees_c(&c, older, i % 3);
        assert_int_equal(client_reply(t, &reply).data[0] == '+', sees);
        commits += sees;
    }
    assert_in_range(commits, 5, 25);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* Between distant regions, one snapshot after another could otherwise abort each retry. */
TEST(a_snapshot_waits_for_a_transaction_that_is_older_than_the_previous_one)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    cluster_run(&c, 10000);
    uint32_t of_b = cluster_leader(&c, 0), of_c = cluster_leader(&c, 1), third = 3 - of_b - of_c;
    world_link(c.w, third, of_c)->latency_ns = 80 * MILLISECOND;
    struct client *t = client_open(&c, third), *k = client_open(&c, of_b);
    for (uint64_t delay_ms = 0; delay_ms < 180; delay_ms += 18) {
        client_check(t, "BEGIN", "+OK\r\n");
        client_check(t, "GET b", "$-1\r\n");
        client_check(t, "SET c c", "+OK\r\n");
        (void)create(k);
        cluster_run(&c, 1000);
        client_sendf(t, "COMMIT");
        cluster_run(&c, delay_ms);
        (void)create(k);
        client_expect(t, "+OK\r\n");
    }
    cluster_deinit(&c);
}

/* When a client catches up with its output, the node looks for a transaction to wake. */
static void dump_for_slow_reader(bool stops)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    struct buf value = {0};
    for (uint64_t i = 0; i < 50000; i++) buf_u64(&value, hash_mix(i)); /* incompressible */
    for (int i = 0; i < 16; i++) {
        client_sendf(k, "*3\r\n$3\r\nSET\r\n$1\r\n%c\r\n$%zu", 'a' + i, value.size);
        client_send(k, buf_bytes(&value));
        client_send(k, BYTES("\r\n"));
        client_expect(k, "+OK\r\n");
    }
    buf_deinit(&value);
    client_check(k, "REPLCONF capa eof rdb-only 1", "+OK\r\n");
    client_pause_reads(k, true);
    client_sendf(k, "SYNC");
    cluster_run(&c, 2000);
    for (bool done = !stops; !done; cluster_run(&c, 10)) {
        world_enter(c.w, 0);
        done = node_stop(c.member[0].node);
        world_leave(c.w, 0);
    }
    if (stops) cluster_kill(&c, 0);
    client_pause_reads(k, false);
    for (int i = 0; i < 1000 && k->conn; i++) cluster_run(&c, 10);
    assert_null(k->conn);
    bool is_whole = !memcmp(k->got.data + strlen("$EOF:"), k->got.data + k->got.size - 40, 40);
    assert_int_equal(is_whole, !stops);
    cluster_deinit(&c);
}

/* A node that stops looks for the transactions of its clients. */
TEST(a_dump_for_a_slow_reader_is_not_taken_for_a_transaction, CI)
{
    dump_for_slow_reader(false);
    dump_for_slow_reader(true);
}

TEST(a_dump_ends_with_its_clients_input)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "REPLCONF capa eof rdb-only 1", "+OK\r\n");
    client_sendf(k, "SYNC");
    client_half_close(k);
    client_expect(k, "-ERR the client has closed its connection\r\n");
    cluster_run(&c, 1000);
    client_check(client_open(&c, 0), "SNAPSHOT LIST", "*0\r\n");
    cluster_deinit(&c);
}

/* ---- expiry ---- */

TEST(a_snapshot_aborts_a_transaction_that_would_revive_data_that_it_omits)
{
    static const struct {
        const char *setup, *extend, *reply, *snapshot;
    } cases[] = {{"SET a x PX 500", "PERSIST a", ":1\r\n", ""},
                 {"SELECT 1\r\nSET a x PX 500",
                  "EVAL \"redis.call('SELECT', 1) return redis.call('PERSIST', 'a')\" 0", ":1\r\n",
                  ""},
                 {"HSET a f x g x\r\nHPEXPIRE a 500 FIELDS 1 f", "HPERSIST a FIELDS 1 f",
                  "*1\r\n:1\r\n", "a:hash:2 "},
                 {"DEL a\r\nHSET a f x\r\nHPEXPIRE a 500 FIELDS 1 f", "HPERSIST a FIELDS 1 f",
                  "*1\r\n:1\r\n", ""}};
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct client *k = client_open(&c, 0), *setup = client_open(&c, 1);
        client_sendf(setup, "%s", cases[i].setup);
        cluster_run(&c, 100);
        client_check(k, "BEGIN", "+OK\r\n");
        client_check(k, cases[i].extend, cases[i].reply);
        cluster_run(&c, 600);
        struct snapshot s = create(client_open(&c, 2));
        expect_all(&c, &s, 0, 1, cases[i].snapshot);
        client_check(k, "COMMIT", "-TXNABORT ");
    }
    cluster_deinit(&c);
}

TEST(a_snapshot_spares_a_transaction_whose_data_has_not_expired)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "SET a x EX 60\r\nHSET b f x", "+OK\r\n:1\r\n");
    client_check(k, "HEXPIRE b 60 FIELDS 1 f", "*1\r\n:1\r\n");
    client_check(k, "BEGIN\r\nPERSIST a\r\nHLEN b", "+OK\r\n:1\r\n:1\r\n");
    cluster_run(&c, 100);
    (void)create(client_open(&c, 1));
    client_check(k, "COMMIT", "+OK\r\n");
    cluster_deinit(&c);
}

/* Slow links let the snapshot meet the commit at each of its steps. */
TEST(a_snapshot_during_a_commit_has_the_key_unless_the_commit_fails)
{
    struct cluster c;
    struct buf reply = {0};
    int committed = 0;
    cluster_init(&c, 3, 4, 3);
    for (uint32_t a = 0; a < 3; a++)
        for (uint32_t b = 0; b < 3; b++) world_link(c.w, a, b)->latency_ns = 5 * MILLISECOND;
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    for (uint64_t delay_ms = 0; delay_ms < 24; delay_ms += 2) {
        struct snapshot s = {0};
        struct buf got = {0};
        client_check(k, "SET a x PX 500\r\nBEGIN\r\nPERSIST a\r\nSET b x",
                     "+OK\r\n+OK\r\n:1\r\n+OK\r\n");
        cluster_run(&c, 1200);
        client_sendf(other, "SNAPSHOT CREATE");
        cluster_run(&c, delay_ms);
        client_sendf(k, "COMMIT");
        bool commits = client_reply(k, &reply).data[0] == '+';
        (void)snprintf(s.id, sizeof s.id, "%.16s", client_reply(other, &reply).data + 5);
        scan_all(&c, &s, 0, 1, print_record, &got);
        assert_int_equal(got.size && memmem(got.data, got.size, "a:", 2), commits);
        committed += commits;
        client_sendf(other, "SNAPSHOT DROP %s", s.id);
        (void)client_reply(other, &reply);
        buf_deinit(&got);
    }
    assert_in_range(committed, 1, 11);
    buf_deinit(&reply);
    cluster_deinit(&c);
}
