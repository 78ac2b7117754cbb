/* Starts, kills and wipes the nodes on simulated hosts, and periodically checks invariants by
 * inspecting their state. */
#include "base/array.h"
#include "node/cluster/directory_check.h"
#include "node/cluster/cluster.h"
#include "node/core/evaluation.h"
#include "node/replica/receipts.h"
#include "ring/ring.h"
#include "sim/checkers/serial_history.h"
#include "sim/faults/nemesis.h"
#include "sim/members.h"
#include "sim/checkers/readable_copy.h"
#include "sim/standby.h"
#include "sim/workloads/backup.h"
#include "sim/workloads/cache.h"
#include "sim/workloads/feed.h"
#include "sim/workloads/jobs.h"
#include "sim/checkers/failover.h"
#include "sim/checkers/findings.h"

#include <inttypes.h>

/* ---- callbacks from a node ---- */

void member_fatal(void *ctx, const char *why)
{
    struct member *m = ctx;
    if (world_dead(m->s->w, m->host)) return;
    snprintf(m->exit_message, sizeof m->exit_message, "%s", why);
    world_log(m->s->w, m->host, "fatal: %s", why);
    world_die(m->s->w, m->host);
}

static void on_log_line(void *ctx, enum log_level level, const char *line)
{
    struct member *m = ctx;
    char removal[48];
    snprintf(removal, sizeof removal, "node %u was removed from the cluster;", m->id);
    m->knows_of_removal |= strstr(line, removal) || strstr(line, "this node was removed");
    members_observe_layout_line(m->s, line);
    if (level != LOG_LEVEL_ERROR) return;
    feeds_on_log_line(m->s->feeds, line);
    backup_workload_on_error(m->s->backup, m, line);
}

static void on_applied(void *ctx, uint32_t group, const struct paxos_entry *entry, bool valid,
                       uint64_t effects_hash)
{
    struct member *m = ctx;
    if (world_dead(m->s->w, m->host)) return;
    agreement_on_applied(m, sim_group_index(m->s, group), entry, valid, effects_hash);
    if (valid) serial_history_on_applied(m->s->serial, group, entry);
}

static void on_evaluation(void *ctx, const struct node_evaluation *e)
{
    struct member *m = ctx;
    if (world_dead(m->s->w, m->host)) return;
    if (e->site == EVALUATION_AT_FOLLOWER) client_pools_count_index_read(m->s, e->conn);
    changed_keys_check(m->s, &m->s->changed_keys, e);
    serial_history_on_evaluation(m->s->serial, e);
    if (e->site == EVALUATION_AT_COORDINATOR)
        serial_history_set_provisional(m->s->serial, e->txn, node_is_active(m->node) ? nullptr : m);
}

static void on_eviction(void *ctx, const struct node_eviction *key)
{
    struct member *m = ctx;
    caches_on_eviction(m, key);
    if (!world_dead(m->s->w, m->host)) serial_history_on_eviction(m->s->serial, key);
}

static void on_replica(void *ctx, enum node_replica_event event, uint32_t group, uint16_t replica,
                       uint64_t position, struct paxos_id last_valid)
{
    struct member *m = ctx;
    if (world_dead(m->s->w, m->host)) return;
    if (m->has_wrong_option)
        sim_fail(m->s, SIM_UNEXPECTED_EXIT,
                 "node %u has a replica, although it had to stop for a wrong option", m->host + 1);
    /* A node that lagged far behind may drop a split child that the checkers have forgotten. */
    bool forgotten =
        sim_group_find(m->s, group) == SIM_GROUPS_MAX && sim_group_is_superseded(m->s, group);
    if (forgotten && event == NODE_REPLICA_DROPPED) return;
    agreement_on_replica_event(m, event, sim_group_index(m->s, group), replica, position,
                               last_valid);
}

/* ---- starting and stopping ---- */

static void member_reap(struct member *m, enum world_death how)
{
    struct sim *s = m->s;
    member_refresh_configs(m);
    batch_cases_on_death(m);
    failover_on_exit(m);
    backup_workload_on_exit(s->backup, m->node);
    for (uint32_t g = 0; g < SIM_GROUPS_MAX; g++) m->observed[g].serving = false;
    if (m->node) node_free(m->node);
    m->node = NULL;
    member_encryption_close(m);
    faulty_engine_close(m);
    world_reap(s->w, m->host, how);
    m->config.boot_id += how == WORLD_POWER;
    m->state = MEMBER_DOWN;
}

void member_kill(struct member *m, enum world_death how)
{
    ASSERT(m->state == MEMBER_UP);
    world_die(m->s->w, m->host);
    member_reap(m, how);
}

bool member_start(struct member *m)
{
    struct sim *s = m->s;
    char error[200] = "";
    ASSERT(m->state == MEMBER_DOWN);
    m->start_count++;
    serial_history_free_provisional_ids(s->serial, m);
    m->stopping = m->killed_in_write = m->knows_of_removal = false;
    for (uint32_t g = 0; g < SIM_GROUPS_MAX; g++) {
        m->observed[g].replica = m->observed[g].seen_replica = 0;
        m->observed[g].row_epoch = 0;
    }
    m->exit_message[0] = 0;
    if (sim_has(s, SIM_WITH_ERASURE)) engine_mem_keep_garbage(m->disk);
    faulty_engine_open(m);
    m->config.trace = world_trace(s->w, m->host);
    /* A new node may first have a wrong option. The cluster must refuse it (on_replica). */
    m->has_wrong_option = m->joins && m->start_count == 1 && !s->fault_free && !s->faults_ended &&
                          !sim_has(s, SIM_WITH_UPGRADE) &&
                          hash_mix(s->options.seed + m->host) % 4 == 0;
    world_boot(s->w, m->host);
    world_enter(s->w, m->host);
    world_log(s->w, m->host, "starting (start number %u)", m->start_count);
    SIM_COUNT(s, starts);
    if (member_encryption_open(m, error, sizeof error) &&
        directory_check(world_io(s->w, m->host), m->config.keyring, m->config.engine, error,
                        sizeof error) == DIRECTORY_SOUND) {
        struct node_config config = m->config;
        if (m->has_wrong_option) config.timing.lease_ms += NODE_LEASE_MS + 1;
        m->node = node_new(world_io(s->w, m->host), &config, error, sizeof error);
    }
    bool dead = world_dead(s->w, m->host);
    world_leave(s->w, m->host);
    world_hash_event(s->w, 'S', m->host, m->node != NULL);
    if (m->node && !dead) {
        job_workload_lower_limits(s, m->node);
        /* This limit causes releases and back pressure. */
        if (hash_mix(s->options.seed ^ 0x72656365697074) % 3 == 0)
            receipts_set_limit(m->node, 64u << 10);
        m->state = MEMBER_UP;
        return true;
    }
    m->killed_in_write = dead && m->exit_message[0] == 0;
    if (error[0]) snprintf(m->exit_message, sizeof m->exit_message, "%s", error);
    world_log(s->w, m->host, "failed to start: %s", m->exit_message);
    world_die(s->w, m->host);
    member_reap(m, WORLD_EXIT);
    return false;
}

static bool exit_message_has(const struct member *m, const char *text)
{
    return strstr(m->exit_message, text) != NULL;
}

static bool may_be_removed(const struct member *m)
{
    return m->may_be_removed || (m->id && m->s->id[m->id].removal_requested);
}

/* Returns true if the node exited to become an initial node, because it was removed from the
 * cluster, or because its join was rejected. */
static bool exit_is_expected(struct member *m)
{
    struct sim *s = m->s;
    if (exit_message_has(m, "restarts as node")) return true;
    if (exit_message_has(m, "set aside, because it was removed")) {
        SIM_COUNT(s, removed_rejoins);
        return may_be_removed(m) ||
               !m->id; /* the operator may remove an id that is still in transit */
    }
    /* A node can be removed with its machine before it has learned its id. */
    bool is_removed = m->id ? exit_message_has(m, "was removed from the cluster")
                            : exit_message_has(m, "was removed from this cluster");
    if (is_removed && may_be_removed(m)) {
        SIM_COUNT(s, removed);
        m->state = MEMBER_IDLE;
        return true;
    }
    /* The volume has returned before the peers missed the process that ran without it. */
    if (exit_message_has(m, "was replaced by")) return m->may_be_removed;
    if (exit_message_has(m, "correct --")) return m->has_wrong_option;
    if (!m->id && m->joins && exit_message_has(m, "does not let this node join")) {
        SIM_COUNT(s, joins_rejected);
        return true;
    }
    return false;
}

void member_died(void *ctx, uint32_t host)
{
    struct sim *s = ctx;
    if (host > s->clients_host) return copies_on_exit(s->nemesis, host);
    struct member *m = &s->member[host];
    /* No fatal error was reported, so the simulator killed the process. */
    m->killed_in_write = m->exit_message[0] == 0;
    member_reap(m, WORLD_EXIT);
    /* The operator follows this advice, which is wrong if the node already has all keys. */
    bool lacked_key = exit_message_has(m, "--encryption-key-file") && member_encryption_catch_up(m);
    if (!m->may_exit && !m->damaged && !m->killed_in_write && !lacked_key && !exit_is_expected(m))
        sim_fail(s, SIM_UNEXPECTED_EXIT,
                 "node %u exited although no injected fault explains it: %s", host + 1,
                 m->exit_message);
    if (m->state == MEMBER_DOWN) nemesis_on_node_exit(s->nemesis, m);
}

void member_format(struct member *m)
{
    struct sim *s = m->s;
    ASSERT(m->state != MEMBER_UP);
    if (m->id) s->id[m->id].lost = true;
    world_format(s->w, m->host);
    m->disk_number = ++s->disks_made;
    engine_mem_disk_free(m->disk);
    m->disk = engine_mem_disk_new();
    for (uint32_t g = 0; g < SIM_GROUPS_MAX; g++) m->observed[g].dropped_id_max = 0;
    m->store_corrupt = m->rejected = m->config.restored_from_backup = false;
}

/* Returns true if another initial seed has a disk that belongs to the cluster. */
static bool another_seed_remembers(const struct member *m)
{
    const struct sim *s = m->s;
    for (const struct member *o = s->member; o < s->member + s->initial_nodes; o++)
        if (o != m && o->id && !o->damaged) return true;
    return false;
}

/* Only a host file or --bootstrap no prevents a second cluster once all initial seeds are empty.
 * The others have no host file, because it would hide the faults of the other rules. */
static void configure_to_join(struct member *m)
{
    struct sim *s = m->s;
    struct node_seeds *seeds = &m->config.seeds;
    const struct ring_lane *lane = &m->config.lanes.self;
    m->joins = true;
    seeds->list = s->seeds;
    if (lane->index) {
        *seeds = (struct node_seeds){s->member[lane->host - 1].peer, .never_bootstrap = true};
    } else if (m->host < s->initial_nodes && !another_seed_remembers(m)) {
        seeds->former_cluster = s->cluster;
        seeds->host_file = "the host file";
    }
}

void member_wipe(struct member *m)
{
    member_format(m);
    configure_to_join(m);
    m->id = 0;
    m->damaged = m->behind = false;
    m->state = MEMBER_DOWN;
    world_log(m->s->w, m->host,
              "disk replaced by an empty one; the node will join as a new member");
}

/* ---- disk rollback ---- */

struct disk_copy {
    struct world_copy *files;
    struct engine_mem_disk *engine;
    uint32_t start_count;
    uint16_t id, dropped_id_max[SIM_GROUPS_MAX];
};

static void copy_free(struct member *m)
{
    if (!m->copy) return;
    world_copy_free(m->copy->files);
    engine_mem_disk_free(m->copy->engine);
    mem_free(m->copy);
    m->copy = NULL;
}

void member_save_disk(struct member *m)
{
    copy_free(m);
    m->copy = mem_zalloc(sizeof *m->copy);
    m->copy->files = world_copy_disk(m->s->w, m->host);
    m->copy->engine = engine_mem_disk_copy(m->disk);
    m->copy->start_count = m->start_count;
    m->copy->id = m->id;
    for (uint32_t g = 0; g < SIM_GROUPS_MAX; g++)
        m->copy->dropped_id_max[g] = m->observed[g].dropped_id_max;
}

bool member_may_roll_back(struct member *m)
{
    const struct sim *s = m->s;
    if (!m->copy || m->copy->start_count == m->start_count || m->copy->id != m->id ||
        m->state != MEMBER_UP)
        return false;
    for (uint32_t i = 0; i < s->nodes; i++) {
        const struct member *o = &s->member[i];
        bool present = o != m && o->id && !s->id[o->id].lost && o->state != MEMBER_IDLE;
        if (present && (o->state != MEMBER_UP || !node_knows_incarnation(o->node, m->node)))
            return false;
    }
    return true;
}

void member_roll_back_disk(struct member *m)
{
    ASSERT(m->state == MEMBER_DOWN && m->copy);
    m->s->id[m->id].lost = true;
    m->damaged = true;
    world_restore_disk(m->s->w, m->host, m->copy->files);
    engine_mem_disk_free(m->disk);
    m->disk = engine_mem_disk_copy(m->copy->engine);
    for (uint32_t g = 0; g < SIM_GROUPS_MAX; g++)
        m->observed[g].dropped_id_max = m->copy->dropped_id_max[g];
    world_log(m->s->w, m->host, "disk rolled back to the copy saved after start number %u",
              m->copy->start_count);
}

/* ---- missing volumes ---- */

struct volume {
    struct world_copy *files;
    struct engine_mem_disk *engine;
    uint32_t disk_number;
    uint16_t id;
    bool behind;
    struct replica_observation observed[SIM_GROUPS_MAX];
};

void member_unmount(struct member *m)
{
    struct volume *v = m->volume = mem_alloc(sizeof *v);
    *v = (struct volume){world_copy_disk(m->s->w, m->host), engine_mem_disk_copy(m->disk),
                         m->disk_number, m->id, m->behind};
    memcpy(v->observed, m->observed, sizeof v->observed);
    m->id = 0;
    member_wipe(m);
}

void member_remount(struct member *m)
{
    const struct volume *v = m->volume;
    member_format(m);
    world_restore_disk(m->s->w, m->host, v->files);
    engine_mem_disk_free(m->disk);
    m->disk = engine_mem_disk_copy(v->engine);
    m->disk_number = v->disk_number;
    m->id = v->id;
    m->behind = v->behind;
    memcpy(m->observed, v->observed, sizeof m->observed);
    world_log(m->s->w, m->host, "the volume of node id %u is back", m->id);
    member_discard_volume(m);
}

void member_discard_volume(struct member *m)
{
    if (!m->volume) return;
    world_copy_free(m->volume->files);
    engine_mem_disk_free(m->volume->engine);
    mem_free(m->volume);
    m->volume = NULL;
}

void member_forget_group(struct member *m, uint32_t group)
{
    m->observed[group] = (struct replica_observation){0};
    if (m->copy) m->copy->dropped_id_max[group] = 0;
    if (m->volume) m->volume->observed[group] = m->observed[group];
}

void members_init(struct sim *s)
{
    size_t at = 0;
    for (uint32_t g = 0; g < s->groups; g++) s->group_id[g] = g;
    /* The spares are seeds too, because the cluster may outlive all its initial nodes. */
    for (uint32_t i = 0; i < s->first_lane && i < NODE_SEEDS_MAX; i++)
        at += (size_t)snprintf(s->seeds + at, sizeof s->seeds - at, "%s10.0.0.%u:17000",
                               i ? "," : "", i + 1);
    for (uint32_t i = 0; i < s->nodes; i++) {
        struct member *m = &s->member[i];
        *m = (struct member){.s = s, .host = i, .config = s->knobs, .disk_number = ++s->disks_made};
        m->disk = engine_mem_disk_new();
        member_encryption_init(m);
        snprintf(m->listen, sizeof m->listen, "10.0.0.%u:7000", i + 1);
        snprintf(m->peer, sizeof m->peer, "10.0.0.%u:17000", i + 1);
        m->config.listen = m->listen;
        m->config.peer = m->peer;
        m->config.seeds.list = s->initial_nodes > 1 ? s->seeds : NULL;
        m->config.seeds.initial_size = s->initial_nodes;
        m->config.groups = s->initial_groups;
        m->config.backend_name = "sim";
        m->config.callbacks.fatal = member_fatal;
        m->config.callbacks.on_failure = failover_on_failure;
        m->config.callbacks.log_line = on_log_line;
        m->config.callbacks.on_applied = on_applied;
        m->config.callbacks.on_replica_event = on_replica;
        m->config.callbacks.on_batch_event = batch_cases_on_event;
        m->config.callbacks.on_eviction = on_eviction;
        m->config.callbacks.on_evaluation = on_evaluation;
        m->config.callbacks.ctx = m;
        if (i >= s->initial_nodes) m->state = MEMBER_IDLE;
        m->config.witness = s->witness && i == s->initial_nodes;
    }
}

void members_deinit(struct sim *s)
{
    for (uint32_t i = 0; i < s->nodes; i++) {
        if (s->member[i].state == MEMBER_UP) member_kill(&s->member[i], WORLD_EXIT);
        engine_mem_disk_free(s->member[i].disk);
        copy_free(&s->member[i]);
        member_discard_volume(&s->member[i]);
    }
    if (s->nemesis) copies_free(s->nemesis);
}

/* ---- invariant checks ---- */

static void observe_serving(struct sim *s, const struct member *m, uint32_t g, paxos_ballot ballot)
{
    if (ballot == s->serving[g] && s->serving_host[g] != m->host)
        sim_fail(s, SIM_AGREEMENT,
                 "group %u has two leaders, nodes %u and %u, at the same ballot %" PRIx64, g,
                 s->serving_host[g] + 1, m->host + 1, ballot);
    if (ballot <= s->serving[g]) return;
    s->serving[g] = ballot;
    s->serving_host[g] = m->host;
    SIM_COUNT(s, elections);
    s->result->cover.leaders_above_63 += node_position(m->id) > 63;
    s->result->cover.leaders_above_191 += node_position(m->id) > 191;
    world_log(s->w, m->host, "serving as leader of group %u at ballot %" PRIx64, g, ballot);
}

static void observe_config(struct sim *s, struct member *m, uint32_t g,
                           const struct node_group_view *v)
{
    struct replica_observation *observed = &m->observed[g];
    bool first = !observed->config.count, kept = !v->installing && v->flushed >= v->config_position;
    if (first || (kept && observed->durable_position != v->config_position)) {
        observed->durable = v->config;
        observed->durable_position = v->config_position;
    }
    if (observed->config_position == v->config_position && !first) return;
    if (!agreement_is_config_position(&s->agreement, g, v->config_position))
        sim_fail(s, SIM_AGREEMENT,
                 "node %u group %u: the replica uses a configuration from position %" PRIu64
                 " that never took effect",
                 m->host + 1, g, v->config_position);
    observed->config = v->config;
    observed->config_position = v->config_position;
    for (int i = 0; i < v->config.count; i++) {
        if (v->config.member[i].role == PAXOS_LEARNER) SIM_COUNT(s, learners);
        if (v->config.member[i].role == PAXOS_WITNESS) SIM_COUNT(s, witness_votes);
        if (v->config.member[i].replica == v->replica) return;
    }
    SIM_COUNT(s, replicas_removed);
}

/* Refreshes the member's group configurations, because the fault budget must be computed from
 * current membership. */
void member_refresh_configs(struct member *m)
{
    struct node_group_view v;
    if (m->node && node_id(m->node)) m->id = node_id(m->node);
    for (uint32_t g = 0; m->node && g < m->s->groups; g++)
        if (m->s->agreement.log[g].known && member_group(m, g, &v)) observe_config(m->s, m, g, &v);
}

static void check_monotonic(struct sim *s, struct member *m, uint32_t g,
                            const struct node_group_view *v)
{
    struct replica_observation *observed = &m->observed[g];
    if (observed->seen_replica != v->replica)
        observed->chosen = observed->promised = observed->flushed = 0;
    observed->seen_replica = v->replica;
    if (v->chosen < observed->chosen || v->promised < observed->promised ||
        (!v->installing && v->flushed < observed->flushed))
        sim_fail(s, SIM_AGREEMENT,
                 "node %u group %u: replica state moved backwards: chosen %" PRIu64 " -> %" PRIu64
                 ", promised %" PRIx64 " -> %" PRIx64 ", flushed %" PRIu64 " -> %" PRIu64,
                 m->host + 1, g, observed->chosen, v->chosen, observed->promised, v->promised,
                 observed->flushed, v->flushed);
    s->result->cover.flushes += observed->chosen && v->flushed > observed->flushed;
    observed->chosen = v->chosen;
    observed->promised = v->promised;
    observed->installing = v->installing;
    if (!v->installing) observed->flushed = v->flushed;
}

/* Checks that the epoch of a group's row in the node's cluster map never decreases. */
static void check_map_epoch(struct sim *s, struct member *m, uint32_t g)
{
    struct ring_row row;
    uint64_t was = m->observed[g].row_epoch;
    if (!node_ring_row(m->node, RING_ROW_GROUP, s->group_id[g], &row)) return;
    if (ring_is_merged_away(&row.group)) row.group.epoch = UINT64_MAX; /* this state is final */
    m->observed[g].row_epoch = row.group.epoch;
    if (row.group.epoch < was)
        sim_fail(s, SIM_AGREEMENT,
                 "node %u: the cluster map row of group %u moved backwards from epoch %" PRIu64
                 " to %" PRIu64,
                 m->host + 1, g, was, row.group.epoch);
}

static void observe_group(struct sim *s, struct member *m, uint32_t g)
{
    struct node_group_view v;
    check_map_epoch(s, m, g);
    if (!member_group(m, g, &v)) return;
    if (v.replica != m->observed[g].replica)
        sim_fail(s, SIM_AGREEMENT,
                 "node %u group %u: the replica has id %u, but the node last reported id %u",
                 m->host + 1, g, v.replica, m->observed[g].replica);
    check_monotonic(s, m, g, &v);
    observe_config(s, m, g, &v);
    if (!v.installing && (v.flushed > v.applied || v.applied > v.chosen))
        sim_fail(s, SIM_AGREEMENT,
                 "node %u group %u: flushed <= applied <= chosen does not hold: flushed %" PRIu64
                 ", applied %" PRIu64 ", chosen %" PRIu64,
                 m->host + 1, g, v.flushed, v.applied, v.chosen);
    if (v.serving) observe_serving(s, m, g, v.promised);
    if (m->observed[g].serving && !v.serving) batch_cases_on_leader_lost(m, g);
    m->observed[g].serving = v.serving;
}

static void print_config(struct buf *out, const struct paxos_config *c)
{
    static const char *const role[] = {
        [PAXOS_VOTER] = "", [PAXOS_LEARNER] = " learner", [PAXOS_WITNESS] = " witness"};
    buf_clear(out);
    for (int i = 0; i < c->count; i++)
        buf_printf(out, "%s%u@%u%s", i ? ", " : "", c->member[i].replica, c->member[i].node,
                   role[c->member[i].role]);
}

/* Called after a liveness failure in verbose mode, to help with debugging. */
void members_print(struct sim *s)
{
    struct node_group_view v;
    SCOPED_BUF config = {0};
    for (uint32_t i = 0; i < s->nodes; i++) {
        const struct member *m = &s->member[i];
        world_log(s->w, i, "state %u, id %u, damaged %u, isolated %u", m->state, m->id, m->damaged,
                  m->isolated);
        for (uint32_t g = 0; m->state == MEMBER_UP && g < s->groups; g++) {
            if (!member_group(m, g, &v)) continue;
            print_config(&config, &v.config);
            world_log(s->w, i,
                      "group %u: replica %u, slots [%u, %u), promised %" PRIx64 ", chosen %" PRIu64
                      ", applied %" PRIu64 ", config %" PRIu64 " (%.*s), leader %u%s%s%s",
                      g, v.replica, v.slot_lo, v.slot_hi, v.promised, v.chosen, v.applied,
                      v.config_position, (int)config.size, (const char *)config.data, v.leader_node,
                      v.is_leader ? ", is leader" : "", v.serving ? ", serving" : "",
                      v.installing ? ", installing" : "");
        }
    }
}

/* Checks that no slot belongs to two replicas on the same node. */
static void check_ranges_disjoint(struct sim *s, const struct member *m)
{
    uint16_t lo[SIM_GROUPS_MAX], hi[SIM_GROUPS_MAX];
    struct node_group_view v;
    for (uint32_t g = 0; g < s->groups; g++) {
        lo[g] = hi[g] = 0;
        if (!member_group(m, g, &v)) continue;
        lo[g] = v.slot_lo;
        hi[g] = v.slot_hi;
        for (uint32_t k = 0; k < g; k++)
            if (lo[k] < hi[g] && lo[g] < hi[k])
                sim_fail(s, SIM_AGREEMENT,
                         "node %u has overlapping replicas: slots [%u, %u) in group %u and [%u, "
                         "%u) in group %u",
                         m->host + 1, lo[k], hi[k], k, lo[g], hi[g], g);
    }
}

/* Counts, for coverage, the moments at which a deposed leader still believes that it leads. Stale
 * reads could arise at such moments. */
static void count_rival_leaders(struct sim *s)
{
    for (uint32_t g = 0; g < s->groups; g++) {
        uint32_t serving = 0;
        for (uint32_t i = 0; i < s->nodes; i++) {
            struct node_group_view v;
            serving +=
                s->member[i].state == MEMBER_UP && member_group(&s->member[i], g, &v) && v.serving;
        }
        if (serving > 1) SIM_COUNT(s, rival_leaders);
    }
}

/* Returns true if the member has applied every chosen entry and the witness no longer considers it
 * dead. */
static bool has_caught_up(struct sim *s, const struct member *m)
{
    struct node_group_view v;
    struct ring_row row;
    for (uint32_t i = 0; i < s->nodes; i++) {
        const struct member *w = &s->member[i];
        if (!w->config.witness) continue;
        if (w->state != MEMBER_UP || !node_ring_row(w->node, RING_ROW_NODE, m->id, &row) ||
            row.node.state == RING_NODE_DEAD)
            return false;
    }
    for (uint32_t g = 0; g < s->groups; g++)
        if (member_group(m, g, &v) && v.applied != s->agreement.log[g].last) return false;
    return true;
}

/* Marks a member as behind from the moment the cluster declares it dead until it has caught up. */
static void observe_behind(struct sim *s)
{
    for (uint32_t i = 0; i < s->nodes && s->witness; i++) {
        struct member *m = &s->member[i];
        if (m->id && s->id[m->id].state == RING_NODE_DEAD)
            m->behind = true;
        else if (m->behind && m->state == MEMBER_UP && has_caught_up(s, m))
            m->behind = false;
    }
}

/* Copies the node states from the newest cluster map. */
static void observe_node_states(struct sim *s)
{
    struct node *map = members_newest_map(s);
    struct ring_row row;
    for (uint16_t position = 1; map && position <= NODE_POSITIONS; position++) {
        uint16_t i = node_ring_id_at(map, position);
        if (!i || !node_ring_row(map, RING_ROW_NODE, i, &row)) continue;
        uint8_t was = s->id[i].state, is = row.node.state;
        s->id[i].state = is;
        if (was == is) continue;
        for (int former = i - NODE_POSITIONS; !was && former > 0; former -= NODE_POSITIONS)
            if (s->id[former].state) {
                SIM_COUNT(s, node_positions_reused);
                break;
            }
        s->result->cover.nodes_declared_dead += is == RING_NODE_DEAD;
        s->result->cover.dead_nodes_returned += was == RING_NODE_DEAD && is != RING_NODE_REMOVED;
    }
}

/* Steers the next join to the position of a removed node, which would otherwise take 250 joins. If
 * there is none, steers it to a border between two words of a struct node_set, or to the position
 * of node 1, which it must skip. */
static void skip_ids(struct sim *s)
{
    struct node *map = members_newest_map(s);
    struct ring_row row;
    if (!s->skips_ids || !map || !node_ring_row(map, RING_ROW_SETTINGS, 0, &row)) return;
    static const uint16_t floors[] = {63, 127, 191, NODE_POSITIONS - 1, NODE_POSITIONS + 1};
    uint16_t next = row.settings.next_node, floor = floors[s->options.seed % COUNT_OF(floors)];
    for (uint16_t id = next + NODE_POSITIONS - 1; id >= next; id--)
        if (s->id[node_ring_id_at(map, node_position(id))].state == RING_NODE_REMOVED) floor = id;
    for (uint32_t i = 0; i < s->nodes; i++)
        if (s->member[i].state == MEMBER_UP) node_skip_ids(s->member[i].node, floor);
}

static void check_id_is_unique(struct sim *s, const struct member *m)
{
    struct id_observation *id = &s->id[m->id];
    if (!s->cluster) return; /* the first seed may still lose its disk, and start anew */
    if (m->id && id->disk && id->disk != m->disk_number)
        sim_fail(s, SIM_AGREEMENT, "node %u got the id %u, which another disk had before",
                 m->host + 1, m->id);
    if (!id->disk)
        id->lost = false; /* a disk that was lost while the cluster formed never had it */
    id->disk = m->disk_number;
}

/* A cluster may be forgotten only if its first seed loses its disk before a map is chosen. */
static void check_one_cluster(struct sim *s)
{
    uint64_t cluster = s->cluster;
    bool has_formed = true;
    for (const struct member *m = s->member; m < s->member + s->nodes; m++) {
        has_formed &= m->id || m->host >= s->initial_nodes;
        if (m->state != MEMBER_UP || !m->id) continue;
        if (cluster && cluster != m->node->identity.cluster)
            sim_fail(s, SIM_AGREEMENT, "node %u belongs to a second cluster", m->host + 1);
        cluster = m->node->identity.cluster;
        if (m->node->ring.epoch) s->cluster = cluster;
    }
    if (has_formed && !s->formed_at) s->formed_at = world_now(s->w);
}

/* A removed node keeps running, until the operator stops it for good or restarts it. */
static void stop_if_removed(struct sim *s, struct member *m)
{
    if (m->state != MEMBER_UP || !m->knows_of_removal || prng_below(&s->random, 16)) return;
    if (!may_be_removed(m))
        sim_fail(s, SIM_UNEXPECTED_EXIT, "node %u was removed without a reason", m->host + 1);
    SIM_COUNT(s, removed);
    member_kill(m, WORLD_EXIT);
    if (!s->faults_ended && prng_below(&s->random, 4) == 0)
        nemesis_restart(s->nemesis, m, 0);
    else
        m->state = MEMBER_IDLE;
}

/* Without faults, neither slow heartbeats nor a change of their rate may cause a suspicion. */
static void check_slow_heartbeats(struct sim *s, const struct member *m)
{
    uint64_t now = world_now(s->w);
    for (const struct member *o = s->member; o < s->member + s->nodes; o++) {
        const struct peer *p = o->state == MEMBER_UP ? node_peer(m->node, o->id) : NULL;
        if (!p || !p->heartbeats.distant || !p->out_ready) continue;
        s->result->cover.slow_heartbeats += p->heartbeats.relaxed && p->heartbeats.peer_relaxed;
        if (sim_expects_health(s, m->host, now) && sim_expects_health(s, o->host, now) &&
            !s->id[o->id].removal_requested && !s->id[m->id].removal_requested &&
            node_is_silent(m->node, o->id))
            sim_fail(s, SIM_LIVENESS, "node %u suspects node %u although there is no fault",
                     m->host + 1, o->host + 1);
    }
}

void members_check_invariants(struct sim *s)
{
    observe_node_states(s);
    skip_ids(s);
    observe_behind(s);
    sim_observe_groups(s);
    members_observe_layout(s);
    members_check_holds(s);
    count_rival_leaders(s);
    batch_cases_poll(s);
    if (world_now(s->w) / sim_sample_ns(s) % 8 == 0) readable_copy_check(s);
    if (s->nemesis) copies_check(s->nemesis);
    for (uint32_t i = 0; i < s->nodes && !s->stop; i++) {
        struct member *m = &s->member[i];
        stop_if_removed(s, m);
        if (m->state != MEMBER_UP) continue;
        if (!m->id && m->joins && node_id(m->node)) SIM_COUNT(s, joined);
        if (node_wants_restart(m->node)) nemesis_graceful_restart(s->nemesis, m);
        m->id = node_id(m->node);
        if (m->id) s->id[m->id].machine = (uint16_t)m->config.lanes.self.host;
        check_id_is_unique(s, m);
        m->has_participated |= node_is_active(m->node);
        if (m->rejected && node_is_active(m->node))
            sim_fail(s, SIM_AGREEMENT, "node %u participates although its disk was rejected",
                     i + 1);
        for (uint32_t g = 0; g < s->groups; g++) observe_group(s, m, g);
        check_ranges_disjoint(s, m);
        check_slow_heartbeats(s, m);
        if (world_write_failed(s->w, i))
            sim_fail(s, SIM_UNEXPECTED_EXIT, "node %u kept running after a failed WAL write",
                     i + 1);
        world_enter(s->w, i);
        node_check(m->node);
        bool diagnoses = world_now(s->w) / sim_sample_ns(s) % 128 == i % 128;
        const char *missing = diagnoses ? findings_missing(m->node) : NULL;
        world_leave(s->w, i);
        if (missing) sim_fail(s, SIM_MODEL, "node %u lacks the finding %s", i + 1, missing);
    }
    if (!s->stop) check_one_cluster(s);
}

void members_check_digests(struct sim *s)
{
    char why[160];
    for (uint32_t g = 0; g < s->groups; g++) {
        uint64_t position[2], digest[2], keys[2];
        uint32_t first = UINT32_MAX;
        for (uint32_t i = 0; i < s->nodes; i++) {
            struct member *m = &s->member[i];
            struct node_group_view v;
            if (m->state != MEMBER_UP || m->damaged || m->config.witness || !member_group(m, g, &v))
                continue;
            int at = first != UINT32_MAX;
            world_enter(s->w, i);
            bool known =
                node_digest(m->node, s->group_id[g], &position[at], &digest[at], &keys[at]);
            if (!node_counts_match_data(m->node, s->group_id[g], why, sizeof why))
                sim_fail(s, SIM_DIVERGED, "node %u, group %u: %s", i + 1, g, why);
            world_leave(s->w, i);
            if (!known)
                sim_fail(s, SIM_DIVERGED, "node %u could not compute a digest of group %u", i + 1,
                         g);
            if (!at)
                first = i;
            else if (position[0] == position[1] && (digest[0] != digest[1] || keys[0] != keys[1]))
                sim_fail(s, SIM_DIVERGED,
                         "replicas of group %u differ at position %" PRIu64
                         ": node %u has digest %" PRIx64 " and key count %" PRIu64
                         ", node %u has digest %" PRIx64 " and key count %" PRIu64,
                         g, position[0], first + 1, digest[0], keys[0], i + 1, digest[1], keys[1]);
        }
    }
}
