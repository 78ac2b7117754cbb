/* Leases between nodes. lease.h has the contract, and rules L1 to L5 in docs/internals/paxos.md
 * explain why it is safe. Clock readings of different machines are never compared; only clock rates
 * are trusted, to within drift_ppm (Gray and Cheriton, "Leases", SOSP 1989, section 5). */
#include "paxos/lease.h"
#include "paxos/lease_patience.h"

#include <string.h>

#include "base/assert.h"
#include "base/mutant.h"

#define RTT_PERIOD_NS 1000000000u

/* Builds a mark or a heartbeat number: an incarnation tag in the high 32 bits and a wrapping count
 * in the low 32 bits. The tag equals the incarnation up to 2^32 - 1 and then restarts at 1, because
 * a result of 0 means "none". */
static uint64_t tagged(uint64_t incarnation, uint32_t count)
{
    return ((incarnation - 1) % UINT32_MAX + 1) << 32 | count;
}

static uint16_t generation_of(uint16_t id)
{
    return (uint16_t)((id - node_position(id)) / NODE_POSITIONS);
}

const struct lease_peer *lease_peer_of(const struct lease_table *t, uint16_t peer)
{
    static const struct lease_peer none = {0};
    const struct lease_peer *p = &t->peer[node_position(peer)];
    return p->generation == generation_of(peer) ? p : &none;
}

/* The two counters continue, so that no mark or heartbeat number is repeated. */
bool lease_assign(struct lease_table *t, uint16_t peer)
{
    struct lease_peer *p = &t->peer[node_position(peer)];
    if (generation_of(peer) <= p->generation) return generation_of(peer) == p->generation;
    uint64_t until = p->granted_until ? p->granted_until : p->former_granted_until;
    *p = (struct lease_peer){.generation = generation_of(peer),
                             .former_granted_until = until,
                             .groups_taken = p->groups_taken,
                             .seq = p->seq};
    return true;
}

void lease_init(struct lease_table *t, uint16_t self, uint64_t incarnation, uint64_t duration_ns,
                uint32_t drift_ppm, uint64_t now, bool fresh)
{
    ASSERT(self > 0);
    ASSERT(duration_ns > 0 && drift_ppm < 500000);

    memset(t, 0, sizeof *t);
    t->self = self;
    t->incarnation = incarnation;
    t->duration = duration_ns;
    t->drift_ppm = drift_ppm;
    /* Grants are not persisted, so a restarted node acts as if it had just granted a lease to every
     * node (L4). */
    if (!fresh && !MUTANT(no_restart_wait)) t->no_promise_until = now + duration_ns;
}

struct lease_heartbeat lease_send(struct lease_table *t, uint16_t peer, uint64_t now)
{
    ASSERT(peer != t->self);
    if (!lease_assign(t, peer)) return (struct lease_heartbeat){0};

    struct lease_peer *p = &t->peer[node_position(peer)];
    /* Sequence numbers include the incarnation, because a reply to a heartbeat from before a
     * restart may refer to a different clock (L5). */
    uint32_t count = (uint32_t)p->seq + 1;
    p->seq = MUTANT(heartbeat_carry) && p->seq >> 32 ? p->seq + 1 : tagged(t->incarnation, count);
    return (struct lease_heartbeat){.incarnation = t->incarnation, .seq = p->seq, .t_send = now};
}

static uint32_t rtt_of(const struct lease_peer *p)
{
    return p->rtt_previous && p->rtt_previous < p->rtt_current ? p->rtt_previous : p->rtt_current;
}

/* A period ends only with a sample, so the first delayed replies after an outage do not replace the
 * last good value. */
static void record_rtt(struct lease_peer *p, uint64_t rtt, uint64_t now)
{
    uint64_t known = rtt_of(p);
    if (known && rtt > known) rtt = rtt > known + p->load_delay ? rtt - p->load_delay : known;
    uint32_t sample = rtt > LEASE_RTT_MAX_NS ? LEASE_RTT_MAX_NS : rtt ? (uint32_t)rtt : 1;
    if (!p->rtt_current || now - p->rtt_since >= RTT_PERIOD_NS) {
        p->rtt_previous = p->rtt_current;
        p->rtt_current = sample;
        p->rtt_since = now;
    } else if (sample < p->rtt_current) {
        p->rtt_current = sample;
    }
}

uint64_t lease_rtt(const struct lease_table *t, uint16_t peer)
{
    return rtt_of(lease_peer_of(t, peer));
}

void lease_set_load_delay(struct lease_table *t, uint16_t peer, uint64_t delay_ns)
{
    t->peer[node_position(peer)].load_delay =
        delay_ns < UINT32_MAX ? (uint32_t)delay_ns : UINT32_MAX;
}

uint64_t lease_distant_rtt(const struct lease_table *t, uint16_t peer)
{
    uint64_t rtt = lease_rtt(t, peer);
    return rtt < LEASE_DISTANT_NS || MUTANT(rtt_ignored) ? 0 : rtt;
}

/* The peer granted `duration` on its clock, starting when it received the heartbeat, which was
 * after t_send. The two clocks may differ in rate by twice the drift, so that much is subtracted
 * (L2). */
void lease_on_reply(struct lease_table *t, uint16_t peer, const struct lease_reply *a, uint64_t now)
{
    struct lease_peer *p = &t->peer[node_position(peer)];
    if (peer == t->self || p->generation != generation_of(peer)) return; /* invalid sender */
    /* Ignore a reply to a heartbeat that this incarnation did not send, or whose send time is in
     * the future. It is stale or forged. */
    bool mine = a->seq == tagged(t->incarnation, (uint32_t)a->seq);
    /* serial arithmetic, RFC 1982 */
    bool sent = p->seq && (uint32_t)(p->seq - a->seq) <= INT32_MAX;
    if (!mine || !sent || a->t_send > now) return;

    uint64_t slack = MUTANT(lease_no_drift) ? 0 : t->duration / 1000000 * 2 * t->drift_ppm;
    uint64_t from = MUTANT(lease_from_receipt) ? now : a->t_send;
    uint64_t until = from + t->duration - slack;
    record_rtt(p, now - a->t_send, now);
    /* Replies may be reordered. Keep the latest expiry, and for equal expiries the latest mark. */
    if (until > p->supported_until ||
        (until == p->supported_until && a->mark > p->supported_mark)) {
        p->supported_until = until;
        p->supported_mark = a->mark;
        if (now + t->duration - slack > p->contact_until)
            p->contact_until = now + t->duration - slack;
    }
}

uint64_t lease_supported_until(const struct lease_table *t, uint16_t peer, uint64_t mark)
{
    const struct lease_peer *p = lease_peer_of(t, peer);
    if (p->supported_mark != mark && !MUTANT(lease_mark_ignored)) return 0;
    return p->supported_until;
}

struct lease_reply lease_on_heartbeat(struct lease_table *t, uint16_t peer,
                                      const struct lease_heartbeat *hb, uint64_t now)
{
    if (peer == t->self || !lease_assign(t, peer)) return (struct lease_reply){0};
    struct lease_peer *p = &t->peer[node_position(peer)];

    /* A delayed heartbeat from an earlier incarnation gets no grant. A grant to an earlier
     * incarnation still runs its full time, so granted_until never decreases. */
    if (hb->incarnation < p->incarnation) return (struct lease_reply){0};
    p->incarnation = hb->incarnation;
    p->heartbeat_at = now;
    if (now + t->duration > p->granted_until) p->granted_until = now + t->duration;
    return (struct lease_reply){.incarnation = t->incarnation,
                                .seq = hb->seq,
                                .t_send = hb->t_send,
                                .mark = tagged(t->incarnation, p->groups_taken)};
}

void lease_excuse_silence(struct lease_table *t, uint16_t peer, uint64_t patience_ns, uint64_t now)
{
    struct lease_peer *p = &t->peer[node_position(peer)];
    uint64_t until = p->heartbeat_at + patience_ns;
    if (p->generation != generation_of(peer) || !p->heartbeat_at || now >= until) return;
    if (now + t->duration > p->granted_until) p->granted_until = now + t->duration;
    if (now < p->contact_until && until > p->contact_until) p->contact_until = until;
    if (MUTANT(patience_extends_own_lease)) p->supported_until = until;
}

bool lease_allows(const struct lease_table *t, uint16_t holder, uint64_t now)
{
    if (now < t->no_promise_until) return false;
    if (holder == 0 || holder == t->self) return true;
    const struct lease_peer *p = &t->peer[node_position(holder)];
    if (generation_of(holder) < p->generation) return now >= p->former_granted_until;
    return MUTANT(grant_ignored) || now >= lease_peer_of(t, holder)->granted_until;
}

void lease_note_group_taken(struct lease_table *t, uint16_t holder)
{
    if (holder == 0 || holder == t->self) return;
    t->peer[node_position(holder)].groups_taken += 1;
}

uint64_t lease_mark(const struct lease_table *t, uint16_t peer)
{
    return tagged(t->incarnation, t->peer[node_position(peer)].groups_taken);
}

uint64_t lease_suspected_after(const struct lease_table *t, uint16_t peer, uint64_t timeout,
                               uint64_t since)
{
    const struct lease_peer *p = lease_peer_of(t, peer);
    uint64_t last_at = p->heartbeat_at;
    /* Only lease_excuse_silence grants a lease without a heartbeat. */
    if (last_at && p->granted_until > last_at + t->duration)
        last_at = p->granted_until - t->duration;
    return (last_at ? last_at : since) + timeout + lease_distant_rtt(t, peer);
}

bool lease_suspects(const struct lease_table *t, uint16_t peer, uint64_t timeout, uint64_t since,
                    uint64_t now)
{
    return peer != t->self && now > lease_suspected_after(t, peer, timeout, since);
}
