/* TXN STATUS id reports the state of one cross-group transaction in every group, and on this node
 * if it is the coordinator. Each group's leader is queried separately (STATE in
 * redis/internal/participant.h). Groups that do not reply within QUERY_TIMEOUT are listed, because
 * a group without a leader is the likely cause of a stuck transaction. */
#include "base/mem.h"
#include "node/coordinator/txn_coordinator.h"
#include "node/core/rtt.h"

#include <stdio.h>

#define QUERY_TIMEOUT (2000 * MS)

struct group_state {
    uint32_t group;
    uint8_t state; /* enum lock_state, or STATE_NO_REPLY */
};
#define STATE_NO_REPLY 0xff

struct status_query {
    struct node *node;
    struct request *r;
    struct txn_id id;
    uint32_t in_flight;
    uint64_t start;            /* the transaction's age; 0 if unknown */
    struct buf groups;         /* participant group ids (u32 each), from one participant's record */
    struct group_state *found; /* the groups that know the transaction or did not reply */
    uint32_t count;
    uint32_t states[LOCK_DECIDED + 1], no_reply;
    uint32_t primary;
    bool recorded; /* `groups` and `primary` are known */
};

struct group_query {
    struct status_query *q;
    uint32_t group;
};

static void record_state(struct status_query *q, uint32_t group, struct bytes state)
{
    struct txn_state s;
    if (!txn_state_get(state, &s)) return;
    q->found[q->count++] = (struct group_state){group, s.state};
    q->states[s.state]++;
    q->start = s.start;
    if (q->recorded || s.state == LOCK_OPEN) return;
    q->recorded = true;
    q->primary = s.primary;
    buf_append_bytes(&q->groups, s.groups);
}

/* ---- the reply ---- */

static const struct transaction *coordinated(const struct node *n, struct txn_id id)
{
    LIST_FOR_EACH (const struct transaction, t, &n->coordinator.txns, link)
        if (txn_equal(t->id, id)) return t;
    return NULL;
}

static const char *state_of(const struct status_query *q, const struct transaction *t)
{
    if (q->states[LOCK_DECIDED]) return "committed";
    if (q->states[LOCK_PREPARED]) return "prepared";
    return q->states[LOCK_OPEN] || t ? "open" : "not known";
}

static const char *note_of(const struct status_query *q, const struct transaction *t)
{
    bool lost = txn_coordinator_is_lost(q->node, q->id);
    if (q->states[LOCK_DECIDED])
        return lost ? "committed; the coordinator is lost, so the primary group is notifying the "
                      "other participants"
                    : "committed; the participants that are still prepared are being notified";
    if (q->states[LOCK_PREPARED])
        return lost ? "in doubt: the coordinator is lost, and the prepared participants are "
                      "querying each other to resolve the transaction"
                    : "the prepared participants have logged their writes; the transaction commits "
                      "once all are prepared";
    if (q->states[LOCK_OPEN] || t)
        return lost ? "the coordinator is lost; the locks are being released"
                    : "the transaction holds locks or waits for them; nothing is decided";
    return q->no_reply
               ? "no group that replied knows the transaction; the groups listed as unreachable "
                 "may "
                 "know it"
               : "the transaction has committed or aborted everywhere, or never existed; only its "
                 "coordinator knows a transaction that still waits for its first lock";
}

static void put_groups(const struct status_query *q, struct reply *out)
{
    static const char *const states[] = {
        [LOCK_OPEN] = "open", [LOCK_PREPARED] = "prepared", [LOCK_DECIDED] = "decided"};
    struct reader r = reader_of(buf_bytes(&q->groups));
    uint32_t finished = 0;
    SCOPED_BUF rest = {0};
    struct reply more = {&rest, out->version};
    while (reader_remaining(&r) >= 4) {
        uint32_t group = reader_u32(&r), i = 0;
        while (i < q->count && q->found[i].group != group) i++;
        if (i < q->count) continue;
        finished++;
        reply_array(&more, 2);
        reply_i64(&more, group);
        reply_bulk_str(&more, "finished");
    }
    reply_array(out, q->count + finished);
    for (uint32_t i = 0; i < q->count; i++) {
        uint8_t state = q->found[i].state;
        reply_array(out, 2);
        reply_i64(out, q->found[i].group);
        reply_bulk_str(out, state == STATE_NO_REPLY ? "unreachable" : states[state]);
    }
    buf_append_bytes(out->out, buf_bytes(&rest));
}

static void put_status(const struct status_query *q, struct reply *out)
{
    const struct transaction *t = coordinated(q->node, q->id);
    uint64_t start = t ? t->start : q->start;
    int64_t primary = q->recorded ? (int64_t)q->primary : -1;
    SCOPED_BUF name = {0};
    txn_put_name(&name, q->id);
    reply_map(out, 8);
    reply_bulk_str(out, "id");
    reply_bulk(out, buf_bytes(&name));
    reply_bulk_str(out, "state");
    reply_bulk_str(out, state_of(q, t));
    reply_bulk_str(out, "note");
    reply_bulk_str(out, note_of(q, t));
    reply_bulk_str(out, "coordinator");
    reply_i64(out, txn_node(q->id));
    reply_bulk_str(out, "phase");
    if (t)
        reply_bulk_str(out, txn_phase_name(t));
    else
        reply_nil(out);
    reply_bulk_str(out, "age-ms");
    reply_i64(out, start ? txn_age_ms(q->node, start) : -1);
    reply_bulk_str(out, "primary");
    reply_i64(out, primary);
    reply_bulk_str(out, "groups");
    put_groups(q, out);
}

/* ---- querying the groups ---- */

static void query_release(struct status_query *q)
{
    if (--q->in_flight) return;
    if (!q->node->lifecycle.dead) {
        put_status(q, &(struct reply){&q->r->reply, q->r->caller.version});
        request_release_parent(q->r);
        request_done(q->r);
    }
    buf_deinit(&q->groups);
    mem_free(q->found);
    mem_free(q);
}

static void on_reply(void *ctx, struct parsed_reply result)
{
    struct group_query *a = ctx;
    struct status_query *q = a->q;
    if (result.type == REPLY_TYPE_STRING) {
        record_state(q, a->group, result.bytes);
    } else if (result.failure) {
        q->found[q->count++] = (struct group_state){a->group, STATE_NO_REPLY};
        q->no_reply++;
    }
    mem_free(a);
    query_release(q);
}

static void query_group(struct status_query *q, uint32_t group)
{
    struct group_query *a = mem_zalloc(sizeof *a);
    SCOPED_BUF id = {0};
    *a = (struct group_query){q, group};
    q->in_flight++;
    txn_put_id(&id, q->id);
    router_send(
        q->node, group,
        &(struct router_command){.name = "synod|state",
                                 .arg = &(struct bytes){id.data, id.size},
                                 .count = 1,
                                 .done = on_reply,
                                 .ctx = a,
                                 .timeout_ns = QUERY_TIMEOUT + node_cluster_allowance(q->node)});
}

void txn_status(struct client *c, const struct command *cmd, const struct cmd_args *a,
                struct reply *out)
{
    struct node *n = c->node;
    struct txn_id id;
    if (!txn_get_name(a->v[2], &id)) {
        reply_error(out, "ERR invalid transaction id; use node.incarnation.sequence, as shown by "
                         "TXN LIST and TRACE");
        return;
    }
    struct status_query *q = mem_zalloc(sizeof *q);
    *q = (struct status_query){
        .node = n, .id = id, .in_flight = 1, .r = request_new_parent(c, cmd, a)};
    request_claim_parent(q->r); /* query_release completes the request */
    q->found = mem_zalloc(n->group_count * sizeof *q->found);
    for (uint32_t i = 0; i < n->group_count; i++)
        if (fanout_includes(n->group[i])) query_group(q, n->group[i]->id);
    query_release(q);
}
