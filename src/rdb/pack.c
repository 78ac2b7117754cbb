#include "rdb/pack.h"

#include <stdio.h>

#define END 0xff

struct rdb_pack rdb_pack_of(enum rdb_pack_kind kind, struct bytes s)
{
    struct rdb_pack p = {.in = reader_of(s), .kind = (uint8_t)kind};
    uint32_t size = kind == RDB_PACK_ZIPMAP ? reader_u8(&p.in) : reader_u32(&p.in);
    if (kind == RDB_PACK_ZIPLIST) (void)reader_take(&p.in, 4 + 2);
    if (kind == RDB_PACK_LISTPACK) (void)reader_take(&p.in, 2);
    if (kind == RDB_PACK_ZIPLIST || kind == RDB_PACK_LISTPACK) p.in.bad |= size != s.size;
    if (kind == RDB_PACK_INTSET) {
        uint64_t count = reader_u32(&p.in);
        p.width = (uint8_t)size;
        p.in.bad |= (size != 2 && size != 4 && size != 8) ||
                    count * size != (uint64_t)reader_remaining(&p.in);
    }
    return p;
}

/* ---- items ---- */

/* Reads a signed little-endian integer of `bytes` bytes. */
static int64_t get_signed(struct reader *r, int bytes)
{
    uint64_t v = 0;
    int unused = 64 - 8 * bytes;
    for (int i = 0; i < bytes; i++) v |= (uint64_t)reader_u8(r) << 8 * i;
    return (int64_t)(v << unused) >> unused;
}

static struct bytes number(struct rdb_pack *p, int64_t v)
{
    char *text = p->number[p->odd];
    p->odd = !p->odd;
    return bytes_of(text, (size_t)snprintf(text, sizeof p->number[0], "%lld", (long long)v));
}

static struct bytes ziplist_item(struct rdb_pack *p)
{
    struct reader *r = &p->in;
    if (reader_u8(r) >= 0xfe) (void)reader_u32(r);
    uint8_t code = reader_u8(r);
    uint32_t size;
    switch (code >> 6) {
    case 0: return reader_take(r, code & 0x3f);
    case 1: return reader_take(r, (size_t)(code & 0x3f) << 8 | reader_u8(r));
    case 2: size = __builtin_bswap32(reader_u32(r)); return reader_take(r, size);
    default: break;
    }
    switch (code) {
    case 0xc0: return number(p, get_signed(r, 2));
    case 0xd0: return number(p, get_signed(r, 4));
    case 0xe0: return number(p, get_signed(r, 8));
    case 0xf0: return number(p, get_signed(r, 3));
    case 0xfe: return number(p, get_signed(r, 1));
    default: break;
    }
    if (code < 0xf1 || code > 0xfd) r->bad = true;
    return number(p, code - 0xf1);
}

/* Encodes the size that follows a listpack item, at seven bits per byte, for backward traversal.
 * This is the padded form (rdb_listpack_has_two_forms). */
static unsigned put_backlen(uint8_t out[5], size_t size)
{
    unsigned count = 1;
    if (size > 127) count = size < 16383 ? 2 : size < 2097151 ? 3 : size < 268435455 ? 4 : 5;
    for (unsigned i = 0; i < count; i++)
        out[i] = (uint8_t)((size >> 7 * (count - 1 - i) & 0x7f) | (i ? 0x80 : 0));
    return count;
}

static struct bytes listpack_body(struct rdb_pack *p)
{
    struct reader *r = &p->in;
    uint8_t code = reader_u8(r);
    if (code < 0x80) return number(p, code);
    if (code < 0xc0) return reader_take(r, code & 0x3f);
    if (code < 0xe0) {
        int64_t v = (int64_t)(code & 0x1f) << 8 | reader_u8(r);
        return number(p, v >= 1 << 12 ? v - (1 << 13) : v);
    }
    if (code < 0xf0) return reader_take(r, (size_t)(code & 0x0f) << 8 | reader_u8(r));
    switch (code) {
    case 0xf0: return reader_take(r, reader_u32(r));
    case 0xf1: return number(p, get_signed(r, 2));
    case 0xf2: return number(p, get_signed(r, 3));
    case 0xf3: return number(p, get_signed(r, 4));
    case 0xf4: return number(p, get_signed(r, 8));
    default: r->bad = true; return (struct bytes){0};
    }
}

static struct bytes listpack_item(struct rdb_pack *p)
{
    uint8_t back[5];
    const uint8_t *from = p->in.at;
    struct bytes item = listpack_body(p);
    unsigned size = put_backlen(back, (size_t)(p->in.at - from));
    /* A leading zero is optional. */
    bool is_short = size > 1 && !back[0] && reader_remaining(&p->in) && *p->in.at;
    back[is_short] &= 0x7f;
    struct bytes stored = reader_take(&p->in, size - is_short);
    if (!bytes_equal(stored, bytes_of(back + is_short, size - is_short))) p->in.bad = true;
    return item;
}

static struct bytes zipmap_item(struct rdb_pack *p)
{
    struct reader *r = &p->in;
    uint32_t size = reader_u8(r), unused = 0;
    if (size == 254) size = reader_u32(r);
    if (p->value) unused = reader_u8(r);
    struct bytes item = reader_take(r, size);
    (void)reader_take(r, unused);
    p->value = !p->value;
    return item;
}

bool rdb_pack_ends(const struct rdb_pack *p)
{
    size_t left = reader_remaining(&p->in);
    if (p->kind == RDB_PACK_INTSET) return left == 0;
    return left == 1 && *p->in.at == END && !p->value;
}

bool rdb_pack_next(struct rdb_pack *p, struct bytes *item)
{
    struct reader *r = &p->in;
    bool marked = p->kind != RDB_PACK_INTSET;
    if (r->bad || p->ended) return false;
    if (!reader_remaining(r)) {
        r->bad = marked;
        return false;
    }
    if (marked && *r->at == END) {
        r->bad = !rdb_pack_ends(p);
        p->ended = true;
        return false;
    }
    switch (p->kind) {
    case RDB_PACK_ZIPLIST: *item = ziplist_item(p); break;
    case RDB_PACK_LISTPACK: *item = listpack_item(p); break;
    case RDB_PACK_INTSET: *item = number(p, get_signed(r, p->width)); break;
    default: *item = zipmap_item(p);
    }
    return !r->bad;
}

bool rdb_pack_number(struct rdb_pack *p, int64_t *v)
{
    struct bytes item;
    *v = 0;
    if (rdb_pack_next(p, &item) && bytes_to_i64(item, v)) return true;
    p->in.bad = true;
    return false;
}

/* ---- writing ---- */

void rdb_listpack_begin(struct buf *out)
{
    buf_clear(out);
    buf_u32(out, 0);
    buf_u16(out, 0);
}

static void put_size(struct buf *out, size_t from)
{
    uint8_t back[5];
    buf_append(out, back, put_backlen(back, out->size - from));
}

void rdb_listpack_string(struct buf *out, struct bytes s)
{
    size_t from = out->size;
    int64_t v;
    /* Store integers as integers, as Redis does, because its lookups depend on that. */
    if (bytes_to_i64(s, &v)) {
        rdb_listpack_number(out, v);
        return;
    }
    if (s.size < 0x40) {
        buf_u8(out, (uint8_t)(0x80 | s.size));
    } else if (s.size < 0x1000) {
        buf_u8(out, (uint8_t)(0xe0 | s.size >> 8));
        buf_u8(out, (uint8_t)s.size);
    } else {
        buf_u8(out, 0xf0);
        buf_u32(out, (uint32_t)s.size);
    }
    buf_append_bytes(out, s);
    put_size(out, from);
}

bool rdb_listpack_has_two_forms(struct bytes s)
{
    uint8_t back[5];
    return put_backlen(back, 5 + s.size) > 1 && !back[0];
}

void rdb_listpack_drop_padding(struct buf *out, struct bytes s)
{
    uint8_t back[5];
    unsigned count = put_backlen(back, 5 + s.size);
    back[1] &= 0x7f;
    out->size -= count;
    buf_append(out, back + 1, count - 1);
}

void rdb_listpack_number(struct buf *out, int64_t v)
{
    size_t from = out->size;
    if (v >= 0 && v < 0x80) {
        buf_u8(out, (uint8_t)v);
    } else if (v >= -(1 << 12) && v < 1 << 12) {
        buf_u8(out, (uint8_t)(0xc0 | (v >> 8 & 0x1f)));
        buf_u8(out, (uint8_t)v);
    } else {
        int bytes = v == (int16_t)v ? 2 : v == (int32_t)v ? 4 : 8;
        buf_u8(out, bytes == 2 ? 0xf1 : bytes == 4 ? 0xf3 : 0xf4);
        for (int i = 0; i < bytes; i++) buf_u8(out, (uint8_t)(v >> 8 * i));
    }
    put_size(out, from);
}

void rdb_listpack_end(struct buf *out, uint32_t items)
{
    buf_u8(out, END);
    for (int i = 0; i < 4; i++) out->data[i] = (uint8_t)(out->size >> 8 * i);
    uint32_t count = items < UINT16_MAX ? items : UINT16_MAX;
    out->data[4] = (uint8_t)count, out->data[5] = (uint8_t)(count >> 8);
}
