/* The remedies for findings about options and connections (remedy.h). */
#include "remedy.h"

static void restart_with_tls(struct remedy *r, uint32_t node)
{
    cluster_kill(r->c, node);
    r->c->member[node].config.tls_only = true;
    cluster_start(r->c, node);
    cluster_run(r->c, 3000);
}

REMEDY(OPTIONS_DIFFER, the_other_nodes_get_the_option_of_the_first)
{
    remedy_start(r, 3);
    restart_with_tls(r, 1);
    remedy_await(r, 30);
    assert_non_null(strstr(r->text, "tls-only is 'no' on node 1, but 'yes' on node 2"));
    remedy_follow(r, "restart them one at a time");
    restart_with_tls(r, 0), restart_with_tls(r, 2);
}

REMEDY(OPTIONS_UNLOCKED, an_announced_change_is_called_off)
{
    remedy_start(r, 3);
    remedy_call(r, "CONFIG SET agreed-change encryption");
    remedy_await(r, 30);
    remedy_run(r, "CONFIG RESET", NULL);
}

static const char *users_text[3];

static int read_users(void *ctx, bool writes, struct buf *text)
{
    (void)writes;
    buf_printf(text, "%s", users_text[((struct member *)ctx)->host]);
    return 0;
}

static void restart_with_users(struct remedy *r, uint32_t node, const char *text)
{
    users_text[node] = text;
    cluster_kill(r->c, node);
    cluster_start(r->c, node);
    cluster_settle(r->c);
}

REMEDY(ACL_FILE_OUTDATED, a_node_gets_the_current_acl_file)
{
    remedy_prepare(r, 3);
    users_text[0] = users_text[1] = users_text[2] = "user app on >old";
    for (uint32_t i = 0; i < 3; i++) r->c->member[i].config.callbacks.users_file = read_users;
    remedy_boot(r);
    restart_with_users(r, 0, "user app on >new");
    r->at = 2;
    restart_with_users(r, 2, "user app on >old");
    remedy_await(r, 30);
    remedy_follow(r, "Give node 3 the current ACL file");
    restart_with_users(r, 2, "user app on >new");
}

REMEDY(NO_RECONNECT, a_firewall_admits_new_connections_again, CI)
{
    remedy_start(r, 3);
    world_link(r->c->w, 0, 2)->refuse_ppm = 1000000;
    remedy_await(r, 60);
    remedy_follow(r, "firewall");
    world_link(r->c->w, 0, 2)->refuse_ppm = 0;
}

REMEDY(NO_ZONE, a_node_gets_the_zone_that_was_forgotten)
{
    remedy_prepare(r, 3);
    cluster_set_zones(r->c, "a,b,default");
    remedy_boot(r);
    remedy_await(r, 30);
    remedy_follow(r, "Set `zone` in the file of node 3");
    cluster_kill(r->c, 2);
    cluster_set_zones(r->c, "a,b,c");
    cluster_start(r->c, 2);
}
