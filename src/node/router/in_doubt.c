#include "node/router/in_doubt.h"
#include "base/assert.h"
#include "base/mem.h"
#include "node/core/rtt.h"
#include "node/router/leader_receipts.h"
#include "node/router/receipt_release.h"

#include <inttypes.h>

#define QUERY_INTERVAL (20 * MS)
/* A node gets no second query before its answer, or before this time. */
#define ANSWER_TIMEOUT (500 * MS)
/* Once the end is known, the search goes on for this long without progress. Tokens and
 * transactions then still have the time to learn their outcomes in their own ways. */
#define SEARCH_TIME_MAX (3000 * MS)

#define OWN_SEARCH 0 /* in place of the id of the node that answers */

enum frame_kind { FRAME_QUERY, FRAME_ANSWER };

/* The search for the receipts of requests that were lost together, and named one group and ballot.
 * No request joins after the first query, because an end holds only for the queried attempts. */
struct inquiry {
    struct list link; /* in node->router.inquiries */
    uint64_t id;
    struct list requests;
    struct receipt_query query;
    uint64_t end;
    struct node_set nodes;   /* the former leader, and the group's members since then */
    struct node_set awaited; /* the nodes whose answers are outstanding */
    uint64_t query_at, awaited_until, progress_at;
    paxos_ballot seen_ballot;    /* the group's known ballot at the last query */
    uint64_t invalidation_round; /* see has_invalidated */
    /* By node position: where that node's last answer has ended, or 0. The floor cannot serve for
     * paging, because one attempt whose receipt was dropped holds it down. */
    uint64_t next_page[NODE_POSITIONS + 1];
};

static struct inquiry *inquiry_for(const struct request *r)
{
    struct node *n = r->node;
    LIST_FOR_EACH (struct inquiry, q, &n->router.inquiries, link)
        if (!q->query_at && q->query.group == r->group && q->query.ballot == r->receipt.ballot)
            return q;
    struct inquiry *q = mem_zalloc(sizeof *q);
    q->id = r->receipt.attempt;
    q->query = (struct receipt_query){r->group, r->receipt.ballot, n->identity.history.id[0],
                                      .first = UINT64_MAX, .floor = UINT64_MAX};
    q->end = RECEIPT_NO_END;
    list_init(&q->requests);
    list_push(&n->router.inquiries, &q->link);
    trace_line("group %u: attempt %" PRIu64 " is in doubt", r->group, q->id);
    return q;
}

static void join_inquiry(struct request *r)
{
    struct inquiry *q = inquiry_for(r);
    ASSERT(r->state == REQUEST_FORWARDED && r->receipt.attempt);
    if (r->receipt.attempt < q->query.first) q->query.first = r->receipt.attempt;
    if (r->receipt.attempt > q->query.last) q->query.last = r->receipt.attempt;
    if (r->receipt.floor < q->query.floor) q->query.floor = r->receipt.floor;
    node_set_add(&q->nodes, r->forward.to);
    list_remove(&r->link);
    list_push(&q->requests, &r->link);
}

/* ---- answers ---- */

static struct receipt_answer search(const struct node *n, const struct receipt_query *q,
                                    struct buf *runs)
{
    struct receipt_answer a = receipts_find(n, q, runs);
    if (a.end == RECEIPT_NO_END) a.end = leader_receipts_end(n, q);
    return a;
}

static void take_receipt(struct request *r, struct wire_reply *w, uint64_t position)
{
    r->receipt.has_reply = true;
    w->visible_position = position;
    request_take_reply(r, w);
    if (w->status != WIRE_DONE) request_set_error(r, FAILURE_REPLY_LOST);
}

/* Returns false if the runs are malformed. */
static bool take_runs(struct inquiry *q, struct reader runs)
{
    struct map wanted = {0};
    LIST_FOR_EACH (struct request, r, &q->requests, link)
        if (!r->receipt.has_reply) map_put(&wanted, r->receipt.attempt, r);
    while (reader_remaining(&runs) && !runs.bad) {
        uint64_t position = reader_varint(&runs);
        for (struct reader in = reader_of(reader_blob(&runs));
             reader_remaining(&in) && !runs.bad;) {
            struct wire_reply w;
            runs.bad = !wire_get_reply(&in, &w);
            struct request *r = runs.bad ? NULL : map_remove(&wanted, w.id);
            if (r) take_receipt(r, &w, position);
        }
    }
    map_deinit(&wanted);
    return !runs.bad;
}

static bool take_answer(struct node *n, struct inquiry *q, uint16_t from,
                        const struct receipt_answer *a, struct reader runs)
{
    uint64_t floor = UINT64_MAX;
    if (reader_remaining(&runs) && !take_runs(q, runs)) return false;
    LIST_FOR_EACH (struct request, r, &q->requests, link) {
        if (r->receipt.has_reply) continue;
        uint64_t raised = receipt_raise_floor(a, r->receipt.attempt, r->receipt.floor);
        if (raised > r->receipt.floor && raised < q->end) q->progress_at = n->now;
        r->receipt.floor = raised;
        if (r->receipt.floor < floor) floor = r->receipt.floor;
    }
    if (floor != q->query.floor || a->end < q->end) q->progress_at = n->now;
    q->query.floor = floor;
    if (a->end < q->end) q->end = a->end;
    uint64_t *page = &q->next_page[node_position(from)];
    *page = a->through > *page && a->through < q->end ? a->through : 0;
    return true;
}

/* ---- frames ---- */

static void put_frame(struct buf *out, enum frame_kind kind, const uint64_t *field, size_t count,
                      struct bytes tail)
{
    size_t begun = wire_begin(out, WIRE_RECEIPTS);
    buf_u8(out, kind);
    for (size_t i = 0; i < count; i++) buf_varint(out, field[i]);
    buf_append_bytes(out, tail);
    wire_end(out, begun);
}

/* The query has arrived on the peer's newest connection, so no command can still arrive on the one
 * that was lost. The answer returns on it too, and so cannot reach a later process. */
static bool on_query(struct peer *p, uint64_t id, struct reader *in)
{
    SCOPED_BUF runs = {0};
    struct receipt_query q = {.group = (uint32_t)reader_bounded(in, UINT32_MAX), .boot = p->boot};
    q.ballot = reader_varint(in);
    q.first = reader_varint(in);
    q.last = reader_varint(in);
    q.floor = reader_varint(in);
    if (in->bad) return false;
    if (io_conn_backlog(p->in) + p->in_chunker.queued_bytes + p->in_frames.size > 8 * IO_OUT_HIGH)
        return true; /* the peer repeats its query */
    struct receipt_answer a = search(p->node, &q, &runs);
    peer_note_output(p);
    put_frame(&p->in_frames, FRAME_ANSWER, (uint64_t[]){id, a.from, a.through, a.dropped, a.end}, 5,
              buf_bytes(&runs));
    return true;
}

static bool on_answer(struct peer *p, uint64_t id, struct reader *in)
{
    struct receipt_answer a = {.from = reader_varint(in)};
    a.through = reader_varint(in);
    a.dropped = reader_varint(in);
    a.end = reader_varint(in);
    if (in->bad) return false;
    LIST_FOR_EACH (struct inquiry, q, &p->node->router.inquiries, link) {
        if (q->id != id) continue;
        node_set_remove(&q->awaited, p->id);
        return take_answer(p->node, q, p->id, &a, *in);
    }
    return true;
}

bool in_doubt_on_frame(struct peer *p, struct io_conn *conn, struct bytes payload)
{
    struct reader in = reader_of(payload);
    uint8_t kind = reader_u8(&in);
    if (kind > FRAME_ANSWER) return receipt_release_on_frame(p, conn, kind, &in);
    uint64_t id = reader_varint(&in);
    if (kind == FRAME_QUERY) return conn == p->in && on_query(p, id, &in);
    return kind == FRAME_ANSWER && conn == p->out && on_answer(p, id, &in);
}

/* ---- queries ---- */

static bool is_resolved(const struct inquiry *q)
{
    return q->end != RECEIPT_NO_END && q->query.floor >= q->end;
}

/* The map does not show the last members of a group that has been merged. A search that stalls may
 * need the attachments of a former member. */
static void add_members(struct inquiry *q, const struct group *g)
{
    bool stalls = g && q->end != RECEIPT_NO_END && g->node->now > q->progress_at + ANSWER_TIMEOUT;
    if (!g || ring_is_merged_away(&g->row) || stalls) {
        q->nodes = node_set_all();
        return;
    }
    for (int i = 0; i < g->config.count; i++) node_set_add(&q->nodes, g->config.member[i].node);
    if (group_leader_node(g)) node_set_add(&q->nodes, group_leader_node(g));
}

static struct receipt_query query_for(const struct inquiry *q, uint16_t node)
{
    struct receipt_query w = q->query;
    uint64_t page = q->next_page[node_position(node)];
    if (page > w.floor) w.floor = page;
    return w;
}

static void query_peers(struct node *n, struct inquiry *q)
{
    if (n->now >= q->awaited_until) {
        q->awaited = (struct node_set){0};
        q->awaited_until = n->now + ANSWER_TIMEOUT + node_cluster_allowance(n);
    }
    NODE_FOR_EACH (n, id) {
        if (!node_set_has(q->nodes, id) || node_set_has(q->awaited, id)) continue;
        struct buf *out = peer_out(n, id);
        if (!out) continue;
        node_set_add(&q->awaited, id);
        struct receipt_query w = query_for(q, id);
        put_frame(out, FRAME_QUERY,
                  (uint64_t[]){q->id, w.group, w.ballot, w.first, w.last, w.floor}, 6,
                  (struct bytes){0});
    }
}

static void query_if_due(struct node *n, struct inquiry *q)
{
    const struct group *g = group_find(n, q->query.group);
    paxos_ballot ballot = g && (!g->px || g->leading) ? g->known_term.ballot : 0;
    if (n->now < q->query_at && ballot == q->seen_ballot) return;
    q->seen_ballot = ballot;
    q->query_at = n->now + QUERY_INTERVAL;
    SCOPED_BUF runs = {0};
    struct receipt_query w = query_for(q, OWN_SEARCH);
    struct receipt_answer own = search(n, &w, &runs);
    (void)take_answer(n, q, OWN_SEARCH, &own, reader_of(buf_bytes(&runs)));
    add_members(q, g);
    if (!is_resolved(q)) query_peers(n, q);
}

/* ---- the end of an inquiry ---- */

/* G24. The leader may have failed before it sent its invalidations, and a receipt names no keys.
 * Returns true once all client-side caches have been invalidated, if there is a receipt. */
static bool has_invalidated(struct node *n, struct inquiry *q)
{
    if (!n->invalidation.enabled) return true;
    LIST_FOR_EACH (const struct request, r, &q->requests, link) {
        if (q->invalidation_round) break;
        if (!r->receipt.has_reply) continue;
        buf_u64(&n->invalidation.keys, INVALIDATE_ALL);
        q->invalidation_round = n->pubsub.round + 1;
    }
    return q->invalidation_round <= n->invalidation.acked_round;
}

/* No request is resent before all have their results, so Q3 of txn/order.h sees every receipt. */
static void end_requests(struct node *n, struct inquiry *q)
{
    trace_line("group %u: the doubt about attempt %" PRIu64 " is %s", q->query.group, q->id,
               is_resolved(q) ? "resolved" : "given up");
    for (struct list *l; (l = list_pop(&q->requests));) {
        struct request *r = LIST_OF(l, struct request, link);
        if (r->receipt.has_reply && r->failure.why != FAILURE_REPLY_LOST) {
            n->stats.replies_recovered++;
            request_done(r);
        } else if (!r->receipt.has_reply && (r->receipt.floor >= q->end || !r->writes)) {
            n->stats.writes_resent += r->writes;
            request_resend(r);
        } else {
            request_fail_unknown(r,
                                 r->receipt.has_reply ? FAILURE_REPLY_LOST : FAILURE_LEADER_LOST);
        }
    }
    struct group *g = group_find(n, q->query.group);
    if (g) group_signal(g, WAIT_LEADER);
}

static void inquiry_free(struct inquiry *q)
{
    list_remove(&q->link);
    mem_free(q);
}

void in_doubt_turn(struct node *n)
{
    receipt_release_turn(n);
    LIST_FOR_EACH_SAFE (struct request, r, &n->router.in_doubt, link) join_inquiry(r);
    if (list_empty(&n->router.inquiries)) return;
    LIST_FOR_EACH_SAFE (struct inquiry, q, &n->router.inquiries, link) {
        if (!is_resolved(q)) query_if_due(n, q);
        bool gives_up = q->end != RECEIPT_NO_END &&
                        n->now > q->progress_at + SEARCH_TIME_MAX + node_cluster_allowance(n);
        if ((is_resolved(q) || gives_up) && has_invalidated(n, q)) end_requests(n, q);
        if (list_empty(&q->requests)) inquiry_free(q);
    }
    node_schedule_tick(n, 0);
}

uint64_t in_doubt_settled_attempt(struct node *n)
{
    uint64_t settled = n->router.last_attempt;
    LIST_FOR_EACH (const struct request, r, &n->router.requests, all)
        if (r->state == REQUEST_FORWARDED && r->receipt.attempt && r->receipt.attempt <= settled)
            settled = r->receipt.attempt - 1;
    return n->router.settled_attempt = settled;
}

void in_doubt_free(struct node *n)
{
    LIST_FOR_EACH_SAFE (struct inquiry, q, &n->router.inquiries, link) inquiry_free(q);
}
