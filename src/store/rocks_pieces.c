#include "store/rocks_pieces.h"

#include "base/assert.h"
#include "base/mem.h"

#define MAGIC        BYTES("\xff\x00synod.divided\x00")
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
    ASSERT(index <= PIECES_MAX);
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

uint32_t pieces_count(struct bytes key, struct bytes value, uint32_t row_bytes)
{
    uint64_t piece_bytes = u64_max(row_bytes / ROW_PIECES, KEY_SIZES_MIN * key.size);
    uint64_t count = (value.size + piece_bytes - 1) / piece_bytes;
    return bytes_starts_with(key, "\xff") ? 0 : (uint32_t)u64_min(count, PIECES_MAX);
}

struct bytes pieces_slice(struct bytes value, uint32_t index, uint32_t count)
{
    uint64_t from = (uint64_t)value.size * index / count;
    uint64_t to = (uint64_t)value.size * (index + 1) / count;
    return bytes_of(value.data + from, to - from);
}

void pieces_encode_marker(size_t value_bytes, struct buf *out)
{
    uint8_t size[8];
    be64_put(size, value_bytes);
    buf_append_bytes(out, MAGIC);
    buf_append(out, size, sizeof size);
}

bool pieces_decode_marker(struct bytes stored, size_t *value_bytes)
{
    if (stored.size != MAGIC.size + 8 || memcmp(stored.data, MAGIC.data, MAGIC.size) != 0)
        return false;
    *value_bytes = be64_get(stored.data + MAGIC.size);
    return true;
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
    size_t whole = source->wipe_count - source->spared_count;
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
