/* The first setting of a single node's clock ends no relative lifetime, and absolute expiry times
 * follow the new time (node/replica/clock_step.h). */
#include "cluster.h"

#include "base/mem.h"
#include "node/core/core.h"

#include <stdlib.h>

#define OK         "+OK\r\n"
#define HOUR_MS    3600000ll
#define TO_1970_MS (30000 - WORLD_EPOCH_MS)
/* A step of a clock that was not unset is accepted after this time. */
#define ACCEPTED_MS (CLOCK_JUMP_CONFIRM_MS + 1000)

static long long true_ms(const struct cluster *c)
{
    return WORLD_EPOCH_MS + (long long)(world_now(c->w) / MILLISECOND);
}

static struct client *boot(struct cluster *c, int64_t jump_ms)
{
    if (c->member[0].node) cluster_kill(c, 0);
    world_wall_jump(c->w, 0, jump_ms);
    world_wall_set_synchronized(c->w, 0, false);
    cluster_start(c, 0);
    cluster_settle(c);
    return client_open(c, 0);
}

static void set_clock(struct cluster *c, int64_t jump_ms)
{
    world_wall_jump(c->w, 0, jump_ms);
    world_wall_set_synchronized(c->w, 0, true);
}

static long long number(struct client *k, const char *command)
{
    SCOPED_BUF storage = {};
    client_sendf(k, "%s", command);
    SCOPED_BUF text = buf_copy(client_reply(k, &storage));
    buf_u8(&text, 0);
    const char *at = strchr((const char *)text.data, ':');
    assert_non_null(at);
    return strtoll(at + 1, nullptr, 10);
}

/* Starts a lifetime of 200 s in each way, and returns the true time of their end. */
static long long begin_lifetimes(struct client *k)
{
    long long end_ms = true_ms(k->cluster) + 200000;
    client_check(k, "SET a 1 EX 200", OK);
    client_check(k, "RPUSH b 1\r\nPEXPIRE b 200000", ":1\r\n:1\r\n");
    client_check(k, "HSETEX c EX 200 FIELDS 1 f 1\r\nHSET c kept 1", ":1\r\n:1\r\n");
    client_check(k, "MSETEX 2 d 1 e 1 EX 200", ":1\r\n");
    client_check(k, "EVAL redis.call([[restore]],KEYS[2],2e5,redis.call([[dump]],KEYS[1])) 2 a f",
                 "$-1\r\n");
    client_check(k, "SELECT 3\r\nSET g 1 EX 200\r\nSELECT 0", OK OK OK);
    client_check(k, "IDEMPOTENT once PX 200000 INCR n", ":1\r\n");
    return end_ms;
}

static void expect_lifetimes_until(struct client *k, long long end_ms)
{
    struct cluster *c = k->cluster;
    cluster_run(c, (uint64_t)(end_ms - 50 - true_ms(c)));
    for (int is_live = 1; is_live >= 0; is_live--) {
        assert_int_equal(number(k, "EXISTS a b d e f"), 5 * is_live);
        assert_int_equal(number(k, "HLEN c"), 1 + is_live);
        client_check(k, "SELECT 3", OK);
        assert_int_equal(number(k, "EXISTS g"), is_live);
        client_check(k, "SELECT 0", OK);
        assert_int_equal(number(k, "IDEMPOTENT once PX 200000 INCR n"), 2 - is_live);
        cluster_run(c, 500);
    }
}

TEST(lifetimes_from_the_first_boot_in_1970_last_their_time)
{
    struct cluster c;
    cluster_prepare(&c, 1, 4, 1);
    struct client *k = boot(&c, TO_1970_MS);
    long long end_ms = begin_lifetimes(k);
    client_sendf(k, "SET ticket 1 PXAT %lld", end_ms);
    client_expect(k, OK);
    set_clock(&c, -TO_1970_MS);
    cluster_run(&c, 1000);
    assert_int_equal(number(k, "PEXPIRETIME ticket"), end_ms);
    assert_in_range(number(k, "PEXPIRETIME a"), end_ms - 5, end_ms + 50);
    expect_lifetimes_until(boot(&c, 0), end_ms);
    cluster_deinit(&c);
}

/* The device is off for five hours. It boots in 1970, or with the time of its shutdown. */
TEST(absolute_times_and_those_of_an_earlier_boot_follow_the_clock_at_once)
{
    for (int is_unset = 0; is_unset < 2; is_unset++) {
        struct cluster c;
        cluster_init(&c, 1, 4, 1);
        client_check(client_open(&c, 0), "SET old 1 EX 100", OK);
        struct client *k = boot(&c, is_unset ? TO_1970_MS : 0);
        long long end_ms = begin_lifetimes(k);
        client_sendf(k, "SET ticket 1 PXAT %lld", end_ms - 20000);
        client_sendf(k, "HSETEX h PXAT %lld FIELDS 1 f 1", end_ms - 20000);
        client_expect(k, OK ":1\r\n");
        set_clock(&c, 5 * HOUR_MS - (is_unset ? TO_1970_MS : 0));
        cluster_run(&c, is_unset ? 1000 : ACCEPTED_MS);
        client_check(k, "EXISTS old ticket\r\nHLEN h", ":0\r\n:0\r\n");
        expect_lifetimes_until(k, end_ms);
        cluster_deinit(&c);
    }
}

TEST(lifetimes_survive_two_steps_that_are_shorter_than_they)
{
    struct cluster c;
    cluster_prepare(&c, 1, 4, 1);
    struct client *k = boot(&c, -50000);
    long long end_ms = begin_lifetimes(k);
    world_wall_jump(c.w, 0, 20000);
    cluster_run(&c, ACCEPTED_MS);
    set_clock(&c, 30000);
    expect_lifetimes_until(k, end_ms);
    assert_null(c.member[0].node->replicas.relative_ends);
    cluster_deinit(&c);
}

TEST(a_pause_of_a_machine_with_a_synchronized_clock_counts_against_lifetimes)
{
    struct cluster c;
    cluster_prepare(&c, 1, 1, 1);
    struct client *k = boot(&c, 0);
    client_check(k, "SET a 1 EX 200", OK);
    set_clock(&c, 0);
    cluster_run(&c, 3000);
    world_pause_with_clock(c.w, 0, 600 * SECOND);
    cluster_run(&c, 600000 + ACCEPTED_MS);
    client_check(k, "EXISTS a", ":0\r\n");
    cluster_deinit(&c);
}

/* The new time of each key and field is the old time of another one. */
TEST(many_keys_and_fields_of_one_slot_move_once)
{
    struct cluster c;
    cluster_prepare(&c, 1, 1, 1);
    struct client *k = boot(&c, -5000);
    client_check(k,
                 "EVAL \"for i = 1, 500 do redis.call('set', '{t}' .. i, 1, 'ex', 100 + i) "
                 "redis.call('hsetex', KEYS[1], 'ex', 100 + i, 'fields', 2, i, 1, -i, 1) end "
                 "return redis.call('expire', KEYS[1], 1000)\" 1 {t}h",
                 ":1\r\n");
    long long at_ms = number(k, "PEXPIRETIME {t}h") - 900000 + 5000;
    set_clock(&c, 5000);
    cluster_run(&c, ACCEPTED_MS);
    client_sendf(k,
                 "EVAL \"local n = 0 for i = 1, 500 do local ms = ARGV[1] + 1000 * i "
                 "local f = redis.call('hpexpiretime', KEYS[1], 'fields', 2, i, -i) "
                 "if f[1] == ms and f[2] == ms and redis.call('pexpiretime', '{t}' .. i) == ms "
                 "then n = n + 1 end end return n\" 1 {t}h %lld",
                 at_ms);
    client_expect(k, ":500\r\n");
    assert_int_equal(number(k, "PEXPIRETIME {t}h"), at_ms + 900000);
    cluster_deinit(&c);
}

/* The slots of b, c and a are in this order, in three groups. The transaction stops the move at c.
 */
TEST(transactions_and_renames_during_the_move_keep_their_lifetimes)
{
    struct cluster c;
    cluster_init(&c, 1, 4, 1);
    client_check(client_open(&c, 0), "SET old 1 EX 100", OK);
    struct client *k = boot(&c, TO_1970_MS), *open = client_open(&c, 0);
    client_check(k, "SET {a}renamed 1 EX 30", OK);
    client_check(open, "BEGIN\r\nGET {c}", OK "$-1\r\n");
    set_clock(&c, HOUR_MS - TO_1970_MS);
    cluster_run(&c, 1000);
    assert_true(node_is_moving_expiry(c.member[0].node));
    client_check(k, "RENAME {a}renamed {b}renamed\r\nSET {a}new 1 EX 30", OK OK);
    assert_in_range(number(k, "TTL {a}new"), 29, 30);
    assert_in_range(number(k, "TTL {b}renamed"), 28, 30);
    client_check(open, "SET {c}late 1 EX 31\r\nCOMMIT", OK OK);
    cluster_run(&c, 1000);
    client_check(k, "EXISTS old", ":0\r\n");
    assert_in_range(number(k, "TTL {a}new"), 28, 30);
    assert_in_range(number(k, "TTL {b}renamed"), 27, 29);
    assert_in_range(number(k, "TTL {c}late"), 28, 30);
    cluster_deinit(&c);
}

/* Each absolute time equals a relative one of another key, field or database, or an earlier one of
 * its own key. */
TEST(an_absolute_time_that_equals_a_relative_one_does_not_move)
{
    struct cluster c;
    cluster_prepare(&c, 1, 1, 1);
    struct client *k = boot(&c, -5000);
    client_check(k,
                 "EVAL \"for _, key in ipairs({'{t}r', '{t}own', '{t}moved'}) do "
                 "redis.call('set', key, 1, 'ex', 500) end "
                 "return redis.call('hsetex', KEYS[1], 'ex', 500, 'fields', 2, 'a', 1, 'z', 1)\" "
                 "1 {t}h",
                 ":1\r\n");
    long long at_ms = number(k, "PEXPIRETIME {t}r");
    client_sendf(k, "SET {t}a 1 PXAT %lld\r\nPEXPIREAT {t}own %lld", at_ms, at_ms);
    client_sendf(k, "HSETEX {t}h PXAT %lld FIELDS 1 m 1\r\nMOVE {t}moved 3", at_ms);
    client_sendf(k, "SELECT 3\r\nSET {t}r 1 PXAT %lld\r\nSELECT 0", at_ms);
    client_expect(k, OK ":1\r\n:1\r\n:1\r\n" OK OK OK);
    set_clock(&c, 5000);
    cluster_run(&c, ACCEPTED_MS);
    assert_int_equal(number(k, "PEXPIRETIME {t}a"), at_ms);
    assert_int_equal(number(k, "PEXPIRETIME {t}own"), at_ms);
    assert_int_equal(number(k, "HPEXPIRETIME {t}h FIELDS 1 m"), at_ms);
    assert_int_equal(number(k, "HPEXPIRETIME {t}h FIELDS 1 a"), at_ms + 5000);
    assert_int_equal(number(k, "HPEXPIRETIME {t}h FIELDS 1 z"), at_ms + 5000);
    assert_int_equal(number(k, "PEXPIRETIME {t}r"), at_ms + 5000);
    client_check(k, "SELECT 3", OK);
    assert_int_equal(number(k, "PEXPIRETIME {t}r"), at_ms);
    assert_int_equal(number(k, "PEXPIRETIME {t}moved"), at_ms + 5000);
    cluster_deinit(&c);
}

TEST(a_full_record_keeps_the_earliest_times_and_invents_none)
{
    const int64_t now_ms = WORLD_EPOCH_MS, count = 1000000, locks = 10000;
    struct relative_ends *e = relative_ends_new();
    for (int64_t i = 0; i < count; i++)
        relative_ends_note(e, 1, now_ms - 3 * count, now_ms - 2 * count + i);
    for (int64_t i = 0; i < count; i++) relative_ends_note(e, 1, now_ms, now_ms + count + i);
    for (int64_t i = 1; i <= locks; i++) relative_ends_note(e, 1, now_ms, now_ms + i);
    relative_ends_begin_move(e, now_ms, now_ms + HOUR_MS, 0);
    for (int64_t i = 1; i <= locks; i++) assert_true(relative_ends_must_move(e, 1, now_ms + i));
    for (int64_t i = 0; i < 2 * count; i++) assert_false(relative_ends_must_move(e, 2, now_ms + i));
    mem_free(e);
}

TEST(a_pause_counts_against_lifetimes_after_an_hour_without_a_time_service)
{
    struct cluster c;
    cluster_prepare(&c, 1, 1, 1);
    (void)boot(&c, 0);
    cluster_run(&c, HOUR_MS + 5000);
    struct client *k = client_open(&c, 0);
    client_check(k, "SET a 1 EX 200", OK);
    world_pause_with_clock(c.w, 0, 600 * SECOND);
    cluster_run(&c, 600000 + ACCEPTED_MS);
    client_check(k, "EXISTS a", ":0\r\n");
    cluster_deinit(&c);
}
