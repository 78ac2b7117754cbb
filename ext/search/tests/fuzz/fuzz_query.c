/* libFuzzer target for the parser of search queries, and for matching. The first byte selects the
 * dialect and options, and the rest is the query. A rejected query must have an error text, and a
 * match must not depend on whether scores are computed. */
#include "ext/search/match.h"
#include "ext/search/search_run.h"
#include "ring/slot.h"

#include <math.h>
#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct buf blobs_of(const char *words, char separator)
{
    struct buf blobs = {0};
    for (const char *end; *words; words = end + !!*end) {
        end = strchrnul(words, separator);
        buf_blob(&blobs, bytes_of(words, (size_t)(end - words)));
    }
    return blobs;
}

static void build_record(struct view *v, const struct schema *s, struct record_parts *parts)
{
    struct buf fields =
        blobs_of("a;red oak oak;b;walking to the oaks;g;10,50;n;5;t;x,y;v;abcd", ';');
    struct object o = {
        .type = OBJECT_HASH, .expire_ms = -1, .string = buf_bytes(&fields), .count = 6};
    if (record_build(v, s, &o, 0, parts) != RECORD_BUILT) abort();
    buf_deinit(&fields);
}

static void check_match(struct view *v, const struct schema *s, struct query *q,
                        struct bytes record)
{
    double *idf = calloc(q->word_count + 1, sizeof *idf);
    for (uint32_t i = 0; i < q->word_count; i++) idf[i] = match_idf(10, i % 11);
    struct search_run run = {.search.view = v};
    struct matcher m = {
        .search = &run.search, .view = v, .schema = s, .query = q, .average_length = 4};
    bool matches = match_record(&m, BYTES("k"), record);
    m.idf = idf;
    if (match_record(&m, BYTES("k"), record) != matches || isnan(m.score) || m.score < 0) abort();
    matcher_deinit(&m);
    free(idf);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (!size) return 0;
    struct bytes params[] = {BYTES("p"), BYTES("oak"),  BYTES("n"), BYTES("5"),
                             BYTES("q"), BYTES("abcd"), BYTES("e"), BYTES("")};
    struct query_options options = {.dialect = 1 + (data[0] & 1),
                                    .verbatim = data[0] & 2,
                                    .in_order = data[0] & 4,
                                    .slop = data[0] & 8 ? 1 : QUERY_ANY_SLOP,
                                    .params = {params, sizeof params / sizeof *params}};
    struct buf error = {0},
               definition = blobs_of(
                   "ix SCHEMA a TEXT NOSTEM INDEXEMPTY b TEXT t TAG INDEXMISSING n NUMERIC g GEO "
                   "v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2",
                   ' ');
    struct schema *s = schema_parse(buf_bytes(&definition), &error);
    struct record_parts parts = {0};
    struct query q = {0};
    struct view v;
    view_init(&v);
    view_begin(&v, &(struct view_source){0}, 0, 0, 0, 0, SLOT_COUNT);
    build_record(&v, s, &parts);

    bool parsed = query_parse(&q, &v, s, bytes_of(data + 1, size - 1), &options, &error);
    if (parsed == (error.size > 0)) abort();
    if (parsed) check_match(&v, s, &q, buf_bytes(&parts.record));

    query_deinit(&q);
    record_parts_deinit(&parts);
    view_deinit(&v);
    schema_free(s);
    buf_deinit(&error), buf_deinit(&definition);
    return 0;
}
