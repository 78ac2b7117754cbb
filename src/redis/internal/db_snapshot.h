/* Cuts of the whole database and the snapshots that come of them (docs/internals/snapshots.md), as
 * commands that nodes send each other: what a cut's coordinator asks of a group's leader, and the
 * rows in group 0 that say which snapshots there are.
 *
 * At a group's leader:
 *
 *   FREEZE cut: replies are held from now on. Bulk: leadership:8 slot_lo:2 slot_hi:2
 *
 *   SNAP cut leadership ttl_ms: while it is held, a SNAP goes into the log
 *
 *   RESUME cut leadership: lets go. If it was held all the time, bulk: position:8 of the SNAP,
 *   held_ns:8, rows
 *
 *   LETGO cut kept: lets go, and holds nothing for this cut any more; kept (1): what replicas keep
 *   for it goes, too
 *
 * At group 0, from CUT_LEASE_LEVEL on: SNAPSHOT RENEW cut ttl_ms replies with the row, or nil if
 * the snapshot has expired or was dropped. SNAPSHOT-READ LEASES replies with a bulk that has cut:8
 * remaining_ms:8 for each live snapshot.
 *
 * At group 0: SNAPSHOT PUT row, DROP cut; SNAPSHOT-READ GET cut, LIST, and ORPHANS: bulk, cut:8 of
 * each that was made for a job which has no use for it (any more; and never will). Of PUT's row
 * expires_ms says for how long, and made_ms nothing: both are set by group 0's time.
 *
 * Numbers of 8 bytes, little-endian. Rows: of each transaction that is prepared or decided in the
 * group's part of the cut who:8 seq:8 decided:1 writers (LEB128) group:4 of each.
 *
 * The row of a snapshot: version:1 (2), cut:8, made_ms:8, expires_ms:8, hold_ns:8 (the longest that
 * a group was held), node:2 (who made it), job:8 (whose own it is; 0: a user's), count (LEB128) of
 * parts: group:4 slot_lo:2 slot_hi:2 position:8; then who:8 seq:8 of each transaction whose records
 * in the cut count as done. */
#ifndef SYNOD_REDIS_INTERNAL_DB_SNAPSHOT_H
#define SYNOD_REDIS_INTERNAL_DB_SNAPSHOT_H

#include "redis/command/command.h"
#include "txn/db_snapshot.h"
#include "txn/freeze.h"

#define DB_SNAPSHOTS_MAX                  32
#define DB_SNAPSHOT_LEASE_CLUSTER_VERSION 3 /* cluster level that brought RENEW and LEASES */
#define DB_SNAPSHOT_TTL_MAX_MS            (24 * 3600 * 1000ull)
#define DB_SNAPSHOT_TXN_BYTES_MAX                                                                  \
    (1u << 20) /* bytes of rows in one group: more, and there is no cut now */

cmd_fn db_snapshot_cmd_freeze, db_snapshot_cmd_snap, db_snapshot_cmd_resume, db_snapshot_cmd_letgo;
/* Does it speak of a hold? Its own reply is never held. */
static inline bool db_snapshot_is_freeze_command(const struct command *c)
{
    return c->fn == db_snapshot_cmd_freeze || c->fn == db_snapshot_cmd_snap ||
           c->fn == db_snapshot_cmd_resume || c->fn == db_snapshot_cmd_letgo;
}

/* Appends what the engine's row says of a transaction, for shard_txns_each. */
void db_snapshot_txn_put(void *rows, struct bytes key, struct bytes value); /* rows: a struct buf */
/* Takes one; group is the caller's to set. False: the end, or malformed (then r->bad). */
bool db_snapshot_txn_next(struct reader *r, struct db_snapshot_txn_row *row);

struct db_snapshot_meta {
    uint64_t id, created_ms, expires_ms, freeze_ns;
    uint16_t node;
    uint64_t job; /* that made it for itself; 0: none */
    uint32_t parts;
    struct bytes part;           /* CUT_PART bytes each */
    struct bytes committed_txns; /* CUT_IN bytes each */
};
#define DB_SNAPSHOT_PART_BYTES   16
#define DB_SNAPSHOT_TXN_ID_BYTES 16
struct db_snapshot_meta_part {
    uint32_t group;
    uint16_t slot_lo, slot_hi;
    uint64_t position;
};
void db_snapshot_part_put(struct buf *out, const struct db_snapshot_meta_part *p);
struct db_snapshot_meta_part db_snapshot_part_get(const struct db_snapshot_meta *s, uint32_t i);
void db_snapshot_meta_put(struct buf *out, const struct db_snapshot_meta *s);
bool db_snapshot_meta_get(struct bytes in,
                          struct db_snapshot_meta *s); /* false: malformed. Borrows */

/* An id as people see it: 16 hexadecimal digits. */
#define DB_SNAPSHOT_NAME_BYTES 16
void db_snapshot_name_put(char name[DB_SNAPSHOT_NAME_BYTES + 1], uint64_t id);
bool db_snapshot_name_get(struct bytes name, uint64_t *id);

/* Does over a view of a group's part of a cut what transactions that are in it have yet to do:
 * those of its prepared records whose ids are in `in` (of a row, above). False: the view missed. */
bool db_snapshot_apply_prepared(struct view *v, struct bytes committed_txns);

/* ---- what a snapshot holds, key by key ---- */

struct db_snapshot_read_options {
    uint64_t count;   /* keys to look at */
    size_t bytes_max; /* of records, before the last one */
    size_t value_max; /* bytes of one value: a larger one ends the reading as too large */
    bool no_values;
    bool dumps; /* values as Redis has them; of what is too large only the key */
    /* what is wanted; NULL: all */
    bool (*filter)(void *ctx, struct bytes key, uint8_t type);
    void *ctx;
};
enum db_snapshot_read_result {
    DB_SNAPSHOT_READ_OK,
    DB_SNAPSHOT_READ_TOO_LARGE,
    DB_SNAPSHOT_READ_MISSED
};
/* Appends records of keys from *place on, up to the end of slot_end - 1: type:1, key blob, and if
 * values are wanted: of a string its bytes as a blob; of a collection the count (LEB128) of items,
 * and each as a blob: of a hash names and values by turns, of a sorted set members and scores (an
 * IEEE double), of a stream ids as text and fields and values as blobs. *place: where to go on;
 * CUT_PLACE_END: nowhere. Keys of one place (redis/command/scan.h) are never divided. */
enum db_snapshot_read_result db_snapshot_read(struct view *v, uint64_t *cursor, uint16_t slot_end,
                                              const struct db_snapshot_read_options *options,
                                              struct buf *records);
#define DB_SNAPSHOT_CURSOR_END UINT64_MAX
/* Takes one record. value: a string's; else items. False: the end. */
struct db_snapshot_record {
    uint8_t type; /* enum object_type */
    struct bytes key, value;
    uint64_t items;
    struct reader item; /* reader_blob gives them */
};
bool db_snapshot_record_next(struct reader *r, bool no_values, struct db_snapshot_record *out);

/* With `dumps` a record is: key blob, when it expires (LEB128, plus one; 0: never), and type and
 * value as one blob (redis/types/dump.h), which is empty if that is too large: then it comes in
 * parts. */
struct db_snapshot_dump {
    struct bytes key, dump;
    int64_t expire_ms; /* -1: never */
};
bool db_snapshot_dump_next(struct reader *r, struct db_snapshot_dump *out);
/* A part of one key's. Of a key that is not there: nothing. */
struct dump_part;
enum db_snapshot_read_result db_snapshot_read_part(struct view *v, struct bytes key,
                                                   struct dump_part *part, struct buf *out);

#endif
