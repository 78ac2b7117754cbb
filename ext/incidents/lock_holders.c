/* Detects interactive transactions that block other clients (incidents.h).
 *
 * Only a group's leader sees the waiting requests, and only the transaction's coordinator knows its
 * client. The leader therefore sends a notice of the client bus to the coordinator:
 *
 *   transaction id (blob) | waiters (varint) | db:1 | key (blob; empty unless one key is locked) */
#include "ext/incidents/incidents.h"
#include "node/coordinator/txn_coordinator.h"
#include "node/frontend/client_bus.h"

#include <inttypes.h>
#include <stdio.h>

#define HELD_MIN    (2000 * MS)
#define WAITED_MIN  (250 * MS) /* longer than a request waits before it aborts an idle reader */
#define WAITERS_MAX 32         /* examined per group */

/* A transaction that is not idle waits for a lock or a group itself, and so is only a victim. */
void lock_holders_on_notice(struct node *n, struct reader *r)
{
    struct txn_id id;
    r->bad |= !txn_get_id(reader_blob(r), &id);
    uint64_t waiters = reader_bounded(r, WAITERS_MAX);
    uint8_t db = reader_u8(r);
    struct bytes key = reader_blob(r);
    r->bad |= db >= KEYS_DATABASES;
    const struct transaction *t = r->bad ? NULL : map_get(&n->coordinator.txn_by_seq, id.seq);
    if (!t || !txn_equal(t->id, id) || !transaction_idle(t) || !t->interactive.session) return;

    const struct client *c = txn_session_client(t->interactive.session);
    uint64_t open_ns = n->now - t->began_at;
    struct incident_evidence e = {INCIDENT_LOCK_HOLDER, INCIDENT_WARNING, .weight = open_ns,
                                  .age_ns = open_ns};
    uint64_t open_s = open_ns / (1000 * MS), idle_s = (n->now - c->active_at) / (1000 * MS);
    char place[48] = "";
    incident_client_set(&e.client, c);
    if (key.size) {
        incident_key_set(&e.key, n, db, key);
        snprintf(place, sizeof place, " in slot %u of database %u", e.key.slot, db);
    }
    incident_raise(n, &e,
                   "a transaction (BEGIN) has been open for %" PRIu64 " s and idle for %" PRIu64
                   " s, and its lock%s blocks at least %" PRIu64 " other command%s",
                   open_s, idle_s, place, waiters, waiters == 1 ? "" : "s");
}

static void notify_coordinator(struct node *n, struct txn_id id, uint32_t waiters,
                               struct lock_item item)
{
    SCOPED_BUF name = {0};
    SCOPED_BUF notice = {0};
    txn_put_id(&name, id);
    buf_blob(&notice, buf_bytes(&name));
    buf_varint(&notice, waiters);
    buf_u8(&notice, item.db);
    buf_blob(&notice, item.mode < LOCK_RECORD ? item.key : BYTES(""));
    struct reader r = reader_of(buf_bytes(&notice));
    if (txn_node(id) == n->identity.node)
        lock_holders_on_notice(n, &r);
    else
        (void)client_bus_notify(n, txn_node(id), CLIENT_NOTICE_LOCK_HOLDER, BYTES(""),
                                buf_bytes(&notice));
}

static void check_group(struct group *g)
{
    struct node *n = g->node;
    const struct lock_claim *claims[WAITERS_MAX];
    struct holder {
        const struct lock_owner *owner;
        struct lock_item item;
        uint32_t waiters;
    } holders[WAITERS_MAX];
    size_t count = 0, claim_count = lock_queue_list(&g->lock_queue, claims, WAITERS_MAX);
    for (size_t i = 0; i < claim_count; i++) {
        struct lock_item item;
        if (n->now - claims[i]->since < WAITED_MIN) continue;
        const struct lock_owner *o = locks_find_blocker(&g->locks, &claims[i]->request, &item);
        if (!o || o->state != LOCK_OPEN || n->now - o->began_at < HELD_MIN) continue;
        struct holder *h = holders;
        while (h < holders + count && h->owner != o) h++;
        if (h == holders + count) holders[count++] = (struct holder){o, item};
        h->waiters++;
    }
    for (const struct holder *h = holders; h < holders + count; h++)
        notify_coordinator(n, h->owner->id, h->waiters, h->item);
}

void lock_holders_check(struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++)
        if (n->group[i]->lock_queue.claims) check_group(n->group[i]);
}
