/* The table of the export feature (export.h). */
#include "features/export/export.h"
#include "base/mem.h"

static void export_init(struct node *n)
{
    struct exports *e = n->feature[FEATURE_EXPORT] = mem_zalloc(sizeof *e);
    list_init(&e->scans), list_init(&e->migrations);
    list_init(&e->dumps), list_init(&e->dump_calls);
}

static void export_stop(struct node *n)
{
    sync_free_dumps(n);
    migrate_free_all(n);
    snapshot_scans_free(n);
}

static void export_free(struct node *n)
{
    sync_free_calls(n);
    mem_free(exports_of(n));
}

static const struct local_handler commands[] = {
    {"migrate", migrate_command},
    {"psync", psync_command},
    {"replconf", replconf_command},
    {"snapshot|create", snapshot_create_command},
    {"snapshot|databases", snapshot_read_command},
    {"snapshot|drop", snapshot_drop_command},
    {"snapshot|info", snapshot_info_command},
    {"snapshot|list", snapshot_list_command},
    {"snapshot|part", snapshot_read_command},
    {"snapshot|renew", snapshot_renew_command},
    {"snapshot|scan", snapshot_read_command},
    {"snapshot|splits", snapshot_splits_command},
    {"sync", sync_command},
    {0},
};

static const struct feature export_feature = {
    .init = export_init,
    .stop = export_stop,
    .free = export_free,
    .commands = commands,
    .on_notice = sync_on_notice,
};
EXTENSION_ADD(features, export_feature);
