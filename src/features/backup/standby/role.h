/* The cluster's role in the promotion of a standby
 * (src/features/backup/standby/README.md#promotion).
 *
 * The role follows from two rows of group 0: the applier's state (standby.h), and the *role row*,
 * which records the promotion. One internal command changes both together, and only if the row
 * still has the revision that its sender has read. A late or repeated command therefore does
 * nothing.
 *
 *   ROLE-GET lock                          replies with the role row and the state, as blobs
 *   ROLE-SET lock verb revision [argument ...]
 *
 * Clients reach the first verbs through SYNOD STANDBY. Only the leader of group 0 sends the others.
 *
 *   YIELD id target endpoint   primary  -> yielding   to the standby that has this backup
 *   RESUME                     yielding -> primary
 *   RELEASE                    yielding -> released
 *   PROMOTE last_ms objid_max  standby  -> promoting  and then primary
 *   FOLLOW first_ms            released -> standby
 *   FORCE [overridden accepts_loss]
 *                              standby  -> promoting; released or retired -> primary
 *   MARKED                     the owed mark is written, or is no longer wanted
 *
 *   END                        ends the applying of a forced promotion
 *   REFUSE newest_ms           promoting -> standby, because the backup has newer data
 *   RETIRE id serial revision  primary, yielding or released -> retired; a standby keeps the
 * mark. It raises the row's revision to the given one.
 *
 * The functions have no state, so any thread may call them. */
#ifndef SYNOD_FEATURES_BACKUP_STANDBY_ROLE_H
#define SYNOD_FEATURES_BACKUP_STANDBY_ROLE_H

#include "features/backup/standby/state.h"

#define ROLE_ARGS_MAX 3 /* after the revision */

/* The numbers are stored. */
enum role {
    ROLE_PRIMARY,
    ROLE_YIELDING, /* it rejects writes, and may resume them */
    ROLE_RELEASED, /* it has allowed its standby to become the primary */
    ROLE_RETIRED,  /* another cluster was promoted by force */
    ROLE_STANDBY,
    ROLE_PROMOTING,
};

/* Another cluster's backup. */
struct role_backup {
    uint64_t id; /* 0: none */
    char target[STANDBY_SOURCE_MAX], endpoint[STANDBY_ENDPOINT_MAX];
};

struct role_row {
    uint64_t revision;
    uint8_t hold;            /* enum role: the reason for the last pause; 0 once it follows */
    bool forced;             /* the current or last promotion of this cluster is forced */
    int64_t last_ms;         /* of PROMOTE, which identifies the attempt */
    struct role_backup peer; /* the successor's, if `hold` is set; it may lack a target */
    struct role_backup owed; /* still to be marked as retired */
    uint64_t owed_serial;
    /* The last mark that was found in this cluster's own backup
     * (features/backup/standby/retirement.h). */
    uint64_t mark_successor, mark_serial;
    /* Of the last FORCE: the backup of a successor that the operator has declared lost, and whether
     * the cluster may have less than the backup that it follows. */
    uint64_t overridden;
    bool accepts_loss;
    int64_t refused_ms; /* the restore point for which that FORCE was refused; 1 if that is unknown;
                           or 0 */
};

struct role_rows {
    struct role_row row;
    struct standby_state state;
};

/* Decodes the reply of ROLE-GET. */
bool role_decode(struct bytes in, struct role_rows *r);
enum role role_of(const struct role_rows *r);
/* Returns true for a standby that a third cluster has replaced. It passes the mark on to its own
 * primary, of which that cluster knows nothing. */
bool role_forwards_mark(const struct role_rows *r);
const char *role_name(enum role role);
/* Returns false while the groups have yet to start or stop accepting writes. */
bool role_is_settled(const struct role_rows *r);
/* Returns the backup that the cluster follows or has followed last, or else its successor's. */
struct role_backup role_peer(const struct role_rows *r);
/* Parses the arguments of YIELD. */
bool role_parse_backup(const struct bytes arg[3], struct role_backup *b);

/* These functions implement the internal commands. */
void role_get(struct view *v, const struct cmd_args *a, struct reply *out);
void role_set(struct view *v, const struct cmd_args *a, struct reply *out);

#endif
