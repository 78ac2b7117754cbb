/* Streams over the replica states that are pinned for database snapshots (snapshot_read.h,
 * replica/snapshot_pin.c). */
#include "node/db_snapshot/snapshot_read.h"
#include "base/assert.h"
#include "base/mem.h"
#include "node/db_snapshot/read_ahead.h"
#include "node/db_snapshot/db_snapshot.h"
#include "node/groups/groups.h"
#include "redis/command/scan.h"
#include "shard/row_copies.h"

#include <inttypes.h>
#include <stdio.h>

/* Bounds a batch that hides keys. A bound on the visited keys would let the reader count them. */
#define HIDING_SLOTS_MAX 64
#define OPEN_TIMEOUT     (10000 * MS) /* maximum wait for the pinned memtable to be flushed */
/* first object id for the transactions that stream_overlay applies */
#define OVERLAY_OBJID_FIRST (1ull << 62)
/* A scan that selects less than one in this many keys seeks to their elements instead of reading
 * those of all keys ahead. */
#define SPARSE_ONE_IN 16

struct snapshot_stream {
    struct list link; /* in the node's list of pending opens, until the stream is open */
    struct node *node;
    struct pin *pin;
    uint16_t slot_lo, slot_hi;
    uint64_t deadline;
    /* node_stopped: the node shut down while a request was pending */
    bool request_pending, node_stopped;
    snapshot_open_fn *done;
    void *ctx;
    /* state of the reading thread */
    const struct colocation *colocation;
    struct view view;
    uint8_t db;
    bool begun, failed;
    bool keys_only; /* disables read-ahead, which would load unused elements */
    const struct db_snapshot_read_options *options; /* of the running batch */
    uint64_t keys_filtered, keys_selected;
    struct read_ahead read_ahead;
    struct row_copies lent; /* rows of the collection that is being read */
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

static void open_failed(struct snapshot_stream *s, enum failure why, const char *error)
{
    snapshot_open_fn *done = s->done;
    void *ctx = s->ctx;
    stream_free(s);
    done(ctx, NULL, why, error);
}

/* Returns true if the pin matches its group's part in the snapshot's row. */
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

/* Readers on other threads use the list of transactions, so it is written only once. */
static void pin_take_row(struct pin *p, const struct db_snapshot_meta *row)
{
    if (!p->has_row) buf_append_bytes(&p->transactions, row->committed_txns);
    p->has_row = true;
}

/* One reply serves all of the node's pins, because group 0 may be far away. */
static void pins_take_row(struct node *n, const struct db_snapshot_meta *row)
{
    for (uint32_t i = 0; i < row->parts; i++) {
        const struct group *g = group_find(n, db_snapshot_part_get(row, i).group);
        struct pin *p = g ? pin_find(g, row->id) : NULL;
        if (p && !p->has_row && pin_matches_row(p, row)) pin_take_row(p, row);
    }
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
    if (result.failure) {
        open_failed(s, FAILURE_TRYAGAIN,
                    "cannot open the snapshot because group 0, which stores the list "
                    "of snapshots, did not reply; retry");
    } else if (result.type == REPLY_TYPE_NIL || !db_snapshot_meta_get(result.bytes, &row) ||
               !pin_matches_row(s->pin, &row)) {
        open_failed(s, FAILURE_NO_SNAPSHOT,
                    "there is no such snapshot: it has expired, was dropped, or "
                    "never existed; create a new one");
    } else {
        pin_take_row(s->pin, &row);
        pins_take_row(s->node, &row);
        open_tick(s);
    }
}

static void request_snapshot_row(struct snapshot_stream *s)
{
    SCOPED_BUF id = {0};
    buf_u64(&id, s->pin->snapshot_id);
    s->request_pending = true;
    router_send_args(s->node, 0, "synod|snapshot-read",
                     (struct bytes[]){BYTES("GET"), buf_bytes(&id)}, 2, on_snapshot_row, s);
}

/* Copying a small memtable takes the event loop a millisecond at most, so that is tried first. A
 * flush would cost every writer on this disk more. */
static bool pin_make_readable(struct pin *p)
{
    if (layers_pin_detach(p->state)) return true;
    struct node *n = p->group->node;
    if (groups_have_room_for_flush(n))
        (void)group_flush(p->group);
    else
        node_schedule_tick(n, 0);
    return layers_pin_detach(p->state);
}

static void open_tick(struct snapshot_stream *s)
{
    if (s->request_pending) return;
    if (s->pin->dropped) {
        open_failed(s, FAILURE_NO_SNAPSHOT,
                    "the snapshot has expired or was dropped; create a new one");
    } else if (!s->pin->has_row) {
        request_snapshot_row(s);
    } else if (pin_make_readable(s->pin)) {
        list_remove(&s->link);
        s->done(s->ctx, s, FAILURE_NONE, NULL);
    } else if (node_due(s->node, s->deadline)) {
        open_failed(s, FAILURE_TRYAGAIN,
                    "cannot open the snapshot because this replica could not flush its "
                    "memtable within 10 s; retry, or read from another replica");
    }
}

void snapshot_open(struct node *n, uint64_t snapshot_id, uint16_t slot_lo, uint16_t slot_hi,
                   snapshot_open_fn *done, void *ctx)
{
    ASSERT(slot_lo < slot_hi && slot_hi <= SLOT_COUNT);
    struct pin *p = groups_find_pin(n, snapshot_id, slot_lo, slot_hi);
    if (!p) {
        done(ctx, NULL, FAILURE_NO_SNAPSHOT,
             "this node does not have that part of the snapshot: the node restarted or "
             "has no replica of it, the range spans several groups, or the snapshot does not "
             "exist; SNAPSHOT SPLITS lists the ranges and their nodes");
        return;
    }
    struct snapshot_stream *s = mem_zalloc(sizeof *s);
    *s = (struct snapshot_stream){.node = n,
                                  .colocation = &n->identity.colocation,
                                  .pin = p,
                                  .slot_lo = slot_lo,
                                  .slot_hi = slot_hi,
                                  .deadline = n->now + OPEN_TIMEOUT,
                                  .done = done,
                                  .ctx = ctx};
    p->readers++;
    p->read_at = n->now;
    list_push(&n->coordinator.snapshot_opens, &s->link);
    open_tick(s);
}

void snapshot_close(struct snapshot_stream *s)
{
    stream_free(s);
}

void snapshot_opens_tick(struct node *n)
{
    LIST_FOR_EACH_SAFE (struct snapshot_stream, stream, &n->coordinator.snapshot_opens, link)
        open_tick(stream);
}

void snapshot_opens_free(struct node *n)
{
    LIST_FOR_EACH_SAFE (struct snapshot_stream, s, &n->coordinator.snapshot_opens, link) {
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
    bool is_sparse =
        s->keys_selected * SPARSE_ONE_IN < s->keys_filtered || s->pin->small_dbs >> s->db & 1;
    enum engine_result r = s->keys_only || is_sparse
                               ? layers_pin_range(s->pin->state, lo, hi, each, each_ctx)
                               : read_ahead_range(&s->read_ahead, lo, hi, each, each_ctx);
    switch (r) {
    case ENGINE_FOUND: return VIEW_FOUND;
    case ENGINE_ABSENT: return VIEW_ABSENT;
    default: return VIEW_MISS;
    }
}

static bool source_occupied(void *ctx, uint8_t db, const uint8_t **slots)
{
    return occupancy_get(&((struct snapshot_stream *)ctx)->pin->occupancy, db, slots);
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

/* Reads a single row as a range, so that the read-ahead buffer serves it. */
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

/* On the first read, applies the effects of the transactions that the snapshot includes but that
 * this group had not applied yet. */
static void stream_overlay(struct snapshot_stream *s)
{
    const struct pin *p = s->pin;
    s->begun = true;
    s->read_ahead.state = p->state;
    view_init(&s->view);
    s->view.colocation = s->colocation;
    view_begin(&s->view, &(struct view_source){source_get, source_range, s, source_occupied},
               p->now_ms, 0, OVERLAY_OBJID_FIRST, p->slot_lo, p->slot_hi);
    s->view.wall_ms = p->wall_ms;
    s->failed = !db_snapshot_apply_prepared(&s->view, buf_bytes(&p->transactions));
}

static bool stream_begin(struct snapshot_stream *s)
{
    if (!s->begun) stream_overlay(s);
    s->view.db = s->db;
    return !s->failed;
}

struct view *snapshot_view(struct snapshot_stream *s)
{
    (void)stream_begin(s);
    return &s->view;
}

void snapshot_select(struct snapshot_stream *s, uint8_t db)
{
    s->db = db;
}

static bool filter_and_count(void *ctx, struct bytes key, uint8_t type)
{
    struct snapshot_stream *s = ctx;
    bool selected = s->options->filter(s->options->ctx, key, type);
    s->keys_filtered++;
    s->keys_selected += selected;
    return selected;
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
    s->options = options;
    struct db_snapshot_read_options counting = *options;
    counting.held_bytes = &s->lent.bytes;
    if (options->filter) {
        counting.filter = filter_and_count;
        counting.ctx = s;
    }
    uint16_t slot_end = s->slot_hi;
    if (options->hides_rejected)
        slot_end = (uint16_t)u64_min(slot_end, (*cursor >> SCAN_HASH_BITS) + HIDING_SLOTS_MAX);
    enum db_snapshot_read_result read =
        db_snapshot_read(&s->view, cursor, slot_end, &counting, records);
    row_copies_free(&s->lent);
    if (*cursor == DB_SNAPSHOT_CURSOR_END && slot_end < s->slot_hi) {
        *cursor = scan_slot_cursor(slot_end);
        if (options->place) *options->place = (struct db_snapshot_place){0};
    }
    switch (read) {
    case DB_SNAPSHOT_READ_OK:
        return *cursor == DB_SNAPSHOT_CURSOR_END ? SNAPSHOT_END : SNAPSHOT_MORE;
    case DB_SNAPSHOT_READ_TOO_LARGE: return SNAPSHOT_E_TOO_LARGE;
    default: return SNAPSHOT_E_IO;
    }
}

/* Read-ahead is off, because the rows of one value are not adjacent. */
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

/* ---- ranges and their nodes ---- */

uint32_t snapshot_part_nodes(struct node *n, struct db_snapshot_meta_part part, uint16_t *node)
{
    const struct group *g = group_find(n, part.group);
    uint16_t leader = g ? group_leader_node(g) : 0;
    uint32_t count = 0;
    bool leads = false, is_recorded = part.node[0];
    for (int i = 0; !is_recorded && g && i < g->config.count; i++)
        part.node[i] = g->config.member[i].node;
    for (int i = 0; i < PAXOS_MEMBERS_MAX && part.node[i]; i++) {
        uint16_t id = part.node[i];
        if (node_row(n, id)->witness || !node_client_address(n, id)[0]) continue;
        if (id == leader)
            leads = true;
        else
            node[count++] = id;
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
