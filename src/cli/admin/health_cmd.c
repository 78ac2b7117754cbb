/* synod health: requests one of a node's HTTP health checks, for images that have no HTTP client.
 */
#include "cli/client.h"
#include "cli/clock.h"
#include "cli/commands.h"
#include "cli/options.h"

#include <fcntl.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>
#include <sys/socket.h>
#include <unistd.h>

#define ATTEMPT_TIMEOUT_S 3
#define POLL_INTERVAL_MS  250
#define REPLY_BYTES_MAX   4096
#define VERDICT_SIZE      600

static const char usage[] =
    "usage: synod health [--live | --ready | --caught-up | --safe-to-stop] [options]\n\n"
    "Requests a health check from a node's HTTP port and prints the result. The exit status is\n"
    "0 if the check passes, and 1 if it fails or the node does not reply within 3 s. The\n"
    "command reads the variables that are named below, but no config file.\n";

enum check { CHECK_LIVE, CHECK_READY, CHECK_CAUGHT_UP, CHECK_SAFE_TO_STOP, CHECK_COUNT };

static const struct {
    const char *path, *meaning;
} checks[CHECK_COUNT] = {
    [CHECK_LIVE] = {"/healthz", "live"},
    [CHECK_READY] = {"/readyz", "ready"},
    [CHECK_CAUGHT_UP] = {"/caught-up", "caught up"},
    [CHECK_SAFE_TO_STOP] = {"/safe-to-stop", "safe to stop a node"},
};

/* Gives the context a client certificate, in case the node requires one: SYNOD_CERT, or else the
 * node's own. The latter is used only if it allows client authentication, because a node with
 * --tls-auth-clients optional accepts a missing certificate but rejects an unsuitable one. */
static bool certificate_load(SSL_CTX *ctx)
{
    const char *cert = client_variable("SYNOD_CERT");
    if (cert)
        return SSL_CTX_use_certificate_chain_file(ctx, cert) &&
               SSL_CTX_use_PrivateKey_file(ctx, cert, SSL_FILETYPE_PEM);
    const char *key = client_variable("SYNOD_TLS_KEY_FILE");
    const char *password = client_variable("SYNOD_TLS_KEY_FILE_PASS");
    cert = client_variable("SYNOD_TLS_CERT_FILE");
    if (!cert || !key) return true;
    SSL_CTX_set_default_passwd_cb_userdata(ctx, (void *)(password ? password : ""));
    if (!SSL_CTX_use_certificate_chain_file(ctx, cert)) return false;
    /* OpenSSL does not present a certificate whose key is missing. */
    return X509_check_purpose(SSL_CTX_get0_certificate(ctx), X509_PURPOSE_SSL_CLIENT, 0) != 1 ||
           SSL_CTX_use_PrivateKey_file(ctx, key, SSL_FILETYPE_PEM);
}

/* Returns a TLS context, or NULL after printing an error. The context does not verify the node's
 * certificate, which rarely names the loopback address; the request contains no secret. */
static SSL_CTX *tls_context_new(void)
{
    SSL_CTX *ctx = SSL_CTX_new(TLS_client_method());
    if (ctx && certificate_load(ctx)) return ctx;
    SSL_CTX_free(ctx);
    cli_fail("cannot load the certificate and key in %s; check the path, the permissions and the "
             "PEM format",
             client_variable("SYNOD_CERT") ? "SYNOD_CERT"
                                           : "SYNOD_TLS_CERT_FILE and SYNOD_TLS_KEY_FILE");
    return NULL;
}

/* Sends a GET over the socket, which it closes, and stores the reply as a string. Returns false if
 * the node timed out. */
static bool exchange(int fd, SSL_CTX *tls, const char *path, char reply[REPLY_BYTES_MAX])
{
    const struct timeval timeout = {.tv_sec = ATTEMPT_TIMEOUT_S};
    (void)fcntl(fd, F_SETFL, 0);
    (void)setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
    BIO *bio = BIO_new_socket(fd, BIO_CLOSE);
    if (tls) bio = BIO_push(BIO_new_ssl(tls, 1), bio);
    int size = 0, more = BIO_printf(
                      bio, "GET %s HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n", path);
    while (more > 0 && (more = BIO_read(bio, reply + size, REPLY_BYTES_MAX - 1 - size)) > 0)
        size += more;
    reply[size] = 0;
    bool timed_out = BIO_should_retry(bio);
    BIO_free_all(bio);
    return !timed_out;
}

/* Requests the check once. Returns true if it passed, and otherwise the reason in `why`. */
static bool attempt(const char *address, SSL_CTX *tls, enum check check, char why[VERDICT_SIZE])
{
    char reply[REPLY_BYTES_MAX];
    int fd = client_open_socket(address, clock_ms() + ATTEMPT_TIMEOUT_S * 1000, why, VERDICT_SIZE);
    if (fd < 0) return false;
    ERR_clear_error();
    bool in_time = exchange(fd, tls, checks[check].path, reply);
    const char *body = strstr(reply, "\r\n\r\n");
    if (body && strncmp(reply, "HTTP/1.1 ", 9) == 0) {
        snprintf(why, VERDICT_SIZE, "%.*s", (int)strcspn(body + 4, "\r\n"), body + 4);
        return strncmp(reply + 9, "200", 3) == 0;
    }
    /* OpenSSL reports the other side's TLS alerts as reasons above this offset. */
    int alert = ERR_GET_REASON(ERR_peek_last_error()) - SSL_AD_REASON_OFFSET;
    const char *reason = ERR_reason_error_string(ERR_peek_last_error());
    if (!in_time)
        snprintf(why, VERDICT_SIZE,
                 "%s did not reply within %d s; check whether the node is stalled, and that this "
                 "is its --http address%s",
                 address, ATTEMPT_TIMEOUT_S, tls ? " and uses TLS" : "");
    else if (reason && alert > 0 && alert <= UINT8_MAX)
        snprintf(why, VERDICT_SIZE,
                 "%s rejected the TLS handshake (%s); if the node has --tls-auth-clients, set "
                 "SYNOD_CERT to a file with a client certificate and its key",
                 address, reason);
    else
        snprintf(why, VERDICT_SIZE,
                 "%s sent no HTTP reply; check that it is the node's --http address, and that the "
                 "port %s",
                 address, tls ? "uses TLS" : "needs no --tls");
    return false;
}

static int run_check(const char *address, bool use_tls, enum check check, uint64_t wait_s)
{
    char why[VERDICT_SIZE];
    SSL_CTX *tls = use_tls ? tls_context_new() : NULL;
    if (use_tls && !tls) return EXIT_FAILED;
    uint64_t until = clock_ms() + wait_s * 1000;
    bool passed;
    while (!(passed = attempt(address, tls, check, why)) && clock_ms() < until)
        sleep_ms(POLL_INTERVAL_MS);
    SSL_CTX_free(tls);
    if (passed)
        puts(checks[check].meaning);
    else
        printf("not %s: %s\n", checks[check].meaning, why);
    return passed ? EXIT_DONE : EXIT_FAILED;
}

int cmd_health(int argc, char **argv)
{
    char address[OPTION_ADDRESS_MAX] = "";
    const char *tls_only = client_variable("SYNOD_TLS_ONLY");
    bool chosen[CHECK_COUNT] = {0}, tls = tls_only && strcasecmp(tls_only, "yes") == 0;
    uint64_t wait_s = 0;
    const struct option table[] = {
        {"http", OPTION_ADDRESS, address, .value = "HOST:PORT", .variable = "SYNOD_HTTP",
         .help = "The node's HTTP address. Default: the value of SYNOD_HTTP."},
        {"live", OPTION_FLAG, &chosen[CHECK_LIVE], .help = "Check that the process replies."},
        {"ready", OPTION_FLAG, &chosen[CHECK_READY],
         .help = "Check that the node can serve clients. This is the default check."},
        {"caught-up", OPTION_FLAG, &chosen[CHECK_CAUGHT_UP],
         .help = "Check that the node has its replicas and that they are up to date."},
        {"safe-to-stop", OPTION_FLAG, &chosen[CHECK_SAFE_TO_STOP],
         .help = "Check that every group would keep its majority if any one node stopped."},
        {"wait", OPTION_NUMBER, &wait_s, 0, 86400, .value = "DURATION", .unit = QUANTITY_SECONDS,
         .help = "Repeat the check until it passes, for at most this long. Default: check once."},
        {"tls", OPTION_FLAG, &tls,
         .help =
             "Use TLS, without verifying the node's certificate. This is the default if "
             "SYNOD_TLS_ONLY is yes. The client certificate comes from SYNOD_CERT, or from "
             "SYNOD_TLS_CERT_FILE and SYNOD_TLS_KEY_FILE if that certificate allows clientAuth."},
        {0},
    };
    int status = options_parse(&(struct options){usage, table}, argc, argv, NULL);
    if (status != EXIT_DONE) return status;
    if (!*address)
        return cli_usage(argv[0], "give the node's HTTP address with --http or SYNOD_HTTP");
    enum check check = CHECK_READY;
    for (int i = 0, count = 0; i < CHECK_COUNT; i++) {
        if (!chosen[i]) continue;
        if (count++) return cli_usage(argv[0], "choose only one check");
        check = (enum check)i;
    }
    return run_check(address, tls, check, wait_s);
}
