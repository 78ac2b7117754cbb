/* The position of one source shard's migration, as stored in synod by SYNOD FOLLOW ADVANCE. The
 * stored form is a line of text, so that SYNOD FOLLOW STATUS is readable:
 *
 *     v1 following url=c41e... owner=5f0c... sequence=912 replid=8d1f... offset=70211 database=0
 *
 * If there are stale keys, a newline and their encoding (stale_keys.h) follow. Every stored
 * checkpoint differs from all earlier ones, because each writer has its own `owner` and increments
 * `sequence`.
 *
 * In the phase "copying", the replication id and the offset name the latest writes that synod may
 * hold from an earlier or unfinished copy. There is no id if synod holds none. */
#ifndef SYNOD_TRANSFER_MIGRATE_CHECKPOINT_H
#define SYNOD_TRANSFER_MIGRATE_CHECKPOINT_H

#include "ext/transfer/migrate/applier.h"

#define CHECKPOINT_SCAN_NAME "scan" /* The name of the SCAN fallback's only checkpoint. */

enum checkpoint_phase {
    CHECKPOINT_NONE,      /* Nothing is stored. The stored form is empty. */
    CHECKPOINT_COPYING,   /* The shard's data in synod is incomplete. */
    CHECKPOINT_FOLLOWING, /* synod has the shard's data as of `replication_id` and `position`. */
    CHECKPOINT_SCAN,      /* The SCAN fallback has finished a copy. There is no offset. */
};

struct checkpoint {
    enum checkpoint_phase phase;
    uint64_t url_hash; /* That of the source (source.h). */
    uint64_t owner;    /* The random id of the process that stored the checkpoint. */
    uint64_t sequence;
    char replication_id[SOURCE_ID_MAX]; /* Empty if there is none. */
    struct applier_position position;
};

/* Appends the stored form to `out`. */
void checkpoint_encode(const struct checkpoint *c, struct buf *out);
/* Returns false if `in` is not a stored form. */
bool checkpoint_decode(struct checkpoint *c, struct bytes in);
/* Returns true if `text` is a replication id, which has 40 hexadecimal digits. */
bool checkpoint_is_replication_id(struct bytes text);
/* Returns true if `master` provably has all writes of the stream `replication_id` up to `offset`.
 * An empty id stands for no writes. */
bool checkpoint_is_kept_by(const struct source_info *master, const char *replication_id,
                           int64_t offset);

#endif
