/* synod job: submits, monitors and cancels map-reduce jobs. */
#include "cli/request.h"
#include "cli/commands.h"
#include "features/jobs/cli/job_print.h"
#include "features/jobs/cli/job_result.h"
#include "features/jobs/cli/job_run.h"
#include "features/jobs/cli/job_sample.h"

#include <stdio.h>
#include <string.h>

static const char usage[] =
    "usage: synod job run FILE.lua             Run a Lua map-reduce program over the keys\n"
    "       synod job query ARGUMENT ...       Run a built-in aggregate query\n"
    "       synod job status NAME              Show a job's state and progress\n"
    "       synod job list                     List the running jobs\n"
    "       synod job history                  List the jobs that have ended\n"
    "       synod job wait NAME                Show a job's progress until it ends\n"
    "       synod job result NAME              Print a finished job's result\n"
    "       synod job log NAME                 Print a job's events and log lines\n"
    "       synod job cancel NAME              Stop a job and discard its output\n"
    "       synod job forget NAME              Remove an ended job from the history\n\n"
    "Queries include COUNT, SUM FIELD f, TOP 10 FIELD f, GROUP AVG FIELD f BY g and\n"
    "QUANTILES. Add MATCH 'pkg:*' or TYPE hash to select keys. A job without --name is\n"
    "removed from the history once its result has been printed. See docs/how-to/jobs.md.\n";

#define ROWS_DEFAULT 20

struct job_command {
    const char *typed; /* The command's name, for usage errors. */
    char at[OPTION_ADDRESS_MAX];
    struct job_request request;
    uint64_t rows, timeout_s, sample;
    bool json;
    int arg_count;
    char **arg;
};

/* ---- run and query ---- */

/* Returns the stream for progress bars. With --json, stdout must contain only the JSON. */
static FILE *progress_stream(const struct job_command *q)
{
    return q->json ? stderr : stdout;
}

/* Prints the result of a job with --into, which writes keys instead of returning rows. */
static void print_into_result(const struct job_command *q)
{
    const struct client_reply note[2] = {{.type = CLIENT_BULK, .text = BYTES("into")},
                                         {.type = CLIENT_BULK, .text = bytes_str(q->request.into)}};
    const struct client_reply none = {.type = CLIENT_ARRAY};
    const struct client_reply notes = {.type = CLIENT_ARRAY, .count = 2, .items = note};
    SCOPED_BUF text = {0};
    if (q->json) {
        struct job_result_printer printer = {stdout, .json = true};
        job_result_print_page(&printer, &(struct job_result){&none, &notes});
        return job_result_print_end(&printer, false);
    }
    job_result_text(note[1].text, &text);
    printf("the result is in the keys that begin with '%.*s'\n", (int)text.size,
           (const char *)text.data);
}

/* Submits the job, waits for it and prints its result. After success, a job with a generated name
 * is removed from the history. */
static int submit_and_show(const struct job_command *q, const struct job_args *args)
{
    struct retry_client client;
    char name[JOB_VIEW_NAME_MAX];
    struct bytes typed = job_args_name(args);
    if (typed.size >= sizeof name)
        return cli_usage(q->typed, "a job name can have at most %zu bytes", sizeof name - 1);
    snprintf(name, sizeof name, "%.*s", (int)typed.size, (const char *)typed.data);
    if (!retry_client_open(&client, q->at)) return EXIT_FAILED;

    int status = job_run_submit(&client, args);
    struct job_watch watch = {.name = name, .progress_out = progress_stream(q)};
    if (status == EXIT_DONE) fprintf(watch.progress_out, "job %s\n", name);
    if (status == EXIT_DONE) status = job_run_watch(&client, &watch);
    if (status == EXIT_DONE && q->request.into)
        print_into_result(q);
    else if (status == EXIT_DONE)
        status = job_run_show(&client, name, q->rows, q->json);
    if (status == EXIT_DONE && !q->request.name) status = job_run_forget(&client, name);
    retry_client_close(&client);
    return status;
}

static int verb_run(const struct job_command *q)
{
    struct job_args args;
    int status = job_args_from_file(&args, q->typed, &q->request, q->arg[0]);
    if (status == EXIT_DONE)
        status = q->sample ? job_sample(q->at, &args, q->arg[0], (uint32_t)q->sample)
                           : submit_and_show(q, &args);
    job_args_free(&args);
    return status;
}

static int verb_query(const struct job_command *q)
{
    struct job_args args;
    int status = job_args_from_query(&args, q->typed, &q->request, q->arg_count, q->arg);
    if (status == EXIT_DONE) status = submit_and_show(q, &args);
    job_args_free(&args);
    return status;
}

/* ---- inspecting and ending jobs ---- */

static int show_status(const struct job_command *q, struct retry_client *client)
{
    struct job_view v;
    const struct client_reply *r = retry_client_call_job(client, "STATUS", q->arg[0]);
    if (!r || !job_view_read(r, &v)) return job_run_report_error(r, q->arg[0]);
    if (q->json)
        job_print_json(r, stdout);
    else
        job_print(&v, stdout);
    return v.logged && !q->json ? job_run_print_log(client, q->arg[0], true, stdout) : EXIT_DONE;
}

static int show_list(const struct job_command *q, struct retry_client *client, const char *verb)
{
    const struct client_reply *r = retry_client_call_job(client, verb, NULL);
    if (!r || r->type != CLIENT_ARRAY) return job_run_report_error(r, verb);
    if (q->json)
        job_print_json(r, stdout);
    else if (!job_print_list(r, stdout))
        return cli_fail("cannot parse the node's list of jobs; check that the node runs the same "
                        "version as this program");
    return EXIT_DONE;
}

static int show_live(const struct job_command *q, struct retry_client *client)
{
    return show_list(q, client, "LIST");
}

static int show_history(const struct job_command *q, struct retry_client *client)
{
    return show_list(q, client, "HISTORY");
}

static int show_log(const struct job_command *q, struct retry_client *client)
{
    return job_run_print_log(client, q->arg[0], false, stdout);
}

static int change(const struct job_command *q, struct retry_client *client, const char *verb,
                  const char *outcome)
{
    const struct client_reply *r = retry_client_call_job(client, verb, q->arg[0]);
    if (!r || r->type != CLIENT_STATUS) return job_run_report_error(r, q->arg[0]);
    printf("job %s %s\n", q->arg[0], outcome);
    return EXIT_DONE;
}

static int cancel(const struct job_command *q, struct retry_client *client)
{
    return change(q, client, "CANCEL", "is being cancelled");
}

static int forget(const struct job_command *q, struct retry_client *client)
{
    return change(q, client, "FORGET", "is removed from the history");
}

static int wait_for_end(const struct job_command *q, struct retry_client *client)
{
    struct job_watch watch = {
        .name = q->arg[0], .progress_out = stdout, .timeout_ms = q->timeout_s * 1000};
    return job_run_watch(client, &watch);
}

static int show_result(const struct job_command *q, struct retry_client *client)
{
    return job_run_show(client, q->arg[0], q->rows, q->json);
}

/* ---- verbs ---- */

static const struct verb {
    const char *name, *takes; /* The arguments, for error messages. */
    int args_min, args_max;
    /* Exactly one of the two functions is set. `run` opens its own connection. */
    int (*run)(const struct job_command *q);
    int (*run_connected)(const struct job_command *q, struct retry_client *client);
} verbs[] = {
    {"run", "one Lua file", 1, 1, verb_run, NULL},
    {"query", "a query, such as COUNT MATCH 'pkg:*'", 1, JOB_ARGS_MAX, verb_query, NULL},
    {"status", "one job name", 1, 1, NULL, show_status},
    {"list", "no arguments", 0, 0, NULL, show_live},
    {"history", "no arguments", 0, 0, NULL, show_history},
    {"log", "one job name", 1, 1, NULL, show_log},
    {"cancel", "one job name", 1, 1, NULL, cancel},
    {"wait", "one job name", 1, 1, NULL, wait_for_end},
    {"result", "one job name", 1, 1, NULL, show_result},
    {"forget", "one job name", 1, 1, NULL, forget},
};

static const struct option_rule rules[] = {
    {"--name --match --type --db --snapshot --limit", "run query"},
    {"--arg --sample --into --as --replace --partitions --tasks --combine --reduce", "run"},
    {"--rows", "run query result", .excludes = "--json --into"},
    {"--json", "run query status list history result"},
    {"--timeout", "wait"},
    {"--as --replace", "--into"},
    {"--name --snapshot --as --replace --partitions --rows --json", .excludes = "--sample"},
    {"--match --type --snapshot", .excludes = "--tasks"},
    {0},
};

static int parse(struct job_command *q, int argc, char **argv, int *count)
{
    struct job_request *r = &q->request;
    const struct option table[] = {
        ADMIN_OPTION_AT(q->at),
        {"name", OPTION_TEXT, &r->name, .value = "NAME",
         .help = "The job's name. A named job stays in the history after it ends. Default: a "
                 "generated name."},
        {"match", OPTION_TEXT, &r->match, .value = "PATTERN",
         .help = "Read only keys that match this glob pattern, as in KEYS. Default: all keys."},
        {"type", OPTION_TEXT, &r->type, .value = "TYPE",
         .help = "Read only keys of this type: string, hash, list, set, zset, stream or json. "
                 "Default: all types."},
        {"db", OPTION_NUMBER, &r->db, 0, 63, .value = "N", .given = &r->has_db,
         .help = "The database to read, and to write with --into. Default: 0."},
        {"snapshot", OPTION_TEXT, &r->snapshot, .value = "ID",
         .help =
             "Read this existing database snapshot. Default: the job creates its own snapshot."},
        {"limit", OPTION_LIST, &r->limits, .value = "NAME=VALUE",
         .help = "Set a resource limit; may be repeated. The limits time and cpu are durations. "
                 "The limits memory, spill and output are sizes (a bare number is in bytes). "
                 "Default: time=1h, cpu=10m, memory=256mb, spill=16gb, output=16gb."},
        {"arg", OPTION_LIST, &r->arguments, .value = "NAME=VALUE",
         .help = "Pass a string to the program, which reads it as ARGS.NAME; may be repeated. "
                 "Default: none."},
        {"sample", OPTION_NUMBER, &q->sample, 1, JOB_SAMPLE_KEYS_MAX, .value = "N",
         .help = "Try the program on N keys on this machine, and print what each function "
                 "receives and emits. Writes nothing. Default: run the job."},
        {"into", OPTION_TEXT, &r->into, .value = "PREFIX",
         .help = "Store the result atomically in keys that begin with PREFIX. Default: print the "
                 "result."},
        {"as", OPTION_TEXT, &r->as, .value = "string|json|hash",
         .help = "The type of the stored keys. For json, each value must be a table, a number, a "
                 "boolean or JSON text. For hash, it must be a table with string keys. Default: "
                 "string."},
        {"replace", OPTION_FLAG, &r->replace,
         .help = "Also delete all other keys that begin with the prefix, in the same transaction."},
        {"partitions", OPTION_NUMBER, &r->partitions, 1, 1024, .value = "N",
         .help = "The number of reduce tasks. Default: 4."},
        {"tasks", OPTION_NUMBER, &r->tasks, 1, 16384, .value = "N",
         .help = "Read no keys, and call the program's task(i, n, emit) N times instead. Default: "
                 "map over the keys."},
        {"combine", OPTION_TEXT, &r->combine, .value = "sum|min|max",
         .help = "Use a built-in combiner. Default: the program's combine function."},
        {"reduce", OPTION_TEXT, &r->reduce, .value = "sum|count|min|max",
         .help = "Use a built-in reducer. Default: the program's reduce function."},
        {"rows", OPTION_NUMBER, &q->rows, 0, UINT32_MAX, .value = "N",
         .help = "The most rows to print in the table. Default: 20."},
        {"json", OPTION_FLAG, &q->json,
         .help = "Print JSON on standard output. Progress goes to standard error."},
        {"timeout", OPTION_NUMBER, &q->timeout_s, 1, 1000000, .value = "DURATION",
         .unit = QUANTITY_SECONDS,
         .help = "Exit with an error after this time; the job keeps running. Default: no timeout."},
        {0},
    };
    const struct options options = {
        usage, table, .rules = rules,
        .subcommands = "run query status list history wait result log cancel forget"};
    return options_parse(&options, argc, argv, count);
}

static int cmd_job(int argc, char **argv)
{
    struct job_command q = {.typed = argv[0], .rows = ROWS_DEFAULT, .arg = argv + 2};
    struct retry_client client;
    int count, status = parse(&q, argc, argv, &count);
    if (status != EXIT_DONE) return status;
    const struct verb *v = verbs;
    while (strcmp(v->name, argv[1]) != 0) v++;
    q.arg_count = count - 1;
    if (q.arg_count < v->args_min || q.arg_count > v->args_max)
        return cli_usage(argv[0], "%s takes %s", v->name, v->takes);
    if (v->run) return v->run(&q);
    if (!retry_client_open(&client, q.at)) return EXIT_FAILED;
    status = v->run_connected(&q, &client);
    retry_client_close(&client);
    return status;
}

static const struct subcommand job_subcommand = {
    "job", cmd_job, HELP_DATA, "Run map-reduce jobs and aggregate queries inside the cluster",
    .before = "lock"};
EXTENSION_ADD(subcommands, job_subcommand);
