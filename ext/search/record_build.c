/* Builds the record of a document (record.h). */
#include "ext/search/record.h"
#include "base/array.h"
#include "base/hash.h"
#include "ext/search/document.h"
#include "ext/search/vector.h"

#include <math.h>
#include <stdlib.h>

/* Longer sort keys are read from the document, so that a record does not repeat whole texts. */
#define SORT_KEY_MAX          64
#define SORTABLE_SORT_KEY_MAX 1024
#define HASHED_BYTES_MIN      64 /* shorter values are simply indexed again */
#define VALUE_BYTES           8  /* see RECORD_SOURCE_BYTES_MAX */
/* A reused buffer is freed if it has grown beyond this size. */
#define KEPT_BYTES_MAX (64u << 10)

/* Estimated costs. The memory allows for buffers that double, and for the copies in the record. */
#define FIELD_NS         100
#define BYTE_NS          12
#define OCCURRENCE_NS    60
#define TERM_NS          250
#define STEM_NS          400
#define DIMENSION_NS     10
#define OCCURRENCE_BYTES 24
#define TERM_BYTES       (KEY_TABLE_ENTRY_BYTES + 60)

/* ---- collecting a document's values ---- */

/* A hash field's value, a JSON scalar or a vector. */
struct value {
    struct bytes bytes; /* borrowed from the document */
    uint8_t field;
    bool first_match; /* it is the field's value, or the path's first match and not an element */
};

/* The uses of one distinct term in the current field. */
struct term_uses {
    uint32_t frequency;
    uint32_t stem;        /* the number of its stem's term plus 1; 0 until it occurs as a word */
    uint32_t first, last; /* the numbers of its occurrences plus 1, or 0 */
};

struct occurrence {
    uint32_t position, next;
};

struct builder {
    struct view *v;
    const struct schema *s;
    struct record_parts *out;
    struct document document;
    struct bytes old;
    uint32_t fingerprint;
    enum record_result result;
    size_t source_bytes, source_bytes_max;
    uint64_t scan_ns;
    size_t longest; /* the size of the longest string, for which out->word has been charged */
    /* The current field. */
    const struct schema_field *f;
    struct record_section section;
    bool has_value;
    uint32_t matches, position;
};

/* Like the functions below, returns false to stop the building. */
static bool reject(struct builder *b, enum record_result result, const char *cause)
{
    if (b->result != RECORD_BUILT) return false;
    buf_append_bytes(&b->out->error, BYTES("field '"));
    buf_append_bytes(&b->out->error, b->f->name);
    buf_printf(&b->out->error, "' %s", cause);
    b->result = result;
    return false;
}

static bool charge_scan(void *ctx, uint64_t ns, size_t bytes)
{
    struct builder *b = ctx;
    if (b->result != RECORD_BUILT) return false;
    if ((b->scan_ns += ns) > RECORD_SCAN_NS_MAX)
        return reject(b, RECORD_TOO_LARGE, "exceeds the limit of 60 ms for a document's paths");
    return view_work(b->v, ns) && (!bytes || view_allocates(b->v, bytes));
}

static bool collect_one(struct builder *b, struct bytes bytes, bool first_match)
{
    struct value value = {bytes, (uint8_t)(b->f - b->s->field), first_match};
    size_t size = b->f->type == FIELD_VECTOR ? b->f->vector.dimensions
                  : b->f->no_index           ? 0
                                             : bytes.size;
    if (b->s->on_json && jv_type_of(bytes) == JV_NULL) return charge_scan(b, FIELD_NS / 4, 0);
    if ((b->source_bytes += size + VALUE_BYTES) > b->source_bytes_max)
        return reject(b, RECORD_TOO_LARGE, "exceeds the limit on the indexed bytes of a document");
    buf_append(&b->out->values, &value, sizeof value);
    return view_work(b->v, FIELD_NS) && view_allocates(b->v, 2 * sizeof value);
}

static bool collect_match(void *ctx, struct bytes match)
{
    struct builder *b = ctx;
    bool first = !b->matches++;
    if (!b->s->on_json || b->f->type == FIELD_VECTOR || jv_type_of(match) != JV_ARRAY)
        return collect_one(b, match, first);
    for (uint32_t i = 0, count = jv_count(match); i < count; i++)
        if (!collect_one(b, jv_at(match, i), false)) return false;
    return true;
}

/* Lists the values of all fields first, so that a document is found too large at little cost. */
static bool collect_values(struct builder *b)
{
    size_t key_size = b->document.object.key.size;
    b->source_bytes_max = RECORD_SOURCE_BYTES_MAX;
    if (key_size > RECORD_LONG_KEY_BYTES)
        b->source_bytes_max = b->source_bytes_max / key_size * RECORD_LONG_KEY_BYTES;
    for (b->f = b->s->field; b->f < b->s->field + b->s->field_count; b->f++) {
        b->matches = 0;
        bool complete = view_work(b->v, FIELD_NS) &&
                        document_each(&b->document, b->f->source, b->f->path, collect_match, b);
        if (b->result != RECORD_BUILT || b->v->missed) return false;
        if (!complete)
            return reject(b, RECORD_TOO_LARGE, "has a path that exceeds the limits on its work");
    }
    return true;
}

/* ---- indexing the values of one field ---- */

static struct term_uses *uses_at(const struct record_parts *p, uint32_t term)
{
    return (struct term_uses *)(void *)p->uses.data + term;
}

static struct occurrence *occurrence_at(const struct record_parts *p, uint32_t number)
{
    return (struct occurrence *)(void *)p->occurrences.data + number - 1;
}

/* Returns the term's number. The caller must check whether the view has been refused. */
static uint32_t find_term(struct builder *b, const struct term *t)
{
    uint32_t count = b->out->terms.count, number = key_table_add(&b->out->terms, term_bytes(t));
    if (number == count) {
        buf_append(&b->out->uses, &(struct term_uses){0}, sizeof(struct term_uses));
        (void)(view_work(b->v, TERM_NS) && view_allocates(b->v, TERM_BYTES + 6 * (size_t)t->size));
    }
    return number;
}

static uint32_t find_text_term(struct builder *b, struct bytes text)
{
    struct term t;
    term_of_text(text, &t);
    return find_term(b, &t);
}

static bool count_use(struct builder *b, uint32_t term)
{
    uses_at(b->out, term)->frequency++;
    return view_work(b->v, OCCURRENCE_NS);
}

/* The field's first value is its sort key. */
static void note_value(struct builder *b, struct bytes key, bool verbatim)
{
    struct buf *copy = &b->out->sort_key;
    if (b->has_value) return;
    b->has_value = true;
    if (key.size > (b->f->sortable ? SORTABLE_SORT_KEY_MAX : SORT_KEY_MAX)) return;
    buf_clear(copy);
    (void)buf_reserve(copy, key.size + 1);
    buf_append_bytes(copy, key);
    b->section.sort_key = buf_bytes(copy);
    b->section.verbatim = verbatim;
}

static bool add_number(struct builder *b, double number, bool verbatim)
{
    struct term t;
    term_of_number(number, &t);
    note_value(b, term_bytes(&t), verbatim && !(number == 0 && signbit(number)));
    return b->f->no_index || count_use(b, find_term(b, &t));
}

static bool add_point(struct builder *b, struct bytes text)
{
    struct geohash_point point;
    struct term t;
    if (!term_parse_point(text, &point))
        return reject(b, RECORD_INVALID, "is not a valid longitude,latitude");
    term_of_point(point, &t);
    return b->f->no_index || count_use(b, find_term(b, &t));
}

static bool add_tags(struct builder *b, struct bytes text)
{
    struct buf *tag = &b->out->word;
    for (;;) {
        const uint8_t *end =
            b->f->separator && text.size ? memchr(text.data, b->f->separator, text.size) : NULL;
        size_t size = end ? (size_t)(end - text.data) : text.size;
        term_normalize_tag(b->f, bytes_of(text.data, size), tag);
        if ((tag->size || b->f->index_empty) && !count_use(b, find_text_term(b, buf_bytes(tag))))
            return false;
        if (!end) return true;
        text = bytes_of(end + 1, text.size - size - 1);
    }
}

/* Each distinct word is stemmed once. */
static bool add_word(struct builder *b, struct bytes word)
{
    struct record_parts *p = b->out;
    uint32_t term = find_text_term(b, word);
    if (!uses_at(p, term)->stem) {
        bool stems = !b->f->no_stem && view_work(b->v, STEM_NS);
        struct bytes stem = stems ? text_stem(&p->stemmer, b->s->language, word) : word;
        uint32_t number = bytes_equal(stem, word) ? term : find_text_term(b, stem);
        uses_at(p, term)->stem = number + 1;
    }
    buf_append(&p->occurrences, &(struct occurrence){++b->position}, sizeof(struct occurrence));
    struct term_uses *uses = uses_at(p, term);
    *(uses->last ? &occurrence_at(p, uses->last)->next : &uses->first) = ++b->section.words;
    uses->last = b->section.words;
    uses_at(p, uses->stem - 1)->frequency += uses->stem - 1 != term;
    return count_use(b, term) && view_allocates(b->v, OCCURRENCE_BYTES);
}

static bool add_words(struct builder *b, struct bytes text)
{
    struct buf *word = &b->out->word;
    uint32_t before = b->position;
    if (!text.size && b->f->index_empty && !add_word(b, text)) return false;
    while (text_next_word(&text, word))
        if (!schema_is_stop_word(b->s, buf_bytes(word)) && !add_word(b, buf_bytes(word)))
            return false;
    if (b->position != before) b->position += RECORD_POSITION_GAP - 1;
    return true;
}

/* Adds the value of a hash field, or a JSON string, to a field other than a vector. */
static bool add_string(struct builder *b, struct bytes text, bool verbatim)
{
    double number;
    if (b->f->type == FIELD_NUMERIC)
        return term_parse_number(text, &number) ? add_number(b, number, verbatim)
                                                : reject(b, RECORD_INVALID, "is not a number");
    note_value(b, text, verbatim);
    if (b->f->type == FIELD_GEO) return add_point(b, text);
    if (b->f->no_index) return true;
    size_t growth = text.size > b->longest ? text.size - b->longest : 0;
    b->longest += growth;
    if (!view_work(b->v, BYTE_NS * text.size) || !view_allocates(b->v, TEXT_FOLD_GROWTH * growth))
        return false;
    return b->f->type == FIELD_TAG ? add_tags(b, text) : add_words(b, text);
}

static bool add_vector(struct builder *b, struct bytes value, size_t number)
{
    const struct vector_spec *spec = &b->f->vector;
    struct buf *floats = &b->out->positions, *code = &b->out->word;
    size_t bytes = (number ? 2 : 2 + 2 * sizeof(float)) * spec->dimensions;
    if (number > UINT16_MAX) return reject(b, RECORD_TOO_LARGE, "has more than 65536 vectors");
    if (!view_work(b->v, (uint64_t)DIMENSION_NS * spec->dimensions) || !view_allocates(b->v, bytes))
        return false;
    buf_clear(floats);
    float *vector = (float *)(void *)buf_reserve(floats, sizeof(float) * spec->dimensions);
    if (!(b->s->on_json ? vector_from_json : vector_from_blob)(spec, value, vector))
        return reject(b, RECORD_INVALID,
                      "is not a vector of finite numbers with the declared TYPE and DIM");
    note_value(b, BYTES(""), false);
    buf_clear(code);
    vector_encode(spec, vector, code);
    buf_u8(&b->out->codes, b->section.field);
    buf_u16(&b->out->codes, (uint16_t)number);
    buf_blob(&b->out->codes, buf_bytes(code));
    return true;
}

static bool add_json_scalar(struct builder *b, const struct value *value)
{
    enum jv_type type = jv_type_of(value->bytes);
    if (b->f->type == FIELD_NUMERIC)
        return jv_is_number(value->bytes)
                   ? add_number(b, jv_number(value->bytes), value->first_match)
                   : reject(b, RECORD_INVALID, "is not a number");
    if (type == JV_STRING) return add_string(b, jv_string(value->bytes), value->first_match);
    if (b->f->type == FIELD_TAG && (type == JV_TRUE || type == JV_FALSE))
        return add_string(b, type == JV_TRUE ? BYTES("true") : BYTES("false"), false);
    return reject(b, RECORD_INVALID, "is not a string");
}

static int compare_terms(const void *a, const void *b, void *terms)
{
    return bytes_compare(key_table_at(terms, *(const uint32_t *)a),
                         key_table_at(terms, *(const uint32_t *)b));
}

/* Replaces p->section with the distinct terms of the current field. */
static void put_terms(struct record_parts *p)
{
    uint32_t count = p->terms.count;
    uint32_t *order = (uint32_t *)(void *)buf_reserve(&p->order, (count + 1) * sizeof *order);
    for (uint32_t i = 0; i < count; i++) order[i] = i;
    if (count > 1) qsort_r(order, count, sizeof *order, compare_terms, &p->terms);
    buf_clear(&p->section);
    for (uint32_t i = 0; i < count; i++) {
        const struct term_uses *uses = uses_at(p, order[i]);
        buf_clear(&p->positions);
        for (uint32_t at = uses->first, previous = 0; at; at = occurrence_at(p, at)->next) {
            buf_varint(&p->positions, occurrence_at(p, at)->position - previous);
            previous = occurrence_at(p, at)->position;
        }
        buf_blob(&p->section, key_table_at(&p->terms, order[i]));
        buf_varint(&p->section, uses->frequency);
        buf_blob(&p->section, buf_bytes(&p->positions));
    }
}

/* Returns 0 if the field must be indexed after every write. */
static uint64_t hash_values(const struct builder *b, const struct value *value, size_t count)
{
    uint64_t hash = b->fingerprint + value->first_match;
    size_t size = 0;
    for (size_t i = 0; i < count; i++) size += value[i].bytes.size;
    if (size < HASHED_BYTES_MIN || b->f->type == FIELD_VECTOR || b->f->no_index ||
        !view_work(b->v, size / 8))
        return 0;
    for (size_t i = 0; i < count; i++) hash = hash64_numbered(value[i].bytes, hash);
    return hash | 1;
}

/* Sets b->section from the values of one field. */
static bool build_section(struct builder *b, const struct value *value, size_t count)
{
    struct record_parts *p = b->out;
    b->f = &b->s->field[value->field];
    uint64_t hash = hash_values(b, value, count);
    if (hash && b->old.size && record_find_section(b->old, value->field, &b->section) &&
        b->section.source_hash == hash)
        return true;
    b->section = (struct record_section){value->field, .source_hash = hash};
    b->has_value = false;
    b->position = 0;
    key_table_clear(&p->terms, view_hash_seed(b->v));
    p->uses.size = p->occurrences.size = 0;
    for (size_t i = 0; i < count; i++)
        if (!(b->f->type == FIELD_VECTOR ? add_vector(b, value[i].bytes, i)
              : b->s->on_json            ? add_json_scalar(b, &value[i])
                                         : add_string(b, value[i].bytes, true)))
            return false;
    put_terms(p);
    b->section.terms = buf_bytes(&p->section);
    return true;
}

/* ---- building ---- */

/* A score that is missing or not a number leaves the index's default. */
static void put_score(struct builder *b)
{
    struct bytes value;
    struct term t;
    double score;
    if (!b->s->score_source.size ||
        !document_get(&b->document, b->s->score_source, b->s->score_path, &value))
        return;
    if (b->s->on_json ? !jv_is_number(value) : !term_parse_number(value, &score)) return;
    term_of_number(fmin(1, fmax(0, b->s->on_json ? jv_number(value) : score)), &t);
    record_put_section(&b->out->record,
                       &(struct record_section){RECORD_SCORE_FIELD, .sort_key = term_bytes(&t)});
}

/* Inserts the record's head, which is known only after its fields. */
static void insert_head(struct record_parts *p, uint32_t length, int64_t expire_ms)
{
    buf_clear(&p->word);
    record_put_head(&p->word, length, expire_ms);
    (void)buf_reserve(&p->record, p->word.size);
    memmove(p->record.data + p->word.size, p->record.data, p->record.size);
    memcpy(p->record.data, p->word.data, p->word.size);
    p->record.size += p->word.size;
}

static void build_record(struct builder *b)
{
    struct record_parts *p = b->out;
    const struct value *value = (const struct value *)(void *)p->values.data;
    size_t count = p->values.size / sizeof *value;
    uint32_t length = 0;
    for (size_t first = 0, end = 0; first < count; first = end) {
        while (end < count && value[end].field == value[first].field) end++;
        if (!build_section(b, value + first, end - first)) return;
        record_put_section(&p->record, &b->section);
        length += b->section.words;
        if (p->record.size + p->codes.size > RECORD_BYTES_MAX)
            return (void)reject(b, RECORD_TOO_LARGE, "has too many distinct words or values");
    }
    put_score(b);
    insert_head(p, length, b->document.expire_ms);
}

static void free_scratch(struct record_parts *p, size_t kept_bytes_max)
{
    struct buf *scratch[] = {&p->values, &p->uses,     &p->occurrences, &p->order,
                             &p->word,   &p->sort_key, &p->section,     &p->positions};
    if (!kept_bytes_max || p->uses.capacity > kept_bytes_max) key_table_deinit(&p->terms);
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

static enum record_result run(struct builder *b, const struct object *o, int64_t now_ms,
                              bool builds)
{
    struct record_parts *p = b->out;
    size_t memory = b->v->memory;
    if (p->record.capacity > KEPT_BYTES_MAX) buf_deinit(&p->record);
    p->record.size = p->codes.size = p->error.size = p->values.size = 0;
    b->result = document_open(&b->document, b->v, b->s, o, now_ms) ? RECORD_BUILT : RECORD_NONE;
    b->document.meter = &(struct jv_meter){charge_scan, b};
    if (b->result == RECORD_BUILT && collect_values(b) && builds) build_record(b);
    document_close(&b->document);
    free_scratch(p, KEPT_BYTES_MAX);
    view_frees(b->v, b->v->memory - memory);
    return b->v->missed ? RECORD_MISSED : b->result;
}

enum record_result record_build(struct view *v, const struct schema *s, const struct object *o,
                                int64_t now_ms, struct record_parts *out)
{
    return run(&(struct builder){v, s, out}, o, now_ms, true);
}

enum record_result record_rebuild(struct view *v, const struct schema *s, const struct object *o,
                                  struct bytes old, uint32_t fingerprint, struct record_parts *out)
{
    return run(&(struct builder){v, s, out, .old = old, .fingerprint = fingerprint}, o, 0, true);
}

bool record_is_too_large(struct view *v, const struct schema *s, const struct object *o,
                         struct record_parts *scratch)
{
    return run(&(struct builder){v, s, scratch}, o, 0, false) == RECORD_TOO_LARGE;
}
