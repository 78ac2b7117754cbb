/* Tests the encrypted temporary files of tasks against a copy in memory. */
#include "test.h"
#include "base/prng.h"
#include "features/jobs/task/spill_file.h"

#include <errno.h>
#include <sys/mman.h>
#include <unistd.h>

#define BLOCK_BYTES 4096
#define TEXT        "planted-value-16"

/* Returns a file of 64 KiB of TEXT. */
static struct spill_file *repeated_text(int fd)
{
    struct spill_file *f = spill_file_new(fd);
    for (int i = 0; i < 4096; i++) assert_true(spill_file_append(f, BYTES(TEXT)));
    return f;
}

TEST(random_reads_return_what_was_appended)
{
    struct prng random;
    struct buf model = {0}, got = {0};
    int fd = memfd_create("spill", 0);
    struct spill_file *f = spill_file_new(fd);
    prng_init(&random, 1);
    for (int i = 0; i < 60; i++) {
        size_t start = model.size, size = prng_below(&random, i % 20 ? 9000 : 600000);
        while (model.size < start + size) buf_u8(&model, (uint8_t)prng_u64(&random));
        assert_true(spill_file_append(f, bytes_of(model.data + start, size)));
        assert_int_equal(lseek(fd, 0, SEEK_END), spill_file_disk_bytes(model.size));

        size_t at = prng_below(&random, model.size + 1);
        size = i % 2 ? model.size - at : prng_below(&random, model.size - at + 1);
        buf_clear(&got);
        assert_true(spill_file_read(f, at, size, &got));
        assert_true(bytes_equal(buf_bytes(&got), bytes_of(model.data + at, size)));
    }
    spill_file_free(f);
    buf_deinit(&model), buf_deinit(&got);
    (void)close(fd);
}

TEST(equal_data_gives_different_blocks_without_plaintext)
{
    uint8_t block[2][2 * BLOCK_BYTES];
    for (int i = 0; i < 2; i++) {
        int fd = memfd_create("spill", 0);
        spill_file_free(repeated_text(fd));
        assert_int_equal(pread(fd, block[i], sizeof block[i], 0), sizeof block[i]);
        assert_null(memmem(block[i], sizeof block[i], "planted", 7));
        assert_memory_not_equal(block[i], block[i] + BLOCK_BYTES, 64);
        (void)close(fd);
    }
    assert_memory_not_equal(block[0], block[1], 64);
}

TEST(a_changed_moved_or_missing_block_is_detected)
{
    for (int damage = 0; damage < 3; damage++) {
        uint8_t block[BLOCK_BYTES];
        struct buf got = {0};
        int fd = memfd_create("spill", 0);
        struct spill_file *f = repeated_text(fd);
        assert_int_equal(pread(fd, block, sizeof block, damage ? 0 : BLOCK_BYTES), sizeof block);
        block[100] ^= damage == 0;
        assert_int_equal(pwrite(fd, block, sizeof block, BLOCK_BYTES), sizeof block);
        if (damage == 2) assert_int_equal(ftruncate(fd, BLOCK_BYTES), 0);
        assert_true(spill_file_read(f, 0, 100, &got));
        assert_false(spill_file_read(f, 5000, 1, &got));
        assert_int_equal(errno, EBADMSG);
        spill_file_free(f);
        buf_deinit(&got);
        (void)close(fd);
    }
}
