/* Tests of a migration's spool, checkpoints and pauses between copies. */
#include "test.h"

#include "base/prng.h"
#include "ext/transfer/migrate/copy_backoff.h"
#include "ext/transfer/migrate/spool.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#define ID       "0123456789012345678901234567890123456789"
#define OTHER_ID "aaaaaaaaaabbbbbbbbbbccccccccccdddddddddd"

struct fixture {
    char path[32];
    int directory;
    struct spool *spool;
    struct checkpoint checkpoint;
    struct buf read;
};

static int set_up(void **state)
{
    struct fixture *f = *state = calloc(1, sizeof *f);
    strcpy(f->path, "/tmp/synod-spool-XXXXXX");
    f->directory = spool_directory_open(mkdtemp(f->path));
    f->checkpoint.phase = CHECKPOINT_FOLLOWING;
    strcpy(f->checkpoint.replication_id, ID);
    return f->directory < 0;
}

static int tear_down(void **state)
{
    struct fixture *f = *state;
    spool_close(f->spool);
    bool clean = spool_directory_clear(f->directory) && rmdir(f->path) == 0;
    close(f->directory);
    buf_deinit(&f->read);
    free(f);
    return !clean;
}

#define SPOOL_TEST(name, ...) TEST_WITH(name, set_up, tear_down, __VA_ARGS__)

static struct spool_state reopen(struct fixture *f)
{
    spool_close(f->spool);
    f->spool = spool_open(f->directory, "source", &f->checkpoint);
    assert_non_null(f->spool);
    return spool_state(f->spool);
}

static size_t read_some(struct fixture *f, size_t size_max)
{
    struct spool_state state = spool_state(f->spool);
    assert_true(spool_read(f->spool, state.generation, size_max, 0, &f->read, &state));
    return f->read.size;
}

SPOOL_TEST(the_stream_matches_a_model_across_restarts)
{
    struct fixture *f = *state;
    struct prng random;
    struct buf model = {0};
    const int64_t first = f->checkpoint.position.offset = SPOOL_SEGMENT_BYTES - 1000;
    size_t read = 0;
    prng_init(&random, 1);
    reopen(f);
    for (int step = 0; step < 400; step++) {
        size_t size = 1 + prng_below(&random, 1 << 19), from = model.size;
        /* Some steps end exactly at the end of a segment. */
        size_t room = SPOOL_SEGMENT_BYTES - ((size_t)first + from) % SPOOL_SEGMENT_BYTES;
        uint64_t choice = prng_below(&random, 10);
        if (choice < 4) {
            if (size > room && choice < 2) size = room;
            memset(buf_reserve(&model, size), step, size);
            model.size += size;
            assert_true(spool_append(f->spool, bytes_of(model.data + from, size)));
        } else if (choice < 7 && read < model.size) {
            assert_in_range(read_some(f, size), 1, size);
            assert_true(memcmp(f->read.data, model.data + read, f->read.size) == 0);
            read += f->read.size;
        } else if (choice == 7) {
            f->checkpoint.position.offset = first + (int64_t)read;
            spool_release(f->spool, spool_state(f->spool).generation, first + (int64_t)read);
        } else {
            read = (size_t)(reopen(f).applied - first);
        }
        assert_int_equal(spool_state(f->spool).end, first + (int64_t)model.size);
    }
    assert_true(model.size > 2 * SPOOL_SEGMENT_BYTES);
    buf_deinit(&model);
}

SPOOL_TEST(files_from_another_history_or_boot_are_discarded)
{
    struct fixture *f = *state;
    reopen(f);
    assert_true(spool_append(f->spool, BYTES("stream")));
    assert_int_equal(reopen(f).end, 6);
    strcpy(f->checkpoint.replication_id, OTHER_ID);
    assert_int_equal(reopen(f).end, 0);

    assert_true(spool_append(f->spool, BYTES("stream")));
    int meta = openat(f->directory, "source.meta", O_WRONLY);
    assert_int_equal(write(meta, "v1 x", 4), 4);
    close(meta);
    assert_int_equal(reopen(f).end, 0);
}

SPOOL_TEST(a_checkpoint_before_the_spool_does_not_read_its_hole)
{
    struct fixture *f = *state;
    f->checkpoint.position.offset = 100;
    reopen(f);
    assert_true(spool_append(f->spool, BYTES("stream")));
    f->checkpoint.position.offset = 50; /* as after synod was restored from a backup */
    assert_int_equal(reopen(f).end, 50);
}

SPOOL_TEST(only_a_complete_dump_survives_a_restart)
{
    struct fixture *f = *state;
    f->checkpoint.phase = CHECKPOINT_COPYING;
    reopen(f);
    assert_true(spool_append_dump(f->spool, BYTES("part")));
    assert_false(reopen(f).has_position);
    assert_true(spool_append_dump(f->spool, BYTES("whole")) && spool_finish_dump(f->spool, ID, 70));
    struct spool_state kept = reopen(f);
    assert_true(kept.has_dump && kept.applied == 70 && kept.end == 70);
    int fd = spool_open_dump(f->spool, kept.generation);
    assert_int_equal(lseek(fd, 0, SEEK_END), 5);
    close(fd);
}

SPOOL_TEST(a_reset_starts_a_new_generation)
{
    struct fixture *f = *state;
    struct spool_state before = reopen(f), after;
    assert_true(spool_append(f->spool, BYTES("stream")));
    assert_int_equal(read_some(f, 4), 4);
    assert_true(spool_reset(f->spool));
    assert_false(spool_state(f->spool).has_position);
    assert_true(spool_finish_dump(f->spool, OTHER_ID, 0) && spool_append(f->spool, BYTES("other")));
    assert_true(spool_read(f->spool, before.generation, 100, 0, &f->read, &after));
    assert_int_equal(f->read.size, 0);
    assert_true(spool_open_dump(f->spool, before.generation) < 0 && errno == ESTALE);
}

SPOOL_TEST(clearing_the_directory_spares_other_files)
{
    struct fixture *f = *state;
    close(openat(f->directory, "source.c", O_WRONLY | O_CREAT, 0600));
    assert_true(spool_directory_clear(f->directory));
    assert_int_equal(unlinkat(f->directory, "source.c", 0), 0);
}

SPOOL_TEST(a_checkpoint_keeps_its_position_and_stale_keys)
{
    struct checkpoint *c = &((struct fixture *)*state)->checkpoint, decoded;
    struct buf stored = {0};
    c->position.offset = INT64_MAX, c->position.database = 9, c->owner = c->sequence = UINT64_MAX;
    stale_keys_add(&c->position.stale, (struct stale_key){3, true, BYTES("a\nb")});
    checkpoint_encode(c, &stored);
    assert_true(checkpoint_decode(&decoded, buf_bytes(&stored)));
    assert_string_equal(decoded.replication_id, ID);
    assert_true(decoded.phase == c->phase && decoded.position.offset == INT64_MAX &&
                decoded.position.database == 9);
    assert_true(stale_keys_has(&decoded.position.stale, 3, BYTES("a\nb")));
    assert_false(checkpoint_decode(&decoded, bytes_of(stored.data, 40)));
    buf_deinit(&stored);
}

SPOOL_TEST(a_master_must_prove_that_it_has_every_write)
{
    const struct source_info promoted = {
        .replication_id = OTHER_ID, .offset = 900, .previous_id = ID, .previous_end = 101};
    const struct source_info restarted = {.replication_id = OTHER_ID, .offset = 900};
    assert_true(checkpoint_is_kept_by(&promoted, ID, 100));
    assert_false(checkpoint_is_kept_by(&promoted, ID, 101));
    assert_true(checkpoint_is_kept_by(&promoted, OTHER_ID, 900));
    assert_false(checkpoint_is_kept_by(&promoted, OTHER_ID, 901));
    assert_false(checkpoint_is_kept_by(&restarted, ID, 0));
    assert_true(checkpoint_is_kept_by(&restarted, "", 0));
}

SPOOL_TEST(the_pause_between_copies_doubles_until_the_source_is_calm)
{
    static const uint64_t pause_s[] = {0, 0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300};
    struct copy_backoff b = {0};
    uint64_t now_ms = 1;
    for (int series = 0; series < 2; series++, now_ms += 15 * 60 * 1000)
        for (size_t i = 0; i < sizeof pause_s / sizeof *pause_s; i++) {
            assert_int_equal(copy_backoff_wait_ms(&b, now_ms), pause_s[i] * 1000);
            now_ms += pause_s[i] * 1000;
            assert_int_equal(copy_backoff_wait_ms(&b, now_ms), 0);
            copy_backoff_begin(&b, now_ms);
            now_ms += 10 * 60 * 1000; /* The time of a copy does not count as a pause. */
        }
}
