/* The rules by which a node learns whether a forwarded command took effect, after it has lost the
 * reply (docs/internals/receipts.md). The functions are pure, and tests/txn/receipt_explorer.c
 * checks them.
 *
 * An *attempt* is one forwarding of a command. It runs only under the ballot that it names, and its
 * *receipt* is in the log entry of its effects, or attached to it. The receipt can therefore be
 * only between two positions: the *floor*, which was chosen before the attempt was sent, and the
 * *end*, after which that ballot logs nothing more for it. An attempt without a receipt in that
 * range never takes effect. */
#ifndef SYNOD_TXN_RECEIPT_H
#define SYNOD_TXN_RECEIPT_H

#include "base/mutant.h"

#include <stdbool.h>
#include <stdint.h>

#define RECEIPT_NO_END UINT64_MAX

/* The part of a group's log that one node has applied without a gap. All zeroes mean none. */
struct receipt_range {
    uint64_t from, through; /* the positions (from, through] */
    uint64_t ballot;        /* the highest origin of an applied entry */
    uint64_t ballot_at;     /* the first applied position with that origin */
};

/* One node's answer to a search for attempts, apart from the receipts themselves. */
struct receipt_answer {
    uint64_t from, through; /* it has searched the positions (from, through] */
    uint64_t dropped;       /* it may have dropped the receipts of attempts up to this one */
    uint64_t end;           /* RECEIPT_NO_END if it does not know the end */
};

/* The attempts of a process that had no reply at one moment. */
struct open_attempts {
    uint64_t last;           /* the list is complete up to this attempt */
    const uint64_t *attempt; /* ascending */
    uint32_t count;
};

/* Returns false if the origin will never search for the attempt. Its receipt can then be freed
 * without a record of that, so that it leaves no other attempt in doubt. */
static inline bool receipt_is_needed(const struct open_attempts *open, uint64_t attempt)
{
    uint32_t lo = 0, hi = open->count;
    while (lo < hi) {
        uint32_t middle = lo + (hi - lo) / 2;
        if (open->attempt[middle] < attempt)
            lo = middle + 1;
        else
            hi = middle;
    }
    return (lo < open->count && open->attempt[lo] == attempt) ||
           (attempt > open->last && !MUTANT(release_frees_later_receipts));
}

/* Reports a chosen entry, valid or not. A snapshot or a restart leaves a gap before it. */
static inline void receipt_range_add(struct receipt_range *r, uint64_t position, uint64_t origin)
{
    if (position != r->through + 1 && !MUTANT(receipts_hide_gap)) r->from = position - 1;
    r->through = position;
    if (origin <= r->ballot) return;
    r->ballot = origin;
    r->ballot_at = position;
}

/* Returns the end of all attempts that name `ballot`, or RECEIPT_NO_END. A leader's entries form
 * one chain, so none is valid above an entry of a later leader (P7 in docs/internals/paxos.md). */
static inline uint64_t receipt_range_end(const struct receipt_range *r, uint64_t ballot)
{
    if (MUTANT(resend_before_barrier)) return r->through;
    return r->ballot > ballot ? r->ballot_at : RECEIPT_NO_END;
}

/* Removes an entry from the answer, because the node lacks the attachment with its receipts. Call
 * it in ascending order of position. A search from `through` on finds the next covered range. */
static inline void receipt_answer_exclude(struct receipt_answer *a, uint64_t position)
{
    if (position <= a->from || position > a->through || MUTANT(receipts_hide_lost_attachment))
        return;
    if (position == a->from + 1)
        a->from = position;
    else
        a->through = position - 1;
}

/* Returns the new floor of an attempt whose receipt was not in the answer. The attempt has had no
 * effect once its floor reaches the end. Several nodes may each cover a part of the way. */
static inline uint64_t receipt_raise_floor(const struct receipt_answer *a, uint64_t attempt,
                                           uint64_t floor)
{
    bool covers = a->from <= floor && (attempt > a->dropped || MUTANT(receipts_hide_drop));
    return covers && a->through > floor ? a->through : floor;
}

#endif
