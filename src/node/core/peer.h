/* The state of another node, and buffered sending to it. cluster/transport.c opens and closes the
 * connections.
 *
 * Each pair of nodes has two connections. This node sends on `out`, which it dialled, and replies
 * to the peer's commands on `in`. Frames are buffered during a loop iteration and sent at its end.
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CORE_PEER_H
#define SYNOD_NODE_CORE_PEER_H

#include "base/list.h"
#include "base/map.h"
#include "node/core/clock.h"
#include "node/node.h"
#include "node/wire/chunking.h"
#include "node/wire/code_table.h"
#include "node/wire/peer_auth.h"
#include "node/wire/wire.h"

struct peer_watch {   /* cluster/availability.c */
    struct map leads; /* its keys are the ids of the groups that the peer reports to serve */
    /* By group id: the id of its replica that has data, in place of a pointer. */
    struct map replicas;
    bool knows_replicas; /* a complete report has arrived on this connection */
    bool reachable;      /* as last logged */
    uint64_t lost_at;    /* the time of its last message before it became unreachable; else 0 */
    int error; /* why the last outgoing connection ended: an errno; -1: closed; 0: timed out */
    char rejection[320];  /* why a handshake last failed; printable ASCII */
    uint64_t rejected_at; /* the time of that failure; 0: a handshake has succeeded since */
};

struct peer_heartbeats { /* cluster/heartbeat.c; all zeros means frequent heartbeats */
    bool distant;        /* the cluster is large, and the peer shares no group with this node */
    bool relaxed;        /* this node needs no frequent heartbeats from the peer */
    bool peer_relaxed;   /* the peer needs none from this node */
    bool due;            /* a heartbeat is to be sent now */
    uint16_t busy_ms;    /* as in the peer's latest heartbeat */
    uint32_t seq;        /* of the peer's latest heartbeat */
    /* The average lateness of the heartbeat timers of this node and of the peer, in ns. */
    uint64_t own_lateness, peer_lateness;
    uint64_t needed_at;       /* the last call of peer_need_heartbeats */
    uint64_t reachable_until; /* the peer is not silent before this time */
};

struct peer_pace {        /* core/pace.c */
    uint64_t bytes_per_s; /* 0: there has been no bulk traffic */
    uint64_t free_at;     /* when the bytes that were sent so far are paid for */
    uint64_t changed_at;  /* of the rate */
    uint64_t busy_since;  /* the rate has been used without a pause since then */
    uint64_t limited_at;  /* when the rate last delayed a sender */
    uint64_t echoed_at;   /* send time of the latest heartbeat that the peer has replied to */
    bool found_limit;     /* the link has been congested, so the rate now changes in small steps */
};

struct peer_lag {                       /* the round trips of heartbeats, in ns */
    uint64_t replies, rtt_sum, rtt_min; /* of the current period */
    uint64_t floor[2], floor_until;     /* the lowest RTT until that time, and in the time before */
    uint64_t recent[4];                 /* the lag in the last periods with replies, newest first */
    bool known;                         /* the last period had replies */
};

struct peer_record {
    uint8_t score;            /* rises in each period in which the peer lags */
    uint8_t strikes;          /* its recent failures and sicknesses */
    uint8_t cause, lag_cause; /* enum sickness: of its probation, and of its score */
    bool sick;
    uint64_t struck_at, probation_until, decay_at;
};

struct peer_health { /* cluster/sickness.c */
    struct peer_lag lag;
    struct peer_record record;
    uint64_t incarnation; /* at the last check */
    uint64_t absent_at;   /* the last check that found the peer silent; 0: it has returned */
    bool excused;         /* that absence is not the peer's fault */
    bool stopped;         /* the peer has announced a shutdown since it last returned */
    bool is_known;        /* the record has been initialized from the peer's first report */
    uint64_t pardoned_until;
    uint64_t started_at; /* the check that found its present incarnation */
};

/* What this node knows of the processes that claim to be the peer (cluster/handshake.c). A run is
 * the random id of an incarnation. */
struct peer_claims {
    uint64_t reached_run; /* the last one that answered this node's dial */
    uint64_t run;         /* the last other one that sent HELLO */
    uint64_t since;       /* when such a run last appeared; during a dial, when one first did */
    char address[RING_ADDRESS_BYTES]; /* that run's address, until it has been dialled */
    bool is_dialled;                  /* the last dial went to such an address */
};

struct peer {
    struct node *node;
    uint16_t id;
    char address[RING_ADDRESS_BYTES]; /* the address to dial: from its last HELLO or the cluster map
                                       */
    char map_address[RING_ADDRESS_BYTES]; /* its address as last seen in the cluster map */
    struct io_conn *out;                  /* dialled by this node; carries this node's messages */
    struct peer_auth auth;                /* authentication state of `out` */
    bool out_ready;                       /* the peer's HELLO arrived on `out`, at up_since */
    /* True if the peer's handshake message (HELLO) has arrived on the outgoing or the incoming
     * connection, respectively, but this node has not yet saved the peer's identity to disk. */
    bool out_hello_pending, in_hello_pending;
    uint64_t up_since, last_received_at;
    uint64_t state_sent_at;     /* when this node last sent it a STATE frame */
    uint64_t full_state_at;     /* when it last sent a STATE frame that lists all its replicas */
    uint64_t heartbeat_sent_at; /* send time of its latest heartbeat, by its own clock */
    /* A local time that is no later than the moment at which the peer built its latest status
     * report. It bounds how stale this node's follower replicas can be. */
    uint64_t state_valid_at;
    uint64_t rejected_at; /* when it began to reject this node as rolled back (disk_rollback.c) */
    uint64_t echo_awaited_since; /* a handshake after which the peer must echo a heartbeat */
    struct io_conn *in;          /* dialled by the peer; set after its HELLO */
    uint64_t in_since;           /* the time of that HELLO */
    uint64_t dial_at, backoff;
    uint16_t relay;   /* the node through which `out` passes (cluster/relay.h); 0: none */
    bool tries_relay; /* the next dial uses a relay; clearing it ends a relayed `out` */
    uint32_t relay_failures;
    bool removed; /* removed from the cluster; freed in the next loop iteration */
    char client[RING_ADDRESS_BYTES], http[RING_ADDRESS_BYTES], zone[RING_ZONE_BYTES];
    uint16_t sentinel_port[2]; /* as in struct node_config */
    struct buf options;        /* from its last HELLO (cluster/agreed_options.h) */
    uint64_t epoch;            /* last reported epoch of its cluster map */
    /* This node has fetched the peer's cluster map since the two last lost contact. */
    bool map_is_fetched;
    uint64_t incarnation;
    uint64_t boot;           /* the random id of the incarnation that has dialled `in` */
    uint8_t cluster_version; /* highest version that it supports, from its last HELLO */
    uint64_t wal_synced;     /* last reported durable end of its WAL */
    uint64_t warned_at;
    struct peer_clock clock;
    uint64_t clock_due_at;     /* earliest time of the next measurement of its clock */
    struct wire_report report; /* its latest report, received at report_at */
    uint64_t report_at;
    struct peer_claims claims;
    struct peer_watch watch;
    struct peer_heartbeats heartbeats;
    struct peer_pace pace;
    struct peer_health health;
    struct list with_output; /* in the node's list, if it has buffered frames or chunks */
    struct list forwarded;   /* requests sent on `out`, in order */
    struct list unlogged;    /* replies to its commands (router/leader_receipts.h) */
    uint64_t release_at;     /* for the next request of router/receipt_release.h */
    size_t credit_bytes;     /* reply credit granted to it for large replies (flow_control.c) */
    struct buf commands;     /* encoded commands for the next COMMAND frame on `out` */
    struct buf replies;      /* encoded replies for the next REPLY frame on `in` */
    struct buf acks;         /* frames for either connection (peer_send_ack) */
    struct buf out_frames, in_frames; /* frames to send at the end of this loop iteration */
    /* The size of the send buffer for this peer while it contains only low-priority messages, which
     * need not be sent at once. */
    size_t lazy_bytes;
    uint64_t lazy_deadline;                 /* when those frames must be sent */
    struct chunker out_chunker, in_chunker; /* large frames on each connection */
    struct code_table out_code, in_code;    /* the scripts that each connection has carried */
    int64_t out_clock_ms, in_clock_ms;      /* the last CLOCK frame's time on each connection */
};

#define PEER_CONNECT_NS (1000 * 1000000ull) /* for a TCP connection */
/* An established connection gets this much longer for its handshake, which takes up to four round
 * trips of a length that may be unknown. */
#define PEER_HANDSHAKE_NS (4000 * 1000000ull)

/* ---- peer.c ---- */
/* Returns true if the outgoing connection is established, but TLS or HELLO has not finished. */
bool peer_is_in_handshake(const struct peer *p);
/* Returns true if this node has just started, so that the peer may be alive although it is not
 * connected yet. */
bool peer_may_connect_soon(const struct peer *p);
/* Returns `announced`, or the local address of a lane of this node's host. */
const char *peer_address_to_dial(const struct peer *p, const char *announced);
/* The same for the peer's recorded address. */
const char *peer_direct_address(const struct peer *p);
/* Copies a complete message frame into the send buffer for node `to`. Drops it if that node is
 * disconnected or too much data is already queued for it. */
void peer_send(struct node *n, uint16_t to, struct bytes frame);
/* The same for a small frame that answers one of the peer's, and may be reordered. */
void peer_send_ack(struct node *n, uint16_t to, struct bytes frame);
/* Queues a Paxos message for node `to`. Large entry values are referenced instead of copied. The
 * message is dropped if the peer is disconnected or its backlog is too long. */
void peer_put_paxos(struct node *n, uint16_t to, uint32_t group, const struct paxos_message *m);
/* Like peer_put_paxos, with `count` complete ATTACHMENT frames that arrive first. The message is
 * never sent without them. */
void peer_put_paxos_attached(struct node *n, uint16_t to, uint32_t group,
                             const struct paxos_message *m, struct shared_buf *const *frames,
                             uint32_t count);
/* Like peer_put_paxos_attached, for a message that is not urgent. Unless it is large, it is sent
 * with the next other message, or within a tick. That saves a system call here and a wake-up on the
 * peer. */
void peer_put_paxos_lazy(struct node *n, uint16_t to, uint32_t group, const struct paxos_message *m,
                         struct shared_buf *const *frames, uint32_t count);
/* Makes all such messages urgent. */
void peers_end_laziness(struct node *n);
/* Returns true if a large message for this replication group's replica on node `to` is still
 * waiting to be sent. */
bool peer_sending(const struct node *n, uint16_t to, uint32_t group);
/* Returns the send buffer for node `to`, for appending a message that may be large. Returns NULL if
 * that node is disconnected or too much data, including other large messages, is already queued for
 * it. */
struct buf *peer_out_large(struct node *n, uint16_t to);
/* Returns the buffer to which frames for node `to` are appended, or NULL if the peer is
 * disconnected or its backlog is too long. */
struct buf *peer_out(struct node *n, uint16_t to);
/* These functions queue a forwarded command, or the reply to one, for sending to the peer at the
 * end of this event loop iteration. A command requires a usable outgoing connection (peer_out
 * returns a buffer); a reply requires the incoming connection. */
void peer_put_command(struct peer *p, const struct wire_command *c);
void peer_put_reply(struct peer *p, const struct wire_reply *r);
/* Puts the queued replies into a frame, so that they precede what is appended to in_frames next. */
void peer_end_replies(struct peer *p);
/* Lets the peer pack its commands on `in`, unless it may do so already. */
void peer_offer_code_table(struct peer *p);
/* Handles the CODE_LIMIT frame of such an offer. Returns false if it is malformed or repeated. */
bool peer_accept_code_table(struct peer *p, struct bytes payload);
/* Requests frequent heartbeats from the peer for the next second or so. Call it when this node
 * begins to wait for the peer. A failure is then detected within one election timeout. */
void peer_need_heartbeats(struct peer *p);
/* Call before appending directly to out_frames or in_frames. */
void peer_note_output(struct peer *p);
void peers_flush(struct node *n);       /* sends the buffered frames; ends each loop iteration */
void peers_check(const struct node *n); /* asserts that peers_flush will find all output */
/* Records why a handshake with the peer has failed, and logs that at most once in 10 s. */
void peer_warn(struct peer *p, const char *text, const char *address);
/* Returns the text of peer_warn while handshakes keep failing, and otherwise NULL. */
const char *peer_rejection(const struct peer *p);
/* Returns true if the peer sends reports but no heartbeats, because its disk has stalled. */
bool peer_is_stalled(const struct peer *p);

#endif
