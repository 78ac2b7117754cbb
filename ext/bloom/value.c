/* The row of Bloom filters in the table of data types. */
#include "ext/bloom/value.h"

#include "ext/bloom/chunks.h"
#include "ext/bloom/filter.h"
#include "redis/types/dump.h"
#include "redis/types/value_type.h"

#define PIECE_BYTES_MIN (64u << 10)

/* ---- dumps ---- */

static void put_unsigned(struct buf *out, uint64_t n)
{
    rdb_put_length(out, RDB_MODULE_UNSIGNED);
    rdb_put_length(out, n);
}

static void put_double(struct buf *out, double x)
{
    rdb_put_length(out, RDB_MODULE_DOUBLE);
    buf_append(out, &x, sizeof x);
}

static void put_head(struct buf *out, const struct bloom_header *h)
{
    buf_u8(out, RDB_MODULE);
    rdb_put_length(out, BLOOM_MODULE_ID);
    put_unsigned(out, h->items);
    put_unsigned(out, h->parts);
    put_unsigned(out, h->options);
    put_unsigned(out, h->expansion);
}

static void put_part_head(struct buf *out, const struct bloom_part *p)
{
    put_unsigned(out, p->capacity);
    put_double(out, p->error);
    put_unsigned(out, p->hashes);
    put_double(out, p->bits_per_item);
    put_unsigned(out, p->bits);
    put_unsigned(out, p->log2_bits);
    rdb_put_length(out, RDB_MODULE_STRING);
}

/* Appends up to `room` bytes of the part that begins at `start`, from the array's offset `at`.
 * Returns the next offset. Only a part that fits at once is compressed. */
static uint64_t put_part(struct bloom_filter *f, const struct bloom_part *p, uint64_t start,
                         uint64_t at, size_t room, struct buf *out)
{
    size_t size = u64_min(start + p->bytes - at, room);
    bool is_whole = size == p->bytes && size <= COMMAND_VALUE_MAX;
    SCOPED_BUF whole = {0};
    if (!view_allocates(f->view, size)) return at;
    if (at == start) put_part_head(out, p);
    if (at == start && !is_whole) rdb_put_length(out, p->bytes);
    bloom_read(f, at, size, is_whole ? &whole : out);
    if (is_whole && !f->view->missed) rdb_put_string(out, buf_bytes(&whole));
    view_frees(f->view, size);
    if (at + size == start + p->bytes) put_unsigned(out, p->items);
    return at + size;
}

/* A cursor is an offset in the bit array. */
static bool dump(struct view *v, const struct object *o, struct dump_part *part, size_t end,
                 struct buf *out)
{
    struct bloom_filter f;
    if (!bloom_open(v, o, &f)) return false;
    const struct bloom_header *h = bloom_header_of(&f);
    uint64_t at = part->from, start = 0;
    if (!at) put_head(out, h);
    for (uint32_t i = 0; i < h->parts && !v->missed && !part->next; start += h->part[i++].bytes) {
        if (at >= start + h->part[i].bytes) continue;
        size_t room = out->size < end ? end - out->size : 0;
        if (room || at == part->from)
            at = put_part(&f, &h->part[i], start, at, u64_max(room, PIECE_BYTES_MIN), out);
        if (at < start + h->part[i].bytes) part->next = at;
    }
    if (!part->next) rdb_put_length(out, RDB_MODULE_END);
    bloom_end(&f, BYTES(""));
    return !v->missed;
}

/* ---- commands that rebuild a filter ---- */

struct rebuilding {
    struct bloom_chunks chunks;
    struct buf *log;
    size_t bytes_max;
    uint64_t from, next;
};

static bool put_chunk(void *log, uint64_t iterator, struct bytes chunk)
{
    REDO((struct buf *)log, BLOOM_LOAD_COMMAND, REDO_NUMBER(iterator), chunk);
    return true;
}

static bool add_page(void *ctx, uint64_t at, const uint8_t page[BLOOM_PAGE])
{
    struct rebuilding *r = ctx;
    if (at > r->from && r->log->size + r->chunks.chunk.size >= r->bytes_max)
        return r->next = at, false;
    return bloom_chunks_add(&r->chunks, at, bytes_of(page, BLOOM_PAGE));
}

/* A cursor is the offset of a page. */
static uint64_t put_commands(struct view *v, const struct object *o, uint64_t from,
                             size_t bytes_max, struct buf *log)
{
    struct bloom_filter f;
    if (!bloom_open(v, o, &f)) return 0;
    struct rebuilding r = {{bloom_header_of(&f), put_chunk, log}, log, bytes_max, from};
    if (!from) (void)put_chunk(log, 1, buf_bytes(&f.header));
    bloom_each_page(&f, from, bloom_header_array_bytes(bloom_header_of(&f)), add_page, &r);
    (void)bloom_chunks_end(&r.chunks);
    bloom_end(&f, BYTES(""));
    return r.next;
}

/* ---- the row ---- */

/* Jobs, scans and feeds get a description, because a filter has no items to list. */
static void put_items(struct view *v, const struct object *o, struct value_items *to)
{
    struct bloom_filter f;
    SCOPED_BUF text = {0};
    if (!bloom_open(v, o, &f)) return;
    const struct bloom_header *h = bloom_header_of(&f);
    buf_printf(&text, "{\"items\":%llu,\"filters\":%u,\"bytes\":%llu}",
               (unsigned long long)h->items, h->parts,
               (unsigned long long)bloom_header_array_bytes(h));
    (void)value_items_put(to, buf_bytes(&text));
    bloom_end(&f, BYTES(""));
}

static const char *encoding(struct view *v, const struct object *o)
{
    (void)v, (void)o;
    return "raw";
}

static uint64_t rows_end(struct view *v, const struct object *o)
{
    struct bloom_filter f;
    if (!bloom_open(v, o, &f)) return 0;
    uint64_t end = bloom_rows_end(&f);
    bloom_end(&f, BYTES(""));
    return end;
}

static const struct value_type bloom_type = {.name = BLOOM_TYPE_NAME,
                                             .shape = VALUE_WHOLE,
                                             .record_type = RECORD_MODULE,
                                             .encoding = encoding,
                                             .dump = dump,
                                             .put_items = put_items,
                                             .entry_is_valid = bloom_row_is_valid,
                                             .bytes_are_valid = bloom_inline_is_valid,
                                             .number = OBJECT_BLOOM,
                                             .put_commands = put_commands,
                                             .rows_end = rows_end};
EXTENSION_ADD(value_types, bloom_type);
