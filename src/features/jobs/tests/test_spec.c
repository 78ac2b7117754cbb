/* Tests the argument parser of JOB SUBMIT and JOB RUN, and the encoding of job specifications and
 * input records. */
#include "test.h"
#include "base/prng.h"
#include "features/jobs/records.h"
#include "features/jobs/spec.h"

enum { ARGS_MAX = 40 };

/* Splits `line` into arguments at spaces. An underscore in an argument stands for a space. */
static size_t split(char *line, struct bytes *arg)
{
    size_t n = 0;
    for (char *w = strtok(line, " "); w; w = strtok(NULL, " ")) {
        for (char *c = w; *c; c++)
            if (*c == '_') *c = ' ';
        arg[n++] = bytes_str(w);
    }
    return n;
}

static bool parse(const char *line, struct job_spec *s, struct job_spec_error *e)
{
    static char copy[512];
    struct bytes arg[ARGS_MAX];
    (void)snprintf(copy, sizeof copy, "%s", line);
    size_t n = split(copy, arg);
    bool run = bytes_equal(arg[0], BYTES("RUN"));
    return run ? job_spec_run(arg + 1, n - 1, s, e) : job_spec_submit(arg + 1, n - 1, s, e);
}

TEST(job_submit_parses_every_clause)
{
    struct job_spec s;
    struct job_spec_error e;
    assert_true(parse("SUBMIT wc map lua m combine SUM REDUCE LUA r MATCH doc:* TYPE hash SNAPSHOT "
                      "0000000000000007 AS hash INTO out: REPLACE "
                      "PARTITIONS 8 LIMITS TIME 60000 MEMORY 64m CPU 5000 SPILL 1g OUTPUT 2k",
                      &s, &e));
    EXPECT_BYTES(s.name, "wc");
    EXPECT_BYTES(s.map, "m");
    EXPECT_BYTES(s.reduce, "r");
    EXPECT_BYTES(s.match, "doc:*");
    EXPECT_BYTES(s.prefix, "out:");
    assert_int_equal(s.kind, JOB_KIND_LUA);
    assert_int_equal(s.combine_op, JOB_OP_SUM);
    assert_int_equal(s.reduce_op, JOB_OP_NONE);
    assert_int_equal(s.type, RECORD_HASH + 1);
    assert_int_equal(s.snapshot, 7);
    assert_true(s.into == JOB_INTO_HASH && s.replace);
    assert_int_equal(s.partitions, 8);
    assert_int_equal(s.limits.time_ms, 60000);
    assert_int_equal(s.limits.memory, 64 << 20);
    assert_int_equal(s.limits.cpu_ms, 5000);
    assert_int_equal(s.limits.spill, 1 << 30);
    assert_int_equal(s.limits.output, 2048);
}

TEST(built_in_queries_are_parsed)
{
    static const struct {
        const char *line;
        int op, group_op, by;
        uint32_t n;
        const char *field, *by_field, *argument;
    } row[] = {
        {"RUN COUNT", JOB_OP_COUNT, 0, 0, 0, "", "", ""},
        {"RUN sum field price MATCH p:*", JOB_OP_SUM, 0, 0, 0, "price", "", ""},
        {"RUN SUM FIELD price BY country", JOB_OP_GROUP, JOB_OP_SUM, JOB_BY_FIELD, 0, "price",
         "country", ""},
        {"RUN GROUP BY PART 2", JOB_OP_GROUP, JOB_OP_COUNT, JOB_BY_PART, 2, "", "", ""},
        {"RUN GROUP AVG FIELD x BY part", JOB_OP_GROUP, JOB_OP_AVG, JOB_BY_FIELD, 0, "x", "part",
         ""},
        {"RUN TOP 10 FIELD size TYPE hash", JOB_OP_TOP, 0, 0, 10, "size", "", ""},
        {"RUN GREP needle", JOB_OP_GREP, 0, 0, 0, "", "", "needle"},
        {"RUN QUANTILES FIELD ms", JOB_OP_QUANTILES, 0, 0, 0, "ms", "", ""},
        {"RUN HISTOGRAM FIELD ms STEP 0.5", JOB_OP_HISTOGRAM, 0, 0, 0, "ms", "", ""},
        {"SUBMIT d MAP DISTINCT FIELD u INTO r", JOB_OP_DISTINCT, 0, 0, 0, "u", "", ""},
    };
    for (size_t i = 0; i < sizeof row / sizeof *row; i++) {
        struct job_spec s;
        struct job_spec_error e = {{0}};
        if (!parse(row[i].line, &s, &e)) fail_msg("%s: %s", row[i].line, e.text);
        assert_int_equal(s.kind, JOB_KIND_QUERY);
        assert_int_equal(s.query.op, row[i].op);
        assert_int_equal(s.query.group_op, row[i].group_op);
        assert_int_equal(s.query.by, row[i].by);
        assert_int_equal(s.query.n, row[i].n);
        EXPECT_BYTES(s.query.field, row[i].field);
        EXPECT_BYTES(s.query.by_field, row[i].by_field);
        EXPECT_BYTES(s.query.argument, row[i].argument);
    }
}

TEST(parse_errors_name_the_problem_and_the_expected_syntax)
{
    static const struct {
        const char *line, *error;
    } row[] = {
        {"RUN", "a query is missing; expected COUNT"},
        {"RUN MEDIAN", "unknown query 'MEDIAN'; expected COUNT"},
        {"RUN TOP", "a number is missing; TOP takes a number from 1 to 100000"},
        {"RUN TOP 0", "out of range: '0'; TOP takes"},
        {"RUN TOP 100001", "out of range: '100001'; TOP takes"},
        {"RUN TOP ten", "not an integer: 'ten'; TOP takes"},
        {"RUN COUNT MATCH", "missing argument for 'MATCH'"},
        {"RUN COUNT TYPE table", "unknown type 'table'; expected string"},
        {"RUN COUNT DB 64", "out of range: '64'; DB takes a database number"},
        {"SUBMIT j MAP LUA m ARG a", "missing argument for 'ARG name'"},
        {"SUBMIT j MAP LUA m ARG a 1 ARG a 2", "repeated ARG 'a'"},
        {"RUN COUNT MATCH a* MATCH b*", "repeated option 'MATCH'; give it only once"},
        {"RUN GROUP BY f by PART 3", "repeated option 'BY'"},
        {"RUN COUNT LIMITS CPU 1000 DB 1 LIMITS CPU 2000", "repeated option 'CPU'"},
        {"SUBMIT j MAP LUA m REDUCE SUM REDUCE LUA r", "repeated option 'REDUCE'"},
        {"SUBMIT j MAP LUA m INTO a INTO b", "repeated option 'INTO'"},
        {"SUBMIT j MAP LUA m INTO a RETURN", "INTO and RETURN exclude each other"},
        {"SUBMIT j MAP LUA m REPLACE", "AS and REPLACE require INTO"},
        {"SUBMIT j MAP LUA m AS JSON", "AS and REPLACE require INTO"},
        {"SUBMIT j MAP LUA m INTO a AS list", "invalid argument for 'AS'"},
        {"RUN COUNT INTO x", "unknown option 'INTO'; expected MATCH"},
        {"RUN GROUP", "GROUP requires a BY clause; add BY"},
        {"RUN TOP 3 BY f", "BY cannot be used with 'TOP'"},
        {"RUN GREP x BY PART 65", "out of range: '65'; BY PART"},
        {"RUN JOIN b:*", "the built-in JOIN was removed; join in DuckDB"},
        {"RUN HISTOGRAM STEP 0", "invalid bucket width '0'"},
        {"RUN HISTOGRAM STEP nan", "invalid bucket width 'nan'"},
        {"SUBMIT", "missing argument for 'JOB SUBMIT'"},
        {"SUBMIT j", "the job has no MAP or TASKS clause; expected MAP"},
        {"SUBMIT j MAP LUA", "missing argument for 'LUA'"},
        {"SUBMIT j MAP LUA \033LJ", "LUA was given bytecode"},
        {"SUBMIT j MAP LUA m REDUCE AVG", "invalid argument for 'REDUCE'"},
        {"SUBMIT j MAP LUA m COMBINE COUNT",
         "invalid argument for 'COMBINE'; expected LUA source, SUM, MIN"},
        {"SUBMIT j MAP COUNT REDUCE SUM",
         "ARG, COMBINE and REDUCE cannot be used with a built-in query"},
        {"SUBMIT j TASKS 10 LUA t MATCH x*", "MATCH, TYPE and SNAPSHOT cannot be used with TASKS"},
        {"SUBMIT j TASKS 99999 LUA t", "out of range: '99999'; TASKS"},
        {"SUBMIT j TASKS 5", "TASKS requires Lua source"},
        {"SUBMIT j MAP LUA m LIMITS", "LIMITS requires arguments"},
        {"SUBMIT j MAP LUA m LIMITS MEMORY 1m", "out of range: '1m'; MEMORY takes"},
        {"SUBMIT j MAP LUA m LIMITS TIME 9223372036854775807g", "out of range"},
        {"SUBMIT j MAP LUA m PARTITIONS 1025", "out of range: '1025'; PARTITIONS"},
        {"SUBMIT j MAP LUA m FIELD f", "unknown option 'FIELD'; expected COMBINE"},
    };
    for (size_t i = 0; i < sizeof row / sizeof *row; i++) {
        struct job_spec s;
        struct job_spec_error e = {{0}};
        if (parse(row[i].line, &s, &e)) fail_msg("'%s' was accepted", row[i].line);
        if (strncmp(e.text, row[i].error, strlen(row[i].error)) != 0)
            fail_msg("'%s' failed with: %s\nexpected: %s", row[i].line, e.text, row[i].error);
    }
}

TEST(keys_are_filtered_by_pattern_and_type)
{
    struct job_spec s;
    struct job_spec_error e;
    assert_true(parse("RUN GREP user:* MATCH order:* TYPE hash", &s, &e));
    assert_true(job_spec_matches(&s, BYTES("order:1"), RECORD_HASH));
    assert_false(job_spec_matches(&s, BYTES("order:1"), RECORD_STRING));
    /* GREP's argument is text, not a key pattern. */
    assert_false(job_spec_matches(&s, BYTES("user:1"), RECORD_HASH));
}

TEST(a_spec_survives_a_round_trip_and_a_truncated_one_is_rejected)
{
    struct job_spec s, back;
    struct job_spec_error e;
    struct buf b = {0}, again = {0};
    assert_true(parse("SUBMIT j MAP SUM FIELD price BY PART 3 MATCH a* TYPE zset SNAPSHOT "
                      "fedcba9876543210 INTO p AS JSON REPLACE PARTITIONS 9 "
                      "LIMITS TIME 2000 CPU 3000 MEMORY 17m SPILL 0 OUTPUT 4k",
                      &s, &e));
    job_spec_encode(&s, &b);
    assert_true(job_spec_decode(buf_bytes(&b), &back));
    job_spec_encode(&back, &again);
    assert_true(bytes_equal(buf_bytes(&b), buf_bytes(&again)));
    EXPECT_BYTES(back.query.field, "price");
    EXPECT_BYTES(back.prefix, "p");
    assert_int_equal(back.query.n, 3);
    assert_int_equal(back.snapshot, 0xfedcba9876543210);
    assert_int_equal(back.type, RECORD_ZSET + 1);
    assert_true(back.into == JOB_INTO_JSON && back.replace && back.partitions == 9);
    assert_int_equal(back.limits.memory, 17 << 20);
    for (size_t i = 0; i < b.size; i++) assert_false(job_spec_decode(bytes_of(b.data, i), &back));
    struct job_spec bad = s;
    bad.query.op = JOB_OP_HISTOGRAM;
    bad.query.step = 0;
    buf_clear(&again);
    job_spec_encode(&bad, &again);
    assert_false(job_spec_decode(buf_bytes(&again), &back));
    struct prng r;
    prng_init(&r, 3);
    /* Corrupt bytes are rejected, or decode to a specification that is within bounds. */
    for (int i = 0; i < 20000; i++) {
        size_t at = prng_below(&r, b.size);
        uint8_t was = b.data[at];
        b.data[at] = (uint8_t)prng_u64(&r);
        if (job_spec_decode(buf_bytes(&b), &back)) {
            assert_true(back.partitions <= JOB_PARTITIONS_MAX && back.query.op < JOB_OPS);
            assert_true(back.type <= RECORD_TYPES && back.match.size <= JOB_PATTERN_MAX);
        }
        b.data[at] = was;
    }
    buf_deinit(&b);
    buf_deinit(&again);
}

static struct bytes random_bytes(struct prng *r, uint8_t *storage, size_t max)
{
    size_t n = prng_below(r, max + 1);
    for (size_t i = 0; i < n; i++) storage[i] = (uint8_t)prng_u64(r);
    return bytes_of(storage, n);
}

enum { RECORDS = 500, ITEMS = 6, PIECE = 40 };

struct model_record {
    uint8_t type, continuation;
    uint8_t bytes[1 + 2 * ITEMS][PIECE];
    struct bytes key;
    uint32_t count;
    struct record_item item[ITEMS];
};

static void write_random_record(struct prng *r, struct model_record *t, struct buf *out)
{
    t->type = (uint8_t)prng_below(r, RECORD_TYPES);
    t->continuation = !record_is_whole(t->type) && prng_below(r, 2);
    t->key = random_bytes(r, t->bytes[0], PIECE);
    t->count = record_is_whole(t->type) ? 1 : (uint32_t)prng_below(r, ITEMS);
    struct record_writer w = {0};
    if (!record_is_whole(t->type)) w = record_begin(out, t->type, t->key, t->continuation);
    for (uint32_t i = 0; i < t->count; i++) {
        struct record_item *it = &t->item[i];
        *it = (struct record_item){0};
        if (t->type == RECORD_HASH || t->type == RECORD_ZSET || t->type == RECORD_STREAM)
            it->name = random_bytes(r, t->bytes[1 + 2 * i], PIECE);
        if (t->type == RECORD_ZSET)
            it->score = (double)prng_u64(r) / 3;
        else
            it->value = random_bytes(r, t->bytes[2 + 2 * i], PIECE);
        if (record_is_whole(t->type))
            assert_true(record_put_whole(out, t->type, t->key, it->value));
        else
            assert_true(record_put_item(&w, it));
    }
    if (!record_is_whole(t->type)) record_end(&w);
}

static void expect_record(const struct model_record *t, const struct record *r)
{
    struct record_item it;
    struct reader at = record_items(r);
    uint32_t n = 0;
    assert_int_equal(r->type, t->type);
    assert_int_equal(r->continuation, t->continuation);
    assert_int_equal(r->count, t->count);
    assert_true(bytes_equal(r->key, t->key));
    for (; record_item(r, &at, &it); n++) {
        assert_true(n < t->count);
        assert_true(bytes_equal(it.name, t->item[n].name));
        assert_true(bytes_equal(it.value, t->item[n].value));
        assert_true(it.score == t->item[n].score);
    }
    assert_false(at.bad);
    assert_int_equal(n, t->count);
}

TEST(records_survive_a_round_trip_wherever_the_stream_is_split)
{
    static struct model_record t[RECORDS];
    struct prng r;
    struct buf out = {0};
    prng_init(&r, 5);
    for (int i = 0; i < RECORDS; i++) write_random_record(&r, &t[i], &out);
    size_t there = 0;
    int n = 0;
    for (struct bytes s = {out.data, 0}; n < RECORDS;) {
        struct record rec;
        enum record_result got = record_next(&s, &rec);
        assert_int_not_equal(got, RECORD_BAD);
        if (got == RECORD_OK) {
            expect_record(&t[n++], &rec);
            continue;
        }
        assert_true(there < out.size);
        size_t more = 1 + prng_below(&r, 60);
        if (there + more > out.size) more = out.size - there;
        there += more, s.size += more;
    }
    buf_deinit(&out);
}

TEST(a_corrupt_record_never_points_outside_its_buffer)
{
    struct prng r;
    static struct model_record t;
    prng_init(&r, 6);
    for (int round = 0; round < 20000; round++) {
        struct buf out = {0};
        write_random_record(&r, &t, &out);
        for (int i = 0; i < 2; i++)
            out.data[prng_below(&r, out.size)] ^= (uint8_t)(1 << prng_below(&r, 8));
        /* An exact allocation lets the sanitizer detect overruns. */
        struct bytes exact = {malloc(out.size), out.size}, s = exact;
        memcpy((void *)exact.data, out.data, out.size);
        struct record rec;
        struct record_item it;
        while (record_next(&s, &rec) == RECORD_OK) {
            struct reader at = record_items(&rec);
            while (record_item(&rec, &at, &it)) {
                const uint8_t *end = exact.data + exact.size;
                assert_true(it.name.data == NULL || it.name.data + it.name.size <= end);
                assert_true(it.value.data == NULL || it.value.data + it.value.size <= end);
            }
        }
        free((void *)exact.data);
        buf_deinit(&out);
    }
}

TEST(an_oversized_record_is_rejected_by_writer_and_reader)
{
    struct buf out = {0};
    struct record rec;
    static uint8_t large[RECORD_BYTES_MAX];
    assert_false(record_put_string(&out, BYTES("k"), bytes_of(large, sizeof large)));
    assert_int_equal(out.size, 0);
    buf_u32(&out, RECORD_BYTES_MAX + 1);
    struct bytes s = buf_bytes(&out);
    assert_int_equal(record_next(&s, &rec), RECORD_BAD);
    buf_deinit(&out);
}
