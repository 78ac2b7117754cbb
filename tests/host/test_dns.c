/* Tests asynchronous DNS lookups. A fake resolver maps every name to 127.0.0.1, and blocks on names
 * that begin with "slow" until the test releases it. */
#include "world.h"

#include <netdb.h>
#include <semaphore.h>
#include <stdatomic.h>

static sem_t release_lookup;
static atomic_int slow_lookups;

int __real_getaddrinfo(const char *, const char *, const struct addrinfo *, struct addrinfo **);
int __wrap_getaddrinfo(const char *, const char *, const struct addrinfo *, struct addrinfo **);
int __wrap_getaddrinfo(const char *name, const char *port, const struct addrinfo *hints,
                       struct addrinfo **found)
{
    if (strncmp(name, "slow", 4) == 0) {
        slow_lookups++;
        while (sem_wait(&release_lookup) != 0) continue;
    }
    return __real_getaddrinfo("127.0.0.1", port, hints, found);
}

static void on_opened(void *opened, struct io_conn *c)
{
    (void)c;
    if (opened) *(bool *)opened = true;
}

static size_t on_data(void *ctx, struct io_conn *c, struct bytes in)
{
    (void)ctx, (void)c;
    return in.size;
}

static void on_closed(void *ctx, struct io_conn *c, int error)
{
    (void)ctx, (void)c, (void)error;
}

static const struct io_handler handler = {
    .opened = on_opened, .data = on_data, .closed = on_closed};

struct fixture {
    struct world w;
    char address[32], log[1024];
};

static void capture_log(void *ctx, enum log_level level, const char *line)
{
    struct fixture *f = ctx;
    size_t at = strlen(f->log);
    if (level == LOG_LEVEL_WARN && strstr(line, "DNS"))
        snprintf(f->log + at, sizeof f->log - at, "%s\n", line);
}

static void begin(struct fixture *f, enum host_backend backend)
{
    char error[256];
    *f = (struct fixture){0};
    f->w.host =
        host_new(&(struct host_options){.backend = backend, .log = capture_log, .log_ctx = f},
                 error, sizeof error);
    f->w.io = host_io(f->w.host);
    f->w.io->client = (struct io_client){world_end_iteration, &f->w};
    world_listen(&f->w, &handler, NULL, f->address);
    sem_init(&release_lookup, 0, 0);
    slow_lookups = 0;
}

static struct io_conn *dial(struct fixture *f, const char *name, bool *opened)
{
    char address[64];
    snprintf(address, sizeof address, "%s%s", name, strrchr(f->address, ':'));
    return io_connect(f->w.io, address, &handler, opened);
}

static bool two_lookups_hang(void *ctx)
{
    (void)ctx;
    return slow_lookups == 2;
}

BOTH(repeated_connects_to_hanging_names_do_not_delay_other_lookups)
{
    struct fixture f;
    bool live = false, slow = false;
    begin(&f, backend);
    for (int i = 0; i < 200; i++) io_conn_close(dial(&f, i % 2 ? "slow1" : "slow2", NULL), false);
    dial(&f, "slow1", &slow);
    dial(&f, "live", &live);

    world_run(&f.w, world_is_set, &live);
    world_run(&f.w, two_lookups_hang, NULL);
    assert_false(slow);

    sem_post(&release_lookup), sem_post(&release_lookup);
    world_run(&f.w, world_is_set, &slow);
    assert_int_equal(slow_lookups, 2);
    world_end(&f.w);
}

static bool redial_until_logged(void *ctx)
{
    struct fixture *f = ctx;
    io_conn_close(dial(f, "slow", NULL), false);
    usleep(1000);
    return f->log[0];
}

TEST(a_slow_lookup_is_logged_once_and_its_result_is_reused)
{
    struct fixture f;
    bool first = false, later = false;
    begin(&f, HOST_EPOLL);
    world_run(&f.w, redial_until_logged, &f);
    dial(&f, "slow", &first);
    sem_post(&release_lookup);
    world_run(&f.w, world_is_set, &first);

    dial(&f, "slow", &later);
    world_run(&f.w, world_is_set, &later);

    assert_int_equal(slow_lookups, 1);
    assert_non_null(strstr(f.log, "the DNS lookup of slow is still running after"));
    assert_string_equal(strchr(f.log, '\n'), "\n");
    world_end(&f.w);
}
