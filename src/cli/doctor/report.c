/* Collects, orders and prints the entries of a report (report.h). */
#include "cli/doctor/report.h"

#include "base/mem.h"
#include "cli/terminal.h"

#define LINE_COLUMNS 100
#define INDENT       11

/* ---- collecting ---- */

static bool differ_only_in_nodes(const struct report_entry *a, const struct report_entry *b)
{
    return a->severity == b->severity && a->checks == b->checks && !strcmp(a->text, b->text) &&
           !strcmp(a->detail, b->detail) && !strcmp(a->fix, b->fix);
}

void report_add(struct report *r, struct report_entry e, const struct survey_node *n)
{
    e.checks &= ~r->skipped;
    if (!e.checks) return;
    terminal_clean_line(e.text);
    terminal_clean_line(e.fix);
    terminal_clean_line(e.detail);
    for (size_t i = 0; i < r->survey->count; i++)
        if (r->survey->node[i] == n) node_set_add(&e.nodes, (uint32_t)i);
    for (struct report_entry *old = r->entry; old < r->entry + r->count; old++) {
        if (e.severity == SEVERITY_OK && old->checks & e.checks) return;
        if (!differ_only_in_nodes(old, &e)) continue;
        old->nodes = node_set_union(old->nodes, e.nodes);
        return;
    }
    r->entry = mem_realloc(r->entry, (r->count + 1) * sizeof *r->entry);
    r->entry[r->count++] = e;
}

void report_free(struct report *r)
{
    mem_free(r->entry);
}

static size_t count_of(const struct report *r, enum severity severity)
{
    size_t count = 0;
    for (size_t i = 0; i < r->count; i++) count += r->entry[i].severity == severity;
    return count;
}

int report_exit_status(const struct report *r)
{
    if (count_of(r, SEVERITY_CRITICAL)) return DOCTOR_EXIT_CRITICAL;
    if (count_of(r, SEVERITY_WARNING)) return DOCTOR_EXIT_WARNING;
    return count_of(r, SEVERITY_UNCHECKED) ? DOCTOR_EXIT_UNCHECKED : EXIT_DONE;
}

/* Returns a copy of the report in the order of output. */
static struct report ordered(const struct report *r)
{
    struct report out = {r->survey, .entry = mem_alloc((r->count + 1) * sizeof *r->entry)};
    for (enum severity severity = 0; severity < SEVERITIES; severity++)
        for (int c = 0; c < DOCTOR_CHECKS; c++)
            for (size_t i = 0; i < r->count; i++)
                if (r->entry[i].severity == severity && __builtin_ctz(r->entry[i].checks) == c)
                    out.entry[out.count++] = r->entry[i];
    return out;
}

/* ---- text ---- */

/* Prints `text` after `label`, and wraps it at spaces outside of backquotes. */
static void print_wrapped(FILE *out, const char *label, const char *text)
{
    int column = fprintf(out, "%-*s", INDENT - 1, label);
    while (*text) {
        int size = 0;
        for (bool quoted = false; text[size] && (quoted || text[size] != ' '); size++)
            quoted ^= text[size] == '`';
        if (column >= INDENT && column + 1 + size > LINE_COLUMNS)
            column = fprintf(out, "\n%*s", INDENT - 1, "") - 1;
        column += fprintf(out, " %.*s", size, text);
        text += size + (text[size] == ' ');
    }
    fputc('\n', out);
}

/* Appends "disk, sync (nodes 1, 2): ". */
static void put_subject(const struct report *r, const struct report_entry *e, struct buf *out)
{
    for (int c = 0; c < DOCTOR_CHECKS; c++)
        if (e->checks >> c & 1) buf_printf(out, out->size ? ", %s" : "%s", doctor_checks[c].name);
    const char *separator = node_set_count(e->nodes) > 1 ? " (nodes " : " (node ";
    for (size_t i = 0; i < r->survey->count; i++) {
        const struct survey_node *n = r->survey->node[i];
        if (!node_set_has(e->nodes, (uint32_t)i)) continue;
        n->id ? buf_printf(out, "%s%lld", separator, (long long)n->id)
              : buf_printf(out, "%s%s", separator, n->address);
        separator = ", ";
    }
    buf_printf(out, node_set_is_empty(e->nodes) ? ": " : "): ");
}

static void print_entry(const struct report *r, const struct report_entry *e, FILE *out)
{
    static const char *const labels[SEVERITIES] = {"CRITICAL", "WARNING", "UNCHECKED", "advice",
                                                   "ok"};
    SCOPED_BUF line = {0};
    put_subject(r, e, &line);
    buf_printf(&line, "%s%s%s", e->text, e->text[0] && e->detail[0] ? ": " : "", e->detail);
    buf_u8(&line, 0);
    print_wrapped(out, labels[e->severity], (const char *)line.data);
    if (e->fix[0]) print_wrapped(out, "      fix:", e->fix);
}

void report_print(const struct report *r, FILE *out)
{
    const struct survey *s = r->survey;
    struct report all = ordered(r);
    size_t answered = 0, critical = count_of(r, SEVERITY_CRITICAL),
           warnings = count_of(r, SEVERITY_WARNING);
    for (size_t i = 0; i < s->count; i++) answered += s->node[i]->contact == CONTACT_ANSWERED;
    if (status_count(s->view, "nodes"))
        fprintf(out, "cluster %s: state %s, %zu of %zu nodes answered\n\n",
                status_text(status_cluster(s->view), "id"),
                status_text(status_cluster(s->view), "state"), answered, s->count);
    for (size_t i = 0; i < all.count; i++) print_entry(&all, &all.entry[i], out);
    const char *gaps = count_of(r, SEVERITY_UNCHECKED) ? "; some checks are incomplete" : "";
    if (critical || warnings)
        fprintf(out, "\n%zu critical, %zu warning%s%s\n", critical, warnings,
                warnings == 1 ? "" : "s", gaps);
    else
        fputs(*gaps ? "\nSome checks are incomplete. The others found no problem.\n"
                    : "\nNo problems found.\n",
              out);
    report_free(&all);
}

/* ---- JSON ---- */

static json_t *entry_json(const struct report *r, const struct report_entry *e, bool details)
{
    json_t *checks = json_array(), *nodes = json_array();
    for (int c = 0; c < DOCTOR_CHECKS; c++)
        if (e->checks >> c & 1) json_array_append_new(checks, json_string(doctor_checks[c].name));
    for (size_t i = 0; i < r->survey->count; i++)
        if (node_set_has(e->nodes, (uint32_t)i))
            json_array_append_new(nodes, json_integer(r->survey->node[i]->id));
    json_t *j = json_pack("{s:s, s:o, s:o}", "severity", severity_names[e->severity], "checks",
                          checks, "nodes", nodes);
    json_object_set_new(j, "id", json_string(e->id.text));
    json_object_set_new(j, "text", json_string(e->text));
    if (details) json_object_set_new(j, "detail", json_string(e->detail));
    if (details) json_object_set_new(j, "fix", json_string(e->fix));
    return j;
}

json_t *report_json(const struct report *r, bool details)
{
    struct report all = ordered(r);
    json_t *list = json_array();
    for (size_t i = 0; i < all.count; i++)
        json_array_append_new(list, entry_json(&all, &all.entry[i], details));
    report_free(&all);
    return list;
}
