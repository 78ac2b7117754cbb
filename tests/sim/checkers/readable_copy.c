#include "sim/checkers/readable_copy.h"
#include "node/groups/groups.h"
#include "shard/key_layout.h"
#include "shard/metadata.h"
#include "sim/faults/loss_episode.h"
#include "sim/members.h"

struct disk {
    struct range_set stored, unreadable;
};

static void add_row(void *ctx, struct bytes key, struct bytes value, bool is_corrupt)
{
    struct disk *d = ctx;
    struct shard_record r;
    struct reader counts;
    uint32_t group = keys_applied_group(key);
    if (is_corrupt) {
        SCOPED_BUF end = buf_copy(key);
        buf_u8(&end, 0);
        range_set_add(&d->unreadable, (struct engine_range){key, buf_bytes(&end)});
    } else if (group != UINT32_MAX && shard_record_decode(group, value, &r, &counts) &&
               r.state == SHARD_LIVE) {
        uint8_t lo[2], hi[2];
        be16_put(lo, r.slot_lo), be16_put(hi, r.slot_hi);
        range_set_add(&d->stored, (struct engine_range){bytes_of(lo, 2), bytes_of(hi, 2)});
        (void)range_set_decode(&d->unreadable, r.holes);
    }
}

void readable_copy_observe(struct member *m)
{
    m->has_outdated_others &= m->store_corrupt;
    for (uint32_t i = 0; m->store_corrupt && i < m->node->group_count; i++) {
        struct group *g = m->node->group[i];
        if (!g->px || !g->shard || g->rebuild.suspect) continue;
        uint64_t first = wal_first_readable(m->node->wal, g->id);
        for (int k = 0; k < g->config.count; k++) {
            const struct group_peer *gp = group_peer(g, g->config.member[k].node);
            m->has_outdated_others |=
                gp && gp->chosen + 1 < (first ? first : g->shard->flushed + 1);
        }
    }
}

/* G37 assumes that the other copy is current. Damage that a node has not noticed cannot keep it
 * from releasing the log that this copy needs, and then exceeds the fault budget. */
static bool undo_unnoticed_damage(struct sim *s)
{
    for (struct member *m = s->member; m < s->member + s->nodes; m++) {
        if (!m->has_outdated_others || !engine_mem_is_corrupt(m->disk)) continue;
        world_log(s->w, m->host, "the corruption is undone: the other copies were outdated");
        engine_mem_heal(m->disk);
        return true;
    }
    return false;
}

void readable_copy_check(struct sim *s)
{
    struct range_set lacking = {0};
    bool is_damaged = false;
    for (struct member *m = s->member; m < s->member + s->nodes; m++) {
        member_limit_corruption(m);
        is_damaged |= m->store_corrupt;
    }
    if (!is_damaged || loss_has_begun(s->loss)) return;
    range_set_add(&lacking, (struct engine_range){{0}, BYTES("\xff")});
    shard_clip_ranges(&lacking, 0, SLOT_COUNT);
    for (struct member *m = s->member; m < s->member + s->nodes; m++) {
        struct disk d = {0};
        if (!m->disk || m->damaged || m->config.witness) continue;
        engine_mem_each_row(m->disk, add_row, &d);
        range_set_remove_all(&d.stored, &d.unreadable);
        range_set_remove_all(&lacking, &d.stored);
        range_set_deinit(&d.stored), range_set_deinit(&d.unreadable);
    }
    SCOPED_BUF slots = {0};
    shard_put_slots(&lacking, &slots);
    if (lacking.count && undo_unnoticed_damage(s))
        readable_copy_check(s);
    else if (lacking.count)
        sim_fail(s, SIM_DIVERGED, "no disk has a readable copy of some keys in the slots %.*s",
                 (int)slots.size, (const char *)slots.data);
    range_set_deinit(&lacking);
}
