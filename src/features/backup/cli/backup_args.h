/* The options and the time format that `synod backup` and `synod restore` share, and the opening of
 * the archive that the options name. The functions block, and print their errors on stderr. */
#ifndef SYNOD_FEATURES_BACKUP_CLI_BACKUP_ARGS_H
#define SYNOD_FEATURES_BACKUP_CLI_BACKUP_ARGS_H

#include "object_store/target.h"
#include "features/backup/archive/damage.h"
#include "cli/key_options.h"

/* The values of the options; NULL if not given. */
struct backup_args {
    const char *from, *backup_id, *s3_endpoint, *s3_region, *s3_profile, *trust_until;
    struct key_source keys; /* filled in by KEY_OPTIONS(args.keys) */
};

/* The entries of an option table that select an archive. `args` is a struct backup_args. */
/* clang-format off */
#define BACKUP_OPTIONS(args)                                                                       \
    {"from", OPTION_TEXT, &(args).from, .value = "TARGET",                                         \
     .help = "The cluster's --backup-target: a directory or s3://BUCKET/PREFIX. Required."},       \
    {"backup-id", OPTION_TEXT, &(args).backup_id, .value = "ID",                                   \
     .help = "The backup to use, as `synod status` and `synod backup list` show it. Default: "     \
             "the only one in the target."},                                                       \
    {"cluster-id", OPTION_TEXT, &(args).backup_id, .value = "ID",                                  \
     .help = "Another name for --backup-id. Default: none."},                                      \
    {"s3-region", OPTION_TEXT, &(args).s3_region, .value = "NAME",                                 \
     .help = "The bucket's region. Default: AWS_REGION, or us-east-1."},                           \
    {"s3-profile", OPTION_TEXT, &(args).s3_profile, .value = "NAME",                               \
     .help = "Read NAME_AWS_ACCESS_KEY_ID instead of AWS_ACCESS_KEY_ID, and likewise all other "   \
             "variables for the bucket. Default: none."},                                          \
    {"s3-endpoint", OPTION_TEXT, &(args).s3_endpoint, .value = "URL",                              \
     .help = "The S3-compatible server. Default: AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, or "       \
             "Amazon S3."},                                                                        \
    {"trust-unsigned-until", OPTION_TEXT, &(args).trust_until, .value = "TIME",                    \
     .help = "With a master key, accept the part of the backup up to this time although the key "  \
             "does not authenticate it. Give the time at which the cluster turned encryption on. " \
             "Default: none."}
/* clang-format on */

/* An open archive. It owns the store, the keys, the catalog and the record of losses. {0} is
 * closed. */
struct backup_source {
    struct archive archive;
    struct catalog *catalog;
    struct archive_damage damage;
    bool lacks_damage; /* The record could not be read, which must not prevent a restore. */
};

/* Opens the target, loads the keys, selects the cluster and loads its catalog. `command` is the
 * subcommand's full name. Returns an exit status, and leaves *source closed after an error. */
int backup_source_open(const char *command, const struct backup_args *args,
                       struct backup_source *source);
void backup_source_close(struct backup_source *source);

#define BACKUP_CLUSTERS_MAX 1024

struct backup_clusters {
    uint64_t id[BACKUP_CLUSTERS_MAX];
    size_t count;
};

/* The first part of backup_source_open: opens the target and loads the keys. Finds the cluster that
 * --cluster-id names, or else all clusters in the target. It is an error if there is none. */
int backup_source_find(const char *command, const struct backup_args *args,
                       struct backup_source *source, struct backup_clusters *clusters);
/* The second part: loads the catalog of one cluster in place of any earlier one. The source stays
 * open after an error. */
int backup_source_load(struct backup_source *source, uint64_t cluster);

/* ---- times ---- */

/* The sentence for --help that describes the forms of a time. */
#define BACKUP_TIME_HELP                                                                           \
    "TIME is a date and time with a zone (2026-03-01T14:30:00Z, '2026-03-01 15:30:00.250 "         \
    "+01:00'), a Unix time in seconds or milliseconds, or a duration such as '10m ago'."

/* Parses a time in one of the forms of BACKUP_TIME_HELP into Unix milliseconds. A time without a
 * zone is rejected, because a wrong guess would restore the wrong data. Prints nothing. */
bool backup_time_parse(const char *text, int64_t now_ms, int64_t *ms);

/* Sets *ms to the restore point that `to`, the value of --to, names. NULL and "latest" name the
 * newest one. Returns an exit status. If the time is not restorable, the error names the nearest
 * times that are. */
int backup_restore_point(const char *command, const struct catalog *catalog, const char *to,
                         int64_t *ms);

struct replay_result;
/* Prints a warning if a successful replay to `wanted_ms` had to avoid damage. */
void backup_warn_of_damage(const struct replay_result *result, int64_t wanted_ms);

/* Returns the options that name the target. They point into `args`. */
struct target_options backup_args_target(const struct backup_args *args);

#endif
