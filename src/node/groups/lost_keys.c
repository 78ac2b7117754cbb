#include "node/groups/lost_keys.h"
#include "node/groups/repair.h"

void lost_keys_on_report(struct node *n, uint16_t from, uint32_t group, bool has_lost)
{
    uint64_t key = (uint64_t)from << 32 | group;
    if (has_lost)
        map_put(&n->replicas.lost_reports, key, n);
    else if (n->replicas.lost_reports.count)
        (void)map_remove(&n->replicas.lost_reports, key);
}

void lost_keys_forget(struct node *n, uint16_t from)
{
    struct map kept = {};
    uint64_t key;
    void *value;
    for (size_t at = 0; map_next(&n->replicas.lost_reports, &at, &key, &value);)
        if (key >> 32 != from) map_put(&kept, key, value);
    map_deinit(&n->replicas.lost_reports);
    n->replicas.lost_reports = kept;
}

void lost_keys_tick(struct node *n)
{
    struct map groups = {};
    uint64_t key;
    void *value;
    for (uint32_t i = 0; n->replicas.repairs && i < n->group_count; i++)
        if (repair_lost(n->group[i])) map_put(&groups, n->group[i]->id, n);
    for (size_t at = 0; map_next(&n->replicas.lost_reports, &at, &key, &value);)
        if (node_is_reachable(n, (uint16_t)(key >> 32))) map_put(&groups, (uint32_t)key, n);
    map_deinit(&n->replicas.lost_groups);
    n->replicas.lost_groups = groups;
}

void lost_keys_free(struct node *n)
{
    map_deinit(&n->replicas.lost_groups);
    map_deinit(&n->replicas.lost_reports);
}
