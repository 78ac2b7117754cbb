/* Promotions of a standby (src/features/backup/standby/README.md#promotion), between two simulated
 * clusters. */
#include "node/cluster.h"

#include "base/array.h"
#include "features/backup/archive/catalog.h"
#include "object_store/object_memory.h"
#include "features/backup/standby/promotion_client.h"
#include "features/backup/standby/retirement.h"
#include "crypto/master_keys.h"
#include "node/core/settings.h"
#include "redis/protocol/info_text.h"
#include "redis/protocol/reply.h"
#include "redis/protocol/reply_parse.h"
#include "redis/command/command.h"

struct site {
    struct cluster c;
    struct object_store *own, *other; /* its ways to its own backup and to the other site's */
    struct client *client;
    struct buf reply;
};

struct fixture {
    struct object_bucket *bucket;
    struct buf settings;
    struct site a, b; /* at first, `a` is the primary */
    int64_t acknowledged;
};

/* A running `synod standby` command. */
struct command_run {
    struct promotion p;
    struct site *side[2];
};

#define AWAIT(t, condition)                                                                        \
    for (int waited_ = 0; !(condition); cluster_run(&(t)->a.c, 50)) assert_true(waited_++ < 1200)

/* ---- sites ---- */

static const char *call(struct site *s, const char *line)
{
    client_sendf(s->client, "%s", line);
    size_t size = client_reply(s->client, &s->reply).size;
    s->reply.size = size;
    buf_u8(&s->reply, 0);
    return (const char *)s->reply.data;
}

static bool replies(struct site *s, const char *line, const char *text)
{
    return strstr(call(s, line), text) != NULL;
}

static void expect(struct site *s, const char *line, const char *text)
{
    if (!replies(s, line, text)) fail_msg("%s: %s, not %s", line, s->reply.data, text);
}

static bool has_role(struct site *s, const char *role)
{
    return bytes_equal(info_text_field(bytes_str(call(s, "SYNOD STANDBY STATUS")), "standby_role"),
                       bytes_str(role));
}

static void set_reachable(struct object_store *store, bool reachable)
{
    object_memory_set_faults(store, (struct object_faults){.unreachable = !reachable});
}

static struct object_store *open_other(void *ctx, const char *source, const char *endpoint,
                                       struct object_error *error)
{
    (void)source, (void)endpoint, (void)error;
    return ((struct site *)ctx)->other;
}

/* The client avoids the leader of group 0, so that it depends on that leader's reports. */
static void boot(struct site *s)
{
    for (uint32_t i = 0; i < s->c.nodes; i++) cluster_start(&s->c, i);
    cluster_settle(&s->c);
    s->client = client_open(&s->c, cluster_other(&s->c, 0));
}

static void restart(struct site *s)
{
    for (uint32_t i = 0; i < s->c.nodes; i++) cluster_kill(&s->c, i);
    boot(s);
}

static void start_site(struct fixture *t, struct site *s)
{
    s->own = object_memory_open(t->bucket), s->other = object_memory_open(t->bucket);
    for (uint32_t i = 0; i < s->c.nodes; i++) {
        struct node_config *config = &s->c.member[i].config;
        config->backup_store = s->own;
        config->backup_target = "memory";
        config->startup_settings = buf_bytes(&t->settings);
        config->standby.open = open_other, config->standby.ctx = s;
    }
    boot(s);
    AWAIT(t, replies(s, "SYNOD BACKUP STATUS", "backup_state:running"));
}

/* Tries a cross-group write on both sites. Returns the number of sites that accept it. */
static int write_both(struct fixture *t)
{
    int writers = 0;
    for (struct site *s = &t->a; s <= &t->b; s++) {
        struct parsed_reply got = reply_parse(bytes_str(call(
            s, "EVAL \"redis.call('INCR',KEYS[1]) return redis.call('INCR',KEYS[2])\" 2 a b")));
        writers += got.type == REPLY_TYPE_INTEGER;
        if (got.type == REPLY_TYPE_INTEGER ? got.number != ++t->acknowledged
                                           : !strstr((const char *)s->reply.data, "READONLY"))
            fail_msg("after %lld writes: %s", (long long)t->acknowledged, s->reply.data);
    }
    return writers;
}

static bool has_all_writes(struct fixture *t, struct site *s)
{
    int64_t count;
    return bytes_to_i64(reply_parse(bytes_str(call(s, "GET b"))).bytes, &count) &&
           count == t->acknowledged;
}

static struct archive archive_of(struct site *s)
{
    struct archive a = {s->own};
    assert_true(bytes_to_hex64(
        info_text_field(bytes_str(call(s, "INFO backup")), "backup_cluster_id"), &a.cluster));
    return a;
}

static void set_up(struct fixture *t)
{
    struct setting_key key;
    *t = (struct fixture){.bucket = object_bucket_new(1)};
    assert_true(setting_find(BYTES("backup-point-interval-ms"), &key));
    assert_true(setting_append(&key, BYTES("200"), &t->settings, NULL));
    cluster_prepare(&t->a.c, 3, 3, 0);
    start_site(t, &t->a);
    struct archive archive = archive_of(&t->a);
    cluster_prepare_beside(&t->b.c, &t->a.c, 2, 2, 0);
    t->b.c.standby_source = "memory";
    cluster_restore(&t->b.c, &archive, (struct restored_point){0});
    start_site(t, &t->b);
    assert_int_equal(write_both(t), 1);
    AWAIT(t, has_all_writes(t, &t->b));
}

static void tear_down(struct fixture *t)
{
    cluster_deinit(&t->b.c), cluster_deinit(&t->a.c);
    for (struct site *s = &t->a; s <= &t->b; s++)
        object_store_close(s->own), object_store_close(s->other), buf_deinit(&s->reply);
    object_bucket_free(t->bucket);
    buf_deinit(&t->settings);
}

/* ---- commands ---- */

static struct command_run command(enum promotion_kind kind, struct site *to, struct site *old)
{
    return (struct command_run){{.kind = kind}, {to, old}};
}

static bool is_running(struct command_run *r)
{
    return promotion_next(&r->p).action == PROMOTION_SEND;
}

static bool is_about_to(struct command_run *r, const char *verb)
{
    return is_running(r) && bytes_equal(promotion_next(&r->p).argv[2], bytes_str(verb));
}

static void step(struct command_run *r)
{
    struct promotion_step s = promotion_next(&r->p);
    struct site *site = r->side[s.side];
    struct buf request = {0};
    if (s.action != PROMOTION_SEND) fail_msg("the command has ended: %s", r->p.message);
    if (s.delay_ms) cluster_run(&site->c, s.delay_ms);
    reply_array(&(struct reply){&request, 2}, s.argc);
    for (uint32_t i = 0; i < s.argc; i++) reply_bulk(&(struct reply){&request, 2}, s.argv[i]);
    client_send(site->client, buf_bytes(&request));
    struct parsed_reply got = reply_parse(client_reply(site->client, &site->reply));
    promotion_reply(&r->p, got.type == REPLY_TYPE_ERROR, got.bytes);
    buf_deinit(&request);
}

/* Runs until the next request has this verb, or to the end if `verb` is NULL. */
static void run_until(struct fixture *t, struct command_run *r, const char *verb)
{
    for (int i = 0; verb ? !is_about_to(r, verb) : is_running(r); i++) {
        if (i > 5000) fail_msg("the command waits for ever: %s", r->p.message);
        bool changes = !is_about_to(r, "STATUS");
        step(r);
        if (r->p.kind == PROMOTION_PLANNED && (changes || i % 8 == 0))
            assert_true(write_both(t) <= 1);
    }
}

static void expect_done(struct fixture *t, struct command_run r)
{
    run_until(t, &r, NULL);
    if (promotion_next(&r.p).action != PROMOTION_DONE) fail_msg("%s", r.p.message);
}

static void expect_failure(struct fixture *t, struct command_run r, const char *text)
{
    run_until(t, &r, NULL);
    if (!strstr(r.p.message, text)) fail_msg("'%s' lacks '%s'", r.p.message, text);
}

static void switch_over(struct fixture *t, struct site *to, struct site *old)
{
    expect_done(t, command(PROMOTION_PLANNED, to, old));
    assert_true(has_role(to, "primary") && has_role(old, "standby"));
    assert_int_equal(write_both(t), 1);
    AWAIT(t, has_all_writes(t, old));
}

/* ---- planned promotions ---- */

TEST(a_planned_promotion_completes_after_a_crash_of_either_side_at_each_step, CI)
{
    static const char *const verbs[] = {"YIELD", "RELEASE", "PROMOTE", "FOLLOW"};
    struct fixture t;
    set_up(&t);
    struct site *to = &t.b, *old = &t.a;
    for (int i = 0; i < 16; i++) {
        struct command_run r = command(PROMOTION_PLANNED, to, old);
        run_until(&t, &r, verbs[i / 4]);
        if (i & 2) step(&r);
        restart(i & 1 ? to : old);
        switch_over(&t, to, old);
        to = old, old = r.side[PROMOTION_STANDBY];
    }
    switch_over(&t, old, to); /* It is complete already. */
    tear_down(&t);
}

TEST(a_step_that_arrives_after_a_switch_and_back_changes_nothing)
{
    struct fixture t;
    set_up(&t);
    struct command_run late = command(PROMOTION_PLANNED, &t.b, &t.a);
    run_until(&t, &late, "PROMOTE");
    struct command_run paused = command(PROMOTION_PLANNED, &t.b, &t.a);
    step(&paused);
    switch_over(&t, &t.b, &t.a);
    switch_over(&t, &t.a, &t.b);
    step(&late);
    assert_non_null(strstr(late.p.message, "CHANGED"));
    while (is_about_to(&paused, "STATUS")) step(&paused);
    assert_true(is_about_to(&paused, "YIELD"));
    cluster_run(&t.a.c, 1000);
    assert_int_equal(write_both(&t), 1);
    tear_down(&t);
}

TEST(a_former_primary_does_not_follow_from_the_point_of_an_earlier_promotion)
{
    struct fixture t;
    set_up(&t);
    struct command_run r = command(PROMOTION_PLANNED, &t.b, &t.a), paused = r, again = r;
    run_until(&t, &r, "FOLLOW");
    step(&paused);
    switch_over(&t, &t.b, &t.a);
    switch_over(&t, &t.a, &t.b);
    run_until(&t, &again, "PROMOTE");
    while (is_about_to(&paused, "STATUS")) step(&paused);
    assert_false(is_running(&paused));
    switch_over(&t, &t.b, &t.a);
    tear_down(&t);
}

TEST(a_promotion_can_be_abandoned_until_the_standby_has_everything, CI)
{
    struct fixture t;
    set_up(&t);
    struct command_run r = command(PROMOTION_PLANNED, &t.b, &t.a), second = r, third = r;
    run_until(&t, &r, "YIELD");
    set_reachable(t.b.other, false);
    for (int i = 0; i < 400; i++) step(&r);
    assert_int_equal(write_both(&t), 0);
    expect(&t.a, "ACL SETUSER late on", "-READONLY");
    expect_done(&t, command(PROMOTION_ABANDON, NULL, &t.a));
    assert_int_equal(write_both(&t), 1);
    expect_failure(&t, r, "accepts writes again");

    set_reachable(t.b.other, true);
    AWAIT(&t, has_all_writes(&t, &t.b) && replies(&t.b, "INFO standby", "standby_failing:0"));
    run_until(&t, &second, "RELEASE");
    AWAIT(&t, write_both(&t)); /* The primary resumes by itself. */
    step(&second);
    assert_true(has_role(&t.a, "primary"));

    run_until(&t, &third, "PROMOTE");
    expect_failure(&t, command(PROMOTION_ABANDON, NULL, &t.a), "may accept writes already");
    char line[80];
    snprintf(line, sizeof line, "SYNOD STANDBY RESUME %lld",
             (long long)third.p.status[PROMOTION_PRIMARY].revision);
    expect(&t.a, line, "-CHANGED");
    switch_over(&t, &t.b, &t.a);
    tear_down(&t);
}

TEST(a_promotion_changes_nothing_if_the_roles_could_not_be_reversed)
{
    struct fixture t;
    set_up(&t);
    struct command_run r = command(PROMOTION_PLANNED, &t.b, &t.a);
    set_reachable(t.a.other, false);
    expect_failure(&t, r, "could not follow the standby's backup");
    set_reachable(t.a.other, true);
    expect(&t.a, "FEED CREATE f MATCH *", "+OK");
    expect_failure(&t, r, "change feeds");
    expect(&t.a, "FEED DROP f", "+OK");
    set_reachable(t.b.own, false);
    AWAIT(&t, replies(&t.b, "SYNOD BACKUP STATUS", "backup_state:failing"));
    expect_failure(&t, r, "the standby's backup is failing");
    expect(&t.a, "SYNOD STANDBY STATUS", "standby_revision:0\r");
    assert_int_equal(write_both(&t), 1);
    tear_down(&t);
}

/* Answers one round for a standby `b` that has the writes of `a` up to time 100. */
static struct promotion decide(const char *primary, const char *backup)
{
    struct promotion p = {.kind = PROMOTION_PLANNED};
    for (int i = 0; i < 4; i++) {
        struct promotion_step s = promotion_next(&p);
        const char *standby = "standby_role:standby\nstandby_backup_id:b\nstandby_peer_id:a\n"
                              "standby_point_ms:100\nstandby_settled:1\nbackup_state:running\n";
        bool of_backup = bytes_equal(s.argv[1], BYTES("BACKUP"));
        promotion_reply(&p, false,
                        bytes_str(s.side == PROMOTION_STANDBY ? standby
                                  : of_backup                 ? backup
                                                              : primary));
    }
    return p;
}

#define PRIMARY(role, id, peer)                                                                    \
    "standby_role:" role "\nstandby_backup_id:" id "\nstandby_peer_id:" peer                       \
    "\nstandby_settled:1\nstandby_last_ms:100\n"
#define RUNNING "backup_state:running\nbackup_last_point_ms:100\n"

TEST(only_the_own_primary_of_a_standby_can_hand_over_to_it)
{
    assert_true(decide(PRIMARY("primary", "a", ""), RUNNING).changing);
    assert_true(decide(PRIMARY("yielding", "a", "b"), RUNNING).changing);
    assert_true(decide(PRIMARY("released", "a", "b"), RUNNING).changing);
    assert_false(decide(PRIMARY("primary", "x", ""), RUNNING).changing);
    assert_false(decide(PRIMARY("released", "a", "c"), RUNNING).changing);
    assert_false(
        decide(PRIMARY("primary", "a", "") "standby_cluster_version:8\n", RUNNING).changing);
    /* A copy of the primary's disks is fenced, and has no restore point. */
    assert_false(decide(PRIMARY("yielding", "a", "b"), "backup_last_point_ms:0\n").changing);
}

/* ---- forced promotions ---- */

TEST(a_forced_promotion_applies_the_newest_point_and_stops_the_old_primary)
{
    struct fixture t;
    set_up(&t);
    set_reachable(t.b.other, false);
    assert_int_equal(write_both(&t), 1);
    cluster_run(&t.a.c, 1000);
    set_reachable(t.b.other, true);
    expect_done(&t, command(PROMOTION_FORCED, &t.b, NULL));
    assert_true(has_all_writes(&t, &t.b));
    AWAIT(&t, replies(&t.a, "SET k v", "-READONLY"));
    restart(&t.a);
    assert_true(has_role(&t.a, "retired"));
    assert_int_equal(write_both(&t), 1);
    expect_failure(&t, command(PROMOTION_PLANNED, &t.b, &t.a), "does not follow it");
    tear_down(&t);
}

TEST(a_forced_promotion_ends_although_restore_points_arrive_during_each_step, CI)
{
    struct fixture t;
    set_up(&t);
    struct command_run r = command(PROMOTION_FORCED, &t.b, NULL);
    world_link(t.b.c.w, 0, 1)->latency_ns = world_link(t.b.c.w, 1, 0)->latency_ns =
        120 * MILLISECOND;
    cluster_run(&t.a.c, 5000);
    assert_int_equal(write_both(&t), 1);
    cluster_run(&t.a.c, 400);
    for (uint64_t began = world_now(t.a.c.w); is_running(&r); step(&r))
        assert_true(world_now(t.a.c.w) - began < 15000 * MILLISECOND);
    assert_true(has_role(&t.b, "primary") && has_all_writes(&t, &t.b));
    tear_down(&t);
}

TEST(a_forced_promotion_without_the_store_marks_it_later_and_can_be_undone)
{
    struct fixture t;
    set_up(&t);
    struct command_run r = command(PROMOTION_FORCED, &t.b, NULL);
    struct command_run undo = command(PROMOTION_FORCED, &t.a, NULL);
    set_reachable(t.b.other, false);
    uint64_t began = world_now(t.a.c.w);
    run_until(&t, &r, NULL);
    assert_true(world_now(t.a.c.w) - began < 2000 * MILLISECOND);
    assert_true(r.p.point_ms && r.p.status[PROMOTION_STANDBY].owes_mark);
    expect(&t.b, "SET k v", "+OK");
    restart(&t.b);
    set_reachable(t.b.other, true);
    AWAIT(&t, has_role(&t.a, "retired") && replies(&t.b, "SYNOD STANDBY STATUS", "owes_mark:0"));

    expect_failure(&t, undo, "--ignore-successor");
    undo.p.ignores_successor = true;
    expect_done(&t, undo);
    cluster_run(&t.a.c, 5000);
    expect(&t.a, "SET k v", "+OK");
    tear_down(&t);
}

TEST(a_forced_promotion_refuses_to_lose_writes_that_the_backup_has)
{
    struct fixture t;
    set_up(&t);
    struct command_run r = command(PROMOTION_FORCED, &t.b, NULL);
    int64_t applied = t.acknowledged;
    for (uint32_t i = 0; i < t.b.c.nodes; i++) t.b.c.member[i].config.databases = 1;
    restart(&t.b);
    expect(&t.a, "EVAL \"redis.call('SELECT',1) return redis.call('SET','k',1)\" 0", "+OK");
    assert_int_equal(write_both(&t), 1);
    cluster_run(&t.a.c, 1000);
    expect_failure(&t, r, "--accept-loss");
    assert_true(has_role(&t.b, "standby"));
    cluster_run(&t.a.c, 3000);
    assert_int_equal(write_both(&t), 1);
    set_reachable(t.b.other, false);
    restart(&t.b);
    expect_failure(&t, r, "--accept-loss");
    r.p.accepts_loss = true;
    expect_done(&t, r);
    t.acknowledged = applied;
    assert_true(has_all_writes(&t, &t.b));
    tear_down(&t);
}

/* The test itself acts as the standby that was promoted first. */
TEST(of_two_forced_standbys_the_one_that_reaches_the_backup_later_retires)
{
    struct fixture t;
    struct object_error error;
    struct retirement first = {77, 1}, rival;
    set_up(&t);
    struct archive archive = archive_of(&t.a);
    set_reachable(t.b.other, false);
    expect_done(&t, command(PROMOTION_FORCED, &t.b, NULL));
    expect(&t.b, "SET own 1", "+OK");
    assert_int_equal(retirement_claim(&archive, first, 0, &rival, &error), ARCHIVE_OK);
    assert_int_equal(rival.successor, 0);
    set_reachable(t.b.other, true);
    AWAIT(&t, has_role(&t.b, "retired"));
    cluster_run(&t.a.c, 5000);
    expect(&t.b, "SET k v", "-READONLY"), expect(&t.b, "GET own", "1");
    assert_int_equal(retirement_claim(&archive, first, 0, &rival, &error), ARCHIVE_OK);
    assert_int_equal(rival.successor, 0);
    tear_down(&t);
}

static void expect_next(struct site *s, const char *prefix)
{
    struct bytes got = client_reply(s->client, &s->reply);
    if (!bytes_starts_with(got, prefix))
        fail_msg("expected %s, but got %.*s", prefix, (int)got.size, got.data);
}

TEST(a_restarted_primary_reads_its_mark_before_it_writes_but_waits_at_most_ten_seconds)
{
    struct fixture t;
    set_up(&t);
    set_reachable(t.a.own, false);
    uint64_t began = world_now(t.a.c.w);
    restart(&t.a);
    expect(&t.a, "SET k v", "+OK");
    assert_in_range(world_now(t.a.c.w) - began, 9000 * MILLISECOND, 12000 * MILLISECOND);
    expect_done(&t, command(PROMOTION_FORCED, &t.b, NULL));
    restart(&t.a);
    client_sendf(t.a.client, "SET k lost");
    cluster_run(&t.a.c, 2000);
    set_reachable(t.a.own, true);
    expect_next(&t.a, "-READONLY");
    tear_down(&t);
}

/* The replay of the WAL can take longer than the wait for the backup. */
TEST(a_replaced_primary_reads_its_mark_after_a_long_recovery)
{
    struct fixture t;
    set_up(&t);
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&t.a.c, i);
    expect_done(&t, command(PROMOTION_FORCED, &t.b, NULL));
    set_reachable(t.a.own, false);
    for (uint32_t i = 0; i < 3; i++) {
        cluster_start(&t.a.c, i);
        t.a.c.member[i].node->lifecycle.started_at -= 11 * SECOND;
    }
    t.a.client = client_open(&t.a.c, 0);
    client_sendf(t.a.client, "SET k lost");
    cluster_run(&t.a.c, 7000);
    set_reachable(t.a.own, true);
    expect_next(&t.a, "-READONLY");
    tear_down(&t);
}

static void expect_held_writes_to_time_out(struct site *s)
{
    static const char *const requests[][2] = {
        {"SET k v", "-CLUSTERDOWN"}, {"SET k w", "-TRYAGAIN"}, {"ECHO x", "$1"}};
    uint64_t began = world_now(s->c.w);
    s->client = client_open(&s->c, 0);
    for (size_t i = 0; i < COUNT_OF(requests); i++) client_sendf(s->client, "%s", requests[i][0]);
    for (size_t i = 0; i < COUNT_OF(requests); i++) expect_next(s, requests[i][1]);
    assert_in_range(world_now(s->c.w) - began, 10 * SECOND, 11 * SECOND);
    expect(s, "MULTI", "+OK");
    expect(s, "SET k v", "+QUEUED");
    expect(s, "EXEC", "-CLUSTERDOWN");
    expect(s, "DISCARD", "-ERR DISCARD without MULTI");
}

TEST(writes_time_out_on_a_node_with_a_backup_target_that_has_not_joined)
{
    struct site s = {.own = NULL};
    struct object_bucket *bucket = object_bucket_new(1);
    cluster_prepare(&s.c, 3, 1, 0);
    s.c.member[0].config.backup_store = s.own = object_memory_open(bucket);
    s.c.member[0].config.backup_target = "memory";
    for (uint32_t i = 0; i < 3; i++) cluster_start(&s.c, i);
    while (!node_id(s.c.member[0].node)) assert_true(world_step(s.c.w));
    cluster_isolate(&s.c, 0, true);
    expect_held_writes_to_time_out(&s);
    cluster_deinit(&s.c);
    buf_deinit(&s.reply);
    object_store_close(s.own);
    object_bucket_free(bucket);
}

/* The node holds the writes back until its backup target responds, and then finds no leader. */
TEST(the_time_for_which_a_write_was_held_back_counts_toward_its_deadline)
{
    struct fixture t;
    set_up(&t);
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&t.a.c, i);
    set_reachable(t.a.own, false);
    cluster_start(&t.a.c, 0);
    struct client *single = client_open(&t.a.c, 0), *cross_group = client_open(&t.a.c, 0);
    client_sendf(single, "SET k v");
    client_sendf(cross_group, "MSET a 1 b 2 c 3");
    cluster_run(&t.a.c, 5000);
    set_reachable(t.a.own, true);
    cluster_run(&t.a.c, 4000);
    assert_false(t.a.c.member[0].node->clients.writes_held || single->got.size ||
                 cross_group->got.size);
    cluster_run(&t.a.c, 3000);
    assert_true(bytes_starts_with(buf_bytes(&single->got), "-CLUSTERDOWN") &&
                cross_group->got.size);
    tear_down(&t);
}

/* EXEC is held back for most of its time, and then waits for the function libraries without a
 * majority. */
TEST(a_held_write_gets_no_new_deadline_for_fetching_its_code)
{
    struct fixture t;
    set_up(&t);
    expect(&t.a, "FUNCTION LOAD \"#!lua name=l\\nredis.register_function('f',function() end)\"",
           "$1");
    set_reachable(t.a.own, false);
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&t.a.c, i);
    cluster_start(&t.a.c, 0), cluster_start(&t.a.c, 1);
    cluster_settle(&t.a.c);
    struct client *k = client_open(&t.a.c, 0);
    client_check(k, "MULTI\r\nSET k v\r\nFCALL f 1 k", "+OK\r\n" QUEUED QUEUED);
    client_sendf(k, "EXEC");
    cluster_kill(&t.a.c, 1);
    cluster_run(&t.a.c, 9500);
    assert_true(k->conn && !k->got.size);
    cluster_run(&t.a.c, 1500);
    assert_null(k->conn);
    tear_down(&t);
}

TEST(a_node_that_has_read_a_mark_holds_writes_back_until_the_others_have_started, CI)
{
    struct fixture t;
    set_up(&t);
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&t.a.c, i);
    expect_done(&t, command(PROMOTION_FORCED, &t.b, NULL));
    cluster_start(&t.a.c, 0);
    cluster_run(&t.a.c, 12000);
    assert_true(t.a.c.member[0].node->clients.writes_held);
    expect_held_writes_to_time_out(&t.a);
    cluster_start(&t.a.c, 1), cluster_start(&t.a.c, 2);
    t.a.client = client_open(&t.a.c, 0);
    expect(&t.a, "SET k v", "-READONLY");
    tear_down(&t);
}

/* The test acts as a standby of `a` that is forced after `b` has taken over. */
TEST(a_former_primary_passes_the_mark_of_its_own_standby_on)
{
    struct fixture t;
    struct object_error error;
    set_up(&t);
    struct archive archive = archive_of(&t.a);
    switch_over(&t, &t.b, &t.a);
    assert_int_equal(retirement_mark(&archive, (struct retirement){77, 1}, &error), ARCHIVE_OK);
    AWAIT(&t, has_role(&t.b, "retired"));
    cluster_run(&t.a.c, 3000);
    assert_int_equal(write_both(&t), 0);
    expect_failure(&t, command(PROMOTION_FORCED, &t.a, NULL), "--ignore-successor");
    tear_down(&t);
}

/* The hold is what a former primary has recorded in its backup before its disks were set back. */
TEST(a_primary_whose_backup_shows_a_later_role_retires, CI)
{
    struct fixture t;
    struct object_error error;
    struct retirement hold;
    set_up(&t);
    struct archive archive = archive_of(&t.a);
    switch_over(&t, &t.b, &t.a);
    AWAIT(&t, retirement_find_hold(&archive, &hold, &error) == ARCHIVE_OK && hold.serial);
    switch_over(&t, &t.a, &t.b);
    restart(&t.a);
    assert_int_equal(write_both(&t), 1);
    hold.serial += 100;
    assert_int_equal(retirement_record_hold(&archive, hold, &error), ARCHIVE_OK);
    restart(&t.a);
    expect(&t.a, "SET k v", "-READONLY");
    tear_down(&t);
}

struct hanging_ops {
    struct object_store_ops ops;
    struct world *world;
    uint32_t host;
};

static enum object_status get_hangs(struct object_store *store, const char *name, size_t size_max,
                                    struct buf *out, struct object_error *error)
{
    const struct hanging_ops *h = (const struct hanging_ops *)store->ops;
    (void)name, (void)size_max, (void)out;
    world_delay_work(h->world, h->host, 60000 * MILLISECOND);
    return object_fail(error, "timed out");
}

TEST(a_forced_promotion_does_not_wait_for_a_store_that_hangs, CI)
{
    struct fixture t;
    set_up(&t);
    struct hanging_ops hanging = {*t.b.other->ops, t.b.c.w, cluster_leader(&t.b.c, 0)};
    hanging.ops.get = get_hangs;
    t.b.other->ops = &hanging.ops;
    cluster_run(&t.a.c, 1000);
    uint64_t began = world_now(t.a.c.w);
    expect_done(&t, command(PROMOTION_FORCED, &t.b, NULL));
    assert_in_range(world_now(t.a.c.w) - began, 5000 * MILLISECOND, 7000 * MILLISECOND);
    expect(&t.b, "SET k v", "+OK");
    tear_down(&t);
}

TEST(a_released_primary_that_is_forced_keeps_its_standby, CI)
{
    struct fixture t;
    set_up(&t);
    struct command_run r = command(PROMOTION_PLANNED, &t.b, &t.a);
    struct command_run force = command(PROMOTION_FORCED, &t.a, NULL);
    run_until(&t, &r, "PROMOTE");
    force.p.ignores_successor = true;
    expect_done(&t, force);
    cluster_run(&t.a.c, 5000);
    step(&r); /* The standby has seen the mark, so this step is too late. */
    assert_int_equal(write_both(&t), 1);
    switch_over(&t, &t.b, &t.a);
    cluster_run(&t.a.c, 5000);
    assert_int_equal(write_both(&t), 1);
    tear_down(&t);
}

static void fill_random(void *ctx, void *out, size_t size)
{
    (void)ctx;
    memset(out, 7, size);
}

static uint64_t successor_in(const struct archive *a)
{
    struct retirement mark;
    struct object_error error;
    assert_int_equal(retirement_find(a, &mark, &error), ARCHIVE_OK);
    return mark.successor;
}

static void claim(const struct archive *a)
{
    struct catalog *catalog;
    struct object_error error;
    assert_int_equal(catalog_load(a, &catalog, &error), ARCHIVE_OK);
    assert_int_equal(catalog_claim(catalog, 1, 1000, &error), ARCHIVE_OK);
    catalog_free(catalog);
}

TEST(with_a_master_key_only_a_signed_mark_counts)
{
    struct object_error error;
    struct object_bucket *bucket = object_bucket_new(1);
    struct archive plain = {object_memory_open(bucket), 1}, keyed = plain;
    keyed.keys = master_keys_parse(
        BYTES("1111111111111111111111111111111111111111111111111111111111111111\n"),
        (struct crypto_random){fill_random}, error.text, sizeof error.text);
    keyed.signing_key = master_keys_current_id(keyed.keys);
    assert_int_equal(retirement_mark(&plain, (struct retirement){5}, &error), ARCHIVE_REFUSED);
    claim(&plain);
    assert_int_equal(retirement_mark(&plain, (struct retirement){5}, &error), ARCHIVE_OK);
    assert_int_equal(successor_in(&plain), 5);
    assert_int_equal(successor_in(&keyed), 0);
    assert_int_equal(retirement_check_successor(&keyed, &error), ARCHIVE_REFUSED);

    claim(&keyed);
    assert_int_equal(retirement_check_successor(&keyed, &error), ARCHIVE_OK);
    assert_int_equal(retirement_check_successor(&plain, &error), ARCHIVE_NO_KEY);
    assert_int_equal(retirement_mark(&keyed, (struct retirement){6, 1}, &error), ARCHIVE_OK);
    assert_int_equal(successor_in(&keyed), 6);
    assert_int_equal(retirement_dismiss(&keyed, (struct retirement){6, 1}, &error), ARCHIVE_OK);
    assert_int_equal(successor_in(&keyed), 0);
    assert_int_equal(retirement_mark(&keyed, (struct retirement){6, 2}, &error), ARCHIVE_OK);
    assert_int_equal(successor_in(&keyed), 6);
    master_keys_free(keyed.keys);
    object_store_close(plain.store);
    object_bucket_free(bucket);
}

/* ---- clients ---- */

TEST(a_standby_rejects_changes_and_names_no_master)
{
    static const char *const changes[] = {"SET k v", "FLUSHALL", "ACL SETUSER u on",
                                          "CONFIG SET timeout 5", "FEED CREATE f MATCH *"};
    struct fixture t;
    set_up(&t);
    for (size_t i = 0; i < sizeof changes / sizeof *changes; i++)
        expect(&t.b, changes[i], "-READONLY this cluster is");
    expect(&t.b, "CLIENT TRACKING ON", "-ERR this cluster is not the primary");
    expect(&t.b, "ROLE", "slave");
    expect(&t.b, "REPLICAOF NO ONE", "`synod standby promote`");
    if (command_named("sentinel")) expect(&t.b, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster", "*-1");
    if (command_named("sentinel")) expect(&t.b, "SENTINEL MASTERS", "s_down");
    expect(&t.b, "SYNOD STATUS", "read-only standby");

    struct client *tracker = client_open(&t.a.c, 0);
    client_check(tracker, "CLIENT TRACKING ON", "+OK\r\n");
    struct client *subscriber = client_open(&t.a.c, 0);
    client_check(subscriber, "SUBSCRIBE +49", "*3\r\n$9\r\nsubscribe\r\n$3\r\n+49\r\n:1\r\n");
    switch_over(&t, &t.b, &t.a);
    AWAIT(&t, !tracker->conn && !subscriber->conn);
    expect(&t.a, "PUBLISH c lost", "-READONLY");
    expect(&t.a, "EVAL \"return redis.call('PUBLISH','c','lost')\" 1 k", "READONLY");
    if (command_named("sentinel")) expect(&t.b, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster", "*2");
    for (size_t i = 0; i < sizeof changes / sizeof *changes; i++) expect(&t.b, changes[i], "+OK");
    tear_down(&t);
}

TEST(maxlag_turns_old_data_into_an_error_also_after_a_restart)
{
    struct fixture t;
    set_up(&t);
    expect(&t.b, "READONLY MAXLAG 2000", "+OK");
    assert_true(has_all_writes(&t, &t.b));
    set_reachable(t.b.other, false);
    cluster_run(&t.a.c, 2000);
    expect(&t.b, "GET b", "-MASTERDOWN");
    expect(&t.b, "INFO standby", "standby_failing:1");
    restart(&t.b);
    expect(&t.b, "READONLY MAXLAG 2000", "+OK");
    expect(&t.b, "MGET a b", "-MASTERDOWN");
    expect(&t.b, "READONLY", "+OK");
    assert_true(has_all_writes(&t, &t.b));
    expect(&t.b, "READONLY MAXLAG 2000", "+OK");
    set_reachable(t.b.other, true);
    AWAIT(&t, has_all_writes(&t, &t.b));
    tear_down(&t);
}

TEST(the_rule_maxlag_gives_a_user_local_reads_without_readonly)
{
    struct fixture t;
    set_up(&t);
    expect(&t.a, "ACL SETUSER near on nopass ~* +@all maxlag=2000", "+OK");
    expect(&t.a, "ACL LIST", "maxlag=2000");
    AWAIT(&t, replies(&t.b, "AUTH near any", "+OK"));
    assert_true(has_all_writes(&t, &t.b));
    set_reachable(t.b.other, false);
    cluster_run(&t.a.c, 2500);
    expect(&t.b, "GET b", "-MASTERDOWN");
    expect(&t.b, "READONLY", "+OK"), expect(&t.b, "GET b", "-MASTERDOWN");
    expect(&t.b, "SET b 1", "-READONLY");
    expect(&t.b, "AUTH default any", "+OK");
    assert_true(has_all_writes(&t, &t.b));
    expect(&t.b, "READONLY MAXLAG 100", "+OK"), expect(&t.b, "AUTH near any", "+OK");
    expect(&t.b, "GET b", "MAXLAG of 100 ms");
    tear_down(&t);
}
