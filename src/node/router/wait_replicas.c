/* WAIT: how many replicas have what a connection wrote. */
#include "node/router/request.h"
#include "base/mem.h"

#include <stdio.h>

#define WAIT_GRACE (1000 * MS) /* for the leader's own answer to a WAIT whose time is over */

void request_wait_reply(struct request *r, uint32_t have)
{
    struct reply out = {&r->reply, r->version};
    buf_clear(&r->reply);
    if (r->wait_disks) reply_array(&out, 2), reply_i64(&out, 1);
    reply_i64(&out, have);
    request_done(r);
}

/* WAIT: counts the other replicas with data that have on disk all that was evaluated when it was
 * first looked at, which is what is proposed and the open batch.
 */
enum attempt wait_evaluate(struct request *r, struct group *g, bool last)
{
    uint32_t have = 0;
    const struct shard *s = g->shard;
    if (!r->wait_position || r->barrier.term != g->term) {
        r->wait_position = s->batch.size ? s->next : s->next - 1;
        r->barrier.term = g->term;
    }
    for (int i = 0; i < g->config.count; i++)
        if (g->config.member[i].replica != g->replica &&
            g->config.member[i].role != PAXOS_WITNESS &&
            paxos_match(g->px, g->config.member[i].replica) >= r->wait_position)
            have++;
    if (have < r->wait_replicas - 1 && !last) return ATTEMPT_WAITING;
    request_wait_reply(r, have);
    return ATTEMPT_FINISHED;
}

/* A WAIT asks its leader for so long at most, then asks again: the leader keeps nothing for askers
 * that are gone. */
void wait_arguments(const struct request *r, struct bytes v[3], char text[24])
{
    uint64_t left = r->deadline > r->node->now ? r->deadline - r->node->now : 1;
    uint64_t ms = (left < REQUEST_DEADLINE ? left : REQUEST_DEADLINE) / MS;
    for (uint32_t i = 0; i < 3; i++) v[i] = r->args.v[i];
    v[2] = bytes_of(text, (size_t)snprintf(text, 24, "%llu", (unsigned long long)(ms ? ms : 1)));
}

bool wait_should_resend(const struct request *r, struct bytes reply)
{
    if (!r->wait_replicas || r->node->now >= r->deadline || r->abandoned ||
        (r->parent && r->parent->abandoned))
        return false;
    struct parsed_reply have = reply_parse(reply);
    return have.type == REPLY_TYPE_INTEGER && have.number < r->wait_replicas - 1;
}

/* One more than asked, so that 0 means "not a WAIT"; never more than there are. */
uint32_t wait_count(const struct group *g, int64_t requested)
{
    if (requested < 0) requested = 0;
    if (requested > g->config.count - 1) requested = g->config.count - 1;
    return (uint32_t)requested + 1;
}

uint64_t wait_deadline(const struct node *n, int64_t timeout_ms)
{
    int64_t most = 1ll << 40; /* some decades, which cannot overflow */
    return timeout_ms ? n->now + (uint64_t)(timeout_ms < most ? timeout_ms : most) * MS
                      : UINT64_MAX;
}

/* Its time is over. Where the leader cannot be asked nobody is known to have it: 0. */
void wait_expired(struct request *r)
{
    struct group *g = group_find(r->node, r->group);
    if (r->children) return; /* they have the same deadline */
    if (r->state == REQUEST_FORWARDED && r->node->now <= r->deadline + WAIT_GRACE) return;
    if (r->state == REQUEST_WAITING && g && group_serves(g))
        (void)wait_evaluate(r, g, true);
    else if (r->origin)
        request_fail(r, WIRE_NOT_DONE);
    else
        request_wait_reply(r, 0);
}

/* WAIT means what it says: how many replicas besides the leader have all that this connection wrote
 * since its last WAIT on disk. A majority had it before the writes were answered; WAIT asks for
 * more. Each group written to is asked. */
struct request *request_wait_replicas(struct client *c, const struct command *cmd,
                                      const struct cmd_args *a, uint64_t timeout_ms)
{
    struct node *n = c->node;
    int64_t requested = 0;
    (void)bytes_to_i64(a->v[1], &requested);
    struct request *r = request_new_parent(c, cmd, a);
    r->wait_replicas = wait_count(n->group[0], requested);
    request_set_deadline(r, wait_deadline(n, (int64_t)timeout_ms));
    r->sum = n->group[0]->config.count ? n->group[0]->config.count - 1 : 0;
    for (uint32_t g = 0; g < n->group_count; g++) {
        bool written = g / 64 < c->written_words && c->written[g / 64] >> g % 64 & 1;
        if (n->group[g]->row.state != RING_GROUP_SERVING) continue;
        if (!written && (g > 0 || c->written)) continue; /* nothing written: any group will do */
        struct request *child = fanout_child(r, g, 0, 0);
        child->wait_replicas = r->wait_replicas;
        request_set_deadline(child, r->deadline);
    }
    mem_free(c->written);
    c->written = NULL;
    c->written_words = 0;
    return r;
}
