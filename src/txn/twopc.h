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
 *    groups, then in the others. The others get RELEASE instead, which also ends their part.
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
    /* The phase that checks, before a commit, that the groups to be written still hold the
     * transaction's locks. From then on these groups also block readers of the locked keys. The
     * phase is needed only if other groups are read but not written (guarantee G8). */
    TXN_VALIDATING_WRITERS,
    TXN_VALIDATING_READERS,
    TXN_VOTING,
    TXN_RESOLVING,
    /* The phase in which the primary (the group that stores the commit decision) has no record of
     * the transaction. The abort is certain if another participant is still prepared, so the
     * coordinator checks that. */
    TXN_CONFIRMING_ABORT,
    TXN_APPLYING,
    TXN_DECIDING,
    TXN_FINISHING,
    TXN_DONE
};

struct txn_part { /* The coordinator's state for one group that takes part in the transaction. */
    bool writes;  /* the transaction writes here; set by the caller after evaluation */
    bool outstanding; /* a request to this group awaits its reply */
    bool prepared;    /* the group has confirmed that it is prepared */
    bool reply_lost;  /* the reply to the PREPARE request for this group was lost */
    bool released;    /* the group has confirmed RELEASE, so it needs no FINISH */
};

enum txn_outcome { TXN_COMMITTED, TXN_ABORTED, TXN_UNKNOWN };

struct txn {
    struct txn_part *part; /* array of `count` participants, owned by the caller */
    uint32_t count;
    uint8_t phase;
    bool replied;
    /* True if a transaction that writes to one group uses PREPARE too, instead of APPLY. It then
     * still holds its locks when it is committed. The caller sets this before it reports
     * TXN_EV_EVALUATED. */
    bool always_prepares;
    /* True if a participant group was found not to be prepared after the reply to its PREPARE
     * request was lost. The outcome is then unclear: the group either never prepared, or has
     * already finished the transaction. */
    bool in_doubt;
    bool commits; /* while participants are being finished: true to commit, false to abort */
    /* Index of the primary, the participant group whose log stores the commit decision. The primary
     * releases its locks one replication round trip before the others. The written group that
     * granted its locks last is therefore preferred, because its keys are probably the most
     * contended. */
    uint32_t primary;
    uint32_t outstanding; /* number of participants with an outstanding request */
};

enum txn_event_type {
    TXN_EV_BEGIN,
    /* Event: running the transaction's commands showed that more keys must be locked, or more data
     * fetched, in the participant group `part`. More such events may follow for other groups. */
    TXN_EV_LOCK_MORE,
    /* Event: the transaction's commands ran successfully, and the caller has marked the groups that
     * they write. */
    TXN_EV_EVALUATED,
    /* Event: evaluating the commands showed that the transaction cannot run. The state machine then
     * emits no reply to the client. */
    TXN_EV_REJECTED,
    /* Event: the coordinator's request to a participant group succeeded. For a status query
     * (QUERY_PREPARED), this means that the group is prepared. For a request to settle the outcome
     * (RESOLVE), it means that the transaction committed. */
    TXN_EV_YES,
    /* Event: the coordinator's request to a participant group failed and can never succeed. For a
     * request to record the commit (DECIDE), this means that the group has no such transaction. For
     * a request to settle the outcome (RESOLVE), it means that the transaction is now aborted. */
    TXN_EV_NO,
    /* Event: the primary (the group that stores the commit decision) was requested to settle the
     * outcome, but has no record of the transaction. */
    TXN_EV_NO_RECORD,
    TXN_EV_FAILED, /* The request was not executed, but a retry may succeed. */
    TXN_EV_LOST,   /* The outcome of the request is unknown. */
    /* Event: the transaction timed out. The caller must not report this while a single-group commit
     * (APPLY) may be in flight. */
    TXN_EV_GIVE_UP,
};
struct txn_event {
    uint8_t type;
    uint32_t part;
};

enum txn_effect_type {
    TXN_FX_LOCK,
    TXN_FX_EVALUATE,
    TXN_FX_VALIDATE,
    TXN_FX_RELEASE, /* validate the locks in a group that was only read, and release them */
    TXN_FX_PREPARE,
    TXN_FX_QUERY_PREPARED,
    TXN_FX_RESOLVE,
    TXN_FX_APPLY,
    TXN_FX_DECIDE,
    TXN_FX_FINISH, /* commit or abort at the participant, according to `commit` */
    /* Action: eventually delete the stored commit decision, which no participant needs any more.
     * The caller reports no result. */
    TXN_FX_FORGET,
    TXN_FX_RETRY, /* Action: resend the last request to a participant group after a delay. */
    TXN_FX_REPLY, /* Action: report the transaction's outcome to the client. */
    /* The last action of a transaction attempt; the caller may then free the state machine. */
    TXN_FX_DONE,
};
struct txn_effect {
    uint8_t type, outcome;
    bool commit;
    uint32_t part;
};
typedef void txn_sink(void *ctx, const struct txn_effect *fx);

/* Initializes the two-phase commit coordinator for one attempt of a transaction over `count`
 * groups. The caller owns `part`, the array of per-group state, and starts the attempt by passing
 * the event TXN_EV_BEGIN. */
void txn_init(struct txn *t, struct txn_part *part, uint32_t count);
/* Initializes the coordinator for an interactive transaction, which a client opens with BEGIN and
 * whose commands arrive one by one. The transaction starts with no participant groups; txn_grow
 * adds them as its commands access keys. */
void txn_init_interactive(struct txn *t);
/* Adds participant groups to a running transaction, which is allowed only while its commands are
 * being evaluated. `part` is the new, larger array of `count` participants. The caller copies the
 * existing participants to its start, and this function initializes the rest. */
void txn_grow(struct txn *t, struct txn_part *part, uint32_t count);
/* Advances the two-phase commit coordinator by one event, such as a participant's reply. Passes the
 * resulting actions (requests to send, the client's reply) in order to the callback `sink`. */
void txn_step(struct txn *t, const struct txn_event *ev, txn_sink *sink, void *ctx);

#endif
