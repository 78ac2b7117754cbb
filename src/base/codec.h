/* Describes a record once, for both writing and reading it:
 *
 *     static void task_codec(struct codec *c, struct task *t)
 *     {
 *         codec_u64(c, &t->id);
 *         codec_varint(c, &t->holder_count, HOLDERS_MAX);
 *         for (int i = 0; i < t->holder_count; i++) codec_varint(c, &t->holder[i], NODE_ID_MAX);
 *     }
 *
 *     CODEC_WRITE(task_codec, &task, &out);
 *     bool is_valid = CODEC_DECODE(task_codec, &task, bytes);
 *
 * The encodings are those of base/buf.h. Every field has a bound, which for an integer of fixed
 * size is that size.
 *
 * Reading starts from a zeroed record. A short input or a broken bound marks the input as bad. That
 * field and all later ones are then 0 or empty, so a count is safe to use without a check.
 *
 * Writing asserts the bounds, because nobody could read the record. Check a client's values before
 * they enter a record. Use codec_time and codec_gauge for clocks and measurements, which nothing
 * bounds. The record may be constant, so a description assigns to it only `if (c->in)`.
 *
 * Threading: not thread-safe. */
#ifndef SYNOD_BASE_CODEC_H
#define SYNOD_BASE_CODEC_H

#include "base/assert.h"
#include "base/buf.h"

struct codec { /* exactly one member is set */
    struct buf *out;
    struct reader *in;
};

/* These run the description `codec` on `*record`, and pass further arguments on. CODEC_WRITE
 * appends to a buffer, and CODEC_READ advances a reader. CODEC_DECODE returns true if the bytes
 * start with a valid record. Blobs in a decoded record point into the input. */
#define CODEC_WRITE(codec_of, record, buffer, ...)                                                 \
    codec_of(&(struct codec){.out = (buffer)},                                                     \
             (typeof_unqual(*(record)) *)(record)__VA_OPT__(, ) __VA_ARGS__)
#define CODEC_READ(codec_of, record, reader, ...)                                                  \
    codec_of(&(struct codec){.in = (reader)},                                                      \
             (typeof(record))memset(record, 0, sizeof *(record)) __VA_OPT__(, ) __VA_ARGS__)
#define CODEC_DECODE(codec_of, record, input, ...)                                                 \
    ({                                                                                             \
        struct reader codec_input = reader_of(input);                                              \
        CODEC_READ(codec_of, record, &codec_input, __VA_ARGS__);                                   \
        !codec_input.bad;                                                                          \
    })

/* States a rule that valid records follow. A macro, so that a failed assertion names the rule. */
#define codec_require(c, rule) ((c)->in ? (void)((c)->in->bad |= !(rule)) : ASSERT(rule))

/* Rejects input that continues. */
static inline void codec_end(struct codec *c)
{
    if (c->in) c->in->bad |= reader_remaining(c->in) > 0;
}

/* Returns true if optional fields follow at the end of a record: for the writer if `is_needed`, and
 * for the reader if input remains. */
[[nodiscard]] static inline bool codec_more(struct codec *c, bool is_needed)
{
    return c->in ? !c->in->bad && reader_remaining(c->in) : is_needed;
}

/* ---- integers ---- */

enum codec_format : uint8_t { CODEC_VARINT, CODEC_U8, CODEC_U16, CODEC_U32 = 4, CODEC_U64 = 8 };

/* Writes `value` or reads another one, and returns it. The other functions build on this one, which
 * also serves for a number that is not a field of the record. */
static inline uint64_t codec_value(struct codec *c, enum codec_format format, uint64_t value,
                                   uint64_t max)
{
    static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__);
    if (c->in) {
        value = format == CODEC_VARINT ? reader_varint(c->in) : 0;
        struct bytes fixed = reader_take(c->in, format);
        if (fixed.size) memcpy(&value, fixed.data, format);
        c->in->bad |= value > max;
        return c->in->bad ? 0 : value;
    }
    ASSERT(value <= max);
    if (format == CODEC_VARINT) buf_varint(c->out, value);
    buf_append(c->out, &value, format);
    return value;
}

/* `field` points to an integer of any type, and is evaluated twice. */
#define CODEC_FIELD(c, format, field, value, max)                                                  \
    ((c)->in ? (void)(*(field) = (typeof(*(field)))codec_value(c, format, 0, max))                 \
             : (void)codec_value(c, format, value, max))

/* A negative number counts as a large one, so it needs the bound UINT64_MAX. */
#define codec_varint(c, field, max) CODEC_FIELD(c, CODEC_VARINT, field, *(field), max)
#define codec_u8(c, field, max)     CODEC_FIELD(c, CODEC_U8, field, *(field), max)
#define codec_u16(c, field, max)    CODEC_FIELD(c, CODEC_U16, field, *(field), max)
#define codec_u32(c, field)         CODEC_FIELD(c, CODEC_U32, field, *(field), UINT32_MAX)
#define codec_u64(c, field)         CODEC_FIELD(c, CODEC_U64, field, *(field), UINT64_MAX)

/* Varints for which the writer stores the nearest value from 0 to `max`. */
#define codec_gauge(c, field, max) CODEC_FIELD(c, CODEC_VARINT, field, u64_min(*(field), max), max)
static inline void codec_time(struct codec *c, int64_t *ms, uint64_t max)
{
    CODEC_FIELD(c, CODEC_VARINT, ms, *ms < 0 ? 0 : u64_min(*ms, max), max);
}

/* One byte that must have this value. */
static inline void codec_version(struct codec *c, uint8_t version)
{
    uint64_t found = codec_value(c, CODEC_U8, version, UINT8_MAX);
    codec_require(c, found == version);
}

/* Packs the bools at the given addresses into one integer, the first into its lowest bit. nullptr
 * skips a bit. The reader ignores the bits without an address, unless they exceed `max`. */
#define codec_flags(c, format, max, ...)                                                           \
    codec_flag_array(c, format, max, (bool *[]){__VA_ARGS__},                                      \
                     sizeof((bool *[]){__VA_ARGS__}) / sizeof(bool *))
static inline void codec_flag_array(struct codec *c, enum codec_format format, uint64_t max,
                                    bool *const flag[], size_t count)
{
    uint64_t bits = 0;
    for (size_t i = 0; !c->in && i < count; i++) bits |= (uint64_t)(flag[i] && *flag[i]) << i;
    bits = codec_value(c, format, bits, max);
    for (size_t i = 0; c->in && i < count; i++)
        if (flag[i]) *flag[i] = bits >> i & 1;
}

/* ---- bytes ---- */

/* Exactly `size` bytes, without a length. */
static inline void codec_bytes(struct codec *c, struct bytes *field, size_t size)
{
    if (c->in) return (void)(*field = reader_take(c->in, size));
    ASSERT(field->size == size);
    buf_append_bytes(c->out, *field);
}

/* The same for an array, into which the reader copies. */
static inline void codec_array(struct codec *c, void *array, size_t size)
{
    struct bytes field = bytes_of(array, size);
    codec_bytes(c, &field, size);
    if (c->in && field.size) memcpy(array, field.data, field.size);
}

static inline void codec_blob(struct codec *c, struct bytes *field, size_t size_max)
{
    codec_bytes(c, field, codec_value(c, CODEC_VARINT, field->size, size_max));
}

/* All bytes up to the end of the input. */
static inline void codec_rest(struct codec *c, struct bytes *field, size_t size_max)
{
    size_t size = c->in ? reader_remaining(c->in) : field->size;
    codec_require(c, size <= size_max);
    codec_bytes(c, field, size);
}

/* A string in an array of `capacity` bytes, as a blob without the terminator. Returns the size of
 * the blob. Unlike codec_text, it accepts a blob that contains a NUL. */
static inline size_t codec_chars(struct codec *c, char *text, size_t capacity)
{
    size_t size = codec_value(c, CODEC_VARINT, c->in ? 0 : strlen(text), capacity - 1);
    codec_array(c, text, size);
    return size;
}

static inline void codec_text(struct codec *c, char *text, size_t capacity)
{
    size_t size = codec_chars(c, text, capacity);
    codec_require(c, strlen(text) == size);
}

#endif
