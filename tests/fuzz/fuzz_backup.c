/* libFuzzer target for the decoders of backup indexes, checkpoints and data objects. Checksums
 * would reject nearly every input, so the target stores each input with correct ones. */
#include "features/backup/archive/data_object.h"
#include "object_store/object_memory.h"
#include "features/backup/archive/summary.h"
#include "features/backup/archive/verify.h"

#include <stdlib.h>
#include <zstd.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void put(const struct archive *a, const char *name, const struct buf *raw)
{
    struct object_error error;
    if (object_store_put(a->store, name, buf_bytes(raw), &error) != OBJECT_DONE) abort();
}

static void put_envelope(const struct archive *a, const char *folder, uint64_t number,
                         struct bytes body)
{
    char name[OBJECT_NAME_MAX];
    struct buf raw = {0};
    envelope_begin(&raw, folder, a->cluster, number);
    buf_append(&raw, (uint8_t[ARCHIVE_SHA256_BYTES + 8]){0},
               ARCHIVE_SHA256_BYTES + 8); /* hash and owner */
    buf_append_bytes(&raw, body);
    envelope_end(&raw);
    archive_name(a->cluster, folder, number, name);
    put(a, name, &raw);
    buf_deinit(&raw);
}

static void put_frame(struct buf *raw, struct bytes plain)
{
    size_t bound = ZSTD_compressBound(plain.size);
    uint8_t *body = buf_reserve(raw, 8 + bound) + 8;
    size_t size = ZSTD_compress(body, bound, plain.data, plain.size, 1);
    buf_u32(raw, (uint32_t)size);
    buf_u32(raw, (uint32_t)plain.size);
    raw->size += size;
}

/* The input is a description, and then the records of one frame. */
static void read_data_object(const struct archive *a, struct reader in)
{
    struct data_object o;
    if (!data_object_decode(&in, &o)) return;
    struct buf raw = {0}, pieces = {0};
    o.encrypted = false;
    buf_append_bytes(&raw, BYTES("SYNODDAT\1\0"));
    buf_u64(&raw, a->cluster), buf_u64(&raw, o.ticket), buf_u64(&raw, o.id);
    put_frame(&raw, reader_take(&in, reader_remaining(&in)));
    pieces_encode(o.pieces, o.piece_count, &pieces);
    put_frame(&raw, buf_bytes(&pieces));
    o.size = raw.size;
    archive_sha256(buf_bytes(&raw), o.sha256);
    char name[OBJECT_NAME_MAX];
    data_object_name(a->cluster, &o, name);
    put(a, name, &raw);

    struct data_reader *r;
    struct data_record record;
    struct object_error error;
    enum archive_result result = data_reader_open(a, &o, &r, &error);
    while (result == ARCHIVE_OK) result = data_reader_next(r, &record, &error);
    data_reader_free(r);
    data_object_deinit(&o);
    buf_deinit(&raw), buf_deinit(&pieces);
}

static void ignore_problem(void *ctx, const char *text)
{
    (void)ctx, (void)text;
}

/* The input is the blobs of a checkpoint and of the indexes that follow it. */
static void use_catalog(const struct archive *a, struct reader in)
{
    put_envelope(a, FOLDER_CHECKPOINT, 2, reader_blob(&in));
    for (uint64_t number = 3; number < 9 && reader_remaining(&in) && !in.bad; number++)
        put_envelope(a, FOLDER_INDEX, number, reader_blob(&in));
    struct catalog *c;
    struct verify_totals totals;
    struct object_error error;
    if (catalog_load(a, &c, &error) != ARCHIVE_OK) abort();
    archive_verify(c, &(struct verify_hooks){.problem = ignore_problem}, &totals, &error);
    catalog_prune(c, (struct retention){1, 1}, 0, &error);
    catalog_free(c);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct object_bucket *bucket = object_bucket_new(0);
    struct archive archive = {.store = object_memory_open(bucket)};
    struct reader in = reader_of(bytes_of(data, size));
    if (reader_u8(&in) % 2)
        read_data_object(&archive, in);
    else
        use_catalog(&archive, in);
    object_store_close(archive.store);
    object_bucket_free(bucket);
    return 0;
}
