/* The round-trip times (RTTs) by which a group's timeouts grow. See "Timeouts" in
 * docs/internals/paxos.md. */
#include "paxos/internal.h"

/* A group's leader proposes at most about one entry in this time, for long periods. */
#define ENTRY_INTERVAL_MIN_NS 50000u

static uint64_t member_rtt(const struct paxos *px, int i)
{
    return lease_distant_rtt(px->opt.leases, px->opt.config.member[i].node);
}

static bool is_reachable(const struct paxos *px, int i, uint64_t now)
{
    return !lease_suspects(px->opt.leases, px->opt.config.member[i].node,
                           px->opt.election_timeout_ns, now, now);
}

uint64_t distance_rtt(const struct paxos *px, uint16_t replica)
{
    int i = paxos_member_of(px, replica);
    return i < 0 ? 0 : member_rtt(px, i);
}

uint64_t distance_farthest_rtt(const struct paxos *px, uint64_t now)
{
    uint64_t farthest = 0;
    for (int i = 0; i < px->opt.config.count; i++)
        if (member_rtt(px, i) > farthest && paxos_member_votes(px, i) && is_reachable(px, i, now))
            farthest = member_rtt(px, i);
    return farthest;
}

uint64_t paxos_quorum_rtt(const struct paxos *px, uint64_t now)
{
    const struct paxos_config *c = &px->opt.config;
    uint64_t nearness[PAXOS_MEMBERS_MAX], farthest = 0;
    for (int i = 0; i < c->count; i++)
        if (member_rtt(px, i) > farthest && paxos_member_votes(px, i)) farthest = member_rtt(px, i);
    if (!farthest) return 0;
    for (int i = 0; i < c->count; i++)
        nearness[i] = is_reachable(px, i, now) ? UINT64_MAX - member_rtt(px, i) : 0;
    uint64_t nearest = paxos_quorum_value(c, nearness, paxos_quorum_prepare(c));
    return nearest ? UINT64_MAX - nearest : farthest;
}

uint64_t distance_resend_wait(const struct paxos *px, uint16_t replica)
{
    return px->opt.election_timeout_ns / 8 + 2 * distance_rtt(px, replica);
}

uint64_t paxos_transit_entries_max(const struct paxos *px, uint16_t replica)
{
    return distance_rtt(px, replica) / ENTRY_INTERVAL_MIN_NS;
}
