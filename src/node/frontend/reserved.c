#include "node/frontend/reserved.h"
#include "node/core/settings.h"

#define PROBATION (2000 * MS)

bool reserved_is_needed(const struct node *n)
{
    return n->clients.count - n->clients.reserved_count >= setting_clients_max(n);
}

static bool may_run(const struct user *u, const char *name)
{
    return !user_check_command(u, command_named(name), &(struct cmd_args){0}, 0).kind;
}

bool reserved_is_for(const struct node *n, const struct user *u)
{
    FEATURE_FOR_EACH (n, f)
        if (f->findings_command && may_run(u, f->findings_command)) return true;
    return may_run(u, "client|kill");
}

/* The error is sent only where it cannot be taken for the reply to an earlier command. A client
 * that has output left is not waited for, because it would keep its descriptor. */
bool reserved_reject(struct client *c)
{
    bool is_clear = !c->replies.count && !io_conn_backlog(c->conn);
    if (is_clear) reply_fail(&(struct reply){io_conn_out(c->conn), 2}, FAILURE_MAX_CLIENTS);
    return is_clear;
}

static bool has_same_host(const char *a, const char *b)
{
    const char *port = strrchr(a, ':');
    return port && strncmp(a, b, (size_t)(port - a) + 1) == 0;
}

/* A flood from one host displaces its own connections. An administrator is displaced only if all
 * others are administrators too. */
static int displacement_rank(const struct client *c, const struct io_conn *conn)
{
    if (c->reserved == RESERVED_ADMINISTRATOR) return 0;
    return has_same_host(c->conn->peer, conn->peer) ? 2 : 1;
}

struct client *reserved_to_displace(struct node *n, const struct io_conn *conn)
{
    struct client *victim = NULL;
    uint32_t left = n->clients.reserved_count;
    if (left < RESERVED_CLIENTS_MAX) return NULL;
    /* Reserved connections are usually the newest. */
    for (struct list *l = n->clients.all.prev; left; l = l->prev) {
        struct client *c = LIST_OF(l, struct client, link);
        if (!c->reserved) continue;
        left--;
        if (!victim || displacement_rank(c, conn) >= displacement_rank(victim, conn)) victim = c;
    }
    return victim;
}

static bool is_administrative(const struct command *cmd)
{
    return cmd->flags & CMD_ADMIN || command_has(cmd, CMD_MONITORS);
}

bool reserved_admits(struct client *c, const struct command *cmd, struct reply *out)
{
    if (!reserved_is_needed(c->node)) return reserved_set(c, RESERVED_NO), true;
    if (cmd && cmd->flags & CMD_NOAUTH) return true;
    if (cmd && is_administrative(cmd) && !c->needs_auth && reserved_is_for(c->node, c->user))
        return reserved_set(c, RESERVED_ADMINISTRATOR), true;
    reserved_set(c, RESERVED_PROBATION);
    reply_fail(out, FAILURE_MAX_CLIENTS);
    c->closing = true;
    return false;
}

bool reserved_has_expired(struct client *c)
{
    if (!reserved_is_needed(c->node)) reserved_set(c, RESERVED_NO);
    return c->reserved == RESERVED_PROBATION && c->node->now - c->created_at >= PROBATION;
}
