/* `synod backup verify` on made-up archives in a directory. */
#include "archive_fixture.h"

#include "cli/scratch_dir.h"
#include "features/backup/cli/backup_cmd.h"
#include "object_store/target.h"

static void use_directory(struct fixture *f, const char *path)
{
    struct object_store **stores[] = {&f->archive.store, &f->coordinators.store};
    for (int i = 0; i < 2; i++) {
        object_store_close(*stores[i]);
        *stores[i] = target_open(&(struct target_options){.target = path}, &f->error);
        assert_non_null(*stores[i]);
    }
    fail_over(f);
}

/* Appends the log of the millisecond `ms`, in which an entry writes a list that lacks its rows. */
static void append_malformed_value(struct fixture *f, int64_t ms)
{
    SCOPED_BUF value = {};
    struct data_writer *w = new_writer(f);
    struct piece p = piece_of(PIECE_LOG, 0, CELLS);
    p.from_ts = archive_ts_of_ms(ms - 1);
    p.from_position = ms - 1;
    entry_value_put_header(&value, ms, commit_ts_first(ms));
    effects_put(&value, BYTES("\0\0m\0\0\0\0\0\0list"), BYTES("\3\2\3\0\0\3\177"));
    data_writer_begin(w, &p);
    data_writer_entry(w, ms, commit_ts_first(ms), buf_bytes(&value));
    data_writer_end_log(w, archive_ts_of_ms(ms));
    append(f, upload(f, w));
}

static int64_t last_usable_ms(struct fixture *f)
{
    SCOPED_BUF usable = {}, damaged = {};
    struct archive_damage damage = {};
    EXPECT_OK(f, damage_read(&f->archive, &damage, &f->error));
    damage_divide(&damage, f->catalog, &usable, &damaged);
    damage_deinit(&damage);
    assert_int_equal(usable.size, sizeof(struct catalog_range));
    return ((const struct catalog_range *)usable.data)->to_ms;
}

TEST(an_older_full_backup_does_not_list_the_points_at_which_a_newer_one_has_failed, CI)
{
    struct fixture f;
    struct scratch_dir dir;
    assert_true(scratch_dir_create(&dir));
    fixture_init(&f, 1, false);
    use_directory(&f, dir.path);
    append_full(&f, 10);
    append(&f, log_object(&f, 0, CELLS, 10, 20));
    append_full(&f, 20);
    append(&f, log_object(&f, 0, CELLS, 20, 29));
    struct backup_request verify = {.command = "backup verify", .args.from = dir.path};
    assert_int_equal(backup_verify(&verify), EXIT_DONE);
    append_malformed_value(&f, 30);
    assert_int_equal(last_usable_ms(&f), 30);
    assert_int_not_equal(backup_verify(&verify), EXIT_DONE);
    assert_in_range(last_usable_ms(&f), 20, 29);
    fixture_deinit(&f);
    scratch_dir_remove(&dir);
}

static bool note_newest(void *ctx, uint64_t, const struct object_entry *e)
{
    (void)snprintf(ctx, OBJECT_NAME_MAX, "%s", e->name);
    return true;
}

static uint32_t count_fulls(struct fixture *f)
{
    uint32_t count;
    fail_over(f);
    (void)catalog_fulls(f->catalog, &count);
    return count;
}

/* The second of three full backups loses an object. At first, no check has recorded that. */
TEST(a_prune_keeps_the_full_backup_that_the_points_of_a_damaged_one_need, CI)
{
    struct fixture f;
    struct scratch_dir dir;
    char name[OBJECT_NAME_MAX];
    assert_true(scratch_dir_create(&dir));
    fixture_init(&f, 1, false);
    use_directory(&f, dir.path);
    append_full(&f, 10);
    append(&f, log_object(&f, 0, CELLS, 10, 2000));
    append_full(&f, 2000);
    EXPECT_OK(&f, archive_list(&f.archive, FOLDER_DATA, 0, note_newest, name, &f.error));
    append(&f, log_object(&f, 0, CELLS, 2000, 4000));
    append_full(&f, 4000);
    append(&f, log_object(&f, 0, CELLS, 4000, 5000));
    assert_int_equal(object_store_delete(f.archive.store, name, &f.error), OBJECT_DONE);
    struct backup_request prune = {
        .command = "backup prune", .args.from = dir.path, .keep_for_s = 2, .yes = true};
    assert_int_not_equal(backup_prune(&prune), EXIT_DONE);
    assert_int_not_equal(backup_verify(&prune), EXIT_DONE);
    assert_int_equal(backup_prune(&prune), EXIT_DONE);
    assert_int_equal(count_fulls(&f), 3);
    prune.keep_for_s = 0, prune.keep = 2;
    assert_int_equal(backup_prune(&prune), EXIT_DONE);
    assert_int_equal(count_fulls(&f), 3);
    prune.keep = 1;
    assert_int_equal(backup_prune(&prune), EXIT_DONE);
    assert_int_equal(count_fulls(&f), 1);
    fixture_deinit(&f);
    scratch_dir_remove(&dir);
}
