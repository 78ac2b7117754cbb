/* Records the operations that simulated clients perform on single values, for the linearizability
 * check at the end of a run. An object is one independent value: a string key or a hash field. It
 * is either absent or holds a number. Time is a logical clock that advances with every call and
 * return. */
#ifndef SYNOD_SIM_CHECKERS_HISTORY_H
#define SYNOD_SIM_CHECKERS_HISTORY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define HISTORY_OBJECTS_MAX 160
#define HISTORY_PENDING     UINT64_MAX

enum history_kind {
    HISTORY_READ,    /* returns the value or nil */
    HISTORY_WRITE,   /* stores arg */
    HISTORY_PUT,     /* stores arg; returns 1 if the object was absent, else 0 (HSET) */
    HISTORY_CREATE,  /* stores arg and returns 1 if the object was absent, else returns 0 (SETNX) */
    HISTORY_SWAP,    /* stores arg; returns the old value or nil */
    HISTORY_COMPARE, /* stores arg and returns 1 if the value equals `expect`, else returns 0 */
    HISTORY_DELETE,  /* deletes the object; returns 1 if it existed, else 0 */
    HISTORY_TAKE,    /* deletes the object; returns the old value or nil */
    HISTORY_ADD,     /* adds arg, counting an absent object as 0; returns the new value */
};

enum history_outcome {
    /* No conclusive reply arrived. The operation may take effect at any time after its call, or
     * never. */
    HISTORY_UNKNOWN,
    HISTORY_DONE,
    HISTORY_REJECTED, /* the reply guarantees that the operation had no effect */
};

struct history_op {
    uint32_t object, client;
    uint8_t kind, outcome;
    bool nil; /* the result was nil */
    int64_t arg, expect;
    int64_t result;
    uint64_t call, ret;
};

struct history {
    struct history_op *op;
    size_t count, capacity;
    uint64_t time;
    char name[HISTORY_OBJECTS_MAX][28];
};

void history_deinit(struct history *h);
/* Records that a simulated client has sent an operation. Returns the operation's index, which
 * history_return needs to record the reply. */
size_t history_call(struct history *h, struct history_op op);
/* Records the outcome and result of the operation with this index. */
void history_return(struct history *h, size_t index, enum history_outcome outcome, bool nil,
                    int64_t result);

struct buf;
/* Returns true if the recorded operations on every object (string key or hash field) are
 * linearizable. Otherwise writes the failing operations to `why`. Sets *hard if the search reached
 * its step limit for some object, which does not count as a failure. */
bool history_check(const struct history *h, struct buf *why, bool *hard);

#endif
