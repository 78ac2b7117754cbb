/* The removal of a damaged file changes only the keys that the salvage has reported. */
#include "world.h"
#include "base/prng.h"

#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <sys/stat.h>

#define KEYS        3000
#define VALUE_BYTES 100

/* Several files that each span all keys, with overwrites and deletions. */
struct store {
    char dir[64];
    struct engine *engine;
    struct prng random;
    uint32_t version[KEYS]; /* 0 if the key is absent */
    uint32_t batch, at;
    char key[16], value[VALUE_BYTES];
};

static struct bytes key_of(struct store *s, uint32_t i)
{
    return bytes_of(s->key, (size_t)snprintf(s->key, sizeof s->key, "k%05u", i * 7));
}

static struct bytes value_of(struct store *s, uint32_t i)
{
    struct prng bytes;
    prng_init(&bytes, (uint64_t)s->version[i] << 32 | i);
    for (size_t k = 0; k < VALUE_BYTES; k++) s->value[k] = (char)prng_u64(&bytes);
    return bytes_of(s->value, VALUE_BYTES);
}

static bool next_write(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct store *s = ctx;
    s->at += (uint32_t)prng_below(&s->random, 3);
    if (s->at >= KEYS) return false;
    *deleted = prng_below(&s->random, 3) == 0;
    s->version[s->at] = *deleted ? 0 : s->batch;
    *key = key_of(s, s->at);
    *value = *deleted ? (struct bytes){0} : value_of(s, s->at);
    s->at++;
    return true;
}

static void write_batch(struct store *s)
{
    s->batch++;
    s->at = 0;
    assert_int_equal(engine_ingest(s->engine, &(struct engine_source){next_write, s}), 0);
}

static void reopen(struct store *s)
{
    char error[256];
    if (s->engine) engine_close(s->engine);
    s->engine =
        engine_rocks_open(&(struct engine_rocks_options){.path = s->dir, .cache_bytes = 1u << 20},
                          error, sizeof error);
    if (!s->engine) fail_msg("%s", error);
}

static void store_init(struct store *s, uint64_t seed)
{
    *s = (struct store){"/tmp/synod-test-XXXXXX"};
    assert_non_null(mkdtemp(s->dir));
    prng_init(&s->random, seed);
    reopen(s);
    for (int i = 0; i < 3; i++) write_batch(s);
}

static void store_deinit(struct store *s)
{
    engine_close(s->engine);
    world_remove_dir(s->dir);
}

/* Flips a bit `back` bytes before this many thousandths of a file's size. */
static void flip_before(struct store *s, size_t file, uint64_t per_mille, off_t back)
{
    char pattern[100];
    glob_t found;
    struct stat st;
    uint8_t byte;
    (void)snprintf(pattern, sizeof pattern, "%s/*.sst", s->dir);
    assert_int_equal(glob(pattern, 0, NULL, &found), 0);
    int fd = open(found.gl_pathv[file % found.gl_pathc], O_RDWR);
    assert_int_equal(fstat(fd, &st), 0);
    off_t at = st.st_size * (off_t)per_mille / 1000 - back;
    assert_int_equal(pread(fd, &byte, 1, at), 1);
    assert_int_equal(pwrite(fd, &(uint8_t){byte ^ 1}, 1, at), 1);
    close(fd);
    globfree(&found);
}

static void flip(struct store *s, size_t file, uint64_t per_mille)
{
    flip_before(s, file, per_mille, 0);
}

static void scrub_all(struct store *s)
{
    uint64_t cursor = 0;
    do (void)s->engine->ops->scrub(s->engine, &cursor, 0, &(struct engine_damage){0});
    while (cursor);
}

static bool no_rows(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    (void)ctx, (void)key, (void)value, (void)deleted;
    return false;
}

/* Returns the number of keys in `lost`. All others must be as they were written. */
static uint32_t check_keys(struct store *s, const struct range_set *lost)
{
    SCOPED_BUF got = {0};
    uint32_t count = 0;
    for (uint32_t i = 0; i < KEYS; i++) {
        count += range_set_covers(lost, key_of(s, i));
        if (range_set_covers(lost, key_of(s, i))) continue;
        assert_int_equal(engine_get(s->engine, key_of(s, i), true, &got),
                         s->version[i] ? ENGINE_FOUND : ENGINE_ABSENT);
        if (s->version[i]) assert_true(bytes_equal(buf_bytes(&got), value_of(s, i)));
    }
    return count;
}

TEST(only_the_keys_of_the_bad_blocks_are_lost_and_no_deleted_key_returns)
{
    for (uint64_t seed = 1; seed <= test_rounds(60); seed++) {
        struct store s;
        struct range_set lost = {0};
        store_init(&s, seed);
        uint32_t flips = 1 + (uint32_t)(seed % 3);
        for (uint32_t i = 0; i < flips; i++)
            flip(&s, prng_below(&s.random, 3), prng_below(&s.random, 900));
        reopen(&s);
        scrub_all(&s);
        assert_int_equal(world_salvage(s.engine, &lost), 0);
        if (seed % 2) write_batch(&s);
        assert_int_equal(s.engine->ops->repair(s.engine, &(struct engine_source){no_rows}), 0);
        reopen(&s);
        assert_in_range(check_keys(&s, &lost), 1, flips * KEYS / 20);
        scrub_all(&s);
        assert_int_equal(world_salvage(s.engine, &lost), -ENOENT);
        range_set_deinit(&lost);
        store_deinit(&s);
    }
}

static uint32_t count_salvaged_keys(struct store *s, const bool readable[KEYS])
{
    struct engine_iter *it = s->engine->ops->salvaged_keys_new(
        s->engine, (struct engine_range){BYTES("k0"), BYTES("kz")});
    struct bytes key, value;
    uint32_t count = 0;
    int64_t number;
    while (engine_iter_next(s->engine, it, &key, &value) == ENGINE_FOUND) {
        for (number = 0, key.data++; --key.size; key.data++) number = 10 * number + *key.data - '0';
        count += readable[number / 7] && s->version[number / 7];
    }
    engine_iter_free(s->engine, it);
    return count;
}

/* The unreadable ranges of the files overlap, and some files have several bad blocks. */
TEST(a_salvage_saves_every_key_that_a_point_read_returns, CI)
{
    for (uint64_t seed = 1; seed <= test_rounds(30); seed++) {
        struct store s;
        struct range_set lost = {0};
        SCOPED_BUF got = {0};
        bool readable[KEYS];
        uint32_t existing = 0;
        store_init(&s, seed);
        for (int i = 0; i < 12; i++)
            flip(&s, prng_below(&s.random, 3), 300 + prng_below(&s.random, 300));
        reopen(&s);
        scrub_all(&s);
        assert_int_equal(world_salvage(s.engine, &lost), 0);
        for (uint32_t i = 0; i < KEYS; i++) {
            readable[i] = engine_get(s.engine, key_of(&s, i), true, &got) != ENGINE_E_IO;
            existing += readable[i] && s.version[i];
        }
        assert_int_equal(count_salvaged_keys(&s, readable), existing);
        assert_int_equal(s.engine->ops->repair(s.engine, &(struct engine_source){no_rows}), 0);
        reopen(&s);
        range_set_deinit(&lost);
        for (uint32_t i = 0; i < KEYS; i++) {
            SCOPED_BUF end = buf_copy(key_of(&s, i));
            buf_u8(&end, 0);
            if (!readable[i])
                range_set_add(&lost, (struct engine_range){key_of(&s, i), buf_bytes(&end)});
        }
        assert_in_range(check_keys(&s, &lost), 1, KEYS / 4);
        range_set_deinit(&lost);
        store_deinit(&s);
    }
}

TEST(a_file_that_becomes_readable_again_is_no_longer_damaged)
{
    struct store s;
    struct range_set lost = {0}, none = {0};
    store_init(&s, 1);
    flip(&s, 1, 500);
    reopen(&s);
    scrub_all(&s);
    assert_int_equal(world_salvage(s.engine, &lost), 0);
    flip(&s, 1, 500);
    assert_int_equal(world_salvage(s.engine, &none), -ENOENT);
    assert_int_equal(check_keys(&s, &none), 0);
    range_set_deinit(&lost);
    store_deinit(&s);
}

TEST(known_damage_is_remembered_until_the_file_is_intact_or_removed)
{
    for (int is_removed = 0; is_removed < 2; is_removed++) {
        struct store s;
        struct range_set lost = {0};
        store_init(&s, 1);
        flip(&s, 1, 500);
        reopen(&s);
        scrub_all(&s);
        reopen(&s);
        assert_true(s.engine->ops->suspects_damage(s.engine));
        if (!is_removed) flip(&s, 1, 500);
        assert_int_equal(world_salvage(s.engine, &lost), is_removed ? 0 : -ENOENT);
        if (is_removed)
            assert_int_equal(s.engine->ops->repair(s.engine, &(struct engine_source){no_rows}), 0);
        reopen(&s);
        assert_false(s.engine->ops->suspects_damage(s.engine));
        range_set_deinit(&lost);
        store_deinit(&s);
    }
}

/* With these options, RocksDB compacts level 0 at four files. */
TEST(a_compaction_that_meets_damage_names_the_file_and_stops_no_writes)
{
    struct store s;
    struct engine_damage damage = {0};
    store_init(&s, 1);
    for (int i = 0; i < 4; i++) write_batch(&s); /* The seventh file is the first in level 0. */
    flip(&s, 6, 500);
    reopen(&s);
    assert_false(s.engine->ops->suspects_damage(s.engine));
    for (int i = 0; i < 3; i++) write_batch(&s);
    for (int i = 0; i < 6000 && !s.engine->ops->suspects_damage(s.engine); i++) usleep(10000);
    write_batch(&s);
    (void)s.engine->ops->scrub(s.engine, &(uint64_t){UINT32_MAX}, 0, &damage);
    assert_non_null(strstr(damage.description, "is damaged"));
    store_deinit(&s);
}

static bool next_single_write(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct store *s = ctx;
    if (s->version[s->at] == s->batch) return false;
    s->version[s->at] = s->batch;
    *key = key_of(s, s->at);
    *value = value_of(s, s->at);
    *deleted = false;
    return true;
}

/* RocksDB seeks the first key of a new file in the stored ones, to choose its level. */
TEST(a_batch_that_begins_in_a_bad_block_is_stored_and_names_the_file)
{
    for (size_t file = 0; file < 3; file++) {
        struct store s;
        struct range_set lost = {0};
        SCOPED_BUF got = {0};
        store_init(&s, 1);
        flip(&s, file, 500);
        reopen(&s);
        for (s.at = 0; engine_get(s.engine, key_of(&s, s.at), true, &got) != ENGINE_E_IO;) s.at++;
        reopen(&s);
        uint32_t written = s.at;
        s.batch++;
        assert_int_equal(engine_ingest(s.engine, &(struct engine_source){next_single_write, &s}),
                         0);
        assert_true(s.engine->ops->suspects_damage(s.engine));
        reopen(&s);
        assert_int_equal(engine_get(s.engine, key_of(&s, written), true, &got), ENGINE_FOUND);
        assert_true(bytes_equal(buf_bytes(&got), value_of(&s, written)));
        scrub_all(&s);
        assert_int_equal(world_salvage(s.engine, &lost), 0);
        assert_int_equal(s.engine->ops->repair(s.engine, &(struct engine_source){no_rows}), 0);
        reopen(&s);
        assert_in_range(check_keys(&s, &lost), 1, KEYS / 10);
        range_set_deinit(&lost);
        store_deinit(&s);
    }
}

static int wipe_keys(struct store *s, uint32_t first, uint32_t end)
{
    SCOPED_BUF lo = buf_copy(key_of(s, first));
    struct engine_range range = {buf_bytes(&lo), key_of(s, end)};
    memset(s->version + first, 0, (end - first) * sizeof *s->version);
    return engine_ingest(s->engine, &(struct engine_source){no_rows, NULL, &range, 1});
}

/* Such a range must be dropped, and the map has room for only a few small ranges. */
TEST(a_small_range_with_a_bad_block_can_be_wiped_after_many_readable_ones)
{
    struct store s;
    SCOPED_BUF got = {0};
    uint32_t bad = 0;
    store_init(&s, 1);
    flip(&s, 2, 500);
    reopen(&s);
    scrub_all(&s);
    while (engine_get(s.engine, key_of(&s, bad), true, &got) != ENGINE_E_IO) bad++;
    for (uint32_t i = 0; i < 64; i++) assert_int_equal(wipe_keys(&s, 10 * i, 10 * i + 5), 0);
    assert_int_equal(wipe_keys(&s, bad - 100, bad + 200), 0);
    assert_int_equal(check_keys(&s, &(struct range_set){0}), 0);
    store_deinit(&s);
}

/* The map has room for about 500 small ranges. */
TEST(any_number_of_ranges_in_located_damage_can_be_wiped)
{
    enum { RANGES = 1000, BOUND = 12 };
    for (int is_expendable = 0; is_expendable < 2; is_expendable++) {
        struct store s;
        struct range_set lost = {0}, none = {0};
        char bound[RANGES][2][BOUND];
        struct engine_range wipe[RANGES];
        SCOPED_BUF got = {0};
        uint32_t bad = 0;
        store_init(&s, 1);
        flip(&s, 2, 500);
        reopen(&s);
        scrub_all(&s);
        assert_int_equal(world_salvage(s.engine, &lost), 0);
        while (engine_get(s.engine, key_of(&s, bad), true, &got) != ENGINE_E_IO) bad++;
        for (unsigned i = 0; i < RANGES; i++) {
            for (unsigned k = 0; k < 2; k++)
                (void)snprintf(bound[i][k], BOUND, "k%05u%04u", bad * 7 % 100000, 2 * i + k);
            wipe[i] = (struct engine_range){bytes_str(bound[i][0]), bytes_str(bound[i][1])};
        }
        struct engine_source source = {no_rows, NULL, wipe, RANGES};
        assert_int_equal(engine_ingest(s.engine, &source), -EIO);
        source.expendable = is_expendable ? &lost : &none;
        assert_int_equal(engine_ingest(s.engine, &source), 0);
        assert_in_range(check_keys(&s, &lost), 1, KEYS / 20);
        range_set_deinit(&lost);
        store_deinit(&s);
    }
}

/* Reads the keys [first, end) in either direction. All rows before an error must be right. */
static enum engine_result scan_keys(struct store *s, const struct engine_snapshot *at,
                                    uint32_t first, uint32_t end, bool reverse)
{
    SCOPED_BUF lo = buf_copy(key_of(s, first));
    struct engine_iter *it;
    struct bytes key, value;
    enum engine_result result = ENGINE_FOUND;
    (void)s->engine->ops->iter_new(s->engine, at, buf_bytes(&lo), key_of(s, end), reverse, true,
                                   &it);
    for (uint32_t k = 0; k < end - first && result == ENGINE_FOUND; k++) {
        uint32_t i = reverse ? end - 1 - k : first + k;
        if (!s->version[i] || (result = engine_iter_next(s->engine, it, &key, &value))) continue;
        assert_true(bytes_equal(key, key_of(s, i)) && bytes_equal(value, value_of(s, i)));
    }
    assert_int_not_equal(result, ENGINE_ABSENT);
    if (result == ENGINE_FOUND) result = engine_iter_next(s->engine, it, &key, &value);
    assert_int_not_equal(result, ENGINE_FOUND);
    engine_iter_free(s->engine, it);
    return result;
}

/* Range reads must fail exactly if they include a lost key. */
static void check_ranges(struct store *s, const struct range_set *lost)
{
    for (uint32_t first = 0; first + 40 < KEYS; first += 13) {
        uint32_t end = first + 1 + first % 40;
        SCOPED_BUF lo = buf_copy(key_of(s, first));
        bool fails =
            range_set_overlaps(lost, (struct engine_range){buf_bytes(&lo), key_of(s, end)});
        assert_int_equal(scan_keys(s, NULL, first, end, first % 2),
                         fails ? ENGINE_E_IO : ENGINE_ABSENT);
    }
}

static bool next_middle_write(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct store *s = ctx;
    return s->at < KEYS / 3 * 2 && next_write(ctx, key, value, deleted);
}

/* Adds file number 3, which has only the middle third of the keys. */
static void write_middle(struct store *s)
{
    s->batch++;
    s->at = KEYS / 3;
    assert_int_equal(engine_ingest(s->engine, &(struct engine_source){next_middle_write, s}), 0);
}

TEST(after_a_salvage_only_range_reads_of_the_lost_keys_fail, CI)
{
    for (uint64_t per_mille = 0; per_mille < 1000; per_mille += 450) {
        struct store s;
        struct range_set lost = {0};
        store_init(&s, 1);
        write_middle(&s);
        flip(&s, 3, per_mille);
        reopen(&s);
        scrub_all(&s);
        assert_int_equal(world_salvage(s.engine, &lost), 0);
        assert_in_range(check_keys(&s, &lost), 1, KEYS / 10);
        check_ranges(&s, &lost);
        flip(&s, 3, per_mille);
        range_set_deinit(&lost);
        assert_int_equal(world_salvage(s.engine, &lost), -ENOENT);
        check_ranges(&s, &lost);
        store_deinit(&s);
    }
}

/* The snapshot lacks the rows that the salvage has written. */
TEST(a_snapshot_from_before_a_salvage_still_reads_the_damaged_file)
{
    struct store s;
    struct range_set lost = {0};
    store_init(&s, 1);
    flip(&s, 2, 800);
    reopen(&s);
    scrub_all(&s);
    struct engine_snapshot *before = engine_snapshot_new(s.engine);
    assert_int_equal(world_salvage(s.engine, &lost), 0);
    assert_int_equal(scan_keys(&s, before, 0, KEYS / 2, false), ENGINE_ABSENT);
    engine_snapshot_free(s.engine, before);
    range_set_deinit(&lost);
    store_deinit(&s);
}

/* Returns how many bytes before the end of a file its sequence number starts. */
static off_t sequence_number_place(struct store *s, size_t file)
{
    char pattern[100], tail[4000];
    glob_t found;
    (void)snprintf(pattern, sizeof pattern, "%s/*.sst", s->dir);
    assert_int_equal(glob(pattern, 0, NULL, &found), 0);
    int fd = open(found.gl_pathv[file], O_RDONLY);
    assert_true(lseek(fd, -(off_t)sizeof tail, SEEK_END) > 0);
    assert_int_equal(read(fd, tail, sizeof tail), sizeof tail);
    const char *name = memmem(tail, sizeof tail, "global_seqno", 12);
    assert_non_null(name);
    close(fd);
    globfree(&found);
    return tail + sizeof tail - (name + 12);
}

/* Repairs the damage in the file of write_middle, and reopens the store whenever it asks for that,
 * as a node does. Returns the number of lost keys. */
static uint32_t repair_middle(struct store *s)
{
    struct range_set lost = {0};
    scrub_all(s);
    int result = world_salvage(s->engine, &lost);
    if (result == -ESTALE) reopen(s), scrub_all(s), result = world_salvage(s->engine, &lost);
    assert_int_equal(result, 0);
    check_ranges(s, &lost);
    write_batch(s);
    assert_int_equal(s->engine->ops->repair(s->engine, &(struct engine_source){no_rows}), 0);
    reopen(s);
    assert_false(s->engine->ops->suspects_damage(s->engine));
    uint32_t count = check_keys(s, &lost);
    assert_in_range(count, 0, KEYS / 3 + 2);
    range_set_deinit(&lost);
    store_deinit(s);
    return count;
}

/* The last 1,800 bytes have the filter, the index, the properties and the footer. RocksDB reads
 * more of them when it opens a file in level 0, such as the seventh. */
TEST(a_store_opens_and_works_with_a_bad_byte_anywhere_in_a_file_s_metadata, VERIFY)
{
    uint32_t harmless = 0;
    for (off_t back = 1; back < 1800; back += 71) {
        for (int reopens = 0; reopens < 2; reopens++) {
            struct store s;
            store_init(&s, 1);
            size_t file = back % 2 ? 3 : 6;
            while (s.batch < file) write_batch(&s);
            write_middle(&s);
            flip_before(&s, file, 1000, back);
            if (reopens) reopen(&s);
            harmless += !repair_middle(&s) && reopens;
        }
    }
    assert_in_range(harmless, 4, 10); /* A bad filter costs no key. */
}

/* No checksum covers those 8 bytes. With the last of them changed, no reader accepts the file. */
TEST(a_file_with_a_bad_sequence_number_is_repaired, CI)
{
    for (off_t i = 0; i < 16; i++) {
        struct store s;
        store_init(&s, 1);
        size_t file = i % 4 < 2 ? 3 : 6;
        while (s.batch < file) write_batch(&s);
        write_middle(&s);
        flip_before(&s, file, 1000, sequence_number_place(&s, file) - i / 2);
        if (i % 2) reopen(&s);
        uint32_t lost = repair_middle(&s);
        if (i / 2 < 7) assert_int_equal(lost, 0);
    }
}

/* Before 0.13, RocksDB wrote the manifest's number into each file. File number 1 has the number 1.
 */
TEST(a_file_that_states_its_right_sequence_number_is_intact, CI)
{
    for (int another_is_bad = 0; another_is_bad < 2; another_is_bad++) {
        struct store s;
        char marks[100];
        glob_t found = {0};
        store_init(&s, 1);
        write_middle(&s);
        flip_before(&s, 1, 1000, sequence_number_place(&s, 1));
        if (another_is_bad) flip_before(&s, 3, 1000, sequence_number_place(&s, 3));
        reopen(&s);
        (void)snprintf(marks, sizeof marks, "%s/damaged-*", s.dir);
        for (int scrubbed = 0; scrubbed < 2; scrubbed++, scrub_all(&s)) {
            (void)glob(marks, 0, NULL, &found);
            assert_int_equal(found.gl_pathc, another_is_bad);
            globfree(&found);
        }
        assert_int_equal(check_keys(&s, &(struct range_set){0}), 0);
        store_deinit(&s);
    }
}

TEST(a_file_that_cannot_be_opened_fails_its_reads_and_is_kept_until_the_disk_recovers)
{
    struct store s;
    struct range_set lost = {0};
    SCOPED_BUF got = {0};
    store_init(&s, 1);
    write_middle(&s);
    flip_before(&s, 3, 1000, 300);
    reopen(&s);
    assert_true(s.engine->ops->suspects_damage(s.engine));
    assert_int_equal(engine_get(s.engine, key_of(&s, KEYS / 2), true, &got), ENGINE_E_IO);
    assert_int_equal(scan_keys(&s, NULL, 0, KEYS / 2, false), ENGINE_E_IO);
    assert_int_equal(scan_keys(&s, NULL, 0, KEYS / 3, false), ENGINE_ABSENT);
    for (int i = 0; i < 8; i++) write_batch(&s); /* RocksDB tries to compact level 0. */
    flip_before(&s, 3, 1000, 300);
    assert_int_equal(world_salvage(s.engine, &lost), -ESTALE);
    reopen(&s);
    assert_int_equal(world_salvage(s.engine, &lost), -ENOENT);
    assert_int_equal(check_keys(&s, &lost), 0);
    store_deinit(&s);
}

/* In a single file, a key fails exactly if it lies in a bad block. */
TEST(a_salvage_reports_no_key_of_an_intact_block_between_or_after_bad_ones, CI)
{
    for (uint64_t seed = 1; seed <= test_rounds(20); seed++) {
        struct store s = {"/tmp/synod-test-XXXXXX"};
        struct range_set lost = {0};
        SCOPED_BUF got = {0};
        assert_non_null(mkdtemp(s.dir));
        prng_init(&s.random, seed);
        reopen(&s);
        write_batch(&s);
        uint64_t first = prng_below(&s.random, 600);
        flip(&s, 0, first), flip(&s, 0, first + 50 + prng_below(&s.random, 200));
        reopen(&s);
        scrub_all(&s);
        assert_int_equal(world_salvage(s.engine, &lost), 0);
        for (uint32_t i = 0; i < KEYS; i++)
            if (s.version[i] && range_set_covers(&lost, key_of(&s, i)))
                assert_int_equal(engine_get(s.engine, key_of(&s, i), true, &got), ENGINE_E_IO);
        range_set_deinit(&lost);
        store_deinit(&s);
    }
}
