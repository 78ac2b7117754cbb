/* Decides how a node that was started with --seeds becomes a member (docs/internals/membership.md).
 *
 * A node with an empty data directory probes all seeds in rounds. If a seed is a member of a
 * cluster, the node joins through it (join.c). Only the first seed may create a cluster, and only
 * after a round in which every initial seed answered and no seed knew of a cluster. It records the
 * initial seeds' data directory ids, which determine the cluster id. Each of the other initial
 * seeds finds its own id in a later answer, and takes its place in that cluster. */
#include "node/cluster/cluster.h"
#include "node/cluster/peer_tls.h"
#include "node/cluster/probe.h"
#include "node/cluster/restored.h"
#include "base/mem.h"

#include <stdio.h>

#define ROUND_PAUSE   (200 * MS)
#define ROUND_TIMEOUT (2000 * MS)
/* Contact with a member prevents bootstrapping for this long. The memory must expire, because the
 * first seed may have lost its disk before any other node took its place in the cluster. */
#define REMEMBER_FOR     (10000 * MS)
#define LOG_EVERY        (5000 * MS)
#define ANSWER_BYTES_MAX 8192

struct probe {
    struct seeds *seeds;
    char address[RING_ADDRESS_BYTES];
    struct io_conn *conn; /* NULL once the probe has ended */
    struct peer_auth auth;
    uint64_t disk;    /* the seed's data directory id; 0: no answer in this round */
    uint64_t cluster; /* of which the seed is a member, or 0 */
    bool witness, member;
    bool lists_initial_nodes;
    uint8_t restored_node;                   /* as in struct wire_seed */
    char obstacle[RING_ADDRESS_BYTES + 128]; /* why this seed prevents bootstrapping, or empty */
};

struct seeds {
    struct node *node;
    struct probe probe[NODE_SEEDS_MAX];
    uint32_t count, initial_count;
    uint8_t restored_node; /* as in struct wire_seed */
    bool in_round;
    /* This node has answered the first seed since the round began. The first seed may rely on that
     * answer, so older answers must not make this node a member of an earlier cluster. */
    bool round_outdated;
    bool is_latecomer;   /* the last round has shown that this is no initial node */
    uint64_t round_at;   /* the end of this round, or the start of the next */
    uint64_t contact_at; /* the last contact with a member; 0: none */
    uint64_t log_at;
    char contact[RING_ADDRESS_BYTES]; /* that member's address */
    char through[RING_ADDRESS_BYTES]; /* the member to join through; empty: none */
};

static bool is_self(const struct probe *p)
{
    return strcmp(p->address, p->seeds->node->advertised.peer) == 0;
}

static bool had_recent_contact(const struct seeds *s)
{
    return s->contact_at && s->node->now < s->contact_at + REMEMBER_FOR;
}

/* A data directory that was set aside leaves identity.join behind. */
static bool knows_of_cluster(const struct node *n)
{
    return n->identity.join[0] || (n->cluster.seeds && had_recent_contact(n->cluster.seeds));
}

/* Returns true if this initial seed has lost the data of a cluster, and has no restored data in its
 * place. A witness or a later seed has none to restore, so it does not block a restore. */
static bool misses_its_data(const struct node *n)
{
    const struct seeds *s = n->cluster.seeds;
    bool had_data = n->config.seeds.former_cluster || n->config.has_set_aside;
    if (!s || !had_data || n->identity.restored || n->identity.witness) return false;
    for (uint32_t i = 0; i < s->initial_count; i++)
        if (is_self(&s->probe[i])) return true;
    return false;
}

void seeds_on_contact(struct node *n, struct bytes address)
{
    struct seeds *s = n->cluster.seeds;
    if (!s) return;
    /* The initial nodes should start together, or the first ones would win all elections. */
    if (!(s->in_round || had_recent_contact(s))) node_schedule_tick(n, s->round_at = n->now);
    s->contact_at = n->now;
    snprintf(s->contact, sizeof s->contact, "%.*s", (int)address.size, (const char *)address.data);
}

const char *seeds_join_address(const struct node *n)
{
    return n->cluster.seeds ? n->cluster.seeds->through : "";
}

bool seeds_is_latecomer(const struct node *n)
{
    return n->cluster.seeds && n->cluster.seeds->is_latecomer;
}

bool seeds_outlast_removal(const struct node *n)
{
    return n->config.seeds.list && !n->config.lanes.self.index;
}

/* ---- answering a probe ---- */

void seeds_on_probe(struct node *n, struct io_conn *c, struct bytes payload)
{
    const struct identity *id = &n->identity;
    struct wire_seed answer = {.disk = id->disk,
                               .cluster = id->cluster,
                               .witness = id->witness,
                               .knows_of_cluster = knows_of_cluster(n) || misses_its_data(n),
                               .peer = bytes_str(n->advertised.peer),
                               .restored = id->restored};
    if (n->cluster.seeds) answer.restored_node = n->cluster.seeds->restored_node;
    if (n->cluster.seeds && wire_probe_is_from_first_seed(payload))
        n->cluster.seeds->round_outdated = true;
    for (int i = 1; i <= id->node_count && bootstrap_was_seeded(id); i++)
        answer.initial[answer.initial_count++] =
            (struct wire_initial_node){bytes_str(id->address[i]), id->disks[i]};
    wire_put_seed(io_conn_out(c), &answer);
}

/* ---- probing ---- */

static void probe_end(struct probe *p, const char *obstacle)
{
    if (p->conn) io_conn_close(p->conn, false);
    p->conn = NULL;
    snprintf(p->obstacle, sizeof p->obstacle, "%s", obstacle);
}

static bool lists_disk(const struct wire_seed *answer, uint64_t disk)
{
    for (uint32_t i = 0; i < answer->initial_count; i++)
        if (answer->initial[i].disk == disk) return true;
    return false;
}

static void on_answer(struct probe *p, const struct wire_seed *answer)
{
    struct node *n = p->seeds->node;
    bool is_initial = p < p->seeds->probe + p->seeds->initial_count;
    probe_end(p, "");
    if (!n->identity.node && lists_disk(answer, n->identity.disk)) {
        if (!p->seeds->round_outdated) bootstrap_from_seeds(n, answer);
        snprintf(p->obstacle, sizeof p->obstacle, "has created a cluster");
        return;
    }
    p->disk = answer->disk;
    p->witness = answer->witness;
    p->restored_node = answer->restored_node;
    p->cluster = answer->cluster;
    p->member = p->cluster;
    p->lists_initial_nodes = answer->initial_count;
    if (p->member)
        seeds_on_contact(n, bytes_str(p->address));
    else if (answer->knows_of_cluster)
        snprintf(p->obstacle, sizeof p->obstacle, "knows of an existing cluster");
    else if (!bytes_equal(answer->peer, bytes_str(p->address)))
        snprintf(p->obstacle, sizeof p->obstacle,
                 "announces itself as %.*s; use the same name in --seeds and in its --announce",
                 (int)answer->peer.size, (const char *)answer->peer.data);
    else if (is_initial && !answer->witness && answer->restored != n->identity.restored)
        snprintf(p->obstacle, sizeof p->obstacle,
                 "has other data than this node; run `synod restore` with the same --to and "
                 "options on all initial nodes, or on none");
}

static void send_probe_if_authenticated(struct probe *p)
{
    if (p->auth.state == PEER_AUTH_DONE)
        wire_put_probe(io_conn_out(p->conn), is_self(&p->seeds->probe[0]), 0);
}

static size_t probe_data(void *ctx, struct io_conn *c, struct bytes in)
{
    struct probe *p = ctx;
    struct wire_seed answer;
    struct bytes payload;
    uint8_t type;
    node_begin_event(p->seeds->node);
    size_t size = wire_frame_size(in);
    if (size == 0) return 0;
    bool good = size != SIZE_MAX && wire_open(bytes_of(in.data, size), &type, &payload);
    if (good && p->auth.state != PEER_AUTH_DONE) {
        peer_auth_step(&p->auth, type, payload, io_conn_out(c));
        send_probe_if_authenticated(p);
        if (p->auth.state != PEER_AUTH_FAILED) return size;
        type = WIRE_REFUSE;
    }
    if (good && type == WIRE_SEED && wire_get_seed(payload, &answer))
        on_answer(p, &answer);
    else if (good && type == WIRE_REFUSE)
        probe_end(p, "rejects this node: " TEXT_SECRET_MISMATCH);
    else
        probe_end(p, "does not use synod's peer protocol; --seeds needs peer addresses");
    return in.size;
}

static void probe_opened(void *ctx, struct io_conn *c)
{
    (void)ctx;
    io_conn_set_limit(c, ANSWER_BYTES_MAX);
}

static void probe_closed(void *ctx, struct io_conn *c, int error)
{
    struct probe *p = ctx;
    node_begin_event(p->seeds->node);
    (void)c;
    p->conn = NULL;
    if (error == IO_PSK_REJECTED)
        probe_end(p, "rejects this node: " TEXT_SECRET_MISMATCH);
    else if (error == -EPROTO)
        probe_end(p, "fails in TLS; --seeds needs peer addresses, and the same --tls-cluster");
    else
        snprintf(p->obstacle, sizeof p->obstacle, "does not answer (%s)",
                 error ? strerror(-error) : "it closed the connection");
}

static const struct io_handler probe_handler = {
    .opened = probe_opened, .data = probe_data, .closed = probe_closed};

static void round_begin(struct seeds *s)
{
    struct node *n = s->node;
    s->in_round = true;
    s->round_outdated = false;
    s->round_at = n->now + ROUND_TIMEOUT;
    for (struct probe *p = s->probe; p < s->probe + s->count; p++) {
        p->disk = is_self(p) ? n->identity.disk : 0;
        p->witness = p->member = false;
        p->cluster = 0;
        p->restored_node = is_self(p) ? s->restored_node : 0;
        p->obstacle[0] = 0;
        if (is_self(p)) continue;
        p->conn = peer_tls_connect(n, p->address, &probe_handler, p, &p->auth);
        if (!p->conn) {
            probe_end(p, "is not a valid address");
            continue;
        }
        send_probe_if_authenticated(p);
    }
}

/* ---- deciding ---- */

/* Picks a random member, so that one without a majority cannot block the join forever. */
static void choose_member(struct seeds *s)
{
    const char *address = had_recent_contact(s) ? s->contact : "";
    uint32_t members = 0;
    for (const struct probe *p = s->probe; p < s->probe + s->count; p++)
        if (p->member && io_random(s->node->io) % ++members == 0) address = p->address;
    snprintf(s->through, sizeof s->through, "%s", address);
}

/* Returns true, and logs an error, if the seeds are members of two clusters. */
static bool reports_two_clusters(struct seeds *s)
{
    const struct probe *first = nullptr;
    for (const struct probe *p = s->probe; p < s->probe + s->count; p++) {
        if (p->member && !first) first = p;
        if (!p->member || p->cluster == first->cluster) continue;
        if (s->node->now < s->log_at) return true;
        s->log_at = s->node->now + LOG_EVERY;
        node_log(s->node, LOG_LEVEL_ERROR,
                 "this node does not join, because the seeds %s and %s belong to two clusters, as "
                 "after a second `synod recover`; stop the nodes whose data you do not want, and "
                 "run `synod recover --set-aside` there",
                 first->address, p->address);
        return true;
    }
    return false;
}

/* Returns true if this round has shown that the cluster formed without this node. A list of the
 * initial nodes shows that, because on_answer has not found this node's disk in it. A cluster that
 * began with one node has no such list, so all initial seeds must then answer as members. */
static bool is_latecomer(const struct seeds *s)
{
    bool all_are_members = true;
    for (uint32_t i = 0; i < s->count; i++) {
        const struct probe *p = &s->probe[i];
        if (p->member && p->lists_initial_nodes) return true;
        all_are_members &= p->member || is_self(p) || i >= s->initial_count;
    }
    return all_are_members;
}

/* Returns the first seed that prevents bootstrapping, or NULL. A seed after the initial ones need
 * not answer, because it may not exist yet. */
static const struct probe *find_obstacle(const struct seeds *s)
{
    for (uint32_t i = 0; i < s->count; i++) {
        const struct probe *p = &s->probe[i];
        bool required = i < s->initial_count;
        if (p->obstacle[0] && (required || p->disk)) return p;
    }
    return NULL;
}

/* Returns the first seed that would get another node id than its restore has planned, or NULL. Such
 * a seed could not take its place, and its groups would lack a replica. */
static const struct probe *find_misplaced(const struct seeds *s)
{
    uint8_t id = 0;
    for (const struct probe *p = s->probe; p < s->probe + s->initial_count; p++) {
        if (!p->disk || p->witness) continue;
        id++;
        if (p->restored_node && p->restored_node != id) return p;
    }
    return NULL;
}

/* Returns true, with the reason in `why`, if this node may not create a cluster after this round.
 */
static bool must_wait(const struct seeds *s, char *why, size_t size)
{
    const struct node *n = s->node;
    const struct probe *p = find_obstacle(s), *misplaced = find_misplaced(s);
    if (n->identity.node || knows_of_cluster(n))
        snprintf(why, size, "this node knows of a cluster, but no seed answers as its member");
    else if (misses_its_data(n) && !n->config.seeds.former_cluster)
        snprintf(why, size,
                 "this node has only data that was set aside, and no seed answers as a member; "
                 "start the other nodes, or run `synod recover` if it is the only copy; to start a "
                 "new, empty cluster, move the folders aside-* elsewhere, and restart");
    else if (misses_its_data(n))
        snprintf(why, size,
                 "this host belongs to cluster %016llx, but its data directory is empty, and no "
                 "seed answers as a member; mount the data or restore a backup; to start a new, "
                 "empty cluster, delete %s on every host, and restart",
                 (unsigned long long)n->config.seeds.former_cluster, n->config.seeds.host_file);
    else if (n->config.seeds.never_bootstrap)
        snprintf(why, size,
                 "no seed answers as a member, and --bootstrap no forbids a new cluster; start the "
                 "existing nodes, or use --bootstrap yes if there are none");
    else if (p)
        snprintf(why, size, "seed %s %s; a new cluster needs all %u initial seeds", p->address,
                 p->obstacle, s->initial_count);
    else if (misplaced)
        snprintf(why, size,
                 "seed %s was restored as node %u; list the nodes in --seeds as in `synod restore "
                 "--nodes`, and restore each with its own --node",
                 misplaced->address, misplaced->restored_node);
    else if (!is_self(&s->probe[0]))
        snprintf(why, size, "the first seed, %s, has not created the cluster yet",
                 s->probe[0].address);
    else if (n->identity.witness)
        snprintf(why, size, "a witness cannot create a cluster; list a data node first in --seeds");
    else
        return false;
    return true;
}

static void create_cluster(const struct seeds *s)
{
    struct wire_seed plan = {0};
    for (const struct probe *p = s->probe; p < s->probe + s->initial_count; p++)
        if (p->disk && !p->witness)
            plan.initial[plan.initial_count++] =
                (struct wire_initial_node){bytes_str(p->address), p->disk};
    bootstrap_from_seeds(s->node, &plan);
}

/* A node that may only join would otherwise not reveal a wrong secret or port. */
static void log_failed_probe(const struct seeds *s, const char *logged)
{
    const struct probe *p = find_obstacle(s);
    if (p && !p->disk && !strstr(logged, p->obstacle))
        node_log(s->node, LOG_LEVEL_WARN, "seed %s %s", p->address, p->obstacle);
}

static void round_end(struct seeds *s)
{
    struct node *n = s->node;
    char why[2 * RING_ADDRESS_BYTES + 256];
    for (struct probe *p = s->probe; p < s->probe + s->count; p++)
        if (p->conn && p->conn->connected)
            probe_end(p,
                      "does not answer (timeout); list its peer address, not its client address");
        else if (p->conn)
            probe_end(p, "does not answer (timeout)");
    uint64_t round_ns = n->now + ROUND_TIMEOUT - s->round_at; /* a member's handshake is as long */
    s->in_round = false;
    s->round_at = n->now + ROUND_PAUSE + io_random(n->io) % ROUND_PAUSE;
    if (!n->identity.node && reports_two_clusters(s)) return (void)(s->through[0] = 0);
    choose_member(s);
    s->is_latecomer = is_latecomer(s);
    uint32_t wait_ms = n->config.seeds.wait_ms ? n->config.seeds.wait_ms : SEEDS_LISTEN_MS;
    uint64_t listens_until = n->lifecycle.started_at + wait_ms * MS;
    if (s->through[0]) return;
    if (n->now < listens_until + round_ns) {
        s->round_at = u64_min(s->round_at, u64_max(listens_until, n->now));
        return;
    }
    if (!must_wait(s, why, sizeof why)) {
        create_cluster(s);
    } else if (n->now >= s->log_at) {
        s->log_at = n->now + LOG_EVERY;
        node_log(n, LOG_LEVEL_WARN, "waiting for a cluster: %s", why);
        log_failed_probe(s, why);
    }
}

static bool has_open_probe(const struct seeds *s)
{
    for (uint32_t i = 0; i < s->count; i++)
        if (s->probe[i].conn) return true;
    return false;
}

/* Group 0 removes only a node that holds no replica, so its data is no longer needed. A node that
 * is removed while it runs stays out, because the operator is about to stop it. */
void seeds_on_removal(struct node *n)
{
    if (!n->lifecycle.confirmed)
        rollback_set_aside(n, n->config.seeds.list, "it was removed from the cluster");
}

/* The leader of group 0 rejects a removed node, so contact with it proves that any removal comes
 * after this start. A later id at this node's position means that the position was reused. */
static void check_membership(struct node *n)
{
    const struct ring_node *row = node_row_at(n, node_position(n->identity.node));
    if (row->id > n->identity.node ||
        (row->state == RING_NODE_REMOVED && row->disk == n->identity.disk))
        seeds_on_removal(n);
    else if (n->lifecycle.active && !n->lifecycle.confirmed)
        n->lifecycle.confirmed = availability_serving_node(n->group[0]) != 0;
}

/* A seed that has accepted the connection is alive, but may be far away. Its answer is not needed
 * if a member has answered. */
static uint64_t round_deadline(const struct seeds *s)
{
    bool waits = false;
    for (const struct probe *p = s->probe; p < s->probe + s->count; p++) {
        if (p->member) return s->round_at;
        waits |= p->conn && p->conn->connected;
    }
    return s->round_at + (waits ? PEER_HANDSHAKE_NS : 0);
}

void seeds_tick(struct node *n)
{
    struct seeds *s = n->cluster.seeds;
    if (seeds_outlast_removal(n) && n->identity.node) check_membership(n);
    if (!s || n->lifecycle.dead) return;
    if (n->lifecycle.active) {
        seeds_free(n);
        return;
    }
    if (s->in_round && (!has_open_probe(s) || node_due(n, round_deadline(s)))) round_end(s);
    if (!s->in_round && !n->lifecycle.dead && node_due(n, s->round_at)) round_begin(s);
    node_schedule_tick(n, s->in_round && !has_open_probe(s) ? n->now : round_deadline(s));
}

/* The identity file stores the addresses of the initial nodes. */
static bool initial_addresses_fit(const struct seeds *s, char *error, size_t error_size)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < s->initial_count; i++) bytes += strlen(s->probe[i].address);
    if (bytes <= IDENTITY_ADDRESSES_BYTES_MAX) return true;
    snprintf(error, error_size,
             "the addresses of the initial seeds exceed %d bytes in total; use shorter host names "
             "or a smaller --initial-size",
             IDENTITY_ADDRESSES_BYTES_MAX);
    return false;
}

/* A node that was set aside needs no --seeds, because it has recorded its former peers. */
bool seeds_start(struct node *n, char *error, size_t error_size)
{
    const char *at = n->config.seeds.list ? n->config.seeds.list : n->identity.join;
    if (!*at) {
        snprintf(error, error_size,
                 n->identity.node
                     ? "this node's copy of the cluster map is missing or damaged; start it with "
                       "--seeds HOST:PORT, the peer address of any other node"
                     : "this data directory has not finished joining a cluster; start the node "
                       "with --seeds HOST:PORT, the peer address of any member");
        return false;
    }
    struct seeds *s = n->cluster.seeds = mem_zalloc(sizeof *s);
    struct initial_layout layout;
    s->node = n;
    s->restored_node = (uint8_t)restored_layout(n, &layout);
    initial_layout_deinit(&layout);
    while (*at && s->count < NODE_SEEDS_MAX) {
        struct probe *p = &s->probe[s->count++];
        p->seeds = s;
        peer_probe_take_address(&at, p->address);
    }
    if (!n->config.seeds.list) return true;
    s->initial_count = n->config.seeds.initial_size ? n->config.seeds.initial_size : s->count;
    if (!*at && s->count && s->initial_count <= s->count &&
        s->initial_count <= NODE_INITIAL_NODES_MAX)
        return initial_addresses_fit(s, error, error_size);
    snprintf(error, error_size,
             "--seeds must list 1 to %d addresses, and --initial-size must be at most their number "
             "and at most %d",
             NODE_SEEDS_MAX, NODE_INITIAL_NODES_MAX);
    return false;
}

void seeds_free(struct node *n)
{
    struct seeds *s = n->cluster.seeds;
    for (uint32_t i = 0; s && i < s->count; i++) probe_end(&s->probe[i], "");
    mem_free(s);
    n->cluster.seeds = NULL;
}
