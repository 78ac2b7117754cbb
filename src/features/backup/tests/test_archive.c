/* Data objects, the catalog, pruning and verification. */
#include "archive_fixture.h"

#include "features/backup/archive/clock_shift.h"

#include <pthread.h>

static struct buf get(struct fixture *f, const char *name)
{
    struct buf data = {0};
    assert_int_equal(object_store_get(f->archive.store, name, SIZE_MAX / 2, &data, &f->error),
                     OBJECT_DONE);
    return data;
}

static void put(struct fixture *f, const char *name, struct bytes data)
{
    assert_int_equal(object_store_put(f->archive.store, name, data, &f->error), OBJECT_DONE);
}

static bool exists(struct fixture *f, const struct data_object *o)
{
    char name[OBJECT_NAME_MAX];
    struct buf data = {0};
    data_object_name(f->archive.cluster, o, name);
    bool found =
        object_store_get(f->archive.store, name, SIZE_MAX / 2, &data, &f->error) == OBJECT_DONE;
    buf_deinit(&data);
    return found;
}

static enum archive_result read_all(struct fixture *f, const struct archive *a,
                                    const struct data_object *o)
{
    struct data_reader *r;
    struct data_record record;
    enum archive_result result = data_reader_open(a, o, &r, &f->error);
    while (result == ARCHIVE_OK) result = data_reader_next(r, &record, &f->error);
    data_reader_free(r);
    return result;
}

/* Makes full backups at 8, 18, 28 ms and so on, each after the log has passed it by 2 ms. */
static void make_history(struct fixture *f, int fulls)
{
    for (int i = 0; i < fulls; i++) {
        append(f, log_object(f, 0, CELLS, 10 * i, 10 * i + 5));
        append(f, log_object(f, 0, CELLS, 10 * i + 5, 10 * i + 10));
        append_full(f, 10 * i + 8);
    }
}

/* ---- data objects ---- */

TEST(a_writer_fills_up_and_its_rows_come_back_across_frames)
{
    struct fixture f;
    fixture_init(&f, 1, true);
    struct piece p = {.kind = PIECE_BASE, .slot_hi = 1, .to_ts = 1, .full = 1, .base_id = 1};
    static uint8_t value[300000];
    uint8_t key[10] = {0};
    uint64_t rows = 0;
    fill_random(&f.prng, value, sizeof value);
    struct data_writer *w = new_writer(&f);
    data_writer_begin(w, &p);
    for (; !data_writer_is_full(w); rows++) {
        be64_put(key + 2, rows);
        data_writer_row(w, bytes_of(key, sizeof key), bytes_of(value, sizeof value - rows));
    }
    data_writer_end_base(w, true);
    struct data_object o = upload(&f, w);
    assert_in_range(o.size, DATA_OBJECT_BYTES, DATA_OBJECT_BYTES + (2 << 20));

    struct data_reader *r;
    struct data_record row;
    EXPECT_OK(&f, data_reader_open(&f.archive, &o, &r, &f.error));
    for (uint64_t i = 0; i < rows; i++) {
        EXPECT_OK(&f, data_reader_next(r, &row, &f.error));
        assert_int_equal(be64_get(row.key.data + 2), i);
        assert_true(bytes_equal(row.value, bytes_of(value, sizeof value - i)));
    }
    EXPECT_RESULT(&f, data_reader_next(r, &row, &f.error), ARCHIVE_END);
    data_reader_free(r);
    data_object_deinit(&o);
    fixture_deinit(&f);
}

TEST(only_an_unencrypted_object_reveals_its_contents)
{
    for (int encrypted = 0; encrypted < 2; encrypted++) {
        struct fixture f;
        fixture_init(&f, 1, encrypted);
        uint8_t secret[64]; /* random, so that compression leaves it as it is */
        fill_random(&f.prng, secret, sizeof secret);
        struct data_writer *w = new_writer(&f);
        data_writer_begin(w, &(struct piece){.kind = PIECE_LOG, .slot_hi = 1});
        data_writer_entry(w, 1, 1, bytes_of(secret, sizeof secret));
        data_writer_end_log(w, 1);
        struct data_object o = upload(&f, w);
        char name[OBJECT_NAME_MAX];
        data_object_name(f.archive.cluster, &o, name);
        struct buf stored = get(&f, name);
        assert_int_equal(!memmem(stored.data, stored.size, secret, 16), encrypted);
        buf_deinit(&stored);
        data_object_deinit(&o);
        fixture_deinit(&f);
    }
}

TEST(an_encrypted_object_needs_its_key_and_resists_a_forged_index)
{
    struct fixture f;
    fixture_init(&f, 1, true);
    struct data_object o = log_object(&f, 0, CELLS, 0, 5);
    struct archive other = {f.archive.store, f.archive.cluster, NULL};
    EXPECT_RESULT(&f, read_all(&f, &other, &o), ARCHIVE_NO_KEY);
    other.keys = make_keys(&f, '2');
    EXPECT_RESULT(&f, read_all(&f, &other, &o), ARCHIVE_NO_KEY);
    master_keys_free(other.keys);
    EXPECT_RESULT(&f, read_all(&f, &f.archive, &o), ARCHIVE_END);

    o.pieces[0].to_ts++;
    EXPECT_RESULT(&f, read_all(&f, &f.archive, &o), ARCHIVE_DAMAGED);
    o.pieces[0].to_ts--;
    char name[OBJECT_NAME_MAX];
    data_object_name(f.archive.cluster, &o, name);
    struct buf stored = get(&f, name);
    for (size_t i = 0; i < stored.size; i++) {
        stored.data[i] ^= 1;
        put(&f, name, buf_bytes(&stored));
        archive_sha256(buf_bytes(&stored), o.sha256);
        assert_int_not_equal(read_all(&f, &f.archive, &o), ARCHIVE_END);
        stored.data[i] ^= 1;
    }
    buf_deinit(&stored);
    data_object_deinit(&o);
    fixture_deinit(&f);
}

TEST(an_omitted_log_position_is_refused_within_a_piece_and_between_pieces)
{
    struct fixture f;
    fixture_init(&f, 1, false);
    struct data_object o;
    struct data_writer *w = new_writer(&f);
    data_writer_begin(w, &(struct piece){.kind = PIECE_LOG, .slot_hi = 1});
    data_writer_entry(w, 2, 1, BYTES("x"));
    data_writer_end_log(w, 1);
    EXPECT_RESULT(&f, data_writer_upload(w, &o, &f.error), ARCHIVE_REFUSED);
    data_writer_free(w);

    append(&f, log_object(&f, 0, CELLS, 0, 5));
    o = log_object(&f, 0, CELLS, 6, 9);
    o.pieces[0].from_ts = archive_ts_of_ms(5);
    EXPECT_RESULT(&f, try_append(&f, f.catalog, &o), ARCHIVE_REFUSED);
    assert_int_equal(catalog_span_at(f.catalog, 0).position, 5);
    data_object_deinit(&o);
    fixture_deinit(&f);
}

/* ---- the catalog ---- */

TEST(a_gap_ends_the_restore_points_until_a_new_full_backup)
{
    struct fixture f;
    fixture_init(&f, 1, false);
    make_history(&f, 1);
    assert_false(catalog_status(f.catalog).needs_full);
    struct piece gap = {.kind = PIECE_GAP, .slot_hi = 1, .to_ts = archive_ts_of_ms(15)};
    EXPECT_OK(&f,
              try_append(&f, f.catalog, &(struct data_object){.piece_count = 1, .pieces = &gap}));
    assert_true(catalog_status(f.catalog).needs_full);
    append(&f, log_object(&f, 0, CELLS, 20, 30));
    append_full(&f, 19); /* too old for the log */
    assert_int_equal(catalog_status(f.catalog).pending_slots, 0);
    append_base(&f, 0, CELLS, 25);

    struct catalog_status status = catalog_status(f.catalog);
    assert_true(!status.needs_full && status.gaps == 1 && status.restorable_ms == 30);
    EXPECT_RESULT(&f, restore(&f, f.catalog, 24), ARCHIVE_REFUSED);
    assert_non_null(strstr(f.error.text, "1970-01-01T00:00:00.010Z and 1970-01-01T00:00:00.025Z"));
    fixture_deinit(&f);
}

TEST(a_base_with_a_missing_part_does_not_complete_a_full_backup)
{
    struct fixture f;
    fixture_init(&f, 1, false);
    begin_full(&f);
    for (int cell = 0; cell < CELLS; cell++)
        if (cell != 3) append(&f, base_object(&f, 0, CELLS, 5, 1, cell));
    append(&f, base_object(&f, 0, CELLS, 5, 2, 3)); /* from another attempt */
    assert_int_equal(catalog_status(f.catalog).pending_slots, 0);
    EXPECT_RESULT(&f, restore(&f, f.catalog, 5), ARCHIVE_REFUSED);
    fixture_deinit(&f);
}

TEST(an_idle_cluster_stores_small_indexes_and_loads_in_few_requests)
{
    struct fixture f;
    fixture_init(&f, 1, false);
    append_full(&f, 1);
    struct object_bucket_stats before = object_bucket_stats(f.bucket);
    for (int64_t ms = 1; ms <= 2000; ms++) {
        struct data_writer *w = new_writer(&f);
        data_writer_begin(w, &(struct piece){.kind = PIECE_LOG,
                                             .slot_hi = ARCHIVE_SLOTS,
                                             .from_ts = archive_ts_of_ms(ms),
                                             .from_position = ms});
        data_writer_skip(w, ms + 1);
        data_writer_end_log(w, archive_ts_of_ms(ms + 1));
        append(&f, upload(&f, w));
    }
    struct object_bucket_stats after = object_bucket_stats(f.bucket);
    assert_in_range(after.objects - before.objects, 2000, 2020);
    assert_in_range(after.bytes - before.bytes, 0, 2000 * 160);
    fail_over(&f);
    assert_in_range(object_bucket_stats(f.bucket).gets - after.gets, 1, 130);
    assert_int_equal(catalog_status(f.catalog).restorable_ms, 2001);
    fixture_deinit(&f);
}

TEST(an_old_coordinator_is_fenced_even_if_its_next_number_was_pruned)
{
    for (int pruned = 0; pruned < 2; pruned++) {
        struct fixture f;
        fixture_init(&f, 1, false);
        struct catalog *old = f.catalog;
        struct data_object o = log_object(&f, 0, CELLS, 0, 99);
        f.catalog = NULL;
        fail_over(&f);
        make_history(&f, 3);
        if (pruned) EXPECT_OK(&f, prune(&f, &f.archive, (struct retention){.fulls = 1}));
        EXPECT_RESULT(&f, try_append(&f, old, &o), ARCHIVE_FENCED);
        fail_over(&f);
        assert_int_equal(catalog_status(f.catalog).restorable_ms, 30);
        expect_verdict(&f, NULL);
        data_object_deinit(&o);
        catalog_free(old);
        fixture_deinit(&f);
    }
}

static bool collect_name(void *ctx, uint64_t number, const struct object_entry *entry)
{
    (void)number;
    buf_append(ctx, entry->name, strlen(entry->name) + 1);
    return true;
}

/* Returns the names of all objects, each followed by a NUL. */
static struct buf all_names(struct fixture *f)
{
    struct buf names = {0};
    EXPECT_OK(f, archive_list(&f->archive, FOLDER_DATA, 0, collect_name, &names, &f->error));
    EXPECT_OK(f, archive_list(&f->archive, FOLDER_INDEX, 0, collect_name, &names, &f->error));
    EXPECT_OK(f, archive_list(&f->archive, FOLDER_CHECKPOINT, 0, collect_name, &names, &f->error));
    return names;
}

#define EACH_NAME(name, names)                                                                     \
    for (char *name = (char *)(names).data; name < (char *)(names).data + (names).size;            \
         name += strlen(name) + 1)

TEST(the_coordinator_notices_that_the_archive_was_deleted)
{
    struct fixture f;
    fixture_init(&f, 1, false);
    make_history(&f, 1);
    struct buf names = all_names(&f);
    EACH_NAME(name, names) object_store_delete(f.archive.store, name, &f.error);
    append(&f, log_object(&f, 0, CELLS, 10, 15));
    assert_true(catalog_status(f.catalog).needs_full);
    assert_int_equal(catalog_status(f.catalog).restorable_ms, 0);
    append_full(&f, 12);
    EXPECT_OK(&f, prune(&f, &f.archive, (struct retention){0}));
    expect_verdict(&f, NULL);
    buf_deinit(&names);
    fixture_deinit(&f);
}

/* A store whose reads from other threads block until four of them are running. */
struct gated_store {
    struct object_store store, *inner;
    pthread_mutex_t mutex;
    pthread_cond_t opened;
    pthread_t reader;
    unsigned waiting, by_reader;
};

static enum object_status gated_get(struct object_store *store, const char *name, size_t size_max,
                                    struct buf *out, struct object_error *error)
{
    struct gated_store *g = (struct gated_store *)store;
    pthread_mutex_lock(&g->mutex);
    if (pthread_equal(pthread_self(), g->reader)) {
        g->by_reader++;
    } else {
        g->waiting++;
        pthread_cond_broadcast(&g->opened);
        while (g->waiting < 4) pthread_cond_wait(&g->opened, &g->mutex);
    }
    pthread_mutex_unlock(&g->mutex);
    return object_store_get(g->inner, name, size_max, out, error);
}

static enum object_status gated_list(struct object_store *store, const struct object_listing *l,
                                     struct object_error *error)
{
    return object_store_list(((struct gated_store *)store)->inner, l, error);
}

TEST(verification_and_plans_download_in_parallel_and_still_name_a_missing_object)
{
    static const struct object_store_ops ops = {.get = gated_get, .list = gated_list};
    struct fixture f;
    char name[OBJECT_NAME_MAX];
    fixture_init(&f, 1, true);
    make_history(&f, 1);
    for (int ms = 10; ms < 400; ms += 2) {
        struct data_object o = log_object(&f, 0, CELLS, ms, ms + 2);
        if (ms == 300) data_object_name(f.archive.cluster, &o, name);
        append(&f, o);
    }
    fail_over(&f);
    struct gated_store g = {{&ops, "gated"},
                            f.archive.store,
                            PTHREAD_MUTEX_INITIALIZER,
                            PTHREAD_COND_INITIALIZER,
                            pthread_self()};
    f.archive.store = &g.store;
    f.archive.parallel_reads = 4;
    expect_verdict(&f, NULL);
    assert_in_range(g.by_reader, 1, 12); /* checkpoints, and the search for the start of the log */

    assert_int_equal(object_store_delete(g.inner, name, &f.error), OBJECT_DONE);
    expect_verdict(&f, name);
    f.archive.store = g.inner;
    fixture_deinit(&f);
}

/* ---- damage ---- */

TEST(verify_names_each_damaged_object_and_no_restore_returns_wrong_data)
{
    struct fixture f;
    fixture_init(&f, 1, false);
    make_history(&f, 1);
    fail_over(&f);
    append(&f, log_object(&f, 0, CELLS, 10, 15));
    append(&f, log_object(&f, 0, CELLS, 15, 20));
    char newest[OBJECT_NAME_MAX];
    archive_name(f.archive.cluster, FOLDER_INDEX, catalog_status(f.catalog).last_index, newest);
    struct buf names = all_names(&f);
    EACH_NAME(name, names)
    {
        struct buf original = get(&f, name);
        for (int how = 0; how < 5; how++) {
            struct buf changed = buf_copy(buf_bytes(&original));
            if (how == 0) changed.data[prng_below(&f.prng, changed.size)] ^= 0x10;
            if (how == 1) changed.size--;
            if (how == 2) changed.size = 0;
            if (how == 3) buf_u8(&changed, 0);
            put(&f, name, buf_bytes(&changed));
            if (how == 4) object_store_delete(f.archive.store, name, &f.error);
            /* Without its newest index, an archive equals an earlier one. */
            expect_verdict(&f, how == 4 && strcmp(name, newest) == 0 ? NULL : name);
            struct catalog *c = load(&f, &f.archive);
            if (restore(&f, c, 20) == ARCHIVE_DAMAGED) assert_non_null(strstr(f.error.text, name));
            if (strstr(name, FOLDER_CHECKPOINT)) EXPECT_OK(&f, restore(&f, c, 20));
            catalog_free(c);
            buf_deinit(&changed);
        }
        put(&f, name, buf_bytes(&original));
        buf_deinit(&original);
    }
    expect_verdict(&f, NULL);
    buf_deinit(&names);
    fixture_deinit(&f);
}

TEST(verify_names_an_index_that_was_replaced_by_a_valid_one)
{
    struct fixture f;
    fixture_init(&f, 1, false);
    make_history(&f, 1);
    struct index x;
    struct buf raw = {0};
    char name[OBJECT_NAME_MAX];
    EXPECT_OK(&f, index_read(&f.archive, 2, &x, &f.error));
    x.now_ms++;
    index_encode(&x, f.archive.cluster, &raw);
    archive_name(f.archive.cluster, FOLDER_INDEX, 2, name);
    put(&f, name, buf_bytes(&raw));
    expect_verdict(&f, name);
    index_deinit(&x);
    buf_deinit(&raw);
    fixture_deinit(&f);
}

TEST(verify_accepts_an_entry_that_also_changes_slots_outside_its_piece)
{
    struct fixture f;
    fixture_init(&f, 1, false);
    struct buf value = {0};
    entry_value_put_header(&value, 1, 1);
    effects_put(&value, BYTES("\0\5key"), BYTES("value"));
    struct data_writer *w = new_writer(&f);
    data_writer_begin(w, &(struct piece){.kind = PIECE_LOG, .slot_hi = 1});
    data_writer_entry(w, 1, 1, buf_bytes(&value));
    data_writer_end_log(w, 1);
    append(&f, upload(&f, w));
    expect_verdict(&f, NULL);
    buf_deinit(&value);
    fixture_deinit(&f);
}

TEST(verify_decodes_the_effects_of_entries)
{
    struct fixture f;
    fixture_init(&f, 1, false);
    struct buf value = {0};
    entry_value_put_header(&value, 1, 1);
    buf_u8(&value, EFFECT_PUT);
    struct data_writer *w = new_writer(&f);
    data_writer_begin(w, &(struct piece){.kind = PIECE_LOG, .slot_hi = 1});
    data_writer_entry(w, 1, 1, buf_bytes(&value));
    data_writer_end_log(w, 1);
    append(&f, upload(&f, w));
    expect_verdict(&f, "invalid log entry");
    buf_deinit(&value);
    fixture_deinit(&f);
}

TEST(a_new_coordinator_ships_again_what_a_damaged_last_index_named)
{
    struct fixture f;
    fixture_init(&f, 1, false);
    make_history(&f, 1);
    append(&f, log_object(&f, 0, CELLS, 10, 15));
    char name[OBJECT_NAME_MAX];
    archive_name(f.archive.cluster, FOLDER_INDEX, catalog_status(f.catalog).last_index, name);
    put(&f, name, BYTES("damaged"));
    fail_over(&f);
    assert_int_equal(catalog_span_at(f.catalog, 0).shipped_ts, archive_ts_of_ms(10));
    append(&f, log_object(&f, 0, CELLS, 10, 20));
    EXPECT_OK(&f, restore(&f, f.catalog, 20));
    fixture_deinit(&f);
}

static void index_name(struct fixture *f, uint64_t number, char name[OBJECT_NAME_MAX])
{
    archive_name(f->archive.cluster, FOLDER_INDEX, number, name);
}

static void delete_index(struct fixture *f, uint64_t number)
{
    char name[OBJECT_NAME_MAX];
    index_name(f, number, name);
    assert_int_equal(object_store_delete(f->archive.store, name, &f->error), OBJECT_DONE);
}

static enum archive_result check_newest(struct fixture *f, const struct archive *a)
{
    struct catalog *c = load(f, a);
    enum archive_result result = catalog_check_newest(c, &f->error);
    catalog_free(c);
    return result;
}

TEST(a_lost_index_casts_doubt_on_the_newest_restore_point_until_the_next_full_backup)
{
    for (uint64_t lost = 0; lost < 3; lost++) {
        struct fixture f;
        fixture_init(&f, 1, false);
        make_history(&f, 1);
        for (int ms = 10; ms < 25; ms += 5) append(&f, log_object(&f, 0, CELLS, ms, ms + 5));
        uint64_t last = catalog_status(f.catalog).last_index;
        EXPECT_OK(&f, check_newest(&f, &f.archive));
        delete_index(&f, last - 1);
        if (lost == 1) delete_index(&f, last); /* only the tickets show this loss */
        if (lost == 2) fail_over(&f);          /* the checkpoint hides it, but records the gap */
        EXPECT_RESULT(&f, check_newest(&f, &f.archive), ARCHIVE_DAMAGED);

        append(&f, log_object(&f, 0, CELLS, 25, 30));
        append_full(&f, 28);
        EXPECT_OK(&f, check_newest(&f, &f.archive));
        fixture_deinit(&f);
    }
}

TEST(a_stray_index_with_a_huge_number_does_not_make_readers_count_up_to_it)
{
    struct fixture f;
    char name[OBJECT_NAME_MAX];
    fixture_init(&f, 1, false);
    make_history(&f, 1);
    index_name(&f, UINT64_C(1) << 50, name);
    put(&f, name, BYTES("stray"));
    fail_over(&f);
    append(&f, log_object(&f, 0, CELLS, 10, 20));
    EXPECT_OK(&f, restore(&f, f.catalog, 20));
    append_full(&f, 9); /* needs log from before the hole */
    EXPECT_OK(&f, restore(&f, f.catalog, 20));
    EXPECT_OK(&f, prune(&f, &f.archive, (struct retention){.fulls = 1}));
    f.archive.parallel_reads = 2;
    expect_verdict(&f, name);
    struct catalog *c = load(&f, &f.archive);
    EXPECT_OK(&f, restore(&f, c, 20));
    catalog_free(c);
    fixture_deinit(&f);
}

TEST(stray_objects_with_the_highest_numbers_are_ignored)
{
    struct fixture f;
    char name[OBJECT_NAME_MAX];
    fixture_init(&f, 1, false);
    make_history(&f, 1);
    index_name(&f, INDEX_NUMBER_MAX - 1, name);
    put(&f, name, BYTES("stray"));
    data_object_name(f.archive.cluster, &(struct data_object){INDEX_NUMBER_MAX - 1}, name);
    put(&f, name, BYTES("stray"));
    EXPECT_OK(&f, check_newest(&f, &f.archive));
    EXPECT_OK(&f, catalog_check_end(f.catalog, &f.error));
    fixture_deinit(&f);
}

/* ---- signatures ---- */

/* Restores with a catalog that is loaded through `a`. */
static enum archive_result restore_through(struct fixture *f, const struct archive *a, int64_t ms)
{
    struct catalog *c = load(f, a);
    enum archive_result result = restore(f, c, ms);
    catalog_free(c);
    return result;
}

/* Stores an index without a signature, as someone without the key can. */
static void put_unsigned(struct fixture *f, struct index *x)
{
    struct buf raw = {0};
    char name[OBJECT_NAME_MAX];
    index_encode(x, f->archive.cluster, &raw);
    index_name(f, x->number, name);
    put(f, name, buf_bytes(&raw));
    buf_deinit(&raw);
}

TEST(a_forged_record_of_a_wrong_clock_neither_overrides_a_signed_one_nor_suggests_a_time)
{
    struct fixture f;
    struct clock_shift found, real = {100000, 900000}, forged = {200000, 220000};
    fixture_init(&f, 1, true);
    make_history(&f, 1);
    EXPECT_OK(&f, clock_shift_record(f.catalog, real, &f.error));
    struct catalog *keyless = load(&f, &(struct archive){f.archive.store, f.archive.cluster});
    EXPECT_OK(&f, clock_shift_record(keyless, forged, &f.error));
    EXPECT_RESULT(&f, clock_shift_find(keyless, 500000, 2000000, &found, &f.error), ARCHIVE_END);
    for (int64_t ms = 210000; ms < 600000; ms += 290000) {
        EXPECT_OK(&f, clock_shift_find(f.catalog, ms, 2000000, &found, &f.error));
        assert_int_equal(found.commit_ms, real.commit_ms);
    }
    catalog_free(keyless);
    fixture_deinit(&f);
}

TEST(any_change_to_a_signed_index_or_checkpoint_is_noticed_despite_a_correct_checksum, CI)
{
    struct fixture f;
    fixture_init(&f, 1, true);
    make_history(&f, 1);
    fail_over(&f);
    uint64_t numbers[] = {3, catalog_status(f.catalog).last_index};
    for (int kind = 0; kind < 2; kind++) {
        char name[OBJECT_NAME_MAX];
        archive_name(f.archive.cluster, kind ? FOLDER_CHECKPOINT : FOLDER_INDEX, numbers[kind],
                     name);
        struct buf original = get(&f, name);
        for (size_t at = 0; at < original.size - ARCHIVE_SHA256_BYTES; at++) {
            struct buf changed =
                buf_copy(bytes_of(original.data, original.size - ARCHIVE_SHA256_BYTES));
            struct buf problems = {0};
            struct verify_totals totals;
            changed.data[at] ^= 1;
            envelope_end(&changed);
            put(&f, name, buf_bytes(&changed));
            struct verify_hooks hooks = {.problem = note_problem, .ctx = &problems};
            assert_int_not_equal(archive_verify(f.catalog, &hooks, &totals, &f.error), ARCHIVE_OK);
            if (!kind) assert_int_not_equal(restore(&f, f.catalog, 10), ARCHIVE_OK);
            buf_deinit(&changed), buf_deinit(&problems);
        }
        put(&f, name, buf_bytes(&original));
        buf_deinit(&original);
    }
    expect_verdict(&f, NULL);
    fixture_deinit(&f);
}

TEST(an_unsigned_index_after_signed_ones_reaches_neither_a_restore_nor_the_coordinator)
{
    struct fixture f;
    fixture_init(&f, 1, true);
    make_history(&f, 1);
    struct data_object o = log_object(&f, 0, CELLS, 10, 50);
    struct index x = {.number = catalog_status(f.catalog).ticket, .objects = &o, .object_count = 1};
    put_unsigned(&f, &x);
    data_object_deinit(&o);
    f.archive.trusted_until_ms = INT64_MAX;
    EXPECT_RESULT(&f, restore_through(&f, &f.archive, 50), ARCHIVE_REFUSED);
    EXPECT_RESULT(&f, check_newest(&f, &f.archive), ARCHIVE_DAMAGED);
    expect_verdict(&f, "was forged");

    append(&f, log_object(&f, 0, CELLS, 10, 15));
    assert_int_equal(catalog_status(f.catalog).restorable_ms, 15);
    EXPECT_OK(&f, restore_through(&f, &f.archive, 15));
    fixture_deinit(&f);
}

TEST(an_unsigned_archive_is_accepted_only_for_the_stated_period)
{
    struct fixture f;
    fixture_init(&f, 1, false);
    make_history(&f, 1);
    f.archive.keys = f.coordinators.keys = make_keys(&f, '1');
    f.coordinators.signing_key = master_keys_current_id(f.archive.keys);
    EXPECT_RESULT(&f, restore_through(&f, &f.archive, 10), ARCHIVE_REFUSED);
    assert_non_null(strstr(f.error.text, "--trust-unsigned-until"));
    EXPECT_RESULT(&f, check_newest(&f, &f.archive), ARCHIVE_REFUSED);

    fail_over(&f); /* turns encryption on */
    append(&f, log_object(&f, 0, CELLS, 10, 20));
    assert_true(catalog_status(f.catalog).needs_signed_full);
    f.archive.trusted_until_ms = 9;
    EXPECT_RESULT(&f, restore_through(&f, &f.archive, 20), ARCHIVE_REFUSED);
    f.archive.trusted_until_ms = 10;
    EXPECT_OK(&f, restore_through(&f, &f.archive, 20));
    expect_verdict(&f, NULL);

    f.archive.trusted_until_ms = 0;
    append_full(&f, 20);
    assert_false(catalog_status(f.catalog).needs_signed_full);
    EXPECT_OK(&f, restore_through(&f, &f.archive, 20));
    EXPECT_OK(&f, check_newest(&f, &f.archive));
    EXPECT_OK(&f, prune(&f, &f.archive, (struct retention){.fulls = 1}));
    expect_verdict(&f, NULL);
    fixture_deinit(&f);
}

TEST(a_signed_index_of_another_history_is_out_of_order)
{
    struct fixture f;
    char name[OBJECT_NAME_MAX];
    fixture_init(&f, 1, true);
    make_history(&f, 1);
    struct index x;
    struct buf other = {0};
    EXPECT_OK(&f, index_read(&f.archive, 5, &x, &f.error));
    x.owner++;
    index_encode(&x, f.archive.cluster, &other);
    EXPECT_OK(&f, envelope_sign(&f.archive, x.signature, &other, &f.error));
    index_name(&f, 5, name);
    put(&f, name, buf_bytes(&other));
    EXPECT_RESULT(&f, restore(&f, f.catalog, 10), ARCHIVE_DAMAGED);
    assert_non_null(strstr(f.error.text, name));
    index_deinit(&x);
    buf_deinit(&other);
    fixture_deinit(&f);
}

TEST(after_a_rotation_each_key_restores_its_period_and_only_the_new_key_writes)
{
    struct fixture f;
    fixture_init(&f, 1, true);
    make_history(&f, 1);
    struct archive old = f.archive, keyless = {f.archive.store, f.archive.cluster};
    struct buf text = {0};
    put_key(&text, '2'), put_key(&text, '1');
    struct master_keys *both = parse_keys(&f, &text);
    f.archive.keys = make_keys(&f, '2');
    f.archive.signing_key = old.signing_key = 0;
    f.coordinators.keys = both;
    f.coordinators.signing_key = master_keys_current_id(both);
    fail_over(&f);
    append(&f, log_object(&f, 0, CELLS, 10, 20));
    append_full(&f, 20);
    EXPECT_OK(&f, check_newest(&f, &f.archive));
    EXPECT_OK(&f, restore_through(&f, &f.archive, 20));
    EXPECT_RESULT(&f, restore_through(&f, &f.archive, 10), ARCHIVE_NO_KEY);
    EXPECT_RESULT(&f, check_newest(&f, &old), ARCHIVE_NO_KEY);
    EXPECT_RESULT(&f, prune(&f, &old, (struct retention){.fulls = 1}), ARCHIVE_NO_KEY);
    EXPECT_RESULT(&f, prune(&f, &keyless, (struct retention){.fulls = 1}), ARCHIVE_NO_KEY);
    master_keys_swap(f.archive.keys, old.keys);
    EXPECT_OK(&f, restore_through(&f, &f.archive, 10));
    master_keys_swap(f.archive.keys, old.keys);
    EXPECT_OK(&f, prune(&f, &f.archive, (struct retention){.fulls = 1}));
    expect_verdict(&f, NULL);
    master_keys_free(old.keys), master_keys_free(both);
    fixture_deinit(&f);
}

/* ---- pruning ---- */

TEST(retention_keeps_what_either_rule_keeps)
{
    struct fixture f;
    fixture_init(&f, 1, false);
    make_history(&f, 4); /* restorable from 8, 18, 28 and 38 ms on, up to 40 ms */
    begin_full(&f);
    append_base(&f, 0, 1, 39);
    append_base(&f, 1, CELLS, 45); /* complete, but without a restore point */
    static const int cases[][3] = {{0, 0, 0},  {1, 0, 3}, {3, 0, 1},  {9, 0, 0},
                                   {0, 2, 3},  {0, 3, 2}, {0, 12, 2}, {0, 13, 1},
                                   {0, 99, 0}, {3, 2, 1}, {1, 13, 1}};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        assert_int_equal(
            catalog_expired_fulls(f.catalog, (struct retention){cases[i][0], cases[i][1]}),
            cases[i][2]);
    fixture_deinit(&f);
}

TEST(a_prune_that_dies_at_any_request_is_harmless_and_can_be_finished)
{
    uint64_t objects = 0;
    for (uint64_t call = 1, died = true; died; call++) {
        struct fixture f;
        fixture_init(&f, 1, false);
        make_history(&f, 2);
        struct archive dying = f.archive;
        dying.store = object_memory_open(f.bucket);
        object_memory_set_faults(dying.store,
                                 (struct object_faults){.unreachable_from_call = call});
        died = prune(&f, &dying, (struct retention){.fulls = 1}) != ARCHIVE_OK;
        object_store_close(dying.store);
        expect_verdict(&f, NULL);
        append(&f, log_object(&f, 0, CELLS, 20, 25));

        EXPECT_OK(&f, prune(&f, &f.archive, (struct retention){.fulls = 1}));
        fail_over(&f);
        EXPECT_OK(&f, restore(&f, f.catalog, 25));
        EXPECT_RESULT(&f, restore(&f, f.catalog, 17), ARCHIVE_REFUSED);
        struct buf names = {0};
        EXPECT_OK(&f, archive_list(&f.archive, FOLDER_DATA, 0, collect_name, &names, &f.error));
        objects = 0;
        EACH_NAME(name, names) objects++;
        assert_int_equal(objects, CELLS + 2); /* one base, and the log after 15 ms */
        buf_deinit(&names);
        fixture_deinit(&f);
    }
}

TEST(pruning_deletes_old_orphans_and_spares_running_uploads)
{
    struct fixture f;
    fixture_init(&f, 1, false);
    struct data_object orphan = log_object(&f, 0, CELLS, 0, 99);
    make_history(&f, 2);
    struct data_object running = log_object(&f, 0, CELLS, 20, 25);
    EXPECT_OK(&f, prune(&f, &f.archive, (struct retention){.fulls = 1}));
    assert_false(exists(&f, &orphan));
    EXPECT_RESULT(&f, try_append(&f, f.catalog, &orphan), ARCHIVE_REFUSED);
    append(&f, running);
    EXPECT_OK(&f, restore(&f, f.catalog, 25));
    data_object_deinit(&orphan);
    fixture_deinit(&f);
}

TEST(a_prune_keeps_what_the_coordinator_appended_after_the_pruner_loaded)
{
    for (int late_full = 0; late_full < 2; late_full++) {
        struct fixture f;
        fixture_init(&f, 1, false);
        struct data_writer *slow = new_writer(&f);
        make_history(&f, 2);
        struct catalog *pruner = load(&f, &f.archive);
        write_log(slow, 0, CELLS, 20, 25);
        struct data_object o = upload(&f, slow);
        if (late_full) {
            data_object_deinit(&o);
            o = log_object(&f, 0, CELLS, 20, 25);
            append_full(&f, 3); /* needs older log than the previous one */
        }
        append(&f, o);
        struct sweep_totals totals = {0};
        EXPECT_OK(&f, catalog_prune(pruner, (struct retention){.fulls = 1}, 0, &f.error));
        EXPECT_RESULT(
            &f, archive_sweep(&f.archive, catalog_floor(pruner), UINT64_MAX, &totals, &f.error),
            ARCHIVE_END);
        EXPECT_OK(&f, restore(&f, pruner, 25));
        expect_verdict(&f, NULL);
        catalog_free(pruner);
        fixture_deinit(&f);
    }
}

/* A rival's larger object takes each name, and is pruned right after the writer has seen it. */
static const struct object_store_ops *real_ops;
static bool has_rival;

static enum object_status get_rival(struct object_store *s, const char *name, size_t size_max,
                                    struct buf *out, struct object_error *error)
{
    if (!has_rival) return real_ops->get(s, name, size_max, out, error);
    has_rival = false;
    return OBJECT_TOO_LARGE;
}

static enum object_status put_too_late(struct object_store *s, const char *name, struct bytes data,
                                       bool if_absent, struct object_error *error)
{
    (void)s, (void)name, (void)data, (void)if_absent, (void)error;
    has_rival = true;
    return OBJECT_EXISTS;
}

TEST(a_writer_that_loses_every_race_for_an_index_gives_up_and_can_try_again)
{
    struct fixture f;
    fixture_init(&f, 1, false);
    real_ops = f.coordinators.store->ops;
    struct object_store_ops losing = *real_ops;
    losing.put = put_too_late, losing.get = get_rival;
    f.coordinators.store->ops = &losing;
    EXPECT_RESULT(&f, catalog_claim(f.catalog, 7, 0, &f.error), ARCHIVE_FAILED);
    assert_non_null(strstr(f.error.text, "other writers keep changing"));
    f.coordinators.store->ops = real_ops;
    EXPECT_OK(&f, catalog_claim(f.catalog, 7, 0, &f.error));
    fixture_deinit(&f);
}
