/* Keys that no replica can read (G37). After the other faults, the mode `lost` makes some slots of
 * the general workload unreadable on every disk, while its clients continue and nodes crash. All
 * nodes must notice that, other keys must be served and expire, and every replica must still flush.
 * The disks then recover, or a backup supplies the rows. */
#ifndef SYNOD_SIM_FAULTS_LOSS_EPISODE_H
#define SYNOD_SIM_FAULTS_LOSS_EPISODE_H

#include "sim/workloads/client.h"

/* Returns NULL in other modes. The functions below accept that. */
struct loss_episode *loss_episode_new(struct sim *s);
/* Runs the world through the episode, unless the cluster does not become healthy first. */
void loss_episode_run(struct loss_episode *l);
void loss_episode_free(struct loss_episode *l); /* Call it after registers_free. */
bool loss_has_begun(const struct loss_episode *l);
/* Returns true if damage can explain an IOERR for the client's current request. */
bool loss_explains_error(const struct sim_client *c);

#endif
