/* A simulator for the job state machine. It models the meta group that stores the job record, nodes
 * whose workers are pure functions, owners that crash and are replaced, and messages that are
 * delayed, lost or duplicated. The job is a word count, so its published output can be compared
 * with a direct count. The seed determines the whole run. Faults stop after a fixed number of
 * steps, so every run must terminate. */
#ifndef TESTS_JOB_WORLD_H
#define TESTS_JOB_WORLD_H

#include "features/jobs/job_record.h"
#include "base/prng.h"

enum {
    WORLD_NODES = 4,
    WORLD_MAPS = 12,
    WORLD_REDUCES = 4,
    WORLD_TASKS = WORLD_MAPS + WORLD_REDUCES,
    WORLD_WORDS = 20,
    WORLD_ATTEMPTS = 4096,
    WORLD_OPS = 4096,
    WORLD_OWNERS = 2
};

struct world_attempt {
    uint32_t task, node;
    struct job_attempt id;
    bool alive, ended;
    /* for a reduce: the winning map attempts that it was given */
    struct job_attempt input[WORLD_MAPS];
    uint32_t input_node[WORLD_MAPS];
    bool has_output;
    uint32_t output[WORLD_WORDS];
};

struct world_op { /* An operation in flight to the meta group or to all nodes. */
    bool live;
    uint8_t type; /* a job_effect_type */
    uint64_t epoch, revision, base_epoch, base_revision;
    struct buf record;
    uint32_t owner;                 /* the index of the owner that receives the reply */
    uint32_t winner[WORLD_REDUCES]; /* for PUBLISH: indexes into world.attempt */
};

struct world_owner {
    bool alive;
    struct job job;
    struct job_task task[WORLD_TASKS];
    struct job_node node[WORLD_NODES];
};

struct world {
    struct prng random;
    uint32_t maps, reduces, words[WORLD_MAPS][WORLD_WORDS];
    bool uses_snapshot, faults_off;
    int64_t now_ms;
    uint64_t stored_epoch, stored_revision;
    struct buf stored_record;
    struct world_owner owner[WORLD_OWNERS];
    struct world_attempt *attempt;
    uint32_t attempts;
    struct world_op *op;
    bool up[WORLD_NODES], snapshot[WORLD_NODES];
    uint32_t published, result[WORLD_WORDS];
    bool dropped;
    uint64_t steps;
};

enum { WORLD_FAULTS = 1, WORLD_CANCELS = 2 };

/* Runs one job from `seed` to completion, and returns the final phase in its record. `flags` is a
 * combination of WORLD_FAULTS and WORLD_CANCELS. Fails the test if an invariant is violated. */
enum job_phase world_run(uint64_t seed, unsigned flags);

#endif
