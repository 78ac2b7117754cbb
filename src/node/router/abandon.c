/* Rejects the writes and the long reads of a client that has timed out (guarantee G5).
 *
 * A client library that times out closes its connection and sends the command again on a new one.
 * If the first copy kept waiting, both would run. TCP does not show whether a client has timed out,
 * or has only sent its last command and closed or half-closed the connection. The node decides by
 * how long the client's commands had been waiting at the moment when the connection ended.
 *
 * A rejected write gets an error reply, which a half-closed client can read. A write that a leader
 * has evaluated, or that has started to commit, goes on and gets its true reply. */
#include "node/router/request.h"
#include "node/core/rtt.h"
#include "redis/command/scan_moment.h"

#define TIMED_OUT_AFTER (1000 * MS) /* go-redis and Jedis time out after 2 to 5 s */

/* Returns true for an unfinished command on keys. A blocking command has its own rules
 * (frontend/blocked.c), and commands such as WAIT or JOB RUN are slow by design. */
static bool is_cancellable(const struct request *r)
{
    if (r->state == REQUEST_DONE || (r->command->blocks_on && !r->client->session)) return false;
    return r->owner.transaction || r->group != UINT32_MAX;
}

/* Returns since when the command has been waiting, or UINT64_MAX if it is not. */
static uint64_t waiting_since(struct client *c, const struct queued_reply *entry)
{
    const struct request *r = entry->request;
    if (!r) {
        bool waits =
            entry->evaluated_command && barrier_state(c->node, &entry->barrier) != BARRIER_READY;
        return waits ? entry->began : UINT64_MAX;
    }
    bool has_steps = r->command->fanout && r->fanout.children;
    return is_cancellable(r) || has_steps ? entry->began : UINT64_MAX;
}

static bool has_timed_out(struct client *c)
{
    struct node *n = c->node;
    if (client_is_slow_reader(c)) return false; /* the commands wait for the client itself */
    /* The next command may wait for CLIENT PAUSE, for its user's limits, or for script code. */
    uint64_t since = c->wait && c->requests.held_since ? c->requests.held_since : UINT64_MAX;
    for (uint32_t i = 0; i < c->replies.count; i++) {
        uint64_t own = waiting_since(c, client_reply_at(c, i));
        if (own < since) since = own;
    }
    /* The wait for a turn in a pipeline does not count, whichever node holds the pipeline. */
    if (since < c->replies.advanced_at) since = c->replies.advanced_at;
    return since < n->now && n->now - since >= TIMED_OUT_AFTER + node_txn_allowance(n);
}

/* Only the leader knows whether it has offloaded a forwarded read. A transaction for KEYS or DBSIZE
 * may be short, but delays all writers of its database. */
static bool may_compute_long(const struct request *r)
{
    return r->offload.long_running || r->command->fanout == CMD_FANOUT_SCATTER ||
           (r->owner.transaction && r->command->flags & CMD_SCANS_KEYSPACE) ||
           (r->state == REQUEST_FORWARDED && !(r->command->flags & CMD_FAST));
}

void abandon_if_timed_out(struct client *c)
{
    for (uint32_t i = 0; i < c->replies.count; i++) {
        struct request *r = client_reply_at(c, i)->request;
        if (r && r->owner.transaction && abandon_scan_at(r) != UINT64_MAX) request_wake(r);
    }
    if (c->requests.abandoned || !has_timed_out(c)) return;
    c->requests.abandoned = true;
    for (uint32_t i = 0; i < c->replies.count; i++) {
        struct request *r = client_reply_at(c, i)->request;
        if (!r || !is_cancellable(r) || (!r->writes && !may_compute_long(r))) continue;
        r->abandoned = true;
        r->state == REQUEST_FORWARDED ? credit_abandon(r) : request_wake(r);
    }
}

/* Such a scan holds up the writers of every group that it has locked. Clients with short timeouts
 * would otherwise leave many of them in the lock queues, each until its deadline. */
uint64_t abandon_scan_at(const struct request *r)
{
    if (!scan_moment_accepts(r->command) || !r->client || r->client->session ||
        !r->client->conn->ended)
        return UINT64_MAX;
    return r->arrived_at + TIMED_OUT_AFTER + node_txn_allowance(r->node);
}
