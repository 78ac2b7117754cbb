/* Object names, and the encoding of pieces and of the descriptions of data objects. */
#include "features/backup/archive/index.h"

#include "features/backup/archive/prefetch.h"
#include "base/assert.h"
#include "base/mem.h"
#include "shard/key_layout.h"

#include <inttypes.h>
#include <openssl/evp.h>
#include <stdarg.h>
#include <stdio.h>
#include <time.h>

#define NUMBER_DIGITS   16
#define PIECE_BYTES_MIN 7

enum archive_result archive_error(struct object_error *error, enum archive_result result,
                                  const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(error->text, sizeof error->text, format, arguments);
    va_end(arguments);
    return result;
}

enum archive_result archive_damaged(struct object_error *error, const char *name, const char *how)
{
    return archive_error(error, ARCHIVE_DAMAGED, "backup object %s %s", name, how);
}

void archive_sha256(struct bytes data, uint8_t out[ARCHIVE_SHA256_BYTES])
{
    int done = EVP_Digest(data.data, data.size, out, NULL, EVP_sha256(), NULL);
    ASSERT(done == 1);
}

/* ---- names ---- */

void archive_name(uint64_t cluster, const char *folder, uint64_t number, char name[OBJECT_NAME_MAX])
{
    snprintf(name, OBJECT_NAME_MAX, "%016" PRIx64 "/%s/%016" PRIx64, cluster, folder, number);
}

void data_object_name(uint64_t cluster, const struct data_object *o, char name[OBJECT_NAME_MAX])
{
    snprintf(name, OBJECT_NAME_MAX, "%016" PRIx64 "/" FOLDER_DATA "/%016" PRIx64 "-%016" PRIx64,
             cluster, o->ticket, o->id);
}

enum archive_result archive_get(const struct archive *a, const char *name, size_t size_max,
                                struct buf *out, struct object_error *error)
{
    enum object_status status;
    /* A queued download may have had a lower limit. */
    if (!prefetch_take(a->prefetch, name, &status, out, error) || status == OBJECT_TOO_LARGE)
        status = object_store_get(a->store, name, size_max, out, error);
    switch (status) {
    case OBJECT_DONE: return ARCHIVE_OK;
    case OBJECT_NOT_FOUND: archive_damaged(error, name, "is missing"); return ARCHIVE_END;
    case OBJECT_TOO_LARGE: return archive_damaged(error, name, "was altered: it is too large");
    default: return ARCHIVE_FAILED;
    }
}

struct numbered_listing {
    size_t prefix_size, suffix_size;
    uint64_t from;
    bool (*each)(void *ctx, uint64_t number, const struct object_entry *entry);
    void *ctx;
};

static bool visit_entry(void *ctx, const struct object_entry *entry)
{
    const struct numbered_listing *l = ctx;
    const char *suffix = entry->name + l->prefix_size;
    uint64_t number;
    if (strlen(suffix) != l->suffix_size || strspn(suffix, "0123456789abcdef-") != l->suffix_size ||
        !bytes_to_hex64(bytes_of(suffix, NUMBER_DIGITS), &number) || number < l->from ||
        number >= INDEX_NUMBER_MAX)
        return true;
    return l->each(l->ctx, number, entry);
}

enum archive_result archive_list(const struct archive *a, const char *folder, uint64_t from,
                                 bool (*each)(void *ctx, uint64_t number,
                                              const struct object_entry *entry),
                                 void *ctx, struct object_error *error)
{
    char prefix[OBJECT_NAME_MAX], after[OBJECT_NAME_MAX];
    snprintf(prefix, sizeof prefix, "%016" PRIx64 "/%s/", a->cluster, folder);
    archive_name(a->cluster, folder, from - 1, after);
    size_t suffix_size = strcmp(folder, FOLDER_DATA) ? NUMBER_DIGITS : 2 * NUMBER_DIGITS + 1;
    struct numbered_listing numbered = {strlen(prefix), suffix_size, from, each, ctx};
    struct object_listing listing = {.prefix = prefix,
                                     .after = from ? after : NULL,
                                     .each = visit_entry,
                                     .ctx = &numbered,
                                     .checks_versions = !from};
    return object_store_list(a->store, &listing, error) == OBJECT_DONE ? ARCHIVE_OK
                                                                       : ARCHIVE_FAILED;
}

/* ---- pieces ---- */

static bool piece_is_valid(const struct piece *p)
{
    if (p->slot_lo >= p->slot_hi || p->slot_hi > ARCHIVE_SLOTS) return false;
    switch (p->kind) {
    case PIECE_LOG:
        return p->from_ts <= p->to_ts && p->from_position <= p->to_position &&
               p->records <= p->to_position - p->from_position;
    case PIECE_BASE: return p->to_ts && p->full && p->base_id && p->part < UINT32_MAX;
    case PIECE_GAP: return p->records == 0;
    default: return false;
    }
}

static void piece_encode(const struct piece *p, struct buf *out)
{
    buf_u8(out, p->kind);
    buf_varint(out, p->slot_lo);
    buf_varint(out, p->slot_hi);
    buf_varint(out, p->group);
    buf_varint(out, p->to_ts);
    buf_varint(out, p->to_position);
    buf_varint(out, p->records);
    if (p->kind == PIECE_LOG) {
        buf_varint(out, p->to_ts - p->from_ts);
        buf_varint(out, p->to_position - p->from_position);
        buf_varint(out, p->to_origin);
        buf_varint(out, p->live_bytes);
        buf_varint(out, p->disk_bytes);
    } else if (p->kind == PIECE_BASE) {
        buf_varint(out, p->full);
        buf_varint(out, p->base_id);
        buf_varint(out, (uint64_t)p->now_ms);
        buf_varint(out, p->objid_base);
        buf_varint(out, p->part);
        buf_varint(out, p->last);
        buf_varint(out, p->rows_lo);
        buf_varint(out, p->rows_hi);
        buf_varint(out, p->has_shared_rows);
    }
}

static void piece_decode(struct reader *r, struct piece *p)
{
    *p = (struct piece){.kind = reader_u8(r)};
    p->slot_lo = (uint16_t)reader_bounded(r, ARCHIVE_SLOTS);
    p->slot_hi = (uint16_t)reader_bounded(r, ARCHIVE_SLOTS);
    p->group = (uint32_t)reader_bounded(r, UINT32_MAX);
    p->to_ts = reader_varint(r);
    p->to_position = reader_varint(r);
    p->records = reader_varint(r);
    if (p->kind == PIECE_LOG) {
        p->from_ts = p->to_ts - reader_bounded(r, p->to_ts);
        p->from_position = p->to_position - reader_bounded(r, p->to_position);
        p->to_origin = reader_varint(r);
        p->live_bytes = reader_bounded(r, ARCHIVE_GROUP_BYTES_MAX);
        p->disk_bytes = reader_bounded(r, ARCHIVE_GROUP_BYTES_MAX);
    } else if (p->kind == PIECE_BASE) {
        p->full = reader_varint(r);
        p->base_id = reader_varint(r);
        p->now_ms = (int64_t)reader_varint(r);
        p->objid_base = reader_varint(r);
        p->part = (uint32_t)reader_bounded(r, UINT32_MAX);
        p->last = reader_bounded(r, 1);
        p->rows_lo = (uint16_t)reader_bounded(r, ARCHIVE_SLOTS);
        p->rows_hi = (uint16_t)reader_bounded(r, ARCHIVE_SLOTS);
        p->has_shared_rows = reader_bounded(r, 1);
    }
}

void pieces_encode(const struct piece *pieces, uint32_t count, struct buf *out)
{
    buf_varint(out, count);
    for (uint32_t i = 0; i < count; i++) piece_encode(&pieces[i], out);
}

/* ---- descriptions ---- */

bool data_object_is_valid(const struct data_object *o)
{
    if (o->size > DATA_OBJECT_BYTES_MAX || o->piece_count > ARCHIVE_PIECES_MAX) return false;
    bool has_records = false;
    for (uint32_t i = 0; i < o->piece_count; i++) {
        const struct piece *p = &o->pieces[i];
        if (!piece_is_valid(p) || (p->kind == PIECE_BASE && o->piece_count > 1)) return false;
        has_records |= p->records > 0;
    }
    return has_records == (o->size > 0);
}

void data_object_deinit(struct data_object *o)
{
    mem_free(o->pieces);
    *o = (struct data_object){0};
}

void data_object_encode(const struct data_object *o, struct buf *out)
{
    buf_varint(out, o->size);
    if (o->size) {
        buf_varint(out, o->ticket);
        buf_u64(out, o->id);
        buf_append(out, o->sha256, sizeof o->sha256);
        buf_u8(out, o->encrypted);
    }
    pieces_encode(o->pieces, o->piece_count, out);
}

bool data_object_decode(struct reader *r, struct data_object *o)
{
    *o = (struct data_object){.size = reader_varint(r)};
    if (o->size) {
        o->ticket = reader_varint(r);
        o->id = reader_u64(r);
        struct bytes sha256 = reader_take(r, sizeof o->sha256);
        if (sha256.size) memcpy(o->sha256, sha256.data, sha256.size);
        o->encrypted = reader_bounded(r, 1);
    }
    o->piece_count = (uint32_t)reader_bounded(
        r, u64_min(ARCHIVE_PIECES_MAX, reader_remaining(r) / PIECE_BYTES_MIN));
    if (o->piece_count) o->pieces = mem_alloc(o->piece_count * sizeof *o->pieces);
    for (uint32_t i = 0; i < o->piece_count; i++) piece_decode(r, &o->pieces[i]);
    if (!r->bad && data_object_is_valid(o)) return true;
    r->bad = true;
    data_object_deinit(o);
    return false;
}
