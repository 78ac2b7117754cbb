/* Converts the definitions of search indexes in a dump to FT.CREATE and FT.ALIASADD, or reports
 * them.
 *
 * RediSearch writes one auxiliary module record, a sequence of numbers (#) and strings. Strings end
 * with a NUL, except for separators and stop words. The record has a count, and for each index:
 *
 *   name, #flags, #fields, and for each field:
 *       name, #has a path, [path], #type, #options, #sort position, then by type
 *       TEXT: #id, #weight    TAG: #flags, separator    VECTOR: see put_vector
 *   HASH or JSON, #count, prefixes, four optional strings (see put_rule), #score, #language
 *   [#count, stop words], [synonyms], #lifetime in ms, #count, aliases
 *
 * Options that only tune RediSearch's memory or speed are left out. The others are passed on, so
 * that FT.CREATE rejects by name those that synod lacks. */
#include "rdb/read_internal.h"
#include "base/array.h"

#include <stdio.h>

#define VERSION_MIN        17 /* RediSearch 2.0 */
#define VERSION_PATHS      18
#define VERSION_BLOB_SIZE  20
#define VERSION_INDEX_ALL  24
#define VERSION_MAX        27
#define HAS_STOP_WORDS     0x8
#define HAS_SYNONYMS       0x100
#define IS_TEMPORARY       0x200
#define HAS_PHONETICS      0x400
#define TAG_CASE_SENSITIVE 1
#define ALGORITHM_FLAT     0
#define ALGORITHM_TIERED   2

enum field_type { TEXT = 1, NUMERIC = 2, GEO = 4, TAG = 8, VECTOR = 16, GEOSHAPE = 32 };

struct decoder {
    struct reader in;
    unsigned version;
    struct buf plain, name;
    struct buf head, fields; /* the arguments before and after SCHEMA, as blobs */
    struct buf aliases;      /* as blobs */
};

/* ---- the items of a module's record ---- */

static uint64_t get_number(struct decoder *d)
{
    uint64_t code = rdb_get_length(&d->in);
    d->in.bad |= code != RDB_MODULE_SIGNED && code != RDB_MODULE_UNSIGNED;
    return d->in.bad ? 0 : rdb_get_length(&d->in);
}

static double get_double(struct decoder *d)
{
    double v;
    d->in.bad |= rdb_get_length(&d->in) != RDB_MODULE_DOUBLE;
    memcpy(&v, &(uint64_t){reader_u64(&d->in)}, sizeof v);
    return v;
}

/* Returns a string without its final NUL. The result is valid until the next call. */
static struct bytes get_text(struct decoder *d)
{
    d->in.bad |= rdb_get_length(&d->in) != RDB_MODULE_STRING;
    struct bytes s = d->in.bad ? BYTES("") : rdb_get_string(&d->in, &d->plain);
    return s.size && !s.data[s.size - 1] ? bytes_of(s.data, s.size - 1) : s;
}

static void skip_numbers(struct decoder *d)
{
    while (!d->in.bad && reader_remaining(&d->in) && *d->in.at != RDB_MODULE_STRING)
        *d->in.at == RDB_MODULE_DOUBLE ? (void)get_double(d) : (void)get_number(d);
}

/* Replaces `out` with the strings of a list, as blobs. */
static void get_texts(struct decoder *d, struct buf *out)
{
    buf_clear(out);
    for (uint64_t n = get_number(d); n && !d->in.bad; n--) buf_blob(out, get_text(d));
}

/* ---- arguments ---- */

static void put_word(struct buf *out, const char *word)
{
    buf_blob(out, bytes_str(word));
}

static void put_number(struct buf *out, const char *option, double v)
{
    char text[BYTES_DOUBLE_MAX];
    int size = snprintf(text, sizeof text, "%.15g", v);
    put_word(out, option);
    buf_blob(out, bytes_of(text, (size_t)size));
}

static void put_list(struct decoder *d, const char *option)
{
    uint64_t n = get_number(d);
    put_number(&d->head, option, (double)n);
    for (; n && !d->in.bad; n--) buf_blob(&d->head, get_text(d));
}

/* The field has #size in bytes, #algorithm, for a tiered one #algorithm and #threshold, and then
 * #element type, #dimensions, #metric, and tuning parameters. */
static void put_vector(struct decoder *d, struct buf *out)
{
    static const char *const types[] = {"FLOAT32", "FLOAT64", "BFLOAT16",
                                        "FLOAT16", "INT8",    "UINT8"};
    static const char *const metrics[] = {"L2", "IP", "COSINE"};
    if (d->version >= VERSION_BLOB_SIZE) (void)get_number(d);
    uint64_t algorithm = get_number(d);
    if (algorithm == ALGORITHM_TIERED) {
        (void)get_number(d);
        (void)get_number(d);
    }
    uint64_t type = get_number(d), dimensions = get_number(d), metric = get_number(d);
    put_word(out, "VECTOR");
    put_number(out, algorithm == ALGORITHM_FLAT ? "FLAT" : "HNSW", 6);
    put_word(out, "TYPE");
    put_word(out, type < 6 ? types[type] : "UNKNOWN");
    put_number(out, "DIM", (double)dimensions);
    put_word(out, "DISTANCE_METRIC");
    put_word(out, metric < 3 ? metrics[metric] : "UNKNOWN");
}

static void put_type(struct decoder *d, uint64_t type, struct buf *out)
{
    if (type == TEXT) {
        (void)get_number(d);
        put_word(out, "TEXT");
        put_number(out, "WEIGHT", get_double(d));
    } else if (type == TAG) {
        put_word(out, "TAG");
        if (get_number(d) & TAG_CASE_SENSITIVE) put_word(out, "CASESENSITIVE");
        struct bytes separator = get_text(d);
        if (separator.size) {
            put_word(out, "SEPARATOR");
            buf_blob(out, separator);
        }
    } else if (type == VECTOR) {
        put_vector(d, out);
    } else {
        d->in.bad |= type != NUMERIC && type != GEO && type != GEOSHAPE;
        put_word(out, type == NUMERIC ? "NUMERIC" : type == GEO ? "GEO" : "GEOSHAPE");
    }
}

static void put_field(struct decoder *d)
{
    static const struct {
        uint64_t bit;
        const char *word;
    } options[] = {{0x2, "NOSTEM"},   {0x100, "INDEXEMPTY"}, {0x200, "INDEXMISSING"},
                   {0x1, "SORTABLE"}, {0x21, "UNF"},         {0x4, "NOINDEX"}};
    struct buf name = buf_copy(get_text(d));
    if (d->version >= VERSION_PATHS && get_number(d)) {
        buf_blob(&d->fields, get_text(d));
        put_word(&d->fields, "AS");
    }
    buf_blob(&d->fields, buf_bytes(&name));
    buf_deinit(&name);
    uint64_t type = get_number(d), bits = get_number(d);
    (void)get_number(d);
    put_type(d, type, &d->fields);
    for (size_t i = 0; i < COUNT_OF(options); i++)
        if ((bits & options[i].bit) == options[i].bit) put_word(&d->fields, options[i].word);
    skip_numbers(d);
}

/* Older releases store the defaults of the optional strings. */
static void put_rule(struct decoder *d)
{
    static const char *const optional[][2] = {{"FILTER", ""},
                                              {"LANGUAGE_FIELD", "__language"},
                                              {"SCORE_FIELD", "__score"},
                                              {"PAYLOAD_FIELD", "__payload"}};
    put_word(&d->head, "ON");
    buf_blob(&d->head, get_text(d));
    put_list(d, "PREFIX");
    for (size_t i = 0; i < COUNT_OF(optional); i++) {
        if (!get_number(d)) continue;
        struct bytes value = get_text(d);
        if (!bytes_equal(value, bytes_str(optional[i][1]))) {
            put_word(&d->head, optional[i][0]);
            buf_blob(&d->head, value);
        }
    }
    put_number(&d->head, "SCORE", get_double(d));
}

/* The releases of RediSearch 2.0 differ in their numbers. */
static void put_language(struct decoder *d)
{
    const char *name =
        "arabic basque catalan chinese danish dutch finnish french german greek hindi "
        "hungarian italian indonesian irish lithuanian nepali norwegian portuguese "
        "romanian russian spanish swedish tamil turkish armenian serbian yiddish";
    uint64_t number = get_number(d);
    if (!number) return; /* English */
    while (--number && (name = strchr(name, ' '))) name++;
    if (!name || d->version == VERSION_MIN) name = "unknown";
    put_word(&d->head, "LANGUAGE");
    buf_blob(&d->head, bytes_of(name, strcspn(name, " ")));
}

/* ---- indexes ---- */

static bool emit_aliases(struct rdb_parse *p, struct bytes aliases)
{
    for (struct reader r = reader_of(aliases); reader_remaining(&r);) {
        struct bytes alias = reader_blob(&r);
        if (r.bad) return rdb_fail(p, "the aliases of an index are corrupt");
        rdb_begin(p, "FT.ALIASADD");
        rdb_arg(p, alias);
        if (!rdb_end(p)) return false;
    }
    return true;
}

static bool emit(struct rdb_parse *p, struct bytes name, struct bytes arguments,
                 struct bytes aliases)
{
    p->kind = RDB_KIND_INDEX;
    p->key = name.size ? name : BYTES("");
    rdb_begin(p, "FT.CREATE");
    for (struct reader r = reader_of(arguments); reader_remaining(&r);) {
        struct bytes arg = reader_blob(&r);
        if (r.bad) return rdb_fail(p, "an index definition is corrupt");
        rdb_arg(p, arg);
    }
    bool good = p->count ? rdb_end(p) && emit_aliases(p, aliases) && rdb_end_key(p)
                         : rdb_fail(p, "an index has no fields");
    p->key = (struct bytes){0};
    return good;
}

static void report(struct rdb_parse *p, struct bytes name, const char *problem)
{
    struct rdb_command c = {RDB_KIND_INDEX, .key = name, .at = (uint64_t)(p->in.at - p->begin)};
    if (p->to->on_unsupported && !p->stopped) p->to->on_unsupported(p->to->ctx, &c, problem);
}

/* With a NULL `p`, only checks the layout. */
static void read_index(struct decoder *d, struct rdb_parse *p)
{
    buf_clear(&d->name);
    buf_clear(&d->head);
    buf_clear(&d->fields);
    buf_append_bytes(&d->name, get_text(d));
    struct bytes name = buf_bytes(&d->name);
    uint64_t flags = get_number(d);
    for (uint64_t n = get_number(d); n && !d->in.bad; n--) put_field(d);
    put_rule(d);
    put_language(d);
    if (d->version >= VERSION_INDEX_ALL) (void)get_number(d);
    if (flags & HAS_STOP_WORDS) put_list(d, "STOPWORDS");
    for (uint64_t n = flags & HAS_SYNONYMS ? get_number(d) : 0; n && !d->in.bad; n--) {
        (void)get_text(d);
        get_texts(d, &d->aliases); /* the synonym's groups, which the real aliases replace */
    }
    uint64_t lifetime_s = get_number(d) / 1000;
    get_texts(d, &d->aliases);
    if (flags & IS_TEMPORARY) put_number(&d->head, "TEMPORARY", (double)lifetime_s);
    put_word(&d->head, "SCHEMA");
    buf_append_bytes(&d->head, buf_bytes(&d->fields));
    if (!p) return;
    (void)emit(p, name, buf_bytes(&d->head), buf_bytes(&d->aliases));
    if (flags & HAS_SYNONYMS) report(p, name, "its synonyms are left out, because synod has none");
    if (flags & HAS_PHONETICS) report(p, name, "PHONETIC is left out, because synod lacks it");
}

static bool read_all(struct decoder *d, struct bytes record, struct rdb_parse *p)
{
    d->in = reader_of(record);
    (void)get_number(d); /* whether the record precedes the keys */
    uint64_t n = get_number(d);
    d->in.bad |= n && (d->version < VERSION_MIN || d->version > VERSION_MAX);
    for (; n && !d->in.bad; n--) read_index(d, p);
    return !d->in.bad && reader_remaining(&d->in) == 1;
}

bool rdb_read_redisearch(struct rdb_parse *p, unsigned version, struct bytes record)
{
    struct decoder d = {.version = version};
    if (read_all(&d, record, NULL))
        (void)read_all(&d, record, p);
    else
        report(p, BYTES(""), "not created, because RediSearch has used an unknown format");
    buf_deinit(&d.plain);
    buf_deinit(&d.name);
    buf_deinit(&d.head);
    buf_deinit(&d.fields);
    buf_deinit(&d.aliases);
    return !p->stopped;
}

/* A definition is a Protocol Buffers message: field 1 has the value 1, field 2 is an optional
 * number, and field 3 is the schema, whose first field is the name. Other strings hold data. */
static bool find_valkey_name(struct bytes message, struct bytes *name)
{
    struct reader r = reader_of(message);
    if (reader_u8(&r) != 0x08 || reader_u8(&r) != 1) return false;
    uint8_t field = reader_u8(&r);
    if (field == 0x10) {
        (void)reader_varint(&r);
        field = reader_u8(&r);
    }
    if (field != 0x1a || reader_varint(&r) != reader_remaining(&r) || reader_u8(&r) != 0x0a)
        return false;
    *name = reader_blob(&r);
    return !r.bad;
}

void rdb_report_valkey_search(struct rdb_parse *p, struct bytes record)
{
    const char *problem = "not created, because synod cannot read valkey-search's dump format";
    struct decoder d = {.in = reader_of(record)};
    struct bytes name;
    bool found = false;
    while (skip_numbers(&d), !d.in.bad && reader_remaining(&d.in)) {
        (void)reader_u8(&d.in);
        struct bytes message = rdb_get_string(&d.in, &d.plain);
        if (!d.in.bad && find_valkey_name(message, &name)) {
            report(p, name, problem);
            found = true;
        }
    }
    if (!found) report(p, BYTES(""), problem);
    buf_deinit(&d.plain);
}

/* The field has two blobs, the definition and the aliases. A dump of 0.11 has only the definition's
 * own blobs, of which there are at least four. */
bool rdb_read_own_index(struct rdb_parse *p, struct bytes index)
{
    struct reader parts = reader_of(index), r = reader_of(reader_blob(&parts));
    struct bytes aliases = reader_blob(&parts);
    if (reader_remaining(&parts)) r = reader_of(index), aliases = (struct bytes){0};
    struct bytes name = reader_blob(&r);
    r.bad |= parts.bad;
    return rdb_check_reader(p, &r, "an index definition") &&
           emit(p, name, reader_take(&r, reader_remaining(&r)), aliases);
}
