/* Test harness: a small cluster of real nodes in the simulated world, and clients that send raw
 * RESP.
 *
 * Everything runs on one thread and in simulated time, which advances only inside the functions
 * that run or wait. Nodes are numbered from 0 here, so node i normally has the node id i + 1.
 * Errors fail the current cmocka test. */
#ifndef SYNOD_TESTS_NODE_CLUSTER_H
#define SYNOD_TESTS_NODE_CLUSTER_H

#include "test.h"
#include "node/node_inspect.h"

#include "base/buf.h"
#include "node/cluster/restored.h"
#include "node/node.h"
#include "redis/index/indexer.h"
#include "sim/world/world.h"
#include "store/engine_mem.h"

#ifndef CLUSTER_MAX /* a test with more nodes has its own build of the harness */
#define CLUSTER_MAX 5
#endif
#define CLIENT_HOST CLUSTER_MAX
#define CLIENTS_MAX 160

/* Whether the program has ext/search. Cases and steps that need an index are skipped without it. */
#define HAS_SEARCH (indexer_get() != NULL)

struct archive;
struct cluster;

struct member {
    struct cluster *cluster;
    uint32_t host;
    struct node *node; /* NULL while the node is down */
    struct engine_mem_disk *disk;
    struct engine *engine;
    struct node_config config;
    char listen[32], peer[32], fatal_message[400];
    uint32_t installs; /* number of snapshots installed on this node */
    uint32_t repairs;  /* number of repairs by range that have ended on this node */
    uint32_t sends;    /* number of snapshot transfers that this node started */
    /* a fatal error stops the node and sets fatal_message, instead of failing the test */
    bool may_exit;
    struct world_copy *copy; /* the saved disk; disk_copy is the saved engine */
    struct engine_mem_disk *disk_copy;
};

struct client {
    struct cluster *cluster;
    struct io_conn *conn; /* NULL once closed */
    struct buf got;       /* received bytes that the test has not consumed yet */
};

struct cluster {
    struct world *w;
    uint32_t nodes;
    struct member member[CLUSTER_MAX];
    char seeds[CLUSTER_MAX * 32]; /* the initial nodes */
    struct client client[CLIENTS_MAX];
    uint32_t clients;
    const char *standby_source; /* if set, cluster_restore makes a standby of this target */
    char zone[CLUSTER_MAX][32]; /* by node; empty without cluster_set_zones */
};

/* Starts a cluster and returns once every group has a serving leader. Pass 0 for `groups` or
 * `replicas` to get the default. WAL segments have only 1 MiB, because a node reads them completely
 * at each start. A log entry is therefore limited to 768 KiB. */
void cluster_init(struct cluster *c, uint32_t nodes, uint32_t groups, uint32_t replicas);
/* Like cluster_init, but starts no node. The test may change each member's `config`, and then calls
 * cluster_start and cluster_settle. */
void cluster_prepare(struct cluster *c, uint32_t nodes, uint32_t groups, uint32_t replicas);
/* Like cluster_prepare, for a second cluster that shares the time of `first`, but not its network.
 * Every function that runs or waits for one of the two then runs both. */
void cluster_prepare_beside(struct cluster *c, struct cluster *first, uint32_t nodes,
                            uint32_t groups, uint32_t replicas);
/* Restores a backup into the empty disks of a prepared cluster, as `synod restore` does. If
 * point.time_ms is 0, restores the newest point. Sets point.cluster, now_ms and node itself.
 * Returns the time that it has restored. */
int64_t cluster_restore(struct cluster *c, const struct archive *archive,
                        struct restored_point point);
/* Like cluster_init, with the production WAL segment size of 64 MiB, so that the largest values
 * fit. */
void cluster_init_large(struct cluster *c, uint32_t nodes, uint32_t groups, uint32_t replicas);
/* Like cluster_init, with a WAL quota of 256 KiB and no log beyond it, so that a node that is down
 * soon needs a snapshot to catch up. */
void cluster_init_small(struct cluster *c, uint32_t nodes, uint32_t groups, uint32_t replicas);
/* Like cluster_init, with nodes that commit each cross-group request separately, so that a few
 * clients can overload a key. */
void cluster_init_unbatched(struct cluster *c, uint32_t nodes, uint32_t groups, uint32_t replicas);
/* Like cluster_init, with counters that start at `age`. */
void cluster_init_aged(struct cluster *c, uint32_t nodes, uint32_t groups, struct node_age age);
void cluster_deinit(struct cluster *c);
/* The node must be down. An initial node gets its id once all have started and time has passed. It
 * then restarts by itself, which replaces `member.node`. */
void cluster_start(struct cluster *c, uint32_t node);
/* Runs until every running initial node has an id. Fails after one minute. */
void cluster_form(struct cluster *c);
/* Expects that a node that is down fails to start, with an error that contains `text`. */
void cluster_expect_refusal(struct cluster *c, uint32_t node, const char *text);
/* Starts a new node with an empty disk, which joins through the node `through`. `node` must be the
 * next unused number. */
void cluster_join(struct cluster *c, uint32_t node, uint32_t through);
void cluster_join_witness(struct cluster *c, uint32_t node, uint32_t through);
/* Like those two, but the test may change the member's `config` and then calls cluster_start. */
void cluster_prepare_join(struct cluster *c, uint32_t node, uint32_t through, bool witness);
/* Gives a node that is down an empty disk. Its options stay the same. */
void cluster_wipe(struct cluster *c, uint32_t node);
/* Stops the node abruptly. Its disk is kept. */
void cluster_kill(struct cluster *c, uint32_t node);
/* Blocks or unblocks the node's links to all other nodes, in both directions. */
void cluster_isolate(struct cluster *c, uint32_t node, bool blocked);
/* Returns the number of established connections that pass through a third node. */
uint32_t cluster_relayed_connections(struct cluster *c);
/* Writes a row directly into the node's storage engine, bypassing the node. */
void cluster_put_row(struct cluster *c, uint32_t node, struct bytes key, struct bytes value);
/* cluster_copy_disk saves a copy of the node's disk. cluster_restore_disk rolls the disk back to
 * that copy; the node must be down. */
void cluster_copy_disk(struct cluster *c, uint32_t node);
void cluster_restore_disk(struct cluster *c, uint32_t node);
/* Advances simulated time by `ms`, and then checks the invariants of all running nodes. */
void cluster_run(struct cluster *c, uint64_t ms);
/* Runs until every group has a serving leader. Fails after one minute. */
void cluster_settle(struct cluster *c);
/* Returns the node that is the group's serving leader, or UINT32_MAX if there is none. */
uint32_t cluster_leader(struct cluster *c, uint32_t group);
/* Makes the node transfer all its leaderships to other nodes. */
void cluster_resign(struct cluster *c, uint32_t node);
/* Makes the running nodes drop all further receipts, as a second fault can. A write that is applied
 * then has an unknown outcome if its reply is lost. */
void cluster_lose_receipts(struct cluster *c);
/* Keeps the running nodes from putting each other on probation, so that a slow one keeps leading.
 */
void cluster_disable_probation(struct cluster *c);
/* Keeps the running node from starting elections. It still votes. */
void cluster_forbid_campaigns(struct cluster *c, uint32_t node);
/* Moves the node's clock by `ms`, at most CLOCK_STEP_MS, and keeps the node from noticing until it
 * reconnects. Real nodes have such an error if their round trips are too slow to reveal it. */
void cluster_skew_clock(struct cluster *c, uint32_t node, int64_t ms);
/* Puts the group's time `ms` ahead at its leader. Its replicas learn that from its next entry. */
void cluster_advance_group_time(struct cluster *c, uint32_t group, int64_t ms);
/* Returns a running node that does not lead the group, or the leader if no other node is
 * running. */
uint32_t cluster_other(struct cluster *c, uint32_t group);

/* Like cluster_init, with one node for each name in `zones`, such as "east,east,west", and the same
 * round-trip time between all zones. A client is always beside the node that it connects to. */
void cluster_init_zones(struct cluster *c, const char *zones, uint32_t groups, uint32_t replicas,
                        uint32_t rtt_ms);
/* Assigns zones to the nodes, after cluster_prepare. Further names are for nodes that join. */
void cluster_set_zones(struct cluster *c, const char *zones);
/* These functions change the routes between zones `a` and `b` in both directions, at any time. NULL
 * stands for every zone. A bandwidth of 0 removes the limit. */
void cluster_set_rtt(struct cluster *c, const char *a, const char *b, uint32_t ms);
void cluster_set_bandwidth(struct cluster *c, const char *a, const char *b, uint64_t bytes_per_s);
/* Blocks or unblocks the links between the zone's nodes and all other nodes. */
void cluster_isolate_zone(struct cluster *c, const char *zone, bool blocked);

/* Connects a client to the node's client port. The cluster owns the client. */
struct client *client_open(struct cluster *c, uint32_t node);
/* Like client_open, but connects to the node's peer port. */
struct client *client_open_peer(struct cluster *c, uint32_t node);
/* Like client_open, for any address on which a node listens. */
struct client *client_open_at(struct cluster *c, const char *address);
void client_send(struct client *c, struct bytes bytes);
/* Formats a line, appends CRLF and sends it as an inline command. Does not wait for the reply. */
void client_sendf(struct client *c, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Waits until `got` has at least `bytes` bytes, for at most 10 s of simulated time. */
void client_await(struct client *c, size_t bytes);
/* Checks that the next received bytes are exactly `text`, and consumes them. */
void client_expect(struct client *c, const char *text);
/* Sends `line` and expects `reply`. The replies to all earlier commands must have been consumed. */
void client_check(struct client *c, const char *line, const char *reply);
/* Converts the hash `key` to the encoding of large hashes (redis/encoding/fields.h). */
void client_unpack(struct client *c, const char *key);
#define QUEUED "+QUEUED\r\n"
/* Waits for the next complete reply and moves it into `storage`. The result is valid until
 * `storage` is reused. */
struct bytes client_reply(struct client *c, struct buf *storage);
void client_close(struct client *c);
/* Closes the sending side only. The connection must have been established. */
void client_half_close(struct client *c);
/* Stops or resumes reading from the connection. */
void client_pause_reads(struct client *c, bool paused);

/* A command that takes a key and a size, writes a string of that size, and replies with the size.
 * Unlike the gap before a SETRANGE, these bytes are logged and stored. */
#define FILL_STRING "EVAL \"redis.call('set',KEYS[1],('x'):rep(ARGV[1])) return 0+ARGV[1]\" 1 "

#endif
