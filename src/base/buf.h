/* A growable byte buffer, and a reader that decodes its contents. Fixed-size integers are
 * little-endian; varints are LEB128.
 *
 * A struct buf owns its memory, and {0} is a valid empty buffer. Pointers into a buffer are valid
 * until the next append.
 *
 * A struct reader never reads past the end of its input. The first short read sets `bad`, and every
 * later read returns 0 or empty bytes, so a decoder needs to check `bad` only once, at the end.
 *
 * Threading: not thread-safe. */
#ifndef SYNOD_BASE_BUF_H
#define SYNOD_BASE_BUF_H

#include "base/bytes.h"

struct buf {
    uint8_t *data;
    size_t size;
    size_t capacity;
};

void buf_deinit(struct buf *b);
/* Declares local buffers that are freed when their block ends, as in `SCOPED_BUF key = {0};`. Do
 * not copy such a struct to pass its memory on; use buf_move. A longjmp out of the block leaks it.
 */
#define SCOPED_BUF __attribute__((cleanup(buf_end_scope))) struct buf
/* Inline, so that a return before the buffer's first use costs nothing. */
static inline void buf_end_scope(struct buf *b)
{
    if (b->data) buf_deinit(b);
}
void buf_clear(struct buf *b); /* Empties the buffer but keeps its memory. */
/* Returns a new buffer that holds a copy of `s` and has no spare capacity. The caller owns it. */
struct buf buf_copy(struct bytes s);
/* Enlarges the buffer so that `size` more bytes fit, and returns the address at which to write
 * them. The caller adds the number of bytes written to b->size. Normally called through
 * buf_reserve. */
uint8_t *buf_grow(struct buf *b, size_t size);
static inline uint8_t *buf_reserve(struct buf *b, size_t size)
{
    if (__builtin_expect(b->capacity - b->size < size, 0)) return buf_grow(b, size);
    return b->data + b->size;
}
static inline void buf_append(struct buf *b, const void *data, size_t size)
{
    if (size == 0) return;
    memcpy(buf_reserve(b, size), data, size);
    b->size += size;
}
/* Removes the first `size` bytes and moves the remaining bytes to the front. */
void buf_drop_front(struct buf *b, size_t size);
void buf_printf(struct buf *b, const char *format, ...) __attribute__((format(printf, 2, 3)));

static inline struct bytes buf_bytes(const struct buf *b)
{
    return (struct bytes){b->data, b->size};
}
static inline void buf_append_bytes(struct buf *b, struct bytes s)
{
    buf_append(b, s.data, s.size);
}
static inline void buf_u8(struct buf *b, uint8_t v)
{
    *buf_reserve(b, 1) = v;
    b->size += 1;
}
void buf_u16(struct buf *b, uint16_t v);
void buf_u32(struct buf *b, uint32_t v);
void buf_u64(struct buf *b, uint64_t v);
void buf_varint(struct buf *b, uint64_t v);
static inline uint32_t varint_size(uint64_t v)
{
    uint32_t size = 1;
    while (v >>= 7) size++;
    return size;
}
/* Writes `v` as a varint at `at`, which must have space for varint_size(v) bytes. Returns the
 * address after the last byte written. */
static inline uint8_t *varint_write(uint8_t *at, uint64_t v)
{
    for (; v >= 0x80; v >>= 7) *at++ = (uint8_t)(v | 0x80);
    *at++ = (uint8_t)v;
    return at;
}
/* Appends the length of `s` as a varint, followed by its bytes. reader_blob decodes this. */
void buf_blob(struct buf *b, struct bytes s);

struct reader {
    const uint8_t *at;
    const uint8_t *end;
    bool bad;
};

static inline struct reader reader_of(struct bytes s)
{
    return (struct reader){s.data, s.data + s.size, false};
}
static inline size_t reader_remaining(const struct reader *r)
{
    return (size_t)(r->end - r->at);
}
uint8_t reader_u8(struct reader *r);
uint16_t reader_u16(struct reader *r);
uint32_t reader_u32(struct reader *r);
uint64_t reader_u64(struct reader *r);
uint64_t reader_long_varint(struct reader *r);
static inline uint64_t reader_varint(struct reader *r)
{
    if (!r->bad && r->at < r->end && *r->at < 0x80) return *r->at++; /* fast path: one byte */
    return reader_long_varint(r);
}
/* Decodes a variable-length integer from the reader. If the value exceeds `max`, marks the input as
 * malformed (r->bad) and returns 0. */
uint64_t reader_bounded(struct reader *r, uint64_t max);
/* Consumes `size` bytes of the reader's input and returns them without copying. If fewer remain,
 * marks the input as malformed (r->bad) and returns empty bytes. */
struct bytes reader_take(struct reader *r, size_t size);
static inline struct bytes reader_blob(struct reader *r)
{
    uint64_t size = reader_varint(r);
    struct bytes s = {r->at, (size_t)size};
    if (r->bad || size > reader_remaining(r)) {
        r->bad = true;
        return (struct bytes){0};
    }
    r->at += size;
    return s;
}

/* Appends the contents of `from` to `to` and empties `from`. If `to` is empty and `from` is large,
 * transfers the memory instead of copying it. */
void buf_move(struct buf *to, struct buf *from);
/* Truncates the buffer to its first `size` bytes. Also frees the spare memory if the buffer is
 * large and now mostly unused. */
void buf_truncate(struct buf *b, size_t size);

/* For a buffer used as a queue whose first *at bytes have been consumed. Discards those bytes and
 * resets *at to 0 if the queue is empty, or if they exceed both 256 KiB and half of the queue. */
static inline void buf_drop_consumed(struct buf *queue, size_t *at)
{
    if (*at == queue->size) {
        *at = queue->size = 0;
        if (queue->capacity > 64 * 1024) buf_deinit(queue);
    } else if (*at > 256 * 1024 && *at > queue->size / 2) {
        buf_drop_front(queue, *at);
        *at = 0;
    }
}

#endif
