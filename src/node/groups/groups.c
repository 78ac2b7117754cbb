#include "node/groups/groups.h"
#include "base/assert.h"
#include "base/mem.h"
#include "node/groups/forks.h"

#include <stdlib.h>

/* ---- the table of groups ---- */

static void group_init(struct group *g, struct node *n, uint32_t index, uint32_t term)
{
    *g = (struct group){
        .node = n, .id = GROUP_ID_UNUSED, .index = index, .term = term, .schedule = g->schedule};
    list_init(&g->queue.waiting);
    list_init(&g->pins);
    list_init(&g->expiry.link);
}

/* Grows an array of `count` groups so that it can take one more. */
static struct group **grow(struct group **array, uint32_t count)
{
    return count & (count - 1) ? array
                               : mem_realloc(array, (count ? 2 * count : 1) * sizeof *array);
}

static struct group *take_unused(struct node *n)
{
    struct group *g = n->group_table.unused;
    if (g) {
        n->group_table.unused = g->older;
        return g;
    }
    g = mem_zalloc(sizeof *g);
    /* the term is even while this node does not lead */
    group_init(g, n, n->group_count, (uint32_t)n->config.age.counters & ~1u);
    list_init(&g->schedule.batching);
    g->schedule.tick_timer.fire = n->hooks.replica->on_timer;
    n->group = grow(n->group, n->group_count);
    return n->group[n->group_count++] = g;
}

/* Returns the link of the position's list at which the id is or belongs. */
static struct group **link_of(struct node *n, uint32_t id)
{
    struct group **at = &n->group_table.by_position[ring_group_position(id)];
    while (*at && (*at)->id > id) at = &(*at)->older;
    return at;
}

static struct group *group_add(struct node *n, uint32_t id)
{
    struct group *g = take_unused(n), **at = link_of(n, id);
    g->id = id;
    g->older = *at;
    *at = g;
    if (group_is_superseded(n, id)) g->row = group_superseded_row(id, 1);
    group_mark_active(g);
    return g;
}

struct group *group_get_or_create(struct node *n, uint32_t id)
{
    struct group_table *t = &n->group_table;
    ASSERT(id <= RING_GROUP_ID_MAX);
    while (t->positions <= ring_group_position(id)) {
        t->by_position = grow(t->by_position, t->positions);
        t->by_position[t->positions++] = NULL;
        (void)group_add(n, t->positions - 1);
    }
    struct group *g = group_find(n, id);
    return g ? g : group_add(n, id);
}

static int by_id(const void *a, const void *b)
{
    uint32_t x = (*(struct group *const *)a)->id, y = (*(struct group *const *)b)->id;
    return (x > y) - (x < y);
}

struct group **groups_sorted_by_id(const struct node *n)
{
    struct group **sorted = mem_alloc((n->group_count + 1) * sizeof *sorted);
    for (uint32_t i = 0; i < n->group_count; i++) sorted[i] = n->group[i];
    qsort(sorted, n->group_count, sizeof *sorted, by_id);
    return sorted;
}

struct group *group_newest_successor(const struct node *n, uint32_t id)
{
    uint32_t position = ring_group_position(id);
    if (position >= n->group_table.positions) return NULL;
    struct group *g = n->group_table.by_position[position];
    return g->id > id ? g : NULL;
}

bool group_is_superseded(const struct node *n, uint32_t id)
{
    for (const struct group *g = group_newest_successor(n, id); g && g->id > id; g = g->older)
        if (g->row.epoch) return true;
    return false;
}

bool group_is_merged_away(const struct node *n, uint32_t id)
{
    const struct group *g = group_find(n, id);
    return g ? ring_is_merged_away(&g->row) : group_is_superseded(n, id);
}

struct ring_group group_superseded_row(uint32_t id, uint64_t epoch)
{
    return (struct ring_group){.id = id, .state = RING_GROUP_FREE, .epoch = epoch};
}

static bool is_in_use(const struct group *g)
{
    const struct node *n = g->node;
    if (!list_empty(&g->pins) || !list_empty(&g->expiry.link) || g->leadership.outbox.first ||
        g->report.sent.replica || group_has_unflushed_merge(g))
        return true;
    for (int i = 0; i < GROUP_PAST_TERMS; i++)
        if (g->leadership.past_terms[i]) return true;
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
        if (n->slot_group[slot] == g->id) return true;
    return false;
}

bool group_forget(struct group *g)
{
    struct node *n = g->node;
    ASSERT(!g->px && !g->shard && !g->lifecycle.tombstone && list_empty(&g->queue.waiting));
    if (is_in_use(g)) return false;
    *link_of(n, g->id) = g->older;
    group_deinit(g);
    group_init(g, n, g->index, g->term);
    g->older = n->group_table.unused;
    n->group_table.unused = g;
    return true;
}

/* ---- routes, pins and outboxes ---- */

bool group_is_absorbed(const struct group *g)
{
    const struct group *left = g->lifecycle.merged_into;
    return left && left->shard && left->shard->flushed >= g->lifecycle.merged_at;
}

bool group_has_unflushed_merge(const struct group *g)
{
    for (uint32_t i = 0; i < g->node->group_count; i++)
        if (g->node->group[i]->lifecycle.merged_into == g) return true;
    return false;
}

struct slot_range slot_range_at(const struct node *n, uint16_t lo, uint16_t end)
{
    const uint16_t block = 128;
    struct slot_range range = {lo, lo, lo < end ? n->slot_group[lo] : UINT32_MAX};
    /* A block that equals itself, shifted by one slot, belongs to one group. */
    while (range.hi + block < end && memcmp(&n->slot_group[range.hi], &n->slot_group[range.hi + 1],
                                            block * sizeof *n->slot_group) == 0)
        range.hi += block;
    while (range.hi < end && n->slot_group[range.hi] == range.group) range.hi++;
    return range;
}

/* A replica that has more slots than the map without a merge has not yet applied a split. */
bool group_is_ahead_of_map(const struct group *g)
{
    if (!g->shard || g->lifecycle.dropping || ring_is_merged_away(&g->row)) return false;
    return g->row.state != RING_GROUP_SERVING || (g->row.merge_id && g->slot_hi > g->row.slot_hi);
}

static void route_slots(const struct group *g, uint16_t slot_lo, uint16_t slot_hi)
{
    for (uint32_t slot = slot_lo; slot < slot_hi; slot++) g->node->slot_group[slot] = g->id;
}

void groups_update_routes(struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        if (g->row.state == RING_GROUP_SERVING) route_slots(g, g->row.slot_lo, g->row.slot_hi);
    }
    bool has_fork = fork_overlaps(n, 0, SLOT_COUNT); /* its splits may belong to a lost history */
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        if (group_is_ahead_of_map(g) && (g->leading || !has_fork))
            route_slots(g, g->slot_lo, g->slot_hi);
        else
            route_slots(g, g->claim.slot_lo, g->claim.slot_hi);
    }
    node_note_leader_change(n);
    for (uint32_t i = 0; i < n->group_count; i++) {
        replica_wake_all(n->group[i]);
        group_signal(n->group[i], WAIT_ANY_REASON);
    }
}

/* A claim for another epoch is ignored. Either the map has since recorded the change, or this node
 * is fetching the newer map, and the leader repeats its claim in every STATE frame. */
void groups_note_slot_claim(struct node *n, uint32_t id, struct slot_claim claim)
{
    if (!n->ring.epoch || id > RING_GROUP_ID_MAX || group_is_superseded(n, id)) return;
    struct group *g = group_get_or_create(n, id);
    if (claim.row_epoch != g->row.epoch || claim.slot_hi == g->claim.slot_hi) return;
    g->claim = claim;
    if (!g->px && !g->shard && !g->lifecycle.dropping && !g->lifecycle.pending) {
        g->slot_lo = claim.slot_lo;
        g->slot_hi = claim.slot_hi;
    }
    groups_update_routes(n);
}

uint32_t groups_count_pins(const struct node *n, uint64_t snapshot_id)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < n->group_count; i++)
        count += pin_find(n->group[i], snapshot_id) != NULL;
    return count;
}

static bool has_slots(const struct pin *p, uint16_t slot_lo, uint16_t slot_hi)
{
    return p && p->slot_lo <= slot_lo && slot_hi <= p->slot_hi;
}

/* The group that has the slots now usually has the pin, but groups may have split or merged
 * since. */
struct pin *groups_find_pin(const struct node *n, uint64_t snapshot_id, uint16_t slot_lo,
                            uint16_t slot_hi)
{
    struct pin *p = pin_find(group_at_slot(n, slot_lo), snapshot_id);
    for (uint32_t i = 0; i < n->group_count && !has_slots(p, slot_lo, slot_hi); i++)
        p = pin_find(n->group[i], snapshot_id);
    return has_slots(p, slot_lo, slot_hi) ? p : NULL;
}

static void publish_chosen(struct group *g)
{
    for (const struct reply_barrier *b; (b = outbox_next_barrier(&g->leadership.outbox));) {
        enum barrier_state state = group_barrier_state(g, b);
        /* A leader has applied every entry of its earlier terms that can still take effect. */
        bool superseded = g->leading && b->term != g->term;
        if (state == BARRIER_WAIT && !superseded) return;
        outbox_resolve_next(g, state == BARRIER_READY      ? OUTBOX_CHOSEN
                               : state == BARRIER_NOT_DONE ? OUTBOX_NOT_DONE
                                                           : OUTBOX_UNKNOWN);
    }
}

void outboxes_turn(struct node *n)
{
    for (struct group **at = &n->pubsub.outboxes, *g; (g = *at);) {
        publish_chosen(g);
        outbox_remove_confirmed(g);
        if (g->leading && g->leadership.successor && !outbox_delays_hand_over(g)) group_wake(g);
        if (g->leadership.outbox.first)
            at = &g->leadership.outbox.next_busy;
        else
            *at = g->leadership.outbox.next_busy;
    }
}

bool node_may_lead_unseen(const struct node *n, uint16_t id)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        if (paxos_config_member(&g->row.config, id) >= 0 && g->row.slot_lo < g->row.slot_hi &&
            n->slot_group[g->row.slot_lo] == g->id && !group_leader_is_reachable(g))
            return true;
    }
    return false;
}
