/* Computes and writes the changes of a document's rows (rows.h, anchor.h). */
#include "base/assert.h"
#include "base/hash.h"
#include "ext/search/anchor.h"
#include "ext/search/vector_code.h"
#include "shard/key_layout.h"

#define ROW_WRITE_NS     1000
#define BYTE_WRITE_NS    4
#define TERM_COMPARE_NS  30
#define ATTACHED_MAX     2048 /* bytes of a section's terms in the forward row */
#define CODE_NAME_BYTES  3    /* field:1, number:2 */
#define CODE_ENTRY_BYTES (CODE_NAME_BYTES + 8)
#define POSTING_BYTES    16 /* the largest value of a posting */

/* ---- lists of writes ---- */

struct row_write {
    enum row_kind kind;
    struct bytes name, value; /* an empty value deletes the row */
};

static bool next_write(struct reader *in, struct row_write *out)
{
    if (!reader_remaining(in)) return false;
    out->kind = reader_u8(in);
    out->name = reader_blob(in);
    out->value = reader_blob(in);
    ASSERT(!in->bad);
    return true;
}

static uint64_t write_ns(struct bytes key, const struct row_write *w)
{
    return ROW_WRITE_NS + BYTE_WRITE_NS * (key.size + w->name.size + w->value.size);
}

void rows_write_list(struct index_rows *r, uint16_t anchor, struct bytes key, struct bytes list)
{
    struct row_write w;
    for (struct reader in = reader_of(list); next_write(&in, &w);) {
        anchor_put_head(&r->row, anchor, r->id, w.kind);
        buf_append_bytes(&r->row, w.name);
        buf_append_bytes(&r->row, key);
        w.value.size ? view_put(r->view, buf_bytes(&r->row), w.value)
                     : view_del(r->view, buf_bytes(&r->row));
    }
}

/* ---- the difference between two forward rows ---- */

struct planner {
    struct index_rows *rows;
    struct rows_change *change;
    struct buf *list; /* two lists, as in struct rows_change */
};

/* Replaces a row whose value has `old_size` bytes, or that is absent if that is 0. */
static void plan_write(const struct planner *p, struct row_write w, size_t old_size)
{
    struct rows_change *c = p->change;
    bool is_posting = w.kind == ROW_POSTING || w.kind == ROW_CODE;
    size_t key_size = ROW_HEAD + w.name.size + c->key.size;
    if (!view_work(p->rows->view, write_ns(c->key, &w))) return;
    c->write_ns += write_ns(c->key, &w);
    c->counts.bytes += (w.value.size ? key_size + w.value.size : 0);
    c->counts.bytes -= (old_size ? key_size + old_size : 0);
    buf_u8(&p->list[is_posting], (uint8_t)w.kind);
    buf_blob(&p->list[is_posting], w.name);
    buf_blob(&p->list[is_posting], w.value);
}

static void plan_row(const struct planner *p, enum row_kind kind, struct bytes name,
                     struct bytes old, struct bytes value)
{
    if (!bytes_equal(old, value)) plan_write(p, (struct row_write){kind, name, value}, old.size);
}

static void plan_posting(const struct planner *p, uint8_t field, struct bytes term,
                         struct bytes old, struct bytes value)
{
    uint8_t name[1 + TERM_SIZE_MAX];
    ASSERT(term.size <= TERM_SIZE_MAX);
    name[0] = field;
    memcpy(name + 1, term.data, term.size);
    if (bytes_equal(old, value)) return;
    plan_row(p, ROW_POSTING, bytes_of(name, 1 + term.size), old, value);
    uint64_t seed = hash64(bytes_of(name, 1 + term.size), hash64(p->change->key, 0));
    p->change->counts.checksum += value.size ? hash64(value, seed) : 0;
    p->change->counts.checksum -= old.size ? hash64(old, seed) : 0;
}

/* The postings of one section, in order. */
struct section_postings {
    struct reader terms;
    uint32_t length;          /* as in struct posting */
    struct bytes term, value; /* `value` is empty at the end */
    uint8_t storage[POSTING_BYTES];
};

static void next_posting(struct section_postings *s)
{
    struct record_term t;
    uint8_t *end = s->storage;
    if (record_next_term(&s->terms, &t)) {
        s->term = t.term;
        *end++ = (uint8_t)t.term.size;
        if (s->length) end = varint_write(end, t.frequency);
        if (s->length) end = varint_write(varint_write(end, record_position_count(&t)), s->length);
    }
    s->value = bytes_of(s->storage, (size_t)(end - s->storage));
}

static void first_posting(struct section_postings *s, const struct record_section *section)
{
    unsigned dropped_bits = section->words < 64 ? 0 : 28 - (unsigned)__builtin_clz(section->words);
    s->terms = reader_of(section->terms);
    s->length = section->words >> dropped_bits << dropped_bits;
    next_posting(s);
}

static void plan_postings(const struct planner *p, uint8_t field, const struct record_section *was,
                          const struct record_section *is)
{
    struct section_postings old, now;
    first_posting(&old, was);
    first_posting(&now, is);
    while ((old.value.size || now.value.size) && view_work(p->rows->view, TERM_COMPARE_NS)) {
        int order = !old.value.size ? 1 : !now.value.size ? -1 : bytes_compare(old.term, now.term);
        plan_posting(p, field, order < 0 ? old.term : now.term, order <= 0 ? old.value : BYTES(""),
                     order >= 0 ? now.value : BYTES(""));
        if (order <= 0) next_posting(&old);
        if (order >= 0) next_posting(&now);
    }
}

static bool is_long(const struct record_section *s)
{
    return s->terms.size > ATTACHED_MAX;
}

static bool has_several_numbers(const struct schema *schema, const struct record_section *s)
{
    struct reader terms = reader_of(s->terms);
    return record_next_term(&terms, &(struct record_term){0}) && reader_remaining(&terms) &&
           schema->field[s->field].type == FIELD_NUMERIC;
}

/* A new section that is detached has not changed, because record_rebuild has copied it. */
static void plan_section(const struct planner *p, uint8_t field, struct record_section old,
                         const struct record_section *now)
{
    struct bytes name = bytes_of(&field, 1), none = BYTES("");
    if (now->detached) return;
    if (old.detached)
        (void)anchor_get_row(p->rows, p->change->anchor, ROW_TERMS, name, p->change->key,
                             &old.terms);
    if (old.words == now->words && bytes_equal(old.terms, now->terms)) return;
    plan_row(p, ROW_TERMS, name, old.detached ? old.terms : none, is_long(now) ? now->terms : none);
    plan_postings(p, field, &old, now);
    if (has_several_numbers(p->rows->schema, now))
        p->change->counts.arrays |= rows_array_bit(field);
}

static void plan_sections(const struct planner *p, struct bytes old_record, struct bytes record)
{
    static const struct record_section none = {0};
    struct reader olds = record_sections(old_record), news = record_sections(record);
    struct record_section old, now;
    bool has_old = record_next_section(&olds, &old), has_new = record_next_section(&news, &now);
    while ((has_old || has_new) && !p->rows->view->missed) {
        int order = !has_old ? 1 : !has_new ? -1 : old.field - now.field;
        plan_section(p, order < 0 ? old.field : now.field, order <= 0 ? old : none,
                     order >= 0 ? &now : &none);
        if (order <= 0) has_old = record_next_section(&olds, &old);
        if (order >= 0) has_new = record_next_section(&news, &now);
    }
}

static void plan_expiry(const struct planner *p, struct bytes old_record, struct bytes record)
{
    int64_t ms[] = {old_record.size ? record_expire_ms(old_record) : -1,
                    record.size ? record_expire_ms(record) : -1};
    struct bytes none = BYTES(""), value = BYTES("\10");
    uint8_t term[8];
    for (int i = 0; i < 2 && ms[0] != ms[1]; i++) {
        be64_put(term, (uint64_t)ms[i]);
        if (ms[i] >= 0)
            plan_posting(p, RECORD_EXPIRY_FIELD, bytes_of(term, sizeof term), i ? none : value,
                         i ? value : none);
    }
}

static uint32_t code_rank(struct reader entries)
{
    if (!reader_remaining(&entries)) return UINT32_MAX;
    uint32_t field = reader_u8(&entries);
    return field << 16 | reader_u16(&entries);
}

/* `codes` is as in struct record_parts, and has the order of the new `hashes`. */
static void plan_codes(const struct planner *p, struct bytes old_hashes, struct bytes hashes,
                       struct bytes codes)
{
    struct reader old = reader_of(old_hashes), now = reader_of(hashes), values = reader_of(codes);
    while (reader_remaining(&old) || reader_remaining(&now)) {
        uint32_t old_rank = code_rank(old), rank = code_rank(now);
        struct bytes was = reader_take(&old, old_rank <= rank ? CODE_ENTRY_BYTES : 0),
                     is = reader_take(&now, rank <= old_rank ? CODE_ENTRY_BYTES : 0);
        struct row_write w = {ROW_CODE, bytes_of(is.size ? is.data : was.data, CODE_NAME_BYTES)};
        if (is.size) {
            (void)reader_take(&values, CODE_NAME_BYTES);
            w.value = reader_blob(&values);
        }
        size_t size = vector_code_size(&p->rows->schema->field[w.name.data[0]].vector);
        if (!bytes_equal(was, is)) plan_write(p, w, was.size ? size : 0);
    }
}

/* `parts` has the whole record and the codes of `now`. It is NULL if `now` has no record. */
static void plan_change(struct index_rows *r, struct rows_change *c, struct buf *list,
                        const struct forward *old, const struct forward *now,
                        const struct record_parts *parts)
{
    struct planner p = {r, c, list};
    struct bytes none = BYTES(""), mark = BYTES("\1");
    buf_clear(&list[0]);
    buf_clear(&list[1]);
    if (bytes_equal(old->row, now->row)) return;
    plan_row(&p, ROW_FORWARD, none, old->row, now->row);
    plan_row(&p, ROW_FAILURE, none, old->cause, now->cause);
    plan_row(&p, ROW_TOO_LARGE, none, old->too_large ? mark : none, now->too_large ? mark : none);
    plan_sections(&p, old->record, parts ? buf_bytes(&parts->record) : none);
    plan_expiry(&p, old->record, now->record);
    plan_codes(&p, old->hashes, now->hashes, parts ? buf_bytes(&parts->codes) : none);
    forward_count(old, -1, &c->counts);
    forward_count(now, 1, &c->counts);
    c->rows = buf_bytes(&list[0]);
    c->postings = buf_bytes(&list[1]);
}

/* ---- computing changes ---- */

/* Builds a forward row in r->forward. */
static struct forward build_forward(struct index_rows *r, uint16_t slot, enum record_result result,
                                    const struct record_parts *parts)
{
    struct bytes record = buf_bytes(&parts->record);
    struct record_section s;
    buf_clear(&r->forward);
    if (result == RECORD_NONE) return (struct forward){0};
    buf_u16(&r->forward, slot);
    if (result != RECORD_BUILT) {
        buf_u8(&r->forward, 0);
        buf_u8(&r->forward, result == RECORD_TOO_LARGE);
        buf_append_bytes(&r->forward, buf_bytes(&parts->error));
        return forward_of(buf_bytes(&r->forward));
    }
    buf_clear(&r->record);
    record_put_head(&r->record, record_length(record), record_expire_ms(record));
    for (struct reader in = record_sections(record); record_next_section(&in, &s);) {
        s.detached |= is_long(&s);
        if (s.detached) s.terms = (struct bytes){0};
        record_put_section(&r->record, &s);
    }
    buf_blob(&r->forward, buf_bytes(&r->record));
    for (struct reader in = reader_of(buf_bytes(&parts->codes)); reader_remaining(&in);) {
        buf_append_bytes(&r->forward, reader_take(&in, CODE_NAME_BYTES));
        buf_u64(&r->forward, hash64(reader_blob(&in), 0));
    }
    return forward_of(buf_bytes(&r->forward));
}

/* Reads a document's forward row, and sets *found_in to the anchor that has it or would get it. */
static struct forward find_forward(struct index_rows *r, const struct anchor *a, struct bytes key,
                                   uint16_t *found_in)
{
    struct bytes row;
    *found_in = a->slot;
    if (!anchor_get_row(r, a->slot, ROW_FORWARD, BYTES(""), key, &row) &&
        a->phase == ANCHOR_MOVING &&
        anchor_get_row(r, a->previous, ROW_FORWARD, BYTES(""), key, &row))
        *found_in = a->previous;
    return forward_of(row);
}

bool rows_plan(struct index_rows *r, const struct anchor *a, const struct object *o,
               struct record_parts *scratch, struct rows_change out[2])
{
    static const struct forward none = {0};
    out[0] = out[1] = (struct rows_change){o->key, a->slot};
    struct forward old = find_forward(r, a, o->key, &out[0].anchor);
    bool moves = out[0].anchor != a->slot;
    enum record_result result = record_rebuild(
        r->view, r->schema, o, moves ? none.record : old.record, r->fingerprint, scratch);
    if (result == RECORD_MISSED) return false;
    struct forward now = build_forward(r, o->slot, result, scratch);
    if (moves) plan_change(r, &out[0], r->writes[0], &old, &none, NULL);
    plan_change(r, &out[1], r->writes[1], moves ? &none : &old, &now,
                result == RECORD_BUILT ? scratch : NULL);
    return !r->view->missed;
}

bool rows_plan_removal(struct index_rows *r, uint16_t anchor, struct bytes key, struct bytes row,
                       struct rows_change *out)
{
    struct forward old = forward_of(row);
    *out = (struct rows_change){key, anchor};
    plan_change(r, out, r->writes[0], &old, &(struct forward){0}, NULL);
    return !r->view->missed;
}

/* ---- writing ---- */

/* Puts the postings at the front of the queue, in parts that each take about `part_ns` to write. */
static void queue_postings(struct index_rows *r, struct anchor *a, const struct rows_change *c,
                           uint64_t part_ns)
{
    struct row_write w;
    for (struct reader in = reader_of(c->postings); reader_remaining(&in);) {
        const uint8_t *start = in.at;
        for (uint64_t ns = 0; ns < part_ns && next_write(&in, &w);) ns += write_ns(c->key, &w);
        struct bytes part = bytes_of(start, (size_t)(in.at - start));
        queue_push(r, a, &(struct queue_entry){c->key, a->slot, part.size, part});
    }
}

bool rows_write(struct index_rows *r, const struct rows_change *c, uint64_t write_ns_max)
{
    struct anchor a;
    if (!c->rows.size || !anchor_find(r, c->anchor, &a)) return !r->view->missed;
    rows_write_list(r, c->anchor, c->key, c->rows);
    if (c->write_ns > write_ns_max)
        queue_postings(r, &a, c, write_ns_max);
    else
        rows_write_list(r, c->anchor, c->key, c->postings);
    struct anchor before = a;
    if (!a.counts.documents && r->schema->on_json) a.counts.arrays = ROWS_ARRAYS_KNOWN;
    index_counts_add(&a.counts, &c->counts);
    if (c->write_ns > write_ns_max || memcmp(&before.counts, &a.counts, sizeof a.counts) != 0)
        anchor_store(r, &a);
    return !r->view->missed;
}

/* All states are stored together, so that they have one fingerprint and leave no gap. */
static bool store_anchors(struct index_rows *r, const struct anchor *a)
{
    return a->stored || anchors_begin(r, ANCHOR_NO_BLOCKS);
}

enum rows_outcome rows_refresh(struct index_rows *r, const struct object *o,
                               struct record_parts *scratch)
{
    struct rows_change c[2];
    struct queue_entry first;
    struct anchor a;
    if (!anchor_find(r, o->slot, &a)) return ROWS_MISSED;
    if (queue_peek(r, &a, &first) && first.postings.size && bytes_equal(first.key, o->key))
        return ROWS_BUSY;
    if (!rows_plan(r, &a, o, scratch, c) || !store_anchors(r, &a) ||
        !rows_write(r, &c[0], UINT64_MAX) || !rows_write(r, &c[1], UINT64_MAX))
        return ROWS_MISSED;
    return c[0].counts.too_large + c[1].counts.too_large == 1 ? ROWS_TOO_LARGE : ROWS_REFRESHED;
}

bool rows_becomes_too_large(struct index_rows *r, const struct object *o,
                            struct record_parts *scratch)
{
    struct anchor a;
    uint16_t found_in;
    return record_is_too_large(r->view, r->schema, o, scratch) && anchor_find(r, o->slot, &a) &&
           !find_forward(r, &a, o->key, &found_in).too_large && !r->view->missed;
}

bool rows_defer(struct index_rows *r, const struct object *o)
{
    struct anchor a;
    if (!anchor_find(r, o->slot, &a) || !store_anchors(r, &a)) return false;
    queue_push(r, &a, &(struct queue_entry){o->key, o->slot, o->live_bytes});
    anchor_store(r, &a);
    return !r->view->missed;
}
