#include "node/cluster/map_renewal.h"
#include "base/mem.h"
#include "node/cluster/cluster.h"
#include "node/groups/forks.h"

#include <inttypes.h>
#include <stdio.h>

constexpr uint64_t CHECK_EVERY = 500 * MS;

/* Returns a group that this node leads, and that has lost a split which the copy shows. */
static const struct group *unsplit_group(const struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        if (g->leading && g->slot_hi > g->row.slot_hi && !group_is_ahead_of_map(g) &&
            group_has_forked_member(g))
            return g;
    }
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
    return (n->group[0]->leading && (is_ahead || (has_fork && !map->is_renewed))) ||
           unsplit_group(n);
}

static void on_reply(void *ctx, struct parsed_reply result)
{
    struct node *n = ctx;
    n->cluster.map.request_pending = false;
    n->cluster.map.is_renewed = !result.failure;
}

/* A lost group keeps its id reserved, because the forked node has a replica of it. */
static void undo_split(const struct group *whole, struct ring_group *row)
{
    if (row->id == whole->id) {
        row->epoch = row->split_id = row->split_at = 0;
        row->slot_hi = whole->slot_hi;
    } else if (row->state == RING_GROUP_SERVING && whole->slot_lo < row->slot_lo &&
               row->slot_lo < whole->slot_hi) {
        *row = (struct ring_group){row->id, RING_GROUP_CREATING, .slot_lo = row->slot_lo,
                                   .slot_hi = row->slot_hi};
    }
}

/* Appends the rows of MAP RENEW as blobs, and returns their number. */
static uint32_t put_rows(struct node *n, struct buf *out)
{
    const struct group *whole = unsplit_group(n);
    SCOPED_BUF all = {};
    SCOPED_BUF one = {};
    struct ring_row row;
    uint32_t count = 0;
    ring_put_rows(n, 0, &all);
    for (struct reader r = reader_of(buf_bytes(&all)); reader_remaining(&r);) {
        if (!ring_row_decode(reader_blob(&r), &row)) continue;
        bool is_group = row.type == RING_ROW_GROUP;
        if (!is_group && row.type != RING_ROW_USERS && row.type != RING_ROW_PARAMETERS) continue;
        if (is_group && whole) undo_split(whole, &row.group);
        buf_clear(&one);
        ring_row_encode(&row, &one);
        buf_blob(out, buf_bytes(&one));
        count++;
    }
    return count;
}

static void send_renewal(struct node *n)
{
    char epoch[24];
    SCOPED_BUF rows = {};
    uint32_t count = 2 + put_rows(n, &rows);
    struct bytes *arg = mem_alloc(count * sizeof *arg);
    (void)snprintf(epoch, sizeof epoch, "%" PRIu64, n->ring.epoch);
    arg[0] = BYTES("RENEW"), arg[1] = bytes_str(epoch);
    struct reader r = reader_of(buf_bytes(&rows));
    for (uint32_t i = 2; i < count; i++) arg[i] = reader_blob(&r);
    n->cluster.map.request_pending = true;
    ring_send_command(n, arg, count, on_reply, n);
    mem_free(arg);
}

void map_renewal_tick(struct node *n)
{
    struct map_sync_state *map = &n->cluster.map;
    if (!n->lifecycle.active || !n->group_count || !n->ring.epoch ||
        !node_every(n, &map->renew_at, CHECK_EVERY))
        return;
    fork_halt_namesakes(n);
    if (!map->request_pending && !node_awaits_upgrade(n) && is_needed(n)) send_renewal(n);
}
