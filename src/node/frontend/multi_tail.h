/* The tail of a MULTI/EXEC transaction: the commands that run after it has committed.
 *
 * Commands such as AUTH, SUBSCRIBE, CONFIG SET and FUNCTION LOAD cannot be part of an atomic
 * transaction (admission_runs_after_commit). The first of them begins the tail, and no command on
 * keys may follow it. All commands therefore take effect in the order in which they were queued.
 *
 * The array header of EXEC's reply also counts the commands of the tail. If the transaction has
 * committed, they are dispatched one at a time as ordinary commands, with all the usual checks, and
 * their replies complete the array. Meanwhile, EXEC stays in the client's input and is parsed again
 * for each step (dispatch.c), and push messages are held back so that none lands inside the
 * array. */
#ifndef SYNOD_NODE_FRONTEND_MULTI_TAIL_H
#define SYNOD_NODE_FRONTEND_MULTI_TAIL_H

#include "node/frontend/frontend.h"

/* A tail from EXEC until its last command has been dispatched. */
struct multi_tail {
    struct buf items; /* encoded as in redis/command/multi.h, each preceded by its length */
    size_t next_at;   /* offset of the next command in `items` */
    uint32_t count;
    bool committed;             /* the transaction has committed, so the commands must run */
    struct shared_queue pushes; /* held push messages; push_send limits their size */
    uint8_t pushes_version;     /* the RESP version of the first one */
};

/* Frees the client's tail, if it has one. */
void multi_tail_free(struct client *c);
/* Lets the tail run, and adds its commands to the header of `reply`, which is an array of `count`
 * replies. */
void multi_tail_commit(struct multi_tail *t, struct buf *reply, size_t count);
/* Passes the next command of the client's tail to `dispatch`, in c->args, once all earlier replies
 * have been sent. `dispatch` returns false if the command must wait. Returns true if the tail has
 * ended, which frees it. */
bool multi_tail_step(struct client *c,
                     bool (*dispatch)(struct client *c, const struct command *cmd));

#endif
