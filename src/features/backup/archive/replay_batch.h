/* Collects the writes of a replayed log in memory, and ingests them into a storage engine in sorted
 * batches. Writes take effect in the order of the calls. Every key must begin with a valid slot.
 * One thread uses a batch at a time. */
#ifndef SYNOD_FEATURES_BACKUP_ARCHIVE_REPLAY_BATCH_H
#define SYNOD_FEATURES_BACKUP_ARCHIVE_REPLAY_BATCH_H

#include "store/engine.h"

struct replay_batch;

struct replay_batch *replay_batch_new(struct engine *engine);
void replay_batch_free(struct replay_batch *b); /* NULL is allowed. */

void replay_batch_put(struct replay_batch *b, struct bytes key, struct bytes value);
void replay_batch_del(struct replay_batch *b, struct bytes key);
/* Deletes all rows with this prefix. As in a replica, they must never be written again. */
void replay_batch_trash(struct replay_batch *b, struct bytes prefix);
/* Flushes the batch, and then deletes all rows in the range. Returns 0 or a negative errno. */
int replay_batch_discard(struct replay_batch *b, struct engine_range range);
/* Deletes all rows of the slot. */
void replay_batch_wipe(struct replay_batch *b, uint16_t slot);
/* Deletes the keys of a bit set of databases in the slots [slot_lo, slot_hi), with their elements.
 */
void replay_batch_clear(struct replay_batch *b, uint16_t slot_lo, uint16_t slot_hi, uint64_t dbs);

/* Returns the memory that the collected writes use. */
size_t replay_batch_bytes(const struct replay_batch *b);
/* Ingests the collected writes and empties the batch. Returns 0 or a negative errno. */
int replay_batch_flush(struct replay_batch *b);

#endif
