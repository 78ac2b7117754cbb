/* The CLUSTER command, which presents the cluster to Redis Cluster clients and tools. A node
 * appears as the master of the slots of the groups that it leads, and as a replica for the others.
 * A command that reaches the wrong node is forwarded, so an outdated slot map costs one extra hop
 * instead of an error. */
#include "node/frontend/server_commands.h"
#include "base/hash.h"
#include "base/mem.h"
#include "node/cluster/zones.h"
#include "node/core/settings.h"
#include "ring/slot.h"
#include "redis/acl/user.h"
#include "node/frontend/port_role.h"

#include <stdio.h>
#include <stdlib.h>

struct node_info {
    char id[41], host[RING_ADDRESS_BYTES];
    int64_t port, bus;
    bool up;
    const char *zone; /* empty if it was given none */
};

static void split_address(const char *address, char *host, size_t size, int64_t *port)
{
    const char *colon = strrchr(address, ':');
    size_t count = colon ? (size_t)(colon - address) : strlen(address);
    if (count >= size) count = size - 1;
    memcpy(host, address, count);
    host[count] = 0;
    *port = colon ? atoi(colon + 1) : 0;
}

struct node_name cluster_node_name(const struct node *n, uint16_t id)
{
    struct node_name name = {""};
    for (int i = 0; i < 40; i++)
        name.text[i] =
            "0123456789abcdef"[hash_mix(n->identity.cluster ^ (uint64_t)(id * 64 + i)) & 15];
    return name;
}

/* Returns node `id` as clients see it: a name of 40 hex digits, its client address, and whether it
 * is reachable. */
static struct node_info node_info_of(const struct client *c, uint16_t id)
{
    struct node *n = c->node;
    struct node_info p = {.zone = node_availability_zone(n, id)};
    char peer_host[RING_ADDRESS_BYTES];
    struct address at = client_address_of(c, id);
    memcpy(p.id, cluster_node_name(n, id).text, sizeof p.id);
    split_address(node_row(n, id)->peer, peer_host, sizeof peer_host, &p.bus);
    split_address(at.text, p.host, sizeof p.host, &p.port);
    if (!at.text[0]) { /* never connected: assume the usual offset between the two ports */
        memcpy(p.host, peer_host, sizeof p.host);
        p.port = p.bus - 10000;
    }
    p.up = node_is_reachable(n, id);
    return p;
}

/* Returns true for nodes that are shown to clients: all members except dead nodes and witnesses. */
static bool is_shown(const struct node *n, uint16_t id)
{
    /* a witness holds no data */
    bool witness = node_row(n, id)->witness && id != n->identity.node;
    return node_is_member(n, id) && node_row(n, id)->state != RING_NODE_DEAD && !witness;
}

/* A callback for a range of slots; `lo` and `hi` are inclusive. */
typedef void range_each(void *ctx, struct group *g, int lo, int hi);

/* Visits the slot range of each group, in slot order. With `by_node`, visits instead the maximal
 * ranges that `node` leads. Returns the number of ranges; `each` may be NULL. */
static size_t ranges_of(struct node *n, bool by_node, uint16_t node, range_each *each, void *ctx)
{
    size_t count = 0;
    if (!n->group_count) return 0; /* the node has not joined a cluster yet */
    SLOT_RANGE_FOR_EACH (range, n, 0, SLOT_COUNT) {
        struct group *g = group_of(n, range.group);
        uint16_t leader = group_master(g);
        while (by_node && range.hi < SLOT_COUNT &&
               group_master(group_at_slot(n, range.hi)) == leader)
            range.hi = slot_range_at(n, range.hi, SLOT_COUNT).hi;
        if (by_node && leader != node) continue;
        count++;
        if (each) each(ctx, g, range.lo, range.hi - 1);
    }
    return count;
}

static void count_leaderless(void *ctx, struct group *g, int lo, int hi)
{
    uint32_t *leaderless = ctx;
    if (!availability_is_outage(g)) return;
    leaderless[0]++;
    leaderless[1] += (uint32_t)(hi - lo + 1);
}

uint32_t cluster_leaderless_groups(struct node *n)
{
    uint32_t leaderless[2] = {0};
    (void)ranges_of(n, false, 0, count_leaderless, leaderless);
    return leaderless[0];
}

bool cluster_has_any_leader(struct node *n)
{
    return cluster_leaderless_groups(n) < ranges_of(n, false, 0, NULL, NULL);
}

/* ---- the server's identity ---- */

bool cluster_mode_enabled(const struct node *n, const struct client *c)
{
    struct bytes users = setting_text(n, SETTING_CLUSTER_CLIENTS);
    if (setting_number(n, SETTING_CLUSTER_ENABLED) || bytes_equal_nocase(users, "yes") ||
        (n->config.redirect && node_has_peers(n)) || (c && c->labels.wants_cluster))
        return true;
    if (!c || !c->user || bytes_equal_nocase(users, "no") || bytes_equal_nocase(users, "auto"))
        return false;
    for (struct bytes name; (name = setting_next_word(&users)).size;)
        if (bytes_equal(name, bytes_str(c->user->name))) return true;
    return false;
}

const char *client_server_mode(const struct client *c)
{
    if (c->labels.on_sentinel_port) return c->node->hooks.port_role->mode;
    return cluster_mode_enabled(c->node, c) ? "cluster" : "standalone";
}

/* Returns false after writing an error if the connection sees a single server. Many libraries take
 * any description of the topology as proof of a cluster, whatever INFO reports, and then refuse or
 * divide commands on several keys. They recognize the first words of the error, which are Redis's.
 */
static bool may_see_topology(struct local_context *l)
{
    bool is_default = bytes_equal_nocase(setting_text(l->n, SETTING_CLUSTER_CLIENTS), "auto");
    if (cluster_mode_enabled(l->n, l->c) || (is_default && l->n->ring.shows_slots)) return true;
    reply_error(l->out, "ERR This instance has cluster support disabled; use a plain client, or "
                        "CONFIG SET cluster-clients yes (or, instead of yes, the ACL users of the "
                        "cluster clients)");
    return false;
}

/* ---- the topology ---- */

static void cluster_info(struct local_context *l)
{
    if (!may_see_topology(l)) return;
    SCOPED_BUF text = {0};
    uint32_t leaderless[2] = {0}, nodes = 0, masters = 0; /* leaderless groups, and their slots */
    size_t groups = ranges_of(l->n, false, 0, count_leaderless, leaderless);
    uint64_t epoch = l->n->ring.epoch; /* at least every config epoch, which is the node id */
    int assigned = groups ? SLOT_COUNT : 0;
    NODE_FOR_EACH (l->n, i) {
        if (i > epoch) epoch = i;
        nodes += is_shown(l->n, i);
        masters += is_shown(l->n, i) && ranges_of(l->n, true, i, NULL, NULL);
    }
    buf_printf(&text,
               "cluster_enabled:%d\r\ncluster_state:%s\r\ncluster_slots_assigned:%d\r\ncluster_"
               "slots_ok:%u\r\ncluster_slots_pfail:0\r\ncluster_slots_fail:%u\r\n",
               cluster_mode_enabled(l->n, l->c), leaderless[0] || !groups ? "fail" : "ok", assigned,
               (uint32_t)assigned - leaderless[1], leaderless[1]);
    buf_printf(
        &text,
        "cluster_known_nodes:%u\r\ncluster_size:%u\r\ncluster_current_epoch:%llu\r\ncluster_my_"
        "epoch:%llu\r\ncluster_groups:%zu\r\ncluster_groups_without_leader:%u\r\n",
        nodes, masters, (unsigned long long)epoch, (unsigned long long)l->n->identity.node, groups,
        leaderless[0]);
    reply_verbatim(l->out, buf_bytes(&text));
}

static void reply_node_info(const struct client *c, uint16_t id, struct reply *out)
{
    struct node_info p = node_info_of(c, id);
    reply_array(out, 4);
    reply_bulk_str(out, p.host);
    reply_i64(out, p.port);
    reply_bulk_str(out, p.id);
    if (!p.zone[0]) return reply_array(out, 0);
    reply_map(out, 1);
    reply_bulk_str(out, "availability-zone");
    reply_bulk_str(out, p.zone);
}

/* Lists only reachable voters, because clients keep using a node for as long as the slot map names
 * it. */
static bool is_follower(const struct group *g, int m)
{
    const struct paxos_member *it = &g->config.member[m];
    return it->node != group_master(g) && it->role == PAXOS_VOTER &&
           node_is_reachable(g->node, it->node);
}

/* Writes one entry of CLUSTER SLOTS: the range, its leader and, if `replicas` is set, its
 * followers. */
static void reply_range(const struct client *c, struct reply *out, struct group *g, int lo, int hi,
                        bool replicas)
{
    uint16_t leader = group_master(g);
    size_t others = 0;
    for (int m = 0; replicas && m < g->config.count; m++) others += is_follower(g, m);
    reply_array(out, 3 + others);
    reply_i64(out, lo);
    reply_i64(out, hi);
    reply_node_info(c, leader, out);
    for (int m = 0; others && m < g->config.count; m++)
        if (is_follower(g, m)) reply_node_info(c, g->config.member[m].node, out);
}

/* The state for building the reply of CLUSTER SLOTS. A node leads some groups and follows others.
 * However, redis-py takes a node's role from the first entry that names it, and sends DBSIZE and
 * SCAN only to masters. With --redirect moved, each node covers only the groups that it leads, so
 * the reply starts with one entry per leader, which has its first slot and no followers. */
struct slots {
    const struct client *client;
    struct buf text;
    struct reply out; /* writes to `text` */
    size_t count;
    bool leaders; /* true in the first pass, which writes each leader's first slot */
    bool *seen;   /* indexed by node id */
};

static void slots_range(void *ctx, struct group *g, int lo, int hi)
{
    struct slots *s = ctx;
    bool first = s->seen && s->seen[node_position(group_master(g))] != s->leaders;
    if (first) s->seen[node_position(group_master(g))] = s->leaders;
    if (s->leaders && !first) return;
    if (s->leaders)
        hi = lo;
    else
        lo += first;
    if (lo > hi) return;
    reply_range(s->client, &s->out, g, lo, hi, !s->leaders);
    s->count++;
}

static void cluster_slots(struct local_context *l)
{
    if (!may_see_topology(l)) return;
    struct slots s = {l->c, .out = {&s.text, l->out->version}};
    if (l->n->config.redirect) {
        s.seen = mem_zalloc(NODE_POSITIONS + 1);
        s.leaders = true;
        ranges_of(l->n, false, 0, slots_range, &s);
        s.leaders = false;
    }
    ranges_of(l->n, false, 0, slots_range, &s);
    reply_array(l->out, s.count);
    buf_append_bytes(l->out->out, buf_bytes(&s.text));
    buf_deinit(&s.text);
    mem_free(s.seen);
}

static void range_text(void *ctx, struct group *g, int lo, int hi)
{
    (void)g;
    if (lo == hi)
        buf_printf(ctx, " %d", lo);
    else
        buf_printf(ctx, " %d-%d", lo, hi);
}

static void cluster_node_line(const struct client *c, uint16_t id, struct buf *text)
{
    struct node *n = c->node;
    struct node_info p = node_info_of(c, id);
    buf_printf(text, "%s %s:%lld@%lld %smaster%s - 0 %lld %u %s", p.id, p.host, (long long)p.port,
               (long long)p.bus, id == n->identity.node ? "myself," : "", p.up ? "" : ",fail",
               (long long)n->wall_ms, id, p.up ? "connected" : "disconnected");
    ranges_of(n, true, id, range_text, text);
    buf_append_bytes(text, BYTES("\n"));
}

static void cluster_nodes(struct local_context *l)
{
    if (!may_see_topology(l)) return;
    SCOPED_BUF text = {0};
    NODE_FOR_EACH (l->n, id)
        if (is_shown(l->n, id)) cluster_node_line(l->c, id, &text);
    reply_verbatim(l->out, buf_bytes(&text));
}

static void range_pair(void *ctx, struct group *g, int lo, int hi)
{
    (void)g;
    reply_i64(ctx, lo);
    reply_i64(ctx, hi);
}

static void shard_node(const struct client *c, uint16_t id, bool master, struct reply *out)
{
    struct node_info p = node_info_of(c, id);
    reply_map(out, p.zone[0] ? 8 : 7);
    reply_bulk_str(out, "id");
    reply_bulk_str(out, p.id);
    reply_bulk_str(out, "port");
    reply_i64(out, p.port);
    reply_bulk_str(out, "ip");
    reply_bulk_str(out, p.host);
    reply_bulk_str(out, "endpoint");
    reply_bulk_str(out, p.host);
    reply_bulk_str(out, "role");
    reply_bulk_str(out, master ? "master" : "replica");
    reply_bulk_str(out, "replication-offset");
    reply_i64(out, 0);
    reply_bulk_str(out, "health");
    reply_bulk_str(out, p.up ? "online" : "fail");
    if (p.zone[0]) {
        reply_bulk_str(out, "availability-zone");
        reply_bulk_str(out, p.zone);
    }
}

static void cluster_shards(struct local_context *l)
{
    if (!may_see_topology(l)) return;
    size_t count = 0;
    NODE_FOR_EACH (l->n, id) count += is_shown(l->n, id);
    reply_array(l->out, count);
    NODE_FOR_EACH (l->n, id) {
        if (!is_shown(l->n, id)) continue;
        reply_map(l->out, 2);
        reply_bulk_str(l->out, "slots");
        reply_array(l->out, 2 * ranges_of(l->n, true, id, NULL, NULL));
        ranges_of(l->n, true, id, range_pair, l->out);
        reply_bulk_str(l->out, "nodes");
        reply_array(l->out, 1);
        shard_node(l->c, id, true, l->out);
    }
}

static void cluster_links(struct local_context *l)
{
    if (!may_see_topology(l)) return;
    size_t count = 0;
    NODE_FOR_EACH (l->n, id)
        if (node_peer(l->n, id))
            count += (node_peer(l->n, id)->out != NULL) + (node_peer(l->n, id)->in != NULL);
    reply_array(l->out, count);
    NODE_FOR_EACH (l->n, id) {
        for (int to = 0; node_peer(l->n, id) && to < 2; to++) {
            struct io_conn *c = to ? node_peer(l->n, id)->out : node_peer(l->n, id)->in;
            if (!c) continue;
            struct node_info p = node_info_of(l->c, id);
            reply_map(l->out, 6);
            reply_bulk_str(l->out, "direction");
            reply_bulk_str(l->out, to ? "to" : "from");
            reply_bulk_str(l->out, "node");
            reply_bulk_str(l->out, p.id);
            reply_bulk_str(l->out, "create-time");
            reply_i64(l->out, 0);
            reply_bulk_str(l->out, "events");
            reply_bulk_str(l->out, "rw");
            reply_bulk_str(l->out, "send-buffer-allocated");
            reply_i64(l->out, (int64_t)c->out.capacity);
            reply_bulk_str(l->out, "send-buffer-used");
            reply_i64(l->out, (int64_t)c->out.size);
        }
    }
}

/* Returns the id of the node with this Redis Cluster name, or 0 after writing an error. */
static uint16_t node_named(const struct client *c, struct bytes name, struct reply *out)
{
    struct node *n = c->node;
    NODE_FOR_EACH (n, id)
        if (is_shown(n, id) && bytes_equal(name, bytes_str(node_info_of(c, id).id))) return id;
    reply_errorf(out, "ERR Unknown node %.*s", (int)(name.size < 64 ? name.size : 64),
                 (const char *)name.data);
    return 0;
}

/* Returns true if node `id` has a data replica of a group that `master` leads. */
static bool follows(struct node *n, uint16_t id, uint16_t master)
{
    for (uint32_t i = 0; i < n->group_count && id != master; i++) {
        const struct group *g = n->group[i];
        if (g->row.state == RING_GROUP_SERVING && group_master(g) == master &&
            group_replica_on(g, id) && !node_row(n, id)->witness)
            return true;
    }
    return false;
}

static void cluster_replicas(struct local_context *l)
{
    if (!may_see_topology(l)) return;
    SCOPED_BUF text = {0};
    size_t count = 0;
    uint16_t master = node_named(l->c, l->a->v[2], l->out);
    if (!master) return;
    NODE_FOR_EACH (l->n, id) count += is_shown(l->n, id) && follows(l->n, id, master);
    reply_array(l->out, count);
    NODE_FOR_EACH (l->n, id) {
        if (!is_shown(l->n, id) || !follows(l->n, id, master)) continue;
        buf_clear(&text);
        cluster_node_line(l->c, id, &text);
        reply_bulk(l->out, bytes_of(text.data, text.size - 1));
    }
}

static void cluster_failures(struct local_context *l)
{
    uint16_t id = node_named(l->c, l->a->v[2], l->out);
    if (id) reply_i64(l->out, !node_is_reachable(l->n, id));
}

/* ---- unsupported reconfiguration commands ---- */

#define TEXT_SLOTS                                                                                 \
    "synod does not assign slots manually, because they belong to groups; use `synod group "       \
    "split` to split a group, or `synod group move` to move a replica"

static void cluster_unsupported(struct local_context *l)
{
    reply_errorf(l->out, "ERR %s", l->handler->text);
}

/* CLUSTER FORGET and CLUSTER RESET. The handler's variant is the index of the argument that names
 * the node, or 0 for this node. */
static void cluster_forget_unsupported(struct local_context *l)
{
    uint16_t id = l->handler->variant ? node_named(l->c, l->a->v[l->handler->variant], l->out)
                                      : l->n->identity.node;
    if (!id && l->handler->variant) return;
    reply_errorf(l->out,
                 "ERR this command is not supported; to remove the node, run `synod node drain "
                 "%u`, and once it is empty, `synod node remove %u`",
                 id, id);
}

static void cluster_myid(struct local_context *l)
{
    reply_bulk_str(l->out, node_info_of(l->c, l->n->identity.node).id);
}

static void cluster_keyslot(struct local_context *l)
{
    reply_i64(l->out, node_slot(l->n, l->a->v[2]));
}

static void cluster_epoch(struct local_context *l)
{
    char epoch[32];
    snprintf(epoch, sizeof epoch, "STILL %llu", (unsigned long long)l->n->ring.epoch);
    reply_simple(l->out, epoch);
}

const struct local_handler cluster_handlers[] = {
    {"cluster|info", cluster_info},
    {"cluster|slots", cluster_slots},
    {"cluster|shards", cluster_shards},
    {"cluster|nodes", cluster_nodes},
    {"cluster|links", cluster_links},
    {"cluster|replicas", cluster_replicas},
    {"cluster|slaves", cluster_replicas},
    {"cluster|count-failure-reports", cluster_failures},
    {"cluster|myid", cluster_myid},
    {"cluster|myshardid", cluster_myid},
    {"cluster|keyslot", cluster_keyslot},
    {"cluster|bumpepoch", cluster_epoch},
    {"cluster|reset", cluster_forget_unsupported},
    {"cluster|forget", cluster_forget_unsupported, 2},
    {"cluster|addslots", cluster_unsupported, .text = TEXT_SLOTS},
    {"cluster|addslotsrange", cluster_unsupported, .text = TEXT_SLOTS},
    {"cluster|delslots", cluster_unsupported, .text = TEXT_SLOTS},
    {"cluster|delslotsrange", cluster_unsupported, .text = TEXT_SLOTS},
    {"cluster|setslot", cluster_unsupported, .text = TEXT_SLOTS},
    {"cluster|flushslots", cluster_unsupported, .text = TEXT_SLOTS},
    {"cluster|failover", cluster_unsupported,
     .text = "CLUSTER FAILOVER is not supported, because failover is automatic; to move a "
             "leadership, run `synod group transfer GROUP NODE`"},
    {"cluster|meet", cluster_unsupported,
     .text = "CLUSTER MEET is not supported; to add a node, start it with `synod server --data DIR "
             "--seeds HOST:PORT`, giving the peer address of any existing node"},
    {"cluster|replicate", cluster_unsupported,
     .text = "CLUSTER REPLICATE is not supported, because replicas are placed automatically; to "
             "move one, run `synod group move GROUP FROM TO`"},
    {"cluster|set-config-epoch", cluster_unsupported,
     .text = "CLUSTER SET-CONFIG-EPOCH is not supported, because the epoch increases automatically "
             "with each change of the cluster map"},
    {0},
};
