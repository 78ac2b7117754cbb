/* The SENTINEL commands. A node replies from its own copy of the cluster map, without contacting
 * another node. Only SENTINEL FAILOVER changes anything.
 *
 * A node that is cut off must make each library continue with its next sentinel. That takes a nil
 * from GET-MASTER-ADDR-BY-NAME (ioredis, redis-rb), the flag s_down from MASTERS (redis-py, which
 * gives up on an error), and an error from MASTER (node-redis, which retries on s_down). */
#include "ext/sentinel/sentinel.h"
#include "node/core/hosts.h"
#include "base/mem.h"
#include "node/core/settings.h"

#include <stdio.h>
#include <stdlib.h>

/* ---- the cluster as Sentinel shows it ---- */

const char *sentinel_role_name(enum sentinel_role role)
{
    return role == SENTINEL_MASTER ? "master" : role == SENTINEL_REPLICA ? "slave" : "sentinel";
}

/* Lane 0 stands for its host. */
static bool is_counted(const struct node *n, uint16_t id)
{
    if (node_row(n, id)->lane.index) return false;
    return node_is_member(n, id) && node_row(n, id)->state != RING_NODE_DEAD;
}

bool sentinel_lists(const struct node *n, uint16_t id, enum sentinel_role role)
{
    bool self = id == n->identity.node;
    if (!self && !(node_peer(n, id) && hosts_address(n, id).text[0])) return false;
    if (role == SENTINEL_MASTER) return id == sentinel_master(n);
    if (role == SENTINEL_PEER) return is_counted(n, id) && !hosts_is_own(n, id);
    return is_counted(n, id) && id != sentinel_master(n) && !node_row(n, id)->witness;
}

bool sentinel_is_down(struct node *n, uint16_t id)
{
    const struct peer *p = node_peer(n, id);
    if (node_is_reachable(n, id)) return false;
    if (p && p->watch.reachable) return false; /* it was reachable at the last tick */
    return !p || !p->watch.lost_at || n->now - p->watch.lost_at >= SENTINEL_DOWN_AFTER_MS * MS;
}

static struct sentinel_endpoint parse_endpoint(const char *address)
{
    struct sentinel_endpoint e = {""};
    const char *colon = strrchr(address, ':');
    if (!colon) return e;
    int size = (int)(colon - address), bracket = size > 2 && address[0] == '[';
    snprintf(e.host, sizeof e.host, "%.*s", size - 2 * bracket, address + bracket);
    e.port = atoi(colon + 1);
    return e;
}

struct sentinel_endpoint sentinel_endpoint_of(const struct client *c, const char *address)
{
    struct sentinel_endpoint e = parse_endpoint(address);
    if (e.port && c->conn->tls) e.port += c->node->config.tls_port_offset;
    return e;
}

/* Returns the Sentinel port of another node that suits the client, or 0 if it has none. */
static int sentinel_port_of(const struct client *c, uint16_t id)
{
    const struct peer *p = node_peer(c->node, id);
    return p ? p->sentinel_port[c->conn->tls] : 0;
}

struct sentinel_endpoint sentinel_node_endpoint(const struct client *c, uint16_t id,
                                                enum sentinel_role role)
{
    struct sentinel_endpoint e = sentinel_endpoint_of(c, hosts_address(c->node, id).text);
    if (role == SENTINEL_PEER && sentinel_port_of(c, id)) e.port = sentinel_port_of(c, id);
    return e;
}

void sentinel_put_node_name(const struct client *c, uint16_t id, enum sentinel_role role,
                            struct buf *out)
{
    buf_append_bytes(out, role == SENTINEL_PEER ? bytes_str(cluster_node_name(c->node, id).text)
                                                : bytes_str(client_host_address_of(c, id).text));
}

struct tally {
    uint32_t nodes, up, quorum;
};

static struct tally tally_of(struct node *n)
{
    struct tally s = {0};
    NODE_FOR_EACH (n, id)
        if (is_counted(n, id)) s.nodes++, s.up += !sentinel_is_down(n, id);
    s.quorum = s.nodes / 2 + 1;
    return s;
}

/* Returns true if this node reaches a majority of group 0, which stores the name of the master. */
static bool reaches_map(struct node *n)
{
    const struct paxos_config *config = &n->group[0]->config;
    int margin = 0;
    for (int i = 0; i < config->count; i++)
        if (config->member[i].role != PAXOS_LEARNER)
            margin += sentinel_is_down(n, config->member[i].node) ? -1 : 1;
    return margin > 0;
}

bool sentinel_is_cut_off(struct node *n)
{
    struct tally s = tally_of(n);
    return s.up < s.quorum && !reaches_map(n);
}

/* A standby names no master, so that clients continue with the sentinels of the primary. */
static bool hides_master(struct node *n)
{
    return sentinel_is_cut_off(n) || node_is_copy(n, &(uint32_t){0});
}

/* Returns true if the reply to client `c`, which may be NULL, includes node `id` in that role.
 * Libraries reject a replica that does not report that role. Those that need a Sentinel port also
 * reject a client port as a sentinel. */
static bool is_in_reply(const struct node *n, const struct client *c, uint16_t id,
                        enum sentinel_role role)
{
    if (role == SENTINEL_REPLICA && !setting_number(n, SETTING_SENTINEL_REPLICA_ROLE)) return false;
    if (role == SENTINEL_PEER && c && c->labels.on_sentinel_port && !sentinel_port_of(c, id))
        return false;
    return sentinel_lists(n, id, role);
}

static uint32_t count_listed(const struct node *n, const struct client *c, enum sentinel_role role)
{
    uint32_t count = 0;
    NODE_FOR_EACH (n, id) count += is_in_reply(n, c, id, role);
    return count;
}

/* ---- replies ---- */

static void field_text(struct reply *out, const char *name, const char *value)
{
    reply_bulk_str(out, name), reply_bulk_str(out, value);
}

static void field_number(struct reply *out, const char *name, int64_t value)
{
    reply_bulk_str(out, name), reply_bulk_i64(out, value);
}

/* Starts the description of a node with the fields of every role. The caller adds `more`. */
static void reply_node(struct local_context *l, struct bytes name, uint16_t id,
                       enum sentinel_role role, size_t more)
{
    struct sentinel_endpoint at = sentinel_node_endpoint(l->c, id, role);
    bool down = sentinel_is_down(l->n, id) || (role == SENTINEL_MASTER && hides_master(l->n)) ||
                (role == SENTINEL_REPLICA && sentinel_is_cut_off(l->n));
    char flags[40];
    snprintf(flags, sizeof flags, down ? "s_down,%s,disconnected" : "%s", sentinel_role_name(role));
    reply_map(l->out, 6 + more);
    reply_bulk_str(l->out, "name"), reply_bulk(l->out, name);
    field_text(l->out, "ip", at.host);
    field_number(l->out, "port", at.port);
    field_text(l->out, "runid", cluster_node_name(l->n, id).text);
    field_text(l->out, "flags", flags);
    field_number(l->out, "down-after-milliseconds", SENTINEL_DOWN_AFTER_MS);
}

static void reply_master(struct local_context *l, struct bytes name)
{
    reply_node(l, name, sentinel_master(l->n), SENTINEL_MASTER, 5);
    field_text(l->out, "role-reported", "master");
    field_number(l->out, "config-epoch", (int64_t)l->n->ring.sentinel.epoch);
    field_number(l->out, "num-slaves", count_listed(l->n, l->c, SENTINEL_REPLICA));
    field_number(l->out, "num-other-sentinels", count_listed(l->n, l->c, SENTINEL_PEER));
    field_number(l->out, "quorum", tally_of(l->n).quorum);
}

static void reply_other(struct local_context *l, uint16_t id, enum sentinel_role role)
{
    struct buf name = {0};
    sentinel_put_node_name(l->c, id, role, &name);
    reply_node(l, buf_bytes(&name), id, role, role == SENTINEL_REPLICA ? 5 : 0);
    buf_deinit(&name);
    if (role != SENTINEL_REPLICA) return;
    struct sentinel_endpoint master =
        sentinel_node_endpoint(l->c, sentinel_master(l->n), SENTINEL_MASTER);
    field_text(l->out, "role-reported", "slave");
    field_text(l->out, "master-link-status", sentinel_is_down(l->n, id) ? "err" : "ok");
    field_text(l->out, "master-host", master.host);
    field_number(l->out, "master-port", master.port);
    field_number(l->out, "slave-priority", 100);
}

/* ---- commands ---- */

/* Returns the names under which the master is known. There are none if this node does not know the
 * master's address, or replies with MOVED, which Sentinel clients do not follow. Also records that
 * Sentinel is in use. */
static struct bytes master_names(struct node *n)
{
    sentinel_of(n)->reported.used = true;
    if (n->config.redirect || !sentinel_lists(n, sentinel_master(n), SENTINEL_MASTER))
        return (struct bytes){0};
    return setting_text(n, SETTING_SENTINEL_MASTER_NAMES);
}

static size_t count_names(struct node *n)
{
    size_t count = 0;
    for (struct bytes rest = master_names(n); setting_next_word(&rest).size;) count++;
    return count;
}

static bool is_master_name(struct node *n, struct bytes wanted)
{
    for (struct bytes rest = master_names(n), name; (name = setting_next_word(&rest)).size;)
        if (bytes_equal(name, wanted)) return true;
    return false;
}

/* Returns true if the command names a known master. Otherwise writes Sentinel's error. */
static bool check_name(struct local_context *l)
{
    if (is_master_name(l->n, l->a->v[2])) return true;
    reply_error(l->out, "ERR No such master with that name");
    return false;
}

static void sentinel_address(struct local_context *l)
{
    if (!is_master_name(l->n, l->a->v[2]) || hides_master(l->n)) return reply_nil_array(l->out);
    struct sentinel_endpoint at =
        sentinel_node_endpoint(l->c, sentinel_master(l->n), SENTINEL_MASTER);
    reply_array(l->out, 2);
    reply_bulk_str(l->out, at.host);
    reply_bulk_i64(l->out, at.port);
}

static void sentinel_one_master(struct local_context *l)
{
    if (!check_name(l)) return;
    if (sentinel_is_cut_off(l->n))
        return reply_error(l->out, "NOQUORUM this node is cut off from the majority, which may "
                                   "have named another master; query another node");
    if (hides_master(l->n))
        return reply_error(l->out, "ERR this cluster is a standby; query a node of the primary");
    reply_master(l, l->a->v[2]);
}

static void sentinel_masters(struct local_context *l)
{
    size_t count = count_names(l->n);
    reply_array(l->out, count);
    for (struct bytes rest = master_names(l->n); count--;)
        reply_master(l, setting_next_word(&rest));
}

/* SENTINEL REPLICAS and SENTINELS. The handler's variant is the role. */
static void sentinel_others(struct local_context *l)
{
    enum sentinel_role role = (enum sentinel_role)l->handler->variant;
    if (!check_name(l)) return;
    reply_array(l->out, count_listed(l->n, l->c, role));
    NODE_FOR_EACH (l->n, id)
        if (is_in_reply(l->n, l->c, id, role)) reply_other(l, id, role);
}

static void sentinel_check_quorum(struct local_context *l)
{
    char text[96];
    if (!check_name(l)) return;
    uint32_t up = tally_of(l->n).up;
    if (!reaches_map(l->n))
        return reply_errorf(l->out,
                            "NOQUORUM %u usable Sentinels. They are not a majority of group 0, so "
                            "no other master can be named; run `synod status`",
                            up);
    snprintf(text, sizeof text, "OK %u usable Sentinels. Another master can be named", up);
    reply_simple(l->out, text);
}

/* The reply comes once all reachable nodes name the new master. */
/* The leadership of an only group moves too, or the master would soon follow it back. */
static void sentinel_failover(struct local_context *l)
{
    char epoch[24], node[8], group[16];
    if (!check_name(l)) return;
    uint16_t successor = sentinel_successor(l->n);
    if (!successor) return reply_error(l->out, "NOGOODSLAVE No suitable replica to promote");
    snprintf(epoch, sizeof epoch, "%llu", (unsigned long long)l->n->ring.sentinel.epoch);
    snprintf(node, sizeof node, "%u", successor);
    const struct group *only = sentinel_only_group(l->n);
    snprintf(group, sizeof group, "%u", only ? only->id : 0);
    struct bytes arg[] = {BYTES("master"), bytes_str(epoch), bytes_str(node), bytes_str(group)};
    cluster_config_change(l, arg, only ? 4 : 3);
}

static void sentinel_myid(struct local_context *l)
{
    reply_bulk_str(l->out, cluster_node_name(l->n, l->n->identity.node).text);
}

/* A node keeps no discovered state that could be stale, so this only counts the matching names. */
static void sentinel_reset(struct local_context *l)
{
    int64_t count = 0;
    struct glob_meter meter = {0};
    for (struct bytes rest = master_names(l->n), name; (name = setting_next_word(&rest)).size;)
        count += glob_metered(&meter, l->a->v[2], name, false);
    meter.exhausted ? reply_fail(l->out, FAILURE_PATTERN_TOO_COSTLY) : reply_i64(l->out, count);
}

static void sentinel_flush_config(struct local_context *l)
{
    reply_ok(l->out);
}

static void sentinel_unsupported(struct local_context *l)
{
    reply_error(l->out, "ERR synod monitors only its own cluster, and failover needs no "
                        "configuration; to add or remove a master name, use CONFIG SET "
                        "sentinel-master-names");
}

static const struct local_handler commands[] = {
    {"sentinel|ckquorum", sentinel_check_quorum},
    {"sentinel|config", sentinel_unsupported},
    {"sentinel|failover", sentinel_failover},
    {"sentinel|flushconfig", sentinel_flush_config},
    {"sentinel|get-master-addr-by-name", sentinel_address},
    {"sentinel|get-primary-addr-by-name", sentinel_address},
    {"sentinel|master", sentinel_one_master},
    {"sentinel|masters", sentinel_masters},
    {"sentinel|monitor", sentinel_unsupported},
    {"sentinel|myid", sentinel_myid},
    {"sentinel|primaries", sentinel_masters},
    {"sentinel|primary", sentinel_one_master},
    {"sentinel|remove", sentinel_unsupported},
    {"sentinel|replicas", sentinel_others, SENTINEL_REPLICA},
    {"sentinel|reset", sentinel_reset},
    {"sentinel|sentinels", sentinel_others, SENTINEL_PEER},
    {"sentinel|set", sentinel_unsupported},
    {"sentinel|slaves", sentinel_others, SENTINEL_REPLICA},
    {0},
};

/* ---- the feature's table ---- */

static void put_info(struct node *n, uint8_t db, struct fields *out)
{
    (void)db;
    uint16_t master = sentinel_master(n);
    size_t count = count_names(n);
    struct bytes names = master_names(n);
    fields_u64(out, "sentinel_masters", count);
    fields_u64(out, "sentinel_tilt", 0);
    for (size_t i = 0; i < count; i++) {
        struct bytes name = setting_next_word(&names);
        fields_printf(out, field_name("master%zu", i).text,
                      "name=%.*s,status=%s,address=%s,slaves=%u,sentinels=%u", (int)name.size,
                      (const char *)name.data,
                      sentinel_is_down(n, master) || hides_master(n) ? "sdown" : "ok",
                      hosts_address(n, master).text, count_listed(n, NULL, SENTINEL_REPLICA),
                      count_listed(n, NULL, SENTINEL_PEER) + 1);
    }
}

static const struct feature_info info[] = {{"Sentinel", put_info}, {0}};

static bool reports_replica(struct node *n, struct reported_master *out)
{
    bool is_replica = setting_number(n, SETTING_SENTINEL_REPLICA_ROLE) && !n->config.redirect &&
                      !node_is_copy(n, &(uint32_t){0}) && !hosts_is_own(n, sentinel_master(n)) &&
                      sentinel_lists(n, sentinel_master(n), SENTINEL_MASTER);
    if (!is_replica) return false;
    struct sentinel_endpoint master = parse_endpoint(hosts_address(n, sentinel_master(n)).text);
    *out = (struct reported_master){.port = master.port, .reachable = !sentinel_is_cut_off(n)};
    memcpy(out->host, master.host, sizeof out->host);
    return true;
}

/* Returns true if Sentinel clients are still sent to this node, but soon will not be. Closing their
 * connections now would only make them try this node again. */
static bool awaits_switch(struct node *n)
{
    if (!sentinel_of(n)->reported.serving) return false;
    if (!hosts_is_own(n, sentinel_master(n))) return true; /* the event is not yet published */
    return sentinel_successor(n) && group_has_majority(n->group[0]);
}

static void sentinel_init(struct node *n)
{
    n->feature[FEATURE_SENTINEL] = mem_zalloc(sizeof(struct sentinel));
}

static void sentinel_free(struct node *n)
{
    mem_free(sentinel_of(n));
}

static void sentinel_tick(struct node *n)
{
    sentinel_master_tick(n);
    sentinel_events_tick(n);
}

static const struct feature sentinel_feature = {
    .init = sentinel_init,
    .free = sentinel_free,
    .tick = sentinel_tick,
    .commands = commands,
    .info = info,
    .port_role = &sentinel_port_role,
    .reports_replica = reports_replica,
    .delays_shutdown = awaits_switch,
};
EXTENSION_ADD(features, sentinel_feature);
