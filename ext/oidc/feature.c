/* The tables through which the core finds the login by token (oidc.h). */
#include "ext/oidc/oidc.h"
#include "base/array.h"
#include "base/mem.h"
#include "node/report/doctor/doctor.h"
#include "node/report/info_fields.h"

static const struct info_field fields[] = {
    {"OIDC", INFO_SECTION, .description = "Login by token."},
    {"oidc_keys", INFO_GAUGE, INFO_NO_UNIT, "Known keys of the issuers.",
     .metric = "synod_oidc_keys"},
    {"oidc_fetches", INFO_COUNTER, INFO_NO_UNIT, "Attempts to fetch an issuer's keys.",
     .metric = "synod_oidc_fetches_total"},
    {"oidc_fetch_failures", INFO_COUNTER, INFO_NO_UNIT, "Failed attempts to fetch the keys.",
     .metric = "synod_oidc_fetch_failures_total"},
    {"oidc_logins", INFO_COUNTER, INFO_NO_UNIT, "Accepted tokens.",
     .metric = "synod_oidc_logins_total"},
    {"oidc_rejections", INFO_COUNTER, INFO_NO_UNIT, "Tokens that failed a check.",
     .metric = "synod_oidc_rejections_total"},
    {"oidc_unchecked", INFO_COUNTER, INFO_NO_UNIT, "Tokens that were turned away during a flood.",
     .metric = "synod_oidc_unchecked_total"},
    {"oidc_expired_connections", INFO_COUNTER, INFO_NO_UNIT,
     "Connections that ended because they had not renewed their token.",
     .metric = "synod_oidc_expired_connections_total"},
    {0},
};
static const struct info_rows oidc_fields = {"Backup", fields};
EXTENSION_ADD(info_rows, oidc_fields);

static const struct finding_info findings[] = {
    FINDING_ROW(ISSUER_KEYS, PASSWORDS, OWN,
                "Restore the issuer or the node's access to it, or correct the option that the "
                "error names. The node retries at least once a minute."),
};
static const struct finding_rows oidc_findings = {findings, COUNT_OF(findings)};
EXTENSION_ADD(finding_rows, oidc_findings);

/* Returns NULL past the last configured issuer. */
static struct issuer *issuer_at(const struct node *n, int index)
{
    return oidc_of(n) && index < ISSUERS_MAX ? oidc_of(n)->issuer[index] : NULL;
}

static void init(struct node *n)
{
    struct oidc *o = mem_zalloc(sizeof *o);
    size_t count = 0;
    for (int i = 0; i < ISSUERS_MAX; i++) count += (o->issuer[count] = issuer_new(n, i)) != NULL;
    if (!count) return mem_free(o);
    o->seed = io_random(n->io);
    n->feature[FEATURE_OIDC] = o;
}

static void free_state(struct node *n)
{
    for (int k = 0; issuer_at(n, k); k++) issuer_free(issuer_at(n, k));
    mem_free(oidc_of(n));
}

static void tick(struct node *n)
{
    for (int k = 0; issuer_at(n, k); k++) issuer_tick(issuer_at(n, k));
}

static void put_info(struct node *n, uint8_t db, struct fields *out)
{
    const struct oidc *o = oidc_of(n);
    uint64_t keys = 0, fetches = 0, failures = 0;
    const struct issuer *i;
    (void)db;
    for (int k = 0; (i = issuer_at(n, k)); k++)
        keys += key_set_count(i->keys), fetches += i->fetches, failures += i->failures;
    fields_u64(out, "oidc_keys", keys);
    fields_u64(out, "oidc_fetches", fetches);
    fields_u64(out, "oidc_fetch_failures", failures);
    fields_u64(out, "oidc_logins", o ? o->logins : 0);
    fields_u64(out, "oidc_rejections", o ? o->rejections : 0);
    fields_u64(out, "oidc_unchecked", o ? o->unchecked : 0);
    fields_u64(out, "oidc_expired_connections", n->access.login_closes);
}

static void diagnose(struct node *n, struct diagnosis *d)
{
    const struct issuer *i;
    for (int k = 0; (i = issuer_at(n, k)); k++) {
        if (!*i->error) continue;
        doctor_add(d, finding_kind_of(&findings[0]), i->keys ? SEVERITY_WARNING : SEVERITY_CRITICAL,
                   d->self, "fetching the keys of %s has failed for %llu s, so %s",
                   i->options.row[OIDC_ISSUER].name,
                   (unsigned long long)((n->now - i->failing_since) / (1000 * MS)),
                   i->keys ? "only tokens with known keys work" : "its tokens are rejected");
        doctor_detail(d, "%s", i->error);
    }
}

static const struct feature_info info[] = {{"OIDC", put_info}, {0}};

static const struct feature oidc_feature = {
    .init = init,
    .free = free_state,
    .tick = tick,
    .info = info,
    .diagnose = diagnose,
    .log_in = oidc_log_in,
};
EXTENSION_ADD(features, oidc_feature);
