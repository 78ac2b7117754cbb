/* A thread pool for blocking work. Jobs start in FIFO order as threads become free, and each job is
 * finished on the event loop's thread. A thread is created only when a job finds all existing ones
 * busy, so an unused pool has no threads.
 *
 * Threading: call these functions only from the event loop. The `wake` callback is called from pool
 * threads. */
#ifndef SYNOD_HOST_POOL_H
#define SYNOD_HOST_POOL_H

#include "base/list.h"

#include <pthread.h>

struct pool;

struct pool_job {
    struct list link;
    void (*run)(struct pool_job *job); /* runs on a pool thread */
    /* Completion callback of a thread pool job. It runs on the event loop, from pool_collect, and
     * takes ownership of the job. */
    void (*finish)(struct pool_job *job);
    /* Cleanup callback of a thread pool job, called instead of the completion callback `finish` if
     * the pool is freed first. */
    void (*drop)(struct pool_job *job);
};

/* The scheduling policy of a pool's threads; see sched(7). */
enum pool_policy {
    POOL_NORMAL,
    /* A woken thread gets its normal share of CPU time, but preempts no other thread. Short jobs
     * then run one after another on the free cores, and more threads join only if jobs block. */
    POOL_BATCH,
    POOL_IDLE, /* Any other thread in the process's session or control group preempts these. */
};

/* Creates a pool of at most `threads` threads. `wake` is called when finished jobs are ready for
 * pool_collect. */
struct pool *pool_new(unsigned threads, enum pool_policy policy, void (*wake)(void *ctx),
                      void *ctx);
/* Frees the thread pool after waiting for its running jobs. Every job whose completion callback has
 * not run gets its cleanup callback `drop` instead. Accepts NULL. */
void pool_free(struct pool *p);
void pool_push(struct pool *p, struct pool_job *job);
/* Like pool_push, but the job waits for the next pool_submit. Jobs that are submitted together cost
 * the event loop a single wake-up. */
void pool_defer(struct pool *p, struct pool_job *job);
void pool_submit(struct pool *p);
/* Runs, on the event loop, the completion callback `finish` of every job that a pool thread has
 * completed. */
void pool_collect(struct pool *p);

/* Starts a thread outside any pool. It blocks all signals except fatal ones, because the event
 * loop's thread handles them. Returns 0 or a negative errno. */
int pool_start_thread(pthread_t *thread, void *(*run)(void *), void *ctx);

#endif
