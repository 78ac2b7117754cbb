#include "redis/search/rows.h"
#include "base/assert.h"
#include "base/hash.h"
#include "redis/command/scan.h"
#include "redis/search/anchor.h"
#include "shard/key_layout.h"

#define ROW_WRITE_NS  1000
#define BYTE_WRITE_NS 4
#define POSTING_BYTES 16 /* in a log entry, besides its term and key */

bool rows_open(struct index_rows *r, struct view *v, const struct schema *s, uint32_t id)
{
    *r = (struct index_rows){v, s, id, .fingerprint = (uint32_t)schema_fingerprint(s)};
    for (struct anchor a = {.end = v->slot_lo}; anchor_next(r, &a);) {
        buf_append(&r->anchors, &a, sizeof a);
        r->counts.documents += a.documents;
        r->counts.words += a.words;
        r->counts.failures += a.failures;
        if (a.phase >= ANCHOR_BUILDING && !MUTANT(search_ignores_backfill))
            r->counts.slots_pending += a.end - (uint32_t)(a.cursor >> SCAN_HASH_BITS);
    }
    return !v->missed;
}

void rows_close(struct index_rows *r)
{
    buf_deinit(&r->anchors), buf_deinit(&r->row), buf_deinit(&r->old);
    buf_deinit(&r->forward), buf_deinit(&r->terms);
}

/* ---- the parts of a forward row ---- */

struct forward {
    bool exists;
    struct bytes record;
    struct bytes hashes; /* of the codes */
    struct bytes cause;  /* if the record is empty */
};

static struct forward forward_of(struct bytes row)
{
    if (!row.size) return (struct forward){0};
    struct reader in = reader_of(keys_suffix(row, 2));
    struct forward f = {true, reader_blob(&in)};
    *(f.record.size ? &f.hashes : &f.cause) = reader_take(&in, reader_remaining(&in));
    ASSERT(!in.bad);
    return f;
}

/* ---- reading ---- */

static const struct anchor *anchors_end(const struct index_rows *r)
{
    return (const struct anchor *)r->anchors.data + r->anchors.size / sizeof(struct anchor);
}

/* Reads the row `kind` `field` `key` of a document of the anchor `a`, and sets *found_in. */
static bool get_row(struct index_rows *r, const struct anchor *a, enum row_kind kind, uint8_t field,
                    struct bytes key, struct bytes *value, uint16_t *found_in)
{
    anchor_put_head(&r->row, *found_in = a->slot, r->id, kind);
    if (kind == ROW_CODE) buf_u8(&r->row, field);
    buf_append_bytes(&r->row, key);
    if (view_get(r->view, buf_bytes(&r->row), value) == VIEW_ABSENT && a->phase == ANCHOR_MOVING &&
        !MUTANT(lookup_ignores_move)) {
        be16_put(r->row.data, a->previous);
        if (view_get(r->view, buf_bytes(&r->row), value) == VIEW_FOUND) *found_in = a->previous;
    }
    return !r->view->missed;
}

static bool look_up(struct index_rows *r, enum row_kind kind, uint8_t field, struct bytes key,
                    struct bytes *value)
{
    uint16_t slot = view_slot(r->view, key), found_in;
    *value = (struct bytes){0};
    for (const struct anchor *a = (const void *)r->anchors.data; a < anchors_end(r); a++)
        if (slot >= a->slot && slot < a->end)
            return get_row(r, a, kind, field, key, value, &found_in);
    return !r->view->missed;
}

bool rows_get_record(struct index_rows *r, struct bytes key, struct bytes *record)
{
    bool read = look_up(r, ROW_FORWARD, 0, key, record);
    *record = forward_of(*record).record;
    return read;
}

bool rows_discount(struct index_rows *r, struct bytes key)
{
    struct bytes row;
    if (!look_up(r, ROW_FORWARD, 0, key, &row)) return false;
    struct forward f = forward_of(row);
    if (f.record.size) r->counts.documents--, r->counts.words -= record_length(f.record);
    r->counts.failures -= f.exists && !f.record.size;
    return true;
}

bool rows_get_code(struct index_rows *r, uint8_t field, struct bytes key, struct bytes *code)
{
    return look_up(r, ROW_CODE, field, key, code);
}

/* A scan of the same range in each anchor. */
struct walk {
    enum row_kind kind;
    uint8_t field;       /* of postings and codes */
    struct bytes lo, hi; /* of postings */
    uint64_t count_max;  /* in each anchor */
    rows_each *each;
    void *ctx;
    uint64_t count;
    bool stopped;
};

static bool has_field(enum row_kind kind)
{
    return kind == ROW_POSTING || kind == ROW_CODE;
}

static bool walk_row(void *ctx, struct bytes row, struct bytes value)
{
    struct walk *w = ctx;
    struct bytes key = keys_suffix(row, ROW_HEAD + (size_t)has_field(w->kind));
    if (w->kind == ROW_FORWARD && !(value = forward_of(value).record).size) return true;
    if (w->kind == ROW_POSTING) {
        ASSERT(value.size == 1 && value.data[0] <= key.size);
        key = keys_suffix(key, value.data[0]);
        value = (struct bytes){0};
    }
    w->stopped = !w->each(w->ctx, key, value);
    return !w->stopped && ++w->count < w->count_max;
}

/* Replaces `key` with the lowest key above all those that begin with it. */
static void skip_prefix(struct buf *key)
{
    while (key->data[key->size - 1] == UINT8_MAX) key->size--;
    key->data[key->size - 1]++;
}

static bool walk_anchors(struct index_rows *r, struct walk w)
{
    struct buf lo = {0}, hi = {0};
    anchor_put_head(&lo, 0, r->id, w.kind);
    if (has_field(w.kind)) buf_u8(&lo, w.field);
    buf_append_bytes(&hi, buf_bytes(&lo));
    buf_append_bytes(&lo, w.lo);
    w.kind == ROW_POSTING ? buf_append_bytes(&hi, w.hi) : skip_prefix(&hi);
    for (const struct anchor *a = (const void *)r->anchors.data; a < anchors_end(r); a++) {
        if (!(w.kind == ROW_FAILURE ? a->failures : a->documents)) continue;
        be16_put(lo.data, a->slot), be16_put(hi.data, a->slot);
        w.count = 0;
        (void)view_range(r->view, buf_bytes(&lo), buf_bytes(&hi), false, walk_row, &w);
        if (w.stopped || r->view->missed) break;
    }
    buf_deinit(&lo), buf_deinit(&hi);
    return !r->view->missed;
}

bool rows_first_records(struct index_rows *r, uint64_t count, rows_each *each, void *ctx)
{
    if (!count) return !r->view->missed;
    return walk_anchors(r, (struct walk){ROW_FORWARD, .count_max = count, each, ctx});
}

bool rows_each_record(struct index_rows *r, rows_each *each, void *ctx)
{
    return rows_first_records(r, UINT64_MAX, each, ctx);
}

bool rows_each_posting(struct index_rows *r, uint8_t field, struct bytes lo, struct bytes hi,
                       rows_each *each, void *ctx)
{
    if (bytes_compare(lo, hi) >= 0) return !r->view->missed;
    return walk_anchors(r, (struct walk){ROW_POSTING, field, lo, hi, UINT64_MAX, each, ctx});
}

bool rows_each_code(struct index_rows *r, uint8_t field, rows_each *each, void *ctx)
{
    return walk_anchors(r, (struct walk){ROW_CODE, field, .count_max = UINT64_MAX, each, ctx});
}

bool rows_each_failure(struct index_rows *r, rows_each *each, void *ctx)
{
    return walk_anchors(r, (struct walk){ROW_FAILURE, .count_max = UINT64_MAX, each, ctx});
}

bool rows_parse_code(struct bytes row, uint16_t *anchor, uint32_t *id, uint8_t *field,
                     struct bytes *key)
{
    if (row.size <= ROW_HEAD || row.data[2] != KEYS_INDEX || row.data[ROW_HEAD - 1] != ROW_CODE)
        return false;
    *anchor = be16_get(row.data);
    *id = (uint32_t)be16_get(row.data + 3) << 16 | be16_get(row.data + 5);
    *field = row.data[ROW_HEAD];
    *key = keys_suffix(row, ROW_HEAD + 1);
    return true;
}

/* ---- writing the difference between two forward rows ---- */

struct writer {
    struct index_rows *rows;
    uint16_t anchor;
    struct bytes key;
    struct reader old_terms; /* each is a blob of field:1 and the term */
};

/* Deletes the row if `value` is empty. `name` is the part between the row's kind and the key. */
static void write_row(const struct writer *w, enum row_kind kind, struct bytes name,
                      struct bytes value)
{
    struct index_rows *r = w->rows;
    anchor_put_head(&r->row, w->anchor, r->id, kind);
    buf_append_bytes(&r->row, name);
    buf_append_bytes(&r->row, w->key);
    if (!view_work(r->view, ROW_WRITE_NS)) return;
    value.size ? view_put(r->view, buf_bytes(&r->row), value)
               : view_del(r->view, buf_bytes(&r->row));
}

static void list_term(void *terms, uint8_t field, struct bytes term)
{
    buf_varint(terms, 1 + term.size);
    buf_u8(terms, field);
    buf_append_bytes(terms, term);
}

/* Deletes the old postings before `name`, or all if it is empty. Returns true if `name` is old. */
static bool delete_postings_before(struct writer *w, struct bytes name)
{
    for (struct reader next = w->old_terms; reader_remaining(&next);) {
        struct bytes old = reader_blob(&next);
        int order = name.size ? bytes_compare(old, name) : -1;
        if (order > 0) break;
        w->old_terms = next;
        if (order == 0) return true;
        if (!MUTANT(index_keeps_old_postings)) write_row(w, ROW_POSTING, old, (struct bytes){0});
    }
    return false;
}

static void write_posting(void *ctx, uint8_t field, struct bytes term)
{
    uint8_t name[1 + TERM_SIZE_MAX] = {field}, size = (uint8_t)term.size;
    ASSERT(term.size <= TERM_SIZE_MAX);
    memcpy(name + 1, term.data, term.size);
    if (!delete_postings_before(ctx, bytes_of(name, 1 + term.size)))
        write_row(ctx, ROW_POSTING, bytes_of(name, 1 + term.size), bytes_of(&size, 1));
}

static void write_postings(struct writer *w, struct bytes old, struct bytes record)
{
    struct buf *terms = &w->rows->terms;
    if (bytes_equal(old, record)) return;
    buf_clear(terms);
    if (old.size) record_each_term(old, list_term, terms);
    w->old_terms = reader_of(buf_bytes(terms));
    if (record.size) record_each_term(record, write_posting, w);
    (void)delete_postings_before(w, (struct bytes){0});
}

/* Returns the field and hash of a code in a forward row, or empty bytes if the row has none. */
static struct bytes hash_entry(struct bytes hashes, uint8_t field)
{
    for (size_t at = 0; at < hashes.size; at += 9)
        if (hashes.data[at] == field) return bytes_of(hashes.data + at, 9);
    return (struct bytes){0};
}

static void write_codes(const struct writer *w, struct bytes old, struct bytes hashes,
                        struct bytes codes)
{
    for (size_t at = 0; at < old.size; at += 9)
        if (!hash_entry(hashes, old.data[at]).size)
            write_row(w, ROW_CODE, bytes_of(old.data + at, 1), (struct bytes){0});
    for (struct reader in = reader_of(codes); reader_remaining(&in);) {
        uint8_t field = reader_u8(&in);
        struct bytes code = reader_blob(&in);
        if (!bytes_equal(hash_entry(old, field), hash_entry(hashes, field)))
            write_row(w, ROW_CODE, bytes_of(&field, 1), code);
    }
}

static void write_counts(const struct writer *w, struct forward old, struct forward now)
{
    struct anchor a;
    int documents = !!now.record.size - !!old.record.size;
    int failures = now.exists - old.exists - documents;
    int64_t words = (int64_t)(now.record.size ? record_length(now.record) : 0) -
                    (old.record.size ? record_length(old.record) : 0);
    if ((!documents && !failures && !words) || !anchor_find(w->rows, w->anchor, &a)) return;
    a.documents += (uint64_t)documents, a.failures += (uint64_t)failures;
    a.words += (uint64_t)words;
    anchor_store(w->rows, &a);
}

static void write_difference(struct index_rows *r, uint16_t anchor, const struct rows_change *c,
                             struct bytes old_row, struct bytes row)
{
    struct writer w = {r, anchor, c->key};
    struct forward old = forward_of(old_row), now = forward_of(row);
    if (bytes_equal(old_row, row)) return;
    write_row(&w, ROW_FORWARD, (struct bytes){0}, row);
    write_postings(&w, old.record, now.record);
    write_codes(&w, old.hashes, now.hashes, now.record.size ? c->codes : (struct bytes){0});
    if (!bytes_equal(old.cause, now.cause))
        write_row(&w, ROW_FAILURE, (struct bytes){0}, now.cause);
    write_counts(&w, old, now);
}

bool rows_write(struct index_rows *r, const struct rows_change *c)
{
    bool moves = c->old_anchor != c->anchor;
    if (moves) write_difference(r, c->old_anchor, c, c->old, (struct bytes){0});
    write_difference(r, c->anchor, c, moves ? (struct bytes){0} : c->old, c->forward);
    return !r->view->missed;
}

/* ---- computing changes ---- */

struct size_estimate {
    size_t key_size, rows, bytes;
};

static void count_posting(void *ctx, uint8_t field, struct bytes term)
{
    struct size_estimate *e = ctx;
    (void)field;
    e->rows++;
    e->bytes += POSTING_BYTES + term.size + e->key_size;
}

uint64_t rows_change_cost(const struct rows_change *c)
{
    struct size_estimate e = {c->key.size, 2, c->key.size + c->forward.size + c->codes.size};
    struct bytes old = forward_of(c->old).record, record = forward_of(c->forward).record;
    if (old.size) record_each_term(old, count_posting, &e);
    if (record.size) record_each_term(record, count_posting, &e);
    return e.rows * ROW_WRITE_NS + e.bytes * BYTE_WRITE_NS;
}

/* A record has fewer terms than bytes, so most documents need no count. */
static bool is_too_large(struct bytes key, const struct record_parts *parts)
{
    struct size_estimate e = {key.size, 0, parts->record.size + parts->codes.size};
    size_t bound = e.bytes + (1 + parts->record.size) * (POSTING_BYTES + 1 + key.size);
    if (bound > ROWS_DOCUMENT_BYTES_MAX)
        record_each_term(buf_bytes(&parts->record), count_posting, &e);
    return e.bytes > ROWS_DOCUMENT_BYTES_MAX;
}

static void put_forward(struct buf *out, uint16_t slot, struct bytes key,
                        const struct record_parts *parts)
{
    buf_u16(out, slot);
    if (!parts->record.size || is_too_large(key, parts)) {
        buf_u8(out, 0);
        if (!parts->record.size) return buf_append_bytes(out, buf_bytes(&parts->error));
        return buf_printf(out, "its index rows exceed %u MiB", ROWS_DOCUMENT_BYTES_MAX >> 20);
    }
    buf_blob(out, buf_bytes(&parts->record));
    for (struct reader in = reader_of(buf_bytes(&parts->codes)); reader_remaining(&in);) {
        buf_u8(out, reader_u8(&in));
        buf_u64(out, hash64(reader_blob(&in), 0));
    }
}

static bool plan(struct index_rows *r, const struct anchor *a, uint16_t slot, struct bytes key,
                 const struct record_parts *parts, struct rows_change *out)
{
    *out = (struct rows_change){key, .anchor = a->slot};
    if (!get_row(r, a, ROW_FORWARD, 0, key, &out->old, &out->old_anchor)) return false;
    buf_clear(&r->old), buf_clear(&r->forward);
    buf_append_bytes(&r->old, out->old);
    if (parts) put_forward(&r->forward, slot, key, parts), out->codes = buf_bytes(&parts->codes);
    out->old = buf_bytes(&r->old), out->forward = buf_bytes(&r->forward);
    return true;
}

bool rows_plan(struct index_rows *r, const struct anchor *a, const struct object *o,
               struct record_parts *scratch, struct rows_change *out)
{
    enum record_result result = record_build(r->view, r->schema, o, 0, scratch);
    if (result == RECORD_INVALID) buf_clear(&scratch->record);
    return result != RECORD_MISSED &&
           plan(r, a, o->slot, o->key, result == RECORD_NONE ? NULL : scratch, out);
}

/* All states are stored together, so that they have one fingerprint and leave no gap. */
static bool write_planned(struct index_rows *r, const struct anchor *a, const struct rows_change *c)
{
    return (a->stored || anchors_begin(r, ANCHOR_NO_BLOCKS)) && rows_write(r, c);
}

bool rows_update(struct index_rows *r, struct bytes key, const struct record_parts *parts)
{
    uint16_t slot = view_slot(r->view, key);
    struct rows_change c;
    struct anchor a;
    return anchor_find(r, slot, &a) && plan(r, &a, slot, key, parts, &c) &&
           write_planned(r, &a, &c);
}

bool rows_refresh(struct index_rows *r, const struct object *o, struct record_parts *scratch,
                  bool *exists)
{
    struct rows_change c;
    struct anchor a;
    if (!anchor_find(r, o->slot, &a) || !rows_plan(r, &a, o, scratch, &c)) return false;
    *exists = c.forward.size;
    return write_planned(r, &a, &c);
}
