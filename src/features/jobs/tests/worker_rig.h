/* Test helpers that run tasks in real worker processes. A whole job runs sequentially: first the
 * maps, then one reduce for each partition of their output. */
#ifndef SYNOD_FEATURES_JOBS_TESTS_WORKER_RIG_H
#define SYNOD_FEATURES_JOBS_TESTS_WORKER_RIG_H

#include "base/buf.h"
#include "features/jobs/task/worker.h"

enum { RIG_PARTITIONS_MAX = 16 };

struct rig_result {
    bool done;
    struct buf pairs[RIG_PARTITIONS_MAX]; /* by partition */
    char error[WORKER_ERROR_MAX];
    bool user;
    struct worker_event last; /* the DONE event, with the final counters */
    uint64_t progress, spilled;
    uint64_t rss_kib_max; /* peak resident memory, sampled while the worker runs */
};

struct rig_options {
    bool reduces;
    uint32_t task, attempt, partitions;
    int spill_fd;        /* 0 opens a file in /tmp; -1 means no spill file. */
    uint64_t kill_after; /* Kill the worker after this many input bytes; 0 means never. */
    int timeout_ms;      /* 0 means one minute. */
    int read_delay_ms;   /* After sending all input, read no output until this long after the start.
                          */
};

/* Parses the arguments of JOB SUBMIT, and fails the test if they are invalid. The result borrows
 * the argument strings. */
struct job_spec rig_spec(const char *const *word, size_t count);
#define RIG_SPEC(...)                                                                              \
    rig_spec((const char *const[]){__VA_ARGS__},                                                   \
             sizeof((const char *const[]){__VA_ARGS__}) / sizeof(char *))

/* Returns the fork server that all tests of a program share. It runs the program that the
 * environment variable JOB_WORKER names. */
struct fork_server *rig_fork_server(void);

/* Runs one attempt over `input` in a worker process. Fails the test if the attempt has not ended by
 * the timeout. Free the result with rig_free. */
struct rig_result rig_run(const struct job_spec *spec, const struct rig_options *o,
                          struct bytes input);
void rig_free(struct rig_result *r);

/* Runs a whole job and returns its output as sorted "key=value" lines, NUL-terminated. `input` has
 * one record stream per map task, or is NULL for a job without input. The caller frees the
 * buffer. */
struct buf rig_job(const struct job_spec *spec, const struct bytes *input, uint32_t maps,
                   uint32_t partitions);
/* Formats one partition's pairs as "key=value" lines in their original order, NUL-terminated. The
 * caller frees the buffer. */
struct buf rig_lines(const struct buf *pairs);

/* Returns the contents of a file, given its path relative to the source tree. The caller frees the
 * text with mem_free. */
char *rig_file(const char *path);

#endif
