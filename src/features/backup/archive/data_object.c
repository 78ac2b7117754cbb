/* A data object is a header and a sequence of frames. Each frame is compressed and then encrypted
 * on its own, and holds whole records. The last frame repeats the description of the pieces, so
 * that encryption also authenticates what the unencrypted index says about the object.
 *
 * Each object has its own random key, and the nonce is the frame's number. */
#include "features/backup/archive/data_object.h"

#include "features/backup/archive/index.h"
#include "base/assert.h"
#include "base/mem.h"
#include "crypto/master_keys.h"
#include "shard/key_layout.h"

#include <inttypes.h>
#include <zstd.h>

#define DATA_MAGIC       "SYNODDAT"
#define KEY_PURPOSE      "backup object"
#define FRAME_BYTES      (1u << 20)
#define FRAME_HEAD_BYTES 8
#define FRAME_BYTES_MAX  (FRAME_BYTES + DATA_RECORD_BYTES_MAX + 32)
/* The fastest regular level, because compression competes with the node's clients for the CPU. */
#define COMPRESSION_LEVEL 1

static void put_header(struct buf *out, uint64_t cluster, const struct data_object *o)
{
    buf_append_bytes(out, BYTES(DATA_MAGIC));
    buf_u8(out, ARCHIVE_FORMAT_VERSION);
    buf_u8(out, o->encrypted);
    buf_u64(out, cluster);
    buf_u64(out, o->ticket);
    buf_u64(out, o->id);
}

/* Returns true if `key` may follow `previous` in a part of a base. */
static bool row_fits(const struct piece *p, struct bytes previous, struct bytes key)
{
    return key.size >= 2 && be16_get(key.data) >= p->slot_lo && be16_get(key.data) < p->slot_hi &&
           bytes_compare(previous, key) < 0;
}

/* ---- writing ---- */

struct data_writer {
    struct archive archive;
    struct data_object object;
    struct buf pieces; /* struct piece, for those that have ended */
    /* The open piece, if its kind is not 0. A log piece's end is that of the last call. */
    struct piece piece;
    uint64_t entry_position; /* of the open piece's last stored entry */
    struct buf last_key;
    struct buf frame, stored;
    size_t header_size;
    uint64_t frame_count, plain_bytes;
    ZSTD_CCtx *zstd;
    struct aead *aead;
    bool complete;
    const char *broken_rule; /* the first one, or NULL */
};

struct data_writer *data_writer_new(const struct archive *archive, uint64_t ticket, uint64_t id)
{
    struct data_writer *w = mem_zalloc(sizeof *w);
    w->archive = *archive;
    w->object = (struct data_object){.ticket = ticket, .id = id, .encrypted = archive->keys};
    return w;
}

void data_writer_free(struct data_writer *w)
{
    if (!w) return;
    buf_deinit(&w->pieces);
    buf_deinit(&w->last_key);
    buf_deinit(&w->frame);
    buf_deinit(&w->stored);
    ZSTD_freeCCtx(w->zstd);
    aead_free(w->aead);
    mem_free(w);
}

bool data_writer_is_full(const struct data_writer *w)
{
    return w->stored.size >= DATA_OBJECT_BYTES || w->plain_bytes >= 8 * DATA_OBJECT_BYTES ||
           w->object.piece_count + 1 >= ARCHIVE_PIECES_MAX;
}

/* Returns true if the writer may go on. */
static bool require(struct data_writer *w, bool holds, const char *broken_rule)
{
    ASSERT(!w->complete);
    if (!holds && !w->broken_rule) w->broken_rule = broken_rule;
    return !w->broken_rule;
}

static void start_object(struct data_writer *w)
{
    w->zstd = ZSTD_createCCtx();
    ASSERT(w->zstd);
    put_header(&w->stored, w->archive.cluster, &w->object);
    if (w->object.encrypted) {
        struct crypto_key key;
        struct wrapped_key wrapped;
        master_keys_new_key(w->archive.keys, KEY_PURPOSE, &key, &wrapped);
        w->aead = aead_new(&key);
        crypto_erase(&key, sizeof key);
        buf_append(&w->stored, &wrapped, sizeof wrapped);
    }
    w->header_size = w->stored.size;
}

static void store_frame(struct data_writer *w)
{
    if (w->frame.size == 0) return;
    if (w->frame_count == 0) start_object(w);
    size_t bound = ZSTD_compressBound(w->frame.size);
    uint8_t *body =
        buf_reserve(&w->stored, FRAME_HEAD_BYTES + bound + AEAD_TAG_BYTES) + FRAME_HEAD_BYTES;
    size_t size =
        ZSTD_compressCCtx(w->zstd, body, bound, w->frame.data, w->frame.size, COMPRESSION_LEVEL);
    ASSERT(!ZSTD_isError(size));
    if (w->aead) {
        aead_seal(w->aead, (struct aead_nonce){w->frame_count, 0},
                  bytes_of(w->stored.data, w->header_size), bytes_of(body, size), body);
        size += AEAD_TAG_BYTES;
    }
    buf_u32(&w->stored, (uint32_t)size);
    buf_u32(&w->stored, (uint32_t)w->frame.size);
    w->stored.size += size;
    w->frame_count++;
    w->plain_bytes += w->frame.size;
    buf_clear(&w->frame);
}

static void end_record(struct data_writer *w)
{
    w->piece.records++;
    if (w->frame.size >= FRAME_BYTES) store_frame(w);
}

static void end_piece(struct data_writer *w)
{
    buf_append(&w->pieces, &w->piece, sizeof w->piece);
    w->object.piece_count++;
    w->piece.kind = 0;
}

void data_writer_begin(struct data_writer *w, const struct piece *piece)
{
    ASSERT(w->piece.kind == 0 && (piece->kind == PIECE_LOG || piece->kind == PIECE_BASE));
    w->piece = *piece;
    w->piece.records = 0;
    w->piece.rows_lo = w->piece.rows_hi = 0;
    w->piece.has_shared_rows = false;
    if (piece->kind == PIECE_LOG) {
        w->piece.to_ts = piece->from_ts;
        w->piece.to_position = w->entry_position = piece->from_position;
    }
}

void data_writer_skip(struct data_writer *w, uint64_t position)
{
    ASSERT(w->piece.kind == PIECE_LOG);
    if (require(w, position == w->piece.to_position + 1, "a log position was omitted or repeated"))
        w->piece.to_position = position;
}

void data_writer_entry(struct data_writer *w, uint64_t position, uint64_t ts, struct bytes value)
{
    data_writer_skip(w, position);
    if (!require(w, ts > w->piece.to_ts, "the commit timestamps do not increase") ||
        !require(w, value.size <= DATA_RECORD_BYTES_MAX, "an entry is too large"))
        return;
    buf_varint(&w->frame, position - w->entry_position);
    buf_varint(&w->frame, ts - w->piece.to_ts);
    buf_blob(&w->frame, value);
    w->entry_position = position;
    w->piece.to_ts = ts;
    end_record(w);
}

void data_writer_end_log(struct data_writer *w, uint64_t to_ts)
{
    ASSERT(w->piece.kind == PIECE_LOG);
    if (require(w, to_ts >= w->piece.to_ts, "a log piece ends before its last entry"))
        w->piece.to_ts = to_ts;
    end_piece(w);
}

void data_writer_row(struct data_writer *w, struct bytes key, struct bytes value)
{
    ASSERT(w->piece.kind == PIECE_BASE);
    if (!require(w, row_fits(&w->piece, buf_bytes(&w->last_key), key),
                 "a row is out of order or outside the slots") ||
        !require(w, key.size + value.size <= DATA_RECORD_BYTES_MAX, "a row is too large"))
        return;
    buf_clear(&w->last_key);
    buf_append_bytes(&w->last_key, key);
    if (!w->piece.records) w->piece.rows_lo = be16_get(key.data);
    w->piece.rows_hi = be16_get(key.data) + 1;
    w->piece.has_shared_rows |= keys_is_shared(key);
    buf_blob(&w->frame, key);
    buf_blob(&w->frame, value);
    end_record(w);
}

void data_writer_end_base(struct data_writer *w, bool last)
{
    ASSERT(w->piece.kind == PIECE_BASE);
    w->piece.last = last;
    end_piece(w);
}

static void complete_object(struct data_writer *w)
{
    struct data_object *o = &w->object;
    o->pieces = (struct piece *)w->pieces.data;
    store_frame(w);
    if (w->frame_count) {
        pieces_encode(o->pieces, o->piece_count, &w->frame);
        store_frame(w);
        o->size = w->stored.size;
        archive_sha256(buf_bytes(&w->stored), o->sha256);
    }
    buf_deinit(&w->frame);
    require(w, data_object_is_valid(o), "it is too large, or a piece is malformed");
    w->complete = true;
}

enum archive_result data_writer_upload(struct data_writer *w, struct data_object *out,
                                       struct object_error *error)
{
    ASSERT(w->piece.kind == 0);
    *out = (struct data_object){0};
    if (!w->complete) complete_object(w);
    char name[OBJECT_NAME_MAX];
    data_object_name(w->archive.cluster, &w->object, name);
    if (w->broken_rule)
        return archive_error(error, ARCHIVE_REFUSED, "cannot write backup object %s: %s", name,
                             w->broken_rule);
    if (w->object.size &&
        object_store_put(w->archive.store, name, buf_bytes(&w->stored), error) != OBJECT_DONE)
        return ARCHIVE_FAILED;
    *out = w->object;
    out->pieces = w->pieces.size ? mem_dup(w->pieces.data, w->pieces.size) : NULL;
    return ARCHIVE_OK;
}

/* ---- reading ---- */

struct data_reader {
    const struct data_object *object;
    char name[OBJECT_NAME_MAX];
    struct buf stored, frame, last_key;
    struct bytes header;
    struct reader frames;  /* the frames with records that were not opened yet */
    struct reader records; /* the rest of `frame` */
    uint64_t frame_number;
    uint32_t piece;
    uint64_t record_count, position, ts; /* within the piece */
    ZSTD_DCtx *zstd;
    struct aead *aead;
};

void data_reader_free(struct data_reader *r)
{
    if (!r) return;
    buf_deinit(&r->stored);
    buf_deinit(&r->frame);
    buf_deinit(&r->last_key);
    ZSTD_freeDCtx(r->zstd);
    aead_free(r->aead);
    mem_free(r);
}

static struct bytes take_frame(struct reader *frames, uint32_t *plain_size)
{
    uint32_t size = reader_u32(frames);
    *plain_size = reader_u32(frames);
    return reader_take(frames, size);
}

/* Decrypts the next frame in place, and decompresses it into r->frame. */
static bool open_frame(struct data_reader *r, struct reader *frames, uint64_t number)
{
    uint32_t plain_size;
    struct bytes body = take_frame(frames, &plain_size);
    if (frames->bad || plain_size == 0 || plain_size > FRAME_BYTES_MAX) return false;
    if (r->aead) {
        uint8_t *in_place = r->stored.data + (body.data - r->stored.data);
        if (!aead_open(r->aead, (struct aead_nonce){number, 0}, r->header, body, in_place))
            return false;
        body.size -= AEAD_TAG_BYTES;
    }
    if (ZSTD_getFrameContentSize(body.data, body.size) != plain_size) return false;
    buf_clear(&r->frame);
    uint8_t *plain = buf_reserve(&r->frame, plain_size);
    if (ZSTD_decompressDCtx(r->zstd, plain, plain_size, body.data, body.size) != plain_size)
        return false;
    r->frame.size = plain_size;
    return true;
}

static enum archive_result download(struct data_reader *r, const struct archive *a,
                                    struct object_error *error)
{
    enum archive_result result = archive_get(a, r->name, r->object->size, &r->stored, error);
    if (result != ARCHIVE_OK) return result == ARCHIVE_END ? ARCHIVE_DAMAGED : result;
    if (r->stored.size < r->object->size)
        return archive_error(error, ARCHIVE_DAMAGED,
                             "backup object %s is truncated: it has %zu of %" PRIu64 " bytes",
                             r->name, r->stored.size, r->object->size);
    uint8_t sha256[ARCHIVE_SHA256_BYTES];
    archive_sha256(buf_bytes(&r->stored), sha256);
    if (memcmp(sha256, r->object->sha256, sizeof sha256) != 0)
        return archive_damaged(error, r->name, "was altered: its SHA-256 differs from the index");
    return ARCHIVE_OK;
}

static enum archive_result open_header(struct data_reader *r, const struct archive *a,
                                       struct object_error *error)
{
    struct buf expected = {0};
    struct wrapped_key wrapped;
    put_header(&expected, a->cluster, r->object);
    r->frames = reader_of(buf_bytes(&r->stored));
    bool same = bytes_equal(reader_take(&r->frames, expected.size), buf_bytes(&expected));
    buf_deinit(&expected);
    struct bytes stored_key = reader_take(&r->frames, r->object->encrypted ? sizeof wrapped : 0);
    if (!same || r->frames.bad) return archive_damaged(error, r->name, "has a wrong header");
    r->header = bytes_of(r->stored.data, r->stored.size - reader_remaining(&r->frames));
    if (!r->object->encrypted) return ARCHIVE_OK;

    struct crypto_key key;
    memcpy(&wrapped, stored_key.data, sizeof wrapped);
    enum unwrap_result unwrapped = master_keys_unwrap(a->keys, KEY_PURPOSE, &wrapped, &key);
    if (unwrapped == UNWRAP_UNKNOWN_MASTER_KEY)
        return archive_error(
            error, ARCHIVE_NO_KEY,
            "backup object %s is encrypted with master key %016" PRIx64
            "; give that key with --encryption-key-file or --encryption-key-command",
            r->name, wrapped_key_master_id(&wrapped));
    if (unwrapped != UNWRAP_OK) return archive_damaged(error, r->name, "has a damaged key");
    r->aead = aead_new(&key);
    crypto_erase(&key, sizeof key);
    return ARCHIVE_OK;
}

/* Compares the last frame with the description, and removes it from r->frames. */
static bool check_last_frame(struct data_reader *r)
{
    struct reader last = r->frames, rest = r->frames;
    uint64_t number = 0;
    uint32_t plain_size;
    for (take_frame(&rest, &plain_size); !rest.bad && reader_remaining(&rest); number++) {
        last = rest;
        take_frame(&rest, &plain_size);
    }
    r->frames.end = last.at;
    SCOPED_BUF expected = {0};
    pieces_encode(r->object->pieces, r->object->piece_count, &expected);
    return open_frame(r, &last, number) && bytes_equal(buf_bytes(&r->frame), buf_bytes(&expected));
}

enum archive_result data_reader_open(const struct archive *archive,
                                     const struct data_object *object, struct data_reader **out,
                                     struct object_error *error)
{
    struct data_reader *r = *out = mem_zalloc(sizeof *r);
    r->object = object;
    data_object_name(archive->cluster, object, r->name);
    if (object->size == 0) return ARCHIVE_OK;
    r->zstd = ZSTD_createDCtx();
    ASSERT(r->zstd);
    enum archive_result result = download(r, archive, error);
    if (result == ARCHIVE_OK) result = open_header(r, archive, error);
    if (result == ARCHIVE_OK && !check_last_frame(r))
        result = archive_damaged(error, r->name, "does not match its description in the index");
    if (result != ARCHIVE_OK) {
        data_reader_free(r);
        *out = NULL;
    }
    return result;
}

static bool decode_entry(struct data_reader *r, const struct piece *p, struct data_record *record)
{
    if (r->record_count == 0) {
        r->position = p->from_position;
        r->ts = p->from_ts;
    }
    uint64_t positions = reader_bounded(&r->records, p->to_position - r->position);
    uint64_t ticks = reader_bounded(&r->records, p->to_ts - r->ts);
    record->position = r->position += positions;
    record->ts = r->ts += ticks;
    record->value = reader_blob(&r->records);
    return !r->records.bad && positions && ticks;
}

static bool row_is_described(const struct piece *p, struct bytes key)
{
    return be16_get(key.data) >= p->rows_lo && be16_get(key.data) < p->rows_hi &&
           (p->has_shared_rows || !keys_is_shared(key));
}

static bool decode_row(struct data_reader *r, const struct piece *p, struct data_record *record)
{
    record->key = reader_blob(&r->records);
    record->value = reader_blob(&r->records);
    if (r->records.bad || !row_fits(p, buf_bytes(&r->last_key), record->key) ||
        !row_is_described(p, record->key))
        return false;
    buf_clear(&r->last_key);
    buf_append_bytes(&r->last_key, record->key);
    return true;
}

enum archive_result data_reader_next(struct data_reader *r, struct data_record *record,
                                     struct object_error *error)
{
    const struct data_object *o = r->object;
    for (; r->piece < o->piece_count && r->record_count == o->pieces[r->piece].records; r->piece++)
        r->record_count = 0;
    if (r->piece == o->piece_count) {
        if (reader_remaining(&r->records) == 0 && reader_remaining(&r->frames) == 0)
            return ARCHIVE_END;
        return archive_damaged(error, r->name, "has more records than its description");
    }
    if (reader_remaining(&r->records) == 0) {
        if (!open_frame(r, &r->frames, r->frame_number++))
            return archive_damaged(error, r->name, "has a missing or damaged frame");
        r->records = reader_of(buf_bytes(&r->frame));
    }
    const struct piece *p = &o->pieces[r->piece];
    *record = (struct data_record){.piece = r->piece};
    if (!(p->kind == PIECE_LOG ? decode_entry(r, p, record) : decode_row(r, p, record)))
        return archive_damaged(error, r->name, "has a record that is malformed or out of order");
    r->record_count++;
    return ARCHIVE_OK;
}
