/* Leader election: pre-vote, Paxos phase 1, stepping down and leadership transfer.
 *
 * Phase 1 runs once per leader term and covers all positions above the candidate's chosen position
 * (Lamport, "Paxos Made Simple", section 3). A campaign starts only when the leader's node has
 * stopped sending heartbeats. It begins with a pre-vote, which changes no durable state. Under
 * partial connectivity, both the pre-vote and the quorum check (read.c) are needed. */
#include "paxos/internal.h"

#include <string.h>

#define PREVOTES_BEFORE_LEARNERS 3 /* after this many pre-votes, learners get them too */

/* ---- helpers ---- */

static void role_set(struct step_ctx *t, enum paxos_role role, uint16_t leader)
{
    struct paxos *px = t->px;
    bool same = px->role == role && px->leader == leader;
    px->role = (uint8_t)role;
    px->leader = leader;
    if (!same) paxos_emit(t, (struct paxos_effect){.type = PAXOS_FX_ROLE});
}

/* Returns this replica's last ballot if it neither leads nor campaigns at it, or else 0. Replicas
 * that promised an abandoned ballot need not wait for its lease (P9). */
static paxos_ballot abandoned_ballot(const struct paxos *px)
{
    return px->role == PAXOS_LEADER || px->role == PAXOS_CANDIDATE ? 0 : px->ballot;
}

/* Returns the ballot for a message's `released` field: the promised ballot if it is known to be
 * released, or else this replica's own abandoned ballot, which others may have promised. */
static paxos_ballot released_ballot(const struct paxos *px)
{
    return px->released && px->released == px->promised ? px->released : abandoned_ballot(px);
}

/* Returns true if no lease prevents a promise to `candidate`. Only a promise to another replica can
 * prevent it, and only while that replica may still hold a lease that depends on it (P8). If that
 * replica is not a voter, only the wait after a restart applies, because this replica may have
 * forgotten a configuration in which it was one (P17). */
bool election_permits(const struct paxos *px, uint16_t candidate, paxos_ballot released,
                      uint64_t now)
{
    uint16_t holder = paxos_ballot_replica(px->promised);
    uint16_t node = paxos_lease_holder(px, holder);
    if (px->promised == 0) return true;
    if (holder == candidate || holder == px->opt.replica) return true;
    if (px->promised == released || px->promised == px->released) return true;
    return lease_allows(px->opt.leases, node, now);
}

static bool leader_alive(const struct paxos *px, uint64_t now)
{
    if (px->leader == 0) return false;
    return !lease_suspects(px->opt.leases, paxos_node_of(px, px->leader),
                           px->opt.election_timeout_ns, px->leader_since, now);
}

/* Returns false if the message predates the sender's resignation from `ballot` or its removal from
 * the voters. */
static bool sender_may_lead(const struct paxos *px, const struct paxos_message *m,
                            paxos_ballot ballot)
{
    if (ballot == px->released) return false;
    return paxos_lease_holder(px, m->from) || m->config > px->opt.config_id.position;
}

/* Recognizes the sender as the leader at `ballot`, and cancels any campaign. */
void election_follow(struct step_ctx *t, const struct paxos_message *m, paxos_ballot ballot)
{
    struct paxos *px = t->px;
    uint16_t leader = m->from;
    ASSERT(leader != px->opt.replica && ballot >= px->promised);
    if (!sender_may_lead(px, m, ballot)) return;

    if (px->role != PAXOS_FOLLOWER) election_step_down(t, false);
    /* Heartbeats of a leader outside the configuration are not monitored, so its messages count as
     * signs of life. */
    if (px->leader != leader || paxos_member_of(px, leader) < 0) px->leader_since = t->now;
    px->campaign_at = UINT64_MAX;
    px->attempts = 0;
    /* Only an ACCEPT shows where the leader's log ends, and an idle leader sends none (P22). */
    if (px->doubt_until && px->leader != leader && m->type != PAXOS_ACCEPT) doubt_fetch(t, leader);
    role_set(t, PAXOS_FOLLOWER, leader);
}

/* Records that no leader is known. A voter campaigns after `delay` ns unless another replica does
 * so first. A non-voter starts reminding the voters of the configuration (P18). */
void election_leaderless(struct step_ctx *t, uint64_t delay)
{
    struct paxos *px = t->px;
    ASSERT(px->role == PAXOS_FOLLOWER);
    role_set(t, PAXOS_FOLLOWER, 0);
    px->campaign_at = t->now + delay;
    if (!paxos_is_voter(px) && !px->remind_wait) config_remind(t, px->opt.election_timeout_ns);
}

/* Returns the number of voters that precede this replica in the member list and will probably
 * campaign. A node that failed together with the leader may not be suspected yet, so half the
 * timeout applies here. */
static uint64_t earlier_candidates(const struct paxos *px, uint64_t now)
{
    uint64_t count = 0;
    for (int i = 0; i < px->self; i++) {
        const struct paxos_member *m = &px->opt.config.member[i];
        uint64_t last_at = lease_peer_of(px->opt.leases, m->node)->heartbeat_at;
        count += m->role == PAXOS_VOTER && m->replica != px->leader &&
                 now < last_at + px->opt.election_timeout_ns / 2;
    }
    return count;
}

/* Staggers the first campaign by member index, so that there is usually a single candidate. Retries
 * use random back-off. */
static uint64_t first_delay(struct step_ctx *t)
{
    uint64_t unit = t->px->opt.election_timeout_ns / 8;
    uint64_t rank = t->px->self < 0 ? 0 : (uint64_t)t->px->self;
    uint64_t distance = earlier_candidates(t->px, t->now) * paxos_quorum_rtt(t->px, t->now);
    return rank * unit + distance + paxos_random(t, unit / 2);
}

void election_restart(struct step_ctx *t)
{
    election_leaderless(t, first_delay(t));
}

static uint64_t retry_delay(struct step_ctx *t)
{
    uint64_t timeout = t->px->opt.election_timeout_ns;
    uint64_t spread = timeout / 4 * (t->px->attempts < 4 ? t->px->attempts + 1 : 4);
    return timeout / 8 + paxos_random(t, spread + 2 * paxos_quorum_rtt(t->px, t->now));
}

/* Returns the time at which the current pre-vote or phase 1 fails. It is computed at each check,
 * because the first campaign may start before any round trip has been measured. A first attempt
 * waits for the nearest majority. Later ones wait for all, because a near member may not vote. So
 * does a transfer, which has no pre-vote and is not counted as an attempt. */
static uint64_t campaign_end(const struct paxos *px, uint64_t now)
{
    uint64_t rtt = px->attempts != 1 ? distance_farthest_rtt(px, now) : paxos_quorum_rtt(px, now);
    return px->candidate_until + 2 * rtt + px->opt.leases->slowness_ns;
}

/* Sends RESIGNED to all members. Only a leader that is stepping down reports its chosen position.
 * Entries that it learned later as a follower may differ from those that others accepted at its old
 * ballot. */
void election_send_resigned(struct step_ctx *t, uint64_t after_lsn, paxos_ballot released)
{
    const struct paxos *px = t->px;
    struct paxos_message m = {.type = PAXOS_RESIGNED,
                              .ballot = px->ballot,
                              .released = released,
                              .chosen =
                                  released && !MUTANT(resign_with_later_chosen) ? 0 : px->chosen};
    for (int i = 0; i < px->opt.config.count; i++)
        if (i != px->self) paxos_send(t, px->opt.config.member[i].replica, after_lsn, m);
}

/* A pre-vote or a rejection may show that its sender is still bound by an old ballot of this
 * replica. The `released` field has room for one ballot only, so if that field does not cover the
 * old ballot, RESIGNED releases it (P9). Otherwise this node's heartbeats would renew the lease,
 * and the sender could never vote for another candidate. */
void election_release_old_ballot(struct step_ctx *t, const struct paxos_message *m)
{
    const struct paxos *px = t->px;
    paxos_ballot old = m->promised, reported = released_ballot(px);
    if (m->type != PAXOS_PREVOTE && m->type != PAXOS_NACK) return;
    if (px->role == PAXOS_LEADER || px->role == PAXOS_CANDIDATE) return;
    if (paxos_ballot_replica(old) != px->opt.replica || old >= px->promised) return;
    if (m->released == old || MUTANT(old_ballot_never_released)) return;
    if (paxos_ballot_replica(reported) == px->opt.replica && reported >= old) return;
    paxos_send(t, m->from, paxos_reply_lsn(px),
               (struct paxos_message){.type = PAXOS_RESIGNED, .ballot = old, .released = old});
}

/* Returns to the follower role. If `announce` is set, a leader or candidate notifies the other
 * members that its ballot is released. */
void election_step_down(struct step_ctx *t, bool announce)
{
    struct paxos *px = t->px;
    enum paxos_role was = paxos_role(px);
    ASSERT(was != PAXOS_FOLLOWER);

    if (was == PAXOS_LEADER)
        paxos_emit(t, (struct paxos_effect){.type = PAXOS_FX_DROPPED, .position = px->chosen + 1});
    px->serving = false;
    px->read.round_open = false;
    px->read.done = px->read.requested;
    px->transfer.to = 0;
    px->config_at = 0;
    px->votes = px->read.confirms = 0;
    role_set(t, PAXOS_FOLLOWER, 0);
    log_window_clear_pending(t);
    log_window_trim(t); /* followers keep no chosen entries in memory */
    if (was != PAXOS_PRECANDIDATE && announce) election_send_resigned(t, 0, 0);
    /* A former leader waits longer, so that other replicas campaign first. */
    uint64_t timeout = px->opt.election_timeout_ns + paxos_quorum_rtt(px, t->now);
    px->campaign_at =
        t->now + (was == PAXOS_LEADER ? 2 * timeout + paxos_random(t, timeout) : retry_delay(t));
    ASSERT(px->role == PAXOS_FOLLOWER && px->floor == px->chosen);
}

/* Promises `ballot`. Replies wait for paxos_reply_lsn, so the promise is durable before any peer
 * learns of it (P2).
 *
 * If the previous leader released its ballot, the lease mark stays unchanged, because that leader
 * no longer relies on this group's lease. Otherwise every leadership transfer would suspend the
 * leases of all its other groups (L3). */
void election_promise(struct step_ctx *t, paxos_ballot ballot)
{
    struct paxos *px = t->px;
    ASSERT(ballot > px->promised);
    uint16_t holder = paxos_lease_holder(px, paxos_ballot_replica(px->promised));
    uint16_t winner = paxos_node_of(px, paxos_ballot_replica(ballot));
    bool taken = px->promised && holder != winner && px->promised != px->released;
    if (taken) lease_note_group_taken(px->opt.leases, holder);
    paxos_append_promise(t, ballot);
}

/* ---- candidate ---- */

static void request_votes(struct step_ctx *t)
{
    struct paxos *px = t->px;
    bool pre = px->role == PAXOS_PRECANDIDATE;
    struct paxos_message m = {.type = pre ? PAXOS_PREVOTE : PAXOS_PREPARE,
                              .ballot = pre ? px->prevote_ballot : px->ballot,
                              .promised = px->promised,
                              .released = pre ? released_ballot(px) : px->released,
                              .position = px->chosen,
                              .chosen = px->chosen};
    /* After repeated failures, include learners: one may have gained a vote in a newer
     * configuration, as a member that never campaigns itself. */
    bool include_learners = !paxos_may_lead(px) || (pre && px->attempts > PREVOTES_BEFORE_LEARNERS);
    for (int i = 0; i < px->opt.config.count; i++)
        if (i != px->self && !(px->votes >> i & 1) &&
            (paxos_member_votes(px, i) || include_learners))
            paxos_send(t, px->opt.config.member[i].replica, pre ? 0 : paxos_reply_lsn(px), m);
    /* Pre-votes are small, and poll for the end of a lease. A promise may carry many entries. */
    uint64_t wait = px->opt.election_timeout_ns / 8 + (pre ? 0 : paxos_quorum_rtt(px, t->now));
    uint64_t end = campaign_end(px, t->now);
    px->vote_resend_at = t->now + wait < end ? t->now + wait : end;
}

/* Returns a ballot above all known ballots, including the one that proposed the current
 * configuration, because that leader continued without a new phase 1 (P15). */
static paxos_ballot next_ballot(const struct paxos *px)
{
    paxos_ballot top = px->promised > px->highest_seen ? px->promised : px->highest_seen;
    if (px->ballot > top) top = px->ballot;
    if (px->opt.config_id.origin > top && !MUTANT(low_ballot)) top = px->opt.config_id.origin;
    uint64_t round = paxos_ballot_round(top);
    if (round < px->opt.round_start) round = px->opt.round_start;
    return paxos_ballot_make(round + 1, px->opt.replica);
}

static uint8_t doubt_flag(const struct step_ctx *t)
{
    return t->now < t->px->doubt_until && !MUTANT(doubt_ignored) ? PAXOS_F_DOUBT : 0;
}

static void count_vote(struct paxos *px, int i, uint8_t flags)
{
    px->votes |= (uint8_t)(1u << i);
    px->doubts &= (uint8_t) ~(1u << i);
    if (flags & PAXOS_F_DOUBT) px->doubts |= (uint8_t)(1u << i);
}

/* An absent voter may have the last copy of an entry that a doubting one has forgotten (P22). */
static bool has_prepare_quorum(const struct paxos *px)
{
    return paxos_count_votes(px, px->votes & ~px->doubts) >=
               paxos_quorum_prepare(&px->opt.config) ||
           paxos_count_votes(px, px->votes) == paxos_count_votes(px, UINT8_MAX);
}

/* A replica whose log is behind its own configuration cannot vote for itself. It still sends
 * pre-votes, because the rejections show which peer has the missing entries. */
static bool may_vote_for_self(struct step_ctx *t)
{
    return paxos_may_lead(t->px) && election_permits(t->px, t->px->opt.replica, 0, t->now);
}

/* Starts a pre-vote: checks whether a quorum, including this replica, would promise a new ballot.
 * Changes no durable state. */
void election_prevote(struct step_ctx *t)
{
    struct paxos *px = t->px;
    ASSERT(px->role == PAXOS_FOLLOWER || px->role == PAXOS_PRECANDIDATE);
    ASSERT(paxos_may_campaign(px));

    if (paxos_is_sole_voter(px) && paxos_may_lead(px)) {
        election_prepare(t);
        return;
    }
    px->prevote_ballot = next_ballot(px);
    px->attempts += 1;
    /* Send the pre-vote even if a lease prevents this replica's own vote, because the replies may
     * report that the lease was released. */
    px->votes = (uint8_t)(may_vote_for_self(t) << px->self);
    role_set(t, PAXOS_PRECANDIDATE, 0);
    px->candidate_until =
        t->now + px->opt.election_timeout_ns / 2 + paxos_random(t, px->opt.election_timeout_ns / 2);
    request_votes(t);
}

/* Starts phase 1a. PREPARE is sent only after this replica's own promise is durable, so the ballot
 * is never reused after a restart (P3). */
void election_prepare(struct step_ctx *t)
{
    struct paxos *px = t->px;
    ASSERT(px->role != PAXOS_LEADER && paxos_may_lead(px));

    px->ballot = next_ballot(px);
    px->votes = 0;
    px->stats.campaigns += 1;
    log_window_clear_pending(t);
    if (MUTANT(reuse_ballot))
        px->promised = px->highest_seen = px->ballot;
    else
        election_promise(t, px->ballot);
    role_set(t, PAXOS_CANDIDATE, 0);
    px->candidate_until =
        t->now + px->opt.election_timeout_ns / 2 + paxos_random(t, px->opt.election_timeout_ns / 2);
    request_votes(t);
    election_on_synced(t);
}

/* Counts the candidate's own vote once its promise is durable. */
void election_on_synced(struct step_ctx *t)
{
    struct paxos *px = t->px;
    if (px->role != PAXOS_CANDIDATE || px->synced < px->promise_lsn) return;
    count_vote(px, px->self, doubt_flag(t));
    if (has_prepare_quorum(px)) leader_begin(t);
}

void election_on_prevote_ok(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    if (px->role != PAXOS_PRECANDIDATE || m->ballot != px->prevote_ballot) return;

    count_vote(px, paxos_member_of(px, m->from), m->flags);
    /* Re-evaluate this replica's own vote each time, because a lease may have expired, been
     * released or been renewed. */
    uint8_t mine = (uint8_t)(1u << px->self);
    if (may_vote_for_self(t))
        count_vote(px, px->self, doubt_flag(t));
    else
        px->votes = (uint8_t)(px->votes & ~mine);
    if (has_prepare_quorum(px) && px->votes & mine) election_prepare(t);
}

/* Handles PROMISE (phase 1b). For each position, keeps the entry with the highest ballot in the
 * quorum (P4). Such entries are stored as `pending`, because this replica has not accepted them
 * yet. */
void election_on_promise(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    if (px->role != PAXOS_CANDIDATE || m->ballot != px->ballot) {
        px->stats.stale += 1;
        return;
    }
    int i = paxos_member_of(px, m->from);
    for (uint32_t k = 0; k < m->entry_count; k++) {
        const struct paxos_entry *e = &m->entries[k];
        if (e->ballot >= px->ballot ||
            (e->position > px->chosen && e->position > log_window_limit(px))) {
            px->stats.malformed += 1;
            return;
        }
        if (e->position > px->chosen && !log_window_reserve(t, e->position))
            return; /* a promise counts only if all its entries fit */
    }
    for (uint32_t k = 0; k < m->entry_count && !MUTANT(noop_over_accepted); k++)
        if (m->entries[k].position > px->chosen) log_window_set_pending(t, &m->entries[k]);

    count_vote(px, i, m->flags);
    px->peer[i].mark = m->mark;
    px->peer[i].marked = true;
    px->peer[i].chosen = m->chosen;
    if (has_prepare_quorum(px)) leader_begin(t);
}

/* Handles a NACK during a campaign. The cause is a higher ballot, a lease, or this replica being
 * behind. */
static void candidate_rejected(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    bool pre = px->role == PAXOS_PRECANDIDATE;
    if (m->ballot != (pre ? px->prevote_ballot : px->ballot)) return;

    if (m->flags & PAXOS_F_BEHIND) {
        /* Under partial connectivity, the only replica that can reach a quorum may be behind a
         * neighbour. It fetches the missing entries and then campaigns again. */
        catchup_note_chosen(t, m->from, m->position, true);
        if (px->known_chosen > px->chosen) election_step_down(t, false);
    } else if (m->flags & PAXOS_F_LEADER && pre && m->promised >= px->promised &&
               paxos_ballot_replica(m->promised) == m->from) {
        catchup_note_chosen(t, m->from, m->position, true);
        election_follow(t, m, m->promised);
    } else if (m->promised > m->ballot) {
        election_step_down(t, !pre);
    }
    /* If a lease caused the rejection, the other members may still form a quorum. Otherwise the
     * campaign times out at candidate_until. */
}

/* Called when a member has promised a higher ballot, perhaps in a failed campaign, and therefore
 * rejects this leader's entries. Starts phase 1 at once with a still higher ballot, because no
 * other candidate is known. */
static void campaign_with_higher_ballot(struct step_ctx *t)
{
    election_step_down(t, false);
    election_prepare(t);
}

void election_on_nack(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    if (px->role == PAXOS_PRECANDIDATE || px->role == PAXOS_CANDIDATE) {
        candidate_rejected(t, m);
        return;
    }
    int i = paxos_member_of(px, m->from);
    if (px->role != PAXOS_LEADER || m->ballot != px->ballot) return;
    if (m->flags & PAXOS_F_BEHIND && m->config > px->opt.config_id.position) {
        /* The group has a newer configuration, which may exclude this replica. */
        election_step_down(t, true);
        catchup_note_chosen(t, m->from, m->position, true);
    } else if (i < 0) {
        px->stats.stale += 1;
    } else if (m->flags & PAXOS_F_GAP) {
        catchup_on_gap(t, i, m->position);
    } else if (m->promised > px->ballot) {
        campaign_with_higher_ballot(t);
    }
}

/* ---- acceptor ---- */

void election_reject(struct step_ctx *t, const struct paxos_message *m, uint8_t flags)
{
    const struct paxos *px = t->px;
    if (px->role == PAXOS_LEADER) flags |= PAXOS_F_LEADER;
    paxos_send(t, m->from, paxos_reply_lsn(px),
               (struct paxos_message){.type = PAXOS_NACK,
                                      .flags = flags | doubt_flag(t),
                                      .ballot = m->ballot,
                                      .promised = px->promised,
                                      .position = px->chosen,
                                      .chosen = px->chosen,
                                      .released = released_ballot(px)});
}

/* A former leader lets others campaign first. A candidate that is behind may need a snapshot,
 * however, which only a leader sends. It gets a short time to catch up. */
static void reject_as_behind(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    uint64_t at = t->now + px->opt.election_timeout_ns / 2 + 4 * distance_rtt(px, m->from);
    bool was_last = px->role == PAXOS_FOLLOWER && !px->leader && px->promised == px->ballot;
    if (was_last && at < px->campaign_at && !MUTANT(former_leader_awaits_laggard))
        px->campaign_at = at;
    election_reject(t, m, PAXOS_F_BEHIND);
}

void election_on_prevote(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    if (px->leader == m->from && px->role == PAXOS_FOLLOWER)
        election_leaderless(t, px->opt.election_timeout_ns + 2 * distance_rtt(px, m->from));

    if (px->role == PAXOS_LEADER && m->promised > px->ballot)
        campaign_with_higher_ballot(t);
    else if (px->role == PAXOS_LEADER)
        election_reject(t, m, PAXOS_F_LEASE);
    else if (m->position < px->chosen)
        reject_as_behind(t, m);
    else if (leader_alive(px, t->now) || !election_permits(px, m->from, 0, t->now))
        election_reject(t, m, PAXOS_F_LEASE);
    else if (m->ballot <= px->promised)
        election_reject(t, m, 0);
    else
        paxos_send(
            t, m->from, 0,
            (struct paxos_message){.type = PAXOS_PREVOTE_OK,
                                   .flags = doubt_flag(t),
                                   .ballot = m->ballot,
                                   .promised = px->doubt_until ? px->highest_seen : px->promised,
                                   .chosen = px->chosen,
                                   .released = released_ballot(px)});
}

static void promise_send(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    struct paxos_entry entries[PAXOS_ENTRIES_MAX];
    uint32_t count = 0;
    for (uint64_t p = px->chosen + 1; p <= px->last; p++) {
        if (p <= m->position) continue;
        ASSERT(count < PAXOS_ENTRIES_MAX);
        entries[count++] = *log_window_entry(px, p);
    }
    paxos_send(t, m->from, paxos_reply_lsn(px),
               (struct paxos_message){.type = PAXOS_PROMISE,
                                      .flags = doubt_flag(t),
                                      .ballot = m->ballot,
                                      .chosen = px->chosen,
                                      .mark = paxos_mark_for(px, m->from),
                                      .entry_count = count,
                                      .entries = entries});
}

/* Handles PREPARE (phase 1a). The acceptor promises to accept nothing below the ballot (P1). It
 * rejects the request if a lease that depends on it may still be in use (P8). It also rejects a
 * candidate that lacks chosen entries, because their values are no longer in memory here. */
void election_on_prepare(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    if (paxos_ballot_replica(m->ballot) != m->from) {
        px->stats.malformed += 1;
        return;
    }
    if (m->ballot > px->highest_seen) px->highest_seen = m->ballot;
    if (m->ballot < px->promised)
        election_reject(t, m, 0);
    else if (m->position < px->chosen)
        election_reject(t, m, PAXOS_F_BEHIND);
    else if (m->ballot == px->promised)
        promise_send(t, m);
    else if (!election_permits(px, m->from, m->released, t->now))
        election_reject(t, m, PAXOS_F_LEASE);
    else {
        /* Members that promised this replica's ballot reject the new candidate until they learn of
         * its release. Waiting for the next campaign would cost several round trips. */
        bool announce = px->role == PAXOS_CANDIDATE && distance_farthest_rtt(px, t->now);
        uint64_t rtt = distance_rtt(px, m->from) + paxos_quorum_rtt(px, t->now);
        if (px->role != PAXOS_FOLLOWER) election_step_down(t, announce);
        election_promise(t, m->ballot);
        election_leaderless(t, px->opt.election_timeout_ns + rtt + px->opt.leases->slowness_ns +
                                   paxos_random(t, px->opt.election_timeout_ns));
        promise_send(t, m);
    }
}

/* ---- leadership transfer and resignation ---- */

/* Returns the time at which a step of a leadership transfer fails if it starts now. */
static uint64_t transfer_end(const struct step_ctx *t)
{
    const struct paxos *px = t->px;
    return t->now + px->opt.election_timeout_ns + 2 * distance_rtt(px, px->transfer.to) +
           paxos_quorum_rtt(px, t->now) + px->opt.leases->slowness_ns;
}

/* Starts a leadership transfer. The leader waits until all its entries are chosen and the target
 * has them, then releases its lease, and only then sends TIMEOUT_NOW. */
void election_on_transfer(struct step_ctx *t, uint16_t to)
{
    struct paxos *px = t->px;
    int i = paxos_member_of(px, to);
    if (!paxos_serving(px) || px->transfer.to || px->config_at || i < 0 || i == px->self ||
        px->opt.config.member[i].role != PAXOS_VOTER)
        return;
    px->transfer.to = to;
    px->transfer.until = transfer_end(t);
    election_transfer_ready(t);
}

void election_transfer_ready(struct step_ctx *t)
{
    struct paxos *px = t->px;
    if (px->role != PAXOS_LEADER || !px->transfer.to || px->transfer.lease_released) return;
    int i = paxos_member_of(px, px->transfer.to);
    if (px->chosen < px->streamed || px->peer[i].match < px->streamed) return;

    px->transfer.lease_released = true;
    px->transfer.until = transfer_end(t);
    paxos_send(t, px->transfer.to, 0,
               (struct paxos_message){.type = PAXOS_TIMEOUT_NOW,
                                      .ballot = px->ballot,
                                      .released = px->ballot,
                                      .chosen = px->chosen});
}

void election_on_timeout_now(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    if (paxos_ballot_replica(m->ballot) != m->from || m->ballot != px->promised ||
        px->role != PAXOS_FOLLOWER || !paxos_may_campaign(px)) {
        px->stats.stale += 1;
        return;
    }
    px->released = m->ballot;
    election_leaderless(t, 0);
    /* The old leader's chosen entries are already accepted here at its ballot, so no fetch is
     * needed. */
    if (px->followed_ballot == m->ballot) follower_commit(t, m->chosen);
    if (paxos_may_lead(px) && !px->config_switched) election_prepare(t);
}

void election_on_resigned(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    if (paxos_ballot_replica(m->ballot) != m->from) {
        px->stats.malformed += 1;
        return;
    }
    if (m->ballot == px->promised) px->released = m->ballot;
    if (px->followed_ballot == m->ballot) follower_commit(t, m->chosen);
    if (px->role == PAXOS_FOLLOWER && (px->leader == m->from || px->leader == 0) &&
        m->ballot >= px->promised) {
        /* RESIGNED may be repeated; never postpone a campaign because of it. */
        uint64_t due = px->leader ? UINT64_MAX : px->campaign_at;
        election_restart(t);
        if (due < px->campaign_at) px->campaign_at = due;
    }
    catchup_note_chosen(t, m->from, m->chosen, px->followed_ballot != m->ballot);
}

/* Handles a transfer that timed out. A leader that has already released its lease needs a new
 * ballot to regain it, because other replicas may know that the old ballot is released. */
static void transfer_tick(struct step_ctx *t)
{
    struct paxos *px = t->px;
    if (!px->transfer.to || t->now < px->transfer.until) return;
    px->transfer.to = 0;
    if (!px->transfer.lease_released) return; /* the target never caught up; keep leading */
    election_step_down(t, false);
    election_prepare(t);
}

void election_tick(struct step_ctx *t)
{
    struct paxos *px = t->px;
    switch (px->role) {
    case PAXOS_LEADER: transfer_tick(t); break;
    case PAXOS_FOLLOWER:
        if (px->leader && !leader_alive(px, t->now)) election_restart(t);
        if (px->leader == 0 && t->now >= px->campaign_at && paxos_may_campaign(px))
            election_prevote(t);
        break;
    default:
        if (t->now >= campaign_end(px, t->now))
            election_step_down(t, true);
        else if (t->now >= px->vote_resend_at)
            request_votes(t);
    }
}

uint64_t election_deadline(const struct paxos *px)
{
    if (px->role == PAXOS_LEADER) return px->transfer.to ? px->transfer.until : UINT64_MAX;
    if (px->role != PAXOS_FOLLOWER) return px->vote_resend_at;
    if (px->leader == 0) return paxos_may_campaign(px) ? px->campaign_at : UINT64_MAX;
    return 1 + lease_suspected_after(px->opt.leases, paxos_node_of(px, px->leader),
                                     px->opt.election_timeout_ns, px->leader_since);
}
