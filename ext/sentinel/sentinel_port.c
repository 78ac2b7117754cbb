/* The ports of --sentinel-port, on which clients see only a Redis Sentinel. */
#include "base/array.h"
#include "ext/sentinel/sentinel.h"
#include "node/core/settings.h"
#include "node/frontend/port_role.h"

/* A Sentinel port has the commands of Redis Sentinel, except those that act on the server. */
static bool admits(const struct command *cmd, struct reply *out)
{
    static const char *const names[] = {
        "acl|whoami",     "auth",           "client|getname", "client|id",    "client|info",
        "client|setinfo", "client|setname", "command",        "echo",         "hello",
        "info",           "ping",           "psubscribe",     "punsubscribe", "quit",
        "reset",          "role",           "sentinel",       "subscribe",    "unsubscribe"};
    char name[COMMAND_NAME_MAX];
    command_full_name(cmd, name);
    for (size_t i = 0; i < COUNT_OF(names); i++)
        if (!strcmp(name, names[i]) || (cmd->parent && !strcmp(cmd->parent, names[i]))) return true;
    reply_failf(out, FAILURE_UNAVAILABLE,
                "unknown command '%s' on the Sentinel port; send it to the client port, which "
                "SENTINEL GET-MASTER-ADDR-BY-NAME returns",
                name);
    return false;
}

static void reply_role(struct local_context *l)
{
    struct bytes names = setting_text(l->n, SETTING_SENTINEL_MASTER_NAMES);
    size_t count = 0;
    for (struct bytes rest = names; setting_next_word(&rest).size;) count++;
    reply_array(l->out, 2);
    reply_bulk_str(l->out, "sentinel");
    reply_array(l->out, count);
    while (count--) reply_bulk(l->out, setting_next_word(&names));
}

/* Tools take a server for a sentinel if it has the section Sentinel, and for a data server if it
 * has a role. */
static const char *const sections[] = {"Server", "Clients", "Stats", "CPU", "Sentinel", NULL};

const struct port_role sentinel_port_role = {"sentinel", sections, "Sentinel", admits, reply_role};
