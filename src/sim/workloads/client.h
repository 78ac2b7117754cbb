/* Callers: plain Redis clients on the clients' host, one connection each, to any node, that ask one
 * thing at a time: a command, or a transaction from MULTI to EXEC or from BEGIN to COMMIT. What
 * they ask, and what they make of the answers, is their owner's. */
#ifndef SYNOD_SIM_WORKLOADS_CLIENT_H
#define SYNOD_SIM_WORKLOADS_CLIENT_H

#include "base/buf.h"
#include "base/io.h"
#include "base/prng.h"
#include "sim/members.h"

#define POOL_CLIENTS_MAX        5
#define SIM_CLIENT_COMMANDS_MAX 24 /* MULTI, ..., EXEC */
#define SIM_KEY_MAX             24

enum request_outcome {
    OUTCOME_DONE,
    OUTCOME_REJECTED, /* nothing of it was done, or ever will be */
    OUTCOME_UNKNOWN,  /* no answer, or one that does not tell */
};

struct client_pool;

struct sim_client {
    struct client_pool *pool;
    uint32_t id, node;
    struct io_conn *conn;
    bool open;
    uint32_t connection_count; /* connections that it had */
    bool switch_node;          /* this node is of no use: another one is asked */
    uint64_t next_at;          /* when to ask again, or to connect */
    uint64_t sent_at;          /* something that is not answered yet */
    const char *request_name;  /* what; NULL: nothing */
    struct buf text;
    size_t end[SIM_CLIENT_COMMANDS_MAX]; /* of each command, in `text` */
    uint32_t commands, sent, replies_received;
    bool step_by_step; /* each command is sent when the one before is answered */
    bool interactive;  /* from BEGIN to COMMIT: each is answered, in `replies` */
    struct buf replies;
    /* An opened one sends nothing for pause_ns after this many answers; 0: no pause. */
    uint32_t pause_after;
    uint64_t pause_ns;
    uint64_t resume_at;   /* of a pause that is under way; 0: none is */
    char first_error[80]; /* of what is asked: the first */
    char last_error[80];  /* the last refusal */
};

struct client_ops {
    const char *label; /* of a caller: "teller" */
    uint64_t hash_tag; /* the kind of the notes in the run's hash */
    /* Something new is to be asked: caller_begin, then caller_put. False: nothing. */
    bool (*next_request)(void *ctx, struct sim_client *c);
    /* It ended so. DONE: `whole` is the last command's reply, and no error; or an array of the
     * replies between BEGIN and COMMIT. */
    void (*on_result)(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw);
    /* Is this error, which is no refusal, an answer as good as another (DONE)? NULL: none is. */
    bool (*accepts_error)(void *ctx, const struct sim_client *c, struct bytes text);
    bool any_database; /* nobody else looks at its keys, so they may be in any database */
    /* A push has come. False: it is the answer to what was asked. NULL: all are. */
    bool (*on_push)(void *ctx, struct sim_client *c, struct bytes raw);
};

struct client_pool {
    struct sim *s;
    const struct client_ops *ops;
    void *ctx;
    struct io *io;
    struct io_client previous_client; /* whose turns go on beside theirs */
    struct prng random;
    uint64_t think_ns, timeout_ns;
    uint32_t db;
    uint32_t step_ppm; /* how often step_by_step */
    struct sim_client client[POOL_CLIENTS_MAX];
    uint32_t count;
};

/* `all` has its owner, ctx, random and count, and is not moved afterwards. Draws how they behave.
 * After workload_new, which boots the host. */
void client_pool_start(struct client_pool *pool, struct sim *s);
void client_pool_deinit(struct client_pool *pool); /* after workload_free */
void client_pool_extend_timeout(
    struct client_pool *pool); /* from now on they wait for what they are told */
uint64_t client_pool_draw(struct client_pool *pool, uint64_t min, uint64_t max);

void sim_client_begin(struct sim_client *c, const char *request_name);
/* The same for what BEGIN and COMMIT enclose. If it is refused, the caller hangs up. */
void sim_client_begin_interactive(struct sim_client *c, const char *request_name);
/* A command of up to three words, NULL where there are fewer. */
void sim_client_put(struct sim_client *c, const char *name, const char *key, const char *value);
/* A command word by word: the head says how many; the last word ends it. */
void sim_client_put_head(struct sim_client *c, uint32_t args);
void sim_client_put_arg(struct sim_client *c, const char *arg);
void sim_client_put_end(struct sim_client *c);
/* No client would understand the reply. */
void sim_client_fail_protocol(struct sim_client *c, struct bytes raw);

/* The first key "prefix:number" in the part-th of `parts` ranges of slots, so that keys of one kind
 * are of as many groups as may be. */
void sim_key_in_range(char key[SIM_KEY_MAX], const char *prefix, uint32_t part, uint32_t parts);

#endif
