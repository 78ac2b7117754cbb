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

/* A ballot is Paxos's term number: (election counter << 16 | replica id of the candidate); 0 means
 * none. Replica ids are never reused, so each ballot belongs to one replica. */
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

/* Identifies a log entry by its position (log index) and the ballot (term number) at which it was
 * first proposed. {0, 0} denotes the empty state before the first entry. */
struct paxos_id {
    uint64_t position;
    paxos_ballot origin;
};

enum paxos_kind {
    /* A no-op log entry, which fills a gap in the log or starts a new leader's term. It changes no
     * state, so no later entry depends on it. */
    PAXOS_NOOP,
    /* A log entry with writes that the leader computed from the state after an earlier entry, its
     * `base`. */
    PAXOS_DATA,
    /* A membership change: a log entry that sets the group's members for all later entries. Its
     * value is an encoded struct paxos_config, and its `base` identifies the membership that it
     * replaces. */
    PAXOS_CONFIG,
};

/* One log entry. A DATA entry holds writes that the leader computed from the state after an earlier
 * entry, its `base`. It is valid, and is applied, only if `base` is the last valid DATA entry
 * before it; otherwise every replica skips it (rule P7).
 *
 * A CONFIG entry (membership change) is valid only if `base` identifies the membership in force at
 * its log index (rule P13), and does not affect the validity of DATA entries. When a new leader
 * re-proposes an entry, its `ballot` (term number) changes, but `origin` and `base` do not. */
struct paxos_entry {
    uint64_t position;
    /* ballot (term number) at which the entry was last proposed or accepted */
    paxos_ballot ballot;
    paxos_ballot origin; /* ballot (term number) at which the entry was first proposed */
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

/* The members of a replication group. A member list applies to the log entries after the membership
 * change that set it. A quorum is a majority of the voters and witnesses (voters that store only
 * the log). */
struct paxos_config {
    uint8_t count;
    uint16_t next_replica; /* the lowest replica id that has never been issued */
    struct paxos_member member[PAXOS_MEMBERS_MAX];
};

/* Returns the index in the member list of the replica that runs on `node`, or -1 if there is
 * none. */
static inline int paxos_config_member(const struct paxos_config *c, uint16_t node)
{
    for (int i = 0; i < c->count; i++)
        if (c->member[i].node == node) return i;
    return -1;
}

/* These two functions return the quorum size for electing a leader (Paxos phase 1) and for
 * committing a log entry (phase 2). */
uint32_t paxos_quorum_prepare(const struct paxos_config *c);
uint32_t paxos_quorum_accept(const struct paxos_config *c);
/* Returns the highest value that at least `quorum` voting members have reached, where value[i]
 * belongs to member i. For example, the members' last log indexes give the commit index. */
uint64_t paxos_quorum_value(const struct paxos_config *c, const uint64_t *value, uint32_t quorum);

/* Decodes a group's member list, as encoded by paxos_config_encode (msg.h). It must have 1 to
 * PAXOS_MEMBERS_MAX members, distinct nonzero replica ids and node ids, replica ids below
 * next_replica, and at least one voter. Otherwise returns false and leaves *out unchanged. */
bool paxos_config_decode(struct bytes in, struct paxos_config *out);

enum paxos_message_type {
    /* Pre-vote request, as in Raft: checks whether the receiver would vote for the sender at
     * `ballot` (a term number), without changing its durable state. `position` is the sender's
     * commit index. */
    PAXOS_PREVOTE,
    PAXOS_PREVOTE_OK,
    /* Vote request (Paxos phase 1a, Raft's RequestVote): a candidate requests the receiver's
     * promise to reject leaders below `ballot`, the candidate's term number. `position` is the
     * candidate's commit index. */
    PAXOS_PREPARE,
    /* Vote reply (Paxos phase 1b): the sender promises to reject leaders older than the candidate.
     * `chosen` is the sender's commit index; `entries` are all the log entries that it has stored
     * above the candidate's commit index. */
    PAXOS_PROMISE,
    /* Replication request (Paxos phase 2a, Raft's AppendEntries): the leader sends consecutive
     * `entries` that follow log index `position`. `chosen` is the leader's commit index. Without
     * entries, the message probes whether the receiver has the log up to `position`. */
    PAXOS_ACCEPT,
    /* Replication acknowledgement (Paxos phase 2b): the follower has all entries up to log index
     * `position`, each either committed or received from the leader of `ballot` (a term number).
     * `chosen` is the follower's commit index. */
    PAXOS_ACCEPTED,
    /* Rejection of a request that was made at `ballot` (a term number); `flags` give the reason.
     * `promised` is the highest ballot that the sender has voted for. `position` is its commit
     * index, or with PAXOS_F_GAP the first log index that it lacks. */
    PAXOS_NACK,
    /* Commit notice: the leader announces that log entries up to index `chosen` are committed. The
     * receiver applies only entries that it received at this leader's `ballot` (term number). */
    PAXOS_COMMIT,
    PAXOS_FETCH, /* Requests the committed log entries from index `position` on. */
    /* Catch-up message with consecutive committed log entries for a lagging replica. `chosen` is
     * the sender's commit index; when handling PAXOS_FX_SERVE_FETCH, copy it from that effect.
     * Without entries, the message reminds a voter of a committed membership change (rule P18). */
    PAXOS_LEARN,
    /* Leadership check before a read, like Raft's ReadIndex: the leader checks that the receiver
     * has voted for no term number above `ballot`. `seq` numbers the check, so that replies can be
     * matched to it. */
    PAXOS_CONFIRM,
    PAXOS_CONFIRMED,
    /* Leadership transfer, like Raft's TimeoutNow: the receiver should start an election now. The
     * sending leader has given up its read lease. */
    PAXOS_TIMEOUT_NOW,
    /* Announces that the sender does not lead at `ballot` (a term number) and never will again. */
    PAXOS_RESIGNED,
};
#define PAXOS_MESSAGE_TYPES (PAXOS_RESIGNED + 1)

/* PAXOS_INFLIGHT_MAX bounds a group's proposed but uncommitted log entries. PAXOS_ENTRIES_MAX
 * bounds the entries in one message: all uncommitted entries, plus slack for a new leader's no-op
 * and a gap. */
#define PAXOS_INFLIGHT_MAX 256
#define PAXOS_ENTRIES_MAX  (PAXOS_INFLIGHT_MAX + 8)

enum {
    /* Rejection reason: the sender is itself the leader, at term number `promised`. */
    PAXOS_F_LEADER = 1,
    /* Rejection reason: a lease or a live leader prevents the vote; retry later. */
    PAXOS_F_LEASE = 2,
    /* Rejection reason: the receiver lacks committed entries and must fetch them first. */
    PAXOS_F_BEHIND = 4,
    /* Rejection reason: the sender's log lacks the entries from index `position` on. */
    PAXOS_F_GAP = 8,
    /* Flag on a catch-up (LEARN) message: the log entries after these are already being sent, so
     * the receiver need not request them. */
    PAXOS_F_STREAM = 16,
    /* On PREVOTE_OK, PROMISE and NACK: the sender may have forgotten entries (paxos_doubt_log). */
    PAXOS_F_DOUBT = 32,
    PAXOS_F_MORE = 64, /* On ACCEPT: the leader has entries after these. */
    /* On NACK: the sender has a leader, and the receiver's history is another one (rule P23). */
    PAXOS_F_FOREIGN = 16,
    PAXOS_F_ALONE = 128, /* The sender leads, but has no recent sign of a majority (rule P23). */
};

struct paxos_message {
    uint8_t type; /* enum paxos_message_type */
    uint8_t flags;
    uint16_t from, to; /* replica ids */
    paxos_ballot ballot;
    paxos_ballot promised;
    /* The ballot (term number) of a leader that is known to have stepped down for good, so that
     * voters need not wait for its lease to expire; or 0. Used in PREVOTE, PREVOTE_OK, PREPARE and
     * NACK. */
    paxos_ballot released;
    uint64_t position;
    uint64_t chosen;
    /* In ACCEPTED: a digest of the sender's history up to `chosen`, if the leader does not know
     * that position to be chosen; otherwise 0 (rule P23). */
    uint64_t seq;
    /* Only if paxos_message_has_turn: the first entry that the sender knows to be chosen among
     * those with the highest origin, or zeroes (rule P23). */
    struct paxos_id turn;
    /* A counter that changes whenever the sender's node votes to replace a leader on the receiver's
     * node. The receiving leader uses it to check that its lease still holds (lease.h). Sent in
     * PROMISE, ACCEPTED and CONFIRMED; 0 means that the sender does not know the receiver's node
     * and does not support its lease. */
    uint64_t mark;
    uint64_t config; /* log index of the membership change that set the sender's member list */
    uint32_t entry_count;
    /* The message's log entries; the array is borrowed for the call. In an outgoing message, the
     * handles of the entries' values are borrowed too. In an incoming message, the state machine
     * takes or releases each handle and sets it to NULL in this array. */
    struct paxos_entry *entries;
};

/* Returns true if the receiver of this message replies with entries from `position` on. */
static inline bool paxos_message_requests_entries(const struct paxos_message *m)
{
    return m->type == PAXOS_FETCH || (m->type == PAXOS_NACK && m->flags & PAXOS_F_GAP);
}

/* These messages have a `turn`, and neither a `seq` nor a `mark`. */
static inline bool paxos_message_has_turn(const struct paxos_message *m)
{
    return m->type == PAXOS_PREVOTE || m->type == PAXOS_PREVOTE_OK || m->type == PAXOS_PREPARE ||
           m->type == PAXOS_ACCEPT || m->type == PAXOS_NACK || m->type == PAXOS_COMMIT;
}

enum paxos_event_type {
    /* Timer event, which drives timeouts and retransmissions. Deliver it every 10 to 50 ms while
     * the replication group is active, and rarely otherwise. */
    PAXOS_EV_TICK,
    /* Event: `message` arrived from another replica. The state machine takes ownership of the
     * payloads of the log entries in it. */
    PAXOS_EV_MESSAGE,
    PAXOS_EV_SYNCED, /* Event: all log writes up to sequence number `lsn` are on disk. */
    /* Event: the leader proposes a new log entry of writes, with the payload given by `value`,
     * `size` and `hash`. It gets the log index paxos_next_position. Allowed only while
     * paxos_can_propose is true. If `seq` is not 0, the entry also confirms the reads up to that
     * number, as if they had been requested with PAXOS_EV_READ, but without further messages. */
    PAXOS_EV_PROPOSE,
    /* Event: requests a linearizable read, identified by the increasing number `seq`. The state
     * machine emits PAXOS_FX_READ_READY once a quorum has confirmed, after the request, that this
     * replica still leads. Ignored unless the replica is a leader that is ready to serve. */
    PAXOS_EV_READ,
    PAXOS_EV_CAMPAIGN, /* Starts an election now (single-node startup, operator request, tests). */
    /* Event: transfers leadership to replica `to`. Ignored unless this replica leads, `to` is a
     * voter, and no membership change is uncommitted. */
    PAXOS_EV_TRANSFER,
    /* Event: a leader steps down (slow disk, shutdown). On a follower, it announces that this
     * replica will never again lead in its last term, so that others need not wait for its lease
     * (rule P9). That is necessary if it cannot start an election itself. */
    PAXOS_EV_RESIGN,
    /* Event: the leader proposes a membership change as the next log entry. `value`, `size` and
     * `hash` describe the encoded member list, in which remaining replicas must keep their nodes.
     * Allowed only while paxos_can_reconfigure is true. */
    PAXOS_EV_RECONFIGURE,
    /* Event: the caller knows that this replica's history is not the group's. Leads to
     * PAXOS_FX_FORKED. */
    PAXOS_EV_FORKED,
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
    /* The caller must log this replica's vote for term number `promised`, as log write number
     * `lsn`. */
    PAXOS_FX_APPEND_PROMISE,
    /* The caller must write `entry` and the commit index `chosen` to the log in one record, as log
     * write number `lsn`. The entry's value stays valid until a RELEASE or CHOSEN effect returns
     * it. `chosen` is the entry's own index if it arrived already committed (LEARN). On recovery,
     * replay the record with paxos_restore_entry and then paxos_restore_chosen. */
    PAXOS_FX_APPEND_ENTRY,
    /* The caller must write the commit index `chosen` to the log, as a hint for crash recovery.
     * This write has no sequence number and needs no fsync. Emitted when a replication group
     * becomes idle. */
    PAXOS_FX_APPEND_CHOSEN,
    /* The caller must send `message` to replica message->to once all log writes up to sequence
     * number `after_lsn` are on disk (0: at once). */
    PAXOS_FX_SEND,
    /* Delivers the next committed log entry, which the caller must apply if `valid` is set and skip
     * otherwise. With `take_value`, the caller now owns the entry's value. A valid membership
     * change has already taken effect; read paxos_config after the step. */
    PAXOS_FX_CHOSEN,
    PAXOS_FX_RELEASE, /* The machine returns ownership of the handle `value`. */
    PAXOS_FX_ROLE,    /* The role or the leader changed; see paxos_role and paxos_leader. */
    /* Notifies the caller that the new leader may now serve requests: an entry of its own term is
     * committed, and all earlier entries have been delivered. */
    PAXOS_FX_SERVING,
    /* Notifies the caller that a quorum has confirmed this leader for all read requests up to
     * number `seq`. Serve them once the log is applied up to index `position`. */
    PAXOS_FX_READ_READY,
    /* The caller must read the committed entries with indexes `position` to `chosen` from the log
     * on disk, and send them to the lagging replica `to` in a catch-up (LEARN) message. */
    PAXOS_FX_SERVE_FETCH,
    /* Notifies the caller that this replica is no longer the leader. The entries that it proposed
     * from log index `position` on may never be committed. */
    PAXOS_FX_DROPPED,
    /* Notifies the caller that this replica has applied entries that the group has lost (rule P23).
     * The machine ignores all further events. The caller must keep the state, stop serving it, and
     * step PAXOS_EV_FORKED after each restart. */
    PAXOS_FX_FORKED,
};

struct paxos_effect {
    uint8_t type;
    /* Whether a committed log entry is to be applied. An entry of writes is valid if they were
     * computed from the state directly before it. A no-op is never valid. A membership change is
     * valid only if it set the current member list, so not if it is older than paxos_config_id. */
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

/* The callback that receives, in order, the actions (log writes, messages, committed entries) that
 * the Paxos state machine emits. `emit` must not call back into the state machine. */
struct paxos_sink {
    void (*emit)(void *ctx, const struct paxos_effect *fx);
    void *ctx;
};

enum paxos_role { PAXOS_FOLLOWER, PAXOS_PRECANDIDATE, PAXOS_CANDIDATE, PAXOS_LEADER };

struct paxos_options {
    uint16_t replica; /* this replica's id; absent from `config` if it was removed */
    /* The group's member list. At a restart, pass the one stored with the applied data; the log
     * supplies any newer ones. Only a newly created replica may have a member list that is newer
     * than its data. */
    struct paxos_config config;
    /* Identifies the log entry that set the member list `config`; {0, 0} for the group's initial
     * members. */
    struct paxos_id config_id;
    /* Callback that returns the encoded member list behind the opaque value handle of a membership
     * change entry. The bytes must stay valid during the paxos_step call. If NULL, membership
     * changes are rejected as malformed. */
    struct bytes (*value_of)(void *handle);
    /* The node's table of leader leases, shared by all its replication groups. It must outlive the
     * Paxos state machine. */
    struct lease_table *leases;
    /* How long a follower waits without a heartbeat from the leader before it campaigns. A random
     * delay of up to the same length is added. This timeout and those derived from it grow with the
     * round-trip times in `leases`. */
    uint64_t election_timeout_ns;
    /* The replica that starts the first election in a new group; 0 selects the first member. */
    uint16_t preferred;
    /* for tests: the election counter in this replica's ballots starts above this */
    uint64_t round_start;
    /* Maximum number of proposed but uncommitted log entries, from 1 to PAXOS_INFLIGHT_MAX. */
    uint32_t inflight_entries_max;
    /* Maximum total size of the proposed but uncommitted log entries (typically 8 MiB). One entry
     * is always allowed. */
    uint32_t inflight_bytes_max;
    /* Maximum total size of the committed log entries that the leader keeps in memory for lagging
     * followers (typically 4 MiB). */
    uint32_t retained_bytes_max;
};

/* The Paxos state machine of one replica. Its fields are private to src/paxos. It holds no pointers
 * into itself, so the model checker can copy it. Its buffer of recent log entries is separate
 * memory that the caller owns. */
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
/* Returns the capacity that the log window (the in-memory buffer of recent log entries) needs to
 * process event `ev`, or to hold the current entries if `ev` is NULL. The result is a power of two,
 * at most paxos_window_max. A smaller window is still safe: entries that do not fit are rejected
 * and their sender resends them. */
uint32_t paxos_window_needed(const struct paxos *px, const struct paxos_event *ev);
uint32_t paxos_window_max(const struct paxos_options *options);
/* Returns the smallest capacity at which the in-memory buffer of recent log entries still holds its
 * current entries. Takes O(capacity) time. */
uint32_t paxos_window_min(const struct paxos *px);
/* Moves the recent log entries to a new in-memory buffer, whose capacity must be at least
 * paxos_window_min. Returns the old buffer for the caller to free. Must not be called during
 * paxos_step. */
struct paxos_cell *paxos_window_replace(struct paxos *px, struct paxos_cell *window,
                                        uint32_t capacity);

/* Crash recovery. Call the paxos_restore_* functions between paxos_init and paxos_start.
 *
 * First call paxos_restore_applied with the last log index whose writes the storage engine has on
 * disk, then replay the log records in order. An entry at or below that index is ignored, and its
 * value is released through `sink`. paxos_restore_chosen replays a logged commit index, which
 * covers the entries restored before it; paxos_start then delivers those entries as committed. */
void paxos_restore_applied(struct paxos *px, uint64_t position, struct paxos_id last_valid);
void paxos_restore_promise(struct paxos *px, paxos_ballot promised);
/* Replays one log entry during crash recovery and takes ownership of its value. If the in-memory
 * buffer of recent entries is full, first delivers those known to be committed. Before the call,
 * enlarge the buffer if paxos_restore_window_needed exceeds its capacity. */
void paxos_restore_entry(struct paxos *px, const struct paxos_entry *entry,
                         const struct paxos_sink *sink);
uint32_t paxos_restore_window_needed(const struct paxos *px, uint64_t position);
void paxos_restore_chosen(struct paxos *px, uint64_t chosen);
/* During crash recovery, delivers to the caller the replayed log entries that are known to be
 * committed. It may be called repeatedly to keep few entries in memory. */
void paxos_restore_emit(struct paxos *px, const struct paxos_sink *sink);
/* Makes a replica that is a quorum by itself campaign at its first tick, and not in paxos_start. */
void paxos_defer_campaign(struct paxos *px);
/* Ends crash recovery and starts this replica's participation in its group. Its log writes get
 * sequence numbers from lsn_base + 1. */
void paxos_start(struct paxos *px, uint64_t now, uint64_t random, uint64_t lsn_base,
                 const struct paxos_sink *sink);
/* Call this after paxos_start if the log may lack its last writes, as after a power cut. Until the
 * replica has caught up with a leader, or until the time `until`, its vote counts only in an
 * election in which every voter takes part (rule P22). */
void paxos_doubt_log(struct paxos *px, uint64_t until);

/* Snapshot installation: the replica's state is replaced, and is unusable until the installation
 * completes. Call these functions only outside paxos_step. A leader lacks nothing and ignores them;
 * check paxos_installing.
 *
 * Between paxos_install_begin and paxos_installed, the replica delivers no committed entries and
 * starts no election. It still votes, and accepts the log entries that fit in memory.
 *
 * paxos_installed, which may also be called without paxos_install_begin, reports that the state now
 * reflects the log up to index `position`. Unless it is already further, the replica skips to that
 * index and releases earlier entries. It adopts the snapshot's member list `config` if that is
 * newer, and fetches any missing entries on the next tick.
 *
 * Here and in paxos_restore_applied, `position` may be below the state's, to which `last_valid` and
 * the member list belong (rule P21). The replica then delivers the entries in between once they are
 * committed, none of them as a valid DATA entry, and the caller skips them.
 *
 * After a crash during an installation, call paxos_restore_applied with the index applied when the
 * installation began, then paxos_restore_installing, and then replay the log above that index. */
void paxos_install_begin(struct paxos *px, const struct paxos_sink *sink);
void paxos_installed(struct paxos *px, uint64_t position, struct paxos_id last_valid,
                     const struct paxos_config *config, struct paxos_id config_id,
                     const struct paxos_sink *sink);
void paxos_restore_installing(struct paxos *px);

/* Feeds one event (message, timer, proposal) to the Paxos state machine, which passes the resulting
 * actions to `sink`. Malformed or stale messages are ignored or rejected; they never fail an
 * assertion. */
void paxos_step(struct paxos *px, const struct paxos_event *ev, const struct paxos_sink *sink);

/* Shuts down the Paxos state machine, and hands all log entry payloads that it still owns back to
 * the caller (PAXOS_FX_RELEASE). The machine must not be used afterwards. */
void paxos_deinit(struct paxos *px, const struct paxos_sink *sink);

/* ---- read-only queries of a replica's Paxos state ---- */
enum paxos_role paxos_role(const struct paxos *px);
/* Returns true if this replica is the leader and may serve requests, because it has committed an
 * entry of its own term. */
bool paxos_serving(const struct paxos *px);
/* Returns true if a log entry of `size` bytes may be proposed: this replica is a leader ready to
 * serve, the limits on uncommitted entries allow it, and no leadership transfer or membership
 * change is in progress. */
bool paxos_can_propose(const struct paxos *px, uint32_t size);
/* Returns true while this leader is transferring its leadership, in which case it may be unable to
 * finish new work. */
bool paxos_transferring(const struct paxos *px);
/* Returns true if a membership change may be proposed: this replica is a leader ready to serve, and
 * no other membership change or leadership transfer is in progress. Ordinary writes may still be
 * uncommitted. */
bool paxos_can_reconfigure(const struct paxos *px);
/* Returns the group's newest member list that this replica knows to be committed. */
const struct paxos_config *paxos_config(const struct paxos *px);
/* Returns the identity (log index and term number) of the entry that set the group's current member
 * list. */
struct paxos_id paxos_config_id(const struct paxos *px);
/* Returns true if this replica is a full voting member, and false for a learner, a witness (which
 * votes but has no data) or a removed replica. */
bool paxos_is_voter(const struct paxos *px);
bool paxos_installing(const struct paxos *px);
bool paxos_is_forked(const struct paxos *px); /* PAXOS_FX_FORKED has been emitted */
/* Returns true while this replica's vote counts only if every voter takes part (paxos_doubt_log).
 */
[[nodiscard]] bool paxos_doubts_log(const struct paxos *px, uint64_t now);
/* Returns true if this replica has compared its history with that of the leader of `ballot`, and
 * has found no difference (rule P23). Only then do their positions denote the same entries. */
[[nodiscard]] bool paxos_shares_history(const struct paxos *px, paxos_ballot ballot);
/* Returns true if this replica ignores `replica`, because its last messages have shown another
 * history (rule P23). */
bool paxos_shuns(const struct paxos *px, uint16_t replica);
/* Returns true if, since its start, this replica has had a leader and an entry of that leader. */
bool paxos_was_led(const struct paxos *px);
/* Returns the log index that the next proposed entry will get. */
uint64_t paxos_next_position(const struct paxos *px);
uint16_t paxos_leader(const struct paxos *px); /* replica id of the known leader, or 0 */
paxos_ballot paxos_promised(const struct paxos *px);
/* The same, for paxos_is_confirmed_by; 0 if the replica may have forgotten a higher one. */
paxos_ballot paxos_confirms(const struct paxos *px, uint64_t now);
uint64_t paxos_chosen(const struct paxos *px);
/* Returns the highest position that any replica is known to have chosen. */
uint64_t paxos_known_chosen(const struct paxos *px);
/* Returns the total size of the accepted entries above paxos_chosen, which are all in memory. */
uint64_t paxos_unchosen_bytes(const struct paxos *px);
/* Returns the end of this leader's lease, until which it may serve reads without contacting a
 * quorum. Returns 0 if it has no lease, for example during a membership change. Compare the result
 * with a clock value taken AFTER the read. */
uint64_t paxos_lease_end(const struct paxos *px);
/* Returns true if this serving leader may answer a read without further confirmation, because
 * member `replica` had promised `ballot` at some time after the read began (rule P24). */
bool paxos_is_confirmed_by(const struct paxos *px, uint16_t replica, paxos_ballot ballot);
/* Returns the `seq` of the last PAXOS_CONFIRM that member `replica` has answered. For the leader's
 * own id, returns that of the last one that a quorum has answered. Returns 0 unless this replica is
 * the leader. */
uint64_t paxos_confirmed_round(const struct paxos *px, uint16_t replica);
/* Returns the highest log index that member `replica`, of any role, is known to have stored (Raft's
 * matchIndex). Returns 0 unless this replica is the leader. */
uint64_t paxos_match(const struct paxos *px, uint16_t replica);
/* Returns the round-trip time to the nearest majority of reachable members, or to the farthest
 * voting member if no majority is reachable. Returns 0 within a data centre (LEASE_DISTANT_NS). */
uint64_t paxos_quorum_rtt(const struct paxos *px, uint64_t now);
/* Returns the number of entries by which paxos_match of a healthy member may trail a busy leader
 * because of the distance alone. Returns 0 within a data centre. */
uint64_t paxos_transit_entries_max(const struct paxos *px, uint16_t replica);
/* Returns the earliest time at which the Paxos state machine needs a timer event (PAXOS_EV_TICK),
 * or UINT64_MAX if no timeout is pending. */
uint64_t paxos_deadline(const struct paxos *px);
/* Returns true if the replication group is idle and needs no timer events until a node becomes
 * unreachable or reachable again, or stops supporting the leader's lease (by expiry or by voting
 * for another candidate; see lease.h). A caller that monitors nodes for these changes can stop the
 * group's timer. */
bool paxos_is_quiescent(const struct paxos *px, uint64_t now);
/* Counters of one replica's elections, ignored messages and log repairs, for status reports and
 * tests. */
struct paxos_stats {
    uint64_t malformed; /* messages ignored because no correct member would send them */
    uint64_t stale;     /* messages ignored because they were outdated */
    uint64_t campaigns; /* elections that this replica started */
    uint64_t elected;   /* elections that it won */
    uint64_t repairs;   /* gaps in peers' logs repaired from memory */
    uint64_t can_fetch; /* gaps in peers' logs repaired from disk (PAXOS_FX_SERVE_FETCH) */
    uint64_t learned;   /* committed log entries received in catch-up messages */
};
const struct paxos_stats *paxos_stats(const struct paxos *px);
/* Asserts all invariants of a replica's Paxos state machine (listed as I1 to I11 in paxos.c). */
void paxos_check(const struct paxos *px);

#endif
