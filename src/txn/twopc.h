/* The coordinator of one attempt of a cross-group transaction (docs/internals/two-phase-commit.md).
 * It is a pure state machine without clock, allocation or I/O: the caller performs the emitted
 * effects and reports each result as an event. Not thread-safe.
 *
 * This is two-phase commit with all durable state replicated. Each participant group stores its
 * prepared record through its own log, and one participant, the primary, stores the decision. The
 * coordinator may therefore fail at any point, and recovery finishes the transaction through the
 * primary (Gray and Lamport, "Consensus on Transaction Commit", 2006, section 3).
 *
 * 1. LOCK the keys in all groups, then EVALUATE the commands, repeating while more keys are needed.
 *    An interactive transaction starts with no participants and adds them as it goes.
 * 2. If some groups are only read, VALIDATE that the locks are still held: first in the written
 *    groups, then in the others.
 * 3. If no group is written, reply. If one is written, APPLY there and reply. If several are
 *    written, PREPARE them all and reply; then DECIDE at the primary, FINISH the others, and FORGET
 *    at the primary.
 *
 * With several written groups, the transaction is committed as soon as all are prepared (Paxos
 * Commit, section 4 of the paper); DECIDE only records that in one place. After PREPARE is sent,
 * abort only on proof that some participant can never prepare.
 *
 * If the reply to a PREPARE is lost, the coordinator sends QUERY_PREPARED, which also prevents an
 * unprepared participant from preparing later. A negative result may mean that recovery has already
 * finished the transaction, so the coordinator sends RESOLVE to the primary. If the primary has no
 * record, the abort is certain only if another participant is still prepared afterwards, because a
 * decision is kept until all participants have finished.
 *
 * A new request to a participant replaces its previous one. The caller reports events only for the
 * latest request. */
#ifndef SYNOD_TXN_TWOPC_H
#define SYNOD_TXN_TWOPC_H

#include <stdbool.h>
#include <stdint.h>

enum txn_phase {
    TXN_LOCKING,
    TXN_EVALUATING,
    /* If some groups are only read, the written groups are validated first, which makes them block
     * readers (G8). */
    TXN_VALIDATING_WRITERS,
    TXN_VALIDATING_READERS,
    TXN_VOTING,
    TXN_RESOLVING,
    /* The primary has no record; checking whether another participant is still prepared. */
    TXN_CONFIRMING_ABORT,
    TXN_APPLYING,
    TXN_DECIDING,
    TXN_FINISHING,
    TXN_DONE
};

struct txn_part {     /* the state of one participant group */
    bool writes;      /* the transaction writes here; set by the caller after evaluation */
    bool outstanding; /* a request to this group awaits its reply */
    bool prepared;    /* the group has confirmed that it is prepared */
    bool reply_lost;  /* the reply to its PREPARE was lost */
};

enum txn_outcome { TXN_COMMITTED, TXN_ABORTED, TXN_UNKNOWN };

struct txn {
    struct txn_part *part; /* array of `count` participants, owned by the caller */
    uint32_t count;
    uint8_t phase;
    bool replied;
    /* A participant whose PREPARE reply was lost is not prepared: it never prepared, or has already
     * finished. */
    bool in_doubt;
    bool commits; /* in TXN_FINISHING: the decision is to commit */
    /* Index of the participant that stores the decision. The written group that granted its locks
     * last is preferred, because its keys are probably the most contended. The primary releases its
     * locks one consensus round before the others. */
    uint32_t primary;
    uint32_t outstanding; /* number of participants with an outstanding request */
};

enum txn_event_type {
    TXN_EV_BEGIN,
    /* Result of EVALUATE: `part` needs more locks or rows. More such events may follow for other
     * participants. */
    TXN_EV_LOCK_MORE,
    TXN_EV_EVALUATED, /* Result of EVALUATE: success; part[].writes is set. */
    /* Result of EVALUATE: the transaction cannot run. The machine emits no TXN_FX_REPLY. */
    TXN_EV_REJECTED,
    /* The request to `part` succeeded. For QUERY_PREPARED, the group is prepared. For RESOLVE, the
     * transaction committed. */
    TXN_EV_YES,
    /* The request did not and never will succeed. For DECIDE, the primary has no such transaction.
     * For RESOLVE, the transaction is now aborted. */
    TXN_EV_NO,
    TXN_EV_NO_RECORD, /* Result of RESOLVE: the primary has no record of the transaction. */
    TXN_EV_FAILED,    /* The request was not executed, but a retry may succeed. */
    TXN_EV_LOST,      /* The outcome of the request is unknown. */
    TXN_EV_GIVE_UP,   /* The transaction timed out. Not allowed while an APPLY may be in flight. */
};
struct txn_event {
    uint8_t type;
    uint32_t part;
};

enum txn_effect_type {
    TXN_FX_LOCK,
    TXN_FX_EVALUATE,
    TXN_FX_VALIDATE,
    TXN_FX_PREPARE,
    TXN_FX_QUERY_PREPARED,
    TXN_FX_RESOLVE,
    TXN_FX_APPLY,
    TXN_FX_DECIDE,
    TXN_FX_FINISH, /* commit or abort at the participant, according to `commit` */
    TXN_FX_FORGET, /* Delete the decision at the primary eventually. No event is expected. */
    TXN_FX_RETRY,  /* Resend the participant's last request after a delay. */
    TXN_FX_REPLY,  /* Report `outcome` to the client. */
    TXN_FX_DONE,   /* The last effect: the state machine may be freed. */
};
struct txn_effect {
    uint8_t type, outcome;
    bool commit;
    uint32_t part;
};
typedef void txn_sink(void *ctx, const struct txn_effect *fx);

/* Initializes a transaction attempt over `count` groups. The caller owns the array `part`. Start
 * the attempt with TXN_EV_BEGIN. */
void txn_init(struct txn *t, struct txn_part *part, uint32_t count);
/* Initializes an interactive transaction (BEGIN), whose commands arrive one by one. It starts in
 * TXN_EVALUATING with no participants; txn_grow adds them. */
void txn_init_interactive(struct txn *t);
/* Adds participant groups; allowed only in TXN_EVALUATING. `part` replaces the old array and has
 * `count` elements. The caller copies the existing participants to its start, and this function
 * initializes the rest. */
void txn_grow(struct txn *t, struct txn_part *part, uint32_t count);
/* Processes one event and emits the resulting effects to `sink`, in order. */
void txn_step(struct txn *t, const struct txn_event *ev, txn_sink *sink, void *ctx);

#endif
