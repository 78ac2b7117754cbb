/* The encoding of records, and the functions that read them. */
#include "ext/search/record.h"
#include "ext/search/document.h"

#define BYTE_NS 12 /* for folding a sort key */

enum section_flag { SECTION_DETACHED = 1, SECTION_VERBATIM = 2, SECTION_HASHED = 4 };

void record_put_head(struct buf *out, uint32_t length, int64_t expire_ms)
{
    buf_varint(out, length);
    buf_varint(out, (uint64_t)expire_ms + 1);
}

void record_put_section(struct buf *out, const struct record_section *s)
{
    uint64_t sort_key = s->sort_key.data ? s->sort_key.size + 1 : 0;
    buf_u8(out, s->field);
    buf_varint(out, 1 + varint_size(s->words) + (s->source_hash ? 8 : 0) + varint_size(sort_key) +
                        s->sort_key.size + s->terms.size);
    buf_u8(out, (s->detached ? SECTION_DETACHED : 0) | (s->verbatim ? SECTION_VERBATIM : 0) |
                    (s->source_hash ? SECTION_HASHED : 0));
    buf_varint(out, s->words);
    if (s->source_hash) buf_u64(out, s->source_hash);
    buf_varint(out, sort_key);
    buf_append_bytes(out, s->sort_key);
    buf_append_bytes(out, s->terms);
}

uint32_t record_length(struct bytes record)
{
    struct reader r = reader_of(record);
    return (uint32_t)reader_varint(&r);
}

int64_t record_expire_ms(struct bytes record)
{
    struct reader r = reader_of(record);
    (void)reader_varint(&r);
    return (int64_t)(reader_varint(&r) - 1);
}

struct reader record_sections(struct bytes record)
{
    struct reader r = reader_of(record);
    if (!record.size) return r;
    (void)reader_varint(&r);
    (void)reader_varint(&r);
    return r;
}

static void decode_section(uint8_t field, struct bytes section, struct record_section *out)
{
    struct reader r = reader_of(section);
    uint8_t flags = reader_u8(&r);
    *out = (struct record_section){field, flags & SECTION_DETACHED, flags & SECTION_VERBATIM,
                                   (uint32_t)reader_varint(&r)};
    if (flags & SECTION_HASHED) out->source_hash = reader_u64(&r);
    uint64_t sort_key = reader_varint(&r);
    if (sort_key) out->sort_key = reader_take(&r, sort_key - 1);
    out->terms = reader_take(&r, reader_remaining(&r));
}

bool record_next_section(struct reader *sections, struct record_section *out)
{
    if (!reader_remaining(sections)) return false;
    uint8_t field = reader_u8(sections);
    decode_section(field, reader_blob(sections), out);
    return !sections->bad;
}

bool record_find_section(struct bytes record, uint8_t wanted, struct record_section *out)
{
    for (struct reader r = record_sections(record); reader_remaining(&r) && !r.bad;) {
        uint8_t field = reader_u8(&r);
        struct bytes section = reader_blob(&r);
        if (field < wanted) continue;
        if (field == wanted) decode_section(field, section, out);
        return field == wanted;
    }
    return false;
}

bool record_has_field(struct bytes record, uint8_t field)
{
    return record_find_section(record, field, &(struct record_section){0});
}

double record_score(struct bytes record, const struct schema *s)
{
    struct record_section own;
    bool has_own = s->score_source.size && record_find_section(record, RECORD_SCORE_FIELD, &own);
    return has_own ? term_number(own.sort_key) : s->score;
}

struct reader record_terms(struct bytes record, uint8_t field)
{
    struct record_section s;
    return reader_of(record_find_section(record, field, &s) ? s.terms : BYTES(""));
}

bool record_next_term(struct reader *terms, struct record_term *out)
{
    if (!reader_remaining(terms)) return false;
    out->term = reader_blob(terms);
    out->frequency = (uint32_t)reader_varint(terms);
    out->positions = reader_blob(terms);
    return !terms->bad;
}

uint32_t record_position_count(const struct record_term *t)
{
    uint32_t count = 0;
    for (size_t i = 0; i < t->positions.size; i++) count += t->positions.data[i] < 0x80;
    return count;
}

/* ---- sort keys ---- */

static bool folds_sort_key(const struct schema_field *f)
{
    return f->sortable && !f->unnormalized && (f->type == FIELD_TAG || f->type == FIELD_TEXT);
}

/* Stops at the first JSON value that is not null, which must be a string for its sort key to be
 * too long for the record. */
static bool find_json_string(void *ctx, struct bytes value)
{
    enum jv_type type = jv_type_of(value);
    if (type == JV_STRING) *(struct bytes *)ctx = jv_string(value);
    if (type != JV_ARRAY) return type == JV_NULL;
    for (uint32_t i = 0, count = jv_count(value); i < count; i++)
        if (!find_json_string(ctx, jv_at(value, i))) return false;
    return true;
}

static bool load_sort_key(struct document *d, const struct schema_field *f, struct buf *out)
{
    struct bytes text = {0};
    bool found = f->path ? document_each(d, f->source, f->path, find_json_string, &text)
                         : document_get(d, f->source, NULL, &text);
    size_t size_max = (folds_sort_key(f) ? TEXT_FOLD_GROWTH : 1) * text.size;
    if (!found || !view_work(d->view, BYTE_NS * text.size)) return false;
    bool fits = view_allocates(d->view, size_max);
    if (fits && folds_sort_key(f))
        text_fold(text, out);
    else if (fits)
        buf_append_bytes(out, text);
    view_frees(d->view, size_max);
    return fits;
}

bool record_sort_key(struct bytes record, const struct schema *s, uint8_t field,
                     struct view *documents, struct bytes key, struct buf *out)
{
    struct record_section section;
    if (!record_find_section(record, field, &section)) return false;
    if (section.sort_key.data) {
        folds_sort_key(&s->field[field]) ? text_fold(section.sort_key, out)
                                         : buf_append_bytes(out, section.sort_key);
        return true;
    }
    struct document d;
    bool found =
        document_load(&d, documents, s, key, 0) && load_sort_key(&d, &s->field[field], out);
    document_close(&d);
    return found;
}
