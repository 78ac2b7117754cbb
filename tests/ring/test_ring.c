/* Tests that keys map to the same slots as in Redis Cluster. The expected numbers come from
 * redis-server's CLUSTER KEYSLOT. Also tests the colocation rules. */
#include "test.h"
#include "ring/ring.h"

TEST(slots_match_redis_cluster)
{
    assert_int_equal(slot_crc16(BYTES("123456789")), 0x31c3);
    assert_int_equal(slot_of(BYTES("foo")), 12182);
    assert_int_equal(slot_of(BYTES("")), 0);
    assert_int_equal(slot_of(BYTES("somekey")), 11058);
}

static uint16_t crc16_bit_by_bit(const uint8_t *data, size_t size)
{
    uint32_t crc = 0;
    for (size_t i = 0; i < size; i++) {
        crc ^= (uint32_t)data[i] << 8;
        for (int bit = 0; bit < 8; bit++) crc = (crc << 1 ^ (crc & 0x8000 ? 0x1021 : 0)) & 0xffff;
    }
    return (uint16_t)crc;
}

TEST(the_crc_matches_its_definition_for_every_byte_at_every_position)
{
    for (size_t size = 1; size <= 11; size++)
        for (size_t i = 0; i < size * 256; i++) {
            uint8_t data[12] = "hello world";
            data[i / 256] = (uint8_t)i;
            assert_int_equal(slot_crc16(bytes_of(data, size)), crc16_bit_by_bit(data, size));
        }
}

TEST(only_the_first_hash_tag_counts_and_only_if_it_is_not_empty)
{
    assert_int_equal(slot_of(BYTES("{foo}bar")), slot_of(BYTES("foo")));
    assert_int_equal(slot_of(BYTES("x{foo}{bar}")), slot_of(BYTES("foo")));
    assert_int_equal(slot_of(BYTES("foo{}{bar}")), slot_crc16(BYTES("foo{}{bar}")) % SLOT_COUNT);
    assert_int_equal(slot_of(BYTES("foo{{bar}}zap")), slot_of(BYTES("{bar")));
    assert_int_equal(slot_of(BYTES("foo{bar")), slot_crc16(BYTES("foo{bar")) % SLOT_COUNT);
}

static struct colocation rules_of(const char *edits)
{
    struct colocation rules;
    char error[200];
    if (!colocation_init(&rules, edits, error, sizeof error)) fail_msg("%s", error);
    return rules;
}

TEST(a_rule_hashes_the_longest_matching_prefix_of_a_key_without_a_hash_tag)
{
    static const char *const cases[][2] = {{"bull:mail:17", "bull:mail:"},
                                           {"bull:mail:17:lock", "bull:mail:"},
                                           {"bull:mail:", "bull:mail:"},
                                           {"bull::1", "bull::"},
                                           {"bull:mail", "bull:mail"},
                                           {"bull:", "bull:"},
                                           {"bul", "bul"},
                                           {"", ""},
                                           {"xbull:mail:1", "xbull:mail:1"},
                                           {"bull:{a}:1", "a"},
                                           {"bull:mail:{a}", "a"},
                                           {"bull:mail:{}", "bull:mail:"},
                                           {"bull:{a:b}:1", "a:b"},
                                           {"bull:{:1", "bull:{:"},
                                           {"bq:jobs:waiting", "bq:jobs:"},
                                           {"dramatiq:default.msgs", "dramatiq"},
                                           {"app:small:1", "app:"},
                                           {"app:big:7/x/y", "app:big:7/x/"},
                                           {"app:big:7/x", "app:"}};
    struct colocation rules = rules_of("app:big:*/*/,app:");
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        assert_int_equal(colocation_slot(&rules, bytes_str(cases[i][0])),
                         slot_of(bytes_str(cases[i][1])));
        assert_int_equal(colocation_slot(NULL, bytes_str(cases[i][0])),
                         slot_of(bytes_str(cases[i][0])));
    }
}

TEST(edits_add_and_remove_rules_and_give_the_same_text_in_any_order)
{
    static const char *const cases[][2] = {{NULL, COLOCATION_DEFAULT},
                                           {"z:,a:,z:", "a:," COLOCATION_DEFAULT ",z:"},
                                           {"-bull:*:,-bull:*:", "bq:*:,dramatiq"},
                                           {"a:,none", ""},
                                           {"none,b:,a:,-b:", "a:"}};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct ring_row row = {RING_ROW_COLOCATION, .colocation = rules_of(cases[i][0])}, back;
        struct buf bytes = {0};
        assert_string_equal(row.colocation.text, cases[i][1]);
        ring_row_encode(&row, &bytes);
        assert_true(ring_row_decode(buf_bytes(&bytes), &back));
        assert_memory_equal(&back.colocation, &row.colocation, sizeof row.colocation);
        buf_deinit(&bytes);
    }
}

TEST(a_bad_edit_is_explained_and_changes_nothing)
{
    char error[200], longest[COLOCATION_TEXT_BYTES + 1] = {0};
    memset(longest, 'x', COLOCATION_TEXT_BYTES);
    const char *const cases[][2] = {{"", "is empty"},
                                    {"a:,,b:", "is empty"},
                                    {"*:", "must not start"},
                                    {"--a", "must not start"},
                                    {"a:,app:*", "'app:*' must not end with *"},
                                    {"a**:", "must not contain **"},
                                    {"a{b}", "must not contain any of"},
                                    {"a:, b:", "other than spaces"},
                                    {"-bul:*:", "does not exist"},
                                    {"a,b,c,d,e,f,g,h,i,j,k,l,m,n", "'n' exceeds the limit"},
                                    {longest, "at most 255 bytes"}};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct colocation rules = rules_of(NULL);
        assert_false(colocation_edit(&rules, bytes_str(cases[i][0]), error, sizeof error));
        if (!strstr(error, cases[i][1])) fail_msg("%s", error);
        assert_string_equal(rules.text, COLOCATION_DEFAULT);
    }
    struct colocation rules;
    assert_true(colocation_decode(bytes_str(longest + 1), &rules));
    assert_false(colocation_decode(bytes_str(longest), &rules));
    assert_false(colocation_decode(BYTES("b,a"), &rules));
    assert_false(colocation_decode(BYTES("none"), &rules));
}
