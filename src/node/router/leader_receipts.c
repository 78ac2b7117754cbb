#include "node/router/leader_receipts.h"
#include "base/hash.h"
#include "base/mem.h"

/* A receipt omits a larger reply. This is 1 MiB of data, and room for a key and the framing. */
#define RECEIPT_REPLY_BYTES_MAX ((1024u + 65) << 10)
/* A write carries at most this part of a batch, so that its entry still fits a WAL segment. */
#define CARRIED_DIVISOR   4
#define BUDGET_DIVISOR    32  /* for the unlogged replies of all connections */
#define FRAMING_BYTES_MAX 128 /* of a REPLY frame with one reply */

/* The unlogged replies of one connection in one group, since its last receipt. */
struct unlogged {
    struct list link; /* in peer->unlogged */
    uint64_t key;
    uint32_t group;
    paxos_ballot ballot;
    uint64_t attempt; /* of the newest reply */
    struct buf replies;
    uint32_t count;
    bool has_gap;         /* replies before these have been dropped */
    uint32_t chunked_end; /* the count after the newest reply that may travel in chunks, or 0 */
};

static uint64_t key_of(const struct request *r)
{
    return hash_mix(r->origin.client ^ hash_mix(r->receipt.boot + r->group));
}

static struct unlogged *unlogged_of(const struct request *r)
{
    const struct map *all = &r->node->router.unlogged;
    return all->count ? map_get(all, key_of(r)) : NULL;
}

static void clear(struct node *n, struct unlogged *u, bool leaves_gap)
{
    n->router.unlogged_bytes -= u->replies.capacity;
    buf_deinit(&u->replies);
    u->count = u->chunked_end = 0;
    u->has_gap = leaves_gap;
}

/* Returns the replies that the origin may lack, which are the newest ones. */
static struct bytes carried_replies(const struct unlogged *u, const struct request *r)
{
    if (!u || !u->count || u->ballot != r->receipt.ballot) return (struct bytes){0};
    struct reader in = reader_of(buf_bytes(&u->replies));
    struct wire_reply skipped;
    for (uint32_t i = u->count; i > r->receipt.unanswered; i--) (void)wire_get_reply(&in, &skipped);
    return bytes_of(in.at, reader_remaining(&in));
}

bool leader_receipts_can_carry(const struct request *r)
{
    const struct unlogged *u = unlogged_of(r);
    return !u || u->ballot != r->receipt.ballot || !u->has_gap || r->receipt.unanswered <= u->count;
}

bool leader_receipts_must_log(const struct request *r)
{
    const struct unlogged *u = unlogged_of(r);
    return u && u->chunked_end && r->receipt.unanswered > u->count - u->chunked_end;
}

static struct wire_reply receipt_of(const struct request *r)
{
    bool is_own = r->origin.node;
    return (struct wire_reply){.id = r->receipt.attempt,
                               .status = WIRE_DONE,
                               .failure = is_own ? r->failure.why : r->receipt.failure,
                               .reply = is_own ? buf_bytes(&r->reply)
                                               : shared_buf_bytes(r->receipt.reply)};
}

static void log_receipt(struct request *r)
{
    struct group *g = group_of(r->node, r->group);
    struct unlogged *u = unlogged_of(r);
    struct wire_reply own = receipt_of(r);
    if (own.reply.size > RECEIPT_REPLY_BYTES_MAX)
        own = (struct wire_reply){.id = own.id, .status = WIRE_UNKNOWN};
    receipts_log(g, (struct receipt_origin){r->receipt.node, r->receipt.boot},
                 carried_replies(u, r), &own);
    if (u) clear(r->node, u, false);
}

static void keep_unlogged(const struct request *r)
{
    struct node *n = r->node;
    struct unlogged *u = unlogged_of(r);
    struct wire_reply own = receipt_of(r);
    if (!u) {
        u = mem_zalloc(sizeof *u);
        *u = (struct unlogged){.key = key_of(r), .group = r->group};
        map_put(&n->router.unlogged, u->key, u);
        list_push(&node_peer(n, r->origin.node)->unlogged, &u->link);
    }
    if (!r->receipt.unanswered || u->ballot != r->receipt.ballot) clear(n, u, false);
    u->ballot = r->receipt.ballot;
    u->attempt = own.id;
    own.messages = buf_bytes(&r->messages);
    size_t size = own.reply.size + own.messages.size;
    size_t share = n->config.budget_bytes / BUDGET_DIVISOR;
    /* A long read may have begun before an erasure. */
    if (r->offload.long_running ||
        u->replies.size + size > n->replicas.batch_max / CARRIED_DIVISOR ||
        (share && n->router.unlogged_bytes + size > share))
        return clear(n, u, true);
    n->router.unlogged_bytes -= u->replies.capacity;
    wire_put_reply(&u->replies, &own);
    n->router.unlogged_bytes += u->replies.capacity;
    u->count++;
    if (size > WIRE_CHUNK_BYTES - FRAMING_BYTES_MAX) u->chunked_end = u->count;
}

void leader_receipts_note_reply(struct request *r, bool logged)
{
    r->receipt.has_reply = true;
    /* Only a client's requests share an order id (request_order_id). */
    bool has_connection = r->origin.conn && r->origin.client && !(r->origin.client >> 63);
    if (logged)
        log_receipt(r);
    else if (has_connection)
        keep_unlogged(r);
}

void leader_receipts_delegate(struct request *commit, const struct request *script,
                              struct bytes reply, enum failure why)
{
    if (!script->receipt.boot) return;
    if (reply.size > RECEIPT_REPLY_BYTES_MAX)
        reply.size = RECEIPT_REPLY_BYTES_MAX + 1; /* omitted */
    commit->receipt = script->receipt;
    commit->receipt.reply = shared_buf_copy(reply);
    commit->receipt.failure = why;
}

/* A request also stays while its reply waits for a snapshot's freeze, or for other nodes to confirm
 * its messages. A recovered reply thus never comes earlier than the lost one could have. */
uint64_t leader_receipts_end(const struct node *n, const struct receipt_query *q)
{
    const struct group *g = group_find(n, q->group);
    if (!g || !group_serves(g) || g->leadership.ballot != q->ballot) return RECEIPT_NO_END;
    LIST_FOR_EACH (const struct request, r, &n->router.requests, all)
        if (r->receipt.boot == q->boot && r->group == q->group && r->receipt.attempt >= q->first &&
            r->receipt.attempt <= q->last)
            return RECEIPT_NO_END;
    return g->shard->written_high;
}

void leader_receipts_forget(const struct group *g)
{
    uint64_t key;
    void *value;
    for (size_t at = 0; map_next(&g->node->router.unlogged, &at, &key, &value);) {
        struct unlogged *u = value;
        if (u->group == g->id && u->count) clear(g->node, u, true);
    }
}

void leader_receipts_trim(struct peer *p, uint64_t settled)
{
    struct node *n = p->node;
    LIST_FOR_EACH_SAFE (struct unlogged, u, &p->unlogged, link) {
        if (u->attempt > settled) continue;
        clear(n, u, false);
        (void)map_remove(&n->router.unlogged, u->key);
        list_remove(&u->link);
        mem_free(u);
    }
    if (!n->router.unlogged.count) map_deinit(&n->router.unlogged);
}
