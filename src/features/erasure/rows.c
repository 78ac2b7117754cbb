/* The rows that erasure adds to the core's tables of settings and INFO fields. */
#include "base/array.h"
#include "features/erasure/erasure.h"
#include "node/report/info_fields.h"

const struct setting erasure_settings[] = {
    [SETTING_DELETED_DATA_AGE_S] =
        {"deleted-data-max-age-seconds", SETTING_INTEGER, "2592000", 0, INT32_MAX,
         .unit_us = SETTING_SECONDS, .is_long = true,
         .help = "The time after which deleted data must be gone from the disks of all nodes. They "
                 "rewrite their data after three quarters of it. With 0, only `synod erase` and "
                 "BGREWRITEAOF start that work."},
};
static const struct setting_rows erasure_setting_rows = {erasure_settings,
                                                         COUNT_OF(erasure_settings)};
EXTENSION_ADD(setting_rows, erasure_setting_rows);

static const struct info_field section_fields[] = {
    {"Erasure", INFO_SECTION, INFO_NO_UNIT,
     "The [removal of deleted data](../how-to/erase.md) from the disks of all nodes."},
    {"erasure_time_ms", INFO_GAUGE, INFO_MS,
     "Data that was deleted before this Unix time is gone from all nodes; 0 if that is unknown.",
     .metric = "synod_erasure_timestamp_seconds"},
    {"erasure_backup_time_ms", INFO_GAUGE, INFO_MS, "The same for the backup.",
     .metric = "synod_erasure_backup_timestamp_seconds"},
    {"erasure_age_ms", INFO_GAUGE, INFO_MS,
     "Time since `erasure_time_ms`, or since the cluster was created."},
    {"erasure_active", INFO_GAUGE, INFO_NO_UNIT, "1 while an erasure is running or waiting.",
     .metric = "synod_erasure_active"},
    {"erasure_overdue", INFO_GAUGE, INFO_NO_UNIT,
     "1 if the nodes may have deleted data that is older than `deleted-data-max-age-seconds`.",
     .metric = "synod_erasure_overdue"},
    {0},
};
static const struct info_rows erasure_section_rows = {"Tokens", section_fields};
EXTENSION_ADD(info_rows, erasure_section_rows);
