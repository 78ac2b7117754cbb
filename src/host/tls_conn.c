/* TLS on a connection. The handler's `opened` is called only after the handshake has completed.
 * Handshake steps run on a separate thread; during a step the connection is marked `on_pool_thread`
 * and is not read. */
#include "base/assert.h"
#include "base/io_psk.h"
#include "base/mem.h"
#include "host/internal.h"

#include <errno.h>
#include <stdio.h>

#define HANDSHAKE_TIMEOUT_NS (10 * 1000000000ull)
#define HANDSHAKES_MAX       4096u /* concurrent handshakes; beyond this the oldest is dropped */
/* Limits on the memory that unauthenticated peers can tie up in handshakes, beyond the fixed cost
 * of a session. An ordinary handshake stays within its own allowance, so large ones cannot lock it
 * out. */
#define HANDSHAKE_OWN_BYTES    (8u << 10)   /* allowance of each handshake */
#define HANDSHAKE_SHARED_BYTES (32u << 20)  /* total use beyond those allowances */
#define HANDSHAKE_BYTES_MAX    (64u << 10)  /* input limit for an unfinished handshake */
#define ENCRYPT_CHUNK_BYTES    (128u << 10) /* plaintext encrypted per send */
#define WARN_EVERY_NS          1000000000ull
#define PSK_WARN_EVERY_NS      (10 * WARN_EVERY_NS) /* a rejected node reconnects indefinitely */
#define RECORD_TYPE_HANDSHAKE  22                   /* the first byte of every TLS connection */
#define REVOKED_REMEDY         "a host that was removed needs a new certificate (`synod init --renew HOST`)"

enum tls_conn_state { TLS_CONN_HANDSHAKING, TLS_CONN_OPEN, TLS_CONN_FAILED };

struct tls_conn {
    struct pool_job job; /* must be first */
    struct conn *conn;
    enum tls_conn_state state;
    /* The pool thread owns `tls`, `step_input` and `result` during a handshake step. */
    struct tls tls;
    struct buf step_input;
    enum tls_result result;
    struct buf queued_input; /* handshake input not yet passed to a step */
    struct buf plain;        /* output taken from io.out; encrypted up to plain_at */
    size_t plain_at;
    size_t received; /* bytes received during the handshake */
    size_t reserved; /* tls_handshake_reserved after the last step */
    size_t shared;   /* this handshake's part of host.handshake_shared_bytes */
};

bool host_configure_tls(struct host *h, const struct host_tls *options, char *error,
                        size_t error_size)
{
    struct tls_context *x = tls_context_new(options, error, error_size);
    if (!x) return false;
    if (tls_revoked_has(h->revoked, tls_context_facts(x)->key_id)) {
        snprintf(error, error_size, "TLS: cannot use %s: it is revoked; " REVOKED_REMEDY,
                 options->cert_file);
        tls_context_free(x);
        return false;
    }
    if (!h->revoked) h->revoked = tls_revoked_new();
    tls_context_free(h->tls);
    h->tls = x;
    h->connect_role = options->cluster ? TLS_CONNECT_NODE : TLS_NONE;
    return true;
}

int64_t host_tls_expiry_s(const struct host *h)
{
    return h->tls ? tls_context_expiry_s(h->tls) : 0;
}

const struct host_tls_facts *host_tls_facts(const struct host *h)
{
    return h->tls ? tls_context_facts(h->tls) : NULL;
}

void host_revoke_keys(struct host *h, struct bytes ids)
{
    if (!h->revoked) return;
    tls_revoked_set(h->revoked, ids);
    LIST_FOR_EACH (struct conn, c, &h->conns, state_link)
        if (c->io.tls && tls_revoked_has(h->revoked, c->tls->tls.remote_key_id))
            conn_broken(c, -EPROTO);
}

bool host_configure_psk(struct host *h, struct bytes secret, struct bytes other_secret, char *error,
                        size_t error_size)
{
    ASSERT(!h->psk);
    h->psk = tls_context_new_psk(secret, other_secret, error, error_size);
    return h->psk != NULL;
}

static void set_state(struct tls_conn *s, enum tls_conn_state to)
{
    host_of(s->conn->io.io)->handshakes -= s->state == TLS_CONN_HANDSHAKING;
    s->state = to;
}

/* Frees the handshake's input and returns its share of the memory. No handshake step may be
 * running. */
static void handshake_release(struct tls_conn *s)
{
    buf_deinit(&s->step_input), buf_deinit(&s->queued_input);
    host_of(s->conn->io.io)->handshake_shared_bytes -= s->shared;
    s->shared = 0;
}

/* Logs the failure, at most once a second, and closes the connection. The TLS alert with the reason
 * is still sent. */
static void fail(struct host *h, struct conn *c, const char *reason)
{
    bool psk = tls_role_uses_psk(c->tls->tls.role);
    bool key_rejected = !c->on_pool_thread && c->tls->tls.key_rejected;
    uint64_t now = host_now(), *warn_at = psk ? &h->psk_warn_at : &h->tls_warn_at;
    if (now >= *warn_at) {
        *warn_at = now + (psk ? PSK_WARN_EVERY_NS : WARN_EVERY_NS);
        host_log(h, LOG_LEVEL_WARN, "TLS with %s failed: %s; closing the connection; %s",
                 c->io.peer, reason,
                 psk ? "check --secret-file and --tls-cluster at both ends"
                 : strstr(reason, "revoked")
                     ? REVOKED_REMEDY
                     : "check the certificates and TLS settings at both ends");
    }
    /* Free the memory now; the socket may linger for seconds. */
    if (c->tls->state == TLS_CONN_HANDSHAKING && !c->on_pool_thread) {
        tls_abandon(&c->tls->tls);
        handshake_release(c->tls);
    }
    set_state(c->tls, TLS_CONN_FAILED);
    conn_reject(h, c, key_rejected ? IO_PSK_REJECTED : -EPROTO);
}

void tls_conn_fail(struct host *h, struct conn *c)
{
    const char *reason = c->tls->tls.error;
    fail(h, c, reason ? reason : "the remote end keeps sending but does not read");
}

/* Accounts for the memory of a handshake. Returns false, after failing the connection, if the
 * shared memory is used up. */
static bool handshake_charge(struct host *h, struct tls_conn *s)
{
    size_t used = s->received + s->reserved;
    size_t shared = used > HANDSHAKE_OWN_BYTES ? used - HANDSHAKE_OWN_BYTES : 0;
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

static void decrypt_records(struct host *h, struct conn *c, struct bytes in)
{
    struct tls *t = &c->tls->tls;
    t->in = in;
    buf_clear(&h->plain);
    enum tls_result result = tls_read(t, &h->plain);
    t->in = (struct bytes){0};
    if (h->plain.size) conn_deliver(c, buf_bytes(&h->plain));
    if (c->state != CONN_OPEN) return;
    if (result == TLS_CLOSED) conn_eof(c);
    if (result == TLS_FAILED || t->out.size > TLS_UNSENT_BYTES_MAX) tls_conn_fail(h, c);
}

static void start_handshake_step(struct host *h, struct tls_conn *s)
{
    tls_conn_encrypt(s->conn);
    buf_deinit(&s->step_input);
    s->step_input = s->queued_input, s->queued_input = (struct buf){0};
    s->tls.in = buf_bytes(&s->step_input);
    s->conn->on_pool_thread = true;
    pool_push(h->tls_pool, &s->job);
}

static void announce(struct host *h, struct conn *c)
{
    list_remove(&c->state_link);
    list_push(&h->conns, &c->state_link);
    c->unannounced = false;
    c->io.handler->opened(c->io.ctx, &c->io);
}

/* Hands a connection that does not speak TLS to its handler, with its first input. */
static void continue_in_plaintext(struct host *h, struct conn *c, struct bytes in)
{
    tls_conn_free(c->tls);
    c->tls = NULL;
    announce(h, c);
    if (c->state == CONN_OPEN) conn_deliver(c, in);
}

int tls_conn_eof_error(const struct conn *c)
{
    return c->dials_psk && !c->tls->received ? IO_PSK_UNSUPPORTED : 0;
}

void tls_conn_received(struct conn *c, struct bytes in)
{
    struct tls_conn *s = c->tls;
    struct host *h = host_of(c->io.io);
    if (s->state == TLS_CONN_OPEN) return decrypt_records(h, c, in);
    if (s->tls.role == TLS_ACCEPT_PSK && !s->received && in.data[0] != RECORD_TYPE_HANDSHAKE)
        return continue_in_plaintext(h, c, in);
    s->received += in.size;
    if (!handshake_charge(h, s)) return;
    buf_append_bytes(&s->queued_input, in);
    if (!c->on_pool_thread) start_handshake_step(h, s);
}

/* ---- the handshake ---- */

static void step_run(struct pool_job *job)
{
    struct tls_conn *s = (struct tls_conn *)job;
    s->result = tls_handshake(&s->tls);
}

static void step_drop(struct pool_job *job)
{
    ((struct tls_conn *)job)->conn->on_pool_thread = false;
}

static void handshake_complete(struct host *h, struct tls_conn *s)
{
    struct conn *c = s->conn;
    struct bytes rest[] = {s->tls.in, buf_bytes(&s->queued_input)};
    set_state(s, TLS_CONN_OPEN);
    c->io.tls = true;
    c->io.cert_user = s->tls.cert_user[0] ? s->tls.cert_user : NULL;
    announce(h, c);
    for (int i = 0; i < 2 && c->state == CONN_OPEN; i++) decrypt_records(h, c, rest[i]);
    handshake_release(s);
}

static void step_finish(struct pool_job *job)
{
    struct tls_conn *s = (struct tls_conn *)job;
    struct conn *c = s->conn;
    struct host *h = host_of(c->io.io);
    c->on_pool_thread = false;
    if (c->state != CONN_OPEN || c->error) return;
    conn_dirty(&h->io, &c->io);
    conn_make_ready(h, c);
    s->reserved = tls_handshake_reserved(&s->tls);
    if (s->result == TLS_DONE && tls_revoked_has(h->revoked, s->tls.remote_key_id))
        fail(h, c, "certificate revoked"); /* after its verification */
    else if (s->result == TLS_DONE)
        handshake_complete(h, s);
    else if (s->result != TLS_WANT_INPUT)
        fail(h, c, s->tls.error);
    else if (s->received - s->queued_input.size > HANDSHAKE_BYTES_MAX)
        fail(h, c, "the handshake is larger than 64 KiB");
    else if (handshake_charge(h, s) && s->queued_input.size)
        start_handshake_step(h, s);
}

void tls_conn_begin(struct host *h, struct conn *c, enum tls_role role)
{
    struct tls_conn *s = c->tls = mem_zalloc(sizeof *s);
    s->job = (struct pool_job){.run = step_run, .finish = step_finish, .drop = step_drop};
    s->conn = c;
    tls_init(&s->tls, tls_role_uses_psk(role) ? h->psk : h->tls, role);
    s->tls.revoked = h->revoked;
    h->handshakes++;
    c->unannounced = !tls_role_connects(role);
    c->deadline = host_now() + HANDSHAKE_TIMEOUT_NS;
    list_remove(&c->state_link);
    list_push(&h->handshaking, &c->state_link);
    if (tls_role_connects(role)) start_handshake_step(h, s);
}

void tls_conn_step_all(struct host *h, uint64_t now)
{
    while (!list_empty(&h->handshaking)) {
        struct conn *c = LIST_OF(h->handshaking.next, struct conn, state_link);
        if (c->deadline > now && h->handshakes <= HANDSHAKES_MAX) return;
        fail(h, c, "the handshake took over 10 s, or too many handshakes are in progress");
    }
}

void tls_conn_free(struct tls_conn *s)
{
    if (!s) return;
    set_state(s, TLS_CONN_FAILED);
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

static void encrypt_chunk(struct conn *c)
{
    struct tls_conn *s = c->tls;
    struct host *h = host_of(c->io.io);
    if (!s->plain.size) swap(&s->plain, &c->io.out);
    size_t left = s->plain.size - s->plain_at,
           size = left < ENCRYPT_CHUNK_BYTES ? left : ENCRYPT_CHUNK_BYTES;
    if (size && !s->tls.out.capacity) s->tls.out = conn_buf_take(h);
    if (size && !tls_write(&s->tls, bytes_of(s->plain.data + s->plain_at, size)))
        conn_broken(c, -EPROTO);
    if (!size && c->state == CONN_FLUSHING && !c->io.queue) tls_shutdown(&s->tls);
    s->plain_at += size;
    if (size == left) conn_buf_recycle(h, &s->plain), s->plain_at = 0;
}

void tls_conn_encrypt(struct conn *c)
{
    struct tls_conn *s = c->tls;
    if (s->state != TLS_CONN_OPEN && c->state == CONN_FLUSHING) {
        c->io.out.size = s->plain.size = s->plain_at = 0;
        io_conn_drop_queued(&c->io);
    }
    if (!c->on_pool_thread && !c->sending.size) {
        if (s->state == TLS_CONN_OPEN) encrypt_chunk(c);
        swap(&c->sending, &s->tls.out);
    }
    c->io.sending = c->sending.size - c->sent + s->plain.size - s->plain_at +
                    (c->on_pool_thread ? 0 : s->tls.out.size);
}

/* ---- I/O threads ---- */

struct tls *tls_conn_session(struct conn *c)
{
    return c->tls ? &c->tls->tls : NULL;
}

void tls_conn_continue(struct conn *c, size_t encrypted)
{
    struct tls_conn *s = c->tls;
    ASSERT(!s->plain.size);
    if (c->sent + encrypted < c->sending.size) {
        swap(&s->plain, &c->sending);
        s->plain_at = c->sent + encrypted;
    }
    conn_buf_recycle(host_of(c->io.io), &c->sending);
    c->sent = 0;
}
