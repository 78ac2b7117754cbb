/* `synod backup`: parses the command line, and runs one of the subcommands. */
#include "cli/backup/backup_cmd.h"

#include "base/array.h"
#include "cli/commands.h"
#include "cli/request.h"

#include <stdio.h>

static const char usage[] =
    "usage: synod backup create [--at HOST:PORT] [--no-wait] [--timeout DURATION]\n"
    "       synod backup list --from TARGET [--json]\n"
    "       synod backup verify --from TARGET [--encryption-key-file FILE]\n"
    "       synod backup prune --from TARGET [--keep N] [--keep-for DURATION] [--dry-run]\n"
    "       synod backup resolve --from TARGET\n"
    "\n"
    "A cluster whose nodes have a --backup-target takes full backups, ships its log and\n"
    "prunes by itself. `create` starts a full backup now, and waits until it is restorable.\n"
    "\n"
    "The other subcommands read the target and need no cluster. `list` shows the full backups\n"
    "and the restorable times. `verify` reads every object, names each one that is missing,\n"
    "truncated or altered, and rehearses a restore from each full backup. `prune` deletes the\n"
    "full backups that neither --keep nor --keep-for keeps, and the log that only they need.\n"
    "It may run while the cluster does, and always keeps the newest restorable backup.\n"
    "\n"
    "If two clusters have tried to continue one backup, it is disputed and nothing prunes it.\n"
    "`resolve` ends that. Stop the unwanted cluster first, or it objects again.\n";

static const struct verb {
    const char *name;
    int (*run)(const struct backup_request *q);
    const char *options; /* each with a space on both sides */
} verbs[] = {
    {"create", backup_create, " at no-wait timeout "},
    {"list", backup_list,
     " from backup-id cluster-id s3-endpoint s3-region s3-profile encryption-key-file "
     "encryption-key-command json "},
    {"verify", backup_verify,
     " from backup-id cluster-id s3-endpoint s3-region s3-profile encryption-key-file "
     "encryption-key-command "
     "trust-unsigned-until shallow "},
    {"prune", backup_prune,
     " from backup-id cluster-id s3-endpoint s3-region s3-profile encryption-key-file "
     "encryption-key-command keep "
     "keep-for "
     "dry-run "},
    {"resolve", backup_resolve,
     " from backup-id cluster-id s3-endpoint s3-region s3-profile encryption-key-file "
     "encryption-key-command "},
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

static int run_verb(const char *name, const struct option *table, const struct backup_request *q)
{
    struct suggestion nearest = {.typed = bytes_str(name)};
    for (const struct verb *v = verbs; v < verbs + COUNT_OF(verbs); v++) {
        suggest_offer(&nearest, v->name);
        if (strcmp(v->name, name) != 0) continue;
        for (const struct option *o = table; o->name; o++) {
            char word[64];
            snprintf(word, sizeof word, " %s ", o->name);
            if (*o->given && !strstr(v->options, word))
                return cli_usage(q->command, "%s does not accept --%s", name, o->name);
        }
        return v->run(q);
    }
    return cli_unknown(q->command, "subcommand", &nearest);
}

int cmd_backup(int argc, char **argv)
{
    struct backup_request q = {.command = argv[0], .timeout_s = 600};
    struct option table[] = {
        ADMIN_OPTION_AT(q.at),
        {"no-wait", OPTION_FLAG, &q.no_wait, .help = "For create: only start the backup."},
        {"timeout", OPTION_NUMBER, &q.timeout_s, 1, UINT32_MAX, .value = "DURATION",
         .unit = QUANTITY_SECONDS,
         .help = "For create: fail after this long without progress. The cluster keeps trying. "
                 "Default: 10m."},
        BACKUP_OPTIONS(q.args),
        KEY_OPTIONS(q.args.keys),
        {"shallow", OPTION_FLAG, &q.shallow,
         .help = "For verify: do not decode the elements of large values. That check needs scratch "
                 "space in TMPDIR or /var/tmp, up to the size of the database."},
        {"json", OPTION_FLAG, &q.json, .help = "For list: print JSON."},
        {"keep", OPTION_NUMBER, &q.keep, 1, CATALOG_FULLS_MAX, .value = "N",
         .help = "For prune: keep the newest N full backups. Default: none."},
        {"keep-for", OPTION_NUMBER, &q.keep_for_s, 1, UINT32_MAX, .value = "DURATION",
         .unit = QUANTITY_SECONDS,
         .help = "For prune: keep every restore point within this time before the newest one. "
                 "Default: none."},
        {"dry-run", OPTION_FLAG, &q.dry_run, .help = "For prune: only show what would be deleted."},
        {0},
    };
    bool given[COUNT_OF(table)] = {0};
    for (size_t i = 0; table[i].name; i++) table[i].given = &given[i];
    int arg_count;
    int status = options_parse(&(struct options){usage, table}, argc, argv, &arg_count);
    if (status != EXIT_DONE) return status;
    if (arg_count == 0)
        return cli_usage(argv[0], "missing subcommand: create, list, verify, prune or resolve");
    if (arg_count > 1) return cli_usage(argv[0], "unexpected argument '%s'", argv[2]);
    return run_verb(argv[1], table, &q);
}
