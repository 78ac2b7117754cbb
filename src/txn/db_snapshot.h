/* A cut of the whole database, as its coordinator makes it: an event in, effects out
 * (docs/internals/snapshots.md). Pure, as txn/twopc.h is.
 *
 *   FREEZE all groups -> all are held, and their slots are all slots, each once
 *   -> SNAP in each group's log -> all are chosen
 *   -> RESUME: each says that it held all the time, and lets go -> MADE
 *
 * Anything else makes the attempt VOID: all are told to let go, and to drop what they keep. An
 * attempt has an id that no other has, so what is late means nothing. A coordinator that dies
 * leaves holds, which run out, and states that are kept, which have a time of their own.
 *
 * What is prepared in the cut (Gray and Lamport, "Consensus on Transaction Commit", 2006, as
 * docs/internals/two-phase-commit.md has it): a transaction is in it if the cut has its decision,
 * or a record of it in every group that it writes to (cut_resolve). */
#ifndef SYNOD_TXN_DB_SNAPSHOT_H
#define SYNOD_TXN_DB_SNAPSHOT_H

#include <stdbool.h>
#include <stdint.h>

enum db_snapshot_phase {
    DB_SNAPSHOT_FREEZING,
    DB_SNAPSHOT_SNAPPING,
    DB_SNAPSHOT_RESUMING,
    DB_SNAPSHOT_FINISHED
};

struct db_snapshot_part {      /* one group's */
    bool outstanding;          /* something is asked of it, and not answered */
    uint16_t slot_lo, slot_hi; /* set by whoever drives it, before the YES to FREEZE */
};

struct db_snapshot_attempt {
    struct db_snapshot_part *part; /* the caller's, `count` of them */
    uint32_t count, outstanding;
    uint8_t phase;
    bool failed;
};

enum db_snapshot_event_type {
    DB_SNAPSHOT_EV_BEGIN,
    DB_SNAPSHOT_EV_YES,    /* part i: it is frozen; its SNAP is chosen; it held all the time */
    DB_SNAPSHOT_EV_NO,     /* not so, or nobody knows */
    DB_SNAPSHOT_EV_TIMEOUT /* it takes too long */
};

enum db_snapshot_effect_type {
    DB_SNAPSHOT_FX_FREEZE,
    DB_SNAPSHOT_FX_SNAP,
    DB_SNAPSHOT_FX_RESUME,
    DB_SNAPSHOT_FX_RELEASE, /* its answer is for nobody. kept: a SNAP may be in its log */
    DB_SNAPSHOT_FX_CREATED, /* the last effect, or: */
    DB_SNAPSHOT_FX_ABORTED
};
struct db_snapshot_effect {
    uint8_t type;
    bool may_be_pinned;
    uint32_t part;
};
typedef void db_snapshot_sink(void *ctx, const struct db_snapshot_effect *fx);

/* Parts stand in the order of their slots. */
void db_snapshot_attempt_init(struct db_snapshot_attempt *c, struct db_snapshot_part *part,
                              uint32_t count);
/* Events after the last effect mean nothing. */
void db_snapshot_attempt_step(struct db_snapshot_attempt *c, uint8_t event, uint32_t part,
                              db_snapshot_sink *sink, void *ctx);

/* Who is prepared or decided in a group's part of the cut. */
struct db_snapshot_txn_row {
    uint64_t coordinator, seq; /* the transaction */
    uint32_t group;
    bool decided;
    uint32_t writers;      /* groups that it writes to, */
    const uint8_t *groups; /* each u32 little-endian */
    bool included;         /* set by cut_resolve */
};
/* Says of each row whether its transaction is in the cut. Rows of one transaction stand together.
 */
void db_snapshot_resolve_txns(struct db_snapshot_txn_row *row, uint32_t count);

#endif
