/* Recovers transactions whose coordinator has failed or stalled. The leaders of the participating
 * groups query each other and then commit or abort (docs/internals/two-phase-commit.md).
 *
 * Any message that releases a lock can be lost, and a LOCK can arrive after its FINISH. A leader
 * therefore queries the coordinator of each idle lock owner, in a WIRE_TXN frame:
 *
 *   ended:1 | group:4 | the transaction's id:16
 *
 * The coordinator returns the frame with `ended` set if it no longer runs that attempt.
 *
 * A group that was merged away is not queried. It was sealed first, and a seal requires that no
 * transaction is prepared or decided there. */
#include "node/coordinator/commit/txn_recover.h"
#include "node/coordinator/state/transaction.h"
#include "node/core/rtt.h"
#include "base/assert.h"
#include "base/mem.h"
#include "node/core/peer.h"
#include "redis/internal/participant.h"

#define LOST_AFTER  (300 * MS) /* wait before recovery if the coordinator is lost */
#define QUERY_EVERY (400 * MS) /* the coordinator of an idle owner is queried this often */
/* for unprepared locks; exceeds the coordinator's own deadline */
#define OPEN_TIMEOUT   (15000 * MS)
#define IN_DOUBT_AFTER (3000 * MS) /* wait before recovery if the coordinator is alive */

bool txn_is_running(const struct node *n, struct txn_id id)
{
    const struct transaction *t = map_get(&n->coordinator.txn_by_seq, id.seq);
    return t && txn_equal(t->id, id) && t->stage != TXN_STAGE_OVER;
}

bool txn_coordinator_is_lost(struct node *n, struct txn_id id)
{
    uint16_t node = txn_node(id);
    uint64_t incarnation = id.coordinator & ((1ull << 48) - 1);
    if (node == n->identity.node) return incarnation != n->identity.incarnation;
    const struct peer *p = node_peer(n, node);
    return !p || p->incarnation > incarnation || !node_is_reachable(n, node);
}

struct txn_recovery { /* one group's recovery of one transaction */
    struct node *node;
    uint32_t group, primary;
    struct txn_id id;
    uint32_t in_flight;
    bool failed;
    bool conclusive; /* a reply to PREPARED has already settled the outcome */
    int64_t time_ms; /* the commit time if it is known, or else the latest time of a PREPARE */
};

static struct txn_recovery *recovery_new(struct group *g, struct txn_id id)
{
    struct txn_recovery *e = mem_zalloc(sizeof *e);
    *e = (struct txn_recovery){.node = g->node, .group = g->id, .id = id};
    return e;
}

/* Sends a command whose arguments are the transaction's id and, unless it is empty, `more`. */
static void send_with(struct txn_recovery *e, uint32_t group, const char *name, struct bytes more,
                      router_done_fn *done)
{
    SCOPED_BUF id = {0};
    txn_put_id(&id, e->id);
    router_send_args(e->node, group, name, (struct bytes[]){buf_bytes(&id), more},
                     more.size ? 2 : 1, done, e);
}

static void send_step(struct txn_recovery *e, uint32_t group, const char *name,
                      router_done_fn *done)
{
    send_with(e, group, name, (struct bytes){0}, done);
}

static void send_decide(struct txn_recovery *e, router_done_fn *done)
{
    SCOPED_BUF time = {0};
    if (e->time_ms) buf_u64(&time, (uint64_t)e->time_ms);
    send_with(e, e->primary, "synod|decide", buf_bytes(&time), done);
}

static void send_finish(struct txn_recovery *e, uint32_t group, bool commit, router_done_fn *done)
{
    SCOPED_BUF outcome = {0};
    buf_u64(&outcome, commit);
    buf_u64(&outcome, (uint64_t)e->time_ms);
    send_with(e, group, "synod|finish", buf_bytes(&outcome), done);
}

/* Returns true if the reply to DECIDE, PREPARED or RESOLVE reports a commit, and adopts its time.
 */
static bool learn_commit(struct txn_recovery *e, struct parsed_reply result)
{
    struct txn_answer answer = txn_answer_of(result.number);
    if (result.type != REPLY_TYPE_INTEGER || answer.value != 1) return false;
    e->time_ms = answer.time_ms;
    return true;
}

/* Returns the reply of a group that need not be queried. */
static struct parsed_reply local_result(int64_t number)
{
    return (struct parsed_reply){.type = REPLY_TYPE_INTEGER, .number = number};
}

static void on_last_reply(void *ctx, struct parsed_reply result)
{
    (void)result;
    mem_free(ctx);
}

static void finish_here(struct txn_recovery *e, bool commit)
{
    send_finish(e, e->group, commit, on_last_reply);
}

static void on_resolve_reply(void *ctx, struct parsed_reply result)
{
    struct txn_recovery *e = ctx;
    if (result.type == REPLY_TYPE_INTEGER)
        finish_here(e, learn_commit(e, result));
    else
        mem_free(e); /* a later tick retries */
}

/* The primary notifies the other participants itself (recover_decided). */
static void on_decide_reply(void *ctx, struct parsed_reply result)
{
    struct txn_recovery *e = ctx;
    if (learn_commit(e, result) && e->primary != e->group)
        finish_here(e, true);
    else
        mem_free(e);
}

/* One participant is not prepared and never will be. The primary has the final say, because the
 * transaction may already have finished there. */
static void resolve_at_primary(struct txn_recovery *e)
{
    if (group_is_merged_away(e->node, e->primary))
        finish_here(e, false);
    else
        send_step(e, e->primary, "synod|resolve", on_resolve_reply);
}

/* All participants have replied. If all are prepared, the transaction is committed, and its client
 * may already know that. */
static void on_all_polled(struct txn_recovery *e)
{
    if (e->failed || e->conclusive)
        mem_free(e);
    else
        send_decide(e, on_decide_reply);
}

static void on_prepared_reply(void *ctx, struct parsed_reply result)
{
    struct txn_recovery *e = ctx;
    bool replied = result.type == REPLY_TYPE_INTEGER;
    struct txn_answer answer = txn_answer_of(replied ? result.number : 0);
    bool conclusive = replied && answer.value != 2 && !e->conclusive;
    if (answer.time_ms > e->time_ms) e->time_ms = answer.time_ms;
    e->failed |= !replied;
    e->conclusive |= conclusive;
    if (conclusive && learn_commit(e, result))
        finish_here(mem_dup(e, sizeof *e), true);
    else if (conclusive)
        resolve_at_primary(mem_dup(e, sizeof *e));
    if (--e->in_flight == 0) on_all_polled(e);
}

static void poll_participants(struct txn_recovery *e, struct reader *groups)
{
    while (reader_remaining(groups)) {
        uint32_t group = reader_u32(groups);
        e->in_flight++;
        if (group_is_merged_away(e->node, group))
            on_prepared_reply(e, local_result(0));
        else
            send_step(e, group, "synod|prepared", on_prepared_reply);
    }
    if (--e->in_flight == 0) on_all_polled(e);
}

static void recover_prepared(struct group *g, struct lock_owner *o)
{
    struct node *n = g->node;
    struct txn_record r;
    bool valid = txn_record_get(o->record, &r);
    ASSERT(valid);
    /* The first reply may free the record if this group is the primary. */
    void *copy = mem_dup(r.groups.data, r.groups.size);
    struct reader groups = reader_of(bytes_of(copy, r.groups.size));
    struct txn_recovery *e = recovery_new(g, o->id);
    o->at = n->now;
    e->primary = r.primary;
    e->in_flight = 1;
    poll_participants(e, &groups);
    mem_free(copy);
}

static void on_finish_reply(void *ctx, struct parsed_reply result)
{
    struct txn_recovery *e = ctx;
    e->failed |= result.failure;
    if (--e->in_flight) return;
    if (e->failed)
        mem_free(e);
    else
        send_step(e, e->group, "synod|forget", on_last_reply);
}

/* The primary sends FINISH to all participants, and deletes its decision once all have replied. */
static void finish_participants(struct txn_recovery *e)
{
    struct node *n = e->node;
    struct group *g = group_find(n, e->group);
    struct lock_owner *o = g ? locks_find(&g->locks, e->id) : NULL;
    struct txn_record r;
    if (!o || o->state != LOCK_DECIDED || !txn_record_get(o->record, &r)) {
        mem_free(e);
        return;
    }
    struct reader groups = reader_of(r.groups);
    e->in_flight = r.count + 1;
    for (uint32_t i = 0; i < r.count; i++) {
        uint32_t group = reader_u32(&groups);
        if (group == e->group || group_is_merged_away(n, group))
            on_finish_reply(e, local_result(1));
        else
            send_finish(e, group, true, on_finish_reply);
    }
    on_finish_reply(e, local_result(1));
}

static void on_decision_confirmed(void *ctx, struct parsed_reply result)
{
    struct txn_recovery *e = ctx;
    if (learn_commit(e, result))
        finish_participants(e);
    else
        mem_free(e);
}

/* The decision in this leader's memory may never be chosen (G6), so the leader confirms it with the
 * same linearizable query that other groups use. */
static void recover_decided(struct group *g, struct lock_owner *o)
{
    struct txn_recovery *e = recovery_new(g, o->id);
    o->at = g->node->now;
    send_step(e, g->id, "synod|prepared", on_decision_confirmed);
}

static uint64_t in_doubt_after(const struct node *n)
{
    return IN_DOUBT_AFTER + node_txn_allowance(n);
}

static void send_frame(struct node *n, uint16_t to, bool ended, uint32_t group, struct txn_id id)
{
    struct buf *out = peer_out(n, to);
    if (!out) return; /* the leader repeats its query */
    size_t begun = wire_begin(out, WIRE_TXN);
    buf_u8(out, ended);
    buf_u32(out, group);
    txn_put_id(out, id);
    wire_end(out, begun);
}

bool txn_recover_on_frame(struct peer *p, struct bytes payload)
{
    struct node *n = p->node;
    struct reader r = reader_of(payload);
    struct txn_id id;
    bool ended = reader_u8(&r);
    uint32_t group = reader_u32(&r);
    if (r.bad || !txn_get_id(reader_take(&r, reader_remaining(&r)), &id)) return false;
    if (!ended) {
        if (!txn_is_running(n, id)) send_frame(n, p->id, true, group, id);
        return true;
    }
    struct group *g = group_find(n, group);
    struct lock_owner *o = g && g->leading ? locks_find(&g->locks, id) : NULL;
    if (o) o->has_ended = true;
    return true;
}

static void query_coordinator(struct group *g, struct lock_owner *o)
{
    struct node *n = g->node;
    if (o->is_local || o->has_ended || n->now < o->query_at) return;
    o->query_at = n->now + QUERY_EVERY;
    if (txn_node(o->id) == n->identity.node)
        o->has_ended = !txn_is_running(n, o->id);
    else
        send_frame(n, txn_node(o->id), false, g->id, o->id);
}

static void owner_tick(struct group *g, struct lock_owner *o)
{
    struct node *n = g->node;
    uint64_t age = n->now - o->at;
    if (!group_due(g, o->at + LOST_AFTER + 2 * paxos_quorum_rtt(g->px, n->now))) return;
    group_schedule_tick(g, n->now + 5 * TICK);
    query_coordinator(g, o);
    bool lost = o->has_ended || txn_coordinator_is_lost(n, o->id);
    switch (o->state) {
    case LOCK_OPEN:
        if (!lost && age < OPEN_TIMEOUT + node_fetch_allowance(n) + request_script_budget_ns(n) -
                               DEADLINE_BUDGET_NS)
            break;
        locks_abort(&g->locks, o, LOCK_LOSS_SILENCE);
        group_signal(g, WAIT_LOCK);
        break;
    case LOCK_PREPARED:
        if (lost || age > in_doubt_after(n)) recover_prepared(g, o);
        break;
    default:
        if (lost || age > in_doubt_after(n) || n->now < g->txn_pause.until) recover_decided(g, o);
    }
}

bool txn_is_in_doubt(struct group *g, const struct lock_owner *o)
{
    struct node *n = g->node;
    return o->state == LOCK_PREPARED &&
           (txn_coordinator_is_lost(n, o->id) ||
            txn_age_ms(n, o->start) > (int64_t)(in_doubt_after(n) / MS));
}

void txn_recover_tick(struct group *g)
{
    struct lock_owner *next;
    if (!g->leading) return;
    for (struct lock_owner *o = g->locks.first; o; o = next) {
        next = o->next;
        owner_tick(g, o);
    }
}
