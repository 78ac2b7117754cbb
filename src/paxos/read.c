/* Linearizable reads without a log entry of their own. A quorum confirms them in one of the three
 * ways of rule P24: by a round (ReadIndex; Ongaro 2014, section 6.4), by a later entry, or by the
 * promise of the member that has sent the read. A lease can replace the confirmation.
 *
 * One round serves all reads that arrived before it began; later reads wait for the next round.
 * This file only computes when a lease ends. The caller compares that time with a clock value taken
 * after the read. */
#include "paxos/internal.h"

/* Returns the time until which a quorum supports this leader's lease. The leader's own support
 * never expires (P8, L3). */
uint64_t read_support_end(const struct paxos *px)
{
    uint64_t end[PAXOS_MEMBERS_MAX];
    ASSERT(px->role == PAXOS_LEADER);
    for (int i = 0; i < px->opt.config.count; i++) {
        const struct paxos_peer *peer = &px->peer[i];
        if (i == px->self)
            end[i] = UINT64_MAX;
        else
            end[i] = peer->marked ? lease_supported_until(px->opt.leases,
                                                          px->opt.config.member[i].node, peer->mark)
                                  : 0;
        uint16_t node = px->opt.config.member[i].node;
        if (MUTANT(unmarked_support) && i != px->self && !peer->marked)
            end[i] = lease_peer_of(px->opt.leases, node)->supported_until;
    }
    uint32_t quorum = paxos_quorum_accept(&px->opt.config);
    if (MUTANT(lease_minority)) quorum -= 1;
    return paxos_quorum_value(&px->opt.config, end, quorum);
}

/* Returns the time until which heartbeat replies show that a quorum still follows this leader. A
 * distant quorum does that although each of its leases has expired when the reply arrives. */
uint64_t read_contact_end(const struct paxos *px)
{
    uint64_t end[PAXOS_MEMBERS_MAX];
    if (MUTANT(quorum_check_needs_lease)) return read_support_end(px);
    for (int i = 0; i < px->opt.config.count; i++) {
        const struct lease_peer *p = lease_peer_of(px->opt.leases, px->opt.config.member[i].node);
        bool follows = px->peer[i].marked && px->peer[i].mark == p->supported_mark;
        end[i] = i == px->self ? UINT64_MAX : follows ? p->contact_until : 0;
    }
    return paxos_quorum_value(&px->opt.config, end, paxos_quorum_accept(&px->opt.config));
}

static void confirm_send(struct step_ctx *t)
{
    struct paxos *px = t->px;
    for (int i = 0; i < px->opt.config.count; i++)
        if (i != px->self && paxos_member_votes(px, i) && !(px->read.confirms >> i & 1))
            paxos_send(t, px->opt.config.member[i].replica, 0,
                       (struct paxos_message){.type = PAXOS_CONFIRM,
                                              .ballot = px->ballot,
                                              .seq = px->read.round,
                                              .chosen = px->chosen});
    px->read.round_resend_at =
        t->now + px->opt.election_timeout_ns / 8 + 2 * paxos_quorum_rtt(px, t->now);
}

void read_confirm(struct step_ctx *t, uint64_t seq, uint64_t position)
{
    if (seq <= t->px->read.done) return;
    t->px->read.done = seq;
    paxos_emit(
        t, (struct paxos_effect){.type = PAXOS_FX_READ_READY, .seq = seq, .position = position});
}

/* The leader has not promised a higher ballot either, so no quorum had when the member reported. */
bool paxos_is_confirmed_by(const struct paxos *px, uint16_t replica, paxos_ballot ballot)
{
    int i = paxos_member_of(px, replica);
    if (!paxos_serving(px) || i < 0 || paxos_shuns(px, replica)) return false;
    if (ballot != px->ballot && !MUTANT(any_promise_confirms)) return false;
    return paxos_count_votes(px, (uint8_t)(1u << px->self | 1u << i)) >=
               paxos_quorum_prepare(&px->opt.config) ||
           MUTANT(any_member_confirms);
}

uint64_t paxos_confirmed_round(const struct paxos *px, uint16_t replica)
{
    int i = paxos_member_of(px, replica);
    return i < 0 || px->role != PAXOS_LEADER ? 0
           : i == px->self                   ? px->read.round - px->read.round_open
                                             : px->peer[i].round;
}

static void round_close_if_confirmed(struct step_ctx *t)
{
    struct paxos *px = t->px;
    if (!px->read.round_open ||
        paxos_count_votes(px, px->read.confirms) < paxos_quorum_prepare(&px->opt.config))
        return;

    px->read.round_open = false;
    if (px->quorum_at < px->read.round_started) px->quorum_at = px->read.round_started;
    read_confirm(t, px->read.round_seq, px->read.round_position);
    if (px->read.requested > px->read.done) read_start(t);
}

/* Starts a confirmation round for all waiting reads. The read position is the current chosen
 * position, which covers every write acknowledged before those reads arrived. */
void read_start(struct step_ctx *t)
{
    struct paxos *px = t->px;
    ASSERT(px->role == PAXOS_LEADER && !px->read.round_open);
    px->read.round_open = true;
    px->read.round += 1;
    px->read.round_seq = px->serving ? px->read.requested : 0;
    px->read.round_position = px->chosen;
    px->read.round_started = t->now;
    px->read.confirms = (uint8_t)(1u << px->self);
    confirm_send(t);
    round_close_if_confirmed(t); /* a sole voter is a quorum by itself */
}

void read_request(struct step_ctx *t, uint64_t seq)
{
    struct paxos *px = t->px;
    if (!paxos_serving(px)) return;
    if (MUTANT(earlier_entry_confirms) && px->last > px->chosen)
        log_window_at(px, px->last)->read_seq = seq;
    if (seq > px->read.requested) px->read.requested = seq;
    if (!px->read.round_open && px->read.requested > px->read.done) read_start(t);
}

/* Handles CONFIRM. Replies CONFIRMED if the sender's ballot is still the promised one. A quorum of
 * such replies proves that no newer leader has been elected. The reply vouches for no entry, so it
 * waits only for the promise, on which its lease mark depends (P2). */
void read_on_confirm(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    if (paxos_ballot_replica(m->ballot) != m->from) {
        px->stats.malformed += 1;
        return;
    }
    if (m->ballot != px->promised) {
        if (m->ballot < px->promised)
            paxos_send(t, m->from, paxos_reply_lsn(px),
                       (struct paxos_message){.type = PAXOS_NACK,
                                              .ballot = m->ballot,
                                              .promised = px->promised,
                                              .position = px->chosen,
                                              .chosen = px->chosen});
        return;
    }
    election_follow(t, m, m->ballot);
    if (!doubt_admits(t, m->ballot)) return;
    paxos_send(t, m->from, px->promise_lsn > px->synced ? px->promise_lsn : 0,
               (struct paxos_message){.type = PAXOS_CONFIRMED,
                                      .ballot = m->ballot,
                                      .seq = m->seq,
                                      .chosen = px->chosen,
                                      .mark = paxos_mark_for(px, m->from)});
    catchup_note_chosen(t, m->from, m->chosen, false);
}

void read_on_confirmed(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    if (px->role != PAXOS_LEADER || m->ballot != px->ballot) {
        px->stats.stale += 1;
        return;
    }
    int i = paxos_member_of(px, m->from);
    px->peer[i].mark = m->mark;
    px->peer[i].marked = px->peer[i].live = true;
    px->peer[i].round = u64_max(px->peer[i].round, m->seq);
    if (m->seq != px->read.round && !MUTANT(stale_confirm)) return;
    px->read.confirms |= (uint8_t)(1u << i);
    round_close_if_confirmed(t);
}

/* The quorum check: a leader steps down if no quorum has supported it for a lease duration plus an
 * election timeout, because it cannot know how long the others have been waiting. A confirmation
 * round restores support that lapsed only because a peer's lease mark changed. */
void read_tick(struct step_ctx *t)
{
    struct paxos *px = t->px;
    if (px->role != PAXOS_LEADER) return;

    uint64_t timeout = px->opt.election_timeout_ns + 2 * paxos_quorum_rtt(px, t->now);
    bool supported = read_contact_end(px) > t->now;
    /* A period without checks (rare ticks, a paused process) is no evidence of a lost quorum, so
     * restart the timeout. */
    if (supported || t->now - px->checked_at > timeout) px->quorum_at = t->now;
    px->checked_at = t->now;
    if (t->now - px->quorum_at > px->opt.leases->duration + timeout) {
        election_step_down(t, true);
        return;
    }
    if (px->read.round_open) {
        if (t->now >= px->read.round_resend_at) confirm_send(t);
    } else if (!supported && t->now >= px->read.round_resend_at) {
        read_start(t);
    }
}

uint64_t read_deadline(const struct paxos *px)
{
    if (px->role != PAXOS_LEADER || paxos_is_sole_voter(px)) return UINT64_MAX;
    if (px->read.round_open) return px->read.round_resend_at;
    uint64_t end = read_contact_end(px), check = px->quorum_at + px->opt.leases->duration;
    uint64_t at = end < check ? end : check;
    return at > px->read.round_resend_at ? at : px->read.round_resend_at;
}
