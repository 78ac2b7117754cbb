/* The interface between a leader and its features (replica/leader_hooks.h, replica/background.h).
 * The tests add a small index as a second user beside change feeds. All times are simulated. With
 * GROUPS groups, the keys {a} and {b} are in different groups. */
#include "cluster.h"
#include "node/core/feature.h"
#include "node/groups/groups.h"
#include "node/loop.h"
#include "node/replica/background.h"
#include "node/replica/leader_hooks.h"
#include "redis/encoding/change.h"
#include "redis/protocol/reply_parse.h"
#include "shard/effects.h"

#define OK         "+OK\r\n"
#define GROUPS     4
#define INDEX_ID   ((uint32_t)EXTENSION_COUNT(features))
#define INDEX_KIND 'i'

struct fixture {
    struct cluster c;
    struct client *k;
    struct node *n;
    struct buf reply;

    size_t row_bytes;    /* input: the size of each index row */
    bool delays;         /* input */
    uint32_t rows;       /* index rows that have joined a batch */
    uint32_t misses;     /* in `derive` */
    uint32_t derived[3]; /* index rows by enum derive_mode, including discarded ones */
    uint32_t reads[3];   /* by enum read_result */
    bool read_fails;     /* input */
};

/* ---- the index: one row for each changed key ---- */

static struct fixture *fixture_of(const struct group *g)
{
    return g->node->feature[INDEX_ID];
}

static void index_key(struct buf *out, uint16_t slot, struct bytes key)
{
    keys_kind(out, slot, INDEX_KIND);
    buf_append_bytes(out, key);
}

static bool index_begin(struct group *g)
{
    leader_hooks_select(g, INDEX_ID, LEADER_DERIVE);
    return true;
}

static void index_derive(struct group *g, struct view *v, enum derive_mode mode, size_t room_bytes)
{
    struct fixture *f = fixture_of(g);
    struct buf row = {0}, value = {0};
    struct changes list = changes_of(buf_bytes(&v->effects));
    struct key_change c;
    struct bytes old;
    if (!changes_next(&list, &c) || c.db == KEYS_HIDDEN_DB) return;
    index_key(&row, be16_get(c.row.data), c.key);
    while (value.size < f->row_bytes) buf_u8(&value, 'x');
    if (view_get(v, buf_bytes(&row), &old) == VIEW_MISS) {
        f->misses++;
    } else if (value.size <= room_bytes) {
        view_put(v, buf_bytes(&row), buf_bytes(&value));
        f->derived[mode]++;
    } else {
        assert_int_not_equal(mode, DERIVE_MUST_SUCCEED);
        view_refuse(v, VIEW_EFFECTS_TOO_LARGE);
    }
    buf_deinit(&row), buf_deinit(&value);
}

static void index_written(struct group *g, struct bytes effects)
{
    struct effect e;
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;)
        fixture_of(g)->rows += e.op == EFFECT_PUT && e.key.data[2] == INDEX_KIND;
}

static bool index_delays(struct group *g, const struct command *cmd, bool holds_locks)
{
    (void)holds_locks;
    return fixture_of(g)->delays && !cmd;
}

static const struct feature index_feature = {
    .leader = &(const struct leader_hooks){.term_begin = index_begin,
                                           .delays = index_delays,
                                           .written = index_written,
                                           .derive = index_derive}};

/* ---- helpers ---- */

/* Starts node 0, and adds the index to its features. */
static void start(struct fixture *f)
{
    cluster_start(&f->c, 0);
    cluster_form(&f->c);
    f->n = f->c.member[0].node;
    assert_null(f->n->hooks.features[INDEX_ID]);
    f->n->hooks.features[INDEX_ID] = &index_feature;
    f->n->feature[INDEX_ID] = f;
    for (uint32_t i = 0; i < f->n->group_count; i++)
        if (f->n->group[i]->leading) (void)index_begin(f->n->group[i]);
    cluster_settle(&f->c);
    f->k = client_open(&f->c, 0);
}

static void set_up(struct fixture *f, uint32_t nodes)
{
    *f = (struct fixture){.row_bytes = 1};
    cluster_prepare(&f->c, nodes, GROUPS, nodes);
    for (uint32_t i = 1; i < nodes; i++) cluster_start(&f->c, i);
    start(f);
}

static void tear_down(struct fixture *f)
{
    cluster_deinit(&f->c);
    buf_deinit(&f->reply);
}

static struct parsed_reply call(struct fixture *f, const char *line)
{
    client_sendf(f->k, "%s", line);
    return reply_parse(client_reply(f->k, &f->reply));
}

static void expect_reply(struct fixture *f, const char *line, const char *part)
{
    client_sendf(f->k, "%s", line);
    struct bytes got = client_reply(f->k, &f->reply);
    if (!memmem(got.data, got.size, part, strlen(part)))
        fail_msg("%s: %.*s", line, (int)got.size, (const char *)got.data);
}

static struct group *group_of_key(struct fixture *f, const char *key)
{
    return group_of(f->n, f->n->slot_group[node_slot(f->n, bytes_str(key))]);
}

static bool is_indexed(struct fixture *f, const char *key)
{
    struct buf row = {0};
    struct bytes value;
    index_key(&row, node_slot(f->n, bytes_str(key)), bytes_str(key));
    bool found = layers_get(group_of_key(f, key)->shard->layers, buf_bytes(&row), true, &value) ==
                 ENGINE_FOUND;
    buf_deinit(&row);
    return found;
}

/* ---- derived rows ---- */

TEST(two_features_derive_rows_from_one_write)
{
    struct fixture f;
    set_up(&f, 1);
    client_check(f.k, "FEED CREATE f MATCH *", OK);
    client_check(f.k, "SET {a} 1", OK);
    assert_int_equal(f.rows, 1);
    expect_reply(&f, "INFO feeds", "feed_events_recorded:1\r");
    cluster_kill(&f.c, 0);
    start(&f);
    assert_true(is_indexed(&f, "{a}"));
    tear_down(&f);
}

TEST(a_write_that_a_later_feature_refuses_leaves_no_event)
{
    struct fixture f;
    set_up(&f, 1);
    client_check(f.k, "FEED CREATE f MATCH *", OK);
    f.row_bytes = f.n->replicas.effects_max;
    expect_reply(&f, "SET {a} 1", "the command would write more");
    client_check(f.k, "EXISTS {a}", ":0\r\n");
    expect_reply(&f, "INFO feeds", "feed_events_recorded:0\r");
    expect_reply(&f, "INFO feeds", "feed_backlog_events:0\r");
    tear_down(&f);
}

static void expire_across_groups(struct fixture *f, const char *reply)
{
    client_check(f->k, "MULTI", OK);
    client_check(f->k, "EXPIRE {a} 1000", QUEUED);
    client_check(f->k, "SET {b} 1", QUEUED);
    expect_reply(f, "EXEC", reply);
    cluster_run(&f->c, 100);
}

/* The event and the index row of {a} each take half of the limit. */
TEST(prepare_refuses_a_transaction_whose_rows_fit_only_for_each_feature_alone)
{
    struct fixture f;
    char line[64];
    set_up(&f, 1);
    snprintf(line, sizeof line, "SETRANGE {a} %zu x", f.n->replicas.effects_max / 2);
    assert_int_equal(call(&f, line).failure, FAILURE_NONE);
    f.row_bytes = f.n->replicas.effects_max / 2;
    expire_across_groups(&f, "*2\r\n:1");
    assert_int_equal(f.derived[DERIVE_PREVIEW], 2);
    assert_int_equal(f.derived[DERIVE_MUST_SUCCEED], 2);
    assert_int_equal(f.rows, 3);

    client_check(f.k, "PERSIST {a}", ":1\r\n");
    client_check(f.k, "FEED CREATE f MATCH * MAXVALUE 1048576", OK);
    expire_across_groups(&f, "the command would write more");
    client_check(f.k, "TTL {a}", ":-1\r\n");
    tear_down(&f);
}

TEST(a_cache_miss_while_deriving_repeats_the_command)
{
    struct fixture f;
    set_up(&f, 1);
    engine_mem_set_miss(f.c.member[0].engine, 1000000, 1);
    client_check(f.k, "INCR {a}", ":1\r\n");
    assert_int_equal(f.misses, 1);
    assert_int_equal(f.rows, 1);

    client_check(f.k, "MSET {a}x 1 {b}x 1", OK);
    cluster_run(&f.c, 100);
    assert_int_equal(f.misses, 3);
    assert_int_equal(f.rows, 3);
    tear_down(&f);
}

/* ---- a leader's own writes ---- */

static void delete_a(void *ctx, struct view *v)
{
    struct object o;
    (void)ctx;
    if (object_get(v, BYTES("{a}"), &o) != OBJECT_MISSED && o.type != OBJECT_NONE)
        object_delete(v, &o);
}

static enum shard_result own_delete(struct fixture *f)
{
    struct leader_write w = {delete_a, .op = "pruned", .block = true};
    return replica_write(group_of_key(f, "{a}"), &w, NULL);
}

TEST(a_leaders_own_write_reaches_the_observers_of_its_key)
{
    struct fixture f;
    set_up(&f, 1);
    client_check(f.k, "SET {a} 1", OK);
    client_check(f.k, "FEED CREATE f MATCH *", OK);
    client_check(f.k, "WATCH {a}", OK);
    assert_int_equal(own_delete(&f), SHARD_DONE);
    assert_int_equal(f.derived[DERIVE_MUST_SUCCEED], 1);
    assert_int_equal(f.rows, 2);
    client_check(f.k, "MULTI", OK);
    client_check(f.k, "EXEC", "*-1\r\n");
    cluster_run(&f.c, 300);
    expect_reply(&f, "XRANGE __feed__:f - +", "pruned");
    tear_down(&f);
}

TEST(a_leaders_own_change_of_keys_waits_for_features_and_for_follow_mode)
{
    struct fixture f;
    set_up(&f, 1);
    client_check(f.k, "SET {a} 1", OK);
    f.delays = true;
    assert_int_equal(own_delete(&f), SHARD_REFUSED);
    assert_int_equal(f.n->view.refused, VIEW_RETRY_LATER);
    assert_true(replica_may_write(group_of_key(&f, "{a}"), false));
    f.delays = false;
    assert_int_equal(call(&f, "SYNOD FOLLOW START").failure, FAILURE_NONE);
    assert_int_equal(own_delete(&f), SHARD_REFUSED);
    client_check(f.k, "EXISTS {a}", ":1\r\n");
    tear_down(&f);
}

/* ---- background reads ---- */

static bool slow_read(void *ctx, const struct layers_pin *pin)
{
    struct fixture *f = ctx;
    (void)pin;
    world_delay_work(f->c.w, 0, 5000 * MS);
    return !f->read_fails;
}

static void count_read(void *ctx, enum read_result result)
{
    ((struct fixture *)ctx)->reads[result]++;
}

static void expect_reads(const struct fixture *f, uint32_t done, uint32_t failed, uint32_t stale)
{
    assert_int_equal(f->reads[READ_DONE], done);
    assert_int_equal(f->reads[READ_FAILED], failed);
    assert_int_equal(f->reads[READ_STALE], stale);
}

TEST(a_split_makes_only_the_reads_of_its_group_stale)
{
    struct fixture f;
    char line[64];
    set_up(&f, 1);
    replica_read(group_of_key(&f, "{a}"), slow_read, count_read, &f);
    replica_read(group_of_key(&f, "{b}"), slow_read, count_read, &f);
    snprintf(line, sizeof line, "SYNOD GROUP SPLIT %u", group_of_key(&f, "{a}")->id);
    assert_int_equal(call(&f, line).failure, FAILURE_NONE);
    cluster_run(&f.c, 11000);
    expect_reads(&f, 1, 0, 1);
    tear_down(&f);
}

TEST(a_read_is_stale_after_its_term_and_does_not_start_a_rebuild)
{
    struct fixture f;
    set_up(&f, 3);
    struct group *g = f.n->group[0];
    for (uint32_t i = 1; !g->leading; i++) g = f.n->group[i];
    f.read_fails = true;
    replica_read(g, slow_read, count_read, &f);
    cluster_resign(&f.c, 0);
    cluster_run(&f.c, 6000);
    expect_reads(&f, 0, 0, 1);
    assert_int_equal(g->rebuild.suspect, REPLICA_HEALTHY);
    tear_down(&f);
}

TEST(a_failed_read_marks_the_replica_as_damaged)
{
    struct fixture f;
    set_up(&f, 1);
    f.read_fails = true;
    replica_read(group_of_key(&f, "{a}"), slow_read, count_read, &f);
    cluster_run(&f.c, 6000);
    expect_reads(&f, 0, 1, 0);
    assert_int_equal(group_of_key(&f, "{a}")->rebuild.suspect, REPLICA_DAMAGED);
    tear_down(&f);
}

TEST(a_read_ends_when_its_node_is_freed)
{
    struct fixture f;
    set_up(&f, 1);
    replica_read(group_of_key(&f, "{a}"), slow_read, count_read, &f);
    cluster_kill(&f.c, 0);
    expect_reads(&f, 0, 0, 1);
    tear_down(&f);
}
