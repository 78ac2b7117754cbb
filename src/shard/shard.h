/* A shard is one replica's copy of a group's state: the state machine behind the Paxos log. Every
 * replica applies chosen entries to it. The leader also evaluates commands on it, which produces
 * the effects (puts and deletes, shard/effects.h) to replicate.
 *
 * The value of a DATA entry is a header and the effects (shard/entry.h). Its now_ms is the leader's
 * clock at evaluation, and never less than in the previous entry.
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
#include "shard/entry.h"
#include "shard/metadata.h"
#include "shard/sweep.h"
#include "shard/key_counts.h"
#include "shard/view.h"
#include "store/layers.h"

/* The leader combines the writes of successive commands into one log entry until they reach this
 * many bytes. */
#define SHARD_BATCH_MAX   (1u << 20)
#define SHARD_EFFECTS_MAX (48u << 20) /* Maximum bytes of effects of one command. */
/* The limit on a group's log position, plus its id offset (objid_base), up to which new collections
 * and long strings may be created. Their ids are derived from that sum and must stay below 2^63
 * (redis/internal/write_set.h). The gap up to 2^47 is left for transactions that are already
 * prepared to commit. */
#define SHARD_OBJID_POSITION_MAX ((1ull << 47) - (1ull << 40))
/* Maximum number of collections and long strings that one log entry may create. */
#define SHARD_OBJECTS_MAX 0xffffu
#define SHARD_CHECKPOINTS 8
/* A replica saves its running data checksum once per this many log entries, for comparison with
 * other replicas. */
#define SHARD_CHECKPOINT_INTERVAL 1024

struct shard {
    uint32_t group;
    /* Whether the replica is usable (SHARD_LIVE) or waiting for a snapshot (SHARD_INSTALLING).
     * While it waits, nothing may be applied, flushed or read. */
    uint8_t state;
    bool witness; /* The replica stores no data, and entries update only its metadata. */
    uint16_t replica;
    uint16_t slot_lo, slot_hi;
    struct layers *layers;
    /* Log position of the entry that sealed the group (stopped its reads and writes) for a merge
     * with its neighbour; 0 if it is not sealed. */
    uint64_t sealed;
    /* Log position of the last CLEAR or DISCARD that was applied since this replica was opened. */
    uint64_t wiped;
    /* At the leader: the position of its DISCARD, or 0. It then evaluates nothing more, and
     * resigns, because its locks, watches and other state in memory may describe the deleted rows.
     */
    uint64_t last_of_term;
    bool is_receiving; /* As in shard_record. */
    /* No entry with a later commit timestamp has written to one of the holes (layers_holes). */
    uint64_t holes_written_ts;
    uint64_t objid_base;
    uint64_t installed; /* Log position of the last installed snapshot (metadata.h). */
    /* shard_record.overlap, as it is on disk and as the next flush writes it. */
    uint64_t flushed_overlap, overlap;
    /* The id of the log entry that set the group's current membership; {0, 0} for the membership
     * with which the cluster was created. */
    struct paxos_id config_id;
    struct buf config; /* The group's membership, as the node encoded it. */

    uint64_t applied; /* The highest log position that was applied, or skipped as invalid. */
    struct paxos_id last_valid;
    struct state_checksum checksum; /* The state checksum at `applied`. */
    int64_t recovered_ms;           /* Time of the last unsafe recovery; 0 if never. */
    struct {
        uint64_t position, sum; /* position is 0 while the checkpoint is unused. */
        /* Values of the replica's running data checksum at recent, evenly spaced log positions,
         * kept for comparison with other replicas. */
    } checkpoint[SHARD_CHECKPOINTS];
    /* The clock by which the group expires keys, in ms: the timestamp of the last applied log
     * entry, or of the entry that the leader is building if that is later. */
    int64_t now_ms;
    bool batch_pins;  /* The entry that the leader is building has a DB_SNAPSHOT effect. */
    int64_t entry_ms; /* The time in the last applied entry, which is the same on all replicas. */
    /* The time of this replica's last evaluation that set view_lifetime.kept_expired, or 0. */
    int64_t kept_expired_ms;
    uint64_t commit_ts; /* The commit timestamp of the last valid DATA entry; 0 if it had none. */
    /* The follow epoch (redis/command/follow.h) at `applied`, and the last one that this leader has
     * written in its term, or 0. */
    struct {
        uint32_t applied, written;
        /* Unless this is SHARD_CHECKED, the epochs of a standby get FOLLOW_UNCHECKED. */
        enum shard_step_check { SHARD_CHECKED, SHARD_UNCHECKED, SHARD_CHECKING } check;
    } follow_epoch;
    int64_t keys;                 /* Number of keys at the applied position. */
    struct key_counts key_counts; /* The key counts per database and slot. */
    /* The applied log position at which the invariant check (shard_check) last verified the key
     * counts. */
    uint64_t counts_checked_at;

    /* The following fields, up to and including the state of active key expiry, are used only while
     * this replica is the leader. */
    uint64_t next; /* The log position that the open batch will get. */
    /* The highest log position whose writes are in the memtable. It exceeds the applied position
     * while the leader has uncommitted writes. */
    uint64_t written_high;
    uint32_t objects; /* Object ids used by the open batch. */
    /* Log position of an entry that splits the group, merges it or stops it for a merge, and that
     * is not applied yet; 0 if none. */
    uint64_t boundary;
    /* Log position of the last membership change that is proposed but not applied yet; 0 if
     * none. */
    uint64_t pending_config;
    /* The log position on which the leader's last command depends. A replica that has applied this
     * position has all data that the command read or wrote. */
    uint64_t depends_on;
    /* The contents of the next log entry to propose: a header and the writes of the commands run
     * since the last proposal. Empty if there is nothing to propose. */
    struct buf batch;
    struct buf receipts; /* Those of the open batch (node/replica/receipts.h). */
    struct sweep sweep;
    /* If set, evaluations take notes (redis/encoding/change.h), and each one that has written ends
     * with this call, which may add further rows. If view.changes.may_refuse is set, it may refuse
     * the view or cause a cache miss. Otherwise its reads wait for the disk. */
    void (*derive)(void *ctx, struct view *v);
    void *derive_ctx;

    uint64_t flushed; /* The storage engine holds all writes up to this log position. */
    /* Limits, in bytes, on the writes that are batched into one log entry and on the writes of one
     * command. */
    size_t batch_max, effects_max;
};

/* Returns the follow epoch under which the next command is evaluated. */
static inline uint32_t shard_follow_epoch(const struct shard *s)
{
    return s->follow_epoch.written ? s->follow_epoch.written : s->follow_epoch.applied;
}
/* Returns true in follow mode, in which the group may neither expire nor evict anything. */
static inline bool shard_is_following(const struct shard *s)
{
    return shard_follow_epoch(s) % 2;
}
/* Sets follow_epoch.check, and the flag that depends on it. */
void shard_set_step_check(struct shard *s, enum shard_step_check check);

struct shard_options {
    struct io *io;
    struct engine *engine;
    struct value_cache *cache;
    const struct clear_scheme *scheme; /* May be NULL if no entry has a CLEAR. */
    uint32_t group;
    bool witness;
    /* Limits, in bytes, on the writes that are batched into one log entry and on the writes of one
     * command; 0 selects the default. */
    size_t batch_max, effects_max;
    void (*flushed)(void *ctx, struct shard *s, int error);
    /* Called when a memtable flush has stored the metadata record of a new group that was split off
     * this one, so that the new group's replica can be opened. Runs before that flush's `flushed`
     * callback and must not free `s`. The record is borrowed for the call. May be NULL. */
    void (*child_created)(void *ctx, struct shard *s, const struct shard_record *child);
    /* Called, in order, for each record of the cluster map (the cluster's nodes, groups and
     * settings) that an applied log entry writes or deletes. May be NULL. */
    void (*system)(void *ctx, struct shard *s, struct bytes suffix, struct bytes value,
                   bool deleted);
    /* Called for each two-phase commit record that an applied log entry writes or deletes, with its
     * full storage key (key_layout.h). May be NULL. */
    void (*txn)(void *ctx, struct shard *s, struct bytes key, struct bytes value, bool deleted);
    /* Called after applying a log entry that creates or releases a cluster-wide database snapshot.
     * The callback should keep the replica's current state readable for e->ttl_ms, or release that
     * state if that is 0. Never called on a witness (a replica without data). May be NULL. */
    void (*db_snapshot)(void *ctx, struct shard *s, const struct effect *e);
    void *ctx;
};

/* Opens a replica's shard (its state machine) from its metadata record in the storage engine.
 * Blocks. A replica that is waiting for a snapshot can be opened too, but only to read its
 * membership. Returns NULL, with a message in `error`, if the replica does not exist, the engine
 * failed, or the record is damaged. */
struct shard *shard_new(const struct shard_options *options, char *error, size_t error_size);
void shard_free(struct shard *s);

/* Applies the next chosen (committed) log entry to the replica's state. If `valid` is false, the
 * entry's writes were computed from a state that was never committed, so the entry is skipped.
 * was_pending is true if this leader produced the entry in its current term, so that its writes are
 * already in the memtable. A valid membership entry replaces the stored membership, unless the
 * replica was created with a newer one.
 *
 * Returns false if the value cannot be decoded. That indicates a bug or corruption, and the node
 * must stop. */
bool shard_apply(struct shard *s, const struct paxos_entry *e, bool valid, struct bytes value,
                 bool was_pending);

/* Sets *sum to the replica's running data checksum as of a log position. Returns false if it is no
 * longer known. The checksum is kept only for the applied position and for recent multiples of
 * SHARD_CHECKPOINT_INTERVAL. */
bool shard_checksum_at(const struct shard *s, uint64_t position, uint64_t *sum);
/* Adjusts this replica's running data checksum to the starting point (`origin`) of another
 * replica's, so that the two can be compared from now on. `delta` is the other replica's sum minus
 * this replica's sum at the same log position. */
void shard_checksum_adopt(struct shard *s, uint64_t origin, uint64_t delta);

/* Returns true if the contents of a valid data log entry merge another group into this one. Then
 * sets *group to the group being absorbed, and *sealed to the position in that group's log at which
 * it stopped serving. */
bool shard_value_merges(struct bytes value, uint32_t *group, uint64_t *sealed);
/* Returns true if a log entry that merges `group` into this group can be applied as soon as the
 * local replica of `group` is closed. That replica must exist and be flushed up to log position
 * `sealed`, where its group stopped serving. This replica must have no unflushed CLEAR.
 * Reads from the disk. */
bool shard_merge_ready(struct shard *s, uint32_t group, uint64_t sealed);

/* ---- leader ---- */

/* Prepares the replica's state machine for running commands as the leader. All committed log
 * entries must be applied. `next` is the log position of the first entry to propose. */
void shard_begin_leading(struct shard *s, uint64_t next);
/* Call when the replica stops being the leader. Discards the log entry that is being built and all
 * writes that are not applied yet. */
void shard_end_leading(struct shard *s);

enum shard_result {
    SHARD_DONE,
    /* The command needs data that is not in memory, and nothing changed. The view's miss.lo and
     * miss.hi give the keys to load from disk. */
    SHARD_MISS,
    SHARD_FAILED, /* The engine failed to read; nothing changed. */
    /* The command was rejected, and nothing changed. The reason is in view.refused. The log
     * position that must commit before the reply is still returned. */
    SHARD_REFUSED,
};
/* A unit of work to run on a replica's data, usually one command (redis/command/command.h). `run`
 * reads and writes through a view (a private buffer over the data). Set reads_all if the result
 * depends on more than the keys that it reads (DBSIZE, KEYS). The reply then waits until all of the
 * leader's writes so far are committed. */
struct shard_task {
    void (*run)(void *ctx, struct view *v);
    void *ctx;
    bool reads_all;
    bool block; /* Wait for the disk instead of returning SHARD_MISS. */
    /* The command may run on a group that is sealed (stopped for a merge), in order to resume it. A
     * sealed group rejects all other commands. */
    bool on_sealed;
    uint8_t db;         /* The Redis database in which the task starts. */
    bool first_attempt; /* The task has not missed the cache yet (LAYERS_READ_FIRST_ATTEMPT). */
    int64_t now_ms;     /* For shard_read: a time that the leader's clock has reached, or 0. */
};
/* Runs a command at the leader. On SHARD_DONE, its writes have joined the next log entry.
 * *pending_position is then the log position that must be committed before the reply may be sent,
 * or 0 if the command neither wrote nor read uncommitted data. On SHARD_MISS (a cache miss),
 * discard the reply, load the missing data and run the command again. */
enum shard_result shard_evaluate(struct shard *s, struct view *v, const struct shard_task *task,
                                 int64_t wall_ms, uint64_t random, uint64_t *pending_position);
/* Runs a command on a follower's applied state (a follower read). Any writes, such as deletions of
 * expired keys, are discarded. The command's clock is the timestamp of the last applied log entry,
 * or task->now_ms if that is later, so that a key never expires here before it does at the leader.
 * Sets s->depends_on. */
enum shard_result shard_read(struct shard *s, struct view *v, const struct shard_task *task,
                             uint64_t random);
/* A replica's state as of a log position that it has applied. */
struct shard_cut {
    struct shard *shard;
    uint64_t position;
};
/* Like shard_read, on the earlier states of `count` > 0 replicas, which may lead their groups. Old
 * versions are not kept, so the result is SHARD_REFUSED if a row may have changed since. After
 * SHARD_MISS or SHARD_FAILED, *last is the index of the replica that has caused it. */
enum shard_result shard_read_cut(const struct shard_cut *cut, uint32_t count, struct view *v,
                                 const struct shard_task *task, uint64_t random, uint32_t *last);
/* Makes sure that a batch is open, so that the next proposal advances the commit timestamp even if
 * nothing is written. Returns false while the group is sealed, or a split, seal or merge is not yet
 * applied. */
bool shard_mark(struct shard *s);
/* Like shard_mark, but also raises the group's time to now_ms. */
bool shard_mark_time(struct shard *s, int64_t now_ms);
/* Returns true if shard_mark_time would succeed now. */
bool shard_can_mark_time(const struct shard *s, int64_t now_ms);
/* Removes repeated writes of the same row from s->batch, if there are enough to be worth the time
 * (effects_compact.h). Call it just before proposing the batch. */
void shard_compact_batch(struct shard *s);
/* Call after the leader has proposed its batch of writes as a log entry. Starts an empty batch for
 * the following log position. The caller must have copied s->batch or taken its memory, after
 * setting its commit timestamp if the cluster uses them (entry_value_set_commit_ts). */
void shard_proposed(struct shard *s);
/* Call after the leader has proposed a log entry that has no writes, such as a membership change.
 * Advances the next log position. No writes may be waiting to be proposed, because they would
 * already be in the memtable under the position that this entry took. */
void shard_proposed_config(struct shard *s);

/* ---- flushing ---- */
/* Starts flushing the replica's memtable to the storage engine. Returns false if a flush is running
 * or there is nothing to flush. */
bool shard_flush(struct shard *s);
/* Returns true if the replica has applied a split or merge of its group, but has not flushed the
 * resulting metadata records to disk yet. */
bool shard_has_unflushed_child(const struct shard *s);

/* Calls `each` for the applied records of the cluster map (the cluster's nodes, groups and
 * settings), in key order. Only the group that owns hash slot 0 has any. Blocks; used at startup
 * and after installing a snapshot. Returns false if the storage engine failed. */
bool shard_system_each(struct shard *s,
                       void (*each)(void *ctx, struct bytes suffix, struct bytes value), void *ctx);

/* Calls `each` for the group's applied two-phase commit records, with their full storage keys
 * (key_layout.h). Blocks. Returns false if the storage engine failed. */
bool shard_txns_each(struct shard *s, void (*each)(void *ctx, struct bytes key, struct bytes value),
                     void *ctx);

/* Returns the storage keys of those records, in order, with KEYS_TXN_BYTES each. The result is
 * borrowed until the next entry is applied. shard_txns_each must have succeeded before, as it has
 * at a leader. */
struct bytes shard_txn_keys(struct shard *s);

/* Returns the number of keys in a hash slot as of the last applied log entry. */
int64_t shard_slot_keys(const struct shard *s, uint16_t slot);
/* Asserts the invariants of the replica's state machine and its memtables. */
void shard_check(struct shard *s);

#endif
