/* The REFUSE frame, also between this release and 0.13. */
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

TEST(refusals_are_compatible_with_the_previous_release)
{
    static const char *const texts[REFUSAL_CODES] = {
        [REFUSAL_OTHER] = "TRYAGAIN the contacted node is not a member of a cluster yet",
        [REFUSAL_REMOVED] = "REMOVED node 3 was removed from the cluster",
        [REFUSAL_REPLACED] = "REMOVED node 3 was replaced by node 4",
        [REFUSAL_ROLLED_BACK] = "PAST node 3 has lost acknowledged writes",
        [REFUSAL_DISPENSABLE] = "SPARED node 3 has lost acknowledged writes",
        [REFUSAL_INVALID] = "ERR the cluster secrets differ",
        [REFUSAL_CLUSTER_FULL] = "FULL cannot join",
        [REFUSAL_ADDRESS_IN_USE] = "INUSE node 3 is still running",
        [REFUSAL_UNREACHED] = "UNREACHED its address does not lead to it"};
    SCOPED_BUF frame = {0};
    for (enum refusal_code code = 0; code < REFUSAL_CODES; code++) {
        struct refusal r = refusal_get(bytes_str(texts[code]));
        assert_int_equal(r.code, code);
        assert_string_equal((const char *)payload_of(&frame, code, r.text).data, texts[code]);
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
