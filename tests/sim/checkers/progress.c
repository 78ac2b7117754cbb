#include "sim/checkers/progress.h"

#include "node/cluster/cluster.h"
#include "node/coordinator/state/transaction.h"
#include "node/core/rtt.h"
#include "node/frontend/frontend.h"
#include "node/groups/groups.h"
#include "node/replica/replica.h"
#include "node/router/request.h"
#include "ring/slot.h"
#include "sim/checkers/majority.h"
#include "sim/checkers/promptness.h"
#include "sim/faults/faulty_store.h"
#include "sim/standby.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"
#include "sim/checkers/failover.h"

#define PROBE_INTERVAL (200 * MILLISECOND) /* from the end of a probe to the client's next one */
#define CANDIDATES_MAX 11      /* the subsets of this many nodes are searched for a majority */
#define PROBE_KEY      "probe" /* follows the hash tag */

enum probe_kind { PROBE_ONE, PROBE_BEGIN, PROBE_TWO, PROBE_KINDS }; /* one client for each */

static const char *const probe_names[PROBE_KINDS] = {"a command", "a BEGIN transaction",
                                                     "a command on two slots"};

/* The observable reasons for which a probe may take longer. Only the first that applies counts. */
enum delay { DELAY_CONNECTION, DELAY_ELECTION, DELAY_PAUSE, DELAY_NONE };

struct probe {
    bool active;
    bool sent;             /* the client's current request belongs to this probe */
    struct node_set hosts; /* the majority */
    uint32_t host;         /* the node of the majority that receives the requests */
    uint32_t starts;       /* sum of the start counts of the majority's nodes */
    char tag[2][8];        /* the hash tags of the keys; only PROBE_TWO uses the second */
    uint64_t began_at, next_at;
    uint64_t delayed_ns[DELAY_NONE]; /* for how long each reason has been observed */
};

struct progress {
    struct sim *s;
    struct client_pool pool;
    struct probe probe[PROBE_KINDS];
    struct promptness promptness;
    uint64_t keys_used;
    uint64_t faultless_at; /* the last time at which no fault was active */
};

/* ---- time limits ---- */

static uint64_t exchanges_ns(const struct sim *s, uint32_t count)
{
    return count * (s->latency_ns + s->write_ns);
}

static uint64_t request_timeout_ns(const struct sim *s)
{
    return SECOND + exchanges_ns(s, 20);
}

/* A failover waits for the end of a lease and then for an election, which may fail once. */
static uint64_t elections_ns(const struct sim *s)
{
    return 2 * (uint64_t)(s->knobs.timing.lease_ms + s->knobs.timing.election_ms) * MILLISECOND;
}

/* The limits of the single reasons add up to more, but no probe meets all of them in full. */
uint64_t progress_bound_ns(const struct sim *s)
{
    return 6 * SECOND + elections_ns(s) + exchanges_ns(s, 60);
}

/* A request that was sent during a fault may be lost. So may the next, if it shares a batch with a
 * request for a failing group, or meets a fault outside the majority. The third must succeed before
 * it times out. Each reason adds the time for which it was observed, up to a limit:
 * - A dead connection is detected after 1.6 s, and the next attempt to connect follows after 0.5 s.
 * - A leader that only some nodes reach may keep its role until they have detected that.
 * - A pause has no limit of its own, because it may wait for the failover of another group. */
static uint64_t probe_bound_ns(const struct sim *s, const struct probe *probe)
{
    const uint64_t limit_ns[DELAY_NONE] = {
        [DELAY_CONNECTION] = 2100 * MILLISECOND + exchanges_ns(s, 20),
        [DELAY_ELECTION] = 1600 * MILLISECOND + elections_ns(s) + exchanges_ns(s, 20),
        [DELAY_PAUSE] = UINT64_MAX};
    uint64_t ns = 3 * request_timeout_ns(s);
    for (enum delay d = 0; d < DELAY_NONE; d++)
        ns += probe->delayed_ns[d] < limit_ns[d] ? probe->delayed_ns[d] : limit_ns[d];
    return ns < progress_bound_ns(s) ? ns : progress_bound_ns(s);
}

/* ---- choosing and watching probes ---- */

static uint32_t count_starts(const struct sim *s, struct node_set hosts)
{
    uint32_t starts = 0;
    HOST_SET_FOR_EACH (i, &hosts) starts += s->member[i].start_count;
    return starts;
}

static uint16_t probe_slot(const struct probe *probe, int key)
{
    return slot_of(bytes_str(probe->tag[key]));
}

/* Returns the probe's majority, and each other node that is connected to it. */
static struct node_set reachable_hosts(struct sim *s, const struct probe *probe)
{
    struct node_set reachable = {0};
    for (uint32_t i = 0; i < s->nodes; i++)
        if (majority_can_communicate(s, host_set_with(probe->hosts, i)))
            node_set_add(&reachable, i);
    return reachable;
}

static bool flush_is_in_doubt(struct sim *s, const struct probe *probe)
{
    struct node_set hosts = reachable_hosts(s, probe);
    return majority_awaits_flush(s, hosts, probe_slot(probe, 0)) ||
           majority_awaits_flush(s, hosts, probe_slot(probe, 1));
}

/* After a whole cluster was down, only the backup can show that no standby has taken over, and
 * writes that it accepted before would be lost (G32). A node may therefore hold writes for up to
 * 10 s, but only while its store has a fault and all nodes of the majority have just started. */
static bool awaits_backup_store(const struct sim *s, const struct probe *probe)
{
    const struct node *n = s->member[probe->host].node;
    if (!n->clients.writes_held || !faulty_store_is_disturbed(n->config.backup_store)) return false;
    HOST_SET_FOR_EACH (i, &probe->hosts) {
        const struct node *other = s->member[i].node;
        if (other->now - other->lifecycle.listening_at > 10 * SECOND) return false;
    }
    return true;
}

static bool probe_must_succeed(struct sim *s, const struct probe *probe, enum probe_kind kind)
{
    return majority_reaches_clients(s, probe->host) && majority_can_communicate(s, probe->hosts) &&
           majority_must_serve(s, probe->hosts, probe_slot(probe, 0)) &&
           (kind != PROBE_TWO || majority_must_serve(s, probe->hosts, probe_slot(probe, 1))) &&
           !flush_is_in_doubt(s, probe) && !awaits_backup_store(s, probe);
}

static bool lacks_connection(const struct sim *s, struct node_set hosts)
{
    for (uint32_t i = 0; i < s->nodes; i++)
        for (uint32_t j = 0; j < s->nodes && node_set_has(hosts, i); j++) {
            if (j == i || !node_set_has(hosts, j)) continue;
            if (!node_is_reachable(s->member[i].node, s->member[j].node->identity.node))
                return true;
        }
    return false;
}

static bool has_probe_key(const struct request *r)
{
    for (uint32_t i = 0; i < r->args.count; i++)
        if (reply_find(r->args.v[i], "}" PROBE_KEY).data) return true;
    return false;
}

/* Returns true if the leader delays requests on purpose: for a split, a merge, a change of its
 * members, a hand-over or a snapshot, or as back-pressure, for example from a feed. The keys of a
 * probe are new, so it waits for a lock only behind a flush, a scan or a search. */
static bool is_paused(const struct group *g)
{
    LIST_FOR_EACH (struct request, r, &g->queue.waiting, link) {
        if (r->state != REQUEST_WAITING) continue;
        if (r->wait_reason == WAIT_APPLY && r->writes) return true;
        if (r->wait_reason == WAIT_LOCK && has_probe_key(r)) return true;
    }
    return g->reconcile.draining || g->shard->sealed || g->shard->boundary ||
           g->txn_pause.until > g->node->now || g->leadership.successor ||
           paxos_transferring(g->px) || g->freeze.snapshot_id;
}

/* Returns true if one of these nodes extends the lease of a silent peer, which may only be busy
 * with a job's large result, or as slow as most nodes are (paxos/lease_patience.h). */
static bool excuses_silence(const struct sim *s, struct node_set hosts)
{
    for (uint32_t i = 0; i < s->nodes; i++) {
        if (!node_set_has(hosts, i)) continue;
        const struct node *n = s->member[i].node;
        for (int position = 1; position <= NODE_POSITIONS; position++) {
            const struct lease_peer *l = &n->leases.peer[position];
            if (l->granted_until > l->heartbeat_at + n->leases.duration &&
                l->granted_until > n->now)
                return true;
        }
    }
    return false;
}

/* The state of the receiving node is no reason: it must find a leader that it can reach. */
static enum delay delay_of_slot(struct sim *s, const struct probe *probe, uint16_t slot)
{
    struct node_set hosts = reachable_hosts(s, probe);
    enum delay delay = DELAY_ELECTION;
    for (uint32_t i = 0; i < s->nodes; i++) {
        const struct group *g =
            node_set_has(hosts, i) ? group_at_slot(s->member[i].node, slot) : NULL;
        if (!g || !group_serves(g) || !group_has_slot(g, slot)) continue;
        if (lacks_connection(s, host_set_with(probe->hosts, i))) return DELAY_CONNECTION;
        if (is_paused(g)) return DELAY_PAUSE;
        delay = DELAY_NONE;
    }
    return delay == DELAY_ELECTION && excuses_silence(s, probe->hosts) ? DELAY_PAUSE : delay;
}

static enum delay delay_of(struct sim *s, const struct probe *probe, enum probe_kind kind)
{
    /* After a start or a stall, a node may hold its clients until it reaches a majority of all. */
    struct node *n = s->member[probe->host].node;
    bool holds = !ring_is_confirmed(n) && n->now - n->cluster.map.returned_at < SECOND;
    if (holds || lacks_connection(s, probe->hosts)) return DELAY_CONNECTION;
    enum delay first = delay_of_slot(s, probe, probe_slot(probe, 0));
    enum delay second = delay_of_slot(s, probe, probe_slot(probe, kind == PROBE_TWO));
    return first < second ? first : second;
}

/* Draws the slots and the receiving node, and looks for a majority that includes that node. It
 * keeps only the nodes that are needed, because faults on the others must not end the probe. */
static void probe_begin(struct progress *p, enum probe_kind kind)
{
    struct sim *s = p->s;
    struct probe *probe = &p->probe[kind];
    struct node_set drawn = host_set_draw(&p->pool.random, s->nodes, false, true);
    probe->host = (uint32_t)client_pool_draw(&p->pool, 0, s->nodes - 1);
    for (int k = 0; k < 2; k++)
        snprintf(probe->tag[k], sizeof probe->tag[k], "%u",
                 (unsigned)client_pool_draw(&p->pool, 0, 99999));
    probe->next_at = world_now(s->w) + PROBE_INTERVAL / 4;
    struct node_set others =
        node_set_union(majority_candidates(s, probe_slot(probe, 0)),
                       majority_candidates(s, probe_slot(probe, kind == PROBE_TWO)));
    node_set_remove(&others, probe->host);
    struct node_set first = host_set_with(node_set_common(drawn, others), probe->host);
    int count = node_set_count(others) < CANDIDATES_MAX ? node_set_count(others) : CANDIDATES_MAX;
    for (int size = 1; size <= node_set_count(others) + 1 && !probe->active; size++)
        for (uint32_t i = 0; i < 1u << count && !probe->active; i++) {
            probe->hosts = host_set_toggle(first, others, i);
            probe->active =
                node_set_count(probe->hosts) == size && probe_must_succeed(s, probe, kind);
        }
    if (!probe->active) return;
    probe->starts = count_starts(s, probe->hosts);
    probe->began_at = world_now(s->w);
    probe->sent = false;
    memset(probe->delayed_ns, 0, sizeof probe->delayed_ns);
    p->pool.client[kind].last_error[0] = 0;
}

static void probe_end(struct progress *p, struct probe *probe)
{
    probe->active = probe->sent = false;
    probe->next_at = world_now(p->s->w) + PROBE_INTERVAL;
}

/* An election may wait for a snapshot, and the configured rate can make that take any time. An
 * operator would lift the limit. */
static void lift_snapshot_rates(struct sim *s, struct node_set hosts)
{
    HOST_SET_FOR_EACH (i, &hosts) node_limit_snapshots(s->member[i].node, 0);
}

static void probe_watch(struct progress *p, enum probe_kind kind)
{
    struct sim *s = p->s;
    struct probe *probe = &p->probe[kind];
    const char *error = p->pool.client[kind].last_error;
    uint64_t waited_ns = world_now(s->w) - probe->began_at;
    if (s->faults_ended || probe->starts != count_starts(s, probe->hosts) ||
        !probe_must_succeed(s, probe, kind))
        return probe_end(p, probe);
    enum delay delay = delay_of(s, probe, kind);
    if (delay != DELAY_NONE) probe->delayed_ns[delay] += sim_sample_ns(s);
    if (probe->delayed_ns[DELAY_ELECTION] > SECOND) lift_snapshot_rates(s, probe->hosts);
    if (waited_ns <= probe_bound_ns(s, probe)) return;
    sim_fail(s, SIM_LIVENESS,
             "%s (slots %u, %u) through node %u has not succeeded for %u ms (%u without a "
             "connection, %u without a leader, %u paused), although the nodes with mask %s are a "
             "healthy majority: %s",
             probe_names[kind], probe_slot(probe, 0), probe_slot(probe, kind == PROBE_TWO),
             probe->host + 1, (unsigned)(waited_ns / MILLISECOND),
             (unsigned)(probe->delayed_ns[DELAY_CONNECTION] / MILLISECOND),
             (unsigned)(probe->delayed_ns[DELAY_ELECTION] / MILLISECOND),
             (unsigned)(probe->delayed_ns[DELAY_PAUSE] / MILLISECOND),
             host_set_text(probe->hosts).mask, error[0] ? error : "no reply");
}

/* This count decides /readyz and the cluster state. Splits, merges and moves must not raise it. */
static void check_readiness(struct sim *s)
{
    for (uint32_t i = 0; i < s->initial_nodes; i++) {
        struct member *m = &s->member[i];
        if (sim_expects_health(s, i, world_now(s->w)) && m->state == MEMBER_UP &&
            node_is_active(m->node) && cluster_leaderless_groups(m->node))
            sim_fail(s, SIM_LIVENESS, "node %u reports an outage in a run without faults", i + 1);
    }
}

/* Neither load nor distance is a sickness. */
static void check_probations(struct sim *s)
{
    for (const struct member *m = s->member; m < s->member + s->initial_nodes; m++)
        if (sim_expects_health(s, m->host, world_now(s->w)) && m->state == MEMBER_UP &&
            m->node->cluster.health.probation.sick)
            sim_fail(s, SIM_LIVENESS, "node %u is sick in a run without faults", m->host + 1);
}

static void sample(void *ctx)
{
    struct progress *p = ctx;
    struct sim *s = p->s;
    for (uint32_t i = 0; i < s->nodes; i++) {
        struct member *m = &s->member[i];
        if (!majority_reaches_clients(s, i)) m->unresponsive_ns += sim_sample_ns(s);
        if (m->state == MEMBER_UP && node_fetch_allowance(m->node) > m->fetch_allowance_ns)
            m->fetch_allowance_ns = node_fetch_allowance(m->node);
    }
    check_readiness(s);
    failover_sample(s);
    check_probations(s);
    promptness_sample(&p->promptness, s);
    if (!majority_sees_fault(s)) p->faultless_at = world_now(s->w);
    for (enum probe_kind kind = 0; kind < p->pool.count; kind++) {
        if (p->probe[kind].active)
            probe_watch(p, kind);
        else if (!s->faults_ended && world_now(s->w) >= p->probe[kind].next_at)
            probe_begin(p, kind);
    }
    if (!s->stop) world_after(s->w, sim_sample_ns(s), sample, p);
}

/* ---- requests and replies ---- */

/* A standby rejects writes. */
static void put_command(struct sim_client *c, char key[2][40], uint32_t keys)
{
    bool writes = !sim_may_be_standby(c->pool->s);
    sim_client_put_head(c, 1 + keys * (writes ? 2 : 1));
    sim_client_put_arg(c, keys == 1 ? writes ? "SET" : "GET" : writes ? "MSET" : "MGET");
    for (uint32_t k = 0; k < keys; k++) {
        sim_client_put_arg(c, key[k]);
        if (writes) sim_client_put_arg(c, "1");
    }
    sim_client_put_end(c);
}

/* Each attempt has new keys, because an earlier attempt may be prepared and hold its keys. */
static bool next_request(void *ctx, struct sim_client *c)
{
    struct progress *p = ctx;
    struct probe *probe = &p->probe[c->id];
    char key[2][40];
    if (!probe->active) return false;
    if (c->node != probe->host) {
        c->switch_node = true;
        return false;
    }
    for (int k = 0; k < 2; k++)
        snprintf(key[k], sizeof key[k], "{%s}" PROBE_KEY "%llu", probe->tag[k],
                 (unsigned long long)++p->keys_used);
    (c->id == PROBE_BEGIN ? sim_client_begin_interactive : sim_client_begin)(c, probe_names[c->id]);
    if (c->id == PROBE_BEGIN) sim_client_put(c, "BEGIN", NULL, NULL);
    put_command(c, key, c->id == PROBE_TWO ? 2 : 1);
    if (c->id == PROBE_BEGIN) sim_client_put(c, "COMMIT", NULL, NULL);
    return probe->sent = true;
}

static uint32_t choose_node(void *ctx, const struct sim_client *c)
{
    const struct progress *p = ctx;
    return p->probe[c->id].host;
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct progress *p = ctx;
    struct sim *s = p->s;
    struct probe *probe = &p->probe[c->id];
    (void)raw;
    if (probe->sent && bytes_starts_with(bytes_str(c->first_error), "LOADING"))
        probe_end(p, probe); /* the group has replied, but is between two restore points */
    if (!probe->sent || how != SEEN_DONE) return;
    uint64_t fault_ns = world_now(s->w) - p->faultless_at;
    SIM_COUNT(s, progress);
    if (p->faultless_at < probe->began_at) SIM_COUNT(s, progress_during_faults);
    if (fault_ns > progress_bound_ns(s)) {
        SIM_COUNT(s, progress_through_outage);
        if (majority_lacks_any_group(s, reachable_hosts(s, probe)))
            SIM_COUNT(s, progress_beside_lost_group);
    }
    probe_end(p, probe);
}

/* ---- setup ---- */

static const struct client_ops ops_table = {
    "prober", 'G', next_request, on_result, .always_times_out = true, .choose_node = choose_node};

struct progress *progress_new(struct sim *s)
{
    struct progress *p = mem_zalloc(sizeof *p);
    p->s = s;
    world_after(s->w, sim_sample_ns(s), sample, p);
    if (s->follow) return p; /* such a cluster rejects the probes */
    p->pool = (struct client_pool){.ops = &ops_table, .ctx = p, .count = PROBE_KINDS};
    prng_init(&p->pool.random, hash_mix(s->options.seed ^ 0x70726f6265));
    client_pool_start(&p->pool, s);
    p->pool.think_ns = 25 * MILLISECOND;
    p->pool.timeout_ns = request_timeout_ns(s);
    return p;
}

void progress_free(struct progress *p)
{
    client_pool_deinit(&p->pool);
    mem_free(p);
}

uint32_t progress_closed_transactions(const struct sim *s)
{
    uint32_t count = 0;
    for (const struct member *m = s->member; m < s->member + s->nodes; m++) {
        if (m->state != MEMBER_UP || m->isolated) continue;
        LIST_FOR_EACH (const struct client, c, &m->node->clients.all, link) {
            const struct request *r = client_first_request(c);
            count += c->conn->ended && r && r->owner.transaction;
        }
    }
    return count;
}

bool progress_has_closed_scan(const struct sim *s, uint64_t before)
{
    for (const struct member *m = s->member; m < s->member + s->nodes; m++) {
        if (m->state != MEMBER_UP || m->isolated) continue;
        LIST_FOR_EACH (const struct client, c, &m->node->clients.all, link) {
            const struct request *r = client_first_request(c);
            const struct transaction *t = c->conn->ended && r ? r->owner.transaction : NULL;
            if (t && t->parts && t->part[0].scanned_dbs &&
                m->node->now - r->arrived_at > world_now(s->w) - before)
                return true;
        }
    }
    return false;
}

bool progress_closed_clients_are_done(struct sim *s, char *missing, size_t size)
{
    uint64_t now = world_now(s->w);
    for (const struct member *m = s->member; m < s->member + s->nodes; m++) {
        if (m->state != MEMBER_UP || m->damaged) continue;
        LIST_FOR_EACH (const struct client, c, &m->node->clients.all, link) {
            if (!c->replies.count || !c->conn->ended) continue;
            uint64_t waited = m->node->now - c->replies.advanced_at;
            uint64_t served_at = waited < now ? now - waited : 0;
            if (served_at >= s->served_at) continue;
            s->served_at = served_at;
            snprintf(missing, size, "node %u keeps %u commands of a closed connection", m->host + 1,
                     c->replies.count);
        }
    }
    return s->served_at == UINT64_MAX;
}

void progress_await_replies(struct sim *s)
{
    uint64_t now = io_now(world_io(s->w, s->clients_host));
    while (!s->stop && client_pools_await_reply(s, now))
        world_run(s->w, world_now(s->w) + 20 * MILLISECOND, &s->stop);
}
