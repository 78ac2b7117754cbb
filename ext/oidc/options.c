#include "ext/oidc/options.h"
#include "base/array.h"
#include "ext/oidc/key_set.h"
#include "ring/parameters.h"

#include <stdio.h>

#define DEFAULT_ALGORITHMS "RS256 ES256"

#define ROW(name, initial, text)                                                                   \
    {                                                                                              \
        name, SETTING_TEXT, initial, .node_only = true, .help = text                               \
    }
#define SECOND(name, initial) ROW("oidc2-" name, initial, "For a second issuer.")

static const struct setting rows[ISSUERS_MAX * OIDC_OPTIONS] = {
    ROW("oidc-issuer", "", "Accept tokens with exactly this `iss` for AUTH and HELLO."),
    ROW("oidc-audience", "", "The `aud` that a token must have. Required with an issuer."),
    ROW("oidc-claim", "sub",
        "The claim that selects the ACL user: a string or a list. Dots reach a nested one."),
    ROW("oidc-user-prefix",
        "oidc:", "Precedes the claim's value in the user's name. It must end with a colon."),
    ROW("oidc-algorithms", DEFAULT_ALGORITHMS,
        "The accepted signatures: RS, PS or ES, with 256, 384 or 512."),
    ROW("oidc-keys", "", "The URL or absolute path of the issuer's keys, in place of discovery."),
    ROW("oidc-ca-file", "", "The issuer's CA certificate, in place of the system's."),
    ROW("oidc-bearer-file", "", "A file with the token that requests to the issuer need."),
    SECOND("issuer", ""),
    SECOND("audience", ""),
    SECOND("claim", "sub"),
    SECOND("user-prefix", "oidc2:"),
    SECOND("algorithms", DEFAULT_ALGORITHMS),
    SECOND("keys", ""),
    SECOND("ca-file", ""),
    SECOND("bearer-file", ""),
};

bool issuer_options_read(struct bytes values, int index, struct issuer_options *out)
{
    out->row = &rows[index * OIDC_OPTIONS];
    for (int i = 0; i < OIDC_OPTIONS; i++) {
        struct bytes text = bytes_str(out->row[i].initial);
        (void)parameters_find(values, bytes_str(out->row[i].name), &text);
        snprintf(out->value[i], sizeof out->value[i], "%.*s", (int)text.size,
                 text.size ? (const char *)text.data : "");
    }
    return *out->value[OIDC_ISSUER];
}

bool issuer_url_is_safe(const char *url, bool allows_local)
{
    static const char *const local[] = {"http://127.0.0.1", "http://[::1]", "http://localhost"};
    for (size_t i = 0; allows_local && i < COUNT_OF(local); i++) {
        if (!bytes_starts_with(bytes_str(url), local[i])) continue;
        const char *rest = url + strlen(local[i]);
        if (*rest == ':') rest += 1 + strspn(rest + 1, "0123456789");
        return !*rest || *rest == '/';
    }
    return bytes_starts_with(bytes_str(url), "https://");
}

static bool has_known_algorithms(struct bytes words)
{
    struct bytes word = setting_next_word(&words);
    while (algorithm_find(word))
        if (!(word = setting_next_word(&words)).size) return true;
    return false;
}

static bool reject(const struct issuer_options *o, enum oidc_option i, const char *reason,
                   struct buf *why)
{
    buf_printf(why, "%s %s", o->row[i].name, reason);
    return false;
}

static bool check_issuer(const struct issuer_options *o, struct buf *why)
{
    const char *keys = o->value[OIDC_KEYS], *prefix = o->value[OIDC_USER_PREFIX];
    if (!*keys && !issuer_url_is_safe(o->value[OIDC_ISSUER], true))
        return reject(o, OIDC_ISSUER, "must begin with https://, so that the keys are genuine",
                      why);
    if (*keys && *keys != '/' && !issuer_url_is_safe(keys, true))
        return reject(o, OIDC_KEYS, "must begin with https://, or be an absolute path", why);
    if (!*o->value[OIDC_AUDIENCE])
        return reject(o, OIDC_AUDIENCE,
                      "is required; choose a value that only tokens for this cluster have", why);
    if (!*o->value[OIDC_CLAIM]) return reject(o, OIDC_CLAIM, "must name a claim, such as sub", why);
    if (!*prefix || prefix[strlen(prefix) - 1] != ':')
        return reject(o, OIDC_USER_PREFIX,
                      "must end with a colon, so that no token can select a user such as default",
                      why);
    return has_known_algorithms(bytes_str(o->value[OIDC_ALGORITHMS])) ||
           reject(o, OIDC_ALGORITHMS,
                  "must list some of RS256 RS384 RS512 PS256 PS384 PS512 ES256 ES384 ES512", why);
}

static bool check_unused(const struct issuer_options *o, struct buf *why)
{
    for (enum oidc_option i = 0; i < OIDC_OPTIONS; i++)
        if (strcmp(o->value[i], o->row[i].initial) != 0)
            return reject(o, OIDC_ISSUER, "is missing, so its other options have no effect", why);
    return true;
}

static bool check(struct bytes values, struct buf *why)
{
    struct issuer_options o[ISSUERS_MAX];
    for (int i = 0; i < ISSUERS_MAX; i++)
        if (!(issuer_options_read(values, i, &o[i]) ? check_issuer : check_unused)(&o[i], why))
            return false;
    const char *second = o[1].value[OIDC_ISSUER];
    return !*second || strcmp(second, o[0].value[OIDC_ISSUER]) != 0 ||
           reject(&o[1], OIDC_ISSUER, "must differ from oidc-issuer", why);
}

static const struct setting_rows oidc_settings = {rows, COUNT_OF(rows), check};
EXTENSION_ADD(setting_rows, oidc_settings);
