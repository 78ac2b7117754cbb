/* Vector search in one group, compared with a scan of all floats. */
#include "redis/world.h"
#include "base/mem.h"
#include "ext/search/code_table.h"
#include "ext/search/vector.h"

#include <float.h>
#include <math.h>

#define KEY_BYTES 16

/* The kinds of data. MIXED draws each vector from one of the others. */
enum shape { PLAIN, CLUSTERED, HUGE_SIZE, TINY_SIZE, SPIKE, FEW_VALUES, ZERO, MIXED, SHAPES };
static const char *const metrics[] = {"L2", "IP", "COSINE"};

static struct prng prng_of(uint64_t seed)
{
    struct prng p;
    prng_init(&p, seed);
    return p;
}

static double uniform(struct prng *p)
{
    return (double)(prng_u64(p) >> 11) * 0x1p-52 - 1;
}

static void random_vector(struct prng *p, enum shape shape, uint32_t dimensions, float *out)
{
    if (shape == MIXED) shape = (enum shape)(prng_u64(p) % MIXED);
    uint64_t choice = prng_u64(p);
    for (uint32_t i = 0; i < dimensions; i++) {
        double x = uniform(p);
        double by_shape[] = {[PLAIN] = x,
                             [CLUSTERED] = 1000 + i + x / 100,
                             [HUGE_SIZE] = choice % 2 ? x * FLT_MAX : copysign(FLT_MAX, x),
                             [TINY_SIZE] = x * (choice % 2 ? 1e-44 : 1e-37),
                             [SPIKE] = i == choice % dimensions ? 1e9 : x,
                             [FEW_VALUES] = (double)(choice >> i % 2 & 1),
                             [ZERO] = 0};
        out[i] = (float)by_shape[shape];
    }
}

/* ---- codes ---- */

static bool converts(uint8_t element, struct bytes blob, float *out)
{
    return vector_from_blob(&(struct vector_spec){1, .element = element}, blob, out);
}

TEST(blobs_of_each_element_type_are_converted_or_rejected)
{
    float f;
    assert_true(converts(VECTOR_FLOAT32, BYTES("\0\0\xc0\xbf"), &f) && f == -1.5f);
    assert_true(converts(VECTOR_FLOAT64, BYTES("\0\0\0\0\0\0\xf8\xbf"), &f) && f == -1.5f);
    assert_true(converts(VECTOR_BFLOAT16, BYTES("\xc0\xbf"), &f) && f == -1.5f);
    assert_true(converts(VECTOR_FLOAT16, BYTES("\0\xbe"), &f) && f == -1.5f);
    assert_true(converts(VECTOR_FLOAT16, BYTES("\x01\0"), &f) && f == 0x1p-24f);
    assert_false(converts(VECTOR_FLOAT16, BYTES("\0\x7c"), &f));
    assert_false(converts(VECTOR_FLOAT32, BYTES("\0\0\xc0\x7f"), &f));
    assert_false(converts(VECTOR_FLOAT32, BYTES("\0\0\0"), &f));
    assert_false(converts(VECTOR_FLOAT64, bytes_of(&(double){1e39}, 8), &f));
}

TEST(distances_follow_their_definitions)
{
    const float a[] = {3, 0, 0, 0, 4}, b[] = {0, 0, 0, 0, 2}, zero[5] = {0};
    assert_true(vector_distance(&(struct vector_spec){5, VECTOR_L2}, a, b) == 13);
    assert_true(vector_distance(&(struct vector_spec){5, VECTOR_IP}, a, b) == -7);
    assert_true(vector_distance(&(struct vector_spec){5, VECTOR_COSINE}, a, b) == 1 - 0.8);
    assert_true(vector_distance(&(struct vector_spec){5, VECTOR_COSINE}, a, zero) == 1);
}

static double bound_of(const struct vector_spec *spec, const float *query, const float *vector)
{
    struct vector_probe probe;
    struct buf code = {0};
    double bound, portable;
    vector_encode(spec, vector, &code);
    vector_probe_init(&probe, spec, query);
    vector_probe_bounds(&probe, code.data, 1, &bound);
    probe.avx2 = false;
    vector_probe_bounds(&probe, code.data, 1, &portable);
    assert_memory_equal(&bound, &portable, sizeof bound);
    vector_probe_deinit(&probe), buf_deinit(&code);
    return bound;
}

TEST(a_bound_never_exceeds_the_distance_and_is_the_same_without_avx2)
{
    static const uint32_t sizes[] = {1, 2, 3, 15, 16, 17, 64, 100, 768};
    static float a[32768], b[32768];
    struct prng p = prng_of(1);
    for (uint32_t i = 0; i < 12000; i++) {
        struct vector_spec spec = {i < 30 ? 32768 : sizes[i / 3 % 9], (uint8_t)(i % 3)};
        enum shape shape = i < 30 ? HUGE_SIZE : (enum shape)(prng_u64(&p) % SHAPES);
        random_vector(&p, shape, spec.dimensions, a);
        random_vector(&p, shape, spec.dimensions, b);
        const float *vector = i % 4 ? b : a;
        double bound = bound_of(&spec, a, vector), distance = vector_distance(&spec, a, vector);
        assert_true(isfinite(bound) && bound <= distance);
        if (shape == PLAIN && spec.dimensions == 768 && vector == b)
            assert_true(distance - bound < (spec.metric == VECTOR_COSINE ? 0.01 : 4));
    }
}

/* ---- searches ---- */

struct hit {
    double distance;
    char key[KEY_BYTES];
};

struct fixture {
    struct code_cache_state cache;
    struct world w;
    struct schema *schema;
    struct vector_spec spec;
    struct code_table *table;
    struct prng random;
    uint32_t count;
    float *vectors, *query;
    uint32_t divisor;       /* the filter accepts the documents whose number is a multiple */
    uint32_t filtered;      /* calls of the filter */
    struct buf hits, model; /* struct hit */
};

static const struct code_table *table_of(struct code_cache_state *s, const struct code_field *field,
                                         uint64_t vectors)
{
    (void)field, (void)vectors;
    return ((struct fixture *)s)->table;
}

static void set_up(struct fixture *f, const char *metric, uint32_t dimensions, uint32_t count)
{
    struct buf definition = {0}, error = {0};
    char dim[16];
    snprintf(dim, sizeof dim, "%u", dimensions);
    const char *words[] = {"i",       "SCHEMA", "v", "VECTOR",          "HNSW", "6", "TYPE",
                           "FLOAT32", "DIM",    dim, "DISTANCE_METRIC", metric};
    for (size_t i = 0; i < 12; i++) buf_blob(&definition, bytes_str(words[i]));
    *f = (struct fixture){{CODE_POSITION_LATEST, table_of}, .random = prng_of(count), count};
    world_init(&f->w);
    f->w.unchecked = true;
    f->schema = schema_parse(buf_bytes(&definition), &error);
    f->spec = f->schema->field[0].vector;
    f->table = code_table_new(&f->spec, 1);
    f->vectors = mem_alloc((count + 1) * sizeof(float) * dimensions);
    f->query = f->vectors + (size_t)count * dimensions;
    buf_deinit(&definition);
}

static void tear_down(struct fixture *f)
{
    world_deinit(&f->w), schema_free(f->schema), code_table_free(f->table);
    mem_free(f->vectors), buf_deinit(&f->hits), buf_deinit(&f->model);
}

static float *vector_at(const struct fixture *f, uint32_t i)
{
    return f->vectors + (size_t)i * f->spec.dimensions;
}

static struct bytes key_at(uint32_t i, char key[KEY_BYTES])
{
    return bytes_of(key, (size_t)snprintf(key, KEY_BYTES, "%u", i));
}

/* Stores document `i`, and its code in the table. */
static void store(struct fixture *f, uint32_t i)
{
    char text[KEY_BYTES];
    struct bytes key = key_at(i, text), blob = bytes_of(vector_at(f, i), 4 * f->spec.dimensions);
    struct buf code = {0};
    (void)world_run_raw(&f->w, (struct bytes[]){BYTES("HSET"), key, BYTES("v"), blob}, 4);
    vector_encode(&f->spec, vector_at(f, i), &code);
    SCOPED_BUF name = {0};
    rows_put_vector_name(&name, 0, key);
    code_table_fill(f->table, (struct code_key){0, buf_bytes(&name)}, buf_bytes(&code));
    buf_deinit(&code);
}

/* Also writes the index rows. */
static void store_all(struct fixture *f, enum shape shape)
{
    struct record_parts parts = {0};
    struct index_rows rows;
    struct object o;
    char key[KEY_BYTES];
    for (uint32_t i = 0; i < f->count; i++) {
        random_vector(&f->random, shape, f->spec.dimensions, vector_at(f, i));
        store(f, i);
    }
    code_table_seal(f->table, CODE_EXACT_MAX);
    struct view *v = world_begin(&f->w);
    assert_true(rows_open(&rows, v, f->schema, 1));
    for (uint32_t i = 0; i < f->count; i++) {
        assert_int_equal(object_get_stored(v, 0, key_at(i, key), &o), OBJECT_OK);
        assert_int_equal(rows_refresh(&rows, &o, &parts), ROWS_REFRESHED);
    }
    rows_close(&rows), record_parts_deinit(&parts);
    world_apply(&f->w, buf_bytes(&v->effects));
}

static bool accepts(void *ctx, struct bytes key)
{
    struct fixture *f = ctx;
    int64_t number;
    f->filtered++;
    return bytes_to_i64(key, &number) && number % f->divisor == 0;
}

static void found(void *ctx, struct bytes key, double distance)
{
    struct hit hit = {distance};
    memcpy(hit.key, key.data, key.size);
    buf_append(&((struct fixture *)ctx)->hits, &hit, sizeof hit);
}

static int by_distance_and_key(const void *a, const void *b)
{
    const struct hit *x = a, *y = b;
    return x->distance < y->distance ? -1 : x->distance > y->distance ? 1 : strcmp(x->key, y->key);
}

static void scan_floats(struct fixture *f, uint64_t k, double radius)
{
    buf_clear(&f->model);
    for (uint32_t i = 0; i < f->count; i += f->divisor) {
        struct hit hit = {vector_distance(&f->spec, f->query, vector_at(f, i))};
        (void)key_at(i, hit.key);
        if (hit.distance <= radius) buf_append(&f->model, &hit, sizeof hit);
    }
    size_t count = f->model.size / sizeof(struct hit);
    if (count) qsort(f->model.data, count, sizeof(struct hit), by_distance_and_key);
    if (count > k) f->model.size = k * sizeof(struct hit);
}

enum { CACHED = 1, BY_KEYS = 2, METHODS = 4 };

static bool search_on(struct fixture *f, struct view *v, unsigned method, uint64_t k, double radius)
{
    struct doc_set keys = {0};
    struct index_rows rows;
    char key[KEY_BYTES];
    for (uint32_t i = 0; i < f->count + 5; i += f->divisor)
        (void)doc_set_add(v, &keys, key_at(i, key), 0);
    (void)doc_set_seal(v, &keys);
    struct vector_query q = {0,
                             f->query,
                             k,
                             radius,
                             .keys = method & BY_KEYS ? &keys : NULL,
                             .accepts = method & BY_KEYS ? NULL : accepts,
                             .found = found,
                             .ctx = f};
    buf_clear(&f->hits);
    f->filtered = 0;
    v->index_state_cache = method & CACHED ? &f->cache : NULL;
    bool done = rows_open(&rows, v, f->schema, 1) && vector_search(&rows, &q);
    rows_close(&rows), doc_set_deinit(v, &keys);
    return done;
}

static void expect_exact(struct fixture *f, unsigned method, uint64_t k, double radius)
{
    scan_floats(f, k, radius);
    assert_true(search_on(f, world_begin(&f->w), method, k, radius));
    assert_true(bytes_equal(buf_bytes(&f->hits), buf_bytes(&f->model)));
}

/* 600 documents exceed the candidates of the first pass. */
TEST(searches_equal_a_scan_of_the_floats, CI)
{
    static const uint64_t ks[] = {0, 1, 10, 130, 1000};
    for (uint32_t run = 0; run < 3 * SHAPES; run++) {
        struct fixture f;
        set_up(&f, metrics[run % 3], run % 2 ? 3 : 19, 600 + run);
        store_all(&f, (enum shape)(run / 3));
        for (unsigned i = 0; i < 5 * METHODS; i++) {
            f.divisor = (uint32_t[]){1, 3, 100}[i % 3];
            random_vector(&f.random, i % 7 ? (enum shape)(run / 3) : MIXED, f.spec.dimensions,
                          f.query);
            expect_exact(&f, i % METHODS, ks[i % 5], INFINITY);
            if (i % 5 == 0)
                expect_exact(&f, i % METHODS, UINT64_MAX,
                             vector_distance(&f.spec, f.query, f.vectors));
        }
        tear_down(&f);
    }
}

TEST(a_search_reads_few_documents_and_stops_at_its_limits)
{
    struct fixture f;
    set_up(&f, "COSINE", 64, 1000);
    store_all(&f, PLAIN);
    f.divisor = 1;
    random_vector(&f.random, PLAIN, 64, f.query);
    for (unsigned method = 0; method <= CACHED; method++) {
        expect_exact(&f, method, 10, INFINITY);
        assert_in_range(f.filtered, 10, 25);
        struct view *v = world_begin(&f.w);
        v->work_max = 15000;
        assert_false(search_on(&f, v, method, 10, INFINITY));
        assert_true(v->refused == VIEW_LONG_RUNNING && !f.filtered);
        v = world_begin(&f.w);
        v->memory_max = 20000;
        assert_false(search_on(&f, v, method, UINT64_MAX, 2));
        assert_int_equal(v->refused, VIEW_MEMORY);
    }
    memset(f.query, 0, 64 * sizeof *f.query); /* all distances are 1 */
    expect_exact(&f, CACHED, 10, INFINITY);
    assert_int_equal(f.filtered, 10);
    tear_down(&f);
}

/* ---- the table ---- */

static bool count_key(void *count, struct bytes key, double score)
{
    (void)key, (void)score;
    return ++*(uint32_t *)count;
}

TEST(a_table_shows_the_codes_of_each_position)
{
    enum { KEYS = 20, POSITIONS = 400 };
    static uint8_t model[POSITIONS][KEYS]; /* the code's only element, or 0 */
    struct vector_spec spec = {1};
    struct code_table *t = code_table_new(&spec, 1);
    struct vector_probe probe;
    struct prng p = prng_of(1);
    uint16_t anchor[KEYS] = {0};
    char key[KEY_BYTES];
    code_table_seal(t, CODE_EXACT_MAX);
    for (uint32_t at = 1; at < POSITIONS; at++) {
        memcpy(model[at], model[at - 1], KEYS);
        for (uint32_t writes = 0; writes < 3; writes++) {
            uint32_t i = (uint32_t)(prng_u64(&p) % KEYS), moves = prng_u64(&p) % 2;
            uint8_t code[VECTOR_CODE_HEAD + 1] = {[VECTOR_CODE_HEAD] = (uint8_t)(prng_u64(&p) % 4)};
            struct code_key old = {anchor[i], key_at(i, key)},
                            now = {anchor[i] ^= (uint16_t)moves, old.key};
            model[at][i] = code[VECTOR_CODE_HEAD];
            code_table_write(t, now, bytes_of(code, model[at][i] ? sizeof code : 0), at);
            if (moves) code_table_write(t, old, (struct bytes){0}, at);
        }
    }
    vector_probe_init(&probe, &spec, &(float){1});
    for (uint32_t at = 0; at < POSITIONS; at++) {
        uint32_t live = 0, scanned = 0;
        for (uint32_t i = 0; i < KEYS; i++) {
            const uint8_t *code = code_table_find(t, key_at(i, key), at);
            assert_int_equal(code ? code[VECTOR_CODE_HEAD] : 0, model[at][i]);
            live += !!code;
        }
        code_table_scan(t,
                        &(struct code_scan){at, &probe, NULL, count_key, &(double){9}, &scanned});
        assert_int_equal(scanned, live);
    }
    assert_true(code_table_is_worn(t, 1));
    vector_probe_deinit(&probe), code_table_free(t);
}

/* ---- approximate searches ---- */

static void expect_portable_estimates(const struct fixture *f)
{
    const struct bits_coder *coder = code_table_coder(f->table);
    struct bits_probe probe;
    uint64_t bits[16];
    double estimate, portable;
    bits_encode(coder, code_table_find(f->table, BYTES("\0\0001"), 0), bits);
    bits_probe_init(&probe, coder, code_table_find(f->table, BYTES("\0\0002"), 0));
    bits_probe_estimates(&probe, bits, 1, &estimate);
    probe.avx2 = false;
    bits_probe_estimates(&probe, bits, 1, &portable);
    assert_memory_equal(&estimate, &portable, sizeof estimate);
    bits_probe_deinit(&probe);
}

/* Each vector is near one of 100 topics, which all share a direction. */
static void topic_vector(struct fixture *f, float *out)
{
    struct prng topic = prng_of(prng_u64(&f->random) % 100);
    for (uint32_t i = 0; i < f->spec.dimensions; i++)
        out[i] = (float)(5 + uniform(&topic) + uniform(&f->random));
}

TEST(an_approximate_search_finds_the_neighbours_and_a_selective_filter_makes_it_exact, CI)
{
    for (uint32_t metric = 0; metric < 3; metric++) {
        struct fixture f;
        set_up(&f, metrics[metric], metric ? 256 : 520, 4200);
        for (uint32_t i = 0; i < f.count; i++) topic_vector(&f, vector_at(&f, i)), store(&f, i);
        code_table_seal(f.table, f.count - 1);
        expect_portable_estimates(&f);
        for (uint32_t i = 0; i < 3; i++) {
            topic_vector(&f, f.query);
            f.divisor = 1;
            expect_exact(&f, CACHED, 10, INFINITY);
            f.divisor = 200;
            expect_exact(&f, CACHED, 10, INFINITY);
        }
        code_table_write(f.table, (struct code_key){0, BYTES("\0\0001")}, (struct bytes){0}, 1);
        assert_null(code_table_coder(f.table));
        tear_down(&f);
    }
}
