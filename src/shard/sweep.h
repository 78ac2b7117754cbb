/* Active expiry: a leader sweeps the expiry index (key_layout.h, kinds 'x' to '|') and deletes the
 * keys, hash fields, idempotency tokens and staged rows that are due.
 *
 * A pass visits the slots in order, in steps of bounded work. A step reads from memory only. If it
 * needs the disk, a prefetch runs the next several hundred deletions on another thread and
 * discards their effects. That dry run loads into the engine's cache the rows that the following
 * steps read, whatever the data type.
 *
 * INV-SWEEP-1: no index row of a slot is due before the slot's hint. A visit therefore starts at
 * the hint, and does not step over the deletions of earlier visits.
 *
 * Threading: the event loop's, except for sweep_prefetch_run. */
#ifndef SYNOD_SHARD_SWEEP_H
#define SYNOD_SHARD_SWEEP_H

#include "shard/view.h"

struct shard;

/* The state of a shard's sweep. It is reset when the leadership ends. */
struct sweep {
    uint64_t *hint_ms; /* per slot; 0: unknown */
    uint64_t first_ms; /* between passes: no hint is earlier */

    uint16_t slot;    /* the pass continues here; 0 between passes */
    struct buf from;  /* the next index row to read in `slot`; empty: the visit has not begun */
    uint64_t next_ms; /* the hint of `slot` once the visit ends */
    bool within_row;  /* the row at `from` is partly done */

    struct {
        uint64_t position; /* of the last entry that holds these deletions; 0: there are none */
        uint64_t bytes, keys;
        struct buf messages;
    } pending; /* deletions that sweep_collect has not returned yet */
};

/* Deletes the item that a due index row names, and the row. A row that the function leaves alone
 * is retried in the next pass. Returns true if only a part was deleted and more of it is due. */
typedef bool sweep_fn(void *ctx, struct view *v, struct bytes row);

struct sweep_step {
    sweep_fn *fn;
    void *ctx;
    int64_t now_ms;     /* the group's time */
    uint64_t random;    /* seed for the view */
    uint64_t budget_ns; /* of estimated work; a step always does some */
    bool block;         /* wait for the disk instead of returning SWEEP_MISS */
    bool advanced;      /* out: the step got further, whatever it returned */
};

enum sweep_result {
    SWEEP_DONE,   /* the pass has ended */
    SWEEP_MORE,   /* the budget is spent */
    SWEEP_WAIT,   /* the sweep continues after pending entries are applied and collected */
    SWEEP_MISS,   /* the next rows are not in memory: prefetch them */
    SWEEP_FAILED, /* the engine failed to read; the slot is skipped until the next pass */
};

/* Continues the pass, or starts one. The deletions join the leader's open batch. */
enum sweep_result sweep_step(struct shard *s, struct view *v, struct sweep_step *step);
/* Returns the time (ms since 1970) after which a step may find work. 0: at once. */
uint64_t sweep_due_ms(const struct shard *s);
/* If all deletions so far are applied, appends their keyspace notifications to `notices` and adds
 * the number of expired keys to `*keys`. Otherwise does nothing. */
void sweep_collect(struct shard *s, struct buf *messages, uint64_t *keys);

/* A dry run from the sweep's position. It pins the applied state, so it may outlive the shard but
 * not the engine. `fn` gets a NULL context and may use nothing but its view. */
struct sweep_prefetch;
struct sweep_prefetch *sweep_prefetch_new(struct shard *s, sweep_fn *fn, int64_t now_ms);
/* Blocks on the disk. Returns false if the engine failed to read. */
bool sweep_prefetch_run(struct sweep_prefetch *p);
void sweep_prefetch_free(struct sweep_prefetch *p); /* NULL is allowed */

/* ---- for shard.c ---- */

/* Forgets all hints and pending deletions, and sizes the hints for the shard's present slots. */
void sweep_reset(struct shard *s);
/* Extends the hints after a merge; the shard had `slots_before` slots. */
void sweep_widen(struct shard *s, size_t slots_before);
/* Keeps INV-SWEEP-1 when `key`, an engine key of any kind, is put. */
void sweep_note_put(struct shard *s, struct bytes key);
void sweep_deinit(struct sweep *w);

#endif
