/* Loads the fields of a hit's document, as the text that clients receive. */
#include "ext/search/record.h"
#include "ext/search/search_run.h"

#include "redis/encoding/fields.h"
#include "redis/types/json.h"

#include <math.h>

#define WRAPPING_DIALECT 3 /* from this dialect on, a JSON value is the array of all matches */
#define NUMBER_NS        300

void search_put_double(struct buf *out, double number)
{
    uint64_t bits;
    memcpy(&bits, &number, sizeof bits);
    buf_u64(out, bits);
}

double search_read_double(struct reader *r)
{
    uint64_t bits = reader_u64(r);
    double number;
    memcpy(&number, &bits, sizeof number);
    return number;
}

void search_print_number(struct buf *text, double number)
{
    if (fabs(number) < 0x1p63 && number == (double)(int64_t)number)
        buf_printf(text, "%lld", (long long)number);
    else
        buf_printf(text, "%.12g", isnan(number) ? NAN : number);
}

static void put_number(struct buf *text, double number, double *unprinted)
{
    if (unprinted)
        *unprinted = number;
    else
        search_print_number(text, number);
}

static bool compile_path(struct search *s, struct bytes text, struct search_field *out)
{
    SCOPED_BUF error = {0};
    size_t size = 4 + (text.size < JPATH_BYTES_MAX ? text.size : JPATH_BYTES_MAX);
    if (!view_work(s->view, size * JPATH_COMPILE_NS_PER_BYTE) ||
        !view_allocates(s->view, size * JPATH_COMPILE_BYTES_PER_BYTE))
        return false;
    struct jpath *path = jpath_compile(text, &error, NULL);
    if (!path)
        (void)search_fail(s, "ERR cannot load '%.*s': %.*s", SEARCH_SHOWN(text), (int)error.size,
                          (const char *)error.data);
    buf_append(&search_run_of(s)->paths, &path, sizeof(struct jpath *));
    return (out->path = path);
}

bool search_field_open(struct search *s, struct bytes name, struct search_field *out)
{
    *out = (struct search_field){name, NULL, -1, -1};
    if (!view_work(s->view, 50 + 5 * s->schema->field_count)) return false;
    for (uint32_t i = 0; i < s->distance_count; i++)
        if (name.size && bytes_equal(name, s->distance_name[i])) {
            out->distance = (int)i;
            return true;
        }
    out->field = query_field_named(&search_run_of(s)->query, s->schema, name);
    if (out->field < 0)
        return !s->schema->on_json || !bytes_starts_with(name, "$") || compile_path(s, name, out);
    out->source = s->schema->field[out->field].source;
    out->path = s->schema->field[out->field].path;
    return true;
}

static void close_document(struct search *s)
{
    struct document *d = &search_run_of(s)->document;
    if (d->view) document_close(d);
    d->view = NULL;
}

void search_forget_documents(struct search *s)
{
    close_document(s);
    view_release_rows(s->view);
}

/* Returns the time as of which a hash has its fields. A lock that has kept the document's record
 * alive for the query must also keep the fields that it has matched. */
static int64_t time_of_fields(struct search *s, struct document *d)
{
    int64_t now_ms = view_expiry_ms(s->view);
    struct bytes value;
    if (!fields_may_expire(s->view, &d->object)) return now_ms;
    for (uint32_t i = 0; i < s->schema->field_count; i++)
        (void)document_get(d, s->schema->field[i].source, NULL, &value);
    if (s->schema->score_source.size) (void)document_get(d, s->schema->score_source, NULL, &value);
    bool is_kept = d->expire_ms >= 0 && d->expire_ms < now_ms &&
                   !scatter_is_expired(s->view, d->object.key, d->expire_ms);
    return is_kept ? d->expire_ms : now_ms;
}

/* Returns NULL after a cache miss or a refusal. */
static struct document *open_document(struct search *s, struct bytes key)
{
    struct search_run *r = search_run_of(s);
    struct document *d = &r->document;
    if (s->view->missed) return NULL;
    if (d->view && bytes_equal(buf_bytes(&r->document_key), key)) return d;
    close_document(s);
    buf_clear(&r->document_key);
    buf_append_bytes(&r->document_key, key);
    if (!document_load(d, s->view, s->schema, buf_bytes(&r->document_key), 0)) {
        if (!s->view->missed)
            (void)search_fail(s,
                              "ERR the index lists the key '%.*s', which is not a document; "
                              "drop the index and create it again",
                              SEARCH_SHOWN(key));
        return NULL;
    }
    d->now_ms = time_of_fields(s, d);
    if (s->view->lifetime.tracked) object_note_lifetime(s->view, &d->object);
    return s->view->missed ? NULL : d;
}

struct loader {
    struct search *search;
    const struct search_field *field;
    struct buf *text;
    double *number;
    bool found;
};

static bool put_json(struct search *s, struct bytes value, struct buf *text)
{
    struct jv_meter meter = json_view_meter(s->view);
    size_t memory = s->view->memory;
    bool printed = jv_print_metered(value, NULL, &meter, text);
    view_frees(s->view, s->view->memory - memory); /* the caller charges for what it keeps */
    return printed;
}

static bool put_string(struct search *s, struct bytes value, struct buf *text)
{
    bool fits = view_allocates(s->view, value.size) && view_work(s->view, value.size / 8);
    view_frees(s->view, value.size);
    if (fits) buf_append_bytes(text, value);
    return fits;
}

static bool load_hash_field(void *ctx, struct bytes value)
{
    struct loader *l = ctx;
    int field = l->field->field;
    double number;
    l->found = true;
    if (field < 0 || l->search->schema->field[field].type != FIELD_NUMERIC ||
        !term_parse_number(value, &number))
        return put_string(l->search, value, l->text);
    put_number(l->text, number, l->number);
    return false;
}

static bool load_first_match(void *ctx, struct bytes value)
{
    struct loader *l = ctx;
    enum jv_type type = jv_type_of(value);
    l->found = type != JV_NULL;
    if (type == JV_STRING)
        (void)put_string(l->search, jv_string(value), l->text);
    else if (type == JV_TRUE || type == JV_FALSE)
        buf_u8(l->text, type == JV_TRUE ? '1' : '0');
    else if (type == JV_DOUBLE || (type == JV_INTEGER && l->number))
        put_number(l->text, jv_number(value), l->number);
    else if (l->found)
        (void)put_json(l->search, value, l->text);
    return false;
}

static bool load_each_match(void *ctx, struct bytes value)
{
    struct loader *l = ctx;
    size_t size = l->text->size;
    buf_u8(l->text, l->found ? ',' : '[');
    l->found = true;
    return put_json(l->search, value, l->text) &&
           view_allocates(l->search->view, l->text->size - size);
}

/* Returns false if only the document has the value. */
static bool load_from_record(struct loader *l, struct bytes record)
{
    const struct schema *schema = l->search->schema;
    struct record_section section;
    if (!record.size || l->field->field < 0 || (schema->on_json && !l->number)) return false;
    if (!record_find_section(record, (uint8_t)l->field->field, &section)) return !schema->on_json;
    if (!section.verbatim) return false;
    if (schema->field[section.field].type == FIELD_NUMERIC)
        put_number(l->text, term_number(section.sort_key), l->number);
    else
        buf_append_bytes(l->text, section.sort_key);
    return l->found = true;
}

bool search_load(struct search *s, const struct search_hit *hit, const struct search_field *f,
                 double *number, struct buf *text, bool *found)
{
    struct loader l = {s, f, text, number};
    *found = f->distance >= 0 && !isnan(hit->distance[f->distance]);
    if (*found) put_number(text, hit->distance[f->distance], number);
    if (!search_work(s, NUMBER_NS)) return false;
    if (f->distance >= 0) return true;
    if (load_from_record(&l, hit->record)) {
        *found = l.found;
        return true;
    }

    struct document *d = open_document(s, hit->key);
    if (!d) return false;
    bool wraps = s->schema->on_json && s->dialect >= WRAPPING_DIALECT && !number;
    jpath_each *each = wraps ? load_each_match : f->path ? load_first_match : load_hash_field;
    size_t memory = s->view->memory;
    bool done = document_each(d, f->source, f->path, each, &l);
    view_frees(s->view, s->view->memory - memory);
    if (wraps && l.found) buf_u8(text, ']');
    *found = l.found;
    return done ||
           (!s->view->missed && search_fail_with(s, FAILURE_LIMIT, "ERR " JPATH_TOO_COSTLY));
}

bool search_load_all(struct search *s, struct bytes key, search_each_field *each, void *ctx)
{
    struct search_run *r = search_run_of(s);
    struct document *d = open_document(s, key);
    if (!d) return false;
    if (!s->schema->on_json) {
        int64_t now_ms = s->view->now_ms;
        if (d->now_ms < view_expiry_ms(s->view)) s->view->now_ms = d->now_ms;
        bool done = fields_each(s->view, &d->object, 0, each, ctx);
        s->view->now_ms = now_ms;
        return done && !s->view->missed && !r->error.size;
    }
    buf_clear(&r->text);
    if (s->dialect >= WRAPPING_DIALECT) buf_u8(&r->text, '[');
    if (!put_json(s, d->root, &r->text)) return false;
    if (s->dialect >= WRAPPING_DIALECT) buf_u8(&r->text, ']');
    return each(ctx, BYTES("$"), buf_bytes(&r->text));
}
