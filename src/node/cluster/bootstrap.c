/* Establishes the node's identity at startup. The node bootstraps a new cluster, prepares to join
 * an existing one, or resumes as the member that its data directory records. */
#include "node/core/event_log.h"
#include "node/cluster/cluster.h"
#include "node/cluster/address.h"
#include "node/cluster/restored.h"
#include "node/cluster/rivals.h"
#include "base/assert.h"
#include "base/hash.h"
#include "ring/zones.h"

#include <stdio.h>

#define AWAIT_CLOCKS_FOR (5000 * MS)

_Static_assert(INITIAL_NODES_MAX == NODE_INITIAL_NODES_MAX, "a layout has room for all nodes");

/* Placement would move the restored data to suit the real zones and capacities. */
static void warn_of_unplanned_options(struct node *n, const struct initial_layout *l)
{
    const struct initial_node *planned = &l->node[n->identity.node];
    bool zone_differs =
        planned->zone[0] ? strcmp(planned->zone, n->advertised.zone) != 0
                         : n->advertised.zone[0] && strcmp(n->advertised.zone, ZONE_DEFAULT) != 0;
    uint32_t capacity = planned->capacity ? planned->capacity : 100;
    if (l->replicas < l->node_count && (zone_differs || capacity != n->config.capacity))
        node_log(n, LOG_LEVEL_WARN,
                 "this node's --zone or --capacity differs from the --zones and --capacities of "
                 "`synod restore`, so the cluster may move much of its data after the start");
}

/* Takes the numbers of replicas and groups from the layout of a restore for the node `planned`. */
static bool adopt_shape(struct node *n, const struct initial_layout *l, uint16_t planned,
                        char *error, size_t error_size)
{
    struct identity *id = &n->identity;
    const struct node_config *c = &n->config;
    if ((planned != id->node || l->node_count != id->node_count)) {
        snprintf(error, error_size,
                 "this data directory was restored for node %u of %u, but this is node %u of %u; "
                 "list the nodes in --seeds as in `synod restore --nodes`",
                 planned, l->node_count, id->node, id->node_count);
        return false;
    }
    if ((c->groups && c->groups != l->group_count) || (c->replicas && c->replicas != l->replicas)) {
        snprintf(error, error_size,
                 "this data directory was restored for --groups %u --replicas %u; remove both "
                 "options, or give them to `synod restore` too",
                 l->group_count, l->replicas);
        return false;
    }
    id->groups = l->group_count;
    id->replicas = l->replicas;
    warn_of_unplanned_options(n, l);
    return true;
}

/* Sets the numbers of replicas and groups of a new cluster. */
static bool choose_shape(struct node *n, char *error, size_t error_size)
{
    struct identity *id = &n->identity;
    const struct node_config *c = &n->config;
    struct initial_layout layout;
    uint16_t planned = restored_layout(n, &layout);
    if (planned) {
        bool suits = adopt_shape(n, &layout, planned, error, error_size);
        initial_layout_deinit(&layout);
        return suits;
    }
    uint32_t old_groups = restored_recovered_groups(n);
    if (old_groups) {
        id->replicas = 1;
        id->groups = old_groups < NODE_GROUPS_MAX ? old_groups : NODE_GROUPS_MAX;
        return true;
    }
    id->replicas = c->replicas ? c->replicas : initial_replicas(id->node_count);
    /* Several initial nodes must agree on the number, but their hosts may differ in size. */
    uint32_t nodes = id->node_count == 1 && c->lanes.count ? c->lanes.count : 1;
    id->groups = c->groups ? c->groups : layout_groups_for_nodes(nodes, id->replicas);
    if (id->groups > NODE_GROUPS_MAX || id->replicas > id->node_count ||
        id->replicas > PAXOS_MEMBERS_MAX) {
        snprintf(error, error_size,
                 "--groups must be at most %d, and --replicas must be at most the number of nodes "
                 "(%u) and at most %d",
                 NODE_GROUPS_MAX, id->node_count, PAXOS_MEMBERS_MAX);
        return false;
    }
    return true;
}

static bool identity_create_single(struct node *n, char *error, size_t error_size)
{
    struct identity *id = &n->identity;
    if (n->config.witness) {
        snprintf(
            error, error_size,
            "--witness requires --seeds, because the initial nodes of a cluster must hold data");
        return false;
    }
    id->node = id->node_count = 1;
    snprintf(id->address[1], sizeof id->address[1], "%s", n->config.peer);
    id->disks[1] = id->disk;
    id->cluster = cluster_id_of_addresses(id);
    id->bootstrapped = !restored_recovered_groups(n); /* see rivals.h */
    return choose_shape(n, error, error_size) && colocation_bootstrap(n, error, error_size);
}

/* The restart lets the normal startup code create the initial replicas. */
void bootstrap_from_seeds(struct node *n, const struct wire_seed *plan)
{
    struct identity *id = &n->identity;
    char error[512];
    id->node_count = plan->initial_count;
    for (uint16_t i = 1; i <= id->node_count; i++) {
        const struct wire_initial_node *node = &plan->initial[i - 1];
        snprintf(id->address[i], sizeof id->address[i], "%.*s", (int)node->peer.size,
                 (const char *)node->peer.data);
        id->disks[i] = node->disk;
        if (node->disk == id->disk) id->node = i;
    }
    if (!choose_shape(n, error, sizeof error) || !colocation_bootstrap(n, error, sizeof error)) {
        node_fatal(n, "cannot bootstrap: %s", error);
        return;
    }
    id->cluster = cluster_id_of_seeds(id);
    if (plan->cluster && plan->cluster != id->cluster)
        node_fatal(n,
                   "cannot bootstrap: %s created the cluster with other options; give all nodes "
                   "the same --groups, --replicas and --colocate",
                   id->address[1]);
    else if (identity_save_or_stop(n))
        node_restart(n, EVENT_LOG_FOUNDING ", so this node restarts as node %u of a new one",
                     id->node);
}

/* A group may have all its voters on nodes with wrong clocks, and its time never goes back. And if
 * it began with a time that is behind, its first keys would expire early once that is corrected. An
 * initial node therefore waits for a confirmed time, though not long for a node that may be down.
 * A cluster of two nodes does not wait, because it cannot tell which clock is wrong. */
static bool knows_time(const struct node *n)
{
    return n->identity.node_count <= 2 || n->clock.trust != CLOCK_UNCONFIRMED ||
           (n->clock.knows_good_clock && n->now > n->lifecycle.started_at + AWAIT_CLOCKS_FOR);
}

void bootstrap_if_ready(struct node *n)
{
    const struct identity *id = &n->identity;
    if (id->bootstrapped || !id->node_count || id->rolled_back || address_must_wait(n) ||
        !rollback_records_durable(n) || !knows_time(n) || rivals_must_wait(n))
        return;
    n->identity.bootstrapped = true;
    if (!identity_save_or_stop(n)) return;
    node_log(n, LOG_LEVEL_INFO, "bootstrapped a cluster of %u nodes; this is node %u",
             n->identity.node_count, n->identity.node);
    node_start_participating(n, true);
}

void node_participate_if_ready(struct node *n)
{
    if (!n->identity.bootstrapped) return bootstrap_if_ready(n);
    if (!n->identity.rolled_back && !address_must_wait(n) && !rivals_must_wait(n))
        node_start_participating(n, false);
}

/* A node with seeds starts with only a data directory id. The rest follows from their answers. */
static bool identity_create(struct node *n, char *error, size_t error_size)
{
    const struct node_config *c = &n->config;
    n->identity = (struct identity){.incarnation = c->age.counters, .disk = io_random(n->io) | 1};
    if (!restored_find(n, &n->identity.restored, error, error_size)) return false;
    if (restored_recovered_groups(n)) return identity_create_single(n, error, error_size);
    n->identity.witness = c->witness;
    if (c->seeds.list) return true;
    if (c->has_set_aside && !n->identity.restored) {
        snprintf(error, error_size, NODE_ONLY_SET_ASIDE);
        return false;
    }
    if (!identity_create_single(n, error, error_size)) return false;
    node_log(n, LOG_LEVEL_INFO,
             "bootstrapping a new cluster of one node, because the data directory is %s and "
             "--seeds was not given",
             n->identity.restored ? "newly restored" : "empty");
    return true;
}

static bool identity_matches_config(struct node *n, char *error, size_t error_size)
{
    const struct identity *id = &n->identity;
    const struct node_config *c = &n->config;
    if (c->witness && !id->witness) {
        snprintf(error, error_size,
                 "cannot start with --witness: this data directory belongs to a node that holds "
                 "data; use an empty directory for a witness");
        return false;
    }
    if (restored_recovered_groups(n)) return true; /* the options describe the old cluster */
    if (!id->node_count) return true;              /* the node joins, or has joined */
    /* Earlier releases could assign a node id before the initial nodes knew each other's disks.
     * Such a disk may replace a lost one, so it must not vote. */
    if (!id->bootstrapped && !bootstrap_was_seeded(id)) {
        snprintf(error, error_size,
                 "this data directory never took part in the cluster for which an earlier release "
                 "created it; empty it, repeat any `synod restore`, and start with --seeds");
        return false;
    }
    if ((c->groups && c->groups != id->groups) || (c->replicas && c->replicas != id->replicas)) {
        snprintf(error, error_size,
                 "--groups and --replicas apply only to a new cluster, and this data directory was "
                 "created with --groups %u --replicas %u; remove both options, and change the "
                 "running cluster with `synod set groups N` or `synod set replicas N`",
                 id->groups, id->replicas);
        return false;
    }
    return true;
}

static bool identity_resume(struct node *n, char *error, size_t error_size)
{
    struct identity *id = &n->identity;
    /* A crash while joining may have followed restored_discard. */
    if (id->restored && !id->node && !id->join[0] &&
        !restored_find(n, &id->restored, error, error_size))
        return false;
    if (!identity_matches_config(n, error, error_size) || !colocation_resume(n, error, error_size))
        return false;
    if (n->config.restored_from_backup) identity_forget_peers(id);
    return true;
}

/* Checks that the identity file and the WAL exist together. An identity without a WAL is safe to
 * discard only if the node never took part, because no peer or client depends on it. Once a WAL
 * exists, everything depends on its identity. */
static bool identity_matches_wal(struct node *n, enum identity_result *result, int wal_files,
                                 char *error, size_t error_size)
{
    if (*result == IDENTITY_E_DAMAGED && !wal_files)
        *result = IDENTITY_NONE; /* the very first write of the file was interrupted */
    if (*result == IDENTITY_NONE && wal_files) {
        snprintf(error, error_size,
                 "the data directory has a write-ahead log but no identity file; restore the file, "
                 "or use an empty directory with --seeds");
        return false;
    }
    if (*result == IDENTITY_FOUND && !wal_files && n->identity.bootstrapped &&
        n->identity.node_count != 1) {
        snprintf(error, error_size,
                 "the write-ahead log is missing from a data directory that was part of a cluster; "
                 "restore the log-* files, or use an empty directory with --seeds");
        return false;
    }
    return true;
}

static void count_file(void *ctx, const char *name)
{
    (void)name;
    ++*(int *)ctx;
}

bool identity_open(struct node *n, bool *fresh, char *error, size_t error_size)
{
    int wal_files = 0;
    enum identity_result result = identity_load(n->io, &n->identity);
    (void)io_file_list(n->io, "log-", count_file, &wal_files);
    if (result != IDENTITY_E_IO && !identity_matches_wal(n, &result, wal_files, error, error_size))
        return false;
    *fresh = result == IDENTITY_NONE;
    switch (result) {
    case IDENTITY_E_IO:
        snprintf(error, error_size,
                 "cannot read the identity file; check the data directory's permissions and disk");
        return false;
    case IDENTITY_E_DAMAGED:
        snprintf(
            error, error_size,
            "the identity file is damaged (fewer than two of its four copies are valid); start "
            "with an empty data directory and --seeds to rebuild the node under a new id");
        return false;
    case IDENTITY_NONE:
        if (!identity_create(n, error, error_size)) return false;
        break;
    case IDENTITY_FOUND:
        if (!identity_resume(n, error, error_size)) return false;
        break;
    }
    /* An earlier run's clock was unset until this start at the latest. */
    if (n->identity.clock_was_unset && !n->clock.set_at_ms) n->clock.set_at_ms = n->wall_ms;
    if (n->clock.set_at_ms) n->identity.clock_was_unset = true;
    identity_new_incarnation(&n->identity, io_random(n->io));
    int saved = identity_save(n->io, &n->identity);
    if (saved)
        snprintf(error, error_size,
                 "cannot write the identity file: %s; check the data directory's permissions and "
                 "free space",
                 strerror(-saved));
    return saved == 0;
}

void ring_bootstrap(struct node *n)
{
    const struct identity *id = &n->identity;
    struct initial_layout l = restored_or_even_layout(n);
    uint32_t replicas = id->replicas < id->node_count || id->node_count > 2 ? id->replicas : 3;
    n->ring = (struct ring_settings){.cluster = id->cluster,
                                     .replicas = replicas,
                                     .next_group = id->groups,
                                     .next_node = (uint16_t)(id->node_count + 1),
                                     .dead_node_timeout_ms = n->config.dead_node_timeout_ms,
                                     .moves_max = 2};
    n->cluster.map.known = true;
    for (uint16_t i = 1; i <= id->node_count; i++) {
        struct ring_node *row = node_row_edit(n, i);
        *row = (struct ring_node){.id = i, .state = RING_NODE_SERVING, .capacity = 100};
        if (l.node[i].capacity) row->capacity = l.node[i].capacity;
        memcpy(row->peer, id->address[i], sizeof row->peer);
    }
    for (uint32_t i = 0; i < l.group_count; i++) {
        struct group *g = group_get_or_create(n, i);
        struct ring_group *row = &g->row;
        *row = (struct ring_group){.id = i,
                                   .state = RING_GROUP_SERVING,
                                   .slot_lo = l.group[i].slot_lo,
                                   .slot_hi = l.group[i].slot_hi};
        row->config.count = (uint8_t)id->replicas;
        row->config.next_replica = (uint16_t)(id->node_count + 1);
        if (n->config.age.replica_id) row->config.next_replica = n->config.age.replica_id;
        for (uint32_t r = 0; r < id->replicas; r++) {
            uint16_t node = l.group[i].node[r];
            row->config.member[r] = (struct paxos_member){.replica = node, .node = node};
        }
        g->slot_lo = row->slot_lo;
        g->slot_hi = row->slot_hi;
        g->config = row->config;
    }
    initial_layout_deinit(&l);
}

static void run_id_init(struct node *n)
{
    for (int i = 0; i < 40; i++)
        n->cluster.run_id[i] =
            "0123456789abcdef"[hash_mix(n->identity.disk + (uint64_t)(n->identity.node * 64 + i)) &
                               15];
}

void node_start_participating(struct node *n, bool is_first_time)
{
    ASSERT(!n->lifecycle.active && n->identity.bootstrapped);
    /* A node that has never taken part has granted no leases, so it need not wait for forgotten
     * leases to expire. */
    uint64_t start = n->config.age.counters;
    bool fresh = is_first_time || n->identity.incarnation == start + 1;
    lease_init(&n->leases, n->identity.node, n->identity.incarnation,
               n->config.timing.lease_ms * MS, n->config.timing.drift_ppm, io_now(n->io), fresh);
    for (int i = 0; start && i <= NODE_POSITIONS; i++)
        n->leases.peer[i].seq = n->leases.peer[i].groups_taken = (uint32_t)start;
    n->lifecycle.active = true;
    if (wal_doubt_until(n->wal) && node_has_peers(n))
        node_log(n, LOG_LEVEL_WARN,
                 "the machine stopped while this node ran, so its disk may have lost its last "
                 "writes; for up to %u s, it elects no leader without the absent nodes",
                 n->config.timing.power_cut_wait_ms / 1000);
    for (uint32_t i = 0; i < n->group_count && !n->lifecycle.dead; i++) group_start(n->group[i]);
}

void node_on_id_assigned(struct node *n)
{
    run_id_init(n);
    peers_start(n);
}
