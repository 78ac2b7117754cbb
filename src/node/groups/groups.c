#include "node/groups/groups.h"
#include "base/assert.h"
#include "base/mem.h"

struct group *group_get_or_create(struct node *n, uint32_t id)
{
    ASSERT(id < NODE_GROUPS_MAX);
    if (id >= n->group_capacity) {
        uint32_t capacity = n->group_capacity ? n->group_capacity : 16;
        while (capacity <= id) capacity *= 2;
        n->group = mem_realloc(n->group, capacity * sizeof *n->group);
        n->group_capacity = capacity;
    }
    while (n->group_count <= id) {
        struct group *g = mem_zalloc(sizeof *g);
        g->node = n;
        g->id = n->group_count;
        g->term = (uint32_t)n->config.age.counters & ~1u; /* even while this node does not lead */
        list_init(&g->queue.waiting);
        list_init(&g->pins);
        list_init(&g->expiry.link);
        list_init(&g->schedule.batching);
        g->schedule.tick_timer.fire = n->hooks.replica->on_timer;
        group_mark_active(g);
        n->group[n->group_count++] = g;
    }
    return n->group[id];
}

bool group_has_unflushed_merge(const struct group *g)
{
    for (uint32_t i = 0; i < g->node->group_count; i++)
        if (g->node->group[i]->lifecycle.merged_into == g) return true;
    return false;
}

void groups_update_routes(struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        if (g->row.state != RING_GROUP_SERVING) continue;
        for (uint32_t s = g->row.slot_lo; s < g->row.slot_hi; s++) n->slot_group[s] = i;
    }
    /* After a local split or merge, a replica has its slots before the cluster map shows them. A
     * replica that has more slots than the map without a merge has not yet applied a split (seed
     * 40000870). */
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        bool merged = g->row.merge_id && g->slot_hi > g->row.slot_hi;
        bool known = g->row.state == RING_GROUP_SERVING && !merged;
        if (known || !g->shard || g->lifecycle.dropping || ring_is_merged_away(&g->row)) continue;
        for (uint32_t s = g->slot_lo; s < g->slot_hi; s++) n->slot_group[s] = i;
    }
    node_note_leader_change(n);
    for (uint32_t i = 0; i < n->group_count; i++) {
        replica_wake_all(n->group[i]);
        group_signal(n->group[i], WAIT_ANY_REASON);
    }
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
    struct pin *p = pin_find(n->group[n->slot_group[slot_lo]], snapshot_id);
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
        outbox_resolve_next(g, state == BARRIER_READY);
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
