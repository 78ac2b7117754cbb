/* Demo step: kills the leader of a job queue while workers are blocked on it, and then restarts all
 * nodes in turn while jobs are processed. The workers are threads of the demo, and also Sidekiq's
 * if it is installed. */
#include "cli/clock.h"
#include "demo/demo.h"
#include "demo/example.h"
#include "ring/slot.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>

#define WORKERS 4
/* the hash tag puts it in the slot of Sidekiq's default queue */
#define QUEUE "{queue:default}jobs"

struct workload {
    const struct cluster *cluster;
    atomic_uint workers_started, enqueued, errors;
    atomic_bool producing, working;
};

struct queue_client {
    struct workload *workload;
    unsigned node;
    struct client *client;
};

/* Sends a command and waits for its reply. Returns NULL if the connection fails; the next call then
 * connects to the next node. */
static const struct client_reply *queue_call(struct queue_client *h, size_t count,
                                             const char *const *argv)
{
    char address[OPTION_ADDRESS_MAX], error[256];
    struct bytes v[8];
    if (!h->client) {
        h->node = h->node % h->workload->cluster->nodes + 1;
        cluster_address(h->workload->cluster, h->node, address);
        h->client = client_connect(address, 3 * DEMO_CALL_MS, error, sizeof error);
    }
    if (!h->client) return sleep_ms(5), NULL;
    for (size_t i = 0; i < count; i++) v[i] = bytes_str(argv[i]);
    client_append(h->client, count, v);
    const struct client_reply *r = client_wait(h->client);
    if (!r) client_free(h->client), h->client = NULL;
    if (r && r->type == CLIENT_ERROR && !h->workload->errors++)
        (void)demo_unexpected_reply(h->client, r);
    return r;
}

/* Worker thread. BLMOVE keeps each job in a list until it is counted, so a lost connection loses no
 * job. */
static void *work(void *ctx)
{
    static const char finish[] = "for _, job in ipairs(redis.call('lpop', KEYS[1], 100) or {}) do "
                                 "redis.call('zincrby', KEYS[2], 1, job) end";
    struct workload *workload = ctx;
    struct queue_client h = {workload, workload->workers_started++};
    char taken_key[32];
    snprintf(taken_key, sizeof taken_key, "jobs:taken:%u", h.node);
    while (workload->working) {
        (void)queue_call(&h, 6, (const char *[]){"BLMOVE", QUEUE, taken_key, "RIGHT", "LEFT", "1"});
        (void)queue_call(&h, 5, (const char *[]){"EVAL", finish, "2", taken_key, "jobs:done"});
    }
    client_free(h.client);
    return NULL;
}

/* Producer thread. It resends a job that got no reply, which is safe because a node that shuts down
 * cleanly replies to every command that it has executed. */
static void *produce(void *ctx)
{
    struct queue_client h = {ctx};
    char job[16];
    for (; h.workload->producing; sleep_ms(2)) {
        snprintf(job, sizeof job, "%u", (unsigned)h.workload->enqueued);
        h.workload->enqueued += queue_call(&h, 3, (const char *[]){"LPUSH", QUEUE, job}) != NULL;
    }
    client_free(h.client);
    return NULL;
}

/* Returns the number of the node that leads the queue's group, or 0 if it is unknown. */
static unsigned leader_of_queue(struct demo *d)
{
    struct cluster_status o = {0};
    char error[256];
    unsigned leader = 0, slot = slot_of(BYTES(QUEUE));
    struct client *c = demo_connect_any(d);
    if (c && status_fetch(&o, c, error, sizeof error))
        for (const struct status_group *g = o.group; g < o.group + o.group_count; g++)
            if (g->slots[0][0] <= slot && slot <= g->slots[0][1])
                leader = demo_node_number(d, &o, g->leader);
    status_free(&o);
    client_free(c);
    return leader;
}

/* Starts the Sidekiq example against `node` and waits until its workers are ready. Returns its
 * output stream, or NULL if Sidekiq is not installed or did not start. */
static FILE *sidekiq_start(struct demo *d, unsigned node)
{
    char path[EXAMPLE_PATH_MAX], command[sizeof path + 80], line[32];
    if (!example_find("sidekiq/jobs.rb", path) || strchr(path, '\'')) return NULL;
    snprintf(command, sizeof command, "command -v sidekiq >/dev/null && ruby '%s' %u 500 0", path,
             d->cluster.port + node - 1);
    FILE *output = popen(command, "re");
    while (output && fgets(line, sizeof line, output))
        if (strcmp(line, "ready\n") == 0) return output;
    if (output) (void)pclose(output);
    return NULL;
}

static bool kill_leader(struct demo *d)
{
    char line[200];
    unsigned leader = leader_of_queue(d);
    if (!leader) return cli_fail("the queue's group has no leader; check `synod status`"), false;
    FILE *sidekiq = sidekiq_start(d, cluster_running(&d->cluster, leader));
    demo_print(d, "While %d workers%s waited for jobs, killed the queue's leader, node %u.",
               WORKERS, sidekiq ? " and 10 Sidekiq threads" : "", leader);
    bool good = demo_kill(d, leader);
    while (sidekiq && fgets(line, sizeof line, sidekiq))
        demo_print(d, "Unmodified Sidekiq: %.*s.", (int)strcspn(line, "\n"), line);
    if (sidekiq && pclose(sidekiq) != 0) good = false;
    return good && cluster_start(&d->cluster, leader) == EXIT_DONE;
}

static bool restart_all(struct demo *d, struct workload *workload, struct queue_client *h)
{
    pthread_t producer;
    int64_t done_once = -1;
    demo_print(d,
               "Restarted that node. Now restarting all nodes, one at a time, while jobs arrive.");
    if (pthread_create(&producer, NULL, produce, workload) != 0)
        return cli_fail("cannot start the producer thread; check the process limit (ulimit -u)"),
               false;
    bool good = cluster_restart(&d->cluster) == EXIT_DONE;
    workload->producing = false;
    pthread_join(producer, NULL);
    for (uint64_t end = clock_ms() + 30000;
         good && done_once != workload->enqueued && clock_ms() < end; sleep_ms(20)) {
        const struct client_reply *r =
            queue_call(h, 4, (const char *[]){"ZCOUNT", "jobs:done", "1", "1"});
        if (r) done_once = r->integer;
    }
    if (!good) return false;
    demo_print(d, "Enqueued %u jobs; %lld ran exactly once, with %u errors.",
               (unsigned)workload->enqueued, (long long)done_once, (unsigned)workload->errors);
    return (done_once == workload->enqueued && !workload->errors) ||
           (cli_fail("jobs were lost, repeated or rejected during the rolling restart; keep the "
                     "data directories and report this bug"),
            false);
}

bool demo_queue(struct demo *d)
{
    struct workload workload = {&d->cluster, .producing = true, .working = true};
    struct queue_client h = {&workload, cluster_running(&d->cluster, 0) - 1};
    pthread_t worker[WORKERS];
    int workers_started = 0;
    demo_step(d, DEMO_QUEUE);
    (void)queue_call(&h, 3, (const char *[]){"DEL", QUEUE, "jobs:done"});
    while (workers_started < WORKERS &&
           pthread_create(&worker[workers_started], NULL, work, &workload) == 0)
        workers_started++;
    bool good = kill_leader(d) && restart_all(d, &workload, &h);
    workload.working = false;
    while (workers_started) pthread_join(worker[--workers_started], NULL);
    client_free(h.client);
    return good;
}
