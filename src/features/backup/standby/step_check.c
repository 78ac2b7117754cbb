#include "features/backup/standby/step_check.h"

#include "node/coordinator/coordinator.h"
#include "features/backup/standby/promotion.h"
#include "redis/command/follow.h"

#define RETRY_AFTER (250 * MS)

static bool is_unchecked(const struct shard *s)
{
    return s && !s->witness && follow_is_unchecked(shard_follow_epoch(s));
}

bool step_check_is_needed(const struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++)
        if (is_unchecked(n->group[i]->shard)) return true;
    return false;
}

/* The result does not count for a replica that was opened after the comparison began. */
static void on_compared(void *ctx, struct parsed_reply reply)
{
    struct node *n = ctx;
    bool same = reply_is_integer(reply, 1);
    standby_of(n)->step_check = (struct step_check){.due_at = n->now + RETRY_AFTER};
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct shard *s = n->group[i]->shard;
        if (s && s->follow_epoch.check == SHARD_CHECKING)
            shard_set_step_check(s, same ? SHARD_CHECKED : SHARD_UNCHECKED);
    }
    node_schedule_tick(n, 0);
}

/* While a group has no leader, a comparison would only keep the other groups locked. */
void step_check_tick(struct node *n)
{
    struct step_check *c = &standby_of(n)->step_check;
    struct bytes lock = follow_lock(0);
    if (c->running || !n->lifecycle.active || !promotion_of(n)->is_copy ||
        !step_check_is_needed(n) || !node_due(n, c->due_at))
        return;
    if (cluster_leaderless_groups(n)) {
        node_schedule_tick(n, c->due_at = n->now + RETRY_AFTER);
        return;
    }
    for (uint32_t i = 0; i < n->group_count; i++)
        if (is_unchecked(n->group[i]->shard))
            shard_set_step_check(n->group[i]->shard, SHARD_CHECKING);
    c->running = true;
    txn_run(n, &(struct router_command){"synod|standby-compare", &lock, 1, on_compared, n,
                                        .follow_epoch = FOLLOW_STANDBY});
}
