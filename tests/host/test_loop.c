/* Tests the host's event loop: iterations, deadlines, thread pools, signals, running out of file
 * descriptors, and backend selection. */
#include "world.h"

#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stdatomic.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/wait.h>

struct deadline_client {
    struct host *host;
    uint64_t deadline;
    int early, iterations;
};

static uint64_t deadline_iteration(void *ctx, uint64_t now)
{
    struct deadline_client *c = ctx;
    c->iterations++;
    if (now >= c->deadline)
        host_stop(c->host);
    else
        c->early++;
    return c->deadline;
}

BOTH(the_loop_sleeps_until_the_deadline_without_spinning)
{
    struct world w = {0};
    world_start(&w, backend, NULL);
    struct deadline_client c = {.host = w.host};
    w.io->client = (struct io_client){deadline_iteration, &c};
    static const uint64_t wait_us[] = {0, 50, 900, 30000};
    for (size_t i = 0; i < sizeof wait_us / sizeof *wait_us; i++) {
        c.iterations = c.early = 0;
        c.deadline = io_now(w.io) + wait_us[i] * 1000;
        host_run(w.host);
        assert_true(io_now(w.io) >= c.deadline);
        /* The loop slept; a busy loop would iterate thousands of times. */
        assert_true(c.early <= 5);
    }
    world_end(&w);
}

static uint64_t past_deadline_iteration(void *ctx, uint64_t now)
{
    struct deadline_client *c = ctx;
    if (++c->iterations == 1000) host_stop(c->host);
    return now - 1;
}

BOTH(a_deadline_in_the_past_means_do_not_sleep)
{
    struct world w = {0};
    world_start(&w, backend, NULL);
    struct deadline_client c = {.host = w.host};
    w.io->client = (struct io_client){past_deadline_iteration, &c};
    host_run(w.host);
    assert_int_equal(c.iterations, 1000);
    world_end(&w);
}

/* ---- Threads ---- */

struct task {
    struct io_work work;
    struct tasks *all;
    pthread_t ran_on;
    int ran, done;
};

struct tasks {
    struct task task[100];
    pthread_t loop_thread;
    int done;
    bool wrong, inside;
};

static void task_run(void *ctx)
{
    struct task *t = ctx;
    t->ran++;
    t->ran_on = pthread_self();
}

static void task_done(void *ctx)
{
    struct task *t = ctx;
    t->done++;
    t->all->done++;
    if (t->ran != 1 || t->done != 1 || t->all->inside ||
        !pthread_equal(pthread_self(), t->all->loop_thread) ||
        pthread_equal(t->ran_on, t->all->loop_thread))
        t->all->wrong = true;
}

static bool tasks_are_done(void *ctx)
{
    return ((struct tasks *)ctx)->done == 100;
}

BOTH(work_runs_on_a_pool_thread_and_completes_once_on_the_event_loop)
{
    struct world w = {0};
    struct tasks all = {.loop_thread = pthread_self(), .inside = true};
    world_start(&w, backend, NULL);
    for (int i = 0; i < 100; i++) {
        all.task[i] = (struct task){.work = {task_run, task_done, &all.task[i]}, .all = &all};
        io_work(w.io, &all.task[i].work);
    }
    all.inside = false;
    world_run(&w, tasks_are_done, &all);
    assert_false(all.wrong);
    world_end(&w);
}

struct batch {
    struct io_work work[5], quick;
    atomic_bool quick_ran, wrong;
    int done;
};

/* Blocks until the ordinary work item has run. If that item had to wait for batch work, the test
 * would deadlock. */
static void batch_run(void *ctx)
{
    struct batch *b = ctx;
    if (sched_getscheduler(gettid()) != SCHED_IDLE) atomic_store(&b->wrong, true);
    while (!atomic_load(&b->quick_ran)) usleep(1000);
}

static void quick_run(void *ctx)
{
    struct batch *b = ctx;
    if (sched_getscheduler(gettid()) != SCHED_OTHER) atomic_store(&b->wrong, true);
    atomic_store(&b->quick_ran, true);
}

static void batch_done(void *ctx)
{
    struct batch *b = ctx;
    b->done += atomic_load(&b->quick_ran);
}

static bool batch_is_done(void *ctx)
{
    return ((struct batch *)ctx)->done == 6;
}

BOTH(batch_work_has_low_priority_and_does_not_block_other_work)
{
    struct world w = {0};
    struct batch b = {0};
    world_start(&w, backend, NULL);
    for (int i = 0; i < 5; i++) {
        b.work[i] = (struct io_work){batch_run, batch_done, &b, .batch = true};
        io_work(w.io, &b.work[i]);
    }
    usleep(50000); /* lets the batch items occupy all their threads */
    b.quick = (struct io_work){quick_run, batch_done, &b};
    io_work(w.io, &b.quick);
    world_run(&w, batch_is_done, &b);
    assert_false(b.wrong);
    assert_int_equal(sched_getscheduler(gettid()), SCHED_OTHER);
    world_end(&w);
}

struct reads {
    struct io_work work[IO_READ_THREADS_MAX];
    pthread_barrier_t all_running;
    unsigned done;
};

static void read_run(void *ctx)
{
    pthread_barrier_wait(&((struct reads *)ctx)->all_running);
}

static void read_done(void *ctx)
{
    ((struct reads *)ctx)->done++;
}

static bool reads_are_done(void *ctx)
{
    return ((struct reads *)ctx)->done == IO_READ_THREADS_MAX;
}

/* The first round creates the threads, and the second has to wake all of them. */
BOTH(reads_that_are_submitted_together_run_in_parallel)
{
    struct world w = {0};
    struct reads r;
    pthread_barrier_init(&r.all_running, NULL, IO_READ_THREADS_MAX);
    world_start(&w, backend, NULL);
    for (int round = 0; round < 2; round++) {
        r.done = 0;
        for (unsigned i = 0; i < IO_READ_THREADS_MAX; i++) {
            r.work[i] = (struct io_work){read_run, read_done, &r, .read = true};
            io_work(w.io, &r.work[i]);
        }
        world_run(&w, reads_are_done, &r);
    }
    world_end(&w);
    pthread_barrier_destroy(&r.all_running);
}

static void task_sleeps(void *ctx)
{
    (void)ctx;
    usleep(20000);
}

static void task_never_done(void *ctx)
{
    *(bool *)ctx = true;
}

BOTH(freeing_the_host_skips_the_callbacks_of_pending_work)
{
    struct world w = {0};
    bool done = false;
    struct io_work work[5];
    world_start(&w, backend, NULL);
    for (int i = 0; i < 5; i++) {
        work[i] = (struct io_work){task_sleeps, task_never_done, &done};
        io_work(w.io, &work[i]);
    }
    world_end(&w);
    assert_false(done);
}

struct waker {
    struct host *host;
    atomic_bool requested;
    atomic_int handled;
    int target;
};

static uint64_t waker_iteration(void *ctx, uint64_t now)
{
    struct waker *k = ctx;
    (void)now;
    if (!atomic_exchange(&k->requested, false)) return UINT64_MAX;
    if (atomic_fetch_add(&k->handled, 1) + 1 == k->target) host_stop(k->host);
    return UINT64_MAX;
}

static void *waker_thread(void *ctx)
{
    struct waker *k = ctx;
    for (int i = 0; i < k->target; i++) {
        atomic_store(&k->requested, true);
        io_wake(host_io(k->host));
        while (atomic_load(&k->handled) <= i) sched_yield(); /* hangs here if a wakeup is lost */
    }
    return NULL;
}

BOTH(no_wakeup_from_another_thread_is_lost)
{
    struct world w = {0};
    pthread_t thread;
    world_start(&w, backend, NULL);
    struct waker k = {.host = w.host, .target = 3000};
    w.io->client = (struct io_client){waker_iteration, &k};
    alarm(60);
    assert_int_equal(pthread_create(&thread, NULL, waker_thread, &k), 0);
    host_run(w.host);
    pthread_join(thread, NULL);
    alarm(0);
    assert_int_equal(k.handled, 3000);
    world_end(&w);
}

static struct host *signalled;

static void on_signal(int number)
{
    (void)number;
    host_stop(signalled);
}

static uint64_t signal_iteration(void *ctx, uint64_t now)
{
    bool *sent = ctx;
    (void)now;
    if (!*sent) {
        struct itimerval soon = {.it_value = {0, 20000}};
        *sent = true;
        setitimer(ITIMER_REAL, &soon, NULL);
    }
    return UINT64_MAX;
}

BOTH(a_signal_handler_may_stop_a_sleeping_host_and_it_may_run_again)
{
    struct world w = {0};
    bool sent = false;
    world_start(&w, backend, NULL);
    signalled = w.host;
    signal(SIGALRM, on_signal);
    w.io->client = (struct io_client){signal_iteration, &sent};
    host_run(w.host);
    assert_true(sent);
    sent = false;
    host_run(w.host);
    assert_true(sent);
    signal(SIGALRM, SIG_DFL);
    host_stop(w.host); /* A stop request before host_run still takes effect. */
    sent = true;
    host_run(w.host);
    world_end(&w);
}

/* ---- File descriptors ---- */

struct acceptor {
    int opened;
};

static void acceptor_opened(void *ctx, struct io_conn *c)
{
    ((struct acceptor *)ctx)->opened++;
    (void)c;
}
static size_t acceptor_data(void *ctx, struct io_conn *c, struct bytes in)
{
    (void)ctx, (void)c;
    return in.size;
}
static void acceptor_closed(void *ctx, struct io_conn *c, int error)
{
    (void)ctx, (void)c, (void)error;
}
static const struct io_handler acceptor_handler = {acceptor_opened, acceptor_data, NULL,
                                                   acceptor_closed};

static bool acceptor_has_all(void *ctx)
{
    return ((struct acceptor *)ctx)->opened == 20;
}

struct delay {
    struct io *io;
    uint64_t end;
};

static bool delay_has_passed(void *ctx)
{
    struct delay *l = ctx;
    return io_now(l->io) >= l->end;
}

BOTH(accepting_pauses_when_descriptors_run_out_and_resumes_later)
{
    struct world w = {0};
    struct acceptor acceptor = {0};
    struct rlimit old, tight;
    char address[32];
    world_start(&w, backend, NULL);
    world_listen(&w, &acceptor_handler, &acceptor, address);
    pid_t pid = fork(); /* The clients run in a child, which has its own descriptor limit. */
    if (pid == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        for (int i = 0; i < 20; i++) (void)world_socket(address);
        pause();
    }
    /* io_uring captures the descriptor limit when the accept is submitted, so the test sets the
     * limit before the first iteration. */
    int next = dup(0);
    close(next);
    getrlimit(RLIMIT_NOFILE, &old);
    tight = (struct rlimit){(rlim_t)next + 5, old.rlim_max};
    setrlimit(RLIMIT_NOFILE, &tight);
    struct delay l = {w.io, io_now(w.io) + 350 * 1000000ull};
    world_run(&w, delay_has_passed, &l);
    struct host_stats stats;
    host_stats(w.host, &stats);
    assert_in_range(acceptor.opened, 1, 5);
    assert_true(stats.accept_pauses >= 2 && stats.accept_pauses <= 10);

    setrlimit(RLIMIT_NOFILE, &old);
    world_run(&w, acceptor_has_all, &acceptor);
    kill(pid, SIGKILL);
    waitpid(pid, NULL, 0);
    world_end(&w);
}

/* ---- Event loop stalls ---- */

static void capture_log(void *ctx, enum log_level level, const char *line)
{
    char *logged = ctx;
    (void)level;
    strcat(logged, line);
    strcat(logged, "\n");
}

static void spin(struct io *io, uint64_t ns)
{
    for (uint64_t from = io_now(io); io_now(io) - from < ns;) continue;
}

struct stall {
    struct host *host;
    int iterations;
    bool sleeps;
};

/* Runs three activities in the second iteration. The second activity takes 60 ms. */
static uint64_t stall_iteration(void *ctx, uint64_t now)
{
    struct stall *l = ctx;
    struct io *io = host_io(l->host);
    if (++l->iterations == 2) {
        io_set_activity(io, "first", UINT32_MAX);
        io_set_activity(io, "second", 7);
        if (l->sleeps)
            usleep(60000);
        else
            spin(io, 60000000);
        io_set_activity(io, "third", 8);
        spin(io, 1000000);
    }
    if (l->iterations == 4) host_stop(l->host);
    return now + 1000000;
}

static void stall_run(enum host_backend backend, bool sleeps, char logged[1024],
                      struct io_loop_stats *stats)
{
    char error[256];
    struct host_options options = {.backend = backend, .log = capture_log, .log_ctx = logged};
    struct stall l = {.host = host_new(&options, error, sizeof error), .sleeps = sleeps};
    assert_non_null(l.host);
    host_io(l.host)->client = (struct io_client){stall_iteration, &l};
    host_run(l.host);
    io_get_loop_stats(host_io(l.host), stats);
    host_free(l.host);
}

BOTH(a_stall_is_recorded_with_its_longest_activity)
{
    char logged[1024] = "";
    struct io_loop_stats t;
    stall_run(backend, false, logged, &t);
    assert_true(t.stall_count >= 1);
    assert_true(t.longest.ns >= 61000000 && t.longest.cpu_ns <= t.longest.ns);
    assert_string_equal(t.longest.activity, "second");
    assert_int_equal(t.longest.group, 7);
    assert_int_equal(t.longest_recent.ns, t.longest.ns);
    assert_non_null(strstr(logged, "longest activity: second, group 7\n"));
}

BOTH(an_iteration_that_sleeps_is_not_charged_cpu_time)
{
    char logged[1024] = "";
    struct io_loop_stats t;
    stall_run(backend, true, logged, &t);
    assert_true(t.longest.ns >= 61000000);
    assert_true(t.longest.cpu_ns < t.longest.ns - 50000000);
}

/* ---- Backend selection ---- */

static int forbid_io_uring(void)
{
    struct sock_filter code[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        /* Old container runtimes forbid this call too. The loop then sleeps with a timer. */
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, __NR_epoll_pwait2, 1, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, __NR_io_uring_setup, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EPERM),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog program = {sizeof code / sizeof *code, code};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0) return -1;
    return prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program);
}

static int forbidden_child(void)
{
    char logged[1024] = "", error[256] = "";
    struct host_options options = {.log = capture_log, .log_ctx = logged};
    if (forbid_io_uring() != 0) return 77;
    struct host *h = host_new(&options, error, sizeof error);
    if (!h || strcmp(host_backend_name(h), "epoll") != 0) return 1;
    char *end = strchr(logged, '\n');
    if (!end || end[1] != 0 || !strstr(logged, "Operation not permitted") ||
        !strstr(logged, "using epoll"))
        return 2;
    struct deadline_client c = {.host = h, .deadline = io_now(host_io(h)) + 30000000};
    host_io(h)->client = (struct io_client){deadline_iteration, &c};
    host_run(h);
    host_free(h);
    if (c.early > 5) return 4;

    options.backend = HOST_URING;
    h = host_new(&options, error, sizeof error);
    return h || !strstr(error, "io_uring cannot be used") ? 3 : 0;
}

TEST(the_host_falls_back_to_epoll_and_logs_one_line_if_io_uring_is_forbidden)
{
    int status;
    pid_t pid = fork();
    if (pid == 0) _exit(forbidden_child());
    waitpid(pid, &status, 0);
    assert_true(WIFEXITED(status));
    if (WEXITSTATUS(status) == 77) skip();
    assert_int_equal(WEXITSTATUS(status), 0);
}

TEST(the_default_backend_is_io_uring_if_available)
{
    char error[256];
    struct host_options options = {0};
    if (!world_has_uring()) skip();
    struct host *h = host_new(&options, error, sizeof error);
    assert_string_equal(host_backend_name(h), "io_uring");
    host_free(h);
}

TEST(random_numbers_differ_and_the_wall_clock_is_plausible)
{
    struct world w = {0};
    world_start(&w, HOST_EPOLL, NULL);
    assert_true(io_random(w.io) != io_random(w.io));
    assert_true(io_wall_ms(w.io) > 1600000000000);
    world_end(&w);
}
