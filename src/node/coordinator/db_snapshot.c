/* Creates a consistent snapshot of the whole database. The coordinator is the node whose client
 * requested the snapshot. txn/db_snapshot.h defines the sequence of steps, and this file carries
 * them out. An aborted attempt is retried with a new id.
 *
 * The snapshot exists only once its row is written in group 0. State that replicas pinned for an
 * attempt without such a row is unreachable and expires on its own. */
#include "node/coordinator/coordinator.h"
#include "base/assert.h"
#include "base/mem.h"
#include "redis/internal/db_snapshot.h"

#include <inttypes.h>
#include <stdlib.h>

#define ATTEMPT_TIMEOUT (FREEZE_MAX_NS + 50 * MS) /* all freezes have expired by then */
#define RETRY_FOR       (8000 * MS)
#define BACKOFF_FIRST   (20 * MS) /* minimum delay before a retry; doubles up to BACKOFF_MAX */
#define BACKOFF_MAX     (500 * MS)
#define RELEASE_TIMEOUT (2000 * MS)

struct group_result { /* one group's replies in the current attempt */
    uint32_t group;
    uint64_t leadership, position, frozen_ns;
    struct buf rows;
};

struct snapshot_creation {
    struct list link; /* in the node's list of snapshots being created */
    struct node *node;
    struct request *r; /* NULL once the reply is sent */
    uint64_t id, ttl_ms, job, deadline, retry_at, timeout_at;
    struct db_snapshot_attempt machine;
    struct db_snapshot_part *state;
    struct group_result *group;
    uint32_t count;
    uint32_t in_flight, tries;
    bool running, over;
    struct buf error; /* why the last attempt was aborted */
};

struct step_request {
    struct snapshot_creation *c;
    uint64_t id; /* the attempt that sent this request */
    uint32_t part;
    uint8_t effect; /* enum cut_effect_type */
};

/* ---- completion ---- */

static void groups_free(struct snapshot_creation *c)
{
    for (uint32_t i = 0; i < c->count; i++) buf_deinit(&c->group[i].rows);
    mem_free(c->group);
    mem_free(c->state);
    c->group = NULL;
    c->state = NULL;
    c->count = 0;
}

static void free_if_over(struct snapshot_creation *c)
{
    if (!c->over || c->in_flight) return;
    groups_free(c);
    list_remove(&c->link);
    buf_deinit(&c->error);
    mem_free(c);
}

static void finish(struct snapshot_creation *c)
{
    struct request *r = c->r;
    c->r = NULL;
    c->over = true;
    request_release_parent(r);
    request_done(r);
}

static void fail(struct snapshot_creation *c, const char *text)
{
    reply_error(&(struct reply){&c->r->reply, c->r->version}, text);
    c->r->failure.refused = true;
    finish(c);
}

/* ---- requests to groups ---- */

static void on_reply(void *ctx, struct parsed_reply result);

static void send_step(struct snapshot_creation *c, uint32_t part, uint8_t effect, const char *name,
                      const uint64_t *number, uint32_t numbers)
{
    struct step_request *a = mem_zalloc(sizeof *a);
    struct buf text = {0};
    struct bytes arg[3];
    *a = (struct step_request){c, c->id, part, effect};
    for (uint32_t i = 0; i < numbers; i++) buf_u64(&text, number[i]);
    for (uint32_t i = 0; i < numbers; i++) arg[i] = bytes_of(text.data + (size_t)8 * i, 8);
    c->in_flight++;
    router_send(c->node, c->group[part].group,
                &(struct router_command){.name = name,
                                         .arg = arg,
                                         .count = numbers,
                                         .done = on_reply,
                                         .ctx = a,
                                         .timeout_ns = ATTEMPT_TIMEOUT});
    buf_deinit(&text);
}

static void keep_error(struct snapshot_creation *c, struct bytes text)
{
    if (!c->error.size) buf_append_bytes(&c->error, text);
}

static bool parse_freeze_reply(struct snapshot_creation *c, uint32_t i, struct reader *r)
{
    c->group[i].leadership = reader_u64(r);
    c->state[i].slot_lo = reader_u16(r);
    c->state[i].slot_hi = reader_u16(r);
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

static bool parse_reply(struct snapshot_creation *c, const struct step_request *a,
                        struct parsed_reply result)
{
    if (result.status != REPLY_STATUS_OK) return false;
    if (a->effect == DB_SNAPSHOT_FX_SNAP) return true;
    if (result.type != REPLY_TYPE_STRING) return false;
    struct reader r = reader_of(result.bytes);
    if (a->effect == DB_SNAPSHOT_FX_FREEZE) return parse_freeze_reply(c, a->part, &r);
    return parse_resume_reply(&c->group[a->part], &r);
}

static void on_effect(void *ctx, const struct db_snapshot_effect *fx);

static void on_reply(void *ctx, struct parsed_reply result)
{
    struct step_request *a = ctx;
    struct snapshot_creation *c = a->c;
    c->in_flight--;
    if (!c->over && c->running && a->id == c->id && a->effect != DB_SNAPSHOT_FX_RELEASE) {
        bool yes = parse_reply(c, a, result);
        if (!yes)
            keep_error(c, result.status == REPLY_STATUS_OK
                              ? BYTES("a group's leader sent a malformed reply")
                              : result.bytes);
        db_snapshot_attempt_step(&c->machine, yes ? DB_SNAPSHOT_EV_YES : DB_SNAPSHOT_EV_NO, a->part,
                                 on_effect, c);
    }
    mem_free(a);
    free_if_over(c);
}

/* ---- recording the snapshot ---- */

static int row_compare(const void *a, const void *b)
{
    const struct db_snapshot_txn_row *x = a, *y = b;
    if (x->coordinator != y->coordinator) return x->coordinator < y->coordinator ? -1 : 1;
    if (x->seq != y->seq) return x->seq < y->seq ? -1 : 1;
    return (x->group > y->group) - (x->group < y->group);
}

/* Appends the ids of the transactions that the snapshot includes but that some group has not
 * applied yet. */
static void put_included_txns(const struct snapshot_creation *c, struct buf *in)
{
    struct db_snapshot_txn_row *row = NULL;
    uint32_t count = 0, capacity = 0;
    for (uint32_t i = 0; i < c->count; i++) {
        struct reader r = reader_of(buf_bytes(&c->group[i].rows));
        struct db_snapshot_txn_row one;
        while (db_snapshot_txn_next(&r, &one)) {
            if (count == capacity) {
                capacity = capacity ? 2 * capacity : 64;
                row = mem_realloc(row, capacity * sizeof *row);
            }
            row[count] = one;
            row[count++].group = c->group[i].group;
        }
    }
    if (count) qsort(row, count, sizeof *row, row_compare);
    db_snapshot_resolve_txns(row, count);
    for (uint32_t i = 0; i < count; i++) {
        bool again =
            i && row[i].coordinator == row[i - 1].coordinator && row[i].seq == row[i - 1].seq;
        if (row[i].included && !again) buf_u64(in, row[i].coordinator), buf_u64(in, row[i].seq);
    }
    mem_free(row);
}

static void put_row(const struct snapshot_creation *c, struct buf *out)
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
        db_snapshot_part_put(&part,
                             &(struct db_snapshot_meta_part){p->group, c->state[i].slot_lo,
                                                             c->state[i].slot_hi, p->position});
    }
    put_included_txns(c, &in);
    s.part = buf_bytes(&part);
    s.committed_txns = buf_bytes(&in);
    db_snapshot_meta_put(out, &s);
    buf_deinit(&part), buf_deinit(&in);
}

static void on_recorded(void *ctx, struct parsed_reply result)
{
    struct snapshot_creation *c = ctx;
    struct buf text = {0};
    c->in_flight--;
    if (!c->over && result.status == REPLY_STATUS_OK) {
        char name[DB_SNAPSHOT_NAME_BYTES + 1];
        db_snapshot_name_put(name, c->id);
        reply_bulk_str(&(struct reply){&c->r->reply, c->r->version}, name);
        finish(c);
    } else if (!c->over) {
        bool unknown = result.status == REPLY_STATUS_UNKNOWN;
        if (!unknown) db_snapshot_release(c->node, c->id);
        buf_append_bytes(&text, result.bytes);
        buf_u8(&text, 0);
        fail(c, unknown ? "UNKNOWN the leader of group 0 was lost while it recorded the snapshot; "
                          "check with SNAPSHOT LIST whether the snapshot exists"
                        : (const char *)text.data);
    }
    buf_deinit(&text);
    free_if_over(c);
}

static void record_snapshot(struct snapshot_creation *c)
{
    struct buf row = {0};
    put_row(c, &row);
    c->in_flight++;
    router_send_args(c->node, 0, "synod|snapshot", (struct bytes[]){BYTES("PUT"), buf_bytes(&row)},
                     2, on_recorded, c);
    buf_deinit(&row);
}

/* ---- effects of the state machine ---- */

static void schedule_retry(struct snapshot_creation *c)
{
    struct node *n = c->node;
    uint64_t wait = BACKOFF_FIRST << (c->tries < 5 ? c->tries : 5);
    if (wait > BACKOFF_MAX) wait = BACKOFF_MAX;
    c->running = false;
    c->tries++;
    n->stats.db_snapshots_aborted++;
    c->retry_at = n->now + wait + prng_below(&n->random, wait);
    node_schedule_tick(n, c->retry_at);
}

static void on_effect(void *ctx, const struct db_snapshot_effect *fx)
{
    struct snapshot_creation *c = ctx;
    uint64_t leadership = c->group ? c->group[fx->part].leadership : 0;
    switch (fx->type) {
    case DB_SNAPSHOT_FX_FREEZE:
        send_step(c, fx->part, fx->type, "synod|freeze", (uint64_t[]){c->id}, 1);
        break;
    case DB_SNAPSHOT_FX_SNAP:
        send_step(c, fx->part, fx->type, "synod|snap", (uint64_t[]){c->id, leadership, c->ttl_ms},
                  3);
        break;
    case DB_SNAPSHOT_FX_RESUME:
        send_step(c, fx->part, fx->type, "synod|resume", (uint64_t[]){c->id, leadership}, 2);
        break;
    case DB_SNAPSHOT_FX_RELEASE:
        send_step(c, fx->part, fx->type, "synod|letgo", (uint64_t[]){c->id, fx->may_be_pinned}, 2);
        break;
    case DB_SNAPSHOT_FX_CREATED:
        c->running = false;
        c->node->stats.db_snapshots_created++;
        record_snapshot(c);
        break;
    default: schedule_retry(c);
    }
}

/* ---- attempts ---- */

/* Lists all groups in slot order. Returns false if a group has no reachable leader, so that the
 * others are not frozen in vain. */
static bool groups_collect(struct snapshot_creation *c)
{
    struct node *n = c->node;
    uint32_t capacity = 0;
    groups_free(c);
    for (uint32_t slot = 0; slot < SLOT_COUNT;) {
        struct group *g = group_at_slot(n, slot);
        uint16_t leader = group_leader_node(g);
        bool led = leader && node_is_reachable(n, leader);
        if (!led) {
            buf_clear(&c->error);
            buf_printf(&c->error, "group %u has no leader", g->id);
            return false;
        }
        if (c->count == capacity) {
            capacity = capacity ? 2 * capacity : 64;
            c->group = mem_realloc(c->group, capacity * sizeof *c->group);
        }
        c->group[c->count++] = (struct group_result){.group = g->id};
        while (slot < SLOT_COUNT && n->slot_group[slot] == g->id) slot++;
    }
    c->state = mem_zalloc(c->count * sizeof *c->state);
    return true;
}

static void start_attempt(struct snapshot_creation *c)
{
    struct node *n = c->node;
    if (!groups_collect(c)) {
        schedule_retry(c);
        return;
    }
    buf_clear(&c->error);
    do c->id = io_random(n->io);
    while (!c->id);
    c->timeout_at = n->now + ATTEMPT_TIMEOUT;
    node_schedule_tick(n, c->timeout_at);
    c->running = true;
    db_snapshot_attempt_init(&c->machine, c->state, c->count);
    db_snapshot_attempt_step(&c->machine, DB_SNAPSHOT_EV_BEGIN, 0, on_effect, c);
}

static void give_up(struct snapshot_creation *c)
{
    struct buf text = {0};
    buf_printf(&text,
               "TRYAGAIN could not create a consistent snapshot of all groups within %u s (%.*s); "
               "no snapshot exists and no group is frozen; retry later",
               (unsigned)(RETRY_FOR / (1000 * MS)), (int)c->error.size,
               (const char *)c->error.data);
    buf_u8(&text, 0);
    fail(c, (const char *)text.data);
    buf_deinit(&text);
}

static void creation_tick(struct snapshot_creation *c)
{
    struct node *n = c->node;
    if (c->over) return;
    if (c->running && node_due(n, c->timeout_at)) {
        keep_error(c, BYTES("a group did not reply in time"));
        db_snapshot_attempt_step(&c->machine, DB_SNAPSHOT_EV_TIMEOUT, 0, on_effect, c);
    } else if (c->retry_at && !c->running && node_due(n, c->retry_at)) {
        c->retry_at = 0;
        if (n->now >= c->deadline || c->r->abandoned || (c->r->client && c->r->client->conn->ended))
            give_up(c);
        else
            start_attempt(c);
    }
}

void db_snapshot_creations_tick(struct node *n)
{
    struct list *next;
    for (struct list *l = n->coordinator.db_snapshots.next; l != &n->coordinator.db_snapshots;
         l = next) {
        struct snapshot_creation *c = LIST_OF(l, struct snapshot_creation, link);
        next = l->next;
        creation_tick(c);
        free_if_over(c);
    }
}

void db_snapshot_create(struct node *n, struct request *r, uint64_t ttl_ms, uint64_t job)
{
    struct snapshot_creation *c = mem_zalloc(sizeof *c);
    *c = (struct snapshot_creation){
        .node = n, .r = r, .ttl_ms = ttl_ms, .job = job, .deadline = n->now + RETRY_FOR};
    list_push(&n->coordinator.db_snapshots, &c->link);
    start_attempt(c);
}

/* A creation with requests in flight is freed when request_free_all completes them. */
void db_snapshot_creations_free(struct node *n)
{
    struct list *next;
    for (struct list *l = n->coordinator.db_snapshots.next; l != &n->coordinator.db_snapshots;
         l = next) {
        struct snapshot_creation *c = LIST_OF(l, struct snapshot_creation, link);
        next = l->next;
        c->over = true;
        c->r = NULL;
        free_if_over(c);
    }
}

/* ---- releasing a snapshot ---- */

void db_snapshot_release(struct node *n, uint64_t snapshot_id)
{
    struct buf text = {0};
    buf_u64(&text, snapshot_id);
    buf_u64(&text, 1);
    struct bytes arg[] = {bytes_of(text.data, 8), bytes_of(text.data + 8, 8)};
    for (uint32_t i = 0; i < n->group_count; i++) {
        if (n->group[i]->row.state != RING_GROUP_SERVING) continue;
        router_send(
            n, n->group[i]->id,
            &(struct router_command){
                .name = "synod|letgo", .arg = arg, .count = 2, .timeout_ns = RELEASE_TIMEOUT});
    }
    buf_deinit(&text);
}
