/* Manages a test cluster of background `synod server` processes on this machine. All of its files
 * are in one directory:
 *
 *   cluster.conf   one "name value" per line: nodes (the initial count), added (the count of
 *                  later nodes), removed (one line per removed node), port, groups, zones, rtt-ms,
 *                  `founded` (1 after bootstrap), and options that are passed to every server
 *   nodeN/         the data of node N, where N counts from 1
 *   nodeN.log      its output
 *   nodeN.pid      "PID START"; the process's start time guards against PID reuse
 *
 * Node N serves clients at 127.0.0.1:(port + N - 1). Its HTTP port is 1000 higher, its peer port
 * 10000 and its Sentinel port 20000. N is never reused, and may differ from the node's id in the
 * cluster. The servers outlive the program that started them. Functions that return int return
 * EXIT_DONE, or EXIT_FAILED after printing an error. */
#ifndef SYNOD_CLI_LOCAL_CLUSTER_H
#define SYNOD_CLI_LOCAL_CLUSTER_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#include "base/buf.h"
#include "cli/server/config.h"

#define CLUSTER_NODES_MAX SERVER_INITIAL_NODES_MAX
#define CLUSTER_DIR_MAX   3072 /* Leaves space in a path for the file names above. */
#define CLUSTER_WAIT_MS   20000
#define CLUSTER_ZONES_MAX 480 /* Fits in a line of cluster.conf. */

struct cluster {
    char dir[CLUSTER_DIR_MAX]; /* An absolute path. */
    unsigned initial_nodes;    /* Nodes 1 to this number bootstrapped the cluster. */
    unsigned nodes;            /* The highest node number used so far. */
    bool removed[CLUSTER_NODES_MAX + 1];
    bool bootstrapped;
    unsigned port;
    unsigned groups; /* 0: the cluster chooses the number. */
    /* Names that commas separate, or empty. The nodes take them in turn, and then repeat them. */
    char zones[CLUSTER_ZONES_MAX];
    unsigned rtt_ms;  /* Added to each round trip between nodes of different zones. */
    struct buf extra; /* Options for every server, as lines "name value\n" without a NUL. */
};

/* Loads the description of a local test cluster from DIR/cluster.conf into *c. If `found` is not
 * NULL, a missing file is not an error, and *found reports whether the file exists. */
int cluster_open(struct cluster *c, const char *dir, bool *found);
/* Creates the local test cluster's directory (c->dir) if necessary, makes that path absolute, and
 * saves the cluster's settings there in cluster.conf. */
int cluster_create(struct cluster *c);
/* Saves the local test cluster's settings by atomically replacing its file cluster.conf. */
int cluster_save(const struct cluster *c);
void cluster_close(struct cluster *c);

/* Sets up security for the local test cluster. Generates TLS certificates, the secret with which
 * nodes authenticate each other, and ACL users in DIR/secure unless they exist, and saves the
 * server options that use them. */
int cluster_secure(struct cluster *c);
/* Returns true if the cluster was created with --secure. In that case, sets the environment
 * variables with which this process connects as the admin user (cli/client.h). */
bool cluster_use_credentials(const struct cluster *c);
/* Prints example commands for connecting to a cluster that was created with --secure. */
void cluster_print_credentials(const struct cluster *c);

/* Starts node n in the background unless it is running, and does not wait for it. A node that is
 * not an initial member, or that has lost its data, joins through a running node. */
int cluster_start(const struct cluster *c, unsigned n);
/* Returns true if starting node n now would make it join as a new member, instead of bootstrapping
 * the cluster or resuming with its existing data. */
bool cluster_joins(const struct cluster *c, unsigned n);
/* Waits until another node reports the joining node n as a member that is up. */
int cluster_wait_member(const struct cluster *c, unsigned n);
/* Starts a new node, stores its number in *n, and waits until it has joined the cluster. */
int cluster_add(struct cluster *c, unsigned *n);
/* Stops the process of node n, which has left the cluster, and marks the node as removed in
 * cluster.conf. */
int cluster_forget(struct cluster *c, unsigned n);
/* Returns the lowest number of a running node other than `except`, or 0 if there is none. */
unsigned cluster_running(const struct cluster *c, unsigned except);
/* Waits until node n (or every node, if n is 0) reports that every replication group has a leader.
 * If `any_state` is true, waits only until the node replies at all. Fails after timeout_ms. If a
 * node exits, fails at once and prints the end of its log. */
int cluster_wait(const struct cluster *c, unsigned n, bool any_state, uint32_t timeout_ms);
/* Waits until every node reports every other as up, but only for a few seconds. A majority elects
 * the leaders before the last nodes have connected. */
void cluster_wait_connected(const struct cluster *c);
/* Sends a signal to node n, which must be running. After SIGKILL or SIGTERM, waits until the
 * process has exited. */
int cluster_signal(const struct cluster *c, unsigned n, int signal);
/* Restarts the nodes one at a time, and waits for the cluster to be available after each. All nodes
 * must be running. */
int cluster_restart(const struct cluster *c);
/* Stops all nodes with SIGTERM, and with SIGKILL if they still run after ten seconds. Succeeds if
 * none is running. */
int cluster_down(const struct cluster *c);

/* Returns the process id of node n, or 0 if the node is not running. */
pid_t cluster_pid(const struct cluster *c, unsigned n);
/* Prints the address of the web console of the first running node. */
void cluster_print_console(const struct cluster *c);
/* Returns the zone of node n, which points into c->zones. It is empty if there is no list. */
struct bytes cluster_zone(const struct cluster *c, unsigned n);
/* Writes the client address of node n to `out`. */
void cluster_address(const struct cluster *c, unsigned n, char out[OPTION_ADDRESS_MAX]);

#endif
