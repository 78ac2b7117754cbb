/* The entry point of `synod COMMAND ...`, which dispatches to the subcommand. */
#include "cli/commands.h"
#include "base/array.h"
#include "cli/options.h"
#include "job/fork_server.h"

#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

struct command {
    const char *name;
    int (*run)(int argc, char **argv);
    const char *help;
};

static int cmd_help(int argc, char **argv);
static int cmd_version(int argc, char **argv);

static const struct command commands[] = {
    {"server", cmd_server, "Run a node"},
    {"cluster", cmd_cluster, "Start, stop and disrupt a test cluster on this machine"},
    {"status", cmd_status, "Show nodes, groups, leaders, replication lag and moves in progress"},
    {"doctor", cmd_doctor, "Check a running cluster and print what to fix, most urgent first"},
    {"health", cmd_health, "Check a node's health, for container probes and rolling updates"},
    {"history", cmd_history, "Show the outages, errors, events and metrics of the last week"},
    {"node", cmd_node, "List, drain and remove nodes"},
    {"group", cmd_group,
     "List, move, split, merge and recover groups, or transfer their leadership"},
    {"rebalance", cmd_rebalance, "Show the replica moves that are in progress or planned"},
    {"set", cmd_set, "Change a cluster-wide setting"},
    {"backup", cmd_backup, "Create, list, verify and prune backups"},
    {"erase", cmd_erase, "Remove deleted data from the disks of all nodes"},
    {"job", cmd_job, "Run map-reduce jobs and aggregate queries inside the cluster"},
    {"restore", cmd_restore, "Restore a backup to a point in time"},
    {"standby", cmd_standby, "Show the lag of a standby cluster, or promote it"},
    {"export", cmd_export, "Write a consistent copy of the database to a Redis dump (RDB) file"},
    {"import", cmd_import, "Load a Redis or Valkey dump (RDB) file or append-only files (AOF)"},
    {"migrate", cmd_migrate, "Copy a running Redis or Valkey, and follow it until you switch over"},
    {"link", cmd_link, "Forward a stream or a change feed to another cluster, exactly once"},
    {"lock", cmd_lock, "Run a command while holding a lock with a fencing token"},
    {"bench", cmd_bench, "Generate load and measure throughput and latency"},
    {"explain", cmd_explain, "Run one command and show its path through the cluster"},
    {"log", cmd_log, "Print or check the write-ahead log of a stopped node"},
    {"key", cmd_key, "Create or use a master key for encryption at rest"},
    {"version", cmd_version, "Print the version"},
    {"help", cmd_help, "Print this list"},
};

#define COMMANDS (COUNT_OF(commands))

static int cmd_help(int argc, char **argv)
{
    (void)argc;
    (void)argv;
    puts("usage: synod COMMAND [options]\n\nCommands:");
    for (size_t i = 0; i < COMMANDS; i++)
        printf("  %-10s %s\n", commands[i].name, commands[i].help);
    puts("\nRun `synod COMMAND --help` for the options of a command.");
    return EXIT_DONE;
}

static int cmd_version(int argc, char **argv)
{
    (void)argc;
    (void)argv;
    puts("synod " SYNOD_VERSION);
    return EXIT_DONE;
}

int main(int argc, char **argv)
{
    if (argc < 2) {
        fputs("synod: missing command; see `synod help`\n", stderr);
        return EXIT_USAGE;
    }
    const char *name = argv[1];
    if (strcmp(name, FORK_SERVER_ARGUMENT) == 0)
        return fork_server_main(); /* Internal: a node starts its job fork server this way. */
    if (strcmp(name, "--help") == 0 || strcmp(name, "-h") == 0) name = "help";
    if (strcmp(name, "--version") == 0 || strcmp(name, "-v") == 0) name = "version";
    /* Files hold data and password hashes. RocksDB and fopen take their modes from the umask.
     * `synod lock` writes no files, and its command must inherit the user's umask. */
    if (strcmp(name, "lock") != 0) umask(S_IRWXG | S_IRWXO);
    signal(SIGPIPE, SIG_IGN); /* Report a closed connection as EPIPE instead of dying. */

    for (size_t i = 0; i < COMMANDS; i++) {
        if (strcmp(commands[i].name, name) != 0) continue;
        char typed[64];
        snprintf(typed, sizeof typed, "synod %s", name);
        argv[1] = typed;
        int status = commands[i].run(argc - 1, argv + 1);
        if (fflush(stdout) != 0 && status == EXIT_DONE)
            status = cli_fail("cannot write to standard output; check that the disk is not full");
        return status == OPTIONS_HELP_SHOWN ? EXIT_DONE : status;
    }
    if (strcmp(name, "sim") == 0 || strcmp(name, "demo") == 0) {
        fprintf(stderr, "synod: '%s' is the separate program synod-%s; `make` builds it\n", name,
                name);
        return EXIT_USAGE;
    }
    struct suggestion nearest = {.typed = bytes_str(name + strspn(name, "-"))};
    for (size_t i = 0; i < COMMANDS; i++) suggest_offer(&nearest, commands[i].name);
    return cli_usage("synod", "unknown command '%s'%s", name, suggest_hint(&nearest, ""));
}
