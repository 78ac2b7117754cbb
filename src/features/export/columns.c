#include "features/export/columns.h"
#include "base/array.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/mem.h"
#include "json/path.h"
#include "redis/encoding/fields.h"
#include "redis/encoding/string_value.h"
#include "redis/types/json.h"
#include "redis/types/value_type.h"

#include <stdio.h>

#define BATCH_WORK_NS     50000000ull   /* of estimated time for JSON; the batch is then full */
#define ROW_WORK_NS_MAX   5000000000ull /* the same for all paths of one document */
#define LINEAR_FIELDS_MAX 8             /* comparing more names costs more than a hash */
#define CELL_OVERHEAD     6             /* bytes in the offsets, the kinds and the bitmap */
#define TEXT_TOO_LARGE    "it is larger than 32 MiB, or 6 MiB on a small node"
#define NAME_SHOWN_MAX    100
#define SHOWN(b)                                                                                   \
    (int)((b).size < NAME_SHOWN_MAX ? (b).size : NAME_SHOWN_MAX), (const char *)(b).data

enum source { SOURCE_KEY, SOURCE_ID, SOURCE_VALUE, SOURCE_NAMES, SOURCE_FIELD, SOURCE_PATH };
enum { VALIDITY, OFFSETS, DATA, KINDS, BUFFERS };

/* The bytes in the buffer KINDS. Clients depend on these numbers. */
enum kind {
    KIND_MISSING,
    KIND_NULL,
    KIND_BOOLEAN,
    KIND_INTEGER,
    KIND_DOUBLE,
    KIND_STRING,
    KIND_ARRAY,
    KIND_OBJECT
};

struct column {
    enum source source;
    struct bytes name; /* of a field */
    struct jpath *path;
    struct column *next; /* another field whose name has the same hash */
    struct buf buffer[BUFFERS];
    size_t cell_at; /* the start of the current row's cell in DATA */
    bool has_cell;
};

struct columns {
    struct columns_request request;
    struct column *special[SOURCE_FIELD];    /* by source; NULL if it is not requested */
    struct map fields;                       /* by the hash of the name */
    struct column *field[LINEAR_FIELDS_MAX]; /* the first of them */
    uint32_t field_count;
    struct view *view;
    uint64_t rows, work_ns, row_work_ns;
    size_t bytes, row_bytes;
    bool is_unfinished;  /* the last row's string continues in the next batch */
    const char *problem; /* with the current row; it ends the read */
    struct buf failed_key, scratch;
    struct column column[];
};

/* ---- the request ---- */

static bool has_element_rows(const struct columns_request *q)
{
    enum value_shape shape = value_type_of(q->type)->shape;
    return shape != VALUE_WHOLE && (shape != VALUE_FIELDS || q->of_elements);
}

/* Returns the bit set of the sources that such rows have, and their names for an error. */
static unsigned sources_of(const struct columns_request *q, const char **names)
{
    enum { KEY = 1, ID = 2, VALUE = 4, NAMES = 8, FIELD = 16, PATH = 32 };
    if (q->type == OBJECT_STRING) return *names = "@value", KEY | VALUE;
    if (q->type == OBJECT_JSON)
        return *names = "@value, @names or $PATH", KEY | VALUE | NAMES | PATH;
    if (q->type == OBJECT_STREAM)
        return *names = "@id, @value, @names or .FIELD", KEY | ID | VALUE | NAMES | FIELD;
    if (has_element_rows(q)) return *names = "@id or @value", KEY | ID | VALUE;
    return *names = "@names or .FIELD", KEY | NAMES | FIELD;
}

static struct column *find_field(const struct columns *c, struct bytes name)
{
    if (c->field_count <= LINEAR_FIELDS_MAX) {
        for (uint32_t i = 0; i < c->field_count; i++)
            if (bytes_equal(c->field[i]->name, name)) return c->field[i];
        return NULL;
    }
    struct column *k = map_get(&c->fields, hash64_keyed(name, 0));
    while (k && !bytes_equal(k->name, name)) k = k->next;
    return k;
}

/* Returns false if the request already has this column. */
static bool enter_column(struct columns *c, struct column *k)
{
    if (k->source < SOURCE_FIELD) return !c->special[k->source] && (c->special[k->source] = k);
    if (find_field(c, k->name)) return false;
    uint64_t hash = hash64_keyed(k->name, 0);
    k->next = map_get(&c->fields, hash);
    map_put(&c->fields, hash, k);
    if (c->field_count < LINEAR_FIELDS_MAX) c->field[c->field_count] = k;
    c->field_count++;
    return true;
}

static bool parse_column(struct columns *c, struct column *k, struct bytes text, struct reply *out)
{
    static const char *const patterns[] = {"@key", "@id", "@value", "@names", ".*", "$*"};
    SCOPED_BUF why = {0};
    const char *names;
    size_t source = 0;
    while (source < COUNT_OF(patterns) && !bytes_glob(bytes_str(patterns[source]), text, false))
        source++;
    if (sources_of(&c->request, &names) >> source & 1) {
        *k = (struct column){(enum source)source, bytes_of(text.data + 1, text.size - 1)};
        buf_u32(&k->buffer[OFFSETS], 0);
        if (source == SOURCE_PATH)
            k->path = jpath_compile(text, &why, NULL);
        else if (!enter_column(c, k))
            buf_printf(&why, "it is listed twice");
    } else {
        buf_printf(&why, "such rows have the columns @key, %s", names);
    }
    if (why.size) reply_errorf(out, "ERR invalid column '%.*s': %.*s", SHOWN(text), SHOWN(why));
    return !why.size;
}

struct columns *columns_new(const struct columns_request *q, struct reply *out)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < q->count; i++) bytes += q->names[i].size;
    if (q->count > COLUMNS_MAX || bytes > COLUMNS_NAMES_MAX) {
        reply_failf(out, FAILURE_LIMIT,
                    "a scan may have %d columns, with %u KiB of names; request fewer", COLUMNS_MAX,
                    COLUMNS_NAMES_MAX >> 10);
        return NULL;
    }
    if (q->type == OBJECT_NONE || (q->of_elements && !has_element_rows(q))) {
        reply_error(
            out,
            "ERR COLUMNS needs TYPE with the name of a type, and ELEMENTS that of a collection");
        return NULL;
    }
    if (object_type_is_extension(q->type)) {
        reply_error(out, "ERR values of this type have no columns; scan them without COLUMNS");
        return NULL;
    }
    struct columns *c = mem_zalloc(sizeof *c + q->count * sizeof *c->column);
    c->request = *q;
    for (uint32_t i = 0; i < q->count; i++)
        if (!parse_column(c, &c->column[i], q->names[i], out)) return columns_free(c), NULL;
    return c;
}

void columns_free(struct columns *c)
{
    for (struct column *k = c->column; k < c->column + c->request.count; k++) {
        jpath_free(k->path);
        for (int i = 0; i < BUFFERS; i++) buf_deinit(&k->buffer[i]);
    }
    map_deinit(&c->fields);
    buf_deinit(&c->failed_key);
    buf_deinit(&c->scratch);
    mem_free(c);
}

/* ---- cells and rows ---- */

static bool may_continue(const struct columns *c)
{
    return !c->problem && !c->view->missed;
}

static bool has_room(const struct columns *c)
{
    return may_continue(c) && c->rows < c->request.rows_max && c->bytes < c->request.bytes_max &&
           c->work_ns < BATCH_WORK_NS;
}

/* Appends to the current row's cell, which is then not null. Does nothing if `k` is NULL. The
 * memory counts twice, because the reply is a copy. */
static void put(struct columns *c, struct column *k, struct bytes text)
{
    if (!k) return;
    c->row_bytes += text.size;
    if (c->row_bytes > c->request.row_bytes_max)
        c->problem = TEXT_TOO_LARGE "; request fewer or smaller columns";
    if (c->problem || !view_allocates(c->view, 2 * text.size)) return;
    buf_append_bytes(&k->buffer[DATA], text);
    k->has_cell = true;
}

static void put_with_size(struct columns *c, struct column *k, struct bytes text)
{
    uint32_t size = htole32((uint32_t)text.size);
    put(c, k, bytes_of(&size, sizeof size));
    put(c, k, text);
}

static void end_row(struct columns *c, struct bytes key)
{
    put(c, c->special[SOURCE_KEY], key);
    for (struct column *k = c->column; k < c->column + c->request.count; k++) {
        if (c->rows % 8 == 0) buf_u8(&k->buffer[VALIDITY], 0);
        k->buffer[VALIDITY].data[c->rows / 8] |= (uint8_t)(k->has_cell << c->rows % 8);
        k->cell_at = k->buffer[DATA].size;
        k->has_cell = false;
        buf_u32(&k->buffer[OFFSETS], (uint32_t)k->cell_at);
    }
    c->rows++;
    c->bytes += c->row_bytes + c->request.count * CELL_OVERHEAD;
    c->work_ns += c->row_work_ns;
    c->row_bytes = c->row_work_ns = 0;
}

/* ---- strings, hashes and other collections ---- */

static void add_string(struct columns *c, const struct object *o, uint64_t *from)
{
    size_t size = c->special[SOURCE_VALUE] ? string_value_size(o) : 0;
    size_t at = *from < size ? (size_t)*from : size;
    c->is_unfinished = size - at > c->request.bytes_max;
    size = c->is_unfinished ? c->request.bytes_max : size - at;
    buf_clear(&c->scratch);
    if (size) (void)string_value_read(c->view, o, at, size, &c->scratch);
    put(c, c->special[SOURCE_VALUE], buf_bytes(&c->scratch));
    end_row(c, o->key);
    *from = c->is_unfinished ? at + size : 0;
}

/* An entry of a stream may repeat a name. */
static bool add_field(void *ctx, struct bytes name, struct bytes value)
{
    struct columns *c = ctx;
    struct column *k = find_field(c, name);
    if (k && k->has_cell) buf_truncate(&k->buffer[DATA], k->cell_at);
    put(c, k, value);
    if (c->special[SOURCE_NAMES]) put_with_size(c, c->special[SOURCE_NAMES], name);
    return may_continue(c);
}

/* The view keeps all that it has read of a key, including the values. */
static bool add_stored_field(void *ctx, struct bytes name, struct bytes value)
{
    struct columns *c = ctx;
    if (!find_field(c, name)) c->row_bytes += value.size;
    if (c->row_bytes <= c->request.row_bytes_max) return add_field(c, name, value);
    c->problem = TEXT_TOO_LARGE "; name its fields instead of @names, or use ELEMENTS";
    return false;
}

static void add_hash(struct columns *c, const struct object *o)
{
    struct bytes value;
    if (fields_packed(o) || c->special[SOURCE_NAMES])
        (void)fields_each(c->view, o, 0, fields_packed(o) ? add_field : add_stored_field, c);
    else
        for (struct column *k = c->column; k < c->column + c->request.count && may_continue(c); k++)
            if (k->source == SOURCE_FIELD && fields_get(c->view, o, k->name, &value) == VIEW_FOUND)
                put(c, k, value);
    end_row(c, o->key);
}

static void add_entry(struct columns *c, struct bytes pairs)
{
    for (struct reader r = reader_of(pairs); reader_remaining(&r) && !r.bad && may_continue(c);) {
        struct bytes name = reader_blob(&r), value = reader_blob(&r);
        (void)add_field(c, name, value);
        put_with_size(c, c->special[SOURCE_VALUE], name);
        put_with_size(c, c->special[SOURCE_VALUE], value);
    }
}

static void add_element(struct columns *c, const struct value_type *type, uint64_t rank,
                        struct reader *items)
{
    char text[BYTES_DOUBLE_MAX];
    double score;
    struct bytes id = reader_blob(items),
                 value = type->shape == VALUE_ELEMENTS ? id : reader_blob(items);
    if (type->is_sequence) id = bytes_of(text, reply_format_i64(text, (int64_t)rank));
    if (type->shape == VALUE_SCORED) {
        memcpy(&score, value.data, sizeof score);
        value = bytes_of(text, bytes_put_double(text, score));
    }
    put(c, c->special[SOURCE_ID], id);
    type->shape == VALUE_ENTRIES ? add_entry(c, value) : put(c, c->special[SOURCE_VALUE], value);
}

/* The part is small enough that repeating the key in each of its rows cannot overfill the batch. */
static void add_elements(struct columns *c, const struct object *o, uint64_t *from)
{
    const struct columns_request *q = &c->request;
    uint64_t rank = *from,
             rows = 1 + q->bytes_max / 4 / (1 + o->key.size + q->count * CELL_OVERHEAD);
    if (rows > q->rows_max - c->rows) rows = q->rows_max - c->rows;
    buf_clear(&c->scratch);
    *from = value_put_part(
        c->view, o,
        &(struct value_items){&c->scratch, q->bytes_max / 8, .from = rank, .elements_max = rows});
    for (struct reader r = reader_of(buf_bytes(&c->scratch));
         reader_remaining(&r) && may_continue(c);) {
        add_element(c, value_type_of(o->type), rank++, &r);
        end_row(c, o->key);
    }
}

/* ---- documents ---- */

struct selection {
    struct columns *columns;
    struct column *column;
    enum kind kind;
    struct buf text;
    size_t charged_bytes;
};

static bool charge(void *ctx, uint64_t ns, size_t bytes)
{
    struct selection *s = ctx;
    struct columns *c = s->columns;
    c->row_work_ns += ns;
    if (c->row_work_ns > ROW_WORK_NS_MAX) c->problem = JPATH_TOO_COSTLY;
    s->charged_bytes += bytes;
    return view_work(c->view, ns) && (!bytes || view_allocates(c->view, bytes)) && may_continue(c);
}

static void put_json(struct selection *s, struct bytes value)
{
    buf_clear(&s->text);
    if (jv_print_metered(value, NULL, &(struct jv_meter){charge, s}, &s->text))
        put(s->columns, s->column, buf_bytes(&s->text));
}

static bool add_only_match(void *ctx, struct bytes match)
{
    static const enum kind kinds[] = {
        [JV_NULL] = KIND_NULL,       [JV_FALSE] = KIND_BOOLEAN, [JV_TRUE] = KIND_BOOLEAN,
        [JV_INTEGER] = KIND_INTEGER, [JV_DOUBLE] = KIND_DOUBLE, [JV_STRING] = KIND_STRING,
        [JV_ARRAY] = KIND_ARRAY,     [JV_OBJECT] = KIND_OBJECT};
    struct selection *s = ctx;
    s->kind = kinds[jv_type_of(match)];
    if (s->kind == KIND_STRING)
        put(s->columns, s->column, jv_string(match));
    else if (s->kind != KIND_NULL)
        put_json(s, match);
    return true;
}

static bool add_next_match(void *ctx, struct bytes match)
{
    struct selection *s = ctx;
    if (s->column->buffer[DATA].size > s->column->cell_at + 1)
        put(s->columns, s->column, BYTES(","));
    put_json(s, match);
    return may_continue(s->columns);
}

static void add_path(struct selection *s, struct bytes root)
{
    struct columns *c = s->columns;
    bool lists = !jpath_is_singular(s->column->path);
    s->kind = lists ? KIND_ARRAY : KIND_MISSING;
    if (lists) put(c, s->column, BYTES("["));
    if (!jpath_select(s->column->path, root, &(struct jv_meter){charge, s},
                      lists ? add_next_match : add_only_match, s) &&
        may_continue(c))
        c->problem = JPATH_TOO_COSTLY;
    if (lists) put(c, s->column, BYTES("]"));
    buf_u8(&s->column->buffer[KINDS], (uint8_t)s->kind);
}

static void add_document(struct columns *c, const struct object *o)
{
    struct selection s = {c};
    struct bytes root;
    buf_clear(&c->scratch);
    if (!json_document_get(c->view, o, &c->scratch, &root)) return;
    c->row_work_ns = root.size;
    for (s.column = c->column; s.column < c->column + c->request.count && may_continue(c);
         s.column++) {
        if (s.column->source == SOURCE_PATH) add_path(&s, root);
        if (s.column->source == SOURCE_VALUE) put_json(&s, root);
        if (s.column->source != SOURCE_NAMES || jv_type_of(root) != JV_OBJECT) continue;
        s.column->has_cell = true;
        for (uint32_t i = 0; i < jv_count(root); i++)
            put_with_size(c, s.column, jv_name_at(root, i));
    }
    buf_deinit(&s.text);
    view_frees(c->view, s.charged_bytes);
    end_row(c, o->key);
}

/* ---- the batch ---- */

bool columns_add(void *ctx, struct view *v, const struct object *o, uint64_t *from)
{
    struct columns *c = ctx;
    c->view = v;
    if (o->type == OBJECT_STRING) {
        add_string(c, o, from);
    } else if (has_element_rows(&c->request)) {
        add_elements(c, o, from);
    } else {
        o->type == OBJECT_JSON ? add_document(c, o) : add_hash(c, o);
        *from = 0;
    }
    if (c->problem) buf_append_bytes(&c->failed_key, o->key);
    return has_room(c);
}

void columns_reply(struct columns *c, struct bytes cursor, struct reply *out)
{
    if (c->problem)
        return reply_failf(out, FAILURE_LIMIT, "cannot read a row of the key '%.*s': %s",
                           SHOWN(c->failed_key), c->problem);
    reply_array(out, 4);
    reply_bulk(out, cursor);
    reply_i64(out, (int64_t)c->rows);
    reply_i64(out, c->is_unfinished);
    reply_array(out, c->request.count * BUFFERS);
    for (struct column *k = c->column; k < c->column + c->request.count; k++)
        for (int i = 0; i < BUFFERS; i++) reply_bulk(out, buf_bytes(&k->buffer[i]));
}
