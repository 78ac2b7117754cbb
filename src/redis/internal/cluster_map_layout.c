/* The commands that change the layout settings in the cluster map: how many groups the cluster
 * should have, and when it changes that number by itself (ring/layout.h). */
#include "redis/internal/cluster_map_rows.h"
#include "ring/layout.h"

/* MAP GOAL epoch groups present trial: the placement driver starts a change from the present number
 * of groups to this one, or ends a change with 0, and replaces the struct ring_trial. It decided on
 * the map of `epoch`, and must not overwrite an operator's newer setting. */
void map_goal(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    struct ring_trial trial;
    int64_t epoch, goal, present;
    if (!map_change_begin(&c, v, out) || !arg_i64(&c, a, 3, &epoch) || !arg_i64(&c, a, 4, &goal) ||
        !arg_i64(&c, a, 5, &present))
        return;
    struct reader in = reader_of(a->count == 7 ? a->v[6] : BYTES(""));
    ring_trial_decode(&in, &trial);
    if (in.bad || goal < 0 || goal > RING_GROUPS_MAX) return reply_error(out, ERR_SYNTAX);
    if ((uint64_t)epoch != c.settings.epoch)
        return reply_failf(out, FAILURE_TRYAGAIN,
                           "the cluster map has changed since this decision");
    struct ring_layout *l = &c.settings.layout;
    l->goal = (uint32_t)goal;
    l->trial = trial;
    if (goal) l->merged = goal < present, l->changed_ms = v->now_ms;
    map_settings_changed(&c);
}

bool map_set_layout(struct map_change *c, const struct cmd_args *a)
{
    struct ring_layout *l = &c->settings.layout;
    int64_t value;
    if (!bytes_to_i64(a->v[3], &value)) value = 0;
    if (arg_is(a, 2, "groups") && arg_is(a, 3, "auto"))
        l->automatic = true, l->goal = 0;
    else if (arg_is(a, 2, "groups") && value >= 1 && value <= RING_GROUPS_MAX)
        l->automatic = false, l->goal = (uint32_t)value;
    else if (arg_is(a, 2, "layout-period-ms") && value >= 100 && value <= 86400000)
        l->period_ms = (uint32_t)value;
    else if (arg_is(a, 2, "split-bytes") && value >= 1024)
        l->split_bytes = (uint64_t)value;
    else if (arg_is(a, 2, "split-busy-percent") && value >= 1 && value <= 100)
        l->busy_percent = (uint8_t)value;
    else
        return false;
    if (arg_is(a, 2, "groups")) l->trial.state = RING_TRIAL_NONE;
    map_settings_changed(c);
    return true;
}
