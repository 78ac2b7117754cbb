/* Search indexes in restored clusters and standbys, on simulated clusters with one bucket. */
#include "features/backup/tests/standby_fixture.h"

#include "node/internal_requests.h"
#include "node/cluster/restored.h"
#include "features/backup/standby/applier.h"
#include "redis/command/follow.h"
#include "redis/index/catalog_row.h"
#include "shard/effects.h"

#include <inttypes.h>

#define DOCUMENTS 12
#define CREATE    "FT.CREATE i ON JSON PREFIX 1 d SCHEMA $.t AS t TAG"

struct pair {
    struct object_bucket *bucket;
    struct site a, b;
};

static void write_documents(struct site *s, const char *tag)
{
    char line[80];
    for (int i = 0; i < DOCUMENTS; i++) {
        snprintf(line, sizeof line, "JSON.SET d%d $ '{\"t\":\"%s\"}'", i, tag);
        site_command(s, line);
    }
}

static bool replies(struct site *s, const char *line, const char *text)
{
    struct buf storage = {0};
    client_sendf(s->client, "%s", line);
    struct bytes reply = client_reply(s->client, &storage);
    bool found = memmem(reply.data, reply.size, text, strlen(text));
    buf_deinit(&storage);
    return found;
}

/* Every split writes a few rows of state, even on a standby (ext/search/rows.h). */
struct row_counts {
    size_t of_documents, of_state;
};

static bool count_index_row(void *ctx, struct bytes key, struct bytes value)
{
    struct row_counts *count = ctx;
    (void)value;
    if (key.data[2] == KEYS_INDEX) ++*(key.data[7] ? &count->of_documents : &count->of_state);
    return true;
}

static struct row_counts index_rows(struct site *s)
{
    struct row_counts count = {0};
    struct node *n = site_node(s);
    struct buf lo = {0}, hi = {0};
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct shard *shard = n->group[i] ? n->group[i]->shard : NULL;
        if (!shard) continue;
        keys_slot(&lo, shard->slot_lo), keys_slot(&hi, shard->slot_hi);
        (void)layers_range_applied(shard->layers, buf_bytes(&lo), buf_bytes(&hi), true,
                                   count_index_row, &count);
    }
    buf_deinit(&lo), buf_deinit(&hi);
    return count;
}

/* Expects that all documents have the tag `present`, and none has `absent`. A group without the
 * catalog would also find them, by a scan, so each must have its record and its posting. */
static void expect_tags(struct site *s, const char *present, const char *absent)
{
    char line[80];
    snprintf(line, sizeof line, "FT.SEARCH i @t:{%s} LIMIT 0 0", present);
    assert_true(replies(s, line, "*1\r\n:12\r\n"));
    snprintf(line, sizeof line, "FT.SEARCH i @t:{%s} LIMIT 0 0", absent);
    assert_true(replies(s, line, "*1\r\n:0\r\n"));
    AWAIT(s, index_rows(s).of_documents >= 2 * DOCUMENTS);
}

static void start_primary(struct pair *t)
{
    site_prepare(&t->a, t->bucket = object_bucket_new(1), NULL, 3, 3);
    site_boot(&t->a);
    site_await_backup(&t->a);
    write_documents(&t->a, "old");
}

/* `source` is NULL for an ordinary restore. */
static void start_copy(struct pair *t, const char *source)
{
    (void)site_await_point(&t->a);
    struct archive archive = site_archive(&t->a);
    site_prepare(&t->b, t->bucket, &t->a, 1, 2);
    t->b.c.standby_source = source;
    (void)cluster_restore(&t->b.c, &archive, (struct restored_point){0});
    site_boot(&t->b);
}

static void stop(struct pair *t)
{
    site_deinit(&t->b), site_deinit(&t->a);
    object_bucket_free(t->bucket);
}

static const struct standby_state *state(struct site *s)
{
    static const struct standby_state none = {.phase = UINT8_MAX};
    uint32_t leader = cluster_leader(&s->c, 0);
    const struct applier_status *found =
        leader == UINT32_MAX ? NULL : applier_status(s->c.member[leader].node);
    return found ? &found->state : &none;
}

static void catch_up(struct site *standby, struct site *primary)
{
    int64_t ms = site_await_point(primary);
    AWAIT(standby, state(standby)->point_ms >= ms);
}

static void on_reply(void *done, struct parsed_reply reply)
{
    assert_int_equal(reply.failure, FAILURE_NONE);
    *(bool *)done = true;
}

/* Sends SYNOD STANDBY-REQUEST with a verb and two numbers, and waits for the phase. */
static void change_role(struct site *s, const char *verb, uint64_t first, uint64_t second,
                        enum standby_phase phase)
{
    char a[24], b[24];
    bool done = false;
    snprintf(a, sizeof a, "%" PRId64, (int64_t)first);
    snprintf(b, sizeof b, "%" PRId64, (int64_t)second);
    struct bytes word[] = {follow_lock(0), bytes_str(verb), bytes_str(a),
                           bytes_str(b),   BYTES("memory"), BYTES("")};
    uint32_t count = phase == STANDBY_PAUSED ? 2 : phase == STANDBY_NONE ? 4 : 6;
    uint32_t leader = cluster_leader(&s->c, 0);
    world_enter(s->c.w, leader);
    internal_send(s->c.member[leader].node, "synod|standby-request",
                  &(struct cmd_args){word, count}, on_reply, &done);
    world_leave(s->c.w, leader);
    AWAIT(s, done && state(s)->phase == phase);
}

static void switch_over(struct site *to, struct site *old)
{
    change_role(old, "PAUSE", 0, 0, STANDBY_PAUSED);
    change_role(to, "END", (uint64_t)state(old)->own_ms, state(old)->objid_max, STANDBY_NONE);
    change_role(old, "FOLLOW", site_node(to)->ring.backup_id, (uint64_t)state(to)->own_ms,
                STANDBY_FOLLOWING);
}

static uint32_t next_index_id(struct site *s)
{
    struct bytes row;
    assert_int_equal(
        layers_get(site_node(s)->group[0]->shard->layers, CATALOG_FIRST_KEY, true, &row),
        ENGINE_FOUND);
    struct reader r = reader_of(row);
    return reader_u32(&r);
}

/* Restores a point, and returns its number of keys. Sets *has_index. */
static int64_t restore(const struct catalog *catalog, int64_t ms, bool *has_index)
{
    struct engine_mem_disk *disk = engine_mem_disk_new();
    struct engine *e = engine_mem_open(disk);
    struct replay_result result;
    struct buf row = {0}, definitions = {0};
    size_t rows = 0;
    struct replay_options options = {catalog, ms, .engine = e, .checks_values = true,
                                     .checks_versions = true};
    if (!replay_run(&options, &result)) fail_msg("%s", result.error);
    (void)engine_get(e, CATALOG_FIRST_KEY, true, &row);
    catalog_list_definitions(buf_bytes(&row), &definitions);
    *has_index = definitions.size;
    engine_each(e, BYTES("\0\0"), BYTES("\xff"), count_index_row, &rows);
    assert_int_equal(rows, 0);
    int64_t keys = image_of_engine(e).keys[0];
    buf_deinit(&row), buf_deinit(&definitions);
    engine_close(e), engine_mem_disk_free(disk);
    return keys;
}

TEST(a_cluster_that_is_restored_into_another_layout_builds_its_indexes)
{
    struct pair t;
    start_primary(&t);
    site_command(&t.a, CREATE);
    site_split(&t.a);
    write_documents(&t.a, "new");
    start_copy(&t, NULL);
    expect_tags(&t.b, "new", "old");
    write_documents(&t.b, "newer");
    expect_tags(&t.b, "newer", "new");
    stop(&t);
}

/* At some of the points, the flush is only prepared. */
TEST(every_restore_point_has_a_flush_with_the_drop_of_its_indexes_or_neither)
{
    struct pair t;
    bool has_index;
    start_primary(&t);
    site_command(&t.a, CREATE);
    expect_tags(&t.a, "old", "new");
    cluster_run(&t.a.c, 5);
    int64_t from_ms = site_now_ms(&t.a);
    site_command(&t.a, "FLUSHALL");
    int64_t to_ms = site_await_point(&t.a);
    struct catalog *catalog = site_catalog(&t.a);
    for (int64_t ms = from_ms - 1; ms <= to_ms; ms++) {
        int64_t keys = restore(catalog, ms, &has_index);
        assert_int_equal(keys, has_index ? DOCUMENTS : 0);
        assert_true(ms >= from_ms || has_index);
    }
    assert_false(has_index);
    catalog_free(catalog);
    site_deinit(&t.a);
    object_bucket_free(t.bucket);
}

TEST(a_standby_follows_the_definitions_and_keeps_its_indexes_current)
{
    struct pair t;
    start_primary(&t);
    site_command(&t.a, "FT.CREATE flushed SCHEMA t TAG");
    start_copy(&t, "memory");
    assert_true(replies(&t.b, "FT._LIST", "flushed"));
    site_command(&t.a, "FLUSHALL");
    site_command(&t.a, "FT.CREATE dropped SCHEMA t TAG");
    site_command(&t.a, CREATE);
    site_split(&t.b);
    write_documents(&t.a, "new");
    site_command(&t.a, "FT.DROPINDEX dropped");
    catch_up(&t.b, &t.a);
    assert_true(replies(&t.b, "FT._LIST", "*1\r\n$1\r\ni\r\n"));
    expect_tags(&t.b, "new", "old");
    change_role(&t.b, "END", 0, 0, STANDBY_NONE);
    expect_tags(&t.b, "new", "old");
    stop(&t);
}

/* Such a step ends at a point where the primary has prepared the flush, but not yet committed it.
 */
TEST(a_step_that_ends_with_a_flush_drops_the_indexes_that_it_has_created)
{
    struct pair t;
    struct buf effects = {0}, row = {0}, next = {0}, stamp = {0};
    bool done = false;
    start_primary(&t);
    site_command(&t.a, CREATE);
    start_copy(&t, "memory");
    object_memory_set_faults(t.b.source, (struct object_faults){.unreachable = true});
    cluster_run(&t.b.c, 200);
    assert_int_equal(engine_get(site_node(&t.b)->config.engine, CATALOG_FIRST_KEY, true, &row),
                     ENGINE_FOUND);
    effects_put(&effects, CATALOG_FIRST_KEY, buf_bytes(&row));
    effects_clear(&effects, 0, SLOT_COUNT, 1);
    struct standby_state s = *state(&t.b);
    buf_printf(&stamp, "%" PRIu64, s.stamp++);
    standby_state_encode(&s, &next);
    struct bytes arg[] = {follow_lock(0), buf_bytes(&stamp), buf_bytes(&next), buf_bytes(&effects),
                          BYTES("0")};
    world_enter(t.b.c.w, 0);
    internal_run_standby_step(site_node(&t.b), &(struct cmd_args){arg, 5}, on_reply, &done);
    world_leave(t.b.c.w, 0);
    AWAIT(&t.b, done);
    assert_true(replies(&t.b, "FT._LIST", "*0\r\n"));
    buf_deinit(&effects), buf_deinit(&row), buf_deinit(&next), buf_deinit(&stamp);
    stop(&t);
}

TEST(both_clusters_keep_their_indexes_through_promotions)
{
    struct pair t;
    start_primary(&t);
    site_command(&t.a, CREATE);
    start_copy(&t, "memory");
    site_await_backup(&t.b);
    uint32_t next_id = next_index_id(&t.a);
    change_role(&t.a, "PAUSE", 0, 0, STANDBY_PAUSED);
    change_role(&t.a, "END", 0, 0, STANDBY_NONE);
    expect_tags(&t.a, "old", "new");
    assert_int_equal(next_index_id(&t.a), next_id);
    switch_over(&t.b, &t.a);
    write_documents(&t.b, "new");
    catch_up(&t.a, &t.b);
    expect_tags(&t.a, "new", "old");
    switch_over(&t.a, &t.b);
    expect_tags(&t.a, "new", "old");
    assert_int_equal(next_index_id(&t.a), next_id);
    stop(&t);
}

/* Such a change leaves the hash's size and the root of its tree alone. */
TEST(a_standby_indexes_a_changed_field_of_a_large_hash_also_after_an_oversized_millisecond)
{
    for (size_t step_bytes = 0; step_bytes <= 512; step_bytes += 512) {
        struct pair t;
        start_primary(&t);
        site_command(&t.a, "FT.CREATE h PREFIX 1 h SCHEMA f7 TAG");
        start_copy(&t, "memory");
        site_node(&t.b)->config.standby.step_bytes = step_bytes;
        site_command(&t.a, "EVAL \"for i=1,500 do redis.call('HSET','h','f'..i,'old') end\" 0");
        catch_up(&t.b, &t.a);
        AWAIT(&t.b, replies(&t.b, "FT.SEARCH h @f7:{old} LIMIT 0 0", ":1\r\n"));
        site_command(&t.a, "HSET h f7 new");
        catch_up(&t.b, &t.a);
        AWAIT(&t.b, replies(&t.b, "FT.SEARCH h @f7:{new} LIMIT 0 0", ":1\r\n"));
        stop(&t);
    }
}
