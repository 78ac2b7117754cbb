/* The mode standby: a primary and a standby cluster, which share one object store and one virtual
 * time (world_couple). Each cluster is a whole `struct sim`, with its own seed, size, nemesis and
 * checkers. The first one runs the general workload and a backup. The second is restored from that
 * backup as soon as possible, and follows it.
 *
 * A violation of these rules, or of those in workloads/ledger.h, is reported as SIM_STANDBY_STATE:
 *
 * S1. Between two steps, a standby has the rows of its source's restore point (cut_model.h).
 * S2. A promoted cluster starts with all rows of the old primary. After a forced promotion, it
 *     starts with those of the restore point that the promotion has stated.
 * S3. Without faults, a standby reaches its source's last write. If the archive has lost the log
 *     that it needs, it reports that instead.
 * S4. Without faults, a promotion finishes, unless S3 excuses the standby. The cluster that is the
 *     primary at the end passes the usual checks of liveness and of its clients' histories.
 * S5. Without faults, the old primary soon rejects writes after a forced promotion. */
#ifndef SYNOD_SIM_STANDBY_H
#define SYNOD_SIM_STANDBY_H

#include "sim/members.h"

enum standby_plan { PLAN_NO_PROMOTION, PLAN_PLANNED, PLAN_FORCED };

struct standby_run {
    struct sim *site[2]; /* by sim.site; the second is NULL until it is restored */
    enum standby_plan plan;
    bool encrypted; /* all nodes of both clusters have one master key */
    struct prng random;
    uint32_t primary; /* the site that the last finished promotion has promoted, or 0 */
    /* The number of promotions that have begun plus the number that have ended. While it is even,
     * the other site follows the primary, unless `forced` is set. */
    uint32_t changes;
    bool forced;            /* a forced promotion has begun, so the clusters may differ */
    uint32_t load_halvings; /* of the main workloads of both clusters */
    struct ledger *ledger;
    struct promoter *promoter;
};

/* Implements sim_run for SIM_STANDBY. */
void standby_run(const struct sim_options *options, struct sim_result *result);

static inline bool standby_follows(const struct standby_run *r, uint32_t site)
{
    return site != r->primary && r->changes % 2 == 0 && !r->forced;
}

/* Returns true if the cluster is a standby during some part of the run. */
static inline bool sim_may_be_standby(const struct sim *s)
{
    return s->standby && (s->site || s->standby->plan != PLAN_NO_PROMOTION);
}

/* Returns true if a client should omit its next request, because the standby is behind. */
static inline bool sim_omits_request(const struct sim *s)
{
    struct standby_run *r = s->standby;
    return r && r->load_halvings && prng_below(&r->random, 1u << r->load_halvings);
}

/* Returns true if the archive no longer leads from the standby's point to the newest one. */
bool standby_is_stranded(struct standby_run *r);

/* ---- the rows of a standby (checkers/standby_rows.c) ---- */

/* Checks S1, and returns the restore point. Returns 0 if the standby is in the middle of a step, or
 * if some group has no running replica that is up to date. */
int64_t standby_rows_check(struct sim *standby, const struct sim *source);
/* Checks S2 for the rows that the new primary had at its own time `first_ms`. */
void standby_rows_check_promoted(struct sim *promoted, int64_t first_ms, const struct sim *old,
                                 int64_t point_ms);

/* ---- the operator who promotes (faults/promoter.c) ---- */

/* Call it once both clusters exist. Free it after both clusters' registers_free. */
struct promoter *promoter_new(struct standby_run *r);
void promoter_free(struct promoter *p);
/* Returns true once no further promotion will be made. Otherwise describes it in `missing`. */
bool promoter_is_finished(const struct promoter *p, char *missing, size_t size);

#endif
