/* The coordinator of the backup, which runs on the leader of group 0. coordinator.c runs the rounds
 * and writes the index, and assign.c decides which node uploads what. custody.c keeps foreign
 * writers and keys out of the archive, check.c reads the archive back, replacement.c does so
 * before a prune, and losses.c records what it has lost.
 *
 * Threading: event loop only. A pool thread has the fields of a job while the job runs. */
#ifndef SYNOD_FEATURES_BACKUP_NODE_COORDINATOR_H
#define SYNOD_FEATURES_BACKUP_NODE_COORDINATOR_H

#include "features/backup/archive/clock_shift.h"
#include "features/backup/archive/damage.h"
#include "features/backup/archive/scrub.h"
#include "features/backup/node/internal.h"

/* The most intervals of the schedule between two full backups. */
#define FULL_POSTPONED_INTERVALS_MAX 30
#define VIEW_FULLS_MAX               64

/* The coordinator's knowledge of one node, which may be its own. */
struct uploader {
    uint16_t node;
    struct backup_report report;
    uint64_t report_number, reported_at; /* 0: no report yet */
    uint64_t log_order, base_order;      /* given and not ended, or 0 */
    uint16_t base_lo, base_hi;           /* the slots of base_order */
    /* After a failed upload, other nodes are preferred until this time. */
    uint64_t avoid_until;
    char upload_error[BACKUP_ERROR_BYTES];
};

/* A copy of the catalog's summary, which the event loop may read while a job has the catalog. */
struct catalog_view {
    struct catalog_status status;
    struct buf cursors;        /* struct log_cursor, ascending over all slots */
    bool has_base[SLOT_COUNT]; /* in the pending full backup */
    uint32_t full_count;
    int64_t last_began_ms; /* of the newest full backup, even a pending one */
    int64_t last_full_ms;  /* see struct backup_status */
    uint64_t last_full_bytes;
    struct catalog_full
        restorable;    /* provides the newest restore point; its id is 0 if none does */
    int64_t oldest_ms; /* see struct backup_status */
    struct archive_floor floor;
    /* The remaining fields reflect the record of losses (archive/damage.h). */
    struct buf ranges, damaged; /* struct catalog_range, ascending */
    struct buf fulls;           /* struct catalog_full: the newest VIEW_FULLS_MAX, oldest first */
    int64_t lost_ms;
    bool losses_are_accepted;
    bool restorable_is_marked; /* The record says that `restorable` is damaged. */
};

/* The part of an index job that belongs to losses.c. */
struct loss_job {
    struct archive_damage record;
    struct ring_damage failures;
    bool fails_all;        /* No full backup has begun since the last failure. */
    bool was_claimed;      /* The archive has had an index. */
    int64_t known_ms;      /* The archive has had this restore point. */
    int64_t unrecorded_ms; /* when it turned out to lack one of those; 0 once that is stored */
    struct archive_damage unstored; /* the marks that are not stored yet */
    bool is_unwritten;              /* The stored record lacks something. */
};

enum index_task { INDEX_LOAD, INDEX_CLAIM, INDEX_DISPUTE, INDEX_APPEND /* and then prune */ };

struct index_job {
    struct io_work work;
    bool running;
    struct archive archive;
    struct catalog *catalog;
    enum index_task task;
    uint64_t owner;
    int64_t now_ms;
    struct clock_shift shift; /* as read when the job started */
    int64_t clock_set_at_ms;  /* likewise (struct clock) */
    int64_t shift_end_ms;     /* of the last shift that this coordinator has recorded */
    struct buf objects;       /* struct data_object; kept after a failure, for another attempt */
    struct buf starts;        /* struct piece, from assign_logs */
    bool begin_full, prune;
    bool surveys;    /* it also looks for a dispute and for recorded losses */
    bool checks_end; /* and for objects beyond the newest index */
    bool disputed;   /* as of the last survey (features/backup/archive/dispute.h) */
    struct loss_job losses;
    struct retention retention;
    enum archive_result result, prune_result;
    struct object_error error;
};

struct sweep_job {
    struct io_work work;
    bool running;
    uint64_t due_at; /* UINT64_MAX if everything below `floor` is deleted */
    struct archive archive;
    struct archive_floor floor;
    struct sweep_totals totals;
    enum archive_result result;
    struct object_error error;
};

/* A search for objects beyond the newest index. It does not delay the appends, and its pace follows
 * its cost, because a directory can only be listed in full. */
struct stray_job {
    struct io_work work;
    bool running;
    uint64_t began_at, due_at;
    struct archive archive;
    uint64_t next, highest; /* as for archive_find_highest */
    enum archive_result result;
    uint64_t found; /* `highest` of the last search, until an index job has judged it */
};

/* One step of the check. It reads the indexes that the full backup `full` and its log consist of.
 */
struct check_job {
    struct io_work work;
    bool running;
    struct archive archive;
    struct catalog_full full;
    uint64_t first_index; /* of the archive */
    uint64_t start;       /* the first index that `full` needs; 0 if not known yet */
    struct scrub fresh;   /* follows the appends */
    struct scrub patrol;  /* reads everything from `start` on, again and again */
    bool patrols;
    bool was_pruned; /* since the coordinator's view of the catalog, which explains the failure */
    enum archive_result result;
    struct object_error error;
};

struct check {
    struct check_job job;
    bool is_outdated; /* the job's progress is void, as after a new claim or a prune */
    uint64_t due_at, patrol_at;
    int64_t rate;      /* backup-check-rate, as of patrol_at */
    uint64_t began_at; /* of the last step */
    uint64_t key_missing_since;
    /* The progress as of the last step, and its copy for the cluster map, which is renewed at
     * save_at. Both are valid once has_progress is set. */
    struct ring_patrol progress, saved;
    bool has_progress;
    uint64_t save_at, save_intervals;
    struct ring_damage damage; /* at least as new as the cluster map's */
    char finding[BACKUP_ERROR_BYTES], error[BACKUP_ERROR_BYTES];
};

/* The read of the full backup that is to become the oldest. */
struct replacement_job {
    struct io_work work;
    bool running;
    bool is_late;               /* Several full backups wait to be pruned. */
    uint64_t step_at, retry_at; /* the beginning of the last step, and the earliest next one */
    struct archive archive;
    struct catalog_full full;    /* Its id is 0 if nothing is to be read. */
    uint64_t first_index, start; /* as in struct check_job */
    struct scrub scrub;
    enum archive_result result;  /* of the last step; ARCHIVE_END if `full` is intact */
    struct archive_damage marks; /* the effect of the fault, if that is ARCHIVE_DAMAGED */
    struct object_error error;
    char problem[BACKUP_ERROR_BYTES]; /* The event loop may read it while the job runs. */
};

struct round {
    uint64_t poll_at;         /* the next poll */
    uint64_t poll_number;     /* the last poll */
    uint64_t polled_at;       /* the first poll that no orders have followed yet, or 0 */
    uint64_t first_order;     /* the lowest number that the round's orders can have */
    uint64_t orders_deadline; /* set while the round waits for its orders */
    bool has_more;            /* the next round need not wait for a poll */
    uint64_t idle_count;      /* the consecutive rounds that have found no write */
};

/* A leader's ballot in group 0, and a position after which no entry of a lower ballot is valid. */
struct election {
    uint64_t ballot, position;
};

struct backup_coordinator {
    struct backup *backup;
    uint32_t term; /* of group 0 */
    uint64_t owner;
    struct election election; /* of this term */
    bool loaded;              /* index.catalog was loaded, and awaits custody_decide */
    /* Whether this node's custody record is known to be at least as new as that catalog. */
    enum { RECORD_UNCONFIRMED, RECORD_CONFIRMING, RECORD_CURRENT } record;
    bool claimed, fenced;
    uint64_t polled_key, hand_over_at;
    uint64_t claim_at, surveyed_at;
    bool disputed;        /* index.disputed, which the event loop may read while a job runs */
    uint64_t last_number; /* see struct backup_message */

    struct round round;
    struct catalog_view view;
    struct index_job index;
    struct sweep_job sweep;
    struct stray_job stray;
    struct check check;
    struct replacement_job replacement;

    struct buf queue; /* struct data_object: stored, and waiting for the next index */
    size_t queue_pieces;
    bool base_ordered[SLOT_COUNT]; /* a base is being uploaded, or waits for an index */
    bool may_order_bases;
    int64_t requested_ms; /* the latest request for a full backup */

    uint64_t full_bytes, uploaded_bytes, errors;
    char index_error[BACKUP_ERROR_BYTES], prune_error[BACKUP_ERROR_BYTES];
    bool was_failing;
    struct uploader uploader[NODE_POSITIONS + 1]; /* by position */
};

/* ---- coordinator.c ---- */

void coordinator_tick(struct backup *b);
/* Handles a REPORT or a RESULT, and may take its memory. */
void coordinator_receive(struct backup *b, uint16_t from, struct backup_message *m);
/* Makes this node's coordinator, if any, load and claim the archive again, because its last index
 * is missing or damaged. No node uploads anything until there is a newer one. */
void coordinator_reload_index(struct backup *b);
/* Returns true if the Unix time `ms` is further ahead than clock skew explains. It then comes from
 * a wrong clock, and the restore points may not reach it for years. */
bool coordinator_is_future(const struct backup_coordinator *c, int64_t ms);
/* Returns the cost of reading the log of view.restorable, if it has that many indexes. A request
 * counts as SCRUB_REQUEST_BYTES. */
uint64_t coordinator_log_cost_bytes(const struct backup_coordinator *c, uint64_t indexes);
/* Returns NULL unless this node coordinates the cluster's own archive, and has read it. */
const struct catalog_view *coordinator_view(const struct node *n);
void coordinator_free(struct backup *b);

/* ---- custody.c ---- */

/* Asks group 0 to name the archive. */
void custody_request_id(struct backup *b);
/* Pursues backup_request_fork. It runs on every node. */
void custody_fork_tick(struct backup *b);
/* Records the election of a leader of group 0 that has no backup target. It runs on every node. */
void custody_bystander_tick(struct backup *b);
/* Brings the cluster map's record up to date. Returns true if this node may write to the archive as
 * far as master keys are concerned. */
bool custody_tick(struct backup_coordinator *c);
enum custody_verdict { CUSTODY_WAIT, CUSTODY_OURS, CUSTODY_FOREIGN };
/* Decides whether the coordinator may claim the catalog that it has loaded. */
enum custody_verdict custody_decide(struct backup_coordinator *c);
/* Returns true if all nodes with data are reachable and encrypt with the same key, or with none. */
bool custody_keys_agree(struct node *n);

/* ---- check.c ---- */

/* Call it while the coordinator has the claim. */
void check_tick(struct backup_coordinator *c);
/* Returns true from a failed check until a newer full backup provides a restore point. */
bool check_has_failed(const struct backup_coordinator *c);
/* Returns true if the passes take so long that damage may go unnoticed until the next full backup.
 */
bool check_is_behind(const struct backup_coordinator *c);
/* Returns true if a full backup should begin now, because a check has failed. */
bool check_wants_full(const struct backup_coordinator *c);
/* Returns the bytes per second at which `backup-check-rate auto` reads that much. */
uint64_t check_auto_rate(const struct node *n, uint64_t cost_bytes);
/* Returns true if the index `start` has been pruned, which explains missing objects. Sets *result
 * and *error only if the target fails. It runs on a pool thread. */
bool check_was_pruned(const struct archive *a, uint64_t start, enum archive_result *result,
                      struct object_error *error);

/* ---- replacement.c ---- */

/* Returns the value for retention.replacement, or 0 if nothing may be pruned yet. Chooses the full
 * backup to read, and marks a damaged one. Call it while no index job runs. */
uint64_t replacement_find(struct backup_coordinator *c, struct retention retention);
/* Call it while the coordinator has the claim. */
void replacement_tick(struct backup_coordinator *c);

/* ---- losses.c ---- */

/* Adds the marks, even if the target rejects the record. Call it while no index job runs. */
void losses_mark(struct backup_coordinator *c, const struct archive_damage *marks);
/* Call it before the index job starts, once its task is set. */
void losses_prepare(struct backup_coordinator *c);
/* Stores the losses that the record lacks. After a failure, the next call tries again. It runs in
 * the index job. */
enum archive_result losses_record(struct index_job *j, struct object_error *error);
/* Reads the record again, on a pool thread. */
enum archive_result losses_read(struct index_job *j, struct object_error *error);
/* Describes the losses that the operator has not accepted, or leaves `text` as it is. */
void losses_describe(const struct backup_coordinator *c, char text[BACKUP_ERROR_BYTES]);

/* ---- assign.c ---- */

/* Returns the record of a member, which is empty at first. */
struct uploader *assign_uploader(struct backup_coordinator *c, uint16_t node);
/* Returns true if the node is reachable and has reported recently. */
bool assign_is_present(struct backup_coordinator *c, const struct uploader *u);
/* Orders uploads of the log after the cursors. Appends a struct piece to `starts` for slots whose
 * log must start anew, because they have no cursor or no node has the log after it. */
void assign_logs(struct backup_coordinator *c, struct buf *starts);
/* Orders bases for the pending full backup from the nodes that are not uploading one. */
void assign_bases(struct backup_coordinator *c);
void assign_mark_base(struct backup_coordinator *c, uint16_t slot_lo, uint16_t slot_hi,
                      bool ordered);

#endif
