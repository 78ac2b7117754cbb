#include "ext/recover/recover_survey.h"

#include "base/array.h"
#include "base/io_psk.h"
#include "cli/server/lanes.h"
#include "cli/server/restore_dir.h"
#include "cli/server/security.h"
#include "cli/server/store_open.h"
#include "node/cluster/map_file.h"
#include "node/wire/identity.h"
#include "node/wire/peer_auth.h"
#include "node/wire/wire.h"
#include "shard/key_layout.h"
#include "shard/sweep.h"

#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#define PROBE_TIMEOUT_NS 5000000000u
#define ANSWER_BYTES_MAX 8192

struct directory {
    struct survivor survivor; /* must be first */
    struct host *own_host;
    struct identity identity;
    char path[PATH_MAX];
    bool is_copy;      /* It is not this host's. */
    bool is_blocked;   /* Another lane may keep its host from starting. */
    bool is_lane;      /* Its host has others. */
    char damage[1024]; /* why its node cannot start, or empty */
};

static const struct directory *directory_at(const struct recover_survey *s, size_t i)
{
    return (const struct directory *)s->survivors[i];
}

static bool next_row(struct reader *map, uint8_t type, struct ring_row *row)
{
    while (reader_remaining(map) && ring_row_decode(reader_blob(map), row))
        if (row->type == type) return true;
    return false;
}

/* ---- directories ---- */

struct engine *recover_open_engine(const char *dir, struct keyring *keyring, char *error,
                                   size_t error_size)
{
    char path[PATH_MAX + 8];
    snprintf(path, sizeof path, "%s/engine", dir);
    return engine_rocks_open(&(struct engine_rocks_options){.path = path,
                                                            .cache_bytes = 16u << 20,
                                                            .keyring = keyring,
                                                            .class_of = keys_database_bit,
                                                            .due_of = sweep_row_due_ms,
                                                            .small_reserve = true},
                             error, error_size);
}

static void directory_free(struct directory *d)
{
    survivor_close(&d->survivor);
    if (d->survivor.engine) engine_close(d->survivor.engine);
    keyring_free(d->survivor.keyring);
    if (d->own_host) host_free(d->own_host);
    mem_free(d);
}

static void take_map(struct recover_survey *s, struct bytes rows)
{
    struct ring_row row;
    struct reader map = reader_of(rows);
    if (!next_row(&map, RING_ROW_SETTINGS, &row) || row.settings.epoch < s->settings.epoch) return;
    s->settings = row.settings;
    buf_clear(&s->map);
    buf_append_bytes(&s->map, rows);
}

static int open_keys(const struct recover_survey *s, struct directory *d)
{
    struct survivor *v = &d->survivor;
    struct master_keys *masters;
    char error[512];
    if (!key_source_load(&s->options->keys, &masters, error, sizeof error) ||
        !wal_load_keyring(v->io, masters, &v->keyring, error, sizeof error))
        return cli_fail("cannot read '%s': %s", d->path, error);
    if (v->keyring && keyring_is_new(v->keyring)) { /* Only the server turns encryption on. */
        keyring_free(v->keyring);
        v->keyring = NULL;
    }
    return EXIT_DONE;
}

static int fail_without_identity(const struct directory *d)
{
    return cli_fail("cannot read the identity file in '%s'; correct its owner, put the file back, "
                    "or recover without that directory, after `synod recover --set-aside` if it is "
                    "this host's",
                    d->path);
}

/* Without an identity file, the map tells the cluster and whether the replicas' node has data. */
static int identify(struct directory *d, struct bytes rows)
{
    struct ring_row row;
    for (struct reader map = reader_of(rows); next_row(&map, RING_ROW_NODE, &row);) {
        if (row.node.id != d->survivor.node) continue;
        d->identity.node = row.node.id;
        d->identity.witness = d->survivor.is_witness = row.node.witness;
        return EXIT_DONE;
    }
    return fail_without_identity(d);
}

static int on_unreadable(const struct recover_survey *s, struct directory *d, const char *error)
{
    if (!d->is_lane || !s->skips_unreadable_lanes)
        return cli_fail(
            "cannot read '%s': %s\nIf it is a copy, copy the directory again. To recover "
            "without it, %s.",
            d->path, error,
            d->is_lane
                ? "add --accept-damage, which keeps the other lanes"
                : "leave it out; if it is this host's, first run `synod recover --set-aside`");
    printf("LEFT OUT: %s, which cannot be read: %s\n", d->path, error);
    (void)snprintf(d->damage, sizeof d->damage, "%s", error);
    d->identity.bootstrapped = false;
    return EXIT_DONE;
}

/* With `has_sibling`, another lane of the same host has been read. Its cluster and the newest map
 * stand in for this lane's own files. Clears d->identity.bootstrapped if the lane is of no use. */
static int read_directory(struct recover_survey *s, struct directory *d, bool has_sibling)
{
    struct survivor *v = &d->survivor;
    SCOPED_BUF map = {0};
    char error[sizeof d->damage] = "";
    if (open_keys(s, d) != EXIT_DONE) return EXIT_FAILED;
    if (!d->identity.node) d->identity.cluster = map_file_cluster(v->io, v->keyring);
    if (!d->identity.cluster && has_sibling) d->identity.cluster = s->cluster;
    if (!d->identity.cluster) return fail_without_identity(d);
    if (s->cluster && s->cluster != d->identity.cluster)
        return cli_fail("'%s' and '%s' belong to different clusters; leave one out, or move this "
                        "host's data away with `synod recover --set-aside`",
                        directory_at(s, 0)->path, d->path);
    map_file_read(v->io, v->keyring, d->identity.cluster, &map);
    if (!map.size && !d->identity.node) buf_append_bytes(&map, buf_bytes(&s->map));
    v->map = buf_bytes(&map);
    v->node = d->identity.node;
    v->is_witness = d->identity.witness;
    struct store_opening store = store_read(v->io, d->path, v->keyring, error, sizeof error);
    char *remedy = strstr(error, "; "); /* It is meant for a node that starts. */
    if (store.verdict == DIRECTORY_DAMAGED && remedy) *remedy = 0;
    if (store.verdict == DIRECTORY_DAMAGED) strcpy(d->damage, error);
    v->may_have_forgotten = d->identity.rolled_back || d->damage[0];
    v->engine = store.engine;
    if (!v->engine || !survivor_open(v, error, sizeof error)) return on_unreadable(s, d, error);
    if (!d->identity.node && !v->count) {
        printf("LEFT OUT: %s, which has neither `identity` nor a replica.\n", d->path);
        d->identity.bootstrapped = false;
        return EXIT_DONE;
    }
    s->cluster = d->identity.cluster;
    take_map(s, v->map);
    return d->identity.node ? EXIT_DONE : identify(d, v->map);
}

/* The map stands in for a lost identity file. */
static bool has_node(const char *dir, unsigned lane)
{
    char path[PATH_MAX], map[PATH_MAX + 8];
    lanes_directory(dir, lane, path);
    snprintf(map, sizeof map, "%s/ring", path);
    return access(map, F_OK) == 0 || lanes_has_directory(dir, lane);
}

static bool has_only_data(const char *dir, unsigned lane)
{
    char path[PATH_MAX];
    lanes_directory(dir, lane, path);
    return !has_node(dir, lane) && restore_dir_has_data(path);
}

static int add_lane(struct recover_survey *s, const char *dir, unsigned lane, struct host *host,
                    bool has_sibling, bool *blocks_host)
{
    struct directory *d = mem_zalloc(sizeof *d);
    char error[512];
    int status = EXIT_DONE;
    lanes_directory(dir, lane, d->path);
    if (!host)
        host = d->own_host = host_new(
            &(struct host_options){.data_dir = d->path, .read_only = true, .backend = HOST_EPOLL},
            error, sizeof error);
    d->is_lane = lanes_exist(dir);
    d->survivor.name = d->path;
    d->survivor.io = host ? host_io(host) : NULL;
    enum identity_result identity =
        host ? identity_load(host_io(host), &d->identity) : IDENTITY_E_IO;
    if (identity != IDENTITY_FOUND) d->identity = (struct identity){.bootstrapped = true};
    if (!host)
        status = cli_fail("%s", error);
    else if (identity == IDENTITY_E_IO)
        status = fail_without_identity(d);
    else if (d->identity.bootstrapped)
        status = read_directory(s, d, has_sibling);
    *blocks_host |= d->damage[0];
    if (status != EXIT_DONE || !d->identity.bootstrapped) return directory_free(d), status;
    ARRAY_RESERVE(s->survivors, s->capacity, s->count + 1);
    s->survivors[s->count++] = &d->survivor;
    return EXIT_DONE;
}

int recover_survey_add(struct recover_survey *s, const char *dir, struct host *host)
{
    int status = EXIT_DONE;
    size_t first = s->count;
    bool is_blocked = false;
    if (!host && !has_node(dir, 0) && !(has_only_data(dir, 0) && lanes_exist(dir)))
        return cli_fail("cannot use '%s' as a node's data directory: its identity file: %s; check "
                        "the path, and give the directory the same owner as this host's",
                        dir, strerror(errno));
    for (unsigned lane = 0; status == EXIT_DONE && lane < RING_LANES_MAX; lane++)
        if (has_node(dir, lane))
            status = add_lane(s, dir, lane, lane ? NULL : host, s->count > first, &is_blocked);
    for (unsigned lane = 0; status == EXIT_DONE && lane < RING_LANES_MAX; lane++) {
        if (!has_only_data(dir, lane)) continue;
        if (s->count > first)
            status = add_lane(s, dir, lane, lane ? NULL : host, true, &is_blocked);
        else
            printf("LEFT OUT: lane %u of %s, which has data but neither `identity` nor `ring`.\n"
                   "Put one of those files back to use it.\n",
                   lane, dir);
    }
    for (size_t i = first; i < s->count; i++) {
        struct directory *d = (struct directory *)s->survivors[i];
        d->is_copy = !host;
        d->is_blocked = is_blocked;
    }
    if (status == EXIT_DONE && !host && s->count == first)
        return cli_fail(
            "'%s' has never been a member of a cluster; check the path, or leave it out", dir);
    return status;
}

int recover_survey_check_copies(const struct recover_survey *s)
{
    for (size_t i = 0; i < s->count && s->count > 1; i++) {
        const struct directory *d = directory_at(s, i);
        if (!d->is_copy || (!d->damage[0] && !d->survivor.log_is_damaged)) continue;
        return cli_fail("'%s' is incomplete or damaged: %s\nNothing was changed, because its host "
                        "may have the rest. Stop the node there, and copy the directory again. If "
                        "the original is damaged too, add --accept-damage.",
                        d->path, d->damage[0] ? d->damage : "a part of its log is missing");
    }
    return EXIT_DONE;
}

int recover_survey_check_records(const struct recover_survey *s)
{
    for (size_t i = 0; i < s->count; i++)
        if (s->survivors[i]->lacks_records)
            return cli_fail(
                "the records of the replicas in '%s' are unreadable, so no state of its "
                "rows can be proved; nothing was changed. Add --salvage to use those "
                "rows, or recover without that directory, after `synod recover "
                "--set-aside` if it is this host's",
                s->survivors[i]->name);
    return EXIT_DONE;
}

bool recover_survey_is_alone(const struct recover_survey *s)
{
    struct ring_row row;
    unsigned nodes = 0;
    for (struct reader map = reader_of(buf_bytes(&s->map)); next_row(&map, RING_ROW_NODE, &row);)
        nodes += row.node.state != RING_NODE_REMOVED;
    return nodes == 1 && s->count == 1;
}

void recover_survey_deinit(struct recover_survey *s)
{
    for (size_t i = 0; i < s->count; i++) directory_free((struct directory *)s->survivors[i]);
    mem_free(s->survivors);
    mem_free(s->probes);
    buf_deinit(&s->map);
    *s = (struct recover_survey){0};
}

static const struct directory *directory_of(const struct recover_survey *s, uint16_t node)
{
    for (size_t i = 0; i < s->count; i++)
        if (directory_at(s, i)->identity.node == node) return directory_at(s, i);
    return NULL;
}

/* ---- the nodes that still run; the probe is that of node/cluster/seeds.c ---- */

struct probes {
    struct host *host;
    uint64_t cluster, deadline;
    size_t count;
    struct probe {
        struct probes *all;
        struct ring_node node; /* has only the address if it is a seed that the map lacks */
        struct io_conn *conn;  /* NULL once the probe has ended */
        struct peer_auth auth;
        bool is_member, refuses;
        bool is_rival;  /* It belongs to another cluster, or has restored data for one. */
        bool is_silent; /* It accepts the connection, as a proxy does for a lost node. */
    } probe[NODE_POSITIONS + SERVER_INITIAL_NODES_MAX];
};

static size_t probe_data(void *ctx, struct io_conn *c, struct bytes in)
{
    struct probe *p = ctx;
    struct wire_seed answer;
    struct bytes payload;
    uint8_t type;
    size_t size = wire_frame_size(in);
    if (size == 0) return 0;
    bool good = size != SIZE_MAX && wire_open(bytes_of(in.data, size), &type, &payload);
    if (good && p->auth.state != PEER_AUTH_DONE) {
        peer_auth_step(&p->auth, type, payload, io_conn_out(c));
        if (p->auth.state == PEER_AUTH_DONE) wire_put_probe(io_conn_out(c), false, 0);
        if (p->auth.state != PEER_AUTH_FAILED) return size;
    }
    p->refuses = !good || type != WIRE_SEED || !wire_get_seed(payload, &answer);
    p->is_member = !p->refuses && answer.cluster && answer.cluster == p->all->cluster;
    p->is_rival = !p->refuses && !p->is_member && (answer.cluster || answer.restored);
    io_conn_close(c, false);
    p->conn = NULL;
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
    p->refuses = error == IO_PSK_REJECTED;
    p->is_silent = c->connected;
    p->conn = NULL;
}

static uint64_t probes_end_iteration(void *ctx, uint64_t now)
{
    struct probes *all = ctx;
    bool waits = false;
    for (size_t i = 0; i < all->count; i++) waits |= all->probe[i].conn != NULL;
    if (!waits || now >= all->deadline) host_stop(all->host);
    return waits ? all->deadline : now;
}

static void probe_start(struct probe *p, struct bytes secret, bool uses_psk)
{
    static const struct io_handler handler = {
        .opened = probe_opened, .data = probe_data, .closed = probe_closed};
    struct io *io = host_io(p->all->host);
    char address[sizeof IO_PSK + RING_ADDRESS_BYTES];
    uint64_t nonce[4] = {io_random(io), io_random(io), io_random(io), io_random(io)};
    snprintf(address, sizeof address, "%s%s", uses_psk ? IO_PSK : "", p->node.peer);
    p->conn = io_connect(io, address, &handler, p);
    if (!p->conn) return;
    peer_auth_begin(&p->auth, uses_psk ? (struct bytes){0} : secret, true, nonce,
                    io_conn_out(p->conn));
    if (p->auth.state == PEER_AUTH_DONE) wire_put_probe(io_conn_out(p->conn), false, 0);
}

static bool is_probed(const struct probes *all, const char *address)
{
    for (size_t i = 0; i < all->count; i++)
        if (strcmp(all->probe[i].node.peer, address) == 0) return true;
    return false;
}

static int probes_run(const struct recover_survey *s, struct probes *all)
{
    char error[512];
    SCOPED_BUF secret = {0};
    struct ring_row row;
    bool uses_psk;
    all->host = host_new(&(struct host_options){.backend = HOST_EPOLL}, error, sizeof error);
    if (!all->host) return cli_fail("%s", error);
    int status = security_prepare_dialling(s->options, all->host, &secret, &uses_psk);
    struct reader map = reader_of(buf_bytes(&s->map));
    while (status == EXIT_DONE && all->count < NODE_POSITIONS &&
           next_row(&map, RING_ROW_NODE, &row)) {
        if (row.node.state == RING_NODE_REMOVED) continue;
        all->probe[all->count] = (struct probe){all, row.node};
        probe_start(&all->probe[all->count++], buf_bytes(&secret), uses_psk);
    }
    for (unsigned i = 0; status == EXIT_DONE && i < s->options->seed_count; i++) {
        struct probe *p = &all->probe[all->count];
        *p = (struct probe){all};
        if (!memccpy(p->node.peer, s->options->seeds[i], 0, sizeof p->node.peer) ||
            is_probed(all, p->node.peer))
            continue;
        all->count++;
        probe_start(p, buf_bytes(&secret), uses_psk);
    }
    all->deadline = io_now(host_io(all->host)) + PROBE_TIMEOUT_NS;
    host_io(all->host)->client = (struct io_client){probes_end_iteration, all};
    if (status == EXIT_DONE) host_run(all->host);
    for (struct probe *p = all->probe; p < all->probe + all->count; p++)
        p->is_silent |= p->conn && p->conn->connected;
    host_free(all->host);
    return status;
}

/* ---- the verdict ---- */

int recover_survey_probe(struct recover_survey *s)
{
    struct probes *all = s->probes = mem_zalloc(sizeof *all);
    all->cluster = s->cluster;
    int status = probes_run(s, all);
    for (const struct probe *p = all->probe; p < all->probe + all->count; p++)
        if (p->is_rival)
            return cli_fail("a node of another cluster runs at %s, as after an earlier `synod "
                            "recover`, so a second recovery would make two clusters; nothing was "
                            "changed. To join that cluster, run `synod recover --set-aside`, and "
                            "start this node. To recover anew instead, first stop all its nodes, "
                            "and set their files aside too",
                            p->node.peer);
    return status;
}

static bool has_forked_replica(const struct survivor *v, uint16_t slot_lo, uint16_t slot_hi)
{
    for (uint32_t k = 0; k < v->count; k++) {
        const struct survivor_replica *r = &v->replica[k];
        if (r->is_forked && r->record.slot_lo < slot_hi && slot_lo < r->record.slot_hi) return true;
    }
    return false;
}

/* `all` is NULL if only the directories count. */
static bool can_vote(const struct recover_survey *s, const struct probes *all, uint16_t node,
                     uint16_t slot_lo, uint16_t slot_hi)
{
    for (size_t i = 0; all && i < all->count; i++)
        if (all->probe[i].node.id == node && all->probe[i].is_member) return true;
    const struct directory *d = directory_of(s, node);
    return d && !d->is_blocked && !d->identity.rolled_back && !d->damage[0] &&
           !d->survivor.log_is_damaged && !d->survivor.unreadable_count &&
           !has_forked_replica(&d->survivor, slot_lo, slot_hi);
}

static bool has_majority(const struct recover_survey *s, const struct probes *all,
                         const struct paxos_config *c, uint16_t slot_lo, uint16_t slot_hi)
{
    unsigned voters = 0, left = 0;
    for (const struct paxos_member *m = c->member; m < c->member + c->count; m++) {
        voters += m->role != PAXOS_LEARNER;
        left += m->role != PAXOS_LEARNER && can_vote(s, all, m->node, slot_lo, slot_hi);
    }
    return 2 * left > voters;
}

/* Without a map, the newest members that each replica knows must do. */
static bool replicas_have_majorities(const struct recover_survey *s, const struct probes *all)
{
    bool is_served[ARCHIVE_SLOTS] = {};
    for (size_t i = 0; i < s->count; i++)
        for (uint32_t k = 0; k < s->survivors[i]->count; k++) {
            const struct survivor_replica *r = &s->survivors[i]->replica[k];
            struct paxos_config newest;
            memcpy(&newest, r->configs.data + r->configs.size - sizeof newest, sizeof newest);
            if (has_majority(s, all, &newest, r->record.slot_lo, r->record.slot_hi))
                memset(is_served + r->record.slot_lo, true, r->record.slot_hi - r->record.slot_lo);
        }
    return !memchr(is_served, false, sizeof is_served);
}

static bool has_all_majorities(const struct recover_survey *s, const struct probes *all)
{
    struct ring_row row;
    for (struct reader map = reader_of(buf_bytes(&s->map)); next_row(&map, RING_ROW_GROUP, &row);)
        if (row.group.state == RING_GROUP_SERVING &&
            !has_majority(s, all, &row.group.config, row.group.slot_lo, row.group.slot_hi))
            return false;
    return s->map.size || replicas_have_majorities(s, all);
}

enum recover_majority recover_survey_majority(const struct recover_survey *s)
{
    if (has_all_majorities(s, nullptr)) return MAJORITY_ON_DISKS;
    return has_all_majorities(s, s->probes) ? MAJORITY_WITH_RUNNING_NODES : MAJORITY_LOST;
}

int recover_survey_check_stopped(const struct recover_survey *s)
{
    for (const struct probe *p = s->probes->probe; p < s->probes->probe + s->probes->count; p++) {
        char name[16] = "a member";
        if (p->node.id) snprintf(name, sizeof name, "node %u", p->node.id);
        if (p->is_member)
            return cli_fail(
                "%s still runs at %s, and may have newer data; stop it, and give a copy "
                "of its data directory to this command",
                name, p->node.peer);
        if (p->refuses)
            return cli_fail("%s may still run, because %s rejects this command's secret; stop that "
                            "process, or give this command the node's --config or --secret-file",
                            name, p->node.peer);
        if (p->is_silent)
            fprintf(stderr, "warning: %s accepts connections; make sure that no node runs there\n",
                    p->node.peer);
    }
    return EXIT_DONE;
}

void recover_survey_print(const struct recover_survey *s)
{
    struct ring_row row;
    for (size_t i = 0; i < s->count; i++) {
        const struct directory *d = directory_at(s, i);
        printf("survivor: %s %u in %s", d->identity.witness ? "witness" : "node", d->identity.node,
               d->path);
        if (d->survivor.unreadable_count)
            printf("; %u slots are unreadable", d->survivor.unreadable_count);
        if (has_forked_replica(&d->survivor, 0, ARCHIVE_SLOTS))
            printf("; it has writes that its cluster has lost, and lacks later ones");
        puts(!d->survivor.log_is_damaged ? ""
             : d->survivor.lacks_records
                 ? "; its log is damaged, and only its last unbroken part is used"
                 : "; its log is damaged, and is used up to the first write that it may have lost");
        if (d->damage[0]) printf("          damaged: %s\n", d->damage);
    }
    for (struct reader map = reader_of(buf_bytes(&s->map)); next_row(&map, RING_ROW_NODE, &row);)
        if (row.node.state != RING_NODE_REMOVED && !directory_of(s, row.node.id))
            printf("lost:     node %u at %s\n", row.node.id, row.node.peer);
}
