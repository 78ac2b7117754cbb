/* The client's side of a standby's promotion (src/features/backup/standby/README.md#promotion). It
 * has no I/O, so `synod standby`, the tests and the simulator run the same code.
 *
 * Each round reads the status of the standby, then that of the primary, and then sends at most one
 * change. A change names the revision that it replaces. A promotion therefore keeps no state that
 * it needs: it may be interrupted and begun again, and several may run at once.
 *
 * INV-PROMOTION-1: a standby is promoted only while its primary has released it, and a primary
 * releases it only once it has applied the primary's last write. A forced promotion is exempt.
 *
 * Threading: one thread uses a promotion at a time. */
#ifndef SYNOD_FEATURES_BACKUP_STANDBY_PROMOTION_CLIENT_H
#define SYNOD_FEATURES_BACKUP_STANDBY_PROMOTION_CLIENT_H

#include "base/bytes.h"

#define PROMOTION_TEXT_MAX 1024
#define PROMOTION_ID_SIZE  17 /* the id of a backup, as 16 hexadecimal digits */

enum promotion_kind {
    PROMOTION_PLANNED,
    PROMOTION_FORCED,  /* uses only PROMOTION_STANDBY */
    PROMOTION_ABANDON, /* uses only PROMOTION_PRIMARY */
};

/* The roles that the clusters have before the promotion. */
enum promotion_side { PROMOTION_STANDBY, PROMOTION_PRIMARY };

/* The fields of SYNOD STANDBY STATUS and SYNOD BACKUP STATUS that a promotion needs. */
struct promotion_status {
    char role[16], id[PROMOTION_ID_SIZE], peer[PROMOTION_ID_SIZE], successor[PROMOTION_ID_SIZE];
    int64_t revision, settled, forced, owes_mark, cluster_version;
    int64_t point_ms, last_ms, first_ms, objid_max;
    int64_t refused_ms;
    char target[1024], endpoint[256]; /* of its own backup */
    char error[512];
    struct {
        char state[16], error[400];
        int64_t point_ms;
    } backup;
};

/* Fills in all fields except `backup` from the reply to SYNOD STANDBY STATUS. */
void promotion_parse_status(struct bytes text, struct promotion_status *s);

struct promotion_step {
    enum { PROMOTION_SEND, PROMOTION_DONE, PROMOTION_FAILED } action;
    /* Send the command to any node of this cluster, after the delay. The arguments are valid until
     * promotion_reply. */
    enum promotion_side side;
    uint32_t delay_ms, argc;
    struct bytes argv[7];
};

/* Set the first three fields, and leave the others 0. */
struct promotion {
    enum promotion_kind kind;
    bool ignores_successor; /* force it although another cluster is known to have taken over */
    bool accepts_loss;      /* force it although the backup has writes that it cannot apply */

    /* The reason for a failure, or else what the promotion is waiting for. It may be empty. */
    char message[PROMOTION_TEXT_MAX];
    int64_t point_ms; /* once done: the promoted cluster has the other's writes up to this time */
    bool lost_steps;  /* once done: its data was damaged, and matches no such time */
    bool was_needed;  /* once done: it had not been completed before this run */
    struct promotion_status status[2]; /* by side, as last read */

    /* private */
    struct promotion_step step;
    uint32_t reads, mark_waits;
    bool changing, saw_yielding;
    int64_t forced_revision; /* the one after the last FORCE; 0 before */
    char number[3][24];
};

/* Returns what to do next. After PROMOTION_SEND, call promotion_reply before calling this again. A
 * promotion waits for ever for a cluster that does not respond, so the caller needs a timeout. */
struct promotion_step promotion_next(struct promotion *p);
/* Passes the text of the reply. A lost reply is an error with an empty text. */
void promotion_reply(struct promotion *p, bool is_error, struct bytes text);

#endif
