/* WAIT and WAITAOF: count the replicas that have a connection's writes on disk. */
#include "node/router/request.h"
#include "node/core/rtt.h"
#include "base/mem.h"
#include "node/replica/thrifty.h"

#include <stdio.h>

#define WAIT_GRACE (1000 * MS) /* extra time for the leader's reply to an expired WAIT */

void request_wait_reply(struct request *r, uint32_t have)
{
    struct reply out = request_reply(r);
    buf_clear(&r->reply);
    if (r->wait.disks) reply_array(&out, 2), reply_i64(&out, 1);
    reply_i64(&out, have);
    request_done(r);
}

/* Counts the other data replicas that have on disk all writes that were evaluated before the first
 * attempt, including the open batch. */
enum attempt wait_evaluate(struct request *r, struct group *g, bool last)
{
    uint32_t have = 0;
    const struct shard *s = g->shard;
    if (!r->wait.position || r->barrier.term != g->term) {
        r->wait.position = s->batch.size ? s->next : s->next - 1;
        r->barrier.term = g->term;
    }
    for (int i = 0; i < g->config.count; i++)
        if (g->config.member[i].replica != g->replica &&
            g->config.member[i].role != PAXOS_WITNESS &&
            paxos_match(g->px, g->config.member[i].replica) >= r->wait.position)
            have++;
    if (r->wait.replicas > paxos_quorum_accept(&g->config)) thrifty_hurry(g);
    if (have < r->wait.replicas - 1 && !last) return ATTEMPT_WAITING;
    request_wait_reply(r, have);
    return ATTEMPT_FINISHED;
}

/* A forwarded WAIT has a timeout of at most DEADLINE_BUDGET_NS and is then resent, so that the
 * leader does not keep requests of disconnected clients. */
void wait_arguments(const struct request *r, struct bytes v[3], char text[24])
{
    uint64_t left = deadline_left_ns(request_deadline(r), r->node->now, 1);
    uint64_t ms = (left < DEADLINE_BUDGET_NS ? left : DEADLINE_BUDGET_NS) / MS;
    for (uint32_t i = 0; i < 3; i++) v[i] = r->args.v[i];
    v[2] = bytes_of(text, (size_t)snprintf(text, 24, "%llu", (unsigned long long)(ms ? ms : 1)));
}

bool wait_should_resend(const struct request *r, struct bytes reply)
{
    if (!r->wait.replicas || r->node->now >= request_deadline(r).at || r->abandoned ||
        (r->parent && r->parent->abandoned))
        return false;
    struct parsed_reply have = reply_parse(reply);
    return have.type == REPLY_TYPE_INTEGER && have.number < r->wait.replicas - 1;
}

/* Returns the requested number of replicas, capped at the group's other members, plus one. 0 can
 * then mean "not a WAIT". */
uint32_t wait_count(const struct group *g, int64_t requested)
{
    if (requested < 0) requested = 0;
    if (requested > g->config.count - 1) requested = g->config.count - 1;
    return (uint32_t)requested + 1;
}

struct deadline wait_deadline(const struct node *n, int64_t timeout_ms)
{
    int64_t most = 1ll << 40; /* some decades; cannot overflow */
    if (!timeout_ms) return DEADLINE_NEVER;
    return deadline_fixed(n->now + (uint64_t)(timeout_ms < most ? timeout_ms : most) * MS);
}

/* Ends a WAIT at its deadline. The reply is 0 if the leader cannot be reached. */
void wait_expired(struct request *r)
{
    struct group *g = group_find(r->node, r->group);
    if (r->fanout.children) return; /* the children have the same deadline */
    uint64_t grace = WAIT_GRACE + node_cluster_allowance(r->node);
    if (r->state == REQUEST_FORWARDED && r->node->now <= request_deadline(r).at + grace) return;
    if (r->state == REQUEST_WAITING && g && group_serves(g))
        (void)wait_evaluate(r, g, true);
    else if (r->origin.node)
        request_fail(r, WIRE_NOT_DONE);
    else
        request_wait_reply(r, 0);
}

/* Counts the replicas besides the leader that have on disk all writes of this connection since its
 * last WAIT. A majority already had each write before its reply, so WAIT is useful only to require
 * more. One child request goes to each group that was written to. */
struct request *request_wait_replicas(struct client *c, const struct command *cmd,
                                      const struct cmd_args *a, uint64_t timeout_ms)
{
    struct node *n = c->node;
    int64_t requested = 0;
    (void)bytes_to_i64(a->v[1], &requested);
    struct request *r = request_new_parent(c, cmd, a);
    r->wait.replicas = wait_count(n->group[0], requested);
    request_set_deadline(r, wait_deadline(n, (int64_t)timeout_ms));
    r->fanout.sum = n->group[0]->config.count ? n->group[0]->config.count - 1 : 0;
    for (uint32_t i = 0; i < n->group_count; i++) {
        uint32_t g = n->group[i]->id, at = ring_group_position(g);
        bool written = at / 64 < c->written.words && c->written.bits[at / 64] >> at % 64 & 1;
        if (n->group[i]->row.state != RING_GROUP_SERVING) continue;
        if (!written && (g > 0 || c->written.bits))
            continue; /* without writes, query only group 0 */
        struct request *child = fanout_child(r, g, 0, 0);
        child->wait.replicas = r->wait.replicas;
    }
    mem_free(c->written.bits);
    c->written.bits = NULL;
    c->written.words = 0;
    return r;
}
