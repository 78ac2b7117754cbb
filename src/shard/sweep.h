/* Active expiry. The leader sweeps the expiry index (key_layout.h, kinds 'x' to '}') and deletes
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
 * While the layers have damage (store/layers.h), the sweep passes over the rows that it cannot read
 * or delete. INV-SWEEP-1 does not hold for them, so the hints are discarded when the damage
 * changes.
 *
 * A replica starts without hints. Before its first prefetch, a *survey* derives them from the times
 * that the engine's files record, because a seek in every slot would read gigabytes.
 *
 * Threading: event loop only, except for sweep_prefetch_run, sweep_survey_run and sweep_row_due_ms.
 */
#ifndef SYNOD_SHARD_SWEEP_H
#define SYNOD_SHARD_SWEEP_H

#include "shard/view.h"

struct engine;
struct layers_pin;
struct shard;

/* The progress of the leader's background scan that deletes expired keys (active expiry). It is
 * reset when the leader term ends. */
struct sweep {
    uint64_t *hint_ms; /* Per slot, a lower bound on the earliest expiry time; 0 if unknown. */
    uint64_t first_ms; /* Between passes, a lower bound on all hints. */
    /* Per slot, the earliest time in any index row that was written since the replica was opened.
     * All other rows are in the engine. This outlasts the term. */
    uint64_t *written_ms;
    bool is_surveyed; /* No hints have been discarded or added since the last survey. */

    uint16_t slot;    /* The slot at which the pass continues; 0 between passes. */
    struct buf from;  /* The next index row to read in `slot`; empty if the visit has not begun. */
    uint64_t next_ms; /* The new hint for `slot`, stored when the visit ends. */
    bool within_row;  /* The row at `from` is partly processed. */
    uint32_t singles; /* After a failure, this many rows get an evaluation each. */

    /* An idempotency token was written, or a pass has found one. The first pass finds the tokens
     * that the replica began with. This outlasts the term. */
    bool has_tokens;

    bool has_prefetched; /* In this pass. */
    uint64_t swept_ns;   /* The estimated work of the steps since the last prefetch. */

    struct {
        /* Log position of the last entry that contains deletions of expired keys that are not
         * reported yet; 0 if there are none. */
        uint64_t position;
        uint64_t bytes, keys;
    } pending; /* Deletions that sweep_collect has not returned yet. */
};

/* A callback that deletes one expired item, such as a key, together with its entry `row` in the
 * index of expiry times. An index entry that it leaves in place is retried in the next scan.
 * Returns true if it deleted only a part, such as some hash fields, and more has expired. */
typedef bool sweep_fn(void *ctx, struct view *v, struct bytes row);

struct sweep_step {
    sweep_fn *fn;
    /* If not NULL, is called after each evaluation whose deletions have joined the next log entry.
     * The step's view then holds their effects and keyspace notifications. */
    void (*deleted)(void *ctx);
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

/* Runs one bounded step of the leader's background scan for expired keys, starting a new scan if
 * necessary. The deletions join the next log entry. */
enum sweep_result sweep_step(struct shard *s, struct view *v, struct sweep_step *step);
/* Returns the time (ms since 1970) after which the background scan for expired keys may find any,
 * or 0 if the scan should run now. */
uint64_t sweep_due_ms(const struct shard *s);
/* Returns a time before which no stored data expires, including that of pending writes. */
uint64_t sweep_first_expiry_ms(const struct shard *s);
/* Returns the hint of one of the shard's slots. */
uint64_t sweep_slot_due_ms(const struct shard *s, uint16_t slot);
/* Adds the number of keys that active expiry has deleted to `*keys`, once all those deletions are
 * applied. Does nothing before then. */
void sweep_collect(struct shard *s, uint64_t *keys);

/* A dry run of the next deletions of expired keys, which loads their data from disk into the cache
 * so that the real deletions need not wait. It may outlive the shard. The deletion callback `fn`
 * gets a NULL context and must access data only through its view argument. */
struct sweep_prefetch;
struct sweep_prefetch *sweep_prefetch_new(struct shard *s, sweep_fn *fn, int64_t now_ms,
                                          const struct colocation *rules);
/* Loads the data of the next expired keys into the cache, through a pin of the same shard. May run
 * on any thread, and blocks on the disk. Returns false if the storage engine failed to read. */
bool sweep_prefetch_run(struct sweep_prefetch *p, const struct layers_pin *pin);
void sweep_prefetch_free(struct sweep_prefetch *p); /* NULL is allowed */

/* Returns the time after which the sweep must read the row with this key (an engine_due_fn). Files
 * store the results, so they must never become smaller in a later release. */
uint64_t sweep_row_due_ms(struct bytes key);

/* A survey may outlive the shard. Free it with mem_free. */
struct sweep_survey;
struct sweep_survey *sweep_survey_new(const struct shard *s);
/* May run on any thread, and blocks on the disk. */
void sweep_survey_run(struct sweep_survey *survey, struct engine *e);
/* Raises the hints, if the engine knew the times and the shard's slots have not changed. */
void sweep_survey_apply(struct shard *s, const struct sweep_survey *survey);

/* Discards the hints, and starts the pass again. Call it when the layers' damage has changed. */
void sweep_restart(struct shard *s);

/* ---- for shard.c ---- */

/* Resets active expiry for a replica: discards the scan's progress and its unreported deletions.
 * Also discards the hints if any writes are not applied, because those may never be. */
void sweep_reset(struct shard *s);
/* Extends the table of earliest expiry times per hash slot after the group has absorbed another
 * group. The group had `slots_before` slots before the merge. */
void sweep_widen(struct shard *s, size_t slots_before);
/* Call for every storage key that is written. If the key is an entry in the index of expiry times,
 * lowers its hash slot's earliest expiry time, so that the scan for expired keys does not skip it
 * (INV-SWEEP-1). */
void sweep_note_put(struct shard *s, struct bytes key);
void sweep_deinit(struct sweep *w);

#endif
