/* Fetches and parses the reply of SYNOD STATUS. */
#include "cli/admin/status_parse.h"

#include "base/array.h"
#include "base/mem.h"

#include <jansson.h>
#include <stdio.h>

#define LEADER_TIMEOUT_MS 1000

/* ---- parsing ---- */

static void text_copy(char *to, size_t size, const char *from)
{
    snprintf(to, size, "%s", from ? from : "");
}

static struct status_backup read_backup(json_t *j)
{
    const char *error = json_string_value(json_object_get(j, "error"));
    struct status_backup b = {
        .enabled = j != NULL,
        .last_point_ms = json_integer_value(json_object_get(j, "last_point_ms")),
        .last_point_age_ms = json_integer_value(json_object_get(j, "last_point_age_ms")),
        .full_percent = json_integer_value(json_object_get(j, "full_percent"))};
    text_copy(b.id, sizeof b.id, json_string_value(json_object_get(j, "id")));
    text_copy(b.error, sizeof b.error, error);
    text_copy(b.key_ids, sizeof b.key_ids, json_string_value(json_object_get(j, "key_ids")));
    return b;
}

static void read_tokens(struct status_tokens *t, const json_t *j)
{
    t->count = json_integer_value(json_object_get(j, "count"));
    t->bytes = json_integer_value(json_object_get(j, "bytes"));
    t->bytes_max = json_integer_value(json_object_get(j, "bytes_max"));
    t->user_bytes = json_integer_value(json_object_get(j, "user_bytes"));
    t->user_bytes_max = json_integer_value(json_object_get(j, "user_bytes_max"));
    text_copy(t->user, sizeof t->user, json_string_value(json_object_get(j, "user")));
}

static void read_erasure(struct status_erasure *e, const json_t *j)
{
    const json_t *causes = json_object_get(j, "causes"),
                 *nodes = json_object_get(j, "removed_nodes");
    *e = (struct status_erasure){
        .now_ms = json_integer_value(json_object_get(j, "now_ms")),
        .erased_ms = json_integer_value(json_object_get(j, "erased_ms")),
        .backup_erased_ms = json_integer_value(json_object_get(j, "backup_erased_ms")),
        .requested_ms = json_integer_value(json_object_get(j, "requested_ms")),
        .due_ms = json_integer_value(json_object_get(j, "due_ms")),
        .percent = json_integer_value(json_object_get(j, "percent")),
        .has_backup = json_object_get(j, "backup_erased_ms"),
        .overdue = json_is_true(json_object_get(j, "overdue"))};
    text_copy(e->state, sizeof e->state, json_string_value(json_object_get(j, "state")));
    for (size_t i = 0; i < json_array_size(causes) && i < COUNT_OF(e->cause); i++) {
        const json_t *cause = json_array_get(causes, i);
        struct status_erasure_cause *c = &e->cause[e->cause_count++];
        c->until_ms = json_integer_value(json_object_get(cause, "until_ms"));
        text_copy(c->text, sizeof c->text, json_string_value(json_object_get(cause, "text")));
    }
    for (size_t i = 0, at = 0; i < json_array_size(nodes); i++, at = strlen(e->removed)) {
        const json_t *node = json_array_get(nodes, i);
        const char *address = json_string_value(json_object_get(node, "address"));
        if (at + 100 > sizeof e->removed) {
            snprintf(e->removed + at, 100, " and %zu more", json_array_size(nodes) - i);
            break;
        }
        snprintf(e->removed + at, 100, "%s%lld (%.60s)", i ? ", " : "",
                 (long long)json_integer_value(json_object_get(node, "id")),
                 address ? address : "");
    }
}

static struct status_layout read_layout(const json_t *j)
{
    struct status_layout l = {
        .groups_to_fill = json_integer_value(json_object_get(j, "groups_to_fill")),
        .groups = json_integer_value(json_object_get(j, "groups")),
        .goal = json_integer_value(json_object_get(j, "goal")),
        .multi_slot_percent = json_integer_value(json_object_get(j, "multi_slot_percent")),
        .faster_in_one_group = json_is_true(json_object_get(j, "faster_in_one_group"))};
    return l;
}

static void read_zone(struct status_zone *z, const json_t *j)
{
    text_copy(z->name, sizeof z->name, json_string_value(json_object_get(j, "name")));
    z->nodes = json_integer_value(json_object_get(j, "nodes"));
    z->nodes_up = json_integer_value(json_object_get(j, "nodes_up"));
    z->leads = json_integer_value(json_object_get(j, "leads"));
    z->groups_at_risk = json_integer_value(json_object_get(j, "groups_at_risk"));
    for (size_t i = 0; i < STATUS_NODES_MAX; i++)
        z->rtt_us[i] = (int32_t)json_integer_value(json_array_get(json_object_get(j, "rtt_us"), i));
}

static void read_zones(struct status_zones *z, const json_t *j)
{
    const json_t *list = json_object_get(j, "list");
    text_copy(z->survive, sizeof z->survive, json_string_value(json_object_get(j, "survive")));
    text_copy(z->leader_zones, sizeof z->leader_zones,
              json_string_value(json_object_get(j, "leader_zones")));
    text_copy(z->leader_zone, sizeof z->leader_zone,
              json_string_value(json_array_get(json_object_get(j, "leader_order"), 0)));
    text_copy(z->reason, sizeof z->reason, json_string_value(json_object_get(j, "reason")));
    z->survives_zone_loss = json_is_true(json_object_get(j, "survives_zone_loss"));
    z->count = json_array_size(list) < STATUS_NODES_MAX ? json_array_size(list) : STATUS_NODES_MAX;
    z->zone = z->count ? mem_zalloc(z->count * sizeof *z->zone) : NULL;
    for (size_t i = 0; i < z->count; i++) read_zone(&z->zone[i], json_array_get(list, i));
}

static bool read_cluster(struct cluster_status *o, json_t *j, json_error_t *error)
{
    const char *id, *version, *state;
    json_int_t epoch, self, replicas = -1, dead_node_timeout = -1, moves = -1;
    if (json_unpack_ex(j, error, 0, "{s:s, s:s, s:I, s:s, s:I, s?I, s?I, s?I}", "id", &id,
                       "version", &version, "epoch", &epoch, "state", &state, "self", &self,
                       "replicas", &replicas, "dead_node_timeout_ms", &dead_node_timeout,
                       "moves_max", &moves))
        return false;
    text_copy(o->cluster, sizeof o->cluster, id);
    text_copy(o->version, sizeof o->version, version);
    text_copy(o->state, sizeof o->state, state);
    o->election_patience_ms = json_integer_value(json_object_get(j, "election_patience_ms"));
    o->hold_ms = json_integer_value(json_object_get(j, "hold_ms"));
    text_copy(o->summary, sizeof o->summary, json_string_value(json_object_get(j, "summary")));
    o->epoch = epoch, o->self = self, o->replicas = replicas;
    o->certificate_expiry_s = json_integer_value(json_object_get(j, "certificate_expiry_s"));
    o->dead_node_timeout_ms = dead_node_timeout, o->moves_max = moves;
    json_t *absence = json_object_get(j, "absence_limit_ms");
    o->absence_limit_ms = json_is_integer(absence) ? json_integer_value(absence) : -1;
    json_t *stop = json_object_get(j, "safe_to_stop");
    const char *reason = json_string_value(json_object_get(stop, "reason"));
    o->safe_to_stop = json_is_true(json_object_get(stop, "safe"));
    text_copy(o->safe_to_stop_reason, sizeof o->safe_to_stop_reason, reason ? reason : "");
    o->layout = read_layout(json_object_get(j, "layout"));
    read_zones(&o->zones, json_object_get(j, "zones"));
    o->following = json_is_true(json_object_get(j, "following"));
    text_copy(o->standby, sizeof o->standby,
              json_string_value(json_object_get(json_object_get(j, "standby"), "summary")));
    o->backup = read_backup(json_object_get(j, "backup"));
    read_erasure(&o->erasure, json_object_get(j, "erasure"));
    read_tokens(&o->tokens, json_object_get(j, "tokens"));
    return true;
}

static bool read_node(struct status_node *n, json_t *j, json_error_t *error)
{
    const char *address, *peer = NULL, *zone, *state, *io;
    json_int_t id, age, leads, follows, disk, log, disk_free, memory, uptime,
        keys = -1, ops = -1, capacity = 100, tasks = 0, pins = 0;
    int up = -1, witness = 0;
    if (json_unpack_ex(
            j, error, 0,
            "{s:I, s:s, s?s, s:s, s:s, s:I, s:I, s:I, s:I, s:I, s:I, s:I, s:I, s:s, s?I, s?I, "
            "s?I, s?b, s?b, s?I, s?I}",
            "id", &id, "address", &address, "peer", &peer, "zone", &zone, "status", &state,
            "age_ms", &age, "leads", &leads, "follows", &follows, "disk_bytes", &disk, "wal_bytes",
            &log, "disk_free_bytes", &disk_free, "memory_bytes", &memory, "uptime_s", &uptime, "io",
            &io, "keys", &keys, "ops_per_s", &ops, "capacity", &capacity, "up", &up, "witness",
            &witness, "tasks", &tasks, "snapshot_pins", &pins))
        return false;
    *n = (struct status_node){.id = id,
                              .age_ms = age,
                              .witness = witness != 0,
                              .capacity = capacity,
                              .leads = leads,
                              .follows = follows,
                              .keys = keys,
                              .disk_bytes = disk,
                              .wal_bytes = log,
                              .disk_free_bytes = disk_free,
                              .memory_bytes = memory,
                              .ops_per_s = ops,
                              .uptime_s = uptime,
                              .tasks = tasks,
                              .pins = pins};
    text_copy(n->address, sizeof n->address, address);
    text_copy(n->peer, sizeof n->peer, peer);
    text_copy(n->zone, sizeof n->zone, zone);
    text_copy(n->state, sizeof n->state, state);
    text_copy(n->io, sizeof n->io, io);
    text_copy(n->problem, sizeof n->problem, json_string_value(json_object_get(j, "problem")));
    text_copy(n->probation, sizeof n->probation,
              json_string_value(json_object_get(j, "probation")));
    n->probation_s = json_integer_value(json_object_get(j, "probation_s"));
    text_copy(n->rejection, sizeof n->rejection,
              json_string_value(json_object_get(j, "rejection")));
    n->replaced_by = json_integer_value(json_object_get(j, "replaced_by"));
    json_t *encryption = json_object_get(j, "encryption");
    text_copy(n->master_key_id, sizeof n->master_key_id,
              json_string_value(json_object_get(encryption, "key_id")));
    n->encrypted_percent = json_integer_value(json_object_get(encryption, "percent"));
    json_t *lane = json_object_get(j, "lane");
    text_copy(n->lane.host, sizeof n->lane.host, json_string_value(json_object_get(lane, "host")));
    text_copy(n->lane.address, sizeof n->lane.address,
              json_string_value(json_object_get(lane, "address")));
    n->lane.index = json_integer_value(json_object_get(lane, "index"));
    n->lane.surplus = json_is_true(json_object_get(lane, "surplus"));
    n->up = up >= 0 ? up : strcmp(state, "up") == 0 || strcmp(state, "draining") == 0;
    return true;
}

static bool read_replica(struct status_replica *r, json_t *j, json_error_t *error)
{
    json_int_t node, applied, lag, percent = -1, bytes = 0, ms = 0;
    const char *role, *rebuild = "";
    int votes = -1;
    if (json_unpack_ex(j, error, 0, "{s:I, s:s, s:I, s:I, s?b, s?s, s?I, s?I, s?I}", "node", &node,
                       "role", &role, "applied", &applied, "lag", &lag, "votes", &votes, "rebuild",
                       &rebuild, "snapshot_percent", &percent, "snapshot_bytes", &bytes,
                       "snapshot_ms", &ms))
        return false;
    *r = (struct status_replica){.node = node,
                                 .applied = applied,
                                 .lag = lag,
                                 .snapshot_percent = percent,
                                 .snapshot_bytes = bytes,
                                 .snapshot_ms = ms};
    text_copy(r->role, sizeof r->role, role);
    text_copy(r->rebuild, sizeof r->rebuild, rebuild);
    r->votes = votes >= 0 ? votes : strcmp(role, "learner") != 0;
    return true;
}

static bool read_arrays(struct status_group *g, json_t *slots, json_t *replicas, json_t *target,
                        json_error_t *error)
{
    size_t i;
    json_t *item;
    if (json_unpack_ex(slots, error, 0, "[*]") || json_unpack_ex(replicas, error, 0, "[*]"))
        return false; /* Both must be arrays. */
    json_array_foreach(slots, i, item)
    {
        json_int_t lo, hi;
        if (json_unpack_ex(item, error, 0, "[I, I]", &lo, &hi)) return false;
        if (i == STATUS_RANGES_MAX) break;
        g->slots[g->range_count][0] = lo;
        g->slots[g->range_count++][1] = hi;
    }
    json_array_foreach(replicas, i, item)
    {
        if (i == STATUS_REPLICAS_MAX) break;
        if (!read_replica(&g->replica[g->replica_count++], item, error)) return false;
    }
    json_array_foreach(target, i, item)
    {
        if (i < STATUS_REPLICAS_MAX) g->target[g->target_count++] = json_integer_value(item);
    }
    return true;
}

/* Adds a transaction, or merges it with another group's report of the same transaction. */
static void add_txn(struct cluster_status *o, const struct status_txn *txn)
{
    size_t i = 0;
    while (i < o->txn_count && strcmp(o->txn[i].id, txn->id) != 0) i++;
    if (i == STATUS_TXNS_MAX) return;
    if (!o->txn) o->txn = mem_zalloc(STATUS_TXNS_MAX * sizeof *o->txn);
    if (i == o->txn_count) o->txn[o->txn_count++] = *txn;
    if (txn->state > o->txn[i].state) o->txn[i].state = txn->state;
    if (txn->age_ms > o->txn[i].age_ms) o->txn[i].age_ms = txn->age_ms;
}

static bool read_transactions(struct cluster_status *o, json_t *j, json_error_t *error)
{
    static const char *const states[] = {[STATUS_TXN_OPEN] = "open",
                                         [STATUS_TXN_PREPARED] = "prepared",
                                         [STATUS_TXN_IN_DOUBT] = "in doubt",
                                         [STATUS_TXN_DECIDED] = "decided"};
    size_t i;
    json_t *item;
    json_array_foreach(json_object_get(j, "transactions"), i, item)
    {
        struct status_txn txn = {.state = STATUS_TXN_OPEN};
        const char *id, *state;
        json_int_t age;
        if (json_unpack_ex(item, error, 0, "{s:s, s:s, s:I}", "id", &id, "state", &state, "age_ms",
                           &age))
            return false;
        text_copy(txn.id, sizeof txn.id, id);
        txn.age_ms = age;
        for (uint8_t s = 0; s <= STATUS_TXN_DECIDED; s++)
            if (strcmp(state, states[s]) == 0) txn.state = s;
        add_txn(o, &txn);
    }
    return true;
}

static bool read_group(struct status_group *g, json_t *j, json_error_t *error)
{
    json_int_t id, leader, chosen, keys = -1, ops = -1, splits_at = 0, merges_with = 0,
                                   recovered = 0;
    json_t *slots, *replicas, *target = NULL;
    *g = (struct status_group){0};
    if (json_unpack_ex(j, error, 0, "{s:I, s:o, s:I, s:I, s:o, s?I, s?I, s?I, s?I, s?I, s?o}", "id",
                       &id, "slots", &slots, "leader", &leader, "chosen", &chosen, "replicas",
                       &replicas, "keys", &keys, "ops_per_s", &ops, "splits_at", &splits_at,
                       "merges_with", &merges_with, "recovered_ms", &recovered, "target", &target))
        return false;
    g->id = id, g->leader = leader, g->chosen = chosen;
    g->keys = keys, g->ops_per_s = ops, g->splits_at = splits_at, g->merges_with = merges_with;
    g->recovered_ms = recovered;
    g->replicas_held_ms = json_integer_value(json_object_get(j, "replicas_held_ms"));
    g->held_leader = json_integer_value(json_object_get(j, "held_leader"));
    g->leader_held_ms = json_integer_value(json_object_get(j, "leader_held_ms"));
    return read_arrays(g, slots, replicas, target, error);
}

static bool read_all(struct cluster_status *o, json_t *root, json_error_t *error)
{
    json_t *cluster, *nodes, *groups, *item;
    size_t i;
    if (json_unpack_ex(root, error, 0, "{s:o, s:o, s:o}", "cluster", &cluster, "nodes", &nodes,
                       "groups", &groups) ||
        json_unpack_ex(nodes, error, 0, "[*]") || json_unpack_ex(groups, error, 0, "[*]") ||
        !read_cluster(o, cluster, error))
        return false;
    o->group = mem_zalloc((json_array_size(groups) + 1) * sizeof *o->group);
    json_array_foreach(nodes, i, item)
    {
        if (i == STATUS_NODES_MAX) break;
        if (!read_node(&o->node[o->node_count++], item, error)) return false;
    }
    json_array_foreach(groups, i, item)
    {
        if (!read_group(&o->group[o->group_count++], item, error)) return false;
        if (!read_transactions(o, item, error)) return false;
    }
    return true;
}

bool status_parse(struct cluster_status *o, struct bytes json, char *error, size_t error_size)
{
    json_error_t why;
    *o = (struct cluster_status){0};
    json_t *root = json_loadb((const char *)json.data, json.size, 0, &why);
    bool good = root && read_all(o, root, &why);
    if (!good) {
        snprintf(
            error, error_size,
            "cannot parse the node's status: %s; check that the node runs a compatible version",
            why.text);
        status_free(o);
    }
    json_decref(root);
    return good;
}

void status_free(struct cluster_status *o)
{
    mem_free(o->group);
    mem_free(o->txn);
    mem_free(o->zones.zone);
    *o = (struct cluster_status){0};
}

/* ---- fetching ---- */

static bool fetch_from_node(struct cluster_status *o, struct client *c, char *error,
                            size_t error_size)
{
    const struct client_reply *r = client_call(c, "SYNOD STATUS");
    *o = (struct cluster_status){0};
    if (!r)
        snprintf(error, error_size, "%s", client_error(c));
    else if (r->type != CLIENT_BULK)
        snprintf(error, error_size,
                 "SYNOD STATUS failed: %.*s; check that the server is a synod node and that the "
                 "user may run this command",
                 (int)(r->text.size < 120 ? r->text.size : 120), (const char *)r->text.data);
    else
        return status_parse(o, r->text, error, error_size);
    return false;
}

/* Replaces the data of each group that the reporting node `by` leads, because the leader's data is
 * the most accurate. */
static void merge_leader_report(struct cluster_status *o, const struct cluster_status *by)
{
    for (size_t i = 0; i < o->group_count; i++) {
        const struct status_group *reported = status_find_group(by, o->group[i].id);
        if (reported && reported->leader == by->self) o->group[i] = *reported;
    }
    for (size_t i = 0; i < by->txn_count; i++) add_txn(o, &by->txn[i]);
}

bool status_fetch(struct cluster_status *o, struct client *c, char *error, size_t error_size)
{
    char ignored[256];
    if (!fetch_from_node(o, c, error, error_size)) return false;
    for (size_t i = 0; i < o->node_count; i++) {
        const struct status_node *n = &o->node[i];
        struct cluster_status more;
        if (n->id == o->self || !n->up || !n->leads) continue;
        struct client *to = client_connect(n->address, LEADER_TIMEOUT_MS, ignored, sizeof ignored);
        if (to && fetch_from_node(&more, to, ignored, sizeof ignored)) {
            if (strcmp(more.cluster, o->cluster) == 0) merge_leader_report(o, &more);
            status_free(&more);
        }
        client_free(to);
    }
    return true;
}

/* ---- lookups ---- */

const struct status_node *status_find_node(const struct cluster_status *o, int64_t id)
{
    for (size_t i = 0; i < o->node_count; i++)
        if (o->node[i].id == id) return &o->node[i];
    return NULL;
}

const struct status_node *status_find_node_at(const struct cluster_status *o, const char *address)
{
    const struct status_node *found = NULL;
    /* Take the newest: older nodes at this address lost their disks. */
    for (size_t i = 0; i < o->node_count; i++)
        if (strcmp(o->node[i].address, address) == 0) found = &o->node[i];
    return found;
}

const struct status_group *status_find_group(const struct cluster_status *o, int64_t id)
{
    for (size_t i = 0; i < o->group_count; i++)
        if (o->group[i].id == id) return &o->group[i];
    return NULL;
}

static bool has_replica_on(const struct status_group *g, int64_t node)
{
    for (size_t i = 0; i < g->replica_count; i++)
        if (g->replica[i].node == node) return true;
    return false;
}

bool status_is_target(const struct status_group *g, int64_t node)
{
    for (size_t i = 0; i < g->target_count; i++)
        if (g->target[i] == node) return true;
    return false;
}

size_t status_replica_count(const struct cluster_status *o, int64_t node)
{
    size_t count = 0;
    for (size_t i = 0; i < o->group_count; i++) count += has_replica_on(&o->group[i], node);
    return count;
}

bool status_same_host(const struct status_node *a, const struct status_node *b)
{
    return a && b && (a == b || (a->lane.host[0] && strcmp(a->lane.host, b->lane.host) == 0));
}

size_t status_host_replica_count(const struct cluster_status *o, int64_t node)
{
    const struct status_node *named = status_find_node(o, node);
    size_t count = status_replica_count(o, node);
    for (const struct status_node *n = o->node; n < o->node + o->node_count; n++)
        if (n != named && status_same_host(n, named)) count += status_replica_count(o, n->id);
    return count;
}

const struct status_node *status_host_of(const struct cluster_status *o,
                                         const struct status_node *n)
{
    const struct status_node *found = NULL;
    for (const struct status_node *m = o->node; m < o->node + o->node_count; m++)
        if (status_same_host(m, n) && (!found || !m->lane.index)) found = m;
    return found;
}

size_t status_host_count(const struct cluster_status *o)
{
    size_t count = 0;
    for (const struct status_node *n = o->node; n < o->node + o->node_count; n++)
        count += status_host_of(o, n) == n;
    return count;
}

bool status_is_failed_lane(const struct cluster_status *o, int64_t node)
{
    const struct status_node *named = status_find_node(o, node);
    for (const struct status_node *n = o->node; n < o->node + o->node_count; n++)
        if (status_same_host(n, named) && n->up && !named->up) return true;
    return false;
}

size_t status_move_count(const struct cluster_status *o)
{
    size_t count = 0;
    for (size_t i = 0; i < o->group_count; i++)
        count += o->group[i].target_count || o->group[i].splits_at || o->group[i].merges_with;
    return count;
}
