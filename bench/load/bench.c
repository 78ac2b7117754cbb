/* synod bench: a closed-loop load generator. One thread drives N connections. Each connection sends
 * a batch of P operations, waits for all replies, and sends the next batch. The server therefore
 * has up to N * P operations in flight, and the generator's overhead is the same for every server.
 * Latency is measured from writing a batch to the socket until reading the operation's reply. */
#include "bench/load/bench.h"

#include "base/assert.h"
#include "base/mem.h"
#include "base/prng.h"
#include "bench/load/bench_keys.h"
#include "bench/load/bench_wire.h"
#include "cli/clock.h"
#include "cli/commands.h"
#include "bench/load/histogram.h"
#include "cli/options.h"
#include "cli/local/process.h"

#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

#define ADDRESSES_MAX 32
#define PIDS_MAX      32
#define KINDS_MAX     16
#define KIND_BYTES    48
#define RECEIVE_BYTES (64u << 10)
#define RECONNECT_NS  20000000ull
/* A run without a duration ends after so long without a reply, or without its first connection. */
#define SILENCE_S_MAX 30
#define CONNECT_S_MAX 2

static const char resp_usage[] =
    "usage: synod bench [options]\n\n"
    "Generates load on servers that use the Redis protocol, and reports throughput and\n"
    "latency. Each connection sends a batch of operations and waits for all replies before it\n"
    "sends the next.\n";

struct conn {
    int fd; /* -1 while disconnected. */
    unsigned address;
    unsigned outstanding; /* Operations of the current batch that have no reply yet. */
    bool blocked;         /* The socket's send buffer is full. */
    uint64_t batch_ns, reopen_ns;
    struct buf in, out;
    size_t sent; /* Bytes of `out` already sent. */
    void *wire;  /* The protocol's state. */
};

enum transfer { TRANSFER_ANY, TRANSFER_TAG };

struct error_kind {
    char code[KIND_BYTES];
    uint64_t count;
};

struct bench {
    const struct bench_protocol *protocol;
    struct sockaddr_storage address[ADDRESSES_MAX];
    socklen_t address_size[ADDRESSES_MAX];
    unsigned addresses;
    pid_t pid[PIDS_MAX];
    unsigned pids;
    unsigned weight[BENCH_OPS], weight_sum;
    uint64_t clients, pipeline, value_bytes, keys, requests, wait_replicas, seed;
    uint64_t duration_ms, warmup_ms;
    const char *prefix;
    double zipf;
    int transfer; /* enum transfer */
    bool as_json, fill, fresh_values;

    struct conn *conn;
    int epoll;
    struct prng random;
    struct bench_keys draws;
    uint8_t *value;
    uint64_t issued, done; /* Operations, including the warm-up. */
    uint64_t last_reply_ns;
    bool measuring, gave_up;
    struct histogram latency;         /* In nanoseconds. */
    uint64_t last_success_ns, gap_ns; /* gap_ns is the longest time between two successes. */
    struct error_kind kind[KINDS_MAX];
    unsigned kinds;
    uint64_t errors;
};

/* Counts an error under its first word, which is the error code in Redis. */
static void error_count(struct bench *b, struct bytes text)
{
    size_t size = 0;
    while (size < text.size && text.data[size] > ' ' && size + 1 < KIND_BYTES) size++;
    b->errors++;
    for (unsigned i = 0; i < b->kinds; i++) {
        if (strlen(b->kind[i].code) != size || memcmp(b->kind[i].code, text.data, size) != 0)
            continue;
        b->kind[i].count++;
        return;
    }
    if (b->kinds == KINDS_MAX) return; /* The error still counts in the total. */
    struct error_kind *k = &b->kind[b->kinds++];
    memcpy(k->code, text.data, size);
    k->code[size] = 0;
    /* The code is printed inside a JSON string. */
    for (char *c = k->code; *c; c++)
        if (*c < '!' || *c > '~' || *c == '"' || *c == '\\') *c = '?';
    k->count = 1;
}

/* ---- connections ---- */

static void conn_watch(struct bench *b, struct conn *c, int how)
{
    struct epoll_event e = {.events = EPOLLIN | (c->blocked ? EPOLLOUT : 0u), .data.ptr = c};
    (void)epoll_ctl(b->epoll, how, c->fd, &e);
}

static void conn_close(struct bench *b, struct conn *c, const char *why)
{
    error_count(b, bytes_str(why));
    close(c->fd);
    c->fd = -1;
    c->outstanding = 0;
    c->address = (c->address + 1) % b->addresses;
    c->reopen_ns = clock_ns() + RECONNECT_NS;
}

static void conn_flush(struct bench *b, struct conn *c)
{
    bool blocked = false;
    while (c->sent < c->out.size && !blocked) {
        ssize_t n = send(c->fd, c->out.data + c->sent, c->out.size - c->sent, MSG_NOSIGNAL);
        if (n >= 0)
            c->sent += (size_t)n;
        else if (errno == EAGAIN)
            blocked = true;
        else if (errno != EINTR) {
            conn_close(b, c, "CONNECTION");
            return;
        }
    }
    if (!blocked) {
        buf_clear(&c->out);
        c->sent = 0;
    }
    if (blocked != c->blocked) {
        c->blocked = blocked;
        conn_watch(b, c, EPOLL_CTL_MOD);
    }
}

static enum bench_op op_choose(struct bench *b)
{
    uint64_t n = prng_below(&b->random, b->weight_sum);
    unsigned op = 0;
    while (n >= b->weight[op]) n -= b->weight[op++];
    ASSERT(op < BENCH_OPS);
    return (enum bench_op)op;
}

static struct bytes account(const struct bench *b, uint64_t number, char *out, size_t size_max)
{
    unsigned long long tag = bench_keys_tag(&b->draws, number), n = number;
    int size = b->transfer == TRANSFER_TAG
                   ? snprintf(out, size_max, "{%.64st%llu}%012llu", b->prefix, tag, n)
                   : snprintf(out, size_max, "%.64st%012llu", b->prefix, n);
    return bytes_of(out, (size_t)size);
}

static void append_transfer(struct bench *b, struct conn *c, uint64_t from)
{
    char text[2][128], amount[16];
    uint64_t to = b->transfer == TRANSFER_TAG ? bench_keys_tagged(&b->draws, from, &b->random)
                                              : bench_keys_other(&b->draws, from, &b->random);
    int size = snprintf(amount, sizeof amount, "%u", 1 + (unsigned)prng_below(&b->random, 100));
    b->protocol->transfer(c->wire, &c->out, account(b, from, text[0], sizeof text[0]),
                          account(b, to, text[1], sizeof text[1]), bytes_of(amount, (size_t)size));
}

static void draw_value(struct bench *b)
{
    for (uint64_t i = 0; i < b->value_bytes; i++)
        b->value[i] = (uint8_t)('a' + prng_below(&b->random, 26));
}

static void append_op(struct bench *b, struct conn *c, enum bench_op op, uint64_t number)
{
    char key[128];
    if (op == BENCH_TRANSFER) {
        append_transfer(b, c, number);
        return;
    }
    int size = snprintf(key, sizeof key, "%.64s%c%012llu", b->prefix,
                        op == BENCH_HSET || op == BENCH_HGET ? 'h'
                        : op == BENCH_INCR                   ? 'n'
                                                             : 's',
                        (unsigned long long)number);
    if (b->fresh_values) draw_value(b);
    b->protocol->encode(c->wire, &c->out, op, bytes_of(key, (size_t)size),
                        bytes_of(b->value, b->value_bytes));
}

/* Sends the connection's next batch, which is smaller if few requests remain. */
static void batch_start(struct bench *b, struct conn *c)
{
    for (uint64_t i = 0; i < b->pipeline && (b->requests == 0 || b->issued < b->requests); i++) {
        enum bench_op op = op_choose(b);
        append_op(b, c, op, b->fill ? b->issued % b->keys : bench_keys_draw(&b->draws, &b->random));
        c->outstanding++;
        b->issued++;
    }
    c->batch_ns = clock_ns();
    if (c->outstanding || c->out.size) conn_flush(b, c);
}

static void conn_open(struct bench *b, struct conn *c)
{
    const struct sockaddr *to = (const struct sockaddr *)&b->address[c->address];
    int on = 1;
    c->fd = socket(to->sa_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (c->fd < 0 || connect(c->fd, to, b->address_size[c->address]) < 0) {
        if (c->fd >= 0) conn_close(b, c, "CONNECT");
        return;
    }
    (void)fcntl(c->fd, F_SETFL, O_NONBLOCK);
    (void)setsockopt(c->fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    buf_clear(&c->in), buf_clear(&c->out);
    c->sent = 0;
    c->blocked = false;
    conn_watch(b, c, EPOLL_CTL_ADD);
    b->protocol->open(c->wire, (unsigned)b->wait_replicas, &c->out);
    batch_start(b, c);
}

static void success(struct bench *b, uint64_t took, uint64_t now)
{
    histogram_add(&b->latency, took);
    if (now - b->last_success_ns > b->gap_ns) b->gap_ns = now - b->last_success_ns;
    b->last_success_ns = now;
}

/* Consumes all complete replies in the receive buffer. Returns false on a protocol error. */
static bool consume_replies(struct bench *b, struct conn *c, uint64_t now)
{
    size_t at = 0, used;
    enum bench_result result = BENCH_OTHER;
    while (result != BENCH_MORE && result != BENCH_BAD) {
        struct bytes error = {0};
        result = b->protocol->decode(c->wire, bytes_of(c->in.data + at, c->in.size - at), &used,
                                     &c->out, &error);
        at += used;
        if (result != BENCH_OK && result != BENCH_ERROR) continue;
        if (c->outstanding == 0) return false;
        c->outstanding--;
        b->done++;
        b->last_reply_ns = now;
        if (result == BENCH_ERROR)
            error_count(b, error);
        else if (b->measuring)
            success(b, now - c->batch_ns, now);
    }
    buf_drop_front(&c->in, at);
    return result != BENCH_BAD;
}

static void conn_receive(struct bench *b, struct conn *c)
{
    ssize_t n = recv(c->fd, buf_reserve(&c->in, RECEIVE_BYTES), RECEIVE_BYTES, 0);
    if (n < 0 && (errno == EAGAIN || errno == EINTR)) return;
    if (n <= 0) {
        conn_close(b, c, "CONNECTION");
        return;
    }
    c->in.size += (size_t)n;
    if (!consume_replies(b, c, clock_ns())) {
        conn_close(b, c, "PROTOCOL");
        return;
    }
    if (c->outstanding == 0)
        batch_start(b, c);
    else if (c->out.size && !c->blocked)
        conn_flush(b, c);
}

/* ---- the run ---- */

static void measure_start(struct bench *b, uint64_t now)
{
    b->last_success_ns = now;
    b->gap_ns = 0;
    memset(&b->latency, 0, sizeof b->latency);
    memset(b->kind, 0, sizeof b->kind);
    b->kinds = 0;
    b->errors = 0;
    b->measuring = true;
}

static uint64_t cpu_sum(const struct bench *b)
{
    uint64_t sum = 0;
    for (unsigned i = 0; i < b->pids; i++) sum += process_cpu_us(b->pid[i]);
    return sum;
}

static void bench_poll(struct bench *b)
{
    struct epoll_event event[256];
    int n = epoll_wait(b->epoll, event, 256, 5);
    for (int i = 0; i < n; i++) {
        struct conn *c = event[i].data.ptr;
        if (c->fd >= 0 && event[i].events & EPOLLOUT) conn_flush(b, c);
        if (c->fd >= 0 && event[i].events & ~(uint32_t)EPOLLOUT) conn_receive(b, c);
    }
}

/* Reopens failed connections after a delay, each to the next address in the list. */
static void conns_reopen(struct bench *b, uint64_t now)
{
    for (uint64_t i = 0; i < b->clients; i++)
        if (b->conn[i].fd < 0 && now >= b->conn[i].reopen_ns) conn_open(b, &b->conn[i]);
}

struct measure {
    double seconds, cpu_us_per_op;
    uint64_t memory;
};

/* Returns true if a run without a duration cannot complete its operations. */
static bool is_stuck(struct bench *b, uint64_t now)
{
    uint64_t outstanding = 0, limit_s = b->issued ? SILENCE_S_MAX : CONNECT_S_MAX;
    b->gave_up = now - b->last_reply_ns > limit_s * 1000000000;
    if (b->gave_up || b->issued < b->requests || !b->errors) return b->gave_up;
    /* Operations on a failed connection never complete. */
    for (uint64_t i = 0; i < b->clients; i++) outstanding += b->conn[i].outstanding;
    return outstanding == 0;
}

static void bench_run(struct bench *b, struct measure *m)
{
    uint64_t start = clock_ns(), begin = start + b->warmup_ms * 1000000, check = start;
    uint64_t end = b->requests ? UINT64_MAX : begin + b->duration_ms * 1000000, now = start,
             cpu = 0;
    if (b->requests) begin = start;
    b->last_success_ns = b->last_reply_ns = begin;
    for (uint64_t i = 0; i < b->clients; i++) conn_open(b, &b->conn[i]);

    while (now < end && (b->requests == 0 || b->done < b->requests)) {
        if (!b->measuring && now >= begin) {
            if (!b->requests) measure_start(b, now);
            b->measuring = true;
            begin = now;
            cpu = cpu_sum(b);
        }
        bench_poll(b);
        now = clock_ns();
        if (now < check) continue;
        check = now + RECONNECT_NS;
        conns_reopen(b, now);
        if (b->requests && is_stuck(b, now)) break;
    }
    if (now - b->last_success_ns > b->gap_ns) b->gap_ns = now - b->last_success_ns;
    m->seconds = (double)(now - begin) / 1e9;
    m->cpu_us_per_op = b->latency.count ? (double)(cpu_sum(b) - cpu) / (double)b->latency.count : 0;
    for (unsigned i = 0; i < b->pids; i++) m->memory += process_memory(b->pid[i]);
}

static void report(const struct bench *b, const struct measure *m)
{
    const struct histogram *h = &b->latency;
    double rate = (double)h->count / m->seconds;
    double p50 = (double)histogram_quantile(h, 0.5) / 1e3,
           p99 = (double)histogram_quantile(h, 0.99) / 1e3,
           p999 = (double)histogram_quantile(h, 0.999) / 1e3, max = (double)h->max / 1e3;
    if (b->as_json) {
        printf("{\"ops\":%llu,\"seconds\":%.3f,\"ops_per_s\":%.1f,\"p50_us\":%.1f,\"p99_us\":%.1f,"
               "\"p999_us\":%.1f,"
               "\"max_us\":%.1f,\"gap_us\":%.1f,\"cpu_us_per_op\":%.3f,\"memory_bytes\":%llu,"
               "\"errors\":{",
               (unsigned long long)h->count, m->seconds, rate, p50, p99, p999, max,
               (double)b->gap_ns / 1e3, m->cpu_us_per_op, (unsigned long long)m->memory);
        for (unsigned i = 0; i < b->kinds; i++)
            printf("%s\"%s\":%llu", i ? "," : "", b->kind[i].code,
                   (unsigned long long)b->kind[i].count);
        puts("}}");
        return;
    }
    printf("%llu operations in %.2f s: %.0f/s\n", (unsigned long long)h->count, m->seconds, rate);
    printf("latency ms: p50 %.3f  p99 %.3f  p99.9 %.3f  max %.3f\n", p50 / 1e3, p99 / 1e3,
           p999 / 1e3, max / 1e3);
    printf("longest time without a success: %.3f ms\n", (double)b->gap_ns / 1e6);
    if (b->pids)
        printf("servers: %.2f us of CPU per operation, %.1f MB of memory\n", m->cpu_us_per_op,
               (double)m->memory / 1e6);
    if (b->errors) printf("errors: %llu\n", (unsigned long long)b->errors);
    for (unsigned i = 0; i < b->kinds; i++)
        printf("  %-20s %llu\n", b->kind[i].code, (unsigned long long)b->kind[i].count);
}

static int exit_status(const struct bench *b, const char *at)
{
    if (b->latency.count == 0)
        return cli_fail("no operation succeeded at %s; check that a server listens there and needs "
                        "no password or TLS",
                        at);
    if (!b->gave_up) return EXIT_DONE;
    return cli_fail("the run ended after %llu of %llu operations, because %s did not reply for %d "
                    "s; check that the servers are running",
                    (unsigned long long)b->done, (unsigned long long)b->requests, at,
                    SILENCE_S_MAX);
}

/* ---- options ---- */

static int addresses_parse(struct bench *b, const char *command, const char *list)
{
    char one[OPTION_ADDRESS_MAX], host[256], service[8];
    for (const char *at = list;;) {
        uint16_t port;
        size_t size = strcspn(at, ",");
        if (size >= sizeof one || b->addresses == ADDRESSES_MAX)
            return cli_usage(command,
                             "--at has more than 32 addresses, or an address that is too long");
        memcpy(one, at, size);
        one[size] = 0;
        if (!address_split(one, host, sizeof host, &port))
            return cli_usage(command, "invalid address '%s' in --at: expected HOST:PORT", one);
        snprintf(service, sizeof service, "%u", port);

        struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *found;
        int error = getaddrinfo(host, service, &hints, &found);
        if (error)
            return cli_fail("cannot resolve the host name %s: %s", host, gai_strerror(error));
        memcpy(&b->address[b->addresses], found->ai_addr, found->ai_addrlen);
        b->address_size[b->addresses++] = found->ai_addrlen;
        freeaddrinfo(found);
        if (!at[size]) return EXIT_DONE;
        at += size + 1;
    }
}

static int pids_parse(struct bench *b, const char *command, const char *list)
{
    for (const char *at = list; at && *at;) {
        char *end;
        long pid = strtol(at, &end, 10);
        if (pid <= 0 || (*end && *end != ',') || b->pids == PIDS_MAX)
            return cli_usage(command, "--pids takes up to 32 process ids, separated by commas");
        b->pid[b->pids++] = (pid_t)pid;
        at = *end ? end + 1 : end;
    }
    return EXIT_DONE;
}

/* Parses a mix like "set=50,get=50". An operation without a weight has weight 1. */
static int mix_parse(struct bench *b, const char *command, const char *mix)
{
    static const char *const name[BENCH_OPS] = {"set",  "get",  "hset",    "hget",
                                                "incr", "ping", "transfer"};
    for (const char *at = mix;;) {
        size_t size = strcspn(at, "=,");
        unsigned op = 0;
        while (op < BENCH_OPS && (strlen(name[op]) != size || memcmp(name[op], at, size) != 0))
            op++;
        char *end = (char *)at + size;
        unsigned long weight = *end == '=' ? strtoul(end + 1, &end, 10) : 1;
        if (op == BENCH_OPS || weight == 0 || weight > 1000000 || (*end && *end != ','))
            return cli_usage(command,
                             "--mix takes weighted operations such as set=1,get=9; the operations "
                             "are set, get, hset, hget, incr, ping and transfer");
        b->weight[op] += (unsigned)weight;
        b->weight_sum += (unsigned)weight;
        if (!*end) return EXIT_DONE;
        at = end + 1;
    }
}

static int zipf_parse(struct bench *b, const char *command, const char *text)
{
    char *end;
    b->zipf = strtod(text, &end);
    if (end == text || *end || !(b->zipf >= 0 && b->zipf < 1))
        return cli_usage(command, "--zipf must be at least 0 and less than 1, not '%s'", text);
    if (b->zipf > 0 && b->keys > BENCH_ZIPF_KEYS_MAX)
        return cli_usage(command, "--zipf supports at most %u keys; reduce --keys",
                         BENCH_ZIPF_KEYS_MAX);
    return EXIT_DONE;
}

static int bench_begin(struct bench *b, const char *command, const char *at, const char *pids,
                       const char *mix)
{
    int status = addresses_parse(b, command, at);
    if (status == EXIT_DONE) status = pids_parse(b, command, pids);
    if (status == EXIT_DONE)
        status = mix_parse(b, command, b->fill && !mix ? "set" : mix ? mix : "set=1,get=1");
    if (status != EXIT_DONE) return status;
    if (b->weight[BENCH_TRANSFER] && b->keys < 2)
        return cli_usage(command, "the transfer operation needs --keys of at least 2");
    bench_keys_init(&b->draws, b->keys, b->zipf);
    if (b->fill) b->requests = b->keys;

    struct rlimit files;
    if (getrlimit(RLIMIT_NOFILE, &files) == 0 && files.rlim_cur < b->clients + 64) {
        files.rlim_cur = files.rlim_max;
        (void)setrlimit(RLIMIT_NOFILE, &files);
        if (files.rlim_cur < b->clients + 64)
            return cli_fail("%llu clients need more open files than the limit allows; raise "
                            "`ulimit -n` or reduce --clients",
                            (unsigned long long)b->clients);
    }
    b->epoll = epoll_create1(EPOLL_CLOEXEC);
    if (b->epoll < 0) return cli_fail("cannot create an epoll instance: %s", strerror(errno));
    prng_init(&b->random, b->seed);
    b->value = mem_alloc(b->value_bytes + 1);
    draw_value(b);
    b->conn = mem_zalloc(b->clients * sizeof *b->conn);
    for (uint64_t i = 0; i < b->clients; i++)
        b->conn[i] = (struct conn){.fd = -1,
                                   .address = (unsigned)(i % b->addresses),
                                   .wire = mem_zalloc(b->protocol->wire_bytes)};
    return EXIT_DONE;
}

static void bench_end(struct bench *b)
{
    for (uint64_t i = 0; b->conn && i < b->clients; i++) {
        if (b->conn[i].fd >= 0) close(b->conn[i].fd);
        buf_deinit(&b->conn[i].in);
        buf_deinit(&b->conn[i].out);
        mem_free(b->conn[i].wire);
    }
    if (b->epoll >= 0) close(b->epoll);
    mem_free(b->conn);
    mem_free(b->value);
    mem_free(b);
}

static const struct option_rule rules[] = {
    {"--duration", .excludes = "--fill --requests"},
    {"--requests --zipf", .excludes = "--fill"},
    {0},
};

int bench_main(int argc, char **argv, const struct bench_protocol *protocol, const char *usage)
{
    struct bench *b = mem_zalloc(sizeof *b);
    const char *at = "127.0.0.1:7001", *pids = NULL, *mix = NULL, *zipf = "0";
    static const char *const transfers[] = {"any", "tag", NULL};
    *b = (struct bench){.protocol = protocol,
                        .clients = 50,
                        .pipeline = 1,
                        .value_bytes = 100,
                        .keys = 100000,
                        .duration_ms = 5000,
                        .warmup_ms = 500,
                        .seed = 1,
                        .prefix = "bench:",
                        .epoll = -1};
    const struct option table[] = {
        {"at", OPTION_TEXT, &at, .value = "HOST:PORT,...", .variable = "SYNOD_AT",
         .help = "The servers' addresses. Connections are spread over them evenly. Default: "
                 "SYNOD_AT, or else 127.0.0.1:7001."},
        {"clients", OPTION_NUMBER, &b->clients, 1, 60000, .value = "N",
         .help = "The number of connections. Default: 50."},
        {"pipeline", OPTION_NUMBER, &b->pipeline, 1, BENCH_PIPELINE_MAX, .value = "P",
         .help = "The number of operations in each batch of a connection. Default: 1."},
        {"mix", OPTION_TEXT, &mix, .value = "OP=WEIGHT,...",
         .help = "The operations and their relative weights: set, get, hset, hget, incr, ping and "
                 "transfer (a transaction over two keys). Default: set=1,get=1."},
        {"transfer", OPTION_CHOICE, &b->transfer, .choices = transfers, .value = "any|tag",
         .help = "Whether a transfer uses any two keys, or two keys with the same hash tag. "
                 "Default: any."},
        {"wait", OPTION_NUMBER, &b->wait_replicas, 0, 99, .value = "R",
         .help = "Send WAIT R 0 after each write, except after transfers. Default: 0 (no WAIT)."},
        {"value-size", OPTION_NUMBER, &b->value_bytes, 0, 32u << 20, .value = "SIZE",
         .unit = QUANTITY_BYTES, .help = "The size of each written value. Default: 100."},
        {"fresh-values", OPTION_FLAG, &b->fresh_values,
         .help = "Write new random letters each time, instead of repeating one value."},
        {"keys", OPTION_NUMBER, &b->keys, 1, UINT32_MAX, .value = "N",
         .help = "The number of distinct keys. Default: 100000."},
        {"zipf", OPTION_TEXT, &zipf, .value = "S",
         .help = "The skew of the key distribution, from 0 to below 1: the i-th key has weight 1 / "
                 "i^S. Default: 0 (uniform)."},
        {"prefix", OPTION_TEXT, &b->prefix, .value = "TEXT",
         .help = "The prefix of every key. Default: \"bench:\"."},
        {"fill", OPTION_FLAG, &b->fill,
         .help = "Write each key once, in order, instead of running for a fixed time."},
        {"requests", OPTION_NUMBER, &b->requests, 0, INT64_MAX, .value = "N",
         .help = "Stop after this many operations. Default: 0 (run for a fixed time)."},
        {"duration", OPTION_NUMBER, &b->duration_ms, 1, 86400000, .value = "DURATION",
         .unit = QUANTITY_MILLISECONDS, .help = "How long to measure. Default: 5s."},
        {"warmup", OPTION_NUMBER, &b->warmup_ms, 0, 3600000, .value = "DURATION",
         .unit = QUANTITY_MILLISECONDS,
         .help = "How long to generate load before measuring. Default: 500ms."},
        {"pids", OPTION_TEXT, &pids, .value = "PID,...",
         .help = "Also report the CPU time and memory of these server processes. Default: none."},
        {"seed", OPTION_NUMBER, &b->seed, 0, INT64_MAX, .value = "S",
         .help = "The random seed for keys and operations. Default: 1."},
        {"json", OPTION_FLAG, &b->as_json, .help = "Print the results as one JSON object."},
        {0},
    };
    const struct options options = {usage, table, .rules = rules};
    int status = options_parse(&options, argc, argv, NULL);
    if (status == EXIT_DONE) status = zipf_parse(b, argv[0], zipf);
    if (status == EXIT_DONE) status = bench_begin(b, argv[0], at, pids, mix);
    if (status == EXIT_DONE) {
        struct measure m = {0};
        bench_run(b, &m);
        report(b, &m);
        status = exit_status(b, at);
    }
    bench_end(b);
    return status;
}

static int cmd_bench(int argc, char **argv)
{
    return bench_main(argc, argv, &bench_resp, resp_usage);
}

static const struct subcommand bench_subcommand = {
    "bench", cmd_bench, HELP_DATA, "Generate load and measure throughput and latency"};
EXTENSION_ADD(subcommands, bench_subcommand);
