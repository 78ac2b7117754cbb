/* Tests of schemas, words, terms and records (ext/search). */
#include "base/hash.h"
#include "base/prng.h"
#include "ext/search/record.h"
#include "redis/world.h"

#include <math.h>
#include <utf8proc.h>

/* Parses arguments that are separated by spaces. */
static struct schema *try_schema(const char *line, struct buf *error)
{
    struct buf blobs = {0};
    for (size_t size; *line; line += size + (line[size] == ' '))
        buf_blob(&blobs, bytes_of(line, size = strcspn(line, " ")));
    struct schema *s = schema_parse(buf_bytes(&blobs), error);
    buf_deinit(&blobs);
    return s;
}

struct fixture {
    struct world w;
    struct schema *s;
    struct record_parts parts;
    struct buf text;
};

static void fixture_init(struct fixture *f, const char *definition)
{
    *f = (struct fixture){0};
    world_init(&f->w);
    f->s = try_schema(definition, &f->text);
    EXPECT_BYTES(buf_bytes(&f->text), "");
}

static void fixture_deinit(struct fixture *f)
{
    world_deinit(&f->w);
    schema_free(f->s);
    record_parts_deinit(&f->parts);
    buf_deinit(&f->text);
}

static enum record_result build_in(struct fixture *f, struct view *v, int64_t now_ms)
{
    struct object o;
    assert_int_equal(object_get_stored(v, 0, BYTES("k"), &o), OBJECT_OK);
    return record_build(v, f->s, &o, now_ms, &f->parts);
}

/* Replaces the key k with a command, and builds its record. */
static enum record_result build(struct fixture *f, const char *command)
{
    (void)world_run(&f->w, "del k");
    assert_true(strncmp(world_run(&f->w, command), "ERR", 3) != 0);
    return build_in(f, world_begin(&f->w), 0);
}

/* Lists the terms of a field as "term*frequency@position@position". */
static struct bytes terms(struct fixture *f, uint8_t field)
{
    struct record_term t;
    buf_clear(&f->text);
    for (struct reader r = record_terms(buf_bytes(&f->parts.record), field);
         record_next_term(&r, &t);) {
        if (f->text.size) buf_u8(&f->text, ' ');
        if (f->s->field[field].type == FIELD_NUMERIC)
            buf_printf(&f->text, "%g", term_number(t.term));
        else
            buf_append_bytes(&f->text, term_text(t.term));
        buf_printf(&f->text, "*%u", t.frequency);
        unsigned position = 0;
        for (struct reader p = reader_of(t.positions); reader_remaining(&p);)
            buf_printf(&f->text, "@%u", position += (unsigned)reader_varint(&p));
    }
    return buf_bytes(&f->text);
}

static struct bytes sort_key(struct fixture *f, uint8_t field)
{
    buf_clear(&f->text);
    bool found = record_sort_key(buf_bytes(&f->parts.record), f->s, field, world_begin(&f->w),
                                 BYTES("k"), &f->text);
    return found ? buf_bytes(&f->text) : BYTES("none");
}

static bool in_range(const struct term_range *r, const struct term *t)
{
    return bytes_compare(term_bytes(&r->lo), term_bytes(t)) <= 0 &&
           bytes_compare(term_bytes(t), term_bytes(&r->hi)) < 0;
}

TEST(a_schema_keeps_its_options_and_fields_may_be_named_like_options)
{
    struct fixture f;
    fixture_init(&f, "ix PREFIX 2 a: b: LANGUAGE German STOPWORDS 2 Und der NOOFFSETS SCHEMA "
                     "t TEXT NOSTEM WEIGHT 2.5 SORTABLE UNF weight AS w TAG SEPARATOR ; "
                     "separator NUMERIC v VECTOR HNSW 8 M 16 DIM 3 TYPE BFLOAT16 "
                     "DISTANCE_METRIC cosine INDEXMISSING");
    const struct schema_field *field = f.s->field;
    assert_int_equal(f.s->field_count, 4);
    assert_true(field[0].no_stem && field[0].weight == 2.5 && field[0].unnormalized);
    assert_true(schema_field_named(f.s, BYTES("w")) == 1 && field[1].separator == ';');
    assert_true(field[3].vector.approximate && field[3].vector.element == VECTOR_BFLOAT16 &&
                field[3].vector.metric == VECTOR_COSINE && field[3].vector.dimensions == 3);
    assert_true(schema_covers(f.s, BYTES("b:")) && !schema_covers(f.s, BYTES("b")));
    assert_true(schema_is_stop_word(f.s, BYTES("und")) && !schema_is_stop_word(f.s, BYTES("the")));
    assert_string_equal(f.s->language, "german");
    fixture_deinit(&f);
}

TEST(a_schema_error_names_its_cause)
{
    static const char *const cases[][2] = {
        {"ix", "needs SCHEMA"},
        {"ix TEMPORARY 5 SCHEMA a TAG", "unsupported option 'TEMPORARY'"},
        {"ix LANGUAGE chinese SCHEMA a TEXT", "unsupported language 'chinese'"},
        {"ix PREFIX 4000000000 a", "the limit is 64 prefixes"},
        {"ix STOPWORDS 3 a", "missing after 'STOPWORDS'"},
        {"ix SCHEMA a GEOSHAPE", "unsupported field type 'GEOSHAPE'"},
        {"ix SCHEMA a TEXT PHONETIC dm:en", "unsupported option 'PHONETIC'"},
        {"ix SCHEMA a TAG b AS a TEXT", "Duplicate field in schema: 'a'"},
        {"ix SCHEMA a VECTOR FLAT 2 TYPE INT4", "unsupported vector type 'INT4'"},
        {"ix SCHEMA a VECTOR FLAT 2 DIM 32769", "the limit is 32768 dimensions"},
        {"ix SCHEMA a VECTOR FLAT 4 DIM 2 TYPE FLOAT32", "needs TYPE, DISTANCE_METRIC"},
        {"ix ON JSON SCHEMA $.a TAG $[ TAG", "invalid path '$['"},
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct buf error = {0};
        assert_null(try_schema(cases[i][0], &error));
        buf_u8(&error, 0);
        if (!strstr((char *)error.data, cases[i][1])) fail_msg("%s", (char *)error.data);
        buf_deinit(&error);
    }
}

TEST(words_are_folded_and_stemmed_and_stop_words_have_no_position)
{
    struct fixture f;
    fixture_init(&f, "ix SCHEMA t TEXT plain TEXT NOSTEM");
    assert_int_equal(build(&f, "hset k t 'Cooking, the COOK/stories\tStraße_1 a\\-b' plain Cooks"),
                     RECORD_BUILT);
    EXPECT_BYTES(terms(&f, 0), "a-b*1@5 cook*2@2 cooking*1@1 stori*1 stories*1@3 strasse_1*1@4");
    EXPECT_BYTES(terms(&f, 1), "cooks*1@1");
    assert_int_equal(record_length(buf_bytes(&f.parts.record)), 6);
    assert_int_equal(build(&f, "hset k t \"A\\xc3 \\xffINGS\\xe2\\x82\""), RECORD_BUILT);
    EXPECT_BYTES(terms(&f, 0), "a\xc3*1@1 \xffings\xe2\x82*1@2");
    assert_false(record_has_field(buf_bytes(&f.parts.record), 1));
    for (size_t i = 0; i < f.s->stop_word_count; i++)
        assert_true(schema_is_stop_word(f.s, f.s->stop_word[i]));
    fixture_deinit(&f);
}

TEST(a_word_whose_stem_would_be_empty_is_its_own_stem)
{
    struct fixture f;
    fixture_init(&f, "ix LANGUAGE greek SCHEMA t TEXT");
    assert_int_equal(build(&f, "hset k t ΙΣΤΌΣ"), RECORD_BUILT);
    EXPECT_BYTES(terms(&f, 0), "ιστόσ*1@1");
    fixture_deinit(&f);
}

TEST(json_arrays_give_several_values_and_separate_their_phrases)
{
    struct fixture f;
    fixture_init(&f, "ix ON JSON SCHEMA $.t TEXT $.g[*] TAG $.n NUMERIC $.z TAG");
    assert_int_equal(build(&f, "json.set k $ '{\"t\":[\"red oak\",null,\"oak\"],\"z\":null,"
                               "\"g\":[\" A,b \",true,\"\"],\"n\":[3,-1.5]}'"),
                     RECORD_BUILT);
    EXPECT_BYTES(terms(&f, 0), "oak*2@2@102 red*1@1");
    EXPECT_BYTES(terms(&f, 1), "a,b*1 true*1");
    EXPECT_BYTES(terms(&f, 2), "-1.5*1 3*1");
    assert_true(term_number(sort_key(&f, 2)) == 3);
    EXPECT_BYTES(sort_key(&f, 3), "none");
    assert_int_equal(build(&f, "json.set k $ '{\"g\":[1]}'"), RECORD_INVALID);
    assert_int_equal(build(&f, "json.set k $ '{\"t\":true}'"), RECORD_INVALID);
    assert_int_equal(build(&f, "json.set k $ '{\"n\":\"1\"}'"), RECORD_INVALID);
    assert_int_equal(build(&f, "hset k t 1"), RECORD_NONE);
    fixture_deinit(&f);
}

TEST(an_unusable_value_makes_the_whole_document_invalid)
{
    static const char *const invalid[] = {"hset k n ''",   "hset k n nan", "hset k n '1 '",
                                          "hset k g 1,86", "hset k g 1",   "hset k v abc"};
    struct fixture f;
    fixture_init(&f,
                 "ix SCHEMA n NUMERIC g GEO v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2");
    for (size_t i = 0; i < sizeof invalid / sizeof invalid[0]; i++)
        assert_int_equal(build(&f, invalid[i]), RECORD_INVALID);
    assert_true(bytes_starts_with(buf_bytes(&f.parts.error), "field 'v' is not a vector"));
    assert_int_equal(build(&f, "hset k n -inf g '-1.5, 2' v abcd"), RECORD_BUILT);
    assert_true(record_has_field(buf_bytes(&f.parts.record), 2) && f.parts.codes.data[0] == 2);
    assert_int_equal(build(&f, "hset k other 1"), RECORD_BUILT);
    assert_int_equal(f.parts.codes.size, 0);
    fixture_deinit(&f);
}

#define LONG "0123456789012345678901234567890123456789012345678901234567890123456789"

TEST(a_sort_key_is_the_whole_string_even_if_the_record_lacks_it)
{
    struct fixture f;
    fixture_init(&f, "ix SCHEMA a TAG b TAG SORTABLE NOINDEX c TEXT NOINDEX");
    assert_int_equal(build(&f, "hset k a Y,x b Y,x c " LONG "Z"), RECORD_BUILT);
    assert_true(f.parts.record.size < sizeof LONG);
    EXPECT_BYTES(terms(&f, 0), "x*1 y*1");
    EXPECT_BYTES(terms(&f, 1), "");
    EXPECT_BYTES(sort_key(&f, 0), "Y,x");
    EXPECT_BYTES(sort_key(&f, 1), "y,x");
    EXPECT_BYTES(sort_key(&f, 2), LONG "Z");
    fixture_deinit(&f);
    fixture_init(&f, "ix ON JSON SCHEMA $.a TEXT");
    assert_int_equal(build(&f, "json.set k $ '{\"a\":[null,\"" LONG "\",\"b\"]}'"), RECORD_BUILT);
    EXPECT_BYTES(sort_key(&f, 0), LONG);
    fixture_deinit(&f);
}

TEST(a_record_expires_with_its_first_indexed_field)
{
    struct fixture f;
    fixture_init(&f, "ix SCHEMA a TAG b TAG");
    assert_int_equal(build(&f, "hset k a 1 b 2 c 3"), RECORD_BUILT);
    assert_int_equal(record_expire_ms(buf_bytes(&f.parts.record)), -1);
    EXPECT_RUN(&f.w, "hpexpire k 10 fields 1 c", "[1]");
    EXPECT_RUN(&f.w, "hpexpire k 20 fields 1 a", "[1]");
    EXPECT_RUN(&f.w, "pexpire k 900", "1");
    int64_t start = f.w.now_ms;
    f.w.now_ms += 100;
    assert_int_equal(build_in(&f, world_begin(&f.w), start + 20), RECORD_BUILT);
    assert_int_equal(record_expire_ms(buf_bytes(&f.parts.record)), start + 20);
    EXPECT_BYTES(terms(&f, 0), "1*1");
    assert_int_equal(build_in(&f, world_begin(&f.w), start + 21), RECORD_BUILT);
    assert_int_equal(record_expire_ms(buf_bytes(&f.parts.record)), start + 900);
    EXPECT_BYTES(terms(&f, 0), "");
    fixture_deinit(&f);
}

TEST(a_huge_document_obeys_the_limits_of_the_view)
{
    struct fixture f;
    struct buf text = {0};
    fixture_init(&f, "ix SCHEMA t TAG");
    for (int i = 0; i < 1000000; i++) buf_append_bytes(&text, BYTES("x,"));
    struct bytes hset[] = {BYTES("hset"), BYTES("k"), BYTES("t"), buf_bytes(&text)};
    assert_string_equal(world_run_args(&f.w, hset, 4), "1");
    struct view *v = world_begin(&f.w);
    v->work_max = 2000000;
    assert_true(build_in(&f, v, 0) == RECORD_MISSED && v->refused == VIEW_LONG_RUNNING);
    v = world_begin(&f.w);
    v->work_max = UINT64_MAX, v->memory_max = 4 << 20;
    assert_true(build_in(&f, v, 0) == RECORD_MISSED && v->refused == VIEW_MEMORY);
    v = world_begin(&f.w);
    v->memory_max = SIZE_MAX;
    assert_true(build_in(&f, v, 0) == RECORD_BUILT && v->memory == 0);
    buf_deinit(&text);
    fixture_deinit(&f);
}

TEST(the_fields_of_a_document_share_the_limits_on_their_size_and_time, CI)
{
    static const struct {
        const char *definition;
        enum record_result result;
    } cases[] = {
        {"ix ON JSON SCHEMA $.spaces AS a TAG $.nulls[0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0] AS b TAG "
         "$.nulls[0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0] AS c TAG",
         RECORD_TOO_LARGE},
        {"ix ON JSON SCHEMA $.spaces AS a TAG $.nulls[0] AS b TAG", RECORD_BUILT},
        {"ix ON JSON SCHEMA $.spaces AS a TAG $.spaces AS b TAG $.spaces AS c TAG",
         RECORD_TOO_LARGE},
        {"ix ON JSON SCHEMA $..[?count($..*)<0] AS a TAG", RECORD_TOO_LARGE}};
    struct buf text = {0};
    buf_printf(&text, "{\"spaces\":\"%*s\",\"nulls\":[[null", 800000, "");
    for (int i = 0; i < 100000; i++) buf_append_bytes(&text, BYTES(",null"));
    buf_append_bytes(&text, BYTES("]]}"));
    struct bytes set[] = {BYTES("json.set"), BYTES("k"), BYTES("$"), buf_bytes(&text)};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct fixture f;
        fixture_init(&f, cases[i].definition);
        f.w.unchecked = true;
        assert_string_equal(world_run_args(&f.w, set, 4), "OK");
        struct view *v = world_begin(&f.w);
        v->work_max = 2 * RECORD_SCAN_NS_MAX, v->memory_max = SIZE_MAX;
        assert_int_equal(build_in(&f, v, 0), cases[i].result);
        fixture_deinit(&f);
    }
    buf_deinit(&text);
}

/* The strings have a common beginning, and end near the size at which terms are cut. */
static struct bytes random_text(struct prng *r, size_t common, uint8_t *text)
{
    static const uint8_t alphabet[] = {0, 1, 2, 0xff};
    size_t size = common + prng_u64(r) % 5;
    for (size_t i = 0; i < size; i++) text[i] = i < common ? 0xff : alphabet[prng_u64(r) % 4];
    return bytes_of(text, size);
}

TEST(terms_are_distinct_and_prefix_ranges_are_exact)
{
    struct prng r;
    prng_init(&r, 1);
    for (int i = 0; i < 40000; i++) {
        uint8_t left[TERM_TEXT_MAX + 8], right[TERM_TEXT_MAX + 8];
        size_t common = i % 2 ? 0 : TERM_TEXT_MAX - prng_u64(&r) % 6;
        struct bytes a = random_text(&r, common, left), b = random_text(&r, common, right);
        struct term x, y;
        struct term_range range;
        term_of_text(a, &x);
        term_of_text(b, &y);
        assert_int_equal(x.size <= y.size && !memcmp(x.data, y.data, x.size), bytes_equal(a, b));
        term_range_of(&x, &range);
        assert_int_equal(in_range(&range, &y), bytes_equal(a, b));
        if (term_range_of_prefix(a, &range))
            assert_int_equal(in_range(&range, &y),
                             a.size <= b.size && !memcmp(left, right, a.size));
    }
}

TEST(number_ranges_agree_with_comparisons)
{
    const double n[] = {-INFINITY, -1e300, -1, -5e-324, -0.0, 0, 5e-324, 1, 1 + 0x1p-52, INFINITY};
    for (int i = 0; i < 4000; i++) {
        double min = n[i % 10], max = n[i / 10 % 10], x = n[i / 100 % 10];
        bool above = i / 1000 & 1, below = i / 2000;
        struct term t;
        struct term_range range;
        term_of_number(x, &t);
        term_range_of_numbers(min, above, max, below, &range);
        assert_true(term_number(term_bytes(&t)) == x);
        assert_int_equal(in_range(&range, &t),
                         (above ? x > min : x >= min) && (below ? x < max : x <= max));
    }
}

/* Stored terms depend on these results, so they must be the same with every release of utf8proc. */
TEST(case_folding_is_that_of_unicode_15)
{
    struct buf all = {0};
    for (int32_t c = 0; c < 0x1f000; c++) {
        uint8_t text[4];
        size_t size = (size_t)utf8proc_encode_char(c, text), before = all.size;
        text_fold(bytes_of(text, size), &all);
        assert_true(all.size - before <= TEXT_FOLD_GROWTH * size);
    }
    assert_int_equal(hash64(buf_bytes(&all), 0), 0x57890f51717803a);
    buf_deinit(&all);
}

TEST(only_an_index_that_stems_depends_on_the_stemmer)
{
    struct fixture plain, stemmed;
    fixture_init(&plain, "ix SCHEMA a TAG b TEXT NOSTEM");
    fixture_init(&stemmed, "ix SCHEMA a TAG b TEXT");
    assert_int_equal(schema_fingerprint(plain.s), 0x396ab091019a1d3);
    assert_int_not_equal(schema_fingerprint(stemmed.s), schema_fingerprint(plain.s));
    assert_int_not_equal(schema_fingerprint(stemmed.s),
                         text_fingerprint(text_language(BYTES("french"))));
    fixture_deinit(&plain);
    fixture_deinit(&stemmed);
}
