/* Chooses the state to which a cluster is recovered after it has lost a majority, and replays it
 * from the surviving replicas and the backup (README.md).
 *
 * Each slot gets a base, from a replica or from the backup's restore point, and then one replica's
 * log. All logs are cut at the end of one millisecond. That *cut* is as late as possible, but
 * before the end of any log that may be incomplete, and before any transaction of which a part is
 * missing.
 *
 * INV-RECOVERY-1: the state has every write of the restore point.
 * INV-RECOVERY-2: unless it is salvaged, the state has each transaction entirely or not at all.
 * INV-RECOVERY-3: unless it is salvaged or mixes times, the state is that of one time.
 * INV-RECOVERY-4: the state of a slot has every write of an intact replica of the same history,
 * unless it is cut. Any other replica that may have more is reported by recovery_leaves_out.
 *
 * Threading: the functions block on the survivors, the store and the engine. */
#ifndef SYNOD_EXT_RECOVER_RECOVERY_H
#define SYNOD_EXT_RECOVER_RECOVERY_H

#include "features/backup/archive/replay.h"
#include "ext/recover/survivor.h"

#define RECOVERY_NO_CUT UINT64_MAX

struct recovery_input {
    struct survivor *const *survivors; /* open, and of one cluster */
    size_t survivor_count;
    const struct catalog *catalog; /* NULL if there is no backup */
    int64_t backup_ms;             /* a restore point of the catalog */
    bool salvages;                 /* Take the newest data of each slot, without a cut. */
    bool mixes_times; /* Take a log for complete unless there is a sign that it is not. */
};

/* The reason for the cut. */
enum recovery_limit {
    RECOVERY_UNLIMITED,
    RECOVERY_NO_REPLICA, /* No survivor has the slot, or has more of it than the backup. */
    RECOVERY_BEHIND,     /* The slot's log is incomplete. */
    RECOVERY_HALF_TXN,   /* A part of a transaction is missing. */
    RECOVERY_SHORT_LOG,  /* The slot's log begins too late to check the transactions. */
    RECOVERY_UNPROVEN,   /* The slot's group was idle, or the survivors have missed its writes. */
};

/* The entries of a log in (from_ts, to_ts]. */
struct recovery_run {
    const struct survivor_replica *log; /* nullptr if there are none */
    uint64_t from_ts, to_ts;
};

/* Adjacent slots with the same sources. Without any, they are empty. */
struct recovery_part {
    uint16_t slot_lo, slot_hi;
    bool uses_backup;
    const struct survivor_replica *base; /* NULL if it uses the backup */
    const struct survivor_replica *log;  /* supplies the entries in (from_ts, to_ts], or is NULL */
    uint64_t from_ts, to_ts;
    struct recovery_run lead; /* in a salvage, leads from the base to the start of `log` */
};

static inline bool recovery_part_is_empty(const struct recovery_part *p)
{
    return !p->uses_backup && !p->base;
}

struct recovery_plan {
    struct recovery_input input;
    /* If it is false, some slot has no base for the cut, or the cut precedes the first cluster map.
     * There are then no parts. */
    bool is_possible;
    uint64_t cut_ts;
    enum recovery_limit limit;
    uint16_t limit_slot;
    uint64_t newest_ts; /* of any surviving entry */
    uint64_t mixed_ts;  /* of the newest entry that mixes_times may keep */
    /* A replica with chosen entries that the newest log of its group lacks, or NULL. */
    const struct survivor_replica *other_history;
    /* A replica with later writes in a slot that comes from the backup, if no log shows that they
     * continue the backup's history. Otherwise NULL. */
    const struct survivor_replica *unlinked;
    /* A replica without a record that has later writes than a part, but cannot be joined to it.
     * Either choice then loses writes. `newer` is nullptr if there is none. */
    struct {
        const struct survivor_replica *newer;
        const struct recovery_part *part;
    } conflict;
    struct recovery_part *part;
    size_t part_count;
};

/* Returns true if the disks were set back: the backup has an entry that none of the survivors with
 * its slot has. Unless they are a majority of every group, they may merely lag, so one of them must
 * also have a later entry that was chosen. */
bool recovery_backup_is_ahead(const struct recovery_input *input, bool is_majority);

/* Returns true if a survivor has chosen entries after the backup's last one, but no log has that
 * one, as after a long outage of the backup. The two may then be of different histories. */
bool recovery_lacks_link(const struct recovery_input *input);

/* Returns what recovery_plan.other_history would be. */
const struct survivor_replica *recovery_other_history(const struct recovery_input *input);

/* Returns false with a message if a disk fails. Call recovery_plan_deinit in any case. */
bool recovery_plan(const struct recovery_input *input, struct recovery_plan *plan, char *error,
                   size_t error_size);
void recovery_plan_deinit(struct recovery_plan *plan);

/* The plan must be possible. */
[[nodiscard]] const struct recovery_part *recovery_part_at(const struct recovery_plan *plan,
                                                           uint16_t slot);
/* Returns true if the replica may have writes to the slot that a possible plan lacks. The slot's
 * part must not be empty. */
[[nodiscard]] bool recovery_leaves_out(const struct recovery_plan *plan, uint16_t slot,
                                       const struct survivor_replica *r);

/* Runs replay_run for a plan that is possible. The plan replaces the catalog and the time of
 * `options`, which must have an engine and no layout. Their supplement, if any, runs last. */
bool recovery_replay(const struct recovery_plan *plan, struct replay_options options,
                     struct replay_result *result);

#endif
