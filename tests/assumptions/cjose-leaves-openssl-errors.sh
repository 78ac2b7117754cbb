#!/bin/sh
# cjose 0.6.2.1 reports a failed check in its own cjose_err, but also leaves OpenSSL's errors in the thread's queue. That happens whenever a program tries
# an RSA key that has not signed the token, as it must for a token without `kid`. SSL_get_error then reports a fatal error for an unrelated, healthy TLS
# connection that only waits for data. With ECDSA keys the queue stays empty, so tests with those do not show it. synod clears the queue after each check.
#
# Output seen on 2027-01-04, with OpenSSL 3.0:
#   ES256: right key: verified, TLS waits; other key: rejected, TLS waits
#   RS256: right key: verified, TLS waits; other key: rejected, TLS fails
#
# Needs Debian 12's package archive, a C compiler, libssl-dev and libjansson-dev; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"
apt-get -q download libcjose-dev=0.6.2.1-1+deb12u2 >/dev/null 2>&1
dpkg -x libcjose-dev_*.deb root
cat >check.c <<'END'
#include <cjose/cjose.h>
#include <openssl/ssl.h>
#include <sys/socket.h>

static SSL *tls;

static void check(const char *label, const char *token, cjose_jwk_t *key)
{
    char byte;
    bool verified = cjose_jws_verify(cjose_jws_import(token, strlen(token), NULL), key, NULL);
    bool waits = SSL_get_error(tls, SSL_read(tls, &byte, 1)) == SSL_ERROR_WANT_READ;
    printf("%s key: %s, TLS %s", label, verified ? "verified" : "rejected", waits ? "waits" : "fails");
}

static void try_keys(const char *algorithm, cjose_jwk_t *right, cjose_jwk_t *other)
{
    const char *token;
    cjose_header_t *header = cjose_header_new(NULL);
    cjose_header_set(header, "alg", algorithm, NULL);
    cjose_jws_export(cjose_jws_sign(right, header, (const uint8_t *)"{}", 2, NULL), &token, NULL);
    printf("%s: ", algorithm);
    check("right", token, right);
    check("; other", token, other);
    puts("");
}

int main(void)
{
    int end[2];
    SSL_CTX *context = SSL_CTX_new(TLS_method());
    SSL_CTX_use_certificate_file(context, "pem", SSL_FILETYPE_PEM);
    SSL_CTX_use_PrivateKey_file(context, "key", SSL_FILETYPE_PEM);
    SSL *client = SSL_new(context);
    tls = SSL_new(context);
    socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, end);
    SSL_set_fd(client, end[0]), SSL_set_fd(tls, end[1]);
    for (int i = 0; i < 5; i++) SSL_connect(client), SSL_accept(tls);
    try_keys("ES256", cjose_jwk_create_EC_random(CJOSE_JWK_EC_P_256, NULL), cjose_jwk_create_EC_random(CJOSE_JWK_EC_P_256, NULL));
    try_keys("RS256", cjose_jwk_create_RSA_random(2048, NULL, 0, NULL), cjose_jwk_create_RSA_random(2048, NULL, 0, NULL));
}
END
openssl req -x509 -newkey rsa:2048 -noenc -subj /CN=a -keyout key -out pem 2>/dev/null
cc -w -include string.h -Iroot/usr/include -o check check.c root/usr/lib/*/libcjose.a -ljansson -lssl -lcrypto -lm
result=$(./check)
echo "$result"
[ "$result" = "ES256: right key: verified, TLS waits; other key: rejected, TLS waits
RS256: right key: verified, TLS waits; other key: rejected, TLS fails" ]
