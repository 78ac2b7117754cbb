/* The rows that jobs add to the core's tables of commands and INFO fields. */
#include "base/array.h"
#include "node/report/info_fields.h"
#include "redis/command/tables.h"

static const struct command commands[] = {
    LOCAL_COMMAND(
        "job", -2, CMD_CONTAINER, "jobs", "synod 0.1", "Depends on subcommand",
        "Groups the subcommands for jobs, which run map, combine and reduce steps on the nodes "
        "that hold the data",
        "", .traits = CMD_ACL_WRITE | CMD_ACL_DANGEROUS | CMD_CHECKS_ACCESS),
    LOCAL_SUBCOMMAND("cancel", "job", 3,
                     CMD_NOMULTI | CMD_NOBEGIN | CMD_NEEDS_CLUSTER | CMD_NOSCRIPT, "jobs",
                     "synod 0.1", "O(1)", "Cancels a job and discards its output", "name",
                     .traits = CMD_AUDITED),
    LOCAL_SUBCOMMAND(
        "forget", "job", 3, CMD_NOMULTI | CMD_NOBEGIN | CMD_NEEDS_CLUSTER | CMD_NOSCRIPT, "jobs",
        "synod 0.1", "O(1)", "Deletes an ended job and its result", "name", .traits = CMD_AUDITED),
    LOCAL_SUBCOMMAND("help", "job", 2, CMD_LOADING, "jobs", "synod 0.1", "O(1)",
                     "Returns the syntax and summary of each subcommand", ""),
    LOCAL_SUBCOMMAND("history", "job", 2, CMD_NOMULTI | CMD_NEEDS_CLUSTER | CMD_NOSCRIPT, "jobs",
                     "synod 0.1", "O(N) where N is the number of jobs",
                     "Returns the last 64 jobs that have ended", ""),
    LOCAL_SUBCOMMAND("list", "job", 2, CMD_NOMULTI | CMD_NEEDS_CLUSTER | CMD_NOSCRIPT, "jobs",
                     "synod 0.1", "O(N) where N is the number of jobs",
                     "Returns the jobs that have not ended", ""),
    LOCAL_SUBCOMMAND("log", "job", 3, CMD_NOMULTI | CMD_NEEDS_CLUSTER | CMD_NOSCRIPT, "jobs",
                     "synod 0.1", "O(N) where N is the number of lines",
                     "Returns the log lines of a job", "name", .traits = CMD_AUDITED),
    LOCAL_SUBCOMMAND(
        "result", "job", -3, CMD_NOMULTI | CMD_NEEDS_CLUSTER | CMD_NOSCRIPT, "jobs", "synod 0.1",
        "O(N) where N is the size of the result or page",
        "Returns the rows and notes of a job's result, or one page of them and the next cursor",
        "name [CURSOR cursor] [COUNT count]", .traits = CMD_AUDITED),
    LOCAL_SUBCOMMAND(
        "run", "job", -3, CMD_FENCE | CMD_NOMULTI | CMD_NOBEGIN | CMD_NEEDS_CLUSTER | CMD_NOSCRIPT,
        "jobs", "synod 0.1", "O(N), divided among the nodes; reads all keys of the database",
        "Runs a query over a snapshot of all keys, waits for it, and returns its result",
        "query [MATCH pattern] [TYPE type] [DB n] [SNAPSHOT id] [LIMITS limit value [limit value "
        "...]]",
        .traits = CMD_AUDITED),
    LOCAL_SUBCOMMAND("status", "job", 3, CMD_NOMULTI | CMD_NEEDS_CLUSTER | CMD_NOSCRIPT, "jobs",
                     "synod 0.1", "O(1)", "Returns the state and progress of a job", "name"),
    LOCAL_SUBCOMMAND(
        "submit", "job", -5,
        CMD_FENCE | CMD_NOMULTI | CMD_NOBEGIN | CMD_NEEDS_CLUSTER | CMD_NOSCRIPT, "jobs",
        "synod 0.1", "O(N), divided among the nodes; reads all keys of the database",
        "Starts a job and returns its id; repeating the same submission returns the same job",
        "name <MAP LUA source | MAP query | TASKS n LUA source> [COMBINE how] [REDUCE how] [MATCH "
        "pattern] [TYPE type] [DB n] [SNAPSHOT id] [INTO prefix [AS STRING | JSON | HASH] "
        "[REPLACE] | RETURN] [PARTITIONS n] [ARG name "
        "value] [LIMITS limit value [limit value ...]]",
        .traits = CMD_AUDITED),
    LOCAL_SUBCOMMAND("wait", "job", -3, CMD_NOMULTI | CMD_NEEDS_CLUSTER | CMD_NOSCRIPT, "jobs",
                     "synod 0.1", "O(1)",
                     "Waits for a job to end and returns its final state, or nil after the timeout",
                     "name [milliseconds]"),
};
static const size_t command_count = COUNT_OF(commands);
static const struct command_rows jobs_commands = {commands, &command_count, "jobs", "Jobs", "@job"};
EXTENSION_ADD(commands, jobs_commands);

static const struct info_field section_fields[] = {
    {"Jobs", INFO_SECTION, INFO_NO_UNIT, "Map and reduce tasks on this node."},
    {"job_tasks_max", INFO_GAUGE, INFO_NO_UNIT,
     "Task attempts that this node runs concurrently; 0 if it runs none."},
    {"job_tasks_running", INFO_GAUGE, INFO_NO_UNIT,
     "Task attempts of jobs that are running on this node.", .metric = "synod_job_tasks_running"},
    {"job_tasks_waiting", INFO_GAUGE, INFO_NO_UNIT,
     "Task attempts that wait for a free worker on this node."},
    {"job_output_bytes", INFO_GAUGE, INFO_BYTES, "Output of map tasks that this node holds."},
    {0},
};
static const struct info_rows jobs_section_rows = {"Limits", section_fields};
EXTENSION_ADD(info_rows, jobs_section_rows);
