/* FT.INFO (redis.io/commands/ft.info). */
#include "base/array.h"
#include "ext/search/index_state.h"
#include "ext/search/manage.h"
#include "ext/search/search.h"
#include "ring/slot.h"

/* FT.INFO waits for the backfill of an index that is younger than this. LangChain numbers new keys
 * by num_docs, so a count that is too low makes it overwrite documents. */
#define INFO_WAIT_MS 1000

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
    static const char *const elements[] = {"FLOAT32",  "FLOAT64", "FLOAT16",
                                           "BFLOAT16", "INT8",    "UINT8"};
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

/* RESP2 has the flags after the pairs, and RESP3 has them in a further pair. valkey-search has only
 * pairs. */
static void put_field(struct reply *out, const struct schema_field *f, bool is_valkey)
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
        if (has[i]) is_valkey ? put_text(out, flags[i], "1") : reply_simple(out, flags[i]);
    if (is_valkey) count *= 2;
    size_t end = out->out->size;
    out->version == 3 ? reply_map(out, pairs + 1) : reply_array(out, 2 * pairs + count);
    reply_move_header(out, end, start);
}

static void put_definition(struct reply *out, const struct schema *s)
{
    size_t count = 0;
    reply_simple(out, "index_definition");
    reply_map(out, 4u + !!s->score_source.size);
    put_text(out, "key_type", s->on_json ? "JSON" : "HASH");
    for (struct reader r = reader_of(s->prefixes); reader_blob(&r), !r.bad;) count++;
    reply_simple(out, "prefixes");
    reply_array(out, count);
    for (struct reader r = reader_of(s->prefixes); count--;) reply_bulk(out, reader_blob(&r));
    put_text(out, "default_language", s->language);
    reply_simple(out, "default_score");
    reply_double(out, s->score);
    if (s->score_source.size) put_bytes(out, "score_field", s->score_source);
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

/* synod does not count cursors by index, so these entries have no values. */
static void put_cursor_statistics(struct reply *out)
{
    static const char *const names[] = {"global_idle", "global_total", "index_capacity",
                                        "index_total"};
    reply_simple(out, "cursor_stats");
    reply_map(out, COUNT_OF(names));
    for (size_t i = 0; i < COUNT_OF(names); i++) {
        reply_simple(out, names[i]);
        reply_nil(out);
    }
}

/* node-redis 4 reads the entries up to stopwords_list by their positions, and throws an exception
 * unless gc_stats and cursor_stats are arrays. */
static void put_info(struct reply *out, const struct index_state *state, bool is_valkey)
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
    for (uint32_t i = 0; i < s->field_count; i++) put_field(out, &s->field[i], is_valkey);
    put_number(out, "num_docs", c->documents);
    put_absent_statistics(out);
    put_number(out, "hash_indexing_failures", c->failures);
    put_number(out, "indexing", c->slots_pending > 0);
    reply_simple(out, "percent_indexed");
    reply_double(out, 1 - (double)c->slots_pending / SLOT_COUNT);
    reply_simple(out, "gc_stats");
    reply_map(out, 0);
    put_cursor_statistics(out);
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
    for (size_t i = 0; i < s->changed.count; i++) {
        if (object_get_stored(v, 0, s->changed.item[i].key, &o) == OBJECT_MISSED) break;
        enum record_result result = record_build(v, s->schema, &o, 0, &parts);
        index_counts_add_record(&s->counts, result, buf_bytes(&parts.record));
    }
    record_parts_deinit(&parts);
    return !v->missed;
}

/* While FT.ALTER builds an index, the one that it has replaced knows the documents. */
static bool read_counts(struct view *v, struct index_state *s)
{
    struct catalog c;
    struct catalog_entry replaced;
    if (!index_state_read(v, s, STATE_COUNTS, true)) return false;
    uint32_t slots_pending = s->counts.slots_pending;
    if (slots_pending && catalog_read(v, &c) &&
        catalog_find_replaced(&c, s->schema->name, &replaced)) {
        s->entry.id = replaced.id;
        (void)index_state_read(v, s, STATE_COUNTS, true);
        s->counts.slots_pending = slots_pending;
    }
    return count_own_writes(v, s);
}

void ft_info(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct index_state s = {0};
    bool is_valkey = a->count > 2 && bytes_equal_nocase(a->v[2], SEARCH_VALKEY_OPTION);
    if (a->count > 2 && !is_valkey) return reply_error(out, ERR_SYNTAX);
    if (index_state_open(v, a, "Unknown index name", CATALOG_READS, &s, out) &&
        read_counts(v, &s)) {
        int64_t age_ms = v->now_ms - s.entry.created_ms;
        if (s.counts.slots_pending && age_ms < INFO_WAIT_MS && age_ms > -INFO_WAIT_MS && !s.is_new)
            scatter_retry(v, out, "the index has just been created; send FT.INFO again");
        else
            put_info(&(struct reply){out->out, is_valkey ? 2 : out->version}, &s, is_valkey);
    }
    index_state_deinit(v, &s);
}
