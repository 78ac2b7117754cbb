/* Failure detection and leader leases between nodes. One heartbeat per pair of nodes serves all
 * groups. The code does no I/O and is not thread-safe; times are nanoseconds on the local clock.
 * See rules L1 to L5 in docs/internals/paxos.md.
 *
 * Receiver: a heartbeat from node X grants X a lease for `duration` from its receipt. During that
 * time the receiver will not promise a group that X leads to another candidate. Grants are not
 * persisted, so a restarted node acts for `duration` as if it had granted a lease to every node
 * (lease_init with fresh = false).
 *
 * Sender: X relies on peer P until t_send + duration * (1 - 2 * drift), where t_send is read before
 * sending.
 *
 * Marks: P's mark for X consists of P's incarnation and the number of times that P has promised one
 * of X's groups to another candidate. X relies on P for a group only if the mark that P sent with
 * its promise for that group equals the mark in P's heartbeat reply. Equal marks prove that P took
 * no group from X in between, so grants need no list of groups. */
#ifndef SYNOD_PAXOS_LEASE_H
#define SYNOD_PAXOS_LEASE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define LEASE_NODES_MAX 64 /* node ids are below this limit */

struct lease_peer {
    /* State for heartbeats received from the peer. */
    uint64_t heartbeat_at;  /* when its last heartbeat arrived; 0 if never */
    uint64_t granted_until; /* when the lease granted to the peer expires */
    /* Number of the peer's groups that this node has promised to another candidate. Wraps around
     * (docs/reference/limits.md). */
    uint32_t groups_taken;
    uint64_t incarnation; /* the peer's latest known incarnation */
    /* State for heartbeats sent to the peer. */
    /* The last sequence number sent: an incarnation tag in the high 32 bits and a wrapping count in
     * the low 32 bits. */
    uint64_t seq;
    /* The latest lease expiry that the peer has granted. It is valid only with `supported_mark`. */
    uint64_t supported_until;
    uint64_t supported_mark;
    uint64_t replied_at; /* when its last heartbeat reply arrived */
};

struct lease_table {
    uint16_t self;
    uint64_t incarnation;      /* increases at every start of this node; never 0 */
    uint64_t duration;         /* lease duration in ns (L in the rules) */
    uint32_t drift_ppm;        /* maximum clock drift in parts per million; 5000 is 0.5 % */
    uint64_t no_promise_until; /* end of the wait after a restart (L4) */
    bool released; /* reserved: this node sends no heartbeats (disk or event loop stuck) */
    struct lease_peer peer[LEASE_NODES_MAX];
};

struct lease_heartbeat {
    uint64_t incarnation, seq, t_send;
};
struct lease_reply {
    /* `incarnation` is the replying node's; `seq` and `t_send` are copied from the heartbeat. */
    uint64_t incarnation, seq, t_send;
    uint64_t mark;
};

/* Initializes the lease table of node `self`. Set `fresh` only if the node has never made a promise
 * (empty data directory); it then skips the one-lease wait that follows a restart. */
void lease_init(struct lease_table *t, uint16_t self, uint64_t incarnation, uint64_t duration_ns,
                uint32_t drift_ppm, uint64_t now, bool fresh);

/* Builds the next heartbeat for `peer`. `now` must be read before the heartbeat is sent. */
struct lease_heartbeat lease_send(struct lease_table *t, uint16_t peer, uint64_t now);
/* Handles a heartbeat reply from `peer` and extends its support. Ignores replies to heartbeats that
 * this incarnation did not send. */
void lease_on_reply(struct lease_table *t, uint16_t peer, const struct lease_reply *a,
                    uint64_t now);
/* Returns the time until which `peer` supports this node's lease for a group in which it last sent
 * `mark`. Returns 0 if no support is known for that mark. */
uint64_t lease_supported_until(const struct lease_table *t, uint16_t peer, uint64_t mark);

/* Handles a heartbeat from `peer`: grants it a lease and returns the reply to send. Returns a
 * zeroed reply for an invalid peer or an outdated incarnation. */
struct lease_reply lease_on_heartbeat(struct lease_table *t, uint16_t peer,
                                      const struct lease_heartbeat *hb, uint64_t now);
/* Returns true if this node may promise a group to a new candidate, given that its current promise
 * is to a leader on node `holder`. If `holder` is this node or 0, only the wait after a restart
 * applies. */
bool lease_allows(const struct lease_table *t, uint16_t holder, uint64_t now);
/* Records that this node promised one of `holder`'s groups to another candidate, which changes its
 * mark for `holder`. Call it only after lease_allows returned true or the holder released the
 * group. */
void lease_note_group_taken(struct lease_table *t, uint16_t holder);
/* Returns this node's current mark for `peer`. */
uint64_t lease_mark(const struct lease_table *t, uint16_t peer);
/* Returns true if no heartbeat from `peer` has arrived for more than `timeout` ns. If none ever
 * arrived, the time counts from `since`. */
bool lease_suspects(const struct lease_table *t, uint16_t peer, uint64_t timeout, uint64_t since,
                    uint64_t now);

#endif
