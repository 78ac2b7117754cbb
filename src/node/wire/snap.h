/* The frames of a snapshot transfer (cluster/snapshot_transfer.c). wire.h describes all frames. */
#ifndef SYNOD_NODE_WIRE_SNAP_H
#define SYNOD_NODE_WIRE_SNAP_H

#include "base/buf.h"

struct wire_snap {
    uint32_t group;
    uint16_t replica; /* id of the replica that receives the snapshot */
    uint64_t id;      /* of this transfer; chosen at random by the sender */
    /* CHUNK: its number from 1, or 0 in a sign of life. ACK: see the status. BEGIN: the overlap
     * (shard/metadata.h). */
    uint64_t sequence;
    uint8_t status;     /* enum wire_snap_status; REFUSED in a CHUNK cancels the transfer */
    struct bytes bytes; /* BEGIN: the header; CHUNK: the chunk */
};
enum wire_snap_status {
    WIRE_SNAP_CONTINUE, /* chunks up to `sequence` have arrived, and more may be sent */
    WIRE_SNAP_DONE,
    WIRE_SNAP_REFUSED,
    /* The receiver's reply to the start of a snapshot transfer. It already has the chunks up to
     * number `sequence`, and `bytes` is the last key in them, so the sender can resume from
     * there. */
    WIRE_SNAP_BEGUN,
    WIRE_SNAP_BUSY,    /* the receiver is still deleting its old data, or ingesting */
    WIRE_SNAP_STALLED, /* the receiver is idle, and has received nothing for a while */
    /* In a CHUNK: like REFUSED, because the sender cannot read the next rows. */
    WIRE_SNAP_UNREADABLE,
};

void wire_put_snap(struct buf *out, uint8_t type, const struct wire_snap *s);
bool wire_get_snap(struct bytes payload, struct wire_snap *s);

#endif
