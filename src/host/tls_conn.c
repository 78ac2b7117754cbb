/* A connection that speaks TLS. Its handler hears of it once the handshake is done, whose steps
 * compute on a thread of their own; meanwhile the connection is `lent`, and not read. */
#include "base/mem.h"
#include "host/internal.h"

#include <errno.h>

#define HANDSHAKE_NS   (10 * 1000000000ull)
#define HANDSHAKES_MAX 4096u /* at once: then the oldest goes */
/* Memory that unauthenticated peers can make handshakes hold, beyond the fixed cost of a session.
 * An ordinary handshake stays within its own allowance, so large ones cannot lock it out. */
#define HANDSHAKE_OWN_BYTES    (8u << 10)   /* allowance of each handshake */
#define HANDSHAKE_SHARED_BYTES (32u << 20)  /* all excesses over that allowance together */
#define HANDSHAKE_BYTES_MAX    (64u << 10)  /* received by one handshake that is still unfinished */
#define SEAL_BYTES             (128u << 10) /* are encrypted at a time */
#define WARN_EVERY_NS          1000000000ull

enum secure_state { SECURE_SHAKING, SECURE_OPEN, SECURE_FAILED };

struct secure {
    struct pool_job job; /* first */
    struct conn *conn;
    enum secure_state state;
    struct tls tls; /* these three are the thread's while it is lent */
    struct buf given;
    enum tls_result result;
    struct buf came;  /* during the handshake, and not given yet */
    struct buf plain; /* taken from io.out; sealed up to plain_at */
    size_t plain_at;
    size_t received; /* bytes, during the handshake */
    size_t reserved; /* bytes, see tls_handshake_reserved; as of the last step */
    size_t shared;   /* this handshake's part of host.handshake_shared_bytes */
};

bool host_tls(struct host *h, const struct host_tls *options, int64_t *ends_s, char *error,
              size_t error_size)
{
    struct tls_context *x = tls_context_new(options, error, error_size);
    if (!x) return false;
    tls_context_free(h->tls);
    h->tls = x;
    h->dials = options->cluster ? TLS_DIALS : TLS_NONE;
    *ends_s = tls_context_ends_s(x);
    return true;
}

static void leave_state(struct secure *s, enum secure_state to)
{
    host_of(s->conn->io.io)->handshakes -= s->state == SECURE_SHAKING;
    s->state = to;
}

/* Frees the handshake's input and returns its share of the memory. The connection is not lent. */
static void handshake_release(struct secure *s)
{
    buf_deinit(&s->given), buf_deinit(&s->came);
    host_of(s->conn->io.io)->handshake_shared_bytes -= s->shared;
    s->shared = 0;
}

/* The alert, which tells the other side why, still leaves. */
static void fail(struct host *h, struct conn *c, const char *why)
{
    uint64_t now = host_now();
    if (now >= h->tls_warn_at) {
        h->tls_warn_at = now + WARN_EVERY_NS;
        host_log(h, LOG_LEVEL_WARN, "TLS with %s failed: %s", c->io.peer, why);
    }
    if (c->secure->state == SECURE_SHAKING && !c->lent) { /* the socket may linger for seconds */
        tls_abandon(&c->secure->tls);
        handshake_release(c->secure);
    }
    leave_state(c->secure, SECURE_FAILED);
    conn_refuse(h, c, -EPROTO);
}

/* Accounts for the memory of a handshake. Returns false, after failing the connection, if the
 * shared memory is used up. */
static bool handshake_charge(struct host *h, struct secure *s)
{
    size_t held = s->received + s->reserved;
    size_t shared = held > HANDSHAKE_OWN_BYTES ? held - HANDSHAKE_OWN_BYTES : 0;
    size_t total = h->handshake_shared_bytes - s->shared + shared;
    if (total > HANDSHAKE_SHARED_BYTES) {
        fail(h, s->conn, "too many large handshakes are in progress");
        return false;
    }
    h->handshake_shared_bytes = total;
    s->shared = shared;
    return true;
}

/* ---- receiving ---- */

static void open_records(struct host *h, struct conn *c, struct bytes in)
{
    struct tls *t = &c->secure->tls;
    t->in = in;
    buf_clear(&h->plain);
    enum tls_result result = tls_read(t, &h->plain);
    t->in = (struct bytes){0};
    if (h->plain.size) conn_take(c, buf_bytes(&h->plain));
    if (c->state != CONN_OPEN) return;
    if (result == TLS_ENDED) conn_eof(c);
    if (result == TLS_FAILED || t->out.size > SEAL_BYTES)
        fail(h, c, t->why ? t->why : "it reads nothing");
}

static void lend(struct host *h, struct secure *s)
{
    secure_seal(s->conn);
    buf_deinit(&s->given);
    s->given = s->came, s->came = (struct buf){0};
    s->tls.in = buf_bytes(&s->given);
    s->conn->lent = true;
    pool_push(h->tls_pool, &s->job);
}

void secure_received(struct conn *c, struct bytes in)
{
    struct secure *s = c->secure;
    struct host *h = host_of(c->io.io);
    if (s->state == SECURE_OPEN) return open_records(h, c, in);
    s->received += in.size;
    if (!handshake_charge(h, s)) return;
    buf_append_bytes(&s->came, in);
    if (!c->lent) lend(h, s);
}

/* ---- the handshake ---- */

static void step_run(struct pool_job *job)
{
    struct secure *s = (struct secure *)job;
    s->result = tls_handshake(&s->tls);
}

static void step_drop(struct pool_job *job)
{
    ((struct secure *)job)->conn->lent = false;
}

static void shaken(struct host *h, struct secure *s)
{
    struct conn *c = s->conn;
    struct bytes rest[] = {s->tls.in, buf_bytes(&s->came)};
    leave_state(s, SECURE_OPEN);
    list_remove(&c->life);
    list_push(&h->conns, &c->life);
    c->untold = false;
    c->io.secure = true;
    c->io.certified = s->tls.name[0] ? s->tls.name : NULL;
    c->io.handler->opened(c->io.ctx, &c->io);
    for (int i = 0; i < 2 && c->state == CONN_OPEN; i++) open_records(h, c, rest[i]);
    handshake_release(s);
}

static void step_finish(struct pool_job *job)
{
    struct secure *s = (struct secure *)job;
    struct conn *c = s->conn;
    struct host *h = host_of(c->io.io);
    c->lent = false;
    if (c->state != CONN_OPEN || c->error) return;
    conn_dirty(&h->io, &c->io);
    conn_make_ready(h, c);
    s->reserved = tls_handshake_reserved(&s->tls);
    if (s->result == TLS_DONE)
        shaken(h, s);
    else if (s->result != TLS_WANTS)
        fail(h, c, s->tls.why);
    else if (s->received - s->came.size > HANDSHAKE_BYTES_MAX)
        fail(h, c, "the handshake is larger than 64 KiB");
    else if (handshake_charge(h, s) && s->came.size)
        lend(h, s);
}

void secure_begin(struct host *h, struct conn *c, enum tls_role role)
{
    struct secure *s = c->secure = mem_zalloc(sizeof *s);
    s->job = (struct pool_job){.run = step_run, .finish = step_finish, .drop = step_drop};
    s->conn = c;
    tls_init(&s->tls, h->tls, role);
    h->handshakes++;
    c->untold = role != TLS_DIALS;
    c->deadline = host_now() + HANDSHAKE_NS;
    list_remove(&c->life);
    list_push(&h->shaking, &c->life);
    if (role == TLS_DIALS) lend(h, s);
}

void secure_step_all(struct host *h, uint64_t now)
{
    while (!list_empty(&h->shaking)) {
        struct conn *c = LIST_OF(h->shaking.next, struct conn, life);
        if (c->deadline > now && h->handshakes <= HANDSHAKES_MAX) return;
        fail(h, c, "the handshake takes too long");
    }
}

void secure_free(struct secure *s)
{
    if (!s) return;
    leave_state(s, SECURE_FAILED);
    tls_deinit(&s->tls);
    handshake_release(s);
    buf_deinit(&s->plain);
    mem_free(s);
}

/* ---- sending ---- */

static void swap(struct buf *a, struct buf *b)
{
    struct buf was = *a;
    *a = *b, *b = was;
}

static void seal_some(struct conn *c)
{
    struct secure *s = c->secure;
    struct host *h = host_of(c->io.io);
    if (!s->plain.size) swap(&s->plain, &c->io.out);
    size_t left = s->plain.size - s->plain_at, size = left < SEAL_BYTES ? left : SEAL_BYTES;
    if (size && !s->tls.out.capacity) s->tls.out = conn_buf_take(h);
    if (size && !tls_write(&s->tls, bytes_of(s->plain.data + s->plain_at, size)))
        conn_broken(c, -EPROTO);
    if (!size && c->state == CONN_FLUSHING) tls_end(&s->tls);
    s->plain_at += size;
    if (size == left) conn_buf_give(h, &s->plain), s->plain_at = 0;
}

void secure_seal(struct conn *c)
{
    struct secure *s = c->secure;
    if (s->state != SECURE_OPEN && c->state == CONN_FLUSHING)
        c->io.out.size = s->plain.size = s->plain_at = 0;
    if (!c->lent && !c->sending.size) {
        if (s->state == SECURE_OPEN) seal_some(c);
        swap(&c->sending, &s->tls.out);
    }
    c->io.sending =
        c->sending.size - c->sent + s->plain.size - s->plain_at + (c->lent ? 0 : s->tls.out.size);
}
