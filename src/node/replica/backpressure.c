#include "node/replica/backpressure.h"
#include "node/replica/replica.h"

/* Shares of the WAL's segment size and of the budget that may wait for the disk. */
#define CATCH_UP_QUEUE_DIVISOR 16
#define ENTRY_QUEUE_DIVISOR    8
/* A replica that installs a snapshot cannot apply entries, so it keeps all that it accepts. */
#define INSTALLING_BYTES_MAX (16u << 20)

static bool is_exhausted(const struct node *n)
{
    uint64_t budget = n->config.budget_bytes;
    return n->storage.flush.entry_stall ||
           (budget && wal_queued_bytes(n->wal) > budget / ENTRY_QUEUE_DIVISOR);
}

static bool is_strained(const struct node *n)
{
    return n->storage.flush.catch_up_stall ||
           wal_queued_bytes(n->wal) > n->config.wal_segment_bytes / CATCH_UP_QUEUE_DIVISOR;
}

/* The group may need this replica for a quorum if it lacks no chosen entry. */
static bool must_wait(const struct group *g)
{
    bool is_behind = paxos_known_chosen(g->px) > paxos_chosen(g->px);
    return is_exhausted(g->node) || (is_behind && is_strained(g->node));
}

static void fetch_later(struct group *g, uint16_t replica)
{
    if (!g->wal.fetch_from) group_notify_checker(g, NODE_REPLICA_DELAYED);
    g->wal.fetch_from = replica;
    g->node->replicas.has_delayed_fetches = true;
}

bool backpressure_withholds(struct group *g, const struct paxos_message *m)
{
    if (!paxos_message_requests_entries(m) || !must_wait(g)) return false;
    fetch_later(g, m->to);
    return true;
}

static bool has_data(const struct paxos_message *m)
{
    for (uint32_t i = 0; i < m->entry_count; i++)
        if (m->entries[i].kind == PAXOS_DATA) return true;
    return false;
}

/* The entries at or below the leader's chosen position need no further vote. */
static bool is_installing_and_full(const struct group *g, const struct paxos_message *m)
{
    return paxos_installing(g->px) && m->chosen > paxos_chosen(g->px) &&
           paxos_unchosen_bytes(g->px) > node_size_limit(g->node, INSTALLING_BYTES_MAX);
}

bool backpressure_rejects(struct group *g, const struct paxos_message *m)
{
    if (m->type == PAXOS_PROMISE || !has_data(m)) return false;
    budget_refresh(g->node); /* a follower runs no command that would return freed memory */
    if (is_installing_and_full(g, m)) return true;
    if (!is_exhausted(g->node)) return false;
    fetch_later(g, m->from);
    return true;
}

bool backpressure_has_eased(const struct node *n)
{
    return !is_exhausted(n) && !is_strained(n);
}
