/* Simulated Redis clients that the workloads share. A pool has up to POOL_CLIENTS_MAX clients, each
 * with one connection to a random node. A request is a single command, a transaction from MULTI to
 * EXEC, or one from BEGIN to COMMIT. A client sends one request, or a pipeline of several, and
 * waits for all replies before it sends more. This module handles
 * connecting, timeouts and the classification of errors. The workload supplies the requests and
 * checks the replies through struct client_ops.
 *
 * A reply that is missing after the server's deadline fails the run, also during faults. Most
 * clients time out before that deadline, so each seed makes some clients patient: they have no
 * timeout, except for blocking commands. */
#ifndef SYNOD_SIM_WORKLOADS_CLIENT_H
#define SYNOD_SIM_WORKLOADS_CLIENT_H

#include "base/buf.h"
#include "base/io.h"
#include "base/prng.h"
#include "sim/members.h"

#define POOL_CLIENTS_MAX        5
#define SIM_CLIENT_COMMANDS_MAX 24  /* commands per request, including MULTI and EXEC */
#define SIM_PIPELINE_MAX        128 /* requests that a client sends at once */
#define SIM_KEY_MAX             24
#define SIM_ERROR_MAX           160 /* bytes that a client keeps of an error */

enum request_outcome {
    SEEN_DONE,
    SEEN_REJECTED, /* the request had no effect and never will */
    SEEN_UNKNOWN,  /* there was no reply, or the reply leaves the outcome open */
};

struct client_pool;

struct sim_request {
    const char *name;
    uint32_t first_command; /* index among all commands of the pipeline */
    bool has_script, takes_snapshot;
    bool may_block; /* it has a blocking command, to which no deadline applies */
    bool has_steps; /* it has a command that visits the groups in turn, each with a new deadline */
    /* If not NULL, an error that ends with this text is a script's own, whatever its code is. */
    const char *own_error_end;
    uint64_t gap_ns; /* delay after the previous request of the pipeline was sent; usually 0 */
};

struct sim_client {
    struct client_pool *pool;
    uint32_t id, node;
    struct io_conn *conn;
    bool open;
    bool patient;                  /* it waits for replies without a timeout */
    uint32_t node_start_count;     /* member.start_count when the connection opened */
    uint64_t node_unresponsive_ns; /* member.unresponsive_ns at `sent_at` */
    /* The number of connections that this simulated client has opened so far. It also serves as the
     * id of the current connection. */
    uint32_t connection_count;
    bool switch_node; /* disconnect when idle and connect to a random node */
    uint32_t aim;     /* if not 0, the next connection goes to this host minus 1 (sim_client_aim) */
    /* the same, if no other host has the part of a snapshot that the client reads */
    uint32_t sole_holder;
    uint64_t served_at; /* the time of the world at which a request last succeeded */
    uint64_t next_at;   /* time of the next request or connection attempt */
    uint64_t sent_at;   /* start of the current wait for a reply or connection, for the timeout */
    /* A description of the request that awaits its reply, for the simulator's log and failure
     * messages. NULL if there is no such request. */
    const char *request_name;
    struct buf text;
    /* end offset of each command in `text` */
    size_t end[SIM_PIPELINE_MAX * SIM_CLIENT_COMMANDS_MAX];
    uint32_t commands, sent, replies_received; /* each counts over the whole pipeline */
    uint64_t reply_offset; /* the bytes that the connection has received before the current reply */
    struct sim_request request[SIM_PIPELINE_MAX];
    uint32_t requests;
    uint32_t current; /* index of the oldest request without an outcome */
    /* Time at which to send the request that waits for its gap; 0 if none does. The workload may
     * move it to an earlier time. */
    uint64_t gap_ends_at;
    /* If not 0, the client closes its connection after it has waited this long for a reply. */
    uint64_t hang_up_ns;
    bool step_by_step; /* send each command only after the reply to the previous one */
    /* True if the request is an interactive transaction (BEGIN ... COMMIT). The buffer `replies`
     * then collects the replies to the commands between those two. */
    bool interactive;
    struct buf replies;
    /* The client pauses for `pause_ns` in the middle of an interactive transaction (BEGIN ...
     * COMMIT) after this many replies. 0 means no pause. */
    uint32_t pause_after;
    uint64_t pause_ns;
    uint64_t resume_at;              /* end of the current pause; 0 if the client is not pausing */
    char first_error[SIM_ERROR_MAX]; /* the first error in the current request */
    char last_error[SIM_ERROR_MAX];  /* the error of the most recent failed request */
};

/* The callbacks and settings through which a test workload supplies requests to a pool of simulated
 * clients and checks their replies. Each callback receives the pool's context pointer as `ctx`. */
struct client_ops {
    const char *label; /* name of the clients in messages, such as "bank client" */
    uint64_t hash_tag; /* identifies this workload's replies in the run's hash */
    /* Called when a client is ready for a new request. Builds one with sim_client_begin and
     * sim_client_put and returns true, or returns false if there is nothing to send. */
    bool (*next_request)(void *ctx, struct sim_client *c);
    /* Called with the outcome of the client's request number c->current, in sending order. If the
     * request succeeded, `raw` is the RESP reply to its last command, or for an interactive
     * transaction whose COMMIT replied OK an array of the replies between BEGIN and COMMIT. */
    void (*on_result)(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw);
    /* Called for an error reply that is not one of the errors that the simulated clients expect
     * under faults. Returns true to treat the error as the request's normal result. If the callback
     * is NULL, such an error fails the simulation. */
    bool (*accepts_error)(void *ctx, const struct sim_client *c, struct bytes text);
    /* If true, the clients may SELECT any logical database, because no other workload reads their
     * keys. */
    bool any_database;
    /* Called for a RESP3 push. Returns false if the push is the reply to the current request. If
     * the callback is NULL, every push is treated as a reply. */
    bool (*on_push)(void *ctx, struct sim_client *c, struct bytes raw);
    /* Called when the client starts to send its request number `index`. May be NULL. */
    void (*on_send)(void *ctx, struct sim_client *c, uint32_t index);
    /* The offset in struct sim_cover of the counter of its reads that followers served; 0: none. */
    size_t index_reads;
    bool always_times_out; /* if true, no client is patient */
    /* Returns the host to which the client connects. If NULL, clients choose at random. */
    uint32_t (*choose_node)(void *ctx, const struct sim_client *c);
};

struct client_pool {
    struct sim *s;
    struct client_pool *next;
    const struct client_ops *ops;
    void *ctx;
    struct io *io;
    /* The event loop callback that was installed on the clients' host before this pool installed
     * its own. The pool calls it first, so that several client pools can share the host. */
    struct io_client previous_client;
    struct prng random;
    uint64_t think_ns, timeout_ns;
    /* If true, requests start at multiples of think_ns, so that those of several clients reach a
     * node in the same event loop iteration. */
    bool in_bursts;
    /* If true, a client usually connects to the node of its neighbour in the pool, so that one
     * coordinator receives conflicting requests from several connections. */
    bool shares_nodes;
    uint32_t db;
    uint32_t step_ppm; /* probability, in parts per million, that a request is sent step by step */
    struct sim_client client[POOL_CLIENTS_MAX];
    uint32_t count;
};

/* Starts a pool of simulated clients, with a random delay between requests and a random reply
 * timeout. The caller must have set the fields ops, ctx, random and count, and must not move the
 * pool afterwards. Call it after registers_new, which boots the clients' host. */
void client_pool_start(struct client_pool *pool, struct sim *s);
/* Frees the buffers of a pool's simulated clients. Call it after the main client workload was freed
 * with registers_free. */
void client_pool_deinit(struct client_pool *pool);
/* Returns the number of requests that have no outcome yet. */
uint32_t client_pool_open_requests(const struct client_pool *pool);
/* A sim_condition calls this for each client that it still waits for, so that the success of one
 * excuses no other. Returns true if none of the earlier ones has gone without success as long. */
bool sim_client_waits_longest(const struct sim_client *c);
/* Raises the simulated clients' reply timeout to 10 s, for the final phase of the simulation, in
 * which no more faults are injected. */
void client_pool_extend_timeout(struct client_pool *pool);
/* Returns true if a patient client of any pool is still waiting for a reply that it has awaited
 * since `since` or earlier, by the clock of the clients' host. */
bool client_pools_await_reply(const struct sim *s, uint64_t since);
/* Counts a read that a follower has served by a read index. `conn` is the node's end. */
void client_pools_count_index_read(struct sim *s, const struct io_conn *conn);
#define SIM_INDEX_READS(workload) .index_reads = offsetof(struct sim_cover, index_reads_##workload)
/* Returns a random number in [min, max] from the pool's generator. */
uint64_t client_pool_draw(struct client_pool *pool, uint64_t min, uint64_t max);

/* Starts building a simulated client's next request, which consists of one or more commands.
 * `request_name` describes it in log and failure messages, and must stay valid until the request
 * ends. */
void sim_client_begin(struct sim_client *c, const char *request_name);
/* Starts building another request, which is sent together with the ones before it. */
void sim_client_pipeline(struct sim_client *c, const char *request_name);
/* Makes the client close its connection at a random moment while its request or pipeline is
 * probably being executed. */
void sim_client_hang_up_soon(struct sim_client *c);
/* Starts an interactive transaction, whose first command must be BEGIN and whose last must be
 * COMMIT. If a command before COMMIT is rejected, the client disconnects to end the transaction. */
void sim_client_begin_interactive(struct sim_client *c, const char *request_name);
/* Appends a command with up to two arguments to the request. Pass NULL for unused arguments. */
void sim_client_put(struct sim_client *c, const char *name, const char *key, const char *value);
/* Appends a command whose words end with NULL. SIM_PUT takes the words as its arguments. */
void sim_client_put_words(struct sim_client *c, const char *const *words);
#define SIM_PUT(c, ...) sim_client_put_words(c, (const char *const[]){__VA_ARGS__, NULL})
/* Starts a command with `args` elements, including its name. Add each with sim_client_put_arg, and
 * finish the command with sim_client_put_end. */
void sim_client_put_head(struct sim_client *c, uint32_t args);
void sim_client_put_arg(struct sim_client *c, const char *arg);
void sim_client_put_end(struct sim_client *c);
/* Returns true for an error with which a node stops a script without any effect, because of SCRIPT
 * KILL or a time limit. */
bool sim_error_stops_script(struct bytes text);
/* Fails the simulation with a protocol error (SIM_PROTOCOL), because the client received the
 * malformed or unexpected reply `raw`. */
void sim_client_fail_protocol(struct sim_client *c, struct bytes raw);

/* Generates a key name in a given range of hash slots, so that workloads can spread their keys over
 * many replication groups. Divides the slots into `parts` equal ranges, and stores in `key` the
 * first name of the form "prefix:number" that hashes into range number `part`. */
void sim_key_in_range(char key[SIM_KEY_MAX], const char *prefix, uint32_t part, uint32_t parts);

struct reply_split;
/* Returns the name of a split that the client is about to read. In SIM_WIDE, its next connection
 * goes to a node that is listed for the split, because a random node hardly ever has it. */
const char *sim_client_aim(struct sim_client *c, const struct reply_split *split);

#endif
