/* The life of a node: it recovers, starts its rooms and tells them of each other, and ends. */
#include "node/loop.h"
#include "node/frontend/frontend.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "base/mutant.h"
#include "ring/slot.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#define WITNESS_SEGMENTS 4 /* of a witness's log, before it wants to be rid of the oldest */

/* ---- configuration ---- */

static void default_u64(uint64_t *v, uint64_t value)
{
    if (!*v) *v = value;
}

static void default_u32(uint32_t *v, uint32_t value)
{
    if (!*v) *v = value;
}

static void config_defaults(struct node_config *c)
{
    default_u64(&c->log_segment_bytes, 64u << 20);
    default_u64(&c->log_quota_bytes, 1u << 30);
    if (!c->memory_bytes) c->memory_bytes = 64u << 20;
    if (c->budget_bytes && c->memory_bytes > c->budget_bytes / (2 * MEMORY_FULL))
        c->memory_bytes = (size_t)(c->budget_bytes / (2 * MEMORY_FULL));
    if (!c->cache_bytes) c->cache_bytes = 32u << 20;
    default_u64(&c->read_ns, 2 * MS);
    default_u64(&c->write_ns, 5 * c->read_ns);
    default_u32(&c->lease_ms, 400);
    default_u32(&c->drift_ppm, 5000);
    default_u32(&c->heartbeat_ms, 50);
    default_u32(&c->election_ms, 300);
    default_u32(&c->campaigns_max, 128);
    default_u32(&c->txn_queue_ms, 7000);
    default_u32(&c->clients_max, 10000);
    default_u32(&c->clients_limit, 1000000);
    default_u32(&c->capacity, 100);
    default_u32(&c->grace_ms, 300000);
}

/* An entry is a batch and the last command's effects: both together fit a log segment. */
static void entry_bounds(struct node *n)
{
    size_t segment = (size_t)n->config.log_segment_bytes;
    n->batch_max = segment / 8 < SHARD_BATCH_MAX ? segment / 8 : SHARD_BATCH_MAX;
    n->effects_max = segment / 4 * 3 < SHARD_EFFECTS_MAX ? segment / 4 * 3 : SHARD_EFFECTS_MAX;
}

/* ---- groups ---- */

static void restore_record(void *ctx, const struct log_record *r)
{
    struct node *n = ctx;
    if (r->group < n->group_count && r->type != LOG_BEAT) group_restore(n->group[r->group], r);
}

static void log_is_synced(void *ctx, uint64_t log_lsn)
{
    struct node *n = ctx;
    node_begin(n);
    /* The marks of one group are in order, so the last one counts: gather it, then step each group
     * once. */
    struct group *touched = NULL;
    while (n->mark_count && n->marks[n->mark_head].log_lsn <= log_lsn) {
        struct append_mark *m = &n->marks[n->mark_head];
        if (m->group && !m->group->synced_next) {
            m->group->synced_next =
                touched ? touched : m->group; /* the last of the chain points at itself */
            touched = m->group;
        }
        if (m->group) m->group->synced_to = m->lsn; /* else its replica is gone */
        n->mark_head = (n->mark_head + 1) % n->mark_capacity;
        n->mark_count--;
    }
    while (touched) {
        struct group *g = touched;
        touched = g->synced_next == g ? NULL : g->synced_next;
        g->synced_next = NULL;
        group_synced(g, g->synced_to);
    }
}

static void log_is_broken(void *ctx, const char *why)
{
    node_fatal(ctx, "%s", why);
}

/* A witness has nothing to write elsewhere before it can let go of its log, so a short one will do.
 */
static uint64_t log_quota(const struct node *n)
{
    uint64_t quota = n->config.log_quota_bytes,
             few = WITNESS_SEGMENTS * n->config.log_segment_bytes;
    return n->identity.witness && quota > few ? few : quota;
}

static bool open_state(struct node *n, char *error, size_t error_size)
{
    struct log_options options = {.segment_bytes = n->config.log_segment_bytes,
                                  .quota_bytes = log_quota(n),
                                  .spare_segments = 1,
                                  .counter_start = n->config.age.counters,
                                  .synced = log_is_synced,
                                  .fatal = log_is_broken,
                                  .ctx = n};
    n->slot_group = mem_zalloc(SLOT_COUNT * sizeof *n->slot_group);
    if (n->identity.node_count) ring_found(n);
    if (!ring_load(n, error, error_size) || !replicas_open(n, error, error_size)) return false;
    ring_route(n);
    if (log_open(n->io, &options, restore_record, n, &n->log, error, error_size) != LOG_OPENED)
        return false;
    n->log_end = log_synced(n->log);
    if (error_size && error[0]) node_log(n, LOG_LEVEL_WARN, "%s", error);
    for (uint32_t i = 0; i < n->group_count; i++)
        if (n->group[i]->px) group_trust_log(n->group[i]);
    for (uint32_t i = 0; i < NODE_GROUPS_MAX;
         i++) /* of replicas that left, whose death was cut short */
        if (log_has_group(n->log, i) && (i >= n->group_count || !n->group[i]->px))
            log_drop_group(n->log, i);
    return true;
}

/* ---- life ---- */

/* All that a room tells the rooms above it. */
static const struct seat_hooks seat_hooks = {.map_row = ring_row_stored,
                                             .born = replica_born,
                                             .follows = merge_follow,
                                             .member_left = transfer_stop,
                                             .log_needed = transfer_floor,
                                             .wake = park_woken,
                                             .txn_ended = request_call_off_locks,
                                             .job_written = jobs_written,
                                             .slots_changed = ring_route,
                                             .unreadable = node_scrub,
                                             .look = group_look};
static const struct call_hooks call_hooks = {.keeps = front_keeps,
                                             .ends = block_free,
                                             .abroad = txn_take_over,
                                             .abandoned = block_is_abandoned};
static const struct fleet_hooks fleet_hooks = {.job_frame = job_on_frame,
                                               .post_frame = post_on_frame,
                                               .peer_lost = post_peer_lost,
                                               .report = status_report,
                                               .users = auth_take_users};

static bool listen_on(struct node *n, const char *address, const struct io_handler *h,
                      struct io_listener **out, char *error, size_t error_size)
{
    int result = address ? io_listen(n->io, address, h, n, out) : 0;
    if (result == 0) return true;
    snprintf(error, error_size, "cannot listen on %s: %s; is another process using it?", address,
             strerror(-result));
    return false;
}

static struct node *node_alloc(struct io *io, const struct node_config *config)
{
    struct node *n = mem_zalloc(sizeof *n);
    n->io = io;
    n->seat = &seat_hooks;
    n->call = &call_hooks;
    n->fleet = &fleet_hooks;
    n->config = *config;
    config_defaults(&n->config);
    entry_bounds(n);
    n->client_id = n->request_id = n->txn_seq = n->slow_id = config->age.counters;
    n->state_round = (uint32_t)config->age.counters;
    snprintf(n->listen, sizeof n->listen, "%s", config->listen);
    snprintf(n->peer_address, sizeof n->peer_address, "%s", config->peer);
    snprintf(n->http, sizeof n->http, "%s", config->http ? config->http : "");
    snprintf(n->zone, sizeof n->zone, "%s", config->zone ? config->zone : "");
    list_init(&n->clients);
    list_init(&n->waiting);
    list_init(&n->requests);
    list_init(&n->resting);
    list_init(&n->spare_requests);
    list_init(&n->remote);
    list_init(&n->wants);
    list_init(&n->memory.waiting[0]), list_init(&n->memory.waiting[1]);
    list_init(&n->memory.locking);
    list_init(&n->learns);
    list_init(&n->gathering);
    list_init(&n->askers);
    list_init(&n->door.visitors);
    list_init(&n->access.monitors);
    list_init(&n->scrapers);
    list_init(&n->traces);
    list_init(&n->txns);
    list_init(&n->slice.waiting);
    list_init(&n->cuts);
    jobs_init(n);
    list_init(&n->opens);
    list_init(&n->scans);
    list_init(&n->decrees), list_init(&n->undumps);
    n->look.ring = node_look;
    n->deadlines.ring = request_deadlines;
    view_init(&n->view);
    script_init(n);
    locals_init(n);
    tasks_init(n);
    scrub_init(n);
    expiry_init(n);
    shadows_init(n);
    prng_init(&n->random, io_random(io));
    n->slow_micros = 10000;
    n->slow_max = SLOW_ENTRIES;
    clock_init(&n->clock, (int64_t)(io_now(io) / MS), io_wall_ms(io));
    n->begin_ms_max = SESSION_MS_MAX;
    node_begin(n);
    n->started_at = n->now;
    n->started_ms = n->wall_ms;
    return n;
}

struct node *node_new(struct io *io, const struct node_config *config, char *error,
                      size_t error_size)
{
    struct node *n = node_alloc(io, config);
    bool fresh;

    n->cache = space_cache_new(n->config.cache_bytes);
    budget_set(n, n->config.budget_bytes);
    slice_begin(n);
    if (!auth_init(n, error, error_size)) goto fail;
    if (!identity_open(n, &fresh, error, error_size) || !open_state(n, error, error_size))
        goto fail;
    post_init(n);
    bool knows = n->identity.node && n->ring_there; /* else any node that it is told of does */
    if (!knows && !join_start(n, error, error_size)) goto fail;
    const char *peer = config->bind_peer ? config->bind_peer : n->peer_address;
    const char *client = config->bind_client ? config->bind_client : n->listen;
    if (!listen_on(n, peer, &peer_in_handler, &n->peer_listener, error, error_size)) goto fail;
    if (!listen_on(n, client, &client_handler, &n->client_listener, error, error_size)) goto fail;
    if (!listen_on(n, config->bind_tls, &client_handler, &n->tls_listener, error, error_size) ||
        !listen_on(n, config->bind_http, &http_handler, &n->http_listener, error, error_size))
        goto fail;
    if (knows) node_identified(n);
    if (knows && n->identity.founded && !n->identity.past) node_take_part(n);
    io->client = (struct io_client){node_turn, n};
    n->started = true;
    return n;
fail:
    node_free(n);
    return NULL;
}

void node_free(struct node *n)
{
    if (!n) return;
    usage_deinit(n);
    settings_deinit(n);
    mem_free(n->locals);
    trace_use(n->config.trace ? n->config.trace : &n->trace);
    n->dead = true;
    n->io->client = (struct io_client){0};
    if (n->client_listener) io_unlisten(n->io, n->client_listener);
    if (n->tls_listener) io_unlisten(n->io, n->tls_listener);
    http_free(n);
    if (n->peer_listener) io_unlisten(n->io, n->peer_listener);
    while (!list_empty(&n->clients)) {
        struct client *c = LIST_OF(n->clients.next, struct client, link);
        client_hang_up(c, false);
    }
    map_deinit(&n->clients_by_id);
    txn_free_all(n);
    cuts_free_all(n);
    opens_free(n);
    undumps_free(n);
    tasks_free(n);
    snapshots_free(n);
    request_free_all(n);
    job_calls_free(n);
    jobs_free(n);
    post_free(n);
    past_free(n);
    door_free(n);
    join_free(n);
    join_free_askers(n);
    peers_free(n);
    if (n->log && n->started)
        log_abandon(n->log);
    else if (n->log)
        log_free(n->log);
    group_free_learns(n);
    for (uint32_t i = 0; i < n->group_count; i++) {
        transfer_end(n->group[i]);
        replica_forget_birth(n->group[i]);
        group_free(n->group[i]);
    }
    mem_free(n->group);
    driver_free(n);
    txn_forget_free(n);
    ring_free(n);
    mem_free(n->slot_group);
    mem_free(n->marks);
    space_cache_free(n->cache);
    view_deinit(&n->view);
    script_deinit(n);
    scrub_free(n);
    expiry_free(n);
    shadows_free(n);
    auth_deinit(n);
    alarms_deinit(&n->alarms);
    buf_deinit(&n->scratch);
    buf_deinit(&n->scratch2);
    trace_use(NULL);
    mem_free(n);
}

bool node_wants_stop(const struct node *n)
{
    return n->shutdown_asked || n->restart_asked;
}

bool node_wants_restart(const struct node *n)
{
    return n->restart_asked && !n->shutdown_asked;
}

struct node_outside *node_outside(struct node *n)
{
    return &n->outside;
}
