/* A connection to synod for the commands that control follow mode and store checkpoints. A call
 * blocks, and retries on any node until there is a reply or the stop descriptor is readable. Each
 * thread needs its own struct. */
#ifndef SYNOD_TRANSFER_MIGRATE_CONTROL_H
#define SYNOD_TRANSFER_MIGRATE_CONTROL_H

#include "ext/transfer/migrate/checkpoint.h"
#include "cli/retry_client.h"

struct control {
    struct retry_client client;
    int64_t run; /* The run to which control_write attaches. */
};

enum control_state { CONTROL_OFF, CONTROL_STARTING, CONTROL_ON, CONTROL_STOPPING };

/* The reply of SYNOD FOLLOW STATUS, valid until the next call on the connection. */
struct control_status {
    enum control_state state;
    int64_t run;
    size_t count;
    const struct client_reply *sources; /* Each is an array of a name, a checkpoint and a note. */
};

/* Initializes *to for the same cluster and run as *from. Connects on first use. */
void control_clone(struct control *to, const struct control *from, int stop_fd);
void control_close(struct control *c);
/* Returns the address of a node that replies now, or NULL if the call was stopped. */
const char *control_live_address(struct control *c);

/* Sends a command that is safe to repeat. Returns NULL if the call was stopped. */
const struct client_reply *control_call(struct control *c, size_t argc, const struct bytes *argv);
/* Like control_call, for SYNOD FOLLOW `verb`. */
const struct client_reply *control_follow(struct control *c, const char *verb);
/* Like control_call, on a connection that is attached to the migration. If c->client.resends grows,
 * an earlier attempt may still take effect until the run ends. */
const struct client_reply *control_write(struct control *c, size_t argc, const struct bytes *argv);
/* Like control_write, for SYNOD FOLLOW ADVANCE. The reply is a CHECKPOINT error unless the stored
 * checkpoint with this name is `old`. */
const struct client_reply *control_advance(struct control *c, struct bytes name, struct bytes old,
                                           struct bytes next);
/* Appends that command to another attached connection, usually as part of a transaction. */
void control_append_advance(struct client *c, const char *name, struct bytes old,
                            struct bytes next);

/* Returns false if `r` is not a valid reply of SYNOD FOLLOW STATUS. */
bool control_parse_status(const struct client_reply *r, struct control_status *status);
/* Returns false if the call was stopped, or after printing an error. */
bool control_status(struct control *c, struct control_status *status);
/* Returns the stored checkpoint with this name, or empty bytes. */
struct bytes control_checkpoint(const struct control_status *status, const char *name);

#endif
