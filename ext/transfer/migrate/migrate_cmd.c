/* synod migrate: the command line of a live migration from Redis or Valkey. */
#include "cli/clock.h"
#include "cli/commands.h"
#include "ext/transfer/migrate/migration.h"
#include "ext/transfer/migrate/mirror.h"
#include "ext/transfer/migrate/promote.h"
#include "ext/transfer/migrate/verify.h"
#include "cli/request.h"

#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#define SPOOL_LOCK_WAIT_MS 15000

static const char usage[] =
    "usage: synod migrate URL [options]\n"
    "       synod migrate URL --verify [--repair] [options]\n"
    "       synod migrate URL --promote [--reversible | --force] [options]\n"
    "       synod migrate URL --mirror [options]\n"
    "       synod migrate URL --switch-back [--force] [--without-synod] [options]\n"
    "       synod migrate URL --once [options]\n"
    "       synod migrate --abandon [options]\n\n"
    "Joins a running Redis or Valkey as a replica, copies its data, and applies its writes until\n"
    "the migration is promoted. Meanwhile other clients of synod can only read. After any\n"
    "interruption, run the same command again; it resumes, and applies each write exactly once.\n\n"
    "URL is redis://[[USER][:PASSWORD]@]HOST[:PORT][,HOST[:PORT]...][?master=NAME], or rediss://\n"
    "for TLS. The hosts are a master and its replicas, Sentinels, or nodes of a cluster.\n";

struct migrate_args {
    struct migrate_options options;
    struct source_options source;
    bool verify, repair, promote, force, abandon;
    bool reversible, mirror, switch_back, without_synod;
    uint64_t timeout_ms;
};

#define OTHER_ACTIONS "--verify --promote --switch-back"

static const struct option_rule rules[] = {
    {"--replace --scan --once --spool-max --psync-command",
     .excludes = OTHER_ACTIONS " --mirror --abandon"},
    {"--recopy", .excludes = OTHER_ACTIONS " --abandon"},
    {"--spool-dir", .excludes = OTHER_ACTIONS " --mirror"},
    {"--source-password-file --source-cacert --source-cert --source-key", .excludes = "--abandon"},
    {"--scan", .excludes = "--once"},
    {"--psync-command", .excludes = "--scan --once"},
    {"--timeout", OTHER_ACTIONS},
    {"--repair", "--verify"},
    {"--force", "--promote --switch-back"},
    {"--reversible", "--promote", .excludes = "--force"},
    {"--without-synod", "--switch-back"},
    {0},
};

static int parse(struct migrate_args *a, int argc, char **argv, int *urls)
{
    struct migrate_options *o = &a->options;
    const struct option table[] = {
        ADMIN_OPTION_AT(o->at),
        {"replace", OPTION_FLAG, &o->replace,
         .help = "Start even if synod has keys or functions, and delete all of them."},
        {"recopy", OPTION_FLAG, &o->recopy,
         .help = "Discard the progress of the migration and delete synod's keys, and copy all data "
                 "again, even from another source or one that has lost its keys. With --mirror, "
                 "delete the server's keys instead."},
        {"spool-dir", OPTION_TEXT, &o->spool_dir, .value = "DIR", .given = &o->has_chosen_spool_dir,
         .help = "The directory that buffers the source's dump and writes, without encryption. "
                 "Default: ./synod-migrate."},
        {"spool-max", OPTION_NUMBER, &o->spool_bytes_max, 1 << 20, 1ull << 50, .value = "SIZE",
         .unit = QUANTITY_BYTES,
         .help = "The limit on each source master's buffered writes, not counting its dump. "
                 "Default: 16 GiB."},
        {"psync-command", OPTION_TEXT, &o->psync_command, .value = "NAME",
         .help = "The name under which a hosted service offers PSYNC. Default: PSYNC."},
        {"scan", OPTION_FLAG, &o->scan,
         .help = "Copy with SCAN, DUMP and keyspace notifications, which guarantees less. By "
                 "default this happens only if the source refuses PSYNC."},
        {"once", OPTION_FLAG, &o->once,
         .help =
             "Copy the keys once with SCAN and DUMP, and then open synod for writes. This suits "
             "a source without PSYNC and keyspace notifications, such as Kvrocks. Stop its "
             "writers first. The exit status is 3 if keys were skipped or may be altered."},
        SOURCE_OPTIONS(&a->source),
        {"verify", OPTION_FLAG, &a->verify,
         .help = "Compare all keys of the source and synod, beside the running migration. The exit "
                 "status is 1 if keys differ, and otherwise 3 if some changed too often to be "
                 "compared."},
        {"repair", OPTION_FLAG, &a->repair, .help = "Copy differing keys again."},
        {"promote", OPTION_FLAG, &a->promote,
         .help = "Stop writes at the source, wait until the running migration has no lag, and "
                 "open synod for writes."},
        {"reversible", OPTION_FLAG, &a->reversible,
         .help = "Record synod's changes, so that --mirror needs no new copy."},
        {"mirror", OPTION_FLAG, &a->mirror,
         .help = "Keep the server at URL equal to synod, and stop its clients' writes. It must be "
                 "empty, or the source of --promote --reversible."},
        {"switch-back", OPTION_FLAG, &a->switch_back,
         .help = "Stop writes in synod, wait until the mirror at URL is complete, and open it for "
                 "writes."},
        {"without-synod", OPTION_FLAG, &a->without_synod,
         .help = "Open the mirror as it is, because synod is lost."},
        {"force", OPTION_FLAG, &a->force,
         .help = "With --promote, accept keys that could not be migrated, data beyond maxmemory, "
                 "and masters that are "
                 "unreachable or whose writes cannot be stopped. With --switch-back, accept that "
                 "the mirror lacks keys, functions or indexes."},
        {"timeout", OPTION_NUMBER, &a->timeout_ms, 100, 24 * 3600 * 1000, .value = "DURATION",
         .unit = QUANTITY_MILLISECONDS,
         .help = "How long to wait for the other side. Default: 30s."},
        {"abandon", OPTION_FLAG, &a->abandon,
         .help = "End the migration without promoting it, and delete its checkpoints and spool. "
                 "synod keeps the keys that it has, and accepts writes."},
        {0}};
    const struct options options = {usage, table, .rules = rules};
    return options_parse(&options, argc, argv, urls);
}

static int check(const struct migrate_args *a, const char *command, int urls)
{
    int actions = a->verify + a->promote + a->abandon + a->mirror + a->switch_back;
    if (actions > 1)
        return cli_usage(
            command, "give only one of --verify, --promote, --mirror, --switch-back and --abandon");
    if (urls > 1 || (urls == 0 && !a->abandon))
        return cli_usage(command,
                         "expected one argument: the source's URL, such as redis://host:6379");
    return EXIT_DONE;
}

/* A migration that is still running holds the lock until it notices the end. */
static void delete_spool(const char *path)
{
    uint64_t deadline_ms = clock_ms() + SPOOL_LOCK_WAIT_MS;
    int directory;
    if (access(path, F_OK) < 0) return;
    while ((directory = spool_directory_open(path)) < 0 && errno == EWOULDBLOCK &&
           clock_ms() < deadline_ms)
        sleep_ms(100);
    if (directory < 0 || !spool_directory_clear(directory))
        migrate_log("warning: cannot delete the spool in %s: %s; delete it yourself", path,
                    errno == EWOULDBLOCK ? "a process is still using it" : strerror(errno));
    if (directory >= 0) (void)close(directory);
}

static int abandon(const struct migrate_options *options)
{
    struct control control = {0};
    bool abandoned =
        retry_client_open(&control.client, options->at) && follow_mode_abandon(&control);
    control_close(&control);
    if (!abandoned) return EXIT_FAILED;
    delete_spool(options->spool_dir);
    puts("no migration is in progress now; synod accepts writes, and keeps the keys that it has");
    return EXIT_DONE;
}

static int cmd_migrate(int argc, char **argv)
{
    struct migrate_args a = {.options = {.psync_command = "PSYNC",
                                         .spool_dir = "./synod-migrate",
                                         .spool_bytes_max = 16ull << 30},
                             .timeout_ms = 30000};
    struct source source;
    char error[SOURCE_ERROR_MAX];
    int urls, status = parse(&a, argc, argv, &urls);
    if (status == EXIT_DONE) status = check(&a, argv[0], urls);
    if (status != EXIT_DONE) return status;
    if (a.abandon) return abandon(&a.options);
    if (!source_open(&source, argv[1], &a.source, error)) return cli_usage(argv[0], "%s", error);
    if (a.verify) return migrate_verify(&source, a.options.at, (uint32_t)a.timeout_ms, a.repair);
    if (a.promote)
        return migrate_promote(&source, a.options.at, (uint32_t)a.timeout_ms, a.force,
                               a.reversible);
    if (a.mirror) return migrate_mirror(&source, a.options.at, a.options.recopy);
    if (a.switch_back)
        return migrate_switch_back(&source, a.options.at, (uint32_t)a.timeout_ms, a.force,
                                   a.without_synod);
    return migrate_run(&a.options, &source);
}

static const struct subcommand migrate_subcommand = {
    "migrate", cmd_migrate, HELP_TRANSFER,
    "Copy a running Redis or Valkey, and follow it until you switch over"};
EXTENSION_ADD(subcommands, migrate_subcommand);
