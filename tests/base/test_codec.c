/* Tests base/codec.h against a record that is encoded by hand. */
#include "test.h"
#include "base/assert_scope.h"
#include "base/codec.h"
#include "base/prng.h"

struct sample {
    int64_t signed_id, at_ms;
    uint16_t count, item[3];
    uint8_t percent;
    bool first, third;
    char name[8];
    struct bytes note;
};

static void sample_codec(struct codec *c, struct sample *s)
{
    codec_version(c, 7);
    codec_u64(c, &s->signed_id);
    codec_time(c, &s->at_ms, 1000);
    codec_gauge(c, &s->percent, 100);
    codec_flags(c, CODEC_U8, 0b111, &s->first, nullptr, &s->third);
    codec_u16(c, &s->count, 3);
    for (int i = 0; i < s->count; i++) codec_varint(c, &s->item[i], 300);
    codec_text(c, s->name, sizeof s->name);
    if (codec_more(c, s->note.size)) codec_blob(c, &s->note, 4);
    codec_end(c);
}

static void encode_by_hand(const struct sample *s, struct buf *out)
{
    buf_u8(out, 7);
    buf_u64(out, s->signed_id);
    buf_varint(out, s->at_ms);
    buf_varint(out, s->percent);
    buf_u8(out, (uint8_t)(s->first | s->third << 2));
    buf_u16(out, s->count);
    for (int i = 0; i < s->count && i < 3; i++) buf_varint(out, s->item[i]);
    buf_blob(out, bytes_str(s->name));
    if (s->note.size) buf_blob(out, s->note);
}

TEST(a_random_record_is_read_and_written_only_within_its_bounds)
{
    struct prng r;
    prng_init(&r, 1);
    for (int round = 0; round < 2000; round++) {
        struct sample s = {(int64_t)prng_u64(&r)}, read;
        s.at_ms = (int64_t)prng_below(&r, 1100);
        s.percent = (uint8_t)prng_below(&r, 110);
        s.first = prng_below(&r, 2), s.third = prng_below(&r, 2);
        s.count = (uint16_t)prng_below(&r, 5);
        s.note = bytes_of("notes", prng_below(&r, 6));
        memset(s.name, 'n', prng_below(&r, sizeof s.name));
        bool is_valid = s.at_ms <= 1000 && s.percent <= 100 && s.count <= 3 && s.note.size <= 4;
        for (int i = 0; i < s.count && i < 3; i++)
            is_valid &= (s.item[i] = (uint16_t)prng_below(&r, 310)) <= 300;
        SCOPED_BUF expected = {0}, written = {0};
        encode_by_hand(&s, &expected);
        assert_int_equal(CODEC_DECODE(sample_codec, &read, buf_bytes(&expected)), is_valid);
        assert_true(read.count <= 3);
        if (!is_valid) continue;
        CODEC_WRITE(sample_codec, &read, &written);
        assert_true(bytes_equal(buf_bytes(&written), buf_bytes(&expected)));
        for (size_t size = 0; size < written.size; size++)
            assert_int_equal(CODEC_DECODE(sample_codec, &read, bytes_of(written.data, size)),
                             s.note.size && size == written.size - s.note.size - 1);
        buf_u8(&written, 1);
        assert_false(CODEC_DECODE(sample_codec, &read, buf_bytes(&written)));
    }
}

TEST(the_writer_limits_times_and_gauges_without_changing_the_record)
{
    static const struct sample early = {.at_ms = -5, .percent = 200}, late = {.at_ms = INT64_MAX};
    struct sample read;
    SCOPED_BUF a = {0}, b = {0};
    CODEC_WRITE(sample_codec, &early, &a);
    CODEC_WRITE(sample_codec, &late, &b);
    assert_true(CODEC_DECODE(sample_codec, &read, buf_bytes(&a)) && !read.at_ms);
    assert_int_equal(read.percent, 100);
    assert_true(CODEC_DECODE(sample_codec, &read, buf_bytes(&b)) && read.at_ms == 1000);
}

static void write_too_many(void *out)
{
    struct sample s = {.count = 4};
    CODEC_WRITE(sample_codec, &s, out);
}

TEST(the_writer_stops_at_a_value_that_the_reader_would_reject)
{
    SCOPED_BUF out = {0};
    struct assert_failure failure;
    assert_false(assert_try(write_too_many, &out, &failure));
}
