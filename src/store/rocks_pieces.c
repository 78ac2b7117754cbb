#include "store/rocks_pieces.h"

#include "base/assert.h"
#include "base/mem.h"
#include "base/mutant.h"

#define PREFIX_BYTES 2
#define ESCAPE       0xff
#define ROW_PIECES   4 /* The number of pieces of the smallest divided row. */
/* Each piece repeats the row's key, so it has at least this many times the key's size. */
#define KEY_SIZES_MIN 8

/* ---- keys ---- */

void pieces_append_bound(struct buf *out, enum region region, struct bytes key)
{
    ASSERT(region == REGION_DIRECTORY || region == REGION_PIECES);
    buf_append_bytes(out, region == REGION_DIRECTORY ? DIRECTORY_PREFIX : PIECES_PREFIX);
    if (region == REGION_DIRECTORY) return buf_append_bytes(out, key);
    for (size_t i = 0; i < key.size; i++) {
        buf_u8(out, key.data[i]);
        if (!key.data[i]) buf_u8(out, ESCAPE);
    }
}

void pieces_key(struct buf *out, struct bytes key, uint32_t index)
{
    uint8_t suffix[4] = {0};
    ASSERT(index <= UINT16_MAX);
    be16_put(suffix + 2, (uint16_t)index);
    buf_clear(out);
    pieces_append_bound(out, REGION_PIECES, key);
    buf_append(out, suffix, sizeof suffix);
}

void pieces_append_row_key(struct buf *out, struct bytes key)
{
    enum region region = pieces_region(key);
    for (size_t i = region == REGION_ROWS ? 0 : PREFIX_BYTES; i < key.size; i++) {
        uint8_t byte = key.data[i];
        if (region == REGION_PIECES && !byte && (++i == key.size || key.data[i] != ESCAPE)) return;
        buf_u8(out, byte);
    }
}

/* ---- dividing ---- */

struct pieces_entry pieces_plan(struct bytes key, struct bytes value, uint32_t row_bytes)
{
    if (value.size <= row_bytes || bytes_starts_with(key, "\xff")) return (struct pieces_entry){0};
    ASSERT(value.size <= UINT32_MAX);
    uint64_t piece_bytes = u64_max(row_bytes / ROW_PIECES, KEY_SIZES_MIN * key.size);
    uint64_t count = (value.size + piece_bytes - 1) / piece_bytes;
    return (struct pieces_entry){(uint32_t)value.size, (uint32_t)u64_min(count, UINT16_MAX)};
}

struct bytes pieces_slice(struct pieces_entry plan, struct bytes value, uint32_t index)
{
    uint64_t from = (uint64_t)value.size * index / plan.count;
    uint64_t to = (uint64_t)value.size * (index + 1) / plan.count;
    return bytes_of(value.data + from, to - from);
}

void pieces_encode_entry(struct pieces_entry entry, struct buf *out)
{
    buf_u32(out, entry.value_bytes);
    buf_u32(out, entry.count);
}

bool pieces_decode_entry(struct bytes encoded, struct pieces_entry *entry)
{
    struct reader r = reader_of(encoded);
    entry->value_bytes = reader_u32(&r);
    entry->count = reader_u32(&r);
    return !r.bad && !reader_remaining(&r) && entry->count && entry->count <= UINT16_MAX;
}

/* ---- wiping ---- */

static void append_blob_of_bound(struct buf *out, enum region region, struct bytes key)
{
    SCOPED_BUF bound = {0};
    pieces_append_bound(&bound, region, key);
    buf_blob(out, buf_bytes(&bound));
}

void pieces_wipes_init(struct pieces_wipes *w, const struct engine_source *source)
{
    size_t whole = MUTANT(wipe_keeps_pieces) ? 0 : source->wipe_count - source->spared_count;
    *w = (struct pieces_wipes){mem_alloc((2 * whole + source->wipe_count + 1) * sizeof *w->range)};
    for (size_t i = 0; i < whole; i++) {
        for (enum region region = REGION_DIRECTORY; region < REGIONS; region++) {
            append_blob_of_bound(&w->bounds, region, source->wipe[i].lo);
            append_blob_of_bound(&w->bounds, region, source->wipe[i].hi);
        }
    }
    for (struct reader r = reader_of(buf_bytes(&w->bounds)); reader_remaining(&r); w->count++) {
        w->range[w->count].lo = reader_blob(&r);
        w->range[w->count].hi = reader_blob(&r);
    }
    for (size_t i = 0; i < source->wipe_count; i++) w->range[w->count++] = source->wipe[i];
}

void pieces_wipes_deinit(struct pieces_wipes *w)
{
    mem_free(w->range);
    buf_deinit(&w->bounds);
}
