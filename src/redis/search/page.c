/* The pages of a backfill or of a move between anchors (anchor.h). */
#include "base/assert.h"
#include "redis/command/scan.h"
#include "redis/search/anchor.h"
#include "shard/key_layout.h"

#define READ_NS_MAX    20000000 /* estimated, on a pool thread */
#define WRITE_NS_MAX   3000000  /* estimated, on the event loop */
#define READ_BYTES_MAX (4u << 20)

/* An element of index_page.advanced. */
struct advance {
    uint64_t cursor;
    uint16_t anchor;
    uint8_t phase;
};

void index_page_deinit(struct index_page *p)
{
    buf_deinit(&p->clean_from), buf_deinit(&p->changes), buf_deinit(&p->advanced);
}

/* ---- reading ---- */

struct pager {
    struct index_rows *rows;
    struct index_page *page;
    struct anchor anchor;
    struct record_parts parts;
    struct buf row;
    uint64_t keys, bytes, write_ns;
    uint64_t last_cursor;
    bool stopped;
};

static bool is_full(const struct pager *p)
{
    return p->rows->view->work > READ_NS_MAX || p->write_ns > WRITE_NS_MAX ||
           p->bytes > READ_BYTES_MAX || (p->page->keys_max && p->keys >= p->page->keys_max);
}

/* A `foreign` row belongs to a slot of another anchor, so no write of its key changes it. */
static void add_change(struct pager *p, const struct rows_change *c, bool foreign)
{
    struct buf *out = &p->page->changes;
    buf_u8(out, foreign);
    buf_blob(out, c->key);
    buf_u16(out, c->old_anchor), buf_u16(out, c->anchor);
    buf_blob(out, c->old), buf_blob(out, c->forward), buf_blob(out, c->codes);
    p->write_ns += rows_change_cost(c);
    p->page->documents++;
}

/* Keys with the same cursor must be in the same page. */
static bool build_key(void *ctx, uint64_t cursor, const struct object *o)
{
    struct pager *p = ctx;
    struct rows_change c;
    if (is_full(p) && cursor != p->last_cursor) {
        p->anchor.cursor = cursor + MUTANT(backfill_skips_key);
        return p->stopped = true, false;
    }
    p->last_cursor = cursor;
    if (!schema_covers(p->rows->schema, o->key)) return true;
    if (!rows_plan(p->rows, &p->anchor, o, &p->parts, &c)) return false;
    if (!rows_change_is_empty(&c)) add_change(p, &c, false);
    p->keys++;
    p->bytes += o->live_bytes;
    return true;
}

static void build(struct pager *p)
{
    struct anchor *a = &p->anchor;
    uint64_t rest = UINT64_MAX;
    (void)scan_slots_within(p->rows->view, a->cursor, a->end, build_key, p, READ_NS_MAX, &rest);
    if (rest < scan_slot_cursor(a->end)) a->cursor = rest, p->stopped = true;
    if (!p->stopped) a->phase = ANCHOR_READY;
}

/* The next phase corrects the rows of keys that exist. */
static bool clean_row(void *ctx, struct bytes row, struct bytes value)
{
    struct pager *p = ctx;
    struct bytes key = keys_suffix(row, ROW_HEAD), meta;
    struct reader in = reader_of(value);
    uint16_t slot = reader_u16(&in), anchor = p->anchor.slot;
    if (is_full(p)) {
        buf_append_bytes(&p->page->clean_from, key);
        return p->stopped = true, false;
    }
    p->keys++;
    bool foreign = slot >= p->anchor.end;
    if (foreign && MUTANT(cleaning_keeps_foreign_rows)) return true;
    keys_meta(&p->row, slot, 0, key);
    if (foreign || view_get(p->rows->view, buf_bytes(&p->row), &meta) == VIEW_ABSENT)
        add_change(p, &(struct rows_change){key, anchor, anchor, value}, foreign);
    else
        p->bytes += meta.size;
    return !p->rows->view->missed;
}

/* Ends the page, because the next phase must read the rows that remain. */
static void clean(struct pager *p)
{
    struct buf lo = {0}, hi = {0};
    anchor_put_head(&lo, p->anchor.slot, p->rows->id, ROW_FORWARD);
    anchor_put_head(&hi, p->anchor.slot, p->rows->id, ROW_FORWARD + 1);
    buf_append_bytes(&lo, buf_bytes(&p->page->clean_from));
    buf_clear(&p->page->clean_from);
    (void)view_range(p->rows->view, buf_bytes(&lo), buf_bytes(&hi), false, clean_row, p);
    if (!p->stopped) p->anchor.phase = ANCHOR_BUILDING;
    p->stopped = true;
    buf_deinit(&lo), buf_deinit(&hi);
}

bool index_page_read(struct index_rows *r, struct index_page *page)
{
    struct view *v = r->view;
    struct pager p = {r, page, {.end = v->slot_lo}, .last_cursor = UINT64_MAX};
    v->now_ms = 0; /* An expired key is indexed until it is deleted. */
    while (!p.stopped && !is_full(&p) && anchor_next(r, &p.anchor)) {
        if (p.anchor.phase == ANCHOR_READY) continue;
        p.anchor.phase == ANCHOR_CLEANING ? clean(&p) : build(&p);
        struct advance done = {p.anchor.cursor, p.anchor.slot, p.anchor.phase};
        buf_append(&page->advanced, &done, sizeof done);
    }
    record_parts_deinit(&p.parts);
    buf_deinit(&p.row);
    return !v->missed;
}

/* ---- writing ---- */

bool index_page_write(struct index_rows *r, const struct index_page *p,
                      bool (*refreshed)(void *ctx, struct bytes key), void *ctx)
{
    struct anchor a;
    if (!anchors_begin(r, ANCHOR_NO_BLOCKS)) return false;
    for (struct reader in = reader_of(buf_bytes(&p->changes)); reader_remaining(&in);) {
        bool foreign = reader_u8(&in);
        struct rows_change c = {.key = reader_blob(&in)};
        c.old_anchor = reader_u16(&in), c.anchor = reader_u16(&in);
        c.old = reader_blob(&in), c.forward = reader_blob(&in), c.codes = reader_blob(&in);
        if ((foreign || !refreshed(ctx, c.key)) && !rows_write(r, &c)) return false;
    }
    for (size_t at = 0; at < p->advanced.size; at += sizeof(struct advance)) {
        const struct advance *done = (const void *)(p->advanced.data + at);
        if (!anchor_find(r, done->anchor, &a)) return false;
        a.phase = done->phase, a.cursor = done->cursor;
        anchor_store(r, &a);
    }
    return !r->view->missed;
}
