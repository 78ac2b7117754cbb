/* A made-up database whose history is a function of time, and helpers that back it up and restore
 * it. The slots are divided into cells. In most milliseconds, a cell has a write that appends the
 * time to a running hash, so that a lost, repeated or reordered entry changes the result. The log
 * position of an entry is its millisecond. */
#ifndef SYNOD_FEATURES_BACKUP_TESTS_ARCHIVE_FIXTURE_H
#define SYNOD_FEATURES_BACKUP_TESTS_ARCHIVE_FIXTURE_H

#include "test.h"

#include "features/backup/archive/data_object.h"
#include "features/backup/archive/index.h"
#include "object_store/object_memory.h"
#include "features/backup/archive/plan.h"
#include "features/backup/archive/verify.h"
#include "base/hash.h"
#include "base/mem.h"
#include "base/prng.h"
#include "crypto/master_keys.h"
#include "shard/effects.h"
#include "shard/entry.h"

#define CELLS      8
#define CELL_SLOTS (ARCHIVE_SLOTS / CELLS)

struct fixture {
    struct prng prng;
    struct object_bucket *bucket;
    struct archive archive;      /* never has faults */
    struct archive coordinators; /* the same objects through the coordinator's store */
    struct catalog *catalog;     /* the coordinator's */
    struct object_error error;
};

#define EXPECT_RESULT(f, call, expected)                                                           \
    do {                                                                                           \
        enum archive_result result_ = (call);                                                      \
        if (result_ != (expected))                                                                 \
            fail_msg("%s returned %d: %s", #call, result_, (f)->error.text);                       \
    } while (0)
#define EXPECT_OK(f, call) EXPECT_RESULT(f, call, ARCHIVE_OK)

static inline void fill_random(void *ctx, void *out, size_t size)
{
    for (size_t i = 0; i < size; i++) ((uint8_t *)out)[i] = (uint8_t)prng_u64(ctx);
}

static inline void put_key(struct buf *text, char digit)
{
    for (size_t i = 0; i < 64; i++) buf_u8(text, i % 3 ? "0123456789abcdef"[i * 7 % 16] : digit);
    buf_u8(text, '\n');
}

/* Frees the text. */
static inline struct master_keys *parse_keys(struct fixture *f, struct buf *text)
{
    struct master_keys *keys =
        master_keys_parse(buf_bytes(text), (struct crypto_random){fill_random, &f->prng},
                          f->error.text, sizeof f->error.text);
    assert_non_null(keys);
    buf_deinit(text);
    return keys;
}

static inline struct master_keys *make_keys(struct fixture *f, char digit)
{
    struct buf text = {0};
    put_key(&text, digit);
    return parse_keys(f, &text);
}

static inline struct catalog *load(struct fixture *f, const struct archive *archive)
{
    struct catalog *c;
    EXPECT_OK(f, catalog_load(archive, &c, &f->error));
    return c;
}

static inline void fail_over(struct fixture *f)
{
    catalog_free(f->catalog);
    f->catalog = load(f, &f->coordinators);
    EXPECT_OK(f, catalog_claim(f->catalog, prng_u64(&f->prng), 0, &f->error));
}

static inline void fixture_init(struct fixture *f, uint64_t seed, bool encrypted)
{
    *f = (struct fixture){.bucket = object_bucket_new(seed)};
    prng_init(&f->prng, seed);
    f->archive = (struct archive){
        .store = object_memory_open(f->bucket),
        .cluster = 0xc1,
        .keys = encrypted ? make_keys(f, '1') : NULL,
    };
    if (encrypted) f->archive.signing_key = master_keys_current_id(f->archive.keys);
    f->coordinators = f->archive;
    f->coordinators.store = object_memory_open(f->bucket);
    fail_over(f);
}

static inline void fixture_deinit(struct fixture *f)
{
    catalog_free(f->catalog);
    master_keys_free(f->archive.keys);
    object_store_close(f->archive.store);
    object_store_close(f->coordinators.store);
    object_bucket_free(f->bucket);
}

/* ---- the database ---- */

static inline bool cell_is_written(int cell, int64_t ms)
{
    return hash_mix((uint64_t)ms * CELLS + cell) % 3 != 0;
}

static inline uint64_t cell_state(int cell, int64_t at_ms)
{
    uint64_t state = cell;
    for (int64_t ms = 1; ms <= at_ms; ms++)
        if (cell_is_written(cell, ms)) state = hash_mix(state + ms);
    return state;
}

static inline struct bytes cell_key(int cell, uint8_t key[3])
{
    be16_put(key, (uint16_t)(cell * CELL_SLOTS + 5));
    key[2] = 'k';
    return bytes_of(key, 3);
}

/* ---- backing up ---- */

static inline struct data_writer *new_writer(struct fixture *f)
{
    return data_writer_new(&f->archive, catalog_status(f->catalog).ticket, prng_u64(&f->prng));
}

static inline struct data_object upload(struct fixture *f, struct data_writer *w)
{
    struct data_object o;
    EXPECT_OK(f, data_writer_upload(w, &o, &f->error));
    data_writer_free(w);
    return o;
}

static inline struct piece piece_of(uint8_t kind, int lo, int hi)
{
    return (struct piece){.kind = kind,
                          .slot_lo = (uint16_t)(lo * CELL_SLOTS),
                          .slot_hi = (uint16_t)(hi * CELL_SLOTS),
                          .group = (uint32_t)lo};
}

static inline void write_log(struct data_writer *w, int lo, int hi, int64_t from_ms, int64_t to_ms)
{
    struct piece p = piece_of(PIECE_LOG, lo, hi);
    p.from_ts = archive_ts_of_ms(from_ms);
    p.from_position = from_ms;
    data_writer_begin(w, &p);
    for (int64_t ms = from_ms + 1; ms <= to_ms; ms++) {
        struct buf value = {0};
        uint8_t key[3];
        entry_value_put_header(&value, ms, commit_ts_first(ms));
        size_t empty = value.size;
        for (int cell = lo; cell < hi; cell++)
            if (cell_is_written(cell, ms)) effects_put(&value, cell_key(cell, key), BYTES("v"));
        if (value.size > empty)
            data_writer_entry(w, ms, commit_ts_first(ms), buf_bytes(&value));
        else
            data_writer_skip(w, ms);
        buf_deinit(&value);
    }
    data_writer_end_log(w, archive_ts_of_ms(to_ms));
}

static inline struct data_object log_object(struct fixture *f, int lo, int hi, int64_t from_ms,
                                            int64_t to_ms)
{
    struct data_writer *w = new_writer(f);
    write_log(w, lo, hi, from_ms, to_ms);
    return upload(f, w);
}

/* A base has one part for each cell. */
static inline struct data_object base_object(struct fixture *f, int lo, int hi, int64_t ms,
                                             uint64_t base_id, int cell)
{
    struct piece p = piece_of(PIECE_BASE, lo, hi);
    p.to_ts = archive_ts_of_ms(ms);
    p.full = catalog_status(f->catalog).pending_full;
    p.base_id = base_id;
    p.part = (uint32_t)(cell - lo);
    struct data_writer *w = new_writer(f);
    uint8_t key[3];
    uint64_t state = cell_state(cell, ms);
    data_writer_begin(w, &p);
    data_writer_row(w, cell_key(cell, key), bytes_of(&state, sizeof state));
    data_writer_end_base(w, cell == hi - 1);
    return upload(f, w);
}

static inline enum archive_result try_append(struct fixture *f, struct catalog *c,
                                             const struct data_object *o)
{
    return catalog_append(c, &(struct catalog_batch){.objects = o, .object_count = 1}, &f->error);
}

/* Repeats the append while the store fails. Takes ownership of the object. */
static inline void append(struct fixture *f, struct data_object o)
{
    enum archive_result result;
    while ((result = try_append(f, f->catalog, &o)) == ARCHIVE_FAILED) {
    }
    EXPECT_OK(f, result);
    data_object_deinit(&o);
}

static inline void begin_full(struct fixture *f)
{
    while (catalog_append(f->catalog, &(struct catalog_batch){.begin_full = true}, &f->error) ==
           ARCHIVE_FAILED) {
    }
}

static inline void append_base(struct fixture *f, int lo, int hi, int64_t ms)
{
    uint64_t base_id = prng_u64(&f->prng);
    for (int cell = lo; cell < hi; cell++) append(f, base_object(f, lo, hi, ms, base_id, cell));
}

static inline void append_full(struct fixture *f, int64_t ms)
{
    begin_full(f);
    append_base(f, 0, CELLS, ms);
}

/* ---- restoring ---- */

static inline void apply_record(const struct plan_cut *cut, const struct data_record *record,
                                uint64_t state[CELLS])
{
    struct effect e = {.key = record->key};
    struct entry_value entry = {0};
    if (!record->key.size) assert_true(entry_value_decode(record->value, &entry));
    struct reader effects = reader_of(entry.effects);
    for (bool is_row = record->key.size; is_row || effects_next(&effects, &e) == 1;
         is_row = false) {
        uint16_t slot = be16_get(e.key.data);
        uint64_t *cell = &state[slot / CELL_SLOTS];
        if (slot < cut->slot_lo || slot >= cut->slot_hi) continue;
        if (is_row)
            memcpy(cell, record->value.data, sizeof *cell);
        else if (cut->from_ts < record->ts && record->ts <= cut->to_ts)
            *cell = hash_mix(*cell + commit_ts_ms(record->ts));
    }
}

/* Fails the test if a restore succeeds with wrong data. */
static inline enum archive_result restore(struct fixture *f, const struct catalog *c, int64_t ms)
{
    uint64_t state[CELLS] = {0};
    struct plan *plan;
    struct plan_step step;
    enum archive_result result = plan_open(c, ms, 0, &plan, &f->error);
    while (result == ARCHIVE_OK && (result = plan_next(plan, &step, &f->error)) == ARCHIVE_OK) {
        struct data_reader *reader;
        struct data_record record;
        result = data_reader_open(&f->archive, &step.object, &reader, &f->error);
        while (result == ARCHIVE_OK &&
               (result = data_reader_next(reader, &record, &f->error)) == ARCHIVE_OK)
            for (uint32_t i = 0; i < step.cut_count; i++)
                if (step.cuts[i].piece == record.piece) apply_record(&step.cuts[i], &record, state);
        if (result == ARCHIVE_END) result = ARCHIVE_OK;
        data_reader_free(reader);
        plan_step_deinit(&step);
    }
    plan_free(plan);
    if (result != ARCHIVE_END) return result;
    for (int cell = 0; cell < CELLS; cell++) assert_int_equal(state[cell], cell_state(cell, ms));
    return ARCHIVE_OK;
}

static inline void note_problem(void *ctx, const char *text)
{
    buf_printf(ctx, "%s\n", text);
}

/* Expects a problem that contains `text`, or none if it is NULL. */
static inline void expect_verdict(struct fixture *f, const char *text)
{
    struct buf problems = {0};
    struct verify_totals totals;
    struct catalog *c = load(f, &f->archive);
    enum archive_result result = archive_verify(
        c, &(struct verify_hooks){.problem = note_problem, .ctx = &problems}, &totals, &f->error);
    buf_u8(&problems, 0);
    if (result != (text ? ARCHIVE_DAMAGED : ARCHIVE_OK) ||
        (text && !strstr((char *)problems.data, text)))
        fail_msg("expected %s, but verify returned %d with: %s", text ? text : "no problem", result,
                 problems.data);
    buf_deinit(&problems);
    catalog_free(c);
}

/* Prunes as the command line does. */
static inline enum archive_result prune(struct fixture *f, const struct archive *archive,
                                        struct retention retention)
{
    struct catalog *c;
    struct sweep_totals totals = {0};
    enum archive_result result = catalog_load(archive, &c, &f->error);
    if (result == ARCHIVE_OK) result = catalog_prune(c, retention, 0, &f->error);
    while (result == ARCHIVE_OK)
        result = archive_sweep(archive, catalog_floor(c), 7, &totals, &f->error);
    catalog_free(c);
    return result == ARCHIVE_END ? ARCHIVE_OK : result;
}

#endif
