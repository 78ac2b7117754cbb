/* Copies of machines, and boots without a volume.
 *
 * A *clone* has a copy of a member's disk, and a *twin* has an empty one. Both have the member's
 * configuration, and run on further hosts that no client knows. They restart often, and outlast the
 * fault phase, because a copy is no fault that the originals may suffer from (G38). The run fails
 * if a member admits a clone, if a twin joins, or if either changes the backup. */
#include "object_store/object_store.h"
#include "crypto/keyring.h"
#include "node/core/core.h"
#include "sim/faults/nemesis.h"
#include "store/wal.h"

struct copy {
    struct object_store store; /* must be first; stands for the cluster's backup target */
    struct sim *s;
    uint32_t host;
    const struct member *of; /* NULL: the host is unused */
    struct engine_mem_disk *disk;
    struct node *node; /* NULL while it is down */
    struct node_config config;
    struct prng random;
    char listen[32], peer[32];
    bool is_twin;
};

/* ---- the backup target ---- */

static enum object_status store_remove(struct object_store *store, const char *name,
                                       struct object_error *error)
{
    const struct copy *c = (struct copy *)store;
    sim_fail(c->s, SIM_AGREEMENT, "a copy of node %u has changed %s in the backup", c->of->host + 1,
             name);
    return object_fail(error, "denied");
}

static enum object_status store_put(struct object_store *store, const char *name, struct bytes data,
                                    bool if_absent, struct object_error *error)
{
    (void)data, (void)if_absent;
    return store_remove(store, name, error);
}

static enum object_status store_get(struct object_store *store, const char *name, size_t size_max,
                                    struct buf *out, struct object_error *error)
{
    (void)store, (void)name, (void)size_max, (void)out, (void)error;
    return OBJECT_NOT_FOUND;
}

static enum object_status store_list(struct object_store *store,
                                     const struct object_listing *listing,
                                     struct object_error *error)
{
    (void)store, (void)listing, (void)error;
    return OBJECT_DONE;
}

static const struct object_store_ops store_ops = {store_put, store_get, store_list, store_remove};

/* ---- clones and twins ---- */

static void on_fatal(void *ctx, const char *why)
{
    struct copy *c = ctx;
    world_log(c->s->w, c->host, "fatal: %s", why);
    if (!world_dead(c->s->w, c->host)) world_die(c->s->w, c->host);
}

static void reap(struct copy *c)
{
    node_free(c->node);
    c->node = NULL;
    keyring_free(c->config.keyring);
    c->config.keyring = NULL;
    engine_close(c->config.engine);
    world_reap(c->s->w, c->host, WORLD_EXIT);
}

static void stop(struct copy *c)
{
    if (!c->node) return;
    world_die(c->s->w, c->host);
    reap(c);
}

static bool open_keyring(struct copy *c, char *error, size_t error_size)
{
    uint32_t keys = c->of->encryption.master_key_count;
    return !keys || (wal_load_keyring(world_io(c->s->w, c->host), sim_master_keys(keys, &c->random),
                                      &c->config.keyring, error, error_size) &&
                     keyring_save(c->config.keyring, error, error_size));
}

/* A node that knows of no other host and no backup is free to move, and so is one whose map lacks
 * its own row. */
static bool has_moved_freely(const struct copy *c)
{
    const struct node *n = c->node;
    return c->config.peer == c->peer &&
           (!node_is_member(n, node_id(n)) || (!node_has_peers(n) && !n->ring.backup_id));
}

static void start(struct copy *c)
{
    struct world *w = c->s->w;
    char error[200] = "";
    world_boot(w, c->host);
    world_enter(w, c->host);
    c->config.engine = engine_mem_open(c->disk);
    if (open_keyring(c, error, sizeof error))
        c->node = node_new(world_io(w, c->host), &c->config, error, sizeof error);
    bool failed = !c->node || world_dead(w, c->host) || has_moved_freely(c);
    world_leave(w, c->host);
    world_log(w, c->host, "%s of node %u at %s %s %s", c->is_twin ? "a twin" : "a clone",
              c->of->host + 1, c->config.peer, failed ? "does not run" : "starts", error);
    if (!failed) return;
    world_die(w, c->host);
    reap(c);
}

static void configure(struct nemesis *n, struct copy *c, const struct member *m)
{
    struct node_config *config = &c->config;
    c->of = m;
    *config = m->config;
    config->bind = (struct node_bind){.client = c->listen, .peer = c->peer};
    config->callbacks = (struct node_callbacks){.fatal = on_fatal, .ctx = c};
    config->trace = world_trace(c->s->w, c->host);
    config->keyring = NULL;
    config->standby.open = NULL;
    if (config->backup_store) config->backup_store = &c->store;
    /* A twin of the first seed that finds only empty seeds would be free to create a cluster. */
    config->seeds.never_bootstrap = true;
    if (!config->seeds.list && c->is_twin) config->seeds.list = c->s->seeds;
    /* Simulated lanes have no local addresses, so a clone would announce its own to the others. */
    if (!c->is_twin && !config->lanes.self.host && draw(n, 0, 2) == 0) config->peer = c->peer;
}

static struct copy *pick_host(struct nemesis *n)
{
    struct sim *s = n->s;
    if (!sim_copy_hosts(s)) return NULL;
    if (!n->copies) n->copies = mem_zalloc(SIM_COPY_HOSTS * sizeof *n->copies);
    uint32_t i = (uint32_t)draw(n, 0, SIM_COPY_HOSTS - 1);
    struct copy *c = &n->copies[i];
    if (c->s) return c;
    c->s = s;
    c->host = s->clients_host + 1 + i;
    c->store.ops = &store_ops;
    c->store.location = "memory";
    prng_init(&c->random, draw(n, 0, UINT32_MAX));
    snprintf(c->listen, sizeof c->listen, "10.0.0.%u:7000", c->host + 1);
    snprintf(c->peer, sizeof c->peer, "10.0.0.%u:17000", c->host + 1);
    for (uint32_t k = 0; k < s->nodes; k++)
        world_link(s->w, k, c->host)->latency_ns = world_link(s->w, c->host, k)->latency_ns =
            s->link_ns;
    return c;
}

/* The original is often down when its copy starts, for long enough to be replaced. */
static void inject_copy(struct nemesis *n, bool is_twin)
{
    struct sim *s = n->s;
    struct member *m = &s->member[draw(n, 0, s->nodes - 1)];
    struct copy *c = pick_host(n);
    if (!c || m->state > MEMBER_UP || !m->id || m->damaged) return;
    stop(c);
    if (c->of && c->is_twin == is_twin && draw(n, 0, 1)) return start(c);
    if (m->state == MEMBER_UP && draw(n, 0, 1)) {
        member_kill(m, draw(n, 0, 1) ? WORLD_POWER : WORLD_EXIT);
        nemesis_restart(n, m, draw_ms(n, 1, is_twin ? 5000 : 1000));
    }
    c->is_twin = is_twin;
    configure(n, c, m);
    engine_mem_disk_free(c->disk);
    c->disk = is_twin ? engine_mem_disk_new() : engine_mem_disk_copy(m->disk);
    world_format(s->w, c->host);
    if (!is_twin) {
        struct world_copy *files = world_copy_disk(s->w, m->host);
        world_restore_disk(s->w, c->host, files);
        world_copy_free(files);
    }
    is_twin ? SIM_COUNT(s, twins) : SIM_COUNT(s, clones);
    start(c);
}

void inject_clone(struct nemesis *n)
{
    inject_copy(n, false);
}

void inject_twin(struct nemesis *n)
{
    inject_copy(n, true);
}

void copies_on_exit(struct nemesis *n, uint32_t host)
{
    reap(&n->copies[host - n->s->clients_host - 1]);
}

void copies_check(struct nemesis *n)
{
    struct sim *s = n->s;
    for (const struct copy *c = n->copies; c && c < n->copies + SIM_COPY_HOSTS; c++) {
        if (!c->node || !node_id(c->node)) continue;
        if (c->is_twin) sim_fail(s, SIM_AGREEMENT, "a twin of node %u has joined", c->of->host + 1);
        for (const struct member *m = s->member; m < s->member + s->nodes; m++)
            if (m->state == MEMBER_UP && node_knows_incarnation(m->node, c->node))
                sim_fail(s, SIM_AGREEMENT, "node %u has admitted a clone of node %u", m->host + 1,
                         c->of->host + 1);
    }
}

void copies_free(struct nemesis *n)
{
    for (struct copy *c = n->copies; c && c < n->copies + SIM_COPY_HOSTS; c++) {
        stop(c);
        engine_mem_disk_free(c->disk);
    }
    mem_free(n->copies);
    n->copies = NULL;
}

/* ---- missing volumes ---- */

static void remount_all(struct task *t)
{
    struct nemesis *n = t->n;
    HOST_SET_FOR_EACH (i, &t->hosts) {
        struct member *m = &n->s->member[i];
        if (m->state == MEMBER_UP) member_kill(m, WORLD_EXIT);
        member_remount(m);
        nemesis_restart(n, m, draw_ms(n, 1, 500));
    }
}

/* The nodes must wait for each other, and not form a second cluster. */
static void unmount_all(struct nemesis *n)
{
    struct sim *s = n->s;
    struct node_set hosts = {0};
    if (!s->cluster) return;
    for (const struct member *m = s->member; m < s->member + s->nodes; m++) {
        if (m->state == MEMBER_IDLE) continue;
        if (m->state == MEMBER_LOST || m->damaged || m->store_corrupt || !m->id) return;
        node_set_add(&hosts, m->host);
    }
    SIM_COUNT(s, all_volumes_missing);
    HOST_SET_FOR_EACH (i, &hosts) {
        struct member *m = &s->member[i];
        if (m->state == MEMBER_UP) member_kill(m, WORLD_POWER);
        member_unmount(m);
        nemesis_restart(n, m, draw_ms(n, 1, 300));
    }
    nemesis_after(n, draw_ms(n, 200, 2000), remount_all, 0, 0, 0)->hosts = hosts;
}

/* The volume hides the disk with which the host has joined meanwhile. If the cluster cannot afford
 * to lose that disk, the volume never returns. a: host; b: the volume's node id; c: how often to
 * wait for that join. */
static void remount_one(struct task *t)
{
    struct nemesis *n = t->n;
    struct sim *s = n->s;
    struct member *m = &s->member[t->a];
    member_refresh_configs(m);
    if (!m->id && t->c && !s->faults_ended)
        return (void)nemesis_after(n, draw_ms(n, 1, 200), remount_one, t->a, t->b, t->c - 1);
    s->id[t->b].lost = false;
    if (m->state != MEMBER_UP || m->damaged || (m->id && !members_may_lose(s, m))) {
        s->id[t->b].lost = true;
        return member_discard_volume(m);
    }
    m->id ? SIM_COUNT(s, replaced_disks_returned) : SIM_COUNT(s, volumes_returned);
    member_kill(m, WORLD_EXIT);
    member_remount(m);
    m->may_be_removed = true;
    nemesis_restart(n, m, draw_ms(n, 1, 1000));
}

void inject_missing_volume(struct nemesis *n)
{
    struct sim *s = n->s;
    for (uint32_t i = 0; i < s->nodes; i++)
        if (s->member[i].volume || s->member[i].config.lanes.self.host) return;
    if (draw(n, 0, 3) == 0) return unmount_all(n);
    struct member *m = nemesis_victim(n);
    if (!m || !sim_has(s, SIM_WITH_ELASTIC) || s->witness) return;
    SIM_COUNT(s, wipes);
    member_kill(m, draw(n, 0, 1) ? WORLD_POWER : WORLD_EXIT);
    nemesis_after(n, draw_ms(n, 500, 4000), remount_one, m->host, m->id, draw(n, 0, 2) ? 60 : 0);
    s->id[m->id].lost = true;
    member_unmount(m);
    nemesis_restart(n, m, draw_ms(n, 1, 300));
}
