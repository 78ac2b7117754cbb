/* Reads the rows of an index. rows_write.c changes them. */
#include "ext/search/rows.h"
#include "base/assert.h"
#include "redis/command/scan.h"
#include "ext/search/anchor.h"
#include "shard/key_layout.h"
#include "shard/lookahead.h"

#define SEEK_NS 4000
#define STEP_NS 300 /* to the next row of the storage engine, beyond what the view charges */

void index_counts_add(struct index_counts *sum, const struct index_counts *c)
{
    sum->documents += c->documents;
    sum->words += c->words;
    sum->expiring += c->expiring;
    sum->failures += c->failures;
    sum->too_large += c->too_large;
    sum->bytes += c->bytes;
    sum->checksum += c->checksum;
    sum->arrays |= c->arrays;
}

void index_counts_add_record(struct index_counts *sum, enum record_result result,
                             struct bytes record)
{
    sum->failures += result == RECORD_INVALID || result == RECORD_TOO_LARGE;
    sum->documents += result == RECORD_BUILT;
    sum->words += result == RECORD_BUILT ? record_length(record) : 0;
}

bool rows_open(struct index_rows *r, struct view *v, const struct schema *s, uint32_t id)
{
    *r = (struct index_rows){v, s, id, .fingerprint = (uint32_t)schema_fingerprint(s)};
    for (struct anchor a = {.end = v->slot_lo}; anchor_next(r, &a);) {
        buf_append(&r->anchors, &a, sizeof a);
        index_counts_add(&r->counts, &a.counts);
        r->counts.deferred += a.queue.end - a.queue.first;
        if (a.phase >= ANCHOR_BUILDING)
            r->counts.slots_pending += a.end - (uint32_t)(a.cursor >> SCAN_HASH_BITS);
    }
    return !v->missed;
}

void rows_close(struct index_rows *r)
{
    buf_deinit(&r->anchors);
    buf_deinit(&r->row);
    buf_deinit(&r->end);
    buf_deinit(&r->record);
    buf_deinit(&r->forward);
    for (int i = 0; i < 4; i++) buf_deinit(&r->writes[i / 2][i % 2]);
}

const struct anchor *rows_next_anchor(const struct index_rows *r, const struct anchor *a)
{
    const struct anchor *first = (const void *)r->anchors.data;
    size_t next = a ? (size_t)(a - first) + 1 : 0;
    return next < r->anchors.size / sizeof *a ? first + next : NULL;
}

/* ---- single rows ---- */

struct forward forward_of(struct bytes row)
{
    if (!row.size) return (struct forward){0};
    struct reader in = reader_of(keys_suffix(row, 2));
    struct forward f = {row, reader_blob(&in)};
    f.too_large = !f.record.size && reader_u8(&in);
    *(f.record.size ? &f.hashes : &f.cause) = reader_take(&in, reader_remaining(&in));
    ASSERT(!in.bad);
    return f;
}

void forward_count(const struct forward *f, int sign, struct index_counts *counts)
{
    struct index_counts own = {.failures = (uint64_t)(f->row.size ? sign : 0),
                               .too_large = (uint64_t)(sign * f->too_large)};
    if (f->record.size)
        own = (struct index_counts){(uint64_t)sign, (uint64_t)sign * record_length(f->record),
                                    (uint64_t)(record_expire_ms(f->record) >= 0 ? sign : 0)};
    index_counts_add(counts, &own);
}

bool anchor_get_row(struct index_rows *r, uint16_t anchor, enum row_kind kind, struct bytes name,
                    struct bytes key, struct bytes *value)
{
    anchor_put_head(&r->row, anchor, r->id, kind);
    buf_append_bytes(&r->row, name);
    buf_append_bytes(&r->row, key);
    return view_get(r->view, buf_bytes(&r->row), value) == VIEW_FOUND;
}

static bool look_up(struct index_rows *r, enum row_kind kind, struct bytes name, struct bytes key,
                    struct bytes *value)
{
    uint16_t slot = view_slot(r->view, key);
    const struct anchor *a = NULL;
    *value = (struct bytes){0};
    while ((a = rows_next_anchor(r, a)) && (slot < a->slot || slot >= a->end)) {
    }
    if (a && !anchor_get_row(r, a->slot, kind, name, key, value) && a->phase == ANCHOR_MOVING)
        (void)anchor_get_row(r, a->previous, kind, name, key, value);
    return !r->view->missed;
}

bool rows_get_record(struct index_rows *r, struct bytes key, struct bytes *record)
{
    bool read = look_up(r, ROW_FORWARD, BYTES(""), key, record);
    *record = forward_of(*record).record;
    return read;
}

bool rows_attach_terms(struct index_rows *r, struct bytes key, const bool *wanted,
                       struct bytes *record)
{
    struct record_section s;
    bool lacks = false;
    for (struct reader in = record_sections(*record); !lacks && record_next_section(&in, &s);)
        lacks = s.detached && (!wanted || wanted[s.field]);
    if (!lacks) return true;
    buf_clear(&r->record);
    record_put_head(&r->record, record_length(*record), record_expire_ms(*record));
    for (struct reader in = record_sections(*record); record_next_section(&in, &s);) {
        if (s.detached && (!wanted || wanted[s.field]))
            s.detached = !look_up(r, ROW_TERMS, bytes_of(&s.field, 1), key, &s.terms);
        record_put_section(&r->record, &s);
    }
    *record = buf_bytes(&r->record);
    return !r->view->missed;
}

bool rows_discount(struct index_rows *r, const struct doc_set *keys)
{
    struct lookahead l = {0};
    struct bytes row;
    for (size_t i = 0; i < keys->count && lookahead_continue(r->view, &l); i++) {
        if (!look_up(r, ROW_FORWARD, BYTES(""), keys->item[i].key, &row)) continue;
        struct forward f = forward_of(row);
        forward_count(&f, -1, &r->counts);
        view_release_rows(r->view);
    }
    lookahead_end(r->view, &l);
    return !r->view->missed;
}

void rows_put_vector_name(struct buf *out, uint16_t number, struct bytes key)
{
    buf_u16(out, number);
    buf_append_bytes(out, key);
}

bool rows_get_code(struct index_rows *r, uint8_t field, struct bytes name, struct bytes *code)
{
    uint8_t head[] = {field, name.data[0], name.data[1]};
    return look_up(r, ROW_CODE, bytes_of(head, sizeof head),
                   keys_suffix(name, ROWS_VECTOR_NAME_HEAD), code);
}

bool rows_parse_code(struct bytes row, uint16_t *anchor, uint32_t *id, uint8_t *field,
                     struct bytes *name)
{
    if (!anchor_parse_head(row, ROW_CODE, anchor, id) || row.size == ROW_HEAD) return false;
    *field = row.data[ROW_HEAD];
    *name = keys_suffix(row, ROW_HEAD + 1);
    return true;
}

/* ---- ranges of rows ---- */

struct walk {
    enum row_kind kind;
    uint8_t field; /* of codes */
    rows_each *each;
    void *ctx;
    bool stopped;
};

static bool walk_row(void *ctx, struct bytes row, struct bytes value)
{
    struct walk *w = ctx;
    struct bytes key = keys_suffix(row, ROW_HEAD + (w->kind == ROW_CODE));
    if (w->kind == ROW_FORWARD && !(value = forward_of(value).record).size) return true;
    w->stopped = !w->each(w->ctx, key, value);
    return !w->stopped;
}

static uint64_t rows_expected(const struct anchor *a, enum row_kind kind)
{
    return kind == ROW_FAILURE     ? a->counts.failures
           : kind == ROW_TOO_LARGE ? a->counts.too_large
                                   : a->counts.documents;
}

static void walk_anchor(struct index_rows *r, const struct anchor *a, struct walk *w)
{
    SCOPED_BUF lo = {0};
    SCOPED_BUF hi = {0};
    if (!rows_expected(a, w->kind) || !view_work(r->view, SEEK_NS)) return;
    anchor_put_head(&lo, a->slot, r->id, w->kind);
    anchor_put_head(&hi, a->slot, r->id, w->kind + (w->kind != ROW_CODE));
    if (w->kind == ROW_CODE) {
        buf_u8(&lo, w->field);
        buf_u8(&hi, (uint8_t)(w->field + 1));
    }
    (void)view_range(r->view, buf_bytes(&lo), buf_bytes(&hi), false, walk_row, w);
}

static bool walk_anchors(struct index_rows *r, struct walk w)
{
    for (const struct anchor *a = NULL; !w.stopped && (a = rows_next_anchor(r, a));)
        walk_anchor(r, a, &w);
    return !r->view->missed;
}

bool rows_each_record(struct index_rows *r, const struct anchor *a, rows_each *each, void *ctx)
{
    struct walk w = {ROW_FORWARD, 0, each, ctx};
    if (!a) return walk_anchors(r, w);
    walk_anchor(r, a, &w);
    return !r->view->missed;
}

bool rows_each_code(struct index_rows *r, uint8_t field, rows_each *each, void *ctx)
{
    return walk_anchors(r, (struct walk){ROW_CODE, field, each, ctx});
}

bool rows_each_failure(struct index_rows *r, rows_each *each, void *ctx)
{
    return walk_anchors(r, (struct walk){ROW_FAILURE, 0, each, ctx});
}

struct unindexed {
    struct view *view;
    struct doc_set *stale, *own;
};

/* After a split, a queue may still have postings to delete for a key of the other group. */
static bool add_unindexed(void *ctx, struct bytes key, struct bytes value)
{
    struct unindexed *u = ctx;
    uint16_t slot = view_slot(u->view, key);
    (void)value;
    return doc_set_add(u->view, u->stale, key, 0) &&
           (slot < u->view->slot_lo || slot >= u->view->slot_hi ||
            doc_set_add(u->view, u->own, key, 0));
}

/* The entries are usually in the memtable, where a lookup ends. A scan would also seek on disk. */
static void add_queued(struct index_rows *r, struct unindexed *u)
{
    struct lookahead l = {0};
    struct queue_entry e;
    for (const struct anchor *a = NULL; (a = rows_next_anchor(r, a));)
        for (struct anchor rest = *a;
             rest.queue.first < a->queue.end && lookahead_continue(r->view, &l); rest.queue.first++)
            if (queue_peek(r, &rest, &e)) (void)add_unindexed(u, e.key, BYTES(""));
    lookahead_end(r->view, &l);
}

bool rows_list_unindexed(struct index_rows *r, const struct doc_set *left_out,
                         struct doc_set *stale, struct doc_set *unindexed)
{
    struct unindexed u = {r->view, stale, unindexed};
    add_queued(r, &u);
    (void)walk_anchors(r, (struct walk){ROW_TOO_LARGE, 0, add_unindexed, &u});
    for (size_t i = 0; i < left_out->count; i++)
        (void)doc_set_add(r->view, stale, left_out->item[i].key, 0);
    if (!doc_set_seal(r->view, stale) || !doc_set_seal(r->view, unindexed)) return false;
    doc_set_remove(unindexed, left_out);
    return true;
}

struct posting_walk {
    struct view *view;
    rows_each_posting_fn *each;
    void *ctx;
    struct buf entry; /* for the cache: each row's name and value as blobs */
    size_t entry_bytes_max;
};

/* `name` is the term and the key. */
static bool pass_posting(const struct posting_walk *w, struct bytes name, struct bytes value)
{
    ASSERT(value.size && value.data[0] <= name.size);
    struct posting p = {bytes_of(name.data, value.data[0]), keys_suffix(name, value.data[0]), 1};
    if (value.size > 1) {
        struct reader in = reader_of(keys_suffix(value, 1));
        p.frequency = (uint32_t)reader_varint(&in);
        p.positions = (uint32_t)reader_varint(&in);
        p.length = (uint32_t)reader_varint(&in);
    }
    return w->each(w->ctx, &p);
}

static bool walk_posting(void *ctx, struct bytes row, struct bytes value)
{
    struct posting_walk *w = ctx;
    struct bytes name = keys_suffix(row, ROW_HEAD + 1);
    if (w->entry.size < w->entry_bytes_max) {
        buf_blob(&w->entry, name);
        buf_blob(&w->entry, value);
    }
    return view_work(w->view, STEP_NS) && pass_posting(w, name, value);
}

static void walk_cached(const struct posting_walk *w)
{
    struct reader in = reader_of(buf_bytes(&w->entry));
    for (bool more = view_work(w->view, w->entry.size); more && reader_remaining(&in);) {
        struct bytes name = reader_blob(&in);
        more = pass_posting(w, name, reader_blob(&in));
    }
}

/* While postings are queued, the checksum is ahead of the rows. */
static void walk_postings(struct posting_walk *w, const struct anchor *a, struct bytes lo,
                          struct bytes hi, bool reverse)
{
    bool is_settled = !a->queue.bytes;
    struct posting_cache *cache = is_settled && !reverse ? w->view->index_cache : NULL;
    SCOPED_BUF name = {0};
    if (cache) {
        buf_u64(&name, a->counts.checksum);
        buf_blob(&name, lo);
        buf_blob(&name, hi);
        if (cache->get(cache, buf_bytes(&name), &w->entry)) return walk_cached(w);
        w->entry_bytes_max = cache->entry_bytes_max;
    }
    if (view_work(w->view, SEEK_NS) &&
        view_range(w->view, lo, hi, reverse, walk_posting, w) == VIEW_ABSENT && !w->view->missed &&
        w->entry.size < w->entry_bytes_max)
        cache->put(cache, buf_bytes(&name), buf_bytes(&w->entry));
}

bool rows_each_posting(struct index_rows *r, const struct anchor *a, uint8_t field, struct bytes lo,
                       struct bytes hi, bool reverse, rows_each_posting_fn *each, void *ctx)
{
    SCOPED_BUF from = {0};
    struct posting_walk w = {r->view, each, ctx};
    if (bytes_compare(lo, hi) >= 0 || !view_work(r->view, STEP_NS)) return !r->view->missed;
    anchor_put_head(&from, a->slot, r->id, ROW_POSTING);
    buf_u8(&from, field);
    buf_clear(&r->end);
    buf_append_bytes(&r->end, buf_bytes(&from));
    buf_append_bytes(&from, lo);
    buf_append_bytes(&r->end, hi);
    walk_postings(&w, a, buf_bytes(&from), buf_bytes(&r->end), reverse);
    buf_deinit(&w.entry);
    return !r->view->missed;
}
