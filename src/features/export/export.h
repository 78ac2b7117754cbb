/* The commands that copy data out of the cluster.
 *
 *   export.c     the feature's table
 *   snapshot.c   SNAPSHOT
 *   sync.c       SYNC, for redis-cli --rdb
 *   migrate.c    MIGRATE
 *
 * Threading: event loop only. */
#ifndef SYNOD_FEATURES_EXPORT_EXPORT_H
#define SYNOD_FEATURES_EXPORT_EXPORT_H

#include "node/core/feature.h"
#include "node/frontend/server_commands.h"
#include "node/core/settings.h"

enum export_setting : uint8_t { SETTING_MIGRATE_TARGETS };
extern const struct setting export_settings[];
static inline enum setting_id export_setting(enum export_setting row)
{
    return setting_id_of(&export_settings[row]);
}

EXTENSION_DECLARE(features, export_feature);
#define FEATURE_EXPORT FEATURE_ID(export_feature)

/* The commands that are in progress on this node. */
struct exports {
    struct list scans;             /* reads of a snapshot */
    struct list dumps, dump_calls; /* SYNC commands, and their reads */
    struct list migrations;
    struct rate_limit migrate_name_failures;
};

static inline struct exports *exports_of(const struct node *n)
{
    return n->feature[FEATURE_EXPORT];
}

/* ---- snapshot.c ---- */
local_fn snapshot_create_command, snapshot_drop_command, snapshot_info_command,
    snapshot_list_command, snapshot_read_command, snapshot_renew_command, snapshot_splits_command;
/* Runs SNAPSHOT SCAN, PART or DATABASES, whose number of arguments is valid, and completes the
 * claimed request `r` with the reply, possibly before it returns. */
void snapshot_start_read(struct request *r);
void snapshot_scans_free(struct node *n);

/* ---- sync.c ---- */
local_fn sync_command, psync_command, replconf_command;
bool sync_on_notice(struct peer *p, uint8_t message, struct reader *r);
/* At shutdown, free the dumps before the node's requests, and their calls afterwards. */
void sync_free_dumps(struct node *n);
void sync_free_calls(struct node *n);

/* ---- migrate.c ---- */
local_fn migrate_command;
/* Abandons all MIGRATE commands in progress, at shutdown. */
void migrate_free_all(struct node *n);

#endif
