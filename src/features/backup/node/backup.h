/* Continuous backup (src/features/backup/README.md). The leader of group 0 is the coordinator. It
 * tells replicas to upload their log and their rows, and names the uploads in the archive's index.
 * Any new leader resumes from that index and from the cluster map's struct ring_custody.
 *
 * INV-BACKUP-1: a log piece holds every valid entry between its positions. If no node has an entry
 * any more, the archive records a gap, and a new full backup begins.
 * INV-BACKUP-2: no client command, split, merge or move waits for the store.
 * INV-BACKUP-3: a cluster neither appends to nor prunes an archive whose newest writer it has not
 * started itself.
 *
 * A node without node_config.backup_store allocates nothing unless another node coordinates.
 *
 * Threading: event loop only. Compression, encryption and store calls run on pool threads. */
#ifndef SYNOD_FEATURES_BACKUP_NODE_BACKUP_H
#define SYNOD_FEATURES_BACKUP_NODE_BACKUP_H

#include "node/replica/group.h"

#define BACKUP_ERROR_BYTES 400
/* The beginning of backup_status.error if that only warns of earlier losses. */
#define LOSSES_TEXT "older restore points are affected: "

enum backup_state {
    BACKUP_OFF,
    BACKUP_STARTING, /* there is no restore point yet, or none since the last gap */
    BACKUP_RUNNING,
    BACKUP_FAILING, /* `error` is set; restore points may advance nevertheless */
};

/* The coordinator's view, which every node receives once per backup-point-interval-ms. Times are
 * Unix ms, and 0 means none. */
struct backup_status {
    uint8_t state; /* enum backup_state */
    uint16_t coordinator;
    uint64_t cluster; /* the archive's folder (ring_settings.backup_id); 0 until it is chosen */
    int64_t point_ms; /* the newest restore point */
    /* The start of the newest full backup that can be restored to that time or later. */
    int64_t last_full_ms;
    uint64_t fulls, gaps; /* the full backups that are kept, and all gaps so far */
    bool full_in_progress;
    uint8_t full_percent;
    uint64_t full_bytes; /* stored by the running full backup, or else by the newest one */
    uint64_t uploaded_bytes, errors; /* since the coordinator took over */
    char error[BACKUP_ERROR_BYTES];  /* one line; empty while all is well */
    /* Another cluster writes the archive, or the newest restore point has failed its check. In both
     * cases, point_ms and last_full_ms are 0. */
    bool fenced, damaged;
    bool check_is_behind; /* the passes of the check do not keep up with the full backups */
    uint64_t damages;     /* the failed checks so far */
    int64_t checked_ms;   /* the start of the last complete reading of the newest restore point */
    int64_t oldest_ms;    /* no restore point needs an object that was uploaded before this time */
    bool is_read; /* Not sent. The figures come from a coordinator that has read the archive. */
};

/* Never returns NULL. The result is valid until the node's next event. */
const struct backup_status *backup_status(const struct node *n);
/* Returns false if the cluster has an archive of which this node has had no report since its start.
 * The figures of backup_status are then 0, whatever the archive has. */
bool backup_is_known(const struct node *n);
const char *backup_state_name(const struct node *n);
/* Returns the age of the newest restore point, the node's uptime if it knows of none, or 0 if
 * backup is off. */
int64_t backup_point_age_ms(const struct node *n);
/* Requests a full backup, and returns a time T. The backup is complete once last_full_ms >= T. The
 * request survives a change of the coordinator, but not a restart of this node. Backup must not be
 * off. */
int64_t backup_request_full(struct node *n);
/* Makes the cluster leave its archive as it is, and start a new one in another folder. The request
 * does not survive a restart of this node. */
void backup_request_fork(struct node *n);
/* Appends the ids of the master keys that the kept restore points need, separated by commas. */
void backup_put_keys(const struct node *n, struct buf *out);

/* ---- the hooks of struct feature and struct log_hooks (command.c) ---- */

void backup_init(struct node *n);
void backup_free(struct node *n);
void backup_tick(struct node *n);
bool backup_on_frame(struct peer *p, struct bytes payload);

void backup_note_entry(struct group *g, const struct paxos_entry *e);
uint64_t backup_log_needed(const struct group *g);
void backup_keep_log(struct group *g);
bool backup_save_log(const struct group *g);
void backup_restore_log(struct node *n, const struct wal_record *r);
bool backup_keeps_log(const struct node *n, uint32_t group);
bool backup_drop_log(struct group *g, bool may_wait);

struct archive_tickets backup_archive_tickets(struct node *n); /* a hook of struct feature */

#endif
