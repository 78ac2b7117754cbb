/* Active expiry. The leader sweeps the expiry index (key_layout.h, kinds 'x' to '|') and deletes
 * the expired keys, hash fields, idempotency tokens and staged rows.
 *
 * A pass visits the slots in order, in steps of bounded work. A step reads only from memory. If it
 * needs the disk, a prefetch runs the next several hundred deletions on another thread and discards
 * their effects. That dry run loads the rows that the following steps need into the engine's cache,
 * for any data type.
 *
 * Each slot has a *hint*, a lower bound on its earliest expiry time. INV-SWEEP-1: no index row of a
 * slot is due before the slot's hint. A visit therefore starts at the hint, and does not have to
 * skip the tombstones of earlier visits.
 *
 * Threading: event loop only, except for sweep_prefetch_run. */
#ifndef SYNOD_SHARD_SWEEP_H
#define SYNOD_SHARD_SWEEP_H

#include "shard/view.h"

struct shard;

/* The state of a shard's expiry sweep. It is reset when the leader term ends. */
struct sweep {
    uint64_t *hint_ms; /* Per slot, a lower bound on the earliest expiry time; 0 if unknown. */
    uint64_t first_ms; /* Between passes, a lower bound on all hints. */

    uint16_t slot;    /* The slot at which the pass continues; 0 between passes. */
    struct buf from;  /* The next index row to read in `slot`; empty if the visit has not begun. */
    uint64_t next_ms; /* The new hint for `slot`, stored when the visit ends. */
    bool within_row;  /* The row at `from` is partly processed. */

    struct {
        /* Log position of the last entry with these deletions; 0 if there are none. */
        uint64_t position;
        uint64_t bytes, keys;
        struct buf messages;
    } pending; /* Deletions that sweep_collect has not returned yet. */
};

/* Deletes the expired item that a row of the expiry index refers to, and the row itself. A row that
 * the function leaves in place is retried in the next pass. Returns true if it deleted only a part,
 * such as some hash fields, and more is due. */
typedef bool sweep_fn(void *ctx, struct view *v, struct bytes row);

struct sweep_step {
    sweep_fn *fn;
    void *ctx;
    int64_t now_ms;     /* The group's time. */
    uint64_t random;    /* Random seed for the view. */
    uint64_t budget_ns; /* Limit on the estimated work. A step always does some work. */
    bool block;         /* Wait for the disk instead of returning SWEEP_MISS. */
    bool advanced;      /* Output: the step made progress, regardless of its result. */
};

enum sweep_result {
    SWEEP_DONE,   /* The pass has ended. */
    SWEEP_MORE,   /* The time budget is spent; run another step. */
    SWEEP_WAIT,   /* Continue after the pending entries are applied and sweep_collect has run. */
    SWEEP_MISS,   /* The next rows are not in memory; prefetch them. */
    SWEEP_FAILED, /* The engine failed to read. The slot is skipped until the next pass. */
};

/* Runs one step of the expiry sweep at the leader, starting a new pass if necessary. The deletions
 * join the batch for the next log entry. */
enum sweep_result sweep_step(struct shard *s, struct view *v, struct sweep_step *step);
/* Returns the time (ms since 1970) after which a sweep step may find expired items, or 0 if a step
 * should run now. */
uint64_t sweep_due_ms(const struct shard *s);
/* If all of the sweep's deletions so far are applied, appends their keyspace notifications to
 * `messages` and adds the number of expired keys to `*keys`. Otherwise does nothing. */
void sweep_collect(struct shard *s, struct buf *messages, uint64_t *keys);

/* A dry run of the sweep's next deletions, which loads their rows from disk into the cache. It pins
 * the applied state, so it may outlive the shard but not the engine. `fn` gets a NULL context and
 * may use only its view. */
struct sweep_prefetch;
struct sweep_prefetch *sweep_prefetch_new(struct shard *s, sweep_fn *fn, int64_t now_ms);
/* Runs the prefetch, on any thread. Blocks on the disk. Returns false if the engine failed to
 * read. */
bool sweep_prefetch_run(struct sweep_prefetch *p);
void sweep_prefetch_free(struct sweep_prefetch *p); /* NULL is allowed */

/* ---- for shard.c ---- */

/* Discards the sweep's progress, expiry hints and pending deletions, and sizes the hints for the
 * shard's current slots. */
void sweep_reset(struct shard *s);
/* Extends the per-slot expiry hints after a merge. The shard had `slots_before` slots before it. */
void sweep_widen(struct shard *s, size_t slots_before);
/* Call for every engine key that is put. If the key is a row of the expiry index, lowers its slot's
 * hint so that the sweep finds it (INV-SWEEP-1). */
void sweep_note_put(struct shard *s, struct bytes key);
void sweep_deinit(struct sweep *w);

#endif
