/* Coordinates one attempt to take a snapshot of the whole database. txn/db_snapshot.h defines the
 * sequence of steps, and this file carries them out. The result is the snapshot's row, which the
 * requesting node records (db_snapshot.c).
 *
 * The leader of group 0 normally coordinates, because it is near the other leaders if they are in
 * one zone. Safety does not depend on which node coordinates, or on how many do so at once. */
#include "node/db_snapshot/db_snapshot.h"
#include "base/array.h"
#include "base/mem.h"
#include "node/core/rtt.h"
#include "redis/internal/db_snapshot.h"

#include <stdlib.h>

#define STEP_MARGIN (50 * MS) /* a step times out this long after the leaders' limit */

struct group_result { /* one group's replies */
    uint32_t group;
    uint64_t leadership, position, frozen_ns;
    uint16_t node[PAXOS_MEMBERS_MAX];
    struct buf rows;
};

struct snapshot_attempt {
    struct node *node;
    struct request *r;
    uint64_t id, ttl_ms, job, timeout_at;
    uint16_t extra_ms; /* added to the limit of the freeze */
    struct db_snapshot_attempt machine;
    struct db_snapshot_part *state;
    struct group_result *group;
    uint32_t count;
    bool created;
    struct buf error; /* the first reason to abort, as the text of an error reply */
};

struct step_request {
    struct node *node;
    uint64_t id; /* the attempt that sent this request */
    uint32_t part;
    uint8_t effect; /* enum db_snapshot_effect_type */
};

/* ---- time limits ---- */

/* A freeze lasts one round trip, and another if a SNAP must wait for space in the Paxos window. */
static uint16_t extra_ms_of(const struct node *n)
{
    uint64_t ms = node_cluster_allowance(n) / MS;
    return (uint16_t)(ms < FREEZE_EXTRA_MAX_MS ? ms : FREEZE_EXTRA_MAX_MS);
}

/* The reply to RESUME also waits until the entry is chosen. */
static uint64_t step_timeout(uint8_t effect, uint16_t extra_ms)
{
    return (effect == DB_SNAPSHOT_FX_RESUME ? 2 : 1) * freeze_limit_ns(extra_ms) + STEP_MARGIN;
}

uint64_t db_snapshot_attempt_timeout(const struct node *n)
{
    uint64_t sum = 0;
    for (uint8_t effect = DB_SNAPSHOT_FX_FREEZE; effect <= DB_SNAPSHOT_FX_RESUME; effect++)
        sum += step_timeout(effect, extra_ms_of(n));
    return sum;
}

/* ---- the result ---- */

static int row_compare(const void *a, const void *b)
{
    const struct db_snapshot_txn_row *x = a, *y = b;
    if (x->coordinator != y->coordinator) return x->coordinator < y->coordinator ? -1 : 1;
    if (x->seq != y->seq) return x->seq < y->seq ? -1 : 1;
    return (x->group > y->group) - (x->group < y->group);
}

/* Appends the ids of the transactions that the snapshot includes but that some group has not
 * applied yet. */
static void put_included_txns(const struct snapshot_attempt *c, struct buf *in)
{
    struct db_snapshot_txn_row *row = NULL;
    uint32_t count = 0, capacity = 0;
    for (uint32_t i = 0; i < c->count; i++) {
        struct reader r = reader_of(buf_bytes(&c->group[i].rows));
        struct db_snapshot_txn_row one;
        while (db_snapshot_txn_next(&r, &one)) {
            ARRAY_RESERVE(row, capacity, count + 1);
            row[count] = one;
            row[count++].group = c->group[i].group;
        }
    }
    if (count) qsort(row, count, sizeof *row, row_compare);
    db_snapshot_resolve_txns(row, count);
    for (uint32_t i = 0; i < count; i++) {
        bool again =
            i && row[i].coordinator == row[i - 1].coordinator && row[i].seq == row[i - 1].seq;
        if (row[i].included && !again) {
            buf_u64(in, row[i].coordinator);
            buf_u64(in, row[i].seq);
        }
    }
    mem_free(row);
}

static void put_row(const struct snapshot_attempt *c, struct buf *out)
{
    struct buf part = {0}, in = {0};
    struct db_snapshot_meta s = {.id = c->id,
                                 .expires_ms = c->ttl_ms,
                                 .node = c->node->identity.node,
                                 .job = c->job,
                                 .parts = c->count};
    for (uint32_t i = 0; i < c->count; i++) {
        const struct group_result *p = &c->group[i];
        if (s.freeze_ns < p->frozen_ns) s.freeze_ns = p->frozen_ns;
        struct db_snapshot_meta_part one = {p->group, c->state[i].slot_lo, c->state[i].slot_hi,
                                            p->position};
        memcpy(one.node, p->node, sizeof one.node);
        db_snapshot_part_put(&part, &one);
    }
    put_included_txns(c, &in);
    s.part = buf_bytes(&part);
    s.committed_txns = buf_bytes(&in);
    db_snapshot_meta_put(out, &s);
    buf_deinit(&part);
    buf_deinit(&in);
}

void db_snapshot_attempt_free(struct node *n)
{
    struct snapshot_attempt *c = n->coordinator.db_snapshot_attempt;
    if (!c) return;
    n->coordinator.db_snapshot_attempt = NULL;
    for (uint32_t i = 0; i < c->count; i++) buf_deinit(&c->group[i].rows);
    buf_deinit(&c->error);
    mem_free(c->group);
    mem_free(c->state);
    mem_free(c);
}

static void keep_error(struct snapshot_attempt *c, struct bytes text)
{
    if (!c->error.size) buf_append_bytes(&c->error, text);
}

static void finish(struct snapshot_attempt *c)
{
    struct request *r = c->r;
    struct reply out = request_reply(r);
    SCOPED_BUF row = {0};
    if (c->created) {
        put_row(c, &row);
        reply_bulk(&out, buf_bytes(&row));
    } else {
        keep_error(c, BYTES("TRYAGAIN a group was split or merged a moment ago"));
        reply_relay(&out, FAILURE_TRYAGAIN,
                    buf_bytes(&c->error)); /* its creator repeats every attempt */
    }
    db_snapshot_attempt_free(c->node);
    request_release_parent(r);
    request_done(r);
}

/* ---- requests to groups ---- */

static void on_effect(void *ctx, const struct db_snapshot_effect *fx);

static void step(struct snapshot_attempt *c, uint8_t event, uint32_t part)
{
    db_snapshot_attempt_step(&c->machine, event, part, on_effect, c);
    if (c->machine.phase == DB_SNAPSHOT_FINISHED) finish(c);
}

static bool parse_freeze_reply(struct snapshot_attempt *c, uint32_t i, struct reader *r)
{
    c->group[i].leadership = reader_u64(r);
    c->state[i].slot_lo = reader_u16(r);
    c->state[i].slot_hi = reader_u16(r);
    for (int k = 0; k < PAXOS_MEMBERS_MAX && reader_remaining(r); k++)
        c->group[i].node[k] = reader_u16(r);
    return !r->bad;
}

static bool parse_resume_reply(struct group_result *p, struct reader *r)
{
    p->position = reader_u64(r);
    p->frozen_ns = reader_u64(r);
    if (r->bad || reader_remaining(r) > DB_SNAPSHOT_TXN_BYTES_MAX) return false;
    buf_append_bytes(&p->rows, bytes_of(r->at, reader_remaining(r)));
    return true;
}

static bool parse_reply(struct snapshot_attempt *c, const struct step_request *a,
                        struct parsed_reply result)
{
    if (result.failure) return false;
    if (a->effect == DB_SNAPSHOT_FX_SNAP) return true;
    if (result.type != REPLY_TYPE_STRING) return false;
    struct reader r = reader_of(result.bytes);
    if (a->effect == DB_SNAPSHOT_FX_FREEZE) return parse_freeze_reply(c, a->part, &r);
    return parse_resume_reply(&c->group[a->part], &r);
}

static void on_reply(void *ctx, struct parsed_reply result)
{
    struct step_request *a = ctx;
    struct snapshot_attempt *c = a->node->coordinator.db_snapshot_attempt;
    if (c && c->id == a->id && a->effect != DB_SNAPSHOT_FX_RELEASE) {
        bool yes = parse_reply(c, a, result);
        if (!yes)
            keep_error(c, !result.failure ? BYTES("ERR a group's leader sent a malformed reply")
                                          : result.bytes);
        step(c, yes ? DB_SNAPSHOT_EV_YES : DB_SNAPSHOT_EV_NO, a->part);
    }
    mem_free(a);
}

/* The callback runs later, because the node knew the group when the attempt began. */
static void send_step(struct snapshot_attempt *c, const struct db_snapshot_effect *fx,
                      const char *name, const uint64_t *number, uint32_t numbers)
{
    struct step_request *a = mem_zalloc(sizeof *a);
    uint64_t timeout = step_timeout(fx->type, c->extra_ms);
    SCOPED_BUF text = {0};
    struct bytes arg[3];
    *a = (struct step_request){c->node, c->id, fx->part, fx->type};
    for (uint32_t i = 0; i < numbers; i++) buf_u64(&text, number[i]);
    for (uint32_t i = 0; i < numbers; i++) arg[i] = bytes_of(text.data + (size_t)8 * i, 8);
    c->timeout_at = c->node->now + timeout;
    node_schedule_tick(c->node, c->timeout_at);
    router_send(c->node, c->group[fx->part].group,
                &(struct router_command){name, arg, numbers, on_reply, a, .timeout_ns = timeout});
}

static void on_effect(void *ctx, const struct db_snapshot_effect *fx)
{
    struct snapshot_attempt *c = ctx;
    uint64_t leadership = c->group[fx->part].leadership;
    switch (fx->type) {
    case DB_SNAPSHOT_FX_FREEZE:
        send_step(c, fx, "synod|freeze", (uint64_t[]){c->id, c->extra_ms}, c->extra_ms ? 2 : 1);
        break;
    case DB_SNAPSHOT_FX_SNAP:
        send_step(c, fx, "synod|snap", (uint64_t[]){c->id, leadership, c->ttl_ms}, 3);
        break;
    case DB_SNAPSHOT_FX_RESUME:
        send_step(c, fx, "synod|resume", (uint64_t[]){c->id, leadership}, 2);
        break;
    case DB_SNAPSHOT_FX_RELEASE:
        send_step(c, fx, "synod|letgo", (uint64_t[]){c->id, fx->may_be_pinned}, 2);
        break;
    default: c->created = fx->type == DB_SNAPSHOT_FX_CREATED;
    }
}

/* ---- starting and timing out ---- */

/* Lists all groups in slot order. Returns false if a group has no reachable leader, so that the
 * others are not frozen in vain. */
static bool groups_collect(struct snapshot_attempt *c)
{
    struct node *n = c->node;
    uint32_t capacity = 0;
    SLOT_RANGE_FOR_EACH (range, n, 0, SLOT_COUNT) {
        struct group *g = group_of(n, range.group);
        if (!group_leader_is_reachable(g)) {
            buf_printf(&c->error, "TRYAGAIN group %u has no leader", g->id);
            return false;
        }
        ARRAY_RESERVE(c->group, capacity, c->count + 1);
        c->group[c->count++] = (struct group_result){.group = g->id};
    }
    c->state = mem_zalloc(c->count * sizeof *c->state);
    return true;
}

static uint64_t number_at(const struct request *r, uint32_t i)
{
    struct reader in = reader_of(r->args.v[i]);
    return reader_u64(&in);
}

void db_snapshot_attempt_begin(struct request *r)
{
    struct node *n = r->node;
    if (n->coordinator.db_snapshot_attempt) {
        reply_failf(REQUEST_REPLY(r), FAILURE_TRYAGAIN, "another snapshot is being created");
        request_release_parent(r);
        return request_done(r);
    }
    list_remove(&r->link);
    request_set_state(r, REQUEST_RUNNING);
    request_claim_parent(r);
    struct snapshot_attempt *c = n->coordinator.db_snapshot_attempt = mem_zalloc(sizeof *c);
    *c = (struct snapshot_attempt){.node = n,
                                   .r = r,
                                   .ttl_ms = number_at(r, 2),
                                   .job = number_at(r, 3),
                                   .extra_ms = extra_ms_of(n)};
    if (!groups_collect(c)) return finish(c);
    while (!c->id) c->id = io_random(n->io);
    db_snapshot_attempt_init(&c->machine, c->state, c->count);
    step(c, DB_SNAPSHOT_EV_BEGIN, 0);
}

void db_snapshot_attempt_tick(struct node *n)
{
    struct snapshot_attempt *c = n->coordinator.db_snapshot_attempt;
    uint32_t i = 0;
    if (!c || !node_due(n, c->timeout_at)) return;
    while (!c->state[i].outstanding) i++;
    if (!c->error.size)
        buf_printf(&c->error, "TRYAGAIN group %u did not reply in time", c->group[i].group);
    step(c, DB_SNAPSHOT_EV_TIMEOUT, 0);
}
