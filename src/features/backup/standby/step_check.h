/* Makes the replicas of a standby readable again after an unsafe recovery, or after their disk was
 * set back (src/features/backup/standby/README.md#lost-steps). Each node does that for its own
 * replicas.
 *
 * Threading: event loop only. */
#ifndef SYNOD_FEATURES_BACKUP_STANDBY_STEP_CHECK_H
#define SYNOD_FEATURES_BACKUP_STANDBY_STEP_CHECK_H

#include "node/replica/group.h"

struct step_check {
    bool running;
    uint64_t due_at;
};

void step_check_tick(struct node *n);
/* Returns true if a replica on this node waits for the comparison. */
bool step_check_is_needed(const struct node *n);

#endif
