/* Tests I/O threads, on both io_uring and epoll. The tests of test_conn.c run with threads too
 * (world.h). host_run recalls all connections when it returns, so a test that examines a connection
 * on its thread does so in steps, inside one run. TLS uses a pre-shared key, because its records
 * are the same as with certificates. */
#include "world.h"
#include "base/io_psk.h"
#include "host/internal.h"
#include "host/io_thread.h"

#include <poll.h>
#include <sys/ioctl.h>
#include <time.h>

enum { ENDS_MAX = 32 };

/* One end of a connection. Both directions carry the bytes of stream_byte. */
struct end {
    struct io_conn *conn;
    uint64_t sent, received;
    bool paused, closed;
    int error;
};

/* A listener whose connections use threads, and its clients, which stay on the event loop. */
struct fixture {
    struct world w;
    struct end server[ENDS_MAX], client[ENDS_MAX];
    int fd[ENDS_MAX]; /* clients that are plain sockets */
    unsigned count, accepted;
    char address[48];
    struct prng prng;
    bool wrong;
    int step, quiet_iterations;
    size_t input_memory_peak, backlog;
    bool (*script)(struct fixture *f);
};

static uint8_t stream_byte(uint64_t at)
{
    return (uint8_t)((at * 0x9e3779b97f4a7c15u) >> 56);
}

static void stream_append(struct buf *b, struct end *e, size_t size)
{
    uint8_t *p = buf_reserve(b, size);
    for (size_t i = 0; i < size; i++) p[i] = stream_byte(e->sent++);
    b->size += size;
}

static void end_send(struct end *e, size_t size)
{
    stream_append(io_conn_out(e->conn), e, size);
}

static void end_send_shared(struct end *e, size_t size)
{
    struct buf b = {};
    stream_append(&b, e, size);
    struct shared_buf *shared = shared_buf_take(&b);
    shared_queue_add(io_conn_out_queue(e->conn), shared);
    shared_buf_release(shared);
}

static void end_pause(struct end *e, bool paused)
{
    io_conn_pause(e->conn, e->paused = paused);
}

/* Sends as much of `size` bytes as a plain client's socket accepts. */
static void socket_send(struct fixture *f, unsigned i, size_t size)
{
    struct buf b = {0};
    stream_append(&b, &f->client[i], size);
    ssize_t n = send(f->fd[i], b.data, size, MSG_NOSIGNAL);
    assert_true(n > 0);
    f->client[i].sent -= size - (size_t)n;
    buf_deinit(&b);
}

static void server_opened(void *ctx, struct io_conn *c)
{
    struct fixture *f = ctx;
    struct end *e = &f->server[f->accepted++];
    e->conn = c;
    io_conn_set_user(c, e);
}

static void client_opened(void *ctx, struct io_conn *c)
{
    (void)ctx, (void)c;
}

static size_t on_data(void *ctx, struct io_conn *c, struct bytes in)
{
    struct fixture *f = ctx;
    struct end *e = c->user;
    f->wrong |= e->paused || e->closed || !pthread_equal(pthread_self(), f->w.host->thread);
    for (size_t i = 0; i < in.size; i++) f->wrong |= in.data[i] != stream_byte(e->received++);
    if (c->io->input_memory > f->input_memory_peak) f->input_memory_peak = c->io->input_memory;
    return in.size;
}

static void on_closed(void *ctx, struct io_conn *c, int error)
{
    struct end *e = c->user;
    (void)ctx;
    *e = (struct end){NULL, e->sent, e->received, .closed = true, .error = error};
}

static const struct io_handler server_handler = {server_opened, on_data, NULL, on_closed};
static const struct io_handler client_handler = {client_opened, on_data, NULL, on_closed};

static void begin(struct fixture *f, enum host_backend backend, struct host_thread_options threads,
                  const char *fault)
{
    char error[256];
    struct io_listener *l;
    *f = (struct fixture){.w.configures_threads = true};
    prng_init(&f->prng, 1);
    world_start(&f->w, backend, fault);
    threads.handler = &server_handler;
    assert_true(host_configure_threads(f->w.host, &threads, error, sizeof error));
    assert_true(host_configure_psk(f->w.host, BYTES("a secret"), BYTES(""), error, sizeof error));
    assert_int_equal(io_listen(f->w.io, IO_PSK "127.0.0.1:0", &server_handler, f, &l), 0);
    snprintf(f->address, sizeof f->address, IO_PSK "127.0.0.1:%u", host_listener_port(l));
}

static bool all_is_received(void *ctx)
{
    struct fixture *f = ctx;
    for (unsigned i = 0; i < f->count; i++)
        if (f->server[i].received != f->client[i].sent ||
            f->client[i].received != f->server[i].sent)
            return false;
    return true;
}

enum client_kind { PLAIN, TLS, SOCKET };

/* Each client sends one byte, from which the listener learns whether it uses TLS. */
static void add_client(struct fixture *f, enum client_kind kind)
{
    unsigned i = f->count++;
    if (kind == SOCKET) {
        f->fd[i] = world_socket(f->address);
        socket_send(f, i, 1);
    } else {
        const char *address = f->address + (kind == TLS ? 0 : strlen(IO_PSK));
        f->client[i].conn = io_connect(f->w.io, address, &client_handler, f);
        io_conn_set_user(f->client[i].conn, &f->client[i]);
        end_send(&f->client[i], 1);
    }
    world_run(&f->w, all_is_received, f);
}

static void finish(struct fixture *f)
{
    assert_false(f->wrong);
    world_end(&f->w);
    for (unsigned i = 0; i < f->count; i++)
        if (f->fd[i] > 0) close(f->fd[i]);
}

static struct conn *server_conn(struct fixture *f)
{
    return conn_of(f->server[0].conn);
}

/* Step 0 of each script makes all accepted connections move to threads. */
static bool script_step(void *ctx)
{
    struct fixture *f = ctx;
    if (f->step == 0 && f->w.host->stats.thread_connections == f->count) f->step = 1;
    if (f->step > 0) return f->script(f);
    for (unsigned i = 0; i < f->count; i++) (void)io_conn_out(f->server[i].conn);
    return false;
}

static void run_on_threads(struct fixture *f, bool (*script)(struct fixture *f))
{
    f->script = script;
    f->step = 0;
    world_run(&f->w, script_step, f);
}

/* Blocks the event loop until the thread has read `bytes` of the plain clients' unconsumed input.
 * Returns how many it has read. */
static size_t block_until_read(struct fixture *f, size_t bytes)
{
    for (;; (void)poll(NULL, 0, 1)) {
        int64_t read = 0;
        for (unsigned i = 0; i < f->count; i++) {
            int unsent, unread;
            assert_int_equal(ioctl(f->fd[i], TIOCOUTQ, &unsent), 0);
            assert_int_equal(ioctl(conn_of(f->server[i].conn)->fd, FIONREAD, &unread), 0);
            read += (int64_t)(f->client[i].sent - f->server[i].received) - unsent - unread;
        }
        if (read >= (int64_t)bytes) return (size_t)read;
        assert_true(io_now(f->w.io) < f->w.deadline);
    }
}

/* ---- moving ---- */

static void act_at_random(struct fixture *f, struct end *e, bool may_send)
{
    if (prng_chance(&f->prng, e->paused ? 300000 : 30000)) end_pause(e, !e->paused);
    if (may_send && io_conn_backlog(e->conn) < IO_OUT_LOW && prng_chance(&f->prng, 500000))
        (prng_chance(&f->prng, 100000) ? end_send_shared : end_send)(
            e, 1 + prng_below(&f->prng, prng_chance(&f->prng, 980000) ? 200 : 300000));
}

static bool exchange_at_random(struct fixture *f)
{
    const struct host_stats *stats = &f->w.host->stats;
    bool more = stats->thread_reads < 1500 || stats->thread_writes < 1500;
    for (unsigned i = 0; i < f->count; i++) {
        assert_false(f->server[i].closed || f->client[i].closed);
        act_at_random(f, &f->server[i], more);
        act_at_random(f, &f->client[i], more);
    }
    io_wake(f->w.io);
    return !more && all_is_received(f);
}

BOTH(streams_stay_intact_while_connections_pause_and_move_at_random, CI)
{
    struct fixture f;
    begin(&f, backend, (struct host_thread_options){3}, "move-one-in=8");
    for (int i = 0; i < 12; i++) add_client(&f, i % 2 ? TLS : PLAIN);
    run_on_threads(&f, exchange_at_random);
    assert_int_equal(f.w.io->input_memory, 0);
    finish(&f);
}

static bool even_clients_have_closed(void *ctx)
{
    struct fixture *f = ctx;
    bool all = true;
    f->wrong |= f->w.host->slice_memory > f->w.io->input_memory_max;
    for (unsigned i = 0; i < f->count; i += 2) all &= f->client[i].closed;
    return all;
}

BOTH(shared_output_is_sent_in_slices_past_stalled_connections_and_before_a_close, CI)
{
    struct fixture f;
    begin(&f, backend, (struct host_thread_options){}, NULL);
    f.w.io->input_memory_max = 8u << 20;
    for (int i = 0; i < 4; i++) add_client(&f, i < 2 ? TLS : PLAIN);
    for (unsigned i = 0; i < f.count; i++) {
        end_pause(&f.client[i], i % 2);
        end_send_shared(&f.server[i], i % 2 ? 12u << 20 : 1u << 20);
        end_send(&f.server[i], 10);
        if (i % 2 == 0) io_conn_close(f.server[i].conn, true);
    }
    world_run(&f.w, even_clients_have_closed, &f);
    for (unsigned i = 0; i < f.count; i++) end_pause(&f.client[i | 1], false);
    world_run(&f.w, all_is_received, &f);
    assert_int_equal(f.w.host->slice_memory, 0);
    finish(&f);
}

static bool send_until_the_socket_is_full(struct fixture *f)
{
    if (f->step++ == 1) end_send(&f->server[0], 12u << 20);
    size_t backlog = io_conn_backlog(f->server[0].conn);
    f->quiet_iterations = backlog == f->backlog ? f->quiet_iterations + 1 : 0;
    f->backlog = backlog;
    return backlog < 12u << 20 && f->quiet_iterations > 10;
}

BOTH(unsent_output_counts_as_backlog_and_survives_a_recall)
{
    for (enum client_kind kind = PLAIN; kind <= TLS; kind++) {
        struct fixture f;
        begin(&f, backend, (struct host_thread_options){1}, NULL);
        add_client(&f, kind);
        end_pause(&f.client[0], true);
        run_on_threads(&f, send_until_the_socket_is_full);
        assert_true(f.backlog > IO_OUT_HIGH);

        end_send(&f.server[0], 1000);
        end_pause(&f.client[0], false);
        world_run(&f.w, all_is_received, &f);
        finish(&f);
    }
}

static bool stop_with_input_and_output(struct fixture *f)
{
    socket_send(f, 0, 100);
    (void)block_until_read(f, 100);
    end_send(&f->server[1], 10);
    io_conn_close(f->server[1].conn, true);
    return true;
}

BOTH(a_stopping_event_loop_sends_the_last_output_and_keeps_the_last_input)
{
    struct fixture f;
    char reply[16];
    begin(&f, backend, (struct host_thread_options){2}, NULL);
    add_client(&f, SOCKET), add_client(&f, SOCKET);
    run_on_threads(&f, stop_with_input_and_output);

    assert_int_equal(poll(&(struct pollfd){f.fd[1], POLLIN}, 1, 10000), 1);
    assert_int_equal(recv(f.fd[1], reply, sizeof reply, 0), 10);
    assert_int_equal(f.server[0].received, 1); /* no handler ran after the last iteration */
    world_idle(&f.w, 1);
    assert_int_equal(f.server[0].received, 101);
    finish(&f);
}

/* ---- back-pressure ---- */

static uint64_t process_cpu_ms(void)
{
    return (uint64_t)clock() / (CLOCKS_PER_SEC / 1000);
}

static bool send_while_paused(struct fixture *f)
{
    if (f->step == 1) {
        end_pause(&f->server[0], true);
        socket_send(f, 0, 20000);
        f->step++;
    } else if (f->step == 2 && (server_conn(f)->lent.stalled || f->server[0].conn->input_bytes)) {
        assert_int_equal(f->server[0].conn->input_bytes, 0);
        uint64_t before_ms = process_cpu_ms();
        (void)poll(NULL, 0, 100);
        assert_in_range(process_cpu_ms() - before_ms, 0, 30); /* the thread sleeps */
        end_pause(&f->server[0], false);
        f->step++;
    }
    return all_is_received(f);
}

BOTH(a_thread_does_not_read_a_paused_connection)
{
    struct fixture f;
    begin(&f, backend, (struct host_thread_options){1}, NULL);
    add_client(&f, SOCKET);
    run_on_threads(&f, send_while_paused);
    finish(&f);
}

static bool send_while_the_loop_is_blocked(struct fixture *f)
{
    if (f->step++ > 1) return all_is_received(f);
    for (unsigned i = 0; i < f->count; i++) socket_send(f, i, 30000);
    (void)block_until_read(f, IO_THREAD_QUEUE_BYTES / 2);
    (void)poll(NULL, 0, 50); /* time for the thread to exceed its limit */
    assert_in_range(block_until_read(f, 0), 0, IO_THREAD_QUEUE_BYTES + IO_THREAD_WINDOW_BYTES);
    return false;
}

BOTH(queued_input_is_bounded_and_counts_as_input_memory)
{
    struct fixture f;
    begin(&f, backend, (struct host_thread_options){1}, NULL);
    for (int i = 0; i < ENDS_MAX; i++) add_client(&f, SOCKET);
    run_on_threads(&f, send_while_the_loop_is_blocked);
    assert_true(f.input_memory_peak >= IO_THREAD_QUEUE_BYTES / 2);
    assert_int_equal(f.w.io->input_memory, 0);
    finish(&f);
}

/* ---- ending ---- */

static bool end_the_stream_behind_input(struct fixture *f)
{
    if (f->step++ > 1) return f->server[0].closed;
    assert_false(io_conn_has_ended(f->server[0].conn));
    socket_send(f, 0, 100);
    shutdown(f->fd[0], SHUT_WR);
    (void)block_until_read(f, 100);
    assert_int_equal(poll(&(struct pollfd){server_conn(f)->fd, POLLIN}, 1, 10000), 1);
    assert_true(io_conn_has_ended(f->server[0].conn));
    return false;
}

BOTH(the_end_of_a_stream_is_visible_at_once_but_is_delivered_after_its_input)
{
    struct fixture f;
    begin(&f, backend, (struct host_thread_options){1}, NULL);
    add_client(&f, SOCKET);
    run_on_threads(&f, end_the_stream_behind_input);
    assert_int_equal(f.server[0].received, 101);
    assert_int_equal(f.server[0].error, 0);
    finish(&f);
}

static bool send_a_forged_record(struct fixture *f)
{
    static const char record[] = "\x17\x03\x03\x00\x18"
                                 "twenty-four forged bytes";
    if (f->step++ == 1) (void)!send(conn_of(f->client[0].conn)->fd, record, sizeof record - 1, 0);
    return f->server[0].closed && f->client[0].closed;
}

BOTH(a_forged_record_closes_the_connection_with_an_alert)
{
    struct fixture f;
    begin(&f, backend, (struct host_thread_options){1}, NULL);
    add_client(&f, TLS);
    run_on_threads(&f, send_a_forged_record);
    assert_int_equal(f.server[0].error, -EPROTO);
    assert_int_equal(f.client[0].error, -EPROTO);
    finish(&f);
}

static bool send_a_last_message(struct fixture *f)
{
    if (f->step++ > 1) return all_is_received(f);
    for (unsigned i = 0; i < f->count; i++) {
        uint8_t message = stream_byte(f->server[i].sent++);
        io_conn_send_last(f->server[i].conn, bytes_of(&message, 1));
    }
    return false;
}

BOTH(a_crashing_process_sends_its_last_message_on_a_thread_s_connection)
{
    struct fixture f;
    begin(&f, backend, (struct host_thread_options){1}, NULL);
    add_client(&f, PLAIN), add_client(&f, TLS);
    run_on_threads(&f, send_a_last_message);
    finish(&f);
}

/* ---- automatic threads ---- */

TEST(the_number_of_threads_follows_the_cpus)
{
    static const unsigned expected[][2] = {{0, 0}, {1, 0}, {2, 0},  {3, 2},
                                           {4, 2}, {8, 4}, {12, 6}, {192, 6}};
    for (size_t i = 0; i < sizeof expected / sizeof *expected; i++)
        assert_int_equal(host_threads_for_cpus(expected[i][0]), expected[i][1]);
}

static bool is_active_after(struct fixture *f, int periods, struct host_load load)
{
    while (periods--) threads_adapt(f->w.host, load);
    return f->w.host->stats.threads_active;
}

TEST(threads_start_for_a_busy_loop_with_many_clients_and_stop_after_a_calm_second)
{
    struct fixture f;
    begin(&f, HOST_EPOLL, (struct host_thread_options){2, .automatic = true}, NULL);
    assert_false(is_active_after(&f, 100, (struct host_load){59, 0, 1000}));
    assert_false(is_active_after(&f, 100, (struct host_load){100, 0, 7}));
    assert_true(is_active_after(&f, 1, (struct host_load){60, 0, 8}));
    /* The event loop is now mostly idle, but only because the threads do its work. */
    assert_true(is_active_after(&f, 100, (struct host_load){15, 50, 8}));
    assert_true(is_active_after(&f, 3, (struct host_load){0, 0, 0}));
    assert_true(is_active_after(&f, 1, (struct host_load){15, 50, 8}));
    assert_true(is_active_after(&f, 3, (struct host_load){10, 29, 1000}));
    assert_false(is_active_after(&f, 1, (struct host_load){10, 29, 1000}));
    assert_true(is_active_after(&f, 1, (struct host_load){100, 0, 50}));
    assert_false(is_active_after(&f, 4, (struct host_load){50, 50, 1}));
    finish(&f);
}

static bool report_load_until_on_threads(void *ctx)
{
    struct fixture *f = ctx;
    if (f->step == 0) threads_adapt(f->w.host, (struct host_load){100, 0, 1000});
    return script_step(f);
}

static bool is_back_on_the_loop(struct fixture *f)
{
    return !f->w.host->stats.thread_connections;
}

BOTH(connections_move_to_threads_under_load_and_back_when_idle)
{
    struct fixture f;
    begin(&f, backend, (struct host_thread_options){2, .automatic = true}, NULL);
    add_client(&f, PLAIN), add_client(&f, TLS);
    assert_false(f.w.host->stats.threads_active);
    f.script = is_back_on_the_loop;
    world_run(&f.w, report_load_until_on_threads, &f);
    assert_false(f.w.host->stats.threads_active);
    for (unsigned i = 0; i < f.count; i++) end_send(&f.client[i], 10), end_send(&f.server[i], 10);
    world_run(&f.w, all_is_received, &f);
    finish(&f);
}

static bool is_in_handshake_step(void *conn)
{
    return conn_of(conn)->on_pool_thread || conn_of(conn)->io.tls; /* a step may go unseen */
}

BOTH(a_host_that_is_freed_during_a_step_of_a_handshake_closes_the_socket)
{
    struct fixture f;
    begin(&f, backend, (struct host_thread_options){0}, NULL);
    struct io_conn *conn = io_connect(f.w.io, f.address, &client_handler, &f);
    io_conn_set_user(conn, &f.client[0]);
    world_run(&f.w, is_in_handshake_step, conn);
    int fd = conn_of(conn)->fd;
    finish(&f);
    assert_int_equal(close(fd), -1);
}
