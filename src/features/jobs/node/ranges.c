/* Divides a job's database snapshot into slot ranges, one per map task. The division depends only
 * on the snapshot's metadata, so every owner of the job numbers the tasks identically. */
#include "base/mem.h"
#include "features/jobs/node/internal.h"
#include "node/db_snapshot/snapshot_read.h"

#define RANGES_TARGET 64 /* The approximate number of map tasks. Each group gets at least one. */

static void range_add(struct owned_job *o, struct db_snapshot_meta_part part, uint16_t lo,
                      uint16_t hi)
{
    if ((o->ranges & (o->ranges - 1)) == 0)
        o->range = mem_realloc(o->range, (2 * (size_t)o->ranges + 1) * sizeof *o->range);
    o->range[o->ranges++] = (struct job_range){part, lo, hi};
}

static void divide(struct owned_job *o, const struct db_snapshot_meta *s)
{
    o->ranges = 0;
    for (uint32_t i = 0; i < s->parts; i++) {
        struct db_snapshot_meta_part p = db_snapshot_part_get(s, i);
        uint32_t pieces = snapshot_range_count(&p, RANGES_TARGET);
        for (uint32_t k = 0; k < pieces; k++) {
            uint16_t lo, hi;
            snapshot_range(&p, pieces, k, &lo, &hi);
            range_add(o, p, lo, hi);
        }
    }
}

static void on_snapshot_row(void *ctx, struct parsed_reply got)
{
    struct owned_job *o = ctx;
    struct db_snapshot_meta s;
    if (got.type == REPLY_TYPE_STRING && db_snapshot_meta_get(got.bytes, &s)) {
        divide(o, &s);
        o->on_ranges(o, (int32_t)o->ranges);
    } else {
        o->on_ranges(o, got.type == REPLY_TYPE_NIL ? RANGES_NO_SNAPSHOT : RANGES_UNKNOWN);
    }
}

void ranges_load(struct owned_job *o, uint64_t snapshot,
                 void (*done)(struct owned_job *o, int32_t count))
{
    o->on_ranges = done;
    jobs_call_numbers(o->node, "synod|snapshot-read", "GET", &snapshot, 1, (struct bytes){0},
                      on_snapshot_row, o);
}

/* Fallback for a part whose nodes are unknown or gone: any node might have it. */
static uint32_t all_nodes(const struct node *n, uint16_t *node)
{
    uint32_t count = 0;
    NODE_FOR_EACH (n, id)
        if (count < JOB_HOLDERS_MAX && node_is_member(n, id) && !node_row(n, id)->witness)
            node[count++] = id;
    return count;
}

void ranges_set_holders(struct owned_job *o)
{
    for (uint32_t i = 0; i < o->ranges && i < o->state.maps; i++) {
        uint16_t node[PAXOS_MEMBERS_MAX];
        uint32_t holder[PAXOS_MEMBERS_MAX];
        uint32_t count = snapshot_part_nodes(o->node, o->range[i].part, node);
        if (!count) count = all_nodes(o->node, node);
        for (uint32_t k = 0; k < count; k++) holder[k] = node[k];
        job_set_holders(&o->state, i, holder, count);
    }
}
