/* Reads a database snapshot on a node that holds a replica of it. A stream covers a range of slots
 * and returns its keys in batches, for SNAPSHOT SCAN and for jobs (docs/internals/snapshots.md).
 *
 * Each stream has a single reader. Streams are opened and closed on the event loop thread, and may
 * be read on any thread. */
#ifndef SYNOD_NODE_DB_SNAPSHOT_SNAPSHOT_READ_H
#define SYNOD_NODE_DB_SNAPSHOT_SNAPSHOT_READ_H

#include "node/node.h"
#include "redis/internal/db_snapshot.h"
#include "redis/protocol/failure.h"

/* Divide one group's part `p` of a database snapshot into slot ranges for parallel readers.
 * snapshot_range_count returns the number of ranges for this part if the whole snapshot should have
 * about `desired` ranges; every node computes the same number. snapshot_range stores the slots of
 * the k-th of `ranges` ranges as [*lo, *hi). */
uint32_t snapshot_range_count(const struct db_snapshot_meta_part *p, int64_t desired);
void snapshot_range(const struct db_snapshot_meta_part *p, uint32_t ranges, uint32_t k,
                    uint16_t *lo, uint16_t *hi);
/* Stores in `node` the ids of the nodes that had the part's data when the snapshot was taken. They
 * keep it even if the group moves or merges. Returns their number, which is at most
 * PAXOS_MEMBERS_MAX. The group's leader comes last, because it is the busiest. */
uint32_t snapshot_part_nodes(struct node *n, struct db_snapshot_meta_part part, uint16_t *node);

struct snapshot_stream;

/* Receives the stream, or NULL, a failure and its text without the code. The text is valid only
 * during the call. FAILURE_NO_SNAPSHOT means that this node lacks the data, although another
 * replica may have it. FAILURE_TRYAGAIN is temporary. */
typedef void snapshot_open_fn(void *ctx, struct snapshot_stream *s, enum failure why,
                              const char *error);

/* Opens a stream over the slots [slot_lo, slot_hi) of a database snapshot. The slots must have
 * belonged to one group when the snapshot was taken. Event loop thread only.
 *
 * `done` is called once on the event loop, possibly before this function returns, unless the node
 * shuts down first. */
void snapshot_open(struct node *n, uint64_t snapshot_id, uint16_t slot_lo, uint16_t slot_hi,
                   snapshot_open_fn *done, void *ctx);
/* Closes and frees a snapshot stream, which need not have been read to its end. Call it on the
 * event loop thread, while no other thread is reading the stream. */
void snapshot_close(struct snapshot_stream *s);

/* Selects the logical database (as in SELECT) for later reads from the stream. The default is 0. */
void snapshot_select(struct snapshot_stream *s, uint8_t db);

/* Returns the view through which the stream reads, so that its reading thread can limit it. */
struct view *snapshot_view(struct snapshot_stream *s);

enum snapshot_result {
    SNAPSHOT_MORE,        /* a batch was returned, and more may follow */
    SNAPSHOT_END,         /* the last batch was returned */
    SNAPSHOT_E_IO,        /* reading from the store failed; the output is incomplete */
    SNAPSHOT_E_TOO_LARGE, /* a value exceeds the size limit of a batch; the output is incomplete */
};
#define SNAPSHOT_VALUE_MAX (64u << 20)

/* Appends the next batch of keys and values of the snapshot to `records`, in the format of
 * db_snapshot_read (redis/internal/db_snapshot.h), and advances *cursor. Start with *cursor =
 * scan_slot_cursor(slot_lo). After SNAPSHOT_END, *cursor is DB_SNAPSHOT_CURSOR_END. Keys that had
 * expired when the snapshot was taken are skipped. Blocks on the disk; any thread may call it, one
 * at a time per stream. */
enum snapshot_result snapshot_read_batch(struct snapshot_stream *s, uint64_t *cursor,
                                         const struct db_snapshot_read_options *options,
                                         struct buf *records);
/* Appends the next part of one key's large value in the snapshot to `out` (see
 * db_snapshot_read_part). Returns SNAPSHOT_END on success or SNAPSHOT_E_IO. Blocks on the disk; any
 * thread may call it, one at a time per stream. */
enum snapshot_result snapshot_read_value_part(struct snapshot_stream *s, struct bytes key,
                                              struct dump_part *part, struct buf *out);
/* Sets *dbs to a bit mask of the logical databases that have keys in the stream's slots. Returns
 * SNAPSHOT_END on success or SNAPSHOT_E_IO. Blocks on the disk; any thread may call it, one at a
 * time per stream. */
enum snapshot_result snapshot_databases(struct snapshot_stream *s, uint64_t *dbs);

#endif
