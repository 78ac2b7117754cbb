/* New clusters that start from the rows of an old one (node/cluster/restored.h), in the simulated
 * world. The rows are copied from the old cluster's engine instead of a backup. */
#define client node_client /* cluster.h has its own struct client */
#include "node/groups/groups.h"
#undef client

#include "cluster.h"

#include "node/cluster/file_edits.h"
#include "node/cluster/restored.h"
#include "redis/acl/users.h"
#include "redis/encoding/object.h"
#include "shard/key_layout.h"

#include <stdio.h>

#define SEEDS "10.0.0.1:17000,10.0.0.2:17000,10.0.0.3:17000"
#define KEYS  64
#define OK    "+OK\r\n"

/* ---- the old cluster ---- */

static void send_ok(struct client *k, const char *line)
{
    struct buf storage = {0};
    client_sendf(k, "%s", line);
    struct bytes reply = client_reply(k, &storage);
    if (reply.data[0] == '-') fail_msg("%s: %.*s", line, (int)reply.size, reply.data);
    buf_deinit(&storage);
}

/* Creates a hash that is large enough to have an object id. */
static void create_hash(struct client *k, const char *name, int number)
{
    char line[2200];
    snprintf(line, sizeof line, "HSET %s:%d %s %02000d", name, number, name, number);
    client_check(k, line, ":1\r\n");
}

static void fill(struct client *k)
{
    for (int i = 0; i < KEYS; i++) create_hash(k, "old", i);
    send_ok(k, "IDEMPOTENT token INCR counter");
    send_ok(k, "SET app:a:1 colocated");
    send_ok(k, "SNAPSHOT CREATE");
    send_ok(k, "CONFIG SET slowlog-max-len 77");
    send_ok(k, "SYNOD SET moves-max 123");
    send_ok(k, "SELECT 5");
    send_ok(k, "SET other database");
    send_ok(k, "ACL SETUSER own on >own");
    send_ok(k, "ACL SETUSER banned off");
    send_ok(k, "ACL DELUSER deleted");
    send_ok(k, "ACL SETUSER default resetpass >secret");
}

#define FIRST_FILE "user app on >leaked\nuser fired on >f\nuser banned on >b\nuser deleted on >d"

static const char *users_text;

static int read_users(void *, bool, struct buf *text)
{
    buf_printf(text, "%s", users_text);
    return 0;
}

static struct engine_mem_disk *old_disk(bool is_held)
{
    struct cluster c;
    cluster_prepare(&c, 1, 2, 1);
    c.member[0].config.colocate = "app:*:";
    c.member[0].config.hold_cluster_version = is_held;
    c.member[0].config.callbacks.users_file = read_users;
    users_text = FIRST_FILE;
    cluster_start(&c, 0);
    cluster_settle(&c);
    cluster_run(&c, 1000);
    fill(client_open(&c, 0));
    world_enter(c.w, 0);
    for (uint32_t g = 0; g < 2; g++) assert_true(group_flush(c.member[0].node->group[g]));
    world_leave(c.w, 0);
    cluster_run(&c, 1000);
    struct engine_mem_disk *disk = engine_mem_disk_copy(c.member[0].disk);
    cluster_deinit(&c);
    return disk;
}

static int old_cluster_setup(void **state)
{
    *state = old_disk(false);
    return 0;
}

static int old_cluster_teardown(void **state)
{
    engine_mem_disk_free(*state);
    return 0;
}

#define RESTORED_TEST(name, ...)                                                                   \
    TEST_WITH(name, old_cluster_setup, old_cluster_teardown, __VA_ARGS__)

/* ---- the new cluster ---- */

static bool no_rows(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    (void)ctx, (void)key, (void)value, (void)deleted;
    return false;
}

static void restore(struct cluster *c, uint32_t node, struct engine_mem_disk *old, int64_t time_ms)
{
    struct member *m = &c->member[node];
    struct engine_range records = {BYTES("\xff\xff"), BYTES("\xff\xff\xff")};
    struct restored_summary summary;
    char error[200];
    engine_mem_disk_free(m->disk);
    m->disk = engine_mem_disk_copy(old);
    struct engine *e = engine_mem_open(m->disk);
    assert_int_equal(
        engine_ingest(e, &(struct engine_source){no_rows, .wipe = &records, .wipe_count = 1}), 0);
    assert_true(restored_prepare(e, &(struct restored_point){.cluster = 7, .time_ms = time_ms},
                                 &summary, error, sizeof error));
    assert_int_equal(summary.keys, KEYS + 3);
    engine_close(e);
}

static void prepare(struct cluster *c, void **state, uint32_t nodes, uint32_t groups,
                    uint32_t replicas)
{
    cluster_prepare(c, nodes, groups, replicas);
    for (uint32_t i = 0; i < nodes; i++) restore(c, i, *state, 1000);
}

static void use_seeds(struct cluster *c)
{
    for (uint32_t i = 0; i < c->nodes; i++) {
        c->member[i].config.seeds.list = SEEDS;
        c->member[i].may_exit = true;
    }
}

/* Runs the first `nodes` nodes, and restarts those that exit. */
static void run(struct cluster *c, uint32_t nodes, uint64_t ms)
{
    for (uint64_t at = 0; at < ms; at += 100) {
        for (uint32_t i = 0; i < nodes; i++)
            if (!c->member[i].node) cluster_start(c, i);
        cluster_run(c, 100);
    }
}

static struct client *log_in(struct cluster *c, uint32_t node)
{
    struct client *k = client_open(c, node);
    client_check(k, "AUTH secret", OK);
    return k;
}

/* Fails if the engine has rows in slots for which the node has no replica. */
static void expect_no_stray_rows(struct member *m)
{
    struct engine_iter *it;
    struct bytes key, value;
    assert_int_equal(engine_scan_new(m->engine, NULL, BYTES("\0"), BYTES("\xff"), &it),
                     ENGINE_FOUND);
    while (engine_iter_next(m->engine, it, &key, &value) == ENGINE_FOUND) {
        assert_non_null(group_of(m->node, m->node->slot_group[be16_get(key.data)])->px);
        assert_false(m->config.witness);
    }
    engine_iter_free(m->engine, it);
}

static void expect_complete(struct cluster *c)
{
    char why[200];
    struct client *k = log_in(c, c->nodes - 1);
    client_check(k, "DBSIZE", ":66\r\n");
    client_check(k, "HSTRLEN old:63 old", ":2000\r\n");
    client_check(k, "GET app:a:1", "$9\r\ncolocated\r\n");
    client_check(k, "IDEMPOTENT token INCR counter", ":1\r\n");
    client_check(k, "SNAPSHOT LIST", "*0\r\n");
    client_check(k, "CONFIG GET slowlog-max-len", "*2\r\n$15\r\nslowlog-max-len\r\n$2\r\n77\r\n");
    client_check(k, "SELECT 5", OK);
    client_check(k, "DBSIZE", ":1\r\n");
    for (struct member *m = c->member; m < c->member + c->nodes; m++) {
        assert_int_not_equal(m->node->ring.epoch, 0);
        assert_int_equal(m->node->ring.moves_max, 123);
        for (uint32_t g = 0; g < m->node->group_count; g++) {
            if (!node_counts_match_data(m->node, g, why, sizeof why)) fail_msg("%s", why);
        }
        expect_no_stray_rows(m);
    }
}

RESTORED_TEST(any_layout_has_everything_before_and_after_a_restart)
{
    static const uint32_t layouts[][3] = {{1, 0, 0}, {3, 5, 3}, {5, 7, 3}, {4, 1, 3}};
    for (size_t i = 0; i < sizeof layouts / sizeof *layouts; i++) {
        struct cluster c;
        prepare(&c, state, layouts[i][0], layouts[i][1], layouts[i][2]);
        run(&c, c.nodes, 3000);
        expect_complete(&c);
        for (uint32_t node = 0; node < c.nodes; node++) cluster_kill(&c, node);
        run(&c, c.nodes, 3000);
        expect_complete(&c);
        cluster_deinit(&c);
    }
}

RESTORED_TEST(users_are_in_force_before_the_cluster_forms)
{
    struct cluster c;
    prepare(&c, state, 4, 1, 3);
    for (uint32_t i = 0; i < 4; i++) cluster_start(&c, i);
    while (!node_id(c.member[3].node)) assert_true(world_step(c.w));
    cluster_isolate(&c, 3, true); /* This node has no replica. */
    for (int start = 0; start < 2; start++) {
        client_check(client_open(&c, 3), "GET counter", "-NOAUTH Authentication required.\r\n");
        cluster_kill(&c, 3);
        cluster_start(&c, 3);
    }
    cluster_deinit(&c);
}

RESTORED_TEST(a_later_change_of_the_users_survives_a_restart)
{
    struct cluster c;
    prepare(&c, state, 1, 1, 1);
    run(&c, 1, 2000);
    client_check(log_in(&c, 0), "ACL SETUSER default resetpass >changed", OK);
    cluster_kill(&c, 0);
    run(&c, 1, 2000);
    client_check(client_open(&c, 0), "AUTH changed", OK);
    cluster_deinit(&c);
}

static uint64_t objid_of(struct cluster *c, const char *name, int number)
{
    struct buf key = {0}, value = {0};
    struct object o;
    char text[32];
    struct bytes user_key =
        bytes_of(text, (size_t)snprintf(text, sizeof text, "%s:%d", name, number));
    keys_meta(&key, node_slot(c->member[0].node, user_key), 0, user_key);
    assert_int_equal(engine_get(c->member[0].engine, buf_bytes(&key), true, &value), ENGINE_FOUND);
    assert_true(object_decode_value(buf_bytes(&value), &o));
    buf_deinit(&key), buf_deinit(&value);
    return o.objid;
}

RESTORED_TEST(new_object_ids_exceed_the_restored_ones)
{
    struct cluster c;
    prepare(&c, state, 1, 1, 1);
    run(&c, 1, 2000);
    create_hash(log_in(&c, 0), "new", 0);
    world_enter(c.w, 0);
    assert_true(group_flush(c.member[0].node->group[0]));
    world_leave(c.w, 0);
    cluster_run(&c, 1000);
    for (int i = 0; i < KEYS; i++)
        assert_in_range(objid_of(&c, "old", i), 1, objid_of(&c, "new", 0) - 1);
    cluster_deinit(&c);
}

RESTORED_TEST(flushdb_keeps_restored_tokens)
{
    struct cluster c;
    prepare(&c, state, 1, 16, 1);
    run(&c, 1, 2000);
    struct client *k = log_in(&c, 0);
    client_check(k, "FLUSHDB", OK);
    client_check(k, "IDEMPOTENT token INCR counter", ":1\r\n");
    client_check(k, "DBSIZE", ":0\r\n");
    cluster_deinit(&c);
}

RESTORED_TEST(nodes_with_different_rows_form_no_cluster, CI)
{
    enum { EMPTY, OTHER_TIME, OTHER_ROWS, CASES };
    for (int i = 0; i < CASES; i++) {
        struct cluster c;
        struct engine_mem_disk *other = engine_mem_disk_copy(*state);
        cluster_prepare(&c, 3, 1, 3);
        if (i == OTHER_ROWS) {
            struct engine_mem_disk *own = c.member[0].disk;
            c.member[0].disk = other;
            cluster_put_row(&c, 0, BYTES("\0\1otoken"), BYTES("reply"));
            c.member[0].disk = own;
        }
        if (i != EMPTY) restore(&c, 0, other, i == OTHER_TIME ? 1001 : 1000);
        restore(&c, 1, *state, 1000), restore(&c, 2, *state, 1000);
        for (uint32_t node = 0; node < 3; node++) c.member[node].may_exit = true;
        for (int step = 0; step < 50; step++) {
            run(&c, 3, 100);
            assert_false(c.member[0].node && node_is_active(c.member[0].node));
        }
        engine_mem_disk_free(other);
        cluster_deinit(&c);
    }
}

RESTORED_TEST(seeds_form_the_cluster_and_other_nodes_discard_their_rows)
{
    struct cluster c;
    prepare(&c, state, 5, 0, 0);
    use_seeds(&c);
    c.member[2].config.witness = true;
    restore(&c, 4, *state, 2000);
    run(&c, 5, 20000);
    expect_complete(&c);
    cluster_deinit(&c);
}

static void expect_edited_users(struct cluster *c, uint32_t node)
{
    static const char *const refused[] = {"secret", "app leaked", "fired f", "banned b",
                                          "deleted d"};
    struct client *k = client_open(c, node);
    for (size_t i = 0; i < sizeof refused / sizeof *refused; i++) {
        SCOPED_BUF storage = {};
        client_sendf(k, "AUTH %s", refused[i]);
        assert_true(bytes_starts_with(client_reply(k, &storage), "-WRONGPASS"));
    }
    client_check(k, "AUTH new\r\nAUTH app fresh\r\nAUTH own own", OK OK OK);
}

RESTORED_TEST(an_edited_acl_file_applies_to_the_restored_users_once_it_is_chosen, CI)
{
    for (int has_seeds = 0; has_seeds < 2; has_seeds++) {
        struct cluster c;
        prepare(&c, state, 3, 1, 3);
        if (has_seeds) use_seeds(&c);
        users_text = "user default on >new ~* &* +@all\nuser app on >fresh\nuser own on >own";
        for (uint32_t i = 0; i < 2; i++) {
            c.member[i].config.callbacks.users_file = read_users;
            c.member[i].config.restored_users = RESTORED_USERS_FILE;
        }
        for (int start = 0; start < 2; start++) {
            run(&c, 3, 10000);
            for (uint32_t i = 0; i < 3; i++) expect_edited_users(&c, i);
            cluster_kill(&c, 0);
        }
        cluster_deinit(&c);
    }
}

RESTORED_TEST(a_restored_node_that_loses_its_map_does_not_apply_its_acl_file_again)
{
    struct cluster c;
    prepare(&c, state, 1, 1, 1);
    c.member[0].config.callbacks.users_file = read_users;
    c.member[0].config.restored_users = RESTORED_USERS_FILE;
    users_text = "user app on >fresh";
    run(&c, 1, 5000);
    send_ok(log_in(&c, 0), "ACL SETUSER fired on >again");
    world_enter(c.w, 0);
    assert_true(group_flush(c.member[0].node->group[0]));
    world_leave(c.w, 0);
    cluster_run(&c, 1000);
    cluster_kill(&c, 0);
    assert_int_equal(io_file_remove(world_io(c.w, 0), "ring"), 0);
    run(&c, 1, 5000);
    client_check(client_open(&c, 0), "AUTH fired again", OK);
    cluster_deinit(&c);
}

/* Starts a node on the restored data, and checks that it has the users of the backup. */
static void expect_restored_users(void **disk, const char *file, enum restored_users choice,
                                  const char *reported)
{
    struct cluster c;
    prepare(&c, disk, 1, 1, 1);
    c.member[0].config.callbacks.users_file = read_users;
    c.member[0].config.restored_users = choice;
    users_text = file;
    for (int start = 0; start < 2; start++) {
        run(&c, 1, 5000);
        const struct node *n = c.member[0].node;
        client_check(log_in(&c, 0), "AUTH own own\r\nAUTH app leaked\r\nAUTH fired f", OK OK OK);
        assert_false(users_find(n->access.users, BYTES("banned"))->on);
        assert_null(users_find(n->access.users, BYTES("deleted")));
        if (!start) assert_true(bytes_equal(file_edits_outdated_users(n), bytes_str(reported)));
        cluster_kill(&c, 0);
    }
    cluster_deinit(&c);
}

RESTORED_TEST(the_restored_users_stay_if_the_acl_file_is_unchanged_or_is_not_chosen, CI)
{
    expect_restored_users(state, FIRST_FILE, RESTORED_USERS_ASK, "");
    expect_restored_users(state, "user app on >fresh", RESTORED_USERS_BACKUP,
                          "app, fired, banned, own");
}

RESTORED_TEST(a_line_that_was_removed_since_the_backup_needs_a_choice)
{
    struct cluster c;
    prepare(&c, state, 1, 1, 1);
    c.member[0].config.callbacks.users_file = read_users;
    users_text = "user app on >leaked\nuser banned off >b\nuser own on >own";
    for (int i = 0; i < 2; i++) cluster_expect_refusal(&c, 0, "differ for the users fired,");
    cluster_deinit(&c);
}

RESTORED_TEST(a_missing_acl_file_and_a_removed_password_stop_the_first_start)
{
    struct cluster c;
    prepare(&c, state, 1, 1, 1);
    struct node_config *config = &c.member[0].config;
    config->password = "secret";
    for (int i = 0; i < 2; i++) cluster_expect_refusal(&c, 0, "no longer define ACL users");
    config->callbacks.users_file = read_users;
    config->restored_users = RESTORED_USERS_FILE;
    users_text = FIRST_FILE;
    cluster_expect_refusal(&c, 0, "users deleted, and the file has passwords that a command");
    cluster_deinit(&c);
}

TEST(a_backup_without_a_history_needs_a_choice_unless_it_has_the_users_of_the_file, CI)
{
    struct cluster c;
    void *old = old_disk(true);
    prepare(&c, &old, 1, 1, 1);
    c.member[0].config.callbacks.users_file = read_users;
    users_text = "user app on >leaked";
    cluster_expect_refusal(&c, 0, "differ for the users fired, banned, own,");
    cluster_deinit(&c);
    expect_restored_users(
        &old, "user app on >leaked\nuser fired on >f\nuser banned off >b\nuser own on >own",
        RESTORED_USERS_ASK, "");
    engine_mem_disk_free(old);
}

static bool one_row(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct bytes *row = ctx;
    *key = row[0], *value = row[1], *deleted = false;
    row[0].size = 0;
    return key->size > 0;
}

RESTORED_TEST(a_backup_of_an_unsupported_cluster_version_is_refused)
{
    for (uint8_t version = 21; version <= 22; version++) {
        struct engine_mem_disk *disk = engine_mem_disk_copy(*state);
        struct engine *e = engine_mem_open(disk);
        struct ring_row settings = {RING_ROW_SETTINGS,
                                    .settings = {.epoch = 9, .cluster_version = version}};
        struct buf key = {0}, value = {0};
        char error[300] = "";
        keys_kind(&key, 0, KEYS_SYSTEM), buf_u8(&key, RING_ROW_SETTINGS);
        ring_row_encode(&settings, &value);
        struct bytes row[] = {buf_bytes(&key), buf_bytes(&value)};
        assert_int_equal(engine_ingest(e, &(struct engine_source){one_row, .ctx = row}), 0);
        bool prepared = restored_prepare(e, &(struct restored_point){.cluster = 7},
                                         &(struct restored_summary){0}, error, sizeof error);
        assert_int_equal(prepared, version == 22);
        assert_true(prepared ||
                    strstr(error, "`synod export` there, and load the dump with `synod import`"));
        buf_deinit(&key), buf_deinit(&value);
        engine_close(e);
        engine_mem_disk_free(disk);
    }
}

RESTORED_TEST(options_that_contradict_the_backup_are_refused)
{
    static const char *const messages[] = {"--colocate", "--hold-cluster-version",
                                           "--databases 6 or more"};
    for (int i = 0; i < 3; i++) {
        struct cluster c;
        char error[400] = "";
        prepare(&c, state, 1, 0, 0);
        struct node_config config = c.member[0].config;
        config.colocate = i == 0 ? "more:*:" : NULL;
        config.hold_cluster_version = i == 1;
        config.databases = i == 2 ? 5 : 6;
        config.engine = engine_mem_open(c.member[0].disk);
        world_boot(c.w, 0), world_enter(c.w, 0);
        assert_null(node_new(world_io(c.w, 0), &config, error, sizeof error));
        world_leave(c.w, 0), world_die(c.w, 0);
        engine_close(config.engine);
        world_reap(c.w, 0, WORLD_EXIT);
        assert_non_null(strstr(error, messages[i]));
        run(&c, 1, 2000);
        expect_complete(&c);
        cluster_deinit(&c);
    }
}
