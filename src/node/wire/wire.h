/* Encoding and decoding of the frames between nodes (docs/internals/formats.md). This lowest node
 * module also has chunking of large frames (chunking.h) and the identity file (identity.h). It has
 * no access to struct node, and validates all input.
 *
 *   payload size:4, magic:2 "sy", type:1, version:1, checksum:8 (XXH3 of type and payload), payload
 *
 * Each frame is self-contained and checksummed. After authentication, the first frame in each
 * direction is a HELLO with the sender's cluster, node and disk ids. Requests and Paxos messages
 * use the connection that their sender dialled, and replies return on the same connection. */
#ifndef SYNOD_NODE_WIRE_WIRE_H
#define SYNOD_NODE_WIRE_WIRE_H

#include "base/buf.h"
#include "base/node_set.h"
#include "node/wire/caller.h"
#include "node/wire/identity.h"
#include "base/shared_buf.h"
#include "node/wire/snap.h"
#include "paxos/lease.h"
#include "paxos/paxos.h"
#include "redis/command/message.h"
#include "redis/protocol/failure.h"

#define WIRE_VERSION 9
#define WIRE_HEAD    16

/* Nodes with different values reject each other, so raising it needs a stop of the whole cluster.
 * Unlike WIRE_VERSION, it leaves HELLO readable, so both nodes can log the reason. A change that
 * allows a rolling upgrade raises only the cluster version (ring/ring.h). */
#define WIRE_PROTOCOL 3

/* Fits a promise with a window of entries, or the largest command. */
#define WIRE_FRAME_MAX (96u << 20)

enum wire_type {
    WIRE_HELLO = 1,
    WIRE_REFUSE, /* why the receiver may not participate (refusal.h) */
    WIRE_HEARTBEAT,
    WIRE_HEARTBEAT_REPLY,
    WIRE_STATE,        /* the sender's status, and the progress of its replicas */
    WIRE_PAXOS,        /* group:4, message */
    WIRE_COMMAND,      /* batch of forwarded commands for groups that the receiver leads */
    WIRE_REPLY,        /* batch of replies to forwarded commands */
    WIRE_JOIN,         /* replaces HELLO for a new node that wants to join the cluster */
    WIRE_JOINED,       /* reply to JOIN: node id, cluster id and cluster map */
    WIRE_RING_REQUEST, /* requests the cluster map rows newer than an epoch */
    WIRE_RING,         /* rows of the cluster map */
    WIRE_CREATE,       /* from a group's leader: create a replica */
    WIRE_SNAP_BEGIN,   /* from a group's leader: a snapshot for the receiver's replica follows */
    WIRE_SNAP_CHUNK,
    WIRE_SNAP_ACK, /* the receiver's progress in a snapshot transfer */
    WIRE_JOB,      /* a job_msg (features/jobs/node/jobs.h) */
    WIRE_CHUNK,    /* part of a large frame: position and bytes (node/wire/chunking.h) */
    WIRE_AUTH,     /* proof of the cluster secret, before HELLO or JOIN (peer_auth.h) */
    WIRE_PUBSUB,   /* subscriptions and messages (frontend/pubsub/pubsub_bus.c) */
    WIRE_LOAD,     /* the sender's load and data size (ring/layout.h) */
    WIRE_CLIENTS,  /* about client connections (frontend/client_bus.c) */
    WIRE_USAGE,    /* live bytes and used keys (features/eviction/data_limit.c) */
    WIRE_PROBE,    /* replaces HELLO for a node that looks for a cluster (cluster/seeds.c) */
    WIRE_SEED,     /* reply to PROBE */
    WIRE_CLOCK,    /* commit_ts:8, the sender's commit clock (core/peer.c) */
    WIRE_BACKUP,   /* a message of features/backup/node/message.h */
    WIRE_ROLE,     /* a report of features/backup/standby/promotion.h */
    WIRE_TXN,      /* whether a transaction has ended (coordinator/commit/txn_recover.c) */
    WIRE_TIME,     /* requests a reading of the receiver's clock (cluster/clock_sync.c) */
    WIRE_TIME_REPLY,
    WIRE_ERASURE,    /* a poll or its answer (features/erasure/erasure.c) */
    WIRE_RECEIPTS,   /* a query for receipts or its answer (node/router/in_doubt.h) */
    WIRE_TOKENS,     /* the space that idempotency tokens use (features/tokens/tokens.c) */
    WIRE_CODE,       /* Lua code for later commands (node/wire/code_table.h) */
    WIRE_CODE_LIMIT, /* bytes:4, the size of the sender's table for such code */
    WIRE_ATTACHMENT, /* the receipts of an entry that follows (node/replica/attachments.h) */
    WIRE_REPAIR,     /* a diff_message (shard/range_diff.h) */
    WIRE_RELAY,      /* target:2; precedes HELLO on a connection to a relay (cluster/relay.h) */
    WIRE_DROPPED,    /* group:4, replica:2; reply to CREATE: that replica has a tombstone here */
};

struct wire_hello {
    uint64_t cluster;
    uint16_t node;
    uint64_t disk; /* random id of the sender's data directory */
    /* The ids of the sender's recent process runs, and the end of its write-ahead log when the
     * current run began. The receiver uses them to detect a disk that has reverted to an older
     * state. The list is empty if the sender knows that its disk has reverted and does not take
     * part in consensus. */
    struct incarnation_history history;
    uint64_t wal_end;
    uint64_t incarnation;
    uint8_t cluster_version; /* the highest that the sender supports (ring/ring.h) */
    /* The number of groups with which the sender bootstraps the cluster; 0: unknown. */
    uint32_t groups;
    uint64_t receiver_disk; /* the receiver's disk id as the sender has recorded it; 0: not yet */
    struct bytes peer, client, http, zone; /* the sender's addresses and zone */
    struct bytes colocation;   /* the sender's rules, as in colocation.text (ring/colocation.h) */
    uint16_t sentinel_port[2]; /* as in struct node_config */
    uint8_t protocol;          /* the sender's WIRE_PROTOCOL */
    struct bytes options;      /* a list of node/cluster/agreed_options.h */
    /* The receiver has rejected the sender as rolled back, but its groups have gone on with it.
     * Needs cluster version 28. */
    bool has_gone_on;
};

struct wire_heartbeat {
    struct lease_heartbeat lease;
    uint64_t wal_synced; /* the position up to which the sender's WAL is durable */
    /* The sender needs no lease and no frequent heartbeats. */
    bool relaxed;
    uint16_t busy_ms; /* the sender may now be silent for this long (core/long_step.h); 0: no */
};

enum sickness {
    SICKNESS_NONE,
    SICKNESS_DISK,
    SICKNESS_NETWORK,
    SICKNESS_CPU,
    SICKNESS_FLAPPING,
    SICKNESSES
};

/* A time in which a node leads only if no other can (cluster/sickness.h). All zeros means none. */
struct probation {
    uint8_t cause; /* enum sickness */
    bool sick;     /* the symptoms continue, so the time does not run yet */
    uint32_t left_s;
};

/* A node's overall status, which it sends to the other nodes at the start of each periodic status
 * message (STATE frame), before the entries for its replicas. `synod status` and the health checks
 * use it. */
struct wire_report {
    uint64_t leads, keys, disk_bytes, wal_bytes, disk_free_bytes, memory_bytes, ops_per_s, uptime_s;
    bool uring;
    struct probation probation;                 /* of the sender */
    struct probation verdict;                   /* of the sender on the receiver */
    uint64_t load_lag_us, starved_us, pause_ms; /* as in struct pauses */
    bool slow_wal; /* its WAL writes take far longer than those of other nodes */
    /* Reasons why the sending node declines to lead replication groups: it reaches fewer nodes than
     * others do, its disk is full, or it is shutting down. */
    bool partitioned, disk_full, stopping;
    bool stalled;        /* another such reason: a WAL write hangs, so it sends no heartbeats */
    uint8_t wal_space;   /* enum wal_space_state; unlike disk_full, it changes without delay */
    bool catching_up;    /* it fails stop_check_caught_up */
    bool may_not_return; /* it fails stop_check_can_return */
    bool has_set_aside;  /* its data directory has a folder with old data */
    bool doubts_log;     /* after a power cut, paxos_doubts_log holds for one of its replicas */
    bool has_last_copy;  /* stop_check_has_last_copy */
    uint64_t reach; /* the weight (core/hosts.h) of the sender and of the nodes that it reaches */
    struct node_set unreached; /* the peers to which the sender cannot relay a connection */
    bool complete;             /* the frame has a row for every replica of the sender */
    uint64_t write_us;         /* recent duration of its WAL writes */
    uint64_t epoch;            /* version of the sender's cluster map */
    uint64_t echo;          /* t_send of the last heartbeat that the sender got from the receiver */
    uint64_t workers;       /* task attempts of jobs that it can run concurrently */
    uint64_t tasks;         /* task attempts that are running or queued */
    uint64_t pins;          /* states that it has pinned for database snapshots */
    uint64_t log_window_ms; /* the time in which its WAL would use up its room on the disk */
    /* Encryption at rest: the id of its master key, or 0 if it does not
     * encrypt, and the encrypted share of its files. */
    uint64_t master_key_id, encrypted_ppm;
    uint64_t access_digests;  /* node_host_info.access_digest, the first in the lowest bits */
    uint64_t settled_attempt; /* it needs no receipt up to this attempt (txn/receipt.h) */
};

/* The slots of a group whose split or merge the cluster map does not show yet. */
struct slot_claim {
    uint64_t row_epoch;        /* of the leader's map row of the group; 0: it has no such row */
    uint16_t slot_lo, slot_hi; /* slot_hi is 0 if there is no claim */
};

/* The snapshot that a replica is receiving. */
struct wire_transfer {
    uint16_t from; /* the sending node; 0: there is no transfer, and the other fields are 0 */
    uint8_t percent;
    uint64_t position, bytes;
    uint64_t ms; /* since the transfer began */
};

struct wire_state {
    uint32_t group;
    uint16_t replica; /* id of the sender's replica */
    /* A running checksum of the replica's applied log entries, which replicas compare to detect
     * divergence (shard/metadata.h). The fields are the id of the point where summing began, the
     * sum at the applied log index, and the sum at the last index that is a multiple of
     * SHARD_CHECKPOINT_INTERVAL (0: unknown). */
    uint64_t checksum_origin, checksum, checkpoint_checksum;
    uint64_t chosen, applied, flushed, log_first;
    uint64_t keys, load; /* the replica's key count; commands per second, if it leads */
    /* Only if it leads: the group's size and its lasting load (load_report.c). */
    uint64_t live_bytes, disk_bytes, lasting_load;
    struct slot_claim claim; /* only if it leads */
    paxos_ballot ballot;     /* only if it leads */
    struct wire_transfer transfer;
    bool leads;           /* the sender serves the group as leader */
    bool has_lease;       /* its lease is valid, so no other leader exists */
    bool suspect;         /* its data will be rebuilt or repaired from a peer */
    bool lacks_only_lost; /* see repair_lacks_only_lost */
};

struct wire_command {
    struct caller caller;
    uint64_t id;     /* chosen by the sender, and repeated in the reply */
    uint64_t client; /* commands with the same value run in arrival order */
    uint32_t group;
    /* A fan-out child covers [slot_lo, slot_hi). For a command with keys, slot_hi is the result of
     * leader_order_slot_end. Both are 0 if they do not apply. */
    uint16_t slot_lo, slot_hi;
    bool traced;
    bool late;          /* as in struct request_failure */
    bool may_have_code; /* when sending: it is a script, or wraps other commands */
    /* As in struct request_receipt. All are 0 for a command that needs no receipt. */
    uint64_t attempt;
    paxos_ballot ballot;
    uint32_t unanswered;
    uint32_t waited_ms; /* with an attempt: the part of its deadline that has passed */
    /* The ballot that the sender's replica had promised when it sent the command, or 0. It may
     * confirm a read (paxos_is_confirmed_by). Needs CLUSTER_VERSION_PROMISED. */
    paxos_ballot promised;
    struct publisher publisher;
    uint64_t reply_credit; /* bytes that the sender can accept for the reply */
    /* When sending a forwarded command: the reference-counted buffer that holds the command's last
     * argument, or NULL. */
    struct shared_buf *shared_args;
    /* The arguments of a command that is forwarded to another node. An entry without arguments is a
     * flow control message instead: it allows the waiting command `id` to send a reply of
     * `reply_credit` bytes. A credit of 0 cancels that command's reply; with id 0 it cancels all of
     * the client's replies. See also WIRE_CREDIT_ABANDON. */
    struct cmd_args args;
};

/* As the credit of a flow control message: the client has timed out, so the leader returns all its
 * waiting commands for the group with WIRE_NOT_DONE. */
#define WIRE_CREDIT_ABANDON UINT64_MAX

enum wire_status {
    WIRE_DONE, /* executed; `reply` is the reply for the client */
    /* The forwarded command had no effect and may be resent: the receiving node is not the leader,
     * or stopped being the leader before the command's log entry was committed. */
    WIRE_NOT_DONE,
    WIRE_UNKNOWN,     /* it may or may not have taken effect */
    WIRE_CROSS_GROUP, /* no effect: a script reached keys of other groups */
    /* The forwarded command has had no effect yet, because its reply is larger than the forwarding
     * node offered to accept (flow control). The `reply` field holds the needed size, as an 8-byte
     * number. */
    WIRE_NEEDS_CREDIT,
    WIRE_MOVED, /* no effect: the slot has left this group */
    /* No effect, because an earlier command of the same client was returned. The command may be
     * resent at once. */
    WIRE_FENCED,
    /* No effect, because the command named another ballot. `reply` is the leader's ballot:8, and
     * `visible_position` is its applied position. The command may be resent at once. */
    WIRE_OTHER_BALLOT,
};

struct wire_reply {
    uint64_t id;
    uint8_t status;
    /* The log index that this reply depends on. A replica that has applied the log up to this index
     * has every write that the reply reflects. */
    uint64_t visible_position;
    struct bytes reply;
    /* The Pub/Sub messages that the forwarded command published, returned with its reply if it was
     * executed (redis/command/message.h). */
    struct bytes messages;
    /* The time that the sender spent on evaluating the command; 0 if it is not reported. */
    uint32_t compute_us;
    enum failure failure; /* with WIRE_DONE: why the command has failed, if it has */
};

struct wire_join { /* a new node's disk id, properties and addresses */
    uint64_t disk;
    uint32_t capacity;
    bool witness;
    uint8_t cluster_version;
    uint16_t node; /* the id of a member that only needs the cluster map again; otherwise 0 */
    struct bytes peer, client, http, zone;
    struct ring_lane lane;
};

struct wire_initial_node {
    struct bytes peer;
    uint64_t disk;
};

struct wire_seed { /* a seed's answer to a probe */
    uint64_t disk;
    uint64_t cluster; /* 0: the seed is not a member of a cluster */
    bool witness;
    bool knows_of_cluster; /* it is not a member, but has evidence that a cluster exists */
    struct bytes peer;
    /* The cluster's initial nodes, if the seed is one of them and they started with --seeds. */
    uint8_t initial_count;
    struct wire_initial_node initial[NODE_INITIAL_NODES_MAX];
    uint64_t restored;     /* the fingerprint of its restored rows; 0: it was not restored */
    uint8_t restored_node; /* the node id for which its restore was planned; 0: any */
};

struct wire_joined {
    uint16_t node;
    uint64_t cluster;
    struct bytes rows; /* the cluster map's encoded rows, as blobs */
};

/* Describes the replica that a message from a group's leader concerns: the one that the receiving
 * node must create, or the one for which a snapshot transfer begins. */
struct wire_create {
    uint32_t group;
    uint16_t replica;
    uint16_t slot_lo, slot_hi;
    struct paxos_id config_id;
    struct bytes config; /* encoded */
};

/* Returns the size of the frame at the start of `in`, including its header; 0 if it is incomplete;
 * SIZE_MAX if the header is invalid. */
size_t wire_frame_size(struct bytes in);
/* Returns true if a network test may drop, duplicate, delay or reorder this frame. That holds for
 * independent messages, but not for frames that rely on the connection's order. */
bool wire_frame_may_disturb(struct bytes frame);

/* To write a frame, call wire_begin, append the payload to `out`, and pass the returned offset to
 * wire_end, which fills in the size and the checksum. */
size_t wire_begin(struct buf *out, uint8_t type);
void wire_end(struct buf *out, size_t begun);
/* Finishes a frame (a message between nodes) whose payload continues with the bytes `tail`, by
 * filling in the header's size and checksum. Both include `tail`, but the caller sends those bytes
 * separately. */
void wire_end_with_tail(struct buf *out, size_t begun, struct bytes tail);
/* Encodes a Paxos message for another node as a frame. If `values` is false, the contents of the
 * message's log entries are omitted, and the caller sends them right after the frame, in order. The
 * frame's checksum excludes those contents, so the receiver must verify each one against its
 * entry's hash. */
void wire_put_paxos(struct buf *out, uint32_t group, const struct paxos_message *m,
                    struct bytes (*value_of)(void *handle), bool values);
bool wire_get_paxos(struct bytes payload, uint32_t *group, struct bytes *message);
/* Returns the frame's ordering key. Frames with the same key must arrive in sending order, and
 * other frames may overtake each other. 0 means unordered. */
uint64_t wire_frame_order(struct bytes frame);
uint64_t wire_command_order(uint64_t client);
uint64_t wire_group_order(uint32_t group); /* key of the leader's replication messages */
/* Verifies a complete frame, and returns its type and its payload, which points into `frame`.
 * Returns false for a wrong version or checksum. */
bool wire_open(struct bytes frame, uint8_t *type, struct bytes *payload);

void wire_put_hello(struct buf *out, const struct wire_hello *h);
bool wire_get_hello(struct bytes payload, struct wire_hello *h);
void wire_put_heartbeat(struct buf *out, const struct wire_heartbeat *h);
bool wire_get_heartbeat(struct bytes payload, struct wire_heartbeat *h);
void wire_put_heartbeat_reply(struct buf *out, const struct lease_reply *a);
bool wire_get_heartbeat_reply(struct bytes payload, struct lease_reply *a);
void wire_put_report(struct buf *out, const struct wire_report *r);
void wire_get_report(struct reader *r, struct wire_report *report);
/* Appends the status of one replica to a node's periodic status message (STATE frame). Call it
 * between wire_begin and wire_end. */
void wire_put_state(struct buf *out, const struct wire_state *s);
bool wire_get_state(struct reader *r, struct wire_state *s);
void wire_put_join(struct buf *out, const struct wire_join *j);
bool wire_get_join(struct bytes payload, struct wire_join *j);
/* `run` is the random id of the sender's incarnation, or 0. */
void wire_put_probe(struct buf *out, bool from_first_seed, uint64_t run);
bool wire_probe_is_from_first_seed(struct bytes payload);
uint64_t wire_probe_run(struct bytes payload);
void wire_put_seed(struct buf *out, const struct wire_seed *s);
bool wire_get_seed(struct bytes payload, struct wire_seed *s);
void wire_put_joined(struct buf *out, const struct wire_joined *j);
bool wire_get_joined(struct bytes payload, struct wire_joined *j);
void wire_put_create(struct buf *out, const struct wire_create *c);
bool wire_get_create(struct bytes payload, struct wire_create *c);
/* Appends one client command to `rows`, the payload of a message (COMMAND frame) that forwards a
 * batch of commands to the node that leads their groups. */
void wire_put_command(struct buf *rows, const struct wire_command *c);
/* Appends one client command to a batch that is forwarded to another node, but omits the bytes of
 * its last argument, which the caller sends separately. */
void wire_put_command_head(struct buf *rows, const struct wire_command *c);
void wire_put_reply(struct buf *rows, const struct wire_reply *r);
/* Decodes the next client command from a batch that another node has forwarded; returns false if it
 * is malformed. The arguments point into the received payload, and their array is built in the
 * caller's `storage`. */
bool wire_get_command(struct reader *r, struct wire_command *c, struct buf *storage);
bool wire_get_reply(struct reader *r, struct wire_reply *reply);

#endif
