/* Keeps a replica that may have forgotten a promise from supporting a deposed leader (rule P22).
 *
 * A leader that won with the forgotten promise also got the promises of other voters. The replica
 * therefore acknowledges nothing to a leader until a quorum of the other voters, or all of them,
 * have reported no promise above its ballot. It asks with a PREVOTE of the first round, whose reply
 * has the promise. No report predates the restart, because the connections are new.
 *
 * The rule holds for every role, because a learner may have forgotten its own promotion. For the
 * same reason, a replica first fetches any later configuration of which it knows. */
#include "paxos/internal.h"

static bool vouches(const struct paxos *px, int i, paxos_ballot ballot)
{
    uint16_t replica = px->opt.config.member[i].replica;
    const struct paxos_report *r = &px->report[i];
    return replica == paxos_ballot_replica(ballot) ||
           (r->replica == replica && r->promised <= ballot);
}

static bool trusts(const struct paxos *px, paxos_ballot ballot, uint64_t now)
{
    uint8_t all = px->self < 0 ? 0 : (uint8_t)(1u << px->self), certain = 0;
    if (!paxos_doubts_log(px, now) || MUTANT(doubt_trusts_leader)) return true;
    if (px->newest_config > px->opt.config_id.position) return false;
    for (int i = 0; i < px->opt.config.count; i++) {
        if (i == px->self || !vouches(px, i, ballot)) continue;
        all |= (uint8_t)(1u << i);
        if (!px->report[i].doubts || px->report[i].replica == paxos_ballot_replica(ballot))
            certain |= (uint8_t)(1u << i);
    }
    return paxos_count_votes(px, certain) >= paxos_quorum_prepare(&px->opt.config) ||
           paxos_count_votes(px, all) == paxos_count_votes(px, UINT8_MAX);
}

bool doubt_admits(struct step_ctx *t, paxos_ballot ballot)
{
    struct paxos *px = t->px;
    if (trusts(px, ballot, t->now)) return true;
    for (int i = 0; i < px->opt.config.count; i++)
        if (i != px->self && paxos_member_votes(px, i) &&
            (!vouches(px, i, ballot) || px->report[i].doubts))
            paxos_send(t, px->opt.config.member[i].replica, 0,
                       (struct paxos_message){.type = PAXOS_PREVOTE,
                                              .ballot = paxos_ballot_make(1, px->opt.replica),
                                              .position = px->chosen,
                                              .chosen = px->chosen});
    return false;
}

void doubt_on_report(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    int i = paxos_member_of(px, m->from);
    if (!paxos_doubts_log(px, t->now) || i < 0) return;
    bool has_trusted = trusts(px, px->promised, t->now);
    px->report[i] = (struct paxos_report){m->promised, m->from, m->flags & PAXOS_F_DOUBT};
    if (px->leader && !has_trusted && trusts(px, px->promised, t->now)) doubt_fetch(t, px->leader);
}

void doubt_fetch(struct step_ctx *t, uint16_t leader)
{
    uint64_t chosen = t->px->chosen;
    paxos_send(
        t, leader, 0,
        (struct paxos_message){.type = PAXOS_FETCH, .position = chosen + 1, .chosen = chosen});
}

paxos_ballot paxos_confirms(const struct paxos *px, uint64_t now)
{
    return trusts(px, px->promised, now) ? px->promised : 0;
}
