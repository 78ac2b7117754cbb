/* synod restore: writes a restore point into the data directory of a node of a new cluster
 * (docs/how-to/recover.md). It needs no running node. With --at, it copies
 * keys into a running cluster instead (partial.h). */
#include "features/backup/archive/clock_shift.h"
#include "base/date.h"
#include "features/backup/archive/dispute.h"
#include "features/backup/archive/replay.h"
#include "features/backup/archive/sizes.h"
#include "object_store/target.h"
#include "base/mem.h"
#include "features/backup/cli/backup_args.h"
#include "features/backup/cli/partial.h"
#include "cli/server/restore_dir.h"
#include "features/backup/cli/restore_layout.h"
#include "cli/clock.h"
#include "cli/commands.h"
#include "cli/progress.h"
#include "crypto/keyring.h"
#include "host/host.h"
#include "node/cluster/restored.h"
#include "node/core/memory_budget.h"
#include "redis/command/database.h"
#include "shard/key_layout.h"
#include "shard/sweep.h"

#include <jemalloc/jemalloc.h>
#include <inttypes.h>
#include <limits.h>

#define MEMORY_DEFAULT_MIB 256

static const char usage[] =
    "usage: synod restore --from TARGET [--to TIME] --dir DIR [options]\n"
    "       synod restore --from TARGET --to TIME --at HOST:PORT [options]\n\n"
    "With --dir, writes the database as it was at TIME into an empty data directory. Run it\n"
    "with the same TIME for each initial node of a new cluster, and then start the nodes as for\n"
    "any new cluster. With --nodes and --node, each node restores only its own groups; all other\n"
    "options must then be the same too. Without them, each node needs space for the whole\n"
    "database until it starts. If master keys are given, the first one encrypts the directory.\n"
    "With --standby, the new cluster is read-only and keeps following the backup, until\n"
    "`synod standby promote`.\n\n"
    "With --at, copies keys as they were at TIME into a running cluster, and deletes no other\n"
    "keys. This needs scratch space in TMPDIR or /var/tmp, up to the size of the database.\n";

struct restore_args {
    struct backup_args backup;
    bool if_empty, force, standby;
    const char *to, *dir;
    uint64_t memory_mib;
    struct partial_options partial;
    struct layout_args layout;
};

static bool wants_newest(const struct restore_args *args)
{
    return !args->to || strcmp(args->to, "latest") == 0;
}

/* A quarter of the memory budget sorts the log. The rest is for the data objects that are being
 * read, the engine's cache and its compactions. */
static struct replay_options replay_options_of(const struct restore_args *args,
                                               const struct backup_source *source, int64_t to_ms)
{
    return (struct replay_options){.catalog = source->catalog,
                                   .to_ms = to_ms,
                                   .checks_values = !args->force || !args->dir,
                                   .accepts_earlier = args->force && wants_newest(args),
                                   .batch_bytes = (args->memory_mib << 20) / 4};
}

/* ---- restoring into a data directory ---- */

struct restore {
    const struct restore_args *args;
    struct backup_source *source;
    int64_t to_ms;
    struct initial_layout layout; /* Without --nodes, it has no nodes, and the old groups. */
    struct host *host;
    struct keyring *keyring;
    struct engine *engine;
    struct progress_bar bar;
    struct restored_summary summary;
    char error[REPLAY_ERROR_MAX];
};

static bool show_replay(void *ctx, uint64_t done_bytes, uint64_t total_bytes)
{
    struct restore *r = ctx;
    progress_update(&r->bar, done_bytes, total_bytes, "%.1f of %.1f MB", (double)done_bytes / 1e6,
                    (double)total_bytes / 1e6);
    return true;
}

static void show_survey(void *ctx, uint32_t slots)
{
    struct restore *r = ctx;
    progress_update(&r->bar, slots, ARCHIVE_SLOTS, "%u of %u slots", slots, ARCHIVE_SLOTS);
}

static bool plan_layout(struct restore *r)
{
    struct object_error error;
    r->layout = r->args->layout.cluster;
    if (backup_find_sizes(r->source->catalog, r->to_ms, &r->layout, &error) != ARCHIVE_OK) {
        snprintf(r->error, sizeof r->error, "%.*s", (int)sizeof r->error - 1, error.text);
        return false;
    }
    if (r->layout.node_count) initial_layout_plan(&r->layout, (uint32_t)r->args->layout.groups);
    return true;
}

static bool check_space(struct restore *r)
{
    int64_t free_bytes = io_disk_free_bytes(host_io(r->host));
    if (free_bytes >= 0) free_bytes += (int64_t)r->engine->ops->disk_bytes(r->engine);
    return r->args->force || restore_layout_fits(&r->layout, r->args->layout.id, free_bytes,
                                                 r->args->dir, r->error, sizeof r->error);
}

/* Locks the directory, marks it as incomplete, and opens its engine, which is new or that of an
 * earlier attempt. */
static bool open_directory(struct restore *r)
{
    const char *dir = r->args->dir;
    char path[PATH_MAX];
    r->host = host_new(&(struct host_options){.data_dir = dir, .backend = HOST_EPOLL}, r->error,
                       sizeof r->error);
    if (!r->host || !restore_dir_begin(host_io(r->host), dir, r->source->archive.keys, r->error,
                                       sizeof r->error))
        return false;
    /* The keyring owns the master keys from here on. The catalog keeps borrowing them. */
    struct master_keys *masters = r->source->archive.keys;
    r->source->archive.keys = NULL;
    if (!keyring_open(host_io(r->host), masters, &r->keyring, r->error, sizeof r->error)) {
        size_t size = strlen(r->error);
        snprintf(r->error + size, sizeof r->error - size, "\nTo start over, empty '%s'.", dir);
        return false;
    }
    snprintf(path, sizeof path, "%s/engine", dir);
    struct engine_rocks_options options = {.path = path,
                                           .cache_bytes = (r->args->memory_mib << 20) / 16,
                                           .keyring = r->keyring,
                                           .class_of = keys_database_bit,
                                           .due_of = sweep_row_due_ms,
                                           .small_reserve = true};
    r->engine = engine_rocks_open(&options, r->error, sizeof r->error);
    if (!r->engine && restore_dir_start_over(dir, r->error, sizeof r->error))
        r->engine = engine_rocks_open(&options, r->error, sizeof r->error);
    return r->engine && check_space(r);
}

static bool write_rows(struct restore *r)
{
    struct replay_options replay = replay_options_of(r->args, r->source, r->to_ms);
    struct replay_result result;
    replay.engine = r->engine;
    replay.continues = true;
    replay.layout = r->layout.node_count ? &r->layout : NULL;
    replay.node = r->args->layout.id;
    replay.progress = show_replay;
    replay.ctx = r;
    char *source = r->args->standby ? target_absolute(r->args->backup.from) : NULL;
    replay.standby_source = source;
    char access[TARGET_ACCESS_MAX];
    struct target_options target = backup_args_target(&r->args->backup);
    (void)target_access(&target, access); /* replay_run rejects one that fills the buffer. */
    replay.standby_endpoint = access;
    progress_begin(&r->bar, stderr, "restoring");
    bool good = replay_run(&replay, &result);
    progress_end(&r->bar, true);
    mem_free(source);
    if (!good) {
        memcpy(r->error, result.error, sizeof r->error);
        return false;
    }
    if (result.has_continued) puts("continued an earlier restore");
    backup_warn_of_damage(&result, r->to_ms);
    r->to_ms = result.to_ms;
    struct restored_point point = {.cluster = r->source->archive.cluster,
                                   .time_ms = r->to_ms,
                                   .now_ms = result.now_ms,
                                   .layout = replay.layout,
                                   .node = replay.node,
                                   .progress = show_survey,
                                   .ctx = r};
    progress_begin(&r->bar, stderr, "counting");
    good = restored_prepare(r->engine, &point, &r->summary, r->error, sizeof r->error);
    if (good) show_survey(r, ARCHIVE_SLOTS);
    progress_end(&r->bar, true);
    return good;
}

static int restore_directory(const struct restore_args *args, struct backup_source *source,
                             int64_t to_ms)
{
    struct restore r = {.args = args, .source = source, .to_ms = to_ms};
    char time[DATE_SIZE];
    uint64_t began_ms = clock_ms();
    bool good = restore_dir_check_free(args->dir, r.error, sizeof r.error) && plan_layout(&r) &&
                open_directory(&r) && write_rows(&r);
    if (r.engine) engine_close(r.engine);
    good = good && restore_dir_finish(host_io(r.host), args->dir, r.error, sizeof r.error);
    keyring_free(r.keyring);
    if (r.host) host_free(r.host);
    if (good && r.layout.node_count) restore_layout_print(&r.layout, args->layout.id);
    initial_layout_deinit(&r.layout);
    if (!good) return cli_fail("%s", r.error);
    printf("restored %" PRIu64 " keys, %.1f MB, from backup %016" PRIx64 " to %s in %.1f s\n"
           "fingerprint %016" PRIx64 "; it must be the same on all initial nodes\n",
           r.summary.keys, (double)r.summary.live_bytes / 1e6, source->archive.cluster,
           date_format(r.to_ms, DATE_EXACT, time), (double)(clock_ms() - began_ms) / 1000,
           r.summary.fingerprint);
    if (args->standby)
        puts("the new cluster is a standby; all its nodes need access to this backup target");
    if (r.summary.needs_password)
        puts("the cluster had --requirepass, which is in no backup; start all nodes with it");
    if (r.summary.databases > DATABASE_COUNT)
        printf("database %u has keys, so start all nodes with --databases %u or more\n",
               r.summary.databases - 1u, r.summary.databases);
    return EXIT_DONE;
}

/* ---- the command ---- */

static int check_arguments(const char *command, const struct restore_args *a)
{
    if (*a->partial.address && !a->to)
        return cli_usage(command, "--at needs --to, a time at which the keys were intact");
    if (!*a->partial.address && !a->dir)
        return cli_usage(command, "missing --dir, the data directory to create, or --at, a node of "
                                  "a running cluster");
    return EXIT_DONE;
}

/* Fails if the restore point with the requested time may hold the data of another moment. */
static int check_clock(const struct restore_args *a, const struct catalog *catalog, int64_t to_ms)
{
    struct clock_shift shift;
    struct object_error error;
    char wanted[DATE_SIZE], other[DATE_SIZE], remedy[160];
    if (a->force || !a->to || strcmp(a->to, "latest") == 0) return EXIT_DONE;
    enum archive_result result = clock_shift_find(catalog, to_ms, clock_wall_ms(), &shift, &error);
    if (result == ARCHIVE_END) return EXIT_DONE;
    if (result != ARCHIVE_OK) return cli_fail("%s", error.text);
    if (shift.was_unset)
        return cli_fail("cannot restore to %s: the cluster's clocks were not set, so the restore "
                        "point with this time may hold newer data; choose a time before the "
                        "cluster was started with such clocks, or add --force",
                        date_format(to_ms, DATE_EXACT, wanted));
    int64_t point_ms = to_ms <= clock_wall_ms() ? clock_shift_point_ms(&shift, to_ms) : 0;
    if (point_ms)
        snprintf(remedy, sizeof remedy, "for the data of about that moment, use --to %s --force",
                 date_format(point_ms, DATE_EXACT, other));
    else if (shift.trusted_ms)
        snprintf(remedy, sizeof remedy, "choose %s or earlier, or add --force",
                 date_format(shift.trusted_ms, DATE_EXACT, other));
    else
        snprintf(remedy, sizeof remedy, "use --to latest, or add --force");
    return cli_fail("cannot restore to %s: the cluster's clocks were ahead, so the restore point "
                    "with this time may hold older data; %s",
                    date_format(to_ms, DATE_EXACT, wanted), remedy);
}

static int parse_arguments(struct restore_args *a, int argc, char **argv)
{
    const struct option table[] = {
        BACKUP_OPTIONS(a->backup),
        {"to", OPTION_TEXT, &a->to, .value = "TIME",
         .help = "The time to restore. " BACKUP_TIME_HELP " Default: the newest restore point."},
        {"dir", OPTION_TEXT, &a->dir, .value = "DIR",
         .help = "The data directory to create. It must be missing or empty, or be left by a "
                 "restore that did not finish, which then continues. Default: none."},
        LAYOUT_OPTIONS(a->layout),
        {"standby", OPTION_FLAG, &a->standby,
         .help = "Create a standby: a read-only cluster that continues the restore as "
                 "the backup grows."},
        {"at", OPTION_ADDRESS, a->partial.address, .value = "HOST:PORT",
         .help = "The client address of any node of the running cluster that receives the keys. "
                 "Default: none."},
        {"match", OPTION_TEXT, &a->partial.match, .value = "PATTERN",
         .help = "Restore only the keys that match this pattern, as for KEYS. Default: "
                 "all keys."},
        {"db", OPTION_NUMBER, &a->partial.db, 0, UINT8_MAX, .value = "N",
         .given = &a->partial.has_db,
         .help = "Restore only this database. Default: all databases."},
        {"replace", OPTION_FLAG, &a->partial.replace,
         .help = "Overwrite keys that exist. By default they are left unchanged."},
        {"into-db", OPTION_NUMBER, &a->partial.into_db, 0, UINT8_MAX, .value = "N",
         .given = &a->partial.has_into_db,
         .help = "Write the keys into this database, without search indexes. Default: their own."},
        {"dry-run", OPTION_FLAG, &a->partial.dry_run,
         .help = "Change nothing, but count the keys and list those that exist."},
        {"skipped-file", OPTION_TEXT, &a->partial.skipped_file, .value = "FILE",
         .help = "List all keys that exist, and are therefore skipped, in this new file. Default: "
                 "print the first 100."},
        {"force", OPTION_FLAG, &a->force,
         .help = "Restore even if the result may have less data than expected, or the disk seems "
                 "too small. Without it, such a restore explains the reason and fails."},
        {"memory", OPTION_NUMBER, &a->memory_mib, BUDGET_MIN >> 20, 1u << 24, .value = "SIZE",
         .unit = QUANTITY_MIB,
         .help =
             "The memory budget of the restore. More memory speeds up a long log. Default: 256mb."},
        KEY_OPTIONS(a->backup.keys),
        {"if-empty", OPTION_FLAG, &a->if_empty,
         .help = "Succeed without reading the backup if DIR already has a node's data or a "
                 "finished restore. This is for steps that run before each start of a node."},
        {0}};
    static const struct option_rule rules[] = {
        {"--at", .excludes = "--dir"},
        {"--standby --nodes --if-empty", "--dir"},
        {"--match --db --replace --dry-run --skipped-file", "--at"},
        {"--into-db", "--db"},
        {0},
    };
    const struct options options = {usage, table, .rules = rules};
    int status = options_parse(&options, argc, argv, NULL);
    if (status == EXIT_DONE) status = check_arguments(argv[0], a);
    return status == EXIT_DONE ? restore_layout_parse(argv[0], &a->layout) : status;
}

/* By default jemalloc keeps freed pages for ten seconds, which would count against the budget. */
static void return_freed_memory_at_once(void)
{
    ssize_t delay_ms = 0;
    (void)mallctl("arenas.dirty_decay_ms", NULL, NULL, &delay_ms, sizeof delay_ms);
    (void)mallctl("arena.0.dirty_decay_ms", NULL, NULL, &delay_ms, sizeof delay_ms);
}

/* A restore to a given time is exact or fails, so only the newest restore point needs this. */
static int check_newest(const struct restore_args *args, const struct catalog *catalog)
{
    struct object_error error;
    char time[DATE_SIZE];
    int64_t newest_ms = catalog_status(catalog).restorable_ms;
    if (dispute_check(catalog_archive(catalog), &error) == ARCHIVE_REFUSED)
        fputs("warning: two clusters have tried to continue this backup, so its later restore "
              "points may be those of a copy; check the restored data\n",
              stderr);
    enum archive_result result =
        wants_newest(args) ? catalog_check_newest(catalog, &error) : ARCHIVE_OK;
    if (result == ARCHIVE_OK) return EXIT_DONE;
    if (result != ARCHIVE_DAMAGED || !newest_ms) return cli_fail("%s", error.text);
    date_format(newest_ms, DATE_EXACT, time);
    if (!args->force)
        return cli_fail("%s, so the writes after %s may be lost; run `synod backup verify`, and "
                        "add --force to restore that time",
                        error.text, time);
    fprintf(stderr, "warning: %s, so the writes after %s may be lost\n", error.text, time);
    return EXIT_DONE;
}

static int cmd_restore(int argc, char **argv)
{
    struct restore_args args = {.memory_mib = MEMORY_DEFAULT_MIB};
    struct backup_source source = {0};
    int64_t to_ms;
    int status = parse_arguments(&args, argc, argv);
    return_freed_memory_at_once();
    if (status == EXIT_DONE && args.if_empty && args.dir && restore_dir_has_data(args.dir)) {
        printf("'%s' already has data, so nothing was restored\n", args.dir);
        return EXIT_DONE;
    }
    if (status == EXIT_DONE) status = backup_source_open(argv[0], &args.backup, &source);
    if (status == EXIT_DONE) status = check_newest(&args, source.catalog);
    if (status == EXIT_DONE)
        status = backup_restore_point(argv[0], source.catalog, args.to, &to_ms);
    if (status == EXIT_DONE) status = check_clock(&args, source.catalog, to_ms);
    if (status == EXIT_DONE)
        status = args.dir
                     ? restore_directory(&args, &source, to_ms)
                     : restore_partial(replay_options_of(&args, &source, to_ms), &args.partial);
    backup_source_close(&source);
    return status;
}

static const struct subcommand restore_subcommand = {
    "restore", cmd_restore, HELP_PROTECT, "Restore a backup to a point in time", .before = "key"};
EXTENSION_ADD(subcommands, restore_subcommand);
