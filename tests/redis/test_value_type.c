/* Tests that every data type has a complete row, and that the row describes real values. */
#include "redis/world.h"
#include "redis/types/dump.h"
#include "redis/types/value_type.h"
#include "features/jobs/records.h"

/* A command that creates the key "k", and the items of its value, each preceded by its length. */
static const struct {
    const char *command;
    uint64_t count;
    const char items[16];
    size_t size;
} examples[OBJECT_TYPES] = {
    [OBJECT_STRING] = {"set k xyz", 1, "\3xyz", 4},
    [OBJECT_HASH] = {"hset k f v", 2, "\1f\1v", 4},
    [OBJECT_LIST] = {"rpush k y x", 2, "\1y\1x", 4},
    [OBJECT_SET] = {"sadd k m", 1, "\1m", 2},
    [OBJECT_ZSET] = {"zadd k 2 m", 2, "\1m\10\0\0\0\0\0\0\0\100", 11},
    [OBJECT_STREAM] = {"xadd k 5-6 f v", 2, "\0035-6\4\1f\1v", 9},
    [OBJECT_JSON] = {"json.set k $ [1,2e0]", 1, "\7[1,2.0]", 8},
};

static struct view *create_example(struct world *w, uint8_t type, struct object *o)
{
    assert_non_null(examples[type].command);
    (void)world_run(w, examples[type].command);
    struct view *v = world_begin(w);
    assert_int_equal(object_get(v, BYTES("k"), o), OBJECT_OK);
    assert_int_equal(o->type, type);
    return v;
}

TEST(every_type_has_a_complete_row)
{
    for (uint8_t type = OBJECT_STRING; !object_type_is_extension(type); type++) {
        const struct value_type *row = value_type_of(type);
        assert_true(row && row->name && row->shape);
        assert_true(row->encoding && row->dump && row->put_items);
        assert_int_equal(row->entry_is_valid != NULL, row->maps > 0);
        assert_in_range(row->maps, type >= OBJECT_LIST && !object_type_is_bytes(type),
                        COLLECTION_MAPS);
        assert_int_equal(value_type_named(bytes_str(row->name)), type);
    }
    assert_int_equal(value_type_named(BYTES("none")), OBJECT_NONE);
}

/* A row that omits its record type would otherwise pass its values to jobs as strings. */
TEST(jobs_know_a_type_by_its_own_name)
{
    for (uint8_t type = OBJECT_STRING; !object_type_is_extension(type); type++) {
        const struct value_type *row = value_type_of(type);
        assert_int_equal(record_type_named(bytes_str(row->name)), row->record_type);
    }
}

TEST(every_type_lists_its_items_unless_they_are_too_large)
{
    for (uint8_t type = OBJECT_STRING; !object_type_is_extension(type); type++) {
        WORLD(w);
        struct object o;
        struct buf out = {0};
        struct view *v = create_example(&w, type, &o);
        struct value_items all = {&out, examples[type].size}, few = {&out, 1};
        value_type_of(type)->put_items(v, &o, &all);
        assert_false(all.too_large);
        assert_int_equal(all.count, examples[type].count);
        assert_true(bytes_equal(buf_bytes(&out), bytes_of(examples[type].items, all.end)));
        buf_clear(&out);
        value_type_of(type)->put_items(v, &o, &few);
        assert_true(few.too_large);
        buf_deinit(&out);
        world_deinit(&w);
    }
}

TEST(every_type_is_restored_from_its_dump_as_the_same_type)
{
    for (uint8_t type = OBJECT_STRING; !object_type_is_extension(type); type++) {
        WORLD(w);
        struct object o;
        struct buf dump = {0}, decoded = {0};
        struct dump_part all = {.target = RDB_FOR_REDIS, .bytes_max = SIZE_MAX};
        struct view *v = create_example(&w, type, &o);
        assert_true(dump_put(v, &o, &all, &dump));
        world_commit(&w);
        dump_put_footer(&dump);
        struct bytes args[] = {BYTES("restore"), BYTES("copy"), BYTES("0"),
                               world_restore_payload(&w, buf_bytes(&dump), &decoded)};
        assert_string_equal(world_run_args(&w, args, 4), "OK");
        EXPECT_RUN(&w, "type copy", value_type_of(type)->name);
        buf_deinit(&dump), buf_deinit(&decoded);
        world_deinit(&w);
    }
}
