/* Runs a node in the real world: host, engine, node, signals. */
#include "base/crash.h"
#include "cli/server/quarantine.h"
#include "cli/server/bugs.h"
#include "cli/server/cgroup.h"
#include "cli/server/security.h"
#include "host/host.h"
#include "node/node.h"
#include "store/engine.h"

#include <errno.h>
#include <fcntl.h>
#include <jemalloc/jemalloc.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#define CACHE_MIN     (32u << 20)
#define JOB_SLOTS_MAX 8
#define CLIENTS_MAX   10000u
#define FILES_OWN     512u /* descriptors that are not clients': sorted files, log, peers */

/* Set by the signal handler alone; one process runs one server. */
static volatile sig_atomic_t stop_asked, reopen_asked;

static void on_signal(int number)
{
    if (number == SIGHUP)
        reopen_asked = 1;
    else
        stop_asked = 1;
}

struct server {
    struct host *host;
    struct engine *engine;
    struct node *node;
    struct io_client inner; /* the node's turn, which ours wraps */
    struct guard guard;
    char found[SERVER_FOUND_MAX * OPTION_ADDRESS_MAX]; /* the node reads this while it runs */
    struct bugs bugs;
    char log[4096]; /* the file that standard output was at the start; empty: none */
};

/* A process has one log. These are set once, before any thread starts. */
static enum log_level log_level_least;
static enum log_format log_format;

/* May be called from any thread: one fwrite is never interleaved with another. */
static void log_line(void *ctx, enum log_level level, const char *message)
{
    struct buf line = {0};
    struct timespec now;
    (void)ctx;
    if (level < log_level_least) return;
    clock_gettime(CLOCK_REALTIME, &now);
    logger_format(&line, log_format, (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000, level,
                  message);
    fwrite(line.data, 1, line.size, stdout);
    fflush(stdout);
    buf_deinit(&line);
}

/* What was acknowledged is on disk; nothing that could be done now would make it safer. */
static void fatal(void *ctx, const char *why)
{
    struct buf escaped = {0};
    log_line(ctx, LOG_LEVEL_ERROR, why);
    logger_escape(&escaped, why);
    fprintf(stderr, "synod: %.*s\n", (int)escaped.size, (const char *)escaped.data);
    fflush(NULL);
    _exit(EXIT_FAILED);
}

/* The same program with the same arguments, in the same process: whoever watches it sees one that
 * lives on; files and sockets are closed. Comes back only if that fails. */
static void start_again(void)
{
    static char line[1 << 16];
    char *argv[1024];
    int argc = 0;
    FILE *f = fopen("/proc/self/cmdline", "r");
    size_t size = f ? fread(line, 1, sizeof line - 1, f) : 0;
    for (size_t at = 0; at < size && argc < 1023; at += strlen(line + at) + 1)
        argv[argc++] = line + at;
    argv[argc] = NULL;
    fflush(NULL);
    if (argc) (void)execv("/proc/self/exe", argv);
}

static void again(void *ctx, const char *why)
{
    log_line(ctx, LOG_LEVEL_WARN, why);
    start_again();
    fatal(ctx, "cannot start again by itself; start this node again");
}

static uint64_t resident_now(void)
{
    unsigned long size, pages = 0;
    FILE *f = fopen("/proc/self/statm", "r");
    if (!f) return 0;
    if (fscanf(f, "%lu %lu", &size, &pages) != 2) pages = 0;
    fclose(f);
    return (uint64_t)pages * (uint64_t)sysconf(_SC_PAGESIZE);
}

/* By itself jemalloc gives 8 MiB that are free in a row back to the kernel at once, and the next
 * large value pays for each page anew. The option does not reach the first arena, which is the
 * reactor's (findings/jemalloc-oversize-first-arena.sh). And without a thread for it, what
 * was freed goes back only while more is allocated: an idle node would keep it. */
const char *malloc_conf = "oversize_threshold:0,max_background_threads:1";

static void allocator_tune(void)
{
    size_t never = SIZE_MAX;
    bool on = true;
    (void)mallctl("background_thread", NULL, NULL, &on, sizeof on);
    (void)mallctl("arena.0.oversize_threshold", NULL, NULL, &never, sizeof never);
}

/* jemalloc keeps what was freed for some seconds. */
static uint64_t resident(void *ctx, uint64_t enough)
{
    char purge[32];
    uint64_t bytes = resident_now();
    (void)ctx;
    if (bytes <= enough) return bytes;
    snprintf(purge, sizeof purge, "arena.%d.purge", MALLCTL_ARENAS_ALL);
    (void)mallctl(purge, NULL, NULL, NULL, 0);
    return resident_now();
}

/* Returns the budget in bytes: --memory, or half of the memory that the process may use. */
static uint64_t memory_budget(const struct server_options *o)
{
    char line[256];
    uint64_t machine = (uint64_t)sysconf(_SC_PHYS_PAGES) * (uint64_t)sysconf(_SC_PAGESIZE);
    uint64_t limit = cgroup_memory_limit("/proc/self");
    uint64_t usable = limit < machine ? limit : machine;
    uint64_t budget = usable / 2 > SERVER_MEMORY_MIN ? usable / 2 : SERVER_MEMORY_MIN;
    if (o->memory) budget = o->memory;
    snprintf(line, sizeof line, "the memory budget is %llu MiB; the %s has %llu MiB%s",
             (unsigned long long)(budget >> 20), limit < machine ? "control group" : "machine",
             (unsigned long long)(usable >> 20),
             budget < usable ? "" : ", so the kernel may kill this process under load");
    log_line(NULL, budget < usable ? LOG_LEVEL_INFO : LOG_LEVEL_WARN, line);
    return budget;
}

/* The log is standard output. Its file's name is remembered, for it may be moved away (logrotate).
 */
static void log_find(struct server *s)
{
    struct stat st;
    ssize_t size = -1;
    if (fstat(STDOUT_FILENO, &st) == 0 && S_ISREG(st.st_mode))
        size = readlink("/proc/self/fd/1", s->log, sizeof s->log - 1);
    s->log[size > 0 ? size : 0] = 0;
}

/* SIGHUP: goes on in a file of the log's name, a new one if that was moved; errors too, if they
 * went there. */
static void log_reopen(struct server *s)
{
    struct stat out, err;
    reopen_asked = 0;
    int file = *s->log ? open(s->log, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600) : -1;
    if (file < 0) {
        log_line(NULL, LOG_LEVEL_WARN,
                 *s->log ? "SIGHUP: the log cannot be opened again, and goes on as it was"
                         : "SIGHUP: the log is no file, and goes on as it was");
        return;
    }
    bool both = fstat(STDOUT_FILENO, &out) == 0 && fstat(STDERR_FILENO, &err) == 0 &&
                out.st_dev == err.st_dev && out.st_ino == err.st_ino;
    dup2(file, STDOUT_FILENO);
    if (both) dup2(file, STDERR_FILENO);
    close(file);
    log_line(NULL, LOG_LEVEL_INFO, "SIGHUP: the log was opened again");
}

/* Clients that there are descriptors for. */
static uint32_t clients_limit(void)
{
    struct rlimit files;
    char line[160];
    if (getrlimit(RLIMIT_NOFILE, &files) != 0 || files.rlim_cur > UINT32_MAX) return UINT32_MAX;
    uint32_t all = (uint32_t)files.rlim_cur;
    uint32_t limit = all > 2 * FILES_OWN ? all - FILES_OWN : all / 2;
    if (limit < CLIENTS_MAX) {
        snprintf(line, sizeof line,
                 "maxclients is %u, not %u: this process may open %u files at most; raise that "
                 "(ulimit -n, LimitNOFILE)",
                 limit, CLIENTS_MAX, all);
        log_line(NULL, LOG_LEVEL_WARN, line);
    }
    return limit;
}

static uint64_t server_turn(void *ctx, uint64_t now)
{
    struct server *s = ctx;
    if (reopen_asked) log_reopen(s), guard_reopen(&s->guard);
    if ((stop_asked || node_wants_stop(s->node)) && node_stop(s->node)) host_stop(s->host);
    uint64_t deadline = s->inner.end_iteration(s->inner.ctx, now);
    guard_turn(&s->guard, s->node);
    return deadline;
}

/* Attempts of jobs' tasks at once: one processor is left to those who ask, and each attempt may
 * have LIMITS MEMORY. */
static uint32_t job_slots(void)
{
    long cpus = sysconf(_SC_NPROCESSORS_ONLN);
    return cpus <= 2 ? 1 : cpus > JOB_SLOTS_MAX ? JOB_SLOTS_MAX : (uint32_t)cpus - 1;
}

static void found_list(const struct server_options *o, char *out, size_t size)
{
    size_t at = 0;
    out[0] = 0;
    for (unsigned i = 0; i < o->found_count && at < size; i++)
        at += (size_t)snprintf(out + at, size - at, "%s%s", i ? "," : "", o->found[i]);
}

/* For blocks of the store: what is read again and again is read from memory. Clients have half of
 * the budget left (node/core/memory_budget.c). */
static size_t cache_of(uint64_t memory)
{
    size_t part = (size_t)(memory / 4);
    return part > CACHE_MIN ? part : CACHE_MIN;
}

static bool server_open(struct server *s, const struct server_options *o, char *error,
                        size_t error_size)
{
    static const enum host_backend backends[] = {[SERVER_IO_AUTO] = HOST_AUTO,
                                                 [SERVER_IO_URING] = HOST_URING,
                                                 [SERVER_IO_EPOLL] = HOST_EPOLL};
    char path[4096];

    if (!bugs_init(&s->bugs, o->command_fault, log_line, error, error_size)) return false;
    s->host =
        host_new(&(struct host_options){.data_dir = o->data_dir,
                                        .backend = backends[o->io],
                                        /* a flush, the expiry prefetch, and clients' reads */
                                        .pool_threads = 3,
                                        /* two for reading outputs, and the store */
                                        .batch_threads = job_slots() + NODE_JOB_EXTRA_SLOTS + 2,
                                        .log = log_line,
                                        .fault = o->fault},
                 error, error_size);
    if (!s->host) return false;
    if (!o->restored && !aside_past(host_io(s->host), o->data_dir, log_line, error, error_size))
        return false;
    uint64_t memory = memory_budget(o);
    snprintf(path, sizeof path, "%s/engine", o->data_dir);
    s->engine = engine_rocks_open(&(struct engine_rocks_options){.path = path,
                                                                 .cache_bytes = cache_of(memory),
                                                                 .reclaim_pause_ms = 2000,
                                                                 .fatal = fatal},
                                  error, error_size);
    if (!s->engine) return false;
    found_list(o, s->found, sizeof s->found);
    uint32_t limit = clients_limit();
    struct node_config config = {.listen = o->listen,
                                 .peer = o->peer,
                                 .password = o->password,
                                 .no_client_handoff = o->clients_stay,
                                 .hold_cluster_version = o->hold_level,
                                 .protected_mode = o->protected_mode,
                                 .scripting_disabled = o->scripting_disabled,
                                 .http = o->http,
                                 .zone = o->zone,
                                 .join = *o->join ? o->join : NULL,
                                 .witness = o->witness,
                                 .restored_from_backup = o->restored,
                                 .capacity = o->capacity,
                                 .dead_node_timeout_ms = o->grace_s * 1000,
                                 .initial_cluster = o->found_count ? s->found : NULL,
                                 .groups = o->groups,
                                 .replicas = o->replicas,
                                 .read_mode = o->read_mode == SERVER_READ_QUORUM ? NODE_READ_QUORUM
                                                                                 : NODE_READ_LEASE,
                                 .redirect = o->redirect,
                                 .databases = o->databases,
                                 .clients_max = limit < CLIENTS_MAX ? limit : CLIENTS_MAX,
                                 .clients_limit = limit,
                                 .engine = s->engine,
                                 .containment = &s->bugs.containment,
                                 .job_slots = job_slots(),
                                 .job_dir = o->data_dir,
                                 .job_program = "/proc/self/exe",
                                 .backend_name = host_backend_name(s->host),
                                 .log_line = log_line,
                                 .fatal = fatal,
                                 .restart = again,
                                 .wal_segment_bytes = o->log_segment,
                                 .budget_bytes = memory,
                                 .resident_bytes = resident};
    if (!guard_open(&s->guard, s->host, &config, error, error_size)) return false;
    s->node = node_new(host_io(s->host), &config, error, error_size);
    return s->node != NULL;
}

/* sd_notify(3): it listens. Not only once it serves, for that may take the other nodes. */
static void tell_systemd(void)
{
    struct sockaddr_un to = {AF_UNIX};
    const char *path = getenv("NOTIFY_SOCKET");
    if (!path || strlen(path) >= sizeof to.sun_path) return;
    strcpy(to.sun_path, path);
    if (*path == '@') to.sun_path[0] = 0;
    int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    (void)sendto(fd, "READY=1", 7, 0, (struct sockaddr *)&to,
                 (socklen_t)(sizeof to.sun_family + strlen(path)));
    close(fd);
}

int server_run(const struct server_options *options)
{
    struct server s = {.guard = {options, log_line}};
    char error[512];
    struct sigaction act = {.sa_handler = on_signal};

    log_level_least = options->log_level;
    log_format = options->log_format;
    crash_install();
    sigaction(SIGTERM, &act, NULL);
    sigaction(SIGINT, &act, NULL);
    sigaction(SIGHUP, &act, NULL);
    log_find(&s);
    allocator_tune();
    signal(SIGPIPE, SIG_IGN);
    int status = guard_begin(&s.guard);
    if (status != EXIT_DONE) return status;
    if (!server_open(&s, options, error, sizeof error)) return cli_fail("%s", error);

    s.inner = host_io(s.host)->client;
    host_io(s.host)->client = (struct io_client){server_turn, &s};
    char line[1024];
    char who[32] = "joining";
    if (node_id(s.node)) snprintf(who, sizeof who, "node %u", node_id(s.node));
    snprintf(line, sizeof line, "synod %s: %s, serves clients on %s, peers on %s (%s)",
             SYNOD_VERSION, who, options->listen, options->peer, host_backend_name(s.host));
    log_line(NULL, LOG_LEVEL_INFO, line);
    tell_systemd();
    host_run(s.host);
    if (!stop_asked && node_wants_restart(s.node)) {
        start_again();
        log_line(NULL, LOG_LEVEL_ERROR, "the node cannot start itself again; start it");
    }
    log_line(NULL, LOG_LEVEL_INFO, "stopped");
    /* Everything acknowledged is in the log; memory and files are the system's to take back. */
    fflush(NULL);
    _exit(EXIT_DONE);
}
