/* Measures this node's load and data size, and exchanges the results with the other nodes in LOAD
 * frames, together with its round-trip times. The placement driver chooses the number of groups
 * (ring/layout.h) and the leaders' zone (ring/zones.h) from them, and every node extends its
 * timeouts by the longest round trip (core/rtt.h). Nothing is sent while the operator has fixed
 * that number and all nodes are close together in one zone.
 *
 * The leader of each group also reports the group's size and load, in STATE frames. The driver
 * places replicas and leaders by them. */
#include "node/cluster/cluster.h"
#include "node/core/hosts.h"
#include "base/mem.h"
#include "node/cluster/zones.h"
#include "node/core/rtt.h"
#include "node/core/traffic.h"
#include "node/groups/lost_keys.h"

#include <stdlib.h>

#define INTERVAL_MIN         (100 * MS)
#define INTERVAL_MAX         (2000 * MS)
#define INTERVALS_PER_PERIOD 30
#define INTERVALS_PER_SIZE   5  /* the sizes are measured less often, because that reads files */
#define SAMPLES_MIN          32 /* fewer sampled commands do not show which slots are hot */
#define MINUTE_NS            60e9

struct surveyed_range {
    uint16_t lo, hi;
    struct group_size size;
};

/* A measurement of sizes on a pool thread, which owns the struct while `running` is set. */
struct size_survey {
    struct io_work work;
    struct engine *engine;
    struct surveyed_range *range; /* of the local replicas, in the order of their slots */
    uint32_t range_count;
    uint64_t split_bytes, bytes;
    struct layout_peak largest;
};

/* The last report of one node. */
struct node_report {
    struct layout_report report;
    struct buf nearest; /* the memory of report.nearest */
    uint64_t at;        /* 0: no report */
    uint16_t from;
};

struct load_reports {
    struct node *node;
    uint64_t next_at, surveyed_at;
    uint64_t measured_at, cpu_ns, count[LAYOUT_COUNTERS]; /* as of the last report */
    double busy_ppm, per_minute[LAYOUT_COUNTERS];         /* moving averages */
    bool running, has_sizes;
    struct size_survey sizes;
    struct surveyed_range *measured; /* the ranges of the last survey that has ended */
    uint32_t measured_count;
    struct group_report *group; /* by group position */
    uint32_t group_count;
    uint64_t sampled_at; /* see sample_loads */
    struct node_report
        *by_position[NODE_POSITIONS + 1]; /* including this node; NULL until needed */
};

static struct load_reports *reports_of(struct node *n)
{
    if (!n->cluster.load_reports) {
        n->cluster.load_reports = mem_zalloc(sizeof *n->cluster.load_reports);
        n->cluster.load_reports->node = n;
    }
    return n->cluster.load_reports;
}

static struct node_report *report_of_node(struct load_reports *l, uint16_t id)
{
    struct node_report **r = &l->by_position[node_position(id)];
    if (!*r) *r = mem_zalloc(sizeof **r);
    return *r;
}

static struct node_report *own_report(struct load_reports *l)
{
    return report_of_node(l, l->node->identity.node);
}

void load_report_free(struct node *n)
{
    struct load_reports *l = n->cluster.load_reports;
    if (!l) return;
    for (int position = 0; position <= NODE_POSITIONS; position++) {
        if (l->by_position[position]) buf_deinit(&l->by_position[position]->nearest);
        mem_free(l->by_position[position]);
    }
    mem_free(l->sizes.range);
    mem_free(l->measured);
    mem_free(l->group);
    mem_free(l);
    n->cluster.load_reports = NULL;
}

uint64_t load_report_interval(const struct node *n)
{
    uint64_t ns = layout_limits(&n->ring.layout).period_ms * MS / INTERVALS_PER_PERIOD;
    return ns < INTERVAL_MIN ? INTERVAL_MIN : ns > INTERVAL_MAX ? INTERVAL_MAX : ns;
}

/* ---- sizes ---- */

static uint64_t weigh_bytes(void *ctx, uint16_t lo, uint16_t hi)
{
    struct engine *e = ctx;
    struct buf from = {0}, to = {0};
    keys_slot(&from, lo);
    keys_slot(&to, hi);
    uint64_t bytes = e->ops->range_bytes(e, buf_bytes(&from), buf_bytes(&to));
    buf_deinit(&from);
    buf_deinit(&to);
    return bytes;
}

/* A group that cannot be split must not hide a smaller one that can. */
static bool is_more_urgent(const struct layout_peak *a, const struct layout_peak *b)
{
    bool x = layout_peak_is_divisible(a), y = layout_peak_is_divisible(b);
    return x != y ? x : a->amount > b->amount;
}

static int by_first_slot(const void *a, const void *b)
{
    const struct surveyed_range *x = a, *y = b;
    return (x->lo > y->lo) - (x->lo < y->lo);
}

static void sizes_run(void *ctx)
{
    struct size_survey *s = &((struct load_reports *)ctx)->sizes;
    qsort(s->range, s->range_count, sizeof *s->range, by_first_slot);
    s->bytes = weigh_bytes(s->engine, 0, SLOT_COUNT);
    s->largest = (struct layout_peak){0};
    for (struct surveyed_range *r = s->range; r < s->range + s->range_count; r++) {
        uint64_t bytes = weigh_bytes(s->engine, r->lo, r->hi);
        r->size.disk_bytes += bytes;
        if (bytes <= s->split_bytes) continue;
        struct layout_peak p = layout_peak_measure(r->lo, r->hi, weigh_bytes, s->engine);
        if (is_more_urgent(&p, &s->largest)) s->largest = p;
    }
}

static void sizes_done(void *ctx)
{
    struct load_reports *l = ctx;
    struct layout_report *own = &own_report(l)->report;
    own->bytes = l->sizes.bytes;
    own->largest = l->sizes.largest;
    mem_free(l->measured);
    l->measured = l->sizes.range;
    l->measured_count = l->sizes.range_count;
    l->sizes.range = NULL;
    l->running = false;
    l->has_sizes = true;
}

static uint64_t live_bytes(const struct shard *shard)
{
    uint64_t bytes = 0;
    for (uint8_t db = 0; db < shard->key_counts.dbs; db++)
        bytes += (uint64_t)key_counts_bytes(&shard->key_counts, db);
    return bytes;
}

/* Splits and the backup need the sizes on disk, and so do moves, if a group has anywhere to go. */
static bool needs_sizes(const struct node *n)
{
    int members = 0;
    NODE_FOR_EACH (n, id) members += node_is_member(n, id);
    for (uint32_t i = 0; i < n->group_count; i++)
        if (n->group[i]->shard && n->group[i]->config.count < members) return true;
    return n->ring.layout.automatic || n->ring.backup_id;
}

static uint64_t own_split_bytes(struct node *n)
{
    struct layout_input in;
    load_report_describe(n, &in);
    uint64_t bytes = layout_split_bytes(&in, node_position(n->identity.node));
    mem_free(in.group);
    return bytes;
}

static void sizes_start(struct load_reports *l)
{
    struct node *n = l->node;
    struct size_survey *s = &l->sizes;
    s->range = mem_alloc(n->group_count * sizeof *s->range);
    s->range_count = 0;
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        if (g->shard && g->slot_lo < g->slot_hi)
            s->range[s->range_count++] = (struct surveyed_range){
                g->slot_lo, g->slot_hi, {live_bytes(g->shard), layers_memory(g->shard->layers)}};
    }
    s->engine = n->config.engine;
    s->split_bytes = n->ring.layout.automatic ? own_split_bytes(n) : UINT64_MAX;
    s->work = (struct io_work){.run = sizes_run, .done = sizes_done, .ctx = l};
    l->running = true;
    io_work(n->io, &s->work);
}

struct group_size load_report_group_size(const struct group *g)
{
    const struct load_reports *l = g->node->cluster.load_reports;
    struct surveyed_range wanted = {g->slot_lo, g->slot_hi};
    const struct surveyed_range *r =
        l && l->measured
            ? bsearch(&wanted, l->measured, l->measured_count, sizeof wanted, by_first_slot)
            : NULL;
    struct group_size then = r && r->hi == wanted.hi ? r->size : (struct group_size){0};
    uint64_t live = live_bytes(g->shard);
    uint64_t growth = live > then.live_bytes ? live - then.live_bytes : 0;
    return (struct group_size){live, then.disk_bytes + growth};
}

/* ---- load ---- */

static uint64_t weigh_samples(void *ctx, uint16_t lo, uint16_t hi)
{
    const struct slot_samples *s = ctx;
    uint64_t count = 0;
    for (uint32_t i = 0; i < s->count; i++) count += lo <= s->slot[i] && s->slot[i] < hi;
    return count;
}

static struct layout_peak hottest_group(struct node *n)
{
    struct slot_samples *samples = &n->command_stats.slots;
    const struct group *hottest = NULL;
    uint64_t most = 0, all = 0;
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        if (!g->leading) continue;
        all += g->load.rate;
        if (g->load.rate > most) {
            most = g->load.rate;
            hottest = g;
        }
    }
    if (!hottest) return (struct layout_peak){0};
    struct layout_peak p =
        layout_peak_measure(hottest->slot_lo, hottest->slot_hi, weigh_samples, samples);
    p.amount = p.amount < SAMPLES_MIN ? 0 : most * 100 / all;
    return p;
}

/* Adds the growth of a counter to an exponential moving average. `scale` converts the growth to the
 * unit of the average. */
static void average_add(double *average, uint64_t *before, uint64_t counter, double scale)
{
    uint64_t growth = counter - *before;
    *average += ((double)growth * scale - *average) / 4;
    *before = counter;
}

static void measure_load(struct load_reports *l)
{
    struct node *n = l->node;
    struct layout_report *own = &own_report(l)->report;
    struct io_loop_stats loop;
    io_get_loop_stats(n->io, &loop);
    double per_ns = l->measured_at ? 1 / (double)(n->now - l->measured_at) : 0;
    l->measured_at = n->now;
    average_add(&l->busy_ppm, &l->cpu_ns, loop.cpu_ns, LAYOUT_PPM_MAX * per_ns);
    own->busy_ppm = l->busy_ppm < LAYOUT_PPM_MAX ? (uint32_t)l->busy_ppm : LAYOUT_PPM_MAX;
    for (int i = 0; i < LAYOUT_COUNTERS; i++) {
        average_add(&l->per_minute[i], &l->count[i], n->command_stats.traffic->count[i],
                    MINUTE_NS * per_ns);
        own->per_minute[i] = (uint64_t)l->per_minute[i];
    }
    own->hottest = hottest_group(n);
}

unsigned load_report_pipelined_percent(const struct node *n)
{
    const struct load_reports *l = n->cluster.load_reports;
    if (!l || l->per_minute[LAYOUT_KEYED] < LAYOUT_COMMANDS_MIN) return 0;
    return (unsigned)(100 * l->per_minute[LAYOUT_PIPELINED] / l->per_minute[LAYOUT_KEYED]);
}

/* Returns the shortest link to a node of the zone. Updates the longest link of all. */
static struct layout_link measure_zone(struct node *n, const struct zone *z,
                                       struct layout_link *farthest)
{
    struct layout_link nearest = {0};
    NODE_SET_FOR_EACH (position, &z->nodes) {
        uint16_t id = node_at_position(n, position);
        struct layout_link link = {position, (uint32_t)((node_rtt(n, id) + 999) / 1000)};
        if (!link.rtt_us || !node_is_reachable(n, id)) continue;
        if (!nearest.rtt_us || link.rtt_us < nearest.rtt_us) nearest = link;
        if (link.rtt_us > farthest->rtt_us) *farthest = link;
    }
    return nearest;
}

static void measure_rtts(struct load_reports *l, bool wanted)
{
    struct node_report *own = own_report(l);
    struct zone_table zones;
    buf_clear(&own->nearest);
    own->report.farthest = (struct layout_link){0};
    node_zones(l->node, &zones);
    for (uint32_t z = 0; z < zones.count && wanted; z++) {
        struct layout_link link = measure_zone(l->node, &zones.zone[z], &own->report.farthest);
        if (link.rtt_us) layout_link_put(&own->nearest, link);
    }
    own->report.nearest = buf_bytes(&own->nearest);
}

/* ---- the leaders' reports about their groups ---- */

static struct group_report *report_of(struct load_reports *l, uint32_t group)
{
    uint32_t position = ring_group_position(group);
    if (position >= l->group_count) {
        uint32_t count = position + 64;
        l->group = mem_realloc(l->group, count * sizeof *l->group);
        memset(l->group + l->group_count, 0, (count - l->group_count) * sizeof *l->group);
        l->group_count = count;
    }
    return &l->group[position];
}

static struct group_report last_report(const struct node *n, uint32_t group)
{
    const struct load_reports *l = n->cluster.load_reports;
    uint32_t position = ring_group_position(group);
    bool found = l && position < l->group_count && l->group[position].group == group;
    return found ? l->group[position] : (struct group_report){0};
}

static struct group_report report_from(const struct group *g, uint16_t node,
                                       const struct wire_state *s)
{
    return (struct group_report){.keys = s->keys,
                                 .load = s->load,
                                 .lasting_load = s->lasting_load,
                                 .size = {s->live_bytes, s->disk_bytes},
                                 .leader = node,
                                 .slot_lo = g->row.slot_lo,
                                 .slot_hi = g->row.slot_hi,
                                 .group = g->id};
}

void load_report_on_state(struct node *n, uint16_t node, const struct wire_state *s)
{
    *report_of(reports_of(n), s->group) = report_from(group_of(n, s->group), node, s);
}

/* A new leader continues from the lasting load that its predecessor has reported. */
void load_report_fill_state(const struct group *g, struct wire_state *s)
{
    struct group_size size = load_report_group_size(g);
    s->live_bytes = size.live_bytes;
    s->disk_bytes = size.disk_bytes;
    s->lasting_load = last_report(g->node, g->id).lasting_load;
}

/* A group that this node leads has no report from a peer, so its values are read directly. */
struct group_report load_report_of_group(const struct node *n, uint32_t group)
{
    const struct group *g = group_of(n, group);
    if (!g->leading || !g->shard) return last_report(n, group);
    struct wire_state s = {.keys = (uint64_t)g->shard->keys, .load = g->load.rate};
    load_report_fill_state(g, &s);
    return report_from(g, n->identity.node, &s);
}

/* The lasting load follows the rate slowly, and ignores small differences. A steady load therefore
 * gives the planner a constant input, and a burst changes little. */
static uint64_t next_lasting_load(uint64_t lasting, uint64_t rate)
{
    uint64_t difference = rate > lasting ? rate - lasting : lasting - rate;
    if (difference <= (lasting + GROUP_LOAD_MIN) / 8) return lasting;
    return rate > lasting ? lasting + difference / 4 : lasting - difference / 4;
}

/* Updates the lasting loads of the groups that this node leads, once per period. */
static void sample_loads(struct load_reports *l)
{
    struct node *n = l->node;
    uint64_t passed_ms = (n->now - l->sampled_at) / MS;
    if (passed_ms < layout_limits(&n->ring.layout).period_ms) return;
    l->sampled_at = n->now;
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        if (!g->leading || !g->shard) continue;
        struct group_report before = last_report(n, g->id), now = load_report_of_group(n, g->id);
        uint64_t rate = (g->load.total - before.sampled_commands) * 1000 / passed_ms;
        if (before.sampled_term == g->term)
            now.lasting_load = next_lasting_load(now.lasting_load, rate);
        now.sampled_term = g->term;
        now.sampled_commands = g->load.total;
        *report_of(l, g->id) = now;
    }
}

/* A part of the disk stays free for the WAL and for compactions. */
uint64_t load_report_room(const struct node *n, uint16_t node)
{
    const struct peer *p = node_peer(n, node);
    struct wire_report r = {.disk_free_bytes = UINT64_MAX};
    if (p && p->report_at) r = p->report;
    if (node == n->identity.node) {
        r.disk_free_bytes = (uint64_t)io_disk_free_bytes(n->io);
        r.disk_bytes = n->config.engine->ops->disk_bytes(n->config.engine);
    }
    if (r.disk_free_bytes > INT64_MAX || node_row(n, node)->witness) return UINT64_MAX;
    r.disk_free_bytes /= hosts_lanes(n, node);
    uint64_t reserve = (r.disk_free_bytes + r.disk_bytes) / 16 + 2 * n->config.wal_segment_bytes;
    return r.disk_free_bytes > reserve ? r.disk_free_bytes - reserve : 0;
}

bool load_report_has_room(const struct node *n, uint16_t node, uint64_t disk_bytes)
{
    return disk_bytes <= load_report_room(n, node);
}

/* ---- frames ---- */

static bool reports_rtts(const struct node *n)
{
    const char *own_zone = node_zone(n, n->identity.node);
    NODE_FOR_EACH (n, i)
        if (node_is_member(n, i) &&
            (node_allowance(n, i) || strcmp(node_zone(n, i), own_zone) != 0))
            return true;
    return false;
}

bool load_report_is_needed(const struct node *n)
{
    return n->ring.layout.automatic || reports_rtts(n);
}

static void broadcast(struct node *n, const struct layout_report *r)
{
    NODE_FOR_EACH (n, i) {
        struct buf *out = node_peer(n, i) ? peer_out(n, i) : NULL;
        if (!out) continue;
        size_t begun = wire_begin(out, WIRE_LOAD);
        layout_report_encode(r, out);
        wire_end(out, begun);
    }
}

void load_report_tick(struct node *n)
{
    if (!n->lifecycle.active || !n->group_count) return;
    struct load_reports *l = reports_of(n);
    bool awaits_sizes = n->ring.layout.automatic && !l->has_sizes;
    if (!l->running &&
        (awaits_sizes || n->now - l->surveyed_at >= INTERVALS_PER_SIZE * load_report_interval(n))) {
        l->surveyed_at = n->now;
        if (needs_sizes(n)) sizes_start(l);
    }
    sample_loads(l);
    bool is_needed = load_report_is_needed(n);
    if (!is_needed && n->group_count == 1) return;
    if (!node_every(n, &l->next_at, load_report_interval(n))) return;
    measure_load(l);
    if (!is_needed) return;
    measure_rtts(l, reports_rtts(n));
    if (awaits_sizes) return;
    own_report(l)->at = n->now;
    own_report(l)->from = n->identity.node;
    broadcast(n, &own_report(l)->report);
}

bool load_report_on_frame(struct peer *p, struct bytes payload)
{
    struct layout_report r;
    if (!layout_report_decode(payload, &r)) return false;
    struct node_report *kept = report_of_node(reports_of(p->node), p->id);
    buf_clear(&kept->nearest);
    buf_append_bytes(&kept->nearest, r.nearest);
    r.nearest = buf_bytes(&kept->nearest);
    kept->report = r;
    kept->from = p->id;
    kept->at = p->node->now;
    return true;
}

/* ---- the input for decisions ---- */

static bool has_report(const struct load_reports *l, uint16_t position)
{
    const struct node *n = l->node;
    const struct node_report *r = l->by_position[position];
    return r && r->at && r->from == node_row_at(n, position)->id &&
           n->now - r->at <= 3 * load_report_interval(n) + 1000 * MS;
}

/* Returns no link for a node that is unreachable or has no recent report. */
static struct layout_link farthest_link(const struct load_reports *l, uint16_t position)
{
    const struct node_report *r = l->by_position[position];
    bool known = has_report(l, position) && node_is_reachable(l->node, r->from);
    return known ? r->report.farthest : (struct layout_link){0};
}

/* A link counts only as far as its other end reports a link that long, so one node's wrong
 * measurement has no effect. */
uint64_t load_report_rtt_max(struct node *n)
{
    const struct load_reports *l = n->cluster.load_reports;
    uint64_t most_us = 0;
    if (!l) return 0;
    NODE_SET_FOR_EACH (position, &n->nodes.used) {
        struct layout_link there = farthest_link(l, position);
        if (there.rtt_us <= most_us) continue;
        uint32_t back_us = farthest_link(l, there.position).rtt_us;
        if (back_us > most_us) most_us = there.rtt_us < back_us ? there.rtt_us : back_us;
    }
    return most_us * 1000;
}

static struct layout_group describe_group(struct group *g)
{
    const struct ring_group *r = &g->row;
    struct layout_group out = {.id = r->id,
                               .slot_lo = r->slot_lo,
                               .slot_hi = r->slot_hi,
                               .leader = availability_serving_node(g),
                               .moving = r->target_count > 0,
                               .resizing = r->split_id || r->merge_id || r->merging,
                               .healthy = !lost_keys_are_in(g->node, r->id),
                               .held = ring_group_is_held(r, node_expiry_ms(g->node))};
    uint8_t best_zone = 0;
    for (int i = 0; i < r->config.count; i++) {
        const struct paxos_member *m = &r->config.member[i];
        const struct ring_node *row = node_row(g->node, m->node);
        uint8_t zone = zone_preference(&g->node->ring.zones, row);
        bool healthy = row->state == RING_NODE_SERVING && node_is_reachable(g->node, m->node);
        out.healthy &= healthy && !node_disk_is_full(g->node, m->node);
        if (m->role != PAXOS_VOTER) continue;
        if (healthy && zone > best_zone) {
            best_zone = zone;
            out.voters = (struct node_set){0};
        }
        if (zone >= best_zone) node_set_add(&out.voters, m->node);
    }
    return out;
}

static int by_slot(const void *a, const void *b)
{
    const struct layout_group *x = a, *y = b;
    return (x->slot_lo > y->slot_lo) - (x->slot_lo < y->slot_lo);
}

void load_report_describe_nodes(struct node *n, struct layout_input *in)
{
    struct load_reports *l = reports_of(n);
    *in = (struct layout_input){
        .settings = &n->ring, .now_ms = n->now / MS + 1, .wall_ms = n->wall_ms};
    measure_rtts(l, true);
    NODE_SET_FOR_EACH (position, &n->nodes.used) {
        const struct ring_node *row = node_row_at(n, position);
        struct layout_node *node = &in->node[position];
        *node = (struct layout_node){row->id, row->state, row->witness, has_report(l, position)};
        node->host = row->lane.host ? hosts_number(n, row->id) : 0;
        if (l->by_position[position]) node->report = l->by_position[position]->report;
        if (!node->reported && l->by_position[position] != own_report(l))
            node->report.nearest = (struct bytes){0};
    }
}

void load_report_describe(struct node *n, struct layout_input *in)
{
    struct zone_table zones;
    load_report_describe_nodes(n, in);
    node_zones(n, &zones);
    NODE_SET_FOR_EACH (position, &zones.serving) {
        struct layout_node *node = &in->node[position];
        node->zone = (uint16_t)(zone_of_node(&zones, node->id) - zones.zone);
        node->leader_preference = zone_preference(&n->ring.zones, node_row_at(n, position));
        node->room_bytes = node_disk_is_full(n, node->id) ? 0 : load_report_room(n, node->id);
    }
    in->group = mem_alloc((n->group_count + 1) * sizeof *in->group);
    for (uint32_t i = 0; i < n->group_count; i++)
        if (n->group[i]->row.state == RING_GROUP_SERVING)
            in->group[in->group_count++] = describe_group(n->group[i]);
    qsort(in->group, in->group_count, sizeof *in->group, by_slot);
}
