/* The check of stored values. The simulator's backup runs show that it accepts the values that the
 * commands write. */
#include "test.h"

#include "features/backup/archive/value_check.h"
#include "redis/encoding/collection.h"
#include "shard/key_layout.h"
#include "store/engine_mem.h"

#define META_KEY BYTES("\0\5m\0\0\0\0\0\0key")
#define OBJID    7

struct rows {
    const struct bytes *run;
    uint64_t count, first_id, next;
    struct buf key;
};

static bool next_run(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct rows *r = ctx;
    if (r->next == r->count) return false;
    *value = r->run[r->next];
    counted_map_row_key(&r->key, 5, OBJID, r->first_id + r->next++);
    *key = buf_bytes(&r->key);
    *deleted = false;
    return true;
}

/* Checks a collection whose runs have the ids 1, 2, 3 and so on. */
static enum value_verdict check(uint8_t type, uint64_t count, struct bytes heads,
                                const struct bytes *runs, uint64_t run_count)
{
    struct engine_mem_disk *disk = engine_mem_disk_new();
    struct engine *e = engine_mem_open(disk);
    struct rows rows = {runs, run_count, 1};
    struct buf meta = {0};
    assert_int_equal(engine_ingest(e, &(struct engine_source){next_run, &rows}), 0);
    object_encode(&meta,
                  &(struct object){
                      .maps = true, .type = type, .expire_ms = -1, .count = count, .string = heads},
                  OBJID);
    enum value_verdict verdict = value_check(e, META_KEY, buf_bytes(&meta));
    buf_deinit(&meta), buf_deinit(&rows.key);
    engine_close(e);
    engine_mem_disk_free(disk);
    return verdict;
}

TEST(a_list_needs_every_run_with_the_right_count)
{
    struct bytes heads = BYTES("\2\1\3\10\0\2\1\2\0\2\2\1"); /* 2 entries in run 1, 1 in run 2 */
    struct bytes runs[] = {BYTES("\0\1a\0\1b"), BYTES("\0\1c")};
    assert_int_equal(check(OBJECT_LIST, 3, heads, runs, 2), VALUE_VALID);
    assert_int_equal(check(OBJECT_LIST, 4, heads, runs, 2), VALUE_MALFORMED);
    assert_int_equal(check(OBJECT_LIST, 3, heads, runs, 1), VALUE_MALFORMED);
    for (size_t size = 0; size < heads.size; size++)
        assert_int_equal(check(OBJECT_LIST, 3, bytes_of(heads.data, size), runs, 2),
                         VALUE_MALFORMED);
    while (runs[0].size--) assert_int_equal(check(OBJECT_LIST, 3, heads, runs, 2), VALUE_MALFORMED);
}

TEST(an_inner_run_may_not_have_two_parents)
{
    struct bytes runs[] = {BYTES("\0\2\3\1"), BYTES("\0\2\4\1"), BYTES("\0\1a"), BYTES("\0\1b")};
    assert_int_equal(check(OBJECT_LIST, 2, BYTES("\4\2\2\10\0\2\1\1\0\2\2\1"), runs, 4),
                     VALUE_VALID);
    assert_int_equal(check(OBJECT_LIST, 2, BYTES("\4\2\2\10\0\2\1\1\0\2\1\1"), runs, 4),
                     VALUE_MALFORMED);
}

TEST(members_need_their_prefix_and_their_order)
{
    assert_int_equal(check(OBJECT_SET, 2, BYTES("\0\0\2\24\10prefix_a\0\10prefix_b\0"), NULL, 0),
                     VALUE_VALID);
    assert_int_equal(check(OBJECT_SET, 2, BYTES("\0\0\2\24\10prefix_b\0\10prefix_a\0"), NULL, 0),
                     VALUE_MALFORMED);
    assert_int_equal(check(OBJECT_SET, 1, BYTES("\0\0\1\3\1a\0"), NULL, 0), VALUE_MALFORMED);
    assert_int_equal(check(OBJECT_ZSET, 1, BYTES("\0\0\1\3\1a\0\0\0\0"), NULL, 0), VALUE_MALFORMED);
    assert_int_equal(check(OBJECT_HASH, 1, BYTES("\0\0\1\12\10prefix_a\0\0\0\0"), NULL, 0),
                     VALUE_MALFORMED);
    assert_int_equal(check(OBJECT_STREAM, 2, BYTES("\0\0\1\3\1a\0\0\0\0\0\0\0"), NULL, 0),
                     VALUE_MALFORMED);
}

/* Checks a document of `size` bytes whose only chunk has this number and begins with `tag`. */
static enum value_verdict check_chunk(uint8_t number, uint8_t tag, uint8_t size)
{
    struct engine_mem_disk *disk = engine_mem_disk_new();
    struct engine *e = engine_mem_open(disk);
    struct bytes chunk = bytes_of((uint8_t[]){tag, 'x'}, 2);
    struct rows rows = {&chunk, 1, .first_id = number};
    struct buf meta = {0};
    assert_int_equal(engine_ingest(e, &(struct engine_source){next_run, &rows}), 0);
    object_encode(&meta, &(struct object){.type = OBJECT_JSON, .expire_ms = -1, .count = size},
                  OBJID);
    enum value_verdict verdict = value_check(e, META_KEY, buf_bytes(&meta));
    buf_deinit(&meta), buf_deinit(&rows.key);
    engine_close(e);
    engine_mem_disk_free(disk);
    return verdict;
}

TEST(a_json_document_needs_a_valid_binary_form_without_gaps)
{
    assert_int_equal(value_check(NULL, META_KEY, BYTES("\7\0\5x")), VALUE_VALID);
    assert_int_equal(value_check(NULL, META_KEY, BYTES("\7\0\6x")), VALUE_MALFORMED);
    assert_int_equal(value_check(NULL, META_KEY, BYTES("\7\0")), VALUE_MALFORMED);
    assert_int_equal(value_check(NULL, META_KEY, BYTES("\7\2\1\5x")), VALUE_MALFORMED);
    assert_int_equal(check_chunk(0, 5, 2), VALUE_VALID);
    assert_int_equal(check_chunk(0, 6, 2), VALUE_MALFORMED);
    assert_int_equal(check_chunk(0, 5, 3), VALUE_MALFORMED);
    assert_int_equal(check_chunk(1, 5, 2), VALUE_MALFORMED);
}

TEST(a_packed_hash_and_a_long_string_are_checked_without_an_engine)
{
    assert_int_equal(value_check(NULL, META_KEY, BYTES("\2\2\1\1f\1v")), VALUE_VALID);
    assert_int_equal(value_check(NULL, META_KEY, BYTES("\2\2\1\1f\2v")), VALUE_MALFORMED);
    assert_int_equal(value_check(NULL, META_KEY, BYTES("\2\2\2\1f\1v")), VALUE_MALFORMED);
    assert_int_equal(value_check(NULL, META_KEY, BYTES("\1\4\7\0\0\0\0\0\0\0\0\0\1\0\0\0\0\0")),
                     VALUE_VALID);
    assert_int_equal(value_check(NULL, META_KEY, BYTES("\1\4\7\0\0\0\0\0\0\0\0\0\0\0\0\1\0\0")),
                     VALUE_MALFORMED);
}

TEST(the_name_of_a_key_has_no_control_characters)
{
    char name[VALUE_NAME_MAX];
    assert_string_equal(value_name(BYTES("\0\5\203hash48a\n\""), name),
                        "the key \"a\\x0a\\x22\" in database 3");
}
