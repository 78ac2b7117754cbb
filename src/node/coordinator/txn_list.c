/* TXN LIST shows the cross-group transactions that this node knows: those that it coordinates, and
 * those that hold locks, are prepared or are decided in a group that it leads. It also shows the
 * requests that wait for locks in those groups. */
#include "node/coordinator/txn_coordinator.h"

#define WAITERS_MAX   32 /* listed per group */
#define KEY_BYTES_MAX 128

static const char *const phases[] = {[TXN_LOCKING] = "locking",
                                     [TXN_EVALUATING] = "evaluating",
                                     [TXN_VALIDATING_WRITERS] = "validating",
                                     [TXN_VALIDATING_READERS] = "validating",
                                     [TXN_VOTING] = "voting",
                                     [TXN_RESOLVING] = "resolving",
                                     [TXN_CONFIRMING_ABORT] = "confirming-abort",
                                     [TXN_APPLYING] = "applying",
                                     [TXN_DECIDING] = "deciding",
                                     [TXN_FINISHING] = "finishing",
                                     [TXN_DONE] = "done"};
static const char *const states[] = {
    [LOCK_OPEN] = "open", [LOCK_PREPARED] = "prepared", [LOCK_DECIDED] = "decided"};

const char *txn_phase_name(const struct transaction *t)
{
    if (transaction_idle(t)) return "open";
    if (t->stage == TXN_STAGE_QUEUED) return "queued";
    if (t->stage == TXN_STAGE_MEMBER) return "batched";
    return t->stage < TXN_STAGE_RUNNING ? "waiting" : phases[t->machine.phase];
}

/* Writes the client as CLIENT LIST names it. The text is empty if the client has disconnected or is
 * on another node. */
static void put_client(struct reply *out, const struct client *c)
{
    SCOPED_BUF text = {0};
    if (c) buf_printf(&text, "id=%llu addr=%s name=", (unsigned long long)c->id, c->conn->peer);
    if (c) buf_append_bytes(&text, buf_bytes(&c->labels.name));
    reply_bulk_str(out, "client");
    reply_bulk(out, buf_bytes(&text));
}

static void put_head(struct reply *out, struct txn_id id, const char *role, const char *state,
                     uint64_t age_ms, const struct client *client, size_t groups)
{
    SCOPED_BUF name = {0};
    bool named = txn_node(id) != 0; /* a command of one group has no transaction */
    txn_put_name(&name, id);
    reply_map(out, 9);
    reply_bulk_str(out, "id");
    named ? reply_bulk(out, buf_bytes(&name)) : reply_nil(out);
    reply_bulk_str(out, "coordinator");
    named ? reply_i64(out, txn_node(id)) : reply_nil(out);
    reply_bulk_str(out, "role");
    reply_bulk_str(out, role);
    reply_bulk_str(out, "state");
    reply_bulk_str(out, state);
    reply_bulk_str(out, "age-ms");
    reply_i64(out, (int64_t)age_ms);
    put_client(out, client);
    reply_bulk_str(out, "groups");
    reply_array(out, groups);
}

static void put_queued_behind(const struct transaction *t, struct buf *text)
{
    buf_printf(text, "its turn after transaction ");
    txn_put_name(text, txn_queue_ahead(t)->id);
}

static void put_waits_for(const struct transaction *t, struct reply *out)
{
    SCOPED_BUF text = {0};
    if (transaction_idle(t))
        buf_printf(&text, "its client");
    else if (t->stage == TXN_STAGE_QUEUED)
        put_queued_behind(t, &text);
    else if (t->stage == TXN_STAGE_MEMBER)
        buf_printf(&text, "its batch");
    bool groups = !text.size && t->stage >= TXN_STAGE_RUNNING;
    for (uint32_t i = 0; groups && i < t->parts; i++)
        if (t->state[i].outstanding)
            buf_printf(&text, "%sgroup %u", text.size ? ", " : "", t->part[i].group);
    reply_bulk_str(out, "waits-for");
    text.size ? reply_bulk(out, buf_bytes(&text)) : reply_nil(out);
}

static void put_coordinated(const struct transaction *t, struct reply *out)
{
    const struct node *n = t->node;
    const struct client *c = t->interactive.session ? txn_session_client(t->interactive.session)
                             : t->r                 ? t->r->client
                                                    : NULL;
    put_head(out, t->id, "coordinator", txn_phase_name(t), (n->now - t->began_at) / MS, c,
             t->parts);
    for (uint32_t i = 0; i < t->parts; i++) reply_i64(out, t->part[i].group);
    reply_bulk_str(out, "members");
    reply_i64(out, txn_batch_size(t));
    put_waits_for(t, out);
}

static void put_participant(const struct group *g, const struct lock_owner *o, struct reply *out)
{
    put_head(out, o->id, "participant", states[o->state], (g->node->now - o->at) / MS, NULL, 1);
    reply_i64(out, g->id);
    reply_bulk_str(out, "members");
    reply_nil(out); /* only the coordinator knows */
    reply_bulk_str(out, "waits-for");
    reply_nil(out);
}

static void put_blocker(const struct group *g, const struct lock_claim *claim, struct buf *text)
{
    struct lock_item item;
    const struct lock_owner *o = locks_find_blocker(&g->locks, &claim->request, &item);
    if (!o) return buf_printf(text, "earlier requests for the same keys");
    buf_printf(text, "transaction ");
    txn_put_name(text, o->id);
    if (item.mode == LOCK_GROUP)
        return buf_printf(text, ", because of a lock on all keys of a database");
    if (item.mode == LOCK_RECORD) return buf_printf(text, ", which has locked an internal record");
    buf_printf(text, ", which has locked the key ");
    buf_append(text, item.key.data, item.key.size < KEY_BYTES_MAX ? item.key.size : KEY_BYTES_MAX);
    if (item.key.size > KEY_BYTES_MAX) buf_printf(text, "...");
}

static void put_waiter(const struct group *g, const struct lock_claim *claim, struct reply *out)
{
    SCOPED_BUF text = {0};
    put_head(out, claim->request.id, "waiter", "blocked", (g->node->now - claim->since) / MS, NULL,
             1);
    reply_i64(out, g->id);
    put_blocker(g, claim, &text);
    reply_bulk_str(out, "members");
    reply_nil(out);
    reply_bulk_str(out, "waits-for");
    reply_bulk(out, buf_bytes(&text));
}

/* Returns the number of entries written. */
static size_t put_group(const struct group *g, struct reply *out)
{
    const struct lock_claim *claims[WAITERS_MAX];
    size_t waiters = lock_queue_list(&g->lock_queue, claims, WAITERS_MAX);
    for (const struct lock_owner *o = g->locks.first; o; o = o->next) put_participant(g, o, out);
    for (size_t i = 0; i < waiters; i++) put_waiter(g, claims[i], out);
    return g->locks.owners + waiters;
}

void txn_list(struct node *n, struct reply *out)
{
    const struct list *all = &n->coordinator.txns;
    size_t count = 0, before = out->out->size;
    for (const struct list *l = all->next; l != all; l = l->next, count++)
        put_coordinated(LIST_OF(l, const struct transaction, link), out);
    for (uint32_t i = 0; i < n->group_count; i++) count += put_group(n->group[i], out);
    size_t end = out->out->size;
    reply_array(out, count);
    reply_move_header(out, end, before);
}
