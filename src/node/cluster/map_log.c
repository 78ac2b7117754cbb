/* Logs moves, splits and merges as the rows of the cluster map report them, so that they appear in
 * the log of every node. A node that was offline receives only the newest row and logs the net
 * change. */
#include "node/cluster/cluster.h"

#include <stdio.h>

#define LIST_BYTES (PAXOS_MEMBERS_MAX * sizeof ",63 (learner)")

static void list_add(char list[LIST_BYTES], uint16_t node, const char *suffix)
{
    size_t at = strlen(list);
    snprintf(list + at, LIST_BYTES - at, "%s%u%s", at ? "," : "", node, suffix);
}

static void members_text(const struct ring_group *row, char list[LIST_BYTES])
{
    list[0] = 0;
    for (int i = 0; i < row->config.count; i++) {
        const struct paxos_member *m = &row->config.member[i];
        list_add(list, m->node,
                 m->role == PAXOS_LEARNER   ? " (learner)"
                 : m->role == PAXOS_WITNESS ? " (witness)"
                                            : "");
    }
}

static void target_text(const struct ring_group *row, char list[LIST_BYTES])
{
    list[0] = 0;
    for (int i = 0; i < row->target_count; i++) list_add(list, row->target[i], "");
}

static void log_move(struct node *n, const struct ring_group *old, const struct ring_group *row)
{
    char members[LIST_BYTES], old_members[LIST_BYTES], target[LIST_BYTES], old_target[LIST_BYTES];
    members_text(row, members), members_text(old, old_members);
    target_text(row, target), target_text(old, old_target);
    if (*target && strcmp(target, old_target) != 0)
        group_log(n, row->id, GROUP_EVENT_MOVE, "a move from nodes %s to nodes %s started",
                  old_members, target);
    if (!*target && *old_target)
        group_log(n, row->id, GROUP_EVENT_MOVE, "the move ended; the replicas are on nodes %s",
                  members);
    else if (strcmp(members, old_members) != 0)
        group_log(n, row->id, GROUP_EVENT_MOVE, "the replicas changed from nodes %s to nodes %s",
                  old_members, members);
}

static void log_resize(struct node *n, const struct ring_group *old, const struct ring_group *row)
{
    if (row->slot_hi < old->slot_hi)
        group_log(n, row->id, GROUP_EVENT_RESIZE, "split: it keeps slots %u-%u and gave up %u-%u",
                  row->slot_lo, row->slot_hi - 1, row->slot_hi, old->slot_hi - 1);
    else if (row->slot_hi > old->slot_hi)
        group_log(n, row->id, GROUP_EVENT_RESIZE, "merged: it took over slots %u-%u and has %u-%u",
                  old->slot_hi, row->slot_hi - 1, row->slot_lo, row->slot_hi - 1);
    else if ((old->merge_id && !row->merge_id) || (old->split_id && !row->split_id))
        group_log(n, row->id, GROUP_EVENT_RESIZE, "the %s was cancelled",
                  old->merge_id ? "merge" : "split");
    if (row->split_id && row->split_id != old->split_id)
        group_log(n, row->id, GROUP_EVENT_RESIZE, "a split at slot %u into new group %u started",
                  row->split_at, row->split_id);
    if (row->merge_id && row->merge_id != old->merge_id)
        group_log(n, row->id, GROUP_EVENT_RESIZE, "a merge with group %u started", row->merge_id);
}

void map_log_group(struct node *n, const struct ring_group *old, const struct ring_group *row)
{
    if (!n->lifecycle.started || old->state != RING_GROUP_SERVING ||
        row->state != RING_GROUP_SERVING)
        return;
    log_move(n, old, row);
    log_resize(n, old, row);
}
