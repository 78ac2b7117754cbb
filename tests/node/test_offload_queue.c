/* The turns, deadlines and cancellation of offloaded commands (node/core/memory_budget.c). Every
 * read is offloaded here, and keeps its thread for TASK_MS of simulated time. */
#include "cluster.h"
#include "node/core/core.h"

#define OK      "+OK\r\n"
#define TASK_MS 400

/* Stands for the measurement of a task's CPU time, which happens before and after the task. */
static uint64_t occupy_thread(void *member)
{
    struct member *m = member;
    if (world_runs_work(m->cluster->w, m->host))
        world_delay_work(m->cluster->w, m->host, TASK_MS / 2 * MILLISECOND);
    return 0;
}

static struct node *set_up(struct cluster *c, uint32_t groups)
{
    cluster_prepare(c, 3, groups, 3);
    for (uint32_t i = 0; i < 3; i++) cluster_start(c, i);
    cluster_settle(c);
    cluster_run(c, 5000);
    struct client *k = client_open(c, 0);
    if (HAS_SEARCH) client_check(k, "FT.CREATE ix SCHEMA t TAG", OK);
    client_check(k, "HSET a t x", ":1\r\n");
    for (char user = 'a'; user <= 'e'; user++) {
        client_sendf(k, "ACL SETUSER %c on >secret +@read %s ~*", user,
                     HAS_SEARCH ? "+@search" : "");
        client_expect(k, OK);
    }
    cluster_run(c, 100);
    for (uint32_t i = 0; i < 3; i++) {
        c->member[i].node->config.inline_read_ns = 1;
        c->member[i].node->config.callbacks.thread_cpu_ns = occupy_thread;
    }
    return c->member[cluster_leader(c, groups - 1)].node;
}

static struct client *send_as(struct cluster *c, uint32_t node, char user, const char *line)
{
    struct client *k = client_open(c, node);
    client_sendf(k, "AUTH %c secret", user);
    client_expect(k, OK);
    client_sendf(k, "%s", line);
    return k;
}

static uint64_t ms_until(struct cluster *c, struct client *k, const char *reply)
{
    uint64_t began = world_now(c->w);
    client_expect(k, reply);
    return (world_now(c->w) - began) / MILLISECOND;
}

static bool has_tasks(const struct node *n)
{
    return !list_empty(&n->memory.running[true]) || !list_empty(&n->memory.waiting[true]);
}

TEST(one_user_leaves_a_thread_free_and_several_take_turns)
{
    struct cluster c;
    (void)set_up(&c, 1);
    for (int i = 0; i < 12; i++) (void)send_as(&c, 0, 'a', "HGETALL a");
    assert_in_range(ms_until(&c, send_as(&c, 1, 'e', "HKEYS a"), "*1\r\n$1\r\nt\r\n"), TASK_MS,
                    TASK_MS + 50);
    for (int i = 0; i < 36; i++) (void)send_as(&c, 0, (char)('b' + i / 12), "HGETALL a");
    assert_in_range(ms_until(&c, send_as(&c, 1, 'e', "HKEYS a"), "*1\r\n$1\r\nt\r\n"), TASK_MS,
                    4 * TASK_MS);
    cluster_deinit(&c);
}

TEST(the_searches_of_a_user_take_its_turn_in_every_group)
{
    if (!HAS_SEARCH) skip();
    struct cluster c;
    (void)set_up(&c, 2);
    for (int i = 0; i < 20; i++) (void)send_as(&c, 0, 'a', "FT.SEARCH ix @t:{x} LIMIT 0 0");
    struct client *other = send_as(&c, 0, 'b', "FT.SEARCH ix @t:{x} LIMIT 0 0");
    assert_in_range(ms_until(&c, other, "*1\r\n:1\r\n"), 0, 9 * TASK_MS);
    cluster_deinit(&c);
}

TEST(a_command_that_waits_for_a_thread_fails_at_its_deadline)
{
    struct cluster c;
    struct node *leader = set_up(&c, 1);
    struct client *last = NULL;
    SCOPED_BUF reply = {0};
    for (int i = 0; i < 100; i++) last = send_as(&c, cluster_leader(&c, 0), 'a', "HGETALL a");
    cluster_run(&c, 10000 + TASK_MS + 100);
    assert_true(last->got.size);
    assert_true(bytes_starts_with(client_reply(last, &reply), "-TRYAGAIN this command is long"));
    assert_false(has_tasks(leader));
    cluster_deinit(&c);
}

/* The clients time out and close their connections, at the leader and at the other nodes. */
TEST(the_reads_of_clients_that_have_left_are_dropped, CI)
{
    for (uint32_t round = 0; round < 4; round += HAS_SEARCH ? 1 : 2) {
        struct cluster c;
        struct node *leader = set_up(&c, 1 + round / 2);
        struct client *k[30];
        for (uint32_t i = 0; i < 30; i++)
            k[i] = send_as(&c, i % 3, 'a', round % 2 ? "FT.SEARCH ix @t:{x}" : "HGETALL a");
        cluster_run(&c, 1200);
        assert_true(has_tasks(leader));
        for (uint32_t i = 0; i < 30; i++) client_close(k[i]);
        cluster_run(&c, 2 * TASK_MS + 100);
        assert_false(has_tasks(leader));
        cluster_deinit(&c);
    }
}
