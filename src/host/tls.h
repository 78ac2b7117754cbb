/* TLS 1.2 and 1.3 by OpenSSL, from buffer to buffer: it knows no sockets. tls.c has certificates
 * and records; tls_conn.c puts them between a connection and its handler. */
#ifndef SYNOD_HOST_TLS_H
#define SYNOD_HOST_TLS_H

#include "host/host.h"

enum tls_role {
    TLS_NONE,
    TLS_ACCEPT_CLIENT, /* clients */
    TLS_ACCEPT_NODE,   /* nodes: both sides show a server's certificate of the authority */
    TLS_CONNECT_NODE,  /* ... and the other end of that */
};

struct tls_context;

/* Reads the files. NULL: a line in `error` says what is wrong with which. */
struct tls_context *tls_context_new(const struct host_tls *options, char *error, size_t error_size);
void tls_context_free(struct tls_context *x);              /* may be NULL; its sessions live on */
int64_t tls_context_expiry_s(const struct tls_context *x); /* of its certificate, since 1970 */

/* Of one thread at a time; it may not be moved. */
struct tls {
    struct ssl_st *ssl;
    struct bytes in;   /* what has come: set by the caller, and used up from the front */
    struct buf out;    /* what is to be sent: taken away by the caller */
    const char *error; /* it has failed */
    char
        cert_user[129]; /* of the other side's certificate, if that is to name a user; else empty */
    uint8_t role;
    bool certs_name_users;
};

enum tls_result { TLS_DONE, TLS_WANT_INPUT, TLS_CLOSED, TLS_FAILED }; /* WANTS: more to come */

void tls_init(struct tls *t, struct tls_context *x, enum tls_role role);
void tls_deinit(struct tls *t);
enum tls_result tls_handshake(struct tls *t);
/* Returns an upper bound on the bytes that OpenSSL has allocated for a long handshake message that
 * has not arrived in full; 0 if it waits for no such message. */
size_t tls_handshake_reserved(const struct tls *t);
/* Frees the session but keeps `out`. Only tls_deinit may be called afterwards. */
void tls_abandon(struct tls *t);
/* Appends the plain text of all whole records; never DONE. */
enum tls_result tls_read(struct tls *t, struct buf *plain);
bool tls_write(struct tls *t, struct bytes plain);
void tls_shutdown(struct tls *t); /* says, once, that nothing more will be written */

#endif
