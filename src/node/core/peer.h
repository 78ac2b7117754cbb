/* Another node, and what is said to it. Connections are made by cluster/transport.c. */
#ifndef SYNOD_NODE_CORE_PEER_H
#define SYNOD_NODE_CORE_PEER_H

#include "base/list.h"
#include "node/node.h"
#include "node/wire/chunking.h"
#include "node/wire/peer_auth.h"
#include "node/wire/wire.h"

struct peer_watch {                       /* cluster/availability.c */
    uint64_t leads[NODE_GROUPS_MAX / 64]; /* a bit for each group that the peer reports to serve */
    bool reachable;                       /* as last logged */
    uint64_t lost_at; /* the time of its last message before it became unreachable; else 0 */
    int error; /* why the last outgoing connection ended: an errno; -1: closed; 0: timed out */
};

struct peer {
    struct node *node;
    uint16_t id;
    char address[64];                         /* as it said last, or */
    char map_address[64];                     /* ... its row did */
    struct io_conn *out;                      /* dialled by me; carries what I say */
    struct peer_auth auth;                    /* on that */
    bool out_ready;                           /* its HELLO came back, at up_since */
    bool out_hello_pending, in_hello_pending; /* a HELLO came on it, and is not on disk yet */
    uint64_t up_since, last_received_at;
    uint64_t state_sent_at;     /* when it was last told how far groups are */
    uint64_t full_state_at;     /* when it last named every replica that it has */
    uint64_t heartbeat_sent_at; /* its clock when it sent the last heartbeat that came here */
    uint64_t state_valid_at; /* my clock, no later than when it made its last word on how far groups
                                are */
    struct io_conn *in;      /* the one it dialled, after its HELLO */
    uint64_t dial_at, backoff;
    bool knows_my_disk; /* it has recorded my disk */
    bool removed;       /* from the cluster: let go of at the next turn */
    char client[64], http[64], zone[32];
    uint64_t disk;  /* of the one whose HELLO was taken; 0: none */
    uint64_t epoch; /* of its copy of the cluster map, as last said */
    uint64_t incarnation;
    uint8_t cluster_version; /* the highest that it can work at, by its last HELLO */
    uint64_t wal_synced;     /* its log was on disk up to here, as it last said */
    uint64_t warned_at;
    bool clock_known;          /* since its HELLO: */
    int64_t clock_ms;          /* offset of its clock (clock.h) */
    struct wire_report report; /* as it last said, at report_at */
    uint64_t report_at;
    struct peer_watch watch;
    struct list forwarded; /* requests sent on `out`, in order */
    size_t credit_bytes;   /* bytes of large replies that are under way to here (flow_control.c) */
    struct buf commands;   /* rows for `out` */
    struct buf replies;    /* rows for `in` */
    struct buf out_frames, in_frames;       /* of this turn; all leave at its end, */
    size_t lazy_bytes;                      /* ... unless out_frames has only these bytes, */
    uint64_t lazy_deadline;                 /* ... which wait until then */
    struct chunker out_chunker, in_chunker; /* large frames, both ways */
};

/* ---- peer.c ---- */
void peer_send(struct node *n, uint16_t to, struct bytes frame);
/* The entries' values are not copied if they are large. */
void peer_put_paxos(struct node *n, uint16_t to, uint32_t group, const struct paxos_message *m);
/* The same for a small one that goes with whatever is said next, within a tick: by itself it would
 * cost a send here and a wake-up there. */
void peer_put_paxos_lazy(struct node *n, uint16_t to, uint32_t group,
                         const struct paxos_message *m);
/* Some of what was sent to the group's replica there, and is large, has not left yet. */
bool peer_sending(const struct node *n, uint16_t to, uint32_t group);
/* As peer_out, for what may be large: NULL also where much waits already. */
struct buf *peer_out_large(struct node *n, uint16_t to);
struct buf *peer_out(struct node *n,
                     uint16_t to); /* NULL: not connected, or too much waits already */
/* Rows of this turn's frames. To be called only where peer_out gives something, and with `in`. */
void peer_put_command(struct peer *p, const struct wire_command *c);
void peer_put_reply(struct peer *p, const struct wire_reply *r);
void peers_flush(struct node *n);                                      /* at the end of the turn */
void peer_warn(struct peer *p, const char *text, const char *address); /* now and then */

#endif
