/* Runs a node as a real process: sets up the I/O backend, the storage engine, logging and
 * signals. */
#include "object_store/target.h"
#include "base/crash.h"
#include "base/list.h"
#include "base/hash.h"
#include "base/mem.h"
#include "cli/server/recover_dir.h"
#include "cli/server/restore_dir.h"
#include "cli/clock.h"
#include "cli/server/quarantine.h"
#include "cli/server/bugs.h"
#include "cli/server/cgroup.h"
#include "cli/server/command_line.h"
#include "cli/server/encryption.h"
#include "cli/server/fetch.h"
#include "cli/server/host_file.h"
#include "cli/server/lanes.h"
#include "cli/server/machine_file.h"
#include "cli/server/log_limit.h"
#include "cli/server/redis_files.h"
#include "cli/server/security.h"
#include "cli/server/start_check.h"
#include "cli/server/file_system.h"
#include "cli/server/store_open.h"
#include "host/host.h"
#include "node/cluster/map_file.h"
#include "node/core/event_log.h"
#include "node/core/setting_table.h"
#include "node/node.h"
#include "ring/parameters.h"
#include "store/engine.h"

#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <jemalloc/jemalloc.h>
#include <limits.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#ifdef __SANITIZE_ADDRESS__
#include <sanitizer/lsan_interface.h>
#endif

#define JOB_SLOTS_MAX 8
#define FILES_OWN     384u /* Descriptors for the WAL, compactions and NODE_RESERVED_PEERS. */
/* The engine's block cache serves indexes, filters and range reads, and has 1/8 of the memory
 * budget. Point reads use the value cache (node/core/memory_budget.c). */
#define BLOCK_CACHE_DIVISOR 8

#define TEXT_HOST_FILE                                                                             \
    "cannot write --host-file, so a start without the data could form an empty cluster; check "    \
    "its directory's owner and free space"

/* Set by the signal handler. They can be global because a process runs one server. */
static volatile sig_atomic_t stop_requested, reopen_requested;

static void on_signal(int number)
{
    if (number == SIGHUP)
        reopen_requested = 1;
    else
        stop_requested = 1;
}

/* Pool threads may use a store at any time, so it stays open until the process ends. */
struct source_store {
    struct source_store *next;
    struct object_store *store;
    struct buf name;
};
#define SOURCE_STORES_MAX     64
#define SOURCE_PARALLEL_READS 8

struct server {
    struct host *host;
    struct engine *engine;
    bool is_damaged; /* The start has failed because of the files in the data directory. */
    struct node *node;
    struct io_client inner; /* The node's end-of-iteration callback, which the server wraps. */
    struct security security;
    struct encryption encryption;
    struct start_watch start_watch;
    struct node_overwrite_risk overwrite_risk;
    struct object_store *backup_store; /* NULL if backup is off. */
    char backup_access[TARGET_ACCESS_MAX];
    char *backup_target;          /* As another cluster must name it. */
    char scratch_path[PATH_MAX];  /* The engine of a standby's reload. */
    struct source_store *sources; /* The backup targets that the node has used as a standby. */
    char seeds[SERVER_INITIAL_NODES_MAX * OPTION_ADDRESS_MAX]; /* The node borrows this list. */
    struct bugs bugs;
    int statm_fd; /* Stays open, so that the memory budget holds without free descriptors too. */
    uint64_t huge_pages_below_bytes; /* 0 once huge pages are disabled */
    uint64_t huge_pages_check_at;
    uint64_t former_cluster; /* From the host file. */
    bool has_saved_cluster;
    int host_file_error;
    uint64_t files_due_at; /* The next attempt to save that file, and to limit the log file. */
    bool registered, stops_host; /* The supervisor has been sent these events (lanes.h). */
};

/* A process has one log. The format is set before any thread starts. The level follows the
 * setting loglevel. */
static _Atomic enum log_level log_level_least;
static enum log_format log_format;
static char log_path[PATH_MAX]; /* Standard output at startup; empty if it is not a file. */
static char lane_prefix[16];    /* Begins each message of a lane; empty in other processes. */

/* May be called from any thread: one fwrite is never interleaved with another. */
static void log_line(void *ctx, enum log_level level, const char *message)
{
    SCOPED_BUF line = {0};
    SCOPED_BUF text = {0};
    struct timespec now;
    (void)ctx;
    if (level < log_level_least) return;
    clock_gettime(CLOCK_REALTIME, &now);
    buf_printf(&text, "%s%s%c", lane_prefix, message, 0);
    logger_format(&line, log_format, (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000, level,
                  (const char *)text.data);
    fwrite(line.data, 1, line.size, stdout);
    fflush(stdout);
}

static char reason_path[PATH_MAX]; /* Is set before any part of the server starts. */

static bool has_earlier_error(void)
{
    char kind[16] = "";
    FILE *f = fopen(reason_path, "re");
    if (!f) return false;
    bool found = fscanf(f, "%*s %15s", kind) == 1 && strcmp(kind, EVENT_LOG_FATAL) == 0;
    fclose(f);
    return found;
}

/* Writes EVENT_LOG_EXIT_FILE unless it holds an error, because a crash loop must not replace its
 * first cause. The disk may be that cause. Errors are therefore ignored, there is no fsync, and
 * SIGALRM ends the process if the write hangs. */
static void leave_reason(const char *kind, const char *why)
{
    alarm(2);
    int fd = has_earlier_error()
                 ? -1
                 : open(reason_path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd >= 0) {
        dprintf(fd, "%lld %s %s", (long long)clock_wall_ms(), kind, why);
        close(fd);
    }
    alarm(0);
}

/* Logs the reason and exits at once. No cleanup is needed, because every acknowledged write is
 * already on disk. */
static void fatal(void *ctx, const char *why)
{
    struct buf escaped = {0};
    log_line(ctx, LOG_LEVEL_ERROR, why);
    logger_escape(&escaped, why);
    fprintf(stderr, "synod: %s%.*s\n", lane_prefix, (int)escaped.size, (const char *)escaped.data);
    fflush(NULL);
    leave_reason(EVENT_LOG_FATAL, why);
    _exit(EXIT_FAILED);
}

static void lane_removed(void *ctx, const char *why)
{
    const struct node *n = LIST_OF(ctx, struct server, security)->node;
    log_line(ctx, LOG_LEVEL_INFO, why);
    _exit(!n || node_may_have_last_copy(n) ? LANE_EXIT_REMOVED_WITH_DATA : LANE_EXIT_REMOVED);
}

/* Re-executes this program with the same arguments. The pid stays the same, so a supervisor sees no
 * exit. Files and sockets are closed. A lane exits instead, because its supervisor starts it again.
 * Returns only on failure. */
static void reexec(void)
{
    if (*lane_prefix) _exit(EXIT_DONE);
    fflush(NULL);
    command_line_execute_again();
}

static void restart(void *ctx, const char *why)
{
    log_line(ctx, LOG_LEVEL_WARN, why);
    leave_reason(EVENT_LOG_RESTART, why);
    reexec();
    fatal(ctx, "this node could not restart itself; start it again manually");
}

/* Returns 0 without /proc. */
static uint64_t resident_now(const struct server *s)
{
    char line[100] = "";
    const char *pages = pread(s->statm_fd, line, sizeof line - 1, 0) > 0 ? strchr(line, ' ') : NULL;
    return pages ? strtoull(pages, NULL, 10) * (uint64_t)sysconf(_SC_PAGESIZE) : 0;
}

/* By default jemalloc returns free runs of 8 MiB to the kernel at once, so the next large value
 * causes a page fault for every page. The option that disables this does not affect the first
 * arena, which the event loop uses (tests/assumptions/jemalloc-oversize-first-arena.sh), so
 * allocator_tune sets it there. A background thread is enabled because jemalloc otherwise releases
 * memory only during allocations, and an idle node would never shrink. All threads share one arena,
 * because the read threads would otherwise fragment the block cache over four arenas per CPU. */
const char *malloc_conf = "narenas:1,oversize_threshold:0,max_background_threads:1";

static void allocator_tune(void)
{
    size_t never = SIZE_MAX;
    bool on = true;
    (void)mallctl("background_thread", NULL, NULL, &on, sizeof on);
    (void)mallctl("arena.0.oversize_threshold", NULL, NULL, &never, sizeof never);
}

/* Returns the resident memory in bytes. If that exceeds `enough`, first purges the freed pages that
 * jemalloc retains for a few seconds, and this thread's cache of freed blocks (several MiB). */
static uint64_t resident(void *ctx, uint64_t enough)
{
    char purge[32];
    const struct server *s = LIST_OF(ctx, struct server, security);
    uint64_t bytes = resident_now(s);
    if (bytes <= enough) return bytes;
    (void)mallctl("thread.tcache.flush", NULL, NULL, NULL, 0);
    snprintf(purge, sizeof purge, "arena.%d.purge", MALLCTL_ARENAS_ALL);
    (void)mallctl(purge, NULL, NULL, NULL, 0);
    return resident_now(s);
}

/* Transparent huge pages make large values cheap, but the kernel builds them by refilling pages
 * that jemalloc has returned. jemalloc never returns those again, so the node would end up
 * rejecting commands. The process therefore uses huge pages only until memory first gets scarce. */
static void limit_huge_pages(struct server *s, uint64_t now)
{
    if (!s->huge_pages_below_bytes || now < s->huge_pages_check_at) return;
    s->huge_pages_check_at = now + 1000000000; /* one second */
    if (resident_now(s) < s->huge_pages_below_bytes) return;
    (void)prctl(PR_SET_THP_DISABLE, 1, 0, 0, 0);
    s->huge_pages_below_bytes = 0;
}

static struct node_process_usage process_usage(void *ctx)
{
    struct rusage u = {0};
    (void)ctx;
    (void)getrusage(RUSAGE_SELF, &u);
    return (struct node_process_usage){
        .pid = (uint64_t)getpid(),
        .resident_bytes_max = (uint64_t)u.ru_maxrss * 1024,
        .cpu_user_us = (uint64_t)u.ru_utime.tv_sec * 1000000 + (uint64_t)u.ru_utime.tv_usec,
        .cpu_system_us = (uint64_t)u.ru_stime.tv_sec * 1000000 + (uint64_t)u.ru_stime.tv_usec};
}

static uint64_t thread_cpu_ns(void *ctx)
{
    struct timespec t = {0};
    (void)ctx;
    (void)clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t);
    return (uint64_t)t.tv_sec * 1000000000 + (uint64_t)t.tv_nsec;
}

static uint64_t machine_memory(void)
{
    return (uint64_t)sysconf(_SC_PHYS_PAGES) * (uint64_t)sysconf(_SC_PAGESIZE);
}

static uint64_t usable_memory(void)
{
    uint64_t limit = cgroup_memory_limit("/proc/self");
    return limit < machine_memory() ? limit : machine_memory();
}

/* Returns the budget in bytes: --memory, or half of the memory that the process may use. */
static uint64_t memory_budget(const struct server_options *o)
{
    char line[256];
    uint64_t usable = usable_memory();
    uint64_t budget = usable / 2 > NODE_SMALL_BUDGET ? usable / 2 : NODE_SMALL_BUDGET;
    if (o->memory) budget = o->memory;
    snprintf(line, sizeof line, "the memory budget is %llu MiB; the %s has %llu MiB%s",
             (unsigned long long)(budget >> 20),
             usable < machine_memory() ? "control group" : "machine",
             (unsigned long long)(usable >> 20),
             budget < usable ? ""
                             : ", so the kernel may kill this process under load; lower --memory "
                               "or provide more memory");
    log_line(NULL, budget < usable ? LOG_LEVEL_INFO : LOG_LEVEL_WARN, line);
    return budget;
}

/* Remembers the path of standard output, which is the log, so that it can be reopened after log
 * rotation. */
static void log_find(void)
{
    struct stat st;
    ssize_t size = -1;
    if (fstat(STDOUT_FILENO, &st) == 0 && S_ISREG(st.st_mode))
        size = readlink("/proc/self/fd/1", log_path, sizeof log_path - 1);
    log_path[size > 0 ? size : 0] = 0;
}

/* Reopens the log by its path, and creates the file if it was moved away. Also redirects stderr if
 * that went to the same file. Returns false on failure. */
static bool log_redirect(void)
{
    struct stat out, err;
    int file = open(log_path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
    if (file < 0) return false;
    bool both = fstat(STDOUT_FILENO, &out) == 0 && fstat(STDERR_FILENO, &err) == 0 &&
                out.st_dev == err.st_dev && out.st_ino == err.st_ino;
    dup2(file, STDOUT_FILENO);
    if (both) dup2(file, STDERR_FILENO);
    close(file);
    return true;
}

static void log_reopen(void)
{
    reopen_requested = 0;
    if (!*log_path) return;
    if (log_redirect())
        log_line(NULL, LOG_LEVEL_INFO, "SIGHUP: reopened the log file");
    else
        log_line(NULL, LOG_LEVEL_WARN,
                 "SIGHUP: cannot reopen the log file, so logging continues in the old file; check "
                 "the directory's permissions and free space");
}

/* Returns the number of clients that the limit on open files permits. */
static uint32_t clients_limit(const struct server_options *o)
{
    struct bytes text = bytes_str(setting_table[SETTING_CLIENTS_MAX].initial);
    int64_t wanted = 0;
    (void)parameters_find(o->startup_settings, BYTES("maxclients"), &text);
    (void)bytes_to_i64(text, &wanted);
    struct rlimit files;
    char line[160];
    if (getrlimit(RLIMIT_NOFILE, &files) != 0 || files.rlim_cur > UINT32_MAX) return UINT32_MAX;
    uint32_t all = (uint32_t)files.rlim_cur;
    uint32_t limit = all > 1024 ? all - all / ENGINE_FILES_DIVISOR - FILES_OWN : all / 2;
    if (limit < wanted) {
        snprintf(line, sizeof line,
                 "maxclients is reduced to %u from %u because this process may open only %u files; "
                 "raise the limit (ulimit -n, or LimitNOFILE in systemd)",
                 limit, (uint32_t)wanted, all);
        log_line(NULL, LOG_LEVEL_WARN, line);
    }
    return limit;
}

/* Returns the number of CPUs that the process's affinity and its control group allow. */
static unsigned usable_cpus(void)
{
    cpu_set_t set;
    long cpus = sched_getaffinity(0, sizeof set, &set) == 0 ? CPU_COUNT(&set)
                                                            : sysconf(_SC_NPROCESSORS_ONLN);
    uint64_t limit = cgroup_cpu_limit("/proc/self");
    return limit < (uint64_t)cpus ? (unsigned)limit : (unsigned)cpus;
}

/* One user's long commands may use all cores of the node, and one more thread stays free for the
 * others. Each running command needs memory. */
static unsigned client_threads(const struct server_options *o, uint64_t memory)
{
    unsigned cores = usable_cpus() / (o->lanes.count ? o->lanes.count : 1);
    if (cores > memory / NODE_SMALL_BUDGET) cores = (unsigned)(memory / NODE_SMALL_BUDGET);
    return cores < IO_CLIENT_THREADS ? IO_CLIENT_THREADS : cores + 1;
}

/* Only clients use I/O threads, so that heartbeats never wait behind their traffic. */
static bool io_threads_configure(struct server *s, const struct server_options *o, uint64_t memory,
                                 char *error, size_t error_size)
{
    struct host_thread_options threads = {o->io_threads, o->io_threads_auto, node_client_handler()};
    if (threads.automatic && memory >= NODE_SMALL_BUDGET)
        threads.count = host_threads_for_cpus(usable_cpus());
    return host_configure_threads(s->host, &threads, error, error_size);
}

static void io_threads_report(struct server *s)
{
    struct host_stats stats;
    host_stats(s->host, &stats);
    node_host_info(s->node)->io_threads =
        (struct node_io_threads){stats.threads, stats.threads_active, stats.thread_connections,
                                 stats.thread_reads, stats.thread_writes};
}

static void report_to_supervisor(struct server *s)
{
    if (!s->registered && node_lane_is_registered(s->node)) {
        s->registered = true;
        supervisor_notify(LANE_REGISTERED);
    }
    if (!s->stops_host && node_wants_stop(s->node) && !node_wants_restart(s->node)) {
        s->stops_host = true;
        supervisor_notify(LANE_STOPS_HOST);
    }
}

static void remember_cluster(struct server *s, const struct server_options *o)
{
    struct ring_row row;
    if (s->has_saved_cluster || !*o->host_file || o->lanes.self.index || s->host_file_error ||
        !node_is_active(s->node) || !node_ring_row(s->node, RING_ROW_SETTINGS, 0, &row))
        return;
    s->host_file_error = host_file_save(o, row.settings.cluster);
    s->has_saved_cluster = !s->host_file_error;
}

static void maintain_files(struct server *s, uint64_t now)
{
    const struct server_options *o = s->security.options;
    int failed = s->host_file_error;
    if (now >= s->files_due_at) {
        s->files_due_at = now + 1000000000; /* one second */
        s->host_file_error = 0;
        /* The supervisor may set a removed lane aside at any time. */
        if (node_host_info(s->node)->set_aside[0] || o->lanes.count)
            quarantine_describe(o->data_dir, node_host_info(s->node));
        if (o->redis.log_file && log_limit_rotate(STDOUT_FILENO, log_path, o->log_bytes_max) > 0)
            (void)log_redirect();
    }
    remember_cluster(s, o);
    if (s->host_file_error && !failed) log_line(NULL, LOG_LEVEL_WARN, TEXT_HOST_FILE);
}

/* Only a reload runs the command that prints the master keys. */
static uint64_t watch_files(struct server *s, uint64_t now)
{
    uint64_t due = start_watch_tick(&s->start_watch, host_io(s->host), s->node, now);
    const char *problem = s->start_watch.problem;
    if (!*problem && s->encryption.reload_failed && s->encryption.options->keys.command)
        problem = "--encryption-key-command has failed; correct it, and send SIGHUP";
    if (!*problem && s->host_file_error) problem = TEXT_HOST_FILE;
    strcpy(node_host_info(s->node)->start_problem, problem);
    return due;
}

static uint64_t server_end_iteration(void *ctx, uint64_t now)
{
    struct server *s = ctx;
    if (reopen_requested) {
        log_reopen();
        security_reload(&s->security);
        encryption_reload(&s->encryption);
    }
    if (*lane_prefix) report_to_supervisor(s);
    if ((stop_requested || node_wants_stop(s->node)) && node_stop(s->node)) host_stop(s->host);
    uint64_t deadline = s->inner.end_iteration(s->inner.ctx, now);
    limit_huge_pages(s, now);
    security_end_iteration(&s->security, s->node);
    encryption_report(&s->encryption, s->node, now);
    io_threads_report(s);
    maintain_files(s, now);
    enum log_level level = node_log_level(s->node);
    if (level != log_level_least) log_level_least = level;
    uint64_t due = watch_files(s, now);
    return due < deadline ? due : deadline;
}

/* Returns how many job tasks may run at once. One CPU is left for clients, and the number is capped
 * because each task may use its full memory limit. Lanes divide the CPUs. */
static uint32_t job_slots(const struct server_options *o, uint64_t memory)
{
    if (memory < NODE_SMALL_BUDGET) return 1;
    unsigned cpus = usable_cpus() / o->cores;
    return cpus <= 2 ? 1 : cpus > JOB_SLOTS_MAX ? JOB_SLOTS_MAX : cpus - 1;
}

static void seeds_format(const struct server_options *o, char *out, size_t size)
{
    size_t at = 0;
    out[0] = 0;
    for (unsigned i = 0; i < o->seed_count && at < size; i++)
        at += (size_t)snprintf(out + at, size - at, "%s%s", i ? "," : "", o->seeds[i]);
}

/* Opens s->host and s->engine for a memory budget of `memory` bytes. */
static bool open_host_and_engine(struct server *s, const struct server_options *o, uint64_t memory,
                                 char *error, size_t error_size)
{
    static const enum host_backend backends[] = {[SERVER_IO_AUTO] = HOST_AUTO,
                                                 [SERVER_IO_URING] = HOST_URING,
                                                 [SERVER_IO_EPOLL] = HOST_EPOLL};

    snprintf(reason_path, sizeof reason_path, "%s/" EVENT_LOG_EXIT_FILE, o->data_dir);
    /* With huge pages, a partly filled buffer takes up to 2 MiB more than its contents. */
    if (memory < NODE_SMALL_BUDGET)
        (void)prctl(PR_SET_THP_DISABLE, 1, 0, 0, 0);
    else
        s->huge_pages_below_bytes = memory / 2;
    struct host_options host = {.data_dir = o->data_dir,
                                .backend = backends[o->io],
                                /* For flushes, WAL segments and background reads. */
                                .pool_threads = 3,
                                .read_threads = o->read_threads,
                                .client_threads = client_threads(o, memory),
                                /* Two more, for reading task outputs and for the store. */
                                .batch_threads = job_slots(o, memory) + NODE_JOB_EXTRA_SLOTS + 2,
                                .log = log_line,
                                .fault = o->fault};
    if (o->lanes.count) lanes_shared_ports(o, host.shared_ports);
    s->host = host_new(&host, error, error_size);
    if (!s->host || !restore_dir_check_complete(host_io(s->host), o->data_dir, error, error_size) ||
        !encryption_open(&s->encryption, host_io(s->host), error, error_size) ||
        !map_file_check_version(host_io(s->host), s->encryption.keyring, error, error_size))
        return false;
    if (!quarantine_if_rolled_back(host_io(s->host), o->data_dir, log_line, error, error_size))
        return false;
    s->overwrite_risk = file_system_prepare(o->data_dir);
    struct engine_rocks_options engine = {.cache_bytes = (size_t)(memory / BLOCK_CACHE_DIVISOR),
                                          .keyring = s->encryption.keyring,
                                          .small_reserve = memory < NODE_SMALL_BUDGET,
                                          .reclaim_pause_ms = 2000,
                                          .scale = (uint32_t)o->store_scale,
                                          .fatal = fatal};
    struct store_opening store =
        store_open(host_io(s->host), o->data_dir, engine, log_line, error, error_size);
    s->engine = store.engine;
    s->is_damaged = store.verdict == DIRECTORY_DAMAGED;
    if (s->engine) encryption_check_quarantines(&s->encryption);
    return s->engine != NULL;
}

static int delete_set_aside(void *ctx, int64_t age_min_s)
{
    const struct security *security = ctx;
    return quarantine_delete_all(security->options->data_dir, age_min_s, log_line);
}

/* Does not access the target, because a node must start while its backup storage is down. */
static int open_backup_store(struct server *s, const struct server_options *o)
{
    struct object_error error;
    struct target_options target = {o->backup_target, o->backup_s3_endpoint,
                                    .create_directory = true, .s3_region = o->backup_s3_region,
                                    .s3_profile = o->backup_s3_profile};
    if (!o->backup_target) return EXIT_DONE;
    if (!target_access(&target, s->backup_access))
        return cli_usage("synod server", "--backup-s3-endpoint is too long; use a shorter name");
    s->backup_target = target_absolute(o->backup_target);
    s->backup_store = target_open(&target, &error);
    return s->backup_store ? EXIT_DONE
                           : cli_usage("synod server", "--backup-target: %s", error.text);
}

static struct object_store *open_source_store(void *ctx, const char *source, const char *endpoint,
                                              struct object_error *error)
{
    struct server *s = ctx;
    struct source_store opened = {s->sources}, *known = s->sources;
    unsigned count = 0;
    buf_printf(&opened.name, "%s\n%s", source, endpoint ? endpoint : "");
    for (; known && !bytes_equal(buf_bytes(&known->name), buf_bytes(&opened.name)); count++)
        known = known->next;
    if (!known && count == SOURCE_STORES_MAX)
        (void)object_fail(error, "this node has opened too many backup targets; restart it");
    else if (!known)
        opened.store = target_open_by_access(source, endpoint, error);
    if (!opened.store) {
        buf_deinit(&opened.name);
        return known ? known->store : NULL;
    }
    s->sources = mem_dup(&opened, sizeof opened);
    return opened.store;
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *at)
{
    (void)st, (void)type, (void)at;
    return remove(path);
}

static void close_scratch_engine(void *ctx, struct engine *e)
{
    if (e) engine_close(e);
    (void)nftw(((struct server *)ctx)->scratch_path, remove_entry, 4, FTW_DEPTH | FTW_PHYS);
}

static struct engine *open_scratch_engine(void *ctx, struct object_error *error)
{
    struct server *s = ctx;
    close_scratch_engine(s, NULL);
    return engine_rocks_open(&(struct engine_rocks_options){.path = s->scratch_path,
                                                            .cache_bytes = 1u << 20,
                                                            .keyring = s->encryption.keyring,
                                                            .small_reserve = true},
                             error->text, sizeof error->text);
}

/* Returns 0 if the kernel does not show it. */
static uint64_t boot_id(void)
{
    SCOPED_BUF text = {0};
    bool is_known = security_read_file("/proc/sys/kernel/random/boot_id", &text) == 0;
    return is_known ? hash64(buf_bytes(&text), 0) | 1 : 0;
}

/* The result borrows from `s` and `o`. */
static struct node_config node_config_of(struct server *s, struct server_options *o,
                                         uint64_t memory)
{
    return (struct node_config){
        .memtable_bytes = o->store_scale ? (size_t)(NODE_MEMTABLE_BYTES / o->store_scale) : 0,
        .listen = o->listen,
        .peer = o->peer,
        .address = {.moved_from = o->moved_from,
                    .is_local = o->address_is_local,
                    .is_unchecked = o->address_is_unchecked},
        .password = o->password,
        .no_client_handoff = o->no_client_handoff,
        .hold_cluster_version = o->hold_cluster_version,
        .boot_id = boot_id(),
        .protected_mode = o->protected_mode,
        .restored_users = (enum restored_users)o->restored_users,
        .http_hosts = o->http_hosts,
        .scripting_disabled = o->scripting_disabled,
        .http = o->http,
        .zone = o->zone,
        .witness = o->witness,
        .restored_from_backup = o->restored_from_backup,
        .capacity = o->capacity,
        .dead_node_timeout_ms = o->dead_node_timeout_s * 1000,
        .seeds.list = o->seed_count ? s->seeds : NULL,
        .seeds.wait_ms = (uint32_t)o->seeds_wait_ms,
        .seeds.initial_size = (uint32_t)o->initial_size,
        .seeds.never_bootstrap = o->never_bootstrap,
        .seeds.former_cluster = s->former_cluster,
        .seeds.host_file = o->host_file,
        .groups = o->groups,
        .colocate = o->colocate,
        .replicas = o->replicas,
        .read_mode = o->read_mode == SERVER_READ_QUORUM ? NODE_READ_QUORUM : NODE_READ_LEASE,
        .redirect = o->redirect,
        .databases = o->databases,
        .clients_limit = clients_limit(o),
        .timing = {.lease_ms = (uint32_t)o->slow_timers * NODE_LEASE_MS,
                   .heartbeat_ms = (uint32_t)o->slow_timers * NODE_HEARTBEAT_MS,
                   .election_ms = (uint32_t)o->slow_timers * NODE_ELECTION_MS},
        .startup_settings = o->startup_settings,
        .engine = s->engine,
        .backup_store = s->backup_store,
        .backup_target = s->backup_target,
        .backup_endpoint = s->backup_access,
        .standby = {open_source_store, s, SOURCE_PARALLEL_READS,
                    .open_scratch = open_scratch_engine, .close_scratch = close_scratch_engine},
        .keyring = s->encryption.keyring,
        .containment = &s->bugs.containment,
        .jobs.slots = job_slots(o, memory),
        .jobs.dir = o->data_dir,
        .fork_server_program = "/proc/self/exe",
        .backend_name = host_backend_name(s->host),
        .has_set_aside = quarantine_count(o->data_dir, false),
        .callbacks.delete_set_aside = delete_set_aside,
        .callbacks.log_line = log_line,
        .callbacks.fatal = fatal,
        .callbacks.fetch = fetch_document,
        .callbacks.restart = restart,
        .callbacks.removed = o->lanes.count ? lane_removed : NULL,
        .wal_segment_bytes = o->wal_segment,
        .budget_bytes = memory,
        .system_memory_bytes = usable_memory(),
        .client_threads = client_threads(o, memory),
        .history_bytes = memory < NODE_SMALL_BUDGET ? NODE_HISTORY_BYTES_SMALL : NODE_HISTORY_BYTES,
        .callbacks.thread_cpu_ns = thread_cpu_ns,
        .callbacks.process_usage = process_usage,
        .callbacks.resident_bytes = resident};
}

/* No erasure would find this copy of the data. Its sources were only read, so nothing is lost. */
static bool discard_abandoned_recovery(const char *dir, char *error, size_t error_size)
{
    int failed = recover_dir_discard(dir);
    if (failed)
        snprintf(error, error_size,
                 "cannot delete '%s/recovery.new', which an interrupted `synod recover` has left: "
                 "%s; delete it, and start the node again",
                 dir, strerror(-failed));
    return !failed;
}

static bool server_open(struct server *s, struct server_options *o, char *error, size_t error_size)
{
    if (!bugs_init(&s->bugs, o->command_fault, log_line, error, error_size)) return false;
    uint64_t memory = o->lanes.count ? o->memory : memory_budget(o);
    if (!open_host_and_engine(s, o, memory, error, error_size) ||
        !discard_abandoned_recovery(o->data_dir, error, error_size) ||
        !io_threads_configure(s, o, memory, error, error_size))
        return false;
    seeds_format(o, s->seeds, sizeof s->seeds);
    struct node_config config = node_config_of(s, o, memory);
    if (!security_configure(&s->security, s->host, &config, error, error_size)) return false;
    if (o->lanes.count) lanes_configure(o, &config);
    snprintf(s->scratch_path, sizeof s->scratch_path, "%s/reload", o->data_dir);
    close_scratch_engine(s, NULL);
    s->node = node_new(host_io(s->host), &config, error, error_size);
    if (!s->node) return false;
    machine_file_check(o, s->node);
    node_host_info(s->node)->overwrite_risk = s->overwrite_risk;
    quarantine_describe(o->data_dir, node_host_info(s->node));
    encryption_report(&s->encryption, s->node, 0);
    security_end_iteration(&s->security, s->node); /* Revocations precede the first connection. */
    return true;
}

/* Reports readiness to systemd (sd_notify(3)) as soon as the node listens. Waiting until it serves
 * requests could take until other nodes start. */
static void notify_systemd(void)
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

/* Ends the process without closing the server, whose threads may still run. Every acknowledged
 * write is in the WAL, and the kernel reclaims memory and files. */
static _Noreturn void server_exit(int status)
{
    fflush(NULL);
#ifdef __SANITIZE_ADDRESS__
    __lsan_do_leak_check(); /* _exit skips the check that ends a sanitized program */
#endif
    _exit(status);
}

/* Returns only in the process of a lane, whose options *o then are. */
static void supervise_lanes(struct server_options *o)
{
    int status = security_switch_user(o->user);
    if (status == EXIT_DONE) status = redis_files_open(o, log_line);
    if (status != EXIT_DONE) server_exit(status);
    log_find();
    supervisor_run(o, memory_budget(o),
                   (struct supervisor_hooks){log_line, log_reopen, notify_systemd});
    snprintf(lane_prefix, sizeof lane_prefix, "lane %u: ", o->lanes.self.index);
}

static void install_signal_handlers(void)
{
    struct sigaction act = {.sa_handler = on_signal};
    crash_install();
    sigaction(SIGTERM, &act, NULL);
    sigaction(SIGINT, &act, NULL);
    sigaction(SIGHUP, &act, NULL);
    signal(SIGPIPE, SIG_IGN);
}

static bool may_recover(const struct server_options *o)
{
    return o->auto_recover && EXTENSION_COUNT(auto_recoveries) && !supervisor_is_needed(o) &&
           !o->lanes.count;
}

/* Starts the process again after a success. */
static _Noreturn void recover_and_restart(const struct server_options *o)
{
    int status = EXTENSION_AT(auto_recoveries, 0)->run(o, log_line);
    if (status == EXIT_DONE) {
        reexec();
        status = cli_fail("this node could not restart itself; start it again manually");
    }
    server_exit(status);
}

static _Noreturn void refuse_start(struct server *s, const struct server_options *o,
                                   const char *why)
{
    if (!s->is_damaged || !may_recover(o)) server_exit(cli_fail("%s%s", lane_prefix, why));
    log_line(NULL, LOG_LEVEL_ERROR, why);
    host_free(s->host);
    recover_and_restart(o);
}

static void wait_for_recovery(const struct server_options *o)
{
    const char *dir = o->data_dir;
    if (recover_dir_is_held(dir))
        log_line(NULL, LOG_LEVEL_WARN,
                 "this node waits for `synod recover`; to start it without a recovery, run `synod "
                 "recover --hold=no`");
    while (recover_dir_is_held(dir)) {
        if (stop_requested) server_exit(EXIT_DONE);
        (void)usleep(200000);
    }
    if (recover_dir_is_unfinished(dir) && may_recover(o)) recover_and_restart(o);
    if (recover_dir_is_unfinished(dir))
        server_exit(
            cli_fail("cannot start: `synod recover` did not finish in '%s'; run it again", dir));
}

void server_run(struct server_options *options)
{
    struct server s = {.security = {options, log_line},
                       .encryption = {options, log_line, &s.security},
                       .start_watch = {options, log_line, s.security.certified_name}};
    char error[1024];

    log_level_least = options->log_level;
    log_format = options->log_format;
    install_signal_handlers();
    wait_for_recovery(options);
    bool is_lane = supervisor_is_needed(options);
    if (start_check_user(options) != EXIT_DONE ||
        host_file_check(options, &s.former_cluster) != EXIT_DONE)
        server_exit(EXIT_FAILED);
    if (is_lane) supervise_lanes(options);
    allocator_tune();
    s.statm_fd = open("/proc/self/statm", O_RDONLY | O_CLOEXEC);
    int status = security_init(&s.security);
    if (status == EXIT_DONE) status = open_backup_store(&s, options);
    if (status == EXIT_DONE && !is_lane) status = redis_files_open(options, log_line);
    if (status != EXIT_DONE) server_exit(status);
    if (!is_lane) log_find();
    if (!server_open(&s, options, error, sizeof error)) refuse_start(&s, options, error);
    if (redis_files_publish(options, log_line) != EXIT_DONE) server_exit(EXIT_FAILED);

    s.inner = host_io(s.host)->client;
    host_io(s.host)->client = (struct io_client){server_end_iteration, &s};
    char line[1024];
    char identity[32] = "joining";
    if (node_id(s.node)) snprintf(identity, sizeof identity, "node %u", node_id(s.node));
    snprintf(line, sizeof line, "synod %s: %s, serves clients on %s and peers on %s (%s)",
             SYNOD_VERSION, identity, options->listen, options->peer, host_backend_name(s.host));
    log_line(NULL, LOG_LEVEL_INFO, line);
    is_lane ? supervisor_notify(LANE_LISTENS) : notify_systemd();
    host_run(s.host);
    audit_file_sync(&s.security.audit);
    if (s.backup_store) object_store_cancel(s.backup_store);
    for (struct source_store *at = s.sources; at; at = at->next) object_store_cancel(at->store);
    if (!stop_requested && node_wants_restart(s.node)) {
        reexec();
        log_line(NULL, LOG_LEVEL_ERROR,
                 "this node could not restart itself; start it again manually");
    }
    redis_files_remove(options);
    log_line(NULL, LOG_LEVEL_INFO, "stopped");
    server_exit(EXIT_DONE);
}
