/* The batches of a standby, without a standby cluster. A simulated primary fills an archive. The
 * tests apply its batches to a storage engine, and compare that with a fresh restore. */
#include "standby_fixture.h"

#include "features/backup/archive/replay_batch.h"
#include "features/backup/standby/fetch.h"
#include "redis/index/anchor_row.h"
#include "shard/effects.h"
#include "shard/entry.h"

static const struct standby_limits limits = {CLUSTER_VERSION, 16};

struct history {
    struct object_bucket *bucket;
    struct site primary;
    struct catalog *catalog;
    int64_t from_ms, to_ms;
};

/* The rows, the key counts and the state of a standby. */
struct model {
    struct engine_mem_disk *disk;
    struct engine *engine;
    struct standby_state state;
    struct image counted;
    struct standby_fetch fetch;
};

/* Reading a pending event again changes an element of the stream, but not its size. */
static void consume_feed(struct site *p)
{
    for (int i = 0; i < 100; i++) site_command(p, "INCR counter");
    site_command(p, "XGROUP CREATE __feed__:f g 0");
    cluster_run(&p->c, 300);
    site_command(p, "XREADGROUP GROUP g c STREAMS __feed__:f >");
    cluster_run(&p->c, 5);
    site_command(p, "XREADGROUP GROUP g c STREAMS __feed__:f 0");
}

/* Slow disks keep the transactions in doubt for several milliseconds. */
static void history_make(struct history *h, int rounds, size_t scripts, bool has_feed)
{
    struct site *p = &h->primary;
    site_prepare(p, h->bucket = object_bucket_new(1), NULL, 3, 3);
    site_boot(p);
    site_await_backup(p);
    if (has_feed) site_command(p, "FEED CREATE f MATCH *");
    h->from_ms = site_await_point(p);
    workload_run(p, rounds / 2, scripts);
    site_split(p);
    site_command(p, "IDEMPOTENT token INCR counter");
    workload_run(p, rounds / 2, scripts);
    AWAIT(p, group_of(site_node(p), 0)->row.slot_hi < SLOT_COUNT / 4);
    site_command(p, "SYNOD GROUP MERGE 1");
    workload_run(p, rounds / 2, scripts);
    AWAIT(p, group_of(site_node(p), 1)->row.slot_hi == SLOT_COUNT);
    workload_run(p, 2, scripts);
    if (has_feed) consume_feed(p);
    h->to_ms = site_await_point(p);
    h->catalog = site_catalog(p);
}

static void history_free(struct history *h)
{
    catalog_free(h->catalog);
    site_deinit(&h->primary);
    object_bucket_free(h->bucket);
}

static void model_open(struct model *m, struct history *h, int64_t ms)
{
    struct replay_result result;
    struct buf key = {0}, value = {0};
    *m = (struct model){.disk = engine_mem_disk_new()};
    m->engine = engine_mem_open(m->disk);
    struct replay_options options = {
        .catalog = h->catalog, .to_ms = ms, .engine = m->engine, .standby_source = "memory"};
    if (!replay_run(&options, &result)) fail_msg("%s", result.error);
    standby_row_key(&key, STANDBY_ROW_STATE);
    assert_int_equal(engine_get(m->engine, buf_bytes(&key), true, &value), ENGINE_FOUND);
    assert_true(standby_state_decode(buf_bytes(&value), &m->state));
    m->state.objid_max = result.objid_max;
    m->counted = image_of_engine(m->engine);
    buf_deinit(&key), buf_deinit(&value);
}

static void model_close(struct model *m)
{
    standby_fetch_deinit(&m->fetch);
    engine_close(m->engine);
    engine_mem_disk_free(m->disk);
}

static bool load_row(void *builder, struct bytes key, struct bytes value)
{
    return standby_builder_load(builder, key, value);
}

static struct standby_builder *model_load(const struct model *m)
{
    struct standby_builder *b = standby_builder_new(limits, &m->state);
    engine_each(m->engine, BYTES("\0\0\7T"), BYTES("\0\0\7U"), load_row, b);
    assert_true(standby_builder_load(b, (struct bytes){0}, (struct bytes){0}));
    return b;
}

/* Acts as a new applier, which has only the stored rows. */
static void model_restart(struct model *m, struct history *h, size_t batch_bytes, size_t memory)
{
    m->fetch.restarts = true;
    m->fetch.start = (struct fetch_start){
        model_load(m), site_archive(&h->primary), {m->state.point_ms, m->state.index}, batch_bytes,
        memory,        .until_ms = INT64_MAX};
}

/* Frees the effects. */
static void model_apply(struct model *m, struct standby_batch *batch)
{
    struct replay_batch *rows = replay_batch_new(m->engine);
    struct effect e;
    for (struct reader r = reader_of(buf_bytes(&batch->effects)); effects_next(&r, &e) == 1;) {
        if (e.op == EFFECT_PUT) replay_batch_put(rows, e.key, e.value);
        if (e.op == EFFECT_DEL) replay_batch_del(rows, e.key);
        if (e.op == EFFECT_TRASH) replay_batch_trash(rows, e.key);
        if (e.op == EFFECT_COUNT)
            m->counted.keys[e.db] += e.delta, m->counted.bytes[e.db] += e.bytes;
        if (e.op != EFFECT_CLEAR) continue;
        replay_batch_clear(rows, 0, SLOT_COUNT, e.dbs);
        for (int db = 0; db < KEYS_DATABASES; db++)
            if (e.dbs >> db & 1) m->counted.keys[db] = m->counted.bytes[db] = 0;
    }
    assert_int_equal(replay_batch_flush(rows), 0);
    replay_batch_free(rows);
    buf_deinit(&batch->effects);
    m->state.reserved_next = batch->reserved_next;
    if (m->state.objid_max < batch->objid_max) m->state.objid_max = batch->objid_max;
}

static void model_step(struct model *m)
{
    struct standby_fetch *f = &m->fetch;
    f->has_batch = false;
    for (int runs = 0; !f->has_batch; runs++) {
        assert_true(runs < 1000);
        standby_fetch_run(f);
        if (f->result > ARCHIVE_END) fail_msg("%s", f->error.text);
        assert_true(f->has_batch || f->result == ARCHIVE_OK);
    }
    model_apply(m, &f->batch);
    m->state.point_ms = f->position.point_ms, m->state.index = f->position.index;
}

static struct image model_expect(const struct model *m, const struct image *restored)
{
    struct image rows = image_of_engine(m->engine), counted = m->counted;
    expect_same_image(&rows, restored);
    assert_int_equal(rows.unowned_rows, restored->unowned_rows);
    counted.rows = rows.rows, counted.sum = rows.sum;
    expect_same_image(&counted, restored);
    return rows;
}

static bool fail_on_row(void *ctx, struct bytes key, struct bytes value)
{
    (void)ctx, (void)key, (void)value;
    return false;
}

/* Promotes a copy of the standby. */
static void expect_promotion(const struct model *m, const struct image *restored)
{
    struct model copy = {engine_mem_disk_copy(m->disk), .state = m->state, .counted = m->counted};
    struct standby_builder *b = model_load(m);
    struct standby_batch batch;
    copy.engine = engine_mem_open(copy.disk);
    assert_true(standby_builder_settle(b, m->state.objid_max, &batch));
    model_apply(&copy, &batch);
    struct image rows = model_expect(&copy, restored);
    assert_int_equal(rows.reserved_ids, 0);
    assert_true(rows.objid_max <= copy.state.objid_max);
    engine_each(copy.engine, BYTES("\0\0\7T"), BYTES("\0\0\7U"), fail_on_row, NULL);
    standby_builder_free(b);
    model_close(&copy);
}

/* Every millisecond with a write is a batch. Every third batch has a new applier, and every 40th a
 * new standby. */
static void expect_every_point(struct history *h)
{
    struct model m;
    struct replay_result result;
    int in_doubt = 0, with_objects = 0;
    model_open(&m, h, h->from_ms);
    for (int step = 0; m.state.point_ms < h->to_ms; step++) {
        if (step % 3 == 0) model_restart(&m, h, 1, 1u << 20);
        model_step(&m);
        int64_t ms = m.state.point_ms;
        struct image restored = image_of_restore(h->catalog, ms, &result);
        struct image rows = model_expect(&m, &restored);
        in_doubt += result.txns_committed > 0, with_objects += rows.reserved_ids > 0;
        if (rows.reserved_ids) expect_promotion(&m, &restored);
        if (!result.txns_committed || step % 3 != 2) continue;
        struct model fresh;
        model_open(&fresh, h, ms);
        (void)model_expect(&fresh, &restored);
        model_close(&m);
        m = fresh;
    }
    assert_true(in_doubt >= 20 && with_objects >= 10);
    model_close(&m);
}

TEST(every_batch_equals_a_restore_while_transactions_and_flushes_are_in_doubt, CI)
{
    struct history h;
    history_make(&h, 10, WORKLOAD_ALL, false);
    expect_every_point(&h);
    history_free(&h);
}

TEST(the_rows_of_feeds_are_left_out, CI)
{
    struct history h;
    history_make(&h, 6, WORKLOAD_PLAIN, true);
    expect_every_point(&h);
    history_free(&h);
}

/* Returns the bytes that it has downloaded. */
static uint64_t catch_up(struct history *h, size_t batch_bytes, size_t memory)
{
    struct model m;
    struct replay_result result;
    model_open(&m, h, h->from_ms);
    uint64_t before = object_bucket_stats(h->bucket).get_bytes;
    model_restart(&m, h, batch_bytes, memory);
    while (m.state.point_ms < h->to_ms) model_step(&m);
    uint64_t bytes = object_bucket_stats(h->bucket).get_bytes - before;
    struct image restored = image_of_restore(h->catalog, m.state.point_ms, &result);
    (void)model_expect(&m, &restored);
    model_close(&m);
    return bytes;
}

TEST(the_size_of_batches_and_the_memory_change_only_the_downloads, CI)
{
    struct history h;
    history_make(&h, 20, WORKLOAD_ALL, false);
    uint64_t once = catch_up(&h, 1u << 20, 1u << 30);
    assert_int_equal(catch_up(&h, 2000, 1u << 30), once);
    assert_true(catch_up(&h, 2000, 4000) > once);
    assert_true(catch_up(&h, 1u << 20, 1) > once);
    history_free(&h);
}

/* ---- single entries ---- */

/* Frees the effects. Returns the error, or "". */
static const char *add_entry(struct standby_builder *b, struct buf *effects)
{
    struct buf value = {0};
    entry_value_put_header(&value, 1, 1);
    buf_append_bytes(&value, buf_bytes(effects));
    (void)standby_builder_add(b, &(struct log_entry){1, 0, SLOT_COUNT, buf_bytes(&value)});
    buf_deinit(&value), buf_deinit(effects);
    return standby_builder_error(b);
}

static void expect_rejected(struct buf *effects, const char *text)
{
    struct standby_builder *b = standby_builder_new(limits, &(struct standby_state){0});
    struct standby_batch batch = {0};
    if (!add_entry(b, effects)[0]) assert_false(standby_builder_end(b, 1, &batch));
    assert_non_null(strstr(standby_builder_error(b), text));
    buf_deinit(&batch.effects);
    standby_builder_free(b);
}

/* A standby derives its own index rows, because their anchors depend on its groups. */
TEST(the_rows_of_indexes_are_left_out)
{
    struct standby_builder *b = standby_builder_new(limits, &(struct standby_state){0});
    struct standby_batch batch;
    struct buf effects = {0};
    SCOPED_BUF index_row = {0}, key = {0};
    struct effect e;
    uint32_t keys = 0;
    anchor_put_head(&index_row, 0, 1, ROW_FORWARD);
    keys_meta(&key, slot_of(BYTES("k")), 0, BYTES("k"));
    effects_put(&effects, buf_bytes(&index_row), BYTES("row"));
    effects_put(&effects, buf_bytes(&key), BYTES("\1\0v"));
    assert_string_equal(add_entry(b, &effects), "");
    assert_true(standby_builder_end(b, 1, &batch));
    for (struct reader r = reader_of(buf_bytes(&batch.effects)); effects_next(&r, &e) == 1;) {
        if (e.op != EFFECT_PUT) continue;
        assert_int_not_equal(e.key.data[2], KEYS_INDEX);
        keys += bytes_equal(e.key, buf_bytes(&key));
    }
    assert_int_equal(keys, 1);
    buf_deinit(&batch.effects);
    standby_builder_free(b);
}

/* Adds an entry of the group with the lower or upper half of the slots. It flushes database `db` if
 * `keys` is 0, and otherwise adds that many keys to it. */
static void add_half(struct standby_builder *b, uint16_t half, uint8_t db, int keys)
{
    SCOPED_BUF value = {0};
    uint16_t lo = half ? SLOT_COUNT / 2 : 0, hi = lo + SLOT_COUNT / 2;
    entry_value_put_header(&value, 1, 1);
    if (keys)
        effects_count_change(&value, (struct key_count){lo, db, keys});
    else
        effects_clear(&value, lo, hi, 1ull << db);
    assert_true(standby_builder_add(b, &(struct log_entry){1, lo, hi, buf_bytes(&value)}));
}

TEST(groups_may_commit_the_flushes_of_different_databases_in_different_orders)
{
    struct standby_builder *b = standby_builder_new(limits, &(struct standby_state){0});
    struct standby_batch batch;
    struct effect e;
    int64_t keys[3] = {0};
    add_half(b, 0, 1, 0);
    add_half(b, 0, 1, 1);
    add_half(b, 0, 2, 2);
    add_half(b, 1, 2, 0);
    add_half(b, 1, 2, 4);
    add_half(b, 1, 1, 8);
    add_half(b, 0, 2, 0);
    add_half(b, 1, 1, 0);
    add_half(b, 1, 1, 16);
    assert_true(standby_builder_end(b, 1, &batch));
    for (struct reader r = reader_of(buf_bytes(&batch.effects)); effects_next(&r, &e) == 1;) {
        if (e.op == EFFECT_COUNT) keys[e.db] += e.delta;
        if (e.op == EFFECT_CLEAR) keys[__builtin_ctzll(e.dbs)] = 0;
    }
    assert_int_equal(keys[1], 1 + 16);
    assert_int_equal(keys[2], 4);
    buf_deinit(&batch.effects);
    standby_builder_free(b);
}

TEST(entries_that_the_standby_cannot_apply_are_rejected_with_a_remedy)
{
    struct buf effects = {0}, key = {0}, value = {0};
    effects_clear(&effects, 0, 100, 1);
    expect_rejected(&effects, "flushed only some slots");
    buf_u8(&effects, 99);
    expect_rejected(&effects, "upgrade the standby");

    keys_meta(&key, slot_of(BYTES("k")), 16, BYTES("k"));
    effects_put(&effects, buf_bytes(&key), BYTES("\1\0v"));
    expect_rejected(&effects, "--databases 17");
    effects_put(&effects, buf_bytes(&key), BYTES("\77"));
    expect_rejected(&effects, "cannot decode");

    struct ring_row row = {RING_ROW_SETTINGS, .settings = {.epoch = 1,
                                                           .replicas = 3,
                                                           .next_group = 1,
                                                           .next_node = 2,
                                                           .cluster_version = CLUSTER_VERSION + 1}};
    keys_system(&key, BYTES("s"));
    ring_row_encode(&row, &value);
    effects_put(&effects, buf_bytes(&key), buf_bytes(&value));
    expect_rejected(&effects, "upgrade all nodes of the standby");
    buf_deinit(&key), buf_deinit(&value);
}

TEST(no_batch_ends_while_the_primary_is_a_standby_that_is_loading)
{
    struct standby_builder *b = standby_builder_new(limits, &(struct standby_state){0});
    struct standby_batch batch;
    struct buf effects = {0}, key = {0}, value = {0};
    standby_row_key(&key, STANDBY_ROW_STATE);
    for (int loading = 1; loading >= 0; loading--) {
        buf_clear(&value);
        standby_state_encode(
            &(struct standby_state){STANDBY_FOLLOWING, loading, .point_ms = 5, .fresh_ms = 5},
            &value);
        effects_put(&effects, buf_bytes(&key), buf_bytes(&value));
        assert_string_equal(add_entry(b, &effects), "");
        assert_int_equal(standby_builder_may_end(b), !loading);
    }
    assert_true(standby_builder_end(b, 9, &batch));
    assert_int_equal(batch.effects.size, 0);
    assert_int_equal(batch.fresh_ms_max, 5);
    buf_deinit(&key), buf_deinit(&value), buf_deinit(&batch.effects);
    standby_builder_free(b);
}
