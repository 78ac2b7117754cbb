/* Declarations shared within src/paxos. Outside it, only tests and the model checker include this
 * header. Rule numbers such as P6 refer to docs/internals/paxos.md.
 *
 * The log window is a circular buffer with the recent part of the acceptor's log:
 *
 *      floor            chosen               streamed              last
 *        |  retained for  |  accepted at       |  accepted at older  |
 *        |  lagging peers |  `followed_ballot` |  ballots            |
 *
 * - Positions in (floor, chosen] are chosen and have been passed to the caller. Only a leader
 *   retains them; on a follower, floor equals chosen.
 * - Positions in (chosen, streamed] were accepted in order at `followed_ballot`, so a COMMIT of
 *   that ballot covers them.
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
    /* An entry that is not accepted yet: it arrived out of order (follower) or in a PROMISE
     * (candidate). */
    struct paxos_entry pending;
    uint64_t lsn; /* append number of `entry`; 0 if it was restored from disk */
};

/* The leader's view of one member's replication progress. paxos.peer is indexed like the
 * configuration's members. */
struct paxos_peer {
    /* The peer has all entries up to here on disk, accepted at this ballot or chosen. */
    uint64_t match;
    uint64_t next;   /* next position to send at this ballot */
    uint64_t chosen; /* the chosen position that the peer last reported */
    /* The lease mark (lease.h) that the peer sent while it had promised this ballot. */
    uint64_t mark;
    uint64_t resend_at;   /* when to probe the peer if it still lags */
    uint64_t resend_wait; /* current back-off between probes, in ns */
    /* Start of the last repaired gap, which is not repaired again before resend_at. */
    uint64_t repaired;
    bool marked; /* `mark` is known at this ballot */
    bool paused; /* no entries are streamed: the peer is far behind or unreachable */
    bool live;   /* the peer's node has been in contact recently */
};

/* A leader's transfer of its leadership to another replica. */
struct paxos_transfer {
    uint16_t to;         /* target replica; 0 if no transfer is in progress */
    bool lease_released; /* this ballot's lease was released for a transfer */
    uint64_t until;
};

/* Quorum reads (read.c). One confirmation round runs at a time. */
struct paxos_read_state {
    uint64_t round; /* current round number; replies to other rounds are ignored */
    bool round_open;
    uint8_t confirms;
    uint64_t round_seq; /* highest read sequence number that this round confirms */
    uint64_t round_position;
    uint64_t round_started;
    uint64_t round_resend_at;
    uint64_t requested; /* highest read sequence number requested so far */
    uint64_t done;
};

struct paxos {
    struct paxos_options opt;
    struct paxos_cell *window;
    uint32_t capacity;
    int8_t self;  /* this replica's index in the configuration; -1 if not a member */
    uint8_t role; /* enum paxos_role */
    bool started;
    /* A snapshot is replacing the state. No entry is reported as chosen meanwhile. */
    bool installing;
    /* The configuration has changed, and the role has not been adjusted yet. */
    bool config_switched;
    /* When this non-voter next reminds the voters of the configuration (P18); 0 for never. */
    uint64_t remind_at;
    uint64_t remind_wait;

    /* Acceptor and learner state. */
    paxos_ballot promised;
    uint64_t floor, chosen, streamed, last;
    paxos_ballot followed_ballot;
    struct paxos_id last_valid;
    uint64_t lsn, synced;
    /* During recovery, the highest position known to be chosen. Afterwards, the last chosen
     * position written to the log as a hint. */
    uint64_t chosen_hint;
    uint64_t known_chosen; /* highest position that any replica has reported as chosen */
    /* Highest position that the leader of followed_ballot has reported as chosen. It covers only
     * entries accepted at that ballot. */
    uint64_t leader_chosen;
    /* When to fetch the entries between `chosen` and `known_chosen`; 0 if no fetch is scheduled. */
    uint64_t fetch_at;
    uint16_t fetch_from;
    uint16_t leader; /* replica id of the known leader, or 0 */
    uint64_t leader_since;

    /* Candidate state. */
    paxos_ballot prevote_ballot; /* the ballot proposed in the current pre-vote */
    /* The ballot of this replica's last PREPARE. It is active only in the roles CANDIDATE and
     * LEADER. */
    paxos_ballot ballot;
    paxos_ballot highest_seen; /* highest ballot seen in any message */
    paxos_ballot released;     /* another replica's ballot that is known to be released */
    uint64_t promise_lsn;      /* append number of the candidate's own promise */
    uint64_t campaign_at;      /* when to campaign if there is still no leader; UINT64_MAX: never */
    uint64_t candidate_until;
    uint64_t vote_resend_at; /* when to resend PREVOTE or PREPARE */
    uint32_t attempts;
    uint8_t votes; /* bit i is set if member i granted its vote */

    /* Leader state. */
    bool serving;
    uint64_t barrier; /* the leader starts serving once this position is chosen */
    /* Position of this ballot's unchosen CONFIG entry, or 0. The leader proposes nothing after it,
     * so `streamed` ends there (P14). */
    uint64_t config_at;
    struct paxos_id chain;   /* the entry that will be the base of the next DATA proposal */
    uint64_t inflight_bytes; /* size of the values in (chosen, last] */
    uint64_t retained_bytes; /* size of the values in (floor, chosen] */
    uint64_t quorum_at;      /* when a quorum was last known to support this leader */
    uint64_t checked_at;     /* when that support was last checked */
    uint64_t busy_at;        /* when an entry was last chosen */
    struct paxos_transfer transfer;

    struct paxos_read_state read;

    struct paxos_peer peer[PAXOS_MEMBERS_MAX];
    struct paxos_stats stats;
};

/* The context of one paxos_step call: the state machine, the receiver of its effects, and the
 * event's time and random bits. */
struct step_ctx {
    struct paxos *px;
    const struct paxos_sink *sink;
    uint64_t now;
    uint64_t random;
};

/* ---- paxos.c ---- */
void paxos_emit(struct step_ctx *t, struct paxos_effect fx);
void paxos_send(struct step_ctx *t, uint16_t to, uint64_t after_lsn, struct paxos_message m);
uint64_t paxos_random(struct step_ctx *t, uint64_t bound);
void paxos_append_promise(struct step_ctx *t, paxos_ballot ballot);
/* Returns the append number that must be durable before a reply is sent: the latest append, or 0 if
 * all appends are already on disk. */
uint64_t paxos_reply_lsn(const struct paxos *px);

/* ---- config.c ---- */
/* Returns the replica's index in the configuration, or -1 if it is not a member. */
int paxos_member_of(const struct paxos *px, uint16_t replica);
/* Returns the node of a replica, or 0 if it is not a member. */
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

/* ---- log_window.c ---- */
struct paxos_cell *log_window_at(const struct paxos *px, uint64_t position);
/* Returns the entry accepted at `position`, or NULL if the log window has none. */
struct paxos_entry *log_window_entry(const struct paxos *px, uint64_t position);
/* Makes space for `position` in the log window, dropping retained chosen entries if needed. Returns
 * false if it does not fit. */
bool log_window_reserve(struct step_ctx *t, uint64_t position);
void log_window_release(struct step_ctx *t, void *value);
/* Accepts entry `e` at its ballot and takes ownership of its value. Replaces any entry at that
 * position, and emits a log append whose record also carries `chosen` as a recovery hint. */
void log_window_accept(struct step_ctx *t, struct paxos_entry *e, uint64_t chosen);
/* Stores `e` as the pending (not yet accepted) entry at its position, unless one with the same or a
 * higher ballot is already there. */
void log_window_set_pending(struct step_ctx *t, struct paxos_entry *e);
void log_window_clear_pending(struct step_ctx *t);
/* Marks the accepted entry at position chosen + 1 as chosen, and emits PAXOS_FX_CHOSEN. */
void log_window_choose(struct step_ctx *t);
/* Drops retained chosen entries that no reachable peer needs, or that exceed the retention
 * limits. */
void log_window_trim(struct step_ctx *t);
/* Returns the highest position that may currently be accepted. */
uint64_t log_window_limit(const struct paxos *px);
bool entry_well_formed(const struct paxos_entry *e);

/* ---- election.c ---- */
bool election_permits(const struct paxos *px, uint16_t candidate, paxos_ballot released,
                      uint64_t now);
void election_follow(struct step_ctx *t, const struct paxos_message *m, paxos_ballot ballot);
void election_promise(struct step_ctx *t, paxos_ballot ballot);
void election_leaderless(struct step_ctx *t, uint64_t delay);
/* Records that no leader is known, and schedules a first campaign. */
void election_restart(struct step_ctx *t);
void election_send_resigned(struct step_ctx *t, uint64_t after_lsn, paxos_ballot released);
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

/* ---- accept.c ---- */
void leader_begin(struct step_ctx *t);
void leader_propose(struct step_ctx *t, const struct paxos_event *ev);
void leader_on_accepted(struct step_ctx *t, const struct paxos_message *m);
void leader_advance(struct step_ctx *t);
void leader_stream(struct step_ctx *t, int i);
void follower_on_accept(struct step_ctx *t, const struct paxos_message *m);
void follower_on_commit(struct step_ctx *t, const struct paxos_message *m);
void follower_accept_pending(struct step_ctx *t);
void follower_commit(struct step_ctx *t, uint64_t chosen);

/* ---- catchup.c ---- */
void catchup_on_gap(struct step_ctx *t, int i, uint64_t missing);
void catchup_note_chosen(struct step_ctx *t, uint16_t from, uint64_t chosen, bool at_once);
void catchup_on_fetch(struct step_ctx *t, const struct paxos_message *m);
void catchup_on_learn(struct step_ctx *t, const struct paxos_message *m);
void catchup_tick(struct step_ctx *t);
uint64_t catchup_deadline(const struct paxos *px);

/* ---- read.c ---- */
uint64_t read_support_end(const struct paxos *px);
void read_request(struct step_ctx *t, uint64_t seq);
void read_start(struct step_ctx *t);
void read_on_confirm(struct step_ctx *t, const struct paxos_message *m);
void read_on_confirmed(struct step_ctx *t, const struct paxos_message *m);
void read_tick(struct step_ctx *t);
uint64_t read_deadline(const struct paxos *px);

#endif
