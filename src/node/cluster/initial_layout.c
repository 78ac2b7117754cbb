#include "node/cluster/initial_layout.h"

#include "base/mem.h"
#include "ring/layout.h"
#include "ring/slot.h"

/* A plan that reaches its step limit is continued at most this often. */
#define PLAN_ROUNDS_MAX 8

void initial_layout_deinit(struct initial_layout *l)
{
    mem_free(l->group);
    l->group = NULL;
    l->group_count = 0;
}

bool initial_layout_holds(const struct initial_layout *l, uint32_t group, uint16_t node)
{
    for (uint32_t r = 0; r < l->replicas; r++)
        if (l->group[group].node[r] == node) return true;
    return false;
}

struct initial_layout initial_layout_even(uint32_t node_count, uint32_t replicas, uint32_t groups)
{
    struct initial_layout l = {node_count, replicas, groups};
    l.group = mem_zalloc(groups * sizeof *l.group);
    for (uint32_t i = 0; i < groups; i++) {
        l.group[i].slot_lo = (uint16_t)((uint64_t)SLOT_COUNT * i / groups);
        l.group[i].slot_hi = (uint16_t)((uint64_t)SLOT_COUNT * (i + 1) / groups);
        for (uint32_t r = 0; r < replicas; r++)
            l.group[i].node[r] = (uint16_t)((i + r) % node_count + 1);
    }
    return l;
}

/* ---- cutting the slots anew ---- */

static uint64_t group_bytes_min(void)
{
    return layout_limits(&(struct ring_layout){0}).group_bytes_min;
}

/* Returns one slot's part of `bytes`, assuming that the group's keys are spread evenly. */
static uint64_t slot_bytes(const struct initial_group *g, uint64_t bytes)
{
    return bytes / (uint64_t)(g->slot_hi - g->slot_lo);
}

/* The constant gives the groups of an almost empty database equal widths. */
static uint64_t slot_weight(const struct initial_group *g)
{
    return slot_bytes(g, g->live_bytes) + group_bytes_min() / SLOT_COUNT;
}

/* Replaces the groups by `count` groups of about equal size. */
static void recut(struct initial_layout *l, uint32_t count)
{
    struct initial_group *cut = mem_zalloc(count * sizeof *cut);
    const struct initial_group *old = l->group;
    uint64_t left = 0;
    for (uint32_t i = 0; i < l->group_count; i++)
        left += slot_weight(&old[i]) * (uint64_t)(old[i].slot_hi - old[i].slot_lo);
    for (uint32_t i = 0, slot = 0; i < count; i++) {
        uint32_t later = count - 1 - i;
        uint64_t rest = left - left / (later + 1);
        cut[i].slot_lo = (uint16_t)slot;
        do {
            cut[i].live_bytes += slot_bytes(old, old->live_bytes);
            cut[i].disk_bytes += slot_bytes(old, old->disk_bytes);
            left -= slot_weight(old);
            if (++slot == old->slot_hi) old++;
        } while (slot < SLOT_COUNT - later && left > rest);
        cut[i].slot_hi = (uint16_t)slot;
    }
    mem_free(l->group);
    l->group = cut;
    l->group_count = count;
}

/* ---- placing the replicas ---- */

static struct placement_node describe_node(const struct initial_layout *l, uint16_t id)
{
    const struct initial_node *node = &l->node[id];
    uint16_t zone = 1;
    while (strcmp(l->node[zone].zone, node->zone) != 0) zone++;
    return (struct placement_node){.id = id,
                                   .role = PLACEMENT_ACTIVE,
                                   .zone = zone,
                                   .capacity = node->capacity ? node->capacity : 100};
}

/* Uses the placement driver's options, so that the new cluster has nothing to move. */
static void place(struct initial_layout *l)
{
    struct placement_node nodes[INITIAL_NODES_MAX];
    struct placement_group *groups = mem_zalloc(l->group_count * sizeof *groups);
    struct placement_target *targets = mem_zalloc(l->group_count * sizeof *targets);
    void *scratch = mem_alloc(placement_scratch_size(l->node_count, l->group_count));
    struct placement_input in = {nodes, l->node_count, groups, l->group_count,
                                 placement_options_by_size(l->replicas)};
    struct placement_summary summary = {.groups_changed = 1};
    for (uint16_t id = 1; id <= l->node_count; id++) nodes[id - 1] = describe_node(l, id);
    for (uint32_t i = 0; i < l->group_count; i++) {
        groups[i].id = i;
        groups[i].size = l->group[i].live_bytes;
        groups[i].size += group_bytes_min();
    }
    for (int round = 0; round < PLAN_ROUNDS_MAX && summary.groups_changed; round++) {
        placement_plan(&in, scratch, targets, &summary);
        for (uint32_t i = 0; i < l->group_count; i++) {
            groups[i].count = targets[i].count;
            memcpy(groups[i].node, targets[i].node, sizeof groups[i].node);
            memcpy(l->group[i].node, targets[i].node, sizeof l->group[i].node);
        }
    }
    mem_free(scratch);
    mem_free(targets);
    mem_free(groups);
}

void initial_layout_plan(struct initial_layout *l, uint32_t groups)
{
    uint32_t needed = layout_groups_for_nodes(l->node_count, l->replicas);
    if (!groups) groups = l->group_count > needed ? l->group_count : needed;
    if (groups != l->group_count) recut(l, groups);
    place(l);
}

/* ---- encoding ---- */

void initial_layout_encode(const struct initial_layout *l, struct buf *out)
{
    buf_varint(out, l->node_count);
    buf_varint(out, l->replicas);
    buf_varint(out, l->group_count);
    for (uint32_t id = 1; id <= l->node_count; id++) {
        buf_blob(out, bytes_str(l->node[id].zone));
        buf_varint(out, l->node[id].capacity);
    }
    for (uint32_t i = 0; i < l->group_count; i++) {
        buf_varint(out, l->group[i].slot_hi);
        for (uint32_t r = 0; r < l->replicas; r++) buf_varint(out, l->group[i].node[r]);
    }
}

static void decode_node(struct reader *r, struct initial_node *node)
{
    struct bytes zone = reader_blob(r);
    r->bad |= zone.size >= sizeof node->zone;
    if (!r->bad && zone.size) memcpy(node->zone, zone.data, zone.size);
    node->capacity = (uint32_t)reader_bounded(r, UINT32_MAX);
}

static void decode_group(struct reader *r, struct initial_layout *l, uint32_t i)
{
    struct initial_group *g = &l->group[i];
    g->slot_lo = i ? g[-1].slot_hi : 0;
    g->slot_hi = (uint16_t)reader_bounded(r, SLOT_COUNT);
    r->bad |= g->slot_hi <= g->slot_lo;
    for (uint32_t k = 0; k < l->replicas; k++) {
        uint16_t node = (uint16_t)reader_bounded(r, l->node_count);
        r->bad |= !node || initial_layout_holds(l, i, node);
        g->node[k] = node;
    }
}

bool initial_layout_decode(struct bytes in, struct initial_layout *l)
{
    struct reader r = reader_of(in);
    *l = (struct initial_layout){.node_count = (uint32_t)reader_bounded(&r, INITIAL_NODES_MAX)};
    l->replicas = (uint32_t)reader_bounded(&r, PLACEMENT_REPLICAS_MAX);
    uint32_t groups = (uint32_t)reader_bounded(&r, SLOT_COUNT);
    if (r.bad || !l->replicas || !groups) return false;
    l->group_count = groups;
    l->group = mem_zalloc(groups * sizeof *l->group);
    for (uint32_t id = 1; id <= l->node_count; id++) decode_node(&r, &l->node[id]);
    for (uint32_t i = 0; i < groups; i++) decode_group(&r, l, i);
    if (!r.bad && !reader_remaining(&r) && l->group[groups - 1].slot_hi == SLOT_COUNT) return true;
    initial_layout_deinit(l);
    return false;
}
