/* The envelope of indexes and checkpoints, and the encoding of indexes. */
#include "backup/index.h"

#include "base/mem.h"

#define ENVELOPE_MAGIC "SYNODIDX"

static void put_identity(struct buf *out, const char *folder, uint64_t cluster, uint64_t number)
{
    buf_u8(out, (uint8_t)folder[0]);
    buf_u64(out, cluster);
    buf_u64(out, number);
}

void envelope_begin(struct buf *out, const char *folder, uint64_t cluster, uint64_t number)
{
    buf_append_bytes(out, BYTES(ENVELOPE_MAGIC));
    buf_u8(out, ARCHIVE_FORMAT_VERSION);
    put_identity(out, folder, cluster, number);
}

void envelope_end(struct buf *out)
{
    uint8_t sha256[ARCHIVE_SHA256_BYTES];
    archive_sha256(buf_bytes(out), sha256);
    buf_append(out, sha256, sizeof sha256);
}

enum archive_result envelope_read(const struct archive *a, const char *folder, uint64_t number,
                                  struct buf *raw, struct reader *body, struct object_error *error)
{
    char name[OBJECT_NAME_MAX];
    archive_name(a->cluster, folder, number, name);
    enum archive_result result = archive_get(a, name, INDEX_BYTES_MAX, raw, error);
    if (result != ARCHIVE_OK) return result;

    uint8_t sha256[ARCHIVE_SHA256_BYTES];
    if (raw->size <= sizeof sha256) return archive_damaged(error, name, "is truncated");
    struct bytes covered = bytes_of(raw->data, raw->size - sizeof sha256);
    archive_sha256(covered, sha256);
    *body = reader_of(covered);
    if (memcmp(sha256, raw->data + covered.size, sizeof sha256) != 0 ||
        !bytes_equal(reader_take(body, 8), BYTES(ENVELOPE_MAGIC)))
        return archive_damaged(error, name, "was truncated or altered: its checksum is wrong");
    uint8_t version = reader_u8(body);
    if (version != ARCHIVE_FORMAT_VERSION)
        return archive_error(error, ARCHIVE_REFUSED,
                             "backup object %s has format version %u; use a newer release of synod",
                             name, version);

    struct buf identity = {0};
    put_identity(&identity, folder, a->cluster, number);
    bool same = bytes_equal(reader_take(body, identity.size), buf_bytes(&identity));
    buf_deinit(&identity);
    return same ? ARCHIVE_OK : archive_damaged(error, name, "was replaced by another object");
}

void index_encode(struct index *x, uint64_t cluster, struct buf *out)
{
    buf_clear(out);
    envelope_begin(out, FOLDER_INDEX, cluster, x->number);
    buf_append(out, x->previous, sizeof x->previous);
    buf_u64(out, x->owner);
    buf_varint(out, x->checkpoint);
    buf_varint(out, x->log_ts_before);
    buf_varint(out, (uint64_t)x->now_ms);
    buf_u8(out, x->begin_full);
    buf_varint(out, x->prune.full);
    if (x->prune.full) {
        buf_varint(out, x->prune.floor.index);
        buf_varint(out, x->prune.floor.ticket);
        buf_varint(out, x->prune.log_ts);
    }
    buf_varint(out, x->object_count);
    for (uint32_t i = 0; i < x->object_count; i++) data_object_encode(&x->objects[i], out);
    envelope_end(out);
    memcpy(x->sha256, out->data + out->size - sizeof x->sha256, sizeof x->sha256);
}

bool index_decode(struct reader *body, struct index *x)
{
    struct bytes previous = reader_take(body, sizeof x->previous);
    if (previous.size) memcpy(x->previous, previous.data, previous.size);
    x->owner = reader_u64(body);
    x->checkpoint = reader_bounded(body, x->number);
    x->log_ts_before = reader_varint(body);
    x->now_ms = (int64_t)reader_varint(body);
    x->begin_full = reader_bounded(body, 1);
    x->prune.full = reader_bounded(body, x->number);
    if (x->prune.full) {
        x->prune.floor.index = reader_bounded(body, x->prune.full);
        x->prune.floor.ticket = reader_bounded(body, x->prune.floor.index);
        x->prune.log_ts = reader_varint(body);
    }
    x->object_count =
        (uint32_t)reader_bounded(body, u64_min(CATALOG_BATCH_PIECES_MAX, reader_remaining(body)));
    if (x->object_count) x->objects = mem_zalloc(x->object_count * sizeof *x->objects);
    uint64_t pieces = 0;
    for (uint32_t i = 0; i < x->object_count && data_object_decode(body, &x->objects[i]); i++) {
        pieces += x->objects[i].piece_count;
        if (pieces > CATALOG_BATCH_PIECES_MAX) body->bad = true;
    }
    if (!body->bad && reader_remaining(body) == 0) return true;
    index_deinit(x);
    return false;
}

enum archive_result index_read(const struct archive *a, uint64_t number, struct index *x,
                               struct object_error *error)
{
    struct buf raw = {0};
    struct reader body;
    *x = (struct index){.number = number};
    enum archive_result result = envelope_read(a, FOLDER_INDEX, number, &raw, &body, error);
    if (result == ARCHIVE_OK) {
        memcpy(x->sha256, body.end, sizeof x->sha256);
        if (!index_decode(&body, x)) {
            char name[OBJECT_NAME_MAX];
            archive_name(a->cluster, FOLDER_INDEX, number, name);
            result = archive_damaged(error, name, "is malformed");
        }
    }
    buf_deinit(&raw);
    return result;
}

void index_deinit(struct index *x)
{
    for (uint32_t i = 0; i < x->object_count; i++) data_object_deinit(&x->objects[i]);
    mem_free(x->objects);
    x->objects = NULL;
    x->object_count = 0;
}

enum archive_result index_find_log_start(const struct archive *a, uint64_t first, uint64_t ts,
                                         struct archive_floor *floor, uint64_t *log_ts,
                                         struct object_error *error)
{
    *log_ts = 0;
    for (;; floor->index--) {
        struct index x;
        enum archive_result result = index_read(a, floor->index, &x, error);
        if (result == ARCHIVE_FAILED || result == ARCHIVE_REFUSED) return result;
        floor->ticket = u64_min(floor->ticket, floor->index);
        for (uint32_t i = 0; i < x.object_count; i++)
            if (x.objects[i].size) floor->ticket = u64_min(floor->ticket, x.objects[i].ticket);
        index_deinit(&x);
        /* A damaged index proves nothing about the earlier ones, so the walk passes it. */
        bool found = result == ARCHIVE_OK && x.log_ts_before <= ts;
        if (found) *log_ts = x.log_ts_before;
        if (found || floor->index <= first) return ARCHIVE_OK;
    }
}
