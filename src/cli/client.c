/* The RESP2 client of the command-line tools: a socket and two buffers. */
#include "cli/client.h"

#include "base/array.h"
#include "base/assert.h"
#include "base/buf.h"
#include "base/mem.h"
#include "base/input.h"
#include "cli/clock.h"
#include "cli/options.h"
#include "cli/terminal.h"
#include "redis/protocol/reply_parse.h"

#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#define RECEIVE_BYTES    (256u << 10)
#define PROBE_TIMEOUT_MS 1000
#define TOKEN_SIZE       (16u << 10) /* A node accepts no longer request before AUTH. */
#define QUOTED_BYTES_MIN 6 /* A reply with this much of a password counts as quoting it. */

struct client_arrays {
    struct client_arrays *next;
    struct client_reply items[];
};

struct client {
    int fd;
    SSL *tls; /* NULL without TLS. */
    uint32_t timeout_ms;
    struct buf out, in;
    size_t taken; /* Bytes of `in` that returned replies occupy; client_receive drops them. */
    struct client_reply reply;
    struct client_arrays *arrays;
    bool failed, received_any;
    const char *password_advice, *tls_advice; /* NULL if the environment has the credentials. */
    char error[256];
    char address[OPTION_ADDRESS_MAX];
};

/* ---- parsing ---- */

void client_arrays_free(struct client_arrays **arrays)
{
    while (*arrays) {
        struct client_arrays *a = *arrays;
        *arrays = a->next;
        mem_free(a);
    }
}

/* Consumes one reply of `in`, which reply_parse_size has validated, and builds its tree. Returns
 * false for a type that RESP2 does not have. */
static bool build_tree(struct bytes *in, struct client_reply *out, struct client_arrays **arrays)
{
    struct parsed_reply o;
    size_t size = (size_t)reply_parse_element(*in, &o);
    *in = bytes_of(in->data + size, in->size - size);
    switch (o.type) {
    case REPLY_TYPE_NIL: *out = (struct client_reply){CLIENT_NIL}; return true;
    case REPLY_TYPE_INTEGER: *out = (struct client_reply){CLIENT_INTEGER, o.number}; return true;
    case REPLY_TYPE_SIMPLE:
        *out = (struct client_reply){CLIENT_STATUS, .text = o.bytes};
        return true;
    case REPLY_TYPE_ERROR: *out = (struct client_reply){CLIENT_ERROR, .text = o.bytes}; return true;
    case REPLY_TYPE_STRING: *out = (struct client_reply){CLIENT_BULK, .text = o.bytes}; return true;
    case REPLY_TYPE_ARRAY: break;
    default: return false;
    }
    struct client_arrays *a = mem_alloc(sizeof *a + (size_t)o.number * sizeof *a->items);
    a->next = *arrays;
    *arrays = a;
    *out = (struct client_reply){CLIENT_ARRAY, .count = (size_t)o.number, .items = a->items};
    for (size_t i = 0; i < out->count; i++)
        if (!build_tree(in, &a->items[i], arrays)) return false;
    return true;
}

int64_t client_parse(struct bytes in, struct client_reply *out, struct client_arrays **arrays)
{
    int64_t size = reply_parse_size(in);
    if (size > 0 && build_tree(&in, out, arrays)) return size;
    client_arrays_free(arrays);
    *out = (struct client_reply){.type = CLIENT_NIL};
    return size > 0 ? REPLY_MALFORMED : size;
}

/* ---- the connection ---- */

const char *client_variable(const char *name)
{
    const char *value = getenv(name);
    return value && *value ? value : NULL;
}

/* Waits for `events` on fd. Returns 1 if it is ready, 0 at the deadline, and -1 on error. */
static int wait_for(int fd, short events, uint64_t deadline_ms)
{
    for (;;) {
        uint64_t now = clock_ms();
        struct pollfd p = {.fd = fd, .events = events};
        int n = poll(&p, 1, now >= deadline_ms ? 0 : (int)(deadline_ms - now));
        if (n > 0) return 1;
        if (n == 0) return 0;
        if (errno != EINTR) return -1;
    }
}

/* Returns a connected socket, or a negative errno. */
static int socket_connect(const struct addrinfo *to, uint64_t deadline_ms)
{
    int fd = socket(to->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0) return -errno;

    int error = connect(fd, to->ai_addr, to->ai_addrlen) == 0 ? 0 : errno;
    if (error == EINPROGRESS) {
        socklen_t size = sizeof error;
        int ready = wait_for(fd, POLLOUT, deadline_ms);
        if (ready == 0)
            error = ETIMEDOUT;
        else if (ready < 0 || getsockopt(fd, SOL_SOCKET, SO_ERROR, &error, &size) < 0)
            error = errno;
    }
    if (error) {
        close(fd);
        return -error;
    }
    int on = 1;
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    return fd;
}

static bool load_certificates(SSL_CTX *ctx, const struct client_login *login)
{
    const char *key = login->key ? login->key : login->cert;
    return (login->cacert ? SSL_CTX_load_verify_file(ctx, login->cacert)
                          : SSL_CTX_set_default_verify_paths(ctx)) &&
           (!login->cert || (SSL_CTX_use_certificate_chain_file(ctx, login->cert) &&
                             SSL_CTX_use_PrivateKey_file(ctx, key, SSL_FILETYPE_PEM)));
}

/* Performs the TLS handshake. Returns NULL on success, or the reason for the failure. */
static const char *tls_begin(struct client *c, const struct client_login *login, char *host,
                             uint64_t deadline)
{
    SSL_CTX *ctx = SSL_CTX_new(TLS_client_method());
    if (ctx && load_certificates(ctx, login)) c->tls = SSL_new(ctx);
    SSL_CTX_free(ctx);
    if (!c->tls || !SSL_set1_host(c->tls, host) || !SSL_set_fd(c->tls, c->fd))
        return c->tls_advice ? "cannot load a certificate or key file"
                             : "cannot load the file in SYNOD_CACERT or SYNOD_CERT";
    /* Hosted services route by the server name, which must not be an IP address (RFC 6066). */
    if (!strchr(host, ':') && host[strspn(host, "0123456789.")])
        (void)SSL_set_tlsext_host_name(c->tls, host);
    signal(SIGPIPE, SIG_IGN);
    SSL_set_verify(c->tls, SSL_VERIFY_PEER, NULL);
    /* RESP itself detects a truncated reply. */
    SSL_set_options(c->tls, SSL_OP_IGNORE_UNEXPECTED_EOF);
    for (int result; (result = SSL_connect(c->tls)) != 1;) {
        long verify_result = SSL_get_verify_result(c->tls);
        if (verify_result != X509_V_OK) return X509_verify_cert_error_string(verify_result);
        if (SSL_get_error(c->tls, result) != SSL_ERROR_WANT_READ ||
            wait_for(c->fd, POLLIN, deadline) != 1)
            return c->tls_advice
                       ? "the handshake failed"
                       : "the handshake failed; if this port does not use TLS, unset SYNOD_CACERT";
    }
    return NULL;
}

/* Converts an OpenSSL result to the return value and errno of send() and recv(). */
static ssize_t tls_result(const struct client *c, int result)
{
    int error = SSL_get_error(c->tls, result);
    errno = error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE ? EAGAIN : EPROTO;
    return result > 0 ? result : error == SSL_ERROR_ZERO_RETURN ? 0 : -1;
}

static ssize_t send_some(struct client *c, const uint8_t *data, size_t size)
{
    if (!c->tls) return send(c->fd, data, size, MSG_NOSIGNAL);
    ERR_clear_error();
    return tls_result(c,
                      SSL_write(c->tls, data, (int)(size < RECEIVE_BYTES ? size : RECEIVE_BYTES)));
}

static ssize_t receive_some(struct client *c, uint8_t *data)
{
    if (!c->tls) return recv(c->fd, data, RECEIVE_BYTES, 0);
    ERR_clear_error();
    return tls_result(c, SSL_read(c->tls, data, RECEIVE_BYTES));
}

/* Returns a reply to AUTH, or a substitute if the reply quotes the password. A server may
 * shorten the password, or change its special characters. */
static struct bytes without_password(struct bytes reply, const char *password)
{
    size_t size = strlen(password), part = size < QUOTED_BYTES_MIN ? size : QUOTED_BYTES_MIN;
    bool quotes = false;
    for (size_t at = 0; reply.size && !quotes && at + part <= size; at++)
        quotes = memmem(reply.data, reply.size, password + at, part) != NULL;
    if (!quotes) return reply;
    return bytes_starts_with(reply, "WRONGPASS") ? BYTES("WRONGPASS")
                                                 : BYTES("the reply may quote the password");
}

static bool authenticate(struct client *c, const struct client_login *login, char *error,
                         size_t error_size)
{
    client_append(c, 3,
                  (struct bytes[]){BYTES("AUTH"), bytes_str(login->user ? login->user : "default"),
                                   bytes_str(login->password)});
    const struct client_reply *r = client_wait(c);
    /* Kvrocks has no users. See tests/assumptions/kvrocks-auth-has-no-user.sh. */
    if (!login->user && client_reply_failed(r, "ERR wrong number of arguments")) {
        client_append(c, 2, (struct bytes[]){BYTES("AUTH"), bytes_str(login->password)});
        r = client_wait(c);
    }
    if (client_reply_is(r, CLIENT_STATUS, "OK")) return true;
    struct bytes reply = r ? without_password(r->text, login->password) : BYTES("");
    if (client_reply_failed(r, "ERR unknown command"))
        snprintf(error, error_size, "cannot log in to %s: the server has no AUTH command",
                 c->address);
    else if (r)
        snprintf(error, error_size, "cannot log in to %s; %s: %.*s", c->address,
                 c->password_advice ? c->password_advice : "check SYNOD_USER and SYNOD_PASSWORD",
                 (int)reply.size, (const char *)reply.data);
    else
        snprintf(error, error_size, "%s", c->error);
    terminal_clean_line(error);
    return false;
}

int client_open_socket(const char *address, uint64_t deadline, char *error, size_t error_size)
{
    char host[256], service[8];
    uint16_t port;
    if (!address_split(address, host, sizeof host, &port)) {
        snprintf(error, error_size, "invalid address '%s': expected HOST:PORT", address);
        return -1;
    }
    snprintf(service, sizeof service, "%u", port);
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *found = NULL;
    int lookup = getaddrinfo(host, service, &hints, &found);
    if (lookup) {
        snprintf(error, error_size, "cannot resolve the host name %s: %s", host,
                 gai_strerror(lookup));
        return -1;
    }

    int fd = -ENOENT;
    for (const struct addrinfo *a = found; a && fd < 0; a = a->ai_next)
        fd = socket_connect(a, deadline);
    freeaddrinfo(found);
    if (fd >= 0) return fd;
    snprintf(error, error_size,
             "cannot connect to %s: %s; check that a node is running at this address", address,
             strerror(-fd));
    return -1;
}

struct client *client_connect_as(const char *address, const struct client_login *login,
                                 uint32_t timeout_ms, char *error, size_t error_size)
{
    char host[256];
    uint16_t port;
    uint64_t deadline = clock_ms() + timeout_ms;
    int fd = client_open_socket(address, deadline, error, error_size);
    if (fd < 0) return NULL;
    (void)address_split(address, host, sizeof host, &port);

    struct client *c = mem_zalloc(sizeof *c);
    snprintf(c->address, sizeof c->address, "%s", address);
    c->fd = fd;
    c->timeout_ms = timeout_ms;
    c->password_advice = login->password_advice;
    c->tls_advice = login->tls_advice;
    const char *why = login->tls ? tls_begin(c, login, host, deadline) : NULL;
    if (why)
        snprintf(error, error_size, "cannot connect to %s with TLS: %s%s%s", address, why,
                 c->tls_advice ? "; " : "", c->tls_advice ? c->tls_advice : "");
    else if (!login->password || authenticate(c, login, error, error_size))
        return c;
    client_free(c);
    return NULL;
}

/* Returns NULL, or the reason for the failure. */
static const char *read_token(const char *path, char token[TOKEN_SIZE])
{
    SCOPED_BUF text = {0};
    int result = input_read(path, TOKEN_SIZE - 1, &text);
    if (result) return input_error(result);
    while (text.size && isspace(text.data[text.size - 1])) text.size--;
    snprintf(token, TOKEN_SIZE, "%.*s", (int)text.size, (const char *)text.data);
    return text.size ? NULL : "it is empty";
}

struct client *client_connect(const char *address, uint32_t timeout_ms, char *error,
                              size_t error_size)
{
    char token[TOKEN_SIZE];
    const char *file = client_variable("SYNOD_TOKEN_FILE");
    const char *why = file ? read_token(file, token) : NULL;
    if (why) {
        /* The variable is not quoted, because it may hold the token itself by mistake. */
        snprintf(error, error_size, "cannot read the file that SYNOD_TOKEN_FILE names: %s", why);
        return NULL;
    }
    const char *password = file ? token : client_variable("SYNOD_PASSWORD");
    bool has_blank = password && isspace((unsigned char)password[strlen(password) - 1]);
    const struct client_login login = {
        .user = client_variable("SYNOD_USER"),
        .password = password,
        .password_advice = file        ? "check SYNOD_TOKEN_FILE"
                           : has_blank ? "check SYNOD_PASSWORD, which ends with a blank"
                                       : NULL,
        .tls = client_variable("SYNOD_CACERT") != NULL,
        .cacert = client_variable("SYNOD_CACERT"),
        .cert = client_variable("SYNOD_CERT")};
    return client_connect_as(address, &login, timeout_ms, error, error_size);
}

void client_free(struct client *c)
{
    if (!c) return;
    SSL_free(c->tls);
    close(c->fd);
    buf_deinit(&c->out);
    buf_deinit(&c->in);
    client_arrays_free(&c->arrays);
    mem_free(c);
}

static bool client_failed(struct client *c, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
static bool client_failed(struct client *c, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    if (!c->failed) vsnprintf(c->error, sizeof c->error, format, args);
    va_end(args);
    c->failed = true;
    return false;
}

void client_set_timeout(struct client *c, uint32_t timeout_ms)
{
    c->timeout_ms = timeout_ms;
}

int client_fd(const struct client *c)
{
    return c->fd;
}

const char *client_error(const struct client *c)
{
    return c->error;
}

enum error_code client_reply_code(const struct client_reply *r)
{
    return r && r->type == CLIENT_ERROR ? error_code_of(r->text) : ERROR_NONE;
}

bool client_reply_failed(const struct client_reply *r, const char *prefix)
{
    size_t size = strlen(prefix);
    return r && r->type == CLIENT_ERROR && r->text.size >= size &&
           memcmp(r->text.data, prefix, size) == 0;
}

void client_append(struct client *c, size_t argc, const struct bytes *argv)
{
    buf_printf(&c->out, "*%zu\r\n", argc);
    for (size_t i = 0; i < argc; i++) {
        buf_printf(&c->out, "$%zu\r\n", argv[i].size);
        buf_append_bytes(&c->out, argv[i]);
        buf_append(&c->out, "\r\n", 2);
    }
}

void client_append_raw(struct client *c, struct bytes requests)
{
    buf_append_bytes(&c->out, requests);
}

static void append_formatted(struct client *c, const char *format, va_list args)
{
    char line[4096];
    struct bytes args_of_line[64];
    size_t count = 0;
    int size = vsnprintf(line, sizeof line, format, args);
    ASSERT(size > 0 && (size_t)size < sizeof line);

    for (const char *at = line;;) {
        const char *end = strchrnul(at, ' ');
        ASSERT(count < COUNT_OF(args_of_line));
        args_of_line[count++] = bytes_of(at, (size_t)(end - at));
        if (!*end) break;
        at = end + 1;
    }
    client_append(c, count, args_of_line);
}

void client_appendf(struct client *c, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    append_formatted(c, format, args);
    va_end(args);
}

static void explain_no_reply(struct client *c);

bool client_flush(struct client *c)
{
    uint64_t deadline = clock_ms() + c->timeout_ms;
    size_t sent = 0;
    while (!c->failed && sent < c->out.size) {
        ssize_t n = send_some(c, c->out.data + sent, c->out.size - sent);
        if (n > 0) {
            sent += (size_t)n;
            deadline = clock_ms() + c->timeout_ms;
        } else if (errno == EAGAIN) {
            if (wait_for(c->fd, POLLOUT, deadline) != 1)
                client_failed(c, "cannot send the request: the server accepted no data for %u ms",
                              c->timeout_ms);
        } else if (errno != EINTR) {
            /* With TLS 1.3, a server rejects a client certificate after the handshake. */
            if (c->tls && !c->received_any) explain_no_reply(c);
            client_failed(c, "cannot send the request: %s", strerror(errno));
        }
    }
    buf_clear(&c->out);
    return !c->failed;
}

/* Returns true if the server on the new connection `fd` presents a TLS certificate. The certificate
 * is not verified, because no request is sent. */
static bool probe_tls(int fd, uint64_t deadline)
{
    SSL_CTX *ctx = SSL_CTX_new(TLS_client_method());
    SSL *tls = ctx ? SSL_new(ctx) : NULL;
    SSL_CTX_free(ctx);
    signal(SIGPIPE, SIG_IGN);
    if (tls && SSL_set_fd(tls, fd))
        while (SSL_get_error(tls, SSL_connect(tls)) == SSL_ERROR_WANT_READ &&
               wait_for(fd, POLLIN, deadline) == 1)
            continue;
    bool uses_tls = tls && SSL_get0_peer_certificate(tls);
    SSL_free(tls);
    ERR_clear_error();
    return uses_tls;
}

/* Returns true if the server on the new connection `fd` replies to an HTTP request. */
static bool probe_http(int fd, uint64_t deadline)
{
    static const char request[] = "GET /healthz HTTP/1.0\r\n\r\n";
    char head[5];
    return send(fd, request, sizeof request - 1, MSG_NOSIGNAL) > 0 &&
           wait_for(fd, POLLIN, deadline) == 1 && recv(fd, head, sizeof head, 0) == sizeof head &&
           memcmp(head, "HTTP/", sizeof head) == 0;
}

/* Returns advice for a port that closed a plain RESP connection without replying. A node's TLS,
 * HTTP and peer ports all do that, so new connections are needed to distinguish them. */
static const char *diagnose_port(const char *address)
{
    static const struct {
        bool (*matches)(int fd, uint64_t deadline);
        const char *advice;
    } probes[] = {
        {probe_tls, "this port uses TLS, so set SYNOD_CACERT to the file with the CA certificate"},
        {probe_http, "it is an HTTP port, so use the node's client port (--listen)"},
    };
    for (size_t i = 0; i < COUNT_OF(probes); i++) {
        char ignored[64];
        uint64_t deadline = clock_ms() + PROBE_TIMEOUT_MS;
        int fd = client_open_socket(address, deadline, ignored, sizeof ignored);
        if (fd < 0) return "the node may have stopped";
        bool matches = probes[i].matches(fd, deadline);
        close(fd);
        if (matches) return probes[i].advice;
    }
    return "it is probably a peer port, so use the node's client port (--listen), which by default "
           "is 10000 lower";
}

/* Fails a client whose connection ended before the first reply. */
static void explain_no_reply(struct client *c)
{
    static const char tls_advice[] =
        "either it is a peer port or an HTTP port (use the node's client port), or it requires a "
        "valid client certificate in SYNOD_CERT";
    client_failed(c, "%s closed the connection without replying; %s", c->address,
                  c->tls_advice ? c->tls_advice
                  : c->tls      ? tls_advice
                                : diagnose_port(c->address));
}

int client_receive(struct client *c, uint32_t wait_ms)
{
    if (c->failed) return -1;
    if (wait_ms && wait_for(c->fd, POLLIN, clock_ms() + wait_ms) == 0) return 0;
    buf_drop_front(&c->in, c->taken);
    c->taken = 0;

    ssize_t n = receive_some(c, buf_reserve(&c->in, RECEIVE_BYTES));
    if (n < 0 && (errno == EAGAIN || errno == EINTR)) return 0;
    if (n <= 0 && !c->received_any) explain_no_reply(c);
    if (n == 0) client_failed(c, "the server closed the connection");
    if (n < 0) client_failed(c, "cannot receive the reply: %s", strerror(errno));
    if (n <= 0) return -1;

    c->in.size += (size_t)n;
    c->received_any = true;
    if (c->in.size > CLIENT_REPLY_MAX)
        client_failed(c, "the reply exceeds the limit of %u bytes", CLIENT_REPLY_MAX);
    return c->failed ? -1 : 1;
}

int client_next(struct client *c, const struct client_reply **out)
{
    *out = NULL;
    client_arrays_free(&c->arrays);
    if (c->failed) return -1;
    int64_t used =
        client_parse(bytes_of(c->in.data + c->taken, c->in.size - c->taken), &c->reply, &c->arrays);
    if (used < 0)
        client_failed(c, "the server's reply is not in the Redis protocol; check that the address "
                         "is a client port");
    if (used <= 0) return (int)used;
    if (client_reply_code(&c->reply) == ERROR_NOAUTH) {
        client_failed(c, "the server requires a password; %s",
                      c->password_advice ? c->password_advice
                                         : "set SYNOD_PASSWORD (and SYNOD_USER, for an ACL user)");
        return -1;
    }
    c->taken += (size_t)used;
    *out = &c->reply;
    return 1;
}

struct bytes client_unread(const struct client *c)
{
    return bytes_of(c->in.data + c->taken, c->in.size - c->taken);
}

void client_skip(struct client *c, size_t size)
{
    ASSERT(size <= c->in.size - c->taken);
    c->taken += size;
}

const struct client_reply *client_wait(struct client *c)
{
    const struct client_reply *reply;
    uint64_t deadline = clock_ms() + c->timeout_ms;
    if (!client_flush(c)) return NULL;
    for (;;) {
        int got = client_next(c, &reply);
        if (got) return got > 0 ? reply : NULL;
        uint64_t now = clock_ms();
        if (now >= deadline) {
            client_failed(c, "the server did not reply within %u ms", c->timeout_ms);
            return NULL;
        }
        if (client_receive(c, (uint32_t)(deadline - now)) < 0) return NULL;
    }
}

const struct client_reply *client_call(struct client *c, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    append_formatted(c, format, args);
    va_end(args);
    return client_wait(c);
}

const struct client_reply *client_call_cluster(struct client *c, const char *subcommand)
{
    return client_call(c, "CLIENT CAPA cluster") ? client_call(c, "CLUSTER %s", subcommand) : NULL;
}

const struct client_reply *client_item(const struct client_reply *array, size_t index)
{
    static const struct client_reply nil = {CLIENT_NIL};
    return index < array->count ? &array->items[index] : &nil;
}

const struct client_reply *client_field(const struct client_reply *pairs, const char *name)
{
    size_t i = 0;
    while (i < pairs->count && !bytes_equal(pairs->items[i].text, bytes_str(name))) i += 2;
    return client_item(pairs, i + 1);
}
