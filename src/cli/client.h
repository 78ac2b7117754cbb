/* A small RESP2 client for the command-line tools: one connection, with pipelining and no threads.
 *
 * Requests are appended to a buffer and sent by client_flush. Replies arrive in request order. Each
 * reply is a tree that stays valid until the next client_next, client_receive, client_wait or
 * client_free on the same client. After an error, client_error describes it and every later call
 * fails; free the client and connect again.
 *
 * A server cannot make the client use unbounded memory: a reply has at most CLIENT_REPLY_MAX bytes,
 * and arrays nest at most REPLY_PARSE_DEPTH_MAX deep. */
#ifndef SYNOD_CLI_CLIENT_H
#define SYNOD_CLI_CLIENT_H

#include "base/bytes.h"
#include "redis/protocol/failure.h"

#define CLIENT_REPLY_MAX (256u << 20)

enum client_type {
    CLIENT_STATUS,
    CLIENT_ERROR,
    CLIENT_INTEGER,
    CLIENT_BULK,
    CLIENT_ARRAY,
    CLIENT_NIL
};

struct client_reply {
    enum client_type type;
    int64_t integer; /* CLIENT_INTEGER */
    /* The reply's text, for a status, error or bulk string reply. The leading '+' or '-' of a
     * status or error is removed. */
    struct bytes text;
    size_t count;                     /* CLIENT_ARRAY */
    const struct client_reply *items; /* CLIENT_ARRAY */
};

struct client;

/* Connects to "host:port" within timeout_ms. The same timeout later limits each client_flush and
 * client_call. These environment variables apply:
 * - SYNOD_PASSWORD: authenticates with this password, as SYNOD_USER or as the default user.
 * - SYNOD_TOKEN_FILE: sends this file's content instead. Each call reads it, because it may change.
 * - SYNOD_CACERT: uses TLS, and verifies the server against this CA certificate file.
 * - SYNOD_CERT: presents the client certificate and private key in this file.
 * Returns NULL on failure, with a one-line message in `error`. */
struct client *client_connect(const char *address, uint32_t timeout_ms, char *error,
                              size_t error_size);
void client_free(struct client *c); /* Accepts NULL. */

/* Credentials for a server that is not the one that the environment variables describe. */
struct client_login {
    const char *user;     /* NULL for the default user. */
    const char *password; /* NULL to send no AUTH. */
    bool tls;
    const char *cacert;     /* NULL for the system's CAs. */
    const char *cert, *key; /* NULL for no client certificate, or for the key in `cert`. */
    /* The remedies that end error messages about passwords and about TLS. The client keeps these
     * two pointers. */
    const char *password_advice, *tls_advice;
};
/* Like client_connect, but uses `login` instead of the environment. */
struct client *client_connect_as(const char *address, const struct client_login *login,
                                 uint32_t timeout_ms, char *error, size_t error_size);

/* Connects a non-blocking TCP socket to "host:port" before `deadline`, a value of clock_ms().
 * Returns the socket, or -1 with a message in `error`. */
int client_open_socket(const char *address, uint64_t deadline, char *error, size_t error_size);

/* Returns the value of an environment variable, or NULL if it is unset or empty. */
const char *client_variable(const char *name);

/* Appends one request of `argc` binary-safe arguments to the send buffer. Sends nothing. */
void client_append(struct client *c, size_t argc, const struct bytes *argv);
/* Appends complete requests that are already encoded as RESP. */
void client_append_raw(struct client *c, struct bytes requests);
/* Formats a line, splits it into arguments at each space, and appends it as one request:
 * client_appendf(c, "HLEN pkg:%s", name). The line must be shorter than 4096 bytes. */
void client_appendf(struct client *c, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/* Sends all appended requests. Returns false on failure, or if the server accepts no data for the
 * client's timeout; see client_error. */
bool client_flush(struct client *c);

/* Parses the next reply from the data already received, without blocking. Returns 1 and sets *out
 * if the reply is complete, 0 if more data is needed, and -1 on failure. */
int client_next(struct client *c, const struct client_reply **out);
/* Reads from the socket once, waiting up to wait_ms for data (0 does not wait). Returns 1 if data
 * arrived, 0 if none did, and -1 on failure. */
int client_receive(struct client *c, uint32_t wait_ms);

/* Returns the received bytes that no reply has consumed, for data that is not made of replies, such
 * as a replication stream. They are valid until the next client_receive. */
struct bytes client_unread(const struct client *c);
/* Consumes the first `size` of those bytes. */
void client_skip(struct client *c, size_t size);

/* Sends the appended requests and waits for the oldest reply that has not been returned yet.
 * Returns NULL on failure; see client_error. */
const struct client_reply *client_wait(struct client *c);
/* Sends one command, given as a printf-style line of space-separated arguments, and waits for its
 * reply. Returns NULL on failure. */
const struct client_reply *client_call(struct client *c, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Like client_call for CLUSTER SLOTS or CLUSTER INFO, at a synod node that may present itself as a
 * single server. From then on, the connection sees a Redis Cluster. */
const struct client_reply *client_call_cluster(struct client *c, const char *subcommand);

void client_set_timeout(struct client *c, uint32_t timeout_ms);
int client_fd(const struct client *c); /* Returns the socket, for poll(). */
/* Returns the message of the client's first failure, or "" if there was none. */
const char *client_error(const struct client *c);
/* Returns true if `r` is not NULL and has exactly this type and text. */
static inline bool client_reply_is(const struct client_reply *r, enum client_type type,
                                   const char *text)
{
    return r && r->type == type && bytes_equal(r->text, bytes_str(text));
}
/* Return an item of an array, and the value of a name in an array of names and values. If there is
 * none, they return a nil reply, whose other members are 0. */
const struct client_reply *client_item(const struct client_reply *array, size_t index);
const struct client_reply *client_field(const struct client_reply *pairs, const char *name);
/* Classifies an error reply by its first word. Returns ERROR_NONE if `r` is NULL or no error. */
enum error_code client_reply_code(const struct client_reply *r);
/* Returns true if `r` is an error reply that begins with `prefix`, for errors that have no code of
 * their own, such as "ERR unknown command". `r` may be NULL. */
bool client_reply_failed(const struct client_reply *r, const char *prefix);

/* Parses one RESP reply from the front of `in`. Returns the number of bytes consumed, 0 if more are
 * needed, or -1 if the input is not valid RESP. Memory allocated for array replies is added to the
 * list *arrays, which the caller frees with client_arrays_free. Public only for tests and the
 * fuzzer. */
struct client_arrays;
int64_t client_parse(struct bytes in, struct client_reply *out, struct client_arrays **arrays);
void client_arrays_free(struct client_arrays **arrays);

#endif
