/* The command line of synod-sim. It runs one simulated cluster per seed, prints every failure with
 * the command that repeats it, and ends with coverage counters. When there are several seeds, they
 * run in child processes, so that a failed assertion fails one seed and the remaining seeds still
 * run. */
#include "cli/clock.h"
#include "base/node_id.h"
#include "base/array.h"
#include "cli/options.h"
#include "sim/extension.h"

#include <errno.h>
#include <fnmatch.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

#define WORKERS_MAX         64
#define SEED_SECONDS        600 /* seconds of CPU time after which a seed counts as hung */
#define UNDECIDED_ALLOWANCE 2   /* seeds per batch; see total_is_decided */

/* Simulated nodes start and stop all the time. jemalloc keeps their memory, in huge pages, because
 * the page faults would otherwise take a tenth of the CPU time. */
const char *malloc_conf = "thp:always,dirty_decay_ms:-1,oversize_threshold:0";

struct settings {
    struct sim_options run;
    uint64_t seed, seeds, ticks, nodes, jobs, soak_hours, drift;
    int mode; /* an index in mode_names */
    const char *mode_names[SIM_EXTENSION + SIM_FEATURES_MAX + 1];
    bool verbose, twice, first, quiet, unaimed;
    const char *require;
};

/* ---- running one seed ---- */

static void seed_run(const struct settings *s, uint64_t seed, struct sim_result *r)
{
    struct sim_options o = s->run;
    o.seed = seed;
    sim_run(&o, r);
    if (!s->twice || r->class != SIM_PASSED) return;
    struct sim_result again;
    sim_run(&o, &again);
    if (again.hash == r->hash && again.class == r->class && again.events == r->events) return;
    r->class = SIM_NONDETERMINISM;
    snprintf(r->why, sizeof r->why,
             "two runs of the same seed differ: hash %016llx after %llu events, then hash %016llx "
             "after %llu events",
             (unsigned long long)r->hash, (unsigned long long)r->events,
             (unsigned long long)again.hash, (unsigned long long)again.events);
}

static void failure_print(const struct settings *s, uint64_t seed, const struct sim_result *r)
{
    printf("FAILED seed %llu: %s: %s\n", (unsigned long long)seed, sim_class_name(r->class),
           r->why);
    printf("  repeat: synod-sim --seed %llu", (unsigned long long)seed);
    if (s->ticks) printf(" --ticks %llu", (unsigned long long)s->ticks);
    if (s->nodes) printf(" --nodes %llu", (unsigned long long)s->nodes);
    if (s->mode) printf(" --mode %s", s->mode_names[s->mode]);
    if (s->drift) printf(" --drift %llu", (unsigned long long)s->drift);
    if (s->unaimed) printf(" --unaimed");
    if (r->class == SIM_NONDETERMINISM) printf(" --twice");
    printf("\n");
    (void)fflush(stdout);
}

/* ---- coverage ---- */

struct total {
    uint64_t passed, failed, events, virtual_ms;
    uint64_t by_class[SIM_CLASSES];
    struct sim_cover sum;
    struct sim_cover seeds;              /* number of seeds in which each counter was nonzero */
    uint32_t together[SIM_FEATURES_MAX]; /* for each feature, the set of those that shared a run */
};

static void total_add(struct total *t, const struct sim_result *r)
{
    if (r->class == SIM_PASSED)
        t->passed++;
    else
        t->failed++;
    t->by_class[r->class]++;
    t->events += r->events;
    t->virtual_ms += r->virtual_ms;
    for (uint32_t f = 0; f < SIM_FEATURES_MAX; f++)
        if (r->features >> f & 1) t->together[f] |= r->features;
#define ADD(name) t->sum.name += r->cover.name, t->seeds.name += r->cover.name > 0;
    SIM_COVER(ADD)
    for (size_t i = 0; i < SIM_EXTENSION_COUNTERS_MAX; i++) ADD(extension[i])
#undef ADD
}

struct counter {
    const char *name;
    uint64_t sum, seeds;
};

/* Returns a counter without a name after the last. */
static struct counter counter_at(const struct total *t, size_t index)
{
#define COUNTER(name) {#name, t->sum.name, t->seeds.name},
    const struct counter core[] = {SIM_COVER(COUNTER)};
#undef COUNTER
    if (index < COUNT_OF(core)) return core[index];
    index -= COUNT_OF(core);
    const char *name = sim_extension_counter_name(index);
    if (!name) return (struct counter){0};
    return (struct counter){name, t->sum.extension[index], t->seeds.extension[index]};
}

static void total_print(const struct total *t, double seconds)
{
    int column = 0;
    printf("Coverage (occurrences, then number of seeds; 0 means that the case was not tested):\n");
    for (struct counter c; (c = counter_at(t, (size_t)column)).name;)
        printf("  %-24s%10llu %6llu%s", c.name, (unsigned long long)c.sum,
               (unsigned long long)c.seeds, ++column % 2 ? " " : "\n");
    printf("%s%llu events, %.0f s of virtual time in %.1f s: %.1f seeds per second\n",
           column % 2 ? "\n" : "", (unsigned long long)t->events, (double)t->virtual_ms / 1000,
           seconds, (double)(t->passed + t->failed) / seconds);
    for (int c = 1; c < SIM_CLASSES; c++)
        if (t->by_class[c])
            printf("  %s: %llu\n", sim_class_name((enum sim_class)c),
                   (unsigned long long)t->by_class[c]);
    printf("%llu seeds passed, %llu failed\n", (unsigned long long)t->passed,
           (unsigned long long)t->failed);
}

/* Prints each pair of features that no seed had together. A feature that no seed had at all, for
 * example because the mode excludes it, is printed once instead of in all its pairs. */
static void total_print_missing_pairs(const struct total *t)
{
    uint32_t missing = 0;
    for (uint32_t a = 0; sim_feature_name(a); a++) {
        if (!t->together[a]) printf("no seed had %s\n", sim_feature_name(a));
        for (uint32_t b = a + 1; sim_feature_name(b); b++) {
            if (t->together[a] >> b & 1) continue;
            missing++;
            if (t->together[a] && t->together[b])
                printf("no seed had both %s and %s\n", sim_feature_name(a), sim_feature_name(b));
        }
    }
    if (!missing) printf("every pair of features occurred together\n");
}

/* Prints the number of seeds whose linearizability check ran out of steps. Returns false if it
 * exceeds both 1 % of the seeds and the allowance for small batches. */
static bool total_is_decided(const struct total *t, bool quiet)
{
    uint64_t undecided = t->seeds.checks_undecided, seeds = t->passed + t->failed;
    bool good = undecided <= UNDECIDED_ALLOWANCE || undecided * 100 <= seeds;
    if (undecided || !quiet)
        printf("%slinearizability is undecided in %llu of %llu seeds\n",
               good ? "" : "FAILED coverage: ", (unsigned long long)undecided,
               (unsigned long long)seeds);
    return good;
}

/* Returns true if some counters match the shell pattern and none of them is 0. Otherwise prints the
 * reason. */
static bool pattern_is_covered(const struct total *t, const char *pattern)
{
    bool known = false, covered = true;
    struct counter c;
    for (size_t i = 0; (c = counter_at(t, i)).name; i++) {
        if (fnmatch(pattern, c.name, 0) != 0) continue;
        known = true;
        covered &= c.sum > 0;
        if (!c.sum) printf("FAILED coverage: no seed reached %s\n", c.name);
    }
    if (!known) printf("FAILED coverage: no counter matches %s\n", pattern);
    return known && covered;
}

/* Checks each of the comma-separated `patterns`, which may be NULL. */
static bool total_covers(const struct total *t, const char *patterns)
{
    bool covered = true;
    while (patterns && *patterns) {
        char pattern[64];
        size_t size = strcspn(patterns, ",");
        snprintf(pattern, sizeof pattern, "%.*s", (int)size, patterns);
        covered &= pattern_is_covered(t, pattern);
        patterns += size + (patterns[size] == ',');
    }
    return covered;
}

/* ---- running many seeds in worker processes ---- */

struct worker {
    pid_t pid; /* 0 if the worker is not running */
    int fd;
    uint64_t next; /* the seed that the worker is running */
};

static void worker_main(const struct settings *s, uint64_t seed, uint64_t end, uint64_t stride,
                        int fd)
{
    for (; seed < end; seed += stride) {
        struct sim_result r;
        /* Limits CPU time instead of wall time, because a simulated run never waits and may get
         * only a small share of a busy machine. */
        setitimer(ITIMER_PROF, &(struct itimerval){.it_value.tv_sec = SEED_SECONDS}, NULL);
        seed_run(s, seed, &r);
        if (write(fd, &r, sizeof r) != (ssize_t)sizeof r) break;
    }
}

static bool worker_start(const struct settings *s, struct worker *j, uint64_t end, uint64_t stride)
{
    int fds[2];
    (void)fflush(stdout);
    if (pipe(fds) != 0) return false;
    j->pid = fork();
    if (j->pid < 0) return false;
    if (j->pid == 0) {
        close(fds[0]);
        worker_main(s, j->next, end, stride, fds[1]);
        (void)fflush(stdout);
        _exit(0);
    }
    close(fds[1]);
    j->fd = fds[0];
    return true;
}

/* Reads one complete result from the worker's pipe. Returns false if the worker has exited. */
static bool worker_read(struct worker *j, struct sim_result *r)
{
    size_t have = 0;
    while (have < sizeof *r) {
        ssize_t n = read(j->fd, (char *)r + have, sizeof *r - have);
        if (n < 0 && errno == EINTR) continue;
        if (n <= 0) return false;
        have += (size_t)n;
    }
    return true;
}

/* Reaps a worker that has closed its pipe. Returns false if it finished all its seeds. Otherwise it
 * died while running seed j->next, and `r` describes that failure. */
static bool worker_ended(struct worker *j, uint64_t end, struct sim_result *r)
{
    int status = 0;
    close(j->fd);
    while (waitpid(j->pid, &status, 0) < 0 && errno == EINTR) continue;
    j->pid = 0;
    if (WIFEXITED(status) && WEXITSTATUS(status) == 0 && j->next >= end) return false;
    memset(r, 0, sizeof *r);
    r->class = SIM_ASSERTED;
    if (WIFSIGNALED(status))
        snprintf(r->why, sizeof r->why, "%s (signal %d; its last output is above)",
                 WTERMSIG(status) == SIGPROF ? "hung" : "crashed", WTERMSIG(status));
    else
        snprintf(r->why, sizeof r->why, "the worker process exited with status %d",
                 WEXITSTATUS(status));
    return true;
}

static double seconds_now(void)
{
    return (double)clock_ns() / 1e9;
}

static void progress(const struct settings *s, const struct total *t, double *last)
{
    double now = seconds_now();
    if (s->quiet || now - *last < 10) return;
    *last = now;
    printf("  ... %llu passed, %llu failed\n", (unsigned long long)t->passed,
           (unsigned long long)t->failed);
    (void)fflush(stdout);
}

/* Runs the seeds in [s->seed, end) and adds their results to `t`. A nonzero `deadline`, in seconds
 * on the clock of seconds_now, ends the loop early. */
static void seeds_run(const struct settings *s, uint64_t end, double deadline, struct total *t)
{
    struct worker workers[WORKERS_MAX];
    uint64_t stride = s->jobs;
    double last = seconds_now();
    bool stop = false;
    for (uint64_t i = 0; i < stride; i++) {
        workers[i] = (struct worker){.next = s->seed + i};
        if (workers[i].next < end && !worker_start(s, &workers[i], end, stride)) return;
    }
    for (;;) {
        struct pollfd fds[WORKERS_MAX];
        nfds_t count = 0;
        for (uint64_t i = 0; i < stride; i++)
            if (workers[i].pid)
                fds[count++] = (struct pollfd){.fd = workers[i].fd, .events = POLLIN};
        if (count == 0) break;
        if (poll(fds, count, 1000) < 0 && errno != EINTR) break;
        nfds_t at = 0;
        for (uint64_t i = 0; i < stride; i++) {
            struct worker *j = &workers[i];
            struct sim_result r;
            if (!j->pid || !fds[at++].revents) continue;
            bool again = false;
            if (!worker_read(j, &r)) {
                if (!worker_ended(j, end, &r)) continue;
                again = j->next + stride < end && !stop;
            }
            total_add(t, &r);
            if (r.class != SIM_PASSED) {
                failure_print(s, j->next, &r);
                stop = stop || s->first;
            }
            j->next += stride;
            if (again && !worker_start(s, j, end, stride)) stop = true;
        }
        progress(s, t, &last);
        if (stop || (deadline > 0 && seconds_now() > deadline)) break;
    }
    for (uint64_t i = 0; i < stride; i++) {
        if (!workers[i].pid) continue;
        kill(workers[i].pid, SIGKILL);
        close(workers[i].fd);
        while (waitpid(workers[i].pid, NULL, 0) < 0 && errno == EINTR) continue;
    }
}

/* ---- command line ---- */

static int run_one(const struct settings *s)
{
    struct sim_result r;
    struct total t = {0};
    double start = seconds_now();
    seed_run(s, s->seed, &r);
    total_add(&t, &r);
    if (r.class != SIM_PASSED) failure_print(s, s->seed, &r);
    if (!s->quiet) total_print(&t, seconds_now() - start);
    printf("seed %llu: %s, hash %016llx\n", (unsigned long long)s->seed, sim_class_name(r.class),
           (unsigned long long)r.hash);
    return total_covers(&t, s->require) && r.class == SIM_PASSED ? EXIT_DONE : EXIT_FAILED;
}

static int run_many(const struct settings *s)
{
    struct total t = {0};
    double start = seconds_now();
    uint64_t end = s->soak_hours ? UINT64_MAX - WORKERS_MAX : s->seed + s->seeds;
    seeds_run(s, end, s->soak_hours ? start + 3600.0 * (double)s->soak_hours : 0, &t);
    bool covered = total_covers(&t, s->require);
    covered &= total_is_decided(&t, s->quiet);
    if (!s->quiet) total_print_missing_pairs(&t);
    if (!s->quiet)
        total_print(&t, seconds_now() - start);
    else
        printf("%llu seeds passed, %llu failed\n", (unsigned long long)t.passed,
               (unsigned long long)t.failed);
    return t.failed || !covered ? EXIT_FAILED : EXIT_DONE;
}

/* Fills s->mode_names, and appends their description to `help` as a C string. */
static void list_modes(struct settings *s, struct buf *help)
{
    const char **name = s->mode_names;
    for (enum sim_mode mode = 0; mode < SIM_EXTENSION; mode++) *name++ = sim_mode_names[mode];
    buf_printf(help,
               "kinds of faults to inject: swarm (default), calm, crashes, network, disks, clocks, "
               "elastic, batches (all kinds, with a load of cross-group transactions), reshape "
               "(all kinds, with constant splits and merges), replace (all kinds, with constant "
               "replacements of nodes), backup (all kinds, with continuous backup), follow (all "
               "kinds, with a live migration), feed (all kinds, with change feeds), general (all "
               "kinds, with only the general and register workloads), large (all kinds, with 8 to "
               "11 nodes), regions (all kinds, with nodes in distant zones), standby (a primary "
               "and a standby cluster), wide (like elastic, with 70 nodes or --nodes), lanes (all "
               "kinds, with several nodes on a machine), erasure (all kinds, with secrets that "
               "must leave the disks), failover (faults of one leader at a time), layout (like "
               "elastic, with splits for load and space), lost (like general, with keys that no "
               "replica can read)");
    EXTENSION_FOR_EACH (sim_extensions, x) {
        *name++ = x->name;
        buf_printf(help, ", %s (like general, with short runs that all have %s)", x->name,
                   x->mode_help);
    }
    buf_u8(help, 0);
}

static int simulate(int argc, char **argv)
{
    struct settings s = {.seed = 1, .jobs = 2};
    SCOPED_BUF mode_help = {0};
    list_modes(&s, &mode_help);
    const struct option table[] = {
        {"seed", OPTION_NUMBER, &s.seed, 0, UINT64_MAX / 2, NULL, "S",
         "seed to run, or the first seed of --seeds (default 1)", NULL},
        {"seeds", OPTION_NUMBER, &s.seeds, 1, 1000000000, NULL, "N", "run N consecutive seeds.",
         NULL},
        {"ticks", OPTION_NUMBER, &s.ticks, 100, 10000000, NULL, "MS",
         "length of the fault phase in virtual milliseconds (default: up to 20000).", NULL},
        {"nodes", OPTION_NUMBER, &s.nodes, 1, NODE_POSITIONS, NULL, "N",
         "initial number of nodes (default: chosen by the seed); more than 5 only in the mode wide",
         NULL},
        {"mode", OPTION_CHOICE, &s.mode, 0, 0, s.mode_names, "MODE", (const char *)mode_help.data,
         NULL},
        {"drift", OPTION_NUMBER, &s.drift, 1, 500000, NULL, "PPM",
         "maximum clock drift in parts per million (default: the bound that the nodes are "
         "configured with)",
         NULL},
        {"unaimed", OPTION_FLAG, &s.unaimed, 0, 0, NULL, NULL,
         "inject faults only at random times, and aim none at rare states", NULL},
        {"twice", OPTION_FLAG, &s.twice, 0, 0, NULL, NULL,
         "run each seed twice and fail if the runs differ", NULL},
        {"require", OPTION_TEXT, &s.require, 0, 0, NULL, "PATTERNS",
         "fail if a coverage counter stays at 0 that matches one of these comma-separated shell "
         "patterns",
         NULL},
        {"first", OPTION_FLAG, &s.first, 0, 0, NULL, NULL, "stop at the first failure", NULL},
        {"jobs", OPTION_NUMBER, &s.jobs, 1, WORKERS_MAX, NULL, "N",
         "number of worker processes (default 2)", NULL},
        {"soak-hours", OPTION_NUMBER, &s.soak_hours, 1, 10000, NULL, "H",
         "run consecutive seeds for this many hours.", NULL},
        {"verbose", OPTION_FLAG, &s.verbose, 0, 0, NULL, NULL,
         "print a trace of the run (use with --seed)", NULL},
        {"quiet", OPTION_FLAG, &s.quiet, 0, 0, NULL, NULL,
         "print only failures and the final count", NULL},
        {0},
    };
    static const struct option_rule rules[] = {{"--seeds", .excludes = "--soak-hours"}, {0}};
    const struct options options = {"usage: synod-sim --seed S | --seeds N [options]\n", table,
                                    .rules = rules};
    int status = options_parse(&options, argc, argv, NULL);
    if (status != EXIT_DONE) return status;
    if (s.nodes > 5 && s.mode != SIM_WIDE) {
        fprintf(stderr, "synod-sim: more than 5 nodes need --mode wide\n");
        return EXIT_USAGE;
    }
    s.run = (struct sim_options){.ticks = (uint32_t)s.ticks,
                                 .nodes = (uint32_t)s.nodes,
                                 .mode = (enum sim_mode)s.mode,
                                 .drift_ppm = (int32_t)s.drift,
                                 .unaimed = s.unaimed,
                                 .verbose = s.verbose};
    if (s.mode >= SIM_EXTENSION) {
        s.run.mode = SIM_EXTENSION;
        s.run.extension = EXTENSION_AT(sim_extensions, s.mode - SIM_EXTENSION);
    }
    /* Line buffering is needed because a failed assertion does not flush stdout. */
    if (s.verbose) (void)setvbuf(stdout, NULL, _IOLBF, BUFSIZ);
    return s.seeds || s.soak_hours ? run_many(&s) : run_one(&s);
}

int main(int argc, char **argv)
{
    int status = simulate(argc, argv);
    return status == OPTIONS_HELP_SHOWN ? EXIT_DONE : status;
}
