/* Starts, restarts and stops the lanes of a host (lanes.h). All events are signals, which the
 * supervisor receives synchronously. */
#include "cli/server/lanes.h"
#include "base/array.h"
#include "cli/clock.h"
#include "cli/server/quarantine.h"
#include "cli/server/redis_files.h"
#include "cli/server/security.h"
#include "node/core/memory_budget.h"

#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <inttypes.h>
#include <limits.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define EVENT_SIGNAL   SIGRTMIN /* queued, with an enum lane_event as its value */
#define POLL_MS        100
#define RESTART_MS_MIN 100 /* the pause doubles while a lane keeps exiting */
#define RESTART_MS_MAX 10000
#define LOCK_WAIT_MS   3000 /* the lanes of a killed supervisor may take a moment to exit */

struct lane {
    bool wanted;    /* it runs, or will be started */
    bool exists;    /* it had a data directory when the host started */
    bool listened;  /* one of its processes has started successfully */
    pid_t pid;      /* 0: not running */
    uint64_t at_ms; /* when it started, or may start */
    uint64_t pause_ms;
};

struct supervisor {
    struct server_options *options;
    struct supervisor_hooks hooks;
    struct lane lane[RING_LANES_MAX];
    sigset_t signals, mask_before;
    bool registered, ready, stopping;
    int status;
};

__attribute__((format(printf, 3, 4))) static void say(const struct supervisor *s,
                                                      enum log_level level, const char *format, ...)
{
    char line[PATH_MAX + 256];
    va_list args;
    va_start(args, format);
    vsnprintf(line, sizeof line, format, args);
    va_end(args);
    s->hooks.log(NULL, level, line);
}

/* ---- the data directory ---- */

bool supervisor_is_needed(const struct server_options *o)
{
    return o->cores > 1 || lanes_exist(o->data_dir);
}

static bool sync_directory(const char *path)
{
    int dir = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    bool synced = dir >= 0 && fsync(dir) == 0;
    if (dir >= 0) close(dir);
    return synced;
}

static int create_host_id(struct server_options *o, int file, const char *path)
{
    uint64_t *id = &o->lanes.self.host;
    if (lanes_exist(o->data_dir))
        return cli_fail(
            "%s is missing or damaged, but the data directory has lanes; write the "
            "host's id from `SYNOD STATUS` to it; otherwise run `synod recover --salvage` if no "
            "other host has the data, or else `synod recover --set-aside` to rejoin",
            path);
    bool written = getrandom(id, sizeof *id, 0) == sizeof *id && ftruncate(file, 0) == 0;
    *id |= 1;
    if (!written || dprintf(file, "%016" PRIx64 "\n", *id) < 0 || fsync(file) != 0 ||
        !sync_directory(o->data_dir))
        return cli_fail("cannot write %s: %s; check the disk", path, strerror(errno));
    return EXIT_DONE;
}

/* Reads or creates the host's id. The file stays open and locked until the last lane has exited. */
static int open_host_file(struct server_options *o)
{
    char path[PATH_MAX], text[32] = "";
    int digits = 0;
    snprintf(path, sizeof path, "%s/" LANES_HOST_FILE, o->data_dir);
    int error = host_make_directories(o->data_dir);
    int file = error ? -1 : open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (file < 0)
        return cli_fail("cannot write in data directory '%s': %s; check its owner, permissions and "
                        "free space",
                        o->data_dir, strerror(error ? -error : errno));
    for (uint64_t end_ms = clock_ms() + LOCK_WAIT_MS; flock(file, LOCK_EX | LOCK_NB) != 0;) {
        if (clock_ms() > end_ms)
            return cli_fail("data directory '%s' is in use by another process; stop that process, "
                            "or give this one its own directory",
                            o->data_dir);
        sleep_ms(POLL_MS);
    }
    if (pread(file, text, sizeof text - 1, 0) > 0)
        (void)sscanf(text, "%16" SCNx64 "%n", &o->lanes.self.host, &digits);
    return digits == 16 && o->lanes.self.host ? EXIT_DONE : create_host_id(o, file, path);
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *walk)
{
    (void)st;
    (void)type;
    (void)walk;
    return remove(path);
}

/* The directory is renamed first, so that a crash leaves no partial lane behind. */
static void delete_lane(struct supervisor *s, unsigned index, bool has_replicas)
{
    char dir[PATH_MAX], doomed[PATH_MAX + 16];
    lanes_directory(s->options->data_dir, index, dir);
    if (quarantine_lane(s->options->data_dir, dir, has_replicas, s->hooks.log)) return;
    snprintf(doomed, sizeof doomed, "%s.removed", dir);
    (void)nftw(doomed, remove_entry, 16, FTW_DEPTH | FTW_PHYS);
    if (rename(dir, doomed) == 0 && sync_directory(s->options->data_dir) &&
        nftw(doomed, remove_entry, 16, FTW_DEPTH | FTW_PHYS) == 0)
        say(s, LOG_LEVEL_INFO, "lane %u has left the cluster, and its directory is deleted", index);
    else
        say(s, LOG_LEVEL_ERROR, "cannot delete %s, the directory of a removed lane: %s; delete it",
            dir, strerror(errno));
}

/* ---- startup ---- */

static void find_lanes(struct supervisor *s)
{
    struct server_options *o = s->options;
    for (unsigned i = 0; i < RING_LANES_MAX; i++) {
        struct lane *l = &s->lane[i];
        l->exists = i == 0 || lanes_has_directory(o->data_dir, i);
        l->wanted = l->exists || i < o->cores;
        if (!l->wanted) continue;
        o->lanes.count++;
        o->lanes.span = i + 1;
    }
}

/* Surplus lanes may exceed the budget for a while, because their data must not be stranded. */
static int divide_memory(struct server_options *o, uint64_t memory)
{
    if (memory / o->cores < BUDGET_MIN)
        return cli_usage("synod server",
                         "--cores %u needs a memory budget of at least %u MiB, but it is %" PRIu64
                         " MiB; raise --memory or use fewer cores",
                         o->cores, o->cores * (unsigned)(BUDGET_MIN >> 20), memory >> 20);
    o->memory = memory / o->lanes.count > BUDGET_MIN ? memory / o->lanes.count : BUDGET_MIN;
    return EXIT_DONE;
}

/* Lane 0 could otherwise create an empty cluster, and share its port with the lanes of the old. */
static int check_lane_zero(const struct server_options *o)
{
    if (lanes_has_directory(o->data_dir, 0) || !lanes_exist(o->data_dir) || o->seed_count)
        return EXIT_DONE;
    return cli_fail(
        "%s has further lanes, but not the files of lane 0; restore them, or start with "
        "--seeds so that lane 0 is rebuilt",
        o->data_dir);
}

static int prepare(struct supervisor *s, uint64_t memory)
{
    struct server_options *o = s->options;
    find_lanes(s);
    int status = divide_memory(o, memory);
    if (status == EXIT_DONE) status = lanes_choose_ports(o, o->lanes.span);
    if (status == EXIT_DONE) status = check_lane_zero(o);
    if (status == EXIT_DONE) status = open_host_file(o);
    if (status != EXIT_DONE) return status;
    /* The emergency user connects to the shared port, so all lanes need the same password. */
    (void)security_new_rescue_password(o->lanes.rescue);
    say(s, LOG_LEVEL_INFO, "synod %s: host %016" PRIx64 " runs %u lanes with %" PRIu64 " MiB each",
        SYNOD_VERSION, o->lanes.self.host, o->lanes.count, o->memory >> 20);
    if (o->lanes.count > o->cores)
        say(s, LOG_LEVEL_WARN,
            "the data directory has %u lanes more than --cores %u; they run until their data has "
            "moved, and are then removed",
            o->lanes.count - o->cores, o->cores);
    return EXIT_DONE;
}

/* ---- lanes ---- */

static void signal_lanes(const struct supervisor *s, int number)
{
    for (const struct lane *l = s->lane; l < s->lane + RING_LANES_MAX; l++)
        if (l->pid) (void)kill(l->pid, number);
}

/* All lanes stop at once, so that none of them receives the clients of another. */
static void stop_host(struct supervisor *s, int status)
{
    if (s->stopping) return;
    s->stopping = true;
    s->status = status;
    signal_lanes(s, SIGTERM);
}

static void become_lane(struct supervisor *s, unsigned index, pid_t supervisor)
{
    struct server_options *o = s->options;
    (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() != supervisor) _exit(EXIT_FAILED); /* it died before the call */
    sigprocmask(SIG_SETMASK, &s->mask_before, NULL);
    o->lanes.self.index = (uint8_t)index;
    o->lanes.self.surplus = index >= o->cores;
    lanes_adapt_options(o);
}

/* Returns true in the process of a new lane. */
static bool start_due_lanes(struct supervisor *s)
{
    pid_t supervisor = getpid();
    for (unsigned i = 0; i < RING_LANES_MAX && !s->stopping; i++) {
        struct lane *l = &s->lane[i];
        if (!l->wanted || l->pid || clock_ms() < l->at_ms || !(l->exists || s->registered))
            continue;
        fflush(NULL);
        pid_t pid = fork();
        if (pid == 0) {
            become_lane(s, i, supervisor);
            return true;
        }
        if (pid < 0)
            say(s, LOG_LEVEL_ERROR, "cannot start lane %u: %s; retrying", i, strerror(errno));
        l->pid = pid > 0 ? pid : 0;
        l->at_ms = clock_ms() + (pid > 0 ? 0 : RESTART_MS_MAX);
    }
    return false;
}

static void schedule_restart(struct supervisor *s, unsigned index, int status)
{
    struct lane *l = &s->lane[index];
    bool ran_long = clock_ms() - l->at_ms > RESTART_MS_MAX;
    l->pause_ms = ran_long || !l->pause_ms ? RESTART_MS_MIN : 2 * l->pause_ms;
    if (l->pause_ms > RESTART_MS_MAX) l->pause_ms = RESTART_MS_MAX;
    l->at_ms = clock_ms() + l->pause_ms;
    say(s, status ? LOG_LEVEL_ERROR : LOG_LEVEL_INFO,
        "lane %u ended with %s %d; starting it again in %" PRIu64 " ms", index,
        WIFEXITED(status) ? "exit status" : "signal",
        WIFEXITED(status) ? WEXITSTATUS(status) : WTERMSIG(status), l->pause_ms);
}

/* A lane that has never started has a fault that only the operator can repair, such as a port that
 * is in use. The host then fails as a single node would. Later failures leave the others running.
 */
static void on_exit_of(struct supervisor *s, unsigned index, int status)
{
    struct lane *l = &s->lane[index];
    int code = WIFEXITED(status) ? WEXITSTATUS(status) : -1;
    bool removed = code == LANE_EXIT_REMOVED || code == LANE_EXIT_REMOVED_WITH_DATA;
    l->pid = 0;
    if (removed && index) delete_lane(s, index, code == LANE_EXIT_REMOVED_WITH_DATA);
    if (s->stopping) {
        if (status && !removed) s->status = EXIT_FAILED;
    } else if (removed && index >= s->options->cores) {
        l->wanted = false;
    } else if (removed && !index) {
        say(s, LOG_LEVEL_ERROR, "this host was removed from the cluster; stopping all lanes");
        stop_host(s, EXIT_FAILED);
    } else if (!removed && !l->listened && code > 0) {
        char dir[PATH_MAX];
        lanes_directory(s->options->data_dir, index, dir);
        say(s, LOG_LEVEL_ERROR,
            "lane %u, whose data directory is %s, cannot start; stopping all lanes", index, dir);
        stop_host(s, code);
    } else {
        schedule_restart(s, index, status);
    }
}

/* Returns RING_LANES_MAX if the process is not a lane. */
static unsigned index_of(const struct supervisor *s, pid_t pid)
{
    unsigned index = 0;
    while (index < RING_LANES_MAX && s->lane[index].pid != pid) index++;
    return index;
}

/* As process 1 of a container, the supervisor also inherits the children of a lane that died. */
static void reap(struct supervisor *s)
{
    int status;
    for (pid_t pid; (pid = waitpid(-1, &status, WNOHANG)) > 0;)
        if (index_of(s, pid) < RING_LANES_MAX) on_exit_of(s, index_of(s, pid), status);
}

/* ---- events ---- */

void supervisor_notify(enum lane_event event)
{
    (void)sigqueue(getppid(), EVENT_SIGNAL, (union sigval){.sival_int = (int)event});
}

static void on_event(struct supervisor *s, pid_t from, int event)
{
    unsigned index = from ? index_of(s, from) : RING_LANES_MAX;
    if (index == RING_LANES_MAX) return;
    if (event == LANE_LISTENS) s->lane[index].listened = true;
    if (event == LANE_REGISTERED && index == 0) s->registered = true;
    if (event == LANE_STOPS_HOST) stop_host(s, EXIT_DONE);
}

/* Handles all pending signals, after waiting briefly for the first. */
static void await_signals(struct supervisor *s)
{
    siginfo_t info;
    struct timespec wait = {.tv_nsec = POLL_MS * 1000000};
    for (; sigtimedwait(&s->signals, &info, &wait) > 0; wait.tv_nsec = 0) {
        if (info.si_signo == EVENT_SIGNAL) {
            on_event(s, info.si_pid, info.si_value.sival_int);
        } else if (info.si_signo == SIGHUP) {
            s->hooks.reopen_log();
            signal_lanes(s, SIGHUP);
        } else if (info.si_signo != SIGCHLD) {
            stop_host(s, EXIT_DONE);
        }
    }
}

/* New lanes do not count, because they wait for a cluster, and thus for other hosts. */
static void report_readiness(struct supervisor *s)
{
    for (const struct lane *l = s->lane; l < s->lane + RING_LANES_MAX; l++)
        if (l->wanted && l->exists && !l->listened) return;
    if (s->ready || s->stopping) return;
    s->ready = true;
    if (redis_files_publish(s->options, s->hooks.log) == EXIT_DONE)
        s->hooks.ready();
    else
        stop_host(s, EXIT_FAILED);
}

static bool any_lane_runs(const struct supervisor *s)
{
    for (const struct lane *l = s->lane; l < s->lane + RING_LANES_MAX; l++)
        if (l->pid) return true;
    return false;
}

void supervisor_run(struct server_options *o, uint64_t memory, struct supervisor_hooks hooks)
{
    struct supervisor s = {o, hooks};
    const int signals[] = {SIGTERM, SIGINT, SIGHUP, SIGCHLD, EVENT_SIGNAL};
    sigemptyset(&s.signals);
    for (size_t i = 0; i < COUNT_OF(signals); i++) sigaddset(&s.signals, signals[i]);
    sigprocmask(SIG_BLOCK, &s.signals, &s.mask_before);
    signal(SIGCHLD, SIG_DFL); /* an inherited SIG_IGN would hide the lanes' exits */
    int status = prepare(&s, memory);
    if (status != EXIT_DONE) exit(status);
    while (!s.stopping || any_lane_runs(&s)) {
        if (start_due_lanes(&s)) return;
        await_signals(&s);
        reap(&s);
        report_readiness(&s);
    }
    if (s.ready) redis_files_remove(o);
    say(&s, LOG_LEVEL_INFO, "stopped");
    exit(s.status);
}
