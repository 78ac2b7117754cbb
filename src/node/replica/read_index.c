/* The leader's answer to SYNOD READ-INDEX, and a follower's checks of it (read_index.h).
 *
 * In Raft, the leader's applied position would be enough. Here an operation can take effect, or be
 * relied on, before its log entry is chosen. The answer therefore adds two things:
 * - the *exposed* position, up to which some finished operation may depend on pending writes;
 * - the keys of committing transactions, whose writes may exist only in a leader's memory.
 *
 * The answer also has the leader's time, so that a follower never decides by its own clock whether
 * a key has expired. */
#include "node/replica/read_index.h"
#include "base/hash.h"
#include "node/core/rtt.h"
#include "node/replica/site.h"
#include "redis/internal/participant.h"

/* With more locked keys, the filter would send too many other reads to the leader. */
#define LOCKED_KEYS_MAX 512u
#define READS_MAX       (1u << 24) /* per request */

/* ---- the leader ---- */

static void put_locked_key(void *ctx, uint64_t hash)
{
    buf_u16(ctx, (uint16_t)(hash % READ_INDEX_FILTER_BITS));
}

static void note_usage(struct group *g, const struct cmd_args *a)
{
    struct node *n = g->node;
    struct reader head = reader_of(a->v[2]);
    uint32_t reads = reader_u32(&head);
    g->load.total += reads < READS_MAX ? reads : READS_MAX;
    sample_remote_keys(n, a->v[3]);
    replica_apply_uses(n, a->v[4]);
}

/* Returns true if a client may rely on a notification for every write that its reads have not
 * seen. For a pending write, that notification has been sent or omitted already. */
static bool notifies_clients(const struct node *n)
{
    return n->invalidation.enabled || (n->pubsub.events && n->pubsub.has_subscribers);
}

/* Returns true if node `from` gets a forwarded read's reply sooner than an entry is chosen. */
static bool is_nearer_than_majority(const struct group *g, uint16_t from)
{
    return !node_allowance(g->node, from) && paxos_quorum_rtt(g->px, g->node->now);
}

/* An empty answer sends all reads to the leader. So it is during a hand-off, because the leader may
 * have to delay a read until a woken client has been served. */
uint64_t read_index_answer(struct group *g, uint16_t from, const struct cmd_args *a,
                           struct reply *out)
{
    if (notifies_clients(g->node)) read_index_expose(g, g->shard->written_high);
    uint64_t applied = g->shard->applied, exposed = g->leadership.exposed;
    SCOPED_BUF answer = {0};
    note_usage(g, a);
    buf_u64(&answer, applied);
    buf_u64(&answer, exposed > applied ? exposed : applied);
    buf_u64(&answer, (uint64_t)g->node->view.now_ms);
    bool usable = locks_each_committing(&g->locks, LOCKED_KEYS_MAX, put_locked_key, &answer);
    if (g->leadership.handoffs.count) usable = false;
    if (exposed > applied && is_nearer_than_majority(g, from)) usable = false;
    reply_bulk(out, usable ? buf_bytes(&answer) : BYTES(""));
    return usable && exposed > applied ? exposed : 0;
}

/* Paxos sends no COMMIT while further entries are in flight, and the node delays the others. */
void read_index_send_commit(struct group *g, uint16_t node)
{
    const struct group_peer *gp = group_peer(g, node);
    if (!gp || !group_serves(g) || gp->applied >= g->shard->applied) return;
    peer_put_paxos(g->node, node, g->id,
                   &(struct paxos_message){.type = PAXOS_COMMIT,
                                           .from = g->replica,
                                           .to = group_replica_on(g, node),
                                           .ballot = g->leadership.ballot,
                                           .chosen = paxos_chosen(g->px),
                                           .config = g->config_id.position});
}

/* ---- the follower ---- */

void read_index_put_request(const struct read_usage *usage, struct buf *head,
                            struct bytes arg[READ_INDEX_ARGS])
{
    buf_u32(head, (uint32_t)usage->reads);
    arg[0] = buf_bytes(head);
    arg[1] = buf_bytes(&usage->samples);
    arg[2] = buf_bytes(&usage->touches);
}

bool read_index_get(struct bytes answer, struct read_index *out)
{
    struct reader r = reader_of(answer);
    *out = (struct read_index){.applied = reader_u64(&r)};
    out->position = reader_u64(&r);
    out->time_ms = (int64_t)reader_u64(&r);
    out->has_locks = reader_remaining(&r);
    while (!r.bad && reader_remaining(&r)) {
        uint32_t bit = reader_u16(&r) % READ_INDEX_FILTER_BITS;
        out->locked[bit / 8] |= (uint8_t)(1u << bit % 8);
    }
    return !r.bad && out->position >= out->applied;
}

/* A replica that is sealed for a merge keeps its slots, although its neighbour may already accept
 * writes for them. */
static bool has_healthy_replica(const struct group *g)
{
    const struct shard *s = g->shard;
    if (!g->px || !s || s->witness || s->state != SHARD_LIVE) return false;
    if (g->broken || g->rebuild.suspect || g->lifecycle.dropping) return false;
    return !s->sealed && group_leader_is_reachable(g);
}

bool read_index_has_follower(const struct group *g)
{
    return !g->leading && has_healthy_replica(g);
}

/* The steps of a standby or a migration write rows that have no locks of their own. */
bool read_index_can_cut(const struct group *g)
{
    return has_healthy_replica(g) && !shard_is_following(g->shard);
}

struct lock_search {
    const struct read_index *index;
    bool found;
};

static void search_key(void *ctx, struct bytes key)
{
    struct lock_search *s = ctx;
    uint64_t bit = hash64(key, 0) % READ_INDEX_FILTER_BITS;
    s->found |= s->index->locked[bit / 8] >> bit % 8 & 1;
}

/* The view refuses a key whose slot the replica does not have. */
bool read_index_admits(struct group *g, const struct read_index *index, const struct command *cmd,
                       const struct cmd_args *a, uint8_t db)
{
    struct lock_search locks = {index, false};
    if (g->shard->applied < index->position) return false;
    /* Otherwise the read could reveal writes that the leader withholds during a snapshot's freeze,
     * or use slots that the index did not cover. */
    if (!read_index_is_current(g, index->applied)) return false;
    /* A transaction's client may have its reply before the writes are in this replica's data. The
     * transaction was then committing at the instant of the index, or is prepared here. */
    if (index->has_locks) (void)command_keys(cmd, a, search_key, &locks);
    return !locks.found && txn_allows_follower_read(g, cmd, a, db);
}

/* A leader releases the locks when it evaluates the commit, whose writes it then has as pending. */
bool read_index_admits_key(struct group *g, const struct read_index *index, uint8_t db,
                           struct bytes key)
{
    struct lock_search locks = {index, false};
    if (index->has_locks) search_key(&locks, key);
    const struct lock_table *prepared = g->leading ? &g->locks : txn_prepared_at_follower(g);
    return !locks.found && prepared && !locks_conflict(prepared, db, key, LOCK_SHARED);
}
