/* `synod backup`: parses the command line, and runs one of the subcommands. */
#include "features/backup/cli/backup_cmd.h"

#include "base/array.h"
#include "cli/commands.h"
#include "cli/request.h"

#include <stdio.h>

static const char usage[] =
    "usage: synod backup create [--at HOST:PORT] [--no-wait] [--timeout DURATION]\n"
    "       synod backup list --from TARGET [--json]\n"
    "       synod backup verify --from TARGET [--encryption-key-file FILE]\n"
    "       synod backup prune --from TARGET [--keep N] [--keep-for DURATION] [--dry-run | --yes]\n"
    "       synod backup resolve --from TARGET\n"
    "\n"
    "A cluster whose nodes have a --backup-target takes full backups, ships its log and\n"
    "prunes by itself. `create` starts a full backup now, and waits until it is restorable.\n"
    "\n"
    "The other subcommands read the target and need no cluster. `list` shows the full backups\n"
    "and the restorable times. `verify` reads every object, names each one that is missing,\n"
    "truncated or altered, rehearses a restore from each full backup, and records the times\n"
    "that fail. `prune` deletes the full backups that neither --keep nor --keep-for keeps, and\n"
    "the log that only they need. It lists them, and asks first.\n"
    "It may run while the cluster does, and always keeps the newest restorable backup.\n"
    "\n"
    "If two clusters have tried to continue one backup, it is disputed and nothing prunes it.\n"
    "`resolve` ends that. Stop the unwanted cluster first, or it objects again.\n"
    "It also ends the warning about lost restore points.\n";

static const struct verb {
    const char *name;
    int (*run)(const struct backup_request *q);
} verbs[] = {
    {"create", backup_create}, {"list", backup_list},       {"verify", backup_verify},
    {"prune", backup_prune},   {"resolve", backup_resolve},
};

const char *backup_bytes_format(uint64_t bytes, char out[BACKUP_BYTES_SIZE])
{
    static const char *const units[] = {"B", "KiB", "MiB", "GiB", "TiB"};
    size_t unit = 0;
    double value = (double)bytes;
    for (; value >= 1024 && unit + 1 < COUNT_OF(units); unit++) value /= 1024;
    snprintf(out, BACKUP_BYTES_SIZE, "%.*f %s", unit > 0, value, units[unit]);
    return out;
}

static int cmd_backup(int argc, char **argv)
{
    struct backup_request q = {.command = argv[0], .timeout_s = 600};
    const struct option table[] = {
        ADMIN_OPTION_AT(q.at),
        {"no-wait", OPTION_FLAG, &q.no_wait, .help = "Only start the backup."},
        {"timeout", OPTION_NUMBER, &q.timeout_s, 1, UINT32_MAX, .value = "DURATION",
         .unit = QUANTITY_SECONDS,
         .help = "Fail after this long without progress. The cluster keeps trying. "
                 "Default: 10m."},
        BACKUP_OPTIONS(q.args),
        KEY_OPTIONS(q.args.keys),
        {"shallow", OPTION_FLAG, &q.shallow,
         .help = "Do not decode the elements of large values. That check needs scratch "
                 "space in TMPDIR or /var/tmp, up to the size of the database."},
        OPTION_JSON(q.json),
        {"keep", OPTION_NUMBER, &q.keep, 1, CATALOG_FULLS_MAX, .value = "N",
         .help = "Keep the newest N full backups. Default: none."},
        {"keep-for", OPTION_NUMBER, &q.keep_for_s, 1, UINT32_MAX, .value = "DURATION",
         .unit = QUANTITY_LONG_SECONDS,
         .help = "Keep every restore point within this time before the newest one. "
                 "Default: none."},
        {"dry-run", OPTION_FLAG, &q.dry_run, .help = "Only show what would be deleted."},
        {"yes", OPTION_FLAG, &q.yes, .help = "Delete restore points without asking."},
        {0},
    };
    int arg_count;
    static const struct option_rule rules[] = {
        {"--at --no-wait --timeout", "create"},
        {"--from --backup-id --cluster-id --s3-endpoint --s3-region --s3-profile " KEY_OPTION_NAMES,
         .excludes = "create"},
        {"--json", "list"},
        {"--trust-unsigned-until --shallow", "verify"},
        {"--keep --keep-for --dry-run --yes", "prune"},
        {"--yes", .excludes = "--dry-run"},
        {"--timeout", .excludes = "--no-wait"},
        {0},
    };
    const struct options options = {usage, table, .subcommands = "create list verify prune resolve",
                                    .rules = rules};
    int status = options_parse(&options, argc, argv, &arg_count);
    if (status != EXIT_DONE) return status;
    if (arg_count > 1) return cli_usage(argv[0], "unexpected argument '%s'", argv[2]);
    const struct verb *v = verbs;
    while (strcmp(v->name, argv[1]) != 0) v++;
    return v->run(&q);
}

static const struct subcommand backup_subcommand = {
    "backup", cmd_backup, HELP_PROTECT, "Create, list, verify and prune backups", .before = "key"};
EXTENSION_ADD(subcommands, backup_subcommand);
