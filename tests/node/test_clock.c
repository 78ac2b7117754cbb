/* Keys expire by the wall clock. One wrong clock must not expire any key early, whether it is ahead
 * or behind, briefly or permanently. */
#include "cluster.h"

#include "node/core/core.h"
#include "sim/world/internal.h"

#include <stdlib.h>

#define HOUR_MS 3600000ll

TEST(a_clock_jump_is_accepted_only_after_it_has_persisted)
{
    struct clock c;
    clock_init(&c, 1000, 500000, 0);
    assert_int_equal(clock_read(&c, 1500, 500600), 500600); /* a small correction */
    assert_int_equal(clock_read(&c, 2000, 500000 + HOUR_MS), 501100);
    assert_int_equal(clock_read(&c, 3000, 502000), 502000); /* the clock jumps back */
    for (int64_t t = 0; t < CLOCK_JUMP_CONFIRM_MS; t += 100)
        assert_int_equal(clock_read(&c, 4000 + t, 503000 + t - HOUR_MS), 503000 + t);
    int64_t wrong = 503000 + CLOCK_JUMP_CONFIRM_MS - HOUR_MS;
    assert_int_equal(clock_read(&c, 4000 + CLOCK_JUMP_CONFIRM_MS, wrong), wrong);
}

#define UNKNOWN INT64_MIN

/* Returns a clock with the offset `own_ms` that has measured its peers' offsets at the time 0. */
static struct clock compared(int64_t own_ms, const int64_t *peer_ms, uint32_t count)
{
    struct clock c;
    struct peer_clock peer[4] = {0};
    struct peer_clock *all[4];
    clock_init(&c, 0, own_ms, 0);
    for (uint32_t i = 0; i < count; i++) {
        if (peer_ms[i] != UNKNOWN)
            clock_measure(&c, &peer[i], (struct clock_reading){peer_ms[i]}, 0, 0);
        all[i] = &peer[i];
    }
    clock_compare(&c, all, count, 0);
    return c;
}

TEST(a_node_adopts_the_confirmed_time_from_a_precise_measurement_unless_that_is_old)
{
    for (int64_t now_ms = 1000; now_ms <= 60000; now_ms += 59000) {
        struct clock c;
        struct peer_clock precise = {0}, slow = {0}, unknown = {0};
        struct peer_clock *all[] = {&precise, &slow, &unknown, &unknown, &unknown, &unknown};
        clock_init(&c, 0, -HOUR_MS, 0);
        clock_measure(&c, &precise, (struct clock_reading){500, .confirmed = true}, 500, 500);
        clock_measure(&c, &slow, (struct clock_reading){now_ms, .confirmed = true}, now_ms - 600,
                      now_ms);
        clock_compare(&c, all, 6, now_ms);
        assert_int_equal(clock_read(&c, now_ms, now_ms - HOUR_MS) - now_ms,
                         now_ms > 1000 ? 300 : 0);
    }
}

TEST(a_node_uses_the_median_of_the_known_clocks_and_knows_whether_others_could_move_it)
{
    static const struct {
        int64_t own_ms, time_ms;
        bool confirmed;
        uint32_t count;
        int64_t peer_ms[4];
    } cases[] = {
        {500, 500, true, 0},
        {HOUR_MS, 200, true, 2, {100, 200}},
        {-HOUR_MS, 100, true, 2, {100, 200}},
        {150, 150, true, 2, {100, HOUR_MS}},
        {HOUR_MS, 100, true, 1, {100}}, /* of two clocks, the earlier one counts */
        {100, 100, true, 1, {HOUR_MS}},
        {HOUR_MS, HOUR_MS, false, 2, {UNKNOWN, UNKNOWN}},
        {HOUR_MS, 100, false, 2, {100, UNKNOWN}},
        {100, 100, true, 2, {105, UNKNOWN}},
        {HOUR_MS, 300, true, 4, {100, HOUR_MS, 200, 300}},
        {HOUR_MS, 100, false, 4, {100, HOUR_MS, UNKNOWN, UNKNOWN}}, /* two may be ahead */
        {-HOUR_MS, 100, false, 4, {100, 200, HOUR_MS, UNKNOWN}},
        {-HOUR_MS, 100, false, 3, {100, 200, UNKNOWN}},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct clock c = compared(cases[i].own_ms, cases[i].peer_ms, cases[i].count);
        assert_int_equal(clock_read(&c, 0, cases[i].own_ms), cases[i].time_ms);
        assert_int_equal(c.trust == CLOCK_CONFIRMED, cases[i].confirmed);
    }
}

TEST(a_delayed_reading_neither_moves_a_good_clock_nor_frees_a_wrong_one)
{
    struct clock c;
    struct peer_clock peer = {0};
    struct peer_clock *all[] = {&peer, &peer};
    clock_init(&c, 0, 0, 0);
    clock_measure(&c, &peer, (struct clock_reading){1}, 0, 5000);
    clock_compare(&c, all, 2, 5000);
    assert_int_equal(clock_read(&c, 5000, 5000), 5000);
    clock_measure(&c, &peer, (struct clock_reading){5000}, 5000, 5001);
    clock_measure(&c, &peer, (struct clock_reading){9000}, 6000, 9000);
    clock_compare(&c, all, 2, 9000);
    assert_in_range(clock_read(&c, 9000, 9900), 8999, 9001);
}

static void set_keys(struct client *k, int from)
{
    char line[80];
    for (int i = from; i < from + 20; i++) {
        snprintf(line, sizeof line, "SET k%d v EX 600", i);
        client_check(k, line, "+OK\r\n");
    }
}

static void keys_are_there(struct client *k, int count)
{
    char line[80];
    for (int i = 0; i < count; i++) {
        snprintf(line, sizeof line, "GET k%d", i);
        client_check(k, line, "$1\r\nv\r\n");
    }
}

/* The clock of a single node is ahead or behind for one second. */
TEST(a_one_second_clock_jump_expires_no_key)
{
    for (int sign = -1; sign <= 1; sign += 2) {
        struct cluster c;
        cluster_init(&c, 1, 4, 1);
        struct client *k = client_open(&c, 0);
        set_keys(k, 0);
        world_wall_jump(c.w, 0, sign * 3 * HOUR_MS);
        set_keys(k, 20);
        cluster_run(&c, 1000);
        keys_are_there(k, 40);
        world_wall_jump(c.w, 0, -sign * 3 * HOUR_MS);
        cluster_run(&c, 1000);
        keys_are_there(k, 40);
        cluster_deinit(&c);
    }
}

/* Each node leads some groups. The clock of one node is permanently wrong, also after a restart. */
TEST(one_permanently_wrong_clock_expires_no_key_or_token, CI)
{
    for (int sign = -1; sign <= 1; sign += 2) {
        struct cluster c;
        cluster_init(&c, 3, 6, 3);
        struct client *k = client_open(&c, 1);
        client_check(k, "IDEMPOTENT once INCR n", ":1\r\n");
        set_keys(k, 0);
        world_wall_jump(c.w, 0, sign * 28 * HOUR_MS);
        cluster_run(&c, CLOCK_JUMP_CONFIRM_MS + 5000);
        set_keys(k, 20);
        keys_are_there(k, 40);
        cluster_kill(&c, 0);
        cluster_settle(&c);
        keys_are_there(k, 40);
        cluster_start(&c, 0);
        cluster_run(&c, 30000); /* it leads again */
        set_keys(k, 40);
        cluster_resign(&c, 0);
        keys_are_there(k, 60);
        client_check(k, "IDEMPOTENT once INCR n", ":1\r\n");
        cluster_deinit(&c);
    }
}

/* Sends a command and returns its reply as a C string, which the caller frees. */
static struct buf reply_text(struct client *k, const char *command)
{
    struct buf storage = {0};
    client_sendf(k, "%s", command);
    struct buf text = buf_copy(client_reply(k, &storage));
    buf_u8(&text, 0);
    buf_deinit(&storage);
    return text;
}

/* Returns the number that follows `prefix` in the command's reply. */
static int64_t number_after(struct client *k, const char *command, const char *prefix)
{
    struct buf text = reply_text(k, command);
    const char *at = strstr((const char *)text.data, prefix);
    assert_non_null(at);
    int64_t number = strtoll(at + strlen(prefix), NULL, 10);
    buf_deinit(&text);
    return number;
}

/* Checks that the only integer in the reply is `ms`, apart from rounding. */
static void check_time(struct client *k, const char *command, int64_t ms)
{
    assert_in_range(number_after(k, command, ":"), ms - 10, ms + 10);
}

static int64_t data_time_ahead_ms(struct client *k)
{
    return number_after(k, "INFO server", "data_time_ahead_ms:");
}

TEST(absolute_expiry_times_hold_after_the_clock_was_ahead)
{
    static const char *const writes[][2] = {
        {"SET a 1 PXAT %lld", "+OK\r\n"},
        {"PEXPIREAT b %lld", ":1\r\n"},
        {"HPEXPIREAT c %lld FIELDS 1 f", "*1\r\n:1\r\n"},
        {"MSETEX 2 d 1 {b}e 1 PXAT %lld", ":1\r\n"},
        {"EVAL redis.call([[set]],KEYS[1],1,[[pxat]],redis.call([[time]])[1]*1e3+2e4) 1 f %lld",
         "$-1\r\n"}};
    struct cluster c;
    char command[128];
    cluster_init(&c, 1, 4, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "SET expired 1 EX 1000", "+OK\r\n");
    assert_true(data_time_ahead_ms(k) < 1000);
    for (int sign = 1; sign >= -1; sign -= 2) {
        cluster_kill(&c, 0);
        world_wall_jump(c.w, 0, sign * HOUR_MS);
        cluster_start(&c, 0);
        cluster_settle(&c);
        k = client_open(&c, 0);
        set_keys(k, 0);
    }
    assert_true(data_time_ahead_ms(k) > HOUR_MS - 60000);
    client_check(k, "SET b 1", "+OK\r\n");
    client_check(k, "HSET c f 1", ":1\r\n");
    long long now_ms = c.member[0].node->wall_ms;
    for (size_t i = 0; i < sizeof writes / sizeof *writes; i++) {
        (void)snprintf(command, sizeof command, writes[i][0], now_ms + 20000);
        client_check(k, command, writes[i][1]);
    }
    (void)snprintf(command, sizeof command, "SET past 1 PXAT %lld", now_ms - 1);
    client_check(k, command, "+OK\r\n");
    client_check(k, "EXISTS expired past", ":0\r\n");
    cluster_run(&c, 18000);
    check_time(k, "PEXPIRETIME a", now_ms + 20000);
    check_time(k, "HPEXPIRETIME c FIELDS 1 f", now_ms + 20000);
    client_check(k,
                 "EVAL redis.call([[restore]],KEYS[2],0,redis.call([[dump]],KEYS[1])) 2 c {c}copy",
                 "$-1\r\n");
    check_time(k, "HPEXPIRETIME {c}copy FIELDS 1 f", now_ms + 20000);
    client_check(k, "EXISTS a b c d {b}e f", ":6\r\n");
    cluster_run(&c, 2700);
    client_check(k, "HLEN c", ":0\r\n");
    client_check(k, "HLEN {c}copy", ":0\r\n");
    client_check(k, "EXISTS a b d {b}e f", ":0\r\n");
    cluster_deinit(&c);
}

static struct client *restart_with_clocks(struct cluster *c, unsigned nodes, int64_t jump_ms)
{
    for (unsigned i = 0; i < nodes; i++) cluster_kill(c, i), world_wall_jump(c->w, i, jump_ms);
    for (unsigned i = 0; i < nodes; i++) cluster_start(c, i);
    cluster_settle(c);
    return client_open(c, 0);
}

#define TO_1970_MS (30000 - WORLD_EPOCH_MS)

TEST(absolute_expiry_times_hold_after_a_boot_in_1970)
{
    struct cluster c;
    char command[80];
    long long late_ms = WORLD_EPOCH_MS + HOUR_MS;
    cluster_init(&c, 1, 4, 1);
    (void)snprintf(command, sizeof command, "SET early 1 PXAT %lld", late_ms);
    client_check(client_open(&c, 0), command, "+OK\r\n");
    struct client *k = restart_with_clocks(&c, 1, TO_1970_MS);
    (void)snprintf(command, sizeof command, "SET ticket 1 PXAT %lld", late_ms);
    client_check(k, command, "+OK\r\n");
    cluster_run(&c, 10000);
    check_time(k, "PEXPIRETIME early", late_ms);
    assert_true(data_time_ahead_ms(k) < 1000);
    assert_true(number_after(k, "INFO server", "clock_offset_ms:") < TO_1970_MS + HOUR_MS);
    k = restart_with_clocks(&c, 1, -TO_1970_MS);
    check_time(k, "PEXPIRETIME ticket", late_ms);
    cluster_deinit(&c);
}

#define YEAR_MS (INT64_C(365) * 24 * HOUR_MS)

static int64_t lag_ms(struct cluster *c)
{
    return WORLD_EPOCH_MS + (int64_t)(c->member[0].node->now / MILLISECOND) -
           c->member[0].node->wall_ms;
}

TEST(an_unset_clock_continues_from_the_time_of_day_although_the_data_is_ahead)
{
    struct cluster c;
    char command[80];
    cluster_init(&c, 1, 4, 1);
    set_keys(restart_with_clocks(&c, 1, 14 * YEAR_MS), 0);
    (void)restart_with_clocks(&c, 1, -14 * YEAR_MS);
    cluster_run(&c, 2000);
    struct client *k = restart_with_clocks(&c, 1, TO_1970_MS);
    assert_in_range(c.member[0].node->wall_ms, WORLD_EPOCH_MS - 60000, WORLD_EPOCH_MS + 60000);
    (void)snprintf(command, sizeof command, "SET ticket 1 PXAT %lld",
                   (long long)WORLD_EPOCH_MS + HOUR_MS);
    client_check(k, command, "+OK\r\n");
    client_check(k, "EXISTS ticket", ":1\r\n");
    cluster_deinit(&c);
}

TEST(the_time_runs_at_full_speed_while_the_clock_is_unset)
{
    struct cluster c;
    cluster_init(&c, 1, 4, 1);
    set_keys(client_open(&c, 0), 0);
    (void)restart_with_clocks(&c, 1, TO_1970_MS);
    int64_t first_ms = lag_ms(&c);
    cluster_run(&c, 16000);
    assert_true(llabs(lag_ms(&c) - first_ms) < 100);
    cluster_deinit(&c);
}

TEST(a_first_setting_of_the_clock_far_beyond_the_logged_time_must_persist)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    client_check(client_open(&c, 0), "SET k 1 EX 1000", "+OK\r\n");
    struct client *k = restart_with_clocks(&c, 1, TO_1970_MS);
    world_wall_jump(c.w, 0, 14 * YEAR_MS - TO_1970_MS);
    cluster_run(&c, 1000);
    client_check(k, "EXISTS k", ":1\r\n");
    cluster_run(&c, CLOCK_JUMP_CONFIRM_MS + 1000);
    client_check(k, "EXISTS k", ":0\r\n");
    cluster_deinit(&c);
}

TEST(nodes_without_a_set_clock_do_not_drive_each_other_ahead)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    set_keys(client_open(&c, 0), 0);
    struct client *k = restart_with_clocks(&c, 3, TO_1970_MS);
    for (int i = 0; i < 50; i++) set_keys(k, 0), cluster_run(&c, 100);
    int64_t true_ms = WORLD_EPOCH_MS + (int64_t)(world_now(c.w) / MILLISECOND);
    for (int i = 0; i < 3; i++) assert_in_range(c.member[i].node->wall_ms, WORLD_EPOCH_MS, true_ms);
    cluster_deinit(&c);
}

TEST(a_lock_and_a_token_from_just_after_the_first_setting_of_the_clock_last)
{
    struct cluster c;
    cluster_prepare(&c, 1, 1, 1);
    world_wall_jump(c.w, 0, TO_1970_MS);
    cluster_start(&c, 0);
    cluster_settle(&c);
    world_wall_jump(c.w, 0, -TO_1970_MS);
    struct client *k = client_open(&c, 0);
    set_keys(k, 0);
    /* The jump makes an erasure overdue, which would drop the reply of a token that lasts a day. */
    client_check(k, "IDEMPOTENT once PX 3600000 INCR n", ":1\r\n");
    cluster_run(&c, CLOCK_JUMP_CONFIRM_MS + 5000);
    keys_are_there(k, 20);
    client_check(k, "IDEMPOTENT once INCR n", ":1\r\n");
    cluster_deinit(&c);
}

TEST(an_expiry_time_stays_the_same_within_a_transaction_after_the_clock_was_ahead)
{
    struct cluster c;
    char command[64];
    cluster_init(&c, 1, 1, 1);
    c.member[0].config.inline_read_ns = 1; /* moves reads to a worker thread */
    client_check(restart_with_clocks(&c, 1, HOUR_MS), "SET other 1", "+OK\r\n");
    struct client *k = restart_with_clocks(&c, 1, -HOUR_MS);
    long long at_ms = c.member[0].node->wall_ms + 600000;
    (void)snprintf(command, sizeof command, "SET a 1 PXAT %lld", at_ms);
    client_check(k, "BEGIN", "+OK\r\n");
    client_check(k, command, "+OK\r\n");
    client_check(k, "SAVEPOINT t", "+OK\r\n");
    cluster_run(&c, 2000);
    client_check(k, "ROLLBACK TO t", "+OK\r\n");
    check_time(k, "PEXPIRETIME a", at_ms);
    cluster_deinit(&c);
}

TEST(feeds_and_snapshots_show_true_expiry_times_after_the_clock_was_ahead)
{
    struct cluster c;
    char command[96];
    cluster_init(&c, 1, 1, 1);
    client_check(restart_with_clocks(&c, 1, HOUR_MS), "SET other 1 PX 1", "+OK\r\n");
    struct client *k = restart_with_clocks(&c, 1, -HOUR_MS);
    client_check(k, "FEED CREATE f MATCH a*", "+OK\r\n");
    long long at_ms = c.member[0].node->wall_ms + 600000;
    (void)snprintf(command, sizeof command, "SET a 1 PXAT %lld", at_ms);
    client_check(k, command, "+OK\r\n");
    cluster_run(&c, 2000);
    assert_in_range(number_after(k, "XRANGE __feed__:f - +", "expire\r\n$13\r\n"), at_ms - 10,
                    at_ms + 10);
    struct buf id = reply_text(k, "SNAPSHOT CREATE");
    cluster_run(&c, 2000);
    (void)snprintf(command, sizeof command, "SNAPSHOT SCAN %.16s 0-16383 0 MATCH a WITHDUMPS",
                   (const char *)id.data + strlen("$16\r\n"));
    assert_in_range(number_after(k, command, "$1\r\na\r\n:"), at_ms - 20, at_ms + 20);
    buf_deinit(&id);
    cluster_deinit(&c);
}

TEST(new_keys_survive_in_groups_that_were_idle_while_the_clocks_were_ahead, CI)
{
    for (unsigned nodes = 1; nodes <= 3; nodes += 2) {
        struct cluster c;
        char command[32];
        cluster_init(&c, nodes, 8, 1);
        client_check(restart_with_clocks(&c, nodes, HOUR_MS), "SET other 1", "+OK\r\n");
        struct client *k = restart_with_clocks(&c, nodes, -HOUR_MS);
        for (char name = 'a'; name <= 'h'; name++) {
            (void)snprintf(command, sizeof command, "SET %c 1 EX 20", name);
            client_check(k, command, "+OK\r\n");
        }
        int64_t ahead_ms = data_time_ahead_ms(k);
        for (int i = 0; i < 160; i++) {
            client_check(k, "EXISTS other a b c d e f g h", ":9\r\n");
            client_check(k, "MSET other 1 x 1 y 1 z 1", "+OK\r\n");
            cluster_run(&c, 100);
        }
        assert_true(data_time_ahead_ms(k) < ahead_ms - 900); /* the clock catches up */
        cluster_run(&c, 6000);
        client_check(k, "EXISTS a b c d e f g h", ":0\r\n");
        cluster_deinit(&c);
    }
}

static uint32_t readings_until_stall;

static void stall_if_due(struct io *io)
{
    if (readings_until_stall && !--readings_until_stall) host_of(io)->skew += 800 * MILLISECOND;
}

static uint64_t stalling_now(struct io *io)
{
    stall_if_due(io);
    return world_ops.now(io);
}

static int64_t stalling_wall_ms(struct io *io)
{
    stall_if_due(io);
    return world_ops.wall_ms(io);
}

/* The process stalls before each reading of either clock in turn, while it handles a write. */
TEST(a_stall_between_two_clock_readings_does_not_shorten_a_lock)
{
    struct cluster c;
    struct io_ops ops = world_ops;
    ops.now = stalling_now;
    ops.wall_ms = stalling_wall_ms;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    c.member[0].node->io->ops = &ops;
    for (uint32_t reading = 1; reading <= 40; reading++) {
        uint64_t locked_at = world_now(c.w);
        client_check(k, "SET lock 1 PX 2000", "+OK\r\n");
        readings_until_stall = reading;
        client_check(k, "SET other 1", "+OK\r\n");
        readings_until_stall = 0;
        world_run(c.w, locked_at + 1950 * MILLISECOND, NULL);
        client_check(k, "EXISTS lock", ":1\r\n");
    }
    cluster_deinit(&c);
}

/* On resuming, the old leader receives a read before it learns of its successor. */
TEST(a_leader_paused_beyond_its_lease_serves_no_stale_read)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 0);
    cluster_run(&c, 3000);
    uint32_t old = cluster_leader(&c, 0);
    struct client *reader = client_open(&c, old), *writer = client_open(&c, (old + 1) % 3);
    client_check(reader, "CONFIG SET read-mode lease", "+OK\r\n");
    client_check(reader, "SET a 1", "+OK\r\n");
    cluster_run(&c, 1000);
    /* A node that notices its stall would hold the read, so the lease would not be tested. */
    c.member[old].node->config.timing.election_ms = 60000;
    cluster_isolate(&c, old, true);
    world_pause(c.w, old, 60 * SECOND);
    cluster_run(&c, 1000);
    client_check(writer, "SET a 2", "+OK\r\n");
    client_sendf(reader, "GET a");
    cluster_run(&c, 10);
    world_resume(c.w, old);
    cluster_run(&c, 100);
    cluster_isolate(&c, old, false);
    client_expect(reader, "$1\r\n2\r\n");
    cluster_deinit(&c);
}
