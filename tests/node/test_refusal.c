/* The REFUSE frame. */
#include "test.h"

#include "node/wire/refusal.h"
#include "node/wire/wire.h"

static struct bytes payload_of(struct buf *frame, enum refusal_code code, const char *text)
{
    struct bytes payload;
    uint8_t type;
    buf_clear(frame);
    refusal_put(frame, code, text);
    assert_true(wire_open(buf_bytes(frame), &type, &payload));
    return payload;
}

TEST(the_code_of_a_refusal_does_not_depend_on_its_text)
{
    static const char text[] = "SPARED node 3 was replaced by 4, and was removed from the cluster";
    SCOPED_BUF frame = {0};
    for (enum refusal_code code = 0; code < REFUSAL_CODES; code++) {
        struct refusal r = refusal_get(payload_of(&frame, code, text));
        assert_int_equal(r.code, code);
        assert_string_equal(r.text, text);
    }
}

TEST(a_malformed_refusal_is_not_permanent)
{
    char long_text[1000];
    memset(long_text, 'x', sizeof long_text);
    assert_int_equal(refusal_get((struct bytes){0}).code, REFUSAL_OTHER);
    assert_int_equal(refusal_get(BYTES("text\0")).code, REFUSAL_OTHER);
    assert_int_equal(refusal_get(BYTES("REMOVED \0\xff")).code, REFUSAL_OTHER);
    struct refusal r = refusal_get(bytes_of(long_text, sizeof long_text));
    assert_int_equal(strlen(r.text), sizeof r.text - 1);
}
