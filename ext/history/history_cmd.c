/* synod history: prints the outages, errors and events that the nodes have recorded. */
#include "features/backup/cli/backup_args.h"
#include "base/date.h"
#include "cli/clock.h"
#include "cli/commands.h"
#include "cli/request.h"

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>

#define STEPS        900 /* the resolution of the times of errors */
#define METRICS_ROWS 24
#define TEXT_COLUMN  55 /* where the text of an incident begins */

static const char usage[] =
    "usage: synod history [--since TIME] [--until TIME] [options]\n\n"
    "Prints the outages, errors and events that the reachable nodes have recorded. Each node\n"
    "keeps a week. The command needs no majority. TIME is a duration before now such as 12h, a\n"
    "date and time with a zone such as 2026-03-01T03:00:00Z, or a Unix time.\n";

struct history_args {
    char at[OPTION_ADDRESS_MAX];
    int64_t from_ms, to_ms;
    uint64_t node;
    bool metrics, json;
};

static int64_t number(const json_t *object, const char *name)
{
    return json_integer_value(json_object_get(object, name));
}

static const char *text(const json_t *object, const char *name)
{
    const char *value = json_string_value(json_object_get(object, name));
    return value ? value : "";
}

static const char *format_duration(int64_t ms, char out[DATE_SIZE])
{
    int s = (int)((ms + 500) / 1000);
    if (s < 120) {
        snprintf(out, DATE_SIZE, "%d s", s);
        return out;
    }
    if (s < 7200) {
        snprintf(out, DATE_SIZE, "%d min", (s + 30) / 60);
        return out;
    }
    snprintf(out, DATE_SIZE, "%.1f h", s / 3600.0);
    return out;
}

/* ---- the lists of all nodes ---- */

struct entry {
    int64_t time_ms, node;
    size_t order;
    const json_t *item;
};

static int compare_entries(const void *a, const void *b)
{
    const struct entry *x = a, *y = b;
    if (x->time_ms != y->time_ms) return x->time_ms < y->time_ms ? -1 : 1;
    return (x->order > y->order) - (x->order < y->order);
}

static void print_period(const struct entry *e)
{
    char time[DATE_SIZE], duration[DATE_SIZE];
    bool earlier = json_is_true(json_object_get(e->item, "began_earlier"));
    bool continues = json_is_true(json_object_get(e->item, "continues"));
    printf("  %s  %7s  node %-2lld %-13s  %s%s%s\n", date_format(e->time_ms, DATE_UTC, time),
           format_duration(number(e->item, "to_ms") - e->time_ms, duration), (long long)e->node,
           text(e->item, "kind"), text(e->item, "text"), earlier ? " (began earlier)" : "",
           continues ? " (continues)" : "");
    const json_t *client = json_object_get(e->item, "client");
    if (*text(client, "address"))
        printf("%*sclient addr=%s name=%s user=%s lib=%s\n", TEXT_COLUMN, "",
               text(client, "address"), text(client, "name"), text(client, "user"),
               text(client, "library"));
    if (strcmp(text(e->item, "level"), "advice") == 0)
        printf("%*sthis is only advice, because it may be intended\n", TEXT_COLUMN, "");
    if (number(e->item, "episodes") > 1)
        printf("%*sthis is the worst of %lld episodes\n", TEXT_COLUMN, "",
               (long long)number(e->item, "episodes"));
}

static void print_event(const struct entry *e)
{
    char time[DATE_SIZE];
    printf("  %s  node %-2lld %-7s  %s\n", date_format(e->time_ms, DATE_UTC, time),
           (long long)e->node, text(e->item, "kind"), text(e->item, "text"));
}

/* Prints the arrays `list` of all reports, merged in the order of their member `time`. */
static void print_merged(const json_t *reports, const char *list, const char *time,
                         void (*print)(const struct entry *e))
{
    SCOPED_BUF all = {0};
    size_t count = 0, i, k;
    json_t *report, *item;
    json_array_foreach(reports, i, report)
    {
        json_array_foreach(json_object_get(report, list), k, item)
        {
            struct entry e = {number(item, time), number(report, "node"), count++, item};
            buf_append(&all, &e, sizeof e);
        }
    }
    struct entry *entries = (void *)all.data;
    count ? qsort(entries, count, sizeof *entries, compare_entries) : (void)puts("  none");
    for (i = 0; i < count; i++) print(&entries[i]);
}

static void print_errors(const json_t *reports)
{
    bool any = false;
    size_t i, step;
    const char *code;
    json_t *report, *counts, *count;
    json_array_foreach(reports, i, report)
    {
        json_object_foreach(json_object_get(report, "errors"), code, counts)
        {
            int64_t total = 0, first_ms = 0, last_ms = 0, step_ms = number(report, "step_ms");
            char first[DATE_SIZE], last[DATE_SIZE];
            json_array_foreach(counts, step, count)
            {
                if (!json_integer_value(count)) continue;
                last_ms = number(report, "from_ms") + (int64_t)step * step_ms;
                if (!total) first_ms = last_ms;
                total += json_integer_value(count);
            }
            printf("  node %-2lld %-12s %9lld  between %s and %s\n",
                   (long long)number(report, "node"), code, (long long)total,
                   date_format(first_ms, DATE_UTC, first),
                   date_format(last_ms + step_ms, DATE_UTC, last));
            any = true;
        }
    }
    if (!any) puts("  none");
}

/* ---- metrics ---- */

static double value_at(const json_t *series, const char *name, size_t step)
{
    return json_number_value(json_array_get(json_object_get(series, name), step));
}

static void print_metrics(const json_t *report)
{
    const json_t *s = json_object_get(report, "series");
    bool began = number(report, "oldest_ms") <= number(report, "from_ms");
    printf("\nNode %lld\n  %-19s %9s %8s %8s %6s %9s %9s %8s %8s\n",
           (long long)number(report, "node"), "TIME", "CMDS/S", "ERRORS", "P99 MS", "CPU %",
           "MEM MB", "FREE MB", "SYNC MS", "NET KB/S");
    for (size_t i = 0; i < json_array_size(json_object_get(s, "covered_ms")); i++) {
        char time[DATE_SIZE];
        double ms = value_at(s, "covered_ms", i), errors = 0;
        const char *code;
        json_t *counts;
        date_format(number(report, "from_ms") + (int64_t)i * number(report, "step_ms"), DATE_UTC,
                    time);
        if (ms <= 0) {
            if (began) printf("  %s %9s\n", time, "no data");
            continue;
        }
        json_object_foreach(json_object_get(report, "errors"), code, counts) errors +=
            json_number_value(json_array_get(counts, i));
        began = true;
        double net = value_at(s, "client_in_bytes", i) + value_at(s, "client_out_bytes", i) +
                     value_at(s, "peer_in_bytes", i) + value_at(s, "peer_out_bytes", i);
        printf("  %s %9.0f %8.0f %8.1f %6.1f %9.0f %9.0f %8.1f %8.0f\n", time,
               value_at(s, "commands", i) * 1000 / ms, errors,
               value_at(s, "latency_p99_us", i) / 1000, value_at(s, "cpu_us", i) / 10 / ms,
               value_at(s, "memory_bytes", i) / 1e6, value_at(s, "disk_free_bytes", i) / 1e6,
               value_at(s, "sync_p99_us", i) / 1000, net / ms);
    }
}

/* ---- the command ---- */

static void print_limits(const struct history_args *a, const json_t *report)
{
    char time[DATE_SIZE];
    long long node = number(report, "node");
    long long omitted = number(report, "events_omitted") + number(report, "periods_omitted");
    if (number(report, "oldest_ms") > a->from_ms)
        printf("The history of node %lld begins at %s.\n", node,
               date_format(number(report, "oldest_ms"), DATE_UTC, time));
    if (omitted)
        printf("Node %lld has %lld earlier entries; choose a shorter range.\n", node, omitted);
    if (*text(report, "error"))
        printf("Node %lld cannot write its history: %s.\n", node, text(report, "error"));
}

static void print_reports(const struct history_args *a, const json_t *reports)
{
    char from[DATE_SIZE], to[DATE_SIZE];
    printf("From %s to %s UTC\n", date_format(a->from_ms, DATE_UTC, from),
           date_format(a->to_ms, DATE_UTC, to));
    for (size_t i = 0; i < json_array_size(reports); i++)
        print_limits(a, json_array_get(reports, i));
    if (a->metrics) {
        for (size_t i = 0; i < json_array_size(reports); i++)
            print_metrics(json_array_get(reports, i));
        return;
    }
    puts("\nIncidents");
    print_merged(reports, "periods", "from_ms", print_period);
    puts("\nError replies");
    print_errors(reports);
    puts("\nEvents");
    print_merged(reports, "events", "time_ms", print_event);
}

/* Appends the node's report, or prints why there is none. Returns false if the other nodes need not
 * be tried. */
static bool fetch_report(struct client *c, const struct history_args *a, int64_t node,
                         json_t *reports)
{
    int64_t step_ms =
        ((a->to_ms - a->from_ms - 1) / (a->metrics ? METRICS_ROWS : STEPS) / 1000 + 1) * 1000;
    const struct client_reply *r =
        admin_call(c, "SYNOD HISTORY FROM %lld TO %lld STEP %lld NODE %lld", (long long)a->from_ms,
                   (long long)a->to_ms, (long long)step_ms, (long long)node);
    if (!r) return false;
    if (r->type == CLIENT_ERROR) {
        admin_report_error(r);
        return bytes_starts_with(r->text, "ERR node ") || error_code_of(r->text) == ERROR_TRYAGAIN;
    }
    json_t *report = json_loadb((const char *)r->text.data, r->text.size, 0, NULL);
    if (!report) cli_fail("node %lld sent a malformed history", (long long)node);
    (void)json_array_append_new(reports, report);
    return true;
}

static int run(const struct history_args *a)
{
    json_t *status = NULL;
    struct client *c = admin_connect(a->at);
    if (!c || (!a->node && !admin_fetch_status(&c, a->at, &status))) {
        client_free(c);
        return EXIT_FAILED;
    }
    json_t *reports = json_array();
    if (a->node) (void)fetch_report(c, a, (int64_t)a->node, reports);
    STATUS_EACH (n, status, "nodes") {
        if (!status_flag(n, "up"))
            cli_fail("node %lld is unreachable, so its history is missing", status_number(n, "id"));
        else if (!fetch_report(c, a, status_number(n, "id"), reports))
            break;
    }
    bool any = json_array_size(reports);
    if (any && a->json) {
        json_dumpf(reports, stdout, JSON_COMPACT);
        putchar('\n');
    }
    if (any && !a->json) print_reports(a, reports);
    json_decref(reports);
    json_decref(status);
    client_free(c);
    return any ? EXIT_DONE : EXIT_FAILED;
}

static bool parse_time(const char *given, int64_t now_ms, int64_t *ms)
{
    char ago[64];
    snprintf(ago, sizeof ago, "%s ago", given);
    return (backup_time_parse(given, now_ms, ms) || backup_time_parse(ago, now_ms, ms)) && *ms > 0;
}

static int cmd_history(int argc, char **argv)
{
    int64_t now_ms = clock_wall_ms();
    struct history_args a = {.to_ms = now_ms};
    const char *since = "24h", *until = NULL;
    const struct option table[] = {
        ADMIN_OPTION_AT(a.at),
        {"since", OPTION_TEXT, &since, .value = "TIME", .help = "The start. Default: 24h."},
        {"until", OPTION_TEXT, &until, .value = "TIME", .help = "The end. Default: now."},
        {"node", OPTION_NUMBER, &a.node, 1, UINT16_MAX, .value = "ID",
         .help = "Show only the records of this node. Default: all nodes."},
        {"metrics", OPTION_FLAG, &a.metrics,
         .help = "Print a table of load, CPU, disk and network for each node instead."},
        {"json", OPTION_FLAG, &a.json, .help = "Print an array of the replies of SYNOD HISTORY."},
        {0},
    };
    int status = options_parse(&(struct options){usage, table}, argc, argv, NULL);
    if (status != EXIT_DONE) return status;
    if (!parse_time(since, now_ms, &a.from_ms) || (until && !parse_time(until, now_ms, &a.to_ms)))
        return cli_usage(argv[0], "give a time as 12h, or as 2026-03-01T03:00:00Z");
    if (a.from_ms >= a.to_ms) return cli_usage(argv[0], "--since must be earlier than --until");
    return run(&a);
}

static const struct subcommand history_subcommand = {
    "history", cmd_history, HELP_MONITOR,
    "Show the outages, errors, events and metrics of the last week"};
EXTENSION_ADD(subcommands, history_subcommand);
