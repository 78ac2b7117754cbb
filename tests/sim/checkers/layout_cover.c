/* Counts the situations that a run reaches while the number of groups changes (ring/layout.h), for
 * the coverage report. convergence.c checks that each change ends. */
#include "ring/ring.h"
#include "sim/members.h"

/* Returns the id of the node that serves group 0 as its leader, or 0. */
static uint16_t driver_node(const struct sim *s)
{
    struct node_group_view v;
    for (uint32_t i = 0; i < s->nodes; i++) {
        const struct member *m = &s->member[i];
        if (m->state == MEMBER_UP && node_group(m->node, 0, &v) && v.serving) return m->id;
    }
    return 0;
}

void members_observe_layout(struct sim *s)
{
    struct layout_observation *seen = &s->layout;
    struct node *map = members_newest_map(s);
    struct ring_row row;
    if (!map || !node_ring_row(map, RING_ROW_SETTINGS, 0, &row) || row.settings.epoch < seen->epoch)
        return;
    const struct ring_layout *now = &row.settings.layout;
    uint16_t driver = driver_node(s);
    if (now->goal && now->goal != seen->goal) {
        if (!now->automatic) SIM_COUNT(s, layouts_requested);
        if (now->automatic && now->merged) SIM_COUNT(s, layouts_merged);
        if (now->automatic && !now->merged) SIM_COUNT(s, layouts_sharded);
        if (now->trial.state == RING_TRIAL_RUNNING) SIM_COUNT(s, layout_trials);
    }
    if (now->goal && seen->goal && driver && driver != seen->driver)
        SIM_COUNT(s, layout_drivers_changed);
    *seen =
        (struct layout_observation){row.settings.epoch, now->goal, driver ? driver : seen->driver};
}

/* The cluster map does not record the reason for a split. */
void members_observe_layout_line(struct sim *s, const char *log_line)
{
    if (!strstr(log_line, "layout: splitting") && !strstr(log_line, "layout: changing")) return;
    s->result->cover.splits_for_load += strstr(log_line, "% busy") != NULL;
    s->result->cover.splits_for_space += strstr(log_line, "disk space") != NULL;
}
