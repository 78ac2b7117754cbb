/* Builds the arguments of a JOB SUBMIT command, which starts a map-reduce job
 * (features/jobs/spec.h), from the options of `synod job`. Only input that a node would misread is
 * rejected here. The node validates the rest and reports its own errors. */
#ifndef SYNOD_FEATURES_JOBS_CLI_JOB_ARGS_H
#define SYNOD_FEATURES_JOBS_CLI_JOB_ARGS_H

#include "base/buf.h"
#include "cli/options.h"

#define JOB_ARGS_MAX      256
#define JOB_ARGS_FILE_MAX (1u << 20)

struct job_request {
    const char *name;                                                   /* NULL generates a name. */
    const char *match, *type, *snapshot, *combine, *reduce, *into, *as; /* NULL if not given. */
    uint64_t partitions, tasks, db;                                     /* 0 if not given. */
    bool has_db, replace;
    /* The job's resource limits from the command line. Each value is a comma-separated list like
     * "memory=256mb,time=10m". */
    struct option_list limits;
    struct option_list arguments; /* Each value is NAME=VALUE. */
};

struct job_args {
    struct bytes arg[JOB_ARGS_MAX];
    size_t count;
    char name[64]; /* The generated name, if any. */
    struct buf source;
    char number[3][24];
    char limit[2 * OPTION_LIST_MAX][24];
    size_t limits;
};

/* Builds in *w the JOB SUBMIT command that runs the Lua map-reduce program in `file` with the
 * options *q. Returns EXIT_DONE, or EXIT_USAGE or EXIT_FAILED after printing an error. *w borrows
 * strings from *q, and must be freed with job_args_free even after a failure. */
int job_args_from_file(struct job_args *w, const char *command, const struct job_request *q,
                       const char *file);
/* Builds in *w the command "JOB SUBMIT name MAP query...", which runs one of the server's built-in
 * map-reduce queries instead of a Lua program. `arg` holds the query and its arguments. Results and
 * ownership are as for job_args_from_file. */
int job_args_from_query(struct job_args *w, const char *command, const struct job_request *q,
                        int arg_count, char **arg);
void job_args_free(struct job_args *w);

/* Returns the job's name, whether given or generated. */
struct bytes job_args_name(const struct job_args *w);

#endif
