/* Streams over the states that are kept for snapshots (snapshot_read.h, replica/snapshot_pin.c). */
#include "node/coordinator/snapshot_read.h"
#include "base/assert.h"
#include "base/mem.h"
#include "base/mutant.h"
#include "node/coordinator/read_ahead.h"
#include "node/coordinator/coordinator.h"
#include "redis/command/scan.h"

#include <inttypes.h>
#include <stdio.h>

#define OPEN_TIMEOUT        (10000 * MS) /* until what was in memory is on its way to the disk */
#define OVERLAY_OBJID_FIRST (1ull << 62) /* of what transactions made that are in the cut */

struct snapshot_stream {
    struct list link; /* node->opens, while it waits */
    struct node *node;
    struct pin *pin;
    uint16_t slot_lo, slot_hi;
    uint64_t deadline;
    bool request_pending, node_stopped; /* ended: of the node, with an answer on its way */
    void (*done)(void *ctx, struct snapshot_stream *s, const char *error);
    void *ctx;
    /* whoever reads */
    struct view view;
    uint8_t db;
    bool begun, failed;
    bool keys_only; /* then elements would be read for nothing */
    struct read_ahead read_ahead;
    struct row_copies lent; /* rows of the collection that is read */
};

/* ---- opening ---- */

static void stream_free(struct snapshot_stream *s)
{
    struct pin *p = s->pin;
    list_remove(&s->link);
    if (p && --p->readers == 0 && p->dropped) pin_end(p);
    if (s->begun) view_deinit(&s->view);
    read_ahead_free(&s->read_ahead);
    mem_free(s);
}

static void open_failed(struct snapshot_stream *s, const char *error)
{
    void (*done)(void *ctx, struct snapshot_stream *s, const char *error) = s->done;
    void *ctx = s->ctx;
    stream_free(s);
    done(ctx, NULL, error);
}

/* Is the pin the part of the snapshot that the row says? */
static bool pin_matches_row(const struct pin *p, const struct db_snapshot_meta *row)
{
    for (uint32_t i = 0; i < row->parts; i++) {
        struct db_snapshot_meta_part part = db_snapshot_part_get(row, i);
        if (part.group != p->group->id) continue;
        return part.position == p->position && part.slot_lo == p->slot_lo &&
               part.slot_hi == p->slot_hi;
    }
    return false;
}

static void open_tick(struct snapshot_stream *s);

static void on_snapshot_row(void *ctx, struct parsed_reply result)
{
    struct snapshot_stream *s = ctx;
    struct db_snapshot_meta row;
    s->request_pending = false;
    if (s->node_stopped) {
        stream_free(s);
        return;
    }
    if (result.status != REPLY_STATUS_OK) {
        open_failed(s, "TRYAGAIN the keeper of snapshots does not answer; send it again");
    } else if (result.type == REPLY_TYPE_NIL || !db_snapshot_meta_get(result.bytes, &row) ||
               !pin_matches_row(s->pin, &row)) {
        open_failed(s, "NOSNAPSHOT there is no such snapshot (any more)");
    } else {
        s->pin->has_row = true;
        buf_clear(&s->pin->transactions);
        buf_append_bytes(&s->pin->transactions, row.committed_txns);
        open_tick(s);
    }
}

static void request_snapshot_row(struct snapshot_stream *s)
{
    struct buf id = {0};
    buf_u64(&id, s->pin->snapshot_id);
    s->request_pending = true;
    router_send_args(s->node, 0, "synod|snapshot-read",
                     (struct bytes[]){BYTES("GET"), buf_bytes(&id)}, 2, on_snapshot_row, s);
    buf_deinit(&id);
}

/* A copy of what is in memory costs the reactor a millisecond at most; a flush costs every writer
 * of the disk more. */
static bool pin_make_readable(struct pin *p)
{
    if (layers_pin_detach(p->state)) return true;
    (void)group_flush(p->group);
    return layers_pin_detach(p->state);
}

static void open_tick(struct snapshot_stream *s)
{
    if (s->request_pending) return;
    if (s->pin->dropped) {
        open_failed(s, "NOSNAPSHOT the snapshot's time is over, or it was dropped");
    } else if (!s->pin->has_row) {
        request_snapshot_row(s);
    } else if (pin_make_readable(s->pin)) {
        list_remove(&s->link);
        s->done(s->ctx, s, NULL);
    } else if (node_due(s->node, s->deadline)) {
        open_failed(s, "TRYAGAIN this replica cannot write its memory to its store at the moment; "
                       "ask another one, or try again");
    }
}

void snapshot_open(struct node *n, uint64_t snapshot_id, uint16_t slot_lo, uint16_t slot_hi,
                   void (*done)(void *ctx, struct snapshot_stream *s, const char *error), void *ctx)
{
    ASSERT(slot_lo < slot_hi && slot_hi <= SLOT_COUNT);
    struct pin *p = groups_find_pin(n, snapshot_id, slot_lo, slot_hi);
    if (!p) {
        done(
            ctx, NULL,
            "NOSNAPSHOT this node does not have that part of the snapshot: it was started anew, "
            "has no replica of it, it is of several groups, or there is no such snapshot; SNAPSHOT "
            "SPLITS says which ranges there are, and who has them");
        return;
    }
    struct snapshot_stream *s = mem_zalloc(sizeof *s);
    *s = (struct snapshot_stream){.node = n,
                                  .pin = p,
                                  .slot_lo = slot_lo,
                                  .slot_hi = slot_hi,
                                  .deadline = n->now + OPEN_TIMEOUT,
                                  .done = done,
                                  .ctx = ctx};
    p->readers++;
    list_push(&n->snapshot_opens, &s->link);
    open_tick(s);
}

void snapshot_close(struct snapshot_stream *s)
{
    stream_free(s);
}

void snapshot_opens_tick(struct node *n)
{
    struct list *next;
    for (struct list *l = n->snapshot_opens.next; l != &n->snapshot_opens; l = next) {
        next = l->next;
        open_tick(LIST_OF(l, struct snapshot_stream, link));
    }
}

void snapshot_opens_free(struct node *n)
{
    struct list *next;
    for (struct list *l = n->snapshot_opens.next; l != &n->snapshot_opens; l = next) {
        struct snapshot_stream *s = LIST_OF(l, struct snapshot_stream, link);
        next = l->next;
        s->node_stopped = true;
        if (!s->request_pending) stream_free(s);
    }
}

/* ---- reading ---- */

static enum view_result source_range(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                     view_each *each, void *each_ctx)
{
    struct snapshot_stream *s = ctx;
    ASSERT(!reverse);
    enum engine_result r = s->keys_only ? layers_pin_range(s->pin->state, lo, hi, each, each_ctx)
                                        : read_ahead_range(&s->read_ahead, lo, hi, each, each_ctx);
    switch (r) {
    case ENGINE_FOUND: return VIEW_FOUND;
    case ENGINE_ABSENT: return VIEW_ABSENT;
    default: return VIEW_MISS;
    }
}

struct one_row {
    struct snapshot_stream *stream;
    struct bytes value;
};

static bool take_row(void *ctx, struct bytes key, struct bytes value)
{
    struct one_row *row = ctx;
    row->value = row_copies_add(&row->stream->lent, key, value);
    return false;
}

/* A run of a collection: a range of one row, for those are read ahead. */
static enum view_result source_get(void *ctx, struct bytes key, struct bytes *value)
{
    struct one_row row = {.stream = ctx};
    if (row_copies_find(&row.stream->lent, key, value)) return VIEW_FOUND;
    struct buf end = buf_copy(key);
    buf_u8(&end, 0);
    enum view_result r = source_range(ctx, key, buf_bytes(&end), false, take_row, &row);
    buf_deinit(&end);
    *value = row.value;
    return r;
}

/* The first reader's thread does what transactions in the cut have yet to do. */
static void stream_overlay(struct snapshot_stream *s)
{
    const struct pin *p = s->pin;
    s->begun = true;
    s->read_ahead.state = p->state;
    view_init(&s->view);
    view_begin(&s->view, &(struct view_source){source_get, source_range, s}, p->now_ms, 0,
               OVERLAY_OBJID_FIRST, p->slot_lo, p->slot_hi);
    s->failed = !db_snapshot_apply_prepared(&s->view, buf_bytes(&p->transactions));
}

static bool stream_begin(struct snapshot_stream *s)
{
    if (!s->begun) stream_overlay(s);
    s->view.db = s->db;
    return !s->failed;
}

void snapshot_select(struct snapshot_stream *s, uint8_t db)
{
    s->db = db;
}

enum snapshot_result snapshot_read_batch(struct snapshot_stream *s, uint64_t *cursor,
                                         const struct db_snapshot_read_options *options,
                                         struct buf *records)
{
    uint64_t lo = scan_slot_cursor(s->slot_lo), hi = scan_slot_cursor(s->slot_hi);
    if (*cursor < lo) *cursor = lo;
    if (*cursor >= hi) {
        *cursor = DB_SNAPSHOT_CURSOR_END;
        return SNAPSHOT_END;
    }
    if (!stream_begin(s)) return SNAPSHOT_E_IO;
    s->keys_only = options->no_values;
    enum db_snapshot_read_result read =
        db_snapshot_read(&s->view, cursor, s->slot_hi, options, records);
    row_copies_free(&s->lent);
    switch (read) {
    case DB_SNAPSHOT_READ_OK:
        return *cursor == DB_SNAPSHOT_CURSOR_END ? SNAPSHOT_END : SNAPSHOT_MORE;
    case DB_SNAPSHOT_READ_TOO_LARGE: return SNAPSHOT_E_TOO_LARGE;
    default: return SNAPSHOT_E_IO;
    }
}

/* Rows of one value are not beside each other: nothing is read ahead. */
enum snapshot_result snapshot_read_value_part(struct snapshot_stream *s, struct bytes key,
                                              struct dump_part *part, struct buf *out)
{
    if (!stream_begin(s)) return SNAPSHOT_E_IO;
    s->keys_only = true;
    enum db_snapshot_read_result read = db_snapshot_read_part(&s->view, key, part, out);
    row_copies_free(&s->lent);
    return read == DB_SNAPSHOT_READ_OK ? SNAPSHOT_END : SNAPSHOT_E_IO;
}

enum snapshot_result snapshot_databases(struct snapshot_stream *s, uint64_t *dbs)
{
    if (!stream_begin(s)) return SNAPSHOT_E_IO;
    s->keys_only = true;
    *dbs = scan_databases(&s->view, s->slot_lo, s->slot_hi);
    return s->view.missed ? SNAPSHOT_E_IO : SNAPSHOT_END;
}

/* ---- who has what ---- */

uint32_t snapshot_replica_nodes(struct node *n, uint32_t group, uint16_t *node)
{
    const struct group *g = group_find(n, group);
    uint16_t leader = g ? group_leader_node(g) : 0;
    uint32_t count = 0;
    bool leads = false;
    for (int i = 0; g && i < g->config.count; i++) {
        const struct paxos_member *m = &g->config.member[i];
        if (m->role == PAXOS_WITNESS || !node_client_address(n, m->node)[0]) continue;
        if (m->node == leader)
            leads = true;
        else
            node[count++] = m->node;
    }
    if (leads) node[count++] = leader;
    return count;
}

uint32_t snapshot_range_count(const struct db_snapshot_meta_part *p, int64_t desired)
{
    uint32_t width = (uint32_t)(p->slot_hi - p->slot_lo);
    uint32_t pieces = (uint32_t)(((uint64_t)desired * width + SLOT_COUNT / 2) / SLOT_COUNT);
    return pieces < 1 ? 1 : pieces > width ? width : pieces;
}

void snapshot_range(const struct db_snapshot_meta_part *p, uint32_t ranges, uint32_t k,
                    uint16_t *lo, uint16_t *hi)
{
    uint32_t width = (uint32_t)(p->slot_hi - p->slot_lo);
    *lo = (uint16_t)(p->slot_lo + k * width / ranges);
    *hi = (uint16_t)(p->slot_lo + (k + 1) * width / ranges);
}
