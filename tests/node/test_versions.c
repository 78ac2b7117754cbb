/* The cluster version, and compatibility with the frames of the oldest supported version, which
 * tests/real/upgrade.py recorded. */
#include "cluster.h"
#include "internal_requests.h"
#include "node/wire/wire.h"
#include "paxos/msg.h"
#include "ring/ring.h"
#include "base/array.h"

static uint8_t cluster_version_at(struct cluster *c, uint32_t node)
{
    struct ring_row row;
    assert_true(node_ring_row(c->member[node].node, RING_ROW_SETTINGS, 0, &row));
    return row.settings.cluster_version;
}

enum { OLD = CLUSTER_VERSION_MIN - 1, NEXT = CLUSTER_VERSION + 1, UNREADABLE = 21 };

/* Restarts the node with the next release. */
static void restart(struct cluster *c, uint32_t node, bool held)
{
    if (c->member[node].node) cluster_kill(c, node);
    c->member[node].config.release_version = NEXT;
    c->member[node].config.hold_cluster_version = held;
    cluster_start(c, node);
    cluster_run(c, 3000);
}

static bool finish_upgrade(struct cluster *c)
{
    SCOPED_BUF reply = {0};
    struct client *k = client_open(c, 0);
    client_sendf(k, "CONFIG SET cluster-version %d", NEXT);
    return bytes_starts_with(client_reply(k, &reply), "+OK");
}

TEST(the_version_rises_only_on_request_and_when_every_node_supports_it)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    cluster_run(&c, 2000);
    cluster_kill(&c, 2); /* the version with which it will restart is unknown */
    restart(&c, 0, false), restart(&c, 1, false);
    assert_false(finish_upgrade(&c));
    restart(&c, 2, true);
    assert_false(finish_upgrade(&c));
    restart(&c, 2, false);
    assert_int_equal(cluster_version_at(&c, 0), CLUSTER_VERSION);
    assert_true(finish_upgrade(&c));
    assert_int_equal(cluster_version_at(&c, 2), NEXT);
    cluster_deinit(&c);
}

static void expect_start(struct client *k, const char *line, const char *start)
{
    struct buf reply = {0};
    client_sendf(k, "%s", line);
    assert_true(bytes_starts_with(client_reply(k, &reply), start));
    buf_deinit(&reply);
}

static void init_old(struct cluster *c, uint32_t nodes, uint32_t groups)
{
    cluster_prepare(c, nodes, groups, 3);
    for (uint32_t i = 0; i < nodes; i++)
        c->member[i].config.release_version = OLD, cluster_start(c, i);
    cluster_settle(c);
    cluster_run(c, 2000);
}

static void restart_as(struct cluster *c, uint32_t node, uint8_t version, bool held)
{
    if (c->member[node].node) cluster_kill(c, node);
    c->member[node].config.release_version = version;
    c->member[node].config.hold_cluster_version = held;
    cluster_start(c, node);
}

TEST(a_command_and_acl_rules_that_name_it_wait_for_its_cluster_version)
{
    static const char rule[] = "ACL SETUSER u +synod|version-gate";
    struct cluster c;
    init_old(&c, 3, 1);
    struct client *k = client_open(&c, 0);
    expect_start(k, "SYNOD VERSION-GATE", "-ERR 'version-gate' is available once all nodes");
    expect_start(k, rule, "-ERR a rule, or a command that it names, needs cluster version");
    client_check(k, "ACL SETUSER u +synod|status", "+OK\r\n");
    for (uint32_t i = 0; i < 3; i++) restart_as(&c, i, CLUSTER_VERSION, false);
    cluster_run(&c, 3000);
    k = client_open(&c, 0);
    client_sendf(k, "CONFIG SET cluster-version %d", CLUSTER_VERSION);
    client_expect(k, "+OK\r\n");
    cluster_run(&c, 1000);
    client_check(k, "SYNOD VERSION-GATE", "+OK\r\n");
    client_check(k, rule, "+OK\r\n");
    cluster_deinit(&c);
}

TEST(holding_the_cluster_version_does_not_lower_a_version_already_reached)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    cluster_run(&c, 2000);
    for (uint32_t i = 0; i < 3; i++) restart(&c, i, true);
    client_check(client_open(&c, 2), "SET k v", "+OK\r\n");
    assert_int_equal(cluster_version_at(&c, 2), CLUSTER_VERSION);
    cluster_deinit(&c);
}

TEST(a_new_cluster_has_the_newest_version_from_the_start)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    struct client *k = client_open(&c, 2);
    struct buf reply = {0};
    char line[32];
    int size = snprintf(line, sizeof line, "\ncluster_version:%d\r", CLUSTER_VERSION);
    for (int i = 0; i < 200; i++, cluster_run(&c, 5)) {
        client_sendf(k, "INFO server");
        struct bytes info = client_reply(k, &reply);
        assert_non_null(memmem(info.data, info.size, line, (size_t)size));
    }
    buf_deinit(&reply);
    assert_int_equal(cluster_version_at(&c, 2), CLUSTER_VERSION);
    cluster_deinit(&c);
}

/* ---- the identity of a cluster ---- */

static bool reply_has(struct client *k, const char *line, const char *text)
{
    SCOPED_BUF storage = {0};
    client_sendf(k, "%s", line);
    struct bytes reply = client_reply(k, &storage);
    return memmem(reply.data, reply.size, text, strlen(text));
}

static void expect_identity(struct client *k, bool is_cluster, bool has_topology)
{
    const char *const probes[] = {"CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER NODES",
                                  "CLUSTER INFO", "CLUSTER LINKS"};
    assert_true(reply_has(k, "HELLO", is_cluster ? "\ncluster\r" : "\nstandalone\r"));
    assert_true(reply_has(k, "INFO", is_cluster ? "redis_mode:cluster" : "redis_mode:standalone"));
    assert_true(reply_has(k, "INFO", is_cluster ? "cluster_enabled:1" : "cluster_enabled:0"));
    for (size_t i = 0; i < COUNT_OF(probes); i++)
        assert_int_equal(reply_has(k, probes[i], "CONFIG SET cluster-clients"), !has_topology);
}

TEST(each_connection_sees_either_a_single_server_or_a_cluster)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 3000);
    struct client *plain = client_open(&c, 0), *sharded = client_open(&c, 0);
    client_check(plain, "ACL SETUSER shop on nopass +@all", "+OK\r\n");
    client_check(sharded, "AUTH shop x", "+OK\r\n");
    expect_identity(sharded, false, false);
    assert_true(reply_has(plain, "CONFIG SET cluster-clients \"shop shpo\"", "no user 'shpo'"));
    assert_true(reply_has(plain, "CONFIG SET cluster-clients \"yes shop\"", "no user 'yes'"));
    expect_identity(sharded, false, false);
    client_check(plain, "ACL SETUSER defaults", "+OK\r\n");
    client_check(plain, "CONFIG SET cluster-clients \"defaults shop\"", "+OK\r\n");
    expect_identity(sharded, true, true);
    expect_identity(plain, false, false);
    client_check(plain, "CLIENT CAPA cluster", "+OK\r\n");
    expect_identity(plain, true, true);
    client_check(plain, "RESET", "+RESET\r\n");
    expect_identity(plain, false, false);
    client_check(plain, "CONFIG SET cluster-clients yes", "+OK\r\n");
    expect_identity(plain, true, true);
    cluster_deinit(&c);
}

/* ---- versions below CLUSTER_VERSION_MIN ---- */

#define REMEDY "`synod export` with the release that wrote it"

TEST(an_old_cluster_serves_once_a_majority_runs_this_release)
{
    struct cluster c;
    init_old(&c, 3, 4);
    client_check(client_open(&c, 0), "MSET a 1 b 2 c 3", "+OK\r\n");
    restart_as(&c, 0, CLUSTER_VERSION, false);
    cluster_run(&c, 5000);
    struct client *k = client_open(&c, 0);
    expect_start(k, "GET a", "-LOADING the cluster's data is being upgraded");
    expect_start(k, "SYNOD GROUP SPLIT 1", "-LOADING");
    assert_true(reply_has(k, "INFO", "cluster_health:failing"));
    assert_true(reply_has(k, "SYNOD STATUS FINDINGS", "until a majority of the nodes runs this"));
    client_check(client_open(&c, 1), "INCR a", ":2\r\n");
    assert_int_equal(cluster_version_at(&c, 1), OLD);

    cluster_kill(&c, 2);
    restart_as(&c, 1, CLUSTER_VERSION, true);
    cluster_run(&c, 3000);
    client_check(k, "INCR a", ":3\r\n");
    assert_int_equal(cluster_version_at(&c, 1), CLUSTER_VERSION_MIN);
    restart_as(&c, 2, CLUSTER_VERSION, false);
    cluster_run(&c, 3000);
    client_check(client_open(&c, 2), "MGET a c", "*2\r\n$1\r\n3\r\n$1\r\n3\r\n");
    cluster_deinit(&c);
}

TEST(a_leader_does_no_background_work_before_the_version_has_risen)
{
    struct cluster c;
    struct ring_row meta, row;
    struct node_group_view before, after;
    init_old(&c, 5, 5);
    assert_true(node_ring_row(c.member[0].node, RING_ROW_GROUP, 0, &meta));
    bool stays_down[5] = {0};
    uint32_t group = 0;
    for (int down = 0; down < 2; down++) stays_down[meta.group.config.member[down].node - 1] = true;
    for (int up = 0; up < 2;) {
        assert_true(node_ring_row(c.member[0].node, RING_ROW_GROUP, ++group, &row));
        for (int i = up = 0; i < 3; i++) up += !stays_down[row.group.config.member[i].node - 1];
    }
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 50; i++)
        client_sendf(k, "SET k%d v PX 6000", i), client_expect(k, "+OK\r\n");
    for (uint32_t i = 0; i < 5; i++) cluster_kill(&c, i);
    cluster_run(&c, 100);
    for (uint32_t i = 0; i < 5; i++)
        if (!stays_down[i]) restart_as(&c, i, CLUSTER_VERSION, false);
    cluster_run(&c, 4000);
    uint32_t leader = cluster_leader(&c, group);
    assert_true(node_group(c.member[leader].node, group, &before));
    cluster_run(&c, 10000);
    assert_true(node_group(c.member[leader].node, group, &after));
    assert_int_equal(after.applied, before.applied);
    for (uint32_t i = 0; i < 5; i++)
        if (stays_down[i]) restart_as(&c, i, CLUSTER_VERSION, false);
    cluster_run(&c, 5000);
    assert_true(node_group(c.member[leader].node, group, &after));
    assert_true(after.applied > before.applied);
    cluster_deinit(&c);
}

TEST(a_node_does_not_start_on_data_of_an_unsupported_version)
{
    struct cluster c;
    cluster_init(&c, 1, 2, 1);
    cluster_run(&c, 2000);
    world_enter(c.w, 0);
    assert_int_equal(internal_save_map_as(c.member[0].node, UNREADABLE), 0);
    world_leave(c.w, 0);
    cluster_kill(&c, 0);
    cluster_expect_refusal(&c, 0, REMEDY);
    cluster_deinit(&c);
}

/* A node gets such a map if it joins an old cluster, or has lost its copy of the map. */
TEST(a_node_stops_when_it_receives_a_map_of_an_unsupported_version)
{
    struct cluster c;
    cluster_init(&c, 1, 2, 1);
    cluster_run(&c, 2000);
    struct ring_row row;
    assert_true(node_ring_row(c.member[0].node, RING_ROW_SETTINGS, 0, &row));
    row.settings.epoch++;
    row.settings.cluster_version = UNREADABLE;
    c.member[0].may_exit = true;
    world_enter(c.w, 0);
    internal_apply_row(c.member[0].node, &row);
    world_leave(c.w, 0);
    assert_non_null(strstr(c.member[0].fatal_message, REMEDY));
    cluster_deinit(&c);
}

TEST(a_peer_of_an_unsupported_version_is_rejected_before_there_is_a_map)
{
    struct cluster c;
    cluster_prepare(&c, 2, 1, 2);
    c.member[1].config.release_version = OLD;
    for (uint32_t i = 0; i < 2; i++) c.member[i].may_exit = true, cluster_start(&c, i);
    cluster_run(&c, 2000);
    assert_true(node_is_active(c.member[0].node));
    assert_int_equal(cluster_leader(&c, 0), UINT32_MAX);
    cluster_deinit(&c);
}

/* ---- frames of the previous release ---- */

/* Decodes one row of a multi-row frame, and encodes it again. */
static void rewrite_row(uint8_t type, struct reader *r, struct buf *out)
{
    struct buf storage = {0};
    struct wire_state state;
    struct wire_command command;
    struct wire_reply reply;
    struct ring_row row;
    if (type == WIRE_STATE) {
        assert_true(wire_get_state(r, &state));
        wire_put_state(out, &state);
    } else if (type == WIRE_COMMAND) {
        assert_true(wire_get_command(r, &command, &storage));
        assert_true(!command.args.count || command_find(&command.args, NULL));
        wire_put_command(out, &command);
    } else if (type == WIRE_REPLY) {
        assert_true(wire_get_reply(r, &reply));
        wire_put_reply(out, &reply);
    } else {
        assert_true(ring_row_decode(reader_blob(r), &row));
        ring_row_encode(&row, &storage);
        buf_blob(out, buf_bytes(&storage));
    }
    buf_deinit(&storage);
}

static struct bytes value_at(void *handle)
{
    return *(struct bytes *)handle;
}

static void rewrite_paxos(struct bytes payload, struct buf *out)
{
    static struct paxos_entry entry[PAXOS_ENTRIES_MAX];
    static struct bytes value[PAXOS_ENTRIES_MAX];
    struct paxos_message m;
    uint32_t group;
    assert_true(wire_get_paxos(payload, &group, &payload));
    assert_true(paxos_message_decode(payload, &m, entry, value, PAXOS_ENTRIES_MAX));
    for (uint32_t i = 0; i < m.entry_count; i++) entry[i].value = &value[i];
    wire_put_paxos(out, group, &m, value_at, true);
}

/* Decodes a frame and encodes it again. Returns false for frame types that the test does not
 * cover. */
static bool rewrite(uint8_t type, struct bytes payload, struct buf *out)
{
    struct reader r = reader_of(payload);
    union {
        struct wire_hello hello;
        struct wire_report report;
        struct wire_create create;
        struct wire_snap snap;
        struct wire_heartbeat beat;
        struct lease_reply reply;
    } u;
    switch (type) {
    case WIRE_HELLO:
        if (wire_get_hello(payload, &u.hello)) wire_put_hello(out, &u.hello);
        break;
    case WIRE_HEARTBEAT:
        if (wire_get_heartbeat(payload, &u.beat)) wire_put_heartbeat(out, &u.beat);
        break;
    case WIRE_HEARTBEAT_REPLY:
        if (wire_get_heartbeat_reply(payload, &u.reply)) wire_put_heartbeat_reply(out, &u.reply);
        break;
    case WIRE_CREATE:
        if (wire_get_create(payload, &u.create)) wire_put_create(out, &u.create);
        break;
    case WIRE_SNAP_BEGIN:
    case WIRE_SNAP_CHUNK:
    case WIRE_SNAP_ACK:
        if (wire_get_snap(payload, &u.snap)) wire_put_snap(out, type, &u.snap);
        break;
    case WIRE_PAXOS: rewrite_paxos(payload, out); break;
    case WIRE_STATE:
    case WIRE_COMMAND:
    case WIRE_REPLY:
    case WIRE_RING:
        (void)wire_begin(out, type);
        if (type == WIRE_STATE) wire_get_report(&r, &u.report), wire_put_report(out, &u.report);
        while (reader_remaining(&r)) rewrite_row(type, &r, out);
        wire_end(out, 0);
        break;
    default: return false;
    }
    return true;
}

TEST(frames_of_the_previous_version_are_decoded_and_encoded_identically)
{
    static uint8_t file[1 << 20];
    FILE *f = fopen(PREVIOUS_VERSION_DIR "/frames", "r");
    assert_non_null(f);
    struct reader r = reader_of(bytes_of(file, fread(file, 1, sizeof file, f)));
    uint32_t types = 0;
    fclose(f);
    while (reader_remaining(&r)) {
        struct bytes payload = {0},
                     frame = reader_take(&r, wire_frame_size(bytes_of(r.at, reader_remaining(&r))));
        struct buf again = {0};
        uint8_t type = 0;
        assert_true(frame.size && wire_open(frame, &type, &payload));
        if (!rewrite(type, payload, &again)) continue;
        if (!bytes_equal(buf_bytes(&again), frame))
            fail_msg("the encoding of frame type %u has changed", type);
        types |= 1u << type;
        buf_deinit(&again);
    }
    assert_true(__builtin_popcount(types) >= 10);
}
