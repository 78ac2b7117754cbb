/* Converts command-line options to the arguments of JOB SUBMIT. */
#include "features/jobs/cli/job_args.h"

#include "base/array.h"
#include "base/assert.h"
#include "base/input.h"

#include <ctype.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/random.h>

#define NAME_PART_MAX 40

/* ---- arguments ---- */

static void add(struct job_args *w, struct bytes arg)
{
    ASSERT(w->count < JOB_ARGS_MAX);
    w->arg[w->count++] = arg;
}

static void add_pair(struct job_args *w, const char *name, const char *value)
{
    if (!value) return;
    add(w, bytes_str(name));
    add(w, bytes_str(value));
}

static int generate_name(struct job_args *w, const char *part)
{
    uint32_t number;
    char *to = w->name;
    if (getrandom(&number, sizeof number, 0) != sizeof number)
        return cli_fail("cannot generate a job name: getrandom failed: %s; pass --name",
                        strerror(errno));
    for (; *part && to < w->name + NAME_PART_MAX; part++)
        *to++ = isalnum((unsigned char)*part) || strchr("._-", *part) ? *part : '_';
    snprintf(to, 16, "-%08x", number);
    return EXIT_DONE;
}

static int begin(struct job_args *w, const struct job_request *q, const char *part)
{
    add(w, BYTES("JOB"));
    add(w, BYTES("SUBMIT"));
    int status = q->name ? EXIT_DONE : generate_name(w, part);
    add(w, bytes_str(q->name ? q->name : w->name));
    return status;
}

struct bytes job_args_name(const struct job_args *w)
{
    return w->arg[2];
}

static const struct {
    const char *name, *keyword; /* In --limit, and in JOB SUBMIT. */
    enum quantity_unit unit;
} limit_kinds[] = {
    {"time", "TIME", QUANTITY_MILLISECONDS}, {"cpu", "CPU", QUANTITY_MILLISECONDS},
    {"memory", "MEMORY", QUANTITY_BYTES},    {"spill", "SPILL", QUANTITY_BYTES},
    {"output", "OUTPUT", QUANTITY_BYTES},
};
#define LIMIT_KINDS (COUNT_OF(limit_kinds))

/* Adds one "NAME=VALUE", which is the first `size` bytes of `text`. */
static int limit_add(struct job_args *w, const char *command, const char *text, size_t size)
{
    char value[32] = "", error[QUANTITY_ERROR_SIZE];
    uint64_t number;
    size_t name_size = strcspn(text, "="), i = 0;
    if (name_size >= size || size - name_size > sizeof value)
        return cli_usage(command, "--limit takes NAME=VALUE (memory=256mb, time=10m), not '%.*s'",
                         (int)size, text);
    memcpy(value, text + name_size + 1, size - name_size - 1);

    struct suggestion nearest = {.typed = bytes_of(text, name_size)};
    while (i < LIMIT_KINDS && !bytes_equal_nocase(nearest.typed, limit_kinds[i].name))
        suggest_offer(&nearest, limit_kinds[i++].name);
    if (i == LIMIT_KINDS) return cli_unknown(command, "--limit name", &nearest);
    if (!quantity_parse(value, limit_kinds[i].unit, &number, error))
        return cli_usage(command, "--limit %s cannot be '%s': %s", limit_kinds[i].name, value,
                         error);
    if (w->limits == COUNT_OF(w->limit))
        return cli_usage(command, "too many limits in --limit; give each limit once");
    char *to = w->limit[w->limits++];
    snprintf(to, sizeof w->limit[0], "%llu", (unsigned long long)number);
    add_pair(w, limit_kinds[i].keyword, to);
    return EXIT_DONE;
}

static int limits_add(struct job_args *w, const char *command, const struct option_list *limits)
{
    int status = EXIT_DONE;
    if (limits->count) add(w, BYTES("LIMITS"));
    for (size_t i = 0; i < limits->count && status == EXIT_DONE; i++) {
        const char *at = limits->value[i];
        for (;;) {
            size_t size = strcspn(at, ",");
            status = limit_add(w, command, at, size);
            if (!at[size] || status != EXIT_DONE) break;
            at += size + 1;
        }
    }
    return status;
}

static int arguments_add(struct job_args *w, const char *command, const struct option_list *list)
{
    for (size_t i = 0; i < list->count; i++) {
        const char *text = list->value[i], *equals = strchr(text, '=');
        if (!equals || equals == text)
            return cli_usage(command, "--arg takes NAME=VALUE (min=100), not '%s'", text);
        add(w, BYTES("ARG"));
        add(w, bytes_of(text, (size_t)(equals - text)));
        add(w, bytes_str(equals + 1));
    }
    return EXIT_DONE;
}

static int clauses_add(struct job_args *w, const char *command, const struct job_request *q)
{
    add_pair(w, "COMBINE", q->combine);
    add_pair(w, "REDUCE", q->reduce);
    add_pair(w, "MATCH", q->match);
    add_pair(w, "TYPE", q->type);
    add_pair(w, "SNAPSHOT", q->snapshot);
    add_pair(w, "INTO", q->into);
    add_pair(w, "AS", q->as);
    if (q->replace) add(w, BYTES("REPLACE"));
    if (q->partitions) {
        snprintf(w->number[1], sizeof w->number[1], "%llu", (unsigned long long)q->partitions);
        add_pair(w, "PARTITIONS", w->number[1]);
    }
    if (q->has_db) {
        snprintf(w->number[2], sizeof w->number[2], "%llu", (unsigned long long)q->db);
        add_pair(w, "DB", w->number[2]);
    }
    int status = arguments_add(w, command, &q->arguments);
    return status == EXIT_DONE ? limits_add(w, command, &q->limits) : status;
}

/* ---- Lua programs and queries ---- */

static int source_read(struct job_args *w, const char *file)
{
    int result = input_read(file, JOB_ARGS_FILE_MAX, &w->source);
    if (result == -EFBIG)
        return cli_fail("%s exceeds the limit of 1 MiB for a Lua program; check the path", file);
    if (result) return cli_fail("cannot read %s: %s", file, input_error(result));
    return w->source.size ? EXIT_DONE : cli_fail("%s is empty; expected a Lua program", file);
}

int job_args_from_file(struct job_args *w, const char *command, const struct job_request *q,
                       const char *file)
{
    char part[NAME_PART_MAX + 1];
    const char *base = strrchr(file, '/') ? strrchr(file, '/') + 1 : file;
    *w = (struct job_args){0};
    snprintf(part, sizeof part, "%.*s", (int)strcspn(base, "."), base);
    int status = source_read(w, file);
    if (status == EXIT_DONE) status = begin(w, q, *part ? part : "job");
    if (status != EXIT_DONE) return status;
    if (q->tasks) {
        snprintf(w->number[0], sizeof w->number[0], "%llu", (unsigned long long)q->tasks);
        add_pair(w, "TASKS", w->number[0]);
    } else {
        add(w, BYTES("MAP"));
    }
    add(w, BYTES("LUA"));
    add(w, buf_bytes(&w->source));
    return clauses_add(w, command, q);
}

int job_args_from_query(struct job_args *w, const char *command, const struct job_request *q,
                        int arg_count, char **arg)
{
    enum { QUERY_ARGS_MAX = JOB_ARGS_MAX - 24 - 4 * OPTION_LIST_MAX - 1 };
    *w = (struct job_args){0};
    int status = begin(w, q, "query");
    if (status != EXIT_DONE) return status;
    if (arg_count > QUERY_ARGS_MAX)
        return cli_usage(command, "a query can have at most %d arguments", QUERY_ARGS_MAX);
    add(w, BYTES("MAP"));
    for (int i = 0; i < arg_count; i++) add(w, bytes_str(arg[i]));
    return clauses_add(w, command, q);
}

void job_args_free(struct job_args *w)
{
    buf_deinit(&w->source);
}
