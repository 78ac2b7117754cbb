/* Prints docs/reference/info.md or docs/reference/metrics.md from the table in info_fields.c.
 * tools/reference writes and checks those pages with this program.
 *
 * Usage: info_reference info|metrics */
#include "node/frontend/report/info_fields.h"

#include <stdio.h>

#define GENERATED                                                                                  \
    "This page is generated from `src/node/frontend/report/info_fields.c` by `tools/reference`. "  \
    "Do not\nedit it by hand.\n\n"

static const char info_intro[] =
    "# INFO fields\n\n" GENERATED "`INFO [section ...]` reports on the node that receives the "
    "command, not on the whole cluster.\n"
    "Without an argument it returns all sections except Commandstats and Latencystats; `INFO all`\n"
    "includes those too. Fields that Redis also has keep their Redis names. Many fields are also\n"
    "[Prometheus metrics](metrics.md).\n\n"
    "A **counter** only grows. It starts at 0 when the node starts. `CONFIG RESETSTAT` resets "
    "most\n"
    "counters in INFO, but not in the metrics, the history or the console.\n"
    "A **gauge** can rise and fall. **Text** is a string, an id, a constant or a list of\n"
    "`name=value` pairs.\n";

static const char metrics_intro[] =
    "# Metrics\n\n" GENERATED
    "A node that was started with `--http HOST:PORT` serves these metrics at `/metrics` in the\n"
    "Prometheus text format. Each node reports its own values, so scrape every node. The names "
    "that\n"
    "start with `redis_` are those of redis_exporter, so that its dashboard works with synod. A "
    "metric\n"
    "that names an [INFO field](info.md) has the value of that field, converted to the metric's "
    "unit.\n\n"
    "[Monitor a cluster](../how-to/monitor.md) explains the [alert rules](../../deploy/alerts.yml) "
    "and\n"
    "the [Grafana dashboard](../../deploy/grafana.json).\n";

/* Prints a table cell with a name in code font. NULL gives an empty cell. */
static void print_name(const char *name)
{
    if (name) printf(" `%s`", name);
    printf(" |");
}

/* Prints a paragraph, wrapped at 100 columns. */
static void print_paragraph(const char *text)
{
    while (strlen(text) > 100) {
        const char *space = memrchr(text, ' ', 101);
        printf("%.*s\n", (int)(space - text), text);
        text = space + 1;
    }
    printf("%s\n\n", text);
}

static void print_info(void)
{
    fputs(info_intro, stdout);
    for (const struct info_field *f = info_fields; f->type != INFO_END; f++) {
        if (f->type == INFO_SECTION) {
            printf("\n## %s\n\n", f->name);
            print_paragraph(f->description);
            puts("| Field | Type | Unit | Description |\n|---|---|---|---|");
        } else if (f->name) {
            printf("| `%s` | %s | %s | %s |\n", f->name, info_type_names[f->type],
                   info_units[f->unit].in_info, f->description);
        }
    }
}

static void print_metrics(void)
{
    const char *section = NULL; /* a heading that is not printed yet */
    fputs(metrics_intro, stdout);
    for (const struct info_field *f = info_fields; f->type != INFO_END; f++) {
        if (f->type == INFO_SECTION) section = f->name;
        if (!f->metric) continue;
        if (section)
            printf("\n## %s\n\n| Metric | Type | Unit | Description | INFO field |\n"
                   "|---|---|---|---|---|\n",
                   section);
        section = NULL;
        printf("| `%s` | %s | %s | %s", f->metric, info_type_names[f->type],
               info_units[f->unit].in_metric, f->description);
        if (f->labels) printf(" Labels: %s.", f->labels);
        printf(" |");
        print_name(f->name);
        putchar('\n');
    }
}

int main(int argc, char **argv)
{
    if (argc == 2 && strcmp(argv[1], "info") == 0) {
        print_info();
    } else if (argc == 2 && strcmp(argv[1], "metrics") == 0) {
        print_metrics();
    } else {
        fputs("usage: info_reference info|metrics\n", stderr);
        return 2;
    }
    return fflush(stdout) != 0;
}
