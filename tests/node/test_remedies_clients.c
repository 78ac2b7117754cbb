/* The remedies for findings that applications cause (remedy.h). The application keeps running after
 * the remedy, unless the remedy is to stop it. */
#include "node/core/core.h"
#include "remedy_application.h"

/* ---- hot keys ---- */

REMEDY(BUSIEST_KEY, the_busiest_key_of_a_leader_is_divided, CI)
{
    spread_hot_key(r);
}

/* ---- tokens ---- */

REMEDY(TOKEN_LIMIT, the_limit_on_tokens_is_raised)
{
    start(r, 10, "IDEMPOTENT t%d SET k v");
    remedy_call(r, "CONFIG SET token-max-bytes 10000 token-user-max-bytes 1gb");
    remedy_await(r, 30);
    remedy_run(r, "CONFIG SET token-max-bytes", "1gb");
}

REMEDY(TOKEN_USER_LIMIT, the_limit_on_the_tokens_of_a_user_is_raised)
{
    start(r, 10, "IDEMPOTENT t%d SET k v");
    remedy_call(r, "CONFIG SET token-user-max-bytes 10000");
    remedy_await(r, 30);
    remedy_run(r, "CONFIG SET token-user-max-bytes", "10mb");
}

/* ---- obstacles to a split ---- */

#define SLOW_CPU_NS 40000000

/* Sends pipelines without a pause. */
static void keep_busy(struct remedy *r)
{
    SCOPED_BUF reply = {0};
    for (uint64_t end = world_now(r->c->w) + SECOND; world_now(r->c->w) < end;) {
        for (int k = 0; k < 3 && app.client[k]; k++)
            for (int i = 0; i < 20; i++, app.sent++)
                client_sendf(app.client[k], app.format, app.sent, app.sent);
        for (int k = 0; k < 3 && app.client[k]; k++)
            for (int i = 0; i < 20; i++) (void)client_reply(app.client[k], &reply);
        cluster_run(r->c, 2);
    }
}

/* The first node has a slow CPU, and the application's connection. */
static void start_busy(struct remedy *r, uint32_t nodes, const char *format)
{
    cluster_init(r->c, nodes, 0, 0);
    cluster_run(r->c, 1000);
    cluster_disable_probation(r->c);
    remedy_call(r, "SYNOD SET layout-period-ms 500");
    remedy_call(r, "CONFIG SET ordered-pipelines no");
    assert_int_equal(cluster_leader(r->c, 0), 0);
    world_cpu(r->c->w, 0)->iteration_ns = SLOW_CPU_NS;
    app = (struct application){{client_open(r->c, 0)}, format};
    r->load = keep_busy;
}

static void expect_split(struct remedy *r)
{
    remedy_await_clear(r);
    assert_true(node_group_count(r->c->member[0].node) > 1);
}

static void spread_connections(struct remedy *r)
{
    for (uint32_t i = 0; i < 3; i++) app.client[i] = client_open(r->c, i);
}

REMEDY(SPLIT_KEYS, keys_get_the_suggested_tag, CI)
{
    start_busy(r, 3, "MGET user:%d:cart user:%d:card");
    remedy_await(r, 10);
    assert_non_null(strstr(r->text, "would join them, as would `--colocate 'user:*:'` in a new"));
    remedy_follow(r, "the same {tag}");
    app.format = "MGET {user:%d}:cart {user:%d}:card";
    expect_split(r);
}

REMEDY(SPLIT_PIPELINES, pipelines_lose_their_order)
{
    start_busy(r, 3, "GET k:%d");
    remedy_call(r, "CONFIG SET ordered-pipelines yes");
    remedy_await(r, 10);
    assert_non_null(strstr(r->text, "but all such keys would then have one leader"));
    remedy_run(r, "CONFIG SET ordered-pipelines", NULL);
    expect_split(r);
}

REMEDY(COSTLY_PIPELINES, a_user_waives_the_order)
{
    cluster_init(r->c, 3, 4, 0);
    cluster_run(r->c, 1000);
    remedy_call(r, "SYNOD SET layout-period-ms 500");
    app = (struct application){{client_open(r->c, 0)}, "GET k:%d"};
    r->load = keep_busy;
    remedy_await(r, 10);
    remedy_follow(r, "`ACL SETUSER NAME ordered-pipelines=no`");
    remedy_call(r, "ACL SETUSER default ordered-pipelines=no");
}

REMEDY(SPLIT_HOT_SLOT, keys_get_more_tags, CI)
{
    start_busy(r, 3, "GET {one}%d");
    remedy_await(r, 10);
    remedy_follow(r, "more keys or hash tags");
    app.format = "GET {%d}";
    expect_split(r);
}

REMEDY(SPLIT_NODES, a_busy_node_gets_two_more, CI)
{
    start_busy(r, 1, "GET k%d");
    remedy_await(r, 10);
    remedy_follow(r, "Add nodes");
    cluster_join(r->c, 1, 0), cluster_join(r->c, 2, 0);
    cluster_run(r->c, 5000);
    spread_connections(r);
    expect_split(r);
}

REMEDY(SPLIT_CONNECTIONS, connections_move_away_from_a_busy_follower, CI)
{
    start_busy(r, 3, "GET k%d");
    world_cpu(r->c->w, 0)->iteration_ns = world_cpu(r->c->w, 2)->iteration_ns;
    world_cpu(r->c->w, 1)->iteration_ns = SLOW_CPU_NS / 20;
    app.client[0] = client_open(r->c, 1);
    remedy_await(r, 10);
    remedy_follow(r, "Spread the clients' connections");
    app.client[0] = client_open(r->c, 0), app.client[1] = client_open(r->c, 2);
}

REMEDY(SPLIT_REVERTED, a_reverted_split_gets_another_attempt, CI)
{
    start_busy(r, 3, "GET k%d");
    uint64_t normal_ns = world_cpu(r->c->w, 1)->iteration_ns;
    for (int s = 0; node_group_count(r->c->member[0].node) == 1; s++, keep_busy(r))
        assert_true(s < 100);
    for (uint32_t i = 1; i < 3; i++) world_cpu(r->c->w, i)->iteration_ns = SLOW_CPU_NS;
    for (int s = 0; !strstr(remedy_call(r, "SYNOD STATUS"), "\"goal\":1"); s++, keep_busy(r))
        assert_true(s < 100);
    for (uint32_t i = 1; i < 3; i++) world_cpu(r->c->w, i)->iteration_ns = normal_ns;
    keep_busy(r);
    char line[64]; /* the merged group may have another leader, and then nothing is overloaded */
    snprintf(line, sizeof line, "SYNOD GROUP TRANSFER %u 1",
             r->c->member[0].node->slot_group[SLOT_COUNT - 1]);
    remedy_call(r, line);
    remedy_await(r, 10);
    spread_connections(r);
    remedy_run(r, "synod set groups", NULL);
}
