#include "host/tls.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/input.h"
#include "base/mem.h"

#include <openssl/err.h>
#include <openssl/hmac.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <pthread.h>
#include <errno.h>
#include <sys/stat.h>

#define RECORD_MAX (16u << 10)

#define PSK_SUITE "TLS_AES_128_GCM_SHA256"
#define PSK_BYTES 32

struct psk {
    uint8_t key[PSK_BYTES];
    char identity[PSK_BYTES + 1]; /* hex digits that select the key; they are sent in plaintext */
};

struct tls_context {
    SSL_CTX *ctx;
    int verify; /* OpenSSL verification mode for clients */
    bool certs_name_users;
    struct psk psk[2]; /* outgoing connections use the first */
    unsigned psk_count;
    int64_t expiry_s, crl_expiry_s, crl_due_s; /* the last two are INT64_MAX without a list */
    struct host_tls_facts facts;
};

/* Returns the first queued OpenSSL error and clears the queue. The queue is per thread, so a
 * leftover error would fail the next connection. */
static const char *take_error(void)
{
    unsigned long e = ERR_get_error();
    const char *reason =
        ERR_SYSTEM_ERROR(e) ? strerror(ERR_GET_REASON(e)) : ERR_reason_error_string(e);
    ERR_clear_error();
    return reason ? reason : "OpenSSL reported no reason";
}

/* ---- certificates ---- */

static bool load_crl(SSL_CTX *ctx, const char *path)
{
    X509_STORE *store = SSL_CTX_get_cert_store(ctx);
    return X509_load_crl_file(X509_STORE_add_lookup(store, X509_LOOKUP_file()), path,
                              X509_FILETYPE_PEM) > 0 &&
           X509_STORE_set_flags(store, X509_V_FLAG_CRL_CHECK);
}

/* Returns the name of the first file that cannot be loaded, or NULL on success. */
static const char *load_files(SSL_CTX *ctx, const struct host_tls *o)
{
    /* Always set a password, because OpenSSL would otherwise prompt on the terminal. */
    SSL_CTX_set_default_passwd_cb_userdata(ctx, (void *)(o->key_password ? o->key_password : ""));
    if (!SSL_CTX_use_certificate_chain_file(ctx, o->cert_file)) return o->cert_file;
    if (!SSL_CTX_use_PrivateKey_file(ctx, o->key_file, SSL_FILETYPE_PEM) ||
        !SSL_CTX_check_private_key(ctx))
        return o->key_file;
    if (o->ca_file && !SSL_CTX_load_verify_file(ctx, o->ca_file)) return o->ca_file;
    return o->crl_file && !load_crl(ctx, o->crl_file) ? o->crl_file : NULL;
}

/* Requires an explicit serverAuth usage, because a certificate without extendedKeyUsage may belong
 * to a client. */
static bool is_server_cert(X509 *c)
{
    return X509_get_extension_flags(c) & EXFLAG_XKUSAGE &&
           X509_get_extended_key_usage(c) & XKU_SSL_SERVER;
}

static const char *cert_problem(X509 *own, const struct host_tls *o)
{
    if (!o->skips_verification && X509_cmp_current_time(X509_get0_notAfter(own)) < 0)
        return "the certificate has expired; renew it, or correct this machine's clock";
    if (!o->skips_verification && X509_cmp_current_time(X509_get0_notBefore(own)) > 0)
        return "the certificate is not valid yet; check its start date and this machine's clock";
    if (o->required_name && X509_check_ip_asc(own, o->required_name, 0) != 1 &&
        X509_check_host(own, o->required_name, 0, 0, NULL) != 1)
        return "unlike the certificate in use, it is not valid for this node's address, so clients "
               "would reject it; use this host's own certificate";
    return o->cluster && !is_server_cert(own)
               ? "the certificate lacks extendedKeyUsage=serverAuth, which --tls-cluster needs; "
                 "reissue it with that usage"
               : NULL;
}

static int64_t unix_time(const ASN1_TIME *time)
{
    struct tm parts = {0};
    return time && ASN1_TIME_to_tm(time, &parts) ? timegm(&parts) : INT64_MAX;
}

static void note_expiry(struct tls_context *x, int64_t expiry_s)
{
    if (expiry_s < x->expiry_s) x->expiry_s = expiry_s;
}

/* Verifies the own certificate with the own CA file, and notes the expiry of its chain. Returns an
 * X509_V_ code. */
static int verify_own_chain(struct tls_context *x)
{
    X509 *own = SSL_CTX_get0_certificate(x->ctx);
    STACK_OF(X509) *chain = NULL;
    X509_STORE_CTX *check = X509_STORE_CTX_new();
    int verdict = X509_V_ERR_OUT_OF_MEM;
    SSL_CTX_get0_chain_certs(x->ctx, &chain);
    if (check && X509_STORE_CTX_init(check, SSL_CTX_get_cert_store(x->ctx), own, chain)) {
        X509_STORE_CTX_set_purpose(check, X509_PURPOSE_SSL_SERVER);
        X509_VERIFY_PARAM_set_auth_level(X509_STORE_CTX_get0_param(check),
                                         SSL_CTX_get_security_level(x->ctx));
        bool valid = X509_verify_cert(check) == 1;
        verdict = valid ? X509_V_OK : X509_STORE_CTX_get_error(check);
        if (valid || verdict == X509_V_ERR_CERT_HAS_EXPIRED)
            chain = X509_STORE_CTX_get0_chain(check);
    }
    note_expiry(x, unix_time(X509_get0_notAfter(own)));
    for (int i = 0; i < sk_X509_num(chain); i++)
        note_expiry(x, unix_time(X509_get0_notAfter(sk_X509_value(chain, i))));
    X509_STORE_CTX_free(check);
    ERR_clear_error();
    return verdict;
}

/* A CA file may list authorities that nobody uses any more, so only the last one to expire counts.
 */
static void note_trusted_expiry(struct tls_context *x)
{
    STACK_OF(X509_OBJECT) *all = X509_STORE_get0_objects(SSL_CTX_get_cert_store(x->ctx));
    int64_t last_s = 0;
    for (int i = 0; i < sk_X509_OBJECT_num(all); i++) {
        const X509 *ca = X509_OBJECT_get0_X509(sk_X509_OBJECT_value(all, i));
        const X509_CRL *crl = X509_OBJECT_get0_X509_CRL(sk_X509_OBJECT_value(all, i));
        int64_t end_s = ca ? unix_time(X509_get0_notAfter(ca))
                           : unix_time(crl ? X509_CRL_get0_nextUpdate(crl) : NULL);
        if (ca && end_s > last_s) last_s = end_s;
        if (ca || end_s >= x->crl_expiry_s) continue;
        x->crl_expiry_s = end_s;
        x->crl_due_s = end_s - (end_s - unix_time(X509_CRL_get0_lastUpdate(crl))) / 4;
    }
    if (last_s) note_expiry(x, last_s);
}

static bool read_key_id(const X509 *c, char id[HOST_KEY_ID_CHARS + 1])
{
    uint8_t sum[EVP_MAX_MD_SIZE];
    if (!X509_pubkey_digest(c, EVP_sha256(), sum, NULL)) return false;
    for (size_t i = 0; i < HOST_KEY_ID_CHARS / 2; i++) snprintf(id + 2 * i, 3, "%02x", sum[i]);
    return true;
}

static bool has_wildcard(const X509 *c)
{
    GENERAL_NAMES *names = X509_get_ext_d2i(c, NID_subject_alt_name, NULL, NULL);
    bool found = false;
    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
        const GENERAL_NAME *name = sk_GENERAL_NAME_value(names, i);
        found |= name->type == GEN_DNS && ASN1_STRING_length(name->d.dNSName) > 0 &&
                 *ASN1_STRING_get0_data(name->d.dNSName) == '*';
    }
    GENERAL_NAMES_free(names);
    return found;
}

static void note_facts(struct tls_context *x)
{
    STACK_OF(X509_OBJECT) *all = X509_STORE_get0_objects(SSL_CTX_get_cert_store(x->ctx));
    const X509 *own = SSL_CTX_get0_certificate(x->ctx);
    char id[HOST_KEY_ID_CHARS + 1];
    (void)read_key_id(own, x->facts.key_id);
    x->facts.key_expiry_s = unix_time(X509_get0_notAfter(own));
    x->facts.has_wildcard = has_wildcard(own);
    for (int i = 0; i < sk_X509_OBJECT_num(all); i++) {
        const X509 *ca = X509_OBJECT_get0_X509(sk_X509_OBJECT_value(all, i));
        if (ca && read_key_id(ca, id)) x->facts.authorities += hash64(bytes_str(id), 0);
    }
}

static bool check_chain(struct tls_context *x, const struct host_tls *o, char *error,
                        size_t error_size)
{
    x->expiry_s = x->crl_expiry_s = x->crl_due_s = INT64_MAX;
    int verdict = verify_own_chain(x);
    if (o->cluster || o->client_certs) note_trusted_expiry(x);
    if (o->skips_verification) return true;
    if (o->cluster && verdict != X509_V_OK)
        snprintf(error, error_size,
                 "TLS: cannot use %s: no node could verify it with %s (%s); append any "
                 "intermediate certificates to it, and check the CA file%s",
                 o->cert_file, o->ca_file, X509_verify_cert_error_string(verdict),
                 o->crl_file ? " and the revocation list" : "");
    else if (tls_context_expiry_s(x) < time(NULL))
        snprintf(error, error_size,
                 "TLS: cannot use %s: an issuer, the clients' CA or a revocation list has expired; "
                 "renew it, or correct this machine's clock",
                 o->cert_file);
    else
        return true;
    return false;
}

/* Returns the name of the first invalid option, or NULL on success. */
static const char *set_protocol_options(SSL_CTX *ctx, const struct host_tls *o)
{
    bool two = !o->protocols || strcasestr(o->protocols, "TLSv1.2"),
         three = !o->protocols || strcasestr(o->protocols, "TLSv1.3");
    if (!two && !three) return "--tls-protocols (it must include TLSv1.2 or TLSv1.3)";
    SSL_CTX_set_min_proto_version(ctx, two ? TLS1_2_VERSION : TLS1_3_VERSION);
    SSL_CTX_set_max_proto_version(ctx, three ? 0 : TLS1_2_VERSION);
    if (!SSL_CTX_set_cipher_list(ctx, o->ciphers ? o->ciphers : "ECDHE+AESGCM:ECDHE+CHACHA20"))
        return "--tls-ciphers";
    return o->ciphersuites && !SSL_CTX_set_ciphersuites(ctx, o->ciphersuites) ? "--tls-ciphersuites"
                                                                              : NULL;
}

/* OpenSSL reads the files itself, and its errors do not name a wrong encoding. */
static bool is_not_text(const char *path)
{
    SCOPED_BUF text = {0};
    struct stat st;
    return stat(path, &st) == 0 && S_ISREG(st.st_mode) &&
           input_read(path, 1 << 20, &text) == -EILSEQ;
}

struct tls_context *tls_context_new(const struct host_tls *o, char *error, size_t error_size)
{
    static const int verify[] = {[HOST_CERTS_NO] = SSL_VERIFY_NONE,
                                 [HOST_CERTS_OPTIONAL] = SSL_VERIFY_PEER,
                                 [HOST_CERTS_YES] =
                                     SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT};
    SSL_CTX *ctx = SSL_CTX_new(TLS_method());
    const char *file = ctx ? set_protocol_options(ctx, o) : "OpenSSL";
    if (!file) file = load_files(ctx, o);
    const char *reason = file ? take_error() : cert_problem(SSL_CTX_get0_certificate(ctx), o);
    if (file && is_not_text(file)) reason = input_error(-EILSEQ);
    if (reason) {
        snprintf(error, error_size, "TLS: cannot use %s: %s", file ? file : o->cert_file, reason);
        SSL_CTX_free(ctx);
        return NULL;
    }
    /* Redis clients do not resume sessions, so tickets and the session cache are disabled. */
    SSL_CTX_set_options(ctx, SSL_OP_NO_TICKET | SSL_OP_NO_RENEGOTIATION |
                                 (o->prefer_client_ciphers ? 0 : SSL_OP_CIPHER_SERVER_PREFERENCE));
    SSL_CTX_set_default_passwd_cb_userdata(ctx, "");
    SSL_CTX_set_num_tickets(ctx, 0);
    SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_mode(ctx, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_NO_AUTO_CHAIN);
    struct tls_context *x = mem_alloc(sizeof *x);
    *x = (struct tls_context){ctx, verify[o->client_certs], o->certs_name_users};
    note_facts(x);
    if (check_chain(x, o, error, error_size)) return x;
    tls_context_free(x);
    return NULL;
}

void tls_context_free(struct tls_context *x)
{
    if (!x) return;
    SSL_CTX_free(x->ctx);
    OPENSSL_cleanse(x->psk, sizeof x->psk);
    mem_free(x);
}

int64_t tls_context_expiry_s(const struct tls_context *x)
{
    return x->crl_expiry_s < x->expiry_s && time(NULL) >= x->crl_due_s ? x->crl_expiry_s
                                                                       : x->expiry_s;
}

const struct host_tls_facts *tls_context_facts(const struct tls_context *x)
{
    return &x->facts;
}

/* ---- revoked keys ---- */

struct tls_revoked {
    pthread_mutex_t mutex;
    struct buf ids;
};

struct tls_revoked *tls_revoked_new(void)
{
    struct tls_revoked *r = mem_zalloc(sizeof *r);
    pthread_mutex_init(&r->mutex, NULL);
    return r;
}

void tls_revoked_free(struct tls_revoked *r)
{
    if (!r) return;
    pthread_mutex_destroy(&r->mutex);
    buf_deinit(&r->ids);
    mem_free(r);
}

void tls_revoked_set(struct tls_revoked *r, struct bytes ids)
{
    ASSERT(ids.size % HOST_KEY_ID_CHARS == 0);
    pthread_mutex_lock(&r->mutex);
    buf_clear(&r->ids);
    buf_append_bytes(&r->ids, ids);
    pthread_mutex_unlock(&r->mutex);
}

bool tls_revoked_has(struct tls_revoked *r, const char *key_id)
{
    bool found = false;
    if (!r || !*key_id) return false;
    pthread_mutex_lock(&r->mutex);
    for (size_t at = 0; at < r->ids.size && !found; at += HOST_KEY_ID_CHARS)
        found = memcmp(r->ids.data + at, key_id, HOST_KEY_ID_CHARS) == 0;
    pthread_mutex_unlock(&r->mutex);
    return found;
}

/* Fails the handshake itself, so that the other end receives the reason as an alert. */
static int verify_not_revoked(int is_valid, X509_STORE_CTX *check)
{
    if (!is_valid || X509_STORE_CTX_get_error_depth(check)) return is_valid;
    SSL *ssl = X509_STORE_CTX_get_ex_data(check, SSL_get_ex_data_X509_STORE_CTX_idx());
    struct tls *t = BIO_get_data(SSL_get_rbio(ssl));
    if (!read_key_id(X509_STORE_CTX_get_current_cert(check), t->remote_key_id)) return 0;
    if (!tls_revoked_has(t->revoked, t->remote_key_id)) return 1;
    X509_STORE_CTX_set_error(check, X509_V_ERR_CERT_REVOKED);
    return 0;
}

/* ---- pre-shared keys (RFC 8446, section 2.2) ---- */

/* The plaintext handshake (node/wire/peer_auth.h) reveals HMACs of 32 and 65 bytes under the same
 * secret, so a label must have another length. */
static bool psk_derive(struct bytes secret, const char *label, uint8_t out[PSK_BYTES])
{
    return HMAC(EVP_sha256(), secret.data, (int)secret.size, (const uint8_t *)label, strlen(label),
                out, NULL) != NULL;
}

static bool psk_add(struct tls_context *x, struct bytes secret)
{
    struct psk *k = &x->psk[x->psk_count++];
    uint8_t id[PSK_BYTES];
    if (!psk_derive(secret, "synod peer identity", id)) return false;
    for (size_t i = 0; i < PSK_BYTES / 2; i++) snprintf(k->identity + 2 * i, 3, "%02x", id[i]);
    return psk_derive(secret, "synod peer key", k->key);
}

/* Returns the key in the form that OpenSSL needs, or NULL on failure. */
static SSL_SESSION *psk_session(SSL *ssl, const struct psk *k)
{
    const SSL_CIPHER *suite = SSL_CIPHER_find(ssl, (const uint8_t[]){0x13, 0x01}); /* PSK_SUITE */
    SSL_SESSION *s = SSL_SESSION_new();
    if (s && suite && SSL_SESSION_set1_master_key(s, k->key, sizeof k->key) &&
        SSL_SESSION_set_cipher(s, suite) && SSL_SESSION_set_protocol_version(s, TLS1_3_VERSION))
        return s;
    SSL_SESSION_free(s);
    return NULL;
}

static int psk_offer(SSL *ssl, const EVP_MD *hash, const uint8_t **identity, size_t *size,
                     SSL_SESSION **session)
{
    const struct tls_context *x = SSL_CTX_get_app_data(SSL_get_SSL_CTX(ssl));
    (void)hash; /* there is only one suite */
    *identity = (const uint8_t *)x->psk[0].identity;
    *size = PSK_BYTES;
    *session = psk_session(ssl, &x->psk[0]);
    return *session != NULL;
}

/* Without a session the handshake fails, because the context has no certificate. */
static int psk_find(SSL *ssl, const uint8_t *identity, size_t size, SSL_SESSION **session)
{
    const struct tls_context *x = SSL_CTX_get_app_data(SSL_get_SSL_CTX(ssl));
    struct tls *t = BIO_get_data(SSL_get_rbio(ssl));
    *session = NULL;
    for (unsigned i = 0; i < x->psk_count && !*session; i++)
        if (size == PSK_BYTES && CRYPTO_memcmp(identity, x->psk[i].identity, size) == 0)
            *session = psk_session(ssl, &x->psk[i]);
    t->key_rejected = !*session;
    return 1;
}

/* Every choice is explicit, because the system's OpenSSL configuration supplies the defaults. With
 * another suite OpenSSL would ignore the key, and a ticket would outlive a withdrawn secret. */
static bool psk_set_options(SSL_CTX *ctx)
{
    SSL_CTX_clear_options(ctx, SSL_OP_ALLOW_NO_DHE_KEX | SSL_OP_NO_TLSv1_3);
    SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_psk_use_session_callback(ctx, psk_offer);
    SSL_CTX_set_psk_find_session_callback(ctx, psk_find);
    return SSL_CTX_set_min_proto_version(ctx, TLS1_3_VERSION) &&
           SSL_CTX_set_max_proto_version(ctx, TLS1_3_VERSION) && SSL_CTX_set_num_tickets(ctx, 0) &&
           SSL_CTX_set_ciphersuites(ctx, PSK_SUITE) && SSL_CTX_set1_groups_list(ctx, "P-256");
}

struct tls_context *tls_context_new_psk(struct bytes secret, struct bytes other_secret, char *error,
                                        size_t error_size)
{
    struct tls_context *x = mem_zalloc(sizeof *x);
    x->ctx = SSL_CTX_new(TLS_method());
    if (x->ctx && SSL_CTX_set_app_data(x->ctx, x) && psk_set_options(x->ctx) &&
        psk_add(x, secret) && (!other_secret.size || psk_add(x, other_secret)))
        return x;
    snprintf(error, error_size,
             "TLS: cannot use the cluster secret as a key: %s; check that the OpenSSL "
             "configuration allows TLS 1.3 with " PSK_SUITE " and P-256",
             take_error());
    tls_context_free(x);
    return NULL;
}

/* ---- an OpenSSL BIO over tls.in and tls.out ---- */

static int bio_read(BIO *b, char *to, size_t size, size_t *done)
{
    struct bytes *in = &((struct tls *)BIO_get_data(b))->in;
    *done = size < in->size ? size : in->size;
    if (!*done) return 0;
    memcpy(to, in->data, *done);
    *in = bytes_of(in->data + *done, in->size - *done);
    return 1;
}

static int bio_write(BIO *b, const char *from, size_t size, size_t *done)
{
    buf_append(&((struct tls *)BIO_get_data(b))->out, from, *done = size);
    return 1;
}

static long bio_control(BIO *b, int command, long number, void *pointer)
{
    (void)b, (void)number, (void)pointer;
    return command == BIO_CTRL_FLUSH;
}

static BIO_METHOD *method; /* constant after method_create */

static void method_create(void)
{
    method = BIO_meth_new(BIO_TYPE_SOURCE_SINK, "buffers");
    ASSERT(method);
    BIO_meth_set_read_ex(method, bio_read);
    BIO_meth_set_write_ex(method, bio_write);
    BIO_meth_set_ctrl(method, bio_control);
}

/* ---- sessions ---- */

/* TLS_CONNECT_PSK trusts no CA, so verification rejects every server that sends a certificate. */
static int verify_mode(const struct tls_context *x, enum tls_role role)
{
    if (role == TLS_ACCEPT_CLIENT) return x->verify;
    return role == TLS_ACCEPT_PSK ? SSL_VERIFY_NONE
                                  : SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT;
}

void tls_init(struct tls *t, struct tls_context *x, enum tls_role role)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, method_create);
    BIO *b = BIO_new(method);
    *t = (struct tls){SSL_new(x->ctx), .role = (uint8_t)role,
                      .certs_name_users = x->certs_name_users};
    ASSERT(b && t->ssl);
    BIO_set_data(b, t);
    BIO_set_init(b, 1);
    BIO_set_retry_read(b); /* a read can only fail for lack of input */
    SSL_set_bio(t->ssl, b, b);
    SSL_set_verify(t->ssl, verify_mode(x, role), verify_not_revoked);
    if (role == TLS_ACCEPT_NODE) SSL_set_purpose(t->ssl, X509_PURPOSE_SSL_SERVER);
    tls_role_connects(role) ? SSL_set_connect_state(t->ssl) : SSL_set_accept_state(t->ssl);
}

void tls_deinit(struct tls *t)
{
    SSL_free(t->ssl);
    buf_deinit(&t->out);
}

static enum tls_result classify_failure(struct tls *t, int result)
{
    int error = SSL_get_error(t->ssl, result);
    long verdict = SSL_get_verify_result(t->ssl);
    if (error == SSL_ERROR_WANT_READ) return TLS_WANT_INPUT;
    t->error = take_error();
    if (verdict != X509_V_OK) t->error = X509_verify_cert_error_string(verdict);
    return error == SSL_ERROR_ZERO_RETURN ? TLS_CLOSED : TLS_FAILED;
}

/* Copies the subject's common name to t->cert_user. Leaves it empty unless there is exactly one
 * common name, which fits and has no NUL byte. */
static void read_common_name(struct tls *t, const X509_NAME *subject)
{
    int at = X509_NAME_get_index_by_NID(subject, NID_commonName, -1);
    if (at < 0 || X509_NAME_get_index_by_NID(subject, NID_commonName, at) >= 0) return;
    (void)X509_NAME_get_text_by_NID(subject, NID_commonName, t->cert_user, sizeof t->cert_user);
    if ((int)strlen(t->cert_user) != X509_NAME_get_text_by_NID(subject, NID_commonName, NULL, 0))
        t->cert_user[0] = 0;
}

static enum tls_result psk_handshake_result(struct tls *t, int result)
{
    if (result == 1) {
        if (SSL_session_reused(t->ssl)) return TLS_DONE;
        t->error = "the remote end did not use the cluster secret";
        return TLS_FAILED;
    }
    /* Another secret has another identity, which gives this alert
     * (tests/assumptions/openssl-wrong-psk-alert.sh). */
    t->key_rejected |= ERR_GET_REASON(ERR_peek_error()) == SSL_R_SSLV3_ALERT_HANDSHAKE_FAILURE;
    enum tls_result failure = classify_failure(t, result);
    if (t->key_rejected) t->error = "the two nodes have different cluster secrets";
    return failure;
}

enum tls_result tls_handshake(struct tls *t)
{
    int result = SSL_do_handshake(t->ssl);
    if (tls_role_uses_psk(t->role)) return psk_handshake_result(t, result);
    if (result != 1) return classify_failure(t, result);
    X509 *other = SSL_get0_peer_certificate(t->ssl);
    if (t->role != TLS_ACCEPT_CLIENT && !(other && is_server_cert(other)))
        return t->error = "the peer did not present a node certificate, which needs "
                          "extendedKeyUsage=serverAuth",
               TLS_FAILED;
    if (other && t->certs_name_users) read_common_name(t, X509_get_subject_name(other));
    return TLS_DONE;
}

/* OpenSSL allocates 4/3 of a message's announced length as soon as it has the header. It accepts
 * 129 KiB for a ClientHello and 100 KiB for certificates; a server's other input is short. */
size_t tls_handshake_reserved(const struct tls *t)
{
    OSSL_HANDSHAKE_STATE state = SSL_get_state(t->ssl);
    return state == TLS_ST_SR_CLNT_HELLO || state == TLS_ST_SR_CERT ? 172u << 10 : 0;
}

void tls_abandon(struct tls *t)
{
    SSL_free(t->ssl);
    t->ssl = NULL;
}

/* OpenSSL does not read ahead, so it retains at most one partial record. */
enum tls_result tls_read(struct tls *t, struct buf *plain)
{
    while (t->in.size) {
        int size = SSL_read(t->ssl, buf_reserve(plain, RECORD_MAX), RECORD_MAX);
        if (size <= 0) return classify_failure(t, size);
        plain->size += (size_t)size;
    }
    return TLS_WANT_INPUT;
}

bool tls_write(struct tls *t, struct bytes plain)
{
    if (tls_role_uses_psk(t->role)) {
        if (t->records >= TLS_PSK_RECORDS_PER_KEY &&
            SSL_key_update(t->ssl, SSL_KEY_UPDATE_NOT_REQUESTED))
            t->records = 0;
        t->records += (uint32_t)((plain.size + RECORD_MAX - 1) / RECORD_MAX);
    }
    int size = SSL_write(t->ssl, plain.data, (int)plain.size);
    return size > 0 || (classify_failure(t, size), false);
}

void tls_shutdown(struct tls *t)
{
    if (!(SSL_get_shutdown(t->ssl) & SSL_SENT_SHUTDOWN) && SSL_shutdown(t->ssl) < 0)
        ERR_clear_error();
}
