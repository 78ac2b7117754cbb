/* The applier of a standby (src/features/backup/standby/README.md). It runs on the leader of group
 * 0, applies the primary's log in steps, and carries out the requests in the replicated state
 * (features/backup/standby/state.h). Everything that it keeps in memory follows from that state and
 * from the archive, so any new leader continues its work.
 *
 * INV-STANDBY-1: unless the state says `loading`, the keys equal a restore of its point.
 * INV-STANDBY-2: no request waits for the store, except an END for a point that is not applied yet.
 *
 * Threading: event loop only. Downloads and the building of batches run on a pool thread. */
#ifndef SYNOD_FEATURES_BACKUP_STANDBY_APPLIER_H
#define SYNOD_FEATURES_BACKUP_STANDBY_APPLIER_H

#include "features/backup/archive/archive.h"
#include "node/replica/group.h"
#include "features/backup/standby/state.h"

struct applier_status {
    struct standby_state state;
    bool stalled; /* the polls of the last ten intervals have found no new restore point */
    /* The number of fetches that have reached the end of the archive, and the last one's restore
     * point. The fetch after such a one looks for newer indexes. */
    uint64_t drains;
    int64_t drained_ms;
    /* The error is not a failure of the store or of a group, so it probably needs the operator. The
     * applier retries every error nevertheless. */
    bool stuck;
    bool is_reloading; /* this applier is replacing the data by a full backup */
    char error[sizeof(struct object_error)]; /* with the remedy; empty while all is well */
    uint64_t steps, fetched_bytes, errors;   /* since this node started */
};

/* Returns NULL unless this node leads group 0. The result is valid until the node's next event. */
const struct applier_status *applier_status(const struct node *n);
/* Describes the archive `id` in a backup target, with this node's master keys. Does not access the
 * store. `endpoint` may be empty. */
bool applier_open_archive(struct node *n, const char *source, const char *endpoint, uint64_t id,
                          struct archive *out, struct object_error *error);

/* ---- the hooks of struct feature (standby.c) ---- */

void applier_tick(struct node *n);
void applier_deinit(struct node *n);
void applier_note_command(struct group *g, const struct command *cmd, const struct cmd_args *a);

#endif
