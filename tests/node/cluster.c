/* Implements the test harness of cluster.h. */
#include "cluster.h"

#include "node/cluster/directory_check.h"
#include "node/groups/groups.h"
#include "features/backup/archive/catalog.h"
#include "features/backup/archive/replay.h"
#include "base/mem.h"
#include "node/wire/wire.h"
#include "redis/encoding/fields.h"
#include "redis/protocol/reply_parse.h"
#include "ring/ring.h"
#include "node/replica/receipts.h"
#include "node/wire/identity.h"

static void on_fatal(void *ctx, const char *why)
{
    struct member *m = ctx;
    snprintf(m->fatal_message, sizeof m->fatal_message, "%s", why);
    if (!world_dead(m->cluster->w, m->host)) world_die(m->cluster->w, m->host);
}

static void reap_node(struct member *m)
{
    node_free(m->node);
    m->node = NULL;
    engine_close(m->engine);
    world_reap(m->cluster->w, m->host, WORLD_EXIT);
}

static bool has_formed(const struct cluster *c)
{
    for (const struct member *m = c->member; m < c->member + c->nodes; m++)
        if (m->node && !m->config.seeds.never_bootstrap &&
            (!node_id(m->node) || world_dead(c->w, m->host)))
            return false;
    return true;
}

/* Without the server's note of the reason, the history would report the restart as a crash. */
static void start_without_history(struct cluster *c, uint32_t host)
{
    world_boot(c->w, host);
    (void)io_file_remove(world_io(c->w, host), NODE_HISTORY_FILE);
    world_die(c->w, host);
    world_reap(c->w, host, WORLD_EXIT);
    cluster_start(c, host);
}

/* All initial nodes end up starting at the same instant, because many tests depend on the phases of
 * their timers. The simulator varies these. */
static void restart_as_initial_node(struct cluster *c, uint32_t host)
{
    c->member[host].fatal_message[0] = 0;
    for (uint32_t i = 0; i < c->nodes && has_formed(c); i++) {
        const struct node *n = c->member[i].node;
        if (!n || !node_id(n) || node_is_active(n) || world_dead(c->w, i)) continue;
        cluster_kill(c, i);
        start_without_history(c, i);
    }
    start_without_history(c, host);
}

static void on_died(void *ctx, uint32_t host)
{
    struct cluster *c = ctx;
    struct member *m = &c->member[host];
    bool has_id = strstr(m->fatal_message, "restarts as node");
    if (!m->may_exit && !has_id) fail_msg("node %u exited: %s", host + 1, m->fatal_message);
    reap_node(m);
    if (has_id) restart_as_initial_node(c, host);
}

void cluster_copy_disk(struct cluster *c, uint32_t node)
{
    struct member *m = &c->member[node];
    world_copy_free(m->copy);
    engine_mem_disk_free(m->disk_copy);
    m->copy = world_copy_disk(c->w, m->host);
    m->disk_copy = engine_mem_disk_copy(m->disk);
}

void cluster_restore_disk(struct cluster *c, uint32_t node)
{
    struct member *m = &c->member[node];
    assert_null(m->node);
    world_restore_disk(c->w, m->host, m->copy);
    engine_mem_disk_free(m->disk);
    m->disk = engine_mem_disk_copy(m->disk_copy);
}

void cluster_wipe(struct cluster *c, uint32_t node)
{
    struct member *m = &c->member[node];
    assert_null(m->node);
    world_format(c->w, m->host);
    engine_mem_disk_free(m->disk);
    m->disk = engine_mem_disk_new();
}

static void remove_file(void *ctx, const char *name)
{
    if (strcmp(name, "identity") != 0) (void)io_file_remove(ctx, name);
}

/* Resets a rolled-back data directory as the server does, except that the server keeps the old
 * files. */
static void discard_rolled_back_disk(struct member *m)
{
    struct io *io = world_io(m->cluster->w, m->host);
    if (!node_rolled_back_disk_id(io)) return;
    assert_int_equal(io_file_list(io, "", remove_file, io), 0);
    assert_int_equal(node_reset_for_rejoin(io), 0);
    engine_mem_disk_free(m->disk);
    m->disk = engine_mem_disk_new();
}

void cluster_start(struct cluster *c, uint32_t node)
{
    struct member *m = &c->member[node];
    char error[200] = "";
    world_boot(c->w, m->host);
    world_enter(c->w, m->host);
    discard_rolled_back_disk(m);
    m->engine = engine_mem_open(m->disk);
    m->config.engine = m->engine;
    struct io *io = world_io(c->w, m->host);
    bool is_sound =
        directory_check(io, m->config.keyring, m->engine, error, sizeof error) == DIRECTORY_SOUND;
    m->node = is_sound ? node_new(io, &m->config, error, sizeof error) : NULL;
    world_leave(c->w, m->host);
    if (!m->node) fail_msg("node %u failed to start: %s", node + 1, error);
}

struct one_row {
    struct bytes key, value;
    bool done;
};

static bool one_row(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct one_row *r = ctx;
    if (r->done) return false;
    *key = r->key;
    *value = r->value;
    *deleted = false;
    return r->done = true;
}

void cluster_put_row(struct cluster *c, uint32_t node, struct bytes key, struct bytes value)
{
    struct engine *e = engine_mem_open(c->member[node].disk);
    struct one_row row = {.key = key, .value = value};
    assert_int_equal(engine_ingest(e, &(struct engine_source){.next = one_row, .ctx = &row}), 0);
    engine_close(e);
}

void cluster_expect_refusal(struct cluster *c, uint32_t node, const char *text)
{
    struct member *m = &c->member[node];
    char error[400] = "";
    world_boot(c->w, m->host);
    world_enter(c->w, m->host);
    m->config.engine = engine_mem_open(m->disk);
    assert_null(node_new(world_io(c->w, m->host), &m->config, error, sizeof error));
    world_leave(c->w, m->host);
    world_die(c->w, m->host);
    engine_close(m->config.engine);
    world_reap(c->w, m->host, WORLD_EXIT);
    if (!strstr(error, text)) fail_msg("no '%s' in: %s", text, error);
}

void cluster_kill(struct cluster *c, uint32_t node)
{
    struct member *m = &c->member[node];
    world_die(c->w, m->host);
    reap_node(m);
}

void cluster_disable_probation(struct cluster *c)
{
    for (uint32_t i = 0; i < c->nodes; i++)
        if (c->member[i].node) c->member[i].node->config.timing.probation_ms = 0;
}

void cluster_forbid_campaigns(struct cluster *c, uint32_t node)
{
    c->member[node].node->config.timing.campaigns_max = 0;
}

void cluster_isolate(struct cluster *c, uint32_t node, bool blocked)
{
    for (uint32_t n = 0; n < c->nodes; n++)
        if (n != node) world_block(c->w, n, node, blocked), world_block(c->w, node, n, blocked);
}

static uint64_t client_iterate(void *ctx, uint64_t now)
{
    (void)ctx, (void)now;
    return UINT64_MAX;
}

static void on_replica(void *ctx, enum node_replica_event event, uint32_t group, uint16_t replica,
                       uint64_t position, struct paxos_id last_valid)
{
    struct member *m = ctx;
    (void)group, (void)replica, (void)position, (void)last_valid;
    m->installs += event == NODE_REPLICA_INSTALLED;
    m->repairs += event == NODE_REPLICA_REPAIRED;
    m->sends += event == NODE_REPLICA_SNAPSHOT_STARTED;
}

static void member_init(struct cluster *c, uint32_t i)
{
    struct member *m = &c->member[i];
    m->cluster = c;
    m->host = i;
    m->disk = engine_mem_disk_new();
    snprintf(m->listen, sizeof m->listen, "10.0.0.%u:7000", i + 1);
    snprintf(m->peer, sizeof m->peer, "10.0.0.%u:17000", i + 1);
    m->config = (struct node_config){.listen = m->listen,
                                     .peer = m->peer,
                                     .zone = c->zone[i],
                                     .backend_name = "sim",
                                     .jobs.slots = 2,
                                     .callbacks.fatal = on_fatal,
                                     .callbacks.on_replica_event = on_replica,
                                     .callbacks.ctx = m};
}

void cluster_prepare_join(struct cluster *c, uint32_t node, uint32_t through, bool witness)
{
    assert_int_equal(node, c->nodes);
    c->nodes++;
    member_init(c, node);
    c->member[node].config.seeds =
        (struct node_seeds){c->member[through].peer, .never_bootstrap = true};
    c->member[node].config.witness = witness;
    c->member[node].config.age = c->member[through].config.age;
    c->member[node].config.wal_segment_bytes = c->member[through].config.wal_segment_bytes;
    c->member[node].config.wal_quota_bytes = c->member[through].config.wal_quota_bytes;
    c->member[node].config.assumed_copy_bytes = c->member[through].config.assumed_copy_bytes;
}

void cluster_join(struct cluster *c, uint32_t node, uint32_t through)
{
    cluster_prepare_join(c, node, through, false);
    cluster_start(c, node);
}

void cluster_join_witness(struct cluster *c, uint32_t node, uint32_t through)
{
    cluster_prepare_join(c, node, through, true);
    cluster_start(c, node);
}

static void prepare(struct cluster *c, uint64_t seed, uint32_t nodes, uint32_t groups,
                    uint32_t replicas)
{
    size_t at = 0;
    *c = (struct cluster){.nodes = nodes};
    c->w = world_new(&(struct world_options){.seed = seed,
                                             .hosts = CLUSTER_MAX + 1,
                                             .framed_hosts = CLUSTER_MAX,
                                             .frame = wire_frame_size,
                                             .may_disturb = wire_frame_may_disturb,
                                             .died = on_died,
                                             .ctx = c});
    for (uint32_t i = 0; i < nodes; i++)
        at += (size_t)snprintf(c->seeds + at, sizeof c->seeds - at, "%s10.0.0.%u:17000",
                               i ? "," : "", i + 1);
    for (uint32_t i = 0; i < nodes; i++) {
        member_init(c, i);
        c->member[i].config.seeds = (struct node_seeds){nodes > 1 ? c->seeds : NULL, .wait_ms = 1};
        c->member[i].config.groups = groups;
        c->member[i].config.replicas = replicas;
        c->member[i].config.wal_segment_bytes = 1u << 20;
    }
    world_boot(c->w, CLIENT_HOST);
    world_io(c->w, CLIENT_HOST)->client = (struct io_client){client_iterate, c};
}

void cluster_prepare(struct cluster *c, uint32_t nodes, uint32_t groups, uint32_t replicas)
{
    /* Another seed shifts all delays and timers, which reveals a test that depends on their phase.
     */
    const char *seed = getenv("CLUSTER_SEED");
    prepare(c, seed ? strtoull(seed, NULL, 10) : 7, nodes, groups, replicas);
}

void cluster_prepare_beside(struct cluster *c, struct cluster *first, uint32_t nodes,
                            uint32_t groups, uint32_t replicas)
{
    prepare(c, world_hash(first->w), nodes, groups, replicas);
    world_couple(first->w, c->w);
}

int64_t cluster_restore(struct cluster *c, const struct archive *archive,
                        struct restored_point point)
{
    struct catalog *catalog;
    struct object_error error;
    struct replay_result result;
    struct restored_summary summary;
    if (catalog_load(archive, &catalog, &error) != ARCHIVE_OK) fail_msg("%s", error.text);
    if (!point.time_ms) point.time_ms = catalog_status(catalog).restorable_ms;
    point.cluster = archive->cluster;
    for (uint32_t i = 0; i < c->nodes; i++) {
        struct engine *e = engine_mem_open(c->member[i].disk);
        struct replay_options options = {.catalog = catalog,
                                         .to_ms = point.time_ms,
                                         .engine = e,
                                         .standby_source = c->standby_source,
                                         .layout = point.layout,
                                         .node = (uint16_t)(i + 1)};
        point.node = options.node;
        if (!replay_run(&options, &result)) fail_msg("%s", result.error);
        point.now_ms = result.now_ms;
        if (!restored_prepare(e, &point, &summary, result.error, sizeof result.error))
            fail_msg("%s", result.error);
        engine_close(e);
    }
    catalog_free(catalog);
    return point.time_ms;
}

static void bootstrap(struct cluster *c, uint32_t nodes, uint32_t groups, uint32_t replicas,
                      const struct node_config *knobs)
{
    cluster_prepare(c, nodes, groups, replicas);
    for (uint32_t i = 0; i < nodes; i++) {
        c->member[i].config.wal_segment_bytes = knobs->wal_segment_bytes;
        c->member[i].config.wal_quota_bytes = knobs->wal_quota_bytes;
        c->member[i].config.assumed_copy_bytes = knobs->assumed_copy_bytes;
        c->member[i].config.memtable_bytes = knobs->memtable_bytes;
        c->member[i].config.age = knobs->age;
        c->member[i].config.no_txn_batching = knobs->no_txn_batching;
        cluster_start(c, i);
    }
    cluster_settle(c);
}

void cluster_init(struct cluster *c, uint32_t nodes, uint32_t groups, uint32_t replicas)
{
    bootstrap(c, nodes, groups, replicas, &(struct node_config){.wal_segment_bytes = 1u << 20});
}

void cluster_init_unbatched(struct cluster *c, uint32_t nodes, uint32_t groups, uint32_t replicas)
{
    bootstrap(c, nodes, groups, replicas,
              &(struct node_config){.wal_segment_bytes = 1u << 20, .no_txn_batching = true});
}

void cluster_init_aged(struct cluster *c, uint32_t nodes, uint32_t groups, struct node_age age)
{
    bootstrap(c, nodes, groups, 0,
              &(struct node_config){.wal_segment_bytes = 256u << 10, .age = age});
}

void cluster_init_large(struct cluster *c, uint32_t nodes, uint32_t groups, uint32_t replicas)
{
    bootstrap(c, nodes, groups, replicas, &(struct node_config){0});
}

void cluster_init_small(struct cluster *c, uint32_t nodes, uint32_t groups, uint32_t replicas)
{
    bootstrap(c, nodes, groups, replicas,
              &(struct node_config){.wal_segment_bytes = 64u << 10,
                                    .wal_quota_bytes = 256u << 10,
                                    .assumed_copy_bytes = 1,
                                    .memtable_bytes = 32u << 10});
}

void cluster_deinit(struct cluster *c)
{
    for (uint32_t i = 0; i < c->nodes; i++) {
        if (c->member[i].node) cluster_kill(c, i);
        engine_mem_disk_free(c->member[i].disk);
        engine_mem_disk_free(c->member[i].disk_copy);
        world_copy_free(c->member[i].copy);
    }
    for (uint32_t i = 0; i < c->clients; i++) buf_deinit(&c->client[i].got);
    world_die(c->w, CLIENT_HOST);
    world_reap(c->w, CLIENT_HOST, WORLD_EXIT);
    world_free(c->w);
}

void cluster_run(struct cluster *c, uint64_t ms)
{
    world_run(c->w, world_now(c->w) + ms * MILLISECOND, NULL);
    for (uint32_t i = 0; i < c->nodes; i++) {
        if (!c->member[i].node) continue;
        world_enter(c->w, i);
        node_check(c->member[i].node);
        world_leave(c->w, i);
    }
}

uint32_t cluster_leader(struct cluster *c, uint32_t group)
{
    struct node_group_view v;
    for (uint32_t i = 0; i < c->nodes; i++)
        if (c->member[i].node && node_group(c->member[i].node, group, &v) && v.serving) return i;
    return UINT32_MAX;
}

static struct node *any_node(struct cluster *c)
{
    for (uint32_t i = 0; i < c->nodes; i++)
        if (c->member[i].node) return c->member[i].node;
    return NULL;
}

static bool is_merged_away(struct cluster *c, uint32_t group)
{
    struct ring_row row;
    for (uint32_t i = 0; i < c->nodes; i++)
        if (c->member[i].node && node_ring_row(c->member[i].node, RING_ROW_GROUP, group, &row))
            return ring_is_merged_away(&row.group);
    return false;
}

static bool settled(struct cluster *c)
{
    const struct node *n = any_node(c);
    for (uint32_t i = 0; n && i < node_group_count(n); i++) {
        uint32_t g = node_group_id(n, i);
        if (g != UINT32_MAX && cluster_leader(c, g) == UINT32_MAX && !is_merged_away(c, g))
            return false;
    }
    return true;
}

void cluster_form(struct cluster *c)
{
    uint64_t end = world_now(c->w) + 60 * SECOND;
    while (!has_formed(c) && world_now(c->w) < end) assert_true(world_step(c->w));
    assert_true(has_formed(c));
}

void cluster_settle(struct cluster *c)
{
    if (any_node(c) && !node_id(any_node(c))) cluster_form(c);
    for (int i = 0; i < 600 && !settled(c); i++) cluster_run(c, 100);
    assert_true(settled(c));
    cluster_run(c, 700); /* lets all nodes learn the leaders */
}

void cluster_resign(struct cluster *c, uint32_t node)
{
    world_enter(c->w, node);
    node_resign(c->member[node].node);
    world_leave(c->w, node);
}

uint32_t cluster_relayed_connections(struct cluster *c)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < c->nodes; i++)
        for (uint16_t id = 1; c->member[i].node && id <= c->nodes; id++) {
            const struct peer *p = node_peer(c->member[i].node, id);
            count += p && p->out_ready && p->relay;
        }
    return count;
}

void cluster_lose_receipts(struct cluster *c)
{
    for (uint32_t i = 0; i < c->nodes; i++)
        if (c->member[i].node) receipts_set_limit(c->member[i].node, 0);
}

void cluster_skew_clock(struct cluster *c, uint32_t node, int64_t ms)
{
    struct node *n = c->member[node].node;
    world_wall_jump(c->w, node, ms);
    NODE_FOR_EACH (n, i) {
        struct peer *p = node_peer(n, i);
        if (!p) continue;
        p->clock.range.low_ms += ms;
        p->clock.range.high_ms += ms;
        p->clock_due_at = UINT64_MAX;
    }
    n->clock.allowed.low_ms += ms;
    n->clock.allowed.high_ms += ms;
}

void cluster_advance_group_time(struct cluster *c, uint32_t group, int64_t ms)
{
    struct group *g = group_find(c->member[cluster_leader(c, group)].node, group);
    g->leadership.time_ms = group_time_ms(g) + ms;
    g->leadership.time_at = g->node->now;
}

uint32_t cluster_other(struct cluster *c, uint32_t group)
{
    uint32_t leader = cluster_leader(c, group);
    for (uint32_t i = 0; i < c->nodes; i++)
        if (c->member[i].node && i != leader) return i;
    return leader;
}

/* ---- zones ---- */

/* Returns the world's number for a zone, which is one more than the zone's first node. */
static uint32_t zone_number(const struct cluster *c, const char *zone)
{
    for (uint32_t i = 0; i < CLUSTER_MAX; i++)
        if (strcmp(c->zone[i], zone) == 0) return i + 1;
    fail_msg("no node is in zone '%s'", zone);
    return 0;
}

void cluster_set_zones(struct cluster *c, const char *zones)
{
    for (uint32_t i = 0; *zones; i++) {
        size_t size = strcspn(zones, ",");
        assert_true(i < CLUSTER_MAX && size < sizeof c->zone[i]);
        snprintf(c->zone[i], sizeof c->zone[i], "%.*s", (int)size, zones);
        world_set_zone(c->w, i, zone_number(c, c->zone[i]));
        zones += size + (zones[size] == ',');
    }
}

static void set_routes(struct cluster *c, const char *a, const char *b, const uint64_t *latency_ns,
                       const uint64_t *bytes_per_s)
{
    for (uint32_t i = 1; i <= WORLD_ZONES_MAX; i++)
        for (uint32_t j = 1; j <= WORLD_ZONES_MAX; j++) {
            if (i == j || (a && i != zone_number(c, a)) || (b && j != zone_number(c, b))) continue;
            struct world_route *out = world_route(c->w, i, j), *back = world_route(c->w, j, i);
            if (latency_ns) out->latency_ns = back->latency_ns = *latency_ns;
            if (bytes_per_s) out->bytes_per_s = back->bytes_per_s = *bytes_per_s;
        }
}

void cluster_set_rtt(struct cluster *c, const char *a, const char *b, uint32_t ms)
{
    set_routes(c, a, b, &(uint64_t){ms * MILLISECOND / 2}, NULL);
}

void cluster_set_bandwidth(struct cluster *c, const char *a, const char *b, uint64_t bytes_per_s)
{
    set_routes(c, a, b, NULL, &bytes_per_s);
}

void cluster_isolate_zone(struct cluster *c, const char *zone, bool blocked)
{
    uint32_t number = zone_number(c, zone);
    for (uint32_t i = 0; i < c->nodes; i++)
        for (uint32_t j = 0; j < c->nodes; j++)
            if ((zone_number(c, c->zone[i]) == number) != (zone_number(c, c->zone[j]) == number))
                world_block(c->w, i, j, blocked);
}

void cluster_init_zones(struct cluster *c, const char *zones, uint32_t groups, uint32_t replicas,
                        uint32_t rtt_ms)
{
    uint32_t nodes = 1;
    for (const char *at = zones; *at; at++) nodes += *at == ',';
    cluster_prepare(c, nodes, groups, replicas);
    cluster_set_zones(c, zones);
    cluster_set_rtt(c, NULL, NULL, rtt_ms);
    for (uint32_t i = 0; i < nodes; i++) cluster_start(c, i);
    cluster_settle(c);
}

/* ---- clients ---- */

static size_t on_data(void *ctx, struct io_conn *conn, struct bytes in)
{
    struct client *c = conn->user;
    (void)ctx;
    buf_append_bytes(&c->got, in);
    return in.size;
}

static void on_opened(void *ctx, struct io_conn *conn)
{
    (void)ctx, (void)conn;
}

static void on_closed(void *ctx, struct io_conn *conn, int error)
{
    struct client *c = conn->user;
    (void)ctx, (void)error;
    c->conn = NULL;
}

static const struct io_handler handler = {
    .opened = on_opened, .data = on_data, .closed = on_closed};

struct client *client_open_at(struct cluster *c, const char *address)
{
    assert_true(c->clients < CLIENTS_MAX);
    struct client *client = &c->client[c->clients++];
    client->cluster = c;
    world_enter(c->w, CLIENT_HOST);
    client->conn = io_connect(world_io(c->w, CLIENT_HOST), address, &handler, c);
    io_conn_set_user(client->conn, client);
    io_conn_set_limit(client->conn, 256u << 20);
    world_leave(c->w, CLIENT_HOST);
    return client;
}

struct client *client_open(struct cluster *c, uint32_t node)
{
    return client_open_at(c, c->member[node].listen);
}

struct client *client_open_peer(struct cluster *c, uint32_t node)
{
    return client_open_at(c, c->member[node].peer);
}

void client_send(struct client *c, struct bytes bytes)
{
    if (!c->conn) return;
    world_enter(c->cluster->w, CLIENT_HOST);
    buf_append_bytes(io_conn_out(c->conn), bytes);
    world_leave(c->cluster->w, CLIENT_HOST);
}

void client_pause_reads(struct client *c, bool paused)
{
    if (!c->conn) return;
    world_enter(c->cluster->w, CLIENT_HOST);
    io_conn_pause(c->conn, paused);
    world_leave(c->cluster->w, CLIENT_HOST);
}

void client_sendf(struct client *c, const char *format, ...)
{
    char line[64 << 10];
    va_list args;
    va_start(args, format);
    int size = vsnprintf(line, sizeof line - 2, format, args);
    va_end(args);
    assert_true(size < (int)sizeof line - 2);
    memcpy(line + size, "\r\n", 2);
    client_send(c, bytes_of(line, (size_t)size + 2));
}

void client_await(struct client *c, size_t bytes)
{
    for (int i = 0; i < 10000 && c->got.size < bytes && (c->conn || !c->got.size); i++)
        world_run(c->cluster->w, world_now(c->cluster->w) + MILLISECOND, NULL);
}

void client_expect(struct client *c, const char *text)
{
    size_t size = strlen(text);
    client_await(c, size);
    struct bytes got = bytes_of(c->got.data, c->got.size < size ? c->got.size : size);
    if (!bytes_equal(got, bytes_str(text)))
        fail_msg("got '%.*s', expected '%s'", (int)c->got.size, (const char *)c->got.data, text);
    buf_drop_front(&c->got, size);
}

void client_check(struct client *c, const char *line, const char *reply)
{
    client_sendf(c, "%s", line);
    client_expect(c, reply);
}

void client_unpack(struct client *c, const char *key)
{
    client_sendf(c, "HSET %s ~ %0*d", key, FIELDS_PACKED_MAX, 0);
    client_expect(c, ":1\r\n");
    client_sendf(c, "HDEL %s ~", key);
    client_expect(c, ":1\r\n");
}

struct bytes client_reply(struct client *c, struct buf *storage)
{
    int64_t size = 0;
    for (int i = 0; i < 30000; i++) {
        size = reply_parse_size(buf_bytes(&c->got));
        if (size || !c->conn) break;
        world_run(c->cluster->w, world_now(c->cluster->w) + MILLISECOND, NULL);
    }
    if (size <= 0)
        fail_msg("no complete reply; received '%.*s'", (int)c->got.size, (const char *)c->got.data);
    buf_clear(storage);
    buf_append(storage, c->got.data, (size_t)size);
    buf_drop_front(&c->got, (size_t)size);
    return buf_bytes(storage);
}

void client_half_close(struct client *c)
{
    world_enter(c->cluster->w, CLIENT_HOST);
    world_half_close(c->conn);
    world_leave(c->cluster->w, CLIENT_HOST);
}

void client_close(struct client *c)
{
    if (!c->conn) return;
    world_enter(c->cluster->w, CLIENT_HOST);
    io_conn_close(c->conn, false);
    world_leave(c->cluster->w, CLIENT_HOST);
    c->conn = NULL;
}
