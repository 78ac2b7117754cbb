/* A node without an indexer (redis/index/indexer.h). This program is linked without extensions. */
#include "node/cluster.h"

#include "node/core/core.h"
#include "node/replica/background.h"
#include "redis/index/catalog.h"

static void put_catalog(void *has_index, struct view *v)
{
    SCOPED_BUF row = {0};
    SCOPED_BUF definition = {0};
    buf_blob(&definition, BYTES("ix"));
    catalog_put_head(&row, 2);
    if (*(bool *)has_index)
        catalog_put_entry(&row, &(struct catalog_entry){1, .definition = buf_bytes(&definition)});
    view_put(v, CATALOG_FIRST_KEY, buf_bytes(&row));
}

/* Starts a node on the data that a build with an indexer has left. */
static void restart_with_catalog(struct cluster *c, bool has_index)
{
    assert_null(indexer_get());
    cluster_init(c, 1, 1, 1);
    struct client *k = client_open(c, 0);
    client_check(k, "SET a 1", "+OK\r\n");
    struct leader_write w = {put_catalog, &has_index, .block = true};
    assert_int_equal(replica_write(c->member[0].node->group[0], &w, NULL), SHARD_DONE);
    client_check(k, "SET a 2", "+OK\r\n");
    cluster_kill(c, 0);
    c->member[0].may_exit = has_index;
    cluster_start(c, 0);
    cluster_run(c, 5000);
}

TEST(a_node_stops_instead_of_leading_a_group_that_has_indexes)
{
    struct cluster c;
    restart_with_catalog(&c, true);
    assert_non_null(strstr(c.member[0].fatal_message, "it has search indexes"));
    cluster_deinit(&c);
}

TEST(a_node_leads_a_group_whose_indexes_have_all_been_dropped)
{
    struct cluster c;
    restart_with_catalog(&c, false);
    client_check(client_open(&c, 0), "GET a", "$1\r\n2\r\n");
    cluster_deinit(&c);
}

/* A user whose stored rules cannot be parsed loses all rights. */
TEST(rules_for_the_category_search_stay_valid_and_the_module_is_not_listed)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "MODULE LIST",
                 "*1\r\n*8\r\n$4\r\nname\r\n$6\r\nReJSON\r\n$3\r\nver\r\n:20809\r\n$4\r\npath\r\n$"
                 "0\r\n\r\n$4\r\nargs\r\n*0\r\n");
    client_check(k, "ACL SETUSER app on >secret ~* +@all -@search", "+OK\r\n");
    client_check(k, "AUTH app secret", "+OK\r\n");
    client_check(k, "SET a 1", "+OK\r\n");
    cluster_deinit(&c);
}
