/* Simulated Redis clients that the workloads share. A pool has up to POOL_CLIENTS_MAX clients, each
 * with one connection to a random node. A client has one request in flight at a time: a single
 * command, a transaction from MULTI to EXEC, or one from BEGIN to COMMIT. This module handles
 * connecting, timeouts and the classification of errors. The workload supplies the requests and
 * checks the replies through struct client_ops. */
#ifndef SYNOD_SIM_WORKLOADS_CLIENT_H
#define SYNOD_SIM_WORKLOADS_CLIENT_H

#include "base/buf.h"
#include "base/io.h"
#include "base/prng.h"
#include "sim/members.h"

#define POOL_CLIENTS_MAX        5
#define SIM_CLIENT_COMMANDS_MAX 24 /* commands per request, including MULTI and EXEC */
#define SIM_KEY_MAX             24

enum request_outcome {
    OUTCOME_DONE,
    OUTCOME_REJECTED, /* the request had no effect and never will */
    OUTCOME_UNKNOWN,  /* there was no reply, or the reply leaves the outcome open */
};

struct client_pool;

struct sim_client {
    struct client_pool *pool;
    uint32_t id, node;
    struct io_conn *conn;
    bool open;
    /* number of connections made so far, which identifies the current one */
    uint32_t connection_count;
    bool switch_node; /* disconnect when idle and connect to a random node */
    uint64_t next_at; /* time of the next request or connection attempt */
    uint64_t sent_at; /* start of the current wait for a reply or connection, for the timeout */
    /* description of the request in flight, for messages; NULL if there is none */
    const char *request_name;
    struct buf text;
    size_t end[SIM_CLIENT_COMMANDS_MAX]; /* end offset of each command in `text` */
    uint32_t commands, sent, replies_received;
    bool step_by_step; /* send each command only after the reply to the previous one */
    /* the request is BEGIN ... COMMIT, and `replies` collects the enclosed replies */
    bool interactive;
    struct buf replies;
    /* An interactive transaction pauses for pause_ns after this many replies. 0 means no pause. */
    uint32_t pause_after;
    uint64_t pause_ns;
    uint64_t resume_at;   /* end of the current pause; 0 if the client is not pausing */
    char first_error[80]; /* the first error in the current request */
    char last_error[80];  /* the error of the most recent failed request */
};

/* The callbacks and settings through which a workload drives a pool. `ctx` is the pool's
 * context. */
struct client_ops {
    const char *label; /* name of the clients in messages, such as "bank client" */
    uint64_t hash_tag; /* identifies this workload's replies in the run's hash */
    /* Called when a client is ready for a new request. Builds one with sim_client_begin and
     * sim_client_put and returns true, or returns false if there is nothing to send. */
    bool (*next_request)(void *ctx, struct sim_client *c);
    /* Called with the outcome of a request. For OUTCOME_DONE, `raw` is the reply to the last
     * command, or for an interactive transaction an array of the replies between BEGIN and
     * COMMIT. */
    void (*on_result)(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw);
    /* Called for an error reply that is not a known rejection. Returns true to treat it as a normal
     * result (OUTCOME_DONE). If the callback is NULL, such an error fails the run. */
    bool (*accepts_error)(void *ctx, const struct sim_client *c, struct bytes text);
    /* No other workload reads these keys, so the pool may use any logical database. */
    bool any_database;
    /* Called for a RESP3 push. Returns false if the push is the reply to the current request. If
     * the callback is NULL, every push is treated as a reply. */
    bool (*on_push)(void *ctx, struct sim_client *c, struct bytes raw);
};

struct client_pool {
    struct sim *s;
    const struct client_ops *ops;
    void *ctx;
    struct io *io;
    /* the event loop callback that the pool replaced, and calls before its own work */
    struct io_client previous_client;
    struct prng random;
    uint64_t think_ns, timeout_ns;
    uint32_t db;
    uint32_t step_ppm; /* probability, in parts per million, that a request is sent step by step */
    struct sim_client client[POOL_CLIENTS_MAX];
    uint32_t count;
};

/* Starts the pool's clients and draws their think time and timeout. The caller must have set ops,
 * ctx, random and count, and must not move the pool afterwards. Call it after registers_new, which
 * boots the clients' host. */
void client_pool_start(struct client_pool *pool, struct sim *s);
/* Frees the clients' buffers. Call it after registers_free. */
void client_pool_deinit(struct client_pool *pool);
/* Raises the reply timeout to 10 s, for the phase after the faults. */
void client_pool_extend_timeout(struct client_pool *pool);
/* Returns a random number in [min, max] from the pool's generator. */
uint64_t client_pool_draw(struct client_pool *pool, uint64_t min, uint64_t max);

/* Starts a new request. `request_name` describes it in messages and must stay valid until it
 * ends. */
void sim_client_begin(struct sim_client *c, const char *request_name);
/* Starts an interactive transaction, whose first command must be BEGIN and whose last must be
 * COMMIT. If a command before COMMIT is rejected, the client disconnects to end the transaction. */
void sim_client_begin_interactive(struct sim_client *c, const char *request_name);
/* Appends a command with up to two arguments to the request. Pass NULL for unused arguments. */
void sim_client_put(struct sim_client *c, const char *name, const char *key, const char *value);
/* Starts a command with `args` elements, including its name. Add each with sim_client_put_arg, and
 * finish the command with sim_client_put_end. */
void sim_client_put_head(struct sim_client *c, uint32_t args);
void sim_client_put_arg(struct sim_client *c, const char *arg);
void sim_client_put_end(struct sim_client *c);
/* Fails the run with SIM_PROTOCOL because the reply `raw` is malformed or unexpected. */
void sim_client_fail_protocol(struct sim_client *c, struct bytes raw);

/* Divides the slots into `parts` equal ranges and stores the first key of the form "prefix:number"
 * that hashes into range number `part`. Workloads use it to spread their keys over as many groups
 * as possible. */
void sim_key_in_range(char key[SIM_KEY_MAX], const char *prefix, uint32_t part, uint32_t parts);

#endif
