/* A client that fails over between the nodes of a cluster. If the connected node crashes, hangs or
 * becomes unreachable, the client connects to another node and resends the command. It also retries
 * after transient errors (retry_client_classify). Use it only for commands that are safe to run
 * twice.
 *
 * The client discovers nodes with CLUSTER SLOTS on each new connection. All calls block. */
#ifndef SYNOD_CLI_RETRY_CLIENT_H
#define SYNOD_CLI_RETRY_CLIENT_H

#include "cli/client.h"
#include "cli/options.h"

#define RETRY_CLIENT_NODES_MAX  64
#define RETRY_CLIENT_GIVE_UP_MS 30000 /* Retries stop after this time. */
#define RETRY_CLIENT_TIMEOUT_MS                                                                    \
    5000 /* The usual time to wait for a reply before trying another node. */

struct retry_client {
    char address[RETRY_CLIENT_NODES_MAX][OPTION_ADDRESS_MAX];
    unsigned addresses, next; /* `next` indexes the address to try next. */
    struct client *client;    /* NULL while disconnected. */
    int stop_fd;  /* A wait is interrupted when this descriptor is readable; -1 for none. */
    bool stopped; /* The last call was interrupted and has no reply. */
    uint64_t discovered_ms; /* When a node last replied to CLUSTER SLOTS. */
    uint64_t resends;       /* Counts the attempts with a lost reply or an uncertain one. */
    /* An optional callback that receives a line of text for the user when the client loses its
     * connection to a node, and when it has switched to another node. */
    void (*report)(void *ctx, const char *line);
    bool (*should_stop)(void *ctx); /* Optional; interrupts a wait as stop_fd does. */
    void *ctx;
};

/* Connects to the node at the address `at` (or at a default local address if `at` is NULL or
 * empty), and discovers the other nodes for failover. Returns false after printing an error. */
bool retry_client_open(struct retry_client *rc, const char *at);
void retry_client_close(struct retry_client *rc);
/* Tries to connect a disconnected client to its next address, for a caller with its own retry loop.
 * After a failure, writes a message to `error` and pauses. */
void retry_client_try_connect(struct retry_client *rc, char *error, size_t error_size);
/* Sends the appended requests and returns the next reply, for a caller with its own retry loop.
 * Disconnects and returns NULL if the wait is interrupted, or if the connection fails or is silent
 * for timeout_ms (0 waits forever). The last two cases write a message to `error`. */
const struct client_reply *retry_client_wait(struct retry_client *rc, uint32_t timeout_ms,
                                             char *error, size_t error_size);

/* Sends a command, with retries, and returns its reply, which is valid until the next call. The
 * reply may be an error that is permanent or has outlasted the retries. Switches to another node if
 * the current one sends nothing for timeout_ms (0 waits forever). Returns NULL if the caller's
 * cancellation descriptor (stop_fd) became readable, or after printing an error if no node
 * replied. */
const struct client_reply *retry_client_call(struct retry_client *rc, uint32_t timeout_ms,
                                             size_t argc, const struct bytes *argv);
/* Like retry_client_call, but first attaches the connection to this run of a migration, in each
 * attempt. Returns the reply of SYNOD FOLLOW ATTACH if that is an error or if `argc` is 0. */
const struct client_reply *retry_client_call_attached(struct retry_client *rc, int64_t run,
                                                      uint32_t timeout_ms, size_t argc,
                                                      const struct bytes *argv);
/* Appends the request that attaches a connection to this run of a migration. */
void retry_client_append_attach(struct client *c, int64_t run);

enum retry_class {
    RETRY_NEVER,    /* The error is permanent. */
    RETRY_SAFE,     /* The error is transient, and the command did not run. */
    RETRY_UNCERTAIN /* The error is transient, but the command may still take effect. */
};
/* Classifies the text of an error reply from synod, Redis or Valkey. */
enum retry_class retry_client_classify(struct bytes error);
/* Returns true if `r` is an error after which a command should be sent again. `r` may be NULL. */
bool retry_client_is_transient(const struct client_reply *r);

/* Sends the map-reduce command "JOB verb [name]", such as JOB STATUS, and returns its reply.
 * Retries and switches nodes with the default timeout. `name`, the job's name, may be NULL. */
const struct client_reply *retry_client_call_job(struct retry_client *rc, const char *verb,
                                                 const char *name);

#endif
