/* The hooks of a feature that reads the committed log of the groups, such as backup
 * (struct feature, core/feature.h). Such a feature sees each entry as the local replica applies it,
 * and can make the WAL keep entries to read them later.
 *
 * A log can outlive its replica, so that a move or a merge need not wait for the reader. The last
 * five hooks serve that purpose. The WAL has one floor for each group, which the feature then sets
 * itself, so only one feature may have these hooks.
 *
 * Every hook is optional. Threading: event loop only. */
#ifndef SYNOD_NODE_REPLICA_LOG_HOOKS_H
#define SYNOD_NODE_REPLICA_LOG_HOOKS_H

#include "node/replica/group.h"

struct log_hooks {
    /* Called before a replica applies a valid DATA entry, also during the WAL's replay at startup.
     * The entry is borrowed. A replica that installs a snapshot skips entries. */
    void (*applying)(struct group *g, const struct paxos_entry *e);
    /* Returns the lowest position that the WAL must keep, or UINT64_MAX. The feature must bound the
     * bytes that it retains. Call group_update_wal_floor after the result has risen. */
    uint64_t (*needed)(const struct group *g);

    /* Called when the local replica is about to stop for good. */
    void (*replica_stopping)(struct group *g);
    /* Called once the replica's tombstone is durable. Returns true if its log must stay in the WAL.
     * The feature then makes that decision survive a restart, and drops the log later. */
    bool (*save_log)(const struct group *g);
    /* Called for each WAL record at startup. */
    void (*recovered)(struct node *n, const struct wal_record *r);
    /* Called afterwards for each log without a replica. Returns true if the log must stay. */
    bool (*keeps_log)(const struct node *n, uint32_t group);
    /* Drops a former replica's log, to make way for a new replica. With `may_wait`, the feature
     * may first save it, and the caller must call again. Returns false if there was none. */
    bool (*drop_log)(struct group *g, bool may_wait);
};

/* The core calls the hooks of all features through these functions. */
void log_hooks_applying(struct group *g, const struct paxos_entry *e);
uint64_t log_hooks_needed(const struct group *g);
void log_hooks_replica_stopping(struct group *g);
bool log_hooks_save_log(const struct group *g);
void log_hooks_recovered(struct node *n, const struct wal_record *r);
bool log_hooks_keeps_log(const struct node *n, uint32_t group);
bool log_hooks_drop_log(struct group *g, bool may_wait);

#endif
