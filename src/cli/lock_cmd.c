/* synod lock: runs a command while holding a lock. docs/internals/libraries.md has the protocol,
 * which the Python and npm packages share.
 *
 * A thread renews the lock, and may block on the network. The main thread never does, so it stops
 * the command in time. The command stays in this process group, so that it can use the terminal.
 * This process is a subreaper, so that all processes of the command remain its descendants. */
#include "base/array.h"
#include "cli/clock.h"
#include "cli/commands.h"
#include "cli/request.h"
#include "cli/retry_client.h"

#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <sys/wait.h>
#include <unistd.h>

#define REPLY_TIMEOUT_MS                                                                           \
    3000 /* A renewal must leave a frozen node long before the lock expires.                       \
          */
#define POLL_INTERVAL_MS 100
#define TICK_MS          20 /* How often the threads look at the clock. */
#define DAY_MS           (24 * 3600 * 1000ull)
/* Shares of the TTL, counted from when the last successful request was sent. */
#define RENEW_PERCENT 20
#define TERM_PERCENT  70
#define KILL_PERCENT  90

enum { EXIT_TIMEOUT = 124, EXIT_LOST = 125, EXIT_CANNOT_RUN = 126, EXIT_NOT_FOUND = 127 };
enum { CALL_TRANSIENT = -1, CALL_REJECTED = -2 };

static const char usage[] =
    "usage: synod lock [options] NAME -- COMMAND [ARGUMENT...]\n\n"
    "Waits for the lock in the key NAME, and holds it until COMMAND and all processes that it\n"
    "started have exited. The variable SYNOD_LOCK_TOKEN gives COMMAND the fencing token, which\n"
    "is greater than the tokens of all earlier holders.\n\n"
    "If the lock cannot be renewed, these processes get SIGTERM after 70% of the TTL and SIGKILL\n"
    "after 90%. If the lock is already lost, they get SIGKILL at once.\n\n"
    "The exit status is that of COMMAND, or 124 if --wait has ended, or 125 if the lock was "
    "lost.\n";

static const char script[] =
    "local verb, owner = ARGV[1], redis.call('HGET', KEYS[1], 'owner')\n"
    "if owner ~= ARGV[2] and (owner or verb ~= 'acquire') then return 0 end\n"
    "if verb == 'release' then return redis.call('HDEL', KEYS[1], 'owner') end\n"
    "local last = tonumber(redis.call('HGET', KEYS[1], 'token') or 0)\n"
    "if owner then\n"
    "  redis.call('HPEXPIRE', KEYS[1], ARGV[3], 'GT', 'FIELDS', 1, 'owner')\n"
    "  return last\n"
    "end\n"
    "redis.call('HSETEX', KEYS[1], 'PX', ARGV[3], 'FIELDS', 1, 'owner', ARGV[2])\n"
    "local now = redis.call('HPEXPIRETIME', KEYS[1], 'FIELDS', 1, 'owner')[1] - ARGV[3]\n"
    "return redis.call('HINCRBY', KEYS[1], 'token', math.max(1, now * 1000 - last))\n";

struct lock {
    const char *name;
    uint64_t db, ttl_ms;
    char owner[128];
    int64_t token;
    struct retry_client client; /* The renewal thread owns `client` and `error` while it runs. */
    char error[300];
    _Atomic uint64_t renewed_ms; /* When the last successful request was sent. */
    atomic_bool is_lost, is_done;
};

/* Unlike clock_ms, this clock advances while the machine is suspended. */
static uint64_t now_ms(void)
{
    struct timespec t;
    clock_gettime(CLOCK_BOOTTIME, &t);
    return (uint64_t)t.tv_sec * 1000 + (uint64_t)t.tv_nsec / 1000000;
}

static bool has_passed(const struct lock *l, uint64_t since_ms, unsigned ttl_percent)
{
    return now_ms() - since_ms >= l->ttl_ms * ttl_percent / 100;
}

/* ---- the lock ---- */

/* Runs the script once. Returns its reply, or a negative CALL_ value with a message in l->error. */
static int64_t lock_call(struct lock *l, const char *verb)
{
    struct retry_client *rc = &l->client;
    char ttl[24];
    snprintf(ttl, sizeof ttl, "%" PRIu64, l->ttl_ms);
    struct bytes words[] = {BYTES("EVAL"),   bytes_str(script),   BYTES("1"),    bytes_str(l->name),
                            bytes_str(verb), bytes_str(l->owner), bytes_str(ttl)};
    if (!rc->client) retry_client_try_connect(rc, l->error, sizeof l->error);
    if (!rc->client) return CALL_TRANSIENT;
    /* A node closes the connection after a rejected SELECT, so the script cannot run elsewhere. */
    if (l->db) client_appendf(rc->client, "SELECT %" PRIu64, l->db);
    client_append(rc->client, COUNT_OF(words), words);
    const struct client_reply *r;
    do r = retry_client_wait(rc, REPLY_TIMEOUT_MS, l->error, sizeof l->error);
    while (client_reply_is(r, CLIENT_STATUS, "OK"));
    if (!r) return CALL_TRANSIENT;
    if (r->type == CLIENT_INTEGER) return r->integer;
    snprintf(l->error, sizeof l->error, "%.*s", (int)r->text.size, (const char *)r->text.data);
    bool is_transient = retry_client_is_transient(r);
    retry_client_close(rc);
    return is_transient ? CALL_TRANSIENT : CALL_REJECTED;
}

static int lock_acquire(struct lock *l, uint64_t wait_ms)
{
    uint64_t random[2], started_ms = now_ms();
    char host[65] = "";
    if (getrandom(random, sizeof random, 0) != sizeof random)
        return cli_fail("cannot get random numbers: %s", strerror(errno));
    (void)gethostname(host, sizeof host - 1);
    snprintf(l->owner, sizeof l->owner, "%016" PRIx64 "%016" PRIx64 " %s:%d", random[0], random[1],
             host, getpid());
    for (;; sleep_ms(POLL_INTERVAL_MS / 2 + (long)(clock_ns() / 1000 % POLL_INTERVAL_MS))) {
        l->renewed_ms = now_ms();
        l->token = lock_call(l, "acquire");
        if (l->token > 0 && !has_passed(l, l->renewed_ms, 50)) return EXIT_DONE;
        if (l->token == CALL_REJECTED)
            return cli_fail("cannot acquire lock '%s': %s", l->name, l->error);
        /* Even --wait 0s retries a failed request, which may have acquired the lock. */
        if (now_ms() - started_ms >= wait_ms &&
            (l->token == 0 || has_passed(l, started_ms, RENEW_PERCENT)))
            break;
    }
    cli_fail("lock '%s' was not acquired in time: %s", l->name,
             l->token < 0 ? l->error
             : l->token   ? "the reply came too late; raise --ttl"
                          : "another client holds it");
    return EXIT_TIMEOUT;
}

static void *lock_renew(void *ctx)
{
    struct lock *l = ctx;
    for (; !l->is_done && !l->is_lost; sleep_ms(TICK_MS)) {
        if (!has_passed(l, l->renewed_ms, RENEW_PERCENT)) continue;
        uint64_t sent_ms = now_ms();
        int64_t token = lock_call(l, "renew");
        if (token < 0)
            sleep_ms(POLL_INTERVAL_MS);
        else if (token != l->token)
            l->is_lost = true;
        else
            l->renewed_ms = sent_ms;
    }
    return NULL;
}

static void lock_release(struct lock *l)
{
    for (uint64_t started_ms = now_ms(); lock_call(l, "release") < 0; sleep_ms(POLL_INTERVAL_MS)) {
        if (!has_passed(l, started_ms, RENEW_PERCENT)) continue;
        cli_fail("cannot release lock '%s', so it will expire instead: %s", l->name, l->error);
        return;
    }
}

/* ---- signals ---- */

/* Blocks SIGCHLD and the signals to forward, and lists them in `signals`. */
static void signals_block(sigset_t *signals, sigset_t *before)
{
    static const int handled[] = {SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
    sigemptyset(signals);
    for (size_t i = 0; i < COUNT_OF(handled); i++) sigaddset(signals, handled[i]);
    signal(SIGCHLD, SIG_DFL); /* If SIGCHLD is ignored, the kernel discards the exit status. */
    sigprocmask(SIG_BLOCK, signals, before);
}

/* The terminal's signals are not forwarded, because it sends them to the whole process group. */
static bool signal_is_forwarded(int number, const siginfo_t *info)
{
    return number > 0 && number != SIGCHLD && info->si_code != SI_KERNEL;
}

/* ---- inherited children ---- */

/* Forwards the blocked `signals` to `child`, and then ends in the same way as the child. */
static _Noreturn void relay_run(pid_t child, const sigset_t *signals, const sigset_t *before)
{
    int how = 0;
    while (waitpid(child, &how, WNOHANG) == 0) {
        siginfo_t info;
        int number = sigwaitinfo(signals, &info);
        if (signal_is_forwarded(number, &info)) kill(child, number);
    }
    if (WIFEXITED(how)) _exit(WEXITSTATUS(how));
    sigprocmask(SIG_SETMASK, before, NULL);
    raise(WTERMSIG(how));
    _exit(128 + WTERMSIG(how));
}

/* A process keeps its children across exec, such as the `cat` of `synod lock ... > >(cat)`. They
 * and their orphans would count as processes of the command. If there are any, this function
 * therefore returns in a new process. Returns false with errno set if that cannot be started. */
static bool leave_inherited_children(void)
{
    if (waitpid(-1, NULL, WNOHANG) < 0) return true;
    sigset_t signals, before;
    signals_block(&signals, &before);
    pid_t parent = getpid(), child = fork();
    if (child > 0) relay_run(child, &signals, &before);
    if (child < 0 || prctl(PR_SET_PDEATHSIG, SIGKILL) != 0) return false;
    if (getppid() != parent) _exit(EXIT_FAILED);
    sigprocmask(SIG_SETMASK, &before, NULL);
    return true;
}

/* ---- the command ---- */

/* Returns 0 if the process has exited. */
static pid_t parent_of(pid_t pid)
{
    char text[512];
    snprintf(text, sizeof text, "/proc/%d/stat", pid);
    FILE *file = fopen(text, "re");
    if (!file) return 0;
    text[fread(text, 1, sizeof text - 1, file)] = '\0';
    fclose(file);
    const char *rest = strrchr(text, ')'); /* ") STATE PARENT ..." */
    return rest && strlen(rest) > 4 ? (pid_t)strtol(rest + 4, NULL, 10) : 0;
}

/* Sends the signal to all descendants of this process. */
static void command_signal(int number)
{
    DIR *processes = opendir("/proc");
    if (!processes) return;
    for (const struct dirent *entry; (entry = readdir(processes));) {
        pid_t pid = (pid_t)strtol(entry->d_name, NULL, 10), ancestor = pid;
        while (ancestor > 0 && ancestor != getpid()) ancestor = parent_of(ancestor);
        if (ancestor > 0 && pid != getpid()) kill(pid, number);
    }
    closedir(processes);
}

/* Returns the child's pid, or -1 with errno set. The child gets the signal mask `mask`. */
static pid_t command_start(const struct lock *l, char **argv, const sigset_t *mask)
{
    char token[24];
    snprintf(token, sizeof token, "%" PRId64, l->token);
    if (setenv("SYNOD_LOCK_TOKEN", token, 1) != 0 || prctl(PR_SET_CHILD_SUBREAPER, 1) != 0)
        return -1;
    pid_t parent = getpid(), child = fork();
    if (child != 0) return child;
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || getppid() != parent) _exit(EXIT_CANNOT_RUN);
    signal(SIGPIPE, SIG_DFL);
    sigprocmask(SIG_SETMASK, mask, NULL);
    execvp(argv[0], argv);
    int error = errno;
    cli_fail("cannot run %s: %s", argv[0], strerror(error));
    _exit(error == ENOENT ? EXIT_NOT_FOUND : EXIT_CANNOT_RUN);
}

/* Reaps the processes that have exited, and sets *status if `child` is one of them. Returns true if
 * others still run. */
static bool command_reap(pid_t child, int *status)
{
    int how;
    pid_t pid;
    while ((pid = waitpid(-1, &how, WNOHANG)) > 0)
        if (pid == child) *status = WIFEXITED(how) ? WEXITSTATUS(how) : 128 + WTERMSIG(how);
    return pid == 0;
}

/* Waits until no descendant is left, and returns the exit status. Forwards the blocked `signals`.
 */
static int command_supervise(struct lock *l, pid_t child, const sigset_t *signals)
{
    int status = EXIT_FAILED;
    bool is_stopping = false;
    for (bool is_running = true; is_running;) {
        siginfo_t info;
        int number = sigtimedwait(signals, &info, &(struct timespec){.tv_nsec = TICK_MS * 1000000});
        if (signal_is_forwarded(number, &info)) command_signal(number);
        is_running = command_reap(child, &status);
        if (has_passed(l, l->renewed_ms, KILL_PERCENT)) l->is_lost = true;
        if (l->is_lost) {
            command_signal(SIGKILL);
        } else if (is_running && !is_stopping && has_passed(l, l->renewed_ms, TERM_PERCENT)) {
            is_stopping = true;
            command_signal(SIGTERM);
        }
    }
    if (!l->is_lost && !is_stopping) return status;
    cli_fail("lock '%s' with token %" PRId64 " was lost or could not be renewed, so the command "
             "was stopped; check `synod status`, or raise --ttl",
             l->name, l->token);
    return EXIT_LOST;
}

static int command_run(struct lock *l, char **argv)
{
    sigset_t signals, before;
    pthread_t renewal;
    signals_block(&signals, &before);
    pid_t child = command_start(l, argv, &before);
    if (child < 0) return cli_fail("cannot start %s: %s", argv[0], strerror(errno));
    /* Without the thread, the command is stopped when the lock runs out. */
    bool renews = pthread_create(&renewal, NULL, lock_renew, l) == 0;
    int status = command_supervise(l, child, &signals);
    l->is_done = true;
    sigprocmask(SIG_SETMASK, &before, NULL);
    if (renews) pthread_join(renewal, NULL);
    return status;
}

/* ---- the command line ---- */

int cmd_lock(int argc, char **argv)
{
    static struct lock l;
    char at[OPTION_ADDRESS_MAX] = "";
    uint64_t wait_ms = UINT64_MAX;
    l.ttl_ms = 15000;
    const struct option options[] = {
        {"wait", OPTION_NUMBER, &wait_ms, 0, 365ull * DAY_MS, .value = "DURATION",
         .unit = QUANTITY_MILLISECONDS,
         .help = "How long to wait for the lock; 0s does not wait. Default: forever."},
        {"ttl", OPTION_NUMBER, &l.ttl_ms, 1000, DAY_MS, .value = "DURATION",
         .unit = QUANTITY_MILLISECONDS,
         .help = "The lock expires this long after its last renewal. Default: 15s."},
        {"db", OPTION_NUMBER, &l.db, 0, INT32_MAX, .value = "N",
         .help = "The database of the lock. Default: 0."},
        ADMIN_OPTION_AT(at),
        {0}};
    int dashes = 1, names;
    while (dashes < argc && strcmp(argv[dashes], "--") != 0) dashes++;
    int status = options_parse(&(struct options){usage, options}, dashes, argv, &names);
    if (status != EXIT_DONE) return status;
    if (names != 1 || dashes + 1 >= argc) return cli_usage(argv[0], "expected NAME -- COMMAND");
    l.name = argv[1];
    if (!leave_inherited_children()) return cli_fail("cannot start a process: %s", strerror(errno));
    if (!retry_client_open(&l.client, at)) return EXIT_FAILED;
    status = lock_acquire(&l, wait_ms);
    if (status == EXIT_DONE) {
        status = command_run(&l, argv + dashes + 1);
        lock_release(&l);
    }
    retry_client_close(&l.client);
    return status;
}
