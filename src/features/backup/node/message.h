/* The messages between the backup's coordinator and the nodes (docs/internals/formats.md). Each is
 * the payload of one WIRE_BACKUP frame. They arrive in order, but a broken connection loses some.
 *
 * The functions are pure. */
#ifndef SYNOD_FEATURES_BACKUP_NODE_MESSAGE_H
#define SYNOD_FEATURES_BACKUP_NODE_MESSAGE_H

#include "features/backup/archive/archive.h"
#include "features/backup/node/backup.h"

/* A valid DATA entry of a group, and slots that the group had just after that entry. */
struct log_cursor {
    uint16_t slot_lo, slot_hi;
    uint32_t group;
    struct paxos_id entry;
    uint64_t ts; /* the entry's commit timestamp; 0 if the cursor is not set */
};

/* A log that a node can upload: the positions from `first` to end.entry.position. */
struct log_offer {
    struct log_cursor end;
    uint64_t first;
    bool leads;
    bool has_rows; /* the replica is healthy, so it can upload a base */
};

/* A request to upload the log after `from`. `right` is the cursor of the next higher slots, which
 * the group may take over by a merge. */
struct log_task {
    struct log_cursor from, right;
};

enum backup_message_type {
    BACKUP_POLL = 1,  /* to every node, once per interval */
    BACKUP_REPORT,    /* the reply to a POLL */
    BACKUP_SHIP_LOG,  /* an order */
    BACKUP_SHIP_BASE, /* an order */
    BACKUP_RESULT,    /* an object that was uploaded for an order, or the order's end */
};

struct backup_poll {
    paxos_ballot ballot; /* with which the coordinator leads group 0 */
    uint64_t index;      /* an index that the coordinator owns; 0 if it has none yet */
    struct backup_status status;
    uint64_t key;       /* see struct ring_custody */
    struct buf cursors; /* struct log_cursor: the archive's progress, ascending over all slots */
};

struct backup_report {
    uint64_t log_order, base_order; /* the running orders, or 0 */
    int64_t requested_ms;           /* see backup_request_full */
    bool can_upload;                /* the node shares the coordinator's store */
    char error[BACKUP_ERROR_BYTES]; /* otherwise the reason, unless it is not known yet */
    struct buf offers;              /* struct log_offer */
};

struct backup_order {
    uint64_t ticket;  /* see struct data_object */
    struct buf tasks; /* SHIP_LOG: struct log_task */
    /* SHIP_BASE: the full backup, the group and slots, and the lowest acceptable timestamp. */
    uint64_t full;
    struct log_cursor base;
};

struct backup_result {
    bool ended;
    bool has_more; /* the order ended before the end of the log */
    char error[BACKUP_ERROR_BYTES];
    struct data_object object; /* may be empty */
};

/* Only the member for the type is used. */
struct backup_message {
    uint8_t type;
    uint64_t owner; /* the coordinator's claim (catalog_claim) */
    /* The coordinator numbers its polls and orders in one sequence. A reply repeats the number. */
    uint64_t number;
    struct backup_poll poll;
    struct backup_report report;
    struct backup_order order;
    struct backup_result result;
};

void log_offer_encode(const struct log_offer *offer, struct buf *out);
struct log_offer log_offer_decode(struct reader *r); /* sets r->bad if it is malformed */

void backup_message_encode(const struct backup_message *m, struct buf *out);
/* Returns false if the message is malformed. Call backup_message_deinit in either case. */
bool backup_message_decode(struct bytes in, struct backup_message *m);
void backup_message_deinit(struct backup_message *m);

/* These macros treat a struct buf as an array. */
#define ARRAY_AT(b, type)    ((type *)(void *)(b).data)
#define ARRAY_COUNT(b, type) ((b).size / sizeof(type))

#endif
