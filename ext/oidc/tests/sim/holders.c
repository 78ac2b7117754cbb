/* Simulated clients with tokens that last a few seconds. They read and block, and renew their login
 * only now and then. No command that they send after its end may succeed. They write nothing, so
 * that they can run beside any other workload. */
#include "base/hash.h"
#include "base/mem.h"
#include "ext/oidc/tests/fake_issuer.h"
#include "node/frontend/login.h"
#include "sim/extension.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#include <openssl/bn.h>

enum { LOGINS, WAITING_RENEWALS, ENDED_CONNECTIONS, COUNTERS };
static const char *const counter_names[COUNTERS + 1] = {"oidc_logins", "oidc_waiting_renewals",
                                                        "oidc_ended_connections"};
static const struct sim_extension oidc_simulation;
static cjose_jwk_t *key; /* for all runs of the process */

struct holders {
    struct client_pool pool;
    bool has_user, quiet;
    struct holder {
        uint32_t connection;  /* the last one that has logged in */
        uint64_t ends_at;     /* of that login, by the node's clock */
        bool renews, is_late; /* of the current pipeline */
    } holder[POOL_CLIENTS_MAX];
};

/* A run must be repeatable, so the key is made of the two primes next to 2^1024. */
static cjose_jwk_t *fixed_key(void)
{
    uint8_t modulus[260], exponent[] = {1, 0, 1}, secret[260];
    BN_CTX *ctx = BN_CTX_new();
    BN_CTX_start(ctx);
    BIGNUM *p = BN_CTX_get(ctx), *q = BN_CTX_get(ctx), *n = BN_CTX_get(ctx), *d = BN_CTX_get(ctx);
    BN_set_bit(p, 1024), BN_add_word(p, 643);
    BN_set_bit(q, 1024), BN_sub_word(q, 105);
    BN_mul(n, p, q, ctx);
    BN_sub_word(p, 1), BN_sub_word(q, 1), BN_mul(p, p, q, ctx);
    BN_mod_inverse(d, BN_bin2bn(exponent, 3, q), p, ctx);
    cjose_jwk_rsa_keyspec spec = {
        exponent, 3, modulus, BN_bn2bin(n, modulus), secret, BN_bn2bin(d, secret)};
    BN_CTX_end(ctx);
    BN_CTX_free(ctx);
    return cjose_jwk_create_RSA_spec(&spec, NULL);
}

static void put_auth(struct sim_client *c, const struct node *n)
{
    json_int_t end_s = n->wall_ms / 1000 + (json_int_t)client_pool_draw(c->pool, 1, 3);
    json_t *claims = json_pack("{s:s,s:s,s:o,s:s,s:I}", "iss", FAKE_ISSUER, "aud", "db", "sub",
                               json_sprintf("%u", c->id), "role", "holder", "exp", end_s);
    SIM_PUT(c, "AUTH", fake_sign(key, "RS256", claims));
}

static bool next_request(void *ctx, struct sim_client *c)
{
    struct holders *w = ctx;
    struct holder *h = &w->holder[c - w->pool.client];
    const struct member *m = &c->pool->s->member[c->node];
    if (w->quiet || !m->node) return false;
    bool is_new = h->connection != c->connection_count;
    h->renews = is_new || !w->has_user || !client_pool_draw(c->pool, 0, 5);
    h->is_late = !h->renews && m->node->now > h->ends_at;
    if (!w->has_user) {
        sim_client_begin(c, "ACL SETUSER");
        SIM_PUT(c, "ACL", "SETUSER", "oidc:holder", "on", "~*", "+@all");
    } else if (is_new) {
        uint64_t *ended = &sim_extension_counters(c->pool->s, &oidc_simulation)[ENDED_CONNECTIONS];
        if (*ended < m->node->access.login_closes) *ended = m->node->access.login_closes;
        sim_client_begin(c, "AUTH");
        put_auth(c, m->node);
    } else if (h->renews || !client_pool_draw(c->pool, 0, 3)) {
        sim_client_begin(c, "BLPOP");
        c->request[0].may_block = true;
        SIM_PUT(c, "BLPOP", "oidc:none", "0.8");
        if (h->renews) sim_client_pipeline(c, "AUTH"), put_auth(c, m->node);
    } else {
        sim_client_begin(c, "MGET");
        SIM_PUT(c, "MGET", "oidc:none", "oidc:other");
    }
    return true;
}

/* The node's own record gives the end, because its time of day may have jumped. */
static uint64_t end_of_login(const struct sim_client *c)
{
    const struct node *n = c->pool->s->member[c->node].node;
    uint64_t latest = 0;
    if (!n) return UINT64_MAX;
    LIST_FOR_EACH (struct client, k, &n->clients.all, link)
        if (k->login && strtoul(k->login->login.subject, NULL, 10) == c->id &&
            k->login->ends_at > latest)
            latest = k->login->ends_at;
    return latest ? latest : UINT64_MAX;
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct holders *w = ctx;
    struct holder *h = &w->holder[c - w->pool.client];
    struct sim *s = c->pool->s;
    if (how != SEEN_DONE || reply_is_error(raw)) return;
    if (h->is_late)
        sim_fail(s, SIM_MODEL, "node %u has run a command after the end of its login", c->node + 1);
    w->has_user = true;
    if (strcmp(c->request_name, "AUTH") != 0) return;
    sim_extension_counters(s, &oidc_simulation)[c->current ? WAITING_RENEWALS : LOGINS]++;
    h->connection = c->connection_count;
    h->ends_at = end_of_login(c);
}

/* A node may lack the user or the key, and a token or a command may be late. */
static bool accepts_error(void *ctx, const struct sim_client *c, struct bytes text)
{
    (void)ctx, (void)c;
    return bytes_starts_with(text, "WRONGPASS") || bytes_starts_with(text, "NOPERM") ||
           bytes_starts_with(text, "ERR the token of this connection has expired");
}

static void configure(struct sim *s, struct node_config *c)
{
    (void)s;
    if (!key) fake_issuer_init(), fake_issuer_publish(key = fixed_key());
    c->callbacks.fetch = fake_issuer_fetch;
}

static void *holders_new(struct sim *s)
{
    static const struct client_ops ops = {"token holder", 'o', next_request, on_result,
                                          accepts_error};
    struct holders *w = mem_zalloc(sizeof *w);
    sim_add_setting(s, "oidc-issuer", FAKE_ISSUER);
    sim_add_setting(s, "oidc-audience", "db");
    sim_add_setting(s, "oidc-claim", "role");
    w->pool = (struct client_pool){.ops = &ops, .ctx = w, .count = 2};
    prng_init(&w->pool.random, hash_mix(s->options.seed ^ 0x6f696463));
    client_pool_start(&w->pool, s);
    w->pool.think_ns += 100 * MILLISECOND;
    w->pool.timeout_ns += 2 * SECOND;
    return w;
}

static void holders_stop(void *holders)
{
    ((struct holders *)holders)->quiet = true;
}

static void holders_free(void *holders)
{
    struct holders *w = holders;
    client_pool_deinit(&w->pool);
    mem_free(w);
}

static const struct sim_extension oidc_simulation = {
    .name = "oidc",
    .mode_help = "logins by token",
    .one_in = 6,
    .counters = counter_names,
    .configure = configure,
    .workload_new = holders_new,
    .workload_stop = holders_stop,
    .workload_free = holders_free,
};
EXTENSION_ADD(sim_extensions, oidc_simulation);
