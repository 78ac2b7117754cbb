/* Multi-Paxos for one replica of one group, as a pure state machine: paxos_step takes an event and
 * emits effects, which are actions for the caller to perform.
 *
 * The machine uses no clock, file, thread, allocator or random source. Time, random bits and
 * completed disk writes arrive as events. Log appends, messages and chosen entries leave as
 * effects, which the caller must handle in order. The server, the simulator and the model checker
 * therefore run the same code.
 *
 * docs/internals/paxos.md has the numbered rules (P1 and following) that the code and the tests
 * cite. Sources: Lamport, "Paxos Made Simple", 2001; van Renesse and Altinbuken, "Paxos Made
 * Moderately Complex", 2015.
 *
 * Terms, with their Raft equivalents (see also docs/reference/glossary.md):
 * - position: the index of an entry in the group's log, starting at 1.
 * - ballot: the number under which a replica leads, like a term.
 * - promise: an acceptor's durable commitment to reject lower ballots, like a vote.
 * - chosen: accepted by a majority at one ballot, like committed.
 * - valid: chosen directly after the state on which the entry was evaluated. Only valid entries are
 *   applied.
 *
 * Ownership: entry values are opaque handles. A handle passed in an event belongs to the machine,
 * which returns it exactly once: by PAXOS_FX_RELEASE, or by PAXOS_FX_CHOSEN with `take_value` set.
 * NULL handles are never returned.
 *
 * Threading: each machine belongs to one thread. There is no global state. */
#ifndef SYNOD_PAXOS_H
#define SYNOD_PAXOS_H

#include "base/bytes.h"

struct lease_table;

#define PAXOS_MEMBERS_MAX    7
#define PAXOS_CONFIG_VERSION 1 /* version of the configuration encoding (config.c) */

/* A ballot is (round << 16 | replica id of the proposer); 0 means none. Replica ids are never
 * reused, so each ballot belongs to one replica. */
typedef uint64_t paxos_ballot;

static inline paxos_ballot paxos_ballot_make(uint64_t round, uint16_t replica)
{
    return round << 16 | replica;
}
static inline uint64_t paxos_ballot_round(paxos_ballot b)
{
    return b >> 16;
}
static inline uint16_t paxos_ballot_replica(paxos_ballot b)
{
    return (uint16_t)b;
}

/* Identifies a log entry by its position and the ballot at which it was first proposed. {0, 0}
 * denotes the empty state before the first entry. */
struct paxos_id {
    uint64_t position;
    paxos_ballot origin;
};

enum paxos_kind {
    /* Fills a gap or starts a leader term. It changes no state and is never the base of an
     * entry. */
    PAXOS_NOOP,
    PAXOS_DATA, /* Writes that the leader computed from the state after entry `base`. */
    /* Sets the members for all later positions. Its value is an encoded struct paxos_config, and
     * its `base` identifies the configuration that it replaces. */
    PAXOS_CONFIG,
};

/* One log entry.
 *
 * A DATA entry holds writes that were computed from the state after entry `base`. It is valid, and
 * is applied, only if `base` is the last valid DATA entry before it; otherwise every replica skips
 * it (P7). A CONFIG entry is valid only if `base` identifies the configuration in force at its
 * position (P13), and does not affect the validity of DATA entries.
 *
 * When a new leader re-proposes an entry, `ballot` changes, but `origin` and `base` do not. */
struct paxos_entry {
    uint64_t position;
    paxos_ballot ballot; /* ballot at which it was last proposed or accepted */
    paxos_ballot origin; /* ballot at which it was first proposed */
    struct paxos_id base;
    uint64_t hash; /* hash of the value, for checking that two entries are equal */
    uint32_t size; /* bytes in the value; counts toward inflight_bytes_max */
    uint8_t kind;  /* enum paxos_kind */
    void *value;   /* opaque handle; NULL exactly if size is 0 */
};

enum paxos_member_role {
    PAXOS_VOTER,   /* votes and may lead */
    PAXOS_LEARNER, /* receives the log but does not vote */
    PAXOS_WITNESS, /* votes but never campaigns or leads */
};

struct paxos_member {
    uint16_t replica; /* replica id; 0 if this element is unused */
    uint16_t node;    /* The replica's node. It never changes, because leases are per node. */
    uint8_t role;     /* enum paxos_member_role */
};

/* The members of a group. A configuration applies to the log positions after the CONFIG entry that
 * set it. A quorum is a majority of the voters and witnesses. */
struct paxos_config {
    uint8_t count;
    uint16_t next_replica; /* the lowest replica id that has never been issued */
    struct paxos_member member[PAXOS_MEMBERS_MAX];
};

/* Returns the index of the member on `node`, or -1 if there is none. */
static inline int paxos_config_member(const struct paxos_config *c, uint16_t node)
{
    for (int i = 0; i < c->count; i++)
        if (c->member[i].node == node) return i;
    return -1;
}

/* Return the number of votes needed for a quorum in Paxos phase 1 (prepare) and in phase 2
 * (accept). */
uint32_t paxos_quorum_prepare(const struct paxos_config *c);
uint32_t paxos_quorum_accept(const struct paxos_config *c);
/* Returns the highest value that at least `quorum` voting members have reached, where value[i]
 * belongs to member i. For example, the members' log positions give the chosen position. */
uint64_t paxos_quorum_value(const struct paxos_config *c, const uint64_t *value, uint32_t quorum);

/* Decodes a configuration encoded by paxos_config_encode (msg.h). It must have 1 to
 * PAXOS_MEMBERS_MAX members, distinct nonzero replica ids and node ids, replica ids below
 * next_replica, and at least one voter. Otherwise returns false and leaves *out unchanged. */
bool paxos_config_decode(struct bytes in, struct paxos_config *out);

enum paxos_message_type {
    /* Checks whether the receiver would promise `ballot`, without changing its durable state.
     * `position` is the sender's chosen position. */
    PAXOS_PREVOTE,
    PAXOS_PREVOTE_OK,
    /* Phase 1a: requests a promise for `ballot`. `position` is the sender's chosen position. */
    PAXOS_PREPARE,
    /* Phase 1b: grants the promise. `chosen` is the sender's chosen position; `entries` are all
     * that it has accepted above the candidate's chosen position. */
    PAXOS_PROMISE,
    /* Phase 2a: proposes consecutive `entries`, which follow `position`. `chosen` is the leader's
     * chosen position. Without entries, it probes whether the receiver has everything up to
     * `position`. */
    PAXOS_ACCEPT,
    /* Phase 2b: the sender has all entries up to `position`, accepted at `ballot` or chosen.
     * `chosen` is its chosen position. */
    PAXOS_ACCEPTED,
    /* Rejects `ballot`; `flags` give the reason. `promised` is the sender's promise. `position` is
     * its chosen position, or with PAXOS_F_GAP the first position that it lacks. */
    PAXOS_NACK,
    /* Announces that positions up to `chosen` are chosen. The receiver applies only entries that it
     * accepted at `ballot`. */
    PAXOS_COMMIT,
    PAXOS_FETCH, /* Requests the chosen entries from `position` on. */
    /* Carries consecutive entries that the sender knows to be chosen. `chosen` is the sender's
     * chosen position; for PAXOS_FX_SERVE_FETCH, use that effect's. Without entries, it reminds a
     * voter of a chosen configuration (P18). */
    PAXOS_LEARN,
    /* Checks that the receiver's promise is still `ballot`, like Raft's ReadIndex. `seq` is the
     * round number. */
    PAXOS_CONFIRM,
    PAXOS_CONFIRMED,
    /* Leadership transfer: the receiver should campaign now. The sender has released the lease of
     * its `ballot`. */
    PAXOS_TIMEOUT_NOW,
    PAXOS_RESIGNED, /* The sender does not lead at its `ballot` and never will again. */
};
#define PAXOS_MESSAGE_TYPES (PAXOS_RESIGNED + 1)

/* PAXOS_INFLIGHT_MAX bounds the unchosen entries of a group. PAXOS_ENTRIES_MAX bounds the entries
 * in one message: all in-flight entries, plus slack for a barrier no-op and a gap. */
#define PAXOS_INFLIGHT_MAX 256
#define PAXOS_ENTRIES_MAX  (PAXOS_INFLIGHT_MAX + 8)

enum {
    PAXOS_F_LEADER = 1, /* NACK: the sender is the leader, at ballot `promised`. */
    PAXOS_F_LEASE = 2,  /* NACK: a lease or a live leader prevents the promise; retry later. */
    PAXOS_F_BEHIND = 4, /* NACK: the receiver lacks chosen entries and must fetch them first. */
    PAXOS_F_GAP = 8,    /* NACK: entries are missing, starting at `position`. */
    /* LEARN: the following entries are already being sent; do not fetch them. */
    PAXOS_F_STREAM = 16,
};

struct paxos_message {
    uint8_t type; /* enum paxos_message_type */
    uint8_t flags;
    uint16_t from, to; /* replica ids */
    paxos_ballot ballot;
    paxos_ballot promised;
    /* A ballot that is known never to lead again, so that no lease protects it; or 0. Used in
     * PREVOTE, PREVOTE_OK, PREPARE and NACK. */
    paxos_ballot released;
    uint64_t position;
    uint64_t chosen;
    uint64_t seq;
    /* The sender's lease mark for the receiver (lease.h), in PROMISE, ACCEPTED and CONFIRMED. 0
     * means that the sender does not know the receiver's node and does not support its lease. */
    uint64_t mark;
    uint64_t config; /* position of the CONFIG entry that set the sender's configuration */
    uint32_t entry_count;
    /* The array is borrowed for the call. In an effect, the value handles are borrowed too. In an
     * event, the machine takes or releases each handle and sets it to NULL in this array. */
    struct paxos_entry *entries;
};

enum paxos_event_type {
    /* Time has passed. Send it every 10 to 50 ms while the group is active, and rarely
     * otherwise. */
    PAXOS_EV_TICK,
    /* `message` arrived from a peer. The machine takes ownership of its entries' values. */
    PAXOS_EV_MESSAGE,
    PAXOS_EV_SYNCED, /* All appends up to number `lsn` are on disk. */
    /* Proposes `value`, `size` and `hash` as a DATA entry at paxos_next_position. Allowed only
     * while paxos_can_propose is true. */
    PAXOS_EV_PROPOSE,
    /* Requests a linearizable read with the increasing number `seq`. PAXOS_FX_READ_READY follows
     * once a quorum has confirmed this ballot after the request, unless leadership is lost first.
     * Ignored unless the replica is a serving leader. */
    PAXOS_EV_READ,
    PAXOS_EV_CAMPAIGN, /* Starts an election now (single-node startup, operator request, tests). */
    /* Transfers leadership to replica `to`. Ignored unless this replica leads, `to` is a voter, and
     * no CONFIG entry is unchosen. */
    PAXOS_EV_TRANSFER,
    /* A leader steps down (slow disk, shutdown). A follower announces that its last ballot is
     * released (P9), which is necessary if it cannot campaign. */
    PAXOS_EV_RESIGN,
    /* Proposes `value` (an encoded configuration), `size` and `hash` as a CONFIG entry at
     * paxos_next_position. Allowed only while paxos_can_reconfigure is true. Remaining replicas
     * must keep their nodes. */
    PAXOS_EV_RECONFIGURE,
};

struct paxos_event {
    uint8_t type;
    uint64_t now;    /* ns, on the same clock as the leases */
    uint64_t random; /* fresh random bits, for back-off */
    const struct paxos_message *message;
    uint64_t lsn;
    uint64_t seq;
    uint16_t to;
    void *value;
    uint32_t size;
    uint64_t hash;
};

enum paxos_effect_type {
    PAXOS_FX_APPEND_PROMISE, /* Write the ballot `promised` to the log, as append number `lsn`. */
    /* Write `entry` and `chosen` to the log in one record, as append number `lsn`. The value stays
     * valid until RELEASE or CHOSEN returns it. `chosen` is the entry's own position if it came
     * from LEARN. On recovery, call paxos_restore_entry and then paxos_restore_chosen. */
    PAXOS_FX_APPEND_ENTRY,
    /* Write `chosen` to the log as a recovery hint. It has no append number and needs no sync.
     * Emitted when a group becomes idle. */
    PAXOS_FX_APPEND_CHOSEN,
    /* Send `message` to message->to once all appends up to `after_lsn` are on disk (0: at once). */
    PAXOS_FX_SEND,
    /* `entry` is the next chosen entry; apply it if `valid` is set. With `take_value`, the caller
     * now owns the value. For a valid CONFIG entry the machine has already switched; read
     * paxos_config after the step. */
    PAXOS_FX_CHOSEN,
    PAXOS_FX_RELEASE, /* The machine returns ownership of the handle `value`. */
    PAXOS_FX_ROLE,    /* The role or the leader changed; see paxos_role and paxos_leader. */
    /* The leader may now serve requests: an entry of its ballot is chosen, and all earlier entries
     * have been emitted. */
    PAXOS_FX_SERVING,
    /* All reads up to `seq` are confirmed. Serve them once `position` has been applied. */
    PAXOS_FX_READ_READY,
    /* Read the chosen entries from `position` to `chosen` from the log, and send them to peer `to`
     * as LEARN. */
    PAXOS_FX_SERVE_FETCH,
    /* Leadership is lost. This replica's proposals from `position` on may never be chosen. */
    PAXOS_FX_DROPPED,
};

struct paxos_effect {
    uint8_t type;
    /* For CHOSEN. A DATA entry is valid if it follows its base, and a NOOP never is. A CONFIG entry
     * is valid if it set the current configuration, so it is false for any below
     * paxos_config_id. */
    bool valid;
    bool take_value; /* for CHOSEN: the caller now owns the entry's value */
    uint16_t to;
    uint64_t lsn;
    uint64_t after_lsn;
    uint64_t position;
    uint64_t chosen;
    uint64_t seq;
    paxos_ballot promised;
    void *value;
    const struct paxos_entry *entry;     /* borrowed for the call */
    const struct paxos_message *message; /* borrowed for the call */
};

/* Receives the effects of a step, in order. `emit` must not call back into the state machine. */
struct paxos_sink {
    void (*emit)(void *ctx, const struct paxos_effect *fx);
    void *ctx;
};

enum paxos_role { PAXOS_FOLLOWER, PAXOS_PRECANDIDATE, PAXOS_CANDIDATE, PAXOS_LEADER };

struct paxos_options {
    uint16_t replica; /* this replica's id; absent from `config` if it was removed */
    /* At a restart, the configuration of the restored state; the log supplies any newer ones. Only
     * a newly created replica may have a configuration that is ahead of its state. */
    struct paxos_config config;
    /* The CONFIG entry that set `config`; {0, 0} for the initial configuration. */
    struct paxos_id config_id;
    /* Returns the bytes of a CONFIG entry's value, which must stay valid during the step. If NULL,
     * CONFIG entries are rejected as malformed. */
    struct bytes (*value_of)(void *handle);
    /* The node's lease table, shared by all its groups. It must outlive the machine. */
    struct lease_table *leases;
    /* How long a follower waits without a heartbeat from the leader before it campaigns. A random
     * delay of up to the same length is added. */
    uint64_t election_timeout_ns;
    /* The replica that campaigns first in a new group; 0 selects the first member. */
    uint16_t preferred;
    uint64_t round_start; /* for tests: this replica's ballots use rounds above this */
    /* Maximum number of unchosen entries, from 1 to PAXOS_INFLIGHT_MAX. */
    uint32_t inflight_entries_max;
    /* Maximum size of the unchosen entries (typically 8 MiB). One entry is always allowed. */
    uint32_t inflight_bytes_max;
    /* Maximum size of the chosen entries kept in memory for lagging peers (typically 4 MiB). */
    uint32_t retained_bytes_max;
};

/* The state machine of one replica. Its fields are private to src/paxos. It holds no pointers into
 * itself, so the model checker can copy it. The log window is separate memory that the caller
 * owns. */
struct paxos;

/* The caller provides all memory: paxos_size() bytes for the state machine, and a log window, which
 * is a circular buffer of `capacity` cells of paxos_cell_size() bytes for recent entries. The
 * capacity is a power of two. Before each step, if paxos_window_needed exceeds the capacity,
 * provide a larger window with paxos_window_replace. */
size_t paxos_size(void);
struct paxos_cell;
size_t paxos_cell_size(void);
void paxos_init(struct paxos *px, const struct paxos_options *options, struct paxos_cell *window,
                uint32_t capacity);
/* Returns the log window capacity needed to process `ev`, or to hold the current entries if `ev` is
 * NULL. The result is a power of two, at most paxos_window_max. A smaller window is still safe:
 * entries that do not fit are rejected and their sender resends them. */
uint32_t paxos_window_needed(const struct paxos *px, const struct paxos_event *ev);
uint32_t paxos_window_max(const struct paxos_options *options);
/* Returns the smallest log window capacity that holds the current entries. Takes O(capacity)
 * time. */
uint32_t paxos_window_min(const struct paxos *px);
/* Moves the entries to a new log window, whose capacity must be at least paxos_window_min. Returns
 * the old window for the caller to free. Call it only between steps. */
struct paxos_cell *paxos_window_replace(struct paxos *px, struct paxos_cell *window,
                                        uint32_t capacity);

/* Recovery. Call the paxos_restore_* functions between paxos_init and paxos_start. First call
 * paxos_restore_applied with the position that the storage engine has on disk, then replay the log
 * records in order.
 *
 * An entry at or below the applied position is ignored, and its handle is released through `sink`.
 * paxos_restore_chosen replays a hint about the entries restored before it; paxos_start emits
 * PAXOS_FX_CHOSEN for the entries that the hint covers. */
void paxos_restore_applied(struct paxos *px, uint64_t position, struct paxos_id last_valid);
void paxos_restore_promise(struct paxos *px, paxos_ballot promised);
/* Replays one logged entry and takes ownership of its value. If the log window is full, first emits
 * the entries already known to be chosen. Before the call, enlarge the window if
 * paxos_restore_window_needed exceeds its capacity. */
void paxos_restore_entry(struct paxos *px, const struct paxos_entry *entry,
                         const struct paxos_sink *sink);
uint32_t paxos_restore_window_needed(const struct paxos *px, uint64_t position);
void paxos_restore_chosen(struct paxos *px, uint64_t chosen);
/* Emits PAXOS_FX_CHOSEN for the restored entries known to be chosen. It may be called repeatedly
 * during recovery to keep the log window small. */
void paxos_restore_emit(struct paxos *px, const struct paxos_sink *sink);
/* Ends recovery and starts participating in the group. Log appends are numbered from lsn_base +
 * 1. */
void paxos_start(struct paxos *px, uint64_t now, uint64_t random, uint64_t lsn_base,
                 const struct paxos_sink *sink);

/* Snapshot installation: the replica's state is replaced, and is unusable until the installation
 * completes. Call these functions only outside paxos_step. A leader lacks nothing and ignores them;
 * check paxos_installing.
 *
 * Between paxos_install_begin and paxos_installed, the replica emits no chosen entries and does not
 * campaign. It still makes promises and accepts the entries that fit in its log window.
 *
 * paxos_installed, which may also be called without paxos_install_begin, reports that the state now
 * reflects the chosen `position`. Unless that is behind, the machine skips to it and releases
 * earlier entries. It adopts the snapshot's `config` if that is newer, and fetches any missing
 * entries on the next tick.
 *
 * After a crash during an installation, call paxos_restore_applied with the position applied when
 * the installation began, then paxos_restore_installing, and then replay the log above that
 * position. */
void paxos_install_begin(struct paxos *px, const struct paxos_sink *sink);
void paxos_installed(struct paxos *px, uint64_t position, struct paxos_id last_valid,
                     const struct paxos_config *config, struct paxos_id config_id,
                     const struct paxos_sink *sink);
void paxos_restore_installing(struct paxos *px);

/* Processes one event and emits its effects to `sink`. Malformed or stale messages are ignored or
 * rejected with NACK; they never fail an assertion. */
void paxos_step(struct paxos *px, const struct paxos_event *ev, const struct paxos_sink *sink);

/* Returns all entry values that the machine still owns, through PAXOS_FX_RELEASE effects. The
 * machine must not be used afterwards. */
void paxos_deinit(struct paxos *px, const struct paxos_sink *sink);

/* ---- queries ---- */
enum paxos_role paxos_role(const struct paxos *px);
/* Returns true if this replica leads and has emitted PAXOS_FX_SERVING. */
bool paxos_serving(const struct paxos *px);
/* Returns true if an entry of `size` bytes may be proposed: the leader is serving, the in-flight
 * limits allow it, no leadership transfer is in progress, and no CONFIG entry is unchosen. */
bool paxos_can_propose(const struct paxos *px, uint32_t size);
/* Returns true while this leader is transferring its leadership, in which case it may be unable to
 * finish new work. */
bool paxos_transferring(const struct paxos *px);
/* Returns true if a new configuration may be proposed: the leader is serving, no CONFIG entry is
 * unchosen, and no leadership transfer is in progress. DATA entries may be in flight. */
bool paxos_can_reconfigure(const struct paxos *px);
/* Returns the newest configuration that this replica knows to be chosen. */
const struct paxos_config *paxos_config(const struct paxos *px);
/* Returns the identity of the CONFIG entry that set the current configuration. */
struct paxos_id paxos_config_id(const struct paxos *px);
/* Returns true if this replica is a voter, and false for a learner, a witness or a removed
 * replica. */
bool paxos_is_voter(const struct paxos *px);
bool paxos_installing(const struct paxos *px);
/* Returns the log position that the next proposal will get. */
uint64_t paxos_next_position(const struct paxos *px);
uint16_t paxos_leader(const struct paxos *px); /* replica id of the known leader, or 0 */
paxos_ballot paxos_promised(const struct paxos *px);
uint64_t paxos_chosen(const struct paxos *px);
/* Returns the last valid DATA entry at or below the chosen position. */
struct paxos_id paxos_last_valid(const struct paxos *px);
/* Returns the time until which this leader may serve reads without contacting a quorum. Returns 0
 * if it has no lease, for example while a CONFIG entry is unchosen. Compare the result with a clock
 * value taken AFTER the read. */
uint64_t paxos_lease_end(const struct paxos *px);
/* Returns the highest position that member `replica`, of any role, is known to have accepted.
 * Returns 0 unless this replica is the leader. */
uint64_t paxos_match(const struct paxos *px, uint16_t replica);
/* Returns the earliest time at which PAXOS_EV_TICK is needed, or UINT64_MAX if no timer is
 * pending. */
uint64_t paxos_deadline(const struct paxos *px);
/* Returns true if the group is idle and needs no ticks until a node becomes unreachable or
 * reachable again, or a node's lease support expires or changes its mark (lease.h). A caller that
 * monitors nodes for these changes can stop ticking the group. */
bool paxos_is_quiescent(const struct paxos *px, uint64_t now);
/* Counters for status reports and tests. */
struct paxos_stats {
    uint64_t malformed; /* messages ignored because no correct member would send them */
    uint64_t stale;     /* messages ignored because they were outdated */
    uint64_t campaigns; /* times this replica started phase 1 */
    uint64_t elected;   /* elections that it won */
    uint64_t repairs;   /* gaps in peers' logs repaired from memory */
    uint64_t can_fetch; /* gaps in peers' logs repaired from disk (PAXOS_FX_SERVE_FETCH) */
    uint64_t learned;   /* chosen entries received through LEARN */
};
const struct paxos_stats *paxos_stats(const struct paxos *px);
/* Asserts all invariants of the state machine (I1 to I11 in paxos.c). */
void paxos_check(const struct paxos *px);

#endif
