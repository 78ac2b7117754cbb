/* Tests that the host's connections obey the contract of base/io.h, on both io_uring and epoll. */
#include "world.h"

#include <pthread.h>

/* Returns the expected byte at offset `at` of a test stream. The value depends on the offset, so
 * that a lost, duplicated or reordered byte is detected. */
static uint8_t stream_byte(uint64_t at)
{
    return (uint8_t)((at * 0x9e3779b97f4a7c15u) >> 56);
}

static void stream_append(struct buf *b, uint64_t at, size_t size)
{
    uint8_t *p = buf_reserve(b, size);
    for (size_t i = 0; i < size; i++) p[i] = stream_byte(at + i);
    b->size += size;
}

static bool stream_matches(const uint8_t *data, uint64_t at, size_t size)
{
    for (size_t i = 0; i < size; i++)
        if (data[i] != stream_byte(at + i)) return false;
    return true;
}

/* One endpoint of a connection. It records the callbacks that it receives, and each test sets the
 * fields that select its behavior. */
struct end {
    struct io_conn *conn;
    int opened, closed, drained, calls;
    int error;
    bool inside;       /* The test is inside a call to io, so no handler may run. */
    uint64_t received; /* bytes consumed */
    bool wrong;
    size_t take_multiple; /* Consume only multiples of this many bytes; 0 consumes all input. */
    bool echo, close_at_once, close_in_data, flush, consume_nothing;
    size_t raise_limit;
    size_t in_max; /* the largest input of one callback, in bytes */
    struct prng prng;
    bool pause_often, paused;
    /* On input, send this many bytes of the test stream and close the connection. */
    size_t send_on_data;
    size_t drop_in_drained;
};

static void end_opened(void *ctx, struct io_conn *c)
{
    struct end *e = ctx;
    if (e->inside) e->wrong = true;
    e->conn = c;
    e->opened++;
    if (e->close_at_once) io_conn_close(c, false);
}

static size_t end_data(void *ctx, struct io_conn *c, struct bytes in)
{
    struct end *e = ctx;
    e->calls++;
    if (e->inside || e->paused || in.size == 0 || e->closed) e->wrong = true;
    if (in.size > e->in_max) e->in_max = in.size;
    if (e->raise_limit) io_conn_set_limit(c, e->raise_limit);
    if (e->consume_nothing) return 0;
    size_t take = e->take_multiple ? in.size / e->take_multiple * e->take_multiple : in.size;
    if (e->pause_often && prng_chance(&e->prng, 100000)) {
        take = take / 2 / (e->take_multiple ? e->take_multiple : 1) *
               (e->take_multiple ? e->take_multiple : 1);
        e->paused = true;
        io_conn_pause(c, true);
    }
    if (!stream_matches(in.data, e->received, take)) e->wrong = true;
    e->received += take;
    if (e->echo) buf_append(io_conn_out(c), in.data, take);
    if (e->send_on_data) stream_append(io_conn_out(c), 0, e->send_on_data);
    if (e->close_in_data || e->send_on_data) io_conn_close(c, e->flush);
    return take;
}

static void end_drained(void *ctx, struct io_conn *c)
{
    struct end *e = ctx;
    if (e->inside) e->wrong = true;
    e->drained++;
    (void)c;
}

static void end_closed(void *ctx, struct io_conn *c, int error)
{
    struct end *e = ctx;
    if (e->inside || e->closed) e->wrong = true;
    e->closed++;
    e->error = error;
    e->conn = NULL;
    (void)c;
}

static const struct io_handler end_handler = {end_opened, end_data, end_drained, end_closed};

static struct io_conn *end_connect(struct world *w, struct end *e, const char *address)
{
    e->inside = true;
    struct io_conn *c = io_connect(w->io, address, &end_handler, e);
    e->inside = false;
    return c;
}

static bool no_connection_is_left(void *ctx)
{
    struct host_stats stats;
    host_stats(ctx, &stats);
    return stats.connections == 0;
}

static bool end_is_open(void *ctx)
{
    return ((struct end *)ctx)->opened > 0;
}
static bool end_is_closed(void *ctx)
{
    return ((struct end *)ctx)->closed > 0;
}
static bool end_has_data(void *ctx)
{
    return ((struct end *)ctx)->calls > 0;
}

/* ---- Data transfer ---- */

struct echo_run {
    struct end server, client;
    uint64_t size, sent;
    struct prng prng;
};

static bool echo_run_step(void *ctx)
{
    struct echo_run *r = ctx;
    if (r->server.paused && prng_chance(&r->prng, 500000)) {
        r->server.paused = false;
        io_conn_pause(r->server.conn, false);
    }
    while (r->client.conn && r->sent < r->size && io_conn_backlog(r->client.conn) < IO_OUT_HIGH) {
        size_t chunk =
            (size_t)prng_below(&r->prng, prng_chance(&r->prng, 900000) ? 300 : 500000) + 1;
        if (chunk > r->size - r->sent) chunk = (size_t)(r->size - r->sent);
        stream_append(io_conn_out(r->client.conn), r->sent, chunk);
        r->sent += chunk;
        if (prng_chance(&r->prng, 100000)) break;
    }
    return r->client.received == r->size || r->client.closed || r->server.closed;
}

BOTH(a_large_stream_is_echoed_intact_despite_pauses_and_partial_reads)
{
    struct world w = {0};
    struct echo_run r = {.size = 7 * 1500000};
    char address[32];
    world_start(&w, backend, NULL);
    prng_init(&r.prng, 1);
    prng_init(&r.server.prng, 2);
    r.server.echo = r.server.pause_often = true;
    r.server.take_multiple = 7;
    world_listen(&w, &end_handler, &r.server, address);
    end_connect(&w, &r.client, address);

    world_run(&w, echo_run_step, &r);

    assert_false(r.server.wrong || r.client.wrong);
    assert_true(r.client.received == r.size && r.server.received == r.size);
    assert_true(r.server.in_max <= 64u << 10);
    world_end(&w);
}

struct slow_reader {
    struct end server;
    int fd;
    uint64_t appended, read;
    bool reading, wrong;
    size_t backlog_max;
};

static bool slow_reader_step(void *ctx)
{
    struct slow_reader *s = ctx;
    struct io_conn *c = s->server.conn;
    if (!s->reading && c && io_conn_backlog(c) < 2 * IO_OUT_HIGH && s->appended < 64u << 20) {
        stream_append(io_conn_out(c), s->appended, 100000);
        s->appended += 100000;
        return false;
    }
    if (c && io_conn_backlog(c) > s->backlog_max) s->backlog_max = io_conn_backlog(c);
    if (!s->reading) s->reading = c != NULL;
    static uint8_t data[1 << 20];
    ssize_t n = s->reading ? recv(s->fd, data, sizeof data, 0) : 0;
    if (n > 0) {
        if (!stream_matches(data, s->read, (size_t)n)) s->wrong = true;
        s->read += (uint64_t)n;
    }
    return s->server.drained && s->read == s->appended;
}

BOTH(output_is_buffered_for_a_slow_reader_and_drained_is_called_once)
{
    struct world w = {0};
    struct slow_reader s = {0};
    char address[32];
    world_start(&w, backend, NULL);
    world_listen(&w, &end_handler, &s.server, address);
    s.fd = world_socket(address);

    world_run(&w, slow_reader_step, &s);

    assert_false(s.wrong || s.server.wrong);
    assert_true(s.backlog_max >= IO_OUT_HIGH && s.backlog_max <= s.appended);
    assert_int_equal(s.server.drained, 1);
    assert_int_equal(s.server.closed, 0);
    close(s.fd);
    world_run(&w, end_is_closed, &s.server);
    world_end(&w);
}

BOTH(bytes_appended_while_connecting_are_sent_once_connected)
{
    struct world w = {0};
    struct end server = {0}, client = {0};
    char address[32];
    world_start(&w, backend, NULL);
    world_listen(&w, &end_handler, &server, address);
    struct io_conn *c = end_connect(&w, &client, address);
    stream_append(io_conn_out(c), 0, 10);

    world_run(&w, end_has_data, &server);

    assert_int_equal(server.received, 10);
    assert_int_equal(client.opened, 1);
    assert_string_equal(client.conn->peer, address);
    assert_memory_equal(server.conn->peer, "127.0.0.1:", 10);
    world_end(&w);
}

/* Each connect resolves the host name. A lookup is abandoned if its connection is closed or the
 * host is freed before it completes. */
BOTH(an_address_may_contain_a_host_name)
{
    struct world w = {0};
    struct end server = {0}, client = {0}, none = {0};
    char address[32], name[32];
    world_start(&w, backend, NULL);
    world_listen(&w, &end_handler, &server, address);
    snprintf(name, sizeof name, "localhost%s", strrchr(address, ':'));
    io_conn_close(end_connect(&w, &client, name), false);
    struct io_conn *c = end_connect(&w, &client, name);
    stream_append(io_conn_out(c), 0, 10);
    end_connect(&w, &none, "no-such-host.invalid:7001");

    world_run(&w, end_has_data, &server);
    world_run(&w, end_is_closed, &none);

    assert_int_equal(server.received, 10);
    assert_int_equal(client.opened, 1);
    assert_int_equal(none.error, -EHOSTUNREACH);
    end_connect(&w, &none, name);
    world_end(&w);
}

/* ---- Closing connections ---- */

BOTH(a_failed_connect_is_reported_asynchronously_and_never_opens)
{
    struct world w = {0};
    struct end client = {0}, malformed = {0};
    char address[32];
    world_start(&w, backend, NULL);
    struct io_listener *l = world_listen(&w, &end_handler, NULL, address);
    io_unlisten(w.io, l);
    world_idle(&w, 5);
    end_connect(&w, &client, address);
    end_connect(&w, &malformed, "over the hills");
    assert_int_equal(client.closed + malformed.closed, 0);

    world_run(&w, end_is_closed, &client);
    world_run(&w, end_is_closed, &malformed);

    assert_int_equal(client.error, -ECONNREFUSED);
    assert_int_equal(malformed.error, -EINVAL);
    assert_int_equal(client.opened + malformed.opened, 0);
    assert_false(client.wrong || malformed.wrong);
    world_end(&w);
}

BOTH(end_of_stream_is_reported_after_the_last_byte_and_a_reset_as_an_error)
{
    struct world w = {0};
    struct end server = {.take_multiple = 7}, reset = {0};
    struct linger now = {1, 0};
    struct buf b = {0};
    char address[32], other[32];
    world_start(&w, backend, NULL);
    world_listen(&w, &end_handler, &server, address);
    world_listen(&w, &end_handler, &reset, other);
    int fd = world_socket(address), fd2 = world_socket(other);
    stream_append(&b, 0, 7 * 1000 + 3);
    assert_int_equal(send(fd, b.data, b.size, 0), b.size);
    close(fd);

    world_run(&w, end_is_closed, &server);
    assert_int_equal(server.error, 0);
    assert_int_equal(server.received, 7 * 1000);

    world_run(&w, end_is_open, &reset);
    assert_int_equal(setsockopt(fd2, SOL_SOCKET, SO_LINGER, &now, sizeof now), 0);
    close(fd2);
    world_run(&w, end_is_closed, &reset);
    assert_int_equal(reset.error, -ECONNRESET);
    assert_false(server.wrong || reset.wrong);
    buf_deinit(&b);
    world_end(&w);
}

struct raw_reader {
    int fd;
    size_t got;
    bool ended;
};

static bool raw_reader_reaches_eof(void *ctx)
{
    struct raw_reader *s = ctx;
    static uint8_t data[1 << 18];
    ssize_t n = recv(s->fd, data, sizeof data, 0);
    if (n > 0 && stream_matches(data, s->got, (size_t)n)) s->got += (size_t)n;
    if (n == 0) s->ended = true;
    return n == 0 || (n < 0 && errno != EAGAIN);
}

BOTH(a_peer_that_half_closes_still_receives_its_reply)
{
    struct world w = {0};
    struct end server = {.echo = true};
    struct buf b = {0};
    char address[32];
    world_start(&w, backend, NULL);
    world_listen(&w, &end_handler, &server, address);
    struct raw_reader s = {.fd = world_socket(address)};
    stream_append(&b, 0, 100);
    assert_int_equal(send(s.fd, b.data, b.size, 0), b.size);
    shutdown(s.fd, SHUT_WR);

    world_run(&w, raw_reader_reaches_eof, &s);

    assert_true(s.ended);
    assert_int_equal(s.got, 100);
    assert_int_equal(server.closed, 1);
    close(s.fd);
    buf_deinit(&b);
    world_end(&w);
}

static size_t take_a_byte_and_pause(void *ctx, struct io_conn *c, struct bytes in)
{
    struct end *e = ctx;
    e->received++;
    buf_u8(io_conn_out(c), in.data[0]);
    io_conn_pause(c, e->paused = true);
    return 1;
}

static bool resumes_until_closed(void *ctx)
{
    struct end *e = ctx;
    if (e->conn && e->paused && !io_conn_backlog(e->conn)) {
        e->paused = false;
        io_conn_pause(e->conn, false);
    }
    return e->closed;
}

/* The first reply causes a reset, and each further one fails. */
BOTH(the_input_of_a_peer_that_closes_without_reading_is_delivered_completely)
{
    static const struct io_handler handler = {end_opened, take_a_byte_and_pause, NULL, end_closed};
    struct world w = {0};
    struct end server = {0};
    char address[32], input[100] = {0};
    world_start(&w, backend, NULL);
    world_listen(&w, &handler, &server, address);
    int fd = world_socket(address);
    assert_int_equal(send(fd, input, sizeof input, 0), sizeof input);
    close(fd);

    world_run(&w, resumes_until_closed, &server);

    assert_int_equal(server.received, sizeof input);
    assert_int_equal(server.error, 0);
    world_end(&w);
}

static void ignore_end(void *ctx, struct io_conn *c)
{
    (void)ctx, (void)c;
}

static bool has_unread_reply(void *ctx)
{
    return recv(*(int *)ctx, &(char){0}, 1, MSG_PEEK | MSG_DONTWAIT) == 1;
}

/* A close with an unread reply sends a reset instead of the end of the stream. */
BOTH(the_input_before_a_reset_is_delivered_to_a_handler_that_awaits_the_end)
{
    static const struct io_handler handler = {end_opened, take_a_byte_and_pause, NULL, end_closed,
                                              ignore_end};
    struct world w = {0};
    struct end server = {0};
    char address[32], input[100] = {0};
    world_start(&w, backend, NULL);
    world_listen(&w, &handler, &server, address);
    int fd = world_socket(address);
    assert_int_equal(send(fd, input, 1, 0), 1);
    world_run(&w, has_unread_reply, &fd);
    assert_int_equal(send(fd, input, sizeof input, 0), sizeof input);
    close(fd);

    world_run(&w, resumes_until_closed, &server);

    assert_int_equal(server.received, 1 + sizeof input);
    assert_int_equal(server.error, 0);
    world_end(&w);
}

BOTH(closing_with_flush_delivers_the_last_bytes_even_when_input_is_left_unread)
{
    struct world w = {0};
    struct end server = {.send_on_data = 3000000, .flush = true};
    struct buf b = {0};
    char address[32];
    world_start(&w, backend, NULL);
    world_listen(&w, &end_handler, &server, address);
    struct raw_reader s = {.fd = world_socket(address)};
    stream_append(&b, 0, 200000);
    ssize_t sent = send(s.fd, b.data, b.size, 0);
    assert_true(sent > 0);

    world_run(&w, end_has_data, &server);
    (void)!send(s.fd, b.data, 1000, MSG_NOSIGNAL); /* arrives after the server has closed */
    world_run(&w, raw_reader_reaches_eof, &s);

    assert_true(s.ended);
    assert_int_equal(s.got, 3000000);
    assert_int_equal(server.closed, 0);
    assert_int_equal(server.calls, 1);
    close(s.fd);
    buf_deinit(&b);
    world_run(&w, no_connection_is_left, w.host);
    world_end(&w);
}

BOTH(a_connection_may_be_closed_from_inside_its_own_handlers)
{
    struct world w = {0};
    struct end at_open = {.close_at_once = true}, in_data = {.close_in_data = true}, client = {0},
               client2 = {0};
    char address[32], other[32];
    world_start(&w, backend, NULL);
    world_listen(&w, &end_handler, &at_open, address);
    world_listen(&w, &end_handler, &in_data, other);
    end_connect(&w, &client, address);
    stream_append(io_conn_out(end_connect(&w, &client2, other)), 0, 100000);

    world_run(&w, end_is_closed, &client);
    world_run(&w, end_is_closed, &client2);
    world_idle(&w, 5);

    assert_int_equal(at_open.calls + at_open.closed + in_data.closed, 0);
    assert_int_equal(in_data.calls, 1);
    assert_false(at_open.wrong || in_data.wrong);
    struct host_stats stats;
    host_stats(w.host, &stats);
    assert_int_equal(stats.connections, 0);
    world_end(&w);
}

BOTH(a_connection_may_be_closed_while_it_connects)
{
    struct world w = {0};
    struct end client = {0}, server = {0};
    char address[32];
    world_start(&w, backend, NULL);
    world_listen(&w, &end_handler, &server, address);
    io_conn_close(end_connect(&w, &client, address), true);
    /* This address is unassigned, so the connect may stay in progress for long. */
    struct io_conn *c = end_connect(&w, &client, "192.0.2.1:9");
    world_idle(&w, 3);
    if (!client.closed) io_conn_close(c, false);
    world_idle(&w, 5);

    assert_int_equal(client.opened, 0);
    struct host_stats stats;
    host_stats(w.host, &stats);
    assert_int_equal(stats.connections, 0);
    world_end(&w);
}

/* ---- Input limits and pausing ---- */

BOTH(a_paused_connection_delivers_its_input_only_after_it_resumes)
{
    struct world w = {0};
    struct end server = {0};
    struct buf b = {0};
    char address[32];
    world_start(&w, backend, NULL);
    world_listen(&w, &end_handler, &server, address);
    int fd = world_socket(address);
    world_run(&w, end_is_open, &server);
    io_conn_pause(server.conn, true);
    stream_append(&b, 0, 150000);
    size_t sent = 0;
    for (int i = 0; i < 20; i++) {
        ssize_t n = send(fd, b.data + sent, b.size - sent, MSG_NOSIGNAL);
        if (n > 0) sent += (size_t)n;
        world_idle(&w, 2);
    }
    close(fd);
    world_idle(&w, 10);
    assert_true(sent > 0);
    assert_int_equal(server.calls + server.closed, 0);

    io_conn_pause(server.conn, false);
    assert_int_equal(server.calls, 0);
    world_run(&w, end_is_closed, &server);

    assert_int_equal(server.error, 0);
    assert_int_equal(server.received, sent);
    assert_false(server.wrong);
    buf_deinit(&b);
    world_end(&w);
}

struct buffering_run {
    struct end server;
    int fd;
    struct buf b;
    size_t sent;
};

static bool all_is_buffered(void *ctx)
{
    struct buffering_run *k = ctx;
    ssize_t n = send(k->fd, k->b.data + k->sent, k->b.size - k->sent, MSG_NOSIGNAL);
    if (n > 0) k->sent += (size_t)n;
    return k->server.conn->input_bytes == k->b.size;
}

/* The test sends 20 MiB, which is more than the kernel buffers for both endpoints. */
BOTH(a_paused_connection_buffers_input_up_to_its_limit, CI)
{
    struct world w = {0};
    struct buffering_run k = {0};
    char address[32];
    world_start(&w, backend, NULL);
    world_listen(&w, &end_handler, &k.server, address);
    k.fd = world_socket(address);
    world_run(&w, end_is_open, &k.server);
    io_conn_set_paused_input_max(k.server.conn, 30u << 20);
    io_conn_pause(k.server.conn, true);
    stream_append(&k.b, 0, 20u << 20);

    world_run(&w, all_is_buffered, &k);

    close(k.fd); /* The end of the stream arrives after the buffered bytes. */
    world_idle(&w, 5);
    assert_int_equal(k.server.calls + k.server.closed, 0);
    assert_true(w.io->input_memory >= k.b.size);
    io_conn_pause(k.server.conn, false);
    world_run(&w, end_is_closed, &k.server);
    assert_int_equal(k.server.received, k.b.size);
    assert_false(k.server.wrong);
    assert_int_equal(w.io->input_memory, 0);
    buf_deinit(&k.b);
    world_end(&w);
}

BOTH(a_paused_connection_stops_reading_at_the_total_input_memory_limit)
{
    struct world w = {0};
    struct buffering_run k = {0};
    char address[32];
    world_start(&w, backend, NULL);
    world_listen(&w, &end_handler, &k.server, address);
    k.fd = world_socket(address);
    world_run(&w, end_is_open, &k.server);
    io_conn_set_paused_input_max(k.server.conn, 30u << 20);
    w.io->input_memory_max = 1u << 20;
    io_conn_pause(k.server.conn, true);
    stream_append(&k.b, 0, 20u << 20);
    for (int i = 0; i < 200; i++) (void)all_is_buffered(&k), world_idle(&w, 1);
    assert_true(w.io->input_memory >= 1u << 20 && w.io->input_memory <= 4u << 20);

    w.io->input_memory_max = 0;
    io_conn_pause(k.server.conn, true); /* resumes buffering, now without a total limit */
    world_run(&w, all_is_buffered, &k);

    close(k.fd);
    io_conn_pause(k.server.conn, false);
    world_run(&w, end_is_closed, &k.server);
    buf_deinit(&k.b);
    world_end(&w);
}

static size_t pause_at_first_data(void *ctx, struct io_conn *c, struct bytes in)
{
    ((struct end *)ctx)->calls++;
    io_conn_pause(c, true);
    (void)in;
    return 0;
}

static bool end_has_input(void *ctx)
{
    return ((struct end *)ctx)->calls > 0;
}

/* The first connection exceeds the limit. The socket of the second is full before its first read.
 */
BOTH(a_connection_reads_little_ahead_at_the_total_input_memory_limit)
{
    static const struct io_handler pausing = {
        .opened = end_opened, .data = pause_at_first_data, .closed = end_closed};
    static const uint8_t input[64u << 10];
    struct world w = {0};
    struct end server[2] = {0};
    int fd[2];
    world_start(&w, backend, NULL);
    w.io->input_memory_max = 1;
    for (int i = 0; i < 2; i++) {
        char address[32];
        world_listen(&w, &pausing, &server[i], address);
        fd[i] = world_socket(address);
        while (send(fd[i], input, sizeof input, MSG_NOSIGNAL | MSG_DONTWAIT) > 0) continue;
        world_run(&w, end_has_input, &server[i]);
        world_idle(&w, 5);
    }
    assert_in_range(server[1].conn->input_bytes, 1, sizeof input);
    close(fd[0]), close(fd[1]);
    world_end(&w);
}

/* The second connection is already being read when the first one exceeds the limit. */
BOTH(an_idle_connection_reads_little_ahead_once_the_input_memory_limit_is_reached)
{
    static const struct io_handler pausing = {
        .opened = end_opened, .data = pause_at_first_data, .closed = end_closed};
    static const uint8_t input[64u << 10];
    struct world w = {0};
    struct end server[2] = {0};
    int fd[2];
    world_start(&w, backend, NULL);
    w.io->input_memory_max = 1;
    for (int i = 0; i < 2; i++) {
        char address[32];
        world_listen(&w, &pausing, &server[i], address);
        fd[i] = world_socket(address);
        world_run(&w, end_is_open, &server[i]);
        world_idle(&w, 5);
    }
    for (int i = 0; i < 2; i++) {
        while (send(fd[i], input, sizeof input, MSG_NOSIGNAL | MSG_DONTWAIT) > 0) continue;
        world_run(&w, end_has_input, &server[i]);
        world_idle(&w, 5);
    }
    assert_in_range(server[1].conn->input_bytes, 1, sizeof input);
    close(fd[0]), close(fd[1]);
    world_end(&w);
}

BOTH(input_that_exceeds_its_limit_closes_the_connection)
{
    struct world w = {0};
    struct end server = {.consume_nothing = true},
               raised = {.consume_nothing = true, .raise_limit = 150000};
    struct buf b = {0};
    char address[32], other[32];
    world_start(&w, backend, NULL);
    world_listen(&w, &end_handler, &server, address);
    world_listen(&w, &end_handler, &raised, other);
    struct end client = {0}, client2 = {0};
    stream_append(io_conn_out(end_connect(&w, &client, address)), 0, 200000);
    stream_append(io_conn_out(end_connect(&w, &client2, other)), 0, 200000);

    world_run(&w, end_is_closed, &server);
    world_run(&w, end_is_closed, &raised);

    assert_int_equal(server.error, -EMSGSIZE);
    assert_int_equal(server.in_max, 64 << 10);
    assert_int_equal(raised.error, -EMSGSIZE);
    assert_int_equal(raised.in_max, 150000);
    assert_false(server.wrong || raised.wrong);
    buf_deinit(&b);
    world_end(&w);
}

struct pausing_reader {
    struct end end;
    bool waiting;
};

static size_t pausing_reader_data(void *ctx, struct io_conn *c, struct bytes in)
{
    struct pausing_reader *s = ctx;
    if (!s->waiting && in.size < c->in_limit) return 0;
    if (!s->waiting) {
        s->waiting = true;
        io_conn_pause(c, true);
        return 0;
    }
    s->end.received += in.size;
    return in.size;
}

static const struct io_handler pausing_reader_handler = {end_opened, pausing_reader_data, NULL,
                                                         end_closed};

static bool pausing_reader_is_paused(void *ctx)
{
    return ((struct pausing_reader *)ctx)->waiting;
}

static bool pausing_reader_has_all(void *ctx)
{
    return ((struct pausing_reader *)ctx)->end.received == 200000;
}

BOTH(pausing_at_the_input_limit_does_not_close_the_connection)
{
    struct world w = {0};
    struct pausing_reader server = {0};
    struct end client = {0};
    char address[32];
    world_start(&w, backend, NULL);
    world_listen(&w, &pausing_reader_handler, &server, address);
    stream_append(io_conn_out(end_connect(&w, &client, address)), 0, 200000);
    world_run(&w, pausing_reader_is_paused, &server);
    world_idle(&w, 5);
    assert_int_equal(server.end.closed, 0);
    io_conn_pause(server.end.conn, false);
    world_run(&w, pausing_reader_has_all, &server);
    assert_int_equal(server.end.closed, 0);
    world_end(&w);
}

enum { YIELDING_STREAM_BYTES = 48 << 20 };

struct yielding_reader {
    struct end end;
    size_t buffered_max;
};

/* Consumes far less in each call than one read of the socket returns. */
static size_t yielding_reader_data(void *ctx, struct io_conn *c, struct bytes in)
{
    struct yielding_reader *s = ctx;
    size_t used = in.size < 4096 ? in.size : 4096;
    io_conn_set_limit(c, 2 * YIELDING_STREAM_BYTES); /* so that one call sees all input */
    if (c->input_bytes > s->buffered_max) s->buffered_max = c->input_bytes;
    s->end.received += used;
    io_conn_pause(c, true);
    io_conn_pause(c, false);
    return used;
}

static const struct io_handler yielding_reader_handler = {end_opened, yielding_reader_data, NULL,
                                                          end_closed};

static bool yielding_reader_has_all(void *ctx)
{
    return ((struct yielding_reader *)ctx)->end.received == YIELDING_STREAM_BYTES;
}

BOTH(a_reader_that_yields_leaves_a_fast_senders_input_in_the_socket, CI)
{
    struct world w = {0};
    struct yielding_reader server = {0};
    struct end client = {0};
    char address[32];
    world_start(&w, backend, NULL);
    world_listen(&w, &yielding_reader_handler, &server, address);
    stream_append(io_conn_out(end_connect(&w, &client, address)), 0, YIELDING_STREAM_BYTES);
    world_run(&w, yielding_reader_has_all, &server);
    assert_in_range(server.buffered_max, 1, YIELDING_STREAM_BYTES / 3);
    world_end(&w);
}

/* ---- Many connections ---- */

enum { MANY = 2000 };

struct many {
    struct end server; /* shared by all accepted connections; only its counters matter */
    struct end client[MANY];
    int phase;
};

static size_t many_data(void *ctx, struct io_conn *c, struct bytes in)
{
    (void)ctx;
    if (in.size < 100) return 0;
    buf_append(io_conn_out(c), in.data, 100);
    return 100;
}

static void many_closed(void *ctx, struct io_conn *c, int error)
{
    struct end *e = ctx;
    e->closed++;
    (void)c, (void)error;
}

static const struct io_handler many_handler = {end_opened, many_data, NULL, many_closed};

static bool many_are_open(void *ctx)
{
    struct many *m = ctx;
    for (int i = 0; i < MANY; i++)
        if (!m->client[i].opened) return false;
    return m->server.opened == MANY;
}

static bool many_have_replies(void *ctx)
{
    struct many *m = ctx;
    for (int i = 0; i < MANY; i++)
        if (m->client[i].received != 100) return false;
    return true;
}

static bool many_are_closed(void *ctx)
{
    return ((struct many *)ctx)->server.closed == MANY;
}

BOTH(two_thousand_connections_are_served_at_once, CI)
{
    struct world w = {0};
    struct many *m = mem_zalloc(sizeof *m);
    char address[32];
    world_start(&w, backend, NULL);
    world_listen(&w, &many_handler, &m->server, address);
    for (int i = 0; i < MANY; i++) end_connect(&w, &m->client[i], address);
    world_run(&w, many_are_open, m);
    for (int i = 0; i < MANY; i++) stream_append(io_conn_out(m->client[i].conn), 0, 100);
    world_run(&w, many_have_replies, m);
    for (int i = 0; i < MANY; i++) {
        assert_false(m->client[i].wrong);
        io_conn_close(m->client[i].conn, i % 2);
    }
    world_run(&w, many_are_closed, m);
    world_run(&w, no_connection_is_left, w.host);

    struct host_stats stats;
    host_stats(w.host, &stats);
    assert_int_equal(stats.accepts, MANY);
    world_end(&w);
    mem_free(m);
}

BOTH(listening_on_a_used_port_fails_until_the_port_is_released)
{
    struct world w = {0};
    struct io_listener *l, *second;
    char address[32];
    world_start(&w, backend, NULL);
    l = world_listen(&w, &end_handler, NULL, address);
    assert_int_equal(io_listen(w.io, address, &end_handler, NULL, &second), -EADDRINUSE);
    assert_null(second);
    assert_int_equal(io_listen(w.io, "localhost", &end_handler, NULL, &second), -EINVAL);
    assert_int_equal(io_listen(w.io, "127.0.0.1:65536", &end_handler, NULL, &second), -EINVAL);
    world_idle(&w, 3);
    io_unlisten(w.io, l);
    world_idle(&w, 3);
    assert_int_equal(io_listen(w.io, address, &end_handler, NULL, &second), 0);
    world_end(&w);
}

BOTH(a_host_can_be_freed_with_transfers_in_progress)
{
    struct world w = {0};
    struct end server = {.consume_nothing = true}, client[20] = {0};
    char address[32];
    world_start(&w, backend, NULL);
    world_listen(&w, &end_handler, &server, address);
    for (int i = 0; i < 20; i++)
        stream_append(io_conn_out(end_connect(&w, &client[i], address)), 0, 60000);
    world_run(&w, end_has_data, &server);
    for (int i = 0; i < 10; i++)
        if (client[i].conn) stream_append(io_conn_out(client[i].conn), 0, 5000000);
    world_idle(&w, 1);
    if (client[0].conn) io_conn_close(client[0].conn, true);
    int closed = server.closed;
    world_end(&w);
    assert_int_equal(server.closed, closed);
}
