/* Gives each session of the fuzzer of commands an index to search. */
#include "ext/search/anchor.h"
#include "ext/search/catalog_access.h"
#include "redis/session.h"
#include "redis/world.h"

/* Only a node can create and maintain an index, so this one has keys that no request names. */
static void add_index(struct world *w)
{
    static const char *const words[] = {
        "m0", "PREFIX", "1",    "d", "SCHEMA", "m0",      "TEXT", "m1", "TAG",
        "v",  "VECTOR", "FLAT", "6", "TYPE",   "FLOAT32", "DIM",  "1",  "DISTANCE_METRIC",
        "L2"};
    struct buf definition = {0}, key = {0}, row = {0};
    struct record_parts parts = {0};
    struct index_rows rows;
    struct object o;
    EXPECT_RUN(w, "hset d0 m0 'm0 m1' m1 m1 v aaac", "3");
    EXPECT_RUN(w, "hset d1 m0 m1 m2 7", "2");
    for (size_t i = 0; i < sizeof words / sizeof *words; i++)
        buf_blob(&definition, bytes_str(words[i]));
    struct schema *schema = schema_parse(buf_bytes(&definition), &row);
    struct view *v = world_begin(w);
    catalog_put_head(&row, 2);
    catalog_put_entry(&row, &(struct catalog_entry){1, 0, schema->name, schema->definition});
    keys_kind(&key, 0, KEYS_INDEX_CATALOG);
    view_put(v, buf_bytes(&key), buf_bytes(&row));
    assert_true(rows_open(&rows, v, schema, 1) && anchors_mark_ready(&rows));
    for (int i = 0; i < 2; i++)
        assert_true(object_get_stored(v, 0, i ? BYTES("d1") : BYTES("d0"), &o) == OBJECT_OK &&
                    rows_refresh(&rows, &o, &parts) == ROWS_REFRESHED);
    world_commit(w);
    rows_close(&rows), record_parts_deinit(&parts), schema_free(schema);
    buf_deinit(&definition), buf_deinit(&key), buf_deinit(&row);
}

static const struct session_setup index_setup = {add_index};
EXTENSION_ADD(session_setups, index_setup);
