/* synod demo: workers wait for jobs and the leader of their queue is killed; then all nodes are
 * restarted while jobs pass. Sidekiq's workers, where it is installed, and plain ones. */
#include "cli/clock.h"
#include "demo/demo.h"
#include "demo/example.h"
#include "ring/slot.h"

#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>

#define WORKERS 4
#define QUEUE   "{queue:default}jobs" /* beside one of Sidekiq's */

struct crew {
    const struct cluster *cluster;
    atomic_uint hired, given, errors;
    atomic_bool giving, working;
};

struct hand {
    struct crew *crew;
    unsigned node;
    struct client *client;
};

/* NULL: the connection has ended; the next one is to the next node. */
static const struct client_reply *ask(struct hand *h, size_t count, const char *const *word)
{
    char address[OPTION_ADDRESS_MAX], error[256];
    struct bytes v[8];
    if (!h->client) {
        h->node = h->node % h->crew->cluster->nodes + 1;
        cluster_address(h->crew->cluster, h->node, address);
        h->client = client_connect(address, 3 * DEMO_CALL_MS, error, sizeof error);
    }
    if (!h->client) return sleep_ms(5), NULL;
    for (size_t i = 0; i < count; i++) v[i] = bytes_str(word[i]);
    client_append(h->client, count, v);
    const struct client_reply *r = client_wait(h->client);
    if (!r) client_free(h->client), h->client = NULL;
    if (r && r->type == CLIENT_ERROR && !h->crew->errors++) (void)demo_refused(h->client, r);
    return r;
}

/* A job is always in one list or another, so none is lost with a connection. */
static void *work(void *ctx)
{
    static const char finish[] = "for _, job in ipairs(redis.call('lpop', KEYS[1], 100) or {}) do "
                                 "redis.call('zincrby', KEYS[2], 1, job) end";
    struct crew *crew = ctx;
    struct hand h = {crew, crew->hired++};
    char mine[32];
    snprintf(mine, sizeof mine, "jobs:taken:%u", h.node);
    while (crew->working) {
        (void)ask(&h, 6, (const char *[]){"BLMOVE", QUEUE, mine, "RIGHT", "LEFT", "1"});
        (void)ask(&h, 5, (const char *[]){"EVAL", finish, "2", mine, "jobs:done"});
    }
    client_free(h.client);
    return NULL;
}

/* What a node that stops has not answered it has not done. */
static void *give(void *ctx)
{
    struct hand h = {ctx};
    char job[16];
    for (; h.crew->giving; sleep_ms(2)) {
        snprintf(job, sizeof job, "%u", (unsigned)h.crew->given);
        h.crew->given += ask(&h, 3, (const char *[]){"LPUSH", QUEUE, job}) != NULL;
    }
    client_free(h.client);
    return NULL;
}

/* 0: not known. */
static unsigned leader_of_queue(struct demo *d)
{
    struct overview o = {0};
    char error[256];
    unsigned leader = 0, slot = slot_of(BYTES(QUEUE));
    struct client *c = demo_connect_any(d);
    if (c && overview_ask(&o, c, error, sizeof error))
        for (const struct overview_group *g = o.group; g < o.group + o.group_count; g++)
            if (g->slots[0][0] <= slot && slot <= g->slots[0][1])
                leader = demo_number(d, &o, g->leader);
    overview_free(&o);
    client_free(c);
    return leader;
}

/* Its workers wait at that node. NULL: it is not installed. */
static FILE *sidekiq_start(struct demo *d, unsigned node)
{
    char path[EXAMPLE_PATH_MAX], command[sizeof path + 80], line[32];
    if (!example_find("sidekiq/jobs.rb", path) || strchr(path, '\'')) return NULL;
    snprintf(command, sizeof command, "command -v sidekiq >/dev/null && ruby '%s' %u 500 0", path,
             d->cluster.port + node - 1);
    FILE *it = popen(command, "re");
    while (it && fgets(line, sizeof line, it))
        if (strcmp(line, "ready\n") == 0) return it;
    if (it) (void)pclose(it);
    return NULL;
}

static bool kill_leader(struct demo *d)
{
    char line[200];
    unsigned leader = leader_of_queue(d);
    if (!leader) return cli_fail("the queue's group has no leader"), false;
    FILE *sidekiq = sidekiq_start(d, cluster_running(&d->cluster, leader));
    demo_say(d, "\n%d plain workers%s wait for jobs. Node %u leads their queue: kill -9.", WORKERS,
             sidekiq ? " and 10 of Sidekiq" : "", leader);
    bool good = cluster_signal(&d->cluster, leader, SIGKILL) == EXIT_DONE;
    while (sidekiq && fgets(line, sizeof line, sidekiq))
        demo_say(d, "  Sidekiq, unmodified: %.*s", (int)strcspn(line, "\n"), line);
    if (sidekiq && pclose(sidekiq) != 0) good = false;
    return good && cluster_start(&d->cluster, leader) == EXIT_DONE;
}

static bool restart_all(struct demo *d, struct crew *crew, struct hand *h)
{
    pthread_t giver;
    int64_t once = -1;
    demo_say(
        d,
        "  It is back. Jobs come, and all nodes are restarted one by one (synod cluster restart):");
    if (pthread_create(&giver, NULL, give, crew) != 0)
        return cli_fail("cannot start a thread"), false;
    bool good = cluster_restart(&d->cluster) == EXIT_DONE;
    crew->giving = false;
    pthread_join(giver, NULL);
    for (uint64_t end = clock_ms() + 30000; good && once != crew->given && clock_ms() < end;
         sleep_ms(20)) {
        const struct client_reply *r = ask(h, 4, (const char *[]){"ZCOUNT", "jobs:done", "1", "1"});
        if (r) once = r->integer;
    }
    if (!good) return false;
    demo_say(d, "  %u jobs given, %lld done exactly once, %u errors", (unsigned)crew->given,
             (long long)once, (unsigned)crew->errors);
    return (once == crew->given && !crew->errors) || (cli_fail("that is not as promised"), false);
}

bool demo_queue(struct demo *d)
{
    struct crew crew = {&d->cluster, .giving = true, .working = true};
    struct hand h = {&crew, cluster_running(&d->cluster, 0) - 1};
    pthread_t worker[WORKERS];
    int hired = 0;
    (void)ask(&h, 3, (const char *[]){"DEL", QUEUE, "jobs:done"});
    while (hired < WORKERS && pthread_create(&worker[hired], NULL, work, &crew) == 0) hired++;
    bool good = kill_leader(d) && restart_all(d, &crew, &h);
    crew.working = false;
    while (hired) pthread_join(worker[--hired], NULL);
    client_free(h.client);
    return good;
}
