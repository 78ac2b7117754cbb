/* State and steps of synod-demo, the program that `make run` starts. demo.c starts a local cluster,
 * loads it and runs the steps in order; output.c prints, and the other files implement the steps.
 *
 * Every step checks its results. A function that returns bool returns false on failure, after
 * printing the reason to stderr. `struct demo` belongs to the main thread. Only the background
 * writer (writer.h) and the queue workers (queue.c) run on other threads.
 *
 * A "node number" is the N of the local directory nodeN. It may differ from the node's id in the
 * cluster map. */
#ifndef SYNOD_DEMO_DEMO_H
#define SYNOD_DEMO_DEMO_H

#include "cli/progress.h"
#include "cli/local/cluster.h"
#include "demo/example.h"
#include "demo/loader.h"
#include "cli/admin/status_parse.h"
#include "demo/writer.h"

#include <stdio.h>

#define DEMO_CALL_MS    5000
#define DEMO_BACKUP_DIR "backup" /* in the cluster's directory */

/* A redis-cli that increments a key through a surviving node while the key's leader is killed. */
struct counter {
    char command[112];
    FILE *output;
    unsigned replies;
    unsigned groups_led; /* by the key's leader */
    uint64_t replied_ms;
    uint64_t pause_ms; /* the longest time between two replies */
};

enum stage { STAGE_BEFORE, STAGE_COUNTING, STAGE_KILLED, STAGE_RECOVERED, STAGE_RESTARTED };

/* The steps of the demonstration, in the order in which they run. */
enum demo_step {
    DEMO_START,
    DEMO_FAILOVER,
    DEMO_TYPES,
    DEMO_SEARCH,
    DEMO_QUEUE,
    DEMO_SCRIPT,
    DEMO_JOBS,
    DEMO_BANK,
    DEMO_SCALING,
    DEMO_RESTORE,
    DEMO_VERIFY,
    DEMO_STEPS
};

struct demo {
    char server_program[EXAMPLE_PATH_MAX];
    struct cluster cluster;
    bool manages_cluster;     /* the demo manages the nodes; false with --at */
    bool verbose;             /* also print result tables and the transaction diagram */
    unsigned kills;           /* nodes killed so far */
    size_t background_writes; /* acknowledged writes of `writer` that were read back */
    enum stage stage;
    unsigned victim; /* number of the node that was killed last */
    struct counter counter;
    struct packages packages;
    struct loader loader;
    struct progress_bar bar;
    struct writer *writer;
    bool failed; /* a loader callback failed and has printed the reason */
};

/* Prints the demo's introduction and the list of its steps. */
void demo_print_plan(void);
/* Prints the heading of one step of the demo. Prints nothing if the demo runs against an existing
 * cluster (--at). */
void demo_step(struct demo *d, enum demo_step step);
/* Redraws the demo's progress bar for the fraction done / total, with a printf-style note, if
 * stdout is a terminal. */
void demo_progress(struct demo *d, size_t done, size_t total, const char *format, ...)
    __attribute__((format(printf, 4, 5)));
/* Prints one indented result line of the current step, after erasing the progress bar. */
void demo_print(struct demo *d, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Connects to `address` (HOST:PORT). The caller frees the client. Returns NULL after printing the
 * reason to stderr. */
struct client *demo_connect(const char *address);
/* Connects to the running demo node that has the lowest number. The caller frees the client.
 * Returns NULL after printing the reason to stderr. */
struct client *demo_connect_any(struct demo *d);
/* Prints the unexpected reply `r` to stderr, or the connection error of `c` if `r` is NULL. Always
 * returns false. */
bool demo_unexpected_reply(const struct client *c, const struct client_reply *r);
/* Kills node number `n` with SIGKILL, and waits until its process has exited. */
bool demo_kill(struct demo *d, unsigned n);
/* Gives the addresses of the currently running nodes to the demo's two clients, the bulk data
 * loader and the background writer. */
void demo_update_addresses(struct demo *d);

/* Advances the demo's failover step; call it repeatedly while the sample records are being loaded.
 * Kills the node that leads the most groups once half of the records are loaded (`half`). Restarts
 * that node once the counter has ended and three quarters are loaded (`three_quarters`). */
bool demo_failover_tick(struct demo *d, bool half, bool three_quarters);
/* Completes the demo's failover step after all records are loaded: waits until the counter has
 * ended, and restarts the killed node. */
bool demo_failover_finish(struct demo *d);

/* The demo step that changes the cluster under a steady write load. It adds a node, runs the bank
 * transfer step, adds another node, moves all replicas off one node, loses one node permanently,
 * and splits a group's hash slots in two and merges them again. */
bool demo_scaling(struct demo *d);
/* Deletes some package records, and restores them from the continuous backup. */
bool demo_restore(struct demo *d);
/* Stops the write load that demo_scaling has started, and reads back its acknowledged writes. */
bool demo_read_back(struct demo *d);

/* The demo step that runs money transfers, as transactions between accounts in different groups,
 * while a node is killed and restarted and a replica moves to another node. Checks that the total
 * balance never changes. The move is skipped unless the cluster has more nodes than a group has
 * replicas. */
bool demo_bank(struct demo *d);

/* The demo step for map-reduce. Runs the server's built-in queries over the loaded data, and then a
 * Lua job during which the coordinating node is killed. Checks the job's result against the same
 * computation in awk. */
bool demo_jobs(struct demo *d);
/* Runs a Lua script over keys in many groups, and checks that a failing script changes nothing. */
bool demo_script(struct demo *d);
/* The demo step for data types: fills a sorted set, a list and a stream with the sample data
 * (Debian package records), and queries them. */
bool demo_types(struct demo *d);
/* Indexes the package records, and searches them by text and by filter. The index stays. */
bool demo_search(struct demo *d);
/* Kills the leader of a job queue while workers are blocked on it, and then restarts all nodes in
 * turn. Checks that every job runs exactly once. */
bool demo_queue(struct demo *d);
/* The demo step that reads a database snapshot in parallel with Dask, a Python library for
 * distributed computing. Does nothing and succeeds if Dask is not installed. */
bool demo_dask(struct demo *d);

/* Converts a node's id in the cluster to the demo's own number for that node, the N of its
 * directory nodeN. Returns 0 if the demo did not start that node. */
unsigned demo_node_number(const struct demo *d, const struct cluster_status *o, int64_t id);

/* Checks that all replicas of each group hold identical data, by comparing their checksums at the
 * same log index. */
bool demo_digests(struct demo *d);
/* Checks the slot map with `redis-cli --cluster check`. Succeeds without doing so if redis-cli is
 * not installed. */
bool demo_redis_check(struct demo *d);

#endif
