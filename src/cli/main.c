/* The entry point of `synod COMMAND ...`, which dispatches to the subcommand. */
#include "cli/commands.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/input.h"
#include "cli/completion.h"
#include "cli/options.h"
#include "cli/server/command_line.h"
#include "worker/fork_server.h"

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static int cmd_completion(int argc, char **argv);
static int cmd_help(int argc, char **argv);
static int cmd_version(int argc, char **argv);

static const char *const headings[HELP_SECTIONS] = {
    [HELP_RUN] = "Run a cluster",
    [HELP_DATA] = "Work with data",
    [HELP_MONITOR] = "Monitor and diagnose",
    [HELP_CHANGE] = "Change the cluster",
    [HELP_PROTECT] = "Protect data",
    [HELP_TRANSFER] = "Move data in and out",
    [HELP_HELP] = "Get help",
};

static const struct subcommand built_in[] = {
    {"init", cmd_init, HELP_RUN,
     "Prepare the hosts of a production cluster, or renew their certificates"},
    {"check", cmd_check, HELP_RUN, "Check a node's configuration without starting it"},
    {"server", cmd_server, HELP_RUN, "Run a node"},
    {"cluster", cmd_cluster, HELP_RUN, "Start, stop and disrupt a test cluster on this machine"},

    {"lock", cmd_lock, HELP_DATA, "Run a command while holding a lock with a fencing token"},
    {"explain", cmd_explain, HELP_DATA, "Run one command and show its path through the cluster"},

    {"status", cmd_status, HELP_MONITOR,
     "Show nodes, groups, leaders, replication lag and replica moves"},
    {"doctor", cmd_doctor, HELP_MONITOR,
     "Check a running cluster and print what to fix, most urgent first"},
    {"health", cmd_health, HELP_MONITOR,
     "Check a node's health, for container probes and rolling updates"},
    {"log", cmd_log, HELP_MONITOR, "Print or check the write-ahead log of a stopped node"},

    {"set", cmd_set, HELP_CHANGE, "Show or change the cluster-wide settings"},
    {"upgrade", cmd_upgrade, HELP_CHANGE, "Finish an upgrade, which ends the way back"},
    {"node", cmd_node, HELP_CHANGE, "List, drain and remove nodes"},
    {"group", cmd_group, HELP_CHANGE,
     "List, move, split and merge groups, or transfer their leadership"},

    {"key", cmd_key, HELP_PROTECT, "Create or use a master key for encryption at rest"},

    {"completion", cmd_completion, HELP_HELP, "Print the completion script for bash or zsh"},
    {"version", cmd_version, HELP_HELP, "Print the version"},
    {"help", cmd_help, HELP_HELP, "Print this list, or the help of one command"},
};

#define COMMANDS (COUNT_OF(built_in) + EXTENSION_COUNT(subcommands))

static const struct subcommand *subcommand_at(size_t i)
{
    for (size_t at = 0;; at++) {
        const char *next = at < COUNT_OF(built_in) ? built_in[at].name : "";
        EXTENSION_FOR_EACH (subcommands, added)
            if (strcmp(added->before ? added->before : "", next) == 0 && i-- == 0) return added;
        ASSERT(at < COUNT_OF(built_in));
        if (i-- == 0) return &built_in[at];
    }
}

static const struct option no_options[] = {{0}};

/* Runs the command `name` with the arguments argv[1..]. Overwrites argv[0]. */
static int run(const char *name, int argc, char **argv)
{
    struct suggestion nearest = {.typed = bytes_str(name + strspn(name, "-"))};
    for (size_t i = 0; i < COMMANDS; i++) {
        suggest_offer(&nearest, subcommand_at(i)->name);
        if (strcmp(subcommand_at(i)->name, name) != 0) continue;
        char typed[64];
        snprintf(typed, sizeof typed, "synod %s", name);
        argv[0] = typed;
        return subcommand_at(i)->run(argc, argv);
    }
    if (strcmp(name, "sim") == 0) {
        fputs("synod: 'sim' is the separate program synod-sim; `make` builds it\n", stderr);
        return EXIT_USAGE;
    }
    if (strcmp(name, "demo") == 0) {
        fputs("synod: the demo is part of the source tree; run `make run` there\n", stderr);
        return EXIT_USAGE;
    }
    return cli_usage("synod", "unknown command '%s'%s", name, suggest_hint(&nearest, ""));
}

static int cmd_help(int argc, char **argv)
{
    int count;
    int status = options_parse(&(struct options){"usage: synod help [COMMAND]\n", no_options}, argc,
                               argv, &count);
    if (status != EXIT_DONE) return status;
    if (count > 1) return cli_usage(argv[0], "unexpected argument '%s'", argv[2]);
    if (count) return run(argv[1], 2, (char *[]){NULL, "--help", NULL});
    puts("usage: synod COMMAND [options]");
    for (enum help_section section = 0; section < HELP_SECTIONS; section++) {
        const char *heading = headings[section];
        for (size_t i = 0; i < COMMANDS; i++) {
            if (subcommand_at(i)->section != section) continue;
            if (heading) printf("\n%s:\n", heading);
            heading = NULL;
            printf("  %-10s  %s\n", subcommand_at(i)->name, subcommand_at(i)->help);
        }
    }
    puts("\nRun `synod COMMAND --help` for the options of a command.");
    return EXIT_DONE;
}

static int cmd_version(int argc, char **argv)
{
    int status =
        options_parse(&(struct options){"usage: synod version\n", no_options}, argc, argv, NULL);
    if (status == EXIT_DONE) puts("synod " SYNOD_VERSION);
    return status;
}

static int cmd_completion(int argc, char **argv)
{
    static const char usage[] =
        "usage: synod completion bash|zsh\n\n"
        "Prints a script that completes commands, options and their values. The Debian package\n"
        "installs both. Otherwise, add `source <(synod completion bash)` to ~/.bashrc, or save "
        "the\n"
        "script for zsh as _synod in a directory of $fpath.\n";
    int count;
    int status = options_parse(&(struct options){usage, no_options, .subcommands = "bash zsh"},
                               argc, argv, &count);
    if (status != EXIT_DONE) return status;
    if (count > 1) return cli_usage(argv[0], "unexpected argument '%s'", argv[2]);
    bool zsh = strcmp(argv[1], "zsh") == 0;
    completion_print_head(zsh);
    printf("    'synod' | 'synod help') words_='");
    for (size_t i = 0; i < COMMANDS; i++) printf("%s ", subcommand_at(i)->name);
    puts("' ;;");
    for (size_t i = 0; i < COMMANDS; i++)
        (void)run(subcommand_at(i)->name, 2, (char *[]){NULL, OPTIONS_COMPLETION_ARGUMENT, NULL});
    completion_print_tail(zsh);
    return EXIT_DONE;
}

/* Returns the exit status of a command that has succeeded, which depends on whether all of its
 * output was written. A reader that has closed the pipe, such as `head`, needs no message. The
 * status is then the one that shells report for SIGPIPE. */
static int finish_output(void)
{
    /* The errno of an earlier failed write is no longer known. */
    int error = fflush(stdout) != 0 ? errno : 0;
    struct pollfd out = {.fd = STDOUT_FILENO};
    if (!ferror(stdout)) return EXIT_DONE;
    if (error == EPIPE || (poll(&out, 1, 0) > 0 && out.revents & (POLLERR | POLLHUP)))
        return 128 + SIGPIPE;
    if (error) return cli_fail("cannot write to standard output: %s", strerror(error));
    return cli_fail("cannot write to standard output; check that its disk is not full");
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

    /* Applications may have the same password with its final newline, so a node needs both. */
    input_trim_variables("SYNOD_*", "SYNOD_REQUIREPASS");
    input_trim_variables("*_SYNOD_S3_*", ""); /* with the prefix of an S3 profile */
    input_trim_variables("*AWS_*", "");
    if (strcmp(name, "server") == 0) argv = command_line_hide_secrets(argc, argv);
    int status = run(name, argc - 1, argv + 1);
    /* A node's output is its log. A line that was lost long ago does not make its shutdown fail. */
    bool is_log = strcmp(name, "server") == 0 && status == EXIT_DONE;
    return (status == EXIT_DONE || status == OPTIONS_HELP_SHOWN) && !is_log ? finish_output()
                                                                            : status;
}
