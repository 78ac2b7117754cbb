/* Checks two steps of recovery that the bound on a client's progress (progress.h) is too wide to
 * notice. Both concern two nodes that run, with no fault on them or between them:
 *
 * P1. They are connected within a few seconds, whatever the other nodes do.
 * P2. A leader releases the locks of an unprepared transaction within two seconds after its
 *     coordinator has ended it, whichever messages were lost before.
 *
 * A violation is reported as SIM_LIVENESS. The checks only observe, and draw no random numbers. */
#ifndef SYNOD_SIM_CHECKERS_PROMPTNESS_H
#define SYNOD_SIM_CHECKERS_PROMPTNESS_H

#include "shard/lock_table.h"
#include "sim/members.h"

/* Zero it before the first use. All times are in ns of the world, and 0 means none. */
struct promptness {
    uint64_t apart_since[SIM_NODES_MAX][SIM_NODES_MAX];
    struct ended_owner { /* For each leader's node, one owner whose transaction has ended. */
        uint64_t since, token;
        uint32_t group;
        struct txn_id id;
    } ended[SIM_NODES_MAX];
};

/* Call it every few milliseconds. */
void promptness_sample(struct promptness *k, struct sim *s);

#endif
