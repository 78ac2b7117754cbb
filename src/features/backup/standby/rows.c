/* The rows that standbys add to the core's tables of commands and INFO fields. */
#include "base/array.h"
#include "node/report/info_fields.h"
#include "redis/command/tables.h"

static const struct command commands[] = {
    LOCAL_SUBCOMMAND(
        "standby", "synod", -3, CMD_ADMIN | CMD_LOADING | CMD_NOMULTI | CMD_NOSCRIPT | CMD_NOBEGIN,
        "cluster", "synod 0.11", "O(1)",
        "Returns the cluster's role and lag, or performs one step of `synod standby promote`",
        "<STATUS | YIELD revision id target endpoint | RESUME revision | RELEASE revision | "
        "PROMOTE revision last-ms objid | FOLLOW revision first-ms | FORCE revision [overridden-id "
        "accepts-loss] | MARKED "
        "revision>"),
};
static const size_t command_count = COUNT_OF(commands);
static const struct command_rows standby_commands = {commands, &command_count};
EXTENSION_ADD(commands, standby_commands);

static const struct info_field section_fields[] = {
    {"Standby", INFO_SECTION, INFO_NO_UNIT,
     "The cluster's role as a primary or a [standby](../how-to/standby.md), as the leader of group "
     "0 last reported it."},
    {"standby_role", INFO_TEXT, INFO_NO_UNIT,
     "`primary`, `standby`, `retired`, or during a promotion `yielding`, `released` or "
     "`promoting`."},
    {"standby_read_only", INFO_GAUGE, INFO_NO_UNIT, "1 unless the role is `primary`, otherwise 0.",
     .metric = "synod_standby_read_only"},
    {"standby_peer_id", INFO_TEXT, INFO_NO_UNIT,
     "Id of the backup that a standby follows, or of the other cluster's in the last promotion."},
    {"standby_successor_id", INFO_TEXT, INFO_NO_UNIT,
     "Id of the backup of a cluster that has taken over from this one or from its primary; empty "
     "if there is none."},
    {"standby_point_ms", INFO_GAUGE, INFO_MS,
     "Unix time up to which the cluster has the other cluster's writes; 0 if it never had any.",
     .metric = "synod_standby_point_timestamp_seconds"},
    {"standby_lag_ms", INFO_GAUGE, INFO_MS,
     "Time by which the data may be out of date, or the node's uptime if that is unknown; 0 on a "
     "primary.",
     .metric = "synod_standby_lag_seconds"},
    {"standby_failing", INFO_GAUGE, INFO_NO_UNIT,
     "1 while a standby cannot apply the backup, or a cluster that is not a primary has a "
     "successor, otherwise 0.",
     .metric = "synod_standby_failing"},
    {"standby_last_error", INFO_TEXT, INFO_NO_UNIT,
     "The current problem with the other cluster's backup; empty if there is none."},
    {0},
};
static const struct info_rows standby_section_rows = {"Jobs", section_fields};
EXTENSION_ADD(info_rows, standby_section_rows);
