/* The pages that empty the queues, and those of a backfill or of a move between anchors (anchor.h).
 * Queued postings come before all other work, because a change is computed from rows that must be
 * complete. */
#include "base/assert.h"
#include "redis/command/scan.h"
#include "ext/search/anchor.h"
#include "shard/key_layout.h"

#define READ_NS_MAX    20000000 /* estimated, on a pool thread */
#define READ_BYTES_MAX (4u << 20)
#define ENTRY_WRITE_NS 500 /* for deleting an entry of a queue */

/* An element of index_page.advanced. */
struct advance {
    uint64_t cursor;
    uint64_t entries, entry_bytes; /* taken from the front of the queue */
    uint16_t anchor;
    uint8_t phase;
};

void index_page_deinit(struct index_page *p)
{
    buf_deinit(&p->clean_from);
    buf_deinit(&p->anchors);
    buf_deinit(&p->changes);
    buf_deinit(&p->advanced);
}

/* ---- reading ---- */

struct pager {
    struct index_rows *rows;
    struct index_page *page;
    struct anchor anchor;
    struct advance advance;
    struct record_parts parts;
    struct key_table planned; /* a queue may name a key twice */
    struct buf row;
    uint64_t keys, bytes, write_ns;
    uint64_t last_cursor;
    bool stopped;
};

static bool is_full(const struct pager *p)
{
    return p->rows->view->work > READ_NS_MAX || p->write_ns > p->page->write_ns_max ||
           p->bytes > READ_BYTES_MAX || (p->page->keys_max && p->keys >= p->page->keys_max);
}

/* A change is `certain` if no write of its key can overtake it. */
static void add_change(struct pager *p, const struct rows_change *c, bool certain)
{
    struct buf *out = &p->page->changes;
    if (!c->rows.size && !c->postings.size) return;
    buf_u8(out, certain);
    buf_blob(out, c->key);
    buf_u16(out, c->anchor);
    buf_blob(out, c->rows);
    buf_blob(out, c->postings);
    buf_append(out, &c->counts, sizeof c->counts);
    buf_varint(out, c->write_ns);
    p->write_ns += c->write_ns;
    p->page->growth_bytes += (int64_t)c->counts.bytes;
}

static bool add_document(struct pager *p, const struct object *o)
{
    struct rows_change c[2];
    if (!rows_plan(p->rows, &p->anchor, o, &p->parts, c)) return false;
    add_change(p, &c[0], false);
    add_change(p, &c[1], false);
    p->page->documents += c[0].rows.size || c[1].rows.size;
    p->keys++;
    p->bytes += o->live_bytes;
    return true;
}

/* Keys with the same cursor must be in the same page. Only one document of a page may have its
 * postings queued, so those of a rare second one are written at once. */
static bool build_key(void *ctx, uint64_t cursor, const struct object *o)
{
    struct pager *p = ctx;
    if (is_full(p) && cursor != p->last_cursor) {
        p->advance.cursor = cursor;
        p->stopped = true;
        return false;
    }
    p->last_cursor = cursor;
    return !schema_covers(p->rows->schema, o->key) || add_document(p, o);
}

static void build(struct pager *p)
{
    const struct anchor *a = &p->anchor;
    uint64_t rest = UINT64_MAX;
    (void)scan_slots_within(p->rows->view, a->cursor, a->end, build_key, p, READ_NS_MAX, &rest);
    if (rest < scan_slot_cursor(a->end)) {
        p->advance.cursor = rest;
        p->stopped = true;
    }
    if (!p->stopped) p->advance.cursor = scan_slot_cursor(a->end);
}

/* The next phase corrects the rows of keys that exist. A *foreign* row belongs to a slot of another
 * anchor, so no write of its key changes it. */
static bool clean_row(void *ctx, struct bytes row, struct bytes value)
{
    struct pager *p = ctx;
    struct bytes key = keys_suffix(row, ROW_HEAD), meta = {0};
    struct reader in = reader_of(value);
    struct rows_change c;
    uint16_t slot = reader_u16(&in);
    if (is_full(p)) {
        buf_append_bytes(&p->page->clean_from, key);
        p->stopped = true;
        return false;
    }
    p->keys++;
    bool foreign = slot >= p->anchor.end;
    keys_meta(&p->row, slot, 0, key);
    if ((foreign || view_get(p->rows->view, buf_bytes(&p->row), &meta) == VIEW_ABSENT) &&
        rows_plan_removal(p->rows, p->anchor.slot, key, value, &c))
        add_change(p, &c, foreign);
    p->bytes += meta.size;
    return !p->rows->view->missed;
}

/* Ends the page, because the next phase must read the rows that remain. */
static void clean(struct pager *p)
{
    SCOPED_BUF lo = {0};
    SCOPED_BUF hi = {0};
    anchor_put_head(&lo, p->anchor.slot, p->rows->id, ROW_FORWARD);
    anchor_put_head(&hi, p->anchor.slot, p->rows->id, ROW_FORWARD + 1);
    buf_append_bytes(&lo, buf_bytes(&p->page->clean_from));
    buf_clear(&p->page->clean_from);
    (void)view_range(p->rows->view, buf_bytes(&lo), buf_bytes(&hi), false, clean_row, p);
    if (!p->stopped) p->advance.phase = ANCHOR_BUILDING;
    p->stopped = true;
}

/* A key of another anchor needs no work, because that anchor is being built. */
static void refresh_entry(struct pager *p, const struct queue_entry *e)
{
    struct object o = {.slot = e->slot, .key = e->key};
    struct bytes meta;
    uint32_t known = p->planned.count;
    if (e->slot >= p->anchor.end || key_table_add(&p->planned, e->key) < known) return;
    keys_meta(&p->row, e->slot, 0, e->key);
    if (view_get(p->rows->view, buf_bytes(&p->row), &meta) == VIEW_FOUND &&
        !object_decode(buf_bytes(&p->row), meta, &o))
        o.type = OBJECT_NONE;
    (void)add_document(p, &o);
}

static bool take_entry(struct pager *p, struct queue_entry *e)
{
    struct anchor rest = p->anchor;
    rest.queue.first += p->advance.entries;
    if (!queue_peek(p->rows, &rest, e)) return false;
    p->advance.entries++;
    p->advance.entry_bytes += queue_entry_bytes(e);
    p->write_ns += ENTRY_WRITE_NS;
    return true;
}

static void take_postings(struct pager *p)
{
    struct queue_entry e;
    if (!queue_peek(p->rows, &p->anchor, &e) || !e.postings.size || !take_entry(p, &e)) return;
    add_change(p, &(struct rows_change){e.key, p->anchor.slot, .postings = e.postings}, true);
    p->stopped = true;
}

static void take_keys(struct pager *p)
{
    for (struct queue_entry e; !is_full(p) && take_entry(p, &e);) refresh_entry(p, &e);
}

static void backfill(struct pager *p)
{
    if (p->anchor.phase == ANCHOR_READY) return;
    p->anchor.phase == ANCHOR_CLEANING ? clean(p) : build(p);
}

/* The scan of a move misses deleted keys. If a deletion was deferred, its rows are still in the
 * previous anchor, and only a moving anchor looks there. */
static bool is_complete(const struct anchor *a, const struct advance *done)
{
    bool is_drained = done->entries == a->queue.end - a->queue.first;
    return done->cursor == scan_slot_cursor(a->end) && (a->phase != ANCHOR_MOVING || is_drained);
}

/* Gives each anchor a turn until the page is full. Returns true if there was work. */
static bool run_pass(struct pager *p, void (*step)(struct pager *p))
{
    const struct anchor *a = (const void *)p->page->anchors.data;
    for (size_t i = 0; i < p->page->anchors.size / sizeof *a && !p->stopped && !is_full(p); i++) {
        p->anchor = a[i];
        p->advance = (struct advance){a[i].cursor, .anchor = a[i].slot, .phase = a[i].phase};
        step(p);
        if (is_complete(&a[i], &p->advance)) p->advance.phase = ANCHOR_READY;
        if (p->advance.entries || (step == backfill && a[i].phase != ANCHOR_READY))
            buf_append(&p->page->advanced, &p->advance, sizeof p->advance);
    }
    return !index_page_is_empty(p->page);
}

bool index_page_read(struct index_rows *r, struct index_page *page)
{
    struct view *v = r->view;
    struct pager p = {r, page, .last_cursor = UINT64_MAX};
    v->now_ms = 0; /* An expired key is indexed until it is deleted. */
    key_table_clear(&p.planned, view_hash_seed(v));
    for (struct anchor a = {.end = v->slot_lo}; anchor_next(r, &a);) {
        buf_append(&page->anchors, &a, sizeof a);
        page->backfilling |= a.phase != ANCHOR_READY;
    }
    (void)(run_pass(&p, take_postings) || (page->prefers_backfill && run_pass(&p, backfill)) ||
           run_pass(&p, take_keys) || run_pass(&p, backfill));
    record_parts_deinit(&p.parts);
    key_table_deinit(&p.planned);
    buf_deinit(&p.row);
    return !v->missed;
}

/* ---- writing ---- */

static bool write_advances(struct index_rows *r, const struct index_page *p)
{
    const struct advance *done = (const void *)p->advanced.data;
    struct anchor a;
    for (size_t i = 0; i < p->advanced.size / sizeof *done; i++) {
        if (!anchor_find(r, done[i].anchor, &a)) return false;
        a.phase = done[i].phase;
        a.cursor = done[i].cursor;
        queue_pop(r, &a, done[i].entries, done[i].entry_bytes);
        anchor_store(r, &a);
    }
    return !r->view->missed;
}

bool index_page_write(struct index_rows *r, const struct index_page *p,
                      bool (*refreshed)(void *ctx, struct bytes key), void *ctx)
{
    struct bytes queued = {0}; /* the key whose postings have been queued */
    if (!anchors_begin(r, ANCHOR_NO_BLOCKS) || !write_advances(r, p)) return false;
    for (struct reader in = reader_of(buf_bytes(&p->changes)); reader_remaining(&in);) {
        bool certain = reader_u8(&in);
        struct rows_change c = {.key = reader_blob(&in)};
        c.anchor = reader_u16(&in);
        c.rows = reader_blob(&in);
        c.postings = reader_blob(&in);
        memcpy(&c.counts, reader_take(&in, sizeof c.counts).data, sizeof c.counts);
        c.write_ns = reader_varint(&in);
        if (!certain && refreshed(ctx, c.key)) continue;
        if (!c.rows.size) rows_write_list(r, c.anchor, c.key, c.postings);
        bool may_queue = !queued.data || bytes_equal(queued, c.key);
        if (!rows_write(r, &c, may_queue ? p->write_ns_max : UINT64_MAX)) return false;
        if (may_queue && c.write_ns > p->write_ns_max) queued = c.key;
    }
    return !r->view->missed;
}
