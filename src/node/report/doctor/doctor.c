/* Runs the checks, and reports their findings (doctor.h). */
#include "node/report/doctor/doctor.h"
#include "base/mem.h"
#include "node/core/feature.h"
#include "node/report/status_summary.h"
#include "node/report/report.h"

#include <jansson.h>

/* The caller frees d->finding. A feature may set d->is_busy for the checks of the core. */
static void diagnose(struct diagnosis *d)
{
    struct node *n = d->node;
    d->self = n->identity.node;
    d->cluster = json_object();
    status_put_sections(n, d->cluster);
    FEATURE_FOR_EACH (n, f)
        if (f->diagnose) f->diagnose(n, d);
    doctor_check_tolerance(d);
    doctor_check_configuration(d);
    doctor_check_rest(d);
    doctor_check_clients(d);
    FEATURE_FOR_EACH (n, f)
        if (f->diagnose_last) f->diagnose_last(n, d);
    json_decref(d->cluster);
}

/* ---- replies ---- */

/* A key may have any bytes, and a text may be cut within a character. */
static json_t *text_json(char *text)
{
    json_t *valid = json_string(text);
    for (char *c = text; *c && !valid; c++)
        if ((uint8_t)*c > '~') *c = '?';
    return valid ? valid : json_string(text);
}

static json_t *fix_json(const struct finding *f)
{
    static const char placeholder[] = "{node}";
    const char *fix = finding_info(f->remedy)->fix;
    if (!fix || f->severity == SEVERITY_UNCHECKED) return json_string("");
    const char *at = strstr(fix, placeholder);
    return at ? json_sprintf("%.*s%u%s", (int)(at - fix), fix, f->node, at + strlen(placeholder))
              : json_string(fix);
}

static json_t *finding_json(struct finding *f)
{
    const struct finding_info *kind = finding_info(f->kind);
    return json_pack("{s:s, s:s, s:s, s:b, s:i, s:o, s:o, s:o}", "id", finding_id(f->kind).text,
                     "check", doctor_checks[kind->check].name, "severity",
                     severity_names[f->severity], "own", kind->scope == SCOPE_OWN, "node",
                     (int)f->node, "text", text_json(f->text), "detail", text_json(f->detail),
                     "fix", fix_json(f));
}

/* A check whose findings all belong to an absent extension has not passed. */
static bool is_checked(enum doctor_check check)
{
    for (enum finding_kind k = 0; finding_info(k); k++)
        if (finding_info(k)->check == check && finding_info(k)->fix) return true;
    return false;
}

static json_t *passed_json(const struct diagnosis *d)
{
    json_t *passed = json_object();
    for (enum doctor_check c = 0; c < DOCTOR_CHECKS; c++)
        if (is_checked(c))
            json_object_set_new(
                passed, doctor_checks[c].name,
                json_string(d->passed[c][0] ? d->passed[c] : doctor_checks[c].passed));
    for (size_t i = 0; i < d->count; i++)
        json_object_del(passed, doctor_checks[finding_info(d->finding[i].kind)->check].name);
    return passed;
}

static void reply_findings(struct diagnosis *d, bool only_own, struct reply *out)
{
    SCOPED_FIELDS info = {0};
    info_collect_totals(d->node, &info);
    d->info = &info;
    diagnose(d);
    json_t *list = json_array();
    for (size_t i = 0; i < d->count; i++)
        if (!only_own || finding_info(d->finding[i].kind)->scope == SCOPE_OWN)
            json_array_append_new(list, finding_json(&d->finding[i]));
    json_t *all = only_own ? list
                           : json_pack("{s:o, s:o, s:i}", "findings", list, "passed",
                                       passed_json(d), "slow_us", 1 << DOCTOR_FAST_BUCKET_MAX);
    char *text = json_dumps(all, JSON_COMPACT);
    reply_bulk_str(out, text ? text : "");
    free(text);
    json_decref(all);
    mem_free(d->finding);
}

void doctor_command(struct local_context *l)
{
    struct diagnosis d = {l->n, .reader = l->c->user};
    if (!doctor_may_run(&d, "info"))
        return reply_failf(l->out, FAILURE_NOPERM,
                           "this report needs the permission to run 'info'");
    reply_findings(&d, false, l->out);
}

void doctor_reply_own(struct node *n, struct reply *out)
{
    reply_findings(&(struct diagnosis){n}, true, out);
}

/* ---- the metric ---- */

/* Returns the metric's value for the worst finding of a kind, or 0. */
static int level_of(const struct diagnosis *d, enum finding_kind kind)
{
    static const int levels[SEVERITIES] = {
        [SEVERITY_ADVICE] = 1, [SEVERITY_WARNING] = 2, [SEVERITY_CRITICAL] = 3};
    int level = 0;
    for (size_t i = 0; i < d->count; i++)
        if (d->finding[i].kind == kind && levels[d->finding[i].severity] > level)
            level = levels[d->finding[i].severity];
    return level;
}

/* The labels name no node, so that the series of all nodes grow linearly with the cluster. */
void doctor_put_metric(struct node *n, const struct fields *info, struct buf *out)
{
    struct diagnosis d = {n, .info = info};
    const struct finding_info *row;
    diagnose(&d);
    for (enum doctor_check check = 0; check < DOCTOR_CHECKS; check++)
        for (enum finding_kind k = 0; (row = finding_info(k)); k++)
            if (row->check == check && level_of(&d, k))
                buf_printf(out,
                           "synod_finding_level{finding=\"%s\",check=\"%s\",scope=\"%s\"} %d\n",
                           finding_id(k).text, doctor_checks[check].name,
                           row->scope == SCOPE_OWN ? "node" : "cluster", level_of(&d, k));
    mem_free(d.finding);
}
