#include "redis/search/anchor.h"
#include "base/assert.h"
#include "redis/command/scan.h"
#include "shard/key_layout.h"

void anchor_put_head(struct buf *out, uint16_t anchor, uint32_t id, enum row_kind kind)
{
    buf_clear(out);
    uint8_t *head = buf_reserve(out, ROW_HEAD);
    be16_put(head, anchor);
    head[2] = KEYS_INDEX;
    be16_put(head + 3, (uint16_t)(id >> 16)), be16_put(head + 5, (uint16_t)id);
    head[7] = (uint8_t)kind;
    out->size = ROW_HEAD;
}

static void restart(struct anchor *a)
{
    bool has_rows = (a->documents || a->failures) && !MUTANT(backfill_keeps_deleted);
    a->phase = has_rows ? ANCHOR_CLEANING : ANCHOR_BUILDING;
    a->cursor = scan_slot_cursor(a->slot);
}

bool anchor_next(struct index_rows *r, struct anchor *a)
{
    struct view *v = r->view;
    struct bytes row;
    if (a->end >= v->slot_hi) return false;
    *a = (struct anchor){.slot = a->end, .previous = a->slot};
    anchor_put_head(&r->row, a->slot, r->id, ROW_STATE);
    if (view_get(v, buf_bytes(&r->row), &row) == VIEW_MISS) return false;
    if (row.size) {
        struct reader in = reader_of(row);
        a->end = reader_u16(&in);
        a->phase = reader_u8(&in);
        a->stored = reader_u32(&in) == r->fingerprint || MUTANT(index_ignores_fingerprint);
        a->documents = reader_varint(&in), a->words = reader_varint(&in);
        a->failures = reader_varint(&in), a->cursor = reader_varint(&in);
        ASSERT(!in.bad && a->end > a->slot && a->end <= v->slot_hi);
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
    buf_u16(&r->row, a->end);
    buf_u8(&r->row, a->phase);
    buf_u32(&r->row, r->fingerprint);
    buf_varint(&r->row, a->documents), buf_varint(&r->row, a->words);
    buf_varint(&r->row, a->failures), buf_varint(&r->row, a->phase ? a->cursor : 0);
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
    struct anchor upper = {.slot = slot, .end = a->end, .cursor = scan_slot_cursor(slot)};
    upper.phase = a->phase == ANCHOR_READY ? ANCHOR_MOVING : ANCHOR_BUILDING;
    a->end = slot;
    anchor_store(r, a);
    anchor_store(r, &upper);
}

bool anchors_prepare_split(struct index_rows *r, uint16_t slot, bool may_wait)
{
    struct anchor a;
    if (!anchors_begin(r, ANCHOR_NO_BLOCKS) || !anchor_find(r, slot, &a)) return false;
    if (a.slot == slot && (a.phase != ANCHOR_MOVING || MUTANT(split_before_move))) return true;
    if (may_wait ? !are_ready(r)
                 : !anchors_begin(r, ANCHOR_ALL_BLOCKS) || !anchor_find(r, slot, &a))
        return false;
    if (a.slot < slot) divide(r, &a, slot);
    return false;
}

bool anchors_trash(struct index_rows *r)
{
    for (struct anchor a = {.end = r->view->slot_lo}; anchor_next(r, &a);) {
        anchor_put_head(&r->row, a.slot, r->id, ROW_STATE);
        view_trash(r->view, bytes_of(r->row.data, ROW_HEAD - 1));
    }
    return !r->view->missed;
}
