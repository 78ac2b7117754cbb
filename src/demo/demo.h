/* What the files of `synod demo` share: demo.c founds and loads, failover.c kills a leader in the
 * middle of it, scaling.c changes the cluster under a steady load, bank.c moves money
 * between groups meanwhile, types.c fills lists and the like, jobs.c, script.c and
 * dask.c compute, check.c counts and compares. */
#ifndef SYNOD_DEMO_DEMO_H
#define SYNOD_DEMO_DEMO_H

#include "cli/progress.h"
#include "cli/local/cluster.h"
#include "demo/example.h"
#include "demo/loader.h"
#include "cli/admin/status_parse.h"
#include "demo/writer.h"

#define DEMO_CALL_MS 5000

/* One key of a group that the victim led, written again and again until it is accepted elsewhere.
 */
struct probe {
    char address[OPTION_ADDRESS_MAX];
    char key[48];
    struct client *client;
    bool waiting;
    uint64_t killed_ns, accepted_ns, sent_ns, next_ns;
};

enum stage { STAGE_BEFORE, STAGE_KILLED, STAGE_BACK, STAGE_CALM };

struct demo {
    char server_program[EXAMPLE_PATH_MAX];
    struct cluster cluster;
    bool own; /* the cluster is ours to kill; else --at */
    enum stage stage;
    unsigned victim; /* node number */
    struct probe probe;
    struct packages packages;
    struct loader loader;
    struct bar bar;
    struct writer *writer;
    bool failed; /* and a line on stderr says why */
};

/* A line of the story; wipes the bar before it. */
void demo_say(struct demo *d, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* NULL after a line on stderr. */
struct client *demo_connect(const char *address);
/* The same, to a node that runs. */
struct client *demo_connect_any(struct demo *d);
/* Says on stderr what a client was answered that should not be, or why there was no answer (r is
 * NULL). False. */
bool demo_refused(const struct client *c, const struct client_reply *r);
/* The nodes that run, as the loader's and the writer's addresses. */
void demo_addresses(struct demo *d);

/* failover.c: called all through the load, with whether half and three quarters of it are done.
 * False: failed, after a line. */
bool demo_kill_turn(struct demo *d, bool half, bool three_quarters);
/* Until the killed node was started again. */
bool demo_kill_end(struct demo *d);

/* scaling.c: nodes join, money moves (demo_bank), one leaves, one dies for good, a group splits;
 * under load. False after a line on stderr. */
bool demo_ring(struct demo *d);

/* bank.c: transactions over groups while a node dies and comes back and a group moves, for
 * which there must be a node more than a group has replicas. False after a line on stderr. */
bool demo_bank(struct demo *d);

/* jobs.c: queries, and a job of map and reduce while its owner dies, beside awk. False after a
 * line on stderr. */
bool demo_jobs(struct demo *d);
/* script.c: one line of Lua over keys of many groups. False after a line on stderr. */
bool demo_script(struct demo *d);
/* types.c: a sorted set, a list and a stream of all packages. False after a line on stderr. */
bool demo_types(struct demo *d);
/* queue.c: workers wait, their leader is killed, all nodes restart. False after a line. */
bool demo_queue(struct demo *d);
/* dask.c: Dask's workers over a snapshot, if Dask is installed. False after a line. */
bool demo_dask(struct demo *d);

/* The number that the demo calls a node by, from the cluster's; 0: none of ours. */
unsigned demo_number(const struct demo *d, const struct overview *o, int64_t id);

/* check.c: the replicas of every group are equal at some position of each; redis-cli, if it
 * is installed, finds nothing to complain of. False after a line on stderr. */
bool demo_digests(struct demo *d);
bool demo_redis_check(struct demo *d);

#endif
