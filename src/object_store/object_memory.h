/* An object store in memory, with injectable faults, for tests and the simulator.
 *
 * A bucket holds the objects and outlives the nodes. Each node opens its own store on the bucket,
 * with its own faults and its own cancellation. The faults depend only on the seed and on the
 * sequence of calls. To damage an object, get it, change it and put it through a store without
 * faults.
 *
 * Thread-safe. */
#ifndef SYNOD_OBJECT_STORE_OBJECT_MEMORY_H
#define SYNOD_OBJECT_STORE_OBJECT_MEMORY_H

#include "object_store/object_store.h"

struct object_bucket;

/* Each fault makes the call return OBJECT_FAILED. Probabilities are in parts per million. */
struct object_faults {
    bool unreachable;        /* every call fails without effect */
    uint32_t fail_ppm;       /* a call fails without effect; a listing may fail part of the way */
    uint32_t lost_reply_ppm; /* a put or a delete takes effect, and fails */
    uint32_t late_ppm;       /* a put or a delete fails, and takes effect during a later call */
    /* If not 0, the store becomes unreachable from its Nth call on, counted from
     * object_memory_set_faults. This simulates a process that is killed at that point. */
    uint64_t unreachable_from_call;
    size_t put_bytes_max; /* if not 0, a larger put fails, as on a disk that is nearly full */
};

struct object_bucket_stats {
    uint64_t objects, bytes;             /* the present contents */
    uint64_t puts, gets, lists, deletes; /* calls, including those that failed */
    uint64_t put_bytes, get_bytes;       /* bytes stored and returned */
    uint64_t faults;                     /* calls that failed because of an injected fault */
};

struct object_bucket *object_bucket_new(uint64_t seed);
/* Frees the bucket. Its stores must have been closed. */
void object_bucket_free(struct object_bucket *bucket);
struct object_bucket_stats object_bucket_stats(struct object_bucket *bucket);

/* Returns a new store without faults. Free it with object_store_close. */
struct object_store *object_memory_open(struct object_bucket *bucket);
/* Replaces the faults of a store that object_memory_open returned. */
void object_memory_set_faults(struct object_store *store, struct object_faults faults);

#endif
