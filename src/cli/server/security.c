#include "cli/server/security.h"
#include "base/hash.h"
#include "host/tls.h"
#include "node/cluster/access_control.h"
#include "ring/certificates.h"
#include "node/frontend/users_file.h"
#include "redis/acl/password.h"
#include "crypto/keyring.h"
#include "base/io_psk.h"
#include "base/mem.h"
#include "base/input.h"

#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <limits.h>
#include <openssl/sha.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#define SECRET_MIN 16 /* In bytes. */
#define SECRET_MAX 1024
#define FILE_MAX   (512u << 10)
#define DAY_S      86400

/* ---- files; these functions return 0 or a negative errno ---- */

int security_read_file(const char *path, struct buf *text)
{
    return input_read_raw(path, FILE_MAX, text);
}

int security_read_text(const char *path, struct buf *text)
{
    return input_read(path, FILE_MAX, text);
}

static int write_all(int file, struct bytes text)
{
    ssize_t size = write(file, text.data, text.size);
    return size < 0 ? -errno : (size_t)size < text.size ? -ENOSPC : 0;
}

int security_replace_file(const char *path, struct bytes text, bool durable)
{
    char fresh[PATH_MAX + 8];
    snprintf(fresh, sizeof fresh, "%s.new", path);
    (void)unlink(fresh);
    int file = open(fresh, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC | (durable ? O_DSYNC : 0), 0600);
    if (file < 0) return -errno;
    int result = write_all(file, text);
    close(file);
    return result ? result : rename(fresh, path) ? -errno : 0;
}

static bool is_stream(const char *path)
{
    struct stat file;
    return !stat(path, &file) && !S_ISREG(file.st_mode) && !S_ISDIR(file.st_mode);
}

/* The `user` directives of a config file act as an ACL file that cannot be written. */
static int users_file(void *ctx, bool writes, struct buf *text)
{
    struct security *g = ctx;
    const struct server_options *o = g->options;
    const char *path = o->users_file;
    if (writes) return path ? security_replace_file(path, buf_bytes(text), true) : -ENOENT;
    if (path && g->has_read_users && is_stream(path)) return -ESPIPE; /* it can be read once */
    g->has_read_users = true;
    if (path) return security_read_text(path, text);
    buf_append_bytes(text, bytes_str(o->redis.users));
    return input_clean(text->data, &text->size);
}

static void audit_line(void *ctx, struct bytes line)
{
    buf_append_bytes(&((struct security *)ctx)->audit.lines, line);
}

/* ---- TLS settings from the options and from CONFIG SET ---- */

enum { CERT, KEY, PASSWORD, CA, CRL, PROTOCOLS, CIPHERS, SUITES, CERTS, PREFERS, TLS_SETTINGS };

static const char **tls_text(struct host_tls *t, size_t i)
{
    const char **text[] = {&t->cert_file, &t->key_file,  &t->key_password, &t->ca_file,
                           &t->crl_file,  &t->protocols, &t->ciphers,      &t->ciphersuites};
    return text[i];
}

/* Applies the changed settings `to` to *t. Returns an error message, or NULL. */
static const char *tls_change(struct host_tls *t, char *const *to)
{
    for (size_t i = 0; i < CERTS; i++)
        if (to[i]) *tls_text(t, i) = *to[i] || i <= KEY ? to[i] : NULL;
    if (to[CERTS]) t->client_certs = HOST_CERTS_NO;
    while (to[CERTS] && strcasecmp(to[CERTS], server_certs_choices[t->client_certs]) != 0)
        if (t->client_certs++ == HOST_CERTS_OPTIONAL)
            return "tls-auth-clients must be yes, no or optional";
    if (to[PREFERS]) t->prefer_client_ciphers = strcasecmp(to[PREFERS], "yes") != 0;
    if (to[PREFERS] && t->prefer_client_ciphers && strcasecmp(to[PREFERS], "no") != 0)
        return "tls-prefer-server-ciphers must be yes or no";
    if ((t->cluster || t->client_certs) && !t->ca_file)
        return "tls-ca-cert-file is required to verify the certificates of clients or nodes";
    return NULL;
}

/* Loads the TLS configuration for future connections. On failure, returns false with a message in
 * `error` and keeps the old configuration. */
static bool tls_load(struct security *g, char *const *changes, char *error, size_t error_size)
{
    struct host_tls t = g->options->tls;
    const char *wrong = t.cert_file ? tls_change(&t, changes)
                                    : "this node was started without TLS; restart it with "
                                      "--tls-cert-file and --tls-key-file";
    if (*g->certified_name) t.required_name = g->certified_name;
    if (wrong) snprintf(error, error_size, "%s", wrong);
    if (wrong || !host_configure_tls(g->host, &t, error, error_size)) return false;
    g->tls_loads++;
    return true;
}

/* The clock may be wrong at startup, and no older certificate is there to keep. A failed
 * verification therefore causes only a warning. */
static bool tls_load_at_startup(struct security *g, char *error, size_t error_size)
{
    char line[1024];
    struct host_tls t = g->options->tls;
    (void)address_split(g->options->listen, g->certified_name, sizeof g->certified_name,
                        &(uint16_t){0});
    t.required_name = g->certified_name;
    if (host_configure_tls(g->host, &t, error, error_size)) return true;
    /* Clients may use only another name, such as that of a load balancer. */
    g->certified_name[0] = 0;
    t.required_name = NULL;
    if (host_configure_tls(g->host, &t, error, error_size)) return true;
    snprintf(line, sizeof line,
             "%s; starting anyway, but clients and nodes may reject this node until you correct "
             "that and send SIGHUP",
             error);
    t.skips_verification = true;
    if (!host_configure_tls(g->host, &t, error, error_size)) return false;
    g->log(NULL, LOG_LEVEL_WARN, line);
    return true;
}

static const char *tls_get(void *ctx, size_t i)
{
    struct security *g = ctx;
    struct host_tls t = g->options->tls;
    (void)tls_change(&t, g->tls);
    if (i == CERTS) return server_certs_choices[t.client_certs];
    if (i == PREFERS) return t.prefer_client_ciphers ? "no" : "yes";
    return i != PASSWORD && *tls_text(&t, i) ? *tls_text(&t, i) : "";
}

static bool tls_set(void *ctx, const struct bytes *const *value, char *error, size_t error_size)
{
    struct security *g = ctx;
    char *to[TLS_SETTINGS], why[400] = "a value is too long or contains a NUL byte";
    bool good = true;
    for (size_t i = 0; i < TLS_SETTINGS; i++) {
        size_t size = value[i] && value[i]->size < PATH_MAX ? value[i]->size : 0;
        to[i] = value[i] ? mem_zalloc(size + 1) : g->tls[i];
        if (size) memcpy(to[i], value[i]->data, size);
        good &= !value[i] || strlen(to[i]) == value[i]->size;
    }
    good = good && tls_load(g, to, why, sizeof why);
    if (!good) snprintf(error, error_size, "Unable to update TLS configuration: %s", why);
    for (size_t i = 0; i < TLS_SETTINGS; i++) {
        if (value[i]) mem_free(good ? g->tls[i] : to[i]);
        if (good) g->tls[i] = to[i];
    }
    return good;
}

static const struct node_settings tls_settings = {
    {"tls-cert-file", "tls-key-file", "tls-key-file-pass", "tls-ca-cert-file", "tls-crl-file",
     "tls-protocols", "tls-ciphers", "tls-ciphersuites", "tls-auth-clients",
     "tls-prefer-server-ciphers"},
    tls_get,
    tls_set};

/* ---- startup ---- */

int security_switch_user(const char *name)
{
    if (!name) return EXIT_DONE;
    const struct passwd *account = getpwnam(name);
    if (!account) return cli_fail("--user: this machine has no user '%s'", name);
    if (getuid() == account->pw_uid || (!initgroups(name, account->pw_gid) &&
                                        !setgid(account->pw_gid) && !setuid(account->pw_uid)))
        return EXIT_DONE;
    return cli_fail(
        "--user: cannot switch to the user '%s': %s; start the server as root or as that user",
        name, strerror(errno));
}

/* Reads a secret, which is the whole file after input_trim. */
static int secret_read(struct buf *s, const char *path)
{
    if (!path) return EXIT_DONE;
    int result = security_read_file(path, s);
    if (result) return cli_fail("cannot read the secret file %s: %s", path, input_error(result));
    struct bytes secret = input_trim(buf_bytes(s));
    memmove(s->data, secret.data, s->size = secret.size);
    if (s->size >= SECRET_MIN && s->size <= SECRET_MAX) return EXIT_DONE;
    return cli_fail("the secret must have %d to %d bytes; generate one with: head -c 32 "
                    "/dev/urandom | base64 > %s",
                    SECRET_MIN, SECRET_MAX, path);
}

static const char *address_put(char out[SECURITY_ADDRESS_MAX], const char *scheme,
                               const char *address)
{
    snprintf(out, SECURITY_ADDRESS_MAX, "%s%s", scheme, address);
    return out;
}

static bool uses_psk(const struct security *g)
{
    return g->secret.size && !g->options->tls.cluster;
}

static bool has_other_seeds(const struct server_options *o)
{
    return o->seed_count > (o->own_seed < o->seed_count);
}

/* Restricts an unauthenticated peer port to loopback, or refuses to start, because a peer can read
 * and write all data. */
static int protect_peer_port(struct security *g, const struct server_options *o)
{
    const char *scheme = o->tls.cluster ? HOST_TLS_NODES : uses_psk(g) ? IO_PSK : "";
    address_put(g->bind_peer, scheme, o->bind_peer);
    if (g->secret.size || o->tls.cluster) return EXIT_DONE;
    if (o->peer_port_unprotected && !io_is_loopback(o->bind_peer)) {
        g->log(NULL, LOG_LEVEL_WARN,
               "the peer port is unauthenticated (no --secret-file, and --protected-mode no): any "
               "host that can reach it can read and write all data; set --secret-file unless the "
               "network is trusted");
        return EXIT_DONE;
    }
    if (!io_is_loopback(o->bind_peer)) {
        if (o->seed_count && !io_is_loopback(o->peer))
            return cli_fail(
                "refusing to open the peer port %s to other machines without authentication; set "
                "--secret-file FILE with the same secret on all nodes (head -c 32 /dev/urandom | "
                "base64 > FILE), or, on a trusted network, the flag --protected-mode no",
                o->peer);
        snprintf(g->bind_peer, sizeof g->bind_peer, "127.0.0.1%s", strrchr(o->bind_peer, ':'));
        g->log(NULL, LOG_LEVEL_WARN,
               "no --secret-file is set, so the peer port listens on loopback only; set it before "
               "adding nodes on other machines");
    } else if ((o->password || o->users_file || o->redis.users) && o->peer_port_unprotected) {
        g->log(NULL, LOG_LEVEL_WARN,
               "no --secret-file is set, so local users can bypass the password through the peer "
               "port; set --secret-file to prevent this");
    }
    return EXIT_DONE;
}

int security_init(struct security *g)
{
    const struct server_options *o = g->options;
    int status = security_switch_user(o->user);
    (void)prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    if (status == EXIT_DONE) status = secret_read(&g->secret, o->secret_file);
    if (status == EXIT_DONE) status = secret_read(&g->other_secret, o->other_secret_file);
    /* Such a blank stays, because a secret may be binary. */
    if (bytes_glob(BYTES("*[ \t]"), buf_bytes(&g->secret), false))
        g->log(NULL, LOG_LEVEL_WARN,
               "the secret of --secret-file ends with a blank; if other nodes reject this one, "
               "remove that blank");
    g->audit.options = o, g->audit.log = g->log;
    if (status == EXIT_DONE && o->audit_file && !audit_file_open(&g->audit))
        status = cli_fail("cannot write --audit-log %s: %s", o->audit_file, strerror(errno));
    return status == EXIT_DONE ? protect_peer_port(g, o) : status;
}

static void log_nothing(void *ctx, enum log_level level, const char *message)
{
    (void)ctx, (void)level, (void)message;
}

static int check_users(struct security *g)
{
    SCOPED_BUF file = {0};
    SCOPED_BUF text = {0};
    SCOPED_BUF row = {0};
    char error[512];
    int result = users_file(g, false, &file);
    if (result)
        return cli_fail("cannot load --aclfile %s: %s", g->options->users_file,
                        input_error(result));
    password_hash_file(buf_bytes(&file), &text);
    return users_file_parse(buf_bytes(&text), &row, error, sizeof error) ? EXIT_DONE
                                                                         : cli_fail("%s", error);
}

int security_check(const struct server_options *o)
{
    struct security g = {o, log_nothing};
    char error[512];
    int status = secret_read(&g.secret, o->secret_file);
    if (status == EXIT_DONE) status = secret_read(&g.other_secret, o->other_secret_file);
    if (status == EXIT_DONE) status = protect_peer_port(&g, o);
    if (status == EXIT_DONE && (o->users_file || o->redis.users)) status = check_users(&g);
    buf_deinit(&g.secret);
    buf_deinit(&g.other_secret);
    if (status != EXIT_DONE || !o->tls.cert_file) return status;
    struct tls_context *x = tls_context_new(&o->tls, error, sizeof error);
    if (!x) return cli_fail("%s", error);
    tls_context_free(x);
    return EXIT_DONE;
}

int security_tls_port_offset(const struct server_options *o)
{
    return o->tls_port ? (int)o->tls_port - atoi(strrchr(o->bind_listen, ':') + 1) : 0;
}

bool security_save_rescue_password(struct security *g)
{
    char path[PATH_MAX];
    SCOPED_BUF file = {0};
    snprintf(path, sizeof path, "%s/" RESCUE_FILE, g->options->data_dir);
    rescue_file_encode(g->master_keys, g->rescue, &file);
    int failed = security_replace_file(path, buf_bytes(&file), false);
    return !failed;
}

bool security_new_rescue_password(char password[RESCUE_PASSWORD_CHARS + 1])
{
    uint8_t random[RESCUE_PASSWORD_CHARS / 2];
    if (getrandom(random, sizeof random, 0) != sizeof random) return false;
    for (size_t i = 0; i < sizeof random; i++) snprintf(password + 2 * i, 3, "%02x", random[i]);
    return true;
}

/* Writes the password for emergency access, new at each start of the host, to DATA/rescue. Returns
 * NULL on failure, for example if the disk is full. */
static const char *rescue_password_create(struct security *g)
{
    memcpy(g->rescue, g->options->lanes.rescue, sizeof g->rescue);
    if (!g->rescue[0] && !security_new_rescue_password(g->rescue)) return NULL;
    return security_save_rescue_password(g) ? g->rescue : NULL;
}

/* Writes the address of a listener on the host of `plain` to `out`, and returns `out`. */
static const char *port_address_put(char out[SECURITY_ADDRESS_MAX], bool tls, const char *plain,
                                    uint64_t port)
{
    snprintf(out, SECURITY_ADDRESS_MAX, "%s%.*s:%d", tls ? HOST_TLS : "",
             (int)(strrchr(plain, ':') - plain), plain, (int)port);
    return out;
}

/* If --announce changes the client port, the advertised Sentinel ports change by as much, as the
 * TLS port does. */
static void add_sentinel_listeners(struct security *g, struct node_config *c)
{
    _Static_assert(2 * SERVER_BINDS_MAX <= NODE_MORE_LISTENERS_MAX, "too few listeners");
    const struct server_options *o = g->options;
    int shift = atoi(strrchr(o->listen, ':') + 1) - atoi(strrchr(o->bind_listen, ':') + 1);
    size_t count = 0;
    for (int tls = 0; tls < 2; tls++) {
        int advertised = (int)o->sentinel_port[tls] + shift;
        if (!o->sentinel_port[tls]) continue;
        if (advertised > 0 && advertised <= UINT16_MAX)
            c->sentinel_port[tls] = (uint16_t)advertised;
        for (unsigned i = 0; i <= o->redis.more_bind_count; i++, count++)
            c->bind.sentinel[count] = port_address_put(
                g->bind_sentinel[count], tls, i ? o->redis.more_binds[i - 1] : o->bind_listen,
                o->sentinel_port[tls]);
    }
}

static void add_more_listeners(struct security *g, struct node_bind *bind)
{
    _Static_assert(2 * (SERVER_BINDS_MAX - 1) + 1 <= NODE_MORE_LISTENERS_MAX, "too few listeners");
    const struct server_options *o = g->options;
    size_t count = 0;
    for (unsigned i = 0; i < o->redis.more_bind_count; i++) {
        const char *plain = o->redis.more_binds[i];
        address_put(g->bind_more[count++], o->tls_only ? HOST_TLS : "", plain);
        if (o->tls_port) port_address_put(g->bind_more[count++], true, plain, o->tls_port);
    }
    if (o->redis.socket) address_put(g->bind_more[count++], HOST_UNIX, o->redis.socket);
    for (size_t i = 0; i < count; i++) bind->more[i] = g->bind_more[i];
}

bool security_configure(struct security *g, struct host *h, struct node_config *c, char *error,
                        size_t error_size)
{
    const struct server_options *o = g->options;
    g->host = h;
    g->has_read_users = false;
    g->master_keys = keyring_master_keys(c->keyring);
    c->callbacks.ctx = g;
    c->settings = &tls_settings;
    c->secret = buf_bytes(&g->secret);
    c->other_secret = buf_bytes(&g->other_secret);
    c->rescue_password = rescue_password_create(g);
    c->checks_peer_user = !g->secret.size && !o->tls.cluster && !o->peer_port_unprotected;
    if (c->checks_peer_user && !has_other_seeds(o)) c->host_secret = bytes_str(g->rescue);
    c->callbacks.users_file = o->users_file || o->redis.users ? users_file : NULL;
    c->callbacks.audit = o->audit_file ? audit_line : NULL;
    c->bind.peer = g->bind_peer;
    c->bind.client = address_put(g->bind_client, o->tls_only ? HOST_TLS : "", o->bind_listen);
    if (*o->bind_http)
        c->bind.http = address_put(g->bind_http, o->tls_only ? HOST_TLS : "", o->bind_http);
    if (o->tls_port) c->bind.tls = port_address_put(g->bind_tls, true, o->bind_listen, o->tls_port);
    c->tls_port_offset = security_tls_port_offset(o);
    c->tls_only = o->tls_only;
    add_more_listeners(g, &c->bind);
    add_sentinel_listeners(g, c);
    if (uses_psk(g) && !host_configure_psk(h, c->secret, c->other_secret, error, error_size))
        return false;
    return !o->tls.cert_file || tls_load_at_startup(g, error, error_size);
}

int security_prepare_dialling(const struct server_options *o, struct host *h, struct buf *secret,
                              bool *psk)
{
    char error[512];
    int status = secret_read(secret, o->secret_file);
    *psk = secret->size && !o->tls.cluster;
    if (status != EXIT_DONE) return status;
    bool good =
        *psk ? host_configure_psk(h, buf_bytes(secret), (struct bytes){0}, error, sizeof error)
             : !o->tls.cluster || host_configure_tls(h, &o->tls, error, sizeof error);
    return good ? EXIT_DONE : cli_fail("%s", error);
}

/* ---- while the server runs ---- */

static void warn_if_certificate_expires(struct security *g)
{
    char line[192];
    int64_t now = time(NULL), days = (g->expiry_s - now) / DAY_S;
    if (days >= 30 || llabs(now - g->warned_s) < DAY_S) return;
    g->warned_s = now;
    snprintf(line, sizeof line,
             "this node's TLS certificate, its CA or a revocation list expires in %lld days; "
             "replace the file and send SIGHUP",
             (long long)days);
    g->log(NULL, LOG_LEVEL_WARN, line);
}

/* Sixteen bits reveal a difference, but do not confirm a guessed secret. */
static uint16_t digest_of(uint64_t hash)
{
    return hash ? (uint16_t)(hash_mix(hash) % UINT16_MAX + 1) : 0;
}

static uint64_t hash_secret(struct bytes secret)
{
    uint8_t sum[SHA256_DIGEST_LENGTH];
    return secret.size ? hash64(bytes_of(SHA256(secret.data, secret.size, sum), sizeof sum), 0) : 0;
}

static void report_access(struct security *g, struct node_host_info *info)
{
    const struct server_options *o = g->options;
    const struct host_tls_facts *facts = host_tls_facts(g->host);
    struct host_tls t = o->tls;
    (void)tls_change(&t, g->tls);
    const uint64_t hashes[NODE_ACCESS_OPTIONS] = {
        [NODE_ACCESS_PASSWORD] = o->password ? hash_secret(input_trim(bytes_str(o->password))) : 0,
        [NODE_ACCESS_SECRETS] =
            hash_secret(buf_bytes(&g->secret)) + hash_secret(buf_bytes(&g->other_secret)),
        [NODE_ACCESS_AUTHORITIES] = facts && (t.cluster || t.client_certs) ? facts->authorities : 0,
        [NODE_ACCESS_CLIENT_CERTS] = o->tls_only || o->tls_port ? 1 + t.client_certs : 0};
    for (int i = 0; i < NODE_ACCESS_OPTIONS; i++) info->access_digest[i] = digest_of(hashes[i]);
    if (!facts) return;
    memcpy(g->key_id, facts->key_id, sizeof g->key_id);
    info->key_id = facts->has_wildcard ? NULL : g->key_id;
    info->key_expiry_s = facts->key_expiry_s;
}

/* The node's own key is exempt. If all hosts share it, and one was removed before the others had
 * recorded it, they would otherwise reject each other. */
static void apply_revocations(struct security *g, const struct node *n)
{
    _Static_assert(HOST_KEY_ID_CHARS == CERTIFICATE_ID_CHARS, "the map stores the host's ids");
    SCOPED_BUF all = {0};
    SCOPED_BUF others = {0};
    if (!access_list_revoked(n, &g->revoked_epoch, &all)) return;
    for (size_t at = 0; at < all.size; at += HOST_KEY_ID_CHARS) {
        if (memcmp(all.data + at, g->key_id, HOST_KEY_ID_CHARS) != 0)
            buf_append(&others, all.data + at, HOST_KEY_ID_CHARS);
        else
            g->log(NULL, LOG_LEVEL_WARN,
                   "this node's certificate is revoked, because a removed host has used it; to "
                   "keep this host, give it a new one");
    }
    host_revoke_keys(g->host, buf_bytes(&others));
}

void security_end_iteration(struct security *g, struct node *n)
{
    audit_file_write(&g->audit);
    struct node_host_info *info = node_host_info(n);
    info->certificate_expiry_s = g->expiry_s = host_tls_expiry_s(g->host);
    info->audit_lost_bytes = g->audit.lost_bytes;
    info->tls_loads = g->tls_loads;
    if (g->tls_reported != g->tls_loads + 1) {
        g->tls_reported = g->tls_loads + 1;
        g->revoked_epoch = 0;
        report_access(g, info);
    }
    apply_revocations(g, n);
    if (g->expiry_s) warn_if_certificate_expires(g);
}

void security_reload(struct security *g)
{
    const struct server_options *o = g->options;
    char error[512];
    if (o->audit_file && !audit_file_open(&g->audit))
        g->log(NULL, LOG_LEVEL_ERROR,
               "SIGHUP: cannot reopen the audit log, so records still go to the old file; check "
               "the path and permissions of --audit-log");
    if (!o->tls.cert_file) return;
    bool good = tls_load(g, g->tls, error, sizeof error);
    if (!good) g->log(NULL, LOG_LEVEL_ERROR, error);
    g->log(NULL, good ? LOG_LEVEL_INFO : LOG_LEVEL_ERROR,
           good ? "SIGHUP: reloaded the TLS certificates"
                : "SIGHUP: cannot reload the TLS files, so the old certificates stay in use; "
                  "correct the error above and send SIGHUP again");
}
