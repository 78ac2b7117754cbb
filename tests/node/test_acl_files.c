/* Edits of the ACL files of several hosts, and of one host's lanes (redis/acl/file_history.h). */
#include "cluster.h"
#include "base/prng.h"
#include "node/cluster/file_edits.h"
#include "node/core/core.h"
#include "redis/acl/password.h"
#include "redis/acl/file_history.h"

#include <stdio.h>

constexpr uint32_t NODES = 3;

static struct cluster c;
static struct client *admin[NODES];
static bool has_lanes, has_warned;
static char file[NODES][2048];
static uint64_t stall_ns; /* of each access to a file */

/* The lanes of a host share their file. */
static int on_file(void *ctx, bool writes, struct buf *text)
{
    const struct member *m = ctx;
    char *at = file[has_lanes ? 0 : m->host];
    assert_true(!m->node || world_runs_work(c.w, m->host));
    if (m->node) world_delay_work(c.w, m->host, stall_ns);
    if (writes)
        snprintf(at, sizeof *file, "%.*s", (int)text->size, (const char *)text->data);
    else
        buf_printf(text, "%s%s", *at == '#' ? "" : "# users\n", at);
    return 0;
}

static void on_log(void *ctx, enum log_level level, const char *message)
{
    (void)ctx;
    has_warned |= level == LOG_LEVEL_WARN && strstr(message, "ACL file is outdated");
}

static void write_file(uint32_t node, const char *text)
{
    snprintf(file[has_lanes ? 0 : node], sizeof *file, "user other on >x\n%s", text);
}

static void write_files(const char *text)
{
    for (uint32_t i = 0; i < NODES; i++) write_file(i, text);
}

static void start_held(bool lanes, const char *text, bool is_held)
{
    has_lanes = lanes, has_warned = false, stall_ns = 0;
    memset(admin, 0, sizeof admin);
    write_files(text);
    cluster_prepare(&c, lanes ? 1 : NODES, 1, 0);
    for (uint8_t i = 0; i < NODES; i++) {
        if (lanes && i) cluster_prepare_join(&c, i, 0, false);
        struct node_config *config = &c.member[i].config;
        config->callbacks.users_file = on_file;
        config->callbacks.log_line = on_log;
        config->hold_cluster_version = is_held;
        if (lanes) config->lanes = (struct node_lanes){{.host = 'a', .index = i}, .count = NODES};
        cluster_start(&c, i);
        if (lanes) cluster_run(&c, 2000);
    }
    cluster_settle(&c);
    cluster_run(&c, 3000);
}

static void start(bool lanes, const char *text)
{
    start_held(lanes, text, false);
}

static void restart(uint32_t node)
{
    cluster_kill(&c, node);
    admin[node] = nullptr;
    cluster_start(&c, node);
    cluster_settle(&c);
    cluster_run(&c, 3000);
}

static void restart_all(uint32_t first)
{
    for (uint32_t i = 0; i < NODES; i++) restart((first + i) % NODES);
}

static void edit_all(const char *text, uint32_t first)
{
    write_files(text);
    restart_all(first);
}

static void call(uint32_t node, const char *line)
{
    SCOPED_BUF storage = {};
    if (!admin[node]) admin[node] = client_open(&c, node);
    client_sendf(admin[node], "%s", line);
    struct bytes reply = client_reply(admin[node], &storage);
    if (reply.data[0] == '-') fail_msg("%s: %.*s", line, (int)reply.size, reply.data);
    cluster_run(&c, 100);
}

static void load(uint32_t node, const char *text)
{
    write_files(text);
    call(node, "ACL LOAD");
}

static void save_to_all(uint32_t node)
{
    call(node, "ACL SAVE");
    for (uint32_t i = 0; i < NODES && !has_lanes; i++) memmove(file[i], file[node], sizeof *file);
}

/* Expects that on all nodes the user is as in the line "user NAME RULES", or absent for nullptr. */
static void expect_user(const char *name, const char *rules)
{
    SCOPED_BUF line = {}, hashed = {}, wanted = {};
    struct users *model = users_decode(BYTES(""));
    if (rules) buf_printf(&line, "user %s %s", name, rules);
    password_hash_file(buf_bytes(&line), &hashed);
    assert_true(users_load(model, buf_bytes(&hashed), &wanted));
    if (rules) user_describe(users_find(model, bytes_str(name)), &wanted);
    users_release(model);
    for (uint32_t i = 0; i < NODES; i++) {
        SCOPED_BUF got = {};
        const struct user *u = users_find(c.member[i].node->access.users, bytes_str(name));
        if (u) user_describe(u, &got);
        if (!bytes_equal(buf_bytes(&got), buf_bytes(&wanted)))
            fail_msg("%s %u has %s as '%.*s', not as '%s'", has_lanes ? "lane" : "host", i, name,
                     (int)got.size, got.data, rules ? rules : "");
    }
}

static void expect_reported(uint32_t node, const char *names)
{
    struct bytes got = file_edits_outdated_users(c.member[node].node);
    if (!bytes_equal(got, bytes_str(names)))
        fail_msg("node %u reports '%.*s', not '%s'", node, (int)got.size, got.data, names);
}

#define FOR_HOSTS_AND_LANES(text)                                                                  \
    for (int lanes = 0; lanes < 2 && (start(lanes, text), true); cluster_deinit(&c), lanes++)

TEST(an_edit_revokes_the_patterns_and_passwords_that_commands_have_given, CI)
{
    FOR_HOSTS_AND_LANES("user bob on >p1 ~* +get")
    {
        call(1, "ACL SETUSER bob resetpass >p2 resetkeys ~a:* ~b:*");
        edit_all("user bob on >p1 ~a:* +get", 0);
        expect_user("bob", "on >p2 ~a:* +get");
        expect_reported(0, "bob"), has_warned = false;
        edit_all("user bob on >p3 ~a:* +get", 2);
        expect_user("bob", "on >p3 ~a:* +get");
        assert_false(has_warned);
    }
}

TEST(a_saved_line_can_be_widened_and_restricted_again, CI)
{
    FOR_HOSTS_AND_LANES("")
    {
        call(0, "ACL SETUSER bob on >p1 ~a:*");
        save_to_all(1);
        edit_all("user bob on >p1 ~*", 0);
        expect_user("bob", "on >p1 ~*");
        edit_all("user bob on >p1 ~a:*", 2);
        expect_user("bob", "on >p1 ~a:*");
    }
}

TEST(a_saved_file_undoes_no_later_command)
{
    FOR_HOSTS_AND_LANES("user bob on >p1 ~a")
    {
        call(0, "ACL SETUSER bob >p2 ~b"), call(0, "ACL SETUSER gone on >p1");
        save_to_all(1);
        call(0, "ACL SETUSER bob >p3 resetkeys"), call(0, "ACL DELUSER gone");
        restart_all(2);
        expect_user("bob", "on >p1 >p2 >p3");
        expect_user("gone", nullptr);
    }
}

TEST(an_edit_applies_through_a_node_that_has_missed_acl_load, CI)
{
    FOR_HOSTS_AND_LANES("user bob on >p1")
    {
        load(0, "user bob on >p2");
        write_files("user bob on >p3");
        for (uint32_t i = 1; i <= NODES; i++) restart(i % NODES), expect_user("bob", "on >p3");
        edit_all("user bob on >p4", 2);
        expect_user("bob", "on >p4");
        load(0, "user bob on >p5");
        edit_all("user bob on >p4 ~a", 1);
        expect_user("bob", "on >p4 ~a");
    }
}

TEST(an_edit_disables_and_removes_users_although_an_earlier_save_had_done_so)
{
    start(false, "user bob on >p1\nuser eve on >p1");
    call(0, "ACL SETUSER bob off"), call(0, "ACL DELUSER eve"), call(0, "ACL SAVE");
    call(0, "ACL SETUSER bob on"), call(0, "ACL SETUSER eve on >p2");
    edit_all("user bob off >p1", 0);
    expect_user("bob", "off >p1"), expect_user("eve", nullptr);
    cluster_deinit(&c);
}

TEST(an_edit_applies_rights_and_passwords_that_an_earlier_save_had)
{
    start(false, "user bob on >p1 ~*");
    call(0, "ACL SETUSER bob resetpass >p2 resetkeys ~a"), call(0, "ACL SAVE");
    call(0, "ACL SETUSER bob >p3 ~*");
    edit_all("user bob on >p2 ~a", 0);
    expect_user("bob", "on >p2 ~a");
    cluster_deinit(&c);
}

TEST(an_edit_to_a_password_that_a_command_has_removed_leaves_neither)
{
    start(false, "user bob on >p1 >p2");
    call(0, "ACL SETUSER bob <p1");
    edit_all("user bob on >p2", 0);
    edit_all("user bob on >p1", 1);
    expect_user("bob", "on");
    restart(1), expect_reported(1, "bob");
    edit_all("user bob on >p3", 2);
    expect_user("bob", "on >p3");
    expect_reported(1, "");
    cluster_deinit(&c);
}

TEST(a_file_that_is_put_back_after_a_save_revokes_the_saved_logins)
{
    const char *text = "user bob on >p1\nuser eve on >p1";
    start(false, text);
    call(0, "ACL SETUSER bob resetpass >p2"), call(0, "ACL SETUSER eve nopass"),
        call(0, "ACL SAVE");
    write_file(0, text), restart(0);
    expect_user("bob", "on"), expect_user("eve", "on >p1");
    assert_true(has_warned);
    cluster_deinit(&c);
}

/* Variables, and files that an init container copies, change only at each node's restart. */
TEST(a_rolling_edit_undoes_no_restriction_between_the_restarts)
{
    const char *text = "user bob on >p1\nuser eve on >p2 ~*";
    start(false, "user bob off >p1\nuser eve on >p1 ~a");
    write_file(0, text), restart(0);
    call(0, "ACL SETUSER bob off"), call(0, "ACL SETUSER eve >p3 resetkeys ~a");
    write_file(1, text), restart(1);
    expect_user("bob", "off >p1"), expect_user("eve", "on >p2 ~a");
    assert_true(has_warned);
    cluster_deinit(&c);
}

TEST(a_line_with_a_password_ends_nopass_although_a_command_has_removed_that_password)
{
    start(false, "user bob on nopass");
    call(0, "ACL SETUSER bob >p1"), call(0, "ACL SETUSER bob nopass");
    call(0, "CONFIG SET requirepass p1"), call(0, "CONFIG SET requirepass \"\"");
    write_file(1, "user bob on >p1\nuser default on >p1 ~* &* +@all"), restart(1);
    expect_user("bob", "on >p1"), expect_user("default", "on >p1 ~* &* +@all");
    cluster_deinit(&c);
}

TEST(a_line_does_not_replace_requirepass_by_a_password_that_a_command_has_removed)
{
    start(false, "");
    call(0, "CONFIG SET requirepass p1"), call(0, "CONFIG SET requirepass \"\"");
    for (uint32_t i = 0; i < NODES; i++) c.member[i].config.password = "option";
    edit_all("user default on >p1 ~* &* +@all", 0);
    expect_user("default", "on >option ~* &* +@all");
    expect_reported(0, "default");
    cluster_deinit(&c);
}

TEST(each_start_reports_a_login_that_the_file_forbids)
{
    start(false, "user bob off >p1\nuser eve on >p1\nuser ann on >p1\nuser cid on >p1 >p2");
    call(0, "ACL SETUSER bob on"), call(0, "ACL SETUSER eve >p2");
    call(0, "ACL SETUSER ann nopass"), call(0, "ACL SETUSER cid <p2");
    for (int i = 0; i < 2; i++) restart(1), expect_reported(1, "bob, eve, ann");
    call(1, "ACL LOAD"), expect_reported(1, "");
    cluster_deinit(&c);
}

TEST(acl_save_runs_after_a_transaction)
{
    start(false, "");
    call(0, "ACL SETUSER bob");
    client_check(admin[0], "MULTI\r\nSET k 1\r\nACL SAVE\r\nEXEC",
                 "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n+OK\r\n");
    assert_non_null(strstr(file[0], "user bob"));
    client_check(admin[0], "MULTI\r\nACL SAVE\r\nEXEC", "+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n");
    cluster_deinit(&c);
}

TEST(a_restriction_applies_again_if_a_command_of_unknown_order_has_lifted_it)
{
    const char *text = "user bob off >p1\nuser eve on >p1 ~a";
    start(false, "user bob on >p1\nuser eve on >p1 >p2 ~*\nuser ann on >p1");
    write_file(0, text), restart(0);
    call(0, "ACL SETUSER bob on"), call(0, "ACL SETUSER eve >p2 ~b");
    call(0, "ACL SETUSER ann on >p2");
    write_file(1, text), restart(1);
    expect_user("bob", "off >p1"), expect_user("eve", "on >p1 ~a"), expect_user("ann", nullptr);
    expect_reported(1, "bob, eve, ann");
    cluster_deinit(&c);
}

TEST(a_node_that_catches_up_with_one_edit_after_another_changes_nothing)
{
    const char *first = "user bob off >p1\nuser eve on >p1", *second = "user bob off >p1";
    start(false, "user bob on >p1\nuser eve on >p1");
    write_file(0, first), restart(0), write_file(0, second), restart(0);
    call(0, "ACL SETUSER bob ~a");
    write_file(1, first), restart(1), write_file(1, second), restart(1);
    expect_user("bob", "off >p1 ~a"), expect_user("eve", nullptr);
    expect_reported(1, "");
    cluster_deinit(&c);
}

TEST(a_restriction_that_was_rolled_back_applies_again_through_any_node)
{
    const char *wide = "user bob on >p1 >p2 ~*", *narrow = "user bob on >p1 ~a";
    start(false, wide);
    write_file(0, narrow), restart(0), write_file(0, wide), restart(0);
    expect_user("bob", "on >p1 >p2 ~*");
    write_file(1, narrow), restart(1);
    expect_user("bob", "on >p1 ~a");
    assert_true(has_warned); /* that file might just as well be outdated */
    write_file(1, wide), restart(1);
    expect_user("bob", "on >p1 >p2 ~*");
    assert_int_equal(file_edits_outdated_users(c.member[1].node).size, 0);
    cluster_deinit(&c);
}

TEST(in_a_conflict_a_user_keeps_only_what_both_allow_until_acl_load)
{
    const char *rules = "on >p1 ~a:* %R~b &x &y +get +set +config db=0,1 maxops=5 (~s +del)";
    SCOPED_BUF line = {};
    start(false, "user bob on >p1\nuser eve on >p1");
    buf_printf(&line, "user bob %s%c", rules, 0);
    call(0, "ACL SETUSER bob ~a:* %R~b &x &y +get +set +config db=0,1 maxops=5 \"(~s +del)\"");
    call(0, "ACL SETUSER bob reset on >p1 ~a:1 ~b ~c &y &z +get +del +config|get db=1,2");
    call(0, "ACL DELUSER eve"), call(0, "ACL SETUSER eve on >p2");
    write_file(0, (const char *)line.data), restart(0);
    expect_user("bob", "on >p1 %R~b ~a:1 &y +get +config|get db=1 maxops=5");
    expect_user("eve", nullptr);
    assert_true(bytes_equal(file_edits_outdated_users(c.member[0].node), BYTES("bob, eve")));
    call(0, "ACL LOAD");
    expect_user("bob", rules);
    assert_int_equal(file_edits_outdated_users(c.member[0].node).size, 0);
    cluster_deinit(&c);
}

TEST(a_slow_file_delays_only_acl_load_and_acl_save)
{
    start(false, "user bob on >p1");
    stall_ns = 1500 * MILLISECOND;
    load(0, "user bob on >p2"), call(0, "ACL SAVE");
    expect_user("bob", "on >p2");
    cluster_run(&c, 5000);
    stall_ns = 60000 * MILLISECOND;
    client_sendf(admin[0], "ACL SAVE\r\nACL LOAD");
    cluster_run(&c, 100);
    client_check(client_open(&c, 0), "SET k 1\r\nACL SETUSER eve", "+OK\r\n+OK\r\n");
    cluster_run(&c, 30000);
    assert_true(bytes_glob(BYTES("-*cannot access*\n-*"), buf_bytes(&admin[0]->got), false));
    stall_ns = 0, admin[0] = nullptr;
    cluster_run(&c, 60000);
    call(0, "ACL SAVE");
    assert_non_null(strstr(file[0], "user eve"));
    cluster_deinit(&c);
}

TEST(an_edit_of_unknown_age_narrows_but_does_not_widen_what_a_command_has_changed)
{
    start(false, "user bob off >p1\nuser eve on >p1\nuser ann on >p1");
    call(0, "ACL SETUSER bob on +get"), call(0, "ACL SETUSER bob off -@all");
    call(0, "ACL SETUSER eve ~a:*"), call(0, "ACL SETUSER eve resetkeys ~a:b*");
    call(0, "ACL SETUSER ann ~a:b*"), call(0, "ACL SETUSER ann resetkeys ~a:* +get");
    edit_all("user bob on >p1 +get\nuser eve on >p1 ~a:*\nuser ann on >p1 ~a:b*", 0);
    expect_user("bob", "off >p1"), expect_user("eve", "on >p1 ~a:b*");
    expect_user("ann", "on >p1 ~a:b*");
    assert_true(has_warned);
    cluster_deinit(&c);
}

/* The same holds for a standby, whose nodes never run ACL LOAD. */
TEST(a_node_removes_a_user_that_its_file_had_only_between_two_starts)
{
    start(false, "");
    load(0, "user bob on >p1");
    write_file(1, "");
    restart(1);
    expect_user("bob", nullptr);
    cluster_deinit(&c);
}

TEST(a_node_that_was_down_undoes_no_change_that_followed_the_edit_of_its_file)
{
    start(false, "user bob on >p1 ~a");
    cluster_kill(&c, 2), cluster_run(&c, 3000);
    load(0, "user bob on >p2 ~*\nuser eve on >p1");
    write_file(0, "user bob on >p3 ~b"), call(0, "ACL LOAD");
    cluster_start(&c, 2), cluster_settle(&c), cluster_run(&c, 3000);
    expect_user("bob", "on >p3 ~b"), expect_user("eve", nullptr);
    assert_true(has_warned);
    cluster_deinit(&c);
}

TEST(an_older_file_that_arrives_late_restores_no_login_but_a_rollback_does)
{
    const char *older = "user bob on >p2\nuser eve on >p1";
    start(false, "user bob on >p1");
    write_file(0, older), restart(0);
    write_file(0, "user bob on >p3"), restart(0);
    restart(1);
    write_file(1, older), restart(1);
    expect_user("bob", "on >p3"), expect_user("eve", nullptr);
    write_file(0, older), restart(0);
    expect_user("bob", "on >p2"), expect_user("eve", "on >p1");
    cluster_deinit(&c);
}

TEST(a_loaded_file_undoes_no_later_command)
{
    FOR_HOSTS_AND_LANES("")
    {
        load(0, "user bob on >p1 ~a");
        call(0, "ACL SETUSER bob >p2"), call(0, "ACL SETUSER bob <p1 ~b");
        restart_all(1);
        expect_user("bob", "on >p2 ~a ~b");
    }
}

TEST(a_restart_never_disturbs_rotations_by_commands, CI)
{
    FOR_HOSTS_AND_LANES("user bob on >p1")
    {
        call(0, "ACL SETUSER bob >p2 <p1 ~a");
        write_files("user bob on >p2");
        call(0, "ACL SETUSER bob >p3");
        restart(1);
        expect_user("bob", "on >p2 >p3 ~a");
        call(0, "ACL SETUSER bob <p2");
        write_files("user bob on >p3");
        call(0, "ACL SETUSER bob >p4 <p3");
        restart_all(0);
        expect_user("bob", "on >p4 ~a");
        edit_all("user bob on >p1 >p5", 0);
        assert_true(has_warned);
        expect_user("bob", "on >p5 ~a");
        load(0, "user bob on >p1");
        expect_user("bob", "on >p1");
    }
}

TEST(a_deleted_user_does_not_come_back_through_an_older_file, CI)
{
    FOR_HOSTS_AND_LANES("user ann on >p1")
    {
        load(0, "user ann on >p1 ~a\nuser bob on >p1\nuser cid on >p1");
        call(0, "ACL DELUSER ann cid");
        edit_all("user ann on >p2 ~a\nuser cid on >p1", 0);
        expect_user("ann", nullptr), expect_user("bob", nullptr), expect_user("cid", nullptr);
        assert_true(has_warned);
        edit_all("", 2);
        edit_all("user ann on >p1\nuser bob on >p1 ~b\nuser cid on >p2", 1);
        expect_user("ann", nullptr), expect_user("bob", "on >p1 ~b"), expect_user("cid", "on >p2");
    }
}

TEST(a_new_line_replaces_a_user_of_a_command_but_does_not_revive_it, CI)
{
    FOR_HOSTS_AND_LANES("")
    {
        call(0, "ACL SETUSER ann on >p1 ~*"), call(0, "ACL SETUSER bob on >p1 ~*");
        call(0, "ACL SETUSER cid on >p1"), call(0, "ACL SETUSER bob resetpass >p2");
        write_files("user ann on >p2 ~a\nuser bob on >p1 ~a\nuser cid on >p1");
        call(0, "ACL DELUSER cid");
        restart_all(1);
        expect_user("ann", "on >p2 ~a"), expect_user("bob", "on >p2 ~a");
        expect_user("cid", nullptr);
    }
}

static void finish_upgrade(void)
{
    for (uint32_t i = 0; i < NODES; i++) c.member[i].config.hold_cluster_version = false;
    restart_all(0);
    call(0, "CONFIG SET cluster-version 28");
}

TEST(a_file_that_returns_after_its_users_were_kept_undoes_no_command)
{
    start_held(false, "user ann on >old\nuser bob on >p1", true);
    call(0, "ACL SETUSER ann resetpass >new"), call(0, "ACL DELUSER bob");
    finish_upgrade();
    snprintf(file[1], sizeof *file, "#keep");
    restart(1);
    client_check(client_open(&c, 1), "ACL LOAD", "-ERR this node was started without --aclfile");
    write_file(1, "user ann on >old\nuser bob on >p1\nuser cid on >p1");
    restart(1);
    expect_user("ann", "on >new"), expect_user("bob", nullptr), expect_user("cid", "on >p1");
    cluster_deinit(&c);
}

static bool is_latest(const char *text)
{
    SCOPED_BUF hashed = {}, row = {}, error = {};
    struct users *all = users_decode(BYTES(""));
    password_hash_file(bytes_str(text), &hashed);
    assert_true(users_load(all, buf_bytes(&hashed), &error));
    users_encode(all, &row);
    users_release(all);
    cluster_run(&c, 2000);
    return file_history_is_latest(buf_bytes(&c.member[0].node->access.row), buf_bytes(&row));
}

TEST(the_cluster_knows_its_latest_file_after_an_upgrade_a_load_a_save_and_an_edit)
{
    const char *first = "user other on >x\nuser ann on >p1";
    start_held(false, "user ann on >p1", true);
    finish_upgrade();
    assert_true(is_latest(first));
    load(1, "user ann on >p2");
    assert_true(is_latest(file[1]) && !is_latest(first));
    call(0, "ACL SETUSER bob on >p1"), call(2, "ACL SAVE");
    assert_true(is_latest(file[2]) && !is_latest(file[1]));
    write_file(0, "user ann on >p3"), restart(0);
    assert_true(is_latest(file[0]) && !is_latest(file[2]));
    cluster_deinit(&c);
}

TEST(during_an_upgrade_an_edit_overrides_no_command_and_creates_no_user)
{
    start_held(false, "user ann on >p1\nuser bob on >p1 ~*\nuser cid on >p1", true);
    cluster_kill(&c, 2), cluster_run(&c, 3000);
    load(0, "user ann on >p2\nuser bob on >p1 ~*\nuser cid on >p1\nuser dan on >p1");
    call(0, "ACL SETUSER ann >p3 <p2"), call(0, "ACL DELUSER dan");
    cluster_start(&c, 2), cluster_settle(&c), cluster_run(&c, 3000);
    for (uint32_t i = 0; i < NODES; i++) c.member[i].config.hold_cluster_version = false;
    edit_all("user ann on >p2\nuser bob on >p2 ~a:*\nuser dan on >p1", 1);
    assert_true(has_warned);
    call(0, "ACL SETUSER bob >p3 ~b:*");
    expect_user("ann", "on >p3"), expect_user("bob", "on >p2 >p3 ~a:* ~b:*");
    expect_user("cid", nullptr), expect_user("dan", nullptr);
    SCOPED_BUF row = {};
    users_encode(c.member[0].node->access.users, &row);
    assert_int_equal(row.size, c.member[0].node->access.row.size);

    call(0, "CONFIG SET cluster-version 28");
    edit_all("user ann on >p2 >p4\nuser bob on >p4 ~c:*\nuser dan on >p1", 2);
    expect_user("ann", "on >p4"), expect_user("bob", "on >p4 ~c:*"), expect_user("dan", nullptr);
    cluster_deinit(&c);
}

TEST(the_history_is_bounded_and_a_node_that_it_does_not_reach_restores_nothing, CI)
{
    SCOPED_BUF line = {};
    start(false, "user bob on >p1");
    cluster_kill(&c, 2), cluster_run(&c, 3000);
    load(0, "user bob on >p2\nuser eve on >p1");
    call(0, "ACL SETUSER bob resetpass >p3"), call(0, "ACL DELUSER eve");
    for (int i = 0; i < 250; i++) {
        buf_clear(&line);
        buf_printf(&line, "ACL SETUSER u%d", i);
        for (int k = 0; k < 40; k++) buf_printf(&line, " >%d", k);
        client_sendf(admin[0], "%.*s\r\nACL DELUSER u%d", (int)line.size, line.data, i);
        client_expect(admin[0], "+OK\r\n:1\r\n");
    }
    assert_in_range(c.member[0].node->access.row.size, FILE_HISTORY_LOSSES_MAX * 12, 120 << 10);
    cluster_start(&c, 2), restart_all(0);
    expect_user("bob", "on >p3"), expect_user("eve", nullptr);
    cluster_deinit(&c);
}

/* ---- a model of what the operator means ---- */

constexpr uint32_t FIRST_SEED = 31; /* it meets a conflict */
constexpr uint32_t USERS = 2;
constexpr uint32_t FILE_PASSWORDS = 4; /* commands use each of the higher numbers once */
constexpr uint32_t NO_PATTERN = 3;

struct model_user {
    bool exists, on;
    uint64_t passwords; /* bit i stands for the password "pI" */
    uint32_t pattern;
};

struct model {
    struct prng random;
    struct model_user line[USERS], user[USERS];
    uint64_t retired[USERS];
    struct {
        uint32_t patterns; /* one bit each */
        bool on;
    } lost[USERS]; /* since the files last changed */
    uint32_t next_password;
};

static uint32_t pick(struct model *m, uint32_t count)
{
    return (uint32_t)prng_below(&m->random, count);
}

static void put_rules(const struct model_user *u, struct buf *out)
{
    buf_printf(out, u->on ? "on" : "off");
    if (u->pattern != NO_PATTERN) buf_printf(out, " ~k%u", u->pattern);
    for (uint32_t i = 0; i < 64; i++)
        if (u->passwords >> i & 1) buf_printf(out, " >p%u", i);
}

static const char *string_of(struct buf *b)
{
    buf_u8(b, 0);
    return (const char *)b->data;
}

/* Changes a part of a line, and the same part of its user. Small ranges make values return. */
static void edit_model(struct model *m, uint32_t i)
{
    struct model_user *line = &m->line[i], *u = &m->user[i];
    uint64_t password = 1ull << pick(m, FILE_PASSWORDS);
    if (m->retired[i] & password) password = 1ull << m->next_password++;
    uint32_t kind = pick(m, 6);
    if (!line->exists)
        *u = *line = (struct model_user){true, true, password, pick(m, 3)};
    else if (kind == 0)
        u->exists = line->exists = false;
    else if (kind == 1)
        u->on = line->on = !line->on;
    else if (kind < 4)
        u->pattern = line->pattern = (line->pattern + 1 + pick(m, 2)) % NO_PATTERN;
    else if (line->passwords != password)
        u->passwords = line->passwords = password;
}

static void edit_files(struct model *m)
{
    SCOPED_BUF text = {};
    for (uint32_t i = 0; i < USERS; i++) {
        if (pick(m, 4)) edit_model(m, i);
        if (!m->line[i].exists) continue;
        buf_printf(&text, "user u%u ", i), put_rules(&m->line[i], &text), buf_u8(&text, '\n');
    }
    write_files(string_of(&text));
}

static void run_command(struct model *m)
{
    SCOPED_BUF line = {};
    uint32_t i = pick(m, USERS);
    struct model_user *u = &m->user[i];
    uint64_t before = u->exists ? u->passwords : 0, kept = pick(m, 2) ? before : 0;
    *u = (struct model_user){pick(m, 5), pick(m, 4), kept | 1ull << m->next_password++, pick(m, 3)};
    m->retired[i] |= u->exists ? before & ~kept : before;
    buf_printf(&line, "ACL %s u%u ", u->exists ? "SETUSER" : "DELUSER", i);
    if (u->exists) buf_printf(&line, "reset "), put_rules(u, &line);
    call(pick(m, NODES), string_of(&line));
}

/* Some nodes crash once more, before or after they have sent their edit. */
static void restart_in_any_order(struct model *m)
{
    for (uint32_t i = 0, node = pick(m, NODES), step = 1 + pick(m, 2); i < NODES; i++) {
        node = (node + step) % NODES;
        if (!pick(m, 3)) {
            cluster_kill(&c, node), cluster_start(&c, node);
            cluster_run(&c, pick(m, 200));
        }
        restart(node);
    }
}

/* An edit to a lost value leaves what both allow, and no two patterns overlap. */
static void narrow_conflicts(struct model *m, const struct model *before)
{
    for (uint32_t i = 0; i < USERS; i++) {
        struct model_user *u = &m->user[i];
        if (!before->user[i].exists) continue;
        if (u->pattern != before->user[i].pattern && m->lost[i].patterns >> u->pattern & 1)
            u->pattern = NO_PATTERN;
        if (m->lost[i].on && !before->user[i].on) u->on = false;
    }
}

static bool is_same_line(const struct model_user *a, const struct model_user *b)
{
    return a->exists == b->exists &&
           (!a->exists ||
            (a->on == b->on && a->passwords == b->passwords && a->pattern == b->pattern));
}

static void note_losses(struct model *m, const struct model *before)
{
    bool is_edited = false;
    for (uint32_t i = 0; i < USERS; i++) {
        const struct model_user *was = &before->user[i], *u = &m->user[i];
        is_edited |= !is_same_line(&before->line[i], &m->line[i]);
        if (!was->exists) continue;
        if (!u->exists || u->pattern != was->pattern) m->lost[i].patterns |= 1u << was->pattern;
        m->lost[i].on |= was->on && (!u->exists || !u->on);
    }
    if (is_edited) memset(m->lost, 0, sizeof m->lost);
}

static void run_step(struct model *m)
{
    const struct model before = *m;
    uint32_t kind = pick(m, 8), node = pick(m, NODES);
    if (kind < 2) {
        edit_files(m), restart_in_any_order(m), narrow_conflicts(m, &before);
    } else if (kind < 4) {
        edit_files(m), call(node, "ACL LOAD");
        memcpy(m->user, m->line, sizeof m->user);
    } else if (kind == 4) {
        save_to_all(node);
        memcpy(m->line, m->user, sizeof m->user);
    } else if (kind == 5) {
        restart(node);
    } else {
        run_command(m);
    }
    note_losses(m, &before);
}

TEST(random_edits_loads_saves_commands_and_crashes_do_what_the_operator_means, CI)
{
    for (uint32_t seed = 0; seed < test_rounds(10); seed++) {
        struct model m = {.next_password = FILE_PASSWORDS};
        prng_init(&m.random, FIRST_SEED + seed);
        start((FIRST_SEED + seed) % 2, "");
        for (int step = 0; step < 30; step++) {
            run_step(&m);
            for (uint32_t i = 0; i < USERS; i++) {
                SCOPED_BUF rules = {};
                put_rules(&m.user[i], &rules);
                expect_user(i ? "u1" : "u0", m.user[i].exists ? string_of(&rules) : nullptr);
            }
        }
        cluster_deinit(&c);
    }
}

/* ---- each node has its own file, and no order of edits and commands is known ---- */

static struct model_user random_user(struct model *m)
{
    return (struct model_user){pick(m, 6), pick(m, 3), pick(m, 8), pick(m, NO_PATTERN)};
}

static void put_rules_or_nopass(const struct model_user *u, struct buf *out)
{
    put_rules(u, out);
    if (!u->passwords) buf_printf(out, " nopass");
}

/* Returns one bit for each of the model's passwords that `u` accepts, and one for any other. */
static uint64_t accepted_passwords(const struct user *u)
{
    uint64_t bits = u->nopass ? 15 : 0;
    for (uint8_t i = 0; i < 3; i++) {
        SCOPED_BUF hash = {};
        password_hash(bytes_of((uint8_t[]){'p', '0' + i}, 2), &hash);
        for (size_t at = 0; at < u->hashes.size; at += USER_HASH_SIZE)
            bits |= (uint64_t)!memcmp(u->hashes.data + at, hash.data, USER_HASH_SIZE) << i;
    }
    return bits;
}

static void expect_closed(uint32_t node, const struct model_user *was, const struct model_user *is)
{
    SCOPED_BUF rules = {};
    const struct user *u = users_find(c.member[(node + 1) % NODES].node->access.users, BYTES("u"));
    if (!u) return;
    if (!is->exists) {
        assert_false(was->exists);
        return;
    }
    uint64_t forbidden = is->passwords ? accepted_passwords(u) & ~is->passwords : 0;
    if (!was->exists || was->on) assert_true(is->on || !u->on);
    if (was->exists) assert_int_equal(forbidden & was->passwords, 0);
    if (!was->exists || was->passwords != is->passwords) assert_false(forbidden && u->nopass);
    user_describe(u, &rules);
    const char *text = string_of(&rules);
    for (uint32_t i = 0; i < NO_PATTERN && (!was->exists || was->pattern != is->pattern); i++)
        assert_true(i == is->pattern || !strstr(text, (char[]){'~', 'k', (char)('0' + i), 0}));
    if (u->on && accepted_passwords(u) && (forbidden || !is->on)) expect_reported(node, "u");
}

static void run_unordered_step(struct model *m, struct model_user *lines)
{
    SCOPED_BUF text = {};
    uint32_t kind = pick(m, 6), node = pick(m, NODES);
    struct model_user was = lines[node], u = pick(m, 2) ? random_user(m) : lines[pick(m, NODES)];
    if (kind < 2) {
        buf_printf(&text, u.exists ? "ACL SETUSER u reset " : "ACL DELUSER u");
        if (u.exists) put_rules_or_nopass(&u, &text);
        return call(node, string_of(&text));
    }
    if (u.exists) buf_printf(&text, "user u "), put_rules_or_nopass(&u, &text);
    write_file(node, string_of(&text));
    lines[node] = u;
    if (kind == 2) return call(node, "ACL LOAD");
    restart(node);
    expect_closed(node, &was, &u);
}

TEST(after_a_start_the_cluster_allows_nothing_that_the_file_has_just_come_to_forbid, CI)
{
    for (uint32_t seed = 0; seed < test_rounds(20); seed++) {
        struct model m = {};
        struct model_user lines[NODES] = {};
        prng_init(&m.random, seed);
        start(false, "");
        for (int step = 0; step < 60; step++) run_unordered_step(&m, lines);
        cluster_deinit(&c);
    }
}
