/* Fills the disks of a random set of nodes until a client has checked guarantee G8. Another program
 * takes every byte that these nodes free, so no flush succeeds. No other fault begins meanwhile,
 * but the workloads continue.
 *
 * Before and after the crash of a node, a read and a delete must succeed, and a write must succeed
 * or fail with OOM, depending on the disks of its group. It must succeed once there is space. */
#include "node/groups/groups.h"
#include "ring/slot.h"
#include "sim/checkers/majority.h"
#include "sim/checkers/progress.h"
#include "sim/faults/nemesis.h"
#include "sim/workloads/client.h"

#define ROUNDS       2
#define STEP_NS      (20 * MILLISECOND)
#define CALM_WAIT_NS (8 * SECOND)         /* for the earlier faults to end */
#define DETECTION_NS (2500 * MILLISECOND) /* for the nodes to notice, and to hand over */

enum probe { PROBE_NONE, PROBE_SET, PROBE_GET, PROBE_DEL, PROBE_SET_WHILE_FULL };

struct full_disks {
    struct client_pool pool;
    struct node_set full;
    uint32_t host; /* receives the probes */
    char key[SIM_KEY_MAX];
    enum probe wanted, sent;
};

static struct node_set running_hosts(const struct sim *s)
{
    struct node_set hosts = {0};
    for (uint32_t i = 0; i < s->nodes; i++)
        if (s->member[i].state == MEMBER_UP && !s->member[i].damaged &&
            node_is_active(s->member[i].node))
            node_set_add(&hosts, i);
    return hosts;
}

static uint16_t key_slot(const struct full_disks *f)
{
    return slot_of(bytes_str(f->key));
}

/* Returns true if no majority of the key's group has disk space. */
static bool majority_is_full(const struct full_disks *f)
{
    struct sim *s = f->pool.s;
    for (uint32_t i = 0; i < s->nodes; i++) {
        if (!node_set_has(running_hosts(s), i)) continue;
        uint32_t group = sim_group_find(s, group_at_slot(s->member[i].node, key_slot(f))->id);
        const struct paxos_config *c = members_newest_config(s, group, NULL);
        int margin = 0;
        for (int k = 0; c && k < c->count; k++) {
            bool full = false;
            for (uint32_t h = 0; h < s->nodes; h++)
                full |= node_set_has(f->full, h) && s->member[h].id == c->member[k].node;
            if (c->member[k].role != PAXOS_LEARNER) margin += full ? -1 : 1;
        }
        if (!c || margin > 0) return false;
    }
    return true;
}

/* Returns true if a split or merge that began before the disks were full waits for a flush. */
static bool is_reshaping(const struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct shard *shard = n->group[i]->shard;
        if (shard && (shard->sealed || shard_has_unflushed_child(shard))) return true;
    }
    return false;
}

/* Returns true if the host's replica lacks more log than its preallocated space can take. It then
 * counts as down (docs/reference/limits.md). */
static bool cannot_catch_up(const struct full_disks *f, uint32_t host)
{
    struct sim *s = f->pool.s;
    const struct node *n = s->member[host].node;
    const struct group *g = group_at_slot(n, key_slot(f));
    struct node_set hosts = running_hosts(s);
    if (!g->px || n->wal_status.space < WAL_SPACE_SCARCE) return false;
    HOST_SET_FOR_EACH (i, &hosts) {
        uint64_t bytes = wal_bytes_since(s->member[i].node->wal, g->id, paxos_next_position(g->px));
        if (bytes && !wal_can_store(n->wal, bytes, WAL_USE_DATA)) return true;
    }
    return false;
}

/* The simulator's segments are so small that the workloads can use up the preallocated space,
 * for deletes first. G8 then no longer applies. */
static bool is_excused(const struct full_disks *f)
{
    struct sim *s = f->pool.s;
    enum wal_space_state limit = f->wanted == PROBE_DEL ? WAL_SPACE_SCARCE : WAL_SPACE_NONE;
    struct node_set hosts = running_hosts(s), able = hosts;
    for (uint32_t i = 0; i < s->nodes; i++) {
        const struct node *n = s->member[i].node;
        if (!node_set_has(node_set_common(f->full, hosts), i)) continue;
        if (n->wal_status.space >= limit || is_reshaping(n)) return true;
        if (cannot_catch_up(f, i)) node_set_remove(&able, i);
    }
    return !node_set_has(hosts, f->host) || !majority_must_serve(s, able, key_slot(f)) ||
           majority_awaits_flush(s, hosts, key_slot(f));
}

/* ---- the client ---- */

static bool next_request(void *ctx, struct sim_client *c)
{
    struct full_disks *f = ctx;
    if (!f->wanted) return false;
    c->switch_node = c->node != f->host;
    if (c->switch_node) return false;
    const char *name = f->wanted == PROBE_GET ? "GET" : f->wanted == PROBE_DEL ? "DEL" : "SET";
    sim_client_begin(c, name);
    const char *value = strcmp(name, "SET") == 0 ? "1" : NULL;
    if (client_pool_draw(&f->pool, 0, 1))
        sim_client_put(c, name, f->key, value);
    else
        SIM_PUT(c, "EVAL", "return redis.call(ARGV[1], KEYS[1], unpack(ARGV, 2))", "1", f->key,
                name, value);
    f->sent = f->wanted;
    return true;
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct full_disks *f = ctx;
    bool done = how == SEEN_DONE;
    if (f->sent != f->wanted) return;
    if (f->wanted == PROBE_SET_WHILE_FULL && majority_is_full(f)) {
        done = how == SEEN_REJECTED && bytes_starts_with(raw, "OOM");
        if (done) SIM_COUNT(c->pool->s, full_disk_rejections);
    } else if (f->wanted == PROBE_SET_WHILE_FULL) {
        /* A full leader rejects writes while no healthy member can take over. */
        done |= how == SEEN_REJECTED && bytes_starts_with(raw, "OOM");
    }
    if (done) f->wanted = PROBE_NONE;
}

static uint32_t choose_node(void *ctx, const struct sim_client *c)
{
    (void)c;
    return ((struct full_disks *)ctx)->host;
}

static void run_for(struct sim *s, uint64_t ns)
{
    world_run(s->w, world_now(s->w) + ns, &s->stop);
}

/* Repeats a request until it has the expected result. Returns false if it need not or did not. */
static bool probe(struct full_disks *f, enum probe wanted, uint32_t key)
{
    static const char *const names[] = {"", "a write", "a read", "a delete", "a rejected write"};
    struct sim *s = f->pool.s;
    uint64_t deadline = world_now(s->w) + progress_bound_ns(s);
    snprintf(f->key, sizeof f->key, "{%u}full", (unsigned)(s->options.seed % 100000 + key));
    f->host = (uint32_t)client_pool_draw(&f->pool, 0, s->nodes - 1);
    while (!node_set_is_empty(running_hosts(s)) && !node_set_has(running_hosts(s), f->host))
        f->host = (f->host + 1) % s->nodes;
    f->wanted = wanted;
    f->sent = PROBE_NONE;
    while (f->wanted && !s->stop && !is_excused(f)) {
        if (world_now(s->w) > deadline)
            sim_fail(s, SIM_LIVENESS,
                     "%s of slot %u through node %u has not completed, with the full disks %s: %s",
                     names[wanted], key_slot(f), f->host + 1, host_set_text(f->full).mask,
                     f->pool.client[0].last_error);
        run_for(s, STEP_NS);
    }
    bool completed = !f->wanted;
    f->wanted = PROBE_NONE;
    return completed;
}

/* ---- the episode ---- */

static void set_full(struct full_disks *f, struct node_set hosts)
{
    struct sim *s = f->pool.s;
    world_log(s->w, s->clients_host, "fault: the disks with mask %s are full",
              host_set_text(hosts).mask);
    f->full = hosts;
    for (uint32_t i = 0; i < s->nodes; i++) {
        struct world_disk *d = world_disk(s->w, i);
        d->taken = node_set_has(hosts, i) ? d->capacity : 0;
    }
}

static void crash_leader(struct nemesis *n)
{
    struct member *m = nemesis_leader(n);
    if (!m || m->damaged) return;
    member_kill(m, WORLD_EXIT);
    nemesis_restart(n, m, draw_ms(n, 1, 1500));
    while (!n->s->stop && n->restart[m->host] && m->state == MEMBER_DOWN && !n->s->faults_ended) {
        uint32_t starts = m->start_count;
        run_for(n->s, STEP_NS);
        if (m->start_count != starts) break;
    }
}

static void check_while_full(struct nemesis *n, struct full_disks *f)
{
    struct sim *s = n->s;
    run_for(s, DETECTION_NS);
    for (uint32_t round = 0; round < ROUNDS && !s->stop; round++) {
        if (round) crash_leader(n);
        if (probe(f, PROBE_GET, round)) SIM_COUNT(s, full_disk_reads);
        if (probe(f, PROBE_DEL, round)) SIM_COUNT(s, full_disk_deletes);
        (void)probe(f, PROBE_SET_WHILE_FULL, round);
    }
}

/* Nodes that have lost their disks may stay away. */
static bool is_calm(struct nemesis *n)
{
    struct sim *s = n->s;
    struct node_set hosts = {0};
    for (uint32_t i = 0; i < s->nodes; i++) {
        const struct member *m = &s->member[i];
        if (n->restart[i]) return false;
        if (m->state == MEMBER_UP && m->id && !m->damaged) node_set_add(&hosts, i);
    }
    return !nemesis_has_partition(n) && majority_is_connected(s, hosts);
}

static void run_episode(struct nemesis *n, struct full_disks *f)
{
    struct sim *s = n->s;
    for (uint64_t end = world_now(s->w) + CALM_WAIT_NS; !is_calm(n); run_for(s, STEP_NS))
        if (s->stop || world_now(s->w) > end) return;
    for (uint32_t round = 0; round < ROUNDS; round++)
        if (!probe(f, PROBE_SET, round)) return;
    if (!is_calm(n)) return;
    /* Each disk is full with a probability of 3/4, so that majorities often are. */
    struct node_set hosts = host_set_draw(&n->random, s->nodes, true, true);
    hosts = node_set_union(hosts, host_set_draw(&n->random, s->nodes, false, true));
    SIM_COUNT(s, full_disk_episodes);
    SIM_COUNT(s, disk_full);
    set_full(f, node_set_common(hosts, running_hosts(s)));
    check_while_full(n, f);
    set_full(f, (struct node_set){0});
    if (!s->stop && probe(f, PROBE_SET, 0)) SIM_COUNT(s, full_disk_recoveries);
}

struct full_disks *full_disks_new(struct sim *s)
{
    static const struct client_ops ops = {
        "full disk prober",        'D', next_request, on_result, .always_times_out = true,
        .choose_node = choose_node};
    bool selected = s->nemesis->schedule[FAULT_DISK_FULL].mean_ns || s->options.mode == SIM_DISKS;
    if (!selected || s->follow || s->standby || s->regions) return NULL;
    struct full_disks *f = mem_zalloc(sizeof *f);
    f->pool = (struct client_pool){.ops = &ops, .ctx = f, .count = 1};
    prng_init(&f->pool.random, hash_mix(s->options.seed ^ 0x66756c6c));
    client_pool_start(&f->pool, s);
    f->pool.timeout_ns = SECOND + 20 * (s->latency_ns + s->write_ns);
    return f;
}

void full_disks_run(struct full_disks *f)
{
    if (!f) return;
    struct nemesis *n = f->pool.s->nemesis;
    n->paused = true;
    run_episode(n, f);
}

void full_disks_free(struct full_disks *f)
{
    if (!f) return;
    client_pool_deinit(&f->pool);
    mem_free(f);
}
