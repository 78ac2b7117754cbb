/* Combines the findings of all nodes into one report (report.h). It adds only what no node can
 * know: which nodes did not answer, and how this machine's clock differs. */
#include "cli/doctor/report.h"
#include "base/quantity.h"

#define CLOCK_DIFFERENCE_MS_MAX 10000

#define SET_TEXT(field, ...) (void)snprintf(field, sizeof(field), __VA_ARGS__)

static struct report_entry entry_of(enum finding_kind kind, enum severity severity)
{
    struct report_entry e = {severity, 1u << finding_info(kind)->check, .id = finding_id(kind)};
    SET_TEXT(e.fix, "%s", finding_info(kind)->fix ? finding_info(kind)->fix : "");
    return e;
}

static const json_t *findings_of(const struct survey_node *n)
{
    return json_object_get(n->part[PART_FINDINGS], "findings");
}

/* ---- the nodes' findings ---- */

/* A node cannot tell why a peer is unreachable, but the survey has tried that peer too. */
static const char *contact_text(const struct survey_node *n)
{
    if (n->contact == CONTACT_ABSENT) return "its process is down";
    if (n->contact == CONTACT_SILENT) return "it hangs, or its machine is unreachable";
    return n->contact == CONTACT_ANSWERED ? "it runs, and answers on its client port" : NULL;
}

/* Only the nodes of an application's clients know an example of its keys. */
static const char *any_detail(const struct survey *s, const char *id)
{
    for (size_t k = 0; k < s->count; k++)
        for (size_t i = 0; i < json_array_size(findings_of(s->node[k])); i++) {
            const json_t *f = json_array_get(findings_of(s->node[k]), i);
            if (!strcmp(status_text(f, "id"), id) && *status_text(f, "detail"))
                return status_text(f, "detail");
        }
    return "";
}

/* A later release may have further checks and severities. They count as warnings about errors. */
static void add_finding(struct report *r, const json_t *f)
{
    const struct survey *s = r->survey;
    const struct survey_node *subject = NULL;
    struct report_entry e = {SEVERITY_WARNING, 1u << CHECK_ERRORS};
    const char *detail = status_text(f, "detail"), *contact = NULL;
    int64_t node = status_number(f, "node");
    for (enum severity v = 0; v < SEVERITIES; v++)
        if (!strcmp(status_text(f, "severity"), severity_names[v])) e.severity = v;
    for (int c = 0; c < DOCTOR_CHECKS; c++)
        if (!strcmp(status_text(f, "check"), doctor_checks[c].name)) e.checks = 1u << c;
    for (size_t i = 0; i < s->count && node; i++)
        if (s->node[i]->id == node) subject = s->node[i];
    if (e.severity != SEVERITY_UNCHECKED) SET_TEXT(e.id.text, "%s", status_text(f, "id"));
    if (e.checks == 1u << CHECK_SHARDING) detail = any_detail(s, e.id.text);
    if (subject && !strcmp(e.id.text, finding_id(FINDING_NODE_DOWN).text))
        contact = contact_text(subject);
    SET_TEXT(e.text, "%s", status_text(f, "text"));
    SET_TEXT(e.detail, "%s%s%s", contact ? contact : "", contact && *detail ? "; " : "", detail);
    SET_TEXT(e.fix, "%s", status_text(f, "fix"));
    report_add(r, e, subject);
}

static void add_findings(struct report *r, const struct survey_node *n, bool own)
{
    for (size_t i = 0; i < json_array_size(findings_of(n)); i++) {
        const json_t *f = json_array_get(findings_of(n), i);
        if (json_is_true(json_object_get(f, "own")) == own) add_finding(r, f);
    }
}

/* ---- missing findings ---- */

/* Returns the checks that need the findings of every node. */
static uint32_t checks_of_each_node(void)
{
    uint32_t checks = 0;
    for (enum finding_kind k = 0; finding_info(k); k++)
        if (finding_info(k)->scope == SCOPE_OWN) checks |= 1u << finding_info(k)->check;
    return checks;
}

static void add_unchecked(struct report *r, const struct survey_node *n, uint32_t checks,
                          const char *reason)
{
    struct report_entry e = {SEVERITY_UNCHECKED, checks};
    SET_TEXT(e.detail, "%s", reason);
    report_add(r, e, n);
}

/* A node that permits only INFO still reports the state of the cluster. */
static void add_state(struct report *r, const struct survey_node *n)
{
    const char *state = status_text(survey_cluster(n), "state");
    if (!*state) state = status_text(n->part[PART_INFO], "cluster_health");
    if (!*state || !strcmp(state, "ok")) return;
    struct report_entry e =
        entry_of(FINDING_STATE, strcmp(state, "degraded") ? SEVERITY_CRITICAL : SEVERITY_WARNING);
    SET_TEXT(e.text, "the cluster's state is %.16s", state);
    SET_TEXT(e.detail, "%s", status_text(survey_cluster(n), "summary"));
    report_add(r, e, NULL);
}

static void add_missing(struct report *r, bool has_view)
{
    const struct survey *s = r->survey;
    bool any_runs = false;
    for (size_t i = 0; i < s->count; i++)
        any_runs |=
            s->node[i]->contact == CONTACT_ANSWERED || s->node[i]->contact == CONTACT_REJECTED;
    for (size_t i = 0; i < s->count; i++) {
        const struct survey_node *n = s->node[i];
        const json_t *member = status_find_node(s->view, n->id);
        uint32_t checks = has_view ? checks_of_each_node() : ALL_CHECKS;
        struct report_entry e = entry_of(FINDING_NO_ANSWER, SEVERITY_CRITICAL);
        SET_TEXT(e.text, "%s",
                 n->contact == CONTACT_SILENT ? "the node hangs, or its machine is unreachable"
                                              : "no node runs at this address");
        if (!any_runs) report_add(r, e, n);
        if (!any_runs || (member && !status_flag(member, "up"))) checks &= ~(1u << CHECK_TOLERANCE);
        if (!has_view && (!s->viewer || n == s->viewer)) add_state(r, n);
        if (!n->part[PART_FINDINGS]) add_unchecked(r, n, checks, n->missing[PART_FINDINGS]);
    }
    if (has_view && !status_count(s->view, "nodes"))
        add_unchecked(r, NULL, ALL_CHECKS,
                      "other nodes are left out, because no node has listed the members");
}

/* ---- the report ---- */

static void compare_clock(struct report *r, const struct survey_node *n)
{
    char time[24];
    int64_t ms =
        llabs(status_number(n->part[PART_INFO], "server_time_usec") / 1000 - n->info_at_ms);
    if (!n->part[PART_INFO] || ms - n->info_error_ms <= CLOCK_DIFFERENCE_MS_MAX) return;
    struct report_entry e = entry_of(FINDING_CALLER_CLOCK, SEVERITY_ADVICE);
    SET_TEXT(e.text, "the cluster's clocks and this machine's differ by %s",
             quantity_time_text(ms / 1000, time));
    report_add(r, e, NULL);
}

void report_collect(struct report *r)
{
    const struct survey *s = r->survey;
    const json_t *view = s->viewer ? s->viewer->part[PART_FINDINGS] : NULL;
    if (view) add_findings(r, s->viewer, false);
    for (size_t i = 0; i < s->count; i++) add_findings(r, s->node[i], true);
    add_missing(r, view != NULL);
    if (s->viewer) compare_clock(r, s->viewer);
    for (int c = 0; c < DOCTOR_CHECKS; c++) {
        struct report_entry e = {SEVERITY_OK, 1u << c};
        SET_TEXT(e.text, "%s", status_text(json_object_get(view, "passed"), doctor_checks[c].name));
        if (e.text[0]) report_add(r, e, NULL);
    }
}
