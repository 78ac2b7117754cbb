/* Declarations shared within src/paxos. Outside it, only tests and the model checker include this
 * header. Rule numbers such as P6 refer to docs/internals/paxos.md. A position is a log index, a
 * ballot is a term number, and chosen means committed.
 *
 * The log window is a circular buffer with the recent part of a replica's log:
 *
 *      floor            chosen               streamed              last
 *        |  retained for  |  accepted at       |  accepted at older  |
 *        |  lagging peers |  `followed_ballot` |  ballots            |
 *
 * - Positions in (floor, chosen] are chosen and have been passed to the caller. Only a leader
 *   retains them; on a follower, floor equals chosen.
 * - Positions in (chosen, streamed] were accepted in order at `followed_ballot`, the current
 *   leader's, so that leader's commit notices cover them.
 * - Positions in (streamed, last] hold entries of older ballots, which are kept until overwritten
 *   (P6).
 *
 * There are no gaps up to `last`. */
#ifndef SYNOD_PAXOS_INTERNAL_H
#define SYNOD_PAXOS_INTERNAL_H

#include "base/assert.h"
#include "base/hash.h"
#include "base/mutant.h"
#include "paxos/lease.h"
#include "paxos/paxos.h"

struct paxos_cell {
    struct paxos_entry entry; /* the accepted entry; its position is 0 if there is none */
    /* A log entry that is buffered but not yet written to the log, because it reached a follower
     * out of order or reached a candidate in a vote reply. */
    struct paxos_entry pending;
    uint64_t lsn; /* sequence number of the entry's log write; 0 if it was restored from disk */
    uint64_t read_seq; /* the leader's reads up to this number began before it proposed the entry */
};

/* The leader's record of one follower's replication progress. The array of these records is in the
 * order of the group's member list. */
struct paxos_peer {
    /* The log index up to which the follower has all entries on disk, each either committed or
     * received from this leader (Raft's matchIndex). */
    uint64_t match;
    uint64_t next;   /* next log index to send to the follower (Raft's nextIndex) */
    uint64_t chosen; /* the commit index that the follower last reported */
    /* The follower's count of votes against this node's leaders, as reported while it followed this
     * leader. It supports the leader's lease only while its heartbeat replies carry the same count
     * (lease.h). */
    uint64_t mark;
    uint64_t round;       /* the last leadership check that the follower has answered */
    uint64_t resend_at;   /* when to probe the peer if it still lags */
    uint64_t resend_wait; /* current back-off between probes, in ns */
    /* The first log index of the last gap in the follower's log for which the leader resent
     * entries. The same gap is not resent before resend_at. */
    uint64_t repaired;
    bool marked; /* the follower has reported `mark` in this leader's term */
    bool paused; /* no entries are streamed: the peer is far behind or unreachable */
    bool live;   /* the peer's node has been in contact recently */
};

/* A leader's transfer of its leadership to another replica. */
struct paxos_transfer {
    uint16_t to;         /* target replica; 0 if no transfer is in progress */
    bool lease_released; /* the leader has given up its read lease for a transfer */
    uint64_t until;
};

/* State of linearizable reads that a quorum must confirm, like Raft's ReadIndex (read.c). The
 * leader runs one leadership check, called a round, at a time. */
struct paxos_read_state {
    uint64_t round; /* number of the current leadership check; replies to others are ignored */
    bool round_open;
    uint8_t confirms;
    uint64_t round_seq; /* highest read sequence number that this round confirms */
    uint64_t round_position;
    uint64_t round_started;
    uint64_t round_resend_at;
    uint64_t requested; /* highest read sequence number requested so far */
    uint64_t done;
};

/* A replica that has another history (history.c). */
struct paxos_foreign {
    uint16_t replica; /* 0 if this element is unused */
    bool has_entry;   /* an entry has shown that, since this replica last got a leader */
};

struct paxos {
    struct paxos_options opt;
    struct paxos_cell *window;
    uint32_t capacity;
    int8_t self;  /* this replica's index in the configuration; -1 if not a member */
    uint8_t role; /* enum paxos_role */
    bool started;
    bool defers_campaign; /* see paxos_defer_campaign */
    /* True while a snapshot is replacing the replica's state. No committed log entry is delivered
     * for applying meanwhile. */
    bool installing;
    /* True if the group's membership has changed, and this replica has not yet adjusted its role
     * (leader, candidate or follower) to it. */
    bool config_switched;
    bool forked; /* see PAXOS_FX_FORKED */
    /* When this replica, which has no vote, next reminds the voters that a membership change was
     * committed (rule P18); 0 for never. */
    uint64_t remind_at;
    uint64_t remind_wait;

    /* State that every replica has in any role: its latest vote and its progress in the log. */
    paxos_ballot promised;
    uint64_t promise_lsn; /* sequence number of the log write of `promised`; 0 if it was restored */
    uint64_t floor, chosen, streamed, last;
    paxos_ballot followed_ballot;
    struct paxos_id last_valid;
    struct paxos_id turn;         /* as in struct paxos_message */
    paxos_ballot backed_ballot;   /* the highest that is known to have chosen an entry of its own */
    paxos_ballot compared_ballot; /* the highest of those whose leader has also sent its turn */
    struct paxos_foreign foreign[PAXOS_MEMBERS_MAX];
    /* UINT64_MAX while this replica has a leader whose turn it shares. Otherwise the time at which
     * that ended, or 0. */
    uint64_t led_until;
    uint64_t doubt_until;   /* see paxos_doubt_log; 0 once the log is known to be complete */
    uint64_t newest_config; /* the highest position of a sender's configuration (doubt.c) */
    struct paxos_report {   /* the promise that member i has last reported meanwhile (doubt.c) */
        paxos_ballot promised;
        uint16_t replica; /* 0 if there is no report */
        bool doubts;
    } report[PAXOS_MEMBERS_MAX];
    uint64_t lsn, synced;
    /* During crash recovery, the highest log index known to be committed. Afterwards, the commit
     * index that was last written to the log as a hint for recovery. */
    uint64_t chosen_hint;
    uint64_t known_chosen; /* highest commit index that any replica has reported */
    /* The highest commit index that the leader whom this replica follows has reported. It covers
     * only the log entries received in that leader's term. */
    uint64_t leader_chosen;
    /* When to request the log entries that other replicas have reported as committed and that this
     * replica lacks; 0 if no request is scheduled. */
    uint64_t fetch_at;
    uint16_t fetch_from;
    uint16_t leader; /* replica id of the known leader, or 0 */
    uint64_t leader_since;

    /* State that a replica uses while it is a candidate in an election. */
    paxos_ballot prevote_ballot; /* the ballot proposed in the current pre-vote */
    /* The ballot (term number) with which this replica last requested votes. It is in use only
     * while the replica is a candidate or the leader. */
    paxos_ballot ballot;
    paxos_ballot highest_seen; /* highest ballot seen in any message */
    /* ballot (term number) of another leader that is known to have stepped down */
    paxos_ballot released;
    uint64_t campaign_at;     /* when to campaign if there is still no leader; UINT64_MAX: never */
    uint64_t candidate_until; /* when the campaign fails, before round trips are added */
    uint64_t vote_resend_at;  /* when to resend PREVOTE or PREPARE, or to give up */
    uint32_t attempts;
    uint8_t votes;  /* bit i is set if member i granted its vote */
    uint8_t doubts; /* bit i is set if that vote has PAXOS_F_DOUBT */

    /* State that a replica uses only while it is the leader. */
    bool serving;
    uint64_t barrier; /* the leader starts serving once this log index is committed */
    /* The log index of this leader's uncommitted membership change, or 0 if there is none. The
     * leader proposes no later entry until the change is committed (rule P14). */
    uint64_t config_at;
    /* the log entry from whose resulting state the next proposed writes are computed */
    struct paxos_id chain;
    uint64_t inflight_bytes; /* total payload size of the uncommitted log entries */
    /* total payload size of the committed entries kept for lagging followers */
    uint64_t retained_bytes;
    uint64_t quorum_at;  /* when a quorum was last known to support this leader */
    uint64_t checked_at; /* when that support was last checked */
    uint64_t busy_at;    /* when an entry was last chosen */
    struct paxos_transfer transfer;

    struct paxos_read_state read;

    struct paxos_peer peer[PAXOS_MEMBERS_MAX];
    struct paxos_stats stats;
};

/* The context of one call into the Paxos state machine (paxos_step): the machine, the callback that
 * receives its output actions, and the event's time and random bits. */
struct step_ctx {
    struct paxos *px;
    const struct paxos_sink *sink;
    uint64_t now;
    uint64_t random;
};

/* ---- paxos.c: helpers that emit messages and log writes ---- */
void paxos_emit(struct step_ctx *t, struct paxos_effect fx);
void paxos_send(struct step_ctx *t, uint16_t to, uint64_t after_lsn, struct paxos_message m);
uint64_t paxos_random(struct step_ctx *t, uint64_t bound);
void paxos_append_promise(struct step_ctx *t, paxos_ballot ballot);
/* Returns the sequence number of the log write that must be on disk before this replica replies to
 * a peer: the latest write, or 0 if all are already on disk. */
uint64_t paxos_reply_lsn(const struct paxos *px);

/* ---- config.c: the group's member list and changes to it ---- */
/* Returns a replica's index in the group's member list, or -1 if it is not a member. */
int paxos_member_of(const struct paxos *px, uint16_t replica);
/* Returns the id of the node that hosts a replica, or 0 if the replica is not a member of the
 * group. */
uint16_t paxos_node_of(const struct paxos *px, uint16_t replica);
uint16_t paxos_lease_holder(const struct paxos *px, uint16_t replica);
uint64_t paxos_mark_for(const struct paxos *px, uint16_t replica);
bool paxos_member_votes(const struct paxos *px, int i);
bool paxos_is_sole_voter(const struct paxos *px);
bool paxos_may_campaign(const struct paxos *px);
bool paxos_may_lead(const struct paxos *px);
/* Counts the members in the bit set `members` that have a vote, which excludes learners. */
uint32_t paxos_count_votes(const struct paxos *px, uint8_t members);
bool config_read(const struct paxos *px, const struct paxos_entry *e, struct paxos_config *out);
bool config_follows(const struct paxos *px, const struct paxos_entry *e);
void config_switch(struct step_ctx *t, const struct paxos_config *next, struct paxos_id id);
void config_update_role(struct step_ctx *t);
void config_remind(struct step_ctx *t, uint64_t wait);
void config_on_message(struct step_ctx *t, const struct paxos_message *m);
void config_tick(struct step_ctx *t);

/* ---- distance.c: round-trip times, in ns; all are 0 within a data centre ---- */
uint64_t distance_rtt(const struct paxos *px, uint16_t replica);
/* Returns the round-trip time to the farthest reachable voting member. */
uint64_t distance_farthest_rtt(const struct paxos *px, uint64_t now);
/* Returns how long to wait for a reply from `replica` before a request is repeated. */
uint64_t distance_resend_wait(const struct paxos *px, uint16_t replica);

/* ---- log_window.c: the in-memory buffer of recent log entries ---- */
struct paxos_cell *log_window_at(const struct paxos *px, uint64_t position);
/* Returns the stored log entry with index `position`, or NULL if the in-memory buffer of recent
 * entries does not have it. */
struct paxos_entry *log_window_entry(const struct paxos *px, uint64_t position);
/* Makes space for log index `position` in the in-memory buffer of recent entries, if necessary by
 * dropping committed entries that were kept for lagging followers. Returns false if it does not
 * fit. */
bool log_window_reserve(struct step_ctx *t, uint64_t position);
void log_window_release(struct step_ctx *t, void *value);
/* Stores entry `e` in this replica's log, replacing any entry at its index, and takes ownership of
 * its payload. Requests a disk write whose record also carries the commit index `chosen` as a hint
 * for crash recovery. */
void log_window_accept(struct step_ctx *t, struct paxos_entry *e, uint64_t chosen);
/* Buffers log entry `e` in memory without writing it to the log yet, unless an entry with the same
 * or a higher ballot (term number) is already buffered at its index. */
void log_window_set_pending(struct step_ctx *t, struct paxos_entry *e);
void log_window_clear_pending(struct step_ctx *t);
/* Advances the commit index by one, and delivers the newly committed log entry to the caller
 * (PAXOS_FX_CHOSEN). */
void log_window_choose(struct step_ctx *t);
/* Drops from memory the committed log entries that no reachable follower still needs, or that
 * exceed the limits on entries kept for lagging followers. */
void log_window_trim(struct step_ctx *t);
/* Returns the highest log index at which this replica may currently store an entry. */
uint64_t log_window_limit(const struct paxos *px);
bool entry_well_formed(const struct paxos_entry *e);

/* ---- election.c: leader election, resignation and leadership transfer ---- */
bool election_permits(const struct paxos *px, uint16_t candidate, paxos_ballot released,
                      uint64_t now);
void election_follow(struct step_ctx *t, const struct paxos_message *m, paxos_ballot ballot);
void election_promise(struct step_ctx *t, paxos_ballot ballot);
void election_leaderless(struct step_ctx *t, uint64_t delay);
/* Records that no leader is known, and schedules this replica's first attempt to be elected. */
void election_restart(struct step_ctx *t);
void election_send_resigned(struct step_ctx *t, uint64_t after_lsn, paxos_ballot released);
void election_release_old_ballot(struct step_ctx *t, const struct paxos_message *m);
void election_step_down(struct step_ctx *t, bool announce);
void election_reject(struct step_ctx *t, const struct paxos_message *m, uint8_t flags);
void election_prevote(struct step_ctx *t);
void election_prepare(struct step_ctx *t);
void election_on_synced(struct step_ctx *t);
void election_tick(struct step_ctx *t);
void election_on_prevote(struct step_ctx *t, const struct paxos_message *m);
void election_on_prevote_ok(struct step_ctx *t, const struct paxos_message *m);
void election_on_prepare(struct step_ctx *t, const struct paxos_message *m);
void election_on_promise(struct step_ctx *t, const struct paxos_message *m);
void election_on_nack(struct step_ctx *t, const struct paxos_message *m);
void election_on_timeout_now(struct step_ctx *t, const struct paxos_message *m);
void election_on_resigned(struct step_ctx *t, const struct paxos_message *m);
void election_on_transfer(struct step_ctx *t, uint16_t to);
void election_transfer_ready(struct step_ctx *t);
uint64_t election_deadline(const struct paxos *px);

/* ---- accept.c: log replication and commit (Paxos phase 2) ---- */
void leader_begin(struct step_ctx *t);
void leader_propose(struct step_ctx *t, const struct paxos_event *ev);
void leader_on_accepted(struct step_ctx *t, const struct paxos_message *m);
void leader_advance(struct step_ctx *t);
void leader_stream(struct step_ctx *t, int i);
void follower_on_accept(struct step_ctx *t, const struct paxos_message *m);
void follower_on_commit(struct step_ctx *t, const struct paxos_message *m);
void follower_accept_pending(struct step_ctx *t);
void follower_commit(struct step_ctx *t, uint64_t chosen);

/* ---- catchup.c: sending missed log entries to lagging replicas ---- */
void catchup_on_gap(struct step_ctx *t, int i, uint64_t missing);
void catchup_note_chosen(struct step_ctx *t, uint16_t from, uint64_t chosen, bool at_once);
void catchup_on_fetch(struct step_ctx *t, const struct paxos_message *m);
void catchup_on_learn(struct step_ctx *t, const struct paxos_message *m);
void catchup_tick(struct step_ctx *t);
uint64_t catchup_deadline(const struct paxos *px);

/* ---- history.c: noticing a history that differs from the group's ---- */
/* Stops this replica for good. The caller must do nothing more in this step. */
void history_halt(struct step_ctx *t);
void history_note_chosen(struct paxos *px, struct paxos_id id);
/* Call it at the end of each step. */
void history_note_leader(struct step_ctx *t);
/* Adds to an outgoing message what its receiver needs to compare the histories. */
void history_stamp(const struct step_ctx *t, struct paxos_message *m);
/* Returns false if a message must be ignored, because the sender has another history. */
bool history_admits(struct step_ctx *t, const struct paxos_message *m);
/* Replica `from` has chosen an entry with which this replica's history does not continue. */
void history_on_foreign_entry(struct step_ctx *t, uint16_t from);
/* Returns false if `e` would be the next chosen entry, and its leader has proposed it on top of
 * another history. */
bool history_continues_with(const struct paxos *px, const struct paxos_entry *e);
/* Returns a digest of the history up to the chosen position, or 0 if it is unknown. */
uint64_t history_digest(const struct paxos *px);
/* Returns false if a member's digest at `position` differs from that of this leader's log. */
bool history_matches(const struct paxos *px, uint64_t position, uint64_t digest);

/* ---- doubt.c: following a leader after a power cut ---- */
/* Returns true if this replica may answer the leader at `ballot`. Otherwise asks the voters. */
[[nodiscard]] bool doubt_admits(struct step_ctx *t, paxos_ballot ballot);
void doubt_on_report(struct step_ctx *t, const struct paxos_message *m);
/* Makes the leader send an ACCEPT, even if it is idle. */
void doubt_fetch(struct step_ctx *t, uint16_t leader);

/* ---- read.c: linearizable reads, by leader lease or by quorum confirmation ---- */
uint64_t read_support_end(const struct paxos *px);
uint64_t read_contact_end(const struct paxos *px);
void read_request(struct step_ctx *t, uint64_t seq);
void read_start(struct step_ctx *t);
/* Reports the reads up to number `seq` as confirmed, to be served at log index `position`. */
void read_confirm(struct step_ctx *t, uint64_t seq, uint64_t position);
void read_on_confirm(struct step_ctx *t, const struct paxos_message *m);
void read_on_confirmed(struct step_ctx *t, const struct paxos_message *m);
void read_tick(struct step_ctx *t);
uint64_t read_deadline(const struct paxos *px);

#endif
