/* TXN LIST shows the cross-group transactions that this node knows: those that it coordinates, and
 * those that hold locks, are prepared or are decided in a group that it leads. */
#include "node/coordinator/txn_coordinator.h"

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
    if (txn_queue_is_waiting(t)) return "queued";
    if (t->batching.head) return "batched";
    return t->begun ? phases[t->machine.phase] : "waiting";
}

/* Writes the client as CLIENT LIST names it. The text is empty if the client has disconnected or is
 * on another node. */
static void put_client(struct reply *out, const struct client *c)
{
    struct buf text = {0};
    if (c) buf_printf(&text, "id=%llu addr=%s name=", (unsigned long long)c->id, c->conn->peer);
    if (c) buf_append_bytes(&text, buf_bytes(&c->labels.name));
    reply_bulk_str(out, "client"), reply_bulk(out, buf_bytes(&text));
    buf_deinit(&text);
}

static void put_head(struct reply *out, struct txn_id id, const char *role, const char *state,
                     uint64_t age_ms, const struct client *client, size_t groups)
{
    struct buf name = {0};
    txn_put_name(&name, id);
    reply_map(out, 9);
    reply_bulk_str(out, "id"), reply_bulk(out, buf_bytes(&name));
    reply_bulk_str(out, "coordinator"), reply_i64(out, txn_node(id));
    reply_bulk_str(out, "role"), reply_bulk_str(out, role);
    reply_bulk_str(out, "state"), reply_bulk_str(out, state);
    reply_bulk_str(out, "age-ms"), reply_i64(out, (int64_t)age_ms);
    put_client(out, client);
    reply_bulk_str(out, "groups"), reply_array(out, groups);
    buf_deinit(&name);
}

static void put_waits_for(const struct transaction *t, struct reply *out)
{
    struct buf text = {0};
    if (transaction_idle(t))
        buf_printf(&text, "its client");
    else if (txn_queue_is_waiting(t))
        buf_printf(&text, "earlier transactions on the same keys");
    else if (t->batching.head)
        buf_printf(&text, "its batch");
    bool groups = !text.size && t->begun;
    for (uint32_t i = 0; groups && i < t->parts; i++)
        if (t->state[i].outstanding)
            buf_printf(&text, "%sgroup %u", text.size ? ", " : "", t->part[i].group);
    reply_bulk_str(out, "waits-for");
    text.size ? reply_bulk(out, buf_bytes(&text)) : reply_nil(out);
    buf_deinit(&text);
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
    reply_bulk_str(out, "members"), reply_i64(out, txn_batch_size(t));
    put_waits_for(t, out);
}

static size_t count_all(const struct node *n)
{
    size_t count = 0;
    for (const struct list *l = n->coordinator.txns.next; l != &n->coordinator.txns; l = l->next)
        count++;
    for (uint32_t g = 0; g < n->group_count; g++) count += n->group[g]->locks.owners;
    return count;
}

void txn_list(struct node *n, struct reply *out)
{
    reply_array(out, count_all(n));
    for (const struct list *l = n->coordinator.txns.next; l != &n->coordinator.txns; l = l->next)
        put_coordinated(LIST_OF(l, const struct transaction, link), out);
    for (uint32_t g = 0; g < n->group_count; g++) {
        for (const struct lock_owner *o = n->group[g]->locks.first; o; o = o->next) {
            put_head(out, o->id, "participant", states[o->state], (n->now - o->at) / MS, NULL, 1);
            reply_i64(out, n->group[g]->id);
            reply_bulk_str(out, "members"), reply_nil(out); /* only the coordinator knows */
            reply_bulk_str(out, "waits-for"), reply_nil(out);
        }
    }
}
