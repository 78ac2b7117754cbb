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

#define OPEN_MAX (10000 * MS) /* until what was in memory is on its way to the disk */
#define OBJIDS   (1ull << 62) /* of what transactions made that are in the cut */

struct snapshot_stream {
    struct list link; /* node->opens, while it waits */
    struct node *node;
    struct pin *pin;
    uint16_t slot_lo, slot_hi;
    uint64_t deadline;
    bool asking, ended; /* ended: of the node, with an answer on its way */
    void (*done)(void *ctx, struct snapshot_stream *s, const char *error);
    void *ctx;
    /* whoever reads */
    struct view view;
    uint8_t db;
    bool begun, failed;
    bool keys_only; /* then elements would be read for nothing */
    struct read_ahead ahead;
    struct lent lent; /* rows of the collection that is read */
};

/* ---- opening ---- */

static void stream_free(struct snapshot_stream *s)
{
    struct pin *p = s->pin;
    list_remove(&s->link);
    if (p && --p->readers == 0 && p->dropped) pin_end(p);
    if (s->begun) view_deinit(&s->view);
    read_ahead_free(&s->ahead);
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
static bool is_part(const struct pin *p, const struct cut_snapshot *row)
{
    for (uint32_t i = 0; i < row->parts; i++) {
        struct cut_snapshot_part part = cut_part_get(row, i);
        if (part.group != p->group->id) continue;
        return part.position == p->position && part.slot_lo == p->slot_lo &&
               part.slot_hi == p->slot_hi;
    }
    return false;
}

static void open_look(struct snapshot_stream *s);

static void row_came(void *ctx, struct outcome got)
{
    struct snapshot_stream *s = ctx;
    struct cut_snapshot row;
    s->asking = false;
    if (s->ended) {
        stream_free(s);
        return;
    }
    if (got.status != OUTCOME_DONE) {
        open_failed(s, "TRYAGAIN the keeper of snapshots does not answer; send it again");
    } else if (got.type == OUTCOME_NIL || !cut_snapshot_get(got.bytes, &row) ||
               !is_part(s->pin, &row)) {
        open_failed(s, "NOSNAPSHOT there is no such snapshot (any more)");
    } else {
        s->pin->known = true;
        buf_clear(&s->pin->in);
        buf_append_bytes(&s->pin->in, row.in);
        open_look(s);
    }
}

static void ask_row(struct snapshot_stream *s)
{
    struct buf cut = {0};
    buf_u64(&cut, s->pin->cut);
    s->asking = true;
    call_ask(s->node, 0, "synod|snapshot-read", (struct bytes[]){BYTES("GET"), buf_bytes(&cut)}, 2,
             row_came, s);
    buf_deinit(&cut);
}

/* A copy of what is in memory costs the reactor a millisecond at most; a flush costs every writer
 * of the disk more. */
static bool settles(struct pin *p)
{
    if (space_pin_settle(p->state)) return true;
    (void)group_flush(p->group);
    return space_pin_settle(p->state);
}

static void open_look(struct snapshot_stream *s)
{
    if (s->asking) return;
    if (s->pin->dropped) {
        open_failed(s, "NOSNAPSHOT the snapshot's time is over, or it was dropped");
    } else if (!s->pin->known) {
        ask_row(s);
    } else if (settles(s->pin)) {
        list_remove(&s->link);
        s->done(s->ctx, s, NULL);
    } else if (node_due(s->node, s->deadline)) {
        open_failed(s, "TRYAGAIN this replica cannot write its memory to its store at the moment; "
                       "ask another one, or try again");
    }
}

void snapshot_open(struct node *n, uint64_t cut, uint16_t slot_lo, uint16_t slot_hi,
                   void (*done)(void *ctx, struct snapshot_stream *s, const char *error), void *ctx)
{
    ASSERT(slot_lo < slot_hi && slot_hi <= SLOT_COUNT);
    struct pin *p = pin_of_slots(n, cut, slot_lo, slot_hi);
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
                                  .deadline = n->now + OPEN_MAX,
                                  .done = done,
                                  .ctx = ctx};
    p->readers++;
    list_push(&n->opens, &s->link);
    open_look(s);
}

void snapshot_close(struct snapshot_stream *s)
{
    stream_free(s);
}

void opens_look(struct node *n)
{
    struct list *next;
    for (struct list *l = n->opens.next; l != &n->opens; l = next) {
        next = l->next;
        open_look(LIST_OF(l, struct snapshot_stream, link));
    }
}

void opens_free(struct node *n)
{
    struct list *next;
    for (struct list *l = n->opens.next; l != &n->opens; l = next) {
        struct snapshot_stream *s = LIST_OF(l, struct snapshot_stream, link);
        next = l->next;
        s->ended = true;
        if (!s->asking) stream_free(s);
    }
}

/* ---- reading ---- */

static enum view_result source_range(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                     view_each *each, void *each_ctx)
{
    struct snapshot_stream *s = ctx;
    ASSERT(!reverse);
    enum engine_result r = s->keys_only ? space_pin_range(s->pin->state, lo, hi, each, each_ctx)
                                        : read_ahead_range(&s->ahead, lo, hi, each, each_ctx);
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
    row->value = lend(&row->stream->lent, key, value);
    return false;
}

/* A run of a collection: a range of one row, for those are read ahead. */
static enum view_result source_get(void *ctx, struct bytes key, struct bytes *value)
{
    struct one_row row = {.stream = ctx};
    if (lent_before(&row.stream->lent, key, value)) return VIEW_FOUND;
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
    s->ahead.state = p->state;
    view_init(&s->view);
    view_begin(&s->view, &(struct view_source){source_get, source_range, s}, p->now_ms, 0, OBJIDS,
               p->slot_lo, p->slot_hi);
    s->failed = !cut_overlay(&s->view, buf_bytes(&p->in));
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

enum snapshot_result snapshot_piece(struct snapshot_stream *s, uint64_t *place,
                                    const struct cut_reading *what, struct buf *records)
{
    uint64_t lo = scan_slot_place(s->slot_lo), hi = scan_slot_place(s->slot_hi);
    if (*place < lo) *place = lo;
    if (*place >= hi) {
        *place = CUT_PLACE_END;
        return SNAPSHOT_END;
    }
    if (!stream_begin(s)) return SNAPSHOT_E_IO;
    s->keys_only = what->no_values;
    enum cut_read read = cut_read(&s->view, place, s->slot_hi, what, records);
    lent_free(&s->lent);
    switch (read) {
    case CUT_READ: return *place == CUT_PLACE_END ? SNAPSHOT_END : SNAPSHOT_PIECE;
    case CUT_READ_TOO_LARGE: return SNAPSHOT_E_TOO_LARGE;
    default: return SNAPSHOT_E_IO;
    }
}

/* Rows of one value are not beside each other: nothing is read ahead. */
enum snapshot_result snapshot_part(struct snapshot_stream *s, struct bytes key,
                                   struct dump_part *part, struct buf *out)
{
    if (!stream_begin(s)) return SNAPSHOT_E_IO;
    s->keys_only = true;
    enum cut_read read = cut_read_part(&s->view, key, part, out);
    lent_free(&s->lent);
    return read == CUT_READ ? SNAPSHOT_END : SNAPSHOT_E_IO;
}

enum snapshot_result snapshot_databases(struct snapshot_stream *s, uint64_t *dbs)
{
    if (!stream_begin(s)) return SNAPSHOT_E_IO;
    s->keys_only = true;
    *dbs = scan_databases(&s->view, s->slot_lo, s->slot_hi);
    return s->view.missed ? SNAPSHOT_E_IO : SNAPSHOT_END;
}

/* ---- who has what ---- */

uint32_t snapshot_holders(struct node *n, uint32_t group, uint16_t *node)
{
    const struct group *g = group_named(n, group);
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

uint32_t snapshot_pieces(const struct cut_snapshot_part *p, int64_t wanted)
{
    uint32_t width = (uint32_t)(p->slot_hi - p->slot_lo);
    uint32_t pieces = (uint32_t)(((uint64_t)wanted * width + SLOT_COUNT / 2) / SLOT_COUNT);
    return pieces < 1 ? 1 : pieces > width ? width : pieces;
}

void snapshot_range(const struct cut_snapshot_part *p, uint32_t pieces, uint32_t k, uint16_t *lo,
                    uint16_t *hi)
{
    uint32_t width = (uint32_t)(p->slot_hi - p->slot_lo);
    *lo = (uint16_t)(p->slot_lo + k * width / pieces);
    *hi = (uint16_t)(p->slot_lo + (k + 1) * width / pieces);
}
