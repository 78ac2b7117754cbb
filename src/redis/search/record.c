#include "redis/search/record.h"
#include "base/array.h"
#include "redis/search/document.h"
#include "redis/search/vector.h"

#include <stdlib.h>

/* Longer sort keys are read from the document, so that a record does not repeat whole texts. */
#define SORT_KEY_MAX          64
#define SORTABLE_SORT_KEY_MAX 1024
/* A reused buffer is freed if it has grown beyond this size. */
#define KEPT_BYTES_MAX (64u << 10)

/* Estimated costs. The memory allows for buffers that double, and for the copies in the record. */
#define FIELD_NS       100
#define BYTE_NS        12
#define OCCURRENCE_NS  250
#define STEM_NS        400
#define DIMENSION_NS   10
#define BYTES_PER_BYTE 6

/* ---- building ---- */

/* One use of a term in the current field. */
struct occurrence {
    uint32_t term_at, term_size; /* in record_parts.terms */
    uint32_t position;           /* 0 for a stem, and outside TEXT fields */
};

struct builder {
    struct view *v;
    const struct schema *s;
    struct record_parts *out;
    uint32_t values, words;
    uint64_t scan_ns;
    size_t longest; /* the size of the longest string, for which out->word has been charged */
    bool invalid;
    /* The current field. out->section is empty until it has a value. */
    const struct schema_field *f;
    uint32_t position;
};

/* Marks the document as invalid. Like the functions below, returns false to stop the building. */
static bool reject(struct builder *b, const char *cause)
{
    buf_append_bytes(&b->out->error, BYTES("field '"));
    buf_append_bytes(&b->out->error, b->f->name);
    buf_printf(&b->out->error, "' %s", cause);
    b->invalid = true;
    return false;
}

static bool count_value(struct builder *b)
{
    _Static_assert(RECORD_VALUES_MAX == 250000, "the error names the limit");
    return ++b->values <= RECORD_VALUES_MAX ||
           reject(b, "exceeds the limit of 250000 words and values in a document");
}

/* Charges for work that need not yield a value, and that count_value therefore does not bound. */
static bool charge_scan(void *ctx, uint64_t ns, size_t bytes)
{
    struct builder *b = ctx;
    if (b->invalid) return false;
    if ((b->scan_ns += ns) > RECORD_SCAN_NS_MAX && !MUTANT(record_scan_unbounded))
        return reject(b, "exceeds the limit of about 5 MB of text or 60 ms of paths in a document");
    return view_work(b->v, ns) && (!bytes || view_allocates(b->v, bytes));
}

static bool add_term(struct builder *b, const struct term *t, uint32_t position)
{
    struct occurrence o = {(uint32_t)b->out->terms.size, t->size, position};
    if (b->f->no_index) return true;
    if (!view_work(b->v, OCCURRENCE_NS) ||
        !view_allocates(b->v, BYTES_PER_BYTE * (t->size + sizeof o)))
        return false;
    buf_append(&b->out->terms, t->data, t->size);
    buf_append(&b->out->occurrences, &o, sizeof o);
    return true;
}

static bool add_text_term(struct builder *b, struct bytes text, uint32_t position)
{
    struct term t;
    term_of_text(text, &t);
    return add_term(b, &t, position);
}

static bool folds_sort_key(const struct schema_field *f)
{
    return f->sortable && !f->unnormalized && (f->type == FIELD_TAG || f->type == FIELD_TEXT);
}

/* Begins the field's section with this sort key, unless the field has had a value before. */
static void put_sort_key(struct builder *b, struct bytes key)
{
    struct buf *section = &b->out->section, *folded = &b->out->word;
    if (section->size) return;
    if (key.size > (b->f->sortable ? SORTABLE_SORT_KEY_MAX : SORT_KEY_MAX))
        return buf_u8(section, 0);
    if (folds_sort_key(b->f)) {
        buf_clear(folded);
        text_fold(key, folded);
        key = buf_bytes(folded);
    }
    buf_varint(section, key.size + 1);
    buf_append_bytes(section, key);
}

static bool add_number(struct builder *b, double number)
{
    struct term t;
    term_of_number(number, &t);
    put_sort_key(b, term_bytes(&t));
    return count_value(b) && add_term(b, &t, 0);
}

static bool add_point(struct builder *b, struct bytes text)
{
    struct geohash_point point;
    struct term t;
    if (!term_parse_point(text, &point)) return reject(b, "is not a valid longitude,latitude");
    term_of_point(point, &t);
    return count_value(b) && add_term(b, &t, 0);
}

static bool add_tags(struct builder *b, struct bytes text)
{
    struct buf *tag = &b->out->word;
    for (;;) {
        const uint8_t *end =
            b->f->separator && text.size ? memchr(text.data, b->f->separator, text.size) : NULL;
        size_t size = end ? (size_t)(end - text.data) : text.size;
        term_normalize_tag(b->f, bytes_of(text.data, size), tag);
        if ((tag->size || b->f->index_empty) &&
            !(count_value(b) && add_text_term(b, buf_bytes(tag), 0)))
            return false;
        if (!end) return true;
        text = bytes_of(end + 1, text.size - size - 1);
    }
}

static bool add_word(struct builder *b, struct bytes word)
{
    if (!count_value(b) || !add_text_term(b, word, ++b->position)) return false;
    b->words++;
    if (b->f->no_stem) return true;
    if (!view_work(b->v, STEM_NS)) return false;
    struct bytes stem = text_stem(&b->out->stemmer, b->s->language, word);
    return bytes_equal(stem, word) || add_text_term(b, stem, 0);
}

static bool add_words(struct builder *b, struct bytes text)
{
    struct buf *word = &b->out->word;
    uint32_t before = b->position;
    if (!text.size && b->f->index_empty && !add_word(b, text)) return false;
    while (text_next_word(&text, word))
        if (!schema_is_stop_word(b->s, buf_bytes(word)) && !add_word(b, buf_bytes(word)))
            return false;
    if (b->position != before && !MUTANT(phrase_crosses_elements))
        b->position += RECORD_POSITION_GAP - 1;
    return true;
}

/* Adds the value of a hash field, or a JSON string, to a field other than a vector. */
static bool add_string(struct builder *b, struct bytes text)
{
    double number;
    if (b->f->type == FIELD_NUMERIC)
        return term_parse_number(text, &number) ? add_number(b, number)
                                                : reject(b, "is not a number");
    put_sort_key(b, text);
    if (b->f->type == FIELD_GEO) return add_point(b, text);
    if (b->f->no_index) return true;
    size_t growth = text.size > b->longest ? text.size - b->longest : 0;
    b->longest += growth;
    if (!charge_scan(b, BYTE_NS * text.size, TEXT_FOLD_GROWTH * growth)) return false;
    return b->f->type == FIELD_TAG ? add_tags(b, text) : add_words(b, text);
}

static bool add_vector(struct builder *b, struct bytes value)
{
    const struct vector_spec *spec = &b->f->vector;
    struct buf *floats = &b->out->terms, *code = &b->out->word;
    if (b->out->section.size) return reject(b, "has several vectors, which is unsupported");
    if (!view_work(b->v, (uint64_t)DIMENSION_NS * spec->dimensions) ||
        !view_allocates(b->v, 2 * sizeof(float) * spec->dimensions))
        return false;
    float *vector = (float *)(void *)buf_reserve(floats, sizeof(float) * spec->dimensions);
    if (!(b->s->on_json ? vector_from_json : vector_from_blob)(spec, value, vector))
        return reject(b, "is not a vector of finite numbers with the declared TYPE and DIM");
    put_sort_key(b, BYTES(""));
    buf_clear(code);
    vector_encode(spec, vector, code);
    buf_u8(&b->out->codes, (uint8_t)(b->f - b->s->field));
    buf_blob(&b->out->codes, buf_bytes(code));
    return true;
}

/* Returns the text under which a JSON string or boolean is indexed. */
static struct bytes scalar_text(struct bytes value)
{
    enum jv_type type = jv_type_of(value);
    return type == JV_STRING ? jv_string(value) : type == JV_TRUE ? BYTES("true") : BYTES("false");
}

static bool add_json_scalar(struct builder *b, struct bytes value)
{
    enum jv_type type = jv_type_of(value);
    if (!charge_scan(b, FIELD_NS, 0)) return false;
    if (type == JV_NULL) return true;
    if (b->f->type == FIELD_NUMERIC)
        return jv_is_number(value) ? add_number(b, jv_number(value)) : reject(b, "is not a number");
    if (type == JV_STRING || (b->f->type == FIELD_TAG && (type == JV_TRUE || type == JV_FALSE)))
        return add_string(b, scalar_text(value));
    return reject(b, "is not a string");
}

static bool add_value(void *ctx, struct bytes value)
{
    struct builder *b = ctx;
    bool json = b->s->on_json;
    if (json && jv_type_of(value) == JV_NULL) return true;
    if (b->f->type == FIELD_VECTOR) return add_vector(b, value);
    if (!json) return add_string(b, value);
    if (jv_type_of(value) != JV_ARRAY) return add_json_scalar(b, value);
    for (uint32_t i = 0, count = jv_count(value); i < count; i++)
        if (!add_json_scalar(b, jv_at(value, i))) return false;
    return true;
}

static struct bytes term_at(const uint8_t *terms, const struct occurrence *o)
{
    return bytes_of(terms + o->term_at, o->term_size);
}

static int compare_occurrences(const void *left, const void *right, void *terms)
{
    const struct occurrence *a = left, *b = right;
    int order = bytes_compare(term_at(terms, a), term_at(terms, b));
    return order ? order : (a->position > b->position) - (a->position < b->position);
}

/* Appends the distinct terms of the current field to its section. */
static void put_terms(struct record_parts *p)
{
    struct occurrence *o = (struct occurrence *)(void *)p->occurrences.data;
    size_t count = p->occurrences.size / sizeof *o;
    if (count > 1) qsort_r(o, count, sizeof *o, compare_occurrences, p->terms.data);
    for (size_t first = 0, end = 0; first < count; first = end) {
        struct bytes term = term_at(p->terms.data, &o[first]);
        uint32_t previous = 0;
        buf_clear(&p->positions);
        for (; end < count && bytes_equal(term_at(p->terms.data, &o[end]), term); end++) {
            if (o[end].position) buf_varint(&p->positions, o[end].position - previous);
            previous = o[end].position;
        }
        buf_blob(&p->section, term);
        buf_varint(&p->section, end - first);
        buf_blob(&p->section, buf_bytes(&p->positions));
    }
}

static bool add_field(struct builder *b, struct document *d, uint8_t field)
{
    struct record_parts *p = b->out;
    b->f = &b->s->field[field];
    b->position = 0;
    p->terms.size = p->occurrences.size = p->section.size = 0;
    bool complete =
        view_work(b->v, FIELD_NS) && document_each(d, b->f->source, b->f->path, add_value, b);
    if (b->invalid || b->v->missed) return false;
    if (!complete) return reject(b, "has a regular expression that exceeds its limits");
    if (!p->section.size) return true;
    put_terms(p);
    buf_u8(&p->record, field);
    buf_blob(&p->record, buf_bytes(&p->section));
    return true;
}

/* Inserts the record's first two numbers, which are known only after its fields. */
static void put_head(struct buf *record, uint32_t length, int64_t expire_ms)
{
    uint8_t head[20];
    size_t size =
        (size_t)(varint_write(varint_write(head, length), (uint64_t)expire_ms + 1) - head);
    (void)buf_reserve(record, size);
    memmove(record->data + size, record->data, record->size);
    memcpy(record->data, head, size);
    record->size += size;
}

static void free_scratch(struct record_parts *p, size_t kept_bytes_max)
{
    struct buf *scratch[] = {&p->terms, &p->occurrences, &p->word, &p->section, &p->positions};
    for (size_t i = 0; i < COUNT_OF(scratch); i++)
        if (scratch[i]->capacity > kept_bytes_max) buf_deinit(scratch[i]);
}

void record_parts_deinit(struct record_parts *p)
{
    buf_deinit(&p->record);
    buf_deinit(&p->codes);
    buf_deinit(&p->error);
    free_scratch(p, 0);
    text_stemmer_deinit(&p->stemmer);
}

enum record_result record_build(struct view *v, const struct schema *s, const struct object *o,
                                int64_t now_ms, struct record_parts *out)
{
    struct builder b = {.v = v, .s = s, .out = out};
    struct document d;
    size_t memory = v->memory;
    if (out->record.capacity > KEPT_BYTES_MAX) buf_deinit(&out->record);
    out->record.size = out->codes.size = out->error.size = 0;
    bool built = document_open(&d, v, s, o, now_ms);
    d.meter = &(struct jv_meter){charge_scan, &b};
    for (uint32_t i = 0; built && i < s->field_count; i++) built = add_field(&b, &d, (uint8_t)i);
    if (built) put_head(&out->record, b.words, d.expire_ms);
    document_close(&d);
    free_scratch(out, KEPT_BYTES_MAX);
    view_frees(v, v->memory - memory);
    if (v->missed) return RECORD_MISSED;
    return built ? RECORD_BUILT : b.invalid ? RECORD_INVALID : RECORD_NONE;
}

/* ---- reading ---- */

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

static struct reader sections_of(struct bytes record)
{
    struct reader r = reader_of(record);
    (void)reader_varint(&r);
    (void)reader_varint(&r);
    return r;
}

static bool next_section(struct reader *sections, uint8_t *field, struct bytes *section)
{
    if (!reader_remaining(sections)) return false;
    *field = reader_u8(sections);
    *section = reader_blob(sections);
    return !sections->bad;
}

/* Returns the field's section, which is empty if the field has no value. */
static struct bytes find_section(struct bytes record, uint8_t wanted)
{
    struct reader sections = sections_of(record);
    struct bytes section;
    for (uint8_t field; next_section(&sections, &field, &section) && field <= wanted;)
        if (field == wanted) return section;
    return BYTES("");
}

static struct reader terms_of(struct bytes section)
{
    struct reader r = reader_of(section);
    uint64_t sort_key = section.size ? reader_varint(&r) : 0;
    if (sort_key) (void)reader_take(&r, sort_key - 1);
    return r;
}

bool record_has_field(struct bytes record, uint8_t field)
{
    return find_section(record, field).size > 0;
}

struct reader record_terms(struct bytes record, uint8_t field)
{
    return terms_of(find_section(record, field));
}

bool record_next_term(struct reader *terms, struct record_term *out)
{
    if (!reader_remaining(terms)) return false;
    out->term = reader_blob(terms);
    out->frequency = (uint32_t)reader_varint(terms);
    out->positions = reader_blob(terms);
    return !terms->bad;
}

/* Reads the first of the remaining terms that is not below `lo`. */
static bool seek_term(struct reader *terms, struct bytes lo, struct record_term *out)
{
    while (record_next_term(terms, out))
        if (bytes_compare(out->term, lo) >= 0) return true;
    return false;
}

bool record_next_in(struct reader *terms, const struct term_range *range, struct record_term *out)
{
    return seek_term(terms, term_bytes(&range->lo), out) &&
           bytes_compare(out->term, term_bytes(&range->hi)) < 0;
}

bool record_find(struct bytes record, uint8_t field, struct bytes term, struct record_term *out)
{
    struct reader terms = record_terms(record, field);
    return seek_term(&terms, term, out) && bytes_equal(out->term, term);
}

uint32_t record_position_count(const struct record_term *t)
{
    uint32_t count = 0;
    for (size_t i = 0; i < t->positions.size; i++) count += t->positions.data[i] < 0x80;
    return count;
}

void record_each_term(struct bytes record,
                      void (*each)(void *ctx, uint8_t field, struct bytes term), void *ctx)
{
    struct reader sections = sections_of(record);
    struct bytes section;
    struct record_term t;
    for (uint8_t field; next_section(&sections, &field, &section);)
        for (struct reader terms = terms_of(section); record_next_term(&terms, &t);)
            each(ctx, field, t.term);
    int64_t expire_ms = record_expire_ms(record);
    if (expire_ms < 0) return;
    uint8_t expiry[8];
    be64_put(expiry, (uint64_t)expire_ms);
    each(ctx, RECORD_EXPIRY_FIELD, bytes_of(expiry, sizeof expiry));
}

/* ---- sort keys ---- */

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
    struct reader r = reader_of(find_section(record, field));
    if (!reader_remaining(&r)) return false;
    uint64_t stored = reader_varint(&r);
    if (stored) {
        buf_append_bytes(out, reader_take(&r, stored - 1));
        return true;
    }
    struct document d;
    bool found =
        document_load(&d, documents, s, key, 0) && load_sort_key(&d, &s->field[field], out);
    document_close(&d);
    return found;
}
