/* The commands, settings and INFO fields of Sentinel (sentinel.h). */
#include "base/array.h"
#include "ext/sentinel/sentinel.h"
#include "node/report/info_fields.h"
#include "redis/command/tables.h"

/* Unlike in Redis, the subcommands that only find the master are not administrative, because the
 * same users exist for the sentinels and for the data. */
#define SENTINEL(name, arity, flags, summary, syntax)                                              \
    LOCAL_SUBCOMMAND(name, "sentinel", arity,                                                      \
                     CMD_NEEDS_CLUSTER | CMD_NOSCRIPT | CMD_LOADING | (flags), "sentinel",         \
                     "2.8.4", "O(N) where N is the number of nodes", summary, syntax)
#define SENTINEL_REFUSED(name, arity, syntax)                                                      \
    SENTINEL(name, arity, CMD_ADMIN | CMD_SECRET,                                                  \
             "Returns an error that names the equivalent setting", syntax)

static const struct command command_row[] = {
    LOCAL_COMMAND("sentinel", -2, CMD_CONTAINER | CMD_LOADING, "sentinel", "2.8.4",
                  "Depends on subcommand", "Groups the subcommands that Redis Sentinel clients use",
                  ""),
    SENTINEL("ckquorum", 3, 0, "Checks that enough nodes are reachable to name another master",
             "master-name"),
    SENTINEL_REFUSED("config", -4, "<GET parameter | SET parameter value>"),
    SENTINEL(
        "failover", 3, CMD_ADMIN | CMD_NOMULTI | CMD_NOBEGIN,
        "Names another healthy node as the master, and replies once all reachable nodes name it",
        "master-name"),
    SENTINEL("flushconfig", 2, CMD_ADMIN, "Does nothing, because the cluster map stores the master",
             ""),
    SENTINEL(
        "get-master-addr-by-name", 3, 0,
        "Returns the host and port of the master, or nil if this node is cut off from the majority",
        "master-name"),
    SENTINEL("get-primary-addr-by-name", 3, 0,
             "Does the same as SENTINEL GET-MASTER-ADDR-BY-NAME, under Valkey's name",
             "primary-name"),
    LOCAL_SUBCOMMAND("help", "sentinel", 2, CMD_LOADING, "sentinel", "6.2.0", "O(1)",
                     "Returns the syntax and summary of each subcommand", ""),
    SENTINEL("master", 3, 0, "Returns the address and state of the master", "master-name"),
    SENTINEL("masters", 2, 0, "Returns the address and state of the master under each of its names",
             ""),
    SENTINEL_REFUSED("monitor", 6, "name ip port quorum"),
    SENTINEL("myid", 2, 0, "Returns the id of this node, which equals its Redis Cluster id", ""),
    SENTINEL("primaries", 2, 0, "Does the same as SENTINEL MASTERS, under Valkey's name", ""),
    SENTINEL("primary", 3, 0, "Does the same as SENTINEL MASTER, under Valkey's name",
             "primary-name"),
    SENTINEL_REFUSED("remove", 3, "master-name"),
    SENTINEL("replicas", 3, 0, "Returns the data nodes other than the master", "master-name"),
    SENTINEL("reset", 3, CMD_ADMIN,
             "Returns the number of matching master names, and changes nothing", "pattern"),
    SENTINEL("sentinels", 3, 0, "Returns the other nodes, including witnesses", "master-name"),
    SENTINEL_REFUSED("set", -5, "master-name option value [option value ...]"),
    SENTINEL("slaves", 3, 0, "Does the same as SENTINEL REPLICAS, under its old name",
             "master-name"),
};
static const size_t command_count = COUNT_OF(command_row);
static const struct command_rows sentinel_commands = {command_row, &command_count, "sentinel",
                                                      "Sentinel"};
EXTENSION_ADD(commands, sentinel_commands);

const struct setting sentinel_settings[] = {
    {"sentinel-close-clients", SETTING_YES_NO, "no",
     .help = "With yes, a node closes its client connections "
             "when it stops being Sentinel's master."},
    {"sentinel-master-names", SETTING_TEXT, "mymaster",
     .help = "The names under which Sentinel clients find the master, separated by spaces."},
    {"sentinel-replica-role", SETTING_YES_NO, "no",
     .help = "With yes, Sentinel lists the other data nodes as replicas of its master, and they "
             "report that role. They still accept writes."},
};
static const struct setting_rows sentinel_setting_rows = {sentinel_settings,
                                                          COUNT_OF(sentinel_settings)};
EXTENSION_ADD(setting_rows, sentinel_setting_rows);

static const struct info_field fields[] = {
    {"Sentinel", INFO_SECTION, INFO_NO_UNIT,
     "Only on a [Sentinel port](../how-to/sentinel.md), which also has Server, Clients, Stats and "
     "CPU."},
    {"sentinel_masters", INFO_GAUGE, INFO_NO_UNIT, "The number of master names."},
    {"sentinel_tilt", INFO_GAUGE, INFO_NO_UNIT, "Always 0."},
    {"master<number>", INFO_TEXT, INFO_NO_UNIT,
     "A master's `name`, `status` (`ok` or `sdown`) and `address`, and its numbers of `slaves` and "
     "`sentinels`."},
    {0},
};
static const struct info_rows sentinel_fields = {"Limits", fields};
EXTENSION_ADD(info_rows, sentinel_fields);
