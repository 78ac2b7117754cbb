/* The cluster map's part in merging two groups. A group absorbs its right neighbour, which holds
 * the following slots.
 *
 * 1. MAP MERGE marks both groups.
 * 2. The right group's leader moves its replicas to the left group's nodes, and seals the group,
 *    which stops all reads and writes.
 * 3. Once all members have the seal on disk, that leader reports its position with MAP SEALED.
 *    It may cancel the merge with MAP OPEN until it has confirmed that seal in its own log.
 * 4. The left group's leader takes over the slots, and reports that with MAP MERGED. */
#include "redis/internal/cluster_map_rows.h"
#include "redis/protocol/lost_keys_error.h"

struct neighbour {
    uint16_t slot;      /* find the group that starts at this slot */
    uint32_t merged_id; /* if not 0, find the group that is absorbing this group instead */
    struct ring_group found;
    bool exists;
};

static void neighbour_visit(void *ctx, const struct ring_group *g)
{
    struct neighbour *n = ctx;
    if (g->state != RING_GROUP_SERVING) return;
    if (n->merged_id ? g->merge_id != n->merged_id : g->slot_lo != n->slot) return;
    n->found = *g;
    n->exists = true;
}

static bool neighbour_find(struct map_change *c, struct neighbour *n)
{
    return map_visit(c->v, &(struct map_visitor){.group = neighbour_visit, .ctx = n});
}

static void cancel_merge(struct map_change *c, struct ring_group *left, struct ring_group *right)
{
    right->merging = false;
    right->sealed = 0;
    map_put_group(c, right);
    if (!left) return;
    left->merge_id = 0;
    map_put_group(c, left);
}

static void target_put(struct ring_group *g, const struct paxos_config *at)
{
    g->target_count = 0;
    for (int i = 0; i < at->count; i++)
        if (at->member[i].role != PAXOS_LEARNER) g->target[g->target_count++] = at->member[i].node;
}

/* MAP MERGE id [epoch], GROUP MERGE id: starts to merge the right neighbour into this group.
 * Replies with the neighbour's id. */
void map_merge(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    struct ring_group g;
    int64_t id;
    if (!map_change_begin(&c, v, out) || !arg_i64(&c, a, 3, &id) || !map_get_group(&c, id, &g))
        return;
    struct neighbour right = {.slot = g.slot_hi};
    if (!neighbour_find(&c, &right)) return;
    if (g.id == 0) { /* if group 0 lost its quorum, the end of the merge could not be recorded */
        reply_error(out, "ERR group 0 holds the cluster map and cannot absorb another group");
        return;
    }
    if (g.slot_hi == SLOT_COUNT) {
        reply_errorf(out,
                     "ERR group %u holds the last slots, so it has no following group to absorb; "
                     "run the merge on the group before it",
                     g.id);
        return;
    }
    if (!map_check_group_idle(&c, &g)) return;
    if (!right.exists) {
        reply_failf(out, FAILURE_TRYAGAIN,
                    "the group at slot %u is still being created by a split; retry when "
                    "the split has finished",
                    g.slot_hi);
        return;
    }
    if (!map_check_group_idle(&c, &right.found) || !map_check_hold_is_known(&c, &right.found, a, 4))
        return;
    if (v->lost_groups &&
        (map_get(v->lost_groups, g.id) || map_get(v->lost_groups, right.found.id)))
        return reply_lost_keys(out, "merge the groups");
    right.found.hold = (struct ring_hold){0};
    g.merge_id = right.found.id;
    right.found.merging = true;
    right.found.sealed = 0;
    if (!ring_same_nodes(&g.config, &right.found.config)) target_put(&right.found, &g.config);
    if (!zones_check_target(&c, &right.found, "retry when the replicas are spread over the zones"))
        return;
    map_put_group(&c, &g);
    map_put_group(&c, &right.found);
    map_change_end(&c);
    reply_i64(out, right.found.id);
}

/* Reads the group named by argument 3 and, if it is being merged, the left group that absorbs it.
 * Returns false after a cache miss or after replying. If the group is not being merged, the reply
 * is 1, which allows it to reopen. */
static bool merging_of(struct map_change *c, const struct cmd_args *a, struct ring_group *g,
                       struct neighbour *left)
{
    int64_t id;
    if (!map_change_begin(c, c->v, c->out) || !arg_i64(c, a, 3, &id) || !map_get_group(c, id, g))
        return false;
    *left = (struct neighbour){.merged_id = g->id};
    if (g->merging) return neighbour_find(c, left);
    reply_i64(c->out, 1);
    return false;
}

/* Records the seal at `position`, or cancels the merge if the position is 0 or the groups are not
 * on the same nodes. Replies 0 if the group stays sealed, or 1 if it may reopen. */
static void seal_or_cancel(struct map_change *c, struct ring_group *g, struct neighbour *left,
                           uint64_t position)
{
    bool colocated = left->exists && !left->found.target_count && !g->target_count &&
                     ring_same_nodes(&g->config, &left->found.config);
    /* A lower position may be a delayed report from an earlier merge that was cancelled. */
    if (colocated && position > g->sealed) {
        g->sealed = position;
        map_put_group(c, g);
    } else if (!g->sealed) {
        cancel_merge(c, left->exists ? &left->found : NULL, g);
    }
    map_change_end(c);
    reply_i64(c->out, g->sealed == 0);
}

/* MAP SEALED id position: all members of the group have its seal at this position on disk. The
 * merge is cancelled if the two groups are no longer on the same nodes. */
void map_sealed(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c = {.v = v, .out = out};
    struct ring_group g;
    struct neighbour left;
    int64_t position;
    if (merging_of(&c, a, &g, &left) && arg_i64(&c, a, 4, &position))
        seal_or_cancel(&c, &g, &left, (uint64_t)position);
}

/* MAP OPEN id [position]: the group's leader requests to cancel the merge, because it takes too
 * long or the leader knows of no merge. A recorded seal prevents that, unless it is the one at
 * `position`, which the group has undone. */
void map_open(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c = {.v = v, .out = out};
    struct ring_group g;
    struct neighbour left;
    int64_t undone = 0;
    if (!merging_of(&c, a, &g, &left) || (a->count > 4 && !arg_i64(&c, a, 4, &undone))) return;
    if (g.sealed == (uint64_t)undone) g.sealed = 0;
    seal_or_cancel(&c, &g, &left, 0);
}

/* MAP MERGED id right: the group has taken over the slots of its neighbour `right`. The report may
 * be repeated, so it counts only while `right` is the group being absorbed. */
void map_merged(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    struct ring_group g, right;
    int64_t id, merged_id;
    if (!map_change_begin(&c, v, out) || !arg_i64(&c, a, 3, &id) ||
        !arg_i64(&c, a, 4, &merged_id) || !map_get_group(&c, id, &g))
        return;
    if (g.merge_id && g.merge_id == merged_id) {
        if (!map_get_group(&c, merged_id, &right)) return;
        if (!right.sealed) {
            reply_error(out, "ERR cannot record the merge, because the absorbed group was never "
                             "sealed; this is a bug in synod");
            return;
        }
        g.slot_hi = right.slot_hi;
        g.merge_id = 0;
        right = (struct ring_group){.id = right.id,
                                    .state = RING_GROUP_FREE,
                                    .slot_lo = right.slot_hi,
                                    .slot_hi = right.slot_hi};
        map_put_group(&c, &g);
        map_put_group(&c, &right);
        map_change_end(&c);
    }
    reply_ok(out);
}

bool merge_keep_colocated(struct map_change *c, struct ring_group *g)
{
    struct ring_group right;
    if (!g->merge_id) return true;
    if (!map_get_group(c, g->merge_id, &right)) return false;
    if (right.sealed && !ring_same_nodes(&g->config, &right.config)) target_put(g, &right.config);
    return true;
}
