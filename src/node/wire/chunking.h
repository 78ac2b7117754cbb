/* How large frames travel on a connection between nodes: in pieces, so that small frames,
 * heartbeats and votes above all, pass between (docs/internals/formats.md, "Between nodes").
 *
 * A connection carries one large frame at a time, and its out-buffer holds BULK_AHEAD bytes of
 * such, and a piece, at most; the rest waits here. Frames of one `order` arrive in the order in
 * which they were sent, so a small one waits behind a large one of its order; all others pass it.
 * Orders take turns, frame by frame.
 *
 * What arrives is put together in one buffer, whose size the first piece names. If the connection
 * ends, both sides forget what was under way. Threading: the reactor's. */
#ifndef SYNOD_NODE_WIRE_CHUNKING_H
#define SYNOD_NODE_WIRE_CHUNKING_H

#include "base/io.h"
#include "base/list.h"
#include "node/wire/shared_buf.h"

#define WIRE_CHUNK_BYTES    (64u << 10) /* a frame larger than this goes in pieces of as much */
#define CHUNKER_BACKLOG_MAX (IO_OUT_HIGH - 2 * WIRE_CHUNK_BYTES)

struct chunker {
    struct list lanes; /* one for each order of which something waits; the first one's turn it is */
    size_t queued_bytes;         /* bytes that are not in the out-buffer yet */
    struct shared_buf *incoming; /* NULL: no large frame is arriving */
    size_t received_bytes;       /* of it */
    size_t chunk_left;           /* bytes that the present piece still lacks */
};

void chunker_init(struct chunker *b);
void chunker_reset(struct chunker *b); /* the connection ended */

/* Sends a frame: the bytes in `head`, whose memory is taken over, and behind them those of the
 * values, which are held until they are sent. order 0: in none. */
void chunker_send(struct chunker *b, uint64_t order, struct buf *head,
                  struct shared_buf *const *values, uint32_t count);
/* Something large of this order waits, or is under way: what is sent of it goes through bulk_put.
 */
bool chunker_has_queued(const struct chunker *b, uint64_t order);
/* Moves on what waits, as far as the out-buffer has room. Each turn, and when it has drained. */
void chunker_flush(struct chunker *b, struct io_conn *c);

/* Takes the next frame off what arrived. Returns how many bytes are done with; 0: more must come
 * first; SIZE_MAX: not a frame of ours. *frame is set if one is whole; then *whole, if it came in
 * pieces, is the value that it is all of, and the caller's. */
size_t chunker_receive(struct chunker *b, struct bytes in, struct bytes *frame,
                       struct shared_buf **assembled);

#endif
