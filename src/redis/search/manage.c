#include "redis/search/manage.h"
#include "base/array.h"
#include "rdb/format.h"
#include "redis/search/catalog.h"
#include "redis/search/doc_set.h"
#include "redis/search/rows.h"
#include "ring/slot.h"
#include "shard/key_layout.h"
#include "shard/lookahead.h"

/* One transaction of FT.DROPINDEX DD takes this many documents from a group that has all slots, and
 * at least the minimum from each group. */
#define DELETE_KEYS_MAX  1024
#define DELETE_KEYS_MIN  128
#define DELETE_BYTES_MAX (128u << 10) /* of keys and records */
/* A listing of keys skips the rows that earlier transactions have deleted. The view cannot count
 * those, so this estimate moves the listing to a pool thread. */
#define LISTING_NS 20000000
/* FT.INFO waits for the backfill of an index that is younger than this. LangChain numbers new keys
 * by num_docs, so a count that is too low makes it overwrite documents. */
#define INFO_WAIT_MS 1000

/* ---- changing the catalog ---- */

static bool store_catalog(struct view *v, const struct buf *row)
{
    struct scatter_parts groups = {0};
    SCOPED_BUF key = {0};
    for (uint32_t i = 0, all = scatter_lock_catalog(v, &groups); all && i < groups.count; i++) {
        keys_kind(&key, groups.part[i].slot_lo, KEYS_INDEX_CATALOG);
        view_put(v, buf_bytes(&key), buf_bytes(row));
    }
    scatter_parts_deinit(&groups);
    return !v->missed;
}

/* Builds the catalog with the index `s`, which is new or revived. Other dropped indexes remain if
 * `keeps_dropped` is set. Returns false if the result exceeds a limit. */
static bool add_index(const struct view *v, const struct catalog *c, const struct schema *s,
                      bool keeps_dropped, struct buf *row)
{
    struct catalog_entry e;
    uint32_t count = 0;
    bool revived = false;
    buf_clear(row);
    catalog_put_head(row, c->next_id + 1);
    for (struct reader r = reader_of(c->entries); catalog_next(&r, &e);) {
        bool same_name = bytes_equal(e.name, s->name);
        if (same_name &&
            (bytes_equal(e.definition, s->definition) || MUTANT(revives_other_schema))) {
            e.dropped_ms = 0;
            revived = true;
        }
        if (!e.dropped_ms || (keeps_dropped && !same_name)) {
            catalog_put_entry(row, &e);
            count++;
        }
    }
    e = (struct catalog_entry){c->next_id, .definition = s->definition, .created_ms = v->now_ms};
    if (!revived) {
        catalog_put_entry(row, &e);
        count++;
    }
    return count <= CATALOG_INDEXES_MAX && row->size <= CATALOG_BYTES_MAX;
}

static void create(struct view *v, const struct cmd_args *a, const struct schema *s,
                   struct reply *out)
{
    struct catalog c;
    struct catalog_entry e;
    SCOPED_BUF row = {0};
    if (v->db) return reply_error(out, "Cannot create index on db != 0");
    if (!catalog_permits(v, a, s, true, out) || !catalog_read(v, &c)) return;
    if (catalog_find(&c, s->name, &e)) return reply_error(out, "Index already exists");
    if (c.next_id > INT32_MAX)
        return reply_error(out, "ERR the cluster has used all its index ids; export the data to a "
                                "new cluster");
    if (!add_index(v, &c, s, true, &row) && !add_index(v, &c, s, false, &row))
        reply_errorf(out,
                     "ERR a cluster can have at most %u indexes, with definitions of %u KiB in "
                     "total; drop an index first",
                     CATALOG_INDEXES_MAX, CATALOG_BYTES_MAX >> 10);
    else if (store_catalog(v, &row))
        reply_ok(out);
}

void ft_create(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct buf definition = {0}, error = {0};
    /* schema_parse rejects a definition that was cut, because it is too long. */
    for (uint32_t i = 1; i < a->count && definition.size <= SCHEMA_BYTES_MAX; i++)
        buf_blob(&definition,
                 bytes_of(a->v[i].data,
                          a->v[i].size < SCHEMA_BYTES_MAX ? a->v[i].size : SCHEMA_BYTES_MAX));
    struct schema *s = schema_parse(buf_bytes(&definition), &error);
    s ? create(v, a, s, out) : reply_error_bytes(out, buf_bytes(&error));
    schema_free(s);
    buf_deinit(&definition);
    buf_deinit(&error);
}

/* Drops the index `id`, if it is not 0, and removes those dropped at or before `purge_ms`. */
static void drop(struct view *v, uint32_t id, int64_t purge_ms, struct reply *out)
{
    struct catalog c;
    struct catalog_entry e;
    SCOPED_BUF row = {0};
    bool changed = id;
    if (!catalog_read(v, &c)) return;
    catalog_put_head(&row, c.next_id);
    for (struct reader r = reader_of(c.entries); catalog_next(&r, &e);) {
        if (e.id == id) e.dropped_ms = v->now_ms > 0 ? v->now_ms : 1;
        if (e.dropped_ms && e.dropped_ms <= purge_ms)
            changed = true;
        else
            catalog_put_entry(&row, &e);
    }
    if (!changed || store_catalog(v, &row)) reply_ok(out);
}

void ft_purge(struct view *v, const struct cmd_args *a, struct reply *out)
{
    int64_t purge_ms;
    if (!bytes_to_i64(a->v[2], &purge_ms)) return reply_error(out, ERR_NOT_INTEGER);
    drop(v, 0, purge_ms, out);
}

/* Replies with the records that a dump file has for the indexes. */
static void reply_dump(struct view *v, const struct cmd_args *a, const struct catalog *c,
                       struct reply *out)
{
    struct catalog_entry e;
    SCOPED_BUF records = {0};
    bool permitted = true;
    for (struct reader r = reader_of(c->entries); permitted && catalog_next(&r, &e);) {
        if (e.dropped_ms) continue;
        struct schema *s = catalog_schema(v, &e);
        permitted = s && catalog_permits(v, a, s, false, out);
        if (s) schema_free(s);
        rdb_put_index(&records, e.definition);
    }
    if (permitted) reply_bulk(out, buf_bytes(&records));
}

void ft_list(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct catalog c;
    struct catalog_entry e;
    size_t count = 0;
    if (a->count > 2 || (a->count == 2 && !bytes_equal_nocase(a->v[1], "dump")))
        return reply_error(out, ERR_SYNTAX);
    if (!catalog_read(v, &c)) return;
    if (a->count == 2) return reply_dump(v, a, &c, out);
    for (struct reader r = reader_of(c.entries); catalog_next(&r, &e);) count += !e.dropped_ms;
    reply_set(out, count);
    for (struct reader r = reader_of(c.entries); catalog_next(&r, &e);)
        if (!e.dropped_ms) reply_bulk(out, e.name);
}

/* ---- the state of an index in all groups ---- */

/* The request of SCATTER_INFO is the index's id:4, lists_keys:1, and the keys that the counts must
 * leave out, as blobs. The answer has the counts as varints, and then blobs: either some documents'
 * keys, or the key and the cause of one failure. */
struct listing {
    struct buf *out;
    size_t keys_max, bytes;
};

static bool list_key(void *ctx, struct bytes key, struct bytes record)
{
    struct listing *l = ctx;
    buf_blob(l->out, key);
    l->bytes += key.size + record.size;
    return --l->keys_max && l->bytes < DELETE_BYTES_MAX;
}

static bool list_failure(void *answer, struct bytes key, struct bytes cause)
{
    buf_blob(answer, key);
    buf_blob(answer, cause);
    return false;
}

static void put_counts(struct buf *out, const struct index_counts *c)
{
    buf_varint(out, c->documents);
    buf_varint(out, c->words);
    buf_varint(out, c->failures);
    buf_varint(out, c->slots_pending);
}

void ft_answer_info(struct view *v, struct bytes request, struct buf *answer)
{
    struct reader in = reader_of(request);
    uint32_t id = reader_u32(&in), slots = (uint32_t)(v->slot_hi - v->slot_lo);
    struct listing keys = {answer, DELETE_KEYS_MAX * slots / SLOT_COUNT};
    struct catalog c;
    struct catalog_entry e;
    struct index_rows rows;
    if (!catalog_read_local(v, &c)) return;
    if (!catalog_find_id(&c, id, &e)) /* the running transaction has created the index */
        return put_counts(answer, &(struct index_counts){.slots_pending = slots});
    struct schema *s = catalog_schema(v, &e);
    if (!s) return;
    if (keys.keys_max < DELETE_KEYS_MIN) keys.keys_max = DELETE_KEYS_MIN;
    bool lists_keys = reader_u8(&in), read = rows_open(&rows, v, s, id);
    read = read && (!lists_keys || view_work(v, LISTING_NS));
    for (struct bytes key; read && (key = reader_blob(&in), !in.bad);)
        read = rows_discount(&rows, key);
    if (read) {
        put_counts(answer, &rows.counts);
        (void)(lists_keys ? rows_each_record(&rows, list_key, &keys)
                          : rows_each_failure(&rows, list_failure, answer));
    }
    rows_close(&rows);
    schema_free(s);
}

struct index_state {
    struct catalog_entry entry; /* its bytes must not be used */
    struct schema *schema;
    struct doc_set changed; /* by the running transaction */
    struct index_counts counts;
    struct buf blobs; /* of the first answers, up to about twice DELETE_BYTES_MAX */
};

static void state_deinit(struct view *v, struct index_state *s)
{
    doc_set_deinit(v, &s->changed);
    schema_free(s->schema);
    buf_deinit(&s->blobs);
}

/* Returns false after a miss, or after an error reply. */
static bool state_open(struct view *v, const struct cmd_args *a, const char *unknown, bool writes,
                       struct index_state *s, struct reply *out)
{
    struct catalog c;
    if (!catalog_read(v, &c)) return false;
    if (!catalog_find(&c, a->v[1], &s->entry)) {
        reply_error(out, unknown);
        return false;
    }
    s->schema = catalog_schema(v, &s->entry);
    return s->schema && catalog_permits(v, a, s->schema, writes, out) &&
           doc_set_add_changes(v, &s->changed, s->schema);
}

static bool state_read(struct view *v, struct index_state *s, bool lists_keys, bool locks)
{
    SCOPED_BUF request = {0};
    struct scatter_parts parts = {0};
    buf_u32(&request, s->entry.id);
    buf_u8(&request, lists_keys);
    if (!lists_keys) doc_set_write(&s->changed, &request);
    struct scatter all = {SCATTER_INFO, buf_bytes(&request)};
    if (locks) all.prefixes = s->schema->prefixes;
    s->counts = (struct index_counts){0};
    buf_clear(&s->blobs);
    for (uint32_t i = 0, read = scatter_read(v, &all, &parts); read && i < parts.count; i++) {
        struct reader in = reader_of(parts.part[i].answer);
        s->counts.documents += reader_varint(&in);
        s->counts.words += reader_varint(&in);
        s->counts.failures += reader_varint(&in);
        s->counts.slots_pending += (uint32_t)reader_bounded(&in, SLOT_COUNT);
        if (s->blobs.size < DELETE_BYTES_MAX / 2)
            buf_append_bytes(&s->blobs, reader_take(&in, reader_remaining(&in)));
    }
    scatter_parts_deinit(&parts);
    return !v->missed;
}

/* A transaction that has changed the catalog must not wait, because it may have created the index.
 */
static bool may_wait(const struct view *v)
{
    return !view_has_written(v, bytes_of((const uint8_t[]){0, 0, KEYS_INDEX_CATALOG}, 3));
}

/* ---- FT.DROPINDEX ---- */

/* The index has not seen the transaction's own writes, so their keys are checked again. */
static void delete_keys(struct view *v, struct index_state *s)
{
    struct record_parts parts = {0};
    struct lookahead ahead = {0};
    struct object o;
    doc_set_write(&s->changed, &s->blobs);
    struct reader r = reader_of(buf_bytes(&s->blobs));
    for (struct reader all = r; reader_remaining(&all);)
        (void)view_touch(v, reader_blob(&all), true);
    while (reader_remaining(&r) && lookahead_continue(v, &ahead)) {
        if (object_peek(v, reader_blob(&r), &o) == OBJECT_MISSED) continue;
        if (o.type != (s->schema->on_json ? OBJECT_JSON : OBJECT_HASH)) continue;
        if (!doc_set_find(&s->changed, o.key) ||
            record_build(v, s->schema, &o, 0, &parts) == RECORD_BUILT)
            object_delete(v, &o);
    }
    lookahead_end(v, &ahead);
    record_parts_deinit(&parts);
}

/* Returns true if s->blobs has the keys of all documents. Otherwise deletes those that it has, or
 * replies with an error. */
static bool list_documents(struct view *v, struct index_state *s, bool locks, struct reply *out)
{
    static const char building[] = "TRYAGAIN FT.DROPINDEX DD needs a complete index, and this one "
                                   "is still being built; see percent_indexed in FT.INFO";
    uint64_t count = 0;
    if (!view_require_coordinator(v) || !state_read(v, s, true, locks)) return false;
    if (s->counts.slots_pending && !MUTANT(drop_ignores_backfill)) {
        may_wait(v) ? scatter_retry(v, out, building) : reply_error(out, building);
        return false;
    }
    for (struct reader r = reader_of(buf_bytes(&s->blobs)); reader_blob(&r), !r.bad;) count++;
    if (count == s->counts.documents || MUTANT(drop_deletes_one_page)) return true;
    if (v->ends_transaction) delete_keys(v, s);
    reply_error(out, v->ends_transaction ? ERR_PARTLY_DONE
                                         : "ERR the index has too many documents for DD inside a "
                                           "transaction or script; send the command alone");
    return false;
}

/* Returns true if no document remains. Only the last transaction locks the prefixes, because a
 * series of such locks would stop all writers. */
static bool delete_documents(struct view *v, struct index_state *s, struct reply *out)
{
    if (v->ends_transaction && !list_documents(v, s, MUTANT(drop_stops_writers), out)) return false;
    if (!list_documents(v, s, true, out)) return false;
    delete_keys(v, s);
    return !v->missed;
}

/* The word `option` reverses `deletes`. Older versions of redis-py send it empty to omit it. */
static void drop_named(struct view *v, const struct cmd_args *a, const char *option, bool deletes,
                       struct reply *out)
{
    struct index_state s = {0};
    bool has_option = a->count > 2 && a->v[2].size;
    if (a->count > 3 || (has_option && !bytes_equal_nocase(a->v[2], option)))
        return reply_error(out, ERR_SYNTAX);
    deletes ^= has_option;
    if (state_open(v, a, "Unknown Index name", true, &s, out) &&
        (!deletes || delete_documents(v, &s, out)))
        drop(v, s.entry.id, 0, out);
    state_deinit(v, &s);
}

void ft_dropindex(struct view *v, const struct cmd_args *a, struct reply *out)
{
    drop_named(v, a, "dd", false, out);
}

void ft_drop(struct view *v, const struct cmd_args *a, struct reply *out)
{
    drop_named(v, a, "keepdocs", true, out);
}

/* ---- FT.INFO ---- */

static void put_text(struct reply *out, const char *name, const char *value)
{
    reply_simple(out, name);
    reply_simple(out, value);
}

static void put_bytes(struct reply *out, const char *name, struct bytes value)
{
    reply_simple(out, name);
    reply_bulk(out, value);
}

static void put_number(struct reply *out, const char *name, uint64_t value)
{
    reply_simple(out, name);
    reply_i64(out, (int64_t)value);
}

static uint64_t vector_option(const struct schema_field *f, const char *name, int64_t number)
{
    for (struct reader r = reader_of(f->vector_options); reader_remaining(&r);) {
        bool found = bytes_equal_nocase(reader_blob(&r), name);
        struct bytes value = reader_blob(&r);
        if (found) (void)bytes_to_i64(value, &number);
    }
    return (uint64_t)number;
}

/* Returns the number of pairs. */
static size_t put_options(struct reply *out, const struct schema_field *f)
{
    static const char *const elements[] = {"FLOAT32", "FLOAT64", "FLOAT16", "BFLOAT16"};
    static const char *const metrics[] = {"L2", "IP", "COSINE"};
    if (f->type == FIELD_TEXT) {
        reply_simple(out, "WEIGHT");
        reply_double(out, f->weight);
        return 1;
    }
    if (f->type == FIELD_TAG) {
        put_bytes(out, "SEPARATOR", bytes_of(&f->separator, !!f->separator));
        return 1;
    }
    if (f->type != FIELD_VECTOR) return 0;
    put_text(out, "algorithm", f->vector.approximate ? "HNSW" : "FLAT");
    put_text(out, "data_type", elements[f->vector.element]);
    put_number(out, "dim", f->vector.dimensions);
    put_text(out, "distance_metric", metrics[f->vector.metric]);
    if (!f->vector.approximate) return 4;
    put_number(out, "M", vector_option(f, "m", 16));
    put_number(out, "ef_construction", vector_option(f, "ef_construction", 200));
    return 6;
}

/* RESP2 has the flags after the pairs, and RESP3 has them in a further pair. */
static void put_field(struct reply *out, const struct schema_field *f)
{
    static const char *const types[] = {"TAG", "NUMERIC", "TEXT", "GEO", "VECTOR"};
    static const char *const flags[] = {"CASESENSITIVE", "SORTABLE",    "UNF",
                                        "NOSTEM",        "NOINDEX",     "WITHSUFFIXTRIE",
                                        "INDEXEMPTY",    "INDEXMISSING"};
    const bool has[] = {f->case_sensitive, f->sortable,    f->unnormalized, f->no_stem,
                        f->no_index,       f->suffix_trie, f->index_empty,  f->index_missing};
    size_t start = out->out->size, count = 0;
    put_bytes(out, "identifier", f->source);
    put_bytes(out, "attribute", f->name);
    put_text(out, "type", types[f->type]);
    size_t pairs = 3 + put_options(out, f);
    for (size_t i = 0; i < COUNT_OF(has); i++) count += has[i];
    if (out->version == 3) {
        reply_simple(out, "flags");
        reply_array(out, count);
    }
    for (size_t i = 0; i < COUNT_OF(has); i++)
        if (has[i]) reply_simple(out, flags[i]);
    size_t end = out->out->size;
    out->version == 3 ? reply_map(out, pairs + 1) : reply_array(out, 2 * pairs + count);
    reply_move_header(out, end, start);
}

static void put_definition(struct reply *out, const struct schema *s)
{
    size_t count = 0;
    reply_simple(out, "index_definition");
    reply_map(out, 4);
    put_text(out, "key_type", s->on_json ? "JSON" : "HASH");
    for (struct reader r = reader_of(s->prefixes); reader_blob(&r), !r.bad;) count++;
    reply_simple(out, "prefixes");
    reply_array(out, count);
    for (struct reader r = reader_of(s->prefixes); count--;) reply_bulk(out, reader_blob(&r));
    put_text(out, "default_language", s->language);
    reply_simple(out, "default_score");
    reply_double(out, s->score);
}

/* Writes nil for the statistics of RediSearch's memory structures, which synod does not have. */
static void put_absent_statistics(struct reply *out)
{
    static const char *const names[] = {"max_doc_id",
                                        "num_terms",
                                        "num_records",
                                        "inverted_sz_mb",
                                        "vector_index_sz_mb",
                                        "total_inverted_index_blocks",
                                        "offset_vectors_sz_mb",
                                        "doc_table_size_mb",
                                        "sortable_values_size_mb",
                                        "key_table_size_mb",
                                        "records_per_doc_avg",
                                        "bytes_per_record_avg",
                                        "offsets_per_term_avg",
                                        "offset_bits_per_record_avg"};
    for (size_t i = 0; i < COUNT_OF(names); i++) {
        reply_simple(out, names[i]);
        reply_nil(out);
    }
}

/* node-redis 4 reads the entries up to stopwords_list by their positions, and throws an exception
 * unless gc_stats and cursor_stats are arrays. */
static void put_info(struct reply *out, const struct index_state *state)
{
    const struct schema *s = state->schema;
    const struct index_counts *c = &state->counts;
    struct reader failure = reader_of(buf_bytes(&state->blobs));
    struct bytes key = reader_blob(&failure), cause = reader_blob(&failure);
    reply_map(out, 26u + s->own_stop_words);
    put_bytes(out, "index_name", s->name);
    reply_simple(out, "index_options");
    reply_array(out, 0);
    put_definition(out, s);
    reply_simple(out, "attributes");
    reply_array(out, s->field_count);
    for (uint32_t i = 0; i < s->field_count; i++) put_field(out, &s->field[i]);
    put_number(out, "num_docs", c->documents);
    put_absent_statistics(out);
    put_number(out, "hash_indexing_failures", c->failures);
    put_number(out, "indexing", c->slots_pending > 0);
    reply_simple(out, "percent_indexed");
    reply_double(out, 1 - (double)c->slots_pending / SLOT_COUNT);
    reply_simple(out, "gc_stats");
    reply_map(out, 0);
    reply_simple(out, "cursor_stats");
    reply_map(out, 0);
    if (s->own_stop_words) {
        reply_simple(out, "stopwords_list");
        reply_array(out, s->stop_word_count);
        for (uint32_t i = 0; i < s->stop_word_count; i++) reply_bulk(out, s->stop_word[i]);
    }
    put_number(out, "num_words", c->words);
    reply_simple(out, "Index Errors");
    reply_map(out, 3);
    put_number(out, "indexing failures", c->failures);
    put_bytes(out, "last indexing error", failure.bad ? BYTES("N/A") : cause);
    put_bytes(out, "last indexing error key", failure.bad ? BYTES("N/A") : key);
}

static bool count_own_writes(struct view *v, struct index_state *s)
{
    struct record_parts parts = {0};
    struct object o;
    for (size_t i = 0; i < s->changed.count && !MUTANT(info_ignores_own_writes); i++) {
        if (object_get_stored(v, 0, s->changed.item[i].key, &o) == OBJECT_MISSED) break;
        enum record_result result = record_build(v, s->schema, &o, 0, &parts);
        s->counts.failures += result == RECORD_INVALID;
        if (result == RECORD_BUILT) {
            s->counts.documents++;
            s->counts.words += record_length(buf_bytes(&parts.record));
        }
    }
    record_parts_deinit(&parts);
    return !v->missed;
}

void ft_info(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct index_state s = {0};
    if (state_open(v, a, "Unknown index name", false, &s, out) && state_read(v, &s, false, true) &&
        count_own_writes(v, &s)) {
        int64_t age_ms = v->now_ms - s.entry.created_ms;
        if (s.counts.slots_pending && age_ms < INFO_WAIT_MS && age_ms > -INFO_WAIT_MS &&
            may_wait(v))
            scatter_retry(v, out, "TRYAGAIN the index has just been created; send FT.INFO again");
        else
            put_info(out, &s);
    }
    state_deinit(v, &s);
}
