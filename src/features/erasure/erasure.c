/* The feature's table, its frames and its reports.
 *
 * A poll is 1, poll:8, serial:8, and the report: requested_ms (varint), percent:1, is_stalled:1,
 * awaits_replies:1, and for each cause until_ms (varint) and its text (blob). The answer is 2,
 * poll:8, token:8, wait:1 and percent:1. */
#include "features/erasure/erasure.h"
#include "base/mem.h"
#include "node/cluster/cluster.h"
#include "node/frontend/server_commands.h"
#include "object_store/object_store.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>

#define PROPOSAL_PAUSE_NS (20 * MS)
#define RETRY_NS          (500 * MS)
#define REPORT_VALID_NS   (10000 * MS)
#define CLOCK_SKEW_MS     2000

enum { FRAME_POLL = 1, FRAME_PROGRESS };

/* ---- the record ---- */

static void on_proposed(void *ctx, struct parsed_reply got)
{
    struct erasure *x = ctx;
    x->is_proposing = false;
    x->propose_at = x->node->now + (reply_is_integer(got, 1) ? PROPOSAL_PAUSE_NS : RETRY_NS);
    node_schedule_tick(x->node, x->propose_at);
}

void erasure_propose(struct erasure *x, struct ring_erasure next)
{
    SCOPED_BUF record = {0};
    if (x->is_proposing || !node_due(x->node, x->propose_at)) return;
    next.revision++;
    ring_erasure_encode(&next, &record);
    x->is_proposing = true;
    ring_send_command(x->node, (struct bytes[]){BYTES("ERASURE"), buf_bytes(&record)}, 2,
                      on_proposed, x);
}

/* Data that this node has set aside may be older than any erasure. */
static void withdraw_time(struct erasure *x)
{
    struct ring_erasure next = x->node->ring.erasure;
    next.since_ms = next.erased_ms;
    next.erased_ms = 0;
    if (next.phase == ERASURE_IDLE) next.horizon_ms = 0;
    if (!erasure_is_requested(&x->node->ring.erasure)) next.requested_ms = 0;
    erasure_propose(x, next);
}

static void erasure_tick(struct node *n)
{
    struct erasure *x = erasure_of(n);
    if (!n->lifecycle.active || !n->ring.epoch || !n->group_count) return;
    /* A removed lane is set aside while this node runs. */
    bool sees_set_aside = n->frontend.host_info.set_aside[0];
    n->config.has_set_aside |= sees_set_aside && !x->saw_set_aside;
    x->saw_set_aside = sees_set_aside;
    if (n->config.has_set_aside && n->ring.erasure.erased_ms) withdraw_time(x);
    erasure_pass_tick(x);
    erasure_coordinator_tick(x);
}

/* ---- frames ---- */

static void send_frame(struct node *n, uint16_t to, struct bytes payload)
{
    struct buf *out = to != n->identity.node ? peer_out(n, to) : NULL;
    if (!out) return;
    size_t begun = wire_begin(out, WIRE_ERASURE);
    buf_append_bytes(out, payload);
    wire_end(out, begun);
}

void erasure_send_poll(struct erasure *x, uint64_t poll)
{
    const struct erasure_report *r = &x->report;
    SCOPED_BUF payload = {0};
    buf_u8(&payload, FRAME_POLL);
    buf_u64(&payload, poll);
    buf_u64(&payload, x->node->ring.erasure.serial);
    buf_varint(&payload, (uint64_t)r->requested_ms);
    buf_u8(&payload, r->percent);
    buf_u8(&payload, r->is_stalled);
    buf_u8(&payload, r->awaits_replies);
    for (const struct erasure_cause *c = r->cause; c < r->cause + r->cause_count; c++) {
        buf_varint(&payload, (uint64_t)c->until_ms);
        buf_blob(&payload, bytes_str(c->text));
    }
    NODE_FOR_EACH (x->node, id) send_frame(x->node, id, buf_bytes(&payload));
}

void erasure_note_report(struct erasure *x)
{
    struct node *n = x->node;
    x->report_at = n->now;
    n->replicas.token_limits.erases_until = x->report.awaits_replies ? n->now + REPORT_VALID_NS : 0;
}

static bool on_poll(struct peer *p, uint64_t poll, struct reader *in)
{
    struct erasure *x = erasure_of(p->node);
    struct erasure_report r = {0};
    SCOPED_BUF payload = {0};
    uint64_t serial = reader_u64(in);
    r.requested_ms = (int64_t)reader_bounded(in, INT64_MAX);
    r.percent = reader_u8(in);
    r.is_stalled = reader_u8(in);
    r.awaits_replies = reader_u8(in);
    while (reader_remaining(in) && !in->bad && r.cause_count < ERASURE_CAUSES_MAX) {
        struct erasure_cause *c = &r.cause[r.cause_count++];
        c->until_ms = (int64_t)reader_bounded(in, INT64_MAX);
        struct bytes text = reader_blob(in);
        if (text.size >= sizeof c->text) return false;
        copy_to_string(c->text, sizeof c->text, text);
    }
    if (in->bad) return false;
    x->report = r;
    erasure_note_report(x);
    struct erasure_progress progress = erasure_pass_poll(x, serial);
    buf_u8(&payload, FRAME_PROGRESS);
    buf_u64(&payload, poll);
    buf_u64(&payload, progress.token);
    buf_u8(&payload, progress.wait);
    buf_u8(&payload, progress.percent);
    send_frame(p->node, p->id, buf_bytes(&payload));
    return true;
}

static bool erasure_on_frame(struct peer *p, struct bytes payload)
{
    struct reader in = reader_of(payload);
    uint8_t type = reader_u8(&in);
    uint64_t poll = reader_u64(&in);
    if (type == FRAME_POLL) return on_poll(p, poll, &in);
    struct erasure_progress progress = {.token = reader_u64(&in)};
    progress.wait = (uint8_t)reader_bounded(&in, ERASURE_AWAITS_NODE - 1);
    progress.percent = (uint8_t)reader_bounded(&in, 100);
    if (type != FRAME_PROGRESS || in.bad) return false;
    erasure_coordinator_on_progress(erasure_of(p->node), p->id, poll, progress);
    return true;
}

/* ---- reports ---- */

/* Hides a time that the coordinator is about to withdraw. */
static int64_t shown_ms(const struct node *n, int64_t ms)
{
    return ms > n->wall_ms + CLOCK_SKEW_MS ? 0 : ms;
}

static int64_t erased_ms(const struct node *n)
{
    return n->config.has_set_aside ? 0 : shown_ms(n, n->ring.erasure.erased_ms);
}

static int64_t backup_erased_ms(const struct node *n)
{
    const struct ring_erasure *e = &n->ring.erasure;
    return e->backup_id == n->ring.backup_id ? shown_ms(n, e->backup_ms) : 0;
}

/* Returns the time since the last erasure's horizon, or else since the cluster began. */
static int64_t age_ms(const struct node *n)
{
    const struct ring_erasure *e = &n->ring.erasure;
    int64_t since_ms = e->erased_ms ? e->erased_ms : e->since_ms;
    return since_ms && since_ms < n->wall_ms ? n->wall_ms - since_ms : 0;
}

static bool is_overdue(const struct node *n)
{
    return erasure_age_max_ms(n) && age_ms(n) > erasure_age_max_ms(n);
}

static bool is_active(const struct node *n)
{
    const struct ring_erasure *e = &n->ring.erasure;
    return n->ring.epoch &&
           (e->phase != ERASURE_IDLE || erasure_is_requested(e) || n->wall_ms >= erasure_due_ms(n));
}

static const struct erasure_report *current_report(const struct node *n)
{
    static const struct erasure_report none;
    const struct erasure *x = erasure_of(n);
    bool is_current = x->report_at && n->now < x->report_at + REPORT_VALID_NS &&
                      x->report.requested_ms == n->ring.erasure.requested_ms;
    return is_current && is_active(n) ? &x->report : &none;
}

static json_t *causes_of(struct node *n, const struct erasure_report *r)
{
    json_t *causes = json_array();
    for (const struct erasure_cause *c = r->cause; c < r->cause + r->cause_count; c++)
        json_array_append_new(
            causes, json_pack("{ss sI}", "text", c->text, "until_ms", (json_int_t)c->until_ms));
    /* The last round has left it out, and no other one is due. */
    NODE_FOR_EACH (n, id)
        if (!is_active(n) && n->ring.erasure.is_partial && node_is_member(n, id) &&
            !node_is_reachable(n, id))
            json_array_append_new(
                causes,
                json_pack("{so si}", "text", json_sprintf("node %u is down", id), "until_ms", 0));
    return causes;
}

static json_t *removed_nodes(const struct node *n)
{
    json_t *nodes = json_array();
    for (uint16_t position = 1; position <= NODE_POSITIONS; position++) {
        const struct ring_node *row = node_row_at(n, position);
        if (row->state == RING_NODE_REMOVED)
            json_array_append_new(nodes, json_pack("{si ss}", "id", row->id, "address",
                                                   row->client[0] ? row->client : row->peer));
    }
    return nodes;
}

static void put_status(struct node *n, json_t *cluster)
{
    const struct erasure_report *r = current_report(n);
    int64_t due_ms = erasure_due_ms(n);
    if (!n->ring.epoch) return;
    json_t *o = json_pack(
        "{sI sI sI sI sI sb ss si so so}", "now_ms", (json_int_t)n->wall_ms, "erased_ms",
        (json_int_t)erased_ms(n), "requested_ms", (json_int_t)n->ring.erasure.requested_ms,
        "due_ms", (json_int_t)(due_ms == INT64_MAX ? 0 : due_ms), "age_max_ms",
        (json_int_t)erasure_age_max_ms(n), "overdue", is_overdue(n), "state",
        !is_active(n)   ? "idle"
        : r->is_stalled ? "waiting"
                        : "running",
        "percent", r->percent, "causes", causes_of(n, r), "removed_nodes", removed_nodes(n));
    if (n->ring.backup_id)
        json_object_set_new(o, "backup_erased_ms", json_integer(backup_erased_ms(n)));
    if (n->config.backup_store && object_store_versions(n->config.backup_store))
        json_object_set_new(o, "backup_has_versions", json_true());
    json_object_set_new(cluster, "erasure", o);
}

static void put_info(struct node *n, uint8_t db, struct fields *out)
{
    (void)db;
    fields_i64(out, "erasure_time_ms", erased_ms(n));
    fields_i64(out, "erasure_backup_time_ms", backup_erased_ms(n));
    fields_i64(out, "erasure_age_ms", age_ms(n));
    fields_i64(out, "erasure_active", is_active(n));
    fields_i64(out, "erasure_overdue", is_overdue(n));
}

/* ---- the table ---- */

static void erasure_init(struct node *n)
{
    struct erasure *x = n->feature[FEATURE_ERASURE] = mem_zalloc(sizeof *x);
    x->node = n;
}

static void erasure_free(struct node *n)
{
    erasure_coordinator_free(erasure_of(n));
    mem_free(erasure_of(n));
}

static const struct feature_info info[] = {{"Erasure", put_info}, {0}};

static const struct feature erasure_feature = {
    .init = erasure_init,
    .free = erasure_free,
    .tick = erasure_tick,
    .frame = WIRE_ERASURE,
    .on_frame = erasure_on_frame,
    .info = info,
    .put_status = put_status,
    .diagnose_last = erasure_diagnose,
};
EXTENSION_ADD(features, erasure_feature);
