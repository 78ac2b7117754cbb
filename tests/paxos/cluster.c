/* The simulator for the consensus core that cluster.h describes. */
#include "cluster.h"
#include "base/mem.h"
#include "paxos/msg.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define TIMEOUT (200 * MS)
#define LEASE   (250 * MS)
#define EPSILON 5000

struct value {
    struct cluster *world;
    uint64_t id;
};

static void violate(struct cluster *c, const char *message)
{
    if (!c->violation) c->violation = message;
}

static void *handle_new(struct cluster *c, uint64_t id)
{
    struct value *v = mem_alloc(sizeof *v);
    *v = (struct value){c, id};
    c->handles += 1;
    return v;
}
static uint64_t handle_id(void *handle)
{
    return handle ? ((struct value *)handle)->id : 0;
}
static void handle_free(void *handle)
{
    if (!handle) return;
    ((struct value *)handle)->world->handles -= 1;
    free(handle);
}

#define CONFIG_VALUE (1ull << 32) /* Value ids from here up denote configurations. */

static struct bytes value_of(void *handle)
{
    struct value *v = handle;
    struct cluster *c = v->world;
    if (v->id < CONFIG_VALUE) return BYTES("data");
    struct buf b = {0};
    paxos_config_encode(&c->configs[v->id - CONFIG_VALUE], &b);
    size_t size = b.size;
    memcpy(c->encoded, b.data, size);
    buf_deinit(&b);
    return bytes_of(c->encoded, size);
}

uint64_t cluster_local(const struct cluster *c, const struct replica *r)
{
    return (uint64_t)((double)c->now * r->rate) + (uint64_t)r->skew;
}

/* ---- Network ---- */

static void net_put(struct cluster *c, const struct packet *p)
{
    if (c->net_count == c->net_capacity) {
        c->net_capacity = c->net_capacity ? 2 * c->net_capacity : 64;
        c->net = mem_realloc(c->net, c->net_capacity * sizeof *c->net);
    }
    c->net[c->net_count++] = *p;
}

static struct packet packet_copy(const struct packet *p)
{
    struct packet copy = *p;
    if (p->message.entry_count)
        copy.message.entries =
            mem_dup(p->message.entries, p->message.entry_count * sizeof *p->message.entries);
    return copy;
}

/* Sends a packet, which may be lost, duplicated or delayed. Takes ownership of its entries. */
static void net_send(struct cluster *c, struct packet p)
{
    struct replica *from = &c->r[p.from], *to = &c->r[p.to];
    bool lost = prng_chance(&c->prng, c->opt.drop_ppm) || from->cut_out || to->cut_in ||
                !c->linked[p.from][p.to];
    bool twice = prng_chance(&c->prng, c->opt.dup_ppm);
    for (int i = 0; !lost && i <= twice; i++) {
        struct packet q = packet_copy(&p);
        q.at = c->now + c->opt.delay_min +
               prng_below(&c->prng, c->opt.delay_max - c->opt.delay_min + 1);
        /* a rare, very long delay */
        if (prng_chance(&c->prng, 2000) && c->opt.drop_ppm) q.at += 400 * MS;
        net_put(c, &q);
    }
    if (p.message.entry_count) free(p.message.entries);
}

/* ---- Effects ---- */

static void disk_append(struct replica *r, struct record rec)
{
    r->disk = mem_realloc(r->disk, (r->records + 1) * sizeof *r->disk);
    rec.entry.value = (void *)(uintptr_t)handle_id(rec.entry.value);
    r->disk[r->records++] = rec;
}

/* Records a chosen configuration and creates its new members, which start with that configuration
 * and an empty state. */
static void note_config(struct replica *r, const struct paxos_entry *e)
{
    struct cluster *c = r->world;

    if (e->position <= c->newest_id.position) return;
    if (e->base.position != c->newest_id.position || e->base.origin != c->newest_id.origin)
        violate(c, "a valid configuration is not based on the configuration in force");
    c->newest = c->configs[handle_id(e->value) - CONFIG_VALUE];
    c->newest_id = (struct paxos_id){e->position, e->origin};
    for (int i = 0; i < c->newest.count; i++) {
        struct replica *m = &c->r[c->newest.member[i].replica];
        if (m->exists) continue;
        m->exists = m->needs_start = true;
        m->flushed.config = c->newest;
        m->flushed.config_id = c->newest_id;
    }
}

/* All replicas must agree on whether a CONFIG entry is valid. The exception is an entry below a
 * replica's own configuration, which that replica cannot check. */
static void check_config(struct replica *r, const struct paxos_effect *fx, bool valid)
{
    bool below = fx->position < paxos_config_id(r->px).position;
    if (valid != fx->valid && !(below && !fx->valid))
        violate(r->world, "replicas disagree on whether a CONFIG entry is valid");
}

/* Checks an entry that the replica's snapshot includes (P21). */
static void check_overlap(struct cluster *c, const struct paxos_effect *fx)
{
    const struct paxos_entry *e = fx->entry;
    if (e->kind == PAXOS_DATA && fx->valid) violate(c, "an entry of a snapshot is valid again");
    if (e->position < POSITIONS_MAX &&
        (c->truth[e->position].hash != e->hash || c->truth[e->position].origin != e->origin))
        violate(c, "two different values were chosen at one position");
}

static void apply(struct replica *r, const struct paxos_effect *fx)
{
    struct cluster *c = r->world;
    const struct paxos_entry *e = fx->entry;
    if (e->position <= r->applied && r->applied == r->flushed.applied && r->flushed.overlap)
        return check_overlap(c, fx);
    if (e->position != r->applied + 1) violate(c, "entries were reported as chosen out of order");
    bool valid = e->kind == PAXOS_DATA && e->base.position == r->last_valid.position &&
                 e->base.origin == r->last_valid.origin;
    r->applied = e->position;
    if (valid) {
        r->state = hash_mix(r->state ^ e->hash ^ e->position);
        r->last_valid = (struct paxos_id){e->position, e->origin};
    }
    if (e->kind == PAXOS_CONFIG && fx->valid) note_config(r, e);
    if (e->kind != PAXOS_CONFIG && valid != fx->valid)
        violate(c, "an entry's validity does not match the chain of valid entries");
    if (handle_id(e->value) != e->hash) violate(c, "an entry's value does not match its hash");
    if (e->position >= POSITIONS_MAX) return;
    typeof(c->truth[0]) *truth = &c->truth[e->position];
    if (!truth->set) {
        truth->set = true, truth->hash = e->hash, truth->origin = e->origin, truth->kind = e->kind,
        truth->state = r->state;
        truth->valid = e->kind == PAXOS_CONFIG ? fx->valid : valid;
        c->valid += valid;
    } else if (truth->hash != e->hash || truth->origin != e->origin || truth->kind != e->kind) {
        violate(c, "two different values were chosen at one position");
    } else if (e->kind == PAXOS_CONFIG) {
        check_config(r, fx, truth->valid);
    } else if (truth->state != r->state) {
        violate(c, "two replicas have different states at the same position");
    }
}

/* When a leader learns that an entry is chosen, no older leader that lacks the entry may hold a
 * lease, because its reads would miss the entry. A leader that has the entry may hold one: a leader
 * elected by an older configuration can find and choose again an entry that the lease holder
 * applied long ago. */
static void check_leases(struct replica *r)
{
    struct cluster *c = r->world;
    for (int i = 1; i <= c->opt.count; i++) {
        struct replica *o = &c->r[i];
        if (o == r || !o->up || paxos_role(o->px) != PAXOS_LEADER) continue;
        if (paxos_promised(o->px) < paxos_promised(r->px) &&
            paxos_chosen(o->px) < paxos_chosen(r->px) &&
            paxos_lease_end(o->px) > cluster_local(c, o))
            violate(c, "an entry was chosen while another leader held a lease");
    }
}

static struct packet packet_of(const struct replica *r, const struct paxos_message *m)
{
    struct packet p = {.to = m->to, .from = r->id, .type = PACKET_PAXOS, .message = *m};
    if (m->entry_count) {
        p.message.entries = mem_dup(m->entries, m->entry_count * sizeof *m->entries);
        for (uint32_t i = 0; i < m->entry_count; i++)
            p.message.entries[i].value = (void *)(uintptr_t)handle_id(m->entries[i].value);
    }
    return p;
}

static void send(struct replica *r, const struct paxos_effect *fx)
{
    if (fx->message->to != fx->to || fx->message->from != r->id)
        violate(r->world, "a message has the wrong sender or receiver");
    struct packet p = packet_of(r, fx->message);
    r->world->sent += 1;
    uint64_t on_disk = 0;
    for (size_t i = r->durable; i-- > 0 && !on_disk;) on_disk = r->disk[i].lsn;
    if (fx->after_lsn <= on_disk) {
        net_send(r->world, p);
        return;
    }
    r->wait = mem_realloc(r->wait, (r->waits + 1) * sizeof *r->wait);
    r->wait[r->waits++] = (struct waiting){fx->after_lsn, p};
}

static void send_snapshot(struct replica *r, uint16_t to)
{
    struct packet p = {.to = to,
                       .from = r->id,
                       .type = PACKET_SNAPSHOT,
                       .snapshot = {r->applied, r->state, r->last_valid, *paxos_config(r->px),
                                    paxos_config_id(r->px)}};
    net_send(r->world, p);
}

/* Serves a fetch by reading chosen entries back from the log, as a node does, or by sending a
 * snapshot. */
static void serve_fetch(struct replica *r, const struct paxos_effect *fx)
{
    struct cluster *c = r->world;
    struct paxos_entry entries[16];
    uint32_t count = 0;
    if (fx->position <= r->snapshot_position ||
        (c->opt.snapshots && prng_chance(&c->prng, 300000))) {
        if (!r->installing) send_snapshot(r, fx->to);
        return;
    }
    for (uint64_t p = fx->position; p <= fx->chosen && count < 16; p++) {
        struct paxos_entry *found = NULL;
        for (size_t i = r->records; i-- > 0 && !found;)
            if (r->disk[i].type == RECORD_ENTRY && r->disk[i].entry.position == p)
                found = &r->disk[i].entry;
        if (!found) violate(c, "a chosen entry is not in the log");
        if (!found) return;
        if (c->truth[p].set && c->truth[p].hash != found->hash)
            violate(c, "the log holds a different value than the chosen one");
        entries[count++] = *found;
    }
    struct paxos_message m = {.type = PAXOS_LEARN,
                              .from = r->id,
                              .to = fx->to,
                              .position = fx->position - 1,
                              .chosen = fx->chosen,
                              .entry_count = count,
                              .entries = entries};
    struct packet p = {.to = fx->to, .from = r->id, .type = PACKET_PAXOS, .message = m};
    p.message.entries = mem_dup(entries, count * sizeof *entries);
    net_send(c, p);
}

static void on_effect(void *ctx, const struct paxos_effect *fx)
{
    struct replica *r = ctx;
    struct cluster *c = r->world;
    if (c->on_effect) c->on_effect(c->on_effect_ctx, r, fx);
    switch (fx->type) {
    case PAXOS_FX_APPEND_PROMISE:
        disk_append(
            r, (struct record){.type = RECORD_PROMISE, .lsn = fx->lsn, .promised = fx->promised});
        break;
    case PAXOS_FX_APPEND_ENTRY:
        disk_append(r, (struct record){.type = RECORD_ENTRY,
                                       .lsn = fx->lsn,
                                       .entry = *fx->entry,
                                       .chosen = fx->chosen});
        break;
    case PAXOS_FX_APPEND_CHOSEN:
        disk_append(r, (struct record){.type = RECORD_CHOSEN, .chosen = fx->chosen});
        break;
    case PAXOS_FX_SEND: send(r, fx); break;
    case PAXOS_FX_CHOSEN:
        apply(r, fx);
        if (r->px->started && paxos_role(r->px) == PAXOS_LEADER) {
            if (fx->entry->position > c->chosen_max) c->chosen_max = fx->entry->position;
            check_leases(r);
        }
        if (fx->take_value) handle_free(fx->entry->value);
        break;
    case PAXOS_FX_RELEASE: handle_free(fx->value); break;
    case PAXOS_FX_SERVING: c->leaders += 1; break;
    case PAXOS_FX_READ_READY:
        for (uint64_t s = r->reads_done + 1; s <= fx->seq; s++)
            if (r->read_floor[s % 64] > fx->position)
                violate(c,
                        "a quorum-confirmed read misses a write that was acknowledged before it");
        r->reads_done = fx->seq;
        break;
    case PAXOS_FX_SERVE_FETCH: serve_fetch(r, fx); break;
    default: break;
    }
}

static struct paxos_sink sink_of(struct replica *r)
{
    return (struct paxos_sink){on_effect, r};
}

void cluster_step(struct cluster *c, uint16_t id, struct paxos_event ev)
{
    struct replica *r = &c->r[id];
    struct paxos_sink sink = sink_of(r);
    ev.now = cluster_local(c, r);
    ev.random = prng_u64(&c->prng);
    uint32_t wanted = paxos_window_needed(r->px, &ev);
    if (wanted > r->capacity) {
        free(
            paxos_window_replace(r->px, r->window = mem_alloc(wanted * paxos_cell_size()), wanted));
        r->capacity = wanted;
    }
    paxos_step(r->px, &ev, &sink);
    paxos_check(r->px);
    if (r->sync_at == 0 && r->durable < r->records) {
        r->sync_at =
            c->now + c->opt.sync_min + prng_below(&c->prng, c->opt.sync_max - c->opt.sync_min + 1);
        r->sync_to = r->records;
    }
}

/* ---- Disk, crash and restart ---- */

static void synced(struct cluster *c, struct replica *r)
{
    uint64_t lsn = 0;
    r->sync_at = 0;
    for (size_t i = r->durable; i < r->sync_to; i++) {
        if (r->disk[i].lsn) lsn = r->disk[i].lsn;
        if (r->disk[i].promised > r->promise_seen) r->promise_seen = r->disk[i].promised;
    }
    r->durable = r->sync_to;
    size_t kept = 0;
    struct waiting *wait = r->wait;
    size_t waits = r->waits;
    r->wait = NULL, r->waits = 0;
    for (size_t i = 0; i < waits; i++) {
        if (wait[i].after_lsn <= lsn)
            net_send(c, wait[i].packet);
        else
            wait[kept++] = wait[i];
    }
    r->wait = wait, r->waits = kept;
    if (lsn)
        cluster_step(c, r->id, (struct paxos_event){.type = PAXOS_EV_SYNCED, .lsn = lsn});
    else if (r->durable < r->records)
        r->sync_at = c->now + c->opt.sync_min, r->sync_to = r->records;
}

static void restore(struct cluster *c, struct replica *r, const struct paxos_sink *sink)
{
    r->applied = r->flushed.applied, r->state = r->flushed.state;
    r->last_valid = r->flushed.last_valid;
    if (r->installing) r->applied = r->install_base, r->last_valid = r->install_valid;
    paxos_restore_applied(r->px, r->applied - (r->installing ? 0 : r->flushed.overlap),
                          r->last_valid);
    if (r->installing) paxos_restore_installing(r->px);
    for (size_t i = 0; i < r->records; i++) {
        struct record *rec = &r->disk[i];
        if (rec->type == RECORD_PROMISE) paxos_restore_promise(r->px, rec->promised);
        if (rec->type == RECORD_ENTRY) {
            struct paxos_entry e = rec->entry;
            if (e.value) e.value = handle_new(c, (uint64_t)(uintptr_t)e.value);
            uint32_t wanted = paxos_restore_window_needed(r->px, e.position);
            if (wanted > r->capacity) {
                free(paxos_window_replace(r->px, r->window = mem_alloc(wanted * paxos_cell_size()),
                                          wanted));
                r->capacity = wanted;
            }
            paxos_restore_entry(r->px, &e, sink);
        }
        if (rec->type != RECORD_PROMISE) paxos_restore_chosen(r->px, rec->chosen);
        if (prng_chance(&c->prng, 10000)) paxos_restore_emit(r->px, sink);
    }
}

void cluster_start(struct cluster *c, uint16_t id)
{
    struct replica *r = &c->r[id];
    struct paxos_sink sink = sink_of(r);
    if (r->up || !r->exists) return;

    struct paxos_options o = {.replica = id,
                              .leases = &r->leases,
                              .election_timeout_ns = TIMEOUT,
                              .preferred = 1,
                              .inflight_entries_max = c->opt.window,
                              .inflight_bytes_max = 1 << 20,
                              .retained_bytes_max = c->opt.retain_bytes,
                              .config = r->flushed.config,
                              .config_id = r->flushed.config_id,
                              .value_of = value_of};
    uint64_t now = cluster_local(c, r);
    r->incarnation += 1;
    lease_init(&r->leases, id, r->incarnation, LEASE, EPSILON, now, !r->has_started);
    r->has_started = true;
    r->px = mem_alloc(paxos_size());
    r->capacity = 8;
    r->window = mem_alloc(r->capacity * paxos_cell_size());
    paxos_init(r->px, &o, r->window, r->capacity);
    restore(c, r, &sink);
    r->up = true;
    r->lsn = 0;
    for (size_t i = 0; i < r->records; i++) r->disk[i].lsn = r->disk[i].lsn ? ++r->lsn : 0;
    paxos_start(r->px, now, prng_u64(&c->prng), r->lsn, &sink);
    if (paxos_promised(r->px) < r->promise_seen) violate(c, "a promise was lost in a restart");
    if (r->durable < r->records) r->sync_at = c->now + c->opt.sync_min, r->sync_to = r->records;
    cluster_step(c, id, (struct paxos_event){.type = PAXOS_EV_TICK});
}

void cluster_crash(struct cluster *c, uint16_t id, bool lose)
{
    struct replica *r = &c->r[id];
    struct paxos_sink sink = sink_of(r);
    if (!r->up) return;
    r->up = false;
    paxos_deinit(r->px, &sink);
    free(r->px), free(r->window);
    for (size_t i = 0; i < r->waits; i++)
        if (r->wait[i].packet.message.entry_count) free(r->wait[i].packet.message.entries);
    r->waits = 0;
    r->sync_at = 0;
    if (lose) r->records = r->durable + prng_below(&c->prng, r->records - r->durable + 1);
    r->durable = r->records;
    r->read_seq = r->reads_done = 0;
}

struct cluster *cluster_new(const struct cluster_options *opt)
{
    struct cluster *c = mem_zalloc(sizeof *c);
    c->opt = *opt;
    c->next_value = 1;
    prng_init(&c->prng, opt->seed);
    for (int i = 0; i <= CLUSTER_MAX; i++)
        for (int k = 0; k <= CLUSTER_MAX; k++) c->linked[i][k] = true;
    c->now = 1000 * MS;
    c->initial.count = (uint8_t)(opt->members ? opt->members : opt->count);
    c->initial.next_replica = CLUSTER_MAX + 1;
    for (uint16_t i = 1; i <= c->initial.count; i++)
        c->initial.member[i - 1] = (struct paxos_member){.replica = i, .node = i};
    c->newest = c->initial;
    for (int i = 1; i <= opt->count; i++) {
        struct replica *r = &c->r[i];
        r->world = c;
        r->id = (uint16_t)i;
        r->exists = i <= c->initial.count;
        r->flushed.config = c->initial;
        r->rate =
            1.0 + ((double)prng_below(&c->prng, 2 * opt->drift_ppm + 1) - opt->drift_ppm) * 1e-6;
        r->skew = (int64_t)(prng_below(&c->prng, 1000) * MS);
        cluster_start(c, (uint16_t)i);
    }
    return c;
}

void cluster_free(struct cluster *c)
{
    for (int i = 1; i <= c->opt.count; i++) {
        cluster_crash(c, (uint16_t)i, false);
        free(c->r[i].disk), free(c->r[i].wait);
    }
    for (size_t i = 0; i < c->net_count; i++)
        if (c->net[i].message.entry_count) free(c->net[i].message.entries);
    if (c->handles)
        fprintf(stderr, "cluster: %llu value handles were never released\n",
                (unsigned long long)c->handles),
            abort();
    free(c->net), free(c->configs);
    free(c);
}

/* Starts to replace the state with a snapshot. This sets the marker; install_end switches to the
 * new state after a random delay. */
static void install_begin(struct replica *r, const struct snapshot *s)
{
    struct cluster *c = r->world;
    struct paxos_sink sink = sink_of(r);
    if (r->installing || s->applied <= paxos_chosen(r->px) || r->durable < r->records) return;
    paxos_install_begin(r->px, &sink);
    if (!paxos_installing(r->px)) return; /* A leader installs no snapshot. */
    r->installing = true;
    r->install = s->applied > r->applied ? *s : r->flushed;
    r->install_base = paxos_chosen(r->px), r->install_valid = r->last_valid;
    r->install_at = c->now + prng_below(&c->prng, 200) * MS;
}

static void install_end(struct replica *r)
{
    struct cluster *c = r->world;
    struct paxos_sink sink = sink_of(r);
    if (!r->installing || c->now < r->install_at || r->durable < r->records) return;
    const struct snapshot *s = &r->install;
    r->installing = false;
    r->applied = s->applied, r->state = s->state, r->last_valid = s->last_valid;
    r->flushed = *s;
    /* Half of the snapshots leave some of their entries to the log (P21). */
    uint64_t skipped = s->applied - paxos_chosen(r->px);
    r->flushed.overlap = prng_chance(&c->prng, 500000) ? prng_below(&c->prng, skipped + 1) : 0;
    r->snapshot_position = s->applied - r->flushed.overlap;

    r->flushed.config = *paxos_config(r->px), r->flushed.config_id = paxos_config_id(r->px);
    if (s->config_id.position > r->flushed.config_id.position)
        r->flushed.config = s->config, r->flushed.config_id = s->config_id;
    paxos_installed(r->px, r->snapshot_position, s->last_valid, &s->config, s->config_id, &sink);
    c->installs += 1;
}

static void deliver(struct cluster *c, struct packet p)
{
    struct replica *r = &c->r[p.to];
    uint64_t now = cluster_local(c, r);
    if (r->up && !r->cut_in && p.type == PACKET_HEARTBEAT) {
        struct packet a = {.to = p.from,
                           .from = p.to,
                           .type = PACKET_REPLY,
                           .reply = lease_on_heartbeat(&r->leases, p.from, &p.heartbeat, now)};
        net_send(c, a);
    } else if (r->up && !r->cut_in && p.type == PACKET_REPLY) {
        lease_on_reply(&r->leases, p.from, &p.reply, now);
    } else if (r->up && !r->cut_in && p.type == PACKET_SNAPSHOT) {
        install_begin(r, &p.snapshot);
    } else if (r->up && !r->cut_in) {
        for (uint32_t i = 0; i < p.message.entry_count; i++) {
            uint64_t value = (uint64_t)(uintptr_t)p.message.entries[i].value;
            p.message.entries[i].value = value ? handle_new(c, value) : NULL;
        }
        cluster_step(c, p.to,
                     (struct paxos_event){.type = PAXOS_EV_MESSAGE, .message = &p.message});
    }
    if (p.message.entry_count) free(p.message.entries);
}

bool cluster_propose(struct cluster *c, uint16_t id)
{
    struct replica *r = &c->r[id];
    if (!r->up || !paxos_can_propose(r->px, 100)) return false;
    uint64_t v = c->next_value++;
    c->proposed += 1;
    cluster_step(c, id,
                 (struct paxos_event){
                     .type = PAXOS_EV_PROPOSE, .value = handle_new(c, v), .size = 100, .hash = v});
    return true;
}

bool cluster_reconfigure(struct cluster *c, uint16_t id, const struct paxos_config *next)
{
    struct replica *r = &c->r[id];
    if (!r->up || !paxos_can_reconfigure(r->px)) return false;
    c->configs = mem_realloc(c->configs, (c->config_count + 1) * sizeof *c->configs);
    c->configs[c->config_count] = *next;
    uint64_t v = CONFIG_VALUE + c->config_count++;
    cluster_step(
        c, id,
        (struct paxos_event){
            .type = PAXOS_EV_RECONFIGURE, .value = handle_new(c, v), .size = 30, .hash = v});
    return true;
}

bool cluster_member(const struct cluster *c, uint16_t id)
{
    for (int i = 0; i < c->newest.count; i++)
        if (c->newest.member[i].replica == id) return true;
    return false;
}

void cluster_read(struct cluster *c, uint16_t id)
{
    struct replica *r = &c->r[id];
    if (!r->up || !paxos_serving(r->px) || r->read_seq - r->reads_done >= 60) return;
    if (paxos_lease_end(r->px) > cluster_local(c, r)) {
        r->lease_reads += 1;
        if (r->applied < c->chosen_max)
            violate(c, "a lease read misses a write that was acknowledged before it");
    }
    r->read_seq += 1;
    r->read_floor[r->read_seq % 64] = c->chosen_max;
    cluster_step(c, id, (struct paxos_event){.type = PAXOS_EV_READ, .seq = r->read_seq});
}

static void tick(struct cluster *c)
{
    for (int i = 1; i <= c->opt.count; i++) {
        struct replica *r = &c->r[i];
        if (r->needs_start) r->needs_start = false, cluster_start(c, r->id);
        if (!r->up) continue;
        install_end(r);
        uint64_t now = cluster_local(c, r);
        cluster_step(c, (uint16_t)i, (struct paxos_event){.type = PAXOS_EV_TICK});
        if (c->now / MS % 50 < 10)
            for (int k = 1; k <= c->opt.count; k++) {
                if (k == i) continue;
                struct packet p = {.to = (uint16_t)k,
                                   .from = (uint16_t)i,
                                   .type = PACKET_HEARTBEAT,
                                   .heartbeat = lease_send(&r->leases, (uint16_t)k, now)};
                net_send(c, p);
            }
        /* As in a node, the flushed state is never ahead of the durable log. */
        if (r->durable == r->records && !r->installing && paxos_chosen(r->px) == r->applied &&
            prng_chance(&c->prng, 20000))
            r->flushed = (struct snapshot){r->applied, r->state, r->last_valid,
                                           *paxos_config(r->px), paxos_config_id(r->px)};
    }
}

void cluster_run(struct cluster *c, uint64_t ns, uint64_t propose_every)
{
    uint64_t end = c->now + ns, propose_at = c->now + propose_every;
    uint64_t tick_at = c->now / (10 * MS) * (10 * MS) + 10 * MS;
    while (c->now < end && !c->violation) {
        uint64_t at = tick_at;
        if (propose_every && propose_at < at) at = propose_at;
        size_t packet = SIZE_MAX;
        uint16_t disk = 0;
        for (size_t i = 0; i < c->net_count; i++)
            if (c->net[i].at < at) at = c->net[i].at, packet = i;
        for (int i = 1; i <= c->opt.count; i++)
            if (c->r[i].up && c->r[i].sync_at && c->r[i].sync_at < at)
                at = c->r[i].sync_at, disk = (uint16_t)i;
        if (at > c->now) c->now = at;
        if (disk) {
            synced(c, &c->r[disk]);
        } else if (packet != SIZE_MAX) {
            struct packet p = c->net[packet];
            c->net[packet] = c->net[--c->net_count];
            deliver(c, p);
        } else if (at == tick_at) {
            tick_at += 10 * MS;
            tick(c);
        } else {
            propose_at += propose_every;
            for (uint16_t i = 1; i <= c->opt.count; i++) {
                cluster_propose(c, i);
                if (prng_chance(&c->prng, 300000)) cluster_read(c, i);
            }
        }
    }
}

uint16_t cluster_leader(const struct cluster *c)
{
    uint16_t best = 0;
    for (uint16_t i = 1; i <= c->opt.count; i++)
        if (c->r[i].up && paxos_serving(c->r[i].px) &&
            (!best || paxos_promised(c->r[i].px) > paxos_promised(c->r[best].px)))
            best = i;
    return best;
}

bool cluster_converged(const struct cluster *c)
{
    for (int i = 1; i <= c->opt.count; i++)
        if (c->r[i].up && cluster_member(c, (uint16_t)i) && c->r[i].applied != c->chosen_max)
            return false;
    return true;
}

void cluster_link(struct cluster *c, uint16_t a, uint16_t b, bool up)
{
    c->linked[a][b] = c->linked[b][a] = up;
}

void cluster_heal(struct cluster *c)
{
    for (uint16_t i = 1; i <= c->opt.count; i++) {
        c->r[i].cut_in = c->r[i].cut_out = false;
        for (uint16_t k = 1; k <= c->opt.count; k++) c->linked[i][k] = true;
        cluster_start(c, i);
    }
    c->opt.drop_ppm = c->opt.dup_ppm = 0;
}
