/* Prints docs/reference/metrics.md from the table in info_fields.c. tools/reference writes and
 * checks that page with this program. */
#include "node/report/info_fields.h"

#include <stdio.h>

static const char *const intro[] = {
    "# INFO fields and metrics",
    "This page is generated from `src/node/report/info_fields.c` and the extensions' tables by "
    "`tools/reference`. "
    "Do not edit it by hand.",
    "Each node reports its own figures, through `INFO [section ...]` and, with `--http HOST:PORT`, "
    "at `/metrics` for [Prometheus](../how-to/monitor.md). A plain `INFO` omits Commandstats and "
    "Latencystats. Figures that Redis or redis_exporter also has keep their names.",
    "The tables give the unit of the INFO field. A metric has times in seconds and shares as "
    "ratios, and its labels are in braces. A **counter** starts at 0 with the node; "
    "`CONFIG RESETSTAT` resets most counters, but only in INFO. A **gauge** can rise and fall.",
};

/* Prints a paragraph, wrapped at 100 columns. */
static void print_paragraph(const char *text)
{
    while (strlen(text) > 100) {
        const char *space = memrchr(text, ' ', 101);
        printf("%.*s\n", (int)(space - text), text);
        text = space + 1;
    }
    printf("%s\n", text);
}

static void print_row(const struct info_field *f)
{
    const char *unit = f->name ? info_units[f->unit].in_info : info_units[f->unit].in_metric;
    printf("|");
    if (f->name) printf(" `%s`", f->name);
    printf(" |");
    if (f->metric && f->labels)
        printf(" `%s{%s}`", f->metric, f->labels);
    else if (f->metric)
        printf(" `%s`", f->metric);
    printf(" | %s%s%s | %s |\n", info_type_names[f->type], *unit ? ", " : "", unit, f->description);
}

int main(void)
{
    for (size_t i = 0; i < sizeof intro / sizeof *intro; i++) {
        if (i) putchar('\n');
        print_paragraph(intro[i]);
    }
    INFO_FIELD_FOR_EACH (f) {
        if (f->type == INFO_SECTION) {
            printf("\n## %s\n\n", f->name);
            print_paragraph(f->description);
            puts("\n| INFO field | Metric | Type | Description |\n|---|---|---|---|");
        } else {
            print_row(f);
        }
    }
    return fflush(stdout) != 0;
}
