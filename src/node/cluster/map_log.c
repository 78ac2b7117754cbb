/* Logs moves, splits and merges as the rows of the cluster map report them, so that they appear in
 * the log of every node. A node that was offline receives only the newest row and logs the net
 * change. The leader of group 0 also logs why it changes the number of groups. */
#include "node/cluster/cluster.h"
#include "node/core/event_log.h"
#include "node/core/settings.h"

#include <stdio.h>

#define LIST_BYTES (PAXOS_MEMBERS_MAX * sizeof ",65535 (learner)")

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
    members_text(row, members);
    members_text(old, old_members);
    target_text(row, target);
    target_text(old, old_target);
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

/* The first split changes what an application can observe (guarantee G6). After a merge into one
 * data group, that group has all slots except slot 0. */
static const char *order_notice(const struct node *n, const struct ring_group *old)
{
    bool first = old->slot_hi - old->slot_lo >= SLOT_COUNT - 1;
    if (!first || setting_number(n, SETTING_ORDERED_PIPELINES)) return "";
    return "; pipelined commands now keep their order only within a group; CONFIG SET "
           "ordered-pipelines yes keeps it over all groups";
}

static void log_resize(struct node *n, const struct ring_group *old, const struct ring_group *row)
{
    if (row->slot_hi < old->slot_hi)
        group_log(n, row->id, GROUP_EVENT_RESIZE, "split: it keeps slots %u-%u and gave up %u-%u%s",
                  row->slot_lo, row->slot_hi - 1, row->slot_hi, old->slot_hi - 1,
                  order_notice(n, old));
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

void map_log_node(struct node *n, const struct ring_node *old, const struct ring_node *row)
{
    /* DOWN has no text, because availability.c reports an unreachable node sooner. */
    static const char *const texts[RING_NODE_REMOVED + 1] = {
        [RING_NODE_JOINING] = "is joining the cluster",
        [RING_NODE_SERVING] = "is serving",
        [RING_NODE_DRAINING] = "is draining",
        [RING_NODE_DEAD] = "is dead; its replicas are rebuilt on other nodes where possible",
        [RING_NODE_REMOVED] = "was removed from the cluster"};
    bool same_node = old->id == row->id;
    /* The first map that a node receives describes the past. */
    if (!n->lifecycle.started || !n->ring.epoch || (same_node && old->state == row->state)) return;
    if (row->state <= RING_NODE_REMOVED && texts[row->state])
        event_log_add(n, "node", -1, row->id, "node %u %s", row->id, texts[row->state]);
}

/* ---- decisions about the number of groups ---- */

static void put_action(const struct layout_input *in, const struct layout_decision *l,
                       struct buf *out)
{
    uint32_t groups = layout_data_groups(in);
    if (l->action == LAYOUT_SET_GOAL && l->goal)
        buf_printf(out, "changing the number of groups from %u to %u", groups, l->goal);
    else if (l->action == LAYOUT_SET_GOAL)
        buf_printf(out, "the number of groups stays at %u", groups);
    else if (l->action == LAYOUT_SPLIT)
        buf_printf(out, "splitting group %u at slot %u", l->group, l->slot);
    else if (l->action == LAYOUT_MERGE)
        buf_printf(out, "merging the next group into group %u", l->group);
    else
        buf_printf(out, "not splitting group %u", l->group);
}

static void put_reason(const struct layout_input *in, const struct layout_decision *l,
                       struct buf *out)
{
    const struct ring_settings *s = in->settings;
    struct layout_forecast f = layout_forecast(in);
    switch (l->reason) {
    case LAYOUT_FOR_NODES:
        return buf_printf(out, "there are %u data nodes for %u replicas",
                          layout_data_nodes(in, RING_NODE_SERVING), s->replicas);
    case LAYOUT_FOR_SIZE:
        return buf_printf(out, "group %u has %llu bytes and the limit is %llu", l->group,
                          (unsigned long long)l->peak.amount,
                          (unsigned long long)layout_limits(&s->layout).split_bytes);
    case LAYOUT_FOR_SPACE:
        return buf_printf(out, "node %u has used over half of its disk space and others have more",
                          l->node);
    case LAYOUT_FOR_LOAD:
        buf_printf(out, "node %u is %u %% busy and ", l->node, f.busy_ppm / LAYOUT_PPM_PER_PERCENT);
        if (l->goal)
            return buf_printf(out, "should then need %u %% of that time", f.predicted_percent);
        return buf_printf(out, "group %u has %u %% of its commands", l->group,
                          (unsigned)l->peak.amount);
    case LAYOUT_FOR_TRIAL:
        return buf_printf(
            out,
            "the busiest node needs %llu ns per command, and needed %llu ns before the last change",
            (unsigned long long)l->cost_ns, (unsigned long long)l->trial.cost_ns);
    case LAYOUT_FOR_COMMANDS:
        return buf_printf(out, "%u %% of the commands involve several slots",
                          f.traffic.spread_percent);
    case LAYOUT_FOR_GOAL:
        return buf_printf(out, "the target number of groups is %u", s->layout.goal);
    default: return buf_printf(out, "no group id or slot is left for another split");
    }
}

void map_log_layout(struct node *n, const struct layout_input *in, const struct layout_decision *l)
{
    bool declined = l->action == LAYOUT_DECLINE;
    SCOPED_BUF text = {0};
    if (l->action == LAYOUT_TRANSFER)
        return node_log(n, LOG_LEVEL_INFO,
                        "layout: node %u takes over the leadership of group %u, because both "
                        "halves of a busy group have the same leader",
                        l->node, l->group);
    put_action(in, l, &text);
    buf_printf(&text, declined ? " although " : ", because ");
    put_reason(in, l, &text);
    if (declined)
        buf_printf(
            &text,
            ", because slot %u alone causes %u %% of that; divide its keys among more hash tags",
            l->peak.median, l->peak.median_percent);
    node_log(n, declined ? LOG_LEVEL_WARN : LOG_LEVEL_INFO, "layout: %.*s", (int)text.size,
             (const char *)text.data);
}
