/* SYNOD STATUS, whose JSON is described in cli/admin/status.h. */
#include "node/frontend/server_commands.h"
#include "node/replica/fork.h"
#include "node/core/hosts.h"
#include "base/mem.h"
#include "node/core/feature.h"
#include "node/cluster/access_control.h"
#include "node/cluster/sickness.h"
#include "node/cluster/stop_check.h"
#include "node/cluster/zones.h"
#include "node/coordinator/txn_coordinator.h"
#include "node/report/encryption_status.h"
#include "node/report/status_summary.h"
#include "node/report/verdict.h"
#include "node/report/zone_status.h"
#include "node/report/report.h"

#include <jansson.h>

#define TRANSACTIONS_MAX 64 /* listed per group */

void status_report(struct node *n, struct wire_report *r)
{
    struct wal_stats s;
    wal_stats(n->wal, &s);
    /* The uptime excludes the recovery, because peers infer from it how long this node has had to
     * read its backup target (features/backup/standby/promotion.c). */
    bool serves = n->lifecycle.started && n->now > n->lifecycle.listening_at;
    *r = (struct wire_report){
        .wal_bytes = s.segments * n->config.wal_segment_bytes + s.retained_bytes,
        .disk_free_bytes = (uint64_t)io_disk_free_bytes(n->io),
        .memory_bytes = info_memory_bytes(n),
        .ops_per_s = n->loop.ops_per_s,
        .uptime_s = serves ? (n->now - n->lifecycle.listening_at) / (1000 * MS) : 0,
        .uring = n->config.backend_name && strcmp(n->config.backend_name, "io_uring") == 0};
    r->epoch = n->cluster.map.known ? n->ring.epoch : 0;
    r->write_us = n->cluster.health.write_us;
    r->slow_wal = n->cluster.health.slow_wal.unhealthy;
    r->probation = n->cluster.health.probation;
    r->load_lag_us = n->cluster.health.pauses.load_lag_us;
    r->starved_us = n->cluster.health.pauses.starved_us;
    r->pause_ms = n->cluster.health.pauses.pause_ms;
    r->stalled = n->cluster.health.stalled.unhealthy;
    r->partitioned = n->cluster.health.partitioned.unhealthy;
    r->disk_full = n->cluster.health.disk_full.unhealthy;
    r->wal_space = n->wal_status.space;
    r->stopping = n->frontend.shutdown.stopping;
    r->doubts_log = availability_doubts_log(n, n->identity.node);
    r->may_not_return = !stop_check_can_return(n, &(struct stop_verdict){0});
    r->has_set_aside = n->frontend.host_info.set_aside[0];
    r->has_last_copy = stop_check_has_last_copy(n);
    r->catching_up = !stop_check_caught_up(n, &(struct stop_verdict){0});
    r->reach = n->cluster.health.reach;
    FEATURE_FOR_EACH (n, f)
        if (f->fill_report) f->fill_report(n, r);
    r->pins = n->replicas.pin_count;
    r->log_window_ms = retention_window_ms(n);
    r->disk_bytes = n->config.engine ? n->config.engine->ops->disk_bytes(n->config.engine) : 0;
    struct encryption_status encryption = encryption_status(n);
    r->master_key_id = encryption.master_key_id;
    r->encrypted_ppm = encryption.encrypted_ppm;
    r->access_digests = access_digests(n);
}

static void count_groups(const struct node *n, struct wire_report *r)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        r->leads += n->group[i]->leading;
        if (n->group[i]->shard) r->keys += (uint64_t)n->group[i]->shard->keys;
    }
}

static bool node_is_up(struct node *n, uint16_t id)
{
    return node_is_reachable(n, id);
}

/* A state such as draining in the cluster map takes precedence over a problem. */
static const char *node_state(struct node *n, uint16_t id, const char *problem)
{
    uint8_t state = node_row(n, id)->state;
    bool plain = state == RING_NODE_SERVING || state == RING_NODE_DOWN;
    return !plain ? ring_node_state_name(state) : problem ? problem : "up";
}

static json_t *encryption_json(const struct wire_report *r)
{
    char id[17];
    snprintf(id, sizeof id, "%016llx", (unsigned long long)r->master_key_id);
    return json_pack("{s:s, s:i}", "key_id", id, "percent", (int)(r->encrypted_ppm / 10000));
}

static json_t *lane_json(const struct node *n, const struct ring_node *row)
{
    char host[17];
    snprintf(host, sizeof host, "%016llx", (unsigned long long)row->lane.host);
    return json_pack("{s:s, s:i, s:b, s:s}", "host", host, "index", (int)row->lane.index, "surplus",
                     (int)row->lane.surplus, "address", hosts_address(n, row->id).text);
}

static json_t *node_json(struct node *n, uint16_t id, const char *problem)
{
    struct wire_report own;
    const struct ring_node *row = node_row(n, id);
    struct peer *p = node_peer(n, id);
    const struct wire_report *r = p ? &p->report : &own;
    uint32_t follows = 0;
    if (!p) {
        status_report(n, &own);
        count_groups(n, &own);
    }
    for (uint32_t i = 0; i < n->group_count; i++)
        for (int m = 0; m < n->group[i]->config.count; m++)
            follows += n->group[i]->config.member[m].node == id;
    if (follows >= r->leads) follows -= (uint32_t)r->leads;
    uint64_t age = p ? (p->report_at ? (n->now - p->report_at) / MS : 0) : 0;
    const char *client = p && p->client[0] ? p->client : p ? row->client : n->advertised.client;
    json_t *j = json_pack(
        "{s:i, s:s, s:s, s:s, s:s, s:b, s:b, s:i, s:I, s:I, s:I, s:I, s:I, s:I, s:I, "
        "s:I, s:I, s:I, s:I, s:I, s:s}",
        "id", (int)id, "address", client, "peer", row->peer, "zone", node_zone(n, id), "status",
        node_state(n, id, problem), "up", (int)node_is_up(n, id), "witness", (int)row->witness,
        "capacity", (int)row->capacity, "age_ms", (json_int_t)age, "leads", (json_int_t)r->leads,
        "follows", (json_int_t)follows, "keys", (json_int_t)r->keys, "disk_bytes",
        (json_int_t)r->disk_bytes, "wal_bytes", (json_int_t)r->wal_bytes, "disk_free_bytes",
        (json_int_t)r->disk_free_bytes, "memory_bytes", (json_int_t)r->memory_bytes, "ops_per_s",
        (json_int_t)r->ops_per_s, "uptime_s", (json_int_t)r->uptime_s, "tasks",
        (json_int_t)r->tasks, "snapshot_pins", (json_int_t)r->pins, "io",
        r->uring ? "io_uring" : "epoll");
    if (problem) json_object_set_new(j, "problem", json_string(problem));
    if (r->probation.cause && node_is_up(n, id)) {
        json_object_set_new(j, "probation", json_string(sickness_name(r->probation.cause)));
        json_object_set_new(j, "probation_s", json_integer(r->probation.left_s));
    }
    const struct node_host_info *host = &n->frontend.host_info;
    if (r->has_set_aside)
        json_object_set_new(j, "set_aside", json_string(p ? "aside-*" : host->set_aside));
    if (!p && host->lost_writes[0])
        json_object_set_new(j, "lost_writes", json_string(host->lost_writes));
    if (p && peer_rejection(p)) json_object_set_new(j, "rejection", json_string(peer_rejection(p)));
    if (node_replacement(n, id))
        json_object_set_new(j, "replaced_by", json_integer(node_replacement(n, id)));
    json_object_set_new(j, "http", json_string(p ? row->http : n->advertised.http));
    if (row->lane.host) json_object_set_new(j, "lane", lane_json(n, row));
    if (r->master_key_id) json_object_set_new(j, "encryption", encryption_json(r));
    return j;
}

static const char *role_name(struct group *g, const struct paxos_member *m)
{
    if (!node_is_up(g->node, m->node)) return "down";
    if (m->role == PAXOS_LEARNER) return "learner";
    if (m->role == PAXOS_WITNESS) return "witness";
    return availability_leader(g) == m->node ? "leader" : "follower";
}

/* Describes a member of a group that has no replica on this node, from the cluster map. */
static json_t *replica_json_from_map(struct group *g, const struct paxos_member *m)
{
    return json_pack("{s:i, s:i, s:s, s:b, s:i, s:i}", "node", (int)m->node, "replica",
                     (int)m->replica, "role", role_name(g, m), "votes", m->role != PAXOS_LEARNER,
                     "applied", 0, "lag", -1);
}

uint64_t status_position(struct group *g, const struct paxos_member *m)
{
    if (m->node == g->node->identity.node) return paxos_chosen(g->px);
    const struct group_peer *gp = group_peer(g, m->node);
    return u64_max(gp ? gp->chosen : 0, g->leading ? paxos_match(g->px, m->replica) : 0);
}

static json_t *replica_json(struct group *g, const struct paxos_member *m, uint64_t chosen)
{
    struct node *n = g->node;
    bool self = m->node == n->identity.node;
    const struct group_peer *gp = self ? NULL : group_peer(g, m->node);
    uint64_t applied = u64_min(status_position(g, m), chosen);
    json_int_t lag = !self && (!gp || !gp->reported_at) ? -1 : (json_int_t)(chosen - applied);
    json_t *j = json_pack("{s:i, s:i, s:s, s:b, s:I, s:I}", "node", (int)m->node, "replica",
                          (int)m->replica, "role", role_name(g, m), "votes",
                          m->role != PAXOS_LEARNER, "applied", (json_int_t)applied, "lag", lag);
    if (self && g->rebuild.suspect)
        json_object_set_new(j, "rebuild", json_string(g->rebuild.reason));
    else if (group_member_is_forked(g, m->node))
        json_object_set_new(
            j, "rebuild",
            json_string("that node has writes that the cluster has lost; run `synod doctor`"));
    else if (self ? !g->shard && paxos_is_voter(g->px) : gp && gp->suspect && !gp->applied)
        json_object_set_new(j, "rebuild",
                            json_string("its data is being copied from another replica"));
    else if (gp && gp->suspect)
        json_object_set_new(j, "rebuild", json_string("see that node's log for the reason"));
    struct wire_transfer t = transfer_progress(g, m->node);
    if (t.from) {
        json_object_set_new(j, "snapshot_from", json_integer(t.from));
        json_object_set_new(j, "snapshot_percent", json_integer(t.percent));
        json_object_set_new(j, "snapshot_bytes", json_integer((json_int_t)t.bytes));
        json_object_set_new(j, "snapshot_ms", json_integer((json_int_t)t.ms));
    }
    return j;
}

/* Lists the transactions that hold locks in a group that this node leads. */
static json_t *transactions_json(struct group *g)
{
    static const char *const states[] = {
        [LOCK_OPEN] = "open", [LOCK_PREPARED] = "prepared", [LOCK_DECIDED] = "decided"};
    json_t *all = json_array();
    for (const struct lock_owner *o = g->locks.first; o && json_array_size(all) < TRANSACTIONS_MAX;
         o = o->next) {
        SCOPED_BUF id = {0};
        txn_put_name(&id, o->id);
        const char *state = txn_is_in_doubt(g, o) ? "in doubt" : states[o->state];
        json_array_append_new(all, json_pack("{s:s%, s:s, s:I}", "id", (const char *)id.data,
                                             id.size, "state", state, "age_ms",
                                             (json_int_t)txn_age_ms(g->node, o->start)));
    }
    return all;
}

static void put_hold(const struct group *g, json_t *j)
{
    int64_t replicas_ms = ring_replicas_held_ms(&g->row, node_expiry_ms(g->node));
    int64_t leader_ms = ring_leader_held_ms(&g->row, node_expiry_ms(g->node));
    if (replicas_ms) json_object_set_new(j, "replicas_held_ms", json_integer(replicas_ms));
    if (!leader_ms) return;
    json_object_set_new(j, "held_leader", json_integer(g->row.leader));
    json_object_set_new(j, "leader_held_ms", json_integer(leader_ms));
}

/* Describes a group. The members come from this node's replica, or from the cluster map if there is
 * none. */
static json_t *group_json(struct group *g)
{
    char ballot[48] = "";
    uint64_t chosen = 0;
    json_t *replicas = json_array(), *target = json_array();
    struct node_set empty = availability_lasting_empty_voters(g);
    struct node_set awaited = availability_awaited_voters(g);
    if (g->px) {
        paxos_ballot b = paxos_promised(g->px);
        snprintf(ballot, sizeof ballot, "%llu.%u", (unsigned long long)paxos_ballot_round(b),
                 paxos_ballot_replica(b));
        chosen = paxos_chosen(g->px);
        for (int i = 0; i < GROUP_PEERS; i++)
            if (g->peer[i].chosen > chosen) chosen = g->peer[i].chosen;
    }
    for (int i = 0; i < g->config.count; i++) {
        const struct paxos_member *m = &g->config.member[i];
        json_t *r = g->px ? replica_json(g, m, chosen) : replica_json_from_map(g, m);
        if (node_set_has(empty, m->node) && !json_object_get(r, "rebuild"))
            json_object_set_new(r, "rebuild",
                                json_string("that node has no replica that can vote"));
        if (node_set_has(awaited, m->node)) json_object_set_new(r, "awaited", json_true());
        json_array_append_new(replicas, r);
    }
    for (int i = 0; i < g->row.target_count; i++)
        json_array_append_new(target, json_integer(g->row.target[i]));
    json_t *j =
        json_pack("{s:i, s:[[i,i]], s:i, s:s, s:I, s:I, s:I, s:o}", "id", (int)g->id, "slots",
                  g->slot_lo, g->slot_hi - 1, "leader", (int)availability_leader(g), "ballot",
                  ballot, "chosen", (json_int_t)chosen, "keys",
                  (json_int_t)(g->shard ? (uint64_t)g->shard->keys
                                        : load_report_of_group(g->node, g->id).keys),
                  "ops_per_s",
                  (json_int_t)(g->leading               ? g->load.rate
                               : availability_leader(g) ? load_report_of_group(g->node, g->id).load
                                                        : 0),
                  "replicas", replicas);
    if (json_array_size(target))
        json_object_set_new(j, "target", target);
    else
        json_decref(target);
    if (g->leading && g->locks.owners) json_object_set_new(j, "transactions", transactions_json(g));
    if (g->shard && g->shard->recovered_ms)
        json_object_set_new(j, "recovered_ms", json_integer((json_int_t)g->shard->recovered_ms));
    if (g->row.split_id) json_object_set_new(j, "splits_at", json_integer(g->row.split_at));
    if (g->row.merge_id) json_object_set_new(j, "merges_with", json_integer(g->row.merge_id));
    put_hold(g, j);
    return j;
}

static json_t *layout_json(struct node *n)
{
    struct layout_input in;
    load_report_describe(n, &in);
    struct layout_limits limits = layout_limits(&n->ring.layout);
    struct layout_forecast f = layout_forecast(&in);
    json_t *j =
        json_pack("{s:b, s:i, s:i, s:b, s:i, s:i, s:s, s:i, s:b, s:I, s:I, s:i}", "automatic",
                  (int)n->ring.layout.automatic, "groups", (int)layout_data_groups(&in), "goal",
                  (int)n->ring.layout.goal, "on_trial",
                  n->ring.layout.trial.state == RING_TRIAL_RUNNING, "groups_to_fill",
                  (int)layout_groups_to_fill(&in), "busiest_node", (int)in.node[f.busiest].id,
                  "split_obstacle", layout_obstacle_name(&f), "multi_slot_percent",
                  f.keyed_per_minute < LAYOUT_COMMANDS_MIN ? -1 : f.traffic.spread_percent,
                  "faster_in_one_group", n->ring.layout.automatic && f.merge_pays, "period_ms",
                  (json_int_t)limits.period_ms, "split_bytes", (json_int_t)limits.split_bytes,
                  "split_busy_percent", (int)limits.busy_percent);
    mem_free(in.group);
    return j;
}

static json_t *safe_to_stop_json(struct node *n)
{
    struct stop_verdict v;
    bool safe = stop_check_cluster(n, &v);
    return json_pack("{s:b, s:s}", "safe", (int)safe, "reason", v.reason);
}

/* `address` is that of a listener, with a scheme such as "tls://" unless it is plain TCP. */
static bool is_remote(const char *address)
{
    if (!address || bytes_starts_with(bytes_str(address), "unix:")) return false;
    if (strstr(address, "://")) address = strstr(address, "://") + strlen("://");
    return !io_is_loopback(address) && !bytes_starts_with(bytes_str(address), "localhost:");
}

static bool is_remote_plaintext(const char *address)
{
    return is_remote(address) && !strstr(address, "://");
}

/* A default user that may only send PING, for example, is no open door. */
static bool has_data_access(const struct user *u)
{
    struct bytes get[] = {BYTES("get"), BYTES("")};
    return user_has_write_command(u) ||
           !user_check_command(u, command_named("get"), &(struct cmd_args){get, 2}, 0).kind ||
           !user_check_command(u, command_named("acl|setuser"), &(struct cmd_args){0}, 0).kind;
}

static json_t *security_json(const struct node *n)
{
    const struct node_bind *b = &n->config.bind;
    const char *client = b->client ? b->client : n->advertised.client;
    const struct user *implicit = auth_implicit_user(n, &(struct io_conn){0});
    bool anonymous = implicit && has_data_access(implicit);
    bool guarded = implicit && n->config.protected_mode;
    bool remote = is_remote(client), plaintext = is_remote_plaintext(client);
    for (int i = 0; i < NODE_MORE_LISTENERS_MAX; i++) {
        remote |= is_remote(b->more[i]);
        plaintext |= is_remote_plaintext(b->more[i]);
    }
    return json_pack("{s:b, s:b, s:b, s:b}", "anonymous", anonymous, "remote_clients",
                     remote && !guarded, "remote_plaintext", plaintext && !guarded,
                     "open_peer_port", is_remote_plaintext(b->peer));
}

void status_put_sections(struct node *n, json_t *cluster)
{
    json_object_set_new(cluster, "layout", layout_json(n));
    json_object_set_new(cluster, "zones", zone_status_json(n));
    json_object_set_new(cluster, "security", security_json(n));
    FEATURE_FOR_EACH (n, f)
        if (f->put_status) f->put_status(n, cluster);
}

void status_json(struct node *n, struct buf *out)
{
    char id[17];
    json_t *nodes = json_array(), *groups = json_array();
    snprintf(id, sizeof id, "%016llx", (unsigned long long)n->identity.cluster);
    struct node_set missing = availability_missing_nodes(n);
    NODE_FOR_EACH (n, i)
        if (node_is_member(n, i))
            json_array_append_new(nodes, node_json(n, i, verdict_node_problem(n, i, missing)));
    struct group **sorted = groups_sorted_by_id(n);
    for (uint32_t i = 0; i < n->group_count; i++)
        if (verdict_covers(sorted[i])) json_array_append_new(groups, group_json(sorted[i]));
    mem_free(sorted);
    json_t *whole = json_pack("{s:{s:s, s:s, s:I, s:s, s:i, s:i, s:I, s:i, s:I}, s:o, s:o}",
                              "cluster", "id", id, "version", SYNOD_VERSION, "epoch",
                              (json_int_t)n->ring.epoch, "state", verdict_cluster_state(n), "self",
                              (int)n->identity.node, "replicas", (int)n->ring.replicas,
                              "dead_node_timeout_ms", (json_int_t)n->ring.dead_node_timeout_ms,
                              "moves_max", (int)n->ring.moves_max, "snapshot_pins",
                              (json_int_t)n->replicas.pin_count, "nodes", nodes, "groups", groups);
    if (n->identity.node)
        json_object_set_new(json_object_get(whole, "cluster"), "colocate",
                            json_string(colocation_name(&n->identity.colocation)));
    json_object_set_new(json_object_get(whole, "cluster"), "absence_limit_ms",
                        json_integer((json_int_t)retention_absence_limit_ms(n)));
    json_object_set_new(json_object_get(whole, "cluster"), "hold_ms", json_integer(RING_HOLD_MS));
    if (n->cluster.health.pauses.patience_ms)
        json_object_set_new(json_object_get(whole, "cluster"), "election_patience_ms",
                            json_integer(n->cluster.health.pauses.patience_ms));
    if (follow_local_epoch(n) % 2)
        json_object_set_new(json_object_get(whole, "cluster"), "following", json_true());
    status_put_sections(n, json_object_get(whole, "cluster"));
    json_object_set_new(json_object_get(whole, "cluster"), "summary", status_summary(whole));
    json_object_set_new(json_object_get(whole, "cluster"), "safe_to_stop", safe_to_stop_json(n));
    if (n->frontend.host_info.certificate_expiry_s)
        json_object_set_new(json_object_get(whole, "cluster"), "certificate_expiry_s",
                            json_integer(n->frontend.host_info.certificate_expiry_s));
    char *text = json_dumps(whole, JSON_COMPACT);
    if (text) buf_append_bytes(out, bytes_str(text));
    free(text);
    json_decref(whole);
}
