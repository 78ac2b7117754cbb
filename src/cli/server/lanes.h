/* `synod server --cores N`: a supervisor runs N ordinary nodes, the lanes of one host, as child
 * processes (docs/internals/membership.md).
 *
 * Lane 0 is the node that would run without --cores. It has the same data directory and peer
 * address, bootstraps or joins as the options say, and serves HTTP and the Unix socket. Every other
 * lane has a subdirectory, and joins through lane 0. All lanes accept clients on the configured
 * ports, and each also has client ports of its own.
 *
 * A lane whose directory exists runs even if --cores is now lower. It is then a *surplus* lane,
 * which the cluster drains and removes. The supervisor deletes a directory only after that.
 *
 * Threading: the supervisor has one thread, so that a lane can continue after fork(2). */
#ifndef SYNOD_CLI_SERVER_LANES_H
#define SYNOD_CLI_SERVER_LANES_H

#include "cli/server/config.h"
#include "node/node.h"

#define LANES_HOST_FILE  "host" /* in the data directory: the host's id */
#define LANES_DIR_PREFIX "lane-"

/* The exit statuses with which a lane tells the supervisor that the cluster has removed it. */
#define LANE_EXIT_REMOVED           3
#define LANE_EXIT_REMOVED_WITH_DATA 4 /* it has not drained */

/* ---- the supervisor (supervisor.c) ---- */

struct supervisor_hooks {
    log_line_fn *log;
    void (*reopen_log)(void); /* after SIGHUP */
    void (*ready)(void);      /* the lanes that exist accept connections */
};

/* Returns true if the options or the data directory call for more than one lane. */
bool supervisor_is_needed(const struct server_options *o);
/* Runs the lanes until the host stops, and then exits the process. Returns only in a new lane's
 * process, with *o changed to that lane's options. `memory` is the host's budget in bytes. */
void supervisor_run(struct server_options *o, uint64_t memory, struct supervisor_hooks hooks);

enum lane_event {
    LANE_LISTENS,    /* the node has started */
    LANE_REGISTERED, /* the cluster map has its host, so further lanes can join */
    LANE_STOPS_HOST, /* a client has sent SHUTDOWN */
};
/* Sends an event from a lane to its supervisor. */
void supervisor_notify(enum lane_event event);

/* ---- the options of a lane (lanes.c) ---- */

/* Writes the data directory of a lane to `out`, which has PATH_MAX bytes. */
void lanes_directory(const char *data_dir, unsigned index, char *out);
/* Returns true if a node has run in that directory. */
bool lanes_has_directory(const char *data_dir, unsigned index);
/* The same for any lane besides lane 0. */
bool lanes_exist(const char *data_dir);
/* Chooses the ports of the first `count` lanes, in o->lanes.shift. A lane's ports do not depend on
 * `count`. Returns EXIT_DONE, or EXIT_USAGE after printing an error. */
int lanes_choose_ports(struct server_options *o, unsigned count);
/* Lists the ports on which all lanes listen. */
void lanes_shared_ports(const struct server_options *o, uint16_t out[HOST_SHARED_PORTS]);
/* Changes the host's options into those of the lane that o->lanes describes. */
void lanes_adapt_options(struct server_options *o);
/* Completes the configuration of a lane's node. Call it after security_configure. */
void lanes_configure(struct server_options *o, struct node_config *c);

#endif
