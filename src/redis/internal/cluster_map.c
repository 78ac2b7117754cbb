/* SYNOD MAP, NODE, GROUP and SET: the commands that change the cluster map (ring/ring.h).
 *
 * The leader of group 0 evaluates them like any other command, so a change is replicated and
 * linearizable, and its reply is sent once it is chosen. Every check comes before the first write.
 *
 * SYNOD MAP is internal. It is sent by a joining node, by a leader that reports its group's
 * members, and by the placement driver (node/cluster/placement_driver.c). The other commands are
 * for operators. */
#include "base/array.h"
#include "redis/acl/users.h"
#include "redis/command/multi.h"
#include "redis/command/idempotency.h"
#include "redis/internal/cluster_map_rows.h"
#include "redis/protocol/lost_keys_error.h"

#include <string.h>

#define ERR_BAD_ROW                                                                                \
    "ERR malformed cluster map row in an internal SYNOD MAP request; this is a bug in synod"

static bool text_arg(struct bytes from, char *to, size_t size)
{
    if (from.size >= size || (from.size && memchr(from.data, 0, from.size))) return false;
    memset(to, 0, size);
    if (from.size) memcpy(to, from.data, from.size);
    return true;
}

/* Ends the holds that the group's new target contradicts. */
static void fit_hold_to_target(struct ring_group *g)
{
    if (!ring_group_is_target(g, g->hold.moving_to)) g->hold.moving_to = 0;
    if (!ring_group_is_target(g, g->leader)) g->hold.leader_until_ms = 0;
}

/* ---- commands sent by nodes ---- */

/* MAP BOOT row...: writes the first map of a cluster. The node and group rows are written only if
 * there is no map yet. */
static void map_boot(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct ring_row row;
    enum row_found found = map_get_row(v, RING_ROW_SETTINGS, 0, &row);
    if (found == ROW_MISS) return;
    struct map_change c = {.v = v, .out = out};
    for (uint32_t i = 3; i < a->count; i++) {
        if (!ring_row_decode(a->v[i], &row)) {
            reply_error(out, ERR_BAD_ROW);
            return;
        }
        if (row.type == RING_ROW_SETTINGS) c.settings = row.settings;
    }
    c.settings.erasure = (struct ring_erasure){.revision = 1, .since_ms = v->wall_ms};
    for (uint32_t i = 3; i < a->count && found == ROW_ABSENT; i++)
        if (ring_row_decode(a->v[i], &row) && row.type != RING_ROW_SETTINGS) map_put_row(&c, &row);
    map_change_end(&c);
    reply_ok(out);
}

struct join_search {
    const struct ring_node *joining;
    /* existing nodes with the same disk id, and with the same address but another disk */
    struct ring_node same_disk, same_address;
    int64_t own_id, id_floor;            /* see map_join */
    uint16_t holder[NODE_POSITIONS + 1]; /* by position: the id in the map, or 0 */
    uint64_t host[NODE_POSITIONS + 1];   /* by position; 0 for a removed node */
    struct node_set occupied;            /* the nodes that are not removed, or that a group lists */
};

static void join_visit_group(void *ctx, const struct ring_group *g)
{
    struct join_search *j = ctx;
    if (g->state == RING_GROUP_FREE) return;
    for (int i = 0; i < g->config.count; i++) node_set_add(&j->occupied, g->config.member[i].node);
    for (int i = 0; i < g->target_count; i++) node_set_add(&j->occupied, g->target[i]);
}

static void join_visit(void *ctx, const struct ring_node *n)
{
    struct join_search *j = ctx;
    j->holder[node_position(n->id)] = n->id;
    if (n->state != RING_NODE_REMOVED) node_set_add(&j->occupied, n->id);
    if (n->state != RING_NODE_REMOVED) j->host[node_position(n->id)] = n->lane.host;
    bool claimed = n->disk || strcmp(n->peer, j->joining->peer) != 0;
    if (n->disk == j->joining->disk || !claimed)
        j->same_disk = *n;
    else if (n->state != RING_NODE_REMOVED && strcmp(n->peer, j->joining->peer) == 0)
        j->same_address = *n;
}

/* Gives `n` the lowest unused id whose position is free. Returns false after an error reply. */
static bool join_choose_id(struct map_change *c, const struct join_search *j, struct ring_node *n)
{
    int64_t first = j->id_floor > c->settings.next_node ? j->id_floor : c->settings.next_node;
    for (int64_t id = first; id <= NODE_ID_MAX && id < first + NODE_POSITIONS; id++) {
        n->id = (uint16_t)id;
        if (node_set_has(j->occupied, n->id)) continue;
        return true;
    }
    if (first + NODE_POSITIONS - 1 <= NODE_ID_MAX)
        reply_errorf(c->out,
                     "FULL cannot join: this cluster has %d nodes, which is the limit; remove one "
                     "with `synod node remove` first",
                     NODE_POSITIONS);
    else
        reply_errorf(c->out,
                     "FULL cannot join: this cluster has used all of its %d node ids; export the "
                     "data and restore it into a new cluster",
                     NODE_ID_MAX);
    return false;
}

/* Returns true if the host has a node other than the joining one. */
static bool join_has_lanes(const struct join_search *j, uint64_t host)
{
    for (uint16_t position = 1; position <= NODE_POSITIONS && host; position++)
        if (j->host[position] == host && position != node_position(j->same_disk.id)) return true;
    return false;
}

/* Two nodes that may hold replicas never become lanes of one host, or cease to be. A new lane
 * therefore waits until the map has the host of lane 0. Returns false after an error reply. */
static bool join_check_host(struct map_change *c, const struct join_search *j, struct ring_node *n)
{
    const struct ring_node *old = &j->same_disk;
    if (!n->lane.host) n->lane.host = old->lane.host;
    bool is_known = join_has_lanes(j, n->lane.host);
    if (!old->id && n->lane.index && !is_known)
        reply_failf(c->out, FAILURE_TRYAGAIN,
                    "lane 0 of this host is not a member of the cluster yet");
    else if (old->id && old->lane.host != n->lane.host &&
             (is_known || join_has_lanes(j, old->lane.host)))
        reply_failf(c->out, FAILURE_UNSAFE_CHANGE,
                    "node %u belongs to another host; put its data directory back, with "
                    "the file `host`, or remove the node and empty the directory",
                    old->id);
    else
        return true;
    return false;
}

static void join_rows(struct map_change *c, struct join_search *j, struct ring_node *n)
{
    if (j->same_disk.id) {
        n->id = j->same_disk.id;
        n->state = j->same_disk.state;
        n->drained = j->same_disk.drained;
        n->witness = j->same_disk.witness;
        n->since_ms = j->same_disk.since_ms;
        /* The node's own capacity counts only the first time. Later only NODE CAPACITY changes
         * it. */
        if (j->same_disk.client[0]) n->capacity = j->same_disk.capacity;
    } else {
        c->settings.next_node = n->id + 1;
        n->state = RING_NODE_JOINING;
        n->since_ms = c->v->now_ms;
    }
    if (n->lane.surplus != j->same_disk.lane.surplus) map_set_drained(c, n, n->lane.surplus);
    bool again = j->same_disk.id && j->same_address.state == RING_NODE_DEAD &&
                 !strcmp(j->same_disk.peer, n->peer);
    if (j->same_disk.id && j->same_address.id &&
        !again) { /* an address changed; the other node will report its new one */
        j->same_address.peer[0] = 0;
        map_put_node(c, &j->same_address);
        /* the previous node at this address has lost its disk */
    } else if (j->same_address.id && j->same_address.state != RING_NODE_DEAD) {
        j->same_address.drained =
            j->same_address.state == RING_NODE_DRAINING || j->same_address.drained;
        j->same_address.state = RING_NODE_DEAD;
        j->same_address.since_ms = c->v->now_ms;
        map_put_node(c, &j->same_address);
    }
    map_put_node(c, n);
}

static bool join_parse(const struct cmd_args *a, struct ring_node *n, struct join_search *j)
{
    int64_t disk, capacity;
    uint32_t end = arg_is(a, 9, "ids") ? 12 : 9;
    if (end > 9 && arg_is(a, end, "lane") && a->count > end + 1) {
        struct reader lane = reader_of(a->v[end + 1]);
        ring_lane_decode(&lane, &n->lane);
        if (lane.bad) return false;
        end += 2;
    }
    n->witness = arg_is(a, end, "witness");
    if (a->count != end + n->witness || !bytes_to_i64(a->v[3], &disk) ||
        !bytes_to_i64(a->v[4], &capacity) || capacity < 1 || capacity > 1000000)
        return false;
    n->disk = (uint64_t)disk;
    n->capacity = (uint32_t)capacity;
    if (end > 9 && (!bytes_to_i64(a->v[10], &j->own_id) || !bytes_to_i64(a->v[11], &j->id_floor) ||
                    j->own_id < 0 || j->own_id > NODE_ID_MAX || j->id_floor > NODE_ID_MAX + 1))
        return false;
    return text_arg(a->v[5], n->peer, sizeof n->peer) && n->peer[0] &&
           text_arg(a->v[6], n->client, sizeof n->client) &&
           text_arg(a->v[7], n->http, sizeof n->http) && text_arg(a->v[8], n->zone, sizeof n->zone);
}

/* MAP JOIN disk capacity peer client http zone [ids own floor [lane record]] [witness]: replies
 * with the node id for this data directory, which may be new or already known. A new directory at
 * the address of a node that is down replaces that node. The old node is declared dead at once,
 * because its disk is probably lost.
 *
 * `own` is the id that the directory already has, or 0. It identifies a removed node whose row a
 * later node has overwritten. A new id is at least `floor`, because the sender may know of ids that
 * this map has lost in an unsafe recovery. */
static void map_join(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    struct ring_node n = {0};
    struct join_search j = {.joining = &n};
    if (!map_change_begin(&c, v, out)) return;
    if (!join_parse(a, &n, &j)) {
        reply_error(out, ERR_SYNTAX);
        return;
    }
    struct map_visitor visitor = {.node = join_visit, .group = join_visit_group, .ctx = &j};
    if (!map_visit(v, &visitor)) return;
    bool succeeded = j.holder[node_position((uint16_t)j.own_id)] > j.own_id;
    if (succeeded || j.same_disk.state == RING_NODE_REMOVED)
        reply_errorf(out,
                     "REMOVED node %u was removed from this cluster; to join as a new node, start "
                     "with an empty data directory",
                     succeeded ? (unsigned)j.own_id : j.same_disk.id);
    else if (!j.same_disk.id && j.same_address.id && ring_node_is_live(&j.same_address))
        reply_errorf(
            out, "INUSE node %u is still running at %s; give the new node a different peer address",
            j.same_address.id, n.peer);
    else if (join_check_host(&c, &j, &n) && (j.same_disk.id || join_choose_id(&c, &j, &n))) {
        join_rows(&c, &j, &n);
        map_change_end(&c);
        reply_i64(out, n.id);
    }
}

/* MAP STATE id state: the placement driver records whether a node is serving, down or dead. */
static void map_state(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    struct ring_node n;
    int64_t id, state;
    if (!map_change_begin(&c, v, out) || !arg_i64(&c, a, 3, &id) || !arg_i64(&c, a, 4, &state) ||
        !map_get_node(&c, id, &n))
        return;
    if (state < RING_NODE_JOINING || state > RING_NODE_DEAD || n.state == RING_NODE_REMOVED) {
        reply_error(out, ERR_SYNTAX);
        return;
    }
    /* Two successive drivers may both report a node's return, which must not cancel its drain. */
    if (n.state != state && !(state == RING_NODE_SERVING && ring_node_is_live(&n))) {
        bool unreachable = state == RING_NODE_DOWN || state == RING_NODE_DEAD;
        if (unreachable)
            n.drained |= n.state == RING_NODE_DRAINING;
        else if (n.drained && state == RING_NODE_SERVING) {
            state = RING_NODE_DRAINING;
            n.drained = false;
        }
        n.state = (uint8_t)state;
        n.since_ms = v->now_ms;
        map_put_node(&c, &n);
        map_change_end(&c);
    }
    reply_ok(out);
}

/* MAP REPORT row: a leader reports the configuration of its group. */
static void map_report(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    struct ring_row row;
    struct ring_group g;
    if (!map_change_begin(&c, v, out)) return;
    if (a->count != 4 || !ring_row_decode(a->v[3], &row) || row.type != RING_ROW_GROUP) {
        reply_error(out, ERR_BAD_ROW);
        return;
    }
    if (!map_get_group(&c, row.group.id, &g)) return;
    bool newer = ring_config_is_newer(&row.group.config, row.group.config_position, &g);
    if (newer) {
        g.config = row.group.config;
        g.config_position = row.group.config_position;
        if (!merge_keep_colocated(&c, &g)) return;
    }
    bool reached = g.target_count && ring_group_target_reached(&g, &g.config);
    if (reached && g.hold.moving_to) g.hold.replicas_until_ms = v->now_ms + RING_HOLD_MS;
    if (reached) g.target_count = 0, g.hold.moving_to = 0;
    if (newer || reached) {
        map_put_group(&c, &g);
        map_change_end(&c);
    }
    reply_ok(out);
}

/* `MAP BORN parent at` records that the parent group has split at slot `at`, and that its upper
 * half is now a group. The child gets the parent's members, unless its own leader has already
 * reported. That report must not be overwritten: the members may have changed since the split, and
 * a node that is missing from the recorded configuration deletes its replica. */
static void map_split_done(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    struct ring_group g, child;
    int64_t id, at;
    if (!map_change_begin(&c, v, out) || !arg_i64(&c, a, 3, &id) || !arg_i64(&c, a, 4, &at) ||
        !map_get_group(&c, id, &g))
        return;
    if (g.split_id && g.split_at == at) {
        if (!map_get_group(&c, g.split_id, &child)) return;
        child.slot_lo = (uint16_t)at;
        child.slot_hi = g.slot_hi;
        child.state = RING_GROUP_SERVING;
        if (!child.config_position) child.config = g.config;
        child.hold = g.hold;
        if (g.hold.leader_until_ms) child.leader = g.leader;
        g.slot_hi = (uint16_t)at;
        g.split_id = 0;
        g.split_at = 0;
        map_put_group(&c, &g);
        map_put_group(&c, &child);
        map_change_end(&c);
    }
    reply_ok(out);
}

/* Checks that the group's target has at most one node of each host. Returns false after an error
 * reply, or if data must first be loaded from disk. */
static bool check_target_hosts(struct map_change *c, const struct ring_group *g)
{
    struct ring_node node[PAXOS_MEMBERS_MAX];
    for (int i = 0; i < g->target_count; i++) {
        if (!map_get_node(c, g->target[i], &node[i])) return false;
        for (int k = 0; k < i; k++) {
            if (!ring_same_host(&node[k], &node[i])) continue;
            reply_failf(c->out, FAILURE_UNSAFE_CHANGE,
                        "nodes %u and %u are lanes of one host, which can hold only one "
                        "replica of group %u; choose a node of another host",
                        node[k].id, node[i].id, g->id);
            return false;
        }
    }
    return true;
}

/* MAP RETARGET group epoch node...: sets the nodes that should hold the group's voters. */
static void map_target(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    struct ring_group g;
    struct ring_node n;
    int64_t id, node;
    if (!map_change_begin(&c, v, out) || !arg_i64(&c, a, 3, &id) || !map_get_group(&c, id, &g))
        return;
    const uint32_t first = 5;
    if (a->count <= first || a->count > first + PAXOS_MEMBERS_MAX) {
        reply_error(out, ERR_SYNTAX);
        return;
    }
    if (!map_check_hold_is_known(&c, &g, a, 4)) return;
    g.target_count = 0;
    for (uint32_t i = first; i < a->count; i++) {
        if (!arg_i64(&c, a, i, &node) || !map_get_node(&c, node, &n)) return;
        if (ring_group_is_target(&g, (uint16_t)node)) {
            reply_errorf(
                out, "ERR node %lld is listed twice; a node can hold only one replica of a group",
                (long long)node);
            return;
        }
        g.target[g.target_count++] = (uint16_t)node;
    }
    if (!check_target_hosts(&c, &g)) return;
    fit_hold_to_target(&g);
    map_put_group(&c, &g); /* only the group's leader knows whether the target has been reached */
    map_change_end(&c);
    reply_ok(out);
}

/* MAP LEADER group node [epoch], and the operator's GROUP TRANSFER. The latter holds the leader,
 * and also rewrites the node's row, which ends its probation (node/cluster/map_sync.c). */
static void map_leader(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    struct ring_group g;
    int64_t id, node;
    if (!map_change_begin(&c, v, out) || !arg_i64(&c, a, 3, &id) || !arg_i64(&c, a, 4, &node) ||
        !map_get_group(&c, id, &g))
        return;
    int at = node > 0 && node <= NODE_ID_MAX ? paxos_config_member(&g.config, (uint16_t)node) : -1;
    if (at < 0 || g.config.member[at].role != PAXOS_VOTER) {
        reply_errorf(out,
                     "ERR node %lld has no voting replica of group %lld, so it cannot lead it; run "
                     "`synod group list` to see the replicas",
                     (long long)node, (long long)id);
        return;
    }
    if (!zones_check_leader(&c, &g, (uint16_t)node) || !map_check_hold_is_known(&c, &g, a, 5))
        return;
    struct ring_node target;
    bool by_operator = arg_is(a, 2, "transfer");
    if (by_operator && !map_get_node(&c, node, &target)) return;
    if (by_operator && g.target_count && !ring_group_is_target(&g, target.id))
        return reply_failf(
            out, FAILURE_UNSAFE_CHANGE,
            "the replica of group %u is moving away from node %u; choose another node", g.id,
            target.id);
    if (by_operator) map_put_node(&c, &target);
    if (g.leader != node || by_operator) {
        g.leader = (uint16_t)node;
        g.hold.leader_until_ms = by_operator ? v->now_ms + RING_HOLD_MS : 0;
        map_put_group(&c, &g);
        map_change_end(&c);
    }
    reply_ok(out);
}

static void cmd_group(struct view *v, const struct cmd_args *a, struct reply *out);

/* MAP MASTER epoch node [group]: names the node as Sentinel's master and as the group's preferred
 * leader, unless the master has changed since Sentinel's `epoch`. A late or repeated request
 * therefore has no effect. */
static void map_master(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    struct ring_node n;
    struct ring_group g = {0};
    int64_t epoch, id;
    if (!map_change_begin(&c, v, out) || !arg_i64(&c, a, 3, &epoch) || !arg_i64(&c, a, 4, &id) ||
        !map_get_node(&c, id, &n))
        return;
    if (a->count > 5 && (!arg_i64(&c, a, 5, &id) || !map_get_group(&c, id, &g))) return;
    if (n.witness) return reply_error(out, ERR_SYNTAX);
    if ((uint64_t)epoch == c.settings.sentinel.epoch) {
        c.settings.sentinel = (struct ring_sentinel){n.id, c.settings.sentinel.epoch + 1};
        c.settings.epoch++;
        c.changed = true;
        if (g.leader != n.id) g.hold.leader_until_ms = 0;
        g.leader = n.id;
        if (paxos_config_member(&g.config, n.id) >= 0) map_put_group(&c, &g);
    }
    map_change_end_with_epoch(&c);
    reply_ok(out);
}

/* MAP BACKUP id: names the cluster's backup archive, unless it has a name already. */
static void map_backup(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    int64_t id;
    if (!map_change_begin(&c, v, out) || !arg_i64(&c, a, 3, &id)) return;
    if (id <= 0) return reply_error(out, ERR_SYNTAX);
    if (!c.settings.backup_id) {
        c.settings.backup_id = (uint64_t)id;
        c.settings.epoch++;
        c.changed = true;
        map_change_end(&c);
    }
    reply_ok(out);
}

/* MAP CUSTODY id record: replaces the name of the backup archive and the struct ring_custody, if
 * the record is the next revision. A sender with an outdated map therefore changes nothing. Replies
 * with 1 if it did, and otherwise with 0. */
static void map_custody(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    struct ring_custody custody;
    int64_t id;
    if (!map_change_begin(&c, v, out) || !arg_i64(&c, a, 3, &id)) return;
    struct reader in = reader_of(a->count == 5 ? a->v[4] : BYTES(""));
    ring_custody_decode(&in, &custody);
    if (id <= 0 || in.bad) return reply_error(out, ERR_SYNTAX);
    bool is_next = custody.revision == c.settings.custody.revision + 1;
    if (is_next) {
        c.settings.backup_id = (uint64_t)id;
        c.settings.custody = custody;
        c.settings.epoch++;
        c.changed = true;
        map_change_end(&c);
    }
    reply_i64(out, is_next);
}

/* MAP ERASURE record: replaces the struct ring_erasure, and replies like MAP CUSTODY. */
static void map_erasure(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    struct ring_erasure erasure;
    struct reader in = reader_of(a->count == 4 ? a->v[3] : BYTES(""));
    if (!map_change_begin(&c, v, out)) return;
    ring_erasure_decode(&in, &erasure);
    if (in.bad) return reply_error(out, ERR_SYNTAX);
    bool is_next = erasure.revision == c.settings.erasure.revision + 1;
    if (is_next) {
        c.settings.erasure = erasure;
        c.settings.epoch++;
        c.changed = true;
        map_change_end(&c);
    }
    reply_i64(out, is_next);
}

/* MAP LEVEL n: raises the cluster version to n, which all nodes support. */
static void map_cluster_version(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    int64_t version;
    if (!map_change_begin(&c, v, out) || !arg_i64(&c, a, 3, &version)) return;
    if (version > c.settings.cluster_version && version <= UINT8_MAX) {
        c.settings.cluster_version = (uint8_t)version;
        c.settings.epoch++;
        c.changed = true;
        map_change_end(&c);
    }
    reply_ok(out);
}

/* SYNOD MAP EPOCH changes nothing. Its reply has an epoch that covers all completed changes. */
static void map_epoch(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    (void)a;
    if (!map_change_begin(&c, v, out)) return;
    map_change_end_with_epoch(&c);
    reply_ok(out);
}

static void collect_node(void *ctx, const struct ring_node *n)
{
    buf_append(ctx, n, sizeof *n);
}

/* Returns the row to write, or nullptr. A group may have made a change that group 0 has lost, so a
 * newer copy of its row stays. A copy with the epoch 0 is a correction by the slots' leader, and
 * wins unless its id now belongs to other slots. */
static struct ring_row *renewed_row(struct ring_row *copy, struct ring_row *stored)
{
    if (copy->type != RING_ROW_GROUP) return stored ? stored : copy;
    if (copy->group.epoch)
        return stored && copy->group.epoch <= stored->group.epoch ? stored : nullptr;
    if (!stored || stored->group.id < copy->group.id) return copy;
    bool is_same =
        stored->group.id == copy->group.id && stored->group.slot_lo == copy->group.slot_lo;
    return is_same && !ring_is_merged_away(&stored->group) ? copy : stored;
}

/* MAP RENEW epoch row...: writes the map again, with an epoch above `epoch`, so that it replaces
 * that of a history which group 0 has lost. The rows are the sender's copies of the users, the
 * parameters and the groups. */
static void map_renew(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    struct ring_row row, stored;
    SCOPED_BUF nodes = {};
    int64_t epoch;
    if (!map_change_begin(&c, v, out) || !arg_i64(&c, a, 3, &epoch)) return;
    if (epoch < 0) return reply_error(out, ERR_SYNTAX);
    for (uint32_t i = 4; i < a->count; i++) {
        if (!ring_row_decode(a->v[i], &row) ||
            (row.type != RING_ROW_USERS && row.type != RING_ROW_PARAMETERS &&
             row.type != RING_ROW_GROUP))
            return reply_error(out, ERR_BAD_ROW);
        if (row.type == RING_ROW_GROUP && !row.group.epoch && (uint64_t)epoch < c.settings.epoch)
            return reply_error(out, "ERR the correction is for an outdated cluster map");
    }
    if (!map_visit(v, &(struct map_visitor){.node = collect_node, .ctx = &nodes})) return;
    c.settings.epoch = u64_max(c.settings.epoch, (uint64_t)epoch);
    /* A node may have cached the lost history's code under any count that changes can reach. */
    uint64_t unused = (uint64_t)v->now_ms << 16;
    c.settings.library_changes = u64_max(c.settings.library_changes + 1, unused);
    c.settings.script_flushes = u64_max(c.settings.script_flushes + 1, unused);
    for (uint32_t i = 4; i < a->count; i++) {
        (void)ring_row_decode(a->v[i], &row);
        uint32_t id = row.type == RING_ROW_GROUP ? row.group.id : 0;
        auto found = map_get_row(v, row.type, id, &stored);
        if (found == ROW_MISS) return;
        struct ring_row *renewed = renewed_row(&row, found == ROW_FOUND ? &stored : nullptr);
        if (renewed) map_put_row(&c, renewed);
        if (id < RING_GROUPS_MAX && id >= c.settings.next_group) c.settings.next_group = id + 1;
    }
    for (size_t at = 0; at < nodes.size; at += sizeof(struct ring_node))
        map_put_node(&c, (const struct ring_node *)(const void *)(nodes.data + at));
    map_change_end(&c);
    reply_ok(out);
}

static void cmd_map(struct view *v, const struct cmd_args *a, struct reply *out)
{
    static const struct {
        const char *name;
        void (*fn)(struct view *v, const struct cmd_args *a, struct reply *out);
    } part[] = {{"boot", map_boot},
                {"join", map_join},
                {"state", map_state},
                {"report", map_report},
                {"born", map_split_done},
                {"leader", map_leader},
                {"split", cmd_group},
                {"merge", map_merge},
                {"sealed", map_sealed},
                {"open", map_open},
                {"merged", map_merged},
                {"goal", map_goal},
                {"level", map_cluster_version},
                {"users", map_users},
                {"master", map_master},
                {"config", map_config},
                {"backup", map_backup},
                {"custody", map_custody},
                {"erasure", map_erasure},
                {"zones", map_leader_zones},
                {"survive", map_survive_zone},
                {"epoch", map_epoch},
                {"renew", map_renew},
                {"retarget", map_target},
                {"certificate", map_certificate}};
    for (size_t i = 0; i < COUNT_OF(part); i++) {
        if (!arg_is(a, 2, part[i].name)) continue;
        part[i].fn(v, a, out);
        return;
    }
    reply_error(out, ERR_SYNTAX);
}

/* ---- operator commands on groups ---- */

static void group_move(struct map_change *c, struct ring_group *g, const struct cmd_args *a)
{
    struct ring_node n, old;
    int64_t from, to;
    if (!arg_i64(c, a, 4, &from) || !arg_i64(c, a, 5, &to) || !map_get_node(c, to, &n)) return;
    if (!map_check_group_idle(c, g)) return;
    if (c->v->lost_groups && map_get(c->v->lost_groups, g->id))
        return reply_lost_keys(c->out, "move a replica of the group");
    int at = from > 0 && from <= NODE_ID_MAX ? paxos_config_member(&g->config, (uint16_t)from) : -1;
    if (at < 0)
        return reply_errorf(c->out,
                            "ERR node %lld has no replica of group %u to move; run `synod group "
                            "list` to see the replicas",
                            (long long)from, g->id);
    if (n.state != RING_NODE_SERVING)
        return reply_failf(c->out, FAILURE_UNSAFE_CHANGE,
                           "node %lld is not serving, so it cannot receive a replica of "
                           "group %u; choose another node",
                           (long long)to, g->id);
    if (paxos_config_member(&g->config, n.id) >= 0)
        return reply_errorf(c->out,
                            "ERR node %lld already has a replica of group %u; choose another node",
                            (long long)to, g->id);
    if (!map_get_node(c, from, &old)) return;
    if (!ring_can_add_replica(&g->config)) {
        reply_failf(c->out, FAILURE_UNSAFE_CHANGE,
                    "group %u has used all its replica ids, so its replicas cannot be "
                    "moved; see docs/reference/limits.md",
                    g->id);
        return;
    }
    if (n.witness != old.witness) {
        reply_failf(c->out, FAILURE_UNSAFE_CHANGE, "node %u is a witness node, and %s",
                    n.witness ? n.id : old.id,
                    n.witness ? "cannot receive a data replica; choose a data node"
                              : "its replica can move only to another witness node");
        return;
    }
    for (int i = 0; i < g->config.count; i++)
        g->target[g->target_count++] = i == at ? n.id : g->config.member[i].node;
    if (!check_target_hosts(c, g) || !zones_check_target(c, g, "choose a node in another zone"))
        return;
    g->hold.moving_to = n.id;
    fit_hold_to_target(g);
    map_put_group(c, g);
    map_change_end(c);
    reply_ok(c->out);
}

static void group_split(struct map_change *c, struct ring_group *g, const struct cmd_args *a)
{
    int64_t at = (g->slot_lo + g->slot_hi) / 2;
    uint32_t id;
    if (a->count > 4 && !arg_i64(c, a, 4, &at)) return;
    if (!map_check_group_idle(c, g)) return;
    if (c->v->lost_groups && map_get(c->v->lost_groups, g->id))
        return reply_lost_keys(c->out, "split the group");
    if (at <= g->slot_lo || at >= g->slot_hi) {
        reply_errorf(c->out,
                     "ERR group %u has slots %u to %u; the split slot must be in that range and "
                     "above its first slot",
                     g->id, g->slot_lo, g->slot_hi - 1);
    } else if (map_new_group_id(c, &id)) {
        struct ring_group child = {
            .id = id, .state = RING_GROUP_CREATING, .slot_lo = (uint16_t)at, .slot_hi = g->slot_hi};
        g->split_id = child.id;
        g->split_at = (uint16_t)at;
        map_put_group(c, g);
        map_put_group(c, &child);
        map_change_end(c);
        reply_i64(c->out, child.id);
    }
}

/* SYNOD GROUP MOVE id from to | SPLIT id [slot] | MERGE id | TRANSFER id node */
static void cmd_group(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    struct ring_group g;
    int64_t id;
    if (!map_change_begin(&c, v, out) || !arg_i64(&c, a, 3, &id) || !map_get_group(&c, id, &g))
        return;
    if (arg_is(a, 2, "move") && a->count == 6)
        group_move(&c, &g, a);
    else if (arg_is(a, 2, "split") && a->count <= 5)
        group_split(&c, &g, a);
    else if (arg_is(a, 2, "merge") && a->count == 4)
        map_merge(v, a, out);
    else if (arg_is(a, 2, "transfer") && a->count == 5)
        map_leader(v, a, out);
    else
        reply_error(out, "ERR syntax: SYNOD GROUP MOVE id from to | SPLIT id [slot] | MERGE id | "
                         "TRANSFER id node");
}

static void note_most_replicas(void *ctx, const struct ring_group *g)
{
    uint32_t *most = ctx;
    if (g->state != RING_GROUP_FREE && g->config.count > *most) *most = g->config.count;
    if (g->target_count > *most) *most = g->target_count;
}

/* Returns false after an error reply, or if data must first be loaded from disk. */
static bool check_keeps_copies(struct map_change *c, uint32_t replicas)
{
    uint32_t most = 0;
    if (replicas >= c->settings.replicas) return true;
    if (!map_visit(c->v, &(struct map_visitor){.group = note_most_replicas, .ctx = &most}))
        return false;
    if (most <= replicas) return true;
    reply_failf(c->out, FAILURE_UNSAFE_CHANGE,
                "lowering replicas from %u to %u deletes copies of the data, and the cluster then "
                "survives the loss of %s; to confirm, run `synod set replicas %u --force`",
                c->settings.replicas, replicas, replicas < 3 ? "no node" : "only one node",
                replicas);
    return false;
}

/* SYNOD SET name value [FORCE] */
static void cmd_set(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    int64_t value;
    bool is_forced = arg_is(a, 2, "replicas") && arg_is(a, 4, "force");
    if (a->count != 4u + is_forced) return reply_error(out, ERR_SYNTAX);
    if (!map_change_begin(&c, v, out) || map_set_layout(&c, a) || map_set_zones(&c, a) ||
        !arg_i64(&c, a, 3, &value))
        return;
    bool replicas = arg_is(a, 2, "replicas") && value >= 1 && value <= 5;
    if (replicas && !zones_check_replicas(&c, (uint32_t)value)) return;
    if (replicas && !is_forced && !check_keeps_copies(&c, (uint32_t)value)) return;
    if (replicas)
        c.settings.replicas = (uint32_t)value;
    else if (arg_is(a, 2, "dead-node-timeout-ms") && value >= 1000 && value <= 86400000)
        c.settings.dead_node_timeout_ms = (uint32_t)value;
    else if (arg_is(a, 2, "moves-max") && value >= 0 && value <= RING_GROUPS_MAX)
        c.settings.moves_max = (uint32_t)value;
    else {
        reply_error(
            out, "ERR unknown setting or value out of range; the settings are replicas "
                 "1-5, dead-node-timeout-ms 1000-86400000, moves-max 0-16384 (0 stops all moves), "
                 "groups 1-16384 or auto, layout-period-ms 100-86400000, split-bytes 1024 or more, "
                 "split-busy-percent 1-100, survive node or zone, and leader-zones auto or a list");
        return;
    }
    map_settings_changed(&c);
}

#define SYSTEM(name, arity, flags, fn, summary, syntax)                                            \
    {                                                                                              \
        name, "synod", arity, CMD_SYSTEM | CMD_WRITE | CMD_ADMIN | CMD_NOSCRIPT | (flags), 0, 0,   \
            0, CMD_FANOUT_NONE, fn, "cluster", "synod 0.1",                                        \
            "O(N) where N is the number of nodes and groups", summary, syntax                      \
    }

/* A row for the internal form of a client's MULTI/EXEC (redis/command/multi.h). */
#define TRANSACTION(name, flags, fn, summary, ...)                                                 \
    {                                                                                              \
        name, "synod", -3, CMD_INTERNAL | CMD_NOSCRIPT | (flags), 0, 0, 0, CMD_FANOUT_NONE, fn,    \
            "cluster", "synod 0.1", "Depends on commands in the transaction", summary, "",         \
            __VA_ARGS__                                                                            \
    }

/* The leader's node replaces this reply, because a view does not know the log's positions. */
static void cmd_read_index(struct view *v, const struct cmd_args *a, struct reply *out)
{
    (void)v;
    (void)a;
    reply_ok(out);
}

const struct command ring_commands[] = {
    TRANSACTION("exec", CMD_WRAPPER | CMD_WRITE | CMD_DENYOOM, multi_exec, "Runs a transaction",
                .kind = CMD_IS_BATCH),
    TRANSACTION("exec-free", CMD_WRAPPER | CMD_WRITE, multi_exec,
                "Runs a transaction that is allowed on a full disk", .kind = CMD_IS_BATCH),
    TRANSACTION("exec-read", CMD_WRAPPER | CMD_READONLY, multi_exec, "Runs a read-only transaction",
                .kind = CMD_IS_BATCH),
    SYSTEM("group", -4, 0, cmd_group,
           "Moves a replica of a group, splits the group at a slot, merges it with the next group, "
           "or transfers its leadership",
           "<MOVE id from to | SPLIT id [slot] | MERGE id | TRANSFER id node>"),
    SYSTEM("map", -3, CMD_INTERNAL, cmd_map, "Changes the cluster map on behalf of a node", ""),
    SYSTEM("node", -4, 0, map_node_command,
           "Drains a node with all lanes of its host, cancels a drain, removes them, or sets their "
           "capacity",
           "<DRAIN id | UNDRAIN id | REMOVE id [LANE] | CAPACITY id n>"),
    {"once", "synod", -4, CMD_INTERNAL | CMD_WRAPPER | CMD_NOSCRIPT | CMD_WRITE | CMD_DENYOOM, 0, 0,
     0, CMD_FANOUT_NONE, idempotency_run, "cluster", "synod 0.1", "That of the wrapped command",
     "Runs a request at most once per idempotency token", "", .kind = CMD_IS_ONCE},
    {"once-free", "synod", -4, CMD_INTERNAL | CMD_WRAPPER | CMD_NOSCRIPT | CMD_WRITE, 0, 0, 0,
     CMD_FANOUT_NONE, idempotency_run, "cluster", "synod 0.13", "That of the wrapped command",
     "Like ONCE, for a request that adds no data", "", .kind = CMD_IS_ONCE},
    {"once-last", "synod", -4, CMD_INTERNAL | CMD_WRAPPER | CMD_NOSCRIPT | CMD_WRITE, 0, 0, 0,
     CMD_FANOUT_NONE, idempotency_run, "cluster", "synod 1.0", "That of the wrapped command",
     "Like ONCE, for the last try of a blocking command", "", .blocks_on = 't',
     .kind = CMD_IS_ONCE},
    {"once-wait", "synod", -4, CMD_INTERNAL | CMD_WRAPPER | CMD_NOSCRIPT | CMD_WRITE, 0, 0, 0,
     CMD_FANOUT_NONE, idempotency_run, "cluster", "synod 1.0", "That of the wrapped command",
     "Like ONCE, but stores nothing if a blocking command finds no data", "", .blocks_on = 't',
     .kind = CMD_IS_ONCE},
    {"once-woken", "synod", -4, CMD_INTERNAL | CMD_WRAPPER | CMD_NOSCRIPT | CMD_WRITE, 0, 0, 0,
     CMD_FANOUT_NONE, idempotency_run, "cluster", "synod 1.0", "That of the wrapped command",
     "Like ONCE-WAIT, for a command that has waited", "", .blocks_on = 't', .kind = CMD_IS_ONCE},
    {"read-index", "synod", 5, CMD_INTERNAL | CMD_NOSCRIPT | CMD_READONLY | CMD_GROUP, 0, 0, 0,
     CMD_FANOUT_NONE, cmd_read_index, "cluster", "synod 0.11", "O(N) for N reported reads",
     "Returns the log position from which a follower may serve reads", "",
     .kind = CMD_IS_READ_INDEX},
    SYSTEM("set", -4, 0, cmd_set, "Changes a cluster-wide setting",
           "<replicas | dead-node-timeout-ms | moves-max | groups | layout-period-ms | split-bytes "
           "| split-busy-percent | survive | "
           "leader-zones> value [FORCE]"),
    {"watch", "synod", -3, CMD_INTERNAL | CMD_NOSCRIPT | CMD_READONLY, 2, -1, 1, CMD_FANOUT_NONE,
     multi_watch, "cluster", "synod 0.1", "O(1) for every key",
     "Starts watching keys of one group, and returns their versions", "key [key ...]"},
    {"watch-all", "synod", -3, CMD_INTERNAL | CMD_NOSCRIPT | CMD_READONLY, 2, -1, 1,
     CMD_FANOUT_CONCAT, multi_watch, "cluster", "synod 0.1", "O(1) for every key",
     "Starts watching keys of several groups, and returns their versions", "key [key ...]"},
};
const size_t ring_command_count = COUNT_OF(ring_commands);
