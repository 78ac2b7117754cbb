/* A node may get another address: its disk proves who it is, and it says where it lives. */
#include "cluster.h"

static void moves(struct cluster *c, uint32_t node, uint32_t port, const char *found)
{
    struct member *m = &c->member[node];
    cluster_kill(c, node);
    snprintf(m->peer, sizeof m->peer, "10.0.0.%u:%u", node + 1, port);
    m->config.initial_cluster = found;
}

static void says_who_lives_where(struct cluster *c, uint32_t asked, uint32_t node)
{
    struct buf reply = {0};
    struct client *k = client_open(c, asked);
    char host[40];
    client_say(k, "SYNOD STATUS");
    struct bytes r = client_reply(k, &reply);
    snprintf(host, sizeof host, "\"%s\"", c->member[node].peer);
    assert_non_null(memmem(r.data, r.size, host, strlen(host)));
    buf_deinit(&reply);
    client_close(k);
}

static void works(struct cluster *c)
{
    cluster_settle(c);
    for (uint32_t n = 0; n < c->nodes; n++) {
        struct client *k = client_open(c, n);
        client_says(k, "MSET a 1 b 2 c 3", "+OK\r\n");
        client_says(k, "MGET a b c", "*3\r\n$1\r\n1\r\n$1\r\n2\r\n$1\r\n3\r\n");
        client_close(k);
    }
    cluster_run(c, 3000);
    for (uint32_t n = 0; n < c->nodes; n++)
        for (uint32_t of = 0; of < c->nodes; of++) says_who_lives_where(c, n, of);
}

/* Nobody is where the others knew it; each is started with the new list, or with any part of it. */
TEST(a_cluster_whose_nodes_all_moved_finds_itself)
{
    struct cluster c;
    cluster_init(&c, 3, 6, 3);
    works(&c);
    for (uint32_t n = 0; n < 3; n++)
        moves(&c, n, 18000 + n, n ? "10.0.0.1:18000" : "10.0.0.3:18002,10.0.0.1:18000");
    for (uint32_t n = 0; n < 3; n++) cluster_start(&c, n);
    works(&c);
    for (uint32_t n = 0; n < 3; n++) c.member[n].config.initial_cluster = NULL;
    cluster_kill(&c, 0), cluster_kill(&c, 1), cluster_kill(&c, 2);
    for (uint32_t n = 0; n < 3; n++) cluster_start(&c, n);
    works(&c);
    cluster_deinit(&c);
}

TEST(one_that_moved_is_found_without_a_word_by_anybody)
{
    struct cluster c;
    cluster_init(&c, 3, 6, 3);
    works(&c);
    for (uint32_t n = 0; n < 3; n++) {
        moves(&c, n, 19000, NULL);
        cluster_run(&c, 1000);
        cluster_start(&c, n);
        works(&c);
    }
    cluster_deinit(&c);
}

TEST_MAIN
