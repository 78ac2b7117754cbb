/* The main program of synod-demo: parses the options, starts a local cluster, loads the package
 * index and runs the steps. With --at, it only loads the records into existing servers and reads
 * them back. */
#include "demo/demo.h"
#include "cli/client.h"
#include "cli/clock.h"
#include "demo/packages.h"

#include "base/mem.h"

#include <ftw.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define DEFAULT_DIR "./synod-data"

static const char usage[] =
    "usage: synod-demo [options]\n"
    "  Starts a local cluster and loads this machine's package index into it. Runs job queues,\n"
    "  scripts, queries and transactions while nodes are killed, added and removed, and checks\n"
    "  that no acknowledged write is lost. The cluster keeps running unless --exit is given.\n"
    "  To save disk space, a new cluster has 8 MiB WAL segments, so one command can write at\n"
    "  most 6 MiB.\n";

struct client *demo_connect(const char *address)
{
    char error[256];
    struct client *c = client_connect(address, DEMO_CALL_MS, error, sizeof error);
    if (!c) cli_fail("%s", error);
    return c;
}

struct client *demo_connect_any(struct demo *d)
{
    char address[OPTION_ADDRESS_MAX];
    cluster_address(&d->cluster, cluster_running(&d->cluster, 0), address);
    return demo_connect(address);
}

bool demo_unexpected_reply(const struct client *c, const struct client_reply *r)
{
    if (r)
        cli_fail("unexpected reply from the cluster: %.*s", (int)r->text.size,
                 r->text.size ? (const char *)r->text.data : "");
    else
        cli_fail("%s", client_error(c));
    return false;
}

bool demo_kill(struct demo *d, unsigned n)
{
    d->kills++;
    return cluster_signal(&d->cluster, n, SIGKILL) == EXIT_DONE;
}

void demo_update_addresses(struct demo *d)
{
    d->loader.addresses = 0;
    for (unsigned n = 1; n <= d->cluster.nodes; n++)
        if (cluster_pid(&d->cluster, n))
            cluster_address(&d->cluster, n, d->loader.address[d->loader.addresses++]);
    if (d->writer) writer_set_addresses(d->writer, d->loader.address, d->loader.addresses);
}

unsigned demo_node_number(const struct demo *d, const struct cluster_status *o, int64_t id)
{
    const struct status_node *row = status_find_node(o, id);
    char address[OPTION_ADDRESS_MAX];
    for (unsigned n = 1; row && n <= d->cluster.nodes; n++) {
        cluster_address(&d->cluster, n, address);
        if (strcmp(address, row->address) == 0) return n;
    }
    return 0;
}

/* ---- loading ---- */

static void progress_show(struct demo *d, const struct loader_result *r)
{
    double rate = r->seconds > 0 ? (double)r->done / r->seconds : 0;
    demo_progress(d, r->done, d->packages.count, "%zu of %zu  %.0f/s", r->done, d->packages.count,
                  rate);
}

static bool load_progress(void *ctx, const struct loader_result *r)
{
    struct demo *d = ctx;
    size_t total = d->packages.count;
    progress_show(d, r);
    if (d->manages_cluster)
        d->failed = !demo_failover_tick(d, r->done >= total / 2, r->done >= total * 3 / 4);
    return !d->failed;
}

static bool plain_progress(void *ctx, const struct loader_result *r)
{
    progress_show(ctx, r);
    return true;
}

static bool demo_pass(struct demo *d, enum loader_pass kind, const char *verb,
                      struct loader_result *result)
{
    char error[256];
    progress_begin(&d->bar, stdout, verb);
    d->loader.on_progress = kind == LOADER_LOAD ? load_progress : plain_progress;
    d->loader.ctx = d;
    bool good = loader_run(&d->loader, kind, result, error, sizeof error);
    progress_end(&d->bar, false);
    if (good) return true;
    if (!d->failed) cli_fail("%s", error);
    return false;
}

/* ---- main program ---- */

struct demo_options {
    const char *dir, *file, *at, *io, *read_mode;
    uint64_t port, groups, nodes;
    bool stop_at_end, verbose;
};

/* Creates the cluster in q->dir, or starts the stopped nodes of an existing one. Sets *fresh if the
 * cluster is new. */
static int cluster_begin(struct demo *d, const struct demo_options *q, bool *fresh)
{
    bool found;
    int status = cluster_open(&d->cluster, q->dir, &found);
    if (status != EXIT_DONE) return status;
    *fresh = !found;
    d->manages_cluster = true;
    demo_step(d, DEMO_START);
    if (!path_beside_program("synod", d->server_program))
        return cli_fail("cannot find the synod program beside synod-demo; run `make program`");
    d->cluster.program = d->server_program;
    if (!found) {
        struct cluster *c = &d->cluster;
        if (strlen(q->dir) >= CLUSTER_DIR_MAX)
            return cli_fail("the path %s is too long; choose a shorter --dir", q->dir);
        strcpy(c->dir, q->dir);
        c->nodes = c->initial_nodes = (unsigned)q->nodes;
        c->port = (unsigned)q->port, c->groups = (unsigned)q->groups;
        /* A node preallocates whole segments, which are 64 MiB by default. */
        buf_printf(&c->extra, "wal-segment-size 8mb\n");
        if (q->io) buf_printf(&c->extra, "io %s\n", q->io);
        if (q->read_mode) buf_printf(&c->extra, "read-mode %s\n", q->read_mode);
        status = cluster_create(c);
        /* The directory's path is absolute from here on. */
        buf_printf(&c->extra, "backup-target %s/" DEMO_BACKUP_DIR "\n", c->dir);
        if (status == EXIT_DONE) status = cluster_save(c);
    }
    if (status != EXIT_DONE) return status;

    for (unsigned n = 1; n <= d->cluster.nodes && status == EXIT_DONE; n++)
        if (!d->cluster.removed[n]) status = cluster_start(&d->cluster, n);
    if (status == EXIT_DONE) status = cluster_wait(&d->cluster, 0, false, CLUSTER_WAIT_MS);
    if (status != EXIT_DONE) return status;

    if (!d->cluster.bootstrapped) {
        d->cluster.bootstrapped = true;
        status = cluster_save(&d->cluster);
    }
    demo_update_addresses(d);
    demo_print(d, "%u nodes are running, the first at %s, with their data in %s.",
               d->loader.addresses, d->loader.address[0], q->dir);
    return status;
}

static int addresses_parse(struct demo *d, const char *command, const char *list)
{
    for (const char *at = list;;) {
        char host[256];
        uint16_t port;
        size_t size = strcspn(at, ",");
        if (d->loader.addresses == LOADER_ADDRESSES_MAX || size >= OPTION_ADDRESS_MAX)
            return cli_usage(command, "--at has too many addresses, or one that is too long");
        char *to = d->loader.address[d->loader.addresses++];
        memcpy(to, at, size);
        to[size] = 0;
        if (!address_split(to, host, sizeof host, &port))
            return cli_usage(command, "--at expects HOST:PORT, not '%s'", to);
        if (!at[size]) return EXIT_DONE;
        at += size + 1;
    }
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *walk)
{
    (void)st, (void)type, (void)walk;
    return remove(path);
}

/* Deletes the data of the nodes that this run has removed from the cluster, but keeps their logs.
 */
static void delete_removed_nodes(const struct cluster *c, const bool *was_removed)
{
    char path[CLUSTER_DIR_MAX + 32];
    for (unsigned n = 1; n <= c->nodes; n++) {
        snprintf(path, sizeof path, "%s/node%u", c->dir, n);
        if (c->removed[n] && !was_removed[n])
            (void)nftw(path, remove_entry, 16, FTW_DEPTH | FTW_PHYS | FTW_MOUNT);
    }
}

static void print_stop_command(FILE *out, const struct demo *d, const char *dir)
{
    const char *program = access("build/synod", X_OK) == 0 ? "build/synod" : d->server_program;
    fprintf(out, "To stop it: %s cluster down", program);
    if (strcmp(dir, DEFAULT_DIR) != 0) fprintf(out, " --dir %s", dir);
    fputc('\n', out);
}

static void print_next_steps(const struct demo *d, const char *dir)
{
    printf("The cluster is still running. Try: redis-cli -p %s HGETALL pkg:bash\n",
           strrchr(d->loader.address[0], ':') + 1);
    cluster_print_console(&d->cluster);
    print_stop_command(stdout, d, dir);
}

/* Loads all records. If the demo manages the cluster, also kills and restarts a node meanwhile. */
static bool load_all(struct demo *d, bool fresh)
{
    struct loader_result clear, load;
    if (!fresh && !demo_pass(d, LOADER_CLEAR, "clearing", &clear)) return false;
    if (!demo_pass(d, LOADER_LOAD, "loading", &load)) return false;
    if (d->manages_cluster && !demo_failover_finish(d)) return false;
    demo_print(d, "Loaded %zu records in %.1f s (%.0f records/s); %zu requests were resent.",
               load.done, load.seconds, (double)load.done / load.seconds, load.retried);
    return !d->manages_cluster || cluster_wait(&d->cluster, 0, false, CLUSTER_WAIT_MS) == EXIT_DONE;
}

static bool verify_all(struct demo *d)
{
    struct loader_result verify;
    if (!demo_pass(d, LOADER_VERIFY, "checking", &verify)) return false;
    demo_print(d, "Read back all %zu package records: %zu missing, %zu different.", verify.done,
               verify.missing, verify.different);
    if (verify.missing || verify.different)
        cli_fail("acknowledged records are missing or different, for example %s; keep the data "
                 "directories and report this bug",
                 verify.example);
    return !verify.missing && !verify.different;
}

/* Runs the steps. Returns EXIT_DONE only if every check passes. */
static int demo_body(struct demo *d, bool fresh, const char *source)
{
    uint64_t began = clock_ns();
    bool was_removed[CLUSTER_NODES_MAX + 1];
    memcpy(was_removed, d->cluster.removed, sizeof was_removed);

    demo_step(d, DEMO_FAILOVER);
    demo_print(d, "Loading %zu package records (%.1f MB) from %s.", d->packages.count,
               (double)d->packages.text.size / 1e6, source);
    if (!load_all(d, fresh) || !verify_all(d)) return EXIT_FAILED;
    if (!d->manages_cluster) return EXIT_DONE;
    if (!demo_digests(d) || !demo_types(d) || !demo_search(d) || !demo_queue(d) ||
        !demo_script(d) || !demo_jobs(d) || !demo_dask(d) || !demo_scaling(d) || !demo_restore(d) ||
        !demo_read_back(d) || !verify_all(d) || !demo_digests(d) || !demo_redis_check(d))
        return EXIT_FAILED;
    delete_removed_nodes(&d->cluster, was_removed);
    printf("\nSummary: all checks passed in %.0f s. Nodes were killed %u times.\n"
           "No acknowledged write was lost: all %zu records were read back unchanged.\n",
           (double)(clock_ns() - began) / 1e9, d->kills, d->packages.count + d->background_writes);
    return EXIT_DONE;
}

static int demo_run(struct demo *d, const char *command, const struct demo_options *q)
{
    const char *source;
    char error[256];
    bool fresh = false;
    if (!q->at) demo_print_plan();
    if (!packages_read(&d->packages, q->file, &source, error, sizeof error))
        return cli_fail("%s", error);

    int status = q->at ? addresses_parse(d, command, q->at) : cluster_begin(d, q, &fresh);
    if (status == EXIT_DONE) status = demo_body(d, fresh, source);
    if (d->manages_cluster && q->stop_at_end) {
        int down = cluster_down(&d->cluster);
        if (status == EXIT_DONE) status = down;
    } else if (d->manages_cluster && status == EXIT_DONE) {
        print_next_steps(d, q->dir);
    } else if (d->manages_cluster) {
        fprintf(stderr, "The demo failed. The cluster is still running, and its logs are in %s.\n",
                q->dir);
        print_stop_command(stderr, d, q->dir);
    }
    return status;
}

int main(int argc, char **argv)
{
    umask(S_IRWXG | S_IRWXO);
    signal(SIGPIPE, SIG_IGN);
    struct demo_options q = {.dir = DEFAULT_DIR, .port = 7001, .groups = 16, .nodes = 3};
    const struct option table[] = {
        {"exit", OPTION_FLAG, &q.stop_at_end, .help = "Stop the cluster when the demo ends."},
        {"verbose", OPTION_FLAG, &q.verbose,
         .help = "Also print result tables and a diagram of one transaction."},
        {"dir", OPTION_TEXT, &q.dir, .value = "DIR",
         .help = "The directory for the cluster's data and logs. Default: ./synod-data."},
        {"port", OPTION_NUMBER, &q.port, 1, 55500, .value = "PORT",
         .help = "The client port of the first node. Default: 7001."},
        {"nodes", OPTION_NUMBER, &q.nodes, 3, CLUSTER_NODES_MAX, .value = "N",
         .help = "The initial number of nodes. Default: 3."},
        {"groups", OPTION_NUMBER, &q.groups, 1, 16384, .value = "N",
         .help = "The initial number of groups. Default: 16."},
        {"file", OPTION_TEXT, &q.file, .value = "FILE",
         .help = "Read package records from FILE instead of apt-cache."},
        {"at", OPTION_TEXT, &q.at, .value = "HOST:PORT,...",
         .help = "Only load these running servers and read the records back."},
        {"io", OPTION_TEXT, &q.io, .value = "BACKEND",
         .help = "The --io option for the nodes of a new cluster."},
        {"read-mode", OPTION_TEXT, &q.read_mode, .value = "MODE",
         .help = "The --read-mode option for the nodes of a new cluster."},
        {0},
    };
    static const struct option_rule rules[] = {
        {"--exit --dir --port --nodes --groups --io --read-mode", .excludes = "--at"}, {0}};
    int status = options_parse(&(struct options){usage, table, .rules = rules}, argc, argv, NULL);
    if (status == EXIT_DONE) {
        struct demo *d = mem_zalloc(sizeof *d);
        d->loader.packages = &d->packages;
        d->loader.connections = 2;
        d->verbose = q.verbose;
        status = demo_run(d, argv[0], &q);
        writer_free(d->writer);
        packages_deinit(&d->packages);
        cluster_close(&d->cluster);
        mem_free(d);
    }
    return status == OPTIONS_HELP_SHOWN ? EXIT_DONE : status;
}
