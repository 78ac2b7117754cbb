/* Failure detection and leader leases between nodes. One heartbeat per pair of nodes serves all
 * replication groups. The code does no I/O and is not thread-safe; times are nanoseconds on the
 * local clock. See rules L1 to L5 in docs/internals/paxos.md.
 *
 * Receiver: a heartbeat from node X grants X a lease for `duration` from its receipt. During that
 * time the receiver will not vote for another candidate in a group that X leads. Grants are not
 * persisted, so a restarted node acts for `duration` as if it had granted a lease to every node
 * (lease_init with fresh = false).
 *
 * Sender: X relies on peer P until t_send + duration * (1 - 2 * drift), where t_send is read before
 * sending.
 *
 * Marks: P's mark for X consists of P's incarnation (process start number) and the number of times
 * that P has voted for another candidate in one of X's groups. X relies on P for a group only if
 * the mark that P sent with its vote in that group equals the mark in P's heartbeat reply. Equal
 * marks prove that P took no group from X in between, so grants need no list of groups.
 *
 * Round trips: each reply echoes t_send, so it also measures the round-trip time (RTT) to the peer.
 * Timeouts follow that measurement. Safety never depends on it. */
#ifndef SYNOD_PAXOS_LEASE_H
#define SYNOD_PAXOS_LEASE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/node_id.h"

/* A peer with a shorter RTT is in the same data centre, and no timeout is extended for it. */
#define LEASE_DISTANT_NS (5 * 1000000u)
#define LEASE_RTT_MAX_NS (1000 * 1000000u)

struct lease_peer {
    uint16_t generation;           /* the number of lower node ids with the position of this peer */
    uint64_t former_granted_until; /* when the leases granted to those nodes expire */
    /* State for the heartbeats received from a peer node, each of which grants that node a leader
     * lease. */
    uint64_t heartbeat_at;  /* when its last heartbeat arrived; 0 if never */
    uint64_t granted_until; /* when the lease granted to the peer expires */
    /* How often this node has voted for another candidate in a replication group that the peer led.
     * A change shows the peer that its leases may be void. Wraps around
     * (docs/reference/limits.md). */
    uint32_t groups_taken;
    uint64_t incarnation; /* the peer's latest known process start number */
    /* State for the heartbeats sent to a peer node, whose replies extend this node's leader
     * leases. */
    /* The sequence number of the last heartbeat sent to the peer. The high 32 bits identify this
     * run of the process, and the low 32 bits are a wrapping count. */
    uint64_t seq;
    /* The time until which the peer has agreed not to vote against this node's leaders. It holds
     * only for groups in which the peer last reported `supported_mark`, its count of such votes. */
    uint64_t supported_until;
    uint64_t supported_mark;
    /* Like supported_until, but counted from the reply's arrival, so it does not depend on the
     * distance. It shows that the peer still follows this node's leaders, and is not a lease. */
    uint64_t contact_until;
    /* The lowest RTT in the current period, which began at rtt_since, and in the previous one; 0 if
     * there was no sample. */
    uint64_t rtt_since;
    uint32_t rtt_current, rtt_previous;
    uint32_t load_delay; /* see lease_set_load_delay */
};

struct lease_table {
    uint16_t self;
    uint64_t incarnation;      /* increases at every start of this node; never 0 */
    uint64_t duration;         /* lease duration in ns (L in the rules) */
    uint32_t drift_ppm;        /* maximum clock drift in parts per million; 5000 is 0.5 % */
    uint64_t no_promise_until; /* end of the wait after a restart (L4) */
    /* The caller may set this while a majority is slow. It is added to the timeouts of campaigns
     * and transfers, and never to a lease. */
    uint64_t slowness_ns;
    bool released; /* reserved: this node sends no heartbeats (disk or event loop stuck) */
    struct lease_peer peer[NODE_POSITIONS + 1]; /* by position; see lease_peer_of */
};

struct lease_heartbeat {
    uint64_t incarnation, seq, t_send;
};
struct lease_reply {
    /* The reply to a lease heartbeat. `incarnation` is the replying node's process start number;
     * the sequence number `seq` and the send time `t_send` are copied from the heartbeat. */
    uint64_t incarnation, seq, t_send;
    uint64_t mark;
};

/* Initializes the table of leader leases of node `self`. A restarted node must not vote for one
 * lease duration, because it has forgotten the leases that it granted. Set `fresh` to skip that
 * wait, but only if the node has never voted (empty data directory). */
void lease_init(struct lease_table *t, uint16_t self, uint64_t incarnation, uint64_t duration_ns,
                uint32_t drift_ppm, uint64_t now, bool fresh);

/* Returns the state for node `peer`, which is all zeros if another node has its position. */
const struct lease_peer *lease_peer_of(const struct lease_table *t, uint16_t peer);
/* Gives node `peer` its position, unless a later node has it. It inherits no lease in either
 * direction, and a lease granted to the former node still runs its full time. Returns false if a
 * later node has the position. Sending or receiving a heartbeat does the same. */
bool lease_assign(struct lease_table *t, uint16_t peer);

/* Builds the next heartbeat for node `peer`, which requests a renewal of this node's leader lease.
 * `now` must be read before the heartbeat is sent. */
struct lease_heartbeat lease_send(struct lease_table *t, uint16_t peer, uint64_t now);
/* Handles a heartbeat reply from node `peer`, which extends that peer's support for this node's
 * leader leases. Ignores replies to heartbeats that this run of the process did not send. */
void lease_on_reply(struct lease_table *t, uint16_t peer, const struct lease_reply *a,
                    uint64_t now);
/* Returns the time until which node `peer` will not vote against this node as leader of a group.
 * `mark` is the peer's count of such votes, as last reported in that group. Returns 0 if the peer's
 * heartbeat replies carry a different count, or if none has arrived. */
uint64_t lease_supported_until(const struct lease_table *t, uint16_t peer, uint64_t mark);

/* Returns the lowest RTT to node `peer` among the replies of the last one to two seconds, at most
 * LEASE_RTT_MAX_NS. Queues and busy processors delay only some replies, so they hardly affect the
 * minimum. A silent peer keeps its last value. Returns 0 if no reply has ever arrived. */
uint64_t lease_rtt(const struct lease_table *t, uint16_t peer);
/* States that load may delay the replies from `peer` by up to `delay_ns`. A reply then raises
 * lease_rtt only by the part of its delay that exceeds this. */
void lease_set_load_delay(struct lease_table *t, uint16_t peer, uint64_t delay_ns);
/* Returns lease_rtt if it is at least LEASE_DISTANT_NS, and otherwise 0. */
uint64_t lease_distant_rtt(const struct lease_table *t, uint16_t peer);

/* Handles a heartbeat from node `peer`: grants it a leader lease and returns the reply to send.
 * Returns a zeroed reply if the peer id is invalid or the heartbeat is from an earlier run of the
 * peer's process. */
struct lease_reply lease_on_heartbeat(struct lease_table *t, uint16_t peer,
                                      const struct lease_heartbeat *hb, uint64_t now);
/* Returns true if no lease prevents this node from voting for a new candidate in a group whose
 * current leader is on node `holder`. If `holder` is this node or 0, only the ban on voting just
 * after a restart applies. */
bool lease_allows(const struct lease_table *t, uint16_t holder, uint64_t now);
/* Records that this node voted for another candidate in a group that node `holder` led. Heartbeat
 * replies report the count of such votes, so `holder` stops relying on this node for its lease.
 * Call it only after lease_allows returned true or the holder gave up the group. */
void lease_note_group_taken(struct lease_table *t, uint16_t holder);
/* Returns this node's mark for node `peer`: a value that changes whenever this node restarts or
 * votes to replace one of the peer's leaders, and that the peer uses to validate its leases. */
uint64_t lease_mark(const struct lease_table *t, uint16_t peer);
/* Returns the time after which `peer` is suspected unless a heartbeat arrives. That is `timeout` ns
 * after its last heartbeat, or after `since` if none ever arrived. A distant peer gets one more
 * RTT, which TCP needs to repair a lost packet. */
uint64_t lease_suspected_after(const struct lease_table *t, uint16_t peer, uint64_t timeout,
                               uint64_t since);
/* Returns true if `now` is later than lease_suspected_after. */
bool lease_suspects(const struct lease_table *t, uint16_t peer, uint64_t timeout, uint64_t since,
                    uint64_t now);

#endif
