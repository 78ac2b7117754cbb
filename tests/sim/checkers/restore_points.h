/* Inspects the archive that a simulated cluster writes, as an operator without the cluster would.
 * A violation of these rules is reported as SIM_BACKUP:
 *
 * R1. The store has one archive, whose catalog loads and which passes archive_verify.
 * R2. Every restore point that the catalog offers can be restored from every full backup that
 *     offers it, and has the rows of the model (cut_model.h). This is checked for a sample.
 * R3. A restore point disappears only when it is older than the retention.
 *
 * Once the store has damaged an object, only this remains: a restore that succeeds has the rows of
 * the model. */
#ifndef SYNOD_SIM_CHECKERS_RESTORE_POINTS_H
#define SYNOD_SIM_CHECKERS_RESTORE_POINTS_H

#include "features/backup/archive/catalog.h"
#include "base/prng.h"

struct engine;
struct sim;

/* The caller sets the fields up to `ctx`, and zeroes the others. */
struct restore_points {
    struct sim *s;
    struct archive archive; /* the checker finds `cluster` itself */
    int64_t retention_ms;
    struct prng random;
    /* Checks the workload's own keys at a restore point that matches the model. */
    void (*on_restored)(void *ctx, struct engine *restored, int64_t point_ms);
    void *ctx;

    bool is_damaged, may_fork; /* set by the caller */
    uint64_t former_cluster;   /* see restore_points_follow_fork */

    /* The results of the last load. */
    struct catalog *catalog; /* NULL while the store is empty */
    struct catalog_status status;
    struct catalog_range *range;
    uint32_t range_count;
};

void restore_points_deinit(struct restore_points *p);
/* Loads the catalog and checks R3. */
void restore_points_load(struct restore_points *p);
/* These functions check R1, and R2 for `count` points. No virtual time may pass between the load
 * and the call, because the cluster could prune meanwhile. */
void restore_points_verify(struct restore_points *p);
void restore_points_sample(struct restore_points *p, uint32_t count);
/* Returns true if all objects that the point needs are intact. Call it right after a load. */
bool restore_points_is_readable(struct restore_points *p, int64_t point_ms);
/* Restores one point, which must succeed even after damage. */
void restore_points_require(struct restore_points *p, int64_t point_ms);
/* Ignores the present archive from now on, and inspects the next one that appears. */
void restore_points_follow_fork(struct restore_points *p);

#endif
