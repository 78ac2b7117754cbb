#include "node/cluster/move_counts.h"
#include "base/hash.h"
#include "base/mem.h"

struct entry {
    uint16_t add, drop; /* of the last move */
    uint8_t count;
};

static uint64_t digest_of(const struct placement_input *in)
{
    uint64_t digest = in->group_count << 8 | in->options.replicas;
    for (const struct placement_node *n = in->nodes; n < in->nodes + in->node_count; n++) {
        digest = hash_mix(digest ^ ((uint64_t)n->capacity << 32 | n->zone));
        digest = hash_mix(digest ^ ((uint64_t)n->id << 8 | n->role));
    }
    return digest;
}

void move_counts_apply(struct move_counts *c, const struct placement_input *in,
                       struct placement_group *groups, uint64_t now_ns)
{
    uint64_t digest = digest_of(in);
    if (digest != c->digest || now_ns - c->since_ns >= MOVE_COUNTS_LIFETIME_NS) {
        move_counts_deinit(c);
        *c = (struct move_counts){.digest = digest, .since_ns = now_ns};
    }
    for (struct placement_group *g = groups; g < groups + in->group_count; g++) {
        const struct entry *e = map_get(&c->by_group, g->id);
        g->balance_moves = e ? e->count : 0;
    }
}

void move_counts_add(struct move_counts *c, const struct placement_move *move)
{
    struct entry *e = map_get(&c->by_group, move->group);
    if (!e) map_put(&c->by_group, move->group, e = mem_zalloc(sizeof *e));
    if (e->add == move->add && e->drop == move->drop) return;
    e->add = move->add, e->drop = move->drop;
    if (e->count < UINT8_MAX) e->count++;
}

void move_counts_deinit(struct move_counts *c)
{
    uint64_t group;
    void *entry;
    for (size_t at = 0; map_next(&c->by_group, &at, &group, &entry);) mem_free(entry);
    map_deinit(&c->by_group);
}
