/* synod repair --accept-loss: gives up the keys that neither a replica nor the backup has. */
#ifndef SYNOD_EXT_RECOVER_ACCEPT_LOSS_H
#define SYNOD_EXT_RECOVER_ACCEPT_LOSS_H

#include <stdbool.h>

/* Lists the keys, waits for a confirmation unless `yes` is set, and deletes them in the cluster at
 * the address `at`. Refuses if the backup should have them, unless `without_backup` is set. Blocks
 * until the damaged files are gone. Returns the exit status. */
int accept_loss(const char *at, bool yes, bool without_backup);

#endif
