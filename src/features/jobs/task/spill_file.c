#include "features/jobs/task/spill_file.h"
#include "base/assert.h"
#include "base/mem.h"
#include "crypto/key_source.h"

#include <errno.h>
#include <unistd.h>

#define BLOCK_BYTES  4096u
#define DATA_BYTES   (BLOCK_BYTES - AEAD_TAG_BYTES)
#define BATCH_BLOCKS 64u /* The most blocks in one system call. */

struct spill_file {
    int fd;
    int error; /* The errno of a failed write, or 0. */
    struct crypto_key key;
    uint64_t blocks; /* The number of blocks that have been encrypted. */
    size_t tail_size;
    uint8_t tail[DATA_BYTES];
};

static uint64_t smaller(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

void spill_file_prepare(void)
{
    uint8_t tag[AEAD_TAG_BYTES];
    aead_seal_single(&(struct crypto_key){0}, BYTES(""), BYTES(""), tag);
}

uint64_t spill_file_disk_bytes(uint64_t bytes)
{
    return bytes / DATA_BYTES * BLOCK_BYTES;
}

struct spill_file *spill_file_new(int fd)
{
    struct spill_file *f = mem_zalloc(sizeof *f);
    struct crypto_random random = crypto_system_random();
    f->fd = fd;
    random.fill(random.ctx, &f->key, sizeof f->key);
    return f;
}

void spill_file_free(struct spill_file *f)
{
    if (!f) return;
    crypto_erase(&f->key, sizeof f->key);
    mem_free(f);
}

/* Writes the most recently encrypted blocks. Returns 0 or an errno. */
static int write_blocks(const struct spill_file *f, struct bytes blocks)
{
    uint64_t start = f->blocks * BLOCK_BYTES - blocks.size;
    for (size_t at = 0; at < blocks.size;) {
        ssize_t n = pwrite(f->fd, blocks.data + at, blocks.size - at, (off_t)(start + at));
        if (n < 0 && errno == EINTR) continue;
        if (n <= 0) return n ? errno : ENOSPC;
        at += (size_t)n;
    }
    return 0;
}

bool spill_file_append(struct spill_file *f, struct bytes data)
{
    struct aead *cipher = aead_new(&f->key);
    SCOPED_BUF batch = {0};
    while (data.size && !f->error) {
        size_t size = smaller(data.size, DATA_BYTES - f->tail_size);
        memcpy(f->tail + f->tail_size, data.data, size);
        f->tail_size += size;
        data = bytes_of(data.data + size, data.size - size);
        if (f->tail_size == DATA_BYTES) {
            aead_seal(cipher, (struct aead_nonce){f->blocks++}, BYTES(""),
                      bytes_of(f->tail, DATA_BYTES), buf_reserve(&batch, BLOCK_BYTES));
            batch.size += BLOCK_BYTES;
            f->tail_size = 0;
        }
        if (data.size && batch.size < BATCH_BLOCKS * BLOCK_BYTES) continue;
        f->error = write_blocks(f, buf_bytes(&batch));
        buf_clear(&batch);
    }
    aead_free(cipher);
    errno = f->error;
    return !f->error;
}

/* Reads blocks and decrypts them in place. Returns 0 or an errno. */
static int read_blocks(const struct spill_file *f, uint64_t first, size_t count, uint8_t *out)
{
    for (size_t at = 0, size = count * BLOCK_BYTES; at < size;) {
        ssize_t n = pread(f->fd, out + at, size - at, (off_t)(first * BLOCK_BYTES + at));
        if (n < 0 && errno == EINTR) continue;
        if (n <= 0) return n ? errno : EBADMSG;
        at += (size_t)n;
    }
    struct aead *cipher = aead_new(&f->key);
    bool authentic = true;
    for (size_t i = 0; i < count && authentic; i++, out += BLOCK_BYTES)
        authentic = aead_open(cipher, (struct aead_nonce){first + i}, BYTES(""),
                              bytes_of(out, BLOCK_BYTES), out);
    aead_free(cipher);
    return authentic ? 0 : EBADMSG;
}

bool spill_file_read(const struct spill_file *f, uint64_t at, size_t size, struct buf *out)
{
    uint64_t tail_at = f->blocks * DATA_BYTES, end = at + size, disk_end = smaller(end, tail_at);
    SCOPED_BUF batch = {0};
    int error = 0;
    ASSERT(end <= tail_at + f->tail_size);
    (void)buf_reserve(out, size);
    while (at < disk_end && !error) {
        uint64_t first = at / DATA_BYTES;
        size_t count = smaller((disk_end - 1) / DATA_BYTES - first + 1, BATCH_BLOCKS);
        error = read_blocks(f, first, count, buf_reserve(&batch, count * BLOCK_BYTES));
        for (size_t i = 0; i < count && !error; i++) {
            size_t skip = at % DATA_BYTES, part = smaller(DATA_BYTES - skip, disk_end - at);
            buf_append(out, batch.data + i * BLOCK_BYTES + skip, part);
            at += part;
        }
    }
    if (!error && at < end) buf_append(out, f->tail + (at - tail_at), end - at);
    errno = error;
    return !error;
}
