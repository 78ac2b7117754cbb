/* A shard is one replica's copy of a group's state: the state machine behind the Paxos log. Every
 * replica applies chosen entries to it. The leader also evaluates commands on it, which produces
 * the effects (puts and deletes, shard/effects.h) to replicate.
 *
 * The value of a DATA entry is version:1 (1), now_ms:8, and the effects. now_ms is the leader's
 * clock at evaluation, and never less than in the previous entry. It is the group's time, by which
 * keys expire.
 *
 * Evaluation. The leader collects the effects of all commands between two proposals in one batch,
 * which becomes the entry at position `next`. It writes them to the memtable immediately as pending
 * writes, so that later commands see them. shard_end_leading discards the pending writes.
 *
 * Splitting. A SPLIT effect (view_split) is alone in its entry, at position p. Applying it divides
 * the shard on every replica. The shard keeps the slots [slot_lo, at). The rest go to the split
 * child, whose record has applied = last_valid = config_id = p. The first flush that covers p
 * writes both records atomically and then calls child_created, after which a shard may be opened
 * for the child. INV-SHARD-1: the engine holds one replica before that flush and two after it,
 * never a state in between. Between evaluating a split and applying or losing it, the leader
 * rejects writes with VIEW_RETRY_LATER.
 *
 * Merging. A SEAL entry in the right-hand group stops all reads and writes there. A MERGE entry in
 * the left-hand group, at position p, then takes over its slots and their data in the engine. A
 * replica can apply the MERGE only after the right-hand replica on the same node has applied the
 * SEAL, flushed up to it and closed (shard_merge_ready). A shard that is flushed up to its SEAL
 * never flushes again, so it can be closed at any time. The flush that covers p atomically writes
 * the widened record and a tombstone for the other replica.
 *
 * Witnesses. A witness votes but stores no data. Its shard applies only the metadata in entries:
 * slots, seal, configuration and the last valid entry. It is never evaluated on, read or copied.
 *
 * Threading: event loop only. */
#ifndef SYNOD_SHARD_H
#define SYNOD_SHARD_H

#include "ring/slot.h"
#include "shard/metadata.h"
#include "shard/sweep.h"
#include "shard/key_counts.h"
#include "shard/view.h"
#include "store/layers.h"

/* A batch accepts further commands until its effects reach this many bytes. */
#define SHARD_BATCH_MAX   (1u << 20)
#define SHARD_EFFECTS_MAX (48u << 20) /* Maximum bytes of effects of one command. */
/* The highest value of objid_base + log position at which new objects (collections and long
 * strings) may be created. Object ids must stay below 2^63 (redis/internal/write_set.h). The gap up
 * to 2^47 is left for transactions that are already prepared. */
#define SHARD_OBJID_POSITION_MAX ((1ull << 47) - (1ull << 40))
/* Maximum number of objects that one log entry may create. */
#define SHARD_OBJECTS_MAX 0xffffu
#define SHARD_CHECKPOINTS 8
/* Log positions between saved values of the state checksum. */
#define SHARD_CHECKPOINT_INTERVAL 1024

struct shard {
    uint32_t group;
    /* SHARD_LIVE, or SHARD_INSTALLING, in which nothing may be applied, flushed or read. */
    uint8_t state;
    bool witness; /* The replica stores no data, and entries update only its metadata. */
    uint16_t replica;
    uint16_t slot_lo, slot_hi;
    struct layers *layers;
    /* Log position of the SEAL that stopped the group for a merge; 0 if it is not sealed. */
    uint64_t sealed;
    /* Log position of the last wipe (FLUSHALL) applied since the shard was opened. */
    uint64_t wiped;
    uint64_t objid_base;
    uint64_t installed; /* Log position of the last installed snapshot (metadata.h). */
    /* The applied entry that set `config`; {0, 0} for the bootstrap configuration. */
    struct paxos_id config_id;
    struct buf config; /* The group's membership, as the node encoded it. */

    uint64_t applied; /* The highest log position that was applied, or skipped as invalid. */
    struct paxos_id last_valid;
    struct state_checksum checksum; /* The state checksum at `applied`. */
    int64_t recovered_ms;           /* Time of the last unsafe recovery; 0 if never. */
    struct {
        uint64_t position, sum; /* position is 0 while the checkpoint is unused. */
        /* The state checksum at the most recent multiples of SHARD_CHECKPOINT_INTERVAL. */
    } checkpoint[SHARD_CHECKPOINTS];
    /* The group's time: that of the last applied entry, or of the open batch if later. */
    int64_t now_ms;
    int64_t entry_ms; /* The time in the last applied entry, which is the same on all replicas. */
    int64_t keys;     /* Number of keys at the applied position. */
    struct key_counts key_counts; /* The key counts per database and slot. */
    /* The group is known to have no transaction records. This saves searching for them, which reads
     * a block of every SST file, and blocks with large values are expensive. */
    bool no_txn_rows;
    /* The applied position at which shard_check last verified the key counts. */
    uint64_t counts_checked_at;

    /* The fields from here to `sweep` are used only at the leader. */
    uint64_t next; /* The log position that the open batch will get. */
    /* The highest position written to the memtable. It exceeds `applied` while writes are
     * pending. */
    uint64_t written_high;
    uint32_t objects; /* Object ids used by the open batch. */
    /* Position of a split, seal or merge that is evaluated but not applied yet; 0 if none. */
    uint64_t boundary;
    /* Position of the last configuration entry that is proposed but not applied yet; 0 if none. */
    uint64_t pending_config;
    /* A replica that has applied this position has all data that the last evaluation read or
     * wrote. */
    uint64_t depends_on;
    /* The value of the next entry to propose: header and effects. Empty if there is nothing to
     * propose. */
    struct buf batch;
    struct sweep sweep;

    uint64_t flushed; /* The storage engine holds all writes up to this log position. */
    /* Limits in bytes, at most SHARD_BATCH_MAX and SHARD_EFFECTS_MAX. */
    size_t batch_max, effects_max;
};

struct shard_options {
    struct io *io;
    struct engine *engine;
    struct value_cache *cache;
    uint32_t group;
    bool witness;
    /* Limits in bytes; 0 selects SHARD_BATCH_MAX and SHARD_EFFECTS_MAX. */
    size_t batch_max, effects_max;
    void (*flushed)(void *ctx, struct shard *s, int error);
    /* Called when a flush has stored the record of a group that was split off this one, so that its
     * shard can be opened. Runs before that flush's `flushed` callback and must not free `s`. The
     * record is borrowed for the call. May be NULL. */
    void (*child_created)(void *ctx, struct shard *s, const struct shard_record *child);
    /* Called, in order, for each cluster map row (a system row in slot 0) that an applied entry
     * puts or deletes. May be NULL. */
    void (*system)(void *ctx, struct shard *s, struct bytes suffix, struct bytes value,
                   bool deleted);
    /* Called for each transaction record that an applied entry puts or deletes, with its full
     * engine key (key_layout.h). May be NULL. */
    void (*txn)(void *ctx, struct shard *s, struct bytes key, struct bytes value, bool deleted);
    /* Called after applying an entry with a DB_SNAPSHOT effect. The callback should pin the shard's
     * current state for ttl_ms, or release the pin for this database snapshot if ttl_ms is 0. Never
     * called on a witness. May be NULL. */
    void (*db_snapshot)(void *ctx, struct shard *s, uint64_t snapshot_id, uint64_t ttl_ms);
    void *ctx;
};

/* Opens a replica's shard from its applied record in the storage engine. Blocks. A replica that is
 * waiting for a snapshot (SHARD_INSTALLING) can be opened too, but only to read its configuration.
 * Returns NULL, with a message in `error`, if the replica does not exist, the engine failed, or the
 * record is damaged. */
struct shard *shard_new(const struct shard_options *options, char *error, size_t error_size);
void shard_free(struct shard *s);

/* Applies the next chosen log entry. If `valid` is false, the entry was evaluated on a state that
 * was never chosen, and it only advances the applied position. was_pending is true if this leader
 * evaluated the entry in its current term, so that its effects are already in the memtable.
 *
 * A valid PAXOS_CONFIG entry replaces `config`, unless the replica was created with a newer
 * configuration. Returns false if the value cannot be decoded. That indicates a bug or corruption,
 * and the node must stop. */
bool shard_apply(struct shard *s, const struct paxos_entry *e, bool valid, struct bytes value,
                 bool was_pending);

/* Sets *sum to the state checksum at a log position. Returns false if it is no longer known. The
 * checksum is kept only for the applied position and for recent multiples of
 * SHARD_CHECKPOINT_INTERVAL. */
bool shard_checksum_at(const struct shard *s, uint64_t position, uint64_t *sum);
/* Rebases the state checksum onto another replica's origin (starting point), so that the two can be
 * compared from now on. `delta` is the other replica's sum minus this replica's sum at the same
 * position. */
void shard_checksum_adopt(struct shard *s, uint64_t origin, uint64_t delta);

/* Returns true if the value of a valid DATA entry is a group merge. Then sets *group to the group
 * being absorbed, and *sealed to the position in that group's log at which it was sealed. */
bool shard_value_merges(struct bytes value, uint32_t *group, uint64_t *sealed);
/* Returns true if an entry that merges `group` into this shard can be applied as soon as that
 * group's shard is closed. This requires that the node has a replica of `group` that is flushed up
 * to its SEAL entry at position `sealed`, and that this shard has no unflushed wipe. Reads from the
 * disk. */
bool shard_merge_ready(struct shard *s, uint32_t group, uint64_t sealed);

/* ---- leader ---- */

/* Starts a leader term. All chosen entries must be applied. `next` is the log position of the first
 * entry to propose. */
void shard_begin_leading(struct shard *s, uint64_t next);
/* Ends a leader term. Discards the open batch and all writes that are not applied yet. */
void shard_end_leading(struct shard *s);

enum shard_result {
    SHARD_DONE,
    /* A cache miss; nothing changed. The view's miss.lo and miss.hi give the keys to fetch. */
    SHARD_MISS,
    SHARD_FAILED, /* The engine failed to read; nothing changed. */
    /* Rejected for the reason in the view's `refused`; nothing changed. *pending_position is
     * set. */
    SHARD_REFUSED,
};
/* A unit of work to evaluate on a shard, usually one command (redis/command/command.h). `run` reads
 * and writes through the view. Set reads_all if the result depends on more than the keys that it
 * reads (DBSIZE, KEYS). The reply then waits for all of the leader's pending writes. */
struct shard_task {
    void (*run)(void *ctx, struct view *v);
    void *ctx;
    bool reads_all;
    bool block; /* Wait for the disk instead of returning SHARD_MISS. */
    /* The task may run on a shard that is sealed for a merge, in order to unseal it. Other tasks
     * are rejected there. */
    bool on_sealed;
    uint8_t db; /* The Redis database in which the task starts. */
};
/* Evaluates a task at the leader. On SHARD_DONE, its effects are in the open batch.
 * *pending_position is then the log position that must be chosen before the reply may be sent, or 0
 * if the task neither wrote nor read a pending write. On SHARD_MISS, discard the reply, fetch the
 * missing data and evaluate again. */
enum shard_result shard_evaluate(struct shard *s, struct view *v, const struct shard_task *task,
                                 int64_t wall_ms, uint64_t random, uint64_t *pending_position);
/* Evaluates a task on a follower's applied state (a follower read). Any writes, such as deletions
 * of expired keys, are discarded. The task uses the time of the last applied entry, so that a key
 * never expires here before it does at the leader. */
enum shard_result shard_read(struct shard *s, struct view *v, const struct shard_task *task,
                             uint64_t random);
/* Call after proposing the open batch at position `next`. Starts an empty batch at next + 1. The
 * caller must have copied s->batch or taken its memory. */
void shard_proposed(struct shard *s);
/* Call after proposing an entry other than a batch, such as a configuration change, at position
 * `next`. Advances `next`. The open batch must be empty, because its effects would already be in
 * the memtable under that position. */
void shard_proposed_config(struct shard *s);

/* ---- flushing ---- */
/* Starts flushing the memtable to the engine. Returns false if a flush is running or there is
 * nothing to flush. */
bool shard_flush(struct shard *s);
/* Returns true if a split or merge is applied but its records are not flushed yet. */
bool shard_has_unflushed_child(const struct shard *s);

/* Calls `each` for the applied rows of the cluster map, in key order. Only the shard that owns slot
 * 0 has any. Blocks; used at startup and after installing a snapshot. Returns false if the engine
 * failed. */
bool shard_system_each(struct shard *s,
                       void (*each)(void *ctx, struct bytes suffix, struct bytes value), void *ctx);

/* Calls `each` for the applied transaction records, with their full engine keys (key_layout.h).
 * Blocks. Returns false if the engine failed. */
bool shard_txns_each(struct shard *s, void (*each)(void *ctx, struct bytes key, struct bytes value),
                     void *ctx);

/* Returns the number of keys in a hash slot at the applied position. */
int64_t shard_slot_keys(const struct shard *s, uint16_t slot);
/* Asserts the invariants of the shard and its storage layers. */
void shard_check(struct shard *s);

#endif
