/* The applied record: a replica's metadata in the storage engine, including its slots, applied log
 * position and configuration (docs/internals/formats.md). A replica exists on a node exactly if the
 * engine has this record, and the node reads it before any other data of the replica.
 *
 * Every flush rewrites the record atomically with the data. The functions here write it when no
 * shard is open: when a replica is created, removed or repaired.
 *
 * INV-RECORD-1: the slot ranges of a node's LIVE and INSTALLING replicas are disjoint.
 * INV-RECORD-2: the replica id in a group's record never decreases, and an id in a tombstone (DEAD)
 * is never used again.
 *
 * Writes that would violate an invariant are rejected.
 *
 * Threading: shard_write_records is called on the event loop and works on a pool thread. The other
 * functions that take an engine block the calling thread. */
#ifndef SYNOD_SHARD_METADATA_H
#define SYNOD_SHARD_METADATA_H

#include "base/io.h"
#include "paxos/paxos.h"
#include "store/engine.h"

enum shard_state {
    SHARD_LIVE = 1,
    /* A snapshot installation is incomplete. The data in the slots is invalid and must be wiped and
     * fetched again. */
    SHARD_INSTALLING,
    /* A tombstone of a removed replica. This disk must never reuse this replica id or a lower one
     * for the group. */
    SHARD_DEAD,
};

/* The state checksum detects diverged replicas. It is a running sum of hashes over the positions
 * and values of all applied data entries. Replicas of a group at the same applied position have the
 * same sum, if they started counting from the same origin. */
/* The origin of a checksum that has run since cluster bootstrap. */
#define STATE_CHECKSUM_BOOTSTRAP 1
struct state_checksum {
    /* Identifies the starting point of the sum; 0 for a replica created before checksums
     * existed. */
    uint64_t origin;
    uint64_t sum;
};

struct shard_record {
    uint32_t group;
    uint8_t state; /* enum shard_state */
    uint16_t replica;
    uint16_t slot_lo, slot_hi;
    /* The applied log position. For INSTALLING: the replica's chosen position when the installation
     * began. */
    uint64_t applied;
    struct paxos_id last_valid;
    int64_t now_ms;
    /* Log position of the SEAL that stopped the group for a merge; 0 if it is not sealed. */
    uint64_t sealed;
    /* Log position of the last installed snapshot, or 0. WAL entries up to this position may never
     * have been chosen. */
    uint64_t installed;
    /* Added to the log position of an entry to form the ids of the objects that it creates. */
    uint64_t objid_base;
    struct state_checksum checksum;
    /* When unsafe recovery forced the group to continue without a majority (shard_recover); 0 if
     * never. */
    int64_t recovered_ms;
    /* The log entry that set the configuration; {0, 0} for the bootstrap configuration. */
    struct paxos_id config_id;
    /* The group's membership, encoded by the node and opaque here. Borrowed. */
    struct bytes config;
};

/* Calls `each` for the record of every replica in the engine, including tombstones of removed
 * replicas, in group order. The record is borrowed for the call. Blocks, so use it only at startup.
 * Returns false if the engine failed or a record is damaged. `error` then gives the cause and
 * remedy, and some records may have been visited. */
bool shard_list(struct engine *e, void (*each)(void *ctx, const struct shard_record *r), void *ctx,
                char *error, size_t error_size);

struct shard_record_update {
    struct shard_record record;
    bool wipe_data; /* Also delete all data in the record's slots. */
};

/* An asynchronous write of replica records. shard_write_records copies its arguments and writes the
 * records durably and atomically on a pool thread. The records must be of distinct groups, and no
 * shard may be open on those groups. The returned handle is needed only for shard_write_abandon.
 *
 * `done` runs on the event loop with 0 or a negative errno. After an error nothing has changed.
 * -EEXIST (slots overlap another replica's, INV-RECORD-1) and -ESTALE (replica id already used,
 * INV-RECORD-2) are permanent. Others, such as -ENOSPC, may be retried. */
struct shard_write;
struct shard_write *shard_write_records(struct io *io, struct engine *e,
                                        const struct shard_record_update *updates, uint32_t count,
                                        void (*done)(void *ctx, int error), void *ctx);
/* A blocking version of shard_write_records, for use at startup. Returns 0 or a negative errno. */
int shard_write_records_now(struct engine *e, const struct shard_record_update *updates,
                            uint32_t count);
/* A replica whose data in the engine is damaged. shard_repair wipes the slots of such replicas,
 * marks them INSTALLING so that they fetch a snapshot, and makes the engine discard its unreadable
 * files. It returns the result of the engine's `repair` operation, or a negative errno. It blocks,
 * and no shard may be open on these groups. */
struct shard_loss {
    uint32_t group;
    uint64_t watermark; /* The highest log position that the replica knows to be chosen. */
};
int shard_repair(struct engine *e, const struct shard_loss *loss, uint32_t count);
/* Overwrites the group's configuration on an operator's command, without agreement of a majority
 * (unsafe recovery). The rest of the replica is unchanged. Blocks, and the node must be stopped.
 * Returns 0 or a negative errno. */
int shard_recover(struct engine *e, uint32_t group, struct paxos_id config_id, struct bytes config,
                  int64_t now_ms);
/* Frees an unfinished write after the I/O backend has been destroyed and can no longer complete
 * it. */
void shard_write_abandon(struct shard_write *w);

/* ---- for the other files in src/shard ---- */

struct shard_slot_count {
    uint16_t slot;
    uint8_t db;
    uint64_t keys;
};

/* Appends the encoding of an applied record to `out`, except for the key counts per slot that end
 * it. */
void shard_record_encode(const struct shard_record *r, struct buf *out);
void shard_record_encode_count(struct buf *out, struct shard_slot_count c);
/* Decodes and validates an applied record. Sets *counts to a reader of its key counts for
 * shard_record_next_count. The configuration is borrowed from `value`. Returns false if the record
 * is damaged. */
bool shard_record_decode(uint32_t group, struct bytes value, struct shard_record *r,
                         struct reader *counts);
/* Decodes the next per-slot key count of an applied record. Returns 1 on success, 0 at the end, and
 * -1 if the data is damaged. */
int shard_record_next_count(const struct shard_record *r, struct reader *counts,
                            struct shard_slot_count *c);
/* Checks whether these replica records may be written. Returns 0 if so, -EEXIST if slot ranges
 * would overlap, -ESTALE if a replica id was already used, or -EIO if reading failed. Blocks. */
int shard_records_check(struct engine *e, const struct shard_record *records, uint32_t count);

#endif
