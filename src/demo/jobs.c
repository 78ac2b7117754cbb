/* Demo step: computes over the loaded packages. Runs built-in queries and checks two of them
 * against the input. Then runs a Lua map-reduce job, kills the node that coordinates it (its
 * owner), and compares the result with that of awk. */
#include "cli/request.h"
#include "cli/clock.h"
#include "demo/demo.h"
#include "demo/example.h"
#include "cli/job/job_result.h"
#include "cli/job/job_run.h"

#include "base/array.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define RANKS      10
#define ROWS_SHOWN 12

/* ---- queries ---- */

static uint64_t count_records(const struct packages *p)
{
    return p->count;
}

static uint64_t sum_sizes(const struct packages *p)
{
    uint64_t sum = 0;
    for (size_t i = 0; i < p->count; i++) {
        struct package_field field[PACKAGE_FIELDS_MAX];
        size_t fields = package_fields(p->list[i].record, field);
        for (size_t f = 0; f < fields; f++) {
            int64_t size;
            if (bytes_equal(field[f].name, BYTES("Installed-Size")) &&
                bytes_to_i64(field[f].value, &size))
                sum += (uint64_t)size;
        }
    }
    return sum;
}

static const struct query {
    const char *args;
    /* computes the expected result from the input; NULL if the query is not checked */
    uint64_t (*expected)(const struct packages *p);
} queries[] = {
    {"COUNT", count_records},
    {"SUM FIELD Installed-Size", sum_sizes},
    {"TOP 10 FIELD Installed-Size", NULL},
    {"GROUP AVG FIELD Installed-Size BY Priority", NULL},
    {"QUANTILES FIELD Installed-Size", NULL},
};

static const struct client_reply *query_send(struct retry_client *l, const char *args)
{
    struct bytes argv[16] = {BYTES("JOB"), BYTES("RUN")};
    size_t count = 2;
    for (const char *at = args; *at;) {
        size_t size = strcspn(at, " ");
        argv[count++] = bytes_of(at, size);
        at += size + (at[size] == ' ');
    }
    argv[count++] = BYTES("MATCH");
    argv[count++] = BYTES("pkg:*");
    return retry_client_call(l, 0, count, argv);
}

static bool result_is_expected(const struct query *q, const struct packages *p,
                               const struct job_result *result)
{
    char expected[24];
    if (!q->expected) return true;
    snprintf(expected, sizeof expected, "%llu", (unsigned long long)q->expected(p));
    const struct client_reply *row = result->rows->items;
    if (result->rows->count == 1 && row->type == CLIENT_ARRAY && row->count &&
        bytes_equal(row->items[row->count - 1].text, bytes_str(expected)))
        return true;
    cli_fail("the query returned a wrong result: the input gives %s; keep the data directories and "
             "report this bug",
             expected);
    return false;
}

static void show_rows(struct demo *d, const struct job_result *result)
{
    SCOPED_BUF text = {0};
    job_result_table(result, ROWS_SHOWN, &text);
    for (size_t at = 0; at < text.size;) {
        size_t size = strcspn((char *)text.data + at, "\n");
        demo_print(d, "  %.*s", (int)size, (char *)text.data + at);
        at += size + 1;
    }
}

static bool query_run(struct demo *d, struct retry_client *l, const struct query *q)
{
    struct job_result result;
    uint64_t began = clock_ns();
    const struct client_reply *r = query_send(l, q->args);
    double seconds = (double)(clock_ns() - began) / 1e9;
    if (!r || !job_result_read(r, &result)) return job_run_report_error(r, q->args) == EXIT_DONE;
    if (!result_is_expected(q, &d->packages, &result)) return false;
    if (q->expected)
        demo_print(d, "JOB RUN %s -> %llu, matching the input (%.2f s)", q->args,
                   (unsigned long long)q->expected(&d->packages), seconds);
    else
        demo_print(d, "JOB RUN %s -> %zu rows (%.2f s)", q->args, result.rows->count, seconds);
    if (d->verbose && !q->expected) show_rows(d, &result);
    return true;
}

static bool run_queries(struct demo *d, struct retry_client *l)
{
    bool good = true;
    demo_step(d, DEMO_JOBS);
    for (size_t i = 0; i < COUNT_OF(queries) && good; i++) good = query_run(d, l, &queries[i]);
    return good;
}

/* ---- map-reduce ---- */

struct rank {
    char name[200];
    uint64_t count;
};

struct ranking {
    struct rank rank[RANKS];
    size_t count;
};

struct owner_kill { /* state for killing the job's owner during the map phase */
    struct demo *d;
    bool done;
};

static unsigned owner_number(const struct demo *d, int64_t id)
{
    struct cluster_status o;
    struct client *c = demo_connect(d->loader.address[0]);
    unsigned n = 0;
    if (c && admin_fetch_status(&c, d->loader.address[0], &o)) {
        n = demo_node_number(d, &o, id);
        status_free(&o);
    }
    client_free(c);
    return n;
}

static bool kill_owner_during_map(void *ctx, const struct job_view *v)
{
    struct owner_kill *m = ctx;
    demo_progress(m->d, (size_t)(v->maps_done + v->reduces_done),
                  (size_t)(v->maps + v->reduces) + 1, "%s", v->state);
    bool in_map_phase = strcmp(v->state, "map") == 0 && v->maps_done * 8 >= v->maps && v->owner;
    if (m->done || !in_map_phase) return true;
    m->done = true;
    unsigned n = owner_number(m->d, v->owner);
    if (!n) {
        cli_fail("cannot kill the owner of job %s: node id %lld was not started by the demo",
                 v->name, (long long)v->owner);
        return false;
    }
    m->d->victim = n;
    demo_print(m->d, "Killed node %u, the job's coordinator. It is restarted after the job.", n);
    return demo_kill(m->d, n);
}

/* Parses the job's result rows, such as (" 1 libc6", "21815"). Returns false if a row has another
 * form or there is none. */
static bool ranking_of_rows(struct ranking *out, const struct client_reply *rows)
{
    *out = (struct ranking){0};
    for (size_t i = 0; i < rows->count && i < RANKS; i++) {
        const struct client_reply *row = &rows->items[i];
        char key[256];
        int rank, from = 0;
        int64_t count;
        if (row->type != CLIENT_ARRAY || row->count != 2 || row->items[0].text.size >= sizeof key ||
            !bytes_to_i64(row->items[1].text, &count))
            return false;
        snprintf(key, sizeof key, "%.*s", (int)row->items[0].text.size,
                 (const char *)row->items[0].text.data);
        if (sscanf(key, "%d %n", &rank, &from) != 1 || rank != (int)i + 1) return false;
        struct rank *r = &out->rank[out->count++];
        snprintf(r->name, sizeof r->name, "%.199s", key + from);
        r->count = (uint64_t)count;
    }
    return out->count > 0;
}

static bool rank_by_job(struct demo *d, struct retry_client *l, struct ranking *out,
                        double *seconds)
{
    struct job_args args;
    char path[EXAMPLE_PATH_MAX];
    struct job_request q = {.match = "pkg:*", .type = "hash", .partitions = 1};
    struct owner_kill owner_kill = {.d = d};
    struct job_result result;
    if (!example_find("jobs/top_dependencies.lua", path))
        return cli_fail("cannot find examples/jobs/top_dependencies.lua; run the demo from the "
                        "source tree") == EXIT_DONE;
    demo_print(d, "A Lua map-reduce job now finds the packages that most others depend on.");
    uint64_t began = clock_ns();
    bool good = job_args_from_file(&args, "synod-demo", &q, path) == EXIT_DONE &&
                job_run_submit(l, &args) == EXIT_DONE;
    /* The demo draws its own progress bar. */
    FILE *discard = fopen("/dev/null", "we");
    progress_begin(&d->bar, stdout, "computing");
    struct job_watch w = {.name = args.name,
                          .progress_out = discard ? discard : stdout,
                          .on_poll = kill_owner_during_map,
                          .ctx = &owner_kill};
    good = good && job_run_watch(l, &w) == EXIT_DONE;
    progress_end(&d->bar, false);
    if (discard) fclose(discard);
    *seconds = (double)(clock_ns() - began) / 1e9;
    const struct client_reply *r = good ? job_run_result(l, args.name) : NULL;
    good = r && job_result_read(r, &result);
    if (good && !ranking_of_rows(out, result.rows))
        good = cli_fail(
                   "the job's result is not a ranking; check examples/jobs/top_dependencies.lua") ==
               EXIT_DONE;
    if (good && !owner_kill.done)
        demo_print(d, "The job finished too quickly for a node to be killed during it.");
    good = good && job_run_forget(l, args.name) == EXIT_DONE;
    job_args_free(&args);
    return good;
}

/* Writes the loaded records to `path` for awk, because the output of apt-cache exists only in
 * memory. */
static bool file_write(const struct demo *d, const char *path)
{
    FILE *out = fopen(path, "we");
    bool good = out && fwrite(d->packages.text.data, 1, d->packages.text.size, out) ==
                           d->packages.text.size;
    if (out && fclose(out) != 0) good = false;
    if (!good) cli_fail("cannot write %s; check the free disk space", path);
    return good;
}

static bool rank_by_awk(struct demo *d, struct ranking *out, double *seconds)
{
    char program[EXAMPLE_PATH_MAX], file[CLUSTER_DIR_MAX + 32];
    char command[sizeof program + sizeof file + 100], line[256];
    snprintf(file, sizeof file, "%s/packages", d->cluster.dir);
    if (!example_find("jobs/top_dependencies.awk", program))
        return cli_fail("cannot find examples/jobs/top_dependencies.awk; run the demo from the "
                        "source tree") == EXIT_DONE;
    if (!file_write(d, file)) return false;
    snprintf(command, sizeof command,
             "LC_ALL=C awk -f '%s' '%s' | LC_ALL=C sort -k1,1nr -k2,2 | sed -n 1,%dp", program,
             file, RANKS);
    uint64_t began = clock_ns();
    FILE *output = popen(command, "re");
    *out = (struct ranking){0};
    while (output && out->count < RANKS && fgets(line, sizeof line, output)) {
        unsigned long long count;
        struct rank *r = &out->rank[out->count];
        if (sscanf(line, "%llu %199s", &count, r->name) != 2) break;
        r->count = count;
        out->count++;
    }
    bool good = output && pclose(output) == 0;
    *seconds = (double)(clock_ns() - began) / 1e9;
    (void)unlink(file);
    if (!good) cli_fail("`%s` failed", command);
    return good;
}

static bool compare(struct demo *d, const struct ranking *job, const struct ranking *awk)
{
    bool same = job->count == awk->count;
    for (size_t i = 0; i < job->count || i < awk->count; i++) {
        const struct rank *a = &job->rank[i], *b = &awk->rank[i];
        bool equal = a->count == b->count && strcmp(a->name, b->name) == 0;
        if (d->verbose || !equal)
            demo_print(d, "  %2zu  %-24s %8llu   %-24s %8llu%s", i + 1, a->name,
                       (unsigned long long)a->count, b->name, (unsigned long long)b->count,
                       equal ? "" : "   differs");
        same &= equal;
    }
    if (!same)
        cli_fail("the job and awk computed different rankings; this is a bug in synod, so keep the "
                 "data directories and report it");
    return same;
}

static bool run_ranking(struct demo *d, struct retry_client *l)
{
    struct ranking job, awk;
    double job_s = 0, awk_s = 0;
    d->victim = 0;
    if (!rank_by_job(d, l, &job, &job_s)) return false;
    if (d->victim) {

        if (cluster_start(&d->cluster, d->victim) != EXIT_DONE) return false;
    }
    if (!rank_by_awk(d, &awk, &awk_s)) return false;
    if (d->verbose) demo_print(d, "      %-36s%s", "job", "awk");
    if (!compare(d, &job, &awk)) return false;
    demo_print(d, "The job took %.1f s. Its top %zu, led by %s, match those of awk (%.1f s).",
               job_s, job.count, job.rank[0].name, awk_s);
    return cluster_wait(&d->cluster, 0, false, CLUSTER_WAIT_MS) == EXIT_DONE;
}

bool demo_jobs(struct demo *d)
{
    struct retry_client l;
    char address[OPTION_ADDRESS_MAX];
    cluster_address(&d->cluster, cluster_running(&d->cluster, 0), address);
    if (!retry_client_open(&l, address)) return false;
    bool good = run_queries(d, &l) && run_ranking(d, &l);
    retry_client_close(&l);
    return good;
}
