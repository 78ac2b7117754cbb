#include "node/cluster/map_renewal.h"
#include "base/mem.h"
#include "node/cluster/cluster.h"
#include "node/groups/forks.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

constexpr uint64_t CHECK_EVERY = 500 * MS;
constexpr uint32_t VERSION_SINGLE_ROW = 28; /* earlier nodes take any RING frame for a whole map */

/* `starts` marks the first slots of the serving rows. After an unsafe recovery, the upper half may
 * still serve on other nodes. */
static bool has_lost_split(const struct group *g, const bool *starts)
{
    if (group_is_ahead_of_map(g) || (g->shard->recovered_ms && !group_has_forked_member(g)))
        return false;
    return g->slot_hi > g->row.slot_hi ||
           memchr(starts + g->slot_lo + 1, true, g->slot_hi - g->slot_lo - 1u);
}

/* Returns a group that this node leads, and that lacks a split or members which the copy shows. */
static struct group *contradicted_group(const struct node *n)
{
    bool starts[SLOT_COUNT] = {};
    for (uint32_t i = 0; i < n->group_count; i++)
        if (n->group[i]->row.state == RING_GROUP_SERVING) starts[n->group[i]->row.slot_lo] = true;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        if (g->leading && g->row.state == RING_GROUP_SERVING &&
            (fork_refutes_row(g) || has_lost_split(g, starts)))
            return g;
    }
    return nullptr;
}

/* A deposed leader also lacks what the map shows. Returns such a group only once it has chosen an
 * entry that it has proposed after seeing this map. Group 0 checks that the map is current. */
static const struct group *group_to_correct(struct node *n)
{
    struct map_sync_state *map = &n->cluster.map;
    struct group *g = contradicted_group(n);
    if (!g) return nullptr;
    if (map->doubt_group != g->id || map->doubt_term != g->term ||
        map->doubt_epoch != n->ring.epoch) {
        map->doubt_group = g->id, map->doubt_term = g->term;
        map->doubt_epoch = n->ring.epoch, map->doubt_position = g->shard->next;
    }
    if (g->shard->applied >= map->doubt_position) return g;
    (void)group_propose_mark(g);
    return nullptr;
}

/* If group 0 has lost changes of the map, the copies that have them ignore all new rows up to the
 * same epoch. The leader's own copy shows that once it is ahead of the group. A forked member's
 * copy may differ without being ahead. */
static bool is_needed(struct node *n)
{
    struct map_sync_state *map = &n->cluster.map;
    bool has_fork = group_has_forked_member(n->group[0]);
    map->is_renewed &= has_fork;
    bool is_ahead = map->stored_epoch && n->ring.epoch > map->stored_epoch;
    return n->group[0]->leading && (is_ahead || (has_fork && !map->is_renewed));
}

static void on_reply(void *ctx, struct parsed_reply result)
{
    struct node *n = ctx;
    n->cluster.map.request_pending = false;
    n->cluster.map.is_renewed = !result.failure;
}

/* A lost group keeps its id reserved, because the forked node has a replica of it. */
static void correct_row(const struct group *whole, struct ring_group *row)
{
    if (row->id == whole->id) {
        row->epoch = row->split_id = row->split_at = 0;
        row->slot_hi = whole->slot_hi;
        if (!fork_refutes_row(whole)) return;
        row->config = whole->config;
        row->config_position = whole->config_id.position;
        row->target_count = 0;
        row->hold = (typeof(row->hold)){};
    } else if (row->state == RING_GROUP_SERVING && whole->slot_lo < row->slot_lo &&
               row->slot_lo < whole->slot_hi) {
        *row = (struct ring_group){row->id, RING_GROUP_CREATING, .slot_lo = row->slot_lo,
                                   .slot_hi = row->slot_hi};
    }
}

/* Appends the rows of MAP RENEW as blobs, and returns their number. */
static uint32_t put_rows(struct node *n, const struct group *whole, struct buf *out)
{
    SCOPED_BUF all = {};
    SCOPED_BUF one = {};
    struct ring_row row;
    uint32_t count = 0;
    ring_put_rows(n, 0, &all);
    for (struct reader r = reader_of(buf_bytes(&all)); reader_remaining(&r);) {
        if (!ring_row_decode(reader_blob(&r), &row)) continue;
        bool is_group = row.type == RING_ROW_GROUP;
        if (!is_group && row.type != RING_ROW_USERS && row.type != RING_ROW_PARAMETERS) continue;
        if (is_group && whole) correct_row(whole, &row.group);
        buf_clear(&one);
        ring_row_encode(&row, &one);
        buf_blob(out, buf_bytes(&one));
        count++;
    }
    return count;
}

static void send_renewal(struct node *n, const struct group *corrected)
{
    char epoch[24];
    SCOPED_BUF rows = {};
    uint32_t count = 2 + put_rows(n, corrected, &rows);
    struct bytes *arg = mem_alloc(count * sizeof *arg);
    (void)snprintf(epoch, sizeof epoch, "%" PRIu64, n->ring.epoch);
    arg[0] = BYTES("RENEW"), arg[1] = bytes_str(epoch);
    struct reader r = reader_of(buf_bytes(&rows));
    for (uint32_t i = 2; i < count; i++) arg[i] = reader_blob(&r);
    n->cluster.map.request_pending = true;
    ring_send_command(n, arg, count, on_reply, n);
    mem_free(arg);
}

static void send_row(struct node *n, uint16_t to, const struct ring_group *row)
{
    const struct peer *p = node_peer(n, to);
    struct buf *out = p && p->epoch >= n->ring.epoch ? peer_out(n, to) : nullptr;
    SCOPED_BUF one = {};
    if (!out) return;
    ring_row_encode(&(struct ring_row){RING_ROW_GROUP, .group = *row}, &one);
    size_t begun = wire_begin(out, WIRE_RING);
    buf_blob(out, buf_bytes(&one));
    wire_end(out, begun);
}

/* No peer fetches the rows of a lost history that has fewer epochs than its own. A group that only
 * this copy shows has no leader, so its members get its row, and one of them corrects it. Members
 * that have the row already ignore it. */
static void show_leaderless_row(struct node *n)
{
    uint32_t first = (uint32_t)(n->now / CHECK_EVERY % n->group_count);
    for (uint32_t i = 0; i < n->group_count && node_cluster_version(n) >= VERSION_SINGLE_ROW; i++) {
        const struct group *g = n->group[(first + i) % n->group_count];
        if (g->row.state != RING_GROUP_SERVING || group_leader_is_reachable(g) ||
            availability_serving_node(g))
            continue;
        for (int k = 0; k < g->row.config.count; k++)
            send_row(n, g->row.config.member[k].node, &g->row);
        return;
    }
}

void map_renewal_tick(struct node *n)
{
    struct map_sync_state *map = &n->cluster.map;
    if (!n->lifecycle.active || !n->group_count || !n->ring.epoch ||
        !node_every(n, &map->renew_at, CHECK_EVERY))
        return;
    fork_halt_namesakes(n);
    show_leaderless_row(n);
    if (map->request_pending || node_awaits_upgrade(n)) return;
    const struct group *corrected = group_to_correct(n);
    if (is_needed(n) || corrected) send_renewal(n, corrected);
}
