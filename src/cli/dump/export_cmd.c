/* synod export: the whole database, as it was at one moment, into a dump that Redis reads. */
#include "base/mem.h"
#include "cli/request.h"
#include "cli/progress.h"
#include "cli/clock.h"
#include "cli/commands.h"
#include "cli/dump/exporter.h"
#include "cli/retry_client.h"
#include "rdb/format.h"

#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <sys/signalfd.h>
#include <unistd.h>

#define LEASE_DEFAULT_S    60
#define LEASE_MAX_S        86400
#define RENEWALS_PER_LEASE 6 /* leaves most of the lease for a failover or a stalled disk */

static const char usage[] =
    "usage: synod export FILE.rdb [--at HOST:PORT] [--lease SECONDS]\n"
    "  Writes all keys, as they are at this moment, and all functions into a dump that Redis "
    "(from\n"
    "  7.0 on), Valkey and `synod import` read. FILE.rdb appears when it is whole.\n\n";

struct export
{
    struct exporter exporter;
    struct link link;
    struct bar bar;
    uint64_t began_ms, shown_ms;
    uint64_t lease_s;
    uint64_t renew_at_ms; /* UINT64_MAX: the snapshot is not renewed */
};

static void show(struct export *e)
{
    const struct exporter *x = &e->exporter;
    uint64_t now = clock_ms();
    double seconds = (double)(now - e->began_ms + 1) / 1000;
    if (now - e->shown_ms < 100 && !exporter_is_done(x)) return;
    e->shown_ms = now;
    bar_show(&e->bar, x->done, x->splits, "%llu keys, %.0f keys/s, %.1f MB/s",
             (unsigned long long)x->file.total, (double)x->file.total / seconds,
             (double)x->file.size / 1e6 / seconds);
}

static void say_result(const struct export *e)
{
    static const char *const name[] = {"strings",     "lists",  "sets",
                                       "sorted sets", "hashes", "streams"};
    const struct dump_file *f = &e->exporter.file;
    const char *before = ": ";
    printf("exported %llu keys, %.1f MB, in %.1f s", (unsigned long long)f->total,
           (double)f->size / 1e6, (double)(clock_ms() - e->began_ms) / 1000);
    for (size_t k = 0; k < sizeof name / sizeof *name; k++) {
        if (!f->keys[k]) continue;
        printf("%s%llu %s", before, (unsigned long long)f->keys[k], name[k]);
        before = ", ";
    }
    putchar('\n');
    if (f->version != RDB_VERSION)
        puts("fields of some hashes expire: only Redis 7.4 and later read this");
}

/* NULL after a line on stderr. */
static const struct client_reply *ask_words(struct export *e, size_t words, const char **text)
{
    struct bytes word[4];
    for (size_t i = 0; i < words; i++) word[i] = bytes_str(text[i]);
    const struct client_reply *r = link_ask(&e->link, LINK_SILENT_MS, words, word);
    if (r && r->type != CLIENT_ERROR) return r;
    if (r) (void)ask_failed(r);
    return NULL;
}

#define ASK(e, ...)                                                                                \
    ask_words((e), sizeof((const char *[]){__VA_ARGS__}) / sizeof(char *),                         \
              (const char *[]){__VA_ARGS__})

static bool is_stopped(struct export *e)
{
    struct pollfd p = {.fd = e->link.stop_fd, .events = POLLIN};
    return poll(&p, 1, 0) > 0;
}

/* False after a line on stderr. */
static bool create_snapshot(struct export *e, uint64_t ttl_s)
{
    char seconds[24];
    (void)snprintf(seconds, sizeof seconds, "%llu", (unsigned long long)ttl_s);
    const struct client_reply *r = ASK(e, "SNAPSHOT", "CREATE", "TTL", seconds);
    if (!r) return false;
    (void)snprintf(e->exporter.snapshot, sizeof e->exporter.snapshot, "%.*s", (int)r->text.size,
                   (const char *)r->text.data);
    return true;
}

/* Returns the reply, which may be an error; NULL as link_ask does. */
static const struct client_reply *send_renewal(struct export *e)
{
    char seconds[24];
    (void)snprintf(seconds, sizeof seconds, "%llu", (unsigned long long)e->lease_s);
    struct bytes word[] = {BYTES("SNAPSHOT"), BYTES("RENEW"), bytes_str(e->exporter.snapshot),
                           bytes_str(seconds)};
    e->renew_at_ms = clock_ms() + e->lease_s * 1000 / RENEWALS_PER_LEASE;
    return link_ask(&e->link, LINK_SILENT_MS, 4, word);
}

/* False after a line on stderr. */
static bool renew_if_due(struct export *e)
{
    if (clock_ms() < e->renew_at_ms) return true;
    const struct client_reply *r = send_renewal(e);
    if (r && client_reply_failed(r, "NOSNAPSHOT"))
        (void)cli_fail("the snapshot was dropped, or its lease of %llu s expired while the export "
                       "was stalled; export again, if necessary with a longer --lease",
                       (unsigned long long)e->lease_s);
    else if (r && r->type == CLIENT_ERROR)
        (void)ask_failed(r);
    return r && r->type != CLIENT_ERROR;
}

/* Creates a snapshot with a short lease. If the cluster is too old to renew it, or the user may
 * not, replaces it with one that lasts as long as possible. False after a line on stderr. */
static bool lease_snapshot(struct export *e)
{
    if (!create_snapshot(e, e->lease_s)) return false;
    const struct client_reply *r = send_renewal(e);
    if (!r) return false;
    if (!client_reply_failed(r, "ERR") && !client_reply_failed(r, "NOPERM")) return true;
    fprintf(stderr,
            "warning: the snapshot cannot be renewed (%.*s); if this export is killed, release "
            "its snapshot with SNAPSHOT DROP, or it stays for 24 hours\n",
            (int)r->text.size, (const char *)r->text.data);
    e->renew_at_ms = UINT64_MAX;
    return ASK(e, "SNAPSHOT", "DROP", e->exporter.snapshot) && create_snapshot(e, LEASE_MAX_S);
}

static bool save(struct export *e)
{
    struct exporter *x = &e->exporter;
    if (!lease_snapshot(e)) return false;
    const struct client_reply *r = ASK(e, "FUNCTION", "DUMP");
    if (!r || !dump_file_functions(&x->file, r->text)) return false;
    r = ASK(e, "SNAPSHOT", "SPLITS", x->snapshot, "128");
    if (!r) return false;
    if (!exporter_splits(x, r)) return (void)cli_fail("the node answers the unexpected"), false;
    while (!exporter_is_done(x)) {
        if (!exporter_run(x, e->link.stop_fd)) return false;
        if (is_stopped(e)) return (void)cli_fail("stopped"), false;
        if (!exporter_is_done(x) && !renew_if_due(e)) return false;
        show(e);
    }
    return dump_file_finish(&x->file);
}

static int run(struct export *e, const char *address, const char *path)
{
    sigset_t set;
    (void)sigemptyset(&set);
    (void)sigaddset(&set, SIGINT), (void)sigaddset(&set, SIGTERM);
    (void)sigprocmask(SIG_BLOCK, &set, NULL); /* the snapshot is to be dropped first */
    if (!link_open(&e->link, address)) return EXIT_FAILED;
    e->link.stop_fd = signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK);
    e->began_ms = clock_ms();
    bar_begin(&e->bar, stderr, "exporting");
    bool good = dump_file_open(&e->exporter.file, path) && save(e);
    bar_end(&e->bar, good);
    if (good) say_result(e);
    if (e->link.stop_fd >= 0) (void)close(e->link.stop_fd);
    e->link.stop_fd = -1;
    if (e->exporter.snapshot[0]) (void)ASK(e, "SNAPSHOT", "DROP", e->exporter.snapshot);
    exporter_deinit(&e->exporter);
    link_close(&e->link);
    return good ? EXIT_DONE : EXIT_FAILED;
}

int cmd_export(int argc, char **argv)
{
    char address[OPTION_ADDRESS_MAX] = "";
    uint64_t lease_s = LEASE_DEFAULT_S;
    const struct option table[] = {
        {"at", OPTION_ADDRESS, address, .value = "HOST:PORT", .help = "a node to ask"},
        {"lease", OPTION_NUMBER, &lease_s, .value = "SECONDS", .min = 1, .max = LEASE_MAX_S,
         .help = "how long the snapshot outlives a killed or stalled export (60)"},
        {0}};
    int words;
    int status = options_parse(&(struct options){usage, table}, argc, argv, &words, NULL);
    if (status != EXIT_DONE) return status;
    if (words != 1) return cli_usage(argv[0], "which file?");
    struct export *e = mem_zalloc(sizeof *e);
    e->lease_s = lease_s;
    status = run(e, address, argv[1]);
    mem_free(e);
    return status;
}
