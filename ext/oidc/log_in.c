/* Decides whether a token logs its holder in, and as which user.
 *
 * Anybody can send tokens, so the work for rejected ones is limited to a share of the event loop's
 * time. Each address has a tiny allowance, and all have a common one on top. A token is checked if
 * either has credit. A flood thus exhausts the common allowance and its own, but not those of other
 * addresses. Accepted tokens cost nothing. */
#include "ext/oidc/oidc.h"
#include "base/hash.h"
#include "node/core/time_slice.h"
#include "node/frontend/login.h"

#include <stdarg.h>
#include <stdio.h>

/* A unit of work uses up an allowance for this many units of time. Each of the three kinds thus
 * admits 5% of the time. */
#define SHARED_PRICE  20
#define SOURCE_PRICE  (SHARED_PRICE * OIDC_SOURCES)
#define WAITING_PRICE SHARED_PRICE
/* The work that a rested allowance admits at once. */
#define SHARED_BURST_NS  (50 * MS)
#define WAITING_BURST_NS (250 * MS)

#define PARSE_BYTES_PER_US 16 /* for the costliest JSON */
#define LOG_INTERVAL_NS    (10000 * MS)

struct check {
    struct node *node;
    struct login_attempt *attempt;
    struct token token;
    struct issuer *issuer;
    uint64_t cost_us; /* an estimate, so that simulations are repeatable */
};

static bool reject(struct check *c, const char *format, ...) __attribute__((format(printf, 2, 3)));
static bool reject(struct check *c, const char *format, ...)
{
    va_list args;
    char *text = c->attempt->error, *rest = stpcpy(text, "WRONGPASS the token ");
    va_start(args, format);
    vsnprintf(rest, sizeof c->attempt->error - (size_t)(rest - text), format, args);
    va_end(args);
    for (; *rest; rest++)
        if (*rest < ' ' || *rest > '~') *rest = '?';
    return false;
}

static const char *option(const struct check *c, enum oidc_option which)
{
    return c->issuer->options.value[which];
}

/* ---- the checks, from the cheapest on ---- */

static bool check_claims(struct check *c)
{
    const char *why = token_parse(c->attempt->secret, &c->token);
    if (why) return reject(c, "%s", why);
    for (int i = 0; i < ISSUERS_MAX; i++) {
        struct issuer *each = oidc_of(c->node)->issuer[i];
        if (each && !strcmp(each->options.value[OIDC_ISSUER], token_string(c->token.claims, "iss")))
            c->issuer = each;
    }
    if (!c->issuer) return reject(c, "is from another issuer; its iss must equal oidc-issuer");
    why = token_check_claims(&c->token, option(c, OIDC_AUDIENCE), c->node->wall_ms,
                             &c->attempt->login.ends_ms);
    return !why || reject(c, "%s", why);
}

static const struct algorithm *allowed_algorithm(const struct check *c)
{
    struct bytes name = bytes_str(token_string(c->token.header, "alg"));
    struct bytes words = bytes_str(option(c, OIDC_ALGORITHMS));
    for (struct bytes word; (word = setting_next_word(&words)).size;)
        if (bytes_equal(word, name)) return algorithm_find(name);
    return NULL;
}

/* A mismatch also requests the keys, because some issuers give a new key the id of the old one. */
static bool check_signature(struct check *c)
{
    const struct algorithm *a = allowed_algorithm(c);
    if (!a) return reject(c, "is signed with an algorithm that oidc-algorithms does not list");
    enum key_verdict verdict = key_set_verify(c->issuer->keys, &c->token, a, &c->cost_us);
    if (verdict == KEY_VERIFIED) return true;
    c->attempt->must_wait = issuer_request_keys(c->issuer);
    if (verdict == KEY_MISMATCH) return reject(c, "has a wrong signature");
    if (*c->issuer->error || !c->issuer->keys)
        return reject(c, "needs a key that this node could not fetch; run `synod doctor`");
    return reject(c, "is signed with an unknown key; if the key is new, try again in 5 s");
}

static struct user *user_for(const struct check *c, const char *value)
{
    char name[USER_NAME_MAX + 1];
    int size = snprintf(name, sizeof name, "%s%s", option(c, OIDC_USER_PREFIX), value);
    if (!*value || size > USER_NAME_MAX) return NULL;
    struct user *u = users_find(c->node->access.users, bytes_str(name));
    return u && u->on ? u : NULL;
}

/* Sets the attempt's user. The client's user name chooses among several. It is ignored unless it is
 * that of a user, because libraries send `default` or a claim there. */
static bool select_user(struct check *c)
{
    const struct users *all = c->node->access.users;
    const struct user *named = users_find(all, c->attempt->name);
    const json_t *claim = token_claim(&c->token, option(c, OIDC_CLAIM));
    struct user *found = NULL;
    const char *value;
    if (named == all->user[0]) named = NULL;
    if (!token_value_at(claim, 0))
        return reject(c, "has no verified value for the claim '%.64s'", option(c, OIDC_CLAIM));
    for (size_t i = 0; (value = token_value_at(claim, i)); i++) {
        struct user *u = user_for(c, value);
        if (!u || (named && u != named)) continue;
        if (found && u != found)
            return reject(c, "selects several users; name one, such as '%s'", found->name);
        found = u;
    }
    if (!found && named) return reject(c, "does not select this user; send it without a user name");
    if (!found)
        return reject(c, "selects no enabled user; create '%.32s%.128s' with ACL SETUSER",
                      option(c, OIDC_USER_PREFIX), token_value_at(claim, 0));
    const char *subject = token_string(c->token.claims, "sub");
    snprintf(c->attempt->login.subject, LOGIN_SUBJECT_SIZE, "%s", *subject ? subject : found->name);
    c->attempt->user = found;
    return true;
}

/* ---- the allowances ---- */

/* Renewals have allowances of their own, so that a flood through the same proxy spares them. */
static uint64_t *source_of(struct oidc *o, const struct login_attempt *a)
{
    const char *peer = a->conn->peer, *port = strrchr(peer, ':');
    struct bytes host = bytes_of(peer, port ? (size_t)(port - peer) : 0);
    return &o->source_paid_until[(hash64(host, o->seed) + a->is_logged_in) % OIDC_SOURCES];
}

static void charge(const struct check *c, uint64_t *paid_until, uint64_t price)
{
    uint64_t now = c->node->now;
    *paid_until = (*paid_until > now ? *paid_until : now) + c->cost_us * 1000 * price;
}

static void note_rejection(struct check *c, struct oidc *o, uint64_t *source)
{
    struct node *n = c->node;
    struct login_attempt *a = c->attempt;
    /* After a rotation, many valid tokens may wait. They must still be checked afterwards. */
    a->must_wait &= o->waiting_paid_until <= n->now + WAITING_BURST_NS * WAITING_PRICE;
    if (a->must_wait) return charge(c, &o->waiting_paid_until, WAITING_PRICE);
    if (*source <= n->now)
        charge(c, source, SOURCE_PRICE);
    else
        charge(c, &o->shared_paid_until, SHARED_PRICE);
    o->rejections++;
    /* Libraries often hide the error of a renewal from the application. */
    if (rate_limit_admit(&o->log_rate, n->now, LOG_INTERVAL_NS, 5))
        node_log(n, LOG_LEVEL_INFO, "rejected a login from %s:%s", a->conn->peer,
                 strchr(a->error, ' '));
}

bool oidc_log_in(struct node *n, struct login_attempt *a)
{
    struct oidc *o = oidc_of(n);
    if (!o || !token_is_recognized(a->secret)) return false;
    uint64_t *source = source_of(o, a);
    if (*source > n->now && o->shared_paid_until > n->now + SHARED_BURST_NS * SHARED_PRICE) {
        o->unchecked++;
        strcpy(a->error, "ERR too many tokens from this address were rejected; try again later");
        return true;
    }
    size_t size = a->secret.size < TOKEN_BYTES_MAX ? a->secret.size : TOKEN_BYTES_MAX;
    struct check c = {n, a, .cost_us = size / PARSE_BYTES_PER_US};
    if (check_claims(&c) && check_signature(&c) && select_user(&c))
        o->logins++;
    else
        note_rejection(&c, o, source);
    token_deinit(&c.token);
    slice_spend(n, c.cost_us * 1000, 0);
    return true;
}
