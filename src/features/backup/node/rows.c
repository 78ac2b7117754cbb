/* The rows that backups add to the core's tables of commands, settings and INFO fields. */
#include "base/array.h"
#include "features/backup/node/settings.h"
#include "node/report/info_fields.h"
#include "redis/command/tables.h"

static const struct command commands[] = {
    LOCAL_COMMAND("bgsave", -1, CMD_ADMIN | CMD_NOSCRIPT, "server", "1.0.0", "O(1)",
                  "Returns an error; use `synod export` to write an RDB file", "[SCHEDULE]"),
    LOCAL_COMMAND(
        "lastsave", 1, CMD_SCRIPT_OK | CMD_LOADING | CMD_FAST, "server", "1.0.0", "O(1)",
        "Returns the Unix time of the backup's newest restore point, or 0 if there is none", "",
        .traits = CMD_ACL_ADMIN | CMD_ACL_DANGEROUS),
    LOCAL_COMMAND("save", 1, CMD_ADMIN | CMD_NOSCRIPT | CMD_NOMULTI, "server", "1.0.0", "O(1)",
                  "Returns an error; use `synod export` to write an RDB file", ""),
    LOCAL_SUBCOMMAND(
        "backup", "synod", 3, CMD_ADMIN | CMD_LOADING | CMD_NOMULTI | CMD_NOSCRIPT, "cluster",
        "synod 0.9", "O(1)",
        "Requests a full backup and returns the time that backup_last_full_ms will reach, "
        "moves a failing backup to a new folder, or returns the backup's status",
        "<CREATE | FORK | STATUS>"),
};
static const size_t command_count = COUNT_OF(commands);
static const struct command_rows backup_commands = {commands, &command_count};
EXTENSION_ADD(commands, backup_commands);

const struct setting backup_settings[] = {
    [SETTING_BACKUP_CHECK_RATE] =
        {"backup-check-rate", SETTING_SIZE, "auto", .has_auto = true,
         .help = "The bytes per second at which the cluster reads its newest restore point again "
                 "and again. A request counts as at least 64 KiB. With `auto`, that is 1 MiB, or "
                 "enough to read each new full backup in half of backup-full-interval-seconds. "
                 "With 0, only uploads and prunes cause a check."},
    [SETTING_BACKUP_FULL_INTERVAL_S] =
        {"backup-full-interval-seconds", SETTING_INTEGER, "86400", 0, INT32_MAX,
         .unit_us = SETTING_SECONDS, .is_long = true,
         .help =
             "The time between the starts of two full backups; 0 means only on request and "
             "after a gap. A large database with few changes waits for up to 30 times as long."},
    [SETTING_BACKUP_LOG_LIMIT] =
        {"backup-log-limit", SETTING_SIZE, "4294967296", 1, .bound = SETTING_AT_LEAST_OWN,
         .help = "The most bytes of WAL that a node keeps for entries that are not in the backup "
                 "yet. Beyond it, the backup has a gap and a new full backup starts."},
    [SETTING_BACKUP_POINT_INTERVAL_MS] =
        {"backup-point-interval-ms", SETTING_INTEGER, "1000", 10, 3600000, .unit_us = SETTING_MS,
         .bound = SETTING_AT_MOST_OWN,
         .help = "The time between two uploads of the log to the backup target."},
    [SETTING_BACKUP_RETENTION_S] =
        {"backup-retention-seconds", SETTING_INTEGER, "604800", 0, INT32_MAX,
         .unit_us = SETTING_SECONDS, .is_long = true, .bound = SETTING_AT_LEAST_OWN_OR_ZERO,
         .help = "The time before the newest restore point for which restore points are kept; 0 "
                 "keeps all."},
};
static const struct setting_rows backup_setting_rows = {backup_settings, COUNT_OF(backup_settings)};
EXTENSION_ADD(setting_rows, backup_setting_rows);

static const struct info_field section_fields[] = {
    {"Backup", INFO_SECTION, INFO_NO_UNIT,
     "Continuous backup of the whole cluster, as its coordinator last reported it."},
    {"backup_enabled", INFO_GAUGE, INFO_NO_UNIT,
     "1 if the cluster has a backup target, otherwise 0.", .metric = "synod_backup_enabled"},
    {"backup_state", INFO_TEXT, INFO_NO_UNIT,
     "`off`, `starting` (restore points wait for a full backup), `running`, `failing` (see "
     "`backup_last_error`), or `unknown` (no coordinator has reported since this node started)."},
    {"backup_known", INFO_GAUGE, INFO_NO_UNIT,
     "0 if this node has had no report of the target's contents since it started, so that the "
     "times and counts below mean nothing; otherwise 1."},
    {"backup_cluster_id", INFO_TEXT, INFO_NO_UNIT,
     "The backup id, which names the folder in the backup target. It is not `cluster_id`."},
    {"backup_coordinator", INFO_TEXT, INFO_NO_UNIT,
     "Id of the node that coordinates the backup; 0 if none does."},
    {"backup_last_point_ms", INFO_GAUGE, INFO_MS,
     "Unix time of the newest restore point; 0 if there is none.",
     .metric = "synod_backup_last_point_timestamp_seconds"},
    {"backup_last_point_age_seconds", INFO_GAUGE, INFO_SECONDS,
     "Age of the newest restore point, or the node's uptime if it knows of none; 0 if backup is "
     "off.",
     .metric = "synod_backup_last_point_age_seconds"},
    {"backup_last_full_ms", INFO_GAUGE, INFO_MS,
     "Unix time at which the newest restorable full backup started; 0 if there is none.",
     .metric = "synod_backup_last_full_timestamp_seconds"},
    {"backup_fulls", INFO_GAUGE, INFO_NO_UNIT, "Complete full backups that are kept.",
     .metric = "synod_backup_fulls"},
    {"backup_full_in_progress", INFO_GAUGE, INFO_NO_UNIT,
     "1 while a full backup is running, otherwise 0.", .metric = "synod_backup_full_in_progress"},
    {"backup_full_percent", INFO_GAUGE, INFO_NO_UNIT,
     "Percentage of the slots that the running full backup has stored."},
    {"backup_full_bytes", INFO_GAUGE, INFO_BYTES,
     "Stored size of the running full backup, or else of the newest one.",
     .metric = "synod_backup_full_bytes"},
    {"backup_gaps", INFO_COUNTER, INFO_NO_UNIT,
     "Times that restore points were interrupted until the next full backup.",
     .metric = "synod_backup_gaps_total"},
    {"backup_uploaded_bytes", INFO_COUNTER, INFO_BYTES,
     "Data that all nodes have uploaded since the coordinator took over.",
     .metric = "synod_backup_uploaded_bytes_total"},
    {"backup_errors", INFO_COUNTER, INFO_NO_UNIT,
     "Failed uploads and index updates since the coordinator took over.",
     .metric = "synod_backup_errors_total"},
    {"backup_last_error", INFO_TEXT, INFO_NO_UNIT,
     "The current problem and the node that has it; empty if there is none."},
    {"backup_failing", INFO_GAUGE, INFO_NO_UNIT,
     "1 while the backup fails or has no coordinator, otherwise 0.",
     .metric = "synod_backup_failing"},
    {"backup_fenced", INFO_GAUGE, INFO_NO_UNIT,
     "1 if the backup has stopped because another cluster has written to its folder, otherwise 0.",
     .metric = "synod_backup_fenced"},
    {"backup_damaged", INFO_GAUGE, INFO_NO_UNIT,
     "1 from a failed check of the newest restore point until a new full backup replaces it.",
     .metric = "synod_backup_damaged"},
    {"backup_check_failures", INFO_COUNTER, INFO_NO_UNIT,
     "Times that the newest restore point had a missing, altered or unreadable object.",
     .metric = "synod_backup_check_failures_total"},
    {"backup_last_check_ms", INFO_GAUGE, INFO_MS,
     "Unix time at which the last complete reading of the newest restore point began; 0 if there "
     "is none.",
     .metric = "synod_backup_last_check_timestamp_seconds"},
    {"backup_check_behind", INFO_GAUGE, INFO_NO_UNIT,
     "1 if the newest restore point is not read back completely between two full backups, "
     "otherwise 0.",
     .metric = "synod_backup_check_behind"},
    {"backup_key_ids", INFO_TEXT, INFO_NO_UNIT,
     "Ids of the master keys that the kept restore points need, separated by commas."},
    {0},
};
static const struct info_rows backup_section_rows = {"Standby", section_fields};
EXTENSION_ADD(info_rows, backup_section_rows);

static const struct info_field save_fields[] = {
    {"rdb_last_bgsave_status", INFO_TEXT, INFO_NO_UNIT,
     "`err` for 90 s after `SAVE` or `BGSAVE`, otherwise `ok`."},
    {"rdb_last_save_time", INFO_TEXT, INFO_NO_UNIT,
     "Unix time in seconds of the backup's newest restore point; 0 if there is none."},
    {0},
};
static const struct info_rows backup_save_rows = {"wal_records", save_fields};
EXTENSION_ADD(info_rows, backup_save_rows);
