#include "sim/workloads/idempotency.h"

#include "sim/workloads/client.h"
#include "sim/members.h"
#include "sim/workloads/reply.h"
#include "sim/workloads/model.h"

#include <inttypes.h>

#define CLIENTS_MAX 4
#define RANGES      4 /* number of slot ranges; each collection is placed in a random one */

/* One request, which is resent as often as necessary, and its expected reply. */
struct request {
    struct buf text, expected;
    uint32_t replies; /* number of replies; only the last one is checked */
    uint32_t adds[2]; /* increments of the two counters once the request completes */
    bool unresolved;  /* the request must be sent again */
    /* It uses WATCH, so nil is also a valid reply and means that the transaction will never be
     * applied. */
    bool watches;
    bool reads; /* it is a read and has no token */
};

struct retry_client {
    struct retry_workload *workload;
    uint32_t id, node;
    struct io_conn *conn;
    bool opened;
    bool in_flight; /* the request was sent on the current connection */
    uint32_t replies_left;
    bool progress_required; /* one more request, or all final reads, must still succeed */
    uint64_t next_at, deadline;
    uint64_t count[2];    /* expected values of the client's counters */
    struct model *model;  /* reference model of the client's collection */
    uint32_t final_reads; /* reads of the collection that remain at the end of the run */
    uint32_t token;       /* the last token used */
    struct request request;
    char key[2][SIM_KEY_MAX], collection[SIM_KEY_MAX], last_error[80];
};

struct retry_workload {
    struct sim *s;
    struct io *io;
    /* the event loop callback that this workload replaced, and calls first */
    struct io_client previous_client;
    struct prng random;
    struct retry_client client[CLIENTS_MAX];
    uint32_t count;
    uint64_t think_ns, timeout_ns;
    bool quiet;
};

static uint64_t draw(struct retry_workload *a, uint64_t min, uint64_t max)
{
    return min + prng_below(&a->random, max - min + 1);
}

/* ---- requests ---- */

static void put_incr(struct retry_client *k, const char *before)
{
    struct request *r = &k->request;
    uint32_t i = (uint32_t)draw(k->workload, 0, 1);
    buf_printf(&r->text, "%sINCR %s\r\n", before, k->key[i]);
    buf_printf(&r->expected, ":%" PRIu64 "\r\n", k->count[i] + 1);
    r->adds[i] = 1;
}

/* Adds a write to the client's collection. Passes no time to the model, because the nodes' wall
 * clocks may be wrong by hours and so the time at which a field expires is unknown. */
static void put_model_write(struct retry_client *k, const char *before)
{
    struct request *r = &k->request;
    buf_printf(&r->text, "%s", before);
    model_next_write(k->model, 0, &r->text, &r->expected);
}

/* Adds a read of the collection. Reads need no token. */
static void put_model_read(struct retry_client *k, uint32_t which)
{
    struct request *r = &k->request;
    r->reads = true;
    model_next_read(k->model, which, 0, &r->text, &r->expected);
}

/* Adds a transaction that increments both counters. It also changes the collection, unless WATCH
 * could abort it or the model is inexact. */
static void put_exec(struct retry_client *k)
{
    struct request *r = &k->request;
    uint32_t first = (uint32_t)draw(k->workload, 0, 1), changes = 0;
    r->watches = draw(k->workload, 0, 2) == 0;
    if (!r->watches && model_is_exact(k->model)) changes = (uint32_t)draw(k->workload, 0, 2);
    r->replies = (r->watches ? 5 : 4) + changes;
    if (r->watches) buf_printf(&r->text, "WATCH %s %s\r\n", k->key[0], k->key[1]);
    buf_printf(&r->text, "MULTI\r\n");
    buf_printf(&r->expected, "*%u\r\n", 2 + changes);
    while (changes--) put_model_write(k, "");
    for (uint32_t n = 0; n < 2; n++) {
        uint32_t i = first ^ n;
        buf_printf(&r->text, "INCR %s\r\n", k->key[i]);
        buf_printf(&r->expected, ":%" PRIu64 "\r\n", k->count[i] + 1);
        r->adds[i] = 1;
    }
    buf_printf(&r->text, "IDEMPOTENT %u.%u EXEC\r\n", k->id, k->token);
}

/* Adds a read of both counters. Reads need no token. */
static void put_read(struct retry_client *k)
{
    struct request *r = &k->request;
    r->reads = true;
    buf_printf(&r->text, "MGET %s %s\r\n", k->key[0], k->key[1]);
    buf_printf(&r->expected, "*2\r\n");
    for (uint32_t i = 0; i < 2; i++) {
        char text[24];
        int size = snprintf(text, sizeof text, "%" PRIu64, k->count[i]);
        if (k->count[i])
            buf_printf(&r->expected, "$%d\r\n%s\r\n", size, text);
        else
            buf_printf(&r->expected, "$-1\r\n");
    }
}

/* Builds the next request: a final read if one remains, and otherwise a random request. */
static void request_draw(struct retry_client *k)
{
    struct request *r = &k->request;
    struct buf text = r->text, expected = r->expected;
    char before[40];
    buf_clear(&text), buf_clear(&expected);
    *r = (struct request){.text = text, .expected = expected, .replies = 1, .unresolved = true};
    snprintf(before, sizeof before, "IDEMPOTENT %u.%u ", k->id, ++k->token);
    if (k->final_reads) {
        put_model_read(k, --k->final_reads);
        return;
    }
    switch (draw(k->workload, 0, 9)) {
    case 0: put_read(k); break;
    case 1: put_incr(k, before); break;
    case 2:
    case 3: put_model_read(k, (uint32_t)draw(k->workload, 0, MODEL_READ_KINDS - 1)); break;
    case 4:
    case 5:
    case 6: put_exec(k); break;
    default: put_model_write(k, before);
    }
}

/* Sends the current request. During the fault phase it sometimes uses a very short timeout, to
 * provoke a retry. */
static void send_request(struct retry_client *k)
{
    struct retry_workload *a = k->workload;
    struct request *r = &k->request;
    uint64_t now = io_now(a->io);
    bool hurry = !a->s->faults_ended && draw(a, 0, 5) == 0;
    buf_append_bytes(io_conn_out(k->conn), buf_bytes(&r->text));
    k->in_flight = true;
    k->replies_left = r->replies;
    k->deadline = now + (hurry ? draw(a, 0, 20 * MILLISECOND) : a->timeout_ns);
    SIM_COUNT(a->s, idempotent_sent);
}

/* ---- replies ---- */

#define SHOWN 200 /* maximum bytes of a request or reply in a failure message */

static struct bytes shown(struct bytes text, size_t from)
{
    size_t left = text.size - from;
    return bytes_of(text.data + from, left < SHOWN ? left : SHOWN);
}

static void report_mismatch(struct retry_client *k, struct bytes raw)
{
    struct bytes text = buf_bytes(&k->request.text), right = buf_bytes(&k->request.expected);
    size_t from = 0;
    while (from < raw.size && from < right.size && raw.data[from] == right.data[from]) from++;
    struct bytes sent = shown(text, 0), is = shown(raw, from), should = shown(right, from);
    sim_fail(k->workload->s, SIM_ATOMICITY,
             "retry client %u sent node %u '%.*s'; from byte %zu on, the reply is '%.*s' but "
             "should be '%.*s'",
             k->id, k->node + 1, (int)sent.size, (const char *)sent.data, from, (int)is.size,
             (const char *)is.data, (int)should.size, (const char *)should.data);
}

/* Returns true for errors that mean "not applied" or "outcome unknown". The client retries after
 * both. */
static bool is_retryable(struct bytes text)
{
    static const char *const words[] = {"UNKNOWN",  "TRYAGAIN",  "CLUSTERDOWN", "OOM",
                                        "TXNABORT", "EXECABORT", "IOERR",       "READONLY"};
    for (size_t i = 0; i < sizeof words / sizeof *words; i++)
        if (text.size >= strlen(words[i]) && memcmp(text.data, words[i], strlen(words[i])) == 0)
            return true;
    return false;
}

/* Completes the request. One write in eight is sent again anyway, and must return the same
 * reply. */
static void request_completed(struct retry_client *k)
{
    struct retry_workload *a = k->workload;
    struct request *r = &k->request;
    SIM_COUNT(a->s, idempotent_done);
    for (uint32_t i = 0; i < 2; i++) k->count[i] += r->adds[i], r->adds[i] = 0;
    k->progress_required = k->final_reads;
    r->watches = false;
    r->unresolved = !r->reads && draw(a, 0, 7) == 0;
}

static void last_reply(struct retry_client *k, struct bytes raw)
{
    struct retry_workload *a = k->workload;
    struct request *r = &k->request;
    struct parsed_reply v = reply_parse(raw);
    k->in_flight = false;
    if (v.type == REPLY_TYPE_ERROR && is_retryable(v.bytes)) {
        SIM_COUNT(a->s, idempotent_retries);
        snprintf(k->last_error, sizeof k->last_error, "%.*s", (int)v.bytes.size,
                 (const char *)v.bytes.data);
        k->next_at = io_now(a->io) + draw(a, 1, 60) * MILLISECOND;
        if (draw(a, 0, 1)) k->deadline = 0; /* retries on a new connection */
    } else if (v.type == REPLY_TYPE_NIL && r->watches) {
        buf_clear(&r->expected);
        buf_append_bytes(&r->expected, raw);
        r->adds[0] = r->adds[1] = 0; /* the transaction was not applied and never will be */
        request_completed(k);
    } else if (!bytes_equal(raw, buf_bytes(&r->expected)) &&
               !model_accepts_reply(k->model, buf_bytes(&r->expected), raw)) {
        report_mismatch(k, raw);
    } else {
        request_completed(k);
    }
}

static size_t on_data(void *ctx, struct io_conn *conn, struct bytes in)
{
    struct retry_client *k = ctx;
    size_t used = 0;
    (void)conn;
    while (used < in.size) {
        struct bytes rest = {in.data + used, in.size - used};
        int64_t n = reply_parse_size(rest);
        if (n == 0) break;
        if (n < 0 || !k->in_flight) {
            report_mismatch(k, rest);
            return in.size;
        }
        struct bytes raw = {rest.data, (size_t)n};
        world_hash_event(k->workload->s->w, 'O', k->id, hash64(raw, 0));
        if (--k->replies_left == 0) last_reply(k, raw);
        used += (size_t)n;
    }
    return used;
}

/* ---- connections ---- */

static void on_opened(void *ctx, struct io_conn *conn)
{
    struct retry_client *k = ctx;
    (void)conn;
    k->opened = true;
}

static void disconnected(struct retry_client *k, uint64_t wait)
{
    k->conn = NULL;
    k->opened = k->in_flight = false;
    k->next_at = io_now(k->workload->io) + wait;
}

static void on_closed(void *ctx, struct io_conn *conn, int error)
{
    struct retry_client *k = ctx;
    (void)conn, (void)error;
    disconnected(k, draw(k->workload, 1, 60) * MILLISECOND);
}

static const struct io_handler client_handler = {on_opened, on_data, NULL, on_closed};

static bool host_is_usable(const struct sim *s, uint32_t host)
{
    const struct member *m = &s->member[host];
    return m->state != MEMBER_IDLE && !(s->faults_ended && (m->damaged || m->isolated));
}

static void connect_somewhere(struct retry_client *k)
{
    struct retry_workload *a = k->workload;
    char address[32];
    uint32_t nodes = a->s->nodes, to = (uint32_t)draw(a, 0, nodes - 1);
    for (uint32_t i = 0; i < nodes && !host_is_usable(a->s, to); i++) to = (to + 1) % nodes;
    k->node = to;
    snprintf(address, sizeof address, "10.0.0.%u:7000", to + 1);
    k->conn = io_connect(a->io, address, &client_handler, k);
    k->deadline = io_now(a->io) + a->timeout_ns;
}

/* ---- event loop ---- */

/* Connects, sends or times out as needed. Returns the time at which to poll again. */
static uint64_t client_poll(struct retry_client *k, uint64_t now)
{
    struct retry_workload *a = k->workload;
    if (!k->conn) {
        if (now < k->next_at) return k->next_at;
        connect_somewhere(k);
    }
    if (k->opened && !k->in_flight && k->deadline) {
        if (now < k->next_at) return k->next_at;
        k->next_at = now + draw(a, 1, 2 * a->think_ns);
        if (!k->request.unresolved && (!a->quiet || k->final_reads)) request_draw(k);
        if (!k->request.unresolved) return k->next_at;
        send_request(k);
    }
    if (now < k->deadline) return k->deadline;
    io_conn_close(k->conn, false);
    disconnected(k, draw(a, 0, 30) * MILLISECOND);
    return k->next_at;
}

static uint64_t retry_workload_poll(void *ctx, uint64_t now)
{
    struct retry_workload *a = ctx;
    uint64_t next = a->previous_client.end_iteration(a->previous_client.ctx, now);
    for (uint32_t i = 0; i < a->count; i++) {
        uint64_t at = client_poll(&a->client[i], now);
        if (at < next) next = at;
    }
    return next;
}

/* ---- setup and progress ---- */

static void client_init(struct retry_workload *a, uint32_t id)
{
    struct retry_client *k = &a->client[id];
    char name[SIM_KEY_MAX / 2];
    *k = (struct retry_client){.workload = a, .id = id};
    snprintf(name, sizeof name, "once%u", id);
    for (uint32_t part = 0; part < 2; part++) sim_key_in_range(k->key[part], name, part, 2);
    snprintf(name, sizeof name, "many%u", id);
    sim_key_in_range(k->collection, name, (uint32_t)draw(a, 0, RANGES - 1), RANGES);
    k->model = model_new(k->collection, &a->random);
}

struct retry_workload *retry_workload_new(struct sim *s)
{
    static const uint64_t timeouts_ms[] = {100, 500, 1000, 3000};
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x6f6e6365));
    if (prng_below(&random, 2)) return NULL;
    struct retry_workload *a = mem_zalloc(sizeof *a);
    a->s = s;
    a->io = world_io(s->w, s->clients_host);
    a->random = random;
    a->count = (uint32_t)draw(a, 1, CLIENTS_MAX);
    a->think_ns = draw(a, 1, 50) * MILLISECOND;
    a->timeout_ns = timeouts_ms[draw(a, 0, 3)] * MILLISECOND + 10 * s->latency_ns + 5 * s->write_ns;
    for (uint32_t i = 0; i < a->count; i++) client_init(a, i);
    a->previous_client = a->io->client;
    ASSERT(a->previous_client.end_iteration);
    a->io->client = (struct io_client){retry_workload_poll, a};
    return a;
}

void retry_workload_free(struct retry_workload *a)
{
    if (!a) return;
    for (uint32_t i = 0; i < a->count; i++) {
        buf_deinit(&a->client[i].request.text);
        buf_deinit(&a->client[i].request.expected);
        model_free(a->client[i].model);
    }
    mem_free(a);
}

void retry_workload_require_progress(struct retry_workload *a)
{
    if (!a) return;
    a->timeout_ns = 10 * SECOND; /* after the fault phase, clients wait longer for replies */
    for (uint32_t i = 0; i < a->count; i++) a->client[i].progress_required = true;
    io_wake(a->io);
}

void retry_workload_require_final_reads(struct retry_workload *a)
{
    if (!a) return;
    for (uint32_t i = 0; i < a->count; i++) a->client[i].final_reads = MODEL_READ_KINDS;
    retry_workload_require_progress(a);
}

bool retry_workload_made_progress(const struct retry_workload *a, char *missing, size_t size)
{
    for (uint32_t i = 0; a && i < a->count; i++) {
        if (!a->client[i].progress_required) continue;
        snprintf(missing, size, "retry client %u received no successful reply: %s", i,
                 a->client[i].last_error);
        return false;
    }
    return true;
}

void retry_workload_stop_requests(struct retry_workload *a)
{
    if (a) a->quiet = true;
}
