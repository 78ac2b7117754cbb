/* The node's side of a promotion (src/features/backup/standby/README.md#promotion). The leader of
 * group 0 reads the role (features/backup/standby/role.h), carries out what it still requires, and
 * reports it to all nodes (promotion.c). Every node answers commands and probes from that report
 * (promotion_report.c).
 *
 * A cluster without a backup that has never been a standby sends nothing. The frame WIRE_ROLE is:
 * the reply of ROLE-GET (blob), fresh_ms:8, successor:8, stalled:1, disputed:1, error (blob).
 *
 * Threading: event loop only. A pool thread has the fields of a job while the job runs. */
#ifndef SYNOD_FEATURES_BACKUP_STANDBY_PROMOTION_H
#define SYNOD_FEATURES_BACKUP_STANDBY_PROMOTION_H

#include "features/backup/standby/retirement.h"
#include "node/core/feature.h"
#include "features/backup/standby/step_check.h"
#include "node/frontend/server_commands.h"
#include "features/backup/standby/role.h"

EXTENSION_DECLARE(features, standby_feature);
#define FEATURE_STANDBY FEATURE_ID(standby_feature)

#define PROMOTION_ERROR_BYTES sizeof(struct object_error)

struct role_report {
    struct role_rows rows;
    int64_t fresh_ms;   /* the data has every write up to this Unix time; 0: unknown */
    uint64_t successor; /* the backup of a cluster that has taken over from the primary, or 0 */
    bool stalled;       /* as in struct applier_status */
    bool disputed;      /* the primary's backup is (features/backup/archive/dispute.h) */
    char error[PROMOTION_ERROR_BYTES];
};

/* A call to an object store. */
struct store_job {
    struct io_work work;
    struct node *node;
    enum store_task {
        STORE_FIND,
        STORE_FIND_ALL, /* also sets `hold` */
        STORE_WATCH,    /* STORE_FIND for the primary's backup; also sets `disputed` */
        STORE_MARK,     /* sets `rival` instead, if there is one */
        STORE_DISMISS,
        STORE_HOLD,
        STORE_CHECK,
        STORE_SURVEY /* sets `newest_ms` */
    } task;
    bool running;
    uint64_t due_at;
    struct archive archive;
    struct retirement mark;
    uint64_t overridden; /* for STORE_MARK */
    struct retirement hold, rival;
    bool disputed;
    int64_t newest_ms; /* the newest restore point */
    enum archive_result result;
    struct object_error error;
    void (*done)(struct store_job *j);
};

/* The state of the leader of group 0. Its times start again with each term and revision. */
struct role_leader {
    uint32_t term;
    bool is_current; /* the report was read in this term */
    bool reading, changing;
    uint64_t read_at;
    uint64_t revision, revision_at;
    uint64_t progress, progress_at; /* of the applier */
    /* During a forced promotion: the applier's count of drains from which on they began after the
     * command, and the restore point of such a drain. 0 means not known yet. */
    struct {
        uint64_t drains;
        int64_t point_ms;
        bool is_surveyed; /* `survey` has started since */
    } force;
    struct store_job own, source, owed, survey;
    bool knows_hold;         /* `hold` was read in this term */
    struct retirement hold;  /* in this cluster's backup */
    uint64_t watch_at;       /* the earliest time of the next STORE_WATCH */
    struct retirement found; /* in this cluster's backup, by the last job */
    uint64_t successor;      /* as in struct role_report */
    bool disputed;           /* likewise */
    char owed_error[PROMOTION_ERROR_BYTES];
};

struct promotion_node {
    struct role_report report;
    bool is_copy; /* as of the last tick or report */
    bool has_ticked;
    struct store_job startup; /* looks for a mark while node.clients.writes_held is set */
    bool was_replaced;        /* the last such read has shown a successor */
    uint64_t close_at;        /* when a copy next disconnects its subscribers */
    struct role_leader leader;
    struct store_job check;  /* of SYNOD STANDBY YIELD */
    struct request *checked; /* the request that waits for it */
};

/* The state of the whole feature. */
struct standby_node {
    struct applier *applier; /* NULL until this node has led group 0 */
    struct promotion_node promotion;
    struct step_check step_check;
};

static inline struct standby_node *standby_of(const struct node *n)
{
    return n->feature[FEATURE_STANDBY];
}

static inline struct promotion_node *promotion_of(const struct node *n)
{
    return &standby_of(n)->promotion;
}

/* ---- promotion.c ---- */

void promotion_tick(struct node *n);
void promotion_note_command(struct node *n, const struct command *cmd);
bool promotion_on_frame(struct peer *p, struct bytes payload);
/* Returns role_report.fresh_ms for rows that have just been read. */
int64_t promotion_fresh_ms(const struct node *n, const struct role_rows *r);
/* Sets `is_copy`, and disconnects the clients that would miss invalidations or messages. */
void promotion_update_copy(struct node *n);
/* Starts a job on another cluster's backup, or on this one's if `b` is NULL. `done` is called
 * later, or at once if the store cannot be opened. */
void promotion_start_job(struct node *n, struct store_job *j, enum store_task task,
                         const struct role_backup *b, void (*done)(struct store_job *j));

/* ---- promotion_report.c: hooks of struct feature ---- */

extern const struct local_handler promotion_commands[];
extern const struct feature_info promotion_info[];
void promotion_put_status(struct node *n, struct json_t *cluster);
bool promotion_reports_replica(struct node *n, struct reported_master *out);
bool promotion_is_copy(struct node *n, uint32_t *age_ms);
bool promotion_rejects_reads(struct node *n);

#endif
