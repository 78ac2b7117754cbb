/* The rows that exports add to the core's tables of commands and settings. */
#include "base/array.h"
#include "features/export/export.h"
#include "features/export/migrate_args.h"
#include "redis/command/tables.h"

static const struct command commands[] = {
    {"migrate", NULL, -6,
     CMD_LOCAL | CMD_WRITE | CMD_NEEDS_CLUSTER | CMD_NOMULTI | CMD_NOBEGIN | CMD_NOSCRIPT |
         CMD_FENCE | CMD_SECRET,
     3, 3, 1, CMD_FANOUT_NONE, NULL, "generic", "2.6.0", "O(N) where N is the size of the values",
     "Moves keys to another server, one at a time. A key that is written meanwhile is kept",
     "host port key destination-db timeout [COPY] [REPLACE] [AUTH password | AUTH2 username "
     "password] [KEYS key [key ...]]",
     .keys = migrate_keys, .specs = SPECS_MIGRATE, .traits = CMD_ACL_DANGEROUS,
     .redact = REDACT_MIGRATE},
    LOCAL_COMMAND("psync", -3, CMD_ADMIN | CMD_NOMULTI | CMD_NOSCRIPT | CMD_LOADING, "server",
                  "2.8.0", "O(1)",
                  "Returns an error, because a Redis replica of synod would go stale",
                  "replicationid offset"),
    LOCAL_COMMAND("replconf", -1, CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING, "server", "3.0.0", "O(1)",
                  "Sets the connection's options for SYNC", "[option value [option value ...]]"),
    LOCAL_COMMAND("snapshot", -2, CMD_CONTAINER, "snapshots", "synod 0.1", "Depends on subcommand",
                  "Groups the subcommands for snapshots of the whole database", "",
                  .traits = CMD_ACL_DANGEROUS | CMD_AUDITED),
    LOCAL_SUBCOMMAND("create", "snapshot", -2,
                     CMD_FENCE | CMD_NOMULTI | CMD_NOBEGIN | CMD_NEEDS_CLUSTER | CMD_NOSCRIPT,
                     "snapshots", "synod 0.1", "O(N) where N is the number of groups",
                     "Creates a consistent snapshot of the whole database, and returns its id",
                     "[TTL seconds]"),
    LOCAL_SUBCOMMAND(
        "databases", "snapshot", 4, CMD_NOMULTI | CMD_NEEDS_CLUSTER | CMD_NOSCRIPT, "snapshots",
        "synod 0.9", "O(N) where N is the number of slots",
        "Returns the databases that have keys in a split of a snapshot; send it to a node that "
        "holds the split",
        "id split", .traits = CMD_REVEALS_ALL_KEYS),
    LOCAL_SUBCOMMAND("drop", "snapshot", 3,
                     CMD_NOMULTI | CMD_NOBEGIN | CMD_NEEDS_CLUSTER | CMD_NOSCRIPT, "snapshots",
                     "synod 0.1", "O(N) where N is the number of groups",
                     "Deletes a snapshot; returns 1, or 0 if it does not exist", "id"),
    LOCAL_SUBCOMMAND("help", "snapshot", 2, CMD_LOADING, "snapshots", "synod 0.1", "O(1)",
                     "Returns the syntax and summary of each subcommand", ""),
    LOCAL_SUBCOMMAND(
        "info", "snapshot", 3, CMD_NOMULTI | CMD_NEEDS_CLUSTER | CMD_NOSCRIPT, "snapshots",
        "synod 0.1", "O(N) where N is the number of groups",
        "Returns a snapshot's creation time, its remaining TTL, and how long its creation delayed "
        "replies",
        "id"),
    LOCAL_SUBCOMMAND("list", "snapshot", 2, CMD_NOMULTI | CMD_NEEDS_CLUSTER | CMD_NOSCRIPT,
                     "snapshots", "synod 0.1", "O(N) where N is the number of snapshots",
                     "Returns all snapshots", ""),
    LOCAL_SUBCOMMAND(
        "part", "snapshot", -6, CMD_NOMULTI | CMD_NEEDS_CLUSTER | CMD_NOSCRIPT, "snapshots",
        "synod 0.1", "O(log N + M) where M is the number of items returned",
        "Returns one part of a value that is too large for SNAPSHOT SCAN WITHDUMPS, and the start "
        "of the next part",
        "id split key from [FOR redis|redis-7.0|valkey]", .traits = CMD_REVEALS_ALL_KEYS),
    LOCAL_SUBCOMMAND(
        "renew", "snapshot", 4, CMD_NOMULTI | CMD_NOBEGIN | CMD_NEEDS_CLUSTER | CMD_NOSCRIPT,
        "snapshots", "synod 0.9", "O(N) where N is the number of groups",
        "Keeps a snapshot for at least the given number of seconds from now", "id seconds"),
    LOCAL_SUBCOMMAND(
        "scan", "snapshot", -5, CMD_NOMULTI | CMD_NEEDS_CLUSTER | CMD_NOSCRIPT, "snapshots",
        "synod 0.1",
        "O(1) for every call. O(N) for a complete iteration, where N is the number of keys",
        "Iterates over the keys in a split of a snapshot; send it to a node that holds the split",
        "id split cursor [MATCH pattern] [COUNT count] [TYPE type] [WITHVALUES|WITHDUMPS "
        "[FOR redis|redis-7.0|valkey]|[ELEMENTS] COLUMNS count [column ...]]"),
    LOCAL_SUBCOMMAND(
        "splits", "snapshot", 4, CMD_NOMULTI | CMD_NEEDS_CLUSTER | CMD_NOSCRIPT, "snapshots",
        "synod 0.1", "O(N) where N is the number of splits",
        "Divides a snapshot into about the given number of slot ranges (splits), and returns each "
        "with the addresses of the nodes that hold it",
        "id count"),
    LOCAL_COMMAND("sync", 1,
                  CMD_ADMIN | CMD_FENCE | CMD_NOBEGIN | CMD_NOMULTI | CMD_NEEDS_CLUSTER |
                      CMD_NOSCRIPT,
                  "server", "1.0.0", "O(N) where N is the size of the data",
                  "Sends a consistent dump to `redis-cli --rdb`, and refuses a Redis replica", "",
                  .traits = CMD_REVEALS_ALL_KEYS),
};
static const size_t command_count = COUNT_OF(commands);
static const struct command_rows export_commands = {commands, &command_count, "snapshots",
                                                    "Snapshots", "@snapshot"};
EXTENSION_ADD(commands, export_commands);

const struct setting export_settings[] = {
    [SETTING_MIGRATE_TARGETS] = {"migrate-targets", SETTING_TEXT, "*",
                                 .help =
                                     "The servers that MIGRATE may connect to: HOST:PORT entries "
                                     "separated by spaces, * for any, or empty for none."},
};
static const struct setting_rows export_setting_rows = {export_settings, COUNT_OF(export_settings)};
EXTENSION_ADD(setting_rows, export_setting_rows);
