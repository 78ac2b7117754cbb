/* Observes the valid data entries of all groups, and checks that their commit timestamps define
 * consistent cuts (docs/internals/commit-timestamps.md). The rules cover every millisecond of every
 * run:
 *
 * C1. The timestamps of the entries that cover a slot increase strictly, also across splits and
 *     merges. Entries without a timestamp precede all others.
 * C2. A committed transaction's steps are in causal order: no DECIDE has an earlier millisecond
 *     than a PREPARE, no FINISH than the DECIDE, and no FORGET than a FINISH.
 * C3. No timestamp is ahead of the true time by more than any node's clock has been.
 * C4. A flush has a later millisecond than the earlier writes to its databases in each group, so
 *     that a restore point lies between them. A standby's steps are exempt.
 *
 * A violation is reported as SIM_BACKUP. For runs with a backup, the log also keeps the entries, so
 * that cut_model.h can compute the state at any cut. */
#ifndef SYNOD_SIM_CHECKERS_COMMIT_LOG_H
#define SYNOD_SIM_CHECKERS_COMMIT_LOG_H

#include "node/core/clock.h"
#include "base/buf.h"
#include "base/map.h"
#include "sim/world/world.h"

struct engine_mem_disk;
struct sim;

enum logged_step { LOGGED_WRITE, LOGGED_TXN, LOGGED_RESHAPE };

struct logged_entry {
    uint64_t commit_ts;
    enum logged_step step;
    struct buf effects;
};

/* A transaction that has prepared in at least one group. */
struct logged_txn {
    uint32_t groups, prepared; /* the numbers of groups that must prepare, and that have */
    bool decided;
    /* The highest timestamps of its PREPARE entries, and of its DECIDE and FINISH entries. */
    uint64_t prepared_ts, decided_ts, finished_ts;
    uint32_t primary;
};

struct commit_log {
    struct map groups, txns;
    struct map ended_jobs;      /* a set of job ids */
    bool keeps_entries;         /* the backup workload sets it before the first entry */
    struct logged_entry *entry; /* in the order of first application, which each slot's log obeys */
    size_t count, capacity;
    uint64_t newest_ts;
    int64_t group_time_ms; /* the latest time by which an entry has expired data */
    /* The largest differences so far between the true time and the time that a node used. */
    int64_t ahead_ms, behind_ms;
    int64_t drifted_ms; /* the largest lead of a group's time, in runs with extreme drift */
    /* The most by which a group's time can have been ahead of a node's clock, or 0 if that was
     * never more than G15 allows. Nodes subtract up to this from the expiry times that they show.
     */
    int64_t shift_ms;
    uint64_t clock_seen[WORLD_HOSTS_MAX];  /* each node's commit clock when it was last measured */
    int64_t was_ahead_ms[WORLD_HOSTS_MAX]; /* after its previous iteration; 0 if it was doubted */
    /* Its clock then, and the number of its start. */
    struct clock was_clock[WORLD_HOSTS_MAX];
    uint32_t observed_start[WORLD_HOSTS_MAX];
};

/* Call it once the number of initial groups is known. */
struct commit_log *commit_log_new(const struct sim *s);
void commit_log_free(struct commit_log *l);
/* Keeps the entries of a cluster that starts with the rows on `disk`, which count as the first. */
void commit_log_keep_restored(struct commit_log *l, struct engine_mem_disk *disk);
/* Call it when the first replica of the group with id `group` applies a valid data entry. */
void commit_log_add(struct sim *s, uint32_t group, struct bytes value);
/* Measures the clock of the node on `host`. Call it after each of its event loop iterations. */
void commit_log_observe_clock(struct sim *s, uint32_t host);
/* Returns the true Unix time in ms. */
int64_t commit_log_true_ms(const struct sim *s);
/* Returns the transaction of a transaction row's key, or NULL if it has never prepared. */
const struct logged_txn *commit_log_txn(const struct commit_log *l, struct bytes row_key);

#endif
