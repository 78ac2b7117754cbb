/* The rows that sites add to the core's tables of commands and INFO fields. */
#include "base/array.h"
#include "node/report/info_fields.h"
#include "redis/command/tables.h"

static const struct command commands[] = {
    LOCAL_SUBCOMMAND(
        "sites", "synod", 2, CMD_ADMIN | CMD_NOMULTI | CMD_NOSCRIPT | CMD_NOBEGIN, "cluster",
        "synod 0.12", "O(N) where N is the number of links",
        "Returns each link that writes to this cluster: its name, state, error and database, the "
        "milliseconds since its last contact, of its lag and of its delay, and its pending "
        "entries, gaps and lost entries",
        ""),
};
static const size_t command_count = COUNT_OF(commands);
static const struct command_rows sites_commands = {commands, &command_count};
EXTENSION_ADD(commands, sites_commands);

static const struct info_field section_fields[] = {
    {"Sites", INFO_SECTION, INFO_NO_UNIT,
     "The [links](../how-to/edge-sites.md) that write to this cluster. One node reports them, and "
     "the others show 0."},
    {"sites", INFO_GAUGE, INFO_NO_UNIT, "Links that have a checkpoint here.",
     .metric = "synod_sites"},
    {"sites_late", INFO_GAUGE, INFO_NO_UNIT,
     "Links whose lag exceeds their `--delay` by more than a minute.",
     .metric = "synod_sites_late"},
    {"sites_stopped", INFO_GAUGE, INFO_NO_UNIT, "Links that have stopped with an error.",
     .metric = "synod_sites_stopped"},
    {"sites_pending_entries", INFO_GAUGE, INFO_NO_UNIT,
     "Entries that waited at all sites at their last contact."},
    {"sites_gaps", INFO_GAUGE, INFO_NO_UNIT, "Gaps that all links have recorded."},
    {"sites_lost_entries", INFO_GAUGE, INFO_NO_UNIT, "Entries that are missing in those gaps."},
    {NULL, INFO_GAUGE, INFO_MS, "Time since the link last wrote, by this cluster's clock.",
     .metric = "synod_site_silent_seconds", .labels = "db, link"},
    {NULL, INFO_GAUGE, INFO_MS, "Time since the link last had nothing left to send.",
     .metric = "synod_site_lag_seconds", .labels = "db, link"},
    {NULL, INFO_GAUGE, INFO_NO_UNIT, "Entries that waited at the site at its last contact.",
     .metric = "synod_site_pending_entries", .labels = "db, link"},
    {NULL, INFO_COUNTER, INFO_NO_UNIT, "Gaps that the link has recorded.",
     .metric = "synod_site_gaps_total", .labels = "db, link"},
    {NULL, INFO_COUNTER, INFO_NO_UNIT, "Entries that are missing in the link's gaps.",
     .metric = "synod_site_lost_entries_total", .labels = "db, link"},
    {0},
};
static const struct info_rows sites_section_rows = {"Backup", section_fields};
EXTENSION_ADD(info_rows, sites_section_rows);
