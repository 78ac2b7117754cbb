/* Presents streams and JSON documents to the built-in queries as hashes.
 *
 * Each entry of a stream is one hash. A document becomes a hash with one item for each match of
 * FIELD, or without FIELD for each scalar. It is fed once for each match of BY, so that BY
 * $.tags[*] counts it under each tag. A null is no match. */
#include "features/jobs/task/aggregate_impl.h"
#include "json/path.h"

#define AMBIGUOUS                                                                                  \
    "FIELD and BY both select several values in this document, and a query cannot pair them; use " \
    "a Lua job"

/* The matches of FIELD or BY in one document, as the items of a hash. */
struct selection {
    struct bytes name;
    struct jpath *path; /* NULL if `name` is not a valid path. */
    struct buf items, text;
    uint32_t count;
    size_t bytes_max;
};

struct documents {
    struct selection field, by;
    struct buf value, error;
};

enum aggregate_result agg_feed_stream(struct aggregate *a, const struct record *r)
{
    struct record_item entry;
    struct reader at = record_items(r);
    struct record hash = {.type = RECORD_HASH, .key = r->key, .continuation = r->continuation};
    if (!r->rest.size) return agg_feed_plain(a, &hash) ? AGGREGATE_OK : AGGREGATE_E_CORRUPT;
    while (record_item(r, &at, &entry)) {
        hash.rest = entry.value;
        /* COUNT counts the stream once, but COUNT BY field counts its entries. */
        hash.continuation &= a->query.by != JOB_BY_FIELD;
        if (!agg_feed_plain(a, &hash)) return AGGREGATE_E_CORRUPT;
        hash.continuation = true;
    }
    return at.bad ? AGGREGATE_E_CORRUPT : AGGREGATE_OK;
}

/* ---- selecting values ---- */

static bool is_full(const struct selection *s)
{
    return s->items.size > s->bytes_max;
}

static bool add_item(struct selection *s, struct bytes name, struct bytes value)
{
    if (jv_type_of(value) == JV_NULL) return true;
    buf_clear(&s->text);
    if (jv_type_of(value) != JV_STRING) jv_print(value, &s->text);
    buf_blob(&s->items, name);
    buf_blob(&s->items, s->text.size ? buf_bytes(&s->text) : jv_string(value));
    s->count++;
    return !is_full(s);
}

static bool add_match(void *ctx, struct bytes value)
{
    struct selection *s = ctx;
    return add_item(s, s->name, value);
}

/* Adds each scalar under the name of the nearest member that contains it. */
static void add_scalars(struct selection *s, struct bytes name, struct bytes value)
{
    if (!jv_is_container(value)) return (void)add_item(s, name, value);
    for (uint32_t i = 0; i < jv_count(value) && !is_full(s); i++)
        add_scalars(s, jv_type_of(value) == JV_OBJECT ? jv_name_at(value, i) : name,
                    jv_at(value, i));
}

static bool charge(void *ctx, uint64_t ns, size_t bytes)
{
    (void)bytes;
    return agg_charge(ctx, ns);
}

/* A name without $ is a member of the root, or else a legacy path such as address.city. Returns
 * false if the path is too costly or the meter stops it. */
static bool select_in(struct selection *s, struct bytes root, const struct jv_meter *meter)
{
    struct bytes member;
    if (!job_field_is_path(s->name) && jv_type_of(root) == JV_OBJECT &&
        jv_member(root, s->name, &member)) {
        (void)add_match(s, member);
        return true;
    }
    return !s->path || jpath_select(s->path, root, meter, add_match, s) || is_full(s);
}

static void selection_clear(struct selection *s)
{
    buf_clear(&s->items);
    s->count = 0;
}

/* ---- documents ---- */

static void selection_init(struct selection *s, struct bytes name, size_t bytes_max,
                           struct buf *error)
{
    *s = (struct selection){.name = name, .bytes_max = bytes_max};
    if (name.size) s->path = jpath_compile(name, error, NULL);
}

static struct documents *documents_of(struct aggregate *a)
{
    if (a->documents) return a->documents;
    struct documents *d = a->documents = mem_zalloc(sizeof *d);
    selection_init(&d->field, a->query.field, a->memory_max / 2, &d->error);
    selection_init(&d->by, a->query.by_field, a->memory_max / 2, &d->error);
    return d;
}

void agg_documents_free(struct documents *d)
{
    if (!d) return;
    struct selection *both[] = {&d->field, &d->by};
    for (size_t i = 0; i < 2; i++) {
        jpath_free(both[i]->path);
        buf_deinit(&both[i]->items), buf_deinit(&both[i]->text);
    }
    buf_deinit(&d->value), buf_deinit(&d->error);
    mem_free(d);
}

/* Fills both selections from a JSON text. Any other text has no matches. */
static enum aggregate_result select_all(struct aggregate *a, struct documents *d, struct bytes text)
{
    bool counts = a->query.op == JOB_OP_COUNT || a->query.group_op == JOB_OP_COUNT;
    selection_clear(&d->field), selection_clear(&d->by);
    buf_clear(&d->value), buf_clear(&d->error);
    if (counts && !d->field.name.size && !d->by.name.size) return AGGREGATE_OK;
    struct jv_meter meter = {charge, a};
    if (!jv_parse(text, &meter, &d->value, &d->error)) {
        a->skipped += a->query.by != JOB_BY_FIELD;
        return AGGREGATE_OK;
    }
    struct bytes root = buf_bytes(&d->value);
    if (!counts && !d->field.name.size) add_scalars(&d->field, (struct bytes){0}, root);
    a->error = JPATH_TOO_COSTLY;
    if (d->field.name.size && !select_in(&d->field, root, &meter)) return AGGREGATE_E_PATH;
    if (d->by.name.size && !select_in(&d->by, root, &meter)) return AGGREGATE_E_PATH;
    if (is_full(&d->field) || is_full(&d->by)) return AGGREGATE_E_FULL;
    a->error = AMBIGUOUS;
    return d->field.count > 1 && d->by.count > 1 ? AGGREGATE_E_PATH : AGGREGATE_OK;
}

/* GROUP COUNT looks only at the first item with the field's name, so each match of FIELD is
 * fed as a hash of its own. */
static void feed_matches(struct aggregate *a, struct bytes key, const struct selection *field)
{
    struct record hash = {.type = RECORD_HASH, .key = key};
    struct reader items = reader_of(buf_bytes(&field->items));
    do {
        const uint8_t *from = items.at;
        if (field->count) (void)reader_blob(&items), (void)reader_blob(&items);
        hash.rest = bytes_of(from, field->count ? (size_t)(items.at - from) : 0);
        (void)agg_feed_plain(a, &hash);
        hash.continuation = true;
    } while (reader_remaining(&items));
}

enum aggregate_result agg_feed_document(struct aggregate *a, const struct record *r)
{
    struct documents *d = documents_of(a);
    enum aggregate_result result = select_all(a, d, r->rest);
    if (result != AGGREGATE_OK) return result;
    if (a->query.by != JOB_BY_FIELD)
        feed_matches(a, r->key, &d->field);
    else if (!d->by.count)
        a->skipped++;
    for (struct reader groups = reader_of(buf_bytes(&d->by.items)); reader_remaining(&groups);) {
        (void)reader_blob(&groups);
        struct bytes group = reader_blob(&groups);
        a->group = &group;
        feed_matches(a, r->key, &d->field);
        a->group = NULL;
    }
    return AGGREGATE_OK;
}

static bool check_path(struct bytes field, struct buf *error)
{
    if (!job_field_is_path(field)) return true;
    struct jpath *path = jpath_compile(field, error, NULL);
    bool valid = path != NULL;
    jpath_free(path);
    return valid;
}

bool aggregate_check_paths(const struct job_query *q, struct buf *error)
{
    return check_path(q->field, error) && check_path(q->by_field, error);
}
