/* Sends large frames between nodes in chunks, so that small frames such as heartbeats and votes can
 * pass between the chunks (docs/internals/formats.md).
 *
 * A connection carries one large frame at a time. Its output buffer holds at most
 * CHUNKER_BACKLOG_MAX bytes plus one chunk; the rest is queued here. Frames with the same `order`
 * key arrive in sending order, so a small frame waits behind a large one with its key. Other frames
 * overtake it. Keys are served round-robin, frame by frame.
 *
 * The receiver reassembles a frame in one buffer, whose size is in the first chunk. When the
 * connection closes, both sides discard partial frames. Threading: event loop only. */
#ifndef SYNOD_NODE_WIRE_CHUNKING_H
#define SYNOD_NODE_WIRE_CHUNKING_H

#include "base/io.h"
#include "base/list.h"
#include "base/shared_buf.h"

#define WIRE_CHUNK_BYTES    (64u << 10) /* larger frames are split into chunks of this size */
#define CHUNKER_BACKLOG_MAX (IO_OUT_HIGH - 2 * WIRE_CHUNK_BYTES)

struct chunker {
    struct list lanes;           /* one queue per order key; the first is served next */
    size_t queued_bytes;         /* bytes not yet in the connection's output buffer */
    struct shared_buf *incoming; /* the frame being reassembled, or NULL */
    size_t received_bytes;       /* bytes of `incoming` received so far */
    size_t chunk_left;           /* bytes of the current chunk that have not arrived yet */
};

void chunker_init(struct chunker *b);
void chunker_reset(struct chunker *b); /* call when the connection has closed */

/* Queues a frame (a message to another node) for sending in chunks. The frame consists of `head`
 * followed by the bytes of `values`. Takes over the memory of `head`, and retains the values until
 * they are sent. Frames with the same nonzero `order` arrive in sending order; 0 means
 * unordered. */
void chunker_send(struct chunker *b, uint64_t order, struct buf *head,
                  struct shared_buf *const *values, uint32_t count);
/* Returns true if a frame (a message to another node) with the ordering key `order` is queued or
 * partly sent. Further frames with that key must then be queued with chunker_send too, so that they
 * do not overtake it. */
bool chunker_has_queued(const struct chunker *b, uint64_t order);
/* Moves queued data to the connection until its output buffer is full. Call it in every loop
 * iteration, and when the buffer has drained. */
void chunker_flush(struct chunker *b, struct io_conn *c);

/* Parses the next frame or chunk from received bytes. Returns the number of bytes consumed, 0 if
 * more input is needed, or SIZE_MAX for invalid input. Sets *frame when a frame is complete. If it
 * arrived in chunks, also sets its backing buffer, which the caller must release. */
size_t chunker_receive(struct chunker *b, struct bytes in, struct bytes *frame,
                       struct shared_buf **assembled);

/* ---- the encoding of a chunk (wire.c) ---- */

/* A chunk's checksum covers only this; the data has its frame's checksum. */
#define WIRE_CHUNK_HEAD 8
struct wire_chunk {
    uint32_t total, at, size; /* size of the whole frame; offset and size of this chunk */
};

/* Writes the header of one chunk of a large frame (a message between nodes). The chunk holds `size`
 * bytes at offset `at` of a frame of `total` bytes. The caller appends the chunk's bytes. */
void wire_put_chunk(struct buf *out, uint32_t total, uint32_t at, uint32_t size);
/* Parses the header of a chunk (one piece of a large message between nodes) at the start of `in`.
 * Returns 1 on success, even if the chunk's data is incomplete; 0 for another frame type or too few
 * bytes; -1 for a corrupt header. */
int wire_get_chunk(struct bytes in, struct wire_chunk *p);

#endif
