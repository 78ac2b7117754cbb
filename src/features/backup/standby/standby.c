/* The table of the feature that makes a cluster a standby, and promotes it
 * (src/features/backup/standby/README.md). */
#include "base/mem.h"
#include "features/backup/standby/applier.h"
#include "features/backup/standby/promotion.h"

static void standby_init(struct node *n)
{
    n->feature[FEATURE_STANDBY] = mem_zalloc(sizeof(struct standby_node));
    n->clients.writes_held = n->config.backup_store;
}

static void standby_free(struct node *n)
{
    if (!standby_of(n)) return;
    applier_deinit(n);
    mem_free(standby_of(n));
}

static void standby_tick(struct node *n)
{
    applier_tick(n);
    promotion_tick(n);
    step_check_tick(n);
}

static void note_command(struct group *g, const struct command *cmd, const struct cmd_args *a)
{
    applier_note_command(g, cmd, a);
    promotion_note_command(g->node, cmd);
}

static const struct feature standby_feature = {
    .init = standby_init,
    .free = standby_free,
    .tick = standby_tick,
    .frame = WIRE_ROLE,
    .on_frame = promotion_on_frame,
    .commands = promotion_commands,
    .info = promotion_info,
    .put_status = promotion_put_status,
    .internal_command_ran = note_command,
    .reports_replica = promotion_reports_replica,
    .is_copy = promotion_is_copy,
    .rejects_reads = promotion_rejects_reads,
};
EXTENSION_ADD(features, standby_feature);
