#include "ext/search/anchor.h"
#include "base/assert.h"
#include "redis/command/scan.h"
#include "shard/key_layout.h"

/* An empty queue starts here, so that entries can be added at its front. */
#define SEQUENCE_FIRST (1u << 27)

static void restart(struct anchor *a)
{
    bool has_rows = (a->counts.documents || a->counts.failures);
    a->phase = has_rows ? ANCHOR_CLEANING : ANCHOR_BUILDING;
    a->cursor = scan_slot_cursor(a->slot);
}

bool anchor_next(struct index_rows *r, struct anchor *a)
{
    struct view *v = r->view;
    struct bytes row;
    if (a->end >= v->slot_hi) return false;
    *a = (struct anchor){
        .slot = a->end, .previous = a->slot, .queue = {SEQUENCE_FIRST, SEQUENCE_FIRST}};
    anchor_put_head(&r->row, a->slot, r->id, ROW_STATE);
    if (view_get(v, buf_bytes(&r->row), &row) == VIEW_MISS) return false;
    if (row.size) {
        a->stored = anchor_decode(row, a) == r->fingerprint;
        ASSERT(a->end > a->slot && a->end <= v->slot_hi);
    } else {
        a->end = (uint16_t)((a->slot / ROWS_ANCHOR_SLOTS + 1) * ROWS_ANCHOR_SLOTS);
        if (a->end > v->slot_hi) a->end = v->slot_hi;
    }
    if (!a->stored) restart(a);
    return true;
}

bool anchor_find(struct index_rows *r, uint16_t slot, struct anchor *out)
{
    uint16_t fixed = slot / ROWS_ANCHOR_SLOTS * ROWS_ANCHOR_SLOTS;
    *out = (struct anchor){.end = fixed > r->view->slot_lo ? fixed : r->view->slot_lo};
    while (anchor_next(r, out))
        if (slot < out->end) return true;
    ASSERT(r->view->missed);
    return false;
}

void anchor_store(struct index_rows *r, const struct anchor *a)
{
    anchor_put_head(&r->row, a->slot, r->id, ROW_STATE);
    anchor_encode(a, r->fingerprint, &r->row);
    view_put(r->view, bytes_of(r->row.data, ROW_HEAD), keys_suffix(buf_bytes(&r->row), ROW_HEAD));
}

/* A moving anchor and the previous one always restart together, because they are in one block. The
 * latter then deletes the rows that have not been moved. */
bool anchors_begin(struct index_rows *r, uint32_t blocks)
{
    for (struct anchor a = {.end = r->view->slot_lo}; anchor_next(r, &a);) {
        if (a.stored && !(blocks & anchor_block_of(a.slot))) continue;
        restart(&a);
        anchor_store(r, &a);
    }
    return !r->view->missed;
}

bool anchors_mark_ready(struct index_rows *r)
{
    for (struct anchor a = {.end = r->view->slot_lo}; anchor_next(r, &a);) {
        a.phase = ANCHOR_READY;
        anchor_store(r, &a);
    }
    return !r->view->missed;
}

static bool are_ready(struct index_rows *r)
{
    for (struct anchor a = {.end = r->view->slot_lo}; anchor_next(r, &a);)
        if (a.phase != ANCHOR_READY) return false;
    return !r->view->missed;
}

/* Gives the slots from `slot` on an anchor of their own. */
static void divide(struct index_rows *r, struct anchor *a, uint16_t slot)
{
    struct anchor upper = {.slot = slot,
                           .end = a->end,
                           .cursor = scan_slot_cursor(slot),
                           .queue = {SEQUENCE_FIRST, SEQUENCE_FIRST}};
    upper.phase = a->phase == ANCHOR_READY ? ANCHOR_MOVING : ANCHOR_BUILDING;
    a->end = slot;
    anchor_store(r, a);
    anchor_store(r, &upper);
}

enum split_readiness anchors_prepare_split(struct index_rows *r, uint16_t slot, bool may_wait)
{
    struct anchor a;
    if (!anchors_begin(r, ANCHOR_NO_BLOCKS) || !anchor_find(r, slot, &a)) return SPLIT_AWAITS_PAGES;
    if (a.slot == slot && a.phase != ANCHOR_MOVING) return SPLIT_READY;
    if (may_wait && a.slot == slot && a.cursor == scan_slot_cursor(a.end))
        return SPLIT_AWAITS_EMPTY_QUEUE;
    if (may_wait ? !are_ready(r)
                 : !anchors_begin(r, ANCHOR_ALL_BLOCKS) || !anchor_find(r, slot, &a))
        return SPLIT_AWAITS_PAGES;
    if (may_wait && a.queue.bytes) return SPLIT_AWAITS_EMPTY_QUEUE;
    if (a.slot < slot) divide(r, &a, slot);
    return SPLIT_AWAITS_PAGES;
}

bool anchors_trash(struct index_rows *r)
{
    for (struct anchor a = {.end = r->view->slot_lo}; anchor_next(r, &a);) {
        anchor_put_head(&r->row, a.slot, r->id, ROW_STATE);
        view_trash(r->view, bytes_of(r->row.data, ROW_HEAD - 1));
    }
    return !r->view->missed;
}

/* ---- queues ---- */

struct queue_entry queue_entry_of(struct bytes value)
{
    struct reader in = reader_of(value);
    struct queue_entry e = {reader_blob(&in)};
    e.slot = reader_u16(&in);
    e.bytes = reader_varint(&in);
    e.postings = reader_take(&in, reader_remaining(&in));
    ASSERT(!in.bad);
    return e;
}

static struct bytes entry_row(struct index_rows *r, const struct anchor *a, uint64_t sequence)
{
    anchor_put_head(&r->row, a->slot, r->id, ROW_QUEUE);
    be64_put(buf_reserve(&r->row, 8), sequence);
    r->row.size += 8;
    return buf_bytes(&r->row);
}

bool queue_peek(struct index_rows *r, const struct anchor *a, struct queue_entry *out)
{
    struct bytes value;
    if (a->queue.first == a->queue.end ||
        view_get(r->view, entry_row(r, a, a->queue.first), &value) == VIEW_MISS)
        return false;
    *out = queue_entry_of(value);
    return true;
}

void queue_push(struct index_rows *r, struct anchor *a, const struct queue_entry *e)
{
    size_t key_size = entry_row(r, a, e->postings.size ? --a->queue.first : a->queue.end++).size;
    buf_blob(&r->row, e->key);
    buf_u16(&r->row, e->slot);
    buf_varint(&r->row, e->bytes);
    buf_append_bytes(&r->row, e->postings);
    view_put(r->view, bytes_of(r->row.data, key_size), keys_suffix(buf_bytes(&r->row), key_size));
    a->queue.bytes += queue_entry_bytes(e);
}

void queue_pop(struct index_rows *r, struct anchor *a, uint64_t entries, uint64_t bytes)
{
    ASSERT(entries <= a->queue.end - a->queue.first && bytes <= a->queue.bytes);
    while (entries--) view_del(r->view, entry_row(r, a, a->queue.first++));
    a->queue.bytes -= bytes;
}
