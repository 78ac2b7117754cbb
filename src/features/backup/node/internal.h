/* The state that the files of features/backup/node share. Every node takes orders (backup.c), keeps
 * logs (logs.c, tails.c) and uploads (ship_log.c, ship_base.c). The coordinator's part is in
 * coordinator.h.
 *
 * Threading: event loop only, except where a function says otherwise. */
#ifndef SYNOD_FEATURES_BACKUP_NODE_INTERNAL_H
#define SYNOD_FEATURES_BACKUP_NODE_INTERNAL_H

#include "features/backup/archive/data_object.h"
#include "features/backup/node/message.h"
#include "features/backup/node/retention.h"
#include "node/core/feature.h"
#include "node/core/settings.h"
#include "node/groups/groups.h"
#include "node/core/rtt.h"
#include "features/backup/node/settings.h"

EXTENSION_DECLARE(features, backup_feature);
#define FEATURE_BACKUP FEATURE_ID(backup_feature)

/* The last poll that this node accepted. */
struct backup_claim {
    uint16_t coordinator;
    paxos_ballot ballot;
    uint64_t owner, number;
    uint64_t cluster, index, key; /* see struct backup_poll */
    uint64_t polled_at;
};

/* A check that this node's store is the coordinator's. */
struct store_probe {
    struct io_work work;
    bool running;
    struct archive archive;
    struct backup_claim claim;
    enum archive_result result; /* of backup_check_store */
    struct object_error error;
};

/* A former replica's log that is being copied to an alias (logs.c). */
struct log_copy {
    uint32_t alias; /* 0 if there is no such log */
    uint16_t replica;
    bool is_reading, is_described;
    struct log_offer log;
    struct wal_read read;
    uint64_t lsn; /* of the last record that was appended */
};

struct backup_logs {
    struct log_copy copy;
    struct buf cursors;  /* struct log_cursor, from the last poll that had any */
    struct map oldest;   /* group id -> its cursor with the lowest position */
    struct map former;   /* id in the WAL -> struct log_offer, for a replica that has stopped */
    struct map unusable; /* id in the WAL -> uint64_t: no position up to it can be uploaded */
    uint64_t full_since; /* when the disk became nearly full; 0 if it is not */
    /* For the simulator: a nearly full disk has ended the retention of entries not yet archived. */
    bool released_for_space;
    uint64_t described_lsn; /* for the simulator: of the last entry that describes a former log */
    uint64_t replaced_at;   /* for the simulator: when a new replica last replaced a former log */
};

struct log_tails {
    struct map by_group; /* group id -> struct log_tail */
    size_t bytes;
};

/* Measures for how long the archive has made no progress while no node offers a log it needs. */
struct stall {
    uint64_t since; /* 0: no log is missing */
    uint64_t goal_ts,
        lag_ms; /* the newest timestamp at that time, and the slots' total lag to it */
};

struct backup {
    struct node *node;
    struct backup_status status;
    struct backup_claim claim;
    int64_t requested_ms;
    struct buf inbox; /* blobs: the messages from this node to itself */

    struct store_probe probe;
    bool can_upload; /* the last probe for claim.owner passed, and no upload has failed since */
    char store_error[BACKUP_ERROR_BYTES];

    struct backup_logs logs;
    struct log_tails tails;
    struct stall stall; /* outlasts a coordinator, because the wait for a log may span several */
    struct retention_record retention_record;
    struct log_shipment *log;
    struct base_shipment *base;
    bool map_requested;                     /* a change of the cluster map is in flight */
    uint64_t map_request_at;                /* the earliest time for the next one */
    uint64_t fork_from;                     /* the archive that the operator wants to leave, or 0 */
    struct backup_coordinator *coordinator; /* set while this node coordinates */
};

/* Returns NULL if the cluster makes no backups. */
static inline struct backup *backup_of(const struct node *n)
{
    return n->feature[FEATURE_BACKUP];
}

/* Frees `to`, gives it the memory of `from`, and leaves `from` empty. */
static inline void buf_replace(struct buf *to, struct buf *from)
{
    buf_deinit(to);
    *to = *from;
    *from = (struct buf){0};
}

static inline bool same_entry(struct paxos_id a, struct paxos_id b)
{
    return a.position == b.position && a.origin == b.origin;
}

static inline uint64_t backup_interval(const struct node *n)
{
    return (uint64_t)setting_number(n, backup_setting(SETTING_BACKUP_POINT_INTERVAL_MS)) * MS;
}
/* Returns a timeout of some intervals, each of which counts as at least 200 ms, plus the time that
 * messages to distant nodes need. */
static inline uint64_t backup_patience(const struct node *n, uint64_t intervals)
{
    return intervals * (backup_interval(n) > 200 * MS ? backup_interval(n) : 200 * MS) +
           node_cluster_allowance(n);
}
static inline int64_t backup_now_ms(const struct node *n)
{
    return commit_clock_now_ms(&n->commit_clock, n->wall_ms, n->now);
}

/* ---- upload.c ---- */

/* Sends a message, which may be lost. A message to this node is handled in a later tick. */
void backup_send(struct backup *b, uint16_t to, const struct backup_message *m);
/* Formats an error text, and truncates it if necessary. */
void backup_set_error(char text[BACKUP_ERROR_BYTES], const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Returns a log piece that begins and ends at the cursor. */
struct piece log_piece_at(const struct log_cursor *c);
/* Returns the archive `cluster` in this node's store. */
struct archive backup_archive(const struct node *n, uint64_t cluster);
/* Returns true if this node may upload to a backup that needs the master key `key`, which may be 0.
 * Otherwise describes the reason in `why`, unless that is NULL. */
bool backup_has_key(const struct node *n, uint64_t key, char *why);
/* Returns ARCHIVE_OK if the archive has the index that the claim names, and ARCHIVE_END if the
 * store is readable but lacks that index. Blocks; any thread. */
enum archive_result backup_check_store(const struct archive *archive,
                                       const struct backup_claim *claim,
                                       struct object_error *error);

/* An order that is being carried out, and its current object. */
struct upload {
    struct backup *backup;
    struct archive archive;
    struct backup_claim claim;
    uint64_t order, ticket;

    struct io_work work;
    uint64_t object_id;
    struct data_writer *writer; /* kept after a failure, for another attempt */
    enum archive_result result;
    struct data_object object;
    struct object_error error;
};
void upload_init(struct upload *u, struct backup *b, const struct backup_message *order);
void upload_deinit(struct upload *u);
/* Returns true if another coordinator has taken over since the order was given, or if this node may
 * no longer upload. */
bool upload_is_obsolete(const struct upload *u);
/* Runs `run` on a pool thread, and then `done`. */
void upload_start(struct upload *u, void (*run)(void *ctx), void (*done)(void *ctx), void *ctx);
/* Stores the writer's object and sets `result`. Call it from `run`. */
void upload_store(struct upload *u);
/* Sends the stored object, if any, to the coordinator, and the error if `result` is one. */
void upload_report(struct upload *u, bool ended, bool has_more);

/* ---- logs.c ---- */

void logs_deinit(struct backup_logs *l);
/* Takes the archive's progress from a poll, and releases the entries that are no longer needed. */
void logs_set_cursors(struct backup *b, struct buf *take_cursors);
/* Measures for how long the disk has been nearly full. Call it in every tick. */
void logs_watch_disk(struct backup *b);
/* Drops the logs of former replicas that are uploaded or exceed the limit. */
void logs_release_former(struct backup *b);
/* Describes the log with this id in the WAL. Returns false if there is none. */
bool logs_describe(const struct backup *b, uint32_t id, struct log_offer *out);
/* Finds a log that has the entry after the cursor, and its id in the WAL. */
bool logs_find(const struct backup *b, const struct log_cursor *c, uint32_t *id,
               struct log_offer *out);
/* Appends a struct log_offer for each log. */
void logs_list(const struct backup *b, struct buf *offers);
/* Stops offering a log's entries up to `position`. */
void logs_mark_unusable(struct backup *b, uint32_t id, uint64_t position);

/* ---- tails.c ---- */

/* Moves the group's cached entries to `records`, and caches those after `end` from now on. Returns
 * true if the records are exactly the valid entries after `from` up to `end`. */
bool tails_take(struct backup *b, const struct log_cursor *from, const struct log_cursor *end,
                struct buf *records);
/* Reads the next of those records. Returns false at the end. */
bool tail_next(struct reader *records, struct wal_record *out);
/* Stops caching the groups that this node has not uploaded lately. */
void tails_drop_idle(struct backup *b);
void tails_deinit(struct log_tails *tails);

/* ---- ship_log.c and ship_base.c ---- */

/* These functions start an order, which ends by itself. They take its memory. */
void ship_log_start(struct backup *b, struct backup_message *order);
void ship_base_start(struct backup *b, const struct backup_message *order);
void ship_base_tick(struct backup *b);
/* These functions return the number of the running order, or 0. */
uint64_t ship_log_order(const struct backup *b);
uint64_t ship_base_order(const struct backup *b);
/* These functions discard the running order, if any. No pool thread may be using it. */
void ship_log_free(struct backup *b);
void ship_base_free(struct backup *b);

/* Adds the findings of `synod doctor` (findings.c). */
void backup_diagnose(struct node *n, struct diagnosis *d);

#endif
