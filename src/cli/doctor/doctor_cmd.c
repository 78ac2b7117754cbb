/* synod doctor: surveys a running cluster, checks it, and prints what to fix. */
#include "cli/commands.h"
#include "cli/doctor/report.h"

#include <errno.h>

static const char usage[] =
    "usage: synod doctor [--at HOST:PORT] [--bundle FILE] [options]\n\n"
    "Checks all nodes of a running cluster and prints what to fix, most urgent first. It changes\n"
    "nothing and needs no majority.\n\n"
    "Exits with 1 for a critical problem, otherwise with 3 for a warning, otherwise with 4 if a\n"
    "check is incomplete, and otherwise with 0.\n";

static int parse_skipped(const char *command, const struct option_list *names, uint32_t *skipped)
{
    for (size_t i = 0; i < names->count; i++) {
        struct suggestion nearest = {.typed = bytes_str(names->value[i])};
        int c = 0;
        for (; c < DOCTOR_CHECKS && strcmp(doctor_checks[c].name, names->value[i]) != 0; c++)
            suggest_offer(&nearest, doctor_checks[c].name);
        if (c == DOCTOR_CHECKS) return cli_unknown(command, "check", &nearest);
        *skipped |= 1u << c;
    }
    return EXIT_DONE;
}

static int check_addresses(const char *command, const struct option_list *at)
{
    char address[OPTION_ADDRESS_MAX];
    int status = EXIT_DONE;
    for (size_t i = 0; i < at->count && status == EXIT_DONE; i++)
        status = option_set(command, "--at", &(struct option){"at", OPTION_ADDRESS, address},
                            at->value[i]);
    return status;
}

/* Closes `file`. Returns false after printing an error. */
static bool write_bundle(const struct report *r, FILE *file, const char *path)
{
    json_t *bundle = bundle_json(r);
    bool written = json_dumpf(bundle, file, JSON_INDENT(1)) == 0 && fputc('\n', file) != EOF;
    written &= fclose(file) == 0;
    json_decref(bundle);
    fflush(stdout);
    if (!written) return cli_fail("cannot write the bundle %s: %s", path, strerror(errno)), false;
    fprintf(stderr, "Wrote %s. It has node addresses and zones, but no keys, values or secrets.\n",
            path);
    return true;
}

static void print_json(const struct report *r)
{
    json_t *all = json_pack("{s:s, s:o}", "state",
                            status_count(r->survey->view, "nodes")
                                ? status_text(status_cluster(r->survey->view), "state")
                                : "unknown",
                            "findings", report_json(r, true));
    json_dumpf(all, stdout, JSON_INDENT(2));
    putchar('\n');
    json_decref(all);
}

static int run(const struct survey_options *o, uint32_t skipped, bool as_json, const char *path)
{
    struct survey survey;
    struct report report = {&survey, skipped};
    FILE *file = path ? fopen(path, "we") : NULL;
    if (path && !file)
        return cli_usage("synod doctor", "cannot create the bundle %s: %s", path, strerror(errno));
    survey_run(&survey, o);
    report_collect(&report);
    as_json ? print_json(&report) : report_print(&report, stdout);
    int status = report_exit_status(&report);
    if (file && !write_bundle(&report, file, path)) status = EXIT_USAGE;
    report_free(&report);
    survey_free(&survey);
    return status;
}

int cmd_doctor(int argc, char **argv)
{
    struct survey_options o = {0};
    struct option_list skip = {0};
    uint64_t timeout_ms = 3000;
    uint32_t skipped = 0;
    const char *bundle = NULL;
    bool as_json = false;
    const struct option table[] = {
        {"at", OPTION_LIST, &o.at, .value = "HOST:PORT", .variable = "SYNOD_AT",
         .help = "The client address of any node. Repeat it in case that node is down. Default: "
                 "SYNOD_AT, or else the running nodes of the cluster in ./synod-data, or else "
                 "127.0.0.1:7001 and "
                 "127.0.0.1:6379."},
        {"bundle", OPTION_TEXT, &bundle, .value = "FILE",
         .help = "Also write a JSON file for a bug report, with the findings and each node's "
                 "status, figures and history. It has no keys, values or secrets. Default: none."},
        {"skip", OPTION_LIST, &skip, .value = "CHECK",
         .help =
             "Leave out a check: tolerance, disk, backup, erasure, tokens, passwords, tls, "
             "config, clocks, sync, latency, errors, hot-keys, sharding, sites or clients. May be "
             "repeated. Default: none."},
        {"timeout", OPTION_NUMBER, &timeout_ms, 100, 600000, .value = "DURATION",
         .unit = QUANTITY_MILLISECONDS, .help = "How long to wait for each node. Default: 3s."},
        {"json", OPTION_FLAG, &as_json, .help = "Print the findings as JSON."},
        {0},
    };
    int status = options_parse(&(struct options){usage, table}, argc, argv, NULL);
    if (status == EXIT_DONE) status = parse_skipped(argv[0], &skip, &skipped);
    if (status == EXIT_DONE) status = check_addresses(argv[0], &o.at);
    o.timeout_ms = (uint32_t)timeout_ms;
    o.for_bundle = bundle != NULL;
    return status == EXIT_DONE ? run(&o, skipped, as_json, bundle) : status;
}
