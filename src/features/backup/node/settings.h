/* The settings of backups, which standbys share (rows.c). */
#ifndef SYNOD_FEATURES_BACKUP_NODE_SETTINGS_H
#define SYNOD_FEATURES_BACKUP_NODE_SETTINGS_H

#include "node/core/settings.h"

enum backup_setting : uint8_t {
    SETTING_BACKUP_CHECK_RATE,
    SETTING_BACKUP_FULL_INTERVAL_S,
    SETTING_BACKUP_LOG_LIMIT,
    SETTING_BACKUP_POINT_INTERVAL_MS,
    SETTING_BACKUP_RETENTION_S
};
extern const struct setting backup_settings[];
static inline enum setting_id backup_setting(enum backup_setting row)
{
    return setting_id_of(&backup_settings[row]);
}

#endif
