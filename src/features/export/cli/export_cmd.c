/* synod export: writes a consistent snapshot of the whole database to a Redis dump (RDB) file. */
#include "base/array.h"
#include "base/mem.h"
#include "cli/request.h"
#include "cli/progress.h"
#include "cli/clock.h"
#include "cli/commands.h"
#include "features/export/cli/exporter.h"
#include "cli/retry_client.h"
#include "rdb/format.h"
#include "ring/slot.h"

#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <sys/signalfd.h>
#include <unistd.h>

#define LEASE_DEFAULT_S    60
#define LEASE_MAX_S        86400
#define RENEWALS_PER_LEASE 6 /* Leaves most of the lease for a failover or a stalled disk. */
/* A node retries SNAPSHOT CREATE for up to 32 s if the cluster's round trips take a second. Its
 * error names the cause, so the export waits for it. */
#define CREATE_TIMEOUT_MS 45000

static const char usage[] =
    "usage: synod export FILE.rdb [options]\n\n"
    "Writes a consistent snapshot of all keys, and all functions and index definitions, to a\n"
    "dump file that Redis, Valkey or `synod import` can read. FILE.rdb appears only when it is\n"
    "complete. It may also be a pipe, or - for standard output.\n";

struct export
{
    struct exporter exporter;
    struct retry_client client;
    struct progress_bar bar;
    uint64_t began_ms, shown_ms;
    uint64_t lease_s;
    uint64_t renew_at_ms; /* UINT64_MAX if the snapshot is not renewed. */
    bool has_indexes;
};

static void show(struct export *e)
{
    const struct exporter *x = &e->exporter;
    uint64_t now = clock_ms();
    double seconds = (double)(now - e->began_ms + 1) / 1000;
    if (now - e->shown_ms < 100 && !exporter_is_done(x)) return;
    e->shown_ms = now;
    progress_update(&e->bar, exporter_progress(x), SLOT_COUNT, "%llu keys, %.0f keys/s, %.1f MB/s",
                    (unsigned long long)x->file.total, (double)x->file.total / seconds,
                    (double)x->file.size / 1e6 / seconds);
}

static void print_result(const struct export *e)
{
    static const char *const name[] = {"strings", "lists",   "sets",           "sorted sets",
                                       "hashes",  "streams", "JSON documents", "module values"};
    static const char *const redis_of_version[] = {"7.2", "7.4", "8.6", "8.8"}; /* From 11 on. */
    const struct dump_file *f = &e->exporter.file;
    FILE *out = f->is_stdout ? stderr : stdout;
    const char *before = ": ";
    fprintf(out, "exported %llu keys, %.1f MB, in %.1f s", (unsigned long long)f->total,
            (double)f->size / 1e6, (double)(clock_ms() - e->began_ms) / 1000);
    for (size_t k = 0; k < COUNT_OF(name); k++) {
        if (!f->keys[k]) continue;
        fprintf(out, "%s%llu %s", before, (unsigned long long)f->keys[k], name[k]);
        before = ", ";
    }
    fputc('\n', out);
    if (f->version > RDB_VERSION && f->version < RDB_VALKEY)
        fprintf(out,
                "loading this dump into Redis needs version %s or later, because of its streams or "
                "expiring hash fields; see --for in `synod export --help`\n",
                redis_of_version[f->version - 11]);
    if (f->keys[RDB_KIND_JSON])
        fputs("loading this dump needs Redis 8, or the module RedisJSON 2 or valkey-json, because "
              "of its JSON documents\n",
              out);
    if (f->keys[RDB_KIND_MODULE])
        fputs("loading this dump needs Redis 8 or Redis Stack, because of its module values\n",
              out);
    if (e->has_indexes)
        fputs("only `synod import` recreates this dump's indexes; on another server, repeat their "
              "FT.CREATE\n",
              out);
}

/* Returns a successful reply, or NULL after printing an error. */
static const struct client_reply *call_args(struct export *e, uint32_t timeout_ms, size_t arg_count,
                                            const char **text)
{
    struct bytes args[4];
    for (size_t i = 0; i < arg_count; i++) args[i] = bytes_str(text[i]);
    const struct client_reply *r = retry_client_call(&e->client, timeout_ms, arg_count, args);
    if (r && r->type != CLIENT_ERROR) return r;
    if (r) (void)admin_report_error(r);
    return NULL;
}

#define CALL(e, ...)                                                                               \
    call_args((e), RETRY_CLIENT_TIMEOUT_MS,                                                        \
              sizeof((const char *[]){__VA_ARGS__}) / sizeof(char *),                              \
              (const char *[]){__VA_ARGS__})

static bool is_stopped(struct export *e)
{
    struct pollfd p = {.fd = e->client.stop_fd, .events = POLLIN};
    return poll(&p, 1, 0) > 0;
}

/* Returns false after printing an error. */
static bool create_snapshot(struct export *e, uint64_t ttl_s)
{
    char seconds[24];
    (void)snprintf(seconds, sizeof seconds, "%llu", (unsigned long long)ttl_s);
    const struct client_reply *r =
        call_args(e, CREATE_TIMEOUT_MS, 4, (const char *[]){"SNAPSHOT", "CREATE", "TTL", seconds});
    if (!r) return false;
    (void)snprintf(e->exporter.snapshot, sizeof e->exporter.snapshot, "%.*s", (int)r->text.size,
                   (const char *)r->text.data);
    return true;
}

/* Returns the reply, which may be an error, or NULL as retry_client_call does. */
static const struct client_reply *send_renewal(struct export *e)
{
    char seconds[24];
    (void)snprintf(seconds, sizeof seconds, "%llu", (unsigned long long)e->lease_s);
    struct bytes args[] = {BYTES("SNAPSHOT"), BYTES("RENEW"), bytes_str(e->exporter.snapshot),
                           bytes_str(seconds)};
    e->renew_at_ms = clock_ms() + e->lease_s * 1000 / RENEWALS_PER_LEASE;
    return retry_client_call(&e->client, RETRY_CLIENT_TIMEOUT_MS, 4, args);
}

/* Returns false after printing an error. */
static bool renew_if_due(struct export *e)
{
    if (clock_ms() < e->renew_at_ms) return true;
    const struct client_reply *r = send_renewal(e);
    if (r && client_reply_code(r) == ERROR_NOSNAPSHOT)
        (void)cli_fail("the snapshot was dropped, or its lease of %llu s expired while the export "
                       "was stalled; export again, if necessary with a longer --lease",
                       (unsigned long long)e->lease_s);
    else if (r && r->type == CLIENT_ERROR)
        (void)admin_report_error(r);
    return r && r->type != CLIENT_ERROR;
}

/* Creates a snapshot with a short lease. If the user lacks the permission to renew it, replaces it
 * with a snapshot that has the longest lease. Returns false after printing an error. */
static bool lease_snapshot(struct export *e)
{
    if (!create_snapshot(e, e->lease_s)) return false;
    const struct client_reply *r = send_renewal(e);
    if (!r) return false;
    if (client_reply_code(r) != ERROR_NOPERM) return true;
    fprintf(stderr,
            "warning: the snapshot cannot be renewed (%.*s); if this export is killed, release "
            "its snapshot with SNAPSHOT DROP, or it stays for 24 hours\n",
            (int)r->text.size, (const char *)r->text.data);
    e->renew_at_ms = UINT64_MAX;
    return CALL(e, "SNAPSHOT", "DROP", e->exporter.snapshot) && create_snapshot(e, LEASE_MAX_S);
}

/* Handles signals and the lease. Returns false after printing an error. */
static bool may_continue(void *ctx)
{
    struct export *e = ctx;
    if (!is_stopped(e)) return exporter_is_done(&e->exporter) || renew_if_due(e);
    (void)cli_fail("the export was interrupted; %s",
                   e->exporter.file.part[0] ? "no file was written" : "its output is incomplete");
    return false;
}

static bool save_indexes(struct export *e)
{
    const struct client_reply *r = retry_client_call(
        &e->client, RETRY_CLIENT_TIMEOUT_MS, 2, (struct bytes[]){BYTES("FT._LIST"), BYTES("DUMP")});
    if (!r) return false;
    if (r->type != CLIENT_ERROR) {
        e->has_indexes = r->text.size;
        return dump_file_more(&e->exporter.file, r->text);
    }
    if (!client_reply_failed(r, "ERR unknown command"))
        fprintf(stderr, "warning: the dump lacks the definitions of any indexes: %.*s\n",
                (int)r->text.size, (const char *)r->text.data);
    return true;
}

static bool save(struct export *e)
{
    struct exporter *x = &e->exporter;
    x->file.on_wait = may_continue;
    x->file.ctx = e;
    if (!lease_snapshot(e)) return false;
    const struct client_reply *r = CALL(e, "FUNCTION", "DUMP");
    if (!r || !dump_file_functions(&x->file, r->text) || !save_indexes(e)) return false;
    r = CALL(e, "SNAPSHOT", "SPLITS", x->snapshot, EXPORTER_SPLITS);
    if (!r) return false;
    if (!exporter_splits(x, r)) {
        (void)cli_fail("unexpected reply to SNAPSHOT SPLITS; check that the node runs a "
                       "compatible version");
        return false;
    }
    while (!exporter_is_done(x)) {
        if (!exporter_run(x, e->client.stop_fd) || !may_continue(e)) return false;
        show(e);
    }
    return dump_file_finish(&x->file);
}

static int run(struct export *e, const char *address)
{
    sigset_t set;
    (void)sigemptyset(&set);
    (void)sigaddset(&set, SIGINT);
    (void)sigaddset(&set, SIGTERM);
    (void)sigprocmask(SIG_BLOCK, &set, NULL); /* On a signal, drop the snapshot before exiting. */
    if (!retry_client_open(&e->client, address)) return EXIT_FAILED;
    e->client.stop_fd = signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK);
    e->began_ms = clock_ms();
    progress_begin(&e->bar, stderr, "exporting");
    bool good = save(e);
    progress_end(&e->bar, good);
    if (good) print_result(e);
    if (e->client.stop_fd >= 0) (void)close(e->client.stop_fd);
    e->client.stop_fd = -1;
    if (e->exporter.snapshot[0]) (void)CALL(e, "SNAPSHOT", "DROP", e->exporter.snapshot);
    retry_client_close(&e->client);
    return good ? EXIT_DONE : EXIT_FAILED;
}

int cmd_export(int argc, char **argv)
{
    char address[OPTION_ADDRESS_MAX] = "";
    uint64_t lease_s = LEASE_DEFAULT_S;
    int target = RDB_FOR_REDIS;
    const struct option table[] = {
        ADMIN_OPTION_AT(address),
        {"for", OPTION_CHOICE, &target, .choices = rdb_target_names, .value = "SERVER",
         .help = "The server that will load the dump. redis keeps all state, and the summary names "
                 "the version of Redis that the dump needs. valkey is for Valkey 9 or later. "
                 "redis-7.0 also suits Valkey 7 and 8, if no hash field expires. The last two omit "
                 "the state of streams that these servers lack. Default: redis."},
        {"lease", OPTION_NUMBER, &lease_s, .value = "DURATION", .unit = QUANTITY_SECONDS, .min = 1,
         .max = LEASE_MAX_S,
         .help = "How long the cluster keeps the snapshot if the export is killed or stalls. "
                 "Default: 60s."},
        {0}};
    int arg_count;
    int status = options_parse(&(struct options){usage, table}, argc, argv, &arg_count);
    if (status != EXIT_DONE) return status;
    if (arg_count != 1) return cli_usage(argv[0], "expected one argument: the dump file to write");
    struct export *e = mem_zalloc(sizeof *e);
    e->lease_s = lease_s;
    e->exporter.target = (enum rdb_target)target;
    /* Opening a named pipe may wait, so it must precede the blocking of signals. */
    bool opened = dump_file_open(&e->exporter.file, argv[1], e->exporter.target);
    status = opened ? run(e, address) : EXIT_FAILED;
    exporter_deinit(&e->exporter);
    mem_free(e);
    return status;
}

static const struct subcommand export_subcommand = {
    "export", cmd_export, HELP_TRANSFER,
    "Write a consistent copy of the database to a Redis dump (RDB) file", .before = "completion"};
EXTENSION_ADD(subcommands, export_subcommand);
