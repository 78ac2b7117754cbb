#include "internal_requests.h"
#include "node/jobs/internal.h"
#include "node/frontend/frontend.h"

void asks_ask(struct node *n, const char *name, const struct cmd_args *a, node_asked *done,
              void *ctx)
{
    router_send_args(n, 0, name, a->v, a->count, done, ctx);
}

void asks_run(struct node *n, const char *name, const struct cmd_args *a, node_asked *done,
              void *ctx)
{
    txn_run(n, &(struct router_command){name, a->v + 2, a->count - 2, done, ctx});
}

struct txn_id asks_txn_id(const struct node *n, uint64_t seq)
{
    uint64_t life = n->identity.incarnation & ((1ull << 48) - 1);
    return (struct txn_id){(uint64_t)n->identity.node << 48 | life, seq};
}

uint64_t asks_rows(const struct node *n, uint32_t group)
{
    uint64_t digest, keys;
    enum engine_result r = layers_digest(n->group[group]->shard->layers, &digest, &keys);
    return r == ENGINE_FOUND ? keys : UINT64_MAX;
}

void asks_hand_over(struct node *n, uint32_t group, uint16_t to)
{
    node_begin_event(n);
    group_hand_over(n->group[group], group_replica_on(n->group[group], to));
}

void asks_own_no_jobs(struct node *n)
{
    n->jobs->polling = true;
}

uint64_t asks_next_look(const struct node *n, uint32_t group)
{
    return n->group[group]->tick_timer.at;
}

uint32_t asks_pins(const struct node *n)
{
    return n->pin_count;
}
