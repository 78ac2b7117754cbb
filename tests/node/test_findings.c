/* Tests the visibility, cost and thresholds of findings. The files test_remedies_*.c cause
 * and cure each finding. */
#include "cluster.h"

#include "node/core/core.h"
#include "node/groups/groups.h"
#include "redis/command/command.h"

/* Expects a reply that matches the glob `pattern`, and that lacks `absent` unless that is NULL. */
static void expect_reply(struct client *k, const char *line, const char *pattern,
                         const char *absent)
{
    SCOPED_BUF storage = {0};
    client_sendf(k, "%s", line);
    struct bytes r = client_reply(k, &storage);
    if (!bytes_glob(bytes_str(pattern), r, false) ||
        (absent && memmem(r.data, r.size, absent, strlen(absent))))
        fail_msg("%s: %.*s", line, (int)r.size, r.data);
}

#define LOCAL "SYNOD STATUS FINDINGS"
#define ALL   "SYNOD GATHER FINDINGS"

static void start(struct cluster *c, uint32_t nodes)
{
    cluster_prepare(c, nodes, 1, 0);
    c->member[0].config.bind.http = "10.0.0.1:8000";
    for (uint32_t i = 0; i < nodes; i++) {
        c->member[i].config.history_bytes = 256u << 10;
        cluster_start(c, i);
    }
    cluster_settle(c);
    cluster_run(c, 3000);
}

static void repeat(struct client *k, int seconds, int per_s, const char *format, int keys)
{
    for (int s = 0; s < seconds; s++) {
        for (int i = 0; i < per_s; i++) client_sendf(k, format, i % keys);
        cluster_run(k->cluster, 1000);
        buf_clear(&k->got);
    }
}

TEST(a_finding_names_keys_and_clients_only_to_users_with_the_right)
{
    if (!command_named("synod|incidents")) skip();
    struct cluster c;
    start(&c, 1);
    struct client *admin = client_open(&c, 0), *ann = client_open(&c, 0);
    client_check(admin, "ACL SETUSER ann on >pw ~mine +@all -@admin -info", "+OK\r\n");
    client_check(ann, "AUTH ann pw", "+OK\r\n");
    repeat(admin, 16, 1500, "GET \"secret\\xff%d\"", 1);

    expect_reply(admin, LOCAL, "*busiest-key*secret?0*\"hot-key\"*addr=*secret?0*", NULL);
    expect_reply(admin, ALL, "*\"hot-key\"*addr=*", "secret?");
    expect_reply(ann, LOCAL, "-NOPERM*", NULL);
    client_check(admin, "ACL SETUSER ann +info", "+OK\r\n");
    expect_reply(ann, LOCAL, "*unchecked*+synod|hot*unchecked*+synod|incidents*", "addr=");
    expect_reply(ann, ALL, "-NOPERM*", NULL);
    client_check(admin, "ACL SETUSER ann +synod|incidents +synod|hot", "+OK\r\n");
    expect_reply(ann, LOCAL, "*busiest-key*\"hot-key\"*addr=*", "secret?");
    cluster_deinit(&c);
}

TEST(findings_and_metrics_need_no_majority)
{
    struct cluster c;
    start(&c, 5);
    for (uint32_t i = 2; i < 5; i++) cluster_kill(&c, i);
    cluster_run(&c, 5000);
    struct client *k = client_open(&c, 0), *http = client_open_at(&c, "10.0.0.1:8000");

    expect_reply(k, LOCAL, "*\"outage\"*nodes 3, 4, 5 are unreachable*node-down*", "past-outage");
    /* Each node leaves out its view of the others, which would make the reply quadratic. */
    expect_reply(k, ALL, "*:1\r\n*no-password*:2\r\n*no-password*", "node-down");
    client_sendf(http, "GET /metrics HTTP/1.1\r\n");
    cluster_run(&c, 100);
    assert_true(
        bytes_glob(BYTES("*{finding=\"outage\",check=\"tolerance\",scope=\"cluster\"} 3\n*"),
                   buf_bytes(&http->got), false));
    cluster_deinit(&c);
}

/* The child's leader has claimed its slots once, and then no longer serves. */
TEST(a_leaderless_child_of_a_split_is_an_outage_before_the_map_has_it)
{
    struct cluster c;
    start(&c, 3);
    struct client *k = client_open(&c, 0);
    struct node *n = c.member[0].node;
    expect_reply(k, LOCAL, "*", "\"outage\"");

    world_enter(c.w, 0);
    groups_note_slot_claim(n, 1, (struct slot_claim){.slot_lo = 8192, .slot_hi = SLOT_COUNT});
    world_leave(c.w, 0);
    cluster_run(&c, 2000);

    expect_reply(k, LOCAL, "*\"outage\"*1 of 2 groups have no leader*", NULL);
    cluster_deinit(&c);
}

TEST(a_key_is_hot_only_with_a_large_share_of_a_real_load, CI)
{
    struct cluster c;
    start(&c, 1);
    struct client *k = client_open(&c, 0);
    repeat(k, 20, 100, "GET k%d", 1);
    expect_reply(k, LOCAL, "*no key dominates*", NULL);
    repeat(k, 15, 7000, "GET j%d", 11);
    expect_reply(k, LOCAL, "*no key dominates*", NULL);
    cluster_deinit(&c);
}
