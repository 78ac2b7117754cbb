/* The options that must be the same on all nodes (node/cluster/agreed_options.h), and the CONFIG
 * parameters that change alone. */
#include "cluster.h"
#include "base/array.h"

#include <stdio.h>

static void expect_reply(struct cluster *c, uint32_t node, const char *line, const char *text)
{
    SCOPED_BUF storage = {0};
    struct client *k = client_open(c, node);
    client_sendf(k, "%s", line);
    struct bytes reply = client_reply(k, &storage);
    if (!memmem(reply.data, reply.size, text, strlen(text)))
        fail_msg("%s: expected %s in %.*s", line, text, (int)reply.size, (const char *)reply.data);
    client_close(k);
}

/* Starts the node with its current config. `refusal` is NULL if the cluster must accept it. */
static void restart(struct cluster *c, uint32_t node, const char *refusal)
{
    struct member *m = &c->member[node];
    if (m->node) cluster_kill(c, node);
    m->may_exit = refusal;
    m->fatal_message[0] = 0;
    cluster_start(c, node);
    cluster_run(c, 5000);
    if (refusal && !strstr(m->fatal_message, refusal))
        fail_msg("expected '%s' in '%s'", refusal, m->fatal_message);
    if (!refusal) assert_true(node_is_active(m->node));
}

static void start_with(struct cluster *c, void (*configure)(struct node_config *))
{
    cluster_prepare(c, 3, 1, 3);
    for (uint32_t i = 0; i < 3; i++) configure(&c->member[i].config), cluster_start(c, i);
    cluster_run(c, 3000);
}

static void set_target(struct node_config *c)
{
    c->backup_target = "s3://a";
}

static void set_databases(struct node_config *c)
{
    c->databases = 4;
}

static void set_lease(struct node_config *c)
{
    c->timing.lease_ms = 800;
}

static void set_password(struct node_config *c)
{
    c->password = "secret";
}

static void set_scripting(struct node_config *c)
{
    c->scripting_disabled = true;
}

static void set_tls_only(struct node_config *c)
{
    c->tls_only = true;
}

static void set_tls_port(struct node_config *c)
{
    c->tls_port_offset = 1;
}

static void clear_options(struct node_config *c)
{
    c->backup_target = c->password = NULL;
    c->databases = 0, c->timing.lease_ms = 0, c->tls_port_offset = 0;
    c->scripting_disabled = c->tls_only = false;
}

static const struct {
    void (*set)(struct node_config *);
    const char *refusal;
} cases[] = {{set_target, "backup-target is 'none' on this node, but 's3://a' in the cluster"},
             {set_databases, "databases is '16' on this node, but '4'"},
             {set_lease, "correct --slow-timers"},
             {set_password, "requirepass is 'no' on this node, but 'yes'"},
             {set_scripting, "`synod set agreed-change scripting`"},
             {set_tls_only, "tls-only is 'no'"},
             {set_tls_port, "correct --tls-port"}};

TEST(a_member_that_restarts_without_an_agreed_option_stops_until_it_has_it_again, CI)
{
    for (size_t i = 0; i < COUNT_OF(cases); i++) {
        struct cluster c;
        start_with(&c, cases[i].set);
        clear_options(&c.member[0].config);
        restart(&c, 0, cases[i].refusal);
        assert_int_not_equal(cluster_leader(&c, 0), UINT32_MAX);
        cases[i].set(&c.member[0].config);
        restart(&c, 0, NULL);
        cluster_deinit(&c);
    }
}

TEST(a_node_without_an_agreed_option_cannot_join_until_it_has_it, CI)
{
    for (size_t i = 0; i < COUNT_OF(cases); i++) {
        struct cluster c;
        start_with(&c, cases[i].set);
        cluster_prepare_join(&c, 3, 1, false);
        clear_options(&c.member[3].config);
        restart(&c, 3, cases[i].refusal);
        assert_non_null(strstr(c.member[3].fatal_message, "does not let this node join"));
        cases[i].set(&c.member[3].config);
        restart(&c, 3, NULL);
        assert_int_equal(node_id(c.member[3].node), 4);
        cluster_deinit(&c);
    }
}

TEST(a_refused_node_is_declared_dead_and_can_still_join)
{
    struct cluster c;
    start_with(&c, set_databases);
    expect_reply(&c, 0, "SYNOD SET dead-node-timeout-ms 10000", "+OK");
    cluster_run(&c, 20000); /* the time before the join must not count */
    cluster_prepare_join(&c, 3, 1, false);
    clear_options(&c.member[3].config);
    restart(&c, 3, "does not let this node join");
    expect_reply(&c, 0, "SYNOD STATUS", "\"joining\"");
    expect_reply(&c, 0, "CLIENT PAUSE 1", "node 4 did not confirm");
    cluster_run(&c, 10000);
    expect_reply(&c, 0, "CLIENT PAUSE 1", "+OK");
    expect_reply(&c, 0, "SYNOD STATUS FINDINGS", "node 4 is dead");

    set_databases(&c.member[3].config);
    restart(&c, 3, NULL);
    expect_reply(&c, 3, "SET a 1", "+OK");
    expect_reply(&c, 0, "SYNOD NODE DRAIN 4", "+OK"); /* a dead node cannot be drained */
    cluster_deinit(&c);
}

TEST(a_node_that_joins_a_forming_cluster_waits_for_the_record, CI)
{
    for (uint32_t delay_ms = 0; delay_ms < 1200; delay_ms += 25) {
        struct cluster c;
        cluster_prepare(&c, 2, 1, 2);
        cluster_prepare_join(&c, 2, 1, false);
        for (uint32_t i = 0; i < 3; i++) set_databases(&c.member[i].config);
        cluster_start(&c, 0), cluster_start(&c, 1);
        cluster_run(&c, delay_ms);
        cluster_start(&c, 2);
        cluster_run(&c, 4000);
        assert_int_equal(node_id(c.member[2].node), 3);
        cluster_deinit(&c);
    }
}

TEST(a_protection_is_turned_on_node_by_node_and_is_required_after_the_last)
{
    struct cluster c;
    start_with(&c, clear_options);
    for (uint32_t i = 0; i < 2; i++) set_target(&c.member[i].config), restart(&c, i, NULL);
    restart(&c, 2, NULL);
    expect_reply(&c, 0, "SYNOD GROUP TRANSFER 0 1", "+OK");
    cluster_run(&c, 3000);
    expect_reply(&c, 0, "CONFIG GET agreed-backup-target", "none");
    c.member[2].config.backup_target = "s3://a/";
    restart(&c, 2, NULL);
    expect_reply(&c, 0, "CONFIG GET agreed-backup-target", "s3://a\r");
    cluster_deinit(&c);
}

TEST(a_node_joins_through_a_member_that_was_cut_off_while_the_record_changed, CI)
{
    struct cluster c;
    start_with(&c, clear_options);
    cluster_run(&c, 30000); /* The nodes no longer check their own options. */
    cluster_isolate(&c, 2, true);
    for (uint32_t i = 0; i < 2; i++) set_target(&c.member[i].config), restart(&c, i, NULL);
    cluster_run(&c, 10000);
    expect_reply(&c, 0, "CONFIG GET agreed-backup-target", "s3://a\r");
    cluster_isolate(&c, 2, false);
    cluster_run(&c, 5000);
    cluster_prepare_join(&c, 3, 2, false);
    set_target(&c.member[3].config);
    restart(&c, 3, NULL);
    cluster_deinit(&c);
}

TEST(an_announced_change_admits_both_values_until_all_nodes_have_the_new_one)
{
    struct cluster c;
    start_with(&c, set_target);
    expect_reply(&c, 0, "CONFIG SET agreed-backup-target s3://b", "immutable");
    expect_reply(&c, 0, "CONFIG SET agreed-change backup",
                 "names, separated by spaces: backup-target");
    cluster_kill(&c, 0); /* its saved map will lack the announcement */
    cluster_run(&c, 2000);
    expect_reply(&c, 1, "CONFIG SET agreed-change \"backup-target scripting\"", "+OK");
    for (uint32_t i = 0; i < 3; i++) {
        if (i) restart(&c, i, NULL);
        c.member[i].config.backup_target = "s3://b";
        restart(&c, i, NULL);
    }
    expect_reply(&c, 0, "CONFIG GET agreed-change", "\nscripting\r");
    set_target(&c.member[1].config);
    restart(&c, 1, "but 's3://b' in the cluster");
    cluster_deinit(&c);
}

TEST(restarting_all_nodes_at_once_changes_an_option_without_an_announcement)
{
    struct cluster c;
    start_with(&c, set_databases);
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&c, i), c.member[i].config.databases = 8;
    for (uint32_t i = 0; i < 3; i++) cluster_start(&c, i);
    cluster_run(&c, 5000);
    expect_reply(&c, 2, "CONFIG GET agreed-databases", "\n8\r");
    cluster_deinit(&c);
}

TEST(a_witness_needs_no_backup_target)
{
    struct cluster c;
    start_with(&c, set_target);
    cluster_prepare_join(&c, 3, 0, true);
    clear_options(&c.member[3].config);
    restart(&c, 3, NULL);
    cluster_deinit(&c);
}

TEST(requirepass_is_not_needed_once_the_cluster_stores_a_password)
{
    struct cluster c;
    start_with(&c, set_password);
    struct client *k = client_open(&c, 1);
    client_check(k, "AUTH secret", "+OK\r\n");
    client_check(k, "CONFIG SET requirepass other", "+OK\r\n");
    clear_options(&c.member[0].config);
    restart(&c, 0, NULL);
    expect_reply(&c, 0, "GET k", "NOAUTH");
    cluster_deinit(&c);
}

TEST(an_upgrade_cannot_be_finished_while_nodes_disagree)
{
    struct cluster c;
    char finish[64];
    snprintf(finish, sizeof finish, "CONFIG SET cluster-version %d", CLUSTER_VERSION + 1);
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 2000);
    expect_reply(&c, 0, "CONFIG SET agreed-change databases", "+OK");
    for (uint32_t i = 0; i < 3; i++) {
        c.member[i].config.release_version = CLUSTER_VERSION + 1;
        if (i < 2) set_databases(&c.member[i].config);
        restart(&c, i, NULL);
    }
    expect_reply(&c, 0, finish, "databases is '4' on node 1, but '16' on node 3");
    set_databases(&c.member[2].config);
    restart(&c, 2, NULL);
    expect_reply(&c, 0, finish, "+OK");
    cluster_run(&c, 500);
    expect_reply(&c, 2, "CONFIG GET agreed-databases", "\n4\r");
    expect_reply(&c, 0, "CONFIG SET cluster-version 22", "can only rise");
    cluster_deinit(&c);
}

TEST(config_changes_the_placement_on_all_nodes_before_it_replies)
{
    static const char *const values[][3] = {{"moves-max", "0", "0"},
                                            {"replicas", "5", "5"},
                                            {"dead-node-timeout", "600s", "10m"},
                                            {"groups", "7", "7"},
                                            {"groups", "auto", "auto"},
                                            {"split-bytes", "1mb", "1048576"},
                                            {"layout-period", "1500ms", "1500ms"},
                                            {"split-busy-percent", "99", "99"},
                                            {"survive", "node", "node"},
                                            {"leader-zones", "default", "default"}};
    struct cluster c;
    char line[80], shown[32];
    start_with(&c, clear_options);
    for (size_t i = 0; i < COUNT_OF(values); i++) {
        snprintf(line, sizeof line, "CONFIG SET %s %s", values[i][0], values[i][1]);
        expect_reply(&c, 1, line, "+OK");
        snprintf(line, sizeof line, "CONFIG GET %s", values[i][0]);
        snprintf(shown, sizeof shown, "\n%s\r", values[i][2]);
        expect_reply(&c, 2, line, shown);
    }
    expect_reply(&c, 0, "CONFIG SET replicas 6", "from 1 to 5");
    expect_reply(&c, 0, "CONFIG SET dead-node-timeout 5000", "unit");
    expect_reply(&c, 0, "CONFIG SET survive zone", "-REFUSED");
    expect_reply(&c, 0, "CONFIG SET timeout 9 replicas 3", "send a separate command");
    expect_reply(&c, 0, "CONFIG GET timeout", "\n0\r");
    cluster_deinit(&c);
}
