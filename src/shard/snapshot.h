/* Replica snapshots: a replica's complete state at one log position, sent as chunks of sorted rows
 * to another replica of the group (docs/internals/formats.md).
 *
 * The sender reads the storage engine's state at shard->flushed through an iterator, so its shard
 * can keep applying and flushing, or even be freed. The snapshot's header is the applied record of
 * that state. The receiver replaces its replica's data in the engine.
 *
 * INV-SNAPSHOT-1: the receiver's engine is always in one of three states: the replica's old state;
 * the new state, in which the rows that have not arrived yet are a hole (store/layers.h); or an
 * INSTALLING marker with arbitrary data in the slots. Each ingestion replaces the old rows of its
 * range atomically with the record, so the work survives a crash. Only the modes that begin with a
 * wipe write the marker.
 *
 * INV-SNAPSHOT-2: a replica never moves backwards. The snapshot's position must be at least the
 * position that the replica has applied or knows to be chosen, even if only the marker still
 * records it. Its WAL may no longer have the entries below that position, and an acceptor that
 * forgot an accepted entry could let a different one be chosen.
 *
 * Threading: call on the event loop; reading, verifying and ingesting run on pool threads. Each
 * object allows one asynchronous call at a time. Its `done` callback runs on the event loop, never
 * from within the call, and may free the object. */
#ifndef SYNOD_SHARD_SNAPSHOT_H
#define SYNOD_SHARD_SNAPSHOT_H

#include "shard/shard.h"

/* Target size of one chunk of a snapshot transfer, in bytes. A chunk ends with the record that
 * takes it to this size. */
#define SNAPSHOT_CHUNK (960u << 10)
/* The largest snapshot chunk that a receiver accepts, in bytes. It exceeds the normal chunk size
 * because a single record may be large. */
#define SNAPSHOT_CHUNK_MAX (64u << 20)
/* The receiver of a snapshot buffers up to this many bytes before it writes them to the storage
 * engine in one batch. */
#define SNAPSHOT_INGEST_BYTES (16u << 20)

/* ---- sender ---- */

struct snapshot_out;

/* Starts reading a snapshot of a replica's state as of its last memtable flush, to send to another
 * replica. The receiver gets later entries from the log. Returns NULL if the storage engine failed,
 * or if no snapshot is possible now: a flush is running, a split or merge of the group is not
 * flushed yet, or the replica is itself waiting for a snapshot. */
struct snapshot_out *snapshot_out_new(struct shard *s);
/* Makes the header describe an earlier flush, whose applied record is copied. The chunks still have
 * the rows of the last flush, so only a witness may receive this snapshot. */
void snapshot_out_set_record(struct snapshot_out *o, uint32_t group, uint64_t position,
                             struct bytes record);
/* Frees the snapshot reader. If a read is in progress, it is freed when that read ends, and `done`
 * is not called. */
void snapshot_out_free(struct snapshot_out *o);
/* Frees the snapshot reader immediately. Use only after the I/O backend has been destroyed and can
 * complete no read. */
void snapshot_out_abandon(struct snapshot_out *o);
/* Sets the target size of the snapshot's chunks in bytes; the default is SNAPSHOT_CHUNK. A chunk
 * may exceed it by one record. */
void snapshot_out_set_chunk(struct snapshot_out *o, size_t bytes);
/* Returns the encoded snapshot header, which is borrowed until `o` is freed. */
struct bytes snapshot_out_header(const struct snapshot_out *o);
uint64_t snapshot_out_position(const struct snapshot_out *o);
/* Reads the next chunk of the snapshot on a pool thread and passes it to the callback `done`. The
 * chunk is borrowed until the next call. `error` is 0, or -EIO at damage or a hole, after which the
 * reader must be freed; the storage engine's statistics have the details. Must not be called after
 * the last chunk. */
void snapshot_out_next(struct snapshot_out *o,
                       void (*done)(void *ctx, struct bytes chunk, int error), void *ctx);
/* Returns true once the sender has read the last chunk of the snapshot. */
bool snapshot_out_ended(const struct snapshot_out *o);
/* Estimates the progress of the snapshot in percent from the hash slot reached, assuming that keys
 * are spread evenly. Must not be called while a chunk is being read. */
int snapshot_out_percent(const struct snapshot_out *o);
/* Resumes an interrupted snapshot transfer: the next chunk starts after the key `after`, the last
 * one that the receiver has. An empty key restarts from the beginning. Returns false, changing
 * nothing, if the key is outside the snapshot's hash slots. */
bool snapshot_out_seek(struct snapshot_out *o, struct bytes after);

/* ---- receiver ---- */

struct snapshot_in;

enum snapshot_mode {
    /* Wipes the old rows first, and leaves no holes. For witnesses. */
    SNAPSHOT_WHOLE,
    SNAPSHOT_WIPE_FIRST, /* For a disk that has no room for new rows beside the old ones. */
    /* Deletes old rows only together with the arrival of the new ones. If the replica has holes
     * already, it acts like the next mode, which keeps the progress of an earlier transfer. */
    SNAPSHOT_BY_RANGE,
    /* Needs no chunks. The old rows stay in a hole that spans all slots, for a comparison with
     * those of another replica (range_diff.h). */
    SNAPSHOT_HEADER_ONLY,
};

struct snapshot_in_options {
    struct io *io;
    struct engine *engine;
    struct value_cache *cache;
    uint32_t group;
    uint16_t replica; /* The id of the receiving replica, which it keeps. */
    bool witness;     /* A witness stores no data, so it needs only the header and no chunks. */
    enum snapshot_mode mode;
    struct bytes header; /* The sender's snapshot header; copied. */
    /* The highest log position that the receiving replica knows to be committed. This or its
     * applied position, whichever is higher, is stored when the installation begins, so that the
     * replica never installs an older snapshot. */
    uint64_t watermark;
    /* The shard_record.overlap of a new state with holes. It is cut off at the watermark. */
    uint64_t overlap;
    size_t ingest_bytes; /* Bytes to buffer per ingestion; 0 selects SNAPSHOT_INGEST_BYTES. */
    /* Called with 0 once the replica is ready to accept chunks. After a negative errno, nothing has
     * changed:
     *
     * - -ENOENT: this node has no such replica.
     * - -ESTALE: the replica id differs, or the snapshot is older than the replica
     *   (INV-SNAPSHOT-2).
     * - -EEXIST: another group's replica on this node owns some of the hash slots.
     * - -ENOSPC or another I/O error. */
    void (*begun)(void *ctx, int error);
    void *ctx;
};

/* Decodes a snapshot header, so that the node can decide whether to install the snapshot. Returns
 * false if the header is damaged or belongs to another group. The decoded membership points into
 * the header. */
bool snapshot_header_read(uint32_t group, struct bytes header, struct shard_record *r);

/* Starts installing a snapshot from another replica. The group's local state machine must be
 * closed. Returns NULL, changing nothing, if the snapshot's header is damaged or belongs to another
 * group. */
struct snapshot_in *snapshot_in_new(const struct snapshot_in_options *options);
/* Frees the snapshot receiver. If an asynchronous call is in progress, the receiver is freed when
 * that call ends, and the call's callback does not run. */
void snapshot_in_free(struct snapshot_in *in);
/* Frees the snapshot receiver immediately. Use only after the I/O backend has been destroyed and
 * can complete no operation. */
void snapshot_in_abandon(struct snapshot_in *in);
/* Verifies and stores the next chunk, and takes ownership of its buffer. `done` receives 0 or a
 * negative errno: -EBADMSG (damaged, or from another snapshot), -EPROTO (out of sequence, or keys
 * out of order or range), or an I/O error such as -ENOSPC. After an error, the earlier chunks are
 * kept, and the transfer can resume after snapshot_in_last_key. */
void snapshot_in_chunk(struct snapshot_in *in, struct buf take_chunk,
                       void (*done)(void *ctx, int error), void *ctx);
/* Returns the last key of the snapshot that has been received, after which the sender resumes if
 * the connection was lost. The key is borrowed until the next call. Must not be called while an
 * asynchronous call is in progress. */
struct bytes snapshot_in_last_key(const struct snapshot_in *in);
/* Like snapshot_out_percent. Must not be called while an asynchronous call is in progress. */
int snapshot_in_percent(const struct snapshot_in *in);
/* Returns true if no further chunk is needed. */
bool snapshot_in_complete(const struct snapshot_in *in);
enum snapshot_progress {
    SNAPSHOT_UNTOUCHED, /* The engine still has the replica's old state. */
    SNAPSHOT_EMPTY,     /* The engine has a marker. */
    SNAPSHOT_BUFFERED,  /* Likewise, and there are rows in memory. */
    SNAPSHOT_STORED,    /* The engine has the new state, possibly with a hole. */
};
/* Must not be called while an asynchronous call is in progress. */
enum snapshot_progress snapshot_in_progress(const struct snapshot_in *in);
/* Completes a snapshot installation by writing the remaining data and the replica's new metadata to
 * the storage engine. If the callback `done` receives 0, the replica is at the snapshot's log
 * position and may be opened. Missing chunks leave a hole, or cause -EPROTO with
 * SNAPSHOT_WHOLE. After an error, the call may be repeated. */
void snapshot_in_finish(struct snapshot_in *in, void (*done)(void *ctx, int error), void *ctx);

#endif
