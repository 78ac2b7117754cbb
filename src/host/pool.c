#include "host/pool.h"
#include "base/assert.h"
#include "base/crash.h"
#include "base/mem.h"

#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <unistd.h>

#define POOL_THREADS_MAX 64

struct pool {
    pthread_mutex_t mutex;
    pthread_cond_t arrived;
    struct list waiting, done; /* protected by the mutex, as is `stopping` */
    bool stopping;
    struct list deferred; /* used only by the event loop, as is their count */
    size_t deferred_count;
    unsigned threads, started;
    size_t pending; /* jobs waiting or running; protected by the mutex */
    enum pool_policy policy;
    void (*wake)(void *ctx);
    void *ctx;
    pthread_t thread[POOL_THREADS_MAX];
};

struct pool *pool_new(unsigned threads, enum pool_policy policy, void (*wake)(void *ctx), void *ctx)
{
    struct pool *p = mem_zalloc(sizeof *p);
    p->threads = threads < 1 ? 1 : threads > POOL_THREADS_MAX ? POOL_THREADS_MAX : threads;
    p->policy = policy;
    p->wake = wake;
    p->ctx = ctx;
    pthread_mutex_init(&p->mutex, NULL);
    pthread_cond_init(&p->arrived, NULL);
    list_init(&p->waiting);
    list_init(&p->done);
    list_init(&p->deferred);
    return p;
}

static void *pool_thread(void *arg)
{
    struct pool *p = arg;
    void *signal_stack = crash_thread_begin();
    /* On Linux this affects only the calling thread. A failure is harmless. */
    if (p->policy != POOL_NORMAL)
        (void)sched_setscheduler(gettid(), p->policy == POOL_IDLE ? SCHED_IDLE : SCHED_BATCH,
                                 &(struct sched_param){0});
    pthread_mutex_lock(&p->mutex);
    for (;;) {
        while (!p->stopping && list_empty(&p->waiting)) pthread_cond_wait(&p->arrived, &p->mutex);
        if (p->stopping) break;

        struct pool_job *job = LIST_OF(list_pop(&p->waiting), struct pool_job, link);
        bool more = !list_empty(&p->waiting);
        pthread_mutex_unlock(&p->mutex);
        /* Each thread wakes the next, so that few are woken if the jobs turn out to be short. */
        if (more) pthread_cond_signal(&p->arrived);
        job->run(job);
        pthread_mutex_lock(&p->mutex);
        p->pending--;

        /* One wake-up covers all jobs that finish before the event loop collects them. */
        bool first = list_empty(&p->done);
        list_push(&p->done, &job->link);
        if (first) p->wake(p->ctx);
    }
    pthread_mutex_unlock(&p->mutex);
    crash_thread_end(signal_stack);
    return NULL;
}

int pool_start_thread(pthread_t *thread, void *(*run)(void *), void *ctx)
{
    sigset_t all, old;
    sigfillset(&all);
    crash_signals_remove(&all);
    pthread_sigmask(SIG_SETMASK, &all, &old);
    int error = pthread_create(thread, NULL, run, ctx);
    pthread_sigmask(SIG_SETMASK, &old, NULL);
    return -error;
}

static bool pool_add_thread(struct pool *p)
{
    bool added = pool_start_thread(&p->thread[p->started], pool_thread, p) == 0;
    p->started += added;
    ASSERT(p->started > 0); /* without a thread no job could ever finish */
    return added;
}

void pool_defer(struct pool *p, struct pool_job *job)
{
    list_push(&p->deferred, &job->link);
    p->deferred_count++;
}

void pool_submit(struct pool *p)
{
    if (!p->deferred_count) return;
    pthread_mutex_lock(&p->mutex);
    list_join(&p->waiting, &p->deferred);
    size_t pending = p->pending += p->deferred_count;
    pthread_mutex_unlock(&p->mutex);
    p->deferred_count = 0;
    pthread_cond_signal(&p->arrived);
    while (p->started < pending && p->started < p->threads && pool_add_thread(p)) continue;
}

void pool_push(struct pool *p, struct pool_job *job)
{
    pool_defer(p, job);
    pool_submit(p);
}

static void pool_take(struct list *from, struct list *to)
{
    list_init(to);
    for (struct list *link; (link = list_pop(from));) list_push(to, link);
}

void pool_collect(struct pool *p)
{
    if (p->started == 0) return;
    struct list done;
    pthread_mutex_lock(&p->mutex);
    pool_take(&p->done, &done);
    pthread_mutex_unlock(&p->mutex);

    for (struct list *link; (link = list_pop(&done));) {
        struct pool_job *job = LIST_OF(link, struct pool_job, link);
        job->finish(job);
    }
}

void pool_free(struct pool *p)
{
    if (!p) return;
    pthread_mutex_lock(&p->mutex);
    p->stopping = true;
    pthread_cond_broadcast(&p->arrived);
    pthread_mutex_unlock(&p->mutex);
    for (unsigned i = 0; i < p->started; i++) pthread_join(p->thread[i], NULL);

    struct list *link;
    list_join(&p->waiting, &p->deferred);
    while ((link = list_pop(&p->waiting)) || (link = list_pop(&p->done))) {
        struct pool_job *job = LIST_OF(link, struct pool_job, link);
        job->drop(job);
    }
    pthread_cond_destroy(&p->arrived);
    pthread_mutex_destroy(&p->mutex);
    mem_free(p);
}
