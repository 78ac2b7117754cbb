/* Test tool for the RDB reader.
 *
 *   rdb_commands FILE            prints the dump as RESP commands, and its losses on stderr
 *   rdb_commands --exact FILE    does the same, with synod's XRESTORE for streams
 *   rdb_commands --corrupt FILE  checks that the reader survives every truncation and bit flip
 *
 * With --corrupt, the input ends at an inaccessible page, so an overrun of one byte crashes the
 * process. */
#include "base/assert.h"
#include "rdb/read.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

static struct buf read_file(const char *path)
{
    struct buf b = {0};
    FILE *f = fopen(path, "rb");
    if (!f) {
        perror(path);
        exit(1);
    }
    for (size_t got = 1; got; b.size += got) got = fread(buf_reserve(&b, 1 << 16), 1, 1 << 16, f);
    (void)fclose(f);
    return b;
}

static bool print_command(void *ctx, const struct rdb_command *c)
{
    (void)ctx;
    if (c->count) printf("*%u\r\n", c->count);
    for (uint32_t i = 0; i < c->count; i++) {
        printf("$%zu\r\n", c->arg[i].size);
        (void)fwrite(c->arg[i].data, 1, c->arg[i].size, stdout);
        (void)fputs("\r\n", stdout);
    }
    return true;
}

static void print_unsupported(void *ctx, const struct rdb_command *c, const char *type)
{
    (void)ctx;
    (void)fprintf(stderr, "%.*s: %s\n", (int)c->key.size, (const char *)c->key.data, type);
}

static bool count(void *ctx, const struct rdb_command *c)
{
    for (uint32_t i = 0; i < c->count; i++) *(uint64_t *)ctx += c->arg[i].size;
    return true;
}

/* Copies `in` so that it ends at the guard page. Returns true if the reader accepts all of it. */
static bool read_guarded(struct bytes in, uint8_t *guard_page)
{
    uint64_t bytes = 0;
    struct rdb_reading r = {.options.exact_streams = true, .on_command = count, .ctx = &bytes};
    uint8_t *at = guard_page - in.size;
    memcpy(at, in.data, in.size);
    bool good = rdb_read(bytes_of(at, in.size), &r);
    ASSERT(good == (r.error[0] == 0));
    return good;
}

static int check_corruptions(struct buf *file)
{
    size_t page = (size_t)getpagesize(), usable = (file->size + page) / page * page, read = 0;
    uint8_t *pages =
        mmap(NULL, usable + page, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    uint8_t *guard_page = pages + usable;
    ASSERT(pages != MAP_FAILED && mprotect(guard_page, page, PROT_NONE) == 0);
    bool has_checksum = memcmp(file->data + file->size - 8, &(uint64_t){0}, 8) != 0;
    ASSERT(read_guarded(buf_bytes(file), guard_page));
    for (size_t size = 0; size < file->size; size++)
        ASSERT(!read_guarded(bytes_of(file->data, size), guard_page));
    for (size_t bit = 0; bit < 8 * file->size; bit++) {
        char error[RDB_ERROR_MAX];
        file->data[bit / 8] ^= (uint8_t)(1 << bit % 8);
        read += read_guarded(buf_bytes(file), guard_page);
        struct bytes flipped = buf_bytes(file);
        if (has_checksum && bit % 97 == 0) ASSERT(!rdb_check(&flipped, error));
        file->data[bit / 8] ^= (uint8_t)(1 << bit % 8);
    }
    printf("%zu truncations, %zu bit flips, of which %zu are still readable\n", file->size,
           8 * file->size, read);
    return 0;
}

int main(int argc, char **argv)
{
    bool corrupt = argc == 3 && strcmp(argv[1], "--corrupt") == 0;
    struct buf file = read_file(argv[argc - 1]);
    struct rdb_reading r = {.on_command = print_command,
                            .on_unsupported = print_unsupported,
                            .options.now_ms = (int64_t)time(NULL) * 1000};
    struct bytes dump = buf_bytes(&file);
    int status = 0;
    r.options.exact_streams = argc == 3 && strcmp(argv[1], "--exact") == 0;
    if (corrupt) {
        status = check_corruptions(&file);
    } else if (!rdb_check(&dump, r.error) || !rdb_read(dump, &r)) {
        (void)fprintf(stderr, "%s\n", r.error);
        status = 1;
    }
    buf_deinit(&file);
    return status;
}
