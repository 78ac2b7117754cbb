/* TLS 1.2 and 1.3 sessions on memory buffers, using OpenSSL. This interface does no socket I/O.
 * tls.c handles certificates and records; tls_conn.c inserts a session between a connection and its
 * handler. */
#ifndef SYNOD_HOST_TLS_H
#define SYNOD_HOST_TLS_H

#include "host/host.h"

enum tls_role {
    TLS_NONE,
    TLS_ACCEPT_CLIENT, /* server side of a client connection */
    /* TLS role of the accepting side of a connection between cluster nodes. Both ends present a
     * server certificate signed by the CA. */
    TLS_ACCEPT_NODE,
    TLS_CONNECT_NODE, /* client side of a connection between nodes */
    /* The two ends of a connection between nodes that share a secret and have no certificates.
     * These roles need a context from tls_context_new_psk. */
    TLS_ACCEPT_PSK,
    TLS_CONNECT_PSK,
};

static inline bool tls_role_uses_psk(enum tls_role role)
{
    return role == TLS_ACCEPT_PSK || role == TLS_CONNECT_PSK;
}
static inline bool tls_role_connects(enum tls_role role)
{
    return role == TLS_CONNECT_NODE || role == TLS_CONNECT_PSK;
}

/* A session with a pre-shared key changes its sending key after this many records, because it may
 * last for years and AES-GCM is safe for only about 2^24 records (RFC 8446, section 5.5). */
#define TLS_PSK_RECORDS_PER_KEY (1u << 16)

/* A session fails if reading makes its unsent ciphertext exceed this size. */
#define TLS_UNSENT_BYTES_MAX (128u << 10)

struct tls_context;

/* Loads the certificate, key, CA and CRL files. On failure, returns NULL and writes the file and
 * the problem to `error`. */
struct tls_context *tls_context_new(const struct host_tls *options, char *error, size_t error_size);
/* Creates a context for TLS 1.3 with keys that are derived from the secrets (host_configure_psk).
 * On failure, returns NULL and writes the problem to `error`. */
struct tls_context *tls_context_new_psk(struct bytes secret, struct bytes other_secret, char *error,
                                        size_t error_size);
/* Frees a TLS context (the loaded certificates and settings). Sessions created from it stay valid,
 * but a handshake with a pre-shared key must not continue. Accepts NULL. */
void tls_context_free(struct tls_context *x);
/* Returns the Unix time in seconds from which handshakes fail, because the certificate, one of its
 * issuers or the clients' last CA expires. A revocation list counts in the last quarter of its
 * validity, because such lists are short-lived by design. */
int64_t tls_context_expiry_s(const struct tls_context *x);

const struct host_tls_facts *tls_context_facts(const struct tls_context *x);

/* A set of revoked keys (host_revoke_keys). Any thread may use it. */
struct tls_revoked *tls_revoked_new(void);
void tls_revoked_free(struct tls_revoked *r); /* accepts NULL */
void tls_revoked_set(struct tls_revoked *r, struct bytes ids);
bool tls_revoked_has(struct tls_revoked *r, const char *key_id); /* r may be NULL */

/* One TLS session. Only one thread may use it at a time, and it must not move in memory after
 * tls_init. */
struct tls {
    struct ssl_st *ssl;
    /* Received ciphertext. The caller sets it, and the session consumes it from the front. */
    struct bytes in;
    struct buf out;    /* ciphertext to send; the caller removes it */
    const char *error; /* reason for the last failure */
    /* The common name in the remote end's certificate, if the server is configured to use it as the
     * client's ACL user name; otherwise empty. */
    char cert_user[129];
    char remote_key_id[HOST_KEY_ID_CHARS + 1]; /* empty without a certificate */
    struct tls_revoked *revoked; /* the caller may set it before the handshake; borrowed */
    uint8_t role;
    bool certs_name_users;
    bool key_rejected; /* the handshake failed because the two ends have different secrets */
    uint32_t records;  /* records sent with the current key; counted only with a pre-shared key */
};

/* The result of a TLS handshake or read. TLS_WANT_INPUT means that more ciphertext must arrive
 * first. */
enum tls_result { TLS_DONE, TLS_WANT_INPUT, TLS_CLOSED, TLS_FAILED };

void tls_init(struct tls *t, struct tls_context *x, enum tls_role role);
void tls_deinit(struct tls *t);
enum tls_result tls_handshake(struct tls *t);
/* Returns an upper bound on the bytes that OpenSSL has allocated for a long handshake message that
 * has not arrived in full, or 0 if the session is not waiting for such a message. */
size_t tls_handshake_reserved(const struct tls *t);
/* Frees a TLS session's OpenSSL state but keeps its unsent ciphertext (`out`). Only tls_deinit may
 * be called afterwards. */
void tls_abandon(struct tls *t);
/* Decrypts all complete TLS records in the session's received bytes (t->in) and appends the
 * plaintext to `plain`. Never returns TLS_DONE: success is TLS_WANT_INPUT, because all input was
 * used. */
enum tls_result tls_read(struct tls *t, struct buf *plain);
/* Encrypts `plain` and appends it to t->out. On failure, returns false and sets t->error. */
bool tls_write(struct tls *t, struct bytes plain);
/* Appends a close_notify alert to t->out, unless one was already sent. */
void tls_shutdown(struct tls *t);

#endif
