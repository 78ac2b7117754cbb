/* The rows that change feeds add to the core's tables of commands and INFO fields. */
#include "base/array.h"
#include "node/report/info_fields.h"
#include "redis/command/tables.h"

static const struct command commands[] = {
    LOCAL_COMMAND("feed", -2, CMD_CONTAINER, "server", "synod 0.10", "Depends on subcommand",
                  "Groups the subcommands that manage change feeds", ""),
    LOCAL_SUBCOMMAND("ack", "feed", -5,
                     CMD_NOSCRIPT | CMD_NOMULTI | CMD_NOBEGIN | CMD_NEEDS_CLUSTER | CMD_FENCE,
                     "server", "synod 0.13", "O(1); O(N) for a new one among N readers",
                     "Registers a reader of a change feed, and records its position",
                     "name reader id [DELAY milliseconds]"),
    LOCAL_SUBCOMMAND("create", "feed", -5,
                     CMD_ADMIN | CMD_NOSCRIPT | CMD_NOMULTI | CMD_NOBEGIN | CMD_NEEDS_CLUSTER,
                     "server", "synod 0.10",
                     "O(N) for N groups; with SNAPSHOT, reads all keys in the background",
                     "Creates a change feed, and replies once it reports every later write",
                     "name MATCH pattern [DB db] [SNAPSHOT] [COMMANDS] [STREAMENDS] [MAXLEN count] "
                     "[MAXBYTES count] [MAXVALUE count] [BACKLOG count]"),
    LOCAL_SUBCOMMAND("drop", "feed", 3,
                     CMD_ADMIN | CMD_NOSCRIPT | CMD_NOMULTI | CMD_NOBEGIN | CMD_NEEDS_CLUSTER,
                     "server", "synod 0.10", "O(N) for N groups",
                     "Deletes a change feed and its stream", "name"),
    LOCAL_SUBCOMMAND("forget", "feed", 4,
                     CMD_ADMIN | CMD_NOSCRIPT | CMD_NOMULTI | CMD_NOBEGIN | CMD_NEEDS_CLUSTER |
                         CMD_FENCE,
                     "server", "synod 0.13", "O(1)", "Removes a registered reader of a change feed",
                     "name reader"),
    LOCAL_SUBCOMMAND("help", "feed", 2, CMD_LOADING, "server", "synod 0.10", "O(1)",
                     "Returns the syntax and summary of each subcommand", ""),
    LOCAL_SUBCOMMAND("info", "feed", 3,
                     CMD_ADMIN | CMD_NOSCRIPT | CMD_NOMULTI | CMD_NOBEGIN | CMD_NEEDS_CLUSTER |
                         CMD_FENCE,
                     "server", "synod 0.10", "O(1)",
                     "Returns the options, state and lag of a change feed", "name"),
    LOCAL_SUBCOMMAND(
        "readers", "feed", 3,
        CMD_ADMIN | CMD_LARGE_REPLY | CMD_NOSCRIPT | CMD_NOMULTI | CMD_NOBEGIN | CMD_NEEDS_CLUSTER |
            CMD_FENCE,
        "server", "synod 0.13", "O(N) for N readers",
        "Returns the name, state, lag, position and user of each reader of a change feed", "name"),
    LOCAL_SUBCOMMAND(
        "trim", "feed", 4,
        CMD_ADMIN | CMD_NOSCRIPT | CMD_NOMULTI | CMD_NOBEGIN | CMD_NEEDS_CLUSTER | CMD_FENCE,
        "server", "synod 0.13", "O(N) for N readers and removed entries",
        "Removes up to 1,000 entries of a change feed that all readers have acknowledged",
        "name id"),
};
static const size_t command_count = COUNT_OF(commands);
static const struct command_rows feeds_commands = {commands, &command_count};
EXTENSION_ADD(commands, feeds_commands);

static const struct info_field section_fields[] = {
    {"Feeds", INFO_SECTION, INFO_NO_UNIT, "Change feeds, in the groups that this node leads."},
    {"feeds_enabled", INFO_GAUGE, INFO_NO_UNIT, "1 if the cluster has a change feed, otherwise 0.",
     .metric = "synod_feeds_enabled"},
    {"feed_events_recorded", INFO_COUNTER, INFO_NO_UNIT, "Events that were written to outboxes.",
     .metric = "synod_feed_events_recorded_total"},
    {"feed_events_relayed", INFO_COUNTER, INFO_NO_UNIT, "Events that were sent to their streams.",
     .metric = "synod_feed_events_relayed_total"},
    {"feed_backlog_events", INFO_GAUGE, INFO_NO_UNIT,
     "Events that await delivery to their streams.", .metric = "synod_feed_backlog_events"},
    {"feed_backlog_bytes", INFO_GAUGE, INFO_BYTES, "Size of the events that await delivery.",
     .metric = "synod_feed_backlog_bytes"},
    {"feed_lag_ms", INFO_GAUGE, INFO_MS, "Age of the oldest event that awaits delivery.",
     .metric = "synod_feed_lag_seconds"},
    {"feed_overflows", INFO_COUNTER, INFO_NO_UNIT,
     "Times that a group stopped a feed, because it could not store the feed's events.",
     .metric = "synod_feed_overflows_total"},
    {"feed_readers", INFO_GAUGE, INFO_NO_UNIT,
     "Registered readers of all feeds, such as links and mirrors. Only the leader of group 0 "
     "counts them.",
     .metric = "synod_feed_readers"},
    {"feed_readers_late", INFO_GAUGE, INFO_NO_UNIT,
     "Those readers whose lag exceeds their delay by more than a minute.",
     .metric = "synod_feed_readers_late"},
    {"feed_slowest_reader", INFO_TEXT, INFO_NO_UNIT,
     "The feed and the name of the late reader with the highest lag; empty if none is late."},
    {0},
};
static const struct info_rows feeds_section_rows = {"Erasure", section_fields};
EXTENSION_ADD(info_rows, feeds_section_rows);
